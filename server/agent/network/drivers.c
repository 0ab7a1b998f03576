/* The table of network drivers; see driver.h. */
#include "driver.h"

extern const struct network_driver macvlan_driver, physical_driver;

/* The drivers that a mode selects come before their type's default driver. */
static const struct network_driver *const drivers[] = {&overlay_driver, &bridge_driver, &macvlan_driver,
                                                       &physical_driver, &ovn_driver};

const struct network_driver *network_driver_find(int64_t type, const char *mode)
{
    for (size_t i = 0; i < sizeof drivers / sizeof(const struct network_driver *); i++) {
        if (drivers[i]->type == type && (drivers[i]->mode == NULL || str_eq(drivers[i]->mode, mode))) {
            return drivers[i];
        }
    }
    core_panic(__FILE__, __LINE__, "network type %lld has no driver", (long long)type);
}

const struct network_driver *network_driver_of_spec(const Covey__Internal__V1__NetworkSpec *spec)
{
    int64_t type = 0;
    const char *mode = NULL;
    if (network_type_parse(spec->type, &type, ERROR_IGNORED) != STATUS_OK) {
        return NULL;
    }
    for (size_t i = 0; i < spec->n_config; i++) {
        if (str_eq(spec->config[i]->key, "bridge.mode")) {
            mode = spec->config[i]->value;
        }
    }
    return network_driver_find(type, mode);
}

int network_driver_check(int64_t type, const struct device_option *config, size_t count, bool complete,
                         struct error *err)
{
    if (count > NETWORK_KEYS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "A network can have at most %d configuration keys",
                         NETWORK_KEYS_MAX);
    }
    return network_driver_find(type, network_get(config, count, "bridge.mode"))
        ->check_config(config, count, complete, err);
}
