/* See unchanged.h. */
#include "unchanged.h"

#include "proto/core/core.h"
#include "proto/core/fnv.h"
#include "proto/core/time_units.h"
#include <fcntl.h>
#include <inttypes.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statfs.h>

enum {
    CLOCK_READS_MAX = 16,
    CLOCK_READ_NS_MAX = 20000, /* a longer reading was interrupted */
    PROC_FILE_BYTES_MAX = 4096,
    START_TIME_FIELD = 20,    /* of /proc/PID/stat, after the program's name */
    UNIQUE_MOUNT_ID = 0x4000, /* STATX_MNT_ID_UNIQUE; before Linux 6.8, the answer has an ID that may be reused */
    NUMBER_BYTES = 8,
};

int64_t unchanged_time_ns(struct timespec time)
{
    return (int64_t)((uint64_t)time.tv_sec * NS_PER_S + (uint64_t)time.tv_nsec);
}

static int64_t read_clock_ns(clockid_t clock)
{
    struct timespec now = {0};
    clock_gettime(clock, &now);
    return unchanged_time_ns(now);
}

int64_t unchanged_now_ns(void)
{
    return read_clock_ns(CLOCK_REALTIME_COARSE);
}

/* Returns false unless `hex` begins with 16 hexadecimal digits. */
static bool parse_number(const char *hex, uint64_t *out)
{
    char digits[2 * NUMBER_BYTES + 1];
    snprintf(digits, sizeof digits, "%.*s", 2 * NUMBER_BYTES, hex);
    *out = strtoull(digits, NULL, 16);
    return strspn(digits, "0123456789abcdef") == (size_t)2 * NUMBER_BYTES;
}

/* ---- the epoch ---- */

/* Both clocks are slewed alike, so only a step changes the difference between them. */
static void describe_clock(struct buf *facts)
{
    int64_t booted_ns = 0, took_ns = INT64_MAX;
    for (int i = 0; i < CLOCK_READS_MAX && took_ns > CLOCK_READ_NS_MAX; i++) {
        const int64_t before_ns = read_clock_ns(CLOCK_BOOTTIME);
        booted_ns = read_clock_ns(CLOCK_REALTIME) - before_ns;
        took_ns = read_clock_ns(CLOCK_BOOTTIME) - before_ns;
    }
    buf_printf(facts, " %" PRId64, booted_ns / NS_PER_S);
}

/* A crash can keep a file's new data and lose its new times. A host that is a container boots without its kernel, so
 * the start of the first process counts too. */
static bool describe_boot(struct buf *facts)
{
    struct buf boot = {0}, init = {0};
    const bool known =
        file_read("/proc/sys/kernel/random/boot_id", PROC_FILE_BYTES_MAX, &boot, ERROR_IGNORED) == STATUS_OK &&
        file_read("/proc/1/stat", PROC_FILE_BYTES_MAX, &init, ERROR_IGNORED) == STATUS_OK && boot.len > 0 &&
        init.len > 0;
    const char *field = known ? strrchr(init.data, ')') : NULL;
    for (int i = 0; i < START_TIME_FIELD && field != NULL; i++) {
        field = strchr(field + 1, ' ');
    }
    if (field != NULL) {
        buf_printf(facts, " %s %.*s", boot.data, (int)strcspn(field + 1, " "), field + 1);
    }
    buf_free(&boot);
    buf_free(&init);
    return field != NULL;
}

static bool describe_directory(const char *path, struct buf *facts)
{
    struct statx info = {0};
    if (statx(AT_FDCWD, path, 0, STATX_INO | STATX_BTIME | UNIQUE_MOUNT_ID, &info) < 0) {
        return false;
    }
    buf_printf(facts, " %llu %u:%u %llu %lld.%u", (unsigned long long)info.stx_mnt_id, info.stx_dev_major,
               info.stx_dev_minor, (unsigned long long)info.stx_ino, (long long)info.stx_btime.tv_sec,
               info.stx_btime.tv_nsec);
    return true;
}

/* These set the change time when a clean mapped page is written, and a flush cleans all pages. ZFS and tmpfs do not,
 * and the times of a network file system come from another clock. */
static bool has_exact_change_times(const struct statfs *fs)
{
    return fs->f_type == EXT4_SUPER_MAGIC || fs->f_type == XFS_SUPER_MAGIC || fs->f_type == BTRFS_SUPER_MAGIC;
}

bool unchanged_trusts_file(int fd)
{
    struct statfs fs;
    return fstatfs(fd, &fs) == 0 && has_exact_change_times(&fs);
}

/* A restored snapshot has the inodes and times of the volume that it replaces. On btrfs, it has another file system ID.
 * In other pools, it has another parent directory. */
struct unchanged_baseline unchanged_baseline_of(const char *directory, int64_t now_ns)
{
    struct unchanged_baseline baseline = {0};
    struct buf facts = {0};
    struct statfs fs;
    char *parent = xasprintf("%s/..", directory), hash[65];
    if (statfs(directory, &fs) == 0 && describe_boot(&facts) && describe_directory(directory, &facts) &&
        describe_directory(parent, &facts)) {
        describe_clock(&facts);
        buf_add(&facts, &fs.f_fsid, sizeof fs.f_fsid);
        sha256_hex(facts.data, facts.len, hash);
        parse_number(hash, &baseline.epoch);
        baseline.taken_ns = has_exact_change_times(&fs) ? now_ns : 0;
    }
    free(parent);
    buf_free(&facts);
    return baseline;
}

struct unchanged_baseline unchanged_baseline_of_volume(const char *volume)
{
    char *root = xasprintf("%s/rootfs", volume);
    const struct unchanged_baseline baseline = unchanged_baseline_of(root, unchanged_now_ns());
    free(root);
    return baseline;
}

/* ---- the rule ---- */

bool unchanged_continues(struct unchanged_baseline earlier, struct unchanged_baseline later)
{
    return earlier.taken_ns != 0 && earlier.epoch == later.epoch && earlier.taken_ns <= later.taken_ns;
}

bool unchanged_is_settled(struct unchanged_baseline baseline, struct timespec changed)
{
    return baseline.taken_ns != 0 &&
           unchanged_time_ns(changed) < baseline.taken_ns - (int64_t)UNCHANGED_SETTLE_S * NS_PER_S;
}

/* A time without a fraction may stand for any instant in its second. */
bool unchanged_predates(struct unchanged_baseline baseline, struct timespec changed)
{
    return baseline.taken_ns != 0 &&
           unchanged_time_ns(changed) + (changed.tv_nsec == 0 ? NS_PER_S : 0) < baseline.taken_ns;
}

/* FNV-1a. A file's turn must not depend on the other files, which come and go. */
bool unchanged_is_due(const char *path, uint64_t run)
{
    const uint64_t hash = fnv64(FNV64_BASIS, path, strlen(path));
    return (hash ^ (hash >> 32)) % UNCHANGED_TURNS == run % UNCHANGED_TURNS;
}

/* ---- as text ---- */

void unchanged_format(struct unchanged_baseline baseline, char out[UNCHANGED_TEXT_SIZE])
{
    snprintf(out, UNCHANGED_TEXT_SIZE, "%016" PRIx64 "%016" PRIx64, baseline.epoch, (uint64_t)baseline.taken_ns);
}

struct unchanged_baseline unchanged_parse(const char *text)
{
    uint64_t epoch = 0, taken_ns = 0;
    if (strlen(text) != (size_t)4 * NUMBER_BYTES || !parse_number(text, &epoch) ||
        !parse_number(text + (size_t)2 * NUMBER_BYTES, &taken_ns)) {
        return (struct unchanged_baseline){0};
    }
    return (struct unchanged_baseline){epoch, (int64_t)taken_ns};
}
