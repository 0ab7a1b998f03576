/* What the files that group conditions share. Pure. */
#ifndef COVEY_SERVER_HA_INCIDENTS_GROUPING_H
#define COVEY_SERVER_HA_INCIDENTS_GROUPING_H

#include "story.h"

enum { EARLY_S = 30 }; /* an effect can be dated this long before its cause, by another clock or a faster check */

struct absence {
    const struct scene_member *member;
    bool silent;              /* it is offline, or has not answered this member */
    int64_t since_ns;         /* 0 if it is not absent */
    int64_t latest_ns;        /* when it last left or returned */
    int64_t until_ns;         /* when a recalled absence ended; otherwise INT64_MAX */
    int64_t planned_until_ns; /* 0 if it is not planned, or overdue */
};

struct grouping {
    struct scene *scene;
    struct absence *absences; /* one for each member */
    struct part *parts;       /* one for each condition */
    struct part **causes;     /* those that break something, with the deepest one first */
    size_t cause_count;
};

/* ---- presence.c: absent members as causes ---- */
void presence__find_absences(struct grouping *grouping);
/* The absence that certainly explains the part, or NULL. */
const struct absence *presence__find_own(const struct grouping *grouping, const struct part *part);
/* For a part without another cause: an absence that probably explains it, or NULL. */
const struct absence *presence__find_peer(const struct grouping *grouping, const struct part *part);

/* ---- causes.c: other objects as causes ---- */
/* Sets the part's traits and objects from its condition. */
void causes__locate(struct part *part, struct arena *arena);
void causes__collect(struct grouping *grouping);
/* The deepest condition that breaks something which the part needs, or NULL. */
const struct part *causes__find(const struct grouping *grouping, const struct part *effect);
/* Sets `key` of the parts that have neither a cause nor a key. */
void causes__make_keys(const struct grouping *grouping);
/* `list` is separated by spaces, and may be NULL. */
bool causes__is_in_list(const char *list, const char *name);

/* When the condition began, or now if that is unknown. */
static inline int64_t grouping__began_ns(const struct grouping *grouping, const struct part *part)
{
    return part->condition->began_ns != 0 ? part->condition->began_ns : grouping->scene->now_ns;
}

#endif
