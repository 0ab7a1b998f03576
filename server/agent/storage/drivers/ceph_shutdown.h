/* Leaves Ceph at a shutdown of the host. Blocks. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPH_SHUTDOWN_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPH_SHUTDOWN_H

/* Unmounts and unmaps the volumes of all ceph and cephfs pools. Otherwise systemd would unmount them after it has
 * stopped the network and Ceph, and hang. The locks stay, as after a power loss. */
void ceph_shutdown_pools(const char *state_dir);

#endif
