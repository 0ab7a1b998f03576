/* The metric families that describe the cluster, and their text format. server/ha/health supplies the values. */
#ifndef COVEY_SERVER_METRICS_CLUSTER_FAMILIES_H
#define COVEY_SERVER_METRICS_CLUSTER_FAMILIES_H

#include "proto/core/core.h"
#include "proto/core/histogram.h"

enum cluster_family {
    METRIC_HAS_LEADER,
    METRIC_IS_LEADER,
    METRIC_LEADER_CHANGES,
    METRIC_COMMIT,
    METRIC_FSYNC,
    METRIC_REQUESTS,
    METRIC_REQUEST_DURATION,
    METRIC_CERTIFICATE_EXPIRY,
    METRIC_VOTERS,
    METRIC_VOTERS_ONLINE,
    METRIC_MEMBERS,
    METRIC_LAG,
    METRIC_DATABASE_SIZE,
    METRIC_OPERATIONS,
    METRIC_JOBS_RUNNING,
    METRIC_JOBS_WAITING,
    METRIC_JOB_AGE,
    METRIC_JOBS_REFUSED,
    METRIC_WARNINGS,
    METRIC_CONDITIONS,
    METRIC_POOL_USED,
    METRIC_POOL_AVAILABLE,
    METRIC_POOL_SIZE,
    METRIC_POOL_FULL_IN,
    METRIC_REPLICA_AGE,
    METRIC_REPLICA_STALE,
    METRIC_REPLICAS_WANTED,
    METRIC_REPLICAS_USABLE,
    METRIC_FAILOVER_SUSPENDED,
    METRIC_SNAPSHOT_AGE,
    METRIC_VOLUME_SNAPSHOT_AGE,
    METRIC_BACKUP_AGE,
    METRIC_VOLUME_BACKUP_AGE,
    METRIC_DATABASE_BACKUP_AGE,
    METRIC_COPY_AGE,
    METRIC_VOLUME_COPY_AGE,
    METRIC_DATABASE_COPY_AGE,
    METRIC_REHEARSAL_AGE,
    CLUSTER_FAMILIES
};

enum { CLUSTER_LABELS_MAX = 5 };

struct cluster_samples { /* zero-initialize */
    struct buf lines[CLUSTER_FAMILIES];
};

/* `labels` has the values of the family's labels, and NULL where it has fewer. */
void cluster_labeled_sample(struct cluster_samples *samples, enum cluster_family family,
                            const char *const labels[CLUSTER_LABELS_MAX], uint64_t value);
/* The same for a family with at most two labels. */
void cluster_sample(struct cluster_samples *samples, enum cluster_family family, const char *first, const char *second,
                    uint64_t value);
void cluster_histogram(struct cluster_samples *samples, enum cluster_family family, const char *label,
                       const struct histogram *histogram);
/* Writes the families that have samples, and frees the samples. */
void cluster_samples_flush(struct cluster_samples *samples, struct buf *out);
/* Writes a Markdown table row for each family. */
void cluster_families_describe(struct buf *out);

/* service.c; at startup: `write` appends the cluster's series to a scrape. */
void metrics_set_cluster_writer(void (*write)(struct buf *out));

#endif
