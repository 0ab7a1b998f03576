/* The configuration and devices that a user gives with an import, which override those of the file. The first two
 * functions run in the transaction that plans the instance, and do nothing if creation->overrides is NULL. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_IMPORT_OVERRIDES_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_IMPORT_OVERRIDES_H

#include "covey/v1/backup.pb-c.h"
#include "create.h"

/* Before the admission: changes creation->own. */
int import_overrides_apply(struct sql *sql, struct creation *creation, struct error *err);
/* After the source has kept its volatile keys: sets or removes the generated MAC addresses. */
int import_overrides_apply_addresses(struct sql *sql, struct creation *creation, struct error *err);

/* What the user has asked for. `overrides` may be NULL. Pure. */
bool import_overrides_have_key(const Covey__V1__ImportOverrides *overrides, const char *key);
bool import_overrides_have_device(const Covey__V1__ImportOverrides *overrides, const char *name);
/* NULL unless the request sets that option of the device. */
const char *import_overrides_option(const Covey__V1__ImportOverrides *overrides, const char *name, const char *option);
/* `options` is a list that is separated by spaces. */
bool import_overrides_have_any_option(const Covey__V1__ImportOverrides *overrides, const char *name,
                                      const char *options);

#endif
