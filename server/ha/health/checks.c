/* Decides when the checks run, and turns their findings into conditions. The checks that only read the database follow
 * its changes. The others run every minute, and all run when the doctor asks. */
#include "health.h"

#include "disk_checks.h"
#include "firewall_check.h"
#include "job_checks.h"
#include "loopback_check.h"
#include "option_checks.h"
#include "server/agent/devices/device_check.h"
#include "server/agent/devices/outdated_start.h"
#include "server/agent/network/ovn/ovn_voters.h"
#include "server/agent/runtimes.h"
#include "server/agent/system/conditions.h"
#include "server/core/base/table_watch.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/warnings/publish.h"
#include "server/ha/replicas/replicas.h"
#include "server/services/backups/target_checks.h"
#include "server/services/instances/run/checks.h"
#include "space_checks.h"
#include "subnet_check.h"

#include <stdatomic.h>

enum {
    ROUND_MS = 60 * 1000,
    PROBE_ROUNDS = 60,   /* the kernel probes start programs and create namespaces, so they run once an hour */
    DISKS_MS = 7000,     /* for which the doctor waits for the check of the disks */
    TARGETS_MS = 4000,   /* likewise for the backup targets */
    STATE_GAP_MS = 2000, /* between two checks of the database */
};

/* Each group of checks runs on one thread at a time, so that an older result never replaces a newer one. */
static pthread_mutex_t own_lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_mutex_t state_lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_mutex_t cluster_lock = PTHREAD_MUTEX_INITIALIZER;

static atomic_bool state_is_due;

void findings_add(struct findings *findings, struct condition condition)
{
    findings->list = arena_grow(findings->arena, findings->list, findings->count, sizeof condition);
    findings->list[findings->count++] = condition;
}

/* `kinds` ends with 0. */
static void replace_kinds(const struct findings *findings, bool by_leader, const enum warning_kind *kinds)
{
    for (; *kinds != 0; kinds++) {
        conditions_replace(*kinds, by_leader, findings->list, findings->count);
    }
}

static void check_own(bool probe)
{
    static const enum warning_kind kinds[] = {WARNING_PROGRAM,
                                              WARNING_KERNEL,
                                              WARNING_ID_RANGE,
                                              WARNING_DISK_FULL,
                                              WARNING_CERTIFICATE,
                                              WARNING_LOOP_FILE,
                                              0};
    struct arena arena;
    struct findings findings = {.arena = &arena};
    arena_init(&arena);
    pthread_mutex_lock(&own_lock);
    check_host(&findings, probe);
    check_loop_files(&findings);
    runtimes_virtualization()->check_guests(the_daemon->host);
    check_certificates(&findings, false);
    replace_kinds(&findings, false, kinds);
    check_firewalls(&arena);
    check_loopback(&arena);
    check_subnets(&arena);
    ovn_voters_check(&arena);
    host_check_starts(the_daemon->host);
    pthread_mutex_unlock(&own_lock);
    arena_clear(&arena);
}

static int read_state(struct sql *sql, void *ud, struct error *err)
{
    return check_members(sql, ud, err) == STATUS_OK && check_machines(sql, ud, err) == STATUS_OK &&
                   check_pending_options(sql, ud, err) == STATUS_OK && check_schedules(sql, ud, err) == STATUS_OK &&
                   check_lost_copies(sql, ud, err) == STATUS_OK
               ? check_errored(sql, ud, err)
               : (int)err->code;
}

/* Every join and every restart passes through states without a reserve or with mixed versions. Unless the doctor asks,
 * such a state becomes a condition only when it has lasted for a round. The caller holds state_lock. */
static void check_roles(bool asked, struct arena *arena)
{
    static const enum warning_kind kinds[] = {WARNING_VERSION, WARNING_QUORUM, 0};
    static int64_t report_ms = INT64_MAX;
    const int64_t now_ms = time_mono_ms();
    struct findings findings = {.arena = arena};
    check_voters(&findings);
    if (findings.count == 0) {
        report_ms = INT64_MAX;
    } else if (asked || report_ms == INT64_MAX) {
        report_ms = asked ? now_ms : now_ms + ROUND_MS;
    }
    if (findings.count == 0 || now_ms >= report_ms) {
        replace_kinds(&findings, true, kinds);
    }
}

static int check_state(bool asked, struct error *err)
{
    static const enum warning_kind kinds[] = {
        WARNING_AWAITS_RESTORE,       WARNING_INSTANCE_STRANDED, WARNING_POOL_ERRORED,
        WARNING_NETWORK_ERRORED,      WARNING_MACHINES,          WARNING_PENDING_OPTION,
        WARNING_SCHEDULE_NEVER_FIRES, WARNING_LOST_COPY,         0};
    struct arena arena;
    struct findings findings = {.arena = &arena};
    arena_init(&arena);
    pthread_mutex_lock(&state_lock);
    const int status = daemon_read(the_daemon, DB_LOCAL, read_state, &findings, NULL, err);
    if (status == STATUS_OK) {
        replace_kinds(&findings, true, kinds);
    }
    if (status != STATUS_OK || findings.unsettled) {
        atomic_store(&state_is_due, true);
    }
    check_roles(asked, &arena);
    pthread_mutex_unlock(&state_lock);
    arena_clear(&arena);
    return status;
}

/* Two checks find these, and the one that began last counts. */
static void replace_pool_kinds(const struct findings *findings, int64_t begun_ms)
{
    static const enum warning_kind kinds[] = {WARNING_POOL_FULL, WARNING_POOL_FILLING, WARNING_POOL_UNAVAILABLE, 0};
    static int64_t newest_ms; /* protected by state_lock */
    pthread_mutex_lock(&state_lock);
    if (begun_ms >= newest_ms && daemon_leads(the_daemon)) {
        newest_ms = begun_ms;
        replace_kinds(findings, true, kinds);
    }
    pthread_mutex_unlock(&state_lock);
}

int checks_run_pools(struct error *err)
{
    const int64_t begun_ms = time_mono_ms();
    struct arena arena;
    struct findings findings = {.arena = &arena};
    struct survey survey;
    arena_init(&arena);
    const int status = survey_take_pools(&survey, POOL_ANSWER_MS, &arena, err);
    if (status == STATUS_OK) {
        check_surveyed_pools(&findings, &survey);
        replace_pool_kinds(&findings, begun_ms);
    }
    arena_clear(&arena);
    return status;
}

static int check_cluster(struct error *err)
{
    static const enum warning_kind kinds[] = {WARNING_REPLICA_STALE, WARNING_REPLICAS_IMPOSSIBLE, WARNING_CERTIFICATE,
                                              0};
    struct arena arena;
    struct findings findings = {.arena = &arena};
    arena_init(&arena);
    pthread_mutex_lock(&cluster_lock);
    const int64_t begun_ms = time_mono_ms();
    const int status = check_pools_and_replicas(&findings, err);
    if (status == STATUS_OK) {
        replace_pool_kinds(&findings, begun_ms);
        check_certificates(&findings, true);
        replace_kinds(&findings, true, kinds);
    }
    pthread_mutex_unlock(&cluster_lock);
    arena_clear(&arena);
    return status;
}

int checks_run_probes(struct error *err)
{
    static const enum warning_kind kinds[] = {WARNING_POOL_UNWRITABLE, WARNING_VOLUME_FULL, WARNING_FORWARDING,
                                              WARNING_SIZE_IGNORED, 0};
    /* A silent member delays each round, so rounds overlap instead of queuing, and the one that began last counts. */
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static int64_t newest_ms;
    const int64_t begun_ms = time_mono_ms();
    struct arena arena;
    struct findings findings = {.arena = &arena};
    arena_init(&arena);
    int status = resolve_ended_schedules(&arena, err);
    if (status == STATUS_OK) {
        status = check_by_probes(&findings, err);
    }
    pthread_mutex_lock(&lock);
    if (status == STATUS_OK && begun_ms >= newest_ms && daemon_leads(the_daemon)) {
        newest_ms = begun_ms;
        replace_kinds(&findings, true, kinds);
    }
    pthread_mutex_unlock(&lock);
    arena_clear(&arena);
    return status;
}

static int run_round(bool leads, bool asked, bool probe, struct error *err)
{
    check_own(probe);
    if (leads && (check_state(asked, err) != STATUS_OK || check_cluster(err) != STATUS_OK ||
                  checks_run_probes(err) != STATUS_OK)) {
        return (int)err->code;
    }
    return STATUS_OK;
}

int checks_run(bool leads, struct error *err)
{
    const int64_t begun_ms = time_mono_ms();
    if (leads) {
        check_ceph_request();
        disk_checks_request();
        target_checks_request();
    }
    conditions_publish(); /* restores the warnings of current conditions that were deleted */
    host_check_devices(the_daemon->host);
    if (leads &&
        (instances_check_power(err) != STATUS_OK || replicas_check(err) != STATUS_OK || check_jobs(err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (run_round(leads, true, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (leads) {
        target_checks_await(begun_ms + TARGETS_MS);
        disk_checks_await(begun_ms + DISKS_MS);
    }
    return leads ? check_ceph_await(begun_ms, err) : STATUS_OK;
}

static void *rounds_main(void *ud)
{
    for (unsigned round = 1; background_pause(ROUND_MS); round++) {
        struct error err = ERROR_INIT;
        const bool leads = daemon_leads(the_daemon);
        if (leads) {
            check_ceph_request();
        }
        if (run_round(leads, false, round % PROBE_ROUNDS == 0, &err) != STATUS_OK) {
            log_info("health.checks", "error=\"%s\"", err.text);
        }
        if (conditions_exist()) {
            conditions_publish(); /* likewise */
        }
    }
    return NULL;
}

void checks_start(void)
{
    conditions_publish_start();
    background_start("health", rounds_main, NULL); /* logs a failure */
}

void checks_repeat_state(void)
{
    atomic_store(&state_is_due, true);
}

static bool state_job_is_due(int64_t elapsed_ms)
{
    return elapsed_ms >= STATE_GAP_MS && atomic_exchange(&state_is_due, false);
}

static void run_state_job(void)
{
    struct error err = ERROR_INIT;
    if (check_state(false, &err) != STATUS_OK) {
        scheduler_fail(&err);
    }
}

void checks_register(void)
{
    static const char *const tables[] = {"nodes", "storage_pools", "networks", NULL};
    static const struct table_watch watch = {.tables = tables, .changed = checks_repeat_state};
    static const struct scheduler_job job = {
        .name = "health.state", .is_due = state_job_is_due, .run = run_state_job, .settles = true};
    table_watch_add(&watch);
    scheduler_add(&job);
    job_checks_register();
    pool_recheck_register();
}
