/* See row_watch.h. executor.c has db_committed_state(). */
#include "row_watch.h"

static thread_local struct row_watch current;

struct row_watch row_watch_replace(struct row_watch watch)
{
    const struct row_watch former = current;
    current = watch;
    return former;
}

void row_watch__notify(sqlite3 *connection, int op, const char *table)
{
    if (current.changed != NULL) {
        current.changed(current.ud, &(struct changed_row){table, op != SQLITE_INSERT, op != SQLITE_DELETE, connection});
    }
}

/* Returns NULL if the row has no such value. */
static sqlite3_value *value_of(const struct changed_row *row, enum row_side side, int column)
{
    sqlite3_value *value = NULL;
    if (side == ROW_SIDE_OLD) {
        return row->has_old && sqlite3_preupdate_old(row->connection, column, &value) == SQLITE_OK ? value : NULL;
    }
    return row->has_new && sqlite3_preupdate_new(row->connection, column, &value) == SQLITE_OK ? value : NULL;
}

int64_t changed_row_int(const struct changed_row *row, enum row_side side, int column)
{
    sqlite3_value *value = value_of(row, side, column);
    return value != NULL ? sqlite3_value_int64(value) : 0;
}

const char *changed_row_text(const struct changed_row *row, enum row_side side, int column)
{
    sqlite3_value *value = value_of(row, side, column);
    const char *text = value != NULL ? (const char *)sqlite3_value_text(value) : NULL;
    return text != NULL ? text : "";
}
