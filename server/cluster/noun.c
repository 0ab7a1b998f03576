/* The resource types that subscribe to membership changes. The list is written at startup and read-only afterwards. */
#include "noun.h"

static const struct noun *registered[NOUNS_MAX + 1];

void noun_register(const struct noun *noun)
{
    size_t count = 0;
    while (registered[count] != NULL) {
        count++;
    }
    covey_assert(count < NOUNS_MAX);
    registered[count] = noun;
}

const struct noun *const *nouns(void)
{
    return registered;
}

void nouns_led(struct daemon *daemon, int64_t within_ms)
{
    for (size_t i = 0; registered[i] != NULL; i++) {
        if (registered[i]->led != NULL) {
            registered[i]->led(daemon, within_ms);
        }
    }
}

void nouns_refused(struct daemon *daemon)
{
    for (size_t i = 0; registered[i] != NULL; i++) {
        if (registered[i]->refused != NULL) {
            registered[i]->refused(daemon);
        }
    }
}

int nouns_check_lost(uint64_t member, const char *name, bool host_is_off, struct error *err)
{
    for (size_t i = 0; registered[i] != NULL; i++) {
        if (registered[i]->check_lost != NULL &&
            registered[i]->check_lost(member, name, host_is_off, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int nouns_secure(struct daemon *daemon, uint64_t member, bool force, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; registered[i] != NULL && status == STATUS_OK; i++) {
        status = registered[i]->secure != NULL ? registered[i]->secure(daemon, member, force, err) : STATUS_OK;
    }
    return status;
}
