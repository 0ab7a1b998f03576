/* See plan.h. */
#include "plan.h"

#include "server/cluster/members.h"
#include "server/services/instances/instance.h"

typedef Covey__Internal__V1__BgpPeer Peer;
typedef Covey__Internal__V1__BgpPlan Plan;

static void take_peers(const struct bgp_catalog *catalog, struct bgp_share *share, struct arena *arena)
{
    share->peers = arena_alloc(arena, (catalog->router_count + 1) * sizeof(Peer *));
    for (size_t i = 0; i < catalog->router_count; i++) {
        const Peer *peer = &catalog->routers[i].peer;
        if (i > 0 && str_eq(peer->address, catalog->routers[i - 1].peer.address)) {
            continue;
        }
        Peer *copy = arena_memdup(arena, peer, sizeof *peer);
        copy->address = arena_strdup(arena, peer->address);
        copy->password = arena_strdup(arena, peer->password);
        share->peers[share->peer_count++] = copy;
    }
}

struct bgp_share bgp_share_take(const struct bgp_catalog *catalog, uint64_t member, struct arena *arena)
{
    struct bgp_share share = {.member = member};
    take_peers(catalog, &share, arena);
    for (size_t i = 0; i < catalog->count; i++) {
        const struct bgp_announcement *announcement = &catalog->announcements[i];
        const char *next_hop =
            announcement->member == 0 || announcement->member == member ? bgp_next_hop(announcement, member) : NULL;
        if (next_hop == NULL) {
            continue;
        }
        char prefix[SUBNET_TEXT_MAX];
        subnet_text(&announcement->prefix, true, prefix);
        struct bgp_candidate candidate = {.route = COVEY__INTERNAL__V1__BGP_PREFIX__INIT,
                                          .project = arena_strdup(arena, announcement->project),
                                          .instance = arena_strdup(arena, announcement->instance),
                                          .active = announcement->instance == NULL};
        candidate.route.prefix = arena_strdup(arena, prefix);
        candidate.route.nexthop = arena_strdup(arena, next_hop);
        candidate.route.owner = arena_strdup(arena, announcement->owner);
        share.candidates = arena_grow(arena, share.candidates, share.count, sizeof candidate);
        share.candidates[share.count++] = candidate;
        share.depends_on_instances = share.depends_on_instances || !candidate.active;
    }
    return share;
}

bool bgp_share_refresh(struct bgp_share *share)
{
    bool changed = false;
    for (size_t i = 0; i < share->count && share->depends_on_instances; i++) {
        struct bgp_candidate *candidate = &share->candidates[i];
        if (candidate->instance == NULL) {
            continue;
        }
        const int64_t code = instance_status(the_daemon, share->member, candidate->project, candidate->instance, NULL);
        const bool active = code != CODE_STOPPED && code != CODE_ERROR;
        changed = changed || active != candidate->active;
        candidate->active = active;
    }
    return changed;
}

Plan *bgp_share_plan(const struct bgp_share *share, struct arena *arena)
{
    Plan *plan = arena_alloc(arena, sizeof *plan);
    covey__internal__v1__bgp_plan__init(plan);
    plan->peers = share->peers;
    plan->n_peers = share->peer_count;
    plan->prefixes = arena_alloc(arena, (share->count + 1) * sizeof(Covey__Internal__V1__BgpPrefix *));
    const char *previous = NULL;
    for (size_t i = 0; i < share->count; i++) {
        struct bgp_candidate *candidate = &share->candidates[i];
        if (candidate->active && !str_eq(candidate->route.prefix, previous)) {
            plan->prefixes[plan->n_prefixes++] = &candidate->route;
            previous = candidate->route.prefix;
        }
    }
    return plan;
}
