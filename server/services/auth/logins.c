/* covey.v1.Logins, on the leader. The database stores only digests of secrets. Active logins travel in the view, where
 * view_classify() resolves them to their owners on every member.
 *
 * The writes have no request key, because a stored result would have to contain a secret. They are idempotent instead,
 * except that a retried CreateLogin can leave an unused pending login, which expires. */
#include "logins.h"

#include "covey/v1/login.rpc.h"
#include "handover.h"
#include "proto/core/login_secret.h"
#include "server/cluster/members.h"
#include "server/core/audit/audit.h"
#include "server/core/base/list_window.h"
#include "server/core/base/login_lifetime.h"
#include "server/core/base/timestamp.h"
#include "server/core/base/view.h"
#include "server/core/events/events.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/keys/login_expiry.h"

#include "proto/core/time_units.h"
#include <stdcountof.h>
#include <string.h>

enum {
    LINK_SECONDS = 10 * 60, /* enough to copy the link and accept the server's certificate in the browser */
    LOGINS_PER_OWNER_MAX = 32,
    LOGINS_MAX = 1024, /* every member receives all active logins with each view */
    /* OIDC accounts have limits of their own, at which the oldest logins end: their owners can simply log in again. */
    LOGINS_PER_ACCOUNT_MAX = 8,
    ACCOUNT_LOGINS_MAX = 2048,
    ACCOUNT_LOGINS_BYTES_MAX = 2 << 20,
    ALL_LOGINS_MAX = LOGINS_MAX + ACCOUNT_LOGINS_MAX,
    EXPIRY_RETRY_MS = 10 * 1000,
    UUID_SIZE = 37,
};

struct login_write {
    const struct caller *caller;
    int64_t now;
    int64_t expires_at; /* of the login that has got a cookie */
    char uuid[UUID_SIZE];
    char digest[FINGERPRINT_SIZE];
    char link_digest[FINGERPRINT_SIZE]; /* for a handover: that of the former cookie */
    const char *id;                     /* of the login to revoke; NULL means the caller's own */
};

static struct login_write write_for(struct rpc_call *call)
{
    return (struct login_write){.caller = rpc_caller(call), .now = time_unix_ns() / NS_PER_S};
}

/* Commits the write, and waits until every live member has the resulting view. */
static int commit_and_propagate(db_write_fn write, struct login_write *in, struct error *err)
{
    if (daemon_write(the_daemon, NULL, write, in, NULL, NULL, NULL, err) != STATUS_OK) {
        return err->code;
    }
    view_propagate(the_daemon);
    return STATUS_OK;
}

static void emit_event(const char *action, const struct login_write *in)
{
    char source[sizeof "/1.0/auth/logins/" + UUID_SIZE];
    snprintf(source, sizeof source, "/1.0/auth/logins/%s", in->uuid);
    events_lifecycle(action, source, "", in->caller, NULL, NULL);
}

static char *cookie_value(struct arena *arena, const char *secret, int64_t seconds)
{
    return arena_printf(arena, LOGIN_COOKIE "=%s; Max-Age=%d; Path=/; Secure; HttpOnly; SameSite=Strict", secret,
                        (int)seconds);
}

static Covey__V1__LoginCookie *cookie_response(struct arena *arena, char *cookie)
{
    Covey__V1__LoginCookie *out = arena_alloc(arena, sizeof *out);
    covey__v1__login_cookie__init(out);
    out->cookie = cookie;
    return out;
}

static int delete_expired(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM logins WHERE expires_at <= ?1", "i", time_unix_ns() / NS_PER_S);
}

static bool view_has_expired_login(int64_t elapsed_ms)
{
    const struct view *view = view_get();
    const int64_t now = time_unix_ns() / NS_PER_S;
    bool expired = false;
    for (size_t i = 0; i < view->message->n_logins; i++) {
        expired = expired || view->message->logins[i]->expires_at <= now;
    }
    view_unref(view);
    return expired && elapsed_ms >= EXPIRY_RETRY_MS;
}

/* An expired login is refused in any case. Deleting it creates a new view, which also closes its event streams. */
static void expire_logins(void)
{
    struct error err = ERROR_INIT;
    if (daemon_write(the_daemon, NULL, delete_expired, NULL, NULL, NULL, NULL, &err) != STATUS_OK) {
        log_warn("login.expiry", "error=\"%s\"", err.text);
        scheduler_fail(&err);
    }
}

static int check_limits(struct sql *sql, const struct login_write *in, struct error *err)
{
    int64_t own = 0, all = 0;
    if (sql_get_int(sql, &own, err, "SELECT count(*) FROM logins WHERE owner = ?1", "s", in->caller->username) !=
            STATUS_OK ||
        sql_get_int(sql, &all, err, "SELECT count(*) FROM logins WHERE account = ''", "") != STATUS_OK) {
        return err->code;
    }
    if (own >= LOGINS_PER_OWNER_MAX || all >= LOGINS_MAX) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Too many logins: at most %d per client and %d in total. See `covey config login`",
                         LOGINS_PER_OWNER_MAX, LOGINS_MAX);
    }
    return STATUS_OK;
}

/* Gives the new row its account, and ends the oldest logins beyond the limits. */
static int attach_account(struct sql *sql, const struct login_write *in, struct error *err)
{
    const struct account *account = in->caller->account;
    if (sql_exec(sql, err, "UPDATE logins SET account = ?2 WHERE uuid = ?1", "ss", in->uuid, account->text) !=
            STATUS_OK ||
        sql_exec(sql, err,
                 "DELETE FROM logins WHERE id IN"
                 " (SELECT id FROM logins WHERE owner = ?1 ORDER BY id DESC LIMIT -1 OFFSET ?2)",
                 "si", account->id, (int64_t)LOGINS_PER_ACCOUNT_MAX) != STATUS_OK) {
        return err->code;
    }
    return sql_exec(sql, err,
                    "DELETE FROM logins WHERE id IN (SELECT id FROM"
                    " (SELECT id, count(*) OVER newer AS count, sum(length(account)) OVER newer AS bytes FROM logins"
                    " WHERE account != '' WINDOW newer AS (ORDER BY id DESC)) WHERE count > ?1 OR bytes > ?2)",
                    "ii", (int64_t)ACCOUNT_LOGINS_MAX, (int64_t)ACCOUNT_LOGINS_BYTES_MAX);
}

static int insert_login(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct login_write *in = ud;
    const struct caller *caller = in->caller;
    if (delete_expired(sql, NULL, NULL, err) != STATUS_OK ||
        (caller->account == NULL && check_limits(sql, in, err) != STATUS_OK) ||
        sql_exec(sql, err,
                 "INSERT INTO logins (uuid, digest, owner, local, certificate, created_at, expires_at,"
                 " certificate_id) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7,"
                 " (SELECT id FROM certificates WHERE fingerprint = ?3))",
                 "sssisii", in->uuid, in->digest, caller->username, (int64_t)(caller->class == CALLER_LOCAL_ADMIN),
                 caller->cert_pem != NULL ? caller->cert_pem : "", in->now, in->now + LINK_SECONDS) != STATUS_OK ||
        (caller->account != NULL && attach_account(sql, in, err) != STATUS_OK)) {
        return err->code;
    }
    emit_event("login-created", in);
    return STATUS_OK;
}

static int create_login(struct rpc_call *call, const Covey__V1__CreateLoginRequest *request,
                        Covey__V1__CreateLoginResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct login_write in = write_for(call);
    if (in.caller->class == CALLER_MEMBER || str_eq(in.caller->protocol, VIEW_LOGIN_PROTOCOL)) {
        return error_set(err, STATUS_PERMISSION_DENIED,
                         "A login link requires a client certificate, an OIDC token or the local socket");
    }
    char *secret = arena_alloc(arena, 2 * LOGIN_SECRET_BYTES + 1);
    random_hex(secret, LOGIN_SECRET_BYTES);
    covey_assert(login_secret_digest(secret, in.digest));
    uuid_new(in.uuid);
    if (daemon_write(the_daemon, NULL, insert_login, &in, NULL, NULL, NULL, err) != STATUS_OK) {
        return err->code;
    }
    Covey__V1__CreateLoginResponse *out = *response = arena_alloc(arena, sizeof *out);
    covey__v1__create_login_response__init(out);
    out->id = arena_strdup(arena, in.uuid);
    out->secret = secret;
    out->expires_at = timestamp_make((in.now + LINK_SECONDS) * NS_PER_S, arena);
    return STATUS_OK;
}

static int refuse_link(struct error *err)
{
    return error_set(err, STATUS_PERMISSION_DENIED, "The login link is invalid, expired or already used");
}

static int activate_login(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct login_write *in = ud;
    int64_t seconds = 0;
    if (login_lifetime_read(sql, &seconds, err) != STATUS_OK) {
        return err->code;
    }
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT uuid, active, expires_at, account != '' FROM logins WHERE expires_at > ?3"
                                     " AND ((digest = ?1 AND NOT active) OR (digest = ?2 AND active))",
                                     "ssi", in->link_digest, in->digest, in->now);
    const bool found = sql_next(row);
    const bool retried = found && sql_int(row, 1) != 0;
    if (found && sql_int(row, 3) != 0 && seconds > ACCOUNT_LOGIN_SECONDS_MAX) {
        seconds = ACCOUNT_LOGIN_SECONDS_MAX;
    }
    in->expires_at = retried ? sql_int(row, 2) : in->now + seconds;
    snprintf(in->uuid, sizeof in->uuid, "%s", found ? sql_text(row, 0) : "");
    if (sql_done(row, err) != STATUS_OK) {
        return err->code;
    }
    if (!found) {
        return refuse_link(err);
    }
    if (retried) {
        return STATUS_OK;
    }
    emit_event("login-redeemed", in);
    return sql_exec(sql, err,
                    "UPDATE logins SET digest = ?2, active = 1, address = ?3, expires_at = ?4 WHERE uuid = ?1", "sssi",
                    in->uuid, in->digest, in->caller->address, in->expires_at);
}

static int read_cookie_digest(struct sql *sql, void *ud, struct error *err)
{
    struct login_write *in = ud;
    struct sql_stmt *row =
        sql_query(sql, "SELECT digest, expires_at FROM logins WHERE uuid = ?1 AND active AND expires_at > ?2", "si",
                  in->uuid, in->now);
    const bool found = sql_next(row);
    snprintf(in->link_digest, sizeof in->link_digest, "%s", found ? sql_text(row, 0) : "");
    in->expires_at = found ? sql_int(row, 1) : 0;
    return sql_done(row, err);
}

static int replace_cookie(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct login_write *in = ud;
    int64_t found = 0;
    if (sql_get_int(sql, &found, err, "SELECT count(*) FROM logins WHERE uuid = ?1 AND digest = ?2", "ss", in->uuid,
                    in->link_digest) != STATUS_OK) {
        return err->code;
    }
    if (found == 0) {
        return refuse_link(err);
    }
    emit_event("login-redeemed", in);
    return sql_exec(sql, err, "UPDATE logins SET digest = ?2, address = ?3 WHERE uuid = ?1", "sss", in->uuid,
                    in->digest, in->caller->address);
}

/* The signature is verified outside the transaction, because any client can send one. */
static int hand_over(const struct handover *handover, struct login_write *in, struct arena *arena, struct error *err)
{
    snprintf(in->uuid, sizeof in->uuid, "%s", handover->login);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_cookie_digest, in, NULL, err) != STATUS_OK) {
        return err->code;
    }
    if (str_eq(in->link_digest, in->digest)) { /* a retry */
        view_propagate(the_daemon);
        return STATUS_OK;
    }
    if (str_empty(in->link_digest) || !handover_is_authentic(handover, in->link_digest, arena)) {
        return refuse_link(err);
    }
    if (handover_check_member(handover, err) != STATUS_OK) {
        return err->code;
    }
    return commit_and_propagate(replace_cookie, in, err);
}

static int redeem_login(struct rpc_call *call, const Covey__V1__RedeemLoginRequest *request,
                        Covey__V1__LoginCookie **response, struct error *err, void *ud)
{
    struct login_write in = write_for(call);
    struct handover handover;
    const bool is_handover = handover_parse(request->secret, &handover, rpc_arena(call));
    if (!is_handover && !login_secret_digest(request->secret, in.link_digest)) {
        return refuse_link(err);
    }
    /* A retry after a leader change has the same request ID and caller, and so derives the same cookie. */
    char cookie[2 * LOGIN_SECRET_BYTES + 1];
    const char *seed =
        arena_printf(rpc_arena(call), "%s:%s%s", request->secret, rpc_request_id(call), in.caller->username);
    sha256_hex(seed, strlen(seed), cookie);
    covey_assert(login_secret_digest(cookie, in.digest));
    const int status =
        is_handover ? hand_over(&handover, &in, rpc_arena(call), err) : commit_and_propagate(activate_login, &in, err);
    if (status != STATUS_OK) {
        return status;
    }
    *response = cookie_response(rpc_arena(call), cookie_value(rpc_arena(call), cookie, in.expires_at - in.now));
    return STATUS_OK;
}

static int insert_active_login(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return insert_login(sql, ud, result, err) == STATUS_OK ? activate_login(sql, ud, result, err) : (int)err->code;
}

int logins_start(struct rpc_call *call, const struct account *account, char **cookie, struct error *err)
{
    struct caller owner = {.class = CALLER_CLIENT, .protocol = ACCOUNT_PROTOCOL, .account = account};
    snprintf(owner.username, sizeof owner.username, "%s", account->id);
    memcpy(owner.address, rpc_caller(call)->address, sizeof owner.address);
    struct login_write in = write_for(call);
    in.caller = &owner;
    char secret[2 * LOGIN_SECRET_BYTES + 1];
    random_hex(secret, LOGIN_SECRET_BYTES);
    covey_assert(login_secret_digest(secret, in.digest));
    memcpy(in.link_digest, in.digest, sizeof in.digest); /* nobody else can redeem it within the transaction */
    uuid_new(in.uuid);
    if (commit_and_propagate(insert_active_login, &in, err) != STATUS_OK) {
        return err->code;
    }
    /* The record of the call itself has an unauthenticated caller. */
    audit_record(&(struct audit_event){.caller = &owner, .method = "login", .result = "ok"});
    *cookie = cookie_value(rpc_arena(call), secret, in.expires_at - in.now);
    return STATUS_OK;
}

/* The owner whose logins the caller may see, or NULL for all. */
static const char *visible_owner(const struct caller *caller)
{
    return caller->restricted ? caller->username : NULL;
}

static int remove_login(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct login_write *in = ud;
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT uuid FROM logins WHERE (uuid = ?1 OR (?1 IS NULL AND digest = ?2))"
                                     " AND (?3 IS NULL OR (owner = ?3 AND NOT local))",
                                     "sss", in->id, in->caller->fingerprint, visible_owner(in->caller));
    const bool found = sql_next(row);
    snprintf(in->uuid, sizeof in->uuid, "%s", found ? sql_text(row, 0) : "");
    if (sql_done(row, err) != STATUS_OK) {
        return err->code;
    }
    if (!found) {
        return in->id != NULL ? error_because(err, CAUSE_NO_LOGIN, STATUS_NOT_FOUND, "Login not found") : STATUS_OK;
    }
    emit_event("login-deleted", in);
    return sql_exec(sql, err, "DELETE FROM logins WHERE uuid = ?1", "s", in->uuid);
}

int logins_end(struct rpc_call *call, char **cookie, struct error *err)
{
    struct login_write in = write_for(call);
    if (str_eq(in.caller->protocol, VIEW_LOGIN_PROTOCOL) && commit_and_propagate(remove_login, &in, err) != STATUS_OK) {
        return err->code;
    }
    *cookie = cookie_value(rpc_arena(call), "", 0);
    return STATUS_OK;
}

static int end_login(struct rpc_call *call, const Covey__V1__Empty *request, Covey__V1__LoginCookie **response,
                     struct error *err, void *ud)
{
    char *cookie = NULL;
    if (logins_end(call, &cookie, err) != STATUS_OK) {
        return err->code;
    }
    *response = cookie_response(rpc_arena(call), cookie);
    return STATUS_OK;
}

static int delete_login(struct rpc_call *call, const Covey__V1__DeleteLoginRequest *request,
                        Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct login_write in = write_for(call);
    in.id = request->id;
    return commit_and_propagate(remove_login, &in, err);
}

struct login_list {
    struct rpc_call *call;
    Covey__V1__ListLoginsResponse *out;
};

static int read_logins(struct sql *sql, void *ud, struct error *err)
{
    const struct login_list *list = ud;
    const struct caller *caller = rpc_caller(list->call);
    struct arena *arena = rpc_arena(list->call);
    Covey__V1__ListLoginsResponse *out = list->out;
    struct list_window *window = list_window_of(list->call);
    const char *query =
        arena_printf(arena,
                     "SELECT uuid, owner, coalesce(name, ''), active, address, created_at, expires_at, digest = ?3,"
                     " account FROM logins LEFT JOIN certificates ON fingerprint = owner"
                     " WHERE expires_at > ?1 AND (?2 IS NULL OR (owner = ?2 AND NOT local)) AND uuid >= ?4 ORDER BY %s",
                     list_window_is_page(window) ? "uuid" : "logins.id");
    struct sql_stmt *row = sql_query(sql, query, "isss", time_unix_ns() / NS_PER_S, visible_owner(caller),
                                     caller->fingerprint, list_window_from(window, LIST_START));
    out->n_logins = 0;
    while (out->n_logins < ALL_LOGINS_MAX && sql_next(row) && list_window_take(window, LIST_KEY(sql_text(row, 0)))) {
        Covey__V1__Login *login = out->logins[out->n_logins++] = arena_alloc(arena, sizeof *login);
        covey__v1__login__init(login);
        login->id = arena_strdup(arena, sql_text(row, 0));
        login->owner = arena_strdup(arena, sql_text(row, 1));
        const struct account *account = account_parse(sql_text(row, 8), arena);
        login->owner_name = arena_strdup(arena, account != NULL ? account->label : sql_text(row, 2));
        login->status = sql_int(row, 3) != 0 ? "active" : "pending";
        login->address = arena_strdup(arena, sql_text(row, 4));
        login->created_at = timestamp_make(sql_int(row, 5) * NS_PER_S, arena);
        login->expires_at = timestamp_make(sql_int(row, 6) * NS_PER_S, arena);
        login->current = sql_int(row, 7) != 0;
    }
    return sql_done(row, err);
}

/* Reduces the list to the caller's own login. */
static int add_handover(struct rpc_call *call, Covey__V1__ListLoginsResponse *out, struct error *err)
{
    const size_t count = out->n_logins;
    out->n_logins = 0;
    for (size_t i = 0; i < count; i++) {
        if (out->logins[i]->current) {
            Covey__V1__Login *own = out->logins[out->n_logins++] = out->logins[i];
            return handover_sign(own->id, rpc_caller(call)->fingerprint, member_asked(call), &own->handover,
                                 rpc_arena(call), err);
        }
    }
    return STATUS_OK;
}

static int list_logins(struct rpc_call *call, const Covey__V1__ListLoginsRequest *request,
                       Covey__V1__ListLoginsResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    Covey__V1__ListLoginsResponse *out = arena_alloc(arena, sizeof *out);
    covey__v1__list_logins_response__init(out);
    out->logins = arena_alloc(arena, ALL_LOGINS_MAX * sizeof(Covey__V1__Login *));
    struct login_list list = {call, out};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_logins, &list, NULL, err) != STATUS_OK ||
        (request->handover && add_handover(call, out, err) != STATUS_OK)) {
        return err->code;
    }
    out->urls = arena_alloc(arena, (out->n_logins + 1) * sizeof *out->urls);
    for (; out->n_urls < out->n_logins; out->n_urls++) {
        out->urls[out->n_urls] = arena_printf(arena, "/1.0/auth/logins/%s", out->logins[out->n_urls]->id);
    }
    *response = out;
    return STATUS_OK;
}

static char *display_name(const char *username, struct arena *arena)
{
    const struct view *view = view_get();
    const char *name = username;
    for (size_t i = 0; i < view->message->n_certificates; i++) {
        const Covey__Internal__V1__ViewCertificate *certificate = view->message->certificates[i];
        if (str_eq(certificate->fingerprint, username) && !str_empty(certificate->name)) {
            name = certificate->name;
        }
    }
    char *copy = arena_strdup(arena, name);
    view_unref(view);
    return copy;
}

static int get_identity(struct rpc_call *call, const Covey__V1__Empty *request, Covey__V1__Identity **response,
                        struct error *err, void *ud)
{
    const struct caller *caller = rpc_caller(call);
    Covey__V1__Identity *out = *response = arena_alloc(rpc_arena(call), sizeof *out);
    covey__v1__identity__init(out);
    const struct view *view = view_get();
    out->oidc = view_oidc_issuer(view) != NULL;
    view_unref(view);
    if (caller->class == CALLER_NONE) {
        return STATUS_OK;
    }
    out->trusted = true;
    out->name =
        caller->account != NULL ? (char *)caller->account->label : display_name(caller->username, rpc_arena(call));
    out->login = str_eq(caller->protocol, VIEW_LOGIN_PROTOCOL);
    out->restricted = caller->restricted;
    out->projects = caller->projects;
    while (caller->restricted && caller->projects[out->n_projects] != NULL) {
        out->n_projects++;
    }
    return STATUS_OK;
}

void logins_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_Logins, CreateLogin, create_login), RPC_METHOD(Api_Logins, RedeemLogin, redeem_login),
        RPC_METHOD(Api_Logins, EndLogin, end_login),       RPC_METHOD(Api_Logins, ListLogins, list_logins),
        RPC_METHOD(Api_Logins, DeleteLogin, delete_login), RPC_METHOD(Api_Logins, GetIdentity, get_identity),
    };
    static const struct scheduler_job expiry = {
        .name = "login-expiry", .is_due = view_has_expired_login, .run = expire_logins};
    scheduler_add(&expiry);
    rpc_bind("covey.v1.Logins", bindings, countof(bindings), NULL);
}
