/* Clients' access to the files of custom volumes (covey.v1.StorageVolumeFiles). */
#ifndef COVEY_SERVER_VOLUMES_FILES_H
#define COVEY_SERVER_VOLUMES_FILES_H

#include "covey/internal/v1/volume_visit.pb-c.h"
#include "volumes.h"

/* On the leader, in a job that excludes visits: waits until no client can change the files. Blocks. */
int volume_files_end_visits(const struct volume *volume, struct error *err);
/* For a visit that has begun on this member: asks the leader whether it may open the custom volume `name`, which
 * `expected` describes. *out lives as long as the call. Blocks. */
int volume_files_confirm(struct rpc_call *call, const char *project, const char *name,
                         const Covey__Internal__V1__VolumeSpec *expected,
                         const Covey__Internal__V1__LocateVolumeResponse **out, struct error *err);
void volume_files_bind(void);

#endif
