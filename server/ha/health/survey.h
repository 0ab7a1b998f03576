/* Facts about the cluster that both the metrics and the doctor report. Everything lives in the given arena. */
#ifndef COVEY_SERVER_HEALTH_SURVEY_H
#define COVEY_SERVER_HEALTH_SURVEY_H

#include "server/core/base/daemon.h"
#include "server/model/advice.h"

enum {
    POOL_ANSWER_MS = 2000,      /* a pool that takes longer is asked again in the background */
    REPLICA_GRACE_MINUTES = 15, /* a scheduled replica may take this long before it counts as stale */
};

struct pool_usage {
    const char *pool, *member;
    uint64_t member_id;
    uint64_t used, available, total; /* bytes */
    int64_t full_in_s;               /* 0 if it is not growing steadily */
    bool lacks_inodes;
    bool has_size;        /* a loop file has, and can be enlarged */
    bool shared;          /* all members see the same pool, which is on Ceph */
    const char *nfs_host; /* NULL for other drivers */
    const char *failure;  /* why the member cannot open the pool, or NULL */
    bool timed_out;       /* `failure` is only that the online member did not answer in time */
    bool is_missing;      /* the member has answered that it lacks the pool's disk or contents */
};
struct instance_ages {
    const char *project, *name;
    int64_t replica_s, snapshot_s; /* since the newest one, or else since the creation; -1 if none are wanted */
    int64_t replica_unix_s;        /* the date of the newest replica; 0 if there is none */
    bool replica_stale;
    bool replica_in_future;  /* so it counts as stale, and as old as the instance */
    const char *replica_lag; /* if updates do not keep up with an accepted loss, a sentence; otherwise NULL */
    Advice *replica_lag_advice;
    /* These four are set only without `obstacles`. */
    uint64_t replicas_wanted, replicas_usable;
    int64_t usable_s; /* the age of the newest usable replica, if there is one */
    bool suspended;
    const char *replica_obstacle; /* why it can never have all its replicas, or NULL */
    Advice *replica_advice;       /* for that obstacle, or NULL for the default */
    const char *replica_culprit;
};
struct volume_age {
    const char *project, *pool, *name, *member; /* member is "" in a shared pool */
    int64_t snapshot_s;                         /* since the newest one, or else since the creation */
};
struct certificate_expiry {
    const char *kind, *name; /* kind: server, cluster or trusted */
    int64_t unix_s;
};

struct survey {
    struct arena *arena;
    struct pool_usage *pools; /* of the members that answered */
    size_t pool_count;
    struct instance_ages *instances; /* only those with replicas or scheduled snapshots */
    size_t instance_count;
    struct volume_age *volumes; /* only custom volumes with scheduled snapshots */
    size_t volume_count;
};

/* On the leader: reads its own copy of the database and asks the members for their pools. Blocks for a few seconds at
 * most. Only with `obstacles` does it look for replica_obstacle. */
int survey_take(struct survey *out, bool obstacles, struct arena *arena, struct error *err);
/* The same for only the pools, with another time limit. */
int survey_take_pools(struct survey *out, int64_t timeout_ms, struct arena *arena, struct error *err);
/* The same, but it asks none of the `silent` members, and leaves out only the pools of offline members. Every other
 * pool without an answer has a `failure`. */
int survey_take_all_pools(struct survey *out, int64_t timeout_ms, const uint64_t *silent, size_t silent_count,
                          struct arena *arena, struct error *err);
/* Lists this member's certificates and, with `trusted`, those of the trust store, named by short fingerprint. */
size_t survey_certificates(bool trusted, struct certificate_expiry **out, struct arena *arena);

#endif
