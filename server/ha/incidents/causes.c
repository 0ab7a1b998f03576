/* Finds the condition from which another one follows, by the objects that both involve. See traits.h. */
#include "grouping.h"

#include "proto/core/time_units.h"
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

enum {
    DETECTION_S = 600,    /* an inferred effect that is this much older than a fault has another cause */
    SIMULTANEOUS_S = 120, /* equal faults that begin within this time of each other have one cause */
    ID_LENGTH_MIN = 12,   /* a hexadecimal word of this length is an ID */
};

static bool is_name_character(char character)
{
    return isalnum((unsigned char)character) || character == '-';
}

bool causes__is_in_list(const char *list, const char *name)
{
    for (const char *at = list; at != NULL && *at != '\0'; at += *at == ' ') {
        const size_t length = strcspn(at, " ");
        if (length == strlen(name) && str_prefix(at, name)) {
            return true;
        }
        at += length;
    }
    return false;
}

/* ---- the objects of a condition ---- */

static void note_object(struct part *part, const struct named_object *object)
{
    struct place *place = &part->place;
    place->member = str_empty(object->member) ? place->member : object->member;
    place->pool = str_empty(object->pool) ? place->pool : object->pool;
    place->network = object->type == OBJECT_NETWORK ? object->name : place->network;
    place->target = object->type == OBJECT_TARGET ? object->name : place->target;
}

/* A condition about backups has no URL for its target, but each of its actions has that. */
static const char *find_target(const struct part *part)
{
    const bool needs_target = (part->traits->needs & TARGET_SERVICE) != 0;
    return needs_target && part->advice->n_actions > 0 ? part->advice->actions[0]->backup_target : "";
}

void causes__locate(struct part *part, struct arena *arena)
{
    const struct scene_condition *condition = part->condition;
    const Covey__V1__Problem *problem = condition->problem;
    part->traits = traits__of(condition->kind);
    /* During an upgrade, a member of the preceding release sends only the text. */
    part->advice = problem->advice != NULL ? problem->advice : advise(arena, "%s", problem->fix);
    part->object = object_of_url(problem->entity_url, arena);
    part->culprit = object_of_url(problem->cause_url, arena);
    part->blames_itself = !str_empty(problem->cause_url) && str_eq(problem->cause_url, problem->entity_url);
    /* What a host lacks is the same fault on all members that lack it. */
    const bool is_own_host = part->culprit.type == OBJECT_HOST && str_eq(part->culprit.member, problem->location);
    part->blames_other = part->culprit.type != OBJECT_NONE && !part->blames_itself && !is_own_host;
    part->place = (struct place){"", "", "", "", ""};
    if (part->blames_other && part->culprit.type != OBJECT_INSTANCE) {
        note_object(part, &part->culprit);
        return;
    }
    const bool has_home = str_empty(problem->location) && condition->home != NULL;
    part->place.member = has_home ? condition->home : problem->location;
    part->place.pool = condition->pool != NULL ? condition->pool : "";
    part->place.target = find_target(part);
    note_object(part, &part->object);
    if (part->blames_other || part->object.type == OBJECT_INSTANCE) {
        part->place.instance = part->blames_other ? problem->cause_url : problem->entity_url;
    }
}

/* ---- causes and effects ---- */

static bool breaks_something(const struct part *part)
{
    const struct traits *traits = part->traits;
    return !part->condition->ended && traits->breaks != 0 &&
           ((traits->flags & BREAKS_IF_ESCALATED) == 0 || part->condition->problem->escalation > 0) &&
           ((traits->flags & BREAKS_IF_BLAMED) == 0 || part->blames_other);
}

static int compare_depths(const void *a, const void *b)
{
    const struct part *x = *(const struct part *const *)a, *y = *(const struct part *const *)b;
    return x->traits != y->traits ? (x->traits > y->traits) - (x->traits < y->traits) : (x > y) - (x < y);
}

void causes__collect(struct grouping *grouping)
{
    for (size_t i = 0; i < grouping->scene->condition_count; i++) {
        if (breaks_something(&grouping->parts[i])) {
            grouping->causes[grouping->cause_count++] = &grouping->parts[i];
        }
    }
    qsort(grouping->causes, grouping->cause_count, sizeof(void *), compare_depths);
}

/* A cause without a member affects all members. */
static bool is_on_member(const struct part *cause, const struct part *effect)
{
    const char *member = cause->place.member;
    return str_empty(member) || str_eq(member, effect->place.member) ||
           (effect->traits->relies == ON_NAMED_PEER && !effect->blames_other &&
            causes__is_in_list(effect->condition->problem->peers, member));
}

/* An instance also needs the NFS pools of its volumes. A periodic job blames a pool without its member. */
static bool is_in_pool(const struct part *cause, const struct part *effect)
{
    if (str_empty(cause->place.pool)) {
        return false;
    }
    if (effect->condition->kind == WARNING_SCHEDULE && effect->blames_other) {
        return str_eq(cause->place.pool, effect->place.pool);
    }
    return (str_eq(cause->place.pool, effect->place.pool) ||
            (!effect->blames_other && causes__is_in_list(effect->condition->nfs_pools, cause->place.pool))) &&
           is_on_member(cause, effect);
}

static bool is_in_network(const struct part *cause, const struct part *effect)
{
    if (effect->object.type == OBJECT_INSTANCE && !effect->blames_other) {
        return effect->traits->relies != ON_NAMED_PEER &&
               causes__is_in_list(effect->condition->networks, cause->place.network);
    }
    return !str_empty(cause->place.network) && str_eq(cause->place.network, effect->place.network) &&
           (effect->object.type != OBJECT_NETWORK || str_eq(cause->object.project, effect->object.project));
}

static bool lacks_the_same(const struct part *cause, const struct part *effect)
{
    return effect->blames_other && str_eq(cause->condition->problem->cause_url, effect->condition->problem->cause_url);
}

static bool shares_resource(const struct part *cause, const struct part *effect, unsigned resources)
{
    const char *instance = cause->condition->problem->entity_url;
    return ((resources & (POOL_DISKS | POOL_DATA | POOL_SERVICE)) != 0 && is_in_pool(cause, effect)) ||
           ((resources & (HOST_DISKS | HOST_SPACE | HOST_FIREWALL | HOST_OVN)) != 0 && is_on_member(cause, effect)) ||
           ((resources & HOST_FITNESS) != 0 && lacks_the_same(cause, effect)) ||
           ((resources & NETWORK_SERVICE) != 0 && is_in_network(cause, effect) &&
            (str_empty(effect->place.member) || is_on_member(cause, effect))) ||
           ((resources & NETWORK_PATHS) != 0 && is_in_network(cause, effect)) ||
           ((resources & TARGET_SERVICE) != 0 && !str_empty(effect->place.target) &&
            str_eq(cause->place.target, effect->place.target)) ||
           ((resources & (INSTANCE_SERVICE | INSTANCE_REPLICAS)) != 0 && !str_empty(instance) &&
            str_eq(instance, effect->place.instance));
}

/* Damage can be found long after its first effect, and so can the cause of a condition that names it. */
static bool fits_in_time(const struct part *cause, const struct part *effect, unsigned resources)
{
    const struct scene_condition *first = cause->condition, *second = effect->condition;
    const bool is_inferred = !effect->blames_other && (resources & POOL_DATA) == 0 &&
                             (effect->object.type == OBJECT_INSTANCE || effect->object.type == OBJECT_VOLUME);
    if ((first->ended_ns != 0 && second->began_ns > first->ended_ns + EARLY_S * NS_PER_S) ||
        (second->ended_ns != 0 && first->began_ns > second->ended_ns + EARLY_S * NS_PER_S)) {
        return false;
    }
    return !is_inferred || second->began_ns == 0 || second->began_ns >= first->began_ns - DETECTION_S * NS_PER_S;
}

const struct part *causes__find(const struct grouping *grouping, const struct part *effect)
{
    const unsigned needs = effect->blames_itself ? 0 : effect->traits->needs;
    for (size_t i = 0; needs != 0 && i < grouping->cause_count && grouping->causes[i]->traits < effect->traits; i++) {
        const struct part *cause = grouping->causes[i];
        const unsigned resources = cause->traits->breaks & needs;
        if (resources != 0 && shares_resource(cause, effect, resources) && fits_in_time(cause, effect, resources)) {
            return cause;
        }
    }
    return NULL;
}

/* ---- conditions without a cause ---- */

static bool is_variable_word(const struct scene *scene, const struct part *part, const char *word)
{
    for (size_t i = 0; i < scene->member_count; i++) {
        if (str_eq(word, scene->members[i].name)) {
            return true;
        }
    }
    return str_eq(word, part->object.name) || str_eq(word, part->condition->problem->location) ||
           (strlen(word) >= ID_LENGTH_MIN && word[strspn(word, "0123456789abcdef-")] == '\0');
}

/* The same fault differs at most in the names of its object and of members, in IDs and in numbers. */
static const char *shape_of_fault(const struct scene *scene, const struct part *part)
{
    const Covey__V1__Problem *problem = part->condition->problem;
    /* The failovers from a removed member describe different losses. */
    const char *at = part->condition->kind == WARNING_REPLICA_STARTED ? "" : problem->description;
    char *shape = arena_alloc(scene->arena, strlen(at) + 1), *end = shape;
    char *word = arena_alloc(scene->arena, strlen(at) + 1);
    while (*at != '\0') {
        size_t length = 1;
        while (is_name_character(at[0]) && is_name_character(at[length])) {
            length++;
        }
        memcpy(word, at, length);
        word[length] = '\0';
        at += length;
        for (const char *in = is_variable_word(scene, part, word) ? "" : word; *in != '\0'; in++) {
            if (!isdigit((unsigned char)*in)) {
                *end++ = *in;
            }
        }
    }
    return arena_printf(scene->arena, "%s: %s", problem->check, shape);
}

/* Returns NULL unless the part is about an object that is a cause by itself. */
static const char *find_faulty_object(const struct scene *scene, const struct part *part)
{
    const Covey__V1__Problem *problem = part->condition->problem;
    const bool is_of_pool = (part->traits->flags & PER_POOL_PART) != 0 && part->object.type == OBJECT_POOL;
    if (part->blames_other && part->culprit.type != OBJECT_INSTANCE) {
        return problem->cause_url;
    }
    if (part->condition->kind == WARNING_QUORUM && problem->escalation == 0) {
        return CULPRIT_CLUSTER;
    }
    if (is_of_pool) {
        const bool is_whole = !scene->clustered || causes__is_in_list(scene->shared_pools, part->object.name);
        return culprit_pool(part->object.name, is_whole ? "" : problem->location, scene->arena);
    }
    return part->object.type == OBJECT_POOL || part->object.type == OBJECT_NETWORK ? problem->entity_url : NULL;
}

/* Whatever shows that an object does not serve has one key. A fault that leaves it in service has its own. */
static const char *key_of_object(const struct part *part, const char *url, struct arena *arena)
{
    const struct traits *traits = part->traits;
    const Covey__V1__Problem *problem = part->condition->problem;
    const bool is_about_service = (part->blames_other && part->culprit.type != OBJECT_INSTANCE) ||
                                  str_eq(url, CULPRIT_CLUSTER) ||
                                  ((traits->flags & PER_POOL_PART) != 0 && (traits->breaks & ~POOL_SERVICE) == 0);
    /* All pools of a silent NFS server have one cause. */
    if (traits->kind == WARNING_POOL_UNAVAILABLE && !str_empty(problem->peers)) {
        return arena_printf(arena, "%s: %s", problem->check, problem->peers);
    }
    return is_about_service ? url : arena_printf(arena, "%s %s", problem->check, url);
}

struct lookalike {
    struct part *part;
    const char *shape;
    int64_t began_ns;
};

static int compare_lookalikes(const void *a, const void *b)
{
    const struct lookalike *x = a, *y = b;
    const int shapes = strcmp(x->shape, y->shape);
    const int times = (x->began_ns > y->began_ns) - (x->began_ns < y->began_ns);
    return shapes != 0  ? shapes
           : times != 0 ? times
                        : strcmp(x->part->condition->problem->entity_url, y->part->condition->problem->entity_url);
}

/* Instances and volumes that fail in the same way at the same time have one cause, although nothing names it. */
static void join_lookalikes(struct lookalike *list, size_t count, struct arena *arena)
{
    qsort(list, count, sizeof *list, compare_lookalikes);
    for (size_t i = 0; i < count; i++) {
        const Covey__V1__Problem *problem = list[i].part->condition->problem;
        const bool joins = i > 0 && str_eq(list[i].shape, list[i - 1].shape) &&
                           list[i].began_ns - list[i - 1].began_ns <= SIMULTANEOUS_S * NS_PER_S;
        list[i].part->key =
            joins ? list[i - 1].part->key : arena_printf(arena, "%s %s", problem->check, problem->entity_url);
    }
}

void causes__make_keys(const struct grouping *grouping)
{
    const struct scene *scene = grouping->scene;
    struct lookalike *lookalikes = arena_alloc(scene->arena, (scene->condition_count + 1) * sizeof *lookalikes);
    size_t count = 0;
    for (struct part *part = grouping->parts; part < grouping->parts + scene->condition_count; part++) {
        if (part->key != NULL || part->cause != NULL || part->condition->ended) {
            continue;
        }
        part->cause_url = find_faulty_object(scene, part);
        if (part->cause_url != NULL) {
            part->key = key_of_object(part, part->cause_url, scene->arena);
        } else if (str_empty(part->condition->problem->entity_url) || part->object.type == OBJECT_MEMBER) {
            part->key = shape_of_fault(scene, part);
        } else {
            lookalikes[count++] =
                (struct lookalike){part, shape_of_fault(scene, part), grouping__began_ns(grouping, part)};
        }
    }
    join_lookalikes(lookalikes, count, scene->arena);
}
