/* Unpacked images that instances of a pool are cloned from, as LXD lists them among its volumes. */
#ifndef COVEY_SERVER_VOLUMES_IMAGE_LIST_H
#define COVEY_SERVER_VOLUMES_IMAGE_LIST_H

#include "volumes.h"

/* Lists the images of the filter's project. Only the members know them, and unreachable members are left out. Not
 * inside a transaction. */
int volumes_of_images(const struct volume_filter *filter, struct arena *arena, struct volume **out, size_t *count,
                      struct error *err);

#endif
