/* On the leader: what follows when a container stops or reboots without a request. One with boot.autorestart is started
 * again, an ephemeral one is deleted, and any other is recorded as stopped, so that it stays stopped when its member
 * restarts. Only the member's host can tell such an exit from a failed start or a power failure. */
#ifndef COVEY_SERVER_INSTANCES_HALTED_H
#define COVEY_SERVER_INSTANCES_HALTED_H

/* The name under which an instance is locked while its exit is examined. */
#define HALTED_ACTION "check"

/* At the daemon's start: handles exits as soon as members report them. */
void instances_watch_halted(void);
/* For the sweep: tries again those that had to wait. */
void instances_settle_halted(void);

#endif
