/* Requests to the provider. See provider.h. */
#include "provider.h"

#include "server/agent/images/download.h"
#include "server/core/base/daemon.h"
#include "server/services/config/watch.h"

enum {
    HELPER_SLACK_MS = 10 * 1000, /* for starting the helper on a loaded host */
    /* Each request costs a process here, and the provider may block a member that floods it. */
    LIMITED_GAP_MS = 50,
    LIMITED_BURST = 50,
};

int provider_send(const struct oidc_settings *settings, const struct provider_request *request,
                  struct oidc_response *response, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    json_t *proxies = oidc_url_is_loopback(request->url)
                          ? NULL
                          : json_pack("{s:s, s:s}", "https", config_effective("core.proxy_https", &arena), "ignore",
                                      config_effective("core.proxy_ignore_hosts", &arena));
    json_t *command =
        json_pack("{s:s, s:s, s:s*, s:s*, s:s, s:o*, s:i}", "method", request->form ? "POST" : "GET", "url",
                  request->url, "authorization", request->authorization, "form", request->form, "authorities",
                  settings->authorities, "proxies", proxies, "timeout_ms", OIDC_REQUEST_MS);
    arena_clear(&arena);
    json_t *result = NULL;
    *response = (struct oidc_response){0};
    if (host_run_downloader(the_daemon->host, "request", command, OIDC_REQUEST_MS + HELPER_SLACK_MS, &result, err) !=
        STATUS_OK) {
        return err->code = STATUS_UNAVAILABLE;
    }
    *response = oidc_response_read(result);
    json_decref(result);
    return STATUS_OK;
}

static bool take_turn(void)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the next one */
    static int64_t paid_until_ms;
    const int64_t now_ms = time_mono_ms();
    pthread_mutex_lock(&lock);
    const bool allowed = paid_until_ms < now_ms + (int64_t)LIMITED_BURST * LIMITED_GAP_MS;
    if (allowed) {
        paid_until_ms = (paid_until_ms > now_ms ? paid_until_ms : now_ms) + LIMITED_GAP_MS;
    }
    pthread_mutex_unlock(&lock);
    return allowed;
}

int provider_send_limited(const struct oidc_settings *settings, const struct provider_request *request,
                          struct oidc_response *response, struct error *err)
{
    if (!take_turn()) {
        *response = (struct oidc_response){0};
        return error_set(err, STATUS_UNAVAILABLE, "a member sends it at most %d requests a second",
                         1000 / LIMITED_GAP_MS);
    }
    return provider_send(settings, request, response, err);
}
