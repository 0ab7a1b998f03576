/* Measures how much a guest can still write to a disk. The disks are on local file systems, so this does not block. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_SPARE_SPACE_H
#define COVEY_SERVER_HELPERS_MACHINE_SPARE_SPACE_H

#include <stdint.h>

/* Returns the available bytes beyond a margin, in the file's file system or in the thin pool below it, whichever has
 * fewer. Negative if a write could fail soon. */
int64_t spare_space__measure(int fd);

#endif
