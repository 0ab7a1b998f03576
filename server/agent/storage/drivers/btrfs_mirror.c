/* Creates and measures btrfs mirrors, and mounts a pool's disks; see mirrors.h.
 *
 * A mirror that lacks a disk is mounted without it, so that its instances start. btrfs would later take that disk back
 * without copying what it has missed, and then return old blocks of files without checksums, such as the disks of
 * machines. Two rules prevent that, both based on the generation in each disk's superblock:
 * - A disk that is behind the others stays out until "btrfs replace" has copied to it.
 * - A file in the state directory has the generation of the last mount. Disks that are all older are not mounted. */
#include "mirrors.h"

#include "disks.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/files.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/sysfs.h"
#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <linux/btrfs.h>
#include <linux/btrfs_tree.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/sysmacros.h>
#include <time.h>
#include <unistd.h>

enum {
    SUPERBLOCK_OFFSET = 64 << 10,
    GENERATION_OFFSET = SUPERBLOCK_OFFSET + 0x48,
    DISK_COUNT_OFFSET = SUPERBLOCK_OFFSET + 0x88,
    CRASH_LAG = 1, /* a power loss can come between the superblocks of two disks, after the data of both */
    BOOT_S = 120,  /* until then, a missing disk may only be slow */
    SLOW_DISK_WAIT_S = 20,
    RECORD_BYTES_MAX = 32,
    UUID_DIGITS_SIZE = 33,
    SPACES_MAX = 32, /* three types of chunks, in nine profiles */
};

struct btrfs_disks {
    struct btrfs_disk {
        const char *path;
        int64_t generation;
    } * items;
    size_t count;
    const char *newest; /* the path of the disk with the highest generation */
    int64_t generation; /* of that disk */
    int64_t wanted;     /* the number of disks according to it */
};

/* ---- creation ---- */

static bool is_own_mirror(const char *pool, const struct mirror_source *mirror)
{
    AUTO(free_memory) char *type = disks__property(mirror->disks[0], "TYPE");
    AUTO(free_memory) char *label = disks__property(mirror->disks[0], "LABEL");
    AUTO(free_memory) char *uuid = disks__property(mirror->disks[0], "UUID");
    AUTO(free_memory) char *other_uuid = disks__property(mirror->disks[1], "UUID");
    return str_eq(type, "btrfs") && str_eq(label, pool) && str_eq(uuid, other_uuid);
}

int btrfs_mirror_format(const char *pool, const struct mirror_source *mirror, struct error *err)
{
    if (is_own_mirror(pool, mirror)) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < MIRROR_DISKS; i++) {
        AUTO(free_memory) char *type = disks__property(mirror->disks[i], "TYPE");
        if (!str_empty(type)) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "Source \"%.200s\" has an existing filesystem or use: %s",
                             mirror->disks[i], type);
        }
    }
    return RUN(NULL, err, "mkfs.btrfs", "-q", "-L", pool, "--data", "raid1", "--metadata", "raid1", mirror->disks[0],
               mirror->disks[1]);
}

/* ---- the disks that are present ---- */

/* Returns -1 if the disk cannot be read. */
static int64_t read_number(const char *path, off_t offset)
{
    uint64_t number = 0;
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return -1;
    }
    const bool whole = pread(fd, &number, sizeof number, offset) == sizeof number;
    close(fd);
    return whole ? (int64_t)(le64toh(number) & INT64_MAX) : -1;
}

static struct btrfs_disks find_disks(const char *uuid, struct arena *arena)
{
    struct btrfs_disks disks = {.generation = -1};
    struct buf out = {0};
    const int status = RUN(&out, ERROR_IGNORED, "blkid", "--cache-file", "/dev/null", "--output", "device",
                           "--match-token", arena_printf(arena, "UUID=%s", uuid));
    char *rest = status == STATUS_OK ? out.data : NULL;
    for (const char *path; (path = strsep(&rest, "\n")) != NULL;) {
        const struct btrfs_disk disk = {arena_strdup(arena, path), read_number(path, GENERATION_OFFSET)};
        if (disk.generation < 0) {
            continue;
        }
        disks.items = arena_grow(arena, disks.items, disks.count, sizeof disk);
        disks.items[disks.count++] = disk;
        if (disk.generation > disks.generation) {
            disks.generation = disk.generation;
            disks.newest = disk.path;
        }
    }
    buf_free(&out);
    disks.wanted = disks.newest != NULL ? read_number(disks.newest, DISK_COUNT_OFFSET) : 0;
    return disks;
}

static bool host_is_booting(void)
{
    struct timespec uptime;
    return clock_gettime(CLOCK_BOOTTIME, &uptime) == 0 && uptime.tv_sec < BOOT_S;
}

static struct btrfs_disks await_disks(const char *uuid, struct arena *arena)
{
    struct btrfs_disks disks = find_disks(uuid, arena);
    for (int i = 0; i < SLOW_DISK_WAIT_S && (int64_t)disks.count < disks.wanted && host_is_booting(); i++) {
        sleep(1);
        disks = find_disks(uuid, arena);
    }
    return disks;
}

/* Tells the kernel which disks to use, which udev does not do on every host. Returns their number in *used. */
static int register_disks(const struct pool *pool, const struct btrfs_disks *disks, int64_t *used, struct error *err)
{
    *used = 0;
    /* The kernel forgets only the disks of file systems that are not mounted, and fails if it knows none. */
    for (const struct btrfs_disk *disk = disks->items; disk < disks->items + disks->count; disk++) {
        (void)RUN(NULL, ERROR_IGNORED, "btrfs", "device", "scan", "--forget", disk->path);
    }
    for (const struct btrfs_disk *disk = disks->items; disk < disks->items + disks->count; disk++) {
        if (disk->generation < disks->generation - CRASH_LAG) {
            log_warn("pool.mirror", "pool=%s disk=%s text=\"it has missed writes, and is not used\"", pool->spec->name,
                     disk->path);
        } else if (RUN(NULL, err, "btrfs", "device", "scan", disk->path) != STATUS_OK) {
            return (int)err->code;
        } else {
            ++*used;
        }
    }
    return STATUS_OK;
}

/* ---- the generation of the last mount ---- */

static const char *record_path(const struct pool *pool, const char *uuid, struct arena *arena)
{
    return arena_printf(arena, "%s/disks/%s.generation", pool->host->state_dir, uuid);
}

static int check_not_outdated(const struct pool *pool, const struct btrfs_disks *disks, const char *record,
                              struct error *err)
{
    struct buf text = {0};
    int64_t last = 0;
    const bool is_known = file_read(record, RECORD_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.data != NULL &&
                          parse_i64(text.data, 0, INT64_MAX, &last) == 0;
    buf_free(&text);
    if (!is_known || disks->generation >= last) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_NOT_FOUND,
                     "Storage pool \"%s\" is not available on this member: its disk %.64s has missed writes, and the "
                     "disk that has them is missing. Connect that disk, or remove %s to accept the older data",
                     pool->spec->name, disks->newest, record);
}

/* Commits so often that a disk which is not mounted now is more than CRASH_LAG behind. */
static int advance_generation(const char *folder, struct error *err)
{
    int status = STATUS_OK;
    const int fd = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    for (int i = 0; status == STATUS_OK && i <= 2 * CRASH_LAG; i++) {
        if (fd < 0 || futimens(fd, NULL) != 0 || syncfs(fd) != 0) {
            status = error_errno(err, errno, "Failed to write to %s", folder);
        }
    }
    if (fd >= 0) {
        close(fd);
    }
    return status;
}

/* A full or read-only pool must still be mounted, so that its files can be deleted or rescued. */
static void record_mount(const struct pool *pool, const struct btrfs_disks *disks, const char *record,
                         struct arena *arena)
{
    struct error why = ERROR_INIT;
    int status = advance_generation(pool->folder, &why);
    const int64_t generation = read_number(disks->newest, GENERATION_OFFSET);
    const char *text = arena_printf(arena, "%" PRId64, generation - CRASH_LAG);
    if (status == STATUS_OK) {
        status = dir_make(arena_printf(arena, "%s/disks", pool->host->state_dir), 0700, &why);
    }
    if (status != STATUS_OK || file_write_atomic(record, text, strlen(text), 0600, &why) != STATUS_OK) {
        log_warn("pool.mirror", "pool=%s text=\"%s\"", pool->spec->name, why.text);
    }
}

/* ---- mounting ---- */

static int mount_disk(const struct pool *pool, const char *disk, const char *options, struct error *err)
{
    if (RUN(NULL, err, "mount", "-t", "btrfs", "-o", options, disk, pool->folder) != STATUS_OK) {
        return error_prefix(err, "Failed to mount storage pool \"%s\"", pool->spec->name);
    }
    return STATUS_OK;
}

/* Until its creation has ended, a pool's source names devices. Those may have been refused for what they hold. */
static bool is_own_file_system(const struct pool *pool, const char *uuid)
{
    const char *source = pools__key(pool->spec, "source");
    struct mirror_source mirror;
    if (source_is_mirror(source)) {
        return mirror_source_parse(source, &mirror, ERROR_IGNORED) == STATUS_OK &&
               is_own_mirror(pool->spec->name, &mirror);
    }
    if (str_eq(source, uuid)) {
        return true;
    }
    AUTO(free_memory) char *label = disks__property(source, "LABEL");
    return str_eq(label, pool->spec->name);
}

int btrfs_mount_disks(const struct pool *pool, const char *uuid, const char *options, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (!is_own_file_system(pool, uuid)) {
        return disks__missing(pool, "file system on", pools__key(pool->spec, "source"), err);
    }
    const struct btrfs_disks disks = await_disks(uuid, &arena);
    const char *record = record_path(pool, uuid, &arena);
    int64_t used = 0;
    if (disks.newest == NULL) {
        return disks__missing(pool, "device", uuid, err);
    }
    if (disks.wanted == 1) {
        return mount_disk(pool, disks.count == 1 ? disks.newest : arena_printf(&arena, "UUID=%s", uuid), options, err);
    }
    if (check_not_outdated(pool, &disks, record, err) != STATUS_OK ||
        register_disks(pool, &disks, &used, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *all_options = used < disks.wanted ? arena_printf(&arena, "degraded,%s", options) : options;
    if (mount_disk(pool, disks.newest, all_options, err) != STATUS_OK) {
        return (int)err->code;
    }
    record_mount(pool, &disks, record, &arena);
    return STATUS_OK;
}

/* ---- the devices of a mounted file system ---- */

uint64_t btrfs_identify(int directory, char uuid[FILE_SYSTEM_ID_SIZE])
{
    struct btrfs_ioctl_fs_info_args info = {0};
    char hex[UUID_DIGITS_SIZE];
    if (ioctl(directory, BTRFS_IOC_FS_INFO, &info) < 0) {
        return 0;
    }
    hex_encode(info.fsid, sizeof info.fsid, hex);
    snprintf(uuid, FILE_SYSTEM_ID_SIZE, "%.8s-%.4s-%.4s-%.4s-%.12s", hex, hex + 8, hex + 12, hex + 16, hex + 20);
    return info.max_id;
}

/* When udev registers a disk that was missing at the mount, the kernel shows its path and clears `missing`, but does
 * not open it. A device that is open without `writeable` is a seed, or belongs to a read-only mount. */
bool btrfs_uses_device(int directory, uint64_t id, const char *path)
{
    char uuid[FILE_SYSTEM_ID_SIZE] = "";
    struct stat file;
    struct statvfs fs;
    (void)btrfs_identify(directory, uuid); /* without it, only the path is known */
    if (path[0] != '/' || sysfs_number("", 0, "/sys/fs/btrfs/%s/devinfo/%" PRIu64 "/missing", uuid, id) != 0) {
        return false;
    }
    if (sysfs_number("", 1, "/sys/fs/btrfs/%s/devinfo/%" PRIu64 "/writeable", uuid, id) != 0) {
        return true;
    }
    if (stat(path, &file) != 0) { /* it may not exist in this mount namespace */
        return fstatvfs(directory, &fs) == 0 && (fs.f_flag & ST_RDONLY) != 0;
    }
    AUTO(free_memory) char *name = sysfs_link("", "/sys/dev/block/%u:%u", major(file.st_rdev), minor(file.st_rdev));
    return !str_empty(name) && sysfs_exists("", "/sys/fs/btrfs/%s/devices/%s", uuid, name);
}

/* ---- space ---- */

/* Returns whether there are chunks of mirrored data. */
static bool add_chunks(int directory, struct btrfs_mirror_space *out)
{
    AUTO(free_memory)
    struct btrfs_ioctl_space_args *args = xcalloc(1, sizeof *args + SPACES_MAX * sizeof *args->spaces);
    bool is_mirror = false;
    args->space_slots = SPACES_MAX;
    const uint64_t count = ioctl(directory, BTRFS_IOC_SPACE_INFO, args) == 0 ? args->total_spaces : 0;
    for (uint64_t i = 0; i < count && i < SPACES_MAX; i++) {
        const struct btrfs_ioctl_space_info *space = &args->spaces[i];
        out->used_bytes += (int64_t)space->used_bytes;
        if ((space->flags & BTRFS_BLOCK_GROUP_DATA) != 0) {
            const bool is_mirrored = (space->flags & BTRFS_BLOCK_GROUP_RAID1) != 0;
            out->available_bytes += (int64_t)(space->total_bytes - space->used_bytes);
            out->is_degraded = out->is_degraded || (!is_mirrored && space->total_bytes > 0);
            is_mirror = is_mirror || is_mirrored;
        }
    }
    return is_mirror;
}

bool btrfs_mirror_read_space(int directory, struct btrfs_mirror_space *out)
{
    struct btrfs_ioctl_fs_info_args fs = {0};
    size_t disks = 0;
    *out = (struct btrfs_mirror_space){.disk_bytes = INT64_MAX, .unallocated_bytes = INT64_MAX};
    if (ioctl(directory, BTRFS_IOC_FS_INFO, &fs) != 0 || !add_chunks(directory, out)) {
        return false;
    }
    for (uint64_t id = 1; id <= fs.max_id; id++) {
        struct btrfs_ioctl_dev_info_args disk = {.devid = id};
        if (ioctl(directory, BTRFS_IOC_DEV_INFO, &disk) != 0) {
            continue; /* removed devices leave gaps */
        }
        disks++;
        if (!btrfs_uses_device(directory, id, (const char *)disk.path)) {
            out->is_degraded = true;
            continue;
        }
        out->disk_bytes = MIN(out->disk_bytes, (int64_t)disk.total_bytes);
        out->unallocated_bytes = MIN(out->unallocated_bytes, (int64_t)(disk.total_bytes - disk.bytes_used));
    }
    if (disks != MIRROR_DISKS || out->disk_bytes == INT64_MAX) {
        return false;
    }
    out->available_bytes += out->unallocated_bytes;
    return true;
}

/* statfs(2) halves all figures of a mirror, also those of the chunks that have one copy. */
int btrfs_measure_space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err)
{
    AUTO(close_descriptor) const int fd = open(pool->folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    struct btrfs_mirror_space mirror;
    struct statvfs fs;
    if (fd < 0 || fstatvfs(fd, &fs) != 0) {
        return error_errno(err, errno, "Failed to inspect storage pool \"%s\"", pool->spec->name);
    }
    *used = (int64_t)((fs.f_blocks - fs.f_bfree) * fs.f_frsize);
    *total = *used + (int64_t)(fs.f_bavail * fs.f_frsize);
    if (btrfs_mirror_read_space(fd, &mirror) && mirror.is_degraded) {
        *used = mirror.used_bytes;
        *total = *used + (fs.f_bavail > 0 ? mirror.available_bytes : 0); /* 0 also if metadata has no space */
    }
    return STATUS_OK;
}
