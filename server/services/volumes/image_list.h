/* Unpacked images that instances of a pool are cloned from, as LXD lists them among its volumes. */
#ifndef COVEY_SERVER_VOLUMES_IMAGE_LIST_H
#define COVEY_SERVER_VOLUMES_IMAGE_LIST_H

#include "volumes.h"

/* Those of the images that the filter's project has; only members know them, and those that cannot be reached are left out. Not within a transaction. */
int volumes_of_images(const struct volume_filter *filter, struct arena *arena, struct volume **out, size_t *count,
                      struct error *err);

#endif
