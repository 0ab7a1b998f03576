/* Snapshots of instances and custom volumes. Each of the two describes itself in a struct snapshot_owner, and its
 * handlers translate their messages into a struct snapshot_request. Everything here runs on the leader. */
#ifndef COVEY_SERVER_SNAPSHOTS_SNAPSHOTS_H
#define COVEY_SERVER_SNAPSHOTS_SNAPSHOTS_H

#include "covey/internal/v1/volume.pb-c.h"
#include "proto/rpc/agent_route.h"
#include "rows.h"
#include "server/core/base/settings.h"
#include "server/core/operations/jobs.h"
#include "server/core/operations/operations.h"
#include "server/core/scheduler/timetable.h"

struct snapshot_request {
    const char *project, *object; /* the name of the instance or volume */
    const char *pool;             /* volumes only */
    uint64_t member;              /* volumes only; 0: any */
    const char *name;             /* of the snapshot; empty for a new one that snapshots.pattern names */
    const char *new_name;
    const char *description; /* volumes only; NULL in an update that keeps it */
    const char *if_match;
    const Google__Protobuf__Timestamp *expires_at; /* NULL: snapshots.expiry for a new one, never in an update */
    bool keeps_expiry;                             /* an update ignores expires_at */
    bool stateful;                                 /* instances only: a new snapshot includes the running state */
    int64_t state_bytes;                           /* the space that this state counts as */
    bool with_companions;                          /* a creation or deletion includes those of companions.h */
    bool with_all_exclusive;                       /* instances only: see VOLUMES_ALL */
};

/* An instance or a custom volume. */
struct snapshot_object {
    int64_t id;
    uint64_t member;
    const char *name;
    const struct settings *config;
    const char *uuid; /* for copies_remove() */
    void *record;     /* the owner's own structure */
};

/* A snapshot with everything that is needed to work on it. */
struct snapshot_target {
    struct arena *arena;
    struct snapshot_object object;
    struct snapshot_row row;
    Covey__Internal__V1__VolumeSpec *volume, *snapshot_volume; /* set by load_volumes */
};

struct snapshot_companions;

struct snapshot_owner {
    const char *noun; /* in messages and logs */
    const struct snapshot_table *table;
    enum job_kind job_kind; /* with which the object is claimed */
    int64_t copy_ms;        /* the time limit for taking or restoring a snapshot on the member */
    /* Their run functions call snapshot_run_*(). Without an update kind, an update is a plain write. */
    const struct op_kind *create_kind, *rename_kind, *delete_kind, *update_kind;
    /* True: a deletion hides the row at once and finds it by the operation's UUID. False: the snapshot stays visible
     * until the deletion has claimed the object, and is found by name. Stored operations rely on this. */
    bool hides_deleted;
    struct timetable *timetable; /* for snapshots.schedule */

    /* ---- inside a transaction ---- */
    int (*find)(struct sql *sql, const struct snapshot_request *request, struct snapshot_target *target,
                struct error *err);
    int (*load)(struct sql *sql, int64_t id, struct snapshot_target *target, struct error *err);
    /* Sets target->volume, and target->snapshot_volume if the row is set. */
    int (*load_volumes)(struct sql *sql, struct snapshot_target *target, struct error *err);
    int (*check_create)(struct sql *sql, const struct snapshot_object *object, struct error *err);
    int (*check_delete)(const struct snapshot_object *object, struct error *err); /* optional */
    /* Inserts target->row together with the object's current settings. */
    int (*insert)(struct sql *sql, const struct snapshot_request *request, const struct snapshot_target *target,
                  const char *operation, struct error *err);
    /* Checks request->if_match, and stores the fields that only this owner has. */
    int (*update)(struct sql *sql, const struct snapshot_request *request, const struct snapshot_target *target,
                  struct error *err);
    /* Emits a lifecycle event of the snapshot. `action` is "created", "renamed", "updated" or "deleted". */
    void (*emit)(const struct snapshot_target *target, const char *action, const struct caller *requestor,
                 const char *context_json);
    /* Sets ALREADY_EXISTS in the words that clients of LXD expect. */
    int (*name_conflict)(const char *object, const char *name, bool renaming, struct error *err);
    char *(*resources)(const struct snapshot_request *request, struct arena *arena); /* JSON, for operations */
    const char *resource_key; /* of the snapshot's URL among the resources of its creation */
    char *(*url)(const struct snapshot_target *target);
    /* Stores what the member has reported about a new snapshot (server/model/backups/consistency.h). */
    int (*store_consistency)(struct sql *sql, const struct snapshot_target *target, const char *consistency,
                             struct error *err);
    /* Optional: finds the snapshots of other objects that belong to this one, and whose rows have this `operation`. */
    int (*find_companions)(struct sql *sql, const struct snapshot_target *target, const char *operation,
                           struct snapshot_companions *out, struct error *err);
    /* Optional: finds the complete companions that every deletion of the snapshot includes. */
    int (*find_dependents)(struct sql *sql, const struct snapshot_target *target, struct snapshot_companions *out,
                           struct error *err);

    /* ---- outside a transaction; these may block ---- */
    int (*check_mounted)(uint64_t member, const Covey__Internal__V1__VolumeSpec *volume, struct error *err);
    /* Optional: replaces the plain call to the member that takes a snapshot. It may leave *response unchanged. */
    int (*take)(const struct snapshot_target *target, struct agent_route route,
                const Covey__Internal__V1__SnapshotVolumeRequest *request,
                Covey__Internal__V1__SnapshotVolumeResponse **response, struct error *err);
    void (*link)(const struct snapshot_target *target); /* optional: the host links the volume by its new name */
};

/* At startup: registers the owner's operation kinds and adds it to the leader's sweep. `owner` has static storage. */
void snapshot_owner_register(const struct snapshot_owner *owner);

/* ---- for handlers ---- */
int snapshot_create(const struct snapshot_owner *owner, struct rpc_call *call, const struct snapshot_request *request,
                    Covey__V1__Operation **out, struct error *err);
int snapshot_rename(const struct snapshot_owner *owner, struct rpc_call *call, const struct snapshot_request *request,
                    Covey__V1__Operation **out, struct error *err);
int snapshot_delete(const struct snapshot_owner *owner, struct rpc_call *call, const struct snapshot_request *request,
                    Covey__V1__Operation **out, struct error *err);
/* `out` is unused for an owner without an update kind. */
int snapshot_update(const struct snapshot_owner *owner, struct rpc_call *call, const struct snapshot_request *request,
                    Covey__V1__Operation **out, struct error *err);

/* ---- for operations ---- */
int snapshot_run_create(const struct snapshot_owner *owner, struct op *op, struct error *err);
int snapshot_run_rename(const struct snapshot_owner *owner, struct op *op, struct error *err);
int snapshot_run_delete(const struct snapshot_owner *owner, struct op *op, struct error *err);

/* Takes a snapshot of the object with this ID as a step of `op`, which must not have claimed the object. A separate
 * operation might never get a worker while all workers wait for such operations. */
int snapshot_create_in_step(const struct snapshot_owner *owner, struct op *op, int64_t object,
                            const struct snapshot_request *request, struct error *err);

/* ---- for restoring: the owner claims the object and stops whatever uses it ---- */

/* Inside a transaction, these fill all of `target`, whose arena must be set. The first finds a complete snapshot by
 * the names in a request; the second finds the newest selected one. */
int snapshot_target_find(const struct snapshot_owner *owner, struct sql *sql, const struct snapshot_request *request,
                         struct snapshot_target *target, struct error *err);
int snapshot_target_load(const struct snapshot_owner *owner, struct sql *sql, struct snapshot_selection selection,
                         struct snapshot_target *target, struct error *err);
/* Replaces the content of the object's volume with the snapshot's. This can be repeated. */
int snapshot_restore_content(const struct snapshot_owner *owner, const struct snapshot_target *target,
                             struct error *err);
/* Returns {"KEY": "NAME"}, the context of a lifecycle event. */
const char *snapshot_event_context(const char *key, const char *name, struct arena *arena);

#endif
