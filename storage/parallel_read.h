/* Spreads one long read over several threads that see the same state of the database. Implemented in reader.c. */
#ifndef COVEY_STORAGE_PARALLEL_READ_H
#define COVEY_STORAGE_PARALLEL_READ_H

#include "db.h"
#include "proto/core/parallel.h"

enum { DB_READ_THREADS_MAX = PARALLEL_THREADS_MAX };

/* Inside the function of a db_read(), whose connection is `sql`. Runs `fn` with uds[0] on this thread, and meanwhile
 * with each further one on a thread and a connection of its own. Returns the first error when all have ended.
 *
 * Only the first run is certain: another is left out if there is no core for it, if a write has been committed since
 * this read began, or if half of the read connections are in use. The runs must share one supply of work. */
int db_read_parallel(struct sql *sql, db_read_fn fn, void *const *uds, size_t count, struct error *err);

#endif
