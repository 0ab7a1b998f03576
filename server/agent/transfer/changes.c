/* See changes.h. */
#include "changes.h"

#include "proto/rpc/bytes.h"
#include "server/agent/storage/deltas.h"
#include "server/agent/storage/drivers/xfs_reserve.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/nfs_acls.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/worker.h"
#include "transfer_log.h"
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

/* Helpers inherit no descriptors, so they open them by path. -1 gives "". */
static json_t *descriptor_path(int fd)
{
    return fd >= 0 ? json_sprintf("/proc/%d/fd/%d", (int)getpid(), fd) : json_string("");
}

static int open_temporary(const struct host *host, int *fd, struct error *err)
{
    *fd = open(host->state_dir, O_RDWR | O_TMPFILE | O_CLOEXEC, 0600);
    return *fd >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to create a temporary file");
}

/* ---- bytes ---- */

int changes__send_data(struct rpc_call *call, int fd, int64_t *bytes, struct error *err)
{
    for (size_t sent = 1; sent > 0; *bytes += (int64_t)sent) {
        if (rpc_send_from(call, fd, TRANSFER_CHUNK_BYTES, &sent, err) != STATUS_OK) {
            return (int)err->code;
        }
        crash_point("fetch:half");
    }
    return STATUS_OK;
}

static ProtobufCBinaryData data_of(const ProtobufCMessage *message)
{
    if (message->descriptor == &covey__internal__v1__instance_chunk__descriptor) {
        return ((const Covey__Internal__V1__InstanceChunk *)message)->data;
    }
    if (message->descriptor == &covey__internal__v1__volume_frame__descriptor) {
        return ((const Covey__Internal__V1__VolumeFrame *)message)->data;
    }
    covey_assert(message->descriptor == &covey__internal__v1__fetch_changes_request__descriptor);
    return ((const Covey__Internal__V1__FetchChangesRequest *)message)->manifest;
}

int changes__receive_data(struct rpc_call *call, int fd, bool *refused, struct error *err)
{
    struct arena arena;
    struct error why = ERROR_INIT;
    int status = STATUS_OK;
    arena_init(&arena);
    for (ssize_t written = 1; status == STATUS_OK && written > 0;) {
        ProtobufCMessage *message = NULL;
        status = rpc_recv_to(call, fd, &message, &written, &arena, &why);
        if (status == STATUS_OK && message != NULL) { /* it was not written directly */
            const ProtobufCBinaryData data = data_of(message);
            written = worker__write(fd, data.data, data.len) < 0 ? -1 : (ssize_t)data.len;
        }
        if (status == STATUS_OK && written < 0) {
            *refused = true;
            status = error_errno(&why, errno, "Failed to receive a volume");
        }
        arena_clear(&arena);
        crash_point("pull:half");
    }
    if (status == STATUS_OK || status == STATUS_OUT_OF_RANGE) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

/* ---- the target ---- */

static const char *apply_command(const struct change_target *target)
{
    return deltas__is_delta(target->folder) ? "record-changes" : "apply-changes";
}

/* NULL if a path is not UTF-8. */
static json_t *apply_arguments(const struct change_target *target)
{
    char *segments = deltas__is_delta(target->folder) ? deltas__segment_directory(target->folder) : NULL;
    json_t *arguments =
        json_pack("{s:s, s:i, s:o, s:b, s:s*, s:b, s:s*}", "target", segments != NULL ? segments : target->folder,
                  "scope", (int)target->scope, "ids", id_ranges_json(&target->ids), "empty",
                  (int)(target->manifest < 0 && target->scope == COPY_MAPPED), "manifest", target->next, "unflushed",
                  (int)target->unflushed, "former", target->former);
    if (arguments != NULL && xfs_reserve__is_lent(target->folder)) { /* for an update that frees space */
        json_object_set_new(arguments, "fills_pool", json_true());
    }
    free(segments);
    return arguments;
}

/* Takes `arguments` and `stream`. */
static int run_helper(struct host *host, const char *command, json_t *arguments, json_t *stream, json_t **answer,
                      struct error *err)
{
    if (json_object_set_new(arguments, "stream", stream) != 0) {
        json_decref(arguments);
        return error_set(err, STATUS_INVALID_ARGUMENT, "The path of the volume is not UTF-8");
    }
    return host__helper(host, command, arguments, HELPER_TRANSFER_MS_MAX, answer, err);
}

static void note_result(struct change_target *target, json_t *answer)
{
    target->entries = json_integer_value(json_object_get(answer, "entries"));
    target->bytes = json_integer_value(json_object_get(answer, "bytes"));
    json_decref(answer);
}

/* The second helper reads the pipe of the first directly. */
static int apply_from_pipe(struct change_target *target, int pipe, struct error *err)
{
    json_t *answer = NULL;
    const int status =
        run_helper(target->host, apply_command(target), apply_arguments(target), descriptor_path(pipe), &answer, err);
    note_result(target, answer);
    return status;
}

int changes__fetch(void *ud, struct rpc_call *stream, struct error *err)
{
    struct change_target *target = ud;
    struct worker receiver;
    struct error why = ERROR_INIT;
    json_t *answer = NULL;
    bool refused = false;
    if (target->manifest >= 0 && changes__send_data(stream, target->manifest, &(int64_t){0}, err) != STATUS_OK) {
        return (int)err->code;
    }
    rpc_half_close(stream);
    if (worker__start(&receiver, target->host, apply_command(target), apply_arguments(target), false, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    int status = changes__receive_data(stream, receiver.ours, &refused, err);
    if (status == STATUS_OK) {
        status = rpc_status(stream, err);
    }
    const int ended = worker__end(&receiver, &answer, &why);
    note_result(target, answer);
    if (ended != STATUS_OK && (status == STATUS_OK || refused)) {
        *err = why;
        return ended;
    }
    return status;
}

int changes__describe(struct host *host, const char *folder, enum copy_scope scope, bool without_disk, const char *to,
                      struct error *err)
{
    json_t *arguments = json_pack("{s:s, s:I, s:i, s:b, s:b}", "volume", folder, "size", (json_int_t)host->map.size,
                                  "scope", (int)scope, "only_manifest", true, "without_disk", (int)without_disk);
    return run_helper(host, "send-changes", arguments, json_string(to), NULL, err);
}

int changes__mirror(struct host *host, const char *folder, const char *content, enum copy_scope scope,
                    struct rpc_call *stream, struct error *err)
{
    struct change_target target = {.host = host, .folder = folder, .scope = scope};
    covey_assert(scope != COPY_MAPPED);
    if (open_temporary(host, &target.manifest, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *path = descriptor_path(target.manifest);
    int status = changes__describe(host, content, scope, false, json_string_value(path), err);
    if (status == STATUS_OK) {
        status = changes__fetch(&target, stream, err);
    }
    json_decref(path);
    close(target.manifest);
    return status;
}

/* ---- the source ---- */

int changes__receive_manifest(struct change_source *source, struct error *err)
{
    if (open_temporary(source->host, &source->manifest, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = changes__receive_data(source->call, source->manifest, &(bool){false}, err);
    if (status != STATUS_OK) {
        close(source->manifest);
    }
    return status;
}

/* The logged size includes the manifest. */
static int forward_changes(const struct change_source *source, int pipe, struct error *err)
{
    int64_t bytes = source->manifest >= 0 ? lseek(source->manifest, 0, SEEK_END) : 0;
    const int status = changes__send_data(source->call, pipe, &bytes, err);
    log_transfer("changes.sent", "bytes=%" PRId64, bytes);
    return status;
}

int changes__send(void *ud, const char *path, struct error *err)
{
    const struct change_source *source = ud;
    struct worker sender;
    struct error why = ERROR_INIT;
    json_t *answer = NULL;
    if (source->call != NULL && nfs_acls__check_copy(path, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *arguments = json_pack(
        "{s:s, s:I, s:i, s:o, s:b, s:b, s:b, s:b}", "volume", path, "size", (json_int_t)source->host->map.size, "scope",
        (int)source->scope, "manifest", descriptor_path(source->manifest), "last", (int)source->last, "in_use",
        (int)source->in_use, "flush", (int)source->flush, "without_disk", (int)source->without_disk);
    if (source->earlier != NULL) {
        json_object_set_new(arguments, "earlier", json_string(source->earlier));
    }
    if (worker__start(&sender, source->host, source->earlier != NULL ? "send-difference" : "send-changes", arguments,
                      true, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = source->local != NULL ? apply_from_pipe(source->local, sender.ours, err)
                                             : forward_changes(source, sender.ours, err);
    const int ended = worker__end(&sender, &answer, &why);
    json_decref(answer);
    /* UNAVAILABLE means that the consumer has stopped reading, and its error is the cause. */
    if (ended != STATUS_OK && (status == STATUS_OK || ended != STATUS_UNAVAILABLE)) {
        *err = why;
        return ended;
    }
    return status;
}

/* ---- within this member ---- */

static int run_local_pass(struct change_target *target, const char *volume, struct error *err)
{
    struct host *host = target->host;
    struct change_source source = {
        .host = host, .last = target->next == NULL, .in_use = true, .manifest = target->manifest, .local = target};
    if (id_ranges_of_volume(volume, host->map.size, &target->ids, err) != STATUS_OK ||
        changes__send(&source, volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return target->manifest < 0 ? idmap__record(host, target->folder, &target->ids, err) : STATUS_OK;
}

int changes__copy_here(struct host *host, const char *volume, const char *folder, bool last, struct error *err)
{
    char *path = xasprintf("%s/" CHANGES_MANIFEST, folder);
    struct change_target target = {.host = host, .folder = folder, .next = last ? NULL : path, .unflushed = last};
    target.manifest = open(path, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    const int status = (target.manifest >= 0 ? unlink(path) == 0 : errno == ENOENT)
                           ? run_local_pass(&target, volume, err)
                           : error_errno(err, errno, "Failed to open %s", path);
    if (target.manifest >= 0) {
        close(target.manifest);
    }
    id_ranges_free(&target.ids);
    free(path);
    return status;
}
