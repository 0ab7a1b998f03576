/* The volumes, networks, ACLs and profiles that the snapshots of instances refer to. Each is a row of
 * instances_snapshots_references with the object's ID, so a rename changes no snapshot, and a namesake never replaces a
 * deleted object. instances/read/snapshot_references.h writes and reads the rows; this file has what lower layers need.
 * Functions with `sql` run inside a write. */
#ifndef COVEY_SERVER_SNAPSHOTS_REFERENCES_H
#define COVEY_SERVER_SNAPSHOTS_REFERENCES_H

#include "server/core/base/settings.h"

/* The numbers are stored. */
enum reference_kind { REFERENCE_VOLUME, REFERENCE_NETWORK, REFERENCE_ACL, REFERENCE_PROFILE };
/* The column that has the ID of such an object. */
const char *reference_column(enum reference_kind kind);

/* Call this after copying the record of one snapshot to another. */
int references_copy(struct sql *sql, int64_t from, int64_t to, struct error *err);
/* The instance's snapshots refer to the volume `to` instead of `from`. With 0, that volume is gone for them. */
int references_map_volume(struct sql *sql, int64_t instance, int64_t from, int64_t to, struct error *err);
/* In any transaction: a sentence about the volumes that only the instance's snapshots attach, and that `subject`
 * therefore lacks. *out is NULL if there are none. */
int references_describe_detached(struct sql *sql, int64_t instance, const char *subject, struct arena *arena,
                                 const char **out, struct error *err);

/* Reports that a rename changes what is stored of an instance, which has no lifecycle event for that. */
void references_note_change(int64_t instance);
/* The same for each instance with a snapshot that refers to the renamed object. */
int references_note_rename(struct sql *sql, enum reference_kind kind, int64_t id, struct error *err);
/* At startup: sets the receiver of those reports. It is called inside writes, and must not block. */
void references_set_observer(void (*observer)(int64_t instance));

#endif
