/* See targets.h. */
#include "targets.h"

#include "send_turn.h"
#include "server/model/storage/storage_keys.h"
#include "setbacks.h"

size_t replicas_wanted(const struct instance *instance)
{
    const char *text = settings_get(&instance->expanded.config, REPLICA_MEMBERS);
    int64_t wanted = 0;
    return text != NULL && parse_i64(text, 0, REPLICAS_MAX, &wanted) == 0 ? (size_t)wanted : 0;
}

enum offer_rank { OFFER_CERTAIN, OFFER_DOUBTFUL, OFFER_CRAMPED, OFFER_RANKS };

static enum offer_rank rank_offer(const struct instance *instance, const struct placement_member *member)
{
    struct setback setback;
    if (setback_find(instance, member->id, &setback) && setback.lacks_space) {
        return OFFER_CRAMPED;
    }
    return member->fit.cause == FIT_NO_CAUSE ? OFFER_CERTAIN : OFFER_DOUBTFUL;
}

/* Those that are known to be able to run the instance come first, and those on which it does not fit last. */
static size_t list_offers(const struct instance *instance, const struct placement_query *place, uint64_t **out,
                          struct arena *arena)
{
    struct scriptlet_candidate *offers = NULL;
    const size_t count = placement_offers(place, &offers, arena);
    enum offer_rank *ranks = arena_alloc(arena, (count + 1) * sizeof *ranks);
    size_t listed = 0;
    *out = arena_alloc(arena, (count + 1) * sizeof **out);
    for (size_t i = 0; i < count; i++) {
        ranks[i] = rank_offer(instance, placement_member_of(place, offers[i].id));
    }
    for (size_t turn = 0; turn < OFFER_RANKS * count; turn++) {
        if (ranks[turn % count] == turn / count) {
            (*out)[listed++] = offers[turn % count].id;
        }
    }
    return listed;
}

/* Replicas are only in local pools. A full one has another fault, and an update may free space in it. */
static int find_broken_pools(struct sql *sql, const struct placement_query *place, uint64_t *members, size_t *count,
                             struct error *err)
{
    for (const struct placement_member *one = place->members; one < place->members + place->count; one++) {
        int64_t local = 0;
        for (size_t i = 0; one->states != NULL && i < place->needs.count && local == 0; i++) {
            if (one->states[i].fault == FIT_POOL_BROKEN &&
                sql_get_int(sql, &local, err, "SELECT count(*) FROM storage_pools WHERE name = ?1 AND NOT " POOL_REMOTE,
                            "s", place->needs.items[i].name) != STATUS_OK) {
                return (int)err->code;
            }
        }
        if (local > 0) {
            members[(*count)++] = one->id;
        }
    }
    return STATUS_OK;
}

static void add_unfit_holders(const struct placement_query *place, const uint64_t *holders, size_t holder_count,
                              const uint64_t *broken, size_t broken_count, struct replica_targets *out,
                              struct arena *arena)
{
    for (size_t i = 0; i < place->count && out->count < REPLICAS_MAX; i++) {
        const struct placement_member *member = &place->members[i];
        if (member->verdict != VERDICT_UNFIT || !members_contain(holders, holder_count, member->id)) {
            continue;
        }
        if (members_contain(broken, broken_count, member->id)) {
            out->left_out = placement_refusal(place, member->id, arena);
            out->left_out_culprit = replicas_culprit(member, arena);
        } else {
            out->refusals[out->count] = placement_refusal(place, member->id, arena);
            out->culprits[out->count] = replicas_culprit(member, arena);
            out->members[out->count++] = member->id;
        }
    }
}

static void list_substitutes(const struct placement_query *place, const uint64_t *offered, size_t count,
                             struct replica_targets *out, struct arena *arena)
{
    out->substitutes = arena_alloc(arena, (count + 1) * sizeof *out->substitutes);
    for (size_t i = 0; i < count; i++) {
        const struct placement_member *member = placement_member_of(place, offered[i]);
        if (member->fit.cause == FIT_NO_CAUSE && !members_contain(out->members, out->count, member->id)) {
            out->substitutes[out->substitute_count++] = (struct replica_substitute){member->id, member->name};
        }
    }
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
    uint64_t *offered = NULL, *broken = arena_alloc(arena, (place.count + 1) * sizeof *broken);
    size_t broken_count = 0;
    if (find_broken_pools(sql, &place, broken, &broken_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->avoids_broken_pool = broken_count > 0;
    placement_decide(&place);
    const size_t count = list_offers(instance, &place, &offered, arena);
    uint64_t *holders = arena_alloc(arena, (replica_count + count + 1) * sizeof *holders);
    size_t holder_count = 0;
    for (size_t i = 0; i < replica_count; i++) {
        holders[holder_count++] = replicas[i].member;
    }
    for (size_t i = 0; i < count; i++) {
        if (replica_transfer_runs(instance_uuid(instance), offered[i])) { /* it may be getting its first replica */
            holders[holder_count++] = offered[i];
        }
    }
    out->count = replicas_choose(offered, count, holders, holder_count, out->wanted, out->members);
    out->suitable_count = out->count;
    for (size_t i = 0; i < out->count; i++) {
        const struct placement_member *member = placement_member_of(&place, out->members[i]);
        out->names[i] = member->name;
        out->lacks_facts |= member->fit.cause == FIT_UNREPORTED && member->facts != NULL &&
                            !members_contain(holders, holder_count, member->id);
    }
    if (out->count == out->wanted) {
        list_substitutes(&place, offered, count, out, arena);
        return STATUS_OK;
    }
    add_unfit_holders(&place, holders, holder_count, broken, broken_count, out, arena);
    return replicas_shortage(sql, instance, online, &out->shortage, arena, err);
}

static void add_recipients(const struct instance *instance, const struct replica_targets *targets, bool avoids_setbacks,
                           const struct error *failures, struct replica_targets *out)
{
    *out = (struct replica_targets){0};
    for (size_t i = 0; i < targets->count; i++) {
        const uint64_t member = targets->members[i];
        if (replica_transfer_runs(instance_uuid(instance), member)) {
            out->busy = member;
        } else if ((failures == NULL || failures[i].code == STATUS_OK) &&
                   !(avoids_setbacks && setback_find(instance, member, &(struct setback){0}))) {
            out->members[out->count++] = member;
            out->suitable_count += i < targets->suitable_count;
        }
    }
}

void replica_recipients_choose(const struct instance *instance, const struct replica_targets *targets, bool is_frequent,
                               const struct error *failures, struct replica_targets *out)
{
    add_recipients(instance, targets, is_frequent, failures, out);
    if (is_frequent && out->suitable_count == 0) {
        add_recipients(instance, targets, false, failures, out);
    }
}
