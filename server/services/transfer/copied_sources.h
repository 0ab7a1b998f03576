/* A copy that fails keeps nothing, so its source must not be deleted before it has succeeded. A job cannot ensure that:
 * under a new leader, the deletion might claim the source first. The table copied_sources therefore names the source
 * for as long as the operation exists. Thread: any. */
#ifndef COVEY_SERVER_SERVICES_TRANSFER_COPIED_SOURCES_H
#define COVEY_SERVER_SERVICES_TRANSFER_COPIED_SOURCES_H

#include "server/core/base/daemon.h"
#include "server/core/operations/job_kinds.h"

struct copied_source {
    enum job_object type;
    int64_t id;       /* of the instance or custom volume */
    int64_t snapshot; /* one of its snapshots, or 0 */
};

/* ---- inside a transaction ---- */

/* Records that the operation reads the source under a claim of this kind. `with_snapshots` includes those that the
 * object has now. */
int copied_source_add(struct sql *sql, const char *operation, enum job_kind kind, struct copied_source source,
                      bool with_snapshots, struct error *err);
/* Records that the operation also reads a custom volume, for the disk `device` of the instance that it fills. */
int copied_source_add_volume(struct sql *sql, const char *operation, const char *device, struct copied_source source,
                             bool with_snapshots, struct error *err);
struct copied_volume {
    const char *device;
    struct copied_source source; /* its ID is 0 if it was deleted by force */
};
int copied_source_list_volumes(struct sql *sql, const char *operation, struct arena *arena, struct copied_volume **out,
                               size_t *count, struct error *err);
/* Finds what the operation reads. The ID is 0 if it has no record. */
int copied_source_find(struct sql *sql, const char *operation, struct copied_source *out, struct error *err);
/* Whether a copy that a new leader would resume reads snapshots of the instance, and so needs its rows. */
int copied_source_is_needed(struct sql *sql, int64_t instance, bool *is_needed, struct error *err);
/* Whether the instance itself is being published, or sent to another server. */
int copied_source_is_exported(struct sql *sql, int64_t instance, bool *is_exported, struct error *err);
/* For the write that begins a deletion: fails with CAUSE_BUSY while an operation reads the source. The error names that
 * operation if `caller`, which may be NULL, can see it. */
int copied_source_check_unread(struct sql *sql, struct copied_source source, const struct caller *caller,
                               struct error *err);

/* ---- outside transactions ---- */

/* Before that write: waits for the copies as long as a user waits for a job. Also fails if one of them fails, because
 * the caller cannot have known that. */
int copied_source_await_unread(struct copied_source source, const struct caller *caller, struct error *err);

#endif
