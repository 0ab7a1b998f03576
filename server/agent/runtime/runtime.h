/* The interface of runtimes: the operations that differ between types of instances. Busy marks, statuses, exit reasons,
 * logs and the watcher are shared. `key` is the registry's key of an instance. Any thread; unless noted, an operation
 * may block, and the caller does not hold the registry lock. */
#ifndef COVEY_SERVER_AGENT_RUNTIME_RUNTIME_H
#define COVEY_SERVER_AGENT_RUNTIME_RUNTIME_H

#include "server/agent/system/specs.h"
#include "server/model/instances/limit_groups.h"
#include <jansson.h>
#include <sys/types.h>

/* In the run-time directory: the result of `describe_limits` that the running instance has. */
#define RUNTIME_LIMITS_FILE "limits.json"

struct device_view;
struct metrics;
struct mounts;
struct runtime_capture;
struct runtime_live_move;
struct runtime_saving;
struct runtime_virtualization;

struct runtime_status {
    enum { RUNTIME_STOPPED, RUNTIME_RUNNING, RUNTIME_FROZEN, RUNTIME_CHANGING } state;
    int64_t pid; /* the process to watch; 0 unless the instance is running or frozen */
};

struct runtime_start;

/* A start that continues a virtual machine instead of booting it. */
struct runtime_arrival {
    const json_t *layout; /* from runtime_live_move.describe, or from a saved state */
    bool trusted;         /* it comes from a member. Otherwise it cannot override the raw.* keys. */
    const char *move;     /* the ID of a live move, whose end attaches the devices outside QEMU; else NULL */
    /* Called when QEMU has its devices and waits for the state. An error fails the start. */
    int (*load)(const struct runtime_start *start, void *ud, struct error *err);
    void *ud;
};

/* One start. The caller sets the first five fields, and frees `config` after a failure too. */
struct runtime_start {
    struct device_view *view;     /* the host, specification and arena; receives the parts and the volatile keys */
    const char *directory, *logs; /* the run-time directory and the log directory */
    const char *volume;           /* the directory of the root volume */
    const struct runtime_arrival *arrival; /* NULL for a boot */
    struct buf config;                     /* from `configure` to `start` */
    void *state;                           /* likewise; in the view's arena */
    int64_t pid;                           /* the process to watch; 0 or less if it has already exited */
    bool may_run;                          /* the start has failed, but the instance may be running */
};

struct runtime_shutdown {
    int64_t pid;  /* the watched process of the run that received the request, or 0 */
    bool ignored; /* the guest cannot handle the request yet */
};

/* Zeroed while there is none. */
struct runtime_pause {
    int guard; /* the process that ends the pause if the daemon dies */
    int lease;
};

/* Adds the parts of one device to the view. */
struct runtime_device {
    const char *type;
    int (*describe)(struct device_view *view, const struct device *device, struct error *err);
};

struct runtime {
    const char *type;  /* as in InstanceSpec.type */
    bool watches_init; /* the watched process is the guest's init, so its namespaces are the guest's */
    const struct runtime_device *devices; /* ends with a NULL type */

    /* Abilities (abilities.h). Each is NULL if the runtime lacks it. Ask for these instead of the type. */
    const struct runtime_virtualization *virtualization;
    const struct runtime_saving *saving;
    const struct runtime_live_move *live_move;

    /* At the daemon's start: removes what stopped instances have left. May be NULL. */
    void (*clean)(const struct host *host);
    /* Returns the runtime's version, or NULL with an error. The caller frees it and releases *features. */
    char *(*version)(struct host *host, json_t **features, struct error *err);
    /* Checks that this host can apply the configuration. */
    int (*validate)(struct host *host, const InstanceSpec *spec, struct error *err);
    /* Checks the value of the key that holds the runtime's own configuration syntax. Accepts NULL. Only the default
     * runtime has this. */
    int (*validate_raw)(struct host *host, const char *text, struct error *err);

    /* The steps of a start. If `prepare_root` sets *progress, the caller frees it and tries again later. */
    int (*prepare_root)(struct host *host, const InstanceSpec *spec, char **progress, struct error *err);
    int (*configure)(struct runtime_start *start, struct error *err);
    int (*start)(struct runtime_start *start, struct error *err);

    /* Requests a clean stop and does not wait for it. If `pid` is not 0, only that run receives the request. */
    int (*shutdown)(struct host *host, const char *key, int64_t pid, struct runtime_shutdown *out, struct error *err);
    /* Returns when the instance has stopped. */
    int (*kill)(struct host *host, const char *key, struct error *err);
    int (*freeze)(struct host *host, const char *key, struct error *err);
    int (*thaw)(struct host *host, const char *key, struct error *err);
    /* A freeze for a copy. If the daemon dies, it ends, provided that QUIESCE_MARKER contains `owner`. After a success,
     * call `end_pause`, which returns whether it has thawed the instance. Both are NULL if `capture` has that job. */
    int (*pause)(struct host *host, const char *key, const char *owner, struct runtime_pause *out, struct error *err);
    bool (*end_pause)(struct runtime_pause *pause, bool thaws);
    /* NULL unless guests have file systems of their own, on disks that can be copied while they run (capture.h). */
    const struct runtime_capture *capture;

    /* Fills one element of `out` for each key of the array. */
    int (*list)(struct host *host, json_t *keys, struct runtime_status *out, struct error *err);
    /* After the process `pid` has exited: waits until the instance has stopped or runs again. */
    int (*probe)(struct host *host, const char *key, int64_t pid, struct runtime_status *out, struct error *err);
    /* Returns an object with "pid", "processes", "cpu", "memory", "memory_peak", "swap", "swap_peak" and "network". */
    int (*state)(struct host *host, const char *key, json_t **out, struct error *err);
    /* Adds the resource usage of a running instance; some samples are missing if it stops meanwhile. A scrape calls
     * this for every instance, so it must not wait for the guest. */
    void (*metrics)(struct host *host, const InstanceStatus *instance, const struct mounts *mounts, struct arena *arena,
                    struct metrics *out);

    /* The cgroups of the instance with this watched process. These three only read /proc and /sys, and may be called
     * with the registry lock. `find_cgroup` returns a directory that the caller frees, or NULL. `list_cgroups` returns
     * an object for the other two. `cgroups_remain` reports that the instance's supervisor did not see it stop. */
    char *(*find_cgroup)(int64_t pid, const char *controller, bool *v2);
    json_t *(*list_cgroups)(int64_t pid);
    bool (*cgroups_remain)(const json_t *cgroups);
    void (*remove_cgroups)(const json_t *cgroups);

    /* Returns the limits of this configuration in the form that `set_limits` takes, or NULL with an error. */
    json_t *(*describe_limits)(const struct host *host, const InstanceSpec *spec, struct error *err);
    /* Returns the limits `present`, which may be NULL, with this group's values from `wanted`. */
    json_t *(*merge_limits)(const json_t *present, const json_t *wanted, enum limit_group group);
    /* Fails if `set_limits` is certain to refuse these values. Changes nothing, and needs no busy mark. May be NULL. */
    int (*check_limits)(struct host *host, const char *key, json_t *values, struct error *err);

    /* Changes to a running instance. `values` is borrowed. A runtime has `set_mount` and `start_proxy` if its devices
     * have such parts. */
    int (*set_limits)(struct host *host, const char *key, json_t *values, struct error *err);
    int (*set_mount)(struct host *host, const char *key, const json_t *part, bool attach, struct error *err);
    int (*start_proxy)(struct host *host, const char *key, const json_t *part, const char *lock, const char *log,
                       struct error *err);
    int (*set_guest_socket)(struct host *host, const char *key, int64_t init_pid, const InstanceSpec *spec,
                            struct error *err);

    /* Commands and consoles. `spawn_exec` starts a process with three streams and a control socket, and returns an
     * errno value. `describe_exec` adds the runtime's fields to the first JSON line for that process. */
    void (*describe_exec)(struct host *host, const char *key, const InstanceSpec *spec, json_t *request);
    int (*spawn_exec)(struct host *host, const int fds[4], pid_t *pid);
    /* Returns a new connection to the guest's SPICE server, which the caller closes. NULL if guests have no screen. */
    int (*connect_screen)(struct host *host, const char *key, int *fd, struct error *err);
    /* Opens the guest's root directory with O_PATH, or returns -1. */
    int (*open_root)(int64_t pid);
    /* Replaces `open_root` if only the running guest can access its files. Returns the path of a program whose command
     * `serve-files` takes the run-time directory as the root, or NULL with an error. The caller frees it. */
    char *(*find_file_relay)(struct error *err);
};

/* Returns the runtime of this type, or NULL with an error. An empty type means "container". */
const struct runtime *runtime_find(const struct host *host, const char *type, struct error *err);
/* The runtime of containers, which every host has. */
const struct runtime *runtime_default(const struct host *host);
/* Returns the cgroup of a running instance in a controller's hierarchy, or NULL. The caller frees it. */
char *runtime_cgroup(const struct host *host, const InstanceStatus *instance, const char *controller, bool *v2);

/* Returns an instance's run-time directory or, if `key` is NULL, the parent of all. The caller frees it. */
char *runtime_directory(const struct host *host, const char *key);
/* Returns the path of a file in an instance's run-time directory. The caller frees it. */
char *runtime_file(const struct host *host, const char *key, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

#endif
