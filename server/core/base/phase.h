/* The phases of a daemon's life. Thread: any. */
#ifndef COVEY_SERVER_BASE_PHASE_H
#define COVEY_SERVER_BASE_PHASE_H

#include "daemon.h"

enum daemon_phase {
    DAEMON_STARTING,
    DAEMON_BLOCKED, /* runs, and waits for older members (docs/design/upgrade.md) */
    DAEMON_READY,
    DAEMON_REMOVED, /* from the cluster, while it was away (server/cluster/leave.c): for good */
    DAEMON_STOPPING,
};

#define DAEMON_REMOVED_TEXT "This server was removed from the cluster"
#define DAEMON_BLOCKED_TEXT "Wait for other cluster nodes to upgrade their versions, cluster not started yet"

void daemon_set_phase(enum daemon_phase next);
enum daemon_phase daemon_phase(void);

/* lock.c: one daemon (or offline command) per state directory, until the process ends; FAILED_PRECONDITION when another has it. Never waits. */
int daemon_lock(struct daemon *daemon, struct error *err);

#endif
