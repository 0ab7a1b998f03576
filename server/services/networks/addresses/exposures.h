/* The service Exposures: the ports of load balancers, seen from the instances to which they lead. On the leader. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_EXPOSURES_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_EXPOSURES_H

void exposures_bind(void);

#endif
