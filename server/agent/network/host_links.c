/* See host_links.h. */
#include "host_links.h"

#include "server/agent/system/netlink.h"

#include <jansson.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ADDRESS_KEY_BYTES = 64, DUMPS_MAX = 20 /* while changes keep interrupting them */ };

struct host_links {
    json_t *by_name;   /* the links that are up: [index, index of the bridge] */
    json_t *addresses; /* keys from address_key() */
};

int host_links_subscribe(int *fd, struct error *err)
{
    return netlink__open(NETLINK_ROUTE, RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR, fd, err);
}

static void address_key(json_int_t index, const void *address, size_t bytes, char out[ADDRESS_KEY_BYTES])
{
    hex_encode(address, bytes, out + snprintf(out, ADDRESS_KEY_BYTES, "%d ", (int)index));
}

static void add_link(struct host_links *links, const struct nlmsghdr *message)
{
    const struct ifinfomsg *link = NLMSG_DATA(message);
    const struct netlink_attributes list = netlink__attributes(message, sizeof *link);
    if ((link->ifi_flags & IFF_UP) != 0) {
        json_object_set_new_nocheck(links->by_name, netlink__text(list, IFLA_IFNAME),
                                    json_pack("[i, i]", link->ifi_index, (int)netlink__u32(list, IFLA_MASTER)));
    }
}

const struct nlattr *host_links_local_address(const struct nlmsghdr *message)
{
    const struct netlink_attributes list = netlink__attributes(message, sizeof(struct ifaddrmsg));
    const struct nlattr *local = netlink__find(list, IFA_LOCAL);
    return local != NULL ? local : netlink__find(list, IFA_ADDRESS);
}

static void add_address(struct host_links *links, const struct nlmsghdr *message)
{
    const struct ifaddrmsg *address = NLMSG_DATA(message);
    const struct nlattr *value = host_links_local_address(message);
    char key[ADDRESS_KEY_BYTES];
    if (value != NULL && mnl_attr_get_payload_len(value) <= 16) {
        address_key(address->ifa_index, mnl_attr_get_payload(value), mnl_attr_get_payload_len(value), key);
        json_object_set_new(links->addresses, key, json_true());
    }
}

static size_t header_bytes(int type)
{
    if (type == RTM_GETLINK) {
        return sizeof(struct ifinfomsg);
    }
    return type == RTM_GETADDR ? sizeof(struct ifaddrmsg) : sizeof(struct rtmsg);
}

static int dump(int type, struct buf *answers, struct error *err)
{
    const struct ifinfomsg any = {0};
    struct netlink_space space = {0};
    int fd = -1;
    if (netlink__open(NETLINK_ROUTE, 0, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct nlmsghdr *request = netlink__begin(&space, type, NLM_F_DUMP, &any, header_bytes(type));
    if (type == RTM_GETLINK) {
        mnl_attr_put_u32(request, IFLA_EXT_MASK, RTEXT_FILTER_SKIP_STATS);
    }
    const int status = netlink__query(fd, request, answers, err);
    close(fd);
    return status;
}

int host_links_dump(int type, struct buf *answers, struct error *err)
{
    struct error why = ERROR_INIT;
    int status = STATUS_ABORTED;
    for (int i = 0; i < DUMPS_MAX && status == STATUS_ABORTED; i++) {
        answers->len = 0;
        status = dump(type, answers, &why);
    }
    if (status != STATUS_OK) {
        *err = why;
    }
    return status;
}

json_t *host_links_altnames(const char *name)
{
    const int index = (int)if_nametoindex(name);
    json_t *names = json_array();
    struct buf answers = {0};
    if (index != 0) {
        host_links_dump(RTM_GETLINK, &answers, ERROR_IGNORED); /* An altname then counts as a missing interface. */
    }
    for (const struct nlmsghdr *one = NULL; (one = netlink__next_message(&answers, one)) != NULL;) {
        const struct ifinfomsg *link = NLMSG_DATA(one);
        struct netlink_attributes list =
            netlink__nested(netlink__find(netlink__attributes(one, sizeof *link), IFLA_PROP_LIST));
        for (const struct nlattr *item; link->ifi_index == index && (item = netlink__next(&list)) != NULL;) {
            if (mnl_attr_get_type(item) == IFLA_ALT_IFNAME) {
                const char *text = mnl_attr_get_payload(item);
                json_array_append_new(names, json_stringn(text, strnlen(text, mnl_attr_get_payload_len(item))));
            }
        }
    }
    buf_free(&answers);
    return names;
}

static int read_all(int type, struct host_links *links, struct error *err)
{
    struct buf answers = {0};
    const int status = dump(type, &answers, err);
    for (const struct nlmsghdr *one = NULL; (one = netlink__next_message(&answers, one)) != NULL;) {
        (type == RTM_GETLINK ? add_link : add_address)(links, one);
    }
    buf_free(&answers);
    return status;
}

struct host_links *host_links_read(struct error *err)
{
    struct host_links *links = xmalloc(sizeof *links);
    *links = (struct host_links){json_object(), json_object()};
    if (read_all(RTM_GETLINK, links, err) != STATUS_OK || read_all(RTM_GETADDR, links, err) != STATUS_OK) {
        host_links_free(links);
        return NULL;
    }
    return links;
}

unsigned host_links_find_owner(const struct subnet *address)
{
    const size_t bytes = address->family == AF_INET ? 4 : 16;
    unsigned index = 0;
    int status = STATUS_ABORTED;
    for (int i = 0; i < DUMPS_MAX && status == STATUS_ABORTED && index == 0; i++) {
        struct buf answers = {0};
        status = dump(RTM_GETADDR, &answers, ERROR_IGNORED);
        for (const struct nlmsghdr *one = NULL; (one = netlink__next_message(&answers, one)) != NULL;) {
            const struct nlattr *value = host_links_local_address(one);
            if (value != NULL && mnl_attr_get_payload_len(value) == bytes &&
                memcmp(mnl_attr_get_payload(value), address->address, bytes) == 0) {
                index = ((const struct ifaddrmsg *)NLMSG_DATA(one))->ifa_index;
            }
        }
        buf_free(&answers);
    }
    return index;
}

void host_links_free(struct host_links *links)
{
    if (links != NULL) {
        json_decref(links->by_name);
        json_decref(links->addresses);
    }
    free(links);
}

static json_int_t link_field(const struct host_links *links, const char *name, size_t field)
{
    return json_integer_value(json_array_get(json_object_get(links->by_name, name), field));
}

bool host_links_is_up(const struct host_links *links, const char *name, const char *bridge)
{
    return link_field(links, name, 0) != 0 &&
           (bridge == NULL || link_field(links, name, 1) == link_field(links, bridge, 0));
}

bool host_links_is_detached(const struct host_links *links, const char *name)
{
    return link_field(links, name, 0) != 0 && link_field(links, name, 1) == 0;
}

bool host_links_has_address(const struct host_links *links, const char *name, const struct subnet *address)
{
    char key[ADDRESS_KEY_BYTES];
    address_key(link_field(links, name, 0), address->address, address->family == AF_INET ? 4 : 16, key);
    return json_object_get(links->addresses, key) != NULL;
}
