/* SQL functions with which schema steps read stored protobuf messages. Released steps depend on their results.
 *
 *   protobuf_field(MESSAGE, NUMBER, POSITION)  one value of a string, bytes or message field, from 0, as a blob
 *   protobuf_lookup(MESSAGE, NUMBER, KEY)      the value of a key in a map<string, string> field, as text
 *
 * Both return NULL if there is no such value. A damaged message ends where it is damaged. */
#ifndef COVEY_STORAGE_SCHEMA_FUNCTIONS_H
#define COVEY_STORAGE_SCHEMA_FUNCTIONS_H

struct sql;

/* Adds the functions to the connection, unless it has them. */
void schema_functions_add(struct sql *sql);

#endif
