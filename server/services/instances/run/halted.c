/* See halted.h. Members report each exit once, and all instances again to a new leader. The reports that may need an
 * action become passes of the reconciler. */
#include "halted.h"

#include "automatic_start.h"
#include "lifecycle.h"
#include "power_steps.h"
#include "ready.h"
#include "restart_delay.h"
#include "server/cluster/agents.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/core/base/background_task.h"
#include "server/model/instances/oci_rules.h"
#include "server/services/instances/machines/state_files.h"
#include "server/services/instances/policy/start_protection.h"
#include "server/services/instances/read/pass_instance.h"
#include <inttypes.h>

enum {
    RETRY_MS = 250,
    QUICK_RETRIES_MAX = 8, /* of a pass that has failed; the later ones wait for a sweep */
};

enum report_flag {
    REPORTED_ALIVE = 1 << 0,
    REPORTED_STOPPED = 1 << 1,
    REPORTED_CHANGE = 1 << 2, /* it has exited or rebooted, and was not just reported for the first time */
};

/* ---- one instance ---- */

static bool is_recorded_as_running(const struct instance *instance)
{
    return str_eq(settings_get(&instance->own.config, POWER_KEY), "RUNNING");
}

static bool has_failed(const struct power_report *host)
{
    return !str_empty(host->crash) || host->exit_status != 0;
}

static bool restarts_automatically(const struct instance *instance, const struct power_report *host)
{
    const struct settings *config = &instance->expanded.config;
    if (start_protection_is_on(config)) {
        return false;
    }
    if (host->interrupted_stop) {
        return true;
    }
    return config_flag(config, "boot.autorestart", false) != 0 &&
           (has_failed(host) || !str_eq(settings_get(config, "boot.autorestart.condition"), "on-failure"));
}

static bool is_application(const struct instance *instance)
{
    return settings_get(&instance->own.config, OCI_INSTANCE_KEY) != NULL;
}

bool instance_restarts_itself(const struct instance *instance)
{
    return is_application(instance) && power_should_run(instance->power.state) &&
           config_flag(&instance->expanded.config, "boot.autorestart", false) != 0 &&
           !start_protection_is_on(&instance->expanded.config);
}

/* A user's start that fails leaves another state, and is not repeated. */
static bool restart_has_failed(const struct instance *instance, const struct power_report *host)
{
    const struct power *power = &instance->power;
    return instance_restarts_itself(instance) && !host->alive && power->state == POWER_RUNNING && !power->pending &&
           !str_empty(power->error) && power_observe(power, host) != POWER_STOP_DONE;
}

bool instance_restarts_after(const struct instance *instance, const struct power_report *host)
{
    return restart_has_failed(instance, host) ||
           (power_observe(&instance->power, host) == POWER_EXITED && restarts_automatically(instance, host));
}

bool instance_awaits_restart(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                             struct arena *arena)
{
    struct power_report host = {0};
    return instance_restarts_itself(instance) && member_online(the_daemon, instance->member) &&
           power_ask_host(instance->member, spec, arena, &host, ERROR_IGNORED) == STATUS_OK &&
           instance_restarts_after(instance, &host);
}

bool instance_awaits_deletion(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                              struct arena *arena)
{
    struct power_report host = {0};
    return instance_ends_with_stop(instance) && attach_member_ready(instance->member) &&
           !attach_member_stopping(instance->member) &&
           power_ask_host(instance->member, spec, arena, &host, ERROR_IGNORED) == STATUS_OK && str_empty(host.crash) &&
           power_observe(&instance->power, &host) == POWER_EXITED && !restarts_automatically(instance, &host);
}

bool instance_claim_restart(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                            struct arena *arena)
{
    struct power_report host = {0};
    if (instance->phase != PHASE_CREATED || attach_member_stopping(instance->member) ||
        power_ask_host(instance->member, spec, arena, &host, ERROR_IGNORED) != STATUS_OK ||
        power_observe(&instance->power, &host) != POWER_EXITED || !restarts_automatically(instance, &host)) {
        return false;
    }
    if (is_application(instance)) {
        return restart_delay_left_ms(instance->id, instance->used_ns, time_mono_ms()) == 0;
    }
    return restart_delay_count(instance->id, time_mono_ms());
}

int instance_request_restart(const struct instance *instance, struct arena *arena, struct error *err)
{
    Covey__V1__Operation *operation = NULL;
    return automatic_start_resume(instance, arena, &operation, err);
}

void instance_restart_now(const struct instance *instance, struct arena *arena)
{
    struct error err = ERROR_INIT;
    if (instance_request_restart(instance, arena, &err) != STATUS_OK) {
        log_warn("instance.autorestart", "instance=%s project=%s error=\"%s\"", instance->name, instance->project,
                 err.text);
    }
}

const char *instance_stop_context(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                                  struct arena *arena)
{
    struct power_report host = {0};
    const bool known = is_application(instance) &&
                       power_ask_host(instance->member, spec, arena, &host, ERROR_IGNORED) == STATUS_OK &&
                       host.has_exit_status;
    return known ? arena_printf(arena, "{\"exit_status\":%" PRId64 "}", host.exit_status) : NULL;
}

/* Nobody wanted an instance that has crashed to stop, so it is reported until a user starts or stops it. */
static struct power_change result_of(enum power_event event, const struct power_report *host)
{
    if (event == POWER_EXITED && !str_empty(host->crash)) {
        return (struct power_change){.event = POWER_GAVE_UP, .error = host->crash};
    }
    return (struct power_change){.event = event};
}

/* Records a result that needs no further action, and updates `instance`. */
static int record_result(struct instance *instance, struct power_change change, struct arena *arena, struct error *err)
{
    const bool runs = change.event == POWER_STARTED;
    change.generation = instance->power.generation;
    if ((runs ? instance_record_running(instance, err) : instance_record_stop(NULL, instance, &change, false, err)) !=
        STATUS_OK) {
        return (int)err->code;
    }
    power_next(instance->power.state, change.event, &instance->power.state);
    settings_set(&instance->own.config, POWER_KEY, runs ? "RUNNING" : "STOPPED", arena);
    settings_set(&instance->expanded.config, POWER_KEY, runs ? "RUNNING" : "STOPPED", arena);
    log_info("instance.power", "instance=%s project=%s state=%s text=\"recorded from the host's report\"",
             instance->name, instance->project, power_state_name(instance->power.state));
    return STATUS_OK;
}

/* Whether a stopped instance is at rest, but a client has set `volatile.last_state.power` to RUNNING. */
static bool has_wrong_record(const struct instance *instance)
{
    return is_recorded_as_running(instance) && !instance->power.pending && !power_should_run(instance->power.state);
}

static int settle_stop(struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, bool moves,
                       struct arena *arena, struct error *err)
{
    if (!member_online(the_daemon, instance->member)) {
        return STATUS_OK;
    }
    const int64_t code = instance_status(the_daemon, instance->member, instance->project, instance->name, NULL);
    const enum power_state state = instance->power.state;
    const bool agrees = code_alive(code) ? state == POWER_RUNNING : state == POWER_OFF || state == POWER_STOPPED;
    struct power_report host = {0};
    /* A member that does not answer is treated like one that is offline. */
    if ((agrees && code_alive(code) == is_recorded_as_running(instance)) ||
        power_ask_host(instance->member, spec, arena, &host, ERROR_IGNORED) != STATUS_OK ||
        (!host.alive && instance_live_status(instance, spec, arena) != CODE_STOPPED)) {
        return STATUS_OK;
    }
    if (!host.alive) {
        state_files_check(instance, spec, arena);
    }
    const enum power_event event = power_observe(&instance->power, &host);
    if (restart_has_failed(instance, &host) ||
        (event == POWER_EXITED && (instance_ends_with_stop(instance) || restarts_automatically(instance, &host)))) {
        return STATUS_OK; /* the report deletes or restarts it */
    }
    if (event == POWER_EXITED && moves && !str_empty(host.crash)) {
        log_warn("instance.move", "instance=%s project=%s error=\"%s\"", instance->name, instance->project, host.crash);
        return STATUS_OK;
    }
    const bool records = event != POWER_NO_EVENT || (!host.alive && has_wrong_record(instance));
    return records ? record_result(instance, result_of(event, &host), arena, err) : STATUS_OK;
}

int instance_settle_stop(struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                         struct error *err)
{
    return settle_stop(instance, spec, false, arena, err);
}

int instance_settle_stop_in_move(struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                                 struct arena *arena, struct error *err)
{
    return settle_stop(instance, spec, true, arena, err);
}

/* Records the end of a run, and deletes an ephemeral instance. */
static int end_run(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                   struct power_change *change, struct arena *arena, struct error *err)
{
    const char *context = instance_stop_context(instance, spec, arena);
    log_info("instance.halted", "instance=%s project=%s", instance->name, instance->project);
    change->generation = instance->power.generation;
    if (instance_record_stop(NULL, instance, change, instance->ephemeral, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!change->applied && !change->by_holder) {
        return error_set(err, STATUS_ABORTED, "A request has been accepted meanwhile"); /* the report is kept */
    }
    instance_event("instance-shutdown", instance, NULL, context);
    return instance->ephemeral ? instance_remove_ephemeral(NULL, instance, spec, err) : STATUS_OK;
}

int instance_delete_ended(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                          struct arena *arena, struct error *err)
{
    if (!instance_awaits_deletion(instance, spec, arena)) {
        return error_set(err, STATUS_ABORTED,
                         "The ephemeral instance has shut down, but cannot be deleted yet; try again");
    }
    crash_point("ephemeral:ended");
    return end_run(instance, spec, &(struct power_change){.event = POWER_EXITED, .by_holder = true}, arena, err);
}

/* ---- the exit step ---- */

static int handle_exit(struct pass *pass, struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                       struct error *err)
{
    struct arena *arena = pass->arena;
    struct power_report host = {0};
    if (power_ask_host(instance->member, spec, arena, &host, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct power_change change = {.event = host.alive ? POWER_NO_EVENT : power_observe(&instance->power, &host)};
    if (power_awaits_exit(instance->power.state) && change.event == POWER_STOP_DONE) {
        return end_run(instance, spec, &change, arena, err);
    }
    const bool retries = restart_has_failed(instance, &host),
               restarts = retries || restarts_automatically(instance, &host);
    /* An ephemeral instance is kept if only the host knows of the stop: it may have been persistent at the time. */
    if (change.event != POWER_EXITED && !retries) {
        const bool records = change.event != POWER_NO_EVENT || (!host.alive && has_wrong_record(instance));
        return records ? record_result(instance, change, arena, err) : STATUS_OK;
    }
    if (instance->member_state == MEMBER_EVACUATED) { /* it must run again after the member's restore */
        return STATUS_OK;
    }
    if (restarts && is_application(instance)) {
        const int64_t run = retries ? -instance->power.generation : instance->used_ns; /* differs for each attempt */
        pass->pause_ms = restart_delay_left_ms(instance->id, run, time_mono_ms());
    }
    if (pass->pause_ms > 0) {
        pass->outcome = PASS_TIMED;
        return STATUS_OK;
    }
    if (restarts && (is_application(instance) || restart_delay_count(instance->id, time_mono_ms()))) {
        job_end(&pass->job); /* the start is a job of its own */
        return instance_request_restart(instance, arena, err);
    }
    change = result_of(POWER_EXITED, &host);
    if (restarts) {
        change.event = POWER_GAVE_UP;
        change.error =
            arena_printf(arena, "It exited %d times within a minute, so boot.autorestart gave up", RESTARTS_MAX + 1);
        log_warn("instance.autorestart", "instance=%s project=%s error=\"%s\"", instance->name, instance->project,
                 change.error);
    }
    return end_run(instance, spec, &change, arena, err);
}

static int examine_instance(struct pass *pass, struct error *err)
{
    struct arena *arena = pass->arena;
    struct pass_instance found = {0};
    Covey__V1__InstanceState *state = NULL;
    if (pass_instance_find(pass, &found, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct instance *instance = found.instance;
    const Covey__Internal__V1__InstanceSpec *spec = found.spec;
    /* A member that returns reports its instances again. */
    if (instance->phase != PHASE_CREATED || !member_online(the_daemon, instance->member) ||
        attach_member_stopping(instance->member)) {
        return STATUS_OK;
    }
    if (instance->power.pending) {
        pass->outcome = PASS_BUSY;
        return STATUS_OK;
    }
    if (agent_get_instance_state(to_agent(instance->member, arena, INSTANCE_STATE_WAIT_MS), spec, &state, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    if (state->status_code == CODE_STOPPED) {
        /* The report of an early exit may have arrived before the start noted the instance as running. */
        instance_status_note(the_daemon, instance->member, instance->project, instance->name, CODE_STOPPED);
        state_files_check(instance, spec, arena); /* its host may have saved it without a leader */
        return handle_exit(pass, instance, spec, err);
    }
    if (state->pid <= 0) {
        return STATUS_OK;
    }
    if (power_observe(&instance->power, &(struct power_report){.alive = true}) == POWER_STARTED &&
        record_result(instance, (struct power_change){.event = POWER_STARTED}, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return (pass->item.flags & REPORTED_CHANGE) != 0 ? instance_check_ready(instance, state->pid, err) : STATUS_OK;
}

struct report {
    const char *project, *name;
    struct reconcile_item item; /* the ID is 0 if there is no such instance */
    bool matters;               /* the row may disagree with the host, or the instance may have rebooted */
};

static int read_matters(struct sql *sql, void *ud, struct error *err)
{
    struct report *report = ud;
    const unsigned flags = report->item.flags;
    struct power power = {0};
    int64_t recorded_as_running = 0;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (power_read(sql, report->item.id, &arena, &power, err) != STATUS_OK ||
        sql_get_int(sql, &recorded_as_running, err,
                    "SELECT count(*) FROM instances_config WHERE instance_id = ?1 AND key = '" POWER_KEY
                    "' AND value = 'RUNNING'",
                    "i", report->item.id) != STATUS_OK) {
        return (int)err->code;
    }
    const bool if_alive = (flags & REPORTED_CHANGE) != 0 || power.state != POWER_RUNNING || !str_empty(power.error);
    const bool if_stopped = recorded_as_running != 0 || power_should_run(power.state) || power.state == POWER_STOPPING;
    report->matters = ((flags & REPORTED_ALIVE) != 0 && if_alive) || ((flags & REPORTED_STOPPED) != 0 && if_stopped);
    return STATUS_OK;
}

/* Most reports come from a start or stop that has recorded its result by now. They need no claim that delays others. */
static int handle_report(struct pass *pass, struct error *err)
{
    struct report report = {.item = pass->item};
    job_end(&pass->job);
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_matters, &report, NULL, err);
    if (status != STATUS_OK || !report.matters) {
        return status;
    }
    pass->job = job_try(JOB_CHECK, pass->item.id);
    if (pass->job == NULL) {
        pass->outcome = PASS_BUSY;
        return STATUS_OK;
    }
    return examine_instance(pass, err);
}

static int run_exit(struct pass *pass, struct error *err)
{
    unsigned *retries = pass->state;
    const int status = handle_report(pass, err);
    if (status == STATUS_OK || status == STATUS_NOT_FOUND || *retries >= QUICK_RETRIES_MAX) {
        return status;
    }
    ++*retries;
    pass->outcome = PASS_TIMED;
    pass->pause_ms = RETRY_MS;
    return STATUS_OK;
}

const struct reconcile_step exit_step = {.name = "exit",
                                         .job = JOB_INSPECT,
                                         .member_limit = INSTANCE_STATE_PARALLEL,
                                         .state_size = sizeof(unsigned),
                                         .run = run_exit};

void instance_examine_stopped(const struct instance *instance)
{
    reconcile_mark(&exit_step,
                   (struct reconcile_item){.id = instance->id, .member = instance->member, .flags = REPORTED_STOPPED});
}

void instance_retry_start(const struct instance *instance)
{
    if (instance_restarts_itself(instance)) {
        instance_examine_stopped(instance);
    }
}

/* ---- from reports to passes ---- */

struct reports {
    struct arena arena;
    struct report *list;
    size_t count;
};

static int read_reports(struct sql *sql, void *ud, struct error *err)
{
    const struct reports *reports = ud;
    for (size_t i = 0; i < reports->count; i++) {
        struct report *report = &reports->list[i];
        struct sql_stmt *s = sql_query(sql,
                                       "SELECT i.id, i.node_id FROM projects p JOIN instances i ON i.project_id = p.id"
                                       " WHERE p.name = ?1 AND i.name = ?2",
                                       "ss", report->project, report->name);
        const bool found = sql_next(s);
        report->item.id = found ? sql_int(s, 0) : 0;
        report->item.member = found ? (uint64_t)sql_int(s, 1) : 0;
        if (sql_done(s, err) != STATUS_OK || (found && read_matters(sql, report, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Passes on the reports that matter or whose instance is busy, and keeps those that seem to need nothing. */
static int mark_reports(struct reports *reports, struct error *err)
{
    size_t kept = 0;
    if (reports->count > 0 && daemon_read(the_daemon, DB_LINEARIZABLE, read_reports, reports, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < reports->count; i++) {
        const struct report *report = &reports->list[i];
        if (report->item.id == 0) {
            continue;
        }
        AUTO(job_end) struct job *idle = report->matters ? NULL : job_try(JOB_INSPECT, report->item.id);
        if (idle == NULL) {
            reconcile_mark(&exit_step, report->item);
        } else {
            reports->list[kept++] = *report;
        }
    }
    reports->count = kept;
    return STATUS_OK;
}

static void take_reports(struct reports *reports)
{
    struct attach_halted *list = NULL;
    const size_t count = attach_take_halted(&list, &reports->arena);
    for (size_t i = 0; i < count; i++) {
        const unsigned flags =
            (list[i].alive ? REPORTED_ALIVE : REPORTED_STOPPED) | (list[i].changed ? REPORTED_CHANGE : 0);
        reports->list = arena_grow(&reports->arena, reports->list, reports->count, sizeof *reports->list);
        reports->list[reports->count++] =
            (struct report){.project = list[i].project, .name = list[i].name, .item.flags = flags};
    }
}

/* A new leader gets a report for every instance, so they are sorted out in batches. The second round is for a start
 * that has ended between the first read and the attempt to claim its instance. */
static int64_t sort_reports(void *ud)
{
    struct reports *reports = ud;
    struct error err = ERROR_INIT;
    take_reports(reports);
    for (int round = 0; round < 2 && daemon_leads(the_daemon); round++) {
        if (mark_reports(reports, &err) != STATUS_OK) {
            log_info("instance.halted", "error=\"%s\"", err.text);
            return RETRY_MS;
        }
    }
    arena_clear(&reports->arena);
    reports->list = NULL;
    reports->count = 0;
    return BACKGROUND_DONE;
}

static struct reports unsorted; /* belongs to the task's thread */
static struct background_task sorting = {.name = "halted", .run = sort_reports, .ud = &unsorted, .gap_ms = RETRY_MS};

static void on_report(void)
{
    background_task_request(&sorting); /* without a thread, the next report brings this one along */
}

void instances_watch_halted(void)
{
    arena_init(&unsorted.arena);
    attach_on_halt(on_report);
    on_report(); /* for those that have arrived already */
}
