/* query: a request of the REST API as it is, to the local socket or to a remote. For scripts that know /1.0 and not the contract. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/remote.h"

#include <curl/curl.h>
#include <stdlib.h>
#include <string.h>

enum { REQUEST_TIMEOUT_S = 3600, ANSWER_BYTES_MAX = 256 << 20, HTTP_ERROR = 400 };

struct web {
    CURL *curl;
    char *base;               /* https://…, or http://unix.socket */
    struct identity identity; /* used as long as the handle is */
    struct buf server;        /* the certificate that the other side must have */
};

static void web_close(struct web *web)
{
    curl_easy_cleanup(web->curl);
    identity_free(&web->identity);
    buf_free(&web->server);
    free(web->base);
}

static struct curl_blob blob_of(const char *text)
{
    return (struct curl_blob){.data = (void *)(uintptr_t)text, .len = strlen(text), .flags = CURL_BLOB_NOCOPY};
}

static int web_open(struct cli *cli, const char *remote, struct web *web, struct error *err)
{
    char *address = NULL;
    *web = (struct web){.curl = curl_easy_init()};
    int status = web->curl != NULL ? remote_address(cli, remote, &address, &web->server, err)
                                   : error_set(err, STATUS_INTERNAL, "cannot start libcurl");
    if (status == STATUS_OK && address == NULL) {
        char *socket = xasprintf("%s/unix.socket", cli_state_dir(cli));
        curl_easy_setopt(web->curl, CURLOPT_UNIX_SOCKET_PATH, socket);
        free(socket);
        web->base = xstrdup("http://unix.socket");
    } else if (status == STATUS_OK) {
        status = remote_identity(&web->identity, err);
        web->base = xasprintf("https://%s", address);
    }
    if (status == STATUS_OK && address != NULL) {
        struct curl_blob cert = blob_of(web->identity.cert_pem), key = blob_of(web->identity.key_pem);
        struct curl_blob server = blob_of(web->server.data);
        curl_easy_setopt(web->curl, CURLOPT_SSLCERT_BLOB, &cert);
        curl_easy_setopt(web->curl, CURLOPT_SSLKEY_BLOB, &key);
        curl_easy_setopt(web->curl, CURLOPT_CAINFO_BLOB, &server);
        curl_easy_setopt(web->curl, CURLOPT_SSL_VERIFYHOST,
                         0L); /* it is the very certificate that counts, not its names */
        curl_easy_setopt(web->curl, CURLOPT_PROXY, "");
    }
    free(address);
    return status;
}

static size_t take(char *data, size_t size, size_t count, void *ud)
{
    struct buf *out = ud;
    if (out->len + size * count > ANSWER_BYTES_MAX) {
        return 0;
    }
    buf_add(out, data, size * count);
    return size * count;
}

/* `action` NULL: GET. `data` NULL: no body. */
static int ask(struct web *web, const char *action, const char *path, const char *data, struct buf *out, long *http,
               struct error *err)
{
    char reason[CURL_ERROR_SIZE] = "", *url = xasprintf("%s%s", web->base, path);
    struct curl_slist *headers = curl_slist_append(NULL, "Content-Type: application/json");
    curl_easy_setopt(web->curl, CURLOPT_URL, url);
    curl_easy_setopt(web->curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(web->curl, CURLOPT_USERAGENT, "covey/" COVEY_VERSION);
    curl_easy_setopt(web->curl, CURLOPT_ERRORBUFFER, reason);
    curl_easy_setopt(web->curl, CURLOPT_TIMEOUT, (long)REQUEST_TIMEOUT_S);
    curl_easy_setopt(web->curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(web->curl, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    curl_easy_setopt(web->curl, CURLOPT_WRITEFUNCTION, take);
    curl_easy_setopt(web->curl, CURLOPT_WRITEDATA, out);
    curl_easy_setopt(web->curl, CURLOPT_POSTFIELDS, data);
    if (data == NULL) {
        curl_easy_setopt(web->curl, CURLOPT_HTTPGET, 1L);
    }
    curl_easy_setopt(web->curl, CURLOPT_CUSTOMREQUEST, action);
    const CURLcode code = curl_easy_perform(web->curl);
    curl_easy_getinfo(web->curl, CURLINFO_RESPONSE_CODE, http);
    curl_easy_setopt(web->curl, CURLOPT_ERRORBUFFER, NULL);
    curl_slist_free_all(headers);
    free(url);
    if (out->data == NULL) {
        buf_puts(out, "");
    }
    return code == CURLE_OK
               ? STATUS_OK
               : error_set(err, STATUS_UNAVAILABLE, "%s", reason[0] != '\0' ? reason : curl_easy_strerror(code));
}

/* As lxc writes JSON: a tab for each level. */
static void print_json(const json_t *value, size_t order)
{
    char *text = json_dumps(value, JSON_INDENT(1) | JSON_ENCODE_ANY | order);
    for (const char *line = text; line != NULL && *line != '\0';) {
        const size_t level = strspn(line, " "), len = strcspn(line, "\n");
        for (size_t i = 0; i < level; i++) {
            putchar('\t');
        }
        fwrite(line + level, 1, len - level, stdout);
        putchar('\n');
        line += len + (line[len] == '\n');
    }
    free(text);
}

/* The answer as JSON; NULL: it is none. A refusal becomes the error. */
static int read_answer(const struct buf *text, long http, json_t **answer, struct error *err)
{
    *answer = json_loadb(text->data, text->len, 0, NULL);
    const char *type = json_text(*answer, "type");
    if (strcmp(type, "error") != 0 && http < HTTP_ERROR) {
        return STATUS_OK;
    }
    const char *reason = json_text(*answer, "error");
    error_set(err, STATUS_INTERNAL, "%s", reason[0] != '\0' ? reason : "the server refused without a reason");
    json_decref(*answer);
    *answer = NULL;
    return err->code;
}

static int query(struct cli *cli, struct web *web, const char *path, struct error *err)
{
    struct buf text = {0};
    json_t *answer = NULL;
    long http = 0;
    int status = ask(web, cli_flag(cli, "request"), path, cli_flag(cli, "data"), &text, &http, err);
    status = status == STATUS_OK ? read_answer(&text, http, &answer, err) : status;
    const char *operation = json_text(answer, "operation");
    if (status == STATUS_OK && operation[0] != '\0' && cli_switch(cli, "wait")) {
        const int len = (int)strcspn(operation, "?");
        char *wait = xasprintf("%.*s/wait%s", len, operation, operation + len);
        buf_free(&text);
        json_decref(answer);
        answer = NULL;
        status = ask(web, NULL, wait, NULL, &text, &http, err);
        status = status == STATUS_OK ? read_answer(&text, http, &answer, err) : status;
        free(wait);
        const char *failure = json_text(json_object_get(answer, "metadata"), "err");
        if (status == STATUS_OK && failure[0] != '\0') {
            status = error_set(err, STATUS_INTERNAL, "%s", failure);
        }
    }
    const json_t *metadata = json_object_get(answer, "metadata");
    const bool empty = json_is_null(metadata) || (json_is_object(metadata) && json_object_size(metadata) == 0);
    if (status == STATUS_OK && answer == NULL) {
        fwrite(text.data, 1, text.len, stdout); /* a file */
    } else if (status == STATUS_OK && cli_switch(cli, "raw")) {
        print_json(answer, 0); /* as the server sent it */
    } else if (status == STATUS_OK && metadata != NULL && !empty) {
        print_json(metadata, JSON_SORT_KEYS);
    }
    json_decref(answer);
    buf_free(&text);
    return status;
}

int run_query(struct cli *cli, struct error *err)
{
    const char *slash = strchr(cli->argv[0], '/'), *colon = strchr(cli->argv[0], ':');
    char *remote = colon != NULL && slash != NULL && colon < slash
                       ? xasprintf("%.*s", (int)(colon - cli->argv[0]), cli->argv[0])
                       : NULL;
    const char *path = remote != NULL ? colon + 1 : cli->argv[0];
    if (path[0] != '/') {
        free(remote);
        return error_set(err, STATUS_INVALID_ARGUMENT, "Query path must start with /");
    }
    struct web web;
    int status = web_open(cli, remote, &web, err);
    status = status == STATUS_OK ? query(cli, &web, path, err) : status;
    web_close(&web);
    free(remote);
    return status;
}
