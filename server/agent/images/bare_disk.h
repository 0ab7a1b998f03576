/* Disks that a user uploads as images. Private to this directory. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_IMAGES_BARE_DISK_H
#define COVEY_SERVER_AGENT_IMAGES_BARE_DISK_H

#include "image_files.h"

/* Refuses a disk that is truncated. */
int bare_disk__check(struct host *host, const char *path, struct error *err);
/* Writes a new upload of a split image with this disk, which the caller finishes. *out is NULL if the file is no disk.
 * `metadata` is the path of the image's first file, or NULL to generate one. The file at `path` may grow. */
int bare_disk__begin_image(struct host *host, const char *metadata, const char *path, struct host_image_upload **out,
                           struct error *err);

#endif
