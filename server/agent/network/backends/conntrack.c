/* See conntrack.h. */
#include "conntrack.h"

#include "server/agent/system/netlink.h"
#include "server/model/networks/acl_rules.h"
#include "server/model/networks/port_lists.h"

#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <linux/netfilter/nf_conntrack_tcp.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_conntrack.h>

enum { FILTER_BY_SOURCE = 1 << 0 }; /* CTA_FILTER_F_CTA_IP_SRC, which the kernel's headers do not export */

static void append_route(struct conntrack_routes *routes, const struct conntrack_route *route)
{
    routes->items = xrealloc(routes->items, (routes->count + 1) * sizeof *route);
    routes->items[routes->count++] = *route;
}

void conntrack_routes_add(struct conntrack_routes *routes, const struct balancer_state *balancer,
                          const struct backend *backend)
{
    struct conntrack_route route = {.udp = backend->udp, .drain_ms = balancer->settings.drain_ms};
    const bool parsed = packet_address_parse(balancer->listen, &route.listen) == 0 &&
                        packet_address_parse(backend->address, &route.backend) == 0;
    covey_assert(parsed);
    append_route(routes, &route);
}

void conntrack_routes_add_forward(struct conntrack_routes *routes, const char *listen,
                                  const Covey__V1__NetworkForward *forward)
{
    struct conntrack_route route = {.udp = true, .forward = forward};
    const int parsed = packet_address_parse(listen, &route.listen);
    covey_assert(parsed == 0);
    append_route(routes, &route);
}

static size_t address_bytes(int family)
{
    return family == AF_INET ? 4 : 16;
}

static int compare_routes(const void *left, const void *right)
{
    const struct conntrack_route *a = left;
    const struct conntrack_route *b = right;
    if (a->listen.family != b->listen.family) {
        return a->listen.family - b->listen.family;
    }
    const int backend = memcmp(a->backend.address, b->backend.address, address_bytes(a->listen.family));
    const int listen = memcmp(a->listen.address, b->listen.address, address_bytes(a->listen.family));
    return backend != 0 ? backend : listen != 0 ? listen : (int)a->udp - (int)b->udp;
}

/* ---- reading the table ---- */

struct connection {
    struct netlink_attributes attributes;
    const struct conntrack_route *route;
    int tcp_state;
    struct subnet target; /* the address that answers */
};
typedef void (*connection_visitor)(int fd, const struct connection *connection, void *ud);

static struct nlmsghdr *begin_message(struct netlink_space *space, int family, int type, int flags)
{
    const struct nfgenmsg header = {.nfgen_family = (uint8_t)family};
    return netlink__begin(space, NFNL_SUBSYS_CTNETLINK << 8 | type, flags, &header, sizeof header);
}

/* The kernel then leaves out the connections that another IPv4 address answers. */
static void put_filter(struct nlmsghdr *request, const struct subnet *backend)
{
    struct nlattr *tuple = mnl_attr_nest_start(request, CTA_TUPLE_REPLY);
    struct nlattr *addresses = mnl_attr_nest_start(request, CTA_TUPLE_IP);
    mnl_attr_put(request, CTA_IP_V4_SRC, 4, backend->address);
    mnl_attr_nest_end(request, addresses);
    mnl_attr_nest_end(request, tuple);
    struct nlattr *nest = mnl_attr_nest_start(request, CTA_FILTER);
    mnl_attr_put_u32(request, CTA_FILTER_REPLY_FLAGS, FILTER_BY_SOURCE);
    mnl_attr_nest_end(request, nest);
}

static bool read_nested(struct netlink_attributes list, int outer, int middle, int inner, void *out, size_t bytes)
{
    const struct nlattr *found =
        netlink__find(netlink__nested(netlink__find(netlink__nested(netlink__find(list, outer)), middle)), inner);
    if (found == NULL || mnl_attr_get_payload_len(found) != bytes) {
        return false;
    }
    memcpy(out, mnl_attr_get_payload(found), bytes);
    return true;
}

/* Leaves `route` NULL for a connection that is on none of the routes. */
static struct connection read_connection(const struct nlmsghdr *message, const struct conntrack_route *routes,
                                         size_t count)
{
    const struct netlink_attributes list = netlink__attributes(message, sizeof(struct nfgenmsg));
    const int family = routes->listen.family;
    struct conntrack_route key = {.listen.family = family};
    uint8_t protocol = 0;
    uint8_t state = TCP_CONNTRACK_NONE;
    if (!read_nested(list, CTA_TUPLE_ORIG, CTA_TUPLE_PROTO, CTA_PROTO_NUM, &protocol, 1) ||
        !read_nested(list, CTA_TUPLE_ORIG, CTA_TUPLE_IP, family == AF_INET ? CTA_IP_V4_DST : CTA_IP_V6_DST,
                     key.listen.address, address_bytes(family)) ||
        !read_nested(list, CTA_TUPLE_REPLY, CTA_TUPLE_IP, family == AF_INET ? CTA_IP_V4_SRC : CTA_IP_V6_SRC,
                     key.backend.address, address_bytes(family))) {
        return (struct connection){0};
    }
    key.udp = protocol == IPPROTO_UDP;
    (void)read_nested(list, CTA_PROTOINFO, CTA_PROTOINFO_TCP, CTA_PROTOINFO_TCP_STATE, &state, 1); /* only TCP has it */
    const struct subnet target = key.backend;
    const struct conntrack_route *route = bsearch(&key, routes, count, sizeof key, compare_routes);
    if (route == NULL) {
        key.backend = (struct subnet){0};
        route = bsearch(&key, routes, count, sizeof key, compare_routes);
    }
    return (struct connection){list, route, state, target};
}

/* The routes are sorted, and of one family. */
static int visit_family(int fd, const struct conntrack_route *routes, size_t count, connection_visitor visit, void *ud,
                        struct error *err)
{
    struct netlink_space space = {0};
    struct buf answers = {0};
    struct nlmsghdr *request = begin_message(&space, routes->listen.family, IPCTNL_MSG_CT_GET, NLM_F_DUMP);
    if (routes->backend.family == AF_INET &&
        memcmp(routes->backend.address, routes[count - 1].backend.address, 4) == 0) {
        put_filter(request, &routes->backend);
    }
    const int status = netlink__query(fd, request, &answers, err);
    for (const struct nlmsghdr *at = NULL; (at = netlink__next_message(&answers, at)) != NULL;) {
        const struct connection connection = read_connection(at, routes, count);
        if (connection.route != NULL) {
            visit(fd, &connection, ud);
        }
    }
    buf_free(&answers);
    return status;
}

/* Returns false, and logs why, if it may have missed a connection. */
static bool visit_connections(struct conntrack_routes *routes, connection_visitor visit, void *ud)
{
    struct error err = ERROR_INIT;
    int fd = -1;
    qsort(routes->items, routes->count, sizeof *routes->items, compare_routes);
    int status = netlink__open(NETLINK_NETFILTER, 0, &fd, &err);
    for (size_t first = 0, end = 0; first < routes->count && status == STATUS_OK; first = end) {
        while (end < routes->count && routes->items[end].listen.family == routes->items[first].listen.family) {
            end++;
        }
        status = visit_family(fd, &routes->items[first], end - first, visit, ud, &err);
    }
    if (fd >= 0) {
        close(fd);
    }
    if (status != STATUS_OK) {
        log_warn("network.conntrack", "error=\"%s\"", err.text);
    }
    return status == STATUS_OK;
}

/* ---- its uses ---- */

static void note_wait(int fd, const struct connection *connection, void *ud)
{
    int64_t *wait_ms = ud;
    if (connection->tcp_state >= TCP_CONNTRACK_SYN_SENT && connection->tcp_state <= TCP_CONNTRACK_CLOSE_WAIT &&
        connection->route->drain_ms > *wait_ms) {
        *wait_ms = connection->route->drain_ms;
    }
}

int64_t conntrack_find_wait(struct conntrack_routes *routes)
{
    int64_t longest_ms = 0;
    int64_t wait_ms = 0;
    for (size_t i = 0; i < routes->count; i++) {
        if (!routes->items[i].udp && routes->items[i].drain_ms > longest_ms) {
            longest_ms = routes->items[i].drain_ms;
        }
    }
    return longest_ms == 0 || visit_connections(routes, note_wait, &wait_ms) ? wait_ms : longest_ms;
}

static void delete_connection(int fd, const struct connection *connection)
{
    struct netlink_space space = {0};
    struct nlmsghdr *request = begin_message(&space, connection->route->listen.family, IPCTNL_MSG_CT_DELETE, 0);
    netlink__put_copy(request, sizeof space, netlink__find(connection->attributes, CTA_TUPLE_ORIG));
    netlink__send(fd, request, request->nlmsg_len, ERROR_IGNORED); /* The entry may have expired meanwhile. */
}

static void forget_connection(int fd, const struct connection *connection, void *ud)
{
    const bool *unanswered = ud;
    if (connection->route->udp || (*unanswered && connection->tcp_state == TCP_CONNTRACK_SYN_SENT)) {
        delete_connection(fd, connection);
    }
}

void conntrack_forget(struct conntrack_routes *routes, bool unanswered)
{
    bool needed = false;
    for (size_t i = 0; i < routes->count; i++) {
        needed = needed || unanswered || routes->items[i].udp;
    }
    if (needed) {
        visit_connections(routes, forget_connection, &unanswered);
    }
}

/* The port to which a port specification leads `port`, or -1 if it does not listen on it. */
static int64_t map_port(const Covey__V1__NetworkForwardPort *specification, int64_t port)
{
    int64_t first = 0;
    int64_t last = -1;
    int64_t position = 0;
    for (const char *at = specification->listen_port; port < first || port > last;) {
        position += last - first + 1;
        if (!port_list_next_range(&at, &first, &last)) {
            return -1;
        }
    }
    position = port_list_count(specification->target_port) > 1 ? position + port - first : 0;
    for (const char *at = specification->target_port; port_list_next_range(&at, &first, &last);) {
        if (position <= last - first) {
            return first + position;
        }
        position -= last - first + 1;
    }
    return port;
}

/* Returns the target of a UDP port and changes *port to the target's, or returns NULL if it is not forwarded. */
static const char *find_target(const Covey__V1__NetworkForward *forward, int64_t *port)
{
    for (size_t i = 0; forward != NULL && i < forward->n_ports; i++) {
        const int64_t mapped = str_eq(forward->ports[i]->protocol, "udp") ? map_port(forward->ports[i], *port) : -1;
        if (mapped >= 0) {
            *port = mapped;
            return forward->ports[i]->target_address;
        }
    }
    return forward != NULL ? forward_default_target(forward) : NULL;
}

/* A flow that began before its port was forwarded is not translated, and stays so until it is deleted. */
static void follow_forward(int fd, const struct connection *connection, void *ud)
{
    const struct netlink_attributes list = connection->attributes;
    struct subnet wanted = connection->route->listen;
    uint16_t listen_port = 0;
    uint16_t target_port = 0;
    if (!read_nested(list, CTA_TUPLE_ORIG, CTA_TUPLE_PROTO, CTA_PROTO_DST_PORT, &listen_port, sizeof listen_port) ||
        !read_nested(list, CTA_TUPLE_REPLY, CTA_TUPLE_PROTO, CTA_PROTO_SRC_PORT, &target_port, sizeof target_port)) {
        return;
    }
    int64_t port = ntohs(listen_port);
    const char *target = find_target(connection->route->forward, &port);
    const bool parsed = target == NULL || packet_address_parse(target, &wanted) == 0;
    covey_assert(parsed);
    if (port != ntohs(target_port) ||
        memcmp(wanted.address, connection->target.address, address_bytes(wanted.family)) != 0) {
        delete_connection(fd, connection);
    }
}

void conntrack_follow_forwards(struct conntrack_routes *routes)
{
    if (routes->count > 0) {
        visit_connections(routes, follow_forward, NULL);
    }
}
