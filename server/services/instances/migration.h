/* Instances to and from other servers: what operations ask of the member that does it (server/agent/transfer/migrate.h). */
#ifndef COVEY_SERVER_INSTANCES_MIGRATION_H
#define COVEY_SERVER_INSTANCES_MIGRATION_H

#include "incoming.h"

/* An operation's metadata: clients connect its streams by them. */
char *migration_metadata(const Covey__V1__InstanceSource *source, struct arena *arena);

/* For runs. The member connects with the other server, and hears what there is; it waits a minute for the rest. */
int migration_open(struct op *op, uint64_t member, const Covey__V1__InstanceSource *source,
                   const Covey__Internal__V1__MigrationOffer **out, struct error *err);
/* It makes the root and the wanted snapshots. `like`: the root that is replaced; NULL: the instance is new. */
int migration_take(struct op *op, uint64_t member, Covey__Internal__V1__InstanceSpec *spec,
                   const struct incomings *wanted, Covey__Internal__V1__VolumeSpec *like,
                   const Covey__Internal__V1__TakenMigration **taken, struct error *err);
/* In the write that lets them count: what the other server told of the volumes' settings. `taken` may be NULL. */
int migration_store_settings(struct sql *sql, int64_t instance, const struct incomings *wanted,
                             const Covey__Internal__V1__TakenMigration *taken, struct arena *arena, struct error *err);

/* POST of an instance with `migration` alone: it goes to another server, which comes for it or waits for it. */
int instance_send(struct rpc_call *call, const Covey__V1__RenameInstanceRequest *request, Covey__V1__Operation **out,
                  struct error *err);
/* The same for a snapshot, which is an instance there. */
int snapshot_send(struct rpc_call *call, const Covey__V1__RenameInstanceSnapshotRequest *request,
                  Covey__V1__Operation **out, struct error *err);
void migration_register(void);

#endif
