/* Access to the metadata beside the root file system of an instance. */
#ifndef COVEY_HELPERS_ARCHIVE_INSTANCE_METADATA_H
#define COVEY_HELPERS_ARCHIVE_INSTANCE_METADATA_H

#include "server/helpers/common/confine.h"

/* Runs helper__query_confined in the volume that the fields "volume" and "size" (of its UID/GID map) give. */
int helper__query_volume(const json_t *in, helper_query work, void *ud, json_t *out, struct error *err);
/* In such a child: reads metadata.yaml in the API's form, which is empty if the file is missing. The caller releases
 * *out. */
int helper__read_description(json_t **out, struct error *err);

#endif
