/* See provider.h. One thread at a time fetches; others that need new keys wait for its result. */
#include "provider.h"

#include "proto/core/speedup.h"
#include "server/agent/system/conditions.h"
#include "server/core/base/view.h"
#include "server/model/keys/server_keys.h"

#include <stdlib.h>
#include <string.h>

#define STORED_KEY "oidc_provider" /* in the local database */

enum {
    REFRESH_MS = 60 * 60 * 1000,
    RETRY_MS = 30 * 1000,     /* after a failure */
    FETCH_GAP_MS = 10 * 1000, /* at least, because anybody can send a token with an unknown key */
    HTTP_OK = 200,
};

static struct {
    pthread_mutex_t lock; /* protects the rest */
    pthread_cond_t fetch_ended;
    const struct view *view; /* whose settings `current` has */
    struct provider *current;
    uint64_t generation;
    json_t *fetched; /* by the last successful fetch, perhaps of another issuer */
    bool fetching;
    struct attempt {
        bool made; /* false if there was none since the issuer or its authorities were set */
        int64_t began_ms, ended_ms, began_unix;
        struct error outcome;
    } last;
} state = {.lock = PTHREAD_MUTEX_INITIALIZER, .fetch_ended = PTHREAD_COND_INITIALIZER};

/* ---- the current provider ---- */

static const char *setting(const struct view *view, const char *key, struct arena *arena)
{
    const char *value = key_value(&server_keys, key, view_config(view, key));
    return arena_strdup(arena, value != NULL ? value : "");
}

static struct oidc_settings settings_read(const struct view *view, struct arena *arena)
{
    const char *client_id = setting(view, "oidc.client.id", arena);
    const char *device_client_id = setting(view, "oidc.device.client.id", arena);
    return (struct oidc_settings){
        .issuer = setting(view, "oidc.issuer", arena),
        .authorities = setting(view, "oidc.ca_cert", arena),
        .client_id = client_id,
        .device_client_id = *device_client_id != '\0' ? device_client_id : client_id,
        .audience = setting(view, "oidc.audience", arena),
        .scopes = oidc_scopes_split(setting(view, "oidc.scopes", arena), arena),
        .claims = {setting(view, "oidc.claim", arena), setting(view, "oidc.groups.claim", arena)},
        .asks_userinfo = str_eq(setting(view, "oidc.tokens", arena), "userinfo")};
}

void provider_unref(struct provider *provider)
{
    if (provider != NULL && atomic_fetch_sub(&provider->references, 1) == 1) {
        jwt_keys_free(provider->keys);
        json_decref(provider->fetched);
        arena_clear(&provider->arena);
        free(provider);
    }
}

static void rebuild_locked(void)
{
    provider_unref(state.current);
    state.current = NULL;
    if (view_oidc_issuer(state.view) == NULL) {
        return;
    }
    struct provider *provider = state.current = xcalloc(1, sizeof *provider);
    atomic_init(&provider->references, 1);
    arena_init(&provider->arena);
    provider->generation = ++state.generation;
    provider->settings = settings_read(state.view, &provider->arena);
    const json_t *discovery = json_object_get(state.fetched, "discovery");
    if (oidc_discovery_check(discovery, provider->settings.issuer, ERROR_IGNORED) == STATUS_OK) {
        provider->fetched = json_incref(state.fetched);
        provider->discovery = discovery;
        provider->keys = jwt_keys_import(json_object_get(state.fetched, "jwks"), ERROR_IGNORED);
    }
}

static bool differs(const struct view *view, const char *key)
{
    return state.view == NULL || !str_eq(view_config(view, key), view_config(state.view, key));
}

/* Following the view here, and not by a notification, means that no request sees settings older than its view. */
static void follow_view_locked(void)
{
    const struct view *view = view_get();
    bool changed = false;
    for (size_t i = 0; view != state.view && i < server_keys.count; i++) {
        const char *key = server_keys.keys[i].name;
        changed = changed || (str_prefix(key, "oidc.") && differs(view, key));
    }
    if (changed && (differs(view, "oidc.issuer") || differs(view, "oidc.ca_cert"))) {
        state.last = (struct attempt){0};
    }
    if (state.view != NULL) {
        view_unref(state.view);
    }
    state.view = view;
    if (changed) {
        rebuild_locked();
    }
}

static struct provider *get_locked(void)
{
    follow_view_locked();
    if (state.current != NULL) {
        atomic_fetch_add(&state.current->references, 1);
    }
    return state.current;
}

struct provider *provider_get(void)
{
    pthread_mutex_lock(&state.lock);
    struct provider *provider = get_locked();
    pthread_mutex_unlock(&state.lock);
    return provider;
}

struct provider *provider_require(struct error *err)
{
    struct provider *provider = provider_get();
    if (provider == NULL) {
        error_set(err, STATUS_FAILED_PRECONDITION, "OIDC is not configured: set oidc.issuer and oidc.client.id");
    }
    return provider;
}

void provider_load(void)
{
    char *text = local_state_get(the_daemon->local, STORED_KEY);
    state.fetched = text != NULL ? json_loads(text, 0, NULL) : NULL;
    free(text);
}

/* ---- fetching ---- */

static json_t *get_json(const struct oidc_settings *settings, const char *url, struct error *err)
{
    struct oidc_response response;
    if (provider_send(settings, &(struct provider_request){.url = url}, &response, err) != STATUS_OK) {
        return NULL;
    }
    if (response.status != HTTP_OK || json_object_size(response.body) == 0) {
        error_set(err, STATUS_UNAVAILABLE, "%s: HTTP status %d%s", url, response.status,
                  response.status == HTTP_OK ? ", but no JSON object" : "");
        json_decref(response.body);
        return NULL;
    }
    return response.body;
}

/* A set without usable keys is returned too: it withdraws the former keys. */
static json_t *fetch(const struct oidc_settings *settings, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    json_t *discovery = get_json(settings, oidc_discovery_url(settings->issuer, &arena), err);
    arena_clear(&arena);
    const bool matches = discovery != NULL && oidc_discovery_check(discovery, settings->issuer, err) == STATUS_OK;
    const char *url = matches ? oidc_endpoint(discovery, "jwks_uri", err) : NULL;
    json_t *set = url != NULL ? get_json(settings, url, err) : NULL;
    if (set != NULL && !json_is_array(json_object_get(set, "keys"))) {
        error_set(err, STATUS_UNAVAILABLE, "%s: the response is not a key set", url);
    } else if (set != NULL) {
        jwt_keys_free(jwt_keys_import(set, err));
        return json_pack("{s:o, s:o}", "discovery", discovery, "jwks", set);
    }
    json_decref(set);
    json_decref(discovery);
    return NULL;
}

int provider_check(const struct oidc_settings *settings, struct error *err)
{
    struct error why = ERROR_INIT;
    json_t *fetched = fetch(settings, &why);
    if (fetched != NULL && settings->asks_userinfo) {
        (void)oidc_endpoint(json_object_get(fetched, "discovery"), "userinfo_endpoint", &why);
    }
    json_decref(fetched);
    return why.code == STATUS_OK ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "%s", why.text);
}

static void store(const json_t *fetched)
{
    struct error err = ERROR_INIT;
    char *text = json_dumps(fetched, JSON_COMPACT);
    if (local_state_set(the_daemon->local, STORED_KEY, text, &err) != STATUS_OK) {
        log_warn("oidc.store", "error=\"%s\"", err.text); /* they are still used until the daemon stops */
    }
    free(text);
}

/* The cause leaves out the details, which have durations; they are in the log. */
static void report(const struct provider *provider, const struct error *outcome)
{
    struct condition condition = {.kind = WARNING_OIDC_PROVIDER, .object = CONDITION_HOST};
    if (outcome->code == STATUS_OK) {
        condition_clear(&condition);
        return;
    }
    log_warn("oidc.fetch", "error=\"%s\"", outcome->text);
    char *cause = xasprintf("Cannot get the keys of the OIDC provider %s", provider->settings.issuer);
    condition.cause = cause;
    condition_set(&condition);
    free(cause);
}

/* Releases the lock while it fetches. */
static void fetch_locked(void)
{
    struct provider *provider = state.current;
    struct attempt attempt = {.made = true, .began_ms = time_mono_ms(), .began_unix = time_unix_ns() / 1000000000};
    atomic_fetch_add(&provider->references, 1);
    state.fetching = true;
    pthread_mutex_unlock(&state.lock);
    json_t *fetched = fetch(&provider->settings, &attempt.outcome);
    const bool changed = fetched != NULL && !json_equal(fetched, state.fetched); /* only a fetch replaces it */
    if (changed) {
        store(fetched);
    }
    report(provider, &attempt.outcome);
    pthread_mutex_lock(&state.lock);
    follow_view_locked();
    if (state.current != NULL && str_eq(state.current->settings.issuer, provider->settings.issuer)) {
        attempt.ended_ms = time_mono_ms();
        state.last = attempt;
    }
    if (changed) {
        json_decref(state.fetched);
        state.fetched = json_incref(fetched);
        rebuild_locked();
        daemon_changed(); /* the gateway may keep responses for tokens of a withdrawn key */
    }
    state.fetching = false;
    pthread_cond_broadcast(&state.fetch_ended);
    json_decref(fetched);
    provider_unref(provider);
}

/* How long ago the last attempt ended; very long if there was none. */
static int64_t attempt_age_ms_locked(void)
{
    return state.last.made ? time_mono_ms() - state.last.ended_ms : INT64_MAX;
}

void provider_refresh_if_due(void)
{
    pthread_mutex_lock(&state.lock);
    follow_view_locked();
    const int64_t interval_ms = speedup_shorten(state.last.outcome.code == STATUS_OK ? REFRESH_MS : RETRY_MS);
    if (state.current == NULL) {
        report(NULL, ERROR_IGNORED);
    } else if (!state.fetching && attempt_age_ms_locked() >= interval_ms) {
        fetch_locked();
    }
    pthread_mutex_unlock(&state.lock);
}

/* Whether the last attempt answers the question. It does not if it is old. Nor does a success before the token was
 * issued, because the provider may have added the key since: such a token waits for the gap to pass, since a refusal
 * would make its owner log in again. */
static bool last_attempt_suffices_locked(int64_t issued_at)
{
    return attempt_age_ms_locked() < speedup_shorten(FETCH_GAP_MS) &&
           (state.last.outcome.code != STATUS_OK || issued_at < state.last.began_unix);
}

/* Returns when there is another generation, or an attempt that suffices or that began after this call. */
static void wait_for_attempt_locked(uint64_t generation, int64_t issued_at)
{
    const int64_t asked_ms = time_mono_ms();
    bool stopping = false;
    while (!stopping && state.current != NULL && state.current->generation == generation &&
           !last_attempt_suffices_locked(issued_at) && !(state.last.made && state.last.began_ms >= asked_ms)) {
        const int64_t pause_ms = speedup_shorten(FETCH_GAP_MS) - attempt_age_ms_locked();
        if (state.fetching) {
            pthread_cond_wait(&state.fetch_ended, &state.lock);
        } else if (pause_ms > 0) {
            pthread_mutex_unlock(&state.lock);
            stopping = !background_pause(pause_ms);
            pthread_mutex_lock(&state.lock);
        } else {
            fetch_locked();
        }
    }
}

int provider_refresh(struct provider **provider, int64_t issued_at, bool may_wait, struct error *err)
{
    pthread_mutex_lock(&state.lock);
    if (!may_wait && !last_attempt_suffices_locked(issued_at)) {
        pthread_mutex_unlock(&state.lock);
        return RPC_LATER;
    }
    if (may_wait) {
        wait_for_attempt_locked((*provider)->generation, issued_at);
    }
    struct provider *current = get_locked();
    const struct error outcome = state.last.outcome;
    pthread_mutex_unlock(&state.lock);
    if (current != NULL) {
        provider_unref(*provider);
        *provider = current;
    }
    if (outcome.code != STATUS_OK || (*provider)->keys == NULL) {
        return error_set(err, STATUS_UNAVAILABLE, "The keys of the OIDC provider are unavailable; try again later");
    }
    return STATUS_OK;
}
