/* The NICs of containers. At a start, liblxc creates them and runs our script (nic_script.h) on the host's end. This
 * file creates those that are added to a running container, with the same script. It also sets up the host's
 * side of a virtual machine's NICs (taps.c), at the start too. */
#include "devices.h"
#include "nic_script.h"
#include "proto/core/program.h"
#include "server/agent/network/firewall/nic_acls.h"
#include "server/agent/network/isolation/isolation.h"
#include "server/agent/network/networks.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/link.h"
#include "server/agent/system/sysfs.h"
#include "server/agent/system/tools.h"
#include "server/model/device_rules.h"
#include <errno.h>
#include <fcntl.h>
#include <net/if.h>
#include <poll.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <unistd.h>

enum {
    LATE_METRIC = 2048,   /* of a hot-plugged NIC's default route, so that existing routes win */
    RETURN_MS_MAX = 3000, /* for a physical interface to return after its container has exited */
    POLL_MS = 20,
    LINK_BYTES_MAX = 256,
};

bool nic_is_pair(const char *type)
{
    return str_eq(type, "bridged") || str_eq(type, "p2p") || str_eq(type, "routed") || str_eq(type, "ovn");
}

static bool is_physical(const json_t *nic)
{
    return str_eq(part_text(nic, "type"), "physical");
}

static bool is_disconnected(const json_t *nic)
{
    return json_object_get(nic, "disconnected") != NULL;
}

const char *nics__random_address(struct arena *arena, const char *head)
{
    uint8_t tail[3];
    random_bytes(tail, sizeof tail);
    return arena_printf(arena, "%s:%02x:%02x:%02x", head, tail[0], tail[1], tail[2]);
}

/* ---- addresses that somebody may have already ---- */

static int check_unused(const json_t *nic, struct error *err)
{
    const char *parent = part_text(nic, "parent"), *host_name = part_text(nic, "host_name");
    const json_t *address = NULL;
    size_t i = 0;
    if (*host_name != '\0' && tool__interface(host_name)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The host already has an interface \"%s\": choose another \"host_name\"", host_name);
    }
    json_array_foreach(json_object_get(nic, "probed"), i, address)
    {
        char hwaddr[LINK_HWADDR_BYTES];
        if (*parent != '\0' && link__find_neighbor(parent, json_string_value(address), hwaddr)) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "IP address \"%s\" in use on parent network \"%s\"",
                             json_string_value(address), parent);
        }
    }
    return STATUS_OK;
}

/* ---- scripts ---- */

const char *nics__first_name(const json_t *nic)
{
    return part_text(nic, json_object_get(nic, "first_name") != NULL ? "first_name" : "host_name");
}

bool nics__has_script(const json_t *nic)
{
    return !taps__is_tap(nic) && (*part_text(nic, "up") != '\0' || json_object_get(nic, "first_name") != NULL ||
                                  json_object_get(nic, "port_mtu") != NULL);
}

/* liblxc also looks for the script of a bridged NIC that starts without one, because the NIC may get filters later. */
static bool may_have_script(const json_t *nic)
{
    return nics__has_script(nic) || (!taps__is_tap(nic) && str_eq(part_text(nic, "type"), "bridged") &&
                                     nic_name_plain(part_text(nic, "host_name")));
}

char *nics__script_path(const struct host *host, const char *key, const json_t *nic)
{
    return runtime_file(host, key, "nic.%s", nics__first_name(nic));
}

/* Writes the script that liblxc runs. liblxc reports only that it failed, so the reason goes to a file for
 * nics__explain(). */
static int write_script(const struct part_owner *owner, const json_t *nic, struct error *err)
{
    const char *first = nics__first_name(nic);
    const char *name = part_text(nic, "host_name");
    char *path = nics__script_path(owner->host, owner->key, nic);
    struct buf text = {0};
    if (str_eq(part_text(nic, "type"), "ovn")) {
        nic_ovn__add_hook(nic, &text);
    }
    buf_puts(&text, "exec 2>\"$0.log\"\nset -e\n");
    if (!str_eq(first, name)) {
        buf_printf(&text,
                   "ip link del dev '%s' 2>/dev/null || true\n" /* the pair from before a reboot may linger */
                   "ip link set dev '%s' down\nip link set dev '%s' name '%s' up\n",
                   name, first, first, name);
    }
    if (json_object_get(nic, "port_mtu") != NULL) { /* liblxc gives both ends one MTU, and is not told the bridge. */
        buf_printf(&text, "ip link set dev '%s' mtu %s\nip link set dev '%s' master '%s'\n", name,
                   part_text(nic, "port_mtu"), name, part_text(nic, "parent"));
    }
    buf_puts(&text, part_text(nic, "up"));
    const int status = file_write_atomic(path, text.data, text.len, 0600, err);
    buf_free(&text);
    free(path);
    return status;
}

static int run_script(const char *text, struct error *err)
{
    char *script = xasprintf("set -e\n%s", text);
    int status = *text != '\0' ? tool__run((const char *const[]){"sh", "-s", NULL}, script, NULL, err) : STATUS_OK;
    free(script);
    return status;
}

/* Runs the `down` script. Each line may fail, because the interface may be gone. */
static void run_down(const json_t *nic)
{
    struct error err = ERROR_INIT;
    char *script = xasprintf("exec 2>/dev/null\n%s", part_text(nic, "down"));
    if (*part_text(nic, "down") != '\0' &&
        tool__run((const char *const[]){"sh", "-s", NULL}, script, NULL, &err) != STATUS_OK) {
        log_warn("host.nics", "interface=%s text=\"%s\"", part_text(nic, "host_name"), err.text);
    }
    free(script);
}

void nics__explain(const struct host *host, const char *key, const json_t *parts, struct error *err)
{
    const json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(parts, i, part)
    {
        char *path = nics__script_path(host, key, part), *log = xasprintf("%s.log", path);
        struct buf text = {0};
        if (nics__has_script(part) && file_read(log, 4096, &text, ERROR_IGNORED) == STATUS_OK && text.len > 0) {
            char cause[PROGRAM_CAUSE_BYTES];
            error_set(err, STATUS_FAILED_PRECONDITION, "Failed to start device \"%s\": %s", part_text(part, "device"),
                      program_cause(text.data, cause));
        }
        buf_free(&text);
        free(log);
        free(path);
    }
}

/* ---- ACLs and isolation ---- */

static int set_port(const struct part_owner *owner, const json_t *nic, struct error *err)
{
    const struct bridge_nic port = {.key = owner->key,
                                    .port = part_text(nic, "host_name"),
                                    .network = part_text(nic, "network"),
                                    .hwaddr = part_text(nic, "hwaddr"),
                                    .ipv4 = part_text(nic, "ipv4"),
                                    .ipv6 = part_text(nic, "ipv6"),
                                    .routes = part_text(json_object_get(nic, "isolation"), "routes"),
                                    .confined = json_object_get(nic, "isolation") != NULL};
    return *port.network != '\0' && nic_name_plain(port.port) && device_is_mac(port.hwaddr)
               ? isolation__set_port(owner->host, &port, err)
               : STATUS_OK;
}

void nics__adopt(const struct part_owner *owner, const json_t *parts)
{
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const json_t *part = json_array_get(parts, i);
        struct error err = ERROR_INIT;
        if (parts__kind(part) == &nic_part && set_port(owner, part, &err) != STATUS_OK) {
            log_warn("host.nics", "instance=%s text=\"%s\"", owner->key, err.text);
        }
    }
}

/* Isolates the port, and prepares the ACLs that the script loads. Without ACLs, it removes those that the NIC or
 * another of this name had. */
static int set_rules(const struct part_owner *owner, const json_t *nic, struct error *err)
{
    const json_t *options = json_object_get(nic, "acls");
    const char *interface = part_text(nic, "host_name");
    if (set_port(owner, nic, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (options != NULL) {
        return nic_acls__set(owner->host, interface, part_text(nic, "parent"), options, err);
    }
    return *interface != '\0' ? nic_acls__remove(owner->host, interface, err) : STATUS_OK;
}

/* Call after the interface is gone. The part of a start may be older than the NIC's ACLs, so it is not consulted. */
static void remove_rules(const struct part_owner *owner, const json_t *nic)
{
    const char *interface = part_text(nic, "host_name");
    struct error err = ERROR_INIT;
    if (*interface == '\0' || tool__interface(interface)) {
        return;
    }
    isolation__remove_port(owner->host, owner->key, interface);
    if (nic_acls__remove(owner->host, interface, &err) != STATUS_OK) {
        log_warn("host.nics", "interface=%s text=\"%s\"", interface, err.text);
    }
}

/* ---- interfaces that come and go while the container runs ---- */

/* Opens the container's network namespace. The path stays valid if its init exits. The caller closes *fd. */
static int open_network(const struct part_owner *owner, int *fd, char path[64], struct error *err)
{
    snprintf(path, 64, "/proc/%lld/ns/net", (long long)owner->pid);
    *fd = open(path, O_RDONLY | O_CLOEXEC);
    snprintf(path, 64, "/proc/%d/fd/%d", (int)getpid(), *fd);
    return *fd >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to enter the instance's network");
}

static int create_pair(const json_t *nic, const char *network, struct error *err)
{
    const char *host_name = part_text(nic, "host_name"), *mtu = part_text(nic, "mtu");
    struct arena arena;
    arena_init(&arena);
    const char *size = *mtu != '\0' ? arena_printf(&arena, " mtu %s", mtu) : "";
    const char *port_mtu = part_text(nic, "port_mtu");
    const char *host_size = *port_mtu != '\0' ? arena_printf(&arena, " mtu %s", port_mtu) : size;
    const char *make = arena_printf(
        &arena, "link add dev %s%s address %s type veth peer name %s%s address %s netns %s\n", host_name, host_size,
        nics__random_address(&arena, "fe:16:3e"), part_text(nic, "name"), size, part_text(nic, "hwaddr"), network);
    const char *join = str_eq(part_text(nic, "type"), "bridged")
                           ? arena_printf(&arena, "link set dev %s master %s\n", host_name, part_text(nic, "parent"))
                           : "";
    const char *raise = is_disconnected(nic) ? "" : arena_printf(&arena, "link set dev %s up\n", host_name);
    /* The container can raise its end at once, so ours stays down until the script has loaded the ACLs. */
    const bool has_acls = json_object_get(nic, "acls") != NULL;
    int status = link__run_batch(NULL, make, err); /* Runs alone, so that only a new pair is deleted below. */
    if (status == STATUS_OK) {
        status = link__run_batch(NULL, arena_printf(&arena, "%s%s", join, has_acls ? "" : raise), err);
        if (status == STATUS_OK) {
            status = run_script(part_text(nic, "up"), err);
        }
        if (status == STATUS_OK && has_acls) {
            status = link__run_batch(NULL, raise, err);
        }
        if (status != STATUS_OK) {
            run_down(nic);
            link__run_batch(NULL, arena_printf(&arena, "link del dev %s\n", host_name), ERROR_IGNORED);
        }
    }
    arena_clear(&arena);
    return status;
}

/* For ipvlan except in mode l2: the host answers for the container's addresses on the parent, and routes them. */
static int proxy_addresses(const json_t *nic, bool on, struct error *err)
{
    const json_t *item = NULL;
    size_t i = 0;
    int status = STATUS_OK;
    json_array_foreach(json_object_get(nic, "inside"), i, item)
    {
        const char *address = json_string_value(item), *verb = on ? "replace" : "del";
        char *lines = xasprintf("route %s %s dev lo\nneigh %s proxy %.*s dev %s\n", verb, address, verb,
                                (int)strcspn(address, "/"), address, part_text(nic, "parent"));
        if (status == STATUS_OK || !on) {
            status = link__run_batch(NULL, lines, err);
        }
        free(lines);
    }
    return status;
}

static bool is_proxied(const json_t *nic)
{
    return str_eq(part_text(nic, "type"), "ipvlan") && !str_eq(part_text(nic, "mode"), "l2") &&
           json_object_get(nic, "released") == NULL;
}

static int create_link(const json_t *nic, const char *network, struct error *err)
{
    const char *name = part_text(nic, "name"), *parent = part_text(nic, "parent"), *mtu = part_text(nic, "mtu"),
               *type = part_text(nic, "type"), *size = *mtu != '\0' ? " mtu " : "";
    if (nic_is_pair(type)) {
        return create_pair(nic, network, err);
    }
    char *line = NULL;
    if (str_eq(type, "physical")) {
        line = xasprintf("link set dev %s netns %s name %s\n", parent, network, name);
    } else if (str_eq(type, "ipvlan")) {
        line = xasprintf("link add link %s name %s%s%s netns %s type ipvlan mode %s bridge\n", parent, name, size, mtu,
                         network, is_proxied(nic) ? "l3s" : "l2");
    } else {
        line = xasprintf("link add link %s name %s%s%s address %s netns %s type macvlan mode bridge\n", parent, name,
                         size, mtu, part_text(nic, "hwaddr"), network);
    }
    int status = link__run_batch(NULL, line, err);
    free(line);
    if (status != STATUS_OK || !is_proxied(nic)) {
        return status;
    }
    return proxy_addresses(nic, true, err);
}

/* Finds the interface's current name inside the container; "" if it is gone. */
static int find_inner_name(const json_t *nic, const char *network, char out[IF_NAMESIZE], struct error *err)
{
    char option[80];
    const json_t *link = NULL;
    size_t i = 0;
    snprintf(option, sizeof option, "--net=%s", network);
    json_t *links = tool__json((const char *const[]){"nsenter", option, "ip", "-j", "link", "show", NULL}, err);
    out[0] = '\0';
    if (links == NULL) {
        return (int)err->code;
    }
    json_array_foreach(links, i, link)
    {
        const char *name = part_text(link, "ifname"), *hwaddr = part_text(nic, "hwaddr");
        const bool named = str_eq(name, part_text(nic, "name"));
        if (*hwaddr != '\0' ? str_eq(part_text(link, "address"), hwaddr) || (named && is_physical(nic)) : named) {
            snprintf(out, IF_NAMESIZE, "%s", name);
        }
    }
    json_decref(links);
    return STATUS_OK;
}

static int remove_link(const json_t *nic, const char *network, struct error *err)
{
    char name[IF_NAMESIZE], *line = NULL;
    const char *host_name = part_text(nic, "host_name");
    int status = STATUS_OK;
    if (nic_is_pair(part_text(nic, "type"))) {
        run_down(nic);
        line = tool__interface(host_name) ? xasprintf("link del dev %s\n", host_name) : NULL;
        status = line != NULL ? link__run_batch(NULL, line, err) : STATUS_OK;
        free(line);
        return status;
    }
    if (is_proxied(nic)) {
        proxy_addresses(nic, false, ERROR_IGNORED);
    }
    if (find_inner_name(nic, network, name, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (name[0] == '\0') {
        return STATUS_OK;
    }
    line = str_eq(part_text(nic, "type"), "physical")
               ? xasprintf("link set dev %s down\nlink set dev %s netns /proc/%d/ns/net name %s\n", name, name,
                           (int)getpid(), part_text(nic, "parent"))
               : xasprintf("link del dev %s\n", name);
    status = link__run_batch(network, line, err);
    free(line);
    return status;
}

/* ---- physical interfaces: they come back to the host as they were ---- */

static char *nic_file(const struct part_owner *owner, const json_t *nic, const char *kind)
{
    char *device = device_file_name(part_text(nic, "device"), ""),
         *path = runtime_file(owner->host, owner->key, "%s.%s", kind, device);
    free(device);
    return path;
}

/* Saves the settings that a container may change, as arguments of `ip link set`. */
static int remember_link(const struct part_owner *owner, const json_t *nic, struct error *err)
{
    const char *parent = part_text(nic, "parent");
    if (!is_physical(nic) || !tool__interface(parent)) {
        return STATUS_OK;
    }
    char *path = nic_file(owner, nic, "link"), *mtu = sysfs_text("", "/sys/class/net/%s/mtu", parent),
         *address = sysfs_text("", "/sys/class/net/%s/address", parent);
    char *text = xasprintf("mtu %s address %s", mtu, address);
    int status = file_write_atomic(path, text, strlen(text), 0600, err);
    free(path);
    free(mtu);
    free(address);
    free(text);
    return status;
}

static void restore_link(const struct part_owner *owner, const json_t *nic)
{
    struct buf words = {0};
    char *path = nic_file(owner, nic, "link");
    if (is_physical(nic) && file_read(path, LINK_BYTES_MAX, &words, ERROR_IGNORED) == STATUS_OK && words.data != NULL) {
        char *line = xasprintf("link set dev %s %s\n", part_text(nic, "parent"), words.data);
        link__run_batch(NULL, line, ERROR_IGNORED);
        free(line);
        unlink(path);
    }
    buf_free(&words);
    free(path);
}

/* liblxc does not return a hot-plugged physical interface. A bind mount keeps the namespace alive until we have. */
static int keep_network(const struct part_owner *owner, const json_t *nic, const char *network, struct error *err)
{
    char *path = nic_file(owner, nic, "network");
    int status = is_physical(nic) ? file_write_atomic(path, "", 0, 0600, err) : STATUS_OK;
    if (status == STATUS_OK && is_physical(nic) && mount(network, path, NULL, MS_BIND, NULL) < 0) {
        status = error_errno(err, errno, "Failed to keep the instance's network");
        unlink(path);
    }
    free(path);
    return status;
}

static void drop_network(const struct part_owner *owner, const json_t *nic)
{
    char *path = nic_file(owner, nic, "network");
    if (umount2(path, MNT_DETACH) < 0 && errno != EINVAL && errno != ENOENT) {
        log_warn("host.nics", "path=%s errno=%d", path, errno);
    }
    unlink(path);
    free(path);
}

/* Returns a physical interface after the container has exited, or waits for liblxc to return one that it attached. */
static void return_physical(const struct part_owner *owner, const json_t *nic)
{
    struct error err = ERROR_INIT;
    const char *parent = part_text(nic, "parent");
    char *path = nic_file(owner, nic, "network");
    if (access(path, F_OK) == 0 && remove_link(nic, path, &err) != STATUS_OK) {
        log_warn("host.nics", "interface=%s text=\"%s\"", parent, err.text);
    }
    for (int64_t until = time_mono_ms() + RETURN_MS_MAX; !tool__interface(parent) && time_mono_ms() < until;) {
        poll(NULL, 0, POLL_MS);
    }
    restore_link(owner, nic);
    drop_network(owner, nic);
    free(path);
}

/* Configures a new interface inside the container and brings it up. */
static int set_up_inside(const json_t *nic, const char *network, struct error *err)
{
    struct buf lines = {0};
    const char *name = part_text(nic, "name"), *mtu = part_text(nic, "mtu");
    const json_t *item = NULL;
    size_t i = 0;
    if (is_physical(nic) && *mtu != '\0') {
        buf_printf(&lines, "link set dev %s mtu %s\n", name, mtu);
    }
    if (is_physical(nic) && *part_text(nic, "hwaddr") != '\0') {
        buf_printf(&lines, "link set dev %s address %s\n", name, part_text(nic, "hwaddr"));
    }
    buf_printf(&lines, "link set dev %s up\n", name);
    json_array_foreach(json_object_get(nic, "inside"), i, item)
    {
        buf_printf(&lines, "addr add %s dev %s\n", json_string_value(item), name);
    }
    json_array_foreach(json_object_get(nic, "gateways"), i, item)
    {
        const char *gateway = json_string_value(item);
        if (str_eq(gateway, "0.0.0.0") || str_eq(gateway, "::")) { /* a route without a gateway */
            buf_printf(&lines, "route append %s/0 dev %s metric %d\n", gateway, name, (int)LATE_METRIC);
            continue;
        }
        buf_printf(&lines, "route replace %s dev %s\nroute append default via %s dev %s metric %d\n", gateway, name,
                   gateway, name, (int)LATE_METRIC);
    }
    int status = link__run_batch(network, lines.data, err);
    buf_free(&lines);
    return status;
}

static int check_live(const json_t *nic, struct error *err)
{
    const char *const names[] = {part_text(nic, "name"), part_text(nic, "host_name"), part_text(nic, "parent")};
    for (size_t i = 0; i < countof(names); i++) {
        if (!nic_name_plain(names[i])) {
            return error_because(
                err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
                "Interface \"%s\" can be changed only while the instance is stopped, because of its name", names[i]);
        }
    }
    return STATUS_OK;
}

static bool is_attached(const struct host *host, const char *key, const char *device, const char *network)
{
    json_auto_t *parts = devices__recorded(host, key, "now");
    bool found = false;
    for (size_t i = 0; i < json_array_size(parts) && !found; i++) {
        const json_t *part = json_array_get(parts, i);
        char *name = device_file_name(part_text(part, "device"), ".");
        found = parts__kind(part) == &nic_part && str_eq(name, device) && str_eq(part_text(part, "network"), network) &&
                !nic_script_sets_vlan(part_text(part, "up"));
        free(name);
    }
    return found;
}

static int register_with_dhcp(const struct part_owner *owner, const json_t *nic, struct error *err)
{
    const struct dhcp_nic entry = {.network = part_text(nic, "network"),
                                   .instance = part_text(nic, "instance"),
                                   .device = part_text(nic, "device"),
                                   .hwaddr = part_text(nic, "hwaddr"),
                                   .ipv4 = part_text(nic, "ipv4"),
                                   .ipv6 = part_text(nic, "ipv6"),
                                   .announced = json_is_true(json_object_get(nic, "announced")),
                                   .has_vlan = nic_script_sets_vlan(part_text(nic, "up")),
                                   .is_attached = is_attached};
    return networks__remember_nic(owner->host, owner->key, &entry, err);
}

static void remove_tap(const struct part_owner *owner, const json_t *nic)
{
    run_down(nic);
    link__delete(part_text(nic, "host_name"), ERROR_IGNORED); /* it may have been deleted by hand */
    remove_rules(owner, nic);
    restore_link(owner, nic);
}

static int create_tap(const struct part_owner *owner, const json_t *nic, struct error *err)
{
    if (remember_link(owner, nic, err) != STATUS_OK || taps__create(nic, err) != STATUS_OK) {
        restore_link(owner, nic);
        return (int)err->code;
    }
    if (set_rules(owner, nic, err) != STATUS_OK || run_script(part_text(nic, "up"), err) != STATUS_OK ||
        register_with_dhcp(owner, nic, err) != STATUS_OK) {
        remove_tap(owner, nic);
        return (int)err->code;
    }
    return STATUS_OK;
}

static int prepare_nic(const struct part_owner *owner, const json_t *nic, struct error *err)
{
    if (taps__is_tap(nic)) {
        return create_tap(owner, nic, err);
    }
    if (remember_link(owner, nic, err) != STATUS_OK || set_rules(owner, nic, err) != STATUS_OK ||
        register_with_dhcp(owner, nic, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_proxied(nic)) { /* liblxc's l2proxy would remove the addresses at the end, even from a new owner. */
        return proxy_addresses(nic, true, err);
    }
    return nics__has_script(nic) ? write_script(owner, nic, err) : STATUS_OK;
}

static int attach_nic(const struct part_owner *owner, const json_t *nic, struct error *err)
{
    char network[64];
    int fd = -1;
    if (taps__is_tap(nic)) {
        return check_unused(nic, err) == STATUS_OK ? create_tap(owner, nic, err) : (int)err->code;
    }
    if (check_live(nic, err) != STATUS_OK || check_unused(nic, err) != STATUS_OK ||
        open_network(owner, &fd, network, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = set_rules(owner, nic, err);
    if (status == STATUS_OK) {
        status = register_with_dhcp(owner, nic, err);
    }
    if (status == STATUS_OK) {
        status = remember_link(owner, nic, err);
    }
    if (status == STATUS_OK) {
        status = keep_network(owner, nic, network, err);
    }
    if (status == STATUS_OK) {
        status = create_link(nic, network, err);
    }
    if (status == STATUS_OK) {
        status = set_up_inside(nic, network, err);
        if (status != STATUS_OK) {
            remove_link(nic, network, ERROR_IGNORED);
        }
    }
    if (status != STATUS_OK) {
        remove_rules(owner, nic);
        restore_link(owner, nic);
        drop_network(owner, nic);
        networks__forget_nic(owner->host, owner->key, part_text(nic, "device"));
    }
    close(fd);
    return status;
}

static int detach_nic(const struct part_owner *owner, const json_t *nic, struct error *err)
{
    char network[64];
    int fd = -1;
    if (taps__is_tap(nic)) {
        remove_tap(owner, nic);
        networks__forget_nic(owner->host, owner->key, part_text(nic, "device"));
        return STATUS_OK;
    }
    if (check_live(nic, err) != STATUS_OK || open_network(owner, &fd, network, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = remove_link(nic, network, err);
    if (status == STATUS_OK) {
        remove_rules(owner, nic);
        restore_link(owner, nic);
        drop_network(owner, nic);
        networks__forget_nic(owner->host, owner->key, part_text(nic, "device"));
    }
    close(fd);
    return status;
}

json_t *nics__identity(const json_t *nic)
{
    static const char *const free_keys[] = {
        "up",           "down", "ipv4",     "ipv6",     "probed",   "mtu_inherited", "first_name", "released",
        "disconnected", "acls", "nat_ipv4", "nat_ipv6", "altnames", "port_mtu",      "isolation"};
    json_t *copy = json_copy((json_t *)nic);
    for (size_t i = 0; i < countof(free_keys); i++) {
        json_object_del(copy, free_keys[i]);
    }
    return copy;
}

static int set_link(const json_t *nic, const char *state, struct error *err)
{
    return TOOL(err, "ip", "link", "set", "dev", part_text(nic, "host_name"), state);
}

/* Replaces what the script of `from` has set up by that of `to`. A bridge port that gains or loses its link is down
 * meanwhile, because it has no filters then. The routes of the other types need the link to be up. */
static int switch_scripts(const json_t *from, const json_t *to, struct error *err)
{
    const bool connects = is_disconnected(from) && !is_disconnected(to);
    const bool is_port = str_eq(part_text(to, "type"), "bridged");
    if (is_port && is_disconnected(to) && set_link(to, "down", err) != STATUS_OK) {
        return (int)err->code;
    }
    run_down(from);
    if ((connects && !is_port && set_link(to, "up", err) != STATUS_OK) ||
        run_script(part_text(to, "up"), err) != STATUS_OK) {
        return (int)err->code;
    }
    return connects && is_port ? set_link(to, "up", err) : STATUS_OK;
}

/* Changes the limits, filters and routes of the host's end in place, so that connections survive. */
static int change_nic(const struct part_owner *owner, const json_t *from, const json_t *to, bool *done,
                      struct error *err)
{
    json_t *old = nics__identity(from), *new = nics__identity(to);
    *done = json_equal(old, new) != 0;
    json_decref(old);
    json_decref(new);
    if (!*done) {
        return STATUS_OK;
    }
    /* ACLs that the NIC loses are removed last, so that a change that fails opens no gap. */
    const bool has_acls = json_object_get(to, "acls") != NULL;
    if (has_acls && set_rules(owner, to, err) != STATUS_OK) {
        set_rules(owner, from, ERROR_IGNORED);
        return (int)err->code;
    }
    int status = switch_scripts(from, to, err);
    if (status == STATUS_OK) {
        status = register_with_dhcp(owner, to, err);
    }
    if (status == STATUS_OK && !has_acls) {
        status = set_rules(owner, to, err);
    }
    if (status != STATUS_OK) {
        const json_t *failed = to, *earlier = from;
        set_rules(owner, earlier, ERROR_IGNORED);
        switch_scripts(failed, earlier, ERROR_IGNORED);
        register_with_dhcp(owner, from, ERROR_IGNORED);
    }
    return status;
}

static void clean_up_nic(const struct part_owner *owner, const json_t *nic)
{
    if (taps__is_tap(nic)) {
        if (json_object_get(nic, "released") == NULL) { /* otherwise its name may be another instance's by now */
            remove_tap(owner, nic);
        }
        return;
    }
    char *path = nics__script_path(owner->host, owner->key, nic), *log = xasprintf("%s.log", path);
    /* An open connection may keep the namespace and its pair alive, but the name must be free again. */
    if (nic_is_pair(part_text(nic, "type")) && tool__interface(part_text(nic, "host_name"))) {
        TOOL(ERROR_IGNORED, "ip", "link", "del", "dev", part_text(nic, "host_name"));
    }
    run_down(nic);
    remove_rules(owner, nic);
    if (is_physical(nic) && json_object_get(nic, "released") == NULL) {
        return_physical(owner, nic);
    }
    if (is_proxied(nic)) {
        proxy_addresses(nic, false, ERROR_IGNORED);
    }
    if (owner->pid == 0 && may_have_script(nic)) { /* After a reboot, the script is still needed. */
        unlink(path);
        unlink(log);
        char *monitor = xasprintf("%s.monitor", path); /* see nic_ovn__add_hook() */
        unlink(monitor);
        free(monitor);
    }
    free(log);
    free(path);
}

/* After a change in place a reboot runs the new script. A pair that was removed or replaced comes back under liblxc's
 * own name and stays down, until devices__restore() deletes it. */
static void release_nic(const struct part_owner *owner, json_t *started, const json_t *successor)
{
    struct error err = ERROR_INIT;
    if (!may_have_script(started)) {
        return;
    }
    json_object_set_new(started, "first_name", json_string(nics__first_name(started)));
    if (successor != NULL && json_object_get(started, "removed") == NULL) {
        json_object_set(started, "up", json_object_get(successor, "up"));
        json_object_set(started, "down", json_object_get(successor, "down"));
    } else {
        json_object_set_new(started, "removed", json_true());
        json_object_set(started, "host_name", json_object_get(started, "first_name"));
        json_object_set_new(started, "up", json_sprintf("ip link set dev '%s' down\n", nics__first_name(started)));
        json_object_set_new(started, "down", json_string(""));
    }
    if (write_script(owner, started, &err) != STATUS_OK) {
        log_warn("host.nics", "instance=%s text=\"%s\"", owner->key, err.text);
    }
}

const struct part_kind nic_part = {.name = "nic",
                                   .by_start = true,
                                   .attach = attach_nic,
                                   .detach = detach_nic,
                                   .change = change_nic,
                                   .ended = clean_up_nic,
                                   .check = check_unused,
                                   .prepare = prepare_nic,
                                   .release = release_nic};
