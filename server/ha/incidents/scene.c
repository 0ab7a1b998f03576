/* See scene.h. */
#include "scene.h"

#include "reboots.h"
#include "server/cluster/failover_mark.h"
#include "server/cluster/failover_suspension.h"
#include "server/cluster/upgrade_wait.h"
#include "server/core/base/keys.h"
#include "server/core/base/quota.h"
#include "server/core/operations/operations.h"
#include "server/ha/evacuation/rules.h"
#include "server/ha/replicas/holdings.h"
#include "server/ha/replicas/replicas.h"
#include "server/model/culprits.h"
#include "server/model/keys/key_table.h"
#include "server/model/sql_values.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/instances/run/power.h"
#include "server/services/volumes/replica_rows.h"

#include <stdlib.h>
#include <string.h>

enum { WAYS_SHOWN = 10 }; /* for one member; the plan of its removal has all */

struct scene scene_begin(struct arena *arena)
{
    struct scene scene = {.arena = arena,
                          .clustered = daemon_clustered(the_daemon),
                          .now_ns = time_unix_ns(),
                          .reboot_timeout_s = config_int("cluster.reboot_timeout"),
                          .healing_threshold_s = config_int("cluster.healing_threshold"),
                          .restore_delay_s = config_int("cluster.healing_restore_delay")};
    const struct view *view = view_get();
    scene.members = arena_alloc(arena, (view->message->n_members + 1) * sizeof *scene.members);
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state != MEMBER_PENDING) {
            scene.members[scene.member_count++] = (struct scene_member){.name = arena_strdup(arena, member->name),
                                                                        .online = member->online,
                                                                        .evacuated = member->state == MEMBER_EVACUATED,
                                                                        .seen_ns = member->heartbeat_ns};
        }
    }
    view_unref(view);
    return scene;
}

/* ---- members ---- */

static void add_name(struct name_list *names, const char *name, struct arena *arena)
{
    names->items = arena_grow(arena, names->items, names->count, sizeof(void *));
    names->items[names->count++] = name;
}

static const char *name_instance(const char *project, const char *name, struct arena *arena)
{
    return str_eq(project, "default") ? arena_strdup(arena, name) : arena_printf(arena, "%s/%s", project, name);
}

static void add_instance(struct name_list *names, struct sql_stmt *row, struct arena *arena)
{
    add_name(names, name_instance(sql_text(row, 0), sql_text(row, 1), arena), arena);
}

static void add_cost(struct removal_cost *cost, const struct holding *one, struct arena *arena)
{
    const char *suffix = str_eq(one->project, "default") ? "" : arena_printf(arena, " (project %s)", one->project);
    const char *name = one->pool != NULL ? arena_printf(arena, "%s/%s%s", one->pool, one->name, suffix)
                                         : name_instance(one->project, one->name, arena);
    if (one->is_protected || one->fate == HOLDING_BLOCKS) {
        add_name(&cost->blockers, name, arena);
    } else if (one->fate == HOLDING_FAILS_OVER && one->pool == NULL) {
        add_name(&cost->continued, name, arena);
    } else if (one->fate == HOLDING_DELETED) {
        add_name(one->is_lost_copy   ? &cost->lost_copies
                 : one->pool != NULL ? &cost->volumes
                                     : &cost->instances,
                 name, arena);
    }
}

/* A recovered database may list replicas that no longer exist. */
static int has_replica(struct sql *sql, int64_t instance, uint64_t home, struct arena *arena, bool *has,
                       struct error *err)
{
    struct replica *replicas = NULL;
    size_t count = 0;
    *has = false;
    const int status =
        replicas_load(sql, &(struct replica_filter){.instance = instance}, arena, &replicas, &count, err);
    for (size_t i = 0; i < count; i++) {
        *has |= replicas[i].snapshot == 0 && replicas[i].member != home && !replica_is_missing(&replicas[i]);
    }
    return status;
}

#define SELECT_INSTANCES                                                                                               \
    "SELECT p.name, i.name, i.node_id <> ?1, EXISTS (SELECT 1 FROM storage_pools o WHERE o.id = i.storage_pool_id"     \
    " AND o." POOL_REMOTE "), i.id FROM instances i JOIN projects p ON p.id = i.project_id"                            \
    " WHERE i.node_id = ?1 OR i.id IN (SELECT instance_id FROM instances_config"                                       \
    " WHERE key = '" EVACUATION_ORIGIN "' AND value = ?2) ORDER BY p.name, i.name"

static int read_ways(struct sql *sql, uint64_t id, struct scene_member *member, struct arena *arena, struct error *err)
{
    struct holdings holdings = {.arena = arena, .member = id, .advice_max = WAYS_SHOWN};
    if (holdings_read(sql, &holdings, err) != STATUS_OK) {
        return (int)err->code;
    }
    member->ways = arena_alloc(arena, WAYS_SHOWN * sizeof *member->ways);
    member->has_more_ways = holdings.is_cut;
    for (size_t i = 0; i < holdings.count; i++) {
        const struct holding *one = &holdings.items[i];
        add_cost(&member->cost, one, arena);
        if (one->advice != NULL) {
            const char *url = one->pool == NULL ? instance_url(arena, "instances", one->project, one->name) : "";
            member->ways[member->way_count++] =
                (struct way_back){url, one->advice, one->is_automatic, one->is_harmless};
        }
    }
    return STATUS_OK;
}

static int read_holdings(struct sql *sql, uint64_t id, struct scene_member *member, struct arena *arena,
                         struct error *err)
{
    if (!member->online && read_ways(sql, id, member, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *row = sql_query(sql, SELECT_INSTANCES, "is", (int64_t)id, member->name);
    while (sql_next(row)) {
        if (sql_int(row, 2) != 0) {
            add_instance(&member->moved, row, arena);
        } else if (sql_int(row, 3) != 0) {
            add_instance(&member->shared, row, arena);
        } else {
            bool is_replicated = false;
            if (has_replica(sql, sql_int(row, 4), id, arena, &is_replicated, err) != STATUS_OK) {
                sql_done(row, ERROR_IGNORED);
                return (int)err->code;
            }
            if (is_replicated) {
                add_instance(&member->replicated, row, arena);
            }
        }
    }
    return sql_done(row, err);
}

#define RUNS(type) "EXISTS (SELECT 1 FROM operations o WHERE o.node_id = n.id AND o.type = " type " AND o.status = ?4)"
#define OPERATIONS RUNS("?2") ", " RUNS("?3") ", " RUNS("?5")
#define SELECT_MEMBERS                                                                                                 \
    "SELECT n.id, n.name, n.online, n.state, n.heartbeat, " OPERATIONS ", r.began_date, r.returned_date,"              \
    " t.began_date, t.changed_date FROM nodes n LEFT JOIN nodes_reboots r ON r.node_id = n.id"                         \
    " LEFT JOIN nodes_transfers t ON t.node_id = n.id WHERE n.state <> ?1"

static int read_members(struct sql *sql, struct scene *scene, struct error *err)
{
    uint64_t rebooted = 0;
    if (reboot_find_turn(sql, &rebooted, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *row = sql_query(sql, SELECT_MEMBERS, "iiiii", (int64_t)MEMBER_PENDING, (int64_t)KIND_TAKEOVER,
                                     (int64_t)KIND_RESTORE, (int64_t)OP_RUNNING, (int64_t)KIND_EVACUATE);
    scene->members = NULL;
    for (scene->member_count = 0; sql_next(row); scene->member_count++) {
        const uint64_t id = (uint64_t)sql_int(row, 0);
        scene->members = arena_grow(scene->arena, scene->members, scene->member_count, sizeof *scene->members);
        struct scene_member *member = &scene->members[scene->member_count];
        *member = (struct scene_member){.name = arena_strdup(scene->arena, sql_text(row, 1)),
                                        .online = sql_int(row, 2) != 0,
                                        .evacuated = sql_int(row, 3) == MEMBER_EVACUATED,
                                        .seen_ns = sql_int(row, 4),
                                        .failing_over = sql_int(row, 5) != 0,
                                        .being_restored = sql_int(row, 6) != 0,
                                        .being_evacuated = sql_int(row, 7) != 0,
                                        .has_reboot_turn = id == rebooted,
                                        .blocked_ns = upgrade_blocked_since_ns(id),
                                        .shutdown_ns = sql_int(row, 8),
                                        .returned_ns = sql_int(row, 9),
                                        .left_ns = sql_int(row, 10),
                                        .transferred_ns = sql_int(row, 11)};
        if (member_has_failover_mark(sql, id, &member->failed_over, err) != STATUS_OK ||
            member_is_suspended(sql, id, &member->suspended, err) != STATUS_OK ||
            member_has_shutdown_mark(sql, id, &member->restores_at_boot, err) != STATUS_OK ||
            ((!member->online || member->evacuated || member->failed_over || member->restores_at_boot ||
              member->being_restored) &&
             read_holdings(sql, id, member, scene->arena, err) != STATUS_OK)) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(row, err);
}

/* ---- conditions ---- */

/* Selects the values of these options in the devices of the instance `i` and of its profiles. */
#define DEVICE_OPTIONS(keys)                                                                                           \
    "SELECT c.value FROM instances_devices d JOIN instances_devices_config c ON c.instance_device_id = d.id"           \
    " WHERE d.instance_id = i.id AND c.key IN (" keys ") UNION SELECT c.value FROM instances_profiles u"               \
    " JOIN profiles_devices d ON d.profile_id = u.profile_id JOIN profiles_devices_config c"                           \
    " ON c.profile_device_id = d.id WHERE u.instance_id = i.id AND c.key IN (" keys ")"
#define NAMES "SELECT coalesce(group_concat(name, ' '), '') FROM "
#define NFS_POOLS NAMES "storage_pools WHERE driver = 'nfs' AND name IN (" DEVICE_OPTIONS("'pool'") ")"
#define NETWORKS NAMES "networks WHERE name IN (" DEVICE_OPTIONS("'network', 'parent'") ")"

static int read_instance(struct sql *sql, const struct named_object *instance, struct scene_condition *condition,
                         struct arena *arena, struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT o.name, n.name, (" NFS_POOLS "), (" NETWORKS "), i.last_use_date FROM instances i"
                  " JOIN nodes n ON n.id = i.node_id LEFT JOIN storage_pools o ON o.id = i.storage_pool_id"
                  " WHERE i.name = ?1 AND i.project_id = (SELECT id FROM projects WHERE name = ?2)",
                  "ss", instance->name, instance->project);
    if (sql_next(row)) {
        condition->pool = arena_strdup(arena, sql_text(row, 0));
        condition->home = arena_strdup(arena, sql_text(row, 1));
        condition->nfs_pools = arena_strdup(arena, sql_text(row, 2));
        condition->networks = arena_strdup(arena, sql_text(row, 3));
        condition->started_ns = sql_int(row, 4);
    }
    return sql_done(row, err);
}

/* The instances with a root disk or a volume in the pool ?1, on the member ?2 unless the pool is shared. A root disk
 * has no source, and an instance's own device replaces that of a profile. */
#define SELECT_POOL_USERS                                                                                              \
    "SELECT p.name, i.name, i.id FROM instances i JOIN projects p ON p.id = i.project_id"                              \
    " JOIN nodes n ON n.id = i.node_id JOIN storage_pools o ON o.name = ?1"                                            \
    " WHERE (?2 = '' OR n.name = ?2 OR o." POOL_REMOTE ") AND (i.storage_pool_id = o.id"                               \
    " OR EXISTS (SELECT 1 FROM instances_devices d JOIN instances_devices_config c ON c.instance_device_id = d.id"     \
    " WHERE d.instance_id = i.id AND c.key = 'pool' AND c.value = ?1)"                                                 \
    " OR EXISTS (SELECT 1 FROM instances_profiles u JOIN profiles_devices d ON d.profile_id = u.profile_id"            \
    " JOIN profiles_devices_config c ON c.profile_device_id = d.id AND c.key = 'pool' AND c.value = ?1"                \
    " JOIN profiles_devices_config s ON s.profile_device_id = d.id AND s.key = 'source' WHERE u.instance_id = i.id"    \
    " AND d.name NOT IN (SELECT name FROM instances_devices WHERE instance_id = i.id)))"

static int read_pool_users(struct sql *sql, const char *pool, const char *member, struct name_list *names,
                           struct arena *arena, struct error *err)
{
    struct sql_stmt *row = sql_query(sql, SELECT_POOL_USERS, "ss", pool, member);
    while (sql_next(row)) {
        struct power power;
        if (power_read(sql, sql_int(row, 2), arena, &power, err) != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
        if (power_should_run(power.state)) {
            add_instance(names, row, arena);
        }
    }
    return sql_done(row, err);
}

static int read_object(struct sql *sql, const struct scene *scene, struct scene_condition *condition, struct error *err)
{
    const Covey__V1__Problem *problem = condition->problem;
    const struct named_object culprit = object_of_url(problem->cause_url, scene->arena);
    const struct named_object object =
        culprit.type == OBJECT_INSTANCE ? culprit : object_of_url(problem->entity_url, scene->arena);
    if (object.type == OBJECT_VOLUME && condition->kind == WARNING_BACKUP_LATE) {
        condition->home = condition->part;
    }
    /* A shared pool that one member cannot open may still serve the instances of the others. */
    const bool is_missing =
        condition->kind == WARNING_POOL_UNAVAILABLE && !words_contain(scene->shared_pools, object.name);
    if (object.type == OBJECT_POOL &&
        (is_missing || condition->kind == WARNING_POOL_FULL || condition->kind == WARNING_POOL_UNWRITABLE)) {
        return read_pool_users(sql, object.name, scene->clustered ? problem->location : "", &condition->pool_users,
                               scene->arena, err);
    }
    if (object.type != OBJECT_INSTANCE) {
        return STATUS_OK;
    }
    if (read_instance(sql, &object, condition, scene->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A warning that an instance is down with its member outlasts the instance's failover by a few seconds. */
    if (!condition->ended && condition->kind == WARNING_INSTANCE_STRANDED && condition->home != NULL &&
        !str_eq(condition->home, problem->location)) {
        condition->ended = true;
        condition->ended_ns = scene->now_ns;
    }
    return STATUS_OK;
}

static int read_shared_pools(struct sql *sql, struct scene *scene, struct error *err)
{
    struct sql_stmt *row = sql_query(sql, NAMES "storage_pools o WHERE o." POOL_REMOTE, "");
    scene->shared_pools = sql_next(row) ? arena_strdup(scene->arena, sql_text(row, 0)) : NULL;
    return sql_done(row, err);
}

/* Once the member has been removed, a loss cannot be ruled out. */
static int read_loss(struct sql *sql, struct scene_condition *condition, struct error *err)
{
    int64_t copies = 1;
    if ((!str_empty(condition->problem->location) &&
         sql_get_int(sql, &copies, err,
                     "SELECT count(*) FROM warnings_lost_copies l JOIN warnings w ON w.id = l.warning_id"
                     " WHERE w.uuid = ?1",
                     "s", condition->warning) != STATUS_OK)) {
        return (int)err->code;
    }
    condition->lost_data = copies > 0;
    return STATUS_OK;
}

int scene_read(struct sql *sql, struct scene *scene, struct warning_query *warnings, struct error *err)
{
    struct arena *arena = scene->arena;
    *warnings = (struct warning_query){.arena = arena, .details = true, .with_identities = true};
    if (warnings_read(sql, warnings, err) != STATUS_OK || read_members(sql, scene, err) != STATUS_OK ||
        read_shared_pools(sql, scene, err) != STATUS_OK) {
        return (int)err->code;
    }
    scene->has_details = true;
    scene->now_ns = time_unix_ns();
    scene->conditions = arena_alloc(arena, (warnings->count + 1) * sizeof *scene->conditions);
    scene->condition_count = warnings->count;
    for (size_t i = 0; i < warnings->count; i++) {
        const Covey__V1__Warning *warning = warnings->list[i];
        const struct warning_identity *identity = &warnings->identities[i];
        struct scene_condition *condition = &scene->conditions[i];
        *condition =
            (struct scene_condition){.problem = warning_as_problem(warning, identity, arena),
                                     .warning = warning->uuid,
                                     .part = identity->part,
                                     .began_ns = identity->began_ns,
                                     .ended_ns = identity->current ? 0 : identity->changed_ns,
                                     .ended = !identity->current,
                                     .acknowledged = str_eq(warning->status, warning_status_name(WARNING_ACKNOWLEDGED)),
                                     .kind = identity->kind};
        /* Without its member, a failover has no copies, and nothing would resolve it. */
        condition->closed =
            condition->acknowledged && identity->kind == WARNING_REPLICA_STARTED && !str_empty(warning->location);
        if ((condition->closed || scene_condition_is_recent(scene, condition)) &&
            (read_object(sql, scene, condition, err) != STATUS_OK ||
             (identity->kind == WARNING_REPLICA_STARTED && read_loss(sql, condition, err) != STATUS_OK))) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- the doctor's problems ---- */

static int compare_objects(const Covey__V1__Problem *a, const Covey__V1__Problem *b)
{
    const int order = strcmp(a->check, b->check);
    return order != 0 ? order : strcmp(a->entity_url, b->entity_url);
}

static int compare_conditions(const void *a, const void *b)
{
    return compare_objects(((const struct scene_condition *)a)->problem, ((const struct scene_condition *)b)->problem);
}

/* The doctor's text can be newer than that of the warning. */
static const struct scene_condition *find_warning(const struct scene *scene, const Covey__V1__Problem *problem)
{
    const struct scene_condition *found = NULL;
    size_t low = 0, high = scene->condition_count;
    while (low < high) {
        const size_t middle = low + (high - low) / 2;
        if (compare_objects(scene->conditions[middle].problem, problem) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    for (; low < scene->condition_count && compare_objects(scene->conditions[low].problem, problem) == 0; low++) {
        const struct scene_condition *one = &scene->conditions[low];
        if (!one->ended && (!scene->clustered || str_eq(one->problem->location, problem->location)) &&
            (found == NULL || str_eq(one->problem->description, problem->description))) {
            found = one;
        }
    }
    return found;
}

void scene_set_problems(struct scene *scene, Covey__V1__Problem **problems, size_t count)
{
    struct scene_condition *conditions =
        arena_alloc(scene->arena, (count + scene->condition_count + 1) * sizeof *conditions);
    if (scene->condition_count > 0) {
        qsort(scene->conditions, scene->condition_count, sizeof *scene->conditions, compare_conditions);
    }
    for (size_t i = 0; i < count; i++) {
        const struct scene_condition *known = find_warning(scene, problems[i]);
        if (known != NULL) {
            conditions[i] = *known;
        } else {
            conditions[i].lost_data = condition_kind_of_check(problems[i]->check) == WARNING_REPLICA_STARTED;
        }
        conditions[i].problem = problems[i];
    }
    for (size_t i = 0; i < scene->condition_count; i++) {
        if (scene->conditions[i].closed) {
            conditions[count++] = scene->conditions[i];
        }
    }
    scene->conditions = conditions;
    scene->condition_count = count;
}
