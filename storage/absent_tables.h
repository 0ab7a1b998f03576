/* During a rolling upgrade, new code serves before its schema steps are applied. So that it need not ask before each
 * query, a table that a later step will create reads as empty: SELECT, UPDATE and DELETE find no rows, and INSERT
 * fails. A statement also fails if it names a missing column of an existing table, or has INDEXED BY or RETURNING. */
#ifndef COVEY_STORAGE_ABSENT_TABLES_H
#define COVEY_STORAGE_ABSENT_TABLES_H

#include <sqlite3.h>

/* Call this at most once for a connection. The first call of the process builds the newest schema in memory. */
void absent_tables_declare(sqlite3 *db);

#endif
