/* The forecast for one instance. */
#ifndef COVEY_SERVER_FORECAST_SINGLE_H
#define COVEY_SERVER_FORECAST_SINGLE_H

#include "covey/v1/forecast.pb-c.h"
#include "server/services/instances/instance.h"

/* On the leader of a cluster: what would happen to the instance if its member died now. Between equally suitable
 * members, `target` may differ from that in the forecast for the whole member. Blocks. *out lives in `arena`. */
int forecast_instance(const struct instance *instance, struct arena *arena, const Covey__V1__InstanceForecast **out,
                      struct error *err);

#endif
