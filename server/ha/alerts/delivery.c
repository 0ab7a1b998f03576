/* The leader's job: updates the queues, sends their oldest messages and the heartbeats, and reports the destinations
 * that fail. It runs after a change of the warnings or the configuration, and when a plan or a retry is due. */
#include "alerts.h"

#include "proto/core/fnv.h"
#include "proto/core/speedup.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/members.h"
#include "server/core/base/table_watch.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/advice.h"

#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

enum {
    RUN_GAP_MS = 1000,      /* Slack accepts one message a second */
    FAILING_MS = 15 * 1000, /* a shorter failure is no condition */
    REFUSALS_MAX = 3,       /* then only the subject is sent, so that one message cannot block the queue */
    DESTINATION_BYTES_MAX = 400,
};

/* What one run passes to the next, within a term. */
struct progress {
    char name[DESTINATION_BYTES_MAX];
    uint64_t settings;     /* their hash */
    int64_t news_since_ms; /* 0 if no news wait */
    int64_t attempt_ms;    /* the earliest time for the next attempt */
    int64_t sent_id;       /* of a delivered message that may not be deleted yet */
    unsigned failures;
    int64_t failing_since_ms;
    bool is_failing; /* for long enough to be a condition */
    char reason[ERROR_TEXT_MAX];
};

/* Only the job's thread uses this. */
static struct {
    uint64_t term;
    struct arena arena;
    struct progress *list;
    size_t count;
} kept;

/* The results of tests that the job has not seen yet, at most one for each destination. */
static struct {
    pthread_mutex_t lock;
    struct tested {
        char name[DESTINATION_BYTES_MAX];
        char reason[ERROR_TEXT_MAX]; /* "" after a success */
    } list[ALERT_DESTINATIONS_MAX];
    size_t count;
} tests = {.lock = PTHREAD_MUTEX_INITIALIZER};

static atomic_bool must_restart, warnings_changed, has_receivers;
static _Atomic int64_t due_ms = INT64_MAX;

struct run {
    struct arena *arena;
    struct receivers receivers;
    struct queue *queues;
    size_t count;                            /* also that of kept.list */
    size_t attempts[ALERT_DESTINATIONS_MAX]; /* indexes of the queues that are served now */
};

static int read_receivers(struct sql *sql, void *ud, struct error *err)
{
    return receivers_read(sql, ud, err);
}

static uint64_t hash_settings(const struct receiver *receiver)
{
    uint64_t hash = FNV64_BASIS;
    for (size_t i = 0; i < RECEIVER_FIELDS; i++) {
        const char *value = receiver->values[i] != NULL ? receiver->values[i] : "";
        hash = fnv64(hash, value, strlen(value) + 1);
    }
    return hash;
}

/* Makes kept.list parallel to the queues. */
static void follow_destinations(struct run *run, bool restarts)
{
    struct destination *destinations = NULL;
    const uint64_t term = daemon_term(the_daemon);
    run->count = destinations_list(&run->receivers, &destinations);
    run->queues = arena_alloc(run->arena, (run->count + 1) * sizeof *run->queues);
    struct progress *list = arena_alloc(run->arena, (run->count + 1) * sizeof *list);
    for (size_t i = 0; i < run->count; i++) {
        snprintf(list[i].name, sizeof list[i].name, "%s", destinations[i].name);
        for (size_t j = 0; j < kept.count && kept.term == term; j++) {
            if (str_eq(kept.list[j].name, list[i].name)) {
                list[i] = kept.list[j];
            }
        }
        const uint64_t settings = hash_settings(destinations[i].receiver);
        if (settings != list[i].settings && list[i].failures == 0) {
            list[i].is_failing = false; /* only a test of other settings has failed */
        }
        list[i].settings = settings;
        list[i].attempt_ms = restarts ? 0 : list[i].attempt_ms;
        run->queues[i].destination = destinations[i];
        run->queues[i].waited_ms = list[i].news_since_ms != 0 ? time_mono_ms() - list[i].news_since_ms : 0;
    }
    arena_clear(&kept.arena);
    kept.list = arena_memdup(&kept.arena, list, (run->count + 1) * sizeof *list);
    kept.count = run->count;
    kept.term = term;
}

void delivery_note_test(const struct destination *destination, const struct send_failure *failure)
{
    struct tested result;
    size_t at = 0;
    if (!daemon_leads(the_daemon)) {
        return;
    }
    snprintf(result.name, sizeof result.name, "%s %s", destination->receiver->name, destination->address);
    snprintf(result.reason, sizeof result.reason, "%s", failure != NULL ? failure->reason : "");
    pthread_mutex_lock(&tests.lock);
    while (at < tests.count && !str_eq(tests.list[at].name, result.name)) {
        at++;
    }
    if (at < ALERT_DESTINATIONS_MAX) { /* more than that many exist only while receivers are being replaced */
        tests.list[at] = result;
        tests.count += at == tests.count;
    }
    pthread_mutex_unlock(&tests.lock);
}

/* A destination whose deliveries fail keeps their state. */
static void apply_tests(void)
{
    pthread_mutex_lock(&tests.lock);
    for (struct progress *one = kept.list; one < kept.list + kept.count; one++) {
        for (const struct tested *test = tests.list; test < tests.list + tests.count; test++) {
            if (one->failures == 0 && str_eq(test->name, one->name)) {
                one->is_failing = !str_empty(test->reason);
                snprintf(one->reason, sizeof one->reason, "%s", test->reason);
            }
        }
    }
    tests.count = 0;
    pthread_mutex_unlock(&tests.lock);
}

static bool has_tests(void)
{
    pthread_mutex_lock(&tests.lock);
    const bool any = tests.count > 0;
    pthread_mutex_unlock(&tests.lock);
    return any;
}

static bool send_head(const struct queue *queue, const struct progress *progress, struct send_failure *failure)
{
    if (alert_send(&queue->destination, queue->head, failure)) {
        return true;
    }
    if (queue->head == NULL || !failure->refuses_content || progress->failures + 1 < REFUSALS_MAX) {
        return false;
    }
    Covey__V1__AlertMessage subject = *queue->head;
    subject.n_alerts = subject.n_incidents = 0;
    return alert_send(&queue->destination, &subject, failure);
}

/* The message's age counts too, so that a new leader does not end the condition only to find it again. So does a
 * long Retry-After, during which no further attempt would find it. */
static void record_failure(const struct queue *queue, struct progress *progress, const struct send_failure *failure,
                           int64_t began_ms)
{
    const int64_t now_ms = time_mono_ms(), limit_ms = speedup_shorten(FAILING_MS);
    const Google__Protobuf__Timestamp *created = queue->head != NULL ? queue->head->created_at : NULL;
    if (progress->failures++ == 0) {
        progress->failing_since_ms = began_ms;
    }
    if (!str_eq(progress->reason, failure->reason)) {
        log_warn("alerts.failed", "receiver=%s error=\"%s\"", queue->destination.receiver->name, failure->reason);
    }
    snprintf(progress->reason, sizeof progress->reason, "%s", failure->reason);
    progress->attempt_ms = now_ms + alert_retry_ms(progress->failures, failure);
    progress->is_failing = progress->is_failing || now_ms - progress->failing_since_ms >= limit_ms ||
                           failure->retry_after_s * 1000 >= limit_ms ||
                           (created != NULL && time_unix_ns() / 1000000 - (created->seconds + 1) * 1000 >= limit_ms);
}

static void attempt(void *ud, size_t index, struct arena *arena)
{
    const struct run *run = ud;
    const struct queue *queue = &run->queues[run->attempts[index]];
    struct progress *progress = &kept.list[run->attempts[index]];
    const int64_t began_ms = time_mono_ms(), interval_ms = queue->destination.receiver->interval_s * 1000;
    struct send_failure failure;
    struct error err = ERROR_INIT;
    const bool was_sent = queue->head != NULL && progress->sent_id == queue->head_id;
    if (!was_sent && !send_head(queue, progress, &failure)) {
        record_failure(queue, progress, &failure, began_ms);
    } else {
        progress->failures = 0;
        progress->is_failing = false;
        progress->reason[0] = '\0';
        progress->attempt_ms = queue->head != NULL ? 0 : INT64_MAX;
        progress->sent_id = queue->head_id;
        if (queue->head != NULL && queue_remove(queue->head_id, &err) != STATUS_OK) {
            log_info("alerts.queue", "error=\"%s\" text=\"trying again\"", err.text);
        }
    }
    if (queue->head == NULL && progress->attempt_ms > began_ms + speedup_shorten(interval_ms)) {
        progress->attempt_ms = began_ms + speedup_shorten(interval_ms);
    }
}

/* Returns the time of the next attempt. */
static int64_t send_due(struct run *run)
{
    bool has_work[ALERT_DESTINATIONS_MAX] = {false};
    size_t count = 0;
    int64_t next_ms = INT64_MAX;
    for (size_t i = 0; i < run->count; i++) {
        const struct queue *queue = &run->queues[i];
        struct progress *progress = &kept.list[i];
        if (!queue->has_news || progress->news_since_ms == 0) {
            progress->news_since_ms = queue->has_news ? time_mono_ms() : 0;
        }
        has_work[i] = queue->head != NULL || queue->destination.receiver->type == RECEIVER_HEARTBEAT;
        if (has_work[i] && progress->attempt_ms <= time_mono_ms()) {
            run->attempts[count++] = i;
        }
    }
    members_each(count, attempt, run);
    for (size_t i = 0; i < run->count; i++) {
        next_ms = has_work[i] && kept.list[i].attempt_ms < next_ms ? kept.list[i].attempt_ms : next_ms;
    }
    return next_ms;
}

static void report_failures(const struct run *run)
{
    struct arena *arena = run->arena;
    struct condition *list = arena_alloc(arena, (run->receivers.count + run->count + 1) * sizeof *list);
    struct condition one = {.kind = WARNING_ALERT_RECEIVER, .by_leader = true};
    size_t count = 0;
    for (size_t i = 0; i < run->receivers.count; i++) {
        const struct receiver *receiver = &run->receivers.list[i];
        if (receiver->problem != NULL) {
            one.part = arena_printf(arena, "%s ", receiver->name);
            one.cause = arena_printf(arena, "The receiver %s is invalid: %s.", receiver->name, receiver->problem);
            one.advice = advise(
                arena, "Correct the receiver's settings with %p, or remove the receiver.",
                ACTION(arena, ALERT_SET, .name = receiver->name, .config = {{READER_CHOOSES, .placeholder = "VALUE"}}));
            list[count++] = one;
        }
    }
    for (size_t i = 0; i < run->count; i++) {
        const struct destination *destination = &run->queues[i].destination;
        const struct receiver *receiver = destination->receiver;
        if (kept.list[i].is_failing) {
            one.part = destination->name;
            one.cause = arena_printf(
                arena, "The receiver %s (%s) gets no %s: %s.", receiver->name,
                receiver->type == RECEIVER_EMAIL ? destination->address : receiver_destination(receiver, arena),
                receiver->type == RECEIVER_HEARTBEAT ? "heartbeats" : "alerts", kept.list[i].reason);
            one.advice = advise(arena, "Repair the receiver or its settings, and run %p.",
                                ACTION(arena, ALERT_TEST, .name = receiver->name));
            list[count++] = one;
        }
    }
    if (daemon_leads(the_daemon)) {
        conditions_replace(WARNING_ALERT_RECEIVER, true, list, count);
    }
}

static int serve_queues(struct run *run, struct error *err)
{
    int64_t plan_ms = INT64_MAX;
    atomic_store(&warnings_changed, false);
    const bool restarts = atomic_exchange(&must_restart, false);
    if (daemon_read(the_daemon, DB_LOCAL, read_receivers, &run->receivers, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    receivers_complete(&run->receivers, ERROR_IGNORED); /* report_failures() names each problem */
    atomic_store(&has_receivers, run->receivers.count > 0);
    follow_destinations(run, restarts);
    apply_tests();
    if (queues_update(run->queues, run->count, run->arena, &plan_ms, err) != STATUS_OK) {
        return (int)err->code;
    }
    plan_ms = plan_ms != INT64_MAX ? time_mono_ms() + plan_ms : INT64_MAX;
    const int64_t attempt_ms = send_due(run);
    report_failures(run);
    atomic_store(&due_ms, attempt_ms < plan_ms ? attempt_ms : plan_ms);
    return STATUS_OK;
}

static void run_job(void)
{
    struct error err = ERROR_INIT;
    struct arena arena;
    struct run run = {.arena = &arena, .receivers.arena = &arena};
    arena_init(&arena);
    if (serve_queues(&run, &err) != STATUS_OK) {
        atomic_store(&due_ms, 0);
        scheduler_fail(&err);
    }
    arena_clear(&arena);
}

static bool job_is_due(int64_t elapsed_ms)
{
    return elapsed_ms >= speedup_shorten(RUN_GAP_MS) &&
           (atomic_load(&must_restart) || has_tests() || time_mono_ms() >= atomic_load(&due_ms) ||
            (atomic_load(&warnings_changed) && atomic_load(&has_receivers)));
}

void delivery_restart(void)
{
    atomic_store(&must_restart, true);
}

static void note_warnings(void)
{
    atomic_store(&warnings_changed, true);
}

void delivery_register(void)
{
    static const char *const config[] = {"config", NULL}, *const warnings[] = {"warnings", "nodes", "nodes_reboots",
                                                                               "nodes_transfers", NULL};
    static const struct table_watch watches[] = {{config, delivery_restart}, {warnings, note_warnings}};
    static const struct scheduler_job job = {.name = "alerts", .is_due = job_is_due, .run = run_job, .settles = true};
    arena_init(&kept.arena);
    table_watch_add(&watches[0]);
    table_watch_add(&watches[1]);
    scheduler_add(&job);
}

const char *delivery_problem(const char *receiver, struct arena *arena)
{
    const struct condition_list list = conditions_list(true, arena);
    const char *prefix = arena_printf(arena, "%s ", receiver), *problem = "";
    for (size_t i = 0; i < list.count; i++) {
        if (list.items[i].kind == WARNING_ALERT_RECEIVER && str_prefix(list.items[i].part, prefix)) {
            problem = arena_printf(arena, "%s%s%s", problem, *problem != '\0' ? " " : "", list.items[i].cause);
        }
    }
    return problem;
}
