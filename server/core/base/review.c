/* See review.h and write_observer.h. */
#include "review.h"

#include "proto/rpc/rpc.h"

#include <stdatomic.h>

static _Atomic(const struct reviewer *) registered;
static thread_local struct review **thread_review;
static _Atomic(const struct write_observer *) registered_observer;
static thread_local struct write_origin thread_origin;
static thread_local const struct write_observer *observing; /* the current write */

void write_observer_register(const struct write_observer *observer)
{
    covey_assert(atomic_load(&registered_observer) == NULL);
    atomic_store(&registered_observer, observer);
}

void write_origin_set_for_thread(struct write_origin origin)
{
    thread_origin = origin;
}

struct write_origin write_origin_of_thread(void)
{
    return thread_origin;
}

void review_register(const struct reviewer *reviewer)
{
    covey_assert(atomic_load(&registered) == NULL);
    atomic_store(&registered, reviewer);
}

void review_set_for_thread(struct review **review)
{
    thread_review = review;
}

struct review **review_of_thread(void)
{
    return thread_review;
}

static void note_row(void *review, const struct changed_row *row)
{
    if (observing != NULL) {
        observing->note_row(row);
    }
    if (review != NULL) {
        atomic_load(&registered)->note_row(review, row);
    }
}

static int run_observed(struct sql *sql, const struct reviewed_write *write, struct buf *result, struct error *err)
{
    const struct write_observer *observer = atomic_load(&registered_observer);
    if (observer == NULL || observing != NULL) {
        return write->fn(sql, write->ud, result, err);
    }
    observing = observer;
    observer->begin(sql, write->origin);
    const int status = observer->end(write->fn(sql, write->ud, result, err), err);
    observing = NULL;
    return status;
}

int review_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct reviewed_write *write = ud;
    if (!db_writes()) { /* a rehearsal writes to a private copy */
        return write->fn(sql, write->ud, result, err);
    }
    const struct reviewer *reviewer = atomic_load(&registered);
    struct review **review = reviewer != NULL ? write->review : NULL;
    const struct row_watch outer = row_watch_replace((struct row_watch){note_row, review});
    const int status = run_observed(sql, write, result, err);
    row_watch_replace(outer);
    if (review != NULL && *review != NULL) {
        reviewer->end_write(*review, db_committed_state(), status == STATUS_OK ? sql : NULL);
    }
    return status;
}

void review_discard(struct review **review)
{
    if (*review != NULL) {
        atomic_load(&registered)->destroy(*review);
        *review = NULL;
    }
}

void review_conclude(struct review **review, const struct review_audience *audience, struct warning_texts *out)
{
    if (*review != NULL) {
        atomic_load(&registered)->conclude(*review, audience, out);
    }
    review_discard(review);
}

static bool caller_sees(const void *caller, const char *project)
{
    return rpc_sees(caller, project);
}

void review_conclude_call(struct review **review, struct rpc_call *call)
{
    struct warning_texts texts = {0};
    review_conclude(review, &(struct review_audience){caller_sees, rpc_caller(call)}, &texts);
    for (size_t i = 0; i < texts.count; i++) {
        rpc_warn(call, "%s", texts.items[i]);
    }
    warning_texts_clear(&texts);
}
