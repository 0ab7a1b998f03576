/* The rules for changing Ceph, and what its state means. Pure. Results live in the given arena. */
#ifndef COVEY_SERVER_SERVICES_CEPH_PLAN_H
#define COVEY_SERVER_SERVICES_CEPH_PLAN_H

#include "covey/internal/v1/ceph.pb-c.h"
#include "server/agent/ceph/state.h"
#include "server/model/advice.h"

typedef Covey__V1__CephChange CephChange;
typedef Covey__Internal__V1__CephTask CephTask;
typedef Covey__Internal__V1__CephHostFacts CephHostFacts;

struct ceph_host {
    uint64_t id; /* 0 for a host that has not joined yet */
    const char *name, *address;
    bool online;
    const CephHostFacts *facts; /* NULL if it was not asked, or has failed to answer */
    const char *failure;        /* why it has failed to answer, or NULL */
    int blocked_port;           /* one of Ceph's that another member cannot reach on it, or 0 */
};

struct ceph_hosts {
    struct ceph_host *list;
    size_t count;
    bool use_cephfs; /* they have the storage pool CEPH_FS; without it, nobody misses that file system */
};

struct ceph_planning {
    const CephChange *change;
    struct ceph_hosts hosts;
    const struct ceph_state *state; /* empty before the set-up */
    bool exists;                    /* Ceph has been bootstrapped */
    const char *cluster_id;
    const char *network;       /* of the existing Ceph */
    const char *pool_driver;   /* of the storage pool CEPH_POOL, or NULL */
    bool pool_created;         /* that pool is complete */
    const char *cephfs_driver; /* of the storage pool CEPH_FS, or NULL */
    bool applying;             /* the task will be run */
    struct arena *arena;
    Covey__V1__CephPlan *plan; /* the results */
    CephTask *task;
};

/* ---- plan.c ---- */

/* Whether the change needs the facts of this host. */
bool ceph_plan_concerns(const struct ceph_planning *in, const struct ceph_host *host);
/* Whether the change gives this host its first daemons. */
bool ceph_plan_introduces(const struct ceph_planning *in, const struct ceph_host *host);
/* Sets `plan` and `task`. The task may be run only if the plan has no problems. */
void ceph_plan(struct ceph_planning *in);

/* ---- layout.c ---- */

/* Lists the hosts that get a monitor, so that three remain without the `leaving` member. `gains` is parallel to the
 * hosts, and marks those that are about to get a disk. */
size_t ceph_choose_monitors(const struct ceph_hosts *hosts, const struct ceph_state *state, const bool *gains,
                            uint64_t leaving, const struct ceph_host *out[CEPH_MONITORS]);
/* The number of placement groups for this many OSDs. */
int64_t ceph_groups_for(size_t osd_count);
/* Whether a majority of the monitors that stay would be in the quorum, with `added` new ones. */
bool ceph_quorum_survives_removal(const struct ceph_state *state, uint64_t leaving, size_t added);

/* ---- faults.c ---- */

#define CEPH_SILENT_FIX                                                                                                \
    "Start the hosts, and run \"systemctl start --all 'ceph-*.target'\" on each. If most monitors are lost for good, " \
    "follow "                                                                                                          \
    "\"Lost monitors and hosts\" in the manual's page on Ceph."

const struct ceph_host *ceph_hosts_find(const struct ceph_hosts *hosts, uint64_t member); /* NULL for 0 */
/* The member's name, or else Ceph's name for the host. */
const char *ceph_hosts_name(const struct ceph_hosts *hosts, const char *ceph_name);
bool ceph_has_daemons(const struct ceph_state *state, uint64_t member);
/* Whether the monitor is in the quorum, and its manager is known to be down. */
bool ceph_lacks_manager(const struct ceph_state *state, const struct ceph_monitor *monitor);
/* Whether Ceph lists OSDs as up on hosts that nobody reaches, and has too few other hosts to notice their failure. */
bool ceph_has_unwatched_osds(const struct ceph_state *state, const struct ceph_hosts *hosts);
struct ceph_fault {
    const char *part, *cause;
    Advice *advice;
};
/* Lists the daemons that are down or missing, and the settings that endanger data. */
size_t ceph_list_faults(const struct ceph_state *state, const struct ceph_hosts *hosts, struct arena *arena,
                        struct ceph_fault **out);

/* ---- verdicts.c ---- */

/* The one verdict on a state. The status, maintenance, forecasts, evacuations and automatic starts all use it. */
struct ceph_verdict {
    enum ceph_health { CEPH_HEALTHY, CEPH_DEGRADED, CEPH_UNAVAILABLE, CEPH_UNKNOWN } health;
    const char *outage;     /* why some data cannot be read or written; NULL unless CEPH_UNAVAILABLE */
    const char *outage_fix; /* NULL if the faults have it */
    bool serves_rbd;        /* there is no outage, or only one of CephFS */
    const char *obstacle;   /* what must end before any host may stop, or NULL; always set with an outage */
    struct ceph_fault *faults;
    size_t fault_count;
};
struct ceph_verdict ceph_judge(const struct ceph_state *state, const struct ceph_hosts *hosts, struct arena *arena);
/* Returns why Ceph would not serve without these members, which includes a present outage of RBD, or NULL. */
const char *ceph_outage_without(const struct ceph_state *state, const uint64_t *members, size_t count,
                                struct arena *arena);

enum ceph_shutdown_phase { CEPH_NO_SHUTDOWN, CEPH_STOPS_INSTANCES, CEPH_HAS_STOPPED };
/* Returns another member for which Ceph should keep serving, or NULL. `phases` is parallel to the hosts. While the
 * shutdown `is_young`, the other online members may be about to begin theirs. */
const struct ceph_host *ceph_find_awaited_member(const struct ceph_hosts *hosts, const enum ceph_shutdown_phase *phases,
                                                 uint64_t self, bool is_young);

/* ---- status.c ---- */

/* The list of faults has one spare element. */
Covey__V1__CephStatus *ceph_describe(const struct ceph_state *state, const struct ceph_hosts *hosts,
                                     struct arena *arena);

#endif
