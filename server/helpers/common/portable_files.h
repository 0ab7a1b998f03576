/* Files and attributes that not every volume can hold. */
#ifndef COVEY_HELPERS_COMMON_PORTABLE_FILES_H
#define COVEY_HELPERS_COMMON_PORTABLE_FILES_H

#include "proto/core/core.h"
#include <sys/types.h>

/* The instance's configuration, beside its root in a backup. Volumes do not carry it when they are transferred. */
#define BACKUP_CONFIG "backup.yaml"

/* Whether a name in a volume's top directory belongs to the host: a marker file, the configuration, or a temporary file
 * of one of them. The daemon replaces these at any time, so a walk of the volume must skip them. */
bool helper__is_host_file(const char *name);
/* Whether this is a device node that only a privileged container can have, which is any but an overlayfs whiteout. */
bool helper__is_device_node(mode_t mode, dev_t number);
/* Removes all such nodes below the directory. Nobody may change it meanwhile. */
int helper__remove_devices(int directory, struct error *err);
/* Whether the files of this volume (a descriptor of its directory) are on btrfs, which alone accepts btrfs.*
 * attributes. */
bool helper__is_btrfs(int volume);

#endif
