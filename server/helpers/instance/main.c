/* covey-instance: commands on containers and files. What needs the libraries of archives is in covey-archive
 * (../archive/main.c), for a program takes as long to start as its libraries take to load. */
#include "server/helpers/common/pause_protocol.h"
#include "server/helpers/common/rsync.h"
#include "server/helpers/instance/container/commands.h"
#include "server/helpers/instance/container/machine_servers.h"
#include "server/helpers/instance/container/machine_tpm.h"
#include "server/helpers/instance/files/commands.h"
#include "server/helpers/instance/syscalls/interception.h"
#include "server/helpers/instance/syscalls/syscalls.h"
#include <fcntl.h>
#include <linux/close_range.h>
#include <lxc/lxccontainer.h>
#include <unistd.h>

/* liblxc's version, and what it can do by its own names. */
static int version(const json_t *in, json_t *out, struct error *err)
{
    static const char *const names[] = {"cgroup2",           "core_scheduling",          "devpts_fd",           "idmapped_mounts_v2",        "mount_injection_file",
                                        "network_gateway_device_route", "network_ipvlan", "network_l2proxy", "network_phys_macvlan_mtu", "network_veth_router",
                                        "pidfd",             "seccomp_allow_deny_syntax", "seccomp_notify",     "seccomp_proxy_send_notify_fd"};
    json_t *features = json_object();
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
        json_object_set_new(features, names[i], json_boolean(lxc_has_api_extension(names[i])));
    json_object_set_new(out, "features", features);
    json_object_set_new(out, "lxc", json_string(lxc_get_version()));
    return STATUS_OK;
}

static const struct helper_entry commands[] = {
    {"start", helper__start, false},
    {"stop", helper__stop, false},
    {"halt", helper__halt, false},
    {"freeze", helper__freeze, false},
    {"unfreeze", helper__unfreeze, false},
    {"list", helper__list, true},
    {"settle", helper__settle, true},
    {"limit", helper__set_limits, false},
    {"shift", helper__shift, true},
    {"check-lines", helper__check_lines, true},
    {"state", helper__state, true},
    {"guest-socket", helper__guest_socket, false},
    {"disk", helper__disk, false},
    {"places", helper__places, true},
    {"proxy", helper__proxy, false},
    {"tpm", helper__tpm, false},
    {"serve-share", helper__serve_share, false},
    {"serve-tpm", helper__serve_tpm, false},
    {"redirect-tpm", helper__redirect_tpm, false},
    {"rsync", helper__rsync, true},
    {"remove-tree", helper__remove_tree, true},
    {"version", version, true},
};

int main(int argc, char **argv)
{
    helper__prepare("covey-instance");
    if (argc == 2 && str_eq(argv[1], "exec")) {
        if (close_range(HELPER_CONTROL_FD + 1, ~0U, 0) < 0 || fcntl(HELPER_CONTROL_FD, F_SETFD, FD_CLOEXEC) < 0)
            return 1;
        return helper__exec();
    }
    if (argc == 2 && str_eq(argv[1], "serve-files"))
        return helper__serve_files();
    if (argc == 2 && str_eq(argv[1], "mount-disks"))
        return helper__mount_disks();
    if (argc == 5 && str_eq(argv[1], PAUSE_COMMAND))
        return helper__pause(argv[2], argv[3], argv[4]);
    if (argc == 8 && str_eq(argv[1], "serve-syscalls")) {
        syscall_rules = (struct syscall_rules){argv[2], argv[3], *argv[4] != '\0', *argv[5] != '\0', argv[6]};
        return helper__serve_syscalls(argv[7]);
    }
    return helper__main("covey-instance", argc, argv, commands, sizeof(commands) / sizeof(commands[0]));
}
