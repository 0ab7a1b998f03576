/* See disk_users.h. A start never waits for a copy, because the machine matters more. */
#include "disk_users.h"

#include "server/agent/devices/devices.h"
#include "server/agent/registry/registry.h"
#include "server/agent/registry/statuses.h"
#include "server/agent/storage/quiesce.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/system/conditions.h"
#include <stdlib.h>
#include <sys/stat.h>

struct paused_read {
    struct host *host;
    const VolumeSpec *volume;
    int (*use)(void *ud, const char *path, struct error *err);
    void *ud;
};

bool disk_users__can_write(const VolumeSpec *volume)
{
    return volume->block && !volume->iso && volume->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM;
}

static bool can_write_to(const struct host *host, const InstanceStatus *instance, const char *source)
{
    char *key = instances__key(instance->project, instance->name);
    json_t *parts = instances__alive((int)instance->status_code) ? devices__recorded(host, key, "now") : NULL;
    bool found = false;
    for (size_t i = 0; i < json_array_size(parts) && !found; i++) {
        const json_t *part = json_array_get(parts, i);
        found = disks__part_uses(part, source) && !json_is_true(json_object_get(part, "readonly"));
    }
    json_decref(parts);
    free(key);
    return found;
}

size_t disk_users__list(struct host *host, const char *path, struct arena *arena, const InstanceSpec ***out)
{
    const char *source = arena_printf(arena, "%s/rootfs", path);
    InstanceStatus **list = NULL;
    size_t count = 0, found = 0;
    *out = NULL;
    host_instances(host, arena, &list, &count);
    for (size_t i = 0; i < count; i++) {
        if (can_write_to(host, list[i], source)) {
            InstanceSpec *writer = arena_alloc(arena, sizeof *writer);
            covey__internal__v1__instance_spec__init(writer);
            writer->project = list[i]->project;
            writer->name = list[i]->name;
            *out = arena_grow(arena, *out, found, sizeof(void *));
            (*out)[found++] = writer;
        }
    }
    return found;
}

const InstanceSpec *disk_users__find_writer(struct host *host, const VolumeSpec *volume, const char *path,
                                            struct arena *arena)
{
    const InstanceSpec **writers = NULL;
    return disk_users__can_write(volume) && disk_users__list(host, path, arena, &writers) > 0 ? writers[0] : NULL;
}

static struct timespec modified_at(const char *disk)
{
    struct stat st = {0};
    return lstat(disk, &st) == 0 ? st.st_mtim : (struct timespec){0}; /* the reader reports a missing disk */
}

static int use_unchanged(const struct paused_read *read, const char *path, struct arena *arena, struct error *err)
{
    const char *disk = arena_printf(arena, "%s/" VOLUME_DISK, path);
    const struct timespec before = modified_at(disk);
    if (read->use(read->ud, path, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct timespec after = modified_at(disk);
    if (before.tv_sec != after.tv_sec || before.tv_nsec != after.tv_nsec) {
        return error_set(err, STATUS_UNAVAILABLE,
                         "A machine began to use the block volume while it was being copied: try again");
    }
    return STATUS_OK;
}

static int use_paused(void *ud, const char *path, struct error *err)
{
    const struct paused_read *read = ud;
    if (!disk_users__can_write(read->volume)) {
        return read->use(read->ud, path, err);
    }
    struct arena arena;
    struct quiesce quiesce = {0};
    arena_init(&arena);
    const InstanceSpec *writer = disk_users__find_writer(read->host, read->volume, path, &arena);
    const struct host_job_request request = {.kind = HOST_JOB_COPY, .spec = writer};
    int status = writer != NULL ? quiesce__begin_paused(read->host, request, &quiesce, err) : STATUS_OK;
    if (status == STATUS_OK) {
        status = use_unchanged(read, path, &arena, err);
    }
    quiesce__end(&quiesce);
    arena_clear(&arena);
    return status;
}

int disk_users__pause_for(struct host *host, const VolumeSpec *volume, const char *path,
                          int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err)
{
    return use_paused(&(struct paused_read){host, volume, use, ud}, path, err);
}

int disk_users__read(struct host *host, const VolumeSpec *volume,
                     int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err)
{
    return volumes__read(host, volume, use_paused, &(struct paused_read){host, volume, use, ud}, err);
}

void disk_users__report_long_pause(const InstanceSpec *machine, const char *pool, bool lasts)
{
    char *key = instances__key(machine->project, machine->name);
    char *cause = xasprintf("The storage pool %s has no space for a temporary copy of the machine %s in project %s, "
                            "which is therefore paused for the whole of each replica update or copy.",
                            pool, machine->name, machine->project);
    const struct condition condition = {
        .kind = WARNING_POOL_FULL, .object = CONDITION_POOL, .name = pool, .part = key, .cause = cause};
    if (lasts) {
        log_warn("volume.copy", "instance=%s text=\"%s\"", key, cause);
        condition_set(&condition);
    } else {
        condition_clear(&condition);
    }
    free(cause);
    free(key);
}
