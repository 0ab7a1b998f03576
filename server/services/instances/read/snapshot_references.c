/* See snapshot_references.h. */
#include "snapshot_references.h"

#include "server/core/base/project.h"
#include "server/model/devices/volume_source.h"
#include "server/model/syntax.h"
#include "server/services/networks/networks.h"
#include "server/services/networks/read/nic_networks.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "snapshots.h"
#include <stdcountof.h>
#include <string.h>

#define ACLS_OPTION "security.acls"
#define OF_INSTANCE "snapshot_id IN (SELECT id FROM instances_snapshots WHERE instance_id = ?1)"

/* ---- resolving names; each sets *id to 0 if there is no such object ---- */

static int find_profile(struct sql *sql, int64_t project, const char *name, int64_t *id, struct error *err)
{
    return sql_get_int(sql, id, err, "SELECT coalesce(max(id), 0) FROM profiles WHERE project_id = ?1 AND name = ?2",
                       "is", project_of_feature(sql, project, "features.profiles"), name);
}

/* A project uses the ACLs of the default one if it has neither ACLs nor networks of its own. */
static int find_acl(struct sql *sql, int64_t project, const char *name, int64_t *id, struct error *err)
{
    bool has_networks = false;
    if (network_project_by_id(sql, project, &has_networks, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_get_int(sql, id, err,
                       "SELECT coalesce(max(id), 0) FROM networks_acls WHERE name = ?2 AND project_id ="
                       " iif(?3 OR EXISTS (SELECT 1 FROM networks_acls WHERE project_id = ?1), ?1, ?4)",
                       "isoi", project, name, has_networks, (int64_t)HOST_NETWORKS_PROJECT_ID);
}

static int find_attached_volume(struct sql *sql, int64_t instance, const struct device_settings *disk,
                                struct arena *arena, int64_t *id, struct error *err)
{
    return sql_get_int(sql, id, err,
                       "SELECT coalesce(max(v.id), 0) FROM instances_disks d"
                       " JOIN storage_volumes v ON v.id = d.storage_volume_id"
                       " JOIN storage_pools p ON p.id = v.storage_pool_id"
                       " WHERE d.instance_id = ?1 AND p.name = ?2 AND v.name = ?3",
                       "iss", instance, settings_get(&disk->options, "pool"), volume_of_device(disk, arena));
}

/* ---- writing ---- */

struct storing {
    struct sql *sql;
    struct arena *arena;
    int64_t snapshot, instance, project;
};

static int store_row(const struct storing *in, enum reference_kind kind, const char *label, int64_t id,
                     struct error *err)
{
    const char *text = arena_printf(in->arena,
                                    "INSERT OR IGNORE INTO instances_snapshots_references"
                                    " (snapshot_id, kind, label, %s) VALUES (?1, ?2, ?3, nullif(?4, 0))",
                                    reference_column(kind));
    return sql_exec(in->sql, err, text, "iisi", in->snapshot, (int64_t)kind, label, id);
}

/* Leaves a disk that already has a volume. */
static int store_disk(const struct storing *in, const struct device_settings *disk, struct error *err)
{
    int64_t id = 0;
    if (find_attached_volume(in->sql, in->instance, disk, in->arena, &id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(in->sql, err,
                    "INSERT INTO instances_snapshots_references (snapshot_id, kind, label, storage_volume_id,"
                    " was_shared) VALUES (?1, ?2, ?3, nullif(?4, 0),"
                    " EXISTS (SELECT 1 FROM instances_disks WHERE storage_volume_id = ?4 AND instance_id <> ?5))"
                    " ON CONFLICT DO UPDATE SET storage_volume_id = ?4, was_shared = excluded.was_shared"
                    " WHERE storage_volume_id IS NULL AND ?4 <> 0",
                    "iisii", in->snapshot, (int64_t)REFERENCE_VOLUME, disk->name, id, in->instance);
}

static int store_disks(const struct storing *in, const struct device_set *devices, struct error *err)
{
    for (size_t i = 0; i < devices->count; i++) {
        if (volume_of_device(&devices->items[i], in->arena) != NULL &&
            store_disk(in, &devices->items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A parent that is no managed network is an interface of the host, which has only its name. */
static int store_network(const struct storing *in, const struct device_settings *device, struct error *err)
{
    int64_t id = 0;
    if (networks_find_for_nic(in->sql, in->project, device, &id, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_managed =
        id != 0 || (networks_of_device(device) != NULL && settings_get(&device->options, "network") != NULL);
    return is_managed ? store_row(in, REFERENCE_NETWORK, device->name, id, err) : STATUS_OK;
}

static int store_acls(const struct storing *in, const char *list, struct error *err)
{
    if (list == NULL) {
        return STATUS_OK;
    }
    const size_t size = strlen(list) + 1;
    char *name = arena_alloc(in->arena, size);
    for (const char *at = list; config__next_item(&at, name, size);) {
        int64_t id = 0;
        if (find_acl(in->sql, in->project, name, &id, err) != STATUS_OK ||
            store_row(in, REFERENCE_ACL, name, id, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int store_all(struct storing *in, const Covey__V1__InstanceSnapshot *record, struct error *err)
{
    const struct device_set devices = snapshot_devices(record, in->arena);
    if (devices.count == 0 && record->n_profiles == 0) {
        return STATUS_OK;
    }
    if (sql_get_int(in->sql, &in->project, err, "SELECT project_id FROM instances WHERE id = ?1", "i", in->instance) !=
            STATUS_OK ||
        store_disks(in, &devices, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < devices.count; i++) {
        if (store_network(in, &devices.items[i], err) != STATUS_OK ||
            store_acls(in, settings_get(&devices.items[i].options, ACLS_OPTION), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < record->n_profiles; i++) {
        int64_t id = 0;
        if (find_profile(in->sql, in->project, record->profiles[i], &id, err) != STATUS_OK ||
            store_row(in, REFERENCE_PROFILE, record->profiles[i], id, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int references_store(struct sql *sql, int64_t snapshot, int64_t instance, const Covey__V1__InstanceSnapshot *record,
                     struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    struct storing in = {.sql = sql, .arena = &arena, .snapshot = snapshot, .instance = instance};
    const int status = store_all(&in, record, err);
    arena_clear(&arena);
    return status;
}

/* ---- reading ---- */

const struct snapshot_reference *references_find(const struct snapshot_references *references, enum reference_kind kind,
                                                 const char *label)
{
    for (size_t i = 0; i < references->count; i++) {
        if (references->items[i].kind == kind && str_eq(references->items[i].label, label)) {
            return &references->items[i];
        }
    }
    return NULL;
}

static const char *present_name(const struct snapshot_references *references, enum reference_kind kind,
                                const char *label, const char *recorded)
{
    const struct snapshot_reference *found = references_find(references, kind, label);
    return found != NULL && found->id != 0 ? found->name : recorded;
}

static char **find_option(const Covey__V1__Device *device, const char *key)
{
    for (size_t i = 0; device != NULL && i < device->n_options; i++) {
        if (str_eq(device->options[i]->key, key)) {
            return &device->options[i]->value;
        }
    }
    return NULL;
}

/* A list without a renamed ACL keeps its spacing. */
static void rename_acls(const struct snapshot_references *references, char **list, struct arena *arena)
{
    const size_t size = strlen(*list) + 1;
    char *item = arena_alloc(arena, size);
    struct buf renamed = {};
    bool differs = false;
    for (const char *at = *list; config__next_item(&at, item, size);) {
        const char *name = present_name(references, REFERENCE_ACL, item, item);
        buf_puts(&renamed, ",");
        buf_puts(&renamed, name);
        differs |= !str_eq(name, item);
    }
    if (differs) {
        *list = arena_strdup(arena, renamed.data + 1);
    }
    buf_free(&renamed);
}

static void rename_in_device(const struct snapshot_references *references, const char *name,
                             const Covey__V1__Device *device, struct arena *arena)
{
    const struct snapshot_reference *volume = references_find(references, REFERENCE_VOLUME, name);
    char **pool = find_option(device, "pool"), **source = find_option(device, "source");
    if (volume != NULL && volume->id != 0 && pool != NULL && source != NULL) {
        *pool = (char *)volume->pool;
        *source = arena_printf(arena, "%s%s", volume->name, volume_source_subpath(*source));
    }

    char **network = find_option(device, "network");
    if (network == NULL) {
        network = find_option(device, "parent");
    }
    if (network != NULL) {
        *network = (char *)present_name(references, REFERENCE_NETWORK, name, *network);
    }

    char **acls = find_option(device, ACLS_OPTION);
    if (acls != NULL) {
        rename_acls(references, acls, arena);
    }
}

static int read_rows(struct sql *sql, int64_t snapshot, struct arena *arena, struct snapshot_references *out,
                     struct error *err)
{
    struct sql_stmt *s = sql_query(
        sql,
        "SELECT r.kind, r.label, r.was_shared, coalesce(v.id, n.id, a.id, p.id),"
        " coalesce(v.name, n.name, a.name, p.name), (SELECT name FROM storage_pools WHERE id = v.storage_pool_id),"
        " coalesce(v.project_id, n.project_id, a.project_id, p.project_id) IN"
        " (i.project_id, (SELECT id FROM projects WHERE name = 'default'))"
        " FROM instances_snapshots s CROSS JOIN instances i ON i.id = s.instance_id"
        " CROSS JOIN instances_snapshots_references r ON r.snapshot_id = s.id"
        " LEFT JOIN storage_volumes v ON v.id = r.storage_volume_id LEFT JOIN networks n ON n.id = r.network_id"
        " LEFT JOIN networks_acls a ON a.id = r.network_acl_id LEFT JOIN profiles p ON p.id = r.profile_id"
        " WHERE s.id = ?1",
        "i", snapshot);
    while (sql_next(s)) {
        out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
        struct snapshot_reference *one = &out->items[out->count++];
        *one = (struct snapshot_reference){.kind = (enum reference_kind)sql_int(s, 0),
                                           .label = arena_strdup(arena, sql_text(s, 1)),
                                           .was_shared = sql_int(s, 2) != 0};
        if (sql_int(s, 6) != 0) {
            one->id = sql_int(s, 3);
            one->name = arena_strdup(arena, sql_text(s, 4));
            one->pool = arena_strdup(arena, sql_text(s, 5));
        }
    }
    return sql_done(s, err);
}

int references_load(struct sql *sql, int64_t snapshot, Covey__V1__InstanceSnapshot *record, struct arena *arena,
                    struct snapshot_references *out, struct error *err)
{
    *out = (struct snapshot_references){};
    if (read_rows(sql, snapshot, arena, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < record->n_devices; i++) {
        rename_in_device(out, record->devices[i]->key, record->devices[i]->value, arena);
    }
    for (size_t i = 0; i < record->n_expanded_devices; i++) {
        rename_in_device(out, record->expanded_devices[i]->key, record->expanded_devices[i]->value, arena);
    }
    for (size_t i = 0; i < record->n_profiles; i++) {
        record->profiles[i] = (char *)present_name(out, REFERENCE_PROFILE, record->profiles[i], record->profiles[i]);
    }
    return STATUS_OK;
}

/* ---- all snapshots of one instance ---- */

/* One statement, because the new volume of one entry can be the old one of another. */
int references_map_volumes(struct sql *sql, int64_t instance, const struct volume_map *map, struct error *err)
{
    struct buf pairs = {};
    for (size_t i = 0; i < map->count; i++) {
        const struct volume_mapping *one = &map->items[i];
        if (one->from.id != 0 && one->from.id != one->to.id) {
            buf_printf(&pairs, "%s\"%lld\":%lld", pairs.len > 0 ? "," : "", (long long)one->from.id,
                       (long long)one->to.id);
        }
    }
    const int status =
        pairs.len == 0 ? STATUS_OK
                       : sql_exec(sql, err,
                                  "UPDATE instances_snapshots_references SET storage_volume_id = nullif(pair.value, 0),"
                                  " was_shared = 0 FROM json_each('{' || ?2 || '}') pair"
                                  " WHERE +storage_volume_id = CAST(pair.key AS INTEGER) AND " OF_INSTANCE,
                                  "is", instance, pairs.data);
    buf_free(&pairs);
    return status;
}

static int bind_disks(struct storing *in, const struct volume_map *map, struct error *err)
{
    struct snapshot *snapshots = NULL;
    size_t count = 0;
    int64_t has_unbound = 0;
    if (sql_get_int(in->sql, &has_unbound, err,
                    "SELECT EXISTS (SELECT 1 FROM instances_snapshots_references WHERE " OF_INSTANCE
                    " AND kind = ?2 AND storage_volume_id IS NULL)",
                    "ii", in->instance, (int64_t)REFERENCE_VOLUME) != STATUS_OK ||
        (has_unbound != 0 && snapshots_load(in->sql, &(struct snapshot_filter){.instance = in->instance}, in->arena,
                                            &snapshots, &count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct device_set devices = snapshot_devices(snapshots[i].was, in->arena);
        volume_map_apply(map, &devices, in->arena);
        in->snapshot = snapshots[i].id;
        if (store_disks(in, &devices, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int references_bind_renamed_disks(struct sql *sql, int64_t instance, const struct volume_map *map, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    const int status = bind_disks(&(struct storing){.sql = sql, .arena = &arena, .instance = instance}, map, err);
    arena_clear(&arena);
    return status;
}

int references_bind_disks(struct sql *sql, int64_t instance, struct error *err)
{
    return references_bind_renamed_disks(sql, instance, &(struct volume_map){}, err);
}

int references_keep_attached(struct sql *sql, int64_t instance, struct error *err)
{
    return sql_exec(sql, err,
                    "UPDATE instances_snapshots_references AS r SET storage_volume_id = NULL WHERE " OF_INSTANCE
                    " AND +storage_volume_id IS NOT NULL AND NOT EXISTS (SELECT 1 FROM instances_disks d"
                    " WHERE d.instance_id = ?1 AND d.storage_volume_id = r.storage_volume_id)",
                    "i", instance);
}

static const struct project_object {
    enum reference_kind kind;
    const char *table;
    int (*find)(struct sql *sql, int64_t project, const char *name, int64_t *id, struct error *err);
} PROJECT_OBJECTS[] = {{REFERENCE_NETWORK, "networks", networks_find_named},
                       {REFERENCE_ACL, "networks_acls", find_acl},
                       {REFERENCE_PROFILE, "profiles", find_profile}};

/* An object that this has already chosen finds itself again. */
static int enter_project(const struct storing *in, const struct project_object *object, struct error *err)
{
    const char *column = reference_column(object->kind);
    struct snapshot_references used = {};
    struct sql_stmt *s =
        sql_query(in->sql,
                  arena_printf(in->arena,
                               "SELECT id, name FROM %s WHERE id IN"
                               " (SELECT %s FROM instances_snapshots_references WHERE " OF_INSTANCE ")",
                               object->table, column),
                  "i", in->instance);
    while (sql_next(s)) {
        used.items = arena_grow(in->arena, used.items, used.count, sizeof *used.items);
        used.items[used.count++] =
            (struct snapshot_reference){.id = sql_int(s, 0), .name = arena_strdup(in->arena, sql_text(s, 1))};
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }

    const char *update = arena_printf(
        in->arena, "UPDATE instances_snapshots_references SET %s = nullif(?3, 0) WHERE +%s = ?2 AND " OF_INSTANCE,
        column, column);
    for (size_t i = 0; i < used.count; i++) {
        int64_t id = 0;
        if (object->find(in->sql, in->project, used.items[i].name, &id, err) != STATUS_OK ||
            (id != used.items[i].id &&
             sql_exec(in->sql, err, update, "iii", in->instance, used.items[i].id, id) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int references_enter_project(struct sql *sql, int64_t instance, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    struct storing in = {.sql = sql, .arena = &arena, .instance = instance};
    int status = sql_get_int(sql, &in.project, err, "SELECT project_id FROM instances WHERE id = ?1", "i", instance);
    for (size_t i = 0; i < countof(PROJECT_OBJECTS) && status == STATUS_OK; i++) {
        status = enter_project(&in, &PROJECT_OBJECTS[i], err);
    }
    arena_clear(&arena);
    return status;
}

int references_adopt_profiles(struct sql *sql, int64_t instance, struct error *err)
{
    if (sql_exec(sql, err, "DELETE FROM instances_snapshots_references WHERE " OF_INSTANCE " AND kind = ?2", "ii",
                 instance, (int64_t)REFERENCE_PROFILE) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "INSERT INTO instances_snapshots_references (snapshot_id, kind, label, profile_id)"
                    " SELECT s.id, ?2, p.name, p.id FROM instances_snapshots s JOIN instances_profiles u"
                    " USING (instance_id) JOIN profiles p ON p.id = u.profile_id WHERE s.instance_id = ?1",
                    "ii", instance, (int64_t)REFERENCE_PROFILE);
}
