/* See segment_plan.h. The exit of the process releases the disks and the lists. */
#include "segment_plan.h"

#include "disk_changes.h"
#include "proto/core/cleanup.h"
#include "server/helpers/archive/images/image_disk.h"
#include <fcntl.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>

static const json_t *volume_at(const struct segment_plan *plan, size_t i)
{
    return json_array_get(json_object_get(plan->session->in, "volumes"), i);
}

static const json_t *state_at(const struct segment_plan *plan, size_t i)
{
    return json_object_get(volume_at(plan, i), "state");
}

static size_t last_of(const struct disk_manifest *manifest)
{
    return manifest->disks.count - 1;
}

/* ---- the disks ---- */

/* The directory of a snapshot has a name that is never used again. */
static void identify_snapshot(const char *volume, const struct stat *st, char out[DISK_IDENTITY_SIZE])
{
    AUTO(free_memory)
    char *text = xasprintf("%s %lld %lld", volume, (long long)st->st_size, (long long)unchanged_time_ns(st->st_mtim));
    sha256_hex(text, strlen(text), out);
}

static int open_disk(struct segment_plan *plan, size_t i, struct error *err)
{
    const json_t *in = plan->session->in;
    const char *path = helper__text(volume_at(plan, i), "volume");
    struct segmented_disk *disk = &plan->next.disks.items[i];
    struct disk_facts *facts = &plan->next.facts[i];
    struct stat st;
    AUTO(close_descriptor) int volume = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (volume < 0) {
        return error_errno(err, errno, "Failed to open %s", path);
    }
    if (image_disk__open_raw(volume, &disk->fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (fstat(disk->fd, &st) < 0) {
        return error_errno(err, errno, "Failed to measure the disk");
    }
    (void)fcntl(disk->fd, F_SETFL, O_NOATIME); /* a new access time only costs a write */
    disk->name = segments__name(helper__text(volume_at(plan, i), "prefix"), &plan->session->arena);
    disk->bytes = facts->bytes = st.st_size;
    facts->inode = st.st_ino;
    if (i < last_of(&plan->next)) {
        identify_snapshot(path, &st, facts->identity);
        return STATUS_OK;
    }
    snprintf(facts->identity, sizeof facts->identity, "%s", helper__text(in, "disk_id"));
    /* As for files, the times count only after a flush. */
    if (!str_eq(helper__text(in, "view"), "copy") && unchanged_trusts_file(disk->fd) &&
        unchanged_is_settled(plan->next.baseline, st.st_ctim) && fdatasync(disk->fd) == 0) {
        facts->settled_ns = unchanged_time_ns(st.st_ctim);
    }
    return STATUS_OK;
}

/* Finds the segments of a disk that have data. Asked in their order. */
struct data_cursor {
    const struct segmented_disk *disk;
    size_t found;
    bool has_searched;
};

/* Returns the first such segment from `index` on, or SIZE_MAX. A disk that cannot tell has data. */
static size_t next_data(struct data_cursor *cursor, size_t index)
{
    if (index >= segments__count(cursor->disk->bytes)) {
        return SIZE_MAX;
    }
    if (!cursor->has_searched || cursor->found < index) {
        const off_t data = lseek(cursor->disk->fd, (off_t)index * SEGMENT_BYTES, SEEK_DATA);
        const size_t otherwise = errno == ENXIO ? SIZE_MAX : index;
        cursor->found = data >= 0 ? (size_t)(data / SEGMENT_BYTES) : otherwise;
        cursor->has_searched = true;
    }
    return cursor->found;
}

/* ---- evidence ---- */

/* The segment in which the smaller disk ends has two lengths. */
static void mark_resized(struct disk_changes *changes, int64_t bytes, int64_t other_bytes)
{
    if (bytes != other_bytes) {
        disk_changes__mark(changes, (uint64_t)MIN(bytes, other_bytes) / SEGMENT_BYTES * SEGMENT_BYTES, UINT64_MAX);
    }
}

/* Finds the changes of the volume since the previous backup, from the pool or else from the times of its disk. */
static bool find_volume_changes(const struct segment_plan *plan, struct disk_changes *out)
{
    const json_t *base = json_object_get(plan->session->in, "base");
    const size_t last = last_of(&plan->next);
    const struct disk_facts *next = &plan->next.facts[last];
    if (plan->old.disks.count == 0) {
        return false;
    }
    const struct disk_facts *old = &plan->old.facts[last_of(&plan->old)];
    out->bytes = (uint64_t)MAX(old->bytes, next->bytes);
    mark_resized(out, old->bytes, next->bytes);
    if (base != NULL && str_eq(helper__text(base, "id"), old->identity)) {
        return disk_changes__find(plan->session, base, state_at(plan, last), out);
    }
    return old->settled_ns != 0 && old->settled_ns == next->settled_ns && old->inode == next->inode &&
           old->bytes == next->bytes && unchanged_continues(plan->old.baseline, plan->next.baseline);
}

/* Returns the position of the snapshot in the previous backup, or -1. */
static ssize_t find_old_snapshot(const struct segment_plan *plan, size_t i)
{
    for (size_t at = 0; at + 1 < plan->old.disks.count; at++) {
        if (str_eq(plan->old.facts[at].identity, plan->next.facts[i].identity)) {
            return (ssize_t)at;
        }
    }
    return -1;
}

/* Finds where a snapshot differs from the next disk. The previous backup saves the pool from answering again.
 * `volume_changes` is NULL if those are unknown. */
static bool find_snapshot_changes(const struct segment_plan *plan, size_t i, const struct disk_changes *volume_changes,
                                  struct disk_changes *out)
{
    const ssize_t at = find_old_snapshot(plan, i);
    const char *former_base = at >= 0 ? plan->old.facts[at].base_identity : "";
    out->bytes = (uint64_t)plan->next.facts[i].bytes;
    mark_resized(out, plan->next.facts[i].bytes, plan->next.facts[i + 1].bytes);
    if (at < 0) {
        return disk_changes__find(plan->session, state_at(plan, i), state_at(plan, i + 1), out);
    }
    if (*former_base == '\0') {
        return false; /* the repository has all of it */
    }
    const bool follows_volume = i + 1 == last_of(&plan->next) && volume_changes != NULL &&
                                str_eq(former_base, plan->old.facts[last_of(&plan->old)].identity);
    if (!follows_volume && !str_eq(former_base, plan->next.facts[i + 1].identity)) {
        return disk_changes__find(plan->session, state_at(plan, i), state_at(plan, i + 1), out);
    }
    const struct segmented_disk *old = &plan->old.disks.items[at];
    for (size_t k = 0; k < old->count; k++) {
        disk_changes__mark(out, old->segments[k].index * SEGMENT_BYTES, SEGMENT_BYTES);
    }
    if (follows_volume) {
        disk_changes__add(out, volume_changes);
    }
    return true;
}

/* ---- the lists ---- */

static void keep_segment(struct segment_plan *plan, struct segmented_disk *disk, const struct segment *old)
{
    segments__append(disk, *old);
    plan->keeps_stamps = true;
}

/* `changes` is NULL without evidence. */
static void list_volume(struct segment_plan *plan, struct disk_changes *changes)
{
    struct segmented_disk *disk = &plan->next.disks.items[last_of(&plan->next)];
    const struct segmented_disk *old = changes != NULL ? &plan->old.disks.items[last_of(&plan->old)] : NULL;
    const size_t count = segments__count(disk->bytes);
    struct data_cursor data = {.disk = disk};
    for (size_t index = 0; index < count;) {
        const struct segment_range changed = disk_changes__next(changes, index);
        for (size_t kept = segments__next(old, index); kept < MIN(changed.first, count);
             kept = segments__next(old, kept + 1)) {
            keep_segment(plan, disk, segments__find(old, kept));
        }
        for (index = changed.first; index < changed.end && next_data(&data, index) < MIN(changed.end, count); index++) {
            index = data.found;
            segments__append(disk, (struct segment){.index = index, .stamp = plan->stamp});
        }
        index = changed.end;
    }
}

struct snapshot_listing {
    struct segmented_disk *disk;
    const struct segmented_disk *old; /* in the previous backup, or NULL */
    bool was_whole;
    struct data_cursor data;
};

/* Returns the first segment from `index` on in which the snapshot or its base may have data. */
static size_t next_candidate(struct snapshot_listing *in, size_t index)
{
    const size_t of_old = segments__next(in->old, index), of_base = segments__next(in->disk->base, index);
    const size_t of_disk = in->was_whole ? SIZE_MAX : next_data(&in->data, index);
    return MIN(of_disk, MIN(of_old, of_base));
}

/* A hole needs an entry only to hide the data of the base. */
static void list_candidate(struct segment_plan *plan, struct snapshot_listing *in, size_t index)
{
    const struct segment *old = in->old != NULL ? segments__find(in->old, index) : NULL;
    if (old != NULL && (old->flags & SEGMENT_ZERO) == 0) {
        keep_segment(plan, in->disk, old);
    } else if (old == NULL && !in->was_whole && next_data(&in->data, index) == index) {
        segments__append(in->disk, (struct segment){.index = index, .stamp = plan->stamp});
    } else if (segments__source(in->disk->base, index) != NULL) {
        segments__append(in->disk, (struct segment){.index = index, .flags = SEGMENT_ZERO});
    }
}

/* With `changes`, the snapshot has only the segments in which it differs from the next disk, which has its list. */
static void list_snapshot(struct segment_plan *plan, size_t i, struct disk_changes *changes)
{
    struct segmented_disk *disk = &plan->next.disks.items[i];
    const ssize_t at = find_old_snapshot(plan, i);
    const size_t count = segments__count(disk->bytes);
    struct snapshot_listing in = {.disk = disk,
                                  .old = at >= 0 ? &plan->old.disks.items[at] : NULL,
                                  .was_whole = at >= 0 && *plan->old.facts[at].base_identity == '\0',
                                  .data.disk = disk};
    disk->base = changes != NULL ? disk + 1 : NULL;
    snprintf(plan->next.facts[i].base_identity, DISK_IDENTITY_SIZE, "%.*s", DISK_IDENTITY_SIZE - 1,
             changes != NULL ? plan->next.facts[i + 1].identity : "");
    for (size_t index = 0; index < count;) {
        const struct segment_range changed = disk_changes__next(changes, index);
        index = next_candidate(&in, changed.first);
        if (index < MIN(changed.end, count)) {
            list_candidate(plan, &in, index++);
        }
    }
}

static void list_segments(struct segment_plan *plan, bool trusts_pool)
{
    AUTO(disk_changes__free) struct disk_changes of_volume = {0};
    const bool is_known = trusts_pool && find_volume_changes(plan, &of_volume);
    random_bytes(&plan->stamp, sizeof plan->stamp);
    plan->stamp >>= 2U; /* an inode number that JSON can hold */
    plan->keeps_stamps = false;
    for (size_t i = 0; i < plan->next.disks.count; i++) {
        plan->next.disks.items[i].segments = NULL;
        plan->next.disks.items[i].count = 0;
    }
    list_volume(plan, is_known ? &of_volume : NULL);
    for (size_t i = last_of(&plan->next); i-- > 0;) {
        AUTO(disk_changes__free) struct disk_changes of_snapshot = {0};
        const bool has_base = trusts_pool && find_snapshot_changes(plan, i, is_known ? &of_volume : NULL, &of_snapshot);
        list_snapshot(plan, i, has_base ? &of_snapshot : NULL);
    }
    segments__share(&plan->next.disks);
}

/* Evidence that was wrong once may be wrong anywhere. */
static void drop_evidence(struct segment_plan *plan)
{
    plan->old.disks.count = 0;
    list_segments(plan, false);
}

/* ---- the periodic reread ---- */

static const char *describe_segment(const struct segment_plan *plan, const struct segmented_disk *disk, size_t index)
{
    const size_t offset_mib = index * (SEGMENT_BYTES >> 20);
    if (disk == &plan->next.disks.items[last_of(&plan->next)]) {
        return arena_printf(&plan->session->arena, "the disk at %zu MiB", offset_mib);
    }
    return arena_printf(&plan->session->arena, "the disk of %.100s at %zu MiB", disk->name, offset_mib);
}

/* Returns false if the segment cannot be read. The repository may still have it. */
static bool reread(struct segment_plan *plan, const struct segmented_disk *disk, size_t index, char *data)
{
    plan->reread_bytes += (int64_t)segments__length(disk, index);
    if (segments__read(disk, index, data) == 0) {
        return true;
    }
    if (plan->unreadable == NULL) {
        plan->unreadable = describe_segment(plan, disk, index);
    }
    return false;
}

/* Whether the disk has the data that the backup would have for it. */
static bool check_segment(struct segment_plan *plan, struct segmented_disk *disk, size_t index, char *data)
{
    struct segmented_disk *source = segments__source(disk, index);
    const size_t length = segments__length(disk, index);
    uint8_t hash[SEGMENT_HASH_BYTES];
    if (source == NULL) {
        return !reread(plan, disk, index, data) || segments__are_zeros(data, length);
    }
    struct segment *segment = segments__find(source, index);
    if ((segment->flags & SEGMENT_HASHED) == 0) {
        segment->stamp = plan->stamp;
        if (source == disk || !reread(plan, source, index, data)) {
            return true;
        }
        segments__hash(&plan->next.disks, data, length, segment->hash);
        segment->flags |= SEGMENT_HASHED;
    }
    if (!reread(plan, disk, index, data)) {
        return true;
    }
    segments__hash(&plan->next.disks, data, length, hash);
    return memcmp(hash, segment->hash, sizeof hash) == 0;
}

static int check_disk(struct segment_plan *plan, struct segmented_disk *disk, struct error *err)
{
    const bool checks_all = json_is_true(json_object_get(plan->session->in, "read_all"));
    AUTO(free_memory) char *data = xmalloc(SEGMENT_BYTES);
    const size_t turns = checks_all ? 1 : UNCHANGED_TURNS, turn = plan->next.run % turns;
    struct data_cursor cursor = {.disk = disk};
    for (size_t index = turn; index < segments__count(disk->bytes) && plan->changed == NULL;) {
        if (restic__check_wanted(plan->session, err) != STATUS_OK) {
            return (int)err->code;
        }
        size_t next = index + 1;
        if (segments__source(disk, index) == NULL && next_data(&cursor, index) != index) {
            const size_t listed = segments__next(disk, next);
            next = MIN(MIN(listed, cursor.found), segments__count(disk->bytes));
        } else if (!check_segment(plan, disk, index, data)) {
            plan->changed = describe_segment(plan, disk, index);
        }
        index = turn + roundup(next - turn, turns);
    }
    return STATUS_OK;
}

static int check_disks(struct segment_plan *plan, struct error *err)
{
    const int64_t since_ms = time_mono_ms();
    for (size_t i = plan->next.disks.count; i-- > 0;) {
        if (check_disk(plan, &plan->next.disks.items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    plan->reread_ms = time_mono_ms() - since_ms;
    if (plan->changed != NULL) {
        drop_evidence(plan);
    }
    return STATUS_OK;
}

/* ---- the plan ---- */

int segment_plan__create(struct restic_session *session, struct segment_plan *out, struct error *err)
{
    const size_t count = json_array_size(json_object_get(session->in, "volumes"));
    struct disk_manifest *next = &out->next;
    *out = (struct segment_plan){.session = session};
    segment_manifest__read(helper__text(session->in, "disk_manifest"), &session->arena, &out->old);
    *next = (struct disk_manifest){.run = out->old.run + 1,
                                   .baseline = unchanged_parse(helper__text(session->in, "baseline")),
                                   .disks.items = arena_alloc(&session->arena, count * sizeof *next->disks.items),
                                   .disks.count = count,
                                   .facts = arena_alloc(&session->arena, count * sizeof *next->facts)};
    memcpy(next->disks.key, out->old.disks.key, sizeof next->disks.key);
    if (out->old.disks.count == 0) {
        random_bytes(next->disks.key, sizeof next->disks.key);
    }
    for (size_t i = 0; i < count; i++) {
        if (open_disk(out, i, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    list_segments(out, true);
    return check_disks(out, err);
}

bool segment_plan__revise(struct segment_plan *plan)
{
    const struct segmented_disks *disks = &plan->next.disks;
    for (const struct segmented_disk *disk = disks->items; disk < disks->items + disks->count; disk++) {
        for (size_t i = 0; i < disk->count; i++) {
            if ((disk->segments[i].flags & SEGMENT_CONTRADICTED) != 0) {
                plan->changed = describe_segment(plan, disk, disk->segments[i].index);
                drop_evidence(plan);
                return true;
            }
        }
    }
    return false;
}

json_t *segment_plan__describe(const struct segment_plan *plan)
{
    json_t *disks = json_object();
    for (size_t i = 0; i < plan->next.disks.count; i++) {
        const struct segmented_disk *disk = &plan->next.disks.items[i];
        json_object_set_new(disks, helper__text(volume_at(plan, i), "prefix"),
                            json_pack("{s:I, s:I, s:s}", "bytes", (json_int_t)disk->bytes, "segments",
                                      (json_int_t)disk->count, "base",
                                      disk->base != NULL ? helper__text(volume_at(plan, i + 1), "prefix") : ""));
    }
    return disks;
}
