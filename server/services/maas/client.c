/* See client.h. */
#include "client.h"

#include "proto/core/url.h"
#include "server/agent/images/download.h"
#include "server/core/base/daemon.h"
#include "server/services/config/watch.h"
#include <inttypes.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum {
    REQUEST_MS = 20000,
    HELPER_SLACK_MS = 20000, /* for starting the helper on a loaded host */
    BUSY_RETRIES_MAX = 3,    /* after an answer with Retry-After */
    BUSY_WAIT_S_MAX = 10,    /* MAAS asks for 10 s with 503, and for 5 s with 409 after a conflict in its database */
    NONCE_BYTES = 16,
    HTTP_CONFLICT = 409,
    HTTP_UNAVAILABLE = 503,
};

struct maas_known_machine {
    const char *name;
    struct maas_machine machine;
};

bool maas_configured(void)
{
    struct arena arena;
    arena_init(&arena);
    const bool set =
        !str_empty(config_effective("maas.api.url", &arena)) && !str_empty(config_effective("maas.api.key", &arena));
    arena_clear(&arena);
    return set;
}

void maas_client_init(struct maas_client *client, const char *url, const char *api_key)
{
    *client = (struct maas_client){0};
    arena_init(&client->arena);
    size_t length = strlen(url);
    while (length > 0 && url[length - 1] == '/') {
        length--;
    }
    client->url = arena_strndup(&client->arena, url, length);
    client->api_key = arena_strdup(&client->arena, api_key);
}

void maas_client_init_leading(struct maas_client *client)
{
    struct arena arena;
    arena_init(&arena);
    maas_client_init(client, config_effective("maas.api.url", &arena), config_effective("maas.api.key", &arena));
    client->term = daemon_term(the_daemon);
    arena_clear(&arena);
}

void maas_client_clear(struct maas_client *client)
{
    arena_clear(&client->arena);
}

bool maas_gave_no_answer(int status)
{
    return status == STATUS_UNAVAILABLE || status == STATUS_DEADLINE_EXCEEDED;
}

/* OAuth 1.0 with the signature method PLAINTEXT, the only one that MAAS accepts. */
static void add_authorization(struct buf *out, const char *api_key)
{
    static const char *const openings[] = {"oauth_consumer_key=\"", "oauth_token=\"", "oauth_signature=\"%26"};
    char nonce[2 * NONCE_BYTES + 1];
    random_hex(nonce, NONCE_BYTES);
    buf_puts(out, "OAuth realm=\"MAAS+API\", oauth_version=\"1.0\", oauth_signature_method=\"PLAINTEXT\", ");
    const char *part = api_key;
    for (size_t i = 0; i < countof(openings); i++) {
        const size_t length = strcspn(part, ":");
        buf_puts(out, openings[i]);
        maas_add_key_part(out, part);
        buf_puts(out, "\", ");
        part += length + (part[length] == ':');
    }
    buf_printf(out, "oauth_timestamp=\"%" PRId64 "\", oauth_nonce=\"%s\"", (int64_t)time(NULL), nonce);
}

static void add_fields(struct buf *out, const char *const *fields)
{
    const char *separator = "";
    for (; fields != NULL && fields[0] != NULL; fields += 2) {
        if (fields[1] != NULL) {
            buf_printf(out, "%s%s=", separator, fields[0]);
            url_escape(out, fields[1]);
            separator = "&";
        }
    }
}

/* The helper reads this on its standard input, so the key is in no process argument. */
static json_t *helper_command(const struct maas_client *client, const struct maas_request *request)
{
    struct buf url = {0}, form = {0}, authorization = {0};
    buf_printf(&url, "%s/api/2.0/%s", client->url, request->path);
    if (!str_eq(request->method, "GET")) {
        add_fields(&form, request->fields);
    } else if (request->fields != NULL) {
        buf_puts(&url, "?");
        add_fields(&url, request->fields);
    }
    add_authorization(&authorization, client->api_key);
    json_t *command = json_pack("{s:s, s:s, s:s, s:s*, s:i}", "method", request->method, "url", url.data,
                                "authorization", authorization.data, "form", form.data, "timeout_ms", REQUEST_MS);
    buf_free(&url);
    buf_free(&form);
    buf_free(&authorization);
    return command;
}

static int send_once(struct maas_client *client, const struct maas_request *request, struct maas_answer *out,
                     int64_t *retry_after_s, struct arena *arena, struct error *err)
{
    json_t *result = NULL;
    *out = (struct maas_answer){.body = ""};
    if (client->term != 0 && daemon_leading_term(the_daemon) != client->term) {
        return error_not_leader(err, daemon_leader_id(the_daemon));
    }
    if (host_run_downloader(the_daemon->host, "request", helper_command(client, request), REQUEST_MS + HELPER_SLACK_MS,
                            &result, err) != STATUS_OK) {
        err->code = err->code == STATUS_DEADLINE_EXCEEDED ? STATUS_DEADLINE_EXCEEDED : STATUS_UNAVAILABLE;
        return error_prefix(err, "MAAS is currently unavailable");
    }
    const char *encoded = json_string_value(json_object_get(result, "body"));
    size_t length = 0;
    uint8_t *body = str_empty(encoded) ? NULL : base64_decode(encoded, &length);
    out->status = (int)json_integer_value(json_object_get(result, "status"));
    if (body != NULL) {
        out->body = arena_memdup(arena, body, length);
        out->length = length;
    }
    *retry_after_s = json_integer_value(json_object_get(result, "retry_after_s"));
    free(body);
    json_decref(result);
    return STATUS_OK;
}

int maas_send(struct maas_client *client, const struct maas_request *request, struct maas_answer *out,
              struct arena *arena, struct error *err)
{
    for (unsigned retries = 0;; retries++) {
        int64_t wait_s = 0;
        if (send_once(client, request, out, &wait_s, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (out->status >= 200 && out->status <= 299) {
            return STATUS_OK;
        }
        if ((out->status != HTTP_UNAVAILABLE && out->status != HTTP_CONFLICT) || wait_s <= 0) {
            return maas_read_failure(out, client->api_key, err);
        }
        if (wait_s > BUSY_WAIT_S_MAX || retries == BUSY_RETRIES_MAX || !background_pause(wait_s * 1000)) {
            maas_read_failure(out, client->api_key, err);
            err->code = STATUS_DEADLINE_EXCEEDED; /* so that the caller does not repeat it at once */
            return error_prefix(err, "MAAS is busy");
        }
    }
}

/* For paths that every MAAS has: a refusal of one says nothing about a device, but that MAAS is not usable. */
static int get(struct maas_client *client, const char *path, const char *const *fields, struct maas_answer *out,
               struct error *err)
{
    const int status = maas_send(client, &(struct maas_request){"GET", path, fields}, out, &client->arena, err);
    if (status == STATUS_OK || maas_gave_no_answer(status)) {
        return status;
    }
    err->code = STATUS_UNAVAILABLE;
    return STATUS_UNAVAILABLE;
}

int maas_probe(struct maas_client *client, struct error *err)
{
    struct maas_answer answer;
    if (get(client, "version/", NULL, &answer, err) != STATUS_OK || maas_read_version(&answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    return get(client, "users/", MAAS_FIELDS("op", "whoami"), &answer, err);
}

int maas_find_machine(struct maas_client *client, const char *name, struct maas_machine *out, struct error *err)
{
    for (size_t i = 0; i < client->machine_count; i++) {
        if (str_eq(client->machines[i].name, name)) {
            *out = client->machines[i].machine;
            return STATUS_OK;
        }
    }
    struct maas_answer answer;
    if (get(client, "machines/", MAAS_FIELDS("hostname", name), &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = maas_read_machine(&answer, out, &client->arena, err);
    if (status == STATUS_NOT_FOUND) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Couldn't find the specified machine: %s (only the key of an administrator or of its owner "
                         "sees a deployed machine)",
                         name);
    }
    if (status != STATUS_OK) {
        return status;
    }
    client->machines = arena_grow(&client->arena, client->machines, client->machine_count, sizeof *client->machines);
    client->machines[client->machine_count++] = (struct maas_known_machine){arena_strdup(&client->arena, name), *out};
    return STATUS_OK;
}

int maas_find_subnet(struct maas_client *client, const char *name, struct maas_subnet *out, struct error *err)
{
    struct maas_answer answer;
    if (client->subnets == NULL &&
        (get(client, "spaces/", NULL, &answer, err) != STATUS_OK ||
         maas_read_subnets(&answer, &client->subnets, &client->subnet_count, &client->arena, err) != STATUS_OK)) {
        client->subnets = NULL;
        return (int)err->code;
    }
    for (size_t i = 0; client->subnets != NULL && i < client->subnet_count; i++) {
        if (str_eq(client->subnets[i].name, name)) {
            *out = client->subnets[i];
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Subnet '%.255s' doesn't exist in MAAS", name);
}
