/* See page.h. */
#include "page.h"

#include "server/core/base/project.h"

static int select_in_project(struct sql *sql, const struct instance_page *page, int64_t id, const char *project,
                             struct instance_selection *out, struct error *err)
{
    const struct instance_scan *scan = page->scan;
    struct sql_stmt *rows =
        sql_query(sql, "SELECT id, name FROM instances WHERE project_id = ?1 AND name >= ?2 ORDER BY name", "is", id,
                  list_window_from(page->window, LIST_KEY(project)));
    while (sql_next(rows)) {
        const char *name = sql_text(rows, 1);
        if (scan->wanted != NULL && !scan->wanted(scan->ud, project, name)) {
            continue;
        }
        if (!list_window_take(page->window, LIST_KEY(project, name))) {
            break;
        }
        out->ids = arena_grow(page->arena, out->ids, out->count, sizeof *out->ids);
        out->ids[out->count++] = sql_int(rows, 0);
    }
    return sql_done(rows, err);
}

static int select_in_all_projects(struct sql *sql, const struct instance_page *page, struct instance_selection *out,
                                  struct error *err)
{
    struct sql_stmt *rows = sql_query(sql, "SELECT id, name FROM projects WHERE name >= ?1 ORDER BY name", "s",
                                      list_window_from(page->window, LIST_START));
    while (!page->window->is_full && sql_next(rows)) {
        const char *project = sql_text(rows, 1);
        if (rpc_sees(page->caller, project) &&
            select_in_project(sql, page, sql_int(rows, 0), project, out, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

int instances_select_page(struct sql *sql, const struct instance_page *page, struct instance_selection *out,
                          struct error *err)
{
    *out = (struct instance_selection){0};
    const char *project = page->scan->filter.project;
    int64_t id = 0;
    if (project != NULL && project_id(sql, project, &id, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = project != NULL ? select_in_project(sql, page, id, project, out, err)
                                       : select_in_all_projects(sql, page, out, err);
    instance_selection_sort(out);
    return status;
}
