#include "session.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"

enum { SECRET_BYTES = 32 };

void session_secrets(struct settings *out, bool terminal, struct arena *arena)
{
    static const char *const streams[] = {"0", "control", "1", "2"};
    for (size_t i = 0; i < (terminal ? 2 : 4); i++) {
        char secret[2 * SECRET_BYTES + 1];
        random_hex(secret, SECRET_BYTES);
        settings_set(out, streams[i], secret, arena);
    }
}

json_t *session_fds(const struct settings *secrets)
{
    json_t *fds = json_object();
    for (size_t i = 0; i < secrets->count; i++) {
        json_object_set_new(fds, secrets->items[i].key, json_string(secrets->items[i].value));
    }
    return fds;
}

int session_check_running(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                          struct arena *arena, struct error *err)
{
    int64_t code = instance_live_status(instance, spec, arena);
    if (code == CODE_FROZEN) {
        return error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "Instance is frozen");
    }
    if (code == CODE_ERROR) { /* it may be running */
        return error_set(err, STATUS_UNAVAILABLE, "The state of the instance is not known: see cluster member %s",
                         instance->member_name);
    }
    return code_alive(code)
               ? STATUS_OK
               : error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "Instance is not running");
}

static void on_cancel(struct op *op, void *ud)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    Covey__Internal__V1__CancelExecRequest request = COVEY__INTERNAL__V1__CANCEL_EXEC_REQUEST__INIT;
    const uint64_t *member = ud;
    request.operation = (char *)op_uuid(op);
    arena_init(&arena);
    if (agent_cancel_exec(to_agent(*member, &arena, 0), &request, NULL, &err) != STATUS_OK) {
        log_warn("instance.exec", "operation=%s error=\"cancelling: %s\"", op_uuid(op), err.text);
    }
    arena_clear(&arena);
}

void session_follow(struct op *op, uint64_t member)
{
    uint64_t *kept = arena_alloc(op_arena(op), sizeof *kept);
    *kept = member;
    op_on_cancel(op, on_cancel, kept);
}
