/* security.protection.start: an instance with this key is not started, whoever asks. Pure. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_POLICY_START_PROTECTION_H
#define COVEY_SERVER_SERVICES_INSTANCES_POLICY_START_PROTECTION_H

#include "server/core/base/settings.h"

#define START_PROTECTION_KEY "security.protection.start"

/* Both take an instance's expanded configuration. */
bool start_protection_is_on(const struct settings *config);
int start_protection_check(const struct settings *config, struct error *err);

#endif
