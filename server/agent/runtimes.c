/* See runtimes.h. */
#include "runtimes.h"

#include "server/agent/lxc/lxc_runtime.h"
#include "server/agent/qemu/qemu_runtime.h"
#include "server/agent/runtime/live_move.h"

const struct runtime *const runtimes[] = {&runtime_lxc, &runtime_qemu, NULL};

/* A type of a later version has no abilities here. */
static const struct runtime *find(enum instance_type type)
{
    static const struct runtime unknown;
    for (size_t i = 0; runtimes[i] != NULL; i++) {
        if (str_eq(runtimes[i]->type, instance_type_name(type))) {
            return runtimes[i];
        }
    }
    return &unknown;
}

bool runtimes_can_save(enum instance_type type)
{
    return find(type)->saving != NULL;
}

bool runtimes_can_move_live(enum instance_type type)
{
    return find(type)->live_move != NULL;
}

const struct runtime_virtualization *runtimes_virtualization(void)
{
    return find(INSTANCE_TYPE_MACHINE)->virtualization;
}

const char *runtimes_find_obstacle(const InstanceSpec *spec, enum mobility use, struct arena *arena)
{
    const struct runtime *runtime = find(instance_type_of(spec->type));
    if (use == MOBILITY_MOVE && runtime->live_move != NULL) {
        return runtime->live_move->find_obstacle(spec, use, arena);
    }
    if (use != MOBILITY_MOVE && runtime->saving != NULL) {
        return runtime->saving->find_obstacle(spec, use, arena);
    }
    return arena_printf(arena, "it is a %s", instance_type_name(instance_type_of(spec->type)));
}
