/* Reads the rows of custom volumes and finds their users, inside transactions. */
#include "volumes.h"

#include "content_change.h"
#include "nfs.h"
#include "proto/core/url.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include "server/model/devices/volume_source.h"
#include "server/model/instances/instance_type.h"
#include "server/model/sql_values.h"
#include "server/services/pools/pools.h"
#include <string.h>

#define FEATURE "features.storage.volumes"
#define VOLUME_NAME_HIGHEST "\xff" /* sorts after all text in UTF-8 */

static int load_config(struct sql *sql, struct volume *volume, struct arena *arena, struct error *err)
{
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT key, value FROM storage_volumes_config WHERE storage_volume_id = ?1 AND key NOT LIKE"
                  " '" VOLUME_SERVES "%' AND key <> '" QUOTA_LEFT "' ORDER BY key",
                  "i", volume->id);
    while (sql_next(s)) {
        settings_set(&volume->config, sql_text(s, 0), sql_text(s, 1), arena);
    }
    return sql_done(s, err);
}

#define COLUMNS                                                                                                        \
    "SELECT v.id, v.creation_date, v.node_id, v.name, v.description, v.volume, n.name, p.name, v.storage_pool_id,"     \
    " v.project_id, o.name, v.content_type, o.driver FROM storage_volumes v JOIN nodes n ON n.id = v.node_id"          \
    " JOIN projects p ON p.id = v.project_id JOIN storage_pools o ON o.id = v.storage_pool_id WHERE v.type "           \
    "= " SQL_VOLUME_CUSTOM " AND "                                                                                     \
    "v.term = 0"

/* Reads the rows of a query with these columns, and their configuration. */
static int take_rows(struct sql *sql, struct sql_stmt *s, struct arena *arena, struct volume **out, size_t *count,
                     struct error *err)
{
    while (sql_next(s)) {
        const bool remote = pool_driver_remote(sql_text(s, 12));
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = (struct volume){.id = sql_int(s, 0),
                                             .created_ns = sql_int(s, 1),
                                             .member = (uint64_t)sql_int(s, 2),
                                             .name = arena_strdup(arena, sql_text(s, 3)),
                                             .description = arena_strdup(arena, sql_text(s, 4)),
                                             .volume = arena_strdup(arena, sql_text(s, 5)),
                                             .member_name = remote ? "" : arena_strdup(arena, sql_text(s, 6)),
                                             .remote = remote,
                                             .concurrent = pool_driver_concurrent(sql_text(s, 12)),
                                             .project = arena_strdup(arena, sql_text(s, 7)),
                                             .pool_id = sql_int(s, 8),
                                             .project_id = sql_int(s, 9),
                                             .pool = arena_strdup(arena, sql_text(s, 10)),
                                             .block = sql_int(s, 11) != CONTENT_FILESYSTEM,
                                             .iso = sql_int(s, 11) == CONTENT_ISO};
    }
    int status = sql_done(s, err);
    for (size_t i = 0; i < *count && status == STATUS_OK; i++) {
        status = load_config(sql, &(*out)[i], arena, err);
    }
    return status;
}

static const char *first_name(const struct volume_filter *filter)
{
    const char *name = filter->name != NULL ? filter->name : filter->first_name;
    return name != NULL ? name : "";
}

static const char *last_name(const struct volume_filter *filter)
{
    const char *name = filter->name != NULL ? filter->name : filter->last_name;
    return name != NULL ? name : VOLUME_NAME_HIGHEST;
}

int volumes_load(struct sql *sql, const struct volume_filter *filter, struct arena *arena, struct volume **out,
                 size_t *count, struct error *err)
{
    struct phased_row pool = {0};
    int64_t project = 0;
    *out = NULL;
    *count = 0;
    if (phased_load(sql, &pool_kind, filter->pool, &pool, arena, err) != STATUS_OK ||
        project_using(sql, filter->project, FEATURE, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s =
        sql_query(sql,
                  COLUMNS " AND v.storage_pool_id = ?1 AND v.project_id = ?2 AND v.name BETWEEN ?3 AND ?4"
                          " AND v.name <> ''" /* for the index storage_volumes_name */
                          " AND (?5 = 0 OR v.node_id = ?5) ORDER BY v.name, n.name",
                  "iissi", pool.id, project, first_name(filter), last_name(filter),
                  pool_driver_remote(pool.type) ? 0 : (int64_t)filter->member);
    return take_rows(sql, s, arena, out, count, err);
}

int volumes_load_all(struct sql *sql, struct arena *arena, struct volume **out, size_t *count, struct error *err)
{
    *out = NULL;
    *count = 0;
    return take_rows(sql, sql_query(sql, COLUMNS, ""), arena, out, count, err);
}

static int not_found(struct error *err)
{
    return error_because(err, CAUSE_NO_VOLUME, STATUS_NOT_FOUND, "Storage pool volume not found");
}

int volume_load(struct sql *sql, int64_t id, struct arena *arena, struct volume **out, struct error *err)
{
    size_t count = 0;
    *out = NULL;
    int status = take_rows(sql, sql_query(sql, COLUMNS " AND v.id = ?1", "i", id), arena, out, &count, err);
    if (status != STATUS_OK || count != 0) {
        return status;
    }
    return not_found(err);
}

int volume_ambiguous(const char *name, struct error *err)
{
    return error_invalid(
        err, "target", "More than one cluster member has a volume named \"%s\". Please target a specific member", name);
}

int volume_name_free(struct sql *sql, const struct volume *volume, struct error *err)
{
    int64_t taken = 0;
    int status = sql_get_int(
        sql, &taken, err,
        "SELECT count(*) FROM storage_volumes v JOIN storage_pools o ON o.id = v.storage_pool_id"
        " WHERE o.id = ?1 AND v.project_id = ?2 AND v.type = " SQL_VOLUME_CUSTOM " AND v.name = ?3 AND v.id <> ?4"
        " AND (v.node_id = ?5 OR o." POOL_REMOTE ")",
        "iisii", volume->pool_id, volume->project_id, volume->name, volume->id, (int64_t)volume->member);
    if (status != STATUS_OK || taken == 0) {
        return status;
    }
    return error_set(err, STATUS_ALREADY_EXISTS, "Volume by that name already exists");
}

int volumes_of_instances(struct sql *sql, const struct volume_filter *filter, struct arena *arena, struct volume **out,
                         size_t *count, struct error *err)
{
    static const char text[] = "SELECT i.id, i.name, n.id, n.name, i.creation_date, i.volume_settings, i.type"
                               " FROM instances i JOIN nodes n ON n.id = i.node_id"
                               " WHERE i.storage_pool_id = ?1 AND i.project_id = ?2 AND (?3 = 0 OR i.node_id = ?3)"
                               " AND i.name BETWEEN ?4 AND ?6 AND (?5 < 0 OR i.type = ?5) ORDER BY 2, 4";
    struct phased_row pool = {0};
    int64_t project = 0;
    *out = NULL;
    *count = 0;
    if (phased_load(sql, &pool_kind, filter->pool, &pool, arena, err) != STATUS_OK ||
        project_id(sql, filter->project, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool remote = pool_driver_remote(pool.type);
    struct sql_stmt *s =
        sql_query(sql, text, "iiisis", pool.id, project, remote ? 0 : (int64_t)filter->member, first_name(filter),
                  str_empty(filter->type) ? -1 : (int64_t)instance_type_of(filter->type), last_name(filter));
    while (sql_next(s)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        struct volume *one = &(*out)[(*count)++];
        *one = (struct volume){.id = sql_int(s, 0),
                               .pool_id = pool.id,
                               .project_id = project,
                               .pool = filter->pool,
                               .project = filter->project,
                               .name = arena_strdup(arena, sql_text(s, 1)),
                               .member = (uint64_t)sql_int(s, 2),
                               .member_name = remote ? "" : arena_strdup(arena, sql_text(s, 3)),
                               .created_ns = sql_int(s, 4),
                               .block = sql_int(s, 6) == INSTANCE_TYPE_MACHINE};
        volume_settings_unpack(s, 5, arena, &one->config, &one->description);
    }
    return sql_done(s, err);
}

int volume_find_instance(struct sql *sql, const struct volume_filter *filter, struct arena *arena, struct volume **out,
                         struct error *err)
{
    size_t count = 0;
    int status = volumes_of_instances(sql, filter, arena, out, &count, err);
    if (status != STATUS_OK || count != 0) {
        return status;
    }
    return not_found(err);
}

int volume_find(struct sql *sql, const struct volume_filter *filter, struct arena *arena, struct volume **out,
                struct error *err)
{
    size_t count = 0;
    int status = volumes_load(sql, filter, arena, out, &count, err);
    if (status == STATUS_OK && count > 1) {
        return volume_ambiguous(filter->name, err);
    }
    if (status != STATUS_OK || count != 0) {
        return status;
    }
    return not_found(err);
}

/* The volume's own keys override the pool's defaults for new volumes. */
static void prefer_own(Covey__Internal__V1__PoolSpec *pool, const struct settings *config, struct arena *arena)
{
    for (size_t i = 0; i < config->count; i++) {
        if (!str_prefix(config->items[i].key, "zfs.")) {
            continue;
        }
        Covey__Internal__V1__PoolSpec__ConfigEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__internal__v1__pool_spec__config_entry__init(entry);
        entry->key = arena_printf(arena, "volume.%s", config->items[i].key);
        entry->value = (char *)config->items[i].value;
        size_t at = 0;
        while (at < pool->n_config && strcmp(pool->config[at]->key, entry->key) != 0) {
            at++;
        }
        if (at == pool->n_config) {
            void *more = arena_alloc(arena, (at + 1) * sizeof(void *));
            pool->config = at > 0 ? memcpy(more, pool->config, at * sizeof(void *)) : more;
            pool->n_config++;
        }
        pool->config[at] = entry;
    }
}

static void describe_initial(const struct settings *config, Covey__Internal__V1__VolumeSpec *out)
{
    const char *uid = settings_get(config, "initial.uid"), *gid = settings_get(config, "initial.gid");
    const char *mode = settings_get(config, "initial.mode");
    out->initial_uid = uid != NULL ? (uint32_t)strtoul(uid, NULL, 10) : 0;
    out->initial_gid = gid != NULL ? (uint32_t)strtoul(gid, NULL, 10) : 0;
    if (mode != NULL) {
        out->_initial_mode_case = COVEY__INTERNAL__V1__VOLUME_SPEC___INITIAL_MODE_INITIAL_MODE;
        out->initial_mode = (uint32_t)strtoul(mode, NULL, 8);
    }
}

int volume_spec(struct sql *sql, const struct volume *volume, struct arena *arena,
                Covey__Internal__V1__VolumeSpec **out, struct error *err)
{
    *out = arena_alloc(arena, sizeof **out);
    covey__internal__v1__volume_spec__init(*out);
    (*out)->kind = VOLUME_CUSTOM;
    (*out)->id = (char *)volume->volume;
    (*out)->size = volume_size(&volume->config);
    (*out)->block = volume->block;
    (*out)->iso = volume->iso;
    (*out)->shifted = volume_flag(&volume->config, VOLUME_SHIFTED);
    (*out)->unmapped = volume_is_unmapped(volume);
    describe_initial(&volume->config, *out);
    if (pool_spec_of(sql, volume->pool_id, volume->member, &(*out)->pool, arena, err) != STATUS_OK ||
        quota_of_pool(sql, volume->project_id, volume->pool_id, &(*out)->quota, err) != STATUS_OK) {
        return (int)err->code;
    }
    prefer_own((*out)->pool, &volume->config, arena);
    return volume_describe_nfs(sql, volume, *out, arena, err);
}

static char *url_of(const struct volume *volume, const char *type, const char *path, struct arena *arena)
{
    bool own = strcmp(volume->project, default_project) != 0, clustered = daemon_clustered(the_daemon);
    char *url = project_url(arena, arena_printf(arena, "/1.0/storage-pools/%s/volumes/%s/%s", volume->pool, type, path),
                            volume->project);
    return clustered && !str_empty(volume->member_name)
               ? arena_printf(arena, "%s%starget=%s", url, own ? "&" : "?", volume->member_name)
               : url;
}

char *volume_url(const struct volume *volume, const char *type, struct arena *arena)
{
    return url_of(volume, type, url_format(arena, "%s", volume->name), arena);
}

char *volume_snapshot_url(const struct volume *volume, const char *type, const char *snapshot, struct arena *arena)
{
    return url_of(volume, type, url_format(arena, "%s/snapshots/%s", volume->name, snapshot), arena);
}

int volume_replace(struct sql *sql, const struct volume *volume, const char *id, const char *owner, struct error *err)
{
    const struct copy_owner former = {.uuid = owner, .project = "", .name = "", .pool_id = volume->pool_id};
    if (volume_check_replaceable(volume, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE storage_volumes SET volume = ?2 WHERE id = ?1", "is", volume->id, id) != STATUS_OK ||
        content_change_mark_volume(sql, volume->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copy_add(sql, former, VOLUME_CUSTOM, volume->member, volume->volume, "", err);
}

/* ---- operations ---- */

int volume_op_place(struct sql *sql, const char *uuid, struct op_spec *op, uint64_t member, struct error *err)
{
    op->member = member;
    return sql_exec(sql, err, "UPDATE operations SET node_id = ?2 WHERE uuid = ?1", "si", uuid, (int64_t)member);
}

char *volume_resources(const struct volume_filter *filter, struct arena *arena)
{
    struct buf text = {0};
    char *path = url_format(arena, "/1.0/storage-pools/%s/volumes/custom/%s", filter->pool, filter->name);
    buf_puts(&text, "{\"storage_volumes\":[");
    buf_json_string(&text, project_url(arena, path, filter->project));
    buf_puts(&text, "]}");
    char *out = arena_strdup(arena, text.data);
    buf_free(&text);
    return out;
}

/* ---- users ---- */

int volume_users(struct sql *sql, const struct volume *volume, struct arena *arena, struct volume_user **out,
                 size_t *count, struct error *err)
{
    static const char text[] =
        "SELECT coalesce(s.id, 0), 0, i.name, p.name, p.id, i.id, i.node_id FROM instances_disks b"
        " JOIN instances i ON i.id = b.instance_id JOIN projects p ON p.id = i.project_id"
        " LEFT JOIN instances_devices d ON d.instance_id = i.id AND d.name = b.device"
        " LEFT JOIN instances_devices_config s ON s.instance_device_id = d.id AND s.key = 'source'"
        " WHERE b.storage_volume_id = ?3"
        " UNION ALL SELECT s.id, 1, o.name, p.name, p.id, 0, 0 FROM profiles_devices d"
        " JOIN profiles_devices_config q ON q.profile_device_id = d.id AND q.key = 'pool' AND q.value = ?2"
        " JOIN profiles o ON o.id = d.profile_id JOIN projects p ON p.id = o.project_id"
        " JOIN profiles_devices_config s ON s.profile_device_id = d.id AND s.key = 'source'"
        " AND " SQL_SOURCE_NAMES("s.value", "?1") //
        " UNION ALL SELECT NULL, 0, i.name, p.name, p.id, i.id, i.node_id FROM instances_reserved_volumes r"
        " JOIN instances i ON i.id = r.instance_id JOIN projects p ON p.id = i.project_id"
        " WHERE r.storage_volume_id = ?3 ORDER BY 2, 4, 3";
    struct volume_user *all = NULL;
    int64_t *projects = NULL;
    size_t n = 0;
    bool serves = false;
    *out = NULL;
    *count = 0;
    if (volume_serves(sql, volume->id, &serves, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (serves) { /* it can have no other users */
        *out = arena_grow(arena, *out, 0, sizeof **out);
        (*out)[(*count)++] = (struct volume_user){.server = true, .url = "/1.0"};
        return STATUS_OK;
    }
    struct sql_stmt *s = sql_query(sql, text, "ssi", volume->name, volume->pool, volume->id);
    while (sql_next(s)) {
        all = arena_grow(arena, all, n, sizeof *all);
        projects = arena_grow(arena, projects, n, sizeof *projects);
        bool profile = sql_int(s, 1) != 0;
        char *path = url_format(arena, "/1.0/%s/%s", profile ? "profiles" : "instances", sql_text(s, 2));
        projects[n] = sql_int(s, 4);
        all[n++] = (struct volume_user){.source = sql_int(s, 0),
                                        .instance = sql_int(s, 5),
                                        .member = (uint64_t)sql_int(s, 6),
                                        .profile = profile,
                                        .is_reserved = sql_null(s, 0),
                                        .url = project_url(arena, path, sql_text(s, 3))};
    }
    int status = sql_done(s, err);
    for (size_t i = 0; i < n && status == STATUS_OK; i++) { /* the profiles of other projects mean another volume */
        if (!all[i].profile || project_of_feature(sql, projects[i], FEATURE) == volume->project_id) {
            all[(*count)++] = all[i];
        }
    }
    *out = all;
    return status;
}
