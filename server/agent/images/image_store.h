/* The state of the image store. Private to this directory. */
#ifndef COVEY_SERVER_AGENT_IMAGES_IMAGE_STORE_H
#define COVEY_SERVER_AGENT_IMAGES_IMAGE_STORE_H

#include "server/agent/system/host_context.h"

struct image_store {
    atomic_uint uploads; /* in progress */
    /* Held while an image file gets its final name, is claimed, or is removed for lack of a record. */
    pthread_mutex_t names;
};

/* Removes the mark that says that the database has no record of this file. */
void images__unmark(const char *path);

#endif
