/* Checks that a project's new limits are not below its usage. Runs inside transactions on the leader. */
#include "projects.h"
#include "server/core/base/keys.h"
#include "server/core/base/quota.h"
#include "server/services/volumes/admission.h"

#include <stdlib.h>
#include <string.h>

/* "2.0GiB" */
static char *show_bytes(int64_t bytes)
{
    static const char *const units[] = {"KiB", "MiB", "GiB", "TiB", "PiB", "EiB"};
    enum { STEP = 1024 };
    if (bytes < STEP) {
        return xasprintf("%lldB", (long long)bytes);
    }
    double number = (double)bytes / STEP;
    size_t unit = 0;
    for (; number >= STEP; unit++) {
        number /= STEP;
    }
    return xasprintf("%.1f%s", number, units[unit]);
}

static int too_low(const char *project, const char *key, enum quota quota, int64_t used, struct error *err)
{
    if (quota == QUOTA_INSTANCES) {
        return error_set(
            err, STATUS_FAILED_PRECONDITION,
            "Can't change %s in project \"%s\": \"%s\" is too low: there currently are %lld total instances "
            "in project \"%s\"",
            key, project, key, (long long)used, project);
    }
    if (quota < QUOTA_CPU) {
        return error_set(
            err, STATUS_FAILED_PRECONDITION,
            "Can't change \"%s\" in project \"%s\": \"%s\" is too low: there currently are %lld instances of "
            "type container in project \"%s\"",
            key, project, key, (long long)used, project);
    }
    char *amount = quota == QUOTA_MEMORY || quota == QUOTA_DISK ? show_bytes(used) : xasprintf("%lld", (long long)used);
    error_set(err, STATUS_FAILED_PRECONDITION, "\"%s\" is too low: current total is \"%s\"", key, amount);
    free(amount);
    return (int)err->code;
}

int projects__check_pools(struct sql *sql, const struct settings *before, const struct settings *after,
                          struct error *err)
{
    for (size_t i = 0; i < after->count; i++) {
        const char *key = after->items[i].key, *pool = quota_pool_of(key);
        int64_t count = 0;
        if (pool == NULL || settings_get(before, key) != NULL) {
            continue;
        }
        if (sql_get_int(sql, &count, err, "SELECT count(*) FROM storage_pools WHERE name = ?1", "s", pool) !=
            STATUS_OK) {
            return (int)err->code;
        }
        if (count == 0 && !config_restore_unconfirmed()) {
            return error_invalid(err, "config", "Invalid project configuration key \"%.128s\": Storage pool not found",
                                 key);
        }
    }
    return STATUS_OK;
}

int projects__check_limits(struct sql *sql, int64_t id, const char *name, const struct settings *before,
                           const struct settings *after, struct error *err)
{
    for (size_t i = 0; i < after->count; i++) {
        const char *key = after->items[i].key, *value = after->items[i].value;
        const char *pool = quota_pool_of(key);
        const enum quota quota = pool != NULL ? QUOTA_DISK : quota_of(key);
        int64_t limit = 0, used = 0;
        if (quota == QUOTAS || quota == QUOTA_NETWORKS || str_eq(settings_get(before, key), value) ||
            quota_parse(quota, value, &limit) != 0) {
            continue;
        }
        /* A limit can always be raised, also in a project that is over it or has objects without a limit. */
        const char *old = settings_get(before, key);
        int64_t former = 0;
        if (old != NULL && quota_parse(quota, old, &former) == 0 && limit >= former) {
            continue;
        }
        const int status = pool != NULL ? quota_used_in_pool(sql, id, pool, old == NULL, &used, err)
                                        : quota_used(sql, id, quota, old == NULL, &used, err);
        if (status != STATUS_OK || (used > limit && too_low(name, key, quota, used, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
