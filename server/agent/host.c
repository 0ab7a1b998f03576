/* Starts and stops the parts of the agent in order. */
#include "host.h"

#include "proto/rpc/workers.h"
#include "runtimes.h"
#include "server/agent/application/application.h"
#include "server/agent/devices/devices.h"
#include "server/agent/devices/host_sources.h"
#include "server/agent/devices/nic_reconnect.h"
#include "server/agent/images/images.h"
#include "server/agent/instance/exec.h"
#include "server/agent/instance/watcher.h"
#include "server/agent/network/networks.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/drivers/drivers.h"
#include "server/agent/storage/own_folders.h"
#include "server/agent/storage/owners.h"
#include "server/agent/storage/pools.h"
#include "server/agent/storage/quiesce.h"
#include "server/agent/storage/removal.h"
#include "server/agent/storage/spares.h"
#include "server/agent/storage/storage.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/step.h"
#include "server/agent/system/threads.h"
#include "server/agent/system/tools.h"
#include "server/agent/transfer/backups.h"
#include "server/agent/transfer/idle_volumes.h"
#include "server/agent/transfer/migrate.h"
#include "server/agent/transfer/transfers.h"
#include <errno.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <sys/stat.h>

static void tick(struct host *host)
{
    transfers__tick(host);
    drivers__tick(host);
    spares__tick(host);
    removal__tick(host);
    health__tick(host);
}

static int make_directory(const struct host *host, const char *name, mode_t mode, struct error *err)
{
    char *path = xasprintf("%s/%s", host->state_dir, name);
    struct stat st;
    int status = STATUS_OK;
    /* A link leads to a custom volume (storage/own_folders.c), which may not be mounted yet. */
    if (lstat(path, &st) != 0 || !S_ISLNK(st.st_mode)) {
        status = dir_make(path, mode, err);
        if (status == STATUS_OK && chmod(path, mode) < 0) {
            status = error_errno(err, errno, "Failed to set the mode of %s", path);
        }
    }
    free(path);
    return status;
}

static int make_directories(const struct host *host, struct error *err)
{
    static const struct {
        const char *name;
        mode_t mode;
    } directories[] = {{"images", 0700},     {"storage-pools", 0711}, {"containers", 0711}, {"logs", 0700},
                       {GUEST_FOLDER, 0755}, {SYSCALLS_FOLDER, 0700}, {NODES_FOLDER, 0711}};
    for (size_t i = 0; i < countof(directories); i++) {
        if (make_directory(host, directories[i].name, directories[i].mode, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static void inspect_host(struct host *host)
{
    kernel__look("", HOST_TOOLS_PATH, &host->kernel);
    if (host__find_idmap("/etc/subuid", "/etc/subgid", &host->map) < 0)
        log_warn("host.subid_fallback",
                 "uid=%lld gid=%lld size=%lld text=\"no range for root in /etc/subuid and /etc/subgid\"",
                 (long long)host->map.uid, (long long)host->map.gid, (long long)host->map.size);
    struct stat st;
    if (stat(host->state_dir, &st) == 0 && !(st.st_mode & S_IXOTH))
        log_warn("host.state_dir_mode", "path=%s mode=%o text=\"unprivileged containers need the x bit for others\"",
                 host->state_dir, (unsigned)(st.st_mode & 07777));
}

static void free_host(struct host *host)
{
    transfers__free(host);
    watcher__free(host);
    exec__free(host);
    networks__stop(host);
    hotplug__stop(host);
    images__free(host);
    storage__free(host);
    registry__free(host);
    threads__free(host);
    free(host->helper);
    free(host->archive_helper);
    free(host->state_dir);
    free(host);
}

/* Runs the steps that can fail. Call free_host() after a failure. */
static int start_parts(struct host *host, struct error *err)
{
    static const struct migration_lookup migrations = {migrate__has, migrate__stream};
    threads__init(host);
    storage__init(host);
    images__init(host);
    hotplug__start(host);
    host_sources__init(runtimes_virtualization()->has_pci_device);
    exec__init(host, &migrations);
    watcher__init(host);
    transfers__init(host);
    if (registry__init(host, err) != STATUS_OK || host__find_helpers(host, err) != STATUS_OK ||
        make_directories(host, err) != STATUS_OK) {
        return (int)err->code;
    }
    inspect_host(host);
    own_folders__find(host);
    if (images__clean(host, err) != STATUS_OK) {
        return (int)err->code;
    }
    pools__clean(host);
    backups__clean(host, false);
    for (size_t i = 0; runtimes[i] != NULL; i++) {
        if (runtimes[i]->clean != NULL) {
            runtimes[i]->clean(host);
        }
    }
    /* Networks come before the containers that are attached to them. */
    if (networks__start(host, err) != STATUS_OK || instances__load(host, err) != STATUS_OK) {
        return (int)err->code;
    }
    health__load(host);
    networks__watch_forwards(host, hairpin__apply_all);
    networks__watch_repairs(host, nics__reconnect_all);
    return watcher__start(host, tick, err);
}

int host_start(const struct host_config *config, struct host **out, struct error *err)
{
    *out = NULL;
    host__read_patience();
    if (str_empty(config->state_dir) || config->state_dir[0] != '/') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The state directory must be an absolute path");
    }
    struct host *host = xcalloc(1, sizeof *host);
    host->config = *config;
    host->runtimes = runtimes;
    host->state_dir = xstrdup(config->state_dir);
    host->config.state_dir = host->state_dir;
    struct error failure = ERROR_INIT;
    if (start_parts(host, &failure) != STATUS_OK) {
        free_host(host);
        *err = failure;
        return (int)err->code;
    }
    quiesce__recover(host);
    watcher__resume_all(host);
    removal__start(host);
    *out = host;
    return STATUS_OK;
}

void host_stop(struct host *host)
{
    if (host == NULL) {
        return;
    }
    host->stopping = true;
    exec__stop_all(host);
    transfers__stop_all(host);
    owners__stop_all(host);
    registry__wake_all(host);
    watcher__join(host);
    threads__join(host);
    idle_volumes__stop(host);
    storage__stop(host);
    rpc_wait_for_workers(); /* handlers of cancelled calls may still use the host */
    free_host(host);
}
