/* Translates a device of type nic or infiniband into its parts: its parent, its names, and its addresses. */
#include "devices.h"
#include "nat_targets.h"
#include "nic_addresses.h"
#include "nic_claims.h"
#include "nic_lan.h"
#include "nic_parents.h"
#include "nic_script.h"
#include "server/agent/network/firewall/nic_acls.h"
#include "server/agent/network/network_subnets.h"
#include "server/agent/network/networks.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/sysfs.h"
#include "server/agent/system/tools.h"
#include "server/model/device_rules.h"
#include "server/model/devices/device_options.h"
#include <net/if.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* The ports of a bridge can have VLANs only if the bridge filters them. */
static int check_vlans(const struct device_view *view, const struct device *device, const char *bridge,
                       struct error *err)
{
    struct buf text = {0};
    if (device_get(device, "vlan") == NULL && device_get(device, "vlan.tagged") == NULL) {
        return STATUS_OK;
    }
    const char *path = arena_printf(view->arena, "/sys/class/net/%s/bridge/vlan_filtering", bridge);
    bool on = file_read(path, 16, &text, ERROR_IGNORED) == STATUS_OK && text.data != NULL && text.data[0] == '1';
    buf_free(&text);
    return on ? STATUS_OK
              : error_set(err, STATUS_FAILED_PRECONDITION,
                          "Failed to start device \"%s\": VLAN filtering is not enabled in parent bridge \"%s\"",
                          device->name, bridge);
}

static int check_parent(const struct device_view *view, const struct device *device, const struct network_nic *at,
                        struct error *err)
{
    if (at->parent[0] == '\0') {
        return STATUS_OK;
    }
    /* A physical parent is missing from the host while the container has it. */
    const json_t *now = devices__now(view, device->name, nic_part.name);
    bool taken = now != NULL && str_eq(at->kind, "physical") && str_eq(part_text(now, "parent"), at->parent);
    if (!taken && !tool__interface(at->parent)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start device \"%s\": Parent device \"%.32s\" doesn't exist", device->name,
                         at->parent);
    }
    if (str_eq(at->kind, "bridged") &&
        access(arena_printf(view->arena, "/sys/class/net/%s/bridge", at->parent), F_OK) < 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start device \"%s\": Parent device \"%s\" is not a bridge", device->name,
                         at->parent);
    }
    return str_eq(at->kind, "bridged") ? check_vlans(view, device, at->parent, err) : STATUS_OK;
}

/* A veth pair has 1500 unless it is told otherwise, and a bridge follows its smallest port; the kernel lets the other
 * kinds inherit. A NIC that exists keeps what it has inherited, or an unrelated change would replace it. */
static bool inherit_mtu(const struct device_view *view, const struct device *device, struct network_nic *at)
{
    if (!nic_is_pair(at->kind) || at->parent[0] == '\0' || at->mtu[0] != '\0') {
        return false;
    }
    const char *parent = at->vlan[0] != '\0' ? arena_printf(view->arena, "%s.%s", at->parent, at->vlan) : at->parent;
    const json_t *now = devices__now(view, device->name, nic_part.name);
    if (str_eq(part_text(now, "parent"), parent) &&
        (json_object_get(now, "mtu_inherited") != NULL || *part_text(now, "mtu") == '\0')) {
        snprintf(at->mtu, sizeof at->mtu, "%s", part_text(now, "mtu"));
        return at->mtu[0] != '\0';
    }
    char *mtu = sysfs_text("", "/sys/class/net/%s/mtu", tool__interface(parent) ? parent : at->parent);
    snprintf(at->mtu, sizeof at->mtu, "%s", mtu);
    free(mtu);
    return true;
}

/* A bridge follows its smallest port, so a smaller MTU is only for the instance's end of the pair. */
static void add_port_mtu(json_t *part)
{
    const char *bridge = part_text(part, "parent");
    int64_t mtu = 0;
    if (!str_eq(part_text(part, "type"), "bridged") || json_object_get(part, "mtu_inherited") != NULL ||
        parse_i64(part_text(part, "mtu"), 1, INT32_MAX, &mtu) != 0 || !nic_name_plain(bridge) ||
        !nic_name_plain(part_text(part, "host_name"))) {
        return;
    }
    const int64_t bridge_mtu = sysfs_number("", 0, "/sys/class/net/%s/mtu", bridge);
    if (bridge_mtu > mtu) {
        json_object_set_new(part, "port_mtu", json_sprintf("%d", (int)bridge_mtu));
    }
}

/* liblxc deletes the host's end of a pair by name, when the container stops or reboots. A host_name that the user has
 * chosen may belong to another container by then, so liblxc is told a name that nobody else gets. */
static void add_first_name(const struct device_view *view, const struct device *device, json_t *part)
{
    char digest[65];
    if (taps__is_tap(part) || device_get(device, "host_name") == NULL ||
        !nic_name_plain(part_text(part, "host_name"))) {
        return;
    }
    const char *id = arena_printf(view->arena, "%s/%s/%s", view->host->state_dir, view->key, device->name);
    sha256_hex(id, strlen(id), digest);
    json_object_set_new(part, "first_name", json_sprintf("veth%.11s", digest));
}

/* Makes the NIC attach to a VLAN of its parent. The VLAN is a separate part that comes before the NIC. */
static int add_vlan(struct device_view *view, const struct device *device, struct network_nic *at, struct error *err)
{
    const bool forwards = str_eq(at->kind, "routed") || str_eq(at->kind, "ipvlan");
    const char *name = arena_printf(view->arena, "%s.%s", at->parent, at->vlan);
    if (at->vlan[0] == '\0' || at->parent[0] == '\0') {
        return STATUS_OK;
    }
    if (strlen(name) >= IF_NAMESIZE) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Failed to start device \"%s\": \"%s\" is too long for an interface name", device->name, name);
    }
    json_array_append_new(view->parts, json_pack("{s:s, s:s, s:s, s:s, s:s, s:b, s:b}", "device", device->name, "kind",
                                                 vlan_part.name, "parent", at->parent, "name", name, "id", at->vlan,
                                                 "gvrp", at->gvrp, "forwards", forwards));
    snprintf(at->parent, sizeof at->parent, "%s", name);
    return STATUS_OK;
}

/* Returns the device's option, or else the value that was chosen for an earlier start or for the running NIC. */
static const char *configured_or_chosen(const struct device_view *view, const struct device *device, const char *key)
{
    const char *value = device_get(device, key);
    const json_t *now = devices__now(view, device->name, nic_part.name);
    if (value == NULL && !str_eq(key, "host_name")) { /* Each start chooses a new host_name. */
        value = config__get(view->spec, arena_printf(view->arena, "volatile.%s.%s", device->name, key));
    }
    return value == NULL && *part_text(now, key) != '\0' ? part_text(now, key) : value;
}

static bool is_name_used(const struct device_view *view, const char *name)
{
    const json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(view->parts, i, part)
    {
        if (str_eq(part_text(part, "name"), name)) {
            return true;
        }
    }
    for (i = 0; i < view->count; i++) {
        if (str_eq(device_get(&view->devices[i], "type"), "nic") &&
            str_eq(configured_or_chosen(view, &view->devices[i], "name"), name)) {
            return true;
        }
    }
    return false;
}

static const char *find_free_name(const struct device_view *view)
{
    for (unsigned i = 0;; i++) {
        const char *name = arena_printf(view->arena, "eth%u", i);
        if (!is_name_used(view, name)) {
            return name;
        }
    }
}

/* Adds the addresses and gateways that a routed or ipvlan NIC has from the start, because it cannot use DHCP. */
static void add_inside(json_t *part, const struct device *device, const char *type)
{
    static const struct {
        const char *addresses, *gateway, *host, *length, *length_l2, *device;
    } families[] = {{"ipv4.address", "ipv4.gateway", "ipv4.host_address", "32", "24", "0.0.0.0"},
                    {"ipv6.address", "ipv6.gateway", "ipv6.host_address", "128", "64", "::"}};
    json_t *inside = json_array(), *gateways = json_array();
    const bool l2 = str_eq(device_get(device, "mode"), "l2");
    for (size_t i = 0; i < countof(families); i++) {
        const char *addresses = device_get(device, families[i].addresses);
        char item[64];
        if (addresses == NULL || str_eq(addresses, "none")) {
            continue;
        }
        for (const char *at = addresses; config__next_item(&at, item, sizeof item);) {
            const char *length = l2 ? families[i].length_l2 : families[i].length;
            json_array_append_new(inside,
                                  strchr(item, '/') != NULL ? json_string(item) : json_sprintf("%s/%s", item, length));
        }
        const char *gateway = device_get(device, families[i].gateway), *host = device_get(device, families[i].host);
        if (l2 && gateway != NULL && strpbrk(gateway, ".:") != NULL) {
            json_array_append_new(gateways, json_string(gateway));
        } else if (!l2 && !str_eq(gateway, "none")) {
            const char *way = key_value(&nic_options, families[i].host, host);
            json_array_append_new(gateways, json_string(str_eq(type, "ipvlan") ? families[i].device : way));
        }
    }
    if (l2) {
        json_object_set_new(part, "mode", json_string("l2"));
    }
    json_object_set_new(part, "inside", inside);
    json_object_set_new(part, "gateways", gateways);
}

/* Lists the addresses that must be unused on the parent's network. */
static json_t *list_probed(const struct device *device, const char *type)
{
    static const char *const families[][2] = {{"ipv4.address", "ipv4.neighbor_probe"},
                                              {"ipv6.address", "ipv6.neighbor_probe"}};
    json_t *list = json_array();
    for (size_t i = 0; i < 2 && str_eq(type, "routed"); i++) {
        char item[64];
        const char *at = device_get(device, families[i][0]);
        while (at != NULL && !str_eq(at, "none") &&
               key_bool(&nic_options, families[i][1], device_get(device, families[i][1])) &&
               config__next_item(&at, item, sizeof item)) {
            json_array_append_new(list, json_string(item));
        }
    }
    return list;
}

/* A routed NIC needs forwarding on its parent. */
static int check_forwarding(const struct device *device, const char *parent, struct error *err)
{
    static const struct {
        const char *option, *path;
    } switches[] = {{"ipv4.address", "ipv4/conf/%s/forwarding"},
                    {"ipv6.address", "ipv6/conf/%s/forwarding"},
                    {"ipv6.address", "ipv6/conf/%s/proxy_ndp"}};
    for (size_t i = 0; *parent != '\0' && i < countof(switches); i++) {
        char path[96], name[128];
        struct buf text = {0};
        const char *addresses = device_get(device, switches[i].option);
        if (addresses == NULL || str_eq(addresses, "none")) {
            continue;
        }
        snprintf(path, sizeof path, switches[i].path, parent); /* The format is from the table above. */
        snprintf(name, sizeof name, "/proc/sys/net/%s", path);
        bool on = file_read(name, 16, &text, ERROR_IGNORED) == STATUS_OK && text.data != NULL && text.data[0] == '1';
        buf_free(&text);
        if (!on) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "Failed to start device \"%s\": Routed mode requires sysctl net/%s=1", device->name, path);
        }
    }
    return STATUS_OK;
}

/* If the start gave liblxc no script for the NIC, a reboot from inside would bring it back without ACLs. */
static bool would_reboot_without_script(const struct device_view *view, const struct device *device)
{
    enum { CONFIG_BYTES_MAX = 16 << 20 };
    json_t *started = view->now != NULL ? devices__recorded(view->host, view->key, "started") : NULL;
    bool lacks_script = false;
    for (size_t i = 0; i < json_array_size(started); i++) {
        const json_t *nic = json_array_get(started, i);
        if (parts__kind(nic) != &nic_part || taps__is_tap(nic) || !str_eq(part_text(nic, "device"), device->name) ||
            !str_eq(part_text(nic, "type"), "bridged")) {
            continue;
        }
        struct buf config = {0};
        char *path = runtime_file(view->host, view->key, "config");
        lacks_script = file_read(path, CONFIG_BYTES_MAX, &config, ERROR_IGNORED) != STATUS_OK || config.data == NULL ||
                       strstr(config.data, arena_printf(view->arena, "/nic.%s'", nics__first_name(nic))) == NULL;
        buf_free(&config);
        free(path);
    }
    json_decref(started);
    return lacks_script;
}

/* Copies the options security.acls* into the part of a NIC whose ACLs this host enforces. */
static int add_acls(const struct device_view *view, const struct device *device, json_t *part, struct error *err)
{
    const char *type = part_text(part, "type");
    if (device_get(device, "security.acls") == NULL || str_eq(type, "ovn")) {
        return STATUS_OK;
    }
    if (!str_eq(type, "bridged")) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Failed to start device \"%s\": Option \"security.acls\" cannot be used with nictype \"%s\"",
                         device->name, type);
    }
    if (would_reboot_without_script(view, device)) {
        return error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
                             "Device \"%s\" cannot get security.acls until the instance is restarted, because it "
                             "was started without a script for that NIC",
                             device->name);
    }
    json_t *options = json_pack("{s:s}", "hwaddr", part_text(part, "hwaddr"));
    for (size_t i = 0; i < device->option_count; i++) {
        if (str_prefix(device->options[i].key, "security.acls")) {
            json_object_set_new(options, device->options[i].key, json_string(device->options[i].value));
        }
    }
    json_object_set_new(part, "acls", options);
    return STATUS_OK;
}

static int add_script(const struct device_view *view, const struct device *device, json_t *part, struct error *err)
{
    const char *priority = view->spec != NULL ? config__get(view->spec, "limits.network.priority") : NULL;
    struct nic_setup setup = {.device = device,
                              .type = part_text(part, "type"),
                              .interface = part_text(part, "host_name"),
                              .parent = part_text(part, "parent"),
                              .hwaddr = part_text(part, "hwaddr"),
                              .priority = str_eq(priority, "0") ? NULL : priority};
    struct buf up = {0}, down = {0};
    if (json_object_get(part, "acls") != NULL) { /* `down` leaves the table alone, so a change opens no gap. */
        nic_acls__add_commands(view->host, setup.interface, &up);
    }
    nic_script(&setup, &up, &down);
    int status = STATUS_OK;
    if (up.len > 0 && (!nic_name_plain(setup.interface) || !nic_name_plain(setup.parent))) {
        status =
            error_set(err, STATUS_INVALID_ARGUMENT,
                      "Failed to start device \"%s\": its options need interfaces whose names have letters, digits, "
                      "\"_\", \".\" and \"-\" only",
                      device->name);
    }
    json_object_set_new(part, "up", json_string(up.len > 0 ? up.data : ""));
    json_object_set_new(part, "down", json_string(down.len > 0 ? down.data : ""));
    buf_free(&up);
    buf_free(&down);
    return status;
}

/* A NIC that has been attached since before its project was isolated waits for the next start. */
static bool is_isolated(const struct device_view *view, const struct device *device, const char *network,
                        struct network_subnets *out)
{
    const json_t *now = devices__now(view, device->name, nic_part.name);
    const bool waits = str_eq(part_text(now, "network"), network) && json_object_get(now, "isolation") == NULL;
    return view->spec->isolated && !waits && networks__subnets(view->host, network, view->arena, out) &&
           (out->subnets[0].family != 0 || out->subnets[1].family != 0);
}

static int add_isolation(const struct device_view *view, const struct device *device, json_t *part, struct error *err)
{
    static const char *const keys[] = {"ipv4.routes", "ipv6.routes", "ipv4.routes.external", "ipv6.routes.external"};
    const char *routes = "";
    if (!nic_name_plain(part_text(part, "host_name")) || !device_is_mac(part_text(part, "hwaddr"))) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Failed to start device \"%s\": An isolated NIC needs a valid hwaddr, and a host_name of "
                         "letters, digits, \"_\", \".\" and \"-\"",
                         device->name);
    }
    for (size_t i = 0; i < countof(keys); i++) {
        const char *value = device_get(device, keys[i]);
        routes = value != NULL ? arena_printf(view->arena, "%s%s,", routes, value) : routes;
    }
    json_object_set_new(part, "isolation", json_pack("{s:s}", "routes", routes));
    return STATUS_OK;
}

/* Filters, NAT proxies and the isolation on a standard bridge need the NIC's addresses. Returns a copy of the device
 * with the missing ones added by its network, or NULL with an error. */
static const struct device *with_addresses(const struct device_view *view, const struct device *device,
                                           const char *network, const char *hwaddr, bool reserves, struct error *err)
{
    static const char *const families[][2] = {{"security.ipv4_filtering", "ipv4.address"},
                                              {"security.ipv6_filtering", "ipv6.address"}};
    const struct nic_wish wish = {.key = view->key,
                                  .device = device->name,
                                  .network = network,
                                  .hwaddr = hwaddr,
                                  .keep = !view->dry_run,
                                  .named = view->spec->named_addresses,
                                  .named_count = view->spec->n_named_addresses};
    struct device_option *options = arena_alloc(view->arena, (device->option_count + 2) * sizeof *options);
    struct device *whole = arena_alloc(view->arena, sizeof *whole);
    *whole = (struct device){device->name, options, 0};
    for (size_t i = 0; i < 2; i++) {
        char *address = NULL;
        if (device_get(device, families[i][1]) != NULL || (!reserves && !devices__flag(device, families[i][0], false) &&
                                                           !nat_targets__needs_address(view, device, i == 1))) {
            continue;
        }
        if (networks__find_address(view->host, &wish, i == 1, view->arena, &address, err) != STATUS_OK) {
            error_prefix(err, "Failed to start device \"%s\"", device->name);
            return NULL;
        }
        options[whole->option_count++] = (struct device_option){families[i][1], address};
    }
    memcpy(options + whole->option_count, device->options, device->option_count * sizeof *options);
    whole->option_count += device->option_count;
    return whole;
}

static void mark_nat_targets(const struct device_view *view, const struct device *device, json_t *part)
{
    for (size_t i = 0; i < 2; i++) {
        if (nat_targets__needs_address(view, device, i == 1)) {
            json_object_set_new(part, nat_targets__flags[i], json_true());
        }
    }
}

/* Adds what only some types of NIC have, to the NIC's part or as further parts. */
static int complete_for_type(struct device_view *view, const struct device *device, const struct network_nic *at,
                             json_t *part, struct error *err)
{
    if (!devices__flag(device, "connected", true)) {
        if (!nic_is_pair(at->kind) && !taps__is_tap(part)) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Failed to start device \"%s\": A container's NIC of type %s cannot have connected=false; "
                             "use attached=false",
                             device->name, at->kind);
        }
        json_object_set_new(part, "disconnected", json_true());
    }
    if (str_eq(at->kind, "ipvlan") && taps__is_tap(part)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Failed to start device \"%s\": Virtual machines do not support NICs of type ipvlan",
                         device->name);
    }
    if (str_eq(at->kind, "routed") || str_eq(at->kind, "ipvlan")) {
        add_inside(part, device, at->kind);
        json_object_set_new(part, "probed", list_probed(device, at->kind));
        if (at->vlan[0] == '\0' && !str_eq(device_get(device, "mode"), "l2") &&
            check_forwarding(device, at->parent, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (str_eq(device_get(device, "type"), "infiniband")) {
        return nodes__add_infiniband(view, device, at->parent, err);
    }
    if (str_eq(at->kind, "ovn") && nic_ovn__add_port(view, device, part, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!nic_is_pair(at->kind)) {
        return STATUS_OK;
    }
    add_first_name(view, device, part);
    return add_script(view, device, part, err);
}

int nics__describe(struct device_view *view, const struct device *device, struct error *err)
{
    struct network_nic at;
    if (nic_parents__find(view, device, &at, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool on_lan = nic_lan__inherit_vlans(view, &device, &at);
    if (check_parent(view, device, &at, err) != STATUS_OK ||
        (str_eq(at.kind, "sriov") && sriov__choose(view, device, &at, err) != STATUS_OK) ||
        nic_claims__check(view, device, &at, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool mtu_inherited = inherit_mtu(view, device, &at);
    if (add_vlan(view, device, &at, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool machine = devices__is_machine(view);
    const bool on_host = machine || nic_is_pair(at.kind); /* it has an interface of its own on the host */
    /* These keep the parent's MAC address. */
    const bool own = str_eq(at.kind, "physical") || str_eq(at.kind, "ipvlan");
    const char *name = configured_or_chosen(view, device, "name"), *hwaddr = device_get(device, "hwaddr"),
               *host_name = configured_or_chosen(view, device, "host_name");
    if (device_get(device, "name") == NULL) {
        name = name != NULL ? name : find_free_name(view);
        devices__decide(view, device->name, "name", name);
    } else {
        devices__decide(view, device->name, "name", NULL); /* Remove an earlier automatic name. */
    }
    if (hwaddr != NULL) {
        devices__decide(view, device->name, "hwaddr", NULL);
    } else if (!own) {
        hwaddr = configured_or_chosen(view, device, "hwaddr");
        /* Earlier versions stored any text, and the value goes into scripts and dnsmasq's files. */
        hwaddr = hwaddr != NULL && device_is_mac(hwaddr) ? hwaddr : nics__random_address(view->arena, "00:16:3e");
        devices__decide(view, device->name, "hwaddr", hwaddr);
    }
    if (on_host && host_name == NULL) {
        char hex[9];
        random_hex(hex, 4);
        host_name = arena_printf(view->arena, "%s%s", machine ? "tap" : "veth", hex);
    }
    devices__decide(view, device->name, "host_name", on_host ? host_name : at.parent);
    const bool bridged = str_eq(at.kind, "bridged"); /* A managed bridge may also be named as `parent`. */
    const struct device *configured = device;
    struct network_subnets network;
    const bool isolated = bridged && is_isolated(view, device, at.parent, &network);
    if (bridged &&
        (device = with_addresses(view, device, at.parent, hwaddr, isolated && !network.is_overlay, err)) == NULL) {
        return (int)err->code;
    }
    const char *ipv4 = device_get(device, "ipv4.address"), *ipv6 = device_get(device, "ipv6.address");
    json_t *part = json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s}", "device", device->name,
                             "kind", nic_part.name, "type", at.kind, "parent", at.parent, "name", name, "hwaddr",
                             hwaddr != NULL ? hwaddr : "", "host_name", on_host ? host_name : "", "mtu", at.mtu,
                             "network", bridged ? at.parent : "", "instance", view->spec->name, "ipv4",
                             bridged && ipv4 != NULL && !str_eq(ipv4, "none") ? ipv4 : "", "ipv6",
                             bridged && ipv6 != NULL && !str_eq(ipv6, "none") ? ipv6 : "");
    if (json_array_append_new(view->parts, part) < 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A name of device \"%s\" is not UTF-8", device->name);
    }
    if (machine) {
        json_object_set_new(part, "tap", json_true());
    }
    if (mtu_inherited) {
        json_object_set_new(part, "mtu_inherited", json_true());
    }
    add_port_mtu(part);
    nic_parents__add_altnames(view, part);
    mark_nat_targets(view, configured, part);
    if (nic_addresses__check_fixed(view, configured, part, err) != STATUS_OK ||
        (isolated && add_isolation(view, device, part, err) != STATUS_OK) ||
        add_acls(view, device, part, err) != STATUS_OK ||
        complete_for_type(view, device, &at, part, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (on_lan) {
        nic_lan__complete(view, part);
    }
    return nic_addresses__describe(view, device, part, err);
}
