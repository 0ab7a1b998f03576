/* Custom volumes that come from other servers, by LXD's protocol: the member connects to the sender, or a client connects
 * the two. Streams can be used once: a run that is taken up by another leader finds all done, or fails and leaves nothing. */
#include "migration.h"
#include "transfer.h"

#include "server/core/base/project.h"
#include "server/cluster/members.h"
#include "server/services/pools/pools.h"
#include <string.h>

typedef Covey__V1__CreateStorageVolumeRequest Request;
typedef Covey__Internal__V1__MigrationSnapshot MigrationSnapshot;

enum { OFFER_RESOLUTION_NS = 1000000000 }; /* an offer has creation times in seconds */

static const char ids_key[] = "volatile.idmap.last"; /* LXD's, of a volume that containers have attached */

struct receiving {
    struct arena *arena;
    const Request *request;
    const struct caller *caller; /* NULL in the run */
    bool targeted;
    uint64_t member;
    const char *driver;
    Covey__Internal__V1__VolumeTask task;
    struct volume *refreshed; /* NULL: a new one */

    /* of the run */
    struct volume_transfer transfer;
    const Covey__Internal__V1__MigrationOffer *offer;
    struct volume_snapshot *snapshots; /* those of the offer */
};

static bool is_pushed(const Request *request)
{
    return strcmp(request->source->mode, "push") == 0;
}

/* Leaves out the keys that only the sender can use: its volatile.* keys and those of its storage driver. */
static void take_supported(const struct receiving *in, void *entries, size_t count, struct settings *out)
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
    size_t count = 0;
    covey__internal__v1__volume_task__init(&in->task);
    if (phased_load(sql, &pool_kind, in->request->pool, &pool, in->arena, err) != STATUS_OK ||
        project_using(sql, filter.project, "features.storage.volumes", &in->task.project, err) != STATUS_OK ||
        volume_snapshots_ready(sql, err) != STATUS_OK ||
        volumes_load(sql, &filter, in->arena, &in->refreshed, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->refreshed = count > 0 ? in->refreshed : NULL;
    in->driver = pool.type;
    take_supported(in, in->request->config, in->request->n_config, &config);
    const bool block = str_eq(in->request->content_type, "block");
    if (block && settings_get(&config, "size") == NULL) {
        settings_set(&config, "size", "10GiB", in->arena);
    }
    in->task.pool = pool.id;
    in->task.member = in->member;
    in->task.name = in->request->name;
    in->task.volume_only = in->request->source->volume_only;
    in->task.refreshed = in->refreshed != NULL ? in->refreshed->id : 0;
    in->task.settings = volume_settings_message(&config, in->request->description, in->arena);
    if (pool_takes_custom(&pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->refreshed != NULL && !in->request->source->refresh) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Volume by that name already exists");
    }
    const struct volume_admission admission = {
        .project = filter.project, .caller = in->caller, .targeted = in->targeted, .external = true};
    return volume_task_admit(sql, &in->task, block, admission, in->arena, err);
}

/* ---- the run ---- */

static int read_run(struct sql *sql, void *ud, struct error *err)
{
    return find_place(sql, ud, err);
}

static int read_offered_snapshots(struct receiving *in, struct error *err)
{
    if (volume_admit_counts(0, in->offer->n_snapshots, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->snapshots = arena_alloc(in->arena, (in->offer->n_snapshots + 1) * sizeof *in->snapshots);
    for (size_t i = 0; i < in->offer->n_snapshots; i++) {
        const MigrationSnapshot *from = in->offer->snapshots[i];
        in->snapshots[i] = (struct volume_snapshot){
            .name = from->name, .description = "", .created_ns = from->created_at, .expires_ns = from->expires_at};
        if (from->was == NULL) {
            continue;
        }
        if (volume_admit_counts(from->was->n_config, 0, err) != STATUS_OK) {
            return (int)err->code;
        }
        take_supported(in, from->was->config, from->was->n_config, &in->snapshots[i].config);
    }
    return STATUS_OK;
}

static int plan_receive(struct sql *sql, struct volume_transfer *transfer, struct error *err)
{
    struct receiving *in = (struct receiving *)((char *)transfer - offsetof(struct receiving, transfer));
    struct settings requested = {0};
    settings_from_map(&requested, in->task.settings->config, in->task.settings->n_config, in->arena);
    const struct settings *config = in->refreshed != NULL ? &in->refreshed->config : &requested;
    transfer->size = volume_size(config);
    transfer->unmapped = volume_flag(config, VOLUME_UNMAPPED);
    if (!in->task.volume_only && volume_transfer_add_snapshots(sql, transfer, in->snapshots, in->offer->n_snapshots,
                                                               OFFER_RESOLUTION_NS, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_transfer_add(sql, transfer, NULL, err);
}

/* Descriptions of snapshots are not in the offer but in the sender's first message. */
static void adopt_descriptions(struct receiving *in, const Covey__Internal__V1__TakenMigration *taken)
{
    for (size_t i = 0; i + 1 < in->transfer.count; i++) {
        struct volume_snapshot *snapshot = (struct volume_snapshot *)in->transfer.parts[i].snapshot;
        for (size_t k = 0; k < taken->n_snapshots; k++) {
            if (strcmp(taken->snapshots[k]->name, snapshot->name) == 0 && taken->snapshots[k]->settings != NULL) {
                snapshot->description = taken->snapshots[k]->settings->description;
            }
        }
    }
}

/* The sender's disk may be larger than what was asked for. */
static int measure(struct receiving *in, const Covey__Internal__V1__VolumeSpec *volume, struct error *err)
{
    ProtobufCMessage *answer = NULL;
    int status =
        agent_call_leading(the_daemon, in->member, "GetVolumeUsage", &volume->base, &answer, in->arena, 0, err);
    const int64_t bytes = status == STATUS_OK ? ((const Covey__Internal__V1__VolumeUsage *)answer)->total : 0;
    in->transfer.disk_bytes = bytes > in->transfer.size ? bytes : 0;
    return status;
}

static int take(struct receiving *in, struct error *err)
{
    Covey__Internal__V1__TakeMigrationRequest request = COVEY__INTERNAL__V1__TAKE_MIGRATION_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    const struct volume_transfer *transfer = &in->transfer;
    struct settings config = {0};
    settings_from_map(&config, in->request->config, in->request->n_config, in->arena);
    const char *ids = settings_get(&config, ids_key);
    request.operation = (char *)op_uuid(transfer->op);
    request.waits = true;
    request.volume = transfer->parts[transfer->count - 1].target;
    request.ids = (char *)(ids != NULL ? ids : "");
    request.snapshots = arena_alloc(in->arena, transfer->count * sizeof(void *));
    for (size_t i = 0; i + 1 < transfer->count; i++) {
        MigrationSnapshot *one = arena_alloc(in->arena, sizeof *one);
        covey__internal__v1__migration_snapshot__init(one);
        one->name = (char *)transfer->parts[i].snapshot->name;
        one->volume = transfer->parts[i].target;
        request.snapshots[request.n_snapshots++] = one;
    }
    if (in->refreshed != NULL) {
        request.like = arena_alloc(in->arena, sizeof *request.like);
        *request.like = *request.volume;
        request.like->id = (char *)in->refreshed->volume;
    }
    int status = agent_call_leading(the_daemon, in->member, "TakeMigration", &request.base, &answer, in->arena,
                                    VOLUME_COPY_MS, err);
    if (status == STATUS_OK) {
        adopt_descriptions(in, (const Covey__Internal__V1__TakenMigration *)answer);
    }
    return status == STATUS_OK && transfer->block ? measure(in, request.volume, err) : status;
}

static int receive_all(struct receiving *in, struct error *err)
{
    struct settings secrets = {0};
    ProtobufCMessage *answer = NULL;
    const Covey__V1__StorageVolumeSource *source = in->request->source;
    settings_from_map(&secrets, source->secrets, source->n_secrets, in->arena);
    Covey__Internal__V1__MigrationSession *session = migration_session(in->transfer.op, &secrets);
    session->url = source->operation;
    session->certificate = source->certificate;
    migration_may_be_cancelled(in->transfer.op, in->member);
    if (agent_call_leading(the_daemon, in->member, "OpenMigration", &session->base, &answer, in->arena,
                           MIGRATION_OPEN_MS, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->offer = (const Covey__Internal__V1__MigrationOffer *)answer;
    if (read_offered_snapshots(in, err) != STATUS_OK ||
        volume_transfer_begin(&in->transfer, plan_receive, err) != STATUS_OK || in->transfer.done) {
        migration_settle(in->transfer.op, in->member, in->transfer.done);
        return (int)err->code;
    }
    crash_point("volume:offered");
    if (take(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("volume:received");
    int status = op_write(in->transfer.op, "copied", volume_transfer_store, &in->transfer, NULL, err);
    migration_settle(in->transfer.op, in->member, status == STATUS_OK);
    return status;
}

static int receive_run(struct op *op, struct error *err)
{
    struct receiving in = {.arena = op_arena(op), .member = op_member(op), .transfer = {.op = op}};
    in.transfer.task = &in.task;
    in.request = (const Request *)op_request(op, &covey__v1__create_storage_volume_request__descriptor, err);
    if (in.request == NULL) {
        return (int)err->code;
    }
    in.transfer.block = strcmp(in.request->content_type, "block") == 0;
    if (volume_transfer_resume(&in.transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.transfer.done) {
        migration_settle(op, in.member, true);
        return STATUS_OK;
    }
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_run, &in, NULL, err);
    if (status == STATUS_OK) {
        status = in.refreshed != NULL ? volume_hold(in.refreshed, "refresh", err) : STATUS_OK;
        if (status == STATUS_OK) {
            status = receive_all(&in, err);
            if (in.refreshed != NULL) {
                volume_release(in.refreshed);
            }
        }
    }
    if (status != STATUS_OK && status != STATUS_UNKNOWN && !err->not_leader) {
        volume_transfer_give_up(&in.transfer, err);
    } else if (status == STATUS_OK && !in.transfer.done) {
        volume_transfer_close(&in.transfer);
        if (in.refreshed != NULL) {
            copies_remove(in.refreshed->volume); /* snapshots that it has no more */
        }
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

static int prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct receiving *in = ud;
    int status = find_place(sql, in, err);
    return status == STATUS_OK ? volume_transfer_mark(sql, uuid, in->task.pool, in->member, err) : status;
}

static int check(const Covey__V1__StorageVolumeSource *source, struct error *err)
{
    if (strcmp(source->mode, "push") == 0) {
        return STATUS_OK;
    }
    if (!str_empty(source->mode) && strcmp(source->mode, "pull") != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "source: unknown mode \"%.64s\"", source->mode);
    }
    return str_prefix(source->operation, "https://") && source->n_secrets > 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT,
                           "source: a migration needs the URL of an operation and the secrets of its streams");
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
    const struct volume_filter made = {
        .pool = request->pool, .project = project_or_default(request->project), .name = request->name};
    Request stored = *request;
    Covey__V1__StorageVolumeSource source = *request->source;
    struct settings secrets = {0};
    struct op_spec op = {.kind = is_pushed(request) ? &pushed_kind : &receive_kind,
                         .project = made.project,
                         .member = in.member,
                         .resources_json = volume_resources(&made, in.arena),
                         .request = &stored.base,
                         .prepare = prepare,
                         .ud = &in};
    if (check(request->source, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!member_online(the_daemon, in.member)) {
        return error_set(err, STATUS_UNAVAILABLE, "Cluster member %s is offline", request->target);
    }
    if (is_pushed(request)) {
        migration_make_secrets(&secrets, in.arena);
        source.secrets = settings_to_map(&secrets, &covey__v1__storage_volume_source__secrets_entry__descriptor,
                                         &source.n_secrets, in.arena);
        op.metadata_json = migration_secrets_text(&secrets, in.arena);
    }
    stored.source = &source;
    return op_create(call, &op, out, err);
}

void volume_receive_register(void)
{
    op_register(&receive_kind);
    op_register(&pushed_kind);
}
