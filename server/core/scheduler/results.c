/* See results.h. */
#include "results.h"

#include "covey/v1/backup.pb-c.h"
#include "covey/v1/instance.pb-c.h"
#include "covey/v1/volume.pb-c.h"
#include "run_queue.h"
#include "self_request.h"
#include "server/core/warnings/list.h"
#include <stdcountof.h>

static const struct scheduled_work {
    enum operation_kind kind;
    const char *key;
    const ProtobufCMessageDescriptor *request;
    bool on_volume;
    bool may_upload; /* the operation stores the request, which may name a bucket */
} works[] = {
    {KIND_SNAPSHOT_CREATE, "snapshots.schedule", &covey__v1__create_instance_snapshot_request__descriptor, false,
     false},
    {KIND_VOLUME_SNAPSHOT_CREATE, "snapshots.schedule", &covey__v1__create_storage_volume_snapshot_request__descriptor,
     true, false},
    {KIND_BACKUP_CREATE, "backups.schedule", &covey__v1__create_instance_backup_request__descriptor, false, true},
    {KIND_VOLUME_BACKUP_CREATE, "backups.schedule", &covey__v1__create_volume_backup_request__descriptor, true, true},
};

/* The condition `backup` reports these, and also compares the schedule with the bucket's contents. */
static bool goes_to_bucket(const ProtobufCMessage *request)
{
    return request != NULL && !str_empty(codec_get_string(request, "upload.name"));
}

/* ---- the warning ---- */

#define OF_RESULT " WHERE type_code = ?1 AND part = ?2 AND entity = ?3 AND coalesce(node_id, ?4) = ?4"
#define MESSAGE "'The last run of ' || ?2 || ' has failed: ' || ?5"

struct update {
    const struct schedule_result *result;
    int64_t id; /* of the warning, or 0 */
    bool changes;
};

static int read_update(struct sql *sql, void *ud, struct error *err)
{
    struct update *update = ud;
    const struct schedule_result *result = update->result;
    struct sql_stmt *row =
        sql_query(sql, "SELECT id, status, last_message = " MESSAGE " FROM warnings" OF_RESULT, "issis",
                  (int64_t)WARNING_SCHEDULE, result->key, result->url, (int64_t)result->member, result->failure);
    update->id = sql_next(row) ? sql_int(row, 0) : 0;
    const bool open = update->id != 0 && sql_int(row, 1) != WARNING_RESOLVED;
    update->changes = result->failure != NULL ? !open || sql_int(row, 2) == 0 : open;
    return sql_done(row, err);
}

int schedule_result_write(struct sql *sql, const struct schedule_result *result, struct error *err)
{
    struct update update = {.result = result};
    char uuid[37];
    const int status = read_update(sql, &update, err);
    if (status != STATUS_OK || !update.changes) {
        return status;
    }
    if (result->failure == NULL) {
        return sql_exec(sql, err, "UPDATE warnings SET status = ?5, last_seen_date = ?6" OF_RESULT, "issiii",
                        (int64_t)WARNING_SCHEDULE, result->key, result->url, (int64_t)result->member,
                        (int64_t)WARNING_RESOLVED, time_unix_ns());
    }
    if (update.id != 0) {
        return sql_exec(sql, err,
                        "UPDATE warnings SET count = count + 1, status = iif(status = ?3, ?4, status),"
                        " last_message = " MESSAGE ", last_seen_date = ?6 WHERE id = ?1",
                        "isiisi", update.id, result->key, (int64_t)WARNING_RESOLVED, (int64_t)WARNING_NEW,
                        result->failure, time_unix_ns());
    }
    uuid_new(uuid);
    return sql_exec(sql, err,
                    "INSERT INTO warnings (type_code, part, entity, node_id, last_message, first_seen_date,"
                    " last_seen_date, uuid, project_id, entity_type) VALUES (?1, ?2, ?3, (SELECT id FROM nodes"
                    " WHERE id = ?4), " MESSAGE ", ?6, ?6, ?7, (SELECT id FROM projects WHERE name = ?8),"
                    " iif(?3 = '', '', 'url'))",
                    "issisiss", (int64_t)WARNING_SCHEDULE, result->key, result->url, (int64_t)result->member,
                    result->failure, time_unix_ns(), uuid, result->project);
}

static int write_result(struct sql *sql, void *ud, struct buf *unused, struct error *err)
{
    return schedule_result_write(sql, ud, err);
}

void schedule_result_store(const struct schedule_result *result)
{
    struct update update = {.result = result};
    struct error err = ERROR_INIT;
    if (daemon_read(the_daemon, DB_LOCAL, read_update, &update, NULL, &err) != STATUS_OK ||
        (update.changes &&
         daemon_write(the_daemon, NULL, write_result, (void *)result, NULL, NULL, NULL, &err) != STATUS_OK)) {
        log_warn("schedule.result", "key=%s error=\"%s\"", result->key, err.text);
    }
}

int schedule_results_follow(struct sql *sql, const struct schedule_result *from, const struct schedule_result *to,
                            struct error *err)
{
    return sql_exec(sql, err,
                    "UPDATE warnings SET entity = ?4, node_id = iif(node_id IS NULL, NULL, ?5),"
                    " project_id = (SELECT id FROM projects WHERE name = ?6)"
                    " WHERE type_code = ?1 AND entity = ?2 AND coalesce(node_id, ?3) = ?3",
                    "isisis", (int64_t)WARNING_SCHEDULE, from->url, (int64_t)from->member, to->url, (int64_t)to->member,
                    to->project);
}

/* ---- requests and operations ---- */

static void store_refusal(const struct scheduled_work *work, const ProtobufCMessage *request, const char *failure)
{
    const struct condition object = {.object = work->on_volume ? CONDITION_VOLUME : CONDITION_INSTANCE,
                                     .project = codec_get_string(request, "project"),
                                     .pool = codec_get_string(request, "pool"),
                                     .name = codec_get_string(request, work->on_volume ? "volume" : "instance")};
    struct arena arena;
    arena_init(&arena);
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_name(view, codec_get_string(request, "target"));
    const struct schedule_result result = {work->key, object.project, condition_url(&object, &arena),
                                           member != NULL ? member->id : 0, failure};
    view_unref(view);
    schedule_result_store(&result);
    arena_clear(&arena);
}

void schedule_refusal_store(const ProtobufCMessage *request, const char *failure)
{
    for (size_t i = 0; i < countof(works); i++) {
        if (works[i].request == request->descriptor && !goes_to_bucket(request)) {
            store_refusal(&works[i], request, failure);
        }
    }
}

/* The member matters, because a full disk or a missing mount is often the fault of one. */
static const char *describe_failure(const struct op_end *end, struct arena *arena)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, op_member(end->op));
    const char *text = end->failure;
    if (member != NULL && view->message->n_members > 1) {
        text = arena_printf(arena, "%s (on %s)", end->failure, member->name);
    }
    view_unref(view);
    return text;
}

static int store_end(struct sql *sql, const struct op_end *end, struct error *err)
{
    const struct scheduled_work *work = NULL;
    for (size_t i = 0; i < countof(works); i++) {
        work = works[i].kind == end->kind ? &works[i] : work;
    }
    const bool scheduled = str_eq(op_requestor(end->op)->address, SCHEDULER_ADDRESS);
    const bool failed = end->status == OP_FAILURE && scheduled;
    if (scheduled && run_queue_store_end(sql, end, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work == NULL || (end->status != OP_SUCCESS && !failed) ||
        (failed && work->may_upload && goes_to_bucket(op_request(end->op, work->request, ERROR_IGNORED)))) {
        return STATUS_OK;
    }
    json_t *resources = json_loads(end->resources_json, 0, NULL);
    const json_t *urls = json_object_get(resources, work->on_volume ? "storage_volumes" : "instances");
    struct schedule_result result = {work->key, op_project(end->op), json_string_value(json_array_get(urls, 0)),
                                     work->on_volume ? op_member(end->op) : 0,
                                     failed ? describe_failure(end, op_arena(end->op)) : NULL};
    const int status = result.url != NULL ? schedule_result_write(sql, &result, err) : STATUS_OK;
    json_decref(resources);
    return status;
}

void schedule_results_register(void)
{
    op_watch_ends(store_end);
}
