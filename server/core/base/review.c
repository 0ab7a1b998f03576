/* See review.h. */
#include "review.h"

#include "proto/rpc/rpc.h"

#include <stdatomic.h>

static _Atomic(const struct reviewer *) registered;
static _Thread_local struct review **thread_review;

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
    atomic_load(&registered)->note_row(review, row);
}

int review_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct reviewed_write *write = ud;
    const struct reviewer *reviewer = atomic_load(&registered);
    if (reviewer == NULL || !db_writes()) { /* a rehearsal writes to a private copy */
        return write->fn(sql, write->ud, result, err);
    }
    const struct row_watch outer =
        row_watch_replace((struct row_watch){write->review != NULL ? note_row : NULL, write->review});
    const int status = write->fn(sql, write->ud, result, err);
    row_watch_replace(outer);
    if (write->review != NULL && *write->review != NULL) {
        reviewer->end_write(*write->review, db_committed_state(), status == STATUS_OK ? sql : NULL);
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
