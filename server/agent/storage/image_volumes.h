/* Unpacked images from which instances are cloned. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_IMAGE_VOLUMES_H
#define COVEY_SERVER_AGENT_STORAGE_IMAGE_VOLUMES_H

#include "server/agent/system/specs.h"

struct pool;
struct volume_content;

/* Returns the volume's path, which the caller frees. Creates the volume with `fill` if it does not exist. */
int image_volumes__get(const struct pool *pool, const char *fingerprint,
                       int (*fill)(void *ud, const char *folder, struct error *err), void *ud, char **path,
                       struct error *err);
/* The same for the image of a machine. Its disk keeps the size that it has in the image. */
int image_volumes__get_machine(const struct pool *pool, const char *fingerprint, const struct volume_content *content,
                               char **path, struct error *err);
/* Removes the image's volume from all pools. */
void image_volumes__drop(struct host *host, const char *fingerprint);
/* Whether this host has the image file from which the volume was unpacked. */
bool image_volumes__has_file(const struct host *host, const char *fingerprint);

#endif
