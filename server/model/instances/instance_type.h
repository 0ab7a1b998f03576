/* The types of instances and images. Each has one runtime (server/agent/runtime). Pure. */
#ifndef COVEY_SERVER_MODEL_INSTANCE_TYPE_H
#define COVEY_SERVER_MODEL_INSTANCE_TYPE_H

#include <stdint.h>
#include <string.h>

/* These numbers are stored in instances.type and images.type, and never change. */
enum instance_type { INSTANCE_TYPE_CONTAINER = 0, INSTANCE_TYPE_MACHINE = 1 };

#define INSTANCE_TYPE_NAMES "container virtual-machine"

/* What a machine has without limits.cpu, limits.memory and a size of its root disk. */
#define MACHINE_DEFAULT_CPUS 1
#define MACHINE_DEFAULT_MEMORY_BYTES (INT64_C(1) << 30)
#define MACHINE_DEFAULT_DISK_BYTES (INT64_C(10) << 30)

/* Returns the name in the API and in InstanceSpec.type. No agent accepts that of an unknown number. */
static inline const char *instance_type_name(enum instance_type type)
{
    return type == INSTANCE_TYPE_CONTAINER ? "container"
           : type == INSTANCE_TYPE_MACHINE ? "virtual-machine"
                                           : "unknown";
}

/* Accepts NULL. */
static inline bool instance_type_is_machine(const char *name)
{
    return name != NULL && strcmp(name, "virtual-machine") == 0;
}

/* The type of a name that instance_type_valid() accepts. */
static inline enum instance_type instance_type_of(const char *name)
{
    return instance_type_is_machine(name) ? INSTANCE_TYPE_MACHINE : INSTANCE_TYPE_CONTAINER;
}

/* NULL and "" are valid, and mean a container. */
static inline bool instance_type_valid(const char *name)
{
    return name == NULL || name[0] == '\0' || strcmp(name, instance_type_name(instance_type_of(name))) == 0;
}

#endif
