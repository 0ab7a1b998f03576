/* The map from old to new volumes; see bindings.h. */
#include "bindings.h"

#include "volumes.h"

struct volume_ref volume_ref_of(const struct volume *volume)
{
    return (struct volume_ref){volume->id, volume->pool, volume->name};
}

void volume_map_add(struct volume_map *map, struct volume_ref from, struct volume_ref to, struct arena *arena)
{
    map->items = arena_grow(arena, map->items, map->count, sizeof *map->items);
    map->items[map->count++] = (struct volume_mapping){from, to};
}

const struct volume_mapping *volume_map_find(const struct volume_map *map, const struct device_settings *device)
{
    for (size_t i = 0; i < map->count; i++) {
        if (disk_attaches(device, map->items[i].from)) {
            return &map->items[i];
        }
    }
    return NULL;
}

void volume_map_apply(const struct volume_map *map, struct device_set *devices, struct arena *arena)
{
    for (size_t i = 0; i < devices->count; i++) {
        const struct volume_mapping *mapping = volume_map_find(map, &devices->items[i]);
        if (mapping != NULL) {
            disk_redirect(&devices->items[i], mapping->to, arena);
        }
    }
}

void volume_map_apply_expanded(const struct volume_map *map, struct device_set *own, struct device_set *expanded,
                               struct arena *arena)
{
    for (size_t i = 0; i < expanded->count; i++) {
        struct device_settings *device = &expanded->items[i];
        const struct volume_mapping *mapping = volume_map_find(map, device);
        if (mapping == NULL) {
            continue;
        }
        const struct settings former = device->options;
        disk_redirect(device, mapping->to, arena);
        if (devices_find(own, device->name) != NULL || !settings_same(&former, &device->options)) {
            struct device_settings *copy = devices_add(own, device->name, arena);
            copy->options = device->options;
            disk_redirect(copy, mapping->to, arena); /* gives it a list of its own */
        }
    }
}
