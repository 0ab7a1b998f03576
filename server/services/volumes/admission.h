/* The one check that every way of creating or changing a custom volume passes: creation, update, snapshot, restore,
 * rename, copy, refresh, move, import and migration. Operations pass it with the request, before any data is copied,
 * and again in the transaction that stores the result. */
#ifndef COVEY_SERVER_VOLUMES_ADMISSION_H
#define COVEY_SERVER_VOLUMES_ADMISSION_H

#include "volumes.h"

struct volume_admission {
    /* What the volume is to be: pool_id, project_id, member, name, description, block and config are used. */
    const struct volume *next;
    const struct volume *current;     /* as it is stored; NULL for a new volume */
    const struct settings *inherited; /* stored values that a new volume takes over, as of a copy's source; or NULL */
    const struct volume_snapshot *snapshots; /* those that the request adds to the project */
    size_t snapshot_count;
    const char *project;         /* the one that the request names, which may use the volumes of another; or NULL */
    const struct caller *caller; /* NULL in an operation: the caller was admitted with the request */
    bool targeted;               /* the caller chose the member */
    bool external;               /* the files come from a backup, another server or another project */
    bool source_unmapped;        /* the files come from an unmapped volume of another project */
    bool is_empty;               /* the request creates the volume without a source */
    bool strict;                 /* call_is_strict(): a new size that would have no effect is refused */
    bool is_copy_in_pool;        /* within one project, so that the size has the same effect as before */
    bool from_backup;            /* an administrator may import what earlier versions accepted */
};

/* Inside a transaction, before the volume's rows are written. Checks, in this order: sizes and counts, validity, the
 * project's restrictions, protected keys, quotas. Values that the request does not change are not checked. */
int volume_admit(struct sql *sql, const struct volume_admission *admission, struct error *err);

/* Inside a transaction: returns the refusal that the volume's stored values would get today. */
int volume_audit(struct sql *sql, const struct volume *volume, struct arena *arena, struct error *err);
/* Whether a volume may have changed since the last call. *waived: an import was admitted despite a refusal. */
bool volume_take_changes(bool *waived);
/* For changes that need no admission. */
void volume_note_change(void);

/* The first step of volume_admit(), for handlers to call before they convert a request or start a transaction. */
int volume_admit_counts(size_t config_keys, size_t snapshots, struct error *err);

/* The member for a new volume whose request names none: the one that was asked, unless the caller's project is
 * restricted to cluster groups without it. Not inside a transaction. */
int volume_default_member(struct rpc_call *call, const char *project, uint64_t *member, struct error *err);

#endif
