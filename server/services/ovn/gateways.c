/* Has the members connect the uplinks in use, and stores their chassis in nodes_ovn. Runs on the leader, apart from the
 * reconciler, so that a member that does not respond delays no change in OVN. */
#include "ovn.h"

#include "heartbeat.h"
#include "proto/core/speedup.h"
#include "reconcile.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/members.h"
#include "server/core/base/background_task.h"
#include "server/core/warnings/warnings.h"
#include "server/model/advice.h"
#include "server/services/chassis/chassis.h"
#include "stall.h"

#include <stdlib.h>

enum {
    ROUND_MS = 3000, /* a round calls only the members that are due */
    CHECK_MS = 9000, /* between two checks of a member, and of the northbound database */
};

/* What a member was last asked in this term. */
struct contact {
    uint64_t member;
    char uplinks[65]; /* digest */
    char answer[65];  /* digest of its chassis, as it is stored */
    int64_t due_ms;
    bool failed;
    char lost_uplink[ERROR_TEXT_MAX]; /* why it could not connect one; else "" */
    struct ovn_stall stall;           /* of the heartbeat's number on its chassis */
};

static struct {
    pthread_mutex_t lock; /* held during a round; protects the rest */
    uint64_t term;
    int64_t probe_ms; /* when the northbound database is due */
    struct contact *items;
    size_t count;
} contacts = {.lock = PTHREAD_MUTEX_INITIALIZER};

static struct {
    pthread_mutex_t lock; /* protects the rest; never held during a call */
    int64_t due_ms;       /* 0 while the cluster does not use OVN */
} rounds = {.lock = PTHREAD_MUTEX_INITIALIZER};

struct call {
    uint64_t member;
    bool candidate, recorded, due, was_ready;
    char *chassis, *southbound;   /* allocated; NULL unless the member has reported them */
    int64_t applied;              /* with `chassis`: the heartbeat's number there, or -1 if it has none */
    const char *known_southbound; /* as it is stored */
    struct error err;
};

struct round {
    struct arena arena;
    struct ovn_usage usage;
    char uplinks[65];
    const char *southbound; /* NULL while no member has a chassis */
    struct ovn_heartbeat heartbeat;
    struct call *calls;
    size_t count;
};

static int read_round(struct sql *sql, void *ud, struct error *err)
{
    struct round *round = ud;
    const int status = ovn_usage_load(sql, &round->usage, err);
    if (status != STATUS_OK || (!round->usage.has_networks && !round->usage.recorded)) {
        return status;
    }
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT group_concat(value) FROM (SELECT DISTINCT value FROM networks JOIN networks_config"
                  " ON network_id = networks.id AND node_id IS NULL AND key = 'network' WHERE type = ?1 ORDER BY 1)",
                  "i", (int64_t)NETWORK_OVN);
    const char *uplinks = sql_next(rows) ? sql_text(rows, 0) : "";
    sha256_hex(uplinks, strlen(uplinks), round->uplinks);
    if (sql_done(rows, err) != STATUS_OK ||
        ovn_find_southbound(sql, &round->southbound, &round->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    rows = sql_query(sql,
                     "SELECT id, " OVN_IS_CANDIDATE ", nodes_ovn.state, coalesce(southbound, '')"
                     " FROM nodes LEFT JOIN nodes_ovn ON node_id = id WHERE nodes.state <> ?1 ORDER BY id",
                     "i", (int64_t)MEMBER_PENDING);
    while (sql_next(rows)) {
        round->calls = arena_grow(&round->arena, round->calls, round->count, sizeof *round->calls);
        round->calls[round->count++] =
            (struct call){.member = (uint64_t)sql_int(rows, 0),
                          .candidate = sql_int(rows, 1) != 0,
                          .recorded = sql_int(rows, 2) != CHASSIS_IDLE,
                          .was_ready = sql_int(rows, 2) == CHASSIS_CONNECTED,
                          .known_southbound = arena_strdup(&round->arena, sql_text(rows, 3))};
    }
    return sql_done(rows, err);
}

static struct contact *get_contact(uint64_t member)
{
    for (size_t i = 0; i < contacts.count; i++) {
        if (contacts.items[i].member == member) {
            return &contacts.items[i];
        }
    }
    contacts.items = xrealloc(contacts.items, (contacts.count + 1) * sizeof *contacts.items);
    contacts.items[contacts.count] = (struct contact){.member = member};
    return &contacts.items[contacts.count++];
}

static void call_member(void *ud, size_t index, struct arena *arena)
{
    struct call *call = ((struct call **)ud)[index];
    const Covey__Internal__V1__OvnChassis *chassis = NULL;
    if (chassis_connect(call->member, arena, &chassis, &call->err) == STATUS_OK) {
        call->err = (struct error)ERROR_INIT;
    }
    if (chassis != NULL) {
        call->chassis = xstrdup(chassis->name);
        call->southbound = xstrdup(chassis->southbound);
        if (parse_i64(chassis->applied_number, 0, INT64_MAX, &call->applied) != 0) {
            call->applied = -1;
        }
    }
}

static bool was_reached(const struct call *call)
{
    const enum status code = call->err.code;
    return call->due && code != STATUS_UNAVAILABLE && code != STATUS_DEADLINE_EXCEEDED && code != STATUS_CANCELLED &&
           code != STATUS_UNKNOWN;
}

/* Writes only if the reason is new, because a failing member is called every few seconds. */
static int store_warning(struct sql *sql, const struct call *call, bool warns, struct error *err)
{
    const struct warning warning = {.kind = WARNING_NETWORK_UNAVAILABLE,
                                    .member = call->member,
                                    .entity_member = call->member,
                                    .message = call->err.text};
    int64_t same = 0;
    if (!warns) {
        return warning_resolve(sql, &warning, time_unix_ns(), err);
    }
    const int status = sql_get_int(
        sql, &same, err,
        "SELECT count(*) FROM warnings WHERE type_code = ?1 AND node_id = ?2 AND status <> ?3 AND last_message = ?4",
        "iiis", (int64_t)warning.kind, (int64_t)call->member, (int64_t)WARNING_RESOLVED, warning.message);
    return status != STATUS_OK || same > 0 ? status : warning_raise(sql, &warning, time_unix_ns(), err);
}

/* A member that describes its chassis and still fails has Open vSwitch, and lacks an uplink. */
static bool lacks_uplink(const struct call *call)
{
    return call->err.code != STATUS_OK && call->chassis != NULL;
}

/* A member needs Open vSwitch if it can be a gateway, or has an instance in an OVN network. */
static int store_host_warning(struct sql *sql, const struct round *round, const struct call *call, struct error *err)
{
    const bool fails = call->err.code != STATUS_OK && !lacks_uplink(call) && round->usage.has_networks;
    int64_t has_nics = 0;
    if (fails && !call->candidate &&
        sql_get_int(sql, &has_nics, err,
                    "SELECT EXISTS (SELECT 1 FROM networks JOIN networks_addresses ON network_id = networks.id"
                    " WHERE type = ?1 AND location = ?2)",
                    "ii", (int64_t)NETWORK_OVN, (int64_t)call->member) != STATUS_OK) {
        return (int)err->code;
    }
    return store_warning(sql, call, fails && (call->candidate || has_nics != 0), err);
}

/* A member that fails stays a gateway of last resort: it may still serve the uplinks that it had before. */
static int store_call(struct sql *sql, const struct round *round, const struct call *call, struct error *err)
{
    const int64_t member = (int64_t)call->member;
    const bool ready = call->err.code == STATUS_OK;
    if (store_host_warning(sql, round, call, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!round->usage.has_networks) {
        return sql_exec(sql, err, "UPDATE nodes_ovn SET state = ?2 WHERE node_id = ?1", "ii", member,
                        (int64_t)CHASSIS_IDLE);
    }
    if (sql_exec(
            sql, err,
            "INSERT OR IGNORE INTO nodes_ovn (node_id, chassis, southbound) SELECT id, '', '' FROM nodes WHERE id = ?1",
            "i", member) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "UPDATE nodes_ovn SET chassis = coalesce(?2, chassis), southbound = coalesce(?3, southbound),"
                    " state = ?4 WHERE node_id = ?1",
                    "issi", member, call->chassis, call->southbound,
                    (int64_t)(ready ? CHASSIS_CONNECTED : CHASSIS_FAILED));
}

static int write_round(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct round *round = ud;
    for (size_t i = 0; i < round->count; i++) {
        if (was_reached(&round->calls[i]) && store_call(sql, round, &round->calls[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    ovn_cluster_changed();
    return STATUS_OK;
}

/* Returns whether the database may lack the result of the call. A healthy cluster then writes nothing. */
static bool remember_answer(const struct round *round, const struct call *call, struct arena *arena)
{
    struct contact *contact = get_contact(call->member);
    char digest[65];
    const char *answer = arena_printf(arena, "%s\n%s\n%s", round->uplinks, call->chassis != NULL ? call->chassis : "",
                                      call->southbound != NULL ? call->southbound : "");
    sha256_hex(answer, strlen(answer), digest);
    const bool known = call->err.code == STATUS_OK && !contact->failed && str_eq(contact->answer, digest) &&
                       call->was_ready && round->usage.has_networks;
    memcpy(contact->answer, digest, sizeof digest);
    return !known;
}

/* A chassis can also have a higher number, from before the databases were restored. */
static bool lacks_number(const struct call *call, int64_t delivered)
{
    return call->chassis != NULL && call->applied >= 0 && delivered > 0 && call->applied != delivered;
}

/* `eager` also calls members whose last failure is recent, if no candidate is ready. */
static int call_members(struct round *round, bool eager, struct error *err)
{
    for (size_t i = 0; i < round->count; i++) {
        eager = eager && !(round->calls[i].candidate && round->calls[i].was_ready);
    }
    struct call **due = arena_alloc(&round->arena, (round->count + 1) * sizeof(void *));
    size_t count = 0;
    for (struct call *call = round->calls; call < round->calls + round->count; call++) {
        struct contact *contact = get_contact(call->member);
        if (call->member != daemon_id(the_daemon) && !attach_member_ready(call->member)) {
            contact->due_ms = 0;
            contact->lost_uplink[0] = '\0';
            contact->stall = (struct ovn_stall){0};
        } else if (round->usage.has_networks || call->recorded) {
            call->due = !str_eq(contact->uplinks, round->uplinks) || time_mono_ms() >= contact->due_ms ||
                        (eager && contact->failed);
            due[count] = call;
            count += call->due;
        }
    }
    if (count == 0) {
        return STATUS_OK;
    }
    members_each(count, call_member, due);
    bool changed = false;
    for (size_t i = 0; i < count; i++) {
        changed = remember_answer(round, due[i], &round->arena) || changed;
    }
    const int status = changed ? daemon_write(the_daemon, NULL, write_round, round, NULL, NULL, NULL, err) : STATUS_OK;
    for (size_t i = 0; i < count; i++) {
        struct contact *contact = get_contact(due[i]->member);
        memcpy(contact->uplinks, round->uplinks, sizeof contact->uplinks);
        contact->failed = status != STATUS_OK || due[i]->err.code != STATUS_OK;
        contact->due_ms = time_mono_ms() + speedup_shorten(CHECK_MS);
        ovn_stall_observe(&contact->stall, due[i]->applied, lacks_number(due[i], round->heartbeat.delivered),
                          time_mono_ms());
        snprintf(contact->lost_uplink, sizeof contact->lost_uplink, "%s", lacks_uplink(due[i]) ? due[i]->err.text : "");
        free(due[i]->chassis);
        free(due[i]->southbound);
    }
    return status;
}

/* Whether every member that is online has been called, as far as there is a reason to. */
static bool has_called_all(const struct round *round)
{
    for (size_t i = 0; i < round->count && round->usage.has_networks; i++) {
        const uint64_t member = round->calls[i].member;
        if (get_contact(member)->due_ms == 0 && member_online(the_daemon, member)) {
            return false;
        }
    }
    return true;
}

/* Only gateways need the uplinks. */
static void report_uplinks(struct round *round)
{
    struct condition *lost = arena_alloc(&round->arena, (round->count + 1) * sizeof *lost);
    size_t count = 0;
    for (const struct call *call = round->calls; call < round->calls + round->count; call++) {
        const char *cause = get_contact(call->member)->lost_uplink;
        if (*cause != '\0' && call->candidate && round->usage.has_networks) {
            lost[count++] = (struct condition){
                .kind = WARNING_UPLINK,
                .by_leader = true,
                .member = call->member,
                .cause = arena_strdup(&round->arena, cause),
                .advice = advise(
                    &round->arena,
                    "Restore or free the interface, which is then connected automatically, or choose another with %p.",
                    ACTION(&round->arena, NETWORK_SET, .name = READER_CHOOSES, .member = READER_CHOOSES,
                           .config = {{"parent", .placeholder = "INTERFACE"}}))};
        }
    }
    conditions_replace_so_far(WARNING_UPLINK, lost, count, has_called_all(round));
}

/* A restarted ovn-controller removes its flows, and cannot make new ones without the southbound database. */
static struct condition describe_stall(struct round *round, const struct call *call)
{
    struct condition stall = {.kind = WARNING_OVN_STALLED, .member = call->member};
    if (round->heartbeat.southbound_error == NULL || !str_eq(call->known_southbound, round->southbound)) {
        stall.cause = arena_printf(&round->arena,
                                   "ovn-controller hangs or cannot reach the southbound database at %s, so new OVN "
                                   "ports and other changes do not work on this member.",
                                   call->known_southbound);
        return stall;
    }
    stall.cause = arena_printf(&round->arena,
                               "OVN's southbound database does not answer at the address that ovn-controller uses, so "
                               "new OVN ports and other changes do not work on this member: %s",
                               round->heartbeat.southbound_error);
    stall.advice = PLAIN_ADVICE(
        "Check the member's address with \"ovs-vsctl get Open_vSwitch . external_ids:ovn-remote\". " OVN_SOUTHBOUND_FIX
        " Do not restart ovn-controller before the database answers, because that stops the traffic "
        "of the member's instances.");
    return stall;
}

/* True from the second reading, so that the southbound database has been tried when a stall is reported. */
static bool any_member_lags(const struct round *round)
{
    for (size_t i = 0; i < round->count; i++) {
        if (get_contact(round->calls[i].member)->stall.readings > 1) {
            return true;
        }
    }
    return false;
}

/* A stall of the central programs explains those of the members. */
static void report_stalls(struct round *round)
{
    struct condition *stalls = arena_alloc(&round->arena, (round->count + 1) * sizeof *stalls);
    size_t count = 0;
    bool is_complete = round->heartbeat.knows_stall && has_called_all(round);
    if (round->heartbeat.stalled) {
        stalls[count++] = round->heartbeat.condition;
    }
    for (const struct call *call = round->calls; call < round->calls + round->count; call++) {
        const struct ovn_stall *stall = &get_contact(call->member)->stall;
        is_complete = is_complete && (stall->stalled || stall->readings == 0);
        if (stall->stalled && !round->heartbeat.stalled) {
            stalls[count++] = describe_stall(round, call);
        }
    }
    const bool is_used = round->usage.has_networks;
    conditions_replace_so_far(WARNING_OVN_STALLED, stalls, is_used ? count : 0, is_complete || !is_used);
}

/* The caller holds contacts.lock, and clears round->arena. */
static int run_round(struct round *round, bool eager, struct error *err)
{
    const uint64_t term = daemon_leading_term(the_daemon);
    if (contacts.term != term) {
        contacts.term = term;
        contacts.count = 0;
    }
    arena_init(&round->arena);
    const int status = daemon_read(the_daemon, DB_LOCAL, read_round, round, NULL, err);
    const bool used = status != STATUS_OK || round->usage.has_networks || round->usage.recorded;
    pthread_mutex_lock(&rounds.lock);
    rounds.due_ms = used ? time_mono_ms() + speedup_shorten(ROUND_MS) : 0;
    pthread_mutex_unlock(&rounds.lock);
    contacts.count = used ? contacts.count : 0;
    if (status != STATUS_OK) {
        return status;
    }
    if (round->usage.has_networks && time_mono_ms() >= contacts.probe_ms) {
        contacts.probe_ms = time_mono_ms() + speedup_shorten(CHECK_MS);
        ovn_probe();
        if (round->southbound != NULL) {
            ovn_heartbeat_check(round->southbound, any_member_lags(round));
        }
    }
    if (!round->usage.has_networks) {
        ovn_heartbeat_reset();
    }
    round->heartbeat = ovn_heartbeat_last(&round->arena);
    const int called = call_members(round, eager, err);
    report_uplinks(round);
    report_stalls(round);
    conditions_replace_so_far(WARNING_OVN_SERVERS, round->heartbeat.server_faults, round->heartbeat.server_fault_count,
                              round->heartbeat.knows_servers || !round->usage.has_networks);
    return called;
}

/* ---- in the background ---- */

static int64_t run_in_background(void *ud)
{
    if (daemon_leads(the_daemon)) {
        struct round round = {0};
        pthread_mutex_lock(&contacts.lock);
        run_round(&round, false, ERROR_IGNORED); /* The next round repeats what has failed. */
        pthread_mutex_unlock(&contacts.lock);
        arena_clear(&round.arena);
    }
    return BACKGROUND_DONE;
}

void ovn_gateways_check(void)
{
    static struct background_task task = {.name = "ovn-gateways", .run = run_in_background};
    pthread_mutex_lock(&rounds.lock);
    rounds.due_ms = time_mono_ms() + speedup_shorten(ROUND_MS);
    pthread_mutex_unlock(&rounds.lock);
    background_task_request(&task);
}

void ovn_gateways_tick(void)
{
    pthread_mutex_lock(&rounds.lock);
    const bool due = rounds.due_ms != 0 && time_mono_ms() >= rounds.due_ms;
    pthread_mutex_unlock(&rounds.lock);
    if (due) {
        ovn_gateways_check();
    }
}

/* ---- for a new network ---- */

struct uplink_users {
    int64_t network, others; /* A network without an uplink counts itself. */
};

static int count_uplink_users(struct sql *sql, void *ud, struct error *err)
{
    struct uplink_users *users = ud;
    return sql_get_int(sql, &users->others, err,
                       "SELECT count(*) FROM networks_config WHERE key = 'network' AND value IN"
                       " (SELECT value FROM networks_config WHERE network_id = ?1 AND key = 'network')"
                       " AND (network_id <> ?1 OR NOT EXISTS (SELECT 1 FROM networks AS n JOIN projects AS p"
                       " ON p.id = project_id WHERE p.name = 'default' AND n.name = value AND type <> ?2))",
                       "ii", users->network, (int64_t)NETWORK_OVN);
}

int ovn_connect_uplinks(int64_t network, struct error *err)
{
    /* A member reports one result for all uplinks, so a failure says nothing about one that is in use already. */
    struct uplink_users users = {.network = network};
    const int counted = daemon_read(the_daemon, DB_LOCAL, count_uplink_users, &users, NULL, err);
    if (counted != STATUS_OK || users.others > 0) {
        return counted;
    }
    struct round round = {0};
    pthread_mutex_lock(&contacts.lock);
    int status = run_round(&round, true, err);
    pthread_mutex_unlock(&contacts.lock);
    const struct call *refusal = NULL;
    bool any_ready = false;
    for (const struct call *call = round.calls; call < round.calls + round.count; call++) {
        if (call->candidate) {
            any_ready = any_ready || (was_reached(call) ? call->err.code == STATUS_OK : call->was_ready && !call->due);
            refusal =
                was_reached(call) && call->err.code != STATUS_OK && call->err.code != STATUS_NOT_FOUND ? call : refusal;
        }
    }
    if (status == STATUS_OK && !any_ready && refusal != NULL) {
        *err = refusal->err;
        status = (int)err->code;
    }
    arena_clear(&round.arena);
    return status;
}
