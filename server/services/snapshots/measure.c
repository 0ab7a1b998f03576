/* The leader's periodic job that measures the snapshots from before their project had a strict disk quota. Until then
 * each counts with the whole size of its disk. */
#include "private.h"

#include "proto/core/cleanup.h"
#include "server/cluster/members.h"
#include "server/core/base/disk_usage.h"
#include "server/core/scheduler/scheduler.h"
#include "server/services/transfer/arrival.h"

enum {
    MEASURE_INTERVAL_MS = 15000,
    ROUND_ROWS_MAX = 256, /* of one owner; the rest follow in later rounds */
};

struct measure_round {
    const struct snapshot_owner *owner;
    struct snapshot_selection rows[ROUND_ROWS_MAX];
    size_t count;
};

struct measurement {
    const struct snapshot_owner *owner;
    struct snapshot_selection row;
    struct snapshot_target target;
    int64_t bytes;
};

/* The random order keeps snapshots that cannot be measured from holding up the others. */
static int read_round(struct sql *sql, void *ud, struct error *err)
{
    struct measure_round *round = ud;
    const struct snapshot_table *table = round->owner->table;
    AUTO(free_memory)
    char *text = xasprintf("SELECT s.id, o.id FROM (%s) o CROSS JOIN %s s ON s.%s = o.id WHERE s.bytes IS NULL"
                           " AND s.operation = '' AND o.project_id IN (" STRICT_QUOTA_PROJECTS ") ORDER BY random()",
                           table->objects, table->name, table->object_column);
    struct sql_stmt *s = sql_query(sql, text, "");
    for (round->count = 0; round->count < ROUND_ROWS_MAX && sql_next(s); round->count++) {
        round->rows[round->count] =
            (struct snapshot_selection){.id = sql_int(s, 0), .object = sql_int(s, 1), .operation = ""};
    }
    return sql_done(s, err);
}

static int read_target(struct sql *sql, void *ud, struct error *err)
{
    struct measurement *in = ud;
    return snapshot_target_load(in->owner, sql, in->row, &in->target, err);
}

static int write_bytes(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct measurement *in = ud;
    return arrival_store_bytes(sql, in->target.row.volume, in->bytes, err);
}

/* A snapshot whose object is busy, or whose member is offline, waits for a later round. */
static void measure_one(const struct snapshot_owner *owner, struct snapshot_selection row)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct measurement in = {.owner = owner, .row = row, .target.arena = &arena};
    struct error err = ERROR_INIT;
    AUTO(job_end) struct job *job = job_try(owner->job_kind, row.object);
    if (job != NULL && daemon_read(the_daemon, DB_LINEARIZABLE, read_target, &in, NULL, ERROR_IGNORED) == STATUS_OK &&
        member_online(the_daemon, in.target.object.member) &&
        arrival_measure(in.target.object.member, in.target.snapshot_volume, &arena, &in.bytes) &&
        daemon_write(the_daemon, NULL, write_bytes, &in, NULL, NULL, NULL, &err) != STATUS_OK) {
        scheduler_fail(&err);
    }
}

static void measure_all(void)
{
    for (const struct snapshot_owner *const *owner = snapshot__owners(); *owner != NULL; owner++) {
        struct measure_round round = {.owner = *owner};
        if (scheduler_read(DB_LOCAL, read_round, &round) != STATUS_OK) {
            return;
        }
        for (size_t i = 0; i < round.count; i++) {
            measure_one(*owner, round.rows[i]);
        }
    }
}

const struct scheduler_job snapshot__measure_job = {
    .name = "snapshot.sizes", .interval_ms = MEASURE_INTERVAL_MS, .run = measure_all, .settles = true};
