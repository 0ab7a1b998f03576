/* Starting, stopping, restarting, freezing. Handlers and runs on the leader; the member does the work. Every run may begin again at a new leader:
 * what the agent repeats harmlessly is repeated, what must be judged once (was it stopped when the request came?) is stored in the request. */
#include "handlers.h"
#include "server/services/instances/run/lifecycle.h"
#include "server/services/instances/run/automatic_start.h"
#include "server/services/instances/run/bulk.h"
#include "server/services/instances/run/halted.h"
#include "server/services/instances/run/lost_start.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/machines/mobility.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/apply/time_limits.h"
#include "server/services/instances/policy/start_protection.h"
#include "server/services/instances/relocation/stop_order.h"
#include "server/services/instances/run/power.h"
#include "server/services/instances/run/selection.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/volumes/nfs.h"

#include "covey/internal/v1/instance.pb-c.h"
#include "proto/core/hint.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include "server/core/operations/warn.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/cluster/offline.h"
#include "server/core/operations/interrupt.h"
#include "server/core/operations/job_report.h"
#include "server/services/instances/run/due_start.h"
#include "server/services/instances/run/unhealthy.h"
#include "server/services/instances/read/unfinished.h"
#include "server/services/transfer/copied_sources.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ARG_PROJECT, ARG_NAME, ARG_ACTION, ARG_FORCE, ARG_TIMEOUT, ARG_WAS, ARG_COUNT };
static const char *const actions[] = {"start", "stop", "restart", "freeze", "unfreeze"};
enum { ACTION_COUNT = sizeof actions / sizeof *actions };

struct change { /* one state change; stored as a StoredStateChange */
    const char *project, *name;
    const char *action;
    bool force;
    int64_t timeout_s; /* -1 = no limit */
    int64_t was;       /* live status when the request came; 0 = unknown, an operation was under way */
    struct start_condition condition;
    int64_t id;        /* of the instance; 0 = unknown */
    bool ephemeral;    /* when the request came */
    bool accepted;     /* the desired power state was written with the operation */
    bool stateful;     /* a stop saves the state; a start needs it */
    bool discards_state; /* a start boots a machine that has saved state */
    struct bulk_turn *of_all; /* not NULL: part of a request for all instances; not stored */
};

/* ---- one change ---- */

/* Without a time limit: until the instance is gone, a user cancels, its member is offline, or another member leads and does this again. */
static int wait_patiently(struct op *op, const struct instance *instance, int64_t first_pid,
                          Covey__Internal__V1__StopInstanceRequest again, struct error *err)
{
    enum { AGAIN_MS = 5 * 1000 };
    again.timeout_ms = 1; /* 0 would kill the instance */
    const int64_t overdue_at = time_mono_ms() + instance_shutdown_s(&instance->expanded.config) * 1000;
    for (int64_t again_at = time_mono_ms() + AGAIN_MS;;) {
        int64_t pid = 0, code = instance_status(the_daemon, instance->member, instance->project, instance->name, &pid);
        if (op_check_cancelled(op, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!daemon_leads(the_daemon)) {
            return error_not_leader(err, daemon_leader_id(the_daemon));
        }
        if (code == CODE_STOPPED) {
            return STATUS_OK;
        }
        if (member_check_online(instance->member, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (time_mono_ms() >= overdue_at) { /* a guest that hangs must not hold up the leader's own shutdown */
            op_release_daemon(op);
        }
        if (pid > 0 && first_pid > 0 && pid != first_pid) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "The instance restarted instead of stopping");
        }
        if (time_mono_ms() >= again_at) {
            power_drain(again.spec); /* the first draining ends with the time limit of the first request */
            if (instance_type_is_machine(again.spec->type)) { /* it may have been booting */
                struct arena arena;
                ProtobufCMessage *answer = NULL;
                arena_init(&arena);
                agent_call(the_daemon, instance->member, "StopInstance", &again.base, &answer, &arena, AGAIN_MS, ERROR_IGNORED);
                arena_clear(&arena);
            }
            again_at = time_mono_ms() + AGAIN_MS;
        }
        usleep(INSTANCE_PATIENT_POLL_MS * 1000);
    }
}

/* Such a request can be cancelled, because it only waits for the guest. */
static bool asks_guest(const struct change *change)
{
    return !change->force && !change->stateful && change->timeout_s != 0 &&
           (strcmp(change->action, "stop") == 0 || strcmp(change->action, "restart") == 0);
}

static bool is_patient(const struct change *change)
{
    return asks_guest(change) && change->timeout_s < 0;
}

static int do_stop(struct op *op, const struct change *change, const struct instance *instance,
                   Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err)
{
    if (change->was == CODE_STOPPED && instance_live_status(instance, spec, arena) == CODE_STOPPED) {
        return error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "The instance is already stopped");
    }
    Covey__Internal__V1__StopInstanceRequest request = COVEY__INTERNAL__V1__STOP_INSTANCE_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    request.spec = spec;
    request.final_stop = strcmp(change->action, "stop") == 0;
    if (!request.final_stop && due_start_record(op, instance->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    request.force = change->force || change->timeout_s == 0;
    request.timeout_ms = is_patient(change) ? INSTANCE_PATIENT_MS : change->timeout_s * 1000;
    int64_t wait_ms = request.force ? INSTANCE_STOP_SLACK_MS : request.timeout_ms + INSTANCE_STOP_SLACK_MS, pid = 0;
    wait_ms += machine_extra_ms(spec, instance->member);
    instance_status(the_daemon, instance->member, instance->project, instance->name, &pid);
    struct bulk_turn *idle = request.force || change->stateful ? NULL : change->of_all;
    bulk_begin_wait(idle);
    const struct agent_route route = asks_guest(change) ? power_route_until_cancelled(op, instance->member, spec, wait_ms)
                                                        : power_route(instance->member, spec, arena, wait_ms);
    int status = change->stateful ? saved_state_stop(instance, request, power_route(instance->member, spec, arena, SAVED_STATE_MS), err)
                                  : agent_stop_instance(route, &request, NULL, err);
    if (status == STATUS_DEADLINE_EXCEEDED && is_patient(change)) {
        *err = (struct error)ERROR_INIT;
        job_note_awaited_member(instance->member);
        status = wait_patiently(op, instance, pid, request, err);
        job_note_awaited_member(0);
        if (status == STATUS_OK) { /* the host dropped its record of the request when its own wait ended */
            agent_call(the_daemon, instance->member, "StopInstance", &request.base, &answer, arena, wait_ms, ERROR_IGNORED);
        }
    }
    bulk_end_wait(idle);
    if (status == STATUS_DEADLINE_EXCEEDED && request.force) {
        volumes_explain_stuck_stop(spec, err);
    }
    if (status == STATUS_OK) {
        instance_status_note(the_daemon, instance->member, instance->project, instance->name, CODE_STOPPED);
    }
    return status;
}

static int do_freeze(const struct change *change, const struct instance *instance,
                     Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err)
{
    bool unfreeze = strcmp(change->action, "unfreeze") == 0;
    if (!unfreeze && change->was == CODE_FROZEN) {
        return error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "The container is already frozen");
    }
    int status = power_pause(instance->member, spec, !unfreeze, arena, err);
    return status == STATUS_NOT_FOUND ? error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "The container isn't running")
                                      : status;
}

/* Asks the host, because the leader may not have received the report of a stop that has just ended. */
static bool host_says_stopped(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena)
{
    ProtobufCMessage *state = NULL;
    struct error err = ERROR_INIT;
    return agent_call(the_daemon, instance->member, "GetInstanceState", &spec->base, &state, arena, INSTANCE_STATE_WAIT_MS, &err) == STATUS_OK &&
           ((const Covey__V1__InstanceState *)state)->status_code == CODE_STOPPED;
}

static int stop_and_tell(struct op *op, const struct change *change, const struct instance *instance,
                         Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err)
{
    if (do_stop(op, change, instance, spec, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A forced restart coexists with a stop, and may have started the instance again. */
    struct power_change done = {
        .event = POWER_STOP_DONE, .generation = spec->generation, .by_holder = host_says_stopped(instance, spec, arena)};
    if (instance_record_stop(op, instance, &done, instance->ephemeral, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_event(change->force || change->stateful || change->timeout_s == 0 ? "instance-stopped" : "instance-shutdown", instance,
                   op_requestor(op), instance_stop_context(instance, spec, arena));
    const int status = instance->ephemeral ? instance_remove_ephemeral(op, instance, spec, err) : STATUS_OK;
    crash_point("stop:done");
    return status;
}

static enum job_kind job_kind_of(const struct change *change, const struct instance *instance)
{
    const bool forced = !change->stateful && (change->force || change->timeout_s == 0);
    if (str_eq(change->action, "stop")) {
        const enum job_kind kill = instance->ephemeral ? JOB_FORCE_STOP_EPHEMERAL : JOB_FORCE_STOP;
        return forced ? kill : JOB_STOP;
    }
    if (str_eq(change->action, "restart")) {
        return forced ? JOB_FORCE_RESTART : JOB_RESTART;
    }
    if (str_eq(change->action, "start")) {
        return JOB_START;
    }
    return str_eq(change->action, "freeze") ? JOB_FREEZE : JOB_UNFREEZE;
}

/* The deletion of an ephemeral instance must wait for the job that holds it, but its processes can be killed at once. So can
 * those of an instance that a restart or restore is shutting down, ahead of a forced restart. */
static void kill_ahead(const struct change *change, const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec, struct arena *arena)
{
    const enum job_kind kind = job_kind_of(change, instance);
    if (!change->accepted || instance->id != change->id || (kind != JOB_FORCE_STOP_EPHEMERAL && kind != JOB_FORCE_RESTART) ||
        !(kind == JOB_FORCE_RESTART ? due_start_is_recorded(instance->id) : power_stopped_by_user(instance->power.state))) {
        return;
    }
    AUTO(job_end) struct job *whole = job_try(kind, instance->id);
    AUTO(job_end) struct job *kill = whole == NULL ? job_try(JOB_FORCE_STOP, instance->id) : NULL;
    Covey__Internal__V1__StopInstanceRequest request = COVEY__INTERNAL__V1__STOP_INSTANCE_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    request.spec = spec;
    request.force = true;
    request.final_stop = kind == JOB_FORCE_STOP_EPHEMERAL; /* on the host, only such a stop runs beside a copy */
    if (kill != NULL) { /* the stop itself follows, and reports a failure */
        power_call(instance->member, "StopInstance", &request.base, spec, &answer, arena, INSTANCE_STOP_SLACK_MS, ERROR_IGNORED);
    }
}

/* A forced stop may run during the shutdown of a restart, but not during its start. Sets `replaced` if one has run. */
static int claim_second_half(const struct instance *instance, const struct job *first, struct job **job, bool *replaced, struct arena *arena, struct error *err)
{
    struct job_request request = {.claims = &(struct job_claim){.kind = JOB_START, .id = instance->id}, .count = 1,
                                  .wait = JOB_WAIT_AUTOMATIC, .within = first};
    struct instance *now = NULL;
    if (job_begin(&request, job, err) != STATUS_OK || instance_find(instance->project, instance->name, arena, &now, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *replaced = now->power.stored && now->power.state == POWER_STOPPED;
    return STATUS_OK;
}

/* An instance that fails to start again stays stopped, even an ephemeral one. */
static int restart(struct op *op, const struct job *job, const struct change *change, const struct instance *instance,
                   Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err)
{
    AUTO(job_end) struct job *start = NULL;
    struct error recorded = ERROR_INIT;
    bool replaced = false;
    if (instance_check_start_addresses(instance, err) != STATUS_OK || do_stop(op, change, instance, spec, arena, err) != STATUS_OK ||
        (job_kind_of(change, instance) == JOB_RESTART && claim_second_half(instance, job, &start, &replaced, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (replaced) {
        return error_set(err, STATUS_ABORTED, "The request to restart the instance was replaced by another request");
    }
    const int status = instance_start_accepted(op, instance, spec, arena, err);
    struct power_change gave_up = {.event = POWER_GAVE_UP, .generation = spec->generation, .error = err->text, .by_holder = true};
    if (status != STATUS_OK && !err->not_leader && host_says_stopped(instance, spec, arena) &&
        instance_record_stop(op, instance, &gave_up, false, &recorded) != STATUS_OK) {
        log_warn("instance.restart", "instance=%s project=%s error=\"%s\"", instance->name, instance->project, recorded.text);
    }
    return status;
}

static int write_counts(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct instance *instance = ((const struct steps *)ud)->instance;
    return config_put(sql, instance->id, QUOTA_LEFT, NULL, err) == STATUS_OK
               ? quota_check(sql, instance->project_id, "instance start", err)
               : (int)err->code;
}

/* What a lost member held of another instance is one of its own from its first start on. */
static int count_left(struct op *op, const struct instance *instance, struct error *err)
{
    struct steps in = {.instance = instance};
    return settings_get(&instance->own.config, QUOTA_LEFT) != NULL
               ? instance_step(op, "counts", write_counts, &in, instance->id, err)
               : STATUS_OK;
}

static int apply(struct op *op, const struct job *job, const struct change *change, const struct instance *instance,
                 Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err)
{
    const char *event = NULL;
    int status = STATUS_OK;
    if (strcmp(change->action, "start") == 0) {
        if (change->stateful || change->discards_state) {
            machine_spec_set(spec, change->stateful ? MACHINE_NEEDS_STATE_KEY : MACHINE_RUN_KEY, change->stateful ? "true" : NULL, arena);
        }
        status = lost_start_prepare(instance, err);
        status = status == STATUS_OK ? count_left(op, instance, err) : status;
        status = status == STATUS_OK ? instance_start_accepted(op, instance, spec, arena, err) : status;
        if (status != STATUS_OK && !(spec->automatic_start && err->cause == CAUSE_BUSY)) { /* that one is repeated */
            instance_record_failed_start(instance, spec, err, arena);
        }
        event = "instance-started";
    } else if (strcmp(change->action, "stop") == 0) {
        return stop_and_tell(op, change, instance, spec, arena, err);
    } else if (strcmp(change->action, "restart") == 0) {
        struct held turn;
        bulk_begin_wait(change->of_all);
        status = stop_order_begin_restart(&turn, op, instance, change->force || change->timeout_s == 0, err);
        bulk_end_wait(change->of_all);
        status = status == STATUS_OK ? restart(op, job, change, instance, spec, arena, err) : status;
        held_release(&turn);
        event = "instance-restarted";
    } else {
        status = do_freeze(change, instance, spec, arena, err);
        event = strcmp(change->action, "freeze") == 0 ? "instance-paused" : "instance-resumed";
    }
    if (status == STATUS_OK) {
        instance_event(event, instance, op_requestor(op), NULL);
    }
    return status;
}

static int refuse_phase(const struct instance *instance, struct error *err)
{
    return instance->phase == PHASE_CREATED
               ? STATUS_OK
               : unfinished_refuse(instance, err);
}

/* Evacuated since the request, perhaps: whatever runs there would stop the maintenance. An instance that
 * has not left yet can still be paused or restarted. */
static int refuse_evacuated(const struct instance *instance, const char *action, struct error *err)
{
    const bool remains = instance->member_state == MEMBER_EVACUATED && !str_eq(action, "start") &&
                        code_alive(instance_status(the_daemon, instance->member, instance->project, instance->name, NULL));
    return instance->member_state != MEMBER_EVACUATED || strcmp(action, "stop") == 0 || remains
               ? STATUS_OK
               : error_because(err, CAUSE_MEMBER_EVACUATED, STATUS_PERMISSION_DENIED, "Cluster member is evacuated");
}

/* Before the request is recorded, and before a restart stops the instance. */
static int refuse_protected(const struct instance *instance, const char *action, struct error *err)
{
    return str_eq(action, "start") || str_eq(action, "restart") ? start_protection_check(&instance->expanded.config, err) : STATUS_OK;
}

static enum power_event event_of(const struct change *change)
{
    if (change->condition.member != 0) {
        return change->condition.event;
    }
    if (strcmp(change->action, "stop") == 0) {
        return POWER_STOP;
    }
    return strcmp(change->action, "start") == 0 || strcmp(change->action, "restart") == 0 ? POWER_START : POWER_NO_EVENT;
}

/* With the instance claimed. The desired state of a request for all instances, or from an older leader, is written only now.
 * Sets `replaced` if a later request wants the opposite. */
static int check_power(struct op *op, const struct change *change, struct instance *instance,
                       Covey__Internal__V1__InstanceSpec *spec, bool *replaced, struct error *err)
{
    struct power *power = &instance->power;
    struct power_change request = {.instance = instance->id, .event = event_of(change), .operation = op_uuid(op)};
    const bool automatic = change->condition.member != 0;
    if (request.event == POWER_NO_EVENT || !power->stored) {
        return STATUS_OK;
    }
    if (!change->accepted || (request.event == POWER_STOP && power->state == POWER_OVERDUE)) { /* or a stop before this one has timed out */
        if (power_write_once(op, &request, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (request.generation > power->generation) { /* otherwise an earlier run has written it */
            spec->generation = request.generation;
            power_next(power->state, request.event, &power->state);
        }
    }
    *replaced = power_contradicts(power->state, request.event);
    if (!*replaced) {
        return STATUS_OK;
    }
    return automatic ? error_set(err, STATUS_ABORTED, AUTOMATIC_START_CANCELLED)
                     : error_set(err, STATUS_ABORTED, "The request to %s the instance was replaced by another request", change->action);
}

static int change_run(struct op *op, const void *ud, struct arena *arena, struct error *err)
{
    const struct change *change = ud;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    AUTO(job_end) struct job *job = NULL;
    int status = instance_find(change->project, change->name, arena, &instance, &spec, err);
    if (status == STATUS_OK) {
        kill_ahead(change, instance, spec, arena);
    }
    bulk_begin_wait(change->of_all);
    status = status == STATUS_OK ? job_begin_one(job_kind_of(change, instance), instance->id, JOB_WAIT_USER, &job, err) : status;
    bulk_end_wait(change->of_all);
    if (status != STATUS_OK) {
        return status;
    }
    int64_t id = instance->id;
    status = instance_find(change->project, change->name, arena, &instance, &spec,
                           err); /* what the one before has changed */
    if (status == STATUS_OK && (instance->id != id || (change->id != 0 && change->id != id))) {
        status = error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
    }
    bool leaving = status == STATUS_OK && instance->ephemeral && instance->phase == PHASE_DELETING &&
                   strcmp(change->action, "stop") == 0; /* this stop, again */
    if (status == STATUS_OK && !leaving) {
        status = refuse_phase(instance, err);
        status = status == STATUS_OK ? refuse_evacuated(instance, change->action, err) : status;
        status = status == STATUS_OK ? refuse_protected(instance, change->action, err) : status;
    }
    /* A resumed start may have changed the time of the last use itself. */
    if (status == STATUS_OK && change->condition.member != 0 &&
        !(op_taken_up(op) && code_alive(instance_live_status(instance, spec, arena)))) {
        status = automatic_start_check_turn(instance, arena, err);
        status = status == STATUS_OK ? start_condition_check(&change->condition, instance, err) : status;
    }
    if (status == STATUS_OK && change->of_all) {
        status = instance_check_member_answers(instance, arena, err);
    } else if (status == STATUS_OK && event_of(change) == POWER_STOP) {
        status = instance_check_stop_can_arrive(op, instance, arena, err);
    }
    crash_point("start:read");
    bool replaced = false;
    status = status == STATUS_OK ? check_power(op, change, instance, spec, &replaced, err) : status;
    if (status == STATUS_OK) {
        spec->automatic_start = change->condition.member != 0;
        spec->operation = (char *)op_uuid(op);
        status = apply(op, job, change, instance, spec, arena, err);
    }
    job_end(&job);
    if (replaced && change->of_all) {
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    if (status == STATUS_OK && (strcmp(change->action, "start") == 0 || strcmp(change->action, "restart") == 0)) {
        snapshot_at_start(op, instance);
    }
    return status;
}

static int read_exists(struct sql *sql, void *ud, struct error *err)
{
    int64_t *id = ud;
    return sql_get_int(sql, id, err, "SELECT coalesce(max(id), 0) FROM instances WHERE id = ?1", "i", *id);
}

/* The stop of an ephemeral instance may have deleted it under an earlier leader. */
static bool was_stopped_and_deleted(const struct change *change)
{
    int64_t id = change->id;
    return change->ephemeral && event_of(change) == POWER_STOP &&
           daemon_read(the_daemon, DB_LINEARIZABLE, read_exists, &id, NULL, ERROR_IGNORED) == STATUS_OK && id == 0;
}

static int change_run_and_record(struct op *op, const struct change *change, struct arena *arena, struct error *err)
{
    const int status = change->condition.member != 0 ? automatic_start_persist(op, change->id, change_run, change, err)
                                                     : change_run(op, change, arena, err);
    if (status == STATUS_NOT_FOUND && was_stopped_and_deleted(change)) {
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    if (status != STATUS_OK && change->id != 0 && event_of(change) != POWER_NO_EVENT) {
        instance_record_failure(op, change->id, event_of(change), err);
    }
    return status;
}

/* ---- the operation of one instance ---- */

static Covey__Internal__V1__StoredStateChange *change_pack(const struct change *change, struct arena *arena)
{
    Covey__Internal__V1__StoredStateChange *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__stored_state_change__init(out);
    out->if_member = change->condition.member;
    out->if_created_ns = change->condition.created_ns;
    out->if_last_use_ns = change->condition.used_ns;
    out->instance = change->id;
    out->ephemeral = change->ephemeral;
    out->accepted = change->accepted;
    out->stateful = change->stateful;
    out->discards_state = change->discards_state;
    out->values = arena_alloc(arena, ARG_COUNT * sizeof *out->values);
    out->n_values = ARG_COUNT;
    out->values[ARG_PROJECT] = (char *)change->project;
    out->values[ARG_NAME] = (char *)change->name;
    out->values[ARG_ACTION] = (char *)change->action;
    out->values[ARG_FORCE] = change->force ? "1" : "0";
    out->values[ARG_TIMEOUT] = arena_printf(arena, "%" PRId64, change->timeout_s);
    out->values[ARG_WAS] = arena_printf(arena, "%" PRId64, change->was);
    return out;
}

static int change_unpack(struct op *op, struct change *out, struct error *err)
{
    const Covey__Internal__V1__StoredStateChange *list =
        (const void *)op_request(op, &covey__internal__v1__stored_state_change__descriptor, err);
    if (list == NULL) {
        return err->code;
    }
    if (list->n_values != ARG_COUNT ||
        parse_i64(list->values[ARG_TIMEOUT], -1, INT64_MAX / 2000, &out->timeout_s) != 0 ||
        parse_i64(list->values[ARG_WAS], 0, 1000, &out->was) != 0) {
        return error_set(err, STATUS_INTERNAL, "stored request of a state change is not valid");
    }
    out->project = list->values[ARG_PROJECT];
    out->name = list->values[ARG_NAME];
    out->action = list->values[ARG_ACTION];
    out->force = strcmp(list->values[ARG_FORCE], "1") == 0;
    out->condition = (struct start_condition){
        .member = list->if_member, .created_ns = list->if_created_ns, .used_ns = list->if_last_use_ns, .event = POWER_BOOT};
    out->id = list->instance;
    out->ephemeral = list->ephemeral;
    out->accepted = list->accepted;
    out->stateful = list->stateful;
    out->discards_state = list->discards_state;
    return STATUS_OK;
}

static int one_run(struct op *op, struct error *err)
{
    struct change change = {0};
    int status = change_unpack(op, &change, err);
    return status == STATUS_OK ? change_run_and_record(op, &change, op_arena(op), err) : status;
}

/* ---- of all instances of a project ---- */

struct all {
    struct op *op;
    const struct change *change;
    struct instance *items;
    size_t count;
};

static int read_all(struct sql *sql, void *ud, struct error *err)
{
    struct all *all = ud;
    struct instance_filter filter = {.project = all->change->project};
    int status = instances_load(sql, &filter, strcmp(all->change->action, "restart") == 0, op_arena(all->op), &all->items, &all->count, err);
    for (size_t i = 0; i < all->count && status == STATUS_OK; i++) {
        status = power_read(sql, all->items[i].id, op_arena(all->op), &all->items[i].power, err);
    }
    return status;
}

/* An instance that should run and does not can be stopped, so that it stays stopped and is no longer reported. An
 * application can also be restarted between two of its runs. */
static bool stops_stopped(const char *action, const struct instance *instance, int64_t code)
{
    if (strcmp(action, "restart") == 0) {
        return code == CODE_STOPPED && instance_restarts_itself(instance);
    }
    return strcmp(action, "stop") == 0 && code == CODE_STOPPED && instance->power.stored &&
           (power_should_run(instance->power.state) || instance->power.state == POWER_FAILED);
}

/* Those already in the wanted state are left alone. */
static bool wanted(const char *action, int64_t code)
{
    if (strcmp(action, "start") == 0) {
        return code == CODE_STOPPED;
    }
    if (strcmp(action, "unfreeze") == 0) {
        return code == CODE_FROZEN;
    }
    return strcmp(action, "stop") == 0 ? code_alive(code) : code == CODE_RUNNING;
}

static bool is_affected(const struct instance *one, const void *ud)
{
    const char *action = ((const struct change *)ud)->action;
    const int64_t code = instance_status(the_daemon, one->member, one->project, one->name, NULL);
    /* An instance in an unknown state is not skipped silently, unless it should be in the wanted state already. */
    const bool may_differ = code == CODE_ERROR && power_should_run(one->power.state) != (strcmp(action, "start") == 0);
    /* An application in a restart loop may be starting or stopping at this moment. */
    const bool loops = strcmp(action, "restart") == 0 && code_alive(code) && code != CODE_FROZEN && instance_restarts_itself(one);
    /* Stopping deletes an ephemeral instance, so one that does not run must be named. */
    return one->phase == PHASE_CREATED && refuse_evacuated(one, action, ERROR_IGNORED) == STATUS_OK &&
           (wanted(action, code) || may_differ || loops || (!one->ephemeral && stops_stopped(action, one, code)));
}

static int change_one_of_all(struct op *branch, struct bulk_turn *turn, const struct instance *one, const void *ud, struct error *err)
{
    struct change change = *(const struct change *)ud;
    change.name = one->name;
    change.id = one->id;
    change.ephemeral = one->ephemeral;
    change.of_all = turn;
    return is_affected(one, ud) ? change_run_and_record(branch, &change, op_arena(branch), err) : STATUS_OK;
}

/* A start of all instances does not undo a pause, although "covey start" with a name does. */
static void warn_of_paused(const struct all *all)
{
    for (size_t i = 0; i < all->count; i++) {
        const struct instance *one = &all->items[i];
        if (instance_status(the_daemon, one->member, one->project, one->name, NULL) == CODE_FROZEN) {
            op_warn(all->op, "Frozen instances, such as %s, stay frozen. Continue them with \"covey resume --all\".", one->name);
            return;
        }
    }
}

static int all_run(struct op *op, struct error *err)
{
    struct change change = {0};
    struct all all = {.op = op, .change = &change};
    int status = change_unpack(op, &change, err);
    status = status == STATUS_OK ? daemon_read(the_daemon, DB_LINEARIZABLE, read_all, &all, NULL, err) : status;
    if (status == STATUS_OK && str_eq(change.action, "start")) {
        warn_of_paused(&all);
    }
    status = status == STATUS_OK ? instances_select_once(op, all.items, &all.count, is_affected, &change, err) : status;
    return status == STATUS_OK ? bulk_run(op, all.items, all.count, change_one_of_all, &change, err) : status;
}

static const struct op_kind one_kinds[ACTION_COUNT] = {
    {.type = KIND_START, .description = "Starting instance", .class = OP_TASK, .run = one_run},
    {.type = KIND_STOP, .description = "Stopping instance", .class = OP_TASK, .run = one_run},
    {.type = KIND_RESTART, .description = "Restarting instance", .class = OP_TASK, .run = one_run},
    {.type = KIND_FREEZE, .description = "Freezing instance", .class = OP_TASK, .run = one_run},
    {.type = KIND_UNFREEZE, .description = "Unfreezing instance", .class = OP_TASK, .run = one_run},
};
static const struct op_kind all_kinds[ACTION_COUNT] = {
    {.type = KIND_ALL_START, .description = "Starting instance", .class = OP_TASK, .run = all_run},
    {.type = KIND_ALL_STOP, .description = "Stopping instance", .class = OP_TASK, .run = all_run},
    {.type = KIND_ALL_RESTART, .description = "Restarting instance", .class = OP_TASK, .run = all_run},
    {.type = KIND_ALL_FREEZE, .description = "Freezing instance", .class = OP_TASK, .run = all_run},
    {.type = KIND_ALL_UNFREEZE, .description = "Unfreezing instance", .class = OP_TASK, .run = all_run},
};

/* Those with a time limit have the stored types of the forced ones, and are registered in their place, so that they can
 * also be cancelled under the next leader. */
static const struct op_kind timed_kinds[] = {
    {.type = KIND_STOP, .description = "Stopping instance", .class = OP_TASK, .may_cancel = true, .run = one_run},
    {.type = KIND_RESTART, .description = "Restarting instance", .class = OP_TASK, .may_cancel = true, .run = one_run},
    {.type = KIND_ALL_STOP, .description = "Stopping instance", .class = OP_TASK, .may_cancel = true, .run = all_run},
    {.type = KIND_ALL_RESTART, .description = "Restarting instance", .class = OP_TASK, .may_cancel = true, .run = all_run},
};

/* Those without a time limit run until a user ends them: so many at most that others find a worker, and they can be cancelled. */
static const struct op_kind patient_kinds[] = {
    {.type = KIND_STOP_PATIENT,
     .description = "Stopping instance",
     .class = OP_TASK,
     .may_cancel = true,
     .session = true,
     .run = one_run},
    {.type = KIND_RESTART_PATIENT,
     .description = "Restarting instance",
     .class = OP_TASK,
     .may_cancel = true,
     .session = true,
     .run = one_run},
    {.type = KIND_ALL_STOP_PATIENT,
     .description = "Stopping instance",
     .class = OP_TASK,
     .may_cancel = true,
     .session = true,
     .run = all_run},
    {.type = KIND_ALL_RESTART_PATIENT,
     .description = "Restarting instance",
     .class = OP_TASK,
     .may_cancel = true,
     .session = true,
     .run = all_run},
};

static const struct op_kind *kind_of(const struct change *change, size_t action, bool all)
{
    size_t restarts = strcmp(change->action, "restart") == 0;
    if (asks_guest(change)) {
        return &(is_patient(change) ? patient_kinds : timed_kinds)[restarts + (all ? 2 : 0)];
    }
    return all ? &all_kinds[action] : &one_kinds[action];
}

/* ---- handlers ---- */

static int change_read(const Covey__V1__UpdateInstanceStateRequest *request, struct change *out, size_t *action,
                       struct error *err)
{
    *action = 0;
    while (*action < ACTION_COUNT && !str_eq(actions[*action], request->action)) {
        ++*action;
    }
    if (*action == ACTION_COUNT) {
        return error_invalid_choice(err, "action", "start stop restart freeze unfreeze", "Unknown action: '%.64s'", request->action);
    }
    if (request->stateful && !str_eq(request->action, "start") && !str_eq(request->action, "stop")) {
        return error_invalid(err, "stateful", "Only the actions start and stop can be stateful");
    }
    out->stateful = request->stateful;
    bool given = request->_timeout_case != COVEY__V1__UPDATE_INSTANCE_STATE_REQUEST___TIMEOUT__NOT_SET;
    out->action = actions[*action];
    out->force = request->force;
    out->timeout_s = given && request->timeout >= 0 ? request->timeout : -1;
    return out->timeout_s <= INT64_MAX / 2000 ? STATUS_OK : error_invalid(err, "timeout", "Invalid timeout");
}

/* What is known to fail is refused before an operation exists: callers hear it at once, and in the same way each time. */
static int refuse_in_vain(const struct change *change, struct error *err)
{
    const char *reason = NULL;
    if (change->was == 0) {
        return STATUS_OK;
    }
    if (change->condition.member != 0 && code_alive(change->was)) {
        return error_set(err, STATUS_ABORTED, AUTOMATIC_START_CANCELLED);
    }
    if (strcmp(change->action, "start") == 0) {
        reason = code_alive(change->was) ? "The instance is already running" : NULL;
    } else if (strcmp(change->action, "stop") == 0 || strcmp(change->action, "restart") == 0) {
        reason = change->was == CODE_STOPPED ? "The instance is already stopped" : NULL;
    } else if (change->was == CODE_STOPPED) {
        reason = "The container isn't running";
    } else if (change->was == CODE_FROZEN && strcmp(change->action, "freeze") == 0) {
        reason = "The container is already frozen";
    }
    const enum error_cause cause = str_eq(change->action, "start") ? CAUSE_RUNNING : CAUSE_NOT_RUNNING;
    return reason == NULL ? STATUS_OK : error_because(err, cause, STATUS_FAILED_PRECONDITION, "%s", reason);
}

/* A user's start without `stateful` discards the state, as in LXD. Automatic starts use it if they can. */
static int check_state(struct change *change, const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                       struct arena *arena, struct error *err)
{
    if (!str_eq(change->action, "start")) {
        return change->stateful ? saved_state_check(instance, spec, false, arena, err) : STATUS_OK;
    }
    change->discards_state = instance->stateful && !change->stateful && change->condition.member == 0;
    return change->stateful && !instance->stateful ? error_set(err, STATUS_FAILED_PRECONDITION, "Instance has no existing state to restore") : STATUS_OK;
}

/* A client that has stopped an instance to publish or move it starts it afterwards, and would undo a stop that was accepted. */
static int refuse_stop_in_export(struct sql *sql, void *ud, struct error *err)
{
    const struct instance *instance = ud;
    bool is_exported = false;
    const int status = copied_source_is_exported(sql, instance->id, &is_exported, err);
    if (status != STATUS_OK || !is_exported) {
        return status;
    }
    error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "The instance is already stopped");
    return error_hint(err, "if a client has stopped it for the running move or publication, that client will start it again");
}

static int accept_change(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct change *change = ud;
    struct power_change request = {.instance = change->id, .event = event_of(change), .operation = uuid};
    if (change->condition.member != 0) {
        return start_condition_accept(sql, &change->condition, change->id, uuid, err);
    }
    return change->accepted ? power_apply(sql, &request, err) : STATUS_OK;
}

int update_instance_state(struct rpc_call *call, const Covey__V1__UpdateInstanceStateRequest *request,
                          Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct change change = {.project = project_or_default(request->project), .name = request->name};
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    size_t action = 0;
    int status = change_read(request, &change, &action, err);
    if (status != STATUS_OK || (status = start_condition_read(call, &change.condition, err)) != STATUS_OK) {
        return status;
    }
    int checks = instance_find(change.project, change.name, arena, &instance, &spec, err);
    checks = checks == STATUS_OK ? start_condition_check(&change.condition, instance, err) : checks;
    /* A stop is recorded even if the member is down, because the due start would follow its return. */
    const bool cancels_start = checks == STATUS_OK && event_of(&change) == POWER_STOP && !change.stateful && due_start_is_recorded(instance->id);
    checks = checks == STATUS_OK && !cancels_start ? instance_reachable(instance, err) : checks;
    checks = checks == STATUS_OK ? refuse_evacuated(instance, change.action, err) : checks;
    checks = checks == STATUS_OK ? refuse_protected(instance, change.action, err) : checks;
    if (checks == STATUS_OK && event_of(&change) != POWER_NO_EVENT && change.condition.member == 0 && !cancels_start) {
        checks = instance_refuse_dead_member(instance, arena, err);
    }
    struct job *inspection = checks == STATUS_OK ? job_try(JOB_INSPECT, instance->id) : NULL;
    if (inspection != NULL) { /* otherwise the state may be about to change, and the operation decides */
        change.was = instance_live_status(instance, spec, arena);
        change.was = stops_stopped(change.action, instance, change.was) ? 0 : change.was;
        checks = refuse_in_vain(&change, err);
        job_end(&inspection);
    } else if (checks == STATUS_OK && event_of(&change) == POWER_STOP && !cancels_start && instance->power.state == POWER_STOPPED &&
               instance_status(the_daemon, instance->member, instance->project, instance->name, NULL) == CODE_STOPPED) {
        checks = daemon_read(the_daemon, DB_LOCAL, refuse_stop_in_export, instance, NULL, err);
    }
    checks = checks == STATUS_OK ? check_state(&change, instance, spec, arena, err) : checks;
    if (checks == STATUS_OK) {
        change.id = instance->id;
        change.ephemeral = instance->ephemeral;
        change.accepted = instance->power.stored && event_of(&change) != POWER_NO_EVENT;
    }
    struct op_spec op = {.kind = kind_of(&change, action, false),
                         .project = change.project,
                         .member = instance != NULL ? instance->member : 0,
                         .resources_json = instance_resources(arena, change.project, change.name),
                         .request = &change_pack(&change, arena)->base,
                         .prepare = accept_change,
                         .ud = &change};
    status = op_create_checked(call, &op, checks, response, err);
    return status;
}

int update_instances_state(struct rpc_call *call, const Covey__V1__UpdateInstancesStateRequest *request,
                           Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct change change = {.project = project_or_default(request->project), .name = ""};
    size_t action = 0;
    if (request->state == NULL) {
        return error_invalid(err, "state", "No state provided");
    }
    int status = change_read(request->state, &change, &action, err);
    if (status == STATUS_OK) {
        change.stateful = change.stateful && str_eq(change.action, "stop"); /* each machine that has state continues */
        struct op_spec op = {.kind = kind_of(&change, action, true),
                             .project = change.project,
                             .request = &change_pack(&change, arena)->base};
        status = op_create(call, &op, response, err);
    }
    return status;
}

void lifecycle_register(void)
{
    automatic_start_bind();
    unhealthy_bind();
    for (size_t i = 0; i < ACTION_COUNT; i++) {
        if (one_kinds[i].type != KIND_STOP && one_kinds[i].type != KIND_RESTART) {
            op_register(&one_kinds[i]);
            op_register(&all_kinds[i]);
        }
    }
    for (size_t i = 0; i < sizeof patient_kinds / sizeof *patient_kinds; i++) {
        op_register(&patient_kinds[i]);
        op_register(&timed_kinds[i]);
    }
}
