/* See monitor.h. */
#include "monitor.h"

#include "console_log.h"
#include "init_exit.h"
#include "proto/core/proc.h"
#include "server/helpers/watchdog/supervisors.h"
#include <dirent.h>
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { MONITOR_FORKS = 2 }; /* liblxc detaches the monitor with a double fork */

static const json_t *starting;

static void after_fork(void)
{
    static int forks;
    struct process_identity self;
    if (++forks != MONITOR_FORKS) {
        return;
    }
    const char *lxcpath = helper__text(starting, "lxcpath"), *name = helper__text(starting, "name");
    if (!process_identify(getpid(), &self) || !supervisor_record(&self, lxcpath, name)) {
        _exit(1);
    }
    console_log__watch(helper__text(starting, "log"));
    init_exit__watch(lxcpath, name, helper__text(starting, "log"));
}

void monitor__record_at_start(const json_t *in)
{
    starting = in;
    supervisors_prune(helper__text(in, "lxcpath"));
    if (pthread_atfork(NULL, NULL, after_fork) != 0) {
        core_oom();
    }
}

void monitor__record(struct lxc_container *c, pid_t init, const json_t *in)
{
    struct process_identity child, monitor;
    /* If the monitor still names this init afterwards, the init has not been adopted by another process. */
    if (init > 0 && process_identify(init, &child) && process_identify(child.parent, &monitor) &&
        c->init_pid(c) == init && !supervisor_record(&monitor, helper__text(in, "lxcpath"), c->name)) {
        log_warn("monitor.record", "instance=%s errno=%d", c->name, errno);
    }
}

/* Any process can take a monitor's title, so only root's processes in this PID namespace count. */
static bool is_root_on_host(int pid)
{
    char directory[32], link[48];
    struct stat process, theirs, ours;
    snprintf(directory, sizeof directory, "/proc/%d", pid);
    snprintf(link, sizeof link, "/proc/%d/ns/pid", pid);
    return stat(directory, &process) == 0 && process.st_uid == 0 && stat(link, &theirs) == 0 &&
           stat("/proc/self/ns/pid", &ours) == 0 && theirs.st_ino == ours.st_ino;
}

int monitor__record_all(const char *path)
{
    DIR *all = opendir("/proc");
    if (all == NULL) {
        perror("/proc");
        return 1;
    }
    char *prefix = xasprintf("[lxc monitor] %s ", path);
    int code = 0;
    for (const struct dirent *entry; (entry = readdir(all)) != NULL;) {
        /* The identity is read first, so that the record matches no process if the PID is reused meanwhile. */
        struct process_identity process;
        const int pid = atoi(entry->d_name);
        char *title = pid > 0 && process_identify(pid, &process) ? proc_read(pid, "cmdline") : NULL;
        if (title != NULL && str_prefix(title, prefix) && is_root_on_host(pid) &&
            !supervisor_record(&process, path, title + strlen(prefix))) {
            perror(SUPERVISORS_DIRECTORY);
            code = 1;
        }
        free(title);
    }
    free(prefix);
    closedir(all);
    return code;
}
