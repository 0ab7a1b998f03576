/* The part of a failover (failover_switch.c) that switches custom volumes to their replicas. Each volume keeps its name
 * and its row. The copy on the lost member becomes another volume, with the snapshots and backups that only it has. */
#ifndef COVEY_SERVER_REPLICAS_CHANGE_VOLUMES_H
#define COVEY_SERVER_REPLICAS_CHANGE_VOLUMES_H

#include "followers.h"

struct changed_volumes {
    struct followers followers; /* load them before the lost copy exists, which has the same profiles */
    struct volume *left;        /* for each, the volume that keeps the lost member's copy; NULL if none is created */
    int64_t left_instance;      /* the instance that attaches those */
};

/* Inside the write, while the replica's row exists. `left` is the instance that keeps the lost member's root. */
int change_volumes(struct sql *sql, const struct instance *instance, uint64_t member, int64_t left, struct arena *arena,
                   struct changed_volumes *out, struct error *err);
/* Inside the write, after the row has got another ID on disk: creates the volume `left` with the former one, and with
 * the snapshots and backups. `instance` is the lost copy that attaches it, or 0. */
int change_volumes_keep_lost(struct sql *sql, const struct volume *volume, int64_t instance, struct arena *arena,
                             struct volume *left, struct error *err);
/* Inside the write: inserts `left`, which still has the name and the settings of the original. Its suffix is
 * the first free one from number `first` on: -lost, -lost2, … */
int change_volumes_insert_lost(struct sql *sql, struct volume *left, int64_t instance, unsigned first,
                               struct arena *arena, struct error *err);
/* Inside the write: gives the volume with this row a snapshot that has the data of `copy`. */
int change_volumes_add_snapshot(struct sql *sql, const struct replica_part *copy, int64_t volume, struct error *err);
/* Like change_volumes(), for volumes that are given up: only their lost copies remain. `left_instance` may be 0. */
int change_volumes_give_up(struct sql *sql, struct changed_volumes *changed, struct arena *arena, struct error *err);
/* Makes the devices of the instance's lost copy attach the lost member's volumes. */
void change_volumes_attach_left(const struct changed_volumes *changed, const struct instance *instance,
                                struct spec *own, struct arena *arena);
/* The same for the lost copy's snapshots. Inside the write, after the instance has got its own rows of them. */
int change_volumes_attach_in_snapshots(struct sql *sql, const struct changed_volumes *changed, struct error *err);
/* Inside the write: makes a stopped instance and its snapshots attach `left` instead of `was`. */
int change_volumes_redirect(struct sql *sql, const struct instance *user, struct volume was, struct volume left,
                            struct arena *arena, struct error *err);
/* Inside the write: frees the base of a replica's volume that receives no further updates. */
int change_release_base(struct sql *sql, const struct instance *instance, uint64_t member, int64_t pool,
                        const char *volume, struct error *err);
/* After the write: applies the volumes' current settings on the new member, and emits events. Blocks. */
void change_volumes_finish(const struct changed_volumes *changed, const struct caller *requestor, struct arena *arena);

#endif
