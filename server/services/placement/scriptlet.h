/* Runs the user's program in `instances.placement.scriptlet`, which chooses the member for an instance, in a separate
 * process (server/helpers/scriptlet). This module implements the functions that the program can call. */
#ifndef COVEY_SERVER_PLACEMENT_SCRIPTLET_H
#define COVEY_SERVER_PLACEMENT_SCRIPTLET_H

#include "covey/v1/instance.pb-c.h"
#include "server/core/base/daemon.h"
#include "server/core/base/settings.h"
#include "server/model/instances/instance_type.h"

/* These numbers are stored and never change. The scriptlet does not run when a member is restored. */
enum placement_reason {
    REASON_NEW,
    REASON_EVACUATION,
    REASON_RELOCATION,
    REASON_REBALANCE,
    REASON_RESTORATION,
    REASON_FAILOVER
};

struct scriptlet_candidate {
    uint64_t id;
    const char *name;
};

/* A program that is tried in place of the configured one. */
struct scriptlet_trial {
    const char *source;
    char **lines; /* its output as "LEVEL: TEXT", in the arena; not written to the daemon's log */
    size_t line_count;
};

/* Pointers are borrowed for the call. Unknown texts may be NULL. */
struct placement_ask {
    enum placement_reason reason;
    const char *project, *name, *architecture, *description;
    bool ephemeral, stateful;
    const struct spec *expanded; /* including the profiles' configuration and devices */
    char *const *profiles;       /* names, in order */
    size_t profile_count;
    /* These two are NULL except for a new instance. */
    const Covey__V1__InstanceSource *source;
    enum instance_type type;
    const char *instance_type;

    const struct scriptlet_candidate *candidates; /* by instance count, then by ID; may be empty */
    size_t candidate_count;

    const struct rpc_call *call;   /* cancelling this call ends the scriptlet; may be NULL */
    struct scriptlet_trial *trial; /* NULL: run the configured scriptlet */
};

/* Sets *member to one of the candidates, or to 0 if no scriptlet is configured or it named no member; the built-in
 * rules then decide. If the scriptlet fails or reaches a limit, the placement is refused with no fallback. The error
 * text is complete, and names the instance in an evacuation.
 *
 * Call this on the leader, outside a transaction. It takes up to 5 seconds and reads the database. Thread: any that may
 * block. */
int scriptlet_choose(const struct placement_ask *ask, struct arena *arena, uint64_t *member, struct error *err);

/* For handlers that may run the scriptlet: runs the handler of `binding` on its own thread, so that it does not occupy
 * a shared RPC worker, and returns RPC_LATER. Fails if too many calls are waiting. */
int scriptlet_serve(const struct rpc_binding *binding, struct rpc_call *call, const ProtobufCMessage *request,
                    struct error *err);

/* Whether a scriptlet has to run; never on a standalone server. This is cheap, so callers can skip gathering the facts.
 */
bool scriptlet_configured(void);

#endif
