/* Projects that share an OVN network also share its DNS names. When an instance gives up its name there, the name stays
 * reserved for its project for a while, so that a tenant of another project can neither receive the traffic for that
 * name nor prevent the instance's replacement. Administrators may assign any name. All functions run inside a
 * transaction. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_FORMER_NAMES_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_FORMER_NAMES_H

#include "server/core/base/settings.h"

enum {
    FORMER_NAME_S = 30 * 24 * 3600,
    FORMER_NAMES_MAX = 1000, /* of one project in one network; the oldest give way */
};

/* Call when an instance with these expanded devices is deleted, or gets another name. */
int former_names_reserve(struct sql *sql, int64_t project, const char *name, const struct device_set *devices,
                         struct error *err);
/* Refuses a tenant's instance a name that is reserved for another project. `before` are the devices with which the
 * instance already has this name, or NULL. */
int former_names_check(struct sql *sql, int64_t project, const char *name, const struct device_set *before,
                       const struct device_set *devices, struct error *err);

#endif
