/* The volatile keys that a host chooses when it starts an instance, or receives a running one. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_STARTED_KEYS_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_STARTED_KEYS_H

#include "server/services/instances/instance.h"

/* Inside a write. Other keys, and keys or values that are too long, are ignored. */
int instance_store_started_keys(struct sql *sql, int64_t id, const Covey__Internal__V1__StartInstanceResponse *started,
                                struct error *err);

#endif
