/* Answers that the contract calls steady, kept for the caller who got them. The daemon counts changes in shared memory: while the count is what it was before the
 * daemon was asked, asking again would give the same. Thread: any; one lock. */
#include "request.h"
#include <stdlib.h>
#include <string.h>

struct kept {
    char *question;
    uint64_t changes;
    int64_t until_ms;
    struct reply *reply;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the next one */
static struct kept kept[GATEWAY_KEPT_MAX];               /* by hash of the question */
static const atomic_uint_least64_t *counter;

static void forget(struct kept *one)
{
    free(one->question);
    reply_unref(one->reply);
    memset(one, 0, sizeof(*one));
}

void keep_init(const atomic_uint_least64_t *changes)
{
    for (size_t i = 0; i < GATEWAY_KEPT_MAX; i++)
        forget(&kept[i]);
    counter = changes;
}

uint64_t keep_changes(void)
{
    return counter != NULL ? atomic_load(counter) : 0;
}

/* Not for an answer that says that the connection closes, or which origins may use it. */
bool keep_possible(const struct request *r)
{
    if (counter == NULL || !r->match.route->method->steady || r->cors || r->close_after || gateway_draining())
        return false;
    const char *target = request_param(r, "target");
    return target == NULL || *target == '\0';
}

static struct kept *place_of(const char *question)
{
    uint32_t hash = 2166136261; /* FNV-1a */
    for (const char *p = question; *p != '\0'; p++)
        hash = (hash ^ (unsigned char)*p) * 16777619;
    return &kept[hash % GATEWAY_KEPT_MAX];
}

bool keep_answer(struct request *r)
{
    const char *question = request_question(r);
    pthread_mutex_lock(&lock);
    const struct kept *one = place_of(question);
    bool holds = one->reply != NULL && one->changes == keep_changes() && time_mono_ms() < one->until_ms && strcmp(one->question, question) == 0;
    if (holds)
        answer_again(r, reply_ref(one->reply));
    pthread_mutex_unlock(&lock);
    return holds;
}

void keep_note(struct request *r, uint64_t changes)
{
    const char *question = request_question(r);
    pthread_mutex_lock(&lock);
    struct kept *one = place_of(question);
    forget(one);
    *one = (struct kept){xstrdup(question), changes, time_mono_ms() + GATEWAY_KEEP_MS, answer_reply(r)};
    pthread_mutex_unlock(&lock);
}
