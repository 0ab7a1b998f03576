/* A snapshot of a database with pages that cannot be read is an error, never a valid snapshot without them. */
#include "storage/db_private.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#define ok(expr)                                                                                                       \
    do {                                                                                                               \
        if ((expr) != STATUS_OK)                                                                                       \
            fail_msg("%s: %s", #expr, err.text);                                                                       \
    } while (0)

enum { ROWS = 200, ROW_BYTES = 3000, BAD_FROM = 100 << 10 };

static char dir[] = "/tmp/covey-snapshot-XXXXXX";
static int lost;

static void on_lost(void *ud, const char *why)
{
    lost++;
}

/* ---- a disk that cannot read beyond BAD_FROM ---- */

static int (*read_really)(sqlite3_file *file, void *to, int len, sqlite3_int64 from);

static int read_badly(sqlite3_file *file, void *to, int len, sqlite3_int64 from)
{
    return from >= BAD_FROM ? SQLITE_IOERR_READ : read_really(file, to, len, from);
}

static void damage(sqlite3 *db)
{
    static sqlite3_io_methods methods;
    sqlite3_file *file = NULL;
    assert_int_equal(sqlite3_file_control(db, "main", SQLITE_FCNTL_FILE_POINTER, &file), SQLITE_OK);
    methods = *file->pMethods;
    read_really = methods.xRead;
    methods.xRead = read_badly;
    file->pMethods = &methods;
}

static void create_database(const char *path)
{
    struct error err = ERROR_INIT;
    struct sql *sql;
    ok(sql_open(path, SQL_CREATE, &sql, &err));
    ok(schema_create(sql, &err));
    ok(sql_exec(sql, &err, "CREATE TABLE big (id INTEGER PRIMARY KEY, value BLOB)", ""));
    for (int64_t i = 0; i < ROWS; i++) {
        ok(sql_exec(sql, &err, "INSERT INTO big (value) VALUES (randomblob(?1))", "i", (int64_t)ROW_BYTES));
    }
    sql_close(sql);
}

static void unreadable_pages(void **state)
{
    struct error err = ERROR_INIT;
    struct db db = {.path = xasprintf("%s/global.sqlite", dir), .callbacks.lost = on_lost};
    void *snapshot, *data;
    size_t len;
    int64_t rows = 0;
    create_database(db.path);

    ok(snapshot_begin(&db, &snapshot, &err));
    ok(snapshot_write(&db, snapshot, &data, &len, &err));
    assert_true(len > (size_t)ROWS * ROW_BYTES);
    struct sql *copy;
    ok(sql_open(":memory:", 0, &copy, &err));
    ok(snapshot_restore(copy, data, len, &err));
    ok(sql_get_int(copy, &rows, &err, "SELECT count(*) FROM big WHERE length(value) = ?1", "i", (int64_t)ROW_BYTES));
    assert_int_equal(rows, ROWS);
    sql_close(copy);
    free(data);
    assert_int_equal(lost, 0);

    ok(snapshot_begin(&db, &snapshot, &err));
    damage(sql_handle(snapshot));
    assert_int_equal(snapshot_write(&db, snapshot, &data, &len, &err), STATUS_DATA_LOSS);
    assert_non_null(strstr(err.text, "disk I/O error"));
    assert_null(data);
    assert_int_equal(lost, 1); /* the daemon rebuilds the file from the log */
    free(db.path);
}

static int setup(void **state)
{
    return mkdtemp(dir) != NULL ? 0 : -1;
}

static int teardown(void **state)
{
    return dir_remove_all(dir, ERROR_IGNORED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(unreadable_pages)};
    return cmocka_run_group_tests(tests, setup, teardown);
}
