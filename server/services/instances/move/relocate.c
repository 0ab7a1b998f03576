/* Chooses a new member for an existing instance, and explains its placement. Thread: any; may block outside
 * transactions. */
#include "relocate.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/handlers.h"
#include "server/services/instances/read/disk_usage.h"
#include "server/services/placement/machine_hosts.h"
#include "server/services/pools/copy_space.h"
#include "server/services/pools/pools.h"
#include "server/services/volumes/own.h"
#include "server/services/volumes/volumes.h"

static void fill_query(struct target_choice *choice)
{
    const struct instance *instance = choice->instance;
    struct placement_query *query = &choice->query;
    query->project = instance->project_id;
    query->instance = instance->id;
    query->leaves = query->reason != REASON_REBALANCE ? instance->member : 0; /* a rebalance may leave it where it is */
    query->type = instance->type;
    query->architecture = architecture_name((int)instance->architecture);
    query->config = &instance->expanded.config;
    query->devices = &instance->expanded.devices;
    query->moves_from = instance->member;
    choice->unsuitable = false;
}

static int read_members(struct sql *sql, void *ud, struct error *err)
{
    struct target_choice *choice = ud;
    const struct instance *who = choice->instance;
    if (placement_load(sql, &choice->query, choice->arena, err) != STATUS_OK ||
        instance_avoid_namesakes(sql, who, &choice->query, choice->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; choice->continues && i < choice->query.count; i++) {
        struct placement_member *member = &choice->query.members[i];
        if (member->machines.problem == NULL && machine_hosts_misfit(sql, member->id, &who->own.config, choice->arena,
                                                                     &member->machines.problem, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    placement_decide(&choice->query);
    return STATUS_OK;
}

struct moved_data {
    struct target_choice *choice;
    struct volume *followers;
    size_t count;
    bool root_is_shared;
};

/* A member with a replica receives only the differences. */
static int read_moved_data(struct sql *sql, void *ud, struct error *err)
{
    struct moved_data *in = ud;
    struct target_choice *choice = in->choice;
    const struct instance *who = choice->instance;
    if (pool_is_remote(sql, who->pool_id, &in->root_is_shared, err) != STATUS_OK ||
        volumes_that_follow(sql, who->project_id, who->id, who->member, &who->expanded, choice->arena, &in->followers,
                            &in->count, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT node_id FROM instances_replicas WHERE instance_id = ?1"
                                     " AND snapshot_id = 0 AND storage_pool_id = ?2",
                                     "ii", who->id, who->pool_id);
    while (sql_next(row)) {
        space_demand_exempt(&choice->query.space, (uint64_t)sql_int(row, 0), choice->arena);
    }
    return sql_done(row, err);
}

void target_choice_measure(struct target_choice *choice)
{
    const struct instance *who = choice->instance;
    const struct device_settings *root = root_device(&who->expanded.devices);
    struct space_demand *demand = &choice->query.space;
    struct moved_data in = {.choice = choice};
    *demand = (struct space_demand){0};
    if (root == NULL || !attach_member_ready(who->member) ||
        daemon_read(the_daemon, DB_LOCAL, read_moved_data, &in, NULL, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    struct wanted_size *sizes = arena_alloc(choice->arena, (in.count + 1) * sizeof *sizes);
    for (size_t i = 0; i < in.count; i++) {
        sizes[i] =
            (struct wanted_size){.member = who->member, .id = in.followers[i].volume, .is_disk = in.followers[i].block};
    }
    if (!in.root_is_shared) {
        sizes[in.count] = disk_usage_of_root(who, choice->arena).size;
    }
    pool_sizes_ask(sizes, in.count + 1, SIZES_CURRENT, choice->arena);
    for (size_t i = 0; i <= in.count; i++) {
        space_demand_add(demand, i < in.count ? in.followers[i].pool : settings_get(&root->options, "pool"),
                         sizes[i].bytes, choice->arena);
    }
    space_demand_exempt(demand, who->member, choice->arena);
    space_demand_ask(demand, choice->arena);
}

static bool has_replica(const struct space_demand *demand, uint64_t member)
{
    for (size_t i = 0; i < demand->exempt_count; i++) {
        if (demand->exempt[i] == member) {
            return true;
        }
    }
    return false;
}

int target_choice_check_space(struct target_choice *choice, const struct instance *before, bool with_snapshots,
                              struct error *err)
{
    const uint64_t member = choice->query.target != 0 ? choice->query.target : before->member;
    struct target_choice own = *choice;
    struct moved_data in = {.choice = &own};
    own.query.space = (struct space_demand){0};
    if ((member == before->member && choice->instance->pool_id == before->pool_id) ||
        daemon_read(the_daemon, DB_LOCAL, read_moved_data, &in, NULL, ERROR_IGNORED) != STATUS_OK ||
        has_replica(&own.query.space, member)) {
        return STATUS_OK;
    }
    struct copied_data *data = arena_alloc(choice->arena, (in.count + 1) * sizeof *data);
    const struct wanted_size root = disk_usage_of_root(before, choice->arena).size;
    size_t count = 0;
    data[count++] = (struct copied_data){before->member,
                                         root.id,
                                         root.is_disk,
                                         before->pool_id,
                                         choice->instance->pool_id,
                                         .instance = with_snapshots ? before->id : 0};
    for (const struct volume *one = in.followers; member != before->member && one < in.followers + in.count; one++) {
        data[count++] = (struct copied_data){before->member, one->volume,  one->block,
                                             one->pool_id,   one->pool_id, .volume = one->id};
    }
    return copy_space_check(data, count, member, choice->arena, err);
}

int target_choice_consult(struct target_choice *choice, const struct rpc_call *call, struct error *err)
{
    const struct instance *instance = choice->instance;
    choice->query.named = 0;
    fill_query(choice);
    if (choice->query.target != 0) {
        return STATUS_OK;
    }
    target_choice_measure(choice);
    if (!scriptlet_configured()) {
        return STATUS_OK;
    }
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_members, choice, NULL, err);
    if (status == STATUS_OK && placement_needs_refresh(&choice->query)) { /* the scriptlet needs all candidates */
        placement_refresh(&choice->query, choice->arena);
        status = daemon_read(the_daemon, DB_LINEARIZABLE, read_members, choice, NULL, err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    struct placement_ask ask = {.project = instance->project,
                                .name = instance->name,
                                .type = choice->query.type,
                                .architecture = choice->query.architecture,
                                .description = instance->description,
                                .ephemeral = instance->ephemeral,
                                .stateful = instance->stateful,
                                .expanded = &instance->expanded,
                                .profiles = instance->profiles,
                                .profile_count = instance->profile_count,
                                .call = call};
    return placement_consult(&choice->query, &ask, choice->arena, err);
}

int target_choice_decide(struct sql *sql, struct target_choice *choice, const char *operation, struct error *err)
{
    struct placement_query *query = &choice->query;
    fill_query(choice);
    int status = read_members(sql, choice, err);
    if (status != STATUS_OK) {
        return status;
    }
    choice->unsuitable = query->member == 0 && query->named != 0;
    choice->awaits_facts = placement_needs_refresh(query);
    return query->member == 0 || query->assumed != NULL
               ? STATUS_OK
               : placement_record(sql, choice->instance->id, operation, query, choice->arena, err);
}

/* ---- GetInstancePlacement ---- */

struct placement_lookup {
    const char *project, *name;
    struct arena *arena;
    Covey__V1__Placement *answer;
};

static int read_placement(struct sql *sql, void *ud, struct error *err)
{
    struct placement_lookup *in = ud;
    int64_t project = 0, id = 0;
    int status = project_id(sql, in->project, &project, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = sql_get_int(sql, &id, err, "SELECT id FROM instances WHERE project_id = ?1 AND name = ?2", "is", project,
                         in->name);
    if (status == STATUS_NOT_FOUND) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
    }
    if (status != STATUS_OK) {
        return status;
    }
    return placement_kept(sql, id, in->arena, &in->answer, err);
}

int get_instance_placement(struct rpc_call *call, const Covey__V1__GetInstancePlacementRequest *request,
                           Covey__V1__Placement **response, struct error *err, void *ud)
{
    struct placement_lookup in = {
        .project = project_or_default(request->project), .name = request->name, .arena = rpc_arena(call)};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_placement, &in, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    placement_conceal(in.answer, rpc_caller(call));
    *response = in.answer;
    return STATUS_OK;
}
