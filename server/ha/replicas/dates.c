/* See dates.h. */
#include "dates.h"

#include "server/services/instances/policy/rest_mark.h"
#include "server/services/instances/run/power.h"
#include "server/services/volumes/content_change.h"
#include "suspension.h"

static int read_rest_mark(struct sql *sql, int64_t instance, int64_t *mark, struct error *err)
{
    struct arena arena;
    struct power power = {0};
    arena_init(&arena);
    const int status = power_read(sql, instance, &arena, &power, err);
    *mark = rest_mark(&power);
    arena_clear(&arena);
    return status;
}

int replica_date_next(struct sql *sql, const struct instance *instance, struct replica_date *out, struct error *err)
{
    const int64_t now_ns = time_unix_ns();
    struct planned_shutdown shutdown;
    if (planned_shutdown_load(sql, instance->member, &shutdown, err) != STATUS_OK ||
        read_rest_mark(sql, instance->id, &out->rest_mark, err) != STATUS_OK ||
        content_change_load(sql, instance->id, &out->changed_ns, err) != STATUS_OK ||
        sql_get_int(sql, &out->taken_ns, err,
                    "SELECT max(?2, ?3 + 1, ?4 + 1, coalesce(max(taken_date), 0) + 1) FROM instances_replicas"
                    " WHERE instance_id = ?1",
                    "iiii", instance->id, now_ns, shutdown.stopped_ns, out->changed_ns) != STATUS_OK) {
        return (int)err->code;
    }
    out->ahead_ns = out->taken_ns - now_ns;
    out->shutdown_ns = shutdown.stopped_ns;
    return STATUS_OK;
}

int replica_date_check(struct sql *sql, const struct instance *instance, const struct replica_date *date,
                       struct error *err)
{
    struct planned_shutdown shutdown;
    int64_t changed_ns = 0;
    if (planned_shutdown_load(sql, instance->member, &shutdown, err) != STATUS_OK ||
        content_change_load(sql, instance->id, &changed_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (changed_ns != date->changed_ns && date->taken_ns > changed_ns) {
        return error_set(err, STATUS_ABORTED, "The instance's files were changed meanwhile");
    }
    if (shutdown.stopped_ns != 0 && shutdown.stopped_ns != date->shutdown_ns && date->taken_ns > shutdown.stopped_ns) {
        return error_set(err, STATUS_ABORTED, "The instance's member has shut down meanwhile");
    }
    return STATUS_OK;
}
