/* Between attach.c and attach_peers.c: what the leader knows of each member, by its reports. */
#ifndef COVEY_SERVER_CLUSTER_ATTACH_PEERS_H
#define COVEY_SERVER_CLUSTER_ATTACH_PEERS_H

#include "attach.h"
#include "server/core/warnings/warnings.h"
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
    UT_hash_handle hh;
};

struct peer { /* `lock` */
    uint64_t id;
    struct rpc_call *call; /* its stream, NULL when there is none */
    int64_t last_seen_ms, last_seen_unix_ns;
    uint64_t view_revision, sequence;
    uint64_t events_sent;
    bool begins;                  /* it is to be told where its events begin */
    bool by_log;                  /* it has the events of changes from the log */
    const struct view *view_sent; /* on this stream, NULL = none yet */
    bool takes_changes;
    bool stopping;
    bool leaving;  /* a removal is taking its vote */
    bool expected; /* it was online when this member took over, and has not attached since */
    struct skew skew;
    bool question_due;              /* its clock is to be asked for */
    enum skew_verdict skew_written; /* in the database */
    bool claimed;                   /* … what it announces: */
    struct level_claim claim;
    char address[ADDRESS_MAX]; /* where it was moved to, "" = nothing told */
    bool
        told; /* it has reported all its instances to this leadership: what is not among them is stopped, before that unknown */
    struct instance_entry *instances;
    UT_hash_handle hh;
};

struct attach_state {
    struct daemon *daemon;
    pthread_mutex_t lock;
    pthread_cond_t changed;  /* something to send, or the end */
    pthread_cond_t reported; /* a member acts by another view, or is gone */
    bool leading, stop;
    int64_t led_since_ms;
    _Atomic uint64_t generation; /* something to send */
    atomic_bool awake;           /* the sender will look at it before it waits for `changed` */
    struct peer *peers;
    pthread_t sender;
    bool started;
    struct halted_entry *halted; /* not taken yet */
    void (*on_halt)(void);       /* may be NULL */
};
extern struct attach_state attach;

/* All with attach.lock. attach__get: NULL never. */
struct peer *attach__find(uint64_t id);
struct peer *attach__get(uint64_t id);
void attach__drop(struct peer *peer);
void attach__clear_instances(struct peer *peer);
void attach__put_instance(struct peer *peer, const Covey__Internal__V1__InstanceStatus *status);

#endif
