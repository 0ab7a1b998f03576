/* The own volumes that leave this cluster with an instance, in its backup or on the way to another server. Both have
 * the same list of them: JSON with only strings, lists and maps. carried_arrival.h has the receiving side.
 * Functions with `sql` run inside a transaction. Everything lives in the given arena. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_CARRIED_VOLUMES_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_CARRIED_VOLUMES_H

#include "server/services/instances/instance.h"
#include "server/services/volumes/volumes.h"
#include <jansson.h>

/* ---- leaving ---- */

/* Lists the instance's own volumes. Refuses more than a list may have. */
int carried_volumes_find(struct sql *sql, const struct instance *instance, struct arena *arena, struct volume **out,
                         size_t *count, struct error *err);
/* Warns of the volumes that it or its snapshots attach, and that are not its own. `subject` lacks them, and begins the
 * sentence. */
int carried_volumes_report_others(struct sql *sql, const struct instance *instance, bool with_snapshots,
                                  const char *subject, struct op *op, struct error *err);
/* Returns an entry of the list, which the caller owns. Pure. */
json_t *carried_volume_describe(const struct instance *instance, const struct volume *volume,
                                const struct volume_snapshot *snapshots, size_t count, struct arena *arena);
/* The same for a volume of which only the names and the creation time are known. Takes `config`, which is that of the
 * index of its backup. */
json_t *carried_volume_entry(const struct device_set *own, const struct device_set *expanded,
                             const struct volume *volume, bool is_beside_root, json_t *config, struct arena *arena);
char *carried_json_text(const json_t *value, struct arena *arena);

/* ---- arriving ---- */

struct carried_volume {
    unsigned number;      /* in the list, from 1 */
    struct volume former; /* as in struct new_volume */
    const char *identity; /* for its copy's origin; see server/core/base/data_guard.h */
    bool is_beside_root;  /* it was in the pool of the root volume */
    /* Those that attached it. Only a profile's have options, because the instance's settings have the others. */
    struct device_set disks;
    struct volume_snapshot *snapshots;
    size_t snapshot_count;
};
struct carried_volumes {
    struct carried_volume *items;
    size_t count;
};
/* Validates an untrusted list, which may be NULL. Call these outside transactions. */
int carried_volumes_read(const json_t *list, struct arena *arena, struct carried_volumes *out, struct error *err);
/* The same for its text, which may be NULL or empty. */
int carried_volumes_parse(const char *text, struct arena *arena, struct carried_volumes *out, struct error *err);

#endif
