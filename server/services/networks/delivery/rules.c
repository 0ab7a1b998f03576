/* Stores ACLs and forwards as JSON, and sends them to the members. Runs on the leader. */
#include "rules.h"
#include "catch_up.h"
#include "covey/internal/v1/network_rules.call.h"
#include "covey/internal/v1/network_rules.pb-c.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/background_task.h"
#include "server/model/networks/failover_rules.h"
#include "server/model/networks/named_targets.h"
#include <stdatomic.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* ---- content ---- */

char *rules_content(const ProtobufCMessage *message, const char *const *fields, struct arena *arena)
{
    struct buf text = {0};
    buf_puts(&text, "{");
    for (size_t i = 0; fields[i] != NULL; i++) {
        buf_printf(&text, "%s\"%s\":", i > 0 ? "," : "", fields[i]);
        codec_field_to_json(message, fields[i], &text);
    }
    buf_puts(&text, "}");
    char *copy = arena_strdup(arena, text.data);
    buf_free(&text);
    return copy;
}

static ProtobufCMessage *read_content(const ProtobufCMessageDescriptor *descriptor, const char *content,
                                      enum target_form form, struct arena *arena, struct error *err)
{
    json_t *json = json_loads(content, 0, NULL);
    const bool parsed = json != NULL;
    if (form == TARGETS_SUBSTITUTED) {
        targets_substitute(json);
    } else if (form == TARGETS_RESOLVED) {
        targets_resolve(json);
    }
    ProtobufCMessage *message = parsed ? codec_from_json(descriptor, json, arena, err) : NULL;
    json_decref(json);
    if (!parsed) {
        error_set(err, STATUS_DATA_LOSS, "A stored network ACL or forward is not valid JSON");
    }
    return message;
}

ProtobufCMessage *rules_read_content(const ProtobufCMessageDescriptor *descriptor, const char *content,
                                     struct arena *arena, struct error *err)
{
    return read_content(descriptor, content, TARGETS_NAMED, arena, err);
}

char *acl_content(const Covey__V1__NetworkAcl *acl, struct arena *arena)
{
    return rules_content(&acl->base, (const char *const[]){"description", "egress", "ingress", "config", NULL}, arena);
}

Covey__V1__NetworkAcl *acl_read(const char *name, const char *content, struct arena *arena, struct error *err)
{
    Covey__V1__NetworkAcl *acl =
        (Covey__V1__NetworkAcl *)rules_read_content(&covey__v1__network_acl__descriptor, content, arena, err);
    if (acl != NULL) {
        acl->name = arena_strdup(arena, name);
    }
    return acl;
}

char *forward_content(const Covey__V1__NetworkForward *forward, struct arena *arena)
{
    return rules_content(&forward->base, (const char *const[]){"description", "config", "ports", NULL}, arena);
}

Covey__V1__NetworkForward *forward_read_as(const char *address, const char *content, enum target_form form,
                                           struct arena *arena, struct error *err)
{
    Covey__V1__NetworkForward *forward =
        (Covey__V1__NetworkForward *)read_content(&covey__v1__network_forward__descriptor, content, form, arena, err);
    if (forward != NULL) {
        forward->listen_address = arena_strdup(arena, address);
    }
    return forward;
}

Covey__V1__NetworkForward *forward_read(const char *address, const char *content, struct arena *arena,
                                        struct error *err)
{
    return forward_read_as(address, content, TARGETS_NAMED, arena, err);
}

Covey__V1__NetworkLoadBalancer *balancer_read(const char *address, const char *content, enum target_form form,
                                              struct arena *arena, struct error *err)
{
    Covey__V1__NetworkLoadBalancer *balancer = (Covey__V1__NetworkLoadBalancer *)read_content(
        &covey__v1__network_load_balancer__descriptor, content, form, arena, err);
    if (balancer != NULL) {
        balancer->listen_address = arena_strdup(arena, address);
    }
    return balancer;
}

/* ---- reading for a member ---- */

typedef Covey__Internal__V1__NetworkRulesChange Change;
typedef Covey__Internal__V1__ForwardSelector Selector;

struct rule_set {
    struct arena *arena;
    int64_t member;
    const Change *selection; /* NULL selects all rules */
    Covey__Internal__V1__NetworkRules rules;
};

#define SELECT_ACLS "SELECT name, content FROM networks_acls WHERE project_id = ?1"
#define SELECT_FORWARDS                                                                                                \
    "SELECT networks.name, listen_address, content FROM networks CROSS JOIN networks_forwards"                         \
    " ON networks.id = network_id WHERE project_id = ?1 AND type <> ?2 AND (node_id IS NULL OR node_id = ?3)"
#define SELECT_BALANCERS                                                                                               \
    "SELECT networks.name, listen_address, content FROM networks CROSS JOIN networks_load_balancers"                   \
    " ON networks.id = network_id WHERE project_id = ?1 AND type <> ?2 AND ?3 IS NOT NULL"

/* `name` is NULL for all. */
static int read_acls(struct sql *sql, struct rule_set *in, const char *name, struct error *err)
{
    const int64_t owner = HOST_NETWORKS_PROJECT_ID;
    struct sql_stmt *s = name != NULL ? sql_query(sql, SELECT_ACLS " AND name = ?2", "is", owner, name)
                                      : sql_query(sql, SELECT_ACLS " ORDER BY name", "i", owner);
    while (sql_next(s)) {
        Covey__V1__NetworkAcl *acl = acl_read(sql_text(s, 0), sql_text(s, 1), in->arena, err);
        if (acl == NULL) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
        in->rules.acls = arena_grow(in->arena, in->rules.acls, in->rules.n_acls, sizeof(void *));
        in->rules.acls[in->rules.n_acls++] = acl;
    }
    return sql_done(s, err);
}

/* The statements for all rows of a table, for those of a network, and for one. */
#define LISTENER_QUERIES(select)                                                                                       \
    {                                                                                                                  \
        select " ORDER BY 1, 2", select " AND networks.name = ?4",                                                     \
            select " AND networks.name = ?4 AND listen_address = ?5"                                                   \
    }

static struct sql_stmt *query_listeners(struct sql *sql, bool balancers, int64_t member, const Selector *only)
{
    static const char *const of_forwards[] = LISTENER_QUERIES(SELECT_FORWARDS);
    static const char *const of_balancers[] = LISTENER_QUERIES(SELECT_BALANCERS);
    const char *const *queries = balancers ? of_balancers : of_forwards;
    const int64_t owner = HOST_NETWORKS_PROJECT_ID;
    const int64_t ovn = NETWORK_OVN;
    if (only == NULL) {
        return sql_query(sql, queries[0], "iii", owner, ovn, member);
    }
    if (*only->listen_address == '\0') {
        return sql_query(sql, queries[1], "iiis", owner, ovn, member, only->network);
    }
    return sql_query(sql, queries[2], "iiiss", owner, ovn, member, only->network, only->listen_address);
}

/* To a member, a load balancer is a forward without targets of its own. */
static Covey__V1__NetworkForward *forward_for(const Covey__V1__NetworkLoadBalancer *balancer, struct arena *arena)
{
    Covey__V1__NetworkForward *forward = arena_alloc(arena, sizeof *forward);
    covey__v1__network_forward__init(forward);
    forward->listen_address = balancer->listen_address;
    struct settings config = {0};
    const char *failover = failover_key_value(balancer->config, balancer->n_config);
    if (failover != NULL) {
        settings_set(&config, FAILOVER_KEY, failover, arena);
    }
    forward->config =
        settings_to_map(&config, &covey__v1__network_forward__config_entry__descriptor, &forward->n_config, arena);
    return forward;
}

static int read_listeners(struct sql *sql, struct rule_set *in, bool balancers, const Selector *only, struct error *err)
{
    struct sql_stmt *s = query_listeners(sql, balancers, in->member, only);
    while (sql_next(s)) {
        Covey__Internal__V1__ForwardSpec *spec = arena_alloc(in->arena, sizeof *spec);
        covey__internal__v1__forward_spec__init(spec);
        spec->network = arena_strdup(in->arena, sql_text(s, 0));
        if (balancers) {
            spec->balancer = balancer_read(sql_text(s, 1), sql_text(s, 2), TARGETS_RESOLVED, in->arena, err);
            spec->forward = spec->balancer != NULL ? forward_for(spec->balancer, in->arena) : NULL;
        } else {
            spec->forward = forward_read_as(sql_text(s, 1), sql_text(s, 2), TARGETS_RESOLVED, in->arena, err);
        }
        if (spec->forward == NULL) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
        in->rules.forwards = arena_grow(in->arena, in->rules.forwards, in->rules.n_forwards, sizeof(void *));
        in->rules.forwards[in->rules.n_forwards++] = spec;
    }
    return sql_done(s, err);
}

static int read_forwards(struct sql *sql, struct rule_set *in, const Selector *only, struct error *err)
{
    if (read_listeners(sql, in, false, only, err) != STATUS_OK) {
        return (int)err->code;
    }
    return read_listeners(sql, in, true, only, err);
}

static rules_isolation_reader *isolation_reader;

void rules_register_isolation(rules_isolation_reader *read)
{
    isolation_reader = read;
}

static int read_rules(struct sql *sql, void *ud, struct error *err)
{
    struct rule_set *in = ud;
    const Change *selection = in->selection;
    covey__internal__v1__network_rules__init(&in->rules);
    if (selection == NULL || selection->isolation) {
        if (isolation_reader(sql, in->arena, &in->rules.isolation, err) != STATUS_OK) {
            return (int)err->code;
        }
        in->rules.isolation->recipient = in->rules.isolation->n_projects > 0 ? (uint64_t)in->member : 0;
    }
    int status = STATUS_OK;
    if (selection == NULL) {
        return read_acls(sql, in, NULL, err) == STATUS_OK ? read_forwards(sql, in, NULL, err) : (int)err->code;
    }
    for (size_t i = 0; i < selection->n_acls && status == STATUS_OK; i++) {
        status = read_acls(sql, in, selection->acls[i], err);
    }
    for (size_t i = 0; i < selection->n_forwards && status == STATUS_OK; i++) {
        status = read_forwards(sql, in, selection->forwards[i], err);
    }
    return status;
}

/* ---- sending ---- */

static atomic_uint_fast64_t changes; /* counts the changes that were sent to all members */

static int send_rules(uint64_t member, struct arena *arena, struct error *err)
{
    struct rule_set in = {.arena = arena, .member = (int64_t)member};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_rules, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return agent_set_network_rules(to_agent(member, arena, NETWORK_AGENT_TIMEOUT_MS), &in.rules, NULL, err);
}

static int send_change(uint64_t member, const Change *selection, struct arena *arena, struct error *err)
{
    struct rule_set in = {.arena = arena, .member = (int64_t)member, .selection = selection};
    Change change = *selection;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_rules, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    change.rules = &in.rules;
    return rules_agent_change_network_rules(to_agent(member, arena, NETWORK_AGENT_TIMEOUT_MS), &change, NULL, err);
}

int rules_send_to_member(uint64_t member, struct arena *arena, struct error *err)
{
    enum { TRIES_MAX = 4 };
    for (int i = 0; i < TRIES_MAX; i++) {
        /* Rules that were read before a change may arrive after that change's own, and replace them. */
        const uint64_t before = atomic_load(&changes);
        const int status = send_rules(member, arena, err);
        if (status != STATUS_OK || atomic_load(&changes) == before) {
            return status;
        }
    }
    return error_set(err, STATUS_ABORTED, "The network rules kept changing while they were sent");
}

/* The changes that are sent together. */
struct round {
    struct arena arena;
    Change selection;
    struct rules_recipient {
        uint64_t id;
        char *name;
        struct error err; /* not set if the member was unreachable */
    } * members;
    size_t count;
    size_t callers; /* that have not read the outcome yet */
    bool ended;
    struct error outcome;
};

static int read_members(struct sql *sql, void *ud, struct error *err)
{
    struct round *round = ud;
    round->count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id, name FROM nodes ORDER BY id", "");
    while (sql_next(s)) {
        round->members = arena_grow(&round->arena, round->members, round->count, sizeof *round->members);
        round->members[round->count++] =
            (struct rules_recipient){(uint64_t)sql_int(s, 0), arena_strdup(&round->arena, sql_text(s, 1)), ERROR_INIT};
    }
    return sql_done(s, err);
}

static void send_to_recipient(void *ud, size_t index, struct arena *arena)
{
    const struct round *round = ud;
    struct rules_recipient *to = &round->members[index];
    if (send_change(to->id, &round->selection, arena, &to->err) != STATUS_OK &&
        network_defer_if_unreachable(to->id, &to->err) != STATUS_OK) {
        log_warn("network.rules", "member=%s error=\"%s\"", to->name, to->err.text);
        networks_member_missed(to->id);
    }
}

static int send_round(struct round *round, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_members, round, NULL, err) != STATUS_OK) {
        networks_all_missed(); /* No later change repeats this one. */
        return (int)err->code;
    }
    members_each(round->count, send_to_recipient, round);
    for (size_t i = 0; i < round->count; i++) {
        if (round->members[i].err.code != STATUS_OK) {
            return error_set(err, STATUS_INTERNAL, "The change was stored, but could not be applied on member %s: %s",
                             round->members[i].name, round->members[i].err.text);
        }
    }
    return STATUS_OK;
}

/* Only one round runs at a time, so that older rules never overtake newer ones. Callers that arrive during a round
 * share the next one. */
static struct {
    pthread_mutex_t lock; /* protects the rest, and each round until it is sent */
    pthread_cond_t ended;
    struct round *next;
    bool sending;
} rounds = {.lock = PTHREAD_MUTEX_INITIALIZER, .ended = PTHREAD_COND_INITIALIZER};

/* Takes rounds.lock. The caller adds to the round's selection, and calls await_round(). */
static struct round *join_round(void)
{
    atomic_fetch_add(&changes, 1);
    pthread_mutex_lock(&rounds.lock);
    if (rounds.next == NULL) {
        rounds.next = xcalloc(1, sizeof *rounds.next);
        arena_init(&rounds.next->arena);
        covey__internal__v1__network_rules_change__init(&rounds.next->selection);
    }
    rounds.next->callers++;
    return rounds.next;
}

static int await_round(struct round *round, struct error *err)
{
    while (!round->ended && rounds.sending) {
        pthread_cond_wait(&rounds.ended, &rounds.lock);
    }
    if (!round->ended) {
        rounds.sending = true;
        rounds.next = NULL;
        pthread_mutex_unlock(&rounds.lock);
        if (send_round(round, &round->outcome) == STATUS_OK) {
            round->outcome = (struct error)ERROR_INIT;
        }
        pthread_mutex_lock(&rounds.lock);
        rounds.sending = false;
        round->ended = true;
        pthread_cond_broadcast(&rounds.ended);
    }
    const int status = (int)round->outcome.code;
    *err = round->outcome;
    if (--round->callers == 0) {
        arena_clear(&round->arena);
        free(round);
    }
    pthread_mutex_unlock(&rounds.lock);
    return status;
}

int rules_send_acl(const char *name, const char *new_name, struct error *err)
{
    const char *const names[] = {name, new_name};
    struct round *round = join_round();
    Change *selection = &round->selection;
    for (size_t i = 0; i < countof(names) && names[i] != NULL; i++) {
        selection->acls = arena_grow(&round->arena, selection->acls, selection->n_acls, sizeof(void *));
        selection->acls[selection->n_acls++] = arena_strdup(&round->arena, names[i]);
    }
    return await_round(round, err);
}

static void select_forward(struct round *round, const char *network, const char *address)
{
    Change *selection = &round->selection;
    Selector *selector = arena_alloc(&round->arena, sizeof *selector);
    covey__internal__v1__forward_selector__init(selector);
    selector->network = arena_strdup(&round->arena, network);
    selector->listen_address = arena_strdup(&round->arena, address != NULL ? address : "");
    selection->forwards = arena_grow(&round->arena, selection->forwards, selection->n_forwards, sizeof(void *));
    selection->forwards[selection->n_forwards++] = selector;
}

int rules_send_forwards(const char *network, const char *address, struct error *err)
{
    struct round *round = join_round();
    select_forward(round, network, address);
    return await_round(round, err);
}

int rules_send_isolation(struct error *err)
{
    struct round *round = join_round();
    round->selection.isolation = true;
    return await_round(round, err);
}

/* ---- in the background ---- */

static struct {
    pthread_mutex_t lock; /* protects the rest */
    json_t *forwards;     /* for each listen address, which only one network of the hosts can have, that network */
} pending = {.lock = PTHREAD_MUTEX_INITIALIZER};

static int write_nothing(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return STATUS_OK;
}

/* A member that misses the change is synchronized later, and so are all members by a new leader. */
static int64_t send_pending(void *ud)
{
    const char *address = NULL;
    const json_t *network = NULL;
    pthread_mutex_lock(&pending.lock);
    json_t *forwards = pending.forwards;
    pending.forwards = NULL;
    pthread_mutex_unlock(&pending.lock);
    if (forwards == NULL || !daemon_leads(the_daemon)) {
        json_decref(forwards);
        return BACKGROUND_DONE;
    }
    crash_point("forwards:pending");
    /* Writes are answered in order, so an empty one waits for the commit of the change. */
    if (daemon_write(the_daemon, NULL, write_nothing, NULL, NULL, NULL, NULL, ERROR_IGNORED) == STATUS_OK) {
        struct error err = ERROR_INIT;
        struct round *round = join_round();
        json_object_foreach(forwards, address, network)
        {
            select_forward(round, json_string_value(network), address);
        }
        await_round(round, &err);
    } else {
        networks_all_missed();
    }
    json_decref(forwards);
    return BACKGROUND_DONE;
}

static struct background_task sender = {.name = "forwards", .run = send_pending};

void rules_forward_changed(const char *network, const char *address)
{
    pthread_mutex_lock(&pending.lock);
    if (pending.forwards == NULL) {
        pending.forwards = json_object();
    }
    json_object_set_new(pending.forwards, address, json_string(network));
    pthread_mutex_unlock(&pending.lock);
    background_task_request(&sender);
}

void rules_await_changed(int64_t timeout_ms)
{
    background_tasks_wait(sender.name, timeout_ms, ERROR_IGNORED);
}
