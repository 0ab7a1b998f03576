/* The values of the covey_* metrics. Every member reports on itself, and only the leader reports on the cluster, so
 * that no series appears twice. Nothing here waits for a leader. */
#include "health.h"

#include "job_checks.h"
#include "proto/rpc/call_stats.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/core/base/identity.h"
#include "server/core/base/levels.h"
#include "server/core/base/state.h"
#include "server/core/operations/operations.h"
#include "server/core/warnings/list.h"
#include "server/model/backups/copy_age.h"
#include "server/services/backups/ages.h"
#include "server/services/metrics/cluster_families.h"
#include "storage/raft_stats.h"

enum { SURVEY_KEPT_MS = 8000 /* a survey reads all instances and asks all members, so scrapers share it */ };

static void add_requests(struct cluster_samples *samples)
{
    for (unsigned i = 0; i < registry_method_count(); i++) {
        const struct method *method = registry_method(i);
        const struct call_stats *stats = call_stats_of(method);
        bool called = false;
        if (!str_prefix(method->path, "/covey.v1.")) {
            continue;
        }
        const char *name = method->path + sizeof "/covey.v1." - 1;
        for (int result = 0; result < CALL_RESULTS; result++) {
            if (stats->results[result] > 0) {
                cluster_sample(samples, METRIC_REQUESTS, name, status_name((enum status)result),
                               stats->results[result]);
                called = true;
            }
        }
        if (called && stats->duration.sum_us > 0) {
            cluster_histogram(samples, METRIC_REQUEST_DURATION, name, &stats->duration);
        }
    }
}

static void add_own(struct cluster_samples *samples, bool leads, struct arena *arena)
{
    const int role = state_raft_role(daemon_id(the_daemon));
    const bool has_leader =
        role == ROLE_VOTER ? daemon_leader_id(the_daemon) != 0 : leads || attach_known_leader() != 0;
    struct certificate_expiry *certificates = NULL;
    cluster_sample(samples, METRIC_HAS_LEADER, NULL, NULL, has_leader);
    cluster_sample(samples, METRIC_IS_LEADER, NULL, NULL, leads);
    cluster_sample(samples, METRIC_LEADER_CHANGES, NULL, NULL, raft_stats_leader_changes());
    cluster_histogram(samples, METRIC_COMMIT, NULL, &raft_commit_duration);
    cluster_histogram(samples, METRIC_FSYNC, NULL, &raft_fsync_duration);
    add_requests(samples);
    int64_t acme_until_s = 0;
    if (identity_named_expiry(&acme_until_s)) {
        cluster_sample(samples, METRIC_CERTIFICATE_EXPIRY, "acme", "acme.pem", (uint64_t)acme_until_s);
    }
    const size_t count = survey_certificates(leads, &certificates, arena);
    for (size_t i = 0; i < count; i++) {
        cluster_sample(samples, METRIC_CERTIFICATE_EXPIRY, certificates[i].kind, certificates[i].name,
                       certificates[i].unix_s > 0 ? (uint64_t)certificates[i].unix_s : 0);
    }
}

static void add_members(struct cluster_samples *samples)
{
    uint64_t voters = 0, voters_online = 0, online = 0, offline = 0, evacuated = 0, blocked = 0, lag = 0;
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state == MEMBER_PENDING) {
            continue;
        }
        const bool answers = member_online(the_daemon, member->id);
        voters += member->raft_role == ROLE_VOTER;
        voters_online += member->raft_role == ROLE_VOTER && answers;
        if (!answers) {
            offline++;
        } else if (level_show(view->message, member->id).blocked) {
            blocked++;
        } else if (member->state == MEMBER_EVACUATED) {
            evacuated++;
        } else {
            online++;
        }
        if (raft_stats_lag(member->id, &lag)) {
            cluster_sample(samples, METRIC_LAG, member->name, NULL, lag);
        }
    }
    view_unref(view);
    cluster_sample(samples, METRIC_VOTERS, NULL, NULL, voters);
    cluster_sample(samples, METRIC_VOTERS_ONLINE, NULL, NULL, voters_online);
    cluster_sample(samples, METRIC_MEMBERS, "online", NULL, online);
    cluster_sample(samples, METRIC_MEMBERS, "offline", NULL, offline);
    cluster_sample(samples, METRIC_MEMBERS, "evacuated", NULL, evacuated);
    cluster_sample(samples, METRIC_MEMBERS, "blocked", NULL, blocked);
}

static int read_counts(struct sql *sql, void *ud, struct error *err)
{
    struct cluster_samples *samples = ud;
    int64_t pages = 0, page_bytes = 0, operations = 0;
    if (sql_get_int(sql, &pages, err, "PRAGMA page_count", "") != STATUS_OK ||
        sql_get_int(sql, &page_bytes, err, "PRAGMA page_size", "") != STATUS_OK ||
        sql_get_int(sql, &operations, err, "SELECT count(*) FROM operations WHERE status = ?1 AND class <> ?2", "ii",
                    (int64_t)OP_RUNNING, (int64_t)OP_TOKEN) != STATUS_OK) {
        return (int)err->code;
    }
    cluster_sample(samples, METRIC_DATABASE_SIZE, NULL, NULL, (uint64_t)(pages * page_bytes));
    cluster_sample(samples, METRIC_OPERATIONS, NULL, NULL, (uint64_t)operations);
    return STATUS_OK;
}

/* Counts by kind and severity. */
struct tally {
    struct tally_row {
        const char *kind, *severity;
        uint64_t count;
    } * rows;
    size_t count;
};

static void tally_count(struct tally *tally, const char *kind, const char *severity, struct arena *arena)
{
    for (size_t i = 0; i < tally->count; i++) {
        if (str_eq(tally->rows[i].kind, kind) && str_eq(tally->rows[i].severity, severity)) {
            tally->rows[i].count++;
            return;
        }
    }
    tally->rows = arena_grow(arena, tally->rows, tally->count, sizeof *tally->rows);
    tally->rows[tally->count++] = (struct tally_row){kind, severity, 1};
}

static void tally_write(const struct tally *tally, struct cluster_samples *samples, enum cluster_family metric)
{
    for (size_t i = 0; i < tally->count; i++) {
        cluster_sample(samples, metric, tally->rows[i].kind, tally->rows[i].severity, tally->rows[i].count);
    }
}

static int add_warnings(struct cluster_samples *samples, struct arena *arena, struct error *err)
{
    struct warning_query query = {.arena = arena};
    struct tally tally = {0};
    if (daemon_read(the_daemon, DB_LOCAL, warnings_read, &query, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < query.count; i++) {
        const Covey__V1__Warning *one = query.list[i];
        if (str_eq(one->status, warning_status_name(WARNING_NEW)) && !str_empty(one->type)) {
            tally_count(&tally, one->type, one->severity, arena);
        }
    }
    tally_write(&tally, samples, METRIC_WARNINGS);
    return STATUS_OK;
}

static void add_conditions(struct cluster_samples *samples, bool leads, struct arena *arena)
{
    struct problems problems = {.arena = arena};
    struct tally tally = {0};
    struct error err = ERROR_INIT;
    if (problems_collect(&problems, leads, &err) != STATUS_OK) {
        log_warn("metrics.conditions", "error=\"%s\"", err.text);
    }
    for (size_t i = 0; i < problems.count; i++) {
        tally_count(&tally, problems.list[i]->check, problems.list[i]->severity, arena);
    }
    tally_write(&tally, samples, METRIC_CONDITIONS);
}

static void add_backup_ages(struct cluster_samples *samples, struct arena *arena)
{
    struct backup_age *ages = NULL;
    const size_t count = backup_ages(arena, &ages);
    const int64_t now_ns = time_unix_ns();
    for (size_t i = 0; i < count; i++) {
        const struct backup_age *age = &ages[i];
        const uint64_t seconds = (uint64_t)copy_age_s(age->newest_ns, 0, now_ns);
        const char *const labels[CLUSTER_LABELS_MAX] = {age->project, age->pool, age->name, age->member};
        if (age->kind == STORED_VOLUME) {
            cluster_labeled_sample(samples, METRIC_VOLUME_BACKUP_AGE, labels, seconds);
        } else if (age->kind == STORED_INSTANCE) {
            cluster_sample(samples, METRIC_BACKUP_AGE, age->project, age->name, seconds);
        } else {
            cluster_sample(samples, METRIC_DATABASE_BACKUP_AGE, age->target, NULL, seconds);
        }
    }
}

static void write_survey(struct buf *out, struct arena *arena)
{
    struct cluster_samples samples = {0};
    struct survey survey;
    struct error err = ERROR_INIT;
    if (survey_take(&survey, false, arena, &err) != STATUS_OK) {
        log_warn("metrics.survey", "error=\"%s\"", err.text);
        return;
    }
    for (size_t i = 0; i < survey.pool_count; i++) {
        const struct pool_usage *pool = &survey.pools[i];
        if (pool->failure != NULL) {
            continue;
        }
        cluster_sample(&samples, METRIC_POOL_USED, pool->pool, pool->member, pool->used);
        cluster_sample(&samples, METRIC_POOL_AVAILABLE, pool->pool, pool->member, pool->available);
        cluster_sample(&samples, METRIC_POOL_SIZE, pool->pool, pool->member, pool->total);
        if (pool->full_in_s > 0) {
            cluster_sample(&samples, METRIC_POOL_FULL_IN, pool->pool, pool->member, (uint64_t)pool->full_in_s);
        }
    }
    for (size_t i = 0; i < survey.instance_count; i++) {
        const struct instance_ages *ages = &survey.instances[i];
        if (ages->replica_s >= 0) {
            cluster_sample(&samples, METRIC_REPLICA_AGE, ages->project, ages->name, (uint64_t)ages->replica_s);
            cluster_sample(&samples, METRIC_REPLICA_STALE, ages->project, ages->name,
                           ages->replica_stale || ages->replica_lag != NULL);
            cluster_sample(&samples, METRIC_REPLICAS_WANTED, ages->project, ages->name, ages->replicas_wanted);
            cluster_sample(&samples, METRIC_REPLICAS_USABLE, ages->project, ages->name, ages->replicas_usable);
            cluster_sample(&samples, METRIC_FAILOVER_SUSPENDED, ages->project, ages->name, ages->suspended);
        }
        if (ages->replicas_usable > 0) {
            const char *const labels[CLUSTER_LABELS_MAX] = {"replica", ages->project, ages->name};
            cluster_labeled_sample(&samples, METRIC_COPY_AGE, labels, (uint64_t)ages->usable_s);
        }
        if (ages->snapshot_s >= 0) {
            cluster_sample(&samples, METRIC_SNAPSHOT_AGE, ages->project, ages->name, (uint64_t)ages->snapshot_s);
        }
    }
    for (size_t i = 0; i < survey.volume_count; i++) {
        const struct volume_age *age = &survey.volumes[i];
        const char *const labels[CLUSTER_LABELS_MAX] = {age->project, age->pool, age->name, age->member};
        cluster_labeled_sample(&samples, METRIC_VOLUME_SNAPSHOT_AGE, labels, (uint64_t)age->snapshot_s);
    }
    add_backup_ages(&samples, arena);
    if (daemon_read(the_daemon, DB_LOCAL, copy_metrics_read, &samples, NULL, &err) != STATUS_OK) {
        log_warn("metrics.copies", "error=\"%s\"", err.text);
    }
    cluster_samples_flush(&samples, out);
}

static void write_cached_survey(struct buf *out, struct arena *arena)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the next two */
    static struct buf text;
    static int64_t until_ms;
    pthread_mutex_lock(&lock);
    if (time_mono_ms() >= until_ms) {
        buf_free(&text);
        write_survey(&text, arena);
        until_ms = time_mono_ms() + SURVEY_KEPT_MS;
    }
    if (text.len > 0) {
        buf_add(out, text.data, text.len);
    }
    pthread_mutex_unlock(&lock);
}

void cluster_metrics_write(struct buf *out)
{
    struct cluster_samples samples = {0};
    struct error err = ERROR_INIT;
    struct arena arena;
    const bool leads = daemon_leads(the_daemon);
    arena_init(&arena);
    add_own(&samples, leads, &arena);
    add_conditions(&samples, leads, &arena);
    if (leads) {
        add_members(&samples);
        add_job_metrics(&samples, &arena);
        if (daemon_read(the_daemon, DB_LOCAL, read_counts, &samples, NULL, &err) != STATUS_OK ||
            add_warnings(&samples, &arena, &err) != STATUS_OK) {
            log_warn("metrics.counts", "error=\"%s\"", err.text);
        }
    }
    cluster_samples_flush(&samples, out);
    if (leads) {
        write_cached_survey(out, &arena);
    }
    arena_clear(&arena);
}
