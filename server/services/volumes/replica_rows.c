#include "replica_rows.h"

#include "lineages.h"
#include "proto/core/cleanup.h"
#include "proto/rpc/refusal.h"
#include "replica_parts.h"
#include "server/model/backups/consistency.h"
#include <stdcountof.h>

/* The condition for a struct replica_filter. The range lets SQLite use the index. */
#define CHOSEN                                                                                                         \
    "(?1 = 0 OR r.id = ?1) AND r.instance_id BETWEEN ?2 AND coalesce(nullif(?2, 0), 1 << 62)"                          \
    " AND (?3 = 0 OR r.node_id = ?3)"
#define LOAD                                                                                                           \
    "SELECT r.id, r.instance_id, r.snapshot_id, r.storage_pool_id, r.taken_date, r.node_id, r.volume, n.name,"         \
    " r.state, r.consistency, r.ahead, r.rest_mark, r.fingerprint, r.empty_parts, r.lineage"                           \
    " FROM instances_replicas r JOIN nodes n ON n.id = r.node_id WHERE " CHOSEN                                        \
    " ORDER BY r.taken_date DESC, r.node_id, r.id"
#define ORPHAN                                                                                                         \
    "(r.instance_id NOT IN (SELECT id FROM instances)"                                                                 \
    " OR (r.snapshot_id <> 0 AND NOT EXISTS (SELECT 1 FROM instances_snapshots s WHERE s.id = r.snapshot_id"           \
    " AND s.instance_id = r.instance_id)) OR r.storage_pool_id <> (SELECT o.storage_pool_id"                           \
    " FROM instances_replicas o WHERE o.instance_id = r.instance_id AND o.node_id = r.node_id AND o.snapshot_id = 0))"

int replicas_load(struct sql *sql, const struct replica_filter *filter, struct arena *arena, struct replica **out,
                  size_t *count, struct error *err)
{
    *out = NULL;
    *count = 0;
    struct sql_stmt *s = sql_query(sql, LOAD, "iii", filter->id, filter->instance, (int64_t)filter->member);
    while (sql_next(s)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = (struct replica){.id = sql_int(s, 0),
                                              .instance = sql_int(s, 1),
                                              .snapshot = sql_int(s, 2),
                                              .pool_id = sql_int(s, 3),
                                              .taken_ns = sql_int(s, 4),
                                              .member = (uint64_t)sql_int(s, 5),
                                              .state = (enum replica_state)sql_int(s, 8),
                                              .volume = arena_strdup(arena, sql_text(s, 6)),
                                              .location = arena_strdup(arena, sql_text(s, 7)),
                                              .consistency = consistency_named(sql_text(s, 9)),
                                              .ahead_ns = sql_int(s, 10),
                                              .rest_mark = sql_int(s, 11),
                                              .fingerprint = arena_strdup(arena, sql_text(s, 12)),
                                              .empty_parts = arena_strdup(arena, sql_text(s, 13)),
                                              .lineage = arena_strdup(arena, sql_text(s, 14))};
    }
    return sql_done(s, err);
}

/* Marks the volumes for removal. A root is recorded under a name that no instance has. */
#define NOTE                                                                                                           \
    "INSERT INTO volume_copies (kind, volume, node_id, storage_pool_id, project, name, uuid, operation, epoch)"        \
    " SELECT CASE r.snapshot_id WHEN 0 THEN 0 ELSE 2 END, r.volume, r.node_id, r.storage_pool_id, 'default',"          \
    " '" REPLICA_NAME_PREFIX "' || r.volume, coalesce(c.value, ''), '', " COPIES_EPOCH " FROM instances_replicas r"    \
    " LEFT JOIN instances_config c ON c.instance_id = r.instance_id AND c.key = 'volatile.uuid' WHERE "
#define DROP "DELETE FROM instances_replicas AS r WHERE "
static_assert(VOLUME_ROOT == 0 && VOLUME_SNAPSHOT == 2, "numbers in NOTE");

bool replica_exceeds(const struct replica *root, const char *lineage)
{
    return !replica_is_missing(root) && !lineage_contains(lineage, root->lineage);
}

/* A snapshot's row counts as its root's. */
int replicas_check_replaceable(struct sql *sql, const struct replica_filter *filter, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    struct replica *rows = NULL;
    size_t count = 0;
    int64_t root = 0;
    const char *own = NULL;
    arena_init(&arena);
    const int status = sql_get_int(sql, &root, err,
                                   "SELECT coalesce(max(o.id), 0) FROM instances_replicas r JOIN instances_replicas o"
                                   " ON o.instance_id = r.instance_id AND o.node_id = r.node_id AND o.snapshot_id = 0"
                                   " WHERE r.id = ?1",
                                   "i", filter->id);
    if (status != STATUS_OK || (root == 0 && filter->member == 0)) {
        return status;
    }
    if (replicas_load(sql, &(struct replica_filter){root, filter->instance, filter->member}, &arena, &rows, &count,
                      err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (rows[i].snapshot != 0) {
            continue;
        }
        if (lineage_load(sql, rows[i].instance, &arena, &own, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (replica_exceeds(&rows[i], own)) {
            error_set(err, STATUS_FAILED_PRECONDITION, "The replica on %s may have writes that the instance lacks",
                      rows[i].location);
            return error_hint_shell(err, ". Run \"covey replica update\" first, which keeps it as a -lost copy");
        }
    }
    return STATUS_OK;
}

static int drop_rows(struct sql *sql, const struct replica_filter *filter, struct error *err)
{
    static const char *const steps[] = {NOTE CHOSEN, DROP CHOSEN};
    int status = STATUS_OK;
    for (size_t i = 0; i < 2 && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, steps[i], "iii", filter->id, filter->instance, (int64_t)filter->member);
    }
    if (status != STATUS_OK || filter->id != 0) {
        return status;
    }
    return replica_parts_drop_orphans(sql, filter->instance, err);
}

int replicas_drop(struct sql *sql, const struct replica_filter *filter, struct error *err)
{
    return replicas_check_replaceable(sql, filter, err) == STATUS_OK ? drop_rows(sql, filter, err) : (int)err->code;
}

int replicas_rewind(struct sql *sql, int64_t instance, const char *lineage, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    struct replica *rows = NULL;
    size_t count = 0;
    const char *own = NULL;
    arena_init(&arena);
    if (lineage_load(sql, instance, &arena, &own, err) != STATUS_OK ||
        replicas_load(sql, &(struct replica_filter){.instance = instance}, &arena, &rows, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (lineage_contains(own, rows[i].lineage) && lineage_compare(rows[i].lineage, lineage) == LINEAGE_DESCENDANT &&
            sql_exec(sql, err, "UPDATE instances_replicas SET lineage = ?2 WHERE id = ?1", "is", rows[i].id, lineage) !=
                STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int replicas_drop_copy(struct sql *sql, int64_t instance, const char *volume, struct error *err)
{
    static const char *const steps[] = {
        NOTE "r.volume = ?1", DROP "r.volume = ?1",
        "UPDATE instances_replicas_parts SET storage_volume_id = -1 WHERE volume = ?1"}; /* which makes it an orphan */
    for (size_t i = 0; i < countof(steps); i++) {
        if (sql_exec(sql, err, steps[i], "s", volume) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return replica_parts_drop_orphans(sql, instance, err);
}

static int uses_pool(struct sql *sql, const struct replica *replica, int64_t pool, struct arena *arena, bool *uses,
                     struct error *err)
{
    struct replica_parts parts = {0};
    *uses = replica->pool_id == pool;
    if (*uses) {
        return STATUS_OK;
    }
    if (replica_parts_load(sql, replica->instance, arena, &parts, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < parts.count; i++) {
        *uses = *uses || (parts.items[i].member == replica->member && parts.items[i].pool_id == pool);
    }
    return STATUS_OK;
}

int replicas_drop_in_pool(struct sql *sql, int64_t pool, uint64_t member, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    struct replica *replicas = NULL;
    size_t count = 0;
    arena_init(&arena);
    if (replicas_load(sql, &(struct replica_filter){.member = member}, &arena, &replicas, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const struct replica_filter whole = {.instance = replicas[i].instance, .member = member};
        bool is_lost = false;
        if (replicas[i].snapshot != 0) {
            continue; /* it is in the pool of its root */
        }
        if (uses_pool(sql, &replicas[i], pool, &arena, &is_lost, err) != STATUS_OK ||
            (is_lost && drop_rows(sql, &whole, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int replicas_mark(struct sql *sql, const struct replica_filter *filter, enum replica_state state, struct error *err)
{
    return sql_exec(sql, err,
                    "UPDATE instances_replicas AS r SET state = ?4 WHERE state <> ?5 AND (state < ?4 OR ?4 = ?5)"
                    " AND snapshot_id = 0 AND " CHOSEN,
                    "iiiii", filter->id, filter->instance, (int64_t)filter->member, (int64_t)state,
                    (int64_t)REPLICA_DAMAGED);
}

/* Takes the place of the fingerprint, which a damaged replica does not need. */
#define MISSING "missing"

int replica_mark_missing(struct sql *sql, const char *volume, struct error *err)
{
    return sql_exec(sql, err,
                    "UPDATE instances_replicas SET state = ?2, fingerprint = '" MISSING "'"
                    " WHERE volume = ?1 AND snapshot_id = 0",
                    "si", volume, (int64_t)REPLICA_DAMAGED);
}

bool replica_is_missing(const struct replica *replica)
{
    return replica->state == REPLICA_DAMAGED && str_eq(replica->fingerprint, MISSING);
}

int replicas_release(struct sql *sql, int64_t instance, struct error *err)
{
    return sql_exec(sql, err, "UPDATE instances_replicas SET state = ?3 WHERE instance_id = ?1 AND state = ?2", "iii",
                    instance, (int64_t)REPLICA_HELD, (int64_t)REPLICA_OUTDATED);
}

int replica_refuse_held(const struct replica *held, struct error *err)
{
    error_set(err, STATUS_FAILED_PRECONDITION,
              "The replica on %s is kept, because a verification has found that the instance's own data may be damaged",
              held->location);
    return error_hint_shell(err, ". If that data is right, run \"covey replica update --read-all\"");
}

int replicas_drop_orphans(struct sql *sql, struct error *err)
{
    if (sql_exec(sql, err, NOTE ORPHAN, "") != STATUS_OK || sql_exec(sql, err, DROP ORPHAN, "") != STATUS_OK) {
        return (int)err->code;
    }
    return replica_parts_drop_orphans(sql, 0, err);
}

int replicas_orphans(struct sql *sql, int64_t *count, struct error *err)
{
    return sql_get_int(sql, count, err, "SELECT count(*) FROM instances_replicas r WHERE " ORPHAN, "");
}
