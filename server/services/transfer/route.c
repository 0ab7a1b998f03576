/* See route.h. */
#include "route.h"

#include "server/cluster/members.h"

static _Thread_local const struct agent_route *current; /* rpc_options.wanted has no argument */

static int check_wanted(const struct agent_route *route, struct error *err)
{
    if (!daemon_leads(the_daemon)) {
        return error_not_leader(err, daemon_leader_id(the_daemon));
    }
    return op_cancelled(route->ud) ? error_set(err, STATUS_CANCELLED, "The operation was cancelled") : STATUS_OK;
}

static bool is_wanted(void)
{
    return check_wanted(current, ERROR_IGNORED) == STATUS_OK && member_online(the_daemon, current->member);
}

static int send_while_wanted(const struct agent_route *route, const char *service, const char *method,
                             const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err)
{
    const struct rpc_options options = {.timeout_ms = route->timeout_ms, .wanted = is_wanted};
    if (check_wanted(route, err) != STATUS_OK) {
        return (int)err->code;
    }
    current = route;
    const int status =
        member_call(the_daemon, route->member, service, method, request, response, route->arena, options, err);
    current = NULL;
    if (status != STATUS_CANCELLED) {
        return status;
    }
    if (check_wanted(route, err) != STATUS_OK) {
        return (int)err->code;
    }
    return error_set(err, STATUS_UNAVAILABLE, "The cluster member went offline");
}

struct agent_route to_agent_until_cancelled(struct op *op, uint64_t member, int64_t timeout_ms)
{
    return (struct agent_route){
        .send = send_while_wanted, .member = member, .arena = op_arena(op), .timeout_ms = timeout_ms, .ud = op};
}
