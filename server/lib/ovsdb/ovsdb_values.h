/* Builds OVSDB's values and operations, and reads the values of results (RFC 7047, section 5). Pure.
 *
 * Builders return a new reference, and take over each `json_t *` argument that is not `const`, except the first one of
 * an `add` function. They never return NULL. Readers accept NULL and values of any other shape, and then return NULL or
 * 0; what they return belongs to their argument. */
#ifndef COVEY_SERVER_LIB_OVSDB_OVSDB_VALUES_H
#define COVEY_SERVER_LIB_OVSDB_OVSDB_VALUES_H

#include <jansson.h>

/* ---- values ---- */

json_t *ovsdb_uuid(const char *uuid);
json_t *ovsdb_named_uuid(const char *name); /* a row that the same transaction inserts */
json_t *ovsdb_set(void);
void ovsdb_set_add(json_t *set, json_t *atom);
json_t *ovsdb_map(void);
void ovsdb_map_add(json_t *map, const char *key, const char *value); /* both must be UTF-8, and the key new */

/* ---- operations ---- */

/* A list with the one condition `column == value`. In the operations, a `where` of NULL matches all rows. */
json_t *ovsdb_where(const char *column, json_t *value);
/* The same for `column includes value`, where the value is a set or a map. */
json_t *ovsdb_where_includes(const char *column, json_t *value);

/* `columns` are separated by spaces; NULL selects all. "_uuid" is returned only if it is named. */
json_t *ovsdb_select(const char *table, json_t *where, const char *columns);
json_t *ovsdb_insert(const char *table, const char *uuid_name, json_t *row); /* `uuid_name` may be NULL */
json_t *ovsdb_update(const char *table, json_t *where, json_t *row);
/* `mutator` is "insert" or "delete" for sets and maps. A map's entries can be deleted by a set of keys. */
json_t *ovsdb_mutate(const char *table, json_t *where, const char *column, const char *mutator, json_t *value);
json_t *ovsdb_delete(const char *table, json_t *where);
/* Aborts the transaction unless the matching rows, reduced to `columns`, equal the array `rows`, or come to equal it
 * within the timeout. An empty array requires that no row matches. */
json_t *ovsdb_wait(const char *table, json_t *where, const char *columns, json_t *rows, int timeout_ms);

/* ---- results ---- */

/* The array of rows that the `select` operation at this index returned. */
json_t *ovsdb_rows(const json_t *results, size_t index);
const char *ovsdb_uuid_text(const json_t *value); /* of ["uuid", TEXT] */
/* A set of one element arrives as the bare element. These accept both forms, and so read optional columns too. */
size_t ovsdb_set_size(const json_t *value);
json_t *ovsdb_set_get(const json_t *value, size_t index);
/* The string or UUID in a row's column; NULL if an optional column is empty. */
const char *ovsdb_row_text(const json_t *row, const char *column);
size_t ovsdb_map_size(const json_t *value);
const char *ovsdb_map_get(const json_t *value, const char *key);
/* Compares two values of a column, ignoring the order in sets and maps and the form of a set of one. */
bool ovsdb_equal(const json_t *a, const json_t *b);

#endif
