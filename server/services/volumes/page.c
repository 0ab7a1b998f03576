/* See page.h. */
#include "page.h"

#include "server/core/base/project.h"
#include "server/model/instances/instance_type.h"
#include "server/model/sql_values.h"
#include "server/services/pools/pools.h"

static const char custom_names[] = "SELECT name FROM storage_volumes WHERE storage_pool_id = ?1 AND project_id = ?2"
                                   " AND (?3 = 0 OR node_id = ?3) AND name >= ?4 AND type = " SQL_VOLUME_CUSTOM
                                   " AND name <> '' ORDER BY name"; /* for the index storage_volumes_name */
static const char instance_names[] = "SELECT name FROM instances WHERE +storage_pool_id = ?1 AND project_id = ?2"
                                     " AND (?3 = 0 OR node_id = ?3) AND name >= ?4 AND type = ?5 ORDER BY name";

int volume_page_select(struct sql *sql, struct list_window *window, struct volume_filter *filter, struct arena *arena,
                       struct error *err)
{
    const bool custom = str_eq(filter->type, "custom");
    struct phased_row pool = {0};
    int64_t project = 0;
    filter->first_name = filter->last_name = NULL;
    if (phased_load(sql, &pool_kind, filter->pool, &pool, arena, err) != STATUS_OK ||
        (custom ? project_using(sql, filter->project, "features.storage.volumes", &project, err)
                : project_id(sql, filter->project, &project, err)) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t member = pool_driver_remote(pool.type) ? 0 : (int64_t)filter->member;
    const char *from = list_window_from(window, LIST_KEY(filter->project, filter->type));
    struct sql_stmt *rows = custom ? sql_query(sql, custom_names, "iiis", pool.id, project, member, from)
                                   : sql_query(sql, instance_names, "iiisi", pool.id, project, member, from,
                                               (int64_t)instance_type_of(filter->type));
    while (sql_next(rows) && list_window_take(window, LIST_KEY(filter->project, filter->type, sql_text(rows, 0)))) {
        filter->last_name = arena_strdup(arena, sql_text(rows, 0));
        if (filter->first_name == NULL) {
            filter->first_name = filter->last_name;
        }
    }
    return sql_done(rows, err);
}
