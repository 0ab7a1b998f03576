/* The root volumes and snapshots of virtual machines. The directory `rootfs` holds the disk, the firmware's variables
 * and the state of TPMs (model/machines/machine_files.h), so every copy of the volume has them. All of these belong to
 * the owner of that directory, as whom the helpers read them. `volume` is a volume's directory. Any thread; blocks on
 * the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_MACHINE_VOLUME_H
#define COVEY_SERVER_AGENT_STORAGE_MACHINE_VOLUME_H

#include "server/agent/storage/drivers/drivers.h"
#include "server/model/machines/machine_files.h"

/* The caller of these three closes *fd, which is -1 after a failure. */

/* Opens the raw disk. This also works for custom volumes of the content types `block` and `iso`. */
int machine_volume__open_disk(const char *volume, bool writable, int *fd, struct error *err);
/* Opens a file of the machine's state for reading and writing. A missing one is created empty. */
int machine_volume__open_file(const char *volume, const char *name, int *fd, struct error *err);
/* The same for a directory. */
int machine_volume__open_directory(const char *volume, const char *name, int *fd, struct error *err);

/* ---- sizes ---- */

/* Returns the size of the disk for a root device with this `size`. */
int64_t machine_volume__round(int64_t size);
/* Returns the size of the file system around a disk, or 0 if the pool's volumes have no fixed size. */
int64_t machine_volume__capacity(const struct pool *pool, int64_t disk_bytes);
/* Sets up an empty, unfinished volume for a disk, also that of a block volume. This cannot be done afterwards. */
int machine_volume__prepare(const struct pool *pool, const char *volume, struct error *err);
/* Gives the disk of an unfinished volume its first size: `size` or, if that is 0, at least the default. */
int machine_volume__size_new(const struct pool *pool, const char *volume, int64_t size, struct error *err);
/* Grows the disk to `size`, and its file system with it. Refuses to shrink it. With 0, the disk keeps its size. */
int machine_volume__grow(const struct pool *pool, const char *volume, int64_t size, struct error *err);
/* Fails if that size would make the disk smaller. */
int machine_volume__check_size(const char *volume, int64_t size, struct error *err);
/* Also fails if the pool cannot hold that size. Sets *taken as the driver's `volume_check_resize` does. */
int machine_volume__check_growth(const struct pool *pool, const char *volume, int64_t size, int64_t *taken,
                                 struct error *err);
/* Grows a file system of a fixed size, so that it holds so many bytes besides the disk. Uses only the pool's driver. */
int machine_volume__make_space(const struct pool *pool, const char *volume, int64_t bytes, struct error *err);

#endif
