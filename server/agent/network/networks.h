/* The managed networks and the network interfaces of this host. */
#ifndef COVEY_SERVER_AGENT_NETWORK_NETWORKS_H
#define COVEY_SERVER_AGENT_NETWORK_NETWORKS_H

#include "covey/internal/v1/network_rules.pb-c.h"
#include "server/agent/system/specs.h"

/* How a NIC attaches to a managed network on this host. */
struct network_nic {
    const char *kind; /* "bridged", "macvlan", "physical" or "ovn" */
    char parent[64], mtu[8];
    char vlan[8]; /* of the parent; "" if none */
    bool gvrp;
};

int networks__start(struct host *host, struct error *err);
/* Leaves bridges and DHCP servers running. */
void networks__stop(struct host *host);
void networks__bind(struct host *host);
/* Takes the managed networks down after their containers have stopped. The next host_start() restores them. */
void host_networks_down(struct host *host);

int networks__apply(struct host *host, const NetworkSpec *spec, struct error *err);
int networks__remove(struct host *host, const NetworkSpec *spec, struct error *err);
/* With `complete`, the change's rules replace all ACLs and forwards. */
int networks__change_rules(struct host *host, const Covey__Internal__V1__NetworkRulesChange *change, bool complete,
                           struct error *err);
/* Registers a function that runs, without the lock of the networks, after a lost bridge or firewall was restored.
 * It runs again after the next check if it returns false. */
void networks__watch_repairs(struct host *host, bool (*restored)(struct host *host));
/* Registers the function that names a member, or returns NULL if it is offline and need not answer on an overlay. It
 * must not block. */
void host_networks_watch_members(struct host *host, const char *(*online_name)(uint64_t member, struct arena *arena));
/* Registers a function that runs, without that lock, after a network has got its first forward or lost its last. */
void networks__watch_forwards(struct host *host, void (*changed)(struct host *host));
bool networks__has_forwards(struct host *host, const char *network);
int networks__leases(struct host *host, const NetworkSpec *spec, struct arena *arena,
                     Covey__V1__ListNetworkLeasesResponse **out, struct error *err);
void networks__list(struct host *host, struct arena *arena, Covey__Internal__V1__HostNetworks *out);
/* FAILED_PRECONDITION if this member does not have the network. */
int networks__nic(struct host *host, const char *name, struct network_nic *out, struct error *err);

struct nic_wish {
    const char *key, *device, *network, *hwaddr; /* `key` identifies the instance */
    bool keep;                                   /* reserve the address for this NIC */
    char **named;                                /* static addresses of other NICs, on any member */
    size_t named_count;
};
/* Chooses the address of a filtered NIC on a managed bridge: "none" if the bridge assigns no addresses. */
int networks__find_address(struct host *host, const struct nic_wish *wish, bool ipv6, struct arena *arena, char **out,
                           struct error *err);

struct dhcp_nic {
    const char *network, *instance, *device, *hwaddr;
    const char *ipv4, *ipv6; /* "" unless the NIC has a static address */
    bool announced;          /* it takes no lease, but its name must resolve */
    /* The DHCP server does not hear a NIC in a VLAN, and other VLANs may have its addresses. */
    bool has_vlan;
    /* Whether an instance runs with a NIC in this network, without a VLAN. `device` is escaped as in its file. */
    bool (*is_attached)(const struct host *host, const char *key, const char *device, const char *network);
};
/* Gives the DHCP server of a managed bridge the name and the static addresses of a NIC. FAILED_PRECONDITION if the
 * NIC would not get one of them; see fixed_leases.h. */
int networks__remember_nic(struct host *host, const char *key, const struct dhcp_nic *nic, struct error *err);
void networks__forget_nic(struct host *host, const char *key, const char *device);
/* Forgets all NICs of the instance. Both functions also release the DHCP leases. */
void networks__forget_instance(struct host *host, const char *key);

struct host_interface {
    char *name;
    const char *kind; /* physical, bridge, bond, vlan, loopback or unknown */
};
/* Lists all interfaces except the host ends of veth pairs, sorted by name. */
int host_interfaces(struct arena *arena, struct host_interface **out, size_t *count, struct error *err);
/* NOT_FOUND "Network interface not found". */
int host_interface_state(const char *name, struct arena *arena, Covey__V1__NetworkInterfaceState **out,
                         struct error *err);
/* Returns the interface behind a network: its parent, or the network's own name. */
char *host_network_interface(struct host *host, const char *network, struct arena *arena);
int interfaces__subnets(struct arena *arena, char ***out, size_t *count, struct error *err);

#endif
