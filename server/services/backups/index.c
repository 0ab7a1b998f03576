/* Builds the index of a backup, in the format that LXD 5.0 writes and reads. */
#include "about.h"
#include "backups.h"

#include "server/core/base/timestamp.h"
#include "server/services/instances/read/pending_items.h"
#include "server/services/pools/pools.h"
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

/* The UID/GID map of the files on disk. In the archive, they have the IDs that the instance sees. */
#define DISK_IDS "volatile.last_state.idmap"

/* `message` is an instance or a snapshot of one. */
static json_t *describe_instance(const ProtobufCMessage *message, enum instance_type type)
{
    json_t *out = about_message(message);
    if (type == INSTANCE_TYPE_MACHINE) {
        return out;
    }
    json_object_set_new(json_object_get(out, "config"), DISK_IDS, json_string("[]"));
    json_object_set_new(json_object_get(out, "expanded_config"), DISK_IDS, json_string("[]"));
    return out;
}

/* `snapshot` is NULL for the root volume. */
static json_t *describe_volume(struct sql *sql, const struct instance *instance, const char *snapshot,
                               struct arena *arena)
{
    struct settings set = {0};
    const char *description = "";
    json_t *config = json_object();
    if (volume_settings_read(sql, instance->id, snapshot, arena, &set, &description, ERROR_IGNORED) != STATUS_OK) {
        set.count = 0; /* the next query fails the transaction */
    }
    for (size_t i = 0; i < set.count; i++) {
        json_object_set_new(config, set.items[i].key, json_string(set.items[i].value));
    }
    return json_pack("{s:s, s:s, s:s, s:s, s:o, s:[]}", "name", snapshot != NULL ? snapshot : instance->name,
                     "description", description, "type", instance_type_name(instance->type), "content_type",
                     instance->type == INSTANCE_TYPE_MACHINE ? "block" : "filesystem", "config", config, "used_by");
}

json_t *about_pool(const Covey__Internal__V1__PoolSpec *pool)
{
    json_t *config = json_object();
    for (size_t i = 0; i < pool->n_config; i++) {
        json_object_set_new(config, pool->config[i]->key, json_string(pool->config[i]->value));
    }
    return json_pack("{s:s, s:s, s:s, s:s, s:o, s:[], s:[s]}", "name", pool->name, "driver", pool->driver,
                     "description", "", "status", "Created", "config", config, "used_by", "locations", "none");
}

/* Takes ownership of `names` and `config`. */
static int serialize_index(const char *type, const char *name, const struct backup *backup,
                           const Covey__Internal__V1__PoolSpec *pool, json_t *names, json_t *config,
                           struct arena *arena, const char **out, struct error *err)
{
    json_t *index = json_pack("{s:s, s:s, s:s, s:s, s:b, s:b, s:o, s:o}", "name", name, "backend", pool->driver, "pool",
                              pool->name, "type", type, "optimized", backup->optimized, "optimized_header",
                              backup->optimized, "snapshots", names, "config", config);
    char *text = index != NULL ? json_dumps(index, JSON_COMPACT) : NULL;
    *out = text != NULL ? arena_strdup(arena, text) : NULL;
    json_decref(index);
    free(text);
    return *out != NULL ? STATUS_OK : error_set(err, STATUS_INTERNAL, "Failed to encode the backup's index");
}

int backup_volume_index(struct sql *sql, const struct volume *volume, const struct backup *backup,
                        const struct volume_snapshot *snapshots, size_t count, struct arena *arena, const char **out,
                        struct error *err)
{
    Covey__Internal__V1__PoolSpec *pool = NULL;
    if (pool_spec_of(sql, volume->pool_id, volume->member, &pool, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *names = json_array();
    for (size_t i = 0; i < count; i++) {
        json_array_append_new(names, json_string(snapshots[i].name));
    }
    return serialize_index("custom", volume->name, backup, pool, names, about_volume(volume, snapshots, count, arena),
                           arena, out, err);
}

json_t *about_instance(struct sql *sql, const struct instance *instance, const Covey__Internal__V1__PoolSpec *pool,
                       const struct snapshot *snapshots, size_t count, struct arena *arena)
{
    json_t *were = json_array(), *volumes = json_array();
    for (size_t i = 0; i < count; i++) {
        json_array_append_new(were, describe_instance(&snapshot_show(&snapshots[i], arena)->base, instance->type));
        json_array_append_new(volumes, describe_volume(sql, instance, snapshots[i].name, arena));
    }
    return json_pack("{s:o, s:o, s:o, s:o, s:o}", "container",
                     describe_instance(&instance_show(instance, arena)->base, instance->type), "snapshots", were,
                     "pool", about_pool(pool), "volume", describe_volume(sql, instance, NULL, arena),
                     "volume_snapshots", volumes);
}

int backup_index(struct sql *sql, const struct instance *instance, const struct backup *backup,
                 const struct snapshot *snapshots, size_t count, struct arena *arena, const char **out,
                 struct error *err)
{
    Covey__Internal__V1__PoolSpec *pool = NULL;
    if (instance_pool(sql, instance, arena, &pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (pool == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The instance has no root disk");
    }
    json_t *names = json_array();
    for (size_t i = 0; i < count; i++) {
        json_array_append_new(names, json_string(snapshots[i].name));
    }
    return serialize_index(instance_type_name(instance->type), instance->name, backup, pool, names,
                           about_instance(sql, pending_with_kept_size(instance, arena), pool, snapshots, count, arena),
                           arena, out, err);
}
