/* See halted.h. Members report each exit once, and all of them again to a new leader. Thread: the sweep's, or one that
 * is started for a report. */
#include "halted.h"

#include "automatic_start.h"
#include "lifecycle.h"
#include "ready.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

#define POWER_KEY "volatile.last_state.power"

enum {
    RESTARTS_MAX = 10, /* of one instance by boot.autorestart within the window; then it stays stopped */
    RESTART_WINDOW_MS = 60 * 1000,
    RETRY_MS = 250, /* for a busy instance; after INSTANCE_SWEEP_MS only the sweep retries */
};

struct report { /* at most one per instance */
    char *key;  /* "project/name" */
    char *project, *name;
    int64_t id;      /* 0: there is no such instance */
    bool has_run;    /* the database says that it runs */
    bool seen_idle;  /* no operation held it in the round before */
    bool seen_busy;  /* an operation held it in some round, and may have stopped it on purpose */
    bool final_stop; /* the host has reported a user's stop */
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
    atomic_bool thread_runs, has_news;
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

/* Does not wait for the operation. */
static int request_start(const struct report *report, const struct start_condition *condition, struct arena *arena,
                         struct error *err)
{
    Covey__V1__Operation *operation = NULL;
    log_info("instance.autorestart", "instance=%s project=%s", report->name, report->project);
    const int status =
        automatic_start_request(report->project, report->name, condition, ASK_MS, arena, &operation, err);
    return status == STATUS_ABORTED ? STATUS_OK : status;
}

/* ---- one instance ---- */

enum exit_cause { EXIT_OTHER, EXIT_BY_ITSELF, EXIT_FINAL_STOP };

/* Asks the host why the container is stopped. */
static int find_exit_cause(const struct instance *instance, struct arena *arena, enum exit_cause *out,
                           struct error *err)
{
    Covey__Internal__V1__ListInstancesRequest request = COVEY__INTERNAL__V1__LIST_INSTANCES_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    if (agent_call(the_daemon, instance->member, "ListInstances", &request.base, &answer, arena, INSTANCE_STATE_WAIT_MS,
                   err) != STATUS_OK) {
        return (int)err->code;
    }
    const Covey__Internal__V1__ListInstancesResponse *list = (const void *)answer;
    *out = EXIT_OTHER;
    for (size_t i = 0; i < list->n_instances; i++) {
        if (str_eq(list->instances[i]->name, instance->name) &&
            str_eq(list->instances[i]->project, instance->project)) {
            *out = list->instances[i]->final_stop ? EXIT_FINAL_STOP
                   : list->instances[i]->halted   ? EXIT_BY_ITSELF
                                                  : EXIT_OTHER;
        }
    }
    return STATUS_OK;
}

/* Keeps an ephemeral instance. The host's record does not say that the instance was ephemeral when it stopped, and the
 * row may have been edited or restored from a backup since. */
static int record_final_stop(const struct instance *instance, struct error *err)
{
    log_info("instance.stopped", "instance=%s project=%s text=\"recording an interrupted stop\"", instance->name,
             instance->project);
    return instance_record_stop(NULL, instance, false, err);
}

int instance_settle_stop(struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                         struct error *err)
{
    enum exit_cause cause = EXIT_OTHER;
    if (!str_eq(settings_get(&instance->own.config, POWER_KEY), "RUNNING") ||
        !member_online(the_daemon, instance->member) || instance_live_status(instance, spec, arena) != CODE_STOPPED) {
        return STATUS_OK;
    }
    /* A member that does not answer is treated like one that is offline. */
    if (find_exit_cause(instance, arena, &cause, ERROR_IGNORED) != STATUS_OK || cause != EXIT_FINAL_STOP) {
        return STATUS_OK;
    }
    settings_set(&instance->own.config, POWER_KEY, "STOPPED", arena);
    settings_set(&instance->expanded.config, POWER_KEY, "STOPPED", arena);
    return record_final_stop(instance, err);
}

/* Sets `restart` if the instance is to be started again. */
static int handle_exit(const struct report *report, const struct instance *instance,
                       const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena,
                       struct start_condition *restart, struct error *err)
{
    const bool autorestart = config_flag(&instance->expanded.config, "boot.autorestart", false) != 0;
    /* Members of older versions do not say why a container stopped. That is enough to record it, unless an operation
     * was at work: an evacuation, for example, relies on the record that the instance ran. */
    const bool needs_proof = instance->ephemeral || report->seen_busy || report->final_stop;
    enum exit_cause cause = EXIT_OTHER;
    if ((autorestart || needs_proof) && find_exit_cause(instance, arena, &cause, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (cause == EXIT_FINAL_STOP) {
        return record_final_stop(instance, err);
    }
    const bool by_itself = cause == EXIT_BY_ITSELF;
    if (by_itself && autorestart) {
        if (count_restart(instance->id)) {
            *restart = (struct start_condition){
                .member = instance->member, .created_ns = instance->created_ns, .used_ns = instance->used_ns};
            return STATUS_OK;
        }
        log_warn("instance.autorestart", "instance=%s project=%s error=\"exited %d times within a minute: giving up\"",
                 instance->name, instance->project, RESTARTS_MAX + 1);
    }
    if (needs_proof && !by_itself) {
        return STATUS_OK;
    }
    log_info("instance.halted", "instance=%s project=%s", instance->name, instance->project);
    if (instance_record_stop(NULL, instance, instance->ephemeral, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_event("instance-shutdown", instance, NULL, NULL);
    return instance->ephemeral ? instance_remove_ephemeral(NULL, instance, spec, err) : STATUS_OK;
}

/* With the instance locked. */
static int examine_instance(const struct report *report, struct arena *arena, struct start_condition *restart,
                            struct error *err)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    ProtobufCMessage *answer = NULL;
    if (instance_find(report->project, report->name, arena, &instance, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* An instance that stopped on an evacuated member must run again later. A member that returns reports its exits
     * again. */
    if (instance->id != report->id || instance->phase != PHASE_CREATED || instance->member_state == MEMBER_EVACUATED ||
        !str_eq(settings_get(&instance->own.config, POWER_KEY), "RUNNING") ||
        !member_online(the_daemon, instance->member) || attach_member_stopping(instance->member)) {
        return STATUS_OK;
    }
    if (agent_call(the_daemon, instance->member, "GetInstanceState", &spec->base, &answer, arena,
                   INSTANCE_STATE_WAIT_MS, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Covey__V1__InstanceState *state = (const void *)answer;
    if (state->status_code != CODE_STOPPED) {
        return state->pid > 0 ? instance_check_ready(instance, state->pid, err) : STATUS_OK;
    }
    /* The report of an early exit may have arrived before the start noted the instance as running. */
    instance_status_note(the_daemon, instance->member, instance->project, instance->name, CODE_STOPPED);
    return handle_exit(report, instance, spec, arena, restart, err);
}

/* Returns false if the report has to wait. */
static bool handle_report(struct report *report)
{
    const bool was_idle = report->seen_idle;
    if (report->id == 0) {
        return true;
    }
    report->seen_idle = !instance_busy(report->id);
    report->seen_busy = report->seen_busy || !report->seen_idle;
    if (!report->seen_idle || !report->has_run) {
        return was_idle && report->seen_idle; /* a start may have ended after the row was read */
    }
    struct arena arena;
    struct error err = ERROR_INIT;
    struct start_condition restart = {0};
    if (instance_enter(report->id, HALTED_ACTION, false, &err) != STATUS_OK) {
        return false;
    }
    arena_init(&arena);
    int status = examine_instance(report, &arena, &restart, &err);
    instance_leave(report->id);
    if (status == STATUS_OK && restart.member != 0) {
        status = request_start(report, &restart, &arena, &err);
    }
    arena_clear(&arena);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        log_info("instance.halted", "instance=%s project=%s error=\"%s\"", report->name, report->project, err.text);
    }
    return status == STATUS_OK || status == STATUS_NOT_FOUND;
}

/* ---- rounds; halted.lock is held ---- */

static void take_reports(void)
{
    struct arena arena;
    struct attach_halted *list = NULL;
    arena_init(&arena);
    const size_t count = attach_take_halted(&list, &arena);
    for (size_t i = 0; i < count; i++) {
        const char *key = arena_printf(&arena, "%s/%s", list[i].project, list[i].name);
        struct report *report = NULL;
        HASH_FIND_STR(halted.reports, key, report);
        if (report == NULL) {
            report = xcalloc(1, sizeof *report);
            *report = (struct report){
                .key = xstrdup(key), .project = xstrdup(list[i].project), .name = xstrdup(list[i].name)};
            HASH_ADD_KEYPTR(hh, halted.reports, report->key, strlen(report->key), report);
        }
        report->seen_idle = false;
        report->final_stop = list[i].final_stop;
    }
    arena_clear(&arena);
}

static int read_rows(struct sql *sql, void *ud, struct error *err)
{
    for (struct report *report = halted.reports; report != NULL; report = report->hh.next) {
        struct sql_stmt *s =
            sql_query(sql,
                      "SELECT i.id, EXISTS (SELECT 1 FROM instances_config c WHERE c.instance_id = i.id"
                      " AND c.key = 'volatile.last_state.power' AND c.value = 'RUNNING')"
                      " FROM projects p JOIN instances i ON i.project_id = p.id"
                      " WHERE p.name = ?1 AND i.name = ?2",
                      "ss", report->project, report->name);
        const bool found = sql_next(s);
        report->id = found ? sql_int(s, 0) : 0;
        report->has_run = found && sql_int(s, 1) != 0;
        if (sql_done(s, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Returns whether reports are left. */
static bool run_round(void)
{
    struct error err = ERROR_INIT;
    struct report *report = NULL, *next = NULL;
    const bool leads = daemon_leads(the_daemon);
    take_reports();
    forget_old_restarts();
    if (leads && halted.reports != NULL &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_rows, NULL, NULL, &err) != STATUS_OK) {
        log_info("instance.halted", "error=\"%s\"", err.text);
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

static void *reports_main(void *ud)
{
    int64_t until_ms = 0;
    bool waiting = false;
    do {
        if (atomic_exchange(&halted.has_news, false)) {
            until_ms = time_mono_ms() + INSTANCE_SWEEP_MS;
        }
        pthread_mutex_lock(&halted.lock);
        waiting = run_round() && time_mono_ms() < until_ms;
        pthread_mutex_unlock(&halted.lock);
    } while ((waiting || atomic_load(&halted.has_news)) && background_pause(RETRY_MS));
    atomic_store(&halted.thread_runs, false); /* the sweep takes a report that arrives just now */
    return NULL;
}

static void on_report(void)
{
    atomic_store(&halted.has_news, true);
    if (background_pause(0) && !atomic_exchange(&halted.thread_runs, true) &&
        background_start("halted", reports_main, NULL) != 0) {
        atomic_store(&halted.thread_runs, false);
    }
}

void instances_watch_halted(void)
{
    attach_on_halt(on_report);
}
