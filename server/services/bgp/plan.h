/* What one member announces: its share of the catalog, less what belongs to instances that do not run. Runs on the
 * leader. */
#ifndef COVEY_SERVER_SERVICES_BGP_PLAN_H
#define COVEY_SERVER_SERVICES_BGP_PLAN_H

#include "catalog.h"

struct bgp_share {
    uint64_t member;
    Covey__Internal__V1__BgpPeer **peers;
    size_t peer_count;
    struct bgp_candidate {
        Covey__Internal__V1__BgpPrefix route;
        const char *project, *instance; /* as in struct bgp_announcement */
        bool active;
    } * candidates;
    size_t count;
    bool depends_on_instances;
};

/* Copies the member's share into `arena`. Prefixes of instances start as inactive. */
struct bgp_share bgp_share_take(const struct bgp_catalog *catalog, uint64_t member, struct arena *arena);
/* Looks up which of the share's instances run, and returns whether that has changed. After a leader change it waits
 * briefly for the member's first report. */
bool bgp_share_refresh(struct bgp_share *share);
/* The plan borrows from the share. */
Covey__Internal__V1__BgpPlan *bgp_share_plan(const struct bgp_share *share, struct arena *arena);

#endif
