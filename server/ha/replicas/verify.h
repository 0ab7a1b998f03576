/* Compares the contents of replicas with their sources. On the leader. */
#ifndef COVEY_SERVER_REPLICAS_VERIFY_H
#define COVEY_SERVER_REPLICAS_VERIFY_H

#include "covey/v1/replica.rpc.h"
#include "server/services/transfer/copies.h"

struct replica;
struct op;
struct sent_volumes;

/* ---- verify.c ---- */
Api_Replicas_VerifyInstanceReplicas verify_instance_replicas;
void verify_register(void);
/* Asks the members whether the instance's replicas have their root and volumes, and marks those that do not as damaged.
 * If the disk has an earlier replica instead, that one is listed. Reads no contents. A replica that cannot be checked
 * keeps its state. Blocks. */
void replicas_probe(const char *project, const char *name);
void replicas_probe_all(void);
/* The same for the replicas on one member. Returns whether all could be checked. */
bool replicas_probe_member(uint64_t member);
/* At startup: server/ha/recovery supplies the search for those earlier replicas in a member's pools. */
void replicas_search_with(void (*search)(uint64_t member, char **pools, size_t count));

/* ---- returned_disks.c ---- */
void returned_disks_register(void);

/* ---- digests.c ---- */
/* Inside a transaction: the digest of the custom volume `of`, or (0) of the root, when it was last read for this
 * replica. That may be earlier than the replica's date. *digest lives in `arena`, and is NULL if there is none. */
int replica_digest_find(struct sql *sql, const struct replica *replica, const Covey__Internal__V1__VolumeSpec *volume,
                        int64_t of, const char **digest, struct arena *arena, struct error *err);
/* The rest blocks. */
/* Has the member read the volume, unless `op` is cancelled. *digest lives in the operation's arena, and is "" if the
 * member has no such volume. */
int replica_digest(struct op *op, uint64_t member, const Covey__Internal__V1__VolumeSpec *volume, const char **digest,
                   struct error *err);
/* In an update: stores the digests of the hidden snapshots that will not be kept. `root` is the one of the root volume.
 * A failure is only logged, because a replica that cannot be verified is better than none. */
void replica_digests_record(uint64_t member, const Covey__Internal__V1__VolumeSpec *root,
                            const struct sent_volumes *volumes, int64_t taken_ns);

#endif
