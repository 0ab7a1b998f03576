/* What a request says about a volume in an nfs pool. Does not block. */
#ifndef COVEY_SERVER_AGENT_STORAGE_NFS_VOLUMES_H
#define COVEY_SERVER_AGENT_STORAGE_NFS_VOLUMES_H

#include "server/agent/system/specs.h"

/* Whether the volume shows an existing directory, in which covey creates nothing by itself. */
bool nfs_volume__has_directory(const VolumeSpec *volume);
/* Returns the name of an instance on another member that may be writing to the volume, or NULL. */
const char *nfs_volume__other_writer(const VolumeSpec *volume);

#endif
