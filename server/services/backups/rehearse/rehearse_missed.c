/* Reports the scheduled rehearsals that have not taken place, as when the cluster was down at their time. The database
 * has the time since which each schedule is known, because the times before it were not missed. */
#include "rehearse_run.h"

#include "proto/core/time_text.h"
#include "server/core/base/keys.h"
#include "server/core/scheduler/failures.h"
#include "server/core/scheduler/results.h"
#include "server/core/scheduler/run_queue.h"
#include "server/model/keys/project_name.h"
#include "server/services/backups/backups.h"

/* In failures.h: the text is the schedule, and the time is when it was first seen, or the last one reported. */
#define KNOWN_WORK "backups.rehearsal.known"
#define NS_PER_MINUTE (INT64_C(60) * 1000000000)

enum {
    LOOK_BACK_MINUTES = 32 * 24 * 60, /* each minute costs a check */
    CHANGES_MAX = 500,                /* keeps the log entry small; the next round continues */
};

struct known { /* times are Unix minutes */
    int64_t id, created_ns;
    const char *schedule; /* NULL if it is gone */
    int64_t since;        /* 0 if the schedule is not stored */
    int64_t covered;      /* no time up to this one was missed */
    int64_t missed;
};

struct round {
    struct arena *arena;
    int64_t now;
    struct known *list;
    size_t count;
};

/* A rehearsal that waits or runs covers all earlier times. A success in the future covers none. */
static int read_covered(struct sql *sql, int64_t instance, int64_t *minute, struct error *err)
{
    bool is_pending = false;
    int64_t succeeded_ns = 0;
    if (run_queue_has(sql, &backup_rehearsal_timetable, instance, &is_pending, err) != STATUS_OK ||
        sql_get_int(sql, &succeeded_ns, err,
                    "SELECT coalesce(max(succeeded_date), 0) FROM backup_rehearsals WHERE instance_id = ?1"
                    " AND succeeded_date <= ?2",
                    "ii", instance, time_unix_ns()) != STATUS_OK) {
        return (int)err->code;
    }
    *minute = (is_pending ? time_unix_ns() : succeeded_ns) / NS_PER_MINUTE;
    return STATUS_OK;
}

static void add_known(struct round *round, struct known one)
{
    round->list = arena_grow(round->arena, round->list, round->count, sizeof one);
    round->list[round->count++] = one;
}

static int read_round(struct sql *sql, void *ud, struct error *err)
{
    struct round *round = ud;
    struct instance *instances = NULL;
    struct lasting_failure *stored = NULL, *failed = NULL;
    size_t count = 0, stored_count = 0, failed_count = 0;
    round->list = NULL;
    round->count = 0;
    if (rehearse__load_scheduled(sql, round->arena, &instances, &count, err) != STATUS_OK ||
        failures_load(sql, KNOWN_WORK, round->arena, &stored, &stored_count, err) != STATUS_OK ||
        failures_load(sql, BACKUP_REHEARSAL_WORK, round->arena, &failed, &failed_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    bool *is_used = arena_alloc(round->arena, stored_count + 1);
    for (const struct instance *instance = instances; instance < instances + count; instance++) {
        const struct lasting_failure *row = failures_find(stored, stored_count, instance->id, "");
        struct known one = {instance->id, instance->created_ns,
                            settings_get(&instance->expanded.config, REHEARSAL_SCHEDULE_KEY), .covered = round->now};
        if (row != NULL) {
            is_used[row - stored] = true;
            one.since = str_eq(row->text, one.schedule) ? row->since_ns / NS_PER_MINUTE : 0;
        }
        /* A failure has its own condition, which only a success ends. */
        if (failures_find(failed, failed_count, one.id, "") == NULL &&
            read_covered(sql, one.id, &one.covered, err) != STATUS_OK) {
            return (int)err->code;
        }
        add_known(round, one);
    }
    for (size_t i = 0; i < stored_count; i++) {
        if (!is_used[i]) {
            add_known(round, (struct known){.id = stored[i].object});
        }
    }
    return STATUS_OK;
}

static int report_missed(struct sql *sql, const struct known *one, struct arena *arena, struct error *err)
{
    struct instance *instance = NULL;
    int64_t covered = 0;
    if (read_covered(sql, one->id, &covered, err) != STATUS_OK ||
        instance_load_id(sql, one->id, arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (covered >= one->missed) {
        return STATUS_OK;
    }
    const char *target = backup_plan_of_instance(instance).target;
    char date[TIME_TEXT_SIZE];
    time_text_utc(one->missed * 60, date);
    const struct schedule_result result = {
        .key = REHEARSAL_SCHEDULE_KEY,
        .project = instance->project,
        .url = instance_url(arena, "instances", instance->project, instance->name),
        .failure = arena_printf(arena,
                                "The rehearsal of %s has not taken place, for example because the cluster was down. "
                                "To make up for it, run \"covey backup rehearse %s %s%s\".",
                                date, str_empty(target) ? "TARGET" : target, instance->name,
                                project_option(instance->project, arena))};
    return schedule_result_write(sql, &result, err);
}

static int write_changes(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct round *round = ud;
    for (const struct known *one = round->list; one < round->list + round->count; one++) {
        const struct lasting_failure former = {.work = KNOWN_WORK, .object = one->id};
        const struct lasting_failure next = {KNOWN_WORK, one->id, "", one->schedule, one->missed * NS_PER_MINUTE};
        if (failure_write(sql, &former, err) != STATUS_OK || failure_write(sql, &next, err) != STATUS_OK ||
            (one->missed != 0 && report_missed(sql, one, round->arena, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Keeps the entries that need a write. A time that was stored under a clock ahead is void. */
static void select_changes(struct round *round, int64_t checked, int64_t until)
{
    size_t kept = 0;
    for (size_t i = 0; i < round->count && kept < CHANGES_MAX; i++) {
        struct known one = round->list[i];
        const bool is_stored = one.since != 0 && one.since <= round->now + 1;
        const int64_t covered = one.covered > one.since ? one.covered : one.since;
        const struct timetable_round minutes = {.first_minute = (covered > checked ? covered : checked) + 1,
                                                .last_minute = until};
        one.missed = is_stored ? rehearse__due(&minutes, one.schedule, one.id, one.created_ns) : 0;
        if (!is_stored || one.missed != 0) {
            round->list[kept++] = one;
        }
    }
    round->count = kept;
}

int backup_rehearsals_check_missed(struct arena *arena, struct error *err)
{
    static int64_t checked; /* the last minute that a complete round has covered */
    struct round round = {.arena = arena, .now = time_unix_ns() / NS_PER_MINUTE};
    const int64_t until = round.now - TIMETABLE_CATCH_UP_MINUTES - 1, oldest = until - LOOK_BACK_MINUTES;
    if (config_restore_unconfirmed()) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LOCAL, read_round, &round, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    select_changes(&round, checked > oldest ? checked : oldest, until);
    if (round.count > 0 && daemon_write(the_daemon, NULL, write_changes, &round, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    checked = round.count < CHANGES_MAX ? until : checked;
    return STATUS_OK;
}
