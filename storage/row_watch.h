/* Lets a write learn which rows it changes, and read the state before its changes. Only within the function of a write
 * (db_writes()). */
#ifndef COVEY_STORAGE_ROW_WATCH_H
#define COVEY_STORAGE_ROW_WATCH_H

#include "sql.h"

struct changed_row { /* valid during the callback */
    const char *table;
    bool has_old, has_new; /* an update has both */
    sqlite3 *connection;
};

enum row_side { ROW_SIDE_OLD, ROW_SIDE_NEW };

/* Columns count from 0. A side that the row lacks reads as 0 and "". The text is valid during the callback. */
int64_t changed_row_int(const struct changed_row *row, enum row_side side, int column);
const char *changed_row_text(const struct changed_row *row, enum row_side side, int column);

struct row_watch {
    /* Runs inside the statement, also for cascaded deletions, and must not use the database. NULL watches nothing. */
    void (*changed)(void *ud, const struct changed_row *row);
    void *ud;
};

/* Replaces this thread's watch and returns the former one, which the caller puts back before its write ends. */
struct row_watch row_watch_replace(struct row_watch watch);

/* A connection for reading the last committed state. It lacks the changes of this write, and those of the concurrent
 * writes that are committed together with it. */
struct sql *db_committed_state(void);

/* For capture.c. `op` is SQLITE_INSERT, SQLITE_UPDATE or SQLITE_DELETE. */
void row_watch__notify(sqlite3 *connection, int op, const char *table);

#endif
