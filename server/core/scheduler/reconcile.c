/* See reconcile.h. A task is what one step owes to one object. A lane has the tasks of one step and member, and its
 * workers are background tasks, so a lane without work has no thread. */
#include "reconcile.h"

#include "proto/core/speedup.h"
#include "scheduler.h"
#include "server/core/base/background_task.h"
#include "server/core/base/daemon.h"
#include <inttypes.h>
#include <pthread.h>
#include <uthash.h>
#include <utlist.h>

enum {
    STEPS_MAX = 16,
    BUSY_PAUSE_MS = 250, /* between the attempts for a busy instance, until two sweeps have passed */
    FAILURE_AGE_PER_PAUSE = 4,
};

enum task_phase {
    TASK_PARKED, /* a sweep makes it ready once `due_ms` has passed */
    TASK_TIMED,  /* it is ready at `due_ms` */
    TASK_READY,
    TASK_RUNNING,
};

struct waiter {
    struct task *task; /* NULL once it has its result */
    bool has_pass;     /* the running pass began after the waiter's arrival */
    struct error *result;
    size_t *left; /* the waiters of the same call that have no result yet */
    struct waiter *next;
};

struct task {
    struct task_key {
        const struct reconcile_step *step;
        int64_t id;
    } key;
    struct reconcile_item item;
    struct lane *lane;
    enum task_phase phase;
    bool is_marked;         /* while it was running */
    uint64_t term, sweep;   /* of its state; the number of sweeps at its last mark */
    int64_t due_ms;         /* see the phases */
    int64_t failing_ms;     /* when the series of failures began, or 0 */
    char *failure;          /* for the sweep's condition, or NULL */
    bool was_busy;          /* at its last attempt */
    void *state;            /* belongs to the running pass */
    struct waiter *waiters; /* each lives in its caller's reconcile_wait() */
    struct task *prev, *next;
    UT_hash_handle hh;
};

struct worker {
    struct background_task thread;
    struct lane *lane;
    bool is_working;
    int64_t priority; /* of its pass */
};

struct lane { /* never freed */
    struct lane_key {
        const struct reconcile_step *step;
        uint64_t member;
    } key;
    struct task *ready; /* by priority, and then by arrival */
    struct task *timed; /* by `due_ms` */
    UT_hash_handle hh;
    struct worker workers[];
};

static struct {
    const struct reconcile_step *steps[STEPS_MAX]; /* written only at startup */
    size_t step_count;
    pthread_mutex_t lock; /* protects the rest, and all tasks, lanes and waiters; never held during a pass */
    pthread_cond_t answered;
    struct task *tasks;
    struct lane *lanes;
    uint64_t sweeps;
} queue = {.lock = PTHREAD_MUTEX_INITIALIZER, .answered = PTHREAD_COND_INITIALIZER};

static int64_t run_worker(void *ud);

/* ---- lanes and tasks; the caller holds the lock ---- */

static struct lane *get_lane(const struct reconcile_step *step, uint64_t member)
{
    const struct lane_key key = {step, member};
    struct lane *lane = NULL;
    HASH_FIND(hh, queue.lanes, &key, sizeof key, lane); // NOLINT(clang-analyzer-core.*): it misreads uthash
    if (lane != NULL) {
        return lane;
    }
    lane = xcalloc(1, sizeof *lane + step->member_limit * sizeof *lane->workers);
    lane->key = key;
    for (struct worker *worker = lane->workers; worker < lane->workers + step->member_limit; worker++) {
        *worker = (struct worker){.thread = {.name = step->name, .run = run_worker, .ud = worker}, .lane = lane};
    }
    HASH_ADD(hh, queue.lanes, key, sizeof lane->key, lane);
    return lane;
}

/* One worker is enough, because it wakes the next one when it takes a task. Each sweep repeats a failed request. */
static void wake_worker(struct lane *lane)
{
    for (size_t i = 0; i < lane->key.step->member_limit && (lane->ready != NULL || lane->timed != NULL); i++) {
        if (!lane->workers[i].is_working) {
            background_task_request(&lane->workers[i].thread);
            return;
        }
    }
}

static bool goes_before(const struct task *first, const struct task *second)
{
    return first->phase == TASK_TIMED ? first->due_ms < second->due_ms : first->item.priority > second->item.priority;
}

/* Searches from the end, where most tasks belong. */
static void insert_task(struct task **list, struct task *task)
{
    struct task *before = *list != NULL ? (*list)->prev : NULL;
    while (before != NULL && goes_before(task, before)) {
        before = before != *list ? before->prev : NULL;
    }
    DL_APPEND_ELEM(*list, before, task);
}

static struct task **list_of(struct task *task)
{
    if (task->phase == TASK_READY) {
        return &task->lane->ready;
    }
    return task->phase == TASK_TIMED ? &task->lane->timed : NULL;
}

static void set_phase(struct task *task, enum task_phase phase)
{
    struct task **list = list_of(task);
    if (list != NULL) {
        DL_DELETE(*list, task);
    }
    task->phase = phase;
    task->lane = get_lane(task->key.step, task->item.member);
    list = list_of(task);
    if (list != NULL) {
        insert_task(list, task);
    }
}

/* A new task is parked without a pause. */
static struct task *get_task(const struct reconcile_step *step, struct reconcile_item item)
{
    const struct task_key key = {step, item.id};
    struct task *task = NULL;
    HASH_FIND(hh, queue.tasks, &key, sizeof key, task); // NOLINT(clang-analyzer-core.*): it misreads uthash
    if (task == NULL) {
        task = xcalloc(1, sizeof *task);
        *task = (struct task){.key = key, .item = item, .sweep = queue.sweeps};
        task->state = xcalloc(1, step->state_size + 1);
        HASH_ADD(hh, queue.tasks, key, sizeof task->key, task);
    }
    if (task->phase == TASK_PARKED) {
        task->item.member = item.member;
        task->item.priority = item.priority;
    }
    task->item.flags |= item.flags;
    return task;
}

static struct task *mark_task(const struct reconcile_step *step, struct reconcile_item item)
{
    struct task *task = get_task(step, item);
    task->item.member = item.member;
    task->sweep = queue.sweeps;
    task->is_marked = task->phase == TASK_RUNNING;
    if (!task->is_marked && (task->phase != TASK_READY || task->lane->key.member != item.member)) {
        set_phase(task, TASK_READY);
        wake_worker(task->lane);
    }
    return task;
}

static void answer_waiter(struct waiter *waiter, const struct error *result)
{
    LL_DELETE(waiter->task->waiters, waiter);
    waiter->task = NULL;
    *waiter->result = *result;
    if (--*waiter->left == 0) {
        pthread_cond_broadcast(&queue.answered);
    }
}

/* A parked task has no pass for which its waiters could go on waiting. */
static void answer_waiters(struct task *task, const struct error *result)
{
    struct waiter *waiter = NULL, *next = NULL;
    LL_FOREACH_SAFE(task->waiters, waiter, next)
    {
        if (waiter->has_pass || task->phase == TASK_PARKED) {
            answer_waiter(waiter, result);
        }
    }
}

static void delete_task(struct task *task)
{
    covey_assert(task->waiters == NULL && list_of(task) == NULL);
    HASH_DEL(queue.tasks, task); // NOLINT(clang-analyzer-core.NullDereference): it misreads uthash
    free(task->failure);
    free(task->state);
    free(task);
}

/* ---- a pass ---- */

static bool has_higher_pass(const struct lane *lane, int64_t priority)
{
    for (size_t i = 0; i < lane->key.step->member_limit; i++) {
        if (lane->workers[i].is_working && lane->workers[i].priority > priority) {
            return true;
        }
    }
    return false;
}

/* The caller holds the lock. Returns NULL if no task can begin now. */
static struct task *take_task(struct worker *worker)
{
    struct lane *lane = worker->lane;
    while (lane->timed != NULL && lane->timed->due_ms <= time_mono_ms()) {
        set_phase(lane->timed, TASK_READY);
    }
    struct task *task = lane->ready;
    if (task == NULL || has_higher_pass(lane, task->item.priority)) {
        return NULL;
    }
    set_phase(task, TASK_RUNNING);
    for (struct waiter *waiter = task->waiters; waiter != NULL; waiter = waiter->next) {
        waiter->has_pass = true;
    }
    worker->is_working = true;
    worker->priority = task->item.priority;
    wake_worker(lane);
    return task;
}

/* What a task has learned in an earlier term is outdated. Only the task's pass uses these fields while it runs. */
static int run_pass(struct task *task, struct pass *pass, struct error *err)
{
    const struct reconcile_step *step = task->key.step;
    const uint64_t term = daemon_leading_term(the_daemon);
    if (term == 0) {
        return error_not_leader(err, daemon_leader_id(the_daemon));
    }
    if (term != task->term) {
        task->term = term;
        memset(task->state, 0, step->state_size);
    }
    if (step->job != RECONCILE_NO_JOB) {
        pass->job = job_try(step->job, pass->item.id);
        if (pass->job == NULL) {
            pass->outcome = PASS_BUSY;
            return STATUS_OK;
        }
    }
    const int status = step->run(pass, err);
    job_end(&pass->job);
    if (status == STATUS_OK || status == STATUS_NOT_FOUND) {
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    if (pass->name != NULL && !step->has_conditions) {
        error_prefix(err, "Instance \"%s\" in project \"%s\"", pass->name, pass->project);
    }
    log_info("reconcile.failed", "step=%s id=%" PRId64 " error=\"%s\"", step->name, pass->item.id, err->text);
    return status;
}

/* The caller holds the lock, as for the next two functions. An unreachable member has a condition of its own, and must
 * not wait long when it returns. */
static void note_result(struct task *task, struct pass *pass, int status, const struct error *err)
{
    const int64_t now_ms = time_mono_ms();
    task->was_busy = status == STATUS_OK && pass->outcome == PASS_BUSY;
    if (task->was_busy) {
        return;
    }
    free(task->failure);
    task->failure = NULL;
    if (status == STATUS_OK || status == STATUS_UNAVAILABLE) {
        task->failing_ms = 0;
    } else {
        task->failing_ms = task->failing_ms != 0 ? task->failing_ms : now_ms;
        task->failure = task->key.step->has_conditions ? NULL : xstrdup(err->text);
        const int64_t pause_ms = (now_ms - task->failing_ms) / FAILURE_AGE_PER_PAUSE;
        pass->pause_ms = speedup_shorten(pause_ms < SCHEDULER_RETRY_MS ? pause_ms : SCHEDULER_RETRY_MS);
    }
    if (status != STATUS_OK && pass->outcome != PASS_AWAITS_MEMBER) {
        pass->outcome = PASS_LATER;
    }
}

static int refuse_absent_member(struct error *err)
{
    return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "Its cluster member is not in service");
}

static void park_lane(struct lane *lane)
{
    struct error absent = ERROR_INIT;
    refuse_absent_member(&absent);
    while (lane->ready != NULL) {
        struct task *task = lane->ready;
        task->due_ms = 0;
        set_phase(task, TASK_PARKED);
        answer_waiters(task, &absent);
    }
}

/* A deposed leader forgets the task, because the next leader finds it. */
static void end_pass(struct task *task, struct pass *pass, int status, struct error *err)
{
    const bool is_deposed = err->not_leader && daemon_leading_term(the_daemon) == 0;
    note_result(task, pass, status, err);
    if (pass->outcome == PASS_AWAITS_MEMBER) {
        park_lane(get_lane(task->key.step, pass->item.member));
        if (status == STATUS_OK) {
            refuse_absent_member(err);
        }
    }
    if (!task->was_busy) {
        answer_waiters(task, err);
    }
    if (pass->outcome != PASS_DONE) {
        task->item.flags |= pass->item.flags;
    } else {
        memset(task->state, 0, task->key.step->state_size);
    }
    const bool retries_soon = task->was_busy && (task->waiters != NULL || queue.sweeps < task->sweep + 2);
    task->due_ms = time_mono_ms() + (retries_soon ? BUSY_PAUSE_MS : pass->pause_ms);
    if (task->is_marked) {
        task->is_marked = false;
        set_phase(task, TASK_READY);
    } else if (pass->outcome == PASS_DONE || is_deposed) {
        delete_task(task);
        return;
    } else {
        set_phase(task, retries_soon || pass->outcome == PASS_TIMED ? TASK_TIMED : TASK_PARKED);
    }
    if (task->item.member != pass->item.member) { /* otherwise this worker goes on with the lane */
        wake_worker(task->lane);
    }
}

static int64_t run_worker(void *ud)
{
    struct worker *worker = ud;
    struct task *task = NULL;
    pthread_mutex_lock(&queue.lock);
    while (background_pause(0) && (task = take_task(worker)) != NULL) {
        AUTO(arena_clear) struct arena arena;
        struct error err = ERROR_INIT;
        struct pass pass = {.item = task->item, .arena = &arena, .state = task->state};
        arena_init(&arena);
        task->item.flags = 0;
        pthread_mutex_unlock(&queue.lock);
        const int status = run_pass(task, &pass, &err);
        pthread_mutex_lock(&queue.lock);
        end_pass(task, &pass, status, &err);
        worker->is_working = false;
    }
    int64_t pause_ms = BACKGROUND_DONE;
    if (worker->lane->timed != NULL) {
        const int64_t left_ms = worker->lane->timed->due_ms - time_mono_ms();
        pause_ms = left_ms > 0 ? left_ms : 1;
    }
    pthread_mutex_unlock(&queue.lock);
    return pause_ms;
}

/* ---- requests ---- */

void reconcile_add(const struct reconcile_step *step)
{
    covey_assert(queue.step_count < STEPS_MAX && step->member_limit > 0);
    queue.steps[queue.step_count++] = step;
}

void reconcile_list_add(struct reconcile_list *list, struct reconcile_item item)
{
    list->items = arena_grow(list->arena, list->items, list->count, sizeof *list->items);
    list->items[list->count++] = item;
}

int reconcile_list_add_rows(struct reconcile_list *list, struct sql_stmt *rows, struct error *err)
{
    while (sql_next(rows)) {
        reconcile_list_add(list, (struct reconcile_item){.id = sql_int(rows, 0), .member = (uint64_t)sql_int(rows, 1)});
    }
    return sql_done(rows, err);
}

void reconcile_mark(const struct reconcile_step *step, struct reconcile_item item)
{
    pthread_mutex_lock(&queue.lock);
    mark_task(step, item);
    pthread_mutex_unlock(&queue.lock);
}

static bool is_busy(const struct task *task)
{
    return task->was_busy && task->phase != TASK_RUNNING;
}

static void end_wait(struct waiter *waiter)
{
    struct error why = ERROR_INIT;
    if (!background_pause(0) || daemon_leading_term(the_daemon) == 0) {
        error_not_leader(&why, daemon_leader_id(the_daemon));
    } else if (is_busy(waiter->task)) {
        error_because(&why, CAUSE_BUSY, STATUS_FAILED_PRECONDITION, "Instance is busy with another operation");
    } else {
        error_set(&why, STATUS_DEADLINE_EXCEEDED, "Its cluster member has not finished in time");
    }
    answer_waiter(waiter, &why);
}

void reconcile_wait(const struct reconcile_step *step, const struct reconcile_item *items, size_t count,
                    int64_t busy_ms, int64_t wait_ms, struct error *results)
{
    AUTO(free_memory) struct waiter *waiters = xcalloc(count + 1, sizeof *waiters);
    const int64_t began_ms = time_mono_ms();
    int64_t until_ms = began_ms + wait_ms;
    size_t left = count;
    pthread_mutex_lock(&queue.lock);
    for (size_t i = 0; i < count; i++) {
        waiters[i] = (struct waiter){.task = mark_task(step, items[i]), .result = &results[i], .left = &left};
        LL_PREPEND(waiters[i].task->waiters, &waiters[i]);
    }
    while (left > 0 && time_mono_ms() < until_ms && background_pause(0) && daemon_leading_term(the_daemon) != 0) {
        const size_t before = left;
        struct timespec check;
        time_deadline(&check, BUSY_PAUSE_MS);
        pthread_cond_clockwait(&queue.answered, &queue.lock, CLOCK_MONOTONIC, &check);
        const int64_t now_ms = time_mono_ms();
        until_ms = left < before ? now_ms + wait_ms : until_ms;
        for (size_t i = 0; i < count && now_ms - began_ms >= busy_ms; i++) {
            if (waiters[i].task != NULL && is_busy(waiters[i].task)) {
                end_wait(&waiters[i]);
            }
        }
    }
    for (size_t i = 0; i < count; i++) {
        if (waiters[i].task != NULL) {
            end_wait(&waiters[i]);
        }
    }
    pthread_mutex_unlock(&queue.lock);
}

/* ---- the sweep ---- */

struct search {
    const struct reconcile_step *step;
    struct reconcile_list owed;
};

static int read_owed(struct sql *sql, void *ud, struct error *err)
{
    struct search *search = ud;
    search->owed.items = NULL;
    search->owed.count = 0;
    return search->step->find(sql, &search->owed, err);
}

static void queue_owed(const struct reconcile_step *step)
{
    AUTO(arena_clear) struct arena arena;
    struct search search = {.step = step, .owed.arena = &arena};
    arena_init(&arena);
    if (step->find == NULL || scheduler_read(DB_LOCAL, read_owed, &search) != STATUS_OK) {
        return;
    }
    pthread_mutex_lock(&queue.lock);
    for (size_t i = 0; i < search.owed.count; i++) {
        get_task(step, search.owed.items[i]);
    }
    pthread_mutex_unlock(&queue.lock);
}

/* All tasks become ready under one lock, so that their priorities decide their order. */
void reconcile_sweep(void)
{
    struct error failure = ERROR_INIT;
    for (size_t i = 0; i < queue.step_count; i++) {
        queue_owed(queue.steps[i]);
    }
    pthread_mutex_lock(&queue.lock);
    queue.sweeps++;
    for (struct task *task = queue.tasks; task != NULL; task = task->hh.next) {
        if (task->failure != NULL && failure.code == STATUS_OK) {
            error_set(&failure, STATUS_FAILED_PRECONDITION, "%s", task->failure);
        }
        if (task->phase == TASK_PARKED && task->due_ms <= time_mono_ms()) {
            set_phase(task, TASK_READY);
        }
    }
    for (struct lane *lane = queue.lanes; lane != NULL; lane = lane->hh.next) {
        wake_worker(lane);
    }
    pthread_mutex_unlock(&queue.lock);
    if (failure.code != STATUS_OK) {
        scheduler_fail(&failure);
    }
}
