/* Durability and disk space checks for files in the state directory. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_FILES_H
#define COVEY_SERVER_AGENT_SYSTEM_FILES_H

#include "proto/core/error.h"
#include <stddef.h>
#include <stdint.h>

int host__sync_dir(const char *path, struct error *err);
/* Writes the removal of `path` to disk, so that a power loss cannot bring back data that the database no longer lists.
 * A failure is only logged, because the removal has happened. */
void host__sync_removal(const char *path);
/* Call this before writing `len` more bytes to `fd`. Fails with RESOURCE_EXHAUSTED "No space left for WHAT" when the
 * disk is nearly full, because the database is on it too. *unchecked starts at 0. */
int host__check_space(int fd, int64_t *unchecked, size_t len, const char *what, struct error *err);

#endif
