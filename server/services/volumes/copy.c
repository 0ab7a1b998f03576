/* Copies a custom volume or one of its snapshots to any pool, member and project. With `refresh`, an existing volume
 * gets the content. Handlers and runs are on the leader, on worker threads. */
#include "handlers.h"
#include "nfs.h"
#include "server/core/base/strictness.h"
#include "server/services/pools/copy_space.h"
#include "serving.h"
#include "task.h"

#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/services/pools/pools.h"
#include "server/services/transfer/copied_sources.h"
#include "server/services/transfer/migration.h"
#include <string.h>

typedef Covey__V1__CreateStorageVolumeRequest Request;
typedef Covey__Internal__V1__VolumeTask Task;

/* ---- the request ---- */

struct copying {
    struct arena *arena;
    const Request *request;
    const struct caller *caller;
    bool strict;
    const Covey__V1__StorageVolumeSource *from; /* the real source, if the request presents an offer (offer.c) */
    bool offered;
    char offer[37]; /* the operation of that offer */
    uint64_t source_member;
    uint64_t from_member, member; /* 0 = any member; 0 = the source's member */
    uint64_t asked;
    Task task;
    struct copied_data data;
};

/* If several members have a volume of that name, the one on the destination is meant. */
static int find_source(struct sql *sql, const struct copying *in, const char *name, struct volume **out,
                       struct error *err)
{
    struct volume_filter filter = {
        .pool = str_empty(in->from->pool) ? in->request->pool : in->from->pool,
        .project = project_or_default(str_empty(in->from->project) ? in->request->project : in->from->project),
        .name = name,
        .member = in->from_member};
    size_t count = 0;
    if (volumes_load(sql, &filter, in->arena, out, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > 1) {
        filter.member = in->member;
    }
    return volume_find(sql, &filter, in->arena, out, err);
}

/* A refresh follows the copy to its member, unless the user has named one. lxc names the source's member by default, so
 * that one counts only if it has the volume. Restricted clients are strict even if they are lxc. */
static int find_refreshed(struct sql *sql, struct copying *in, const struct volume *source, struct error *err)
{
    struct volume_filter named = {.pool = in->request->pool,
                                  .project = project_or_default(in->request->project),
                                  .name = in->request->name,
                                  .member = in->member};
    if (in->member != 0) {
        struct volume *there = NULL;
        size_t count = 0;
        if (volumes_load(sql, &named, in->arena, &there, &count, err) != STATUS_OK) {
            return (int)err->code;
        }
        const bool may_be_default = in->member == source->member && (!in->strict || in->caller->restricted);
        if (count > 0 || !may_be_default) {
            return STATUS_OK;
        }
        named.member = 0;
    }
    return volume_task_find_refreshed(sql, &named, source, &in->task.member, in->arena, err);
}

/* Finds the destination. The name must be free there, unless that volume is to be refreshed. */
static int find_place(struct sql *sql, struct copying *in, struct error *err)
{
    struct phased_row pool = {0};
    const struct volume_filter filter = {.pool = in->request->pool,
                                         .project = project_or_default(in->request->project),
                                         .name = in->request->name,
                                         .member = in->task.member};
    struct volume *there = NULL;
    size_t count = 0;
    if (phased_load(sql, &pool_kind, in->request->pool, &pool, in->arena, err) != STATUS_OK ||
        project_using(sql, filter.project, "features.storage.volumes", &in->task.project, err) != STATUS_OK ||
        volumes_load(sql, &filter, in->arena, &there, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->task.pool = pool.id;
    if (pool_driver_remote(pool.type)) { /* a shared pool has no member of its own */
        in->task.member = count > 0 ? there->member : in->source_member;
    }
    in->task.refreshed = count > 0 ? there->id : 0;
    if (pool_takes_custom(&pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > 0 && !in->from->refresh) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Volume by that name already exists");
    }
    return in->task.refreshed != in->task.source ? STATUS_OK
                                                 : error_invalid(err, "source", "A volume cannot be a copy of itself");
}

/* `inherited`: the settings of the source, or of its snapshot. A refresh learns only when it runs which snapshots it
 * adds. */
static int admit_copy(struct sql *sql, const struct copying *in, const struct volume *source,
                      const struct settings *inherited, struct error *err)
{
    const struct volume_snapshot_filter all = {.volume = source->id, .operation = ""};
    struct volume_snapshot *snapshots = NULL;
    struct volume_admission admission = {.inherited = inherited,
                                         .project = project_or_default(in->request->project),
                                         .caller = in->caller,
                                         .strict = in->strict,
                                         .targeted = in->member != 0 && in->member != source->member};
    admission.external = source->project_id != in->task.project;
    admission.is_copy_in_pool = !admission.external && source->pool_id == in->task.pool;
    admission.source_unmapped = admission.external && volume_flag(inherited, VOLUME_UNMAPPED);
    admission.source_unmapped |= volume_has_directory(source) && in->caller->restricted;
    if (in->task.snapshot == 0 && !in->task.volume_only && in->task.refreshed == 0 &&
        volume_snapshots_load(sql, &all, in->arena, &snapshots, &admission.snapshot_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    admission.snapshots = snapshots;
    return volume_task_admit(sql, &in->task, volume_content(source), admission, in->arena, err);
}

static int plan_request(struct sql *sql, void *ud, struct error *err)
{
    struct copying *in = ud;
    struct volume *source = NULL;
    struct volume_snapshot *snapshot = NULL;
    if (in->offered) {
        Covey__V1__StorageVolumeSource *meant = NULL;
        if (volume_offered(sql, in->request->source, in->arena, &meant, err) != STATUS_OK ||
            (!str_empty(meant->location) && member_find(meant->location, &in->from_member, err) != STATUS_OK)) {
            return (int)err->code;
        }
        in->from = meant;
    }
    const char *slash = strchr(in->from->name, '/');
    const char *name =
        slash != NULL ? arena_printf(in->arena, "%.*s", (int)(slash - in->from->name), in->from->name) : in->from->name;
    if (find_source(sql, in, name, &source, err) != STATUS_OK || volume_check_copy(sql, source, err) != STATUS_OK ||
        (slash != NULL && volume_snapshot_load(sql, source->id, slash + 1, in->arena, &snapshot, err) != STATUS_OK)) {
        return (int)err->code;
    }
    covey__internal__v1__volume_task__init(&in->task);
    in->task.source = source->id;
    in->source_member = source->member;
    in->task.snapshot = snapshot != NULL ? snapshot->id : 0;
    in->task.volume_only = in->from->volume_only;
    in->task.exclude_older = in->request->source->refresh_exclude_older;
    in->task.replace = in->request->source->replace;
    in->task.member = in->member != 0 ? in->member : source->remote ? in->asked : source->member;
    in->task.name = in->request->name;
    if (in->from->refresh && find_refreshed(sql, in, source, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Clients send the source's configuration. A request without one inherits it. */
    struct settings config = {0};
    settings_from_map(&config, in->request->config, in->request->n_config, in->arena);
    const struct settings *was = snapshot != NULL ? &snapshot->config : &source->config;
    if (source->block && config.count > 0 && (source->iso || settings_get(&config, "size") == NULL)) {
        settings_set(&config, "size", settings_get(was, "size"), in->arena);
    }
    if (volume_has_directory(source)) {
        settings_overlay(&config, config.count > 0 ? &(struct settings){0} : was, in->arena);
        volume_leave_directory(&config, in->arena);
    }
    Covey__Internal__V1__VolumeSettings *settings = arena_alloc(in->arena, sizeof *settings);
    covey__internal__v1__volume_settings__init(settings);
    settings->config = settings_to_map(config.count > 0 || volume_has_directory(source) ? &config : was,
                                       &covey__internal__v1__volume_settings__config_entry__descriptor,
                                       &settings->n_config, in->arena);
    settings->description = (char *)(!str_empty(in->request->description) ? in->request->description
                                     : snapshot != NULL                   ? snapshot->description
                                                                          : source->description);
    in->task.settings = settings;
    if (!str_empty(in->request->content_type) && strcmp(in->request->content_type, volume_content(source)) != 0) {
        return error_invalid(err, "source", "The source is of content type \"%s\"", volume_content(source));
    }
    if (find_place(sql, in, err) != STATUS_OK || admit_copy(sql, in, source, was, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->data =
        (struct copied_data){source->member, snapshot != NULL ? snapshot->volume : source->volume,
                             source->block,  source->pool_id,
                             in->task.pool,  .volume = snapshot == NULL && !in->task.volume_only ? source->id : 0};
    return volume_task_guard(sql, &in->task, source, NULL, in->arena, err);
}

static int prepare_copy(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct copying *in = ud;
    if (find_place(sql, in, err) != STATUS_OK || /* another request may have taken the name since */
        (in->offered && volume_offer_take(sql, in->request->source, in->offer, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const struct copied_source source = {JOB_ON_VOLUME, in->task.source, in->task.snapshot};
    if (copied_source_add(sql, uuid, JOB_VOLUME_COPY, source, !in->task.volume_only, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_task_mark(sql, uuid, &in->task, err);
}

/* ---- the run ---- */

/* The copy of a snapshot is a volume. */
static int plan_snapshot_copy(struct sql *sql, struct volume_task *task, struct error *err)
{
    const struct volume_snapshot_filter filter = {
        .id = task->request->snapshot, .volume = task->source->id, .operation = ""};
    struct transfer_part *volume = &task->transfer.volume;
    struct volume_snapshot *snapshot = NULL;
    size_t count = 0;
    if (volume_snapshots_load(sql, &filter, task->arena, &snapshot, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count == 0) {
        return error_set(err, STATUS_ABORTED, "The snapshot was deleted meanwhile");
    }
    volume->source = volume_snapshot_spec(snapshot, volume->source, task->arena);
    volume->target->unmapped = volume->source->unmapped;
    return volume_task_follow_size(sql, task, &snapshot->config, err);
}

int volume_task_plan_copy(struct sql *sql, struct volume_task *task, struct error *err)
{
    const struct volume_snapshot_filter all = {.volume = task->source->id, .operation = ""};
    if (task->request->snapshot != 0) {
        return plan_snapshot_copy(sql, task, err);
    }
    if (volume_task_follow_size(sql, task, &task->source->config, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (task->request->volume_only) {
        return STATUS_OK;
    }
    if (volume_task_add_snapshots(sql, &task->transfer, &all, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_task_admit_snapshots(sql, task, err);
}

static int copy_run(struct op *op, struct error *err)
{
    static const struct volume_task_steps steps = {
        .plan = volume_task_plan_copy, .store = volume_task_store, .store_step = "copied"};
    struct volume_task task = {.steps = &steps};
    task.request = (const Task *)op_request(op, &covey__internal__v1__volume_task__descriptor, err);
    return task.request != NULL ? volume_task_run(op, &task, err) : (int)err->code;
}

static const struct op_kind copy_kind = {.type = KIND_VOLUME_COPY,
                                         .description = "Copying storage volume",
                                         .class = OP_TASK,
                                         .may_cancel = true,
                                         .fails_if_cancelled = true,
                                         .run = copy_run};

int volume_copy(struct rpc_call *call, const Request *request, Covey__V1__Operation **out, struct error *err)
{
    struct copying in = {.arena = rpc_arena(call),
                         .request = request,
                         .caller = rpc_caller(call),
                         .strict = call_is_strict(call),
                         .from = request->source};
    in.offered = strcmp(in.from->type, "migration") == 0;
    if (str_empty(in.from->name) && !in.offered) {
        return error_invalid(err, "source.name", "No source volume name supplied");
    }
    /* The incus client gives a standalone server's host name as the location. */
    const char *location = daemon_clustered(the_daemon) ? in.from->location : "";
    if (target_resolve(the_daemon, request->target, &in.member, err) != STATUS_OK ||
        target_resolve(the_daemon, location, &in.from_member, err) != STATUS_OK ||
        volume_default_member(call, request->project, &in.asked, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.offered && !volume_offer_known(in.from)) {
        return volume_receive(call, request, in.member, out, err);
    }
    int checks = daemon_read(the_daemon, DB_LINEARIZABLE, plan_request, &in, NULL, err);
    if (checks == STATUS_OK && in.task.refreshed == 0) {
        checks = copy_space_check(&in.data, 1, in.task.member, in.arena, err);
    }
    const struct volume_filter made = {
        .pool = request->pool, .project = project_or_default(request->project), .name = request->name};
    struct op_spec op = {.kind = &copy_kind,
                         .project = made.project,
                         .member = in.task.member,
                         .resources_json = volume_resources(&made, in.arena),
                         .request = checks == STATUS_OK ? &in.task.base : NULL,
                         .prepare = prepare_copy,
                         .ud = &in};
    int status = op_create_checked(call, &op, checks, out, err);
    if (status == STATUS_OK && in.offer[0] != '\0') {
        migration_cancel(in.source_member, in.offer); /* the offer still waits for another server */
    }
    return status;
}

void volume_copy_register(void)
{
    op_register(&copy_kind);
}
