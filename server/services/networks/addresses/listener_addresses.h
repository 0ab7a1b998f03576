/* Refuses the addresses of forwards, load balancers and NAT proxies that no host can have
 * (server/model/networks/host_addresses.h). Only what `after` has and `before` lacks is checked, so that what earlier
 * versions stored keeps working and can be edited. `before` is NULL for a new object, and `config` is the network's. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_LISTENER_ADDRESSES_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_LISTENER_ADDRESSES_H

#include "covey/v1/network_forward.pb-c.h"
#include "covey/v1/network_load_balancer.pb-c.h"
#include "server/core/base/settings.h"

int listener_addresses_check_forward(const struct settings *config, const Covey__V1__NetworkForward *before,
                                     const Covey__V1__NetworkForward *after, struct error *err);
int listener_addresses_check_balancer(const struct settings *config, const Covey__V1__NetworkLoadBalancer *before,
                                      const Covey__V1__NetworkLoadBalancer *after, struct error *err);
/* Compares a NAT proxy with the networks of the NICs in `devices`. Runs inside a transaction. */
int listener_addresses_check_proxy(struct sql *sql, const struct device_set *devices,
                                   const struct device_settings *before, const struct device_settings *after,
                                   struct error *err);

#endif
