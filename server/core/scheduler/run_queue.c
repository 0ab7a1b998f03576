/* See run_queue.h. */
#include "run_queue.h"

#include "failures.h"
#include "proto/core/speedup.h"
#include "proto/core/time_units.h"
#include "scheduler.h"
#include "self_request.h"
#include "server/core/base/keys.h"
#include <stdatomic.h>

#define NS_PER_MINUTE (60000 * NS_PER_MS)

/* Conditions and assignments on scheduled_runs. ?1 is the time, and ?2 the first delay. */
#define DOUBLINGS_MAX "8"
#define CAN_START "operation = '' AND start_at > 0 AND (start_at <= ?1 OR start_at > ?1 + (?2 << " DOUBLINGS_MAX "))"
#define HAS_NO_OPERATION "operation <> '' AND operation NOT IN (SELECT uuid FROM operations)"
/* A run that was made under a clock ahead would count as done when its minute really comes. ?1 is the time. */
#define DONE_IN_FUTURE "start_at = 0 AND operation = '' AND minute > ?1 / 60000000000 + 5"
#define LATER "start_at = ?1 + (?2 << min(failures, " DOUBLINGS_MAX ")), failures = failures + 1"

enum {
    FIRST_DELAY_MS = 60 * 1000,
    BUSY_DELAY_MS = 20 * 1000,
};

static atomic_bool has_changed; /* set inside the transaction that has changed the table */

static int64_t first_delay_ns(void)
{
    return speedup_shorten(FIRST_DELAY_MS) * NS_PER_MS;
}

/* ---- adding runs ---- */

struct addition {
    const struct timetable *timetable;
    const struct timetable_round *round;
};

static int write_covered(struct sql *sql, struct addition *in, struct error *err)
{
    const char *name = in->timetable->key_prefix;
    const struct lasting_failure former = {.work = COVERED_WORK, .part = name};
    const struct lasting_failure next = {COVERED_WORK, 0, name, "covered", in->round->last_minute * NS_PER_MINUTE};
    if (failure_write(sql, &former, err) != STATUS_OK) {
        return (int)err->code;
    }
    return failure_write(sql, &next, err);
}

int run_queue_covered_minute(struct sql *sql, const struct timetable *timetable, struct arena *arena, int64_t *minute,
                             struct error *err)
{
    struct lasting_failure *list = NULL;
    size_t count = 0;
    if (failures_load(sql, COVERED_WORK, arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct lasting_failure *row = failures_find(list, count, 0, timetable->key_prefix);
    *minute = row != NULL ? row->since_ns / NS_PER_MINUTE : 0;
    return STATUS_OK;
}

/* A finished run keeps its row for as long as a new leader would catch up on its minute. */
static int write_addition(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct addition *in = ud;
    if (in->timetable->makes_up && write_covered(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = sql_exec(sql, err, "DELETE FROM scheduled_runs WHERE start_at = 0 AND operation = '' AND minute < ?1",
                          "i", in->round->last_minute - TIMETABLE_CATCH_UP_MINUTES);
    for (size_t i = 0; i < in->round->count && status == STATUS_OK; i++) {
        const struct timetable_entry *entry = &in->round->entries[i];
        status = sql_exec(sql, err,
                          "INSERT INTO scheduled_runs (timetable, object, minute, member, start_at)"
                          " VALUES (?1, ?2, ?3, ?4, ?5) ON CONFLICT (timetable, object) DO UPDATE SET minute = ?3,"
                          " failures = 0, start_at = iif(start_at > 0, min(start_at, ?5), ?5) WHERE minute <> ?3",
                          "siiii", in->timetable->key_prefix, entry->object, entry->minute, (int64_t)entry->member,
                          time_unix_ns());
    }
    atomic_store(&has_changed, true);
    return status;
}

int run_queue_add(const struct timetable *timetable, const struct timetable_round *round, struct error *err)
{
    struct addition in = {timetable, round};
    return daemon_write(the_daemon, NULL, write_addition, &in, NULL, NULL, NULL, err);
}

/* ---- their operations ---- */

int run_queue_claim(struct sql *sql, const struct caller *caller, const struct timetable *timetable, int64_t object,
                    const char *operation, struct error *err)
{
    if (!str_eq(caller->address, SCHEDULER_ADDRESS)) {
        return STATUS_OK;
    }
    return sql_exec(sql, err,
                    "UPDATE scheduled_runs SET operation = ?3, start_at = 0 WHERE timetable = ?1 AND object = ?2",
                    "sis", timetable->key_prefix, object, operation);
}

int run_queue_has(struct sql *sql, const struct timetable *timetable, int64_t object, bool *has_run, struct error *err)
{
    int64_t count = 0;
    const int status = sql_get_int(sql, &count, err,
                                   "SELECT count(*) FROM scheduled_runs WHERE timetable = ?1 AND object = ?2 AND "
                                   "(start_at > 0 OR operation <> '')",
                                   "si", timetable->key_prefix, object);
    *has_run = count > 0;
    return status;
}

int run_queue_repeated_minute(struct sql *sql, const char *operation, int64_t *minute, struct error *err)
{
    *minute = 0;
    return sql_get_int(sql, minute, err,
                       "SELECT coalesce(max(minute), 0) FROM scheduled_runs WHERE operation = ?1 AND failures > 0", "s",
                       operation);
}

/* A run that is already waiting for a later scheduled time takes the place of the repetition. */
static int release_run(struct sql *sql, const char *operation, bool repeat, struct error *err)
{
    if (repeat && sql_exec(sql, err, "UPDATE scheduled_runs SET " LATER " WHERE operation = ?3 AND start_at = 0", "iis",
                           time_unix_ns(), first_delay_ns(), operation) != STATUS_OK) {
        return (int)err->code;
    }
    const int status =
        sql_exec(sql, err, "UPDATE scheduled_runs SET operation = '' WHERE operation = ?1", "s", operation);
    if (status == STATUS_OK && sql_changes(sql) > 0) {
        atomic_store(&has_changed, true);
    }
    return status;
}

int run_queue_store_end(struct sql *sql, const struct op_end *end, struct error *err)
{
    return release_run(sql, op_uuid(end->op), end->status == OP_FAILURE, err);
}

static int write_complete(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return release_run(sql, op_uuid(ud), false, err);
}

void run_queue_complete(struct op *op)
{
    struct error err = ERROR_INIT;
    if (op_write(op, "run-complete", write_complete, op, NULL, &err) != STATUS_OK) {
        log_warn("schedule.queue", "error=\"%s\"", err.text); /* the work is then done once more */
    }
}

/* ---- starting runs ---- */

struct waiting_run {
    const struct timetable *timetable;
    int64_t id, failures;
    struct timetable_entry entry; /* without a request if the object or its schedule is gone */
    bool has_moved;               /* entry.member is not that of the row */
    int refusal;                  /* the status of the request */
};

struct selection {
    const struct timetable *const *timetables;
    size_t timetable_count;
    int64_t running_max;
    struct arena *arena;
    struct waiting_run *runs;
    size_t count;
    int64_t lost; /* runs whose operation has vanished without an end, as in a recovery, or that lie in the future */
};

static const struct timetable *find_timetable(const struct selection *in, const char *name)
{
    for (size_t i = 0; i < in->timetable_count; i++) {
        if (str_eq(in->timetables[i]->key_prefix, name)) {
            return in->timetables[i];
        }
    }
    return NULL;
}

static int select_runs(struct sql *sql, struct selection *in, struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql,
        "WITH waiting AS (SELECT *, row_number() OVER (PARTITION BY member ORDER BY start_at, id) AS place"
        "  FROM scheduled_runs WHERE " CAN_START "),"
        " running AS (SELECT member, count(*) AS n FROM scheduled_runs WHERE operation > '' GROUP BY member)"
        " SELECT timetable, id, failures, object, minute, member FROM waiting LEFT JOIN running USING (member)"
        " WHERE place + coalesce(n, 0) <= ?3",
        "iii", time_unix_ns(), first_delay_ns(), in->running_max);
    while (sql_next(row)) {
        const struct waiting_run run = {
            .timetable = find_timetable(in, sql_text(row, 0)),
            .id = sql_int(row, 1),
            .failures = sql_int(row, 2),
            .entry = {.object = sql_int(row, 3), .minute = sql_int(row, 4), .member = (uint64_t)sql_int(row, 5)}};
        if (run.timetable != NULL) {
            in->runs = arena_grow(in->arena, in->runs, in->count, sizeof run);
            in->runs[in->count++] = run;
        }
    }
    return sql_done(row, err);
}

static int read_selection(struct sql *sql, void *ud, struct error *err)
{
    struct selection *in = ud;
    in->runs = NULL;
    in->count = 0;
    if (sql_get_int(sql, &in->lost, err,
                    "SELECT count(*) FROM scheduled_runs WHERE (" HAS_NO_OPERATION ") OR (" DONE_IN_FUTURE ")", "i",
                    time_unix_ns()) != STATUS_OK ||
        select_runs(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in->count; i++) {
        struct waiting_run *run = &in->runs[i];
        const uint64_t member = run->entry.member;
        if (run->timetable->describe(sql, in->arena, &run->entry, err) != STATUS_OK) {
            return (int)err->code;
        }
        run->has_moved = run->entry.member != member;
    }
    return STATUS_OK;
}

static int write_lost(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    if (sql_exec(sql, err, "DELETE FROM scheduled_runs WHERE " DONE_IN_FUTURE, "i", time_unix_ns()) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE scheduled_runs SET operation = '', " LATER " WHERE " HAS_NO_OPERATION, "ii",
                    time_unix_ns(), first_delay_ns());
}

/* Updates a run that no operation has claimed. */
static int write_unclaimed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
#define UNCLAIMED " WHERE id = ?3 AND minute = ?4 AND failures = ?5 AND operation = '' AND start_at > 0"
    const struct waiting_run *run = ud;
    const char *statement = "UPDATE scheduled_runs SET " LATER UNCLAIMED;
    int64_t value = first_delay_ns();
    if (run->has_moved) {
        statement = "UPDATE scheduled_runs SET member = ?2" UNCLAIMED;
        value = (int64_t)run->entry.member;
    } else if (run->refusal == STATUS_FAILED_PRECONDITION) { /* the object is busy */
        statement = "UPDATE scheduled_runs SET start_at = ?1 + ?2" UNCLAIMED;
        value = speedup_shorten(BUSY_DELAY_MS) * NS_PER_MS;
    } else if (run->refusal == STATUS_OK || run->refusal == STATUS_NOT_FOUND) { /* done earlier, or gone */
        statement = "UPDATE scheduled_runs SET start_at = 0" UNCLAIMED;
    }
    const int status =
        sql_exec(sql, err, statement, "iiiii", time_unix_ns(), value, run->id, run->entry.minute, run->failures);
    if (status == STATUS_OK && sql_changes(sql) > 0) { /* the next one on that member can start */
        atomic_store(&has_changed, true);
    }
    return status;
}

static int start_run(struct waiting_run *run, struct arena *arena, struct error *err)
{
    struct error why = ERROR_INIT;
    if (run->entry.request != NULL && !run->has_moved) {
        run->refusal = timetable_send(run->timetable, &run->entry, run->failures, arena, &why);
    }
    if (run->refusal == STATUS_UNKNOWN || why.not_leader) { /* the next round sends it with the same key */
        return STATUS_OK;
    }
    return daemon_write(the_daemon, NULL, write_unclaimed, run, NULL, NULL, NULL, err);
}

/* Returns whether another round may start more runs. */
static bool start_round(struct selection *in, bool after_change, struct error *err)
{
    /* Unlike a read, a write waits for the transaction that has reported the change. */
    if (((after_change || in->lost > 0) &&
         daemon_write(the_daemon, NULL, write_lost, NULL, NULL, NULL, NULL, err) != STATUS_OK) ||
        daemon_read(the_daemon, DB_LOCAL, read_selection, in, NULL, err) != STATUS_OK) {
        return false;
    }
    for (size_t i = 0; i < in->count; i++) {
        if (start_run(&in->runs[i], in->arena, err) != STATUS_OK) {
            return false;
        }
    }
    return in->lost > 0 || atomic_load(&has_changed);
}

bool run_queue_is_due(int64_t elapsed_ms)
{
    return atomic_load(&has_changed);
}

void run_queue_start(const struct timetable *const *timetables, size_t count, int64_t running_max)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    struct selection in = {timetables, count, running_max, &arena};
    arena_init(&arena);
    for (bool more = true; more; arena_clear(&arena)) {
        const bool after_change = atomic_exchange(&has_changed, false);
        more = !config_restore_unconfirmed() && background_pause(0) && start_round(&in, after_change, &err);
    }
    if (err.code != STATUS_OK) {
        log_info("schedule.queue", "error=\"%s\"", err.text); /* the next run tries again */
        scheduler_fail(&err);
    }
}
