/* Copies a database into an image in memory, for snapshots, backups, dumps and restores.
 *
 * sqlite3_serialize alone is unsafe: it succeeds with zeros in place of unreadable pages, whereas sqlite3_backup
 * reports them. Runs on the thread that owns the connection. */
#include "db_private.h"

enum { SQLITE_HEADER_BYTES = 100, HEADER_WRITE_VERSION = 18, HEADER_READ_VERSION = 19 };

/* Returns the database's size in bytes as the current transaction sees it, or 0 if unknown. */
static sqlite3_int64 database_size(sqlite3 *db)
{
    sqlite3_stmt *stmt = NULL;
    sqlite3_int64 size = 0;
    int rc = sqlite3_prepare_v2(db, "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size", -1, &stmt,
                                NULL);
    if (rc == SQLITE_OK && sqlite3_step(stmt) == SQLITE_ROW) {
        size = sqlite3_column_int64(stmt, 0);
    }
    sqlite3_finalize(stmt);
    return size;
}

static int copy_pages(sqlite3 *from, sqlite3 *to)
{
    sqlite3_backup *backup = sqlite3_backup_init(to, "main", from, "main");
    if (backup == NULL) {
        return sqlite3_errcode(to);
    }
    int step = sqlite3_backup_step(backup, -1);
    int rc = sqlite3_backup_finish(backup);
    return rc != SQLITE_OK       ? rc
           : step == SQLITE_DONE ? SQLITE_OK
                                 : step; /* finish does not report a busy or locked step */
}

int sql_image(sqlite3 *db, unsigned char **image, size_t *len, struct error *err)
{
    sqlite3 *memory = NULL;
    *image = NULL;
    *len = 0;
    sqlite3_int64 size = database_size(db);
    if (size < SQLITE_HEADER_BYTES) {
        return error_set(err, STATUS_INTERNAL, "Cannot copy the database: %s", sqlite3_errmsg(db));
    }
    unsigned char *pages = sqlite3_malloc64((sqlite3_uint64)size);
    if (pages == NULL) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "No memory for a copy of the database (%lld bytes)", size);
    }
    int rc = sqlite3_open_v2(":memory:", &memory, SQLITE_OPEN_READWRITE, NULL);
    if (rc == SQLITE_OK) { /* without FREEONCLOSE: the buffer outlives the connection */
        rc = sqlite3_deserialize(memory, "main", pages, 0, size, SQLITE_DESERIALIZE_RESIZEABLE);
    }
    if (rc == SQLITE_OK) {
        rc = copy_pages(db, memory);
        pages = sqlite3_serialize(memory, "main", &size, SQLITE_SERIALIZE_NOCOPY); /* the buffer may have moved */
    }
    int status = rc == SQLITE_OK
                     ? STATUS_OK
                     : error_set(err, sql__status(memory, rc), "Cannot copy the database: %s", sqlite3_errstr(rc));
    sqlite3_close(memory);
    if (status != STATUS_OK) {
        sqlite3_free(pages);
        return status;
    }
    /* Mark the image as not using a WAL; otherwise it cannot be opened in memory. */
    pages[HEADER_WRITE_VERSION] = pages[HEADER_READ_VERSION] = 1;
    *image = pages;
    *len = (size_t)size;
    return STATUS_OK;
}
