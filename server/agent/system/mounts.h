/* A copy of the host's mount table, read once for many lookups. Any thread. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_MOUNTS_H
#define COVEY_SERVER_AGENT_SYSTEM_MOUNTS_H

#include "proto/core/core.h"

struct mounts;
struct mount {
    const char *directory, *source, *type;
};

/* The table belongs to the arena, and is empty if it cannot be read. */
struct mounts *mounts_read(struct arena *arena);
/* The same for another process, by its name in /proc. The directories are relative to its root. */
struct mounts *mounts_read_of(const char *process, struct arena *arena);
const struct mount *mounts_list(const struct mounts *mounts, size_t *count);
/* Returns the mount that contains this canonical path, or NULL. */
const struct mount *mounts_find(const struct mounts *mounts, const char *directory);
/* Returns the absolute path with its parent made canonical, or unchanged if that is missing. */
const char *mounts_resolve_parent(const char *path, struct arena *arena);
/* Whether the table has a mount at this path. Looks only at its parent, so the mounted file system may be dead. */
bool mounts_is_mount_point(const char *path);

#endif
