/* The LAN in `covey cluster form`: the hosts' bridges, the offer of a network on them, and the parents that joining
 * hosts need for the cluster's LANs. Main thread. */
#ifndef COVEY_CLI_FORM_LAN_H
#define COVEY_CLI_FORM_LAN_H

#include "plan.h"

/* Adds this host's bridges to facts that have its networks already. */
void form_lan_inspect(struct form *form, FormFacts *facts);
/* Finds the cluster's LANs, plans the one that was requested, and adds a problem for each missing bridge. */
int form_lan_check(struct form *form, struct plan *plan, struct error *err);
/* Asks only at a terminal, for a new cluster whose hosts all have a bridge. Scripts therefore get no new question. */
int form_lan_offer(struct form *form, struct plan *plan, struct error *err);
void form_lan_add_parents(const struct plan *plan, const FormFacts *facts, Covey__Internal__V1__FormationOrder *order,
                          struct arena *arena);
/* Says how to use the new LAN, or how to get one. */
void form_lan_report(struct form *form, const struct plan *plan);

#endif
