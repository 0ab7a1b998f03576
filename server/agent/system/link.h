/* Changes network links and nftables tables with ip, bridge and nft. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_LINK_H
#define COVEY_SERVER_AGENT_SYSTEM_LINK_H

#include "proto/core/core.h"
#include <jansson.h>

/* Runs commands of ip, one on each line, and stops at the first failure. `netns` is the path of a network namespace, or
 * NULL for the host's. Does nothing if `lines` is NULL or empty. */
int link__run_batch(const char *netns, const char *lines, struct error *err);
/* The same for commands of bridge. With `optional`, every line runs and may fail. */
int link__run_bridge_batch(const char *lines, bool optional, struct error *err);
/* Replaces an altname by the interface's own name, which is the only one that /sys, sysctls, nftables and liblxc know.
 * The name of a missing interface stays. `size` is at least IF_NAMESIZE. Starts no program. */
void link__resolve_name(char *name, size_t size);
enum { LINK_HWADDR_BYTES = 18 };
/* Whether ARP or neighbor discovery finds a host with this address, and its MAC address. Takes up to half a second. */
bool link__find_neighbor(const char *interface, const char *address, char hwaddr[LINK_HWADDR_BYTES]);
/* Deletes a link of the host, if it exists. */
int link__delete(const char *name, struct error *err);
/* Returns an array with ip's description of the link, or NULL with an error. The caller releases it. */
json_t *link__describe(const char *name, struct error *err);
int link__set_address(const char *name, const char *hwaddr, struct error *err);
/* Sets an option of the SR-IOV virtual function `id` on its parent. */
int link__set_function_option(const char *parent, int id, const char *option, const char *value, struct error *err);

/* Runs a script as one transaction, so that no packet passes between the old rules and the new. Frees the script. */
int nft__commit(struct buf *script, struct error *err);

#endif
