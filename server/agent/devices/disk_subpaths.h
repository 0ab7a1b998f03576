/* Disks that mount a part of a custom volume: source=VOLUME/SUBPATH. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_DEVICES_DISK_SUBPATHS_H
#define COVEY_SERVER_AGENT_DEVICES_DISK_SUBPATHS_H

#include "devices.h"

#include <sys/stat.h>

/* Describes the file or directory at the disk's subpath in the volume's directory `root`. Creates missing directories
 * with the owner and mode of `root`, or for the last one those of the options initial.*, unless this is a dry run.
 * Containers write there, so no link is followed. */
int disk_subpaths__find(const struct device_view *view, const struct device *device, const char *root, struct stat *out,
                        struct error *err);

#endif
