/* See failures.h. */
#include "failures.h"

#include "server/core/base/daemon.h"

#include <stdlib.h>
#include <string.h>

#define OF_FAILURE " WHERE work = ?1 AND object = ?2 AND part = ?3"

static const char *part_of(const struct lasting_failure *failure)
{
    return failure->part != NULL ? failure->part : "";
}

int failure_write(struct sql *sql, const struct lasting_failure *failure, struct error *err)
{
    if (failure->text == NULL) {
        return sql_exec(sql, err, "DELETE FROM scheduled_failures" OF_FAILURE, "sis", failure->work, failure->object,
                        part_of(failure));
    }
    return sql_exec(sql, err,
                    "INSERT INTO scheduled_failures (work, object, part, message, since) VALUES (?1, ?2, ?3, ?4, ?5)"
                    " ON CONFLICT (work, object, part) DO UPDATE SET message = ?4 WHERE message <> ?4",
                    "sissi", failure->work, failure->object, part_of(failure), failure->text,
                    failure->since_ns != 0 ? failure->since_ns : time_unix_ns());
}

struct update {
    const struct lasting_failure *failure;
    bool changes;
};

static int read_update(struct sql *sql, void *ud, struct error *err)
{
    struct update *update = ud;
    const struct lasting_failure *failure = update->failure;
    struct sql_stmt *row = sql_query(sql, "SELECT message FROM scheduled_failures" OF_FAILURE, "sis", failure->work,
                                     failure->object, part_of(failure));
    const char *stored = sql_next(row) ? sql_text(row, 0) : NULL;
    update->changes =
        stored == NULL || failure->text == NULL ? stored != failure->text : !str_eq(stored, failure->text);
    return sql_done(row, err);
}

static int write_update(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct update *update = ud;
    return failure_write(sql, update->failure, err);
}

int failure_store(const struct lasting_failure *failure, struct error *err)
{
    struct update update = {.failure = failure};
    const int status = daemon_read(the_daemon, DB_LOCAL, read_update, &update, NULL, err);
    if (status != STATUS_OK || !update.changes) {
        return status;
    }
    return daemon_write(the_daemon, NULL, write_update, &update, NULL, NULL, NULL, err);
}

int failure_is_stored(const struct lasting_failure *failure, bool *stored, struct error *err)
{
    const struct lasting_failure success = {failure->work, failure->object, failure->part};
    struct update update = {.failure = &success};
    const int status = daemon_read(the_daemon, DB_LOCAL, read_update, &update, NULL, err);
    *stored = update.changes;
    return status;
}

int failures_load(struct sql *sql, const char *work, struct arena *arena, struct lasting_failure **out, size_t *count,
                  struct error *err)
{
    *out = NULL;
    *count = 0;
    struct sql_stmt *rows = sql_query(
        sql, "SELECT object, part, message, since FROM scheduled_failures WHERE work = ?1 ORDER BY object, part", "s",
        work);
    while (sql_next(rows)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = (struct lasting_failure){.work = arena_strdup(arena, work),
                                                      .object = sql_int(rows, 0),
                                                      .part = arena_strdup(arena, sql_text(rows, 1)),
                                                      .text = arena_strdup(arena, sql_text(rows, 2)),
                                                      .since_ns = sql_int(rows, 3)};
    }
    return sql_done(rows, err);
}

static int by_object_and_part(const void *a, const void *b)
{
    const struct lasting_failure *x = a, *y = b;
    if (x->object != y->object) {
        return x->object < y->object ? -1 : 1;
    }
    return strcmp(part_of(x), part_of(y));
}

const struct lasting_failure *failures_find(const struct lasting_failure *list, size_t count, int64_t object,
                                            const char *part)
{
    const struct lasting_failure wanted = {.object = object, .part = part};
    return count > 0 ? bsearch(&wanted, list, count, sizeof wanted, by_object_and_part) : NULL;
}
