/* covey.v1.Oidc, the challenge of a 401 response, the check of changed settings, and the periodic work. */
#include "browser.h"
#include "proto/core/speedup.h"
#include "proto/rpc/bearer.h"
#include "server/cluster/noun.h"
#include "server/core/events/token_watch.h"
#include "server/services/config/watch.h"
#include "tokens.h"

#include <stdcountof.h>
#include <string.h>

enum { TICK_MS = 5000 };

static const char *scopes_joined(const struct oidc_settings *settings, const char *separator, struct arena *arena)
{
    const char *text = arena_strdup(arena, settings->scopes[0]);
    for (char **scope = settings->scopes + 1; *scope != NULL; scope++) {
        text = arena_printf(arena, "%s%s%s", text, separator, *scope);
    }
    return text;
}

/* incus and lxc each read their own headers. lxc expects the scopes as a JSON array. */
static const char *const *challenge(struct arena *arena)
{
    struct provider *provider = provider_get();
    if (provider == NULL) {
        return arena_alloc(arena, sizeof(char *));
    }
    const struct oidc_settings *settings = &provider->settings;
    const char *issuer = arena_strdup(arena, settings->issuer), *audience = arena_strdup(arena, settings->audience);
    const char *client_id = arena_strdup(arena, settings->device_client_id);
    // clang-format off
    const char *const headers[] = {
        "www-authenticate", "Bearer",
        "x-incus-oidc-issuer", issuer,
        "x-incus-oidc-clientid", client_id,
        "x-incus-oidc-audience", audience,
        "x-incus-oidc-scopes", scopes_joined(settings, ",", arena),
        "x-lxd-oidc-issuer", issuer,
        "x-lxd-oidc-clientid", client_id,
        "x-lxd-oidc-audience", audience,
        "x-lxd-oidc-scopes", arena_printf(arena, "[\"%s\"]", scopes_joined(settings, "\",\"", arena)),
        "x-lxd-oidc-groups-claim", arena_strdup(arena, settings->claims.groups),
        NULL};
    // clang-format on
    provider_unref(provider);
    return arena_memdup(arena, headers, sizeof headers);
}

static int get_provider(struct rpc_call *call, const Covey__V1__Empty *request, Covey__V1__OidcProvider **response,
                        struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct provider *provider = provider_require(err);
    if (provider == NULL) {
        return (int)err->code;
    }
    Covey__V1__OidcProvider *out = *response = arena_alloc(arena, sizeof *out);
    covey__v1__oidc_provider__init(out);
    out->issuer = arena_strdup(arena, provider->settings.issuer);
    out->client_id = arena_strdup(arena, provider->settings.device_client_id);
    out->audience = arena_strdup(arena, provider->settings.audience);
    out->scopes = oidc_scopes_split(scopes_joined(&provider->settings, " ", arena), arena);
    while (out->scopes[out->n_scopes] != NULL) {
        out->n_scopes++;
    }
    provider_unref(provider);
    return STATUS_OK;
}

/* ---- changes of the settings ---- */

static bool is_changed(const struct settings *values, const char *key)
{
    struct arena arena;
    arena_init(&arena);
    const bool changed = !str_eq(settings_get(values, key), config_effective(key, &arena));
    arena_clear(&arena);
    return changed;
}

/* The provider is asked only about the keys that it can confirm, so the others can be changed while it is down. */
static int check_settings(const struct settings *values, struct error *err)
{
    const char *authorities = settings_get(values, "oidc.ca_cert");
    const struct oidc_settings settings = {.issuer = settings_get(values, "oidc.issuer"),
                                           .authorities = authorities != NULL ? authorities : "",
                                           .asks_userinfo = str_eq(settings_get(values, "oidc.tokens"), "userinfo")};
    const bool asks = is_changed(values, "oidc.issuer") || is_changed(values, "oidc.ca_cert") ||
                      (settings.asks_userinfo && is_changed(values, "oidc.tokens"));
    if (settings.issuer != NULL && asks && provider_check(&settings, err) != STATUS_OK) {
        return error_prefix(err, "Cannot use oidc.issuer \"%.300s\"%s", settings.issuer,
                            authorities != NULL ? " with oidc.ca_cert" : "");
    }
    return STATUS_OK;
}

static void *tick_main(void *ud)
{
    do {
        provider_refresh_if_due();
        token_watches_end_expired();
    } while (background_pause(speedup_shorten(TICK_MS)));
    return NULL;
}

/* A member that has never had a provider has no thread for it. */
static void settings_changed_to(const struct settings *values)
{
    static bool ticking;
    if (!ticking && settings_get(values, "oidc.issuer") != NULL) {
        ticking = background_start("oidc", tick_main, NULL) == 0;
    }
}

static void bind_oidc(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_Oidc, GetProvider, get_provider),
        RPC_METHOD(Api_Oidc, BeginLogin, oidc__begin_login),
        RPC_METHOD(Api_Oidc, FinishLogin, oidc__finish_login),
        RPC_METHOD(Api_Oidc, Logout, oidc__logout),
    };
    static const struct bearer_verifier verifier = {tokens_authenticate, challenge};
    static const struct config_watcher watcher = {"oidc.", check_settings, settings_changed_to};
    provider_load();
    bearer_set_verifier(&verifier);
    config_watch(&watcher);
    rpc_bind("covey.v1.Oidc", bindings, countof(bindings), NULL);
}

const struct noun oidc_noun = {.bind = bind_oidc};
