/* GetMemberState: the load of a member's host and its pools, as its agent tells. */
#include "pools.h"

#include "hidden.h"
#include "server/cluster/members.h"
#include "sizes.h"

struct question {
    uint64_t member;
    const struct caller *caller;
    struct arena *arena;
    Covey__Internal__V1__HostStateRequest request;
};

static int read_pools(struct sql *sql, void *ud, struct error *err)
{
    struct question *in = ud;
    size_t count = 0;
    int status = pools_of_member(sql, in->member, &in->request.pools, &count, in->arena, err);
    in->request.n_pools = 0;
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        bool hidden = false;
        status = pool_is_hidden(sql, in->caller, "", in->request.pools[i]->name, &hidden, err);
        if (!hidden) {
            in->request.pools[in->request.n_pools++] = in->request.pools[i];
        }
    }
    return status;
}

int member_load(struct rpc_call *call, const Covey__V1__GetMemberStateRequest *request, Covey__V1__MemberState **response, struct error *err, void *ud)
{
    const char *name = request->name;
    struct question in = {.caller = rpc_caller(call), .arena = rpc_arena(call), .request = COVEY__INTERNAL__V1__HOST_STATE_REQUEST__INIT};
    int status = member_find(name, &in.member, err);
    status = status == STATUS_OK ? daemon_read(the_daemon, DB_LINEARIZABLE, read_pools, &in, NULL, err) : status;
    int64_t left = rpc_call_deadline_left_ms(call);
    ProtobufCMessage *answer = NULL;
    if (status == STATUS_OK) {
        status = agent_call(the_daemon, in.member, "GetHostState", &in.request.base, &answer, in.arena,
                            left > 0 && left < AGENT_TIMEOUT_MS ? left : AGENT_TIMEOUT_MS, err);
    }
    *response = (Covey__V1__MemberState *)answer;
    return status;
}
