/* Gathers the facts about this host that the plan needs. Main thread. */
#ifndef COVEY_CLI_FORM_INSPECT_H
#define COVEY_CLI_FORM_INSPECT_H

#include "addresses.h"
#include "form.h"

/* Returns the cluster's members with their addresses, by name; the object is empty on a standalone server. The caller
 * owns it. Sets form->fingerprint. On a member, form->name and form->member_address become the member's. Returns NULL
 * on error. */
json_t *inspect_members(struct form *form, struct error *err);
/* Sets form->member_address unless it is set: to the daemon's configured address, or else to `detected`, which may be
 * NULL. */
int inspect_choose_address(struct form *form, const union ip_address *detected, struct error *err);
/* Inspects the host and its daemon without changing them. Obstacles are reported in the facts' `problems`. The facts
 * live in form->arena. `standalone` also requires that the server has no instances. */
int inspect_host(struct form *form, bool standalone, FormFacts **facts, struct error *err);
/* Returns the driver of the host's existing pool with this name, or NULL. */
const char *facts_pool_driver(const FormFacts *facts, const char *pool);
/* Returns this host's member-specific keys for a new pool. The caller owns the object. */
json_t *own_pool_config(const struct form *form, const FormFacts *facts);
/* Returns the driver of a pool, or of a preseed's `storage`, as facts and plans name it. NULL if it has none. */
const char *form_pool_driver(const json_t *pool);

#endif
