/* What an evacuation, a restore or a rebalance does with each instance: the list in a plan, and in the result of the
 * operation. A list belongs to one thread. */
#ifndef COVEY_SERVER_EVACUATION_OUTCOMES_H
#define COVEY_SERVER_EVACUATION_OUTCOMES_H

#include "covey/v1/cluster.pb-c.h"
#include "server/services/instances/instance.h"

typedef Covey__V1__InstanceOutcome Outcome;

struct outcomes {
    struct arena *arena;
    Outcome **items;
    size_t count;
    bool explained; /* outcomes_explain() has been called */
};

/* Returns the instance's entry. A new one says that the instance stays where it is, stopped. */
Outcome *outcomes_entry(struct outcomes *outcomes, const struct instance *instance);
/* Gives the reason why the instance stays where it is, or does not run. Copies the text. */
void outcomes_explain(struct outcomes *outcomes, const struct instance *instance, const char *why);
/* Adds the instances that the operation has moved under an earlier leader. `from` is "" if it is not known. Blocks. */
int outcomes_recover(struct outcomes *outcomes, struct op *op, const char *from, struct error *err);
/* Looks up where each instance is now and whether it runs, and stores the list in the operation's metadata. Blocks. */
int outcomes_publish(struct outcomes *outcomes, struct op *op, struct error *err);

#endif
