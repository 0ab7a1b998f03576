/* The disk space that the replicas of a plan need. */
#ifndef COVEY_SERVER_PROTECTION_SPACE_H
#define COVEY_SERVER_PROTECTION_SPACE_H

#include "protection.h"

/* Says in each step how much space its new replicas need, and how much their updates write, and warns of the
 * members that lack the space. The plan's ID stays
 * the same. Outside transactions; blocks while the members measure. */
int protection__describe_space(struct protection_plan *plan, struct error *err);

#endif
