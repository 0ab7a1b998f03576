/* A member refuses to start an instance with a key or device option that it does not know, also from a profile. New
 * ones can therefore be set only when all members have been upgraded. Both functions run inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_NEWER_SETTINGS_H
#define COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_NEWER_SETTINGS_H

#include "server/core/base/settings.h"

int newer_settings_check_keys(struct sql *sql, const struct settings *before, const struct settings *after,
                              struct error *err);
int newer_settings_check_options(struct sql *sql, const struct device_set *devices, struct error *err);

#endif
