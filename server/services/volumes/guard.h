/* The guard of server/core/base/data_guard.h, for the content of a custom volume. Inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_VOLUMES_GUARD_H
#define COVEY_SERVER_SERVICES_VOLUMES_GUARD_H

#include "server/core/base/data_guard.h"
#include "volumes.h"

/* Refuses to replace an existing directory, or a volume that a protected instance attaches. The error names that
 * instance only if it is in `project`, the request's; NULL names none. */
int volume_guard_content(struct sql *sql, const struct volume *volume, enum data_loss loss, const char *project,
                         struct error *err);

#endif
