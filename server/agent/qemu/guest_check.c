/* See guest_check.h. */
#include "guest_check.h"

#include "capture.h"
#include "qemu.h"
#include "server/agent/registry/statuses.h"
#include "server/agent/runtime/runtime.h"
#include "server/agent/system/conditions.h"
#include "server/helpers/machine/guest_commands.h"
#include <stdlib.h>

enum { FAULT_BYTES_MAX = 4096 };
enum { STATUS_MS_MAX = 1000, SILENT_MAX = 3 /* supervisors that hang must not delay the doctor for long */ };

/* A file could not report this, because the full disk may also hold the run-time directory. */
static void check_writes(const struct host *host, InstanceStatus *const *instances, size_t count, struct arena *arena)
{
    struct condition *found = arena_alloc(arena, (count + 1) * sizeof *found);
    size_t found_count = 0, silent = 0;
    for (size_t i = 0; i < count; i++) {
        const InstanceStatus *instance = instances[i];
        if (instance->pid <= 0 || instance->init_pid != 0) {
            continue;
        }
        char *key = host_container_name(instance->project, instance->name);
        json_t *status = NULL;
        silent += qemu__call(host, key, json_pack("{s:s}", "command", "status"), -1,
                             silent < SILENT_MAX ? STATUS_MS_MAX : STATUS_MS_MAX / 50, &status,
                             ERROR_IGNORED) == STATUS_DEADLINE_EXCEEDED;
        const char *reason = json_string_value(json_object_get(status, "write_error"));
        if (!str_empty(reason)) {
            found[found_count++] = (struct condition){
                .kind = WARNING_MACHINE_STALLED,
                .object = CONDITION_INSTANCE,
                .project = instance->project,
                .name = instance->name,
                .cause = arena_printf(arena, "The machine is paused until its disk can be written: %s.", reason)};
        }
        json_decref(status);
        free(key);
    }
    conditions_replace(WARNING_MACHINE_STALLED, false, found, found_count);
}

static void check_freezes(const struct host *host, InstanceStatus *const *instances, size_t count, struct arena *arena)
{
    struct condition *found = arena_alloc(arena, (count + 1) * sizeof *found);
    size_t found_count = 0;
    for (size_t i = 0; i < count; i++) {
        const InstanceStatus *instance = instances[i];
        if (instance->pid <= 0 || instance->init_pid != 0) {
            continue;
        }
        char *key = host_container_name(instance->project, instance->name);
        char *path = runtime_file(host, key, CAPTURE_FAULT_FILE);
        struct buf reason = {0};
        if (file_read(path, FAULT_BYTES_MAX, &reason, ERROR_IGNORED) == STATUS_OK && reason.len > 0) {
            found[found_count++] = (struct condition){
                .kind = WARNING_CRASH_CONSISTENT,
                .object = CONDITION_INSTANCE,
                .project = instance->project,
                .name = instance->name,
                .cause = arena_printf(arena, "The last copy of its disks is only crash-consistent: %s.", reason.data)};
        }
        buf_free(&reason);
        free(path);
        free(key);
    }
    conditions_replace(WARNING_CRASH_CONSISTENT, false, found, found_count);
}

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
    check_writes(host, instances, count, &arena);
    check_freezes(host, instances, count, &arena);
    arena_clear(&arena);
}
