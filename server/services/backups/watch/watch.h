/* What the files of the watch share. */
#ifndef COVEY_SERVER_BACKUPS_WATCH_H
#define COVEY_SERVER_BACKUPS_WATCH_H

#include "server/core/scheduler/failures.h"
#include "server/model/conditions.h"
#include "server/services/backups/backups.h"
#include "server/services/backups/inventory.h"

/* ---- watch.c: on the leader ---- */

/* Runs a round now, after any that is running. Blocks on the targets. */
void watch_run_round(void);
/* Whether the last round has found a schedule that sends the object to its target. Never blocks. */
bool watch_covers(const struct stored_object *object);
/* Returns the members that send such backups to the target, beginning with the leader; 0 if no schedule uses the
 * target. Never blocks. */
size_t watch_senders(const char *target, struct arena *arena, uint64_t **out);
/* Returns the objects whose schedule uses the target, and of which it has had a backup. Only their kinds, IDs and names
 * are set. Never blocks. */
size_t watch_expected(const char *target, struct arena *arena, struct stored_name **out);

/* ---- watch_results.c ---- */

/* The `work` of an object's failures in failures.h. Their `part` is the target. */
const char *watch_failure_work(enum stored_kind kind);

/* ---- watch_contents.c: on the leader, after inventory_refresh() ---- */

/* Replaces the conditions about backups that are dated in the future, and about objects that have become empty. */
int watch_check_contents(struct arena *arena, struct error *err);
/* Makes these the conditions of their kind. */
void watch_publish(enum warning_kind kind, struct condition *found, size_t count);
/* Inside a transaction: sets only `instance` or `volume`, and neither if the object is gone. */
int watch_load_owner(struct sql *sql, const struct stored_object *object, struct arena *arena, struct backup_owner *out,
                     struct error *err);
/* A condition about the owner's backups in a target, without its texts. The target "" means the owner's member. */
struct condition watch_condition_of(enum warning_kind kind, const struct backup_owner *owner, const char *target,
                                    struct arena *arena);

/* ---- watch_keys.c: on the leader ---- */

/* Replaces the conditions about targets that encrypt nothing, although nobody has chosen that. */
void watch_check_keys(struct arena *arena);

/* ---- watch_flaws.c: the same ---- */

/* Replaces the conditions about objects whose last backup is inconsistent or incomplete. */
int watch_check_flaws(struct arena *arena, struct error *err);

#endif
