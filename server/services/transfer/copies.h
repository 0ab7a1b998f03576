/* The table volume_copies records volumes that no object names: those that an operation is creating, and those that
 * must be removed. */
#ifndef COVEY_SERVER_TRANSFER_COPIES_H
#define COVEY_SERVER_TRANSFER_COPIES_H

#include "covey/internal/v1/volume.pb-c.h"
#include "server/core/base/daemon.h"

struct copy_owner {
    const char *uuid;           /* an instance's volatile.uuid, a custom volume's ID, or an operation's UUID */
    const char *project, *name; /* of the instance, for a root volume */
    int64_t pool_id;
};

#define VOLUME_ROOT COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_ROOT
#define VOLUME_CUSTOM COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM
#define VOLUME_SNAPSHOT COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT
#define VOLUME_BACKUP COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_BACKUP

/* For name_lock(), with the instance's UUID: an update of its replicas has this lock while it uses their volumes. */
#define REPLICAS_LOCK "Replication of"

/* The epoch of new rows. A standalone server is in the epoch with which its cluster will begin. */
#define COPIES_EPOCH "coalesce((SELECT epoch FROM cluster WHERE id = 1), 1)"

/* Run this before the database enters epoch ?1. Volumes that were to be removed still are, because IDs are used once.
 * Volumes that were being created keep their epoch: an object may have claimed one after the state that a recovered
 * database shows. */
#define COPIES_NEW_EPOCH                                                                                               \
    "UPDATE volume_copies SET epoch = CAST(?1 AS INTEGER) WHERE operation = '' AND epoch = " COPIES_EPOCH              \
    " AND epoch < CAST(?1 AS INTEGER)"

/* ---- inside a transaction ---- */

/* Records a volume that `operation` is going to create on `member`. With operation "", it is to be removed. */
int copy_add(struct sql *sql, struct copy_owner owner, Covey__Internal__V1__VolumeKind kind, uint64_t member,
             const char *volume, const char *operation, struct error *err);
/* Deletes the record, because an object names the volume from now on. ABORTED if it was given up. */
int copy_claim(struct sql *sql, const char *volume, const char *operation, struct error *err);
/* Marks all volumes that are being created for the owner for removal, after a failure or before a retry. */
int copies_give_up(struct sql *sql, const char *uuid, struct error *err);
/* Has the owner's recorded volumes examined before their removal, like those of an earlier epoch. */
int copies_doubt(struct sql *sql, const char *uuid, struct error *err);
/* copies_give_up() as a db_write_fn. `ud` is the owner's UUID. */
int copies_write_give_up(struct sql *sql, void *ud, struct buf *result, struct error *err);

/* ---- outside transactions ---- */

/* Removes the owner's marked volumes. The reconciler retries those that fail or whose member is offline. */
void copies_remove(const char *uuid);
void copies_remove_on(const char *uuid, uint64_t member);
void copies_remove_later(const char *uuid); /* returns at once */
void copies_remove_from(uint64_t member);   /* all marked volumes of the member */
void copies_remove_in(int64_t pool);        /* all marked volumes in the pool */

struct copies_pin;
/* Postpones the removal of these volumes, because this leader is about to read them. Borrows the IDs. Never blocks. */
struct copies_pin *copies_pin(const char *const *volumes, size_t count);
/* Sets *pin to NULL, which it may be already. The reconciler then removes what is marked. */
void copies_unpin(struct copies_pin **pin);

/* At startup: adds the reconciler's step. Volumes of an earlier epoch are left to server/ha/recovery. */
void copies_register(void);

#endif
