/* Reads the backup of a container of Proxmox VE: a tar archive, which may be compressed, of the root file system and
 * the mount points, with the owners that the container sees. The configuration comes first. Untrusted input: call these
 * in a confined child. Blocks on the disk. */
#ifndef COVEY_HELPERS_ARCHIVE_VZDUMP_H
#define COVEY_HELPERS_ARCHIVE_VZDUMP_H

#include "file_range.h"
#include <archive_entry.h>
#include <jansson.h>

#define VZDUMP_CONFIG "etc/vzdump/pct.conf"
#define VZDUMP_FIREWALL "etc/vzdump/pct.fw"

/* Paths are results of helper__entry_path(), so that of the root is "". */

struct vzdump_reader {
    struct archive *tar;
    struct range_reader content;
};

/* Whether a tar archive begins with the configuration of a container. */
bool vzdump__detect(const struct file_range *file);
/* Call vzdump__close() after a failure too. */
int vzdump__open(struct vzdump_reader *reader, const struct file_range *file, struct error *err);
/* After the last entry: verifies that the archive is complete, and the checksum of its compression. */
int vzdump__finish(struct vzdump_reader *reader, struct error *err);
void vzdump__close(struct vzdump_reader *reader);
int vzdump__refuse_damaged(struct archive *archive, struct error *err);

/* Whether `path` is the mount point or lies below it. */
bool vzdump__is_within(const char *path, const char *mount_point);
/* Adds the disk space that the entry needs to *bytes. Fails if the sum exceeds DISK_BYTES_MAX. */
int vzdump__count(struct archive_entry *entry, int64_t *bytes, struct error *err);
/* GNU tar stores the users and groups of an ACL with the names that they have on the host. This converts those that are
 * the same on every Debian system to IDs. It removes the others, and then returns false. */
bool vzdump__resolve_acl(struct archive_entry *entry);

/* One volume of the container. */
struct vzdump_volume {
    const char *mount_point;
    const json_t *inner; /* the mount points of other volumes below it */
    int64_t bytes_max;   /* 0 means no limit */
    int64_t bytes;       /* of the entries taken so far */
};
/* Borrows "part", "inner_parts" (see covey.internal.v1.UploadedDisk) and "bytes_max" from a helper's request. The mount
 * point is NULL if `request` is. */
struct vzdump_volume vzdump__read_volume(const json_t *request);
/* Sets *taken if the entry belongs to the volume, and then gives it and its link their names below "rootfs". */
int vzdump__adopt_entry(struct vzdump_volume *volume, struct archive_entry *entry, bool *taken, struct error *err);

#endif
