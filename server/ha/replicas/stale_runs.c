/* A host that was declared off may only have been cut off, and still run an instance that has been replaced. That run
 * has the addresses of its successor, and writes to the `-lost` copy, so the leader kills it at the member's return. */
#include "give_up.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/quota.h"
#include "server/core/scheduler/reconcile.h"
#include "server/model/sql_values.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/instances/run/lost_start.h"
#include "server/services/volumes/devices.h"

#include <stdatomic.h>

static atomic_bool awaits_member; /* a pass has found its member away */

int stale_run_record(struct sql *sql, const struct instance *instance, struct error *err)
{
    return sql_exec(sql, err, "INSERT INTO nodes_stale_runs (node_id, project, name) VALUES (?1, ?2, ?3)", "iss",
                    (int64_t)instance->member, instance->project, instance->name);
}

struct stale_runs {
    struct arena *arena;
    uint64_t member;
    Covey__Internal__V1__InstanceSpec *specs; /* with only their names */
    size_t count;
    int64_t last_id;
    int64_t *lost_copies; /* their IDs */
    size_t lost_count;
};

static int lacks_volume(struct sql *sql, int64_t id, struct arena *arena, bool *lacks, struct error *err)
{
    struct instance *instance = NULL;
    const char *name = NULL;
    if (instance_load_id(sql, id, arena, &instance, err) != STATUS_OK ||
        volumes_lacking(sql, instance->project_id, instance->member, &instance->expanded.devices, arena, &name, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    *lacks = name != NULL;
    return STATUS_OK;
}

/* A name that the member has received again belongs to that new instance. An instance that has stayed there is killed
 * only if its volume has left. */
static int read_runs(struct sql *sql, void *ud, struct error *err)
{
    struct stale_runs *runs = ud;
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT r.id, r.project, r.name, (SELECT i.id FROM instances i JOIN projects p ON p.id = i.project_id"
        " WHERE p.name = r.project AND i.name = r.name AND i.node_id = ?1 AND i.phase = " SQL_PHASE_CREATED "),"
        " EXISTS (SELECT 1 FROM live_moves m WHERE m.target_id = ?1 AND m.project = r.project AND m.name = r.name)"
        " FROM nodes_stale_runs r WHERE r.node_id = ?1 ORDER BY r.id",
        "i", (int64_t)runs->member);
    while (sql_next(row)) {
        runs->last_id = sql_int(row, 0);
        bool is_stale = sql_int(row, 3) == 0;
        if (!is_stale && lacks_volume(sql, sql_int(row, 3), runs->arena, &is_stale, err) != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
        if (is_stale && sql_int(row, 4) == 0) {
            Covey__Internal__V1__InstanceSpec spec = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
            spec.project = arena_strdup(runs->arena, sql_text(row, 1));
            spec.name = arena_strdup(runs->arena, sql_text(row, 2));
            runs->specs = arena_grow(runs->arena, runs->specs, runs->count, sizeof spec);
            runs->specs[runs->count++] = spec;
        }
    }
    return sql_done(row, err);
}

static int write_ended(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct stale_runs *runs = ud;
    return sql_exec(sql, err, "DELETE FROM nodes_stale_runs WHERE node_id = ?1 AND id <= ?2", "ii",
                    (int64_t)runs->member, runs->last_id);
}

static bool may_run(const Covey__Internal__V1__ListInstancesResponse *host,
                    const Covey__Internal__V1__InstanceSpec *spec)
{
    for (size_t i = 0; i < host->n_instances; i++) {
        const Covey__Internal__V1__InstanceStatus *one = host->instances[i];
        if (str_eq(one->project, spec->project) && str_eq(one->name, spec->name)) {
            return one->status_code != CODE_STOPPED;
        }
    }
    return false;
}

/* Tries all, and returns the last failure. */
static int kill_runs(const struct stale_runs *runs, const Covey__Internal__V1__ListInstancesResponse *host,
                     struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < runs->count; i++) {
        Covey__Internal__V1__StopInstanceRequest request = COVEY__INTERNAL__V1__STOP_INSTANCE_REQUEST__INIT;
        struct error why = ERROR_INIT;
        request.spec = &runs->specs[i];
        request.force = true;
        if (!may_run(host, request.spec)) {
            continue;
        }
        log_warn("replicas.stale",
                 "instance=%s project=%s text=\"it or its volume was replaced or given up, so its old run is killed\"",
                 request.spec->name, request.spec->project);
        if (agent_stop_instance(to_agent_as_leader(runs->member, runs->arena, 0), &request, NULL, &why) != STATUS_OK) {
            *err = why;
            status = error_prefix(err, "Failed to stop the old run of instance \"%s\"", request.spec->name);
        }
    }
    return status;
}

static int read_lost_copies(struct sql *sql, void *ud, struct error *err)
{
    struct stale_runs *runs = ud;
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT i.id FROM instances i JOIN instances_config c ON c.instance_id = i.id"
                                     " WHERE i.node_id = ?1 AND c.key = '" QUOTA_LEFT "'",
                                     "i", (int64_t)runs->member);
    while (sql_next(row)) {
        runs->lost_copies = arena_grow(runs->arena, runs->lost_copies, runs->lost_count, sizeof *runs->lost_copies);
        runs->lost_copies[runs->lost_count++] = sql_int(row, 0);
    }
    return sql_done(row, err);
}

/* The host still links their volumes by the former names. */
static void rename_lost_copies(struct stale_runs *runs)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_lost_copies, runs, NULL, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    for (size_t i = 0; i < runs->lost_count; i++) {
        instance_names_follow(runs->lost_copies[i]);
    }
}

static int end_runs(struct stale_runs *runs, struct error *err)
{
    const Covey__Internal__V1__ListInstancesRequest request = COVEY__INTERNAL__V1__LIST_INSTANCES_REQUEST__INIT;
    Covey__Internal__V1__ListInstancesResponse *host = NULL;
    if (agent_list_instances(to_agent(runs->member, runs->arena, 0), &request, &host, err) != STATUS_OK ||
        kill_runs(runs, host, err) != STATUS_OK) {
        return (int)err->code;
    }
    rename_lost_copies(runs);
    return daemon_write(the_daemon, NULL, write_ended, runs, NULL, NULL, NULL, err);
}

static int end_before_start(uint64_t member, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct stale_runs runs = {.arena = &arena, .member = member};
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_runs, &runs, NULL, err);
    return status != STATUS_OK || runs.count == 0 ? status : end_runs(&runs, err);
}

static int end_stale_runs(struct pass *pass, struct error *err)
{
    struct stale_runs runs = {.arena = pass->arena, .member = pass->item.member};
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_runs, &runs, NULL, err);
    if (status != STATUS_OK || runs.last_id == 0) {
        return status;
    }
    if (!member_connected(runs.member)) {
        atomic_store(&awaits_member, true);
        pass->outcome = PASS_AWAITS_MEMBER;
        return STATUS_OK;
    }
    return end_runs(&runs, err);
}

static int find_members(struct sql *sql, struct reconcile_list *owed, struct error *err)
{
    return reconcile_list_add_rows(owed, sql_query(sql, "SELECT DISTINCT node_id, node_id FROM nodes_stale_runs", ""),
                                   err);
}

static const struct reconcile_step step = {
    .name = "stale-runs", .job = RECONCILE_NO_JOB, .member_limit = 1, .find = find_members, .run = end_stale_runs};

/* The next sweep would leave two copies running for seconds. */
void stale_runs_watch(void)
{
    static size_t connected_before;
    size_t connected = 0;
    if (!atomic_load(&awaits_member)) {
        return;
    }
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_members; i++) {
        connected += member_connected(view->message->members[i]->id);
    }
    if (connected > connected_before) {
        atomic_store(&awaits_member, false);
        for (size_t i = 0; i < view->message->n_members; i++) {
            const uint64_t member = view->message->members[i]->id;
            reconcile_mark(&step, (struct reconcile_item){.id = (int64_t)member, .member = member});
        }
    }
    connected_before = connected;
    view_unref(view);
}

void stale_runs_register(void)
{
    reconcile_add(&step);
    lost_start_ends_runs_with(end_before_start);
}
