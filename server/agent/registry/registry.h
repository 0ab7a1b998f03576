/* The table of this host's containers. The registry lock protects the table and its entries, and is held only briefly.
 * Longer work on a container is a job (host_job.h), which marks its entry as busy. */
#ifndef COVEY_SERVER_AGENT_REGISTRY_REGISTRY_H
#define COVEY_SERVER_AGENT_REGISTRY_REGISTRY_H

#include "host_job.h"
#include "server/agent/runtime/runtime.h"
#include "server/agent/system/host_context.h"
#include "statuses.h"
#include <uthash.h>

/* LXD's status codes. */
enum instance_status {
    INSTANCE_STOPPED = 102,
    INSTANCE_RUNNING = 103,
    INSTANCE_STARTING = 106,
    INSTANCE_STOPPING = 107,
    INSTANCE_FREEZING = 109,
    INSTANCE_FROZEN = 110,
    INSTANCE_ERROR = 112,
};

struct instance {
    char *key; /* <name> or <project>_<name>; names the run-time directory */
    char *project, *name;
    char volume[64]; /* the ID of the root volume; "" if unknown */
    int status;
    const struct runtime *runtime; /* of the last start; changed only while the entry is busy */
    int64_t pid;                   /* the process to watch: the instance has stopped or rebooted when it exits */
    int64_t init_pid;              /* the guest's init, or 0 if that is not a process of this host */
    int pidfd;                     /* of `pid` while it is watched, else -1 */
    json_t *groups;                /* from the runtime's list_cgroups() for the last `pid`, or NULL */
    int64_t changed_at;
    uint64_t generation;          /* counts status changes */
    bool unsettled;               /* query the runtime: `pid` could not be watched, or a query failed */
    int64_t settle_at;            /* the earliest time for that query, in monotonic ms */
    struct host_job *jobs;        /* that have the busy mark; NULL while the entry is idle */
    bool halted;                  /* the container stopped without a request (exit_reason.h) */
    int64_t change_generation;    /* the highest of its configuration that was applied; protected by the busy mark */
    char operation[64];           /* the operation of the last start */
    struct owners_job *owners;    /* the change of file owners that holds the busy mark, or its result; may be NULL */
    struct volatile_key *started; /* the keys that the last start returned */
    size_t started_count;
    UT_hash_handle hh;
};

/* A status change that has not been reported yet. */
struct status_event {
    struct status_event *next;
    char *project, *name;
    int64_t status, pid, changed_at;
    bool halted;
};

/* ---- the registry itself ---- */

/* Call registry__free() after a failure too. */
int registry__init(struct host *host, struct error *err);
/* Fills the table from the run-time directories and asks the runtimes which instances are running. */
int instances__load(struct host *host, struct error *err);
/* Wakes all threads in registry__wait() and registry__poll(), so that they see host->stopping. */
void registry__wake_all(struct host *host);
void registry__free(struct host *host);

void registry__lock(struct host *host);
void registry__unlock(struct host *host);

/* Adds a descriptor to those that registry__poll() waits for. Returns false and sets errno on failure. */
bool registry__watch_fd(struct host *host, int fd);
void registry__unwatch_fd(struct host *host, int fd);
enum { REGISTRY_POLL_FDS_MAX = 64 };
/* Waits at most `ms` for a status change or a readable descriptor. Returns the number of readable descriptors. */
size_t registry__poll(struct host *host, int ms, int fds[REGISTRY_POLL_FDS_MAX]);
/* Removes and returns the oldest status change, or NULL. */
struct status_event *registry__next_event(struct host *host);
void status_event_free(struct status_event *event);

/* ---- pure functions ---- */

const char *instance__status_name(int status);
bool instances__alive(int status);
int instances__check_spec(const InstanceSpec *spec, struct error *err);
/* The caller frees the result. */
char *instances__key(const char *project, const char *name);
/* Returns the name of the directories of the root volume and the logs: the volume's ID, or the key if the
 * specification has none. The caller frees it. */
char *instances__id(const InstanceSpec *spec);
int instances__status_of(const struct runtime_status *status);

/* ---- with the registry lock held ---- */

/* Waits at most `ms` for a change of any entry. Entries that the caller has not marked as busy may disappear. */
void registry__wait(struct host *host, int64_t ms);
/* Wakes the threads in registry__wait(). */
void registry__notify(struct host *host);
/* Returns the first entry, or NULL. Continue with `hh.next`. */
struct instance *instances__first(struct host *host);
struct instance *instances__find(struct host *host, const char *key);
void instances__forget_started(struct instance *one);
/* Sets the status and the process to watch. The watcher thread reports the changes in order. */
void instances__set_status(struct host *host, struct instance *one, int status, int64_t pid);
/* Marks the status as unknown. The watcher thread queries the runtime after `after_ms`. */
void instances__unsettle(struct host *host, struct instance *one, int64_t after_ms);
void instances__unwatch(struct host *host, struct instance *one);
/* Whether the entry belongs to another instance of this name, or to a later copy, so that the request is outdated. */
bool instances__is_other(const struct instance *one, const InstanceSpec *spec);
void instances__set_volume(struct instance *one, const char *volume);

/* ---- without the registry lock ---- */

void instances__change(struct host *host, struct instance *one, int status, int64_t pid);
/* Returns the current status. It can change even while the entry is busy, because init may exit. `pid` may be NULL. */
int instances__look(struct host *host, const struct instance *one, int64_t *pid);
/* The same, but *init_pid is the guest's init, for code that enters its namespaces. */
int instances__look_init(struct host *host, const struct instance *one, int64_t *init_pid);
/* Returns the runtime of the entry, or the default one if there is no entry. */
const struct runtime *instances__runtime(struct host *host, const char *key);
/* Like instances__look(), by specification. An unknown container counts as stopped. */
int instances__status(struct host *host, const InstanceSpec *spec, int64_t *pid);
/* If the container is running, records that no stop has been requested. */
void instances__note_run(struct host *host, const char *key);
/* Returns the keys of all entries as an array that the caller releases. */
json_t *instances__keys(struct host *host);

#endif
