/* The ACLs of this host's bridged NICs. For each interface, a file has the NIC's options, and another the script that
 * loads its table (nic_acl_rules.h). The NIC's own script runs the latter whenever the interface is created, even while
 * the daemon is down. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_NETWORK_NIC_ACLS_H
#define COVEY_SERVER_AGENT_NETWORK_NIC_ACLS_H

#include "server/agent/network/networks.h"

#include <jansson.h>

struct networks;

/* Writes the files of an interface, and loads nothing. `options` maps the NIC's options security.acls* to their values,
 * and "hwaddr" to its address, unless version 0.4 wrote the NIC's script.
 * FAILED_PRECONDITION if this host lacks one of the ACLs. */
int nic_acls__set(struct host *host, const char *interface, const char *bridge, const json_t *options,
                  struct error *err);
/* Removes the files and the table of an interface, if it has any. */
int nic_acls__remove(struct host *host, const char *interface, struct error *err);
/* Appends the shell commands that load the table of an interface with a plain name, or fail. Pure. */
void nic_acls__add_commands(const struct host *host, const char *interface, struct buf *script);

/* ---- for this directory; the lock of the networks is held ---- */

/* Makes all tables match their ACLs and networks. With `verify`, it also restores those that have lost rules. A failure
 * is a condition too, and makes the periodic check try again. */
int nic_acls__refresh(const struct host *host, bool verify, struct error *err);

#endif
