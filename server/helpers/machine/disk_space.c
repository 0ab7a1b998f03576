/* Pauses the guest before the file system of a watched disk is full. This is for NVMe drives, whose failed writes QEMU
 * passes to the guest instead of repeating them. The disks are on local file systems, so fstatfs() does not block. */
#include "parts.h"
#include "server/helpers/common/command.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#define PLENTY_BYTES (INT64_C(8) << 30) /* more than a host writes between two slow checks */

enum {
    MARGIN_BYTES = 256 << 20, /* likewise between two fast ones */
    MARGIN_DIVISOR = 32,      /* a small file system has this share as its margin */
    FAST_MS = 50,
    SLOW_MS = 1000,
    ZFS_MAGIC = 0x2fc12fc1,
};

struct watched_disk {
    struct watched_disk *next;
    char *id;
    int fd;
};

static struct {
    struct watched_disk *disks;
    uv_timer_t timer;
} watch;

/* Returns the available bytes beyond the margin. Without copy-on-write, only the disk's holes need space. */
static int64_t measure_spare(int fd)
{
    struct statfs fs;
    struct stat file;
    if (fstatfs(fd, &fs) < 0 || fstat(fd, &file) < 0) {
        return 0;
    }
    const int64_t available = (int64_t)fs.f_bavail * fs.f_bsize,
                  share = (int64_t)fs.f_blocks * fs.f_bsize / MARGIN_DIVISOR;
    const bool copies = fs.f_type == BTRFS_SUPER_MAGIC || fs.f_type == ZFS_MAGIC;
    const int64_t holes = copies ? INT64_MAX : file.st_size - file.st_blocks * S_BLKSIZE;
    const int64_t margin = share < MARGIN_BYTES ? share : MARGIN_BYTES;
    return available - (holes < margin ? holes : margin);
}

static void check_disks(uv_timer_t *timer)
{
    int64_t least = INT64_MAX;
    for (const struct watched_disk *disk = watch.disks; disk != NULL; disk = disk->next) {
        const int64_t spare = measure_spare(disk->fd);
        least = spare < least ? spare : least;
    }
    /* Without disks, the checks go on until a guest that was paused for them runs again. */
    if (power__follow_space(least < 0) || watch.disks != NULL) {
        uv_timer_start(&watch.timer, check_disks, least < PLENTY_BYTES ? FAST_MS : SLOW_MS, 0);
    }
}

static void forget_disk(struct watched_disk **at)
{
    struct watched_disk *disk = *at;
    *at = disk->next;
    close(disk->fd);
    free(disk->id);
    free(disk);
}

/* {"id"} with the disk's descriptor; without one, the disk is no longer watched. */
static void handle_watch_space(struct request *request)
{
    const char *id = helper__text(request->in.body, "id");
    struct watched_disk **at = &watch.disks;
    while (*at != NULL && !str_eq((*at)->id, id)) {
        at = &(*at)->next;
    }
    if (*at != NULL) {
        forget_disk(at);
    }
    if (request->in.fd_count > 0) {
        const int fd = fcntl(request->in.fds[0], F_DUPFD_CLOEXEC, 0);
        if (fd < 0) {
            struct error err = ERROR_INIT;
            error_errno(&err, errno, "Failed to watch the disk");
            request_fail(request, &err);
            return;
        }
        struct watched_disk *disk = xmalloc(sizeof *disk);
        *disk = (struct watched_disk){watch.disks, xstrdup(id), fd};
        watch.disks = disk;
    }
    check_disks(&watch.timer);
    request_answer(request, NULL);
}

static int start(struct supervisor *supervisor, struct error *err)
{
    uv_timer_init(supervisor->loop, &watch.timer);
    return STATUS_OK;
}

static void on_event(struct supervisor *supervisor, const char *name, const json_t *data)
{
    if (str_eq(name, "RESUME")) {
        check_disks(&watch.timer);
    }
}

/* The daemon may unmount the volumes as soon as QEMU has exited. */
static void stop(struct supervisor *supervisor)
{
    while (watch.disks != NULL) {
        forget_disk(&watch.disks);
    }
}

static const struct supervisor_command commands[] = {{"watch-space", handle_watch_space}, {NULL, NULL}};

const struct supervisor_module disk_space_module = {
    .commands = commands, .start = start, .event = on_event, .stop = stop};
