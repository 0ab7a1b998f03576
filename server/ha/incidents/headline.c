/* What an incident opens with: a title that names its object, one sentence, the affected objects, and the link. */
#include "story.h"

#include "proto/core/text_line.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

enum { TITLE_NAMES = 3 };

const char *headline__kind_name(const struct part *part)
{
    const struct condition_kind *kind = condition_kind(part->condition->kind);
    if (kind == NULL) { /* a newer member has found it, or the doctor has failed */
        return "Other problem";
    }
    if (part->condition->kind == WARNING_QUORUM && part->condition->problem->escalation > 0) {
        return "The cluster has no leader with a quorum";
    }
    return part->traits->title != NULL ? part->traits->title : kind->name;
}

/* ---- names ---- */

/* Returns "" for a condition about a member or the cluster. */
static const char *name_object(const struct part *part, struct arena *arena)
{
    const char *detail = part->condition->part != NULL ? part->condition->part : "";
    const size_t length = strcspn(detail, " ");
    if ((part->traits->flags & PART_IS_ADDRESS) != 0 && length > 0 && strspn(detail, "0123456789abcdef.:") == length) {
        return arena_strndup(arena, detail, length);
    }
    if (part->object.type == OBJECT_MEMBER) {
        return "";
    }
    return text_one_line(condition_object_name(part->condition->problem->entity_url, arena), arena);
}

/* A backup target or a receiver of alerts has no URL in its conditions, but their actions have it. */
static const char *name_from_action(const struct part *part)
{
    if (part->advice->n_actions == 0) {
        return "";
    }
    const Covey__V1__AdvisedAction *action = part->advice->actions[0];
    return part->condition->kind == WARNING_ALERT_RECEIVER ? action->name : action->backup_target;
}

static void add_name(struct name_list *names, const char *name, struct arena *arena)
{
    if (!str_empty(name)) {
        names->items = arena_grow(arena, names->items, names->count, sizeof(void *));
        names->items[names->count++] = name;
    }
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

static void sort_uniquely(struct name_list *names)
{
    size_t kept = 0;
    if (names->count > 1) {
        qsort(names->items, names->count, sizeof(void *), compare_names);
    }
    for (size_t i = 0; i < names->count; i++) {
        if (kept == 0 || !str_eq(names->items[kept - 1], names->items[i])) {
            names->items[kept++] = names->items[i];
        }
    }
    names->count = kept;
}

/* ---- the title ---- */

/* For a cause that has no condition of its own, and that only its effects name. */
static const char *title_of_culprit(const struct part *part, struct arena *arena)
{
    const struct named_object *culprit = &part->culprit;
    switch (culprit->type) {
    case OBJECT_CLUSTER:
        return "The cluster has too few members";
    case OBJECT_TARGET:
        return arena_printf(arena, "Backup target does not work (%s)", culprit->name);
    case OBJECT_POOL:
    case OBJECT_NETWORK:
        return arena_printf(arena, "%s (%s %s%s%s)", headline__kind_name(part),
                            culprit->type == OBJECT_POOL ? "pool" : "network", culprit->name,
                            str_empty(culprit->member) ? "" : " on ", culprit->member);
    default:
        return arena_printf(arena, "%s (%s)", headline__kind_name(part), culprit->member);
    }
}

void headline__set_title(struct story *story)
{
    struct arena *arena = story->arena;
    const struct part *root = story->parts[0];
    struct name_list objects = {0}, members = {0};
    for (size_t i = 0; i < story->count && story->parts[i]->rank == root->rank; i++) {
        const struct part *part = story->parts[i];
        const char *name = name_object(part, arena);
        if (part->blames_other && part->culprit.type != OBJECT_INSTANCE &&
            (part == root || part->culprit.type == OBJECT_CLUSTER)) {
            story->incident->title = text_one_line(title_of_culprit(part, arena), arena);
            return;
        }
        if (part->traits == root->traits) {
            add_name(&objects, str_empty(name) ? name_from_action(part) : name, arena);
            add_name(&members, story->scene->clustered ? part->condition->problem->location : "", arena);
        }
    }
    sort_uniquely(&objects);
    sort_uniquely(&members);
    const char *names = story__join_names(objects.count > 0 ? &objects : &members, TITLE_NAMES, arena);
    if (objects.count > 0 && members.count == 1) {
        names = arena_printf(arena, "%s on %s", names, members.items[0]);
    }
    const char *kind = headline__kind_name(root);
    story->incident->title = str_empty(names) ? (char *)kind : arena_printf(arena, "%s (%s)", kind, names);
}

/* ---- the rest ---- */

/* A sentence that begins with "Cause:" belongs to the one before it. */
static char *first_sentence(const char *text, struct arena *arena)
{
    bool is_quoted = false;
    for (const char *at = text; *at != '\0'; at++) {
        is_quoted = is_quoted != (*at == '"');
        if (!is_quoted && str_prefix(at, ". ") && isupper((unsigned char)at[2]) && !str_prefix(at, ". Cause:")) {
            return arena_strndup(arena, text, (size_t)(at - text) + 1);
        }
    }
    return (char *)text;
}

void headline__conclude(struct story *story)
{
    Covey__V1__Incident *incident = story->incident;
    const struct part *root = story->parts[0];
    struct name_list affected = {0};
    for (size_t i = 0; i < story->count; i++) {
        const struct part *part = story->parts[i];
        /* The title names the pool or network that is the cause, and the object of a single condition. */
        const bool is_shared = part->object.type == OBJECT_POOL ||
                               (part->object.type == OBJECT_NETWORK && (part->traits->flags & PART_IS_ADDRESS) == 0);
        const bool is_in_title = story->member == NULL && (is_shared || (story->count == 1 && !part->blames_other));
        add_name(&affected, is_in_title ? "" : name_object(part, story->arena), story->arena);
        for (size_t j = 0; j < part->condition->pool_users.count; j++) {
            add_name(&affected, part->condition->pool_users.items[j], story->arena);
        }
    }
    sort_uniquely(&affected);
    incident->affected = (char **)affected.items;
    incident->n_affected = affected.count;
    incident->summary = first_sentence(incident->failed[0]->text, story->arena);
    incident->manual = (char *)condition_manual(root->condition->kind, story->arena);
}
