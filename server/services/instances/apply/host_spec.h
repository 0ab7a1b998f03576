/* What a change of the expanded configuration means for the instance's host. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_HOST_SPEC_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_HOST_SPEC_H

#include "server/model/instances/change_parts.h"
#include "server/services/instances/instance.h"

enum { APPLY_CALL_MS = 60 * 1000 }; /* for each call that checks or applies changes */

/* Whether hosts must check the change. */
bool change_needs_check(const struct spec *before, const struct spec *after);
/* The parts that a running instance must get (enum change_part). */
unsigned change_parts(const struct spec *before, const struct spec *after);
/* The parts that a stopped one must get. Its next start reads the others. */
unsigned change_parts_when_stopped(const struct spec *before, const struct spec *after);
/* Whether the next start of a container may need another UID/GID map. */
bool change_affects_id_map(const struct spec *before, const struct spec *after);

/* A specification with only these devices and the keys that concern hosts, because cloud-init texts would make a
 * request for many instances too long. It has no pools. */
Covey__Internal__V1__InstanceSpec *host_spec_create(const struct instance *instance, const struct settings *config,
                                                    const struct device_set *devices, struct arena *arena);

#endif
