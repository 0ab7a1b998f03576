/* Writes files that matter only until the host reboots, such as records of running processes. */
#ifndef COVEY_CORE_PASSING_H
#define COVEY_CORE_PASSING_H

#include "core.h"

/* Like file_write_atomic(), but does not wait for the disk. Readers see the whole file even after a crash of this
 * process, but a power failure may leave it empty. */
int file_write_passing(const char *path, const void *data, size_t len, mode_t mode, struct error *err);

#endif
