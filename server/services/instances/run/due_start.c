/* See due_start.h. */
#include "due_start.h"

enum { DUE_START_STEP = 43 /* storage/schema/043_due_starts.sql */ };

int due_start_put(struct sql *sql, int64_t instance, const char *operation, struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT OR REPLACE INTO instances_due_starts (instance_id, operation)"
                    " SELECT id, ?2 FROM instances WHERE id = ?1 AND power NOT IN ('off', 'stopped', 'failed')",
                    "is", instance, operation);
}

int due_start_exists(struct sql *sql, int64_t instance, bool *exists, struct error *err)
{
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, "SELECT count(*) FROM instances_due_starts WHERE instance_id = ?1", "i",
                    instance) != STATUS_OK) {
        return (int)err->code;
    }
    *exists = count > 0;
    return STATUS_OK;
}

int due_start_delete(struct sql *sql, int64_t instance, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM instances_due_starts WHERE instance_id = ?1", "i", instance);
}

int due_start_delete_on_member(struct sql *sql, uint64_t member, struct error *err)
{
    return sql_exec(
        sql, err,
        "DELETE FROM instances_due_starts WHERE instance_id IN (SELECT id FROM instances WHERE node_id = ?1)"
        " AND operation NOT IN (SELECT uuid FROM operations WHERE status < ?2)",
        "ii", (int64_t)member, (int64_t)OP_SUCCESS);
}

struct record {
    int64_t instance;
    const char *operation;
    bool exists;
};

static int write_record(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct record *in = ud;
    return due_start_put(sql, in->instance, in->operation, err);
}

/* This is no step of the operation, which may stop and start the instance more than once. */
int due_start_record(struct op *op, int64_t instance, struct error *err)
{
    struct record in = {.instance = instance, .operation = op_uuid(op)};
    return daemon_write(the_daemon, NULL, write_record, &in, NULL, NULL, NULL, err);
}

static int read_record(struct sql *sql, void *ud, struct error *err)
{
    struct record *in = ud;
    return due_start_exists(sql, in->instance, &in->exists, err);
}

static int write_cancellation(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return due_start_delete(sql, ((const struct record *)ud)->instance, err);
}

bool due_start_is_recorded(int64_t instance)
{
    struct record in = {.instance = instance};
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_record, &in, NULL, ERROR_IGNORED) == STATUS_OK && in.exists;
}

int due_start_cancel(int64_t instance, struct error *err)
{
    struct record in = {.instance = instance};
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_record, &in, NULL, err);
    if (status != STATUS_OK || !in.exists) {
        return status;
    }
    return daemon_write(the_daemon, NULL, write_cancellation, &in, NULL, NULL, NULL, err);
}
