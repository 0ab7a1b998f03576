/* Finds a firewall in front of Ceph's ports. An OSD behind one starts, but stalls the data that it is to store. */
#ifndef COVEY_SERVER_AGENT_CEPH_PORTS_H
#define COVEY_SERVER_AGENT_CEPH_PORTS_H

/* Returns one of Ceph's TCP ports that this host cannot reach at the IP address, or 0. Nothing needs to listen there.
 * Any thread; blocks for some seconds if a port is blocked. */
int ceph_find_blocked_port(const char *address);

#endif
