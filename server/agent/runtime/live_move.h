/* The ability to move a running guest to another host or pool. server/agent/transfer/machine_move.h has the steps, and
 * docs/design/live-moves.md the design. A disk is a JSON object of `list_disks`. Any thread; the operations block.
 */
#ifndef COVEY_SERVER_AGENT_RUNTIME_LIVE_MOVE_H
#define COVEY_SERVER_AGENT_RUNTIME_LIVE_MOVE_H

#include "abilities.h"

struct guest_memory;
struct part_owner;

struct guest_pause {
    bool paused;
    int64_t paused_ms; /* for how long */
};

struct mirror_progress {
    size_t count, in_sync, ended;
    int64_t copied_bytes;
};

enum { HOST_DISK_PIECE_BYTES = 16 << 20 };
struct host_disk_piece {
    int64_t disk_size;
    char sha256[65];
};

struct state_progress {
    enum { STATE_IDLE, STATE_FLOWING, STATE_HALTED, STATE_COMPLETE } step; /* halted: paused before the last part */
    int64_t sent, left, total;                                             /* bytes */
    int64_t passes, throttle_percent;
};

struct runtime_live_move {
    const char *(*find_obstacle)(const InstanceSpec *spec, enum mobility use, struct arena *arena);
    /* Returns the layout, which the caller releases. FAILED_PRECONDITION if a device prevents the move. */
    int (*describe)(const struct host *host, const char *key, json_t **layout, struct error *err);
    /* FAILED_PRECONDITION if this host cannot provide the layout's hardware. Changes nothing. */
    int (*check_host)(const json_t *layout, struct arena *arena, struct error *err);

    /* Fails with UNAVAILABLE or CAUSE_NOBODY_THERE if the guest's process has exited. A `timeout_ms` of 0 is the
     * default. `out` may be NULL. */
    int (*probe)(const struct part_owner *machine, int64_t timeout_ms, struct guest_pause *out, struct error *err);
    /* Replaces the error with `failure` and the last lines that the process has printed into this log directory. */
    void (*explain_exit)(const char *logs, const char *failure, struct error *err);
    /* Waits until a stream or a mirror changes its status, but at most `ms`. *seen starts at 0, and counts the changes
     * that the caller knows of. The first call may return at once. */
    void (*wait)(const struct part_owner *machine, int64_t *seen, int64_t ms);
    int (*pause)(const struct part_owner *machine, struct error *err);
    /* With `paused`, the guest only becomes an ordinary frozen instance again. */
    int (*resume)(const struct host *host, const char *key, bool paused, struct error *err);

    /* Returns the disks that a move copies, in an array that the caller releases. Each has a "name" that is the same
     * on every member, and the "directory" of its volume; those in the root volume have "root". */
    json_t *(*list_disks)(const struct part_owner *machine);
    /* Opens the disk's file in its "directory". The caller closes *fd. */
    int (*open_disk)(const json_t *disk, bool writable, int *fd, struct error *err);
    /* Writes the disks, and the files with the state of devices, to stable storage. */
    int (*flush_disks)(const json_t *disks, struct error *err);
    int (*flush_devices)(const struct part_owner *machine, struct error *err);
    /* The size that the guest sees. The file may be larger. */
    int (*measure_disk)(const struct part_owner *machine, const json_t *disk, int64_t *size, struct error *err);

    /* Passes the further writes to a disk to the NBD server at the other end of a borrowed socket. */
    int (*start_mirror)(const struct part_owner *machine, const json_t *disk, int socket, struct error *err);
    /* Fails if a mirror has failed. */
    int (*look_at_mirrors)(const struct part_owner *machine, struct mirror_progress *out, struct error *err);
    /* For a paused guest: ends the mirrors, and fails unless they have passed on every write. */
    int (*finish_mirrors)(const struct part_owner *machine, struct error *err);

    /* The read-only disks that are files or devices of the host, each with "device" and "source". The caller releases
     * the array. The piece that begins at `offset` is shorter or empty at the disk's end. */
    json_t *(*list_host_disks)(const struct part_owner *machine);
    int (*digest_host_disk)(const struct part_owner *machine, const char *device, int64_t offset,
                            struct host_disk_piece *out, struct error *err);

    /* The state travels through borrowed sockets. The guest runs until the rest can be sent within the allowed pause,
     * and the stream then waits for `finish_state`. `look_at_state` fails if the stream has failed. */
    int (*allow_pause)(const struct part_owner *machine, int64_t pause_ms, struct error *err);
    int (*send_state)(const struct part_owner *machine, int socket, struct error *err);
    int (*look_at_state)(const struct part_owner *machine, struct state_progress *out, struct error *err);
    int (*finish_state)(const struct part_owner *machine, struct error *err);
    /* Sending the state allocates the guest's unused memory. Call `track_memory` before that. `trim_memory` then frees
     * a little of it without pausing the guest, and returns whether it should be called again at once. One thread at
     * a time. */
    struct guest_memory *(*track_memory)(const struct part_owner *machine);
    bool (*trim_memory)(struct guest_memory *memory);
    void (*close_memory)(struct guest_memory *memory);
    /* For a guest that was started with a layout. Its process exits if the load fails. */
    int (*receive_state)(const struct part_owner *machine, int socket, struct error *err);

    /* Another pool, for a paused guest whose `disks` have complete copies in the root volume `volume`. The first copies
     * the state of devices there, and the second makes the guest use that volume and resumes it. `pivot` can be
     * repeated, and kills a guest that cannot leave its former volume. */
    int (*prepare_pivot)(const struct part_owner *machine, const json_t *disks, const char *volume, struct error *err);
    int (*pivot)(const struct part_owner *machine, const char *volume, bool paused, struct error *err);

    /* On the source: ends all copying, and resumes the guest. With `has_sent_state`, also frees the memory that
     * `send_state` has allocated, which pauses the guest for moments. */
    int (*abandon)(const struct part_owner *machine, bool paused, bool has_sent_state, struct error *err);
};

#endif
