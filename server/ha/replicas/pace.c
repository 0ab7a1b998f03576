/* See pace.h. */
#include "pace.h"

#include "idle_round.h"
#include "proto/core/time_units.h"
#include "proto/rpc/account.h"
#include "queue.h"
#include "replicas.h"
#include "server/core/base/names.h"
#include "server/core/base/routine.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/keys/key_table.h"
#include "server/model/schedule.h"
#include <pthread.h>
#include <stdlib.h>
#include <uthash.h>

enum {
    TICK_MS = 1000,    /* of the scheduler; the job itself waits for the rest */
    TOGETHER_MS = 200, /* instances that are due so closely share a check */
    SECOND_MS = 1000,
};

struct paced {
    int64_t instance;
    uint64_t member;
    char *project, *name, *uuid;
    struct pace pace;
    struct pace_mark mark;
    int64_t equal_ms, equal_taken_ns;
    bool is_noted, has_turn, was_idle;
    UT_hash_handle hh;
};

static struct {
    pthread_mutex_t lock; /* protects the other fields, and the entries; only that of names.h is taken inside it */
    struct paced *all;
    uint64_t term; /* in which the entries were noted */
} paces = {.lock = PTHREAD_MUTEX_INITIALIZER};

static const char *schedule_of(const struct instance *instance)
{
    return key_value(&instance_keys, REPLICA_SCHEDULE, settings_get(&instance->expanded.config, REPLICA_SCHEDULE));
}

int64_t pace_accepted_s(const struct instance *instance)
{
    return schedule_within_s(schedule_of(instance));
}

static bool has_short_loss(const struct instance *instance)
{
    const int64_t accepted_s = pace_accepted_s(instance);
    return accepted_s > 0 && accepted_s * SECOND_MS < PACE_MINUTE_MS;
}

const char *pace_minutes(const struct instance *instance)
{
    return has_short_loss(instance) ? "* * * * *" : pace_accepted_s(instance) > 0 ? "@never" : schedule_of(instance);
}

bool pace_is_between_minutes(const struct op *op, const struct instance *instance)
{
    return has_short_loss(instance) && str_eq(op_requestor(op)->address, ROUTINE_ADDRESS);
}

bool pace_skips_guest(const struct op *op, const struct instance *instance)
{
    return pace_is_between_minutes(op, instance) ||
           (has_short_loss(instance) && str_eq(op_requestor(op)->address, SCHEDULER_ADDRESS));
}

/* ---- the table; the caller has the lock ---- */

static struct paced *find(int64_t instance)
{
    struct paced *one = NULL;
    HASH_FIND(hh, paces.all, &instance, sizeof instance, one);
    return one;
}

static void keep_only(bool keeps_noted)
{
    struct paced *one = paces.all;
    HASH_CLEAR(hh, paces.all);
    for (struct paced *next = NULL; one != NULL; one = next) {
        next = one->hh.next;
        if (keeps_noted && one->is_noted) {
            one->is_noted = false;
            HASH_ADD(hh, paces.all, instance, sizeof one->instance, one);
        } else {
            free(one->project);
            free(one->name);
            free(one->uuid);
            free(one);
        }
    }
}

/* What this member knew as an earlier leader is outdated. */
static void lock_paces(void)
{
    const uint64_t term = daemon_term(the_daemon);
    pthread_mutex_lock(&paces.lock);
    if (paces.term < term) {
        paces.term = term;
        keep_only(false);
    }
}

static void replace_text(char **text, const char *value)
{
    free(*text);
    *text = xstrdup(value);
}

/* ---- the sweep's side ---- */

/* What a replica lacked under the former schedule says nothing about the new one, so the first turn is only due. */
void pace_note(const struct instance *instance, int64_t newest_ns)
{
    const int64_t accepted_ms = pace_accepted_s(instance) * SECOND_MS, now_ms = time_mono_ms();
    const int64_t age_ms = (time_unix_ns() - newest_ns) / NS_PER_MS;
    lock_paces();
    struct paced *one = find(instance->id);
    if (one == NULL) {
        one = xcalloc(1, sizeof *one);
        *one = (struct paced){.instance = instance->id, .equal_taken_ns = INT64_MAX};
        HASH_ADD(hh, paces.all, instance, sizeof one->instance, one);
    }
    if (one->pace.accepted_ms != accepted_ms) {
        one->pace = (struct pace){.accepted_ms = accepted_ms, .covered_ms = now_ms - accepted_ms};
        pace_begin_turn(&one->pace, one->pace.covered_ms); /* for one that is under way */
    }
    if (age_ms >= 0 && now_ms - age_ms > one->pace.covered_ms) {
        one->pace.covered_ms = now_ms - age_ms;
    }
    one->is_noted = true;
    one->member = instance->member;
    replace_text(&one->project, instance->project);
    replace_text(&one->name, instance->name);
    replace_text(&one->uuid, instance_uuid(instance));
    pthread_mutex_unlock(&paces.lock);
}

void pace_end_round(void)
{
    lock_paces();
    keep_only(true);
    pthread_mutex_unlock(&paces.lock);
}

/* ---- a turn ---- */

struct pace_mark pace_mark_get(int64_t instance)
{
    lock_paces();
    const struct paced *one = find(instance);
    const struct pace_mark mark = one != NULL ? one->mark : (struct pace_mark){0};
    pthread_mutex_unlock(&paces.lock);
    return mark;
}

void pace_mark_set(int64_t instance, struct pace_mark mark)
{
    lock_paces();
    struct paced *one = find(instance);
    if (one != NULL) {
        one->mark = mark;
    }
    pthread_mutex_unlock(&paces.lock);
}

void pace_end(int64_t instance, enum pace_outcome outcome, int64_t taken_ns)
{
    lock_paces();
    struct paced *one = find(instance);
    if (one != NULL && one->has_turn) {
        one->has_turn = false;
        one->was_idle = outcome == PACE_UNCHANGED;
        pace_end_turn(&one->pace, outcome, time_mono_ms());
        if (one->was_idle) {
            one->equal_ms = one->pace.began_ms;
            one->equal_taken_ns = taken_ns;
        }
    }
    pthread_mutex_unlock(&paces.lock);
}

static int64_t whole_seconds(int64_t ms)
{
    return (ms + SECOND_MS / 2) / SECOND_MS;
}

bool pace_report(const struct instance *instance, struct pace_report *out)
{
    const int64_t accepted_s = pace_accepted_s(instance), now_ms = time_mono_ms();
    lock_paces();
    const struct paced *one = find(instance->id);
    const bool is_known = one != NULL && one->pace.accepted_ms == accepted_s * SECOND_MS;
    if (is_known) {
        *out = (struct pace_report){.accepted_s = accepted_s,
                                    .loss_s = whole_seconds(pace_loss_ms(&one->pace, now_ms)),
                                    .is_behind = pace_is_behind(&one->pace, now_ms),
                                    .is_too_costly = one->pace.is_too_costly,
                                    .equal_s = whole_seconds(now_ms - one->equal_ms),
                                    .equal_taken_ns = one->equal_taken_ns};
    }
    pthread_mutex_unlock(&paces.lock);
    return is_known;
}

/* ---- the job ---- */

/* The milliseconds until the next turn; at most TICK_MS. */
static int64_t wait_ms(void)
{
    const int64_t now_ms = time_mono_ms();
    int64_t least_ms = TICK_MS;
    lock_paces();
    for (const struct paced *one = paces.all; one != NULL; one = one->hh.next) {
        const int64_t rest_ms = pace_due_ms(&one->pace) - now_ms;
        least_ms = !one->has_turn && rest_ms < least_ms ? rest_ms : least_ms;
    }
    pthread_mutex_unlock(&paces.lock);
    return least_ms > 0 ? least_ms : 0;
}

static void begin_turns(void)
{
    struct idle_round *round = NULL;
    const int64_t now_ms = time_mono_ms();
    lock_paces();
    for (struct paced *one = paces.all; one != NULL; one = one->hh.next) {
        if (one->has_turn || pace_due_ms(&one->pace) > now_ms + TOGETHER_MS) {
            continue;
        }
        pace_begin_turn(&one->pace, now_ms);
        one->has_turn = !name_locked(REPLICAS_LOCK, one->uuid);
        if (one->has_turn) {
            const struct idle_due due = {one->instance, QUEUE_PACED, one->project, one->name};
            idle_round_add(&round, one->member, one->was_idle ? ROUND_PACED_IDLE : ROUND_PACED_ACTIVE, due);
        } else {
            pace_end_turn(&one->pace, PACE_SKIPPED, now_ms);
        }
    }
    pthread_mutex_unlock(&paces.lock);
    idle_round_start(round);
}

static bool is_due(int64_t elapsed_ms)
{
    return wait_ms() < TICK_MS;
}

/* It ends within a tick, because only the scheduler knows whether this member may go on. */
static void run_turns(void)
{
    const int64_t until_ms = time_mono_ms() + TICK_MS;
    for (int64_t ms = wait_ms(); time_mono_ms() + ms < until_ms && background_pause(ms); ms = wait_ms()) {
        begin_turns();
    }
}

void pace_register(void)
{
    static const struct scheduler_job job = {.name = "replicas.pace", .is_due = is_due, .run = run_turns};
    scheduler_add(&job);
}
