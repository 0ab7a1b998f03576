/* A database in memory for tests that need no cluster, and a measure of its queries' cost that is not a time. */
#ifndef COVEY_TESTS_UNIT_SERVER_MEMORY_DATABASE_H
#define COVEY_TESTS_UNIT_SERVER_MEMORY_DATABASE_H

#include "storage/db_private.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

/* Has the current schema, and the result of `script`. The caller closes it. */
static inline struct sql *open_memory_database(const char *script)
{
    struct sql *sql = NULL;
    struct error err = ERROR_INIT;
    assert_int_equal(sql_open(":memory:", SQL_CREATE, &sql, &err), STATUS_OK);
    assert_int_equal(schema_create(sql, &err), STATUS_OK);
    for (int version = 1; version <= db_schema_version(); version++) {
        const struct schema_step step = schema_step(version);
        assert_int_equal(sql_script(sql, "BEGIN", &err), STATUS_OK);
        assert_int_equal(schema_run(sql, version, step.text, strlen(step.text), 0, &err), STATUS_OK);
        assert_int_equal(sql_script(sql, "COMMIT", &err), STATUS_OK);
    }
    assert_int_equal(sql_script(sql, script, &err), STATUS_OK);
    return sql;
}

static inline int count_step(void *steps)
{
    ++*(int64_t *)steps;
    return 0;
}

/* Adds each of SQLite's instructions to *steps, until a call with NULL. */
static inline void count_steps_in(struct sql *sql, int64_t *steps)
{
    sqlite3_progress_handler(sql_handle(sql), 1, steps != NULL ? count_step : NULL, steps);
}

#endif
