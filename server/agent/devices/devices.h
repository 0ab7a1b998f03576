/* Devices of containers. Each means one or several parts on this host: things that a container gets from it, a mount, an interface, a process that forwards
 * connections. What a container has is remembered beside its liblxc configuration (devices.json), and a change of a running one is the difference
 * between two lists of parts. devices.c and device_*.c know lists, the files of the kinds know what a part is. Thread: the call's; may block. */
#ifndef COVEY_SERVER_HOST_DEVICES_H
#define COVEY_SERVER_HOST_DEVICES_H

#include "server/agent/system/specs.h"
#include "server/model/id_ranges.h"
#include <jansson.h>

/* ---- parts: JSON objects {"device": its name, "kind": …}; equal objects are the same part ---- */

struct part_owner { /* a running container */
    struct host *host;
    const char *key;
    int64_t pid; /* of its init; 0: it has ended */
};

struct part_kind {
    const char *name;
    bool by_start; /* liblxc gives it at each start, a reboot from within too */
    /* All or nothing; what is there or gone already is fine. */
    int (*attach)(const struct part_owner *owner, const json_t *part, struct error *err);
    int (*detach)(const struct part_owner *owner, const json_t *part, struct error *err);
    /* Turns a part into another one of its device in place. NULL, or *done left false: it is taken away, and the new one given. */
    int (*change)(const struct part_owner *owner, const json_t *from, const json_t *to, bool *done, struct error *err);
    /* The container has ended, and with it what was inside; what is left on the host goes. A part that is
     * marked "released" may belong to another container by now. May be NULL. */
    void (*ended)(const struct part_owner *owner, const json_t *part);
    /* Refuses it when the host has something else in its place, before anything of the container is made. May be NULL. */
    int (*check)(const json_t *part, struct error *err);
    /* What must be there before liblxc starts it. May be NULL. */
    int (*prepare)(const struct part_owner *owner, const json_t *part, struct error *err);
    /* The running container has lost a part of its start, which liblxc still makes at a reboot from within. Changes
     * `started`, a marked copy of it, and the host, so that neither that nor the container's end touches what another
     * container may have by then. `successor`: what it was changed into in place, else NULL. May be NULL. */
    void (*release)(const struct part_owner *owner, json_t *started, const json_t *successor);
};
extern const struct part_kind mount_part;    /* disks.c */
extern const struct part_kind limit_part;    /* disk_limits.c */
extern const struct part_kind node_part;     /* nodes.c */
extern const struct part_kind tpm_part;      /* tpms.c */
extern const struct part_kind function_part; /* sriov.c */
extern const struct part_kind vlan_part;     /* vlans.c */
extern const struct part_kind nic_part;      /* nics.c */
extern const struct part_kind proxy_part;    /* proxies.c */
extern const struct part_kind nat_part;

/* ---- from devices to parts ---- */

struct device_view { /* whose devices are looked at */
    struct host *host;
    const InstanceSpec *spec;
    const char *key;
    const struct device *devices; /* all of them */
    size_t count;
    const struct id_ranges *ids; /* of the container */
    const json_t *now;           /* parts that it has; NULL: it does not run */
    bool judges;                 /* whether it could be had: nothing is changed */
    struct arena *arena;
    json_t *parts;             /* they are added here */
    struct volatile_key *keys; /* what was decided for the instance; the caller frees them */
    size_t key_count;
};
/* Each adds the parts of one device, or none when it is not there and need not be. */
int disks__describe(struct device_view *view, const struct device *device, struct error *err);
int disk_limits__describe(struct device_view *view, struct error *err); /* of all disks, once those are described */
int nodes__describe(struct device_view *view, const struct device *device,
                    struct error *err); /* unix-char, unix-block */
int hardware__describe(struct device_view *view, const struct device *device,
                       struct error *err); /* unix-hotplug, usb, gpu */
int tpms__describe(struct device_view *view, const struct device *device, struct error *err);
int nics__describe(struct device_view *view, const struct device *device, struct error *err);
int proxies__describe(struct device_view *view, const struct device *device, struct error *err);

/* All devices of view->spec. */
int devices__describe(struct device_view *view, struct error *err);
/* For describers. */
void devices__decide(struct device_view *view, const char *device, const char *key,
                     const char *value); /* volatile.<device>.<key> */
int disks__judge(const struct device *device,
                 struct error *err); /* of a container that does not run: whether its source is there */
/* A running container that has attached the custom volume in this folder; NULL: none. */
const char *disks__user(struct host *host, const char *volume, struct arena *arena);
bool devices__flag(const struct device *device, const char *key, bool otherwise);
const char *part_text(const json_t *part, const char *key); /* "" when absent */
/* What the container has of this device and kind; NULL: nothing. */
const json_t *devices__now(const struct device_view *view, const char *device, const char *kind);
json_t *devices__recorded(const struct host *host, const char *key,
                          const char *list); /* "now", "started"; NULL: no record */

/* ---- a container's life ---- */

/* Before liblxc starts it: what its parts need on the host, and the record. */
int devices__begin(struct host *host, const char *key, const struct id_ranges *ids, const struct device_view *view,
                   struct error *err);
/* It runs: it gets what liblxc does not give. */
int devices__started(struct host *host, const char *key, int64_t pid, struct error *err);
/* It has ended, or did not start. */
void devices__ended(struct host *host, const char *key);
/* A running container after a reboot from within, for which liblxc took the configuration of the start. */
void devices__restore(struct host *host, const char *key, int64_t pid);
/* Hardware has come or gone: those devices that may do so are looked for again. */
void devices__look_again(struct host *host, const char *key);
/* A running container gets what its devices say by now: all of it, or it keeps what it had. *out: what was decided for it. */
int devices__follow(struct host *host, const InstanceSpec *spec, struct arena *arena,
                    Covey__Internal__V1__InstanceKeys **out, struct error *err);
/* Whether a running container could get these devices now. */
int devices__judge(struct host *host, const InstanceSpec *spec, struct error *err);
/* Catches up with what a container did while no daemon was watching. Marks it as busy meanwhile. If it has rebooted, calls `rebooted` before restoring its devices. */
void devices__resume(struct host *host, const char *key, void (*rebooted)(struct host *host, const char *key));
void devices__bind(struct host *host);

/* ---- sriov.c. A free virtual function of at->parent, as a part; *at names its interface from now on ---- */
struct network_nic;
int sriov__choose(struct device_view *view, const struct device *device, struct network_nic *at, struct error *err);

/* ---- nics.c ---- */
const char *nics__random_address(struct arena *arena, const char *head);
/* The name under which liblxc makes the host's end of a pair; the script of the NIC renames it to its host_name. */
const char *nics__first_name(const json_t *nic);
bool nics__has_script(const json_t *nic);                                             /* that liblxc runs */
bool nic_is_pair(const char *type);                                                   /* one end stays on the host */
char *nics__script_path(const struct host *host, const char *key, const json_t *nic); /* caller frees */
/* After a failed start: when a script of an interface is the reason, the error says so. */
void nics__explain(const struct host *host, const char *key, const json_t *parts, struct error *err);

/* ---- mounts, for disks and nodes ---- */
json_t *mounts__binds(const json_t *parts); /* what the start binds on the host first, with numbers, for the helper */
int mounts__ask_helper(const struct part_owner *owner, const json_t *part, bool attach, struct error *err);

/* ---- mount_places.c ---- */
/* Resolves the links on the paths of view->parts in the container whose root directory is `root`, and puts outer disks
 * before inner ones. */
int mount_places__choose(struct device_view *view, const char *root, struct error *err);
/* Whether a change between these lists adds or removes a disk around the part, which then has to be mounted again. */
bool mount_places__is_displaced(const json_t *part, const json_t *from, const json_t *to);
/* Refuses a change for which a disk in memory would have to be mounted again. */
int mount_places__check_change(const json_t *from, const json_t *to, struct error *err);

/* ---- hairpin.c: call after the recorded parts of a container, or the forwards, have changed ---- */
void hairpin__apply(struct host *host, const char *key);
void hairpin__apply_all(struct host *host);

/* ---- nodes.c, for interfaces of type infiniband: what programs reach the card by ---- */
int nodes__add_infiniband(struct device_view *view, const struct device *device, const char *interface,
                          struct error *err);
/* ---- nodes.c, for tpms.c: numbers that are known when the device's process runs, in a file ---- */
int nodes__add_tpm(struct device_view *view, const struct device *device, const char *path, const char *numbers,
                   bool shared, struct error *err);
/* Returns the cgroup rule of a part whose device numbers are known only after devices__begin(), or NULL. */
int nodes__late_rule(const json_t *part, struct arena *arena, const char **rule, struct error *err);
/* The cgroup rules that every privileged container has, ending with NULL. It may create other device nodes, as package scripts do, but cannot open them. */
extern const char *const nodes__default_rules[];
/* What TPMs have kept that the container has no more. */
void tpms__tidy(const struct device_view *view);

/* ---- hotplug.c: files and hardware that come and go ---- */
/* The container waits for a change of these (path: whether it was there), and for any hardware; replaces what was said before. */
void hotplug__watch(struct host *host, const char *key, json_t *paths, bool hardware);
void hotplug__start(struct host *host);
void hotplug__stop(struct host *host);
bool hotplug__event(struct host *host, int fd); /* whether this descriptor of the watcher's is its own */

#endif
