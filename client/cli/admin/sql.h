/* SQL queries on the files of a stopped member, and their output. */
#ifndef COVEY_CLI_ADMIN_SQL_H
#define COVEY_CLI_ADMIN_SQL_H

#include "client/cli/core/cli.h"

/* Renders an SqlResponse. */
void sql_render(const json_t *reply, struct buf *out);
/* `file` is relative to the directory database/. */
int stopped_database_query(const char *dir, const char *file, const char *query, json_t **reply, struct error *err);
int local_database_query(const char *dir, const char *query, json_t **reply, struct error *err);

#endif
