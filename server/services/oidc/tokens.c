/* See tokens.h. */
#include "tokens.h"

#include "proto/core/speedup.h"
#include "proto/rpc/bearer.h"
#include "token_cache.h"

#include <stdlib.h>
#include <string.h>

enum {
    USERINFO_FRESH_MS = 5 * 60 * 1000,
    USERINFO_RETRY_MS = 30 * 1000, /* after a refusal, or after the provider has not answered */
    /* The end of an opaque token is unknown. It is assumed to be this long after the provider last accepted it. */
    USERINFO_VALID_S = 60 * 60,
    HTTP_OK = 200,
    HTTP_BAD_REQUEST = 400,
    HTTP_UNAUTHORIZED = 401,
    HTTP_FORBIDDEN = 403,
};

static int64_t now_unix(void)
{
    return time_unix_ns() / 1000000000;
}

/* ---- signed tokens ---- */

static int verify_signature(struct provider **provider, const struct jwt *jwt, bool may_wait, struct error *err)
{
    struct error why = ERROR_INIT;
    int status = (*provider)->keys != NULL ? jwt_verify(jwt, (*provider)->keys, &why) : STATUS_NOT_FOUND;
    const json_t *claim = json_object_get(jwt->claims, "iat");
    const int64_t issued_at = json_is_integer(claim) ? json_integer_value(claim) : now_unix();
    /* The first new keys may come from a fetch that was already under way. */
    uint64_t tried = 0;
    for (int round = 0; round < 2 && status == STATUS_NOT_FOUND && tried != (*provider)->generation; round++) {
        tried = (*provider)->generation;
        const int refreshed = provider_refresh(provider, issued_at, may_wait, err);
        if (refreshed != STATUS_OK) {
            return refreshed;
        }
        status = jwt_verify(jwt, (*provider)->keys, &why);
    }
    if (status == STATUS_NOT_FOUND) {
        return jwt_refuse(err, "%s", why.text);
    }
    if (status != STATUS_OK) {
        *err = why;
    }
    return status;
}

static int check_claims(const struct provider *provider, const char *audience, struct verified_jwt *token,
                        struct error *err)
{
    const struct oidc_settings *settings = &provider->settings;
    const struct jwt_expectation expected = {
        settings->issuer, audience, {settings->client_id, settings->device_client_id}, now_unix()};
    return jwt_check_claims(&token->jwt, &expected, &token->expires_at, err);
}

int tokens_verify_jwt(struct provider **provider, const char *token, const char *audience, bool may_wait,
                      struct verified_jwt *out, struct error *err)
{
    /* The claims come first, so that an expired or foreign token causes no fetch. */
    if (jwt_decode(token, &out->jwt, err) != STATUS_OK || check_claims(*provider, audience, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = verify_signature(provider, &out->jwt, may_wait, err);
    if (status != STATUS_OK) {
        return status;
    }
    /* During a wait, the token may have expired and the settings may have changed. */
    return may_wait ? check_claims(*provider, audience, out, err) : STATUS_OK;
}

static int authenticate_jwt(struct provider **provider, const char *token, const char *digest, bool may_wait,
                            struct arena *arena, const struct account **account, struct error *err)
{
    struct cached_token cached;
    if (token_cache_get(digest, (*provider)->generation, &cached, arena) && now_unix() < cached.account->expires_at) {
        *account = cached.account;
        return STATUS_OK;
    }
    struct verified_jwt verified;
    const char *audience = arena_strdup(arena, (*provider)->settings.audience);
    int status = tokens_verify_jwt(provider, token, audience, may_wait, &verified, err);
    const struct oidc_settings *settings = &(*provider)->settings;
    if (status == STATUS_OK) {
        *account =
            claims_account(verified.jwt.claims, &settings->claims, settings->issuer, verified.expires_at, arena, err);
        status = *account != NULL ? STATUS_OK : (int)err->code;
    }
    if (status == STATUS_OK && str_eq(settings->audience, audience)) {
        token_cache_put(digest, &(struct cached_token){.generation = (*provider)->generation, .account = *account});
    }
    jwt_clear(&verified.jwt);
    return status;
}

/* ---- opaque tokens ---- */

static int refuse_opaque(struct error *err)
{
    return jwt_refuse(err, "the provider does not accept it; it may have expired");
}

int tokens_ask_userinfo(const struct provider *provider, const char *token, json_t **claims, struct error *err)
{
    *claims = NULL;
    struct error why = ERROR_INIT;
    struct oidc_response response = {0};
    char *authorization = xasprintf("Bearer %s", token);
    const struct provider_request request = {oidc_endpoint(provider->discovery, "userinfo_endpoint", &why),
                                             authorization};
    const bool answered =
        request.url != NULL && provider_send_limited(&provider->settings, &request, &response, &why) == STATUS_OK;
    free(authorization);
    if (response.status == HTTP_OK && json_object_size(response.body) > 0) {
        *claims = response.body;
        return STATUS_OK;
    }
    json_decref(response.body);
    if (response.status == HTTP_BAD_REQUEST || response.status == HTTP_UNAUTHORIZED ||
        response.status == HTTP_FORBIDDEN) {
        return refuse_opaque(err);
    }
    if (answered) {
        error_set(&why, STATUS_UNAVAILABLE, "HTTP status %d without claims", response.status);
    }
    return error_set(err, STATUS_UNAVAILABLE, "The OIDC provider cannot check the token now: %s", why.text);
}

static int ask_for_account(struct provider **provider, const char *token, struct arena *arena,
                           const struct account **account, struct error *err)
{
    json_t *claims = NULL;
    if (((*provider)->discovery == NULL && provider_refresh(provider, 0, true, err) != STATUS_OK) ||
        tokens_ask_userinfo(*provider, token, &claims, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct oidc_settings *settings = &(*provider)->settings;
    *account = claims_account(claims, &settings->claims, settings->issuer, now_unix() + USERINFO_VALID_S, arena, err);
    json_decref(claims);
    return *account != NULL ? STATUS_OK : (int)err->code;
}

static int authenticate_opaque(struct provider **provider, const char *token, const char *digest, bool may_wait,
                               struct arena *arena, const struct account **account, struct error *err)
{
    const uint64_t generation = (*provider)->generation;
    struct cached_token cached = {0};
    const bool found = token_cache_get(digest, generation, &cached, arena) &&
                       (cached.account == NULL || now_unix() < cached.account->expires_at);
    if (found && time_mono_ms() < cached.fresh_until_ms) {
        *account = cached.account;
        return *account != NULL ? STATUS_OK : refuse_opaque(err);
    }
    if (!may_wait) {
        return RPC_LATER;
    }
    struct error why = ERROR_INIT;
    const int status = ask_for_account(provider, token, arena, account, &why);
    const bool remains_valid = status == STATUS_UNAVAILABLE && found && cached.account != NULL;
    if (remains_valid) {
        *account = cached.account;
    }
    if (status != STATUS_UNAVAILABLE || remains_valid) {
        const int64_t fresh_ms = speedup_shorten(status == STATUS_OK ? USERINFO_FRESH_MS : USERINFO_RETRY_MS);
        token_cache_put(digest, &(struct cached_token){generation, time_mono_ms() + fresh_ms, *account});
    }
    if (*account == NULL) {
        *err = why;
        return status;
    }
    return STATUS_OK;
}

/* ---- bearer tokens ---- */

static int check_form(const char *token, size_t length, struct error *err)
{
    if (length == 0) {
        return error_because(err, CAUSE_TOKEN, STATUS_UNAUTHENTICATED, "An OIDC token is required");
    }
    if (length > BEARER_TOKEN_BYTES_MAX) {
        return jwt_refuse(err, "it is longer than %d bytes", BEARER_TOKEN_BYTES_MAX);
    }
    for (size_t i = 0; i < length; i++) {
        if (token[i] <= ' ' || token[i] > '~' || token[i] == '"') {
            return jwt_refuse(err, "it has characters that no token has");
        }
    }
    return STATUS_OK;
}

int tokens_authenticate(const char *token, bool may_wait, struct arena *arena, const struct account **account,
                        struct error *err)
{
    *account = NULL;
    struct provider *provider = provider_get();
    if (provider == NULL) {
        return STATUS_OK;
    }
    const size_t length = strlen(token);
    int status = check_form(token, length, err);
    if (status == STATUS_OK) {
        char digest[FINGERPRINT_SIZE];
        sha256_hex(token, length, digest);
        status = provider->settings.asks_userinfo
                     ? authenticate_opaque(&provider, token, digest, may_wait, arena, account, err)
                     : authenticate_jwt(&provider, token, digest, may_wait, arena, account, err);
    }
    provider_unref(provider);
    return status;
}
