/* btrfs: its devices, their error counters, and whether all data is mirrored. The kernel has all of that in memory, so
 * no disk is read. See inspection.h. */
#include "inspection.h"

#include "scrub.h"
#include "server/agent/storage/drivers/mirrors.h"
#include "server/agent/system/sysfs.h"
#include "server/model/advice.h"
#include "server/model/storage/pool_fill.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <linux/btrfs.h>
#include <linux/btrfs_tree.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/param.h>
#include <unistd.h>

enum {
    SPACES_MAX = 32,    /* three types of chunks, in nine profiles */
    REPLACEMENT_ID = 0, /* of the new device while `btrfs replace` runs */
    /* A chunk has at most 1 GiB, or a fifth of a disk. These shares apply to small disks. */
    CHUNK_BYTES_MAX = 1 << 30,
    WORKSPACE_CHUNKS = 2, /* the unallocated space that a replacement and its balance need */
    WORKSPACE_DIVISOR = 8,
    FREE_CHUNKS = 4, /* the free space with which a short balance makes that much */
    FREE_DIVISOR = 3,
};

static const struct profile {
    const char *name;
    uint64_t flag;
    int tolerance; /* the number of devices that it can lose */
} profiles[] = {{"raid1c4", BTRFS_BLOCK_GROUP_RAID1C4, 3},
                {"raid1c3", BTRFS_BLOCK_GROUP_RAID1C3, 2},
                {"raid6", BTRFS_BLOCK_GROUP_RAID6, 2},
                {"raid10", BTRFS_BLOCK_GROUP_RAID10, 1},
                {"raid5", BTRFS_BLOCK_GROUP_RAID5, 1},
                {"raid1", BTRFS_BLOCK_GROUP_RAID1, 1},
                {"single", UINT64_MAX, 0}};

struct file_system {
    int fd;
    char uuid[FILE_SYSTEM_ID_SIZE];
    const char *mount_point, *word;        /* the second for a shell */
    json_t *blocks;                        /* the names of its block devices */
    const struct profile *data, *metadata; /* the best of each in use */
    bool is_partly_mirrored, is_replacing, is_scrubbing;
    uint64_t *absent_ids; /* of the devices that are missing or have missed writes */
    int absent;
    int missing;
    uint64_t read_faults; /* of the others */
};

/* ---- profiles ---- */

static const struct profile *profile_of(uint64_t flags)
{
    const struct profile *profile = profiles;
    while ((flags & profile->flag) == 0) {
        profile++;
    }
    return profile;
}

/* What is written while a mirror lacks a disk has one copy, even after the disk has been replaced. */
static void read_profiles(struct file_system *fs, struct arena *arena)
{
    struct btrfs_ioctl_space_args *args = arena_alloc(arena, sizeof *args + SPACES_MAX * sizeof *args->spaces);
    bool has_single_data = false, has_single_metadata = false;
    args->space_slots = SPACES_MAX;
    fs->data = fs->metadata = profile_of(BTRFS_BLOCK_GROUP_DATA);
    const uint64_t count = ioctl(fs->fd, BTRFS_IOC_SPACE_INFO, args) == 0 ? args->total_spaces : 0;
    for (uint64_t i = 0; i < count && i < SPACES_MAX; i++) {
        const struct btrfs_ioctl_space_info *space = &args->spaces[i];
        if ((space->flags & BTRFS_SPACE_INFO_GLOBAL_RSV) != 0 || (space->flags & BTRFS_BLOCK_GROUP_TYPE_MASK) == 0) {
            continue;
        }
        const bool is_data = (space->flags & BTRFS_BLOCK_GROUP_DATA) != 0;
        const struct profile *profile = profile_of(space->flags), **best = is_data ? &fs->data : &fs->metadata;
        *best = profile->tolerance > (*best)->tolerance ? profile : *best;
        *(is_data ? &has_single_data : &has_single_metadata) |= profile->tolerance == 0 && space->used_bytes > 0;
    }
    fs->is_partly_mirrored =
        fs->data->tolerance > 0 && (has_single_data || (has_single_metadata && fs->metadata->tolerance > 0));
}

/* ---- advice ---- */

struct workspace_advice {
    const char *before, *after; /* "", or sentences around the commands of a replacement */
};

static const char *balance_command(const struct file_system *fs, struct arena *arena)
{
    return arena_printf(arena, "\"btrfs balance start -dconvert=%s,soft -mconvert=%s,soft %s\"", fs->data->name,
                        fs->metadata->tolerance > 0 ? fs->metadata->name : fs->data->name, fs->word);
}

static const char *reset_commands(const struct file_system *fs, struct arena *arena)
{
    return arena_printf(arena, "\"btrfs scrub start -B %s\" and \"btrfs device stats -z %s\"", fs->word, fs->word);
}

/* A replacement fails unless it can allocate chunks, and a mirror without a disk allocates them fast. The balance
 * empties the newest chunks. It leaves the oldest, which shows that the file system is meant to be a mirror. It cannot
 * split an extent, so no amount of free space is certain to suffice. Adding the new disk first fails more often. */
static struct workspace_advice advise_on_workspace(const struct file_system *fs, struct arena *arena)
{
    struct workspace_advice advice = {"", ""};
    struct btrfs_mirror_space space;
    if (!btrfs_mirror_read_space(fs->fd, &space)) {
        return advice;
    }
    const int64_t workspace = MIN((int64_t)WORKSPACE_CHUNKS * CHUNK_BYTES_MAX, space.disk_bytes / WORKSPACE_DIVISOR);
    const char *needed =
        pool_fill_size_text(MIN((int64_t)FREE_CHUNKS * CHUNK_BYTES_MAX, space.disk_bytes / FREE_DIVISOR), arena);
    if (space.unallocated_bytes < workspace) {
        advice.before = arena_printf(arena,
                                     "btrfs has allocated all its space, so it cannot replace a disk yet. Move or "
                                     "delete data until %s are free, and run \"btrfs balance start -dlimit=3 %s\". "
                                     "If that fails for lack of space, move or delete more, and repeat it. ",
                                     needed, fs->word);
    } else if (space.is_degraded) {
        advice.after = arena_printf(
            arena, " Do it soon: if more data is written, you may have to make %s free before it works.", needed);
    }
    return advice;
}

static const char *advise_replacement(const struct file_system *fs, uint64_t id, struct arena *arena)
{
    if (fs->is_replacing) {
        return arena_printf(arena, "Wait for the end of the copy; \"btrfs replace status -1 %s\" shows its progress.",
                            fs->word);
    }
    const struct workspace_advice workspace = advise_on_workspace(fs, arena);
    return arena_printf(arena,
                        "%sConnect a new disk; if it was used before, erase it with \"wipefs --all NEW-DISK\". Run "
                        "\"btrfs replace start -B -r %" PRIu64 " NEW-DISK %s\", and then %s%s%s.%s",
                        workspace.before, id, fs->word, fs->data->tolerance > 0 ? balance_command(fs, arena) : "",
                        fs->data->tolerance > 0 ? ", " : "", reset_commands(fs, arena), workspace.after);
}

/* ---- devices ---- */

/* Returns the block device of a present device, or NULL. Its path may not exist in this mount namespace. */
static const char *find_block(const struct inspection *in, const struct file_system *fs, const char *path,
                              bool *has_vanished)
{
    const char *name = block_of_path(in, path);
    *has_vanished = false;
    for (size_t i = 0; i < json_array_size(fs->blocks); i++) {
        const char *block = json_string_value(json_array_get(fs->blocks, i));
        if (!block_exists(in, block)) {
            *has_vanished = true;
        } else if (str_eq(block, name) || (json_array_size(fs->blocks) == 1)) {
            *has_vanished = false;
            return arena_strdup(in->arena, block);
        }
    }
    return NULL;
}

static void read_counters(const struct file_system *fs, uint64_t id, StorageDevice *device)
{
    struct btrfs_ioctl_get_dev_stats stats = {.devid = id, .nr_items = BTRFS_DEV_STAT_VALUES_MAX};
    if (ioctl(fs->fd, BTRFS_IOC_GET_DEV_STATS, &stats) < 0) {
        device_set_state(device, DEVICE_UNCHECKED, "is not checked: btrfs has no counters for it", "");
        return;
    }
    device->read_errors = stats.values[BTRFS_DEV_STAT_READ_ERRS];
    device->write_errors = stats.values[BTRFS_DEV_STAT_WRITE_ERRS] + stats.values[BTRFS_DEV_STAT_FLUSH_ERRS];
    device->checksum_errors =
        stats.values[BTRFS_DEV_STAT_CORRUPTION_ERRS] + stats.values[BTRFS_DEV_STAT_GENERATION_ERRS];
}

static void add_absent(struct file_system *fs, uint64_t id, struct arena *arena)
{
    fs->absent_ids = arena_grow(arena, fs->absent_ids, (size_t)fs->absent, sizeof id);
    fs->absent_ids[fs->absent++] = id;
}

/* A scrub cannot repair the files without checksums on a disk that has missed writes, so it needs a full copy. */
static void judge_errors(const struct inspection *in, struct file_system *fs, uint64_t id, const char *replacement,
                         StorageDevice *device)
{
    const char *errors = device_describe_errors(device, in->arena);
    const bool is_stale = device->write_errors > 0 && fs->data->tolerance > 0;
    if (errors == NULL) {
        return;
    }
    if (is_stale) {
        add_absent(fs, id, in->arena);
    } else {
        fs->read_faults += device->read_errors + device->checksum_errors;
    }
    const char *fix = replacement;
    if (str_empty(replacement)) {
        fix = arena_printf(in->arena, "Check the disk, its free space and the host's memory. Then run %s.",
                           reset_commands(fs, in->arena));
    } else if (!is_stale && !fs->is_replacing) {
        fix = arena_printf(in->arena, "%s To keep the disk, run only the last two commands.", replacement);
    }
    device_set_state(device, is_stale ? DEVICE_FAILED : DEVICE_FAULTY,
                     arena_printf(in->arena, "%s in the btrfs file system %s", errors, fs->mount_point), fix);
}

static void inspect_device(struct inspection *in, struct file_system *fs, const struct btrfs_ioctl_dev_info_args *info)
{
    const char *path = (const char *)info->path;
    const char *place = arena_printf(in->arena, "btrfs %s %" PRIu64, fs->uuid, (uint64_t)info->devid);
    const char *replacement = advise_replacement(fs, info->devid, in->arena);
    StorageDevice *device = inspection_add(in, "btrfs", fs->mount_point, path[0] == '/' ? path : "");
    bool has_vanished = false;
    const char *name = find_block(in, fs, path, &has_vanished);
    read_counters(fs, info->devid, device);
    if (has_vanished || !btrfs_uses_device(fs->fd, info->devid, path)) {
        const char *detail = arena_printf(in->arena, "is missing as device %" PRIu64 " of the btrfs file system %s",
                                          (uint64_t)info->devid, fs->mount_point);
        if (!has_vanished && block_of_path(in, path) != NULL) {
            detail =
                arena_printf(in->arena, "%s, which does not use it although it is connected again as %s", detail, path);
            replacement = arena_printf(in->arena, "%s If the disk is sound, it can be the new one.", replacement);
        }
        block_recall(in, place, device);
        device_set_state(device, DEVICE_MISSING, detail, fs->data->tolerance > 0 ? replacement : "");
        add_absent(fs, info->devid, in->arena);
        fs->missing++;
        return;
    }
    const char *file = name != NULL ? block_attribute(in, name, "loop/backing_file") : "";
    if (!str_empty(file) && json_array_size(fs->blocks) == 1 && fs->data->tolerance == 0) {
        replacement = ""; /* the file is not what fails */
        block_identify_file(in, file, device);
    } else {
        block_identify(in, name, device);
        block_remember(place, device);
    }
    judge_errors(in, fs, info->devid, replacement, device);
    inspect_block(in, name, replacement);
}

static void judge_data(struct inspection *in, const struct file_system *fs)
{
    char *operation = sysfs_text(in->root, "/sys/fs/btrfs/%s/exclusive_operation", fs->uuid);
    const bool is_busy = fs->is_replacing || !(str_empty(operation) || str_eq(operation, "none"));
    free(operation);
    const struct scrub_findings findings =
        scrub_inspect(in, &(struct scrub_subject){.uuid = fs->uuid,
                                                  .is_running = fs->is_scrubbing,
                                                  .is_ready = fs->missing == 0 && !is_busy,
                                                  .tolerance = fs->is_partly_mirrored ? 0 : fs->data->tolerance,
                                                  .absent = fs->absent_ids,
                                                  .absent_count = fs->absent,
                                                  .read_faults = fs->read_faults});
    const char *evidence = NULL;
    if (fs->missing > fs->data->tolerance) {
        inspection_add_damage(
            in, arena_printf(in->arena, "Too many disks are missing from the btrfs file system %s.", fs->mount_point),
            "If they were only disconnected, connect them and restart the host.");
    } else if (findings.has_lost_data) {
        evidence = "A scrub has found data that it cannot repair in";
    } else if (findings.has_read_faults) {
        evidence = "Data without a second copy could not be read in";
    }
    if (evidence != NULL) {
        inspection_add_damage(
            in, arena_printf(in->arena, "%s the btrfs file system %s.", evidence, fs->mount_point),
            arena_printf(in->arena,
                         "After a scrub, %s names the damaged files of volumes, and \"dmesg | grep "
                         "'BTRFS.*path'\" also others. When they are deleted or restored, also in snapshots, wait a "
                         "minute. Then have btrfs drop the deleted data with \"btrfs subvolume sync %s\" and \"btrfs "
                         "filesystem sync %s\", and run %s.",
                         ACTION(in->arena, DOCTOR)->text, fs->word, fs->word, reset_commands(fs, in->arena)));
        if (in->depth == 0) {
            btrfs_find_damaged_files(in, fs->fd, fs->blocks);
        }
    }
    if (fs->is_partly_mirrored && fs->absent == 0) {
        device_set_state(inspection_add(in, "btrfs", fs->mount_point, fs->mount_point), DEVICE_REBUILDING,
                         "has data that is not mirrored",
                         is_busy ? "Wait for the end of the running balance or replacement."
                                 : arena_printf(in->arena, "Run %s.", balance_command(fs, in->arena)));
    }
}

static void inspect_file_system(struct inspection *in, struct file_system *fs, uint64_t last_id)
{
    struct btrfs_ioctl_dev_info_args info = {.devid = REPLACEMENT_ID};
    fs->is_replacing = ioctl(fs->fd, BTRFS_IOC_DEV_INFO, &info) == 0;
    fs->blocks = sysfs_names(in->root, arena_printf(in->arena, "/sys/fs/btrfs/%s/devices", fs->uuid), "");
    read_profiles(fs, in->arena);
    for (uint64_t id = 1; id <= last_id; id++) {
        struct btrfs_ioctl_scrub_args scrub = {.devid = id};
        info = (struct btrfs_ioctl_dev_info_args){.devid = id};
        if (ioctl(fs->fd, BTRFS_IOC_DEV_INFO, &info) == 0) { /* removed devices leave gaps */
            fs->is_scrubbing |= !fs->is_replacing && ioctl(fs->fd, BTRFS_IOC_SCRUB_PROGRESS, &scrub) == 0;
            inspect_device(in, fs, &info);
        }
    }
    judge_data(in, fs);
    json_decref(fs->blocks);
}

void btrfs_inspect(struct inspection *in, const char *directory, const char *mount_point)
{
    struct file_system fs = {.fd = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC),
                             .mount_point = mount_point,
                             .word = inspection_word(in, mount_point)};
    const uint64_t last_id = fs.fd >= 0 ? btrfs_identify(fs.fd, fs.uuid) : 0;
    if (last_id == 0) {
        inspection_fail(in, "btrfs", mount_point, strerrordesc_np(errno));
    } else if (inspection_visit(in, arena_strdup(in->arena, fs.uuid))) {
        inspect_file_system(in, &fs, last_id);
    }
    if (fs.fd >= 0) {
        close(fs.fd);
    }
}
