/* See monitor.h. */
#include "monitor.h"

#include "console_log.h"
#include "init_exit.h"
#include "proto/core/proc.h"
#include "server/helpers/watchdog/supervisors.h"
#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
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
