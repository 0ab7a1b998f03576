/* See host_use.h. */
#include "host_use.h"

#include "host_links.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/netlink.h"
#include "server/agent/system/sysfs.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { STACK_DEPTH_MAX = 8 }; /* the kernel's own limit for interfaces on top of each other */

struct host_link {
    unsigned index, master, lower;
    const char *name, *kind;
    bool is_running;
    enum host_need need; /* of the link itself */
    const char *why;
};

struct default_route {
    unsigned link;
    int family;
    bool is_usable;     /* in the main table, and its link has a carrier */
    bool is_advertised; /* by a router, which needs no configuration on the host */
};

struct survey {
    struct arena *arena;
    struct host_link *links;
    struct default_route *routes;
    struct member_address *members;
    size_t link_count, route_count, member_count;
};

static _Atomic(size_t (*)(struct arena *, struct member_address **)) list_members;

void host_use_watch_members(size_t (*list)(struct arena *arena, struct member_address **out))
{
    list_members = list;
}

/* ---- what the kernel has ---- */

static struct host_link *find_link(const struct survey *survey, unsigned index)
{
    for (size_t i = 0; i < survey->link_count && index != 0; i++) {
        if (survey->links[i].index == index) {
            return &survey->links[i];
        }
    }
    return NULL;
}

static void note_need(const struct survey *survey, unsigned index, enum host_need need, const char *why)
{
    struct host_link *link = find_link(survey, index);
    if (link != NULL && need > link->need) {
        link->need = need;
        link->why = why;
    }
}

static void add_link(struct survey *survey, const struct nlmsghdr *message)
{
    const struct ifinfomsg *head = NLMSG_DATA(message);
    const struct netlink_attributes list = netlink__attributes(message, sizeof *head);
    const char *kind = netlink__text(netlink__nested(netlink__find(list, IFLA_LINKINFO)), IFLA_INFO_KIND);
    /* The link of a veth is its other end. */
    const bool is_stacked = !str_eq(kind, "veth") && netlink__find(list, IFLA_LINK_NETNSID) == NULL;
    survey->links = arena_grow(survey->arena, survey->links, survey->link_count, sizeof *survey->links);
    survey->links[survey->link_count++] =
        (struct host_link){.index = (unsigned)head->ifi_index,
                           .master = netlink__u32(list, IFLA_MASTER),
                           .lower = is_stacked ? netlink__u32(list, IFLA_LINK) : 0,
                           .name = arena_strdup(survey->arena, netlink__text(list, IFLA_IFNAME)),
                           .kind = arena_strdup(survey->arena, kind),
                           .is_running = (head->ifi_flags & IFF_RUNNING) != 0};
}

static size_t address_bytes(int family)
{
    return family == AF_INET ? 4 : 16;
}

static bool is_link_local(const struct subnet *address)
{
    static const struct subnet ipv4 = {AF_INET, {169, 254}, 16};
    static const struct subnet ipv6 = {AF_INET6, {0xfe, 0x80}, 10};
    return subnet_contains(&ipv4, address) || subnet_contains(&ipv6, address);
}

static void add_address(struct survey *survey, const struct nlmsghdr *message)
{
    const struct ifaddrmsg *head = NLMSG_DATA(message);
    const struct nlattr *value = host_links_local_address(message);
    const size_t bytes = address_bytes(head->ifa_family);
    struct subnet address = {.family = head->ifa_family, .prefix = (unsigned)bytes * 8};
    char text[SUBNET_TEXT_MAX];
    if ((address.family != AF_INET && address.family != AF_INET6) || value == NULL ||
        mnl_attr_get_payload_len(value) != bytes) {
        return;
    }
    memcpy(address.address, mnl_attr_get_payload(value), bytes);
    subnet_text(&address, false, text);
    for (size_t i = 0; i < survey->member_count; i++) {
        if (survey->members[i].is_own && subnet_contains(&survey->members[i].address, &address)) {
            note_need(survey, head->ifa_index, HOST_NEED_VITAL,
                      arena_printf(survey->arena, "has the member's address %s", text));
        }
    }
    if (!is_link_local(&address)) {
        note_need(survey, head->ifa_index, HOST_NEED_USED,
                  arena_printf(survey->arena, "has one or more IP addresses configured on it (%s)", text));
    }
}

static void add_next_hop(struct survey *survey, const struct rtmsg *route, unsigned link, unsigned flags)
{
    survey->routes = arena_grow(survey->arena, survey->routes, survey->route_count, sizeof *survey->routes);
    survey->routes[survey->route_count++] = (struct default_route){
        .link = link,
        .family = route->rtm_family,
        .is_usable = route->rtm_table == RT_TABLE_MAIN && (flags & (RTNH_F_DEAD | RTNH_F_LINKDOWN)) == 0,
        .is_advertised = route->rtm_protocol == RTPROT_RA};
}

static void add_route(struct survey *survey, const struct nlmsghdr *message)
{
    const struct rtmsg *route = NLMSG_DATA(message);
    if (route->rtm_dst_len != 0 || route->rtm_type != RTN_UNICAST ||
        (route->rtm_family != AF_INET && route->rtm_family != AF_INET6)) {
        return;
    }
    const struct netlink_attributes list = netlink__attributes(message, sizeof *route);
    const struct nlattr *hops = netlink__find(list, RTA_MULTIPATH);
    if (hops == NULL) {
        add_next_hop(survey, route, netlink__u32(list, RTA_OIF), route->rtm_flags);
        return;
    }
    struct rtnexthop hop;
    for (size_t at = 0; at + sizeof hop <= mnl_attr_get_payload_len(hops); at += RTNH_ALIGN(hop.rtnh_len)) {
        memcpy(&hop, (const char *)mnl_attr_get_payload(hops) + at, sizeof hop);
        if (hop.rtnh_len < sizeof hop) {
            return;
        }
        add_next_hop(survey, route, (unsigned)hop.rtnh_ifindex, hop.rtnh_flags);
    }
}

/* A spare interface that is merely up gets an IPv6 route from its router, so an IPv4 route replaces that one too. */
static bool has_replacement(const struct survey *survey, const struct default_route *route)
{
    for (const struct default_route *other = survey->routes; other < survey->routes + survey->route_count; other++) {
        if (other->link != route->link && other->is_usable &&
            (other->family == route->family || route->is_advertised)) {
            return true;
        }
    }
    return false;
}

static void note_default_routes(const struct survey *survey)
{
    for (size_t i = 0; i < survey->route_count; i++) {
        const struct default_route *route = &survey->routes[i];
        const bool is_vital = route->is_usable && !has_replacement(survey, route);
        note_need(survey, route->link, is_vital ? HOST_NEED_VITAL : HOST_NEED_USED,
                  is_vital ? "has the default route" : "has a default route");
    }
}

/* Returns the link through which the host sends to this address, or 0 if it has no route. */
static unsigned find_way(int fd, const struct subnet *address)
{
    const struct rtmsg head = {.rtm_family = (uint8_t)address->family, .rtm_dst_len = (uint8_t)address->prefix};
    struct netlink_space space = {0};
    struct buf answers = {0};
    struct nlmsghdr *request = netlink__begin(&space, RTM_GETROUTE, 0, &head, sizeof head);
    mnl_attr_put(request, RTA_DST, address_bytes(address->family), address->address);
    const bool answered = netlink__query(fd, request, &answers, ERROR_IGNORED) == STATUS_OK;
    const struct nlmsghdr *route = answered ? netlink__next_message(&answers, NULL) : NULL;
    const unsigned link = route != NULL ? netlink__u32(netlink__attributes(route, sizeof head), RTA_OIF) : 0;
    buf_free(&answers);
    return link;
}

static int note_ways_to_members(const struct survey *survey, struct error *err)
{
    int fd = -1;
    if (netlink__open(NETLINK_ROUTE, 0, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < survey->member_count; i++) {
        if (!survey->members[i].is_own) {
            note_need(survey, find_way(fd, &survey->members[i].address), HOST_NEED_VITAL,
                      "leads to another cluster member");
        }
    }
    close(fd);
    return STATUS_OK;
}

static int read_objects(struct survey *survey, int type, void (*add)(struct survey *, const struct nlmsghdr *),
                        struct error *err)
{
    struct buf answers = {0};
    const int status = host_links_dump(type, &answers, err);
    for (const struct nlmsghdr *one = NULL; (one = netlink__next_message(&answers, one)) != NULL;) {
        add(survey, one);
    }
    buf_free(&answers);
    return status;
}

static int read_survey(struct survey *survey, struct error *err)
{
    size_t (*const list)(struct arena *, struct member_address **) = list_members;
    survey->member_count = list != NULL ? list(survey->arena, &survey->members) : 0;
    if (read_objects(survey, RTM_GETLINK, add_link, err) != STATUS_OK ||
        read_objects(survey, RTM_GETADDR, add_address, err) != STATUS_OK ||
        read_objects(survey, RTM_GETROUTE, add_route, err) != STATUS_OK ||
        note_ways_to_members(survey, err) != STATUS_OK) {
        return error_prefix(err, "Failed to find out which interfaces the host uses");
    }
    note_default_routes(survey);
    return STATUS_OK;
}

/* ---- interfaces ---- */

struct finding {
    enum host_need need;
    const char *why;
};

/* A bond survives the loss of a port. Of a bridge's ports, any may be the one that leads to the network. */
static bool has_spare_port(const struct survey *survey, const struct host_link *master, const struct host_link *port)
{
    for (size_t i = 0; i < survey->link_count && str_eq(master->kind, "bond"); i++) {
        const struct host_link *other = &survey->links[i];
        if (other != port && other->master == master->index && other->is_running) {
            return true;
        }
    }
    return false;
}

/* Finds the greatest need for the link and for those that depend on it. */
// NOLINTNEXTLINE(misc-no-recursion): limited by STACK_DEPTH_MAX
static struct finding examine_link(const struct survey *survey, const struct host_link *link, enum host_taking taking,
                                   int depth)
{
    struct finding found = {link->need, link->why};
    for (size_t i = 0; i < survey->link_count && depth < STACK_DEPTH_MAX; i++) {
        const struct host_link *upper = &survey->links[i];
        const bool is_master = upper->index == link->master;
        const bool is_child = upper->lower == link->index && upper != link &&
                              (taking == HOST_TAKING_WHOLE || !str_eq(upper->kind, "vlan"));
        if (!is_master && !is_child) {
            continue;
        }
        const struct finding above = examine_link(survey, upper, HOST_TAKING_WHOLE, depth + 1);
        enum host_need need = above.need;
        if (is_master && (need == HOST_NEED_NONE || has_spare_port(survey, upper, link))) {
            need = HOST_NEED_USED;
        }
        if (need > found.need) {
            found.need = need;
            found.why =
                arena_printf(survey->arena, "is %s of \"%s\"%s%s", is_master ? "already a port" : "the parent",
                             upper->name, above.why != NULL ? ", which " : "", above.why != NULL ? above.why : "");
        }
    }
    return found;
}

static struct finding examine_name(const struct survey *survey, const char *name, enum host_taking taking)
{
    const struct host_link *link = find_link(survey, if_nametoindex(name));
    return link != NULL ? examine_link(survey, link, taking, 0) : (struct finding){0};
}

static void keep_greater(struct host_use *use, struct finding found)
{
    if (found.need > use->need) {
        use->need = found.need;
        snprintf(use->why, sizeof use->why, "%s", found.why);
    }
}

int host_use_of_interface(const char *name, enum host_taking taking, struct host_use *out, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct survey survey = {.arena = &arena};
    *out = (struct host_use){0};
    if (read_survey(&survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    keep_greater(out, examine_name(&survey, name, taking));
    return STATUS_OK;
}

int host_use_mark_vital(struct host_fact *interfaces, size_t count, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct survey survey = {.arena = &arena};
    if (read_survey(&survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (struct host_fact *one = interfaces; one < interfaces + count; one++) {
        if ((one->traits & TRAIT_BRIDGE) == 0 &&
            examine_name(&survey, one->name, HOST_TAKING_UNTAGGED).need == HOST_NEED_VITAL) {
            one->traits |= TRAIT_VITAL;
        }
    }
    return STATUS_OK;
}

/* ---- hardware ---- */

/* /sys mirrors the buses, so this also finds what is behind a virtio or USB controller. */
static bool is_part_of(const char *device, const char *class, const char *name, struct arena *arena)
{
    AUTO(free_memory) char *path = realpath(arena_printf(arena, "/sys/%s/%s", class, name), NULL);
    return path != NULL && str_prefix(path, arena_printf(arena, "%s/", device));
}

/* Mounts, swap, LVM, RAID and ZFS all open their disks exclusively. */
static bool is_held(const char *disk, struct arena *arena)
{
    const int fd = open(arena_printf(arena, "/dev/%s", disk), O_RDONLY | O_EXCL | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        return errno == EBUSY;
    }
    close(fd);
    return false;
}

/* A disk that can have several controllers is a virtual device, "nvme0n1". Its controller has only "nvme0c1n1". */
static const char *disk_of_path(const char *name, struct arena *arena)
{
    if (fnmatch("nvme+([0-9])c+([0-9])n+([0-9])", name, FNM_EXTMATCH) != 0) {
        return name;
    }
    return arena_printf(arena, "%.*s%s", (int)strcspn(name, "c"), name, strrchr(name, 'n'));
}

static void examine_disks(const char *device, struct arena *arena, struct host_use *out)
{
    json_auto_t *disks = sysfs_names("", "/sys/block", "");
    for (size_t i = 0; i < json_array_size(disks); i++) {
        const char *name = json_string_value(json_array_get(disks, i)), *disk = disk_of_path(name, arena);
        if (is_part_of(device, "block", name, arena) && is_held(disk, arena)) {
            const char *why = arena_printf(arena, "has the disk \"%s\", which is mounted or otherwise open", disk);
            keep_greater(out, (struct finding){HOST_NEED_USED, why});
        }
    }
}

int host_use_of_hardware(const char *directory, struct host_use *out, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct survey survey = {.arena = &arena};
    AUTO(free_memory) char *device = realpath(directory, NULL);
    *out = (struct host_use){0};
    if (device == NULL) {
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to read %s", directory);
    }
    if (read_survey(&survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < survey.link_count; i++) {
        const struct host_link *link = &survey.links[i];
        if (!sysfs_exists("", "%s/net/%s", device, link->name) &&
            !is_part_of(device, "class/net", link->name, &arena)) {
            continue;
        }
        struct finding found = examine_link(&survey, link, HOST_TAKING_WHOLE, 0);
        if (found.need != HOST_NEED_NONE) {
            found.why = arena_printf(&arena, "has the interface \"%s\", which %s", link->name, found.why);
            keep_greater(out, found);
        }
    }
    examine_disks(device, &arena, out);
    return STATUS_OK;
}
