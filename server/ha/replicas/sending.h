/* One attempt at an update of replicas. send.c prepares and ends it, send_members.c transfers the data, and
 * send_space.c deals with members that lack space. Thread: the operation's; its branches only read this state. */
#ifndef COVEY_SERVER_REPLICAS_SENDING_H
#define COVEY_SERVER_REPLICAS_SENDING_H

#include "hung_targets.h"
#include "idle.h"
#include "last_contents.h"
#include "send_hold.h"
#include "send_place.h"
#include "send_turn.h"
#include "send_volumes.h"

struct sending {
    struct op *op;
    const Covey__V1__InstanceReplicasRequest *request;
    struct replica_turn *turn;
    struct online_members online;
    struct instance *instance;
    Covey__Internal__V1__InstanceSpec *spec;
    struct snapshot *snapshots; /* those that users see */
    size_t snapshot_count;
    struct replica *replicas; /* the existing ones */
    size_t replica_count;
    struct replica_targets targets;
    struct replica_targets recipients; /* the targets that are served now */
    struct error *failures;            /* for each target */
    struct hung_targets hung;
    struct idle_check idle;
    struct last_contents contents;
    char source[37]; /* the snapshot that is sent */
    struct replica_date date;
    const char *lineage; /* of that snapshot */
    struct replica_sources sources;
    const char *consistency;
    struct sent_volumes volumes;
    Covey__Internal__V1__SnapshotVolumeRequest snapshot;
    struct job *job;
    struct source_hold hold; /* while it lasts, so does the job */
    bool is_updated;         /* a suitable member has a current replica */
    const char *culprit;     /* of the failure on a target, or NULL; see struct condition */
    const char *failed_on;   /* the name of that target, or NULL */
    bool has_foreign;        /* a replica from which the instance is not known to descend */
    bool has_passed;         /* its turn, so other updates may have run since the snapshot */
    bool retries_setbacks;   /* the first attempt at a user's request tries every member */
    bool may_repeat;
    bool repeat; /* it has failed, because another operation has changed the instance */
};

/* ---- send.c ---- */

/* The member's copy of a snapshot, or with 0 of the root. Ignores what is in another pool than the instance. */
const struct replica *sending_replica_on(const struct sending *in, uint64_t member, int64_t snapshot);
bool sending_has_moved(const struct sending *in, const struct instance *now);
/* From now on, the instance's member runs it only under a lease, whose end a failover can wait for. Blocks. */
int sending_require_lease(const struct sending *in, struct arena *arena, struct error *err);

/* ---- send_members.c ---- */

/* Sends the hidden snapshots to all recipients at once, and sets their `failures`. Blocks. It returns with the turn,
 * unless the operation was cancelled or the leadership has ended. */
void sending_serve_members(struct sending *in);

#endif
