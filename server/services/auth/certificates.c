/* covey.v1.Certificates: list, get, update, delete. Runs on the leader; a change is in force on every live member before the answer. */
#include "certificates_private.h"
#include "description.h"
#include "logins.h"

#include "proto/rpc/refusal.h"
#include "proto/core/hint.h"
#include "proto/rpc/roles.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include "server/cluster/members.h"
#include "server/cluster/noun.h"
#include "server/core/base/list_window.h"
#include <stdlib.h>
#include <string.h>

static const char *const type_names[] = {"unknown", "client", "server", "metrics"};

enum certificate_type certificate_type_of(const char *name)
{
    for (int i = CERTIFICATE_CLIENT; i <= CERTIFICATE_METRICS; i++) {
        if (strcmp(name, type_names[i]) == 0) {
            return (enum certificate_type)i;
        }
    }
    return 0;
}

int certificate_name_check(const char *name, struct error *err)
{
    if (strlen(name) > CERTIFICATE_NAME_BYTES_MAX) {
        return error_invalid(err, "name", "Certificate name is longer than %d bytes", CERTIFICATE_NAME_BYTES_MAX);
    }
    return str_plain(name) ? STATUS_OK : error_invalid(err, "name", "Certificate names may not contain control characters");
}

const char *certificate_type_name(int64_t type)
{
    return type_names[type >= CERTIFICATE_CLIENT && type <= CERTIFICATE_METRICS ? type : 0];
}

void certificate_event(const char *action, const char *fingerprint, const struct caller *caller)
{
    char source[128];
    snprintf(source, sizeof source, "/1.0/certificates/%s", fingerprint);
    events_lifecycle(action, source, "", caller, NULL, NULL);
}

int certificate_set_projects(struct sql *sql, int64_t id, char *const *projects, size_t count, struct error *err)
{
    int status = sql_exec(sql, err, "DELETE FROM certificates_projects WHERE certificate_id = ?1", "i", id);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        int64_t project = 0;
        status = project_id(sql, projects[i], &project, err);
        if (status == STATUS_OK) { /* named twice is fine */
            int64_t known = 0;
            status = sql_get_int(sql, &known, err, "SELECT count(*) FROM certificates_projects WHERE certificate_id = ?1 AND project_id = ?2", "ii", id, project);
            if (status == STATUS_OK && known == 0) {
                status = sql_exec(sql, err, "INSERT INTO certificates_projects (certificate_id, project_id) VALUES (?1, ?2)", "ii", id, project);
            }
        }
    }
    return status;
}

/* ---- reading ---- */

struct read {
    struct arena *arena;
    struct list_window *window; /* of a list; may be NULL */
    const char *prefix; /* NULL = all */
    const char *only;   /* exact fingerprint that the caller may see, NULL = any */
    Covey__V1__Certificate **list;
    size_t count, capacity;
};

static int read_projects(struct sql *sql, struct arena *arena, int64_t id, Covey__V1__Certificate *out, struct error *err)
{
    int64_t count = 0;
    int status = sql_get_int(sql, &count, err, "SELECT count(*) FROM certificates_projects WHERE certificate_id = ?1", "i", id);
    if (status != STATUS_OK) {
        return status;
    }
    out->projects = arena_alloc(arena, ((size_t)count + 1) * sizeof *out->projects);
    struct sql_stmt *s = sql_query(sql,
        "SELECT projects.name FROM certificates_projects JOIN projects ON projects.id = project_id WHERE certificate_id = ?1"
        " ORDER BY certificates_projects.rowid", "i", id); /* as written, because Terraform compares the order */
    while (sql_next(s) && out->n_projects < (size_t)count) {
        out->projects[out->n_projects++] = arena_strdup(arena, sql_text(s, 0));
    }
    return sql_done(s, err);
}

static int read_certificates(struct sql *sql, void *ud, struct error *err)
{
    struct read *read = ud;
    int status = STATUS_OK;
    read->count = 0;
    struct sql_stmt *s = sql_query(sql,
        "SELECT id, name, type, restricted, certificate, fingerprint, description FROM certificates"
        " LEFT JOIN certificates_descriptions ON certificate_id = id WHERE (?1 IS NULL OR substr(fingerprint, 1, length(?1)) = ?1)"
        " AND (?2 IS NULL OR fingerprint = ?2) AND fingerprint >= ?3 ORDER BY fingerprint", "sss", read->prefix, read->only,
        list_window_from(read->window, LIST_START));
    while (status == STATUS_OK && sql_next(s) && list_window_take(read->window, LIST_KEY(sql_text(s, 5)))) {
        Covey__V1__Certificate *out = arena_alloc(read->arena, sizeof *out);
        covey__v1__certificate__init(out);
        out->name = arena_strdup(read->arena, sql_text(s, 1));
        out->type = (char *)certificate_type_name(sql_int(s, 2));
        out->restricted = sql_int(s, 3) != 0;
        out->certificate = arena_strdup(read->arena, sql_text(s, 4));
        out->fingerprint = arena_strdup(read->arena, sql_text(s, 5));
        out->description = arena_strdup(read->arena, sql_text(s, 6));
        status = read_projects(sql, read->arena, sql_int(s, 0), out, err);
        out->etag = etag_make(read->arena, &out->base, "name,type,restricted,projects,certificate,description");
        if (read->count == read->capacity) {
            size_t grown = read->capacity != 0 ? 2 * read->capacity : 32;
            Covey__V1__Certificate **list = arena_alloc(read->arena, grown * sizeof *list);
            if (read->count > 0) {
                memcpy(list, read->list, read->count * sizeof *list);
            }
            read->list = list;
            read->capacity = grown;
        }
        read->list[read->count++] = out;
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

/* The one that the prefix names. */
static int pick(const struct read *read, struct error *err)
{
    if (read->count == 0) {
        return error_because(err, CAUSE_NO_CERTIFICATE, STATUS_NOT_FOUND, "Certificate not found");
    }
    return read->count == 1 ? STATUS_OK : error_invalid(err, "fingerprint", "More than one certificate matches \"%.64s\"", read->prefix);
}

static int check_prefix(const char *fingerprint, struct error *err)
{
    size_t len = strlen(fingerprint);
    bool hex = len > 0 && len < FINGERPRINT_SIZE && strspn(fingerprint, "0123456789abcdef") == len;
    return hex ? STATUS_OK : error_because(err, CAUSE_NO_CERTIFICATE, STATUS_NOT_FOUND, "Certificate not found");
}

/* Clients without a role on the server see their own certificate only. */
static const char *visible(const struct rpc_call *call)
{
    const struct caller *caller = rpc_caller(call);
    return rpc_views_server(caller) ? NULL : caller->fingerprint;
}

static int list(struct rpc_call *call, const Covey__V1__ListCertificatesRequest *request, Covey__V1__ListCertificatesResponse **response,
    struct error *err, void *ud)
{
    struct read read = {.arena = rpc_arena(call), .only = visible(call), .window = list_window_of(call)};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_certificates, &read, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    Covey__V1__ListCertificatesResponse *out = arena_alloc(read.arena, sizeof *out);
    covey__v1__list_certificates_response__init(out);
    if (request->recursion != 0) {
        out->certificates = read.list;
        out->n_certificates = read.count;
    }
    out->urls = arena_alloc(read.arena, (read.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < read.count; i++) {
        out->urls[out->n_urls++] = arena_printf(read.arena, "/1.0/certificates/%s", read.list[i]->fingerprint);
    }
    *response = out;
    return STATUS_OK;
}

static int get(struct rpc_call *call, const Covey__V1__GetCertificateRequest *request, Covey__V1__Certificate **response,
    struct error *err, void *ud)
{
    struct read read = {.arena = rpc_arena(call), .prefix = request->fingerprint, .only = visible(call)};
    int status = check_prefix(request->fingerprint, err);
    status = status == STATUS_OK ? daemon_read(the_daemon, DB_LINEARIZABLE, read_certificates, &read, NULL, err) : status;
    status = status == STATUS_OK ? pick(&read, err) : status;
    if (status == STATUS_OK) {
        *response = read.list[0];
    }
    return status;
}

/* ---- update ---- */

struct update {
    const Covey__V1__UpdateCertificateRequest *request;
    struct arena *arena;
    const char *pem; /* new certificate, NULL = as before */
    const char *new_fingerprint;
    const char *own; /* fingerprint of a restricted caller, NULL = may change all */
};

/* Clients of LXD do not know the field, so their full updates must keep it. */
static const char *next_description(const Covey__V1__UpdateCertificateRequest *request, const Covey__V1__Certificate *now)
{
    const bool is_given = request->_description_case == COVEY__V1__UPDATE_CERTIFICATE_REQUEST___DESCRIPTION_DESCRIPTION;
    if (!mask_has(request->update_mask, "description") || (!is_given && request->update_mask == NULL)) {
        return now->description;
    }
    return is_given ? request->description : "";
}

/* A restricted client may replace its own certificate, and nothing else. */
static int check_own(const struct update *in, const Covey__V1__Certificate *now, struct error *err)
{
    const Covey__V1__UpdateCertificateRequest *request = in->request;
    bool same = !mask_has(request->update_mask, "name") || str_empty(request->name) || strcmp(request->name, now->name) == 0;
    same = same && (!mask_has(request->update_mask, "type") || str_empty(request->type) || strcmp(request->type, now->type) == 0);
    same = same && (!mask_has(request->update_mask, "restricted") || request->restricted == now->restricted);
    same = same && str_eq(next_description(request, now), now->description);
    if (mask_has(request->update_mask, "projects")) {
        same = same && request->n_projects == now->n_projects;
        for (size_t i = 0; same && i < now->n_projects; i++) {
            same = strcmp(request->projects[i], now->projects[i]) == 0;
        }
    }
    if (strcmp(now->fingerprint, in->own) != 0) {
        return error_set(err, STATUS_PERMISSION_DENIED, "Certificate cannot be changed");
    }
    return same ? STATUS_OK : error_set(err, STATUS_PERMISSION_DENIED, "Only the certificate can be changed");
}

int certificate_refuse_unrestricted(struct error *err)
{
    error_invalid(err, "restricted", "A client with projects must be restricted, because it would otherwise be an administrator");
    return error_hint_shell(err, "[add --restricted or ]set \"restricted\" to true, or leave out the projects");
}

static bool adds_project(const Covey__V1__UpdateCertificateRequest *request, const Covey__V1__Certificate *now)
{
    for (size_t i = 0; mask_has(request->update_mask, "projects") && i < request->n_projects; i++) {
        bool is_listed = false;
        for (size_t k = 0; k < now->n_projects && !is_listed; k++) {
            is_listed = str_eq(request->projects[i], now->projects[k]);
        }
        if (!is_listed) {
            return true;
        }
    }
    return false;
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct update *in = ud;
    const Covey__V1__UpdateCertificateRequest *request = in->request;
    struct read read = {.arena = in->arena, .prefix = request->fingerprint};
    int status = read_certificates(sql, &read, err);
    status = status == STATUS_OK ? pick(&read, err) : status;
    status = status == STATUS_OK ? etag_check(request->if_match, read.list[0]->etag, err) : status;
    if (status != STATUS_OK) {
        return status;
    }
    const Covey__V1__Certificate *now = read.list[0];
    if (in->own != NULL && check_own(in, now, err) != STATUS_OK) {
        return err->code;
    }
    const char *type = mask_has(request->update_mask, "type") && !str_empty(request->type) ? request->type : now->type;
    const char *name = mask_has(request->update_mask, "name") && !str_empty(request->name) ? request->name : now->name;
    bool restricted = mask_has(request->update_mask, "restricted") ? request->restricted : now->restricted;
    const char *fingerprint = in->pem != NULL ? in->new_fingerprint : now->fingerprint;
    if (certificate_type_of(type) == 0) {
        return error_invalid_choice(err, "type", "client metrics", "Invalid certificate type");
    }
    if (certificate_name_check(request->name, err) != STATUS_OK) {
        return err->code;
    }
    bool member = strcmp(now->type, "server") == 0;
    if (member != (strcmp(type, "server") == 0) || (member && (strcmp(name, now->name) != 0 || restricted || in->pem != NULL))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The certificate of a cluster member cannot be changed in the trust store");
    }
    if (!restricted && adds_project(request, now)) { /* lifting the restriction may leave the projects listed */
        return certificate_refuse_unrestricted(err);
    }
    int64_t id = 0, taken = 0;
    status = sql_get_int(sql, &id, err, "SELECT id FROM certificates WHERE fingerprint = ?1", "s", now->fingerprint);
    status = status == STATUS_OK ? sql_get_int(sql, &taken, err, "SELECT count(*) FROM certificates WHERE fingerprint = ?1 AND id <> ?2", "si", fingerprint, id) : status;
    if (status == STATUS_OK && taken > 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Certificate already in trust store");
    }
    if (status == STATUS_OK) {
        status = sql_exec(sql, err, "UPDATE certificates SET fingerprint = ?2, type = ?3, name = ?4, restricted = ?5, certificate = ?6 WHERE id = ?1", "isisis", id,
            fingerprint, (int64_t)certificate_type_of(type), name, (int64_t)restricted, in->pem != NULL ? in->pem : now->certificate);
    }
    if (status == STATUS_OK && mask_has(request->update_mask, "projects")) {
        status = certificate_set_projects(sql, id, request->projects, request->n_projects, err);
    }
    if (status == STATUS_OK) {
        status = certificate_description_set(sql, id, next_description(request, now), err);
    }
    if (status == STATUS_OK) {
        buf_puts(result, fingerprint);
    }
    return status;
}

static void updated(struct rpc_call *call, const void *ud, const struct buf *result)
{
    certificate_event("certificate-updated", result->data, rpc_caller(call));
}

static int update(struct rpc_call *call, const Covey__V1__UpdateCertificateRequest *request, Covey__V1__Empty **response,
    struct error *err, void *ud)
{
    char fingerprint[FINGERPRINT_SIZE];
    struct update in = {.request = request, .arena = rpc_arena(call), .own = rpc_caller(call)->restricted ? rpc_caller(call)->fingerprint : NULL};
    if (check_prefix(request->fingerprint, err) != STATUS_OK) {
        return err->code;
    }
    if (mask_has(request->update_mask, "certificate") && !str_empty(request->certificate)) {
        if (cert_check_pem(request->certificate, fingerprint, NULL, err) != STATUS_OK) {
            return error_invalid(err, "certificate", "Invalid certificate");
        }
        if (!str_prefix(fingerprint, request->fingerprint)) { /* the same one is sent back by read-modify-write */
            char *block = cert_pem_block(request->certificate);
            in.pem = arena_strdup(in.arena, block);
            free(block);
            in.new_fingerprint = arena_strdup(in.arena, fingerprint);
        }
    }
    static const struct change_kind change = {.step = "update", .write = update_write, .tell = updated, .then = view_propagated, .then_blocks = true};
    return change_start(call, &change, &in, sizeof in, err);
}

/* ---- delete ---- */

static int delete_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct update *in = ud;
    struct read read = {.arena = in->arena, .prefix = in->new_fingerprint};
    int status = read_certificates(sql, &read, err);
    status = status == STATUS_OK ? pick(&read, err) : status;
    int64_t member = 0;
    if (status == STATUS_OK) {
        status = sql_get_int(sql, &member, err, "SELECT count(*) FROM nodes JOIN cluster ON cluster.id = 1 WHERE fingerprint = ?1", "s", read.list[0]->fingerprint);
    }
    if (status == STATUS_OK && member > 0) { /* it would be cut off; members leave by DELETE /1.0/cluster/members/<name> */
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Cannot delete the certificate of cluster member \"%s\"", read.list[0]->name);
    }
    if (status == STATUS_OK) {
        status = sql_exec(sql, err, "DELETE FROM certificates WHERE fingerprint = ?1", "s", read.list[0]->fingerprint);
    }
    if (status == STATUS_OK) {
        buf_puts(result, read.list[0]->fingerprint);
    }
    return status;
}

static void deleted(struct rpc_call *call, const void *ud, const struct buf *result)
{
    certificate_event("certificate-deleted", result->data, rpc_caller(call));
}

static int delete_handler(struct rpc_call *call, const Covey__V1__DeleteCertificateRequest *request, Covey__V1__Empty **response,
    struct error *err, void *ud)
{
    struct update in = {.arena = rpc_arena(call), .new_fingerprint = request->fingerprint};
    static const struct change_kind deletion = {.step = "delete", .write = delete_write, .tell = deleted, .then = view_propagated, .then_blocks = true};
    int status = check_prefix(request->fingerprint, err);
    return status == STATUS_OK ? change_start(call, &deletion, &in, sizeof in, err) : status;
}

static void bind(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_Certificates, ListCertificates, list),
        RPC_METHOD(Api_Certificates, GetCertificate, get),
        RPC_METHOD(Api_Certificates, CreateCertificate, certificate_create),
        RPC_METHOD(Api_Certificates, UpdateCertificate, update),
        RPC_METHOD(Api_Certificates, DeleteCertificate, delete_handler),
    };
    op_register(certificate_token_kind());
    logins_bind();
    rpc_bind("covey.v1.Certificates", bindings, sizeof bindings / sizeof *bindings, NULL);
}

const struct noun auth_noun = {.bind = bind};
