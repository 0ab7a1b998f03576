/* The one test of whether a volume is entirely empty. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_EMPTINESS_H
#define COVEY_SERVER_AGENT_STORAGE_EMPTINESS_H

#include "server/model/storage/volume_contents.h"

/* `folder` is the directory of a root, a custom volume or a snapshot. `has_disk` is true for machines and block volumes
 * (volume_disks.h). Stops at the first file or the first byte that is not zero, and changes no access time. A
 * volume that has lost its `rootfs` or its disk is CONTENTS_UNKNOWN. */
enum contents emptiness__examine(const char *folder, bool has_disk);

#endif
