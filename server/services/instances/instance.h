/* Between the files of this folder: an instance as the leader's controllers see it, and the steps of
 * operations. Everything loaded lives in the arena that was given. */
#ifndef COVEY_SERVER_INSTANCES_INSTANCE_H
#define COVEY_SERVER_INSTANCES_INSTANCE_H

#include "covey/internal/v1/agent.pb-c.h"
#include "covey/v1/instance.pb-c.h"
#include "server/core/base/keys.h"
#include "server/services/instances/policy/power_rules.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include "server/core/operations/jobs.h"
#include "server/core/operations/operations.h"
#include "server/core/base/settings.h"
#include "server/model/instances/instance_type.h"
#include "server/services/transfer/copies.h"

enum {
    INSTANCE_PROFILES_MAX = 64,
    INSTANCE_STATE_WAIT_MS = 3000,   /* for the live state, per member */
    INSTANCE_STATE_PARALLEL = 4,     /* questions to one member at a time */
    INSTANCE_START_MS = 180000,
    INSTANCE_STOP_SLACK_MS = 60000,  /* beyond the clean stop's own timeout */
    INSTANCE_CREATE_MS = 1800000,    /* unpacking, fetching an image */
    INSTANCE_DELETE_MS = 600000,
    INSTANCE_BULK_PARALLEL = 8,      /* state changes of one bulk operation at a time */
    INSTANCE_PATIENT_MS = 3000,      /* a stop without time limit is waited for on its member so long, then here, where it costs no worker of the agent */
    INSTANCE_PATIENT_POLL_MS = 200,
    INSTANCE_SWEEP_MS = 5000,
    NAME_TRIES_MAX = 32,             /* made-up names, MAC addresses */
};

enum instance_code { CODE_STOPPED = 102, CODE_RUNNING = 103, CODE_FROZEN = 110, CODE_ERROR = 112 };
enum instance_phase { PHASE_CREATED = 0, PHASE_CREATING = 1, PHASE_DELETING = 2 };

struct pending_items { /* see read/pending_items.h */
    struct pending_item *items;
    size_t count;
};

struct instance {
    int64_t id, project_id, pool_id;
    uint64_t member;
    int64_t member_state; /* enum member_state */
    const char *member_name, *project, *name, *description, *operation;
    const char *volume; /* id of its root volume, "" = its uuid; NULL: volumes have no ids yet (storage/schema/004) */
    int64_t architecture, created_ns, used_ns, phase;
    enum instance_type type;
    bool ephemeral, stateful;
    char **profiles;
    int64_t *profile_ids;
    size_t profile_count;
    struct spec own, expanded;
    struct power power; /* only of an instance that was loaded alone; power_read() gives it for others */
    unsigned pending;          /* enum change_part: what is stored, but may not be in effect yet */
    const char *pending_error; /* why the last attempt to apply that failed, or NULL */
    struct pending_items pending_items; /* loaded only if something is pending */
    struct job *job; /* NULL when loaded; a caller sets it for steps that need the claims of its job on other objects */
};

/* ---- load.c ---- */
struct instance_filter {
    const char *project; /* NULL = all */
    const char *name;    /* NULL = all; with a project only */
    int64_t profile;     /* 0 = all; without the two above: those that use this profile */
    const struct spec *profile_as; /* it is taken to be this; NULL: as it is stored */
};
/* One pass per table. Sorted by name, then project. `specs`: configuration, devices and profiles too. */
int instances_load(struct sql *sql, const struct instance_filter *filter, bool specs, struct arena *arena, struct instance **out, size_t *count, struct error *err);
/* NOT_FOUND `Instance not found`; unknown project: `Project not found`. Inside a transaction. */
int instance_load(struct sql *sql, const char *project, const char *name, struct arena *arena, struct instance **out, struct error *err);
int instance_load_id(struct sql *sql, int64_t id, struct arena *arena, struct instance **out, struct error *err);
const char *instance_uuid(const struct instance *instance); /* every instance has one since it was created */
struct copy_owner instance_owner(const struct instance *instance); /* of volumes that no row names */
/* What the agent needs; inside a transaction. */
int instance_agent_spec(struct sql *sql, const struct instance *instance, struct arena *arena, Covey__Internal__V1__InstanceSpec **out, struct error *err);
/* The pool of its root disk as its member knows it; NULL without one. Inside a transaction. */
int instance_pool(struct sql *sql, const struct instance *instance, struct arena *arena, Covey__Internal__V1__PoolSpec **out, struct error *err);
int instance_no_root(struct error *err); /* of a new one, with what to do about it */
/* The pool that the root disk among expanded devices names; it must be made. Inside a transaction. */
int instance_find_pool(struct sql *sql, const struct device_set *devices, int64_t *id, struct error *err);
/* Both, linearizable, for handlers and runs. `spec` may be NULL. */
int instance_find(const char *project, const char *name, struct arena *arena, struct instance **out, Covey__Internal__V1__InstanceSpec **spec, struct error *err);
/* For runs, between two calls to an agent: a leader that slept meanwhile must not start or kill what the next one has stopped or started. Fails with not_leader. */
int leads_still(struct error *err);
/* Own settings on top of the profiles, in the given order. */
int instance_expand(struct sql *sql, const int64_t *profile_ids, size_t count, const struct spec *own, struct spec *expanded, struct arena *arena, struct error *err);
/* Profile ids by name, in order: `Requested profile "x" doesn't exist`. */
int profiles_resolve(struct sql *sql, int64_t project, char *const *names, size_t count, int64_t *ids, struct error *err);
int config_put(struct sql *sql, int64_t instance, const char *key, const char *value, struct error *err); /* NULL removes */
/* It does not run any more: volatile keys that name interfaces of its host go. */
int instance_forget_interfaces(struct sql *sql, int64_t id, struct error *err);
#define TEMPLATE_TRIGGER "volatile.apply_template"
/* The next start applies the templates of its image that are for this: "copy", "rename" (a creation sets "create" by itself). */
int instance_defer_template(struct sql *sql, int64_t id, const char *trigger, struct error *err);
int config_flag(const struct settings *config, const char *key, bool fallback);

/* ---- service.c: what handlers share ---- */
char *instance_url(struct arena *arena, const char *noun, const char *project, const char *name);
char *instance_resources(struct arena *arena, const char *project, const char *name); /* JSON */
/* UNAVAILABLE when the member is offline. */
int instance_reachable(const struct instance *instance, struct error *err);
/* The live status; what looks stopped is asked of the member itself, because a new leader has not heard of everything yet. */
int64_t instance_live_status(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena);
bool code_alive(int64_t code);
/* Whether a stop deletes it: it is ephemeral, and not protected. */
bool instance_ends_with_stop(const struct instance *instance); /* run_steps.c */

/* ---- for operations on one instance or on many; the caller holds the instance ---- */
/* Starts an instance that the operation has stopped or moved, and records that. Fails if a user has stopped it, also meanwhile:
 * instance_stays_stopped() is then true. */
int instance_start(struct op *op, struct instance *instance, Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err); /* run_steps.c */
static inline bool instance_stays_stopped(const struct instance *instance)
{
    return instance->power.stored && (power_stopped_by_user(instance->power.state) ||
                                      (instance->power.state == POWER_OFF && config_restore_unconfirmed()));
}
enum shutdown_kind {
    SHUTDOWN_PLANNED, /* kills only after a boot.host_shutdown_timeout that is set; otherwise fails, and the guest runs on */
    SHUTDOWN_OF_HOST, /* kills after boot.host_shutdown_timeout or its default, as the host is about to do */
    SHUTDOWN_KILL,
};
/* Writes nothing to the database. A user's forced stop may run beside the caller's `job` meanwhile; the instance then
 * stays stopped. */
int instance_shut_down(struct job *job, const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec,
                       enum shutdown_kind kind, struct error *err);
int64_t instance_shutdown_s(const struct settings *config); /* the time limit that its configuration gives a stop of the host */
void instance_event(const char *action, const struct instance *instance, const struct caller *requestor, const char *context_json);

/* ---- list.c, update.c, nics.c, create_plan.c ---- */
/* What is known of it without its member. */
Covey__V1__Instance *instance_show(const struct instance *instance, struct arena *arena);
char *instance_etag(const struct instance *instance, struct arena *arena);
/* Whether its NICs can be in one network with each other, and with those of its member's other instances (nics.c). Those that it had `before` stay. Of `who`
 * project, name and member count. Inside a transaction. */
int instance_check_nics(struct sql *sql, const struct instance *who, const struct device_set *before, const struct device_set *devices,
                        struct arena *arena, struct error *err);
/* The same of an instance that comes to another member as it is: only beside those that are there. */
int instance_check_neighbours(struct sql *sql, const struct instance *who, struct arena *arena, struct error *err);
/* The identity and the ids of a container are not the user's to lose or change: programs that know no volatile keys send configurations without them. */
void instance_keep_volatile(const struct settings *old, struct settings *next, struct arena *arena);
int instance_store_profiles(struct sql *sql, const struct instance *instance, const int64_t *ids, size_t count, struct error *err);
/* MAC addresses for NICs without one, as volatile keys of `own`. Inside a transaction. */
int instance_fill_volatile(struct sql *sql, struct spec *own, const struct device_set *expanded, struct arena *arena, struct error *err);

/* ---- autostart.c, shutdown.c, reconciler.c ---- */
/* Instances of this member whose configuration or last state says so are started (asynchronously, through the leader). */
void instances_autostart(struct daemon *daemon);
/* Some of these are still to be started: who waits for the daemon waits for them, too, but not for ever (delays, no leader). */
bool instances_starting(void);
/* Clean stop of all containers on this member (shutdown): in parallel, bounded, killed after their timeout; works without a leader. */
void instances_stop_all(struct daemon *daemon, bool patient); /* `patient`: open connections get time to end */
void instances_sweep_register(void);

#endif
