/* See oidc_flows.h. */
#include "client/cli/core/oidc_flows.h"

#include "server/helpers/download/download.h"
#include "server/model/keys/oidc_rules.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    POLL_S_DEFAULT = 5, /* RFC 8628; also the step by which the provider can slow the polling down */
    POLL_S_MAX = 60,
    CONFIRM_S_MAX = 30 * 60,
    HTTP_OK = 200,
    HTTP_TOO_MANY_REQUESTS = 429,
    HTTP_SERVER_ERROR = 500,
};

struct flow {
    const json_t *provider;
    json_t *discovery;
    struct arena arena;
};

static struct error web_error; /* set once */

static void start_web(void)
{
    (void)web_init(NULL, &web_error);
}

int64_t oidc_seconds(const json_t *response, const char *name)
{
    int64_t seconds = json_integer_value(json_object_get(response, name));
    if (seconds == 0 && parse_i64(json_text(response, name), 0, INT32_MAX, &seconds) != 0) {
        return 0;
    }
    return seconds > 0 && seconds <= INT32_MAX ? seconds : 0;
}

/* Sends GET, or POST if there is a form. An outage is an error, but a refusal is not. */
static int send_request(struct flow *flow, const char *url, const char *form, struct oidc_response *response,
                        struct error *err)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, start_web);
    struct error why = web_error;
    json_t *request =
        json_pack("{s:s, s:s, s:s*, s:o*, s:i}", "method", form != NULL ? "POST" : "GET", "url", url, "form", form,
                  "proxies", oidc_url_is_loopback(url) ? NULL : json_object(), "timeout_ms", OIDC_REQUEST_MS);
    json_t *result = json_object();
    const bool answered = why.code == STATUS_OK && web_request(request, result, &why) == STATUS_OK;
    *response = oidc_response_read(result);
    json_decref(request);
    json_decref(result);
    if (answered && response->status < HTTP_SERVER_ERROR && response->status != HTTP_TOO_MANY_REQUESTS) {
        return STATUS_OK;
    }
    error_set(err, STATUS_UNAVAILABLE, "Cannot ask the OIDC provider: %s",
              answered ? oidc_response_reason(response, &flow->arena) : why.text);
    json_decref(response->body);
    response->body = NULL;
    return STATUS_UNAVAILABLE;
}

static int post_form(struct flow *flow, const char *endpoint, const char *const *fields, struct oidc_response *response,
                     struct error *err)
{
    const char *url = oidc_endpoint(flow->discovery, endpoint, err);
    if (url == NULL) {
        return error_prefix(err, "Cannot log in");
    }
    return send_request(flow, url, oidc_form(fields, &flow->arena), response, err);
}

/* Call flow_end() also after an error. */
static int flow_begin(struct flow *flow, const json_t *provider, struct error *err)
{
    *flow = (struct flow){.provider = provider};
    arena_init(&flow->arena);
    const char *issuer = json_text(provider, "issuer");
    if (oidc_issuer_check(issuer, err) != STATUS_OK) {
        return error_prefix(err, "The server's OIDC issuer is invalid");
    }
    struct oidc_response response = {0};
    if (send_request(flow, oidc_discovery_url(issuer, &flow->arena), NULL, &response, err) != STATUS_OK) {
        return (int)err->code;
    }
    flow->discovery = response.body;
    if (oidc_discovery_check(flow->discovery, issuer, err) != STATUS_OK) {
        err->code = STATUS_UNAVAILABLE;
        return error_prefix(err, "Cannot ask the OIDC provider (HTTP status %d)", response.status);
    }
    return STATUS_OK;
}

static void flow_end(struct flow *flow)
{
    json_decref(flow->discovery);
    arena_clear(&flow->arena);
}

/* Takes the response's body, which must have `field`. */
static int take_body(struct flow *flow, const struct oidc_response *response, const char *field, json_t **body,
                     struct error *err)
{
    if (response->status == HTTP_OK && *json_text(response->body, field) != '\0') {
        *body = response->body;
        return STATUS_OK;
    }
    error_set(err, STATUS_PERMISSION_DENIED, "The OIDC provider refused the login: %s",
              oidc_response_reason(response, &flow->arena));
    json_decref(response->body);
    return STATUS_PERMISSION_DENIED;
}

static const char *scopes_of(struct flow *flow)
{
    const json_t *scopes = json_object_get(flow->provider, "scopes");
    const char *text = "";
    for (size_t i = 0; i < json_array_size(scopes); i++) {
        text =
            arena_printf(&flow->arena, "%s%s%s", text, i > 0 ? " " : "", json_string_value(json_array_get(scopes, i)));
    }
    return text;
}

/* Google requires a secret even from clients on users' devices. An empty field is not sent. */
static const char *client_secret(void)
{
    const char *secret = getenv("COVEY_OIDC_CLIENT_SECRET");
    return secret != NULL ? secret : "";
}

static int request_code(struct flow *flow, const char *verifier, json_t **code, struct error *err)
{
    // clang-format off
    const char *const fields[] = {
        "client_id", json_text(flow->provider, "client_id"),
        "scope", scopes_of(flow),
        "audience", json_text(flow->provider, "audience"),
        "code_challenge", oidc_code_challenge(verifier, &flow->arena),
        "code_challenge_method", "S256",
        NULL};
    // clang-format on
    struct oidc_response response = {0};
    if (post_form(flow, "device_authorization_endpoint", fields, &response, err) != STATUS_OK) {
        return (int)err->code;
    }
    return take_body(flow, &response, "device_code", code, err);
}

static void print_code(const json_t *code, FILE *prompt)
{
    const char *url = json_text(code, "verification_uri_complete");
    url = *url != '\0' ? url : json_text(code, "verification_uri");
    url = *url != '\0' ? url : json_text(code, "verification_url"); /* Google's name */
    fprintf(prompt, "URL: %s\nCode: %s\n\n", url, json_text(code, "user_code"));
    (void)fflush(prompt); /* the wait ends with an error if the user never sees the code */
}

/* An outage during the wait does not end it, because the user may be in the middle of logging in. */
static int wait_for_grant(struct flow *flow, const json_t *code, const char *verifier, json_t **grant,
                          struct error *err)
{
    // clang-format off
    const char *const fields[] = {
        "grant_type", "urn:ietf:params:oauth:grant-type:device_code",
        "client_id", json_text(flow->provider, "client_id"),
        "client_secret", client_secret(),
        "device_code", json_text(code, "device_code"),
        "code_verifier", verifier,
        NULL};
    // clang-format on
    const int64_t life_s = oidc_seconds(code, "expires_in");
    const int64_t end_ms = time_mono_ms() + 1000 * (life_s > 0 && life_s < CONFIRM_S_MAX ? life_s : CONFIRM_S_MAX);
    int64_t interval_s = oidc_seconds(code, "interval") > 0 ? oidc_seconds(code, "interval") : POLL_S_DEFAULT;
    struct error why = ERROR_INIT;
    do {
        sleep((unsigned)(interval_s < POLL_S_MAX ? interval_s : POLL_S_MAX));
        struct oidc_response response = {0};
        why = (struct error)ERROR_INIT;
        if (post_form(flow, "token_endpoint", fields, &response, &why) != STATUS_OK) {
            continue;
        }
        const char *state = json_text(response.body, "error");
        if (!str_eq(state, "authorization_pending") && !str_eq(state, "slow_down")) {
            return take_body(flow, &response, "access_token", grant, err);
        }
        interval_s += str_eq(state, "slow_down") ? POLL_S_DEFAULT : 0;
        json_decref(response.body);
    } while ((why.code == STATUS_OK || why.code == STATUS_UNAVAILABLE) && time_mono_ms() < end_ms);
    if (why.code != STATUS_OK) {
        *err = why;
        return (int)err->code;
    }
    return error_set(err, STATUS_PERMISSION_DENIED, "The code was not confirmed in time");
}

int oidc_flow_device(const json_t *provider, FILE *prompt, json_t **grant, struct error *err)
{
    *grant = NULL;
    char verifier[2 * OIDC_SECRET_BYTES + 1];
    random_hex(verifier, OIDC_SECRET_BYTES);
    struct flow flow;
    json_t *code = NULL;
    int status = flow_begin(&flow, provider, err);
    if (status == STATUS_OK && (status = request_code(&flow, verifier, &code, err)) == STATUS_OK) {
        print_code(code, prompt);
        status = wait_for_grant(&flow, code, verifier, grant, err);
    }
    json_decref(code);
    flow_end(&flow);
    return status;
}

int oidc_flow_refresh(const json_t *provider, const char *refresh_token, json_t **grant, struct error *err)
{
    *grant = NULL;
    const char *const fields[] = {
        "grant_type",    "refresh_token", "client_id", json_text(provider, "client_id"), "refresh_token", refresh_token,
        "client_secret", client_secret(), NULL};
    struct flow flow;
    struct oidc_response response = {0};
    int status = flow_begin(&flow, provider, err);
    if (status == STATUS_OK && (status = post_form(&flow, "token_endpoint", fields, &response, err)) == STATUS_OK) {
        status = take_body(&flow, &response, "access_token", grant, err);
    }
    flow_end(&flow);
    return status;
}
