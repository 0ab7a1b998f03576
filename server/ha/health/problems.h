/* The list of current conditions, and the doctor's examination that fills it. */
#ifndef COVEY_SERVER_HA_HEALTH_PROBLEMS_H
#define COVEY_SERVER_HA_HEALTH_PROBLEMS_H

#include "covey/v1/diagnosis.pb-c.h"
#include "server/model/conditions.h"

struct problems {
    struct arena *arena;
    Covey__V1__Problem **list;
    size_t count;
};

/* ---- problems.c ---- */
/* Appends an empty problem. */
Covey__V1__Problem *problems_append(struct problems *problems);
/* Borrows the condition's texts. */
Covey__V1__Problem *problems_add(struct problems *problems, const struct condition *condition, const char *location);
/* Appends the conditions that this member has, and with `leads` those of the cluster. Runs no check. */
int problems_collect(struct problems *problems, bool leads, struct error *err);

/* ---- doctor.c ---- */
/* Fails with UNAVAILABLE while a server starts that has no cluster to report on. */
int doctor_check_start(struct error *err);
/* Has all members run their checks, and appends what they find. Blocks for 20 seconds if a member hangs. */
int doctor_examine(struct problems *problems, struct error *err);
/* Appends that a member does not answer the member `asker`, unless the list says more about that already. */
void doctor_add_silence(struct problems *problems, const char *member, const char *asker, const char *why);
/* Appends what is wrong with the quorum, if anything. `answering` of the voters have answered. */
void doctor_add_quorum(struct problems *problems, size_t voters, size_t answering, bool has_leader);

#endif
