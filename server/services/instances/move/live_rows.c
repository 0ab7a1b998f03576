/* See live_rows.h. */
#include "live_rows.h"

#include "covey/internal/v1/live_move.call.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/scheduler/scheduler.h"
#include "server/services/networks/delivery/catch_up.h"
#include <pthread.h>
#include <stdatomic.h>

enum {
    SETTLE_MS = 30000,  /* for one call; killing a large machine takes seconds */
    RETRY_MS = 500,     /* while a machine may be paused */
    CLEAN_UP_MS = 5000, /* while only an obsolete copy remains */
    CHECK_MS = 60000,   /* for a row whose write timed out, and was committed later */
};
enum live_state { LIVE_COPYING = 0, LIVE_SWITCHED = 1, LIVE_ABORTED = 2 };

static struct {
    pthread_mutex_t lock; /* protects `attempts` */
    struct live_attempt *attempts;
    atomic_bool urgent, pending; /* a decision has not reached the machine, or the obsolete copy */
    atomic_uint_fast64_t checked_term;
} moves = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* ---- attempts ---- */

void live_attempt_register(struct live_attempt *attempt)
{
    pthread_mutex_lock(&moves.lock);
    attempt->next = moves.attempts;
    moves.attempts = attempt;
    pthread_mutex_unlock(&moves.lock);
}

void live_attempt_unregister(const struct live_attempt *attempt)
{
    pthread_mutex_lock(&moves.lock);
    struct live_attempt **link = &moves.attempts;
    while (*link != attempt) {
        link = &(*link)->next;
    }
    *link = attempt->next;
    pthread_mutex_unlock(&moves.lock);
    atomic_store(&moves.urgent, true); /* the job has skipped its row so far */
}

static bool is_registered(const char *id)
{
    pthread_mutex_lock(&moves.lock);
    const struct live_attempt *attempt = moves.attempts;
    while (attempt != NULL && !str_eq(attempt->id, id)) {
        attempt = attempt->next;
    }
    pthread_mutex_unlock(&moves.lock);
    return attempt != NULL;
}

/* ---- rows ---- */

int live_row_add(struct sql *sql, const char *id, const struct instance *instance, const char *source_volume,
                 uint64_t target, struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT INTO live_moves (id, instance_id, project, name, source_id, target_id, source_volume,"
                    " state) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)",
                    "sissiisi", id, instance->id, instance->project, instance->name, (int64_t)instance->member,
                    (int64_t)target, source_volume, (int64_t)LIVE_COPYING);
}

static int decide(struct sql *sql, const char *id, enum live_state state, struct error *err)
{
    return sql_exec(sql, err, "UPDATE live_moves SET state = ?2 WHERE id = ?1 AND state = ?3", "sii", id,
                    (int64_t)state, (int64_t)LIVE_COPYING);
}

int live_row_switch(struct sql *sql, const char *id, struct error *err)
{
    if (decide(sql, id, LIVE_SWITCHED, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_changes(sql) == 1 ? STATUS_OK : error_set(err, STATUS_ABORTED, "The live move was abandoned meanwhile");
}

int live_row_arrives(struct sql *sql, uint64_t member, const char *project, const char *name, bool *arrives,
                     struct error *err)
{
    int64_t count = 0;
    if (sql_get_int(sql, &count, err,
                    "SELECT count(*) FROM live_moves WHERE target_id = ?1 AND project = ?2 AND name = ?3"
                    " AND state = ?4",
                    "issi", (int64_t)member, project, name, (int64_t)LIVE_COPYING) != STATUS_OK) {
        return (int)err->code;
    }
    *arrives = count > 0;
    return STATUS_OK;
}

/* ---- settling one move ---- */

struct side {
    uint64_t member; /* 0 if it has left the cluster */
    const char *volume;
};

struct settlement {
    const char *id;
    struct arena *arena;
    bool found;
    enum live_state state;
    const char *project, *name;
    struct side kept, obsolete;
    const char *source_address;
    bool current;          /* the instance still has the kept copy: it has neither failed over nor been deleted since */
    bool left_source;      /* it has switched, and is not back on the source */
    struct error leftover; /* why the obsolete copy or the row remains, unless its member is offline */
};

static int read_row(struct sql *sql, void *ud, struct error *err)
{
    struct settlement *in = ud;
    int64_t instance = 0, count = 0, on_source = 0;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT state, project, name, instance_id, source_volume,"
                                   " coalesce((SELECT id FROM nodes WHERE id = source_id), 0),"
                                   " coalesce((SELECT id FROM nodes WHERE id = target_id), 0),"
                                   " coalesce((SELECT address FROM nodes WHERE id = source_id), '')"
                                   " FROM live_moves WHERE id = ?1",
                                   "s", in->id);
    in->found = sql_next(s);
    if (in->found) {
        const struct side source = {(uint64_t)sql_int(s, 5), arena_strdup(in->arena, sql_text(s, 4))};
        const struct side target = {(uint64_t)sql_int(s, 6), in->id};
        in->state = (enum live_state)sql_int(s, 0);
        in->project = arena_strdup(in->arena, sql_text(s, 1));
        in->name = arena_strdup(in->arena, sql_text(s, 2));
        in->kept = in->state == LIVE_SWITCHED ? target : source;
        in->obsolete = in->state == LIVE_SWITCHED ? source : target;
        in->source_address = arena_strdup(in->arena, sql_text(s, 7));
        instance = sql_int(s, 3);
    }
    if (sql_done(s, err) != STATUS_OK ||
        (in->found &&
         sql_get_int(sql, &count, err,
                     "SELECT count(*) FROM instances WHERE id = ?1 AND node_id = ?2 AND volume IN (?3, '')", "iis",
                     instance, (int64_t)in->kept.member, in->kept.volume) != STATUS_OK)) {
        return (int)err->code;
    }
    if (in->found && sql_get_int(sql, &on_source, err, "SELECT count(*) FROM instances WHERE id = ?1 AND node_id = ?2",
                                 "ii", instance, (int64_t)in->obsolete.member) != STATUS_OK) {
        return (int)err->code;
    }
    in->current = count > 0;
    in->left_source = in->state == LIVE_SWITCHED && in->obsolete.member != 0 && on_source == 0;
    return STATUS_OK;
}

static int write_abort(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return decide(sql, ((const struct settlement *)ud)->id, LIVE_ABORTED, err);
}

static int write_removal(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM live_moves WHERE id = ?1", "s", ((const struct settlement *)ud)->id);
}

/* A switch whose outcome was unknown is either visible after the abort, or can no longer happen. */
static int load_decision(struct settlement *in, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_row, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!in->found || in->state != LIVE_COPYING) {
        return STATUS_OK;
    }
    if (daemon_write(the_daemon, NULL, write_abort, in, NULL, NULL, NULL, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_row, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    covey_assert(!in->found || in->state != LIVE_COPYING);
    crash_point("live:aborted");
    return STATUS_OK;
}

static Covey__Internal__V1__InstanceSpec spec_of(const struct settlement *in, struct side side)
{
    Covey__Internal__V1__InstanceSpec spec = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
    spec.project = (char *)in->project;
    spec.name = (char *)in->name;
    spec.volume = (char *)side.volume;
    return spec;
}

static int deliver(const struct settlement *in, struct side side, bool keep, struct live_outcome *out,
                   struct error *err)
{
    Covey__Internal__V1__InstanceSpec spec = spec_of(in, side);
    Covey__Internal__V1__LiveMove move = COVEY__INTERNAL__V1__LIVE_MOVE__INIT;
    Covey__Internal__V1__SettleMachineRequest request = COVEY__INTERNAL__V1__SETTLE_MACHINE_REQUEST__INIT;
    Covey__Internal__V1__SettleMachineResponse *response = NULL;
    if (side.member == 0) {
        return STATUS_OK;
    }
    move.id = (char *)in->id;
    move.spec = &spec;
    request.move = &move;
    request.switched = in->state == LIVE_SWITCHED;
    if (keep && !in->current && in->kept.member != in->obsolete.member) { /* this copy is obsolete too */
        request.switched = !request.switched;
    }
    if (live_move_agent_settle_machine(to_agent(side.member, in->arena, SETTLE_MS), &request, &response, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    if (keep) {
        out->status_code = response->status_code;
        out->pid = response->pid;
    }
    return STATUS_OK;
}

/* The guest is running on the target meanwhile. A move must not fail for a log. */
static void complete_console_log(const struct settlement *in)
{
    Covey__Internal__V1__InstanceSpec target = spec_of(in, in->kept), source = spec_of(in, in->obsolete);
    Covey__Internal__V1__PullInstanceRequest request = COVEY__INTERNAL__V1__PULL_INSTANCE_REQUEST__INIT;
    struct error err = ERROR_INIT;
    if (in->state != LIVE_SWITCHED || !in->current || in->obsolete.member == 0 ||
        in->obsolete.member == in->kept.member) {
        return;
    }
    request.spec = &target;
    request.source = &source;
    request.address = (char *)in->source_address;
    if (live_move_agent_pull_console_log(to_agent(in->kept.member, in->arena, SETTLE_MS), &request, NULL, &err) !=
        STATUS_OK) {
        log_info("instance.logs", "instance=%s error=\"%s\"", in->name, err.text);
    }
}

/* The source's root may stay as a replica, whose removal would not remove the instance's run-time directory. */
static int release_source(const struct settlement *in, struct error *err)
{
    const Covey__Internal__V1__InstanceSpec source = spec_of(in, in->obsolete);
    struct error why = ERROR_INIT;
    if (!in->left_source) {
        return STATUS_OK;
    }
    const int status = agent_forget_instance(to_agent(in->obsolete.member, in->arena, SETTLE_MS), &source, NULL, &why);
    if (status == STATUS_OK || status == STATUS_NOT_FOUND || status == STATUS_FAILED_PRECONDITION) {
        return STATUS_OK; /* another instance may have that name by now */
    }
    *err = why;
    return status;
}

static void report_undelivered(const struct settlement *in, bool delivered)
{
    const struct condition condition = {.kind = WARNING_LIVE_MOVE,
                                        .object = CONDITION_INSTANCE,
                                        .project = in->project,
                                        .name = in->name,
                                        .part = in->id,
                                        .by_leader = true,
                                        .member = in->kept.member,
                                        .cause = "It may be paused, because the outcome of its live move has not "
                                                 "reached its member"};
    (delivered ? condition_clear : condition_set)(&condition);
}

/* The machine comes first, because its users are waiting. */
static int settle(struct settlement *in, struct live_outcome *out, struct error *err)
{
    struct error why = ERROR_INIT;
    *out = (struct live_outcome){.status_code = CODE_STOPPED};
    if (load_decision(in, err) != STATUS_OK) {
        in->leftover = *err;
        atomic_store(&moves.urgent, true);
        return (int)err->code;
    }
    if (!in->found) {
        return STATUS_OK;
    }
    out->switched = in->state == LIVE_SWITCHED;
    const int status = deliver(in, in->kept, true, out, err);
    out->delivered = status == STATUS_OK;
    report_undelivered(in, out->delivered || !in->current);
    crash_point("live:resumed");
    const bool discarded =
        in->obsolete.member == in->kept.member || deliver(in, in->obsolete, false, out, &why) == STATUS_OK;
    crash_point("live:discarded");
    if (out->delivered && discarded) {
        complete_console_log(in);
    }
    if (!out->delivered || !discarded || release_source(in, &why) != STATUS_OK ||
        daemon_write(the_daemon, NULL, write_removal, in, NULL, NULL, NULL, &why) != STATUS_OK) {
        log_debug("live.unsettled", "instance=%s move=%s error=\"%s\"", in->name, in->id,
                  out->delivered ? why.text : err->text);
        atomic_store(!out->delivered && in->current ? &moves.urgent : &moves.pending, true);
        if (discarded ? out->delivered : member_online(the_daemon, in->obsolete.member)) {
            in->leftover = why;
        }
    }
    return status;
}

int live_settle(const char *id, struct live_outcome *out, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return settle(&(struct settlement){.id = id, .arena = &arena}, out, err);
}

/* ---- moves without an owner ---- */

struct listing {
    int64_t instance; /* 0 = all */
    struct arena arena;
    const char **ids;
    struct error *failures; /* one for each ID */
    size_t count;
};

static int read_unowned(struct sql *sql, void *ud, struct error *err)
{
    struct listing *in = ud;
    in->count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id FROM live_moves WHERE ?1 IN (0, instance_id)", "i", in->instance);
    while (sql_next(s)) {
        if (!is_registered(sql_text(s, 0))) {
            in->ids = arena_grow(&in->arena, in->ids, in->count, sizeof *in->ids);
            in->ids[in->count++] = arena_strdup(&in->arena, sql_text(s, 0));
        }
    }
    return sql_done(s, err);
}

static void settle_listed(void *ud, size_t index, struct arena *arena)
{
    struct live_outcome outcome;
    const struct listing *listing = ud;
    struct settlement in = {.id = listing->ids[index], .arena = arena};
    settle(&in, &outcome, ERROR_IGNORED); /* it requests the next try itself */
    listing->failures[index] = in.leftover;
}

static void settle_unowned(int64_t instance)
{
    struct listing listing = {.instance = instance};
    arena_init(&listing.arena);
    if (scheduler_read(DB_LINEARIZABLE, read_unowned, &listing) == STATUS_OK) {
        listing.failures = arena_alloc(&listing.arena, (listing.count + 1) * sizeof *listing.failures);
        members_each(listing.count, settle_listed, &listing);
        for (size_t i = 0; i < listing.count; i++) {
            scheduler_fail(&listing.failures[i]);
        }
    } else {
        atomic_store(&moves.urgent, true);
    }
    arena_clear(&listing.arena);
}

void live_settle_earlier(int64_t instance)
{
    settle_unowned(instance);
}

static bool is_settling_due(int64_t elapsed_ms)
{
    return atomic_load(&moves.checked_term) != daemon_leading_term(the_daemon) ||
           (atomic_load(&moves.urgent) && elapsed_ms >= RETRY_MS) ||
           (atomic_load(&moves.pending) && elapsed_ms >= CLEAN_UP_MS);
}

static void settle_all(void)
{
    atomic_store(&moves.checked_term, daemon_leading_term(the_daemon));
    atomic_store(&moves.urgent, false);
    atomic_store(&moves.pending, false);
    settle_unowned(0);
}

void live_rows_register(void)
{
    static const struct scheduler_job job = {.name = "live moves",
                                             .interval_ms = CHECK_MS,
                                             .is_due = is_settling_due,
                                             .run = settle_all,
                                             .while_blocked = true};
    scheduler_add(&job);
}
