/* Settings in memory, messages and rows; see settings.h. */
#include "settings.h"

#include "server/model/device_rules.h"
#include <stdlib.h>
#include <string.h>

/* ---- sorted arrays ---- */

static size_t settings_at(const struct settings *settings, const char *key, bool *found)
{
    size_t low = 0, high = settings->count;
    *found = false;
    while (low < high) {
        size_t middle = (low + high) / 2;
        int order = strcmp(settings->items[middle].key, key);
        if (order == 0) {
            *found = true;
            return middle;
        }
        if (order < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

const char *settings_get(const struct settings *settings, const char *key)
{
    bool found;
    size_t at = settings_at(settings, key, &found);
    return found ? settings->items[at].value : NULL;
}

static void settings_put(struct settings *settings, const char *key, const char *value, struct arena *arena)
{
    bool found;
    size_t at = settings_at(settings, key, &found);
    if (!found) {
        settings->items = arena_grow(arena, settings->items, settings->count, sizeof *settings->items);
        memmove(&settings->items[at + 1], &settings->items[at], (settings->count - at) * sizeof *settings->items);
        settings->items[at].key = arena_strdup(arena, key);
        settings->count++;
    }
    settings->items[at].value = arena_strdup(arena, value);
}

void settings_set(struct settings *settings, const char *key, const char *value, struct arena *arena)
{
    bool found;
    size_t at = settings_at(settings, key, &found);
    if (!str_empty(value)) {
        settings_put(settings, key, value, arena);
    } else if (found) {
        memmove(&settings->items[at], &settings->items[at + 1], (settings->count - at - 1) * sizeof *settings->items);
        settings->count--;
    }
}

bool settings_same(const struct settings *a, const struct settings *b)
{
    bool same = a->count == b->count;
    for (size_t i = 0; i < a->count && same; i++) {
        same = strcmp(a->items[i].key, b->items[i].key) == 0 && strcmp(a->items[i].value, b->items[i].value) == 0;
    }
    return same;
}

bool devices_same(const struct device_set *a, const struct device_set *b)
{
    bool same = a->count == b->count;
    for (size_t i = 0; same && i < a->count; i++) {
        const struct device_settings *device = devices_find(b, a->items[i].name);
        same = device != NULL && settings_same(&a->items[i].options, &device->options);
    }
    return same;
}

/* The index of the first device whose name does not sort before `name`. */
static size_t devices_at(const struct device_set *devices, const char *name)
{
    size_t low = 0, high = devices->count;
    while (low < high) {
        const size_t middle = (low + high) / 2;
        if (strcmp(devices->items[middle].name, name) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

struct device_settings *devices_find(const struct device_set *devices, const char *name)
{
    const size_t at = devices_at(devices, name);
    return at < devices->count && strcmp(devices->items[at].name, name) == 0 ? &devices->items[at] : NULL;
}

struct device_settings *devices_add(struct device_set *devices, const char *name, struct arena *arena)
{
    const size_t at = devices_at(devices, name);
    if (at < devices->count && strcmp(devices->items[at].name, name) == 0) {
        return &devices->items[at];
    }
    devices->items = arena_grow(arena, devices->items, devices->count, sizeof *devices->items);
    memmove(&devices->items[at + 1], &devices->items[at], (devices->count - at) * sizeof *devices->items);
    devices->items[at] = (struct device_settings){.name = arena_strdup(arena, name)};
    devices->count++;
    return &devices->items[at];
}

const struct device_settings *root_device(const struct device_set *devices)
{
    for (size_t i = 0; i < devices->count; i++) {
        const struct settings *options = &devices->items[i].options;
        if (str_eq(settings_get(options, "type"), "disk") && str_eq(settings_get(options, "path"), "/") && settings_get(options, "source") == NULL) {
            return &devices->items[i];
        }
    }
    return NULL;
}

void devices_remove(struct device_set *devices, const char *name)
{
    struct device_settings *device = devices_find(devices, name);
    if (device != NULL) {
        size_t at = (size_t)(device - devices->items);
        memmove(device, device + 1, (devices->count - at - 1) * sizeof *device);
        devices->count--;
    }
}

/* Merges from the end, so that each key moves once however many are inserted before it. */
void settings_overlay(struct settings *to, const struct settings *from, struct arena *arena)
{
    size_t kept = to->count, count = to->count;
    for (size_t i = 0; i < from->count; i++) {
        if (settings_get(to, from->items[i].key) == NULL) {
            to->items = arena_grow(arena, to->items, count++, sizeof *to->items);
        }
    }
    to->count = count;
    for (size_t i = from->count; i-- > 0;) {
        const struct setting *item = &from->items[i];
        while (kept > 0 && strcmp(to->items[kept - 1].key, item->key) > 0) {
            to->items[--count] = to->items[--kept];
        }
        if (kept > 0 && strcmp(to->items[kept - 1].key, item->key) == 0) {
            kept--;
        }
        to->items[--count] = (struct setting){arena_strdup(arena, item->key), arena_strdup(arena, item->value)};
    }
}

bool spec_same(const struct spec *a, const struct spec *b)
{
    return settings_same(&a->config, &b->config) && devices_same(&a->devices, &b->devices);
}

struct settings settings_changed(const struct settings *before, const struct settings *after, struct arena *arena)
{
    struct settings changed = {0};
    for (size_t i = 0; i < after->count; i++) {
        if (!str_eq(settings_get(before, after->items[i].key), after->items[i].value)) {
            changed.items = arena_grow(arena, changed.items, changed.count, sizeof *changed.items);
            changed.items[changed.count++] = after->items[i];
        }
    }
    return changed;
}

struct device_set devices_changed(const struct device_set *before, const struct device_set *after, struct arena *arena)
{
    struct device_set changed = {0};
    for (size_t i = 0; i < after->count; i++) {
        const struct device_settings *old = devices_find(before, after->items[i].name);
        if (old == NULL || !settings_same(&old->options, &after->items[i].options)) {
            changed.items = arena_grow(arena, changed.items, changed.count, sizeof *changed.items);
            changed.items[changed.count++] = after->items[i];
        }
    }
    return changed;
}

void spec_overlay(struct spec *to, const struct spec *from, struct arena *arena)
{
    settings_overlay(&to->config, &from->config, arena);
    for (size_t i = 0; i < from->devices.count; i++) {
        struct device_settings *device = devices_add(&to->devices, from->devices.items[i].name, arena);
        const struct disk_binding binding = from->devices.items[i].binding;
        if (binding.name != NULL) {
            device->binding = (struct disk_binding){binding.volume, arena_strdup(arena, binding.pool), arena_strdup(arena, binding.name)};
        }
        memset(&device->options, 0, sizeof device->options);
        for (size_t k = 0; k < from->devices.items[i].options.count; k++) {
            const struct setting *option = &from->devices.items[i].options.items[k];
            settings_set(&device->options, option->key, option->value, arena);
        }
    }
}

void spec_finish_expansion(struct spec *spec)
{
    for (size_t i = spec->devices.count; i-- > 0;) {
        if (str_eq(settings_get(&spec->devices.items[i].options, "type"), "none")) {
            devices_remove(&spec->devices, spec->devices.items[i].name);
        }
    }
}

/* ---- messages: every generated map entry has this shape ---- */

struct text_entry {
    ProtobufCMessage base;
    char *key, *value;
};
struct device_entry {
    ProtobufCMessage base;
    char *key;
    struct device_message *value;
};
struct device_message { /* covey.v1.Device */
    ProtobufCMessage base;
    size_t n_options;
    struct text_entry **options;
};

struct map_position {
    const char *key;
    size_t index;
};

static int by_key_then_index(const void *a, const void *b)
{
    const struct map_position *x = a, *y = b;
    const int order = strcmp(x->key, y->key);
    return order != 0 ? order : (x->index > y->index) - (x->index < y->index);
}

/* The entries of a map in the order of their keys; of equal keys the last one stays last. Inserting in any other
 * order moves the sorted array each time, which takes quadratic time. */
static struct map_position *map_order(void *entries, size_t count, struct arena *arena)
{
    struct text_entry **map = entries; /* the key is at the same place in every kind of entry */
    struct map_position *order = arena_alloc(arena, (count + 1) * sizeof *order);
    for (size_t i = 0; i < count; i++) {
        order[i] = (struct map_position){map[i]->key, i};
    }
    qsort(order, count, sizeof *order, by_key_then_index);
    return order;
}

int settings_check_count(size_t keys, size_t devices, struct error *err)
{
    if (keys > SETTINGS_MAX) {
        return error_invalid(err, "config", "Too many configuration keys (at most %d)", SETTINGS_MAX);
    }
    if (devices > DEVICES_MAX) {
        return error_invalid(err, "devices", "Too many devices (at most %d)", DEVICES_MAX);
    }
    return STATUS_OK;
}

int spec_check_maps(size_t key_count, void *device_entries, size_t device_count, struct error *err)
{
    struct device_entry **map = device_entries;
    if (settings_check_count(key_count, device_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < device_count; i++) {
        if (map[i]->value != NULL && map[i]->value->n_options > DEVICE_OPTIONS_MAX) {
            return error_invalid(err, "devices",
                                 "Invalid devices: Device validation failed for \"%.64s\": Too many options (at most %d)",
                                 map[i]->key, DEVICE_OPTIONS_MAX);
        }
    }
    return STATUS_OK;
}

void settings_from_map(struct settings *settings, void *entries, size_t count, struct arena *arena)
{
    struct text_entry **map = entries;
    const struct map_position *order = map_order(entries, count, arena);
    for (size_t i = 0; i < count; i++) {
        settings_set(settings, order[i].key, map[order[i].index]->value, arena);
    }
}

void changes_from_map(struct settings *changes, void *entries, size_t count, struct arena *arena)
{
    struct text_entry **map = entries;
    const struct map_position *order = map_order(entries, count, arena);
    for (size_t i = 0; i < count; i++) {
        const char *value = map[order[i].index]->value;
        settings_put(changes, order[i].key, value != NULL ? value : "", arena);
    }
}

bool changes_apply(struct settings *settings, const struct settings *changes, struct arena *arena)
{
    bool changed = false;
    for (size_t i = 0; i < changes->count; i++) {
        const struct setting *change = &changes->items[i];
        changed = changed || !str_eq(settings_get(settings, change->key), change->value);
        settings_set(settings, change->key, change->value, arena);
    }
    return changed;
}

void devices_from_map(struct device_set *devices, void *entries, size_t count, struct arena *arena)
{
    struct device_entry **map = entries;
    const struct map_position *order = map_order(entries, count, arena);
    for (size_t i = 0; i < count; i++) {
        const struct device_message *given = map[order[i].index]->value;
        struct device_settings *device = devices_add(devices, order[i].key, arena);
        memset(&device->options, 0, sizeof device->options);
        if (given != NULL) {
            settings_from_map(&device->options, given->options, given->n_options, arena);
        }
    }
}

void *settings_to_map(const struct settings *settings, const ProtobufCMessageDescriptor *entry, size_t *count, struct arena *arena)
{
    struct text_entry **map = arena_alloc(arena, (settings->count + 1) * sizeof *map);
    covey_assert(entry->sizeof_message == sizeof **map);
    for (size_t i = 0; i < settings->count; i++) {
        map[i] = arena_alloc(arena, sizeof **map);
        entry->message_init(&map[i]->base);
        map[i]->key = (char *)settings->items[i].key;
        map[i]->value = (char *)settings->items[i].value;
    }
    *count = settings->count;
    return map;
}

void *devices_to_map(const struct device_set *devices, const ProtobufCMessageDescriptor *entry, size_t *count, struct arena *arena)
{
    struct device_entry **map = arena_alloc(arena, (devices->count + 1) * sizeof *map);
    const ProtobufCMessageDescriptor *device = protobuf_c_message_descriptor_get_field_by_name(entry, "value")->descriptor;
    const ProtobufCMessageDescriptor *option = protobuf_c_message_descriptor_get_field_by_name(device, "options")->descriptor;
    covey_assert(entry->sizeof_message == sizeof **map && device->sizeof_message == sizeof(struct device_message));
    for (size_t i = 0; i < devices->count; i++) {
        map[i] = arena_alloc(arena, sizeof **map);
        entry->message_init(&map[i]->base);
        map[i]->key = (char *)devices->items[i].name;
        map[i]->value = arena_alloc(arena, sizeof *map[i]->value);
        device->message_init(&map[i]->value->base);
        map[i]->value->options = settings_to_map(&devices->items[i].options, option, &map[i]->value->n_options, arena);
    }
    *count = devices->count;
    return map;
}

/* ---- rows ---- */

static int load_settings(struct sql *sql, const char *query, int64_t id, struct settings *settings, struct arena *arena, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, query, "i", id);
    while (sql_next(s)) {
        settings_set(settings, sql_text(s, 0), sql_text(s, 1), arena);
    }
    return sql_done(s, err);
}

int spec_load(struct sql *sql, const char *noun, int64_t id, struct spec *spec, struct arena *arena, struct error *err)
{
    bool profile = strcmp(noun, "profile") == 0;
    int status = load_settings(sql,
        profile ? "SELECT key, value FROM profiles_config WHERE profile_id = ?1" : "SELECT key, value FROM instances_config WHERE instance_id = ?1", id, &spec->config,
        arena, err);
    if (status != STATUS_OK) {
        return status;
    }
    struct sql_stmt *s = sql_query(sql,
        profile ? "SELECT name, key, value FROM profiles_devices LEFT JOIN profiles_devices_config ON profile_device_id = profiles_devices.id WHERE profile_id = ?1 ORDER BY name"
                : "SELECT name, key, value FROM instances_devices LEFT JOIN instances_devices_config ON instance_device_id = instances_devices.id WHERE instance_id = ?1 ORDER BY name",
        "i", id);
    while (sql_next(s)) {
        struct device_settings *device = devices_add(&spec->devices, sql_text(s, 0), arena);
        if (!sql_null(s, 1)) {
            settings_set(&device->options, sql_text(s, 1), sql_text(s, 2), arena);
        }
    }
    return sql_done(s, err);
}

static bool settings_equal(const struct settings *a, const struct settings *b)
{
    bool equal = a->count == b->count;
    for (size_t i = 0; i < a->count && equal; i++) {
        equal = strcmp(a->items[i].key, b->items[i].key) == 0 && strcmp(a->items[i].value, b->items[i].value) == 0;
    }
    return equal;
}

static int store_config(struct sql *sql, bool profile, int64_t id, const struct settings *old, const struct settings *now, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < old->count && status == STATUS_OK; i++) {
        if (settings_get(now, old->items[i].key) == NULL) {
            status = sql_exec(sql, err, profile ? "DELETE FROM profiles_config WHERE profile_id = ?1 AND key = ?2" : "DELETE FROM instances_config WHERE instance_id = ?1 AND key = ?2",
                "is", id, old->items[i].key);
        }
    }
    for (size_t i = 0; i < now->count && status == STATUS_OK; i++) {
        const char *before = settings_get(old, now->items[i].key);
        if (before == NULL) {
            status = sql_exec(sql, err, profile ? "INSERT INTO profiles_config (profile_id, key, value) VALUES (?1, ?2, ?3)"
                                                : "INSERT INTO instances_config (instance_id, key, value) VALUES (?1, ?2, ?3)",
                "iss", id, now->items[i].key, now->items[i].value);
        } else if (strcmp(before, now->items[i].value) != 0) {
            status = sql_exec(sql, err, profile ? "UPDATE profiles_config SET value = ?3 WHERE profile_id = ?1 AND key = ?2"
                                                : "UPDATE instances_config SET value = ?3 WHERE instance_id = ?1 AND key = ?2",
                "iss", id, now->items[i].key, now->items[i].value);
        }
    }
    return status;
}

static int store_device(struct sql *sql, bool profile, int64_t id, const struct device_settings *device, struct error *err)
{
    int status = sql_exec(sql, err, profile ? "INSERT INTO profiles_devices (profile_id, name) VALUES (?1, ?2)" : "INSERT INTO instances_devices (instance_id, name) VALUES (?1, ?2)",
        "is", id, device->name);
    int64_t row = sql_last_id(sql);
    if (!profile && status == STATUS_OK && settings_get(&device->options, "source") != NULL) {
        /* The disk replaces one whose volume is gone. */
        status = sql_exec(sql, err, "DELETE FROM instances_disks WHERE instance_id = ?1 AND device = ?2 AND storage_volume_id IS NULL", "is", id, device->name);
    }
    for (size_t k = 0; k < device->options.count && status == STATUS_OK; k++) {
        status = sql_exec(sql, err, profile ? "INSERT INTO profiles_devices_config (profile_device_id, key, value) VALUES (?1, ?2, ?3)"
                                            : "INSERT INTO instances_devices_config (instance_device_id, key, value) VALUES (?1, ?2, ?3)",
            "iss", row, device->options.items[k].key, device->options.items[k].value);
    }
    return status;
}

int spec_store(struct sql *sql, const char *noun, int64_t id, const struct spec *spec, struct arena *arena, struct error *err)
{
    struct spec old = {0};
    int status = spec_load(sql, noun, id, &old, arena, err);
    return status == STATUS_OK ? spec_replace(sql, noun, id, &old, spec, err) : status;
}

int spec_replace(struct sql *sql, const char *noun, int64_t id, const struct spec *old, const struct spec *spec, struct error *err)
{
    bool profile = strcmp(noun, "profile") == 0;
    int status = store_config(sql, profile, id, &old->config, &spec->config, err);
    for (size_t i = 0; i < old->devices.count && status == STATUS_OK; i++) {
        const struct device_settings *before = &old->devices.items[i], *now = devices_find(&spec->devices, before->name);
        if (now == NULL || !settings_equal(&before->options, &now->options)) {
            status = sql_exec(sql, err, profile ? "DELETE FROM profiles_devices WHERE profile_id = ?1 AND name = ?2"
                                                : "DELETE FROM instances_devices WHERE instance_id = ?1 AND name = ?2",
                "is", id, before->name);
        }
    }
    for (size_t i = 0; i < spec->devices.count && status == STATUS_OK; i++) {
        const struct device_settings *now = &spec->devices.items[i], *before = devices_find(&old->devices, now->name);
        if (before == NULL || !settings_equal(&before->options, &now->options)) {
            status = store_device(sql, profile, id, now, err);
        }
    }
    return status;
}
