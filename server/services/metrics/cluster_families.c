/* See cluster_families.h. Pure. */
#include "cluster_families.h"

#include "server/model/instances/metrics.h"

#include <inttypes.h>
#include <stdio.h>

static const struct {
    const char *name, *type, *labels[CLUSTER_LABELS_MAX], *help;
} families[CLUSTER_FAMILIES] = {
    [METRIC_HAS_LEADER] = {"has_leader", "gauge", {0}, "1 if this member knows a leader."},
    [METRIC_IS_LEADER] = {"is_leader", "gauge", {0}, "1 if this member is the leader."},
    [METRIC_LEADER_CHANGES] = {"leader_changes_total", "counter", {0}, "Leader changes that this member has seen."},
    [METRIC_COMMIT] = {"raft_commit_seconds", "histogram", {0}, "Time to commit a log entry as the leader."},
    [METRIC_FSYNC] = {"raft_fsync_seconds", "histogram", {0}, "Time to write log entries to this member's disk."},
    [METRIC_REQUESTS] = {"api_requests_total", "counter", {"method", "result"}, "API requests to this member."},
    [METRIC_REQUEST_DURATION] = {"api_request_seconds",
                                 "histogram",
                                 {"method"},
                                 "Duration of API requests, excluding streams and waits."},
    [METRIC_CERTIFICATE_EXPIRY] = {"certificate_expiry_seconds",
                                   "gauge",
                                   {"kind", "name"},
                                   "Expiry date of a certificate, as Unix time."},
    [METRIC_VOTERS] = {"voters", "gauge", {0}, "Voters. Leader only."},
    [METRIC_VOTERS_ONLINE] = {"voters_online", "gauge", {0}, "Voters that are online. Leader only."},
    [METRIC_MEMBERS] = {"members", "gauge", {"state"}, "Members: online, offline, evacuated or blocked. Leader only."},
    [METRIC_LAG] = {"raft_lag_entries",
                    "gauge",
                    {"member"},
                    "Log entries that a member has not confirmed. Leader only."},
    [METRIC_DATABASE_SIZE] = {"database_size_bytes", "gauge", {0}, "Size of the cluster database. Leader only."},
    [METRIC_OPERATIONS] = {"operations", "gauge", {0}, "Running operations, without tokens. Leader only."},
    [METRIC_JOBS_RUNNING] = {"jobs_running",
                             "gauge",
                             {"object", "kind"},
                             "Jobs that hold instances or volumes. Leader only."},
    [METRIC_JOBS_WAITING] = {"jobs_waiting",
                             "gauge",
                             {"object", "kind"},
                             "Jobs that wait for a busy instance or volume. Leader only."},
    [METRIC_JOB_AGE] = {"job_age_seconds", "gauge", {"object", "kind"}, "Age of the oldest running job. Leader only."},
    [METRIC_JOBS_REFUSED] = {"jobs_refused_total",
                             "counter",
                             {0},
                             "Jobs that have waited for a busy object in vain. Leader only."},
    [METRIC_WARNINGS] = {"warnings", "gauge", {"type", "severity"}, "Warnings with the status new. Leader only."},
    [METRIC_CONDITIONS] = {"conditions",
                           "gauge",
                           {"check", "severity"},
                           "Problems that the doctor reports, acknowledged or not. Each member counts its own, and the "
                           "leader adds those of the cluster."},
    [METRIC_POOL_USED] = {"pool_used_bytes", "gauge", {"pool", "member"}, "Used space of a pool. Leader only."},
    [METRIC_POOL_AVAILABLE] = {"pool_available_bytes",
                               "gauge",
                               {"pool", "member"},
                               "Free space of a pool that is not reserved for root. Leader only."},
    [METRIC_POOL_SIZE] = {"pool_size_bytes",
                          "gauge",
                          {"pool", "member"},
                          "Used and available space of a pool. Leader only."},
    [METRIC_POOL_FULL_IN] = {"pool_full_in_seconds",
                             "gauge",
                             {"pool", "member"},
                             "Time until a pool is full; absent unless it grows steadily. Leader only."},
    [METRIC_REPLICA_AGE] = {"replica_age_seconds",
                            "gauge",
                            {"project", "name"},
                            "Age of the newest replica, or else of the instance. Leader only."},
    [METRIC_REPLICA_STALE] = {"replica_stale",
                              "gauge",
                              {"project", "name"},
                              "1 if a scheduled replica is late. Leader only."},
    [METRIC_REPLICAS_WANTED] = {"replicas_wanted",
                                "gauge",
                                {"project", "name"},
                                "The instance's replica.members. Leader only."},
    [METRIC_REPLICAS_USABLE] = {"replicas_usable",
                                "gauge",
                                {"project", "name"},
                                "Replicas from which the instance could start. Leader only."},
    [METRIC_FAILOVER_SUSPENDED] =
        {"failover_suspended",
         "gauge",
         {"project", "name"},
         "1 while a planned shutdown or a stop suspends the instance's failover. Leader only."},
    [METRIC_SNAPSHOT_AGE] =
        {"snapshot_age_seconds",
         "gauge",
         {"project", "name"},
         "Age of the newest snapshot of an instance with snapshots.schedule, or else of the instance. Leader only."},
    [METRIC_VOLUME_SNAPSHOT_AGE] =
        {"volume_snapshot_age_seconds",
         "gauge",
         {"project", "pool", "name", "member"},
         "Age of the newest snapshot of a custom volume with snapshots.schedule, or else of the volume. Leader only."},
    [METRIC_BACKUP_AGE] =
        {"backup_age_seconds",
         "gauge",
         {"project", "name"},
         "Age of an instance's newest backup in its backups.target, or else of the instance. Leader only."},
    [METRIC_VOLUME_BACKUP_AGE] =
        {"volume_backup_age_seconds",
         "gauge",
         {"project", "pool", "name", "member"},
         "Age of a custom volume's newest backup in its backups.target, or else of the volume. Leader only."},
    [METRIC_DATABASE_BACKUP_AGE] = {"database_backup_age_seconds",
                                    "gauge",
                                    {"target"},
                                    "Age of the database's newest backup in backups.database.target, or else of the "
                                    "leader's first check. Leader only."},
    [METRIC_COPY_AGE] = {"copy_age_seconds",
                         "gauge",
                         {"copy", "project", "name"},
                         "Age of an instance's newest usable replica, snapshot, backup on a member, or backup in a "
                         "bucket; absent without one. Leader only."},
    [METRIC_VOLUME_COPY_AGE] = {"volume_copy_age_seconds",
                                "gauge",
                                {"copy", "project", "name", "pool", "member"},
                                "Age of a custom volume's newest snapshot, backup on a member, or backup in a bucket; "
                                "absent without one. Leader only."},
    [METRIC_DATABASE_COPY_AGE] = {"database_copy_age_seconds",
                                  "gauge",
                                  {"copy"},
                                  "Age of the database's newest backup in a bucket; absent without one. Leader only."},
    [METRIC_REHEARSAL_AGE] = {"rehearsal_age_seconds",
                              "gauge",
                              {"project", "name"},
                              "Time since a backup of an instance was last restored and checked successfully; absent "
                              "if that never happened. Leader only."},
};

/* Writes a line up to its value. `bound` is that of a histogram's bucket, or NULL. */
static struct buf *begin_line(struct cluster_samples *samples, enum cluster_family family, const char *suffix,
                              const char *const labels[CLUSTER_LABELS_MAX], const char *bound)
{
    struct buf *out = &samples->lines[family];
    bool any = false;
    buf_printf(out, "covey_%s%s", families[family].name, suffix);
    for (size_t i = 0; i <= CLUSTER_LABELS_MAX; i++) {
        const char *value = i < CLUSTER_LABELS_MAX ? labels[i] : bound;
        if (value != NULL) {
            buf_puts(out, any ? "," : "{");
            metrics_add_label(out, i < CLUSTER_LABELS_MAX ? families[family].labels[i] : "le", value, "");
            any = true;
        }
    }
    buf_puts(out, any ? "} " : " ");
    return out;
}

void cluster_labeled_sample(struct cluster_samples *samples, enum cluster_family family,
                            const char *const labels[CLUSTER_LABELS_MAX], uint64_t value)
{
    buf_printf(begin_line(samples, family, "", labels, NULL), "%" PRIu64 "\n", value);
}

void cluster_sample(struct cluster_samples *samples, enum cluster_family family, const char *first, const char *second,
                    uint64_t value)
{
    const char *const labels[CLUSTER_LABELS_MAX] = {first, second};
    cluster_labeled_sample(samples, family, labels, value);
}

void cluster_histogram(struct cluster_samples *samples, enum cluster_family family, const char *label,
                       const struct histogram *histogram)
{
    const double us_per_s = 1e6;
    const char *const labels[CLUSTER_LABELS_MAX] = {label};
    uint64_t count = 0;
    for (size_t i = 0; i <= HISTOGRAM_BOUNDS; i++) {
        char bound[32] = "+Inf";
        if (i < HISTOGRAM_BOUNDS) {
            snprintf(bound, sizeof bound, "%g", (double)histogram_bounds_us[i] / us_per_s);
        }
        count += histogram->buckets[i];
        buf_printf(begin_line(samples, family, "_bucket", labels, bound), "%" PRIu64 "\n", count);
    }
    buf_printf(begin_line(samples, family, "_sum", labels, NULL), "%.6f\n", (double)histogram->sum_us / us_per_s);
    buf_printf(begin_line(samples, family, "_count", labels, NULL), "%" PRIu64 "\n", count);
}

void cluster_samples_flush(struct cluster_samples *samples, struct buf *out)
{
    for (size_t i = 0; i < CLUSTER_FAMILIES; i++) {
        if (samples->lines[i].len > 0) {
            buf_printf(out, "# HELP covey_%s %s\n# TYPE covey_%s %s\n", families[i].name, families[i].help,
                       families[i].name, families[i].type);
            buf_add(out, samples->lines[i].data, samples->lines[i].len);
        }
        buf_free(&samples->lines[i]);
    }
}

void cluster_families_describe(struct buf *out)
{
    for (size_t i = 0; i < CLUSTER_FAMILIES; i++) {
        buf_printf(out, "| `covey_%s` | %s | ", families[i].name, families[i].type);
        for (size_t j = 0; j < CLUSTER_LABELS_MAX && families[i].labels[j] != NULL; j++) {
            buf_printf(out, "%s%s", j > 0 ? ", " : "", families[i].labels[j]);
        }
        buf_printf(out, " | %s |\n", families[i].help);
    }
}
