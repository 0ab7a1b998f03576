/* Validates a request to move an instance, and creates its operation. See move_operation.h. */
#include "move_operation.h"

#include "proto/core/hint.h"
#include "server/agent/runtimes.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/core/base/strictness.h"
#include "server/model/refusals.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/move/relocate.h"
#include "server/services/instances/move/rename.h"
#include "server/services/instances/rules.h"
#include "server/services/placement/damage.h"
#include "server/services/pools/rules.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/backup_rows.h"

/* For the transaction that stores the operation. */
struct new_move {
    MoveRequest request;
    struct arena *arena;
    struct change_plan plan; /* `after` is still on the present member */
    struct target_choice choice;
    uint64_t member; /* of the operation; 0 if the instance was not found */
    bool admin, strict;
    bool live;
    bool awaits_facts; /* the transaction has failed only for that */
};

static int check_target(const struct new_move *move, const struct placement_member *target, struct error *err)
{
    if (target == NULL || target->state == MEMBER_PENDING) {
        return error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Cluster member not found");
    }
    if (target->id == move->plan.before->member) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Target must be different than instance's current location");
    }
    if (target->state == MEMBER_EVACUATED) {
        error_because(err, CAUSE_MEMBER_EVACUATED, STATUS_PERMISSION_DENIED, "Cluster member is evacuated");
        error_blame_member(err, target->name);
        return error_advise(err, REMEDY(CLUSTER_RESTORE, .member = target->name),
                            "after a failover or maintenance, {} returns it to service");
    }
    if (!target->online) {
        return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_FAILED_PRECONDITION, "Target node is offline");
    }
    if (!target->project_may) {
        return error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                             "Project isn't allowed to use this cluster member");
    }
    const int status = placement_check_rules(target, err);
    if (status != STATUS_OK && target->lacks != NULL) {
        error_hint(err, "a volume follows its instance unless another instance attaches it too, volumes.follow is "
                        "false, or its member is offline; another instance's own volume of that name does not count");
    }
    return status;
}

/* No other instance on that member may have its name or addresses. */
static int check_neighbours(struct sql *sql, const struct new_move *move, uint64_t member, struct error *err)
{
    struct instance who = *move->plan.after;
    who.member = member;
    return instance_check_neighbours(sql, &who, move->arena, err);
}

/* Chooses the member and stores the decision. An error rolls that back with the operation. */
static int place(struct sql *sql, struct new_move *move, const char *uuid, struct error *err)
{
    struct placement_query *query = &move->choice.query;
    int status = target_choice_decide(sql, &move->choice, uuid, err);
    if (status == STATUS_OK && !move->request.placed) {
        status = restriction_check_target(sql, &query->limits, query->group, move->admin, err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    if (query->target != 0) {
        return check_target(move, placement_member_of(query, query->target), err) == STATUS_OK
                   ? check_neighbours(sql, move, query->target, err)
                   : (int)err->code;
    }
    move->awaits_facts = move->choice.awaits_facts;
    return query->member != 0 && !move->awaits_facts ? STATUS_OK : placement_none(query, err);
}

/* Loads the members as the instance's new project sees them. */
static int load_members(struct sql *sql, const struct new_move *move, struct placement_query *query, struct error *err)
{
    const struct instance *there = move->plan.after;
    *query = (struct placement_query){.project = there->project_id,
                                      .instance = there->id,
                                      .type = there->type,
                                      .architecture = architecture_name((int)there->architecture),
                                      .config = &there->expanded.config,
                                      .devices = &there->expanded.devices,
                                      .online = move->choice.query.online};
    return placement_load(sql, query, move->arena, err);
}

/* The instance stays on its member, which its new project may not be allowed to use. */
static int check_stay(struct sql *sql, const struct new_move *move, struct error *err)
{
    const struct instance *there = move->plan.after;
    struct placement_query query;
    if (load_members(sql, move, &query, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct placement_member *here = placement_member_of(&query, there->member);
    if (here != NULL && !here->project_may) {
        return error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                             "Project isn't allowed to use this cluster member");
    }
    return there->project_id != move->plan.before->project_id ? check_neighbours(sql, move, there->member, err)
                                                              : STATUS_OK;
}

/* Backup files stay on the member that created them. Scheduled backups do not prevent a move. */
static int check_backups(struct sql *sql, const struct new_move *move, struct error *err)
{
    struct backup *list = NULL;
    size_t count = 0;
    const struct backup_filter filter = {.instance = move->request.instance};
    int status = backups_load(sql, &filter, move->arena, &list, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        if (!list[i].scheduled) {
            status = error_set(err, STATUS_FAILED_PRECONDITION, "Instance has backups");
        }
    }
    return status;
}

/* Plans the request's changes, except for the member. If the instance `leaves`, its present member has no say in them,
 * and the operation admits them again for the new one. */
static int plan_changes(struct sql *sql, struct new_move *move, bool leaves, struct error *err)
{
    struct destination to = move_request_destination(&move->request);
    to.member = 0;
    to.leaves = leaves;
    to.asked = true;
    to.tenant = !move->admin;
    to.strict = move->strict;
    if (move->request.has_changes &&
        destination_plan(sql, move->request.instance, &to, move->arena, &move->plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    move->choice.instance = move->plan.after;
    return STATUS_OK;
}

static int read_plan(struct sql *sql, void *ud, struct error *err)
{
    struct new_move *move = ud;
    return plan_changes(sql, move, move_request_leaves_member(&move->request), err);
}

/* Leaves the member to the placement rules if the new project may use others, but not the instance's own. */
static int read_need_of_placement(struct sql *sql, void *ud, struct error *err)
{
    struct new_move *move = ud;
    struct placement_query query;
    if (plan_changes(sql, move, true, err) != STATUS_OK || load_members(sql, move, &query, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct placement_member *here = placement_member_of(&query, move->plan.after->member);
    bool has_others = false;
    for (size_t i = 0; i < query.count; i++) {
        has_others = has_others || query.members[i].project_may;
    }
    move->request.placed = move->plan.after->project_id != move->plan.before->project_id && here != NULL &&
                           !here->project_may && has_others;
    return STATUS_OK;
}

static int check_destination_pool(struct sql *sql, const struct new_move *move, struct error *err)
{
    const struct instance *before = move->plan.before;
    const int64_t pool = move->plan.after->pool_id;
    const uint64_t member = move_request_leaves_member(&move->request) ? move->choice.query.member : before->member;
    if (member == before->member && pool == before->pool_id) {
        return STATUS_OK;
    }
    return placement_check_damage(sql, member, pool, move->arena, err);
}

static int prepare_move(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    struct new_move *move = ud;
    if (read_plan(sql, move, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (move_request_leaves_member(&move->request)) {
        if (check_backups(sql, move, err) != STATUS_OK || place(sql, move, uuid, err) != STATUS_OK) {
            return (int)err->code;
        }
    } else if (check_stay(sql, move, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (check_destination_pool(sql, move, err) != STATUS_OK) {
        return (int)err->code;
    }
    return rename__check_name(sql, &move->request, err);
}

bool move_has_changes(const Covey__V1__RenameInstanceRequest *request)
{
    return !str_empty(request->pool) || !str_empty(request->target_project) || request->n_config > 0 ||
           request->n_devices > 0 || request->profiles != NULL || request->override_snapshot_profiles;
}

static void read_changes(const Covey__V1__RenameInstanceRequest *request, MoveRequest *out, struct arena *arena)
{
    out->instance_only = request->instance_only || request->container_only;
    out->has_changes = move_has_changes(request) || out->instance_only;
    out->pool = request->pool;
    out->project = request->target_project;
    struct spec given = {0};
    settings_from_map(&given.config, request->config, request->n_config, arena);
    devices_from_map(&given.devices, request->devices, request->n_devices, arena);
    out->config = settings_to_map(&given.config, &covey__internal__v1__move_request__config_entry__descriptor,
                                  &out->n_config, arena);
    out->devices = devices_to_map(&given.devices, &covey__internal__v1__move_request__devices_entry__descriptor,
                                  &out->n_devices, arena);
    out->profiles = request->profiles;
    out->override_snapshot_profiles = request->override_snapshot_profiles;
}

static int choose_target(const Covey__V1__RenameInstanceRequest *request, struct new_move *move, struct error *err)
{
    if (str_eq(request->target, "@")) {
        return error_invalid(err, "target", "Cluster group \"\" doesn't exist");
    }
    if (request->target[0] == '@' && daemon_clustered(the_daemon)) {
        move->choice.query.group = move->request.group = request->target + 1;
        return STATUS_OK;
    }
    return target_resolve(the_daemon, request->target, &move->request.member, err);
}

static int find_instance(struct new_move *move, const char *name, struct error *err)
{
    MoveRequest *request = &move->request;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_find(request->source_project, name, move->arena, &instance, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Other members can reach a root volume in a shared pool. */
    const bool shared = spec->pool != NULL && pool_driver_remote(spec->pool->driver);
    if (!shared && instance_reachable(instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    request->instance = instance->id;
    move->member = instance->member;
    move->plan = change_plan_begin(instance, move->arena);
    move->plan.after->name = request->name;
    if (request->has_changes && request->member == instance->member) {
        request->member = 0; /* it changes its pool or project there */
    }
    /* If the member is silent, the desired power state decides. The move would cancel the start after its boot. A new
     * leader waits for the member's report, so the status may already be from after that boot. */
    request->was_running =
        !attach_member_ready(instance->member) || instance_live_status(instance, spec, move->arena) != CODE_STOPPED;
    move->live = request->keep_running && runtimes_can_move_live(instance->type) &&
                 code_alive(instance_live_status(instance, spec, move->arena));
    move->choice.arena = move->arena;
    move->choice.query.reason = REASON_RELOCATION;
    move->choice.query.target = request->member;
    move->choice.query.waives_sources = !request->was_running;
    return STATUS_OK;
}

/* The members and the scriptlet are asked about the instance as it will be. */
static int prepare_choice(struct rpc_call *call, struct new_move *move, struct error *err)
{
    move->choice.unsuitable = false;
    move->choice.query.named = 0;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_plan, move, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!move_request_needs_placement(&move->request)) {
        return target_choice_check_space(&move->choice, move->plan.before, !move->request.instance_only, err);
    }
    return target_choice_consult(&move->choice, call, err);
}

int move_create(struct rpc_call *call, const Covey__V1__RenameInstanceRequest *request, Covey__V1__Operation **response,
                struct error *err)
{
    struct arena *arena = rpc_arena(call);
    struct new_move move = {.request = COVEY__INTERNAL__V1__MOVE_REQUEST__INIT,
                            .arena = arena,
                            .admin = !rpc_caller(call)->restricted,
                            .strict = call_is_strict(call)};
    move.request.source_project = (char *)project_or_default(request->project);
    move.request.name = !str_empty(request->name) ? request->name : request->old_name;
    move.request.keep_running =
        request->_live_case == COVEY__V1__RENAME_INSTANCE_REQUEST___LIVE__NOT_SET || request->live;
    if (choose_target(request, &move, err) != STATUS_OK) {
        return (int)err->code;
    }
    read_changes(request, &move.request, arena);
    if (!move_request_moves(&move.request)) { /* the target names no member */
        return rename__create(call, request, response, err);
    }
    online_members(&move.choice.query.online, arena);
    int checks = find_instance(&move, request->old_name, err);
    if (checks == STATUS_OK && str_empty(request->target) && !str_empty(request->target_project)) {
        checks = daemon_read(the_daemon, DB_LINEARIZABLE, read_need_of_placement, &move, NULL, err);
    }
    struct op_spec op = {.kind = move.live ? &live_move_operation_kind : &move_operation_kind,
                         .project = move.request.source_project,
                         .member = move.member,
                         .resources_json = instance_resources(arena, move.request.source_project, request->old_name),
                         .request = &move.request.base,
                         .prepare = prepare_move,
                         .ud = &move};
    unsigned tries = 0;
    int status = STATUS_OK;
    do {
        if (move.awaits_facts) {
            placement_refresh(&move.choice.query, arena);
            move.awaits_facts = false;
            *err = (struct error)ERROR_INIT;
        }
        const int consulted = checks == STATUS_OK ? prepare_choice(call, &move, err) : checks;
        status = op_create_checked(call, &op, consulted, response, err);
    } while (status != STATUS_OK &&
             (move.awaits_facts || (move.choice.unsuitable && ++tries < TARGET_CHOICE_TRIES_MAX)));
    return status;
}
