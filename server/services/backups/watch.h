/* What the files of the watch share. */
#ifndef COVEY_SERVER_BACKUPS_WATCH_H
#define COVEY_SERVER_BACKUPS_WATCH_H

#include "inventory.h"
#include "server/core/scheduler/failures.h"

/* ---- watch_results.c ---- */

/* The `work` of an object's failures in failures.h. Their `part` is the target. */
const char *watch_failure_work(enum stored_kind kind);

/* ---- watch_contents.c: on the leader, after inventory_refresh() ---- */

/* Replaces the conditions about backups that are dated in the future, and about objects that have become empty. */
int watch_check_contents(struct arena *arena, struct error *err);

#endif
