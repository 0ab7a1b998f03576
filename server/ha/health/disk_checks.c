/* See disk_checks.h. */
#include "disk_checks.h"

#include "disk_faults.h"
#include "scrubs.h"
#include "server/agent/system/conditions.h"
#include "server/core/base/background_task.h"
#include "server/core/scheduler/scheduler.h"

enum { ROUND_MS = 60 * 1000 };

struct round {
    struct disk_survey survey;
    struct findings findings;
};

static int read_findings(struct sql *sql, void *ud, struct error *err)
{
    struct round *round = ud;
    round->findings.count = 0;
    for (size_t i = 0; i < round->survey.count; i++) {
        if (disk_faults_find(sql, &round->survey.members[i], &round->findings, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The job and the task can overlap, and the round that began last counts. */
static int check_disks(struct round *round, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static int64_t newest_ms;
    const int64_t begun_ms = time_mono_ms();
    if (disk_survey_take(&round->survey, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LOCAL, read_findings, round, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    pthread_mutex_lock(&lock);
    if (begun_ms >= newest_ms && daemon_leads(the_daemon)) {
        newest_ms = begun_ms;
        conditions_replace(WARNING_DISK_FAULT, true, round->findings.list, round->findings.count);
        conditions_replace(WARNING_POOL_DAMAGED, true, round->findings.list, round->findings.count);
    }
    pthread_mutex_unlock(&lock);
    return STATUS_OK;
}

static void run_job(void)
{
    struct arena arena;
    struct round round = {.survey = {.arena = &arena}, .findings = {.arena = &arena}};
    struct error err = ERROR_INIT;
    arena_init(&arena);
    if (check_disks(&round, &err) != STATUS_OK || scrubs_start_due(&round.survey, &err) != STATUS_OK) {
        scheduler_fail(&err);
    }
    arena_clear(&arena);
}

static int64_t run_task(void *ud)
{
    struct arena arena;
    struct round round = {.survey = {.arena = &arena, .fresh = true}, .findings = {.arena = &arena}};
    struct error err = ERROR_INIT;
    arena_init(&arena);
    if (daemon_leads(the_daemon) && check_disks(&round, &err) != STATUS_OK) {
        log_info("health.checks", "error=\"%s\"", err.text); /* the next round repeats it */
    }
    arena_clear(&arena);
    return BACKGROUND_DONE;
}

static struct background_task task = {.name = "disk-health", .run = run_task};

void disk_checks_request(void)
{
    (void)background_task_request(&task); /* the next round checks anyway */
}

void disk_checks_await(int64_t deadline_ms)
{
    background_tasks_wait(task.name, deadline_ms - time_mono_ms(), ERROR_IGNORED);
}

void disk_checks_register(void)
{
    static const struct scheduler_job job = {.name = "disks", .interval_ms = ROUND_MS, .run = run_job, .settles = true};
    scheduler_add(&job);
}
