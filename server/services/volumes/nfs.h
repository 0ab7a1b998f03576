/* The rules for custom volumes in nfs pools, and for those among them that have an existing directory. Functions with
 * `sql` run inside a transaction. */
#ifndef COVEY_SERVER_VOLUMES_NFS_H
#define COVEY_SERVER_VOLUMES_NFS_H

#include "volumes.h"

struct volume_admission;

/* Whether the volume shows an existing directory, which covey must never delete, replace or give other owners. */
bool volume_has_directory(const struct volume *volume);
/* Turns the keys of such a volume into those of its copy, which has a directory of its own and is backed up. */
void volume_leave_directory(struct settings *config, struct arena *arena);
/* Whether the owners of its files are never changed. */
bool volume_is_unmapped(const struct volume *volume);

/* A part of volume_admit(). `driver` is that of the volume's next pool. */
int volume_admit_nfs(struct sql *sql, const struct volume_admission *in, const char *driver, struct error *err);
/* Refuses to replace the contents of a volume with an existing directory. */
int volume_check_replaceable(const struct volume *volume, struct error *err);
/* Adds what the agent must know about a volume of an nfs pool to its specification. */
int volume_describe_nfs(struct sql *sql, const struct volume *volume, Covey__Internal__V1__VolumeSpec *spec,
                        struct arena *arena, struct error *err);

/* Rewrites the error of a forced stop that has timed out, if the instance has a volume on NFS. */
void volumes_explain_stuck_stop(const Covey__Internal__V1__InstanceSpec *spec, struct error *err);

#endif
