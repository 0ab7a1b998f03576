/* Shared by the files of this folder: a network as loaded from its rows, and what changes it. Names, types and keys: server/model/network_rules.h. */
#ifndef COVEY_SERVER_NETWORKS_NETWORKS_H
#define COVEY_SERVER_NETWORKS_NETWORKS_H

#include "covey/v1/network.rpc.h"
#include "server/agent/network/driver.h"
#include "server/agent/network/networks.h"
#include "server/services/phased/phased.h"

enum {
    NETWORKS_MAX = 1000,                      /* that exist on hosts */
    OVN_NETWORKS_MAX = 10000,                 /* of all projects together */
    PROJECT_SHARE_MAX = 1000,                 /* see network_check_share() */
    NETWORK_MEMBERS_MAX = 1024,
    NETWORK_USERS_MAX = 1000000,
    NETWORK_AGENT_TIMEOUT_MS = 3 * 60 * 1000, /* a dozen runs of ip, nft and dnsmasq on a loaded host */
    NETWORK_SUBNET_TRIES_MAX = 1000,          /* random subnets looked at for "auto" */
};

extern const struct phased_kind network_kind;
/* Finds out whether a project other than `default` has its own networks. NOT_FOUND `Project not found`. */
int network_project(struct sql *sql, const char *project, bool *own, struct error *err);
int network_project_by_id(struct sql *sql, int64_t project, bool *own, struct error *err);
/* Finds the ID of the project that holds the networks which `project` uses. */
int network_owner(struct sql *sql, const char *project, int64_t *id, struct error *err);

/* A network with the keys that all members share. */
struct stored_network {
    struct phased_row row;
    struct settings config;
    const struct network_driver *driver;
    int64_t project_id; /* of the project that owns it */
    const char *project;
};
/* Loads a network that `project` uses. NOT_FOUND `Network not found`. */
int network_load(struct sql *sql, const char *project, const char *name, struct stored_network *out,
                 struct arena *arena, struct error *err);
int network_load_id(struct sql *sql, int64_t id, struct stored_network *out, struct arena *arena, struct error *err);
/* The same as network_load(), but a network that the project's restrictions hide is not found. */
int network_load_visible(struct sql *sql, const char *project, const char *name, struct stored_network *out,
                         struct arena *arena, struct error *err);
/* PERMISSION_DENIED for a restricted client, unless the project has its own networks. */
int network_check_writer(struct sql *sql, const struct caller *caller, const char *project, struct error *err);
/* Loads a network that the caller wants to change. An administrator also finds the project's own hidden networks. */
int network_load_for_write(struct sql *sql, const struct caller *caller, const char *project, const char *name,
                           struct stored_network *out, struct arena *arena, struct error *err);
/* Keeps one tenant from using up a limit of the cluster: a project other than `default` can have PROJECT_SHARE_MAX
 * objects of each kind. `query` counts those of the project ?1, and `what` is their plural. */
int network_check_share(struct sql *sql, int64_t project, const char *query, const char *what, struct error *err);
/* Whether the caller may see the configuration and the addresses of a network of this project. */
bool network_shows_config(const struct caller *caller, const char *owner);
/* The project whose networks exist on the hosts. Interface names are not separate by project. */
#define HOST_NETWORKS_PROJECT "default"
enum { HOST_NETWORKS_PROJECT_ID = 1 };
/* The keys in the form that server/model takes. */
const struct device_option *network_options(const struct settings *config);
const struct network_driver *network_driver_for(int64_t type, const struct settings *config);
/* The value of a key, or its default. */
const char *network_setting(const struct settings *config, const char *key);
bool network_flag(const struct settings *config, const char *key);
/* Whether the project's restrictions hide the network from it. */
int network_hidden(struct sql *sql, const char *project, const char *name, bool *hidden, struct error *err);
/* What a member's agent needs; texts in arena. */
Covey__Internal__V1__NetworkSpec *network_spec(const struct phased_row *row, const struct settings *config, struct arena *arena);
/* Keys against each other; `complete`: with a member's keys. */
int network_settings_check(int64_t type, const struct settings *config, bool complete, struct error *err);

/* Each is a phased_work. The last two succeed for a member that cannot be reached, which then catches up later. */
int network_apply_on_member(struct phased_task *task, struct arena *arena, struct error *err);
int network_apply_or_defer(struct phased_task *task, struct arena *arena, struct error *err);
int network_remove_or_defer(struct phased_task *task, struct arena *arena, struct error *err);

/* ---- users.c ---- */
/* Refuses a network that is in use: 400 `The network is currently in use`. */
int network_unused_check(struct sql *sql, const struct stored_network *network, struct error *err);
/* URLs in arena; only projects that the caller may see (NULL = all). */
int network_used_by(struct sql *sql, const struct stored_network *network, const struct caller *caller,
                    struct arena *arena, char ***urls, size_t *count, struct error *err);
/* Call after a network has got its name. Refuses one that would take over NICs which use a network of `default`. */
int network_check_name_unused(struct sql *sql, int64_t id, struct arena *arena, struct error *err);

/* ---- settle.c ---- */
struct network_change {
    int64_t id, project_id, type;
    const char *name;
    const struct settings *before, *after; /* the keys that all members share; `before` is NULL for a new network */
};
/* Runs in the transaction of each creation and update, after the keys are stored. An error rolls it back. It can run
 * twice for one change, and the first run is then rolled back. */
typedef int (*network_check_fn)(struct sql *sql, const struct network_change *change, struct arena *arena,
                                struct error *err);
void network_check_register(network_check_fn check); /* at startup */
/* Asks an outside system about the new or changed shared keys of a host network, before the transaction. May block. */
typedef int (*network_verify_fn)(const struct settings *changed, struct error *err);
void network_verify_register(network_verify_fn verify); /* once, at startup */
int network_verify(const struct settings *changed, struct error *err);
/* Validates a network whose keys have just been stored against the rest of the database, and allocates addresses. */
int network_settle(struct sql *sql, int64_t id, const struct settings *before, struct arena *arena, struct error *err);

/* ---- ovn_service.c: waiting for OVN after a commit ---- */
/* Keeps an ID in the result of a write, where a repeated call finds it too. An empty result gives 0. */
void network_remember_id(struct buf *result, int64_t id);
int64_t network_remembered_id(const struct buf *result);
/* Each is the blocking `then` of a struct change_kind whose write has remembered the ID of an OVN network. The second
 * never fails. */
int network_wait_after_commit(struct rpc_call *call, void *work, const struct db_written *written,
                              ProtobufCMessage **response, struct error *err);
int network_settle_after_deletion(struct rpc_call *call, void *work, const struct db_written *written,
                                  ProtobufCMessage **response, struct error *err);

/* ---- interfaces.c ---- */
/* Those of this host that the caller may see in the project; on the member that was asked. */
int network_interfaces(struct rpc_call *call, const char *project, struct host_interface **out, size_t *count, struct error *err);

/* ---- auto.c: free subnets ---- */
struct network_auto {
    char ipv4[SUBNET_TEXT_MAX], ipv6[SUBNET_TEXT_MAX];
};
/* Whether network_auto_fill() would use a subnet. */
bool network_auto_needed(const struct settings *config, bool creating);
/* Subnets that no online member and no network of this project or of `default` uses. Asks the members: call it outside of transactions. */
int network_auto_pick(const struct network_driver *driver, const char *project, struct network_auto *out, struct arena *arena, struct error *err);
/* "auto" becomes an address, with NAT unless that is said; with `creating` a bridge without a word about an address gets one. */
void network_auto_fill(const struct network_auto *pick, const struct network_driver *driver, bool creating, struct settings *config, struct arena *arena);

/* The error for a request that names a member for an OVN network. */
int network_refuse_target(struct error *err);

Api_Networks_CreateNetwork network_create;
Api_Networks_DeleteNetwork network_delete;
Api_Networks_UpdateNetwork network_update;
Api_Networks_RenameNetwork network_rename;
Api_Networks_ListNetworkAllocations network_list_allocations;
/* `project` owns the network; old_name NULL unless it was renamed. */
void network_lifecycle(struct rpc_call *call, const char *action, const char *project, const char *name, const char *old_name);

#endif
