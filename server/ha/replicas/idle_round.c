/* See idle_round.h. A round is a list with one entry for each member and kind. Several tasks take these entries, so
 * that a slow member does not delay the others. */
#include "idle_round.h"

#include "idle.h"
#include "pace.h"
#include "queue.h"
#include "send_volumes.h"
#include "server/core/base/background_task.h"
#include "server/core/base/names.h"
#include "server/services/instances/run/power.h"
#include "suspension.h"
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

enum {
    TASKS = 8,
    BATCH_MAX = 128,  /* instances in one call and one write */
    CHECK_MS = 15000, /* after that, each instance's update makes its own check */
};

struct due_instance {
    struct idle_due due;
    bool needs_no_update;
    /* The rest is only for a pace. */
    enum pace_outcome outcome; /* if it needs no update */
    bool is_between_minutes;   /* the update of each minute advances the dates, and does everything else */
    int64_t taken_ns;          /* of its oldest replica that gets updates; 0 if one is missing */
};

struct idle_round {
    struct idle_round *next;
    uint64_t member;
    enum round_kind kind;
    struct arena arena;
    struct due_instance *items;
    size_t count;
};

struct batch {
    uint64_t member;
    struct due_instance *items;
    size_t count;
    struct arena arena;
    struct online_members online;
    struct idle_check *checks;
    struct due_instance **checked; /* for each check */
    size_t check_count;
};

static void settle(struct due_instance *item, enum pace_outcome outcome)
{
    item->needs_no_update = true;
    item->outcome = outcome;
}

/* ---- the rows ---- */

static bool sends_differences(const Covey__Internal__V1__SnapshotVolumeRequest *source)
{
    bool sends = replica_keeps_base(source->volume->pool);
    for (size_t i = 0; i < source->n_others; i++) {
        sends = sends && replica_keeps_base(source->others[i]->volume->pool);
    }
    return sends;
}

static int load_oldest_date(struct sql *sql, const struct replica_targets *targets, struct due_instance *item,
                            struct error *err)
{
    int status = STATUS_OK;
    item->taken_ns = INT64_MAX;
    for (size_t i = 0; i < targets->count && status == STATUS_OK; i++) {
        status = sql_get_int(sql, &item->taken_ns, err,
                             "SELECT min(?3, coalesce(max(taken_date), 0)) FROM instances_replicas"
                             " WHERE instance_id = ?1 AND node_id = ?2 AND snapshot_id = 0",
                             "iii", item->due.id, (int64_t)targets->members[i], item->taken_ns);
    }
    return status;
}

/* The sweep may not have seen yet that the instance has failed, or has got the schedule @never. */
static int load_pace(struct sql *sql, struct batch *batch, const struct idle_check *check,
                     const struct replica_targets *targets, struct due_instance *item, struct error *err)
{
    const struct instance *instance = check->instance;
    const int64_t accepted_s = pace_accepted_s(instance);
    struct power power = {0};
    struct planned_shutdown shutdown;
    if (power_read(sql, instance->id, &batch->arena, &power, err) != STATUS_OK ||
        planned_shutdown_load(sql, instance->member, &shutdown, err) != STATUS_OK ||
        load_oldest_date(sql, targets, item, err) != STATUS_OK) {
        return (int)err->code;
    }
    item->needs_no_update = accepted_s == 0 || targets->count == 0 || instance->member != batch->member ||
                            !str_empty(power.error) || !str_empty(shutdown.run);
    if (!item->needs_no_update && item->is_between_minutes && !sends_differences(check->source)) {
        settle(item, PACE_TOO_COSTLY);
    }
    return STATUS_OK;
}

/* An update also reports missing replicas and removes surplus ones, which a new date does not. */
static int load_check(struct sql *sql, struct batch *batch, struct due_instance *item, struct error *err)
{
    struct idle_check *check = &batch->checks[batch->check_count];
    struct instance *instance = NULL;
    struct replica_targets targets;
    struct replica_targets recipients;
    int64_t holders = 0;
    if (instance_load_id(sql, item->due.id, &batch->arena, &instance, err) != STATUS_OK ||
        replica_targets_choose(sql, instance, &batch->online, &batch->arena, &targets, err) != STATUS_OK) {
        return (int)err->code;
    }
    item->is_between_minutes = item->due.minute == QUEUE_PACED && !str_eq(pace_minutes(instance), "@never");
    replica_recipients_choose(instance, &targets, item->is_between_minutes, NULL, &recipients);
    if (idle_check_load(sql, instance, &batch->online, &recipients, &batch->arena, check, err) != STATUS_OK ||
        sql_get_int(sql, &holders, err, "SELECT count(DISTINCT node_id) FROM instances_replicas WHERE instance_id = ?1",
                    "i", item->due.id) != STATUS_OK ||
        (item->due.minute == QUEUE_PACED && load_pace(sql, batch, check, &recipients, item, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const bool is_complete = targets.suitable_count == targets.wanted && (size_t)holders == targets.count;
    if (!item->needs_no_update && instance->member == batch->member &&
        (item->is_between_minutes || (check->possible && is_complete))) {
        batch->checked[batch->check_count++] = item;
    }
    return STATUS_OK;
}

static int read_batch(struct sql *sql, void *ud, struct error *err)
{
    struct batch *batch = ud;
    batch->check_count = 0;
    for (size_t i = 0; i < batch->count; i++) {
        load_check(sql, batch, &batch->items[i], ERROR_IGNORED); /* the instance's update reports a failure */
    }
    return STATUS_OK;
}

/* ---- the hosts ---- */

/* A flush follows each new mark: that of the full check, or of the update that gives the replicas a later date. */
static void compare_mark(const struct idle_check *check, struct due_instance *item)
{
    struct pace_mark mark = pace_mark_get(item->due.id);
    if (!str_empty(check->mark) && str_eq(check->mark, mark.times) && item->taken_ns >= mark.taken_ns) {
        settle(item, PACE_UNCHANGED);
        return;
    }
    const int64_t now_ns = time_unix_ns();
    snprintf(mark.times, sizeof mark.times, "%s", check->mark);
    mark.taken_ns = now_ns > check->date.taken_ns ? now_ns : check->date.taken_ns;
    pace_mark_set(item->due.id, mark);
}

/* The times of files need no flush, which would write the cached data of all instances in the pool. Leaves the checks
 * that can still show an instance to be unchanged. */
static void compare_marks(struct batch *batch)
{
    size_t count = 0;
    idle_marks_read(batch->checks, batch->check_count, CHECK_MS, &batch->arena);
    for (size_t i = 0; i < batch->check_count; i++) {
        struct due_instance *item = batch->checked[i];
        if (item->is_between_minutes) {
            compare_mark(&batch->checks[i], item);
        }
        if (!item->needs_no_update && batch->checks[i].possible) {
            batch->checks[count] = batch->checks[i];
            batch->checked[count++] = item;
        }
    }
    batch->check_count = count;
}

static bool needs_date(const struct batch *batch, size_t index)
{
    return batch->checks[index].unchanged && !batch->checked[index]->is_between_minutes;
}

static int write_batch(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct batch *batch = ud;
    for (size_t i = 0; i < batch->check_count; i++) {
        struct idle_check *check = &batch->checks[i];
        struct error why = ERROR_INIT;
        if (needs_date(batch, i)) {
            check->unchanged = !name_locked(REPLICAS_LOCK, instance_uuid(check->instance)) &&
                               idle_check_confirm(sql, check, &why) == STATUS_OK;
        }
        if (why.code != STATUS_OK && why.code != STATUS_ABORTED) {
            *err = why;
            return (int)why.code;
        }
    }
    return STATUS_OK;
}

static void settle_unchanged(struct batch *batch)
{
    bool needs_write = false;
    for (size_t i = 0; i < batch->check_count; i++) {
        needs_write = needs_write || needs_date(batch, i);
    }
    const bool is_written =
        needs_write && daemon_write(the_daemon, NULL, write_batch, batch, NULL, NULL, NULL, ERROR_IGNORED) == STATUS_OK;
    for (size_t i = 0; i < batch->check_count; i++) {
        struct due_instance *item = batch->checked[i];
        if (batch->checks[i].unchanged && (is_written || item->is_between_minutes)) {
            settle(item, PACE_UNCHANGED);
        }
        if (item->needs_no_update && item->is_between_minutes) {
            struct pace_mark mark = pace_mark_get(item->due.id);
            mark.taken_ns = item->taken_ns;
            pace_mark_set(item->due.id, mark);
        }
    }
}

static void check_batch(struct batch *batch, enum round_kind kind)
{
    batch->checks = arena_alloc(&batch->arena, batch->count * sizeof *batch->checks);
    batch->checked = arena_alloc(&batch->arena, batch->count * sizeof(void *));
    online_members(&batch->online, &batch->arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_batch, batch, NULL, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    if (kind != ROUND_MINUTE) {
        compare_marks(batch);
    }
    idle_checks_run(batch->checks, batch->check_count, CHECK_MS, &batch->arena);
    settle_unchanged(batch);
}

static void finish_member(struct idle_round *round, bool may_block)
{
    for (size_t first = 0; first < round->count; first += BATCH_MAX) {
        const size_t rest = round->count - first;
        struct batch batch = {
            .member = round->member, .items = &round->items[first], .count = rest < BATCH_MAX ? rest : BATCH_MAX};
        arena_init(&batch.arena);
        if (may_block && background_pause(0)) {
            check_batch(&batch, round->kind);
        }
        arena_clear(&batch.arena);
        for (const struct due_instance *item = batch.items; item < batch.items + batch.count; item++) {
            if (!item->needs_no_update) {
                replicas_queue_add(item->due.id, item->due.project, item->due.name, item->due.minute);
            } else if (round->kind != ROUND_MINUTE) {
                pace_end(item->due.id, item->outcome, item->taken_ns);
            }
        }
    }
    arena_clear(&round->arena);
    free(round);
}

/* ---- the tasks ---- */

struct lane {        /* the entries that one task at a time handles, so that a slow member cannot take all tasks */
    uint64_t member; /* 0: none */
    enum round_kind kind;
};

static struct {
    pthread_mutex_t lock; /* protects `waiting` and `lanes` */
    struct idle_round *waiting;
    struct lane lanes[TASKS];
    struct background_task tasks[TASKS];
} rounds = {.lock = PTHREAD_MUTEX_INITIALIZER};

static bool is_in_work(const struct idle_round *round)
{
    for (size_t i = 0; i < TASKS; i++) {
        if (rounds.lanes[i].member == round->member && rounds.lanes[i].kind == round->kind) {
            return true;
        }
    }
    return false;
}

static struct idle_round *take_waiting(struct lane *own)
{
    pthread_mutex_lock(&rounds.lock);
    *own = (struct lane){0};
    struct idle_round **at = &rounds.waiting;
    while (*at != NULL && is_in_work(*at)) {
        at = &(*at)->next;
    }
    struct idle_round *round = *at;
    if (round != NULL) {
        *at = round->next;
        *own = (struct lane){round->member, round->kind};
    }
    pthread_mutex_unlock(&rounds.lock);
    return round;
}

static int64_t finish_waiting(void *lane)
{
    for (struct idle_round *round = take_waiting(lane); round != NULL; round = take_waiting(lane)) {
        finish_member(round, true);
    }
    return BACKGROUND_DONE;
}

void idle_round_register(void)
{
    for (size_t i = 0; i < TASKS; i++) {
        rounds.tasks[i] =
            (struct background_task){.name = "replicas.idle", .run = finish_waiting, .ud = &rounds.lanes[i]};
    }
}

void idle_round_add(struct idle_round **round, uint64_t member, enum round_kind kind, struct idle_due due)
{
    struct idle_round **at = round;
    while (*at != NULL && ((*at)->member != member || (*at)->kind != kind)) {
        at = &(*at)->next;
    }
    if (*at == NULL) {
        *at = xcalloc(1, sizeof **at);
        (*at)->member = member;
        (*at)->kind = kind;
        arena_init(&(*at)->arena);
    }
    struct idle_round *own = *at;
    due.project = arena_strdup(&own->arena, due.project);
    due.name = arena_strdup(&own->arena, due.name);
    own->items = arena_grow(&own->arena, own->items, own->count, sizeof *own->items);
    /* A turn may begin only if its rows allow that, and the update of a minute has been allowed by the sweep. */
    own->items[own->count++] =
        (struct due_instance){.due = due, .needs_no_update = kind != ROUND_MINUTE, .outcome = PACE_SKIPPED};
}

/* Entries of a minute that still wait when the next one begins go to the queue unchecked. An instance with a pace has
 * only one turn at a time. */
void idle_round_start(struct idle_round *round)
{
    if (round == NULL) {
        return;
    }
    struct idle_round *late = NULL, **at = &rounds.waiting;
    size_t count = 0;
    for (const struct idle_round *one = round; one != NULL; one = one->next) {
        count++;
    }
    pthread_mutex_lock(&rounds.lock);
    for (struct idle_round *one = *at; one != NULL; one = *at) {
        if (one->kind == ROUND_MINUTE && round->kind == ROUND_MINUTE) {
            *at = one->next;
            one->next = late;
            late = one;
        } else {
            at = &one->next;
            count++;
        }
    }
    *at = round;
    for (size_t i = 0; i < TASKS && count > 0; i++) { /* a task with a lane looks at the list again afterwards */
        count -= rounds.lanes[i].member == 0 && background_task_request(&rounds.tasks[i]);
    }
    pthread_mutex_unlock(&rounds.lock);
    for (struct idle_round *next = NULL; late != NULL; late = next) {
        next = late->next;
        finish_member(late, false);
    }
}
