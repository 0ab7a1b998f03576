/* The checks of pools, networks, replicas and certificates. */
#include "health.h"

#include "proto/core/time_text.h"
#include "server/core/warnings/list.h"
#include "server/ha/replicas/data_loss.h"
#include "server/ha/replicas/replicas.h"
#include "server/model/advice.h"
#include "server/model/culprits.h"
#include "server/model/storage/pool_fill.h"
#include "server/services/networks/networks.h"
#include "server/services/pools/pools.h"
#include "space_checks.h"

#include "proto/core/time_units.h"
#include <inttypes.h>

enum {
    CERTIFICATE_NOTICE_DAYS = 14,
    SECONDS_PER_DAY = 24 * 3600,
    BYTES_PER_MIB = 1 << 20,
};

void check_certificates(struct findings *findings, bool trusted)
{
    struct arena *arena = findings->arena;
    struct certificate_expiry *certificates = NULL;
    const size_t count = survey_certificates(trusted, &certificates, arena);
    for (size_t i = 0; i < count; i++) {
        const struct certificate_expiry *one = &certificates[i];
        struct condition expiring = {.kind = WARNING_CERTIFICATE, .part = one->name};
        char date[TIME_TEXT_SIZE];
        if (str_eq(one->kind, "trusted") != trusted ||
            one->unix_s - time_unix_ns() / NS_PER_S >= (int64_t)CERTIFICATE_NOTICE_DAYS * SECONDS_PER_DAY) {
            continue;
        }
        if (trusted) {
            expiring.advice =
                advise(arena, "Trust a new certificate, and run %p.", ACTION(arena, TRUST_REMOVE, .name = one->name));
        } else if (str_eq(one->kind, "server")) {
            expiring.advice = advise(arena,
                                     "Replace server.crt and server.key. A cluster member must first be removed with "
                                     "%p, and then join again.",
                                     ACTION(arena, CLUSTER_REMOVE));
        }
        expiring.escalation = one->unix_s <= time_unix_ns() / NS_PER_S;
        time_text_utc(one->unix_s, date);
        expiring.cause =
            arena_printf(arena, "The %s certificate %s is valid only until %s.", one->kind, one->name, date);
        findings_add(findings, expiring);
    }
}

static void describe_shortage(const struct pool_usage *pool, struct condition *out, struct arena *arena)
{
    const uint64_t percent = pool_fill_percent(pool->used, pool->total);
    if (pool->available < BYTES_PER_MIB && percent >= POOL_FULL_PERCENT) {
        out->cause = arena_printf(arena, "The storage pool %s is full: %s available.", pool->pool,
                                  pool->available == 0 ? "no space is" : "less than 1 MiB is");
        out->escalation = 1;
    } else if (pool->lacks_inodes) {
        out->cause = arena_printf(arena, "The storage pool %s is full: it has no inodes left.", pool->pool);
        out->escalation = 1;
    } else if (percent >= POOL_FULL_PERCENT) {
        out->cause = arena_printf(arena, "The storage pool %s is %" PRIu64 "%% full.", pool->pool, percent);
    }
}

struct advised {
    struct condition *condition;
    struct arena *arena;
};

static int read_advice(struct sql *sql, void *ud, struct error *err)
{
    const struct advised *in = ud;
    return data_loss_advise(sql, in->condition, in->arena, err);
}

static Advice *advise_enlarging(const struct pool_usage *pool, struct arena *arena)
{
    const char *target = daemon_clustered(the_daemon) ? pool->member : NULL;
    const struct condition full = {.object = CONDITION_POOL, .name = pool->pool};
    const Advice *general = condition_default_advice(WARNING_POOL_FULL, condition_url(&full, arena), target, "", arena);
    return advise(
        arena, "See what uses the pool with %p. Enlarge its loop file with %p, or move instances to another pool. %p",
        ACTION(arena, STORAGE_INFO, .pool = pool->pool, .member = target),
        ACTION(arena, STORAGE_SET, .pool = pool->pool, .member = target, .config = {{"size", .placeholder = "SIZE"}}),
        advice_last_part(general, arena));
}

/* The members' answers about the space of a shared pool become the same condition. */
static void check_pool(struct findings *findings, const struct pool_usage *pool)
{
    struct condition condition = {.object = CONDITION_POOL, .name = pool->pool, .member = pool->member_id};
    if (pool->failure != NULL) {
        condition.kind = WARNING_POOL_UNAVAILABLE;
        condition.cause = pool->failure;
        if (pool->nfs_host != NULL) {
            condition.advice = advise(
                findings->arena,
                "Start or repair the NFS server that %p names, and let it export that path to "
                "all members with NFS 4.1 or later. If other members reach it, check the network of the named ones. "
                "Running instances then continue, and failed automatic starts are repeated. If the "
                "server has a new address, run %p, and restart those instances.",
                ACTION(findings->arena, STORAGE_SHOW, .pool = pool->pool),
                ACTION(findings->arena, STORAGE_SET, .pool = pool->pool,
                       .config = {{"nfs.host", .placeholder = "ADDRESS"}}));
            condition.peers = pool->nfs_host;
        } else if (pool->shared) {
            condition.advice = advise(
                findings->arena, "Check Ceph with \"ceph status\", and the files in /etc/ceph on %s.", pool->member);
        } else { /* after a failure, the condition keeps its general texts */
            (void)daemon_read(the_daemon, DB_LOCAL, read_advice, &(struct advised){&condition, findings->arena}, NULL,
                              ERROR_IGNORED);
        }
    } else {
        condition.kind = WARNING_POOL_FULL;
        describe_shortage(pool, &condition, findings->arena);
        space_add_forecast(pool, &condition, findings->arena);
        if (pool->nfs_host != NULL) {
            condition.member = 0;
            condition.advice = PLAIN_ADVICE("Free some space on the NFS server, or raise the quota of its export.");
        } else if (pool->shared) {
            condition.member = 0;
            condition.advice = advise(
                findings->arena, "Add disks to Ceph. %p",
                last_resort(findings->arena,
                            "Delete instances, snapshots or images that you no longer need. Their data is then gone. A "
                            "full Ceph blocks deletions until you run \"ceph osd set-full-ratio 0.97\"; set the ratio "
                            "back to 0.95 afterwards."));
        } else if (pool->has_size) {
            condition.advice = advise_enlarging(pool, findings->arena);
        }
    }
    if (condition.cause != NULL) {
        findings_add(findings, condition);
    }
}

static void check_replicas(struct findings *findings, const struct instance_ages *ages)
{
    char date[TIME_TEXT_SIZE];
    const char *culprit = NULL;
    if (ages->replica_obstacle != NULL) {
        const struct replica_shortage shortage = {ages->replica_obstacle, ages->replica_advice, ages->replica_culprit};
        findings_add(findings, replicas_impossible(ages->project, ages->name, &shortage));
        /* The incident of the shortage would otherwise hide the growing loss. */
        culprit = culprit_instance(ages->project, ages->name, findings->arena);
    }
    if (ages->replica_stale && (ages->replica_obstacle == NULL || ages->replica_unix_s != 0)) {
        time_text_utc(ages->replica_unix_s, date);
        const char *cause =
            ages->replica_in_future
                ? arena_printf(findings->arena, "Its newest replica is dated %s, in the future, so its age is unknown.",
                               date)
            : ages->replica_unix_s == 0 ? "It has no replica."
                                        : arena_printf(findings->arena, "It has had no new replica since %s.", date);
        findings_add(findings, (struct condition){.kind = WARNING_REPLICA_STALE,
                                                  .object = CONDITION_INSTANCE,
                                                  .project = ages->project,
                                                  .name = ages->name,
                                                  .culprit = culprit,
                                                  .cause = cause});
    } else if (ages->replica_lag != NULL) {
        findings_add(findings,
                     (struct condition){.kind = WARNING_REPLICA_STALE,
                                        .object = CONDITION_INSTANCE,
                                        .project = ages->project,
                                        .name = ages->name,
                                        .culprit = culprit,
                                        .cause = ages->replica_lag,
                                        .advice = ages->replica_obstacle == NULL ? ages->replica_lag_advice : NULL});
    }
}

void check_surveyed_answers(struct findings *findings, const struct survey *survey)
{
    for (size_t i = 0; i < survey->pool_count; i++) {
        if (survey->pools[i].failure == NULL || survey->pools[i].is_missing) {
            check_pool(findings, &survey->pools[i]);
        }
    }
}

void check_surveyed_pools(struct findings *findings, struct survey *survey)
{
    slow_pools_resolve(survey);
    for (size_t i = 0; i < survey->pool_count; i++) {
        check_pool(findings, &survey->pools[i]);
    }
    space_name_largest_users(findings, survey);
}

int check_pools_and_replicas(struct findings *findings, struct error *err)
{
    struct survey survey;
    if (survey_take(&survey, true, findings->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    check_surveyed_pools(findings, &survey);
    for (size_t i = 0; i < survey.instance_count; i++) {
        check_replicas(findings, &survey.instances[i]);
    }
    return STATUS_OK;
}

/* An object is also errored while it is being created or deleted. Only the leader that saw the failure knows its
 * cause, so later leaders take the cause from the warning. */
static int check_errored_object(struct sql *sql, struct findings *findings, const struct phased_kind *kind, int64_t id,
                                struct condition condition, struct error *err)
{
    struct arena *arena = findings->arena;
    struct sql_stmt *s =
        sql_query(sql, "SELECT last_message FROM warnings WHERE type_code = ?1 AND entity = ?2 AND status <> ?3", "isi",
                  (int64_t)condition.kind, condition_url(&condition, arena), (int64_t)WARNING_RESOLVED);
    const char *known = sql_next(s) ? arena_strdup(arena, sql_text(s, 0)) : NULL;
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (known == NULL && phased_busy(kind, condition.name)) {
        findings->unsettled = true;
        return STATUS_OK;
    }
    const char *failure = phased_last_failure(kind, id, arena);
    if (failure != NULL) {
        condition.cause = arena_printf(arena, "Its creation or deletion failed: %s", failure);
    } else {
        condition.cause = known != NULL ? known : "Its creation or deletion was interrupted.";
    }
    findings_add(findings, condition);
    return STATUS_OK;
}

int check_errored(struct sql *sql, struct findings *findings, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT id, name, NULL FROM storage_pools WHERE state = ?1 UNION ALL"
                                   " SELECT n.id, n.name, p.name FROM networks n JOIN projects p ON p.id = n.project_id"
                                   " WHERE n.state = ?1",
                                   "i", (int64_t)PHASED_ERRORED);
    while (sql_next(s)) {
        const bool pool = sql_null(s, 2);
        const struct condition condition = {.kind = pool ? WARNING_POOL_ERRORED : WARNING_NETWORK_ERRORED,
                                            .object = pool ? CONDITION_POOL : CONDITION_NETWORK,
                                            .name = arena_strdup(findings->arena, sql_text(s, 1)),
                                            .project = arena_strdup(findings->arena, sql_text(s, 2))};
        if (check_errored_object(sql, findings, pool ? &pool_kind : &network_kind, sql_int(s, 0), condition, err) !=
            STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(s, err);
}
