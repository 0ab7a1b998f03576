/* Recognizes the backups of a deleted or renamed project whose name another project has taken. Keys have only the name,
 * so a backup's index records the project's row ID. Backups before version 0.5 lack it, and the IDs of another
 * cluster or epoch prove nothing, so those count as foreign if they are older than the project's name. A project that a
 * restore has created continues the earlier one. */
#ifndef COVEY_SERVER_BACKUPS_EARLIER_PROJECT_H
#define COVEY_SERVER_BACKUPS_EARLIER_PROJECT_H

#include "server/model/backups/catalog_restore.h"
#include "server/services/backups/recover/recover.h"
#include <jansson.h>

/* Returns the ID that a configuration records for a project, or 0. */
int64_t earlier_project_id_in(const json_t *configuration, const char *project);

/* catalog_choose() in the recovery's catalog, without the backups of earlier projects, which it adds to the query's
 * `skipped`. Blocks on the target. */
int earlier_project_choose(const struct recovery *recovery, struct catalog_query *query, struct catalog_choice *out,
                           struct error *err);
/* After the recovery has created its project again: records which one that continues. Blocks. */
int earlier_project_continue(const struct recovery *recovery, struct error *err);

/* For a recovery with its `dependencies`: adds a reservation if the user has named a backup of an earlier project, and
 * clients have access to the present one. Blocks. */
int earlier_project_warn(struct recovery *recovery, struct error *err);

/* Replaces such backups in the choice for a cluster by a note, unless the object was restored from them. Does the same
 * for those of an earlier instance or volume of the name. Blocks. */
void earlier_project_exclude(struct restore_choice *choice, const json_t *configuration, struct arena *arena);

#endif
