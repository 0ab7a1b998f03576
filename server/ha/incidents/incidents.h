/* Groups conditions by their cause, and says for each cause what has happened and what to do. The doctor, the status,
 * the web UI and the alerts all show this result. Pure; everything lives in the scene's arena. */
#ifndef COVEY_SERVER_HA_INCIDENTS_INCIDENTS_H
#define COVEY_SERVER_HA_INCIDENTS_INCIDENTS_H

#include "covey/v1/overview.pb-c.h"
#include "server/model/conditions.h"

struct name_list {
    const char **items;
    size_t count;
};
/* "a, b and c", or the first names and the number of the others. */
const char *name_list_join(const struct name_list *names, struct arena *arena);

struct way_back {    /* of an instance or a volume on an offline member */
    const char *url; /* of an instance, or "" */
    const char *advice;
    bool is_automatic; /* healing takes it, if that is on */
};

/* Times are Unix nanoseconds, and 0 if unknown. */
struct scene_member {
    const char *name;
    bool online, evacuated;
    bool suspended;                     /* see server/cluster/failover_suspension.h */
    int64_t seen_ns;                    /* while it is offline, when it was last heard */
    int64_t shutdown_ns, returned_ns;   /* of the last shutdown that it has announced */
    bool failed_over, restores_at_boot; /* the marks of server/cluster/failover_mark.h */
    bool failing_over, being_restored;  /* such an operation is running */
    /* These are loaded only for a member that is offline, evacuated or marked. */
    struct name_list moved;         /* its instances that are on other members now */
    struct name_list replicated;    /* those on it that have a replica elsewhere, */
    struct name_list shared;        /* that are on shared storage, */
    struct name_list local;         /* and the others */
    struct name_list local_volumes; /* its custom volumes that do not fail over with an instance */
    struct way_back *ways;          /* only while it is offline */
    size_t way_count;
    bool has_more_ways;
};

struct scene_condition {
    Covey__V1__Problem *problem;
    const char *warning;   /* its UUID, or NULL */
    const char *pool;      /* that has its object, or NULL */
    const char *nfs_pools; /* of the volumes that its instance attaches, separated by spaces; or NULL */
    int64_t began_ns;
    bool ended; /* it joins no incident, but `planned` is set */
    bool acknowledged;
    bool lost_data;   /* of a failover */
    const char *home; /* the member of its instance, or NULL */

    /* incidents_make() sets the rest. */
    enum warning_kind kind; /* 0 if this version does not know it */
    bool planned;           /* it belongs to a reboot or to maintenance that is not overdue */
    const Covey__V1__Incident *incident;
    const char *advice; /* its fix, as far as that fits the incident */
};

/* The facts from which incidents are made. */
struct scene {
    struct arena *arena;
    struct scene_member *members;
    size_t member_count;
    struct scene_condition *conditions;
    size_t condition_count;
    bool clustered;
    bool has_details; /* the leader has loaded it; otherwise the members have only what the view has */
    int64_t now_ns;
    int64_t reboot_timeout_s, healing_threshold_s, restore_delay_s; /* the cluster's keys */

    int64_t changes_ns; /* set by incidents_make(): when a planned absence becomes an incident, or 0 */
};

/* The result borrows the problems. */
Covey__V1__IncidentReport *incidents_make(struct scene *scene);

/* Whether the member has announced a shutdown, has not returned, and is not overdue. */
bool scene_member_reboots(const struct scene *scene, const struct scene_member *member);

/* How a kind of condition follows from the absence of a member. */
enum absence_effect {
    EFFECT_NONE,
    EFFECT_OUTAGE,     /* it is about something on that member */
    EFFECT_RECOVERY,   /* it is about that member's failover or restore */
    EFFECT_REDUNDANCY, /* any absent member causes it, but so can something else */
    EFFECT_TRAFFIC,    /* likewise, and only if it begins at about the same time */
};
enum absence_effect absence_effect_of(enum warning_kind kind);

#endif
