/* The refusal of requests for an instance that is being created or deleted. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_READ_UNFINISHED_H
#define COVEY_SERVER_SERVICES_INSTANCES_READ_UNFINISHED_H

#include "server/services/instances/instance.h"

/* Both fail with LXD's text, and name the operation that is in the way. */
int unfinished_refuse(const struct instance *instance, struct error *err);
int unfinished_refuse_row(struct sql *sql, int64_t id, struct error *err);

#endif
