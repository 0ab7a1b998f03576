/* Plans the database roles of a cluster in which some members have the role database-client. Pure. */
#include "cluster.h"
#include "database_clients.h"

#include <stdlib.h>

struct census {
    size_t voters, live_voters;
    size_t eligible, live_eligible, live_eligible_voters; /* of the members that may hold the database */
};

static struct census take_census(const struct role_member *members, size_t count)
{
    struct census census = {0};
    for (size_t i = 0; i < count; i++) {
        const bool votes = members[i].role == ROLE_VOTER, is_live = members[i].online;
        census.voters += votes;
        census.live_voters += votes && is_live;
        if (!members[i].is_client) {
            census.eligible++;
            census.live_eligible += is_live && (members[i].ready || votes);
            census.live_eligible_voters += is_live && votes;
        }
    }
    return census;
}

/* A live voter keeps its vote until the members that are to take over are there. */
static bool can_spare_vote(const struct census *census)
{
    if (census->eligible >= VOTERS_WITH_RESERVE) {
        return census->live_eligible_voters >= VOTERS_WITH_RESERVE &&
               2 * (census->live_voters - 1) > census->voters - 1;
    }
    return census->eligible > 0 && census->live_eligible == census->eligible;
}

/* Returns the next client to lose its role, or 0. Absent ones go first, which secures the majority. The leader is
 * last. */
static uint64_t find_dispensable(const struct role_member *members, size_t count)
{
    const struct census census = take_census(members, count);
    const struct role_member *live_voter = NULL;
    for (size_t i = 0; i < count; i++) {
        const struct role_member *member = &members[i];
        if (!member->is_client || member->role == ROLE_SPARE) {
            continue;
        }
        if (member->role == ROLE_STANDBY || !member->online) {
            return member->id;
        }
        if (live_voter == NULL || live_voter->leader) {
            live_voter = member;
        }
    }
    return live_voter != NULL && can_spare_vote(&census) ? live_voter->id : 0;
}

/* Plans for the members that may hold the database, and optionally for the clients that still vote. */
static struct role_change plan_among(const struct role_member *members, size_t count, bool with_voting_clients,
                                     unsigned max_voters, unsigned max_standby)
{
    struct role_member *chosen = xcalloc(count + 1, sizeof *chosen);
    size_t chosen_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (!members[i].is_client || (with_voting_clients && members[i].role == ROLE_VOTER)) {
            chosen[chosen_count++] = members[i];
        }
    }
    const struct role_change change = roles_plan(chosen, chosen_count, max_voters, max_standby);
    free(chosen);
    return change;
}

static bool has_voting_client(const struct role_member *members, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (members[i].is_client && members[i].role == ROLE_VOTER) {
            return true;
        }
    }
    return false;
}

struct role_change roles_plan_with_clients(const struct role_member *members, size_t count, unsigned max_voters,
                                           unsigned max_standby)
{
    if (has_voting_client(members, count)) {
        const struct role_change replacement = plan_among(members, count, false, max_voters, max_standby);
        if (replacement.id != 0 && replacement.role == ROLE_VOTER) {
            return replacement;
        }
    }
    const uint64_t dispensable = find_dispensable(members, count);
    if (dispensable != 0) {
        return (struct role_change){dispensable, ROLE_SPARE};
    }
    return plan_among(members, count, true, max_voters, max_standby);
}
