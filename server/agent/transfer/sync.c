/* See sync.h. The files keep the IDs that they have on the source. The volume records that map, and the next start
 * shifts the files if necessary. */
#include "sync.h"

#include "changes.h"
#include "proto/core/cleanup.h"
#include "server/agent/storage/deltas.h"
#include "server/agent/storage/mirror_marks.h"
#include "server/agent/storage/spares.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volume_scan.h"
#include "server/agent/system/host_context.h"
#include "streams.h"
#include "transfer_log.h"
#include "volume_copies.h"
#include <malloc.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef Covey__Internal__V1__VolumeFrame Frame;

#define SINCE_PREFIX "since " /* before the ID of a snapshot, in a request and in the answer that accepts it */

static const Frame no_frame = COVEY__INTERNAL__V1__VOLUME_FRAME__INIT;

/* ---- frames ---- */

int sync__read_frame(struct sync_talk *talk, const Frame **out, struct error *err)
{
    ProtobufCMessage *message = NULL;
    arena_clear(&talk->arena);
    int status = rpc_recv(talk->call, &message, &talk->arena, err);
    if (status == STATUS_OUT_OF_RANGE && talk->serves) { /* the target reports its own error */
        return error_set(err, STATUS_CANCELLED, "The target stopped receiving");
    }
    if (status == STATUS_OUT_OF_RANGE) {
        if (rpc_status(talk->call, err) != STATUS_OK) {
            return (int)err->code;
        }
        return error_set(err, STATUS_DATA_LOSS, "The transfer ended early");
    }
    *out = (const Frame *)message;
    return status;
}

int sync__read(struct sync_talk *talk, const uint8_t **data, size_t *len, struct error *err)
{
    const Frame *frame = &no_frame;
    int status = sync__read_frame(talk, &frame, err);
    if (status == STATUS_OK) {
        *data = frame->data.data;
        *len = frame->data.len;
        crash_point("pull:half");
    }
    return status;
}

int sync__write(struct sync_talk *talk, const void *data, size_t len, struct error *err)
{
    Frame frame = COVEY__INTERNAL__V1__VOLUME_FRAME__INIT;
    frame.data.data = (uint8_t *)(uintptr_t)data;
    frame.data.len = len;
    return rpc_send(talk->call, &frame.base, err);
}

int sync__end(struct sync_talk *talk, int status, struct error *err)
{
    ProtobufCMessage *message = NULL;
    struct error theirs = ERROR_INIT;
    int ended = STATUS_OK;
    if (status != STATUS_OK) {
        rpc_half_close(talk->call); /* tells the source to stop sending */
    }
    while (ended == STATUS_OK) {
        arena_clear(&talk->arena);
        ended = rpc_recv(talk->call, &message, &talk->arena, &theirs);
    }
    ended = ended == STATUS_OUT_OF_RANGE ? rpc_status(talk->call, &theirs) : ended;
    /* otherwise this side caused the failure */
    if (ended != STATUS_OK && (status == STATUS_OK || ended != STATUS_CANCELLED)) {
        *err = theirs;
        return ended;
    }
    return status;
}

/* ---- the source ---- */

/* Every file is read, so a running container is frozen only if its pool cannot clone. */
static int read_source(const VolumeSpec *volume, struct change_source *source, struct error *err)
{
    struct pool pool;
    const bool clones =
        pool__open(source->host, volume->pool, &pool, ERROR_IGNORED) == STATUS_OK && pool__clones(&pool);
    pool__close(&pool);
    source->in_use = !clones && volume->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM;
    return (clones ? volumes__still : volumes__read_stable)(source->host, volume, changes__send, source, err);
}

/* An empty frame accepts the request. */
static int serve_changes(struct host *host, const VolumeSpec *volume, struct sync_talk *talk, struct error *err)
{
    struct change_source source = {.host = host, .scope = COPY_MIRROR, .last = true, .call = talk->call};
    if (sync__write(talk, NULL, 0, err) != STATUS_OK || changes__receive_manifest(&source, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = read_source(volume, &source, err);
    close(source.manifest);
    return status;
}

static int send_difference(void *ud, const char *path, struct error *err)
{
    struct change_source *source = ud;
    spares__expect(source->host, source->earlier, path);
    return changes__send(source, path, err);
}

/* The target has a mirror of an earlier snapshot. If that is gone or may have changed, all contents are compared. */
static int serve_since(struct host *host, const VolumeSpec *volume, const char *request, struct sync_talk *talk,
                       struct error *err)
{
    AUTO(free_memory) char *about = xstrdup(request);
    VolumeSpec spec = *volume;
    spec.id = about + strlen(SINCE_PREFIX);
    struct opened_volume earlier = {0};
    struct volume_reading reading = {0};
    const bool is_known = volume->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT &&
                          volume__open_existing(host, &spec, VOLUME_FILES, &earlier, ERROR_IGNORED) == STATUS_OK &&
                          pool__clones_files(&earlier.pool) &&
                          volumes__read_begin(earlier.path, &reading, ERROR_IGNORED) == STATUS_OK &&
                          volume_scan__is_unchanged(earlier.path);
    Frame answer = COVEY__INTERNAL__V1__VOLUME_FRAME__INIT;
    answer.about = about;
    struct change_source source = {.host = host, .manifest = -1, .earlier = earlier.path, .call = talk->call};
    int status = is_known ? rpc_send(talk->call, &answer.base, err) : serve_changes(host, volume, talk, err);
    if (is_known && status == STATUS_OK) {
        status = volumes__read(host, volume, send_difference, &source, err);
    }
    volumes__read_end(&reading);
    volume__close(&earlier);
    return status;
}

int sync__serve(struct host *host, struct rpc_call *call, struct error *err)
{
    struct sync_talk talk = {.call = call, .serves = true};
    const Frame *frame = &no_frame;
    struct arena asked;
    arena_init(&talk.arena);
    arena_init(&asked);
    int status = sync__read_frame(&talk, &frame, err);
    if (status == STATUS_OK && frame->volume == NULL) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The first message names no volume");
    }
    if (status == STATUS_OK) {
        const VolumeSpec *volume = (const VolumeSpec *)codec_copy(&frame->volume->base, &asked);
        json_t *about = json_loads(frame->about, 0, NULL);
        if (str_eq(frame->about, SYNC_MIRROR_REQUEST)) {
            status = serve_changes(host, volume, &talk, err);
        } else if (str_prefix(frame->about, SINCE_PREFIX)) {
            status = serve_since(host, volume, frame->about, &talk, err);
        } else if (about != NULL) {
            status = streams__serve(host, volume, about, &talk, err);
        } else {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "The first message requests nothing");
        }
        json_decref(about);
    }
    arena_clear(&asked);
    arena_clear(&talk.arena);
    malloc_trim(0); /* return the megabytes that gRPC's buffers occupied */
    return status;
}

/* ---- the target ---- */

char *sync__ask(const char *former, bool trusts_former)
{
    AUTO(free_memory) char *snapshot = trusts_former ? mirror_marks__read(former) : NULL;
    return snapshot != NULL ? xasprintf(SINCE_PREFIX "%s", snapshot) : xstrdup(SYNC_MIRROR_REQUEST);
}

int sync__receive(struct host *host, struct rpc_call *stream, const char *folder, const char *former, bool is_clone,
                  struct error *err)
{
    struct sync_talk talk = {.call = stream};
    const Frame *accepted = &no_frame;
    arena_init(&talk.arena);
    const int status = sync__read_frame(&talk, &accepted, err);
    const bool is_difference = status == STATUS_OK && str_prefix(accepted->about, SINCE_PREFIX);
    arena_clear(&talk.arena);
    const bool is_delta = deltas__is_delta(folder);
    if (status != STATUS_OK || (former != NULL && !is_clone && !is_delta &&
                                volumes__copy_files(host, former, folder, NULL, true, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (is_difference) {
        struct change_target target = {
            .host = host, .folder = folder, .former = former, .scope = COPY_MIRROR, .manifest = -1};
        log_transfer("transfer.difference", "base=%s", strrchr(former != NULL ? former : folder, '/') + 1);
        return changes__fetch(&target, stream, err);
    }
    return changes__mirror(host, folder, is_delta ? former : folder, COPY_MIRROR, stream, err);
}

/* The similar volume may be missing, damaged or too small. */
bool sync__falls_back(const VolumeSpec *like, struct error *err)
{
    const struct storage_driver *driver = like->pool != NULL ? driver__find(like->pool->driver, ERROR_IGNORED) : NULL;
    if (driver == NULL || err->code == STATUS_UNAVAILABLE || err->code == STATUS_CANCELLED ||
        err->code == STATUS_ABORTED || (err->code == STATUS_RESOURCE_EXHAUSTED && !driver->sized)) {
        return false;
    }
    log_info("transfer.whole", "like=%s text=\"%s\"", like->id, err->text);
    *err = (struct error)ERROR_INIT;
    return true;
}
