/* See exit_reason.h. A container that shuts itself down stays stopped. While no stop has been requested, run.json in
 * its run-time directory records the host's boot and the container's cgroups, which remain if its monitor is killed.
 * The next daemon can therefore tell why the container stopped. A final stop leaves the link final-stop, whose target
 * names the host's run and the daemon's. A link of under 60 bytes needs no data block, so it can be made on a full
 * disk. */
#include "exit_reason.h"

#include "proto/core/passing.h"
#include "proto/core/proc.h"
#include "registry.h"
#include "server/agent/system/host_context.h"
#include "statuses.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    RUN_BYTES_MAX = 64 << 10,
    BOOT_ID_BYTES_MAX = 4096,
    HOST_RUN_BYTES_MAX = 128,
};

static char *run_path(const struct host *host, const char *key)
{
    return xasprintf("%s/containers/%s/run.json", host->state_dir, key);
}

static char *final_stop_path(const struct host *host, const char *key)
{
    return xasprintf("%s/containers/%s/final-stop", host->state_dir, key);
}

/* Frees the path. */
static void remove_record(char *path)
{
    if (unlink(path) < 0 && errno != ENOENT) {
        log_warn("host.run", "path=%s errno=%d", path, errno);
    }
    free(path);
}

static char *first_line(const char *path, size_t size_max)
{
    struct buf text = {0};
    const bool read = file_read(path, size_max, &text, ERROR_IGNORED) == STATUS_OK && text.data != NULL;
    char *line = xasprintf("%.*s", read ? (int)strcspn(text.data, "\n") : 0, read ? text.data : "");
    buf_free(&text);
    return line;
}

/* Identifies the host's current run by the kernel's boot ID and the start time of process 1. A host that is itself a
 * container restarts without a boot. */
static char *host_run(void)
{
    char *boot = first_line("/proc/sys/kernel/random/boot_id", BOOT_ID_BYTES_MAX);
    struct proc_stat init;
    char *run = xasprintf("%s %lld", boot, proc_read_stat(1, &init) ? (long long)init.start_ticks : -1);
    free(boot);
    return run;
}

void exit_reason__record_running(const struct host *host, const char *key, const json_t *groups)
{
    struct error err = ERROR_INIT;
    char *path = run_path(host, key), *run = host_run();
    json_t *record = json_pack("{s:s, s:O?}", "host", run, "groups", (json_t *)groups);
    char *text = record != NULL ? json_dumps(record, JSON_COMPACT) : NULL;
    exit_reason__forget_final_stop(host, key);
    if (text != NULL && file_write_passing(path, text, strlen(text), 0600, &err) != STATUS_OK) {
        log_warn("host.run", "instance=%s text=\"%s\"", key, err.text);
    }
    free(text);
    json_decref(record);
    free(run);
    free(path);
}

void exit_reason__record_stop(const struct host *host, const char *key)
{
    remove_record(run_path(host, key));
}

/* Identifies this process among those of all runs of the host. */
static char *daemon_run(void)
{
    char *host = host_run();
    struct proc_stat self;
    char *run = xasprintf("%s %llx", host, proc_read_stat(getpid(), &self) ? (unsigned long long)self.start_ticks : 0);
    free(host);
    return run;
}

/* Whether the final stop was recorded during `run`, which is the host's or the daemon's. */
static bool has_final_stop(const struct host *host, const char *key, const char *run)
{
    char *path = final_stop_path(host, key), target[HOST_RUN_BYTES_MAX] = "";
    const bool found = readlink(path, target, sizeof target - 1) > 0 && str_prefix(target, run) &&
                       (target[strlen(run)] == '\0' || target[strlen(run)] == ' ');
    free(path);
    return found;
}

bool exit_reason__has_own_final_stop(const struct host *host, const char *key)
{
    char *run = daemon_run();
    const bool found = has_final_stop(host, key, run);
    free(run);
    return found;
}

void exit_reason__record_final_stop(const struct host *host, const char *key)
{
    if (exit_reason__has_own_final_stop(host, key)) {
        return;
    }
    char *path = final_stop_path(host, key), *run = daemon_run();
    remove_record(xstrdup(path)); /* of an earlier daemon */
    if (symlink(run, path) < 0 && errno != ENOENT) {
        log_warn("host.run", "path=%s errno=%d", path, errno);
    }
    free(run);
    free(path);
}

void exit_reason__forget_final_stop(const struct host *host, const char *key)
{
    remove_record(final_stop_path(host, key));
}

bool host_has_final_stop(const struct host *host, const char *project, const char *name)
{
    char *key = host_container_name(project, name), *run = host_run();
    const bool found = has_final_stop(host, key, run);
    free(run);
    free(key);
    return found;
}

void host_instances_for_leader(struct host *host, struct arena *arena, InstanceStatus ***out, size_t *count)
{
    char *run = host_run();
    host_instances(host, arena, out, count);
    for (size_t i = 0; i < *count; i++) {
        InstanceStatus *one = (*out)[i];
        char *key = host_container_name(one->project, one->name);
        one->final_stop = one->status_code == INSTANCE_STOPPED && has_final_stop(host, key, run);
        free(key);
    }
    free(run);
}

/* A monitor that saw the container exit has removed the container's cgroups. */
static bool groups_left(const json_t *groups)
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

bool exit_reason__was_unrequested(const struct host *host, const char *key, bool seen)
{
    char *path = run_path(host, key), *run = host_run();
    struct buf text = {0};
    json_t *record = file_read(path, RUN_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.data != NULL
                         ? json_loadb(text.data, text.len, 0, NULL)
                         : NULL;
    const bool alone = str_eq(json_string_value(json_object_get(record, "host")), run) &&
                       (seen || !groups_left(json_object_get(record, "groups")));
    json_decref(record);
    buf_free(&text);
    free(run);
    free(path);
    return alone;
}
