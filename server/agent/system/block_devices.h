/* Finds the block devices that hold a file. Any thread; may run `zpool`. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_BLOCK_DEVICES_H
#define COVEY_SERVER_AGENT_SYSTEM_BLOCK_DEVICES_H

#include <jansson.h>

/* Returns a new array of distinct "MAJOR:MINOR" strings, which is empty if `path` is on no block device. They name
 * whole disks, because cgroups cannot limit a partition. A btrfs file system or a ZFS pool can span several. */
json_t *block_devices_of(const char *path);
/* The serial number of a whole disk in /sys/class/block, or "". `root` is as in sysfs.h. Sends no command to a SCSI or
 * ATA disk. The caller frees the result. */
char *block_devices_serial(const char *root, const char *disk);

#endif
