/* What a change of the expanded configuration means for the instance's host. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_HOST_SPEC_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_HOST_SPEC_H

#include "covey/internal/v1/change.pb-c.h"
#include "server/model/instances/change_parts.h"
#include "server/services/instances/instance.h"

enum { APPLY_CALL_MS = 60 * 1000 }; /* for each call that checks or applies changes */

/* Either may be NULL. */
bool device_is_same(const struct device_settings *a, const struct device_settings *b);
/* Whether hosts must check the change. */
bool change_needs_check(const struct spec *before, const struct spec *after);
/* The parts that a running instance must get (enum change_part). */
unsigned change_parts(const struct spec *before, const struct spec *after);
/* The parts that a stopped one must get. Its next start reads the others. */
unsigned change_parts_when_stopped(const struct spec *before, const struct spec *after);
/* Whether the next start of a container may need another UID/GID map. */
bool change_affects_id_map(const struct spec *before, const struct spec *after);

struct changed_items {
    struct changed_item {
        enum change_part part;
        const char *name; /* as in struct pending_item */
    } * items;
    size_t count;
};
/* The single keys, devices and the size that differ. */
struct changed_items change_items(const struct spec *before, const struct spec *after, struct arena *arena);
/* The same for a host. */
Covey__Internal__V1__ChangedItems *change_items_message(const struct spec *before, const struct spec *after,
                                                        struct arena *arena);

/* A specification with only these devices and the keys that concern hosts, because cloud-init texts would make a
 * request for many instances too long. It has no pools. */
Covey__Internal__V1__InstanceSpec *host_spec_create(const struct instance *instance, const struct settings *config,
                                                    const struct device_set *devices, struct arena *arena);

#endif
