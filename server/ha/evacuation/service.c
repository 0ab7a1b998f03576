/* POST /1.0/cluster/members/NAME/state: what is judged before there is an operation. */
#include "host_shutdown.h"
#include "plan.h"
#include "readiness.h"
#include "unattended.h"

#include "covey/v1/cluster.rpc.h"
#include "server/model/refusals.h"
#include "proto/core/hint.h"
#include "server/cluster/members.h"
#include "server/cluster/noun.h"
#include "server/services/ceph/ceph.h"

const struct op_kind evacuate_kind = {.type = KIND_EVACUATE, .description = "Evacuating cluster member", .class = OP_TASK, .may_cancel = true, .run = evacuate_run};
const struct op_kind restore_kind = {.type = KIND_RESTORE, .description = "Restoring cluster member", .class = OP_TASK, .may_cancel = true, .run = restore_run};

static int check_action(const char *action, const char *mode, bool *evacuate, struct error *err)
{
    *evacuate = str_eq(action, "evacuate");
    if (!*evacuate && !str_eq(action, "restore")) {
        return error_invalid_choice(err, "action", "evacuate restore", "Unknown action \"%.64s\"", action);
    }
    return *evacuate ? evacuation_mode_check(mode, cluster_of_one(), err) : restoration_mode_check(mode, err);
}

/* A member that is down cannot be evacuated by hand, because its instances may still run. */
static int find_running_member(const char *name, uint64_t *member, struct error *err)
{
    const int status = member_find(name, member, err);
    if (status != STATUS_OK && err->cause == CAUSE_MEMBER_OFFLINE) {
        return error_advise(err, REMEDY(DOCTOR), "start it first[, or run {} to see how its instances can run elsewhere]");
    }
    return status;
}

/* covey.v1.Cluster.GetMemberStatePlan */
static int member_state_plan(struct rpc_call *call, const Covey__V1__GetMemberStatePlanRequest *request, Covey__V1__MemberStatePlan **response, struct error *err, void *ud)
{
    struct transfer transfer = {.outcomes = {rpc_arena(call)}, .name = request->name, .mode = request->mode};
    bool evacuate = false;
    if (check_action(request->action, request->mode, &evacuate, err) != STATUS_OK || find_running_member(request->name, &transfer.member, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (evacuate && !request->ignore_ceph && ceph_check_evacuation(transfer.member, rpc_arena(call), err) != STATUS_OK) {
        return (int)err->code;
    }
    const enum member_state state = evacuate ? MEMBER_EVACUATED : MEMBER_CREATED;
    if (transfer_check(&transfer, state, err) != STATUS_OK || transfer_plan(&transfer, state, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__v1__member_state_plan__init(*response);
    (*response)->instances = transfer.outcomes.items;
    (*response)->n_instances = transfer.outcomes.count;
    return STATUS_OK;
}

/* covey.v1.Cluster.UpdateMemberState */
static int member_state_update(struct rpc_call *call, const Covey__V1__UpdateMemberStateRequest *request, Covey__V1__Operation **response, struct error *err, void *ud)
{
    uint64_t member = 0;
    bool evacuate = false;
    if (check_action(request->action, request->mode, &evacuate, err) != STATUS_OK) {
        return (int)err->code;
    }
    int checks = find_running_member(request->name, &member, err);
    if (checks == STATUS_OK && evacuate && !request->ignore_ceph) {
        checks = ceph_check_evacuation(member, rpc_arena(call), err);
    }
    struct op_spec spec = {.kind = evacuate ? &evacuate_kind : &restore_kind, .member = member, .request = &request->base};
    return op_create_checked(call, &spec, checks, response, err);
}

static const struct rpc_binding bindings[] = {RPC_METHOD(Api_Cluster, UpdateMemberState, member_state_update), RPC_METHOD(Api_Cluster, GetMemberStatePlan, member_state_plan)};

static void bind(struct daemon *daemon)
{
    rpc_bind("covey.v1.Cluster", bindings, sizeof bindings / sizeof *bindings, NULL);
    op_register(&evacuate_kind);
    op_register(&restore_kind);
    healing_bind();
    rebalance_bind();
    namesakes_bind();
    unattended_bind();
    readiness_bind();
    host_shutdown_init();
}

const struct noun evacuation_noun = {.bind = bind, .ready = host_shutdown_undo, .tick = healing_watch};
