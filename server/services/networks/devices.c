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

/* `was`: the device as it is stored; NULL: it is new. */
static int address_check(const struct device_settings *was, const struct device_settings *device,
                         const struct phased_row *row, const struct settings *config, const char *family,
                         struct arena *arena, struct error *err)
{
    const struct device_option *options = (const struct device_option *)config->items;
    char *key = arena_printf(arena, "%s.address", family), *dhcp = arena_printf(arena, "%s.dhcp", family),
         *filter = arena_printf(arena, "security.%s_filtering", family);
    const char *address = settings_get(&device->options, key), *own = network_get(options, config->count, key);
    struct subnet subnet, fixed;
    if (address == NULL) {
        return STATUS_OK;
    }
    const bool filtered = is_on(device, filter), v4 = str_eq(family, "ipv4"),
               served = row->type_id == NETWORK_BRIDGE && own != NULL && subnet_parse(own, &subnet) == 0 &&
                        network_get_bool(options, config->count, dhcp) &&
                        (v4 || network_get_bool(options, config->count, "ipv6.dhcp.stateful"));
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
        return error_set(err, STATUS_INVALID_ARGUMENT, "IP address \"%s\" is that of the network \"%s\" itself",
                         address, row->name);
    }
    if (served && !subnet_usable(&subnet, &fixed) &&
        (was == NULL || !str_eq(settings_get(&was->options, key), address))) { /* older versions stored such */
        return error_set(
            err, STATUS_INVALID_ARGUMENT,
            "Invalid value for device option \"%s\": \"%s\" is the first%s address of network \"%s\", which "
            "no interface can have",
            key, address, v4 ? " or last" : "", row->name);
    }
    return STATUS_OK;
}

static int nic_check(struct sql *sql, const struct device_settings *was, const struct device_settings *device,
                     const char *name, struct arena *arena, struct error *err)
{
    struct phased_row row;
    struct settings config = {0};
    int status = phased_load(sql, &network_kind, name, &row, arena, err);
    if (status == STATUS_NOT_FOUND) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Error loading network config for \"%.64s\": Network not found",
                         name);
    }
    if (status == STATUS_OK && row.state != PHASED_CREATED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Specified network is not fully created");
    }
    if (status != STATUS_OK || phased_load_config(sql, &network_kind, row.id, 0, &config, arena, err) != STATUS_OK ||
        address_check(was, device, &row, &config, "ipv4", arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return address_check(was, device, &row, &config, "ipv6", arena, err);
}

/* Whose addresses are filtered needs one: a managed bridge finds it by itself. */
static int filter_check(struct sql *sql, const struct device_settings *device, struct error *err)
{
    static const char *const families[][3] = {{"security.ipv4_filtering", "ipv4.address", "IPv4"},
                                              {"security.ipv6_filtering", "ipv6.address", "IPv6"}};
    const char *network = networks_of_device(device);
    for (size_t i = 0; i < 2; i++) {
        int64_t bridges = 0;
        if (!is_on(device, families[i][0]) || settings_get(&device->options, families[i][1]) != NULL) {
            continue;
        }
        if (network != NULL &&
            sql_get_int(sql, &bridges, err, "SELECT count(*) FROM networks WHERE name = ?1 AND type = ?2", "si",
                        network, (int64_t)NETWORK_BRIDGE) != STATUS_OK) {
            return (int)err->code;
        }
        if (bridges == 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "%s filtering requires a manually specified %s when using an unmanaged parent bridge",
                             families[i][2], families[i][1]);
        }
    }
    return STATUS_OK;
}

int networks_check_devices(struct sql *sql, const struct device_set *before, const struct device_set *devices,
                           struct error *err)
{
    struct arena arena;
    int status = STATUS_OK;
    arena_init(&arena);
    for (size_t i = 0; i < devices->count && status == STATUS_OK; i++) {
        const struct device_settings *device = &devices->items[i],
                                     *was = before != NULL ? devices_find(before, device->name) : NULL;
        const char *network = settings_get(&device->options, "network");
        if (!is_nic(device)) {
            continue;
        }
        status = network != NULL ? nic_check(sql, was, device, network, &arena, err) : STATUS_OK;
        status = status == STATUS_OK ? filter_check(sql, device, err) : status;
        if (status != STATUS_OK) {
            error_prefix(err, "Invalid devices: Device validation failed for \"%s\"", device->name);
        }
    }
    arena_clear(&arena);
    return status;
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

static bool same_place(const struct device_settings *a, const struct device_settings *b)
{
    const char *network = networks_of_device(a);
    return network != NULL && str_eq(network, networks_of_device(b)) &&
           str_eq(settings_get(&a->options, "vlan"), settings_get(&b->options, "vlan"));
}

/* Whether the network's server knows instances by their names. */
static int has_names(struct sql *sql, const char *network, bool *out, struct error *err)
{
    struct arena arena;
    struct phased_row row;
    struct settings config = {0};
    *out = false;
    arena_init(&arena);
    int status = phased_load(sql, &network_kind, network, &row, &arena, err);
    if (status == STATUS_OK && row.type_id == NETWORK_BRIDGE) {
        status = phased_load_config(sql, &network_kind, row.id, 0, &config, &arena, err);
        *out = !str_eq(network_get((const struct device_option *)config.items, config.count, "dns.mode"), "none");
    } else if (status == STATUS_NOT_FOUND) { /* a bridge of the host's */
        *err = (struct error)ERROR_INIT;
        status = STATUS_OK;
    }
    arena_clear(&arena);
    return status;
}

static int check_name_free(struct sql *sql, const char *name, const char *network, struct error *err)
{
    bool named = false;
    char lower[64];
    if (has_names(sql, network, &named, err) != STATUS_OK || !named) {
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
        if (networks_of_device(device) == NULL || (was != NULL && same_place(was, device))) {
            continue;
        }
        for (size_t k = 0; k < others->count; k++) {
            const struct device_settings *other = &others->items[k];
            if (other != device && same_place(device, other) &&
                check_name_free(sql, name, networks_of_device(device), err) != STATUS_OK) {
                return error_prefix(err, "Invalid devices: Device validation failed for \"%s\"", device->name);
            }
        }
    }
    return STATUS_OK;
}
