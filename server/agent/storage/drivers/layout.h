/* The directories in a pool, and the names of volumes that are not in their final state. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_LAYOUT_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_LAYOUT_H

#include "proto/core/error.h"
#include <stddef.h>

#define VOLUME_UNFINISHED ".tmp-" /* prefix of a volume that is being created; the next start removes it */
#define VOLUME_GONE ".tmp-gone-"  /* prefix of a volume that is being removed */
#define VOLUME_NEXT ".next-"      /* prefix of a finished volume that is about to replace the one of that name */

enum { VOLUME_FOLDERS = 4 };

/* Returns the directory name for a VolumeKind. The last directory holds unpacked images. */
const char *volumes__folder(size_t kind);
/* Whether volumes in this directory mean that the pool is in use. */
bool volumes__folder_counts(size_t kind);
int volumes__make_folders(const char *pool, struct error *err);

#endif
