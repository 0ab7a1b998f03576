/* Declarations that the files of this directory share. Everything lives in the given arena. */
#ifndef COVEY_SERVER_HA_OVERVIEW_OVERVIEW_H
#define COVEY_SERVER_HA_OVERVIEW_OVERVIEW_H

#include "covey/internal/v1/overview.rpc.h"
#include "covey/v1/overview.rpc.h"
#include "server/core/base/daemon.h"

#define OVERVIEW_PARTS "covey.internal.v1.OverviewParts"

/* ---- glances.c ---- */

struct glance {
    uint64_t id;
    const char *name, *address;
    bool voter, evacuated, blocked;
    bool online;  /* in this member's view */
    bool asked;   /* false if it counted as offline from the start */
    bool answers; /* otherwise `failure` says why not */
    const char *failure;
    const Covey__Internal__V1__MemberGlance *answer;
};

struct glances {
    struct arena *arena;
    struct glance *list; /* ordered by name, without pending members */
    size_t count;
    const struct glance *leader; /* the last one that glances__call_leader() has called, or NULL */
    int64_t began_ms;
    bool hurries; /* the caller should answer within two seconds */
};

struct leader_question {
    const char *method; /* of OVERVIEW_PARTS */
    ProtobufCMessage *request;
    void (*update)(ProtobufCMessage *request, const struct glances *glances); /* runs before each attempt, or NULL */
};

/* Asks the members. Blocks for almost a second if one is silent that does not count as offline. */
struct glances glances__take(bool hurries, struct arena *arena);
/* Calls the leader. Waits for an election only while most voters answer, and fails with UNAVAILABLE without one. */
int glances__call_leader(struct glances *glances, const struct leader_question *question, ProtobufCMessage **response,
                         struct error *err);
void glances__count_voters(const struct glances *glances, size_t *voters, size_t *answering);
Internal_OverviewParts_GlanceAtMember glances__answer;

/* ---- links.c ---- */
Api_Overview_GetStatusLink links__create;
/* Fills `creator` with a caller that sees what the link's creator saw. */
int links__verify(const char *secret, struct caller *creator, struct arena *arena, struct error *err);
int links__refuse(struct error *err);

/* ---- acknowledge.c ---- */
Api_Overview_AcknowledgeIncident acknowledge__incident;

/* ---- leader.c ---- */
Internal_OverviewParts_SurveyCluster leader__survey;
Internal_OverviewParts_ExplainProblems leader__explain;

#endif
