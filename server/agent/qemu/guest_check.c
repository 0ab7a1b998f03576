/* See guest_check.h. */
#include "guest_check.h"

#include "server/agent/registry/statuses.h"
#include "server/agent/runtime/runtime.h"
#include "server/agent/system/conditions.h"
#include "server/helpers/machine/guest_commands.h"
#include <stdlib.h>

static json_t *read_faults(const struct host *host, const InstanceStatus *instance)
{
    char *key = host_container_name(instance->project, instance->name);
    char *path = runtime_file(host, key, GUEST_FAULTS_FILE);
    json_t *faults = json_load_file(path, 0, NULL);
    free(path);
    free(key);
    return faults;
}

void host_check_guests(struct host *host)
{
    struct arena arena;
    struct condition *found = NULL;
    InstanceStatus **instances = NULL;
    size_t count = 0, found_count = 0;
    arena_init(&arena);
    host_instances(host, &arena, &instances, &count);
    for (size_t i = 0; i < count; i++) {
        const InstanceStatus *instance = instances[i];
        json_t *faults = instance->pid > 0 && instance->init_pid == 0 ? read_faults(host, instance) : NULL;
        const char *step = NULL;
        const json_t *reason = NULL;
        json_object_foreach(faults, step, reason)
        {
            found = arena_grow(&arena, found, found_count, sizeof *found);
            found[found_count++] =
                (struct condition){.kind = WARNING_GUEST_SETUP,
                                   .object = CONDITION_INSTANCE,
                                   .project = instance->project,
                                   .name = instance->name,
                                   .part = arena_strdup(&arena, step),
                                   .cause = arena_printf(&arena, "The guest's setup has failed (%s): %s", step,
                                                         json_string_value(reason))};
        }
        json_decref(faults);
    }
    conditions_replace(WARNING_GUEST_SETUP, false, found, found_count);
    arena_clear(&arena);
}
