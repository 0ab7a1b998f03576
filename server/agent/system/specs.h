/* Short names and accessors for the messages that describe instances, pools and networks. Pure functions. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_SPECS_H
#define COVEY_SERVER_AGENT_SYSTEM_SPECS_H

#include "covey/internal/v1/agent.pb-c.h"
#include "proto/core/core.h"
#include "proto/core/error.h"
#include "server/model/syntax.h"

typedef Covey__Internal__V1__InstanceSpec InstanceSpec;
typedef Covey__Internal__V1__InstanceStatus InstanceStatus;
typedef Covey__Internal__V1__NetworkSpec NetworkSpec;
typedef Covey__Internal__V1__PoolSpec PoolSpec;
typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

struct device;
struct host;

/* A volatile.* key whose value the host has chosen. Both strings are allocated. */
struct volatile_key {
    char *key, *value;
};

/* Returns the value of an instance's configuration key, or NULL if it is absent or empty. */
const char *config__get(const InstanceSpec *spec, const char *key);
bool config__bool(const InstanceSpec *spec, const char *key);
bool config__protects_state(const InstanceSpec *spec); /* security.protection.state, which is on by default */
/* Returns the instance's devices in the form that server/model uses. Those with attached=false are left out, except
 * NICs, which keep their names and PCI ports. */
struct device *config__devices(const InstanceSpec *spec, struct arena *arena, size_t *count);
bool config__is_detached(const struct device *device);
/* Returns the value of a pool's configuration key, or NULL if it is absent or empty. */
const char *pools__key(const PoolSpec *pool, const char *key);
/* Whether `name` is safe as one component of a path: letters, digits, "-", "_" and ".". */
bool host__name_ok(const char *name);
bool host__name_listed(const char *name, char *const *names, size_t count);

#endif
