/* See idle_round.h. A round is a list with one entry for each member. Several tasks take these entries, so that a slow
 * member does not delay the others. */
#include "idle_round.h"

#include "idle.h"
#include "queue.h"
#include "server/core/base/background_task.h"
#include "server/core/base/names.h"
#include <pthread.h>
#include <stdlib.h>

enum {
    TASKS = 8,
    BATCH_MAX = 128,  /* instances in one call and one write */
    CHECK_MS = 15000, /* after that, each instance's update makes its own check */
};

struct due_instance {
    int64_t id, minute;
    const char *project, *name;
    bool confirmed;
};

struct idle_round {
    struct idle_round *next;
    uint64_t member;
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

/* An update also reports missing replicas and removes surplus ones, which a new date does not. */
static int load_check(struct sql *sql, struct batch *batch, struct due_instance *due, struct error *err)
{
    struct idle_check *check = &batch->checks[batch->check_count];
    struct instance *instance = NULL;
    struct replica_targets targets;
    int64_t holders = 0;
    if (instance_load_id(sql, due->id, &batch->arena, &instance, err) != STATUS_OK ||
        replica_targets_choose(sql, instance, &batch->online, &batch->arena, &targets, err) != STATUS_OK ||
        idle_check_load(sql, instance, &batch->online, &targets, &batch->arena, check, err) != STATUS_OK ||
        sql_get_int(sql, &holders, err, "SELECT count(DISTINCT node_id) FROM instances_replicas WHERE instance_id = ?1",
                    "i", due->id) != STATUS_OK) {
        return (int)err->code;
    }
    if (check->possible && instance->member == batch->member && targets.suitable_count == targets.wanted &&
        (size_t)holders == targets.count) {
        batch->checked[batch->check_count++] = due;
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

static int write_batch(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct batch *batch = ud;
    for (size_t i = 0; i < batch->check_count; i++) {
        struct due_instance *due = batch->checked[i];
        struct error why = ERROR_INIT;
        due->confirmed = batch->checks[i].unchanged &&
                         !name_locked(REPLICAS_LOCK, instance_uuid(batch->checks[i].instance)) &&
                         idle_check_confirm(sql, &batch->checks[i], &why) == STATUS_OK;
        if (why.code != STATUS_OK && why.code != STATUS_ABORTED) {
            *err = why;
            return (int)why.code;
        }
    }
    return STATUS_OK;
}

/* Returns whether the write was made. */
static bool confirm_unchanged(struct batch *batch)
{
    batch->checks = arena_alloc(&batch->arena, batch->count * sizeof *batch->checks);
    batch->checked = arena_alloc(&batch->arena, batch->count * sizeof(void *));
    online_members(&batch->online, &batch->arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_batch, batch, NULL, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    idle_checks_run(batch->checks, batch->check_count, CHECK_MS, &batch->arena);
    for (size_t i = 0; i < batch->check_count; i++) {
        if (batch->checks[i].unchanged) {
            return daemon_write(the_daemon, NULL, write_batch, batch, NULL, NULL, NULL, ERROR_IGNORED) == STATUS_OK;
        }
    }
    return false;
}

static void finish_member(struct idle_round *round, bool may_block)
{
    for (size_t first = 0; first < round->count; first += BATCH_MAX) {
        const size_t rest = round->count - first;
        struct batch batch = {
            .member = round->member, .items = &round->items[first], .count = rest < BATCH_MAX ? rest : BATCH_MAX};
        arena_init(&batch.arena);
        const bool written = may_block && background_pause(0) && confirm_unchanged(&batch);
        arena_clear(&batch.arena);
        for (const struct due_instance *due = batch.items; due < batch.items + batch.count; due++) {
            if (!written || !due->confirmed) {
                replicas_queue_add(due->id, due->project, due->name, due->minute);
            }
        }
    }
    arena_clear(&round->arena);
    free(round);
}

static struct {
    pthread_mutex_t lock; /* protects `waiting` */
    struct idle_round *waiting;
    struct background_task tasks[TASKS];
} rounds = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* Replaces the waiting entries, and returns the former ones. */
static struct idle_round *exchange_waiting(struct idle_round *next)
{
    pthread_mutex_lock(&rounds.lock);
    struct idle_round *former = rounds.waiting;
    rounds.waiting = next;
    pthread_mutex_unlock(&rounds.lock);
    return former;
}

static int64_t finish_waiting(void *ud)
{
    for (;;) {
        pthread_mutex_lock(&rounds.lock);
        struct idle_round *round = rounds.waiting;
        if (round != NULL) {
            rounds.waiting = round->next;
        }
        pthread_mutex_unlock(&rounds.lock);
        if (round == NULL) {
            return BACKGROUND_DONE;
        }
        finish_member(round, true);
    }
}

void idle_round_register(void)
{
    for (size_t i = 0; i < TASKS; i++) {
        rounds.tasks[i] = (struct background_task){.name = "replicas.idle", .run = finish_waiting};
    }
}

void idle_round_add(struct idle_round **round, const struct instance *instance, int64_t minute)
{
    struct idle_round **at = round;
    while (*at != NULL && (*at)->member != instance->member) {
        at = &(*at)->next;
    }
    if (*at == NULL) {
        *at = xcalloc(1, sizeof **at);
        (*at)->member = instance->member;
        arena_init(&(*at)->arena);
    }
    struct idle_round *own = *at;
    own->items = arena_grow(&own->arena, own->items, own->count, sizeof *own->items);
    own->items[own->count++] = (struct due_instance){.id = instance->id,
                                                     .minute = minute,
                                                     .project = arena_strdup(&own->arena, instance->project),
                                                     .name = arena_strdup(&own->arena, instance->name)};
}

/* Entries that still wait when the next round begins go to the queue unchecked. */
void idle_round_start(struct idle_round *round)
{
    if (round == NULL) {
        return;
    }
    for (struct idle_round *late = exchange_waiting(round), *next; late != NULL; late = next) {
        next = late->next;
        finish_member(late, false);
    }
    for (size_t i = 0; i < TASKS; i++) {
        background_task_request(&rounds.tasks[i]);
    }
}
