/* Commands on one container by liblxc: start, stop, halt, freeze, unfreeze, list, settle. liblxc forks its monitor from here; the monitor is a session
 * of its own with /dev/null as its standard descriptors, so it neither dies with the daemon nor keeps the daemon's pipes open. */
#include "commands.h"
#include "freezer.h"
#include "container.h"
#include "monitor.h"
#include "mounts.h"
#include "proto/core/proc.h"
#include "server/helpers/common/own_groups.h"
#include "server/helpers/instance/syscalls/interception.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define UIDMAP_FOLDER "uidmap" /* made by host.cmake */

enum {
    STOP_WAIT_S = 30,         /* for a killed container to be gone */
    SETTLE_MS_MAX = 20000,    /* for a container whose init died to be stopped or rebooted */
    SETTLE_POLL_MS = 50,
};

struct lxc_container *helper__container(const json_t *in, struct error *err)
{
    const char *name = helper__text(in, "name"), *path = helper__text(in, "lxcpath");
    if (!*name || !*path) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Command lacks name or lxcpath");
        return NULL;
    }
    struct lxc_container *c = lxc_container_new(name, path);
    if (!c)
        error_set(err, STATUS_INTERNAL, "Failed to load the container's configuration");
    return c;
}

/* liblxc leaves id maps to newuidmap where PATH shows one with rights of its own, which takes four processes and insists on entries of root in
 * /etc/subuid. The first one in PATH is from now on one without rights, in the folder UIDMAP_FOLDER beside this program: so it writes the maps itself, as root. */
static int prefer_own_programs(const char *folder, struct error *err)
{
    char program[HELPER_PATH_BYTES_MAX];
    ssize_t len = readlink("/proc/self/exe", program, sizeof(program) - 1);
    if (len <= 0)
        return error_errno(err, errno, "Failed to find this program");
    program[len] = 0;
    *strrchr(program, '/') = 0;
    const char *before = getenv("PATH");
    char *path = xasprintf("%s/%s:%s", program, folder, before ? before : "");
    setenv("PATH", path, 1);
    free(path);
    return STATUS_OK;
}

/* liblxc takes its profile for AppArmor away when a container stops. One that is still there was left by a power loss and may be cut off, and liblxc
 * does not start with an empty one. */
static int drop_old_profile(const json_t *in, struct error *err)
{
    char *folder = xasprintf("%s/%s/apparmor", helper__text(in, "lxcpath"), helper__text(in, "name"));
    int rc = dir_remove_all(folder, err);
    free(folder);
    return rc;
}

/* liblxc has moved this process into the monitor's cgroups, so the monitor cannot remove them. The daemon does that when this process has exited. */
static void list_monitor_groups(const char *file)
{
    json_t *groups = own_groups__find_monitor(getpid());
    if (*file && json_dump_file(groups, file, JSON_COMPACT) < 0)
        log_warn("start.cgroups", "path=%s errno=%d", file, errno);
    json_decref(groups);
}

int helper__start(const json_t *in, json_t *out, struct error *err)
{
    if (prefer_own_programs(UIDMAP_FOLDER, err) ||
        (json_is_true(json_object_get(in, "nesting_profile")) && prefer_own_programs("nesting", err)) || /* must be first in PATH */
        helper__begin_syscalls(in, err) || helper__own_mounts(in, err) ||
        (json_is_true(json_object_get(in, "deny_compat")) && helper__deny_compat(err)))
        return err->code;
    struct lxc_container *c = helper__container(in, err);
    if (!c)
        return err->code;
    if (!c->is_defined(c)) {
        lxc_container_put(c);
        return error_set(err, STATUS_INVALID_ARGUMENT, "Failed to load the container's configuration");
    }
    int rc = STATUS_OK;
    helper__drop_mounts(c, in);
    c->clear_config_item(c, "lxc.ephemeral");
    monitor__record_at_start(in);
    if (c->is_running(c)) {
        rc = error_set(err, STATUS_FAILED_PRECONDITION, "The instance is already running");
    } else if (drop_old_profile(in, err)) {
        rc = err->code;
    } else if (!c->want_daemonize(c, true) || !c->want_close_all_fds(c, true)) {
        rc = error_set(err, STATUS_INTERNAL, "Failed to prepare the container's monitor");
    } else if (!c->start(c, 0, NULL)) {
        struct buf why = {0};
        list_monitor_groups(helper__text(in, "groups_file"));
        helper__log_errors(helper__text(in, "log"), 0, &why);
        rc = error_set(err, STATUS_INTERNAL, "Failed to run the container%s%s", why.len ? ": " : "", why.len ? why.data : "");
        buf_free(&why);
        c->stop(c); /* of whatever got half way; nothing to tell when nothing runs */
    } else {
        const pid_t init = c->init_pid(c);
        monitor__record(c, init, in); /* in case another liblxc forks differently */
        json_object_set_new(out, "pid", json_integer(init));
        json_object_set_new(out, "state", json_string(c->state(c)));
    }
    lxc_container_put(c);
    return rc;
}

int helper__stop(const json_t *in, json_t *out, struct error *err)
{
    struct lxc_container *c = helper__container(in, err);
    if (!c)
        return err->code;
    int rc = STATUS_OK;
    if (c->is_running(c)) {
        bool stopped = c->stop(c);
        if (!c->wait(c, "STOPPED", STOP_WAIT_S))
            rc = error_set(err, STATUS_INTERNAL, "Failed to stop the container%s", stopped ? ": it is still running" : "");
    }
    lxc_container_put(c);
    return rc;
}

/* The signal that asks this init to halt: the configured one; SIGRTMIN+3 for an init that waits for it by signalfd (systemd), SIGPWR for one that
 * handles that, SIGUSR2 for one that handles only this (busybox: power off). 0 for an init that handles none. */
static int halt_signal(struct lxc_container *c, pid_t pid)
{
    char text[32] = "";
    int64_t configured;
    if (c->get_config_item(c, "lxc.signal.halt", text, sizeof(text)) > 0 && parse_i64(text, 1, SIGRTMAX, &configured) == 0)
        return (int)configured;
    if (proc_has_signal(pid, "SigBlk", SIGRTMIN + 3) || proc_has_signal(pid, "SigCgt", SIGRTMIN + 3))
        return SIGRTMIN + 3;
    if (proc_has_signal(pid, "SigCgt", SIGPWR) || proc_has_signal(pid, "SigBlk", SIGPWR))
        return SIGPWR;
    if (proc_has_signal(pid, "SigCgt", SIGUSR2) || proc_has_signal(pid, "SigBlk", SIGUSR2))
        return SIGUSR2;
    return 0;
}

/* Asks the init to halt; the caller waits for its exit. With "pid", only that init is asked. */
int helper__halt(const json_t *in, json_t *out, struct error *err)
{
    struct lxc_container *c = helper__container(in, err);
    if (!c)
        return err->code;
    int rc = STATUS_OK;
    pid_t pid = c->init_pid(c);
    const json_int_t only = json_integer_value(json_object_get(in, "pid"));
    int pidfd = pid > 0 && (only == 0 || only == pid) ? (int)syscall(SYS_pidfd_open, pid, 0) : -1;
    if (pidfd >= 0 && c->init_pid(c) == pid) { /* still the same process: the descriptor is the init's */
        const int handled = halt_signal(c, pid), signo = handled != 0 ? handled : SIGPWR;
        json_object_set_new(out, "ignored", json_boolean(handled == 0));
        if (syscall(SYS_pidfd_send_signal, pidfd, signo, NULL, 0) < 0 && errno != ESRCH)
            rc = error_errno(err, errno, "Failed to signal the container's init");
        json_object_set_new(out, "signal", json_integer(signo));
        json_object_set_new(out, "pid", json_integer(pid));
    }
    if (pidfd >= 0)
        close(pidfd);
    lxc_container_put(c);
    return rc;
}

static int freezer(const json_t *in, bool freeze, struct error *err)
{
    struct lxc_container *c = helper__container(in, err);
    if (!c)
        return err->code;
    int rc = STATUS_OK;
    if (!c->is_running(c))
        rc = error_set(err, STATUS_FAILED_PRECONDITION, "The container isn't running");
    else if (!(freeze ? freezer_freeze(c) : c->unfreeze(c)))
        rc = error_set(err, STATUS_INTERNAL, "Failed to %s the container", freeze ? "freeze" : "unfreeze");
    lxc_container_put(c);
    return rc;
}

int helper__freeze(const json_t *in, json_t *out, struct error *err)
{
    return freezer(in, true, err);
}

int helper__unfreeze(const json_t *in, json_t *out, struct error *err)
{
    return freezer(in, false, err);
}

/* State and init of every container of "names". */
int helper__list(const json_t *in, json_t *out, struct error *err)
{
    json_t *list = json_array();
    size_t i;
    const json_t *name;
    json_array_foreach(json_object_get(in, "names"), i, name)
    {
        struct lxc_container *c = lxc_container_new(json_string_value(name), helper__text(in, "lxcpath"));
        const char *state = c ? c->state(c) : NULL;
        json_t *one = json_object();
        json_object_set_new(one, "name", json_string(json_string_value(name)));
        json_object_set_new(one, "state", json_string(state ? state : "STOPPED"));
        const pid_t init = c ? c->init_pid(c) : -1;
        monitor__record(c, init, in);
        json_object_set_new(one, "pid", json_integer(init));
        json_array_append_new(list, one);
        if (c)
            lxc_container_put(c);
    }
    json_object_set_new(out, "containers", list);
    return STATUS_OK;
}

/* After the init "pid" died: waits until the container is stopped, or runs again with another init (a reboot from inside). */
int helper__settle(const json_t *in, json_t *out, struct error *err)
{
    struct lxc_container *c = helper__container(in, err);
    if (!c)
        return err->code;
    int64_t end = time_mono_ms() + SETTLE_MS_MAX, old = helper__number(in, "pid", -1);
    const char *state = "STOPPED";
    pid_t pid = -1;
    for (;;) {
        const char *now = c->state(c);
        state = now ? now : "STOPPED";
        pid = c->init_pid(c);
        bool running = (str_eq(state, "RUNNING") || str_eq(state, "FROZEN")) && pid > 0 && pid != old;
        if (running || str_eq(state, "STOPPED") || time_mono_ms() > end)
            break;
        poll(NULL, 0, SETTLE_POLL_MS);
    }
    monitor__record(c, pid, in);
    json_object_set_new(out, "state", json_string(state));
    json_object_set_new(out, "pid", json_integer(pid));
    lxc_container_put(c);
    return STATUS_OK;
}

int helper__remove_tree(const json_t *in, json_t *out, struct error *err)
{
    const char *path = helper__text(in, "path");
    if (path[0] != '/')
        return error_set(err, STATUS_INVALID_ARGUMENT, "Command lacks an absolute path");
    return dir_remove_all(path, err);
}
