/* Rehearsals of backups (docs/guide/rehearsals.md), as other code sees them. Each restores into a temporary project, so
 * whatever that project contains is temporary. */
#ifndef COVEY_SERVER_BACKUPS_REHEARSE_H
#define COVEY_SERVER_BACKUPS_REHEARSE_H

#include "server/core/base/settings.h"
#include "server/core/scheduler/timetable.h"

struct instance;

#define BACKUP_REHEARSAL_WORK "backups.rehearsal" /* in struct lasting_failure */

/* ---- rehearse_project.c ---- */
/* Whether this is the temporary project of a rehearsal, which may have been deleted just now. May block. */
int backup_rehearsal_owns(const char *project, bool *temporary, struct error *err);

/* ---- rehearse_isolation.c: pure ---- */
/* Returns the settings of the temporary instance, which has no profiles, from the expanded ones in a backup. */
struct spec backup_rehearsal_isolate(const struct spec *expanded, struct arena *arena);
/* Removes the schedules from the configuration of a temporary volume. */
void backup_rehearsal_isolate_volume(struct settings *config, struct arena *arena);

/* ---- rehearse_schedule.c ---- */
extern struct timetable backup_rehearsal_timetable;
/* Inside a transaction: whether retention must keep the last backup of the instance that has passed a rehearsal. */
int backup_rehearsal_holds(struct sql *sql, const struct instance *instance, struct arena *arena, bool *holds,
                           struct error *err);

/* ---- rehearse_missed.c: on the leader, one call at a time ---- */
/* Reports the scheduled times that have passed without a rehearsal. Blocks. */
int backup_rehearsals_check_missed(struct arena *arena, struct error *err);

/* ---- rehearse.c: at start ---- */
void backup_rehearsals_bind(void);

#endif
