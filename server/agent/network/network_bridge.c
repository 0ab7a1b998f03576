/* The Linux bridge of a network: link, addresses, routes, ports, packet filter. Every step looks at what is there and changes the difference, so that
 * it may be repeated at any time (a daemon's start, a new configuration). Blocks on ip and nft. Under networks->lock. */
#include "server/agent/network/firewall/inbound.h"
#include "host_use.h"
#include "server/agent/system/link.h"
#include "vlan_ports.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* ---- link ---- */

enum { ALIAS_BYTES_MAX = 200 }; /* the kernel takes 255 */

/* Whose bridge it is stands in its alias, so that it is known again when the state folder was emptied meanwhile. */
static void owner_text(const struct network *network, char out[ALIAS_BYTES_MAX])
{
    size_t len = strlen(network->dir);
    snprintf(out, ALIAS_BYTES_MAX, "covey %s", network->dir + (len > ALIAS_BYTES_MAX - 10 ? len - (ALIAS_BYTES_MAX - 10) : 0));
}

bool bridge__is_left(const struct network *network)
{
    char owner[ALIAS_BYTES_MAX];
    owner_text(network, owner);
    json_t *links = tool__json((const char *const[]){"ip", "-j", "link", "show", "dev", network->name, "type", "bridge", NULL}, ERROR_IGNORED);
    bool left = str_eq(json_string_value(json_object_get(json_array_get(links, 0), "ifalias")), owner);
    json_decref(links);
    return left;
}

/* Frames in tunnels have a head of their own. */
const char *bridge__mtu(const struct network *network)
{
    for (size_t i = 0; i < network->count; i++)
        if (str_eq(network->config[i].key, "bridge.mtu"))
            return network->config[i].value;
    if (network->automatic_mtu[0])
        return network->automatic_mtu;
    return tunnels__any(network) ? "1400" : network__get(network, "bridge.mtu");
}

/* So that ports can be in VLANs, where the kernel has them. */
static void filter_vlans(const char *name)
{
    char *path = xasprintf("/sys/class/net/%s/bridge/vlan_filtering", name);
    int fd = open(path, O_WRONLY | O_CLOEXEC);
    if (fd >= 0 && write(fd, "1", 1) < 0)
        log_info("network.vlan_filtering", "network=%s errno=%d", name, errno);
    if (fd >= 0)
        close(fd);
    free(path);
}

static int link_make(const struct network *now, struct error *err)
{
    const char *mac = network__get(now, "bridge.hwaddr"), *name = now->name;
    char owner[ALIAS_BYTES_MAX];
    owner_text(now, owner);
    int rc = inbound__prepare_bridge(now, err);
    if (!rc)
        rc = TOOL(err, "ip", "link", "set", "dev", name, "address", mac ? mac : now->hwaddr);
    if (!rc)
        rc = TOOL(err, "ip", "link", "set", "dev", name, "mtu", bridge__mtu(now), "alias", owner);
    if (!rc)
        filter_vlans(name);
    return rc;
}

/* The host's own router advertisements would be ignored once it forwards; 2 means: take them all the same. */
static void keep_advertisements(const struct networks *all)
{
    DIR *dir = opendir("/proc/sys/net/ipv6/conf");
    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        const struct network *own = NULL;
        HASH_FIND_STR(all->all, entry->d_name, own);
        if ((own && own->driver->owns_interface) || str_prefix(entry->d_name, "covey-")) /* our bridges and tunnels, which may be hundreds */
            continue;
        char *path = xasprintf("/proc/sys/net/ipv6/conf/%s/accept_ra", entry->d_name);
        struct buf text = {0};
        if (entry->d_name[0] != '.' && file_read(path, 16, &text, ERROR_IGNORED) == STATUS_OK && text.data[0] == '1') {
            struct error err = ERROR_INIT;
            char *key = xasprintf("ipv6/conf/%s/accept_ra", entry->d_name);
            if (tool__sysctl(key, "2", true, &err))
                log_warn("network.accept_ra", "interface=%s text=\"%s\"", entry->d_name, err.text);
            free(key);
        }
        buf_free(&text);
        free(path);
    }
    if (dir)
        closedir(dir);
}

static int switches(const struct network *now, struct error *err)
{
    struct subnet subnet;
    int rc = STATUS_OK;
    /* Its addresses are ours to choose, and nobody else has them. covey-dns expects the link-local one of its MAC address. */
    static const char *const own[] = {"autoconf", "accept_ra", "accept_dad", "addr_gen_mode"};
    for (size_t i = 0; i < sizeof(own) / sizeof(own[0]) && !rc; i++) {
        char *path = xasprintf("ipv6/conf/%s/%s", now->name, own[i]);
        rc = tool__sysctl(path, "0", true, err);
        free(path);
    }
    if (!rc && network__subnet(now, "ipv4", &subnet) && network__bool(now, "ipv4.routing"))
        rc = tool__sysctl("ipv4/ip_forward", "1", false, err);
    if (!rc && network__subnet(now, "ipv6", &subnet) && network__bool(now, "ipv6.routing")) {
        keep_advertisements(now->all);
        rc = tool__sysctl("ipv6/conf/all/forwarding", "1", false, err);
    }
    return rc;
}

int bridge__make_link(const struct network *now, struct error *err)
{
    int rc = link_make(now, err);
    return rc ? rc : switches(now, err);
}

/* ---- addresses and routes ---- */

static int address_set(const struct network *now, const char *family, json_t *there, struct error *err)
{
    struct subnet subnet;
    char wanted[SUBNET_TEXT_MAX] = "";
    bool v6 = str_eq(family, "ipv6"), found = false;
    int rc = STATUS_OK;
    if (network__subnet(now, family, &subnet))
        subnet_text(&subnet, true, wanted);
    size_t index;
    json_t *item;
    json_array_foreach(json_object_get(json_array_get(there, 0), "addr_info"), index, item)
    {
        const char *of = json_string_value(json_object_get(item, "family")), *scope = json_string_value(json_object_get(item, "scope"));
        if (rc || !str_eq(of, v6 ? "inet6" : "inet"))
            continue;
        char *text = xasprintf("%s/%lld", json_string_value(json_object_get(item, "local")), (long long)json_integer_value(json_object_get(item, "prefixlen")));
        if (str_eq(text, wanted))
            found = true; /* whatever its scope: fe80::1 has that of the link */
        else if (str_eq(scope, "global"))
            rc = TOOL(err, "ip", "addr", "del", text, "dev", now->name);
        free(text);
    }
    if (!rc && wanted[0] && !found && v6)
        rc = TOOL(err, "ip", "-6", "addr", "add", wanted, "dev", now->name, "nodad");
    else if (!rc && wanted[0] && !found)
        rc = TOOL(err, "ip", "-4", "addr", "add", wanted, "dev", now->name);
    return rc;
}

static int addresses(const struct network *now, struct error *err)
{
    json_t *there = tool__json((const char *const[]){"ip", "-j", "addr", "show", "dev", now->name, NULL}, err);
    if (!there)
        return err->code;
    int rc = address_set(now, "ipv4", there, err);
    if (!rc)
        rc = address_set(now, "ipv6", there, err);
    json_decref(there);
    return rc;
}

/* Our routes are those of protocol static on the bridge. */
static int routes(const struct network *now, const char *family, struct error *err)
{
    const char *flag = str_eq(family, "ipv4") ? "-4" : "-6", *at;
    char key[32], item[SUBNET_TEXT_MAX];
    snprintf(key, sizeof(key), "%s.routes", family);
    json_t *there = tool__json((const char *const[]){"ip", "-j", flag, "route", "show", "dev", now->name, "proto", "static", NULL}, err), *route;
    if (!there)
        return err->code;
    int rc = STATUS_OK;
    size_t index;
    json_array_foreach(there, index, route)
    {
        const char *to = json_string_value(json_object_get(route, "dst"));
        bool wanted = false;
        for (at = network__get(now, key); config__next_item(&at, item, sizeof(item));)
            wanted = wanted || str_eq(item, to);
        if (!rc && to && !wanted)
            rc = TOOL(err, "ip", flag, "route", "del", to, "dev", now->name, "proto", "static");
    }
    json_decref(there);
    for (at = network__get(now, key); !rc && config__next_item(&at, item, sizeof(item));)
        rc = TOOL(err, "ip", flag, "route", "replace", item, "dev", now->name, "proto", "static");
    return rc;
}

int bridge__apply_routes(const struct network *now, struct error *err)
{
    int rc = routes(now, "ipv4", err);
    return rc ? rc : routes(now, "ipv6", err);
}

/* ---- ports ---- */

/* The bridge that an interface is a port of, "" if of none. */
static void master_of(const char *name, char out[64])
{
    json_t *links = tool__json((const char *const[]){"ip", "-j", "link", "show", "dev", name, NULL}, ERROR_IGNORED);
    const char *master = json_string_value(json_object_get(json_array_get(links, 0), "master"));
    snprintf(out, 64, "%s", master ? master : "");
    json_decref(links);
}

static int attach(const struct network *now, const char *name, struct error *err)
{
    char master[64];
    if (!tool__interface(name)) {
        log_warn("network.external_interface", "network=%s interface=%s text=\"Skipping attaching missing external interface\"", now->name, name);
        return STATUS_OK;
    }
    master_of(name, master);
    if (str_eq(master, now->name))
        return STATUS_OK;
    struct host_use use;
    if (host_use_of_interface(name, HOST_TAKING_UNTAGGED, &use, err))
        return err->code;
    if (use.need != HOST_NEED_NONE)
        return error_set(err, STATUS_FAILED_PRECONDITION, "Only unconfigured network interfaces can be bridged: \"%s\" %s", name, use.why);
    int rc = TOOL(err, "ip", "link", "set", "dev", name, "master", now->name);
    return rc ? rc : TOOL(err, "ip", "link", "set", "dev", name, "up");
}

static bool listed(const struct network *network, const struct bridge_port *port)
{
    struct bridge_port one;
    for (const char *at = network__get(network, "bridge.external_interfaces"); bridge_ports_next(&at, &one);)
        if (str_eq(one.name, port->name) && str_eq(one.parent, port->parent) && one.vlan == port->vlan)
            return true;
    return false;
}

/* Gives up those of `before` that `now` (NULL = none) does not have. */
static int detach(const struct network *now, const struct network *before, struct error *err)
{
    struct bridge_port port;
    char master[64];
    int rc = STATUS_OK;
    for (const char *at = network__get(before, "bridge.external_interfaces"); !rc && bridge_ports_next(&at, &port);) {
        if ((now && listed(now, &port)) || !tool__interface(port.name))
            continue;
        master_of(port.name, master);
        if (str_eq(master, before->name))
            rc = TOOL(err, "ip", "link", "set", "dev", port.name, "nomaster");
        if (!rc)
            rc = vlan_ports__remove(before->name, &port, err);
    }
    return rc;
}

static int ports(const struct network *now, const struct network *before, struct error *err)
{
    struct bridge_port port;
    int rc = before ? detach(now, before, err) : STATUS_OK;
    for (const char *at = network__get(now, "bridge.external_interfaces"); !rc && bridge_ports_next(&at, &port);) {
        rc = vlan_ports__create(now->name, &port, err);
        if (!rc)
            rc = attach(now, port.name, err);
    }
    return rc;
}

/* ---- packet filter: the chains for NAT, DHCP, DNS and routing ---- */

static void nat_rule(const struct network *now, const char *family, struct buf *out)
{
    struct subnet subnet, network;
    char text[SUBNET_TEXT_MAX], key[40];
    const char *word = str_eq(family, "ipv4") ? "ip" : "ip6";
    snprintf(key, sizeof(key), "%s.nat", family);
    if (!network__subnet(now, family, &subnet) || !network__bool(now, key))
        return;
    snprintf(key, sizeof(key), "%s.nat.address", family);
    const char *as = network__get(now, key);
    subnet_network(&subnet, &network);
    subnet_text(&network, true, text);
    if (now->driver->spans_cluster) /* with br_netfilter, every member would translate the network's multicast */
        buf_printf(out, "    oifname != \"%s\"", now->name);
    else /* with br_netfilter, this hook also sees the multicast and broadcast between instances */
        buf_printf(out, "    oifname \"%s\" %s daddr %s accept\n", now->name, word,
                   str_eq(word, "ip") ? "{ 224.0.0.0/4, 255.255.255.255 }" : "ff00::/8");
    if (as)
        buf_printf(out, "    %s saddr %s %s daddr != %s snat %s to %s\n", word, text, word, text, word, as);
    else
        buf_printf(out, "    %s saddr %s %s daddr != %s masquerade\n", word, text, word, text);
}

static void filter_rules(const struct network *now, const char *family, struct buf *input, struct buf *forward)
{
    struct subnet subnet;
    char key[40];
    const char *protocol = str_eq(family, "ipv4") ? "ipv4" : "ipv6", *name = now->name;
    bool own = network__subnet(now, family, &subnet);
    snprintf(key, sizeof(key), "%s.firewall", family);
    if (!own || !network__bool(now, key))
        return;
    snprintf(key, sizeof(key), "%s.dhcp", family);
    bool v4 = str_eq(family, "ipv4");
    buf_printf(input, "    iifname \"%s\" meta nfproto %s tcp dport 53 accept\n    iifname \"%s\" meta nfproto %s udp dport 53 accept\n", name, protocol, name, protocol);
    if (network__bool(now, key))
        buf_printf(input, "    iifname \"%s\" meta nfproto %s udp dport %s accept\n", name, protocol, v4 ? "67" : "547");
    if (!v4)
        buf_printf(input, "    iifname \"%s\" icmpv6 type { nd-router-solicit, nd-neighbor-solicit, nd-neighbor-advert } accept\n", name);
    snprintf(key, sizeof(key), "%s.routing", family);
    const char *verdict = network__bool(now, key) ? "accept" : "reject";
    buf_printf(forward, "    iifname \"%s\" oifname \"%s\" accept\n", name, name);
    inbound__add_jumps(now, family, input, forward);
    buf_printf(forward, "    iifname \"%s\" meta nfproto %s %s\n    oifname \"%s\" meta nfproto %s %s\n", name, protocol, verdict, name, protocol, verdict);
}

void bridge__add_chains(const struct network *now, struct buf *out)
{
    struct buf nat = {0}, input = {0}, forward = {0};
    nat_rule(now, "ipv4", &nat);
    nat_rule(now, "ipv6", &nat);
    filter_rules(now, "ipv4", &input, &forward);
    filter_rules(now, "ipv6", &input, &forward);
    if (nat.len)
        buf_printf(out, "  chain nat {\n    type nat hook postrouting priority srcnat; policy accept;\n%s  }\n", nat.data);
    if (input.len)
        buf_printf(out,
                   "  chain input {\n    type filter hook input priority filter; policy accept;\n%s  }\n"
                   "  chain forward {\n    type filter hook forward priority filter; policy accept;\n%s  }\n",
                   input.data, forward.data);
    buf_free(&nat);
    buf_free(&input);
    buf_free(&forward);
}

/* ---- all of it ---- */

int bridge__apply(const struct network *now, const struct network *before, struct error *err)
{
    int rc = bridge__make_link(now, err);
    if (!rc)
        rc = firewall__apply(now, NULL, err); /* before the first packet */
    if (!rc)
        rc = TOOL(err, "ip", "link", "set", "dev", now->name, "up");
    if (!rc)
        rc = addresses(now, err);
    if (!rc)
        rc = bridge__apply_routes(now, err);
    if (!rc && before)
        rc = tunnels__remove(before, now, err);
    if (!rc)
        rc = tunnels__apply(now, err);
    return rc ? rc : ports(now, before, err);
}

int bridge__remove(const struct network *network, struct error *err)
{
    int rc = detach(NULL, network, err);
    if (!rc)
        rc = tunnels__remove(network, NULL, err);
    if (!rc)
        rc = link__delete(network->name, err);
    return rc ? rc : firewall__remove(network, err);
}
