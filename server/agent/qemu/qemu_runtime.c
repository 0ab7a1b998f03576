/* Implements struct runtime with QEMU and its supervisor, covey-machine. */
#include "qemu_runtime.h"

#include "abilities.h"
#include "capture.h"
#include "guest.h"
#include "machine.h"
#include "proto/core/program.h"
#include "screen.h"
#include "server/agent/qemu/hardware/hardware.h"
#include "server/agent/system/tools.h"
#include "server/helpers/machine/cgroups.h"
#include <errno.h>
#include <stdlib.h>

static void clean(const struct host *host)
{
    hardware__register();
}

/* A machine's disk has no owners to shift. */
static int prepare_root(struct host *host, const InstanceSpec *spec, char **progress, struct error *err)
{
    return STATUS_OK;
}

static void describe_exec(struct host *host, const char *key, const InstanceSpec *spec, json_t *request)
{
    char *directory = runtime_directory(host, key);
    json_object_set_new(request, "directory", json_string(directory));
    free(directory);
}

static int spawn_exec(struct host *host, const int fds[4], pid_t *pid)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C.UTF-8", NULL};
    char *helper = qemu__helper(ERROR_IGNORED);
    if (helper == NULL) {
        return ENOENT;
    }
    const char *argv[] = {helper, "exec", NULL};
    const struct program program = {.argv = argv, .env = env, .fds = fds, .fd_count = 4, .isolated = true};
    const int reason = program_start(&program, pid);
    free(helper);
    return reason;
}

const struct runtime runtime_qemu = {
    .type = "virtual-machine",
    .devices = hardware_devices,
    .virtualization = &qemu__virtualization,
    .saving = &qemu__saving,
    .live_move = &qemu__live_move,
    .clean = clean,
    .version = machine__version,
    .validate = machine__validate,
    .prepare_root = prepare_root,
    .configure = machine__configure,
    .start = machine__start,
    .shutdown = machine__shutdown,
    .kill = machine__kill,
    .freeze = machine__freeze,
    .thaw = machine__thaw,
    .capture = &machine_capture,
    .list = machine__list,
    .probe = machine__probe,
    .state = guest_agent__state,
    .metrics = guest_agent__metrics,
    .find_cgroup = machine_cgroups_find,
    .list_cgroups = machine_cgroups_list,
    .cgroups_remain = machine_cgroups_remain,
    .remove_cgroups = machine_cgroups_remove,
    .describe_limits = machine__describe_limits,
    .merge_limits = machine__merge_limits,
    .check_limits = machine__check_limits,
    .set_limits = machine__set_limits,
    .set_mount = guest_agent__set_mount,
    .set_guest_socket = guest_agent__set_socket,
    .describe_exec = describe_exec,
    .spawn_exec = spawn_exec,
    .connect_screen = machine_screen__connect,
    .find_file_relay = qemu__helper,
};
