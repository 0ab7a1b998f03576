/* CreateCertificate: an administrator adds a certificate or issues a token; an untrusted caller logs in with a token or the trust password
 * (spec/api.md 2.2). The steps stand in the order of the specification; what a secret was worth is decided in the write's transaction. */
#include "certificates_private.h"
#include "description.h"

#include "server/model/refusals.h"
#include "proto/core/hint.h"
#include "server/core/base/change.h"
#include "server/core/base/authority.h"
#include "server/core/base/keys.h"
#include "server/services/config/server.h"
#include "server/core/base/identity.h"
#include "server/core/base/project.h"
#include "server/cluster/introductions.h"
#include "server/cluster/members.h"
#include <stdlib.h>
#include <string.h>

static const struct op_kind token_kind = {.type = KIND_CLIENT_TOKEN, .description = "Executing operation", .class = OP_TOKEN, .may_cancel = true};

const struct op_kind *certificate_token_kind(void)
{
    return &token_kind;
}

static int refuse(struct error *err)
{
    return error_set(err, STATUS_PERMISSION_DENIED, "not authorized");
}

static bool is_admin(const struct caller *caller)
{
    return caller->class != CALLER_NONE && !caller->restricted;
}

/* ---- issuing a token ---- */

struct issue {
    const Covey__V1__CreateCertificateRequest *request;
    const char *secret, *request_json;
    int64_t expires_ns;
};

static int issue_write(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct issue *in = ud;
    for (size_t i = 0; i < in->request->n_projects; i++) { /* an unknown one shows now, not when the token is used */
        int64_t id = 0;
        if (project_id(sql, in->request->projects[i], &id, err) != STATUS_OK) {
            return err->code;
        }
    }
    return token_insert(sql, uuid, TOKEN_CLIENT, in->request->name, in->secret, in->expires_ns, in->request_json, NULL, err);
}

static json_t *request_to_json(const Covey__V1__CreateCertificateRequest *request)
{
    json_t *projects = json_array();
    for (size_t i = 0; i < request->n_projects; i++) {
        json_array_append_new(projects, json_string(request->projects[i]));
    }
    return json_pack("{s:s, s:s, s:b, s:o, s:s, s:s, s:b, s:s*}", "name", request->name, "type", request->type, "restricted", (int)request->restricted, "projects", projects,
        "certificate", "", "password", "", "token", 1, "description", str_empty(request->description) ? NULL : request->description);
}

/* The certificate will be trusted by all members: what they listen on may follow this member's addresses, which come first. */
static void add_members(json_t *addresses)
{
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_members && daemon_clustered(the_daemon); i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        bool known = member->id == daemon_id(the_daemon) || member->state != MEMBER_CREATED || !member_online(the_daemon, member->id);
        for (size_t k = 0; k < json_array_size(addresses) && !known; k++) {
            known = str_eq(json_string_value(json_array_get(addresses, k)), member->address);
        }
        if (!known) {
            json_array_append_new(addresses, json_string(member->address));
        }
    }
    view_unref(view);
}

static int issued(struct rpc_call *call, Covey__V1__Operation *operation, ProtobufCMessage **response)
{
    Covey__V1__CreateCertificateResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__v1__create_certificate_response__init(out);
    out->operation = operation;
    *response = &out->base;
    return STATUS_OK;
}

/* What the client shows, and what it will get for it. */
static void issue_texts(const struct issue *issue, json_t *addresses, struct arena *arena, const char **metadata_json, const char **request_json)
{
    char fingerprint[FINGERPRINT_SIZE], when[48] = "";
    free(identity_presented(fingerprint));
    json_t *request = request_to_json(issue->request);
    char *request_text = json_dumps(request, JSON_COMPACT);
    json_t *metadata = json_pack("{s:s, s:s, s:o, s:o}", "secret", issue->secret, "fingerprint", fingerprint, "addresses", addresses, "request", request);
    time_rfc3339(issue->expires_ns, when, sizeof when);
    json_object_set_new(metadata, "expiresAt", json_string(when));
    char *text = json_dumps(metadata, JSON_COMPACT);
    *metadata_json = arena_strdup(arena, text);
    *request_json = arena_strdup(arena, request_text);
    free(text);
    free(request_text);
    json_decref(metadata);
}

static int issue_token(struct rpc_call *call, const Covey__V1__CreateCertificateRequest *request, struct error *err)
{
    char secret[2 * TOKEN_SECRET_BYTES + 1], expiry[64];
    if (!is_admin(rpc_caller(call))) {
        return refuse(err);
    }
    if (strcmp(request->type, "client") != 0) {
        return error_invalid(err, "type", "Tokens can only be issued for client certificates");
    }
    if (!str_empty(request->certificate)) {
        return error_invalid(err, "certificate", "Can't use certificate if token is requested");
    }
    if (request->n_projects > 0 && !request->restricted) {
        return certificate_refuse_unrestricted(err);
    }
    json_t *addresses = server_addresses();
    if (json_array_size(addresses) == 0) {
        json_decref(addresses);
        error_set(err, STATUS_INVALID_ARGUMENT, "Can't issue token when server isn't listening on network");
        return error_advise(err, REMEDY(CONFIG_SET, .config = {{"core.https_address", ":8443"}}), "first run {}");
    }
    add_members(addresses);
    struct arena *arena = rpc_arena(call);
    struct issue *issue = arena_alloc(arena, sizeof *issue);
    *issue = (struct issue){.request = request};
    config_text("core.remote_token_expiry", expiry, sizeof expiry);
    if (expiry_add(expiry, time_unix_ns(), &issue->expires_ns) != 0) {
        json_decref(addresses);
        return error_set(err, STATUS_INTERNAL, "core.remote_token_expiry: Invalid expiry expression");
    }
    random_hex(secret, TOKEN_SECRET_BYTES);
    issue->secret = arena_strdup(arena, secret);
    struct op_spec spec = {.kind = &token_kind, .prepare = issue_write, .ud = issue};
    issue_texts(issue, addresses, arena, &spec.metadata_json, &issue->request_json);
    return op_start(call, &spec, issued, err);
}

/* ---- adding a certificate ---- */

struct add {
    const Covey__V1__CreateCertificateRequest *request;
    const char *secret;        /* of a token; NULL = none presented */
    enum token_kind kind;
    const char *token_name;    /* join token: the member's name */
    bool trusted;              /* administrator, or the password fits */
    int64_t now_ns;
    /* the certificate */
    char *pem, *common_name;
    char fingerprint[FINGERPRINT_SIZE];
    const char *address;       /* of the peer: the name of last resort */
    char uuid[37];             /* of the token that was used */
};

struct rights { /* what the new certificate gets */
    enum certificate_type type;
    const char *name, *description;
    bool restricted;
    char **projects;
    size_t project_count;
};

static int insert_certificate(struct sql *sql, const struct add *in, const struct rights *rights, struct error *err)
{
    int64_t known = 0;
    int status = sql_get_int(sql, &known, err, "SELECT count(*) FROM certificates WHERE fingerprint = ?1", "s", in->fingerprint);
    if (status == STATUS_OK && known > 0) {
        status = error_set(err, STATUS_ALREADY_EXISTS, "Certificate already in trust store");
    }
    const char *name = !str_empty(rights->name) ? rights->name : !str_empty(in->common_name) && str_plain(in->common_name) ? in->common_name : in->address;
    if (status == STATUS_OK) {
        status = sql_exec(sql, err, "INSERT INTO certificates (fingerprint, type, name, certificate, restricted) VALUES (?1, ?2, ?3, ?4, ?5)", "sissi", in->fingerprint,
            (int64_t)rights->type, name, in->pem, (int64_t)rights->restricted);
    }
    const int64_t id = sql_last_id(sql);
    if (status != STATUS_OK || certificate_set_projects(sql, id, rights->projects, rights->project_count, err) != STATUS_OK) {
        return err->code;
    }
    return certificate_description_set(sql, id, rights->description, err);
}

/* Name, type and limits are the token's, not the caller's. */
static void rights_of_token(const json_t *request, struct rights *rights)
{
    const json_t *projects = json_object_get(request, "projects");
    rights->type = CERTIFICATE_CLIENT;
    rights->name = json_string_value(json_object_get(request, "name"));
    rights->description = json_string_value(json_object_get(request, "description"));
    rights->restricted = json_is_true(json_object_get(request, "restricted"));
    rights->projects = xcalloc(json_array_size(projects) + 1, sizeof *rights->projects);
    for (size_t i = 0; i < json_array_size(projects); i++) {
        rights->projects[rights->project_count++] = (char *)json_string_value(json_array_get(projects, i));
    }
}

static int add_by_token(struct sql *sql, struct add *in, struct buf *result, struct error *err)
{
    struct error refused = ERROR_INIT;
    char *text = NULL;
    int status = token_take(sql, in->kind, in->kind == TOKEN_JOIN ? in->token_name : NULL, in->secret, in->now_ns, in->uuid, &text, &refused);
    if (status == STATUS_NOT_FOUND) {
        in->uuid[0] = '\0';
        return error_set(err, STATUS_PERMISSION_DENIED, in->kind == TOKEN_JOIN ? "No matching cluster join operation found" : "not authorized");
    }
    if (status != STATUS_OK && status != STATUS_FAILED_PRECONDITION) {
        free(text);
        return error_set(err, refused.code, "%s", refused.text);
    }
    json_t *request = str_empty(text) ? NULL : json_loads(text, 0, NULL);
    struct rights rights = {.type = CERTIFICATE_SERVER, .name = in->token_name};
    if (in->kind == TOKEN_CLIENT) {
        rights_of_token(request, &rights);
    }
    if (status == STATUS_FAILED_PRECONDITION) { /* consumed all the same: commit, refuse after */
        buf_printf(result, "%c%s%s", 'A' + STATUS_PERMISSION_DENIED, in->kind == TOKEN_JOIN ? "Failed during search for join token operation: " : "", refused.text);
        status = STATUS_OK;
    } else if ((status = insert_certificate(sql, in, &rights, &refused)) != STATUS_OK) {
        if (refused.code == STATUS_INTERNAL) {
            error_set(err, refused.code, "%s", refused.text);
        } else { /* the token stays used */
            buf_printf(result, "%c%s", 'A' + (int)refused.code, refused.text);
            status = STATUS_OK;
        }
    } else if (in->kind == TOKEN_JOIN) {
        status = introduction_record(sql, in->fingerprint, 0, NULL, err);
    }
    if (rights.projects != NULL) {
        free(rights.projects);
    }
    json_decref(request);
    free(text);
    return status;
}

/* The result is empty, or a status as a letter and the text of a refusal that must be committed (a token was used up). */
static int add_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct add *in = ud;
    if (in->secret != NULL) {
        return add_by_token(sql, in, result, err);
    }
    if (!in->trusted) {
        return refuse(err);
    }
    if (in->request->n_projects > 0 && !in->request->restricted) {
        return certificate_refuse_unrestricted(err);
    }
    const struct rights rights = {.type = certificate_type_of(in->request->type), .name = in->request->name, .restricted = in->request->restricted,
        .projects = in->request->projects, .project_count = in->request->n_projects, .description = in->request->description};
    return insert_certificate(sql, in, &rights, err);
}

static int read_password(struct sql *sql, void *ud, struct error *err)
{
    int status = sql_get_text(sql, ud, err, "SELECT value FROM config WHERE key = 'core.trust_password'", "");
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

/* What the caller's password is: a join token, a client token, or the trust password. */
static int weigh_password(struct add *in, const struct token_text *token, bool is_token, struct error *err)
{
    if (is_token) {
        in->secret = token->secret;
        in->kind = token->join ? TOKEN_JOIN : TOKEN_CLIENT;
        in->token_name = token->name;
        return STATUS_OK;
    }
    char *hash = NULL;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_password, &hash, NULL, err) != STATUS_OK) {
        return err->code;
    }
    in->trusted = hash != NULL && hash[0] != '\0' && password_verify(in->request->password, hash);
    free(hash);
    return in->trusted ? STATUS_OK : refuse(err);
}

static int load_certificate(struct add *in, const struct caller *caller, struct error *err)
{
    if (!str_empty(in->request->certificate)) {
        return cert_from_base64_der(in->request->certificate, &in->pem, in->fingerprint, &in->common_name, err) == STATUS_OK
                   ? STATUS_OK
                   : error_invalid(err, "certificate", "Invalid certificate");
    }
    if (caller->cert_pem == NULL) {
        return error_invalid(err, "certificate", "No client certificate provided");
    }
    in->pem = xstrdup(caller->cert_pem);
    return cert_check_pem(in->pem, in->fingerprint, &in->common_name, err);
}

static int check_request(const struct add *in, const struct caller *caller, struct error *err)
{
    const Covey__V1__CreateCertificateRequest *request = in->request;
    bool admin = is_admin(caller);
    enum certificate_type type = certificate_type_of(request->type);
    if (admin && str_empty(request->certificate)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Client is already trusted");
    }
    if (!admin && (str_empty(request->password) || caller->class != CALLER_NONE)) {
        return refuse(err); /* restricted clients, too */
    }
    if (!admin && type == CERTIFICATE_CLIENT && caller->cert_pem != NULL) {
        enum authority_verdict verdict = authority_judge(the_daemon->dir, caller->fingerprint, caller->cert_pem);
        if (verdict == AUTHORITY_FOREIGN || verdict == AUTHORITY_REVOKED) {
            return error_set(err, STATUS_PERMISSION_DENIED, "The certificate is not signed by this server's authority, or was revoked by it");
        }
    }
    if (in->secret == NULL && type == 0) {
        return error_invalid_choice(err, "type", "client metrics", "Invalid certificate type");
    }
    if (in->secret != NULL && in->kind == TOKEN_JOIN && (type != CERTIFICATE_SERVER || strcmp(request->name, in->token_name) != 0)) {
        return refuse(err);
    }
    if (type == CERTIFICATE_SERVER && request->restricted) {
        return error_invalid(err, "restricted", "Certificates of cluster members cannot be restricted");
    }
    return STATUS_OK;
}

static void tell_added(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct add *in = ud;
    if (result->len == 0) { /* else it was refused */
        certificate_event("certificate-created", in->fingerprint, rpc_caller(call));
    }
}

static int added(struct rpc_call *call, void *ud, const struct db_written *written, ProtobufCMessage **response, struct error *err)
{
    const struct add *in = ud;
    const struct buf *refused = written->result;
    if (refused->len > 1) {
        return error_set(err, (enum status)(refused->data[0] - 'A'), "%s", refused->data + 1);
    }
    view_propagate(the_daemon);
    Covey__V1__CreateCertificateResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__v1__create_certificate_response__init(out);
    out->location = arena_printf(rpc_arena(call), "/1.0/certificates/%s", in->fingerprint);
    *response = &out->base;
    return STATUS_OK;
}

/* Judges what the caller shows; what it was worth is decided in the write. Everything that `in` points to lives as long as the call. */
static int judge(struct rpc_call *call, struct add *in, struct error *err)
{
    const struct caller *caller = rpc_caller(call);
    struct arena *arena = rpc_arena(call);
    struct token_text token = {0};
    bool is_token = !in->trusted && caller->class == CALLER_NONE && token_decode(in->request->password, &token);
    int status = STATUS_OK;
    if (!in->trusted && caller->class == CALLER_NONE && !str_empty(in->request->password)) {
        status = weigh_password(in, &token, is_token, err);
    }
    in->secret = arena_strdup(arena, in->secret);
    in->token_name = arena_strdup(arena, in->token_name);
    token_text_free(&token);
    if (status != STATUS_OK || check_request(in, caller, err) != STATUS_OK) {
        return (int)err->code;
    }
    status = load_certificate(in, caller, err);
    char *pem = in->pem, *common_name = in->common_name;
    in->pem = arena_strdup(arena, pem);
    in->common_name = arena_strdup(arena, common_name);
    free(pem);
    free(common_name);
    return status == STATUS_OK ? cert_check_dates(in->pem, err) : status;
}

int certificate_create(struct rpc_call *call, const Covey__V1__CreateCertificateRequest *request, Covey__V1__CreateCertificateResponse **response,
    struct error *err, void *ud)
{
    static const struct change_kind creation = {.step = "create", .write = add_write, .tell = tell_added, .then = added, .then_blocks = true};
    const struct caller *caller = rpc_caller(call);
    if (certificate_name_check(request->name, err) != STATUS_OK) {
        return err->code;
    }
    if (request->token) {
        return issue_token(call, request, err);
    }
    Covey__V1__CreateCertificateRequest *with_token = arena_memdup(rpc_arena(call), request, sizeof *request);
    if (str_empty(request->password)) {
        with_token->password = request->trust_token;
    }
    struct add in = {.request = with_token, .now_ns = time_unix_ns(), .address = caller->address, .trusted = is_admin(caller)};
    int status = judge(call, &in, err);
    return status == STATUS_OK ? change_start(call, &creation, &in, sizeof in, err) : status;
}
