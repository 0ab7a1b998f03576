/* The offer of automatic failover, and of evacuation at shutdown. Main thread. */
#ifndef COVEY_CLI_FORM_AVAILABILITY_H
#define COVEY_CLI_FORM_AVAILABILITY_H

#include "plan.h"

struct availability {
    bool failover, evacuation;
};

/* Asks only at a terminal, when the cluster first gets enough hosts, and about keys that are not set. Scripts therefore
 * get no new question. */
int availability_offer(struct form *form, const struct plan *plan, struct availability *out, struct error *err);
int availability_apply(struct form *form, const struct availability *chosen, struct error *err);
/* Says what a cluster of this size, with its settings, would not survive. */
void availability_report(struct form *form, size_t members);

#endif
