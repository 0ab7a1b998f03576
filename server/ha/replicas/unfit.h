/* The conditions about members that instances count on for a failover, but that could not run them now. There is one
 * condition for each member and cause, however many instances it concerns. Part of the sweep. */
#ifndef COVEY_SERVER_REPLICAS_UNFIT_H
#define COVEY_SERVER_REPLICAS_UNFIT_H

#include "server/model/conditions.h"
#include "usability.h"

struct unfit_survey { /* starts zeroed, except for the first two fields */
    struct arena *arena;
    const struct online_members *online;
    struct unfit_finding *findings;
    size_t count;
    struct sound_needs *sound; /* of instances in shared pools, and met by every member */
    size_t sound_count;
};

/* These two run inside a transaction. Nothing of `scratch` is kept. */
int unfit_check_replicated(struct sql *sql, struct unfit_survey *survey, const struct instance *instance,
                           const struct replica_assessment *assessment, struct arena *scratch, struct error *err);
/* For an instance that would fail over in a shared pool. */
int unfit_check_shared(struct sql *sql, struct unfit_survey *survey, const struct instance *instance,
                       struct arena *scratch, struct error *err);

struct condition unfit_condition(const struct unfit_survey *survey, size_t index);

#endif
