/* Snapshots of instances: their rows, what is shown of them, and their volumes, which lie beside the instance's root.
 * Everything loaded lives in the arena that was given. */
#ifndef COVEY_SERVER_INSTANCES_SNAPSHOTS_H
#define COVEY_SERVER_INSTANCES_SNAPSHOTS_H

#include "covey/internal/v1/volume.pb-c.h"
#include "instance.h"
#include "server/services/volumes/bring.h"
#include "server/services/volumes/snapshot_names.h"
#include "server/services/volumes/snapshot_schedule.h"

struct snapshot {
    int64_t id, instance_id, created_ns, expires_ns;
    int64_t source; /* while it is made a copy of that one */
    const char *name, *volume;
    Covey__V1__InstanceSnapshot *was; /* what the instance was then */
};

/* ---- snapshots.c: inside of a transaction ---- */
struct snapshot_filter { /* 0 and NULL = all */
    int64_t id, instance;
    const char *name, *operation; /* of the one that makes it; "" = those that are there */
};
/* By instance, then by creation. Nothing before all members know snapshots (storage/schema/007). */
int snapshots_load(struct sql *sql, const struct snapshot_filter *filter, struct arena *arena, struct snapshot **out,
                   size_t *count, struct error *err);
/* NOT_FOUND `Snapshot not found`. */
int snapshot_load(struct sql *sql, int64_t instance, const char *name, struct arena *arena, struct snapshot **out,
                  struct error *err);
/* A new one, by its names, times and what the instance was: `operation` makes its volume, "" = that is there. Without an id of one it gets a new one. */
int snapshot_insert(struct sql *sql, const struct snapshot *snapshot, const char *operation, struct error *err);
/* Their rows go; their volumes are for copies_remove(). *count, if not NULL: how many. */
int snapshots_drop(struct sql *sql, const struct snapshot_filter *filter, int64_t *count, struct error *err);
/* Whether all members know them: `Wait for other cluster nodes to upgrade their versions`. */
int snapshots_ready(struct sql *sql, struct error *err);

/* ---- the same for callers: list, get, and what full instances show ---- */
Covey__V1__InstanceSnapshot *snapshot_show(const struct snapshot *snapshot, struct arena *arena);

/* ---- volumes; calls to agents ---- */
Covey__Internal__V1__VolumeSpec *snapshot_volume(const char *volume, const Covey__Internal__V1__InstanceSpec *spec,
                                                 struct arena *arena);
Covey__Internal__V1__VolumeSpec *root_volume(const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena);
void snapshot_event(const char *action, const struct instance *instance, const char *name,
                    const struct caller *requestor, const char *context_json);

/* ---- snapshot_move.c: what a move of the instance does with them ---- */
struct moving { /* one volume, from the former member to the new one */
    const char *from, *to;
};
/* With the move's first write: the volumes that its target is to have. `there`: the instance as it will be. */
int snapshots_move_begin(struct sql *sql, const struct instance *now, const struct instance *there,
                         const char *operation, struct arena *arena, struct moving **out, size_t *count,
                         struct error *err);
/* The target gets them. */
int snapshots_move_bring(struct op *op, const struct moving *list, size_t count, const struct volume_way *way,
                         const Covey__Internal__V1__InstanceSpec *from, const Covey__Internal__V1__InstanceSpec *to,
                         struct error *err);
/* When the instance changes over: its snapshots are the new ones, the former are to be removed. */
int snapshots_move_over(struct sql *sql, const struct moving *list, size_t count, const struct instance *former,
                        const char *operation, struct error *err);

/* ---- handlers ---- */
int list_instance_snapshots(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                            struct error *err, void *ud);
int get_instance_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                          struct error *err, void *ud);
int create_instance_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                             struct error *err, void *ud);
int update_instance_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                             struct error *err, void *ud);
int rename_instance_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                             struct error *err, void *ud);
int delete_instance_snapshot(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                             struct error *err, void *ud);
void snapshot_create_register(void);
void snapshot_change_register(void);

/* snapshot_restore.c: PUT of an instance with `restore` */
int instance_restore(struct rpc_call *call, const Covey__V1__UpdateInstanceRequest *request, Covey__V1__Operation **out,
                     struct error *err);
void snapshot_restore_register(void);

/* names.c: in operations, after the instance, or one of its snapshots, has got another name or place. */
void instance_names_follow(int64_t id);
/* The same for one new snapshot, at a cost that does not depend on the others. */
void instance_name_snapshot(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                            const struct snapshot *snapshot, struct arena *arena);

/* snapshot_schedule.c: instances that are due by a key with a schedule. */
struct instances_due {
    const char *key;
    struct snapshot_minutes look_at;
    const struct snapshot_waits *waits;
    struct instance *list;
    int64_t *minutes; /* of each: the last one that asked for it */
    size_t count;
};
int instances_due(struct instances_due *due, struct arena *arena, struct error *err);

/* On the leader's sweep: removes expired ones, and what interrupted operations left. */
void snapshots_sweep(void);
/* The same thread: those that snapshots.schedule asks for in this minute. */
void snapshots_scheduled(void);
/* snapshot_create.c: takes the snapshot that @startup asks for, after `op` has started and unlocked the instance. It is
 * a step of `op`: another operation might never get a worker while all starts wait for theirs. Logs a failure. */
void snapshot_at_start(struct op *op, const struct instance *instance);

#endif
