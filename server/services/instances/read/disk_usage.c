/* See disk_usage.h. */
#include "disk_usage.h"

#include <string.h>

#define ROOT_KEY "root"

struct root_usage disk_usage_of_root(const struct instance *instance, struct arena *arena)
{
    const struct device_settings *device = root_device(&instance->expanded.devices);
    const char *id = !str_empty(instance->volume) ? instance->volume : instance_uuid(instance);
    return (struct root_usage){
        .size = {.member = instance->member,
                 .id = arena_strdup(arena, id),
                 .is_disk = instance->type == INSTANCE_TYPE_MACHINE,
                 .bytes = -1},
        .device = device != NULL && !str_eq(device->name, ROOT_KEY) ? arena_strdup(arena, device->name) : NULL};
}

static void show_disk(Covey__V1__InstanceState *state, const char *device, const struct wanted_size *size,
                      struct arena *arena)
{
    for (size_t i = 0; i < state->n_disk; i++) {
        if (str_eq(state->disk[i]->key, device)) {
            return;
        }
    }
    if (size->bytes < 0) {
        return;
    }
    Covey__V1__DiskState disk = COVEY__V1__DISK_STATE__INIT;
    Covey__V1__InstanceState__DiskEntry entry = COVEY__V1__INSTANCE_STATE__DISK_ENTRY__INIT;
    Covey__V1__InstanceState__DiskEntry **entries = arena_alloc(arena, (state->n_disk + 1) * sizeof(void *));
    disk.usage = size->bytes;
    disk.age_seconds = size->age_s;
    entry.key = (char *)device;
    entry.value = arena_memdup(arena, &disk, sizeof disk);
    for (size_t i = 0; i < state->n_disk; i++) {
        entries[i] = state->disk[i];
    }
    entries[state->n_disk++] = arena_memdup(arena, &entry, sizeof entry);
    state->disk = entries;
}

void disk_usage_show_root(Covey__V1__InstanceState *state, const struct root_usage *root, struct arena *arena)
{
    show_disk(state, ROOT_KEY, &root->size, arena);
    if (root->device != NULL) {
        show_disk(state, root->device, &root->size, arena);
    }
}

/* The member reports the root itself if its file system counts it. */
void disk_usage_complete(Covey__V1__InstanceState *state, const struct instance *instance,
                         const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena)
{
    const bool has_root = state->n_disk > 0 && state->disk[0]->value != NULL;
    struct root_usage root = disk_usage_of_root(instance, arena);
    struct wanted_size *sizes = arena_alloc(arena, (spec->n_volumes + 1) * sizeof *sizes);
    for (size_t i = 0; i < spec->n_volumes; i++) {
        const Covey__Internal__V1__VolumeSpec *volume = spec->volumes[i]->volume;
        if (volume != NULL) {
            sizes[i] = (struct wanted_size){.member = instance->member, .id = volume->id, .is_disk = volume->block};
        }
    }
    sizes[spec->n_volumes] = root.size;
    pool_sizes_ask(sizes, spec->n_volumes + (has_root ? 0 : 1), SIZES_CURRENT, arena);
    root.size = has_root ? (struct wanted_size){.bytes = state->disk[0]->value->usage} : sizes[spec->n_volumes];
    disk_usage_show_root(state, &root, arena);
    for (size_t i = 0; i < spec->n_volumes; i++) {
        show_disk(state, spec->volumes[i]->device, &sizes[i], arena);
    }
}
