/* Decides which conditions have the same cause. See incidents.h. */
#include "story.h"

#include "proto/core/speedup.h"
#include "server/model/keys/key_table.h"
#include "server/model/storage/nfs_rules.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

enum {
    EARLY_S = 30,       /* an effect can be dated this long before its member was last heard, by another clock */
    TRAFFIC_S = 180,    /* in which the checks find what an absence does to networks and to Ceph */
    SETTLE_MS = 120000, /* after a reboot, until the instances are back and the checks have seen that */
    RANK_EFFECT = 1000, /* above that of every cause */
    NS_PER_MS = 1000000,
};

enum absence_effect absence_effect_of(enum warning_kind kind)
{
    switch (kind) {
    case WARNING_INSTANCE_STRANDED:
    case WARNING_POOL_UNAVAILABLE:
    case WARNING_OVN_STALLED:
        return EFFECT_OUTAGE;
    case WARNING_AWAITS_RESTORE:
    case WARNING_REPLICA_STARTED:
    case WARNING_FAILOVER_SUSPENDED:
        return EFFECT_RECOVERY;
    case WARNING_QUORUM:
    case WARNING_REPLICAS_MISSING:
    case WARNING_REPLICAS_IMPOSSIBLE:
    case WARNING_REPLICA_UNUSABLE:
    case WARNING_REPLICA_STALE:
    case WARNING_FAILOVER_ADDRESS:
        return EFFECT_REDUNDANCY;
    case WARNING_OVERLAY:
    case WARNING_LAN:
    case WARNING_BACKEND:
    case WARNING_FORWARDING:
    case WARNING_CEPH:
        return EFFECT_TRAFFIC;
    default:
        return EFFECT_NONE;
    }
}

/* ---- absent members ---- */

struct absence {
    const struct scene_member *member;
    bool silent;              /* it is offline, or has not answered this member */
    int64_t since_ns;         /* 0 if it is not absent */
    int64_t latest_ns;        /* when it last left or returned */
    int64_t planned_until_ns; /* 0 if it is not planned, or overdue */
};

struct grouping {
    struct scene *scene;
    struct absence *absences; /* one for each member */
    struct part *parts;       /* one for each condition */
    struct part **causes;     /* those that can have effects by the table below */
    size_t cause_count;
    const struct part *outage; /* the condition that there is no quorum, or NULL */
};

static int64_t later(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

static int64_t began_ns(const struct scene *scene, const struct scene_condition *condition)
{
    return condition->began_ns != 0 ? condition->began_ns : scene->now_ns;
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

static struct absence *find_absence(const struct grouping *grouping, const char *location)
{
    for (size_t i = 0; !str_empty(location) && i < grouping->scene->member_count; i++) {
        if (str_eq(grouping->absences[i].member->name, location)) {
            return &grouping->absences[i];
        }
    }
    return NULL;
}

static void note_absent_since(struct absence *absence, int64_t since_ns)
{
    absence->since_ns = absence->since_ns == 0 || since_ns < absence->since_ns ? since_ns : absence->since_ns;
    absence->latest_ns = later(absence->latest_ns, since_ns);
}

/* An evacuation by an administrator gets as much time as a reboot. */
static void note_evacuated(const struct scene *scene, struct absence *absence, int64_t since_ns)
{
    const struct scene_member *member = absence->member;
    note_absent_since(absence, since_ns);
    if (scene->has_details && member->online && member->evacuated && !member->failed_over &&
        !member->restores_at_boot && since_ns <= scene->now_ns + EARLY_S * NS_PER_S) {
        absence->planned_until_ns = later(absence->planned_until_ns, since_ns + scene->reboot_timeout_s * NS_PER_S);
    }
}

static void find_absences(struct grouping *grouping)
{
    struct scene *scene = grouping->scene;
    for (size_t i = 0; i < scene->member_count; i++) {
        const struct scene_member *member = &scene->members[i];
        struct absence *absence = &grouping->absences[i];
        *absence = (struct absence){member, !member->online, .planned_until_ns = reboot_end_ns(scene, member)};
        if (absence->planned_until_ns > scene->now_ns) {
            note_absent_since(absence, member->shutdown_ns);
            absence->latest_ns = scene->now_ns;
        } else if (!member->online) {
            note_absent_since(absence, member->seen_ns != 0 ? member->seen_ns : scene->now_ns);
            if (member->returned_ns == 0 && member->shutdown_ns != 0) {
                note_absent_since(absence, member->shutdown_ns);
            }
        }
    }
    for (size_t i = 0; i < scene->condition_count; i++) {
        const struct scene_condition *condition = &scene->conditions[i];
        const bool is_silence = condition->kind == WARNING_OFFLINE_MEMBER;
        if (condition->ended || (!is_silence && condition->kind != WARNING_AWAITS_RESTORE)) {
            continue;
        }
        struct absence *absence = find_absence(grouping, condition->problem->location);
        if (absence != NULL && is_silence) {
            absence->silent = true;
            note_absent_since(absence, began_ns(scene, condition));
        } else if (absence != NULL) {
            note_evacuated(scene, absence, began_ns(scene, condition));
        }
    }
    for (size_t i = 0; i < scene->member_count; i++) {
        int64_t *until_ns = &grouping->absences[i].planned_until_ns;
        *until_ns = *until_ns > scene->now_ns ? *until_ns : 0;
        if (*until_ns != 0 && (scene->changes_ns == 0 || *until_ns < scene->changes_ns)) {
            scene->changes_ns = *until_ns;
        }
    }
}

static bool is_name_character(char character)
{
    return isalnum((unsigned char)character) || character == '-';
}

/* Whether `name` is the whole word at `at` in `text`. */
static bool is_word_at(const char *text, const char *at, const char *name)
{
    return !str_empty(name) && str_prefix(at, name) && !is_name_character(at[strlen(name)]) &&
           (at == text || !is_name_character(at[-1]));
}

static bool names_member(const char *text, const char *name)
{
    const char *at = strstr(text, name);
    while (at != NULL && *at != '\0' && !is_word_at(text, at, name)) {
        at = strstr(at + 1, name);
    }
    return at != NULL;
}

/* For the effects that are not bound to one member. A condition that is older than the absence has another cause,
 * unless it names the member: the beginning of an absence is unknown once the member is online again. */
static bool may_explain(const struct scene *scene, const struct absence *absence,
                        const struct scene_condition *condition)
{
    const int64_t began = began_ns(scene, condition);
    const bool is_newer = began >= absence->since_ns - EARLY_S * NS_PER_S;
    if (absence->since_ns == 0 || condition->problem->escalation > 0) {
        return false;
    }
    if (absence_effect_of(condition->kind) == EFFECT_TRAFFIC) {
        return (absence->silent || absence->planned_until_ns != 0) && is_newer &&
               began <= absence->latest_ns + TRAFFIC_S * NS_PER_S;
    }
    if (condition->kind == WARNING_QUORUM) {
        return (absence->silent || absence->member->returned_ns > absence->since_ns) && is_newer;
    }
    return is_newer || (!absence->silent && names_member(condition->problem->description, absence->member->name));
}

static const struct absence *explain_by_absence(const struct grouping *grouping,
                                                const struct scene_condition *condition)
{
    const enum absence_effect effect = absence_effect_of(condition->kind);
    if (effect == EFFECT_NONE && condition->kind != WARNING_OFFLINE_MEMBER) {
        return NULL;
    }
    if (effect != EFFECT_REDUNDANCY && effect != EFFECT_TRAFFIC) {
        const struct absence *own = find_absence(grouping, condition->problem->location);
        const bool needs_silence = effect == EFFECT_OUTAGE && condition->kind != WARNING_INSTANCE_STRANDED;
        return own != NULL && (!needs_silence || own->silent || (condition->ended && own->since_ns != 0)) ? own : NULL;
    }
    const struct absence *found = NULL; /* a failure goes before a planned absence, which would hide the condition */
    for (size_t i = 0; i < grouping->scene->member_count; i++) {
        const struct absence *absence = &grouping->absences[i];
        if ((found == NULL || found->planned_until_ns != 0) && may_explain(grouping->scene, absence, condition)) {
            found = absence;
        }
    }
    return found;
}

/* ---- other causes ---- */

enum link {
    SAME_MEMBER,
    SAME_POOL,
    SAME_HOME,   /* the effect's instance is in that member's pool, wherever its replicas are */
    SAME_SOURCE, /* the effect's description names the cause's member, and the first thing that the cause quotes */
};

/* No chain of rows leads back to its first kind. Of two causes, the one in the earlier row counts. */
static const struct consequence {
    enum warning_kind cause;
    enum link link;
    enum warning_kind effects[9];
    bool only_escalated; /* the mildest form of the cause has no effects */
} consequences[] = {
#define INSTANCES_IN_POOL                                                                                              \
    WARNING_INSTANCE_NOT_RUNNING, WARNING_AUTOSTART, WARNING_MACHINE_STALLED, WARNING_RECOVERY_FILE, WARNING_VOLUME_FULL
    {WARNING_CEPH, SAME_POOL, {WARNING_POOL_FULL, WARNING_POOL_UNAVAILABLE, INSTANCES_IN_POOL}, true},
    {WARNING_DISK_FAULT, SAME_POOL, {WARNING_POOL_DAMAGED}},
    {WARNING_DISK_FAULT, SAME_MEMBER, {WARNING_POOL_DAMAGED}}, /* its object is only one of the pools on the disk */
    {WARNING_POOL_DAMAGED, SAME_HOME, {WARNING_REPLICAS_MISSING, WARNING_REPLICA_STALE, WARNING_REPLICA_UNVERIFIED}},
    {WARNING_POOL_DAMAGED, SAME_POOL, {WARNING_POOL_UNAVAILABLE, WARNING_POOL_UNWRITABLE, WARNING_FAILOVER_UNFIT}},
    {WARNING_POOL_UNAVAILABLE,
     SAME_POOL,
     {WARNING_POOL_UNWRITABLE, WARNING_FAILOVER_UNFIT, WARNING_VOLUME_INCOMPLETE, WARNING_SCHEDULE, INSTANCES_IN_POOL}},
    {WARNING_POOL_FULL,
     SAME_POOL,
     {WARNING_POOL_UNWRITABLE, WARNING_SCHEDULE, WARNING_FAILOVER_UNFIT, INSTANCES_IN_POOL},
     true},
    {WARNING_POOL_UNWRITABLE, SAME_POOL, {WARNING_SCHEDULE, WARNING_FAILOVER_UNFIT, INSTANCES_IN_POOL}},
    {WARNING_DISK_FAULT, SAME_POOL, {WARNING_POOL_UNAVAILABLE, WARNING_POOL_UNWRITABLE}},
    {WARNING_FAILOVER_UNFIT,
     SAME_SOURCE,
     {WARNING_REPLICA_UNUSABLE, WARNING_REPLICAS_IMPOSSIBLE, WARNING_REPLICAS_MISSING}},
    {WARNING_DISK_FULL, SAME_MEMBER, {WARNING_LOOP_FILE, WARNING_AUDIT}},
    {WARNING_FIREWALL, SAME_MEMBER, {WARNING_FORWARDING, WARNING_OVERLAY}},
    {WARNING_OVN_UNREACHABLE, SAME_MEMBER, {WARNING_OVN_STALLED}},
};
enum { CONSEQUENCES = sizeof consequences / sizeof *consequences };

static bool can_cause(const struct consequence *row, const struct scene_condition *cause)
{
    return !cause->ended && cause->kind == row->cause && (!row->only_escalated || cause->problem->escalation > 0);
}

static bool has_effect(const struct consequence *row, enum warning_kind kind)
{
    for (size_t i = 0; i < sizeof row->effects / sizeof *row->effects && row->effects[i] != 0; i++) {
        if (row->effects[i] == kind) {
            return true;
        }
    }
    return false;
}

static bool has_first_quote(const char *text, const char *quoting)
{
    const char *begin = strchr(quoting, '"'), *end = begin != NULL ? strchr(begin + 1, '"') : NULL;
    return end != NULL && memmem(text, strlen(text), begin, (size_t)(end - begin) + 1) != NULL;
}

/* For effects whose object is not in the unavailable pool: an instance that attaches its volumes on NFS, or a periodic
 * job, which has no object and repeats the pool's error. */
static bool needs_pool(const struct scene_condition *cause, const struct scene_condition *effect)
{
    const char *error = strstr(cause->problem->description, ": ");
    if (effect->kind == WARNING_SCHEDULE && error != NULL && strstr(effect->problem->description, error) != NULL) {
        return true;
    }
    return cause->pool != NULL && effect->nfs_pools != NULL && words_contain(effect->nfs_pools, cause->pool) &&
           (effect->kind == WARNING_FAILOVER_UNFIT || str_eq(cause->problem->location, effect->problem->location));
}

/* A cause without a location affects all members. */
static bool is_linked(enum link link, const struct scene_condition *cause, const struct scene_condition *effect)
{
    const char *location = cause->problem->location;
    if (link == SAME_HOME) {
        return cause->pool != NULL && str_eq(cause->pool, effect->pool) && str_eq(location, effect->home);
    }
    if (link == SAME_SOURCE) {
        return !str_empty(location) && names_member(effect->problem->description, location) &&
               has_first_quote(effect->problem->description, cause->problem->description);
    }
    if (link == SAME_POOL && cause->kind == WARNING_POOL_UNAVAILABLE && needs_pool(cause, effect)) {
        return true;
    }
    return (str_empty(location) || str_eq(location, effect->problem->location)) &&
           (link == SAME_MEMBER || (cause->pool != NULL && str_eq(cause->pool, effect->pool)));
}

static const struct part *find_cause(const struct grouping *grouping, const struct scene_condition *effect)
{
    for (const struct consequence *row = consequences; row < consequences + CONSEQUENCES; row++) {
        for (size_t i = 0; has_effect(row, effect->kind) && i < grouping->cause_count; i++) {
            const struct scene_condition *cause = grouping->causes[i]->condition;
            if (can_cause(row, cause) && is_linked(row->link, cause, effect)) {
                return grouping->causes[i];
            }
        }
    }
    return NULL;
}

static void collect_causes(struct grouping *grouping)
{
    for (size_t i = 0; i < grouping->scene->condition_count; i++) {
        struct part *part = &grouping->parts[i];
        const struct scene_condition *condition = part->condition;
        size_t row = 0;
        while (row < CONSEQUENCES && !can_cause(&consequences[row], condition)) {
            row++;
        }
        if (row < CONSEQUENCES) {
            grouping->causes[grouping->cause_count++] = part;
        }
        if (!condition->ended && condition->kind == WARNING_QUORUM && condition->problem->escalation > 0) {
            grouping->outage = part;
        }
    }
}

/* ---- the parts ---- */

/* The same fault on several members differs at most in the member's name and in numbers. */
static const char *key_of_fault(const Covey__V1__Problem *problem, struct arena *arena)
{
    if (!str_empty(problem->entity_url) && !str_prefix(problem->entity_url, "/1.0/cluster/members/")) {
        return arena_printf(arena, "%s %s", problem->check, problem->entity_url);
    }
    const char *text = problem->description;
    char *shape = arena_alloc(arena, strlen(text) + 1), *end = shape;
    for (const char *at = text; *at != '\0'; at++) {
        if (is_word_at(text, at, problem->location)) {
            at += strlen(problem->location) - 1;
        } else if (!isdigit((unsigned char)*at)) {
            *end++ = *at;
        }
    }
    return arena_printf(arena, "%s: %s", problem->check, shape);
}

/* All pools of a silent NFS server have one cause. */
static const char *key_of_condition(const struct scene_condition *condition, struct arena *arena)
{
    const Covey__V1__Problem *problem = condition->problem;
    const char *server =
        condition->kind == WARNING_POOL_UNAVAILABLE ? strstr(problem->description, NFS_SILENCE_BEGIN) : NULL;
    const char *end = server != NULL ? strstr(server, NFS_SILENCE_END) : NULL;
    return end != NULL ? arena_printf(arena, "%s: %.*s", problem->check, (int)(end - server), server)
                       : key_of_fault(problem, arena);
}

static int rank_in_absence(enum warning_kind kind)
{
    switch (kind) {
    case WARNING_OFFLINE_MEMBER:
        return 0;
    case WARNING_AWAITS_RESTORE:
        return 1;
    case WARNING_REPLICA_STARTED:
        return 2;
    default:
        return RANK_EFFECT;
    }
}

/* While a member is away, the fixes of most effects cannot work, or are what covey does when it returns. */
static bool advises_in_absence(const struct scene_condition *condition)
{
    const bool is_about_daemons = str_empty(condition->problem->entity_url) || !str_empty(condition->problem->location);
    return condition->lost_data || condition->kind == WARNING_FAILOVER_SUSPENDED ||
           (condition->kind == WARNING_CEPH && is_about_daemons);
}

/* Freeing or repairing the storage is the fix of these effects too. */
static bool advises_as_effect(enum warning_kind kind)
{
    return kind == WARNING_INSTANCE_NOT_RUNNING || kind == WARNING_AUTOSTART || kind == WARNING_VOLUME_FULL ||
           kind == WARNING_POOL_DAMAGED;
}

/* A disk that is beyond repair leaves only the fixes of its pool. */
static bool is_pool_on_bad_disk(const struct part *part)
{
    const enum warning_kind kind = part->condition->kind, cause = part->cause->condition->kind;
    return (cause == WARNING_DISK_FAULT || cause == WARNING_POOL_DAMAGED) &&
           (kind == WARNING_POOL_UNAVAILABLE || kind == WARNING_POOL_UNWRITABLE);
}

static void place_part(const struct grouping *grouping, struct part *part)
{
    struct scene_condition *condition = part->condition;
    struct arena *arena = grouping->scene->arena;
    const struct absence *absence = explain_by_absence(grouping, condition);
    if (grouping->outage != NULL && absence != NULL && absence->silent) {
        part->cause = grouping->outage;
    } else if (absence != NULL) {
        /* Neither lost data nor a leftover of an earlier failure is a part of the plan. */
        const bool is_old = began_ns(grouping->scene, condition) < absence->since_ns - EARLY_S * NS_PER_S;
        condition->planned = absence->planned_until_ns != 0 && !condition->lost_data &&
                             !(is_old && condition->kind == WARNING_REPLICA_STARTED);
        part->member = absence->member;
        part->key = arena_printf(arena, "%s %s", condition->planned ? "planned" : "absent", absence->member->name);
        part->rank = rank_in_absence(condition->kind);
        part->advises = !condition->planned && advises_in_absence(condition);
        return;
    } else if (!condition->ended) {
        part->cause = find_cause(grouping, condition);
    }
    part->key = key_of_condition(condition, arena);
    part->advises = part->cause == NULL || advises_as_effect(condition->kind) || is_pool_on_bad_disk(part);
}

static void follow_cause(struct part *part)
{
    const struct part *root = part;
    while (root->cause != NULL) {
        root = root->cause;
    }
    if (root != part) {
        part->key = root->key;
        part->member = root->member;
        part->condition->planned = root->condition->planned;
        part->advises = part->advises && root->member == NULL;
        part->rank = RANK_EFFECT;
    }
}

static int compare_parts(const void *a, const void *b)
{
    const struct part *first = *(const struct part *const *)a, *second = *(const struct part *const *)b;
    const Covey__V1__Problem *x = first->condition->problem, *y = second->condition->problem;
    const int orders[] = {strcmp(first->key, second->key),
                          first->rank - second->rank,
                          (int)condition_severity(second->condition->kind, 0) -
                              (int)condition_severity(first->condition->kind, 0),
                          strcmp(x->check, y->check),
                          y->escalation - x->escalation,
                          strcmp(x->entity_url, y->entity_url),
                          strcmp(x->location, y->location),
                          strcmp(x->description, y->description)};
    for (size_t i = 0; i < sizeof orders / sizeof *orders; i++) {
        if (orders[i] != 0) {
            return orders[i];
        }
    }
    return 0;
}

/* ---- the report ---- */

static int compare_incidents(const void *a, const void *b)
{
    const Covey__V1__Incident *x = *(const Covey__V1__Incident *const *)a, *y = *(const Covey__V1__Incident *const *)b;
    const int orders[] = {x->acknowledged - y->acknowledged,
                          (int)warning_severity_of_name(y->severity) - (int)warning_severity_of_name(x->severity),
                          (y->n_lost > 0) - (x->n_lost > 0),
                          (y->n_effects > 0) - (x->n_effects > 0),
                          strcmp(x->title, y->title),
                          strcmp(x->failed[0]->text, y->failed[0]->text)};
    for (size_t i = 0; i < sizeof orders / sizeof *orders; i++) {
        if (orders[i] != 0) {
            return orders[i];
        }
    }
    return 0;
}

static Covey__V1__IncidentReport *write_report(const struct grouping *grouping, struct part **parts, size_t count)
{
    const struct scene *scene = grouping->scene;
    Covey__V1__IncidentReport *report = arena_alloc(scene->arena, sizeof *report);
    covey__v1__incident_report__init(report);
    report->incidents = arena_alloc(scene->arena, (count + 1) * sizeof(void *));
    report->planned = arena_alloc(scene->arena, (count + 1) * sizeof(void *));
    qsort(parts, count, sizeof(void *), compare_parts);
    for (size_t first = 0, end = 0; first < count; first = end) {
        while (end < count && str_eq(parts[end]->key, parts[first]->key)) {
            end++;
        }
        struct story story = {scene, scene->arena, parts + first, end - first, parts[first]->member};
        if (parts[first]->condition->planned) {
            story.planned_until_ns = grouping->absences[story.member - scene->members].planned_until_ns;
        }
        story__write(&story);
        if (story.planned_until_ns != 0) {
            report->planned[report->n_planned++] = story.incident;
        } else {
            report->incidents[report->n_incidents++] = story.incident;
        }
    }
    qsort(report->incidents, report->n_incidents, sizeof(void *), compare_incidents);
    return report;
}

Covey__V1__IncidentReport *incidents_make(struct scene *scene)
{
    struct arena *arena = scene->arena;
    const size_t count = scene->condition_count;
    struct grouping grouping = {.scene = scene,
                                .absences = arena_alloc(arena, (scene->member_count + 1) * sizeof *grouping.absences),
                                .parts = arena_alloc(arena, (count + 1) * sizeof *grouping.parts),
                                .causes = arena_alloc(arena, (count + 1) * sizeof(void *))};
    struct part **current = arena_alloc(arena, (count + 1) * sizeof(void *));
    size_t current_count = 0;
    scene->changes_ns = 0;
    for (size_t i = 0; i < count; i++) {
        scene->conditions[i].kind = condition_kind_of_check(scene->conditions[i].problem->check);
        scene->conditions[i].planned = false;
        grouping.parts[i].condition = &scene->conditions[i];
    }
    find_absences(&grouping);
    collect_causes(&grouping);
    for (size_t i = 0; i < count; i++) {
        place_part(&grouping, &grouping.parts[i]);
    }
    for (size_t i = 0; i < count; i++) {
        follow_cause(&grouping.parts[i]);
        if (!scene->conditions[i].ended) {
            current[current_count++] = &grouping.parts[i];
        }
    }
    return write_report(&grouping, current, current_count);
}
