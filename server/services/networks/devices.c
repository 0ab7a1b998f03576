/* NICs of managed networks; see devices.h. */
#include "devices.h"

#include "networks.h"
#include <ctype.h>
#include <string.h>

static bool is_on(const struct device_settings *device, const char *key)
{
    bool on = false;
    const char *value = settings_get(&device->options, key);
    return value != NULL && parse_bool(value, &on) == 0 && on;
}

static bool is_nic(const struct device_settings *device)
{
    return str_eq(settings_get(&device->options, "type"), "nic");
}

const char *networks_of_device(const struct device_settings *device)
{
    const char *network = settings_get(&device->options, "network");
    const bool bridged = str_eq(settings_get(&device->options, "nictype"), "bridged");
    return !is_nic(device) ? NULL : network != NULL || !bridged ? network : settings_get(&device->options, "parent");
}

/* ---- one NIC by itself ---- */

/* `was` is the stored device, or NULL for a new one. */
static int check_address(const struct device_settings *was, const struct device_settings *device,
                         const struct stored_network *network, const char *family, struct arena *arena,
                         struct error *err)
{
    const struct settings *config = &network->config;
    const struct phased_row *row = &network->row;
    char *key = arena_printf(arena, "%s.address", family), *dhcp = arena_printf(arena, "%s.dhcp", family),
         *filter = arena_printf(arena, "security.%s_filtering", family);
    const char *address = settings_get(&device->options, key), *own = network_setting(config, key);
    struct subnet subnet, fixed;
    if (address == NULL) {
        return STATUS_OK;
    }
    const bool filtered = is_on(device, filter), v4 = str_eq(family, "ipv4"),
               served = network->driver->manages_addresses && own != NULL && subnet_parse(own, &subnet) == 0 &&
                        network_flag(config, dhcp) && (v4 || network_flag(config, "ipv6.dhcp.stateful"));
    if (!served && !filtered) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Cannot specify \"%s\" when DHCP%s is disabled (unless using %s) on network \"%s\"", key,
                         v4 ? "" : " or \"ipv6.dhcp.stateful\"", filter, row->name);
    }
    if (str_eq(address, "none")) {
        return filtered
                   ? STATUS_OK
                   : error_set(err, STATUS_INVALID_ARGUMENT, "Cannot have %s as none unless using %s", key, filter);
    }
    if (served && (address_parse(address, &fixed) != 0 || !subnet_contains(&subnet, &fixed))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Device IP address \"%s\" not within network \"%s\" subnet",
                         address, row->name);
    }
    if (served && memcmp(fixed.address, subnet.address, sizeof fixed.address) == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "IP address \"%s\" is the address of network \"%s\" itself",
                         address, row->name);
    }
    if (served && !subnet_usable(&subnet, &fixed) &&
        /* Older versions stored such addresses. */
        (was == NULL || !str_eq(settings_get(&was->options, key), address))) {
        return error_set(
            err, STATUS_INVALID_ARGUMENT,
            "Invalid value for device option \"%s\": \"%s\" is the first%s address of network \"%s\", which "
            "no interface can have",
            key, address, v4 ? " or last" : "", row->name);
    }
    return STATUS_OK;
}

/* Sets out->driver to NULL if the name is not that of a managed network, for example for a bridge of the host. */
static int load_if_managed(struct sql *sql, const char *name, struct stored_network *out, struct arena *arena,
                           struct error *err)
{
    *out = (struct stored_network){0};
    if (name != NULL && network_load(sql, HOST_NETWORKS_PROJECT, name, out, arena, err) == STATUS_NOT_FOUND) {
        *err = (struct error)ERROR_INIT;
    }
    return (int)err->code;
}

/* A filtered NIC needs an address, unless its network finds one. */
static int check_filters(const struct device_settings *device, const struct network_driver *driver, struct error *err)
{
    static const char *const families[][3] = {{"security.ipv4_filtering", "ipv4.address", "IPv4"},
                                              {"security.ipv6_filtering", "ipv6.address", "IPv6"}};
    for (size_t i = 0; i < 2 && (driver == NULL || !driver->manages_addresses); i++) {
        if (is_on(device, families[i][0]) && settings_get(&device->options, families[i][1]) == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "%s filtering requires a manually specified %s when using an unmanaged parent bridge",
                             families[i][2], families[i][1]);
        }
    }
    return STATUS_OK;
}

static int check_driver_options(const struct device_settings *device, const struct network_driver *driver,
                                struct error *err)
{
    for (const char *const *key = driver != NULL ? driver->refused_nic_options : NULL; key != NULL && *key != NULL;
         key++) {
        const char *value = settings_get(&device->options, *key);
        if (value != NULL && !str_eq(value, "false")) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Option \"%s\" is not supported on %s networks", *key,
                             driver->mode != NULL ? driver->mode : network_type_name(driver->type));
        }
    }
    return STATUS_OK;
}

static int check_nic(struct sql *sql, const struct device_settings *was, const struct device_settings *device,
                     struct arena *arena, struct error *err)
{
    const char *named = settings_get(&device->options, "network");
    struct stored_network network;
    if (load_if_managed(sql, networks_of_device(device), &network, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (named != NULL && network.driver == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Error loading network config for \"%.64s\": Network not found",
                         named);
    }
    if (named != NULL && network.row.state != PHASED_CREATED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Specified network is not fully created");
    }
    if (named != NULL && (check_address(was, device, &network, "ipv4", arena, err) != STATUS_OK ||
                          check_address(was, device, &network, "ipv6", arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (check_driver_options(device, network.driver, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_filters(device, network.driver, err);
}

int networks_check_devices(struct sql *sql, const struct device_set *before, const struct device_set *devices,
                           struct error *err)
{
    struct error refusal = ERROR_INIT;
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < devices->count && refusal.code == STATUS_OK; i++) {
        const struct device_settings *device = &devices->items[i];
        const struct device_settings *was = before != NULL ? devices_find(before, device->name) : NULL;
        if (is_nic(device) && check_nic(sql, was, device, &arena, &refusal) != STATUS_OK) {
            *err = refusal;
            error_prefix(err, "Invalid devices: Device validation failed for \"%s\"", device->name);
        }
    }
    arena_clear(&arena);
    return (int)refusal.code;
}

int networks_named_addresses(struct sql *sql, const struct device_set *devices, struct arena *arena, char ***out,
                             size_t *count, struct error *err)
{
    for (size_t i = 0; i < devices->count; i++) {
        const struct device_settings *device = &devices->items[i];
        const char *network = networks_of_device(device);
        if (network == NULL || !is_on(device, "security.ipv4_filtering") ||
            settings_get(&device->options, "ipv4.address") != NULL) {
            continue;
        }
        struct sql_stmt *s = sql_query(
            sql,
            "SELECT a.value FROM instances_devices_config AS a JOIN instances_devices_config AS n"
            " ON n.instance_device_id = a.instance_device_id AND n.key IN ('network', 'parent') AND n.value = ?1"
            " WHERE a.key = 'ipv4.address'"
            " UNION SELECT a.value FROM profiles_devices_config AS a JOIN profiles_devices_config AS n"
            " ON n.profile_device_id = a.profile_device_id AND n.key IN ('network', 'parent') AND n.value = ?1"
            " WHERE a.key = 'ipv4.address'",
            "s", network);
        while (sql_next(s)) {
            *out = arena_grow(arena, *out, *count, sizeof **out);
            (*out)[(*count)++] = arena_strdup(arena, sql_text(s, 0));
        }
        if (sql_done(s, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- NICs beside each other ---- */

static bool share_segment(const struct device_settings *a, const struct device_settings *b)
{
    const char *network = networks_of_device(a);
    return network != NULL && str_eq(network, networks_of_device(b)) &&
           str_eq(settings_get(&a->options, "vlan"), settings_get(&b->options, "vlan"));
}

/* Finds out whether the network's DNS server resolves the names of instances. */
static int serves_dns_names(struct sql *sql, const char *network, bool *out, struct error *err)
{
    struct arena arena;
    struct stored_network stored;
    arena_init(&arena);
    const int status = load_if_managed(sql, network, &stored, &arena, err);
    *out = stored.driver != NULL && stored.driver->manages_addresses &&
           !str_eq(network_setting(&stored.config, "dns.mode"), "none");
    arena_clear(&arena);
    return status;
}

static int check_name_free(struct sql *sql, const char *name, const char *network, struct error *err)
{
    bool named = false;
    char lower[64];
    if (serves_dns_names(sql, network, &named, err) != STATUS_OK || !named) {
        return (int)err->code;
    }
    snprintf(lower, sizeof lower, "%s", name);
    for (char *c = lower; *c != '\0'; c++) {
        *c = (char)tolower((unsigned char)*c);
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Instance DNS name \"%s\" already used on network", lower);
}

int networks_check_beside(struct sql *sql, const char *name, const struct device_set *before,
                          const struct device_set *devices, const struct device_set *others, struct error *err)
{
    for (size_t i = 0; i < devices->count; i++) {
        const struct device_settings *device = &devices->items[i],
                                     *was = before != NULL ? devices_find(before, device->name) : NULL;
        if (networks_of_device(device) == NULL || (was != NULL && share_segment(was, device))) {
            continue;
        }
        for (size_t k = 0; k < others->count; k++) {
            const struct device_settings *other = &others->items[k];
            if (other != device && share_segment(device, other) &&
                check_name_free(sql, name, networks_of_device(device), err) != STATUS_OK) {
                return error_prefix(err, "Invalid devices: Device validation failed for \"%s\"", device->name);
            }
        }
    }
    return STATUS_OK;
}
