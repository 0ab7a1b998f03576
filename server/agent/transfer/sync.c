/* See sync.h. The files keep the IDs that they have on the source. The volume records that map, and the next start
 * shifts the files if necessary. */
#include "sync.h"

#include "disk_sync.h"
#include "rsync.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/system/host_context.h"
#include "streams.h"
#include <malloc.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef Covey__Internal__V1__VolumeFrame Frame;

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

static int lane_read(void *ud, const uint8_t **data, size_t *len, struct error *err)
{
    return sync__read(ud, data, len, err);
}

static int lane_write(void *ud, const void *data, size_t len, struct error *err)
{
    return sync__write(ud, data, len, err);
}

/* ---- the source ---- */

struct sync_sender {
    struct host *host;
    struct sync_talk *talk;
};

static int send_folder(void *ud, const char *path, struct error *err)
{
    const struct sync_sender *in = ud;
    struct id_ranges ids;
    Frame first = COVEY__INTERNAL__V1__VOLUME_FRAME__INIT;
    if (id_ranges_of_volume(path, in->host->map.size, &ids, err) != STATUS_OK) {
        return err->code;
    }
    json_t *about = json_pack("{s:o}", "ids", id_ranges_json(&ids));
    first.about = json_dumps(about, JSON_COMPACT);
    json_decref(about);
    id_ranges_free(&ids);
    int status = rpc_send(in->talk->call, &first.base, err);
    free(first.about);
    if (status != STATUS_OK) {
        return status;
    }
    const struct rsync_job job = {.volume = path, .own = true};
    const struct rsync_lane lane = {lane_read, lane_write, in->talk};
    return rsync__exchange(in->host, &job, &lane, err);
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
        json_t *about = json_loads(frame->about, 0, NULL); /* without it, use rsync */
        if (str_eq(frame->about, DISK_SYNC_REQUEST)) {
            status = disk_sync__serve(host, volume, &talk, err);
        } else if (about != NULL) {
            status = streams__serve(host, volume, about, &talk, err);
        } else {
            status = volumes__read(host, volume, send_folder, &(struct sync_sender){host, &talk}, err);
        }
        json_decref(about);
    }
    arena_clear(&asked);
    arena_clear(&talk.arena);
    malloc_trim(0); /* return the megabytes that gRPC's buffers occupied */
    return status;
}

/* ---- the target ---- */

int sync__receive(struct host *host, struct rpc_call *stream, const char *folder, const char *former, struct error *err)
{
    struct sync_talk talk = {.call = stream};
    const Frame *first = &no_frame;
    struct id_ranges ids = {0};
    json_t *told = NULL;
    arena_init(&talk.arena);
    int status = sync__read_frame(&talk, &first, err);
    const bool heard = status == STATUS_OK;
    if (heard) {
        told = json_loads(first->about, 0, NULL);
        status = id_ranges_read(json_object_get(told, "ids"), &ids, err);
    }
    if (status == STATUS_OK) {
        const struct rsync_job job = {
            .volume = folder, .receives = true, .devices = ids.count == 0, .own = true, .former = former};
        const struct rsync_lane lane = {lane_read, lane_write, &talk};
        status = rsync__exchange(host, &job, &lane, err);
    }
    if (heard) {
        status = sync__end(&talk, status, err);
    }
    if (status == STATUS_OK) {
        status = idmap__record(host, folder, &ids, err);
    }
    json_decref(told);
    id_ranges_free(&ids);
    arena_clear(&talk.arena);
    return status;
}
