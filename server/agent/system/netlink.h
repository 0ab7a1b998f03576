/* Exchanges netlink messages with the kernel, and finds their attributes. libmnl builds and parses them. Any thread; a
 * socket serves one thread at a time. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_NETLINK_H
#define COVEY_SERVER_AGENT_SYSTEM_NETLINK_H

#include "proto/core/core.h"
#include "proto/core/error.h"

#include <libmnl/libmnl.h>

/* Opens a socket in the thread's network namespace. `groups` are the notifications that it receives. */
int netlink__open(int protocol, uint32_t groups, int *fd, struct error *err);
/* Discards the notifications that have arrived, and returns whether there were any. */
bool netlink__drain(int fd);

/* ---- exchanging ---- */

/* Space for a request with a few addresses or names. mnl_attr_put() does not check the size. */
struct netlink_space {
    alignas(struct nlmsghdr) char bytes[1024];
};

/* Begins a request in `space`, to which mnl_attr_put() adds the attributes. */
struct nlmsghdr *netlink__begin(void *space, int type, int flags, const void *header, size_t header_bytes);
/* Adds an attribute of another message, which must fit into the `capacity` of this one's space. */
void netlink__put_copy(struct nlmsghdr *message, size_t capacity, const struct nlattr *attribute);
/* Sends messages that have no answer unless they fail, and returns the first failure. */
int netlink__send(int fd, const void *messages, size_t bytes, struct error *err);
/* Sends one request and appends its answers. ABORTED if a change interrupted a dump. Blocks only on the kernel. */
int netlink__query(int fd, const struct nlmsghdr *request, struct buf *answers, struct error *err);

/* ---- reading: the results point into the answers ---- */

struct netlink_attributes {
    const struct nlattr *at;
    int left;
};

/* Returns the message after `previous`, the first one for NULL, and NULL at the end. */
const struct nlmsghdr *netlink__next_message(const struct buf *answers, const struct nlmsghdr *previous);
struct netlink_attributes netlink__attributes(const struct nlmsghdr *message, size_t header_bytes);
/* The attributes inside a nest, which may be NULL. */
struct netlink_attributes netlink__nested(const struct nlattr *nest);
const struct nlattr *netlink__next(struct netlink_attributes *list);
const struct nlattr *netlink__find(struct netlink_attributes list, int type);
/* "" and 0 if the attribute is missing. The number has the byte order of the message. */
const char *netlink__text(struct netlink_attributes list, int type);
uint32_t netlink__u32(struct netlink_attributes list, int type);

#endif
