/* The lineages of instances (server/model/storage/lineage.h). An instance's lineage covers the custom volumes that are
 * replicated with it. These functions run inside transactions, and allocate in the given arena. */
#ifndef COVEY_SERVER_VOLUMES_LINEAGES_H
#define COVEY_SERVER_VOLUMES_LINEAGES_H

#include "server/model/storage/lineage.h"
#include "storage/db.h"

int lineage_load(struct sql *sql, int64_t instance, struct arena *arena, const char **out, struct error *err);
/* Sets *out to the lineage of a copy that is taken after this write. It descends from all earlier copies. */
int lineage_take(struct sql *sql, int64_t instance, struct arena *arena, const char **out, struct error *err);
/* The instance continues from a copy with the lineage `from`, in a new history. An instance that has replicas needs
 * server/ha/replicas/lost_replicas.h instead. */
int lineage_continue(struct sql *sql, int64_t instance, const char *from, struct arena *arena, struct error *err);
/* The new instance `heir` takes over the volumes of `instance`. */
int lineage_inherit(struct sql *sql, int64_t instance, int64_t heir, struct error *err);

#endif
