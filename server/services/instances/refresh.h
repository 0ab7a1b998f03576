/* Creating with `refresh`: the instance is there already and becomes like the source. */
#ifndef COVEY_SERVER_INSTANCES_REFRESH_H
#define COVEY_SERVER_INSTANCES_REFRESH_H

#include "source.h"

/* *done false, without an error: there is no such instance, so it is to be made as usual. */
int instance_refresh(struct rpc_call *call, const Covey__V1__CreateInstanceRequest *request, bool *done,
                     Covey__V1__Operation **out, struct error *err);
void refresh_register(void);

#endif
