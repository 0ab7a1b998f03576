/* Each update gives a replica new volumes, so a recovered database lacks the current ones. A found replica is listed
 * again if it was made from the very volumes that its instance has: those are then at least as new, and an update may
 * replace it. Any other may be the only copy of its data, and is imported as a stopped copy. A disk that has gone
 * back to an older state has an earlier replica instead of the listed one, which the same search finds. See found.h. */
#include "found.h"

#include "proto/core/cleanup.h"
#include "proto/core/json_text.h"
#include "server/ha/replicas/lost_replicas.h"
#include "server/ha/replicas/replicas.h"
#include "server/ha/replicas/send_description.h"
#include "server/ha/replicas/verify.h"
#include "server/services/instances/move/source_places.h"
#include "server/services/transfer/unsearched.h"
#include "server/services/volumes/lineages.h"
#include "server/services/volumes/replica_exact.h"
#include <stdcountof.h>

/* The instance of a found replica. */
struct owner {
    struct instance *instance; /* NULL if the replica cannot be listed */
    struct followers followers;
    const struct replica *former; /* its root on that member, or NULL */
    bool is_earlier;              /* than that one, which the disk has lost by going back to an older state */
};

static json_t *own_part(const struct found *one)
{
    return json_object_get(one->description.about, ABOUT_OWN);
}

bool found_is_part_of(const struct found *part, const struct found *root)
{
    return part->kind == VOLUME_CUSTOM && part->member == root->member && str_eq(part->description.root, root->id);
}

bool found_lacks_volume(const struct found_list *list, const struct found *root)
{
    json_int_t count = 0;
    for (size_t i = 0; i < list->count; i++) {
        count += found_is_part_of(&list->items[i], root);
    }
    return count < json_integer_value(json_object_get(own_part(root), ABOUT_VOLUME_COUNT));
}

/* Whether the source was found too, and is going to be the object. */
static bool is_source_imported(const struct found_list *list, const struct found *replica)
{
    for (size_t i = 0; i < list->count; i++) {
        if (str_eq(list->items[i].id, replica->description.source)) {
            return list->items[i].role != FOUND_COPY;
        }
    }
    return false;
}

static bool has_all_volumes(const struct found_list *list, const struct found *root, const struct followers *followers)
{
    size_t count = 0;
    for (size_t i = 0; i < list->count; i++) {
        count += found_is_part_of(&list->items[i], root);
    }
    return count >= followers->count && !found_lacks_volume(list, root);
}

static int load_owner(struct sql *sql, const struct found_list *list, const struct found *root, struct owner *out,
                      struct error *err)
{
    struct instance *instance = NULL;
    struct replica *replicas = NULL;
    size_t count = 0;
    int64_t id = 0;
    *out = (struct owner){0};
    const int status = sql_get_int(sql, &id, err,
                                   "SELECT coalesce((SELECT i.id FROM instances i JOIN storage_pools o"
                                   " ON o.id = i.storage_pool_id WHERE o.name = ?2 AND i.node_id <> ?3"
                                   " AND (i.volume = ?1 OR i.volume = '' AND i.id IN (SELECT instance_id"
                                   " FROM instances_config WHERE key = 'volatile.uuid' AND value = ?1))), 0)",
                                   "ssi", root->description.source, root->pool, (int64_t)root->member);
    if (status != STATUS_OK || id == 0) {
        return status;
    }
    if (instance_load_id(sql, id, list->arena, &instance, err) != STATUS_OK ||
        followers_load(sql, instance, list->arena, &out->followers, err) != STATUS_OK ||
        replicas_load(sql, &(struct replica_filter){.instance = id, .member = root->member}, list->arena, &replicas,
                      &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        out->former = replicas[i].snapshot == 0 ? &replicas[i] : out->former;
    }
    const struct replica *former = out->former;
    out->is_earlier = former != NULL && former->state == REPLICA_DAMAGED &&
                      found_is_missing(list, root->member, former->pool_id, former->volume) &&
                      lineage_contains(former->lineage, root->description.lineage) &&
                      has_all_volumes(list, root, &out->followers);
    /* After an import, the former one is a copy of the data that was replaced. */
    const bool is_latest = out->former == NULL ||
                           lineage_compare(root->description.lineage, out->former->lineage) == LINEAGE_DESCENDANT ||
                           is_source_imported(list, root);
    const bool is_wanted = replicas_wanted(instance) > 0; /* an unwanted one is deleted */
    out->instance = (is_latest || out->is_earlier) && is_wanted ? instance : NULL;
    return STATUS_OK;
}

static const struct volume *find_follower(const struct owner *owner, const struct found *part)
{
    for (size_t i = 0; i < owner->followers.count; i++) {
        if (str_eq(owner->followers.volumes[i].volume, part->description.source)) {
            return &owner->followers.volumes[i];
        }
    }
    return NULL;
}

/* ---- roles ---- */

/* The deletion of a former replica may not have happened yet. */
static bool is_superseded(const struct found_list *list, const struct found *root)
{
    for (const struct found *other = list->items; other != list->items + list->count; other++) {
        if (other->member == root->member && str_eq(other->description.source, root->description.source) &&
            lineage_compare(other->description.lineage, root->description.lineage) == LINEAGE_DESCENDANT) {
            return true;
        }
    }
    return false;
}

int replica_search_rank(struct sql *sql, void *found_list, struct error *err)
{
    struct found_list *list = found_list;
    for (struct found *root = list->items; root != list->items + list->count; root++) {
        struct owner owner;
        if (root->kind != VOLUME_ROOT || !found_is_replica(root) || is_superseded(list, root)) {
            continue;
        }
        if (load_owner(sql, list, root, &owner, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (owner.instance == NULL && !is_source_imported(list, root)) {
            continue;
        }
        root->role = FOUND_REPLICA;
        for (struct found *part = list->items; part != list->items + list->count; part++) {
            if (found_is_part_of(part, root) &&
                (find_follower(&owner, part) != NULL || is_source_imported(list, part))) {
                part->role = FOUND_REPLICA;
            }
        }
    }
    return STATUS_OK;
}

/* ---- rows ---- */

/* The root or custom volume that a found volume is a copy of. */
struct original {
    int64_t instance, id, pool_id;
    uint64_t member;
};

#define SNAPSHOT_ROWS                                                                                                  \
    "(SELECT 0 AS kind, instance_id AS parent, id, volume, name FROM instances_snapshots"                              \
    " UNION ALL SELECT 1, storage_volume_id, id, volume, name FROM storage_volumes_snapshots)"

/* Sets *id to the row of the snapshot, or to 0. A later one gets a row while its own pool is unsearched, because that
 * may never happen. The search deletes the row if the snapshot is gone. */
static int find_snapshot(struct sql *sql, const struct original *of, const struct described_snapshot *snapshot,
                         struct arena *arena, int64_t *id, struct error *err)
{
    int64_t is_new = 0;
    if (sql_get_int(sql, &is_new, err,
                    "SELECT EXISTS (SELECT 1 FROM " UNSEARCHED_POOLS " WHERE node_id = ?1 AND storage_pool_id = ?2)"
                    " AND NOT EXISTS (SELECT 1 FROM " SNAPSHOT_ROWS
                    " WHERE volume = ?3 OR kind = ?4 AND parent = ?5 AND name = ?6)"
                    " AND NOT EXISTS (SELECT 1 FROM volume_copies WHERE volume = ?3)",
                    "iisiis", (int64_t)of->member, of->pool_id, snapshot->volume, (int64_t)snapshot->kind, of->id,
                    snapshot->name) != STATUS_OK ||
        (is_new != 0 && import_snapshot(sql, snapshot, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return sql_get_int(sql, id, err,
                       "SELECT coalesce(max(id), 0) FROM " SNAPSHOT_ROWS
                       " WHERE kind = ?1 AND parent = ?2 AND volume = ?3",
                       "iis", (int64_t)snapshot->kind, of->id, snapshot->volume);
}

/* `snapshot` is 0 for the volume itself. Its contents are compared at the next update. */
static int add_row(struct sql *sql, const struct found *one, const struct original *of, int64_t snapshot,
                   const char *volume, struct error *err)
{
    const struct replica root = {.instance = of->instance,
                                 .snapshot = snapshot,
                                 .member = one->member,
                                 .pool_id = of->pool_id,
                                 .volume = volume,
                                 .lineage = one->description.lineage,
                                 .taken_ns = one->description.taken_ns,
                                 .ahead_ns = json_integer_value(json_object_get(own_part(one), ABOUT_AHEAD)),
                                 .consistency = snapshot == 0 ? json_text(own_part(one), ABOUT_CONSISTENCY) : ""};
    const struct replica_part part = {.instance = of->instance,
                                      .kind = snapshot == 0 ? PART_VOLUME : PART_SNAPSHOT,
                                      .of = of->id,
                                      .snapshot = snapshot,
                                      .member = one->member,
                                      .pool_id = of->pool_id,
                                      .volume = volume,
                                      .taken_ns = root.taken_ns};
    /* It may have been on its way when the database was saved. */
    if (sql_exec(sql, err, "DELETE FROM volume_copies WHERE volume = ?1", "s", volume) != STATUS_OK) {
        return (int)err->code;
    }
    return one->kind == VOLUME_ROOT ? replica_insert(sql, &root, false, err) : replica_part_add(sql, &part, err);
}

static int add_rows(struct sql *sql, const struct found *one, const struct original *of, struct arena *arena,
                    struct error *err)
{
    const size_t count = json_array_size(described_snapshots(&one->description, one->kind));
    if (import_release_snapshots(sql, one, err) != STATUS_OK || add_row(sql, one, of, 0, one->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct described_snapshot snapshot = described_snapshot_at(&one->description, one->kind, of->id, i);
        const char *copy = snapshot.volume;
        int64_t id = 0;
        snapshot.volume = json_text(json_object_get(own_part(one), ABOUT_SOURCE_SNAPSHOTS), snapshot.name);
        if (copy != NULL && (find_snapshot(sql, of, &snapshot, arena, &id, err) != STATUS_OK ||
                             (id != 0 && add_row(sql, one, of, id, copy, err) != STATUS_OK))) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The descriptions say which copies of snapshots exist, so only the rows of those are deleted. */
static int drop_former(struct sql *sql, const struct owner *owner, uint64_t member, struct error *err)
{
    static const char *const steps[] = {
        "DELETE FROM instances_replicas WHERE instance_id = ?1 AND node_id = ?2 AND snapshot_id <> 0",
        "DELETE FROM instances_replicas_parts WHERE instance_id = ?1 AND node_id = ?2 AND kind = 2"};
    for (size_t i = 0; i < countof(steps); i++) {
        if (sql_exec(sql, err, steps[i], "ii", owner->instance->id, (int64_t)member) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return replicas_drop(sql, &(struct replica_filter){.instance = owner->instance->id, .member = member}, err);
}

/* The replica was taken from the instance's present volume. That volume has therefore begun the replica's last history,
 * even if the database does not know it. */
static int adopt_lineage(struct sql *sql, const struct instance *instance, const char *lineage, struct arena *arena,
                         struct error *err)
{
    const char *own = NULL;
    const int status = lineage_load(sql, instance->id, arena, &own, err);
    if (status != STATUS_OK || lineage_contains(own, lineage)) {
        return status;
    }
    return lost_replicas_continue(sql, instance, lineage_of_source(lineage, arena), arena, err);
}

static int list_replica(struct sql *sql, const struct found_list *list, const struct found *root, bool only_earlier,
                        struct error *err)
{
    struct owner owner;
    const int status = load_owner(sql, list, root, &owner, err);
    if (status != STATUS_OK || owner.instance == NULL || (only_earlier && !owner.is_earlier) ||
        (owner.former != NULL && str_eq(owner.former->volume, root->id))) {
        return status;
    }
    const struct instance *instance = owner.instance;
    if (adopt_lineage(sql, instance, root->description.lineage, list->arena, err) != STATUS_OK ||
        drop_former(sql, &owner, root->member, err) != STATUS_OK ||
        add_rows(sql, root, &(struct original){instance->id, instance->id, instance->pool_id, instance->member},
                 list->arena, err) != STATUS_OK ||
        source_places_record(sql, root->id, (struct replica_sources){.ids = SOURCES_PRESENT}, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (const struct found *part = list->items; part != list->items + list->count; part++) {
        const struct volume *volume =
            part->role == FOUND_REPLICA && found_is_part_of(part, root) ? find_follower(&owner, part) : NULL;
        if (volume != NULL &&
            add_rows(sql, part, &(struct original){instance->id, volume->id, volume->pool_id, volume->member},
                     list->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return replicas_mark(sql, &(struct replica_filter){.instance = instance->id, .member = root->member},
                         REPLICA_OUTDATED, err);
}

static int list_replicas(struct sql *sql, const struct found_list *list, bool only_earlier, struct error *err)
{
    for (const struct found *one = list->items; one != list->items + list->count; one++) {
        if (one->kind == VOLUME_ROOT && one->role == FOUND_REPLICA &&
            list_replica(sql, list, one, only_earlier, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int replica_search_write(struct sql *sql, void *found_list, struct buf *result, struct error *err)
{
    return list_replicas(sql, found_list, false, err);
}

/* ---- a disk that has gone back to an older state ---- */

/* Any other unlisted replica is one that an update is about to store. */
static int write_earlier(struct sql *sql, void *found_list, struct buf *result, struct error *err)
{
    return list_replicas(sql, found_list, true, err);
}

void replica_search_pools(uint64_t member, char **pools, size_t count, db_write_fn write)
{
    AUTO(arena_clear) struct arena arena;
    Covey__Internal__V1__FindVolumesRequest request = COVEY__INTERNAL__V1__FIND_VOLUMES_REQUEST__INIT;
    struct found_list found = {.arena = &arena, .request = &request, .member = member};
    struct error err = ERROR_INIT;
    arena_init(&arena);
    request.pools = arena_alloc(&arena, count * sizeof(void *));
    for (; request.n_pools < count; request.n_pools++) {
        Covey__Internal__V1__SearchedPool *pool = request.pools[request.n_pools] = arena_alloc(&arena, sizeof *pool);
        covey__internal__v1__searched_pool__init(pool);
        pool->name = pools[request.n_pools];
    }
    if (found_search(&found, &err) != STATUS_OK ||
        (found.count > 0 && daemon_write(the_daemon, NULL, write, &found, NULL, NULL, NULL, &err) != STATUS_OK)) {
        log_warn("replica.search", "error=\"%s\"", err.text);
    }
    found_free(&found);
}

static void search_earlier(uint64_t member, char **pools, size_t count)
{
    replica_search_pools(member, pools, count, write_earlier);
}

void replica_search_register(void)
{
    replicas_search_with(search_earlier);
}
