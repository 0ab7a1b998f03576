/* Devices of type proxy. Without NAT, a helper process forwards the connections. It exits with the container's init and
 * outlives the daemon, which finds it by its lock on a file in the run-time directory.
 *
 * With NAT, an nftables table forwards them. A listener on loopback still gets a process, because routing it would let
 * containers reach the host's own loopback services. */
#include "device_parts.h"
#include "device_process.h"
#include "devices.h"
#include "nat_targets.h"
#include "server/agent/network/firewall/nat_rules.h"
#include "server/agent/network/networks.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/link.h"
#include "server/model/device_rules.h"
#include "server/model/devices/application_nics.h"
#include "server/model/devices/proxy_rules.h"
#include "server/model/syntax.h"
#include <net/if.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* ---- NAT ---- */

/* The same as find_target() for an address that the NIC's network has reserved. NICs are described first. */
static const struct device *find_reserved_target(const struct device_view *view, bool ipv6, char out[SUBNET_TEXT_MAX])
{
    const struct device *nic = nat_targets__find(view, ipv6);
    for (size_t i = 0; nic != NULL && i < json_array_size(view->parts); i++) {
        const json_t *part = json_array_get(view->parts, i);
        const char *address = part_text(part, ipv6 ? "ipv6" : "ipv4");
        if (parts__kind(part) == &nic_part && str_eq(part_text(part, "device"), nic->name) && *address != '\0') {
            snprintf(out, SUBNET_TEXT_MAX, "%s", address);
            return nic;
        }
    }
    return NULL;
}

/* Whether `connect` refers to a static address of the device, which is then written to `out`. */
static bool has_static_target(const struct device *nic, const struct proxy_address *connect, char out[SUBNET_TEXT_MAX])
{
    const char *at = device_get(nic, connect->v6 ? "ipv6.address" : "ipv4.address");
    struct subnet address;
    while (str_eq(device_get(nic, "type"), "nic") && config__next_item(&at, out, SUBNET_TEXT_MAX) &&
           (address_parse(out, &address) == 0 ||
            (nic_application_option(nic) != NULL && subnet_parse(out, &address) == 0))) {
        subnet_text(&address, false, out);
        if (proxy_address_any(connect) || str_eq(out, connect->host)) {
            return true;
        }
    }
    return false;
}

/* Returns the attached NIC whose address `connect` refers to, or NULL, and writes that address to `out`. */
static const struct device *find_target(const struct device_view *view, const struct proxy_address *connect,
                                        char out[SUBNET_TEXT_MAX])
{
    for (size_t i = 0; i < view->count; i++) {
        if (!config__is_detached(&view->devices[i]) && has_static_target(&view->devices[i], connect, out)) {
            return &view->devices[i];
        }
    }
    return proxy_address_any(connect) ? find_reserved_target(view, connect->v6, out) : NULL;
}

static bool may_lead_to_detached_nic(const struct device_view *view, const struct proxy_address *connect)
{
    char address[SUBNET_TEXT_MAX];
    for (size_t i = 0; i < view->count; i++) {
        const struct device *nic = &view->devices[i];
        if (str_eq(device_get(nic, "type"), "nic") && config__is_detached(nic) &&
            (proxy_address_any(connect) || has_static_target(nic, connect, address))) {
            return true;
        }
    }
    return false;
}

/* Returns the interface to which the NIC is attached, or "". */
static const char *parent_of(const struct device_view *view, const struct device *nic)
{
    const char *network = device_get(nic, "network");
    const char *parent =
        network != NULL ? host_network_interface(view->host, network, view->arena) : device_get(nic, "parent");
    char name[IF_NAMESIZE];
    snprintf(name, sizeof name, "%s", plain_interface_name_valid(parent) ? parent : "");
    link__resolve_name(name, sizeof name);
    return arena_strdup(view->arena, name);
}

static int describe_process(struct device_view *view, const struct device *device, const char *connect,
                            struct error *err);

static int describe_nat(struct device_view *view, const struct device *device, struct error *err)
{
    struct proxy_address listen;
    struct proxy_address connect;
    char target[SUBNET_TEXT_MAX];
    char digest[65];
    if (view->dry_run) {
        return STATUS_OK; /* a validation does not include the NIC among its devices */
    }
    if (proxy_address_parse(device_get(device, "listen"), &listen, err) != STATUS_OK ||
        proxy_address_parse(device_get(device, "connect"), &connect, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct device *nic = find_target(view, &connect, target);
    const char *protocol = connect.protocol == PROXY_TCP ? "tcp" : "udp";
    if (nic == NULL && may_lead_to_detached_nic(view, &connect)) {
        return STATUS_OK; /* The proxy returns with its NIC. */
    }
    if (nic == NULL) {
        return error_set(
            err, STATUS_INVALID_ARGUMENT,
            "Failed to start device \"%s\": Connect IP \"%s\" must be one of the instance's static IPs, or "
            "a wildcard with a NIC that gets its address from a managed bridge or overlay",
            device->name, connect.host);
    }
    if (proxy_address_loopback(&listen) && devices__is_machine(view)) {
        return error_set(
            err, STATUS_INVALID_ARGUMENT,
            "Failed to start device \"%s\": A proxy of a virtual machine cannot listen on a loopback address",
            device->name);
    }
    if (proxy_address_loopback(&listen)) {
        return describe_process(
            view, device,
            arena_printf(view->arena, connect.v6 ? "%s:[%s]:%s" : "%s:%s:%s", protocol, target, connect.ports), err);
    }
    const char *id = arena_printf(view->arena, "%s/%s", view->key, device->name);
    sha256_hex(id, strlen(id), digest);
    json_array_append_new(view->parts,
                          json_pack("{s:s, s:s, s:s+, s:s, s:s, s:s, s:s, s:s, s:s, s:s}", "device", device->name,
                                    "kind", nat_part.name, "table", "covey_nat_", digest, "nic", nic->name, "protocol",
                                    protocol, "listen", listen.host, "listen_ports", listen.ports, "target", target,
                                    "target_ports", connect.ports, "bridge", parent_of(view, nic)));
    return STATUS_OK;
}

/* Replaces the table by `rules`. Adding it first lets the deletion succeed if it does not exist. */
static int write_table(const json_t *part, const char *rules, struct error *err)
{
    struct buf script = {0};
    buf_printf(&script, "add table inet %.26s\ndelete table inet %.26s\n%s", part_text(part, "table"),
               part_text(part, "table"), rules);
    return nft__commit(&script, err);
}

static int attach_nat(const struct part_owner *owner, const json_t *part, struct error *err)
{
    (void)owner;
    if (json_object_get(part, "rules") != NULL) { /* recorded by an earlier version */
        return write_table(part, part_text(part, "rules"), err);
    }
    struct nat_rules rules = {0};
    struct buf table = {0};
    nat_rules_add(&rules, &(struct nat_mapping){.listen = part_text(part, "listen"),
                                                .target = part_text(part, "target"),
                                                .protocol = part_text(part, "protocol"),
                                                .listen_ports = part_text(part, "listen_ports"),
                                                .target_ports = part_text(part, "target_ports")});
    if (*part_text(part, "bridge") != '\0') {
        nat_rules_add_neighbor_rule(&rules.hairpin, part_text(part, "bridge"));
    }
    buf_printf(&table, "table inet %.26s {\n", part_text(part, "table"));
    nat_rules_finish(&rules, &table);
    buf_puts(&table, "}\n");
    const int status = write_table(part, table.data, err);
    buf_free(&table);
    return status;
}

static int detach_nat(const struct part_owner *owner, const json_t *part, struct error *err)
{
    (void)owner;
    return write_table(part, "", err);
}

static void nat_ended(const struct part_owner *owner, const json_t *part)
{
    struct error err = ERROR_INIT;
    if (write_table(part, "", &err) != STATUS_OK) {
        log_warn("host.proxies", "instance=%s text=\"%s\"", owner->key, err.text);
    }
}

const struct part_kind nat_part = {.name = "nat", .attach = attach_nat, .detach = detach_nat, .ended = nat_ended};

/* ---- a forwarding process ---- */

static json_int_t integer_option(const struct device *device, const char *key)
{
    const char *text = device_get(device, key);
    return text != NULL ? (json_int_t)strtoll(text, NULL, 10) : 0;
}

static int describe_process(struct device_view *view, const struct device *device, const char *connect,
                            struct error *err)
{
    json_t *part = json_pack("{s:s, s:s, s:s, s:s, s:b, s:b, s:I, s:I, s:I, s:I, s:I}", "device", device->name, "kind",
                             proxy_part.name, "listen", device_get(device, "listen"), "connect", connect, "inside",
                             proxy_listens_inside(device), "header", devices__flag(device, "proxy_protocol", false),
                             "uid", integer_option(device, "uid"), "gid", integer_option(device, "gid"), "mode",
                             (json_int_t)strtol(devices__option(device, "mode"), NULL, 8), "as_uid",
                             integer_option(device, "security.uid"), "as_gid", integer_option(device, "security.gid"));
    return json_array_append_new(view->parts, part) == 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "An address of device \"%s\" is not UTF-8", device->name);
}

int proxies__describe(struct device_view *view, const struct device *device, struct error *err)
{
    if (devices__is_machine(view) && !devices__flag(device, "nat", false)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Failed to start device \"%s\": A proxy of a virtual machine needs nat=true", device->name);
    }
    return devices__flag(device, "nat", false) ? describe_nat(view, device, err)
                                               : describe_process(view, device, device_get(device, "connect"), err);
}

static char *lock_path(const struct part_owner *owner, const json_t *part)
{
    char *name = device_file_name(part_text(part, "device"), ""),
         *path = runtime_file(owner->host, owner->key, "proxy.%s", name);
    free(name);
    return path;
}

static const char *find_proxy_fault(const struct part_owner *owner, const json_t *part, struct arena *arena)
{
    char *path = lock_path(owner, part);
    const bool runs = device_process_runs(path);
    free(path);
    return runs ? NULL : "its process has exited";
}

/* Removes the socket file on the host, which the process has no permission to do. */
static void remove_socket(const json_t *part)
{
    struct proxy_address listen;
    struct stat st;
    if (!json_is_true(json_object_get(part, "inside")) &&
        proxy_address_parse(part_text(part, "listen"), &listen, ERROR_IGNORED) == STATUS_OK && listen.path[0] == '/' &&
        lstat(listen.path, &st) == 0 && S_ISSOCK(st.st_mode)) {
        unlink(listen.path);
    }
}

static void stop_proxy(const struct part_owner *owner, const json_t *part)
{
    char *path = lock_path(owner, part);
    if (access(path, F_OK) == 0) { /* otherwise it never listened, and the socket is not its own */
        device_process_end(path);
        remove_socket(part);
    }
    free(path);
}

static int detach_proxy(const struct part_owner *owner, const json_t *part, struct error *err)
{
    (void)err;
    stop_proxy(owner, part);
    return STATUS_OK;
}

static int start_proxy(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char *path = lock_path(owner, part), *log = xasprintf("%s.log", path);
    int process = device_process_find(path), status = STATUS_OK;
    if (process >= 0) { /* the previous daemon started it */
        close(process);
    } else {
        status =
            instances__runtime(owner->host, owner->key)->start_proxy(owner->host, owner->key, part, path, log, err);
        if (status != STATUS_OK) { /* it may have started after the time limit */
            device_process_end(path);
        }
    }
    free(log);
    free(path);
    return status;
}

const struct part_kind proxy_part = {.name = "proxy",
                                     .attach = start_proxy,
                                     .detach = detach_proxy,
                                     .ended = stop_proxy,
                                     .find_fault = find_proxy_fault};
