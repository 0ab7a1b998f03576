/* Compares each local pool with a recovered database once, before anything in it is deleted or replaced
 * (server/services/transfer/unsearched.h). Only a volume that an object has used is described as that object, and that
 * evidence does not depend on the database. Such a volume loses the rows that call it a replica, so nothing deletes it,
 * and a warning names it until `admin recover` has imported it. On the leader. */
#include "found.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/names.h"
#include "server/core/scheduler/reconcile.h"
#include "server/core/warnings/warnings.h"
#include "server/model/advice.h"
#include "server/services/instances/run/outdated_start.h"
#include "server/services/pools/pools.h"
#include "server/services/transfer/unsearched.h"
#include "server/services/volumes/replica_rows.h"
#include <stdatomic.h>
#include <stdcountof.h>

#define SEARCH_LOCK "Search of member"

enum {
    FAILED_SLOTS = 64,
    NAMES_MAX = 8, /* in the warning about a pool */
};

/* By ID modulo FAILED_SLOTS: the marks that are left to the reconciler, so that a hanging pool delays no start. */
static _Atomic int64_t failed_marks[FAILED_SLOTS];

struct mark {
    int64_t id, pool_id;
    uint64_t member;
};

struct mark_list {
    struct arena *arena;
    uint64_t member; /* 0 = all */
    struct mark *items;
    size_t count;
};

/* A root or custom volume of a replica, or of one that has been dropped. */
struct replica_volume {
    Covey__Internal__V1__VolumeSpec spec;
    const char *owner; /* the UUID of its instance */
    int64_t date_ns;   /* when the replica was taken; 0 if it has been dropped */
    bool was_used;
};

struct pool_search {
    struct mark mark;
    struct arena *arena;
    Covey__Internal__V1__PoolSpec *pool;
    struct replica_volume *replicas;
    size_t replica_count;
    struct instance *instances; /* those in the pool */
    size_t instance_count;
    bool *is_replaced; /* for each of them */
    struct found_list found;
    struct snapshot_search snapshots;
};

/* ---- replicas that have been in use ---- */

#define UUID_OF(instance)                                                                                              \
    "coalesce((SELECT value FROM instances_config WHERE key = 'volatile.uuid' AND instance_id = " instance "), '')"
#define INSTANCES_WITH_UUID "(SELECT instance_id FROM instances_config WHERE key = 'volatile.uuid' AND value = ?2)"

static int read_replicas(struct sql *sql, struct pool_search *in, struct error *err)
{
    static const char query[] = "SELECT 0, volume, " UUID_OF(
        "r.instance_id") ", taken_date FROM instances_replicas r"
                         " WHERE node_id = ?1 AND storage_pool_id = ?2 AND snapshot_id = 0"
                         " UNION ALL SELECT 1, volume, " UUID_OF(
                             "p.instance_id") ", taken_date FROM instances_replicas_parts p"
                                              " WHERE node_id = ?1 AND storage_pool_id = ?2 AND kind = 1"
                                              " UNION ALL SELECT kind, volume, uuid, 0 FROM volume_copies WHERE "
                                              "node_id = ?1 AND storage_pool_id = ?2"
                                              " AND operation = '' AND (kind = 0 AND name = '" REPLICA_NAME_PREFIX
                                              "' || volume"
                                              " OR kind = 1 AND project = '' AND name = '' AND uuid <> volume)";
    struct sql_stmt *row = sql_query(sql, query, "ii", (int64_t)in->mark.member, in->mark.pool_id);
    while (sql_next(row)) {
        struct replica_volume one = {.spec = COVEY__INTERNAL__V1__VOLUME_SPEC__INIT,
                                     .owner = arena_strdup(in->arena, sql_text(row, 2)),
                                     .date_ns = sql_int(row, 3)};
        one.spec.kind = (Covey__Internal__V1__VolumeKind)sql_int(row, 0);
        one.spec.id = arena_strdup(in->arena, sql_text(row, 1));
        one.spec.pool = in->pool;
        in->replicas = arena_grow(in->arena, in->replicas, in->replica_count, sizeof one);
        in->replicas[in->replica_count++] = one;
    }
    return sql_done(row, err);
}

static int read_pool(struct sql *sql, void *ud, struct error *err)
{
    struct pool_search *in = ud;
    struct instance *all = NULL;
    size_t count = 0;
    if (pool_spec_of(sql, in->mark.pool_id, in->mark.member, &in->pool, in->arena, err) != STATUS_OK ||
        instances_load(sql, &(struct instance_filter){0}, true, in->arena, &all, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->instances = all;
    for (size_t i = 0; i < count; i++) {
        if (all[i].member == in->mark.member && all[i].pool_id == in->mark.pool_id && all[i].phase == PHASE_CREATED) {
            in->instances[in->instance_count++] = all[i];
        }
    }
    return read_replicas(sql, in, err);
}

/* The source of a move stays as a replica with the description that it had before. The time of the last start is from
 * the leader's clock, like the replica's date. A volume that cannot be read may have been used. */
static int examine_replica(struct pool_search *in, struct replica_volume *one, struct error *err)
{
    struct description description;
    struct error why = ERROR_INIT;
    const int status = description_fetch(in->mark.member, &one->spec, in->arena, &description, &why);
    if (description_may_come_later(status)) {
        *err = why;
        return status;
    }
    one->was_used = status == STATUS_OK ? description.about != NULL && (description.written_ns > one->date_ns ||
                                                                        description.used_ns > one->date_ns)
                                        : status != STATUS_NOT_FOUND;
    json_decref(description.about);
    return STATUS_OK;
}

/* A failover takes a replica as a whole, with its volumes and snapshots in all pools. */
static int write_released(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    static const char *const steps[] = {
        "DELETE FROM instances_replicas_parts WHERE node_id = ?1 AND kind <> 3 AND instance_id IN " INSTANCES_WITH_UUID,
        "DELETE FROM instances_replicas WHERE node_id = ?1 AND instance_id IN " INSTANCES_WITH_UUID,
        "DELETE FROM volume_copies WHERE node_id = ?1 AND uuid = ?2 AND operation = '' AND kind <= 2"};
    const struct pool_search *in = ud;
    for (size_t i = 0; i < in->replica_count; i++) {
        for (size_t k = 0; k < countof(steps) && in->replicas[i].was_used; k++) {
            if (sql_exec(sql, err, steps[k], "is", (int64_t)in->mark.member, in->replicas[i].owner) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

static int release_used_replicas(struct pool_search *in, struct error *err)
{
    bool has_used = false;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_pool, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in->replica_count; i++) {
        if (examine_replica(in, &in->replicas[i], err) != STATUS_OK) {
            return (int)err->code;
        }
        if (in->replicas[i].was_used) {
            log_warn("volume.kept", "volume=%s text=\"it may be newer than the database\"", in->replicas[i].spec.id);
            has_used = true;
        }
    }
    return has_used ? daemon_write(the_daemon, NULL, write_released, in, NULL, NULL, NULL, err) : STATUS_OK;
}

/* ---- instances that have been replaced ---- */

/* This shows a failover even while the member with the newer data is down. */
static void find_replaced(struct pool_search *in)
{
    in->is_replaced = arena_alloc(in->arena, in->instance_count + 1);
    for (size_t i = 0; i < in->instance_count; i++) {
        const struct instance *instance = &in->instances[i];
        Covey__Internal__V1__VolumeSpec root = COVEY__INTERNAL__V1__VOLUME_SPEC__INIT;
        struct description description;
        root.pool = in->pool;
        root.id = (char *)(str_empty(instance->volume) ? instance_uuid(instance) : instance->volume);
        if (description_fetch(in->mark.member, &root, in->arena, &description, ERROR_IGNORED) == STATUS_OK) {
            in->is_replaced[i] = description.is_lost_copy && !str_eq(description.uuid, instance_uuid(instance));
            json_decref(description.about);
        }
    }
}

static int warn_of_replaced(struct sql *sql, const struct pool_search *in, const struct instance *instance,
                            struct error *err)
{
    const char *url = instance_url(in->arena, "instances", instance->project, instance->name), *known = NULL;
    const struct warning warning = {
        .kind = WARNING_UNLISTED_DATA,
        .member = instance->member,
        .project = instance->project,
        .entity_url = url,
        .message =
            arena_printf(in->arena,
                         "Instance \"%s\" does not start, because its copy on %s was replaced later than the "
                         "state of the recovered database. Another member has the newer data, and must be online",
                         instance->name, instance->member_name),
        .advice = PLAIN_ADVICE("")};
    if (outdated_find_warning(sql, url, in->arena, &known, err) != STATUS_OK) {
        return (int)err->code;
    }
    return known == NULL ? warning_raise(sql, &warning, time_unix_ns(), err) : STATUS_OK;
}

/* ---- the result ---- */

/* Each update gives a replica a new volume, and deletes the former one. */
static int mark_missing_replicas(struct sql *sql, const struct pool_search *in, struct error *err)
{
    for (const struct replica_volume *one = in->replicas; one != in->replicas + in->replica_count; one++) {
        if (one->spec.kind == VOLUME_ROOT &&
            found_is_missing(&in->found, in->mark.member, in->mark.pool_id, one->spec.id) &&
            replica_mark_missing(sql, one->spec.id, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int warn_of_newer(struct sql *sql, const struct pool_search *in, const struct found *one, struct error *err)
{
    const struct warning warning = {
        .kind = WARNING_UNLISTED_DATA,
        .member = one->member,
        .project = one->project,
        .entity_url = one->listed.url,
        .message =
            arena_printf(in->arena, "%s \"%s\" has newer data on %s, which the recovered database does not list%s",
                         one->kind == VOLUME_ROOT ? "Instance" : "Volume", one->listed.name, one->member_name,
                         one->kind == VOLUME_ROOT ? ". The older copy is not started any more" : ""),
        .advice = PLAIN_ADVICE("")};
    if (warnings_settle(sql, WARNING_UNLISTED_DATA, one->listed.url, time_unix_ns(), err) != STATUS_OK) {
        return (int)err->code;
    }
    return warning_raise(sql, &warning, time_unix_ns(), err);
}

static bool is_newer(const struct found *one)
{
    return one->role == FOUND_MOVED || one->role == FOUND_NEWER;
}

static int warn_of_others(struct sql *sql, const struct pool_search *in, struct error *err)
{
    const struct found *last = NULL;
    const char *names = "";
    size_t count = 0;
    for (const struct found *one = in->found.items; one != in->found.items + in->found.count; one++) {
        if (!is_newer(one) && count++ < NAMES_MAX) {
            names = arena_printf(in->arena, "%s%s%s%s \"%s\"", names, last != NULL ? ", " : "",
                                 found_is_replica(one) ? "a replica of " : "",
                                 one->kind == VOLUME_ROOT ? "instance" : "volume", one->name);
            last = one;
        }
    }
    if (last == NULL) {
        return STATUS_OK;
    }
    const struct warning warning = {
        .kind = WARNING_UNLISTED_DATA,
        .member = in->mark.member,
        .entity_url = condition_url(&(struct condition){.object = CONDITION_POOL, .name = last->pool}, in->arena),
        .message = arena_printf(in->arena,
                                "Storage pool \"%s\" on %s has data that the recovered database does not list: %s%s",
                                last->pool, last->member_name, names,
                                count > NAMES_MAX ? arena_printf(in->arena, ", and %zu more", count - NAMES_MAX) : ""),
        .advice = advise(in->arena, "Run %p, which imports it. You can then delete what you do not need.",
                         ACTION(in->arena, ADMIN_RECOVER))};
    return warning_raise(sql, &warning, time_unix_ns(), err);
}

static int write_result(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct pool_search *in = ud;
    for (const struct found *one = in->found.items; one != in->found.items + in->found.count; one++) {
        if (import_release_snapshots(sql, one, err) != STATUS_OK ||
            (is_newer(one) && !one->follows_root && warn_of_newer(sql, in, one, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < in->instance_count; i++) {
        if (in->is_replaced[i] && warn_of_replaced(sql, in, &in->instances[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (warn_of_others(sql, in, err) != STATUS_OK || mark_missing_replicas(sql, in, err) != STATUS_OK ||
        snapshot_search_write(sql, &in->snapshots, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "DELETE FROM volume_copies WHERE id = ?1", "i", in->mark.id);
}

static int finish_search(struct pool_search *in, struct error *err)
{
    Covey__Internal__V1__SearchedPool pool = COVEY__INTERNAL__V1__SEARCHED_POOL__INIT, *pools[] = {&pool};
    Covey__Internal__V1__FindVolumesRequest request = COVEY__INTERNAL__V1__FIND_VOLUMES_REQUEST__INIT;
    pool.name = in->pool->name;
    request.pools = pools;
    request.n_pools = 1;
    in->found = (struct found_list){.arena = in->arena, .request = &request, .member = in->mark.member};
    in->snapshots = (struct snapshot_search){.arena = in->arena,
                                             .member = in->mark.member,
                                             .pool_id = in->mark.pool_id,
                                             .pool = in->pool,
                                             .found = &in->found};
    int status = snapshot_search_read(&in->snapshots, err);
    if (status == STATUS_OK) {
        status = found_search(&in->found, err);
    }
    if (status == STATUS_OK) {
        find_replaced(in);
        status = daemon_write(the_daemon, NULL, write_result, in, NULL, NULL, NULL, err);
    }
    found_free(&in->found);
    snapshot_search_free(&in->snapshots);
    return status;
}

/* A replica may have volumes in several pools. After a failure, finish_search() reports them as unlisted. */
static void list_later_replicas(const struct pool_search *searches, const bool *is_skipped, size_t count,
                                struct arena *arena)
{
    char **pools = (char **)arena_alloc(arena, (count + 1) * sizeof(void *));
    size_t pool_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (!is_skipped[i]) {
            pools[pool_count++] = searches[i].pool->name;
        }
    }
    if (pool_count > 0) {
        replica_search_pools(searches[0].mark.member, pools, pool_count, replica_search_write);
    }
}

/* ---- members ---- */

static int read_marks(struct sql *sql, void *ud, struct error *err)
{
    struct mark_list *in = ud;
    struct sql_stmt *row =
        sql_query(sql, "SELECT id, storage_pool_id, node_id FROM " UNSEARCHED_POOLS " WHERE ?1 IN (0, node_id)", "i",
                  (int64_t)in->member);
    while (sql_next(row)) {
        in->items = arena_grow(in->arena, in->items, in->count, sizeof *in->items);
        in->items[in->count++] = (struct mark){sql_int(row, 0), sql_int(row, 1), (uint64_t)sql_int(row, 2)};
    }
    return sql_done(row, err);
}

static bool has_failed(const struct mark *mark)
{
    return atomic_load(&failed_marks[mark->id % FAILED_SLOTS]) == mark->id;
}

/* All replicas are examined first, because one may release volumes in another pool. Returns the last failure. */
static int search_pools(uint64_t member, bool repeats, struct arena *arena, struct error *err)
{
    static int (*const steps[])(struct pool_search *, struct error *) = {release_used_replicas, finish_search};
    struct mark_list marks = {.arena = arena, .member = member};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_marks, &marks, NULL, err);
    struct pool_search *searches = arena_alloc(arena, (marks.count + 1) * sizeof *searches);
    bool *is_skipped = arena_alloc(arena, marks.count + 1);
    for (size_t i = 0; i < marks.count; i++) {
        searches[i] = (struct pool_search){.mark = marks.items[i], .arena = arena};
        is_skipped[i] = !repeats && has_failed(&marks.items[i]);
    }
    for (size_t k = 0; k < countof(steps); k++) {
        if (steps[k] == finish_search) {
            list_later_replicas(searches, is_skipped, marks.count, arena);
        }
        for (size_t i = 0; i < marks.count; i++) {
            struct error why = ERROR_INIT;
            if (!is_skipped[i] && steps[k](&searches[i], &why) != STATUS_OK) {
                is_skipped[i] = true;
                atomic_store(&failed_marks[marks.items[i].id % FAILED_SLOTS], marks.items[i].id);
                /* To the reconciler, NOT_FOUND would mean that nothing is owed. */
                status = error_set(err, STATUS_FAILED_PRECONDITION,
                                   "Failed to search a pool for data that is newer than the database: %s", why.text);
            }
        }
    }
    return status;
}

static int search_member(uint64_t member, bool repeats, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const char *name = arena_printf(&arena, "%llu", (unsigned long long)member);
    if (name_lock(SEARCH_LOCK, name, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = search_pools(member, repeats, &arena, err);
    name_unlock(SEARCH_LOCK, name);
    return status;
}

void pool_search_run(bool repeats)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct mark_list marks = {.arena = &arena};
    daemon_read(the_daemon, DB_LOCAL, read_marks, &marks, NULL, ERROR_IGNORED); /* the reconciler reports failures */
    for (size_t i = 0; i < marks.count; i++) {
        if (member_connected(marks.items[i].member) && (repeats || !has_failed(&marks.items[i]))) {
            search_member(marks.items[i].member, repeats, ERROR_IGNORED);
        }
    }
}

static void search_once(void)
{
    pool_search_run(false);
}

static int run_pass(struct pass *pass, struct error *err)
{
    if (!member_connected(pass->item.member)) {
        pass->outcome = PASS_AWAITS_MEMBER;
        return STATUS_OK;
    }
    return search_member(pass->item.member, true, err);
}

static int find_members(struct sql *sql, struct reconcile_list *owed, struct error *err)
{
    return reconcile_list_add_rows(owed, sql_query(sql, "SELECT DISTINCT node_id, node_id FROM " UNSEARCHED_POOLS, ""),
                                   err);
}

void pool_search_register(void)
{
    static const struct reconcile_step step = {
        .name = "pool-search", .job = RECONCILE_NO_JOB, .member_limit = 1, .find = find_members, .run = run_pass};
    reconcile_add(&step);
    unsearched_set_search(search_once);
    replica_search_register();
}
