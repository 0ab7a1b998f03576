/* The guard of server/core/base/data_guard.h, for the content of a custom volume. */
#ifndef COVEY_SERVER_SERVICES_VOLUMES_GUARD_H
#define COVEY_SERVER_SERVICES_VOLUMES_GUARD_H

#include "server/core/base/data_guard.h"
#include "volumes.h"

/* Inside a transaction: refuses to replace an existing directory, or a volume that a protected instance attaches. The
 * error names that instance only if it is in `project`, the request's; NULL names none. */
int volume_guard_content(struct sql *sql, const struct volume *volume, enum data_loss loss, const char *project,
                         struct error *err);

/* Refuses to discard the volume's copies in replicas while one may have writes that the volume's member lacks. The
 * error names an instance only if it is in `project`. Blocks. */
typedef int volume_replicas_guard(int64_t volume, const char *project, struct arena *arena, struct error *err);
volume_replicas_guard volume_guard_replicas;
/* At startup: server/ha/replicas supplies that check. */
void volume_guard_replicas_with(volume_replicas_guard *guard);

#endif
