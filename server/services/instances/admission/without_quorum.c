/* See without_quorum.h. */
#include "without_quorum.h"

#include "proto/core/hint.h"
#include "server/model/storage/storage_keys.h"

bool without_quorum_is_on(const struct instance *instance)
{
    return config_flag(&instance->expanded.config, WITHOUT_QUORUM_KEY, false) != 0;
}

static bool has_replicas(const struct instance *instance)
{
    const char *value = settings_get(&instance->expanded.config, "replica.members");
    int64_t count = 0;
    return value != NULL && parse_i64(value, 1, INT64_MAX, &count) == 0;
}

int without_quorum_find_conflict(struct sql *sql, const struct instance *instance, struct arena *arena,
                                 const char **conflict, struct error *err)
{
    const struct device_set *devices = &instance->expanded.devices;
    *conflict = has_replicas(instance) ? "it has replicas (replica.members)" : NULL;
    for (size_t i = 0; i < devices->count && *conflict == NULL; i++) {
        const char *pool = settings_get(&devices->items[i].options, "pool");
        if (pool == NULL) {
            continue;
        }
        struct sql_stmt *s = sql_query(sql, "SELECT driver FROM storage_pools WHERE name = ?1", "s", pool);
        if (sql_next(s) && pool_driver_remote(sql_text(s, 0))) {
            *conflict =
                arena_printf(arena, "its disk \"%s\" is in the shared pool \"%s\"", devices->items[i].name, pool);
        }
        if (sql_done(s, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int without_quorum_find_move(struct sql *sql, const struct instance *instance, bool *moves, struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT 1 FROM volume_copies c JOIN operations o ON o.uuid = c.operation"
                                   " WHERE c.uuid = ?1 AND c.kind = ?2 AND o.status < ?3"
                                   " AND (c.node_id <> ?4 OR c.storage_pool_id <> ?5)",
                                   "siiii", instance_uuid(instance), (int64_t)VOLUME_ROOT, (int64_t)OP_SUCCESS,
                                   (int64_t)instance->member, instance->pool_id);
    *moves = sql_next(s);
    return sql_done(s, err);
}

/* The move itself may set the key for its target. The copies of an instance with replicas may be those replicas. */
static int refuse_during_move(struct sql *sql, const struct admission *admission, struct error *err)
{
    const struct instance *now = admission->now;
    bool moves = false;
    if (now == NULL || without_quorum_is_on(now) || has_replicas(now) || admission->root_may_move ||
        admission->next->member != now->member) {
        return STATUS_OK;
    }
    const int status = without_quorum_find_move(sql, now, &moves, err);
    if (status != STATUS_OK || !moves) {
        return status;
    }
    return error_because(err, CAUSE_BUSY, STATUS_FAILED_PRECONDITION,
                         "Cannot set " WITHOUT_QUORUM_KEY " while the instance is being moved");
}

/* The key must not block the restore of a backup into the only pool that is left. It has no effect there. */
int without_quorum_admit(struct sql *sql, const struct admission *admission, struct arena *arena, struct error *err)
{
    const struct instance *now = admission->now;
    const char *conflict = NULL, *stored = NULL;
    if (!without_quorum_is_on(admission->next) || (admission->admin && admission->from_backup)) {
        return STATUS_OK;
    }
    if (without_quorum_find_conflict(sql, admission->next, arena, &conflict, err) != STATUS_OK ||
        (now != NULL && without_quorum_is_on(now) &&
         without_quorum_find_conflict(sql, now, arena, &stored, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (conflict == NULL || stored != NULL) {
        return refuse_during_move(sql, admission, err);
    }
    error_invalid(err, "config." WITHOUT_QUORUM_KEY,
                  "An instance cannot have " WITHOUT_QUORUM_KEY " if %s, because another member could use its data at "
                  "the same time",
                  conflict);
    return error_hint(err, "set " WITHOUT_QUORUM_KEY "=false on the instance, or keep it on one member's storage");
}
