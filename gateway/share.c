/* Equal reads of one caller are asked together. While a call is under way those that arrive wait for the next one, which begins when it has ended, or when
 * another one arrives after GATEWAY_SHARE_MS. So the daemon decides about every caller, and no answer is older than its question: nothing is remembered.
 *
 * A group owns a reference to each of its requests until its call and its starter are done with it. Threads: requests join on their connection's thread; a
 * call ends on a gRPC queue thread, which starts the next. */
#include "request.h"
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

struct group { /* requests that one call answers */
    atomic_int refs; /* the call's and the starter's */
    struct question *question;
    struct request *requests; /* by share_next; the first one's message is sent */
    struct rpc_unary *call;
    uint64_t changes; /* before it began */
};

struct question { /* exists while it is asked */
    UT_hash_handle hh;
    unsigned calls;     /* under way */
    struct group *last; /* the one that began last; NULL: it has ended */
    int64_t began_ms;
    struct request *waiting, **tail; /* for the next call */
    char key[];
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the next one, and all questions */
static struct question *questions;

static void group_unref(struct group *group)
{
    if (atomic_fetch_sub(&group->refs, 1) != 1)
        return;
    rpc_unary_free(group->call);
    for (struct request *r = group->requests, *next; r != NULL; r = next) {
        next = r->share_next;
        request_unref(r);
    }
    free(group);
}

/* Runs with the watch's lock, until on_done() has taken every request of the group out of the watch. */
static void on_gone(struct request *r)
{
    r->left = true;
    for (const struct request *other = r->group->requests; other != NULL; other = other->share_next)
        if (!other->left)
            return;
    rpc_unary_cancel(r->group->call);
}

/* Those that wait become a group, whose call is to be started without the lock. */
static struct group *group_make_locked(struct question *question)
{
    struct group *group = xcalloc(1, sizeof(*group));
    atomic_init(&group->refs, 2);
    group->question = question;
    group->requests = question->waiting;
    question->waiting = NULL;
    question->tail = &question->waiting;
    question->calls++;
    question->last = group;
    question->began_ms = time_mono_ms();
    return group;
}

static void on_done(int status, const ProtobufCMessage *response, const struct error *err, void *ud);

static void group_start(struct group *group)
{
    struct request *first = group->requests;
    struct call_metadata metadata;
    struct rpc_options options = request_options(first, &metadata);
    for (struct request *r = first; r != NULL; r = r->share_next)
        r->group = group;
    group->changes = keep_changes();
    group->call = call_start(first, &options, on_done, group);
    for (struct request *r = first; r != NULL; r = r->share_next)
        watch_add(r, on_gone);
    group_unref(group);
}

static void question_free_locked(struct question *question)
{
    HASH_DEL(questions, question);
    free(question);
}

/* The question's next call, if one is due. */
static struct group *next_group(struct group *done)
{
    struct question *question = done->question;
    struct group *next = NULL;
    pthread_mutex_lock(&lock);
    question->calls--;
    if (question->last == done) {
        question->last = NULL;
        next = question->waiting != NULL ? group_make_locked(question) : NULL;
    }
    if (question->calls == 0)
        question_free_locked(question);
    pthread_mutex_unlock(&lock);
    return next;
}

static void on_done(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct group *group = ud;
    struct request *first = group->requests;
    for (struct request *r = first; r != NULL; r = r->share_next)
        watch_remove(r);
    for (struct request *r = first; r != NULL; r = r->share_next)
        connection_judged(r, status, err);
    if (status != STATUS_OK)
        answer_status(first, err);
    else
        answer_message(first, response);
    if (status == STATUS_OK && keep_possible(first))
        keep_note(first, group->changes);
    for (struct request *r = first->share_next; r != NULL; r = r->share_next)
        answer_again(r, answer_reply(first));
    struct group *next = next_group(group);
    first->wakes_rest = first->share_next != NULL;
    request_wake(first);
    group_unref(group);
    if (next != NULL)
        group_start(next);
}

void share_wake_rest(struct request *r)
{
    if (!r->wakes_rest)
        return;
    r->wakes_rest = false;
    for (struct request *other = r->share_next, *next; other != NULL; other = next) {
        next = other->share_next; /* it may be gone as soon as it is awake */
        request_wake(other);
    }
}

static struct question *question_of_locked(struct request *r)
{
    const char *key = request_question(r);
    size_t len = strlen(key);
    struct question *question;
    HASH_FIND(hh, questions, key, len, question);
    if (question == NULL) {
        question = xcalloc(1, sizeof(*question) + len + 1);
        memcpy(question->key, key, len + 1);
        question->tail = &question->waiting;
        HASH_ADD_KEYPTR(hh, questions, question->key, len, question);
    }
    return question;
}

bool share_possible(const struct request *r)
{
    const struct method *method = r->match.route->method;
    return !method->write && !method->is_long && !r->close_after && !r->cors; /* whose answer says that its connection closes */
}

int share_ask(struct request *r, struct error *err)
{
    struct group *group = NULL;
    ProtobufCMessage *message;
    pthread_mutex_lock(&lock);
    struct question *question = question_of_locked(r);
    if (question->waiting == NULL) { /* its message is the one that is sent */
        if (bind_message(r, &message, err) != STATUS_OK) {
            if (question->calls == 0)
                question_free_locked(question);
            pthread_mutex_unlock(&lock);
            return err->code;
        }
        r->state = message;
    }
    request_suspend(r);
    *question->tail = request_ref(r);
    question->tail = &r->share_next;
    if (question->last == NULL || time_mono_ms() - question->began_ms >= GATEWAY_SHARE_MS)
        group = group_make_locked(question);
    pthread_mutex_unlock(&lock);
    if (group != NULL)
        group_start(group);
    return STATUS_OK;
}
