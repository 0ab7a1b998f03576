/* Shared by the files of this folder: a network as loaded from its rows, and what changes it. Names, types and keys: server/model/network_rules.h. */
#ifndef COVEY_SERVER_NETWORKS_NETWORKS_H
#define COVEY_SERVER_NETWORKS_NETWORKS_H

#include "covey/v1/network.rpc.h"
#include "server/agent/network/driver.h"
#include "server/agent/network/networks.h"
#include "server/services/phased/phased.h"

enum {
    NETWORKS_MAX = 1000,
    NETWORK_MEMBERS_MAX = 1024,
    NETWORK_USERS_MAX = 1000000,
    NETWORK_AGENT_TIMEOUT_MS = 3 * 60 * 1000, /* a dozen runs of ip, nft and dnsmasq on a loaded host */
    NETWORK_SUBNET_TRIES_MAX = 1000,          /* random subnets looked at for "auto" */
};

extern const struct phased_kind network_kind;
/* Networks of a project are those of `default` unless it has its own (which are not built: it has none then). NOT_FOUND `Project not found`. */
int network_project(struct sql *sql, const char *project, bool *own, struct error *err);
/* Finds the ID of the project that holds the networks which `project` uses. */
int network_owner(struct sql *sql, const char *project, int64_t *id, struct error *err);

/* A network with the keys that all members share. */
struct stored_network {
    struct phased_row row;
    struct settings config;
    const struct network_driver *driver;
};
/* Loads a network that `project` uses. NOT_FOUND `Network not found`. */
int network_load(struct sql *sql, const char *project, const char *name, struct stored_network *out,
                 struct arena *arena, struct error *err);
/* The project whose networks exist on the hosts and are named by NICs. Interface names are not separate by project. */
#define HOST_NETWORKS_PROJECT "default"
const struct network_driver *network_driver_for(int64_t type, const struct settings *config);
/* The value of a key, or its default. */
const char *network_setting(const struct settings *config, const char *key);
bool network_flag(const struct settings *config, const char *key);
/* Whether the project's restrictions hide the network from it. */
int network_hidden(struct sql *sql, const char *project, const char *name, bool *hidden, struct error *err);
/* NOT_FOUND unless the project has the network, by both. */
int network_check_seen(struct sql *sql, const char *project, const char *name, struct error *err);
/* Whether somebody uses it; 400 `The network is currently in use`. */
int network_unused_check(struct sql *sql, const char *name, struct error *err);
/* URLs in arena; only projects that the caller may see (NULL = all). */
int network_used_by(struct sql *sql, const char *name, const struct caller *caller, struct arena *arena, char ***urls, size_t *count, struct error *err);
/* What a member's agent needs; texts in arena. */
Covey__Internal__V1__NetworkSpec *network_spec(const struct phased_row *row, const struct settings *config, struct arena *arena);
/* Keys against each other; `complete`: with a member's keys. */
int network_settings_check(int64_t type, const struct settings *config, bool complete, struct error *err);

/* Each is a phased_work. The last two succeed for a member that cannot be reached, which then catches up later. */
int network_apply_on_member(struct phased_task *task, struct arena *arena, struct error *err);
int network_apply_or_defer(struct phased_task *task, struct arena *arena, struct error *err);
int network_remove_or_defer(struct phased_task *task, struct arena *arena, struct error *err);

/* ---- interfaces.c ---- */
/* Those of this host that the caller may see in the project; on the member that was asked. */
int network_interfaces(struct rpc_call *call, const char *project, struct host_interface **out, size_t *count, struct error *err);

/* ---- auto.c: free subnets ---- */
struct network_auto {
    char ipv4[SUBNET_TEXT_MAX], ipv6[SUBNET_TEXT_MAX];
};
/* Subnets that no online member and no network uses. Asks the members: call it outside of transactions. */
int network_auto_pick(const struct network_driver *driver, struct network_auto *out, struct arena *arena, struct error *err);
/* "auto" becomes an address, with NAT unless that is said; with `creating` a bridge without a word about an address gets one. */
void network_auto_fill(const struct network_auto *pick, const struct network_driver *driver, bool creating, struct settings *config, struct arena *arena);

Api_Networks_CreateNetwork network_create;
Api_Networks_DeleteNetwork network_delete;
Api_Networks_UpdateNetwork network_update;
Api_Networks_RenameNetwork network_rename;
Api_Networks_ListNetworkAllocations network_list_allocations;
/* source: its name; old_name NULL unless it was renamed. */
void network_lifecycle(struct rpc_call *call, const char *action, const char *name, const char *old_name);

#endif
