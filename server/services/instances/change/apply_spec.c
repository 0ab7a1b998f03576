/* See apply_spec.h. */
#include "apply_spec.h"

#include "apply.h"
#include "server/services/instances/read/ovn_nics.h"
#include "server/services/volumes/devices.h"
#include <string.h>

static bool host_key(const char *key)
{
    static const char *const others[] = {"linux.kernel_modules", "raw.apparmor", "raw.lxc", "raw.idmap",
                                         "security.privileged",  "agent.freeze"};
    for (size_t i = 0; i < sizeof others / sizeof *others; i++) {
        if (strcmp(key, others[i]) == 0) {
            return true;
        }
    }
    return (str_prefix(key, "limits.") && !str_prefix(key, "limits.kernel.")) || str_prefix(key, "security.idmap.") ||
           str_prefix(key, "healthcheck.") || str_prefix(key, "security.syscalls.intercept.");
}

static bool keys_differ(const struct settings *a, const struct settings *b)
{
    for (size_t i = 0; i < a->count; i++) {
        if (host_key(a->items[i].key) && !str_eq(a->items[i].value, settings_get(b, a->items[i].key))) {
            return true;
        }
    }
    return false;
}

bool apply_needed(const struct spec *before, const struct spec *after)
{
    for (size_t i = 0; i < after->devices.count; i++) {
        const struct device_settings *now = &after->devices.items[i], *old = devices_find(&before->devices, now->name);
        if (old == NULL || !settings_same(&old->options, &now->options)) {
            return true;
        }
    }
    return keys_differ(&before->config, &after->config) || keys_differ(&after->config, &before->config);
}

Covey__Internal__V1__InstanceSpec *apply_spec_create(const struct instance *instance, const struct device_set *known,
                                                     const struct spec *expanded, struct arena *arena)
{
    Covey__Internal__V1__InstanceSpec *spec = arena_alloc(arena, sizeof *spec);
    struct settings config = {0};
    struct device_set devices = {0};
    covey__internal__v1__instance_spec__init(spec);
    for (size_t i = 0; i < expanded->config.count; i++) {
        if (host_key(expanded->config.items[i].key)) {
            settings_set(&config, expanded->config.items[i].key, expanded->config.items[i].value, arena);
        }
    }
    for (size_t i = 0; known != NULL && i < expanded->devices.count; i++) {
        const struct device_settings *now = &expanded->devices.items[i], *old = devices_find(known, now->name);
        if (old == NULL || !settings_same(&old->options, &now->options)) {
            devices_add(&devices, now->name, arena)->options = now->options;
        }
    }
    const char *uuid = settings_get(&instance->own.config, "volatile.uuid");
    spec->project = (char *)instance->project;
    spec->name = (char *)instance->name;
    spec->type = (char *)instance_type_name(instance->type);
    spec->uuid = (char *)(uuid != NULL ? uuid : "");
    spec->volume = (char *)(instance->volume == NULL ? "" : *instance->volume != '\0' ? instance->volume : spec->uuid);
    spec->config =
        settings_to_map(&config, &covey__internal__v1__instance_spec__config_entry__descriptor, &spec->n_config, arena);
    spec->devices = devices_to_map(&devices, &covey__internal__v1__instance_spec__devices_entry__descriptor,
                                   &spec->n_devices, arena);
    return spec;
}

struct pool_user {
    const struct instance *instance;
    const struct device_set *devices;
    Covey__Internal__V1__InstanceSpec *spec;
};

void apply_spec_note_pool_user(struct pool_user_list *list, const struct instance *instance,
                               const struct spec *expanded, Covey__Internal__V1__InstanceSpec *spec)
{
    bool wanted = false;
    for (size_t i = 0; i < spec->n_devices; i++) {
        const struct device_settings *device = devices_find(&expanded->devices, spec->devices[i]->key);
        wanted = wanted || settings_get(&device->options, "pool") != NULL ||
                 settings_get(&device->options, "network") != NULL ||
                 str_eq(settings_get(&device->options, "type"), "tpm"); /* it keeps its state beside the root */
    }
    if (wanted) {
        list->items = arena_grow(list->arena, list->items, list->count, sizeof *list->items);
        list->items[list->count++] = (struct pool_user){instance, &expanded->devices, spec};
    }
}

static int read_pools(struct sql *sql, void *ud, struct error *err)
{
    struct pool_user_list *list = ud;
    for (size_t i = 0; i < list->count; i++) {
        const struct pool_user *one = &list->items[i];
        if (instance_pool(sql, one->instance, list->arena, &one->spec->pool, err) != STATUS_OK ||
            instance_describe_ovn_nics(sql, one->instance->project_id, one->devices, one->spec, list->arena, err) !=
                STATUS_OK ||
            volumes_of_devices(sql, one->instance->project_id, one->instance->member, one->devices, list->arena,
                               &one->spec->volumes, &one->spec->n_volumes, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int apply_spec_load_pools(struct pool_user_list *list, struct error *err)
{
    return list->count > 0 ? daemon_read(the_daemon, DB_LINEARIZABLE, read_pools, list, NULL, err) : STATUS_OK;
}
