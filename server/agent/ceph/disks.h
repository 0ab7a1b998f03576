/* The disks of OSDs. A disk's identity is that of one attachment to one boot of the kernel, so no renaming, swap or
 * reboot can give it to another disk. Texts live in the given arena. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_CEPH_DISKS_H
#define COVEY_SERVER_AGENT_CEPH_DISKS_H

#include "config.h"

/* Has an empty file, named by the UUID, for each OSD that was being created and never started. The label of such an OSD
 * is not data. */
#define CEPH_UNFINISHED CEPH_DATA "/covey-unfinished"

typedef Covey__Internal__V1__CephDiskFacts CephDiskFacts;

/* Changes nothing. An unusable disk is reported in `problem`. */
CephDiskFacts *ceph_disk_inspect(const char *path, struct arena *arena);
/* Lists the physical disks that are whole, empty and unused. */
size_t ceph_disk_list_spare(struct arena *arena, char ***out);
/* Erases the disk if it still has the given identity, is unused, and is empty or to be wiped. It is never erased if it
 * has the label of an OSD other than `former_osd`, which may be "". Sets *fd to a descriptor that keeps the device's
 * name from being reused; the caller closes it. */
int ceph_disk_erase(const Covey__V1__CephNewDisk *disk, const char *former_osd, struct arena *arena, int *fd,
                    struct error *err);

#endif
