/* See hidden.h. */
#include "hidden.h"

#include "proto/rpc/roles.h"
#include "server/core/base/quota.h"

static bool is_zero(const char *limit)
{
    int64_t bytes = 0;
    return !str_empty(limit) && quota_parse(QUOTA_DISK, limit, &bytes) == 0 && bytes == 0;
}

int pool_is_hidden(struct sql *sql, const struct caller *caller, const char *project, const char *pool, bool *hidden,
                   struct error *err)
{
    const char *only = !str_empty(project) && rpc_sees(caller, project) ? project : NULL;
    *hidden = false;
    if (only == NULL && rpc_views_server(caller)) {
        return STATUS_OK;
    }
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT p.name, coalesce(c.value, '') FROM projects p LEFT JOIN projects_config c"
                                      " ON c.project_id = p.id AND c.key = '" QUOTA_POOL_PREFIX "' || ?2"
                                      " WHERE ?1 IS NULL OR p.name = ?1",
                                      "ss", only, pool);
    bool is_allowed = false;
    while (!is_allowed && sql_next(rows)) {
        if (rpc_sees(caller, sql_text(rows, 0))) {
            is_allowed = !is_zero(sql_text(rows, 1));
            *hidden = !is_allowed;
        }
    }
    return sql_done(rows, err);
}
