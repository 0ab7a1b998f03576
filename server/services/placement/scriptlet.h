/*
 * The user's own placement: the program in `instances.placement.scriptlet` is asked where an instance is to go, in a
 * process of its own (server/helpers/scriptlet). What it may ask in turn is answered from here.
 */
#ifndef COVEY_SERVER_PLACEMENT_SCRIPTLET_H
#define COVEY_SERVER_PLACEMENT_SCRIPTLET_H

#include "covey/v1/instance.pb-c.h"
#include "server/core/base/daemon.h"
#include "server/core/base/settings.h"

/* Stored: numbers never change. No scriptlet is asked for a restoration. */
enum placement_reason { REASON_NEW, REASON_EVACUATION, REASON_RELOCATION, REASON_REBALANCE, REASON_RESTORATION };

struct scriptlet_candidate {
    uint64_t id;
    const char *name;
};

/* A program that is tried in place of the configured one. */
struct scriptlet_trial {
    const char *source;
    char **lines; /* out: what it logged and printed, "LEVEL: TEXT"; in the arena, and not in the daemon's log */
    size_t line_count;
};

/* Pointers are borrowed for the call; text may be NULL where nothing is known. */
struct placement_ask {
    enum placement_reason reason;
    const char *project, *name, *architecture, *description;
    bool ephemeral, stateful;
    const struct spec *expanded; /* configuration and devices with those of the profiles */
    char *const *profiles;       /* names, in order */
    size_t profile_count;
    /* Of a new instance; else NULL. */
    const Covey__V1__InstanceSource *source;
    const char *instance_type;

    const struct scriptlet_candidate *candidates; /* fewest instances first, then by id; may be none */
    size_t candidate_count;

    const struct rpc_call *call;   /* who waits for the answer: the scriptlet ends when it is cancelled. NULL: nobody */
    struct scriptlet_trial *trial; /* NULL: the configured scriptlet is asked */
};

/*
 * *member is one of the candidates, or 0 when no scriptlet is configured or it named none: then the built-in choice
 * decides. An error (of the scriptlet, or a limit that it reached) refuses the placement, the built-in choice does not
 * replace it; the text is complete, with the instance's name for an evacuation.
 *
 * On the leader, outside of a transaction: takes up to 5 seconds, and reads the database. Thread: any that may block.
 */
int scriptlet_choose(const struct placement_ask *ask, struct arena *arena, uint64_t *member, struct error *err);

/*
 * For handlers that may ask one: runs `handler` on a thread of its own, since the workers that serve calls are for all
 * of them, and returns RPC_LATER. An error when too many wait already.
 */
int scriptlet_serve(rpc_handler handler, struct rpc_call *call, const ProtobufCMessage *request, struct error *err);

/* Whether one is to be asked: there is no choice on a server that is alone; cheap, so that callers without one need not gather the facts. */
bool scriptlet_configured(void);

#endif
