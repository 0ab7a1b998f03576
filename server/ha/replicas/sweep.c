/* The leader's periodic look at all replicas. It requests the updates that are due, deletes replicas that are no longer
 * wanted, and keeps their conditions current. */
#include "failover.h"

#include "idle_round.h"
#include "last_contents.h"
#include "pace.h"
#include "queue.h"
#include "repair.h"
#include "send_place.h"
#include "send_turn.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/agents.h"
#include "server/cluster/facts.h"
#include "server/cluster/members.h"
#include "server/core/base/keys.h"
#include "server/core/base/names.h"
#include "server/core/base/table_watch.h"
#include "server/core/operations/jobs.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/scheduler/timetable.h"
#include "server/core/warnings/warnings.h"
#include "server/model/advice.h"
#include "server/model/culprits.h"
#include "server/services/instances/run/power.h"
#include "server/services/pools/remote.h"
#include "server/services/pools/rules.h"
#include "suspension.h"
#include "unfit.h"
#include "verify.h"
#include <inttypes.h>
#include <stdatomic.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum {
    SWEEP_MS = 5000,
    FACTS_MS = 15 * 1000,       /* until the members have reported to a new leader */
    ANSWER_MS = 2000,           /* for the member of an instance whose replicas are to be deleted */
    SILENCE_MS_MIN = 60 * 1000, /* the pause after its pool has not answered */
    SILENCE_MS_MAX = 60 * 60 * 1000,
};

struct warned { /* a warning about missing replicas */
    const char *url, *message;
    bool applies; /* its instance exists and wants replicas */
};

struct due {
    const struct instance *instance;
    int64_t minute;   /* of its schedule, or 0 */
    const char *need; /* see repair.h */
    bool updating;
    bool trails; /* an update has passed its turn, and is still sending to a slow member */
};

struct sweep {
    struct arena arena;
    const struct timetable_round *round; /* NULL if only the conditions are wanted */
    struct online_members online;
    struct warned *warned; /* sorted by URL */
    size_t warned_count;
    struct due *due;
    size_t due_count;
    const struct instance **unwanted; /* those that have replicas, want none, and are on an online member */
    size_t unwanted_count;
    struct older_source *sources; /* one for each of `unwanted` */
    struct condition *conditions;
    size_t condition_count;
    int64_t orphans, orphan_parts;
    struct unfit_survey unfit;
    bool heals; /* cluster.healing_threshold is set */
    bool has_replicas;
};

static pthread_mutex_t sweep_lock = PTHREAD_MUTEX_INITIALIZER; /* an older result must not replace a newer one */
static atomic_bool changed;                                    /* since the last round */

/* ---- one instance ---- */

static void add_condition(struct sweep *in, struct condition condition)
{
    in->conditions = arena_grow(&in->arena, in->conditions, in->condition_count, sizeof condition);
    in->conditions[in->condition_count++] = condition;
}

static const char *find_culprit(struct sweep *in, const struct instance *one,
                                const struct replica_assessment *assessment, const struct replica_status *item)
{
    const char *culprit = replicas_culprit(placement_member_of(&assessment->place, item->replica->member), &in->arena);
    return culprit != NULL ? culprit : culprit_instance(one->project, one->name, &in->arena);
}

/* A member that is away has its own condition, so its replica is only reported if no other is usable. */
static void note_conditions(struct sweep *in, const struct instance *one, const struct replica_assessment *assessment,
                            const struct planned_shutdown *shutdown)
{
    struct condition condition = {.object = CONDITION_INSTANCE, .project = one->project, .name = one->name};
    const struct replica_status *faulty = NULL;
    for (const struct replica_status *item = assessment->items;
         item != NULL && item < assessment->items + assessment->count; item++) {
        if (item->problem != NULL && (item->needs_update || (assessment->usable == 0 && faulty == NULL))) {
            faulty = item;
        }
    }
    if (faulty != NULL) {
        condition.culprit = find_culprit(in, one, assessment, faulty);
        condition.kind = WARNING_REPLICA_UNUSABLE;
        condition.cause = arena_printf(&in->arena, "It could not fail over to %s replica (%s).",
                                       assessment->usable == 0 ? "any" : "every", assessment->problems);
        add_condition(in, condition);
    }
    /* While its member is online, a stopped instance lacks nothing, and no replica can be promoted. A shutdown
     * that is only presumed, because the majority has left, is not one of this member. */
    const bool is_away = !members_contain(in->online.ids, in->online.count, one->member);
    if (assessment->suspended &&
        (is_away || (!str_empty(shutdown->run) && str_eq(assessment->suspension, FAILOVER_SUSPENDED_TEXT)))) {
        condition.kind = WARNING_FAILOVER_SUSPENDED;
        condition.member = one->member;
        condition.culprit = NULL;
        if (assessment->usable == 0) { /* the kind's advice would offer a promotion */
            condition.advice = advise(&in->arena, "Boot %s, which has the newest data.", one->member_name);
        }
        condition.cause = assessment->suspension;
        add_condition(in, condition);
    }
}

static int note_emptied(struct sql *sql, struct sweep *in, const struct instance *one,
                        const struct replica_assessment *assessment, struct error *err)
{
    struct condition *found = NULL;
    size_t count = 0;
    const int status = assessment->count > 0 ? last_contents_conditions(sql, one, assessment->items[0].replica,
                                                                        &in->arena, &found, &count, err)
                                             : STATUS_OK;
    for (size_t i = 0; i < count; i++) {
        add_condition(in, found[i]);
    }
    return status;
}

/* A warning describes the last update. Unless it names a shortage that still exists, another update is due. */
static int review_warning(struct sql *sql, const struct sweep *in, const struct warned *warned, struct due *due,
                          struct arena *scratch, struct error *err)
{
    struct replica_shortage shortage;
    if (replicas_shortage(sql, due->instance, &in->online, &shortage, scratch, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (shortage.reason == NULL || strstr(warned->message, shortage.reason) == NULL) {
        due->need = shortage.reason != NULL ? shortage.reason : "the last update was incomplete";
    }
    return STATUS_OK;
}

/* The files of an instance that has failed may be damaged. The first replica is left to the repairs. */
static int follow_schedule(struct sql *sql, const struct sweep *in, const struct replica_assessment *assessment,
                           struct due *due, struct arena *scratch, struct error *err)
{
    const struct instance *one = due->instance;
    const bool has_pace = pace_accepted_s(one) > 0 && assessment->count > 0;
    struct power power = {0};
    due->minute = timetable_due(in->round, pace_minutes(one), one->id, one->created_ns);
    if ((due->minute != 0 || has_pace) && power_read(sql, one->id, scratch, &power, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_empty(power.error)) {
        due->minute = 0;
    } else if (has_pace) {
        pace_note(one, assessment->newest_usable_ns);
    }
    return STATUS_OK;
}

static int by_url(const void *url, const void *warned)
{
    return strcmp(url, ((const struct warned *)warned)->url);
}

static int check_instance(struct sql *sql, struct sweep *in, const struct instance *one, struct arena *scratch,
                          struct error *err)
{
    const char *url = instance_url(scratch, "instances", one->project, one->name);
    struct warned *warned =
        in->warned_count > 0 ? bsearch(url, in->warned, in->warned_count, sizeof *warned, by_url) : NULL;
    struct due due = {.instance = one,
                      .updating = replicas_queue_has(one->id) || name_locked(REPLICAS_LOCK, instance_uuid(one))};
    struct replica_assessment assessment;
    struct planned_shutdown shutdown;
    if (warned != NULL) {
        warned->applies = true;
    }
    if (replicas_assess(sql, one, &in->online, NULL, scratch, &assessment, err) != STATUS_OK ||
        note_emptied(sql, in, one, &assessment, err) != STATUS_OK ||
        unfit_check_replicated(sql, &in->unfit, one, &assessment, scratch, err) != STATUS_OK ||
        planned_shutdown_load(sql, one->member, &shutdown, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->has_replicas = in->has_replicas || assessment.count > 0;
    note_conditions(in, one, &assessment, &shutdown);
    if (in->round == NULL || !members_contain(in->online.ids, in->online.count, one->member) ||
        !str_empty(shutdown.run)) { /* a member that shuts down requests the last update itself */
        return STATUS_OK;
    }
    for (size_t i = 0; i < in->online.count && !due.updating; i++) {
        due.trails |= replica_transfer_runs(instance_uuid(one), in->online.ids[i]);
    }
    if (follow_schedule(sql, in, &assessment, &due, scratch, err) != STATUS_OK ||
        repair_find_beside(sql, one, &in->online, &assessment, due.trails, &due.need, scratch, err) != STATUS_OK ||
        (due.need == NULL && warned != NULL && !due.trails &&
         review_warning(sql, in, warned, &due, scratch, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (due.need != NULL) { /* a move, a member's return or another change makes a new attempt worthwhile */
        due.need = arena_printf(&in->arena, "%s %zu %" PRId64 " %s", one->member_name,
                                in->online.count - in->online.lost_count, assessment.changed_ns, due.need);
    }
    if (due.minute != 0 || due.need != NULL || due.trails) {
        in->due = arena_grow(&in->arena, in->due, in->due_count, sizeof due);
        in->due[in->due_count++] = due;
    }
    return STATUS_OK;
}

static int check_unwanted(struct sql *sql, struct sweep *in, const struct instance *instance, struct error *err)
{
    int64_t rows = 0;
    const int status = sql_get_int(sql, &rows, err, "SELECT count(*) FROM instances_replicas WHERE instance_id = ?1",
                                   "i", instance->id);
    if (rows > 0 && members_contain(in->online.ids, in->online.count, instance->member)) {
        in->unwanted = arena_grow(&in->arena, in->unwanted, in->unwanted_count, sizeof(void *));
        in->unwanted[in->unwanted_count++] = instance;
    }
    return status;
}

/* ---- all instances ---- */

static int load_warned(struct sql *sql, struct sweep *in, struct error *err)
{
    struct sql_stmt *s = sql_query(
        sql, "SELECT entity, last_message FROM warnings WHERE type_code = ?1 AND status <> ?2 GROUP BY 1 ORDER BY 1",
        "ii", (int64_t)WARNING_REPLICAS_MISSING, (int64_t)WARNING_RESOLVED);
    while (sql_next(s)) {
        in->warned = arena_grow(&in->arena, in->warned, in->warned_count, sizeof *in->warned);
        in->warned[in->warned_count++] = (struct warned){.url = arena_strdup(&in->arena, sql_text(s, 0)),
                                                         .message = arena_strdup(&in->arena, sql_text(s, 1))};
    }
    return sql_done(s, err);
}

/* Only healing promises these instances a failover. */
static int check_shared(struct sql *sql, struct sweep *in, const struct instance *instances, size_t count,
                        struct error *err)
{
    const char *remote_pools = NULL;
    int status = pools_remote(sql, &in->arena, &remote_pools, err);
    for (const struct instance *one = instances; one != instances + count && status == STATUS_OK; one++) {
        const struct device_settings *root = root_device(&one->expanded.devices);
        const char *pool = root != NULL ? settings_get(&root->options, "pool") : NULL;
        AUTO(arena_clear) struct arena scratch;
        arena_init(&scratch);
        if (one->phase == PHASE_CREATED && pool != NULL &&
            strstr(remote_pools, arena_printf(&scratch, " %s ", pool)) != NULL &&
            failover_find_tie(one, remote_pools, &scratch) == NULL) {
            status = unfit_check_shared(sql, &in->unfit, one, &scratch, err);
        }
    }
    return status;
}

static int read_sweep(struct sql *sql, void *ud, struct error *err)
{
    static const char any[] = "SELECT (SELECT count(*) FROM instances_config WHERE key = '" REPLICA_MEMBERS "') +"
                              " (SELECT count(*) FROM profiles_config WHERE key = '" REPLICA_MEMBERS "') +"
                              " (SELECT count(*) FROM instances_replicas)";
    struct sweep *in = ud;
    struct instance *instances = NULL;
    size_t count = 0;
    int64_t used = 0, shared = 0;
    if (replica_parts_orphans(sql, &in->orphan_parts, err) != STATUS_OK ||
        replicas_orphans(sql, &in->orphans, err) != STATUS_OK || load_warned(sql, in, err) != STATUS_OK ||
        sql_get_int(sql, &used, err, any, "") != STATUS_OK ||
        (in->heals && sql_get_int(sql, &shared, err, "SELECT count(*) FROM storage_pools o WHERE o." POOL_REMOTE, "") !=
                          STATUS_OK) ||
        (used + shared > 0 &&
         instances_load(sql, &(struct instance_filter){0}, true, &in->arena, &instances, &count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    for (size_t i = 0; i < count && used > 0 && status == STATUS_OK; i++) {
        struct arena scratch; /* the facts about all members, for one instance */
        arena_init(&scratch);
        if (replicas_wanted(&instances[i]) == 0) {
            status = check_unwanted(sql, in, &instances[i], err);
        } else if (instances[i].phase == PHASE_CREATED) {
            status = check_instance(sql, in, &instances[i], &scratch, err);
        }
        arena_clear(&scratch);
    }
    if (status != STATUS_OK || shared == 0) {
        return status;
    }
    return check_shared(sql, in, instances, count, err);
}

static int replicas_give_up(struct sql *sql, const struct instance *instance, struct arena *arena, struct error *err)
{
    const char *url = instance_url(arena, "instances", instance->project, instance->name);
    if (replicas_drop(sql, &(struct replica_filter){.instance = instance->id}, err) != STATUS_OK) {
        return (int)err->code;
    }
    return warnings_settle(sql, WARNING_REPLICA_UNVERIFIED, url, time_unix_ns(), err);
}

static int write_cleanup(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct sweep *in = ud;
    int status = replicas_drop_orphans(sql, err);
    for (size_t i = 0; i < in->unwanted_count && status == STATUS_OK; i++) {
        const struct older_source *source = &in->sources[i];
        if ((source->place != NULL || source->lacks_source) &&
            send_place_keep_newer(sql, in->unwanted[i]->id, source, &in->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        status = replicas_give_up(sql, in->unwanted[i], &in->arena, err);
    }
    for (size_t i = 0; i < in->warned_count && status == STATUS_OK; i++) {
        if (!in->warned[i].applies) {
            status = warnings_settle(sql, WARNING_REPLICAS_MISSING, in->warned[i].url, time_unix_ns(), err);
        }
    }
    return status;
}

static bool host_answers_now(uint64_t member, struct arena *arena)
{
    Covey__Internal__V1__ListInstancesRequest request = COVEY__INTERNAL__V1__LIST_INSTANCES_REQUEST__INIT;
    return member_connected(member) &&
           agent_list_instances(to_agent(member, arena, ANSWER_MS), &request, NULL, ERROR_IGNORED) == STATUS_OK;
}

static int by_member(const void *a, const void *b)
{
    const uint64_t x = (*(const struct instance *const *)a)->member, y = (*(const struct instance *const *)b)->member;
    return (x > y) - (x < y);
}

/* The replicas may be the only copies that are left, although the instance's member still counts as online. Keeps in
 * `unwanted` the instances whose members answer. */
static void confirm_unwanted(struct sweep *in)
{
    uint64_t asked = 0;
    bool answers = false;
    size_t count = 0;
    if (in->unwanted_count > 1) {
        qsort((void *)in->unwanted, in->unwanted_count, sizeof(void *), by_member);
    }
    for (size_t i = 0; i < in->unwanted_count; i++) {
        if (in->unwanted[i]->member != asked) {
            asked = in->unwanted[i]->member;
            answers = host_answers_now(asked, &in->arena);
        }
        if (answers) {
            in->unwanted[count++] = in->unwanted[i];
        } else {
            atomic_store(&changed, true); /* the next round asks again */
        }
    }
    in->unwanted_count = count;
}

/* A move may have started from a replica, so its instance is left to a later round. Returns a job for each instance
 * that remains in `unwanted`. */
static struct job **claim_unwanted(struct sweep *in)
{
    struct job **jobs = (struct job **)arena_alloc(&in->arena, (in->unwanted_count + 1) * sizeof(void *));
    size_t count = 0;
    for (size_t i = 0; i < in->unwanted_count; i++) {
        jobs[count] = job_try(JOB_VISIT, in->unwanted[i]->id);
        if (jobs[count] != NULL) {
            in->unwanted[count++] = in->unwanted[i];
        } else {
            atomic_store(&changed, true); /* the next round tries again */
        }
    }
    in->unwanted_count = count;
    return jobs;
}

/* The member may have lost data that the replicas have. Keeps in `unwanted` and `jobs` the instances for which that is
 * known. Each call to a hung pool blocks this thread and one of the member, so the pauses between such calls double. */
static void examine_unwanted(struct sweep *in, struct job **jobs)
{
    static _Atomic uint64_t silent; /* the last member that has not answered */
    static _Atomic int64_t pause_ms, resume_ms;
    size_t count = 0;
    in->sources = arena_alloc(&in->arena, (in->unwanted_count + 1) * sizeof *in->sources);
    for (size_t i = 0; i < in->unwanted_count; i++) {
        const struct instance *one = in->unwanted[i];
        const bool is_paused = one->member == silent && time_mono_ms() < resume_ms;
        const int status =
            is_paused ? STATUS_UNAVAILABLE
                      : source_places_find_older(NULL, one->id, &in->arena, &in->sources[count], ERROR_IGNORED);
        if (status == STATUS_OK) {
            in->unwanted[count] = one;
            jobs[count++] = jobs[i];
            continue;
        }
        if (status == STATUS_DEADLINE_EXCEEDED) {
            pause_ms = one->member == silent ? MIN(2 * pause_ms, SILENCE_MS_MAX) : SILENCE_MS_MIN;
            resume_ms = time_mono_ms() + pause_ms;
            silent = one->member;
        }
        job_end(&jobs[i]);
        atomic_store(&changed, true); /* a later round asks again */
    }
    in->unwanted_count = count;
}

static int clean_up(struct sweep *in, struct error *err)
{
    confirm_unwanted(in);
    struct job **jobs = claim_unwanted(in);
    examine_unwanted(in, jobs);
    bool needed = in->orphans + in->orphan_parts > 0 || in->unwanted_count > 0;
    for (size_t i = 0; i < in->warned_count; i++) {
        needed = needed || !in->warned[i].applies;
    }
    const int status = needed ? daemon_write(the_daemon, NULL, write_cleanup, in, NULL, NULL, NULL, err) : STATUS_OK;
    for (size_t i = 0; i < in->unwanted_count; i++) {
        job_end(&jobs[i]);
    }
    if (status != STATUS_OK) {
        return status;
    }
    return failover_warnings_resolve(err);
}

/* sweep_lock held. A new leader must not end a condition before the members have reported their hosts. */
static bool awaits_facts(const struct sweep *in)
{
    static uint64_t term;
    static int64_t term_began_ms;
    bool is_missing = false;
    if (term != daemon_term(the_daemon)) {
        term = daemon_term(the_daemon);
        term_began_ms = time_mono_ms();
    }
    for (size_t i = 0; i < in->online.host_count; i++) {
        is_missing = is_missing || in->online.hosts[i].facts == NULL;
    }
    return is_missing && time_mono_ms() - term_began_ms < FACTS_MS;
}

static int look(struct sweep *in, struct error *err)
{
    static const enum warning_kind kinds[] = {WARNING_REPLICA_UNUSABLE, WARNING_FAILOVER_SUSPENDED,
                                              WARNING_FAILOVER_OFF, WARNING_REPLICA_EMPTIED};
    pthread_mutex_lock(&sweep_lock);
    online_members(&in->online, &in->arena);
    in->unfit = (struct unfit_survey){.arena = &in->arena, .online = &in->online};
    in->heals = config_int("cluster.healing_threshold") != 0;
    const int status = daemon_read(the_daemon, DB_LOCAL, read_sweep, in, NULL, err); /* the operations read again */
    if (in->has_replicas && !in->heals) {
        add_condition(in, (struct condition){.kind = WARNING_FAILOVER_OFF,
                                             .cause = "Instances have replicas, but none would fail over "
                                                      "automatically, because cluster.healing_threshold is not set."});
    }
    for (size_t i = 0; i < countof(kinds) && status == STATUS_OK; i++) {
        conditions_replace(kinds[i], true, in->conditions, in->condition_count);
    }
    for (size_t i = 0; i < in->unfit.count; i++) {
        add_condition(in, unfit_condition(&in->unfit, i));
    }
    if (awaits_facts(in)) {
        atomic_store(&changed, true);
    } else if (status == STATUS_OK) {
        conditions_replace(WARNING_FAILOVER_UNFIT, true, in->conditions, in->condition_count);
    }
    pthread_mutex_unlock(&sweep_lock);
    return status;
}

int replicas_check(struct error *err)
{
    struct sweep in = {0};
    arena_init(&in.arena);
    placement_refresh_all();
    replicas_probe_all();
    replicas_review_impossible();
    const int status = look(&in, err);
    if (status == STATUS_OK) {
        clean_up(&in, ERROR_IGNORED); /* the doctor also works while nothing can be written */
    }
    arena_clear(&in.arena);
    return status;
}

static void note_change(void)
{
    atomic_store(&changed, true);
}

static void request_updates(const struct sweep *in)
{
    struct idle_round *round = NULL;
    for (size_t i = 0; i < in->due_count; i++) {
        const struct due *due = &in->due[i];
        if (due->minute != 0 && due->need == NULL && !due->updating) {
            const struct instance *one = due->instance;
            idle_round_add(&round, one->member, ROUND_MINUTE,
                           (struct idle_due){one->id, due->minute, one->project, one->name});
        } else if (due->minute != 0) {
            replicas_queue_add(due->instance->id, due->instance->project, due->instance->name, due->minute);
        }
        if (due->need != NULL) {
            repair_request(due->instance, due->need, due->updating || due->minute != 0);
        } else if (due->trails) {
            repair_keep(due->instance->id);
        }
    }
    idle_round_start(round);
    pace_end_round();
    if (repair_end_round()) {
        note_change();
    }
}

static void sweep_replicas(void)
{
    static int64_t last_minute;
    static uint64_t last_term, last_facts;
    const uint64_t facts = members_facts_version();
    const int64_t minute_before = last_minute;
    const struct timetable_round round = timetable_advance(&last_minute, time_unix_ns());
    if (!atomic_exchange(&changed, false) && last_minute == minute_before && last_term == daemon_term(the_daemon) &&
        last_facts == facts) {
        return;
    }
    struct error err = ERROR_INIT;
    struct sweep in = {.round = &round};
    last_term = daemon_term(the_daemon);
    last_facts = facts;
    arena_init(&in.arena);
    replicas_review_impossible();
    if (look(&in, &err) == STATUS_OK && clean_up(&in, &err) == STATUS_OK) {
        request_updates(&in);
    } else {
        log_info("replicas.sweep", "error=\"%s\"", err.text);
        scheduler_fail(&err);
        last_minute = minute_before; /* the next round covers these minutes */
        note_change();
    }
    arena_clear(&in.arena);
}

void replicas_sweep_register(void)
{
    static const char *const tables[] = {"instances*", "storage_*", "nodes*",   "profiles*",
                                         "projects*",  "config",    "warnings", NULL};
    static const struct table_watch watch = {.tables = tables, .changed = note_change};
    static const struct scheduler_job job = {.name = "replicas", .interval_ms = SWEEP_MS, .run = sweep_replicas};
    idle_round_register();
    pace_register();
    table_watch_add(&watch);
    scheduler_add(&job);
}
