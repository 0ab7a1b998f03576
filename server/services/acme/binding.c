/* Registers an account with an external account binding. Debian's lego takes the binding's key only as an argument,
 * which every local user can read. See acme.h. */
#include "acme.h"

#include "server/agent/images/download.h"
#include "server/services/config/watch.h"
#include <stdlib.h>
#include <string.h>

enum {
    REQUEST_MS = 30 * 1000,
    HELPER_SLACK_MS = 10 * 1000, /* for starting the helper on a loaded host */
    ATTEMPTS_MAX = 5,            /* an authority may refuse any nonce */
};

struct response {
    int64_t status;
    const char *nonce, *location, *body;
};

static const char *copy_field(const json_t *object, const char *name, struct arena *arena)
{
    const char *text = json_string_value(json_object_get(object, name));
    return arena_strdup(arena, text != NULL ? text : "");
}

static const char *body_field(const struct response *response, const char *name, struct arena *arena)
{
    json_t *body = json_loads(response->body, 0, NULL);
    const char *text = copy_field(body, name, arena);
    json_decref(body);
    return text;
}

/* Sends GET if `message` is NULL. */
static int send_request(const struct acme_settings *settings, const char *url, const char *message,
                        struct response *out, struct arena *arena, struct error *err)
{
    if (!str_prefix(url, "https://")) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "acme.ca_url is not the directory of an ACME authority");
    }
    json_t *result = NULL;
    json_t *command =
        json_pack("{s:s, s:s, s:s*, s:b, s:s, s:{s:s, s:s}, s:i}", "method", message != NULL ? "POST" : "GET", "url",
                  url, "form", message, "is_jose", message != NULL, "authorities", settings->ca_cert, "proxies",
                  "https", config_effective("core.proxy_https", arena), "ignore",
                  config_effective("core.proxy_ignore_hosts", arena), "timeout_ms", REQUEST_MS);
    if (host_run_downloader(the_daemon->host, "request", command, REQUEST_MS + HELPER_SLACK_MS, &result, err) !=
        STATUS_OK) {
        err->code = STATUS_FAILED_PRECONDITION; /* like a failure of lego; no caller may repeat the order at once */
        return error_prefix(err, "Failed to register the ACME account");
    }
    size_t length = 0;
    uint8_t *body = base64_decode(copy_field(result, "body", arena), &length);
    *out = (struct response){.status = json_integer_value(json_object_get(result, "status")),
                             .nonce = copy_field(result, "nonce", arena),
                             .location = copy_field(result, "location", arena),
                             .body = body != NULL ? arena_strndup(arena, (const char *)body, length) : ""};
    free(body);
    json_decref(result);
    return STATUS_OK;
}

/* Gives the row the account in the form of lego 4. */
static int keep_account(const struct acme_settings *settings, const struct response *response, struct acme_row *row,
                        struct arena *arena, struct error *err)
{
    if (response->status / 100 != 2 || *response->location == '\0' ||
        !str_eq(body_field(response, "status", arena), "valid")) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The authority has refused the ACME account with HTTP status %lld: %.400s",
                         (long long)response->status, body_field(response, "detail", arena));
    }
    json_t *account = json_pack("{s:s, s:{s:{s:s}, s:s}}", "email", settings->email, "registration", "body", "status",
                                "valid", "uri", response->location);
    char *text = json_dumps(account, JSON_COMPACT);
    if (text == NULL) {
        core_oom();
    }
    row->account = arena_strdup(arena, text);
    free(text);
    json_decref(account);
    return STATUS_OK;
}

int acme__register_bound(const struct acme_settings *settings, struct acme_row *row, struct arena *arena,
                         struct error *err)
{
    struct response directory = {0}, response = {0};
    if (send_request(settings, settings->ca_url, NULL, &directory, arena, err) != STATUS_OK ||
        send_request(settings, body_field(&directory, "newNonce", arena), NULL, &response, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *url = body_field(&directory, "newAccount", arena), *message = NULL;
    for (int attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
        if (acme__sign_registration(settings, row->account_key, url, response.nonce, &message, arena, err) !=
                STATUS_OK ||
            send_request(settings, url, message, &response, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!str_eq(body_field(&response, "type", arena), "urn:ietf:params:acme:error:badNonce")) {
            break;
        }
    }
    return keep_account(settings, &response, row, arena, err);
}
