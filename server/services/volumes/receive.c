/* Receives a custom volume from another server. Either the member connects to the sender (pull), or a client connects
 * the two (push). */
#include "handlers.h"
#include "task.h"

#include "proto/core/hint.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/core/base/rehearsal.h"
#include "server/services/pools/pools.h"
#include "server/services/transfer/migration.h"
#include <string.h>

typedef Covey__V1__CreateStorageVolumeRequest Request;

struct receiving {
    struct arena *arena;
    const Request *request;
    const struct caller *caller; /* NULL in the run */
    bool targeted;
    uint64_t member;
    const char *driver;
    Covey__Internal__V1__VolumeTask task;
};

static bool is_pushed(const Request *request)
{
    return strcmp(request->source->mode, "push") == 0;
}

/* Leaves out the keys that only the sender can use: its volatile.* keys and those of its storage driver. */
static void select_supported(const struct receiving *in, void *entries, size_t count, struct settings *out)
{
    struct settings all = {0};
    settings_from_map(&all, entries, count, in->arena);
    for (size_t i = 0; i < all.count; i++) {
        if (volume_key_supported(all.items[i].key, in->driver)) {
            settings_set(out, all.items[i].key, all.items[i].value, in->arena);
        }
    }
}

static int find_place(struct sql *sql, struct receiving *in, struct error *err)
{
    struct phased_row pool = {0};
    const struct volume_filter filter = {.pool = in->request->pool,
                                         .project = project_or_default(in->request->project),
                                         .name = in->request->name,
                                         .member = in->member};
    struct settings config = {0};
    struct volume *existing = NULL;
    size_t count = 0;
    covey__internal__v1__volume_task__init(&in->task);
    if (phased_load(sql, &pool_kind, in->request->pool, &pool, in->arena, err) != STATUS_OK ||
        project_using(sql, filter.project, "features.storage.volumes", &in->task.project, err) != STATUS_OK ||
        volumes_load(sql, &filter, in->arena, &existing, &count, err) != STATUS_OK) {
        return (int)err->code;
    }

    in->driver = pool.type;
    select_supported(in, in->request->config, in->request->n_config, &config);
    const bool block = volume_content_number(in->request->content_type) != CONTENT_FILESYSTEM;
    if (block && settings_get(&config, "size") == NULL) {
        settings_set(&config, "size", "10GiB", in->arena);
    }
    in->task.pool = pool.id;
    in->task.member = in->member;
    in->task.name = in->request->name;
    in->task.volume_only = in->request->source->volume_only;
    in->task.exclude_older = in->request->source->refresh_exclude_older;
    in->task.replace = in->request->source->replace;
    in->task.refreshed = count > 0 ? existing->id : 0;
    in->task.settings = volume_settings_message(&config, in->request->description, in->arena);
    if (pool_takes_custom(&pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > 0 && !in->request->source->refresh) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Volume by that name already exists");
    }
    const Covey__V1__StorageVolumeSource *source = in->request->source;
    const size_t announced = count == 0 && !source->volume_only ? source->n_snapshots : 0;
    if (volume_admit_counts(0, announced, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct volume_snapshot *snapshots = arena_alloc(in->arena, (announced + 1) * sizeof *snapshots);
    for (size_t i = 0; i < announced; i++) {
        snapshots[i].name = source->snapshots[i];
    }
    const struct volume_admission admission = {.snapshots = snapshots,
                                               .snapshot_count = announced,
                                               .project = filter.project,
                                               .caller = in->caller,
                                               .targeted = in->targeted,
                                               .external = true};
    return volume_task_admit(sql, &in->task, in->request->content_type, admission, in->arena, err);
}

/* ---- the run ---- */

static int load_request(struct sql *sql, void *ud, struct error *err)
{
    return find_place(sql, ((struct volume_task *)ud)->ud, err);
}

static int open_sender(struct volume_task *task, struct error *err)
{
    const struct receiving *in = task->ud;
    const Covey__V1__StorageVolumeSource *source = in->request->source;
    struct migration_peer peer = {.url = source->operation, .certificate = source->certificate};
    struct settings config = {0};
    settings_from_map(&peer.secrets, source->secrets, source->n_secrets, in->arena);
    settings_from_map(&config, in->request->config, in->request->n_config, in->arena);
    const char *id_map = settings_get(&config, "volatile.idmap.last"); /* LXD sets it once a container has attached */
    task->transfer.sender_id_map = id_map != NULL ? id_map : "";
    task->transfer.hard_links = source->hard_links;
    if (transfer_from_server(&task->transfer, in->member, &peer, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Covey__Internal__V1__MigrationOffer *offer = task->transfer.offer;
    size_t most_keys = 0;
    for (size_t i = 0; i < offer->n_snapshots; i++) {
        const Covey__V1__InstanceSnapshot *was = offer->snapshots[i]->was;
        most_keys = was != NULL && was->n_config > most_keys ? was->n_config : most_keys;
    }
    return volume_admit_counts(most_keys, offer->n_snapshots, err);
}

static int plan_receive(struct sql *sql, struct volume_task *task, struct error *err)
{
    struct transfer *transfer = &task->transfer;
    if (task->refreshed != NULL) {
        transfer->like = arena_alloc(task->arena, sizeof *transfer->like);
        *transfer->like = *transfer->volume.target;
        transfer->like->id = (char *)task->refreshed->volume;
    }
    /* The client repeats the source's settings. A disk is measured when it has arrived. */
    const struct receiving *in = task->ud;
    struct settings source = {0};
    settings_from_map(&source, in->request->config, in->request->n_config, task->arena);
    if (!transfer->volume.target->block && volume_size(&source) > 0 &&
        volume_task_follow_size(sql, task, &source, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (task->request->volume_only) {
        return STATUS_OK;
    }
    transfer_add_offered(transfer);
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        struct transfer_part *part = &transfer->snapshots[i];
        if (part->was != NULL) {
            select_supported(task->ud, part->was->config, part->was->n_config, &part->config);
        }
    }
    return volume_task_admit_snapshots(sql, task, err);
}

static int receive_run(struct op *op, struct error *err)
{
    static const struct volume_task_steps steps = {.load = load_request,
                                                   .open = open_sender,
                                                   .plan = plan_receive,
                                                   .store = volume_task_store,
                                                   .store_step = "copied",
                                                   .crash_point = "volume:received"};
    struct receiving in = {.arena = op_arena(op), .member = op_member(op)};
    in.request = (const Request *)op_request(op, &covey__v1__create_storage_volume_request__descriptor, err);
    if (in.request == NULL) {
        return (int)err->code;
    }
    struct volume_task task = {.steps = &steps, .ud = &in, .request = &in.task, .content = in.request->content_type};
    const int status = volume_task_run(op, &task, err);
    if (status == STATUS_OK && task.done) {
        migration_confirm(in.member, op_uuid(op));
    }
    return status;
}

static const struct op_kind receive_kind = {.type = KIND_VOLUME_RECEIVE,
                                            .description = "Creating storage volume",
                                            .class = OP_TASK,
                                            .may_cancel = true,
                                            .run = receive_run};
static const struct op_kind pushed_kind = {.type = KIND_VOLUME_RECEIVE_PUSHED,
                                           .description = "Creating storage volume",
                                           .class = OP_WEBSOCKET,
                                           .may_cancel = true,
                                           .run = receive_run};

/* ---- the request ---- */

/* The run inserts the row when the data has arrived. The later calls of a rehearsal need it without a run. */
static int rehearse_arrival(struct sql *sql, const struct receiving *in, const char *id, struct error *err)
{
    struct volume volume = {.pool_id = in->task.pool,
                            .project_id = in->task.project,
                            .member = in->member,
                            .name = in->request->name,
                            .description = in->request->description,
                            .volume = id};
    volume_set_content(&volume, in->request->content_type);
    settings_from_map(&volume.config, in->task.settings->config, in->task.settings->n_config, in->arena);
    return in->task.refreshed != 0 ? STATUS_OK : volume_insert(sql, &volume, 0, err);
}

static int prepare_receive(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct receiving *in = ud;
    if (find_place(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return rehearsal_active() ? rehearse_arrival(sql, in, uuid, err) : volume_task_mark(sql, uuid, &in->task, err);
}

static int check_source(const Covey__V1__StorageVolumeSource *source, const struct caller *caller, struct error *err)
{
    if (source->hard_links.len > 0 && caller->restricted) {
        return error_set(err, STATUS_PERMISSION_DENIED, "source.hard_links: only administrators can set it");
    }
    if (migration_check_links(source->hard_links.len, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (strcmp(source->mode, "push") == 0) {
        return STATUS_OK;
    }
    if (!str_empty(source->mode) && strcmp(source->mode, "pull") != 0) {
        return error_invalid_choice(err, "source.mode", "pull push", "source: unknown mode \"%.64s\"", source->mode);
    }
    return migration_check_pull(source->operation, source->n_secrets, err);
}

static int find_refreshed(struct sql *sql, void *ud, struct error *err)
{
    struct receiving *in = ud;
    const struct volume_filter named = {
        .pool = in->request->pool, .project = project_or_default(in->request->project), .name = in->request->name};
    return volume_task_find_refreshed(sql, &named, NULL, &in->member, in->arena, err);
}

int volume_receive(struct rpc_call *call, const Request *request, uint64_t member, Covey__V1__Operation **out,
                   struct error *err)
{
    struct receiving in = {.arena = rpc_arena(call),
                           .request = request,
                           .caller = rpc_caller(call),
                           .targeted = member != 0,
                           .member = member};
    if (member == 0 && volume_default_member(call, request->project, &in.member, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (member == 0 && request->source->refresh &&
        daemon_read(the_daemon, DB_LINEARIZABLE, find_refreshed, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct volume_filter made = {
        .pool = request->pool, .project = project_or_default(request->project), .name = request->name};
    Request stored = *request;
    Covey__V1__StorageVolumeSource source = *request->source;
    struct op_spec op = {.kind = is_pushed(request) ? &pushed_kind : &receive_kind,
                         .project = made.project,
                         .member = in.member,
                         .resources_json = volume_resources(&made, in.arena),
                         .request = &stored.base,
                         .prepare = prepare_receive,
                         .ud = &in};
    if (check_source(request->source, in.caller, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!member_online(the_daemon, in.member)) {
        const struct view *view = view_get();
        const Covey__Internal__V1__ViewMember *offline = view_member_by_id(view, in.member);
        error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "Cluster member %s is offline",
                      offline != NULL ? offline->name : "(unknown)");
        view_unref(view);
        return (int)err->code;
    }
    if (is_pushed(request)) {
        source.secrets = migration_new_secrets(&covey__v1__storage_volume_source__secrets_entry__descriptor,
                                               &source.n_secrets, &op.metadata_json, in.arena);
    }
    stored.source = &source;
    return op_create(call, &op, out, err);
}

void volume_receive_register(void)
{
    op_register(&receive_kind);
    op_register(&pushed_kind);
}
