/* covey.v1.Identities, on the leader. Every client certificate is an identity, but it gets a row in `identities` only
 * when it is first changed here. */
#include "private.h"

#include "links.h"
#include "proto/core/hint.h"
#include "proto/rpc/account.h"
#include "proto/rpc/refusal.h"
#include "server/core/base/etag.h"
#include "server/core/base/list_window.h"

#include <stdcountof.h>
#include <string.h>

typedef Covey__V1__AuthIdentity auth_identity;

static const struct group_links links = {
    .list = "SELECT name FROM identities_auth_groups JOIN auth_groups g ON g.id = auth_group_id"
            " WHERE identity_id = ?1 ORDER BY 1",
    .clear = "DELETE FROM identities_auth_groups WHERE identity_id = ?1",
    .add = "INSERT OR IGNORE INTO identities_auth_groups (identity_id, auth_group_id) VALUES (?1, ?2)",
};

/* Both queries return these columns. A lookup prefers a match of the ID to one of the name, and then a user of the
 * configured issuer; two best rows of the same rank are ambiguous, unless they are linked. */
enum { COLUMN_ROW, COLUMN_ID, COLUMN_NAME, COLUMN_BLOCKED, COLUMN_RESTRICTED, COLUMN_ISSUER, COLUMN_RANK };
#define USERS                                                                                                          \
    "SELECT id, subject, label, blocked, 1, issuer, (subject IS NOT ?1) +"                                             \
    " 2 * (issuer IS NOT (SELECT value FROM config WHERE key = 'oidc.issuer')) AS rank FROM identities"                \
    " WHERE subject IS NOT NULL"
#define CERTIFICATES                                                                                                   \
    "SELECT i.id, fingerprint, name, blocked, restricted, '', fingerprint IS NOT ?1 AS rank FROM certificates c"       \
    " LEFT JOIN identities i ON certificate_id = c.id WHERE type = 1"
static const struct authentication {
    const char *method, *list, *page, *find;
} authentications[] = {
    {"oidc", USERS " ORDER BY label, subject", USERS " AND subject >= ?2 ORDER BY subject, issuer",
     USERS " AND (subject = ?1 OR label = ?1) ORDER BY rank LIMIT 3"},
    {"tls", CERTIFICATES " ORDER BY name, fingerprint", CERTIFICATES " AND fingerprint >= ?2 ORDER BY fingerprint",
     CERTIFICATES " AND (fingerprint = ?1 OR name = ?1 OR (length(?1) >= 12 AND instr(fingerprint, ?1) = 1))"
                  " ORDER BY rank LIMIT 2"},
};

struct identity_work {
    struct rpc_call *call;
    const char *method, *id;
    struct list_window *window; /* of a list; may be NULL */
    auth_identity **found;
    size_t count;
    int64_t row;        /* of the identity that was looked up; 0 if it has none yet */
    int64_t linked_row; /* 0 if there is none */
    bool restricted;
    const Covey__V1__UpdateIdentityRequest *update;
    bool replaces, blocks;
};

const char *roles__identity_type(bool is_user, bool restricted)
{
    if (is_user) {
        return "OIDC client";
    }
    return restricted ? "Client certificate (restricted)" : "Client certificate (unrestricted)";
}

/* ---- reading ---- */

static int find_authentication(const char *method, const struct authentication **out, struct error *err)
{
    for (size_t i = 0; i < countof(authentications); i++) {
        if (str_eq(method, authentications[i].method)) {
            *out = &authentications[i];
            return STATUS_OK;
        }
    }
    error_invalid_choice(err, "authentication_method", "oidc tls", "Invalid authentication method \"%.64s\"", method);
    return STATUS_INVALID_ARGUMENT;
}

static bool is_user(const auth_identity *identity)
{
    return str_eq(identity->authentication_method, "oidc");
}

static int add_identity(struct sql *sql, struct identity_work *work, const char *method, struct sql_stmt *row,
                        struct error *err)
{
    struct arena *arena = rpc_arena(work->call);
    work->found = arena_grow(arena, work->found, work->count, sizeof(auth_identity *));
    auth_identity *out = work->found[work->count++] = arena_alloc(arena, sizeof *out);
    covey__v1__auth_identity__init(out);
    work->row = sql_int(row, COLUMN_ROW);
    work->restricted = sql_int(row, COLUMN_RESTRICTED) != 0;
    out->authentication_method = (char *)method;
    out->type = (char *)roles__identity_type(is_user(out), work->restricted);
    out->id = arena_strdup(arena, sql_text(row, COLUMN_ID));
    out->name = arena_strdup(arena, sql_text(row, COLUMN_NAME));
    out->blocked = sql_int(row, COLUMN_BLOCKED) != 0;
    out->issuer = arena_strdup(arena, sql_text(row, COLUMN_ISSUER));
    return roles__read_texts(sql_query(sql, links.list, "i", work->row), &out->groups, &out->n_groups, arena, err);
}

static int read_identity(struct sql *sql, void *ud, struct error *err)
{
    struct identity_work *work = ud;
    const struct authentication *authentication = NULL;
    if (find_authentication(work->method, &authentication, err) != STATUS_OK) {
        return (int)err->code;
    }
    work->count = 0;
    bool ambiguous = false;
    struct sql_stmt *rows = sql_query(sql, authentication->find, "s", work->id);
    if (sql_next(rows)) {
        const int64_t rank = sql_int(rows, COLUMN_RANK);
        if (add_identity(sql, work, authentication->method, rows, err) != STATUS_OK ||
            roles__linked_row(sql, work->row, &work->linked_row, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        while (!ambiguous && sql_next(rows) && sql_int(rows, COLUMN_RANK) == rank) {
            ambiguous = work->linked_row == 0 || sql_int(rows, COLUMN_ROW) != work->linked_row;
        }
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work->count == 0) {
        error_because(err, CAUSE_NO_IDENTITY, STATUS_NOT_FOUND, "Identity \"%.255s\" not found", work->id);
        return str_eq(work->method, "oidc") ? error_hint(err, "a user is known after the first login") : (int)err->code;
    }
    if (ambiguous) {
        return error_invalid(err, "id", "More than one identity matches \"%.255s\"; use its ID", work->id);
    }
    work->found[0]->etag = etag_make(rpc_arena(work->call), &work->found[0]->base, "groups");
    return STATUS_OK;
}

static int add_identities(struct sql *sql, struct identity_work *work, const struct authentication *authentication,
                          struct error *err)
{
    const char *method = authentication->method;
    struct sql_stmt *rows =
        list_window_is_page(work->window)
            ? sql_query(sql, authentication->page, "ns", list_window_from(work->window, LIST_KEY(method)))
            : sql_query(sql, authentication->list, "n");
    while (sql_next(rows) &&
           list_window_take(work->window, LIST_KEY(method, sql_text(rows, COLUMN_ID), sql_text(rows, COLUMN_ISSUER)))) {
        if (add_identity(sql, work, method, rows, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

static int read_identities(struct sql *sql, void *ud, struct error *err)
{
    struct identity_work *work = ud;
    const struct authentication *only = NULL;
    if ((*work->method != '\0' && find_authentication(work->method, &only, err) != STATUS_OK)) {
        return (int)err->code;
    }
    work->count = 0;
    for (size_t i = 0; i < countof(authentications); i++) {
        if (only != NULL && only != &authentications[i]) {
            continue;
        }
        if (add_identities(sql, work, &authentications[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int list_identities(struct rpc_call *call, const Covey__V1__ListIdentitiesRequest *request,
                           Covey__V1__ListIdentitiesResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct identity_work work = {
        .call = call, .method = request->authentication_method, .window = list_window_of(call)};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_identities, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListIdentitiesResponse *out = *response = arena_alloc(arena, sizeof *out);
    covey__v1__list_identities_response__init(out);
    if (request->recursion != 0) {
        out->identities = work.found;
        out->n_identities = work.count;
    }
    out->urls = arena_alloc(arena, (work.count + 1) * sizeof *out->urls);
    for (; out->n_urls < work.count; out->n_urls++) {
        const auth_identity *identity = work.found[out->n_urls];
        out->urls[out->n_urls] = roles__url(roles__identity_kind(is_user(identity))->url, identity->id, arena);
    }
    return STATUS_OK;
}

static int get_identity(struct rpc_call *call, const Covey__V1__AuthIdentityRequest *request, auth_identity **response,
                        struct error *err, void *ud)
{
    struct identity_work work = {.call = call, .method = request->authentication_method, .id = request->id};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_identity, &work, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = work.found[0];
    return STATUS_OK;
}

/* ---- writing ---- */

const struct named_kind *roles__identity_kind(bool user)
{
    static const struct named_kind users = {.url = "/1.0/auth/identities/oidc", .event = "identity"};
    static const struct named_kind certificates = {.url = "/1.0/auth/identities/tls", .event = "identity"};
    return user ? &users : &certificates;
}

static void emit(const struct identity_work *work, const char *verb)
{
    roles__emit(work->call, roles__identity_kind(is_user(work->found[0])), verb, work->found[0]->id, NULL);
}

static int load_for_write(struct sql *sql, struct identity_work *work, struct error *err)
{
    if (read_identity(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work->row != 0) {
        return STATUS_OK;
    }
    const int status =
        sql_exec(sql, err, "INSERT INTO identities (certificate_id) SELECT id FROM certificates WHERE fingerprint = ?1",
                 "s", work->found[0]->id);
    work->row = sql_last_id(sql);
    return status;
}

static int write_groups(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct identity_work *work = ud;
    const Covey__V1__UpdateIdentityRequest *request = work->update;
    if ((!str_empty(request->issuer) && roles__create_user(sql, work->call, request, err) != STATUS_OK) ||
        load_for_write(sql, work, err) != STATUS_OK ||
        etag_check(request->if_match, work->found[0]->etag, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!work->restricted && request->n_groups > 0) {
        return error_invalid(err, "groups",
                             "groups: an unrestricted certificate administers the server; restrict it first");
    }
    if (roles__link(sql, &links, work->row, request->groups, request->n_groups, work->replaces, err) != STATUS_OK ||
        (work->linked_row != 0 && roles__link(sql, &links, work->linked_row, request->groups, request->n_groups,
                                              work->replaces, err) != STATUS_OK)) {
        return (int)err->code;
    }
    emit(work, "updated");
    return STATUS_OK;
}

/* A block also covers the users that are listed under the given name, whose link may not be known yet. */
#define COVERED "(id IN (?1, ?2) OR (?3 AND label = ?4 AND issuer = ?5))"

static int check_not_caller(struct sql *sql, const struct identity_work *work, struct error *err)
{
    const struct caller *caller = rpc_caller(work->call);
    const struct account *account = caller->account;
    const auth_identity *identity = work->found[0];
    int64_t is_caller = !is_user(identity) && str_eq(identity->id, caller->username);
    if (account != NULL &&
        sql_get_int(sql, &is_caller, err,
                    "SELECT count(*) FROM identities WHERE subject = ?6 AND issuer = ?7 AND " COVERED, "iiissss",
                    work->row, work->linked_row, INT64_C(1), work->id, identity->issuer, account->subject,
                    account->issuer) != STATUS_OK) {
        return (int)err->code;
    }
    return is_caller ? error_set(err, STATUS_FAILED_PRECONDITION, "An identity cannot block itself") : STATUS_OK;
}

static int write_state(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct identity_work *work = ud;
    if (load_for_write(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work->blocks && check_not_caller(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    emit(work, work->blocks ? "blocked" : "unblocked");
    return sql_exec(sql, err, "UPDATE identities SET blocked = ?3 WHERE " COVERED, "iiiss", work->row, work->linked_row,
                    (int64_t)work->blocks, work->id, work->found[0]->issuer);
}

static int write_deletion(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct identity_work *work = ud;
    if (read_identity(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!is_user(work->found[0])) {
        error_set(err, STATUS_INVALID_ARGUMENT, "A certificate is deleted from the trust store");
        return error_hint_shell(err, "use \"covey config trust remove %.12s\"", work->found[0]->id);
    }
    if (work->found[0]->blocked) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Deleting a blocked identity would let it log in again; unblock it first");
    }
    emit(work, "deleted");
    return sql_exec(sql, err, "DELETE FROM identities WHERE id IN (?1, ?2)", "ii", work->row, work->linked_row);
}

static int change_groups(struct rpc_call *call, const Covey__V1__UpdateIdentityRequest *request, bool replaces,
                         struct error *err)
{
    const struct identity_work work = {.call = call,
                                       .method = request->authentication_method,
                                       .id = request->id,
                                       .update = request,
                                       .replaces = replaces};
    return roles__change(call, write_groups, &work, sizeof work, err);
}

static int update_identity(struct rpc_call *call, const Covey__V1__UpdateIdentityRequest *request,
                           Covey__V1__Empty **response, struct error *err, void *ud)
{
    return change_groups(call, request, true, err);
}

static int extend_identity(struct rpc_call *call, const Covey__V1__UpdateIdentityRequest *request,
                           Covey__V1__Empty **response, struct error *err, void *ud)
{
    return change_groups(call, request, false, err);
}

static int update_state(struct rpc_call *call, const Covey__V1__UpdateIdentityStateRequest *request,
                        Covey__V1__Empty **response, struct error *err, void *ud)
{
    const struct identity_work work = {.call = call,
                                       .method = request->authentication_method,
                                       .id = request->id,
                                       .blocks = str_eq(request->action, "block")};
    if (!work.blocks && !str_eq(request->action, "unblock")) {
        return error_invalid_choice(err, "action", "block unblock", "Invalid action \"%.64s\"", request->action);
    }
    return roles__change(call, write_state, &work, sizeof work, err);
}

static int delete_identity(struct rpc_call *call, const Covey__V1__AuthIdentityRequest *request,
                           Covey__V1__Empty **response, struct error *err, void *ud)
{
    const struct identity_work work = {.call = call, .method = request->authentication_method, .id = request->id};
    return roles__change(call, write_deletion, &work, sizeof work, err);
}

void roles__bind_identities(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_Identities, ListIdentities, list_identities),
        RPC_METHOD(Api_Identities, GetCurrentIdentity, roles__get_current_identity),
        RPC_METHOD(Api_Identities, GetAuthIdentity, get_identity),
        RPC_METHOD(Api_Identities, UpdateIdentity, update_identity),
        RPC_METHOD(Api_Identities, ExtendIdentity, extend_identity),
        RPC_METHOD(Api_Identities, UpdateIdentityState, update_state),
        RPC_METHOD(Api_Identities, DeleteIdentity, delete_identity),
    };
    rpc_bind("covey.v1.Identities", bindings, countof(bindings), NULL);
}
