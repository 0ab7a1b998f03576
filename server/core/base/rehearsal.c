/* See rehearsal.h. */
#include "rehearsal.h"

#include <stdatomic.h>

enum { REHEARSALS_MAX = 4 }; /* at a time; each holds a copy of the database */

static thread_local struct sql *copy;
static atomic_int running;

static int load_copy(struct sql *sql, void *ud, struct error *err)
{
    struct sql *memory = ud;
    unsigned char *image = NULL;
    size_t size = 0;
    if (sql_image(sql_handle(sql), &image, &size, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int code = sqlite3_deserialize(sql_handle(memory), "main", image, (sqlite3_int64)size, (sqlite3_int64)size,
                                         SQLITE_DESERIALIZE_FREEONCLOSE | SQLITE_DESERIALIZE_RESIZEABLE);
    if (code != SQLITE_OK) {
        return error_set(err, STATUS_INTERNAL, "Failed to copy the database: %s", sqlite3_errstr(code));
    }
    return STATUS_OK;
}

int rehearsal_begin(struct error *err)
{
    struct sql *memory = NULL;
    covey_assert(copy == NULL);
    if (atomic_fetch_add(&running, 1) >= REHEARSALS_MAX) {
        atomic_fetch_sub(&running, 1);
        return error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED, "More than %d rehearsals are running",
                             REHEARSALS_MAX);
    }
    if (sql_open(":memory:", SQL_CREATE, &memory, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, load_copy, memory, NULL, err) != STATUS_OK) {
        sql_close(memory);
        atomic_fetch_sub(&running, 1);
        return (int)err->code;
    }
    copy = memory;
    return STATUS_OK;
}

void rehearsal_end(void)
{
    sql_close(copy);
    copy = NULL;
    atomic_fetch_sub(&running, 1);
}

bool rehearsal_active(void)
{
    return copy != NULL;
}

int rehearsal_read(db_read_fn fn, void *ud, struct error *err)
{
    covey_assert(copy != NULL);
    return fn(copy, ud, err);
}

int rehearsal_write(db_write_fn fn, void *ud, bool discard, struct buf *result, struct error *err)
{
    struct buf unused = {0};
    covey_assert(copy != NULL);
    if (sql_script(copy, "SAVEPOINT rehearsal", err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = fn(copy, ud, result != NULL ? result : &unused, err);
    buf_free(&unused);
    if (status == STATUS_OK && !discard) {
        status = sql_script(copy, "RELEASE rehearsal", err); /* deferred constraints can still fail */
    }
    if ((status != STATUS_OK || discard) &&
        sql_script(copy, "ROLLBACK TO rehearsal; RELEASE rehearsal", ERROR_IGNORED) != STATUS_OK) {
        return error_set(err, STATUS_INTERNAL, "Failed to undo a rehearsed write");
    }
    return status;
}
