/* Healing: a member that is dead for longer than cluster.healing_threshold counts as evacuated, so that nothing starts there when it comes back before an
 * operator has restored it. Its instances stay where they are; what others can run goes on
 * elsewhere by server/ha/replicas, which asks no host.
 *
 * An instance must never run twice, so "dead" is judged with care: this member leads and has heard a majority without a break for the whole threshold, and the
 * other's host does not answer an ICMP echo. The controller thread watches; a short-lived thread asks and decides. */
#include "steps.h"

#include "covey/internal/v1/healing.rpc.h"
#include "ping.h"
#include "server/cluster/failover_mark.h"
#include "server/cluster/failover_suspension.h"
#include "server/cluster/members.h"
#include "server/core/base/keys.h"
#include "unattended.h"
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    WATCH_GAP_MS = 10000, /* a longer pause between two looks: nobody watched */
    ATTEMPT_MS = 10000,   /* between two decisions, whatever the former's outcome */
    CALL_MS = 20000,
};

/* ---- the decision ---- */

struct attempt { /* owned by its thread */
    struct daemon *daemon;
    uint64_t term;
    uint64_t *ids;
    char **addresses, **names;
    size_t count;
};

static atomic_bool deciding;

static void attempt_free(struct attempt *attempt)
{
    for (size_t i = 0; i < attempt->count; i++) {
        free(attempt->addresses[i]);
        free(attempt->names[i]);
    }
    free(attempt->addresses);
    free(attempt->names);
    free(attempt->ids);
    free(attempt);
}

static bool is_silent(const struct attempt *attempt, size_t index)
{
    struct error err = ERROR_INIT;
    bool answers = true;
    int status = host_answers(attempt->addresses[index], &answers, &err);
    if (status != STATUS_OK || answers) {
        log_warn("healing.spared", "member=%s why=\"%s\"", attempt->names[index], status != STATUS_OK ? err.text : "its host answers a ping");
    }
    return status == STATUS_OK && !answers;
}

static int check_not_suspended(struct sql *sql, void *ud, struct error *err)
{
    return member_check_not_suspended(sql, *(const uint64_t *)ud, err);
}

static void *attempt_main(void *ud)
{
    struct attempt *attempt = ud;
    struct arena arena;
    struct error err = ERROR_INIT;
    ProtobufCMessage *answer = NULL;
    Covey__Internal__V1__HealRequest request = COVEY__INTERNAL__V1__HEAL_REQUEST__INIT;
    arena_init(&arena);
    request.leader = daemon_id(attempt->daemon);
    request.term = attempt->term;
    request.members = arena_alloc(&arena, attempt->count * sizeof *request.members);
    for (size_t i = 0; i < attempt->count; i++) {
        if (daemon_read(attempt->daemon, DB_LOCAL, check_not_suspended, &attempt->ids[i], NULL, ERROR_IGNORED) == STATUS_OK && is_silent(attempt, i)) {
            request.members[request.n_members++] = attempt->ids[i];
        }
    }
    struct rpc_channel *self = request.n_members > 0 ? member_channel(attempt->daemon, request.leader, &err) : NULL;
    if (self != NULL) {
        struct rpc_options options = {.timeout_ms = CALL_MS};
        rpc_unary(self, "covey.internal.v1.Healing", "Heal", &request.base, &answer, &arena, &options, &err);
        rpc_channel_unref(self);
    }
    if (err.code != STATUS_OK) {
        log_warn("healing", "error=\"%s\"", err.text);
    }
    arena_clear(&arena);
    attempt_free(attempt);
    atomic_store(&deciding, false);
    return NULL;
}

/* ---- watching ---- */

static void decide(struct daemon *daemon, uint64_t term, const struct view *view, const struct healing_member *members, int64_t threshold_ms, int64_t watched_ms)
{
    size_t n = view->message->n_members;
    struct attempt *attempt = xcalloc(1, sizeof *attempt);
    *attempt = (struct attempt){.daemon = daemon, .term = term, .ids = xcalloc(n, sizeof *attempt->ids), .addresses = xcalloc(n, sizeof *attempt->addresses),
        .names = xcalloc(n, sizeof *attempt->names)};
    for (size_t i = 0; i < n; i++) {
        if (healing_due(&members[i], threshold_ms, watched_ms)) {
            attempt->ids[attempt->count] = members[i].id;
            attempt->addresses[attempt->count] = xstrdup(view->message->members[i]->address);
            attempt->names[attempt->count++] = xstrdup(view->message->members[i]->name);
        }
    }
    atomic_store(&deciding, attempt->count > 0);
    if (attempt->count == 0 || background_start("healing", attempt_main, attempt) != 0) {
        attempt_free(attempt);
        atomic_store(&deciding, false);
    }
}

/* Found at the last tick; the controller thread's. */
static struct {
    uint64_t *ids;
    size_t count;
} silent;

size_t healing_silent(const uint64_t **out)
{
    *out = silent.ids;
    return silent.count;
}

static void note_silent(const struct healing_member *members, size_t count, int64_t threshold_ms, int64_t watched_ms)
{
    silent.ids = xrealloc(silent.ids, (count + 1) * sizeof *silent.ids);
    for (size_t i = 0; i < count; i++) {
        struct healing_member member = members[i];
        member.state = member.state == MEMBER_EVACUATED ? MEMBER_CREATED : member.state;
        if (healing_due(&member, threshold_ms, watched_ms)) {
            silent.ids[silent.count++] = member.id;
        }
    }
}

void healing_watch(struct daemon *daemon, bool serves)
{
    static uint64_t watched_term;
    static int64_t since_ms, last_ms, next_ms;
    int64_t threshold_s = config_int("cluster.healing_threshold"), offline_s = config_int("cluster.offline_threshold"), now = time_mono_ms();
    silent.count = 0;
    if (!serves || threshold_s == 0 || !daemon_clustered(daemon)) {
        watched_term = 0;
        return;
    }
    int64_t threshold_ms = (threshold_s > offline_s ? threshold_s : offline_s) * 1000;
    const struct view *view = view_get();
    size_t n = view->message->n_members;
    uint64_t term = daemon_term(daemon);
    struct healing_member *members = xcalloc(n + 1, sizeof *members);
    for (size_t i = 0; i < n; i++) {
        int64_t seen_ns = 0;
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        members[i] = (struct healing_member){.id = member->id, .state = member->state, .silence_ms = attach_silence_ms(member->id, &seen_ns)};
    }
    if (term != watched_term || now - last_ms > WATCH_GAP_MS || !healing_majority(members, n, REPORT_FRESH_MS)) {
        watched_term = term;
        since_ms = now;
    }
    last_ms = now;
    note_silent(members, n, threshold_ms, now - since_ms);
    if (now >= next_ms && !atomic_load(&deciding)) {
        decide(daemon, term, view, members, threshold_ms, now - since_ms);
        next_ms = atomic_load(&deciding) ? now + ATTEMPT_MS : next_ms;
    }
    free(members);
    view_unref(view);
}

/* ---- the operation ---- */

static int write_dead(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const Covey__Internal__V1__HealRequest *request = ud;
    int changed = 0, status = STATUS_OK;
    for (size_t i = 0; i < request->n_members && status == STATUS_OK; i++) {
        if (member_check_not_suspended(sql, request->members[i], err) != STATUS_OK) {
            return (int)err->code;
        }
        status = sql_exec(sql, err, "UPDATE nodes SET state = ?2 WHERE id = ?1 AND state = ?3", "iii", (int64_t)request->members[i], (int64_t)MEMBER_EVACUATED,
            (int64_t)MEMBER_CREATED);
        if (status == STATUS_OK && sql_changes(sql) > 0) {
            changed++;
            status = member_mark_failed_over(sql, request->members[i], err);
            status = status == STATUS_OK ? unattended_unmark(sql, request->members[i], err) : status; /* its boot must not undo this */
        }
    }
    return status == STATUS_OK && changed == 0 ? error_set(err, STATUS_FAILED_PRECONDITION, "The cluster members have already been evacuated or removed") : status;
}

/* The state is changed with the birth of the operation; what is left is to tell. */
static int heal_run(struct op *op, struct error *err)
{
    const Covey__Internal__V1__HealRequest *request = (const Covey__Internal__V1__HealRequest *)op_request(op, &covey__internal__v1__heal_request__descriptor, err);
    if (request == NULL) {
        return err->code;
    }
    view_propagate(the_daemon);
    for (size_t i = 0; i < request->n_members; i++) {
        const struct view *view = view_get();
        const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, request->members[i]);
        struct transfer transfer = {.op = op, .member = request->members[i], .name = member != NULL ? member->name : NULL};
        if (member != NULL) {
            log_warn("healing.healed", "member=%s", member->name);
            transfer_event(&transfer, "cluster-member-healed");
        }
        view_unref(view);
    }
    return STATUS_OK;
}

static const struct op_kind heal_kind = {.type = KIND_HEAL, .description = "Healing cluster", .class = OP_TASK, .run = heal_run};

static int heal(struct rpc_call *call, const Covey__Internal__V1__HealRequest *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    Covey__V1__Operation *operation = NULL;
    if (request->leader != daemon_id(the_daemon) || request->term != daemon_term(the_daemon)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The leader has changed since these cluster members were watched");
    }
    for (size_t i = 0; i < request->n_members; i++) {
        if (member_online(the_daemon, request->members[i])) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "A cluster member is online again");
        }
    }
    struct op_spec spec = {.kind = &heal_kind, .request = &request->base, .prepare = write_dead, .ud = (void *)request};
    return op_create(call, &spec, &operation, err);
}

static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_Healing, Heal, heal)};

void healing_bind(void)
{
    op_register(&heal_kind);
    rpc_bind("covey.internal.v1.Healing", bindings, sizeof bindings / sizeof *bindings, NULL);
}
