/* The operations that give a custom volume its content: copy, refresh, move, migration and import. They differ only in
 * a few steps; this file has the rest, on top of server/services/transfer.
 *
 * An operation is unfinished for as long as volume_copies has a record of it. The transaction that stores the result
 * deletes the last one. */
#ifndef COVEY_SERVER_VOLUMES_TASK_H
#define COVEY_SERVER_VOLUMES_TASK_H

#include "admission.h"
#include "server/services/transfer/transfer.h"

enum { VOLUME_UNLIMITED = -1 };

struct volume_task {
    struct transfer transfer;
    struct arena *arena;
    const struct volume_task_steps *steps;
    void *ud;
    const Covey__Internal__V1__VolumeTask *request;
    struct volume *source;    /* NULL if it is outside this cluster */
    struct volume *refreshed; /* NULL unless an existing volume gets the content */
    const char *content;      /* the name of the content type */
    bool from_backup;
    bool rows_only; /* set by `plan` if no data has to move */
    bool done;      /* by an earlier run */
    /* The size of a volume that must be larger than its configuration says, VOLUME_UNLIMITED, or 0. */
    int64_t disk_bytes;
    int64_t row;          /* of the volume that was created or changed */
    const char *left_out; /* the note about schedules that the project forbids, or NULL */
};

struct volume_task_steps {
    /* Optional: sets task->request, if the operation has not stored it in that form. `ud` is the task. */
    db_read_fn load;
    /* Optional: sets the transfer's source, if that is outside this cluster. */
    int (*open)(struct volume_task *task, struct error *err);
    /* Adds the snapshots to the transfer, which has its destination and its source. */
    int (*plan)(struct sql *sql, struct volume_task *task, struct error *err);
    /* Stores the result. The new volumes have been claimed. */
    int (*store)(struct sql *sql, struct volume_task *task, struct error *err);
    const char *store_step;
    const char *crash_point; /* optional: between the data and `store` */
    bool moves;              /* the source goes away, so no running instance may use it */
};

/* The run of the operation. The caller sets `steps`, and those of `request`, `ud`, `content` and `from_backup` that it
 * knows. After a failure, everything that the operation has created is removed. */
int volume_task_run(struct op *op, struct volume_task *task, struct error *err);

/* Steps of that run, for an operation that has several volumes (new_volumes.h). These two block. */
/* After the transfer: a disk from outside this cluster may not have the size that its configuration states. */
int volume_task_measure_disk(struct volume_task *task, struct error *err);
/* After the result is stored: describes and links the volume, and removes what it has replaced. */
void volume_task_finish(const struct volume_task *task);

/* ---- inside transactions ---- */

/* Loads `source` and `refreshed`, and sets the transfer's destination, and its source in this cluster. */
int volume_task_set_endpoints(struct sql *sql, struct volume_task *task, struct error *err);
/* The `plan` step of a copy or refresh within this cluster (copy.c). */
int volume_task_plan_copy(struct sql *sql, struct volume_task *task, struct error *err);
/* With the operation's row: records that it is unfinished. */
int volume_task_mark(struct sql *sql, const char *operation, const Covey__Internal__V1__VolumeTask *request,
                     struct error *err);
/* Describes a snapshot for transfer_add_snapshot(). `volume` is its volume in this cluster, or NULL. */
struct transfer_part volume_task_snapshot(const struct volume_snapshot *snapshot,
                                          const Covey__Internal__V1__VolumeSpec *volume, struct arena *arena);
/* Adds the source's snapshots that match the filter. */
int volume_task_add_snapshots(struct sql *sql, struct transfer *transfer, const struct volume_snapshot_filter *filter,
                              struct error *err);
/* Removes the snapshots that a refreshed volume already has from the transfer, and admits the others. */
int volume_task_admit_snapshots(struct sql *sql, struct volume_task *task, struct error *err);
/* For a move (move.c): the rows of the volume and its snapshots name the claimed copies, and the former ones are marked
 * for removal. */
int volume_switch_content(struct sql *sql, const struct volume *volume, const struct transfer *transfer,
                          struct error *err);

/* ---- task_store.c, inside transactions ---- */

/* Admits the new or refreshed volume that the request describes. The caller fills in the rest of `admission`. */
int volume_task_admit(struct sql *sql, const Covey__Internal__V1__VolumeTask *request, const char *content,
                      struct volume_admission admission, struct arena *arena, struct error *err);
/* For a refresh that names no member: sets *member to the one that has the volume `named`, if any has. Of several such
 * volumes, only one may be a copy of `source`, which is NULL on another server. */
int volume_task_find_refreshed(struct sql *sql, const struct volume_filter *named, const struct volume *source,
                               uint64_t *member, struct arena *arena, struct error *err);
/* Refuses to refresh a volume that is not a copy of its source. That is `source` in this cluster, and otherwise the
 * sender of `transfer`. Does nothing for a new volume. */
int volume_task_guard(struct sql *sql, const Covey__Internal__V1__VolumeTask *request, const struct volume *source,
                      const struct transfer *transfer, struct arena *arena, struct error *err);
/* For `plan`: a refreshed volume grows to the size in its source's configuration, if the project allows that. */
int volume_task_follow_size(struct sql *sql, struct volume_task *task, const struct settings *source,
                            struct error *err);
/* The `store` step that inserts or refreshes the volume, with its snapshots. */
int volume_task_store(struct sql *sql, struct volume_task *task, struct error *err);
/* Emits a lifecycle event for the volume `row`, and makes it the task's result. */
int volume_task_emit(struct sql *sql, struct volume_task *task, int64_t row, const char *action, struct error *err);

#endif
