/* Moves a running virtual machine to another member or pool. `move` is the ID of one attempt. Both sides end up paused,
 * and neither continues until machine_move__settle() brings the leader's decision; that also holds across restarts of
 * the daemon and the host. docs/design/live-moves.md has the design. Any thread; the functions block. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_MACHINE_MOVE_H
#define COVEY_SERVER_AGENT_TRANSFER_MACHINE_MOVE_H

#include "server/agent/registry/host_job.h"
#include "server/agent/system/specs.h"

struct machine_progress {
    int64_t disk_done, disk_total;     /* bytes */
    int64_t memory_left, memory_total; /* bytes; both are 0 until the disks are in sync */
    int64_t passes;                    /* over the memory */
    int64_t throttle_percent;          /* by how much the guest is slowed down */
};

struct machine_sending {
    const InstanceSpec *spec; /* of the running machine */
    const char *move;
    bool differences; /* the target can compare its disks, and keeps the data that they have */
    /* Called a few times a second. Returns false to cancel. */
    bool (*report)(void *ud, const struct machine_progress *progress);
    void *ud;
    const InstanceSpec *target; /* with the new volumes */
};

/* On the source: returns the machine's hardware as text in `arena`. FAILED_PRECONDITION if it cannot move. */
int machine_move__describe(const struct host_job *job, struct arena *arena, const char **layout, struct error *err);
/* On the target, before anything is copied: FAILED_PRECONDITION if it cannot provide that hardware. */
int machine_move__check(struct host *host, const char *layout, struct arena *arena, struct error *err);
/* On the target: starts a QEMU that waits for the machine, which then has the status Frozen here. The volumes of `spec`
 * must exist. The root disk and all writable block volumes must have the source's sizes, and are overwritten unless
 * both sides share them. */
int machine_move__receive(struct host *host, const InstanceSpec *spec, const char *move, const char *layout,
                          struct arena *arena, Covey__Internal__V1__StartInstanceResponse **out, struct error *err);
/* On the source: sends disks and memory to the member at `address`. After a success both sides are paused, and the
 * target has loaded the state and flushed its disks. After a failure the source continues. */
int machine_move__send(struct host *host, const struct machine_sending *sending, const char *address,
                       struct error *err);
/* The same for a move to another pool of this member. The new root volume is prepared as for
 * machine_move__receive(). */
int machine_move__mirror(struct host *host, const struct machine_sending *sending, struct error *err);

/* On either side: applies the decision. The current copy continues, unless a user had paused it, and the other one's
 * QEMU is killed. A transfer in progress is cancelled first. Does nothing if the machine is not part of this move here,
 * so it can be repeated. Uses only the project and the name of `spec`. *alive says whether the machine has a QEMU on
 * this member afterwards; it may be NULL. */
int machine_move__settle(struct host *host, const InstanceSpec *spec, const char *move, bool switched, bool *alive,
                         struct error *err);

struct unsettled_machine {
    const char *project, *name, *move;
    bool is_target;
    int64_t paused_ms; /* for how long it has been waiting for the decision; -1 before that, or if QEMU has exited */
};
/* Returns the machines that are part of a move, in `arena`. They cannot be started or thawed. Asks the supervisor of
 * each. */
const struct unsettled_machine *machine_move__list(struct host *host, struct arena *arena, size_t *count);

/* Binds covey.internal.v1.MachineStreams. */
void machine_move__bind(struct host *host);

#endif
