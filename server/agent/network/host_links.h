/* A snapshot of this host's links and addresses, read from the kernel without starting a program. Any thread. */
#ifndef COVEY_SERVER_AGENT_NETWORK_HOST_LINKS_H
#define COVEY_SERVER_AGENT_NETWORK_HOST_LINKS_H

#include "ip_addresses.h"

#include <jansson.h>

struct host_links;
struct nlattr;
struct nlmsghdr;

/* Opens a socket that receives a message whenever a link or an address changes. */
int host_links_subscribe(int *fd, struct error *err);
/* Returns NULL after an error. */
struct host_links *host_links_read(struct error *err);
void host_links_free(struct host_links *links); /* takes NULL */

/* Returns the index of the link that has this address, or 0. It reads only the addresses. */
unsigned host_links_find_owner(const struct subnet *address);

/* Returns a new array with the altnames of a link. */
json_t *host_links_altnames(const char *name);

/* Replaces `answers` by the kernel's answers to RTM_GETLINK, RTM_GETADDR or RTM_GETROUTE, for all families. */
int host_links_dump(int type, struct buf *answers, struct error *err);
/* The host's side in an answer to RTM_GETADDR, or NULL. On a point-to-point link, IFA_ADDRESS is the peer's. */
const struct nlattr *host_links_local_address(const struct nlmsghdr *message);

/* Whether the link exists and is up, and, unless `bridge` is NULL, is a port of that bridge. */
bool host_links_is_up(const struct host_links *links, const char *name, const char *bridge);
/* Whether the link is up and a port of no bridge. */
bool host_links_is_detached(const struct host_links *links, const char *name);
bool host_links_has_address(const struct host_links *links, const char *name, const struct subnet *address);

#endif
