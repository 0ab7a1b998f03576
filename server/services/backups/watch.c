/* The leader's check that scheduled backups reach their buckets. The bucket is the truth: the check lists it now and
 * then, and in between hears from the operations. Nothing is stored, so a new leader starts from the list. */
#include "backups.h"

#include "ages.h"
#include "former.h"
#include "policy.h"
#include "proto/core/speedup.h"
#include "server/agent/system/conditions.h"
#include "server/core/base/keys.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/scheduler/timetable.h"
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    ROUND_MS = 60 * 1000,
    ROUND_GAP_MS = 2000,              /* between rounds that backups or settings ask for */
    LIST_MS = 15 * 60 * 1000,         /* between the lists of a bucket that works */
    LOOK_BACK_MINUTES = 32 * 24 * 60, /* a new leader looks this far for a missed time; each minute costs a check */
    NS_PER_MS = 1000000,
    MS_PER_MINUTE = 60 * 1000,
};

/* Objects are named "KIND/ID/TARGET" in the maps below. */
static struct {
    pthread_mutex_t lock; /* protects the rest */
    json_t *results;      /* of operations: {"term", "created_ms" and "at_ms" of the last success, "failure"} */
    json_t *newest;       /* by "KIND/ID/": the time of the newest backup in any target */
    struct arena arena;
    struct backup_age *ages;
    size_t age_count;
} shared = {.lock = PTHREAD_MUTEX_INITIALIZER};
static atomic_bool round_is_due;
static _Atomic int64_t deleted_ms = -1; /* when a user last deleted a backup; earlier lists are outdated */

/* What one round passes to the next, within a term. */
static struct {
    uint64_t term;
    json_t *lists;    /* by target: {"settings", "at_ms", "failure", "newest": the time of each object's backup} */
    json_t *progress; /* by object: {"schedule", "since", "checked", "missed"}, in Unix minutes */
} before;

static int64_t number_of(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

static const char *object_name(const char *target, enum stored_kind kind, int64_t id, struct arena *arena)
{
    return arena_printf(arena, "%s/%" PRId64 "/%s", stored_kind_name(kind), id, target);
}

/* ---- what the operations report ---- */

/* Takes `news`. */
static void record_result(const char *target, enum stored_kind kind, int64_t id, json_t *news)
{
    struct arena arena;
    arena_init(&arena);
    const char *name = object_name(target, kind, id, &arena);
    json_object_set_new(news, "term", json_integer((json_int_t)daemon_term(the_daemon)));
    pthread_mutex_lock(&shared.lock);
    json_object_update_missing(news, json_object_get(shared.results, name));
    json_object_set_new(shared.results, name, news);
    pthread_mutex_unlock(&shared.lock);
    atomic_store(&round_is_due, true);
    arena_clear(&arena);
}

void backup_watch_failure(const char *target, enum stored_kind kind, int64_t id, const struct error *failure)
{
    if (failure->code != STATUS_UNKNOWN && !failure->not_leader) { /* otherwise the operation runs again */
        record_result(target, kind, id, json_pack("{s:o}", "failure", json_string_nocheck(failure->text)));
    }
}

void backup_watch_success(const char *target, const struct stored_name *name)
{
    record_result(target, name->kind, name->id,
                  json_pack("{s:I, s:I, s:s}", "created_ms", (json_int_t)name->created_ms, "at_ms",
                            (json_int_t)time_mono_ms(), "failure", ""));
}

void backup_watch_deletion(void)
{
    atomic_store(&deleted_ms, time_mono_ms());
    atomic_store(&round_is_due, true);
}

/* ---- the objects with scheduled backups to a target ---- */

struct watched {
    struct backup_age age; /* `newest_ns` is the object's creation at first */
    int64_t id;
    struct backup_plan plan;
};

struct round {
    struct arena *arena;
    struct watched *objects;
    size_t count;
    json_t *lists, *progress; /* the next values of `before` */
};

static void add_object(struct round *round, struct watched one)
{
    if (!str_empty(one.plan.target) && !str_empty(one.plan.schedule) && !str_eq(one.plan.schedule, "@never")) {
        one.age.target = one.plan.target;
        round->objects = arena_grow(round->arena, round->objects, round->count, sizeof one);
        round->objects[round->count++] = one;
    }
}

static int read_instances(struct sql *sql, struct round *round, struct error *err)
{
    struct instance *instances = NULL;
    int64_t used = 0;
    size_t count = 0;
    if (sql_get_int(sql, &used, err,
                    "SELECT EXISTS (SELECT 1 FROM instances_config WHERE key = ?1)"
                    " OR EXISTS (SELECT 1 FROM profiles_config WHERE key = ?1)",
                    "s", "backups.target") != STATUS_OK ||
        (used != 0 &&
         instances_load(sql, &(struct instance_filter){0}, true, round->arena, &instances, &count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const struct instance *one = &instances[i];
        if (one->phase == PHASE_CREATED) {
            const struct backup_age age = {STORED_INSTANCE, NULL, one->project, "", one->name, "", one->created_ns};
            add_object(round, (struct watched){age, one->id, backup_plan_of_instance(one)});
        }
    }
    return STATUS_OK;
}

static int read_objects(struct sql *sql, void *ud, struct error *err)
{
    struct round *round = ud;
    struct scheduled_volume *volumes = NULL;
    size_t count = 0;
    round->objects = NULL;
    round->count = 0;
    if (read_instances(sql, round, err) != STATUS_OK ||
        backup_scheduled_volumes(sql, round->arena, &volumes, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const struct volume *one = volumes[i].volume;
        const struct backup_age age = {STORED_VOLUME,    NULL,           one->project, one->pool, one->name,
                                       one->member_name, one->created_ns};
        add_object(round, (struct watched){age, one->id, volumes[i].ways[0].plan});
    }
    const struct backup_plan database = {.schedule = bucket_server_setting("backups.database.schedule", round->arena),
                                         .target = bucket_server_setting("backups.database.target", round->arena)};
    add_object(round, (struct watched){{STORED_DATABASE, NULL, "", "", "", "", 0}, 0, database});
    return STATUS_OK;
}

/* ---- the buckets ---- */

static int list_newest(const char *target, const struct bucket *bucket, json_t *list, struct error *err)
{
    struct arena arena;
    struct stored_name own = {0};
    struct stored *stored = NULL;
    size_t count = 0;
    const int64_t began_ms = time_mono_ms();
    arena_init(&arena);
    int status = upload_identify(&own, &arena, err);
    if (status == STATUS_OK) {
        status = former_list_all(bucket, arena_printf(&arena, "%s/", own.cluster), &arena, &stored, &count, err);
    }
    if (status == STATUS_OK) {
        json_t *newest = json_object();
        for (size_t i = 0; i < count; i++) {
            const char *name = object_name(target, stored[i].name.kind, stored[i].name.id, &arena);
            if (stored[i].name.created_ms > number_of(newest, name)) {
                json_object_set_new(newest, name, json_integer(stored[i].name.created_ms));
            }
        }
        json_object_update_new(list, json_pack("{s:o, s:I}", "newest", newest, "at_ms", (json_int_t)began_ms));
    }
    arena_clear(&arena);
    return status;
}

/* Returns the target's entry in round->lists. After a failure it keeps what the bucket had before. */
static const json_t *list_of(struct round *round, const char *target, const struct bucket *bucket)
{
    json_t *list = json_object_get(round->lists, target);
    if (list != NULL) {
        return list;
    }
    list = json_pack("{s:{}}", "newest");
    json_object_update(list, json_object_get(before.lists, target));
    json_object_set_new(round->lists, target, list);
    json_t *settings = bucket_command(bucket, "", round->arena);
    if (!json_equal(settings, json_object_get(list, "settings")) || *backup_text(list, "failure") != '\0' ||
        number_of(list, "at_ms") <= atomic_load(&deleted_ms) ||
        time_mono_ms() - number_of(list, "at_ms") >= speedup_shorten(LIST_MS)) {
        struct error err = ERROR_INIT;
        list_newest(target, bucket, list, &err);
        json_object_set_new(list, "failure", json_string_nocheck(err.text));
    }
    json_object_set_new(list, "settings", settings);
    return list;
}

/* Users also send backups to targets that no schedule names. */
static void list_all_targets(struct round *round)
{
    const char **names = NULL;
    const size_t count = bucket_target_names(round->arena, &names);
    for (size_t i = 0; i < count; i++) {
        struct bucket bucket;
        if (bucket_of_target(names[i], round->arena, &bucket, ERROR_IGNORED) == STATUS_OK) {
            list_of(round, names[i], &bucket);
        }
    }
}

static void keep_newer(json_t *times, const char *name, int64_t created_ms)
{
    if (created_ms > number_of(times, name)) {
        json_object_set_new(times, name, json_integer(created_ms));
    }
}

/* Adds the backups that were stored since their bucket was listed. The caller holds the lock. */
static void add_results_to_lists(const struct round *round)
{
    const char *name = NULL;
    const json_t *result = NULL;
    json_object_foreach(shared.results, name, result)
    {
        const json_t *list = json_object_get(round->lists, strrchr(name, '/') + 1);
        if (list != NULL && number_of(result, "at_ms") >= number_of(list, "at_ms")) {
            keep_newer(json_object_get(list, "newest"), name, number_of(result, "created_ms"));
        }
    }
}

static json_t *newest_of_all_targets(const struct round *round)
{
    json_t *newest = json_object();
    const char *target = NULL, *name = NULL;
    const json_t *list = NULL, *created_ms = NULL;
    json_object_foreach(round->lists, target, list)
    {
        json_object_foreach(json_object_get(list, "newest"), name, created_ms)
        {
            keep_newer(newest, arena_strndup(round->arena, name, strlen(name) - strlen(target)),
                       json_integer_value(created_ms));
        }
    }
    return newest;
}

int64_t backup_newest_stored_ns(enum stored_kind kind, int64_t id)
{
    struct arena arena;
    arena_init(&arena);
    pthread_mutex_lock(&shared.lock);
    const int64_t created_ms = number_of(shared.newest, object_name("", kind, id, &arena));
    pthread_mutex_unlock(&shared.lock);
    arena_clear(&arena);
    return created_ms * NS_PER_MS;
}

/* ---- the check ---- */

/* Whether a scheduled time after the newest backup has passed. Without any backup, times before this leader first saw
 * the schedule do not count, because the schedule may be new. Updates *since_ms from 0 to that time. */
static bool is_late(struct round *round, const struct watched *one, const char *name, int64_t grace_minutes,
                    int64_t *since_ms)
{
    const int64_t now = time_unix_ns() / NS_PER_MS / MS_PER_MINUTE, last = now - grace_minutes - 1;
    const json_t *known = json_object_get(before.progress, name);
    if (!str_eq(backup_text(known, "schedule"), one->plan.schedule)) {
        known = NULL;
    }
    const int64_t since = known != NULL ? number_of(known, "since") : now;
    *since_ms = *since_ms != 0 ? *since_ms : since * MS_PER_MINUTE;
    const int64_t covered = *since_ms / MS_PER_MINUTE, checked = number_of(known, "checked");
    struct timetable_round minutes = {.first_minute = (checked > covered ? checked : covered) + 1, .last_minute = last};
    if (minutes.first_minute < last - LOOK_BACK_MINUTES) {
        minutes.first_minute = last - LOOK_BACK_MINUTES;
    }
    const int64_t due = timetable_due(&minutes, one->plan.schedule, one->plan.timing, one->age.newest_ns);
    const int64_t missed = due != 0 ? due : number_of(known, "missed");
    json_object_set_new(round->progress, name,
                        json_pack("{s:s, s:I, s:I, s:I}", "schedule", one->plan.schedule, "since", (json_int_t)since,
                                  "checked", (json_int_t)last, "missed", (json_int_t)missed));
    return missed > covered && missed <= last;
}

/* Returns what is wrong, or NULL. Sets one->age.newest_ns. */
static const char *check_object(struct round *round, struct watched *one, const json_t *results)
{
    struct arena *arena = round->arena;
    const char *target = one->age.target, *name = object_name(target, one->age.kind, one->id, arena);
    const bool is_database = one->age.kind == STORED_DATABASE;
    struct error err = ERROR_INIT;
    struct bucket bucket;
    if ((is_database ? backup_database_bucket : bucket_of_target)(target, arena, &bucket, &err) != STATUS_OK) {
        return arena_strdup(arena, err.text);
    }
    const json_t *list = list_of(round, target, &bucket), *result = json_object_get(results, name);
    int64_t newest_ms = number_of(json_object_get(list, "newest"), name);
    const bool has_backup = newest_ms != 0, late = is_late(round, one, name, bucket.grace_minutes, &newest_ms);
    if (has_backup || is_database) {
        one->age.newest_ns = newest_ms * NS_PER_MS;
    }
    const char *failure =
        *backup_text(result, "failure") != '\0' ? backup_text(result, "failure") : backup_text(list, "failure");
    if (*failure != '\0') {
        return arena_strdup(arena, failure);
    }
    char date[40];
    time_rfc3339_parts(newest_ms / 1000, 0, date, sizeof date);
    return late ? arena_printf(arena, "%s has received no backup since %s.", bucket.label, date) : NULL;
}

/* Returns a copy of the results that still matter, and forgets the others. */
static json_t *current_results(const struct round *round)
{
    json_t *kept = json_object();
    pthread_mutex_lock(&shared.lock);
    add_results_to_lists(round);
    for (size_t i = 0; i < round->count; i++) {
        const struct watched *one = &round->objects[i];
        const char *name = object_name(one->age.target, one->age.kind, one->id, round->arena);
        json_t *result = json_object_get(shared.results, name);
        if (result != NULL && (uint64_t)number_of(result, "term") == before.term) {
            json_object_set(kept, name, result);
        }
    }
    json_decref(shared.results);
    shared.results = kept;
    json_t *copy = json_deep_copy(kept);
    pthread_mutex_unlock(&shared.lock);
    return copy;
}

static struct backup_age copy_age(const struct backup_age *age, struct arena *arena)
{
    return (struct backup_age){age->kind,
                               arena_strdup(arena, age->target),
                               arena_strdup(arena, age->project),
                               arena_strdup(arena, age->pool),
                               arena_strdup(arena, age->name),
                               arena_strdup(arena, age->member),
                               age->newest_ns};
}

static void publish_ages(const struct round *round)
{
    pthread_mutex_lock(&shared.lock);
    json_decref(shared.newest);
    shared.newest = newest_of_all_targets(round);
    arena_clear(&shared.arena);
    shared.ages = arena_alloc(&shared.arena, (round->count + 1) * sizeof *shared.ages);
    for (shared.age_count = 0; shared.age_count < round->count; shared.age_count++) {
        shared.ages[shared.age_count] = copy_age(&round->objects[shared.age_count].age, &shared.arena);
    }
    pthread_mutex_unlock(&shared.lock);
}

size_t backup_ages(struct arena *arena, struct backup_age **out)
{
    pthread_mutex_lock(&shared.lock);
    const size_t count = shared.age_count;
    *out = arena_alloc(arena, (count + 1) * sizeof **out);
    for (size_t i = 0; i < count; i++) {
        (*out)[i] = copy_age(&shared.ages[i], arena);
    }
    pthread_mutex_unlock(&shared.lock);
    return count;
}

static void check_objects(struct round *round)
{
    static const enum condition_object objects[] = {
        [STORED_INSTANCE] = CONDITION_INSTANCE, [STORED_VOLUME] = CONDITION_VOLUME, [STORED_DATABASE] = CONDITION_HOST};
    struct condition *found = arena_alloc(round->arena, (round->count + 1) * sizeof *found);
    json_t *results = current_results(round);
    size_t count = 0;
    for (size_t i = 0; i < round->count; i++) {
        const struct backup_age *age = &round->objects[i].age;
        const char *cause = check_object(round, &round->objects[i], results);
        if (cause != NULL) {
            found[count++] = (struct condition){
                .kind = WARNING_BACKUP_LATE,
                .object = objects[age->kind],
                .project = age->project,
                .pool = age->pool,
                .name = age->name,
                .part = age->member,
                .cause = age->kind == STORED_DATABASE ? arena_printf(round->arena, "Database: %s", cause) : cause};
        }
    }
    json_decref(results);
    if (daemon_leads(the_daemon)) { /* a list can take longer than a leadership */
        conditions_replace(WARNING_BACKUP_LATE, true, found, count);
    }
}

static void run_round(void)
{
    const struct condition paused = {.kind = WARNING_RESTORE_UNCONFIRMED,
                                     .cause = "Schedules, automatic starts and published addresses are paused."};
    const bool is_paused = config_restore_unconfirmed();
    conditions_replace(paused.kind, true, &paused, is_paused);
    if (before.term != daemon_term(the_daemon)) {
        before.term = daemon_term(the_daemon);
        json_object_clear(before.lists);
        json_object_clear(before.progress);
    }
    struct arena arena;
    struct error err = ERROR_INIT;
    struct round round = {.arena = &arena};
    arena_init(&arena);
    if (is_paused || daemon_read(the_daemon, DB_LOCAL, read_objects, &round, NULL, &err) == STATUS_OK) {
        round.lists = json_object();
        round.progress = json_object();
        list_all_targets(&round);
        check_objects(&round);
        publish_ages(&round);
        json_decref(before.lists);
        json_decref(before.progress);
        before.lists = round.lists;
        before.progress = round.progress;
    } else {
        log_info("backups.watch", "error=\"%s\"", err.text); /* the next round tries again */
        scheduler_fail(&err);
    }
    arena_clear(&arena);
}

/* The server's keys arrive with the view. */
static bool is_round_due(int64_t elapsed_ms)
{
    static uint64_t seen_revision;
    const struct view *view = view_get();
    if (view->message->revision != seen_revision) {
        seen_revision = view->message->revision;
        atomic_store(&round_is_due, true);
    }
    view_unref(view);
    return elapsed_ms >= ROUND_GAP_MS && atomic_exchange(&round_is_due, false);
}

void backup_watch_register(void)
{
    static const struct scheduler_job job = {
        .name = "backups.watch", .interval_ms = ROUND_MS, .is_due = is_round_due, .run = run_round};
    shared.results = json_object();
    arena_init(&shared.arena);
    scheduler_add(&job);
}
