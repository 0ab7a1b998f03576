/* Devices of type tpm. Each has a process, which exits with the container, and one or two device nodes. The TPM's state
 * is in the directory tpm.<device> of the root volume, so it is copied and moved with the instance. */
#include "device_parts.h"
#include "device_process.h"
#include "devices.h"
#include "host_sources.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/kernel_modules.h"
#include "server/agent/system/step.h"
#include "server/agent/system/tools.h"
#include "server/model/device_rules.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define STATE_MARK "tpm." /* the prefix of those directories */
#define MODULE "tpm_vtpm_proxy"

/* Returns the directory that contains the states, or NULL. Only rootfs/ of a machine's volume travels with it. */
static const char *find_states(const struct device_view *view, struct error *err)
{
    char *volume = NULL;
    if (volumes__root(view->host, view->spec, &volume, err) != STATUS_OK) {
        return NULL;
    }
    const char *path = arena_printf(view->arena, "%s%s", volume, devices__is_machine(view) ? "/rootfs" : "");
    free(volume);
    return path;
}

const char *tpms__state(const struct device_view *view, const struct device *device, struct error *err)
{
    if (!host__has_tool("swtpm")) {
        error_set(err, STATUS_FAILED_PRECONDITION, "Failed to start device \"%s\": Required tool \"swtpm\" is missing",
                  device->name);
        return NULL;
    }
    const char *states = find_states(view, err);
    if (states == NULL) {
        return NULL;
    }
    char *name = device_file_name(device->name, "");
    const char *state = arena_printf(view->arena, "%s/" STATE_MARK "%s", states, name);
    free(name);
    return state;
}

static int check_host(const struct device *device, struct error *err)
{
    return access("/dev/vtpmx", F_OK) == 0 || kernel_modules_need(MODULE, false, err) == STATUS_OK
               ? STATUS_OK
               : error_prefix(err, "Failed to start device \"%s\"", device->name);
}

uint32_t tpms__traits(void)
{
    struct error err = ERROR_INIT;
    if (!host__has_tool("swtpm")) {
        return 0;
    }
    return check_host(&(struct device){.name = ""}, &err) == STATUS_OK ? TRAIT_PRESENT | TRAIT_TPM_PROXY
                                                                       : TRAIT_PRESENT;
}

static char *lock_path(const struct host *host, const char *key, const char *device)
{
    char *name = device_file_name(device, ""), *path = runtime_file(host, key, "tpm.%s", name);
    free(name);
    return path;
}

int tpms__describe(struct device_view *view, const struct device *device, struct error *err)
{
    const char *state = tpms__state(view, device, err);
    if (state == NULL || check_host(device, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *lock = lock_path(view->host, view->key, device->name);
    json_array_append_new(view->parts,
                          json_pack("{s:s, s:s, s:s, s:I, s:I}", "device", device->name, "kind", tpm_part.name, "state",
                                    state, "uid", (json_int_t)id_ranges_outside(view->ids, false, 0), "gid",
                                    (json_int_t)id_ranges_outside(view->ids, true, 0)));
    const char *path = device_get(device, "path"), *shared = device_get(device, "pathrm");
    int status = nodes__add_tpm(view, device, path, lock, false, err);
    if (status == STATUS_OK && shared != NULL) {
        status = nodes__add_tpm(view, device, shared, lock, true, err);
    }
    free(lock);
    return status;
}

/* Removes a TPM's state. swtpm creates no subdirectories. */
static void remove_state(int volume, const char *name)
{
    int fd = openat(volume, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    DIR *folder = fd >= 0 ? fdopendir(fd) : NULL;
    for (const struct dirent *entry; folder != NULL && (entry = readdir(folder)) != NULL;) {
        if (!str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..")) {
            unlinkat(fd, entry->d_name, 0);
        }
    }
    if (folder != NULL) {
        closedir(folder);
    }
    if (unlinkat(volume, name, AT_REMOVEDIR) < 0) {
        log_warn("host.tpms", "folder=%s errno=%d", name, errno);
    }
}

static bool is_wanted(const struct device_view *view, const char *folder)
{
    bool wanted = false;
    for (size_t i = 0; i < view->count && !wanted; i++) {
        char *name = device_file_name(view->devices[i].name, "");
        wanted = str_eq(device_get(&view->devices[i], "type"), "tpm") && str_eq(folder + strlen(STATE_MARK), name);
        free(name);
    }
    return wanted;
}

void tpms__tidy(const struct device_view *view)
{
    if (config__protects_state(view->spec)) {
        return;
    }
    const char *path = find_states(view, ERROR_IGNORED);
    DIR *volume = path != NULL ? opendir(path) : NULL;
    for (const struct dirent *entry; volume != NULL && (entry = readdir(volume)) != NULL;) {
        if (str_prefix(entry->d_name, STATE_MARK) && !is_wanted(view, entry->d_name)) {
            remove_state(dirfd(volume), entry->d_name);
        }
    }
    if (volume != NULL) {
        closedir(volume);
    }
}

static int start_tpm(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char *lock = lock_path(owner->host, owner->key, part_text(part, "device")), *log = xasprintf("%s.log", lock);
    int process = device_process_find(lock), status = STATUS_OK;
    if (process >= 0) { /* the previous daemon started it */
        close(process);
    } else if (access("/dev/vtpmx", F_OK) == 0 || (status = kernel_modules_need(MODULE, true, err)) == STATUS_OK) {
        json_t *in = json_copy((json_t *)part);
        json_object_set_new(in, "lock", json_string(lock));
        json_object_set_new(in, "log", json_string(log));
        json_object_set_new(in, "ms", json_integer((json_int_t)HELPER_QUICK_MS_MAX * host_patience));
        status = host__helper(owner->host, "tpm", in, HELPER_START_MS_MAX, NULL, err);
        if (status != STATUS_OK) { /* it may have started after the time limit */
            device_process_end(lock);
        }
    }
    free(log);
    free(lock);
    return status;
}

static const char *find_tpm_fault(const struct part_owner *owner, const json_t *part, struct arena *arena)
{
    char *lock = lock_path(owner->host, owner->key, part_text(part, "device"));
    const bool runs = device_process_runs(lock);
    free(lock);
    return runs ? NULL : "its process has exited";
}

static void stop_tpm(const struct part_owner *owner, const json_t *part)
{
    char *lock = lock_path(owner->host, owner->key, part_text(part, "device")), *log = xasprintf("%s.log", lock);
    device_process_end(lock);
    unlink(log);
    free(log);
    free(lock);
}

static int detach_tpm(const struct part_owner *owner, const json_t *part, struct error *err)
{
    (void)err;
    stop_tpm(owner, part);
    return STATUS_OK;
}

const struct part_kind tpm_part = {.name = "tpm",
                                   .by_start = true,
                                   .attach = start_tpm,
                                   .detach = detach_tpm,
                                   .ended = stop_tpm,
                                   .prepare = start_tpm,
                                   .find_fault = find_tpm_fault};
