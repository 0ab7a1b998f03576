/* Defects that the history test must find. The linker wraps them around the daemon's functions in covey_planted, which
 * is never installed. COVEY_PLANTED selects one:
 *   stale-read   a member answers GetProfile from its own replica
 *   early-ack    the leader acknowledges a creation before it has replicated it
 *   repeat       the leader ignores request IDs */
#include "server/daemon/route.h"

#include <stdlib.h>
#include <string.h>

typeof(route_call) __real_route_call, __wrap_route_call;
typeof(route_now) __real_route_now, __wrap_route_now;
typeof(daemon_read) __real_daemon_read, __wrap_daemon_read;
typeof(db_write_start) __real_db_write_start, __wrap_db_write_start;

static bool planted(const char *defect)
{
    return str_eq(getenv("COVEY_PLANTED"), defect);
}

static bool reads_here(struct rpc_call *call)
{
    return planted("stale-read") && str_eq(rpc_call_method(call)->path, "/covey.v1.Profiles/GetProfile");
}

static thread_local bool next_read_is_local;

struct rpc_channel *__wrap_route_now(void *ud, struct rpc_call *call)
{
    return reads_here(call) ? NULL : __real_route_now(ud, call);
}

int __wrap_route_call(void *ud, struct rpc_call *call, const ProtobufCMessage *request, unsigned attempt,
                      const struct error *last, struct rpc_channel **channel, struct error *err)
{
    next_read_is_local = reads_here(call) && daemon_leader_id(ud) != 0; /* a spare has no replica and no leader ID */
    if (!next_read_is_local) {
        return __real_route_call(ud, call, request, attempt, last, channel, err);
    }
    *channel = NULL;
    return STATUS_OK;
}

int __wrap_daemon_read(struct daemon *daemon, enum db_consistency consistency, db_read_fn fn, void *ud,
                       uint64_t *revision, struct error *err)
{
    const bool local = next_read_is_local;
    next_read_is_local = false;
    return __real_daemon_read(daemon, local ? DB_LOCAL : consistency, fn, ud, revision, err);
}

struct early_write {
    db_write_fn fn;
    void *ud;
    db_written_fn done; /* NULL once it has been called */
    void *done_ud;
};

static int write_and_acknowledge(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct early_write *write = ud;
    const int status = write->fn(sql, write->ud, result, err);
    if (status == STATUS_OK) {
        write->done(write->done_ud, &(struct db_written){.status = STATUS_OK, .result = result});
        write->done = NULL;
    }
    return status;
}

static void early_write_done(void *ud, struct db_written *written)
{
    struct early_write *write = ud;
    if (write->done != NULL) {
        write->done(write->done_ud, written);
    }
    free(write);
}

int __wrap_db_write_start(struct db *db, const char *key, db_write_fn fn, void *ud, db_written_fn done, void *done_ud,
                          struct error *err)
{
    if (!planted("early-ack") || key == NULL || !str_eq(strchr(key, '/'), "/create")) {
        return __real_db_write_start(db, planted("repeat") ? NULL : key, fn, ud, done, done_ud, err);
    }
    struct early_write *write = xmalloc(sizeof *write);
    *write = (struct early_write){fn, ud, done, done_ud};
    const int status = __real_db_write_start(db, key, write_and_acknowledge, write, early_write_done, write, err);
    if (status != STATUS_OK) {
        free(write);
    }
    return status;
}
