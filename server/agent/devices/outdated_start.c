/* See outdated_start.h. */
#include "outdated_start.h"

#include "device_parts.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/conditions.h"

/* Each start records its version. Release 0.5 did not, but it was the first to record the options of the devices. */
static bool is_outdated(const struct host *host, const char *key)
{
    AUTO(free_memory) char *path = runtime_file(host, key, "start.json");
    json_auto_t *start = json_load_file(path, 0, NULL);
    if (json_object_get(start, "version") != NULL) {
        return false;
    }
    json_auto_t *devices = device_record__read(host, key);
    /* An instance that is stopping has lost that record. Release 0.1 could run without one, and recorded no UUID. */
    return devices != NULL ? json_object_get(devices, "options") == NULL : json_object_get(start, "uuid") == NULL;
}

int outdated_start__admit_devices(const struct host *host, const char *key, struct error *err)
{
    if (!is_outdated(host, key)) {
        return STATUS_OK;
    }
    return error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
                         "The devices cannot change until the instance is restarted, because a release before 0.5 "
                         "started it");
}

void host_check_starts(struct host *host)
{
    AUTO(arena_clear) struct arena arena;
    InstanceStatus **all = NULL;
    size_t count = 0, found = 0;
    arena_init(&arena);
    host_instances(host, &arena, &all, &count);
    struct condition *list = arena_alloc(&arena, (count + 1) * sizeof *list);
    for (size_t i = 0; i < count; i++) {
        AUTO(free_memory) char *key = instances__key(all[i]->project, all[i]->name);
        /* An instance whose state is unknown may be running, and the watchdog may be unable to find it. */
        if (all[i]->status_code != INSTANCE_STOPPED && all[i]->status_code != INSTANCE_STARTING &&
            is_outdated(host, key)) {
            list[found++] = (struct condition){
                .kind = WARNING_OUTDATED_START,
                .object = CONDITION_INSTANCE,
                .project = all[i]->project,
                .name = all[i]->name,
                .cause = "A release before 0.5 started it. Until it is restarted, its devices cannot change, and "
                         "fencing and the freezing of its file systems may fail."};
        }
    }
    conditions_replace(WARNING_OUTDATED_START, false, list, found);
}
