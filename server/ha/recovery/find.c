/* Searches the pools of all reachable members for volumes that no database row refers to. A description counts only for
 * the volume that it names, because copies carry the description of their source. If an object's row names a volume
 * that does not exist, the object is where its volume is found: it was moved after the backup from which the database
 * was restored. */
#include "found.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/model/sql_values.h"
#include "server/services/instances/rules.h"
#include "server/services/pools/pools.h"
#include "server/services/transfer/copies.h"
#include "server/services/volumes/replica_parts.h"
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

enum { SEARCH_TIMEOUT_MS = 60000 };

struct place { /* a pool on a member */
    uint64_t member;
    const char *member_name;
    Covey__Internal__V1__PoolSpec *pool;
    VolumeSpec **volumes;
    size_t count;
    bool searched;
};

struct search {
    struct found_list *list;
    struct arena *arena;
    struct place *places;
    size_t place_count;
    const char **known; /* sorted IDs of the volumes that rows refer to */
    size_t known_count;
};

/* ---- where to search ---- */

/* Adds the members on which the pool was created. Members on which it is only defined have no volumes in it. */
static int add_places(struct sql *sql, struct search *in, const char *name, struct error *err)
{
    struct phased_row pool = {0};
    if (phased_load(sql, &pool_kind, name, &pool, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT n.id, n.name FROM storage_pools_nodes p JOIN nodes n ON n.id = p.node_id"
                                   " WHERE p.storage_pool_id = ?1 AND p.state = ?2 ORDER BY n.id",
                                   "ii", pool.id, (int64_t)PHASED_CREATED);
    const size_t first = in->place_count;
    while (sql_next(s)) {
        in->places = arena_grow(in->arena, in->places, in->place_count, sizeof *in->places);
        in->places[in->place_count++] =
            (struct place){.member = (uint64_t)sql_int(s, 0), .member_name = arena_strdup(in->arena, sql_text(s, 1))};
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = first; i < in->place_count; i++) {
        if (pool_spec_of(sql, pool.id, in->places[i].member, &in->places[i].pool, in->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Adds a pool that the database does not know, using the location in the request. */
static int add_unknown(struct search *in, const Covey__Internal__V1__SearchedPool *requested, struct error *err)
{
    if (daemon_clustered(the_daemon)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Storage pool recovery not supported when clustered");
    }
    if (pool_name_check(requested->name, err) != STATUS_OK || pool_driver_check(requested->driver, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__Internal__V1__PoolSpec *pool = arena_alloc(in->arena, sizeof *pool);
    covey__internal__v1__pool_spec__init(pool);
    pool->name = requested->name;
    pool->driver = requested->driver;
    pool->config = (void *)requested->config; /* all string map entries have the same layout */
    pool->n_config = requested->n_config;
    in->places = arena_grow(in->arena, in->places, in->place_count, sizeof *in->places);
    in->places[in->place_count++] =
        (struct place){.member = daemon_id(the_daemon), .member_name = "none", .pool = pool};
    return STATUS_OK;
}

static int read_places(struct sql *sql, void *ud, struct error *err)
{
    static const char volumes[] =
        "SELECT volume FROM instances UNION SELECT value FROM instances_config WHERE key = 'volatile.uuid'"
        " UNION SELECT volume FROM storage_volumes"
        " UNION SELECT volume FROM volume_copies WHERE epoch = " COPIES_EPOCH /* see leftovers.c */
        " UNION SELECT volume FROM instances_replicas";
    struct search *in = ud;
    in->place_count = in->known_count = 0;
    for (size_t i = 0; i < in->list->request->n_pools; i++) {
        const Covey__Internal__V1__SearchedPool *requested = in->list->request->pools[i];
        struct error unknown = ERROR_INIT;
        int status = add_places(sql, in, requested->name, &unknown);
        if (status == STATUS_NOT_FOUND && !str_empty(requested->driver)) {
            status = add_unknown(in, requested, err);
        } else if (status != STATUS_OK) {
            *err = unknown;
        }
        if (status != STATUS_OK) {
            return status;
        }
    }
    struct sql_stmt *s = sql_query(
        sql, arena_printf(in->arena, "%s UNION SELECT volume FROM instances_replicas_parts ORDER BY 1", volumes), "");
    while (sql_next(s)) {
        in->known = arena_grow(in->arena, in->known, in->known_count, sizeof *in->known);
        in->known[in->known_count++] = arena_strdup(in->arena, sql_text(s, 0));
    }
    return sql_done(s, err);
}

/* ---- searching the pools ---- */

static int compare_ids(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

static bool is_known(const struct search *in, const char *id)
{
    return in->known_count > 0 && bsearch(&id, in->known, in->known_count, sizeof *in->known, compare_ids) != NULL;
}

/* If two volumes claim the same name, the one that was changed later is the object. */
static void add_found(struct found_list *list, const struct found *one)
{
    for (size_t i = 0; i < list->count; i++) {
        struct found *other = &list->items[i];
        if (other->kind == one->kind && str_eq(other->project, one->project) && str_eq(other->name, one->name) &&
            (one->kind == VOLUME_ROOT || str_eq(other->pool, one->pool))) {
            const struct found *older = other->written_ns < one->written_ns ? other : one;
            log_info("volume.left", "volume=%s name=%s text=\"a newer volume has the same name\"", older->id,
                     older->name);
            *other = other->written_ns < one->written_ns ? *one : *other;
            return;
        }
    }
    list->items = arena_grow(list->arena, list->items, list->count, sizeof *list->items);
    list->items[list->count++] = *one;
}

static const char *text_of(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));
    return text != NULL ? text : "";
}

static void read_description(struct search *in, const struct place *place, const VolumeSpec *volume,
                             const Covey__Internal__V1__VolumeDescription *description)
{
    json_t *about = json_loads(description->text, 0, NULL);
    const json_t *own = json_object_get(about, ABOUT_OWN),
                 *what = json_object_get(about, volume->kind == VOLUME_ROOT ? "container" : "volume");
    const struct found one = {.kind = volume->kind,
                              .id = volume->id,
                              .project = arena_strdup(in->arena, text_of(own, ABOUT_PROJECT)),
                              .name = arena_strdup(in->arena, text_of(what, "name")),
                              .member = place->member,
                              .member_name = place->member_name,
                              .pool = place->pool->name,
                              .about = about,
                              .written_ns = description->written_at};
    const bool named = volume->kind == VOLUME_ROOT ? instance_name_check(one.name, ERROR_IGNORED) == STATUS_OK
                                                   : volume_name_check(one.name, ERROR_IGNORED) == STATUS_OK;
    if (str_eq(text_of(own, ABOUT_VOLUME), volume->id) && named && *one.project != '\0') {
        json_array_append(in->list->texts, about);
        add_found(in->list, &one);
    } else {
        log_info("volume.left", "volume=%s pool=%s text=\"the volume has no valid description\"", volume->id, one.pool);
    }
    json_decref(about);
}

static int search_pool(struct search *in, struct place *place, struct error *err)
{
    Covey__Internal__V1__ListVolumesResponse *there = NULL;
    if (!member_online(the_daemon, place->member)) {
        log_info("volume.search", "member=%s text=\"the member is unreachable\"", place->member_name);
        return STATUS_OK;
    }
    int status = agent_list_volumes(to_agent(place->member, in->arena, SEARCH_TIMEOUT_MS), place->pool, &there, err);
    if (status != STATUS_OK) {
        return error_prefix(err, "Storage pool \"%s\" on %s", place->pool->name, place->member_name);
    }
    place->volumes = there->volumes;
    place->count = there->n_volumes;
    place->searched = true;
    for (size_t i = 0; i < there->n_volumes && status == STATUS_OK; i++) {
        VolumeSpec *volume = there->volumes[i];
        if ((volume->kind != VOLUME_ROOT && volume->kind != VOLUME_CUSTOM) || is_known(in, volume->id)) {
            continue;
        }
        volume->pool = place->pool;
        volume->instance = "unknown"; /* any name will do */
        struct error why = ERROR_INIT;
        Covey__Internal__V1__VolumeDescription *description = NULL;
        if (agent_get_volume_description(to_agent(place->member, in->arena, SEARCH_TIMEOUT_MS), volume, &description,
                                         &why) == STATUS_OK) {
            read_description(in, place, volume, description);
        } else {
            log_info("volume.left", "volume=%s error=\"%s\"", volume->id, why.text);
        }
    }
    return status;
}

/* ---- comparing with the database ---- */

static void add_missing(struct found_list *list, const char *text)
{
    for (size_t i = 0; i < list->missing_count; i++) {
        if (str_eq(list->missing[i], text)) {
            return;
        }
    }
    list->missing = arena_grow(list->arena, list->missing, list->missing_count, sizeof *list->missing);
    list->missing[list->missing_count++] = text;
}

/* Returns whether the volume that a row refers to is missing from the member that should have it. */
static bool is_lost(const struct search *in, uint64_t member, const char *id)
{
    bool searched = false;
    for (size_t i = 0; i < in->place_count; i++) {
        const struct place *place = &in->places[i];
        searched = searched || (place->searched && place->member == member);
        for (size_t k = 0; k < place->count && place->member == member; k++) {
            if (str_eq(place->volumes[k]->id, id)) {
                return false;
            }
        }
    }
    return searched;
}

/* Finds the row with the same name. *other is set if that row's volume exists, so that `one` is a different object or a
 * stale copy. */
static int find_row(struct sql *sql, const struct search *in, struct found *one, bool *other, struct error *err)
{
    static const char instances[] =
        "SELECT i.id, i.node_id, coalesce(nullif(i.volume, ''), c.value, '') FROM instances i"
        " JOIN projects p ON p.id = i.project_id"
        " LEFT JOIN instances_config c ON c.instance_id = i.id AND c.key = 'volatile.uuid'"
        " WHERE p.name = ?1 AND i.name = ?2",
                      volumes[] = "SELECT v.id, v.node_id, v.volume FROM storage_volumes v"
                                  " JOIN projects p ON p.id = v.project_id JOIN storage_pools o ON o.id ="
                                  " v.storage_pool_id WHERE v.type = " SQL_VOLUME_CUSTOM
                                  " AND p.name = ?1 AND v.name = ?2 AND o.name = ?3";
    struct sql_stmt *s = one->kind == VOLUME_ROOT ? sql_query(sql, instances, "ss", one->project, one->name)
                                                  : sql_query(sql, volumes, "sss", one->project, one->name, one->pool);
    while (sql_next(s)) {
        const uint64_t member = (uint64_t)sql_int(s, 1);
        if (is_lost(in, member, sql_text(s, 2))) {
            one->row = sql_int(s, 0);
        } else if (one->kind == VOLUME_ROOT || member == one->member) {
            *other = true;
        }
    }
    return sql_done(s, err);
}

static int check_dependencies(struct sql *sql, struct found_list *list, const struct found *one, int64_t project,
                              struct error *err)
{
    const json_t *instance = json_object_get(one->about, "container"), *item;
    const int64_t profiles = project_of_feature(sql, project, "features.profiles");
    const char *name;
    size_t i;
    json_array_foreach(json_object_get(instance, "profiles"), i, item)
    {
        int64_t id = 0;
        int status = sql_get_int(sql, &id, err, "SELECT id FROM profiles WHERE project_id = ?1 AND name = ?2", "is",
                                 profiles, json_string_value(item));
        if (status == STATUS_NOT_FOUND) {
            *err = (struct error)ERROR_INIT;
            add_missing(list, arena_printf(list->arena, "Profile \"%s\" in project \"%s\"", json_string_value(item),
                                           one->project));
        } else if (status != STATUS_OK) {
            return status;
        }
    }
    json_object_foreach(json_object_get(instance, "expanded_devices"), name, item)
    {
        const char *network = text_of(item, "network");
        int64_t count = 1;
        if (*network != '\0' && sql_get_int(sql, &count, err,
                                            "SELECT count(*) FROM networks JOIN projects AS p ON p.id = project_id"
                                            " WHERE networks.name = ?1 AND p.name IN (?2, ?3)",
                                            "sss", network, one->project, default_project) != STATUS_OK) {
            return (int)err->code;
        }
        if (count == 0) {
            add_missing(list, arena_printf(list->arena, "Network \"%s\" in project \"%s\"", network, one->project));
        }
    }
    return STATUS_OK;
}

static int compare_with_database(struct sql *sql, void *ud, struct error *err)
{
    *err = (struct error)ERROR_INIT;
    struct search *in = ud;
    struct found_list *list = in->list;
    size_t kept = 0;
    list->missing_count = 0;
    for (size_t i = 0; i < list->count; i++) {
        struct found one = list->items[i];
        int64_t project = 0;
        bool other = false;
        if (sql_get_int(sql, &project, err, "SELECT id FROM projects WHERE name = ?1", "s", one.project) ==
            STATUS_NOT_FOUND) {
            *err = (struct error)ERROR_INIT;
            add_missing(list, arena_printf(list->arena, "Project \"%s\"", one.project));
        } else if (err->code != STATUS_OK || find_row(sql, in, &one, &other, err) != STATUS_OK ||
                   check_dependencies(sql, list, &one, project, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (other) { /* for example a copy left by a move */
            log_info("volume.left", "volume=%s text=\"another object is named %s\"", one.id, one.name);
            continue;
        }
        list->items[kept++] = one;
    }
    list->count = kept;
    return STATUS_OK;
}

int found_search(struct found_list *list, struct error *err)
{
    struct search in = {.list = list, .arena = list->arena};
    list->texts = json_array();
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_places, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in.place_count; i++) {
        if (search_pool(&in, &in.places[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return daemon_read(the_daemon, DB_LINEARIZABLE, compare_with_database, &in, NULL, err);
}

void found_free(struct found_list *list)
{
    json_decref(list->texts);
}
