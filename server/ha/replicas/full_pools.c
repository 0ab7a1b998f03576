/* See full_pools.h. A member does not remove a base while it is being read, so no update has to be excluded.
 * Thread: the scheduler's. */
#include "full_pools.h"

#include "proto/core/cleanup.h"
#include "proto/core/speedup.h"
#include "proto/core/time_units.h"
#include "server/core/base/names.h"
#include "server/core/base/table_watch.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/warnings/warnings.h"
#include "server/services/volumes/replica_parts.h"
#include <inttypes.h>
#include <jansson.h>
#include <stdatomic.h>
#include <sys/param.h>

enum {
    ROUND_MS = 7000,      /* out of step with the sweep, whose updates would otherwise be running each time */
    STALE_MS = 75 * 1000, /* a little more than the default interval of updates */
};

struct base {
    int64_t row, taken_ns;
    struct copy_owner owner;
    uint64_t member;
    const char *volume;
};

struct round {
    struct arena arena;
    json_t *seen; /* becomes seen_before */
    struct base *stale;
    size_t stale_count;
};

struct full_pool {
    int64_t id;
    uint64_t member;
    bool is_exhausted; /* it takes no writes */
};

/* The full pools of the last round, and their bases, with the times since which they are unchanged. */
static json_t *seen_before;
static atomic_bool is_wanted = true;

/* A long update leaves a base with an old date, so the date counts only when the pool has just become full. */
static bool is_stale(struct round *in, const struct base *base, bool is_new_pool)
{
    const char *key = arena_printf(&in->arena, "%s %" PRId64, base->volume, base->taken_ns);
    const json_t *before = json_object_get(seen_before, key);
    const int64_t now_ms = time_mono_ms();
    const int64_t age_ms = is_new_pool ? MAX(time_unix_ns() - base->taken_ns, 0) / NS_PER_MS : 0;
    const int64_t since_ms = before != NULL ? json_integer_value(before) : now_ms - age_ms;
    json_object_set_new(in->seen, key, json_integer(since_ms));
    return now_ms - since_ms >= speedup_shorten(STALE_MS);
}

static int find_stale_bases(struct sql *sql, struct round *in, struct full_pool pool, struct error *err)
{
    const char *key = arena_printf(&in->arena, "%" PRId64 " %" PRIu64, pool.id, pool.member);
    const bool is_new_pool = json_object_get(seen_before, key) == NULL;
    json_object_set_new(in->seen, key, json_true());
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT p.id, p.taken_date, p.volume, c.value FROM instances_replicas_parts p"
                                      " JOIN instances_config c ON c.instance_id = p.instance_id"
                                      " AND c.key = 'volatile.uuid'"
                                      " WHERE p.kind = ?1 AND p.storage_pool_id = ?2 AND p.node_id = ?3",
                                      "iii", (int64_t)PART_SOURCE, pool.id, (int64_t)pool.member);
    while (sql_next(rows)) {
        const struct base base = {.row = sql_int(rows, 0),
                                  .taken_ns = sql_int(rows, 1),
                                  .owner = {arena_strdup(&in->arena, sql_text(rows, 3)), "", "", pool.id},
                                  .member = pool.member,
                                  .volume = arena_strdup(&in->arena, sql_text(rows, 2))};
        if (is_stale(in, &base, is_new_pool) && (pool.is_exhausted || !name_locked(REPLICAS_LOCK, base.owner.uuid))) {
            in->stale = arena_grow(&in->arena, in->stale, in->stale_count, sizeof base);
            in->stale[in->stale_count++] = base;
        }
    }
    return sql_done(rows, err);
}

static int read_round(struct sql *sql, void *ud, struct error *err)
{
    struct round *in = ud;
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT o.id, o.name, w.entity, w.node_id, w.escalation"
                                      " FROM warnings w, storage_pools o WHERE w.type_code = ?1 AND w.status <> ?2"
                                      " AND w.part = '' AND w.node_id IS NOT NULL",
                                      "ii", (int64_t)WARNING_POOL_FULL, (int64_t)WARNING_RESOLVED);
    while (sql_next(rows)) {
        const struct condition object = {.object = CONDITION_POOL, .name = sql_text(rows, 1)};
        const struct full_pool pool = {sql_int(rows, 0), (uint64_t)sql_int(rows, 3), sql_int(rows, 4) != 0};
        if (str_eq(condition_url(&object, &in->arena), sql_text(rows, 2)) &&
            find_stale_bases(sql, in, pool, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

/* An update may have replaced or confirmed a base meanwhile. */
static int write_released(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct round *in = ud;
    for (const struct base *base = in->stale; base < in->stale + in->stale_count; base++) {
        if (sql_exec(sql, err, "DELETE FROM instances_replicas_parts WHERE id = ?1 AND taken_date = ?2 AND volume = ?3",
                     "iis", base->row, base->taken_ns, base->volume) != STATUS_OK ||
            (sql_changes(sql) > 0 &&
             copy_add(sql, base->owner, VOLUME_SNAPSHOT, base->member, base->volume, "", err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static void release_stale_bases(struct round *in)
{
    struct error err = ERROR_INIT;
    if (daemon_write(the_daemon, NULL, write_released, in, NULL, NULL, NULL, &err) != STATUS_OK) {
        scheduler_fail(&err);
        return;
    }
    for (const struct base *base = in->stale; base < in->stale + in->stale_count; base++) {
        log_info("replicas.base", "volume=%s text=\"it gives way in a full pool\"", base->volume);
        copies_remove_later(base->owner.uuid);
    }
}

static void note_change(void)
{
    atomic_store(&is_wanted, true);
}

static void run_round(void)
{
    struct round in = {.seen = json_object()};
    arena_init(&in.arena);
    atomic_store(&is_wanted, false);
    const int status = scheduler_read(DB_LOCAL, read_round, &in);
    if (status == STATUS_OK && in.stale_count > 0) {
        release_stale_bases(&in);
    }
    if (status != STATUS_OK || json_object_size(in.seen) > 0) {
        note_change();
    }
    json_decref(seen_before);
    seen_before = in.seen;
    arena_clear(&in.arena);
}

static bool is_due(int64_t elapsed_ms)
{
    return elapsed_ms >= speedup_shorten(ROUND_MS) && atomic_load(&is_wanted);
}

void full_pools_register(void)
{
    static const char *const tables[] = {"warnings", NULL};
    static const struct table_watch watch = {.tables = tables, .changed = note_change};
    static const struct scheduler_job job = {.name = "full-pools", .is_due = is_due, .run = run_round};
    table_watch_add(&watch);
    scheduler_add(&job);
}
