/* Superseded backups: those that do not belong to an object as it is now, so that retention leaves them alone. Pure.
 * See backup_catalog.h. */
#ifndef COVEY_SERVER_MODEL_CATALOG_SUPERSEDED_H
#define COVEY_SERVER_MODEL_CATALOG_SUPERSEDED_H

#include "backup_catalog.h"

struct live_object { /* an instance or a custom volume that exists */
    struct stored_name name;
    int64_t origin_ns; /* its creation time, which a rename, a move and a restore keep */
};

struct live_objects {
    const char *cluster;
    uint64_t epoch;
    struct live_object *by_id, *by_name;
    size_t count;
};
/* Each object needs the kind, the ID and the parts of its name. Keeps and sorts `objects`. */
struct live_objects live_objects_index(const char *cluster, uint64_t epoch, struct live_object *objects, size_t count,
                                       struct arena *arena);

enum superseded {
    SUPERSEDED_NO,
    SUPERSEDED_RENAMED,
    SUPERSEDED_RESTORED,
    SUPERSEDED_REPLACED,
    SUPERSEDED_DELETED,
    SUPERSEDED_RECOVERED,
    SUPERSEDED_OTHER_CLUSTER,
};
/* `adopted` is from the result of catalog_adopt(). */
enum superseded catalog_superseded(const struct live_objects *live, const struct stored *adopted);
/* The word of the API. */
const char *superseded_name(enum superseded superseded);

struct adoption {
    const struct live_objects *live;
    bool of_other_clusters; /* also those of a cluster that has stored nothing since this one began to */
    /* Returns the creation time of the object in a backup, or 0 if that is unknown or the caller has no interest in an
     * object of this name or ID. It is called once for each object that may have been restored. */
    int64_t (*origin_of)(const struct stored *backup, void *ud);
    void *ud;
};
/* Returns a copy of the catalog, in the same order. In the copy, the backups from before a rename, a move or a restore
 * have the name of the present object, and so belong to its history. This alone decides which backups an object has. */
struct backup_catalog catalog_adopt(const struct backup_catalog *catalog, const struct adoption *adoption,
                                    struct arena *arena);

struct cleanup_query { /* "" selects all */
    const char *project, *source;
    const char *cluster; /* the whole ID of another cluster; "" for this one */
    bool include_last;
};
struct cleanup_item {
    bool is_selected, is_deleted;
    const char *reason; /* why a selected backup stays, or what is lost with it; NULL if others replace it */
};
/* Decides what a cleanup deletes. `catalog` is the result of catalog_adopt(). Returns an item for each backup. */
struct cleanup_item *catalog_plan_cleanup(const struct backup_catalog *catalog, const struct live_objects *live,
                                          const struct cleanup_query *query, struct arena *arena);

#endif
