/* Decides what each found volume is to the database, if other volumes claim to be the same object. See found.h. */
#include "found.h"

#include "proto/core/json_text.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/model/conditions.h"
#include "server/model/instances/instance_type.h"
#include "server/model/sql_values.h"
#include "server/services/instances/run/outdated_start.h"
#include "server/services/pools/pools.h"
#include "server/services/transfer/copies.h"
#include <string.h>

/* ---- the object in the database ---- */

static int list_instance(struct sql *sql, struct found_list *list, struct found *one, struct error *err)
{
    struct instance *instance = NULL;
    int64_t id = 0;
    /* It may have been renamed since. */
    int status = sql_get_int(sql, &id, err,
                             "SELECT coalesce((SELECT i.id FROM instances i JOIN projects p ON p.id = i.project_id"
                             " JOIN instances_config c ON c.instance_id = i.id AND c.key = 'volatile.uuid'"
                             " WHERE p.name = ?1 AND (i.name = ?2 OR c.value = ?3) ORDER BY c.value <> ?3), 0)",
                             "sss", one->project, one->name, one->description.uuid);
    if (status != STATUS_OK || id == 0) {
        return status;
    }
    if (instance_load_id(sql, id, list->arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *type = json_text(json_object_get(one->description.about, "container"), "type");
    one->listed =
        (struct listed_object){.id = id,
                               .name = instance->name,
                               .uuid = instance_uuid(instance),
                               .url = instance_url(list->arena, "instances", one->project, instance->name),
                               .member = instance->member,
                               .member_name = instance->member_name,
                               .pool_id = instance->pool_id,
                               .volume = str_empty(instance->volume) ? instance_uuid(instance) : instance->volume,
                               .created_ns = instance->created_ns,
                               .is_other_type = instance->type != instance_type_of(type)};
    return STATUS_OK;
}

/* Each member may have its own volume of one name. */
static int list_volume(struct sql *sql, struct found_list *list, struct found *one, struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT v.id, v.node_id, v.volume, v.creation_date, o.id, n.name, o." POOL_REMOTE " FROM storage_volumes v"
        " JOIN projects p ON p.id = v.project_id JOIN storage_pools o ON o.id = v.storage_pool_id"
        " JOIN nodes n ON n.id = v.node_id WHERE v.type = " SQL_VOLUME_CUSTOM
        " AND p.name = ?1 AND v.name = ?2 AND o.name = ?3 ORDER BY v.node_id = ?4, v.creation_date = ?5",
        "sssii", one->project, one->name, one->pool, (int64_t)one->member, one->description.created_ns);
    const struct condition object = {
        .object = CONDITION_VOLUME, .project = one->project, .pool = one->pool, .name = one->name};
    while (sql_next(row)) { /* the best match is the last */
        const uint64_t member = (uint64_t)sql_int(row, 1);
        if (member == one->member || sql_int(row, 3) == one->description.created_ns || sql_int(row, 6) != 0 ||
            found_is_missing(list, member, sql_int(row, 4), sql_text(row, 2))) {
            one->listed = (struct listed_object){.id = sql_int(row, 0),
                                                 .name = one->name,
                                                 .uuid = "",
                                                 .url = condition_url(&object, list->arena),
                                                 .member = member,
                                                 .member_name = arena_strdup(list->arena, sql_text(row, 5)),
                                                 .pool_id = sql_int(row, 4),
                                                 .volume = arena_strdup(list->arena, sql_text(row, 2)),
                                                 .created_ns = sql_int(row, 3)};
        }
    }
    return sql_done(row, err);
}

int rank_load_listed(struct sql *sql, struct found_list *list, struct found *one, struct error *err)
{
    struct listed_object *listed = &one->listed;
    const char *warning = NULL;
    if (found_is_replica(one)) { /* it never takes the place of an object */
        return STATUS_OK;
    }
    const int status = one->kind == VOLUME_ROOT ? list_instance(sql, list, one, err) : list_volume(sql, list, one, err);
    if (status != STATUS_OK || listed->id == 0) {
        return status;
    }
    if (outdated_find_warning(sql, listed->url, list->arena, &warning, err) != STATUS_OK) {
        return (int)err->code;
    }
    listed->is_outdated = warning != NULL;
    listed->is_missing = found_is_missing(list, listed->member, listed->pool_id, listed->volume);
    return listed->pool_id != 0 ? pool_spec_of(sql, listed->pool_id, listed->member, &listed->pool, list->arena, err)
                                : STATUS_OK;
}

/* ---- roles ---- */

static bool is_later_than(const struct found *one, const struct description *other)
{
    const struct description *own = &one->description;
    const struct listed_object *listed = &one->listed;
    if (!str_eq(own->uuid, listed->uuid) && str_eq(other->uuid, listed->uuid) && !str_eq(other->name, listed->name)) {
        return false; /* it was renamed, and another instance got its name */
    }
    /* The database knows nothing of the found volume, so that has been in use later, unless the two descriptions show
     * otherwise. One that the recovered cluster has written shows nothing. */
    return other->about == NULL || !str_eq(other->name, own->name) || other->epoch != own->epoch ||
           description_is_later(own, other);
}

/* The first search after a recovery compares the descriptions, and keeps its verdict as a warning. */
static bool is_newer(const struct found_list *list, const struct found *one)
{
    const struct listed_object *listed = &one->listed;
    if (list->member == 0) {
        return listed->is_outdated;
    }
    if (listed->created_ns > one->description.written_ns) {
        return false;
    }
    Covey__Internal__V1__VolumeSpec volume = COVEY__INTERNAL__V1__VOLUME_SPEC__INIT;
    struct description other = {.name = "", .uuid = ""};
    volume.kind = one->kind;
    volume.id = (char *)listed->volume;
    volume.pool = listed->pool;
    if (member_connected(listed->member)) {
        description_fetch(listed->member, &volume, list->arena, &other, ERROR_IGNORED);
    }
    const bool is_later = is_later_than(one, &other);
    json_decref(other.about);
    return is_later;
}

static enum found_role choose_role(const struct found_list *list, const struct found *one)
{
    if (one->listed.id == 0) {
        return found_is_replica(one) ? FOUND_COPY : FOUND_NEW;
    }
    if (one->listed.is_other_type) {
        return FOUND_COPY;
    }
    if (one->listed.is_missing) {
        return FOUND_MOVED;
    }
    return is_newer(list, one) ? FOUND_NEWER : FOUND_COPY;
}

static bool is_same_object(const struct found *one, const struct found *other)
{
    if (one->kind != other->kind || !str_eq(one->project, other->project)) {
        return false;
    }
    if (one->listed.id != 0 || other->listed.id != 0) {
        return one->listed.id == other->listed.id;
    }
    if (one->kind == VOLUME_ROOT) {
        return str_eq(one->name, other->name) ||
               (!str_empty(one->description.uuid) && str_eq(one->description.uuid, other->description.uuid));
    }
    return str_eq(one->name, other->name) && str_eq(one->pool, other->pool) &&
           (one->member == other->member || one->description.created_ns == other->description.created_ns);
}

/* Of several volumes for one object, only one stays more than a copy. */
static void demote_rivals(struct found_list *list, Covey__Internal__V1__VolumeKind kind)
{
    for (struct found *one = list->items; one != list->items + list->count; one++) {
        for (struct found *other = list->items; other != one && one->kind == kind; other++) {
            if (one->role == FOUND_COPY || other->role == FOUND_COPY || !is_same_object(one, other)) {
                continue;
            }
            const bool wins = one->follows_root != other->follows_root
                                  ? one->follows_root
                                  : description_is_later(&one->description, &other->description);
            (wins ? other : one)->role = FOUND_COPY;
        }
    }
}

static bool attaches(const struct found *root, const struct found *volume)
{
    const char *name = NULL;
    json_t *device = NULL;
    json_object_foreach(json_object_get(json_object_get(root->description.about, "container"), "expanded_devices"),
                        name, device)
    {
        const char *source = json_text(device, "source");
        const size_t length = strlen(volume->name);
        if (str_eq(json_text(device, "pool"), volume->pool) && strncmp(source, volume->name, length) == 0 &&
            (source[length] == '\0' || source[length] == '/')) {
            return true;
        }
    }
    return false;
}

/* An instance needs its volumes on its own member, whatever the times of their descriptions are. */
static void follow_root(const struct found_list *list, struct found *volume)
{
    for (const struct found *root = list->items; root != list->items + list->count; root++) {
        if (root->kind != VOLUME_ROOT || root->member != volume->member || !attaches(root, volume) ||
            (!str_eq(root->project, volume->project) && !str_eq(volume->project, default_project))) {
            continue;
        }
        if (root->role != FOUND_COPY) {
            volume->role = volume->role == FOUND_COPY ? FOUND_NEWER : volume->role;
            volume->follows_root = root->role != FOUND_NEW;
            return;
        }
    }
    for (const struct found *root = list->items; root != list->items + list->count; root++) {
        if (root->kind == VOLUME_ROOT && root->member == volume->member && volume->role == FOUND_NEWER &&
            root->role == FOUND_COPY && !found_is_replica(root) && attaches(root, volume)) {
            volume->role = FOUND_COPY;
        }
    }
}

void rank_found(struct found_list *list)
{
    for (size_t i = 0; i < list->count; i++) {
        list->items[i].role = choose_role(list, &list->items[i]);
    }
    demote_rivals(list, VOLUME_ROOT);
    for (size_t i = 0; i < list->count; i++) {
        if (list->items[i].kind == VOLUME_CUSTOM && !found_is_replica(&list->items[i])) {
            follow_root(list, &list->items[i]);
        }
    }
    demote_rivals(list, VOLUME_CUSTOM);
}
