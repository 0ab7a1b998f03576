/* Lists the segments of a snapshot's disks, and restores one disk. restic writes through segment_view.c straight into
 * the disk, so a restore needs no space beside it. See segments.h. */
#include "segments.h"

#include "served_mount.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const json_t *described_disks(const struct restic_session *session)
{
    return json_object_get(session->in, "disks");
}

static struct segmented_disk *find_disk(const struct segmented_disks *disks, const char *name, size_t length)
{
    for (struct segmented_disk *disk = disks->items; disk < disks->items + disks->count; disk++) {
        if (strlen(disk->name) == length && memcmp(disk->name, name, length) == 0) {
            return disk;
        }
    }
    return NULL;
}

struct segmented_disk *segments__disk_of(const struct segmented_disks *disks, const char *prefix, struct arena *arena)
{
    const char *name = segments__name(prefix, arena);
    return *prefix != '\0' ? find_disk(disks, name, strlen(name)) : NULL;
}

/* ---- the list ---- */

struct listing {
    struct segmented_disks *disks;
    bool is_wrong;
};

static int compare_segments(const void *left, const void *right)
{
    const struct segment *a = left, *b = right;
    return (a->index > b->index) - (a->index < b->index);
}

static void add_file(struct listing *listing, const char *path, int64_t bytes)
{
    const char *name = path + strlen(SEGMENTS_DIRECTORY "/");
    struct segmented_disk *disk = find_disk(listing->disks, name, strcspn(name, "/"));
    int64_t index = 0;
    if (parse_i64(strrchr(path, '/') + 1, 0, INT64_MAX, &index) < 0) {
        return; /* `size` or `base` */
    }
    if (disk == NULL || (size_t)index >= segments__count(disk->bytes) ||
        (bytes != 0 && (size_t)bytes != segments__length(disk, (size_t)index))) {
        listing->is_wrong = true;
        return;
    }
    segments__append(disk, (struct segment){.index = (size_t)index, .flags = bytes == 0 ? SEGMENT_ZERO : 0});
}

static void read_node(void *ud, const char *line)
{
    json_t *node = json_loads(line, 0, NULL);
    if (str_eq(helper__text(node, "type"), "file") && str_prefix(helper__text(node, "path"), SEGMENTS_DIRECTORY "/")) {
        add_file(ud, helper__text(node, "path"), helper__number(node, "size", 0));
    }
    json_decref(node);
}

/* A base follows its disk in the record, so no chain of bases is a circle. */
static bool read_record(struct restic_session *session, struct segmented_disks *out)
{
    const json_t *described = described_disks(session), *one = NULL;
    const char *prefix = NULL;
    *out = (struct segmented_disks){.items =
                                        arena_alloc(&session->arena, json_object_size(described) * sizeof *out->items)};
    json_object_foreach((json_t *)described, prefix, one)
    {
        out->items[out->count++] = (struct segmented_disk){
            .name = segments__name(prefix, &session->arena), .bytes = helper__number(one, "bytes", 0), .fd = -1};
    }
    struct segmented_disk *disk = out->items;
    json_object_foreach((json_t *)described, prefix, one)
    {
        disk->base = segments__disk_of(out, helper__text(one, "base"), &session->arena);
        if (*helper__text(one, "base") != '\0' && (disk->base == NULL || disk->base <= disk)) {
            return false;
        }
        disk++;
    }
    return true;
}

/* A segment that the list lacks would be taken for zeros. restic's order ends where the numbers get another digit. */
static bool sort_if_complete(const struct restic_session *session, const struct segmented_disks *disks)
{
    const struct segmented_disk *disk = disks->items;
    const char *prefix = NULL;
    const json_t *one = NULL;
    json_object_foreach((json_t *)described_disks(session), prefix, one)
    {
        if ((int64_t)disk->count != helper__number(one, "segments", -1)) {
            return false;
        }
        if (disk->count > 0) {
            qsort(disk->segments, disk->count, sizeof *disk->segments, compare_segments);
        }
        disk++;
    }
    return true;
}

int segments__list(struct restic_session *session, enum restic_lock lock, struct segmented_disks *out,
                   struct error *err)
{
    struct listing listing = {.disks = out};
    struct restic_run run = {.lock = lock, .on_output = read_node, .ud = &listing};
    if (!read_record(session, out)) {
        return error_set(err, STATUS_DATA_LOSS, "The record of the backup is damaged");
    }
    RESTIC_ADD(session, &run, "ls", "--json", "--recursive", helper__text(session->in, "snapshot"), SEGMENTS_DIRECTORY);
    if (restic__run(session, &run, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (listing.is_wrong || !sort_if_complete(session, out)) {
        return error_set(err, STATUS_DATA_LOSS, "The segments of the backup's disks do not match its record");
    }
    return STATUS_OK;
}

/* ---- the restore ---- */

struct disk_restore {
    struct restic_session *session;
    struct segmented_disks disks;
    struct segmented_disk *disk, *base;
    int fd;
    bool *is_needed; /* for each disk: whether restic has to write a segment of it */
};

/* Two disks that take a segment from the same source have the same data there. */
static int plan_segment(struct disk_restore *in, size_t index, struct error *err)
{
    const struct segmented_disk *source = segments__source(in->disk, index);
    const struct segmented_disk *former = segments__source(in->base, index);
    if (source == former) {
        return STATUS_OK;
    }
    if (source == NULL) {
        const int failure =
            segment_view__clear(in->fd, (int64_t)index * SEGMENT_BYTES, segments__length(in->disk, index));
        return failure == 0 ? STATUS_OK : error_errno(err, failure, "Failed to write the disk");
    }
    segments__find(source, index)->flags |= SEGMENT_OUTDATED | (former == NULL ? SEGMENT_MISSING | SEGMENT_BLANK : 0);
    in->is_needed[source - in->disks.items] = true;
    return STATUS_OK;
}

static size_t next_listed(const struct disk_restore *in, size_t index)
{
    const size_t of_disk = segments__next(in->disk, index), of_base = segments__next(in->base, index);
    return of_disk < of_base ? of_disk : of_base;
}

static int plan_restore(struct disk_restore *in, struct error *err)
{
    if (lseek(in->fd, 0, SEEK_END) != in->disk->bytes && ftruncate(in->fd, in->disk->bytes) < 0) {
        return error_errno(err, errno, "Failed to resize the disk");
    }
    in->is_needed = arena_alloc(&in->session->arena, in->disks.count * sizeof *in->is_needed);
    for (size_t index = next_listed(in, 0); index < segments__count(in->disk->bytes);
         index = next_listed(in, index + 1)) {
        if (plan_segment(in, index, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < in->disks.count; i++) {
        in->disks.items[i].fd = in->fd;
    }
    segments__share(&in->disks);
    return STATUS_OK;
}

static void read_status(void *ud, const char *line)
{
    json_t *status = json_loads(line, 0, NULL);
    restic__send(ud, json_pack("{s:I}", "bytes", (json_int_t)helper__number(status, "bytes_restored", 0)));
    json_decref(status);
}

static bool lacks_segments(const struct segmented_disks *disks)
{
    for (const struct segmented_disk *disk = disks->items; disk < disks->items + disks->count; disk++) {
        for (size_t i = 0; i < disk->count; i++) {
            if ((disk->segments[i].flags & SEGMENT_MISSING) != 0) {
                return true;
            }
        }
    }
    return false;
}

/* With `if-changed`, restic skips the files whose size and time are right. */
static int write_segments(struct disk_restore *in, enum restic_lock lock, struct error *err)
{
    struct restic_session *session = in->session;
    struct restic_run run = {.lock = lock,
                             .served = segment_view__files(&in->disks, &session->arena),
                             .served_at = "/disks",
                             .on_output = read_status,
                             .ud = session};
    bool is_needed = false;
    RESTIC_ADD(session, &run, "restore", "--json", "--sparse", "--overwrite=if-changed", "--target=/disks",
               restic__subtree(session, &SEGMENTS_DIRECTORY[1]));
    for (size_t i = 0; i < in->disks.count; i++) {
        if (in->is_needed[i]) {
            const char *directory = arena_printf(&session->arena, "/%s", in->disks.items[i].name);
            RESTIC_ADD(session, &run, arena_printf(&session->arena, "%s/[0-9]*", restic__include(session, directory)));
            is_needed = true;
        }
    }
    if (is_needed && restic__run(session, &run, err) != STATUS_OK) {
        return (int)err->code;
    }
    return lacks_segments(&in->disks) ? error_set(err, STATUS_DATA_LOSS, "restic has left out a part of the disk")
                                      : STATUS_OK;
}

/* As for files, a step that fails without a lock is repeated with one, and keeps its first error. */
static int repeat_with_lock(struct disk_restore *in,
                            int (*step)(struct disk_restore *, enum restic_lock, struct error *), struct error *err)
{
    const int status = step(in, RESTIC_NO_LOCK, err);
    if (status != STATUS_INTERNAL || step(in, RESTIC_SHARED_LOCK, ERROR_IGNORED) != STATUS_OK) {
        return status;
    }
    *err = (struct error)ERROR_INIT;
    return STATUS_OK;
}

static int list_disks(struct disk_restore *in, enum restic_lock lock, struct error *err)
{
    return segments__list(in->session, lock, &in->disks, err);
}

int segments__restore(struct restic_session *session, const char *prefix, const char *base, int fd, struct error *err)
{
    struct disk_restore in = {.session = session, .fd = fd};
    if (served_mount__check(err) != STATUS_OK) {
        return error_prefix(err, "The restore of a disk needs FUSE");
    }
    if (repeat_with_lock(&in, list_disks, err) != STATUS_OK) {
        return (int)err->code;
    }
    in.disk = segments__disk_of(&in.disks, prefix, &session->arena);
    in.base = segments__disk_of(&in.disks, base, &session->arena);
    if (in.disk == NULL || (in.base == NULL && *base != '\0')) {
        return error_set(err, STATUS_DATA_LOSS, "The backup lacks the disk of %.200s", in.disk == NULL ? prefix : base);
    }
    if (plan_restore(&in, err) != STATUS_OK || repeat_with_lock(&in, write_segments, err) != STATUS_OK) {
        return (int)err->code;
    }
    return fsync(fd) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to write the disk");
}
