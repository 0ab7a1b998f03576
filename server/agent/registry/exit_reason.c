/* See exit_reason.h. A container that shuts itself down stays stopped. While no stop has been requested, run.json in
 * its run-time directory records the host's boot and the container's cgroups, which remain if its monitor is killed.
 * The next daemon can therefore tell why the container stopped. The other records are symbolic links, because a short
 * link needs no data block and can be made on a full disk. */
#include "exit_reason.h"

#include "proto/core/passing.h"
#include "proto/core/proc.h"
#include "registry.h"
#include "server/agent/system/host_context.h"
#include "server/helpers/common/exit_record.h"
#include "statuses.h"
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    RUN_BYTES_MAX = 64 << 10,
    BOOT_ID_BYTES_MAX = 4096,
    LINK_BYTES_MAX = 128,
    SHUTDOWN_S_MAX = 3600, /* the longest boot.host_shutdown_timeout; a later exit has another cause */
};

static char *run_path(const struct host *host, const char *key)
{
    return runtime_file(host, key, "run.json");
}

static char *final_stop_path(const struct host *host, const char *key)
{
    return runtime_file(host, key, "final-stop");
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

char *host_run(void)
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
    exit_reason__forget_temporary_stop(host, key);
}

/* Replaces the link atomically. Frees the path. */
static void write_link(char *path, const char *text)
{
    char *next = xasprintf("%s.new", path);
    unlink(next);
    if ((symlink(text, next) < 0 || rename(next, path) < 0) && errno != ENOENT) {
        log_warn("host.run", "path=%s errno=%d", path, errno);
    }
    free(next);
    free(path);
}

/* Frees the path. */
static bool read_link(char *path, char text[LINK_BYTES_MAX])
{
    const ssize_t length = readlink(path, text, LINK_BYTES_MAX - 1);
    text[length > 0 ? length : 0] = '\0';
    free(path);
    return length > 0;
}

void exit_reason__record_final_stop(const struct host *host, const char *key)
{
    char *run = host_run();
    write_link(final_stop_path(host, key), run);
    free(run);
}

void exit_reason__forget_final_stop(const struct host *host, const char *key)
{
    remove_record(final_stop_path(host, key));
}

static bool has_final_stop(const struct host *host, const char *key)
{
    char text[LINK_BYTES_MAX];
    return read_link(final_stop_path(host, key), text);
}

bool host_has_final_stop(const struct host *host, const char *project, const char *name)
{
    char *key = host_container_name(project, name);
    const bool found = has_final_stop(host, key);
    free(key);
    return found;
}

static char *temporary_stop_path(const struct host *host, const char *key)
{
    return runtime_file(host, key, "temporary-stop");
}

struct temporary_stop {
    int64_t until_ns;
    int64_t pid; /* that was asked to stop, or 0 if it was unknown */
};

void exit_reason__record_temporary_stop(const struct host *host, const char *key, int64_t pid)
{
    char text[LINK_BYTES_MAX];
    snprintf(text, sizeof text, "%lld %lld", time_unix_ns() + SHUTDOWN_S_MAX * 1000000000LL, (long long)pid);
    write_link(temporary_stop_path(host, key), text);
}

void exit_reason__forget_temporary_stop(const struct host *host, const char *key)
{
    remove_record(temporary_stop_path(host, key));
}

static bool read_temporary_stop(const struct host *host, const char *key, struct temporary_stop *out)
{
    char text[LINK_BYTES_MAX];
    char *space = read_link(temporary_stop_path(host, key), text) ? strchr(text, ' ') : NULL;
    if (space == NULL) {
        return false;
    }
    *space = '\0';
    return parse_i64(text, 0, INT64_MAX, &out->until_ns) == 0 && parse_i64(space + 1, 0, INT64_MAX, &out->pid) == 0;
}

void exit_reason__follow_reboot(const struct host *host, const char *key, int64_t pid)
{
    struct temporary_stop stop = {0};
    if (pid > 0 && read_temporary_stop(host, key, &stop) && stop.pid > 0 && stop.pid != pid) {
        exit_reason__forget_temporary_stop(host, key);
    }
}

static bool follows_temporary_stop(const struct host *host, const char *key, int64_t exited_ns)
{
    struct temporary_stop stop = {0};
    return read_temporary_stop(host, key, &stop) && exited_ns <= stop.until_ns;
}

static char *generation_path(const struct host *host, const char *key)
{
    return runtime_file(host, key, "generation");
}

static int64_t read_generation(const struct host *host, const char *key)
{
    char text[LINK_BYTES_MAX];
    int64_t generation = 0;
    return read_link(generation_path(host, key), text) && parse_i64(text, 0, INT64_MAX - 1, &generation) == 0
               ? generation
               : 0;
}

int exit_reason__admit_generation(const struct host *host, const char *key, int64_t generation, struct error *err)
{
    const int64_t seen = read_generation(host, key);
    if (generation != 0 && generation < seen) {
        return error_set(err, STATUS_ABORTED, "A later request to start or stop the instance has replaced this one");
    }
    if (generation > seen) {
        char text[LINK_BYTES_MAX], *directory = runtime_directory(host, key);
        mkdir(directory, 0711); /* it is missing after a rename; write_link() reports other failures */
        free(directory);
        snprintf(text, sizeof text, "%lld", (long long)generation);
        write_link(generation_path(host, key), text);
    }
    return STATUS_OK;
}

/* Returns "" after a clean exit. */
static char *describe_crash(struct host *host, const char *key, struct arena *arena)
{
    char text[LINK_BYTES_MAX];
    int64_t signo = 0;
    if (!read_link(runtime_file(host, key, EXIT_RECORD), text)) {
        return "";
    }
    if (str_prefix(text, EXIT_FAILED)) {
        return arena_printf(arena, "Its init process exited with status %s", text + strlen(EXIT_FAILED));
    }
    if (parse_i64(text, 1, SIGSYS, &signo) != 0) {
        return "Its monitor process was killed, or its reboot failed";
    }
    return arena_printf(arena, "Its %s process was killed by SIG%s%s",
                        instances__runtime(host, key)->watches_init ? "init" : "QEMU", sigabbrev_np((int)signo),
                        signo == SIGKILL ? ", for example because memory ran out" : "");
}

void host_instances_for_leader(struct host *host, struct arena *arena, InstanceStatus ***out, size_t *count)
{
    host_instances(host, arena, out, count);
    for (size_t i = 0; i < *count; i++) {
        InstanceStatus *one = (*out)[i];
        char *key = host_container_name(one->project, one->name);
        one->final_stop = one->status_code == INSTANCE_STOPPED && has_final_stop(host, key);
        one->generation = read_generation(host, key);
        if (one->halted) {
            one->crash = describe_crash(host, key, arena);
            one->interrupted_stop = follows_temporary_stop(host, key, one->changed_at);
        }
        free(key);
    }
}

static char *boot_path(const struct host *host)
{
    return xasprintf("%s/autostart-boot", host->state_dir);
}

bool host_boot_is_new(struct host *host)
{
    char *path = boot_path(host), *handled = first_line(path, BOOT_ID_BYTES_MAX), *run = host_run();
    const bool has_record = handled[0] != '\0';
    bool is_new = !str_eq(handled, run);
    free(run);
    free(handled);
    free(path);
    /* A daemon of an earlier version leaves no record, so only a running container shows that there was no boot. */
    registry__lock(host);
    for (const struct instance *one = instances__first(host); one != NULL && !has_record; one = one->hh.next) {
        is_new = is_new && !instances__alive(one->status);
    }
    registry__unlock(host);
    return is_new;
}

static void write_boot(const struct host *host, const char *text)
{
    struct error err = ERROR_INIT;
    char *path = boot_path(host);
    if (file_write_passing(path, text, strlen(text), 0600, &err) != STATUS_OK) {
        log_warn("host.run", "text=\"%s\"", err.text);
    }
    free(path);
}

void host_note_autostart_done(struct host *host)
{
    atomic_store(&host->autostart_done, true);
}

void host_boot_note_handled(const struct host *host)
{
    char *run = host_run();
    write_boot(host, run);
    free(run);
}

void host_boot_note_shutdown(const struct host *host)
{
    write_boot(host, "shutdown");
}

bool exit_reason__was_unrequested(const struct host *host, const struct runtime *runtime, const char *key, bool seen)
{
    char *path = run_path(host, key), *run = host_run();
    struct buf text = {0};
    json_t *record = file_read(path, RUN_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.data != NULL
                         ? json_loadb(text.data, text.len, 0, NULL)
                         : NULL;
    const bool alone = str_eq(json_string_value(json_object_get(record, "host")), run) &&
                       (seen || !runtime->cgroups_remain(json_object_get(record, "groups")));
    json_decref(record);
    buf_free(&text);
    free(run);
    free(path);
    return alone;
}
