/* See host_sources.h. */
#include "host_sources.h"

#include "devices.h"
#include "node_search.h"
#include "server/agent/network/firewall/inbound.h"
#include "server/agent/network/host_use.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/kernel_modules.h"
#include "server/agent/system/netlink.h"
#include "server/agent/system/nvidia.h"
#include "server/agent/system/step.h"
#include "server/agent/system/sysfs.h"
#include "server/agent/system/tools.h"
#include <arpa/inet.h>
#include <errno.h>
#include <ifaddrs.h>
#include <linux/rtnetlink.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    DUMPS_MAX = 20, /* while changes keep interrupting them */
    EVENT_BYTES = 32 << 10,
    EVENTS_MAX = 256, /* at a time, so that the watcher also does its other work */
    SELECTION_OPTIONS_MAX = 8,
};

static bool (*pci_lookup)(const struct device *device, struct arena *arena);
static void (*interfaces_changed)(bool is_urgent); /* written before `link_events` */
static atomic_int link_events = -1;

/* ---- interfaces ---- */

static uint32_t interface_traits(const char *name, struct arena *arena)
{
    uint32_t traits = TRAIT_PRESENT;
    size_t infiniband_nodes = 0;
    if (sysfs_exists("", "/sys/class/net/%s/bridge", name)) {
        const bool filters = sysfs_number("", 0, "/sys/class/net/%s/bridge/vlan_filtering", name) == 1;
        return traits | TRAIT_BRIDGE | (filters ? TRAIT_VLAN_FILTERING : 0);
    }
    if (sysfs_exists("", "/sys/class/net/%s/brport", name) ||
        sysfs_exists("", "/sys/class/net/%s/bonding_slave", name)) {
        traits |= TRAIT_PORT;
    }
    if (!sysfs_exists(host_sysfs, "/sys/class/net/%s/device", name)) {
        return traits;
    }
    node_search_infiniband(host_sysfs, name, arena, &infiniband_nodes);
    traits |= infiniband_nodes > 0 ? TRAIT_INFINIBAND : 0;
    return traits | (sysfs_exists(host_sysfs, "/sys/class/net/%s/device/sriov_numvfs", name) ? TRAIT_SRIOV : 0);
}

static void add_name(struct host_fact_list *list, const char *name, uint32_t traits, struct arena *arena)
{
    list->items = arena_grow(arena, list->items, list->count, sizeof *list->items);
    list->items[list->count++] = (struct host_fact){SOURCE_INTERFACE, traits, arena_strdup(arena, name)};
}

static void add_interface(struct host_fact_list *list, const struct nlmsghdr *message, struct arena *arena)
{
    const struct netlink_attributes attributes = netlink__attributes(message, sizeof(struct ifinfomsg));
    const char *name = netlink__text(attributes, IFLA_IFNAME);
    if (interface_is_of_instance(name)) {
        return;
    }
    const uint32_t traits = interface_traits(name, arena);
    add_name(list, name, traits, arena);
    struct netlink_attributes others = netlink__nested(netlink__find(attributes, IFLA_PROP_LIST));
    for (const struct nlattr *one; (one = netlink__next(&others)) != NULL;) {
        if (mnl_attr_get_type(one) == IFLA_ALT_IFNAME) {
            add_name(list, arena_strndup(arena, mnl_attr_get_payload(one), mnl_attr_get_payload_len(one)), traits,
                     arena);
        }
    }
}

static int dump_links(struct buf *answers, struct error *err)
{
    struct netlink_space space = {0};
    int fd = -1;
    if (netlink__open(NETLINK_ROUTE, 0, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct nlmsghdr *request =
        netlink__begin(&space, RTM_GETLINK, NLM_F_DUMP, &(struct ifinfomsg){0}, sizeof(struct ifinfomsg));
    mnl_attr_put_u32(request, IFLA_EXT_MASK, RTEXT_FILTER_SKIP_STATS);
    const int status = netlink__query(fd, request, answers, err);
    close(fd);
    return status;
}

/* Isolated projects do not reach these. Those of managed bridges are left out, because each member knows them. */
static int add_own_addresses(struct host_fact_list *list, struct arena *arena, struct error *err)
{
    struct ifaddrs *entries = NULL;
    if (getifaddrs(&entries) != 0) {
        return error_errno(err, errno, "Failed to read the host's addresses");
    }
    for (const struct ifaddrs *entry = entries; entry != NULL; entry = entry->ifa_next) {
        const int family = entry->ifa_addr != NULL ? entry->ifa_addr->sa_family : AF_UNSPEC;
        char text[NI_MAXHOST];
        struct subnet address;
        if ((family != AF_INET && family != AF_INET6) ||
            getnameinfo(entry->ifa_addr, sizeof(struct sockaddr_in6), text, sizeof text, NULL, 0, NI_NUMERICHOST) !=
                0 ||
            address_parse(text, &address) != 0 || subnet_is_link_local(&address)) {
            continue;
        }
        const int64_t group = sysfs_number("", 0, "/sys/class/net/%s/netdev_group", entry->ifa_name);
        if (group != GROUP_BRIDGE && group != GROUP_EXEMPTING_BRIDGE) {
            add_name(list, text, TRAIT_PRESENT, arena);
            list->items[list->count - 1].kind = SOURCE_OWN_ADDRESS;
        }
    }
    freeifaddrs(entries);
    return STATUS_OK;
}

int host_sources_list_interfaces(struct host_fact_list *list, struct arena *arena, struct error *err)
{
    struct buf answers = {0};
    const size_t first = list->count;
    int status = STATUS_ABORTED;
    for (int i = 0; i < DUMPS_MAX && status == STATUS_ABORTED; i++) {
        buf_free(&answers);
        *err = (struct error)ERROR_INIT;
        status = dump_links(&answers, err);
    }
    for (const struct nlmsghdr *one = NULL;
         status == STATUS_OK && (one = netlink__next_message(&answers, one)) != NULL;) {
        add_interface(list, one, arena);
    }
    buf_free(&answers);
    if (status != STATUS_OK) {
        return status;
    }
    if (list->count > first) {
        host_use_mark_vital(list->items + first, list->count - first, ERROR_IGNORED); /* a start checks again */
    }
    return add_own_addresses(list, arena, err);
}

void host_sources_watch(struct host *host, void (*changed)(bool is_urgent))
{
    const uint32_t groups =
        RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR | RTMGRP_IPV4_ROUTE | RTMGRP_IPV6_ROUTE;
    struct error err = ERROR_INIT;
    int fd = -1;
    if (netlink__open(NETLINK_ROUTE, groups, &fd, &err) != STATUS_OK) {
        log_warn("host.facts", "error=\"%s\"", err.text); /* the interfaces are still read when the leader asks */
        return;
    }
    interfaces_changed = changed;
    link_events = fd;
    if (!registry__watch_fd(host, fd)) {
        log_warn("host.facts", "errno=%d", errno);
    }
}

enum relevance { IRRELEVANT, RELEVANT, URGENT };

/* Addresses and routes decide which interfaces the host needs. A router changes other routes than the default route all
 * the time, and each interface of an instance gets link-local ones. */
static enum relevance rate_event(const struct nlmsghdr *event)
{
    if (event->nlmsg_type == RTM_NEWADDR || event->nlmsg_type == RTM_DELADDR) {
        const struct ifaddrmsg *address = NLMSG_DATA(event);
        return address->ifa_scope == RT_SCOPE_LINK ? IRRELEVANT : URGENT;
    }
    if (event->nlmsg_type == RTM_NEWROUTE || event->nlmsg_type == RTM_DELROUTE) {
        const struct rtmsg *route = NLMSG_DATA(event);
        const struct nlattr *to = netlink__find(netlink__attributes(event, sizeof *route), RTA_DST);
        const bool is_link_local = route->rtm_family == AF_INET6 && to != NULL && mnl_attr_get_payload_len(to) >= 2 &&
                                   memcmp(mnl_attr_get_payload(to), "\xfe\x80", 2) == 0;
        if (route->rtm_type != RTN_UNICAST || is_link_local) {
            return IRRELEVANT;
        }
        return route->rtm_dst_len == 0 ? URGENT : RELEVANT;
    }
    const char *name = netlink__text(netlink__attributes(event, sizeof(struct ifinfomsg)), IFLA_IFNAME);
    return interface_is_of_instance(name) ? IRRELEVANT : URGENT;
}

static enum relevance rate_events(const struct buf *events)
{
    enum relevance highest = IRRELEVANT;
    for (const struct nlmsghdr *one = NULL; (one = netlink__next_message(events, one)) != NULL;) {
        const enum relevance relevance = rate_event(one);
        highest = relevance > highest ? relevance : highest;
    }
    return highest;
}

bool host_sources__event(int fd)
{
    static alignas(struct nlmsghdr) char data[EVENT_BYTES]; /* only the watcher's thread uses it */
    enum relevance highest = IRRELEVANT;
    if (fd != link_events) {
        return false;
    }
    for (int i = 0; i < EVENTS_MAX; i++) {
        const ssize_t bytes = recv(fd, data, sizeof data, MSG_DONTWAIT | MSG_TRUNC);
        if (bytes < 0 && errno != ENOBUFS) {
            break;
        }
        const bool is_lost = bytes < 0 || (size_t)bytes > sizeof data;
        const enum relevance relevance =
            is_lost ? URGENT : rate_events(&(struct buf){.data = data, .len = (size_t)bytes});
        highest = relevance > highest ? relevance : highest;
    }
    if (highest != IRRELEVANT) {
        interfaces_changed(highest == URGENT);
    }
    return true;
}

/* ---- the other sources ---- */

void host_sources_list_cpus(struct host_fact_list *list, struct arena *arena)
{
    char *online = sysfs_text("", "/sys/devices/system/cpu/online");
    if (*online != '\0') {
        list->items = arena_grow(arena, list->items, list->count, sizeof *list->items);
        list->items[list->count++] = (struct host_fact){SOURCE_CPUS, TRAIT_PRESENT, arena_strdup(arena, online)};
    }
    free(online);
}

static uint32_t path_traits(const char *path, struct expected_mounts *mounts)
{
    struct stat st;
    if (stat(path, &st) != 0) {
        return 0;
    }
    if (S_ISDIR(st.st_mode) && expected_mounts_find_absent(mounts, path) != NULL) {
        return TRAIT_PRESENT | TRAIT_UNMOUNTED;
    }
    return TRAIT_PRESENT | (S_ISCHR(st.st_mode) ? TRAIT_CHARACTER : 0) | (S_ISBLK(st.st_mode) ? TRAIT_BLOCK : 0);
}

/* The kernel also accepts some addresses that no interface has. */
static bool test_address(struct host_fact *source)
{
    struct sockaddr_in v4 = {.sin_family = AF_INET};
    struct sockaddr_in6 v6 = {.sin6_family = AF_INET6};
    const bool is_v4 = inet_pton(AF_INET, source->name, &v4.sin_addr) == 1;
    if (!is_v4 && inet_pton(AF_INET6, source->name, &v6.sin6_addr) != 1) {
        return false;
    }
    const int fd = socket(is_v4 ? AF_INET : AF_INET6, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return errno == EAFNOSUPPORT;
    }
    const int result =
        is_v4 ? bind(fd, (struct sockaddr *)&v4, sizeof v4) : bind(fd, (struct sockaddr *)&v6, sizeof v6);
    const bool is_known = result == 0 || errno == EADDRNOTAVAIL;
    close(fd);
    source->traits = result == 0 ? TRAIT_PRESENT : 0;
    return is_known;
}

static uint32_t hardware_traits(const char *type, const struct host_fact *source, struct arena *arena)
{
    struct device_option options[SELECTION_OPTIONS_MAX] = {{"type", type}};
    struct device device = {"", options, 1};
    char *rest = arena_strdup(arena, source->name);
    for (char *value; device.option_count < SELECTION_OPTIONS_MAX && (value = strsep(&rest, " ")) != NULL;) {
        const char *key = strsep(&value, "=");
        if (value != NULL) {
            options[device.option_count++] = (struct device_option){key, value};
        }
    }
    if (source->kind == SOURCE_PCI || source->kind == SOURCE_PCI_GPU) {
        return pci_lookup(&device, arena) ? TRAIT_PRESENT : 0;
    }
    size_t count = 0;
    node_search(host_sysfs, &device, arena, &count);
    return count > 0 ? TRAIT_PRESENT : 0;
}

/* Whether enough of them are free shows only at the start. */
static bool has_huge_pages(void)
{
    return sysfs_number("", 0, "/proc/sys/vm/nr_hugepages") > 0 ||
           sysfs_number("", 0, "/proc/sys/vm/nr_overcommit_hugepages") > 0;
}

bool host_sources_test(struct host_fact *source, struct expected_mounts *mounts, struct arena *arena)
{
    static const char *const types[] = {[SOURCE_USB] = "usb",
                                        [SOURCE_HOTPLUG] = "unix-hotplug",
                                        [SOURCE_GPU] = "gpu",
                                        [SOURCE_PCI_GPU] = "gpu",
                                        [SOURCE_PCI] = "pci"};
    source->traits = 0;
    switch (source->kind) {
    case SOURCE_PATH:
        source->traits = path_traits(source->name, mounts);
        return true;
    case SOURCE_ADDRESS:
        return test_address(source);
    case SOURCE_USB:
    case SOURCE_HOTPLUG:
    case SOURCE_GPU:
    case SOURCE_PCI_GPU:
    case SOURCE_PCI:
        source->traits = hardware_traits(types[source->kind], source, arena);
        return true;
    case SOURCE_TPM:
        source->traits = tpms__traits();
        return true;
    case SOURCE_MODULES:
        source->traits = kernel_modules_need(source->name, false, ERROR_IGNORED) == STATUS_OK ? TRAIT_PRESENT : 0;
        return true;
    case SOURCE_NVIDIA:
        source->traits = nvidia_check_tools(ERROR_IGNORED) == STATUS_OK ? TRAIT_PRESENT : 0;
        return true;
    case SOURCE_HUGE_PAGES:
        source->traits = has_huge_pages() ? TRAIT_PRESENT : 0;
        return true;
    default: /* a newer leader may know more kinds */
        return false;
    }
}

void host_sources__init(bool (*has_pci_device)(const struct device *device, struct arena *arena))
{
    pci_lookup = has_pci_device;
}
