/* See copied_sources.h. */
#include "copied_sources.h"

#include "proto/core/hint.h"
#include "proto/core/time_units.h"
#include "server/core/operations/jobs.h"
#include "server/core/operations/operations.h"
#include "server/model/refusals.h"
#include "source_claim.h"

enum {
    POLL_MS = 100,
    /* `delete --force` first stops the instance, which aborts a copy for which the instance is frozen. */
    ABORTED_COUNTS_MS = 3000,
};

static int find_last_snapshot(struct sql *sql, struct copied_source source, bool with_snapshots, int64_t *last,
                              struct error *err)
{
    const char *newest = source.type == JOB_ON_VOLUME ? "SELECT coalesce(max(id), 0) FROM storage_volumes_snapshots"
                                                      : "SELECT coalesce(max(id), 0) FROM instances_snapshots";
    *last = source.snapshot;
    return with_snapshots && source.snapshot == 0 ? sql_get_int(sql, last, err, newest, "") : STATUS_OK;
}

int copied_source_add(struct sql *sql, const char *operation, enum job_kind kind, struct copied_source source,
                      bool with_snapshots, struct error *err)
{
    const bool is_volume = source.type == JOB_ON_VOLUME;
    int64_t last = 0;
    if (find_last_snapshot(sql, source, with_snapshots, &last, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "INSERT INTO copied_sources (operation, action, is_volume, object_id, first_snapshot,"
                    " last_snapshot) SELECT uuid, ?2, ?3, ?4, ?5, ?6 FROM operations WHERE uuid = ?1",
                    "ssiiii", operation, job_kind_info(kind)->action, (int64_t)is_volume, source.id, source.snapshot,
                    last);
}

int copied_source_add_volume(struct sql *sql, const char *operation, const char *device, struct copied_source source,
                             bool with_snapshots, struct error *err)
{
    int64_t last = 0;
    if (find_last_snapshot(sql, source, with_snapshots, &last, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "INSERT INTO copied_volumes (operation, device, storage_volume_id, first_snapshot, last_snapshot)"
                    " SELECT uuid, ?2, ?3, ?4, ?5 FROM operations WHERE uuid = ?1"
                    " ON CONFLICT DO UPDATE SET storage_volume_id = ?3, first_snapshot = ?4, last_snapshot = ?5",
                    "ssiii", operation, device, source.id, source.snapshot, last);
}

int copied_source_list_volumes(struct sql *sql, const char *operation, struct arena *arena, struct copied_volume **out,
                               size_t *count, struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql, "SELECT device, storage_volume_id, first_snapshot FROM copied_volumes WHERE operation = ?1 ORDER BY 1",
        "s", operation);
    *out = NULL;
    *count = 0;
    while (sql_next(row)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = (struct copied_volume){arena_strdup(arena, sql_text(row, 0)),
                                                    {JOB_ON_VOLUME, sql_int(row, 1), sql_int(row, 2)}};
    }
    return sql_done(row, err);
}

int copied_source_find(struct sql *sql, const char *operation, struct copied_source *out, struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql, "SELECT is_volume, object_id, first_snapshot FROM copied_sources WHERE operation = ?1", "s", operation);
    *out = (struct copied_source){0};
    if (sql_next(row)) {
        *out = (struct copied_source){sql_int(row, 0) != 0 ? JOB_ON_VOLUME : JOB_ON_INSTANCE, sql_int(row, 1),
                                      sql_int(row, 2)};
    }
    return sql_done(row, err);
}

#define COUNT_RUNNING_COPIES                                                                                           \
    "SELECT count(*) FROM copied_sources c CROSS JOIN operations o ON o.uuid = c.operation"                            \
    " WHERE c.is_volume = 0 AND c.object_id = ?1 AND o.status < ?2"

int copied_source_is_needed(struct sql *sql, int64_t instance, bool *is_needed, struct error *err)
{
    int64_t count = 0;
    const int status =
        sql_get_int(sql, &count, err,
                    COUNT_RUNNING_COPIES " AND c.action <> ?3 AND (c.first_snapshot <> 0 OR EXISTS"
                                         " (SELECT 1 FROM volume_copies v WHERE v.uuid = o.uuid AND v.name = ?4))",
                    "iiss", instance, (int64_t)OP_SUCCESS, job_kind_info(JOB_SEND)->action, SOURCE_SNAPSHOT_NAME);
    *is_needed = count > 0;
    return status;
}

int copied_source_is_exported(struct sql *sql, int64_t instance, bool *is_exported, struct error *err)
{
    int64_t count = 0;
    const int status =
        sql_get_int(sql, &count, err, COUNT_RUNNING_COPIES " AND c.first_snapshot = 0 AND c.action IN (?3, ?4)", "iiss",
                    instance, (int64_t)OP_SUCCESS, job_kind_info(JOB_SEND)->action, job_kind_info(JOB_PUBLISH)->action);
    *is_exported = count > 0;
    return status;
}

struct reader_search {
    struct copied_source source;
    const struct caller *caller;
    int64_t since_ns; /* failures count from this time on */
    struct error refusal;
    bool is_running; /* the operation in the refusal */
};

static void refuse_for(struct reader_search *search, struct sql_stmt *row)
{
    struct error *why = &search->refusal;
    const char *operation = sql_text(row, 0);
    search->is_running = sql_int(row, 2) != OP_FAILURE;
    error_because(why, CAUSE_BUSY, STATUS_FAILED_PRECONDITION, "%s is busy running a \"%s\" operation",
                  search->source.type == JOB_ON_VOLUME ? "Storage volume" : "Instance", sql_text(row, 1));
    if (!search->is_running) {
        error_hint(why, "that has just failed, so nothing was deleted; to delete anyway, try again in a few seconds");
    } else if (search->caller != NULL && rpc_sees(search->caller, sql_text(row, 3))) {
        error_advise(why, REMEDY(OPERATION_DELETE, .name = operation),
                     "wait until operation %s has copied the data[, or cancel it with {}]", operation);
    } else {
        error_hint(why, "another request is still copying the data");
    }
}

static int read_reader(struct sql *sql, void *ud, struct error *err)
{
    struct reader_search *search = ud;
    const struct copied_source *source = &search->source;
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT o.uuid, c.action, o.status, coalesce(p.name, '') FROM (SELECT operation, action, first_snapshot,"
        " last_snapshot FROM copied_sources WHERE is_volume = ?1 AND object_id = ?2 UNION ALL SELECT operation, 'copy',"
        " first_snapshot, last_snapshot FROM copied_volumes WHERE ?1 AND storage_volume_id = ?2) c"
        " CROSS JOIN operations o ON o.uuid = c.operation LEFT JOIN projects p ON p.id = o.project_id"
        " WHERE (?3 = 0 OR ?3 BETWEEN c.first_snapshot AND c.last_snapshot)"
        " AND (o.status < ?4 OR (o.status = ?5 AND o.updated_at >= CASE o.err_code WHEN ?6 THEN ?7 ELSE ?8 END))"
        " ORDER BY o.status DESC LIMIT 1",
        "iiiiiiii", (int64_t)(source->type == JOB_ON_VOLUME), source->id, source->snapshot, (int64_t)OP_SUCCESS,
        (int64_t)OP_FAILURE, (int64_t)STATUS_ABORTED, search->since_ns - (int64_t)ABORTED_COUNTS_MS * NS_PER_MS,
        search->since_ns);
    search->refusal = (struct error)ERROR_INIT;
    search->is_running = false;
    if (sql_next(row)) {
        refuse_for(search, row);
    }
    return sql_done(row, err);
}

static int report_refusal(const struct reader_search *search, struct error *err)
{
    if (search->refusal.code == STATUS_OK) {
        return STATUS_OK;
    }
    *err = search->refusal;
    return (int)err->code;
}

int copied_source_check_unread(struct sql *sql, struct copied_source source, const struct caller *caller,
                               struct error *err)
{
    struct reader_search search = {.source = source, .caller = caller, .since_ns = INT64_MAX};
    return read_reader(sql, &search, err) == STATUS_OK ? report_refusal(&search, err) : (int)err->code;
}

int copied_source_await_unread(struct copied_source source, const struct caller *caller, struct error *err)
{
    struct reader_search search = {.source = source, .caller = caller, .since_ns = time_unix_ns()};
    const int64_t until_ms = time_mono_ms() + JOB_WAIT_USER_MS;
    do {
        if (daemon_read(the_daemon, DB_LOCAL, read_reader, &search, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    } while (search.is_running && time_mono_ms() < until_ms && background_pause(POLL_MS));
    return report_refusal(&search, err);
}
