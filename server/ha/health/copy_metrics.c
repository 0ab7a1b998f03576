/* The ages of the snapshots and backups that exist, whether a schedule or a user has created them. On the leader. */
#include "health.h"

#include "server/model/backups/copy_age.h"
#include "server/model/sql_values.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/backups/ages.h"
#include "server/services/backups/rehearse/rehearse.h"
#include "server/services/metrics/cluster_families.h"
#include "server/services/pools/pools.h"
#include <stdcountof.h>

enum column { ID, SNAPSHOT, BACKUP, PROJECT, NAME, POOL, MEMBER };

/* Copies from the future (after ?1) count only if there are no others. */
#define NEWEST(table, owner)                                                                                           \
    "(SELECT coalesce(max(creation_date) FILTER (WHERE creation_date <= ?1), max(creation_date)) FROM " table          \
    " WHERE " owner " = x.id AND operation = '')"

static void add_age(struct cluster_samples *samples, enum cluster_family family,
                    const char *const labels[CLUSTER_LABELS_MAX], int64_t newest_ns)
{
    if (newest_ns != 0) {
        cluster_labeled_sample(samples, family, labels, (uint64_t)copy_age_s(newest_ns, 0, time_unix_ns()));
    }
}

static int add_objects(struct sql_stmt *rows, enum stored_kind kind, struct cluster_samples *samples, struct error *err)
{
    static const char *const copies[] = {"snapshot", "backup", "bucket"};
    const bool volume = kind == STORED_VOLUME;
    while (sql_next(rows)) {
        const int64_t newest_ns[] = {sql_int(rows, SNAPSHOT), sql_int(rows, BACKUP),
                                     backup_newest_stored_ns(kind, sql_int(rows, ID))};
        for (size_t i = 0; i < countof(copies); i++) {
            const char *const labels[CLUSTER_LABELS_MAX] = {copies[i], sql_text(rows, PROJECT), sql_text(rows, NAME),
                                                            volume ? sql_text(rows, POOL) : NULL,
                                                            volume ? sql_text(rows, MEMBER) : NULL};
            add_age(samples, volume ? METRIC_VOLUME_COPY_AGE : METRIC_COPY_AGE, labels, newest_ns[i]);
        }
    }
    return sql_done(rows, err);
}

static int add_rehearsals(struct sql *sql, struct cluster_samples *samples, struct error *err)
{
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT p.name, i.name, r.succeeded_date FROM backup_rehearsals r"
                  " JOIN instances i ON i.id = r.instance_id JOIN projects p ON p.id = i.project_id",
                  "");
    while (sql_next(rows)) {
        const char *const labels[CLUSTER_LABELS_MAX] = {sql_text(rows, 0), sql_text(rows, 1)};
        add_age(samples, METRIC_REHEARSAL_AGE, labels, sql_int(rows, 2));
    }
    return sql_done(rows, err);
}

int copy_metrics_read(struct sql *sql, void *samples, struct error *err)
{
    /* clang-format off */
    static const char instances[] =
        "SELECT x.id, " NEWEST("instances_snapshots", "instance_id") ", " NEWEST("backups", "instance_id") ","
        " p.name, x.name FROM instances x JOIN projects p ON p.id = x.project_id";
    static const char volumes[] =
        "SELECT x.id, " NEWEST("storage_volumes_snapshots", "storage_volume_id") ", "
        NEWEST("backups", "storage_volume_id") ", p.name, x.name, o.name, iif(o." POOL_REMOTE ", '', n.name)"
        " FROM storage_volumes x JOIN projects p ON p.id = x.project_id JOIN nodes n ON n.id = x.node_id"
        " JOIN storage_pools o ON o.id = x.storage_pool_id WHERE x.type = " SQL_VOLUME_CUSTOM " AND x.term = 0";
    /* clang-format on */
    add_age(samples, METRIC_DATABASE_COPY_AGE, (const char *const[CLUSTER_LABELS_MAX]){"bucket"},
            backup_newest_stored_ns(STORED_DATABASE, 0));
    if (add_objects(sql_query(sql, instances, "i", time_unix_ns()), STORED_INSTANCE, samples, err) != STATUS_OK ||
        add_rehearsals(sql, samples, err) != STATUS_OK) {
        return (int)err->code;
    }
    return add_objects(sql_query(sql, volumes, "i", time_unix_ns()), STORED_VOLUME, samples, err);
}
