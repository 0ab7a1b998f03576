/* See setbacks.h. */
#include "setbacks.h"

#include <pthread.h>
#include <stdlib.h>

enum {
    KEEP_MS = 6 * 3600 * 1000, /* no figure shows that the data has become more compressible, for example */
    DOUBTFUL_MS = 60 * 1000,
};

struct record {
    struct record *next;
    int64_t instance, until_ms;
    uint64_t member, source, term;
    struct setback setback;
};

static struct {
    pthread_mutex_t lock; /* protects the list */
    struct record *first;
} records = {.lock = PTHREAD_MUTEX_INITIALIZER};

bool setback_find(const struct instance *instance, uint64_t member, struct setback *out)
{
    const uint64_t term = daemon_term(the_daemon);
    pthread_mutex_lock(&records.lock);
    const struct record *one = records.first;
    while (one != NULL && (one->instance != instance->id || one->member != member)) {
        one = one->next;
    }
    const bool found =
        one != NULL && one->source == instance->member && one->term == term && one->until_ms > time_mono_ms();
    if (found) {
        *out = one->setback;
    }
    pthread_mutex_unlock(&records.lock);
    return found;
}

void setback_store(const struct instance *instance, uint64_t member, const struct setback *setback)
{
    const uint64_t term = daemon_term(the_daemon);
    const int64_t now_ms = time_mono_ms();
    pthread_mutex_lock(&records.lock);
    for (struct record **at = &records.first; *at != NULL;) {
        struct record *one = *at;
        if (one->until_ms <= now_ms || (one->instance == instance->id && one->member == member)) {
            *at = one->next;
            free(one);
        } else {
            at = &one->next;
        }
    }
    if (setback != NULL) {
        const int64_t until_ms = now_ms + (setback->is_doubtful ? DOUBTFUL_MS : KEEP_MS);
        struct record *one = xmalloc(sizeof *one);
        *one = (struct record){records.first, instance->id, until_ms, member, instance->member, term, *setback};
        records.first = one;
    }
    pthread_mutex_unlock(&records.lock);
}
