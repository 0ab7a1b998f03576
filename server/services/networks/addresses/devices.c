/* NICs of managed networks; see devices.h. */
#include "devices.h"

#include "address_users.h"
#include "external_subnets.h"
#include "proto/core/hint.h"
#include "server/model/devices/application_nics.h"
#include "server/model/devices/device_options.h"
#include "server/model/keys/peer_keys.h"
#include "server/model/networks/host_addresses.h"
#include "server/model/networks/interface_names.h"
#include "server/services/networks/delivery/rules.h"
#include "server/services/networks/read/lans.h"
#include "server/services/volumes/admission.h"

#include <ctype.h>
#include <stdcountof.h>
#include <string.h>
#include <sys/socket.h>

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
    if (address == NULL || strchr(address, '/') != NULL) { /* see check_static_settings() */
        return STATUS_OK;
    }
    const bool filtered = is_on(device, filter), v4 = str_eq(family, "ipv4"),
               served = network->driver->manages_addresses && own != NULL && subnet_parse(own, &subnet) == 0 &&
                        network_flag(config, dhcp) && (v4 || network_flag(config, "ipv6.dhcp.stateful"));
    if (!served && network->driver->logical) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Cannot specify \"%s\" when %s disabled on network \"%s\"", key,
                         v4 ? "DHCP is" : "DHCP or \"ipv6.dhcp.stateful\" are", row->name);
    }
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
    /* Older versions stored such addresses. */
    if (served && (was == NULL || !str_eq(settings_get(&was->options, key), address)) &&
        host_address_check(address, own, err) != STATUS_OK) {
        return error_prefix(err, "Invalid value for device option \"%s\"", key);
    }
    return STATUS_OK;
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

/* server/model accepts the options of both bridged and OVN NICs together with `network`. */
static int check_type_options(const struct device_settings *device, const struct network_driver *driver,
                              struct error *err)
{
    const char *nic_type = driver->logical ? driver->nic_type : "bridged";
    for (size_t i = 0; i < device->options.count; i++) {
        const struct setting *option = &device->options.items[i];
        bool on = true;
        if (key_find(&nic_options, nic_type, option->key) == NULL &&
            key_find(&nic_options, NULL, option->key) != NULL && (parse_bool(option->value, &on) != 0 || on)) {
            error_set(err, STATUS_INVALID_ARGUMENT, "Option \"%s\" cannot be used with nictype \"%s\"", option->key,
                      driver->nic_type);
            return peer_key_hint(&nic_options, nic_type, option->key, err);
        }
    }
    return STATUS_OK;
}

/* The router needs the NIC's address as the next hop of its routes. */
static int check_routes(const struct device_settings *device, const struct stored_network *network, size_t family,
                        struct error *err)
{
    const struct family_keys *keys = &family_keys[family];
    const char *const options[] = {keys->routes, keys->external_routes};
    const char *own = settings_get(&network->config, keys->address);
    const bool has_address =
        own != NULL && !str_eq(own, "none") && (family == FAMILY_IPV6 || network_flag(&network->config, keys->dhcp));
    for (size_t i = 0; i < countof(options); i++) {
        const char *routes = settings_get(&device->options, options[i]);
        if (routes != NULL && !has_address) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Cannot specify \"%s\" when network \"%s\" assigns no address of that family", options[i],
                             network->row.name);
        }
        if (routes != NULL && !subnet_list_valid(routes, family == FAMILY_IPV4 ? AF_INET : AF_INET6)) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Invalid value for device option \"%s\": it must be at most %d subnets without host bits",
                             options[i], NETWORK_LIST_MAX);
        }
    }
    return STATUS_OK;
}

static int check_ovn_nic(struct sql *sql, const struct device_settings *device, const struct stored_network *network,
                         struct arena *arena, struct error *err)
{
    if (check_routes(device, network, FAMILY_IPV4, err) != STATUS_OK ||
        check_routes(device, network, FAMILY_IPV6, err) != STATUS_OK ||
        acls_check(sql, network, settings_get(&device->options, "security.acls"), arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return external_check_routes(sql, network->row.id, EXTERNAL_ANY_NIC, &device->options, arena, err);
}

/* Earlier versions accepted the value false for the options of other NIC types. */
static const char *find_acl_option(const struct device_settings *device)
{
    for (size_t i = 0; i < device->options.count; i++) {
        const struct setting *option = &device->options.items[i];
        bool on = true;
        if (str_prefix(option->key, "security.acls") && !str_empty(option->value) &&
            (str_eq(option->key, "security.acls") || parse_bool(option->value, &on) != 0 || on)) {
            return option->key;
        }
    }
    return NULL;
}

/* Hosts enforce the ACLs of bridged NICs, and know only those of the default project. `managed_type` is the nictype of
 * a managed network, or NULL. */
static int check_host_acls(struct sql *sql, int64_t project, const struct device_settings *device,
                           const char *managed_type, struct arena *arena, struct error *err)
{
    const struct stored_network bridge = {.driver = &bridge_driver, .project_id = HOST_NETWORKS_PROJECT_ID};
    const char *key = find_acl_option(device);
    const char *nic_type = settings_get(&device->options, "nictype");
    bool own_networks = false;
    int64_t own_acls = 0;
    if (key == NULL) {
        return STATUS_OK;
    }
    nic_type = nic_type != NULL ? nic_type : managed_type;
    if (!str_eq(nic_type, "bridged")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Option \"%s\" cannot be used with nictype \"%s\"", key,
                         nic_type != NULL ? nic_type : "");
    }
    if (network_project_by_id(sql, project, &own_networks, err) != STATUS_OK ||
        sql_get_int(sql, &own_acls, err, "SELECT count(*) FROM networks_acls WHERE project_id = ?1 AND ?1 <> ?2", "ii",
                    project, (int64_t)HOST_NETWORKS_PROJECT_ID) != STATUS_OK) {
        return (int)err->code;
    }
    if (own_networks || own_acls > 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Option \"%s\" cannot be used on a bridged NIC in a project that has its own networks or ACLs",
                         key);
    }
    return acls_check(sql, &bridge, settings_get(&device->options, "security.acls"), arena, err);
}

/* The option's value, unless the stored device `was` has the same in the same network. */
static const char *new_option(const struct device_settings *was, const struct device_settings *device, const char *key)
{
    const char *value = settings_get(&device->options, key);
    const bool stays = was != NULL && str_eq(settings_get(&was->options, key), value) &&
                       str_eq(networks_of_device(was), networks_of_device(device));
    return stays ? NULL : value;
}

/* Checks the names and addresses that the NIC takes for itself. */
static int check_claims(struct sql *sql, const struct device_settings *was, const struct device_settings *device,
                        const struct stored_network *network, struct arena *arena, struct error *err)
{
    const char *host_name = new_option(was, device, "host_name");
    if (host_name != NULL && interface_name_check(host_name, err) != STATUS_OK) {
        return error_prefix(err, "Invalid value for device option \"host_name\"");
    }
    for (size_t family = 0; family < FAMILY_COUNT && network->driver != NULL; family++) {
        const char *text = new_option(was, device, family_keys[family].address);
        struct subnet address;
        if (text != NULL && address_parse(text, &address) == 0 &&
            address_check_nic(sql, network, &address, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Checks the options with which covey configures an application's interface itself. `driver` may be NULL. */
static int check_static_settings(struct sql *sql, const struct device_settings *device,
                                 const struct network_driver *driver, struct error *err)
{
    const struct device options = {device->name, network_options(&device->options), device->options.count};
    const char *option = nic_application_option(&options);
    if (option == NULL) {
        return STATUS_OK;
    }
    for (size_t family = 0; family < FAMILY_COUNT; family++) {
        const char *key = family_keys[family].address;
        const char *address = settings_get(&device->options, key);
        const bool is_filtered =
            is_on(device, family == FAMILY_IPV4 ? "security.ipv4_filtering" : "security.ipv6_filtering");
        if (address != NULL && strchr(address, '/') != NULL &&
            (is_filtered || (driver != NULL && driver->manages_addresses))) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Invalid value for device option \"%s\": %s, so leave out the prefix length", key,
                             is_filtered ? "a filter takes a single address" : "the network provides the subnet");
        }
    }
    return STATUS_OK;
}

/* The network decides the VLANs, so that access to one network opens no other. */
static int check_lan_nic(struct sql *sql, int64_t project, const struct device_settings *was,
                         const struct device_settings *device, struct arena *arena, struct error *err)
{
    static const char *const keys[] = {"vlan", "vlan.tagged"};
    for (size_t i = 0; i < countof(keys); i++) {
        if (new_option(was, device, keys[i]) != NULL) {
            error_set(err, STATUS_INVALID_ARGUMENT,
                      "Cannot use \"%s\" property in conjunction with \"network\" property", keys[i]);
            return error_hint(err, "create a physical network with that key");
        }
    }
    return new_option(was, device, "network") != NULL ? lans_check_access(sql, project, device, arena, err) : STATUS_OK;
}

static int refuse_missing(const char *name, struct error *err)
{
    return error_because(err, CAUSE_NO_NETWORK, STATUS_INVALID_ARGUMENT,
                         "Error loading network config for \"%.64s\": Network not found", name);
}

static int check_nic(struct sql *sql, int64_t project, const struct device_settings *was,
                     const struct device_settings *device, struct arena *arena, struct error *err)
{
    const char *named = settings_get(&device->options, "network");
    struct stored_network network;
    if (networks_load_for_nic(sql, project, device, &network, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (named != NULL && network.driver == NULL) {
        return refuse_missing(named, err);
    }
    if (named != NULL && network.row.state != PHASED_CREATED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Specified network is not fully created");
    }
    if (named != NULL && (check_type_options(device, network.driver, err) != STATUS_OK ||
                          check_address(was, device, &network, "ipv4", arena, err) != STATUS_OK ||
                          check_address(was, device, &network, "ipv6", arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (check_driver_options(device, network.driver, err) != STATUS_OK ||
        check_static_settings(sql, device, network.driver, err) != STATUS_OK ||
        check_claims(sql, was, device, &network, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (network.driver != NULL && network.driver->logical) {
        return check_ovn_nic(sql, device, &network, arena, err);
    }
    bool is_lan = false;
    if (named != NULL && lans_contain(sql, &network, &is_lan, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *managed_type = network.driver != NULL ? network.driver->nic_type : NULL;
    if ((is_lan && check_lan_nic(sql, project, was, device, arena, err) != STATUS_OK) ||
        check_host_acls(sql, project, device, is_lan ? "bridged" : managed_type, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_filters(device, network.driver, err);
}

int networks_check_devices(struct sql *sql, int64_t project, const struct device_set *before,
                           const struct device_set *devices, struct error *err)
{
    struct error refusal = ERROR_INIT;
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < devices->count && refusal.code == STATUS_OK; i++) {
        const struct device_settings *device = &devices->items[i];
        const struct device_settings *was = before != NULL ? devices_find(before, device->name) : NULL;
        if (is_nic(device) && check_nic(sql, project, was, device, &arena, &refusal) != STATUS_OK) {
            *err = refusal;
            error_field(err, "devices.%s", device->name);
            error_prefix(err, "Invalid devices: Device validation failed for \"%s\"", device->name);
        }
    }
    arena_clear(&arena);
    return (int)refusal.code;
}

static int check_confining_options(const struct device_settings *device, const char *nic_type, struct error *err)
{
    for (size_t i = 0; i < device->options.count; i++) {
        const struct setting *option = &device->options.items[i];
        bool on = true;
        if ((str_prefix(option->key, "security.") || str_prefix(option->key, "limits.")) && !str_empty(option->value) &&
            key_find(&nic_options, nic_type, option->key) == NULL && (parse_bool(option->value, &on) != 0 || on)) {
            error_set(err, STATUS_INVALID_ARGUMENT, "Option \"%s\" cannot be used with nictype \"%s\"", option->key,
                      nic_type);
            return error_hint(err, "use a bridge, an overlay, or a physical network on a bridge of the host");
        }
    }
    return STATUS_OK;
}

int networks_check_confinement(struct sql *sql, int64_t project, const struct device_set *devices, struct arena *arena,
                               struct error *err)
{
    for (size_t i = 0; i < devices->count; i++) {
        const struct device_settings *device = &devices->items[i];
        struct stored_network network;
        bool is_lan = false;
        if (!is_nic(device) || settings_get(&device->options, "network") == NULL) {
            continue;
        }
        if (networks_load_for_nic(sql, project, device, &network, arena, err) != STATUS_OK ||
            (network.driver != NULL && lans_contain(sql, &network, &is_lan, err) != STATUS_OK)) {
            return (int)err->code;
        }
        if (network.driver != NULL && !is_lan &&
            check_confining_options(device, network.driver->nic_type, err) != STATUS_OK) {
            error_field(err, "devices.%s", device->name);
            return error_prefix(err, "Invalid devices: Device validation failed for \"%s\"", device->name);
        }
    }
    return STATUS_OK;
}

/* Finds out whether the project has a network of this name, or a stored NIC that names it. */
static int knows_name(struct sql *sql, int64_t project, const char *name, int64_t *known, struct error *err)
{
    return sql_get_int(sql, known, err,
                       "SELECT EXISTS (SELECT 1 FROM networks WHERE project_id = ?1 AND name = ?2)"
                       " OR EXISTS (SELECT 1 FROM profiles AS p JOIN profiles_devices AS d ON d.profile_id = p.id"
                       "  JOIN profiles_devices_config ON profile_device_id = d.id"
                       "  WHERE p.project_id = ?1 AND key = 'network' AND value = ?2)"
                       " OR EXISTS (SELECT 1 FROM instances AS i JOIN instances_devices AS d ON d.instance_id = i.id"
                       "  JOIN instances_devices_config ON instance_device_id = d.id"
                       "  WHERE i.project_id = ?1 AND key = 'network' AND value = ?2)",
                       "is", project, name);
}

int networks_check_foreign(struct sql *sql, int64_t project, const struct device_set *devices, struct error *err)
{
    bool own = false;
    if (devices->count > 0 && network_project_by_id(sql, project, &own, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < devices->count && own; i++) {
        const struct device_settings *device = &devices->items[i];
        const char *name = is_nic(device) ? settings_get(&device->options, "network") : NULL;
        int64_t known = 1;
        if (name != NULL && knows_name(sql, project, name, &known, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (known == 0) {
            refuse_missing(name, err);
            error_prefix(err, "Invalid devices: Device validation failed for \"%s\"", device->name);
            return error_field(err, "devices.%s", device->name);
        }
    }
    return STATUS_OK;
}

/* The device of the instance or profile `p` is not in an OVN network of its project that has the same name. */
#define IS_ON_HOST                                                                                                     \
    "(n.key = 'parent' OR NOT EXISTS (SELECT 1 FROM networks WHERE project_id = p.project_id AND name = ?1"            \
    " AND type = ?2))"

static bool has_nat_proxy(const struct device_set *devices)
{
    for (size_t i = 0; i < devices->count; i++) {
        if (is_on(&devices->items[i], "nat")) {
            return true;
        }
    }
    return false;
}

int networks_named_addresses(struct sql *sql, const struct device_set *devices, bool for_all, struct arena *arena,
                             char ***out, size_t *count, struct error *err)
{
    const bool all_need_one = for_all || has_nat_proxy(devices);
    for (size_t i = 0; i < devices->count; i++) {
        const struct device_settings *device = &devices->items[i];
        const char *network = networks_of_device(device);
        if (network == NULL || (!all_need_one && !is_on(device, "security.ipv4_filtering")) ||
            settings_get(&device->options, "ipv4.address") != NULL) {
            continue;
        }
        struct sql_stmt *s = sql_query(
            sql,
            "SELECT a.value FROM instances_devices_config AS a JOIN instances_devices_config AS n"
            " ON n.instance_device_id = a.instance_device_id AND n.key IN ('network', 'parent') AND n.value = ?1"
            " JOIN instances_devices AS d ON d.id = a.instance_device_id JOIN instances AS p ON p.id = d.instance_id"
            " WHERE a.key = 'ipv4.address' AND " IS_ON_HOST
            " UNION SELECT a.value FROM profiles_devices_config AS a JOIN profiles_devices_config AS n"
            " ON n.profile_device_id = a.profile_device_id AND n.key IN ('network', 'parent') AND n.value = ?1"
            " JOIN profiles_devices AS d ON d.id = a.profile_device_id JOIN profiles AS p ON p.id = d.profile_id"
            " WHERE a.key = 'ipv4.address' AND " IS_ON_HOST,
            "si", network, (int64_t)NETWORK_OVN);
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

/* Finds out whether two NICs are in one network whose DNS server resolves the names of instances. */
static int share_dns_server(struct sql *sql, int64_t project, const struct device_settings *device,
                            int64_t other_project, const struct device_settings *other, bool *out, struct error *err)
{
    struct arena arena;
    struct stored_network stored;
    int64_t other_id = 0;
    arena_init(&arena);
    int status = networks_load_for_nic(sql, project, device, &stored, &arena, err);
    if (status == STATUS_OK) {
        status = networks_find_for_nic(sql, other_project, other, &other_id, err);
    }
    *out = stored.driver != NULL && stored.row.id == other_id && stored.driver->manages_addresses &&
           !str_eq(network_setting(&stored.config, "dns.mode"), "none");
    arena_clear(&arena);
    return status;
}

static int refuse_name(const char *name, struct error *err)
{
    char lower[64];
    snprintf(lower, sizeof lower, "%s", name);
    for (char *c = lower; *c != '\0'; c++) {
        *c = (char)tolower((unsigned char)*c);
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Instance DNS name \"%s\" already used on network", lower);
}

int networks_check_beside(struct sql *sql, const char *name, const struct device_set *before,
                          struct project_devices ours, struct project_devices others, struct error *err)
{
    const struct device_set *devices = ours.devices;
    for (size_t i = 0; i < devices->count; i++) {
        const struct device_settings *device = &devices->items[i],
                                     *was = before != NULL ? devices_find(before, device->name) : NULL;
        if (networks_of_device(device) == NULL || (was != NULL && share_segment(was, device))) {
            continue;
        }
        for (size_t k = 0; k < others.devices->count; k++) {
            const struct device_settings *other = &others.devices->items[k];
            bool shared = false;
            if (other != device && share_segment(device, other) &&
                (share_dns_server(sql, ours.project, device, others.project, other, &shared, err) != STATUS_OK ||
                 (shared && refuse_name(name, err) != STATUS_OK))) {
                error_prefix(err, "Invalid devices: Device validation failed for \"%s\"", device->name);
                return error_field(err, "devices.%s", device->name);
            }
        }
    }
    return STATUS_OK;
}
