/* See volume_copies.h. */
#include "volume_copies.h"

#include "capture.h"
#include "disk_users.h"
#include "server/agent/instance/instance.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/volume_descriptions.h"
#include "server/agent/storage/volume_ids.h"
#include "server/agent/storage/volume_scan.h"
#include "server/model/consistency.h"
#include <stdlib.h>
#include <unistd.h>

typedef Covey__Internal__V1__SnapshotVolumeRequest SnapshotRequest;

/* `consistency` may be NULL. */
static int capture_one(struct capture_part part, const char **consistency, struct error *err)
{
    struct capture capture = {.host = part.source->pool.host, .parts = &part, .count = 1};
    const int status = capture__begin(&capture, err) == STATUS_OK ? capture__run(&capture, err) : (int)err->code;
    if (consistency != NULL) {
        *consistency = capture.quiesce.consistency;
    }
    capture__end(&capture);
    return status;
}

static int copy_to_plan(const struct opened_volume *source, const struct volume_plan *plan, struct error *err)
{
    return capture_one((struct capture_part){.source = source, .plan = *plan}, NULL, err);
}

/* ---- temporary copies ---- */

/* Returns the instance that writes to a root or a block volume, or NULL. */
static const InstanceSpec *find_writer(struct host *host, const struct opened_volume *volume, struct arena *arena)
{
    return volume__is_root(volume->spec) ? &volume->instance
                                         : disk_users__find_writer(host, volume->spec, volume->path, arena);
}

static int find_writer_status(struct host *host, const struct opened_volume *volume)
{
    struct arena arena;
    arena_init(&arena);
    const InstanceSpec *writer = find_writer(host, volume, &arena);
    const int status = writer != NULL ? instances__status(host, writer, NULL) : INSTANCE_STOPPED;
    arena_clear(&arena);
    return status;
}

static bool needs_temporary_copy(struct host *host, const struct opened_volume *volume)
{
    return volume->spec->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT &&
           (pool__clones(&volume->pool) || instances__alive(find_writer_status(host, volume)));
}

static bool is_running_disk(struct host *host, const struct opened_volume *volume)
{
    const int status =
        volume->spec->machine || volume->spec->block ? find_writer_status(host, volume) : INSTANCE_STOPPED;
    return instances__alive(status) && status != INSTANCE_FROZEN;
}

static bool avoids_long_pause(struct host *host, const struct opened_volume *volume)
{
    const struct pool *pool = &volume->pool;
    return is_running_disk(host, volume) &&
           (pool__clones(pool) || volume_scan__fits(pool, volume_scan__copy_bytes(pool, volume->path), 0));
}

struct stable_read {
    bool (*wants_copy)(struct host *host, const struct opened_volume *volume);
    const char **consistency;
    int (*use)(void *ud, const char *path, struct error *err);
    void *ud;
};

static int read_temporary_copy(const struct opened_volume *volume, const struct stable_read *read, struct error *err)
{
    char hex[17];
    random_hex(hex, 8);
    char *path = xasprintf("%s/%s/" VOLUME_UNFINISHED "still-%s", volume->pool.folder,
                           volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT), hex);
    struct volume_plan plan = volume__plan(volume);
    plan.path = path;
    plan.size = volume->spec->block ? plan.size : 0; /* files need no limit, but a disk needs enough space */
    int status = capture_one((struct capture_part){.source = volume, .plan = plan}, read->consistency, err);
    if (status == STATUS_OK) {
        status = read->use(read->ud, path, err);
    }
    struct error why = ERROR_INIT;
    if (volumes__drop(volume->pool.host, path, &why) != STATUS_OK) {
        log_warn("volume.clean", "path=%s text=\"%s\"", path, why.text);
    }
    free(path);
    return status;
}

static int read_in_long_pause(struct host *host, const struct opened_volume *volume, const struct stable_read *read,
                              struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    const InstanceSpec *writer = find_writer(host, volume, &arena); /* it may have stopped meanwhile */
    if (writer != NULL) {
        disk_users__report_long_pause(writer, volume->spec->pool->name, true);
    }
    const int status = disk_users__read(host, volume->spec, read->use, read->ud, err);
    if (writer != NULL) {
        disk_users__report_long_pause(writer, volume->spec->pool->name, false);
    }
    arena_clear(&arena);
    return status;
}

static int read_stable(struct host *host, const VolumeSpec *spec, const struct stable_read *read, struct error *err)
{
    struct opened_volume volume;
    int status = volume__open_existing(host, spec, VOLUME_FILES, &volume, err);
    const bool copies = status == STATUS_OK && (capture__has_snapshots(&volume) || read->wants_copy(host, &volume));
    const bool pauses = status == STATUS_OK && !copies && is_running_disk(host, &volume);
    if (copies || pauses) {
        status = copies ? read_temporary_copy(&volume, read, err) : read_in_long_pause(host, &volume, read, err);
    }
    volume__close(&volume);
    return status != STATUS_OK || copies || pauses ? status : disk_users__read(host, spec, read->use, read->ud, err);
}

int volumes__still_as(struct host *host, const VolumeSpec *spec, const char **consistency,
                      int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err)
{
    *consistency = "";
    return read_stable(host, spec, &(struct stable_read){needs_temporary_copy, consistency, use, ud}, err);
}

int volumes__still(struct host *host, const VolumeSpec *spec, int (*use)(void *ud, const char *path, struct error *err),
                   void *ud, struct error *err)
{
    return read_stable(host, spec, &(struct stable_read){needs_temporary_copy, NULL, use, ud}, err);
}

int volumes__read_stable(struct host *host, const VolumeSpec *spec,
                         int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err)
{
    return read_stable(host, spec, &(struct stable_read){avoids_long_pause, NULL, use, ud}, err);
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

/* Instances on other members may be writing to the source, so the files come from a temporary snapshot. */
static int copy_pair(struct volume_pair *pair, struct error *err)
{
    return capture__has_snapshots(&pair->source) &&
                   pair->target.spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM
               ? read_temporary_copy(&pair->source, &(struct stable_read){.use = copy_view, .ud = pair}, err)
               : copy_view(pair, pair->source.path, err);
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

/* The snapshots of an interrupted attempt show an earlier instant, and are taken again. An attempt that was still
 * running has ended, now that the instance is marked as busy. */
static int take_missing(struct capture *capture, struct error *err)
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
    return capture__run(capture, err);
}

/* Nothing records whether the guest was frozen for the snapshots of an earlier call. */
static const char *assume_consistency(struct host *host, const struct opened_volume *source)
{
    const bool is_disk = source->spec->machine || source->spec->block;
    return is_disk && instances__alive(find_writer_status(host, source)) ? CONSISTENCY_CRASH : "";
}

/* `capture` has everything but the parts. */
static int take_snapshots(struct capture capture, const SnapshotRequest *request, size_t count,
                          const char **consistency, struct error *err)
{
    struct volume_pair *pairs = xcalloc(count, sizeof *pairs);
    bool complete = false;
    capture.parts = xcalloc(count, sizeof *capture.parts);
    capture.count = count;
    int status = open_snapshots(&capture, request, pairs, &complete, err);
    *consistency = status == STATUS_OK && complete ? assume_consistency(capture.host, &pairs[0].source) : "";
    if (status == STATUS_OK && !complete) {
        status = capture__begin(&capture, err) == STATUS_OK ? take_missing(&capture, err) : (int)err->code;
        *consistency = status == STATUS_OK ? capture.quiesce.consistency : "";
        capture__end(&capture);
    }
    for (size_t i = 0; i < count; i++) {
        close_pair(&pairs[i]);
    }
    free(capture.parts);
    free(pairs);
    return status;
}

int volumes__snapshot(struct host *host, const SnapshotRequest *request, struct rpc_call *call,
                      const char **consistency, struct error *err)
{
    return take_snapshots((struct capture){.host = host, .call = call}, request, 1 + request->n_others, consistency,
                          err);
}

int volumes__snapshot_frozen(struct host *host, const SnapshotRequest *request, struct error *err)
{
    const char *unused = NULL;
    return take_snapshots((struct capture){.host = host, .is_paused = true}, request, 1, &unused, err);
}

int volumes__snapshot_machine(struct host *host, const Covey__Internal__V1__SnapshotMachineRequest *request,
                              struct rpc_call *call, struct error *err)
{
    const char *unused = NULL;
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
                          struct error *err)
{
    struct instance *one = NULL;
    if (snapshot->spec->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The source of a restore must be a snapshot");
    }
    if (volume__is_root(volume->spec) && instances__hold(host, &volume->instance, &one, err) != STATUS_OK) {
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
    if (one != NULL) {
        instances__let_go(host, one, !one->fresh);
    }
    return status;
}

int volumes__restore(struct host *host, const Covey__Internal__V1__RestoreVolumeRequest *request, struct error *err)
{
    struct opened_volume volume;
    struct opened_volume snapshot = {0};
    const bool opened = volume__open_existing(host, request->volume, VOLUME_DIRECTORY, &volume, err) == STATUS_OK &&
                        volume__open_existing(host, request->snapshot, VOLUME_FILES, &snapshot, err) == STATUS_OK;
    const int status = opened ? restore_opened(host, &volume, &snapshot, err) : (int)err->code;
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
        status = capture_one(part, NULL, err);
    }
    pool__close(&pool);
    volume__close(&source);
    return status;
}
