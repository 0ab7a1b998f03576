/* Periodic work of the leader. The controller thread decides which jobs are due, and each run gets a short-lived thread
 * of its own, so a slow job delays no other. A job never runs twice at the same time. */
#ifndef COVEY_SERVER_SCHEDULER_SCHEDULER_H
#define COVEY_SERVER_SCHEDULER_SCHEDULER_H

#include "proto/core/error.h"
#include "storage/db.h"

#include <stdint.h>

enum {
    SCHEDULER_JOBS_MAX = 48,
    SCHEDULER_RETRY_MS = 30000, /* a job that has failed runs again after this time at the latest */
    SCHEDULER_SETTLE_MS = 5000, /* members have reported their instances to a new leader by then */
};

struct scheduler_job {
    const char *name;    /* of its thread, at most 15 bytes */
    int64_t interval_ms; /* from one start to the next; 0: only `is_due` starts the job */
    /* Optional: asks for a run besides the interval. It is called at every tick and must not block. If the job is
     * running, it runs again afterwards. `elapsed_ms` counts from the last start, and is INT64_MAX before the first. */
    bool (*is_due)(int64_t elapsed_ms);
    void (*run)(void);  /* may block; leadership can be lost at any moment */
    bool settles;       /* a new leader waits SCHEDULER_SETTLE_MS before it runs the job */
    bool while_blocked; /* also runs on a leader that is waiting for an upgrade of other members */
};

/* Call this at startup, before the controller runs. `job` has static storage. */
void scheduler_add(const struct scheduler_job *job);

/* Marks the current run of this thread's job as failed. A job whose runs have all failed for SCHEDULER_RETRY_MS is a
 * condition. Does nothing on other threads. */
void scheduler_fail(const struct error *failure);
/* Reads the database, and passes a failure to scheduler_fail(). Blocks. */
int scheduler_read(enum db_consistency consistency, db_read_fn fn, void *ud);

/* Starts the jobs that are due. The leader's controller thread calls this at least once a second. `serves` is false
 * while an upgrade blocks the leader; `now_ms` is monotonic time. Never blocks. */
void scheduler_tick(uint64_t term, bool serves, int64_t now_ms);

#endif
