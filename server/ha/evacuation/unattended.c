/* See unattended.h. The transaction that creates an operation also changes the member's state and its mark, so the mark
 * never belongs to an administrator's evacuation. */
#include "unattended.h"

#include "covey/internal/v1/unattended.rpc.h"
#include "server/cluster/failover_mark.h"
#include "server/cluster/failover_suspension.h"
#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/keys.h"
#include "server/core/base/levels.h"
#include "server/core/scheduler/scheduler.h"

#include <inttypes.h>
#include <stdcountof.h>
#include <unistd.h>

enum {
    HOLDERS_MS = 120000, /* how much later than this member the others may boot */
    HOLDERS_POLL_MS = 500,
    RETURN_POLL_MS = 1000,
    RETURN_IDLE_POLL_MS = 3000, /* while no member is evacuated */
    RETURN_GAP_MS = 10000,      /* a longer pause between two looks: nobody has watched the members */
};

typedef Covey__Internal__V1__UnattendedRequest UnattendedRequest;

/* ---- inside the operations ---- */

int unattended_check_time(const struct transfer *transfer, struct error *err)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, transfer->member);
    const bool evacuated = member != NULL && member->state == MEMBER_EVACUATED;
    view_unref(view);
    if (!evacuated || attach_member_stopping(transfer->member) || !member_online(the_daemon, transfer->member)) {
        return error_set(err, STATUS_ABORTED, "The member has shut down meanwhile");
    }
    if (time_mono_ms() - transfer->began_ms > config_int("cluster.shutdown_evacuation_timeout") * 1000) {
        return error_set(err, STATUS_DEADLINE_EXCEEDED, "cluster.shutdown_evacuation_timeout has passed");
    }
    return STATUS_OK;
}

struct holders {
    uint64_t member;
    bool ready;
};

/* The member itself counts as a holder. */
static int read_holders(struct sql *sql, void *ud, struct error *err)
{
    struct holders *in = ud;
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT ?1 UNION SELECT i.node_id FROM instances_config c JOIN instances i ON i.id = c.instance_id"
                  " WHERE c.key = '" EVACUATION_ORIGIN "' AND c.value = (SELECT name FROM nodes WHERE id = ?1)",
                  "i", (int64_t)in->member);
    in->ready = true;
    while (sql_next(rows)) {
        in->ready = in->ready && attach_member_ready((uint64_t)sql_int(rows, 0));
    }
    return sql_done(rows, err);
}

int unattended_await_holders(struct transfer *transfer, struct error *err)
{
    struct holders holders = {.member = transfer->member};
    for (const int64_t until_ms = time_mono_ms() + HOLDERS_MS;; usleep(HOLDERS_POLL_MS * 1000)) {
        const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_holders, &holders, NULL, err);
        if (status != STATUS_OK || holders.ready || time_mono_ms() >= until_ms) {
            return status;
        }
        if (attach_member_stopping(transfer->member)) {
            return error_set(err, STATUS_ABORTED, "The member is shutting down again");
        }
    }
}

int unattended_mark(struct sql *sql, uint64_t member, struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT INTO nodes_config (node_id, key, value) SELECT id, '" SHUTDOWN_MARK "', 'true'"
                    " FROM nodes WHERE id = ?1 ON CONFLICT DO NOTHING",
                    "i", (int64_t)member);
}

int unattended_unmark(struct sql *sql, uint64_t member, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM nodes_config WHERE node_id = ?1 AND key = '" SHUTDOWN_MARK "'", "i",
                    (int64_t)member);
}

static int write_unmark(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return unattended_unmark(sql, *(const uint64_t *)ud, err);
}

int unattended_finish(const struct transfer *transfer, struct error *err)
{
    uint64_t member = transfer->member;
    return daemon_write(the_daemon, NULL, write_unmark, &member, NULL, NULL, NULL, err);
}

/* ---- the requests ---- */

static int check_idle(struct sql *sql, uint64_t member, const char *own_operation, struct error *err)
{
    int64_t others = 0;
    if (sql_get_int(sql, &others, err,
                    "SELECT count(*) FROM operations WHERE node_id = ?1 AND uuid <> ?2 AND type IN (?3, ?4, ?5)"
                    " AND status = ?6",
                    "isiiii", (int64_t)member, own_operation, (int64_t)KIND_EVACUATE, (int64_t)KIND_RESTORE,
                    (int64_t)KIND_TAKEOVER, (int64_t)OP_RUNNING) != STATUS_OK) {
        return (int)err->code;
    }
    return others > 0 ? error_set(err, STATUS_ABORTED, "Another operation is still moving the member's instances")
                      : STATUS_OK;
}

static int change_state(struct sql *sql, uint64_t member, enum member_state from, enum member_state to,
                        struct error *err)
{
    return sql_exec(sql, err, "UPDATE nodes SET state = ?3 WHERE id = ?1 AND state = ?2", "iii", (int64_t)member,
                    (int64_t)from, (int64_t)to);
}

static int prepare_evacuation(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const uint64_t member = *(const uint64_t *)ud;
    if (member_check_not_suspended(sql, member, err) != STATUS_OK || check_idle(sql, member, uuid, err) != STATUS_OK ||
        change_state(sql, member, MEMBER_CREATED, MEMBER_EVACUATED, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (sql_changes(sql) == 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "The member is already evacuated");
    }
    return unattended_mark(sql, member, err);
}

static int check_marked(struct sql *sql, void *ud, struct error *err)
{
    bool marked = false;
    if (member_has_shutdown_mark(sql, *(const uint64_t *)ud, &marked, err) != STATUS_OK) {
        return (int)err->code;
    }
    return marked ? STATUS_OK : error_set(err, STATUS_ALREADY_EXISTS, "No shutdown has evacuated the member");
}

static int write_in_service(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return check_marked(sql, ud, err) == STATUS_OK
               ? change_state(sql, *(const uint64_t *)ud, MEMBER_EVACUATED, MEMBER_CREATED, err)
               : (int)err->code;
}

static int prepare_return(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    return write_in_service(sql, ud, NULL, err) == STATUS_OK ? check_idle(sql, *(const uint64_t *)ud, uuid, err)
                                                             : (int)err->code;
}

/* The restore ends the member's failover mark when it begins, so one that fails is not repeated. */
static int prepare_after_failover(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const uint64_t member = *(const uint64_t *)ud;
    bool failed_over = false;
    if (member_has_failover_mark(sql, member, &failed_over, err) != STATUS_OK ||
        check_idle(sql, member, uuid, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!failed_over) {
        return error_set(err, STATUS_ALREADY_EXISTS, "The member has been restored meanwhile");
    }
    if (change_state(sql, member, MEMBER_EVACUATED, MEMBER_CREATED, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* For a member in service, the operation begins like a requested one, so a failure does not evacuate it. */
    return sql_changes(sql) > 0 ? STATUS_OK
                                : sql_exec(sql, err, "UPDATE operations SET metadata = '' WHERE uuid = ?1", "s", uuid);
}

static int create_operation(struct rpc_call *call, uint64_t member, const struct op_kind *kind, const char *mode,
                            int (*prepare)(struct sql *sql, void *ud, const char *uuid, struct error *err),
                            Covey__V1__Operation **response, struct error *err)
{
    Covey__V1__UpdateMemberStateRequest request = COVEY__V1__UPDATE_MEMBER_STATE_REQUEST__INIT;
    request.mode = (char *)mode;
    const struct op_spec spec = {.kind = kind,
                                 .member = member,
                                 .metadata_json = TRANSFER_BEGUN_METADATA,
                                 .request = &request.base,
                                 .prepare = prepare,
                                 .ud = &member};
    return op_create(call, &spec, response, err);
}

static int evacuate_for_shutdown(struct rpc_call *call, const UnattendedRequest *request,
                                 Covey__V1__Operation **response, struct error *err, void *ud)
{
    return create_operation(call, request->member, &evacuate_kind, UNATTENDED_MODE, prepare_evacuation, response, err);
}

static int restore_after_shutdown(struct rpc_call *call, const UnattendedRequest *request,
                                  Covey__V1__Operation **response, struct error *err, void *ud)
{
    uint64_t member = request->member;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, check_marked, &member, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = create_operation(call, member, &restore_kind, UNATTENDED_MODE, prepare_return, response, err);
    /* This ends an evacuation that a leader has resumed after all hosts were down. */
    if (status == STATUS_ABORTED &&
        daemon_write(the_daemon, NULL, write_in_service, &member, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    view_propagate(the_daemon);
    return status;
}

static int restore_after_failover(struct rpc_call *call, const UnattendedRequest *request,
                                  Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct holders holders = {.member = request->member};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_holders, &holders, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!holders.ready) {
        return error_set(err, STATUS_ABORTED, "A member that has some of the instances does not respond");
    }
    return create_operation(call, request->member, &restore_kind, "", prepare_after_failover, response, err);
}

/* ---- watching members that have failed over ---- */

struct returned {
    uint64_t member;
    int64_t since_ms;
};

/* The members that have failed over and were in contact with this leader at the last look. Belongs to the job. */
static struct {
    struct returned *list;
    size_t count;
    uint64_t term;
    int64_t looked_ms;
} watch;

struct look {
    struct arena arena;
    struct returned *list;
    size_t count;
};

static int64_t back_since_ms(uint64_t member)
{
    for (size_t i = 0; i < watch.count; i++) {
        if (watch.list[i].member == member) {
            return watch.list[i].since_ms;
        }
    }
    return time_mono_ms();
}

static int read_returned(struct sql *sql, void *ud, struct error *err)
{
    struct look *look = ud;
    struct sql_stmt *rows = sql_query(sql, "SELECT id FROM nodes WHERE state <> ?1", "i", (int64_t)MEMBER_PENDING);
    while (sql_next(rows)) {
        const uint64_t member = (uint64_t)sql_int(rows, 0);
        bool failed_over = false;
        if (member_has_failover_mark(sql, member, &failed_over, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        if (failed_over && attach_member_ready(member)) {
            look->list = arena_grow(&look->arena, look->list, look->count, sizeof *look->list);
            look->list[look->count++] = (struct returned){member, back_since_ms(member)};
        }
    }
    return sql_done(rows, err);
}

static void request_restore(uint64_t member, struct arena *arena)
{
    UnattendedRequest request = COVEY__INTERNAL__V1__UNATTENDED_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    struct error err = ERROR_INIT;
    request.member = member;
    const int status = ask_cluster(NULL, UNATTENDED_SERVICE, "RestoreHealed", &request.base, &answer, arena, &err);
    if (status == STATUS_OK) {
        log_info("healing.restore", "member=%" PRIu64, member);
    } else if (status != STATUS_ABORTED && status != STATUS_ALREADY_EXISTS) {
        log_warn("healing.restore", "member=%" PRIu64 " error=\"%s\"", member, err.text);
    }
}

static void watch_returned(void)
{
    const uint64_t term = daemon_term(the_daemon);
    const int64_t delay_ms = config_int("cluster.healing_restore_delay") * 1000;
    struct look look = {0};
    if (term != watch.term || time_mono_ms() - watch.looked_ms > RETURN_GAP_MS) {
        watch.count = 0;
    }
    arena_init(&look.arena);
    if (scheduler_read(DB_LOCAL, read_returned, &look) != STATUS_OK) {
        look.count = 0; /* the delay begins again */
    }
    watch.list = xrealloc(watch.list, (look.count + 1) * sizeof *watch.list);
    watch.count = look.count;
    watch.term = term;
    watch.looked_ms = time_mono_ms();
    for (size_t i = 0; i < look.count; i++) {
        watch.list[i] = look.list[i];
        if (delay_ms > 0 && watch.looked_ms - look.list[i].since_ms >= delay_ms) {
            request_restore(look.list[i].member, &look.arena);
            watch.list[i].since_ms = time_mono_ms(); /* after a refusal, the delay passes again */
        }
    }
    arena_clear(&look.arena);
}

static bool is_look_due(int64_t elapsed_ms)
{
    if (elapsed_ms < RETURN_POLL_MS || config_int("cluster.healing_restore_delay") == 0) {
        return false;
    }
    const struct view *view = view_get();
    bool found = elapsed_ms >= RETURN_IDLE_POLL_MS;
    for (size_t i = 0; i < view->message->n_members; i++) {
        found = found || view->message->members[i]->state == MEMBER_EVACUATED;
    }
    view_unref(view);
    return found;
}

void unattended_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_UnattendedMaintenance, EvacuateForShutdown, evacuate_for_shutdown),
        RPC_METHOD(Internal_UnattendedMaintenance, RestoreAfterShutdown, restore_after_shutdown),
        RPC_METHOD(Internal_UnattendedMaintenance, RestoreHealed, restore_after_failover),
    };
    static const struct scheduler_job job = {.name = "healed", .is_due = is_look_due, .run = watch_returned};
    rpc_bind(UNATTENDED_SERVICE, bindings, countof(bindings), NULL);
    scheduler_add(&job);
}
