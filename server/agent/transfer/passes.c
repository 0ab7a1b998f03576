/* See passes.h. Between pools with streams, a pass only fills the cache of streams, and an ordinary pull ends the move
 * with the difference to it. Otherwise the first pass creates the volume and the others update it in place
 * (server/helpers/archive/changes.h). The manifest of its content is a file in the volume, which the target sends at
 * the start of each pass, so the source keeps no state. The last pass removes that file, and a volume without it is
 * never changed again. */
#include "passes.h"

#include "disk_sync.h"
#include "proto/rpc/bytes.h"
#include "server/agent/devices/devices.h"
#include "server/agent/instance/instance.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volume_ids.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/worker.h"
#include "streams.h"
#include "transfer.h"
#include <errno.h>
#include <fcntl.h>
#include <malloc.h>
#include <stdlib.h>
#include <unistd.h>

#define MANIFEST VOLUME_MARKS "manifest"

typedef Covey__Internal__V1__FetchChangesRequest FetchRequest;

/* Helpers inherit no descriptors, so they open them by path. -1 gives "". */
static json_t *descriptor_path(int fd)
{
    return fd >= 0 ? json_sprintf("/proc/%d/fd/%d", (int)getpid(), fd) : json_string("");
}

/* ---- the source ---- */

struct source {
    struct host *host;
    const VolumeSpec *volume;
    bool last;         /* the volume is not in use */
    bool without_disk; /* as in CopyPassRequest */
    int manifest;      /* -1 if the copy is empty */
    int (*consume)(void *ud, int pipe, struct error *err);
    void *ud;
};

static int check_unused(const struct source *source, const char *path, struct error *err)
{
    const VolumeSpec *volume = source->volume;
    if (volume__is_root(volume)) {
        InstanceSpec instance = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
        instance.project = volume->project;
        instance.name = volume->instance;
        instance.volume = volume->id;
        return instances__status(source->host, &instance, NULL) == INSTANCE_STOPPED
                   ? STATUS_OK
                   : error_set(err, STATUS_FAILED_PRECONDITION, "Instance is running");
    }
    struct arena arena;
    arena_init(&arena);
    const char *user = disks__user(source->host, path, &arena);
    const int status = user == NULL ? STATUS_OK
                                    : error_set(err, STATUS_FAILED_PRECONDITION,
                                                "The storage volume is used by the running instance \"%s\"", user);
    arena_clear(&arena);
    return status;
}

static int send_changes(void *ud, const char *path, struct error *err)
{
    const struct source *source = ud;
    struct worker sender;
    struct error why = ERROR_INIT;
    json_t *answer = NULL;
    if ((source->last && check_unused(source, path, err) != STATUS_OK) ||
        worker__start(&sender, source->host, "send-changes",
                      json_pack("{s:s, s:I, s:o, s:b, s:b}", "volume", path, "size", (json_int_t)source->host->map.size,
                                "manifest", descriptor_path(source->manifest), "last", (int)source->last,
                                "without_disk", (int)source->without_disk),
                      true, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = source->consume(source->ud, sender.ours, err);
    const int ended = worker__end(&sender, &answer, &why);
    json_decref(answer);
    /* UNAVAILABLE means that the consumer has stopped reading, and its error is the cause. */
    if (ended != STATUS_OK && (status == STATUS_OK || ended != STATUS_UNAVAILABLE)) {
        *err = why;
        return ended;
    }
    return status;
}

static int read_source(struct source *source, struct error *err)
{
    return (source->last ? volumes__read : volumes__read_live)(source->host, source->volume, send_changes, source, err);
}

static int forward_changes(void *ud, int pipe, struct error *err)
{
    for (size_t sent = 1; sent > 0;) {
        if (rpc_send_from(ud, pipe, TRANSFER_CHUNK_BYTES, &sent, err) != STATUS_OK) {
            return (int)err->code;
        }
        crash_point("fetch:half");
    }
    return STATUS_OK;
}

/* Writes the data of all remaining messages to `fd`. *refused says whether that has failed, rather than the call. */
static int receive_data(struct rpc_call *call, int fd, bool *refused, struct error *err)
{
    struct arena arena;
    struct error why = ERROR_INIT;
    int status = STATUS_OK;
    arena_init(&arena);
    while (status == STATUS_OK) {
        ProtobufCMessage *message = NULL;
        ssize_t written = 0;
        status = rpc_recv_to(call, fd, &message, &written, &arena, &why);
        if (status == STATUS_OK && message != NULL) { /* it was not written directly */
            const ProtobufCBinaryData data = message->descriptor == &covey__internal__v1__instance_chunk__descriptor
                                                 ? ((const Covey__Internal__V1__InstanceChunk *)message)->data
                                                 : ((const FetchRequest *)message)->manifest;
            written = worker__write(fd, data.data, data.len);
        }
        if (status == STATUS_OK && written < 0) {
            *refused = true;
            status = error_errno(&why, errno, "Failed to receive a volume");
        }
        arena_clear(&arena);
        crash_point("pull:half");
    }
    if (status == STATUS_OUT_OF_RANGE) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

static int serve_update(struct source *source, struct rpc_call *call, struct error *err)
{
    bool refused = false;
    source->manifest = open(source->host->state_dir, O_RDWR | O_TMPFILE | O_CLOEXEC, 0600);
    if (source->manifest < 0) {
        return error_errno(err, errno, "Failed to create a temporary file");
    }
    int status = receive_data(call, source->manifest, &refused, err);
    if (status == STATUS_OK) {
        status = read_source(source, err);
    }
    close(source->manifest);
    return status;
}

int passes__serve(struct host *host, struct rpc_call *call, struct error *err)
{
    ProtobufCMessage *message = NULL;
    if (rpc_recv(call, &message, rpc_arena(call), err) != STATUS_OK) {
        return (int)err->code;
    }
    const FetchRequest *first = (const FetchRequest *)message;
    struct source source = {host, first->volume, first->last, first->without_disk, -1, forward_changes, call};
    const int status = first->updates ? serve_update(&source, call, err) : read_source(&source, err);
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
    int manifest;      /* from the previous pass, or -1 */
    json_t *arguments; /* of apply-changes */
};

static void note_result(const struct pass *pass, json_t *answer)
{
    pass->response->files = json_integer_value(json_object_get(answer, "entries"));
    pass->response->bytes = json_integer_value(json_object_get(answer, "bytes"));
    json_decref(answer);
}

/* The second helper reads the pipe of the first directly. */
static int apply_from_pipe(void *ud, int pipe, struct error *err)
{
    const struct pass *pass = ud;
    json_t *answer = NULL;
    json_object_set_new(pass->arguments, "stream", descriptor_path(pipe));
    const int status =
        host__helper(pass->host, "apply-changes", json_incref(pass->arguments), HELPER_TRANSFER_MS_MAX, &answer, err);
    note_result(pass, answer);
    return status;
}

static int send_manifest(const struct pass *pass, struct rpc_call *stream, struct error *err)
{
    for (size_t sent = pass->manifest >= 0; sent > 0;) {
        if (rpc_send_from(stream, pass->manifest, TRANSFER_CHUNK_BYTES, &sent, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    rpc_half_close(stream);
    return STATUS_OK;
}

static int apply_from_stream(void *ud, struct rpc_call *stream, struct error *err)
{
    const struct pass *pass = ud;
    struct worker receiver;
    struct error why = ERROR_INIT;
    json_t *answer = NULL;
    bool refused = false;
    if (send_manifest(pass, stream, err) != STATUS_OK ||
        worker__start(&receiver, pass->host, "apply-changes", json_incref(pass->arguments), false, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = receive_data(stream, receiver.ours, &refused, err);
    if (status == STATUS_OK) {
        status = rpc_status(stream, err);
    }
    const int ended = worker__end(&receiver, &answer, &why);
    note_result(pass, answer);
    if (ended != STATUS_OK && (status == STATUS_OK || refused)) {
        *err = why;
        return ended;
    }
    return status;
}

static int fetch_changes(struct pass *pass, const char *folder, const struct id_ranges *ids, struct error *err)
{
    const Covey__Internal__V1__CopyPassRequest *request = pass->request;
    pass->arguments =
        json_pack("{s:s, s:o, s:b}", "target", folder, "ids", id_ranges_json(ids), "empty", (int)(pass->manifest < 0));
    if (pass->arguments == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Path is not UTF-8: %s", folder);
    }
    if (!request->last) {
        json_object_set_new(pass->arguments, "manifest", json_sprintf("%s/" MANIFEST, folder));
    }
    FetchRequest first = COVEY__INTERNAL__V1__FETCH_CHANGES_REQUEST__INIT;
    first.volume = request->source;
    first.last = request->last && !request->without_disk;
    first.without_disk = request->without_disk;
    first.updates = pass->manifest >= 0;
    struct source here = {pass->host,     request->source, first.last, first.without_disk,
                          pass->manifest, apply_from_pipe, pass};
    const int status = str_empty(request->address)
                           ? read_source(&here, err)
                           : transfer__call(pass->host, request->address, "FetchChanges", &first.base, pass->call,
                                            apply_from_stream, pass, err);
    json_decref(pass->arguments);
    return status;
}

static int fill_volume(void *ud, const char *folder, struct error *err)
{
    struct pass *pass = ud;
    struct id_ranges ids = {0};
    if (pass->request->instance != NULL) {
        json_t *unused = json_object();
        idmap__new(pass->host, pass->request->instance, &ids, unused);
        json_decref(unused);
    } else {
        volume_ids__new(pass->host, pass->request->target, &ids);
    }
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
    return disk_sync__measure(pass->host, pass->request->address, pass->request->source, disk_bytes, err);
}

static int create_volume(struct pass *pass, struct error *err)
{
    const struct volume_content content = {NULL, fill_volume, pass, .is_volume = true, .measure = measure_source};
    pass->manifest = -1;
    return pass->request->instance != NULL ? volumes__root_make(pass->host, pass->request->instance, &content, err)
                                           : volumes__receive(pass->host, pass->request->target, &content, err);
}

/* Takes the manifest out of the volume, so that no other call can update the volume meanwhile. */
static int take_manifest(struct pass *pass, struct error *err)
{
    char *path = xasprintf("%s/" MANIFEST, pass->target.path);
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

static int apply_update(struct pass *pass, struct error *err)
{
    const char *path = pass->target.path;
    struct volume_reading reading; /* delays its removal */
    struct id_ranges ids = {0};
    const bool updated = volumes__read_begin(path, &reading, err) == STATUS_OK &&
                         id_ranges_of_volume(path, pass->host->map.size, &ids, err) == STATUS_OK &&
                         fetch_changes(pass, path, &ids, err) == STATUS_OK;
    volumes__read_end(&reading);
    id_ranges_free(&ids);
    return updated ? STATUS_OK : (int)err->code;
}

/* A failed update leaves an unknown mixture, which is dropped. An update can exceed the size limit where a new copy
 * does not, because a renamed file may arrive before its former name is removed. */
static int update_volume(struct pass *pass, struct error *err)
{
    struct error why = ERROR_INIT;
    if (take_manifest(pass, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = apply_update(pass, &why);
    close(pass->manifest);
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
    struct stream_pass in = {pass->host, {.pool = request->target->pool, .id = request->target->id, .pass = true}};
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

static int run_pass(struct pass *pass, struct error *err)
{
    if (access(pass->target.path, F_OK) == 0) {
        return update_volume(pass, err);
    }
    if (volumes__check_creation(&pass->target.pool, pass->target.path, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (pass->request->last || str_empty(pass->request->address)) {
        return create_volume(pass, err);
    }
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
    return create_volume(pass, err);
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
    int status = volume__open(host, request->target, VOLUME_FILES, &pass.target, err);
    if (status == STATUS_OK) {
        status = run_pass(&pass, err);
    }
    /* After the stop, restarting the instance on the source is quicker than another whole copy. */
    for (const int64_t until_ms = time_mono_ms() + TRANSFER_BREAK_MS_MAX;
         status != STATUS_OK && !request->last && pass.target.path != NULL &&
         transfer__goes_on(host, call, until_ms, err);) {
        status = run_pass(&pass, err);
    }
    if (status == STATUS_OK && request->last && request->instance != NULL) {
        status = register_instance(&pass, err);
    }
    volume__close(&pass.target);
    return status;
}
