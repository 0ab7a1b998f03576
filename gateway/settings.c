/* See settings.h. */
#include "settings.h"

#include "covey/internal/v1/control.pb-c.h"

#include <stdlib.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the next one */
static struct gateway_settings *last;

static struct gateway_settings *settings_ref(struct gateway_settings *settings)
{
    atomic_fetch_add(&settings->refs, 1);
    return settings;
}

void settings_unref(struct gateway_settings *settings)
{
    if (settings != NULL && atomic_fetch_sub(&settings->refs, 1) == 1) {
        arena_clear(&settings->arena);
        free(settings);
    }
}

static void remember(struct gateway_settings *settings)
{
    pthread_mutex_lock(&lock);
    struct gateway_settings *former = last;
    last = settings;
    pthread_mutex_unlock(&lock);
    settings_unref(former);
}

void settings_forget(void)
{
    remember(NULL);
}

static void copy_settings(struct gateway_settings *out, const Covey__Internal__V1__BrowserAccess *access)
{
    struct arena *arena = &out->arena;
    out->known = true;
    out->origin = arena_strdup(arena, access->origin);
    out->methods = arena_strdup(arena, access->methods);
    out->headers = arena_strdup(arena, access->headers);
    out->credentials = access->credentials;
    out->challenge_count = access->n_challenge / 2;
    out->challenge = arena_alloc(arena, (out->challenge_count + 1) * sizeof *out->challenge);
    for (size_t i = 0; i < out->challenge_count; i++) {
        out->challenge[i] = (struct param){arena_strdup(arena, access->challenge[2 * i]),
                                           arena_strdup(arena, access->challenge[2 * i + 1])};
    }
}

static void on_settings(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    struct request *r = ud;
    struct gateway_settings *settings = xcalloc(1, sizeof *settings);
    atomic_init(&settings->refs, 1);
    arena_init(&settings->arena);
    if (status == STATUS_OK) {
        settings->changes = r->settings_changes;
        settings->until_ms = time_mono_ms() + GATEWAY_KEEP_MS;
        copy_settings(settings, (const Covey__Internal__V1__BrowserAccess *)response);
    } else {
        log_debug("gateway.settings", "error=\"%s\"", err->text);
    }
    r->settings = settings_ref(settings);
    remember(settings);
    request_wake(r);
    request_unref(r);
}

bool settings_ready(struct request *r)
{
    if (r->settings != NULL) {
        return true;
    }
    r->settings_changes = keep_changes();
    pthread_mutex_lock(&lock);
    if (last != NULL && last->changes == r->settings_changes && time_mono_ms() < last->until_ms) {
        r->settings = settings_ref(last);
    }
    pthread_mutex_unlock(&lock);
    if (r->settings != NULL) {
        return true;
    }
    const Covey__V1__Empty message = COVEY__V1__EMPTY__INIT;
    request_ref(r);
    request_suspend(r);
    rpc_unary_async(gateway_channel(), registry_method_by_name("covey.internal.v1.Control", "GetBrowserAccess"),
                    &message.base, &(struct rpc_options){0}, on_settings, r);
    return false;
}
