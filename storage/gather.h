/* Decides how long a batch waits for more writes. A log entry costs every voter the same whatever its size.
 *
 * A few fast writers write again before an entry commits, so the batch waits for all of them. With many writers, the
 * batch waits for half, so that CPU time is used both for new writes and for the entry in flight. Occasional writers
 * are not waited for: after a fruitless wait, the next small batches start immediately.
 *
 * A few writers are counted at the end of each batch. Many are counted periodically, by a batch that waits until no
 * more writes arrive. Pure: the caller provides the clock and the lock. */
#ifndef COVEY_STORAGE_GATHER_H
#define COVEY_STORAGE_GATHER_H

#include <stddef.h>
#include <stdint.h>

enum {
    GATHER_MANY = 16,        /* writers */
    GATHER_COUNT_EVERY = 32, /* batches */
    GATHER_DOUBTS = 8,       /* batches after a wait in vain */
    GATHER_QUIET_US = 1000,  /* after this long without a write, no more are expected */
    GATHER_LONG_US = 2000,   /* the longest wait for a few writers, even if their writes keep arriving */
};

struct gather {              /* zero-initialized means no writers */
    size_t writers, batches; /* the last count of writers, and the batches since that count */
    size_t under_way;        /* writes of the last batch */
    size_t doubts;           /* this many further batches do not wait for a few writers */
    int64_t began_us;        /* the end of the last batch, or the first write after it */
    int64_t stirred_us;      /* the last write, or the end of the last batch */
};

/* Returns how many writes the next batch waits for, at most `max`. */
size_t gather_goal(const struct gather *gather, size_t max);
/* Returns the remaining wait with `queued` writes (at least one); 0 means start the batch. */
int64_t gather_left_us(const struct gather *gather, size_t queued, size_t max, int64_t now_us);
void gather_came(struct gather *gather, size_t queued, int64_t now_us); /* a write arrived; `queued` includes it */
void gather_taken(struct gather *gather, size_t count, size_t max);     /* a batch has begun */
/* Records the end of a batch, before its writers are answered. `queued` writes are waiting. */
void gather_ended(struct gather *gather, size_t queued, int64_t now_us);

#endif
