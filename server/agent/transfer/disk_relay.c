/* See disk_relay.h. The NBD server is the least that QEMU's client accepts: the old handshake, and requests that write.
 * A guest may have taken over QEMU, so each request is checked against the disk's size. */
#include "disk_relay.h"

#include "disk_digests.h"
#include "disk_writer.h"
#include "proto/rpc/bytes.h"
#include "server/agent/system/threads.h"
#include "server/agent/system/worker.h"
#include "tunnel.h"
#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/nbd.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

typedef Covey__Internal__V1__DiskFrame Frame;

enum {
    CHUNK_BYTES = RPC_BYTES_MAX,
    READ_BYTES = 4 << 20, /* the kernel splits this into requests that the device serves at the same time */
    COMMAND_WRITE_ZEROES = 6,
    FLAG_SEND_WRITE_ZEROES = 1 << 6,
};

struct disk_relay {
    struct rpc_call *call;
    struct disk_digests *digests; /* NULL if the target's disk begins as a hole */
    int file, socket;
    int64_t sent_bytes;
    int64_t size, guest_size;   /* of the file, and of the part that QEMU knows */
    int64_t position, data_end; /* of the copy, and of the extent that it is in */
    int64_t next_offset;        /* where the target writes the next data */
    uint8_t *ahead;             /* the file's data from ahead_start, which is valid up to ahead_end */
    int64_t ahead_start, ahead_end;
    pthread_t thread;
    bool has_thread;
    struct waitable_lock lock; /* protects the rest */
    struct relay_progress progress;
    bool finishing, ended;
    struct error result;
};

/* ---- the source's thread ---- */

/* Announces that the next data belongs in this range. */
static int seek_target(struct disk_relay *relay, int64_t offset, int64_t length, struct error *err)
{
    Frame frame = COVEY__INTERNAL__V1__DISK_FRAME__INIT;
    const bool follows = offset == relay->next_offset;
    frame.offset = offset;
    relay->next_offset = offset + length;
    relay->sent_bytes += length;
    return follows ? STATUS_OK : rpc_send(relay->call, &frame.base, err);
}

/* Sends the data of QEMU's request. */
static int send_write(struct disk_relay *relay, int64_t offset, int64_t length, struct error *err)
{
    if (seek_target(relay, offset, length, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t sent = 0; length > 0; length -= (int64_t)sent) {
        const size_t wanted = length < CHUNK_BYTES ? (size_t)length : CHUNK_BYTES;
        if (rpc_send_from(relay->call, relay->socket, wanted, &sent, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (sent < wanted) {
            return error_set(err, STATUS_ABORTED, "The data of a disk has ended early");
        }
    }
    return STATUS_OK;
}

static int send_hole(struct disk_relay *relay, int64_t offset, int64_t length, struct error *err)
{
    Frame frame = COVEY__INTERNAL__V1__DISK_FRAME__INIT;
    frame.offset = relay->next_offset = offset;
    frame.zeros = length;
    return rpc_send(relay->call, &frame.base, err);
}

static int64_t smaller(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

static void advance(struct disk_relay *relay, int64_t position, bool had_data)
{
    pthread_mutex_lock(&relay->lock.mutex);
    relay->progress.done += had_data ? position - relay->position : 0;
    relay->progress.position = relay->position = position;
    relay->progress.copied = position >= relay->size;
    pthread_mutex_unlock(&relay->lock.mutex);
}

/* Passes a hole, up to the end of the target's range `theirs`. The guest may fill the hole at any time, so it is looked
 * up again after each write that was forwarded. */
static int copy_hole(struct disk_relay *relay, struct byte_range theirs, struct error *err)
{
    struct byte_range data;
    if (!direct_io__find_data(relay->file, relay->position, relay->size, &data)) {
        return error_errno(err, errno, "Failed to find the data of a disk");
    }
    const int64_t start = theirs.start > relay->position ? theirs.start : relay->position;
    const int64_t end = smaller(data.start, theirs.end);
    if (start < end && send_hole(relay, start, end - start, err) != STATUS_OK) {
        return (int)err->code;
    }
    relay->data_end = end == data.start ? data.end : end;
    advance(relay, end, false);
    return STATUS_OK;
}

enum block_change { BLOCK_SAME, BLOCK_HOLE, BLOCK_DATA };

static uint8_t *data_at(const struct disk_relay *relay, int64_t offset)
{
    return relay->ahead + (offset - relay->ahead_start);
}

static enum block_change compare_block(const struct disk_relay *relay, int64_t offset, struct byte_range theirs)
{
    const uint8_t *block = data_at(relay, offset);
    const size_t length = (size_t)smaller(DISK_BLOCK_BYTES, relay->size - offset);
    const bool has_data = offset >= theirs.start;
    if (has_data && disk_digests__match(relay->digests, offset, block, length)) {
        return BLOCK_SAME;
    }
    if (block[0] != 0 || memcmp(block, block + 1, length - 1) != 0) {
        return BLOCK_DATA;
    }
    return has_data ? BLOCK_HOLE : BLOCK_SAME;
}

static int send_change(struct disk_relay *relay, enum block_change change, struct byte_range range, struct error *err)
{
    const int64_t length = range.end - range.start;
    if (change != BLOCK_DATA) {
        return change == BLOCK_HOLE ? send_hole(relay, range.start, length, err) : STATUS_OK;
    }
    Frame frame = COVEY__INTERNAL__V1__DISK_FRAME__INIT;
    frame.data = (ProtobufCBinaryData){(size_t)length, data_at(relay, range.start)};
    if (seek_target(relay, range.start, length, err) != STATUS_OK) {
        return (int)err->code;
    }
    return rpc_send(relay->call, &frame.base, err);
}

/* Sends each run of blocks with the same change as one message. */
static int copy_data(struct disk_relay *relay, struct byte_range theirs, struct error *err)
{
    if (relay->position >= relay->ahead_end) {
        const int64_t length = smaller(relay->data_end - relay->position, READ_BYTES);
        relay->ahead_start = relay->position;
        relay->ahead_end = relay->position + length;
        if (!direct_io__read(relay->file, relay->ahead, (size_t)length, relay->position)) {
            return error_errno(err, errno, "Failed to read a disk");
        }
    }
    const int64_t end = smaller(smaller(relay->ahead_end, theirs.end), relay->position + CHUNK_BYTES);
    enum block_change running = BLOCK_SAME;
    int64_t start = relay->position;
    for (int64_t at = start; at < end; at += DISK_BLOCK_BYTES) {
        const enum block_change change = compare_block(relay, at, theirs);
        if (change == running) {
            continue;
        }
        if (send_change(relay, running, (struct byte_range){start, at}, err) != STATUS_OK) {
            return (int)err->code;
        }
        running = change;
        start = at;
    }
    if (send_change(relay, running, (struct byte_range){start, end}, err) != STATUS_OK) {
        return (int)err->code;
    }
    advance(relay, end, true);
    return STATUS_OK;
}

/* Each step is short, because the guest's writes wait for it. */
static int copy_chunk(struct disk_relay *relay, struct error *err)
{
    struct byte_range theirs = {INT64_MAX, INT64_MAX};
    if (relay->digests != NULL && disk_digests__advance(relay->digests, relay->position, &theirs, err) != STATUS_OK) {
        return (int)err->code;
    }
    return (relay->position < relay->data_end ? copy_data : copy_hole)(relay, theirs, err);
}

/* Fails with OUT_OF_RANGE when the socket has ended. Adds the request's weight to *bytes. */
static int forward_write(struct disk_relay *relay, int64_t *bytes, struct error *err)
{
    struct nbd_request request;
    if (recv(relay->socket, &request, sizeof request, MSG_WAITALL) != (ssize_t)sizeof request) {
        return error_set(err, STATUS_OUT_OF_RANGE, "QEMU has closed the mirror of a disk");
    }
    const uint64_t offset = be64toh(request.from), length = be32toh(request.len);
    const uint16_t command = (uint16_t)be32toh(request.type); /* the upper half has flags */
    if (be32toh(request.magic) != NBD_REQUEST_MAGIC || offset > (uint64_t)relay->size ||
        length > (uint64_t)relay->size - offset ||
        (command != NBD_CMD_WRITE && command != NBD_CMD_TRIM && command != COMMAND_WRITE_ZEROES)) {
        return error_set(err, STATUS_ABORTED, "QEMU has ended the mirror of a disk, or has sent an invalid request");
    }
    if ((int64_t)offset < relay->ahead_end && (int64_t)(offset + length) > relay->position) {
        relay->ahead_end = relay->position; /* what was read ahead may be older than this write */
    }
    if ((command == NBD_CMD_WRITE ? send_write : send_hole)(relay, (int64_t)offset, (int64_t)length, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    struct nbd_reply reply = {.magic = htobe32(NBD_REPLY_MAGIC)};
    memcpy(reply.handle, request.handle, sizeof reply.handle);
    send(relay->socket, &reply, sizeof reply, MSG_NOSIGNAL); /* the next read finds a closed socket */
    *bytes += (int64_t)(sizeof request + (command == NBD_CMD_WRITE ? length : 0));
    return STATUS_OK;
}

/* The guest and the copy get equal shares of the link, so neither can starve the other. */
static int take_turns(struct disk_relay *relay, struct error *err)
{
    for (int64_t guest_bytes = 0;;) {
        struct pollfd request = {relay->socket, POLLIN, 0};
        if (relay->position >= relay->size || (guest_bytes < CHUNK_BYTES && poll(&request, 1, 0) > 0)) {
            if (forward_write(relay, &guest_bytes, err) != STATUS_OK) {
                return (int)err->code;
            }
        } else if (copy_chunk(relay, err) == STATUS_OK) {
            guest_bytes = guest_bytes > CHUNK_BYTES ? guest_bytes - CHUNK_BYTES : 0;
        } else {
            return (int)err->code;
        }
    }
}

static void *run_relay(void *ud)
{
    struct disk_relay *relay = ud;
    struct error result = ERROR_INIT, remote = ERROR_INIT;
    const int status = take_turns(relay, &result);
    shutdown(relay->socket, SHUT_RDWR);
    pthread_mutex_lock(&relay->lock.mutex);
    const bool complete = status == STATUS_OUT_OF_RANGE && relay->finishing && relay->progress.copied;
    pthread_mutex_unlock(&relay->lock.mutex);
    if (complete) {
        rpc_half_close(relay->call);
    } else {
        rpc_cancel(relay->call);
    }
    const int remote_status = rpc_status(relay->call, &remote);
    log_info(
        "disk.sent", "bytes=%lld",
        (long long)(relay->sent_bytes + (relay->digests != NULL ? disk_digests__received_bytes(relay->digests) : 0)));
    pthread_mutex_lock(&relay->lock.mutex);
    relay->result = complete || (remote_status != STATUS_OK && remote_status != STATUS_CANCELLED) ? remote : result;
    relay->ended = true;
    pthread_cond_broadcast(&relay->lock.changed);
    pthread_mutex_unlock(&relay->lock.mutex);
    return NULL;
}

/* ---- the source ---- */

/* Without the flag for flushes, QEMU sends none. */
static int greet_qemu(const struct disk_relay *relay, struct error *err)
{
    const struct {
        char password[8];
        uint64_t magic, size;
        uint32_t flags;
        char reserved[124];
    } greeting = {{'N', 'B', 'D', 'M', 'A', 'G', 'I', 'C'},
                  htobe64(0x00420281861253),
                  htobe64((uint64_t)relay->guest_size),
                  htobe32(NBD_FLAG_HAS_FLAGS | NBD_FLAG_SEND_TRIM | FLAG_SEND_WRITE_ZEROES),
                  {0}};
    return worker__write(relay->socket, &greeting, sizeof greeting) < 0
               ? error_errno(err, errno, "Failed to greet QEMU")
               : STATUS_OK;
}

static int connect_relay(struct disk_relay *relay, struct rpc_channel *channel, Frame *first, int *socket,
                         struct error *err)
{
    struct stat st;
    if (fstat(relay->file, &st) < 0) {
        return error_errno(err, errno, "Failed to read the size of a disk");
    }
    first->size = relay->size = st.st_size;
    relay->progress.total = st.st_blocks * S_BLKSIZE;
    relay->call = rpc_open(channel, "covey.internal.v1.MachineStreams", "CopyDisk", NULL,
                           &(struct rpc_options){.timeout_ms = -1}, err);
    if (relay->call == NULL || rpc_send(relay->call, &first->base, err) != STATUS_OK ||
        (first->differences && (relay->digests = disk_digests__open(channel, first, err)) == NULL) ||
        tunnel__make_pair(&relay->socket, socket, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (greet_qemu(relay, err) != STATUS_OK) {
        close(*socket);
        return (int)err->code;
    }
    return STATUS_OK;
}

struct disk_relay *disk_relay__open(struct rpc_channel *channel, Frame *first, int file, int64_t guest_size,
                                    int *socket, struct error *err)
{
    struct disk_relay *relay = xcalloc(1, sizeof *relay);
    relay->file = file;
    relay->guest_size = guest_size;
    relay->socket = -1;
    relay->ahead = direct_io__allocate(READ_BYTES);
    waitable_lock_init(&relay->lock);
    if (connect_relay(relay, channel, first, socket, err) != STATUS_OK) {
        disk_relay__destroy(relay);
        return NULL;
    }
    return relay;
}

int disk_relay__start(struct disk_relay *relay, struct error *err)
{
    const int reason = pthread_create(&relay->thread, NULL, run_relay, relay);
    relay->has_thread = reason == 0;
    return reason == 0 ? STATUS_OK
                       : error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread: %s", strerror(reason));
}

static int report_failure(const struct error *result, struct error *err)
{
    const bool lost = result->code == STATUS_UNAVAILABLE;
    return error_set(err, lost ? STATUS_UNAVAILABLE : STATUS_ABORTED, "%s: %s",
                     lost ? "The connection to the target was lost" : "Failed to copy a disk", result->text);
}

int disk_relay__look(struct disk_relay *relay, struct relay_progress *sum, struct error *err)
{
    pthread_mutex_lock(&relay->lock.mutex);
    const struct relay_progress *own = &relay->progress;
    sum->done += own->done;
    sum->total += own->copied || own->done > own->total ? own->done : own->total;
    sum->position += own->position;
    sum->copied = sum->copied && own->copied;
    const int status = relay->result.code != STATUS_OK ? report_failure(&relay->result, err) : STATUS_OK;
    pthread_mutex_unlock(&relay->lock.mutex);
    return status;
}

void disk_relay__finish(struct disk_relay *relay)
{
    pthread_mutex_lock(&relay->lock.mutex);
    relay->finishing = true;
    pthread_mutex_unlock(&relay->lock.mutex);
    shutdown(relay->socket, SHUT_RD);
}

int disk_relay__await(struct disk_relay *relay, int64_t timeout_ms, struct error *err)
{
    const int64_t until = time_mono_ms() + timeout_ms;
    int status = STATUS_OK;
    pthread_mutex_lock(&relay->lock.mutex);
    while (!relay->ended && time_mono_ms() < until) {
        waitable_lock_wait(&relay->lock, until - time_mono_ms());
    }
    if (!relay->ended) {
        status = error_set(err, STATUS_DEADLINE_EXCEEDED, "The target did not flush a disk within %lld s",
                           (long long)(timeout_ms / 1000));
    } else if (relay->result.code != STATUS_OK) {
        status = report_failure(&relay->result, err);
    }
    pthread_mutex_unlock(&relay->lock.mutex);
    return status;
}

void disk_relay__destroy(struct disk_relay *relay)
{
    if (relay->socket >= 0) {
        shutdown(relay->socket, SHUT_RDWR);
    }
    if (relay->call != NULL) {
        rpc_cancel(relay->call);
    }
    disk_digests__cancel(relay->digests);
    if (relay->has_thread) {
        pthread_join(relay->thread, NULL);
    }
    disk_digests__destroy(relay->digests);
    if (relay->call != NULL) {
        rpc_call_unref(relay->call);
    }
    if (relay->socket >= 0) {
        close(relay->socket);
    }
    close(relay->file);
    direct_io__free(relay->ahead, READ_BYTES);
    waitable_lock_destroy(&relay->lock);
    free(relay);
}

/* ---- the target ---- */

struct receiver {
    struct disk_writer *writer;
    int64_t position, size;
    struct error *err;
};

static bool lies_within(const struct receiver *receiver, int64_t length)
{
    if (receiver->position >= 0 && length >= 0 && length <= receiver->size - receiver->position) {
        return true;
    }
    error_set(receiver->err, STATUS_INVALID_ARGUMENT, "The source has sent a range that lies outside of it");
    return false;
}

static bool queue_data(void *ud, struct iovec *parts, size_t count)
{
    struct receiver *receiver = ud;
    for (const struct iovec *part = parts; part < parts + count; part++) {
        if (!lies_within(receiver, (int64_t)part->iov_len) ||
            disk_writer__write(receiver->writer, receiver->position, part->iov_base, part->iov_len, receiver->err) !=
                STATUS_OK) {
            return false;
        }
        receiver->position += (int64_t)part->iov_len;
    }
    return true;
}

/* Returns false with the receiver's error, which is OUT_OF_RANGE at the end of the stream. */
static bool apply_frame(struct rpc_call *call, struct receiver *receiver, struct arena *arena)
{
    ProtobufCMessage *message = NULL;
    ssize_t queued = 0;
    if (rpc_recv_with(call, queue_data, receiver, &message, &queued, arena, receiver->err) != STATUS_OK) {
        return false;
    }
    const Frame *frame = (const Frame *)message;
    if (frame == NULL) {
        return queued >= 0;
    }
    if (frame->data.len > 0) {
        return queue_data(receiver, &(struct iovec){frame->data.data, frame->data.len}, 1);
    }
    receiver->position = frame->offset;
    return lies_within(receiver, frame->zeros) &&
           disk_writer__zero(receiver->writer, frame->offset, frame->zeros, receiver->err) == STATUS_OK;
}

static int receive_frames(struct rpc_call *call, struct disk_writer *writer, int64_t size, struct error *err)
{
    struct error why = ERROR_INIT;
    struct receiver receiver = {writer, 0, size, &why};
    struct arena arena;
    arena_init(&arena);
    while (apply_frame(call, &receiver, &arena)) {
        arena_clear(&arena);
    }
    arena_clear(&arena);
    if (why.code != STATUS_OUT_OF_RANGE) {
        *err = why;
        return (int)err->code;
    }
    return disk_writer__finish(writer, err);
}

int disk_relay__receive(struct rpc_call *call, int file, const Frame *first, struct error *err)
{
    const int64_t size = first->size;
    struct stat st;
    if (fstat(file, &st) < 0 || st.st_size != size) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "It has %lld bytes, but the target's has another size",
                         (long long)size);
    }
    if (!first->differences && st.st_blocks > 0 && (ftruncate(file, 0) < 0 || ftruncate(file, size) < 0)) {
        return error_errno(err, errno, "The target failed to clear it");
    }
    struct disk_writer *writer = disk_writer__create(file, err);
    if (writer == NULL) {
        return (int)err->code;
    }
    const int status = receive_frames(call, writer, size, err);
    disk_writer__destroy(writer);
    return status;
}
