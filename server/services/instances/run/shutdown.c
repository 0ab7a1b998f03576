/* Stopping instances for planned work, which kills no guest unasked, and because their member shuts down: cleanly
 * within boot.host_shutdown_timeout, then by force. A member that shuts down needs no leader for that. Thread: the
 * caller's, and workers that it joins. */
#include "shutdown.h"

#include "power.h"
#include "proto/core/cleanup.h"
#include "proto/core/speedup.h"
#include "proto/rpc/refusal.h"
#include "server/cluster/agents.h"
#include "server/services/instances/instance.h"

#include "server/agent/network/backends/backends.h"
#include "server/agent/network/failover/failover.h"
#include "server/agent/registry/statuses.h"
#include "server/cluster/cluster.h"
#include "server/core/operations/interrupt.h"
#include "server/core/operations/job_owner.h"
#include "server/model/keys/key_table.h"
#include "server/services/instances/apply/time_limits.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/machines/shutdown_state.h"
#include "server/services/networks/addresses/backends.h"
#include "server/services/networks/addresses/ovn_drain.h"
#include "server/services/networks/delivery/drain.h"
#include <pthread.h>
#include <stdlib.h>

enum {
    STOP_MAX_S = 3600,
    PLANNED_STOP_S = 600,
    STOP_PARALLEL = 32,
    CONFIG_WAIT_MS = 3000, /* for the configuration, on a member without a copy of the database */
};

int64_t instance_shutdown_s(const struct settings *config)
{
    const char *value = settings_get(config, "boot.host_shutdown_timeout");
    int64_t seconds = key_integer(&instance_keys, "boot.host_shutdown_timeout", NULL);
    /* A negative value asks for no limit, and gets the longest. */
    return value == NULL || parse_i64(value, 0, STOP_MAX_S, &seconds) == 0 ? seconds : STOP_MAX_S;
}

/* `op` is NULL on a member that shuts down. Only a clean stop can be cancelled. */
static int call_stop(uint64_t member, Covey__Internal__V1__InstanceSpec *spec, int64_t timeout_s, struct op *op,
                     struct error *err)
{
    Covey__Internal__V1__StopInstanceRequest request = COVEY__INTERNAL__V1__STOP_INSTANCE_REQUEST__INIT;
    request.spec = spec;
    request.force = timeout_s == 0;
    request.timeout_ms = timeout_s * 1000;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const int64_t wait_ms = request.timeout_ms + INSTANCE_STOP_SLACK_MS + machine_extra_ms(spec, member);
    struct agent_route route = to_agent(member, &arena, wait_ms);
    if (op != NULL) {
        route = request.force ? power_route(member, spec, &arena, wait_ms)
                              : power_route_until_cancelled(op, member, spec, wait_ms);
    }
    return agent_stop_instance(route, &request, NULL, err);
}

static int stop_cleanly(uint64_t member, Covey__Internal__V1__InstanceSpec *spec, int64_t timeout_s, struct op *op,
                        struct error *err)
{
    const int status = call_stop(member, spec, timeout_s, op, err);
    if (status != STATUS_OK) {
        log_info("instances.stop", "instance=%s project=%s error=\"%s\"", spec->name, spec->project, err->text);
    }
    return status;
}

/* The host then refuses the calls of the operation, because their generation is older. */
static bool was_stopped_by_user(uint64_t member, const Covey__Internal__V1__InstanceSpec *spec)
{
    struct arena arena;
    struct power_report host = {0};
    arena_init(&arena);
    const bool stopped = power_ask_host(member, spec, &arena, &host, ERROR_IGNORED) == STATUS_OK && host.final_stop;
    arena_clear(&arena);
    return stopped;
}

struct patience {
    int64_t timeout_s;
    bool kills; /* after that time */
};

static struct patience patience_of(const struct settings *config, enum shutdown_kind kind, bool is_paused)
{
    const char *value = settings_get(config, "boot.host_shutdown_timeout");
    int64_t seconds = 0;
    if (kind == SHUTDOWN_KILL || (kind == SHUTDOWN_OF_HOST && is_paused)) {
        return (struct patience){.kills = true};
    }
    if (kind == SHUTDOWN_OF_HOST || (value != NULL && parse_i64(value, 0, STOP_MAX_S, &seconds) == 0)) {
        return (struct patience){.timeout_s = instance_shutdown_s(config), .kills = true};
    }
    return (struct patience){.timeout_s = value != NULL ? STOP_MAX_S : speedup_shorten(PLANNED_STOP_S)};
}

/* A paused guest must run to shut down. One that hangs must not hold up the leader's own shutdown. */
static int ask_guest(struct op *op, uint64_t member, Covey__Internal__V1__InstanceSpec *spec, struct patience patience,
                     bool is_paused, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (is_paused && power_pause(member, spec, false, &arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool may_be_long = op != NULL && !patience.kills;
    if (may_be_long) {
        op_begin_long_wait(op, instance_shutdown_s(&(struct settings){0}) * 1000);
    }
    const int status = stop_cleanly(member, spec, patience.timeout_s, op, err);
    if (may_be_long) {
        op_end_long_wait(op);
    }
    return status;
}

static int refuse_to_kill(const struct instance *instance, struct patience patience, struct error *err)
{
    error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
                  "Instance \"%s\" has not shut down within %lld s, and was left running", instance->name,
                  (long long)patience.timeout_s);
    return error_hint_shell(err, "stop it first[, with --force if it hangs], or set boot.host_shutdown_timeout to the "
                                 "seconds after which it may be killed");
}

/* A cancellation or a failure leaves the guest alone. If it shuts down later, the reconciler starts it again. */
static int stop_in_time(const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec,
                        struct patience patience, bool is_paused, struct error *err)
{
    const uint64_t member = instance->member;
    struct job_owner owner;
    job_owner_of_thread(&owner);
    struct op *op = owner.op;
    struct error why = ERROR_INIT;
    const int64_t until_ms = time_mono_ms() + patience.timeout_s * 1000;
    if (patience.timeout_s > 0) {
        crash_point("shutdown:begun");
        if (ask_guest(op, member, spec, patience, is_paused, &why) == STATUS_OK) {
            return STATUS_OK;
        }
        if (leads_still(err) != STATUS_OK || op_check_cancelled(op, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (patience.kills) {
        why = (struct error)ERROR_INIT;
        if (call_stop(member, spec, 0, op, &why) == STATUS_OK) {
            return STATUS_OK;
        }
    }
    if (was_stopped_by_user(member, spec)) {
        return STATUS_OK;
    }
    if (!patience.kills && why.code == STATUS_DEADLINE_EXCEEDED && time_mono_ms() >= until_ms) {
        return refuse_to_kill(instance, patience, err);
    }
    *err = why;
    return (int)why.code;
}

int instance_shut_down(struct job *job, const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec,
                       enum shutdown_kind kind, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (job_enter_phase(job, JOB_PHASE_STOP, instance->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_paused = kind != SHUTDOWN_KILL && instance_live_status(instance, spec, &arena) == CODE_FROZEN;
    const int status =
        stop_in_time(instance, spec, patience_of(&instance->expanded.config, kind, is_paused), is_paused, err);
    if (status != STATUS_OK && is_paused) { /* the failure of the stop is the one to report */
        power_pause(instance->member, spec, true, &arena, ERROR_IGNORED);
    }
    return status;
}

/* ---- all instances of this member ---- */

struct stop {
    const Covey__Internal__V1__InstanceStatus *status;
    int64_t timeout_s, priority;
    const char *save_as_run; /* NULL unless the state is to be saved */
};

struct shutdown {
    struct daemon *daemon;
    struct arena arena;
    struct stop *stops;
    size_t count;
    struct shutdown_states states;
    bool relies_on_leader; /* this member has no copy of the database, and the leader has answered instead */
    pthread_mutex_t lock;  /* protects next */
    size_t next, end;      /* the stops of one priority */
};

static void plan_stop(struct stop *stop, const struct settings *config)
{
    const char *priority = settings_get(config, "boot.stop.priority");
    const bool force = str_eq(settings_get(config, "boot.host_shutdown_action"), "force-stop");
    const bool saves = str_eq(settings_get(config, "boot.host_shutdown_action"), "stateful-stop") &&
                       config_flag(config, "migration.stateful", true);
    stop->save_as_run = saves ? settings_get(config, MACHINE_RUN_KEY) : NULL;
    stop->timeout_s = force || stop->status->status_code == CODE_FROZEN ? 0 : instance_shutdown_s(config);
    if (priority == NULL || parse_i64(priority, INT64_MIN, INT64_MAX, &stop->priority) != 0) {
        stop->priority = 0;
    }
}

static int plan_from_database(struct sql *sql, void *ud, struct error *err)
{
    struct shutdown *in = ud;
    for (size_t i = 0; i < in->count; i++) {
        struct instance *instance = NULL;
        struct error why = ERROR_INIT;
        if (instance_load(sql, in->stops[i].status->project, in->stops[i].status->name, &in->arena, &instance, &why) ==
            STATUS_OK) {
            plan_stop(&in->stops[i], &instance->expanded.config);
        } else if (why.code != STATUS_NOT_FOUND) {
            *err = why;
            return (int)why.code;
        }
    }
    return STATUS_OK;
}

static int plan_from_leader(struct shutdown *in, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + CONFIG_WAIT_MS;
    struct rpc_channel *self = member_channel(in->daemon, daemon_id(in->daemon), err);
    int status = self != NULL ? STATUS_OK : (int)err->code;
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        Covey__V1__GetInstanceRequest request = COVEY__V1__GET_INSTANCE_REQUEST__INIT;
        const int64_t left_ms = until_ms - time_mono_ms();
        const struct rpc_options options = {.timeout_ms = left_ms > 0 ? left_ms : 1};
        ProtobufCMessage *answer = NULL;
        struct error why = ERROR_INIT;
        request.project = in->stops[i].status->project;
        request.name = in->stops[i].status->name;
        if (rpc_unary(self, "covey.v1.Instances", "GetInstance", &request.base, &answer, &in->arena, &options, &why) ==
            STATUS_OK) {
            const Covey__V1__Instance *instance = (const void *)answer;
            struct settings config = {0};
            settings_from_map(&config, instance->expanded_config, instance->n_expanded_config, &in->arena);
            plan_stop(&in->stops[i], &config);
        } else if (why.code != STATUS_NOT_FOUND) {
            *err = why;
            status = (int)why.code;
        }
    }
    if (self != NULL) {
        rpc_channel_unref(self);
    }
    return status;
}

static bool is_spare(struct daemon *daemon)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *self = view_member_by_id(view, daemon_id(daemon));
    const bool spare = self != NULL && self->raft_role == ROLE_SPARE;
    view_unref(view);
    return spare;
}

static int by_priority(const void *a, const void *b)
{
    const int64_t x = ((const struct stop *)a)->priority, y = ((const struct stop *)b)->priority;
    return (x < y) - (x > y);
}

/* Instances whose configuration cannot be read get the defaults. */
static void plan_shutdown(struct shutdown *in)
{
    struct error local = ERROR_INIT, remote = ERROR_INIT;
    Covey__Internal__V1__InstanceStatus **all = NULL;
    size_t count = 0;
    host_instances(in->daemon->host, &in->arena, &all, &count);
    in->stops = arena_alloc(&in->arena, (count + 1) * sizeof *in->stops);
    for (size_t i = 0; i < count; i++) {
        if (code_alive(all[i]->status_code)) {
            in->stops[in->count].status = all[i];
            plan_stop(&in->stops[in->count++], &(struct settings){0});
        }
    }
    if (daemon_read(in->daemon, DB_LOCAL, plan_from_database, in, NULL, &local) != STATUS_OK) {
        log_info("instances.stop", "error=\"%s\"", local.text);
    }
    in->relies_on_leader = is_spare(in->daemon);
    if (in->relies_on_leader && plan_from_leader(in, &remote) != STATUS_OK) {
        in->relies_on_leader = false;
        log_info("instances.stop", "error=\"%s\"", remote.text);
    }
    qsort(in->stops, in->count, sizeof *in->stops, by_priority);
    in->states.arena = &in->arena;
    for (struct stop *stop = in->stops; stop < in->stops + in->count; stop++) {
        if (stop->save_as_run != NULL &&
            !shutdown_state_admit(&in->states, stop->status->project, stop->status->name, stop->save_as_run)) {
            stop->save_as_run = NULL;
        }
    }
}

static bool stop_with_state(struct shutdown *in, Covey__Internal__V1__InstanceSpec *spec, const char *run)
{
    Covey__Internal__V1__StopInstanceRequest request = COVEY__INTERNAL__V1__STOP_INSTANCE_REQUEST__INIT;
    struct error err = ERROR_INIT;
    struct arena arena;
    request.spec = spec;
    request.save_as_run = (char *)run;
    arena_init(&arena);
    if (agent_stop_instance(to_agent(daemon_id(in->daemon), &arena, SAVED_STATE_MS), &request, NULL, &err) !=
        STATUS_OK) {
        log_warn("instances.stop", "instance=%s project=%s error=\"%s\"", spec->name, spec->project, err.text);
    }
    arena_clear(&arena);
    shutdown_state_report(&in->states, spec->project, spec->name, run, err.code == STATUS_OK);
    return err.code == STATUS_OK;
}

static void *stop_worker(void *ud)
{
    struct shutdown *in = ud;
    for (;;) {
        pthread_mutex_lock(&in->lock);
        const struct stop *stop = in->next < in->end ? &in->stops[in->next++] : NULL;
        pthread_mutex_unlock(&in->lock);
        if (stop == NULL) {
            return NULL;
        }
        struct error err = ERROR_INIT;
        Covey__Internal__V1__InstanceSpec spec = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
        spec.project = stop->status->project;
        spec.name = stop->status->name;
        if (stop->save_as_run != NULL && stop_with_state(in, &spec, stop->save_as_run)) {
            continue;
        }
        if (stop->timeout_s > 0 &&
            stop_cleanly(daemon_id(in->daemon), &spec, stop->timeout_s, NULL, ERROR_IGNORED) == STATUS_OK) {
            continue;
        }
        if (call_stop(daemon_id(in->daemon), &spec, 0, NULL, &err) != STATUS_OK) {
            log_error("instances.stop", "instance=%s project=%s error=\"%s\"", spec.name, spec.project, err.text);
        }
    }
}

/* Stops in parallel all that have the priority of the next one. */
static void stop_next_priority(struct shutdown *in)
{
    pthread_t workers[STOP_PARALLEL - 1];
    size_t started = 0;
    while (in->end < in->count && in->stops[in->end].priority == in->stops[in->next].priority) {
        in->end++;
    }
    const size_t others = in->end - in->next - 1;
    while (started < others && started < STOP_PARALLEL - 1 &&
           pthread_create(&workers[started], NULL, stop_worker, in) == 0) {
        started++;
    }
    stop_worker(in);
    for (size_t i = 0; i < started; i++) {
        pthread_join(workers[i], NULL);
    }
}

static void list_ovn_backends(const struct shutdown *in, struct ovn_drain *out)
{
    struct drain overlays; /* the host knows these better */
    drain_init(&overlays);
    for (size_t i = 0; i < in->count; i++) {
        const Covey__Internal__V1__InstanceStatus *one = in->stops[i].status;
        if (in->relies_on_leader || backends_add_to_drain(one->project, one->name, &overlays)) {
            ovn_drain_add(out, one->project, one->name);
        }
    }
    drain_clear(&overlays);
}

static void stop_all(struct daemon *daemon, bool patient, void (*await_turn)(int64_t priority))
{
    struct shutdown in = {.daemon = daemon, .lock = PTHREAD_MUTEX_INITIALIZER};
    arena_init(&in.arena);
    host_boot_note_shutdown(daemon->host);
    host_failover_resign(patient);
    plan_shutdown(&in);
    struct drain drain;
    struct ovn_drain ovn;
    drain_init(&drain);
    ovn_drain_init(&ovn, &drain.arena);
    list_ovn_backends(&in, &ovn);
    host_list_local_backends(daemon->host, &drain.arena, &drain.backends);
    ovn_drain_begin(&ovn, (int64_t)STOP_MAX_S * 1000, patient);
    drain_begin(&drain, (int64_t)STOP_MAX_S * 1000, patient);
    while (in.next < in.count) {
        if (await_turn != NULL) {
            await_turn(in.stops[in.next].priority);
        }
        stop_next_priority(&in);
    }
    drain_release(&drain);
    ovn_drain_release(&ovn);
    drain_clear(&drain);
    arena_clear(&in.arena);
}

void instances_stop_all(struct daemon *daemon, bool patient)
{
    stop_all(daemon, patient, NULL);
}

void instances_stop_in_turns(struct daemon *daemon, void (*await_turn)(int64_t priority))
{
    stop_all(daemon, false, await_turn);
}
