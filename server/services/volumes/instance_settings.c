/* The settings of an instance's root volume: a description and user.* keys. They are stored with the instance, and each
 * snapshot keeps a copy (instances.volume_settings, instances_snapshots.volume_settings). */
#include "volumes.h"

#include "server/cluster/members.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/core/base/timestamp.h"
#include "server/model/instances/instance_type.h"
#include "server/services/pools/pools.h"
#include "server/services/snapshots/rows.h"
#include <string.h>

struct settings_change {
    struct arena *arena;
    const Covey__V1__UpdateStorageVolumeRequest *request;
    struct volume_filter filter;
};

static int check_keys(const struct settings *next, struct error *err)
{
    for (size_t i = 0; i < next->count; i++) {
        const char *key = next->items[i].key;
        if (strcmp(key, "size") == 0) {
            return error_invalid(
                err, "config.size",
                "Instance volume \"size\" property cannot be changed: set it on the instance's root disk");
        }
        if (!str_prefix(key, "user.")) {
            return error_invalid(err, "config", "Invalid option for the volume of an instance: \"%.200s\"", key);
        }
    }
    return volume_config_check(next, err);
}

static int write_settings(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct settings_change *in = ud;
    const Covey__V1__UpdateStorageVolumeRequest *request = in->request;
    struct volume *volume = NULL;
    struct settings next = {0};
    size_t len = 0;
    if (volume_find_instance(sql, &in->filter, in->arena, &volume, err) != STATUS_OK ||
        (!str_empty(request->if_match) &&
         etag_check(request->if_match, volume_show(volume, NULL, 0, in->arena)->etag, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; request->update_mask != NULL && i < volume->config.count; i++) {
        settings_set(&next, volume->config.items[i].key, volume->config.items[i].value, in->arena);
    }
    settings_from_map(&next, request->config, request->n_config, in->arena);
    const char *description =
        mask_has(request->update_mask, "description") ? request->description : volume->description;
    const void *packed = volume_settings_pack(&next, description, in->arena, &len);
    return check_keys(&next, err) == STATUS_OK
               ? sql_exec(sql, err, "UPDATE instances SET volume_settings = ?2 WHERE id = ?1", "ib", volume->id, packed,
                          len)
               : (int)err->code;
}

int volume_of_instance_update(struct rpc_call *call, const Covey__V1__UpdateStorageVolumeRequest *request,
                              struct error *err)
{
    struct settings_change in = {.arena = rpc_arena(call),
                                 .request = request,
                                 .filter = {.pool = request->pool,
                                            .project = project_or_default(request->project),
                                            .name = request->name,
                                            .type = request->type}};
    return target_resolve(the_daemon, request->target, &in.filter.member, err) == STATUS_OK
               ? daemon_write_call(call, "update", write_settings, &in, NULL, NULL, err)
               : (int)err->code;
}

struct snapshot_change {
    struct arena *arena;
    const Covey__V1__UpdateStorageVolumeSnapshotRequest *request;
    struct volume_filter filter;
    int64_t expires_ns; /* as the request has it */
};

static int write_snapshot(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct snapshot_change *in = ud;
    const Covey__V1__UpdateStorageVolumeSnapshotRequest *request = in->request;
    struct volume *volume = NULL;
    struct volume_snapshot was = {.name = request->name};
    if (volume_find_instance(sql, &in->filter, in->arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT id, creation_date, expiry_date, volume_settings FROM instances_snapshots "
                                   "WHERE instance_id = ?1 AND operation = '' AND name = ?2",
                                   "is", volume->id, request->name);
    if (sql_next(s)) {
        was.id = sql_int(s, 0);
        was.created_ns = sql_int(s, 1);
        was.expires_ns = sql_int(s, 2);
        volume_settings_unpack(s, 3, in->arena, &was.config, &was.description);
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (was.id == 0) {
        return snapshot_not_found(request->name, err);
    }
    if (!str_empty(request->if_match) &&
        etag_check(request->if_match, volume_snapshot_show(volume, &was, in->arena)->etag, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (request->expires_at != NULL && in->expires_ns != was.expires_ns) {
        return error_invalid(err, "expires_at",
                             "\"expires_at\" cannot be changed here: set it on the instance's snapshot");
    }
    return mask_has(request->update_mask, "description")
               ? volume_settings_write(sql, volume->id, request->name, &was.config, request->description, err)
               : STATUS_OK;
}

int volume_of_instance_snapshot_update(struct rpc_call *call,
                                       const Covey__V1__UpdateStorageVolumeSnapshotRequest *request, struct error *err)
{
    struct snapshot_change in = {.arena = rpc_arena(call),
                                 .request = request,
                                 .filter = {.pool = request->pool,
                                            .project = project_or_default(request->project),
                                            .name = request->volume,
                                            .type = request->type}};
    return timestamp_read(request->expires_at, "expires_at", &in.expires_ns, err) == STATUS_OK &&
                   target_resolve(the_daemon, request->target, &in.filter.member, err) == STATUS_OK
               ? daemon_write_call(call, "update", write_snapshot, &in, NULL, NULL, err)
               : (int)err->code;
}

int volume_settings_restore(struct sql *sql, int64_t instance, int64_t snapshot, struct error *err)
{
    return sql_exec(sql, err,
                    "UPDATE instances SET volume_settings = (SELECT volume_settings FROM instances_snapshots "
                    "WHERE id = ?2) WHERE id = ?1",
                    "ii", instance, snapshot);
}

int volume_settings_read(struct sql *sql, int64_t instance, const char *snapshot, struct arena *arena,
                         struct settings *config, const char **description, struct error *err)
{
    *description = "";
    struct sql_stmt *s =
        snapshot == NULL
            ? sql_query(sql, "SELECT volume_settings FROM instances WHERE id = ?1", "i", instance)
            : sql_query(sql, "SELECT volume_settings FROM instances_snapshots WHERE instance_id = ?1 AND name = ?2",
                        "is", instance, snapshot);
    if (sql_next(s)) {
        volume_settings_unpack(s, 0, arena, config, description);
    }
    return sql_done(s, err);
}

int volume_settings_write(struct sql *sql, int64_t instance, const char *snapshot, const struct settings *config,
                          const char *description, struct error *err)
{
    struct arena arena;
    size_t len = 0;
    if (check_keys(config, err) != STATUS_OK) {
        return (int)err->code;
    }
    arena_init(&arena);
    const void *packed = volume_settings_pack(config, description, &arena, &len);
    int status =
        snapshot == NULL
            ? sql_exec(sql, err, "UPDATE instances SET volume_settings = ?2 WHERE id = ?1", "ib", instance, packed, len)
            : sql_exec(sql, err,
                       "UPDATE instances_snapshots SET volume_settings = ?3 WHERE instance_id = ?1 AND name = ?2",
                       "isb", instance, snapshot, packed, len);
    arena_clear(&arena);
    return status;
}

/* ---- for the agent ---- */

int volume_of_instance_spec(struct sql *sql, const struct volume *volume, struct arena *arena,
                            Covey__Internal__V1__VolumeSpec **out, struct error *err)
{
    static const char text[] = "SELECT coalesce(nullif(i.volume, ''), c.value), c.value, i.type FROM instances i"
                               " JOIN instances_config c ON c.instance_id = i.id AND c.key = 'volatile.uuid'"
                               " WHERE i.id = ?1";
    *out = arena_alloc(arena, sizeof **out);
    covey__internal__v1__volume_spec__init(*out);
    (*out)->kind = VOLUME_ROOT;
    (*out)->project = (char *)volume->project;
    (*out)->instance = (char *)volume->name;
    struct sql_stmt *s = sql_query(sql, text, "i", volume->id);
    if (sql_next(s)) {
        (*out)->id = arena_strdup(arena, sql_text(s, 0));
        (*out)->uuid = arena_strdup(arena, sql_text(s, 1));
        (*out)->machine = sql_int(s, 2) == INSTANCE_TYPE_MACHINE;
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    return pool_spec_of(sql, volume->pool_id, volume->member, &(*out)->pool, arena, err);
}
