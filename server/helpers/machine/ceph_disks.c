/* See ceph_disks.h. QEMU's writes leave no trace in the volume, so a stand-in gets a new modification time whenever
 * the guest begins to run. Saved state recognizes its disks by that time. */
#include "ceph_disks.h"

#include "ceph_sockets.h"
#include "server/helpers/common/command.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

struct held_disk {
    struct held_disk *next;
    char *id;
    int stand_in;
};

static struct {
    struct held_disk *disks;
    struct port_ranges ports; /* of all disks since the last moment without any */
    bool has_sockets;
} held;

struct touch {
    uv_work_t work;
    int stand_in;
};

static void set_time(uv_work_t *work)
{
    const struct touch *touch = work->data;
    futimens(touch->stand_in, NULL); /* fails only in a volume that has become unusable */
    close(touch->stand_in);
}

static void end_touch(uv_work_t *work, int status)
{
    free(work->data);
}

/* The volume's file system blocks while Ceph is unreachable. */
static void touch_disk(uv_loop_t *loop, const struct held_disk *disk)
{
    struct touch *touch = xmalloc(sizeof *touch);
    *touch = (struct touch){.work.data = touch, .stand_in = fcntl(disk->stand_in, F_DUPFD_CLOEXEC, 0)};
    if (touch->stand_in < 0) {
        futimens(disk->stand_in, NULL);
        free(touch);
        return;
    }
    const int queued = uv_queue_work(loop, &touch->work, set_time, end_touch);
    covey_assert(queued == 0);
}

static void release_disk(struct held_disk **at)
{
    struct held_disk *disk = *at;
    *at = disk->next;
    close(disk->stand_in);
    free(disk->id);
    free(disk);
    if (held.disks == NULL) {
        held.ports.count = 0;
        ceph_sockets__allow(&held.ports);
    }
}

static int add_ports(const json_t *ranges, struct error *err)
{
    for (size_t i = 0; i < json_array_size(ranges); i++) {
        const struct port_range range = {(uint16_t)helper__number(json_array_get(ranges, i), "first", 0),
                                         (uint16_t)helper__number(json_array_get(ranges, i), "last", 0)};
        size_t at = 0;
        while (at < held.ports.count && memcmp(&held.ports.items[at], &range, sizeof range) != 0) {
            at++;
        }
        if (at == CEPH_PORT_RANGES_MAX) {
            return error_set(err, STATUS_RESOURCE_EXHAUSTED, "A machine can reach at most %d ranges of Ceph's ports",
                             CEPH_PORT_RANGES_MAX);
        }
        held.ports.items[at] = range;
        held.ports.count += at == held.ports.count;
    }
    return STATUS_OK;
}

/* {"id", "ports": [{"first", "last"}]} with the locked stand-in. UNIMPLEMENTED if QEMU cannot get sockets. */
static void handle_hold_disk(struct request *request)
{
    struct error err = ERROR_INIT;
    if (!held.has_sockets) {
        error_set(&err, STATUS_UNIMPLEMENTED, "This host does not let the supervisor create QEMU's sockets");
    } else if (request->in.fd_count != 1) {
        error_set(&err, STATUS_INVALID_ARGUMENT, "The request lacks the descriptor of the disk");
    }
    if (err.code != STATUS_OK || add_ports(json_object_get(request->in.body, "ports"), &err) != STATUS_OK) {
        request_fail(request, &err);
        return;
    }
    struct held_disk *disk = xmalloc(sizeof *disk);
    *disk = (struct held_disk){held.disks, xstrdup(helper__text(request->in.body, "id")), request->in.fds[0]};
    request->in.fds[0] = -1;
    held.disks = disk;
    ceph_sockets__allow(&held.ports);
    if (supervisor_guest_runs()) {
        touch_disk(request->supervisor->loop, disk);
    }
    request_answer(request, NULL);
}

/* {"id"}; succeeds if no such disk is held. */
static void handle_release_disk(struct request *request)
{
    struct held_disk **at = &held.disks;
    while (*at != NULL && !str_eq((*at)->id, helper__text(request->in.body, "id"))) {
        at = &(*at)->next;
    }
    if (*at != NULL) {
        release_disk(at);
    }
    request_answer(request, NULL);
}

static int start(struct supervisor *supervisor, struct error *err)
{
    held.has_sockets = ceph_sockets__start(supervisor->loop);
    return STATUS_OK;
}

static void on_event(struct supervisor *supervisor, const char *name, const json_t *data)
{
    for (const struct held_disk *disk = held.disks; disk != NULL && str_eq(name, "RESUME"); disk = disk->next) {
        touch_disk(supervisor->loop, disk);
    }
}

static void stop(struct supervisor *supervisor)
{
    while (held.disks != NULL) {
        release_disk(&held.disks);
    }
}

static const struct supervisor_command commands[] = {
    {"hold-disk", handle_hold_disk}, {"release-disk", handle_release_disk}, {NULL, NULL}};

const struct supervisor_module ceph_disks_module = {
    .commands = commands, .start = start, .event = on_event, .stop = stop};
