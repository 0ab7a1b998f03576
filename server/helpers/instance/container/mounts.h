/* Mounts the sources of disk devices. */
#ifndef COVEY_HELPERS_INSTANCE_CONTAINER_MOUNTS_H
#define COVEY_HELPERS_INSTANCE_CONTAINER_MOUNTS_H

#include "server/helpers/common/command.h"
#include <lxc/lxccontainer.h>

/* Mounts the file system that a disk names: that of a block device, or one of the disk's "type". */
int helper__mount_device(const json_t *disk, const char *path, struct error *err);
/* Returns the source of a disk as a detached mount, or -1. It may leave this process in its own mount namespace. */
int helper__open_disk(const json_t *disk, struct error *err);
/* Mounts the host directories in the field "binds" below "binds_folder", visible only to this process and its children.
 */
int helper__own_mounts(const json_t *in, struct error *err);
/* Unmounts everything below "pools" except the container's own root. If the host's mounts are not shared, these
 * processes would otherwise keep volumes mounted that the host has unmounted. */
void helper__drop_mounts(struct lxc_container *c, const json_t *in);

#endif
