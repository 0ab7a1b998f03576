/* Moves a custom volume with its snapshots to another pool, member or project. Devices that name it follow. The
 * destination gets copies, one transaction switches the volume over, and the former copies are removed. A move that
 * changes only the project copies no data. */
#include "bindings.h"
#include "guard.h"
#include "handlers.h"
#include "server/core/base/strictness.h"
#include "server/services/pools/copy_space.h"
#include "shown_users.h"
#include "task.h"

#include "proto/core/cleanup.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/core/scheduler/results.h"
#include "server/model/conditions.h"
#include "server/model/sql_values.h"
#include "server/services/pools/pools.h"
#include "server/services/snapshots/references.h"
#include <string.h>

typedef Covey__V1__RenameStorageVolumeRequest Request;
typedef Covey__Internal__V1__VolumeTask Task;

/* ---- rules, also for a rename ---- */

/* Sets *where to what separates the instance from the volume's new place, or leaves it. */
static int find_obstacle(struct sql *sql, const struct volume_user *user, const struct volume *volume, const Task *task,
                         bool to_shared_pool, const char **where, struct error *err)
{
    int64_t project = 0;
    const bool stays = !volume->remote && task->member == volume->member;
    if (!to_shared_pool && !stays && user->member != task->member) {
        *where = "cluster member";
        return STATUS_OK;
    }
    if (sql_get_int(sql, &project, err, "SELECT project_id FROM instances WHERE id = ?1", "i", user->instance) !=
        STATUS_OK) {
        return (int)err->code;
    }
    if (task->project != volume->project_id &&
        project_of_feature(sql, project, "features.storage.volumes") != task->project) {
        *where = "project";
    }
    return STATUS_OK;
}

/* A volume must not move to where the instances that use it cannot see it. */
static int check_users(struct sql *sql, const struct volume_user *users, size_t count, const struct volume *volume,
                       const Task *task, struct arena *arena, struct error *err)
{
    bool remote = false;
    if (count > 0 && users->server) {
        return error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                             "Volume is used by LXD itself and cannot be renamed");
    }
    if (pool_is_remote(sql, task->pool, &remote, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const char *where = NULL;
        if (!users[i].profile && find_obstacle(sql, &users[i], volume, task, remote, &where, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (where != NULL) {
            return error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                                 "The storage volume is used by %s, which stays on its %s: detach it first",
                                 volume_user_is_shown(&users[i], NULL, arena) ? users[i].url : VOLUME_HIDDEN_USER,
                                 where);
        }
    }
    return STATUS_OK;
}

int volume_check_not_moving(struct sql *sql, const struct volume *volume, const char *operation, struct arena *arena,
                            struct error *err)
{
    bool moving = false;
    struct sql_stmt *s =
        sql_query(sql, "SELECT request FROM operations WHERE type = ?1 AND status IN (?2, ?3) AND uuid <> ?4", "iiis",
                  (int64_t)KIND_VOLUME_MOVE, (int64_t)OP_PENDING, (int64_t)OP_RUNNING, operation);
    while (!moving && sql_next(s)) {
        size_t length = 0;
        const void *data = sql_blob(s, 0, &length);
        const Task *task = (const Task *)codec_unpack(&covey__internal__v1__volume_task__descriptor, data, length,
                                                      arena, ERROR_IGNORED);
        moving = task != NULL && task->source == volume->id;
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!moving) {
        return STATUS_OK;
    }
    return error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION,
                         "Storage volume is busy running a \"move\" operation");
}

int volume_place_admit(struct sql *sql, const struct volume *volume, const Task *task,
                       struct volume_admission admission, struct arena *arena, struct error *err)
{
    const struct volume_snapshot_filter all = {.volume = volume->id, .operation = ""};
    struct volume_snapshot *snapshots = NULL;
    struct volume next = *volume;
    next.pool_id = task->pool;
    next.project_id = task->project;
    next.member = task->member;
    next.name = task->name;
    if (task->project != volume->project_id &&
        volume_snapshots_load(sql, &all, arena, &snapshots, &admission.snapshot_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    admission.next = &next;
    admission.current = volume;
    admission.snapshots = snapshots;
    return volume_admit(sql, &admission, err);
}

static struct schedule_result name_results(const struct volume *volume, struct arena *arena)
{
    const struct condition named = {
        .object = CONDITION_VOLUME, .project = volume->project, .pool = volume->pool, .name = volume->name};
    return (struct schedule_result){
        .project = volume->project, .url = condition_url(&named, arena), .member = volume->member};
}

/* After the row has changed. Otherwise a failed snapshot or backup would count as ended. */
static int move_failures(struct sql *sql, const struct volume *former, struct arena *arena, struct error *err)
{
    struct volume *now = NULL;
    if (volume_load(sql, former->id, arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct schedule_result from = name_results(former, arena), to = name_results(now, arena);
    return schedule_results_follow(sql, &from, &to, err);
}

/* ---- the names in devices ---- */

/* A profile's disk means the volume of its name on each member. */
static int has_namesake(struct sql *sql, const struct volume *volume, bool *out, struct error *err)
{
    int64_t count = 0;
    const int status = sql_get_int(sql, &count, err,
                                   "SELECT count(*) FROM storage_volumes WHERE storage_pool_id = ?1 AND project_id = ?2"
                                   " AND type = " SQL_VOLUME_CUSTOM " AND name = ?3 AND name <> '' AND id <> ?4",
                                   "iisi", volume->pool_id, volume->project_id, volume->name, volume->id);
    *out = count > 0;
    return status;
}

/* `source` is the row of the disk's option. */
static int rename_in_profile(struct sql *sql, int64_t source, struct volume_ref to, struct error *err)
{
    if (sql_exec(
            sql, err,
            "UPDATE profiles_devices_config SET value = ?2 || substr(value, instr(value || '/', '/')) WHERE id = ?1",
            "is", source, to.name) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "UPDATE profiles_devices_config SET value = ?2 WHERE key = 'pool'"
                    " AND profile_device_id = (SELECT profile_device_id FROM profiles_devices_config WHERE id = ?1)",
                    "is", source, to.pool);
}

static int rename_in_instance(struct sql *sql, int64_t id, const struct volume_map *map, bool keeps_profiles,
                              struct arena *arena, struct error *err)
{
    struct spec stored, expanded, own = {};
    if (disks_load_settings(sql, id, &stored, &expanded, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    spec_overlay(&own, &stored, arena);
    if (keeps_profiles) {
        volume_map_apply_expanded(map, &own.devices, &expanded.devices, arena);
    } else {
        volume_map_apply(map, &own.devices, arena);
    }
    references_note_change(id);
    return spec_replace(sql, "instance", id, &stored, &own, err);
}

/* Before the row changes. Profiles stay as they are while other members have volumes of the former name, and the users
 * of this volume then get disks of their own. */
static int rename_in_devices(struct sql *sql, const struct volume *volume, const Task *task,
                             const struct volume_user *users, size_t count, struct arena *arena, struct error *err)
{
    AUTO(free_memory) char *pool = NULL;
    bool keeps_profiles = false;
    if (task->pool == volume->pool_id && str_eq(task->name, volume->name)) {
        return STATUS_OK;
    }
    if (sql_get_text(sql, &pool, err, "SELECT name FROM storage_pools WHERE id = ?1", "i", task->pool) != STATUS_OK ||
        has_namesake(sql, volume, &keeps_profiles, err) != STATUS_OK) {
        return (int)err->code;
    }

    struct volume_mapping renamed = {volume_ref_of(volume), {volume->id, pool, task->name}};
    for (size_t i = 0; i < count; i++) {
        if (users[i].instance != 0 && rename_in_instance(sql, users[i].instance, &(struct volume_map){&renamed, 1},
                                                         keeps_profiles, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < count && !keeps_profiles; i++) {
        if (users[i].profile && rename_in_profile(sql, users[i].source, renamed.to, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int volume_place_change(struct sql *sql, const struct volume *volume, const Task *task, struct arena *arena,
                        struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    if (volume_users(sql, volume, arena, &users, &count, err) != STATUS_OK ||
        check_users(sql, users, count, volume, task, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct volume there = {.id = volume->id,
                                 .pool_id = task->pool,
                                 .project_id = task->project,
                                 .name = task->name,
                                 .member = task->member};
    if (volume_name_free(sql, &there, err) != STATUS_OK ||
        volume_place_admit(sql, volume, task, (struct volume_admission){0}, arena, err) != STATUS_OK ||
        references_note_rename(sql, REFERENCE_VOLUME, volume->id, err) != STATUS_OK ||
        rename_in_devices(sql, volume, task, users, count, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (sql_exec(
            sql, err,
            "UPDATE storage_volumes SET name = ?2, storage_pool_id = ?3, project_id = ?4, node_id = ?5 WHERE id = ?1",
            "isiii", volume->id, task->name, task->pool, task->project, (int64_t)task->member) != STATUS_OK) {
        return (int)err->code;
    }
    return move_failures(sql, volume, arena, err);
}

/* ---- the request ---- */

struct moving {
    struct arena *arena;
    const Request *request;
    const struct caller *caller;
    bool strict;
    const char *operation; /* "" before it exists */
    struct volume_filter filter;
    uint64_t member; /* 0 = the same */
    uint64_t asked;
    Task task;
    struct copied_data data;
};

static int plan_request(struct sql *sql, void *ud, struct error *err)
{
    struct moving *in = ud;
    const Request *request = in->request;
    struct phased_row pool = {0};
    struct volume *volume = NULL;
    struct volume_user *users = NULL;
    size_t count = 0;
    covey__internal__v1__volume_task__init(&in->task);
    if (volume_find(sql, &in->filter, in->arena, &volume, err) != STATUS_OK ||
        volume_check_not_moving(sql, volume, in->operation, in->arena, err) != STATUS_OK ||
        phased_load(sql, &pool_kind, str_empty(request->pool) ? request->from_pool : request->pool, &pool, in->arena,
                    err) != STATUS_OK ||
        volume_users(sql, volume, in->arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (pool_takes_custom(&pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->task.source = volume->id;
    in->task.pool = pool.id;
    in->task.project = volume->project_id;
    in->task.member = pool_driver_remote(pool.type) ? volume->member /* a shared pool has no member of its own */
                      : in->member != 0             ? in->member
                      : volume->remote              ? in->asked
                                                    : volume->member;
    in->task.name = request->name;
    in->data = (struct copied_data){volume->member,  volume->volume, volume->block,
                                    volume->pool_id, pool.id,        .volume = volume->id};
    if ((!str_empty(request->to_project) &&
         project_using(sql, request->to_project, "features.storage.volumes", &in->task.project, err) != STATUS_OK) ||
        check_users(sql, users, count, volume, &in->task, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct volume there = {
        .pool_id = in->task.pool, .project_id = in->task.project, .name = in->task.name, .member = in->task.member};
    const struct volume_admission admission = {.project = str_empty(request->to_project) ? in->filter.project
                                                                                         : request->to_project,
                                               .caller = in->caller,
                                               .strict = in->strict,
                                               .targeted = in->member != 0 && in->member != volume->member};
    if (volume_name_free(sql, &there, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_place_admit(sql, volume, &in->task, admission, in->arena, err);
}

static int prepare_move(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct moving *in = ud;
    in->operation = uuid;
    if (plan_request(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_task_mark(sql, uuid, &in->task, err);
}

/* ---- the run ---- */

static int plan_move(struct sql *sql, struct volume_task *task, struct error *err)
{
    const struct volume_snapshot_filter all = {.volume = task->source->id, .operation = "", .leaving = true};
    task->rows_only = task->source->pool_id == task->request->pool && task->source->member == task->request->member;
    return task->rows_only ? STATUS_OK : volume_task_add_snapshots(sql, &task->transfer, &all, err);
}

int volume_switch_content(struct sql *sql, const struct volume *volume, const struct transfer *transfer,
                          struct error *err)
{
    struct copy_owner former = transfer->owner;
    former.pool_id = volume->pool_id;
    if (sql_exec(sql, err, "UPDATE storage_volumes SET volume = ?2 WHERE id = ?1", "is", volume->id, transfer->id) !=
        STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        if (sql_exec(sql, err, "UPDATE storage_volumes_snapshots SET volume = ?2 WHERE id = ?1", "is",
                     transfer->snapshots[i].row, transfer->snapshots[i].target->id) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return transfer_retire_source(sql, transfer, former, err);
}

static int store_move(struct sql *sql, struct volume_task *task, struct error *err)
{
    if ((!task->rows_only && volume_switch_content(sql, task->source, &task->transfer, err) != STATUS_OK) ||
        volume_place_change(sql, task->source, task->request, task->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_task_emit(sql, task, task->source->id, "storage-volume-updated", err);
}

static int move_run(struct op *op, struct error *err)
{
    static const struct volume_task_steps steps = {
        .plan = plan_move, .store = store_move, .store_step = "moved", .moves = true};
    struct volume_task task = {.steps = &steps};
    task.request = (const Task *)op_request(op, &covey__internal__v1__volume_task__descriptor, err);
    return task.request != NULL ? volume_task_run(op, &task, err) : (int)err->code;
}

static const struct op_kind move_kind = {.type = KIND_VOLUME_MOVE,
                                         .description = "Moving storage volume",
                                         .class = OP_TASK,
                                         .may_cancel = true,
                                         .run = move_run};

int volume_move(struct rpc_call *call, const Request *request, const struct volume_filter *filter,
                Covey__V1__Operation **out, struct error *err)
{
    struct moving in = {.arena = rpc_arena(call),
                        .request = request,
                        .caller = rpc_caller(call),
                        .strict = call_is_strict(call),
                        .operation = "",
                        .filter = *filter};
    const char *project = str_empty(request->to_project) ? filter->project : request->to_project;
    if (target_resolve(the_daemon, request->to_member, &in.member, err) != STATUS_OK ||
        volume_default_member(call, project, &in.asked, err) != STATUS_OK) {
        return (int)err->code;
    }
    int checks = daemon_read(the_daemon, DB_LINEARIZABLE, plan_request, &in, NULL, err);
    if (checks == STATUS_OK && (in.task.member != in.data.member || in.data.to_pool != in.data.from_pool)) {
        checks = copy_space_check(&in.data, 1, in.task.member, in.arena, err);
    }
    if (checks == STATUS_OK && in.data.to_pool != in.data.from_pool) { /* the copies in the former pool are deleted */
        checks = volume_guard_replicas(in.task.source, filter->project, in.arena, err);
    }
    struct op_spec op = {.kind = &move_kind,
                         .project = filter->project,
                         .member = in.task.member,
                         .resources_json = volume_resources(filter, in.arena),
                         .request = checks == STATUS_OK ? &in.task.base : NULL,
                         .prepare = prepare_move,
                         .ud = &in};
    return op_create_checked(call, &op, checks, out, err);
}

void volume_move_register(void)
{
    op_register(&move_kind);
}
