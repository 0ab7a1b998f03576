/* Volumes that stay reserved for an instance until its host has applied a change. See docs/design/absent-members.md. */
#ifndef COVEY_SERVER_SERVICES_VOLUMES_RESERVED_H
#define COVEY_SERVER_SERVICES_VOLUMES_RESERVED_H

#include "storage/db.h"

struct volume;

/* Appends the instance's reserved volumes of which one of its replicas has a copy, unless the list has them. A failover
 * must take them along, because it deletes the copies that it does not use. Inside a transaction. */
int reserved_volumes_add_replicated(struct sql *sql, int64_t instance, struct arena *arena, struct volume **list,
                                    size_t *count, struct error *err);

#endif
