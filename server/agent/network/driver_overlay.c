/* The driver of overlays: a bridge on each member, joined by a VXLAN tunnel; see docs/design/overlay.md. This file sets
 * up the links and addresses. The bridge stays down until the leader has sent the topology. */
#include "server/agent/network/overlay/overlay.h"

#include "proto/rpc/codec.h"
#include "server/agent/system/link.h"

#include <arpa/inet.h>
#include <errno.h>
#include <glob.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum {
    WIRE_MTU_DEFAULT = 1500,
    WIRE_MTU_MAX = 65535,
    VXLAN_OVERHEAD_IPV4 = 50,
    VXLAN_OVERHEAD_IPV6 = 70,
    ESP_OVERHEAD = 50,
    OWN_ROUTE_METRIC = 128, /* wins over the kernel's route to the IPv6 subnet */
    TOPOLOGY_BYTES_MAX = 4 << 20,
};

/* ---- configuration ---- */

static int check_overlay_config(const struct device_option *config, size_t count, bool complete, struct error *err)
{
    static const char *const refused[][2] = {
        {"tunnel.", "it would create a loop"},
        {"bridge.external_interfaces", "it would create a loop"},
        {"bridge.hwaddr", "each member needs its own MAC address"},
        {"ipv6.dhcp.ranges", "IPv6 addresses are derived from MAC addresses"},
    };
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; k < countof(refused); k++) {
            if (str_prefix(config[i].key, refused[k][0])) {
                return error_set(err, STATUS_INVALID_ARGUMENT,
                                 "Config key \"%s\" cannot be used with bridge.mode=overlay: %s", config[i].key,
                                 refused[k][1]);
            }
        }
    }
    if (str_eq(network_get(config, count, "dns.mode"), "dynamic")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "dns.mode must be managed or none with bridge.mode=overlay");
    }
    struct subnet subnet;
    const char *ipv6 = network_get(config, count, "ipv6.address");
    if (ipv6 != NULL && subnet_parse(ipv6, &subnet) == 0 && subnet.prefix != EUI64_PREFIX_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "ipv6.address must be a /%d with bridge.mode=overlay",
                         EUI64_PREFIX_MAX);
    }
    return bridge__check_addresses(config, count, err);
}

int64_t overlay__number(const struct network *network, const char *key)
{
    int64_t number = 0;
    const char *value = network__get(network, key);
    return value != NULL && parse_i64(value, 0, INT32_MAX, &number) == 0 ? number : 0;
}

void overlay__tunnel_name(const struct network *network, char out[IF_NAMESIZE])
{
    snprintf(out, IF_NAMESIZE, "covey-%06x", (unsigned)overlay__number(network, "overlay.id") & 0xffffff);
}

/* ---- topology ---- */

static bool is_ipv6(const char *address)
{
    return strchr(address, ':') != NULL;
}

bool overlay__is_peer(const struct overlay_state *state, const OverlayMember *member)
{
    const char *local = state->own->tunnel_address;
    const char *remote = member->tunnel_address;
    return *local != '\0' && *remote != '\0' && !str_eq(local, remote) && is_ipv6(local) == is_ipv6(remote);
}

const OverlayMember *overlay__find_peer(const struct overlay_state *state, uint64_t id)
{
    for (size_t i = 0; state->topology != NULL && i < state->topology->n_members; i++) {
        const OverlayMember *member = state->topology->members[i];
        if (member->id == id) {
            return overlay__is_peer(state, member) ? member : NULL;
        }
    }
    return NULL;
}

/* The values end up in command lines and firewall rules. */
static int check_topology(const OverlayTopology *topology, struct error *err)
{
    bool has_recipient = false;
    for (size_t i = 0; i < topology->n_members; i++) {
        const OverlayMember *member = topology->members[i];
        struct subnet address;
        if (!device_is_mac(member->hwaddr) ||
            (*member->tunnel_address != '\0' && address_parse(member->tunnel_address, &address) != 0) ||
            (*member->ipv4 != '\0' && address_parse(member->ipv4, &address) != 0)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "A member of the overlay has an invalid address");
        }
        has_recipient = has_recipient || member->id == topology->recipient;
    }
    return has_recipient ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "The overlay lacks this member");
}

static void keep_topology(struct overlay_state *state, const OverlayTopology *topology)
{
    arena_clear(&state->arena);
    state->topology = (const OverlayTopology *)codec_copy(&topology->base, &state->arena);
    for (size_t i = 0; i < topology->n_members; i++) {
        if (topology->members[i]->id == topology->recipient) {
            state->own = state->topology->members[i];
        }
    }
}

static struct overlay_state *load_state(const struct network *network)
{
    struct overlay_state *state = xcalloc(1, sizeof *state);
    struct buf text = {0};
    struct error err = ERROR_INIT;
    struct arena arena;
    arena_init(&state->arena);
    arena_init(&arena);
    const char *path = arena_printf(&arena, "%s/overlay.json", network->dir);
    if (file_read(path, TOPOLOGY_BYTES_MAX, &text, &err) == STATUS_OK && text.data != NULL) {
        json_t *json = json_loadb(text.data, text.len, 0, NULL);
        const OverlayTopology *topology = (const OverlayTopology *)codec_from_json(
            &covey__internal__v1__overlay_topology__descriptor, json, &arena, &err);
        if (topology != NULL && check_topology(topology, &err) == STATUS_OK) {
            keep_topology(state, topology);
        }
        json_decref(json);
    }
    if (err.code != STATUS_OK && err.code != STATUS_NOT_FOUND) {
        log_warn("overlay.topology", "path=%s text=\"%s\"", path, err.text); /* The leader sends it again. */
    }
    buf_free(&text);
    arena_clear(&arena);
    return state;
}

static void free_overlay_state(void *driver_state)
{
    struct overlay_state *state = driver_state;
    overlay__free_nics(state);
    arena_clear(&state->arena);
    json_decref(state->paths.silent_peers);
    free(state->keys);
    free(state);
}

/* ---- MTU ---- */

socklen_t overlay__socket_address(const char *text, int port, struct sockaddr_storage *out)
{
    *out = (struct sockaddr_storage){.ss_family = is_ipv6(text) ? AF_INET6 : AF_INET};
    if (is_ipv6(text)) {
        struct sockaddr_in6 *address = (struct sockaddr_in6 *)out;
        address->sin6_port = htons((uint16_t)port);
        inet_pton(AF_INET6, text, &address->sin6_addr);
        return sizeof *address;
    }
    struct sockaddr_in *address = (struct sockaddr_in *)out;
    address->sin_port = htons((uint16_t)port);
    inet_pton(AF_INET, text, &address->sin_addr);
    return sizeof *address;
}

/* Returns 0 if no interface has the address. */
static int find_interface_mtu(const char *address)
{
    struct ifreq request = {0};
    struct subnet wanted;
    if (address_parse(address, &wanted) != 0 ||
        if_indextoname(host_links_find_owner(&wanted), request.ifr_name) == NULL) {
        return 0;
    }
    const int fd = socket(wanted.family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    const bool found = fd >= 0 && ioctl(fd, SIOCGIFMTU, &request) == 0;
    if (fd >= 0) {
        close(fd);
    }
    return found ? request.ifr_mtu : 0;
}

/* Connecting a UDP socket looks up the route and sends nothing. Returns 0 without a route. */
static int find_route_mtu(const char *local, const char *remote)
{
    enum { DISCARD_PORT = 9 };
    struct sockaddr_storage from;
    struct sockaddr_storage to;
    const socklen_t length = overlay__socket_address(local, 0, &from);
    overlay__socket_address(remote, DISCARD_PORT, &to);
    const int fd = socket(from.ss_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    int mtu = 0;
    socklen_t size = sizeof mtu;
    if (fd < 0) {
        return 0;
    }
    if (bind(fd, (struct sockaddr *)&from, length) != 0 || connect(fd, (struct sockaddr *)&to, length) != 0 ||
        getsockopt(fd, is_ipv6(local) ? IPPROTO_IPV6 : IPPROTO_IP, is_ipv6(local) ? IPV6_MTU : IP_MTU, &mtu, &size) !=
            0) {
        mtu = 0;
    }
    close(fd);
    return mtu;
}

static int refuse_foreign_address(const char *address, struct error *err)
{
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "The tunnel address %s is not an address of this host: set overlay.address to one that is",
                     address);
}

static int measure_wire(struct overlay_state *state, struct error *err)
{
    const char *local = state->own->tunnel_address;
    int mtu = *local != '\0' ? find_interface_mtu(local) : 0;
    if (*local != '\0' && mtu == 0) {
        return refuse_foreign_address(local, err);
    }
    for (size_t i = 0; i < state->topology->n_members; i++) {
        const OverlayMember *member = state->topology->members[i];
        const int route_mtu = overlay__is_peer(state, member) ? find_route_mtu(local, member->tunnel_address) : 0;
        if (route_mtu > 0 && route_mtu < mtu) {
            mtu = route_mtu;
        }
    }
    state->wire_mtu = mtu <= WIRE_MTU_MAX ? mtu : WIRE_MTU_DEFAULT; /* The address is on the loopback interface. */
    return STATUS_OK;
}

static int choose_mtu(struct network *network, struct error *err)
{
    struct overlay_state *state = network->driver_state;
    if (measure_wire(state, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t overhead = (is_ipv6(state->own->tunnel_address) ? VXLAN_OVERHEAD_IPV6 : VXLAN_OVERHEAD_IPV4) +
                             (network__bool(network, "overlay.encryption") ? ESP_OVERHEAD : 0);
    int64_t wire = state->wire_mtu > 0 ? state->wire_mtu : WIRE_MTU_DEFAULT;
    if (state->topology->wire_mtu > overhead && state->topology->wire_mtu < wire) {
        wire = state->topology->wire_mtu;
    }
    snprintf(network->automatic_mtu, sizeof network->automatic_mtu, "%u", (unsigned)(uint16_t)(wire - overhead));
    int64_t mtu = 0;
    struct subnet subnet;
    if (parse_i64(bridge__mtu(network), 0, WIRE_MTU_MAX, &mtu) != 0 ||
        (state->wire_mtu > 0 && mtu + overhead > state->wire_mtu)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "bridge.mtu must be at most %lld: the tunnel adds %lld bytes, and its interface has an MTU of "
                         "%lld",
                         (long long)(state->wire_mtu - overhead), (long long)overhead, (long long)state->wire_mtu);
    }
    if (mtu < IPV6_MTU_MIN && network__subnet(network, "ipv6", &subnet)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The tunnel leaves an MTU of %lld, but IPv6 needs %d: set ipv6.address=none", (long long)mtu,
                         IPV6_MTU_MIN);
    }
    return STATUS_OK;
}

/* ---- links and addresses ---- */

/* The kernel cannot change the port of a VXLAN link, so a link with other parameters is replaced. */
static int delete_outdated_tunnel(const struct network *network, struct error *err)
{
    const struct overlay_state *state = network->driver_state;
    const char *local = state->own->tunnel_address;
    char name[IF_NAMESIZE];
    overlay__tunnel_name(network, name);
    if (!tool__interface(name)) {
        return STATUS_OK;
    }
    json_t *links = tool__json((const char *const[]){"ip", "-j", "-d", "link", "show", "dev", name, NULL}, err);
    if (links == NULL) {
        return (int)err->code;
    }
    const json_t *vxlan = json_object_get(json_object_get(json_array_get(links, 0), "linkinfo"), "info_data");
    const bool current =
        *local != '\0' &&
        json_integer_value(json_object_get(vxlan, "port")) == overlay__number(network, "overlay.port") &&
        str_eq(json_string_value(json_object_get(vxlan, is_ipv6(local) ? "local6" : "local")), local);
    json_decref(links);
    return current ? STATUS_OK : link__delete(name, err);
}

static int apply_tunnel(const struct network *network, struct error *err)
{
    const struct overlay_state *state = network->driver_state;
    const char *local = state->own->tunnel_address;
    char name[IF_NAMESIZE];
    struct buf lines = {0};
    overlay__tunnel_name(network, name);
    if (*local != '\0' && !tool__interface(name)) {
        buf_printf(&lines, "link add name %s type vxlan id %lld local %s dstport %lld nolearning\n", name,
                   (long long)overlay__number(network, "overlay.id"), local,
                   (long long)overlay__number(network, "overlay.port"));
    }
    if (*local != '\0') {
        buf_printf(&lines, "link set dev %s mtu %s master %s\n", name, bridge__mtu(network), network->name);
        buf_printf(&lines, "link set dev %s type bridge_slave learning off\nlink set dev %s up\n", name, name);
    }
    /* No querier reaches all members, so snooping would stop multicast at the tunnel. */
    buf_printf(&lines, "link set dev %s type bridge mcast_snooping 0\nlink set dev %s up\n", network->name,
               network->name);
    const int status = link__run_batch(NULL, lines.data, err);
    buf_free(&lines);
    if (status != STATUS_OK) {
        return error_prefix(err, "Failed to create the VXLAN tunnel with overlay.port %s and overlay.id %s",
                            network__get(network, "overlay.port"), network__get(network, "overlay.id"));
    }
    return STATUS_OK;
}

/* Sets own_ipv4 and own_ipv6. After a change of the subnet, the IPv4 address is missing until the next topology. */
static void choose_own_addresses(struct network *network)
{
    const struct overlay_state *state = network->driver_state;
    struct subnet subnet;
    struct subnet own;
    snprintf(network->hwaddr, sizeof network->hwaddr, "%s", state->own->hwaddr);
    network->own_ipv4[0] = network->own_ipv6[0] = '\0';
    if (network__subnet(network, "ipv4", &subnet) && address_parse(state->own->ipv4, &own) == 0 &&
        subnet_contains(&subnet, &own) && ipv4_number(&own) != ipv4_number(&subnet)) {
        subnet_text(&own, false, network->own_ipv4);
    }
    if (network__subnet(network, "ipv6", &subnet)) {
        ipv6_from_hwaddr(&subnet, network->hwaddr, network->own_ipv6);
    }
}

/* Lists the bridge's global addresses of one family in the kernel's order, each followed by a space. */
static const char *list_addresses(const json_t *links, const char *family, struct arena *arena)
{
    const char *list = "";
    const json_t *item = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(json_array_get(links, 0), "addr_info"), i, item)
    {
        if (str_eq(json_string_value(json_object_get(item, "family")), family) &&
            str_eq(json_string_value(json_object_get(item, "scope")), "global")) {
            list = arena_printf(arena, "%s%s/%lld ", list, json_string_value(json_object_get(item, "local")),
                                (long long)json_integer_value(json_object_get(item, "prefixlen")));
        }
    }
    return list;
}

/* The member's own address is the primary one, so the kernel uses it as the source towards instances. */
static int apply_ipv4_addresses(const struct network *network, const char *present, struct arena *arena,
                                struct error *err)
{
    struct subnet subnet;
    char text[SUBNET_TEXT_MAX];
    const char *wanted = "";
    if (network__subnet(network, "ipv4", &subnet)) {
        subnet_text(&subnet, true, text);
        wanted = *network->own_ipv4 != '\0' ? arena_printf(arena, "%s/%u %s ", network->own_ipv4, subnet.prefix, text)
                                            : arena_printf(arena, "%s ", text);
    }
    if (str_eq(present, wanted)) {
        return STATUS_OK;
    }
    if (*present != '\0' && TOOL(err, "ip", "-4", "addr", "flush", "dev", network->name) != STATUS_OK) {
        return (int)err->code;
    }
    const char *lines = "";
    while (config__next_item(&wanted, text, sizeof text)) {
        lines = arena_printf(arena, "%saddr add %s dev %s\n", lines, text, network->name);
    }
    return link__run_batch(NULL, lines, err);
}

/* IPv6 has no primary address, so a route selects the member's own address as the source. */
static int apply_ipv6_addresses(const struct network *network, const char *present, struct arena *arena,
                                struct error *err)
{
    const char *name = network->name;
    struct subnet subnet;
    char gateway[SUBNET_TEXT_MAX] = "";
    char prefix[SUBNET_TEXT_MAX];
    const bool wanted = network__subnet(network, "ipv6", &subnet);
    const char *own = arena_printf(arena, "%s/128", network->own_ipv6);
    if (wanted) {
        subnet_text(&subnet, true, gateway);
    }
    const bool current = wanted && (str_eq(present, arena_printf(arena, "%s %s ", own, gateway)) ||
                                    str_eq(present, arena_printf(arena, "%s %s ", gateway, own)));
    if (*present != '\0' && !current &&
        (TOOL(err, "ip", "-6", "addr", "flush", "dev", name, "scope", "global") != STATUS_OK ||
         TOOL(err, "ip", "-6", "route", "flush", "dev", name, "metric", arena_printf(arena, "%d", OWN_ROUTE_METRIC)) !=
             STATUS_OK)) {
        return (int)err->code;
    }
    if (!wanted) {
        return STATUS_OK;
    }
    subnet_network(&subnet, &subnet);
    subnet_text(&subnet, true, prefix);
    return link__run_batch(NULL,
                           arena_printf(arena,
                                        "addr replace %s dev %s nodad\naddr replace %s dev %s nodad noprefixroute\n"
                                        "route replace %s dev %s src %s metric %d\n",
                                        gateway, name, own, name, prefix, name, network->own_ipv6, OWN_ROUTE_METRIC),
                           err);
}

static int apply_addresses(const struct network *network, struct error *err)
{
    json_t *links = tool__json((const char *const[]){"ip", "-j", "addr", "show", "dev", network->name, NULL}, err);
    if (links == NULL) {
        return (int)err->code;
    }
    struct arena arena;
    arena_init(&arena);
    int status = apply_ipv4_addresses(network, list_addresses(links, "inet", &arena), &arena, err);
    if (status == STATUS_OK) {
        status = apply_ipv6_addresses(network, list_addresses(links, "inet6", &arena), &arena, err);
    }
    arena_clear(&arena);
    json_decref(links);
    return status;
}

/* ---- the driver ---- */

/* The firewall guards only the current VNI. This asks the kernel, because a crash can lose the old configuration. */
static int delete_tunnels_of_other_vnis(const struct network *network, struct error *err)
{
    char own[IF_NAMESIZE];
    char *pattern = xasprintf("/sys/class/net/%s/brif/covey-??????", network->name);
    glob_t ports = {0};
    int status = STATUS_OK;
    overlay__tunnel_name(network, own);
    glob(pattern, 0, NULL, &ports);
    for (size_t i = 0; i < ports.gl_pathc && status == STATUS_OK; i++) {
        const char *port = strrchr(ports.gl_pathv[i], '/') + 1;
        if (strcmp(port, own) != 0) {
            status = link__delete(port, err);
        }
    }
    globfree(&ports);
    free(pattern);
    return status;
}

static int delete_tunnel(const struct network *network, struct error *err)
{
    char name[IF_NAMESIZE];
    overlay__tunnel_name(network, name);
    return link__delete(name, err);
}

/* The firewall and the IPsec policies are in place for as long as a tunnel can carry a packet. */
static int guard_tunnel(const struct network *network, struct error *err)
{
    if (delete_tunnels_of_other_vnis(network, err) != STATUS_OK || delete_outdated_tunnel(network, err) != STATUS_OK ||
        bridge__make_link(network, err) != STATUS_OK || firewall__apply(network, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return overlay__apply_encryption(network, err);
}

static int apply_overlay(struct network *now, const struct network *before, struct error *err)
{
    if (now->driver_state == NULL) {
        now->driver_state = load_state(now);
    }
    struct overlay_state *state = now->driver_state;
    const char *configured = network__get(now, "overlay.address");
    if (configured != NULL && find_interface_mtu(configured) == 0) {
        return refuse_foreign_address(configured, err);
    }
    if (overlay__check_encryption(now, err) != STATUS_OK) {
        return (int)err->code;
    }
    bridge__notice_missing_link(now, before);
    if (state->topology == NULL) {
        return bridge__make_link(now, err);
    }
    if (!overlay__has_directories(now)) {
        dns__stop(now); /* It watches directories that no longer exist. */
    }
    choose_own_addresses(now);
    if (choose_mtu(now, err) != STATUS_OK || guard_tunnel(now, err) != STATUS_OK ||
        apply_tunnel(now, err) != STATUS_OK || apply_addresses(now, err) != STATUS_OK ||
        bridge__apply_routes(now, err) != STATUS_OK || overlay__reconcile_nics(now, err) != STATUS_OK) {
        return (int)err->code;
    }
    state->has_addresses = true;
    return dns__apply(now, err);
}

static bool has_same_members(const OverlayTopology *a, const OverlayTopology *b)
{
    OverlayTopology other = *b;
    other.wire_mtu = a->wire_mtu;
    return codec_equal(&a->base, &other.base);
}

static bool has_its_links(const struct network *network)
{
    const struct overlay_state *state = network->driver_state;
    char tunnel[IF_NAMESIZE];
    overlay__tunnel_name(network, tunnel);
    return network->up && tool__interface(network->name) &&
           (*state->own->tunnel_address == '\0' || tool__interface(tunnel));
}

static int save_topology(const struct network *network, struct error *err)
{
    struct overlay_state *state = network->driver_state;
    struct buf text = {0};
    char *path = xasprintf("%s/overlay.json", network->dir);
    codec_to_json(&state->topology->base, &text);
    const int status = file_write_atomic(path, text.data, text.len, 0600, err);
    state->unsaved = status != STATUS_OK;
    buf_free(&text);
    free(path);
    return status;
}

static int apply_topology(struct network *network, bool same_members, struct error *err)
{
    char mtu[sizeof network->automatic_mtu];
    memcpy(mtu, network->automatic_mtu, sizeof mtu);
    if (same_members && has_its_links(network) && choose_mtu(network, ERROR_IGNORED) == STATUS_OK &&
        str_eq(mtu, network->automatic_mtu)) {
        return overlay__reconcile_nics(network, err) == STATUS_OK ? firewall__apply(network, NULL, err)
                                                                  : (int)err->code;
    }
    network->up = apply_overlay(network, network, err) == STATUS_OK;
    if (!network->up && !same_members) {
        guard_tunnel(network, ERROR_IGNORED); /* The first error is reported, and the repair repeats both. */
    }
    return network->up ? STATUS_OK : (int)err->code;
}

/* A former member is shut out even if the disk is full, or the rest of the overlay cannot be set up. */
int overlay__set_topology(struct network *network, const OverlayTopology *topology, struct error *err)
{
    struct overlay_state *state = network->driver_state;
    if (check_topology(topology, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool same_members = state->topology != NULL && has_same_members(state->topology, topology);
    if (!same_members || state->topology->wire_mtu != topology->wire_mtu) {
        keep_topology(state, topology);
        state->unsaved = true;
    }
    struct error saving = ERROR_INIT;
    const int saved = state->unsaved ? save_topology(network, &saving) : STATUS_OK;
    if (apply_topology(network, same_members, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (saved != STATUS_OK) {
        *err = saving;
    }
    return saved;
}

static int remove_overlay(struct network *network, struct error *err)
{
    failover__remove_network(network);
    dns__stop(network);
    if (delete_tunnel(network, err) != STATUS_OK || bridge__remove(network, err) != STATUS_OK) {
        return (int)err->code;
    }
    overlay__remove_encryption(network);
    return STATUS_OK;
}

static const char *find_overlay_loss(const struct network *network, const struct host_links *links)
{
    const struct overlay_state *state = network->driver_state;
    char tunnel[IF_NAMESIZE];
    if (state->topology == NULL) {
        return NULL;
    }
    overlay__tunnel_name(network, tunnel);
    const char *loss = bridge__find_loss(network, links);
    if (loss == NULL && links != NULL && *state->own->tunnel_address != '\0' &&
        !host_links_is_up(links, tunnel, network->name)) {
        return "The tunnel is missing, down or detached";
    }
    struct subnet own;
    if (loss == NULL && links != NULL && address_parse(network->own_ipv4, &own) == 0 &&
        !host_links_has_address(links, network->name, &own)) {
        return "The bridge has lost the member's own address";
    }
    return loss == NULL && !overlay__has_its_files(network) ? "The files of the DHCP and DNS server were changed"
                                                            : loss;
}

static bool overlay_needs_dnsmasq(const struct network *network)
{
    const struct overlay_state *state = network->driver_state;
    return state != NULL && state->has_addresses && bridge__has_subnet(network);
}

static int find_allocated_address(const struct network *network, const struct nic_wish *wish, bool ipv6,
                                  struct arena *arena, char **out, struct error *err)
{
    const struct overlay_state *state = network->driver_state;
    for (const struct known_nic *nic = state != NULL ? state->nics : NULL; nic != NULL; nic = nic->hh.next) {
        if (strcasecmp(nic->hwaddr, wish->hwaddr) == 0) {
            const char *address = ipv6 ? nic->ipv6 : nic->ipv4;
            *out = arena_strdup(arena, *address != '\0' ? address : "none");
            return STATUS_OK;
        }
    }
    return error_set(
        err, STATUS_FAILED_PRECONDITION,
        "The NIC has no address in network \"%s\" yet: add it first, and then enable security.%s_filtering or add "
        "its NAT proxy",
        network->name, ipv6 ? "ipv6" : "ipv4");
}

const struct network_driver overlay_driver = {
    .type = NETWORK_BRIDGE,
    .mode = "overlay",
    .nic_type = "bridged",
    .owns_interface = true,
    .manages_addresses = true,
    .spans_cluster = true,
    .auto_prefix = 20,
    .check_config = check_overlay_config,
    /* The tunnel carries one VLAN, and isolation would not hold between members. */
    .refused_nic_options = (const char *const[]){"vlan", "vlan.tagged", "security.port_isolation", NULL},
    .check_host = bridge__check_name_free,
    .apply = apply_overlay,
    .remove = remove_overlay,
    .free_state = free_overlay_state,
    .plan_firewall = overlay__plan_firewall,
    .find_loss = find_overlay_loss,
    .needs_dnsmasq = overlay_needs_dnsmasq,
    .describe_nic = bridge__describe_nic,
    .find_address = find_allocated_address,
};
