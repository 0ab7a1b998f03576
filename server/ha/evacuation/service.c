/* POST /1.0/cluster/members/NAME/state: what is judged before there is an operation. */
#include "steps.h"

#include "covey/v1/cluster.rpc.h"
#include "server/cluster/members.h"
#include "server/cluster/noun.h"

static const struct op_kind evacuate_kind = {.type = KIND_EVACUATE, .description = "Evacuating cluster member", .class = OP_TASK, .run = evacuate_run};
static const struct op_kind restore_kind = {.type = KIND_RESTORE, .description = "Restoring cluster member", .class = OP_TASK, .run = restore_run};

/* covey.v1.Cluster.UpdateMemberState */
static int member_state_update(struct rpc_call *call, const Covey__V1__UpdateMemberStateRequest *request, Covey__V1__Operation **response, struct error *err, void *ud)
{
    uint64_t member = 0;
    bool evacuate = str_eq(request->action, "evacuate");
    if (!evacuate && !str_eq(request->action, "restore")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Unknown action \"%.64s\"", request->action);
    }
    int status = evacuate ? evacuation_mode_check(request->mode, cluster_of_one(), err) : restoration_mode_check(request->mode, err);
    if (status != STATUS_OK) {
        return status;
    }
    int checks = member_find(request->name, &member, err); /* who is down cannot be evacuated by hand: its instances may still run */
    struct op_spec spec = {.kind = evacuate ? &evacuate_kind : &restore_kind, .member = member, .request = &request->base};
    return op_create_checked(call, &spec, checks, response, err);
}

static const struct rpc_binding bindings[] = {RPC_METHOD(Api_Cluster, UpdateMemberState, member_state_update)};

static void bind(struct daemon *daemon)
{
    rpc_bind("covey.v1.Cluster", bindings, sizeof bindings / sizeof *bindings, NULL);
    op_register(&evacuate_kind);
    op_register(&restore_kind);
    healing_bind();
    rebalance_bind();
}

const struct noun evacuation_noun = {.bind = bind, .tick = healing_watch};
