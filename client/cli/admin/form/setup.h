/* The first host's own part: what its daemon already has, and creating the rest. Main thread. */
#ifndef COVEY_CLI_FORM_SETUP_H
#define COVEY_CLI_FORM_SETUP_H

#include "plan.h"

/* Fills in the plan's pool and network from the preseed and from the daemon's state. plan->members must be set. */
int setup_survey(struct form *form, struct plan *plan, struct error *err);
/* Creates what the plan lacks, and enables clustering last. A run that is interrupted leaves a usable server, and the
 * next survey finds what remains to be done. */
int setup_apply(struct form *form, const struct plan *plan, struct error *err);

#endif
