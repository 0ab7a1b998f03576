/* Copies bytes between files and pipes. */
#ifndef COVEY_HELPERS_COMMON_SPLICE_H
#define COVEY_HELPERS_COMMON_SPLICE_H

#include "proto/core/core.h"

/* Copies exactly `size` bytes between a file and a pipe, inside the kernel if the file system supports that. */
int helper__splice(int from, int to, int64_t size, struct error *err);

#endif
