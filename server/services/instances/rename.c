/* Renaming (POST of an instance; move_create.c takes the requests that move it). Names are only in the
 * database: volumes and logs on hosts go by ids, and what a host keeps by name is for one run of the instance. So a
 * rename is one transaction, after the member has given up the former name. Thread: any; may block. */
#include "handlers.h"
#include "server/services/instances/run/due_start.h"
#include "server/services/instances/run/halted.h"
#include "server/services/instances/run/lifecycle.h"

#include "server/services/instances/admission/admission.h"
#include "server/core/operations/warn.h"
#include "server/services/instances/apply/check.h"
#include "server/services/instances/apply/own_change.h"
#include "server/services/instances/apply/pass.h"
#include "server/services/instances/move/cargo.h"
#include "server/services/instances/move/live_rows.h"
#include "server/services/instances/move/project_volumes.h"
#include "server/services/instances/move/destination.h"
#include "server/services/instances/export/migration.h"
#include "server/services/instances/requests/move_operation.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/move/relocate.h"
#include "server/services/instances/move/rename.h"
#include "rules.h"
#include "server/services/instances/read/snapshots.h"
#include "server/core/base/project.h"
#include "server/services/instances/read/unfinished.h"
#include "server/cluster/members.h"
#include "server/services/networks/addresses/former_names.h"
#include "server/services/volumes/devices.h"

#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__InstanceSpec InstanceSpec;

/* ---- runs; the instance is held ---- */

/* By its id: an earlier run may have renamed it. */
static int read_instance(struct sql *sql, void *ud, struct error *err)
{
    struct rename_run *run = ud;
    struct arena *arena = op_arena(run->op);
    int status = instance_load_id(sql, run->request.instance, arena, &run->instance, err);
    return status == STATUS_OK ? instance_agent_spec(sql, run->instance, arena, &run->spec, err) : status;
}

int rename__find(struct rename_run *run, struct error *err)
{
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_instance, run, NULL, err);
}

int rename__read_there(struct sql *sql, void *ud, struct error *err)
{
    struct rename_run *run = ud;
    struct destination to = move_request_destination(&run->request);
    int status = read_instance(sql, run, err);
    to.leaves = status == STATUS_OK && to.member != 0 && to.member != run->instance->member; /* before a fence */
    to.member = 0; /* otherwise it is there */
    to.began = run->began;
    if (status != STATUS_OK || destination_compose(sql, run->instance, &to, op_arena(run->op), &run->there, err) != STATUS_OK) {
        return (int)err->code;
    }
    return project_volumes_list(sql, run->instance, &run->there, op_arena(run->op), &run->volumes, &run->volume_count, err);
}

/* Whoever has taken the name meanwhile keeps it. */
int rename__check_name(struct sql *sql, const MoveRequest *change, struct error *err)
{
    const char *project = !str_empty(change->project) ? change->project : NULL;
    int64_t taken = 0, phase = 0;
    int status = sql_get_int(sql, &phase, err, "SELECT phase FROM instances WHERE id = ?1", "i", change->instance);
    if (status != STATUS_OK) {
        return status == STATUS_NOT_FOUND ? error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found") : status;
    }
    if (phase != PHASE_CREATED) {
        return unfinished_refuse_row(sql, change->instance, err);
    }
    status = sql_get_int(sql, &taken, err,
                         "SELECT coalesce(max(id), 0) FROM instances WHERE name = ?2 AND (?4 = 0 OR id <> ?1) AND project_id ="
                         " coalesce((SELECT id FROM projects WHERE name = ?3),"
                         " (SELECT project_id FROM instances WHERE id = ?1))",
                         "issi", change->instance, change->name, project, (int64_t)move_request_moves(change));
    if (status != STATUS_OK || taken == 0) {
        return status;
    }
    error_set(err, STATUS_ALREADY_EXISTS, "Name \"%s\" already in use", change->name);
    return instance_hint_leftover(sql, taken, err);
}

static int write_there(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct rename_run *run = ud;
    if (rename__check_name(sql, &run->request, err) != STATUS_OK || rename__read_there(sql, run, err) != STATUS_OK) {
        return err->code;
    }
    changes_apply(&run->there.own.config, &run->decided, op_arena(run->op));
    if (run->request.instance_only &&
        snapshots_drop(sql, &(struct snapshot_filter){.instance = run->instance->id}, NULL, err) != STATUS_OK) {
        return err->code;
    }
    run->namesakes = destination_describe_namesakes(sql, run->instance, &run->there, op_arena(run->op));
    struct own_change change;
    if (own_change_begin(sql, &change, run->instance, op_arena(run->op), err) != STATUS_OK ||
        destination_store(sql, run->instance, &run->there, op_arena(run->op), err) != STATUS_OK ||
        own_change_end(sql, &change, &run->there.expanded, false, op_arena(run->op), err) != STATUS_OK) {
        return err->code;
    }
    return run->request.override_snapshot_profiles ? snapshots_adopt_profiles(sql, run->instance->id, op_arena(run->op), err) : STATUS_OK;
}

/* Whether it has the configuration, devices and profiles that the request asks for. After read_there. */
bool rename__has_settings(const struct rename_run *run)
{
    const struct instance *now = run->instance, *there = &run->there;
    return spec_same(&now->own, &there->own) && now->profile_count == there->profile_count &&
           (now->profile_count == 0 || memcmp(now->profile_ids, there->profile_ids, now->profile_count * sizeof *now->profile_ids) == 0);
}

/* Everything but member and pool: name, project, configuration. */
int rename__apply(struct rename_run *run, struct error *err)
{
    ProtobufCMessage *answer = NULL;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, rename__read_there, run, NULL, err) != STATUS_OK) {
        return err->code;
    }
    const bool renamed = strcmp(run->instance->name, run->there.name) != 0;
    const bool leaves = renamed || run->instance->project_id != run->there.project_id;
    if (!leaves && rename__has_settings(run)) {
        return STATUS_OK;
    }
    AUTO(job_end) struct job *volume_job = NULL;
    if (run->volume_count > 0 &&
        cargo_claim_volumes(run->op, run->instance, run->volumes, run->volume_count, &volume_job, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct instance asked = *run->instance;
    asked.project_id = run->there.project_id; /* whose volumes its devices name */
    const struct spec checked = {run->there.expanded.config, /* without the volumes that are not there yet */
                                 volumes_other_devices(&run->there.expanded.devices, run->volumes, run->volume_count, op_arena(run->op))};
    if (change_check_instance(&asked, &checked, op_arena(run->op), err) != STATUS_OK) {
        return err->code;
    }
    /* A move does not depend on outside systems; they follow it later. */
    if (!move_request_moves(&run->request) &&
        instance_nics_propose(run->instance, &run->there, &run->decided, op_arena(run->op), err) != STATUS_OK) {
        return err->code;
    }
    if (leaves && agent_call(the_daemon, run->instance->member, "ForgetInstance", &run->spec->base, &answer,
                             op_arena(run->op), 0, err) != STATUS_OK) {
        return err->code;
    }
    crash_point("rename:forgotten");
    if (op_write(run->op, "rename", write_there, run, NULL, err) != STATUS_OK) {
        return err->code;
    }
    crash_point("rename:written");
    cargo_announce_volumes(run->op, run->volumes, run->volume_count);
    job_end(&volume_job);
    if (run->namesakes != NULL) {
        op_warn(run->op, "%s", run->namesakes);
    }
    instance_names_follow(run->request.instance);
    struct apply_pass pass = {.instance = run->request.instance, .parts = CHANGE_ALL, .chooses_id_map = true};
    struct error pending = ERROR_INIT;
    if (apply_now(&pass, op_arena(run->op), &pending) != STATUS_OK) {
        op_warn(run->op, "The new configuration is saved, but is not in effect yet: %s.", pending.text);
    }
    copies_remove_later(instance_uuid(run->instance)); /* snapshots that were left out */
    if (!renamed) {
        instance_event("instance-updated", &run->there, op_requestor(run->op), NULL);
    }
    return rename__find(run, err);
}

int rename__run(struct op *op, int (*work)(struct rename_run *run, struct error *err), struct error *err)
{
    struct rename_run run = {.op = op};
    const MoveRequest *stored = (const MoveRequest *)op_request(op, &covey__internal__v1__move_request__descriptor, err);
    if (stored == NULL || move_request_decode(stored, &run.request, err) != STATUS_OK ||
        job_begin_one(move_request_moves(&run.request) ? JOB_MIGRATE : JOB_RENAME, run.request.instance, JOB_WAIT_USER, &run.job, err) != STATUS_OK) {
        return err->code;
    }
    if (op_taken_up(op)) {
        live_settle_earlier(run.request.instance);
    }
    const bool ready = rename__find(&run, err) == STATUS_OK && instance_settle_stop(run.instance, run.spec, op_arena(op), err) == STATUS_OK;
    const bool awaited_restart = ready && instance_awaits_restart(run.instance, run.spec, op_arena(op));
    int status = ready ? work(&run, err) : (int)err->code;
    const bool restarts = awaited_restart && status == STATUS_OK && rename__find(&run, ERROR_IGNORED) == STATUS_OK &&
                          !code_alive(instance_live_status(run.instance, run.spec, op_arena(op)));
    instance_nics_publish(run.request.instance);
    job_end(&run.job);
    if (restarts) {
        instance_restart_now(run.instance, op_arena(op));
    }
    return status;
}

static int rename_held(struct rename_run *run, struct error *err)
{
    if (strcmp(run->instance->name, run->request.name) != 0 &&
        code_alive(instance_live_status(run->instance, run->spec, op_arena(run->op)))) {
        return error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION, "Renaming of running container not allowed");
    }
    return rename__apply(run, err) == STATUS_OK ? due_start_cancel(run->instance->id, err) : (int)err->code;
}

static int run_rename(struct op *op, struct error *err)
{
    return rename__run(op, rename_held, err);
}

static const struct op_kind rename_kind = {
    .type = KIND_RENAME, .description = "Renaming instance", .class = OP_TASK, .run = run_rename};

/* ---- the handler ---- */

static int check_request(const Covey__V1__RenameInstanceRequest *request, struct error *err)
{
    if (admission_check_size(request->n_config, request->devices, request->n_devices,
                             request->profiles != NULL ? request->profiles->n_values : 0, err) != STATUS_OK) {
        return err->code;
    }
    if (!request->migration && move_has_changes(request)) {
        return error_invalid(err, "migration",
                             "Another pool, project or configuration needs \"migration\": true");
    }
    return request->migration && str_empty(request->name) ? STATUS_OK : instance_name_check(request->name, err);
}

struct present_target {
    const char *target;
    const struct instance *instance;
};

/* Some clients repeat the target with which they have created the instance in every request. */
static int check_present_target(struct sql *sql, void *ud, struct error *err)
{
    const struct present_target *in = ud;
    int64_t is_present = 0;
    if (sql_get_int(sql, &is_present, err,
                    "SELECT EXISTS (SELECT 1 FROM nodes WHERE id = ?1 AND name = ?2) OR EXISTS (SELECT 1 FROM cluster_groups g"
                    " JOIN nodes_cluster_groups m ON m.group_id = g.id WHERE m.node_id = ?1 AND '@' || g.name = ?2)",
                    "is", (int64_t)in->instance->member, in->target) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_present == 0) {
        return error_invalid(err, "migration", "The instance is not on \"%.64s\", and another target needs \"migration\": true", in->target);
    }
    return STATUS_OK;
}

/* `ud` is a tenant's instance with its new name. */
static int check_dns_name(struct sql *sql, void *ud, struct error *err)
{
    const struct instance *renamed = ud;
    return former_names_check(sql, renamed->project_id, renamed->name, NULL, &renamed->expanded.devices, err);
}

static int prepare_rename(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    return rename__check_name(sql, ud, err);
}

int rename__create(struct rpc_call *call, const Covey__V1__RenameInstanceRequest *request, Covey__V1__Operation **response, struct error *err)
{
    struct arena *arena = rpc_arena(call);
    struct instance *instance = NULL;
    InstanceSpec *spec = NULL;
    MoveRequest stored = COVEY__INTERNAL__V1__MOVE_REQUEST__INIT;
    stored.source_project = (char *)project_or_default(request->project);
    stored.name = !str_empty(request->name) ? request->name : request->old_name;
    int checks = instance_find(stored.source_project, request->old_name, arena, &instance, &spec, err);
    if (checks == STATUS_OK && !request->migration && !str_empty(request->target)) {
        checks = daemon_read(the_daemon, DB_LINEARIZABLE, check_present_target, &(struct present_target){request->target, instance}, NULL, err);
    }
    if (checks == STATUS_OK) {
        checks = instance_reachable(instance, err);
    }
    if (checks == STATUS_OK && rpc_caller(call)->restricted && !str_eq(stored.name, instance->name)) {
        struct instance renamed = *instance;
        renamed.name = stored.name;
        checks = daemon_read(the_daemon, DB_LINEARIZABLE, check_dns_name, &renamed, NULL, err);
    }
    stored.instance = checks == STATUS_OK ? instance->id : 0;
    struct op_spec op = {.kind = &rename_kind,
                         .project = stored.source_project,
                         .member = checks == STATUS_OK ? instance->member : 0,
                         .resources_json = instance_resources(arena, stored.source_project, request->old_name),
                         .request = &stored.base,
                         .prepare = prepare_rename,
                         .ud = &stored};
    return op_create_checked(call, &op, checks, response, err);
}

static int rename_now(struct rpc_call *call, const Covey__V1__RenameInstanceRequest *request,
                      Covey__V1__Operation **response, struct error *err, void *ud)
{
    if (check_request(request, err) != STATUS_OK) {
        return err->code;
    }
    return request->migration ? move_create(call, request, response, err) : rename__create(call, request, response, err);
}

int rename_instance(struct rpc_call *call, const Covey__V1__RenameInstanceRequest *request,
                    Covey__V1__Operation **response, struct error *err, void *ud)
{
    static const struct rpc_binding later = RPC_METHOD(Api_Instances, RenameInstance, rename_now);
    const bool to_group = request->migration && request->target[0] == '@';
    if (request->migration && str_empty(request->target) && !move_has_changes(request)) {
        return instance_send(call, request, response, err);
    }
    return to_group && scriptlet_configured() ? scriptlet_serve(&later, call, &request->base, err)
                                              : rename_now(call, request, response, err, ud);
}

void rename_register(void)
{
    op_register(&rename_kind);
    op_register(&move_operation_kind);
    op_register(&live_move_operation_kind);
    live_rows_register();
}
