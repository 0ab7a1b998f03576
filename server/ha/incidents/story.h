/* What the files that write the texts of one incident share. Pure. */
#ifndef COVEY_SERVER_HA_INCIDENTS_STORY_H
#define COVEY_SERVER_HA_INCIDENTS_STORY_H

#include "incidents.h"

#define NS_PER_S INT64_C(1000000000)

/* A condition with its place in an incident. */
struct part {
    struct scene_condition *condition;
    const char *key;                   /* equal for the parts of one incident */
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
/* Makes story->incident, and sets `incident` and `advice` of its conditions. */
void story__write(struct story *story);
void story__add_next(struct story *story, const char *text);
/* `part` is the condition that the fact or step is about. A step that begins with CONDITION_LAST_RESORT, or that part
 * of it, is destructive. */
void story__add_done(struct story *story, const struct part *part, const char *text);
void story__add_step(struct story *story, const struct part *part, const char *text);

/* ---- absence.c: for a story with a member ---- */
/* Sets the title, and adds what covey has done and will do, and the first steps. */
void absence__tell(struct story *story);
/* Adds the steps that come after all others. */
void absence__conclude(struct story *story);

#endif
