/* The leader's record of each member, shared by attach.c and attach_peers.c. */
#ifndef COVEY_SERVER_CLUSTER_ATTACH_PEERS_H
#define COVEY_SERVER_CLUSTER_ATTACH_PEERS_H

#include "attach.h"
#include "server/core/warnings/warnings.h"
#include "server/model/devices/host_facts.h"
#include "server/model/machines/machine_support.h"
#include "upgrade.h"
#include <stdatomic.h>
#include <uthash.h>

struct instance_entry {
    char *key; /* project/name */
    int64_t status, pid;
    UT_hash_handle hh;
};

struct halted_entry {
    char *key; /* project/name */
    bool alive, changed;
    UT_hash_handle hh;
};

struct peer { /* protected by attach.lock */
    uint64_t id;
    struct rpc_call *call; /* the member's stream, or NULL */
    int64_t call_since_ms;
    int64_t last_seen_ms, last_seen_unix_ns;
    uint64_t view_revision, sequence;
    uint64_t events_sent;
    bool begins;                  /* the next message must say where its events begin */
    bool by_log;                  /* it reads the events of committed changes from its log */
    const struct view *view_sent; /* the last view sent on this stream, or NULL */
    uint64_t view_wanted;         /* a write waits for this revision, so the sender must not hold it back */
    bool takes_changes;
    bool stopping;
    bool leaving;     /* a removal is reassigning its vote */
    bool expected;    /* it was online when this leader took over and has not attached since */
    bool predecessor; /* it led before this leader */
    struct skew skew;
    bool question_due;              /* the next message must request its clock */
    enum skew_verdict skew_written; /* the verdict that the database has */
    bool claimed;                   /* `claim` holds the version levels that it announced */
    struct level_claim claim;
    char address[ADDRESS_MAX]; /* its new address if it reported a move, or "" */
    bool
        /* It has reported all its instances to this leader. An unlisted instance then counts as stopped, not as
         * unknown. */
        told;
    struct machine_support machines;
    struct {
        bool is_reported;       /* its version reports facts */
        struct host_facts *set; /* NULL if they are not known */
        uint64_t asked, answer; /* the last question that was sent on its stream, and that it has answered */
    } facts;
    struct instance_entry *instances;
    UT_hash_handle hh;
};

struct named_sources {        /* see facts.h */
    struct host_facts *set;   /* on which the members report; NULL until this leader has named them */
    struct host_facts *added; /* those that refreshes have added since `added_ms`, or NULL */
    int64_t added_ms, due_ms;
    uint64_t question;
};

struct attach_state {
    struct daemon *daemon;
    /* Delays changes of this member's containers while a new leader copies their statuses. Taken before `lock`. */
    pthread_mutex_t own_statuses;
    pthread_mutex_t lock;
    pthread_cond_t changed;  /* signals work for the sender, or shutdown */
    pthread_cond_t reported; /* signals that a member applied a view or disconnected */
    bool leading, stop;
    int64_t led_since_ms;
    _Atomic uint64_t generation; /* incremented whenever there is something to send */
    atomic_bool awake;           /* the sender will check `generation` before it waits */
    bool awaited;                /* a write waits for a view that has not been sent, so the sender must not pause */
    struct peer *peers;
    struct named_sources sources;
    pthread_t sender;
    bool started;
    struct halted_entry *halted; /* halts that have not been collected yet */
    void (*on_halt)(void);       /* may be NULL */
};
extern struct attach_state attach;

/* The caller of these functions holds attach.lock. attach__get() creates the record if needed and never returns NULL.
 */
struct peer *attach__find(uint64_t id);
struct peer *attach__get(uint64_t id);
void attach__drop(struct peer *peer);
void attach__clear_instances(struct peer *peer);
void attach__put_instance(struct peer *peer, const Covey__Internal__V1__InstanceStatus *status);
void attach__take_facts(struct peer *peer, const Covey__Internal__V1__MemberReport *report);
/* Returns the question about facts that is due on the member's stream, or NULL. */
Covey__Internal__V1__HostFacts *attach__next_question(struct peer *peer, struct arena *arena);
void attach__forget_sources(void);
/* Waits for a report until `ms` after `from`, and returns false once that time has passed. Releases attach.lock during
 * the wait. */
bool attach__wait_reported(int64_t from, int64_t ms);

/* Like attach_wait_view(), for the members in a list that ends with 0. NULL means all. Takes attach.lock. */
void attach__wait_view_of(const uint64_t *members, uint64_t revision, int64_t ms);

#endif
