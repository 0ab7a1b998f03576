/* What a removed member is told (covey.internal.v1.Departure.Leave), until it has taken it: the rows in `departures`, which the transaction of the removal writes. The request
 * that removed it tries first; then this leader or the next one goes on.
 *
 * Threads: the handler's worker; removal_round on the controller's thread starts a short-lived one for farewells that are still owed. */
#include "remove.h"

#include "server/core/base/identity.h"
#include "server/core/base/repair_round.h"
#include "server/core/base/state.h"
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    FAREWELL_CALL_MS = 5000,
    FAREWELL_WAIT_MS = 10000,      /* the request waits so long for the member to take its farewell; then the controller goes on */
    FAREWELL_PAUSE_MS = 200,
    FAREWELL_BACKOFF_MS_MAX = 60000,
    FAREWELLS_PER_ROUND = 64,
};
static const int64_t farewell_keep_ns = INT64_C(7) * 24 * 3600 * 1000000000; /* a member that is away longer must be wiped by hand */

struct departure {
    uint64_t id;
    char *name, *address, *fingerprint;
    Covey__Internal__V1__LeaveRequest *request;
};

struct departures {
    struct arena arena;
    uint64_t only; /* 0 = all */
    struct departure rows[FAREWELLS_PER_ROUND];
    size_t count;
};

static int read_departures(struct sql *sql, void *ud, struct error *err)
{
    struct departures *out = ud;
    int status = STATUS_OK;
    struct sql_stmt *s = sql_query(sql, "SELECT node_id, name, address, fingerprint, request FROM departures WHERE ?1 = 0 OR node_id = ?1 ORDER BY node_id", "i", (int64_t)out->only);
    while (status == STATUS_OK && out->count < FAREWELLS_PER_ROUND && sql_next(s)) { /* the others come in the next round */
        size_t len = 0;
        const void *bytes = sql_blob(s, 4, &len);
        struct departure *row = &out->rows[out->count++];
        *row = (struct departure){.id = (uint64_t)sql_int(s, 0), .name = arena_strdup(&out->arena, sql_text(s, 1)), .address = arena_strdup(&out->arena, sql_text(s, 2)),
            .fingerprint = arena_strdup(&out->arena, sql_text(s, 3))};
        row->request = (Covey__Internal__V1__LeaveRequest *)codec_unpack(&covey__internal__v1__leave_request__descriptor, bytes, len, &out->arena, err);
        status = row->request != NULL ? STATUS_OK : (int)err->code;
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

static int forget_departure(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM departures WHERE node_id = ?1", "i", *(int64_t *)ud);
}

/* Those that are members again, or away for too long. */
static int drop_departures(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM departures WHERE removed_at < ?1 OR fingerprint IN (SELECT fingerprint FROM nodes) OR address IN (SELECT address FROM nodes)", "i",
        time_unix_ns() - farewell_keep_ns);
}

static int leave_call(struct daemon *daemon, struct departure *row, const char *fingerprint, struct arena *arena, struct error *err)
{
    ProtobufCMessage *response = NULL;
    struct rpc_channel *channel = rpc_channel_tls(row->address, fingerprint, NULL, &daemon->server);
    struct rpc_options options = {.timeout_ms = FAREWELL_CALL_MS};
    int status = rpc_unary(channel, "covey.internal.v1.Departure", "Leave", &row->request->base, &response, arena, &options, err);
    rpc_channel_unref(channel);
    return status;
}

/* One try. True: nothing is owed any more. */
static bool say_farewell(struct daemon *daemon, struct departure *row, struct arena *arena)
{
    char fingerprint[FINGERPRINT_SIZE] = "";
    struct error err = ERROR_INIT, own = ERROR_INIT;
    if (!identity_cluster_fingerprint(fingerprint)) {
        return false;
    }
    int status = leave_call(daemon, row, fingerprint, arena, &err);
    bool over = status == STATUS_OK || status == STATUS_FAILED_PRECONDITION;
    if (!over) {
        /* A server that presents its own certificate there, and not the cluster's, has left already: its answer was lost. It trusts us no more. */
        int alone = leave_call(daemon, row, row->fingerprint, arena, &own);
        over = alone == STATUS_OK || alone == STATUS_PERMISSION_DENIED || alone == STATUS_FAILED_PRECONDITION;
    }
    if (!over) {
        log_info("remove.farewell", "member=%s error=\"%s\"", row->name, err.text);
        return false;
    }
    int64_t id = (int64_t)row->id;
    log_info("remove.left", "member=%s id=%" PRIu64, row->name, row->id);
    if (daemon_write(daemon, NULL, forget_departure, &id, NULL, NULL, NULL, &err) != STATUS_OK) {
        log_warn("remove.left", "member=%s error=\"%s\"", row->name, err.text); /* asked once more by the next round */
        return false;
    }
    return true;
}

static struct {
    atomic_bool owed, running;
    atomic_llong due_ms;
    int64_t backoff_ms; /* of the running thread */
    uint64_t repair;    /* of the controller's thread */
} rounds;

void farewell__say(struct daemon *daemon, uint64_t id)
{
    struct departures *all = xcalloc(1, sizeof *all);
    struct error err = ERROR_INIT;
    arena_init(&all->arena);
    all->only = id;
    bool done = daemon_read(daemon, DB_LOCAL, read_departures, all, NULL, &err) == STATUS_OK && all->count == 0;
    int64_t end = time_mono_ms() + FAREWELL_WAIT_MS;
    while (!done && all->count > 0) {
        done = say_farewell(daemon, &all->rows[0], &all->arena);
        if (done || time_mono_ms() >= end || !daemon_leads(daemon)) {
            break;
        }
        usleep(FAREWELL_PAUSE_MS * 1000);
    }
    if (!done) {
        atomic_store(&rounds.due_ms, 0);
        atomic_store(&rounds.owed, true);
    }
    arena_clear(&all->arena);
    free(all);
}

static void *round_main(void *ud)
{
    struct daemon *daemon = ud;
    struct departures *all = xcalloc(1, sizeof *all);
    struct error err = ERROR_INIT;
    arena_init(&all->arena);
    size_t left = 0;
    atomic_store(&rounds.owed, false);
    int status = daemon_read(daemon, DB_LOCAL, read_departures, all, NULL, &err);
    if (status == STATUS_OK && all->count > 0) {
        status = daemon_write(daemon, NULL, drop_departures, NULL, NULL, NULL, NULL, &err);
        arena_clear(&all->arena);
        all->count = 0;
        status = status == STATUS_OK ? daemon_read(daemon, DB_LOCAL, read_departures, all, NULL, &err) : status;
    }
    for (size_t i = 0; i < all->count && status == STATUS_OK && daemon_leads(daemon); i++) {
        membership_lock();
        status = remove__server(daemon, all->rows[i].id, &err);
        membership_unlock();
        left += !say_farewell(daemon, &all->rows[i], &all->arena);
    }
    if (status != STATUS_OK || left > 0 || all->count == FAREWELLS_PER_ROUND) {
        int64_t twice = 2 * rounds.backoff_ms;
        rounds.backoff_ms = twice < FAREWELL_BACKOFF_MS_MAX ? twice : FAREWELL_BACKOFF_MS_MAX;
        atomic_store(&rounds.due_ms, time_mono_ms() + rounds.backoff_ms);
        atomic_store(&rounds.owed, true);
    }
    arena_clear(&all->arena);
    free(all);
    atomic_store(&rounds.running, false);
    return NULL;
}

void removal_round(struct daemon *daemon)
{
    uint64_t repair = repair_round(daemon);
    if (repair != rounds.repair) { /* a removal may have been committed without its farewell */
        rounds.repair = repair;
        atomic_store(&rounds.owed, true);
        atomic_store(&rounds.due_ms, 0);
    }
    if (!atomic_load(&rounds.owed) || time_mono_ms() < atomic_load(&rounds.due_ms) || atomic_exchange(&rounds.running, true)) {
        return;
    }
    if (atomic_load(&rounds.due_ms) == 0) {
        rounds.backoff_ms = FAREWELL_PAUSE_MS;
    }
    if (background_start("farewells", round_main, daemon) != 0) {
        atomic_store(&rounds.running, false);
    }
}
