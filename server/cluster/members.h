/* What the nouns need of membership: who is there, what their containers do, calls to their agents. Thread: any. */
#ifndef COVEY_SERVER_CLUSTER_MEMBERS_H
#define COVEY_SERVER_CLUSTER_MEMBERS_H

#include "server/core/base/daemon.h"

enum {
    AGENT_TIMEOUT_MS = 30000,
    VIEW_PROPAGATION_MS = 3000, /* a write that changes trust or configuration waits this long for live members to know */
    REPORT_FRESH_MS = 5000,     /* a member that has reported within this time is there */
};

/* On the leader, after a write that changed members, certificates or configuration: waits until this member and every live member act by it,
 * at most VIEW_PROPAGATION_MS. */
void view_propagate(struct daemon *daemon);
/* The same as the `then` of a change, which must say `then_blocks`. */
int view_propagated(struct rpc_call *call, void *work, const struct db_written *written, ProtobufCMessage **response, struct error *err);

/* Whether the leader has heard from the member within the offline threshold (on the leader; elsewhere: as the view says). */
bool member_online(struct daemon *daemon, uint64_t id);
/* On the leader: false for a member that has died or is stopping, even before it counts as offline. */
bool member_connected(uint64_t id);
/* For what every member must take part in: UNAVAILABLE `peer node ADDR is down` for the first one that is offline (spec/cluster.md 6.3). */
int members_all_up(struct error *err);
/* Sets UNAVAILABLE for a change that needs this member. */
int member_refuse_down(const char *name, const char *address, struct error *err);
/* Runs `work` for 0 ≤ index < count, at most MEMBERS_PARALLEL_MAX at a time, each with an arena of its own; returns when all have ended. Thread: may block. */
enum { MEMBERS_PARALLEL_MAX = 16 };
void members_each(size_t count, void (*work)(void *ud, size_t index, struct arena *arena), void *ud);
/* Asks the agents of many members the same at the same time. `answer` stays NULL where a member is offline or does not tell: then `err` says why. */
struct agent_question {
    uint64_t member;
    const ProtobufCMessage *request;
    ProtobufCMessage *answer;
    struct error err;
};
void agent_ask_each(struct agent_question *questions, size_t count, const char *method, int64_t timeout_ms, struct arena *arena);
/* Calls an idempotent method of a member in the name of the current leadership. UNAVAILABLE if it is offline. */
int member_call(struct daemon *daemon, uint64_t member, const char *service, const char *method,
                const ProtobufCMessage *request, ProtobufCMessage **response, struct arena *arena,
                struct rpc_options options, struct error *err);
/* Calls a covey.internal.v1.Agent method on a member; UNAVAILABLE when it is offline. timeout_ms 0 = AGENT_TIMEOUT_MS, -1 = none. */
int agent_call(struct daemon *daemon, uint64_t member, const char *method, const ProtobufCMessage *request, ProtobufCMessage **response, struct arena *arena,
               int64_t timeout_ms, struct error *err);
/* The same for long work that the next leader begins anew: given up soon after this member has ceased to lead, with the error that says so. */
int agent_call_leading(struct daemon *daemon, uint64_t member, const char *method, const ProtobufCMessage *request, ProtobufCMessage **response, struct arena *arena,
                       int64_t timeout_ms, struct error *err);
/* Live status of an instance as its member reported it (leader only): code of spec/api.md 1.3; 112 (Error) when the member is offline or
 * has not yet reported to this leader, 102 when its report does not name the instance. */
int64_t instance_status(struct daemon *daemon, uint64_t member, const char *project, const char *name, int64_t *pid);
/* What an agent has just answered about an instance, ahead of its member's next report: whoever asks after an operation must not see an older state. */
void instance_status_note(struct daemon *daemon, uint64_t member, const char *project, const char *name, int64_t status_code);
/* Resolves a `target` parameter: "" = 0; member name -> id; STATUS_NOT_FOUND `Cluster member not found`; on a standalone server
 * STATUS_INVALID_ARGUMENT `Target only allowed when clustered`. */
int target_resolve(struct daemon *daemon, const char *target, uint64_t *member, struct error *err);
/* The same for the member that a call is routed to, which must be online. May block: a spare learns that a member is no
 * longer pending shortly after its join has returned. */
int target_route(struct rpc_call *call, const char *target, uint64_t *member, struct error *err);
/* The member that the client has asked, which passed the call on to this one; or this one. */
uint64_t member_asked(const struct rpc_call *call);
/* A member that is there, for requests about it: `Server is not clustered`, `Cluster member not found`, `Cluster member NAME is offline`. */
int member_find(const char *name, uint64_t *member, struct error *err);
/* Milliseconds since a member was heard, and the wall clock's time of that; -1 if never in this term. */
int64_t attach_silence_ms(uint64_t member, int64_t *last_seen_unix_ns);
/* Instances that stopped by themselves, as their members have told since the last time, each once; on the leader. Those of a member that is stopping itself
 * are none. After a change of leader all are told again. */
struct attach_halted {
    const char *project, *name;
    bool alive;
    bool changed; /* it has exited or rebooted; otherwise its status has only become known */
};
size_t attach_take_halted(struct attach_halted **out, struct arena *arena);
/* `wake` runs whenever there is a new one, with a lock held: it must not block. Instances that rebooted count too. */
void attach_on_halt(void (*wake)(void));
bool attach_member_stopping(uint64_t member);
/* Whether the member talks to this leader at the moment: its stream is open and fresh, and it is not stopping. */
bool attach_member_ready(uint64_t member);
/* For how long the member has been connected to this leader without a break; 0 if it is not. */
int64_t attach_member_connected_ms(uint64_t member);

#endif
