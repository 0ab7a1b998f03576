/* The rows of what belongs to a replica besides its root volume (replica_rows.h). They are never dropped one by one: a
 * part is an orphan once its replica, volume or snapshot is gone. These functions run inside transactions, allocate in
 * the given arena, and find nothing until all members have the table. */
#ifndef COVEY_SERVER_VOLUMES_REPLICA_PARTS_H
#define COVEY_SERVER_VOLUMES_REPLICA_PARTS_H

#include "server/services/transfer/copies.h"

/* Stored, so the numbers never change. */
enum replica_part_kind {
    PART_VOLUME = 1,   /* the copy of a custom volume */
    PART_SNAPSHOT = 2, /* the copy of its snapshot */
    PART_SOURCE = 3,   /* on the instance's member: the snapshot that was sent, as the base of the next difference */
};

struct replica_part {
    int64_t id, instance, pool_id, taken_ns;
    enum replica_part_kind kind;
    int64_t of;       /* the row of the custom volume; 0 for the source of the root */
    int64_t snapshot; /* the row of its snapshot, or 0 */
    uint64_t member;
    const char *volume;
    const char *name; /* POOL/NAME of the custom volume; only set by a load */
};
struct replica_parts {
    struct replica_part *items;
    size_t count;
};

/* Loads an instance's parts by name, without orphans. */
int replica_parts_load(struct sql *sql, int64_t instance, struct arena *arena, struct replica_parts *out,
                       struct error *err);
/* Finds the member's copy of a custom volume, or with `snapshot` of that snapshot. Returns NULL if there is none. */
const struct replica_part *replica_parts_find(const struct replica_parts *parts, uint64_t member, int64_t of,
                                              int64_t snapshot);
int replica_part_add(struct sql *sql, const struct replica_part *part, struct error *err);
/* Deletes the row, because an object names its volume from now on. */
int replica_part_claim(struct sql *sql, const struct replica_part *part, struct error *err);

int replica_parts_orphans(struct sql *sql, int64_t *count, struct error *err);
/* Deletes the orphans of an instance (0: of all), and marks their volumes for copies_remove() with its UUID. */
int replica_parts_drop_orphans(struct sql *sql, int64_t instance, struct error *err);
/* The same after the row of a custom volume was deleted, so that its pool can be deleted at once. */
int replica_parts_drop_of(struct sql *sql, int64_t volume, struct error *err);

#endif
