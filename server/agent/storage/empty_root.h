/* The content of a new volume without files. No helper program is needed, because nothing is parsed. Any thread; blocks
 * on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_EMPTY_ROOT_H
#define COVEY_SERVER_AGENT_STORAGE_EMPTY_ROOT_H

#include "server/model/instances/id_ranges.h"
#include <sys/types.h>

/* Creates the directory `rootfs` with `mode` in the unfinished volume `folder`, gives both to the root user of `ids`,
 * and writes both to disk. */
int empty_root__create(const char *folder, const struct id_ranges *ids, mode_t mode, struct error *err);
/* For a complete root. If it has no image's metadata, records that it has `rootfs`, so that a loss is recognized. */
int empty_root__mark(const char *folder, struct error *err);
/* Whether `folder` has neither `rootfs`, nor an image's metadata, nor that record. Version 0.2 stored a container
 * without an image like this if it came from LXD or Incus. */
bool empty_root__is_missing(const char *folder);
/* For the received files of a container. Creates `rootfs` in that case, because the volume would otherwise count as
 * having lost its files. */
int empty_root__complete(const char *folder, const struct id_ranges *ids, struct error *err);

#endif
