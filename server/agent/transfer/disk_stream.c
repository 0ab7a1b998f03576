/* See disk_stream.h. */
#include "disk_stream.h"

#include "server/agent/storage/machine_volume.h"
#include "server/agent/system/files.h"
#include "server/agent/system/limits.h"
#include "server/model/storage/volume_limit.h"
#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { BLOCK_BYTES = 4096 /* the smallest hole */ };

struct extent_header {
    uint64_t offset, length;
};

/* ---- sending ---- */

struct disk_sender {
    int fd;
    const struct rsync_lane *lane;
    uint8_t *chunk;
};

static int send_range(const struct disk_sender *sender, off_t at, off_t end, struct error *err)
{
    while (at < end) {
        const size_t wanted = end - at < TRANSFER_CHUNK_BYTES ? (size_t)(end - at) : TRANSFER_CHUNK_BYTES;
        const ssize_t n = pread(sender->fd, sender->chunk, wanted, at);
        if (n <= 0) {
            return error_errno(err, n < 0 ? errno : EIO, "Failed to read the disk");
        }
        if (sender->lane->write(sender->lane->ud, sender->chunk, (size_t)n, err) != STATUS_OK) {
            return (int)err->code;
        }
        at += n;
    }
    return STATUS_OK;
}

static int send_extent(const struct disk_sender *sender, off_t at, off_t end, struct error *err)
{
    const struct extent_header header = {htobe64((uint64_t)at), htobe64((uint64_t)(end - at))};
    if (sender->lane->write(sender->lane->ud, &header, sizeof header, err) != STATUS_OK) {
        return (int)err->code;
    }
    return send_range(sender, at, end, err);
}

static int send_extents(const struct disk_sender *sender, off_t size, struct error *err)
{
    for (off_t at = 0; at < size;) {
        const off_t data = lseek(sender->fd, at, SEEK_DATA);
        if (data >= size || (data < 0 && errno == ENXIO)) {
            break;
        }
        at = data >= 0 ? lseek(sender->fd, data, SEEK_HOLE) : -1;
        if (at < 0) {
            return error_errno(err, errno, "Failed to read the disk");
        }
        if (at > data && send_extent(sender, data, at < size ? at : size, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return send_extent(sender, size, size, err);
}

int disk_stream__send(const char *folder, bool extents, const struct rsync_lane *lane, struct error *err)
{
    struct disk_sender sender = {.lane = lane};
    if (machine_volume__open_disk(folder, false, &sender.fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    const off_t size = lseek(sender.fd, 0, SEEK_END);
    sender.chunk = xmalloc(TRANSFER_CHUNK_BYTES);
    const int status = extents ? send_extents(&sender, size, err) : send_range(&sender, 0, size, err);
    free(sender.chunk);
    close(sender.fd);
    if (status != STATUS_OK) {
        return status;
    }
    return lane->write(lane->ud, NULL, 0, err);
}

/* ---- receiving ---- */

struct disk_receiver {
    int fd;
    const struct rsync_lane *lane;
    const uint8_t *unread; /* the rest of the lane's last message */
    size_t unread_bytes;
    bool ended;
    int64_t at;          /* everything before it has been received */
    int64_t former_size; /* beyond it, the file has no data yet */
    int64_t unchecked;
    uint8_t *chunk, *former;
};

/* Reads `wanted` bytes, or fewer at the end of the stream. */
static int read_bytes(struct disk_receiver *in, void *data, size_t wanted, size_t *got, struct error *err)
{
    for (*got = 0; *got < wanted && !in->ended;) {
        if (in->unread_bytes == 0 && in->lane->read(in->lane->ud, &in->unread, &in->unread_bytes, err) != STATUS_OK) {
            return (int)err->code;
        }
        in->ended = in->unread_bytes == 0;
        const size_t taken = in->unread_bytes < wanted - *got ? in->unread_bytes : wanted - *got;
        if (taken > 0) {
            memcpy((uint8_t *)data + *got, in->unread, taken);
            in->unread += taken;
        }
        in->unread_bytes -= taken;
        *got += taken;
    }
    return STATUS_OK;
}

static int write_failed(struct error *err)
{
    return error_errno(err, errno, "Failed to write the disk");
}

static int punch_hole(const struct disk_receiver *in, int64_t at, int64_t end, struct error *err)
{
    end = end < in->former_size ? end : in->former_size;
    if (at < end && fallocate(in->fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, at, end - at) < 0) {
        return write_failed(err);
    }
    return STATUS_OK;
}

static int write_range(struct disk_receiver *in, size_t from, size_t to, struct error *err)
{
    if (host__check_space(in->fd, &in->unchecked, to - from, "the disk", err) != STATUS_OK) {
        return (int)err->code;
    }
    while (from < to) {
        const ssize_t n = pwrite(in->fd, in->chunk + from, to - from, in->at + (int64_t)from);
        if (n < 0 && errno != EINTR) {
            return write_failed(err);
        }
        from += n > 0 ? (size_t)n : 0;
    }
    return STATUS_OK;
}

enum block_change { BLOCK_SAME, BLOCK_ZERO, BLOCK_DATA };

/* `known` is the number of bytes in `former`; the others are zeros. */
static enum block_change compare_block(const struct disk_receiver *in, size_t at, size_t length, size_t known)
{
    const size_t bytes = length - at < BLOCK_BYTES ? length - at : BLOCK_BYTES;
    const uint8_t *block = in->chunk + at;
    if (block[0] == 0 && memcmp(block, block + 1, bytes - 1) == 0) {
        return BLOCK_ZERO;
    }
    return at + bytes <= known && memcmp(block, in->former + at, bytes) == 0 ? BLOCK_SAME : BLOCK_DATA;
}

static int store_chunk(struct disk_receiver *in, size_t length, struct error *err)
{
    const ssize_t known = in->at < in->former_size ? pread(in->fd, in->former, length, in->at) : 0;
    if (known < 0) {
        return error_errno(err, errno, "Failed to read the disk");
    }
    for (size_t from = 0, to = 0; from < length; from = to) {
        const enum block_change change = compare_block(in, from, length, (size_t)known);
        do {
            to = length - to > BLOCK_BYTES ? to + BLOCK_BYTES : length;
        } while (to < length && compare_block(in, to, length, (size_t)known) == change);
        if ((change == BLOCK_DATA && write_range(in, from, to, err) != STATUS_OK) ||
            (change == BLOCK_ZERO && punch_hole(in, in->at + (int64_t)from, in->at + (int64_t)to, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    in->at += (int64_t)length;
    return STATUS_OK;
}

/* Stores the stream's bytes up to the offset `end`, or until the stream ends. */
static int receive_range(struct disk_receiver *in, int64_t end, struct error *err)
{
    while (in->at < end && !in->ended) {
        const size_t wanted = end - in->at < TRANSFER_CHUNK_BYTES ? (size_t)(end - in->at) : TRANSFER_CHUNK_BYTES;
        size_t got = 0;
        if (read_bytes(in, in->chunk, wanted, &got, err) != STATUS_OK || store_chunk(in, got, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int stream_damaged(struct error *err)
{
    return error_set(err, STATUS_DATA_LOSS, "The other server's disk is incomplete or out of order");
}

static int receive_extents(struct disk_receiver *in, struct error *err)
{
    struct extent_header header = {.length = 1};
    size_t got = 0;
    while (header.length != 0) {
        if (read_bytes(in, &header, sizeof header, &got, err) != STATUS_OK) {
            return (int)err->code;
        }
        const uint64_t offset = be64toh(header.offset), length = be64toh(header.length);
        if (got < sizeof header || offset > INT64_MAX || (int64_t)offset < in->at || length > INT64_MAX - offset) {
            return stream_damaged(err);
        }
        if (punch_hole(in, in->at, (int64_t)offset, err) != STATUS_OK) {
            return (int)err->code;
        }
        in->at = (int64_t)offset;
        if (receive_range(in, (int64_t)(offset + length), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (read_bytes(in, &header, 1, &got, err) != STATUS_OK) {
        return (int)err->code;
    }
    return got == 0 ? STATUS_OK : stream_damaged(err);
}

static int receive_disk(struct disk_receiver *in, bool extents, int64_t bytes_min, struct error *err)
{
    const int status = extents ? receive_extents(in, err) : receive_range(in, INT64_MAX, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (volume_limit_check("The size of the other server's disk", in->at, bytes_min, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (ftruncate(in->fd, in->at) < 0 || (in->at < bytes_min && ftruncate(in->fd, bytes_min) < 0) ||
        fsync(in->fd) < 0) {
        return write_failed(err);
    }
    return STATUS_OK;
}

int disk_stream__receive(const char *folder, bool extents, int64_t bytes_min, const struct rsync_lane *lane,
                         struct error *err)
{
    struct disk_receiver in = {.lane = lane};
    if (machine_volume__open_disk(folder, true, &in.fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool has_data = lseek(in.fd, 0, SEEK_DATA) >= 0 || errno != ENXIO;
    in.former_size = has_data ? lseek(in.fd, 0, SEEK_END) : 0;
    in.chunk = xmalloc(TRANSFER_CHUNK_BYTES);
    in.former = xmalloc(TRANSFER_CHUNK_BYTES);
    const int status = receive_disk(&in, extents, bytes_min, err);
    free(in.chunk);
    free(in.former);
    close(in.fd);
    return status;
}
