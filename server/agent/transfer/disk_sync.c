/* See disk_sync.h. This is the last pass of a move (server/helpers/archive/changes.h), except that the target computes
 * the manifest from its own files. The source accepts with an empty frame, the target sends the manifest, and the
 * source answers with the changes. */
#include "disk_sync.h"

#include "disk_users.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/worker.h"
#include "volume_requests.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

static int send_pipe(struct sync_talk *talk, int pipe, struct error *err)
{
    uint8_t *data = xmalloc(TRANSFER_CHUNK_BYTES);
    int status = STATUS_OK;
    for (ssize_t n = 1; n != 0 && status == STATUS_OK;) {
        n = read(pipe, data, TRANSFER_CHUNK_BYTES);
        if (n > 0) {
            status = sync__write(talk, data, (size_t)n, err);
        } else if (n < 0 && errno != EINTR) {
            status = error_errno(err, errno, "Failed to read the volume");
        }
    }
    free(data);
    return status;
}

/* Sends the output of `send-changes`, and then an empty frame. Takes `request`. */
static int send_output(struct host *host, struct sync_talk *talk, json_t *request, struct error *err)
{
    struct worker worker;
    json_t *answer = NULL;
    json_object_set_new(request, "size", json_integer(host->map.size));
    if (worker__start(&worker, host, "send-changes", request, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int sent = send_pipe(talk, worker.ours, err);
    const int ended = worker__end(&worker, &answer, sent != STATUS_OK ? ERROR_IGNORED : err);
    json_decref(answer);
    if (sent != STATUS_OK || ended != STATUS_OK) {
        return (int)err->code;
    }
    return sync__write(talk, NULL, 0, err);
}

/* Writes frames to `fd` until an empty one. *refused says whether the writing has failed, rather than the call. */
static int receive_into(struct sync_talk *talk, int fd, bool *refused, struct error *err)
{
    const uint8_t *data = NULL;
    for (size_t length = 1; length > 0;) {
        if (sync__read(talk, &data, &length, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (worker__write(fd, data, length) < 0) {
            *refused = true;
            return error_errno(err, errno, "Failed to receive a volume");
        }
    }
    return STATUS_OK;
}

/* ---- the source ---- */

struct change_source {
    struct host *host;
    struct sync_talk *talk;
    int manifest;
};

static int send_changes(void *ud, const char *path, struct error *err)
{
    const struct change_source *source = ud;
    json_t *request = json_pack("{s:s, s:o, s:b}", "volume", path, "manifest",
                                json_sprintf("/proc/%d/fd/%d", (int)getpid(), source->manifest), "last", true);
    return send_output(source->host, source->talk, request, err);
}

int disk_sync__serve(struct host *host, const VolumeSpec *volume, struct sync_talk *talk, struct error *err)
{
    struct change_source source = {host, talk, open(host->state_dir, O_RDWR | O_TMPFILE | O_CLOEXEC, 0600)};
    bool refused = false;
    if (source.manifest < 0) {
        return error_errno(err, errno, "Failed to create a temporary file");
    }
    const bool sent = sync__write(talk, NULL, 0, err) == STATUS_OK &&
                      receive_into(talk, source.manifest, &refused, err) == STATUS_OK &&
                      disk_users__read(host, volume, send_changes, &source, err) == STATUS_OK;
    close(source.manifest);
    return sent ? STATUS_OK : (int)err->code;
}

/* ---- the target ---- */

static int apply_changes(struct host *host, struct sync_talk *talk, const char *folder, struct error *err)
{
    struct id_ranges ids = {0};
    struct worker worker;
    struct error why = ERROR_INIT;
    json_t *answer = NULL;
    bool refused = false;
    if (id_ranges_of_volume(folder, host->map.size, &ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *request = json_pack("{s:s, s:o}", "target", folder, "ids", id_ranges_json(&ids));
    id_ranges_free(&ids);
    if (worker__start(&worker, host, "apply-changes", request, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int received = receive_into(talk, worker.ours, &refused, err);
    const int ended = worker__end(&worker, &answer, &why);
    json_decref(answer);
    if (ended != STATUS_OK && (received == STATUS_OK || refused)) {
        *err = why;
        return ended;
    }
    return received;
}

static int update_copy(struct host *host, struct sync_talk *talk, const char *folder, const char *former,
                       struct error *err)
{
    char *disk = xasprintf("%s/" VOLUME_DISK, folder);
    const bool is_clone = access(disk, F_OK) == 0;
    free(disk);
    if ((!is_clone && volumes__copy_files(host, former, folder, NULL, true, err) != STATUS_OK) ||
        send_output(host, talk, json_pack("{s:s, s:b}", "volume", folder, "only_manifest", true), err) != STATUS_OK) {
        return (int)err->code;
    }
    return apply_changes(host, talk, folder, err);
}

int disk_sync__receive(struct host *host, struct rpc_call *stream, const char *folder, const char *former,
                       struct error *err)
{
    struct sync_talk talk = {.call = stream};
    const Covey__Internal__V1__VolumeFrame *accepted = NULL;
    arena_init(&talk.arena);
    int status = sync__read_frame(&talk, &accepted, err);
    if (status == STATUS_OK) {
        status = sync__end(&talk, update_copy(host, &talk, folder, former, err), err);
    }
    arena_clear(&talk.arena);
    return status;
}

/* ---- sizes ---- */

static int request_usage(struct host *host, const char *address, const VolumeSpec *volume, struct arena *arena,
                         ProtobufCMessage **usage, struct error *err)
{
    struct rpc_channel *channel = host->config.channel != NULL ? host->config.channel(host->config.ud, address) : NULL;
    if (channel == NULL) {
        return error_set(err, STATUS_UNAVAILABLE, "Cluster member at %s cannot be reached", address);
    }
    const int status = rpc_unary(channel, "covey.internal.v1.Agent", "GetVolumeUsage", &volume->base, usage, arena,
                                 &(struct rpc_options){0}, err);
    rpc_channel_unref(channel);
    return status;
}

int disk_sync__measure(struct host *host, const char *address, const VolumeSpec *volume, int64_t *disk_bytes,
                       struct error *err)
{
    Covey__Internal__V1__VolumeUsage local = COVEY__INTERNAL__V1__VOLUME_USAGE__INIT;
    ProtobufCMessage *usage = &local.base;
    struct arena arena;
    arena_init(&arena);
    const int status = str_empty(address) ? volumes__usage(host, volume, &arena, &local, err)
                                          : request_usage(host, address, volume, &arena, &usage, err);
    *disk_bytes = status == STATUS_OK ? ((const Covey__Internal__V1__VolumeUsage *)usage)->total : 0;
    arena_clear(&arena);
    return status;
}
