/* The NICs in a network whose addresses the database does not allocate, and the DHCP leases of its members. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_BRIDGE_NICS_H
#define COVEY_SERVER_SERVICES_NETWORKS_ADDRESSES_BRIDGE_NICS_H

#include "server/services/networks/networks.h"

struct bridge_nic {
    const char *project, *instance, *hwaddr;
    const char *fixed[2]; /* its IPv4 and its IPv6 address, or "" */
    uint64_t member;
};

struct bridge_nics {
    struct bridge_nic *items; /* ordered by project and instance */
    size_t count;
    const struct bridge_nic **by_hwaddr;
};

/* Reads the NICs of `project`, or with NULL of all projects, that the caller may see. In a transaction. */
int bridge_nics_read(struct sql *sql, const struct stored_network *network, const struct caller *caller,
                     const char *project, struct bridge_nics *out, struct arena *arena, struct error *err);
/* Returns NULL if no NIC has the MAC address. */
const struct bridge_nic *bridge_nics_find(const struct bridge_nics *nics, const char *hwaddr);
/* Reads the options of an instance's NIC, which may come from a profile. In a transaction. */
int bridge_nic_read_options(struct sql *sql, int64_t instance, const char *device, struct settings *out,
                            struct arena *arena, struct error *err);

/* The questions of one call about the leases of several networks. */
struct lease_survey {
    struct rpc_call *call;
    int64_t timeout_ms; /* 0 means the default */
    uint64_t *silent;   /* members that have not answered; each further question would wait as long */
    size_t silent_count;
};

struct member_lease {
    uint64_t member;
    const Covey__V1__NetworkLease *lease;
};

/* Asks the members of one network for their leases, and returns their number. Those of a member that does not answer
 * are left out with a warning in the call's response. *out is in the call's arena. Blocks. */
size_t lease_survey_ask(struct lease_survey *survey, const struct phased_task *members, size_t member_count,
                        struct member_lease **out);

#endif
