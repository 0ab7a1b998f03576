/* See unused_failover.h. */
#include "unused_failover.h"

static int load_volumes(struct sql *sql, struct unused_failover *out, struct arena *arena, struct error *err)
{
    struct sql_stmt *rows = sql_query(
        sql, "SELECT storage_volume_id, lost_id FROM unused_failovers_volumes WHERE instance_id = ?1 ORDER BY 1", "i",
        out->instance);
    while (sql_next(rows)) {
        out->volumes = arena_grow(arena, out->volumes, out->volume_count, sizeof *out->volumes);
        out->volumes[out->volume_count++] = (struct unused_volume){sql_int(rows, 0), sql_int(rows, 1)};
    }
    return sql_done(rows, err);
}

static int load_failed(struct sql *sql, struct unused_failover *out, struct arena *arena, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(sql, "SELECT node_id FROM unused_failovers_members WHERE instance_id = ?1", "i", out->instance);
    while (sql_next(rows)) {
        out->failed = arena_grow(arena, out->failed, out->failed_count, sizeof *out->failed);
        out->failed[out->failed_count++] = (uint64_t)sql_int(rows, 0);
    }
    return sql_done(rows, err);
}

int unused_failover_load(struct sql *sql, int64_t instance, struct arena *arena, struct unused_failover *out,
                         struct error *err)
{
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT lost_id, node_id, lineage, is_lossless, may_return, is_starting"
                                     " FROM unused_failovers WHERE instance_id = ?1",
                                     "i", instance);
    *out = (struct unused_failover){0};
    if (sql_next(row)) {
        *out = (struct unused_failover){.instance = instance,
                                        .lost = sql_int(row, 0),
                                        .member = (uint64_t)sql_int(row, 1),
                                        .lineage = arena_strdup(arena, sql_text(row, 2)),
                                        .is_lossless = sql_int(row, 3) != 0,
                                        .may_return = sql_int(row, 4) != 0,
                                        .is_starting = sql_int(row, 5) != 0};
    }
    const int status = sql_done(row, err);
    if (status != STATUS_OK || out->instance == 0) {
        return status;
    }
    if (load_volumes(sql, out, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return load_failed(sql, out, arena, err);
}

static int store_lists(struct sql *sql, const struct unused_failover *record, struct error *err)
{
    for (const struct unused_volume *one = record->volumes; one != record->volumes + record->volume_count; one++) {
        int64_t former = 0; /* an instance that has detached the volume */
        if (unused_failover_find_volume(sql, one->id, NULL, &former, err) != STATUS_OK ||
            unused_failover_delete(sql, former, err) != STATUS_OK ||
            sql_exec(sql, err,
                     "INSERT INTO unused_failovers_volumes (storage_volume_id, lost_id, instance_id)"
                     " VALUES (?1, ?2, ?3)",
                     "iii", one->id, one->lost, record->instance) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < record->failed_count; i++) {
        if (sql_exec(sql, err, "INSERT OR IGNORE INTO unused_failovers_members (instance_id, node_id) VALUES (?1, ?2)",
                     "ii", record->instance, (int64_t)record->failed[i]) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int unused_failover_store(struct sql *sql, const struct unused_failover *record, struct error *err)
{
    if (unused_failover_delete(sql, record->instance, err) != STATUS_OK ||
        sql_exec(sql, err,
                 "INSERT INTO unused_failovers (instance_id, lost_id, node_id, lineage, is_lossless, may_return,"
                 " is_starting) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
                 "iiisiii", record->instance, record->lost, (int64_t)record->member, record->lineage,
                 (int64_t)record->is_lossless, (int64_t)record->may_return,
                 (int64_t)record->is_starting) != STATUS_OK) {
        return (int)err->code;
    }
    return store_lists(sql, record, err);
}

int unused_failover_delete(struct sql *sql, int64_t instance, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM unused_failovers WHERE instance_id = ?1 OR lost_id = ?1", "i", instance);
}

int unused_failover_find(struct sql *sql, int64_t named, int64_t *instance, struct error *err)
{
    return sql_get_int(
        sql, instance, err,
        "SELECT coalesce(max(instance_id), 0) FROM unused_failovers WHERE instance_id = ?1 OR lost_id = ?1", "i",
        named);
}

int unused_failover_find_volume(struct sql *sql, int64_t volume, const char *except, int64_t *instance,
                                struct error *err)
{
    return sql_get_int(sql, instance, err,
                       "SELECT coalesce(max(instance_id), 0) FROM unused_failovers_volumes v"
                       " WHERE ?1 IN (storage_volume_id, lost_id) AND NOT EXISTS (SELECT 1 FROM instances_config c"
                       " WHERE c.instance_id = v.instance_id AND c.key = 'volatile.uuid' AND c.value = ?2)",
                       "is", volume, except != NULL ? except : "");
}

/* ---- writes of their own ---- */

struct lookup {
    int64_t named, found;
};

static int read_found(struct sql *sql, void *ud, struct error *err)
{
    struct lookup *lookup = ud;
    return unused_failover_find(sql, lookup->named, &lookup->found, err);
}

/* The earlier start may have succeeded, and so may one of the `-lost` copy. */
static int write_starting(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct lookup *lookup = ud;
    if (sql_exec(sql, err, "DELETE FROM unused_failovers WHERE (instance_id = ?1 AND is_starting) OR lost_id = ?1", "i",
                 lookup->named) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE unused_failovers SET is_starting = 1 WHERE instance_id = ?1", "i", lookup->named);
}

/* The caller has loaded the instance after the write that has created its record, so a local read finds that. */
int unused_failover_begin_start(int64_t instance, bool *is_recorded, struct error *err)
{
    struct lookup lookup = {.named = instance};
    const int status = daemon_read(the_daemon, DB_LOCAL, read_found, &lookup, NULL, err);
    *is_recorded = lookup.found != 0;
    if (status != STATUS_OK || !*is_recorded) {
        return status;
    }
    return daemon_write(the_daemon, NULL, write_starting, &lookup, NULL, NULL, NULL, err);
}

static int write_failed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "UPDATE unused_failovers SET is_starting = 0 WHERE instance_id = ?1", "i",
                    *(const int64_t *)ud);
}

int unused_failover_confirm_failure(int64_t instance, struct error *err)
{
    return daemon_write(the_daemon, NULL, write_failed, &instance, NULL, NULL, NULL, err);
}

static int write_changed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return unused_failover_delete(sql, ((const struct lookup *)ud)->named, err);
}

int unused_failover_note_change(int64_t instance, struct error *err)
{
    struct lookup lookup = {.named = instance};
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_found, &lookup, NULL, err);
    if (status != STATUS_OK || lookup.found == 0) {
        return status;
    }
    return daemon_write(the_daemon, NULL, write_changed, &lookup, NULL, NULL, NULL, err);
}
