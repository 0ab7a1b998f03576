/* Runs lego 4 or 5 in a directory that exists only during one order. See acme.h. */
#include "acme.h"

#include "proto/core/process.h"
#include "server/core/base/phase.h"
#include "server/model/keys/acme_rules.h"
#include "server/services/config/watch.h"
#include <jansson.h>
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

static int find_version(bool *is_v5, struct error *err)
{
    const char *const argv[] = {"lego", "--version", NULL};
    struct process_result result = {0};
    const int status = process_run(argv, NULL, NULL, OUTPUT_BYTES_MAX, CHECK_MS, &result, err);
    /* Debian's builds of version 4 call themselves "dev". */
    const char *version = result.out.len > 0 ? strstr(result.out.data, "version ") : NULL;
    version = version != NULL ? version + strlen("version ") : "";
    const long major = strtol(version + (*version == 'v'), NULL, 10);
    process_result_free(&result);
    if (status != STATUS_OK || major > 5) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "acme.domain needs the program lego on every member, in version 4 or 5");
    }
    *is_v5 = major == 5;
    return STATUS_OK;
}

int acme__check_lego(const struct acme_settings *settings, struct error *err)
{
    const char *const argv[] = {"lego", "dnshelp", "--code", settings->provider, NULL};
    bool is_v5 = false;
    int status = find_version(&is_v5, err);
    if (status != STATUS_OK || !settings->uses_dns) {
        return status;
    }
    struct process_result result = {0};
    status = process_run(argv, NULL, NULL, OUTPUT_BYTES_MAX, CHECK_MS, &result, err);
    if (status == STATUS_OK && (result.exit_code != 0 || str_eq(settings->provider, "manual"))) {
        status = error_invalid(err, "config.acme.provider",
                               "acme.provider: %s is no automatic DNS provider of lego; \"lego dnshelp\" lists them",
                               settings->provider);
    }
    process_result_free(&result);
    return status;
}

struct lego_run {
    const struct acme_settings *settings;
    struct acme_row *row;
    const char *directory;
    bool is_v5, only_registers;
    struct arena *arena;
};

static void add_order_arguments(struct words *words, const struct lego_run *run)
{
    const struct acme_settings *settings = run->settings;
    add_pair(words, run->is_v5 ? "--cert.name" : "--filename", "covey");
    for (char **domain = settings->domains; *domain != NULL; domain++) {
        add_pair(words, "--domains", *domain);
    }
    if (!settings->uses_dns) {
        words_add(words, "--http");
        add_pair(words, "--http.webroot", run->directory); /* keeps lego from listening; nobody reads these files */
        return;
    }
    add_pair(words, "--dns", settings->provider);
    if (!settings->checks_propagation) {
        words_add(words, run->is_v5 ? "--dns.propagation.disable-ans" : "--dns.disable-cp");
    }
    if (run->is_v5) { /* like version 4, do not wait for the resolvers' caches */
        words_add(words, "--dns.propagation.disable-rns");
    }
    for (char **resolver = acme_split(settings->resolvers, ACME_LIST_SEPARATORS, run->arena); *resolver; resolver++) {
        add_pair(words, "--dns.resolvers", *resolver);
    }
}

static const char *const *build_arguments(const struct lego_run *run)
{
    const struct acme_settings *settings = run->settings;
    struct words words = {.arena = run->arena};
    words_add(&words, "lego");
    if (run->is_v5) {
        words_add(&words, "--log.format=json");
        words_add(&words, run->only_registers ? "accounts" : "run");
    }
    if (run->only_registers) {
        words_add(&words, "register");
    } else {
        add_order_arguments(&words, run);
    }
    words_add(&words, "--accept-tos");
    add_pair(&words, "--path", run->directory);
    add_pair(&words, "--server", settings->ca_url);
    add_pair(&words, "--email", settings->email);
    if (*settings->eab_kid != '\0') {
        words_add(&words, "--eab"); /* the account exists, so lego does not need the key */
    }
    if (!run->is_v5) {
        words_add(&words, "run");
    }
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

/* lego's last message is the cause. In version 4, a message begins with the date and may have several lines. In
 * version 5, it is one line of JSON. */
static int explain_failure(const struct process_result *result, struct arena *arena, struct error *err)
{
    enum { STAMP_BYTES = sizeof "2026/01/31 08:00:00 " - 1 };
    const char *text = result->err.len > 0 ? result->err.data : result->out.len > 0 ? result->out.data : "";
    char **lines = acme_split(text, "\n", arena);
    struct buf cause = {0};
    for (char **line = lines; *line != NULL; line++) {
        json_t *message = json_loads(*line, 0, NULL);
        const char *reason = arena_strdup(arena, json_string_value(json_object_get(message, "error")));
        json_decref(message);
        if (reason != NULL) {
            cause.len = 0;
            for (char **word = acme_split(reason, " \t\n", arena); *word != NULL; word++) {
                buf_printf(&cause, "%s%s", cause.len > 0 ? " " : "", *word);
            }
            continue;
        }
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

static thread_local const char *ordered_digest; /* of the settings with which lego runs */

/* A slow order does not delay one with corrected settings. */
static bool may_continue(int64_t started_ms)
{
    bool outdated = false;
    if (time_mono_ms() - started_ms > ACME_ORDER_MS) {
        struct arena arena;
        struct acme_settings settings;
        arena_init(&arena);
        acme__settings(&settings, &arena);
        outdated = !str_eq(settings.digest, ordered_digest);
        arena_clear(&arena);
    }
    return !outdated && daemon_leads(the_daemon) && daemon_phase() == DAEMON_READY;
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

static bool account_is_lost(const struct buf *output)
{
    return output->len > 0 && strstr(output->data, "urn:ietf:params:acme:error:accountDoesNotExist") != NULL;
}

static int execute(const struct lego_run *run, bool *lost_account, struct error *err)
{
    struct process_limit limit = {.timeout_ms = ACME_ORDER_MS, .may_continue = may_continue};
    for (char **domain = run->settings->domains; run->settings->uses_dns && *domain != NULL; domain++) {
        limit.timeout_ms += ACME_PROPAGATION_MS;
    }
    struct process_result result = {0};
    ordered_digest = run->settings->digest;
    int status = process_run_limited(build_arguments(run), build_environment(run->settings, run->directory, run->arena),
                                     NULL, OUTPUT_BYTES_MAX, limit, &result, err);
    if (status == STATUS_OK && result.exit_code != 0) {
        status = explain_failure(&result, run->arena, err);
    }
    *lost_account = account_is_lost(&result.err) || account_is_lost(&result.out);
    process_result_free(&result);
    return status;
}

/* The row has the account in the form of version 4, which any member may have. Version 5 finds no registration in that
 * form, and looks it up by the key. */
static int read_new_account(const struct lego_run *run, const char *path, const char *key_path, struct error *err)
{
    const char *key = "";
    if (read_text(key_path, &key, run->arena, err) != STATUS_OK ||
        acme__import_key(key, &run->row->account_key, run->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *file = json_load_file(path, 0, NULL), *registration = json_object_get(file, "registration");
    json_t *account = json_pack("{s:s, s:{s:O, s:O}}", "email", run->settings->email, "registration", "body",
                                registration, "uri", json_object_get(registration, "accountURL"));
    char *text = json_dumps(account, JSON_COMPACT);
    run->row->account = text != NULL ? arena_strdup(run->arena, text) : "";
    free(text);
    json_decref(account);
    json_decref(file);
    return *run->row->account != '\0' ? STATUS_OK : error_set(err, STATUS_INTERNAL, "lego left no usable account");
}

static int run_in_directory(const struct lego_run *run, struct error *err)
{
    struct arena *arena = run->arena;
    struct acme_row *row = run->row;
    const char *directory = run->directory, *account = account_directory(run->settings, directory, arena);
    const char *registration = arena_printf(arena, "%s/account.json", account);
    const char *keys = run->is_v5 ? account : arena_printf(arena, "%s/keys", account);
    const char *key = arena_printf(arena, "%s/%s.key", keys, run->settings->email);
    if (dir_remove_all(directory, err) != STATUS_OK || dir_make(directory, 0700, err) != STATUS_OK ||
        dir_make(keys, 0700, err) != STATUS_OK ||
        write_text(key, run->only_registers ? "" : row->account_key, err) != STATUS_OK ||
        write_text(registration, row->account, err) != STATUS_OK ||
        write_text(arena_printf(arena, "%s/ca.crt", directory), run->settings->ca_cert, err) != STATUS_OK) {
        return (int)err->code;
    }
    bool lost_account = false;
    const int status = execute(run, &lost_account, err);
    if (lost_account) {
        row->account = ""; /* the next order registers a new one */
    } else if (!run->is_v5) {
        read_text(registration, &row->account, arena, ERROR_IGNORED); /* missing if the registration has failed */
    }
    if (status != STATUS_OK) {
        return status;
    }
    return run->only_registers ? read_new_account(run, registration, key, err)
                               : read_certificate(directory, row, arena, err);
}

static int run_lego(struct lego_run *run, struct error *err)
{
    int status = find_version(&run->is_v5, err);
    if (status != STATUS_OK || (run->only_registers && !run->is_v5)) {
        return status;
    }
    run->directory = arena_printf(run->arena, "%s/acme.order", the_daemon->dir);
    status = run_in_directory(run, err);
    dir_remove_all(run->directory, ERROR_IGNORED); /* the next order removes what is left */
    return status;
}

int acme__register(const struct acme_settings *settings, struct acme_row *row, struct arena *arena, struct error *err)
{
    return run_lego(&(struct lego_run){.settings = settings, .row = row, .only_registers = true, .arena = arena}, err);
}

int acme__run_lego(const struct acme_settings *settings, struct acme_row *row, struct arena *arena, struct error *err)
{
    return run_lego(&(struct lego_run){.settings = settings, .row = row, .arena = arena}, err);
}
