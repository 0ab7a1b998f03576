/* The steps that start an instance and record the results of starts and stops (lifecycle.h). On the leader; the caller
 * holds the instance, except under "failures". */
#include "lifecycle.h"

#include "covey/internal/v1/boot.call.h"
#include "due_start.h"
#include "fixed_addresses.h"
#include "halted.h"
#include "missing.h"
#include "outdated_start.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "ready.h"
#include "server/agent/runtimes.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/data_guard.h"
#include "server/core/base/levels.h"
#include "server/core/base/view.h"
#include "server/core/operations/warn.h"
#include "server/core/warnings/warnings.h"
#include "server/model/sql_values.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/apply/disk_size.h"
#include "server/services/instances/apply/pass.h"
#include "server/services/instances/apply/pending.h"
#include "server/services/instances/apply/start.h"
#include "server/services/instances/machines/mobility.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/machines/state_files.h"
#include "server/services/instances/move/live_rows.h"
#include "server/services/instances/move/shared_root.h"
#include "server/services/instances/move/started_keys.h"
#include "server/services/instances/policy/start_protection.h"
#include "server/services/instances/read/missing_volume.h"
#include "server/services/transfer/copied_sources.h"
#include "server/services/volumes/attach.h"
#include "server/services/volumes/unused_failover.h"
#include <inttypes.h>
#include <string.h>

enum {
    MEMBER_ANSWER_MS = 10000,
    ACCEPT_WAIT_MS = 1000, /* a client gets its operation without waiting for a slow member */
};

static int call_member(const struct instance *instance, int64_t timeout_ms, struct arena *arena, struct error *err)
{
    const Covey__Internal__V1__HostStateRequest request = COVEY__INTERNAL__V1__HOST_STATE_REQUEST__INIT;
    return instance->member == daemon_id(the_daemon)
               ? STATUS_OK
               : agent_get_host_state(to_agent(instance->member, arena, timeout_ms), &request, NULL, err);
}

int instance_refuse_dead_member(const struct instance *instance, struct arena *arena, struct error *err)
{
    struct error why = ERROR_INIT;
    const struct view *view = view_get();
    const bool blocked = level_show(view->message, instance->member).blocked; /* it is alive; the operation fails */
    view_unref(view);
    if (blocked || call_member(instance, ACCEPT_WAIT_MS, arena, &why) != STATUS_UNAVAILABLE) {
        return STATUS_OK;
    }
    *err = why;
    return STATUS_UNAVAILABLE;
}

int instance_check_member_answers(const struct instance *instance, struct arena *arena, struct error *err)
{
    const int status = call_member(instance, MEMBER_ANSWER_MS, arena, err);
    if (status == STATUS_DEADLINE_EXCEEDED || status == STATUS_UNKNOWN) {
        return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "Cluster member %s does not answer",
                             instance->member_name);
    }
    return status;
}

int instance_step(struct op *op, const char *what, db_write_fn fn, void *ud, int64_t id, struct error *err)
{
    char name[48];
    snprintf(name, sizeof name, "%s-%" PRId64, what, id);
    return op != NULL ? op_write(op, name, fn, ud, NULL, err)
                      : daemon_write(the_daemon, NULL, fn, ud, NULL, NULL, NULL, err);
}

static int resolve_autostart_warning(struct sql *sql, const struct instance *instance, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const char *url = instance_url(&arena, "instances", instance->project, instance->name);
    return warnings_settle(sql, WARNING_AUTOSTART, url, time_unix_ns(), err);
}

/* ---- stops ---- */

struct stop_record {
    const struct instance *instance;
    struct power_change asked, done; /* a transaction may run more than once */
    bool to_delete, by_operation;
};

static int mark_unless_protected(struct sql *sql, int64_t id, struct error *err)
{
    struct error refusal = ERROR_INIT;
    if (data_guard_instance(sql, id, LOSS_DELETION, &refusal) == STATUS_OK) {
        return sql_exec(sql, err, "UPDATE instances SET phase = " SQL_PHASE_DELETING ", operation = '' WHERE id = ?1",
                        "i", id);
    }
    if (refusal.cause == CAUSE_PROTECTED) {
        return STATUS_OK;
    }
    *err = refusal;
    return (int)err->code;
}

static int write_stopped(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct stop_record *in = ud;
    const int64_t id = in->instance->id;
    in->done = in->asked;
    in->done.instance = id;
    if (power_apply(sql, &in->done, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!in->by_operation && !in->asked.by_holder && in->done.generation != in->asked.generation) {
        return STATUS_OK;
    }
    if (config_put(sql, id, POWER_KEY, "STOPPED", err) != STATUS_OK ||
        instance_clear_ready(sql, id, err) != STATUS_OK || instance_forget_interfaces(sql, id, err) != STATUS_OK ||
        (in->asked.event == POWER_STOP_DONE && resolve_autostart_warning(sql, in->instance, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return in->to_delete ? mark_unless_protected(sql, id, err) : STATUS_OK;
}

bool instance_ends_with_stop(const struct instance *instance)
{
    return instance->ephemeral && !data_guard_protects(&instance->expanded.config);
}

int instance_record_stop(struct op *op, const struct instance *instance, struct power_change *change, bool to_delete,
                         struct error *err)
{
    struct stop_record in = {
        .instance = instance, .asked = *change, .to_delete = to_delete, .by_operation = op != NULL};
    if (instance_step(op, "stopped", write_stopped, &in, instance->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    change->applied = in.done.applied;
    return STATUS_OK;
}

struct copied_instance {
    int64_t id, is_kept;
    bool is_needed;
};

static int read_is_needed(struct sql *sql, void *ud, struct error *err)
{
    struct copied_instance *in = ud;
    if (sql_get_int(sql, &in->is_kept, err,
                    "SELECT count(*) FROM instances WHERE id = ?1 AND phase = " SQL_PHASE_CREATED, "i",
                    in->id) != STATUS_OK) {
        return (int)err->code;
    }
    return copied_source_is_needed(sql, in->id, &in->is_needed, err);
}

int instance_remove_ephemeral(struct op *op, const struct instance *instance,
                              const Covey__Internal__V1__InstanceSpec *spec, struct error *err)
{
    struct copied_instance copied = {.id = instance->id};
    if (daemon_read(the_daemon, DB_LOCAL, read_is_needed, &copied, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (copied.is_kept != 0) { /* the guard has refused to mark the row */
        return STATUS_OK;
    }
    if (copied.is_needed) { /* the row is marked, so the reconciler removes it */
        if (op != NULL) {
            op_warn(op, "The ephemeral instance %s is deleted when its copy has ended.", instance->name);
        }
        return STATUS_OK;
    }
    return instance_remove(instance, spec, op, err);
}

/* ---- starts ---- */

struct start_record {
    const struct instance *instance;
    int64_t generation;
    bool by_operation;
    const Covey__Internal__V1__StartInstanceResponse *started; /* NULL if the instance was found running */
};

static int store_run(struct sql *sql, int64_t id, const Covey__Internal__V1__StartInstanceResponse *started,
                     struct error *err)
{
    if (instance_store_started_keys(sql, id, started, err) != STATUS_OK ||
        due_start_delete(sql, id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE instances SET last_use_date = ?2 WHERE id = ?1", "ii", id, time_unix_ns());
}

static int write_started(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct start_record *in = ud;
    const int64_t id = in->instance->id;
    struct power_change change = {
        .instance = id, .event = POWER_STARTED, .generation = in->generation, .by_holder = in->by_operation};
    if (power_apply(sql, &change, err) != STATUS_OK || config_put(sql, id, POWER_KEY, "RUNNING", err) != STATUS_OK ||
        saved_state_forget(sql, in->instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->started == NULL) { /* it may have missed changes while it counted as stopped */
        return pending_add(sql, id, CHANGE_LIMITS, NULL, err);
    }
    if (store_run(sql, id, in->started, err) != STATUS_OK) {
        return (int)err->code;
    }
    return start_record_items(sql, in->instance, err);
}

/* The member may have had an outdated configuration. */
int instance_adopt_start(struct sql *sql, const struct instance *instance,
                         const Covey__Internal__V1__StartInstanceResponse *started, struct error *err)
{
    struct start_record found = {.instance = instance, .generation = instance->power.generation};
    if (write_started(sql, &found, NULL, err) != STATUS_OK || store_run(sql, instance->id, started, err) != STATUS_OK ||
        instance_clear_ready(sql, instance->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return pending_add(sql, instance->id, CHANGE_DEVICES, NULL, err);
}

/* A start without a leader must not undo a stop that its member has missed. boot/verdict.c decides on it. */
static int refuse_undecided_start(const struct instance *instance, struct error *err)
{
    const Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
    Covey__Internal__V1__BootList *starts = NULL;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (power_should_run(instance->power.state)) {
        return STATUS_OK;
    }
    if (boot_agent_list_starts(to_agent(instance->member, &arena, MEMBER_ANSWER_MS), &request, &starts, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < starts->n_entries; i++) {
        if (str_eq(starts->entries[i]->name, instance->name) &&
            str_eq(starts->entries[i]->project, instance->project)) {
            log_info("instance.power", "instance=%s project=%s text=\"awaiting the report of its start\"",
                     instance->name, instance->project);
            return error_because(err, CAUSE_BUSY, STATUS_UNAVAILABLE,
                                 "The instance was started without quorum, and its member is still handing it over");
        }
    }
    return STATUS_OK;
}

int instance_record_running(const struct instance *instance, struct error *err)
{
    struct start_record in = {.instance = instance, .generation = instance->power.generation};
    if (refuse_undecided_start(instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_step(NULL, "started", write_started, &in, instance->id, err);
}

static int write_not_ready(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return instance_clear_ready(sql, ((const struct start_record *)ud)->instance->id, err);
}

/* The host may first have to change the owner of every file. The operation shows the progress. */
static int send_start(struct op *op, uint64_t member, Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                      const Covey__Internal__V1__StartInstanceResponse **out, struct error *err)
{
    const int64_t timeout_ms = runtimes_can_save(instance_type_of(spec->type)) ? SAVED_STATE_MS : INSTANCE_START_MS;
    for (bool shows_progress = false;; shows_progress = true) {
        Covey__Internal__V1__StartInstanceResponse *answer = NULL;
        int status = leads_still(err);
        if (status == STATUS_OK) {
            status = agent_start_instance(power_route(member, spec, arena, timeout_ms), spec, &answer, err);
        }
        *out = answer;
        const bool again = status == STATUS_OK && *out != NULL && !str_empty((*out)->progress);
        if (op != NULL && (again || shows_progress)) {
            op_set_metadata(op, "container_progress", json_string(again ? (*out)->progress : ""));
        }
        if (!again) {
            return status;
        }
    }
}

/* After any other error, the request or the response may have been lost. */
static bool is_refusal(const struct error *why)
{
    return !why->not_leader && why->code != STATUS_UNKNOWN && why->code != STATUS_UNAVAILABLE &&
           why->code != STATUS_DEADLINE_EXCEEDED && why->code != STATUS_CANCELLED && why->code != STATUS_ABORTED;
}

static int call_start(struct op *op, const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec,
                      struct arena *arena, const Covey__Internal__V1__StartInstanceResponse **out, struct error *err)
{
    bool is_unused = false;
    if (unused_failover_begin_start(instance->id, &is_unused, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = send_start(op, instance->member, spec, arena, out, err);
    if (status != STATUS_OK && is_unused && is_refusal(err) && power_host_is_stopped(instance->member, spec, arena)) {
        crash_point("start:refused");
        unused_failover_confirm_failure(instance->id, ERROR_IGNORED); /* without it, the copy counts as used */
    }
    return status;
}

static int try_start(struct op *op, const struct start_attempt *attempt, struct start_record *in, struct arena *arena,
                     struct error *err)
{
    const struct instance *instance = attempt->instance;
    Covey__Internal__V1__InstanceSpec *spec = attempt->spec;
    AUTO(volumes_attach_end) struct volume_attachment volumes = {0};
    in->instance = instance;
    if (instance_nics_prepare_start(instance, err) != STATUS_OK ||
        machine_prepare_start(instance, spec, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Before the start, because the new guest may declare itself ready before the start is recorded. */
    if (instance_is_ready(instance) &&
        instance_step(op, "not-ready", write_not_ready, in, instance->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volumes_attach_begin(spec, instance->member, instance->job, arena, &volumes, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = call_start(op, instance, spec, arena, &in->started, err);
    if (status == STATUS_FAILED_PRECONDITION && shared_volumes_bring(spec, instance->member, arena)) {
        *err = (struct error)ERROR_INIT;
        return call_start(op, instance, spec, arena, &in->started, err);
    }
    return status == STATUS_FAILED_PRECONDITION ? missing_volume_hint(instance, arena, err) : status;
}

/* Returns the error of the stored configuration if no other one starts either. */
static int try_starts(struct op *op, struct start_attempt *attempt, struct start_record *in, struct arena *arena,
                      struct error *err)
{
    if (try_start(op, attempt, in, arena, err) == STATUS_OK) {
        fixed_addresses_warn(op, in->instance, arena);
        return STATUS_OK;
    }
    for (struct error why = *err; start_attempt_next(attempt, &why);) {
        why = (struct error)ERROR_INIT;
        if (try_start(op, attempt, in, arena, &why) == STATUS_OK) {
            log_warn("instance.start", "instance=%s kept=\"%s\" error=\"%s\"", in->instance->name, attempt->kept,
                     err->text);
            if (op != NULL) {
                op_warn(op, "Instance %s has started without the change of %s. %s.", in->instance->name, attempt->kept,
                        err->text);
            }
            *err = (struct error)ERROR_INIT;
            return STATUS_OK;
        }
        if (why.not_leader || why.code == STATUS_UNKNOWN || why.code == STATUS_UNAVAILABLE ||
            why.code == STATUS_ABORTED) { /* these decide what becomes of the start */
            *err = why;
        }
    }
    return (int)err->code;
}

int instance_start_accepted(struct op *op, const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec,
                            struct arena *arena, struct error *err)
{
    struct start_record in = {.instance = instance, .by_operation = op != NULL};
    struct start_attempt attempt = start_attempt_first(instance, spec, arena);
    if (start_protection_check(&instance->expanded.config, err) != STATUS_OK ||
        outdated_start_check(instance, spec->automatic_start, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (runtimes_can_move_live(instance->type)) { /* its host refuses a start until it has the outcome of a move */
        live_settle_earlier(instance->id);
    }
    if (apply_note_start(instance, arena, err) != STATUS_OK ||
        disk_size_check_start(instance, spec, arena, err) != STATUS_OK ||
        try_starts(op, &attempt, &in, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.started != NULL && in.started->pid > 0) {
        instance_status_note(the_daemon, instance->member, instance->project, instance->name, CODE_RUNNING);
    }
    in.generation = spec->generation;
    return instance_step(op, "started", write_started, &in, instance->id, err);
}

/* ---- failures ---- */

/* The next leader continues the operation, and records its result. */
static bool is_continued(const struct error *why)
{
    return why->not_leader || why->code == STATUS_UNKNOWN;
}

static void record_result(const struct instance *instance, struct power_change *change)
{
    struct error err = ERROR_INIT;
    if (power_write(change, &err) != STATUS_OK) {
        log_warn("instance.power", "instance=%s project=%s error=\"%s\"", instance->name, instance->project, err.text);
    }
}

/* A start also fails if the instance is running already. Returns whether it runs. */
static bool record_failed_start(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                                bool by_holder, const struct error *why, struct arena *arena)
{
    struct power_report host = {0};
    const bool runs = power_ask_host(instance->member, spec, arena, &host, ERROR_IGNORED) == STATUS_OK && host.alive;
    /* A stop that was refused meanwhile has changed `starting` to `running`. */
    const enum power_event failed = instance->power.state == POWER_STARTING ? POWER_GAVE_UP : POWER_START_FAILED;
    struct power_change change = {.instance = instance->id,
                                  .event = runs ? POWER_STARTED : failed,
                                  .generation = spec->generation,
                                  .error = runs ? NULL : why->text,
                                  .by_holder = by_holder,
                                  .ends_request = true};
    record_result(instance, &change);
    if (!runs) {
        instance_retry_start(instance);
    }
    return runs;
}

bool instance_record_failed_start(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                                  const struct error *why, struct arena *arena)
{
    bool stays_due = false;
    if (!is_continued(why) && instance->power.stored && !record_failed_start(instance, spec, true, why, arena)) {
        stays_due = missing_keep_start_due(instance, spec, why, arena);
    }
    if (!is_continued(why) && instance->stateful) { /* a boot that fails late has deleted the state */
        struct instance failed = *instance;
        state_files_check(&failed, spec, arena);
    }
    return stays_due;
}

/* The stop that holds the instance may end between the host's answer and the write. Its own result is then ignored,
 * because this start is still pending. */
static void record_refused_start(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                                 const struct error *why, struct arena *arena)
{
    struct power_report host = {0};
    struct power_change stopped = {.instance = instance->id, .event = POWER_STOP_DONE, .generation = spec->generation};
    if (record_failed_start(instance, spec, false, why, arena) &&
        power_ask_host(instance->member, spec, arena, &host, ERROR_IGNORED) == STATUS_OK && !host.alive &&
        host.final_stop) {
        record_result(instance, &stopped);
    }
}

struct failure {
    int64_t id;
    struct arena arena;
    struct instance *instance;
};

static int read_failed(struct sql *sql, void *ud, struct error *err)
{
    struct failure *in = ud;
    return instance_load_id(sql, in->id, &in->arena, &in->instance, err);
}

int instance_check_stop_can_arrive(struct op *op, const struct instance *instance, struct arena *arena,
                                   struct error *err)
{
    struct power_change withdrawal = {.instance = instance->id,
                                      .event = POWER_STOP_REFUSED,
                                      .generation = instance->power.generation,
                                      .ends_request = true};
    if (op_taken_up(op) || !str_eq(instance->power.operation, op_uuid(op))) {
        return STATUS_OK; /* an earlier leader or request may have sent the stop */
    }
    const int status = instance_check_member_answers(instance, arena, err);
    if (status != STATUS_OK && !is_continued(err) && !due_start_is_recorded(instance->id)) {
        record_result(instance, &withdrawal);
    }
    return status;
}

/* Any other failure leaves the state at stopping, because the guest may be shutting down. Returns whether the
 * state has changed. */
static bool record_failed_stop(struct op *op, const struct instance *instance,
                               const Covey__Internal__V1__InstanceSpec *spec, const struct error *why,
                               struct arena *arena)
{
    struct power_report host = {0};
    struct power_change change = {.instance = instance->id, .generation = spec->generation, .ends_request = true};
    if (why->code == STATUS_FAILED_PRECONDITION && !op_taken_up(op)) {
        change.event = POWER_STOP_REFUSED;
        record_result(instance, &change);
    } else if ((why->code == STATUS_DEADLINE_EXCEEDED || why->code == STATUS_CANCELLED) &&
               power_ask_host(instance->member, spec, arena, &host, ERROR_IGNORED) == STATUS_OK && host.alive) {
        change.event = POWER_STOP_TIMED_OUT;
        record_result(instance, &change);
    }
    return change.applied;
}

static bool stop_stays_recorded(const struct power *power, bool is_newest, const struct error *why)
{
    if (power->state == POWER_STOPPING) {
        return is_newest || !power->pending;
    }
    return power->state == POWER_STOPPED && is_newest && why->code == STATUS_UNAVAILABLE;
}

void instance_record_failure(struct op *op, int64_t id, enum power_event request, struct error *why)
{
    struct failure in = {.id = id};
    arena_init(&in.arena);
    if (!is_continued(why) &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_failed, &in, NULL, ERROR_IGNORED) == STATUS_OK) {
        const struct instance *instance = in.instance;
        const bool is_newest = str_eq(instance->power.operation, op_uuid(op));
        const Covey__Internal__V1__InstanceSpec spec = {.project = (char *)instance->project,
                                                        .name = (char *)instance->name,
                                                        .generation = instance->power.generation};
        if (request == POWER_STOP) {
            const bool ended = is_newest && record_failed_stop(op, instance, &spec, why, &in.arena);
            if (!ended && stop_stays_recorded(&instance->power, is_newest, why)) {
                error_hint(why, "the stop is recorded, and is carried out as soon as possible");
            }
        } else if (is_newest) {
            record_refused_start(instance, &spec, why, &in.arena);
        }
    }
    arena_clear(&in.arena);
}

int instance_repeat_stop(const struct instance *instance, Covey__Internal__V1__InstanceSpec *spec, int64_t age_ms,
                         struct arena *arena, struct error *err)
{
    Covey__Internal__V1__StopInstanceRequest request = COVEY__INTERNAL__V1__STOP_INSTANCE_REQUEST__INIT;
    struct power_report host = {0};
    struct error why = ERROR_INIT;
    request.spec = spec;
    request.final_stop = true;
    request.timeout_ms = 1; /* The host's report of the exit completes the stop. 0 would kill the instance. */
    const int status = agent_stop_instance(to_agent(instance->member, arena, MEMBER_ANSWER_MS), &request, NULL, &why);
    log_info("instance.stop_repeated", "instance=%s project=%s text=\"%s\"", instance->name, instance->project,
             why.text);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    if (power_ask_host(instance->member, request.spec, arena, &host, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct power_change change = {
        .instance = instance->id, .event = POWER_STOP_TIMED_OUT, .generation = instance->power.generation};
    const bool timed_out = host.alive && age_ms / 1000 > instance_shutdown_s(&instance->expanded.config);
    return timed_out ? power_write(&change, err) : STATUS_OK;
}

/* The user learns of a refusal, and does not expect a later start. */
static void cancel_refused_start(const struct instance *instance, const struct error *why)
{
    struct error err = ERROR_INIT;
    const bool may_pass = is_continued(why) || why->code == STATUS_UNAVAILABLE ||
                          why->code == STATUS_DEADLINE_EXCEEDED || why->cause == CAUSE_BUSY ||
                          !attach_member_ready(instance->member);
    if (!may_pass && due_start_cancel(instance->id, &err) != STATUS_OK) {
        log_warn("instance.power", "instance=%s project=%s error=\"%s\"", instance->name, instance->project, err.text);
    }
}

/* For an instance with the protection, instead of an automatic start. Records a stop like a user's, unless the instance
 * still runs. */
static int keep_stopped(struct op *op, struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                        struct arena *arena, struct error *err)
{
    struct power_change stop = {.instance = instance->id, .event = POWER_STOP};
    struct power_report host = {0};
    const int status = power_ask_host(instance->member, spec, arena, &host, err);
    if (status != STATUS_OK || host.alive) {
        return status;
    }
    if (power_write(&stop, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct power_change done = {.event = POWER_STOP_DONE, .generation = stop.generation};
    if (instance_record_stop(NULL, instance, &done, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (op != NULL) {
        op_warn(op, "Instance %s stays stopped, because it has " START_PROTECTION_KEY ".", instance->name);
    }
    instance->power.state = POWER_STOPPED;
    return error_set(err, STATUS_ABORTED, "The instance stays stopped, because it has " START_PROTECTION_KEY);
}

int instance_request_start(struct op *op, enum power_event request, struct instance *instance,
                           Covey__Internal__V1__InstanceSpec *spec, struct arena *arena, struct error *err)
{
    struct power_change change = {
        .instance = instance->id,
        .event = request,
        .due_from = request == POWER_AUTOSTART && !str_empty(spec->operation) ? spec->operation : NULL};
    if (start_protection_is_on(&instance->expanded.config)) {
        return request == POWER_AUTOSTART ? keep_stopped(op, instance, spec, arena, err)
                                          : start_protection_check(&instance->expanded.config, err);
    }
    if (instance->power.stored && power_write(&change, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (instance->power.stored && !change.applied) {
        struct power_change done = {.event = POWER_STOP_DONE, .generation = change.generation};
        struct power_report host = {0};
        if (power_ask_host(instance->member, spec, arena, &host, err) != STATUS_OK ||
            (!host.alive && instance_record_stop(NULL, instance, &done, false, err) != STATUS_OK)) {
            return (int)err->code;
        }
        instance->power.state = host.alive ? POWER_STOPPING : POWER_STOPPED;
        return error_set(err, STATUS_ABORTED, "A user has stopped the instance");
    }
    power_next(instance->power.state, request, &instance->power.state);
    spec->generation = change.generation;
    const int status = instance_start_accepted(op, instance, spec, arena, err);
    if (status != STATUS_OK && !instance_record_failed_start(instance, spec, err, arena)) {
        cancel_refused_start(instance, err);
    }
    instance->power.state = POWER_RUNNING;
    return status;
}

int instance_start(struct op *op, struct instance *instance, Covey__Internal__V1__InstanceSpec *spec,
                   struct arena *arena, struct error *err)
{
    return instance_request_start(op, POWER_AUTOSTART, instance, spec, arena, err);
}
