/* Read connections open on demand, and each keeps its own copy of the schema, its statements and its pages. Without
 * this function, the busiest moment since the start would determine a member's memory. */
#ifndef COVEY_STORAGE_IDLE_READERS_H
#define COVEY_STORAGE_IDLE_READERS_H

#include <stddef.h>

struct db;

/* Closes the read connections that no read has used since the previous call, except the most recent idle one. Returns
 * their number. Any thread; does not wait for reads. */
size_t db_close_idle_readers(struct db *db);

#endif
