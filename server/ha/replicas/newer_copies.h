/* Names the surviving copies that have more than the replica from which an instance continues. The warning about a
 * failover, the forecast, the advice about a lost member and `covey info` all use these sentences. Each function
 * appends them to *text, each after a space. On the leader, inside transactions. */
#ifndef COVEY_SERVER_REPLICAS_NEWER_COPIES_H
#define COVEY_SERVER_REPLICAS_NEWER_COPIES_H

#include "server/services/backups/inventory.h"
#include "server/services/volumes/backup_places.h"
#include "usability.h"

/* Before a failover to `chosen`: the replicas that would become `-lost` copies, among those on `survivors`. With
 * NULL, all members count. */
int newer_copies_add_replicas(struct sql *sql, const struct instance *instance, const struct replica *chosen,
                              const struct online_members *survivors, struct arena *arena, const char **text,
                              struct error *err);
/* After it: the replicas that have become `-lost` instances later than the instance with the ID `after`. */
int newer_copies_add_lost(struct sql *sql, const struct instance *instance, int64_t after, struct arena *arena,
                          const char **text, struct error *err);
/* Before or after it: the newest backups of the instance and its volumes, if they have changes that `chosen` lacks. */
int newer_copies_add_backup(struct sql *sql, const struct instance *instance, const struct replica_status *chosen,
                            struct arena *arena, const char **text, struct error *err);
/* Only those of the volumes that have backups of their own. */
int newer_copies_add_volume_backups(struct sql *sql, const struct replica_status *chosen, struct arena *arena,
                                    const char **text, struct error *err);

/* Sets *verb to "is" or "may be" if the backup of `volume`, or (0) of the instance, is or may be newer than `chosen`,
 * and otherwise to NULL. */
int newer_copies_compare_backup(struct sql *sql, const struct newest_backup *backup, int64_t volume,
                                const struct replica_status *chosen, struct arena *arena, const char **verb,
                                struct error *err);
/* Whether `one` is newer than `other`. */
int newest_backup_compare(struct sql *sql, struct backup_place_key one, struct backup_place_key other,
                          struct arena *arena, bool *is_newer, struct error *err);
/* Finds the newest backup of an instance or a custom volume with the row `id`. */
int newest_backup_find(struct sql *sql, enum stored_kind kind, int64_t id, struct arena *arena,
                       struct newest_backup *out, struct error *err);

#endif
