/* What the daemon, the supervisor and covey-rbd share about a disk that is a raw RBD image.
 *
 * The volume keeps a regular file without data, the *stand-in*, which has the disk's size, owner, mode and times.
 * covey-rbd mounts a FUSE file over it, through which all programs but QEMU read and write the image. Any thread. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_RAW_IMAGE_H
#define COVEY_SERVER_HELPERS_MACHINE_RAW_IMAGE_H

#include <sys/types.h>

/* Opens the stand-in of the volume in this directory for reading and writing, or returns -1 with errno. */
int raw_image_open_stand_in(const char *volume);

/* Whether the prefix of an image's data objects is the one that Ceph gives to the image with this ID. */
bool raw_image_owns_objects(const char *id, const char *prefix);

/* The lock of the machine that has the image open. It lasts until the last copy of the descriptor is closed. */
bool raw_image_lock_for_machine(int stand_in);
bool raw_image_has_machine(int stand_in);
/* The lock of covey-rbd. The second function returns its PID, or 0. */
bool raw_image_lock_for_server(int stand_in);
pid_t raw_image_find_server(int stand_in);

#endif
