/* See targets.h. */
#include "targets.h"

size_t replicas_wanted(const struct instance *instance)
{
    const char *text = settings_get(&instance->expanded.config, REPLICA_MEMBERS);
    int64_t wanted = 0;
    return text != NULL && parse_i64(text, 0, REPLICAS_MAX, &wanted) == 0 ? (size_t)wanted : 0;
}

int replica_targets_choose(struct sql *sql, const struct instance *instance, const struct online_members *online,
                           struct arena *arena, struct replica_targets *out, struct error *err)
{
    struct placement_query place;
    struct replica *replicas = NULL;
    size_t replica_count = 0;
    *out = (struct replica_targets){.wanted = replicas_wanted(instance)};
    if (replicas_load(sql, &(struct replica_filter){.instance = instance->id}, arena, &replicas, &replica_count, err) !=
            STATUS_OK ||
        replicas_query_load(sql, instance, online, &place, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct scriptlet_candidate *offers = NULL;
    placement_decide(&place);
    const size_t count = placement_offers(&place, &offers, arena);
    uint64_t *offered = arena_alloc(arena, (count + 1) * sizeof *offered);
    uint64_t *holders = arena_alloc(arena, (replica_count + 1) * sizeof *holders);
    for (size_t i = 0; i < count; i++) {
        offered[i] = offers[i].id;
    }
    for (size_t i = 0; i < replica_count; i++) {
        holders[i] = replicas[i].member;
    }
    out->count = replicas_choose(offered, count, holders, replica_count, out->wanted, out->members);
    return out->count < out->wanted ? replicas_shortage(sql, instance, online, &out->shortage, arena, err) : STATUS_OK;
}
