/* See browser.h. An attempt to log in has no state on any member. The browser keeps a random secret in a cookie, from
 * which the state, the nonce and the PKCE verifier are derived. The provider's tokens never reach the browser. */
#include "browser.h"

#include "server/core/base/daemon.h"
#include "server/services/auth/logins.h"
#include "server/services/roles/links.h"
#include "tokens.h"

#include <stdlib.h>
#include <string.h>

/* The provider's redirect is a cross-site navigation, which carries the cookie only with SameSite=Lax. */
#define ATTEMPT_COOKIE "__Host-covey-oidc"
#define ATTEMPT_COOKIE_FORMAT ATTEMPT_COOKIE "=%s; Max-Age=%d; Path=/; Secure; HttpOnly; SameSite=Lax"
#define UI_PATH "/ui/"

enum { ATTEMPT_SECONDS = 15 * 60, HOST_BYTES_MAX = 300, HTTP_OK = 200, HTTP_SERVER_ERROR = 500 };

static const char *derive(const char *secret, const char *purpose, struct arena *arena)
{
    char *digest = arena_alloc(arena, FINGERPRINT_SIZE);
    const char *seed = arena_printf(arena, "%s:%s", purpose, secret);
    sha256_hex(seed, strlen(seed), digest);
    return digest;
}

/* The provider accepts only registered URLs, so a forged Host header leads nowhere. */
static const char *callback_url(const char *host, struct arena *arena, struct error *err)
{
    static const char allowed[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.:[]";
    if (*host == '\0' || strlen(host) > HOST_BYTES_MAX || host[strspn(host, allowed)] != '\0') {
        error_set(err, STATUS_INVALID_ARGUMENT, "The Host header must be a host name or an address, with any port");
        return NULL;
    }
    return arena_printf(arena, "https://%s/oidc/callback", host);
}

static Covey__V1__Redirect *redirect_to(const char *location, struct arena *arena)
{
    Covey__V1__Redirect *redirect = arena_alloc(arena, sizeof *redirect);
    covey__v1__redirect__init(redirect);
    redirect->location = (char *)location;
    return redirect;
}

static struct provider *discovered_provider(struct error *err)
{
    struct provider *provider = provider_require(err);
    if (provider != NULL && provider->discovery == NULL && provider_refresh(&provider, 0, true, err) != STATUS_OK) {
        provider_unref(provider);
        return NULL;
    }
    return provider;
}

/* ---- to the provider ---- */

/* Without offline_access: a login needs no refresh token, and providers ask for consent to issue one. */
static const char *browser_scopes(const struct oidc_settings *settings, struct arena *arena)
{
    const char *text = "";
    for (char **scope = settings->scopes; *scope != NULL; scope++) {
        if (!str_eq(*scope, "offline_access")) {
            text = arena_printf(arena, "%s%s%s", text, *text != '\0' ? " " : "", *scope);
        }
    }
    return text;
}

static const char *authorization_url(const struct provider *provider, const char *callback, const char *secret,
                                     struct arena *arena, struct error *err)
{
    const struct oidc_settings *settings = &provider->settings;
    const char *endpoint = oidc_endpoint(provider->discovery, "authorization_endpoint", err);
    if (endpoint == NULL) {
        return NULL;
    }
    // clang-format off
    const char *const fields[] = {
        "response_type", "code",
        "client_id", settings->client_id,
        "redirect_uri", callback,
        "scope", browser_scopes(settings, arena),
        "audience", settings->audience,
        "state", derive(secret, "state", arena),
        "nonce", derive(secret, "nonce", arena),
        "code_challenge", oidc_code_challenge(derive(secret, "verifier", arena), arena),
        "code_challenge_method", "S256",
        NULL};
    // clang-format on
    return arena_printf(arena, "%s%c%s", endpoint, strchr(endpoint, '?') != NULL ? '&' : '?', oidc_form(fields, arena));
}

int oidc__begin_login(struct rpc_call *call, const Covey__V1__BeginLoginRequest *request,
                      Covey__V1__Redirect **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    const char *callback = callback_url(request->host, arena, err);
    struct provider *provider = callback != NULL ? discovered_provider(err) : NULL;
    if (provider == NULL) {
        return (int)err->code;
    }
    char secret[2 * OIDC_SECRET_BYTES + 1];
    random_hex(secret, OIDC_SECRET_BYTES);
    const char *url = authorization_url(provider, callback, secret, arena, err);
    provider_unref(provider);
    if (url == NULL) {
        return (int)err->code;
    }
    *response = redirect_to(url, arena);
    (*response)->attempt_cookie = arena_printf(arena, ATTEMPT_COOKIE_FORMAT, secret, ATTEMPT_SECONDS);
    return STATUS_OK;
}

/* ---- back from the provider ---- */

struct attempt {
    struct arena *arena;
    struct provider *provider;
    const char *secret, *callback, *code;
    const char *client_secret; /* "" for a public client */
    const char *token_subject; /* of the access token, if covey accepts that token; else NULL */
};

static const char *attempt_secret(const char *cookies, struct arena *arena)
{
    char *rest = NULL;
    for (char *cookie = strtok_r(arena_strdup(arena, cookies), "; ", &rest); cookie != NULL;
         cookie = strtok_r(NULL, "; ", &rest)) {
        if (str_prefix(cookie, ATTEMPT_COOKIE "=") && cookie[sizeof ATTEMPT_COOKIE] != '\0') {
            return cookie + sizeof ATTEMPT_COOKIE;
        }
    }
    return NULL;
}

static int read_client_secret(struct sql *sql, void *ud, struct error *err)
{
    struct attempt *attempt = ud;
    struct sql_stmt *row = sql_query(sql, "SELECT value FROM config WHERE key = 'oidc.client.secret'", "");
    attempt->client_secret = sql_next(row) ? arena_strdup(attempt->arena, sql_text(row, 0)) : "";
    return sql_done(row, err);
}

/* Basic authentication is the default, which a provider need not list. */
static bool takes_basic(const json_t *discovery)
{
    const json_t *methods = json_object_get(discovery, "token_endpoint_auth_methods_supported");
    bool listed = json_array_size(methods) == 0;
    for (size_t i = 0; i < json_array_size(methods); i++) {
        listed = listed || str_eq(json_string_value(json_array_get(methods, i)), "client_secret_basic");
    }
    return listed;
}

static const char *basic_authorization(const char *client_id, const char *secret, struct arena *arena)
{
    /* Both parts are form-encoded. A form with one nameless field is "=VALUE". */
    const char *pair = arena_printf(arena, "%s:%s", oidc_form((const char *[]){"", client_id, NULL}, arena) + 1,
                                    oidc_form((const char *[]){"", secret, NULL}, arena) + 1);
    char *encoded = base64_encode(pair, strlen(pair));
    const char *header = arena_printf(arena, "Basic %s", encoded);
    free(encoded);
    return header;
}

/* Returns the provider's tokens, which the caller releases. */
static json_t *redeem_code(const struct attempt *attempt, struct error *err)
{
    const struct provider *provider = attempt->provider;
    const char *client_id = provider->settings.client_id;
    const bool basic = *attempt->client_secret != '\0' && takes_basic(provider->discovery);
    // clang-format off
    const char *const fields[] = {
        "grant_type", "authorization_code",
        "code", attempt->code,
        "redirect_uri", attempt->callback,
        "code_verifier", derive(attempt->secret, "verifier", attempt->arena),
        "client_id", basic ? "" : client_id,
        "client_secret", basic ? "" : attempt->client_secret,
        NULL};
    // clang-format on
    const struct provider_request request = {
        .url = oidc_endpoint(provider->discovery, "token_endpoint", err),
        .authorization = basic ? basic_authorization(client_id, attempt->client_secret, attempt->arena) : NULL,
        .form = oidc_form(fields, attempt->arena)};
    struct oidc_response response;
    if (request.url == NULL || provider_send_limited(&provider->settings, &request, &response, err) != STATUS_OK) {
        error_prefix(err, "Cannot ask the OIDC provider");
        return NULL;
    }
    if (response.status != HTTP_OK) {
        error_set(err, response.status >= HTTP_SERVER_ERROR ? STATUS_UNAVAILABLE : STATUS_PERMISSION_DENIED,
                  "The OIDC provider did not redeem the authorization code: %s",
                  oidc_response_reason(&response, attempt->arena));
        json_decref(response.body);
        return NULL;
    }
    return response.body;
}

static bool has_wanted_claims(const json_t *claims, const struct claim_names *names)
{
    return claims_find(claims, names->label) != NULL &&
           (*names->groups == '\0' || claims_find(claims, names->groups) != NULL);
}

static void merge_claims(json_t *claims, json_t *more)
{
    json_t *verified = json_object_get(more, "email_verified");
    if (json_object_get(claims, "email") == NULL && verified != NULL) {
        json_object_set(claims, "email_verified", verified); /* it belongs to the address */
    }
    json_object_update_missing(claims, more);
}

/* The access token came with the ID token, so it describes the same person, whatever its subject. */
static int add_token_claims(struct attempt *attempt, const char *access_token, json_t *claims, struct error *err)
{
    struct error why = ERROR_INIT;
    struct verified_jwt verified;
    const char *audience = arena_strdup(attempt->arena, attempt->provider->settings.audience);
    const int status = tokens_verify_jwt(&attempt->provider, access_token, audience, true, &verified, &why);
    const struct oidc_settings *settings = &attempt->provider->settings;
    if (status == STATUS_OK) {
        merge_claims(claims, verified.jwt.claims);
        const struct account *account = claims_account(verified.jwt.claims, &settings->claims, settings->issuer,
                                                       verified.expires_at, attempt->arena, ERROR_IGNORED);
        if (account != NULL && !settings->asks_userinfo && !str_eq(account->subject, settings->client_id)) {
            attempt->token_subject = account->subject;
        }
    }
    jwt_clear(&verified.jwt);
    if (status == STATUS_UNAVAILABLE) {
        *err = why;
        return status;
    }
    return STATUS_OK;
}

/* Providers may leave the label and the groups out of the ID token. They are then taken from where a program's would
 * come from, or else from the userinfo endpoint. An account may really lack them, so only an outage is an error. */
static int add_missing_claims(struct attempt *attempt, const char *access_token, json_t *claims, struct error *err)
{
    if (access_token == NULL) {
        return STATUS_OK;
    }
    if (!attempt->provider->settings.asks_userinfo &&
        add_token_claims(attempt, access_token, claims, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (attempt->token_subject == NULL && !has_wanted_claims(claims, &attempt->provider->settings.claims) &&
        json_object_get(attempt->provider->discovery, "userinfo_endpoint") != NULL) {
        struct error why = ERROR_INIT;
        json_t *more = NULL;
        if (tokens_ask_userinfo(attempt->provider, access_token, &more, &why) == STATUS_UNAVAILABLE) {
            *err = why;
            return (int)err->code;
        }
        if (json_equal(json_object_get(more, "sub"), json_object_get(claims, "sub"))) {
            merge_claims(claims, more);
        }
        json_decref(more);
    }
    const struct oidc_settings *settings = &attempt->provider->settings;
    return settings->asks_userinfo && !has_wanted_claims(claims, &settings->claims)
               ? add_token_claims(attempt, access_token, claims, err)
               : STATUS_OK;
}

static int check_id_token(struct attempt *attempt, const char *id_token, struct verified_jwt *verified,
                          struct error *err)
{
    const char *client_id = arena_strdup(attempt->arena, attempt->provider->settings.client_id);
    if (tokens_verify_jwt(&attempt->provider, id_token != NULL ? id_token : "", client_id, true, verified, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const char *nonce = json_string_value(json_object_get(verified->jwt.claims, "nonce"));
    if (!str_eq(nonce, derive(attempt->secret, "nonce", attempt->arena))) {
        return jwt_refuse(err, "the ID token belongs to another login");
    }
    return STATUS_OK;
}

static const struct account *account_of(struct attempt *attempt, struct error *err)
{
    json_t *tokens = redeem_code(attempt, err);
    if (tokens == NULL) {
        return NULL;
    }
    const struct account *account = NULL;
    struct verified_jwt id;
    if (check_id_token(attempt, json_string_value(json_object_get(tokens, "id_token")), &id, err) == STATUS_OK &&
        add_missing_claims(attempt, json_string_value(json_object_get(tokens, "access_token")), id.jwt.claims, err) ==
            STATUS_OK) {
        /* Not the settings' issuer, which may have changed since the ID token was verified. */
        const char *issuer = json_string_value(json_object_get(id.jwt.claims, "iss"));
        account = claims_account(id.jwt.claims, &attempt->provider->settings.claims, issuer, id.expires_at,
                                 attempt->arena, err);
    }
    jwt_clear(&id.jwt);
    json_decref(tokens);
    return account;
}

static int check_callback(const Covey__V1__FinishLoginRequest *request, const struct attempt *attempt,
                          struct error *err)
{
    struct arena *arena = attempt->arena;
    if (attempt->secret == NULL || !str_eq(request->state, derive(attempt->secret, "state", arena))) {
        return error_set(err, STATUS_PERMISSION_DENIED,
                         "This login has expired, or was not started in this browser. Log in again");
    }
    if (*request->error != '\0' || *request->code == '\0') {
        return error_set(err, STATUS_PERMISSION_DENIED, "The OIDC provider refused the login: %s %s",
                         oidc_printable(request->error, arena), oidc_printable(request->error_description, arena));
    }
    return STATUS_OK;
}

int oidc__finish_login(struct rpc_call *call, const Covey__V1__FinishLoginRequest *request,
                       Covey__V1__Redirect **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct attempt attempt = {.arena = arena, .secret = attempt_secret(request->cookies, arena), .code = request->code};
    if (check_callback(request, &attempt, err) != STATUS_OK ||
        (attempt.callback = callback_url(request->host, arena, err)) == NULL ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_client_secret, &attempt, NULL, err) != STATUS_OK ||
        (attempt.provider = discovered_provider(err)) == NULL) {
        return (int)err->code;
    }
    const struct account *account = account_of(&attempt, err);
    provider_unref(attempt.provider);
    char *cookie = NULL;
    if (account == NULL ||
        (attempt.token_subject != NULL && !str_eq(attempt.token_subject, account->subject) &&
         roles_link_subject(account, attempt.token_subject, err) != STATUS_OK) ||
        logins_start(call, account, &cookie, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = redirect_to(UI_PATH, arena);
    (*response)->login_cookie = cookie;
    (*response)->attempt_cookie = arena_printf(arena, ATTEMPT_COOKIE_FORMAT, "", 0);
    return STATUS_OK;
}

int oidc__logout(struct rpc_call *call, const Covey__V1__Empty *request, Covey__V1__Redirect **response,
                 struct error *err, void *ud)
{
    Covey__V1__Redirect *redirect = redirect_to(UI_PATH, rpc_arena(call));
    if (logins_end(call, &redirect->login_cookie, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = redirect;
    return STATUS_OK;
}
