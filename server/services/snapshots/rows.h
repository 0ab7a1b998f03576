/* The columns that the snapshot tables of instances and custom volumes have in common. All functions run inside a
 * transaction. Before the schema has a table, it reads as empty. */
#ifndef COVEY_SERVER_SNAPSHOTS_ROWS_H
#define COVEY_SERVER_SNAPSHOTS_ROWS_H

#include "server/core/operations/kinds.h"
#include "storage/sql.h"

struct snapshot_table {
    const char *name;
    const char *object_column; /* refers to the instance or volume */
    /* A query of the objects, with what volume_copies records about a snapshot's volume: id, node_id, storage_pool_id,
     * project, name and uuid. */
    const char *objects;
    const char *abandoned; /* an extra condition for rows that the sweep removes when their operation has ended */
    /* The owner's structure for a row. `read` fills it from the common columns and from `columns`, which begin at
     * SNAPSHOT_OWN_COLUMN. */
    const char *columns;
    size_t size;
    void (*read)(struct sql_stmt *s, struct arena *arena, void *out);
};

enum { SNAPSHOT_OWN_COLUMN = 6 };

struct snapshot_row {
    int64_t id, object, created_ns;
    int64_t expires_ns; /* 0: never */
    const char *name;
    const char *volume; /* the ID of its volume, which is stored on the object's member and in the object's pool */
};

struct snapshot_selection { /* 0 and NULL match everything */
    int64_t id, object;
    const char *name;
    const char *operation;         /* that is creating or deleting the row; "" selects complete snapshots */
    enum operation_kind hidden_by; /* also select rows that an operation of this kind holds */
};

struct snapshot_row snapshot_row_read(struct sql_stmt *s, struct arena *arena);

/* *out is an array of the owner's structure, sorted by object and then by creation. */
int snapshot_rows_load(struct sql *sql, const struct snapshot_table *table, struct snapshot_selection selection,
                       struct arena *arena, void **out, size_t *count, struct error *err);

/* Finds the newest selected row, or returns NOT_FOUND. */
int snapshot_row_find(struct sql *sql, const struct snapshot_table *table, struct snapshot_selection selection,
                      struct arena *arena, struct snapshot_row *out, struct error *err);

/* Deletes the rows and records their volumes for copies_remove(). `count` may be NULL. */
int snapshot_rows_drop(struct sql *sql, const struct snapshot_table *table, struct snapshot_selection selection,
                       int64_t *count, struct error *err);

/* Stores the name and the expiry time of `row`, and its `operation`. ALREADY_EXISTS if the name is taken. */
int snapshot_row_store(struct sql *sql, const struct snapshot_table *table, const struct snapshot_row *row,
                       const char *operation, struct error *err);

int snapshot_not_found(const char *name, struct error *err); /* `name` may be NULL */

#endif
