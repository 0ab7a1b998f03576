/* Loads the instance of a reconciler's pass. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_READ_PASS_INSTANCE_H
#define COVEY_SERVER_SERVICES_INSTANCES_READ_PASS_INSTANCE_H

#include "server/core/scheduler/reconcile.h"
#include "server/services/instances/instance.h"

struct pass_instance { /* lives in the pass's arena */
    struct instance *instance;
    Covey__Internal__V1__InstanceSpec *spec;
};

/* Inside a transaction. Also names the instance in `pass`. NOT_FOUND if the instance has been deleted. */
int pass_instance_load(struct sql *sql, struct pass *pass, struct pass_instance *out, struct error *err);
/* The same in a linearizable read of its own. Blocks. */
int pass_instance_find(struct pass *pass, struct pass_instance *out, struct error *err);

#endif
