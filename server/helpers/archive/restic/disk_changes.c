/* See disk_changes.h. Whatever is unexpected here means "cannot tell". */
#include "disk_changes.h"

#include "proto/core/cleanup.h"
#include "proto/core/program.h"
#include "segments.h"
#include "server/helpers/common/extent_diff.h"
#include "server/model/machines/machine_files.h"
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/wait.h>

enum {
    SILENCE_MS_MAX = 30 * 60 * 1000, /* Ceph examines all objects of an image before it prints a short list */
    OUTPUT_BYTES_MAX = 1 << 30,      /* of a list from Ceph */
    CHUNK_BYTES = 1 << 16,
};

/* ---- the set ---- */

static int compare_ranges(const void *left, const void *right)
{
    const struct segment_range *a = left, *b = right;
    return (a->first > b->first) - (a->first < b->first);
}

/* Extends the last range if the new one begins in it or right after it. Needs space for one more range. */
static void append_range(struct disk_changes *changes, struct segment_range range)
{
    if (changes->count > 0) {
        struct segment_range *last = &changes->ranges[changes->count - 1];
        if (range.first >= last->first && range.first <= last->end) {
            last->end = MAX(last->end, range.end);
            return;
        }
        changes->is_unsorted = changes->is_unsorted || range.first < last->first;
    }
    changes->ranges[changes->count++] = range;
}

static void sort_ranges(struct disk_changes *changes)
{
    const size_t count = changes->count;
    qsort(changes->ranges, count, sizeof *changes->ranges, compare_ranges);
    changes->count = 0;
    changes->is_unsorted = false;
    for (size_t i = 0; i < count; i++) {
        append_range(changes, changes->ranges[i]);
    }
}

void disk_changes__mark(struct disk_changes *changes, uint64_t offset, uint64_t length)
{
    if (length == 0 || offset >= changes->bytes) {
        return;
    }
    if (changes->count == changes->capacity) {
        changes->capacity = 2 * changes->capacity + 1;
        changes->ranges = xrealloc(changes->ranges, changes->capacity * sizeof *changes->ranges);
    }
    const uint64_t last = offset + MIN(length, changes->bytes - offset) - 1;
    append_range(changes, (struct segment_range){offset / SEGMENT_BYTES, last / SEGMENT_BYTES + 1});
}

void disk_changes__add(struct disk_changes *changes, const struct disk_changes *other)
{
    for (size_t i = 0; i < other->count; i++) {
        const struct segment_range range = other->ranges[i];
        disk_changes__mark(changes, range.first * SEGMENT_BYTES, (range.end - range.first) * SEGMENT_BYTES);
    }
}

struct segment_range disk_changes__next(struct disk_changes *changes, size_t index)
{
    if (changes == NULL) {
        return (struct segment_range){index, SIZE_MAX};
    }
    if (changes->is_unsorted) {
        sort_ranges(changes);
    }
    size_t low = 0, high = changes->count;
    while (low < high) {
        const size_t middle = low + (high - low) / 2;
        if (changes->ranges[middle].end <= index) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low < changes->count
               ? (struct segment_range){MAX(index, changes->ranges[low].first), changes->ranges[low].end}
               : (struct segment_range){SIZE_MAX, SIZE_MAX};
}

void disk_changes__free(struct disk_changes *changes)
{
    free(changes->ranges);
    *changes = (struct disk_changes){0};
}

/* ---- clones of files ---- */

/* Another backup may have replaced the base since the daemon described it. */
static bool has_mark(int volume, const json_t *state)
{
    if (*helper__text(state, "mark") == '\0') {
        return true;
    }
    AUTO(close_descriptor) int fd = openat(volume, helper__text(state, "mark"), O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    json_t *mark = fd >= 0 ? json_loadfd(fd, 0, NULL) : NULL;
    const bool matches = mark != NULL && str_eq(helper__text(mark, "id"), helper__text(state, "id"));
    json_decref(mark);
    return matches;
}

static int open_disk(const json_t *state)
{
    AUTO(close_descriptor) int volume = open(helper__text(state, "volume"), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return volume >= 0 && has_mark(volume, state)
               ? openat(volume, "rootfs/" MACHINE_DISK_NAME, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC)
               : -1;
}

static bool compare_extents(struct restic_session *session, const json_t *older, const json_t *newer,
                            struct disk_changes *changes)
{
    AUTO(close_descriptor) int before = open_disk(older);
    AUTO(close_descriptor) int after = open_disk(newer);
    AUTO(extent_diff_free) struct extent_diff diff = {0};
    if (before < 0 || after < 0 || !extent_diff_find(before, after, SEGMENT_BYTES, &diff)) {
        return false;
    }
    AUTO(close_descriptor) int again = open_disk(older); /* the files of a removed base may be used for other data */
    if (again < 0) {
        return false;
    }
    for (size_t i = 0; i < diff.count; i++) {
        disk_changes__mark(changes, diff.ranges[i].offset, diff.ranges[i].length);
    }
    return true;
}

/* ---- the output of programs ---- */

struct tool {
    const struct restic_session *session;
    pid_t pid;
    int output;
};

static bool start_tool(const struct restic_session *session, const char *const *argv, struct tool *out)
{
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) < 0) {
        return false;
    }
    const int fds[] = {PROGRAM_FD_NULL, ends[1], PROGRAM_FD_NULL};
    *out = (struct tool){.session = session, .output = ends[0]};
    const bool started = program_start(&(struct program){.argv = argv, .fds = fds, .fd_count = 3}, &out->pid) == 0;
    close(ends[1]);
    if (!started) {
        close(ends[0]);
    }
    return started;
}

/* Returns 0 at the end of the output, and -1 after a failure. */
static ssize_t read_tool(const struct tool *tool, void *data, size_t length)
{
    struct pollfd ends[] = {{.fd = tool->output, .events = POLLIN}, {.fd = tool->session->stream}};
    return poll(ends, 2, SILENCE_MS_MAX) > 0 && ends[1].revents == 0 ? read(tool->output, data, length) : -1;
}

/* With `data` NULL, the bytes are dropped. */
static bool read_exactly(const struct tool *tool, uint8_t *data, uint64_t length)
{
    static uint8_t dropped[CHUNK_BYTES];
    for (uint64_t done = 0; done < length;) {
        const ssize_t n = read_tool(tool, data != NULL ? data + done : dropped, MIN(length - done, CHUNK_BYTES));
        if (n <= 0) {
            return false;
        }
        done += (uint64_t)n;
    }
    return true;
}

/* Returns whether the program has succeeded, and has printed nothing more. */
static bool end_tool(const struct tool *tool, bool is_understood)
{
    char byte = 0;
    int status = -1;
    const bool has_ended = is_understood && read_tool(tool, &byte, 1) == 0;
    if (!has_ended) {
        kill(tool->pid, SIGKILL);
    }
    close(tool->output);
    while (waitpid(tool->pid, &status, 0) < 0 && errno == EINTR) {
    }
    return has_ended && status == 0;
}

/* ---- ZFS: the records of an incremental stream (dmu_replay_record in OpenZFS) ---- */

enum { ZFS_BEGIN, ZFS_OBJECT, ZFS_FREE_OBJECTS, ZFS_WRITE, ZFS_FREE, ZFS_END, ZFS_WRITE_BY_REFERENCE, ZFS_SPILL };
enum { ZFS_RECORD_BYTES = 312, ZFS_ALIGNMENT = 8 };
#define ZFS_MAGIC UINT64_C(0x2F5BACBAC)

struct zfs_record {
    uint32_t type, payload_bytes;
    union {
        struct {
            uint64_t magic, version, time;
            uint32_t type, flags;
            uint64_t guid;
        } begin;
        struct {
            uint64_t number;
            uint32_t type, bonus_type, block_bytes, bonus_bytes;
        } object;
        struct {
            uint64_t first, count;
        } free_objects;
        struct {
            uint64_t object, type, offset, length, guid;
            uint8_t checksum, flags, compression;
        } write;
        struct {
            uint64_t object, offset, length, guid;
        } free;
        struct {
            uint64_t object, length, guid;
        } spill;
        uint8_t bytes[ZFS_RECORD_BYTES - 2 * sizeof(uint32_t)];
    };
};
static_assert(sizeof(struct zfs_record) == ZFS_RECORD_BYTES, "the size of a record in a ZFS stream");

/* Returns the size of the data after the record, or -1. The snapshot's GUID shows that the reader is in step. */
static int64_t apply_record(const struct zfs_record *record, uint64_t guid, uint64_t object,
                            struct disk_changes *changes)
{
    switch (record->type) {
    case ZFS_OBJECT:
        return (int64_t)roundup((uint64_t)record->object.bonus_bytes, ZFS_ALIGNMENT);
    case ZFS_FREE_OBJECTS:
        return object >= record->free_objects.first && object - record->free_objects.first < record->free_objects.count
                   ? -1
                   : 0;
    case ZFS_WRITE:
        disk_changes__mark(changes, record->write.offset, record->write.object == object ? record->write.length : 0);
        return record->write.guid == guid && record->write.compression == 0 ? (int64_t)record->write.length : -1;
    case ZFS_FREE:
        disk_changes__mark(changes, record->free.offset, record->free.object == object ? record->free.length : 0);
        return record->free.guid == guid ? 0 : -1;
    case ZFS_SPILL:
        return record->spill.guid == guid ? (int64_t)record->spill.length : -1;
    default:
        return -1;
    }
}

static bool read_stream(const struct tool *tool, uint64_t object, struct disk_changes *changes)
{
    struct zfs_record record;
    if (!read_exactly(tool, (uint8_t *)&record, sizeof record) || record.type != ZFS_BEGIN ||
        record.begin.magic != ZFS_MAGIC || !read_exactly(tool, NULL, record.payload_bytes)) {
        return false;
    }
    const uint64_t guid = record.begin.guid;
    while (read_exactly(tool, (uint8_t *)&record, sizeof record)) {
        if (record.type == ZFS_END) {
            return true;
        }
        const int64_t payload = apply_record(&record, guid, object, changes);
        if (payload < 0 || !read_exactly(tool, NULL, (uint64_t)payload)) {
            return false;
        }
    }
    return false;
}

/* ZFS refuses unless the older snapshot is an ancestor. A file's inode number is that of its object. */
static bool compare_datasets(struct restic_session *session, const json_t *older, const json_t *newer,
                             struct disk_changes *changes)
{
    const char *from = helper__text(older, "snapshot"), *to = helper__text(newer, "snapshot");
    const char *const argv[] = {"zfs", "send", "-L", "-i", from, to, NULL};
    const int64_t object = helper__number(newer, "inode", -1);
    struct tool tool;
    if (object <= 0 || object != helper__number(older, "inode", -1) ||
        helper__number(newer, "born_ns", -1) != helper__number(older, "born_ns", -2)) {
        return false;
    }
    return str_eq(from, to) ||
           (start_tool(session, argv, &tool) && end_tool(&tool, read_stream(&tool, (uint64_t)object, changes)));
}

/* ---- Ceph ---- */

/* `words` ends with NULL. The caller releases the result, which is NULL after a failure. */
static json_t *query_ceph(struct restic_session *session, const json_t *state, const char *const *words)
{
    struct restic_run command = {0};
    struct tool tool;
    AUTO(buf_free) struct buf text = {0};
    RESTIC_ADD(session, &command, "rbd", "--cluster", helper__text(state, "cluster"), "--id",
               helper__text(state, "user"), "--client_mount_timeout=30");
    restic__add(session, &command, words);
    RESTIC_ADD(session, &command, "--format=json");
    const char **argv = arena_grow(&session->arena, command.arguments, command.count, sizeof *argv);
    argv[command.count] = NULL;
    if (!start_tool(session, argv, &tool)) {
        return NULL;
    }
    char chunk[CHUNK_BYTES];
    ssize_t n = 0;
    while ((n = read_tool(&tool, chunk, sizeof chunk)) > 0 && text.len < OUTPUT_BYTES_MAX) {
        buf_add(&text, chunk, (size_t)n);
    }
    return end_tool(&tool, n == 0) && text.len > 0 ? json_loadb(text.data, text.len, 0, NULL) : NULL;
}

/* A clone that was filled afterwards, as in a restore, no longer has the content of its RBD snapshot. */
static bool is_unwritten(struct restic_session *session, const json_t *state)
{
    const char *clone = helper__text(state, "clone");
    if (*clone == '\0') {
        return true;
    }
    json_t *usage = query_ceph(session, state, (const char *const[]){"du", clone, NULL});
    const json_t *rows = json_object_get(usage, "images");
    bool unwritten = json_array_size(rows) > 0;
    for (size_t i = 0; i < json_array_size(rows); i++) {
        unwritten = unwritten && helper__number(json_array_get(rows, i), "used_size", -1) == 0;
    }
    json_decref(usage);
    return unwritten;
}

static bool compare_images(struct restic_session *session, const json_t *older, const json_t *newer,
                           struct disk_changes *changes)
{
    const char *image = helper__text(newer, "image");
    if (!str_eq(helper__text(older, "image"), image) || !is_unwritten(session, older) ||
        !is_unwritten(session, newer)) {
        return false;
    }
    const char *const words[] = {"diff",
                                 "--whole-object",
                                 "--from-snap",
                                 helper__text(older, "snapshot"),
                                 arena_printf(&session->arena, "%s@%s", image, helper__text(newer, "snapshot")),
                                 NULL};
    json_t *ranges = query_ceph(session, newer, words);
    bool known = json_is_array(ranges);
    for (size_t i = 0; i < json_array_size(ranges) && known; i++) {
        const int64_t offset = helper__number(json_array_get(ranges, i), "offset", -1);
        const int64_t length = helper__number(json_array_get(ranges, i), "length", -1);
        known = offset >= 0 && length >= 0;
        disk_changes__mark(changes, (uint64_t)offset, (uint64_t)length);
    }
    json_decref(ranges);
    return known;
}

bool disk_changes__find(struct restic_session *session, const json_t *older, const json_t *newer,
                        struct disk_changes *changes)
{
    static const struct {
        const char *kind;
        bool (*compare)(struct restic_session *, const json_t *, const json_t *, struct disk_changes *);
    } kinds[] = {{"extents", compare_extents}, {"zfs", compare_datasets}, {"rbd", compare_images}};
    for (size_t i = 0; i < countof(kinds); i++) {
        if (str_eq(helper__text(older, "kind"), kinds[i].kind) && str_eq(helper__text(newer, "kind"), kinds[i].kind)) {
            return kinds[i].compare(session, older, newer, changes);
        }
    }
    return false;
}
