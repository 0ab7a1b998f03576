/* A joining host's run: find the first host, authenticate it, answer its checks, and join with the token that it sends.
 * Before the first host's proof, this host reveals only its name, and prints nothing that the peer wrote. Main
 * thread. */
#include "form.h"

#include "client/cli/admin/preseed.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/signals.h"
#include "discovery.h"
#include "disks.h"
#include "firewall.h"
#include "inspect.h"
#include "passphrase.h"
#include "probe.h"
#include "session.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    RETRY_MS_MIN = 125,
    RETRY_MS_MAX = 1000,
    TYPING_TRIES_MAX = 3,
    MEMBER_QUERIES = 3 /* by a member, for which no first host need be waiting */
};

struct joiner {
    struct form *form;
    struct identity identity;
    bool is_member; /* it only asks which cluster the first host is in */
    /* These belong to the current attempt. */
    struct rpc_channel *channel;
    struct session *session;
    union ip_address first_ip;
    const char *first_name;
};

/* The fingerprint of the first certificate that the current channel saw. gRPC's threads may use it after the channel
 * has been released, so it is static. */
static struct {
    pthread_mutex_t lock;
    char fingerprint[FINGERPRINT_SIZE];
} pin = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* ---- connecting ---- */

/* Accepts any certificate at first and only that one afterwards, so that the proofs cover the session's connection. */
static bool accept_certificate(void *ud, const char *fingerprint)
{
    pthread_mutex_lock(&pin.lock);
    if (!*pin.fingerprint)
        snprintf(pin.fingerprint, sizeof pin.fingerprint, "%s", fingerprint);
    const bool accepted = str_eq(pin.fingerprint, fingerprint);
    pthread_mutex_unlock(&pin.lock);
    return accepted;
}

static void disconnect(struct joiner *joiner)
{
    if (joiner->session) {
        rpc_cancel(session_call(joiner->session));
        session_release(joiner->session);
    }
    rpc_channel_unref(joiner->channel);
    joiner->session = NULL;
    joiner->channel = NULL;
    pthread_mutex_lock(&pin.lock);
    pin.fingerprint[0] = '\0';
    pthread_mutex_unlock(&pin.lock);
}

/* Returns the status with which the peer ended the stream, or STATUS_OK if the stream is still open. */
static int final_status(struct joiner *joiner, struct error *err)
{
    if (!session_ended(joiner->session))
        return STATUS_OK;
    return rpc_status(session_call(joiner->session), err);
}

static int exchange_proofs(struct joiner *joiner, const struct handshake *handshake, const char *run_id,
                           struct error *err)
{
    uint8_t key[PASSPHRASE_KEY_BYTES];
    char mac[PASSPHRASE_PROOF_SIZE];
    if (passphrase_key(joiner->form->passphrase, run_id, handshake->first_fingerprint, key, err))
        return (int)err->code;
    Covey__Internal__V1__FormationProof proof = COVEY__INTERNAL__V1__FORMATION_PROOF__INIT;
    passphrase_prove(key, PROVER_JOINER, handshake, mac);
    proof.mac = mac;
    session_send(joiner->session, &proof.base);
    const Covey__Internal__V1__FormationProof *theirs = SESSION_RECEIVE(joiner->session, proof, FORM_ANSWER_MS, err);
    if (theirs && passphrase_verify(key, PROVER_FIRST, handshake, theirs->mac))
        return STATUS_OK;
    if (theirs)
        return error_set(err, STATUS_PERMISSION_DENIED, "it does not know the passphrase, and may be an impostor");
    switch (final_status(joiner, ERROR_IGNORED)) {
    case STATUS_PERMISSION_DENIED:
        return error_set(err, STATUS_PERMISSION_DENIED,
                         "it rejected the passphrase. Either the passphrase is wrong, or another host is intercepting "
                         "the connection");
    case STATUS_OUT_OF_RANGE:
        return error_set(err, STATUS_OUT_OF_RANGE, "it no longer accepts hosts in this run");
    default:
        return (int)err->code;
    }
}

static int open_session(struct joiner *joiner, const char *address, struct error *err)
{
    const struct rpc_options options = {.timeout_ms = -1};
    char nonce[FORM_NONCE_SIZE], fingerprint[FINGERPRINT_SIZE];
    joiner->channel = rpc_channel_peer(address, "the first host", accept_certificate, NULL, &joiner->identity);
    struct rpc_call *call = rpc_open(joiner->channel, "covey.internal.v1.Formation", "Session", NULL, &options, err);
    if (!call)
        return (int)err->code;
    joiner->session = session_create(call);
    rpc_call_unref(call);

    random_hex(nonce, FORM_NONCE_SIZE / 2);
    Covey__Internal__V1__FormationHello hello = COVEY__INTERNAL__V1__FORMATION_HELLO__INIT;
    hello.protocol = FORM_PROTOCOL;
    hello.name = (char *)joiner->form->name;
    hello.nonce = nonce;
    session_send(joiner->session, &hello.base);
    const Covey__Internal__V1__FormationHello *theirs = SESSION_RECEIVE(joiner->session, hello, FORM_ANSWER_MS, err);
    if (!theirs)
        return error_set(err, STATUS_UNAVAILABLE, "\"covey cluster form\" does not answer there");
    if (session_check_hello(theirs, err))
        return (int)err->code;
    joiner->first_name = theirs->name;
    if (joiner->is_member)
        return str_eq(theirs->server_fingerprint, joiner->form->fingerprint)
                   ? STATUS_OK
                   : error_set(err, STATUS_ALREADY_EXISTS, "it is not in this host's cluster");
    pthread_mutex_lock(&pin.lock);
    memcpy(fingerprint, pin.fingerprint, sizeof fingerprint);
    pthread_mutex_unlock(&pin.lock);
    const struct handshake handshake = {hello.name,   nonce,         joiner->identity.fingerprint,
                                        theirs->name, theirs->nonce, fingerprint};
    return exchange_proofs(joiner, &handshake, theirs->run_id, err);
}

static int try_address(struct joiner *joiner, const union ip_address *ip, struct error *err)
{
    const char *address = ip_text(ip, ip_port(ip), &joiner->form->arena);
    joiner->first_ip = *ip;
    if (open_session(joiner, address, err) == STATUS_OK)
        return STATUS_OK;
    disconnect(joiner);
    return error_prefix(err, "Cannot join the host at %s", address);
}

/* Tries the given address, or every host that answers one query. NOT_FOUND: none answered. */
static int try_candidates(struct joiner *joiner, int64_t wait_ms, struct error *err)
{
    const struct form *form = joiner->form;
    struct discovery_answer answers[DISCOVERY_ANSWERS_MAX];
    if (form->first_address) {
        ip_parse(form->first_address, FORM_PORT, &answers[0].address);
        return try_address(joiner, &answers[0].address, err);
    }
    const size_t count = discovery_query(wait_ms, answers);
    error_set(err, STATUS_NOT_FOUND,
              "No first host answered on the local network. Start \"covey cluster form\" there, or give its address");
    for (size_t i = 0; i < count; i++) {
        struct error why = ERROR_INIT;
        if (form->first_name && !str_eq(form->first_name, answers[i].name))
            continue;
        if (try_address(joiner, &answers[i].address, &why) == STATUS_OK)
            return STATUS_OK;
        if (err->code != STATUS_UNAVAILABLE) /* an unreachable host may be the right one, so it takes precedence */
            *err = why;
    }
    return (int)err->code;
}

/* The hosts may be started in any order, so this waits for a first host that is not running yet. */
static int connect_to_first_host(struct joiner *joiner, struct error *err)
{
    struct form *form = joiner->form;
    const int64_t end = time_mono_ms() + form->wait_s * 1000;
    bool explained = false;
    cli_say(form->cli, "Looking for the first host%s%s.\n", form->first_address ? " at " : " on the local network",
            form->first_address ? form->first_address : "");
    for (int64_t pause_ms = RETRY_MS_MIN;; pause_ms = pause_ms < RETRY_MS_MAX ? 2 * pause_ms : pause_ms) {
        int status = try_candidates(joiner, pause_ms, err);
        if ((status != STATUS_NOT_FOUND && status != STATUS_UNAVAILABLE) || time_mono_ms() >= end)
            return status;
        if (pause_ms == RETRY_MS_MAX && !explained) {
            cli_say(form->cli, "%s. Still trying.\n", err->text);
            if (!form->first_address)
                form_firewall_warn_of_session(form);
            explained = true;
        }
        if (status == STATUS_UNAVAILABLE)
            usleep((useconds_t)pause_ms * 1000);
    }
}

/* ---- the authenticated session ---- */

/* Explains why an expected message did not arrive. */
static int explain_end(struct joiner *joiner, struct error *err)
{
    struct error reason = ERROR_INIT;
    const int status = final_status(joiner, &reason);
    if (status == STATUS_ABORTED || status == STATUS_OUT_OF_RANGE)
        return error_set(err, status, "%s stopped the set-up: %s", joiner->first_name, reason.text);
    return error_set(err, STATUS_UNAVAILABLE, "Lost contact with %s, and this host is unchanged. " FORM_RUN_AGAIN,
                     joiner->first_name);
}

/* A failure of this host's daemon becomes one of its problems, so that the first host can report it. */
static FormFacts *inspect_self(struct joiner *joiner)
{
    struct form *form = joiner->form;
    struct error why = ERROR_INIT;
    FormFacts *facts;
    if (inspect_host(form, true, &facts, &why)) {
        facts = arena_alloc(&form->arena, sizeof *facts);
        covey__internal__v1__formation_facts__init(facts);
        facts->name = (char *)form->name;
        facts->address = (char *)form->member_address;
        facts->problems = arena_alloc(&form->arena, sizeof *facts->problems);
        facts->problems[facts->n_problems++] = why.code == STATUS_DEADLINE_EXCEEDED
                                                   ? "its daemon does not answer; see \"journalctl -u covey\" there"
                                                   : arena_printf(&form->arena, "its daemon failed: %s", why.text);
    }
    facts->first_address = ip_text(&joiner->first_ip, 0, &form->arena);
    return facts;
}

static void send_result(struct joiner *joiner, int status, struct error *err)
{
    Covey__Internal__V1__FormationResult result = COVEY__INTERNAL__V1__FORMATION_RESULT__INIT;
    if (status)
        result.error = err->text;
    session_send(joiner->session, &result.base);
}

/* The probe runs first, because the other hosts run theirs at the same time. */
static void answer_probe(struct joiner *joiner, const FormProbe *request)
{
    Covey__Internal__V1__FormationResult result = COVEY__INTERNAL__V1__FORMATION_RESULT__INIT;
    struct form *form = joiner->form;
    struct error why = ERROR_INIT;
    const char *esp_fault;
    const bool failed = probe_joining_host(form, request, &esp_fault, &why) != STATUS_OK;
    const struct firewall_report report = form_firewall_inspect_joining_host(form, request);
    result.error =
        arena_printf(&form->arena, "%s%s%s", failed ? why.text : "", failed && *report.ports ? ". " : "", report.ports);
    result.warning = (char *)report.bridge;
    result.esp_fault = (char *)esp_fault;
    form_firewall_warn(form->name, report.bridge);
    session_send(joiner->session, &result.base);
}

static int answer_checks(struct joiner *joiner, struct error *err)
{
    const Covey__Internal__V1__FormationCheck *check = SESSION_RECEIVE(joiner->session, check, FORM_DECISION_MS, err);
    if (!check)
        return explain_end(joiner, err);
    crash_point("form:asked");
    joiner->form->pool = arena_strdup(&joiner->form->arena, check->pool);
    joiner->form->find_spare = check->find_spare;
    session_send(joiner->session, &inspect_self(joiner)->base);
    const FormProbe *request = SESSION_RECEIVE(joiner->session, probe, (int64_t)2 * FORM_ANSWER_MS, err);
    if (!request)
        return explain_end(joiner, err);
    answer_probe(joiner, request);
    return STATUS_OK;
}

static json_t *member_config(const struct form *form, const FormFacts *facts, const char *pool)
{
    json_t *list = json_array(), *config = own_pool_config(form, facts), *value;
    const char *key;
    json_object_foreach(config, key, value)
    {
        json_array_append_new(
            list, json_pack("{s:s,s:s,s:s,s:O}", "entity", "storage-pool", "name", pool, "key", key, "value", value));
    }
    json_decref(config);
    return list;
}

static int join_cluster(struct joiner *joiner, const Covey__Internal__V1__FormationOrder *order, struct error *err)
{
    struct form *form = joiner->form;
    const FormFacts *facts = inspect_self(joiner); /* an instance may have been created since the checks */
    if (facts->n_problems > 0)
        return error_set(err, STATUS_FAILED_PRECONDITION, "This host cannot join: %s", facts->problems[0]);
    const bool new_pool = !facts_pool_driver(facts, form->pool);
    if (new_pool && *facts->disk_content && !form->wipe)
        return error_set(err, STATUS_FAILED_PRECONDITION, "This host cannot join: %s now contains data (%s)",
                         facts->disk, facts->disk_content);
    if (new_pool && disk_wipe_if_asked(form, err))
        return (int)err->code;
    json_t *keys = new_pool ? member_config(form, facts, form->pool) : json_array();
    for (size_t i = 0; i < order->n_parents; i++)
        json_array_append_new(keys, json_pack("{s:s,s:s,s:s,s:s}", "entity", "network", "name", order->parents[i]->key,
                                              "key", "parent", "value", order->parents[i]->value));
    json_t *preseed = json_pack("{s:{s:b,s:s,s:s,s:o}}", "cluster", "enabled", 1, "server_address",
                                form->member_address, "cluster_token", order->token, "member_config", keys);
    int status = preseed_apply(form->cli, form->daemon, preseed, err);
    json_decref(preseed);
    return status;
}

static int take_part(struct joiner *joiner, struct error *err)
{
    struct form *form = joiner->form;
    union ip_address source;
    crash_point("form:authenticated");
    if (inspect_choose_address(form, own_address_towards(&joiner->first_ip, &source) ? &source : NULL, err))
        return (int)err->code;
    session_send(joiner->session, &inspect_self(joiner)->base);
    cli_say(form->cli, "Connected to %s. Waiting for it to continue.\n", joiner->first_name);
    if (answer_checks(joiner, err))
        return (int)err->code;
    const Covey__Internal__V1__FormationOrder *order = SESSION_RECEIVE(joiner->session, order, FORM_DECISION_MS, err);
    if (!order)
        return explain_end(joiner, err);
    crash_point("form:ordered");
    signals_set_farewell("Interrupted; this host's daemon may still complete the join. " FORM_RUN_AGAIN);
    cli_say(form->cli, "Joining the cluster.\n");
    int status = join_cluster(joiner, order, err);
    crash_point("form:joined");
    send_result(joiner, status, err);
    /* The first host ends the stream when it has all results. This host's outcome no longer depends on that. */
    (void)SESSION_RECEIVE(joiner->session, result, FORM_JOIN_MS, ERROR_IGNORED);
    if (status == STATUS_OK)
        cli_say(form->cli, "%s has joined the cluster.\n", form->name);
    return status;
}

/* ---- the run ---- */

/* Whether the members include another host that fits what the settings say about the first host. */
static bool may_include_first_host(const struct form *form, json_t *members)
{
    const char *name;
    json_t *address;
    union ip_address first, member;
    const bool by_address = form->first_address && ip_parse(form->first_address, 0, &first);
    json_object_foreach(members, name, address)
    {
        if (!str_eq(name, form->name) && (!form->first_name || str_eq(name, form->first_name)) &&
            (!by_address || (ip_parse(json_string_value(address), 0, &member) && ip_equal(&member, &first))))
            return true;
    }
    return false;
}

/* Repeating the command on a host that has joined succeeds, unless the first host is in another cluster. A first host
 * that has nothing left to do exits at once, so this does not wait for one. */
static int check_membership(struct joiner *joiner, json_t *members, struct error *err)
{
    const struct form *form = joiner->form;
    int status = STATUS_NOT_FOUND;
    joiner->is_member = true;
    if (json_array_size(form->ceph_disks) > 0)
        cli_say(form->cli, "A member's disks for Ceph are added by the first host of an interrupted run, or by "
                           "\"covey ceph add\".\n");
    for (int query = 0; query < MEMBER_QUERIES && status == STATUS_NOT_FOUND; query++)
        status = try_candidates(joiner, RETRY_MS_MAX, ERROR_IGNORED);
    if (status == STATUS_OK) {
        cli_say(form->cli, "%s is already in the first host's cluster; there is nothing to do.\n", form->name);
        return STATUS_OK;
    }
    if (status != STATUS_ALREADY_EXISTS && may_include_first_host(form, members)) {
        cli_say(form->cli, "%s is already in a cluster of %zu, and no first host is waiting; there is nothing to do.\n",
                form->name, json_object_size(members));
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "This host is already the member %s of another cluster, and must leave that cluster first",
                     form->name);
}

static int ask_passphrase(struct form *form, struct error *err)
{
    char *typed;
    if (cli_ask_password(form->cli, cli_stdin_is_terminal(form->cli) ? "Passphrase: " : "", &typed, err))
        return error_set(err, STATUS_INVALID_ARGUMENT, "No passphrase on standard input; see --passphrase-file");
    form->passphrase = passphrase_normalize(typed, &form->arena, err);
    free(typed);
    return form->passphrase ? STATUS_OK : (int)err->code;
}

/* A user at a terminal may correct the passphrase. */
static int authenticate(struct joiner *joiner, struct error *err)
{
    struct form *form = joiner->form;
    if (form->passphrase)
        return connect_to_first_host(joiner, err);
    for (int tries = 1;; tries++) {
        int status = ask_passphrase(form, err);
        if (status == STATUS_OK)
            status = connect_to_first_host(joiner, err);
        const bool mistyped = !form->passphrase || status == STATUS_PERMISSION_DENIED;
        if (!mistyped || tries == TYPING_TRIES_MAX || !cli_stdin_is_terminal(form->cli) || feof(form->cli->in))
            return status;
        fprintf(stderr, "%s. Try again.\n", err->text);
    }
}

static int join_first_host(struct joiner *joiner, struct error *err)
{
    signals_set_farewell("Interrupted; nothing was changed on this host.");
    if (authenticate(joiner, err))
        return (int)err->code;
    *err = (struct error)ERROR_INIT; /* it may hold the reason why an earlier attempt failed */
    return take_part(joiner, err);
}

int form_run_joining_host(struct form *form, struct error *err)
{
    struct joiner joiner = {.form = form};
    json_t *members = inspect_members(form, err);
    if (!members || identity_create(form->name, &joiner.identity, err)) {
        json_decref(members);
        return (int)err->code;
    }
    const int status =
        json_object_size(members) > 0 ? check_membership(&joiner, members, err) : join_first_host(&joiner, err);
    disconnect(&joiner);
    identity_free(&joiner.identity);
    json_decref(members);
    return status;
}
