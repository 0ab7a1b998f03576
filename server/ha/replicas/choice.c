/* Chooses the replica from which an instance would start; see choice.h. */
#include "choice.h"

#include "followers.h"
#include "rules.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/move/relocate.h"

/* A volume may have been attached since a replica was taken. The instance must not start without it. */
static int refuse_incomplete(struct sql *sql, const struct instance *instance, const struct followers *followers,
                             struct placement_query *query, struct arena *arena, struct error *err)
{
    struct replica_parts parts;
    struct replica *replicas = NULL;
    size_t count = 0;
    if (replica_parts_load(sql, instance->id, arena, &parts, err) != STATUS_OK ||
        replicas_load(sql, &(struct replica_filter){.instance = instance->id}, arena, &replicas, &count, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct placement_member *member = placement_member_of(query, replicas[i].member);
        const struct volume *missing = followers_missing(followers, &parts, replicas[i].member);
        if (member != NULL && missing != NULL) {
            member->lacks = missing->name;
        }
    }
    return STATUS_OK;
}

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

int failover_query_load_shared(struct sql *sql, const struct instance *instance, const struct online_members *online,
                               struct placement_query *query, struct arena *arena, struct error *err)
{
    *query = query_for(instance, online);
    if (placement_load(sql, query, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_avoid_namesakes(sql, instance, query, arena, err);
}

int failover_query_load(struct sql *sql, const struct instance *instance, const struct online_members *online,
                        struct placement_query *query, struct arena *arena, struct error *err)
{
    *query = query_for(instance, online);
    struct followers followers;
    if (followers_load(sql, instance, arena, &followers, err) != STATUS_OK ||
        followers_placement_load(sql, &followers, query, arena, err) != STATUS_OK ||
        (followers.count > 0 && refuse_incomplete(sql, instance, &followers, query, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return instance_avoid_namesakes(sql, instance, query, arena, err);
}

static const struct replica *find_replica(const struct replica *replicas, size_t count, uint64_t member,
                                          int64_t taken_ns)
{
    for (size_t i = 0; i < count; i++) {
        if (replicas[i].member == member && replicas[i].snapshot == 0 && replicas[i].taken_ns == taken_ns) {
            return &replicas[i];
        }
    }
    return NULL;
}

static bool has_replica(const struct replica *replicas, size_t count, uint64_t member)
{
    for (size_t i = 0; i < count; i++) {
        if (replicas[i].member == member && replicas[i].snapshot == 0) {
            return true;
        }
    }
    return false;
}

/* The time of the newest replica on any suitable member. */
static int64_t newest_time(const struct replica *replicas, size_t count, const struct placement_query *query,
                           struct arena *arena)
{
    struct scriptlet_candidate *offers = NULL;
    const size_t offer_count = placement_offers(query, &offers, arena);
    uint64_t *offered = arena_alloc(arena, (offer_count + 1) * sizeof *offered);
    struct replica_place *places = arena_alloc(arena, (count + 1) * sizeof *places);
    size_t place_count = 0;
    for (size_t i = 0; i < offer_count; i++) {
        offered[i] = offers[i].id;
    }
    for (size_t i = 0; i < count; i++) {
        if (replicas[i].snapshot == 0) {
            places[place_count++] = (struct replica_place){replicas[i].member, replicas[i].taken_ns};
        }
    }
    return replicas_newest(offered, offer_count, places, place_count);
}

const struct replica *failover_choose_replica(const struct instance *instance, const struct replica *replicas,
                                              size_t count, struct placement_query *query, uint64_t *turn,
                                              struct arena *arena)
{
    placement_decide_in_turn(query, turn);
    const int64_t taken_ns = newest_time(replicas, count, query, arena);
    for (size_t i = 0; i < query->count; i++) {
        if (find_replica(replicas, count, query->members[i].id, taken_ns) == NULL) {
            query->members[i].excluded =
                has_replica(replicas, count, query->members[i].id) ? VERDICT_OLD_REPLICA : VERDICT_NO_REPLICA;
        }
    }
    placement_decide_in_turn(query, turn);
    return find_replica(replicas, count, query->member, taken_ns);
}
