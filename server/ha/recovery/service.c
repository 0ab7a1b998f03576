/* covey.internal.v1.Recovery: thin handlers. */
#include "found.h"
#include "covey/internal/v1/recovery.rpc.h"
#include "recovery.h"

#include "server/core/base/state.h"
#include "server/core/base/keys.h"
#include "server/cluster/noun.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static int position(struct rpc_call *call, const Covey__Internal__V1__PositionRequest *request,
                    Covey__Internal__V1__PositionResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__PositionResponse *out = NULL;
    int status = position_own(the_daemon, rpc_arena(call), &out, err);
    *response = status == STATUS_OK ? out : NULL;
    return status;
}

static int standing(struct rpc_call *call, const Covey__Internal__V1__StandingRequest *request,
                    Covey__Internal__V1__PositionResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__PositionResponse *out = NULL;
    int status = epoch_standing(the_daemon, rpc_caller(call), request, rpc_arena(call), &out, err);
    *response = status == STATUS_OK ? out : NULL;
    return status;
}

static int hold(struct rpc_call *call, const Covey__Internal__V1__HoldRequest *request,
                Covey__Internal__V1__PositionResponse **response, struct error *err, void *ud)
{
    int status = rescue_hold(the_daemon, request->hold_id, request->hold_ms, err);
    return status == STATUS_OK ? position(call, NULL, response, err, ud) : status;
}

static int promote(struct rpc_call *call, const Covey__Internal__V1__PromoteRequest *request,
                   Covey__Internal__V1__PositionResponse **response, struct error *err, void *ud)
{
    int status = rescue_promote(the_daemon, request, err);
    return status == STATUS_OK ? position(call, NULL, response, err, ud) : status;
}

static int survey(struct rpc_call *call, const Covey__V1__Empty *request,
                  Covey__Internal__V1__SurveyResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__SurveyResponse *out = NULL;
    int status = rescue_survey(the_daemon, rpc_arena(call), &out, err);
    *response = status == STATUS_OK ? out : NULL;
    return status;
}

static int rescue(struct rpc_call *call, const Covey__Internal__V1__RescueRequest *request,
                  Covey__Internal__V1__SurveyResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__SurveyResponse *out = NULL;
    int status = rescue_run(the_daemon, false, request->accept_loss, rpc_arena(call), &out, err);
    *response = status == STATUS_OK ? out : NULL;
    return status;
}

static int backup(struct rpc_call *call, const Covey__V1__Empty *request, Covey__Internal__V1__BackupChunk **response,
                  struct error *err, void *ud)
{
    return backup_send(call, err);
}

static int apply_patch(struct rpc_call *call, const Covey__Internal__V1__ApplyPatchRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    return patch_execute(the_daemon, request, err);
}

/* ---- stale Raft entries ---- */

static int remove_server(struct raft_node *raft, void *ud, struct error *err)
{
    return raft_node_remove(raft, *(uint64_t *)ud, err);
}

/* Only the local table still knows addresses of servers whose row is gone (view.c keeps them there). */
static uint64_t server_by_address(struct daemon *daemon, const char *address, struct error *err)
{
    struct local_raft_node *nodes = NULL;
    size_t count = 0;
    uint64_t id = 0;
    if (local_raft_nodes_get(daemon->local, &nodes, &count, err) != STATUS_OK) {
        return 0;
    }
    for (size_t i = 0; i < count; i++) {
        if (strcmp(nodes[i].address, address) == 0) {
            id = nodes[i].id;
        }
    }
    local_raft_nodes_free(nodes, count);
    return id;
}

static int remove_raft_node(struct rpc_call *call, const Covey__Internal__V1__RemoveRaftNodeRequest *request,
                            Covey__V1__Empty **response, struct error *err, void *ud)
{
    char address[300];
    if (address_canonical(request->address, address, sizeof address, err) != STATUS_OK) {
        return err->code;
    }
    uint64_t id = server_by_address(the_daemon, address, err);
    if (id == 0 || state_raft_role(id) < 0) {
        return error_set(err, STATUS_NOT_FOUND, "No raft node with address \"%s\"", address);
    }
    if (id == daemon_id(the_daemon)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The leader cannot remove itself from Raft");
    }
    membership_lock();
    log_info("recovery.remove-raft-node", "member=%" PRIu64 " address=%s", id, address);
    int status = state_with_raft(the_daemon, remove_server, &id, err);
    if (status == STATUS_OK) {
        state_settle(the_daemon); /* so that the local table of Raft's servers is written without it */
        struct error later = ERROR_INIT;
        if (controller_rebalance(the_daemon, &later) != STATUS_OK) { /* the controller goes on with it */
            log_warn("roles", "error=\"%s\"", later.text);
        }
    }
    membership_unlock();
    controller_wake(true);
    return status;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Internal_Recovery, Position, position),
    RPC_METHOD(Internal_Recovery, Standing, standing),
    RPC_METHOD(Internal_Recovery, Hold, hold),
    RPC_METHOD(Internal_Recovery, Promote, promote),
    RPC_METHOD(Internal_Recovery, Survey, survey),
    RPC_METHOD(Internal_Recovery, Rescue, rescue),
    RPC_METHOD(Internal_Recovery, ApplyPatch, apply_patch),
    RPC_METHOD(Internal_Recovery, RemoveRaftNode, remove_raft_node),
    RPC_METHOD(Internal_Recovery, Backup, backup),
    RPC_METHOD(Internal_Recovery, BackupLocal, backup),
    RPC_METHOD(Internal_Recovery, FindVolumes, find_volumes),
    RPC_METHOD(Internal_Recovery, TakeVolumes, take_volumes),
};

static void bind(struct daemon *daemon)
{
    rpc_bind("covey.internal.v1.Recovery", bindings, sizeof bindings / sizeof *bindings, NULL);
    describe_bind();
    epoch_check_register();
}

const struct noun recovery_noun = {.bind = bind, .lead = recovery_lead, .tick = describe_tick, .refused = epoch_follow};
