/* Explains why an instance has fewer replicas than it wants. The warnings and the forecast use the same text. */
#include "replicas.h"

#include "followers.h"
#include "server/agent/system/conditions.h"
#include "server/model/advice.h"
#include "server/model/culprits.h"
#include "server/model/devices/volume_source.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/own.h"

enum { MEMBERS_NAMED_MAX = 5 }; /* the others are counted */

/* Finds another instance that attaches the volume, and thereby keeps it from following. */
static int find_sharer(struct sql *sql, const struct instance *instance, const char *name, const char **sharer,
                       struct arena *arena, struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    for (size_t i = 0; i < instance->expanded.devices.count && count == 0; i++) {
        const struct device_settings *device = &instance->expanded.devices.items[i];
        if (volume_source_names(settings_get(&device->options, "source"), name) &&
            volumes_device_users(sql, instance->project_id, instance->member, device, arena, &users, &count, err) !=
                STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < count; i++) {
        struct instance *other = NULL;
        if (users[i].instance == 0 || users[i].instance == instance->id) {
            continue;
        }
        if (instance_load_id(sql, users[i].instance, arena, &other, err) != STATUS_OK) {
            return (int)err->code;
        }
        *sharer = other->project_id == instance->project_id ? arena_printf(arena, "instance \"%s\"", other->name)
                                                            : "an instance of another project";
        break;
    }
    return STATUS_OK;
}

int replicas_refusal(struct sql *sql, const struct instance *instance, const struct placement_query *query,
                     uint64_t member, const char **out, struct arena *arena, struct error *err)
{
    const struct placement_member *refused = placement_member_of(query, member);
    const char *sharer = NULL;
    if (refused->verdict != VERDICT_VOLUME) {
        *out = placement_refusal(query, member, arena);
        return STATUS_OK;
    }
    const int status = find_sharer(sql, instance, refused->lacks, &sharer, arena, err);
    const char *reason = "";
    if (sharer != NULL) {
        reason = arena_printf(arena, ", which cannot follow because %s attaches it too", sharer);
    } else if (!config_flag(&instance->expanded.config, VOLUMES_FOLLOW, true)) {
        reason = ", which does not follow because " VOLUMES_FOLLOW " is false";
    }
    *out = arena_printf(arena, "%s: does not have the attached volume \"%s\"%s", refused->name, refused->lacks, reason);
    return status;
}

static bool is_away(const struct placement_member *member)
{
    return member->verdict == VERDICT_OFFLINE || member->verdict == VERDICT_EVACUATED;
}

const char *replicas_culprit(const struct placement_member *refused, struct arena *arena)
{
    const struct fit *fit = &refused->fit;
    if (is_away(refused)) {
        return culprit_member(refused->name, arena);
    }
    if (refused->verdict != VERDICT_UNFIT) {
        return NULL;
    }
    if (fit->cause == FIT_NETWORK_FAULT) {
        return culprit_network(NULL, fit->need->network, refused->name, arena);
    }
    return fit->need->kind == SOURCE_POOL ? culprit_pool(fit->source, refused->name, arena)
                                          : culprit_host(refused->name, arena);
}

/* A shortage that would end with the members' return is due to an absence, whatever else refuses. */
static const char *find_culprit(const struct instance *instance, const struct placement_query *query, bool lasting,
                                struct arena *arena)
{
    for (const struct placement_member *member = query->members; member < query->members + query->count; member++) {
        const char *culprit = !member->holds && is_away(member) != lasting ? replicas_culprit(member, arena) : NULL;
        if (culprit != NULL) {
            return culprit;
        }
    }
    return lasting ? culprit_instance(instance->project, instance->name, arena) : "";
}

static size_t count_suitable(struct placement_query *query, struct arena *arena)
{
    struct scriptlet_candidate *offers = NULL;
    placement_decide_in_turn(query, &(uint64_t){0});
    return placement_offers(query, &offers, arena);
}

static int list_refusals(struct sql *sql, const struct instance *instance, const struct placement_query *query,
                         struct buf *text, bool *too_few, struct arena *arena, struct error *err)
{
    size_t refused = 0;
    for (size_t i = 0; i < query->count; i++) {
        const struct placement_member *member = &query->members[i];
        const char *why = NULL;
        if (member->holds || member->verdict < VERDICT_REFUSED || ++refused > MEMBERS_NAMED_MAX) {
            continue;
        }
        if (replicas_refusal(sql, instance, query, member->id, &why, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        buf_printf(text, "%s%s", refused == 1 ? " (" : "; ", why);
    }
    if (refused > MEMBERS_NAMED_MAX) {
        buf_printf(text, "; and %zu more", refused - MEMBERS_NAMED_MAX);
    }
    buf_puts(text, refused > 0 ? ")." : ", because the cluster has too few members.");
    *too_few = refused == 0;
    return STATUS_OK;
}

static Advice *advise_small_cluster(const struct instance *instance, size_t possible, struct arena *arena)
{
    const Advice *lowering = ACTION(arena, CONFIG_SET, .project = instance->project, .instance = instance->name,
                                    .config = {{REPLICA_MEMBERS, arena_printf(arena, "%zu", possible)}});
    if (possible > 0) {
        return advise(arena, "Add a host to the cluster, or lower the number of replicas with %p.", lowering);
    }
    return advise(arena, "Add a host to the cluster. %p",
                  last_resort(arena, "To do without replicas, run %p. The instance then cannot fail over.", lowering));
}

int replicas_shortage(struct sql *sql, const struct instance *instance, const struct online_members *online,
                      struct replica_shortage *out, struct arena *arena, struct error *err)
{
    const size_t wanted = replicas_wanted(instance);
    struct placement_query now;
    struct arena scratch; /* the facts about all members */
    struct buf text = {0};
    *out = (struct replica_shortage){0};
    arena_init(&scratch);
    int status = replicas_query_load(sql, instance, online, &now, &scratch, err);
    if (status == STATUS_OK && count_suitable(&now, &scratch) < wanted) {
        struct placement_query later = now; /* when all members are back in service */
        later.members = arena_memdup(&scratch, now.members, now.count * sizeof *now.members);
        failover_assume_all_back(&later);
        out->lasting = count_suitable(&later, &scratch) < wanted;
        struct placement_query *query = out->lasting ? &later : &now;
        const size_t possible = count_suitable(query, &scratch);
        bool too_few = false;
        buf_printf(&text, "Only %zu of the %zu wanted replicas can be placed", possible, wanted);
        status = list_refusals(sql, instance, query, &text, &too_few, &scratch, err);
        out->advice = too_few ? advise_small_cluster(instance, possible, arena) : NULL;
        out->culprit = too_few ? CULPRIT_CLUSTER : find_culprit(instance, query, out->lasting, arena);
        out->reason = arena_strdup(arena, text.data);
    }
    buf_free(&text);
    arena_clear(&scratch);
    return status;
}

struct condition replicas_impossible(const char *project, const char *name, const struct replica_shortage *shortage)
{
    return (struct condition){.kind = WARNING_REPLICAS_IMPOSSIBLE,
                              .object = CONDITION_INSTANCE,
                              .project = project,
                              .name = name,
                              .by_leader = true,
                              .cause = shortage->reason,
                              .advice = shortage->advice,
                              .culprit = shortage->culprit};
}

struct review {
    struct arena arena;
    struct online_members online;
    const struct condition *condition;
    struct replica_shortage shortage;
};

static int read_shortage(struct sql *sql, void *ud, struct error *err)
{
    struct review *review = ud;
    struct instance *instance = NULL;
    const struct instance_filter filter = {.project = review->condition->project, .name = review->condition->name};
    size_t count = 0;
    review->shortage = (struct replica_shortage){0};
    const int status = instances_load(sql, &filter, true, &review->arena, &instance, &count, err);
    if (status != STATUS_OK || count == 0) {
        return status;
    }
    return replicas_shortage(sql, instance, &review->online, &review->shortage, &review->arena, err);
}

void replicas_review_impossible(void)
{
    struct review review = {0};
    arena_init(&review.arena);
    online_members(&review.online, &review.arena);
    const struct condition_list list = conditions_list(true, &review.arena);
    for (size_t i = 0; i < list.count; i++) {
        struct error err = ERROR_INIT;
        if (list.items[i].kind != WARNING_REPLICAS_IMPOSSIBLE) {
            continue;
        }
        review.condition = &list.items[i];
        const int status = daemon_read(the_daemon, DB_LOCAL, read_shortage, &review, NULL, &err);
        if (status == STATUS_OK && !review.shortage.lasting) {
            condition_clear(review.condition); /* after another error, the next review decides */
        }
    }
    arena_clear(&review.arena);
}
