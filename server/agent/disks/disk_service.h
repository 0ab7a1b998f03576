/* covey.internal.v1.DiskAgent: the health of this host's disks, and scrubs. */
#ifndef COVEY_SERVER_AGENT_DISKS_DISK_SERVICE_H
#define COVEY_SERVER_AGENT_DISKS_DISK_SERVICE_H

struct host;

void disk_service__bind(struct host *host);

#endif
