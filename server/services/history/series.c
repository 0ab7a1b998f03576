/* See series.h. The file is an array of slots for each tier. A slot's place follows from its time. */
#include "series.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <math.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { TIERS = 2, TIER_SLOTS = 1440 };
static const int64_t tier_step_s[TIERS] = {60, SERIES_KEPT_S / TIER_SLOTS};
static const float VALUE_MAX = 1e18F; /* fits int64_t */

struct slot {        /* in the host's byte order */
    uint32_t number; /* its start, in steps of the tier since 1970 */
    uint32_t count;  /* of measurements */
    float means[QUANTITIES];
};

int series_range_parse(const char *name, int64_t now_s, struct series_range *out, struct error *err)
{
    static const struct {
        const char *name;
        int64_t step_s;
        size_t steps;
    } ranges[] = {{"1h", 60, 60}, {"24h", 300, 288}, {"7d", 1800, 336}, {"30d", 7200, SERIES_STEPS_MAX}};
    for (size_t i = 0; i < countof(ranges); i++) {
        if (str_empty(name) || str_eq(name, ranges[i].name)) {
            const int64_t step_s = ranges[i].step_s, first = now_s / step_s + 1 - (int64_t)ranges[i].steps;
            *out = (struct series_range){first * step_s, step_s, ranges[i].steps};
            return STATUS_OK;
        }
    }
    return error_invalid(err, "range", "range: must be 1h, 24h, 7d or 30d");
}

static bool is_intact(const struct slot *slot, size_t index)
{
    for (size_t i = 0; i < QUANTITIES; i++) {
        if (isnan(slot->means[i]) || slot->means[i] < 0 || slot->means[i] > VALUE_MAX) {
            return false;
        }
    }
    return slot->count > 0 && slot->number % TIER_SLOTS == index;
}

static bool add_to_tier(int fd, size_t tier, int64_t now_s, const double values[QUANTITIES])
{
    const uint32_t number = (uint32_t)(now_s / tier_step_s[tier]);
    const size_t index = number % TIER_SLOTS;
    const off_t offset = (off_t)((tier * TIER_SLOTS + index) * sizeof(struct slot));
    struct slot slot = {0};
    if (pread(fd, &slot, sizeof slot, offset) != sizeof slot || slot.number != number || !is_intact(&slot, index)) {
        slot = (struct slot){.number = number};
    }
    slot.count++;
    for (size_t i = 0; i < QUANTITIES; i++) {
        slot.means[i] += (float)((values[i] - slot.means[i]) / slot.count);
    }
    errno = ENOSPC; /* the cause of a short write */
    return pwrite(fd, &slot, sizeof slot, offset) == sizeof slot;
}

int series_add(const char *path, int64_t now_s, const double values[QUANTITIES], struct error *err)
{
    const int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) {
        return error_errno(err, errno, "Failed to open %s", path);
    }
    int status = STATUS_OK;
    for (size_t tier = 0; tier < TIERS && status == STATUS_OK; tier++) {
        if (!add_to_tier(fd, tier, now_s, values)) {
            status = error_errno(err, errno, "Failed to write %s", path);
        }
    }
    close(fd);
    return status;
}

static void add_slot(const struct slot *slot, int64_t time_s, const struct series_range *range,
                     struct series_step *steps)
{
    const size_t at = (size_t)((time_s - range->start_s) / range->step_s);
    if (time_s < range->start_s || at >= range->steps) {
        return;
    }
    steps[at].weight += slot->count;
    for (size_t i = 0; i < QUANTITIES; i++) {
        steps[at].sums[i] += (double)slot->means[i] * slot->count;
    }
}

int series_read(const char *path, const struct series_range *range, struct series_step *steps, struct error *err)
{
    const size_t tier = range->step_s >= tier_step_s[1], bytes = TIER_SLOTS * sizeof(struct slot);
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to open %s", path);
    }
    struct slot *slots = xcalloc(TIER_SLOTS, sizeof *slots);
    const ssize_t length = pread(fd, slots, bytes, (off_t)(tier * bytes));
    const int status = length < 0 ? error_errno(err, errno, "Failed to read %s", path) : STATUS_OK;
    for (size_t i = 0; length > 0 && i < (size_t)length / sizeof *slots; i++) {
        if (is_intact(&slots[i], i)) {
            add_slot(&slots[i], slots[i].number * tier_step_s[tier], range, steps);
        }
    }
    free(slots);
    close(fd);
    return status;
}

struct series_file {
    const char *name;
    int64_t written_s;
};

static int newest_first(const void *left, const void *right)
{
    const struct series_file *a = left, *b = right;
    return (a->written_s < b->written_s) - (a->written_s > b->written_s);
}

void series_sweep(const char *directory, int64_t now_s, size_t files_max)
{
    DIR *listing = opendir(directory);
    if (listing == NULL) {
        return; /* nothing has been recorded */
    }
    struct arena arena;
    struct series_file *files = NULL;
    size_t count = 0;
    arena_init(&arena);
    for (const struct dirent *entry; (entry = readdir(listing)) != NULL;) {
        struct stat info;
        if (fstatat(dirfd(listing), entry->d_name, &info, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(info.st_mode)) {
            files = arena_grow(&arena, files, count, sizeof *files);
            files[count++] = (struct series_file){arena_strdup(&arena, entry->d_name), info.st_mtime};
        }
    }
    if (count > 1) {
        qsort(files, count, sizeof *files, newest_first);
    }
    for (size_t i = 0; i < count; i++) {
        if (i >= files_max || files[i].written_s < now_s - SERIES_KEPT_S) {
            unlinkat(dirfd(listing), files[i].name, 0); /* the next sweep tries again */
        }
    }
    arena_clear(&arena);
    closedir(listing);
}
