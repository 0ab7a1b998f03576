/* Custom volumes of content type `block`. Each holds one disk image, VOLUME_DISK. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DISK_H
#define COVEY_SERVER_AGENT_STORAGE_DISK_H

#include "server/agent/storage/drivers/drivers.h"

/* Creates or grows the disk image in a volume's directory. One that a machine has extended to whole blocks stays so. */
int disk__resize(const char *folder, int64_t bytes, struct error *err);
/* Returns the apparent size of the image in a volume that is being created, or -1 if unknown. */
int64_t disk__size(const char *folder);
/* The same for the bytes that have data. May wait a second for Ceph. */
int64_t disk__used(const char *folder);

struct disk_usage {
    int64_t total, used; /* bytes, or -1 if unknown */
};
/* Measures the disk of an existing volume, as its driver presents it. */
struct disk_usage disk__usage(const struct pool *pool, const char *path);

#endif
