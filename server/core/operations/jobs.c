/* See jobs.h. Each object with claims has a list of them, both granted and waiting. A waiting job is woken whenever a
 * claim leaves one of its objects, and then checks all its claims. */
#include "jobs.h"

#include "interrupt.h"
#include "job_interrupts.h"
#include "job_report.h"
#include "server/core/base/daemon.h"
#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <uthash.h>
#include <utlist.h>

/* Automatic work that a job has turned away counts as waiting for so long, because it tries again by then. */
enum { DELAY_FRESH_MS = 45 * 1000 };

/* Work that ends within this time need not yield. */
enum { YIELD_AFTER_MS = 2000 };

/* Waiting jobs are served by rank, and within a rank by arrival. */
enum rank { RANK_URGENT, RANK_NESTED, RANK_ORDINARY };

struct object {
    int64_t key;
    struct entry *entries;
    UT_hash_handle hh;
};

struct entry {
    struct job_claim claim;
    struct job *job;
    struct object *object; /* NULL once the claim is released */
    struct entry *prev, *next;
};

struct job {
    enum rank rank;
    uint64_t arrival;
    enum job_phase phase;
    bool is_granted;
    bool awaits_automatic;      /* a user's wait, whose last check found automatic work in the way */
    int64_t began_ms, until_ms; /* of its wait */
    int64_t granted_ms;
    pthread_cond_t changed;
    struct job_owner owner;
    pthread_t thread;        /* that has begun it */
    uint64_t blocker;        /* the arrival of the job that its last check found in the way */
    uint64_t awaited_member; /* see job_note_awaited_member() */
    bool awaits_turn;        /* see job_note_awaited_turn() */
    bool is_cleanup;         /* its wait outlasts the cancellation of its operation */
    bool is_wait_cancelled;
    const char *interrupts;   /* the cause that it gives the jobs in its way, or NULL */
    bool is_emergency;        /* it interrupts, and is not a deletion */
    bool yields, is_yielding; /* see job_set_yielding() */
    struct {
        struct job_claim claim;
        int64_t first_ms, last_ms;
        bool has_happened;
    } delay; /* of automatic work by this job */
    struct job *prev, *next;
    size_t count;
    struct entry entries[];
};

static struct {
    pthread_mutex_t lock; /* protects the other fields, and all objects and jobs; taken before ops.lock */
    struct object *objects;
    struct job *jobs; /* by arrival */
    uint64_t arrivals, refusals;
} table = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void (*begin_hook)(enum job_kind kind, int64_t instance);

/* ---- with the lock ---- */

static void add_entry(struct entry *entry)
{
    const int64_t key = entry->claim.id * 2 + (job_kind_object(entry->claim.kind) == JOB_ON_VOLUME);
    struct object *object = NULL;
    HASH_FIND(hh, table.objects, &key, sizeof key, object);
    if (object == NULL) {
        object = xcalloc(1, sizeof *object);
        object->key = key;
        HASH_ADD(hh, table.objects, key, sizeof object->key, object);
    }
    entry->object = object;
    DL_APPEND(object->entries, entry);
}

static void wake_waiters(const struct object *object)
{
    for (const struct entry *entry = object->entries; entry != NULL; entry = entry->next) {
        if (!entry->job->is_granted) {
            pthread_cond_signal(&entry->job->changed);
        }
    }
}

static void wake_waiters_of(const struct job *job)
{
    for (size_t i = 0; i < job->count; i++) {
        if (job->entries[i].object != NULL) {
            wake_waiters(job->entries[i].object);
        }
    }
}

static void remove_entry(struct entry *entry)
{
    struct object *object = entry->object;
    if (object == NULL) {
        return;
    }
    entry->object = NULL;
    DL_DELETE(object->entries, entry);
    wake_waiters(object);
    if (object->entries == NULL) {
        HASH_DEL(table.objects, object); // NOLINT(clang-analyzer-core.NullDereference): it misreads uthash
        free(object);
    }
}

static bool must_wait(const struct entry *requested, const struct entry *held)
{
    switch (job_kind_relation(requested->claim.kind, held->claim.kind)) {
    case JOB_COEXISTS:
        return false;
    case JOB_COEXISTS_ON_MEMBER:
        return requested->claim.member != held->claim.member;
    case JOB_COEXISTS_FOR_INSTANCE:
        return str_empty(requested->claim.instance) || !str_eq(requested->claim.instance, held->claim.instance);
    case JOB_COEXISTS_IN_COPY:
        return held->job->phase != JOB_PHASE_COPY;
    case JOB_COEXISTS_UNLESS_ALONE:
        return held->job->phase == JOB_PHASE_ALONE;
    case JOB_WAITS:
    default:
        return true;
    }
}

static bool goes_before(const struct job *first, const struct job *second)
{
    return first->rank != second->rank ? first->rank < second->rank : first->arrival < second->arrival;
}

/* A claim that waits for the end of a copy must not hold up those that the copy admits. */
static bool awaits_copy(const struct entry *waiting)
{
    for (const struct entry *held = waiting->object->entries; held != NULL; held = held->next) {
        if (held->job->phase == JOB_PHASE_COPY && must_wait(waiting, held)) {
            return true;
        }
    }
    return false;
}

static bool blocks(const struct entry *other, const struct entry *own, int64_t now_ms)
{
    if (other->job == own->job) { /* as in a refresh of an object from itself */
        return other->claim.kind != own->claim.kind && must_wait(own, other);
    }
    if (other->job->is_granted) {
        return must_wait(own, other);
    }
    /* An expired job's thread may wake later than those of the jobs behind it. */
    if (now_ms >= other->job->until_ms && !other->job->awaits_automatic) {
        return false;
    }
    return own->job->rank != RANK_URGENT && goes_before(other->job, own->job) && must_wait(other, own) &&
           (!awaits_copy(other) || awaits_copy(own));
}

/* Returns NULL if the job can begin. Prefers a running job, which explains the wait better than a waiting one. */
static const struct entry *find_blocker(const struct job *job, struct job_request *request, int64_t now_ms)
{
    const struct entry *found = NULL;
    for (size_t i = 0; i < job->count; i++) {
        const struct entry *own = &job->entries[i];
        for (const struct entry *other = own->object->entries; other != NULL; other = other->next) {
            if (other->job == request->within || !blocks(other, own, now_ms)) {
                continue;
            }
            found = other;
            request->refused = i;
            if (other->job->is_granted || other->job == job) {
                return found;
            }
        }
    }
    return found;
}

static bool delays_automatically(const struct job *job)
{
    if (!job->is_granted) {
        return job->awaits_automatic;
    }
    for (size_t i = 0; i < job->count; i++) {
        if (job_kind_info(job->entries[i].claim.kind)->is_automatic) {
            return true;
        }
    }
    return false;
}

static int64_t earlier_of(int64_t first_ms, int64_t second_ms)
{
    return first_ms < second_ms ? first_ms : second_ms;
}

static bool makes_way(const struct entry *held, const struct job *job)
{
    return held->job->is_yielding ||
           (job->interrupts != NULL && job_kind_interrupts(job->entries->claim.kind, held->claim.kind));
}

/* A user cannot foresee automatic work, so the user's time begins only when that has ended. The same holds for a job
 * that is making way. An emergency must not be lost, and waits for every running job in this way. */
static void extend_wait(struct job *job, const struct entry *blocker, int64_t now_ms)
{
    const bool has_awaited = job->awaits_automatic;
    job->awaits_automatic = delays_automatically(blocker->job) ||
                            (blocker->job->is_granted && (job->is_emergency || makes_way(blocker, job)));
    if (has_awaited || job->awaits_automatic) {
        job->until_ms = earlier_of(now_ms + JOB_WAIT_USER_MS, job->began_ms + JOB_WAIT_AUTOMATIC_MS);
    }
}

/* Returns a running job that it has interrupted, or NULL if no further one is in the way and can be interrupted. */
static const struct job *interrupt_blocker(const struct job *job, const struct job_request *request)
{
    for (size_t i = 0; i < job->count; i++) {
        const struct entry *own = &job->entries[i];
        for (const struct entry *other = own->object->entries; other != NULL; other = other->next) {
            const struct job *holder = other->job;
            if (holder->is_granted && holder != request->within && holder->owner.op != NULL &&
                holder->owner.op != job->owner.op && must_wait(own, other) &&
                job_kind_interrupts(own->claim.kind, other->claim.kind) &&
                op__interrupt(holder->owner.op, job->interrupts)) {
                return holder;
            }
        }
    }
    return NULL;
}

/* Returns whether it has interrupted a job, and has released the lock for a while. */
static bool interrupt_one(const struct job *job, const struct job_request *request)
{
    const bool interrupts = job->interrupts != NULL && request->wait != JOB_WAIT_NONE;
    const struct job *holder = interrupts ? interrupt_blocker(job, request) : NULL;
    if (holder == NULL) {
        return false;
    }
    const struct job_owner owner = holder->owner;
    pthread_mutex_unlock(&table.lock);
    log_info("job.interrupted", "holder_operation=%s cause=\"%s\" operation=%s", owner.operation, job->interrupts,
             job->owner.operation);
    op__announce_interruption(owner.operation);
    pthread_mutex_lock(&table.lock);
    return true;
}

/* A job that stops or starts its instance always turns away the check of that exit, which is then needless. */
static bool is_automatic_work(const struct job_request *request)
{
    const enum job_kind kind = request->claims[request->refused].kind;
    if (request->wait == JOB_WAIT_NONE) {
        return kind == JOB_DUE_START || (job_kind_info(kind)->is_automatic && kind != JOB_CHECK);
    }
    return request->wait == JOB_WAIT_AUTOMATIC && request->within == NULL;
}

static bool delays_now(const struct job *job, int64_t now_ms)
{
    return job->delay.has_happened && now_ms - job->delay.last_ms < DELAY_FRESH_MS;
}

static void note_delay(struct job *holder, struct job_claim claim, int64_t now_ms)
{
    if (!delays_now(holder, now_ms)) {
        holder->delay.first_ms = now_ms;
    }
    holder->delay.claim = claim;
    holder->delay.last_ms = now_ms;
    holder->delay.has_happened = true;
}

static int64_t age_of(const struct job *job, int64_t now_ms)
{
    return now_ms - (job->is_granted ? job->granted_ms : job->began_ms);
}

static struct job_owner owner_now(const struct job *job)
{
    struct job_owner owner = job->owner;
    owner.may_cancel = owner.op != NULL && op__may_cancel(owner.op);
    return owner;
}

/* A copy of the job that is in the way. */
struct obstacle {
    enum job_kind kind;
    struct job_owner owner;
    bool is_running, is_self;
    int64_t age_ms;
};

/* Waits until the job is granted, its time is up, or `check_ms` has passed. Returns false if more time could help. */
static bool try_until(struct job *job, struct job_request *request, int64_t check_ms, struct obstacle *out)
{
    for (;;) {
        if (job->is_wait_cancelled) {
            return true;
        }
        const int64_t now_ms = time_mono_ms();
        const struct entry *blocker = find_blocker(job, request, now_ms);
        if (blocker == NULL) {
            job->is_granted = true;
            job->granted_ms = now_ms;
            return true;
        }
        job->blocker = blocker->job->arrival;
        if (interrupt_one(job, request)) {
            continue;
        }
        if (blocker->job->is_granted && is_automatic_work(request)) {
            note_delay(blocker->job, request->claims[request->refused], now_ms);
        }
        if (request->wait == JOB_WAIT_USER) {
            extend_wait(job, blocker, now_ms);
        }
        const int64_t left_ms = earlier_of(check_ms, job->until_ms) - now_ms;
        if (left_ms <= 0 || blocker->job == job) {
            *out = (struct obstacle){.kind = blocker->claim.kind,
                                     .owner = owner_now(blocker->job),
                                     .is_running = blocker->job->is_granted,
                                     .is_self = blocker->job == job,
                                     .age_ms = age_of(blocker->job, now_ms)};
            return out->is_self;
        }
        struct timespec deadline;
        time_deadline(&deadline, left_ms);
        pthread_cond_clockwait(&job->changed, &table.lock, CLOCK_MONOTONIC, &deadline);
    }
}

/* ---- beginning and ending ---- */

static enum rank rank_of(const struct job_request *request)
{
    if (request->within != NULL || (request->count == 1 && job_kind_info(request->claims->kind)->is_urgent)) {
        return RANK_URGENT;
    }
    return request->is_nested ? RANK_NESTED : RANK_ORDINARY;
}

static int refuse(const struct job *job, const struct job_request *request, const struct obstacle *obstacle,
                  struct error *err)
{
    const struct job_claim *claim = &request->claims[request->refused];
    const bool on_volume = job_kind_object(claim->kind) == JOB_ON_VOLUME;
    error_because(err, CAUSE_BUSY, STATUS_FAILED_PRECONDITION, "%s is busy running a \"%s\" operation",
                  on_volume ? "Storage volume" : "Instance", job_kind_info(obstacle->kind)->action);
    if (obstacle->is_self) {
        return STATUS_FAILED_PRECONDITION;
    }
    job_owner_explain(&obstacle->owner, obstacle->is_running, obstacle->age_ms, err);
    if (request->wait != JOB_WAIT_NONE) { /* periodic work would fill the log */
        log_warn("job.refused",
                 "%s=%" PRId64
                 " kind=%s operation=%s holder=%s holder_operation=%s holder_caller=\"%s\" held_s=%" PRId64,
                 on_volume ? "volume_id" : "instance_id", claim->id, job_kind_info(claim->kind)->name,
                 job->owner.operation, job_kind_info(obstacle->kind)->name, obstacle->owner.operation,
                 obstacle->owner.caller, obstacle->age_ms / 1000);
    }
    return STATUS_FAILED_PRECONDITION;
}

/* Queues the job. A long wait checks the leadership at intervals, and the job keeps its place meanwhile. */
static int wait_for_turn(struct job *job, struct job_request *request, struct error *err)
{
    static const int64_t limits_ms[] = {
        [JOB_WAIT_USER] = JOB_WAIT_USER_MS, [JOB_WAIT_AUTOMATIC] = JOB_WAIT_AUTOMATIC_MS, [JOB_WAIT_NONE] = 0};
    struct obstacle obstacle = {0};
    pthread_mutex_lock(&table.lock);
    job->arrival = ++table.arrivals;
    DL_APPEND(table.jobs, job);
    job->began_ms = time_mono_ms();
    job->until_ms = job->began_ms + limits_ms[request->wait];
    for (size_t i = 0; i < job->count; i++) {
        add_entry(&job->entries[i]);
    }
    while (!try_until(job, request, time_mono_ms() + JOB_WAIT_USER_MS, &obstacle) && time_mono_ms() < job->until_ms) {
        pthread_mutex_unlock(&table.lock);
        if (!daemon_leads(the_daemon)) {
            return error_not_leader(err, daemon_leader_id(the_daemon));
        }
        pthread_mutex_lock(&table.lock);
    }
    const bool is_granted = job->is_granted, is_cancelled = job->is_wait_cancelled;
    if (!is_granted && !is_cancelled && !obstacle.is_self && request->wait != JOB_WAIT_NONE) {
        table.refusals++;
    }
    pthread_mutex_unlock(&table.lock);
    if (is_granted) {
        return STATUS_OK;
    }
    return is_cancelled ? error_set(err, STATUS_CANCELLED, "The operation was cancelled")
                        : refuse(job, request, &obstacle, err);
}

static void note_begin(const struct job_claim *claim, enum job_wait wait)
{
    const bool on_instance = job_kind_object(claim->kind) == JOB_ON_INSTANCE;
    if (on_instance && begin_hook != NULL) {
        begin_hook(claim->kind, claim->id);
    }
    if (wait != JOB_WAIT_NONE) { /* periodic work must not take a pause that is meant for a request */
        char point[64];
        snprintf(point, sizeof point, "job:%s:%.32s", on_instance ? "instance" : "volume",
                 job_kind_info(claim->kind)->name);
        crash_point(point);
    }
}

void job_request_add(struct job_request *request, struct job_claim claim, struct arena *arena)
{
    request->claims = arena_grow(arena, request->claims, request->count, sizeof *request->claims);
    request->claims[request->count++] = claim;
}

/* `interrupts` is NULL for an ordinary request. */
static int begin(struct job_request *request, const char *interrupts, struct job **out, struct error *err)
{
    covey_assert(*out == NULL);
    struct job *job = xcalloc(1, sizeof *job + request->count * sizeof *job->entries);
    job->is_emergency = interrupts != NULL && request->claims->kind != JOB_DELETE;
    job->rank = job->is_emergency ? RANK_URGENT : rank_of(request);
    job->interrupts = interrupts;
    job->is_cleanup = request->is_nested || request->within != NULL;
    job->thread = pthread_self();
    job_owner_of_thread(&job->owner);
    job->count = request->count;
    job->phase = request->count == 1 ? job_kind_first_phase(request->claims->kind) : JOB_PHASE_ALONE;
    pthread_cond_init(&job->changed, NULL);
    for (size_t i = 0; i < job->count; i++) {
        job->entries[i] = (struct entry){.claim = request->claims[i], .job = job};
    }
    const int status = wait_for_turn(job, request, err);
    if (status != STATUS_OK) {
        job_end(&job);
        return status;
    }
    for (size_t i = 0; i < request->count; i++) {
        note_begin(&request->claims[i], request->wait);
    }
    *out = job;
    return STATUS_OK;
}

int job_begin(struct job_request *request, struct job **out, struct error *err)
{
    const enum job_kind kind = request->count == 1 ? request->claims->kind : JOB_KINDS;
    if (kind == JOB_FORCE_STOP || kind == JOB_FORCE_STOP_EPHEMERAL) {
        return begin(request, "a forced stop", out, err);
    }
    return begin(request, kind == JOB_FORCE_RESTART ? "a forced restart" : NULL, out, err);
}

int job_begin_interrupting(struct job_request *request, const char *cause, struct job **out, struct error *err)
{
    covey_assert(cause != NULL);
    return begin(request, cause, out, err);
}

int job_begin_one(enum job_kind kind, int64_t id, enum job_wait wait, struct job **out, struct error *err)
{
    struct job_request request = {.claims = &(struct job_claim){.kind = kind, .id = id}, .count = 1, .wait = wait};
    return job_begin(&request, out, err);
}

struct job *job_try(enum job_kind kind, int64_t id)
{
    struct job *job = NULL;
    job_begin_one(kind, id, JOB_WAIT_NONE, &job, ERROR_IGNORED); /* NULL reports the failure */
    return job;
}

void job_end(struct job **job)
{
    struct job *ended = *job;
    if (ended == NULL) {
        return;
    }
    *job = NULL;
    pthread_mutex_lock(&table.lock);
    for (size_t i = 0; i < ended->count; i++) {
        remove_entry(&ended->entries[i]);
    }
    DL_DELETE(table.jobs, ended);
    pthread_mutex_unlock(&table.lock);
    pthread_cond_destroy(&ended->changed);
    free(ended);
}

void job_release(struct job *job, enum job_kind kind)
{
    pthread_mutex_lock(&table.lock);
    for (size_t i = 0; i < job->count; i++) {
        if (job->entries[i].claim.kind == kind) {
            remove_entry(&job->entries[i]);
        }
    }
    pthread_mutex_unlock(&table.lock);
}

int job_enter_phase(struct job *job, enum job_phase phase, int64_t instance, struct error *err)
{
    pthread_mutex_lock(&table.lock);
    const bool admits_fewer = phase < job->phase;
    job->phase = phase;
    wake_waiters_of(job);
    pthread_mutex_unlock(&table.lock);
    AUTO(job_end) struct job *alone = NULL;
    struct job_claim claim = {.kind = JOB_INSPECT, .id = instance};
    struct job_request request = {.claims = &claim, .count = 1, .wait = JOB_WAIT_AUTOMATIC, .within = job};
    return admits_fewer ? job_begin(&request, &alone, err) : STATUS_OK;
}

bool job_has(const struct job *job, enum job_kind kind, int64_t id)
{
    bool found = false;
    pthread_mutex_lock(&table.lock);
    for (size_t i = 0; job != NULL && i < job->count && !found; i++) {
        const struct entry *entry = &job->entries[i];
        found = entry->object != NULL && entry->claim.kind == kind && entry->claim.id == id;
    }
    pthread_mutex_unlock(&table.lock);
    return found;
}

void job_on_begin(void (*fn)(enum job_kind kind, int64_t instance))
{
    covey_assert(begin_hook == NULL);
    begin_hook = fn;
}

/* ---- interruptions ---- */

bool job_set_yielding(struct job *job, bool yields)
{
    covey_assert(job->count == 1);
    pthread_mutex_lock(&table.lock);
    const bool has_yielded = job->is_yielding;
    job->yields = yields;
    job->is_yielding = false;
    pthread_mutex_unlock(&table.lock);
    return has_yielded;
}

static bool delays_change(const struct entry *held, int64_t now_ms)
{
    for (const struct entry *other = held->object->entries; other != NULL; other = other->next) {
        if (!other->job->is_granted && now_ms - other->job->began_ms >= YIELD_AFTER_MS &&
            job_kind_relation(other->claim.kind, held->claim.kind) == JOB_COEXISTS_IN_COPY) {
            return true;
        }
    }
    return false;
}

int job_check_yield(const struct op *op, struct error *err)
{
    bool must_yield = false;
    pthread_mutex_lock(&table.lock);
    for (struct job *job = table.jobs; job != NULL; job = job->next) {
        if (job->yields && job->owner.op == op) {
            job->is_yielding |= delays_change(job->entries, time_mono_ms());
            must_yield |= job->is_yielding;
        }
    }
    pthread_mutex_unlock(&table.lock);
    return must_yield ? error_because(err, CAUSE_BUSY, STATUS_ABORTED, "Interrupted by a change of the instance")
                      : STATUS_OK;
}

void job__disown(const struct op *op)
{
    pthread_mutex_lock(&table.lock);
    for (struct job *job = table.jobs; job != NULL; job = job->next) {
        if (job->owner.op == op) {
            job->owner.op = NULL;
        }
    }
    pthread_mutex_unlock(&table.lock);
}

void job__cancel_waits(const char *operation)
{
    pthread_mutex_lock(&table.lock);
    for (struct job *job = table.jobs; job != NULL; job = job->next) {
        if (!job->is_granted && !job->is_cleanup && str_eq(job->owner.operation, operation) && job->owner.op != NULL &&
            op_cancelled(job->owner.op)) {
            job->is_wait_cancelled = true;
            pthread_cond_signal(&job->changed);
        }
    }
    pthread_mutex_unlock(&table.lock);
}

/* ---- reports ---- */

uint64_t job_note_awaited_member(uint64_t member)
{
    static thread_local uint64_t awaited;
    const uint64_t former = awaited;
    awaited = member;
    pthread_mutex_lock(&table.lock);
    for (struct job *job = table.jobs; job != NULL; job = job->next) {
        if (pthread_equal(job->thread, pthread_self())) {
            job->awaited_member = member;
        }
    }
    pthread_mutex_unlock(&table.lock);
    return former;
}

/* Under the lock. Returns the oldest running job of an operation on the instance, or NULL. */
static struct job *find_holder(int64_t instance)
{
    const int64_t key = instance * 2;
    const struct object *object = NULL;
    HASH_FIND(hh, table.objects, &key, sizeof key, object);
    const struct entry *entry = object != NULL ? object->entries : NULL;
    while (entry != NULL && (!entry->job->is_granted || entry->job->owner.op == NULL)) {
        entry = entry->next;
    }
    return entry != NULL ? entry->job : NULL;
}

void job_note_awaited_turn(int64_t instance, bool is_batch)
{
    pthread_mutex_lock(&table.lock);
    struct job *holder = find_holder(instance);
    if (holder != NULL && is_batch) {
        note_delay(holder, (struct job_claim){.kind = JOB_MIGRATE, .id = instance}, time_mono_ms());
    }
    for (struct job *job = table.jobs; job != NULL; job = job->next) {
        if (pthread_equal(job->thread, pthread_self())) {
            job->awaits_turn = instance != 0;
            job->blocker = holder != NULL ? holder->arrival : 0;
        }
    }
    pthread_mutex_unlock(&table.lock);
}

static struct job_report report_of(const struct job *job, int64_t now_ms, struct arena *arena)
{
    struct job_report report = {.number = job->arrival,
                                .owner = owner_now(job),
                                .claims = arena_alloc(arena, (job->count + 1) * sizeof *report.claims),
                                .is_running = job->is_granted,
                                .age_ms = age_of(job, now_ms),
                                .blocker = job->is_granted && !job->awaits_turn ? 0 : job->blocker,
                                .awaits_turn = job->awaits_turn,
                                .awaited_member = job->awaited_member,
                                .delay_ms = delays_now(job, now_ms) ? job->delay.last_ms - job->delay.first_ms : 0,
                                .delayed = job->delay.claim};
    for (size_t i = 0; i < job->count; i++) {
        if (job->entries[i].object != NULL) {
            report.claims[report.count++] = job->entries[i].claim;
        }
    }
    return report;
}

size_t jobs_report(struct arena *arena, struct job_report **out)
{
    const int64_t now_ms = time_mono_ms();
    size_t count = 0;
    *out = NULL;
    pthread_mutex_lock(&table.lock);
    for (const struct job *job = table.jobs; job != NULL; job = job->next) {
        const struct job_report report = report_of(job, now_ms, arena);
        if (report.count > 0) {
            *out = arena_grow(arena, *out, count, sizeof **out);
            (*out)[count++] = report;
        }
    }
    pthread_mutex_unlock(&table.lock);
    return count;
}

uint64_t jobs_refused(void)
{
    pthread_mutex_lock(&table.lock);
    const uint64_t refusals = table.refusals;
    pthread_mutex_unlock(&table.lock);
    return refusals;
}
