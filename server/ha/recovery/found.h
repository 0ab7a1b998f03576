/* Recovery of instances and custom volumes that outlive the database. Each has a description next to its data
 * (describe.c), so those that the database does not know, or expects elsewhere, can be found (find.c) and imported
 * (import.c). Runs on the leader. */
#ifndef COVEY_SERVER_RECOVERY_FOUND_H
#define COVEY_SERVER_RECOVERY_FOUND_H

#include "covey/internal/v1/recovery.rpc.h"
#include "server/services/backups/about.h"
#include "server/services/volumes/volumes.h"

/* ---- describe.c ---- */
void describe_bind(void);
void describe_tick(struct daemon *daemon, bool serves); /* on the controller's tick */

/* ---- leftovers.c ---- */
void leftovers_register(void);

/* ---- description.c ---- */
#define ABOUT_EPOCH "epoch" /* in ABOUT_OWN: that of the database that wrote it; missing before version 0.5 */

struct description {
    json_t *about;           /* NULL if no object has used the volume */
    const char *name, *uuid; /* of the object; in `about`. A custom volume has no UUID. */
    int64_t written_ns, created_ns, used_ns, epoch;
    bool is_lost_copy;
    const char *lineage;       /* of an instance or a replica (server/model/storage/lineage.h) */
    const char *root, *source; /* of a replica, otherwise NULL; see server/ha/replicas/send_description.h */
    int64_t taken_ns;          /* likewise */
};
/* The caller releases out->about. NOT_FOUND if the volume does not exist. Blocks. */
int description_fetch(uint64_t member, const Covey__Internal__V1__VolumeSpec *volume, struct arena *arena,
                      struct description *out, struct error *err);
/* The same, but a complete replica has a description too. */
int description_fetch_any(uint64_t member, const Covey__Internal__V1__VolumeSpec *volume, struct arena *arena,
                          struct description *out, struct error *err);
/* Whether that status lies with the member or its pool, and not with the one volume. */
bool description_may_come_later(int status);
bool description_is_later(const struct description *one, const struct description *other);

struct described_snapshot {
    const struct description *description;
    Covey__Internal__V1__VolumeKind kind; /* of its parent */
    int64_t parent;                       /* the row of the instance or custom volume */
    json_t *item;
    const char *name;
    const char *volume; /* NULL if it is unknown */
};
const json_t *described_snapshots(const struct description *description, Covey__Internal__V1__VolumeKind kind);
struct described_snapshot described_snapshot_at(const struct description *description,
                                                Covey__Internal__V1__VolumeKind kind, int64_t parent, size_t index);

/* ---- find.c ---- */
enum found_role {
    FOUND_NEW,     /* the database has no such object */
    FOUND_MOVED,   /* the object's own volume is missing */
    FOUND_NEWER,   /* it replaces the object's own volume, which stays as a `-lost` copy */
    FOUND_COPY,    /* another volume is the object, so this one becomes a `-lost` copy */
    FOUND_REPLICA, /* it is listed as a replica again; any other replica is a FOUND_COPY */
};
/* The object of the database that a found volume claims to be. */
struct listed_object {
    int64_t id; /* 0 if there is none */
    int64_t pool_id, created_ns;
    uint64_t member;
    const char *name, *uuid, *url, *member_name, *volume;
    Covey__Internal__V1__PoolSpec *pool;
    bool is_missing, is_other_type;
    bool is_outdated; /* a warning says so */
};
struct found {
    Covey__Internal__V1__VolumeKind kind;
    const char *id, *project, *name;
    uint64_t member;
    const char *member_name;
    const char *pool;
    struct description description; /* the list owns its JSON */
    struct listed_object listed;
    enum found_role role;
    bool follows_root; /* the newer root of an instance attaches it */
};
static inline bool found_is_replica(const struct found *one)
{
    return one->description.root != NULL;
}
struct found_list {
    struct arena *arena;
    const Covey__Internal__V1__FindVolumesRequest *request;
    uint64_t member; /* for pool_search.c: only this one is searched, and must answer */
    struct found *items;
    size_t count;
    const char **missing; /* objects that must be created before the import */
    size_t missing_count;
    struct place *places;
    size_t place_count;
    json_t *texts; /* owned */
};
/* Searches the reachable members. The caller frees the list, also after an error. */
int found_search(struct found_list *list, struct error *err);
/* Whether the search has shown that the member's pool lacks the volume. */
bool found_is_missing(const struct found_list *list, uint64_t member, int64_t pool, const char *volume);
/* Inside a write, after an import: resolves the warnings about the searched pools and their volumes. */
int found_settle_warnings(struct sql *sql, const struct found_list *list, struct error *err);
void found_free(struct found_list *list);

/* ---- rank.c ---- */
/* Inside a transaction: sets one->listed. */
int rank_load_listed(struct sql *sql, struct found_list *list, struct found *one, struct error *err);
/* Then sets all roles. May block. */
void rank_found(struct found_list *list);

/* ---- import.c ---- */
/* Inside a write: creates the row. */
int import_snapshot(struct sql *sql, const struct described_snapshot *snapshot, struct arena *arena, struct error *err);

/* Inside a write: deletes the rows that call the found volume's snapshots replicas, or leftovers. */
int import_release_snapshots(struct sql *sql, const struct found *one, struct error *err);
/* Inside a write: the reconciler starts the instance if it should run. */
int import_request_start(struct sql *sql, int64_t instance, struct error *err);

/* ---- replica_search.c ---- */
bool found_is_part_of(const struct found *part, const struct found *root); /* of that replica */
bool found_lacks_volume(const struct found_list *list, const struct found *root);
/* A read after rank_found(): gives out the role FOUND_REPLICA. */
int replica_search_rank(struct sql *sql, void *found_list, struct error *err);
/* A write: creates the rows for that role. */
int replica_search_write(struct sql *sql, void *found_list, struct buf *result, struct error *err);
/* Searches the member's pools, and passes the list to `write`. A failure is only logged. Blocks. */
void replica_search_pools(uint64_t member, char **pools, size_t count, db_write_fn write);
void replica_search_register(void);

/* ---- snapshot_search.c ---- */
struct snapshot_search {
    struct arena *arena;
    uint64_t member;
    int64_t pool_id;
    Covey__Internal__V1__PoolSpec *pool;
    const struct found_list *found; /* searched between the two steps */
    struct snapshot_parent *parents;
    size_t count;
};
/* Blocks. The caller frees the search, also after an error. */
int snapshot_search_read(struct snapshot_search *search, struct error *err);
/* Inside a write. */
int snapshot_search_write(struct sql *sql, const struct snapshot_search *search, struct error *err);
void snapshot_search_free(struct snapshot_search *search);

/* ---- pool_search.c ---- */
void pool_search_register(void);
/* Searches the marked pools of the connected members; with `repeats` also those whose search has failed. Blocks. */
void pool_search_run(bool repeats);

/* ---- handlers ---- */
Internal_Recovery_FindVolumes find_volumes;
Internal_Recovery_TakeVolumes take_volumes;

#endif
