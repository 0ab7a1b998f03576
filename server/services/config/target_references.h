/* Keeps each stored reference with the backup target that it has meant. Targets are keys of the server, and objects
 * name them in keys of their own, so no foreign key can do that. These run inside a transaction. */
#ifndef COVEY_SERVER_CONFIG_TARGET_REFERENCES_H
#define COVEY_SERVER_CONFIG_TARGET_REFERENCES_H

#include "server/model/backups/target_reference.h"
#include "storage/db.h"

/* The target of schedules that name none: the only complete one. NULL if there is none, or if there are several. */
int target_find_only(struct sql *sql, struct arena *arena, const char **name, struct error *err);

/* Queries for the IDs of the objects whose schedules rely on that. A key on a profile must not override that of another
 * profile, so the instances of such a profile count instead. */
#define TARGET_IMPLIED_PROFILES                                                                                        \
    "SELECT profile_id FROM profiles_config s WHERE key = 'backups.schedule' AND value <> '@never'"                    \
    " AND NOT EXISTS (SELECT 1 FROM profiles_config WHERE profile_id = s.profile_id AND key = '" TARGET_KEY "')"       \
    " AND NOT EXISTS (SELECT 1 FROM instances_profiles a JOIN instances_profiles b USING (instance_id)"                \
    "  JOIN profiles_config t ON t.profile_id = b.profile_id AND t.key = '" TARGET_KEY "'"                             \
    "  WHERE a.profile_id = s.profile_id)"
#define TARGET_NAMING_INSTANCES                                                                                        \
    "SELECT instance_id FROM instances_config WHERE key = '" TARGET_KEY "' UNION SELECT instance_id"                   \
    " FROM instances_profiles JOIN profiles_config USING (profile_id) WHERE key = '" TARGET_KEY "'"
#define TARGET_IMPLIED_INSTANCES                                                                                       \
    "SELECT instance_id FROM instances_config WHERE key = 'backups.schedule' UNION SELECT instance_id"                 \
    " FROM instances_profiles JOIN profiles_config USING (profile_id) WHERE key = 'backups.schedule'"                  \
    " AND value <> '@never'"                                                                                           \
    " EXCEPT SELECT instance_id FROM instances_config WHERE key = 'backups.schedule' AND value = '@never'"             \
    " EXCEPT SELECT instance_id FROM instances_profiles WHERE profile_id IN (" TARGET_IMPLIED_PROFILES ")"             \
    " EXCEPT SELECT instance_id FROM (" TARGET_NAMING_INSTANCES ")"
#define TARGET_IMPLIED_VOLUMES                                                                                         \
    "SELECT storage_volume_id FROM storage_volumes_config WHERE key = 'backups.schedule' AND value <> '@never'"        \
    " EXCEPT SELECT storage_volume_id FROM storage_volumes_config WHERE key = '" TARGET_KEY "'"                        \
    " EXCEPT SELECT storage_volume_id FROM instances_disks WHERE instance_id IN (" TARGET_NAMING_INSTANCES ")"

/* For a target that stops being the only one: gives those objects a key with its name. */
int target_references_pin(struct sql *sql, const char *name, struct error *err);
/* For a target that is gone: appends TARGET_REMOVED_SUFFIX to each reference, also in snapshots. */
int target_references_end(struct sql *sql, const char *name, struct arena *arena, struct error *err);

#endif
