/* Whether an instance can run on a member. Every choice of a member and every promise about one rests on
 * fit_check(); docs/design/fit.md explains where its facts come from. Pure. */
#ifndef COVEY_SERVER_PLACEMENT_FIT_H
#define COVEY_SERVER_PLACEMENT_FIT_H

#include "needs.h"

/* A member as the host of a virtual machine. All zero for a container, and if the member has not reported. */
struct placement_machines {
    const char *problem; /* why it cannot run them, or NULL */
    bool emulated;
    bool runs_now; /* the machine to be placed would run */
    int64_t count; /* of the other machines */
    int64_t capacity_bytes, wanted_bytes;
    int64_t assigned_bytes, running_bytes; /* the memory of all other machines, and of those that should run */
};

enum fit_cause {
    FIT_NO_CAUSE,
    FIT_ARCHITECTURE,
    FIT_NO_MACHINES,
    FIT_TOO_SMALL,
    FIT_MEMORY_TAKEN,
    FIT_VOLUME,
    /* The others have a need. */
    FIT_SOURCE,           /* the host lacks the source, or one of its traits */
    FIT_UNREPORTED,       /* the host has not reported on the source */
    FIT_NETWORK_FAULT,    /* a condition says that the member is not on the LAN */
    FIT_NETWORK_DOUBT,    /* or that the LAN is split, and it is not known which part is right */
    FIT_POOL_BROKEN,      /* unavailable, or it takes no writes */
    FIT_POOL_DAMAGED,     /* its disks have lost data */
    FIT_POOL_FULL,        /* no space or no inodes are left */
    FIT_POOL_TOO_SMALL,   /* the instance's data is larger than the free space */
    FIT_POOL_ALMOST_FULL, /* comes with FIT_YES */
    FIT_POOL_TIGHT,       /* its data would leave less than POOL_SPARE_BYTES; comes with FIT_YES */
    FIT_DISK_FAULT,       /* the member has a failing disk; comes with FIT_YES */
};

/* A member's state for one need, from the database. */
struct need_state {
    const char *parent;   /* its own parent interface of the need's network, or NULL */
    enum fit_cause fault; /* the worst condition of the pool or network there */
};

struct fit_instance {
    const char *architecture; /* NULL or "": any */
    struct needs needs;
};

struct fit_host {
    const char *architecture;
    const struct placement_machines *machines;
    const char *missing_volume;      /* an attached volume that the member does not have, or NULL */
    const struct host_facts *facts;  /* NULL if it has reported none */
    const struct need_state *states; /* one for each need, or NULL if there is nothing to say */
};

enum fit_answer { FIT_YES, FIT_NO, FIT_UNKNOWN };

struct fit {
    enum fit_answer answer;
    enum fit_cause cause;
    const struct need *need; /* that is not met, or NULL */
    const char *source;      /* the name of its interface, path, hardware or pool on this member; may be NULL */
    uint32_t lacking;        /* the traits that a FIT_SOURCE lacks */
};

/* A definite obstacle takes precedence over a missing fact. The result borrows from the arguments. */
struct fit fit_check(const struct fit_instance *instance, const struct fit_host *host);
/* Orders results: 0 for a plain yes, and higher numbers for worse ones. */
int fit_rank(const struct fit *fit);
/* For a result with a need: a phrase whose subject is the member, such as `has no interface "br0" for device "eth0"`.
 */
const char *fit_explain(const struct fit *fit, struct arena *arena);

/* The part of fit_check() that concerns QEMU and memory. */
enum fit_cause fit_check_machine(const struct placement_machines *host);
/* Whether a member of the first architecture runs instances of the second. */
bool architecture_runs(const char *member, const char *wanted);

#endif
