/* The values of an nfs pool's keys, and of a volume's existing directory. Pure. */
#ifndef COVEY_SERVER_MODEL_NFS_RULES_H
#define COVEY_SERVER_MODEL_NFS_RULES_H

#include "proto/core/core.h"

#define VOLUME_DIRECTORY_KEY "nfs.directory"
#define NFS_ROOT_PREFIX ".covey-" /* with the pool's name: the directory of the volumes that covey creates */

/* Keys that the leader adds to a pool for the agent. This one is followed by a volume's ID, so that it never applies to
 * a copy that is described with the same pool. Its value is that of VOLUME_DIRECTORY_KEY. */
#define POOL_DIRECTORY_OF "volatile.nfs.directory."
/* The same; its value is the name of an instance on another member that may be writing to the volume, or
 * VOLUME_HIDDEN_USER. */
#define POOL_WRITER_OF "volatile.nfs.writer."
/* The pool is created without its server. */
#define POOL_MOUNT_LATER "volatile.nfs.mount_later"

/* The errors of these state only the rule. */
int nfs_host_check(const char *value, struct error *err);
int nfs_path_check(const char *value, struct error *err);
int nfs_options_check(const char *value, struct error *err);
int nfs_directory_check(const char *value, struct error *err);

/* Splits HOST:/PATH or [ADDRESS]:/PATH, without checking the parts. Returns false for another form. */
bool nfs_source_split(const char *source, struct arena *arena, const char **host, const char **path);

/* Whether the existing `directory` of a pool with this `path` is, or is above, the path of another pool. */
bool nfs_directory_contains(const char *path, const char *directory, const char *other_path);

/* Returns why no volume on NFS can have this key and value, or NULL. */
const char *nfs_volume_key_problem(const char *key, const char *value);
/* The same for the further limits of a volume with an existing directory. */
const char *nfs_directory_key_problem(const char *key, const char *value);

#endif
