/* The NICs of isolated projects; see docs/design/isolation.md. Members let such a NIC use whatever addresses its
 * settings name, so only covey and administrators may choose those. All functions run inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_ISOLATED_NICS_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_ISOLATED_NICS_H

#include "server/core/base/restrictions.h"
#include "server/services/networks/networks.h"

/* For a tenant's request: refuses the addresses and routes in `devices` that the same NIC has neither in `stored` nor
 * in `inherited`. */
int isolated_nics_check(struct sql *sql, int64_t project, const struct device_set *stored,
                        const struct device_set *inherited, const struct device_set *devices, struct arena *arena,
                        struct error *err);
/* Sets the error for a tenant's value of volatile.NIC.hwaddr. */
int isolated_nics_refuse_mac(const char *key, struct error *err);
/* Warns of each network that the configuration `after` newly grants to an isolated project, and that cannot isolate
 * it. */
int isolated_nics_warn_grants(struct sql *sql, struct rpc_call *call, int64_t project, const struct settings *before,
                              const struct settings *after, struct error *err);

#endif
