/* Between the files of this folder. */
#ifndef COVEY_SERVER_PHASED_PRIVATE_H
#define COVEY_SERVER_PHASED_PRIVATE_H

#include "phased.h"

enum { PHASED_SQL_MAX = 512 };
/* The statement for this kind: $T is its table, $R the column by which the other two refer to it. Lives until the end
 * of the block. */
#define PHASED_SQL(kind, statement) phased__sql((kind), (statement), (char[PHASED_SQL_MAX]){0})
const char *phased__sql(const struct phased_kind *kind, const char *statement, char out[PHASED_SQL_MAX]);

/* ---- create.c ---- */
void phased__crash_point(const struct phased_kind *kind, const char *point);

/* ---- delete.c ---- */
/* Removes a member's part and records that: a phased_work. */
int phased__unmake(struct phased_task *task, struct arena *arena, struct error *err);
/* Removes the record, ud: struct phased_object. A db_write_fn. */
struct phased_object {
    const struct phased_kind *kind;
    int64_t id;
};
int phased__forget(struct sql *sql, void *ud, struct buf *result, struct error *err);

#endif
