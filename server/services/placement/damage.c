/* See damage.h. */
#include "damage.h"

#include "proto/rpc/refusal.h"
#include "server/core/warnings/warnings.h"

static int count_warnings(struct sql *sql, uint64_t member, const char *pool, int64_t *count, struct arena *arena,
                          struct error *err)
{
    const char *url = condition_url(&(struct condition){.object = CONDITION_POOL, .name = pool}, arena);
    return sql_get_int(sql, count, err,
                       "SELECT count(*) FROM warnings WHERE type_code = ?1 AND entity = ?2 AND node_id = ?3"
                       " AND status = ?4",
                       "isii", (int64_t)WARNING_POOL_DAMAGED, url, (int64_t)member, (int64_t)WARNING_NEW);
}

int placement_check_damage(struct sql *sql, uint64_t member, int64_t pool, struct arena *arena, struct error *err)
{
    int64_t count = 0;
    struct sql_stmt *row = sql_query(sql, "SELECT name FROM storage_pools WHERE id = ?1", "i", pool);
    const char *name = sql_next(row) ? arena_strdup(arena, sql_text(row, 0)) : NULL;
    if (sql_done(row, err) != STATUS_OK ||
        (name != NULL && count_warnings(sql, member, name, &count, arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (count == 0) {
        return STATUS_OK;
    }
    error_because(err, CAUSE_NO_PLACEMENT, STATUS_FAILED_PRECONDITION,
                  "Storage pool \"%s\" has lost data on that host, and takes no new instances", name);
    return error_hint_shell(
        err, ". An administrator can follow \"covey doctor\", or accept the risk with \"covey doctor --acknowledge\"");
}
