/* Ceph in `covey cluster form`. Each host's daemon inspects its own disks, the first host's daemon makes the plan, and
 * Ceph is changed after the hosts have joined. Main thread. */
#ifndef COVEY_CLI_FORM_CEPH_H
#define COVEY_CLI_FORM_CEPH_H

#include "plan.h"

/* On every host: adds its disks for Ceph and its daemon's facts. Returns a problem, or NULL. */
const char *form_ceph_inspect(struct form *form, FormFacts *facts);
bool form_ceph_names_disk(const struct form *form, const char *path);

/* ---- on the first host ---- */

/* Adds Ceph's problems to the plan. Sets plan->ceph_change and plan->ceph_plan if there are disks, or if the user
 * accepts the offer to use spare ones. */
int form_ceph_check(struct form *form, struct plan *plan, struct error *err);
/* After the confirmation. A host that has joined takes no part in a repeated run, so its disks are kept in a file. */
int form_ceph_remember(const struct plan *plan, struct error *err);
int form_ceph_apply(struct form *form, const struct plan *plan, struct error *err);
/* Adds the plan's disks to a preseed document. */
void form_ceph_add_to_preseed(const struct plan *plan, json_t *preseed);

#endif
