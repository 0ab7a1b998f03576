/* See survey.h. */
#include "survey.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/identity.h"
#include "server/core/scheduler/timetable.h"
#include "server/ha/replicas/pace.h"
#include "server/ha/replicas/replicas.h"
#include "server/ha/replicas/usability.h"
#include "server/model/advice.h"
#include "server/model/backups/copy_age.h"
#include "server/model/sql_values.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/pools/pools.h"
#include "server/services/pools/sizes.h"
#include "server/services/volumes/volumes.h"

#include "proto/core/time_units.h"
#include <inttypes.h>
#include <stdlib.h>

enum {
    LOOK_BACK_MINUTES = 24 * 60, /* how far back a missed replica is searched; each minute costs a schedule check */
    FINGERPRINT_SHORT = 12,
    CERTIFICATE_TYPE_SERVER = 2, /* each member reports its own */
};

struct reading {
    struct survey *survey;
    struct agent_get_pool_resources_question *questions; /* one for each element of survey->pools */
    const struct online_members *online;
    bool obstacles;
};

static const char *find_key(const Covey__Internal__V1__PoolSpec *spec, const char *key)
{
    for (size_t i = 0; i < spec->n_config; i++) {
        if (str_eq(spec->config[i]->key, key)) {
            return spec->config[i]->value;
        }
    }
    return NULL;
}

static int read_pools(struct sql *sql, void *ud, struct error *err)
{
    struct reading *reading = ud;
    struct survey *survey = reading->survey;
    struct arena *arena = survey->arena;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT p.id, p.name, n.id, n.name, p." POOL_REMOTE " FROM storage_pools_nodes x"
                                   " JOIN storage_pools p ON p.id = x.storage_pool_id JOIN nodes n ON n.id = x.node_id"
                                   " WHERE p.state = " SQL_PHASED_CREATED " AND n.state <> ?1 ORDER BY p.name, n.name",
                                   "i", (int64_t)MEMBER_PENDING);
    while (sql_next(s)) {
        Covey__Internal__V1__PoolSpec *spec = NULL;
        const uint64_t member = (uint64_t)sql_int(s, 2);
        const size_t at = survey->pool_count++;
        if (pool_spec_of(sql, sql_int(s, 0), member, &spec, arena, err) != STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
        survey->pools = arena_grow(arena, survey->pools, at, sizeof *survey->pools);
        survey->pools[at] = (struct pool_usage){.pool = arena_strdup(arena, sql_text(s, 1)),
                                                .member = arena_strdup(arena, sql_text(s, 3)),
                                                .member_id = member,
                                                .nfs_host = find_key(spec, "nfs.host"),
                                                .has_size = !str_empty(find_key(spec, "size")),
                                                .shared = sql_int(s, 4) != 0};
        reading->questions = arena_grow(arena, reading->questions, at, sizeof *reading->questions);
        reading->questions[at] = (struct agent_get_pool_resources_question){.member = member, .request = spec};
    }
    return sql_done(s, err);
}

static bool missed_replica(const struct instance *instance, int64_t newest_ns)
{
    const int64_t accepted_s = pace_accepted_s(instance);
    if (accepted_s > 0) {
        return (time_unix_ns() - newest_ns) / NS_PER_S > accepted_s + (int64_t)REPLICA_GRACE_MINUTES * 60;
    }
    const int64_t last = time_unix_ns() / NS_PER_S / 60 - REPLICA_GRACE_MINUTES, first = newest_ns / NS_PER_S / 60 + 1;
    const struct timetable_round round = {
        .first_minute = first > last - LOOK_BACK_MINUTES ? first : last - LOOK_BACK_MINUTES, .last_minute = last};
    return timetable_due(&round, pace_minutes(instance), instance->id, 0) != 0;
}

static void note_lag(const struct instance *instance, struct instance_ages *ages, struct arena *arena)
{
    struct pace_report pace;
    if (!pace_report(instance, &pace) || !pace.is_behind) {
        return;
    }
    ages->replica_lag = arena_printf(
        arena, "A failover would lose up to %" PRId64 " s of its changes instead of %" PRId64 " s, because %s.",
        pace.loss_s, pace.accepted_s,
        pace.is_too_costly ? "not all its pools are on btrfs, ZFS or XFS" : "its replica updates do not keep up");
    ages->replica_lag_advice = advise(arena, "%s, or accept a longer loss with %p.",
                                      pace.is_too_costly ? "Move it and its volumes to such a pool"
                                                         : "Give it a less busy host, faster disks or a faster network",
                                      ACTION(arena, PROTECT, .project = instance->project, .instance = instance->name,
                                             .flags = "no-backups max-loss=DURATION"));
}

static int64_t age_s(int64_t unix_ns)
{
    const int64_t age_ns = time_unix_ns() - unix_ns;
    return age_ns > 0 ? age_ns / NS_PER_S : 0;
}

static int read_usability(struct sql *sql, const struct reading *reading, const struct instance *instance,
                          struct instance_ages *ages, struct error *err)
{
    struct replica_assessment assessment = {0};
    struct arena arena;
    arena_init(&arena);
    const int status = replicas_assess(sql, instance, reading->online, NULL, &arena, &assessment, err);
    ages->replicas_wanted = (uint64_t)replicas_wanted(instance);
    ages->replicas_usable = assessment.usable;
    ages->usable_s = age_s(assessment.newest_usable_ns);
    ages->suspended = assessment.suspended;
    arena_clear(&arena);
    return status;
}

/* Without a replica, the time is that of the instance's creation. */
static int read_newest_replica(struct sql *sql, const struct instance *instance, int64_t *date_ns, struct error *err)
{
    struct replica *rows = NULL;
    size_t count = 0, newest = 0;
    struct arena arena;
    arena_init(&arena);
    const int status =
        replicas_load(sql, &(struct replica_filter){.instance = instance->id}, &arena, &rows, &count, err);
    while (newest < count && rows[newest].snapshot != 0) {
        newest++;
    }
    *date_ns = newest < count ? replica_date_ns(&rows[newest]) : instance->created_ns;
    arena_clear(&arena);
    return status;
}

static int read_ages(struct sql *sql, const struct reading *reading, const struct instance *instance, struct error *err)
{
    struct survey *survey = reading->survey;
    struct instance_ages ages = {
        .project = instance->project, .name = instance->name, .replica_s = -1, .snapshot_s = -1};
    struct replica_shortage shortage = {0};
    int64_t newest_ns = 0;
    if (replicas_wanted(instance) > 0) {
        if (read_newest_replica(sql, instance, &newest_ns, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (reading->obstacles &&
            replicas_shortage(sql, instance, reading->online, &shortage, survey->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!reading->obstacles && read_usability(sql, reading, instance, &ages, err) != STATUS_OK) {
            return (int)err->code;
        }
        ages.replica_obstacle = shortage.lasting ? shortage.reason : NULL;
        ages.replica_advice = shortage.advice;
        ages.replica_culprit = shortage.culprit;
        ages.replica_unix_s = newest_ns != instance->created_ns ? newest_ns / NS_PER_S : 0;
        ages.replica_s = copy_age_s(newest_ns, instance->created_ns, time_unix_ns());
        ages.replica_in_future = copy_is_future(newest_ns, time_unix_ns());
        ages.replica_stale = ages.replica_in_future || missed_replica(instance, newest_ns);
        note_lag(instance, &ages, survey->arena);
    }
    if (!str_empty(settings_get(&instance->expanded.config, "snapshots.schedule"))) {
        if (sql_get_int(sql, &newest_ns, err,
                        "SELECT coalesce(max(creation_date), ?2) FROM instances_snapshots"
                        " WHERE instance_id = ?1 AND operation = ''",
                        "ii", instance->id, instance->created_ns) != STATUS_OK) {
            return (int)err->code;
        }
        ages.snapshot_s = age_s(newest_ns);
    }
    if (ages.replica_s >= 0 || ages.snapshot_s >= 0) {
        survey->instances = arena_grow(survey->arena, survey->instances, survey->instance_count, sizeof ages);
        survey->instances[survey->instance_count++] = ages;
    }
    return STATUS_OK;
}

static int read_volume_ages(struct sql *sql, struct survey *survey, struct error *err)
{
    struct arena *arena = survey->arena;
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT p.name, o.name, v.name, CASE WHEN o." POOL_REMOTE " THEN '' ELSE n.name END,"
                  " coalesce((SELECT max(s.creation_date) FROM storage_volumes_snapshots s"
                  " WHERE s.storage_volume_id = v.id AND s.operation = ''), v.creation_date)"
                  " FROM storage_volumes_config c JOIN storage_volumes v ON v.id = c.storage_volume_id"
                  " JOIN projects p ON p.id = v.project_id JOIN storage_pools o ON o.id = v.storage_pool_id"
                  " JOIN nodes n ON n.id = v.node_id WHERE c.key = 'snapshots.schedule' AND v.type = " SQL_VOLUME_CUSTOM
                  " AND v.term = 0",
                  "");
    while (sql_next(s)) {
        survey->volumes = arena_grow(arena, survey->volumes, survey->volume_count, sizeof *survey->volumes);
        survey->volumes[survey->volume_count++] = (struct volume_age){.project = arena_strdup(arena, sql_text(s, 0)),
                                                                      .pool = arena_strdup(arena, sql_text(s, 1)),
                                                                      .name = arena_strdup(arena, sql_text(s, 2)),
                                                                      .member = arena_strdup(arena, sql_text(s, 3)),
                                                                      .snapshot_s = age_s(sql_int(s, 4))};
    }
    return sql_done(s, err);
}

static int read_survey(struct sql *sql, void *ud, struct error *err)
{
    struct reading *reading = ud;
    struct instance *instances = NULL;
    size_t count = 0;
    *err = (struct error)ERROR_INIT;
    if (read_pools(sql, reading, err) != STATUS_OK || read_volume_ages(sql, reading->survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (instances_load(sql, &(struct instance_filter){0}, true, reading->survey->arena, &instances, &count, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (read_ages(sql, reading, &instances[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Returns false if the member has said nothing about the pool. */
static bool take_answer(struct pool_usage *pool, const struct agent_get_pool_resources_question *question,
                        struct arena *arena)
{
    Covey__V1__StoragePoolResources *answer = question->answer;
    const enum status code = question->err.code;
    if (answer == NULL || answer->space == NULL) {
        pool->failure = arena_strdup(arena, question->err.text);
        pool->timed_out = code == STATUS_DEADLINE_EXCEEDED;
        pool->is_missing = code == STATUS_FAILED_PRECONDITION && !pool->shared;
        return code != STATUS_OK && code != STATUS_UNAVAILABLE && code != STATUS_CANCELLED && code != STATUS_UNKNOWN;
    }
    pool->used = answer->space->used;
    pool->total = answer->space->total;
    pool->available = pool->total > pool->used ? pool->total - pool->used : 0;
    pool->full_in_s = answer->full_in_seconds;
    pool->lacks_inodes =
        answer->inodes != NULL && answer->inodes->total > 0 && answer->inodes->used >= answer->inodes->total;
    return true;
}

static void ask_pools(const struct reading *reading, int64_t timeout_ms)
{
    struct survey *out = reading->survey;
    const size_t asked = out->pool_count;
    agent_get_pool_resources_each(to_agents(out->arena, timeout_ms), reading->questions, asked);
    out->pool_count = 0;
    for (size_t i = 0; i < asked; i++) {
        if (take_answer(&out->pools[i], &reading->questions[i], out->arena)) {
            out->pools[out->pool_count++] = out->pools[i];
        }
    }
}

int survey_take(struct survey *out, bool obstacles, struct arena *arena, struct error *err)
{
    struct online_members online;
    struct reading reading = {.survey = out, .online = &online, .obstacles = obstacles};
    online_members(&online, arena);
    *out = (struct survey){.arena = arena};
    if (daemon_read(the_daemon, DB_LOCAL, read_survey, &reading, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    ask_pools(&reading, POOL_ANSWER_MS);
    return STATUS_OK;
}

int survey_take_pools(struct survey *out, int64_t timeout_ms, struct arena *arena, struct error *err)
{
    struct reading reading = {.survey = out};
    *out = (struct survey){.arena = arena};
    if (daemon_read(the_daemon, DB_LOCAL, read_pools, &reading, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    ask_pools(&reading, timeout_ms);
    return STATUS_OK;
}

static bool is_among(uint64_t member, const uint64_t *members, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (members[i] == member) {
            return true;
        }
    }
    return false;
}

int survey_take_all_pools(struct survey *out, int64_t timeout_ms, const uint64_t *silent, size_t silent_count,
                          struct arena *arena, struct error *err)
{
    struct reading reading = {.survey = out};
    *out = (struct survey){.arena = arena};
    if (daemon_read(the_daemon, DB_LOCAL, read_pools, &reading, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const size_t count = out->pool_count;
    struct pool_usage **asked = arena_alloc(arena, (count + 1) * sizeof(void *));
    size_t asked_count = 0;
    out->pool_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (!member_online(the_daemon, out->pools[i].member_id)) {
            continue;
        }
        struct pool_usage *pool = &out->pools[out->pool_count++];
        *pool = out->pools[i];
        if (is_among(pool->member_id, silent, silent_count)) {
            pool->failure = "The member has not answered";
        } else {
            reading.questions[asked_count] = reading.questions[i];
            asked[asked_count++] = pool;
        }
    }
    agent_get_pool_resources_each(to_agents(arena, timeout_ms), reading.questions, asked_count);
    for (size_t i = 0; i < asked_count; i++) {
        take_answer(asked[i], &reading.questions[i], arena);
    }
    return STATUS_OK;
}

static void add_certificate(struct certificate_expiry **list, size_t *count, const char *kind, const char *name,
                            const char *pem, struct arena *arena)
{
    int64_t from = 0, until = 0;
    if (!str_empty(pem) && cert_dates(pem, &from, &until, ERROR_IGNORED) == STATUS_OK) {
        *list = arena_grow(arena, *list, *count, sizeof **list);
        (*list)[(*count)++] = (struct certificate_expiry){kind, name, until};
    }
}

size_t survey_certificates(bool trusted, struct certificate_expiry **out, struct arena *arena)
{
    char fingerprint[FINGERPRINT_SIZE];
    size_t count = 0;
    *out = NULL;
    add_certificate(out, &count, "server", "server.crt", the_daemon->server.cert_pem, arena);
    if (daemon_clustered(the_daemon)) {
        char *pem = identity_presented(fingerprint);
        add_certificate(out, &count, "cluster", "cluster.crt", pem, arena);
        free(pem);
    }
    const struct view *view = view_get();
    for (size_t i = 0; trusted && i < view->message->n_certificates; i++) {
        const Covey__Internal__V1__ViewCertificate *one = view->message->certificates[i];
        if (one->type != CERTIFICATE_TYPE_SERVER) {
            add_certificate(out, &count, "trusted", arena_printf(arena, "%.*s", FINGERPRINT_SHORT, one->fingerprint),
                            one->certificate, arena);
        }
    }
    view_unref(view);
    return count;
}
