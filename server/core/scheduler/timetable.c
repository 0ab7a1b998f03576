/* See timetable.h. */
#include "timetable.h"

#include "proto/core/cleanup.h"
#include "proto/core/fnv.h"
#include "results.h"
#include "run_queue.h"
#include "scheduler.h"
#include "self_request.h"
#include "server/core/base/daemon.h"
#include "server/core/base/keys.h"
#include "server/core/base/local_time.h"
#include "server/model/backups/copy_age.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define NS_PER_MINUTE (INT64_C(60) * 1000000000)

enum { SPREAD_FACTOR = 97 }; /* gives objects with neighbouring IDs different times for @hourly and @daily */

struct timetable_round timetable_advance(int64_t *last_minute, int64_t now_ns)
{
    const int64_t now = now_ns / NS_PER_MINUTE, oldest = now - TIMETABLE_CATCH_UP_MINUTES;
    /* After a step back, the current minute may never have been covered. The requests' keys prevent a second run. */
    const int64_t next = *last_minute > now ? now : *last_minute + 1;
    const int64_t first = next > oldest ? next : oldest;
    *last_minute = now;
    return (struct timetable_round){.first_minute = config_restore_unconfirmed() ? now + 1 : first, .last_minute = now};
}

/* FNV-1a. */
static uint64_t digest_of(const char *schedule, int64_t object)
{
    return fnv64((FNV64_BASIS ^ (uint64_t)object) * FNV64_PRIME, schedule, strlen(schedule));
}

int64_t timetable_due(const struct timetable_round *round, const char *schedule, int64_t object, int64_t created_ns)
{
    if (round->seen != NULL && !str_empty(schedule)) {
        round->seen->digest += digest_of(schedule, object);
        round->seen->count++;
    }
    /* An object that was created under a wrong clock must not wait until that time has come. */
    const int64_t created = copy_is_future(created_ns, time_unix_ns()) ? 0 : created_ns / NS_PER_MINUTE;
    for (int64_t minute = round->last_minute; minute >= round->first_minute && minute >= created; minute--) {
        if (local_time_due(schedule, minute, (uint64_t)object * SPREAD_FACTOR)) {
            return minute;
        }
    }
    for (size_t i = 0; i < round->retry_count; i++) {
        if (round->retries[i].object == object) {
            return round->retries[i].minute;
        }
    }
    return 0;
}

void timetable_add(struct timetable_round *round, struct timetable_entry entry)
{
    round->entries = arena_grow(round->arena, round->entries, round->count, sizeof *round->entries);
    round->entries[round->count++] = entry;
}

struct listing {
    const struct timetable *timetable;
    struct timetable_round *round;
    bool looks_back;
};

static int look_back(struct sql *sql, const struct timetable *timetable, struct timetable_round *round,
                     struct error *err)
{
    const int64_t oldest = round->last_minute - TIMETABLE_MAKE_UP_MINUTES;
    int64_t covered = 0;
    if (run_queue_covered_minute(sql, timetable, round->arena, &covered, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (covered != 0 && covered < round->first_minute) {
        round->first_minute = covered < oldest ? oldest : covered + 1;
    }
    return STATUS_OK;
}

static int read_entries(struct sql *sql, void *ud, struct error *err)
{
    const struct listing *in = ud;
    in->round->entries = NULL;
    in->round->count = 0;
    *in->round->seen = (struct seen_schedules){0};
    if (in->looks_back && look_back(sql, in->timetable, in->round, err) != STATUS_OK) {
        return (int)err->code;
    }
    return in->timetable->list(sql, in->round, err);
}

int timetable_send(const struct timetable *timetable, const struct timetable_entry *entry, int64_t failures,
                   struct arena *arena, struct error *err)
{
    const char *key =
        arena_printf(arena, "%s %" PRId64 " %" PRId64, timetable->key_prefix, entry->object, entry->minute);
    const struct self_request request = {.service = timetable->service,
                                         .method = timetable->method,
                                         .request = entry->request,
                                         .scheduled = true,
                                         .key =
                                             failures == 0 ? key : arena_printf(arena, "%s %" PRId64, key, failures)};
    const int status = self_request_send(&request, arena, err);
    if (status != STATUS_OK && status != STATUS_FAILED_PRECONDITION) {
        log_warn(timetable->event, "%s=%s project=%s error=\"%s\"", timetable->noun, entry->name, entry->project,
                 err->text);
    }
    /* NOT_FOUND: an earlier leader has done the work, or the object is gone. UNKNOWN: the operation may exist. */
    if (status != STATUS_OK && status != STATUS_NOT_FOUND && status != STATUS_UNKNOWN && !err->not_leader) {
        schedule_refusal_store(entry->request, err->text);
        if (timetable->refused != NULL && status != STATUS_FAILED_PRECONDITION && status != STATUS_UNAVAILABLE) {
            timetable->refused(entry, err);
        }
    }
    return status;
}

/* Returns whether the request is to be repeated. */
static bool send_entry(const struct timetable *timetable, const struct timetable_entry *entry, struct arena *arena)
{
    if (timetable->is_busy != NULL && timetable->is_busy(entry->object)) {
        return true; /* the operation would time out waiting for the object, and nobody would notice */
    }
    struct error err = ERROR_INIT;
    return timetable_send(timetable, entry, 0, arena, &err) == STATUS_FAILED_PRECONDITION;
}

/* An idle cluster writes nothing, so the covered minute is stored only with a run, or when the schedules have changed.
 * No time of the present schedules then lies between that minute and the last round. It is also stored before a new
 * leader would need long to check the minutes since. */
static int queue_round(struct timetable *timetable, const struct timetable_round *round, bool *queued,
                       struct error *err)
{
    timetable->checks += round->seen->count * (round->last_minute + 1 - round->first_minute);
    const bool stores_minute = timetable->makes_up && (round->seen->digest != timetable->digest ||
                                                       timetable->checks > TIMETABLE_REPEATED_CHECKS_MAX);
    if (timetable->describe == NULL || (round->count == 0 && !stores_minute)) {
        return STATUS_OK;
    }
    if (run_queue_add(timetable, round, err) != STATUS_OK) {
        return (int)err->code;
    }
    *queued = true;
    if (timetable->makes_up) {
        timetable->digest = round->seen->digest;
        timetable->checks = 0;
    }
    return STATUS_OK;
}

void timetable_run(struct timetable *timetable, int64_t now_ns)
{
    struct timetable_round round = timetable_advance(&timetable->last_minute, now_ns);
    const uint64_t term = timetable->makes_up ? daemon_leading_term(the_daemon) : 0;
    const bool has_minutes = round.first_minute <= round.last_minute, is_new_term = term != timetable->term;
    struct seen_schedules seen = {0};
    if (is_new_term) {
        timetable->digest = UINT64_MAX; /* stores a minute even without schedules: the first may precede an outage */
    }
    if (!has_minutes && timetable->retry_count == 0) {
        timetable->term = term;
        return;
    }
    struct error err = ERROR_INIT;
    bool queued = false;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    round.arena = &arena;
    round.retries = timetable->retries;
    round.retry_count = timetable->retry_count;
    round.seen = &seen;
    struct listing listing = {timetable, &round, .looks_back = is_new_term && has_minutes};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_entries, &listing, NULL, &err) != STATUS_OK ||
        queue_round(timetable, &round, &queued, &err) != STATUS_OK) {
        log_warn(timetable->event, "error=\"%s\"", err.text);
        scheduler_fail(&err);
        timetable->last_minute = round.first_minute - 1; /* the next round covers these minutes */
        return;
    }
    timetable->term = term;
    timetable->retries = xrealloc(timetable->retries, (round.count + 1) * sizeof *timetable->retries);
    timetable->retry_count = 0;
    for (size_t i = 0; i < round.count && !queued; i++) {
        const struct timetable_entry *entry = &round.entries[i];
        if (send_entry(timetable, entry, &arena) && timetable->retry_count < TIMETABLE_RETRIES_MAX) {
            timetable->retries[timetable->retry_count++] = (struct timetable_retry){entry->object, entry->minute};
        }
    }
}
