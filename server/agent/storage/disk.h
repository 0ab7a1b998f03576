/* Custom volumes of content type `block`. Each holds one disk image, VOLUME_DISK. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DISK_H
#define COVEY_SERVER_AGENT_STORAGE_DISK_H

#include "proto/core/error.h"
#include <stdint.h>

#define VOLUME_DISK "rootfs/root.img"

/* Creates or grows the disk image in a volume's directory. */
int disk__resize(const char *folder, int64_t bytes, struct error *err);
/* Returns the apparent size in bytes, or -1 if unknown. */
int64_t disk__size(const char *folder);
/* Returns the allocated bytes, or -1 if unknown. */
int64_t disk__used(const char *folder);

#endif
