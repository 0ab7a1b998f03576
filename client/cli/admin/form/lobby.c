/* Authenticates joining hosts and waits until all are present; see lobby.h. */
#include "lobby.h"

#include "client/cli/core/questions.h"
#include "covey/internal/v1/formation.rpc.h"
#include "discovery.h"
#include "passphrase.h"
#include "preseed_file.h"
#include <errno.h>
#include <poll.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum {
    CHECK_MS = 50,  /* how often the main thread looks for hosts that arrived or left */
    CLOSE_MS = 2000 /* for the final statuses to reach the other hosts */
};

static struct {
    /* These are set before the server starts, and are constant while it runs. */
    struct rpc_server *server;
    const struct form *form;
    struct identity identity;
    char run_id[FORM_ID_SIZE];
    uint8_t key[PASSPHRASE_KEY_BYTES];

    pthread_mutex_t lock; /* protects the following fields */
    bool admitting;
    unsigned failures;
    struct lobby arrivals; /* authenticated, and not yet seen by the main thread */
} service = {.lock = PTHREAD_MUTEX_INITIALIZER};

static int not_admitting(struct error *err)
{
    return error_set(err, STATUS_OUT_OF_RANGE, "it no longer accepts hosts in this run");
}

/* ---- handlers ---- */

/* The proof is compared under the lock, so that concurrent guesses cannot exceed the limit. */
static int verify_proof(const struct handshake *handshake, const char *proof, const char *peer, struct error *err)
{
    pthread_mutex_lock(&service.lock);
    const bool admitting = service.admitting && service.failures < FORM_FAILURES_MAX;
    const bool valid = admitting && passphrase_verify(service.key, PROVER_JOINER, handshake, proof);
    service.failures += admitting && !valid;
    pthread_mutex_unlock(&service.lock);
    if (!admitting)
        return not_admitting(err);
    if (valid)
        return STATUS_OK;
    fprintf(stderr, "Rejected a host at %s: wrong passphrase, or its connection was intercepted\n", peer);
    return error_set(err, STATUS_PERMISSION_DENIED, "wrong passphrase");
}

static int authenticate(struct session *session, const struct caller *caller, struct error *err)
{
    const Covey__Internal__V1__FormationHello *theirs = SESSION_RECEIVE(session, hello, FORM_ANSWER_MS, err);
    if (!theirs)
        return (int)err->code;
    char nonce[FORM_NONCE_SIZE], mac[PASSPHRASE_PROOF_SIZE];
    random_hex(nonce, FORM_NONCE_SIZE / 2);
    Covey__Internal__V1__FormationHello hello = COVEY__INTERNAL__V1__FORMATION_HELLO__INIT;
    hello.protocol = FORM_PROTOCOL;
    hello.name = (char *)service.form->name;
    hello.nonce = nonce;
    hello.run_id = service.run_id;
    hello.server_fingerprint = (char *)service.form->fingerprint;
    session_send(session, &hello.base); /* before the check, so that both sides see a version mismatch */
    if (session_check_hello(theirs, err))
        return (int)err->code;

    const struct handshake handshake = {theirs->name, theirs->nonce, caller->fingerprint,
                                        hello.name,   nonce,         service.identity.fingerprint};
    const Covey__Internal__V1__FormationProof *given = SESSION_RECEIVE(session, proof, FORM_ANSWER_MS, err);
    if (!given || verify_proof(&handshake, given->mac, caller->address, err))
        return (int)err->code;
    Covey__Internal__V1__FormationProof proof = COVEY__INTERNAL__V1__FORMATION_PROOF__INIT;
    passphrase_prove(service.key, PROVER_FIRST, &handshake, mac);
    proof.mac = mac;
    session_send(session, &proof.base);
    return STATUS_OK;
}

/* Passes the session to the main thread. */
static int announce_arrival(struct session *session, struct error *err)
{
    const FormFacts *facts = SESSION_RECEIVE(session, facts, FORM_ANSWER_MS, err);
    if (!facts || member_name_check(facts->name, err))
        return (int)err->code;
    pthread_mutex_lock(&service.lock);
    const bool admitted = service.admitting && service.arrivals.count < FORM_HOSTS_MAX - 1;
    if (admitted)
        service.arrivals.guests[service.arrivals.count++] = (struct guest){.session = session, .facts = facts};
    pthread_mutex_unlock(&service.lock);
    return admitted ? STATUS_OK : not_admitting(err);
}

static int serve_session(struct rpc_call *call, const FormMessage *request, FormMessage **response, struct error *err,
                         void *ud)
{
    const struct caller *caller = rpc_caller(call);
    if (!*caller->fingerprint)
        return error_set(err, STATUS_UNAUTHENTICATED, "a client certificate is required");
    struct session *session = session_create(call);
    if (authenticate(session, caller, err) || announce_arrival(session, err)) {
        session_release(session);
        return (int)err->code;
    }
    rpc_call_unref(call); /* the session has its own reference */
    return RPC_LATER;
}

int lobby_open(const struct form *form, struct error *err)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_Formation, Session, serve_session)};
    char any[sizeof "[::]:65535"];
    snprintf(any, sizeof any, "[::]:%d", FORM_PORT);
    service.form = form;
    service.admitting = true;
    random_hex(service.run_id, FORM_ID_SIZE / 2);
    if (identity_create(form->name, &service.identity, err) ||
        passphrase_key(form->passphrase, service.run_id, service.identity.fingerprint, service.key, err))
        return (int)err->code;
    rpc_bind("covey.internal.v1.Formation", bindings, countof(bindings), NULL);
    service.server = rpc_server_listen_tls(form->first_address ? form->first_address : any, &service.identity, err);
    return service.server ? STATUS_OK
                          : error_prefix(err, "Cannot wait for other hosts (is the command already running?)");
}

/* ---- the main thread ---- */

/* Every reason is sent as ABORTED, which the other host can tell from a broken connection. */
static void dismiss(struct guest *guest, const struct error *reason)
{
    struct error sent = ERROR_INIT;
    if (reason->code != STATUS_OK)
        error_set(&sent, STATUS_ABORTED, "%s", reason->text);
    rpc_finish(session_call(guest->session), NULL, (int)sent.code, &sent);
    session_release(guest->session);
}

static void admit(const struct form *form, struct lobby *lobby, struct guest *guest)
{
    const FormFacts *facts = guest->facts;
    struct error refusal = ERROR_INIT;
    if (form->preseed && !form_preseed_host(form->preseed, facts->name))
        error_set(&refusal, STATUS_FAILED_PRECONDITION, "its preseed does not list %s", facts->name);
    else if (lobby->count == FORM_HOSTS_MAX - 1)
        error_set(&refusal, STATUS_RESOURCE_EXHAUSTED, "one run takes at most %d hosts; add this one in another run",
                  FORM_HOSTS_MAX);
    if (refusal.code != STATUS_OK) {
        fprintf(stderr, "Refused %s: %s\n", facts->name, refusal.text);
        dismiss(guest, &refusal);
        return;
    }
    lobby->guests[lobby->count++] = *guest;
    cli_say(form->cli, "  %s (%s) is ready\n", facts->name, facts->address);
}

/* Admits the hosts that arrived and drops those that left. Returns the number of failed proofs. */
static unsigned update_guests(const struct form *form, struct lobby *lobby)
{
    struct lobby *arrivals = xmalloc(sizeof *arrivals);
    pthread_mutex_lock(&service.lock);
    arrivals->count = service.arrivals.count;
    memcpy(arrivals->guests, service.arrivals.guests, arrivals->count * sizeof *arrivals->guests);
    service.arrivals.count = 0;
    const unsigned failures = service.failures;
    pthread_mutex_unlock(&service.lock);

    size_t kept = 0;
    for (size_t i = 0; i < lobby->count; i++) {
        struct guest guest = lobby->guests[i];
        if (!session_ended(guest.session)) {
            lobby->guests[kept++] = guest;
            continue;
        }
        cli_say(form->cli, "  %s (%s) has disconnected\n", guest.facts->name, guest.facts->address);
        dismiss(&guest, &(struct error){.code = STATUS_CANCELLED});
    }
    lobby->count = kept;
    for (size_t i = 0; i < arrivals->count; i++)
        admit(form, lobby, &arrivals->guests[i]);
    free(arrivals);
    return failures;
}

/* Lists the preseed's hosts that are neither members nor present. */
static void list_missing(const struct form *form, const json_t *members, const struct lobby *lobby, struct buf *out)
{
    const json_t *host;
    size_t index;
    json_array_foreach(json_object_get(form->preseed, "hosts"), index, host)
    {
        const char *name = json_text(host, "name");
        bool present = index == 0 || json_object_get(members, name);
        for (size_t i = 0; i < lobby->count; i++)
            present |= str_eq(lobby->guests[i].facts->name, name);
        if (!present)
            buf_printf(out, "%s%s", out->len ? ", " : "", name);
    }
}

/* Returns STATUS_OK if the expected hosts are present, and otherwise the error for a wait that ends now. */
static int check_complete(const struct form *form, const json_t *members, const struct lobby *lobby, struct error *err)
{
    const size_t present = (json_object_size(members) ? json_object_size(members) : 1) + lobby->count;
    struct buf missing = {0};
    if (form->preseed)
        list_missing(form, members, lobby, &missing);
    else if (form->expected == 0)
        buf_puts(&missing, "Enter; the passphrase has expired");
    else if (present < form->expected)
        buf_printf(&missing, "%zu of %zu hosts", form->expected - present, form->expected);
    int status = missing.len == 0 ? STATUS_OK
                                  : error_set(err, STATUS_DEADLINE_EXCEEDED, "Timed out after %lld s waiting for %s",
                                              (long long)form->wait_s, missing.data);
    buf_free(&missing);
    return status;
}

/* Names the preseed's missing hosts whenever they differ from `named`, which it updates. */
static void name_missing(const struct form *form, const json_t *members, const struct lobby *lobby, struct buf *named)
{
    struct buf missing = {0};
    list_missing(form, members, lobby, &missing);
    if (missing.len > 0 && !str_eq(missing.data, named->data))
        cli_say(form->cli, "Waiting for the hosts in the preseed: %s.\n", missing.data);
    buf_free(named);
    *named = missing;
}

static int read_enter(struct form *form, struct error *err)
{
    char *line;
    if (cli_ask(form->cli, "", "", &line, err))
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Standard input has ended; to run without a terminal, use --expect and --yes, or --preseed");
    free(line);
    return STATUS_OK;
}

static int wait_for_hosts(struct form *form, const json_t *members, struct lobby *lobby, const int *discovery,
                          struct buf *named, struct error *err)
{
    const int64_t end = time_mono_ms() + form->wait_s * 1000;
    struct pollfd inputs[] = {
        {.fd = discovery[0], .events = POLLIN},
        {.fd = discovery[1], .events = POLLIN},
        {.fd = form->expected == 0 ? fileno(form->cli->in) : -1, .events = POLLIN},
    };
    const struct pollfd *keyboard = &inputs[DISCOVERY_FAMILIES];
    for (;;) {
        if (update_guests(form, lobby) >= FORM_FAILURES_MAX)
            return error_set(err, STATUS_PERMISSION_DENIED, "Stopped after %d wrong passphrases", FORM_FAILURES_MAX);
        if (keyboard->revents)
            return read_enter(form, err);
        name_missing(form, members, lobby, named);
        int status = check_complete(form, members, lobby, err);
        if (status == STATUS_OK || time_mono_ms() >= end)
            return status;
        if (poll(inputs, countof(inputs), CHECK_MS) < 0 && errno != EINTR)
            return error_errno(err, errno, "Cannot wait for other hosts");
        for (size_t i = 0; i < DISCOVERY_FAMILIES; i++) {
            if (inputs[i].revents)
                discovery_answer(inputs[i].fd, service.run_id, form->name);
        }
    }
}

static void stop_admitting(void)
{
    struct error late = ERROR_INIT;
    not_admitting(&late);
    pthread_mutex_lock(&service.lock);
    service.admitting = false;
    pthread_mutex_unlock(&service.lock);
    while (service.arrivals.count > 0) /* handlers no longer change the list */
        dismiss(&service.arrivals.guests[--service.arrivals.count], &late);
}

int lobby_gather(struct form *form, const json_t *members, struct lobby *lobby, struct error *err)
{
    int discovery[DISCOVERY_FAMILIES] = {-1, -1};
    if (!form->first_address && !discovery_listen(discovery))
        fputs("Discovery is not available on this host; the other hosts need --address.\n", stderr);
    struct buf named = {0};
    int status = wait_for_hosts(form, members, lobby, discovery, &named, err);
    buf_free(&named);
    discovery_close(discovery);
    stop_admitting();
    return status;
}

void lobby_close(struct lobby *lobby, const struct error *outcome)
{
    stop_admitting();
    for (size_t i = 0; i < lobby->count; i++)
        dismiss(&lobby->guests[i], outcome->code != STATUS_OK ? outcome : &lobby->guests[i].result);
    lobby->count = 0;
    rpc_server_destroy(service.server, CLOSE_MS);
    service.server = NULL;
    identity_free(&service.identity);
}
