/* The handlers that create volumes from other volumes, members, servers or backups. They run on the agent's worker
 * threads and may block. */
#include "backups.h"
#include "covey/internal/v1/agent.rpc.h"
#include "digest.h"
#include "live_service.h"
#include "machine_move.h"
#include "machine_roots.h"
#include "migrate.h"
#include "passes.h"
#include "proto/core/cleanup.h"
#include "replica_service.h"
#include "server/agent/application/application.h"
#include "server/agent/devices/takeover.h"
#include "server/agent/instance/instance.h"
#include "server/agent/registry/registry.h"
#include "server/agent/restic/records.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/system/helper_cancel.h"
#include "server/agent/system/host_context.h"
#include "server/model/instances/image_requirements.h"
#include "server/model/instances/instance_type.h"
#include "sync.h"
#include "transfer.h"
#include "transfers.h"
#include "uploaded_disk.h"
#include "volume_copies.h"
#include "volume_requests.h"
#include <stdcountof.h>
#include <unistd.h>

static int check_cgroups(const struct host *host, const InstanceSpec *spec, struct error *err)
{
    const char *required = config__get(spec, REQUIRED_CGROUP_KEY), *own = host->kernel.cgroup2 ? "v2" : "v1";
    if (str_empty(required) || str_eq(required, own)) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "The image has requirements.cgroup=%s, but this host has cgroup %s", required, own);
}

static int create_root(struct host *host, const Covey__Internal__V1__CreateInstanceRequest *request, unsigned *omitted,
                       struct error *err)
{
    if (request->source != NULL) {
        return volumes__copy_instance(host, request->source, request->like, request->spec, err);
    }
    if (request->disk != NULL) {
        const struct uploaded_disk source = {request->backup, request->disk};
        return instance_type_is_machine(request->spec->type)
                   ? machine_roots__import(host, request->spec, &source, err)
                   : uploaded_disk__create_container(host, &source, request->spec, omitted, err);
    }
    if (!str_empty(request->backup)) {
        return backups__restore_instance(host, request->backup, request->spec, request->like, omitted, err);
    }
    if (instance_type_is_machine(request->spec->type)) {
        return machine_roots__create(host, request->spec, request->image, err);
    }
    if (!str_empty(request->image) && check_cgroups(host, request->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instances__create_from_image(host, request->spec, request->image, err);
}

/* The devices of a copy, an import or a rebuilt instance are stored ones, which the start checks. */
static int check_new_devices(struct host *host, const Covey__Internal__V1__CreateInstanceRequest *request,
                             struct error *err)
{
    AUTO(free_memory) char *key = instances__key(request->spec->project, request->spec->name);
    AUTO(free_memory) char *directory = runtime_directory(host, key);
    if (request->source != NULL || !str_empty(request->backup) || access(directory, F_OK) == 0) {
        return STATUS_OK;
    }
    return takeover__check_new(host, request->spec, err);
}

static int create_instance(struct rpc_call *call, const Covey__Internal__V1__CreateInstanceRequest *request,
                           Covey__Internal__V1__InstanceKeys **response, struct error *err, void *ud)
{
    AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(call);
    const InstanceSpec *spec = request->spec;
    unsigned omitted = 0;
    if (instances__check_spec(spec, err) != STATUS_OK || instances__validate(ud, spec, err) != STATUS_OK ||
        check_new_devices(ud, request, err) != STATUS_OK || create_root(ud, request, &omitted, err) != STATUS_OK) {
        return (int)err->code;
    }
    idmap__next(ud, spec, rpc_arena(call), response);
    application__add_key(ud, spec, rpc_arena(call), *response);
    (*response)->omitted = omitted;
    return STATUS_OK;
}

static int fetch_instance(struct rpc_call *call, const InstanceSpec *request,
                          Covey__Internal__V1__InstanceChunk **response, struct error *err, void *ud)
{
    AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(call);
    return transfer__fetch(ud, request, call, err);
}

static int pull_instance(struct rpc_call *call, const Covey__Internal__V1__PullInstanceRequest *request,
                         Covey__V1__Empty **response, struct error *err, void *ud)
{
    AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(call);
    return transfer__pull(ud, request, call, err);
}

static int pull_logs(struct rpc_call *call, const Covey__Internal__V1__PullInstanceRequest *request,
                     Covey__V1__Empty **response, struct error *err, void *ud)
{
    return transfer__pull_logs(ud, request, err);
}

static int delete_volume(struct rpc_call *call, const VolumeSpec *request, Covey__V1__Empty **response,
                         struct error *err, void *ud)
{
    return volumes__delete(ud, request, err);
}

static int resize_volume(struct rpc_call *call, const VolumeSpec *request, Covey__V1__Empty **response,
                         struct error *err, void *ud)
{
    return volumes__resize_attached(ud, request, call, err);
}

static int release_volume(struct rpc_call *call, const VolumeSpec *request, Covey__V1__Empty **response,
                          struct error *err, void *ud)
{
    return volumes__release(ud, request, call, err);
}

static int get_volume_usage(struct rpc_call *call, const VolumeSpec *request,
                            Covey__Internal__V1__VolumeUsage **response, struct error *err, void *ud)
{
    Covey__Internal__V1__VolumeUsage *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__volume_usage__init(out);
    *response = out;
    return volumes__usage(ud, request, rpc_arena(call), out, err);
}

static int snapshot_volume(struct rpc_call *call, const Covey__Internal__V1__SnapshotVolumeRequest *request,
                           Covey__Internal__V1__SnapshotVolumeResponse **response, struct error *err, void *ud)
{
    AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(call);
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    return volumes__snapshot(ud, request, call, *response, err);
}

static int snapshot_machine(struct rpc_call *call, const Covey__Internal__V1__SnapshotMachineRequest *request,
                            Covey__V1__Empty **response, struct error *err, void *ud)
{
    return volumes__snapshot_machine(ud, request, call, err);
}

static int restore_volume(struct rpc_call *call, const Covey__Internal__V1__RestoreVolumeRequest *request,
                          Covey__V1__Empty **response, struct error *err, void *ud)
{
    return volumes__restore(ud, request, call, err);
}

static int copy_volume(struct rpc_call *call, const Covey__Internal__V1__CopyVolumeRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(call);
    return volumes__copy(ud, request, err);
}

static int fetch_volume(struct rpc_call *call, const VolumeSpec *request, Covey__Internal__V1__InstanceChunk **response,
                        struct error *err, void *ud)
{
    AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(call);
    return transfer__fetch_volume(ud, request, call, err);
}

static int pull_volume(struct rpc_call *call, const Covey__Internal__V1__PullVolumeRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(call);
    return transfer__pull_volume(ud, request, call, err);
}

static int sync_volume(struct rpc_call *call, const Covey__Internal__V1__VolumeFrame *request,
                       Covey__Internal__V1__VolumeFrame **response, struct error *err, void *ud)
{
    AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(call);
    return sync__serve(ud, call, err);
}

static int copy_pass(struct rpc_call *call, const Covey__Internal__V1__CopyPassRequest *request,
                     Covey__Internal__V1__CopyPassResponse **response, struct error *err, void *ud)
{
    AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(call);
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__copy_pass_response__init(*response);
    return passes__copy(ud, request, call, *response, err);
}

static int fetch_changes(struct rpc_call *call, const Covey__Internal__V1__FetchChangesRequest *request,
                         Covey__Internal__V1__InstanceChunk **response, struct error *err, void *ud)
{
    AUTO(helpers_unfollow) struct rpc_call *followed = helpers_follow(call);
    return passes__serve(ud, call, err);
}

static int make_backup(struct rpc_call *call, const Covey__Internal__V1__MakeBackupRequest *request,
                       Covey__Internal__V1__MakeBackupResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__MakeBackupResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__make_backup_response__init(out);
    *response = out;
    return backups__make(ud, request, out, rpc_arena(call), err);
}

static int upload_backup_part(struct rpc_call *call, const Covey__Internal__V1__UploadBackupPartRequest *request,
                              Covey__Internal__V1__UploadBackupPartResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__UploadBackupPartResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__upload_backup_part_response__init(out);
    *response = out;
    return backups__upload_part(ud, request, rpc_arena(call), out, err);
}

static int get_restore_progress(struct rpc_call *call, const Covey__Internal__V1__UnpackBackupRequest *request,
                                Covey__Internal__V1__MakeBackupResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__MakeBackupResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__make_backup_response__init(out);
    *response = out;
    return restic_upload_progress(request->id, 0, &out->size)
               ? STATUS_OK
               : error_set(err, STATUS_NOT_FOUND, "This member is restoring no such restic backup");
}

static int unpack_backup(struct rpc_call *call, const Covey__Internal__V1__UnpackBackupRequest *request,
                         Covey__Internal__V1__UnpackBackupResponse **response, struct error *err, void *ud)
{
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__unpack_backup_response__init(*response);
    if (request->disk != NULL) {
        return uploaded_disk__create_volumes(ud, request, &(*response)->omitted, err);
    }
    return backups__restore_volume(ud, request, &(*response)->omitted, err);
}

static int send_migration(struct rpc_call *call, const Covey__Internal__V1__SendMigrationRequest *request,
                          Covey__Internal__V1__SendMigrationResponse **response, struct error *err, void *ud)
{
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__send_migration_response__init(*response);
    return migrate__send(ud, request, rpc_arena(call), *response, err);
}

static int open_migration(struct rpc_call *call, const Covey__Internal__V1__MigrationSession *request,
                          Covey__Internal__V1__MigrationOffer **response, struct error *err, void *ud)
{
    return migrate__open(ud, request, rpc_arena(call), response, err);
}

static int take_migration(struct rpc_call *call, const Covey__Internal__V1__TakeMigrationRequest *request,
                          Covey__Internal__V1__TakenMigration **response, struct error *err, void *ud)
{
    return migrate__take(ud, request, rpc_arena(call), response, err);
}

static int confirm_migration(struct rpc_call *call, const Covey__Internal__V1__CancelExecRequest *request,
                             Covey__V1__Empty **response, struct error *err, void *ud)
{
    migrate__confirm(ud, request->operation);
    return STATUS_OK;
}

static int cancel_migration(struct rpc_call *call, const Covey__Internal__V1__CancelExecRequest *request,
                            Covey__V1__Empty **response, struct error *err, void *ud)
{
    return migrate__cancel(ud, request->operation, err);
}

void transfers__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_Agent, CreateInstance, create_instance),
        RPC_METHOD(Internal_Agent, FetchInstance, fetch_instance),
        RPC_METHOD(Internal_Agent, PullInstance, pull_instance),
        RPC_METHOD(Internal_Agent, PullLogs, pull_logs),
        RPC_METHOD(Internal_Agent, DeleteVolume, delete_volume),
        RPC_METHOD(Internal_Agent, ResizeVolume, resize_volume),
        RPC_METHOD(Internal_Agent, ReleaseVolume, release_volume),
        RPC_METHOD(Internal_Agent, GetVolumeUsage, get_volume_usage),
        RPC_METHOD(Internal_Agent, DigestVolume, digest__volume),
        RPC_METHOD(Internal_Agent, SnapshotVolume, snapshot_volume),
        RPC_METHOD(Internal_Agent, SnapshotMachine, snapshot_machine),
        RPC_METHOD(Internal_Agent, RestoreVolume, restore_volume),
        RPC_METHOD(Internal_Agent, CopyVolume, copy_volume),
        RPC_METHOD(Internal_Agent, FetchVolume, fetch_volume),
        RPC_METHOD(Internal_Agent, PullVolume, pull_volume),
        RPC_METHOD(Internal_Agent, SyncVolume, sync_volume),
        RPC_METHOD(Internal_Agent, CopyPass, copy_pass),
        RPC_METHOD(Internal_Agent, FetchChanges, fetch_changes),
        RPC_METHOD(Internal_Agent, MakeBackup, make_backup),
        RPC_METHOD(Internal_Agent, UploadBackupPart, upload_backup_part),
        RPC_METHOD(Internal_Agent, GetRestoreProgress, get_restore_progress),
        RPC_METHOD(Internal_Agent, UnpackBackup, unpack_backup),
        RPC_METHOD(Internal_Agent, SendMigration, send_migration),
        RPC_METHOD(Internal_Agent, OpenMigration, open_migration),
        RPC_METHOD(Internal_Agent, TakeMigration, take_migration),
        RPC_METHOD(Internal_Agent, ConfirmMigration, confirm_migration),
        RPC_METHOD(Internal_Agent, CancelMigration, cancel_migration),
    };
    rpc_bind("covey.internal.v1.Agent", bindings, countof(bindings), host);
    machine_move__bind(host);
    live_service__bind(host);
    replica_service__bind(host);
}
