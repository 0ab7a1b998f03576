/* Groups conditions by their cause, and says for each cause what has happened and what to do. The doctor, the status,
 * the web UI and the alerts all show this result. Pure; everything lives in the scene's arena. */
#ifndef COVEY_SERVER_HA_INCIDENTS_INCIDENTS_H
#define COVEY_SERVER_HA_INCIDENTS_INCIDENTS_H

#include "covey/v1/overview.pb-c.h"
#include "server/model/advice.h"
#include "server/model/conditions.h"

struct name_list {
    const char **items;
    size_t count;
};
/* "a, b and c", or the first names and the number of the others. */
const char *name_list_join(const struct name_list *names, struct arena *arena);

struct way_back {         /* of an instance or a volume on an offline member */
    const char *url;      /* of an instance, or "" */
    const Advice *advice; /* see struct holding */
    bool is_automatic;    /* healing takes it, if that is on */
    bool is_harmless;     /* it is no last resort */
};

struct removal_cost {                    /* of a forced removal, as in its plan */
    struct name_list blockers;           /* the instances that prevent it, */
    struct name_list continued;          /* that fail over, */
    struct name_list instances, volumes; /* and what it deletes, */
    struct name_list lost_copies;        /* apart from these */
};

/* Times are Unix nanoseconds, and 0 if unknown. */
struct scene_member {
    const char *name;
    bool online, evacuated;
    bool suspended;                     /* see server/cluster/failover_suspension.h */
    int64_t seen_ns;                    /* while it is offline, when it was last heard */
    int64_t shutdown_ns, returned_ns;   /* of the last shutdown that it has announced */
    int64_t left_ns, transferred_ns;    /* began_date and changed_date of its row in nodes_transfers */
    int64_t blocked_ns;                 /* since when it waits for the upgrade of other members, or 0 */
    bool failed_over, restores_at_boot; /* the marks of server/cluster/failover_mark.h */
    bool failing_over, being_restored;  /* such an operation is running */
    bool being_evacuated;               /* likewise */
    bool has_reboot_turn;               /* a rolling reboot will restore it */
    /* These are loaded only for a member that is offline, evacuated, marked or being restored. */
    struct name_list moved;      /* its instances that are on other members now */
    struct name_list replicated; /* those on it that have a replica elsewhere, */
    struct name_list shared;     /* and that are on shared storage */
    struct removal_cost cost;    /* only while it is offline, and incomplete with `has_more_ways` */
    struct way_back *ways;       /* only while it is offline */
    size_t way_count;
    bool has_more_ways;
};

struct scene_condition {
    Covey__V1__Problem *problem;
    const char *warning; /* its UUID, or NULL */
    const char *part;    /* see struct condition; may be NULL */
    int64_t began_ns, ended_ns;
    bool ended; /* it joins no incident, but `planned` is set */
    bool acknowledged;
    bool closed;    /* an acknowledged failover that is not resolved: it has ended, but stays in its incident */
    bool lost_data; /* of a failover */
    /* These describe the instance that is its culprit, or else its object. Each text may be NULL. */
    const char *home;                 /* the member */
    const char *pool;                 /* of the root disk */
    const char *nfs_pools, *networks; /* that the devices use, separated by spaces */
    int64_t started_ns;
    struct name_list pool_users; /* if its object is a pool that takes no more data: the instances that run on it */

    /* incidents_make() sets these. */
    enum warning_kind kind; /* 0 if this version does not know it */
    bool planned;           /* it belongs to a reboot or to maintenance that is not overdue */
    const Covey__V1__Incident *incident;
    bool is_effect;     /* of another condition, or of an absence */
    bool is_symptom;    /* no effect, but one of many signs of one cause, such as the state of an absent member */
    bool needs_own_fix; /* an effect that lasts when its cause is removed */
    bool awaits_person; /* its member is back, and covey will not restore it */
    const char *advice; /* its fix, as far as that fits the incident */

    /* incidents_recall() sets these for an effect whose cause has ended. */
    const Covey__V1__Incident *outlasted;
    int64_t outlasted_ns; /* that end */
};

/* The facts from which incidents are made. */
struct scene {
    struct arena *arena;
    struct scene_member *members;
    size_t member_count;
    struct scene_condition *conditions;
    size_t condition_count;
    const char *shared_pools; /* separated by spaces; may be NULL */
    bool clustered;
    bool has_details; /* the leader has loaded it; otherwise the members have only what the view has */
    int64_t now_ns;
    int64_t reboot_timeout_s, healing_threshold_s, restore_delay_s; /* the cluster's keys */

    int64_t changes_ns; /* set by incidents_make(): when an absence no longer excuses something, or 0 */
};

/* The result borrows the problems. */
Covey__V1__IncidentReport *incidents_make(struct scene *scene);
/* Likewise, with conditions about members that are silent, but do not count as offline yet. Each is added to the scene
 * only if it explains another condition. */
Covey__V1__IncidentReport *incidents_make_with_silences(struct scene *scene, const struct scene_condition *silences,
                                                        size_t count);

enum { INCIDENTS_RECALL_S = 600 }; /* more than an alert waits for */
/* Whether the condition lasts, or has ended within that time. */
bool scene_condition_is_recent(const struct scene *scene, const struct scene_condition *condition);
/* After incidents_make(): groups the recent conditions as if all lasted. Those that have ended get `incident` and
 * `is_effect` from that, and the others `outlasted`. */
void incidents_recall(struct scene *scene);

/* Whether the member has announced a shutdown, has not returned, and is not overdue. */
bool scene_member_reboots(const struct scene *scene, const struct scene_member *member);

#endif
