/* Runs lego 4 in a directory that exists only during one order. See acme.h. */
#include "acme.h"

#include "proto/core/process.h"
#include "server/core/base/phase.h"
#include "server/model/acme_rules.h"
#include "server/services/config/watch.h"
#include <stdlib.h>
#include <string.h>

enum { CHECK_MS = 20000, OUTPUT_BYTES_MAX = 1 << 20, FILE_BYTES_MAX = 128 << 10, CAUSE_BYTES_MAX = 600 };

struct words { /* ends with NULL */
    const char **items;
    size_t count;
    struct arena *arena;
};

static void words_add(struct words *words, const char *word)
{
    words->items = arena_grow(words->arena, (void *)words->items, words->count, sizeof *words->items);
    words->items[words->count] = word;
    words->count += word != NULL;
}

static void add_pair(struct words *words, const char *name, const char *value)
{
    if (!str_empty(value)) {
        words_add(words, arena_printf(words->arena, "%s=%s", name, value));
    }
}

int acme__check_lego(const struct acme_settings *settings, struct error *err)
{
    const char *const version[] = {"lego", "--version", NULL};
    const char *const provider[] = {"lego", "dnshelp", "--code", settings->provider, NULL};
    struct process_result result = {0};
    int status =
        process_run(settings->uses_dns ? provider : version, NULL, NULL, OUTPUT_BYTES_MAX, CHECK_MS, &result, err);
    if (status != STATUS_OK) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "acme.domain needs the program lego on every member");
    } else if (settings->uses_dns && (result.exit_code != 0 || str_eq(settings->provider, "manual"))) {
        status = error_set(err, STATUS_INVALID_ARGUMENT,
                           "acme.provider: %s is no automatic DNS provider of lego; \"lego dnshelp\" lists them",
                           settings->provider);
    }
    process_result_free(&result);
    return status;
}

static const char *const *build_arguments(const struct acme_settings *settings, const struct acme_row *row,
                                          const char *directory, struct arena *arena)
{
    struct words words = {.arena = arena};
    words_add(&words, "lego");
    words_add(&words, "--accept-tos");
    add_pair(&words, "--path", directory);
    add_pair(&words, "--filename", "covey");
    add_pair(&words, "--server", settings->ca_url);
    add_pair(&words, "--email", settings->email);
    for (char **domain = settings->domains; *domain != NULL; domain++) {
        add_pair(&words, "--domains", *domain);
    }
    if (*settings->eab_kid != '\0') {
        words_add(&words, "--eab");
    }
    if (*row->account == '\0') { /* local users can read the arguments, so the key is passed only to register */
        add_pair(&words, "--kid", settings->eab_kid);
        add_pair(&words, "--hmac", settings->eab_hmac);
    }
    if (settings->uses_dns) {
        add_pair(&words, "--dns", settings->provider);
        add_pair(&words, "--dns.disable-cp", settings->checks_propagation ? "" : "true");
        for (char **resolver = acme_split(settings->resolvers, ACME_LIST_SEPARATORS, arena); *resolver; resolver++) {
            add_pair(&words, "--dns.resolvers", *resolver);
        }
    } else {
        words_add(&words, "--http");
        add_pair(&words, "--http.webroot", directory); /* keeps lego from listening; nobody reads these files */
    }
    words_add(&words, "run");
    words_add(&words, NULL);
    return words.items;
}

/* Go programs use the first value of a variable, so the administrator's come first. */
static const char *const *build_environment(const struct acme_settings *settings, const char *directory,
                                            struct arena *arena)
{
    struct words words = {.arena = arena};
    for (char **line = acme_environment(settings->environment, arena); *line != NULL; line++) {
        words_add(&words, *line);
    }
    add_pair(&words, "PATH", getenv("PATH"));
    add_pair(&words, "HOME", directory);
    add_pair(&words, "HTTP_PROXY", config_effective("core.proxy_http", arena));
    add_pair(&words, "HTTPS_PROXY", config_effective("core.proxy_https", arena));
    add_pair(&words, "NO_PROXY", config_effective("core.proxy_ignore_hosts", arena));
    add_pair(&words, "LEGO_CA_CERTIFICATES",
             *settings->ca_cert != '\0' ? arena_printf(arena, "%s/ca.crt", directory) : "");
    words_add(&words, NULL);
    return words.items;
}

/* lego names the directory after the authority's host and port, and the e-mail address. */
static const char *account_directory(const struct acme_settings *settings, const char *directory, struct arena *arena)
{
    const char *after_scheme = strstr(settings->ca_url, "://") + strlen("://");
    char *host = arena_strndup(arena, after_scheme, strcspn(after_scheme, "/"));
    for (char *colon = strchr(host, ':'); colon != NULL; colon = strchr(colon, ':')) {
        *colon = '_';
    }
    return arena_printf(arena, "%s/accounts/%s/%s", directory, host, settings->email);
}

static int write_text(const char *path, const char *text, struct error *err)
{
    return *text == '\0' ? STATUS_OK : file_write_atomic(path, text, strlen(text), 0600, err);
}

static int read_text(const char *path, const char **text, struct arena *arena, struct error *err)
{
    struct buf content = {0};
    const int status = file_read(path, FILE_BYTES_MAX, &content, err);
    if (status == STATUS_OK) {
        *text = arena_strdup(arena, content.len > 0 ? content.data : "");
    }
    buf_free(&content);
    return status;
}

/* lego's last message is the cause. Each message begins with the date, and may have several lines. */
static int explain_failure(const struct process_result *result, struct arena *arena, struct error *err)
{
    enum { STAMP_BYTES = sizeof "2026/01/31 08:00:00 " - 1 };
    const char *text = result->err.len > 0 ? result->err.data : result->out.len > 0 ? result->out.data : "";
    char **lines = acme_split(text, "\n", arena);
    struct buf cause = {0};
    for (char **line = lines; *line != NULL; line++) {
        const bool has_stamp = strlen(*line) >= STAMP_BYTES && (*line)[4] == '/' && (*line)[STAMP_BYTES - 4] == ':';
        cause.len = has_stamp ? 0 : cause.len;
        buf_printf(&cause, "%s%s", cause.len > 0 ? " " : "",
                   has_stamp ? *line + STAMP_BYTES : *line + strspn(*line, "\t "));
    }
    size_t length = cause.len < CAUSE_BYTES_MAX ? cause.len : CAUSE_BYTES_MAX;
    while (length > 0 && !utf8_valid(cause.data, length)) {
        length--;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "lego exited with status %d: %.*s", result->exit_code, (int)length,
              length > 0 ? cause.data : "");
    buf_free(&cause);
    return (int)err->code;
}

static bool still_leads(int64_t started_ms)
{
    return daemon_leads(the_daemon) && daemon_phase() == DAEMON_READY;
}

static int read_certificate(const char *directory, struct acme_row *row, struct arena *arena, struct error *err)
{
    const char *certificate = NULL, *key = NULL;
    struct identity pair = {0};
    if (read_text(arena_printf(arena, "%s/certificates/covey.crt", directory), &certificate, arena, err) != STATUS_OK ||
        read_text(arena_printf(arena, "%s/certificates/covey.key", directory), &key, arena, err) != STATUS_OK ||
        identity_from_pem(certificate, key, &pair, err) != STATUS_OK) {
        return error_prefix(err, "lego left no usable certificate");
    }
    identity_free(&pair);
    row->certificate = certificate;
    row->key = key;
    return STATUS_OK;
}

static int run_in(const char *directory, const struct acme_settings *settings, struct acme_row *row,
                  struct arena *arena, struct error *err)
{
    const char *account = account_directory(settings, directory, arena);
    const char *registration = arena_printf(arena, "%s/account.json", account);
    const struct process_limit limit = {.timeout_ms = ACME_ORDER_MS, .may_continue = still_leads};
    struct process_result result = {0};
    if (dir_remove_all(directory, err) != STATUS_OK || dir_make(directory, 0700, err) != STATUS_OK ||
        dir_make(arena_printf(arena, "%s/keys", account), 0700, err) != STATUS_OK ||
        write_text(arena_printf(arena, "%s/keys/%s.key", account, settings->email), row->account_key, err) !=
            STATUS_OK ||
        write_text(registration, row->account, err) != STATUS_OK ||
        write_text(arena_printf(arena, "%s/ca.crt", directory), settings->ca_cert, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status =
        process_run_limited(build_arguments(settings, row, directory, arena),
                            build_environment(settings, directory, arena), NULL, OUTPUT_BYTES_MAX, limit, &result, err);
    if (status == STATUS_OK && result.exit_code != 0) {
        status = explain_failure(&result, arena, err);
    }
    /* The file is missing if the registration has failed. An authority that has lost the account gets a new one. */
    read_text(registration, &row->account, arena, ERROR_IGNORED);
    if (result.err.len > 0 && strstr(result.err.data, "urn:ietf:params:acme:error:accountDoesNotExist") != NULL) {
        row->account = "";
    }
    process_result_free(&result);
    if (status != STATUS_OK) {
        return status;
    }
    return read_certificate(directory, row, arena, err);
}

int acme__run_lego(const struct acme_settings *settings, struct acme_row *row, struct arena *arena, struct error *err)
{
    const char *directory = arena_printf(arena, "%s/acme.order", the_daemon->dir);
    const int status = run_in(directory, settings, row, arena, err);
    dir_remove_all(directory, ERROR_IGNORED); /* the next order removes what is left */
    return status;
}
