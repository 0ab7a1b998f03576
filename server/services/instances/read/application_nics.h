/* What the host needs to set the addresses of an application's NICs itself. Inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_READ_APPLICATION_NICS_H
#define COVEY_SERVER_SERVICES_INSTANCES_READ_APPLICATION_NICS_H

#include "server/services/instances/instance.h"

/* Completes a specification that has its OVN NICs. Does nothing for other instances than applications. */
int instance_describe_application_nics(struct sql *sql, const struct instance *instance,
                                       Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err);

#endif
