/* What the devices of an instance need from its host, and which of them tie it to that host. Pure. */
#ifndef COVEY_SERVER_PLACEMENT_NEEDS_H
#define COVEY_SERVER_PLACEMENT_NEEDS_H

#include "server/core/base/settings.h"
#include "server/model/devices/host_facts.h"
#include "server/model/instances/instance_type.h"

/* A source without which a device does not start. */
struct need {
    const char *device; /* or the configuration key, such as "limits.cpu" */
    enum source_kind kind;
    const char *name;    /* NULL for the parent of a network, which each member has for itself */
    uint32_t traits;     /* that the source must have */
    uint32_t obstacles;  /* the traits that it must not have */
    const char *network; /* the managed network of a NIC, or NULL */
    int64_t network_id;  /* set by placement_load(), like `managed` */
    bool managed;   /* covey creates the interface or shares the pool, so it counts as present until known otherwise */
    bool has_vlans; /* the NIC has the option vlan or vlan.tagged */
    bool writes;    /* the instance's data would be written to the pool */
};

struct needs {
    struct need *items;
    size_t count;
};

/* `devices` are expanded. The result borrows their text. */
struct needs needs_of_devices(const struct device_set *devices, enum instance_type type, struct arena *arena);
/* The same, with the needs of the expanded configuration, such as pinned CPUs. `config` may be NULL. */
struct needs needs_of_instance(const struct settings *config, const struct device_set *devices, enum instance_type type,
                               struct arena *arena);
/* Whether both need the same sources. The names of the devices do not count. */
bool needs_equal(const struct needs *a, const struct needs *b);
/* Whether a NIC names an interface of the host, instead of a managed network. */
bool need_is_host_parent(const struct need *need);

/* Whether a member other than its own must not get the instance unasked, because a source of the same name there is
 * another one. `remote_pools` has the pools that all members see, each between spaces. */
bool device_pins(const struct device_settings *device, const char *remote_pools);
/* Returns the first such device, or NULL. */
const struct device_settings *devices_find_pin(const struct device_set *devices, const char *remote_pools);

/* Whether this file has rules for the type of device. */
bool needs_know_type(const char *type);

#endif
