/* Explains why an instance has fewer replicas than it wants. The warnings and the forecast use the same text. */
#include "replicas.h"

#include "followers.h"
#include "server/agent/system/conditions.h"

enum { MEMBERS_NAMED_MAX = 5 }; /* the others are counted */

int replicas_query_load(struct sql *sql, const struct instance *instance, const struct online_members *online,
                        struct placement_query *query, struct arena *arena, struct error *err)
{
    *query = (struct placement_query){.reason = REASON_RELOCATION,
                                      .project = instance->project_id,
                                      .instance = instance->id,
                                      .leaves = instance->member,
                                      .type = instance->type,
                                      .stays_stopped = true,
                                      .architecture = architecture_name((int)instance->architecture),
                                      .config = &instance->expanded.config,
                                      .devices = &instance->expanded.devices,
                                      .online = *online};
    struct followers followers;
    if (followers_load(sql, instance, arena, &followers, err) != STATUS_OK) {
        return (int)err->code;
    }
    return followers_placement_load(sql, &followers, query, arena, err);
}

static size_t count_suitable(struct placement_query *query, struct arena *arena)
{
    struct scriptlet_candidate *offers = NULL;
    placement_decide(query);
    return placement_offers(query, &offers, arena);
}

static int list_refusals(struct sql *sql, const struct placement_query *query, struct buf *text, struct arena *arena,
                         struct error *err)
{
    Covey__V1__Placement *shown = NULL;
    size_t refused = 0;
    if (placement_show(sql, query, arena, &shown, err) != STATUS_OK) {
        return (int)err->code;
    }
    covey_assert(shown->n_members == query->count); /* both list all members by ID */
    for (size_t i = 0; i < query->count; i++) {
        const struct placement_member *member = &query->members[i];
        if (member->holds || shown->members[i]->suitable || ++refused > MEMBERS_NAMED_MAX) {
            continue;
        }
        buf_printf(text, "%s%s: ", refused == 1 ? " (" : "; ", member->name);
        if (member->verdict == VERDICT_VOLUME) {
            buf_printf(text, "does not have the attached volume \"%s\"", member->lacks);
        } else {
            buf_puts(text, shown->members[i]->why);
        }
    }
    if (refused > MEMBERS_NAMED_MAX) {
        buf_printf(text, "; and %zu more", refused - MEMBERS_NAMED_MAX);
    }
    buf_puts(text, refused > 0 ? ")." : ", because the cluster has too few members.");
    return STATUS_OK;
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
        for (size_t i = 0; i < later.count; i++) {
            later.members[i].online = true;
            later.members[i].state = MEMBER_CREATED;
        }
        out->lasting = count_suitable(&later, &scratch) < wanted;
        struct placement_query *query = out->lasting ? &later : &now;
        buf_printf(&text, "Only %zu of the %zu wanted replicas can be placed", count_suitable(query, &scratch), wanted);
        status = list_refusals(sql, query, &text, &scratch, err);
        out->reason = arena_strdup(arena, text.data);
    }
    buf_free(&text);
    arena_clear(&scratch);
    return status;
}

struct condition replicas_impossible(const char *project, const char *name, const char *reason)
{
    return (struct condition){.kind = WARNING_REPLICAS_IMPOSSIBLE,
                              .object = CONDITION_INSTANCE,
                              .project = project,
                              .name = name,
                              .by_leader = true,
                              .cause = reason};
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
    if (instance_load(sql, review->condition->project, review->condition->name, &review->arena, &instance, err) !=
        STATUS_OK) {
        return (int)err->code;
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
        if (status == STATUS_NOT_FOUND || (status == STATUS_OK && !review.shortage.lasting)) {
            condition_clear(review.condition); /* after another error, the next review decides */
        }
    }
    arena_clear(&review.arena);
}
