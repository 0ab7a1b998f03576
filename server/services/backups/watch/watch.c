/* The leader's check that scheduled backups reach their targets. It compares what policy.h asks for with the inventory
 * of the targets. Failures and missed times are stored, so that only a backup ends their condition. So is the fact that
 * a target has had a backup, because a target that has lost its files looks like one that awaits the first. */
#include "watch.h"

#include "proto/core/time_text.h"
#include "proto/core/time_units.h"
#include "server/agent/system/conditions.h"
#include "server/core/base/keys.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/scheduler/timetable.h"
#include "server/model/advice.h"
#include "server/model/culprits.h"
#include "server/services/backups/ages.h"
#include "server/services/backups/bucket.h"
#include "server/services/backups/policy.h"
#include "server/services/backups/rehearse/rehearse.h"
#include "server/services/backups/target_checks.h"
#include <stdlib.h>
#include <string.h>

enum {
    ROUND_MS = 60 * 1000,
    ROUND_GAP_MS = 2000,              /* between rounds that backups or settings ask for */
    LOOK_BACK_MINUTES = 32 * 24 * 60, /* a new leader looks this far for a missed time; each minute costs a check */
    UPDATES_PER_WRITE = 500,          /* keeps a log entry small when a target of many objects fails */
    MS_PER_MINUTE = 60 * 1000,
};

#define NS_PER_MINUTE ((int64_t)MS_PER_MINUTE * NS_PER_MS)

static const struct watched_kind {
    enum stored_kind kind;
    enum condition_object object;
    const char *missed_work; /* in failures.h: the text is the schedule, and the time is the one that was missed */
    const char *seen_work;   /* in failures.h: the target has had a backup of the object */
} kinds[] = {{STORED_INSTANCE, CONDITION_INSTANCE, "backups.instance.missed", "backups.instance.seen"},
             {STORED_VOLUME, CONDITION_VOLUME, "backups.volume.missed", "backups.volume.seen"},
             {STORED_DATABASE, CONDITION_HOST, "backups.database.missed", "backups.database.seen"}};
enum { OF_INSTANCE, OF_VOLUME, OF_DATABASE, KIND_COUNT };

struct progress {    /* of the search for missed times, in Unix minutes */
    int64_t since;   /* when this leader first saw the schedule */
    int64_t covered; /* by the newest backup */
    int64_t checked, missed;
};

struct watched { /* an object with scheduled backups to a target */
    const struct watched_kind *kind;
    int64_t id;
    struct backup_plan plan;
    struct backup_age age; /* `newest_ns` is the object's creation at first */
    bool is_forbidden;     /* by its project */
    uint64_t member;       /* that has its data, or 0 */
    struct progress progress;
    bool is_late;
    bool has_faulty_target;
    bool has_backup;
    bool is_only_late; /* no error explains it */
};

struct failure_list {
    struct lasting_failure *items;
    size_t count;
};

struct round {
    struct arena arena;
    uint64_t term;
    struct watched *objects; /* sorted */
    size_t count;
    struct failure_list failed[KIND_COUNT], missed[KIND_COUNT], seen[KIND_COUNT];
    struct failure_list updates; /* to be stored */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects `last` against threads outside a round */
static struct round *last;                               /* NULL before the first round */

/* ---- the objects ---- */

static int by_object(const void *a, const void *b)
{
    const struct watched *x = a, *y = b;
    if (x->kind != y->kind) {
        return x->kind < y->kind ? -1 : 1;
    }
    if (x->id != y->id) {
        return x->id < y->id ? -1 : 1;
    }
    return strcmp(x->plan.target, y->plan.target);
}

static const struct watched *find_object(const struct round *round, const struct watched *wanted)
{
    return round->count > 0 ? bsearch(wanted, round->objects, round->count, sizeof *wanted, by_object) : NULL;
}

static void add_object(struct round *round, struct watched one)
{
    if (!str_empty(one.plan.target) && backup_schedule_is_active(one.plan.schedule)) {
        one.age.kind = one.kind->kind;
        one.age.target = one.plan.target;
        round->objects = arena_grow(&round->arena, round->objects, round->count, sizeof one);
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
                    "s", "backups.schedule") != STATUS_OK ||
        (used != 0 && instances_load(sql, &(struct instance_filter){0}, true, &round->arena, &instances, &count, err) !=
                          STATUS_OK)) {
        return (int)err->code;
    }
    for (const struct instance *one = instances; one < instances + count; one++) {
        struct backup_policy policy;
        if (one->phase != PHASE_CREATED) {
            continue;
        }
        if (backup_policy_load_own(sql, one, &round->arena, &policy, err) != STATUS_OK) {
            return (int)err->code;
        }
        const struct backup_age age = {
            .project = one->project, .pool = "", .name = one->name, .member = "", .newest_ns = one->created_ns};
        add_object(round,
                   (struct watched){&kinds[OF_INSTANCE], one->id, policy.plan, age,
                                    .is_forbidden = policy.obstacle == BACKUP_OBSTACLE_PROJECT, .member = one->member});
    }
    return STATUS_OK;
}

/* A shared volume is watched once for each target, by the most frequent of its schedules. */
static void add_volume(struct round *round, const struct scheduled_volume *one)
{
    const struct volume *volume = one->volume;
    const struct backup_age age = {.project = volume->project,
                                   .pool = volume->pool,
                                   .name = volume->name,
                                   .member = volume->member_name,
                                   .newest_ns = volume->created_ns};
    const size_t first = round->count;
    for (const struct volume_policy *way = one->ways; way < one->ways + one->way_count; way++) {
        size_t same = first;
        while (same < round->count && !str_eq(round->objects[same].plan.target, way->plan.target)) {
            same++;
        }
        if (same == round->count) {
            add_object(round,
                       (struct watched){&kinds[OF_VOLUME], volume->id, way->plan, age, .member = volume->member});
        } else if (backup_schedule_is_rarer(round->objects[same].plan.schedule, way->plan.schedule)) {
            round->objects[same].plan = way->plan;
        }
    }
}

static int read_round(struct sql *sql, void *ud, struct error *err)
{
    struct round *round = ud;
    struct arena *arena = &round->arena;
    struct scheduled_volume *volumes = NULL;
    size_t count = 0;
    if (read_instances(sql, round, err) != STATUS_OK ||
        backup_scheduled_volumes(sql, arena, &volumes, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        add_volume(round, &volumes[i]);
    }
    const struct backup_plan database = {.schedule = bucket_server_setting("backups.database.schedule", arena),
                                         .target = bucket_server_setting("backups.database.target", arena)};
    add_object(round, (struct watched){&kinds[OF_DATABASE], 0, database, {STORED_DATABASE, NULL, "", "", "", "", 0}});
    if (round->count > 0) {
        qsort(round->objects, round->count, sizeof *round->objects, by_object);
    }
    for (size_t i = 0; i < KIND_COUNT; i++) {
        struct failure_list *failed = &round->failed[i], *missed = &round->missed[i], *seen = &round->seen[i];
        if (failures_load(sql, watch_failure_work(kinds[i].kind), arena, &failed->items, &failed->count, err) !=
                STATUS_OK ||
            failures_load(sql, kinds[i].missed_work, arena, &missed->items, &missed->count, err) != STATUS_OK ||
            failures_load(sql, kinds[i].seen_work, arena, &seen->items, &seen->count, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static const struct lasting_failure *find_failure(const struct failure_list lists[KIND_COUNT],
                                                  const struct watched *one)
{
    const struct failure_list *list = &lists[one->kind - kinds];
    return failures_find(list->items, list->count, one->id, one->plan.target);
}

/* ---- missed times ---- */

/* Continues where the last round, or a former leader, has stopped. Progress from a clock that was ahead is void. */
static struct progress resume_progress(const struct round *round, const struct watched *one, int64_t now)
{
    const struct watched *known = last != NULL && last->term == round->term ? find_object(last, one) : NULL;
    if (known != NULL && str_eq(known->plan.schedule, one->plan.schedule) && known->progress.since != 0 &&
        known->progress.since <= now && known->progress.checked <= now) {
        return known->progress;
    }
    const struct lasting_failure *stored = find_failure(round->missed, one);
    const int64_t missed = stored != NULL ? stored->since_ns / NS_PER_MINUTE : 0;
    if (stored != NULL && str_eq(stored->text, one->plan.schedule) && missed <= now) {
        return (struct progress){.since = missed - 1, .missed = missed};
    }
    return (struct progress){.since = now};
}

/* Finds a scheduled time after the newest backup. Without any backup, times before the schedule was first seen do not
 * count, because the schedule may be new. Returns the time since which backups are missing. */
static int64_t check_lateness(const struct round *round, struct watched *one, int64_t grace_minutes, int64_t newest_ms)
{
    const int64_t now = time_unix_ns() / NS_PER_MINUTE, until = now - grace_minutes - 1;
    struct progress progress = resume_progress(round, one, now);
    const int64_t since_ms = newest_ms != 0 ? newest_ms : progress.since * MS_PER_MINUTE;
    const int64_t covered = since_ms / MS_PER_MINUTE;
    if (covered < progress.covered) { /* the newest backup has been deleted, or was found to be damaged */
        progress.checked = 0;
    }
    struct timetable_round minutes = {.first_minute = (progress.checked > covered ? progress.checked : covered) + 1,
                                      .last_minute = until};
    if (minutes.first_minute < until - LOOK_BACK_MINUTES) {
        minutes.first_minute = until - LOOK_BACK_MINUTES;
    }
    const int64_t due = timetable_due(&minutes, one->plan.schedule, one->plan.timing, one->age.newest_ns);
    progress.missed = due != 0 ? due : progress.missed;
    progress.checked = until;
    progress.covered = covered;
    one->progress = progress;
    one->is_late = progress.missed > covered && progress.missed <= until;
    return since_ms;
}

/* ---- the check ---- */

static const char *find_target_fault(const struct watched *one, const char *unlisted, struct arena *arena)
{
    char leader[256];
    if (unlisted == NULL) {
        return target_checks_fault(one->plan.target, one->member, arena);
    }
    daemon_location(the_daemon, leader, sizeof leader);
    return daemon_clustered(the_daemon) ? arena_printf(arena, "%s (on %s)", unlisted, leader) : unlisted;
}

/* Returns what is wrong, or NULL. Sets one->age.newest_ns and the flags from `is_late` on. */
static const char *check_object(struct round *round, struct watched *one)
{
    struct arena *arena = &round->arena;
    const bool is_database = one->kind->kind == STORED_DATABASE;
    struct error err = ERROR_INIT;
    struct bucket bucket;
    if ((is_database ? backup_database_bucket : bucket_of_target)(one->plan.target, arena, &bucket, &err) !=
        STATUS_OK) {
        one->has_faulty_target = true;
        return arena_strdup(arena, err.text);
    }
    const struct object_state state =
        inventory_state_of(&(struct stored_object){one->plan.target, one->kind->kind, one->id}, arena);
    const int64_t since_ms = check_lateness(round, one, bucket.grace_minutes, state.newest_ms);
    one->has_backup = state.newest_ms != 0;
    if (one->has_backup || is_database) {
        one->age.newest_ns = since_ms * NS_PER_MS;
    }
    const struct lasting_failure *stored = find_failure(round->failed, one);
    if (one->is_forbidden) {
        return "Its project doesn't allow for backup creation; that needs restricted.backups=allow.";
    }
    const char *fault = find_target_fault(one, state.unlisted, arena);
    one->has_faulty_target = fault != NULL;
    if (state.failure != NULL || stored != NULL) {
        return state.failure != NULL ? state.failure : stored->text;
    }
    if (fault != NULL) {
        return fault;
    }
    if (state.is_absent && find_failure(round->seen, one) != NULL) {
        return arena_printf(arena, "%s has had backups of it, but none is left.", bucket.label);
    }
    char date[TIME_TEXT_SIZE];
    time_text_utc(since_ms / 1000, date);
    one->is_only_late = one->is_late;
    return one->is_late ? arena_printf(arena, "%s has received no backup since %s.", bucket.label, date) : NULL;
}

static Advice *advise_backup(const struct watched *one, struct arena *arena)
{
    const struct backup_age *age = &one->age;
    struct advised_action create = {ACTION_BACKUP_CREATE, .backup_target = age->target, .project = age->project};
    if (age->kind == STORED_DATABASE) {
        create.flags = "database";
    } else if (age->kind == STORED_VOLUME) {
        create.pool = age->pool;
        create.volume = age->name;
        create.member = daemon_clustered(the_daemon) && !str_empty(age->member) ? age->member : NULL;
    } else {
        create.instance = age->name;
    }
    return advise(arena, "%s To have a backup before the next scheduled one, run %p.",
                  one->is_only_late ? "The backup is still waiting or running, or the cluster was down at its time."
                                    : "Correct the reported error.",
                  advise_action(&create, arena));
}

/* Unlike an instance, the database gets no backups on its member. The default schedule shows no intention. */
static bool lacks_database_target(void)
{
    const struct view *view = view_get();
    const char *schedule = view_config(view, "backups.database.schedule");
    const bool lacks = !str_empty(schedule) && backup_schedule_is_active(schedule) &&
                       str_empty(view_config(view, "backups.database.target"));
    view_unref(view);
    return lacks;
}

static void check_objects(struct round *round)
{
    struct condition *found = arena_alloc(&round->arena, (round->count + 1) * sizeof *found);
    size_t count = 0;
    if (lacks_database_target()) {
        found[count++] = (struct condition){
            .kind = WARNING_BACKUP_LATE,
            .object = CONDITION_HOST,
            .cause = "Database: It gets no backups, because backups.database.schedule is set without a target.",
            .advice = advise(
                &round->arena, "Run %p, or unset backups.database.schedule.",
                ACTION(&round->arena, CONFIG_SET, .config = {{"backups.database.target", .placeholder = "TARGET"}}))};
    }
    for (struct watched *one = round->objects; one < round->objects + round->count; one++) {
        const char *cause = check_object(round, one);
        if (cause != NULL) {
            found[count++] = (struct condition){
                .kind = WARNING_BACKUP_LATE,
                .object = one->kind->object,
                .project = one->age.project,
                .pool = one->age.pool,
                .name = one->age.name,
                .part = one->age.member,
                .culprit = one->has_faulty_target ? culprit_target(one->plan.target, &round->arena) : NULL,
                .advice = advise_backup(one, &round->arena),
                .cause = one->age.kind == STORED_DATABASE ? arena_printf(&round->arena, "Database: %s", cause) : cause};
        }
    }
    if (daemon_leads(the_daemon)) { /* a list can take longer than a leadership */
        conditions_replace(WARNING_BACKUP_LATE, true, found, count);
    }
}

/* ---- what the next leader must know ---- */

static void add_update(struct round *round, struct lasting_failure update)
{
    round->updates.items = arena_grow(&round->arena, round->updates.items, round->updates.count, sizeof update);
    round->updates.items[round->updates.count++] = update;
}

static const struct watched *owner_of(const struct round *round, size_t kind, const struct lasting_failure *failure)
{
    return find_object(round, &(struct watched){&kinds[kind], failure->object, {.target = failure->part}});
}

static bool describes_lateness(const struct lasting_failure *missed, const struct watched *one)
{
    return one != NULL && one->is_late && str_eq(missed->text, one->plan.schedule) &&
           missed->since_ns > one->progress.covered * NS_PER_MINUTE && missed->since_ns <= time_unix_ns();
}

/* Ends the records whose object or schedule is gone. */
static void end_ownerless(struct round *round, size_t kind, const struct failure_list *list)
{
    for (size_t i = 0; i < list->count; i++) {
        const struct lasting_failure *one = &list->items[i];
        if (owner_of(round, kind, one) == NULL) {
            add_update(round, (struct lasting_failure){one->work, one->object, one->part});
        }
    }
}

static void plan_updates(struct round *round)
{
    for (size_t kind = 0; kind < KIND_COUNT; kind++) {
        end_ownerless(round, kind, &round->failed[kind]);
        end_ownerless(round, kind, &round->seen[kind]);
        for (size_t i = 0; i < round->missed[kind].count; i++) {
            const struct lasting_failure *missed = &round->missed[kind].items[i];
            if (!describes_lateness(missed, owner_of(round, kind, missed))) {
                add_update(round, (struct lasting_failure){missed->work, missed->object, missed->part});
            }
        }
    }
    for (const struct watched *one = round->objects; one < round->objects + round->count; one++) {
        const struct lasting_failure *missed = find_failure(round->missed, one);
        if (one->is_late && (missed == NULL || !describes_lateness(missed, one))) {
            add_update(round, (struct lasting_failure){one->kind->missed_work, one->id, one->plan.target,
                                                       one->plan.schedule, one->progress.missed * NS_PER_MINUTE});
        }
        if (one->has_backup && find_failure(round->seen, one) == NULL) {
            add_update(round, (struct lasting_failure){one->kind->seen_work, one->id, one->plan.target, "seen"});
        }
    }
}

static int write_updates(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct failure_list *updates = ud;
    for (size_t i = 0; i < updates->count; i++) {
        if (failure_write(sql, &updates->items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int store_updates(struct round *round, struct error *err)
{
    plan_updates(round);
    for (size_t first = 0; first < round->updates.count; first += UPDATES_PER_WRITE) {
        const size_t left = round->updates.count - first;
        struct failure_list some = {round->updates.items + first, left < UPDATES_PER_WRITE ? left : UPDATES_PER_WRITE};
        if (daemon_write(the_daemon, NULL, write_updates, &some, NULL, NULL, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- rounds ---- */

bool watch_covers(const struct stored_object *object)
{
    bool covers = false;
    pthread_mutex_lock(&lock);
    for (const struct watched_kind *kind = kinds; kind < kinds + KIND_COUNT && last != NULL; kind++) {
        if (kind->kind == object->kind) {
            covers = find_object(last, &(struct watched){kind, object->id, {.target = object->target}}) != NULL;
        }
    }
    pthread_mutex_unlock(&lock);
    return covers;
}

static void add_sender(uint64_t **senders, size_t *count, uint64_t member, struct arena *arena)
{
    for (size_t i = 0; i < *count; i++) {
        if ((*senders)[i] == member) {
            return;
        }
    }
    *senders = arena_grow(arena, *senders, *count, sizeof member);
    (*senders)[(*count)++] = member;
}

size_t watch_senders(const char *target, struct arena *arena, uint64_t **out)
{
    const uint64_t leader = daemon_id(the_daemon);
    size_t count = 0;
    *out = NULL;
    pthread_mutex_lock(&lock);
    for (size_t i = 0; last != NULL && i < last->count; i++) {
        const struct watched *one = &last->objects[i];
        if (str_eq(one->plan.target, target)) {
            add_sender(out, &count, leader, arena);
            add_sender(out, &count, one->member != 0 ? one->member : leader, arena);
        }
    }
    pthread_mutex_unlock(&lock);
    return count;
}

size_t watch_expected(const char *target, struct arena *arena, struct stored_name **out)
{
    size_t count = 0;
    *out = NULL;
    pthread_mutex_lock(&lock);
    for (size_t i = 0; last != NULL && i < last->count; i++) {
        const struct watched *one = &last->objects[i];
        if (str_eq(one->plan.target, target) && (one->has_backup || find_failure(last->seen, one) != NULL)) {
            *out = arena_grow(arena, *out, count, sizeof **out);
            (*out)[count++] = (struct stored_name){.kind = one->kind->kind,
                                                   .id = one->id,
                                                   .project = arena_strdup(arena, one->age.project),
                                                   .pool = arena_strdup(arena, one->age.pool),
                                                   .name = arena_strdup(arena, one->age.name)};
        }
    }
    pthread_mutex_unlock(&lock);
    return count;
}

size_t backup_ages(struct arena *arena, struct backup_age **out)
{
    pthread_mutex_lock(&lock);
    const size_t count = last != NULL ? last->count : 0;
    size_t kept = 0;
    *out = arena_alloc(arena, (count + 1) * sizeof **out);
    for (size_t i = 0; i < count; i++) {
        const struct watched *one = &last->objects[i];
        const struct backup_age *age = &one->age;
        /* The series of a volume has no label for the target, so its oldest value counts. */
        if (i > 0 && one[-1].kind == one->kind && one[-1].id == one->id) {
            int64_t *newest_ns = &(*out)[kept - 1].newest_ns;
            *newest_ns = age->newest_ns < *newest_ns ? age->newest_ns : *newest_ns;
            continue;
        }
        (*out)[kept++] = (struct backup_age){age->kind,
                                             arena_strdup(arena, age->target),
                                             arena_strdup(arena, age->project),
                                             arena_strdup(arena, age->pool),
                                             arena_strdup(arena, age->name),
                                             arena_strdup(arena, age->member),
                                             age->newest_ns};
    }
    pthread_mutex_unlock(&lock);
    return kept;
}

static void round_destroy(struct round *round)
{
    if (round != NULL) {
        arena_clear(&round->arena);
        free(round);
    }
}

/* Takes the round. */
static void keep_round(struct round *round)
{
    pthread_mutex_lock(&lock);
    struct round *former = last;
    last = round;
    pthread_mutex_unlock(&lock);
    round_destroy(former);
}

static int check_schedules(bool is_paused, struct error *err)
{
    struct round *round = xcalloc(1, sizeof *round);
    round->term = daemon_term(the_daemon);
    arena_init(&round->arena);
    if (!is_paused && daemon_read(the_daemon, DB_LOCAL, read_round, round, NULL, err) != STATUS_OK) {
        round_destroy(round);
        return (int)err->code;
    }
    check_objects(round);
    const int status = store_updates(round, err);
    keep_round(round);
    return status;
}

static void run_round(void)
{
    const struct condition paused = {.kind = WARNING_RESTORE_UNCONFIRMED,
                                     .cause = "Schedules, automatic starts and exposed addresses are paused."};
    const bool is_paused = config_restore_unconfirmed();
    struct arena arena;
    struct error err = ERROR_INIT;
    conditions_replace(paused.kind, true, &paused, is_paused);
    arena_init(&arena);
    watch_check_keys(&arena);
    inventory_refresh();
    if (check_schedules(is_paused, &err) != STATUS_OK || watch_check_contents(&arena, &err) != STATUS_OK ||
        watch_check_flaws(&arena, &err) != STATUS_OK || backup_rehearsals_check_missed(&arena, &err) != STATUS_OK) {
        log_info("backups.watch", "error=\"%s\"", err.text); /* the next round tries again */
        scheduler_fail(&err);
    }
    arena_clear(&arena);
}

void watch_run_round(void)
{
    static pthread_mutex_t one_at_a_time = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&one_at_a_time);
    if (daemon_leads(the_daemon)) {
        run_round();
    }
    pthread_mutex_unlock(&one_at_a_time);
}

/* The server's keys arrive with the view. */
static bool is_round_due(int64_t elapsed_ms)
{
    static uint64_t seen_revision;
    static bool is_wanted;
    const struct view *view = view_get();
    is_wanted = inventory_take_news() || is_wanted || view->message->revision != seen_revision;
    seen_revision = view->message->revision;
    view_unref(view);
    if (elapsed_ms < ROUND_GAP_MS || !is_wanted) {
        return false;
    }
    is_wanted = false;
    return true;
}

void backup_watch_register(void)
{
    static const struct scheduler_job job = {
        .name = "backups.watch", .interval_ms = ROUND_MS, .is_due = is_round_due, .run = watch_run_round};
    scheduler_add(&job);
    target_checks_register();
}
