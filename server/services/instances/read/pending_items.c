/* See pending_items.h. */
#include "pending_items.h"

#include "proto/core/cleanup.h"
#include <jansson.h>
#include <string.h>

enum { DIGEST_CHARACTERS = 24 };

size_t pending_names(unsigned parts, const char *names[PENDING_NAMES_MAX])
{
    static const struct {
        enum change_part part;
        const char *name;
    } table[PENDING_NAMES_MAX] = {{CHANGE_LIMITS, "limits"}, {CHANGE_DEVICES, "devices"}, {CHANGE_SIZE, "size"}};
    size_t count = 0;
    for (size_t i = 0; i < PENDING_NAMES_MAX; i++) {
        if ((parts & table[i].part) != 0) {
            names[count++] = table[i].name;
        }
    }
    return count;
}

int pending_items_load(struct sql *sql, int64_t instance, struct arena *arena, struct pending_items *out,
                       struct error *err)
{
    *out = (struct pending_items){0};
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT part, name, generation, wanted, in_effect, error, needs_stop"
                                      " FROM instances_pending_items WHERE instance_id = ?1 ORDER BY part, name",
                                      "i", instance);
    while (sql_next(rows)) {
        out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
        out->items[out->count++] =
            (struct pending_item){.part = (enum change_part)sql_int(rows, 0),
                                  .name = arena_strdup(arena, sql_text(rows, 1)),
                                  .generation = sql_int(rows, 2),
                                  .wanted = arena_strdup(arena, sql_text(rows, 3)),
                                  .in_effect = sql_null(rows, 4) ? NULL : arena_strdup(arena, sql_text(rows, 4)),
                                  .error = arena_strdup(arena, sql_text(rows, 5)),
                                  .needs_stop = sql_int(rows, 6) != 0};
    }
    return sql_done(rows, err);
}

struct pending_item *pending_items_find(const struct pending_items *items, enum change_part part, const char *name)
{
    for (size_t i = 0; i < items->count; i++) {
        if (items->items[i].part == part && str_eq(items->items[i].name, name)) {
            return &items->items[i];
        }
    }
    return NULL;
}

static const char *device_value(const struct device_set *devices, const char *name, struct arena *arena)
{
    const struct device_settings *device = devices_find(devices, name);
    if (device == NULL) {
        return "";
    }
    json_auto_t *options = json_object();
    for (size_t i = 0; i < device->options.count; i++) {
        json_object_set_new(options, device->options.items[i].key, json_string(device->options.items[i].value));
    }
    if (device == root_device(devices)) {
        json_object_del(options, "size");
    }
    AUTO(free_memory) char *text = json_dumps(options, JSON_COMPACT | JSON_SORT_KEYS);
    if (text == NULL) {
        core_oom();
    }
    return arena_strdup(arena, text);
}

const char *pending_value(const struct spec *expanded, enum change_part part, const char *name, struct arena *arena)
{
    const char *value = NULL;
    if (part == CHANGE_DEVICES) {
        value = device_value(&expanded->devices, name, arena);
    } else if (part == CHANGE_LIMITS) {
        value = settings_get(&expanded->config, name);
    } else if (root_device(&expanded->devices) != NULL) {
        value = settings_get(&root_device(&expanded->devices)->options, "size");
    }
    return value != NULL ? value : "";
}

const char *pending_digest(const char *value, struct arena *arena)
{
    char digest[65];
    sha256_hex(value, strlen(value), digest);
    return arena_strndup(arena, digest, DIGEST_CHARACTERS);
}

bool pending_item_is_wanted(const struct pending_item *item, const struct spec *expanded)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return str_eq(item->wanted, pending_digest(pending_value(expanded, item->part, item->name, &arena), &arena));
}

bool pending_item_is_open(const struct pending_item *item, unsigned pending_parts, const struct spec *expanded)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if ((pending_parts & item->part) == 0 || !pending_item_is_wanted(item, expanded)) {
        return false;
    }
    return !str_empty(item->error) || item->in_effect == NULL ||
           !str_eq(item->wanted, pending_digest(item->in_effect, &arena));
}

const char *pending_item_title(const struct pending_item *item, struct arena *arena)
{
    if (item->part == CHANGE_DEVICES) {
        return arena_printf(arena, "device %s", item->name);
    }
    return item->part == CHANGE_SIZE ? "the root disk's size" : item->name;
}

/* ---- the size of the root ---- */

/* A smaller size may not hold the files, and a container's larger one may not fit into the pool. A machine's disk keeps
 * its size in a copy anyway, and may have grown although the change has failed. */
const char *pending_kept_size(const struct instance *instance, const struct spec *expanded)
{
    const bool shrinks = (instance->pending & CHANGE_SHRINK) != 0;
    const struct pending_item *item = pending_items_find(&instance->pending_items, CHANGE_SIZE, CHANGE_SIZE_NAME);
    if (item == NULL) { /* an earlier version has stored the change */
        return shrinks ? "" : NULL;
    }
    if (!pending_item_is_open(item, instance->pending, expanded)) {
        return NULL;
    }
    if (shrinks) {
        return item->in_effect != NULL ? item->in_effect : "";
    }
    return instance->type == INSTANCE_TYPE_CONTAINER && !str_empty(item->error) ? item->in_effect : NULL;
}

struct device_set devices_with_root_size(const struct device_set *devices, const char *size, struct arena *arena)
{
    const struct device_settings *root = root_device(devices);
    if (root == NULL) {
        return *devices;
    }
    struct device_set out = {0};
    for (size_t i = 0; i < devices->count; i++) {
        devices_add(&out, devices->items[i].name, arena)->options = devices->items[i].options;
    }
    struct settings options = {0};
    settings_overlay(&options, &root->options, arena);
    settings_set(&options, "size", size, arena);
    devices_find(&out, root->name)->options = options;
    return out;
}

void pending_set_spec_size(Covey__Internal__V1__InstanceSpec *spec, const char *size, struct arena *arena)
{
    struct device_set devices = {0};
    devices_from_map(&devices, spec->devices, spec->n_devices, arena);
    devices = devices_with_root_size(&devices, size, arena);
    spec->devices = devices_to_map(&devices, &covey__internal__v1__instance_spec__devices_entry__descriptor,
                                   &spec->n_devices, arena);
}

/* The copy outlasts the pending change, so it does not lose its size only because the former one is unknown. */
const struct instance *pending_with_kept_size(const struct instance *instance, struct arena *arena)
{
    const char *size = pending_kept_size(instance, &instance->expanded);
    if (size == NULL || root_device(&instance->expanded.devices) == NULL ||
        (instance->pending_items.count == 0 && instance->pending_error == NULL)) {
        return instance;
    }
    struct instance *kept = arena_memdup(arena, instance, sizeof *instance);
    kept->expanded.devices = devices_with_root_size(&instance->expanded.devices, size, arena);
    kept->own = (struct spec){0};
    spec_overlay(&kept->own, &instance->own, arena);
    const struct device_settings *root = root_device(&kept->expanded.devices);
    devices_add(&kept->own.devices, root->name, arena)->options = root->options;
    return kept;
}
