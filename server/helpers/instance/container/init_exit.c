/* See init_exit.h. Only its parent learns the init's status, and liblxc passes it neither to a hook nor to a caller of
 * a daemonized start. The monitor is a fork of this program, so this file provides the waitpid() that liblxc calls. */
#include "init_exit.h"

#include "proto/core/core.h"
#include "proto/core/proc.h"
#include "server/helpers/common/exit_record.h"
#include "server/helpers/init/plan.h"
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

static struct {
    pid_t pid; /* 0 in other processes than the monitor and its children */
    char *record, *exit_status, *exit_log;
} monitor;

/* NULL only removes the record. */
static void write_record(const char *text)
{
    unlink(monitor.record);
    if (text != NULL && symlink(text, monitor.record) < 0) {
        return; /* The monitor has no log of ours, and the container must run on a full disk too. */
    }
}

void init_exit__watch(const char *lxcpath, const char *name, const char *lxc_log)
{
    const char *slash = strrchr(lxc_log, '/');
    monitor.pid = getpid();
    monitor.record = xasprintf("%s/%s/" EXIT_RECORD, lxcpath, name);
    monitor.exit_status = xasprintf("%s/%s/" APPLICATION_DIRECTORY "/" APPLICATION_EXIT_STATUS, lxcpath, name);
    monitor.exit_log = slash != NULL ? xasprintf("%.*s/" APPLICATION_EXIT_LOG, (int)(slash - lxc_log), lxc_log) : NULL;
    write_record(EXIT_UNSEEN);
}

/* The monitor's other children, such as hooks, are not the first process of a PID namespace. */
static bool is_init(pid_t pid)
{
    char *status = proc_read(pid, "status");
    const char *line = status != NULL ? strstr(status, "\nNSpid:") : NULL;
    const char *end = line != NULL ? strchr(line + 1, '\n') : NULL;
    const bool found = end != NULL && str_prefix(end - 2, "\t1\n");
    free(status);
    return found;
}

/* Returns whether this is an application, because only those have the directory for the status. */
static bool record_exit_status(int status)
{
    char number[16];
    snprintf(number, sizeof number, "%d", status);
    if (symlink(number, monitor.exit_status) < 0) {
        return false;
    }
    const int flags = O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC;
    const int log = monitor.exit_log != NULL ? open(monitor.exit_log, flags, 0600) : -1;
    if (log >= 0) {
        dprintf(log, "%d\n", status);
        close(log);
    }
    return true;
}

/* The kernel reports a guest's poweroff as SIGINT and its reboot as SIGHUP. An init cannot be killed with these. */
static void record_status(int status)
{
    char text[32];
    const int signo = WIFSIGNALED(status) ? WTERMSIG(status) : 0;
    if (signo == SIGHUP) {
        return;
    }
    const int code = signo == 0 ? WEXITSTATUS(status) : signo == SIGINT ? 0 : 128 + signo;
    const bool is_application = record_exit_status(code);
    snprintf(text, sizeof text, "%s%d", signo == 0 ? EXIT_FAILED : "", signo == 0 ? code : signo);
    write_record(code == 0 || (signo == 0 && is_application) ? NULL : text);
}

// NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name): the C library's names are reserved
pid_t waitpid(pid_t pid, int *status, int options)
{
    const int saved = errno;
    const bool records = pid > 0 && monitor.pid != 0 && monitor.pid == getpid() && is_init(pid);
    int result = 0;
    errno = saved;
    const pid_t child = wait4(pid, &result, options, NULL);
    if (child > 0 && records && (WIFEXITED(result) || WIFSIGNALED(result))) {
        record_status(result);
        errno = saved;
    }
    if (child > 0 && status != NULL) {
        *status = result;
    }
    return child;
}
