/* Stores ACLs and forwards as JSON, and sends them to the members. Runs on the leader. */
#include "rules.h"
#include "catch_up.h"
#include "server/cluster/members.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

int rules_known(struct sql *sql, bool *known, struct error *err)
{
    enum { STEP = 14 }; /* storage/schema/014_network_rules.sql */
    return db_schema_has(sql, STEP, known, err);
}

int rules_need(struct sql *sql, struct error *err)
{
    bool known = false;
    int status = rules_known(sql, &known, err);
    return status != STATUS_OK || known
               ? status
               : error_set(err, STATUS_UNAVAILABLE,
                           "Network ACLs and forwards require all cluster members to be upgraded first");
}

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

ProtobufCMessage *rules_read_content(const ProtobufCMessageDescriptor *descriptor, const char *content,
                                     struct arena *arena, struct error *err)
{
    json_t *json = json_loads(content, 0, NULL);
    ProtobufCMessage *message = json != NULL ? codec_from_json(descriptor, json, arena, err) : NULL;
    json_decref(json);
    if (message == NULL && err->code == STATUS_OK) {
        error_set(err, STATUS_DATA_LOSS, "A stored network ACL or forward is not valid JSON");
    }
    return message;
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

Covey__V1__NetworkForward *forward_read(const char *address, const char *content, struct arena *arena,
                                        struct error *err)
{
    Covey__V1__NetworkForward *forward =
        (Covey__V1__NetworkForward *)rules_read_content(&covey__v1__network_forward__descriptor, content, arena, err);
    if (forward != NULL) {
        forward->listen_address = arena_strdup(arena, address);
    }
    return forward;
}

/* ---- members ---- */

struct rule_set {
    struct arena *arena;
    int64_t member;
    Covey__Internal__V1__NetworkRules rules;
    struct rules_recipient { /* only for rules_send_to_all */
        uint64_t id;
        char *name;
        struct error err; /* not set if the member was unreachable */
    } * members;
    size_t count;
    bool known;
};

static int read_acls(struct sql *sql, struct rule_set *in, struct error *err)
{
    int64_t owner = 0;
    if (network_owner(sql, HOST_NETWORKS_PROJECT, &owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s =
        sql_query(sql, "SELECT name, content FROM networks_acls WHERE project_id = ?1 ORDER BY name", "i", owner);
    while (err->code == STATUS_OK && sql_next(s)) {
        Covey__V1__NetworkAcl *acl = acl_read(sql_text(s, 0), sql_text(s, 1), in->arena, err);
        if (acl != NULL) {
            in->rules.acls = arena_grow(in->arena, in->rules.acls, in->rules.n_acls, sizeof(void *));
            in->rules.acls[in->rules.n_acls++] = acl;
        }
    }
    sql_done(s, err->code == STATUS_OK ? err : ERROR_IGNORED);
    return (int)err->code;
}

static int read_forwards(struct sql *sql, struct rule_set *in, struct error *err)
{
    struct sql_stmt *s = sql_query(
        sql,
        "SELECT networks.name, listen_address, content FROM networks_forwards JOIN networks ON networks.id = network_id"
        " WHERE type <> ?2 AND (node_id IS NULL OR node_id = ?1) ORDER BY 1, 2",
        "ii", in->member, (int64_t)NETWORK_OVN);
    while (err->code == STATUS_OK && sql_next(s)) {
        Covey__Internal__V1__ForwardSpec *spec = arena_alloc(in->arena, sizeof *spec);
        covey__internal__v1__forward_spec__init(spec);
        spec->network = arena_strdup(in->arena, sql_text(s, 0));
        spec->forward = forward_read(sql_text(s, 1), sql_text(s, 2), in->arena, err);
        in->rules.forwards = arena_grow(in->arena, in->rules.forwards, in->rules.n_forwards, sizeof(void *));
        in->rules.forwards[in->rules.n_forwards++] = spec;
    }
    sql_done(s, err->code == STATUS_OK ? err : ERROR_IGNORED);
    return (int)err->code;
}

static int read_rules(struct sql *sql, void *ud, struct error *err)
{
    struct rule_set *in = ud;
    *err = (struct error)ERROR_INIT;
    covey__internal__v1__network_rules__init(&in->rules);
    if (rules_known(sql, &in->known, err) != STATUS_OK || !in->known) {
        return (int)err->code;
    }
    return read_acls(sql, in, err) == STATUS_OK ? read_forwards(sql, in, err) : (int)err->code;
}

static atomic_uint_fast64_t changes; /* counts the calls of rules_send_to_all() */

static int send_rules(uint64_t member, struct arena *arena, struct error *err)
{
    struct rule_set in = {.arena = arena, .member = (int64_t)member};
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_rules, &in, NULL, err);
    if (status != STATUS_OK || !in.known) {
        return status;
    }
    return network_call_agent(member, "SetNetworkRules", &in.rules.base, arena, err);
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

static int read_members(struct sql *sql, void *ud, struct error *err)
{
    struct rule_set *in = ud;
    in->count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id, name FROM nodes ORDER BY id", "");
    while (sql_next(s)) {
        in->members = arena_grow(in->arena, in->members, in->count, sizeof *in->members);
        in->members[in->count++] =
            (struct rules_recipient){(uint64_t)sql_int(s, 0), arena_strdup(in->arena, sql_text(s, 1)), ERROR_INIT};
    }
    return sql_done(s, err);
}

static void send_to_recipient(void *ud, size_t index, struct arena *arena)
{
    struct rules_recipient *to = &((const struct rule_set *)ud)->members[index];
    if (send_rules(to->id, arena, &to->err) != STATUS_OK &&
        network_defer_if_unreachable(to->id, &to->err) != STATUS_OK) {
        log_warn("network.rules", "member=%s error=\"%s\"", to->name, to->err.text);
        networks_member_missed(to->id);
    }
}

static void send_round(struct error *err)
{
    struct arena arena;
    *err = (struct error)ERROR_INIT;
    arena_init(&arena);
    struct rule_set in = {.arena = &arena};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_members, &in, NULL, err) == STATUS_OK) {
        members_each(in.count, send_to_recipient, &in);
    }
    for (size_t i = 0; i < in.count && err->code == STATUS_OK; i++) {
        if (in.members[i].err.code != STATUS_OK) {
            error_set(err, STATUS_INTERNAL, "The change was stored, but could not be applied on member %s: %s",
                      in.members[i].name, in.members[i].err.text);
        }
    }
    arena_clear(&arena);
}

/* Only one round runs at a time, so that older rules never overtake newer ones. Callers that arrive during a round
 * share the next one. */
int rules_send_to_all(struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the rest */
    static pthread_cond_t ended = PTHREAD_COND_INITIALIZER;
    static uint64_t requested, completed; /* sequence numbers of the callers */
    static bool sending;
    static struct error outcome; /* of the last round */
    atomic_fetch_add(&changes, 1);
    pthread_mutex_lock(&lock);
    const uint64_t own = ++requested;
    while (completed < own) {
        if (sending) {
            pthread_cond_wait(&ended, &lock);
            continue;
        }
        const uint64_t until = requested;
        struct error now = ERROR_INIT;
        sending = true;
        pthread_mutex_unlock(&lock);
        send_round(&now);
        pthread_mutex_lock(&lock);
        outcome = now;
        sending = false;
        completed = until;
        pthread_cond_broadcast(&ended);
    }
    *err = outcome;
    pthread_mutex_unlock(&lock);
    return (int)err->code;
}
