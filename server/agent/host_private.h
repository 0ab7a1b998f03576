/* What the files of server/agent share. Functions with double underscores are for this folder only. */
#ifndef COVEY_SERVER_HOST_PRIVATE_H
#define COVEY_SERVER_HOST_PRIVATE_H

#include "server/model/device_rules.h"
#include "host.h"
#include "host_limits.h"
#include "server/model/id_ranges.h"
#include "proto/core/core.h"
#include "proto/rpc/rpc.h"
#include <jansson.h>
#include <pthread.h>
#include <uthash.h>

#define GUEST_FOLDER "devlxd" /* in the state directory: the gateway listens there (gateway/gateway.h) */

#define NODES_FOLDER "devices" /* there too: device nodes of containers (nodes.c) */

#define SYSCALLS_FOLDER "syscalls" /* there too: sockets of processes that make intercepted system calls */

typedef Covey__Internal__V1__InstanceSpec InstanceSpec;
typedef Covey__Internal__V1__PoolSpec PoolSpec;
typedef Covey__Internal__V1__NetworkSpec NetworkSpec;
typedef Covey__Internal__V1__InstanceStatus InstanceStatus;

/* Where programs of the host are looked for, whatever the daemon's own environment says. */
#define HOST_TOOLS_PATH "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
#define HOST_TOOLS_ENV "PATH=" HOST_TOOLS_PATH

enum instance_status { /* spec/api.md 1.3 */
    INSTANCE_STOPPED = 102,
    INSTANCE_RUNNING = 103,
    INSTANCE_STARTING = 106,
    INSTANCE_STOPPING = 107,
    INSTANCE_FREEZING = 109,
    INSTANCE_FROZEN = 110,
    INSTANCE_ERROR = 112,
};
const char *instance__status_name(int status);

struct idmap {
    int64_t uid, gid, size;
};

struct host_kernel { /* kernel.c */
    bool cgroup2;      /* one hierarchy of version 2 */
    bool devices;      /* control groups can forbid devices */
    bool user_namespace; /* this daemon runs in one: what its containers may do is limited already */
    enum { APPARMOR_OFF, APPARMOR_UNUSABLE, APPARMOR_ON } apparmor;
};

struct volatile_key {
    char *key, *value;
};

/* One container that the host knows. Protected by host->lock; removed only while not busy. */
struct instance {
    char *key; /* <name> or <project>_<name>: names of the run-time folder and of the liblxc container */
    char *project, *name;
    char volume[64]; /* its volume's id; "" = not known */
    int status;
    int64_t pid;
    int pidfd;           /* of the init, watched; -1 */
    json_t *groups;      /* control groups of the last init (own_groups.c); NULL */
    int64_t changed_at;
    uint64_t generation; /* counts changes of status */
    bool unsettled;      /* what it does must be asked: an init that could not be watched, or a question without an answer */
    int64_t settle_at;   /* not before (monotonic ms) */
    bool busy;           /* an operation works on it */
    unsigned visits;     /* that are this operation: files of a stopped one are read and written by several clients at a time */
    bool wanted;         /* somebody waits until the visits are over */
    bool fresh;          /* made known by that operation, which has not succeeded yet */
    bool halted;         /* it is stopped, and nobody had asked for that (ends.h) */
    char operation[64];  /* of the last start */
    struct owners_job *owners; /* owners.c; NULL: none */
    struct volatile_key *started; /* what that start answered */
    size_t started_count;
    UT_hash_handle hh;
};

struct status_event { /* waiting to be told */
    struct status_event *next;
    char *project, *name;
    int64_t status, pid, changed_at;
    bool halted;
};

struct watch { /* a WatchInstances stream */
    struct watch *next;
    struct rpc_call *call;
    bool fresh, gone;
};

struct exec_session;
struct exec_attempt;

struct host {
    char *state_dir;
    char *helper, *archive_helper; /* paths of covey-instance and covey-archive */
    struct host_config config;
    struct idmap map;
    struct host_kernel kernel;
    pthread_mutex_t lock; /* everything below */
    pthread_cond_t changed; /* status, busy, sessions, threads; CLOCK_MONOTONIC */
    struct instance *instances;
    struct status_event *events, **events_tail;
    struct watch *watches;
    struct exec_session *sessions;
    struct migration_session *migrations; /* migrate.c */
    struct kept *kept; /* streams.c */
    struct exec_attempt *attempts; /* Connect calls that have not told their secret */
    char cancelled[EXEC_CANCELLED_MAX][HOST_NAME_BYTES_MAX + 1]; /* commands that were not known when they were cancelled; a ring */
    unsigned cancelled_next;
    unsigned uploads, threads;
    struct thread_group group; /* of `threads`; has a lock of its own */
    bool stopping;
    bool pools_down; /* host_stop unmounts them */
    int epoll_fd, wake_fd;
    pthread_t watcher;
    bool removal_runs, removal_again; /* removal.c */
    struct backup_job *backups; /* backup_make.c */
    pthread_mutex_t image_names;  /* image files get their names, are claimed, or go for want of a record */
    pthread_rwlock_t own_folders; /* for writing: a folder changes its place; for reading: files of images or backups begin or go */
    struct hotplug *hotplug;
    struct link_index *links; /* with a lock of its own */
    struct networks *networks; /* with a lock of its own; never taken while `lock` is held */
};

/* ---- host.c ---- */
/* Runs a command of covey-instance or covey-archive. *out (may be NULL) is the caller's. `in` is taken. */
int host__helper(struct host *host, const char *command, json_t *in, int64_t timeout_ms, json_t **out, struct error *err);
/* The same of any program that answers in its way; `name`: for texts. */
int host__program(const char *name, const char *const argv[], const char *const env[], json_t *in, int64_t timeout_ms, json_t **out, struct error *err);
bool host__has_tool(const char *name); /* among the programs of the host */
int host__step(struct error *err); /* before each program that changes the host: host_failing_step */
/* Starts a detached thread that host_stop waits for; run gets `arg`. RESOURCE_EXHAUSTED if there cannot be one more. */
int host__thread(struct host *host, void (*run)(struct host *host, void *arg), void *arg, struct error *err);
int host__deep_thread(struct host *host, size_t more, void (*run)(struct host *host, void *arg), void *arg, struct error *err); /* with so much more stack */
void host__wait(struct host *host, int64_t ms); /* on host->changed, host->lock held */
/* Before `len` more bytes go into a file of the state folder: RESOURCE_EXHAUSTED `No space left for WHAT` when little is left, for the database is there
 * too. *unchecked starts at 0. */
int host__check_space(int fd, int64_t *unchecked, size_t len, const char *what, struct error *err);
/* How many of `size` ids from `base` on this process has itself, by its map: a host that is a container has fewer than others. */
int64_t host__ids_owned(const char *own_map, int64_t base, int64_t size);
int host__find_idmap(const char *subuid, const char *subgid, struct idmap *map);
bool host__name_ok(const char *name); /* usable as one component of a path: letters, digits, - _ . */
int host__sync_dir(const char *path, struct error *err);

struct pool;
/* What a new volume is made of. */
struct volume_content {
    /* A volume of the pool that it may be a clone of, where the driver clones in constant time; *path is the caller's, and stays NULL when there is none.
     * May be NULL. */
    int (*original)(void *ud, const struct pool *pool, char **path, struct error *err);
    int (*fill)(void *ud, const char *folder, struct error *err); /* else: puts the files into an empty folder */
    void *ud;
    bool is_volume; /* of another volume: it may be full, so its limit counts only when all is there */
    bool fills_clone; /* `fill` is called for a clone, too, and makes of it what the volume is to be */
};

/* ---- instances.c ---- */
int instances__load(struct host *host, struct error *err);
void instances__clear(struct host *host);
void *instances__watcher(void *arg); /* the host */
int instances__check_spec(const InstanceSpec *spec, struct error *err);
char *instances__key(const char *project, const char *name);
/* What folders of its volume and logs are called: the volume's id, else (asked by an older leader) the key. Caller frees. */
char *instances__id(const InstanceSpec *spec);
/* A stopped container for work on its files, busy until instances__let_go. NOT_FOUND when its name is another one's here. */
int instances__hold(struct host *host, const InstanceSpec *spec, struct instance **out, struct error *err);
void instances__let_go(struct host *host, struct instance *one, bool here); /* here: it goes on being known */
/* Makes volume and folders, all or nothing. */
int instances__make(struct host *host, const InstanceSpec *spec, const struct volume_content *content, struct error *err);
/* Another root for an instance that has one here, whoever holds that: it stays the one that this member knows until the instance is asked for with the new
 * one. volume_service.c */
int instances__make_beside(struct host *host, const InstanceSpec *spec, const struct volume_content *content, struct error *err);
int instances__create(struct host *host, const Covey__Internal__V1__CreateInstanceRequest *request, struct error *err);
int instances__forget(struct host *host, const InstanceSpec *spec, struct error *err);
/* Its root, `volume`, is for other members from now on, and nothing is left of it here. */
int instances__give_away(struct host *host, const InstanceSpec *spec, const struct pool *pool, const char *volume, struct error *err);
int instances__delete(struct host *host, const InstanceSpec *spec, struct error *err);
int instances__start(struct host *host, const InstanceSpec *spec, struct arena *arena, Covey__Internal__V1__StartInstanceResponse **out, struct error *err);
/* `call` (may be NULL): a wait ends when it is cancelled. */
int instances__stop(struct host *host, const Covey__Internal__V1__StopInstanceRequest *request, struct rpc_call *call, struct error *err);
int instances__freeze(struct host *host, const InstanceSpec *spec, bool unfreeze, struct error *err);
/* apply.c: judges the configuration of a container on this host; what can change while it runs is in force there afterwards, or nothing is. */
int instances__apply(struct host *host, const InstanceSpec *spec, bool running_only, struct error *err);
/* What a container cannot have on this host: limits, kernel modules, lines of raw.lxc, sources of disks. */
int instances__judge(struct host *host, const InstanceSpec *spec, struct error *err);
int limits__remember(struct host *host, const InstanceSpec *spec, struct error *err); /* of a container that starts */
void limits__restore(struct host *host, const char *key);                             /* after a reboot from within */
int instances__status(struct host *host, const InstanceSpec *spec, int64_t *pid);

/* ---- guest.c ---- */
/* Shows the guest socket in a running container, or takes it away, as the configuration says. */
int guest__follow(struct host *host, const InstanceSpec *spec, struct error *err);

/* ---- state.c ---- */
int state__get(struct host *host, const InstanceSpec *spec, struct arena *arena, Covey__V1__InstanceState **out, struct error *err);

/* ---- network_tool.c ---- */
/* Runs a program to its end, for at most `ms`; a bad exit is an error with what it said. input and out may be NULL. */
int tool__run_for(const char *const argv[], const char *input, struct buf *out, int64_t ms, struct error *err);

/* ---- kernel.c ---- */
/* What the kernel below `root` ("" but in tests) offers; `path`: where apparmor_parser is looked for. */
void kernel__look(const char *root, const char *path, struct host_kernel *out);

/* ---- config_system.c ---- */
int apparmor__judge(const struct host *host, const InstanceSpec *spec, struct error *err); /* what raw.apparmor forbids */

/* ---- config.c ---- */
struct config_paths {
    const char *rootfs, *log_dir, *seccomp;
    const char *syscalls; /* seccomp__socket */
    const char *binds; /* a folder for what is bound on the host first */
    const struct id_ranges *ids; /* none: privileged */
};
/* The text of the container's liblxc configuration. What its devices are comes into `view` (devices.h), which has host, spec, key and arena; the caller frees
 * its parts and keys. */
struct device_view;
int config__build(struct device_view *view, const struct config_paths *paths, struct buf *text, struct error *err);
const char *config__get(const InstanceSpec *spec, const char *key); /* NULL if absent or empty */
bool config__bool(const InstanceSpec *spec, const char *key);
struct device *config__devices(const InstanceSpec *spec, struct arena *arena, size_t *count);

/* ---- monitor_groups.c ---- */
/* Paths of the control groups that monitors of containers of this name have now, as the keys of an object. */
json_t *monitor_groups__find(const char *name);
/* After a failed start: removes those that were not among `others` before it. */
void monitor_groups__remove(const char *name, const json_t *others);

/* ---- own_groups.c ---- */
/* Control groups of the container with this init and of its monitor: path -> inode. */
json_t *own_groups__find(int64_t init);
/* Those that are still there after the container's end; groups with processes stay. */
void own_groups__remove(const json_t *groups);

/* ---- idmaps.c ---- */
/* Whether the host can give a container the ids that its configuration wants. */
int idmap__judge(struct host *host, const InstanceSpec *spec, struct error *err);
/* The ids that a container starts with (the caller frees them, whatever is returned). *base: of a range of its own, else 0. */
int idmap__wanted(struct host *host, const InstanceSpec *spec, const char *key, struct id_ranges *out, int64_t *base, struct error *err);
bool idmap__has(const struct host *host, const char *volume, const struct id_ranges *ids); /* its files are theirs */
/* For a new volume: those that its first start will want, for the helper that fills the folder; and their record in there, once that is done. */
void idmap__new(struct host *host, const InstanceSpec *spec, struct id_ranges *out, json_t *helper_args);
int idmap__record(const struct host *host, const char *folder, const struct id_ranges *ids, struct error *err);
/* The same for the start itself, after owners__follow. */
int idmap__start(struct host *host, const InstanceSpec *spec, const char *key, const char *volume, struct id_ranges *out, int64_t *base, struct error *err);
/* What clients see of the ids that the next start will have, and of those that its files have. */
void idmap__next(struct host *host, const InstanceSpec *spec, struct arena *arena, Covey__Internal__V1__InstanceKeys **out);
/* Adds what clients see of them. */
void idmap__tell(const struct id_ranges *ids, int64_t base, struct volatile_key **keys, size_t *key_count);
/* Who a user and a group of the container are on the host; -1: nobody. */
void idmap__outside(struct host *host, const InstanceSpec *spec, int64_t user, int64_t group, int64_t *uid, int64_t *gid);
/* Whether `file`, /etc/subuid or /etc/subgid, gives them to root. */
int idmap__check_allowed(const char *file, bool group, const struct id_range *range, struct error *err);

/* ---- owners.c ---- */
/* Before a start: the container's files get the owners that it starts with. *progress: it is not done yet, ask again; the caller frees that text. */
int owners__follow(struct host *host, const InstanceSpec *spec, char **progress, struct error *err);
/* Before a stopped container's files are read or changed: completes a change of owners that a crash interrupted. The caller holds `one`. Blocks. */
int owners__finish(struct host *host, struct instance *one, const InstanceSpec *spec, struct error *err);
void owners__stop_all(struct host *host); /* breaks it off; the next start goes on */

/* ---- seccomp.c ---- */
char *seccomp__policy(const struct host *host, const InstanceSpec *spec); /* NULL: none; caller frees */
bool seccomp__denies_compat(const InstanceSpec *spec);
/* The socket at which a container that starts has its intercepted system calls made; NULL: none. Caller frees. */
char *seccomp__socket(const struct host *host, const InstanceSpec *spec);
json_t *seccomp__rules(const InstanceSpec *spec); /* struct syscall_rules of instance-helper/syscalls.h */
int seccomp__judge(const struct host *host, const InstanceSpec *spec, struct error *err);
void seccomp__clean(const struct host *host); /* sockets that nobody serves any more */

/* ---- pools.c ---- */
void pools__down(struct host *host);  /* unmounts all, at the end */
void pools__clean(struct host *host); /* at start: volumes half made or half removed */
const char *pools__key(const PoolSpec *pool, const char *key); /* NULL if absent or empty */
int pools__update(struct host *host, const PoolSpec *spec, struct error *err); /* changed keys have their effect */
int pools__create(struct host *host, const PoolSpec *spec, struct arena *arena, Covey__Internal__V1__PoolResponse **out, struct error *err);
int pools__delete(struct host *host, const PoolSpec *spec, struct error *err);
/* load.c: how busy the host is */
void host__load(Covey__V1__SystemInfo *out, struct arena *arena);
/* ---- usage.c ---- */
void host__usage(struct host *host, struct arena *arena, Covey__Internal__V1__HostUsage *out);
int pools__resources(struct host *host, const PoolSpec *spec, struct arena *arena, Covey__V1__StoragePoolResources **out, struct error *err);

/* ---- volumes.c ---- */
/* Where the root volume of a container is or will be (caller frees). One that an older version named by its container is renamed. */
int volumes__root(struct host *host, const InstanceSpec *spec, char **path, struct error *err);
/* Makes it, all or nothing. One that is there is kept; ALREADY_EXISTS if it is another instance's. */
int volumes__root_make(struct host *host, const InstanceSpec *spec, const struct volume_content *content, struct error *err);
int volumes__root_delete(struct host *host, const InstanceSpec *spec, struct error *err); /* absent is fine, another instance's stays */
/* Puts the `size` of the root device in force, when the request names that device and its pool; of no effect where the pool has no quotas. */
int volumes__root_limit(struct host *host, const InstanceSpec *spec, struct error *err);
int64_t volumes__root_used(struct host *host, const InstanceSpec *spec); /* bytes; -1 = not known */
/* Folders of volumes in a pool. */
enum { VOLUME_FOLDERS = 4 };
const char *volumes__folder(size_t kind); /* of a VolumeKind; the last is that of images */
int volumes__make_folders(const char *pool, struct error *err);
int volumes__remove_folders(struct host *host, const char *pool, const char *name, struct error *err); /* FAILED_PRECONDITION: there are volumes */
void volumes__clean(struct host *host, const char *pool); /* before anybody works in it: what is half made or half removed goes */

/* ---- image_volumes.c: unpacked images that instances are cloned from ---- */
/* Makes it with `fill` unless it is there; the caller frees *path. */
int image_volumes__get(const struct pool *pool, const char *fingerprint, int (*fill)(void *ud, const char *folder, struct error *err), void *ud, char **path,
                       struct error *err);
void image_volumes__drop(struct host *host, const char *fingerprint); /* from all pools */

/* ---- removal.c ---- */
void removal__wake(struct host *host); /* there is something to remove */

/* ---- rest.c ---- */
void rest__recover(struct host *host); /* at start: thaws what the daemon before this one has frozen for a copy */

/* ---- volume_service.c: volume.proto ---- */
int volumes__create(struct host *host, const Covey__Internal__V1__VolumeSpec *spec, struct error *err);
int volumes__delete(struct host *host, const Covey__Internal__V1__VolumeSpec *spec, struct error *err);
int volumes__release(struct host *host, const Covey__Internal__V1__VolumeSpec *spec, struct error *err);
bool volumes__is_elsewhere(struct host *host, const Covey__Internal__V1__VolumeSpec *spec); /* all members see it, and this one has not brought it */
int volumes__snapshot(struct host *host, const Covey__Internal__V1__SnapshotVolumeRequest *request, struct error *err);
int volumes__restore(struct host *host, const Covey__Internal__V1__RestoreVolumeRequest *request, struct error *err);
int volumes__copy(struct host *host, const Covey__Internal__V1__CopyVolumeRequest *request, struct error *err);
int volumes__resize(struct host *host, const Covey__Internal__V1__VolumeSpec *spec, struct error *err);
int volumes__usage(struct host *host, const Covey__Internal__V1__VolumeSpec *spec, struct arena *arena, Covey__Internal__V1__VolumeUsage *out, struct error *err);
/* What volumes say of themselves (volume.proto). */
int volumes__describe(struct host *host, const Covey__Internal__V1__VolumeDescriptions *list, struct error *err);
int volumes__description(struct host *host, const Covey__Internal__V1__VolumeSpec *spec, struct arena *arena, Covey__Internal__V1__VolumeDescription *out,
                         struct error *err);
int volumes__list(struct host *host, const PoolSpec *spec, struct arena *arena, Covey__Internal__V1__ListVolumesResponse *out, struct error *err);
/* Calls `use` while the volume does not change. */
int volumes__read(struct host *host, const Covey__Internal__V1__VolumeSpec *spec, int (*use)(void *ud, const char *path, struct error *err), void *ud,
                  struct error *err);
/* A new custom volume or snapshot with this content; one that is there is kept. */
int volumes__receive(struct host *host, const Covey__Internal__V1__VolumeSpec *spec, const struct volume_content *content, struct error *err);
/* An instance whose root is a copy of a root or a snapshot. `like`: the root that it replaces; NULL: it is new, or moves. */
int volumes__copy_instance(struct host *host, const Covey__Internal__V1__VolumeSpec *from, const Covey__Internal__V1__VolumeSpec *like, const InstanceSpec *spec,
                           struct error *err);

/* Calls `use` with the volume as it is now, which does not change meanwhile. One that changes is copied first, where that takes no time or its instance runs. */
int volumes__still(struct host *host, const Covey__Internal__V1__VolumeSpec *spec, int (*use)(void *ud, const char *path, struct error *err), void *ud,
                   struct error *err);

/* ---- backups.c, backup_make.c: backups of volumes, as files ---- */
void backups__clean(struct host *host, bool all); /* at start: those half made, or uploaded */
int backups__restore_instance(struct host *host, const char *id, const InstanceSpec *spec, struct error *err);
int backups__restore_volume(struct host *host, const Covey__Internal__V1__UnpackBackupRequest *request, struct error *err);
int backups__make(struct host *host, const Covey__Internal__V1__MakeBackupRequest *request, Covey__Internal__V1__MakeBackupResponse *out, struct error *err);
void backups__stop_all(struct host *host); /* breaks off those that are being made */
void backups__free(struct host *host);

/* ---- networks.c: managed networks ---- */
struct network_nic { /* how a NIC attaches to a managed network here */
    const char *kind; /* "bridged", "macvlan", "physical" */
    char parent[64], mtu[8];
    char vlan[8]; /* of the parent; "" = none */
    bool gvrp;
};
int networks__start(struct host *host, struct error *err);
void networks__stop(struct host *host); /* leaves bridges and servers alone */
int networks__apply(struct host *host, const NetworkSpec *spec, struct error *err);
int networks__remove(struct host *host, const NetworkSpec *spec, struct error *err);
/* network_filters.c: ACLs and forwards, instead of those before. */
int networks__set_rules(struct host *host, const Covey__Internal__V1__NetworkRules *given, struct error *err);
int networks__leases(struct host *host, const NetworkSpec *spec, struct arena *arena, Covey__V1__ListNetworkLeasesResponse **out, struct error *err);
void networks__list(struct host *host, struct arena *arena, Covey__Internal__V1__HostNetworks *out);
/* FAILED_PRECONDITION when this member does not have it. */
int networks__nic(struct host *host, const char *name, struct network_nic *out, struct error *err);
/* network_addresses.c: the address that a filtered interface of a managed bridge is to have, "none" when that gives none out. */
struct nic_wish {
    const char *key, *device, *network, *hwaddr; /* key: of the instance */
    bool keep;                                   /* it is its own from now on */
    char **named;                                /* addresses that others name as their own, wherever they are */
    size_t named_count;
};
int networks__find_address(struct host *host, const struct nic_wish *wish, bool ipv6, struct arena *arena, char **out, struct error *err);
/* Tells the DHCP server of its managed bridge about an interface (a part of nics.c): name and fixed addresses. */
int networks__remember_nic(struct host *host, const char *key, const json_t *nic, struct error *err);
void networks__forget_nic(struct host *host, const char *key, const char *device);
void networks__forget_instance(struct host *host, const char *key); /* with the addresses that it had by DHCP */

/* ---- network_state.c: interfaces as the kernel tells ---- */
int interfaces__subnets(struct arena *arena, char ***out, size_t *count, struct error *err);

/* ---- images.c, metadata.c ---- */
int images__clean(struct host *host, struct error *err);
/* Somebody is about to record this image. True: it is here, and stays. */
bool images__claim(struct host *host, const char *fingerprint);
/* unknown.c */
void unknown__unmark(const char *path);
int unknown__remove(struct host *host, const Covey__Internal__V1__RemoveUnknownRequest *request, struct error *err);
bool images__fingerprint_ok(const char *fingerprint);
/* Paths of a held image ("" for no rootfs file); caller frees both. */
int images__paths(struct host *host, const char *fingerprint, char **image, char **rootfs, struct error *err);
int images__pull(struct host *host, const Covey__Internal__V1__PullImageRequest *request, struct rpc_call *call, struct error *err);
int images__fetch(struct host *host, const char *fingerprint, struct rpc_call *call, struct error *err);
/* ---- publish.c ---- */
int images__publish(struct host *host, const Covey__Internal__V1__PublishImageRequest *request, struct rpc_call *call, struct error *err);
struct images_progress {
    int64_t bytes, due_ms;
};
/* Reads of a helper's pipe, and tells the call how far that is, also while nothing comes. 0 at the end; -1 with an error, CANCELLED when nobody wants it any more. */
ssize_t images__read(struct rpc_call *call, int pipe, void *data, size_t size, struct images_progress *progress, struct error *err);
/* The last message. */
int images__tell_made(struct rpc_call *call, const struct host_image_info *info, struct error *err);
/* ---- download.c ---- */
int images__resolve(struct host *host, const Covey__Internal__V1__ResolveImageRequest *request, struct arena *arena, Covey__Internal__V1__RemoteImage **out,
                    struct error *err);
int images__download(struct host *host, const Covey__Internal__V1__DownloadImageRequest *request, struct rpc_call *call, struct error *err);
int images__push(struct host *host, const Covey__Internal__V1__PushImageRequest *request, struct error *err);
/* What the helper read of metadata.yaml -> architecture, dates, properties; an image must have the first two. */
int metadata__info(const json_t *metadata, struct host_image_info *out, struct error *err);

/* ---- templates.c ---- */
/* Before a start: makes the files that the templates of its image are for. Adds to `keys` what the start has used up. */
int templates__apply(struct host *host, const InstanceSpec *spec, const char *volume, struct volatile_key **keys, size_t *key_count, struct error *err);
/* What clients read and change of a container's metadata.yaml and template files. */
int templates__get_metadata(struct host *host, const InstanceSpec *spec, struct arena *arena, Covey__V1__GetInstanceMetadataResponse **out, struct error *err);
int templates__update_metadata(struct host *host, const Covey__Internal__V1__UpdateMetadataRequest *request, struct error *err);
int templates__list(struct host *host, const InstanceSpec *spec, struct arena *arena, Covey__V1__ListInstanceTemplatesResponse **out, struct error *err);
int templates__read(struct host *host, const Covey__Internal__V1__TemplateRequest *request, struct arena *arena, ProtobufCBinaryData *out, struct error *err);
int templates__write(struct host *host, const Covey__Internal__V1__TemplateRequest *request, struct error *err);
int templates__remove(struct host *host, const Covey__Internal__V1__TemplateRequest *request, struct error *err);

/* ---- exec.c, console.c, stream.c ---- */
int exec__handle(struct rpc_call *call, const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err, void *host);
int console__handle(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response, struct error *err, void *ud);
int exec__connect(struct rpc_call *call, const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err, void *host);
int exec__cancel(struct host *host, const char *operation, struct error *err);
void exec__tick(struct host *host); /* about every second, on the watcher thread: forgets old results and silent connections */
void exec__stop_all(struct host *host);

/* ---- transfer.c ---- */
int transfer__fetch(struct host *host, const InstanceSpec *spec, struct rpc_call *call, struct error *err);
int transfer__pull(struct host *host, const Covey__Internal__V1__PullInstanceRequest *request, struct rpc_call *call, struct error *err);
int transfer__fetch_volume(struct host *host, const Covey__Internal__V1__VolumeSpec *spec, struct rpc_call *call, struct error *err);
int transfer__pull_volume(struct host *host, const Covey__Internal__V1__PullVolumeRequest *request, struct rpc_call *call, struct error *err);

/* ---- logs.c ---- */
bool logs__known(const char *name); /* a name of a log file */
char *logs__folder(struct host *host, const InstanceSpec *spec); /* where they are; caller frees */
void logs__adopt(struct host *host, const InstanceSpec *spec);   /* of a stopped container: a folder that an older version named by it gets its name */
/* Names of the log files, sorted, in the arena. */
int logs__list(struct host *host, const InstanceSpec *spec, struct arena *arena, char ***names, size_t *count, struct error *err);
/* At most LOG_READ_BYTES from offset on; *size: of the whole file. NOT_FOUND for names that are no log files, too. */
int logs__read(struct host *host, const InstanceSpec *spec, const char *name, int64_t offset, struct arena *arena, ProtobufCBinaryData *data, int64_t *size,
               struct error *err);
int logs__delete(struct host *host, const InstanceSpec *spec, const char *name, struct error *err);

/* ---- service.c ---- */
void service__tell(struct host *host, const struct status_event *event); /* watcher thread */
void service__end_watches(struct host *host);

#endif
