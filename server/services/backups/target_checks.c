/* See target_checks.h. */
#include "target_checks.h"

#include "server/cluster/members.h"
#include "server/core/base/background_task.h"
#include "server/core/scheduler/scheduler.h"
#include "server/services/backups/watch/watch.h"
#include "target.h"

#include <stdatomic.h>
#include <stdlib.h>

enum {
    ROUND_MS = 60 * 1000,
    OBSERVATION_GAP_MS = 2000, /* between the checks that other requests cause */
};

struct fault {
    char *target, *text;
    uint64_t member, term;
    bool needs_test; /* the target can be listed, so only a write shows whether the fault has ended */
    struct fault *next;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the list */
static struct fault *faults;
static atomic_bool is_doubted;   /* a request has contradicted the list */
static atomic_bool includes_all; /* the next pass also tries the buckets that have no fault */

/* ---- the list ---- */

/* Also forgets the faults of earlier terms. The caller holds the lock. */
static void forget(const char *target, uint64_t term)
{
    for (struct fault **at = &faults; *at != NULL;) {
        struct fault *one = *at;
        if (one->term == term && !str_eq(one->target, target)) {
            at = &one->next;
            continue;
        }
        *at = one->next;
        free(one->target);
        free(one->text);
        free(one);
    }
}

static char *describe(const struct member_probe *member, const char *problem)
{
    return str_empty(member->name) ? xstrdup(problem) : xasprintf("%s (on %s)", problem, member->name);
}

static bool needs_restic(const char *target)
{
    struct arena arena;
    arena_init(&arena);
    const struct settings keys = bucket_settings(target, &arena);
    const bool needs = str_eq(settings_get(&keys, "format"), "restic");
    arena_clear(&arena);
    return needs;
}

/* Returns whether the target has or had a fault. A member that has not answered has none: its absence is a condition
 * of its own. */
static bool replace(const char *target, const struct target_probe *probe, bool is_test)
{
    const uint64_t term = daemon_term(the_daemon);
    const bool is_restic = needs_restic(target);
    bool matters = false;
    pthread_mutex_lock(&lock);
    for (const struct fault *one = faults; one != NULL; one = one->next) {
        matters = matters || str_eq(one->target, target);
    }
    forget(target, term);
    for (const struct member_probe *member = probe->members; member < probe->members + probe->count; member++) {
        const bool can_reach = str_empty(member->result->problem);
        /* A trial backup that has failed does not count, because no later check repeats it. */
        const bool lacks_restic = is_restic && str_empty(member->result->restic_version);
        const char *problem = can_reach && lacks_restic ? member->result->restic_problem : member->result->problem;
        if (!member->is_silent && !str_empty(problem)) {
            struct fault *one = xmalloc(sizeof *one);
            *one = (struct fault){xstrdup(target), describe(member, problem), member->id, term, is_test && !can_reach,
                                  faults};
            faults = one;
            matters = true;
        }
    }
    pthread_mutex_unlock(&lock);
    return matters;
}

const char *target_checks_fault(const char *target, uint64_t member, struct arena *arena)
{
    const uint64_t term = daemon_term(the_daemon), leader = daemon_id(the_daemon);
    const char *text = NULL;
    pthread_mutex_lock(&lock);
    for (const struct fault *one = faults; one != NULL; one = one->next) {
        if (one->term == term && str_eq(one->target, target) &&
            (one->member == leader || (one->member == member && text == NULL))) {
            text = arena_strdup(arena, one->text);
        }
    }
    pthread_mutex_unlock(&lock);
    return text;
}

struct standing {
    bool has_fault, needs_test;
};

static struct standing standing_of(const char *target)
{
    struct standing standing = {0};
    pthread_mutex_lock(&lock);
    for (const struct fault *one = faults; one != NULL; one = one->next) {
        if (str_eq(one->target, target)) {
            standing.has_fault = true;
            standing.needs_test = standing.needs_test || one->needs_test;
        }
    }
    pthread_mutex_unlock(&lock);
    return standing;
}

/* ---- checking ---- */

struct pass {
    const char **targets;
    bool includes_all;
    atomic_bool needs_round;
};

static void check_target(void *ud, size_t index, struct arena *arena)
{
    struct pass *pass = ud;
    const char *target = pass->targets[index];
    const struct standing standing = standing_of(target);
    const struct settings keys = bucket_settings(target, arena);
    struct target_probe probe = {0};
    struct bucket bucket;
    uint64_t *senders = NULL;
    const size_t count = watch_senders(target, arena, &senders);
    /* The watch reports settings that are not valid. */
    if (count > 0 && bucket_of_settings(target, &keys, arena, &bucket, ERROR_IGNORED) == STATUS_OK) {
        bucket.is_unobserved = true;
        if (standing.needs_test) {
            probe = target_probe_members(&bucket, &keys, false, arena);
        } else if (pass->includes_all || standing.has_fault || *bucket.directory != '\0') {
            probe = target_probe_reading(&bucket, &keys, senders, count, arena);
        }
    }
    /* A test that was taken meanwhile says more than a list. */
    if (standing.needs_test == standing_of(target).needs_test && replace(target, &probe, standing.needs_test)) {
        atomic_store(&pass->needs_round, true);
    }
}

static int64_t run_pass(void *ud)
{
    struct arena arena;
    struct pass pass = {.includes_all = atomic_exchange(&includes_all, false)};
    arena_init(&arena);
    const size_t count = daemon_leads(the_daemon) ? bucket_target_names(&arena, &pass.targets) : 0;
    members_each(count, check_target, &pass);
    if (count > 0 && (pass.includes_all || atomic_load(&pass.needs_round))) {
        watch_run_round();
    }
    arena_clear(&arena);
    return BACKGROUND_DONE;
}

static struct background_task task = {.name = "target-checks", .run = run_pass};

void target_checks_request(void)
{
    atomic_store(&includes_all, true);
    (void)background_task_request(&task); /* the next round checks anyway */
}

void target_checks_await(int64_t deadline_ms)
{
    background_tasks_wait(task.name, deadline_ms - time_mono_ms(), ERROR_IGNORED); /* the known conditions remain */
}

/* ---- what others have seen ---- */

void target_checks_observe(const char *target, int status)
{
    if (*target == '\0' || status == STATUS_NOT_FOUND || status == STATUS_UNKNOWN || !daemon_leads(the_daemon)) {
        return; /* a missing object, or a request that was interrupted, says nothing about the target */
    }
    struct arena arena;
    arena_init(&arena);
    const bool is_faulty = target_checks_fault(target, 0, &arena) != NULL ||
                           inventory_state_of(&(struct stored_object){.target = target}, &arena).unlisted != NULL;
    if (is_faulty == (status == STATUS_OK)) {
        atomic_store(&is_doubted, true);
    }
    arena_clear(&arena);
}

void target_checks_take_test(const char *target, const struct target_probe *probe)
{
    if (replace(target, probe, true)) {
        inventory_note_change();
    }
}

static bool is_job_due(int64_t elapsed_ms)
{
    if (elapsed_ms < OBSERVATION_GAP_MS || !atomic_exchange(&is_doubted, false)) {
        return false;
    }
    atomic_store(&includes_all, true);
    return true;
}

static void run_job(void)
{
    (void)background_task_request(&task); /* likewise */
}

void target_checks_register(void)
{
    static const struct scheduler_job job = {
        .name = "backups.targets", .interval_ms = ROUND_MS, .is_due = is_job_due, .run = run_job, .settles = true};
    scheduler_add(&job);
}
