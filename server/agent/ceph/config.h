/* This host's files in /etc/ceph. A comment line in ceph.conf names the covey cluster that owns it, and covey changes
 * no other Ceph. Texts live in the given arena. Any thread; the caller serializes changes. */
#ifndef COVEY_SERVER_AGENT_CEPH_CONFIG_H
#define COVEY_SERVER_AGENT_CEPH_CONFIG_H

#include "covey/internal/v1/ceph.pb-c.h"
#include "proto/core/core.h"

#define CEPH_CONFIG "/etc/ceph/ceph.conf"
#define CEPH_KEYRING "/etc/ceph/ceph.client.admin.keyring"
#define CEPH_DATA "/var/lib/ceph"

typedef Covey__Internal__V1__CephAccess CephAccess;

/* This host as a member. */
struct ceph_self {
    const char *cluster_id, *name, *address; /* its cluster address, with the port */
    uint64_t id;
};

/* Returns the ID of the covey cluster that owns ceph.conf, or "". */
const char *ceph_config_owner(struct arena *arena);
/* Returns the value of a key in ceph.conf, or "". */
const char *ceph_config_get(const char *key, struct arena *arena);
/* Whether the host has daemons of any Ceph cluster; and whether it has those, a configuration or a key. */
bool ceph_config_has_daemons(void);
bool ceph_config_has_ceph(void);

/* Lists this host's IP addresses. Those that it may soon lose come last. */
size_t ceph_config_list_addresses(struct arena *arena, char ***out);
/* Returns the first of the addresses that is in the subnet and no loopback address, or NULL. Pure. */
const char *ceph_address_in(const char *network, char *const *addresses, size_t count);
/* Returns the IP address of a member's cluster address, or NULL. */
const char *ceph_resolve_member_address(const char *address, struct arena *arena);
/* Returns this host's address for Ceph, with brackets if it is IPv6, or NULL with an error. `network` may be "". */
const char *ceph_config_choose_address(const struct ceph_self *self, const char *network, struct arena *arena,
                                       struct error *err);

int ceph_config_read(struct arena *arena, CephAccess *out, struct error *err);
/* Creates the files, or updates the names and addresses in them. FAILED_PRECONDITION if they belong to another Ceph. */
int ceph_config_write(const struct ceph_self *self, const CephAccess *access, struct arena *arena, struct error *err);
/* After a failed join, and when this server leaves its cluster. Keeps the files if the host has daemons. */
void ceph_config_remove(void);

#endif
