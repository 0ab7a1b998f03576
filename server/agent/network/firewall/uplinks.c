/* See uplinks.h. */
#include "uplinks.h"

#include "server/agent/system/netlink.h"
#include "server/agent/system/sysfs.h"

#include <errno.h>
#include <ifaddrs.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static struct uplink *add_uplink(struct uplinks *all, const char *name, struct arena *arena)
{
    for (size_t i = 0; i < all->count; i++) {
        if (str_eq(all->items[i].name, name)) {
            return &all->items[i];
        }
    }
    all->items = arena_grow(arena, all->items, all->count, sizeof *all->items);
    all->items[all->count] = (struct uplink){.name = arena_strdup(arena, name)};
    return &all->items[all->count++];
}

/* Whether the port of a bridge is a network card, a bond or a VLAN. */
static bool leaves_host(const char *port)
{
    char *event = sysfs_text("", "/sys/class/net/%s/uevent", port);
    const bool leaves = sysfs_exists("", "/sys/class/net/%s/device", port) || strstr(event, "DEVTYPE=bond") != NULL ||
                        strstr(event, "DEVTYPE=vlan") != NULL;
    free(event);
    return leaves;
}

static bool is_local_bridge(const char *name, struct arena *arena)
{
    if (!sysfs_exists("", "/sys/class/net/%s/bridge", name)) {
        return false;
    }
    json_t *ports = sysfs_names("", arena_printf(arena, "/sys/class/net/%s/brif", name), "");
    bool is_local = true;
    for (size_t i = 0; i < json_array_size(ports) && is_local; i++) {
        is_local = !leaves_host(json_string_value(json_array_get(ports, i)));
    }
    json_decref(ports);
    return is_local;
}

static bool has_routable_address(const struct ifaddrs *one)
{
    const struct sockaddr *address = one->ifa_addr;
    return address != NULL && (one->ifa_flags & (IFF_UP | IFF_LOOPBACK)) == IFF_UP &&
           (address->sa_family == AF_INET ||
            (address->sa_family == AF_INET6 &&
             !IN6_IS_ADDR_LINKLOCAL(&((const struct sockaddr_in6 *)address)->sin6_addr)));
}

static int add_addressed(struct uplinks *out, struct arena *arena, struct error *err)
{
    struct ifaddrs *all = NULL;
    if (getifaddrs(&all) != 0) {
        return error_errno(err, errno, "Failed to list the host's addresses");
    }
    for (const struct ifaddrs *one = all; one != NULL; one = one->ifa_next) {
        const char *name = arena_strndup(arena, one->ifa_name, strcspn(one->ifa_name, ":")); /* without its label */
        if (has_routable_address(one) && !is_local_bridge(name, arena)) {
            add_uplink(out, name, arena);
        }
    }
    freeifaddrs(all);
    return STATUS_OK;
}

/* A route with several next hops names no interface here. Its interfaces are among those with addresses. */
static int add_default_routes(struct uplinks *out, struct arena *arena, struct error *err)
{
    const struct rtmsg any = {0};
    struct netlink_space space = {0};
    struct buf answers = {0};
    int fd = -1;
    if (netlink__open(NETLINK_ROUTE, 0, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct nlmsghdr *request = netlink__begin(&space, RTM_GETROUTE, NLM_F_DUMP, &any, sizeof any);
    const int status = netlink__query(fd, request, &answers, err);
    for (const struct nlmsghdr *one = NULL; (one = netlink__next_message(&answers, one)) != NULL;) {
        const struct rtmsg *route = NLMSG_DATA(one);
        char name[IF_NAMESIZE];
        if (route->rtm_dst_len == 0 && route->rtm_type == RTN_UNICAST &&
            if_indextoname(netlink__u32(netlink__attributes(one, sizeof *route), RTA_OIF), name) != NULL) {
            add_uplink(out, name, arena)->has_default_route = true;
        }
    }
    buf_free(&answers);
    close(fd);
    return status;
}

int uplinks_read(struct uplinks *out, struct arena *arena, struct error *err)
{
    if (add_addressed(out, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return add_default_routes(out, arena, err);
}
