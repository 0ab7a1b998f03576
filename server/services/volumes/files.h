/* Clients' access to the files of custom volumes (covey.v1.StorageVolumeFiles). */
#ifndef COVEY_SERVER_VOLUMES_FILES_H
#define COVEY_SERVER_VOLUMES_FILES_H

#include "volumes.h"

/* On the leader, in a job that excludes visits: waits until no client can change the files. Blocks. */
int volume_files_end_visits(const struct volume *volume, struct error *err);
void volume_files_bind(void);

#endif
