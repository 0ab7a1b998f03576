/* An overlay on this host; see docs/design/overlay.md. Only the files of the overlay driver include this header. All
 * functions that take a network or its state run with the lock of the host's networks. */
#ifndef COVEY_SERVER_AGENT_NETWORK_OVERLAY_H
#define COVEY_SERVER_AGENT_NETWORK_OVERLAY_H

#include "covey/internal/v1/overlay.rpc.h"
#include "server/agent/network/firewall/firewall.h"
#include "server/agent/network/paths.h"
#include "server/model/devices/device_options.h"

#include <net/if.h>
#include <sys/socket.h>

typedef Covey__Internal__V1__OverlayMember OverlayMember;
typedef Covey__Internal__V1__OverlayTopology OverlayTopology;
typedef Covey__Internal__V1__UpdateOverlayRequest OverlayUpdate;

enum { OVERLAY_NAME_BYTES = 96 /* [PROJECT_]INSTANCE, with the project's ID */, HWADDR_BYTES = 18 };

struct known_nic {
    int64_t id;
    uint64_t member;
    char name[OVERLAY_NAME_BYTES], hwaddr[HWADDR_BYTES], ipv4[SUBNET_TEXT_MAX], ipv6[SUBNET_TEXT_MAX];
    UT_hash_handle hh;
    char project[];
};

/* When the keys for one other member were installed by this process, in monotonic milliseconds; 0 = not yet. */
struct key_ages {
    char address[SUBNET_TEXT_MAX];
    int64_t inbound_ms, outbound_ms;
};

/* The driver's state of a network. The topology is also kept in a file. The NICs are not: after a restart of the daemon
 * the kernel and dnsmasq still have them, and the leader sends them again. */
struct overlay_state {
    struct arena arena;              /* holds the topology */
    const OverlayTopology *topology; /* NULL until the leader has sent it */
    const OverlayMember *own;        /* this member in the topology */
    int64_t wire_mtu;                /* 0 if this member has no tunnel */
    bool unsaved;                    /* the file lacks this topology */
    bool has_addresses;              /* the bridge has been set up, so dnsmasq can listen on it */

    bool has_nics; /* `nics` is complete as of `serial` */
    int64_t serial;
    uint64_t sender, sequence; /* of the last update */
    struct known_nic *nics;

    int64_t files_stamp; /* of dnsmasq's directories after this process last changed them */

    struct path_state paths;

    struct key_ages *keys;
    size_t key_count;
};

/* ---- driver_overlay.c ---- */
void overlay__tunnel_name(const struct network *network, char out[IF_NAMESIZE]);
/* The value of overlay.id or overlay.port. */
int64_t overlay__number(const struct network *network, const char *key);
/* Whether this host has a tunnel to that member. */
bool overlay__is_peer(const struct overlay_state *state, const OverlayMember *member);
/* NULL unless this host has a tunnel to the member with this ID. */
const OverlayMember *overlay__find_peer(const struct overlay_state *state, uint64_t id);
/* Converts a valid IP address, and returns the size of the result. */
socklen_t overlay__socket_address(const char *text, int port, struct sockaddr_storage *out);
/* Stores a topology from the leader and makes the host match it. */
int overlay__set_topology(struct network *network, const OverlayTopology *topology, struct error *err);

/* ---- overlay_probe.c ---- */
Internal_OverlayAgent_ProbeTunnel overlay__probe_tunnel;

/* ---- overlay_firewall.c ---- */
bool overlay__plan_firewall(const struct network *network, struct firewall_plan *out);
/* Returns a new object whose keys are the addresses of this member's NICs. */
json_t *overlay__list_local_addresses(const struct overlay_state *state);
/* Whether packets of peers were dropped because they arrived on an interface that does not lead back to them. */
bool overlay__has_dropped_strays(const struct network *network);

/* ---- overlay_nics.c ---- */
/* Makes the forwarding database and dnsmasq's files match the topology and all known NICs. */
int overlay__reconcile_nics(const struct network *network, struct error *err);
/* Replaces the known NICs, or applies the changes of an update at a cost that depends only on their number. */
int overlay__replace_nics(const struct network *network, const OverlayUpdate *update, struct error *err);
int overlay__change_nics(const struct network *network, const OverlayUpdate *update, struct error *err);
/* Whether dnsmasq's directories exist, and whether no other program has added or deleted a file in them. */
bool overlay__has_directories(const struct network *network);
bool overlay__has_its_files(const struct network *network);
void overlay__free_nics(struct overlay_state *state);

/* ---- overlay_encryption.c ---- */
/* FAILED_PRECONDITION if the kernel lacks ESP or AES-GCM. Needs no lock. */
int overlay__check_kernel(struct error *err);
/* The same if the network is encrypted. */
int overlay__check_encryption(const struct network *network, struct error *err);
/* Installs or removes the IPsec policies, and deletes the keys of former members. */
int overlay__apply_encryption(const struct network *network, struct error *err);
void overlay__remove_encryption(const struct network *network);
/* Whether the keys for this peer are missing or due for renewal. */
bool overlay__needs_keys(const struct network *network, const OverlayMember *peer);
/* Generates and installs the key for the packets from `peer`. */
int overlay__create_key(const struct network *network, const OverlayMember *peer, Covey__Internal__V1__OverlayKey *out,
                        struct arena *arena, struct error *err);
int overlay__use_key(const struct network *network, const OverlayMember *peer,
                     const Covey__Internal__V1__OverlayKey *key, struct error *err);

#endif
