/* See nic_addresses.h. */
#include "nic_addresses.h"

#include "proto/core/hint.h"
#include "proto/core/program.h"
#include "server/agent/network/network_subnets.h"
#include "server/agent/runtime/runtime.h"
#include "server/agent/system/detached.h"
#include "server/agent/system/tools.h"
#include "server/helpers/init/plan.h"
#include "server/model/device_rules.h"
#include "server/model/networks/dhcp_routes.h"
#include "unused_address.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define PID_FILE_OPTION "--pid-file="

enum { ARGUMENTS_MAX = 16 + DHCP_ROUTES_MAX, STOP_MS_MAX = 1000 };

/* ---- describing ---- */

static void add_text(json_t *part, const char *list, const char *text)
{
    json_array_append_new(json_object_get(part, list), json_string(text));
}

/* `list` is the network's ipv4.dhcp.routes. The part has no "routes" without it, like those of earlier versions. */
static void add_routes(json_t *part, const char *list)
{
    char subnet[SUBNET_TEXT_MAX], gateway[SUBNET_TEXT_MAX];
    if (str_empty(list) || !dhcp_routes_valid(list)) {
        return;
    }
    json_t *routes = json_array();
    while (config__next_item(&list, subnet, sizeof subnet) && config__next_item(&list, gateway, sizeof gateway)) {
        json_array_append_new(routes, json_sprintf("%s,%s", subnet, gateway));
    }
    json_object_set_new(part, "routes", routes);
}

static bool describe_ovn(const struct device_view *view, const struct device *device, json_t *part)
{
    for (size_t i = 0; i < view->spec->n_ovn_nics; i++) {
        const Covey__Internal__V1__OvnNic *nic = view->spec->ovn_nics[i];
        if (!str_eq(nic->device, device->name)) {
            continue;
        }
        for (size_t k = 0; k < nic->n_addresses && k < nic->n_gateways && k < 2; k++) {
            add_text(part, "addresses", nic->addresses[k]);
            add_text(part, "gateways", nic->gateways[k]);
        }
        add_routes(part, nic->routes);
        json_object_set_new(part, "nameservers", json_string(nic->nameservers));
        json_object_set_new(part, "domains", json_string(nic->domains));
        return nic->n_addresses > 0;
    }
    return false;
}

/* Returns the NIC's own address, the one that it is running with, or a new one; "none" if it has none. */
static int choose_address(const struct device_view *view, const struct device *device, const json_t *nic,
                          const struct subnet *subnet, bool ipv6, char **out, struct error *err)
{
    const json_t *now = devices__now(view, device->name, nic_part.name);
    const char *own = device_get(device, ipv6 ? "ipv6.address" : "ipv4.address");
    const char *present = part_text(now, ipv6 ? "ipv6" : "ipv4");
    const struct nic_wish wish = {.key = view->key,
                                  .device = device->name,
                                  .network = part_text(nic, "network"),
                                  .hwaddr = part_text(nic, "hwaddr"),
                                  .keep = true,
                                  .named = view->spec->named_addresses,
                                  .named_count = view->spec->n_named_addresses};
    struct subnet address;
    if (own == NULL && str_eq(part_text(now, "network"), wish.network) &&
        str_eq(part_text(now, "hwaddr"), wish.hwaddr) && address_parse(present, &address) == 0 &&
        subnet_contains(subnet, &address)) {
        own = present;
    }
    *out = arena_strdup(view->arena, own);
    return own != NULL ? STATUS_OK : networks__find_address(view->host, &wish, ipv6, view->arena, out, err);
}

/* Leaves *found false if the network is not managed, or has not allocated the addresses yet. */
static int describe_managed(const struct device_view *view, const struct device *device, json_t *nic, json_t *part,
                            bool *found, struct error *err)
{
    struct network_subnets network;
    if (!networks__subnets(view->host, part_text(nic, "network"), view->arena, &network)) {
        return STATUS_OK;
    }
    for (size_t family = 0; family < 2; family++) {
        const struct subnet *subnet = &network.subnets[family];
        struct error why = ERROR_INIT;
        char *address = "none";
        if (subnet->family != 0 &&
            choose_address(view, device, nic, subnet, family == 1, &address, &why) == STATUS_RESOURCE_EXHAUSTED) {
            *err = why;
            return error_prefix(err, "Failed to start device \"%s\"", device->name);
        }
        if (why.code == STATUS_OK && !str_eq(address, "none")) {
            add_text(part, "addresses", arena_printf(view->arena, "%s/%u", address, subnet->prefix));
            add_text(part, "gateways", network.gateways[family]);
            json_object_set_new(nic, family == 1 ? "ipv6" : "ipv4", json_string(address));
            json_object_set_new(nic, "announced", json_true());
            add_routes(part, family == 0 ? network.routes : NULL);
            *found = true;
        }
    }
    json_object_set_new(part, "nameservers", json_string(*found ? network.nameserver : ""));
    json_object_set_new(part, "domains", json_string(network.domains));
    return STATUS_OK;
}

static const struct family {
    const char *address, *gateway, *filter, *everything;
} families[] = {{"ipv4.address", "ipv4.gateway", "security.ipv4_filtering", "0.0.0.0/0"},
                {"ipv6.address", "ipv6.gateway", "security.ipv6_filtering", "::/0"}};

static bool has_prefix_length(const struct device *device, const struct family *family)
{
    const char *address = device_get(device, family->address);
    return address != NULL && strchr(address, '/') != NULL;
}

/* Removes the family's default route from the part, whether it is a gateway or one of the network's routes. */
static void remove_default_route(json_t *part, const struct family *family)
{
    json_t *gateways = json_object_get(part, "gateways"), *routes = json_object_get(part, "routes");
    for (size_t i = json_array_size(gateways); i > 0; i--) {
        if ((strchr(json_string_value(json_array_get(gateways, i - 1)), ':') != NULL) == (family != families)) {
            json_array_remove(gateways, i - 1);
        }
    }
    for (size_t i = json_array_size(routes); i > 0; i--) {
        if (str_prefix(json_string_value(json_array_get(routes, i - 1)), family->everything)) {
            json_array_remove(routes, i - 1);
        }
    }
}

/* The NIC's own addresses and gateways replace those of its network, of a DHCP server and of routers. */
static void add_own_settings(const struct device *device, json_t *part, bool has_lease)
{
    for (const struct family *family = families; family < families + 2; family++) {
        const char *gateway = device_get(device, family->gateway);
        if (has_prefix_length(device, family)) {
            add_text(part, "addresses", device_get(device, family->address));
        }
        if (gateway == NULL || str_eq(gateway, "auto")) {
            continue;
        }
        remove_default_route(part, family);
        if (family != families) {
            add_text(part, "gateways", IGNORE_ROUTERS);
        }
        if (family == families && has_lease) {
            json_object_set_new(part, "lease_gateway", json_string(gateway));
        } else if (!str_eq(gateway, "none")) {
            add_text(part, "gateways", gateway);
        }
    }
}

static bool is_application(const struct device_view *view)
{
    char *path = runtime_file(view->host, view->key, APPLICATION_DIRECTORY);
    const bool found = access(path, F_OK) == 0;
    free(path);
    return found;
}

/* Whether DHCP, or covey itself in an application, would give the NIC another address. Without DHCP, the guest sets its
 * own. On a bridge that is named as `parent`, the address may only be meant for the filter. */
static bool gets_other_address(const struct device_view *view, const struct device *device,
                               const struct network_subnets *network, size_t family, const struct subnet *address)
{
    const struct subnet *subnet = &network->subnets[family];
    if (subnet->family == 0 || subnet_contains(subnet, address) ||
        (!network->has_dhcp[family] && !is_application(view))) {
        return false;
    }
    return device_get(device, "network") != NULL || !devices__flag(device, families[family].filter, false);
}

int nic_addresses__check_fixed(const struct device_view *view, const struct device *device, const json_t *nic,
                               struct error *err)
{
    const json_t *now = devices__now(view, device->name, nic_part.name);
    const char *name = part_text(nic, "network");
    struct network_subnets network;
    if (device_get(device, "vlan") != NULL || !networks__subnets(view->host, name, view->arena, &network)) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < 2; i++) {
        const char *text = device_get(device, families[i].address);
        struct subnet address;
        if (text == NULL || address_parse(text, &address) != 0 ||
            str_eq(part_text(now, i == 0 ? "ipv4" : "ipv6"), text)) {
            continue;
        }
        if (gets_other_address(view, device, &network, i, &address)) {
            error_set(err, STATUS_FAILED_PRECONDITION,
                      "Failed to start device \"%s\": Address %s is not within the subnet of network \"%s\"",
                      device->name, text, name);
            return error_hint(err, "change the network, or change or unset %s of this NIC", families[i].address);
        }
    }
    return STATUS_OK;
}

int nic_addresses__describe(struct device_view *view, const struct device *device, json_t *nic, struct error *err)
{
    const char *type = part_text(nic, "type");
    /* liblxc sets the addresses of the first two types, and the others have no network that could provide any. */
    if (view->dry_run || str_eq(type, "routed") || str_eq(type, "ipvlan") || str_eq(type, "p2p") ||
        !str_eq(device_get(device, "type"), "nic") || !is_application(view)) {
        return STATUS_OK;
    }
    for (const struct family *family = families; family < families + 2; family++) {
        if (has_prefix_length(device, family) &&
            unused_address__describe(view, device, family->address, nic, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    json_t *part = json_pack("{s:s, s:s, s:s, s:[], s:[]}", "device", device->name, "kind", address_part.name,
                             "interface", part_text(nic, "name"), "addresses", "gateways");
    json_array_append_new(view->parts, part);
    bool found = describe_ovn(view, device, part);
    if (!found && describe_managed(view, device, nic, part, &found, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_set_new(part, "of", json_copy(nic)); /* so that it is replaced whenever the NIC is */
    const bool has_lease =
        !found && !str_eq(device_get(device, "ipv4.address"), "none") && !has_prefix_length(device, &families[0]);
    add_own_settings(device, part, has_lease);
    if (!has_lease) {
        return STATUS_OK;
    }
    json_object_set_new(part, "hostname", json_string(view->spec->name));
    return host__has_tool("udhcpc")
               ? STATUS_OK
               : error_set(
                     err, STATUS_FAILED_PRECONDITION,
                     "Failed to start device \"%s\": An application needs udhcpc on the host to get an address on "
                     "this network",
                     device->name);
}

/* ---- the part ---- */

static int run_helper(const struct part_owner *owner, const json_t *part, const char *mode, const json_t *arguments,
                      struct error *err)
{
    char pid[24], *program = program_find("covey-address", err);
    const char *argv[ARGUMENTS_MAX] = {program, mode, pid, part_text(part, "interface")};
    const size_t fixed = 4;
    covey_assert(fixed + json_array_size(arguments) < ARGUMENTS_MAX);
    snprintf(pid, sizeof pid, "%lld", (long long)owner->pid);
    for (size_t i = 0; i < json_array_size(arguments); i++) {
        argv[fixed + i] = json_string_value(json_array_get(arguments, i));
    }
    const int status = program != NULL ? tool__run(argv, NULL, NULL, err) : (int)err->code;
    free(program);
    return status;
}

static char *pid_file(const struct part_owner *owner, const json_t *part)
{
    char *name = device_file_name(part_text(part, "device"), "");
    char *path = runtime_file(owner->host, owner->key, "dhcp.%s.pid", name);
    free(name);
    return path;
}

static void stop_client(const struct part_owner *owner, const json_t *part)
{
    char *path = pid_file(owner, part);
    int pid = 0;
    const int pidfd = access(path, F_OK) == 0 ? detached_find(PID_FILE_OPTION, path, &pid) : -1;
    if (pidfd >= 0) {
        detached_stop(pidfd, STOP_MS_MAX);
        close(pidfd);
    }
    unlink(path);
    free(path);
}

static int start_client(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char *path = pid_file(owner, part), *option = xasprintf(PID_FILE_OPTION "%s", path);
    char *resolver = runtime_file(owner->host, owner->key, APPLICATION_DIRECTORY "/" APPLICATION_LEASED_RESOLVER);
    json_t *arguments =
        json_pack("[s, s, O*]", part_text(part, "hostname"), resolver, json_object_get(part, "lease_gateway"));
    stop_client(owner, part);
    const int status = run_helper(owner, part, option, arguments, err);
    json_decref(arguments);
    free(resolver);
    free(option);
    free(path);
    return status;
}

static int attach_addresses(const struct part_owner *owner, const json_t *part, struct error *err)
{
    const bool has_lease = *part_text(part, "hostname") != '\0';
    json_auto_t *arguments = json_copy(json_object_get(part, "addresses"));
    json_array_extend(arguments, json_object_get(part, "routes")); /* A default route among them wins. */
    json_array_extend(arguments, json_object_get(part, "gateways"));
    if (!has_lease) {
        return run_helper(owner, part, "set", arguments, err);
    }
    if (json_array_size(arguments) > 0 && run_helper(owner, part, "add", arguments, err) != STATUS_OK) {
        return (int)err->code;
    }
    return start_client(owner, part, err);
}

static int detach_addresses(const struct part_owner *owner, const json_t *part, struct error *err)
{
    stop_client(owner, part);
    json_auto_t *arguments = json_copy(json_object_get(part, "addresses"));
    json_array_extend(arguments, json_object_get(part, "gateways"));
    return run_helper(owner, part, *part_text(part, "hostname") != '\0' ? "release" : "clear", arguments, err);
}

const struct part_kind address_part = {
    .name = "addresses", .attach = attach_addresses, .detach = detach_addresses, .ended = stop_client};
