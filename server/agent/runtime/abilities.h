/* The abilities that only some runtimes have. Each is a table in struct runtime, which is NULL without the ability.
 * `key` is the registry's key of an instance, and `volume` a root volume's directory. A layout is a JSON object that
 * describes the guest's hardware. Any thread; unless noted, an operation may block. */
#ifndef COVEY_SERVER_AGENT_RUNTIME_ABILITIES_H
#define COVEY_SERVER_AGENT_RUNTIME_ABILITIES_H

#include "runtime.h"

struct device;
struct machine_model;
struct machine_support;
struct socket_query;
struct socket_states;

/* ---- the guest has its own kernel, and gets its devices as virtual hardware ---- */

struct runtime_virtualization {
    /* Cheap enough for every report to the leader. */
    void (*find_support)(struct machine_support *out);
    /* Returns the CPU and the versions of the hardware that this host can provide, and the stamp of `find_support`. */
    int (*describe_host)(struct arena *arena, struct machine_model *out, uint64_t *stamp, struct error *err);
    /* Whether a start finds the hardware for this device of type pci or gpu. */
    bool (*has_pci_device)(const struct device *device, struct arena *arena);
    /* Takes the value of vm.cpu.hidden_flags, or NULL. Does not block. */
    void (*hide_cpu_flags)(const char *flags);
    /* Updates the conditions about running guests. Never waits for a guest. One thread at a time. */
    void (*check_guests)(struct host *host);
    /* Asks the guest about its sockets, for a few seconds at most. Never sets `refuses`. */
    int (*read_sockets)(struct host *host, const char *key, const struct socket_query *query, struct socket_states *out,
                        struct error *err);
};

/* ---- the state of a running guest can be saved in its root volume, and a start can continue from there ---- */

enum mobility {
    MOBILITY_SAVE,     /* a stateful stop */
    MOBILITY_SNAPSHOT, /* the state is loaded after the other disks may have changed */
    MOBILITY_MOVE,
};

struct runtime_saving {
    /* Returns the reason why the configuration rules this out, or NULL. Pure. */
    const char *(*find_obstacle)(const InstanceSpec *spec, enum mobility use, struct arena *arena);
    /* Removes what the runtime itself has attached, and no state can contain. Call it just before `write`, and if
     * possible also before pausing the guest. */
    int (*prepare)(const struct host *host, const char *key, struct error *err);
    /* Writes and flushes the state of a guest, which stays paused. The state is not valid until `commit`. Returns the
     * volume in `arena`; call `discard` on it after a failure too, unless it is NULL. */
    int (*write)(struct host *host, const char *key, const char *run, struct arena *arena, const char **volume,
                 struct error *err);
    int (*commit)(const char *volume, struct error *err);
    int (*discard)(const char *volume, struct error *err);
    /* Lets the guest continue after `write`. With `paused`, it only becomes an ordinary frozen instance again. */
    int (*resume)(const struct host *host, const char *key, bool paused, struct error *err);
    /* Returns the record of valid state of this run, which the caller releases, or NULL. It has the "layout". */
    json_t *(*find)(const char *volume, const char *run);
    /* For struct runtime_arrival, with the record as `ud`: loads the state, discards it, and lets the guest run. */
    int (*load)(const struct runtime_start *start, void *ud, struct error *err);
};

/* Deletes any saved state in a volume, whichever runtime has written it. */
int runtime_discard_state(const struct host *host, const char *volume, struct error *err);

/* live_move.h has the third ability. */

#endif
