/* See xfs_reserve.h. The kernel refills the reserve from the next blocks that become free, and at each mount. */
#include "xfs_reserve.h"

#include "path_lock.h"
#include "proto/core/cleanup.h"
#include "proto/core/core.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <unistd.h>

/* The kernel's headers do not export this interface. */
struct reserve {
    uint64_t blocks, available;
};
#define SET_RESERVE _IOWR('X', 114, struct reserve)
#define GET_RESERVE _IOR('X', 115, struct reserve)
#define LOCK_NAME "the reserves of XFS"

enum {
    STEP_BLOCKS = 256,
    BLOCKS_KEPT = 1024,
    KERNEL_DIVISOR = 20, /* the kernel's own reserve is this part of the file system, */
    KERNEL_BLOCKS_MAX = 8192,
    RESERVE_DIVISOR = 100, /* and that of a large pool this part */
    RESERVE_BYTES_MAX = 1 << 30,
};

static struct xfs_loan *loans; /* protected by LOCK_NAME */

/* An instance that keeps writing may take the blocks of a step first. */
static int rename_with_reserve(int directory, const char *from, const char *to)
{
    struct reserve original = {0};
    if (ioctl(directory, GET_RESERVE, &original) < 0) {
        return ENOSPC;
    }
    int failure = ENOSPC;
    for (uint64_t left = original.available; failure == ENOSPC && left >= BLOCKS_KEPT + STEP_BLOCKS;) {
        left -= STEP_BLOCKS;
        if (ioctl(directory, SET_RESERVE, &(struct reserve){.blocks = left}) < 0) {
            break;
        }
        failure = rename(from, to) == 0 ? 0 : errno;
    }
    if (ioctl(directory, SET_RESERVE, &original) < 0) {
        log_warn("pool.reserve", "path=%s errno=%d", from, errno);
    }
    return failure;
}

int xfs_reserve__rename(const char *from, const char *to)
{
    const int failure = rename(from, to) == 0 ? 0 : errno;
    AUTO(close_descriptor) const int fd = failure == ENOSPC ? open(from, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    struct statfs fs;
    if (fd < 0 || fstatfs(fd, &fs) < 0 || fs.f_type != XFS_SUPER_MAGIC) {
        return failure;
    }
    struct path_lock lock; /* another thread would take the lowered reserve for the original one */
    path_lock__take(&lock, LOCK_NAME);
    const int result = rename_with_reserve(fd, from, to);
    path_lock__release(&lock);
    return result;
}

/* ---- loans ---- */

/* Half of the largest reserve holds the inodes and directories of a clone with half a million files. */
static uint64_t full_blocks(int directory)
{
    struct statfs fs;
    if (fstatfs(directory, &fs) < 0 || fs.f_type != XFS_SUPER_MAGIC) {
        return 0;
    }
    return MAX(MIN(fs.f_blocks / KERNEL_DIVISOR, (uint64_t)KERNEL_BLOCKS_MAX),
               MIN(fs.f_blocks / RESERVE_DIVISOR, RESERVE_BYTES_MAX / (uint64_t)fs.f_bsize));
}

static bool is_lent(int directory)
{
    struct stat info;
    const struct xfs_loan *loan = fstat(directory, &info) == 0 ? loans : NULL;
    while (loan != NULL && loan->device != info.st_dev) {
        loan = loan->next;
    }
    return loan != NULL;
}

static void refill(int directory)
{
    struct reserve now = {0};
    const uint64_t blocks = full_blocks(directory);
    if (!is_lent(directory) && ioctl(directory, GET_RESERVE, &now) == 0 && now.blocks < blocks &&
        ioctl(directory, SET_RESERVE, &(struct reserve){.blocks = blocks}) < 0 && errno != ENOSPC) {
        log_warn("pool.reserve", "errno=%d", errno);
    }
}

void xfs_reserve__fill(const char *pool)
{
    AUTO(close_descriptor) const int directory = open(pool, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    struct path_lock lock;
    path_lock__take(&lock, LOCK_NAME);
    refill(directory);
    path_lock__release(&lock);
}

static bool lower_by_half(int directory)
{
    struct reserve now = {0};
    const uint64_t kept = full_blocks(directory) / 2;
    return kept >= BLOCKS_KEPT && ioctl(directory, GET_RESERVE, &now) == 0 && now.available > kept &&
           ioctl(directory, SET_RESERVE, &(struct reserve){.blocks = kept}) == 0;
}

bool xfs_reserve__lend(const char *pool, struct xfs_loan *loan)
{
    struct stat info;
    struct path_lock lock;
    const int directory = open(pool, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (directory < 0) {
        return false;
    }
    path_lock__take(&lock, LOCK_NAME);
    const bool lends = fstat(directory, &info) == 0 && (is_lent(directory) || lower_by_half(directory));
    if (lends) {
        *loan = (struct xfs_loan){.next = loans, .directory = directory, .device = info.st_dev};
        loans = loan;
    } else {
        close(directory);
    }
    path_lock__release(&lock);
    return lends;
}

void xfs_reserve__recall(struct xfs_loan *loan)
{
    struct path_lock lock;
    path_lock__take(&lock, LOCK_NAME);
    struct xfs_loan **at = &loans;
    while (*at != loan) {
        at = &(*at)->next;
    }
    *at = loan->next;
    refill(loan->directory);
    path_lock__release(&lock);
    close(loan->directory);
}

bool xfs_reserve__is_lent(const char *path)
{
    AUTO(close_descriptor) const int directory = open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    struct path_lock lock;
    path_lock__take(&lock, LOCK_NAME);
    const bool lent = is_lent(directory);
    path_lock__release(&lock);
    return lent;
}
