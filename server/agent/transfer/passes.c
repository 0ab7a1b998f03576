/* See passes.h. Between pools with streams, a pass only fills the cache of streams, and an ordinary pull ends the move
 * with the difference to it. Otherwise the first pass creates the volume, from a replica if there is one, and the
 * others update it in place (changes.h). The manifest of its content is a file in the volume, which the target sends at
 * the start of each pass, so the source keeps no state. The last pass removes that file, and a volume without it is
 * never changed again. In a pool without space for a second copy, the volume is a delta of the replica. A disk without
 * a replica starts from its preceding snapshot, so that the two share their data. */
#include "passes.h"

#include "changes.h"
#include "proto/core/cleanup.h"
#include "server/agent/devices/devices.h"
#include "server/agent/instance/instance.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/deltas.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/drivers/raw_images.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/limit_margin.h"
#include "server/agent/storage/machine_volume.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volume_ids.h"
#include "server/model/storage/volume_disks.h"
#include "streams.h"
#include "transfer.h"
#include "volume_requests.h"
#include <errno.h>
#include <fcntl.h>
#include <malloc.h>
#include <stdlib.h>
#include <unistd.h>

typedef Covey__Internal__V1__FetchChangesRequest FetchRequest;

/* ---- the source ---- */

struct source {
    const VolumeSpec *volume;
    struct change_source changes;
};

static int check_unused(const struct source *source, const char *path, struct error *err)
{
    const VolumeSpec *volume = source->volume;
    if (volume__is_root(volume)) {
        InstanceSpec instance = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
        instance.project = volume->project;
        instance.name = volume->instance;
        instance.volume = volume->id;
        return instances__status(source->changes.host, &instance, NULL) == INSTANCE_STOPPED
                   ? STATUS_OK
                   : error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION, "Instance is running");
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const char *user = disks__user(source->changes.host, path, &arena);
    return user == NULL ? STATUS_OK
                        : error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                                        "The storage volume is used by a running instance");
}

static int send_unused(void *ud, const char *path, struct error *err)
{
    struct source *source = ud;
    if (check_unused(source, path, err) != STATUS_OK) {
        return (int)err->code;
    }
    return changes__send(&source->changes, path, err);
}

static struct source source_for(struct host *host, const FetchRequest *request)
{
    return (struct source){request->volume,
                           {.host = host,
                            .last = request->last,
                            .flush = request->flush,
                            .without_disk = request->without_disk,
                            .manifest = -1}};
}

static int read_source(struct source *source, struct error *err)
{
    return source->changes.last
               ? volumes__read(source->changes.host, source->volume, send_unused, source, err)
               : volumes__read_live(source->changes.host, source->volume, changes__send, &source->changes, err);
}

static int serve_update(struct source *source, struct error *err)
{
    if (changes__receive_manifest(&source->changes, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = read_source(source, err);
    close(source->changes.manifest);
    return status;
}

int passes__serve(struct host *host, struct rpc_call *call, struct error *err)
{
    ProtobufCMessage *message = NULL;
    if (rpc_recv(call, &message, rpc_arena(call), err) != STATUS_OK) {
        return (int)err->code;
    }
    const FetchRequest *first = (const FetchRequest *)message;
    struct source source = source_for(host, first);
    source.changes.call = call;
    const int status = first->updates ? serve_update(&source, err) : read_source(&source, err);
    malloc_trim(0); /* return the megabytes that gRPC's buffers occupied */
    return status;
}

/* ---- the target: files ---- */

struct pass {
    struct host *host;
    const Covey__Internal__V1__CopyPassRequest *request;
    struct rpc_call *call;
    Covey__Internal__V1__CopyPassResponse *response;
    struct opened_volume target;
    int manifest;     /* from the previous pass, or -1 */
    const char *base; /* the path of the replica or snapshot from which the pass starts, or NULL */
    bool cloned;      /* the target is a clone of that */
};

static int fetch_changes(struct pass *pass, const char *folder, const struct id_ranges *ids, struct error *err)
{
    const Covey__Internal__V1__CopyPassRequest *request = pass->request;
    char *next = request->last ? NULL : xasprintf("%s/" CHANGES_MANIFEST, folder);
    struct change_target target = {
        .host = pass->host, .folder = folder, .ids = *ids, .manifest = pass->manifest, .next = next};
    FetchRequest first = COVEY__INTERNAL__V1__FETCH_CHANGES_REQUEST__INIT;
    first.volume = request->source;
    first.last = request->last && !request->without_disk;
    first.flush = first.last && request->like != NULL;
    first.without_disk = request->without_disk;
    first.updates = pass->manifest >= 0;
    struct source here = source_for(pass->host, &first);
    here.changes.manifest = pass->manifest;
    here.changes.local = &target;
    const int status = str_empty(request->address)
                           ? read_source(&here, err)
                           : transfer__call(pass->host, request->address, "FetchChanges", &first.base, pass->call,
                                            changes__fetch, &target, err);
    pass->response->files = target.entries;
    pass->response->bytes = target.bytes;
    free(next);
    return status;
}

/* The caller frees the result. */
static struct id_ranges new_ids(const struct pass *pass)
{
    struct id_ranges ids = {0};
    if (pass->request->instance != NULL) {
        json_t *unused = json_object();
        idmap__new(pass->host, pass->request->instance, &ids, unused);
        json_decref(unused);
    } else {
        volume_ids__new(pass->host, pass->request->target, &ids);
    }
    return ids;
}

static int fill_volume(void *ud, const char *folder, struct error *err)
{
    struct pass *pass = ud;
    struct id_ranges ids = new_ids(pass);
    int status = fetch_changes(pass, folder, &ids, err);
    if (status == STATUS_OK) {
        status = idmap__record(pass->host, folder, &ids, err);
    }
    id_ranges_free(&ids);
    return status;
}

static int measure_source(void *ud, int64_t *disk_bytes, struct error *err)
{
    const struct pass *pass = ud;
    return volumes__measure_disk(pass->host, pass->request->address, pass->request->source, disk_bytes, err);
}

static int make_target(const struct pass *pass, const struct volume_content *content, struct error *err)
{
    return pass->request->instance != NULL ? volumes__root_make(pass->host, pass->request->instance, content, err)
                                           : volumes__receive(pass->host, pass->request->target, content, err);
}

/* In a live move within a pool, the new volume shares a disk that is a raw image. */
static int create_volume(struct pass *pass, struct error *err)
{
    const VolumeSpec *source = pass->request->source;
    struct volume_content content = {NULL, fill_volume, pass, .is_volume = true, .measure = measure_source};
    bool shares = false;
    content.empty_disk = pass->request->without_disk;
    if (content.empty_disk && source->pool != NULL && str_eq(source->pool->name, pass->target.pool.spec->name) &&
        raw_image__find(&pass->target.pool, source->kind, source->id, &shares, err) != STATUS_OK) {
        return (int)err->code;
    }
    content.disk_of = shares ? source->id : NULL;
    pass->manifest = -1;
    return make_target(pass, &content, err);
}

/* Takes the manifest out of the volume, so that no other call can update the volume meanwhile. */
static int take_manifest(struct pass *pass, const char *folder, struct error *err)
{
    char *path = xasprintf("%s/" CHANGES_MANIFEST, folder);
    int status = STATUS_OK;
    pass->manifest = open(path, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    if (pass->manifest < 0 || unlink(path) < 0) {
        status = errno == ENOENT ? error_set(err, STATUS_ABORTED, "The copy of the volume expects no further pass")
                                 : error_errno(err, errno, "Failed to open %s", path);
    }
    if (status != STATUS_OK && pass->manifest >= 0) {
        close(pass->manifest);
    }
    free(path);
    return status;
}

/* Closes the manifest. */
static int apply_update(struct pass *pass, const char *folder, struct error *err)
{
    struct volume_reading reading; /* delays its removal */
    struct id_ranges ids = {0};
    const bool updated = volumes__read_begin(folder, &reading, err) == STATUS_OK &&
                         id_ranges_of_volume(folder, pass->host->map.size, &ids, err) == STATUS_OK &&
                         fetch_changes(pass, folder, &ids, err) == STATUS_OK;
    volumes__read_end(&reading);
    id_ranges_free(&ids);
    close(pass->manifest);
    return updated ? STATUS_OK : (int)err->code;
}

/* A failed update leaves an unknown mixture, which is dropped. An update can exceed the size limit where a new copy
 * does not, because a renamed file may arrive before its former name is removed. */
static int update_volume(struct pass *pass, struct error *err)
{
    struct error why = ERROR_INIT;
    if (take_manifest(pass, pass->target.path, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct limit_margin margin; /* for the manifest */
    limit_margin__begin(&margin, pass->host, pass->target.path, MARGIN_STOPPED, 0);
    const int status = apply_update(pass, pass->target.path, &why);
    limit_margin__end(&margin);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    log_info("transfer.update", "volume=%s error=\"%s\"", pass->target.spec->id, why.text);
    if (volumes__drop(pass->host, pass->target.path, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (status == STATUS_RESOURCE_EXHAUSTED) {
        return create_volume(pass, err);
    }
    *err = why;
    return status;
}

/* A clone keeps the base's UID/GID map, so a base with another map is copied instead. A disk works with any map. */
static int offer_base(void *ud, const struct pool *pool, char **path, struct error *err)
{
    struct pass *pass = ud;
    struct id_ranges ids = new_ids(pass);
    pass->cloned = volume_has_disk(pass->request->target) || idmap__has(pass->host, pass->base, &ids);
    *path = pass->cloned ? xstrdup(pass->base) : NULL;
    id_ranges_free(&ids);
    return STATUS_OK;
}

/* A clone has the file system of its base, and the machine's disk may have grown since. */
static int make_space(struct pass *pass, const char *folder, struct error *err)
{
    int64_t bytes = 0;
    if (!pass->request->target->machine || !pass->target.pool.driver->sized || raw_image__exists(folder)) {
        return STATUS_OK;
    }
    if (measure_source(pass, &bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t growth = bytes - disk__size(folder);
    return machine_volume__make_space(&pass->target.pool, folder, growth > 0 ? growth : 0, err);
}

/* Gives the volume the base's files and their manifest, as if an earlier pass had sent them. A live move's manifest has
 * no data of the disk, so the pass changes only its size. */
static int copy_base(struct pass *pass, const char *folder, struct error *err)
{
    struct id_ranges ids = new_ids(pass);
    char *manifest = xasprintf("%s/" CHANGES_MANIFEST, folder);
    int status = pass->cloned ? make_space(pass, folder, err)
                              : volumes__copy_files(pass->host, pass->base, folder, &ids, true, err);
    if (status == STATUS_OK) {
        status = changes__describe(pass->host, folder, COPY_MAPPED, pass->request->without_disk, manifest, err);
    }
    free(manifest);
    id_ranges_free(&ids);
    return status;
}

/* If this is the only pass, the volume is complete when it appears. */
static int fill_from_base(void *ud, const char *folder, struct error *err)
{
    struct pass *pass = ud;
    const int status = copy_base(pass, folder, err);
    if (status != STATUS_OK || !pass->request->last) {
        return status;
    }
    if (take_manifest(pass, folder, err) != STATUS_OK) {
        return (int)err->code;
    }
    return apply_update(pass, folder, err);
}

/* The same for a delta, which keeps the replica's UID/GID map. The next start shifts the files if necessary. */
static int describe_replica(void *ud, const char *folder, struct error *err)
{
    const struct pass *pass = ud;
    struct id_ranges ids = {0};
    char *manifest = xasprintf("%s/" CHANGES_MANIFEST, folder);
    int status = id_ranges_of_volume(pass->base, pass->host->map.size, &ids, err);
    if (status == STATUS_OK && !idmap__has(pass->host, pass->base, &ids)) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The owners of the replica's files are partly shifted");
    }
    if (status == STATUS_OK &&
        (idmap__record(pass->host, folder, &ids, err) != STATUS_OK ||
         changes__describe(pass->host, pass->base, COPY_MAPPED, false, manifest, err) != STATUS_OK)) {
        status = (int)err->code;
    }
    free(manifest);
    id_ranges_free(&ids);
    return status;
}

/* QEMU cannot use a delta, which the only pass of a live move would leave. */
static int create_from_base(void *ud, const char *base, struct error *err)
{
    struct pass *pass = ud;
    struct volume_content content = {offer_base,          fill_from_base,           pass,
                                     .is_volume = true,   .fills_clone = true,      .locks_inner = true,
                                     .reads_clone = true, .measure = measure_source};
    pass->base = base;
    pass->cloned = false;
    if (!pass->request->last && deltas__are_needed(pass->host, pass->request->target->pool, base)) {
        content.fill = describe_replica;
        content.delta_of = base;
        content.delta_scope = COPY_MAPPED;
    }
    if (make_target(pass, &content, err) != STATUS_OK) {
        return (int)err->code;
    }
    return pass->request->last ? STATUS_OK : update_volume(pass, err);
}

/* A disk starts from its preceding snapshot if the pool can share their data, or else in a live move from a replica. */
static int create_from_files(struct pass *pass, struct error *err)
{
    const Covey__Internal__V1__CopyPassRequest *request = pass->request;
    VolumeSpec snapshot = *request->target;
    snapshot.kind = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT;
    snapshot.id = request->after;
    const VolumeSpec *base = request->without_disk ? request->like : NULL;
    if (volume_has_disk(request->target) && !str_empty(request->after) && pool__clones(&pass->target.pool)) {
        base = &snapshot;
    }
    if (base != NULL) {
        const int status = volumes__read_live(pass->host, base, create_from_base, pass, err);
        if (status == STATUS_OK || !sync__falls_back(base, err)) {
            return status;
        }
    }
    return create_volume(pass, err);
}

/* ---- the target: streams ---- */

struct stream_pass {
    struct host *host;
    struct stream_pull pull;
};

static int keep_in_cache(void *ud, const char *path, struct error *err)
{
    return STATUS_OK;
}

static int receive_stream(void *ud, struct rpc_call *stream, struct error *err)
{
    const struct stream_pass *in = ud;
    return streams__receive(in->host, &in->pull, stream, keep_in_cache, NULL, err);
}

/* UNIMPLEMENTED if one of the pools has no streams, or if the volume has nested ones. */
static int pull_stream(const struct pass *pass, struct error *err)
{
    const Covey__Internal__V1__CopyPassRequest *request = pass->request;
    struct stream_pass in = {pass->host,
                             {.pool = request->target->pool,
                              .id = request->target->id,
                              .kind = request->target->kind,
                              .like = pass->base != NULL ? request->like : NULL,
                              .like_path = pass->base,
                              .compare = request->compare,
                              .after = request->after,
                              .disk = volume_has_disk(request->target),
                              .pass = true}};
    json_t *about = streams__ask(pass->host, &in.pull);
    if (about == NULL) {
        return error_set(err, STATUS_UNIMPLEMENTED, "The pool has no streams");
    }
    Covey__Internal__V1__VolumeFrame first = COVEY__INTERNAL__V1__VOLUME_FRAME__INIT;
    first.volume = request->source;
    first.about = json_dumps(about, JSON_COMPACT);
    json_decref(about);
    const int status =
        transfer__call(pass->host, request->address, "SyncVolume", &first.base, pass->call, receive_stream, &in, err);
    free(first.about);
    return status;
}

/* ---- the target ---- */

/* A pass from another member while the target does not exist. `replica` may be NULL. */
static int start_from(void *ud, const char *replica, struct error *err)
{
    struct pass *pass = ud;
    pass->base = replica;
    struct error why = ERROR_INIT;
    const int status = pull_stream(pass, &why);
    pass->response->streamed = status == STATUS_OK;
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    if (status == STATUS_UNAVAILABLE) {
        *err = why;
        return status;
    }
    if (status != STATUS_UNIMPLEMENTED) {
        log_info("transfer.stream", "volume=%s text=\"%s\"", pass->request->source->id, why.text);
    }
    return replica != NULL ? create_from_base(pass, replica, err) : create_from_files(pass, err);
}

static int run_pass(struct pass *pass, struct error *err)
{
    if (access(pass->target.path, F_OK) == 0) {
        return update_volume(pass, err);
    }
    if (volumes__check_creation(&pass->target.pool, pass->target.path, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (pass->request->last || str_empty(pass->request->address)) {
        return create_from_files(pass, err);
    }
    const VolumeSpec *like = pass->request->like;
    if (like != NULL) {
        const int status = volumes__read_live(pass->host, like, start_from, pass, err);
        if (status == STATUS_OK || !sync__falls_back(like, err)) {
            return status;
        }
    }
    return start_from(pass, NULL, err);
}

/* The root exists by now. Within one member, the instance is registered with its former root until it is forgotten. */
static int register_instance(const struct pass *pass, struct error *err)
{
    const struct volume_content content = {NULL, fill_volume, (void *)pass, .is_volume = true};
    return (str_empty(pass->request->address) ? instances__make_beside
                                              : instances__make)(pass->host, pass->request->instance, &content, err);
}

int passes__copy(struct host *host, const Covey__Internal__V1__CopyPassRequest *request, struct rpc_call *call,
                 Covey__Internal__V1__CopyPassResponse *response, struct error *err)
{
    struct pass pass = {.host = host, .request = request, .call = call, .response = response, .manifest = -1};
    if (request->source == NULL || request->target == NULL ||
        volume__is_root(request->target) != (request->instance != NULL)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A pass needs a source, a target, and the instance of a root");
    }
    int status = volume__open(host, request->target, VOLUME_TARGET, &pass.target, err);
    if (status == STATUS_OK) {
        status = run_pass(&pass, err);
    }
    /* After the stop, restarting the instance on the source is quicker than another whole copy. */
    for (const int64_t until_ms = time_mono_ms() + TRANSFER_BREAK_MS_MAX;
         status != STATUS_OK && !request->last && pass.target.path != NULL &&
         transfer__goes_on(host, call, until_ms, err);) {
        status = run_pass(&pass, err);
    }
    if (status == STATUS_OK && request->last) {
        status = deltas__complete(pass.target.path, err);
    }
    if (status == STATUS_OK && request->last && request->instance != NULL) {
        status = register_instance(&pass, err);
    }
    volume__close(&pass.target);
    return status;
}
