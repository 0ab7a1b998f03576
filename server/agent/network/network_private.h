/* Shared by the files of this directory: the networks of this host, and the building blocks of the drivers. */
#ifndef COVEY_SERVER_AGENT_NETWORK_NETWORK_PRIVATE_H
#define COVEY_SERVER_AGENT_NETWORK_NETWORK_PRIVATE_H

#include "driver.h"
#include "host_links.h"
#include "networks.h"
#include "server/agent/network/firewall/rule_store.h"
#include "server/agent/system/conditions.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/tools.h"

#include <uthash.h>

enum {
    HOST_NETWORKS_MAX = 1000,
    NETWORK_DNS_START_MS_MAX = 15 * 1000, /* from executing dnsmasq until it is ready */
    NETWORK_DNS_STOP_MS_MAX = 3 * 1000,   /* from SIGTERM until SIGKILL */
    NETWORK_DNS_AGAIN_MS = 5 * 1000,      /* between two starts of a dnsmasq that has exited */
    NETWORK_RECORD_BYTES_MAX = 1 << 20,
    NETWORK_LEASE_FILE_BYTES_MAX = 16 << 20,
    NETWORK_LEASES_MAX = 100000,
    IPV6_MTU_MIN = 1280,
};

/* The stored ACLs and forwards, beside the directories of the networks. */
#define RULES_FILE "rules.json"

/* Subdirectories of an overlay's directory that dnsmasq watches. */
#define OVERLAY_DHCP_DIRECTORY "dnsmasq.dhcp"
#define OVERLAY_NAMES_DIRECTORY "dnsmasq.names"

struct dns_probe {
    int pid; /* of the dnsmasq that `fd` was opened for; 0 without a socket */
    int fd;
    int64_t due_ms;  /* monotonic time of the next step */
    bool awaited;    /* a query has been sent */
    unsigned misses; /* consecutive queries without an answer */
};

struct network {
    char *name;
    const struct network_driver *driver;
    void *driver_state;           /* a change of the configuration passes it on to the new struct network */
    struct device_option *config; /* owns its texts */
    size_t count;
    /* The bridge's MAC address unless bridge.hwaddr is set. It is stored, so that it survives a restart. */
    char hwaddr[18];
    /* Set by a driver whose bridge has addresses besides the gateway's, or that finds the MTU itself; else empty. */
    char own_ipv4[SUBNET_TEXT_MAX], own_ipv6[SUBNET_TEXT_MAX], automatic_mtu[8];
    char *dir;           /* <state>/networks/<name> */
    int dns_pid, dns_fd; /* the running dnsmasq and its pidfd; 0 and -1 without one */
    int64_t dns_started; /* monotonic milliseconds of its last start */
    struct dns_probe dns_probe;
    bool up;                    /* the host matches this configuration */
    const struct networks *all; /* has the ACLs and forwards */
    struct firewall *firewall;  /* passed on like driver_state */
    int64_t failures, retry_ms; /* of the attempts to restore it, and the monotonic time of the next */
    bool new_link;              /* its bridge was created again, so the NICs of running instances have left it */
    UT_hash_handle hh;
};

struct network_repair {
    int64_t due_ms;           /* of the next check */
    int link_events;          /* from host_links_subscribe(), or -1 */
    bool links_checked;       /* since the last event that was read */
    uint64_t outside_changes; /* nft__outside_changes() when the firewalls were last verified */
    uint64_t nic_changes;     /* the same when the NICs were last checked */
    bool nics_due;            /* `restored` is to be called now, although no network was repaired */
    bool nics_pending;        /* the function `restored` has work left; only the watcher uses this */
    bool unsaved;             /* the file of the rules is outdated */
    bool nic_acls_failed;     /* the table of a NIC may be outdated or incomplete */
    atomic_bool nic_acls_due; /* a network's addresses may have changed; set without the lock */
};

struct networks {
    pthread_mutex_t lock; /* protects the rest, and is held during every change of a network */
    struct network *all;
    struct rule_store *rules;
    struct backend_prober *backends;
    struct isolation *isolation;
    void (*forwards_changed)(struct host *host); /* these three may be NULL */
    bool (*restored)(struct host *host);
    const char *(*online_name)(uint64_t member, struct arena *arena);
    struct network_repair repair;
    int wake_fd; /* makes the watcher read the list again */
    bool stopping;
    bool down; /* the host is shutting down, so nothing is restarted */
    pthread_t watcher;
    /* When ovn__repair() has work, in monotonic milliseconds; set without the lock. It starts as 0, which is due. */
    _Atomic int64_t ovn_repair_due_ms;
    bool ovn_failing; /* the last repair failed, and that has been logged */
};

#define OVN_REPAIR_NEVER INT64_MAX

/* ---- networks.c ---- */
const char *network__get(const struct network *network, const char *key);
bool network__bool(const struct network *network, const char *key);
/* Finds the gateway's address in a family, "ipv4" or "ipv6". Returns false if it has none. */
bool network__subnet(const struct network *network, const char *family, struct subnet *out);
/* Call without the lock after a network's addresses or its dnsmasq may have changed. */
void networks__changed(struct host *host);
/* Makes the host match a network that it already has, and sets `up`. Writes no record, so it needs no disk space. */
int network__restore(struct network *network, struct error *err);
/* Makes the watcher read the list and ovn_repair_due_ms again. Needs no lock. */
void networks__wake_watcher(struct networks *all);

/* ---- driver_bridge.c: shared with the overlay driver ---- */
int bridge__check_addresses(const struct device_option *config, size_t count, struct error *err);
int bridge__check_name_free(const struct network *network, struct error *err);
bool bridge__has_subnet(const struct network *network);
/* Checks the bridge and its gateway addresses; see find_loss in driver.h. */
const char *bridge__find_loss(const struct network *network, const struct host_links *links);
/* Call before a bridge is created or updated. */
void bridge__notice_missing_link(struct network *now, const struct network *before);
void bridge__describe_nic(const struct network *network, struct network_nic *out);

/* ---- network_bridge.c ---- */
/* Makes a standard bridge match `now`. `before` is NULL for a new one. */
int bridge__apply(const struct network *now, const struct network *before, struct error *err);
/* Creates or updates the link and its sysctls, without bringing it up. */
int bridge__make_link(const struct network *now, struct error *err);
int bridge__apply_routes(const struct network *now, struct error *err);
/* Appends the chains for NAT and the host's services to the body of an inet table. */
void bridge__add_chains(const struct network *now, struct buf *out);
int bridge__remove(const struct network *network, struct error *err);
/* Whether the existing bridge of this name is one that this member created for this network. */
bool bridge__is_left(const struct network *network);
const char *bridge__mtu(const struct network *network);

/* ---- network_addresses.c ---- */
int bridge__find_address(const struct network *network, const struct nic_wish *wish, bool ipv6, struct arena *arena,
                         char **out, struct error *err);

/* ---- network_tunnels.c ---- */
bool tunnels__any(const struct network *network);
bool tunnels__are_up(const struct network *network, const struct host_links *links);
int tunnels__apply(const struct network *now, struct error *err);
/* Removes the tunnels that `now` (may be NULL) lacks or configures differently. */
int tunnels__remove(const struct network *before, const struct network *now, struct error *err);

/* ---- network_repair.c ---- */
enum network_fault { FAULT_SETUP, FAULT_DNSMASQ, FAULT_DNS_SILENT, FAULT_FIREWALL, FAULT_NAMES };
/* Sets the fault's condition, or clears it if `reason` is NULL. */
void network__report(const struct network *network, enum network_fault fault, const char *reason);
/* Runs the check if it is due, and returns the milliseconds until the next one, or -1. `restored` tells whether NICs
 * may have lost something too. */
int64_t repair__run(struct host *host, bool *restored);
void repair__schedule_now(struct networks *all);
void repair__stop(struct networks *all);

/* ---- paths.c ---- */
/* Probes some paths between members if that is due, and returns the milliseconds until the next time, or -1. Call
 * without the lock. `due_ms` is the caller's memory, and starts as 0. */
int64_t paths__check(struct host *host, int64_t *due_ms);

/* ---- failover_list.c, failover_service.c ---- */
/* Makes the list of failover addresses match the rules and overlays. Those that it drops leave the kernel at once. */
void failover__update(const struct networks *all);
void failover__remove_network(const struct network *network);
void failover__stop(void);
void failover__bind(void);

/* ---- network_nics.c ---- */
/* The path of the file that tells the DHCP server about one NIC. The caller frees it. */
char *network__nic_file(const struct network *network, const char *key, const char *device);

/* ---- network_names.c ---- */
/* Whether the instances' own names resolve, and not those that their DHCP clients send. */
bool network__names_instances(const struct network *network);
int dns__follow_mode(const struct network *now, const struct network *before, struct error *err);

/* ---- network_dns.c ---- */
/* Ensures that the right dnsmasq runs, or none. It adopts one with the same arguments and replaces any other. */
int dns__apply(struct network *network, struct error *err);
void dns__stop(struct network *network);
void dns__forget(struct network *network);   /* closes the pidfd and lets dnsmasq run on */
int dns__pid(const struct network *network); /* 0 if no dnsmasq runs */
/* Waits about half a second at most until this dnsmasq has handled its messages and written its leases. Accepts 0. */
void dns__await_idle(int pid);
void dns__reload(const struct network *network);
int dns__leases(const struct network *network, struct arena *arena, Covey__V1__ListNetworkLeasesResponse *out,
                struct error *err);

/* ---- network_dns_probe.c ---- */
/* Call every few seconds. Kills a dnsmasq that hangs, and reports if its successor does not answer. Never blocks. */
void dns_probe__run(struct network *network);
void dns_probe__close(struct dns_probe *probe);

/* ---- network_release.c ---- */
/* Makes a running dnsmasq lease this IPv4 address to the MAC address, if it is free. */
void dns__renew(const struct network *network, const char *hwaddr, const char *address);
/* Asks dnsmasq to end the DHCP leases of this MAC address, which it may ignore. */
void dns__release(const struct network *network, const char *hwaddr);
struct lease_selection {
    const char *hwaddr, *address; /* one of them is NULL; the address is in its canonical form */
};
/* Ends these leases for certain, if necessary by restarting dnsmasq. */
int dns__end_leases(struct network *network, struct lease_selection selection, struct error *err);

/* ---- overlay_service.c ---- */
void overlay__bind(struct host *host);

#endif
