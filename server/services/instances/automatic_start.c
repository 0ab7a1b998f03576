/* See automatic_start.h. The condition is sent as metadata, so that it is not part of the public API. */
#include "automatic_start.h"

#include "server/core/base/cluster_calls.h"
#include <inttypes.h>

#define MEMBER_KEY "covey-if-member"
#define CREATED_KEY "covey-if-created"
#define LAST_USE_KEY "covey-if-last-use"

int automatic_start_request(const char *project, const char *name, const struct start_condition *condition,
                            int64_t timeout_ms, struct arena *arena, Covey__V1__Operation **operation,
                            struct error *err)
{
    Covey__V1__UpdateInstanceStateRequest request = COVEY__V1__UPDATE_INSTANCE_STATE_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    const char *const metadata[] = {MEMBER_KEY,   arena_printf(arena, "%" PRIu64, condition->member),
                                    CREATED_KEY,  arena_printf(arena, "%" PRId64, condition->created_ns),
                                    LAST_USE_KEY, arena_printf(arena, "%" PRId64, condition->used_ns),
                                    NULL};
    const struct rpc_options options = {.timeout_ms = timeout_ms, .metadata = metadata};
    request.project = (char *)project;
    request.name = (char *)name;
    request.action = "start";
    const int status =
        call_own_dispatcher(&options, "covey.v1.Instances", "UpdateInstanceState", &request.base, &answer, arena, err);
    *operation = (Covey__V1__Operation *)answer;
    return status;
}

static bool read_number(const struct rpc_call *call, const char *key, int64_t min, int64_t *out)
{
    const char *text = rpc_metadata(call, key);
    return text != NULL && parse_i64(text, min, INT64_MAX, out) == 0;
}

int start_condition_read(const struct rpc_call *call, struct start_condition *out, struct error *err)
{
    int64_t member = 0;
    *out = (struct start_condition){0};
    if (rpc_metadata(call, MEMBER_KEY) != NULL &&
        !(read_number(call, MEMBER_KEY, 1, &member) && read_number(call, CREATED_KEY, INT64_MIN, &out->created_ns) &&
          read_number(call, LAST_USE_KEY, INT64_MIN, &out->used_ns))) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         MEMBER_KEY ", " CREATED_KEY " and " LAST_USE_KEY " must be an ID and two times");
    }
    out->member = (uint64_t)member;
    return STATUS_OK;
}

int start_condition_check(const struct start_condition *condition, const struct instance *instance, struct error *err)
{
    const bool same_instance = condition->created_ns == 0 || condition->created_ns == instance->created_ns;
    if (condition->member != 0 &&
        (condition->member != instance->member || !same_instance || instance->used_ns > condition->used_ns)) {
        return error_set(err, STATUS_ABORTED, AUTOMATIC_START_CANCELLED);
    }
    return STATUS_OK;
}
