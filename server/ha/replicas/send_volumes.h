/* The steps of a replica update (send.c) for the custom volumes that follow the instance. Thread: the operation's. */
#ifndef COVEY_SERVER_REPLICAS_SEND_VOLUMES_H
#define COVEY_SERVER_REPLICAS_SEND_VOLUMES_H

#include "followers.h"
#include "server/core/operations/jobs.h"
#include "server/services/transfer/transfer.h"

struct sent_volume {
    const struct volume *volume;
    Covey__Internal__V1__VolumeSpec *live;
    Covey__Internal__V1__VolumeSpec *source; /* the hidden snapshot that is sent */
    struct volume_snapshot *snapshots;       /* those that users see */
    size_t snapshot_count;
    struct transfer transfer; /* to one member; each has its own copy of this struct */
};
struct sent_volumes {
    struct op *op;
    int64_t instance;
    const char *uuid; /* the instance's */
    struct sent_volume *items;
    size_t count;
    struct replica_parts parts; /* the existing ones */
    bool keeps_digests;         /* an earlier update is still sending, so its digests have no replica yet */
};

/* Inside a transaction. */
int sent_volumes_load(struct sql *sql, struct op *op, const struct instance *instance, struct sent_volumes *out,
                      struct error *err);
int sent_volumes_load_snapshots(struct sql *sql, struct sent_volumes *volumes, struct error *err);
/* Inside a transaction: ABORTED if other volumes follow the instance now, or if one has been moved or replaced, or has
 * lost a snapshot. */
int sent_volumes_check(struct sql *sql, const struct sent_volumes *volumes, const struct instance *now,
                       struct error *err);
/* Appends the claims that keep other jobs from replacing or moving the volumes. */
void sent_volumes_claim(const struct sent_volumes *volumes, struct job_request *request);
/* Inside a write: records the hidden snapshots as being created. */
int sent_volumes_record_sources(struct sql *sql, const struct sent_volumes *volumes, struct error *err);
/* Adds the volumes to the request for the root's snapshot. */
void sent_volumes_add_to(const struct sent_volumes *volumes, Covey__Internal__V1__SnapshotVolumeRequest *request);
/* Inside a write: keeps the hidden snapshots that are bases, with each replica that was made from them. */
int sent_volumes_keep_sources(struct sql *sql, const struct sent_volumes *volumes, int64_t taken_ns, struct error *err);
/* The same for one of them, or for that of the root. */
int replica_source_keep(struct sql *sql, const Covey__Internal__V1__PoolSpec *pool, const struct replica_part *source,
                        struct error *err);

/* For each member: a write that plans the transfers, the transfers, and a write that stores the result. */
int sent_volumes_begin(struct sql *sql, struct sent_volumes *volumes, uint64_t member, struct error *err);
/* `repairs` says that the former copies and their snapshots may be wrong. */
int sent_volumes_fetch(struct sent_volumes *volumes, bool repairs, struct error *err);
int sent_volumes_arrived(struct sql *sql, const struct sent_volumes *volumes, int64_t taken_ns, struct error *err);

/* Whether updates in this pool are differences to a base. Elsewhere a kept snapshot wastes space. */
bool replica_keeps_base(const Covey__Internal__V1__PoolSpec *pool);
/* Inside a transaction: describes the copy `id` of a root or custom volume, as `member` knows it. */
int replica_copy_spec(struct sql *sql, const Covey__Internal__V1__VolumeSpec *live, int64_t pool, uint64_t member,
                      const char *id, struct arena *arena, Covey__Internal__V1__VolumeSpec **out, struct error *err);
/* Fetches the volume of a replica and its new snapshots, as differences wherever that is possible. */
int replica_fetch(struct transfer *transfer, struct error *err);

#endif
