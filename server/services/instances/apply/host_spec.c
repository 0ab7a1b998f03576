/* See host_spec.h. */
#include "host_spec.h"

#include "proto/core/size.h"
#include "server/services/instances/read/pending_items.h"
#include <stdcountof.h>

static const char network_priority[] = "limits.network.priority"; /* it applies to the interfaces */

static bool is_id_map_key(const char *key)
{
    return str_eq(key, "raw.idmap") || str_eq(key, "security.privileged") || str_prefix(key, "security.idmap.");
}

static bool is_host_key(const char *key)
{
    static const char *const others[] = {"linux.kernel_modules", "raw.apparmor", "raw.lxc", "agent.freeze", "image.os"};
    for (size_t i = 0; i < countof(others); i++) {
        if (str_eq(key, others[i])) {
            return true;
        }
    }
    return (str_prefix(key, "limits.") && !str_prefix(key, "limits.kernel.")) || is_id_map_key(key) ||
           str_prefix(key, "healthcheck.") || str_prefix(key, "security.syscalls.intercept.");
}

static bool has_other_value(const struct settings *listed, const struct settings *other, bool (*counts)(const char *))
{
    for (size_t i = 0; i < listed->count; i++) {
        const struct setting *one = &listed->items[i];
        if (counts(one->key) && !str_eq(one->value, settings_get(other, one->key))) {
            return true;
        }
    }
    return false;
}

static bool keys_differ(const struct spec *before, const struct spec *after, bool (*counts)(const char *))
{
    return has_other_value(&before->config, &after->config, counts) ||
           has_other_value(&after->config, &before->config, counts);
}

bool device_is_same(const struct device_settings *a, const struct device_settings *b)
{
    return a != NULL && b != NULL ? settings_same(&a->options, &b->options) : a == b;
}

bool change_needs_check(const struct spec *before, const struct spec *after)
{
    for (size_t i = 0; i < after->devices.count; i++) {
        const struct device_settings *now = &after->devices.items[i], *old = devices_find(&before->devices, now->name);
        if (old == NULL || !settings_same(&old->options, &now->options)) {
            return true;
        }
    }
    return keys_differ(before, after, is_host_key);
}

/* INT64_MAX means that the root has no size. */
static int64_t root_size(const struct spec *expanded)
{
    const struct device_settings *root = root_device(&expanded->devices);
    const char *size = root != NULL ? settings_get(&root->options, "size") : NULL;
    int64_t bytes = 0;
    return size != NULL && size_parse(size, &bytes) == 0 && bytes > 0 ? bytes : INT64_MAX;
}

unsigned change_parts_when_stopped(const struct spec *before, const struct spec *after)
{
    const int64_t former = root_size(before), size = root_size(after);
    if (size == former) {
        return 0;
    }
    return size < former ? CHANGE_SIZE | CHANGE_SHRINK : CHANGE_SIZE;
}

unsigned change_parts(const struct spec *before, const struct spec *after)
{
    unsigned parts = change_parts_when_stopped(before, after);
    if (keys_differ(before, after, is_host_key)) {
        parts |= CHANGE_LIMITS;
    }
    if (!devices_same(&before->devices, &after->devices) ||
        !str_eq(settings_get(&before->config, network_priority), settings_get(&after->config, network_priority))) {
        parts |= CHANGE_DEVICES;
    }
    return parts;
}

bool change_affects_id_map(const struct spec *before, const struct spec *after)
{
    return keys_differ(before, after, is_id_map_key);
}

struct comparison {
    const struct spec *before, *after;
    struct changed_items changed;
    struct arena *arena;
};

static void compare_item(struct comparison *in, enum change_part part, const char *name)
{
    struct changed_items *changed = &in->changed;
    if (!str_eq(pending_value(in->before, part, name, in->arena), pending_value(in->after, part, name, in->arena))) {
        changed->items = arena_grow(in->arena, changed->items, changed->count, sizeof *changed->items);
        changed->items[changed->count++] = (struct changed_item){part, name};
    }
}

/* Compares the keys and devices of `listed`, except for those that `done` has too. */
static void compare_listed(struct comparison *in, const struct spec *listed, const struct spec *done)
{
    for (size_t i = 0; i < listed->config.count; i++) {
        const char *key = listed->config.items[i].key;
        if (is_host_key(key) && settings_get(&done->config, key) == NULL) {
            compare_item(in, CHANGE_LIMITS, key);
        }
    }
    for (size_t i = 0; i < listed->devices.count; i++) {
        const char *name = listed->devices.items[i].name;
        if (devices_find(&done->devices, name) == NULL &&
            !device_is_same(devices_find(&in->before->devices, name), devices_find(&in->after->devices, name))) {
            compare_item(in, CHANGE_DEVICES, name);
        }
    }
}

struct changed_items change_items(const struct spec *before, const struct spec *after, struct arena *arena)
{
    struct comparison in = {.before = before, .after = after, .arena = arena};
    compare_listed(&in, before, &(const struct spec){0});
    compare_listed(&in, after, before);
    compare_item(&in, CHANGE_SIZE, CHANGE_SIZE_NAME);
    return in.changed;
}

static void add_name(char ***names, size_t *count, const char *name, struct arena *arena)
{
    *names = (char **)arena_grow(arena, (void *)*names, *count, sizeof **names);
    (*names)[(*count)++] = (char *)name;
}

Covey__Internal__V1__ChangedItems *change_items_message(const struct spec *before, const struct spec *after,
                                                        struct arena *arena)
{
    const struct changed_items changed = change_items(before, after, arena);
    Covey__Internal__V1__ChangedItems *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__changed_items__init(out);
    for (size_t i = 0; i < changed.count; i++) {
        if (changed.items[i].part == CHANGE_LIMITS) {
            add_name(&out->keys, &out->n_keys, changed.items[i].name, arena);
        } else if (changed.items[i].part == CHANGE_DEVICES) {
            add_name(&out->devices, &out->n_devices, changed.items[i].name, arena);
        }
    }
    return out;
}

Covey__Internal__V1__InstanceSpec *host_spec_create(const struct instance *instance, const struct settings *config,
                                                    const struct device_set *devices, struct arena *arena)
{
    Covey__Internal__V1__InstanceSpec *spec = arena_alloc(arena, sizeof *spec);
    struct settings kept = {0};
    covey__internal__v1__instance_spec__init(spec);
    for (size_t i = 0; i < config->count; i++) {
        if (is_host_key(config->items[i].key)) {
            settings_set(&kept, config->items[i].key, config->items[i].value, arena);
        }
    }
    spec->project = (char *)instance->project;
    spec->name = (char *)instance->name;
    spec->type = (char *)instance_type_name(instance->type);
    spec->uuid = (char *)instance_uuid(instance);
    if (instance->volume != NULL) {
        spec->volume = *instance->volume != '\0' ? (char *)instance->volume : spec->uuid;
    }
    spec->config =
        settings_to_map(&kept, &covey__internal__v1__instance_spec__config_entry__descriptor, &spec->n_config, arena);
    spec->devices = devices_to_map(devices, &covey__internal__v1__instance_spec__devices_entry__descriptor,
                                   &spec->n_devices, arena);
    return spec;
}
