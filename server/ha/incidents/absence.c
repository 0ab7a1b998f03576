/* What an incident says about an absent member. The advice follows the member's state and the cluster's keys, and
 * leaves out what covey does automatically. */
#include "story.h"

#include "proto/core/url.h"
#include "server/core/base/timestamp.h"
#include "server/ha/evacuation/rules.h"

#include "proto/core/time_units.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    FAILOVER_BEGINS_S = 30, /* after cluster.healing_threshold; a new leader first watches the member itself */
    MINUTE_S = 60,
};

static const struct part *find_part(const struct story *story, enum warning_kind kind)
{
    for (size_t i = 0; i < story->count; i++) {
        if (story->parts[i]->condition->kind == kind) {
            return story->parts[i];
        }
    }
    return NULL;
}

static const char *duration_text(int64_t seconds, struct arena *arena)
{
    return seconds < (int64_t)2 * MINUTE_S
               ? arena_printf(arena, "%" PRId64 " seconds", seconds)
               : arena_printf(arena, "%" PRId64 " minutes", (seconds + MINUTE_S / 2) / MINUTE_S);
}

static bool is_silent(const struct story *story)
{
    return find_part(story, WARNING_OFFLINE_MEMBER) != NULL || (story->scene->has_details && !story->member->online);
}

static bool has_shut_down(const struct scene_member *member)
{
    return member->shutdown_ns != 0 && member->returned_ns == 0;
}

static const char *make_title(const struct story *story)
{
    const struct scene_member *member = story->member;
    const char *state = NULL;
    if (member->blocked_ns != 0 && !is_silent(story) && !has_shut_down(member)) {
        state = "waits for the upgrade of the other members";
    } else if (story->planned_until_ns != 0 && has_shut_down(member)) {
        state = member->suspended ? "has shut down with the cluster" : "is rebooting";
    } else if (story->planned_until_ns != 0 && member->evacuated && !member->failed_over && !member->restores_at_boot) {
        state = "is evacuated for maintenance";
    } else if (story->planned_until_ns != 0) {
        state = member->returned_ns >= member->left_ns ? "is back after a reboot" : "is returning to service";
    } else if (story->parts[0]->condition->kind == WARNING_REPLICA_STARTED) {
        state = "could not run instances, which have failed over";
    } else if (is_silent(story) && member->online) {
        state = "does not answer";
    } else if (is_silent(story)) {
        state = has_shut_down(member) ? "has shut down, and has not come back" : "is offline";
    } else if (story->parts[0]->condition->kind == WARNING_AWAITS_RESTORE) {
        state = member->evacuated && !member->failed_over ? "is evacuated" : "is back, and has not been restored";
    }
    return state != NULL ? arena_printf(story->arena, "%s %s", member->name, state) : story->incident->title;
}

/* ---- failover ---- */

static bool has_movable_instances(const struct scene_member *member)
{
    return member->replicated.count > 0 || member->shared.count > 0;
}

static bool has_healing_majority(const struct scene *scene, struct arena *arena)
{
    struct healing_member *heard = arena_alloc(arena, (scene->member_count + 1) * sizeof *heard);
    for (size_t i = 0; i < scene->member_count; i++) {
        heard[i] = (struct healing_member){.silence_ms = scene->members[i].online ? 0 : -1};
    }
    return healing_majority(heard, scene->member_count, 1);
}

static bool is_failover_ahead(const struct story *story)
{
    const struct scene *scene = story->scene;
    const struct scene_member *member = story->member;
    const int64_t due_ns = member->seen_ns + (scene->healing_threshold_s + FAILOVER_BEGINS_S) * NS_PER_S;
    return scene->healing_threshold_s > 0 && !member->failed_over && scene->now_ns < due_ns &&
           has_healing_majority(scene, story->arena);
}

static void tell_failover(struct story *story)
{
    const struct scene *scene = story->scene;
    const struct scene_member *member = story->member;
    const struct part *stranded = find_part(story, WARNING_INSTANCE_STRANDED);
    if (member->failing_over) {
        story__add_next(
            story, PLAIN_ADVICE("covey is starting the instances with replicas or shared storage on other members."));
    } else if (member->suspended && scene->healing_threshold_s > 0) {
        story__add_next(story,
                        advise(story->arena,
                               "The shutdown of the cluster has suspended the failover of %s until it is "
                               "back. To stop waiting for it, run %p.",
                               member->name, ACTION(story->arena, CLUSTER_RESUME_FAILOVER, .member = member->name)));
    } else if (member->online || stranded == NULL || !has_movable_instances(member)) {
        return;
    } else if (is_failover_ahead(story)) {
        story__add_next(story, advise(story->arena,
                                      "When %s has been silent for %s, covey starts the instances that have "
                                      "usable replicas or shared storage on other members.",
                                      member->name, duration_text(scene->healing_threshold_s, story->arena)));
    } else if (story->planned_until_ns == 0) {
        story__add_step(story, stranded,
                        advise(story->arena, "To see why instances have not failed over, run %p.",
                               ACTION(story->arena, CLUSTER_WHAT_IF, .member = member->name)));
    }
}

/* ---- the return ---- */

static void tell_return(struct story *story)
{
    struct arena *arena = story->arena;
    const struct scene_member *member = story->member;
    const struct part *awaits = find_part(story, WARNING_AWAITS_RESTORE);
    const bool is_back = !is_silent(story) && !has_shut_down(member);
    const bool has_stranded = find_part(story, WARNING_INSTANCE_STRANDED) != NULL;
    const Advice *restore = ACTION(arena, CLUSTER_RESTORE, .member = member->name);
    const bool returns_soon = !is_back || story->planned_until_ns != 0;
    if (member->being_restored) {
        story__add_next(story, advise(arena, "covey is moving the instances of %s back.", member->name));
    } else if (member->has_reboot_turn || (member->restores_at_boot && returns_soon)) {
        story__add_next(story, advise(arena, "When %s has started, covey moves its instances back.", member->name));
    } else if (member->failed_over && story->scene->restore_delay_s > 0) {
        const Advice *sooner =
            is_back && has_stranded ? advise(arena, "To start its stopped instances now, run %p.", restore) : NULL;
        /* A short report has only the first step, which would otherwise be about the old copies of a failover. */
        if (sooner != NULL && awaits != NULL && find_part(story, WARNING_REPLICA_STARTED) != NULL) {
            story__add_step(story, awaits, sooner);
            sooner = NULL;
        }
        story__add_next(
            story, advise(arena, "When %s has been back for %s, covey restores it, and moves its instances back. %p",
                          member->name, duration_text(story->scene->restore_delay_s, arena), sooner));
    } else if (member->being_evacuated && is_back) { /* a restore would be refused */
        story__add_next(story, advise(arena, "covey is still evacuating %s.", member->name));
    } else if (awaits != NULL || member->evacuated || member->failed_over || member->moved.count > 0) {
        if (awaits != NULL) {
            awaits->condition->awaits_person = true;
        }
        story__add_step(
            story, awaits != NULL ? awaits : story->parts[0],
            advise(arena, "When %s is %s, run %p.", member->name, is_back ? "ready for instances" : "back", restore));
    } else if (!is_back && has_stranded) {
        const char *unless = story->scene->healing_threshold_s > 0 && !member->suspended
                                 ? " If the member has failed over by then, they start only when it has been restored."
                                 : "";
        story__add_next(story,
                        advise(arena, "When %s is back, it starts its instances again.%s", member->name, unless));
    }
    if (find_part(story, WARNING_REPLICAS_MISSING) != NULL || find_part(story, WARNING_REPLICA_STALE) != NULL) {
        story__add_next(
            story,
            PLAIN_ADVICE("covey updates the replicas on their schedule, as soon as enough members are in service."));
    }
}

static void tell_done(struct story *story)
{
    const struct scene_member *member = story->member;
    if (member->moved.count > 0) {
        story__add_done(story, story->parts[0],
                        arena_printf(story->arena, "covey has moved %s to %s.",
                                     name_list_join(&member->moved, story->arena),
                                     member->moved.count == 1 ? "another member" : "other members"));
    }
    if (member->failed_over && member->evacuated) {
        story__add_done(story, story->parts[0],
                        arena_printf(story->arena, "covey has marked %s as evacuated, so that no instance runs twice.",
                                     member->name));
    }
}

/* During a planned absence, lost data is an incident of its own, which leaves the member to the planned one. */
static bool is_only_about_failovers(const struct story *story)
{
    return story->planned_until_ns == 0 && story->parts[0]->condition->kind == WARNING_REPLICA_STARTED &&
           scene_member_reboots(story->scene, story->member);
}

void absence__tell(struct story *story)
{
    struct arena *arena = story->arena;
    const struct scene_member *member = story->member;
    Covey__V1__Incident *incident = story->incident;
    incident->title = (char *)make_title(story);
    incident->entity_url = url_format(arena, "/1.0/cluster/members/%s", member->name);
    incident->members = arena_memdup(arena, &member->name, sizeof(void *));
    incident->n_members = 1;
    if (has_shut_down(member) || (!member->online && member->seen_ns != 0)) {
        incident->began_at = timestamp_make(has_shut_down(member) ? member->shutdown_ns : member->seen_ns, arena);
    }
    if (is_only_about_failovers(story)) {
        return;
    }
    if (is_silent(story) && story->planned_until_ns == 0) {
        story__add_step(story, story->parts[0],
                        advise(arena,
                               "Bring %s back: check its power and its network, and run \"systemctl status "
                               "covey\" there.",
                               member->name));
    }
    tell_done(story);
    tell_failover(story);
    tell_return(story);
    if (story->planned_until_ns != 0) {
        story__add_next(story,
                        advise(arena, "If this lasts for another %s, covey reports it as an incident.",
                               duration_text((story->planned_until_ns - story->scene->now_ns) / NS_PER_S + 1, arena)));
    }
}

/* ---- last resorts ---- */

/* `format` has one %s. Empty without names. */
#define SENTENCE(format, names, arena)                                                                                 \
    ((names)->count > 0 ? arena_printf(arena, format, name_list_join(names, arena)) : "")

static const char *describe_cost(const struct removal_cost *cost, struct arena *arena)
{
    const char *others =
        arena_printf(arena, "%s%s%s",
                     SENTENCE(" These instances go back to their replicas, and lose any later changes: %s.",
                              &cost->continued, arena),
                     SENTENCE(" These -lost copies are deleted too: %s.", &cost->lost_copies, arena),
                     SENTENCE(" For now, the removal is refused because of %s.", &cost->blockers, arena));
    if (cost->instances.count == 0 && cost->volumes.count == 0) {
        return arena_printf(arena, "The host can then join again only as a new, empty member.%s", others);
    }
    const char *volumes = arena_printf(arena, "the custom volume%s %s", cost->volumes.count == 1 ? "" : "s",
                                       name_list_join(&cost->volumes, arena));
    return arena_printf(arena, "That deletes what exists only there: %s%s%s. Only backups can bring that back.%s",
                        name_list_join(&cost->instances, arena),
                        cost->instances.count > 0 && cost->volumes.count > 0 ? ", and " : "",
                        cost->volumes.count > 0 ? volumes : "", others);
}

/* The fix of a suspended failover has the same command, but knows neither the replica nor the lease. */
static void drop_general_advice(Covey__V1__Incident *incident, const char *url)
{
    const char *check = condition_kind(WARNING_FAILOVER_SUSPENDED)->check;
    size_t kept = 0;
    for (size_t i = 0; i < incident->n_steps; i++) {
        Covey__V1__IncidentStep *step = incident->steps[i];
        if (!step->destructive || !str_eq(step->check, check) || !str_eq(step->entity_url, url)) {
            incident->steps[kept++] = step;
        }
    }
    incident->n_steps = kept;
}

/* Every way back needs a member that is in service. */
static void advise_restoring_survivor(struct story *story)
{
    const struct scene_member *survivor = NULL;
    for (size_t i = 0; i < story->scene->member_count; i++) {
        const struct scene_member *one = &story->scene->members[i];
        if (one->online && !one->evacuated) {
            return;
        }
        if (one->online && !one->being_evacuated && survivor == NULL) {
            survivor = one;
        }
    }
    if (survivor != NULL) {
        story__add_step(story, story->parts[0],
                        advise(story->arena,
                               "Every member that answers is evacuated, so none can take over. To return %s to "
                               "service, run %p.",
                               survivor->name, ACTION(story->arena, CLUSTER_RESTORE, .member = survivor->name)));
    }
}

static void advise_ways_back(struct story *story)
{
    const struct scene_member *member = story->member;
    if (member->way_count > 0 || has_movable_instances(member)) {
        advise_restoring_survivor(story);
    }
    const bool heals = member->failing_over || is_failover_ahead(story);
    for (size_t i = 0; i < member->way_count; i++) {
        const struct way_back *way = &member->ways[i];
        if (way->is_harmless) {
            story__add_step(story, story->parts[0], way->advice);
        } else if (!way->is_automatic || !heals) {
            drop_general_advice(story->incident, way->url);
            story__add_step(story, story->parts[0], last_resort(story->arena, "%p", way->advice));
        }
    }
    if (member->has_more_ways) {
        story__add_step(story, story->parts[0],
                        advise(story->arena, "To see the replicas and backups of everything on %s, run %p.",
                               member->name,
                               ACTION(story->arena, CLUSTER_REMOVE, .member = member->name, .flags = "force dry-run")));
    }
}

void absence__conclude(struct story *story)
{
    struct arena *arena = story->arena;
    const struct scene_member *member = story->member;
    if (!member->online && member->seen_ns != 0 && story->parts[0]->condition->kind == WARNING_OFFLINE_MEMBER) {
        /* The warning has the duration of the moment at which it was raised. */
        story->incident->failed[0]->text =
            arena_printf(arena,
                         has_shut_down(member) ? "%s has announced a shutdown, and has been silent for %s."
                                               : "%s has sent no heartbeat for %s.",
                         member->name, duration_text(llabs(story->scene->now_ns - member->seen_ns) / NS_PER_S, arena));
    }
    if (story->planned_until_ns != 0 || member->online || is_only_about_failovers(story)) {
        return;
    }
    advise_ways_back(story);
    const Advice *removal = ACTION(arena, CLUSTER_REMOVE, .member = member->name, .flags = "force host-is-off");
    const char *cost = story->scene->has_details && !member->has_more_ways
                           ? describe_cost(&member->cost, arena)
                           : "That deletes its instances and volumes, unless they have replicas.";
    story__add_step(
        story, story->parts[0],
        last_resort(arena, "If %s is lost for good, switch its host off, and run %p. %s", member->name, removal, cost));
}
