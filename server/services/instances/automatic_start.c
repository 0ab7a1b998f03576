/* See automatic_start.h. The condition is sent as metadata, so that it is not part of the public API. */
#include "automatic_start.h"

#include "server/core/base/cluster_calls.h"
#include <inttypes.h>

#define MEMBER_KEY "covey-if-member"
#define CREATED_KEY "covey-if-created"

int automatic_start_request(const char *project, const char *name, const struct start_condition *condition,
                            int64_t timeout_ms, struct arena *arena, Covey__V1__Operation **operation,
                            struct error *err)
{
    Covey__V1__UpdateInstanceStateRequest request = COVEY__V1__UPDATE_INSTANCE_STATE_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    const char *const metadata[] = {MEMBER_KEY, arena_printf(arena, "%" PRIu64, condition->member), CREATED_KEY,
                                    arena_printf(arena, "%" PRId64, condition->created_ns), NULL};
    const struct rpc_options options = {.timeout_ms = timeout_ms, .metadata = metadata};
    request.project = (char *)project;
    request.name = (char *)name;
    request.action = "start";
    const int status =
        call_own_dispatcher(&options, "covey.v1.Instances", "UpdateInstanceState", &request.base, &answer, arena, err);
    *operation = (Covey__V1__Operation *)answer;
    return status;
}

int start_condition_read(const struct rpc_call *call, struct start_condition *out, struct error *err)
{
    const char *member = rpc_metadata(call, MEMBER_KEY), *created = rpc_metadata(call, CREATED_KEY);
    int64_t id = 0;
    *out = (struct start_condition){0};
    if (member != NULL && (created == NULL || parse_i64(member, 1, INT64_MAX, &id) != 0 ||
                           parse_i64(created, INT64_MIN, INT64_MAX, &out->created_ns) != 0)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, MEMBER_KEY " and " CREATED_KEY " must be an ID and a time");
    }
    out->member = (uint64_t)id;
    return STATUS_OK;
}

int start_condition_check(const struct start_condition *condition, const struct instance *instance, struct error *err)
{
    const bool same_instance = condition->created_ns == 0 || condition->created_ns == instance->created_ns;
    if (condition->member != 0 && (condition->member != instance->member || !same_instance)) {
        return error_set(err, STATUS_ABORTED, AUTOMATIC_START_CANCELLED);
    }
    return STATUS_OK;
}
