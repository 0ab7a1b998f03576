/* Finds the absent members, whether their absence is planned, and which conditions follow from it. */
#include "grouping.h"

#include "proto/core/speedup.h"
#include "proto/core/time_units.h"
#include "server/cluster/upgrade_wait.h"

enum {
    TRAFFIC_S = 180,           /* in which the checks find what an absence does to networks and to Ceph */
    SETTLE_MS = 120000,        /* after a reboot or a restore, until the instances are back and checks see that */
    TRANSFER_S = 3600,         /* for an evacuation or a restore, unless a reboot may take longer */
    SERVICE_MS = 90000,        /* from the start of a moved instance until its service must answer */
    SERVICE_NOTICE_MS = 30000, /* from the end of that service until its instance has started again */
};

static int64_t later(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

/* The time counts from the member's last sign of life, because its evacuation may have taken long. */
static int64_t overdue_ns(const struct scene *scene, const struct scene_member *member)
{
    return later(member->shutdown_ns, member->online ? 0 : member->seen_ns) + scene->reboot_timeout_s * NS_PER_S;
}

/* A shutdown that is dated in the future, by a clock that ran ahead, must not hide a failure. */
static bool has_announced(const struct scene *scene, const struct scene_member *member)
{
    return scene->reboot_timeout_s > 0 && member->shutdown_ns != 0 &&
           later(member->shutdown_ns, member->returned_ns) <= scene->now_ns + EARLY_S * NS_PER_S;
}

bool scene_member_reboots(const struct scene *scene, const struct scene_member *member)
{
    return has_announced(scene, member) && member->returned_ns == 0 && scene->now_ns < overdue_ns(scene, member);
}

/* Until when the member's reboot, with the recovery after it, is expected to last; 0 if it does not reboot. */
static int64_t reboot_end_ns(const struct scene *scene, const struct scene_member *member)
{
    if (!has_announced(scene, member)) {
        return 0;
    }
    if (member->returned_ns == 0) {
        return overdue_ns(scene, member);
    }
    if (!member->online && member->seen_ns >= member->returned_ns) {
        return 0; /* it has failed after its return */
    }
    if (member->restores_at_boot && !member->evacuated && !member->being_restored) {
        return 0; /* its restore has failed */
    }
    const int64_t restore_s = member->failed_over ? scene->restore_delay_s : 0;
    const int64_t settled_ns = member->returned_ns + restore_s * NS_PER_S + speedup_shorten(SETTLE_MS) * NS_PER_MS;
    return member->being_restored ? settled_ns + (scene->restore_delay_s + scene->reboot_timeout_s) * NS_PER_S
                                  : settled_ns;
}

/* Likewise for an evacuation or a restore that has not failed, and for the maintenance between them. */
static int64_t maintenance_end_ns(const struct scene *scene, const struct scene_member *member)
{
    if (scene->reboot_timeout_s == 0 || !member->online || member->failed_over || member->transferred_ns == 0 ||
        member->transferred_ns > scene->now_ns + EARLY_S * NS_PER_S) {
        return 0;
    }
    if (member->being_evacuated || member->being_restored) {
        return member->transferred_ns + later(TRANSFER_S, scene->reboot_timeout_s) * NS_PER_S;
    }
    if (member->restores_at_boot) {
        return 0; /* it is a part of a reboot */
    }
    return member->transferred_ns +
           (member->evacuated ? scene->reboot_timeout_s * NS_PER_S : speedup_shorten(SETTLE_MS) * NS_PER_MS);
}

static struct absence *find_absence(const struct grouping *grouping, const char *location)
{
    for (size_t i = 0; !str_empty(location) && i < grouping->scene->member_count; i++) {
        if (str_eq(grouping->absences[i].member->name, location)) {
            return &grouping->absences[i];
        }
    }
    return NULL;
}

/* The grouping differs from that time on. */
static void note_change(struct scene *scene, int64_t time_ns)
{
    if (scene->changes_ns == 0 || time_ns < scene->changes_ns) {
        scene->changes_ns = time_ns;
    }
}

static void note_absent_since(struct absence *absence, int64_t since_ns)
{
    absence->since_ns = absence->since_ns == 0 || since_ns < absence->since_ns ? since_ns : absence->since_ns;
    absence->latest_ns = later(absence->latest_ns, since_ns);
}

/* An evacuation by an administrator gets as much time as a reboot, and that again after each reboot. */
static void note_evacuated(const struct scene *scene, struct absence *absence, int64_t since_ns)
{
    const struct scene_member *member = absence->member;
    note_absent_since(absence, since_ns);
    if (scene->has_details && member->online && member->evacuated && !member->failed_over &&
        !member->restores_at_boot && since_ns <= scene->now_ns + EARLY_S * NS_PER_S) {
        absence->planned_until_ns = later(absence->planned_until_ns, since_ns + scene->reboot_timeout_s * NS_PER_S);
    }
}

static struct absence read_absence(const struct scene *scene, const struct scene_member *member)
{
    struct absence absence = {member, !member->online, .planned_until_ns = reboot_end_ns(scene, member)};
    if (absence.planned_until_ns > scene->now_ns) {
        note_absent_since(&absence, member->shutdown_ns);
        absence.latest_ns = scene->now_ns;
    } else if (member->online && member->blocked_ns != 0) {
        note_absent_since(&absence, member->blocked_ns);
        absence.planned_until_ns = member->blocked_ns + (int64_t)UPGRADE_PLANNED_MS * NS_PER_MS;
    } else if (!member->online) {
        note_absent_since(&absence, member->seen_ns != 0 ? member->seen_ns : scene->now_ns);
        if (member->returned_ns == 0 && member->shutdown_ns != 0) {
            note_absent_since(&absence, member->shutdown_ns);
        }
    }
    const int64_t maintenance_ns = maintenance_end_ns(scene, member);
    if (maintenance_ns > scene->now_ns) {
        note_absent_since(&absence, member->left_ns);
        absence.latest_ns = scene->now_ns;
        absence.planned_until_ns = later(absence.planned_until_ns, maintenance_ns);
    }
    absence.until_ns = absence.since_ns != 0 ? INT64_MAX : 0;
    return absence;
}

void presence__find_absences(struct grouping *grouping)
{
    struct scene *scene = grouping->scene;
    for (size_t i = 0; i < scene->member_count; i++) {
        grouping->absences[i] = read_absence(scene, &scene->members[i]);
    }
    for (const struct part *part = grouping->parts; part < grouping->parts + scene->condition_count; part++) {
        const struct scene_condition *condition = part->condition;
        const bool is_silence = condition->kind == WARNING_OFFLINE_MEMBER;
        struct absence *absence = !condition->ended && (is_silence || condition->kind == WARNING_AWAITS_RESTORE)
                                      ? find_absence(grouping, condition->problem->location)
                                      : NULL;
        if (absence == NULL) {
            continue;
        }
        absence->until_ns = later(absence->until_ns, condition->ended_ns != 0 ? condition->ended_ns : INT64_MAX);
        if (is_silence) {
            absence->silent = true;
            note_absent_since(absence, grouping__began_ns(grouping, part));
        } else {
            note_evacuated(scene, absence, grouping__began_ns(grouping, part));
        }
    }
    for (size_t i = 0; i < scene->member_count; i++) {
        int64_t *until_ns = &grouping->absences[i].planned_until_ns;
        *until_ns = *until_ns > scene->now_ns ? *until_ns : 0;
        if (*until_ns != 0) {
            note_change(scene, *until_ns);
        }
    }
}

/* ---- the effects of an absence ---- */

/* Whether the member is absent, and was not back when the condition began. No worse stage counts as an effect. */
static bool may_explain(const struct grouping *grouping, const struct absence *absence, const struct part *part)
{
    return absence != NULL && absence->since_ns != 0 && part->condition->problem->escalation == 0 &&
           grouping__began_ns(grouping, part) - EARLY_S * NS_PER_S <= absence->until_ns;
}

static bool is_newer(const struct grouping *grouping, const struct absence *absence, const struct part *part)
{
    return grouping__began_ns(grouping, part) >= absence->since_ns - EARLY_S * NS_PER_S;
}

/* Whether the time has not come yet, or had not when the condition ended. */
static bool is_within(const struct grouping *grouping, const struct part *part, int64_t until_ns)
{
    const struct scene_condition *condition = part->condition;
    if (condition->ended_ns != 0) {
        return condition->ended_ns <= until_ns;
    }
    if (until_ns > grouping->scene->now_ns) {
        note_change(grouping->scene, until_ns);
    }
    return until_ns > grouping->scene->now_ns;
}

static bool has_moved(const struct scene_member *member, const char *url, struct arena *arena)
{
    const char *name = member->moved.count > 0 ? condition_object_name(url, arena) : "";
    for (size_t i = 0; i < member->moved.count; i++) {
        if (str_eq(member->moved.items[i], name)) {
            return true;
        }
    }
    return false;
}

/* For a service that does not answer. It is down with its member, and needs some time after a move or a boot, or until
 * all instances have moved. A service that stays dead in a running instance is a fault of its own. */
static const struct absence *explain_service(const struct grouping *grouping, const struct part *part)
{
    const struct scene *scene = grouping->scene;
    const struct absence *home = find_absence(grouping, part->condition->home);
    if (may_explain(grouping, home, part) && (home->silent || scene_member_reboots(scene, home->member))) {
        return home->planned_until_ns == 0 || is_newer(grouping, home, part) ? home : NULL;
    }
    const int64_t due_ns = later(part->condition->started_ns + speedup_shorten(SERVICE_MS) * NS_PER_MS,
                                 grouping__began_ns(grouping, part) + speedup_shorten(SERVICE_NOTICE_MS) * NS_PER_MS);
    for (const struct absence *one = grouping->absences; one < grouping->absences + scene->member_count; one++) {
        if (may_explain(grouping, one, part) && is_newer(grouping, one, part) &&
            (one == home || has_moved(one->member, part->place.instance, scene->arena)) &&
            (one->member->being_evacuated || one->member->being_restored || is_within(grouping, part, due_ns))) {
            return one;
        }
    }
    return NULL;
}

const struct absence *presence__find_own(const struct grouping *grouping, const struct part *part)
{
    const enum reliance relies = part->traits->relies;
    if (relies == ON_OWN_MEMBER) {
        return find_absence(grouping, part->condition->problem->location);
    }
    if (part->blames_other && part->culprit.type == OBJECT_INSTANCE) {
        return explain_service(grouping, part);
    }
    const struct absence *own = find_absence(grouping, part->place.member);
    if (part->blames_other) { /* after the member's return, covey repairs these itself */
        return part->culprit.type == OBJECT_MEMBER ? own : NULL;
    }
    if (part->blames_itself || !may_explain(grouping, own, part)) {
        return NULL;
    }
    /* What a silent member has reported about its host cannot be checked, but a plan does not excuse an older fault. */
    const bool may_be_older = own->planned_until_ns == 0 && part->object.type != OBJECT_INSTANCE;
    const bool is_idle = own->silent || own->member->blocked_ns != 0 || part->condition->ended;
    return (relies == ON_OWN_DAEMON || relies == ON_NAMED_PEER) && is_idle &&
                   (may_be_older || is_newer(grouping, own, part))
               ? own
               : NULL;
}

/* A plan excuses a service that names no instance, as from an earlier version, only for the time of a restart. */
static bool explains_traffic(const struct grouping *grouping, const struct absence *absence, const struct part *part)
{
    const int64_t began_ns = grouping__began_ns(grouping, part);
    const char *location = part->condition->problem->location;
    if (!is_newer(grouping, absence, part) || began_ns > absence->latest_ns + TRAFFIC_S * NS_PER_S) {
        return false;
    }
    if (absence->planned_until_ns == 0) {
        return absence->silent;
    }
    if (part->condition->kind == WARNING_CEPH) {
        return str_empty(location) || str_eq(location, absence->member->name);
    }
    return is_within(grouping, part, began_ns + speedup_shorten(SERVICE_MS) * NS_PER_MS);
}

/* The beginning of an absence is unknown once the member is online again, so a condition that names it may be older. */
static bool explains_as_peer(const struct grouping *grouping, const struct absence *absence, const struct part *part)
{
    switch (part->traits->relies) {
    case ON_NAMED_PEER:
        if (part->object.type == OBJECT_NETWORK) { /* an evacuated member still passes packets */
            return (absence->silent || reboot_end_ns(grouping->scene, absence->member) > grouping->scene->now_ns) &&
                   causes__is_in_list(part->condition->problem->peers, absence->member->name) &&
                   is_newer(grouping, absence, part);
        }
        return causes__is_in_list(part->condition->problem->peers, absence->member->name) &&
               (!absence->silent || is_newer(grouping, absence, part));
    case ON_ANY_PEER:
        return is_newer(grouping, absence, part);
    case ON_VOTERS:
        return (absence->silent || absence->member->returned_ns > absence->since_ns) &&
               is_newer(grouping, absence, part);
    case ON_TRAFFIC:
        return explains_traffic(grouping, absence, part);
    default:
        return false;
    }
}

const struct absence *presence__find_peer(const struct grouping *grouping, const struct part *part)
{
    const struct absence *found = NULL; /* a failure goes before a planned absence, which would hide the condition */
    for (size_t i = 0; i < grouping->scene->member_count && !part->blames_itself && !part->blames_other; i++) {
        const struct absence *absence = &grouping->absences[i];
        if ((found == NULL || found->planned_until_ns != 0) && may_explain(grouping, absence, part) &&
            explains_as_peer(grouping, absence, part)) {
            found = absence;
        }
    }
    return found;
}
