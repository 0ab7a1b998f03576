/* The ID with which the keys of this cluster's backups begin. A standalone server uses the beginning of its
 * certificate's fingerprint. It keeps that ID when it becomes a cluster, if it has an instance, a volume or a backup
 * target. Otherwise the cluster uses its UUID, because hosts from one disk image may have the same certificate. */
#ifndef COVEY_SERVER_CLUSTER_BACKUP_IDENTITY_H
#define COVEY_SERVER_CLUSTER_BACKUP_IDENTITY_H

#include "server/core/base/daemon.h"

/* Keys of the local database, which override a standalone server's ID and its epoch 1. */
#define BACKUP_ID_KEY "backup_id"
#define BACKUP_EPOCH_KEY "backup_epoch"

enum { BACKUP_SERVER_ID_DIGITS = 16 };

struct backup_identity {
    const char *id;
    const char *former; /* the ID of its first member, if version 0.2 or earlier enabled it; otherwise "" */
    uint64_t epoch;
};

/* The identity of a standalone server. Needs only the local database. The texts live in the arena. */
struct backup_identity backup_identity_standalone(struct arena *arena);
/* Inside a transaction. The texts live in the arena. */
int backup_identity_read(struct sql *sql, struct arena *arena, struct backup_identity *out, struct error *err);
/* Inside the write that creates the cluster's row. */
int backup_identity_inherit(struct sql *sql, struct error *err);
/* For a member that has left: it gets a new ID, because the cluster may still be using its first one. */
int backup_identity_renew(struct daemon *daemon, struct error *err);

#endif
