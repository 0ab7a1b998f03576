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

/* ---- find.c ---- */
struct found {
    Covey__Internal__V1__VolumeKind kind;
    const char *id, *project, *name;
    uint64_t member;
    const char *member_name;
    const char *pool;
    json_t *about;      /* borrowed from the list */
    int64_t written_ns; /* when the description was written; the later of two copies wins */
    int64_t row;        /* the object's row if its volume is missing, or 0 */
};
struct found_list {
    struct arena *arena;
    const Covey__Internal__V1__FindVolumesRequest *request;
    struct found *items;
    size_t count;
    const char **missing; /* objects that must be created before the import */
    size_t missing_count;
    json_t *texts; /* owned */
};
/* Searches the reachable members. The caller frees the list, also after an error. */
int found_search(struct found_list *list, struct error *err);
void found_free(struct found_list *list);

/* ---- import.c: call inside a transaction ---- */
int found_import(struct sql *sql, const struct found *one, struct arena *arena, struct error *err);

/* ---- handlers ---- */
Internal_Recovery_FindVolumes find_volumes;
Internal_Recovery_TakeVolumes take_volumes;

#endif
