/* The certificate that every member presents (spec/cluster.md 1.4, 3.7): its change, and how a member that was away comes to it.
 *
 * A change has two halves. First every member checks the new pair and writes it beside the one in use; if any cannot, all forget it again and nothing has
 * changed. Then one row of the database is changed: from there on the new pair is the cluster's, whoever dies. The view names it, and each member puts it in
 * use before it says that it acts by that view; who has not staged it asks the leader. A member that missed the view meets peers with a certificate that it
 * does not know: they prove by their server keys, which it does know, that it is the cluster's, with a generation, so that it never takes an older one. */
#include "cluster.h"
#include "covey/internal/v1/membership.rpc.h"
#include "covey/v1/cluster.rpc.h"

#include "server/core/base/change.h"
#include "server/core/base/state.h"

#include "server/core/base/identity.h"
#include "server/core/events/events.h"
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    STAGE_MS = 10000,       /* one member's answer to the first half */
    FETCH_MS = 2000,        /* one question of a member that lacks the pair; it reports its liveness on the same thread */
    SEEK_PAUSE_MS = 1000,
    NONCE_BYTES = 32,
    MEMBERS_MAX = 1024,
};

static const char service[] = "covey.internal.v1.Membership";

/* ---- the change ---- */

struct change {
    struct arena *arena;
    char *cert, *key;
    /* from the database */
    char *present;
    uint64_t ids[MEMBERS_MAX];
    char *names[MEMBERS_MAX], *addresses[MEMBERS_MAX];
    size_t count;
};

static int read_change(struct sql *sql, void *ud, struct error *err)
{
    struct change *change = ud;
    char *present = NULL;
    int status = sql_get_text(sql, &present, err, "SELECT certificate FROM cluster WHERE id = 1", "");
    if (status != STATUS_OK) {
        return status;
    }
    change->present = arena_strdup(change->arena, present);
    change->count = 0;
    free(present);
    struct sql_stmt *s = sql_query(sql, "SELECT id, name, address, state FROM nodes ORDER BY id", "");
    while (status == STATUS_OK && sql_next(s)) {
        if (sql_int(s, 3) == 1) { /* it was given the former pair and reaches the cluster by that */
            status = error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION, "The server %s is joining the cluster, try again later", sql_text(s, 1));
        } else if (change->count == MEMBERS_MAX) {
            status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "more than %d members", MEMBERS_MAX);
        } else {
            change->ids[change->count] = (uint64_t)sql_int(s, 0);
            change->names[change->count] = arena_strdup(change->arena, sql_text(s, 1));
            change->addresses[change->count++] = arena_strdup(change->arena, sql_text(s, 2));
        }
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

int certificate_generation(struct sql *sql, int64_t *out, struct error *err)
{
    *out = 0;
    return sql_get_int(sql, out, err, "SELECT certificate_generation FROM cluster WHERE id = 1", "");
}

static int commit_change(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct change *change = ud;
    int64_t pending = 0;
    int status = sql_get_int(sql, &pending, err, "SELECT count(*) FROM nodes WHERE state = 1", "");
    if (status == STATUS_OK && pending > 0) {
        status = error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION, "A server is joining the cluster, try again later");
    }
    return status != STATUS_OK ? status
                               : sql_exec(sql, err, "UPDATE cluster SET certificate = ?1, key = ?2, certificate_generation = certificate_generation + 1 WHERE id = 1",
                                     "ss", change->cert, change->key);
}

static void changed(struct rpc_call *call, const void *work, const struct buf *result)
{
    events_lifecycle("cluster-certificate-updated", "/1.0/cluster/certificate", "default", rpc_caller(call), NULL, NULL);
}

static int stage_on(uint64_t member, const char *cert, const char *key, struct arena *arena, struct error *err)
{
    Covey__Internal__V1__StageCertificateRequest request = COVEY__INTERNAL__V1__STAGE_CERTIFICATE_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    request.certificate = (char *)cert;
    request.key = (char *)key;
    struct rpc_channel *channel = member_channel(the_daemon, member, err);
    if (channel == NULL) {
        return (int)err->code;
    }
    struct rpc_options options = {.timeout_ms = STAGE_MS};
    int status = rpc_unary(channel, service, "StageCertificate", &request.base, &response, arena, &options, err);
    rpc_channel_unref(channel);
    return status;
}

static void forget_staged(const struct change *change, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct error err = ERROR_INIT;
        if (stage_on(change->ids[i], "", "", change->arena, &err) != STATUS_OK) { /* it forgets by itself after a while */
            log_warn("certificate.forget", "member=%s error=\"%s\"", change->names[i], err.text);
        }
    }
}

static int stage_everywhere(const struct change *change, struct error *err)
{
    for (size_t i = 0; i < change->count; i++) {
        if (!member_online(the_daemon, change->ids[i])) {
            return member_refuse_down(change->names[i], change->addresses[i], err);
        }
    }
    for (size_t i = 0; i < change->count; i++) {
        int status = stage_on(change->ids[i], change->cert, change->key, change->arena, err);
        if (status != STATUS_OK) {
            forget_staged(change, i + 1);
            if (status == STATUS_UNAVAILABLE || status == STATUS_DEADLINE_EXCEEDED || status == STATUS_UNKNOWN) {
                return member_refuse_down(change->names[i], change->addresses[i], err);
            }
            return error_prefix(err, "Cluster member %s cannot install the certificate", change->names[i]);
        }
    }
    return STATUS_OK;
}

static int check_pair(struct change *change, char fingerprint[FINGERPRINT_SIZE], struct error *err)
{
    struct identity pair = {0};
    int status = identity_from_pem(change->cert, change->key, &pair, err);
    status = status == STATUS_OK ? cert_check_dates(change->cert, err) : status;
    status = status == STATUS_OK ? cert_check_strength(change->cert, err) : status;
    memcpy(fingerprint, pair.fingerprint, FINGERPRINT_SIZE);
    identity_free(&pair);
    return status == STATUS_OK ? STATUS_OK : error_invalid(err, "cluster_certificate", "%s", err->text);
}

static char *tidy(struct arena *arena, const char *pem)
{
    char *text = pem_tidy(pem != NULL ? pem : ""), *out = arena_strdup(arena, text);
    free(text);
    return out;
}

int certificate_update(struct rpc_call *call, const Covey__V1__UpdateClusterCertificateRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    static pthread_mutex_t changing = PTHREAD_MUTEX_INITIALIZER; /* one change at a time; each is bounded by its members' answers */
    struct arena *arena = rpc_arena(call);
    char fingerprint[FINGERPRINT_SIZE], present[FINGERPRINT_SIZE];
    if (!daemon_clustered(the_daemon)) {
        return error_because(err, CAUSE_NOT_CLUSTERED, STATUS_INVALID_ARGUMENT, "This server is not clustered");
    }
    struct change *change = arena_alloc(arena, sizeof *change);
    *change = (struct change){.arena = arena, .cert = tidy(arena, request->cluster_certificate), .key = tidy(arena, request->cluster_certificate_key)};
    if (check_pair(change, fingerprint, err) != STATUS_OK) {
        return err->code;
    }
    pthread_mutex_lock(&changing);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_change, change, NULL, err);
    status = status == STATUS_OK ? cert_fingerprint(change->present, present, err) : status;
    bool same = status == STATUS_OK && strcmp(fingerprint, present) == 0; /* also: the reply to this request was lost, and it is asked again */
    if (status == STATUS_OK && !same) {
        status = stage_everywhere(change, err);
        if (status == STATUS_OK) {
            static const struct change_kind commit = {.step = "certificate", .write = commit_change, .tell = changed};
            status = change_write(call, &commit, change, NULL, NULL, err);
            if (status != STATUS_OK && status != STATUS_UNKNOWN) {
                forget_staged(change, change->count);
            }
        }
    }
    pthread_mutex_unlock(&changing);
    if (status == STATUS_OK) {
        view_propagate(the_daemon);
    }
    if (status == STATUS_OK && !same) {
        log_info("certificate.changed", "fingerprint=%s", fingerprint);
    }
    return status;
}

/* ---- each member's half ---- */

int certificate_stage(struct rpc_call *call, const Covey__Internal__V1__StageCertificateRequest *request,
                      Covey__V1__Empty **response, struct error *err, void *ud)
{
    if (!daemon_clustered(the_daemon)) {
        return error_because(err, CAUSE_NOT_CLUSTERED, STATUS_FAILED_PRECONDITION, "This server is not clustered");
    }
    if (str_empty(request->certificate)) {
        identity_drop_staged(the_daemon);
        return STATUS_OK;
    }
    return identity_stage_cluster(the_daemon, request->certificate, request->key, err);
}

int certificate_get(struct rpc_call *call, const Covey__V1__Empty *request,
                    Covey__Internal__V1__GetCertificateResponse **response, struct error *err, void *ud)
{
    struct identity pair = {0};
    if (!daemon_clustered(the_daemon)) {
        return error_because(err, CAUSE_NOT_CLUSTERED, STATUS_FAILED_PRECONDITION, "This server is not clustered");
    }
    identity_copy(&pair);
    Covey__Internal__V1__GetCertificateResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__internal__v1__get_certificate_response__init(out);
    out->certificate = arena_strdup(rpc_arena(call), pair.cert_pem);
    out->key = arena_strdup(rpc_arena(call), pair.key_pem);
    identity_free(&pair);
    *response = out;
    return STATUS_OK;
}

/* What a member signs; the first words keep the signature from meaning anything elsewhere. */
static char *statement(struct arena *arena, const char *nonce, const char *fingerprint, struct certificate_version version)
{
    char *cluster = local_state_get(the_daemon->local, "cluster_id");
    char *text = arena_printf(arena, "covey cluster certificate\n%s\n%s\n%" PRIu64 ".%" PRIu64 "\n%s\n", nonce, fingerprint, version.epoch, version.generation, cluster != NULL ? cluster : "");
    free(cluster);
    return text;
}

int certificate_prove(struct rpc_call *call, const Covey__Internal__V1__ProveCertificateRequest *request,
                      Covey__Internal__V1__ProveCertificateResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    char expected[FINGERPRINT_SIZE];
    struct certificate_version version;
    Covey__Internal__V1__ProveCertificateResponse *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__prove_certificate_response__init(out);
    if (strlen(request->nonce) != 2 * NONCE_BYTES || strspn(request->nonce, "0123456789abcdef") != 2 * NONCE_BYTES) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "nonce must be %d hex digits", 2 * NONCE_BYTES);
    }
    if (!daemon_clustered(the_daemon) || identity_cluster_differs(expected, &version) || expected[0] == '\0') {
        return error_set(err, STATUS_UNAVAILABLE, "this member does not have the current cluster certificate");
    }
    uint8_t *signature = NULL;
    out->epoch = version.epoch;
    out->generation = version.generation;
    int status = key_sign(the_daemon->server.key_pem, statement(arena, request->nonce, expected, version), &signature, &out->signature.len, err);
    if (status == STATUS_OK) {
        out->signature.data = arena_alloc(arena, out->signature.len);
        memcpy(out->signature.data, signature, out->signature.len);
        out->id = daemon_id(the_daemon);
        out->fingerprint = arena_strdup(arena, expected);
        *response = out;
    }
    free(signature);
    return status;
}

/* ---- coming to the present one ---- */

struct pair {
    char *cert, *key;
};

static int read_pair(struct sql *sql, void *ud, struct error *err)
{
    struct pair *pair = ud;
    int status = sql_get_text(sql, &pair->cert, err, "SELECT certificate FROM cluster WHERE id = 1", "");
    return status == STATUS_OK ? sql_get_text(sql, &pair->key, err, "SELECT key FROM cluster WHERE id = 1", "") : status;
}

void certificate_lead(struct daemon *daemon)
{
    char expected[FINGERPRINT_SIZE];
    struct certificate_version version;
    if (!daemon_clustered(daemon) || !identity_cluster_differs(expected, &version)) {
        return;
    }
    struct error err = ERROR_INIT;
    struct pair pair = {NULL, NULL};
    int status = identity_install_staged(daemon, expected, &err);
    if (status != STATUS_OK) {
        status = daemon_read(daemon, DB_LOCAL, read_pair, &pair, NULL, &err);
        status = status == STATUS_OK ? identity_set_cluster(daemon, pair.cert, pair.key, &err) : status;
    }
    if (status != STATUS_OK) {
        log_warn("certificate.install", "error=\"%s\"", err.text);
    }
    free(pair.cert);
    free(pair.key);
}

/* Asks the member behind `channel` for its pair and puts it in use if it is the expected one. */
static int fetch(struct daemon *daemon, struct rpc_channel *channel, const char *expected, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
    ProtobufCMessage *response = NULL;
    char fingerprint[FINGERPRINT_SIZE];
    struct rpc_options options = {.timeout_ms = FETCH_MS};
    int status = rpc_unary(channel, service, "GetCertificate", &request.base, &response, &arena, &options, err);
    if (status == STATUS_OK) {
        const Covey__Internal__V1__GetCertificateResponse *pair = (const Covey__Internal__V1__GetCertificateResponse *)response;
        status = cert_fingerprint(pair->certificate, fingerprint, err);
        if (status == STATUS_OK && strcmp(fingerprint, expected) != 0) {
            status = error_set(err, STATUS_UNAVAILABLE, "the queried member has a different certificate");
        }
        status = status == STATUS_OK ? identity_set_cluster(daemon, pair->certificate, pair->key, err) : status;
    }
    arena_clear(&arena);
    return status;
}

void certificate_follow(struct daemon *daemon, struct rpc_channel *channel)
{
    char expected[FINGERPRINT_SIZE];
    struct certificate_version version;
    struct error err = ERROR_INIT;
    if (!identity_cluster_differs(expected, &version) || !daemon_clustered(daemon) || identity_install_staged(daemon, expected, &err) == STATUS_OK) {
        return;
    }
    if (fetch(daemon, channel, expected, &err) != STATUS_OK) {
        log_warn("certificate.follow", "error=\"%s\"", err.text); /* again at the next report */
    }
}

/* The certificate that a peer showed last, if it is not one that is accepted. */
static bool shows_unknown(struct daemon *daemon, uint64_t id)
{
    struct rpc_channel *channel = member_channel(daemon, id, ERROR_IGNORED);
    char fingerprint[FINGERPRINT_SIZE], *pem = channel != NULL ? rpc_channel_server_cert(channel) : NULL;
    bool unknown = pem != NULL && cert_fingerprint(pem, fingerprint, ERROR_IGNORED) == STATUS_OK && !identity_cluster_accepts(NULL, fingerprint);
    free(pem);
    rpc_channel_unref(channel);
    return unknown;
}

/* The server certificate of a member, as the view has it. */
static const char *server_certificate(const struct view *view, const char *fingerprint)
{
    for (size_t i = 0; i < view->message->n_certificates; i++) {
        if (view->message->certificates[i]->type == 2 && strcmp(view->message->certificates[i]->fingerprint, fingerprint) == 0) {
            return view->message->certificates[i]->certificate;
        }
    }
    return NULL;
}

/* One peer's proof. Nothing secret goes over this connection: whom it reaches is not known before the answer is checked. */
static bool ask_proof(struct daemon *daemon, const struct view *view, const Covey__Internal__V1__ViewMember *member, char out[FINGERPRINT_SIZE],
                      struct certificate_version *version)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    char nonce[2 * NONCE_BYTES + 1];
    arena_init(&arena);
    random_hex(nonce, NONCE_BYTES);
    Covey__Internal__V1__ProveCertificateRequest request = COVEY__INTERNAL__V1__PROVE_CERTIFICATE_REQUEST__INIT;
    request.nonce = nonce;
    ProtobufCMessage *response = NULL;
    struct rpc_channel *channel = rpc_channel_tls(member->address, "", NULL, &daemon->server);
    struct rpc_options options = {.timeout_ms = FETCH_MS};
    int status = rpc_unary(channel, service, "ProveCertificate", &request.base, &response, &arena, &options, &err);
    rpc_channel_unref(channel);
    bool good = false;
    if (status == STATUS_OK) {
        const Covey__Internal__V1__ProveCertificateResponse *proof = (const Covey__Internal__V1__ProveCertificateResponse *)response;
        const char *signer = server_certificate(view, member->fingerprint);
        *version = (struct certificate_version){proof->epoch, proof->generation};
        good = signer != NULL && strlen(proof->fingerprint) == FINGERPRINT_SIZE - 1 &&
               cert_verify(signer, statement(&arena, nonce, proof->fingerprint, *version), proof->signature.data, proof->signature.len);
        if (good) {
            memcpy(out, proof->fingerprint, FINGERPRINT_SIZE);
        }
    }
    log_info("certificate.proof", "member=%s good=%d error=\"%s\"", member->name, good, err.text);
    arena_clear(&arena);
    return good;
}

/* The proven certificate of this member's own epoch comes into use. */
static void adopt(struct daemon *daemon, const Covey__Internal__V1__ViewMember *member, const char *fingerprint, struct certificate_version version)
{
    struct error err = ERROR_INIT;
    identity_expect_cluster(fingerprint, version);
    struct rpc_channel *channel = rpc_channel_tls(member->address, fingerprint, NULL, &daemon->server);
    if (fetch(daemon, channel, fingerprint, &err) != STATUS_OK) {
        log_warn("certificate.seek", "member=%s error=\"%s\"", member->name, err.text); /* now that it is accepted, the leader can be reached and tells it */
    }
    rpc_channel_unref(channel);
}

bool certificate_seek(struct daemon *daemon)
{
    static atomic_llong not_before_ms;
    long long now = time_mono_ms(), due = atomic_load(&not_before_ms);
    if (!daemon_clustered(daemon) || now < due || !atomic_compare_exchange_strong(&not_before_ms, &due, now + SEEK_PAUSE_MS)) {
        return false;
    }
    const struct view *view = view_get();
    uint64_t self = daemon_id(daemon), epoch = state_own_epoch(daemon);
    bool news = false;
    for (size_t i = 0; i < view->message->n_members && !news; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        char fingerprint[FINGERPRINT_SIZE], expected[FINGERPRINT_SIZE];
        struct certificate_version proven, known;
        if (member->id == self || member->state == 1 || !shows_unknown(daemon, member->id) || !ask_proof(daemon, view, member, fingerprint, &proven)) {
            continue;
        }
        identity_cluster_differs(expected, &known);
        if (proven.epoch > epoch) { /* whether this member goes there is not decided here */
            news = identity_vouch(fingerprint);
        } else if (certificate_newer(proven, known)) {
            adopt(daemon, member, fingerprint, proven);
            news = true;
        }
        if (news) {
            member_reconnect(member->id);
        }
    }
    view_unref(view);
    return news;
}
