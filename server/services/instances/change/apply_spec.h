/* The part of a changed configuration that a host validates and applies. On the leader. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CHANGE_APPLY_SPEC_H
#define COVEY_SERVER_SERVICES_INSTANCES_CHANGE_APPLY_SPEC_H

#include "server/services/instances/instance.h"

/* Omits all other keys, because cloud-init texts would make a request for many instances too long. Includes only the
 * devices that differ from `known`, or none if that is NULL: a source that has disappeared must not block other
 * changes. */
Covey__Internal__V1__InstanceSpec *apply_spec_create(const struct instance *instance, const struct device_set *known,
                                                     const struct spec *expanded, struct arena *arena);

/* A host needs the pools to resize a root disk and to validate volumes and TPMs, and the OVN networks to validate
 * NICs. The list collects such specifications, so that one read completes them all. */
struct pool_user_list {
    struct arena *arena;
    struct pool_user *items;
    size_t count;
};
/* The list borrows its arguments. */
void apply_spec_note_pool_user(struct pool_user_list *list, const struct instance *instance,
                               const struct spec *expanded, Covey__Internal__V1__InstanceSpec *spec);
/* Blocks. */
int apply_spec_load_pools(struct pool_user_list *list, struct error *err);

#endif
