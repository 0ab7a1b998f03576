/* See automatic_start.h. The condition is sent as metadata, so that it is not part of the public API. */
#include "automatic_start.h"

#include "covey/internal/v1/instance.rpc.h"
#include "power.h"
#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/keys.h"
#include "server/services/instances/policy/start_protection.h"
#include "transition.h"
#include <inttypes.h>
#include <stdcountof.h>
#include <unistd.h>

#define MEMBER_KEY "covey-if-member"
#define CREATED_KEY "covey-if-created"
#define LAST_USE_KEY "covey-if-last-use"
#define GENERATION_KEY "covey-if-generation"
#define REASON_KEY "covey-start-reason"
#define QUEUED_KEY "waiting_for" /* in the operation's metadata */

enum {
    QUEUED_MS_MAX = 24 * 3600 * 1000, /* the longest copy of a volume */
    QUEUED_PAUSE_S = 2,
};

static const char *const reasons[] = {
    [POWER_RESUME] = "resume", [POWER_AUTOSTART] = "autostart", [POWER_BOOT] = "boot"};

int automatic_start_request(const char *project, const char *name, const struct start_condition *condition,
                            int64_t timeout_ms, struct arena *arena, Covey__V1__Operation **operation,
                            struct error *err)
{
    Covey__V1__UpdateInstanceStateRequest request = COVEY__V1__UPDATE_INSTANCE_STATE_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    const char *const metadata[] = {MEMBER_KEY,
                                    arena_printf(arena, "%" PRIu64, condition->member),
                                    CREATED_KEY,
                                    arena_printf(arena, "%" PRId64, condition->created_ns),
                                    LAST_USE_KEY,
                                    arena_printf(arena, "%" PRId64, condition->used_ns),
                                    GENERATION_KEY,
                                    arena_printf(arena, "%" PRId64, condition->generation),
                                    REASON_KEY,
                                    reasons[condition->event],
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

bool automatic_start_is_queued(const Covey__V1__Operation *operation)
{
    for (size_t i = 0; operation->metadata != NULL && i < operation->metadata->n_fields; i++) {
        if (str_eq(operation->metadata->fields[i]->key, QUEUED_KEY)) {
            return operation->status_code < OP_SUCCESS;
        }
    }
    return false;
}

int automatic_start_await(Covey__V1__Operation **operation, struct arena *arena, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + INSTANCE_START_MS;
    const struct rpc_options options = {.timeout_ms = INSTANCE_START_MS};
    Covey__V1__WaitOperationRequest wait = COVEY__V1__WAIT_OPERATION_REQUEST__INIT;
    wait.id = (*operation)->id;
    wait.timeout = arena_printf(arena, "%d", QUEUED_PAUSE_S);
    while ((*operation)->status_code < OP_SUCCESS && !automatic_start_is_queued(*operation)) {
        ProtobufCMessage *answer = NULL;
        if (time_mono_ms() >= until_ms) {
            return error_set(err, STATUS_DEADLINE_EXCEEDED, "The start has not ended within %d seconds",
                             INSTANCE_START_MS / 1000);
        }
        const int status =
            call_own_dispatcher(&options, "covey.v1.Operations", "WaitOperation", &wait.base, &answer, arena, err);
        if (status != STATUS_OK) {
            return status;
        }
        *operation = (Covey__V1__Operation *)answer;
    }
    return STATUS_OK;
}

int automatic_start_resume(const struct instance *instance, struct arena *arena, Covey__V1__Operation **operation,
                           struct error *err)
{
    const struct start_condition condition = {.member = instance->member,
                                              .created_ns = instance->created_ns,
                                              .used_ns = instance->used_ns,
                                              .generation = instance->power.generation,
                                              .event = POWER_RESUME};
    log_info("instance.autorestart", "instance=%s project=%s", instance->name, instance->project);
    const int status =
        automatic_start_request(instance->project, instance->name, &condition, ASK_MS, arena, operation, err);
    if (status != STATUS_ABORTED) {
        return status;
    }
    *operation = NULL;
    *err = (struct error)ERROR_INIT;
    return STATUS_OK;
}

static bool read_number(const struct rpc_call *call, const char *key, int64_t min, int64_t *out)
{
    const char *text = rpc_metadata(call, key);
    return text != NULL && parse_i64(text, min, INT64_MAX, out) == 0;
}

int start_condition_read(const struct rpc_call *call, struct start_condition *out, struct error *err)
{
    int64_t member = 0;
    *out = (struct start_condition){.event = POWER_BOOT, .generation = ANY_GENERATION};
    for (enum power_event event = POWER_RESUME; event <= POWER_BOOT; event++) {
        if (str_eq(rpc_metadata(call, REASON_KEY), reasons[event])) {
            out->event = event;
        }
    }
    if (rpc_metadata(call, GENERATION_KEY) != NULL &&
        !read_number(call, GENERATION_KEY, ANY_GENERATION, &out->generation)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, GENERATION_KEY " must be a generation or -1");
    }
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

int start_condition_accept(struct sql *sql, const struct start_condition *condition, int64_t instance,
                           const char *operation, struct error *err)
{
    struct arena arena;
    struct power now = {0};
    struct power_change request = {.instance = instance, .event = condition->event, .operation = operation};
    arena_init(&arena);
    const int status = power_read(sql, instance, &arena, &now, err);
    arena_clear(&arena);
    if (status != STATUS_OK) {
        return status;
    }
    const bool is_current = condition->generation == ANY_GENERATION || condition->generation == now.generation;
    const bool is_paused = now.state == POWER_OFF && config_restore_unconfirmed();
    if (is_current && !is_paused && power_apply(sql, &request, err) != STATUS_OK) {
        return (int)err->code;
    }
    return request.applied ? STATUS_OK : error_set(err, STATUS_ABORTED, AUTOMATIC_START_CANCELLED);
}

/* An instance that was recovered from its disk has generation 0, and waits for a user or the daemon's next start. */
bool automatic_start_is_due(const struct instance *instance)
{
    const struct power *power = &instance->power;
    return instance->member_state == MEMBER_CREATED && power_should_run(power->state) &&
           power->state != POWER_STARTING && power->generation > 0 && str_empty(power->error) &&
           config_flag(&instance->expanded.config, "boot.autostart", true) != 0 &&
           !start_protection_is_on(&instance->expanded.config);
}

static int refuse_unfinished(struct sql *sql, void *resources, struct error *err)
{
    bool resumed = false;
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT uuid FROM operations WHERE resources = ?1 AND status < ?2"
                  " AND type IN (?3, ?4, ?5, ?6, ?7)",
                  "siiiiii", (const char *)resources, (int64_t)OP_SUCCESS, (int64_t)KIND_SNAPSHOT_RESTORE,
                  (int64_t)KIND_BACKUP_RECOVER, (int64_t)KIND_REBUILD, (int64_t)KIND_REFRESH, (int64_t)KIND_MIGRATE);
    while (sql_next(s)) {
        resumed = resumed || op_is_taken_up(sql_text(s, 0));
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    return !resumed
               ? STATUS_OK
               : error_because(err, CAUSE_BUSY, STATUS_FAILED_PRECONDITION, "Instance is busy with another operation");
}

int automatic_start_check_turn(const struct instance *instance, struct arena *arena, struct error *err)
{
    return daemon_read(the_daemon, DB_LINEARIZABLE, refuse_unfinished,
                       instance_resources(arena, instance->project, instance->name), NULL, err);
}

static int refuse_stopped(struct sql *sql, void *instance, struct error *err)
{
    struct arena arena;
    struct power now = {0};
    arena_init(&arena);
    const int status = power_read(sql, *(const int64_t *)instance, &arena, &now, err);
    arena_clear(&arena);
    if (status != STATUS_OK || power_should_run(now.state)) {
        return status;
    }
    return error_set(err, STATUS_ABORTED, AUTOMATIC_START_CANCELLED);
}

int automatic_start_persist(struct op *op, int64_t instance,
                            int (*attempt)(struct op *op, const void *ud, struct arena *arena, struct error *err),
                            const void *ud, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + QUEUED_MS_MAX;
    for (;;) {
        struct arena arena;
        arena_init(&arena);
        const int status = attempt(op, ud, &arena, err);
        arena_clear(&arena);
        if (status == STATUS_OK || err->cause != CAUSE_BUSY || time_mono_ms() >= until_ms) {
            return status;
        }
        op_set_metadata(op, QUEUED_KEY, json_string(err->text));
        *err = (struct error)ERROR_INIT;
        sleep(QUEUED_PAUSE_S);
        /* This also ends the wait when another member leads. */
        if (daemon_read(the_daemon, DB_LINEARIZABLE, refuse_stopped, &instance, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
}

const char *automatic_start_obstacle(const struct instance *instance, struct arena *arena)
{
    return instance->power.pending ? op_metadata_text(instance->power.operation, QUEUED_KEY, arena) : NULL;
}

struct listing {
    uint64_t member;
    struct arena *arena;
    Covey__Internal__V1__ListPowerStatesResponse *out;
};

static int read_states(struct sql *sql, void *ud, struct error *err)
{
    const struct listing *in = ud;
    Covey__Internal__V1__ListPowerStatesResponse *out = in->out;
    covey__internal__v1__list_power_states_response__init(out);
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT p.name, i.name, i.power, i.power_generation FROM instances i"
                  " JOIN projects p ON p.id = i.project_id WHERE i.node_id = ?1 ORDER BY i.name, p.name",
                  "i", (int64_t)in->member);
    while (sql_next(s)) {
        Covey__Internal__V1__PowerState *one = arena_alloc(in->arena, sizeof *one);
        covey__internal__v1__power_state__init(one);
        one->project = arena_strdup(in->arena, sql_text(s, 0));
        one->name = arena_strdup(in->arena, sql_text(s, 1));
        one->state = arena_strdup(in->arena, sql_text(s, 2));
        one->generation = sql_int(s, 3);
        out->states = arena_grow(in->arena, out->states, out->n_states, sizeof(void *));
        out->states[out->n_states++] = one;
    }
    return sql_done(s, err);
}

static int list_power_states(struct rpc_call *call, const Covey__Internal__V1__ListPowerStatesRequest *request,
                             Covey__Internal__V1__ListPowerStatesResponse **response, struct error *err, void *ud)
{
    struct listing in = {.member = request->member, .arena = rpc_arena(call)};
    *response = in.out = arena_alloc(in.arena, sizeof *in.out);
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_states, &in, NULL, err);
}

void automatic_start_bind(void)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_Power, ListPowerStates, list_power_states),
                                                  RPC_METHOD(Internal_Power, FindTransition, find_transition)};
    rpc_bind("covey.internal.v1.Power", bindings, countof(bindings), NULL);
}
