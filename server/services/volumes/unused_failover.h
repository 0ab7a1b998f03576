/* The proof that an instance has neither run nor been changed since its failover. server/ha/replicas needs it to try
 * the next replica, and to give the instance its host's newer data back. Every start and every change of content
 * passes these functions, and any doubt deletes the record. See docs/design/failover.md. On the leader. */
#ifndef COVEY_SERVER_VOLUMES_UNUSED_FAILOVER_H
#define COVEY_SERVER_VOLUMES_UNUSED_FAILOVER_H

#include "server/core/base/daemon.h"

struct unused_volume {
    int64_t id, lost; /* the rows of a volume and of its `-lost` copy */
};

struct unused_failover {
    int64_t instance;    /* 0 if there is no record */
    int64_t lost;        /* the row of its `-lost` copy */
    uint64_t member;     /* that has failed */
    const char *lineage; /* of the replica that the instance has now */
    bool is_lossless;
    bool may_return;  /* the instance takes the copy back when that member returns */
    bool is_starting; /* no host has confirmed that the last start has failed, so this proves nothing */
    struct unused_volume *volumes;
    size_t volume_count;
    uint64_t *failed; /* the members that it has left after a failed start */
    size_t failed_count;
};

/* ---- inside a transaction ---- */

int unused_failover_load(struct sql *sql, int64_t instance, struct arena *arena, struct unused_failover *out,
                         struct error *err);
/* Replaces the instance's record. Does nothing until all members have the tables. */
int unused_failover_store(struct sql *sql, const struct unused_failover *record, struct error *err);
/* Deletes the record that names this instance, also as the `-lost` copy. */
int unused_failover_delete(struct sql *sql, int64_t instance, struct error *err);
/* Sets *instance to the one whose record names this instance or its `-lost` copy, or to 0. */
int unused_failover_find(struct sql *sql, int64_t named, int64_t *instance, struct error *err);
/* The same for a custom volume. Ignores the instance with the UUID `except`, unless that is NULL. */
int unused_failover_find_volume(struct sql *sql, int64_t volume, const char *except, int64_t *instance,
                                struct error *err);

/* ---- these block, and write only if the instance has a record ---- */

/* Before a start is sent to a host. Sets *is_recorded if the record needs the result of that start. */
int unused_failover_begin_start(int64_t instance, bool *is_recorded, struct error *err);
/* After the host has refused that start, and has reported the instance as stopped. */
int unused_failover_confirm_failure(int64_t instance, struct error *err);
/* For a change that content_change.h does not record. */
int unused_failover_note_change(int64_t instance, struct error *err);

#endif
