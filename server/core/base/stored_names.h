/* Values that name another object, although that object can be renamed or deleted meanwhile: grants, limits, tokens and
 * pending peers. They follow a rename and end with a deletion, in the same transaction, so that such a name never comes
 * to mean another object. tests/suites/stored-names accounts for every stored name. All functions run inside a
 * transaction. */
#ifndef COVEY_SERVER_CORE_BASE_STORED_NAMES_H
#define COVEY_SERVER_CORE_BASE_STORED_NAMES_H

#include "storage/sql.h"

/* Call before the row `id` of `table` is renamed, or with a NULL `new_name` before it is deleted. The tables are
 * projects, networks, storage_pools, cluster_groups and nodes.
 *
 * An empty list in a project's restrictions means "all", so the last entry becomes "deleted/NAME" instead of being
 * removed. No object has a slash in its name. */
int stored_names_follow(struct sql *sql, const char *table, int64_t id, const char *new_name, struct error *err);

/* Call after deleting instances or projects. Cleans up what has referred to them by a foreign key. */
int stored_names_sweep(struct sql *sql, struct error *err);
/* At startup: sets the function that does this, which is in a higher layer. */
void stored_names_swept_by(int (*sweep)(struct sql *sql, struct error *err));

/* Fails if a grant or limit of the project had no object when the cluster was upgraded. */
int stored_names_audit(struct sql *sql, int64_t project, struct error *err);

#endif
