/* The NICs of instances: hooks for systems that keep a record of them, and rules against duplicate names and addresses.
 *
 * A MAC address is unique in the whole cluster. An IP address is unique on a member, and in the whole cluster among
 * NICs that instances define themselves with `network`: a profile may give one instance per member the same address.
 * In an overlay, all names and addresses are unique. Errors never name the other instance, which may belong to another
 * project. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_NICS_H
#define COVEY_SERVER_SERVICES_INSTANCES_ADMISSION_NICS_H

#include "server/services/instances/instance.h"

struct change_plan;
struct placement_query;

/* ---- hooks (nics.c) ---- */

enum nic_event {
    NIC_CREATE,
    /* The instance was copied, imported, recovered or restored. Its NICs may conflict with others until it starts. */
    NIC_COPY,
    NIC_CHANGE, /* of its devices or profiles */
    NIC_RENAME, /* it has a new name or project */
    NIC_MOVE,   /* it is on another member; a conflict never prevents that */
    NIC_START,
    NIC_DELETE,
};

/* A system that keeps a record of NICs. It stores what it needs in the hook's transaction, and updates anything outside
 * the database after the commit. */
struct nic_registry {
    /* Whether it concerns any instance. The hooks cost nothing more while no registry does. */
    int (*is_used)(struct sql *sql, struct arena *arena, bool *used, struct error *err);
    /* Makes its record match the instance's expanded devices, which are empty for NIC_DELETE. May be repeated. */
    int (*store)(struct sql *sql, enum nic_event event, const struct instance *instance, struct arena *arena,
                 struct error *err);
    /* Optional, for an outside system that can refuse. The functions of the same names below call these. */
    int (*propose)(const struct instance *now, const struct instance *next, struct settings *generated,
                   struct arena *arena, struct error *err);
    int (*check)(const struct device_set *changed, struct error *err);
    void (*publish)(int64_t instance);
    /* Optional. Replaces `publish` before a start, and also repairs what was changed in the outside system. */
    void (*verify)(int64_t instance);
};
/* Adds a registry of a higher layer. Call it at startup; `registry` has static storage. */
void instance_nics_register(const struct nic_registry *registry);
/* Sets *out to the NIC's MAC address. A NIC that a profile adds has none before its first start; it then gets one,
 * whose volatile key is added to `generated` for the caller to store. In a transaction. */
int instance_nic_hwaddr(struct sql *sql, const struct instance *instance, struct device_settings *nic,
                        struct settings *generated, const char **out, struct arena *arena, struct error *err);

/* Call in the transaction that changes an instance: after the write, or before it for NIC_DELETE. An error, such as a
 * conflict or a full subnet, must roll the transaction back. It also binds the instance's disks (disks_bind()). */
int instance_nics_hook(struct sql *sql, enum nic_event event, int64_t instance, struct error *err);
/* Runs NIC_CHANGE for the users of a profile whose devices have just been stored. */
int instance_nics_hook_plan(struct sql *sql, const struct change_plan *users, struct error *err);
/* Gives outside systems the NICs and name of `next` before the caller, who holds the instance, stores them. `now` is
 * NULL for a new instance. The caller stores the volatile keys in `generated` with the change, and calls
 * instance_nics_publish() if it does not store the change after all. Blocks. */
int instance_nics_propose(const struct instance *now, const struct instance *next, struct settings *generated,
                          struct arena *arena, struct error *err);
/* Asks outside systems whether the new or changed devices of a profile are valid. Changes nothing. Blocks. */
int instance_nics_check(const struct device_set *changed, struct error *err);
/* Call after a change or deletion is stored. Waits briefly until outside systems have it; what fails is done later. */
void instance_nics_publish(int64_t instance);
/* Call before a start. Refuses conflicts, runs NIC_START, and brings the instance's member up to date with its
 * networks. Blocks. */
int instance_nics_prepare_start(const struct instance *instance, struct error *err);

/* ---- duplicates (addresses.c) ---- */

/* The NICs among which an address must be unique. The numbers are stored. */
enum address_scope {
    ADDRESS_ON_MEMBER = 0,  /* those on the same member */
    ADDRESS_IN_CLUSTER = 1, /* also those on other members that have this scope too */
    ADDRESS_IN_NETWORK = 2, /* all */
};

struct nic_address {
    int64_t network;    /* 0 for an unmanaged interface */
    const char *parent; /* the name of that interface; otherwise "" */
    const char *text;   /* an IP address is in its canonical form */
    enum address_scope scope;
};

struct nic_addresses {
    struct nic_address *items;
    size_t count;
};

/* Appends the MAC address and the fixed IP addresses of one of the instance's NICs. In a transaction. */
int instance_list_nic_addresses(struct sql *sql, const struct instance *instance, const struct device_settings *nic,
                                struct arena *arena, struct nic_addresses *list, struct error *err);

/* Refuses duplicates among the addresses that a change introduces. `who` has the new configuration and `devices` its
 * new expanded devices; `before` are the stored ones, NULL for a new instance. In a transaction, before the write. */
int instance_check_new_addresses(struct sql *sql, const struct instance *who, const struct device_set *before,
                                 const struct device_set *devices, struct arena *arena, struct error *err);

/* Refuses a change, such as that of a profile, that gives one new address to several instances. */
int instances_check_shared_addresses(const struct instance *before, const struct instance *after, size_t count,
                                     struct arena *arena, struct error *err);

/* Call before a placement. Sets name_taken of a member if one of the instance's networks there has an instance with
 * its DNS name. Uses the ID, project, name and expanded devices of `who`. */
int instance_avoid_namesakes(struct sql *sql, const struct instance *who, struct placement_query *query,
                             struct arena *arena, struct error *err);

/* Whether any instance has this generated MAC address; also true if the query fails. */
bool instance_mac_taken(struct sql *sql, const char *address);

/* `lxc copy --refresh` sends the volatile keys of the source, also within one cluster. Each generated MAC address in
 * `next` that another instance has is replaced by the one in `old`, or removed so that a new one is generated.
 * So is a machine's SMBIOS UUID. `instance` is 0 and `old` empty for a new instance. In a transaction. */
int instance_keep_own_macs(struct sql *sql, int64_t instance, const struct settings *old, struct settings *next,
                           struct arena *arena, struct error *err);

/* Refuses addresses that an instance on who->member has already. In a transaction. */
int instance_check_member_addresses(struct sql *sql, const struct instance *who, struct arena *arena,
                                    struct error *err);

/* Copies and imports are stored with the addresses of their source, so their start is refused until these are
 * changed; the source keeps starting. Reads the database and blocks. */
int instance_check_start_addresses(const struct instance *instance, struct error *err);
/* The part of that check for the ports of proxy devices. */
int instance_check_start_ports(const struct instance *instance, struct error *err);

#endif
