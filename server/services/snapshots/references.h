/* The snapshot of an instance records volumes, networks, ACLs and profiles by name. A rename updates those records, so
 * that a restore finds the same object, and never another one that has taken the name. Records that
 * exceed the write of the rename get a pending rename instead, which readers apply until the sweep has stored it. */
#ifndef COVEY_SERVER_SNAPSHOTS_REFERENCES_H
#define COVEY_SERVER_SNAPSHOTS_REFERENCES_H

#include "covey/v1/instance.pb-c.h"
#include "server/core/base/settings.h"

/* The numbers are stored. */
enum reference_kind { REFERENCE_VOLUME, REFERENCE_NETWORK, REFERENCE_ACL, REFERENCE_PROFILE };

/* The instance that a snapshot belongs to. */
struct reference_holder {
    int64_t instance, project_id;
    const char *project;
    uint64_t member;
};

struct reference_rename {
    enum reference_kind kind;
    const char *name, *new_name;
    const char *pool, *new_pool; /* of a volume */
    int64_t instance;            /* only its snapshots; 0 = those of all instances */
    /* Whether `name` means the renamed object for this holder, and not that of another project or member.
     * NULL = always. */
    int (*resolves)(struct sql *sql, const struct reference_holder *holder, const void *ud, bool *same,
                    struct error *err);
    const void *ud;
};

/* Inside the write, before the object's own row changes. */
int references_rename(struct sql *sql, const struct reference_rename *rename, struct error *err);

/* These three run inside a transaction. The second needs the first to be true. */
int references_are_pending(struct sql *sql, bool *pending, struct error *err);
int references_apply_pending(struct sql *sql, int64_t snapshot, Covey__V1__InstanceSnapshot *record,
                             struct arena *arena, struct error *err);
/* Call this after copying the record of one row to another. */
int references_copy_pending(struct sql *sql, int64_t from, int64_t to, struct error *err);
/* For the sweep: stores pending renames in some records. Blocks. */
int references_sweep(struct error *err);

/* Reports that a rename changes what is stored of an instance, which has no lifecycle event for that. */
void references_note_change(int64_t instance);
/* At startup: sets the receiver of those reports. It is called inside writes, and must not block. */
void references_set_observer(void (*observer)(int64_t instance));

#endif
