/* The companions of a snapshot: snapshots of other objects that were taken at the same instant, as those of an
 * instance's custom volumes. Otherwise they are ordinary snapshots. They get the same creation time and expiry, and are
 * deleted and restored together unless a request says otherwise. A copy of a snapshot has the companions of its
 * original, or those of the copied volumes. On the leader. */
#ifndef COVEY_SERVER_SNAPSHOTS_COMPANIONS_H
#define COVEY_SERVER_SNAPSHOTS_COMPANIONS_H

#include "snapshots.h"

/* The other snapshots that a companion belongs to. */
struct companion_sharers {
    bool exist;
    int64_t expires_ns; /* of the last one; 0: never */
};

struct snapshot_companions {
    const struct snapshot_owner *owner;
    struct snapshot_target *items; /* complete, in the arena of the snapshot */
    size_t count;
    const char *missing;  /* the name of an object whose companion is gone, or NULL */
    const char *left_out; /* for a new snapshot: the volumes that get no companion, with the reasons, or NULL */
    /* Inside a transaction: looks for snapshots other than `of`. Set if there are items. */
    int (*find_sharers)(struct sql *sql, const struct snapshot_target *of, const struct snapshot_target *companion,
                        struct companion_sharers *out, struct error *err);
};

/* The later of two expiry times. */
int64_t snapshot_later_expiry(int64_t first_ns, int64_t second_ns);

/* Inside a transaction: calls the owner's hook, if it has one. */
int snapshot_companions_find(const struct snapshot_owner *owner, struct sql *sql, const struct snapshot_target *target,
                             const char *operation, struct snapshot_companions *out, struct error *err);
/* Inside the write that inserts the snapshot `of`: inserts the row of a companion, and sets *out to it. */
int snapshot_companion_insert(const struct snapshot_owner *owner, struct sql *sql,
                              const struct snapshot_request *request, const struct snapshot_target *of,
                              const char *operation, struct snapshot_row *out, struct error *err);

/* Adds a claim on each of their objects. */
void snapshot_companions_add_claims(const struct snapshot_companions *companions, struct job_request *request,
                                    struct arena *arena);
/* Whether a second search has found the companions of the same objects. */
bool snapshot_companions_match(const struct snapshot_companions *first, const struct snapshot_companions *second);

#endif
