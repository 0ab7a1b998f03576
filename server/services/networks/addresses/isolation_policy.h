/* The policy by which members isolate restricted projects; see docs/design/isolation.md. It travels with the ACLs and
 * forwards (delivery/rules.h). Runs on the leader. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_ISOLATION_POLICY_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_ISOLATION_POLICY_H

void isolation_policy_bind(void);
/* The controller's tick: notices new addresses of the members. Never blocks. */
void isolation_policy_tick(bool serves);

#endif
