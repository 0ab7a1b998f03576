/* Finds the container of a process by comparing its PID namespace with those of the running containers' init
 * processes. A virtual machine connects through its supervisor. Runs on the instance's member, and reads only /proc. */
#include "guest.h"
#include "proto/core/proc.h"
#include "server/agent/registry/statuses.h"
#include "server/core/base/daemon.h"
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

enum { UID_MAP_BYTES_MAX = 64 << 10 };

static bool shares_user_namespace(int64_t pid)
{
    char path[64];
    struct stat own, other;
    snprintf(path, sizeof path, "/proc/%" PRId64 "/ns/user", pid);
    return stat("/proc/self/ns/user", &own) == 0 && stat(path, &other) == 0 && own.st_ino == other.st_ino;
}

static bool is_root_of(int64_t pid, uint32_t uid)
{
    /* A privileged container. If this host is itself a container, its map would show the outer host's UIDs. */
    if (shares_user_namespace(pid)) {
        return uid == 0;
    }
    char path[64];
    struct buf map = {0};
    uint32_t root = 0;
    snprintf(path, sizeof path, "/proc/%" PRId64 "/uid_map", pid);
    bool known = file_read(path, UID_MAP_BYTES_MAX, &map, ERROR_IGNORED) == STATUS_OK && map.len > 0 &&
                 guest_root_uid(map.data, &root);
    buf_free(&map);
    return known && root == uid;
}

static bool has_namespace(int64_t pid, uint64_t wanted)
{
    char path[64];
    struct stat st;
    snprintf(path, sizeof path, "/proc/%" PRId64 "/ns/pid", pid);
    return pid > 0 && stat(path, &st) == 0 && st.st_ino == wanted;
}

/* The watched process of a machine is QEMU, which its supervisor has started. */
static bool supervises(const Covey__Internal__V1__FindGuestRequest *request,
                       const Covey__Internal__V1__InstanceStatus *instance)
{
    struct proc_stat qemu;
    return request->host_pid > 1 && request->uid == 0 && instance->pid > 0 && instance->init_pid == 0 &&
           proc_read_stat(instance->pid, &qemu) && qemu.parent == request->host_pid;
}

int find_guest(struct rpc_call *call, const Covey__Internal__V1__FindGuestRequest *request,
               Covey__Internal__V1__GuestName **response, struct error *err, void *ud)
{
    Covey__Internal__V1__InstanceStatus **list = NULL;
    size_t count = 0;
    host_instances(the_daemon->host, rpc_arena(call), &list, &count);
    for (size_t i = 0; i < count; i++) {
        const bool machine = supervises(request, list[i]);
        if (!machine && !has_namespace(list[i]->init_pid, request->pid_namespace)) {
            continue;
        }
        if (!machine && !is_root_of(list[i]->init_pid, request->uid)) {
            return error_set(err, STATUS_PERMISSION_DENIED, "Access denied for non-root user");
        }
        Covey__Internal__V1__GuestName *out = arena_alloc(rpc_arena(call), sizeof *out);
        covey__internal__v1__guest_name__init(out);
        out->project = list[i]->project;
        out->name = list[i]->name;
        *response = out;
        return STATUS_OK;
    }
    return error_set(err, STATUS_NOT_FOUND, "pid not in container?");
}
