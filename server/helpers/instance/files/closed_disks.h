/* Refuses the paths on disks that a stopped container's tree lacks ("closed" in serve.h). Otherwise their files would
 * seem to be missing, and new ones would be hidden by the next start. For a process that has entered the root. */
#ifndef COVEY_HELPERS_INSTANCE_FILES_CLOSED_DISKS_H
#define COVEY_HELPERS_INSTANCE_FILES_CLOSED_DISKS_H

#include <errno.h>
#include <jansson.h>

enum { CLOSED_DISK_ERRNO = EREMOTE };

enum path_use {
    PATH_FOLLOWS = 1 << 0,      /* a link in the last component is followed */
    PATH_ONLY_INSPECTS = 1 << 1 /* only the attributes are read, which is allowed for a mount point */
};

/* Borrows the list, which may be NULL, until the next call. */
void closed_disks_set(const json_t *list);
/* Returns false, with errno set to CLOSED_DISK_ERRNO, if the path leads onto such a disk. */
bool closed_disks_allow(const char *path, unsigned use);
/* The message about the last refusal since closed_disks_set(), or NULL. */
const char *closed_disks_refusal(void);

#endif
