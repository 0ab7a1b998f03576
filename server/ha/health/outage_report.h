/* Which members answer while there is no leader, and what that means for their instances. The status, the doctor, the
 * alert and the log all show this report. It comes from the hosts, because no copy of the database is known to be
 * current. */
#ifndef COVEY_SERVER_HA_HEALTH_OUTAGE_REPORT_H
#define COVEY_SERVER_HA_HEALTH_OUTAGE_REPORT_H

#include "covey/internal/v1/overview.rpc.h"
#include "server/core/base/daemon.h"

struct outage_report {
    const char *members;               /* sentences that name who answers and who does not */
    Covey__V1__OutageEffect **effects; /* the most urgent one first */
    size_t effect_count;
};

/* Asks all members but the `silent` ones, and blocks for a few seconds at most. The report lives in `arena`, and has
 * only the instances that `caller` may see; NULL sees all. */
struct outage_report outage_report_take(const struct caller *caller, const uint64_t *silent, size_t silent_count,
                                        struct arena *arena);
/* The texts of all effects, as one line. */
const char *outage_report_join_effects(const struct outage_report *report, struct arena *arena);

/* outage_host.c: this member's part. */
Internal_OverviewParts_ListHostInstances outage_list_host_instances;

#endif
