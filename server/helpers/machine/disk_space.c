/* Pauses the guest before the pool of a watched disk is full. This is for NVMe drives, whose failed writes QEMU passes
 * to the guest instead of repeating them. */
#include "parts.h"
#include "server/helpers/common/command.h"
#include "spare_space.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#define PLENTY_BYTES (INT64_C(8) << 30) /* more than a host writes between two slow checks */

enum {
    FAST_MS = 50,
    SLOW_MS = 1000,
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

static void check_disks(uv_timer_t *timer)
{
    int64_t least = INT64_MAX;
    for (const struct watched_disk *disk = watch.disks; disk != NULL; disk = disk->next) {
        const int64_t spare = spare_space__measure(disk->fd);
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
