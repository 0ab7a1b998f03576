/* What the files that write the texts of one incident share. Pure. */
#ifndef COVEY_SERVER_HA_INCIDENTS_STORY_H
#define COVEY_SERVER_HA_INCIDENTS_STORY_H

#include "incidents.h"
#include "proto/core/time_units.h"
#include "server/model/culprits.h"
#include "traits.h"

enum { RANK_EFFECT = 1000 }; /* above that of every cause */

/* What a condition depends on: its culprit, or else its own object and those beneath it. Each may be "". */
struct place {
    const char *member, *pool, *network, *target;
    const char *instance; /* a URL */
};

/* A condition with its place in an incident. */
struct part {
    struct scene_condition *condition;
    const struct traits *traits;
    struct named_object object, culprit;
    bool blames_itself, blames_other; /* its culprit is its own object, or another one */
    struct place place;
    const Advice *advice; /* never NULL */

    const char *key;                   /* equal for the parts of one incident */
    const char *cause_url;             /* of that incident, or NULL */
    const struct scene_member *member; /* whose absence explains it, or NULL */
    const struct part *cause;          /* the condition that it follows from, or NULL */
    int rank;                          /* 0 for a cause; the parts of an incident are ordered by it */
    bool advises;                      /* its own fix is a step of the incident */
};

struct story {
    const struct scene *scene;
    struct arena *arena;
    struct part **parts; /* the cause first; those of one kind are adjacent */
    size_t count;
    const struct scene_member *member; /* if its absence is the cause */
    int64_t planned_until_ns;          /* 0 unless that absence is planned */
    Covey__V1__Incident *incident;
};

/* ---- story.c ---- */
/* Makes story->incident, and sets the results in its conditions. */
void story__write(struct story *story);
void story__add_next(struct story *story, const Advice *plan);
/* `part` is the condition that the fact or step is about. A last resort becomes a destructive step of its own. */
void story__add_done(struct story *story, const struct part *part, const char *text);
void story__add_step(struct story *story, const struct part *part, const Advice *advice);
/* Like name_list_join(), with at most `shown_max` names. */
const char *story__join_names(const struct name_list *names, size_t shown_max, struct arena *arena);

/* ---- headline.c ---- */
/* The condition's kind in words that fit all its stages. */
const char *headline__kind_name(const struct part *part);
/* Sets the title from the cause, unless absence__tell() replaces it. */
void headline__set_title(struct story *story);
/* After all facts: sets the summary, the affected objects and the link. */
void headline__conclude(struct story *story);

/* ---- absence.c: for a story with a member ---- */
/* Sets the title, and adds what covey has done and will do, and the first steps. */
void absence__tell(struct story *story);
/* Adds the steps that come after all others. */
void absence__conclude(struct story *story);

#endif
