/* See checks.h. */
#include "checks.h"

#include "automatic_start.h"
#include "due_start.h"
#include "power.h"
#include "restart_delay.h"
#include "server/agent/devices/device_check.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/cluster/status_changes.h"
#include "server/core/warnings/warnings.h"
#include "server/model/advice.h"
#include "server/services/instances/instance.h"
#include "server/services/instances/policy/start_protection.h"
#include "server/services/instances/read/missing_volume.h"
#include <pthread.h>
#include <stdlib.h>

enum {
    DEVICE_CHECK_MS = 5000,
    UNEXPLAINED_MS = 4000, /* an exit may be handled, or a start requested, in this time */
};

/* An instance that is not at rest and does not run, or that may be in a restart loop. */
struct mismatch {
    int64_t id;
    uint64_t member;
    const char *project, *name;
    struct power power;
    int64_t code;
    int64_t since_ms;
};

struct round {
    struct arena arena;
    struct mismatch *list; /* sorted by ID */
    size_t count;
    bool is_incomplete; /* a member was not in service */
    bool is_early;      /* a member that is online has not reported yet, or a mismatch is too recent to count */
};

static struct {
    pthread_mutex_t lock; /* held for a whole check */
    struct round *last;   /* or NULL */
} checks = {.lock = PTHREAD_MUTEX_INITIALIZER};

static int by_id(const void *a, const void *b)
{
    const int64_t x = ((const struct mismatch *)a)->id, y = ((const struct mismatch *)b)->id;
    return (x > y) - (x < y);
}

/* Reads every instance that is not at rest. A member's restore starts its instances one after another. */
static int read_active(struct sql *sql, void *ud, struct error *err)
{
    struct round *round = ud;
    round->count = 0;
    round->list = NULL;
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT i.id, i.node_id, p.name, i.name, i.power FROM instances i INDEXED BY instances_power"
                  " JOIN projects p ON p.id = i.project_id WHERE i.power NOT IN ('off', 'stopped') AND i.phase = ?1"
                  " AND i.node_id IN (SELECT id FROM nodes WHERE state = ?2)"
                  " AND i.node_id NOT IN (SELECT node_id FROM operations WHERE type = ?3 AND status = ?4 AND node_id "
                  "IS NOT NULL)",
                  "iiii", (int64_t)PHASE_CREATED, (int64_t)MEMBER_CREATED, (int64_t)KIND_RESTORE, (int64_t)OP_RUNNING);
    while (sql_next(s)) {
        round->list = arena_grow(&round->arena, round->list, round->count, sizeof *round->list);
        round->list[round->count++] = (struct mismatch){.id = sql_int(s, 0),
                                                        .member = (uint64_t)sql_int(s, 1),
                                                        .project = arena_strdup(&round->arena, sql_text(s, 2)),
                                                        .name = arena_strdup(&round->arena, sql_text(s, 3)),
                                                        .power.state = power_state_parse(sql_text(s, 4))};
    }
    return sql_done(s, err);
}

/* Outside the transaction, because a status may have to wait for a member's first report. */
static void keep_mismatches(struct round *round)
{
    size_t kept = 0;
    for (size_t i = 0; i < round->count; i++) {
        struct mismatch one = round->list[i];
        if (!attach_member_ready(one.member) || attach_member_stopping(one.member)) {
            round->is_incomplete = true;
            round->is_early = round->is_early || member_online(the_daemon, one.member);
            continue;
        }
        one.code = instance_status(the_daemon, one.member, one.project, one.name, NULL);
        if (!code_alive(one.code) ||
            (power_should_run(one.power.state) && restart_delay_loops(one.id, NULL, time_mono_ms()))) {
            round->list[kept++] = one;
        }
    }
    round->count = kept;
    if (kept > 1) {
        qsort(round->list, kept, sizeof *round->list, by_id);
    }
}

/* The time since which the instance has been like this. */
static int64_t find_since(const struct mismatch *one)
{
    const struct round *last = checks.last;
    const struct mismatch *before =
        last != NULL && last->count > 0 ? bsearch(one, last->list, last->count, sizeof *one, by_id) : NULL;
    const bool is_same = before != NULL && before->power.generation == one->power.generation &&
                         code_alive(before->code) == code_alive(one->code);
    return is_same ? before->since_ms : time_mono_ms();
}

static const char *find_cause(const struct instance *instance, const struct mismatch *one, bool is_due,
                              struct arena *arena)
{
    if (!str_empty(one->power.error)) {
        return arena_printf(arena, "The instance should run, but is down. Cause: %s", one->power.error);
    }
    AUTO(job_end) struct job *job = job_try(JOB_INSPECT, one->id);
    if (job == NULL || time_mono_ms() - one->since_ms < UNEXPLAINED_MS) {
        return NULL;
    }
    if (one->code == CODE_ERROR) {
        return "The instance should run, but its monitor process, which covey starts with each instance, does not "
               "answer";
    }
    if (start_protection_is_on(&instance->expanded.config)) {
        return "The instance was running, but " START_PROTECTION_KEY " keeps it from being started again";
    }
    return is_due || config_flag(&instance->expanded.config, "boot.autostart", true) != 0
               ? "The instance should run, but has not been started again. It was stopped by a restart of its host, by "
                 "a lost connection to the cluster, or by an operation such as a move"
               : NULL;
}

struct findings_of_round {
    struct round *round;
    struct condition *list;
    size_t count;
};

static void add_finding(struct findings_of_round *findings, const struct instance *instance, const char *cause,
                        Advice *advice)
{
    findings->list = arena_grow(&findings->round->arena, findings->list, findings->count, sizeof *findings->list);
    findings->list[findings->count++] = (struct condition){.kind = WARNING_INSTANCE_NOT_RUNNING,
                                                           .object = CONDITION_INSTANCE,
                                                           .project = instance->project,
                                                           .name = instance->name,
                                                           .member = instance->member,
                                                           .cause = cause,
                                                           .advice = advice};
}

static void report_waiting_start(struct findings_of_round *findings, const struct instance *instance)
{
    struct arena *arena = &findings->round->arena;
    const char *obstacle = automatic_start_obstacle(instance, arena);
    if (obstacle != NULL) {
        add_finding(findings, instance, arena_printf(arena, "Its automatic start is waiting: %s", obstacle),
                    advise(arena, "It starts when the other operation has ended; see %p.",
                           ACTION(arena, OPERATION_LIST, .project = instance->project)));
    }
}

static int examine(struct sql *sql, struct findings_of_round *findings, struct mismatch *one, struct error *err)
{
    struct arena *arena = &findings->round->arena;
    struct instance *instance = NULL;
    int64_t warnings = 0;
    bool is_due = false;
    const int status = instance_load_id(sql, one->id, arena, &instance, err);
    if (status != STATUS_OK) {
        return status;
    }
    one->power = instance->power;
    one->since_ms = one->power.pending ? time_mono_ms() : find_since(one);
    findings->round->is_early |= !one->power.pending && time_mono_ms() - one->since_ms < UNEXPLAINED_MS;
    const char *project = instance->project, *name = instance->name;
    if (power_should_run(one->power.state) && restart_delay_loops(one->id, &instance->used_ns, time_mono_ms())) {
        add_finding(findings, instance, "Its program keeps exiting soon after boot.autorestart has started it",
                    advise(arena, "Look for the cause with %p.",
                           ACTION(arena, CONSOLE, .project = project, .instance = name, .flags = "show-log")));
        return STATUS_OK;
    }
    if (code_alive(one->code) || !(power_should_run(one->power.state) || one->power.state == POWER_FAILED)) {
        return STATUS_OK;
    }
    if (one->power.pending) {
        report_waiting_start(findings, instance);
        return STATUS_OK;
    }
    /* A failed autostart has LXD's warning, which the doctor shows too. */
    if (sql_get_int(sql, &warnings, err,
                    "SELECT count(*) FROM warnings WHERE type_code = ?1 AND entity = ?2 AND status <> ?3", "isi",
                    (int64_t)WARNING_AUTOSTART, instance_url(arena, "instances", instance->project, instance->name),
                    (int64_t)WARNING_RESOLVED) != STATUS_OK ||
        due_start_exists(sql, one->id, &is_due, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *cause = warnings == 0 ? find_cause(instance, one, is_due, arena) : NULL;
    if (cause == NULL) {
        return STATUS_OK;
    }
    Advice *first = PLAIN_ADVICE("Remove the cause, and run"), *for_volume = NULL;
    if (missing_volume_advise(sql, instance, arena, &for_volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (one->code == CODE_ERROR) {
        first = advise(arena, "Run %p, and then",
                       ACTION(arena, STOP, .project = project, .instance = name, .flags = "force"));
    } else if (for_volume != NULL) {
        first = advise(arena, "A volume is missing, so %p. Then run", for_volume);
    } else if (!instance_ends_with_stop(instance)) {
        first = advise(arena, "If it is to stay stopped, run %p. Otherwise look for the cause with %p, and run",
                       ACTION(arena, STOP, .project = project, .instance = name),
                       ACTION(arena, LOGS, .project = project, .instance = name));
    }
    add_finding(findings, instance, cause,
                advise(arena, "%p %p.", first, ACTION(arena, START, .project = project, .instance = name)));
    return STATUS_OK;
}

static int read_findings(struct sql *sql, void *ud, struct error *err)
{
    struct findings_of_round *findings = ud;
    findings->list = NULL;
    findings->count = 0;
    for (size_t i = 0; i < findings->round->count; i++) {
        struct error why = ERROR_INIT;
        const int status = examine(sql, findings, &findings->round->list[i], &why);
        if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
            *err = why;
            return status;
        }
    }
    return STATUS_OK;
}

static int run_round(struct round *round, struct error *err)
{
    struct findings_of_round findings = {.round = round};
    if (daemon_read(the_daemon, DB_LOCAL, read_active, round, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    keep_mismatches(round);
    if (round->count > 0 && daemon_read(the_daemon, DB_LOCAL, read_findings, &findings, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    conditions_replace_so_far(WARNING_INSTANCE_NOT_RUNNING, findings.list, findings.count, !round->is_early);
    return STATUS_OK;
}

int instances_check_power(struct error *err)
{
    struct round *round = xcalloc(1, sizeof *round);
    arena_init(&round->arena);
    pthread_mutex_lock(&checks.lock);
    const int status = run_round(round, err);
    struct round *unused = round;
    if (status == STATUS_OK) {
        unused = checks.last;
        checks.last = round;
    }
    pthread_mutex_unlock(&checks.lock);
    if (unused != NULL) {
        arena_clear(&unused->arena);
        free(unused);
    }
    return status;
}

static int read_nothing(struct sql *sql, void *ud, struct error *err)
{
    return STATUS_OK;
}

int instances_check_power_if_changed(struct error *err)
{
    static uint64_t checked_revision, checked_changes; /* only the sweep's thread uses these */
    const uint64_t changes = attach_status_changes();
    uint64_t revision = 0;
    if (daemon_read(the_daemon, DB_LOCAL, read_nothing, NULL, &revision, err) != STATUS_OK) {
        return (int)err->code;
    }
    pthread_mutex_lock(&checks.lock);
    const bool was_clean = checks.last != NULL && checks.last->count == 0 && !checks.last->is_incomplete;
    pthread_mutex_unlock(&checks.lock);
    if (was_clean && revision == checked_revision && changes == checked_changes) {
        return STATUS_OK;
    }
    if (instances_check_power(err) != STATUS_OK) {
        return (int)err->code;
    }
    checked_revision = revision;
    checked_changes = changes;
    return STATUS_OK;
}

static void *devices_main(void *ud)
{
    while (background_pause(DEVICE_CHECK_MS)) {
        host_check_devices(the_daemon->host);
    }
    return NULL;
}

void instances_watch_devices(void)
{
    background_start("devices", devices_main, NULL); /* logs a failure */
}
