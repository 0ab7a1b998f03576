/* See absent_tables.h. Each table of the newest schema becomes an "eponymous" virtual table, which SQLite uses only
 * while no real table has that name. A schema step makes SQLite prepare all statements again, so they then find the
 * real table. */
#include "absent_tables.h"

#include "db_private.h"

struct declared_table {
    char *name;
    char *declaration;
};

/* Written once, and kept until the process exits. */
static struct declared_table *tables;
static size_t table_count;

static int read_tables(struct sql *sql, struct error *err)
{
    if (schema_create(sql, err) != STATUS_OK || sql_script(sql, "PRAGMA foreign_keys=OFF", err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < schema__step_count; i++) {
        if (sql_script(sql, schema__steps[i].text, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT t.name, 'CREATE TABLE x (' || group_concat(quote(c.name)) || ')'"
                                      " FROM sqlite_master t, pragma_table_info(t.name) c"
                                      " WHERE t.type = 'table' AND t.name NOT GLOB 'sqlite_*' GROUP BY t.name",
                                      "");
    while (sql_next(rows)) {
        tables = xrealloc(tables, (table_count + 1) * sizeof *tables);
        tables[table_count++] = (struct declared_table){xstrdup(sql_text(rows, 0)), xstrdup(sql_text(rows, 1))};
    }
    return sql_done(rows, err);
}

static void load_tables(void)
{
    struct sql *sql = NULL;
    struct error err = ERROR_INIT;
    if (sql_open(":memory:", SQL_CREATE, &sql, &err) != STATUS_OK || read_tables(sql, &err) != STATUS_OK) {
        core_panic(__FILE__, __LINE__, "building the newest schema in memory: %s", err.text);
    }
    sql_close(sql);
}

/* ---- a virtual table without rows ---- */

static int connect_table(sqlite3 *db, void *declaration, int count, const char *const *arguments, sqlite3_vtab **out,
                         char **message)
{
    const int code = sqlite3_declare_vtab(db, declaration);
    *out = code == SQLITE_OK ? xcalloc(1, sizeof **out) : NULL;
    return code;
}

static int disconnect_table(sqlite3_vtab *table)
{
    free(table);
    return SQLITE_OK;
}

static int plan_scan(sqlite3_vtab *table, sqlite3_index_info *plan)
{
    return SQLITE_OK;
}

static int open_cursor(sqlite3_vtab *table, sqlite3_vtab_cursor **out)
{
    *out = xcalloc(1, sizeof **out);
    return SQLITE_OK;
}

static int close_cursor(sqlite3_vtab_cursor *cursor)
{
    free(cursor);
    return SQLITE_OK;
}

static int begin_scan(sqlite3_vtab_cursor *cursor, int plan, const char *text, int count, sqlite3_value **values)
{
    return SQLITE_OK;
}

static int is_at_end(sqlite3_vtab_cursor *cursor)
{
    return 1;
}

/* UPDATE and DELETE find no row, so only INSERT calls this. */
// NOLINTNEXTLINE(readability-non-const-parameter): SQLite defines the type
static int refuse_row(sqlite3_vtab *table, int count, sqlite3_value **values, sqlite3_int64 *id)
{
    sqlite3_free(table->zErrMsg);
    table->zErrMsg = sqlite3_mprintf("the table does not exist until all members are upgraded");
    return SQLITE_CONSTRAINT;
}

/* The functions that need a current row are never called. */
static const sqlite3_module empty_table = {.xConnect = connect_table,
                                           .xDisconnect = disconnect_table,
                                           .xBestIndex = plan_scan,
                                           .xOpen = open_cursor,
                                           .xClose = close_cursor,
                                           .xFilter = begin_scan,
                                           .xEof = is_at_end,
                                           .xUpdate = refuse_row};

void absent_tables_declare(sqlite3 *db)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, load_tables);
    for (size_t i = 0; i < table_count; i++) {
        if (sqlite3_create_module(db, tables[i].name, &empty_table, tables[i].declaration) != SQLITE_OK) {
            core_oom();
        }
    }
}
