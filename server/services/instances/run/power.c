/* See power.h. */
#include "power.h"

#include "due_start.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/warnings/warnings.h"
#include "server/services/instances/instance.h"
#include "server/services/instances/policy/rest_mark.h"
#include "server/services/networks/addresses/backends.h"
#include "server/services/networks/addresses/ovn_drain.h"
#include "server/services/networks/delivery/drain.h"
#include "server/services/transfer/route.h"
#include "server/services/volumes/replica_rows.h"
#include "server/services/volumes/unused_failover.h"
#include "unhealthy.h"
#include <inttypes.h>

enum { POWER_STEP = 24 /* storage/schema/024_power.sql */ };

static int read_derived(struct sql *sql, int64_t instance, struct power *out, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT (SELECT value FROM instances_config WHERE instance_id = ?1"
                                   " AND key = '" POWER_KEY "'), last_use_date FROM instances WHERE id = ?1",
                                   "i", instance);
    const bool found = sql_next(s);
    *out = (struct power){.operation = "", .error = ""};
    if (found) {
        out->state = power_state_derive(sql_text(s, 0), sql_int(s, 1));
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    return found ? STATUS_OK : error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
}

int power_read(struct sql *sql, int64_t instance, struct arena *arena, struct power *out, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT power, power_generation, power_operation, power_error,"
                                   " EXISTS (SELECT 1 FROM operations WHERE uuid = power_operation AND status < ?2)"
                                   " FROM instances WHERE id = ?1",
                                   "ii", instance, (int64_t)OP_SUCCESS);
    const bool found = sql_next(s);
    if (found) {
        *out = (struct power){.state = power_state_parse(sql_text(s, 0)),
                              .generation = sql_int(s, 1),
                              .operation = arena_strdup(arena, sql_text(s, 2)),
                              .error = arena_strdup(arena, sql_text(s, 3)),
                              .pending = sql_int(s, 4) != 0,
                              .stored = true};
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    return found ? STATUS_OK : error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
}

/* A stop of an instance that is at rest begins a generation too, but its current replicas stay current. */
static int carry_rest_mark(struct sql *sql, int64_t instance, int64_t before, int64_t after, struct error *err)
{
    if (before == 0 || after == 0 || before == after) {
        return STATUS_OK;
    }
    return sql_exec(sql, err, "UPDATE instances_replicas SET rest_mark = ?3 WHERE instance_id = ?1 AND rest_mark = ?2",
                    "iii", instance, before, after);
}

static int apply_to(struct sql *sql, struct power_change *change, const struct power *now, struct error *err)
{
    const bool is_request = power_is_request(change->event);
    enum power_state next = now->state;
    const bool is_current = change->generation == now->generation;
    const bool counts = is_request || is_current || (change->by_holder && power_late_result_counts(now, change->event));
    change->applied = counts && power_next(now->state, change->event, &next);
    change->generation = now->generation;
    if (!change->applied) {
        return STATUS_OK;
    }
    const char *operation = is_current && change->ends_request ? "" : now->operation;
    if (is_request) {
        change->generation++;
        operation = change->operation != NULL ? change->operation : "";
    }
    const struct power after = {.state = next, .generation = change->generation, .stored = true};
    if (carry_rest_mark(sql, change->instance, rest_mark(now), rest_mark(&after), err) != STATUS_OK ||
        sql_exec(sql, err,
                 "UPDATE instances SET power = ?2, power_generation = ?3, power_operation = ?4, power_error = ?5"
                 " WHERE id = ?1",
                 "isiss", change->instance, power_state_name(next), change->generation, operation,
                 change->error != NULL ? change->error : "") != STATUS_OK) {
        return (int)err->code;
    }
    if (!power_should_run(next) && next != POWER_STOPPING) { /* a stop may still be withdrawn */
        return due_start_delete(sql, change->instance, err);
    }
    return change->due_from != NULL ? due_start_put(sql, change->instance, change->due_from, err) : STATUS_OK;
}

/* The warning about a failed autostart ends with any start, and always has the error of the latest attempt. */
static int update_autostart_warning(struct sql *sql, const struct power_change *change, struct arena *arena,
                                    struct error *err)
{
    const bool has_started = change->event == POWER_STARTED;
    if (!has_started && (!change->applied || str_empty(change->error))) {
        return STATUS_OK;
    }
    struct sql_stmt *row =
        sql_query(sql, "SELECT p.name, i.name FROM instances i JOIN projects p ON p.id = i.project_id WHERE i.id = ?1",
                  "i", change->instance);
    const char *url = sql_next(row) ? instance_url(arena, "instances", sql_text(row, 0), sql_text(row, 1)) : "";
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (has_started) {
        return warnings_settle(sql, WARNING_AUTOSTART, url, time_unix_ns(), err);
    }
    return sql_exec(sql, err,
                    "UPDATE warnings SET last_message = ?4 WHERE type_code = ?1 AND entity_type = 'url' AND entity = ?2"
                    " AND status <> ?3",
                    "isis", (int64_t)WARNING_AUTOSTART, url, (int64_t)WARNING_RESOLVED, change->error);
}

int power_apply(struct sql *sql, struct power_change *change, struct error *err)
{
    struct arena arena;
    struct power now = {0};
    arena_init(&arena);
    int status = power_read(sql, change->instance, &arena, &now, err);
    if (status == STATUS_OK) {
        status = apply_to(sql, change, &now, err);
    }
    if (status == STATUS_OK && change->event == POWER_STARTED) {
        status = unused_failover_delete(sql, change->instance, err);
    }
    if (status == STATUS_OK) {
        status = update_autostart_warning(sql, change, &arena, err);
    }
    arena_clear(&arena);
    return status;
}

int power_import(struct sql *sql, int64_t instance, struct error *err)
{
    struct power derived;
    if (read_derived(sql, instance, &derived, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE instances SET power = ?2 WHERE id = ?1", "is", instance,
                    power_state_name(derived.state));
}

struct writing {
    struct power_change asked, done; /* a transaction may run more than once */
};

static int write_change(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct writing *in = ud;
    in->done = in->asked;
    return power_apply(sql, &in->done, err);
}

int power_write(struct power_change *change, struct error *err)
{
    struct writing in = {.asked = *change};
    if (daemon_write(the_daemon, NULL, write_change, &in, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *change = in.done;
    return STATUS_OK;
}

static int write_request(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct power_change request = *(const struct power_change *)ud;
    if (power_apply(sql, &request, err) != STATUS_OK) {
        return (int)err->code;
    }
    buf_printf(result, "%" PRId64, request.generation);
    return STATUS_OK;
}

int power_write_once(struct op *op, struct power_change *request, struct error *err)
{
    char step[48];
    struct buf result = {0};
    snprintf(step, sizeof step, "power-%" PRId64, request->instance);
    int status = op_write(op, step, write_request, request, &result, err);
    if (status == STATUS_OK && (result.len == 0 || parse_i64(result.data, 0, INT64_MAX, &request->generation) != 0)) {
        status = error_set(err, STATUS_INTERNAL, "The stored generation of a request is not valid");
    }
    buf_free(&result);
    return status;
}

/* ---- the host ---- */

int power_list_host(uint64_t member, struct arena *arena, Covey__Internal__V1__ListInstancesResponse **out,
                    struct error *err)
{
    Covey__Internal__V1__ListInstancesRequest request = COVEY__INTERNAL__V1__LIST_INSTANCES_REQUEST__INIT;
    return agent_list_instances(to_agent(member, arena, INSTANCE_STATE_WAIT_MS), &request, out, err);
}

struct power_report power_find_report(const Covey__Internal__V1__ListInstancesResponse *list, const char *project,
                                      const char *name)
{
    for (size_t i = 0; i < list->n_instances; i++) {
        const Covey__Internal__V1__InstanceStatus *one = list->instances[i];
        if (str_eq(one->name, name) && str_eq(one->project, project)) {
            return (struct power_report){.alive = code_alive(one->status_code),
                                         .halted = one->halted,
                                         .final_stop = one->final_stop,
                                         .generation = one->generation,
                                         .interrupted_stop = one->interrupted_stop,
                                         .crash = one->crash,
                                         .health = one->health,
                                         .has_exit_status = one->_exit_status_case != 0,
                                         .exit_status = one->exit_status};
        }
    }
    return (struct power_report){0};
}

int power_ask_host(uint64_t member, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                   struct power_report *out, struct error *err)
{
    Covey__Internal__V1__ListInstancesResponse *list = NULL;
    if (power_list_host(member, arena, &list, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = power_find_report(list, spec->project, spec->name);
    return STATUS_OK;
}

bool power_host_is_stopped(uint64_t member, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena)
{
    Covey__V1__InstanceState *state = NULL;
    return agent_get_instance_state(to_agent(member, arena, INSTANCE_STATE_WAIT_MS), spec, &state, ERROR_IGNORED) ==
               STATUS_OK &&
           state->status_code == CODE_STOPPED;
}

struct catching_up {
    const Covey__Internal__V1__InstanceSpec *spec;
    int64_t generation;
    bool raised;
};

/* The request that the host has refused is still the newest one, so the host's generation is from another history. */
static int write_generation(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct catching_up *in = ud;
    if (sql_exec(sql, err,
                 "UPDATE instances SET power_generation = ?4 WHERE name = ?2 AND power_generation = ?3"
                 " AND project_id = (SELECT id FROM projects WHERE name = ?1)",
                 "ssii", in->spec->project, in->spec->name, in->spec->generation, in->generation) != STATUS_OK) {
        return (int)err->code;
    }
    in->raised = sql_changes(sql) > 0;
    return STATUS_OK;
}

static int call_with_generation(const struct agent_route *route, const char *method, const ProtobufCMessage *request,
                                Covey__Internal__V1__InstanceSpec *spec, ProtobufCMessage **answer, struct error *err)
{
    const char *service = covey__internal__v1__agent__descriptor.name;
    struct power_report host = {0};
    const int status = route->send(route, service, method, request, answer, err);
    if (status != STATUS_ABORTED || spec->generation == 0 ||
        power_ask_host(route->member, spec, route->arena, &host, ERROR_IGNORED) != STATUS_OK ||
        host.generation <= spec->generation) {
        return status;
    }
    struct catching_up in = {.spec = spec, .generation = host.generation + 1};
    if (daemon_write(the_daemon, NULL, write_generation, &in, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!in.raised) {
        return status;
    }
    log_info("instance.generation", "instance=%s project=%s from=%" PRId64 " to=%" PRId64, spec->name, spec->project,
             spec->generation, in.generation);
    spec->generation = in.generation;
    *err = (struct error)ERROR_INIT;
    return route->send(route, service, method, request, answer, err);
}

/* After any other outcome of a stop, the guest may still be shutting down, so its backends stay drained. */
static bool releases_backends(bool is_stop, int status)
{
    return status == STATUS_OK || (is_stop && (status == STATUS_FAILED_PRECONDITION || status == STATUS_ABORTED));
}

struct drained_stop {
    const struct op *op; /* NULL if the stop cannot be cancelled */
    uint64_t member;
    const Covey__Internal__V1__InstanceSpec *spec;
};

static int64_t read_status(const struct drained_stop *stop)
{
    return instance_status(the_daemon, stop->member, stop->spec->project, stop->spec->name, NULL);
}

/* A forced stop may have overtaken this one, and a paused instance ends no connection. */
static bool is_wait_needless(const void *ud)
{
    const struct drained_stop *stop = ud;
    const int64_t code = read_status(stop);
    return (stop->op != NULL && op_cancelled(stop->op)) || code == CODE_STOPPED || code == CODE_FROZEN;
}

static void list_backends(const Covey__Internal__V1__InstanceSpec *spec, struct drain *drain, struct ovn_drain *ovn)
{
    drain_init(drain);
    ovn_drain_init(ovn, &drain->arena);
    if (backends_add_to_drain(spec->project, spec->name, drain)) {
        ovn_drain_add(ovn, spec->project, spec->name);
    }
}

static int call_drained(const struct op *op, const struct agent_route *route, const char *method,
                        const ProtobufCMessage *request, Covey__Internal__V1__InstanceSpec *spec,
                        ProtobufCMessage **answer, struct error *err)
{
    const bool is_stop = request->descriptor == &covey__internal__v1__stop_instance_request__descriptor;
    const struct drained_stop stop = {op, route->member, spec};
    struct drain drain;
    struct ovn_drain ovn;
    list_backends(spec, &drain, &ovn);
    if (is_stop) {
        const bool patient = !((const Covey__Internal__V1__StopInstanceRequest *)request)->force;
        drain.term = daemon_leading_term(the_daemon);
        drain.is_needless = ovn.is_needless = is_wait_needless;
        drain.ud = ovn.ud = &stop;
        ovn_drain_begin(&ovn, route->timeout_ms, patient);
        drain_begin(&drain, route->timeout_ms, patient);
    }
    /* The wait may have outlasted the leadership, and a call without it would pass the host's check. */
    int status = is_stop && drain.backends.n_addresses + ovn.request.n_instances > 0 ? leads_still(err) : STATUS_OK;
    const bool is_withdrawn = status == STATUS_OK && op != NULL && op_cancelled(op); /* the guest is never asked */
    if (status == STATUS_OK) {
        status = call_with_generation(route, method, request, spec, answer, err);
    }
    const bool stays_paused = is_stop && status != STATUS_OK && read_status(&stop) == CODE_FROZEN;
    if (status == STATUS_OK && !is_stop && answer != NULL &&
        ((const Covey__Internal__V1__StartInstanceResponse *)*answer)->checks_health) {
        ovn_drain_begin(&ovn, UNHEALTHY_HOLD_MS, false);
        drain_begin(&drain, UNHEALTHY_HOLD_MS, false);
        unhealthy_withhold(spec->project, spec->name);
    } else if (!stays_paused && (is_withdrawn || releases_backends(is_stop, status))) {
        drain_release(&drain);
        ovn_drain_release(&ovn);
    }
    drain_clear(&drain);
    return status;
}

void power_drain(const Covey__Internal__V1__InstanceSpec *spec)
{
    struct drain drain;
    struct ovn_drain ovn;
    list_backends(spec, &drain, &ovn);
    drain.term = daemon_leading_term(the_daemon);
    ovn_drain_begin(&ovn, UNHEALTHY_HOLD_MS, false);
    drain_begin(&drain, UNHEALTHY_HOLD_MS, false);
    drain_clear(&drain);
}

int power_pause(uint64_t member, Covey__Internal__V1__InstanceSpec *spec, bool paused, struct arena *arena,
                struct error *err)
{
    Covey__Internal__V1__FreezeInstanceRequest request = COVEY__INTERNAL__V1__FREEZE_INSTANCE_REQUEST__INIT;
    request.spec = spec;
    request.unfreeze = !paused;
    if (paused) {
        power_drain(spec);
    }
    const int status = agent_freeze_instance(to_agent(member, arena, 0), &request, NULL, err);
    if (status == STATUS_OK) {
        instance_status_note(the_daemon, member, spec->project, spec->name, paused ? CODE_FROZEN : CODE_RUNNING);
    }
    if (paused) { /* This renews the draining, or ends it after a failure. */
        unhealthy_withhold(spec->project, spec->name);
    }
    return status;
}

int power_call(uint64_t member, const char *method, const ProtobufCMessage *request,
               Covey__Internal__V1__InstanceSpec *spec, ProtobufCMessage **answer, struct arena *arena,
               int64_t timeout_ms, struct error *err)
{
    const struct agent_route route = to_agent(member, arena, timeout_ms);
    return call_drained(NULL, &route, method, request, spec, answer, err);
}

static int send_with_generation(const struct agent_route *route, const char *service, const char *method,
                                const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err)
{
    return power_call(route->member, method, request, route->ud, response, route->arena, route->timeout_ms, err);
}

struct agent_route power_route(uint64_t member, Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                               int64_t timeout_ms)
{
    return (struct agent_route){
        .send = send_with_generation, .member = member, .arena = arena, .timeout_ms = timeout_ms, .ud = spec};
}

struct cancellable_call {
    const struct op *op;
    struct agent_route route;
    Covey__Internal__V1__InstanceSpec *spec;
};

static int send_until_cancelled(const struct agent_route *route, const char *service, const char *method,
                                const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err)
{
    const struct cancellable_call *call = route->ud;
    return call_drained(call->op, &call->route, method, request, call->spec, response, err);
}

struct agent_route power_route_until_cancelled(struct op *op, uint64_t member, Covey__Internal__V1__InstanceSpec *spec,
                                               int64_t timeout_ms)
{
    const struct cancellable_call call = {op, to_agent_until_cancelled(op, member, timeout_ms), spec};
    struct agent_route route = call.route;
    route.send = send_until_cancelled;
    route.ud = arena_memdup(route.arena, &call, sizeof call);
    return route;
}
