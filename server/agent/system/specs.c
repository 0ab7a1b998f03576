/* See specs.h. */
#include "specs.h"

#include "server/agent/system/limits.h"
#include "server/model/device_rules.h"
#include "server/model/keys/key_table.h"
#include "server/model/machines/machine_state_keys.h"
#include "server/model/syntax.h"
#include <stdio.h>
#include <string.h>

const char *config__get(const InstanceSpec *spec, const char *key)
{
    for (size_t i = 0; i < spec->n_config; i++)
        if (str_eq(spec->config[i]->key, key))
            return str_empty(spec->config[i]->value) ? NULL : spec->config[i]->value;
    return NULL;
}

bool config__bool(const InstanceSpec *spec, const char *key)
{
    bool value = false;
    const char *text = config__get(spec, key);
    return text && parse_bool(text, &value) == 0 && value;
}

bool config__protects_state(const InstanceSpec *spec)
{
    return key_bool(&instance_keys, MACHINE_PROTECTS_STATE_KEY, config__get(spec, MACHINE_PROTECTS_STATE_KEY));
}

struct device *config__devices(const InstanceSpec *spec, struct arena *arena, size_t *count)
{
    struct device *devices = arena_alloc(arena, (spec->n_devices + 1) * sizeof(*devices));
    *count = 0;
    for (size_t i = 0; i < spec->n_devices; i++) {
        const Covey__V1__Device *from = spec->devices[i]->value;
        struct device_option *options = arena_alloc(arena, (from->n_options + 1) * sizeof(*options));
        for (size_t k = 0; k < from->n_options; k++)
            options[k] = (struct device_option){from->options[k]->key, from->options[k]->value};
        const struct device device = {spec->devices[i]->key, options, from->n_options};
        if (!config__is_detached(&device) || str_eq(device_get(&device, "type"), "nic"))
            devices[(*count)++] = device;
    }
    return devices;
}

bool config__is_detached(const struct device *device)
{
    const char *text = device_get(device, "attached");
    bool attached = true;
    return text != NULL && parse_bool(text, &attached) == 0 && !attached;
}

const char *pools__key(const PoolSpec *pool, const char *key)
{
    for (size_t i = 0; i < pool->n_config; i++)
        if (str_eq(pool->config[i]->key, key))
            return str_empty(pool->config[i]->value) ? NULL : pool->config[i]->value;
    return NULL;
}

bool host__name_ok(const char *name)
{
    return plain_name_valid(name, HOST_NAME_BYTES_MAX);
}

bool host__name_listed(const char *name, char *const *names, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (strcmp(names[i], name) == 0) {
            return true;
        }
    }
    return false;
}
