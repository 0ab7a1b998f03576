/* Devices of instances. Each device consists of one or more parts on this host, such as a mount, an interface or a
 * process that forwards connections. devices.json in the run-time directory records the parts that an instance has, and
 * a live update applies the difference between two lists. devices.c and device_*.c handle the lists; the other files
 * implement the kinds of parts, except those inside QEMU (server/agent/qemu/hardware/hardware.h). All functions run on
 * the calling thread and may block. */
#ifndef COVEY_SERVER_AGENT_DEVICES_DEVICES_H
#define COVEY_SERVER_AGENT_DEVICES_DEVICES_H

#include "server/agent/runtime/runtime.h"
#include "server/model/instances/id_ranges.h"
#include <jansson.h>

/* ---- parts: JSON objects with at least "device" and "kind"; equal objects are the same part ---- */

struct part_owner { /* a running instance */
    struct host *host;
    const char *key;
    int64_t pid; /* of its init process; 0 if it is not running, or is a virtual machine */
};

struct part_kind {
    const char *name;
    bool by_start; /* the runtime attaches it at each start, including a reboot from inside */
    /* Both are atomic, and succeed if there is nothing to do. */
    int (*attach)(const struct part_owner *owner, const json_t *part, struct error *err);
    int (*detach)(const struct part_owner *owner, const json_t *part, struct error *err);
    /* Changes a part in place into another of the same device. If this is NULL or leaves *done false, the old part is
     * detached and the new one attached. */
    int (*change)(const struct part_owner *owner, const json_t *from, const json_t *to, bool *done, struct error *err);
    /* Removes what is left on the host after the container has stopped. A part that is marked "released" may belong to
     * another container by now. May be NULL. */
    void (*ended)(const struct part_owner *owner, const json_t *part);
    /* Before anything is created: refuses the part if the host has something else in its place. May be NULL. */
    int (*check)(const json_t *part, struct error *err);
    /* Creates what must exist before liblxc starts the container. May be NULL. */
    int (*prepare)(const struct part_owner *owner, const json_t *part, struct error *err);
    /* Called when a running container loses a part of its start, which liblxc would create again at a reboot from
     * inside. Changes the host and `started`, a marked copy of the part, so that neither a reboot nor the container's
     * stop touches what another container may own by then. `successor` is the part that it was changed into in place,
     * or NULL. May be NULL. */
    void (*release)(const struct part_owner *owner, json_t *started, const json_t *successor);
    /* Returns how an attached part was lost, or NULL. Called for every periodic check, so it must be quick. May be
     * NULL. */
    const char *(*find_fault)(const struct part_owner *owner, const json_t *part, struct arena *arena);
    /* Tells the guest that the disk of the part's volume has grown. May be NULL. */
    int (*grow)(const struct part_owner *owner, const json_t *part, struct error *err);
};
/* Adds the kinds that a runtime implements; the list ends with NULL. Call it at the daemon's start, before any thread
 * uses parts. */
void parts__register(const struct part_kind *const *list);
const struct part_kind *parts__kind(const json_t *part); /* NULL for a kind of a later version */
extern const struct part_kind mount_part;                /* disks.c */
extern const struct part_kind limit_part;                /* disk_limits.c */
extern const struct part_kind node_part;                 /* nodes.c */
extern const struct part_kind tpm_part;                  /* tpms.c */
extern const struct part_kind function_part;             /* sriov.c */
extern const struct part_kind vlan_part;                 /* vlans.c */
extern const struct part_kind nic_part;                  /* nics.c */
extern const struct part_kind ovn_port_part;             /* nic_ovn.c */
extern const struct part_kind proxy_part;                /* proxies.c */
extern const struct part_kind nat_part;

/* ---- from devices to parts ---- */

struct device_view { /* the container whose devices are being described */
    struct host *host;
    const struct runtime *runtime;
    const InstanceSpec *spec;
    const char *key;
    const struct device *devices; /* all its devices */
    size_t count;
    const struct id_ranges *ids; /* its ID map */
    const json_t *now;           /* its current parts; NULL if it is not running */
    bool dry_run;                /* only validate, and change nothing */
    bool waits;                  /* for a live move; only the parts of the start may be prepared */
    struct arena *arena;
    json_t *parts;             /* receives the wanted parts */
    struct volatile_key *keys; /* receives the values that the host has chosen; the caller frees them */
    size_t key_count;
};
/* Each adds the parts of one device, or none if an optional device is missing. */
int disks__describe(struct device_view *view, const struct device *device, struct error *err);
int disk_limits__describe(struct device_view *view, struct error *err); /* for all disks, after they are described */
int nodes__describe(struct device_view *view, const struct device *device,
                    struct error *err); /* unix-char, unix-block */
int hardware__describe(struct device_view *view, const struct device *device,
                       struct error *err); /* unix-hotplug, usb, gpu */
int tpms__describe(struct device_view *view, const struct device *device, struct error *err);
int nics__describe(struct device_view *view, const struct device *device, struct error *err);
int proxies__describe(struct device_view *view, const struct device *device, struct error *err);

bool devices__is_machine(const struct device_view *view);
/* Describes all devices of the view. */
int devices__describe(struct device_view *view, struct error *err);
/* Sets volatile.<device>.<key>. */
void devices__decide(struct device_view *view, const char *device, const char *key, const char *value);
bool disks__root_is_read_only(const struct device_view *view);
int disks__validate(const struct device *device, struct error *err); /* checks that the source of a disk exists */
/* Returns the name of a running instance that has attached the custom volume at this path, or NULL. */
const char *disks__user(struct host *host, const char *volume, struct arena *arena);
/* Whether a recorded part attaches `source`, or a directory in the custom volume with this root. */
bool disks__part_uses(const json_t *part, const char *source);
/* Describes another running instance that has a part with this "source" for an error, or returns NULL. Names it only if
 * it is in the same project. */
const char *disks__describe_user(const struct device_view *view, const char *source);
/* Returns the custom volume of a disk, or NULL. */
const Covey__Internal__V1__DeviceVolume *disks__volume(const struct device_view *view, const struct device *device);
/* Calls `use` with the directory of a disk's custom volume. A dry run skips a volume that another member holds. */
int disks__use_volume(const struct device_view *view, const struct device *device,
                      int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err);
/* If the project restricts disk paths, refuses the part's "source" or sets "beneath" to the allowed directory. */
int disks__restrict_source(const struct device_view *view, const struct device *device, json_t *part,
                           struct error *err);
bool disk_limits__apply_to(const struct device *device); /* whether it is a disk with a limit */
/* Returns the limit of a disk in bytes or operations a second, or 0. `key` is limits.read or limits.write. */
int64_t disk_limits__rate(const struct device *device, const char *key, bool operations);
bool devices__flag(const struct device *device, const char *key, bool otherwise);
/* Return an option's value or its default. The device's type must have the option. */
const char *devices__option(const struct device *device, const char *key);
bool devices__required(const struct device *device);
const char *part_text(const json_t *part, const char *key); /* "" if absent */
/* Returns the container's current part of this device and kind, or NULL. */
const json_t *devices__now(const struct device_view *view, const char *device, const char *kind);
json_t *devices__recorded(const struct host *host, const char *key,
                          const char *list); /* `list` is "now" or "started"; NULL without a record */
/* Records that the root disk of a running machine is now in the volume at this path. */
int devices__replace_root(const struct host *host, const char *key, const char *volume, struct error *err);

/* ---- the container's life cycle ---- */

/* Before liblxc starts the container: prepares its parts on the host and writes the record. */
int devices__begin(struct host *host, const char *key, const struct id_ranges *ids, const struct device_view *view,
                   struct error *err);
/* After the start: attaches the parts that liblxc does not provide. */
int devices__started(struct host *host, const char *key, int64_t pid, struct error *err);
/* Cleans up after the container has stopped or has failed to start. */
void devices__ended(struct host *host, const char *key);
/* Restores the current parts after a reboot from inside, for which liblxc used the configuration of the start. Also
 * completes a start that was interrupted before devices__started() had succeeded. */
void devices__restore(struct host *host, const char *key, int64_t pid);
/* Rescans the hotplug devices after hardware has appeared or disappeared. */
void devices__rescan(struct host *host, const char *key);
struct host_job;
/* Checks that a running container could get these devices now. */
int devices__validate(struct host *host, const InstanceSpec *spec, struct error *err);
/* Catches up with what a container did while no daemon was watching. Marks it as busy meanwhile. If it has rebooted,
 * calls `rebooted` before restoring its devices. */
void devices__resume(struct host *host, const char *key, void (*rebooted)(struct host *host, const char *key));
void devices__bind(struct host *host);

/* ---- sriov.c: adds a free virtual function of at->parent as a part, and points *at to its interface ---- */
struct network_nic;
int sriov__choose(struct device_view *view, const struct device *device, struct network_nic *at, struct error *err);

/* ---- nic_ovn.c ---- */
/* Returns false unless the device is a NIC of an OVN network. */
bool nic_ovn__find_network(const struct device_view *view, const struct device *device, struct network_nic *out);
/* Whether the switch forwards packets whose checksums are left to the hardware. */
bool nic_ovn__offloads(const struct device_view *view, const struct device *device);
/* Adds the part that plugs in `pair`, the NIC's own part. */
int nic_ovn__add_port(struct device_view *view, const struct device *device, json_t *pair, struct error *err);
/* Adds what the script of a container's NIC does when liblxc runs it with --started, just before the init. */
void nic_ovn__add_hook(const json_t *nic, struct buf *script);

/* ---- nics.c ---- */
const char *nics__random_address(struct arena *arena, const char *head);
/* Returns the name under which liblxc creates the host's end of a pair. The NIC's script renames it to its host_name.
 */
const char *nics__first_name(const json_t *nic);
/* Returns a copy of the part without the fields that can change in place. */
json_t *nics__identity(const json_t *nic);
bool nics__has_script(const json_t *nic);                                             /* that liblxc runs */
bool nic_is_pair(const char *type);                                                   /* one end stays on the host */
char *nics__script_path(const struct host *host, const char *key, const json_t *nic); /* caller frees */
/* After a failed start: extends the error if the script of a NIC caused it. */
void nics__explain(const struct host *host, const char *key, const json_t *parts, struct error *err);
/* Gives the isolation of projects the ports of a running instance, which an earlier release may have started. */
void nics__adopt(const struct part_owner *owner, const json_t *parts);

/* ---- taps.c: the host's side of a virtual machine's NIC, which is a tap or a macvtap interface ---- */
bool taps__is_tap(const json_t *nic);
/* Creates the interface and brings it up. After a failure it does not exist. */
int taps__create(const json_t *nic, struct error *err);
/* Opens one queue of the interface. The caller closes *fd. With `offload`, packets have a virtio header. */
int taps__open(const char *interface, bool offload, int *fd, struct error *err);

/* ---- mounts, for disks and nodes ---- */
/* Returns the numbered mounts that the helper binds on the host before a start. */
json_t *mounts__binds(const json_t *parts);
int mounts__set(const struct part_owner *owner, const json_t *part, bool attach, struct error *err);

/* ---- mount_places.c ---- */
/* Resolves the links on the paths of view->parts in the container whose root directory is `root`, and puts outer disks
 * before inner ones. */
int mount_places__choose(struct device_view *view, const char *root, struct error *err);
/* Two steps of that. A mounted part keeps its place, even if the container has changed a link since. */
void mount_places__keep_present(struct device_view *view);
void mount_places__sort(json_t *parts); /* the other parts follow the disks in their original order */
/* Whether a change between these lists adds or removes a disk around the part, which then has to be mounted again. */
bool mount_places__is_displaced(const json_t *part, const json_t *from, const json_t *to);
/* Refuses a change for which a disk in memory would have to be mounted again. */
int mount_places__check_change(const json_t *from, const json_t *to, struct error *err);

/* ---- hairpin.c: call after the recorded parts of a container, or the forwards, have changed ---- */
void hairpin__apply(struct host *host, const char *key);
void hairpin__apply_all(struct host *host);

/* ---- nodes.c, for infiniband devices: the nodes through which programs reach the card ---- */
int nodes__add_infiniband(struct device_view *view, const struct device *device, const char *interface,
                          struct error *err);
/* ---- nodes.c, for tpms.c: a node whose numbers the TPM's process writes to the file `numbers` ---- */
int nodes__add_tpm(struct device_view *view, const struct device *device, const char *path, const char *numbers,
                   bool shared, struct error *err);
/* Returns the cgroup rule of a part whose device numbers are known only after devices__begin(), or NULL. */
int nodes__late_rule(const json_t *part, struct arena *arena, const char **rule, struct error *err);
/* The cgroup rules that every privileged container has, ending with NULL. It may create other device nodes, as package
 * scripts do, but cannot open them. */
extern const char *const nodes__default_rules[];
/* Returns the directory with the state of a TPM, in the view's arena, or NULL with an error. */
const char *tpms__state(const struct device_view *view, const struct device *device, struct error *err);
/* Removes the stored state of TPMs that the instance no longer has. */
void tpms__tidy(const struct device_view *view);

/* ---- hotplug.c ---- */
/* Replaces what the container waits for: changes of `paths`, which maps each path to whether it exists, and any
 * hardware event. */
void hotplug__watch(struct host *host, const char *key, json_t *paths, bool hardware);
void hotplug__start(struct host *host);
void hotplug__stop(struct host *host);
bool hotplug__event(struct host *host, int fd); /* handles a readable descriptor; false if it is not hotplug's */

#endif
