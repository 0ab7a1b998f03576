/* The queue of scheduled operations that must not all run at once, such as backups. Runs wait in the table
 * scheduled_runs, so a new leader continues with them. Each member runs a limited number at a time, the longest
 * waiting first. A failed run is repeated after one minute, and then at doubling intervals, until it succeeds or its
 * next scheduled time comes. An object has at most one waiting and one running operation. */
#ifndef COVEY_SERVER_SCHEDULER_RUN_QUEUE_H
#define COVEY_SERVER_SCHEDULER_RUN_QUEUE_H

#include "server/core/operations/ends.h"
#include "timetable.h"

/* In failures.h: the part is the timetable, and the time is the last minute whose runs have been queued. */
#define COVERED_WORK "schedule.covered"
/* For a recovered database: the later runs may have happened, and its instances may be outdated copies. */
#define RUN_QUEUE_FORGET_COVERED "DELETE FROM scheduled_failures WHERE work = '" COVERED_WORK "'"

/* For timetable_run(): stores the round's entries and, with `makes_up`, its last minute. Blocks. */
int run_queue_add(const struct timetable *timetable, const struct timetable_round *round, struct error *err);
/* Inside a transaction: that minute, or 0. */
int run_queue_covered_minute(struct sql *sql, const struct timetable *timetable, struct arena *arena, int64_t *minute,
                             struct error *err);

/* The two functions of a scheduler job. The second sends the requests of the timetables' waiting runs, as far as their
 * members run fewer than `running_max`. It blocks. */
bool run_queue_is_due(int64_t elapsed_ms);
void run_queue_start(const struct timetable *const *timetables, size_t count, int64_t running_max);

/* The request's handler calls this in the transaction that creates the operation. Does nothing for other callers than
 * the scheduler. */
int run_queue_claim(struct sql *sql, const struct caller *caller, const struct timetable *timetable, int64_t object,
                    const char *operation, struct error *err);
/* Inside a transaction: whether the object has a waiting or running run. */
int run_queue_has(struct sql *sql, const struct timetable *timetable, int64_t object, bool *has_run, struct error *err);
/* Inside a transaction: if the operation repeats a failed run, sets *minute to the run's scheduled time, else to 0. */
int run_queue_repeated_minute(struct sql *sql, const char *operation, int64_t *minute, struct error *err);
/* For an operation that is going to fail although its work is done: the run is not repeated. Blocks. */
void run_queue_complete(struct op *op);
/* Inside the transaction that ends a scheduled operation. */
int run_queue_store_end(struct sql *sql, const struct op_end *end, struct error *err);

#endif
