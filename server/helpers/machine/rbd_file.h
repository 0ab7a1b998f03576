/* covey-rbd's FUSE file system, whose root is one regular file (raw_image.h). */
#ifndef COVEY_SERVER_HELPERS_MACHINE_RBD_FILE_H
#define COVEY_SERVER_HELPERS_MACHINE_RBD_FILE_H

#include "rbd_client.h"

/* Answers the requests of a mounted /dev/fuse on several threads, until it is unmounted. Returns false on failure. */
bool rbd_file__serve(int device, int stand_in, const struct client_settings *settings);

#endif
