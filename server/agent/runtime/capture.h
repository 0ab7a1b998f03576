/* The ability to copy the disks of a guest that keeps running, and to have it freeze its file systems. The caller has
 * marked the instance as busy; agent/storage/quiesce.h has the order of the calls. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_RUNTIME_CAPTURE_H
#define COVEY_SERVER_AGENT_RUNTIME_CAPTURE_H

#include "runtime.h"

/* While it lasts, the guest thaws and continues automatically if this daemon dies. */
struct runtime_hold {
    bool freezes; /* set by the caller: the guest is to freeze its file systems, unless agent.freeze is false */
    bool reports; /* likewise: a failure to do so becomes a condition */
    bool frozen;  /* it has done so; after `release`, also that the freeze has lasted */
    int lease;
};

/* Starts zeroed. */
struct runtime_copies {
    bool in_sync;  /* each copy has all data, and gets every write before the guest's disk acknowledges it */
    int64_t bytes; /* copied so far */
    int64_t seen;  /* for the runtime */
};

struct runtime_capture {
    /* Applies agent.freeze to a running instance. It need not be marked as busy. */
    int (*configure)(struct host *host, const char *key, const InstanceSpec *spec, struct error *err);

    /* Begins to copy the disk of the attached `volume` into the empty disk of the volume `target`. */
    int (*start_copy)(struct host *host, const char *key, const char *volume, const char *target, struct error *err);
    /* Waits at most a second for a change. Fails if a copy has failed. */
    int (*follow_copies)(struct host *host, const char *key, struct runtime_copies *copies, struct error *err);
    /* While the guest is paused: ends the copies, and fails unless they are complete. */
    int (*finish_copies)(struct host *host, const char *key, struct error *err);
    /* Cancels what is left of them, and closes their files. Succeeds if the instance has stopped. */
    int (*remove_copies)(struct host *host, const char *key, struct error *err);

    /* These never fail, because a copy is made even if the guest does not cooperate. `is_frozen` says whether the
     * freeze has lasted until now, and `release` waits briefly until the guest has thawed. */
    void (*hold)(struct host *host, const char *key, struct runtime_hold *hold);
    bool (*is_frozen)(const struct runtime_hold *hold);
    void (*release)(struct host *host, const char *key, struct runtime_hold *hold);
};

#endif
