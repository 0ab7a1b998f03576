/* What the daemon, the supervisor and covey-rbd share about a disk that is a raw RBD image.
 *
 * The volume keeps a regular file without data, the *stand-in*, which has the disk's size, owner, mode and times.
 * covey-rbd mounts a FUSE file over it, through which all programs but QEMU read and write the image. Any thread. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_RAW_IMAGE_H
#define COVEY_SERVER_HELPERS_MACHINE_RAW_IMAGE_H

#include <stdbool.h>
#include <sys/types.h>

/* Reading this attribute of the mounted file brings its st_blocks up to date. EAGAIN means that they are unknown. */
#define RAW_IMAGE_USAGE_ATTRIBUTE "user.covey.usage"

/* Opens the stand-in of the volume in this directory for reading and writing, or returns -1 with errno. */
int raw_image_open_stand_in(const char *volume);

/* The lock of the machine that has the image open. It lasts until the last copy of the descriptor is closed. */
bool raw_image_lock_for_machine(int stand_in);
bool raw_image_has_machine(int stand_in);
/* The lock of covey-rbd. The second function returns its PID, or 0. */
bool raw_image_lock_for_server(int stand_in);
pid_t raw_image_find_server(int stand_in);

#endif
