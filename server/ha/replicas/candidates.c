/* See candidates.h. */
#include "candidates.h"

#include "replicas.h"
#include "server/ha/evacuation/rules.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/move/relocate.h"
#include "server/services/placement/turn.h"

static struct placement_query query_for(const struct instance *instance, const struct online_members *online)
{
    return (struct placement_query){.reason = REASON_FAILOVER,
                                    .project = instance->project_id,
                                    .instance = instance->id,
                                    .leaves = instance->member,
                                    .group = settings_get(&instance->own.config, "volatile.cluster.group"),
                                    .type = instance->type,
                                    .architecture = architecture_name((int)instance->architecture),
                                    .config = &instance->expanded.config,
                                    .devices = &instance->expanded.devices,
                                    .online = *online};
}

/* The instances of a strict affinity group must reach the same member, although each decides alone. All of them
 * therefore rank the suitable members alike: by ID, beginning after their own. Only the first `kept` stay suitable. */
static void rank_for_group(struct placement_query *query, size_t own, size_t kept)
{
    size_t rank = 0;
    placement_decide_in_turn(query, &(uint64_t){0});
    for (size_t i = 1; i < query->count; i++) {
        struct placement_member *member = &query->members[(own + i) % query->count];
        if (member->verdict < VERDICT_REFUSED) {
            member->companions += (uint32_t)(query->count - i);
            member->excluded = rank++ < kept ? member->excluded : VERDICT_NO_REPLICA;
        }
    }
}

static int load_as(struct sql *sql, const struct instance *instance, const struct followers *followers,
                   struct placement_assumptions assumed, struct placement_query *query, struct arena *arena,
                   struct error *err)
{
    query->assumed = &assumed;
    const int status = followers_placement_load(sql, instance, followers, query, arena, err);
    query->assumed = NULL;
    return status;
}

/* The instance's companions on its own member are lost with it, so they must not hold it there. */
static int load_facts(struct sql *sql, const struct instance *instance, const struct followers *followers,
                      struct placement_assumptions assumed, struct placement_query *query, struct arena *arena,
                      struct error *err)
{
    bool bound = false;
    assumed.member = instance->member;
    assumed.state = MEMBER_CREATED;
    if (load_as(sql, instance, followers, assumed, query, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < query->count; i++) {
        bound = bound || query->members[i].together_forbids;
    }
    assumed.state = MEMBER_EVACUATED;
    if (bound && load_as(sql, instance, followers, assumed, query, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct placement_member *own = placement_member_of(query, instance->member);
    covey_assert(own != NULL); /* a foreign key */
    own->state = instance->member_state;
    if (bound) {
        rank_for_group(query, (size_t)(own - query->members),
                       query->stays_stopped ? replicas_wanted(instance) : query->count);
    }
    return STATUS_OK;
}

int failover_query_load(struct sql *sql, const struct instance *instance, const struct followers *followers,
                        const struct online_members *online, const struct placement_assumptions *assumed,
                        struct placement_query *query, struct arena *arena, struct error *err)
{
    *query = query_for(instance, online);
    if (load_facts(sql, instance, followers, assumed != NULL ? *assumed : (struct placement_assumptions){0}, query,
                   arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_avoid_namesakes(sql, instance, query, arena, err);
}

int replicas_query_load(struct sql *sql, const struct instance *instance, const struct online_members *online,
                        struct placement_query *query, struct arena *arena, struct error *err)
{
    struct followers followers;
    *query = query_for(instance, online);
    query->reason = REASON_RELOCATION;
    query->stays_stopped = true;
    if (followers_load(sql, instance, arena, &followers, err) != STATUS_OK) {
        return (int)err->code;
    }
    return load_facts(sql, instance, &followers, (struct placement_assumptions){0}, query, arena, err);
}

const char *failover_find_tie(const struct instance *instance, const char *remote_pools, struct arena *arena)
{
    const char *device = NULL;
    return evacuation_decide("", false, &instance->expanded, remote_pools, &device) != EVACUATION_MIGRATE
               ? evacuation_stay_reason("", false, &instance->expanded, device, arena)
               : NULL;
}

void failover_assume_all_back(struct placement_query *query)
{
    for (size_t i = 0; i < query->count; i++) {
        query->members[i].online = true;
        query->members[i].lost = false;
        query->members[i].state = MEMBER_CREATED;
    }
}
