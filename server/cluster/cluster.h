/* Membership: who belongs to the cluster, who is alive, who holds the database, how servers come in. Shared by the files of this folder and server/daemon.
 *
 * The leader decides (controller.c, membership.c); members report on one Attach stream each (attach_member.c, attach.c); everybody acts by the view (view.c). */
#ifndef COVEY_SERVER_CLUSTER_H
#define COVEY_SERVER_CLUSTER_H

#include "covey/internal/v1/membership.rpc.h"
#include "covey/v1/cluster.rpc.h"
#include "covey/v1/operation.pb-c.h"
#include "members.h"
#include "server/core/base/channels.h"
#include "server/core/base/view.h"
#include "server/core/warnings/warnings.h"
#include "server/model/syntax.h"

enum {
    REPORT_PARTS = 10,               /* members report this often in cluster.offline_threshold, */
    REPORT_INTERVAL_MS_MIN = 1000,
    REPORT_INTERVAL_MS_MAX = 2000,   /* but at least this often */
    CLUSTER_MEMBERS_MAX = 1024,
    MEMBER_KEYS_MAX = 256,           /* configuration of one member */
    MEMBER_GROUPS_MAX = 256,         /* of one member */
    PENDING_MEMBER_KEEP_S = 600,     /* an accepted join that was never completed is forgotten */
    TOKEN_SWEEP_MS = 60000,
    MEMBER_NAME_MAX = 63,
};

#define MEMBER_ETAG_FIELDS "roles,failure_domain,description,config,groups" /* the writable ones, in this order */

/* Of calls to agents: epoch and term of the leader who sends them, as two numbers. */
#define LEADERSHIP_KEY "covey-leadership"
enum { LEADERSHIP_TEXT_MAX = 48 };

/* ---- view_build.c ---- */
enum { VIEW_ACCESS_SCHEMA = 34 }; /* a leader builds views before the schema steps have run; an older schema has no tables for roles and logins */
/* Makes a view from the database; UNAVAILABLE unless this member leads. The message lives in arena. */
int view_build(struct sql *sql, struct daemon *daemon, struct arena *arena, Covey__Internal__V1__View **out, struct error *err);

/* ---- address.c: members that were moved ---- */
void address_load(struct daemon *daemon);       /* at start */
void address_pending(char out[ADDRESS_MAX]);    /* where this member is reached now, "" once the leader knows */
void address_settle(struct daemon *daemon);     /* forgets that when a leader's view says it */
void address_refuse(const struct error *why);   /* the leader refused it: this member cannot start */
bool address_refused(struct error *err);
void address_record(struct daemon *daemon);     /* leader's controller thread: writes what members told */

/* ---- attach.c, attach_member.c: liveness, instance statuses, distribution of view and events. Thread: any, unless said ---- */
void attach_init(struct daemon *daemon);
Internal_Membership_Attach attach_serve;
uint64_t attach_known_leader(void);  /* of a member that is no replica: the leader that it found by asking; 0 = none */
void attach_start(struct daemon *daemon); /* the member's side: a thread that keeps a stream to the leader */
void attach_stop(void);
/* Calls `change`, which must not block, while no view from a leader is being installed. A server that is not clustered installs none afterwards. */
void attach_without_views(void (*change)(struct daemon *daemon), struct daemon *daemon);
/* On the leader: forget everything and give each member of the view a full threshold of grace; or end all streams. */
void attach_lead(struct daemon *daemon, bool leader);
void attach_view_changed(void);
void attach_raft_changed(void); /* the member's side leaves its stream at once if another member leads now */
/* Waits until every attached member, and every one that a new leader still expects, acts by a view of at least `revision`. */
void attach_wait_view(uint64_t revision, int64_t ms);
void attach_expect(uint64_t member); /* a member that is new here: it has one threshold of grace to be heard */
void attach_forget(uint64_t member);
/* host.status_changed */
void attach_instance_changed(void *ud, const Covey__Internal__V1__InstanceStatus *status);
struct machine_support;
void attach_machine_support(uint64_t member, struct machine_support *out); /* as last reported (leader) */
void attach_report_now(void); /* this member's support for machines has changed */
bool attach_heard(uint64_t member); /* it reported to this leadership: more than the grace that every member has at first */
struct level_claim;
bool attach_claim(uint64_t member, struct level_claim *out); /* what an attached member announces (leader) */
void attach_address(uint64_t member, char out[ADDRESS_MAX]); /* where an attached member says that it was moved to, "" = nothing (leader) */
/* Waits until the member has reported to this leadership; false when it has not. */
bool attach_wait_told(uint64_t member, int64_t ms);
bool attach_note_stopping(uint64_t member); /* until its next stream; false when this member does not lead yet */
/* While a removal of the member runs, it gets no role and gives up the one that it has. False when this member does not lead yet. */
bool attach_note_leaving(uint64_t member, bool leaving);

/* ---- certificate.c: the certificate that all members present ---- */
Api_Cluster_UpdateClusterCertificate certificate_update;
Internal_Membership_StageCertificate certificate_stage;
Internal_Membership_GetCertificate certificate_get;
Internal_Membership_ProveCertificate certificate_prove;
/* How often the certificate was changed, from 1; 0 while members that know nothing of it keep the column away. */
int certificate_generation(struct sql *sql, int64_t *out, struct error *err);
/* On the leader: takes the pair from the database if it is not the one in use. May block on disk. */
void certificate_lead(struct daemon *daemon);
/* On another member: puts in use what the view names, from what was staged or from the leader behind `channel`. May block for a moment. */
void certificate_follow(struct daemon *daemon, struct rpc_channel *channel);
/* When no leader can be reached: looks for peers that present an unknown certificate and takes it if they prove that it is the cluster's newer one; that of a later
 * epoch is accepted from peers only. True if one is accepted that was not. Thread: any, blocking. */
bool certificate_seek(struct daemon *daemon);

/* Members whose clock was found to be right or wrong and for whom this is not written down yet; a copy of at most max. */
struct attach_clock {
    uint64_t member;
    enum skew_verdict verdict;
    int64_t lead_ns; /* over this member's clock */
};
size_t attach_clocks(struct attach_clock *out, size_t max);
void attach_clock_written(uint64_t member, enum skew_verdict verdict);

/* ---- liveness.c: on the controller thread ---- */
void liveness_check(struct daemon *daemon); /* writes who came and went */
void clocks_check(struct daemon *daemon);   /* raises and resolves warnings of clocks */
void joins_sweep(struct daemon *daemon);    /* forgets joins that were never completed */

/* ---- controller.c ---- */
void controller_start(struct daemon *daemon);
void controller_stop(void);
void controller_wake(bool view_dirty);
void controller_tick_now(void); /* runs liveness_check() and the other periodic checks without waiting for the next tick */
void controller_yield(void); /* this leader cannot write: somebody else is to lead, if there is anybody. Thread: any; does not block */
/* Brings roles to what roles_plan says, one change after another; holds the membership lock. Leader only. */
int controller_rebalance(struct daemon *daemon, struct error *err);
/* Whether a member that is not missed yet, but cannot take a role at the moment, could take this one. */
bool controller_awaits_candidate(struct daemon *daemon, enum member_role role);
/* Waits until the view of this leader holds everything committed so far. */
uint64_t controller_refresh_view(struct daemon *daemon);
void membership_lock(void);
void membership_unlock(void);

/* ---- roles.c: pure ---- */
struct role_member {
    uint64_t id;
    enum member_role role;
    bool online;    /* not missed yet; an absent member's role is given to another one */
    bool ready;     /* can take a role now; implies online */
    bool leader;
    int64_t domain; /* failure domain, 0 = default */
    bool is_client; /* has the role database-client; only roles_plan_with_clients() reads this */
};
struct role_change {
    uint64_t id; /* 0 = nothing to do */
    enum member_role role;
};
/* Next change by spec/cluster.md 5.4 with its [OWN] rules; deterministic (lower id first). */
struct role_change roles_plan(const struct role_member *members, size_t count, unsigned max_voters, unsigned max_standby);
/* role_clients.c: the same, but clients become spares. A change of the leader's own role means that it is to hand over. */
struct role_change roles_plan_with_clients(const struct role_member *members, size_t count, unsigned max_voters, unsigned max_standby);

/* ---- rules.c: pure ---- */
/* A duration like Go's: "20.746432787s", "1m50.4s", "1h2m3.5s". */
void duration_text(int64_t ns, char *out, size_t size);


/* ---- remove.c (leader's side of a removal), leave.c (the member's that goes), rename.c ---- */
Api_Cluster_RemoveMember member_remove;
/* On the leader's controller thread, each tick: goes on with farewells that are owed. Never blocks. */
void removal_round(struct daemon *daemon);
Api_Cluster_RenameMember member_rename;
void leave_bind(void); /* covey.internal.v1.Departure */
int cluster_disable(struct rpc_call *call, bool discards_data, struct error *err); /* PUT /1.0/cluster with enabled = false (spec/cluster.md 3.6) */
/* This member's restart after leaving waits until the call has been answered. */
void leave_after_answer(struct rpc_call *call);
/* At start, when the member left: before its place in the cluster is read, and once the host runs. */
int leave_resume(struct daemon *daemon, struct error *err);
int leave_finish(struct daemon *daemon, struct error *err);
bool leave_has_begun(void); /* the daemon is about to start anew */
/* A member refused this one as a stranger, or a leader took it. */
void leave_note_answer(bool refused);
bool leave_is_refused(void); /* for so long that it may be a member no more */
/* This server was removed, by the word of the cluster in that epoch: it serves nothing from now on, also after further starts. The database is closed. */
int leave_stand_down(struct daemon *daemon, uint64_t epoch, struct error *err);
bool leave_is_removed(void);
uint64_t leave_removed_in(struct daemon *daemon); /* as an earlier run heard it; 0 = never */
/* INVALID_ARGUMENT `text` while containers run on this server. */
int server_idle_check(struct daemon *daemon, const char *text, struct error *err);
/* Asks data_guard_database(). Blocks. */
int server_data_check(struct daemon *daemon, const char *action, bool is_confirmed, struct error *err);

/* ---- membership.c, introduce.c (leader's side of joining), join.c (the joiner's), service.c (covey.v1.Cluster) ---- */
/* Gives leadership and the database role to another member before stopping (spec/cluster.md 5.5); failures are only logged. */
void handover(struct daemon *daemon);
bool handover_leadership(struct daemon *daemon); /* true when another voter leads now */
Internal_Membership_HandOver handover_serve;
void membership_bind(void);
Internal_Membership_Introduce introduce_serve;
Internal_Membership_Abandon abandon_serve;
void cluster_service_bind(void);
/* Manual roles, groups and configuration of a member, into a message that has none yet. */
int member_stored(struct sql *sql, struct arena *arena, int64_t id, Covey__V1__Member *member, struct error *err);
void groups_bind(void); /* groups.c: covey.v1.ClusterGroups */
/* update.c: `now` is the member as the caller sees it. */
int member_update(struct rpc_call *call, const Covey__V1__UpdateMemberRequest *request, const Covey__V1__Member *now, struct error *err);
/* Writes this member's place to local.db, all of it or nothing; name NULL = standalone. */
int cluster_local_state(struct daemon *daemon, const char *name, const char *cluster_id, uint64_t epoch, uint64_t id, struct error *err);
/* At start, before anything looks for the database: a join that ended in the middle of the exchange gets the former database back. */
int join_prepare(struct daemon *daemon, struct error *err);
/* Whether a join is between two databases: the view need not know this member. */
bool join_exchanging(void);
/* At start: goes on with a join that was interrupted. */
int join_resume(struct daemon *daemon, struct error *err);
int join_start(struct rpc_call *call, const Covey__V1__UpdateClusterRequest *given, Covey__V1__Operation **operation, struct error *err);
void join_register(void);
/* At start: how a join learns the number of agent calls that are changing this host. */
void join_watch_agent(unsigned (*calls_in_progress)(void));
/* FAILED_PRECONDITION while this server joins a cluster: no container may start then. */
int join_check_start(struct daemon *daemon, struct error *err);
/* Excludes everything else that opens or replaces the database: the daemon's start, a bootstrap, a join, a rescue and a
 * change of epoch. Refuses when one is under way. Thread: any. */
int forming_begin(struct error *err);
int forming_begin_within(int64_t wait_ms, struct error *err); /* blocks instead, for at most that time */
void forming_end(void);
int bootstrap_start(struct rpc_call *call, const char *name, Covey__V1__Operation **operation, struct error *err);
void bootstrap_register(void);

#endif
