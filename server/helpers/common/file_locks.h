/* Removes the flags i and a of chattr (FILE_FLAGS_LOCKS) from a copy that is about to be updated or deleted. Needs the
 * host's root. Also linked into the daemon: any thread; blocks on the disk. */
#ifndef COVEY_HELPERS_COMMON_FILE_LOCKS_H
#define COVEY_HELPERS_COMMON_FILE_LOCKS_H

#include "proto/core/core.h"

/* `type` is that of readdir(), and may be DT_UNKNOWN. Returns false to end the walk. */
typedef bool file_tree_visitor(void *ud, int directory, const char *name, unsigned char type);
/* Visits `name` and everything below it, parents first. Follows no link, and enters no mount point but `name` itself.
 * Returns false if the visitor has ended the walk, or a directory could not be read. */
bool file_tree_visit(int directory, const char *name, file_tree_visitor *visit, void *ud);

/* Unlocks `path` and everything below it as far as possible, and returns whether it has unlocked anything. */
bool file_locks_clear(const char *path);
/* dir_remove_all() for a directory that may have locked files. */
int file_locks_remove_all(const char *path, struct error *err);

#endif
