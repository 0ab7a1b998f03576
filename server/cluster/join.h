/* Shared by the files of the joiner's side of a join: its state, and calls to the cluster. One thread at a time works on a join (forming_begin). */
#ifndef COVEY_SERVER_CLUSTER_JOIN_H
#define COVEY_SERVER_CLUSTER_JOIN_H

#include "cluster.h"
#include "noun.h"
#include <jansson.h>

enum {
    JOIN_STEP_MS = 60000,        /* bound of one step towards the cluster */
    JOIN_COMPLETE_MS = 300000,   /* Complete is repeated this long while nobody answers */
    JOIN_EVENT_MS = 2000,        /* for the event of its own coming, which the leader sends another way */
    JOIN_ABANDON_MS = 5000,      /* one attempt to tell the cluster that the join is off */
    JOIN_CALL_MS = 25000,
    JOIN_CONTACT_MS = 6000,      /* for a first sign of life from any member; each address has at least one attempt */
    JOIN_PAUSE_MS = 200,
    JOIN_TRUST_MS = 5000,        /* a member may take this long to know that we are trusted */
    JOIN_FORMING_WAIT_MS = 10000, /* for another join or bootstrap to end */
    JOIN_ADDRESSES_MAX = 64,
    JOIN_POOLS_MAX = 1024,       /* of the cluster or of the joiner */
};

struct join_objects { /* of one noun */
    void *own;    /* messages of what this server had before, in the join's arena */
    size_t own_count;
    json_t *made; /* [{name, config, made, …}]: made = not there before this join; kept over restarts */
};

struct join {
    char name[MEMBER_NAME_MAX + 1], address[300], join_id[37];
    char fingerprint[FINGERPRINT_SIZE]; /* of the cluster certificate */
    char *addresses[JOIN_ADDRESSES_MAX];
    size_t address_count;
    struct rpc_channel *channel; /* to addresses[0], kept while its calls succeed; may be NULL */
    struct arena arena;
    bool introduced;       /* we are trusted … */
    int64_t known_by_ms;   /* … and every member should know it by then (monotonic) */
    int64_t former_type; /* from Introduce, for Abandon */
    const char *former_name;
    const struct caller *requestor; /* for events; NULL = unknown */
    /* from Accept */
    uint64_t id, epoch;
    const char *cluster_id, *cluster_cert, *cluster_key;
    Covey__Internal__V1__View *view;
    struct join_objects objects[NOUNS_MAX]; /* of each noun, in their order */
    uint64_t event_number; /* from Complete: of the event of its coming */
    bool ceph_is_impaired; /* the pools on the Ceph that covey has set up may not answer */
};

/* Calls "service.method" through any member until one answers, at most total_ms; JOIN_CONTACT_MS while the cluster has never been heard. */
int join__call(struct daemon *daemon, struct join *join, const char *service, const char *method, const ProtobufCMessage *request, ProtobufCMessage **response,
               int64_t total_ms, struct error *err);
/* Calls a method of this server's own agent. The response is in the join's arena. */
int join__call_agent(struct daemon *daemon, struct join *join, const char *method, const ProtobufCMessage *request,
                     ProtobufCMessage **response, struct error *err);
void join__add_address(struct join *join, const char *address); /* of a member, canonical; copied. More than JOIN_ADDRESSES_MAX are not needed */

/* ---- join_starts.c ---- */
#define JOIN_ACTION "join a cluster"
#define JOIN_RUNNING_TEXT "Cannot join a cluster while instances are running"
/* Refuses starts of containers until join__allow_starts(), waits for those in progress, and fails if a container runs. */
int join__block_starts(struct daemon *daemon, struct error *err);
void join__allow_starts(void);

/* ---- join_exchange.c: the state, and the exchange of the database ---- */
/* Writes the join's state to the local database under this phase; before the step that it names. */
int join__save(struct daemon *daemon, struct join *join, const char *phase, struct error *err);
json_t *join__load_object(struct daemon *daemon); /* the state, the caller's; NULL = there is no join */
bool join__in_phase(const json_t *object, const char *phase);
/* Fills join from the state, whose texts it borrows. */
void join__load(struct join *join, json_t *object);
void join__forget(struct daemon *daemon); /* there is no join any more; a failure is logged */
/* Into the cluster; and back to what the server was. Both may be repeated, also after a restart. */
int join__switch_over(struct daemon *daemon, struct join *join, struct error *err);
int join__switch_back(struct daemon *daemon, struct error *err);
/* Removes the former database, which is nobody's any more; only then the state goes, so that no later join takes it for its own. */
int join__drop_former(struct daemon *daemon, struct error *err);

/* ---- what nouns do in a join (struct noun, joining) ---- */
/* Both sides of it, step by step. Each may be repeated, by another leader or after a restart too. Functions may be NULL. */
struct joining {
    const char *key; /* of `made` in the stored state */
    /* The joiner's: */
    int (*load)(struct daemon *daemon, struct join *join, struct join_objects *objects, struct error *err); /* what this server has */
    int (*check)(struct daemon *daemon, struct join *join, struct join_objects *objects, struct error *err); /* it is trusted now, nothing is changed yet */
    void (*ask)(const struct join_objects *objects, Covey__Internal__V1__AcceptRequest *request);
    /* Makes on this host what the cluster has, with the member's own keys that the administrator gave. */
    int (*make)(struct daemon *daemon, struct join *join, struct join_objects *objects, const Covey__Internal__V1__AcceptResponse *accepted,
                const Covey__V1__UpdateClusterRequest *request, struct error *err);
    void (*unmake)(struct daemon *daemon, struct join *join, struct join_objects *objects); /* removes what this join made */
    void (*tell)(struct join *join, const struct join_objects *objects, Covey__Internal__V1__CompleteRequest *request);
    /* The leader's, inside of a transaction: */
    int (*accept)(struct sql *sql, const Covey__Internal__V1__AcceptRequest *request, Covey__Internal__V1__AcceptResponse *out, struct arena *arena, struct error *err);
    int (*complete)(struct sql *sql, int64_t member, const Covey__Internal__V1__CompleteRequest *request, struct error *err);
};

#endif
