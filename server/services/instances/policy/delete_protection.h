/* security.protection.delete: the refusal of whatever would delete an instance's data. Pure. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_POLICY_DELETE_PROTECTION_H
#define COVEY_SERVER_SERVICES_INSTANCES_POLICY_DELETE_PROTECTION_H

#include "proto/core/core.h"

/* Fails with this text, and with the command that lifts the protection of the instance. */
int delete_protection_refuse(const char *project, const char *name, const char *text, struct error *err);

#endif
