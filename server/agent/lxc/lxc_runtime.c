/* Implements struct runtime with the commands of the instance helper, which loads liblxc. */
#include "lxc_runtime.h"

#include "config.h"
#include "container.h"
#include "pause.h"
#include "proto/core/program.h"
#include "raw_lxc.h"
#include "seccomp.h"
#include "server/agent/devices/devices.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/owners.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/kernel_modules.h"
#include "server/agent/system/tools.h"
#include "server/helpers/common/own_groups.h"
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

enum { LIST_EACH_MS = 100, VERSION_MS_MAX = 5000, VERSION_BYTES_MAX = 4096 };

json_t *container__arguments(const struct host *host, const char *key)
{
    char *path = runtime_directory(host, NULL);
    json_t *in = json_pack("{s:s*, s:s}", "name", key, "lxcpath", path);
    free(path);
    return in;
}

static char *read_version(struct host *host, json_t **features, struct error *err)
{
    const char *const argv[] = {host->helper, "version", NULL};
    struct process_result result = {0};
    if (process_run(argv, NULL, "{}", VERSION_BYTES_MAX, VERSION_MS_MAX, &result, err) != STATUS_OK) {
        return NULL;
    }
    json_t *answer = result.out.data != NULL ? json_loads(result.out.data, 0, NULL) : NULL;
    const char *text = json_string_value(json_object_get(answer, "lxc"));
    char *version = xstrdup(text != NULL ? text : "");
    *features = json_incref(json_object_get(answer, "features"));
    json_decref(answer);
    process_result_free(&result);
    return version;
}

static int validate(struct host *host, const InstanceSpec *spec, struct error *err)
{
    if (container__check_limits(host, spec, err) != STATUS_OK || idmap__validate(host, spec, err) != STATUS_OK ||
        seccomp__validate(host, spec, err) != STATUS_OK || apparmor__validate(host, spec, err) != STATUS_OK ||
        kernel_modules_need(config__get(spec, "linux.kernel_modules"), false, err) != STATUS_OK) {
        return (int)err->code;
    }
    return host_check_raw_lxc(host, config__get(spec, "raw.lxc"), err);
}

/* ---- power ---- */

static int shut_down(struct host *host, const char *key, int64_t pid, struct runtime_shutdown *out, struct error *err)
{
    json_t *in = container__arguments(host, key), *answer = NULL;
    json_object_set_new(in, "pid", json_integer(pid));
    const int status = host__helper(host, "halt", in, HELPER_QUICK_MS_MAX, &answer, err);
    out->pid = json_integer_value(json_object_get(answer, "pid"));
    out->ignored = json_is_true(json_object_get(answer, "ignored"));
    json_decref(answer);
    return status;
}

int container__kill(struct host *host, const char *key, struct error *err)
{
    return host__helper(host, "stop", container__arguments(host, key), HELPER_STOP_MS_MAX, NULL, err);
}

static int freeze(struct host *host, const char *key, struct error *err)
{
    return host__helper(host, "freeze", container__arguments(host, key), HELPER_QUICK_MS_MAX, NULL, err);
}

static int thaw(struct host *host, const char *key, struct error *err)
{
    return host__helper(host, "unfreeze", container__arguments(host, key), HELPER_QUICK_MS_MAX, NULL, err);
}

/* ---- status ---- */

static struct runtime_status status_of(const json_t *answer)
{
    const char *state = json_string_value(json_object_get(answer, "state"));
    const int64_t pid = json_integer_value(json_object_get(answer, "pid"));
    if (str_eq(state, "STOPPED")) {
        return (struct runtime_status){RUNTIME_STOPPED, 0};
    }
    if (pid <= 0 || state == NULL || str_eq(state, "ABORTING")) {
        return (struct runtime_status){RUNTIME_CHANGING, 0};
    }
    return (struct runtime_status){str_eq(state, "FROZEN") ? RUNTIME_FROZEN : RUNTIME_RUNNING, pid};
}

static int list(struct host *host, json_t *keys, struct runtime_status *out, struct error *err)
{
    json_t *in = container__arguments(host, NULL), *answer = NULL;
    json_object_set(in, "names", keys);
    const int64_t limit_ms = HELPER_LOAD_MS_MAX + (int64_t)json_array_size(keys) * LIST_EACH_MS;
    const int status = host__helper(host, "list", in, limit_ms, &answer, err);
    for (size_t i = 0; i < json_array_size(keys); i++) {
        out[i] = status_of(json_array_get(json_object_get(answer, "containers"), i));
    }
    json_decref(answer);
    return status;
}

static int probe(struct host *host, const char *key, int64_t pid, struct runtime_status *out, struct error *err)
{
    json_t *in = container__arguments(host, key), *answer = NULL;
    json_object_set_new(in, "pid", json_integer(pid));
    const int status = host__helper(host, "settle", in, HELPER_SETTLE_MS_MAX, &answer, err);
    *out = status_of(answer);
    json_decref(answer);
    return status;
}

static int read_state(struct host *host, const char *key, json_t **out, struct error *err)
{
    return host__helper(host, "state", container__arguments(host, key), HELPER_QUICK_MS_MAX, out, err);
}

/* A monitor that saw the container exit has removed the container's cgroups. */
static bool cgroups_remain(const json_t *groups)
{
    const char *path = NULL;
    json_t *inode = NULL;
    json_object_foreach((json_t *)groups, path, inode)
    {
        struct stat st;
        if (strstr(path, "/lxc.payload.") != NULL && stat(path, &st) == 0 &&
            (json_int_t)st.st_ino == json_integer_value(inode)) {
            return true;
        }
    }
    return false;
}

/* ---- changes to a running container ---- */

static int set_limits(struct host *host, const char *key, json_t *values, struct error *err)
{
    json_t *in = container__arguments(host, key);
    json_object_set(in, "values", values);
    return host__helper(host, "limit", in, HELPER_QUICK_MS_MAX, NULL, err);
}

static int set_mount(struct host *host, const char *key, const json_t *part, bool attach, struct error *err)
{
    json_t *in = container__arguments(host, key);
    json_object_set_new(in, "disk", json_copy((json_t *)part));
    json_object_set_new(in, "attach", json_boolean(attach));
    return host__helper(host, "disk", in, HELPER_QUICK_MS_MAX, NULL, err);
}

static int start_proxy(struct host *host, const char *key, const json_t *part, const char *lock, const char *log,
                       struct error *err)
{
    json_t *in = container__arguments(host, key);
    json_object_update(in, (json_t *)part);
    json_object_set_new(in, "lock", json_string(lock));
    json_object_set_new(in, "log", json_string(log));
    return host__helper(host, "proxy", in, HELPER_QUICK_MS_MAX, NULL, err);
}

/* Whether /dev/NAME in the container is the host's directory, and not one that the container created. */
static bool has_guest_mount(int64_t pid, const char *name, const char *directory)
{
    char path[64];
    struct stat inside, ours;
    snprintf(path, sizeof path, "/proc/%lld/root/dev/%s", (long long)pid, name);
    return lstat(path, &inside) == 0 && stat(directory, &ours) == 0 && inside.st_dev == ours.st_dev &&
           inside.st_ino == ours.st_ino;
}

static int set_guest_socket(struct host *host, const char *key, int64_t init_pid, const InstanceSpec *spec,
                            struct error *err)
{
    const bool wanted = config__has_guest_socket(spec);
    char *directory = xasprintf("%s/" GUEST_FOLDER, host->state_dir);
    int status = STATUS_OK;
    for (int incus = 0; incus <= 1 && init_pid > 0 && status == STATUS_OK; incus++) {
        if (has_guest_mount(init_pid, incus != 0 ? "incus" : "lxd", directory) == wanted) {
            continue;
        }
        json_t *in = container__arguments(host, key);
        json_object_set_new(in, "incus", json_boolean(incus));
        json_object_set_new(in, "folder", json_string(directory));
        json_object_set_new(in, "show", json_boolean(wanted));
        status = host__helper(host, "guest-socket", in, HELPER_QUICK_MS_MAX, NULL, err);
    }
    free(directory);
    return status;
}

/* ---- access ---- */

static void describe_exec(struct host *host, const char *key, const InstanceSpec *spec, json_t *request)
{
    json_object_update_new(request, container__arguments(host, key));
    json_object_set_new(request, "deny_compat", json_boolean(seccomp__denies_compat(spec)));
}

static int spawn_exec(struct host *host, const int fds[4], pid_t *pid)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C.UTF-8", NULL};
    const char *argv[] = {host->helper, "exec", NULL};
    const struct program program = {.argv = argv, .env = env, .fds = fds, .fd_count = 4, .isolated = true};
    return program_start(&program, pid);
}

static int open_root(int64_t pid)
{
    char path[64];
    snprintf(path, sizeof path, "/proc/%lld/root", (long long)pid);
    return open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
}

static const struct runtime_device devices[] = {
    {"disk", disks__describe},
    {"nic", nics__describe},
    {"proxy", proxies__describe},
    {"unix-char", nodes__describe},
    {"unix-block", nodes__describe},
    {"unix-hotplug", hardware__describe},
    {"usb", hardware__describe},
    {"gpu", hardware__describe},
    {"tpm", tpms__describe},
    {"infiniband", nics__describe},
    {NULL, NULL},
};

const struct runtime runtime_lxc = {
    .type = "container",
    .watches_init = true,
    .devices = devices,
    .clean = seccomp__clean,
    .version = read_version,
    .validate = validate,
    .validate_raw = host_check_raw_lxc,
    .prepare_root = owners__follow,
    .configure = container__configure,
    .start = container__start,
    .shutdown = shut_down,
    .kill = container__kill,
    .freeze = freeze,
    .thaw = thaw,
    .pause = container__pause,
    .end_pause = container__end_pause,
    .list = list,
    .probe = probe,
    .state = read_state,
    .metrics = container__metrics,
    .find_cgroup = own_groups__directory,
    .list_cgroups = own_groups__find,
    .cgroups_remain = cgroups_remain,
    .remove_cgroups = own_groups__remove,
    .describe_limits = container__describe_limits,
    .merge_limits = container__merge_limits,
    .check_limits = container__check_memory,
    .set_limits = set_limits,
    .set_mount = set_mount,
    .start_proxy = start_proxy,
    .set_guest_socket = set_guest_socket,
    .describe_exec = describe_exec,
    .spawn_exec = spawn_exec,
    .open_root = open_root,
};
