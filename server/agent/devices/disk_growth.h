/* Passes the new size of a disk to the running machines that have it. A disk cannot shrink again, so the machines are
 * marked and checked before it grows. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_DEVICES_DISK_GROWTH_H
#define COVEY_SERVER_AGENT_DEVICES_DISK_GROWTH_H

#include "server/agent/registry/host_job.h"

/* The steps for a root. They do nothing unless `spec` is a machine's, and has a root device with a size. The first
 * changes nothing, and fails with CAUSE_BUSY during a live move. The second follows when the disk may have grown. */
int disk_growth__check_root(const struct host_job *job, const InstanceSpec *spec, struct error *err);
int disk_growth__grow_root(const struct host_job *job, const InstanceSpec *spec, struct error *err);

/* Both steps for the block volume `spec` at `path`, and its resize in between. `call` limits the wait for machines. */
int disk_growth__resize_volume(struct host *host, const VolumeSpec *spec, const char *path, struct rpc_call *call,
                               struct error *err);

#endif
