/* Further keys of one write, for a change of the keys' format: leaders of two versions must recognize each other's
 * writes. Call these functions only within the fn of a write; see db_writes(). */
#ifndef COVEY_STORAGE_WRITE_KEYS_H
#define COVEY_STORAGE_WRITE_KEYS_H

#include "sql.h"

enum { DB_FURTHER_KEYS_MAX = 2 };

/* Looks for an earlier write with this key, and appends its result to `result`. */
int db_key_find(const char *key, struct buf *result, bool *found, struct error *err);
/* If the write succeeds, it is also remembered under this key. The key is copied. */
void db_key_add(const char *key);
/* Reports the write as replayed, because its fn has only returned the result of an earlier write. */
void db_mark_replayed(void);

#endif
