/* Custom volumes on their way, with their snapshots, in an operation: to another pool or member, or as copies. Each run
 * makes new volumes, which volume_copies names (copies.h); the transaction that lets them count ends that. So whoever
 * dies at any moment, the rows name whole volumes, and what is half made is removed. */
#ifndef COVEY_SERVER_VOLUMES_TRANSFER_H
#define COVEY_SERVER_VOLUMES_TRANSFER_H

#include "admission.h"

struct volume_transfer_part {
    Covey__Internal__V1__VolumeSpec *source, *target;
    const struct volume_snapshot *snapshot; /* what `source` is; NULL: the volume itself */
};

struct volume_transfer {
    struct op *op;
    const Covey__Internal__V1__VolumeTask *task;
    uint64_t from;
    const char *address;   /* of that member */
    struct volume *source; /* as the run has found it; NULL: on another server */
    bool block;            /* it is a disk */
    bool unmapped;         /* of a volume from another server: its files keep their IDs */
    int64_t *stale;        /* rows of the refreshed volume's snapshots that go */
    size_t stale_count;
    int64_t size;                       /* that the volume may take where it is to be; set by the plan */
    int64_t disk_bytes;                 /* of a disk that is larger than its settings say: they follow; 0 = it is not */
    struct volume_transfer_part *parts; /* the volume itself is the last */
    size_t count;
    bool done;   /* by an earlier run */
    int64_t row; /* of the volume that has come into being or changed; 0 = unknown */
};

/* ---- inside of transactions ---- */
/* With the operation's row: until volume_transfer_end() there is something to do. */
int volume_transfer_mark(struct sql *sql, const char *operation, int64_t pool, uint64_t member, struct error *err);
/* What this run copies; `snapshot` NULL: the volume. */
int volume_transfer_add(struct sql *sql, struct volume_transfer *transfer, const struct volume_snapshot *snapshot,
                        struct error *err);
/* Adds those of the source's `snapshots` that the target lacks, after their admission. Snapshots of a refreshed volume
 * stay if the source has one of the same name and creation time, which are compared in units of `resolution_ns`; a
 * source snapshot without a creation time is always copied. */
int volume_transfer_add_snapshots(struct sql *sql, struct volume_transfer *transfer,
                                  const struct volume_snapshot *snapshots, size_t count, int64_t resolution_ns,
                                  struct error *err);
/* Admits the new or refreshed volume that the task describes. The caller fills in the other fields of `admission`. */
int volume_task_admit(struct sql *sql, const Covey__Internal__V1__VolumeTask *task, bool block,
                      struct volume_admission admission, struct arena *arena, struct error *err);
/* The new volumes are named by rows from now on. ABORTED when they were given up meanwhile. */
int volume_transfer_end(struct sql *sql, const struct volume_transfer *transfer, struct error *err);
/* The last step of that transaction: watchers hear of `row`. */
int volume_transfer_tell(struct sql *sql, const struct volume_transfer *transfer, const char *action,
                         struct error *err);

/* transfer_store.c, for op_write(): the new volumes are the task's. `ud`: the transfer. */
int volume_transfer_store(struct sql *sql, void *ud, struct buf *result, struct error *err);

/* ---- the run, on a worker of the leader ---- */
/* First of all: sets `done` if an earlier run has succeeded, and returns its error if it has failed. */
int volume_transfer_resume(struct volume_transfer *transfer, struct error *err);
/* Loads the source and has `plan` add what is to be copied; with `done` set nothing is left to do. */
int volume_transfer_begin(struct volume_transfer *transfer,
                          int (*plan)(struct sql *sql, struct volume_transfer *transfer, struct error *err),
                          struct error *err);
int volume_transfer_run(const struct volume_transfer *transfer, struct error *err);
/* After a success: `row` has its name on the host, and what is not needed any more goes. */
void volume_transfer_close(const struct volume_transfer *transfer);
/* After a failure: what was made goes. */
void volume_transfer_give_up(const struct volume_transfer *transfer, const struct error *failure);

#endif
