/* See volume_copies.h. */
#include "volume_copies.h"

#include "capture.h"
#include "server/agent/instance/instance.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/nfs_acls.h"
#include "server/agent/storage/nfs_volumes.h"
#include "server/agent/storage/root_jobs.h"
#include "server/agent/storage/volume_descriptions.h"
#include "server/agent/storage/volume_ids.h"
#include "server/model/backups/consistency.h"
#include <stdlib.h>
#include <unistd.h>

typedef Covey__Internal__V1__SnapshotVolumeRequest SnapshotRequest;
typedef Covey__Internal__V1__SnapshotVolumeResponse SnapshotResponse;

/* An existing target counts as complete, so an inconsistent one must not stay. */
static int copy_to_plan(const struct opened_volume *source, const struct volume_plan *plan, struct error *err)
{
    const char *consistency = "";
    if (capture__one((struct capture_part){.source = source, .plan = *plan}, &consistency, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_eq(consistency, CONSISTENCY_NONE)) {
        return STATUS_OK;
    }
    return volumes__drop(source->pool.host, plan->path, err) == STATUS_OK ? writers__refuse(err) : (int)err->code;
}

/* ---- snapshots and copies of volumes ---- */

struct volume_pair {
    struct opened_volume source, target;
};

/* Both need volume__close(). Sets *exists if the target does; the source is then not needed. */
static int open_pair(struct host *host, const VolumeSpec *from, const VolumeSpec *to, struct volume_pair *out,
                     bool *exists, struct error *err)
{
    *out = (struct volume_pair){0};
    if (volume__open(host, from, VOLUME_FILES, &out->source, err) != STATUS_OK ||
        volume__open(host, to, VOLUME_FILES, &out->target, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volume__is_root(to)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A root volume can only be created together with its instance");
    }
    *exists = access(out->target.path, F_OK) == 0;
    if (*exists) {
        return STATUS_OK;
    }
    if (volumes__check_creation(&out->target.pool, out->target.path, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume__check_exists(&out->source, err);
}

static void close_pair(struct volume_pair *pair)
{
    volume__close(&pair->source);
    volume__close(&pair->target);
}

static int copy_view(void *ud, const char *path, struct error *err)
{
    const struct volume_pair *pair = ud;
    const struct volume_plan plan = volume__plan(&pair->target);
    struct opened_volume view = pair->source;
    view.path = (char *)path;
    return copy_to_plan(&view, &plan, err);
}

/* A snapshot pauses no instance, and also excludes the writes of instances on other members. */
static int copy_pair(struct volume_pair *pair, struct error *err)
{
    const struct opened_volume *source = &pair->source;
    if (writers__check_local(source->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (source->spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM &&
        pair->target.spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM &&
        nfs_acls__check_copy(source->path, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool leaves_pool = !str_eq(source->pool.folder, pair->target.pool.folder);
    const bool uses_snapshot =
        capture__has_snapshots(source)
            ? pair->target.spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM
            : leaves_pool && pool__clones(&source->pool) && writers__exist(source->pool.host, source);
    return uses_snapshot ? volumes__still(source->pool.host, source->spec, copy_view, pair, err)
                         : copy_view(pair, source->path, err);
}

int volumes__copy(struct host *host, const Covey__Internal__V1__CopyVolumeRequest *request, struct error *err)
{
    struct volume_pair pair;
    bool exists = false;
    int status = open_pair(host, request->source, request->target, &pair, &exists, err);
    if (status == STATUS_OK && !exists) {
        status = copy_pair(&pair, err);
    }
    close_pair(&pair);
    return status;
}

static int open_snapshot(struct host *host, const SnapshotRequest *request, struct volume_pair *out, bool *exists,
                         struct error *err)
{
    if (request->snapshot == NULL || request->snapshot->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The target volume must be a snapshot");
    }
    if (open_pair(host, request->volume, request->snapshot, out, exists, err) != STATUS_OK) {
        return (int)err->code;
    }
    return str_eq(out->source.pool.folder, out->target.pool.folder)
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "A snapshot must be in the same pool as its volume");
}

/* Sets *complete if all snapshots exist. */
static int open_snapshots(struct capture *capture, const SnapshotRequest *request, struct volume_pair *pairs,
                          bool *complete, struct error *err)
{
    *complete = true;
    for (size_t i = 0; i < capture->count; i++) {
        bool exists = false;
        if (open_snapshot(capture->host, i == 0 ? request : request->others[i - 1], &pairs[i], &exists, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
        if (capture->count > 1 && volume__is_root(pairs[i].source.spec) != (i == 0)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Only a root volume can be snapshotted with others");
        }
        capture->parts[i] = (struct capture_part){.source = &pairs[i].source, .plan = volume__plan(&pairs[i].target)};
        *complete = *complete && exists;
    }
    return STATUS_OK;
}

static void add_baselines(const struct capture *capture, SnapshotResponse *out)
{
    struct arena *arena = rpc_arena(capture->call);
    out->n_baselines = capture->count;
    out->baselines = arena_alloc(arena, capture->count * sizeof(void *));
    for (size_t i = 0; i < capture->count; i++) {
        out->baselines[i] = arena_alloc(arena, UNCHANGED_TEXT_SIZE);
        unchanged_format(unchanged_baseline_of_volume(capture->parts[i].source->path), out->baselines[i]);
    }
}

/* The snapshots of an interrupted attempt show an earlier instant, and are taken again. An attempt that was still
 * running has ended, now that the instance is marked as busy. */
static int take_missing(struct capture *capture, SnapshotResponse *out, struct error *err)
{
    size_t existing = 0;
    for (size_t i = 0; i < capture->count; i++) {
        existing += access(capture->parts[i].plan.path, F_OK) == 0;
    }
    if (existing == capture->count) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < capture->count && existing > 0; i++) {
        if (volumes__drop(capture->host, capture->parts[i].plan.path, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (capture->call != NULL) {
        add_baselines(capture, out);
    }
    return capture__run(capture, err);
}

/* Nothing records whether the guest was frozen for the snapshots of an earlier call. */
static const char *assume_consistency(const struct opened_volume *source)
{
    const bool is_disk = source->spec->machine || source->spec->block;
    return is_disk && stable_read__is_in_use(source) ? CONSISTENCY_CRASH : "";
}

/* An existing directory on NFS has no place for a copy, and a writer on another member cannot be paused for one. */
static bool should_skip(const struct capture *capture, bool *in_use)
{
    const VolumeSpec *first = capture->parts[0].source->spec;
    for (size_t i = 0; i < capture->count && !*in_use; i++) {
        *in_use = stable_read__is_in_use(capture->parts[i].source);
    }
    return nfs_volume__has_directory(first) || nfs_volume__other_writer(first) != NULL ||
           (capture__copies_data(capture) && (!*in_use || !capture__fits(capture)));
}

/* `capture` has everything but the parts. */
static int take_snapshots(struct capture capture, const SnapshotRequest *request, size_t count, SnapshotResponse *out,
                          struct error *err)
{
    struct volume_pair *pairs = xcalloc(count, sizeof *pairs);
    bool complete = false, in_use = false;
    covey__internal__v1__snapshot_volume_response__init(out);
    capture.parts = xcalloc(count, sizeof *capture.parts);
    capture.count = count;
    capture.skips_guest = request->skips_guest;
    int status = open_snapshots(&capture, request, pairs, &complete, err);
    if (status == STATUS_OK && complete) {
        out->consistency = (char *)assume_consistency(&pairs[0].source);
    } else if (status == STATUS_OK && request->may_skip && should_skip(&capture, &in_use)) {
        out->skipped = true;
    } else if (status == STATUS_OK) {
        status = capture__begin(&capture, err) == STATUS_OK ? take_missing(&capture, out, err) : (int)err->code;
        out->consistency = (char *)capture.consistency;
        capture__end(&capture);
    }
    out->in_use = in_use;
    for (size_t i = 0; i < count; i++) {
        close_pair(&pairs[i]);
    }
    free(capture.parts);
    free(pairs);
    return status;
}

int volumes__snapshot(struct host *host, const SnapshotRequest *request, struct rpc_call *call, SnapshotResponse *out,
                      struct error *err)
{
    return take_snapshots((struct capture){.host = host, .call = call}, request, 1 + request->n_others, out, err);
}

int volumes__snapshot_frozen(struct host *host, const SnapshotRequest *request, struct error *err)
{
    SnapshotResponse unused;
    return take_snapshots((struct capture){.host = host, .is_paused = true}, request, 1, &unused, err);
}

int volumes__snapshot_machine(struct host *host, const Covey__Internal__V1__SnapshotMachineRequest *request,
                              struct rpc_call *call, struct error *err)
{
    SnapshotResponse unused;
    if (request->snapshot == NULL || request->snapshot->volume == NULL || request->spec == NULL ||
        !volume__is_root(request->snapshot->volume)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The request names no machine, or no snapshot of its root");
    }
    return take_snapshots((struct capture){.host = host, .call = call, .saves = request->spec, .run = request->run},
                          request->snapshot, 1 + request->snapshot->n_others, &unused, err);
}

/* ---- restores and copies of instances ---- */

static int replace_with_snapshot(struct host *host, const struct opened_volume *volume,
                                 const struct opened_volume *snapshot, struct error *err)
{
    const VolumeSpec *spec = volume->spec;
    struct volume_plan plan = volume__plan(volume);
    plan.uuid = volume__is_root(spec) ? spec->uuid : NULL;
    plan.replace = true;
    volumes__read_wait(volume->path);
    if (copy_to_plan(snapshot, &plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Since the snapshot was taken, the disk may have grown and security.unmapped may have been set. */
    if (spec->block && disk__resize(volume->path, spec->size, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_ids__record_unmapped(host, spec, volume->path, err);
}

/* The volume keeps its current backup.yaml. */
static int restore_opened(struct host *host, const struct opened_volume *volume, const struct opened_volume *snapshot,
                          struct rpc_call *call, struct error *err)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    const struct host_job_request request = {.kind = HOST_JOB_ROOT, .spec = &volume->instance, .call = call};
    if (snapshot->spec->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The source of a restore must be a snapshot");
    }
    if (volume__is_root(volume->spec) && root_job_begin(host, request, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct buf description = {0};
    if (volume__read_description(volume, &description, ERROR_IGNORED) != STATUS_OK) {
        buf_free(&description);
    }
    const int status = replace_with_snapshot(host, volume, snapshot, err);
    struct error why = ERROR_INIT; /* a volume that is too full for its description is still restored */
    if (status == STATUS_OK && description.len > 0 &&
        volume__write_description(volume, description.data, &why) != STATUS_OK) {
        log_info("volume.describe", "volume=%s text=\"%s\"", volume->spec->id, why.text);
    }
    buf_free(&description);
    return status;
}

int volumes__restore(struct host *host, const Covey__Internal__V1__RestoreVolumeRequest *request, struct rpc_call *call,
                     struct error *err)
{
    struct opened_volume volume;
    struct opened_volume snapshot = {0};
    const bool opened = volume__open_existing(host, request->volume, VOLUME_DIRECTORY, &volume, err) == STATUS_OK &&
                        volume__open_existing(host, request->snapshot, VOLUME_FILES, &snapshot, err) == STATUS_OK;
    const int status = opened ? restore_opened(host, &volume, &snapshot, call, err) : (int)err->code;
    volume__close(&volume);
    volume__close(&snapshot);
    return status;
}

struct new_instance {
    struct host *host;
    const InstanceSpec *spec;
};

static int make_instance(void *ud, const struct volume_content *content, struct error *err)
{
    const struct new_instance *in = ud;
    return instances__make(in->host, in->spec, content, err);
}

static int make_beside(void *ud, const struct volume_content *content, struct error *err)
{
    const struct new_instance *in = ud;
    return instances__make_beside(in->host, in->spec, content, err);
}

static bool is_same_instance(const struct opened_volume *source, const InstanceSpec *spec)
{
    char *from = volume__is_root(source->spec) ? instances__key(source->instance.project, source->instance.name) : NULL,
         *to = instances__key(spec->project, spec->name);
    const bool same = str_eq(from, to);
    free(from);
    free(to);
    return same;
}

int volumes__copy_instance(struct host *host, const VolumeSpec *from, const VolumeSpec *like, const InstanceSpec *spec,
                           struct error *err)
{
    if (volumes__check_root_creation(host, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct opened_volume source;
    struct pool pool = {0};
    int status = STATUS_OK;
    if (volume__open_existing(host, from, VOLUME_FILES, &source, err) != STATUS_OK ||
        pool__open(host, spec->pool, &pool, err) != STATUS_OK) {
        status = (int)err->code;
    } else {
        const struct capture_part part = {.source = &source,
                                          .plan.pool = &pool,
                                          .create = like != NULL || is_same_instance(&source, spec) ? make_beside
                                                                                                    : make_instance,
                                          .ud = &(struct new_instance){host, spec},
                                          .owner = spec};
        status = capture__one(part, &(const char *){NULL}, err);
    }
    pool__close(&pool);
    volume__close(&source);
    return status;
}
