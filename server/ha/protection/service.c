/* The handlers of covey.v1.Protection that change keys. See protection.h. */
#include "protection.h"

#include "server/cluster/noun.h"
#include "server/ha/replicas/replicas.h"
#include "server/model/keys/spelling.h"
#include "server/model/schedule.h"
#include "space.h"
#include <stdcountof.h>

static int check_number(const char *field, int32_t value, int32_t max, struct error *err)
{
    return value >= 0 && value <= max ? STATUS_OK
                                      : error_invalid(err, field, "%s: must be between 1 and %d", field, (int)max);
}

/* Admission checks the rest of a schedule. */
static int check_schedule(const char *field, const char *value, struct arena *arena, struct error *err)
{
    return str_empty(value) ||
                   backup_schedule_is_active(spelling_normalize(&instance_keys, "backups.schedule", value, arena))
               ? STATUS_OK
               : error_invalid(err, field, "%s: \"%.64s\" is never due, so it would protect nothing", field, value);
}

static int check_loss(const Covey__V1__ProtectInstancesRequest *request, struct error *err)
{
    if (request->max_loss == 0) {
        return STATUS_OK;
    }
    if (request->max_loss < SCHEDULE_WITHIN_S_MIN || request->max_loss > SCHEDULE_WITHIN_S_MAX) {
        return error_invalid(err, "max_loss", "max_loss: must be between %d and %d seconds", SCHEDULE_WITHIN_S_MIN,
                             SCHEDULE_WITHIN_S_MAX);
    }
    return str_empty(request->replica_schedule)
               ? STATUS_OK
               : error_invalid(err, "max_loss", "max_loss: cannot be combined with replica_schedule");
}

static int check_options(const Covey__V1__ProtectInstancesRequest *request, struct arena *arena, struct error *err)
{
    if (request->no_failover && request->no_backups) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Without failover and backups, there is nothing to set up");
    }
    if (request->no_failover && protection__has_failover_options(request)) {
        return error_invalid(
            err, "no_failover",
            "no_failover: cannot be combined with replicas, replica_schedule, max_loss or failover_after");
    }
    if (request->no_backups && protection__has_backup_options(request)) {
        return error_invalid(err, "no_backups",
                             "no_backups: cannot be combined with backup_target, backup_schedule or backup_keep");
    }
    if (check_number("replicas", request->replicas, REPLICAS_MAX, err) != STATUS_OK ||
        check_number("failover_after", request->failover_after, INT32_MAX, err) != STATUS_OK ||
        check_number("backup_keep", request->backup_keep, INT32_MAX, err) != STATUS_OK ||
        check_loss(request, err) != STATUS_OK ||
        check_schedule("replica_schedule", request->replica_schedule, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_schedule("backup_schedule", request->backup_schedule, arena, err);
}

static int read_plan(struct sql *sql, void *plan, struct error *err)
{
    return protection__plan(sql, plan, err);
}

static int check_same_plan(const struct protection_plan *plan, const char *id, struct error *err)
{
    return str_empty(id) || str_eq(plan->shown->id, id)
               ? STATUS_OK
               : error_set(err, STATUS_ABORTED, "Nothing was changed, because the plan is no longer the same");
}

static int make_plan(struct protection_plan *plan, const char *id, struct error *err)
{
    if (plan->name_count == 0 || plan->name_count > PROTECTION_INSTANCES_MAX) {
        return error_invalid(err, "instances", "instances: must have between 1 and %d names", PROTECTION_INSTANCES_MAX);
    }
    if (plan->request != NULL) {
        placement_refresh_all();
    }
    online_members(&plan->online, plan->arena);
    if ((plan->request != NULL && check_options(plan->request, plan->arena, err) != STATUS_OK) ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_plan, plan, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A client that names a plan has seen its space already. */
    if (plan->shown->failover && plan->request != NULL && str_empty(id) &&
        protection__describe_space(plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_same_plan(plan, id, err);
}

/* The operation stores the plan of the read. */
static int write_plan(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct protection_plan *read = ud;
    struct protection_plan plan = *read;
    if (protection__plan(sql, &plan, err) != STATUS_OK || check_same_plan(&plan, read->shown->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return protection__store(sql, &plan, err);
}

static const char *list_resources(const struct protection_plan *plan)
{
    struct buf text = {0};
    buf_puts(&text, "{\"instances\":[");
    for (size_t i = 0; i < plan->step_count; i++) {
        buf_puts(&text, i > 0 ? "," : "");
        buf_json_string(&text, instance_url(plan->arena, "instances", plan->project, plan->steps[i].next.name));
    }
    buf_puts(&text, "]}");
    const char *copy = arena_strdup(plan->arena, text.data);
    buf_free(&text);
    return copy;
}

static int submit(struct rpc_call *call, struct protection_plan *plan, bool dry_run, const char *id,
                  Covey__V1__Operation **response, struct error *err)
{
    static const Covey__V1__ProtectionPlan refused = COVEY__V1__PROTECTION_PLAN__INIT;
    plan->arena = rpc_arena(call);
    plan->caller = rpc_caller(call);
    const int checks = make_plan(plan, id, err);
    if (dry_run) {
        return checks == STATUS_OK ? op_dry_run(&plan->shown->base, plan->arena, (ProtobufCMessage **)response, err)
                                   : checks;
    }
    const struct op_spec op = {.kind = &protection__kind,
                               .project = plan->project,
                               .resources_json = checks == STATUS_OK ? list_resources(plan) : NULL,
                               .request = checks == STATUS_OK ? &plan->shown->base : &refused.base,
                               .prepare = write_plan,
                               .ud = plan};
    return op_create_checked(call, &op, checks, response, err);
}

static int protect_instances(struct rpc_call *call, const Covey__V1__ProtectInstancesRequest *request,
                             Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct protection_plan plan = {.project = project_or_default(request->project),
                                   .names = request->instances,
                                   .name_count = request->n_instances,
                                   .request = request};
    return submit(call, &plan, request->dry_run, request->plan_id, response, err);
}

static int unprotect_instances(struct rpc_call *call, const Covey__V1__UnprotectInstancesRequest *request,
                               Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct protection_plan plan = {.project = project_or_default(request->project),
                                   .names = request->instances,
                                   .name_count = request->n_instances};
    return submit(call, &plan, request->dry_run, request->plan_id, response, err);
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_Protection, GetInstanceProtection, protection__report),
        RPC_METHOD(Api_Protection, ProtectInstances, protect_instances),
        RPC_METHOD(Api_Protection, UnprotectInstances, unprotect_instances),
    };
    op_register(&protection__kind);
    protection__review_register();
    rpc_bind("covey.v1.Protection", bindings, countof(bindings), NULL);
}

const struct noun protection_noun = {.bind = bind_methods};
