/* The leader's periodic job: deletes snapshots that have expired or were never completed, and takes those that
 * snapshots.schedule asks for. The sweep of volume copies removes the volumes of deleted rows. */
#include "private.h"

#include "server/core/scheduler/scheduler.h"
#include "server/services/transfer/copied_sources.h"

enum {
    SWEEP_INTERVAL_MS = 5000,
    SWEEP_ROWS_MAX = 256, /* of one owner in one round; the rest follow in later rounds */
};

struct sweep_row {
    int64_t id, object;
};

struct sweep {
    const struct snapshot_owner *owner;
    struct arena *arena;
    int64_t now_ns;
    struct sweep_row *expired; /* all, because those of busy objects must not hold up the others */
    size_t expired_count;
    bool has_abandoned;
    const struct sweep_row *current; /* for write_expired() */
};

/* Rows whose operation has ended without completing or removing them. */
static struct sql_stmt *query_abandoned(struct sql *sql, const struct sweep *sweep)
{
    const struct snapshot_table *table = sweep->owner->table;
    const char *text = arena_printf(
        sweep->arena,
        "SELECT id FROM %s WHERE operation <> '' AND operation NOT IN (SELECT uuid FROM operations) AND %s",
        table->name, table->abandoned);
    return sql_query(sql, text, "");
}

static int read_sweep(struct sql *sql, void *ud, struct error *err)
{
    struct sweep *sweep = ud;
    const struct snapshot_table *table = sweep->owner->table;
    sweep->expired = NULL;
    sweep->expired_count = 0;
    const char *text = arena_printf(
        sweep->arena,
        "SELECT id, %s FROM %s WHERE operation = '' AND expiry_date > 0 AND expiry_date <= ?1 ORDER BY expiry_date",
        table->object_column, table->name);
    struct sql_stmt *s = sql_query(sql, text, "i", sweep->now_ns);
    while (sql_next(s)) {
        sweep->expired = arena_grow(sweep->arena, sweep->expired, sweep->expired_count, sizeof *sweep->expired);
        sweep->expired[sweep->expired_count++] = (struct sweep_row){sql_int(s, 0), sql_int(s, 1)};
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    s = query_abandoned(sql, sweep);
    sweep->has_abandoned = sql_next(s);
    return sql_done(s, err);
}

static int write_abandoned(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sweep *sweep = ud;
    int64_t ids[SWEEP_ROWS_MAX];
    size_t count = 0;
    struct sql_stmt *s = query_abandoned(sql, sweep);
    while (count < SWEEP_ROWS_MAX && sql_next(s)) {
        ids[count++] = sql_int(s, 0);
    }
    int status = sql_done(s, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = snapshot_rows_drop(sql, sweep->owner->table, (struct snapshot_selection){.id = ids[i]}, NULL, err);
    }
    return status;
}

/* NOT_FOUND if the snapshot was deleted or given more time since it was read. */
static int write_expired(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sweep *sweep = ud;
    const struct snapshot_owner *owner = sweep->owner;
    const struct snapshot_selection selection = {.id = sweep->current->id, .operation = ""};
    struct snapshot_target target = {.arena = sweep->arena};
    if (snapshot_row_find(sql, owner->table, selection, target.arena, &target.row, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (target.row.expires_ns <= 0 || target.row.expires_ns > sweep->now_ns) {
        return snapshot_not_found(target.row.name, err);
    }
    const struct copied_source source = {job_kind_object(owner->job_kind), target.row.object, target.row.id};
    if (copied_source_check_unread(sql, source, NULL, err) != STATUS_OK ||
        owner->load(sql, target.row.object, &target, err) != STATUS_OK ||
        snapshot_rows_drop(sql, owner->table, selection, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    owner->emit(&target, "deleted", NULL, NULL);
    return STATUS_OK;
}

/* Returns false if the object is busy; the snapshot then waits for a later round. */
static bool delete_expired(struct sweep *sweep, const struct sweep_row *row)
{
    struct error err = ERROR_INIT;
    AUTO(job_end) struct job *job = job_try(sweep->owner->job_kind, row->object);
    if (job == NULL) {
        return false;
    }
    sweep->current = row;
    const int status = daemon_write(the_daemon, NULL, write_expired, sweep, NULL, NULL, NULL, &err);
    if (err.cause == CAUSE_BUSY) {
        return false;
    }
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        log_warn("snapshots.sweep", "%s=%lld snapshot=%lld error=\"%s\"", sweep->owner->noun, (long long)row->object,
                 (long long)row->id, err.text);
        scheduler_fail(&err);
    }
    return true;
}

static void sweep_owner(const struct snapshot_owner *owner)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    struct sweep sweep = {.owner = owner, .arena = &arena, .now_ns = time_unix_ns()};
    arena_init(&arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_sweep, &sweep, NULL, &err) != STATUS_OK ||
        (sweep.has_abandoned &&
         daemon_write(the_daemon, NULL, write_abandoned, &sweep, NULL, NULL, NULL, &err) != STATUS_OK)) {
        log_info("snapshots.sweep", "error=\"%s\"", err.text); /* the next round tries again */
        scheduler_fail(&err);
    }
    for (size_t i = 0, handled = 0; i < sweep.expired_count && handled < SWEEP_ROWS_MAX; i++) {
        handled += delete_expired(&sweep, &sweep.expired[i]);
    }
    arena_clear(&arena);
}

static void sweep_all(void)
{
    for (const struct snapshot_owner *const *owner = snapshot__owners(); *owner != NULL; owner++) {
        sweep_owner(*owner);
        timetable_run((*owner)->timetable, time_unix_ns());
    }
}

/* It settles because the schedule of an instance depends on whether the instance is running. */
const struct scheduler_job snapshot__sweep_job = {
    .name = "snapshots", .interval_ms = SWEEP_INTERVAL_MS, .run = sweep_all, .settles = true};
