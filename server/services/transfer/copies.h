/* Volumes that no object names: copies that are being made, and what is to be removed. */
#ifndef COVEY_SERVER_VOLUMES_COPIES_H
#define COVEY_SERVER_VOLUMES_COPIES_H

#include "covey/internal/v1/volume.pb-c.h"
#include "server/core/base/daemon.h"

struct copy_owner {
    const char *uuid;           /* an instance's volatile.uuid, or a custom volume's id */
    const char *project, *name; /* of the instance whose root it is */
    int64_t pool_id;
};

#define VOLUME_ROOT COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_ROOT
#define VOLUME_CUSTOM COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM
#define VOLUME_SNAPSHOT COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT

/* Of the rows that are written now: a standalone server is in the epoch that its cluster will begin with. */
#define COPIES_EPOCH "coalesce((SELECT epoch FROM cluster WHERE id = 1), 1)"

/* Before the database says that epoch ?1 has begun: what was to be removed is so still, for ids are used once. What was being
 * made stays as it is: an object may have got it afterwards, which a recovered database is too old to know. */
#define COPIES_NEW_EPOCH                                                                                               \
    "UPDATE volume_copies SET epoch = CAST(?1 AS INTEGER) WHERE operation = '' AND epoch = " COPIES_EPOCH              \
    " AND epoch < CAST(?1 AS INTEGER)"

/* ---- inside a transaction ---- */
/* A volume that `operation` is going to make for the owner on `member`; "": that is to be removed. */
int copy_add(struct sql *sql, struct copy_owner owner, Covey__Internal__V1__VolumeKind kind, uint64_t member,
             const char *volume, const char *operation, struct error *err);
/* All that are being made for the owner are to be removed: a try has failed, or begins anew. */
int copies_give_up(struct sql *sql, const char *uuid, struct error *err);
/* The copy is the owner's from now on, and the `former` volume on `member` is to be removed. ABORTED when it was given
 * up. */
int copy_swap(struct sql *sql, const char *volume, const char *operation, uint64_t member, const char *former,
              struct error *err);
/* The noted volume is this owner's: of a former one that was in another pool, or called otherwise. */
int copy_belongs(struct sql *sql, const char *volume, struct copy_owner owner, struct error *err);

/* ---- outside ---- */
/* Removes what the owner has given up; where that fails, or its member is away, a later round does it. */
void copies_remove(const char *uuid);
void copies_remove_later(const char *uuid); /* returns at once */
void copies_remove_from(uint64_t member);   /* all that is to be removed there */
void copies_sweep(void);                    /* each round of the leader's sweep */
/* Who says what becomes of volumes that were being made in an earlier epoch (server/ha/recovery/left.c): called by the sweep while there are any. */
void copies_settled_by(void (*fn)(void));

#endif
