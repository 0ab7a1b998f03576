/* The keys of projects. See project_keys.h. */
#include "project_keys.h"

#include "key_hints.h"
#include "server/model/instances/oci_rules.h"
#include "server/model/network_rules.h"
#include "server/model/networks/acl_rules.h"
#include "server/model/networks/host_addresses.h"
#include "server/model/syntax.h"
#include "server_keys.h"
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int invalid_value(struct error *err, const char *why, const char *value)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "%s \"%.64s\"", why, value);
}

static int check_items(const char *list, bool (*fits)(const char *item), const char *why, struct error *err)
{
    char *invalid = list_find_invalid(list, fits);
    const int status = invalid == NULL ? STATUS_OK : invalid_value(err, why, invalid);
    free(invalid);
    return status;
}

static bool is_word(const char *item)
{
    return *item != '\0' && str_plain(item);
}

static int check_names(const char *value, struct error *err)
{
    return check_items(value, is_word, "Invalid list entry", err);
}

static int check_paths(const char *value, struct error *err)
{
    return check_items(value, absolute_path_valid, "Must be absolute file path:", err);
}

/* "1000" or "1000-1999" */
static bool is_range(const char *item)
{
    char first[12];
    const size_t length = strcspn(item, "-");
    int64_t from = 0, to = 0;
    snprintf(first, sizeof first, "%.*s", (int)(length < sizeof first ? length : 0), item);
    return parse_i64(first, 0, UINT32_MAX, &from) == 0 &&
           (item[length] == '\0' || parse_i64(item + length + 1, from, UINT32_MAX, &to) == 0);
}

static int check_id_ranges(const char *value, struct error *err)
{
    return check_items(value, is_range, "Invalid range of ids", err);
}

/* "lxdbr0:192.0.2.0/24" */
static bool is_uplink_subnet(const char *item)
{
    const char *colon = strchr(item, ':');
    struct subnet subnet;
    return colon != NULL && colon != item && subnet_parse(colon + 1, &subnet) == 0;
}

static bool is_whole_subnet(const char *item)
{
    const char *subnet = strchr(item, ':') + 1;
    return subnet_list_valid(subnet, AF_INET) || subnet_list_valid(subnet, AF_INET6);
}

static int check_subnets(const char *value, struct error *err)
{
    return check_items(value, is_uplink_subnet, "Must be <uplink network>:<subnet>:", err);
}

static bool is_host_address(const char *item)
{
    struct subnet address;
    return packet_address_parse(item, &address) == 0 && !subnet_is_link_local(&address) &&
           host_address_problem(&address, NULL) == NULL;
}

/* Listeners are found by the text of their address, so it has one spelling. */
static int check_addresses(const char *value, struct error *err)
{
    char item[SUBNET_TEXT_MAX], canonical[SUBNET_TEXT_MAX];
    size_t count = 0;
    if (check_items(value, is_host_address, "Must be the IP address of a host, without a prefix length:", err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    while (config__next_item(&value, item, sizeof item)) {
        struct subnet address;
        packet_address_parse(item, &address);
        subnet_text(&address, false, canonical);
        if (!str_eq(item, canonical)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Write \"%s\" as \"%s\"", item, canonical);
        }
        if (++count > NETWORK_LIST_MAX) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "A project has at most %d addresses", NETWORK_LIST_MAX);
        }
    }
    return STATUS_OK;
}

static bool is_destination(const char *item)
{
    struct subnet subnet;
    return address_parse(item, &subnet) == 0 || subnet_list_valid(item, AF_INET) || subnet_list_valid(item, AF_INET6);
}

static int check_destinations(const char *value, struct error *err)
{
    return check_items(value, is_destination, "Must be an IP address, or a subnet without host bits:", err);
}

static const struct value_type boolean = {VALUE_BOOL, "Invalid value for a boolean"};
static const struct value_type uint32 = {VALUE_INTEGER, "Invalid value for uint32", .max = UINT32_MAX};
static const struct value_type byte_size = {VALUE_SIZE, "Invalid value for a size"};
static const struct value_type name_list = {VALUE_STRING, .check = check_names};
static const struct value_type host_list = {VALUE_STRING, .check = oci_check_hosts};
static const struct value_type path_list = {VALUE_STRING, .check = check_paths};
static const struct value_type id_range_list = {VALUE_STRING, .check = check_id_ranges};
static const struct value_type subnet_list = {VALUE_STRING, .check = check_subnets};
static const struct value_type address_list = {VALUE_STRING, .check = check_addresses};
static const struct value_type destination_list = {VALUE_STRING, .check = check_destinations};
static const struct value_type allow_or_block = {VALUE_STRING, .choices = "allow block"};
static const struct value_type interception = {VALUE_STRING, .choices = "allow block full"};
static const struct value_type privilege = {VALUE_STRING, .choices = "allow unprivileged isolated"};
static const struct value_type device_access = {VALUE_STRING, .choices = "allow block managed"};

static const struct config_key rows[] = {
    {"features.images", &boolean, "true", KEY_LIVE, "The project has its own images instead of those of `default`."},
    {"features.profiles", &boolean, "true", KEY_LIVE, "The project has its own profiles."},
    {"features.storage.volumes", &boolean, "true", KEY_LIVE, "The project has its own custom volumes."},
    {"features.storage.buckets", &boolean, "false", KEY_IGNORED, "Accepted but ignored."},
    {"features.networks", &boolean, "false", KEY_LIVE,
     "The project has its own OVN networks and ACLs instead of the networks and ACLs of `default`."},
    {"features.networks.zones", &boolean, "false", KEY_LIVE,
     "The project has its own DNS zones even if it uses the networks of `default`."},
    {"backups.compression_algorithm", &server_compression, NULL, KEY_LIVE,
     "Compression of the project's new backups. Default: the server's setting.", .overrides_server = true},
    {"images.auto_update_cached", &server_boolean, NULL, KEY_LIVE,
     "Update the project's cached images. Default: the server's setting.", .overrides_server = true},
    {"images.auto_update_interval", &server_count, NULL, KEY_LIVE,
     "Hours between updates of the project's images; 0 disables them. Default: the server's setting.",
     .overrides_server = true},
    {"images.compression_algorithm", &server_compression, NULL, KEY_LIVE,
     "Compression of the project's new images. Default: the server's setting.", .overrides_server = true},
    {"images.default_architecture", &server_architecture, NULL, KEY_LIVE,
     "Architecture preferred for the project's images. Default: the server's setting.", .overrides_server = true},
    {"images.remote_cache_expiry", &server_count, NULL, KEY_LIVE,
     "Days until an unused cached image is deleted. Default: the server's setting.", .overrides_server = true},
    {"limits.containers", &uint32, NULL, KEY_LIVE, "Maximum number of containers."},
    {"limits.cpu", &uint32, NULL, KEY_LIVE, "Maximum sum of the instances' `limits.cpu`, which each must then have."},
    {"limits.disk", &byte_size, NULL, KEY_LIVE,
     "Maximum sum of the sizes of root disks and custom volumes, which each must then have. Images must fit into the "
     "remainder. With tenants, snapshots, replicas and backups on members count too."},
    {"limits.disk.pool.*", &byte_size, NULL, KEY_LIVE,
     "Maximum sum of the sizes of root disks and custom volumes in the named storage pool, which each must then have. "
     "`0` keeps the project out of the pool."},
    {"limits.instances", &uint32, NULL, KEY_LIVE, "Maximum number of instances."},
    {"limits.memory", &byte_size, NULL, KEY_LIVE,
     "Maximum sum of the instances' `limits.memory`, which each must then have."},
    {"limits.networks", &uint32, NULL, KEY_LIVE, "Maximum number of the project's own networks."},
    {"limits.processes", &uint32, NULL, KEY_LIVE,
     "Maximum sum of the instances' `limits.processes`, which each must then have."},
    {"limits.virtual-machines", &uint32, NULL, KEY_LIVE, "Maximum number of virtual machines."},
    {"restricted", &boolean, NULL, KEY_LIVE,
     "Block access to the host, except as the `restricted.*` keys allow it. If unset, this applies to everyone but "
     "administrators, and snapshots, backups and the choice of members stay free."},
    {"restricted.backups", &allow_or_block, "block", KEY_LIVE, "Whether to `allow` or `block` creating backups."},
    {"restricted.cluster.groups", &name_list, NULL, KEY_LIVE,
     "Comma-separated cluster groups in which instances may be placed."},
    {"restricted.cluster.target", &allow_or_block, "block", KEY_LIVE,
     "Whether to `allow` or `block` naming a member with `--target`."},
    {"restricted.containers.interception", &interception, "block", KEY_LIVE,
     "Whether system call interception is allowed: `block`, or `allow` and its synonym `full`. Intercepting mounts of "
     "block devices or scheduling also needs `restricted.containers.lowlevel`."},
    {"restricted.containers.lowlevel", &allow_or_block, "block", KEY_LIVE,
     "Whether to `allow` or `block` `raw.*`, `linux.kernel_modules`, `limits.memory.enforce=soft` and similar keys."},
    {"restricted.containers.nesting", &allow_or_block, "block", KEY_LIVE,
     "Whether to `allow` or `block` `security.nesting`."},
    {"restricted.containers.privilege", &privilege, "unprivileged", KEY_LIVE,
     "Which containers are allowed: `unprivileged` ones, only those with an `isolated` UID/GID map, or all (`allow`)."},
    {"restricted.devices.disk", &device_access, "managed", KEY_LIVE,
     "Which disks are allowed: only volumes (`managed`), also host paths (`allow`), or only the root disk (`block`)."},
    {"restricted.devices.disk.paths", &path_list, NULL, KEY_LIVE,
     "Comma-separated host directories to which `restricted.devices.disk=allow` is limited."},
    {"restricted.devices.gpu", &allow_or_block, "block", KEY_LIVE,
     "Whether to `allow` or `block` devices of type `gpu`."},
    {"restricted.devices.infiniband", &allow_or_block, "block", KEY_LIVE,
     "Whether to `allow` or `block` devices of type `infiniband`."},
    {"restricted.devices.nic", &device_access, "managed", KEY_LIVE,
     "Which NICs are allowed: only on managed networks (`managed`), also on host interfaces (`allow`), or none "
     "(`block`)."},
    {"restricted.devices.nic.routes", &allow_or_block, "block", KEY_LIVE,
     "Whether to `allow` or `block` routes that NICs add to the host with `ipv4.routes`, `ipv6.routes` and their "
     "`.external` forms. It does not apply in the project's own networks."},
    {"restricted.devices.pci", &allow_or_block, "block", KEY_LIVE,
     "Whether to `allow` or `block` devices of type `pci`."},
    {"restricted.devices.proxy", &allow_or_block, "block", KEY_LIVE,
     "Whether to `allow` or `block` devices of type `proxy`."},
    {"restricted.devices.unix-block", &allow_or_block, "block", KEY_LIVE,
     "Whether to `allow` or `block` devices of type `unix-block`."},
    {"restricted.devices.unix-char", &allow_or_block, "block", KEY_LIVE,
     "Whether to `allow` or `block` devices of type `unix-char`."},
    {"restricted.devices.unix-hotplug", &allow_or_block, "block", KEY_LIVE,
     "Whether to `allow` or `block` devices of type `unix-hotplug`."},
    {"restricted.devices.usb", &allow_or_block, "block", KEY_LIVE,
     "Whether to `allow` or `block` devices of type `usb`."},
    {"restricted.idmap.gid", &id_range_list, NULL, KEY_LIVE, "Host GIDs that `raw.idmap` may use: `1000,2000-2999`."},
    {"restricted.idmap.uid", &id_range_list, NULL, KEY_LIVE, "Host UIDs that `raw.idmap` may use."},
    {"restricted.images.servers", &host_list, NULL, KEY_LIVE,
     "Comma-separated hosts, with optional ports, from which the project may download images. Default: all."},
    {"restricted.networks.access", &name_list, NULL, KEY_LIVE,
     "Comma-separated networks that the project may use. Default: all but `physical` networks on a bridge."},
    {"restricted.networks.addresses", &address_list, NULL, KEY_LIVE,
     "Comma-separated free addresses of the hosts' LAN on which the project's operators may expose its instances on an "
     "overlay. No other project can use them. Default: none."},
    {"restricted.networks.destinations", &destination_list, NULL, KEY_LIVE,
     "Comma-separated addresses and subnets of other projects or of the members that the project's isolated instances "
     "may reach. Default: none."},
    {"restricted.networks.isolation", &boolean, "true", KEY_NEXT_START,
     "On bridges and overlays, keep instances to their own addresses, and away from other projects and the members. "
     "Turning it off takes effect immediately."},
    {"restricted.networks.subnets", &subnet_list, NULL, KEY_LIVE,
     "Comma-separated `UPLINK:SUBNET` pairs to which the external addresses of the project's OVN networks are limited. "
     "Default: the uplink's routes."},
    {"restricted.networks.uplinks", &name_list, NULL, KEY_LIVE,
     "Comma-separated networks that the project's OVN networks may use as their uplink. Default: none."},
    {"restricted.networks.zones", &name_list, NULL, KEY_LIVE,
     "Comma-separated DNS zones that the project may create, each with its subdomains. Default: none."},
    {"restricted.snapshots", &allow_or_block, "block", KEY_LIVE, "Whether to `allow` or `block` creating snapshots."},
    {"restricted.virtual-machines.lowlevel", &allow_or_block, "block", KEY_LIVE,
     "Whether to `allow` or `block` `raw.qemu` and similar keys."},
    {"restricted.virtual-machines.nesting", &allow_or_block, "allow", KEY_NEXT_START,
     "Whether to `allow` or `block` virtual machines inside virtual machines."},
    USER_KEYS,
};
const struct key_table project_keys = {KEY_ROWS(rows)};

static int check_setting(const char *name, const char *value, struct error *err)
{
    const struct config_key *key = NULL;
    const enum key_verdict verdict = key_validate(&project_keys, NULL, name, value, &key, err);
    if (verdict == KEY_VALID) {
        return STATUS_OK;
    }
    if (verdict == KEY_UNKNOWN) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid project configuration key \"%.128s\"", name);
        return key_hint_name(&project_keys, NULL, name, err);
    }
    if (verdict == KEY_BREAKS_RULE && key->overrides_server) {
        server_key_explain(key->type, value, err);
    } else if (verdict == KEY_BREAKS_RULE && key->type->choices != NULL) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value \"%.64s\" (not one of [%s])", value, key->type->choices);
    } else if (verdict == KEY_BREAKS_RULE) {
        invalid_value(err, key->type->rule, value);
    }
    if (verdict == KEY_BREAKS_RULE && key->type->choices == NULL) {
        key_hint_value(&project_keys, key, value, err);
    }
    return error_prefix(err, "Invalid project configuration key \"%s\" value", name);
}

int project_key_check(const char *name, const char *value, struct error *err)
{
    return check_setting(name, value, err) == STATUS_OK ? STATUS_OK : error_field(err, "config.%s", name);
}

int project_key_check_new(const char *name, const char *value, struct error *err)
{
    if (!str_eq(name, "restricted.networks.subnets") ||
        check_items(value, is_whole_subnet, "The host bits of a subnet must be zero:", err) == STATUS_OK) {
        return STATUS_OK;
    }
    return error_prefix(err, "Invalid project configuration key \"%s\" value", name);
}
