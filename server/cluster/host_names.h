/* Remembers the IP addresses of the host names of all members, and of those on which this server listens. The cluster
 * then boots and fails over without DNS, which one of its own instances may serve. */
#ifndef COVEY_SERVER_CLUSTER_HOST_NAMES_H
#define COVEY_SERVER_CLUSTER_HOST_NAMES_H

/* At startup, after the view is loaded and before any listener or channel exists. Waits a second at most for the
 * resolver. */
void host_names_start(void);

#endif
