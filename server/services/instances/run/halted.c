/* See halted.h. Members report each exit once, and all instances again to a new leader. Thread: the sweep's, or one
 * that is started for a report. */
#include "halted.h"

#include "automatic_start.h"
#include "lifecycle.h"
#include "ready.h"
#include "restart_delay.h"
#include "server/cluster/agents.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/core/base/background_task.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/oci_rules.h"
#include "server/services/instances/machines/state_files.h"
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

enum {
    RESTARTS_MAX = 10, /* of one instance by boot.autorestart within the window; then it stays stopped */
    RESTART_WINDOW_MS = 60 * 1000,
    RETRY_MS = 250, /* for a busy instance; after INSTANCE_SWEEP_MS only the sweep retries */
};

struct report { /* at most one per instance */
    char *key;  /* "project/name" */
    char *project, *name;
    int64_t id;     /* 0: there is no such instance */
    bool alive;     /* by the latest report */
    bool changed;   /* it has exited or rebooted, and was not just reported for the first time */
    bool matters;   /* the row may disagree with the host, or the instance may have rebooted */
    bool seen_idle; /* no operation held it in the round before */
    int64_t due_ms; /* of an application's restart */
    UT_hash_handle hh;
};

struct restarts {
    int64_t id;
    int64_t times_ms[RESTARTS_MAX]; /* a ring */
    size_t count;
    UT_hash_handle hh;
};

static struct {
    pthread_mutex_t lock; /* held for a whole round; protects the tables */
    struct report *reports;
    struct restarts *restarts;
    atomic_bool has_news;
} halted = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* ---- boot.autorestart ---- */

/* Counts a restart; false when the instance has had too many. */
static bool count_restart(int64_t id)
{
    const int64_t now_ms = time_mono_ms();
    struct restarts *one = NULL;
    HASH_FIND(hh, halted.restarts, &id, sizeof id, one);
    if (one == NULL) {
        one = xcalloc(1, sizeof *one);
        one->id = id;
        HASH_ADD(hh, halted.restarts, id, sizeof one->id, one);
    }
    int64_t *oldest_ms = &one->times_ms[one->count % RESTARTS_MAX];
    if (one->count >= RESTARTS_MAX && now_ms - *oldest_ms < RESTART_WINDOW_MS) {
        return false;
    }
    *oldest_ms = now_ms;
    one->count++;
    return true;
}

static void forget_old_restarts(void)
{
    struct restarts *one = NULL, *next = NULL;
    HASH_ITER(hh, halted.restarts, one, next)
    {
        if (time_mono_ms() - one->times_ms[(one->count - 1) % RESTARTS_MAX] >= RESTART_WINDOW_MS) {
            HASH_DEL(halted.restarts, one); // NOLINT(clang-analyzer-unix.Malloc): it misreads uthash
            free(one);
        }
    }
}

static struct start_condition restart_condition(const struct instance *instance)
{
    return (struct start_condition){.member = instance->member,
                                    .created_ns = instance->created_ns,
                                    .used_ns = instance->used_ns,
                                    .generation = instance->power.generation,
                                    .event = POWER_RESUME};
}

/* Does not wait for the operation. */
static int request_start(const char *project, const char *name, const struct start_condition *condition,
                         struct arena *arena, struct error *err)
{
    Covey__V1__Operation *operation = NULL;
    log_info("instance.autorestart", "instance=%s project=%s", name, project);
    const int status = automatic_start_request(project, name, condition, ASK_MS, arena, &operation, err);
    return status == STATUS_ABORTED ? STATUS_OK : status;
}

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
           config_flag(&instance->expanded.config, "boot.autorestart", false) != 0;
}

/* A user's start that fails leaves another state, and is not repeated. */
static bool restart_has_failed(const struct instance *instance, const struct power_report *host)
{
    const struct power *power = &instance->power;
    return instance_restarts_itself(instance) && !host->alive && power->state == POWER_RUNNING && !power->pending &&
           !str_empty(power->error) && power_observe(power, host) != POWER_STOP_DONE;
}

bool instance_awaits_restart(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                             struct arena *arena)
{
    struct power_report host = {0};
    return instance_restarts_itself(instance) && member_online(the_daemon, instance->member) &&
           power_ask_host(instance->member, spec, arena, &host, ERROR_IGNORED) == STATUS_OK &&
           (restart_has_failed(instance, &host) ||
            (power_observe(&instance->power, &host) == POWER_EXITED && restarts_automatically(instance, &host)));
}

bool instance_awaits_deletion(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                              struct arena *arena)
{
    struct power_report host = {0};
    return instance->ephemeral && attach_member_ready(instance->member) && !attach_member_stopping(instance->member) &&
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
    pthread_mutex_lock(&halted.lock);
    const bool allowed = count_restart(instance->id);
    pthread_mutex_unlock(&halted.lock);
    return allowed;
}

int instance_request_restart(const struct instance *instance, struct arena *arena, struct error *err)
{
    const struct start_condition condition = restart_condition(instance);
    return request_start(instance->project, instance->name, &condition, arena, err);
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
        (event == POWER_EXITED && (instance->ephemeral || restarts_automatically(instance, &host)))) {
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

/* Sets `restart` if the instance is to be started again, or `waits` if that is not due yet. */
static int handle_exit(struct report *report, struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                       struct arena *arena, struct start_condition *restart, bool *waits, struct error *err)
{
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
        const int64_t now_ms = time_mono_ms(), left_ms = restart_delay_left_ms(instance->id, run, now_ms);
        report->due_ms = now_ms + left_ms;
        *waits = left_ms > 0;
    }
    if (*waits) {
        return STATUS_OK;
    }
    if (restarts && (is_application(instance) || count_restart(instance->id))) {
        *restart = restart_condition(instance);
        return STATUS_OK;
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

/* With the instance locked. Sets `waits` if a request's operation has to end first. */
static int examine_instance(struct report *report, struct arena *arena, struct start_condition *restart, bool *waits,
                            struct error *err)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    Covey__V1__InstanceState *state = NULL;
    if (instance_find(report->project, report->name, arena, &instance, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A member that returns reports its instances again. */
    if (instance->id != report->id || instance->phase != PHASE_CREATED ||
        !member_online(the_daemon, instance->member) || attach_member_stopping(instance->member)) {
        return STATUS_OK;
    }
    if (instance->power.pending) {
        *waits = true;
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
        return handle_exit(report, instance, spec, arena, restart, waits, err);
    }
    if (state->pid <= 0) {
        return STATUS_OK;
    }
    if (power_observe(&instance->power, &(struct power_report){.alive = true}) == POWER_STARTED &&
        record_result(instance, (struct power_change){.event = POWER_STARTED}, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return report->changed ? instance_check_ready(instance, state->pid, err) : STATUS_OK;
}

/* Returns false if the report has to wait. */
static bool handle_report(struct report *report)
{
    const bool was_idle = report->seen_idle;
    if (report->id == 0) {
        return true;
    }
    if (report->matters && time_mono_ms() < report->due_ms) {
        return false;
    }
    AUTO(job_end) struct job *job = job_try(report->matters ? JOB_CHECK : JOB_INSPECT, report->id);
    report->seen_idle = job != NULL;
    if (!report->seen_idle || !report->matters) {
        return was_idle && report->seen_idle; /* a start may have ended after the row was read */
    }
    struct arena arena;
    struct error err = ERROR_INIT;
    struct start_condition restart = {0};
    arena_init(&arena);
    bool waits = false;
    int status = examine_instance(report, &arena, &restart, &waits, &err);
    job_end(&job);
    if (status == STATUS_OK && restart.member != 0) {
        status = request_start(report->project, report->name, &restart, &arena, &err);
    }
    arena_clear(&arena);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        log_info("instance.halted", "instance=%s project=%s error=\"%s\"", report->name, report->project, err.text);
        scheduler_fail_instance(report->project, report->name, &err);
    }
    return !waits && (status == STATUS_OK || status == STATUS_NOT_FOUND);
}

/* ---- rounds; halted.lock is held ---- */

static struct report *renew_report(const char *project, const char *name)
{
    char *key = xasprintf("%s/%s", project, name);
    struct report *report = NULL;
    HASH_FIND_STR(halted.reports, key, report);
    if (report == NULL) {
        report = xcalloc(1, sizeof *report);
        *report = (struct report){.key = xstrdup(key), .project = xstrdup(project), .name = xstrdup(name)};
        HASH_ADD_KEYPTR(hh, halted.reports, report->key, strlen(report->key), report);
    }
    free(key);
    report->seen_idle = false;
    report->due_ms = 0;
    return report;
}

static void take_reports(void)
{
    struct arena arena;
    struct attach_halted *list = NULL;
    arena_init(&arena);
    const size_t count = attach_take_halted(&list, &arena);
    for (size_t i = 0; i < count; i++) {
        struct report *report = renew_report(list[i].project, list[i].name);
        report->alive = list[i].alive;
        report->changed = report->changed || list[i].changed;
    }
    arena_clear(&arena);
}

static int read_row(struct sql *sql, struct report *report, struct arena *arena, struct error *err)
{
    struct power power = {0};
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT i.id, EXISTS (SELECT 1 FROM instances_config c WHERE c.instance_id = i.id"
                                   " AND c.key = '" POWER_KEY "' AND c.value = 'RUNNING')"
                                   " FROM projects p JOIN instances i ON i.project_id = p.id"
                                   " WHERE p.name = ?1 AND i.name = ?2",
                                   "ss", report->project, report->name);
    const bool found = sql_next(s);
    const bool recorded_as_running = found && sql_int(s, 1) != 0;
    report->id = found ? sql_int(s, 0) : 0;
    if (sql_done(s, err) != STATUS_OK || (found && power_read(sql, report->id, arena, &power, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (report->alive) {
        report->matters = report->changed || power.state != POWER_RUNNING || !str_empty(power.error);
    } else {
        report->matters = recorded_as_running || power_should_run(power.state) || power.state == POWER_STOPPING;
    }
    return STATUS_OK;
}

static int read_rows(struct sql *sql, void *ud, struct error *err)
{
    struct arena arena;
    int status = STATUS_OK;
    arena_init(&arena);
    for (struct report *report = halted.reports; report != NULL && status == STATUS_OK; report = report->hh.next) {
        status = read_row(sql, report, &arena, err);
    }
    arena_clear(&arena);
    return status;
}

/* Returns whether reports are left. */
static bool run_round(void)
{
    struct error err = ERROR_INIT;
    struct report *report = NULL, *next = NULL;
    const bool leads = daemon_leads(the_daemon);
    take_reports();
    forget_old_restarts();
    restart_delay_prune(time_mono_ms());
    if (leads && halted.reports != NULL &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_rows, NULL, NULL, &err) != STATUS_OK) {
        log_info("instance.halted", "error=\"%s\"", err.text);
        scheduler_fail(&err);
        return true;
    }
    HASH_ITER(hh, halted.reports, report, next)
    {
        if (!leads || (background_pause(0) && handle_report(report))) {
            HASH_DEL(halted.reports, report); // NOLINT(clang-analyzer-unix.Malloc): it misreads uthash
            free(report->key);
            free(report->project);
            free(report->name);
            free(report);
        }
    }
    return halted.reports != NULL;
}

void instances_settle_halted(void)
{
    if (pthread_mutex_trylock(&halted.lock) == 0) { /* otherwise a round is under way */
        run_round();
        pthread_mutex_unlock(&halted.lock);
    }
}

/* Returns the time until the next restart of an application that is waiting, or BACKGROUND_DONE. */
static int64_t next_restart_ms(void)
{
    int64_t next_ms = BACKGROUND_DONE;
    for (const struct report *report = halted.reports; report != NULL; report = report->hh.next) {
        const int64_t left_ms = report->due_ms - time_mono_ms() + RETRY_MS;
        next_ms = left_ms > 0 && (next_ms == BACKGROUND_DONE || left_ms < next_ms) ? left_ms : next_ms;
    }
    return next_ms;
}

static int64_t handle_reports(void *ud)
{
    static int64_t until_ms;
    if (atomic_exchange(&halted.has_news, false)) {
        until_ms = time_mono_ms() + INSTANCE_SWEEP_MS;
    }
    pthread_mutex_lock(&halted.lock);
    const bool waiting = run_round() && time_mono_ms() < until_ms;
    const int64_t next_ms = waiting ? RETRY_MS : next_restart_ms();
    pthread_mutex_unlock(&halted.lock);
    return next_ms;
}

static void on_report(void)
{
    static struct background_task task = {.name = "halted", .run = handle_reports, .gap_ms = RETRY_MS};
    atomic_store(&halted.has_news, true);
    background_task_request(&task); /* without a thread, the sweep takes the report */
}

void instance_retry_start(const struct instance *instance)
{
    if (instance_restarts_itself(instance)) {
        pthread_mutex_lock(&halted.lock);
        renew_report(instance->project, instance->name)->alive = false;
        pthread_mutex_unlock(&halted.lock);
        on_report();
    }
}

void instances_watch_halted(void)
{
    attach_on_halt(on_report);
}
