/* See page.h. */
#include "page.h"

#include "storage/db.h"
#include <string.h>

int snapshot_page_read(struct sql *sql, struct snapshot_page *page, struct arena *arena, struct error *err)
{
    const char *first_key = list_window_from(page->window, LIST_START);
    if (first_key == NULL) {
        return STATUS_OK;
    }
    const char *first_name = str_prefix(first_key, page->prefix) ? first_key + strlen(page->prefix) : "";
    const char *query =
        arena_printf(arena, "SELECT name FROM %s WHERE %s = ?1 AND name >= ?2 AND operation = '' ORDER BY name",
                     page->table->name, page->table->object_column);
    struct sql_stmt *rows = sql_query(sql, query, "is", page->object, first_name);
    while (sql_next(rows)) {
        const char *key = arena_printf(arena, "%s%s", page->prefix, sql_text(rows, 0));
        if (!list_window_take(page->window, LIST_KEY(key))) {
            break;
        }
        page->names = arena_grow(arena, page->names, page->count, sizeof *page->names);
        page->names[page->count++] = key + strlen(page->prefix);
    }
    return sql_done(rows, err);
}
