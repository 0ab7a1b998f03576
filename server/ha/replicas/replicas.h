/* What the files of this directory share. failover.h has the failover itself. */
#ifndef COVEY_SERVER_REPLICAS_H
#define COVEY_SERVER_REPLICAS_H

#include "candidates.h"
#include "covey/v1/replica.rpc.h"
#include "guard.h"
#include "rules.h"
#include "server/model/conditions.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/placement/candidates.h"
#include "server/services/volumes/replica_rows.h"
#include "usability.h"

#define REPLICA_MEMBERS "replica.members"
#define REPLICA_SCHEDULE "replica.schedule"

enum { REPLICAS_MAX = 16 }; /* of one instance; the validator of replica.members has the same limit */

/* How many replicas the instance should have. */
size_t replicas_wanted(const struct instance *instance);
/* Takes REPLICAS_LOCK. Blocks while another update or a verification of the instance runs, which can take hours. */
int replicas_lock(const char *uuid, struct error *err);

/* ---- lease.c: the leader's side of leases ---- */

Internal_Replicas_RenewLease renew_lease;
void leases_note_leadership(void); /* at each tick of the leader */
/* Inside a transaction: whether the instance may run only while its member holds a lease. */
int lease_covers(struct sql *sql, const struct instance *instance, bool *covered, struct error *err);
/* Inside a write of a move: the member gets no lease until the operation ends, or this is called with member 0. */
int lease_bar(struct sql *sql, const char *operation, uint64_t member, struct error *err);
/* Inside a transaction: the longest lease under which the member may run instances; 0 = unlimited, -1 = none. */
int lease_read_longest(struct sql *sql, uint64_t member, int64_t *ms, struct error *err);
/* For a member that gets no more leases: returns once all its leases have ended. An unlimited lease is an error, unless
 * the member is `gone` for good. */
int lease_await_end(uint64_t member, bool gone, struct error *err);
/* The same for a member that is not barred. Fails if it gets another lease meanwhile. */
int lease_await_expiry(uint64_t member, bool gone, struct error *err);

/* ---- send.c: updates the replicas; the caller releases the turn afterwards ---- */

struct replica_turn;
int replicas_send(struct replica_turn *turn, const Covey__V1__InstanceReplicasRequest *request, struct error *err);

/* ---- send_request.c ---- */

Api_Replicas_UpdateInstanceReplicas update_instance_replicas;
void replicas_send_register(void);

/* ---- shortage.c ---- */

/* Inside a transaction, after a decision: says "MEMBER: why" for a member that the query refuses. */
int replicas_refusal(struct sql *sql, const struct instance *instance, const struct placement_query *query,
                     uint64_t member, const char **out, struct arena *arena, struct error *err);

struct replica_shortage {
    const char *reason;               /* a sentence; NULL if enough members can take a replica */
    struct Covey__V1__Advice *advice; /* for a lasting shortage; NULL if the condition's default fits */
    const char *culprit;              /* see struct condition */
    bool lasting;                     /* it would remain if all members were online and in service */
};
/* Inside a transaction. The texts live in `arena`. */
int replicas_shortage(struct sql *sql, const struct instance *instance, const struct online_members *online,
                      struct replica_shortage *out, struct arena *arena, struct error *err);
/* The condition for a lasting shortage. It borrows the texts. */
struct condition replicas_impossible(const char *project, const char *name, const struct replica_shortage *shortage);
/* The culprit of a member's refusal. Returns NULL if the instance's own settings are the reason. */
const char *replicas_culprit(const struct placement_member *refused, struct arena *arena);
/* On the leader: clears those conditions whose instance or cause is gone. Blocks. */
void replicas_review_impossible(void);

/* ---- service.c ---- */
Covey__V1__InstanceReplica *replica_render(const struct replica_assessment *assessment,
                                           const struct replica_status *status, struct arena *arena);

/* ---- promote.c ---- */
Api_Replicas_PromoteInstanceReplica promote_instance_replica;
void promote_register(void);

/* ---- lost_writes.c ---- */
struct failover_switch;
/* Inside the write of a failover, after the switch. */
int failover_warning_raise(struct sql *sql, struct failover_switch *over, const struct replica_status *chosen,
                           struct error *err);
struct failover_origin { /* identifies the warning of an instance */
    uint64_t member;     /* that has failed */
    bool gone;           /* it is removed for good */
};
struct unused_failover;
/* Inside a write that has switched the instance on to an older replica. */
int failover_warning_renew(struct sql *sql, const struct failover_switch *over, struct failover_origin origin,
                           const struct unused_failover *record, const struct replica_status *chosen,
                           struct error *err);
/* Inside a write, after a failed start: makes the warning name the member that has the instance now. */
int failover_warning_follow(struct sql *sql, int64_t instance, struct failover_origin origin, struct arena *arena,
                            struct error *err);
/* Inside the write in which the instance gets the data of `lost` back. */
int failover_warning_withdraw(struct sql *sql, const struct instance *instance, const struct instance *lost,
                              struct arena *arena, struct error *err);
int failover_warnings_resolve(struct error *err); /* those that have ended; may write */

/* ---- sweep.c ---- */
void replicas_sweep_register(void);
/* On the leader: brings the conditions of replicas and failovers up to date now. Blocks. */
int replicas_check(struct error *err);

/* ---- watch.c ---- */
void replicas_watch(struct daemon *daemon, bool serves); /* struct noun, tick */

#endif
