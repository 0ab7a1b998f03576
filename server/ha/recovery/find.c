/* Searches the pools of all reachable members for volumes that no database row refers to. A description counts only for
 * the volume that it names, because copies carry the description of their source. rank.c decides what each is to the
 * database. */
#include "found.h"

#include "proto/core/json_text.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/warnings/warnings.h"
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
    int64_t pool_id;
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
                                   " WHERE p.storage_pool_id = ?1 AND p.state = ?2 AND ?3 IN (0, n.id) ORDER BY n.id",
                                   "iii", pool.id, (int64_t)PHASED_CREATED, (int64_t)in->list->member);
    const size_t first = in->place_count;
    while (sql_next(s)) {
        in->places = arena_grow(in->arena, in->places, in->place_count, sizeof *in->places);
        in->places[in->place_count++] = (struct place){.member = (uint64_t)sql_int(s, 0),
                                                       .pool_id = pool.id,
                                                       .member_name = arena_strdup(in->arena, sql_text(s, 1))};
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

static int read_known(struct sql *sql, struct search *in, struct error *err)
{
    struct sql_stmt *s = sql_query(
        sql,
        "SELECT volume FROM instances UNION SELECT c.value FROM instances_config c JOIN instances i"
        " ON i.id = c.instance_id WHERE c.key = 'volatile.uuid' AND i.volume = ''"
        " UNION SELECT volume FROM storage_volumes"
        " UNION SELECT volume FROM volume_copies WHERE epoch = " COPIES_EPOCH /* see leftovers.c */
        " UNION SELECT volume FROM instances_replicas UNION SELECT volume FROM instances_replicas_parts ORDER BY 1",
        "");
    in->known = NULL;
    in->known_count = 0;
    while (sql_next(s)) {
        in->known = arena_grow(in->arena, in->known, in->known_count, sizeof *in->known);
        in->known[in->known_count++] = arena_strdup(in->arena, sql_text(s, 0));
    }
    return sql_done(s, err);
}

static int read_places(struct sql *sql, void *ud, struct error *err)
{
    struct search *in = ud;
    in->place_count = 0;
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
    return read_known(sql, in, err);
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

/* All members list the volumes of a shared pool. */
static bool is_found(const struct found_list *list, const char *id)
{
    for (size_t i = 0; i < list->count; i++) {
        if (str_eq(list->items[i].id, id)) {
            return true;
        }
    }
    return false;
}

static bool has_volume(const struct place *place, const char *id)
{
    for (size_t i = 0; i < place->count; i++) {
        if (str_eq(place->volumes[i]->id, id)) {
            return true;
        }
    }
    return false;
}

/* A replica loses a deleted snapshot at once, but gets its description only with an update. */
static void forget_deleted_snapshots(const struct place *place, const struct description *replica)
{
    json_t *ids = json_object_get(json_object_get(replica->about, ABOUT_OWN), ABOUT_SNAPSHOTS), *id = NULL;
    const char *name = NULL;
    void *next = NULL;
    json_object_foreach_safe(ids, next, name, id)
    {
        if (!has_volume(place, json_string_value(id))) {
            json_object_del(ids, name);
        }
    }
}

/* Takes the description. */
static void add_found(struct found_list *list, const struct place *place, const VolumeSpec *volume,
                      struct description description)
{
    const struct found one = {.kind = volume->kind,
                              .id = volume->id,
                              .project = json_text(json_object_get(description.about, ABOUT_OWN), ABOUT_PROJECT),
                              .name = description.name,
                              .member = place->member,
                              .member_name = place->member_name,
                              .pool = place->pool->name,
                              .description = description};
    const bool named = volume->kind == VOLUME_ROOT ? instance_name_check(one.name, ERROR_IGNORED) == STATUS_OK
                                                   : volume_name_check(one.name, ERROR_IGNORED) == STATUS_OK;
    if (!named || str_empty(one.project)) {
        log_info("volume.left", "volume=%s pool=%s text=\"the volume has no valid description\"", volume->id, one.pool);
        json_decref(description.about);
        return;
    }
    if (found_is_replica(&one)) {
        forget_deleted_snapshots(place, &description);
    }
    json_array_append_new(list->texts, description.about);
    list->items = arena_grow(list->arena, list->items, list->count, sizeof *list->items);
    list->items[list->count] = one;
    list->items[list->count].project = arena_strdup(list->arena, one.project); /* the response outlives the texts */
    list->items[list->count++].name = arena_strdup(list->arena, one.name);
}

static int search_pool(struct search *in, struct place *place, struct error *err)
{
    Covey__Internal__V1__ListVolumesResponse *there = NULL;
    if (in->list->member == 0 && !member_online(the_daemon, place->member)) {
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
    for (size_t i = 0; i < there->n_volumes; i++) {
        VolumeSpec *volume = there->volumes[i];
        if ((volume->kind != VOLUME_ROOT && volume->kind != VOLUME_CUSTOM) || is_known(in, volume->id) ||
            is_found(in->list, volume->id)) {
            continue;
        }
        volume->pool = place->pool;
        struct error why = ERROR_INIT;
        struct description description;
        status = description_fetch_any(place->member, volume, in->arena, &description, &why);
        if (status == STATUS_OK) {
            add_found(in->list, place, volume, description);
        } else if (in->list->member != 0 && description_may_come_later(status)) {
            *err = why;
            return status;
        } else {
            log_info("volume.left", "volume=%s error=\"%s\"", volume->id, why.text);
        }
    }
    return STATUS_OK;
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

bool found_is_missing(const struct found_list *list, uint64_t member, int64_t pool, const char *volume)
{
    for (const struct place *place = list->places; place != list->places + list->place_count; place++) {
        if (place->member == member && place->pool_id == pool) {
            return place->searched && !has_volume(place, volume);
        }
    }
    return false;
}

static int check_dependencies(struct sql *sql, struct found_list *list, const struct found *one, int64_t project,
                              struct error *err)
{
    const json_t *instance = json_object_get(one->description.about, "container"), *item;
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
        const char *network = json_text(item, "network");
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
    if (read_known(sql, in, err) != STATUS_OK) { /* objects may have been created or moved during the search */
        return (int)err->code;
    }
    for (size_t i = 0; i < list->count; i++) {
        struct found one = list->items[i];
        int64_t project = 0;
        if (is_known(in, one.id)) {
            continue;
        }
        if (sql_get_int(sql, &project, err, "SELECT id FROM projects WHERE name = ?1", "s", one.project) ==
            STATUS_NOT_FOUND) {
            *err = (struct error)ERROR_INIT;
            add_missing(list, arena_printf(list->arena, "Project \"%s\"", one.project));
        } else if (err->code != STATUS_OK || rank_load_listed(sql, list, &one, err) != STATUS_OK ||
                   check_dependencies(sql, list, &one, project, err) != STATUS_OK) {
            return (int)err->code;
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
    list->places = in.places;
    list->place_count = in.place_count;
    for (size_t i = 0; i < in.place_count; i++) {
        if (search_pool(&in, &in.places[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, compare_with_database, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    rank_found(list);
    return daemon_read(the_daemon, DB_LINEARIZABLE, replica_search_rank, list, NULL, err);
}

int found_settle_warnings(struct sql *sql, const struct found_list *list, struct error *err)
{
    for (const struct place *place = list->places; place != list->places + list->place_count; place++) {
        const struct condition pool = {.object = CONDITION_POOL, .name = place->pool->name};
        const struct warning warning = {
            .kind = WARNING_UNLISTED_DATA, .member = place->member, .entity_url = condition_url(&pool, list->arena)};
        if (place->searched && warning_resolve(sql, &warning, time_unix_ns(), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (const struct found *one = list->items; one != list->items + list->count; one++) {
        if (one->listed.id != 0 && one->role != FOUND_COPY &&
            warnings_settle(sql, WARNING_UNLISTED_DATA, one->listed.url, time_unix_ns(), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

void found_free(struct found_list *list)
{
    json_decref(list->texts);
}
