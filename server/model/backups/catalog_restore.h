/* The catalog's choice for the restore of a whole cluster: one configuration, and a backup for each instance and volume
 * that it lists. Pure. See backup_catalog.h. */
#ifndef COVEY_SERVER_MODEL_CATALOG_RESTORE_H
#define COVEY_SERVER_MODEL_CATALOG_RESTORE_H

#include "backup_catalog.h"
#include <jansson.h>

struct restore_query {
    const char *cluster;       /* only IDs that begin with this; may be NULL */
    int64_t before_ms;         /* only earlier backups; INT64_MAX for all */
    const char *configuration; /* the key with which the restore has begun; may be NULL */
};

struct restored_object {
    struct stored_name name;     /* as the configuration has it */
    const struct stored *backup; /* NULL if it has none */
    bool is_predecessor;         /* the backup is of an earlier object with this name */
    const char **former_names;   /* of a volume: POOL/NAME in its earlier backups, if that differs */
    size_t former_name_count;
    struct catalog_notes notes;
};

struct restore_choice {
    const struct stored *configuration;
    const char *rival; /* a second ID in the target, which must be the cluster's former one; or NULL */
    struct catalog_notes notes;

    /* From catalog_choose_objects(). */
    const char *former_cluster;      /* the ID that the cluster had before `cluster enable`, or "" */
    struct restored_object *objects; /* the volumes and then the instances, in the order of the configuration */
    size_t object_count;
};

/* Chooses the last configuration that is not known to be damaged. NOT_FOUND if there is none, and INVALID_ARGUMENT if
 * several clusters have one. */
int catalog_choose_configuration(const struct backup_catalog *catalog, const struct restore_query *query,
                                 struct arena *arena, struct restore_choice *out, struct error *err);
/* Completes the choice with the parsed configuration. Gives the backups under the former ID the present one, and builds
 * the catalog again. INVALID_ARGUMENT if the rival is another cluster. */
int catalog_choose_objects(struct backup_catalog *catalog, const struct restore_query *query,
                           const json_t *configuration, struct arena *arena, struct restore_choice *choice,
                           struct error *err);

/* ---- catalog_targets.c ---- */

/* Until when the target's last configuration of a cluster is known to have been current; 0 if never. A configuration is
 * stored only when it has changed, but each backup checks that. query->cluster must be a whole ID. */
int64_t catalog_configured_until(const struct backup_catalog *catalog, const struct restore_query *query);
/* Returns one catalog with the backups of several targets, of which the first is preferred. It serves
 * catalog_choose_objects(), but not the choice of a configuration. */
struct backup_catalog catalog_join(const struct backup_catalog *catalogs, size_t count, struct arena *arena);

#endif
