/* The configuration and devices that a user gives with an import, which override those of the file. Both functions run
 * in the transaction that plans the instance, and do nothing if creation->overrides is NULL. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_IMPORT_OVERRIDES_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_IMPORT_OVERRIDES_H

#include "create.h"

/* Before the admission: changes creation->own. */
int import_overrides_apply(struct sql *sql, struct creation *creation, struct error *err);
/* After the source has kept its volatile keys: sets or removes the generated MAC addresses. */
int import_overrides_apply_addresses(struct sql *sql, struct creation *creation, struct error *err);

#endif
