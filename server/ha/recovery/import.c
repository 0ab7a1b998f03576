/* Imports found volumes by creating rows or pointing them at the new location. One transaction covers all of them, and
 * nothing changes on disk. */
#include "found.h"

#include "proto/core/json_text.h"
#include "proto/core/time_text.h"
#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/quota.h"
#include "server/core/base/timestamp.h"
#include "server/ha/replicas/lost_copy.h"
#include "server/ha/replicas/lost_replicas.h"
#include "server/model/instances/instance_type.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/run/lost_start.h"
#include "server/services/instances/run/power.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/content_change.h"
#include "server/services/volumes/lineages.h"
#include "server/services/volumes/replica_rows.h"
#include "users.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__FindVolumesResponse Response;

struct import {
    struct found_list *list;
    struct arena *arena;
    struct changed_volumes copies; /* the volumes that have got a `-lost` copy, on any member */
    int64_t *replaced;             /* the instances that keep the roots that were replaced */
    size_t replaced_count;
};

static void read_config(const json_t *from, struct settings *config, struct arena *arena)
{
    json_t *value;
    const char *key;
    json_object_foreach(json_object_get(from, "config"), key, value)
    {
        settings_set(config, key, json_string_value(value), arena);
    }
}

static int import_settings(struct sql *sql, int64_t instance, const char *snapshot, const json_t *volume,
                           struct arena *arena, struct error *err)
{
    struct settings config = {0};
    read_config(volume, &config, arena);
    return config.count == 0 && *json_text(volume, "description") == '\0'
               ? STATUS_OK
               : volume_settings_write(sql, instance, snapshot, &config, json_text(volume, "description"), err);
}

/* ---- snapshots ---- */

static int import_root_snapshot(struct sql *sql, const struct described_snapshot *one, struct arena *arena,
                                struct error *err)
{
    Covey__V1__InstanceSnapshot *was = (Covey__V1__InstanceSnapshot *)codec_from_json(
        &covey__v1__instance_snapshot__descriptor, one->item, arena, err);
    struct snapshot row = {.instance_id = one->parent, .name = one->name, .volume = one->volume, .was = was};
    if (was == NULL || timestamp_read(was->created_at, "created_at", &row.created_ns, err) != STATUS_OK ||
        timestamp_read(was->expires_at, "expires_at", &row.expires_ns, err) != STATUS_OK ||
        snapshot_insert(sql, &row, "", err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *volume = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(one->description->about, "volume_snapshots"), i, volume)
    {
        if (str_eq(json_text(volume, "name"), was->name)) {
            return import_settings(sql, one->parent, one->name, volume, arena, err);
        }
    }
    return STATUS_OK;
}

static int import_volume_snapshot(struct sql *sql, const struct described_snapshot *one, struct arena *arena,
                                  struct error *err)
{
    Covey__V1__StorageVolumeSnapshot *was = (Covey__V1__StorageVolumeSnapshot *)codec_from_json(
        &covey__v1__storage_volume_snapshot__descriptor, one->item, arena, err);
    struct volume_snapshot row = {.volume_id = one->parent, .name = one->name, .volume = one->volume};
    if (was == NULL || timestamp_read(was->created_at, "created_at", &row.created_ns, err) != STATUS_OK ||
        timestamp_read(was->expires_at, "expires_at", &row.expires_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    row.description = was->description;
    settings_from_map(&row.config, was->config, was->n_config, arena);
    return volume_snapshot_add(sql, &row, "", err);
}

int import_snapshot(struct sql *sql, const struct described_snapshot *snapshot, struct arena *arena, struct error *err)
{
    return snapshot->kind == VOLUME_ROOT ? import_root_snapshot(sql, snapshot, arena, err)
                                         : import_volume_snapshot(sql, snapshot, arena, err);
}

/* A move takes over the snapshots of a replica. */
int import_release_snapshots(struct sql *sql, const struct found *one, struct error *err)
{
    static const char *const steps[] = {"DELETE FROM instances_replicas WHERE volume = ?1",
                                        "DELETE FROM instances_replicas_parts WHERE volume = ?1",
                                        "DELETE FROM volume_copies WHERE volume = ?1"};
    const char *name = NULL;
    json_t *id = NULL;
    json_object_foreach(json_object_get(json_object_get(one->description.about, ABOUT_OWN), ABOUT_SNAPSHOTS), name, id)
    {
        for (size_t i = 0; i < countof(steps) && json_is_string(id); i++) {
            if (sql_exec(sql, err, steps[i], "s", json_string_value(id)) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

/* Replaces the object's snapshots. Leaves out those whose volume is unknown, or belongs to another object. */
static int import_snapshots(struct sql *sql, const struct found *one, int64_t parent, struct arena *arena,
                            struct error *err)
{
    const size_t count = json_array_size(described_snapshots(&one->description, one->kind));
    int status =
        sql_exec(sql, err,
                 one->kind == VOLUME_ROOT ? "DELETE FROM instances_snapshots WHERE instance_id = ?1"
                                          : "DELETE FROM storage_volumes_snapshots WHERE storage_volume_id = ?1",
                 "i", parent);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        const struct described_snapshot snapshot = described_snapshot_at(&one->description, one->kind, parent, i);
        int64_t rows = 0;
        if (snapshot.volume == NULL) {
            continue;
        }
        status = sql_get_int(sql, &rows, err,
                             "SELECT (SELECT count(*) FROM instances_snapshots WHERE volume = ?1)"
                             " + (SELECT count(*) FROM storage_volumes_snapshots WHERE volume = ?1)",
                             "s", snapshot.volume);
        if (status == STATUS_OK && rows == 0) {
            status = import_snapshot(sql, &snapshot, arena, err);
        }
    }
    return status;
}

/* ---- instances ---- */

/* Selects the `-lost` volumes that a copy of an instance on this member attaches. */
static struct changed_volumes copies_on(const struct import *in, uint64_t member, int64_t instance)
{
    const size_t bytes = (in->copies.followers.count + 1) * sizeof(struct volume);
    struct changed_volumes out = {{arena_alloc(in->arena, bytes), 0}, arena_alloc(in->arena, bytes), instance};
    for (size_t i = 0; i < in->copies.followers.count; i++) {
        if (in->copies.left[i].member == member) {
            out.left[out.followers.count] = in->copies.left[i];
            out.followers.volumes[out.followers.count++] = in->copies.followers.volumes[i];
        }
    }
    return out;
}

static int configure_copy(struct sql *sql, const struct import *in, const struct instance *original, int64_t copy,
                          struct error *err)
{
    const struct changed_volumes volumes = copies_on(in, original->member, copy);
    if (lost_copy_configure(sql, original, &volumes, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE instances SET ephemeral = 0, description = ?2 WHERE id = ?1", "is", copy,
                    arena_printf(in->arena, "Data that member %s held for instance %s when the database was recovered",
                                 original->member_name, original->name));
}

int import_request_start(struct sql *sql, int64_t instance, struct error *err)
{
    char operation[37];
    struct power_change start = {.instance = instance, .event = POWER_RESUME, .due_from = operation};
    uuid_new(operation); /* like that of an operation that has ended */
    return power_apply(sql, &start, err);
}

static int insert_instance(struct sql *sql, const struct import *in, const struct found *one, int64_t pool, int64_t *id,
                           struct error *err)
{
    struct arena *arena = in->arena;
    const char *name = one->name;
    const Covey__V1__Instance *was = (const Covey__V1__Instance *)codec_from_json(
        &covey__v1__instance__descriptor, json_object_get(one->description.about, "container"), arena, err);
    struct spec own = {0};
    int64_t project = 0, created = 0, used = 0, profiles[INSTANCE_PROFILES_MAX];
    if (was == NULL || project_id(sql, one->project, &project, err) != STATUS_OK ||
        profiles_resolve(sql, project, was->profiles, was->n_profiles, profiles, err) != STATUS_OK ||
        timestamp_read(was->created_at, "created_at", &created, err) != STATUS_OK ||
        timestamp_read(was->last_used_at, "last_used_at", &used, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_from_map(&own.config, was->config, was->n_config, arena);
    settings_set(&own.config, "volatile.last_state.idmap", NULL, arena); /* the volume stores it too */
    devices_from_map(&own.devices, was->devices, was->n_devices, arena);
    struct instance original = {.project_id = project,
                                .member = one->member,
                                .member_name = one->member_name,
                                .project = one->project,
                                .name = one->name,
                                .profile_ids = profiles,
                                .profile_count = was->n_profiles,
                                .own = own};
    if (one->role == FOUND_COPY &&
        (lost_copy_choose_name(sql, &original, 1, arena, &name, err) != STATUS_OK ||
         instance_expand(sql, profiles, was->n_profiles, &own, &original.expanded, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    int status = sql_exec(sql, err,
                          "INSERT INTO instances (node_id, project_id, name, architecture, ephemeral, creation_date,"
                          " last_use_date, description, storage_pool_id, volume, type)"
                          " VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11)",
                          "iisiiiisisi", (int64_t)one->member, project, name, architecture_id(was->architecture),
                          (int64_t)was->ephemeral, created, used, was->description, pool, one->id,
                          (int64_t)instance_type_of(was->type));
    if (status != STATUS_OK) {
        return status;
    }
    *id = sql_last_id(sql);
    if (lineage_continue(sql, *id, one->description.lineage, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < was->n_profiles; i++) {
        if (sql_exec(sql, err,
                     "INSERT INTO instances_profiles (instance_id, profile_id, apply_order) VALUES (?1, ?2, ?3)", "iii",
                     *id, profiles[i], (int64_t)i + 1) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (one->role == FOUND_COPY) {
        return configure_copy(sql, in, &original, *id, err);
    }
    if (spec_store(sql, "instance", *id, &own, arena, err) != STATUS_OK || power_import(sql, *id, err) != STATUS_OK ||
        import_request_start(sql, *id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_nics_hook(sql, NIC_COPY, *id, err);
}

static int keep_replaced_root(struct sql *sql, struct import *in, const struct instance *now, struct error *err)
{
    int64_t copy = 0;
    const char *name = NULL;
    /* The copy takes over the ID on disk, which only one row may have. */
    if (sql_exec(sql, err, "UPDATE instances SET volume = 'replaced' WHERE id = ?1", "i", now->id) != STATUS_OK ||
        lost_copy_insert(sql, now, in->arena, &copy, &name, err) != STATUS_OK ||
        configure_copy(sql, in, now, copy, err) != STATUS_OK || saved_state_fail_over(sql, now, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->replaced = arena_grow(in->arena, in->replaced, in->replaced_count, sizeof copy);
    in->replaced[in->replaced_count++] = copy;
    const struct changed_volumes volumes = copies_on(in, now->member, copy);
    return change_volumes_attach_in_snapshots(sql, &volumes, err);
}

/* The instance may have moved to another pool. */
static int set_root_pool(struct sql *sql, const struct instance *now, const char *pool, struct arena *arena,
                         struct error *err)
{
    const struct device_settings *root = root_device(&now->expanded.devices);
    struct settings options = {0};
    struct spec own = {0};
    if (root == NULL || str_eq(settings_get(&root->options, "pool"), pool)) {
        return STATUS_OK;
    }
    spec_overlay(&own, &now->own, arena);
    settings_overlay(&options, &root->options, arena);
    settings_set(&options, "pool", pool, arena);
    devices_add(&own.devices, root->name, arena)->options = options;
    return spec_replace(sql, "instance", now->id, &now->own, &own, err);
}

/* They have the older data, whatever their dates are. */
static int outdate_replicas(struct sql *sql, int64_t instance, uint64_t member, struct error *err)
{
    if (replicas_drop(sql, &(struct replica_filter){.instance = instance, .member = member}, err) != STATUS_OK ||
        content_change_mark_instance(sql, instance, err) != STATUS_OK ||
        replicas_mark(sql, &(struct replica_filter){.instance = instance}, REPLICA_OUTDATED, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE instances_replicas SET exact = 0, fingerprint = '' WHERE instance_id = ?1", "i",
                    instance);
}

/* The instance has a row, but its volume was found elsewhere. */
static int relocate_instance(struct sql *sql, struct import *in, const struct found *one, int64_t pool,
                             struct error *err)
{
    struct instance *now = NULL;
    if (instance_load_id(sql, one->listed.id, in->arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (now->member != one->listed.member || (!str_empty(now->volume) && !str_eq(now->volume, one->listed.volume))) {
        return error_set(err, STATUS_ABORTED, "The instance was moved meanwhile");
    }
    if ((one->role == FOUND_NEWER && keep_replaced_root(sql, in, now, err) != STATUS_OK) ||
        lost_replicas_continue(sql, now, one->description.lineage, in->arena, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE instances SET node_id = ?2, storage_pool_id = ?3, volume = ?4 WHERE id = ?1", "iiis",
                 now->id, (int64_t)one->member, pool, one->id) != STATUS_OK ||
        set_root_pool(sql, now, one->pool, in->arena, err) != STATUS_OK ||
        outdate_replicas(sql, now->id, one->member, err) != STATUS_OK ||
        import_request_start(sql, now->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_nics_hook(sql, NIC_MOVE, now->id, err);
}

/* Their records have the names of the original's volumes. */
static int bind_snapshots_of_copy(struct sql *sql, const struct import *in, const struct instance *copy,
                                  struct error *err)
{
    const struct changed_volumes volumes = copies_on(in, copy->member, copy->id);
    struct volume_map map = {};
    for (size_t i = 0; i < volumes.followers.count; i++) {
        volume_map_add(&map, volume_ref_of(&volumes.followers.volumes[i]), volume_ref_of(&volumes.left[i]), in->arena);
    }
    return references_bind_renamed_disks(sql, copy->id, &map, err);
}

static int import_instance(struct sql *sql, struct import *in, const struct found *one, int64_t pool, struct error *err)
{
    const bool is_new = one->role == FOUND_NEW || one->role == FOUND_COPY;
    int64_t id = one->listed.id;
    struct instance *instance = NULL;
    int status = is_new ? insert_instance(sql, in, one, pool, &id, err) : relocate_instance(sql, in, one, pool, err);
    if (status != STATUS_OK || import_snapshots(sql, one, id, in->arena, err) != STATUS_OK ||
        import_settings(sql, id, NULL, json_object_get(one->description.about, "volume"), in->arena, err) !=
            STATUS_OK ||
        instance_load_id(sql, id, in->arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_event(is_new ? "instance-created" : "instance-updated", instance, NULL, NULL);
    return one->role == FOUND_COPY ? bind_snapshots_of_copy(sql, in, instance, err) : STATUS_OK;
}

/* ---- custom volumes ---- */

/* `original` has the name under which instances attach the volume. */
static int keep_volume_copy(struct sql *sql, struct import *in, const struct volume *original, int64_t *id,
                            struct error *err)
{
    struct changed_volumes *copies = &in->copies;
    struct volume copy;
    if (change_volumes_keep_lost(sql, original, 0, in->arena, &copy, err) != STATUS_OK) {
        return (int)err->code;
    }
    copies->left = arena_grow(in->arena, copies->left, copies->followers.count, sizeof copy);
    copies->followers.volumes = arena_grow(in->arena, copies->followers.volumes, copies->followers.count, sizeof copy);
    copies->left[copies->followers.count] = copy;
    copies->followers.volumes[copies->followers.count++] = *original;
    *id = copy.id;
    return sql_exec(sql, err, "UPDATE storage_volumes SET description = ?2 WHERE id = ?1", "is", copy.id,
                    arena_printf(in->arena, "Data that member %s held for volume %s when the database was recovered",
                                 original->member_name, original->name));
}

static int relocate_volume(struct sql *sql, struct import *in, const struct found *one, const struct settings *config,
                           struct error *err)
{
    struct volume *now = NULL;
    int64_t copy = 0;
    if (volume_load(sql, one->listed.id, in->arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_eq(now->volume, one->listed.volume)) {
        return error_set(err, STATUS_ABORTED, "The volume was moved meanwhile");
    }
    if (sql_exec(sql, err, "UPDATE storage_volumes SET node_id = ?2, volume = ?3 WHERE id = ?1", "iis", now->id,
                 (int64_t)one->member, one->id) != STATUS_OK ||
        (one->role == FOUND_NEWER && keep_volume_copy(sql, in, now, &copy, err) != STATUS_OK)) {
        return (int)err->code;
    }
    volume_note_change();
    return volume_store_config(sql, now->id, config, err);
}

static int place_volume(struct sql *sql, struct import *in, const struct found *one, struct volume *found, int64_t *id,
                        struct error *err)
{
    *id = one->listed.id;
    if (one->role == FOUND_COPY) {
        return keep_volume_copy(sql, in, found, id, err);
    }
    if (one->role != FOUND_NEW) {
        return relocate_volume(sql, in, one, &found->config, err);
    }
    const int64_t created_ns = found->created_ns;
    if (volume_insert(sql, found, 0, err) != STATUS_OK || disks_bind_restored(sql, found->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    *id = found->id;
    return sql_exec(sql, err, "UPDATE storage_volumes SET creation_date = ?2 WHERE id = ?1", "ii", *id, created_ns);
}

static int import_volume(struct sql *sql, struct import *in, const struct found *one, int64_t pool, struct error *err)
{
    struct arena *arena = in->arena;
    const Covey__V1__StorageVolume *was = (const Covey__V1__StorageVolume *)codec_from_json(
        &covey__v1__storage_volume__descriptor, json_object_get(one->description.about, "volume"), arena, err);
    if (was == NULL) {
        return (int)err->code;
    }
    struct volume *volume = NULL, found = {.pool_id = pool,
                                           .member = one->member,
                                           .pool = one->pool,
                                           .project = one->project,
                                           .name = one->name,
                                           .description = was->description,
                                           .volume = one->id,
                                           .member_name = one->member_name,
                                           .iso = str_eq(was->content_type, "iso")};
    int64_t id = 0;
    found.block = found.iso || str_eq(was->content_type, "block");
    settings_from_map(&found.config, was->config, was->n_config, arena);
    if (project_id(sql, one->project, &found.project_id, err) != STATUS_OK ||
        timestamp_read(was->created_at, "created_at", &found.created_ns, err) != STATUS_OK ||
        place_volume(sql, in, one, &found, &id, err) != STATUS_OK ||
        import_snapshots(sql, one, id, arena, err) != STATUS_OK ||
        volume_load(sql, id, arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    volume_lifecycle(NULL, id != one->listed.id ? "storage-volume-created" : "storage-volume-updated", volume, NULL,
                     NULL);
    return STATUS_OK;
}

static int import_found(struct sql *sql, struct import *in, const struct found *one, struct error *err)
{
    int64_t pool = 0;
    if (sql_get_int(sql, &pool, err, "SELECT id FROM storage_pools WHERE name = ?1", "s", one->pool) != STATUS_OK) {
        return (int)err->code;
    }
    int status =
        one->kind == VOLUME_ROOT ? import_instance(sql, in, one, pool, err) : import_volume(sql, in, one, pool, err);
    return status == STATUS_OK ? status : error_prefix(err, "\"%s\" in project \"%s\"", one->name, one->project);
}

/* ---- handlers ---- */

static char *describe_role(const struct found_list *list, const struct found *one)
{
    struct arena *arena = list->arena;
    if (found_is_replica(one)) {
        char taken[TIME_TEXT_SIZE];
        time_text_utc(one->description.taken_ns / 1000000000, taken);
        return arena_printf(arena, "This replica of %s on %s %s.%s", taken, one->member_name,
                            one->role == FOUND_REPLICA ? "stays a replica" : "becomes a copy with the suffix -lost",
                            one->kind == VOLUME_ROOT && found_lacks_volume(list, one)
                                ? " It is incomplete: a custom volume is missing."
                                : "");
    }
    if (one->role == FOUND_NEWER) {
        return arena_printf(arena,
                            "This newer data on %s replaces \"%s\" on %s, which is %skept with the suffix -lost.",
                            one->member_name, one->listed.name, one->listed.member_name,
                            one->kind == VOLUME_ROOT ? "stopped and " : "");
    }
    return one->role == FOUND_COPY
               ? arena_printf(arena, "Another volume has that name, so this one on %s gets the suffix -lost.",
                              one->member_name)
               : "";
}

static Response *build_response(const struct found_list *list)
{
    Response *out = arena_alloc(list->arena, sizeof *out);
    covey__internal__v1__find_volumes_response__init(out);
    out->unknown_volumes = arena_alloc(list->arena, (list->count + 1) * sizeof(void *));
    out->dependency_errors = arena_alloc(list->arena, (list->missing_count + 1) * sizeof(void *));
    for (size_t i = 0; i < list->count; i++) {
        const struct found *found = &list->items[i];
        Covey__Internal__V1__FoundVolume *one = arena_alloc(list->arena, sizeof *one);
        covey__internal__v1__found_volume__init(one);
        one->name = (char *)found->name;
        const char *type =
            json_string_value(json_object_get(json_object_get(found->description.about, "container"), "type"));
        one->type = (char *)(found->kind == VOLUME_ROOT ? instance_type_name(instance_type_of(type)) : "volume");
        one->snapshotcount = (int64_t)json_object_size(
            json_object_get(json_object_get(found->description.about, ABOUT_OWN), ABOUT_SNAPSHOTS));
        one->project = (char *)found->project;
        one->pool = (char *)found->pool;
        one->location = (char *)found->member_name;
        one->note = describe_role(list, found);
        out->unknown_volumes[out->n_unknown_volumes++] = one;
    }
    for (size_t i = 0; i < list->missing_count; i++) {
        out->dependency_errors[out->n_dependency_errors++] = (char *)list->missing[i];
    }
    return out;
}

static int search_volumes(struct rpc_call *call, const Covey__Internal__V1__FindVolumesRequest *request,
                          struct found_list *list, Response **response, struct error *err)
{
    *list = (struct found_list){.arena = rpc_arena(call), .request = request};
    pool_search_run(true);
    int status = found_search(list, err);
    if (status == STATUS_OK) {
        *response = build_response(list);
    }
    return status;
}

int find_volumes(struct rpc_call *call, const Covey__Internal__V1__FindVolumesRequest *request,
                 Covey__Internal__V1__FindVolumesResponse **response, struct error *err, void *ud)
{
    struct found_list list;
    int status = search_volumes(call, request, &list, response, err);
    found_free(&list);
    return status;
}

/* Creates a pool that only the request names, with the configuration that one of its volumes describes, overridden by
 * the request. The pool's content is kept. */
static int create_pool(const struct rpc_call *call, const struct found_list *list,
                       const Covey__Internal__V1__SearchedPool *asked, struct error *err)
{
    Covey__V1__CreateStoragePoolRequest create = COVEY__V1__CREATE_STORAGE_POOL_REQUEST__INIT;
    struct settings config = {0};
    ProtobufCMessage *answer = NULL;
    for (size_t i = 0; i < list->count && config.count == 0; i++) {
        if (str_eq(list->items[i].pool, asked->name)) {
            read_config(json_object_get(list->items[i].description.about, "pool"), &config, list->arena);
        }
    }
    settings_set(&config, "volatile.initial_source", NULL, list->arena); /* creation sets it */
    for (size_t i = 0; i < asked->n_config; i++) {
        settings_set(&config, asked->config[i]->key, asked->config[i]->value, list->arena);
    }
    create.name = asked->name;
    create.driver = asked->driver;
    create.description = asked->description;
    create.config = settings_to_map(&config, &covey__v1__create_storage_pool_request__config_entry__descriptor,
                                    &create.n_config, list->arena);
    int status =
        ask_cluster(call, "covey.v1.StoragePools", "CreateStoragePool", &create.base, &answer, list->arena, err);
    return status == STATUS_ALREADY_EXISTS ? STATUS_OK : status;
}

/* The copy attaches only the volumes of its own replica. */
static int import_replica(struct sql *sql, struct found_list *list, const struct found *root, struct error *err)
{
    struct import in = {.list = list, .arena = list->arena};
    for (const struct found *part = list->items; part != list->items + list->count; part++) {
        if (found_is_part_of(part, root) && import_found(sql, &in, part, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return import_found(sql, &in, root, err);
}

static bool has_copied_root(const struct found_list *list, const struct found *part)
{
    for (const struct found *root = list->items; root != list->items + list->count; root++) {
        if (root->role == FOUND_COPY && found_is_part_of(part, root)) {
            return true;
        }
    }
    return false;
}

static int import_replicas(struct sql *sql, struct found_list *list, struct error *err)
{
    for (const struct found *one = list->items; one != list->items + list->count; one++) {
        if (!found_is_replica(one) || one->role != FOUND_COPY) {
            continue;
        }
        if (import_release_snapshots(sql, one, err) != STATUS_OK ||
            (!has_copied_root(list, one) && import_replica(sql, list, one, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return replica_search_write(sql, list, NULL, err);
}

/* Custom volumes come first, because instances may attach them. Copies take the names that are left. */
static int write_imports(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    static const struct {
        Covey__Internal__V1__VolumeKind kind;
        unsigned roles;
    } rounds[] = {{VOLUME_CUSTOM, 1U << FOUND_NEW},
                  {VOLUME_CUSTOM, 1U << FOUND_MOVED | 1U << FOUND_NEWER},
                  {VOLUME_CUSTOM, 1U << FOUND_COPY},
                  {VOLUME_ROOT, 1U << FOUND_NEW},
                  {VOLUME_ROOT, 1U << FOUND_MOVED | 1U << FOUND_NEWER},
                  {VOLUME_ROOT, 1U << FOUND_COPY}};
    struct import *in = ud;
    const struct found_list *list = in->list;
    *in = (struct import){.list = in->list, .arena = in->arena};
    for (size_t i = 0; i < countof(rounds); i++) {
        for (const struct found *one = list->items; one != list->items + list->count; one++) {
            if (one->kind == rounds[i].kind && !found_is_replica(one) && (rounds[i].roles & 1U << one->role) != 0 &&
                import_found(sql, in, one, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    if (import_replicas(sql, in->list, err) != STATUS_OK || users_resume(sql, list, err) != STATUS_OK) {
        return (int)err->code;
    }
    return found_settle_warnings(sql, list, err);
}

struct link_target {
    const struct found *one;
    struct arena *arena;
    int64_t instance;
    struct volume *volume;
};

static int read_imported(struct sql *sql, void *ud, struct error *err)
{
    struct link_target *in = ud;
    int64_t id = 0;
    if (in->one->kind == VOLUME_ROOT) {
        return sql_get_int(sql, &in->instance, err, "SELECT id FROM instances WHERE volume = ?1", "s", in->one->id);
    }
    if (sql_get_int(sql, &id, err, "SELECT id FROM storage_volumes WHERE volume = ?1", "s", in->one->id) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_load(sql, id, in->arena, &in->volume, err);
}

/* Recreates the symbolic links by name, which may be missing. */
static void restore_links(const struct found_list *list)
{
    for (size_t i = 0; i < list->count; i++) {
        struct link_target in = {.one = &list->items[i], .arena = list->arena};
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_imported, &in, NULL, ERROR_IGNORED) != STATUS_OK) {
            continue;
        }
        if (in.volume != NULL) {
            volume_name_follow(in.volume);
        } else {
            instance_names_follow(in.instance);
        }
    }
}

struct lost_copy {
    int64_t id;
    struct arena *arena;
    struct instance *instance;
    struct volume *volume;
};

static int read_lost_instance(struct sql *sql, void *ud, struct error *err)
{
    struct lost_copy *in = ud;
    return instance_load_id(sql, in->id, in->arena, &in->instance, err);
}

static int read_lost_volume(struct sql *sql, void *ud, struct error *err)
{
    struct lost_copy *in = ud;
    return volume_load(sql, in->id, in->arena, &in->volume, err);
}

/* Stops the replaced instances, which the reconciler repeats for a member that does not answer, and gives the copies
 * their new names on disk. */
static void finish_copies(const struct import *in)
{
    for (size_t i = 0; i < in->replaced_count; i++) {
        struct lost_copy copy = {.id = in->replaced[i], .arena = in->arena};
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_lost_instance, &copy, NULL, ERROR_IGNORED) != STATUS_OK) {
            continue;
        }
        if (member_online(the_daemon, copy.instance->member)) {
            lost_start_prepare(copy.instance, ERROR_IGNORED);
        }
        instance_event("instance-created", copy.instance, NULL, NULL);
    }
    for (size_t i = 0; i < in->copies.followers.count; i++) {
        struct lost_copy copy = {.id = in->copies.left[i].id, .arena = in->arena};
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_lost_volume, &copy, NULL, ERROR_IGNORED) == STATUS_OK) {
            volume_name_follow(copy.volume);
            volume_describe(volume_url(copy.volume, "custom", in->arena), copy.volume->project);
        }
    }
}

static int import_all(struct rpc_call *call, struct found_list *list, struct error *err)
{
    struct import import = {.list = list, .arena = list->arena};
    if (users_check_stopped(list, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < list->request->n_pools; i++) {
        const Covey__Internal__V1__SearchedPool *pool = list->request->pools[i];
        if (!str_empty(pool->driver) && create_pool(call, list, pool, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (daemon_write_call(call, "take", write_imports, &import, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    finish_copies(&import);
    restore_links(list);
    log_info("volume.taken", "count=%zu", list->count);
    return STATUS_OK;
}

int take_volumes(struct rpc_call *call, const Covey__Internal__V1__FindVolumesRequest *request,
                 Covey__Internal__V1__FindVolumesResponse **response, struct error *err, void *ud)
{
    struct found_list list;
    int status = search_volumes(call, request, &list, response, err);
    if (status == STATUS_OK && list.missing_count == 0) {
        status = import_all(call, &list, err);
    }
    found_free(&list);
    return status;
}
