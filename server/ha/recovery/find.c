/* Looks in the pools of all members that can be reached for volumes that no row names. What one says of itself counts only for the volume that it names: copies
 * carry the words of what they were made of. An object whose row names a volume that is nowhere is in the place where one is found: it was moved after the
 * backup from which the database was restored. */
#include "found.h"

#include "server/cluster/members.h"
#include "server/services/instances/rules.h"
#include "server/services/pools/pools.h"
#include "server/services/transfer/copies.h"
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

enum { LOOK_MS = 60000 };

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
    const char **known; /* ids of volumes that rows name, sorted */
    size_t known_count;
};

/* ---- where ---- */

/* Where the pool was made; it may be defined elsewhere and have no volumes there. */
static int add_places(struct sql *sql, struct search *in, const char *name, struct error *err)
{
    struct phased_row pool = {0};
    int status = phased_load(sql, &pool_kind, name, &pool, in->arena, err);
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT n.id, n.name FROM storage_pools_nodes p JOIN nodes n ON n.id = p.node_id"
                                   " WHERE p.storage_pool_id = ?1 AND p.state = ?2 ORDER BY n.id",
                                   "ii", pool.id, (int64_t)PHASED_CREATED);
    const size_t first = in->place_count;
    while (status == STATUS_OK && sql_next(s)) {
        in->places = arena_grow(in->arena, in->places, in->place_count, sizeof *in->places);
        in->places[in->place_count++] =
            (struct place){.member = (uint64_t)sql_int(s, 0), .member_name = arena_strdup(in->arena, sql_text(s, 1))};
    }
    const int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    status = status == STATUS_OK ? done : status;
    for (size_t i = first; i < in->place_count && status == STATUS_OK; i++) {
        status = pool_spec_of(sql, pool.id, in->places[i].member, &in->places[i].pool, in->arena, err);
    }
    return status;
}

/* One that the database does not know: the request says where it is. */
static int add_unknown(struct search *in, const Covey__Internal__V1__SearchedPool *asked, struct error *err)
{
    if (daemon_clustered(the_daemon)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Storage pool recovery not supported when clustered");
    }
    if (pool_name_check(asked->name, err) != STATUS_OK || pool_driver_check(asked->driver, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__Internal__V1__PoolSpec *pool = arena_alloc(in->arena, sizeof *pool);
    covey__internal__v1__pool_spec__init(pool);
    pool->name = asked->name;
    pool->driver = asked->driver;
    pool->config = (void *)asked->config; /* entries of all such maps are alike */
    pool->n_config = asked->n_config;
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
        " UNION SELECT volume FROM volume_copies WHERE epoch = " COPIES_EPOCH /* see left.c */
        " UNION SELECT volume FROM instances_replicas ORDER BY 1";
    struct search *in = ud;
    in->place_count = in->known_count = 0;
    for (size_t i = 0; i < in->list->request->n_pools; i++) {
        const Covey__Internal__V1__SearchedPool *asked = in->list->request->pools[i];
        struct error unknown = ERROR_INIT;
        int status = add_places(sql, in, asked->name, &unknown);
        if (status == STATUS_NOT_FOUND && !str_empty(asked->driver)) {
            status = add_unknown(in, asked, err);
        } else if (status != STATUS_OK) {
            *err = unknown;
        }
        if (status != STATUS_OK) {
            return status;
        }
    }
    struct sql_stmt *s = sql_query(sql, volumes, "");
    while (sql_next(s)) {
        in->known = arena_grow(in->arena, in->known, in->known_count, sizeof *in->known);
        in->known[in->known_count++] = arena_strdup(in->arena, sql_text(s, 0));
    }
    return sql_done(s, err);
}

/* ---- what is there ---- */

static int compare(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

static bool is_known(const struct search *in, const char *id)
{
    return bsearch(&id, in->known, in->known_count, sizeof *in->known, compare) != NULL;
}

/* Two that say the same name of themselves: the one that was changed later is the object. */
static void add(struct found_list *list, const struct found *one)
{
    for (size_t i = 0; i < list->count; i++) {
        struct found *other = &list->items[i];
        if (other->kind == one->kind && str_eq(other->project, one->project) && str_eq(other->name, one->name) &&
            (one->kind == VOLUME_ROOT || str_eq(other->pool, one->pool))) {
            const struct found *older = other->written_ns < one->written_ns ? other : one;
            log_info("volume.left", "volume=%s name=%s text=\"a later one has this name\"", older->id, older->name);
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

static void read_about(struct search *in, const struct place *place, const VolumeSpec *volume,
                       const Covey__Internal__V1__VolumeDescription *told)
{
    json_t *about = json_loads(told->text, 0, NULL);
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
                              .written_ns = told->written_at};
    const bool named = volume->kind == VOLUME_ROOT ? instance_name_check(one.name, ERROR_IGNORED) == STATUS_OK
                                                   : volume_name_check(one.name, ERROR_IGNORED) == STATUS_OK;
    if (str_eq(text_of(own, ABOUT_VOLUME), volume->id) && named && *one.project != '\0') {
        json_array_append(in->list->texts, about);
        add(in->list, &one);
    } else {
        log_info("volume.left", "volume=%s pool=%s text=\"it does not say what it is\"", volume->id, one.pool);
    }
    json_decref(about);
}

static int look(struct search *in, struct place *place, struct error *err)
{
    ProtobufCMessage *answer = NULL;
    if (!member_online(the_daemon, place->member)) {
        log_info("volume.search", "member=%s text=\"it cannot be reached\"", place->member_name);
        return STATUS_OK;
    }
    int status =
        agent_call(the_daemon, place->member, "ListVolumes", &place->pool->base, &answer, in->arena, LOOK_MS, err);
    if (status != STATUS_OK) {
        return error_prefix(err, "Storage pool \"%s\" on %s", place->pool->name, place->member_name);
    }
    const Covey__Internal__V1__ListVolumesResponse *there = (const void *)answer;
    place->volumes = there->volumes;
    place->count = there->n_volumes;
    place->searched = true;
    for (size_t i = 0; i < there->n_volumes && status == STATUS_OK; i++) {
        VolumeSpec *volume = there->volumes[i];
        if ((volume->kind != VOLUME_ROOT && volume->kind != VOLUME_CUSTOM) || is_known(in, volume->id)) {
            continue;
        }
        volume->pool = place->pool;
        volume->instance = "unknown"; /* any name does */
        struct error why = ERROR_INIT;
        if (agent_call(the_daemon, place->member, "GetVolumeDescription", &volume->base, &answer, in->arena, LOOK_MS,
                       &why) == STATUS_OK) {
            read_about(in, place, volume, (const void *)answer);
        } else {
            log_info("volume.left", "volume=%s error=\"%s\"", volume->id, why.text);
        }
    }
    return status;
}

/* ---- what the database says ---- */

static void miss(struct found_list *list, const char *text)
{
    for (size_t i = 0; i < list->missing_count; i++) {
        if (str_eq(list->missing[i], text)) {
            return;
        }
    }
    list->missing = arena_grow(list->arena, list->missing, list->missing_count, sizeof *list->missing);
    list->missing[list->missing_count++] = text;
}

/* Whether the volume that a row names is gone from where it should be. */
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

/* The row of the same name. *other: it is there, whole, and another object or another copy. */
static int find_row(struct sql *sql, const struct search *in, struct found *one, bool *other, struct error *err)
{
    static const char instances[] =
        "SELECT i.id, i.node_id, coalesce(nullif(i.volume, ''), c.value, '') FROM instances i"
        " JOIN projects p ON p.id = i.project_id"
        " LEFT JOIN instances_config c ON c.instance_id = i.id AND c.key = 'volatile.uuid'"
        " WHERE p.name = ?1 AND i.name = ?2",
                      volumes[] = "SELECT v.id, v.node_id, v.volume FROM storage_volumes v"
                                  " JOIN projects p ON p.id = v.project_id JOIN storage_pools o ON o.id ="
                                  " v.storage_pool_id WHERE v.type = 2 AND p.name = ?1 AND v.name = ?2 AND o.name = ?3";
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

static int check_needs(struct sql *sql, struct found_list *list, const struct found *one, int64_t project,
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
            miss(list,
                 arena_printf(list->arena, "Profile \"%s\" in project \"%s\"", json_string_value(item), one->project));
        } else if (status != STATUS_OK) {
            return status;
        }
    }
    json_object_foreach(json_object_get(instance, "expanded_devices"), name, item)
    {
        const char *network = text_of(item, "network");
        int64_t count = 1;
        if (*network != '\0' &&
            sql_get_int(sql, &count, err, "SELECT count(*) FROM networks WHERE name = ?1", "s", network) != STATUS_OK) {
            return (int)err->code;
        }
        if (count == 0) {
            miss(list, arena_printf(list->arena, "Network \"%s\" in project \"%s\"", network, one->project));
        }
    }
    return STATUS_OK;
}

static int judge(struct sql *sql, void *ud, struct error *err)
{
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
            miss(list, arena_printf(list->arena, "Project \"%s\"", one.project));
        } else if (err->code != STATUS_OK || find_row(sql, in, &one, &other, err) != STATUS_OK ||
                   check_needs(sql, list, &one, project, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (other) { /* e.g. a copy that a move has left */
            log_info("volume.left", "volume=%s text=\"another one is called %s\"", one.id, one.name);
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
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_places, &in, NULL, err);
    for (size_t i = 0; i < in.place_count && status == STATUS_OK; i++) {
        status = look(&in, &in.places[i], err);
    }
    return status == STATUS_OK ? daemon_read(the_daemon, DB_LINEARIZABLE, judge, &in, NULL, err) : status;
}

void found_free(struct found_list *list)
{
    json_decref(list->texts);
}
