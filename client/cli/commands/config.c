/* config …: keys of servers and instances, and the trust store. */
#include "noun.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/snapshot.h"
#include "client/cli/commands/mistakes.h"
#include "client/cli/commands/property.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "client/cli/core/tokens.h"
#include <stdlib.h>
#include <string.h>

enum { CERTIFICATE_BYTES_MAX = 1 << 20 };

/* Server keys always hold a dot, instance names never. "remote:" alone means the server there. The value in key=value may hold colons. */
static bool names_instance(const char *arg)
{
    const char *colon = strchr(arg, ':');
    if (colon && memchr(arg, '=', (size_t)(colon - arg)))
        return false;
    const char *name = colon ? colon + 1 : arg;
    return *name && !strchr(name, '.') && !strchr(name, '=');
}

static int get_server_config(struct cli *cli, struct covey_client *client, const char *reveal, json_t **config, struct error *err)
{
    json_t *server;
    *config = NULL;
    int status = cli_call(cli, client, "Server/GetServer", json_pack("{s:s*}", "reveal", reveal), &server, err);
    if (status)
        return status;
    json_t *found = json_object_get(server, "config");
    *config = json_is_object(found) ? json_incref(found) : json_object();
    json_decref(server);
    return STATUS_OK;
}

static int get_instance(struct cli *cli, struct covey_client *client, const char *name, json_t **instance, char **etag, struct error *err)
{
    if (strchr(name, '/'))
        return cli_get_snapshot(cli, client, name, instance, etag, err);
    return cli_call_etag(cli, client, "Instances/GetInstance", json_pack("{s:s}", "name", name), instance, etag, err);
}

static void print_value(const json_t *value)
{
    if (json_is_string(value))
        terminal_print_value(json_string_value(value));
    else
        printf("%s\n", json_is_true(value) ? "true" : "");
}

/* The remote and instance argument, if the first argument is one; *rest = index of what follows. */
static int split_target(struct cli *cli, bool target_given, struct covey_client **client, char **instance, int *rest, struct error *err)
{
    *rest = target_given ? 1 : 0;
    *instance = NULL;
    char *name;
    int status = cli_resolve(cli, target_given ? cli->argv[0] : NULL, client, &name, err);
    if (status)
        return status;
    if (*name)
        *instance = name;
    else
        free(name);
    return STATUS_OK;
}

int run_config_get(struct cli *cli, struct error *err)
{
    if (cli_switch(cli, "property"))
        return property_get(cli, &noun_instances, err);
    struct covey_client *client;
    char *name;
    int rest;
    int status = split_target(cli, cli->argc > 1, &client, &name, &rest, err);
    if (status)
        return status;
    json_t *config = NULL, *instance = NULL;
    const char *key = cli->argv[rest];
    if (name) {
        status = get_instance(cli, client, name, &instance, NULL, err);
        config = json_incref(json_object_get(instance, cli_switch(cli, "expanded") ? "expanded_config" : "config"));
    } else {
        status = get_server_config(cli, client, key, &config, err);
    }
    if (!status)
        print_value(json_object_get(config, key));
    if (!status && !json_object_get(config, key))
        mistake_warn_of_unset_key(cli, instance, key);
    json_decref(config);
    json_decref(instance);
    free(name);
    return status;
}

/* `ud` has the changes: texts are set, null removes. */
static int change_keys(struct cli *cli, json_t *instance, void *ud, struct error *err)
{
    json_t *config = json_object_get(instance, "config"), *value;
    const char *key;
    int status = STATUS_OK;
    json_object_foreach((json_t *)ud, key, value)
    {
        if (!json_is_null(value))
            json_object_set(config, key, value);
        else if (json_object_del(config, key))
            status = error_set(err, STATUS_NOT_FOUND, "Can't unset key '%s', it's not currently set", key);
    }
    return status;
}

static int change_instance(struct cli *cli, struct covey_client *client, const char *name, json_t *changes, struct error *err)
{
    if (strchr(name, '/'))
        return error_set(err, STATUS_INVALID_ARGUMENT, "The configuration of a snapshot cannot be changed");
    return noun_change(cli, &noun_instances, client, name, change_keys, changes, err);
}

static int change_server(struct cli *cli, struct covey_client *client, const json_t *changes, struct error *err)
{
    json_t *config = json_object(), *value;
    const char *key;
    json_object_foreach((json_t *)changes, key, value) json_object_set_new(config, key, json_string(json_is_null(value) ? "" : json_string_value(value)));
    return cli_call(cli, client, "Server/UpdateServer", json_pack("{s:o,s:s}", "config", config, "update_mask", "config"), NULL, err);
}

int run_config_set(struct cli *cli, struct error *err)
{
    if (cli_switch(cli, "property"))
        return property_set(cli, &noun_instances, err);
    bool first_is_target = names_instance(cli->argv[0]) || (strchr(cli->argv[0], ':') && !strchr(cli->argv[0], '=') && !strchr(cli->argv[0], '.'));
    struct covey_client *client;
    char *name;
    int rest;
    int status = split_target(cli, first_is_target, &client, &name, &rest, err);
    if (status)
        return status;
    json_t *changes = NULL;
    if (cli->argc == rest)
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Missing key=value");
    else if (!(changes = cli_changes(cli->argv + rest, cli->argc - rest, err)))
        status = (int)err->code;
    if (!status)
        status = name ? change_instance(cli, client, name, changes, err) : change_server(cli, client, changes, err);
    json_decref(changes);
    free(name);
    return status;
}

int run_config_unset(struct cli *cli, struct error *err)
{
    if (cli_switch(cli, "property"))
        return property_unset(cli, &noun_instances, err);
    struct covey_client *client;
    char *name;
    int rest;
    int status = split_target(cli, cli->argc > 1, &client, &name, &rest, err);
    if (status)
        return status;
    json_t *changes = json_pack("{s:n}", cli->argv[rest]);
    status = name ? change_instance(cli, client, name, changes, err) : change_server(cli, client, changes, err);
    json_decref(changes);
    free(name);
    return status;
}

int run_config_show(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    int rest;
    int status = split_target(cli, cli->argc > 0, &client, &name, &rest, err);
    if (status)
        return status;
    if (name && strchr(name, '/')) {
        status = cli_show_snapshot(cli, client, name, err);
        free(name);
        return status;
    }
    json_t *shown = NULL, *instance = NULL;
    if (name) {
        bool expanded = cli_switch(cli, "expanded");
        status = get_instance(cli, client, name, &instance, NULL, err);
        if (!status)
            shown = json_pack("{s:O?,s:O?,s:O?,s:O?,s:O?,s:O?,s:O?}", "architecture", json_object_get(instance, "architecture"), "config",
                              json_object_get(instance, expanded ? "expanded_config" : "config"), "devices",
                              json_object_get(instance, expanded ? "expanded_devices" : "devices"), "ephemeral", json_object_get(instance, "ephemeral"),
                              "profiles", json_object_get(instance, "profiles"), "stateful", json_object_get(instance, "stateful"), "description",
                              json_object_get(instance, "description"));
    } else {
        json_t *config;
        status = get_server_config(cli, client, NULL, &config, err);
        if (!status)
            shown = json_pack("{s:o}", "config", config);
    }
    if (!status)
        status = cli_print_yaml(shown);
    json_decref(shown);
    json_decref(instance);
    free(name);
    return status;
}

int run_config_edit(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name;
    json_t *server = NULL, *changed = NULL;
    char *etag = NULL;
    int status = cli_resolve(cli, cli->argc ? cli->argv[0] : NULL, &client, &name, err);
    if (status)
        return status;
    if (strchr(name, '/')) {
        status = cli_edit_snapshot(cli, client, name, err);
        free(name);
        return status;
    }
    bool instance = *name;
    free(name);
    if (instance)
        return run_noun_edit(cli, err);
    status = cli_call_etag(cli, client, "Server/GetServer", NULL, &server, &etag, err);
    if (!status) {
        json_t *shown = json_pack("{s:O?}", "config", json_object_get(server, "config"));
        status = record_edit(cli, "Server/GetServer", shown, &etag, &changed, err);
        json_decref(shown);
    }
    if (!status)
        status = cli_call(cli, client, "Server/UpdateServer", json_pack("{s:O?,s:s?}", "config", json_object_get(changed, "config"), "if_match", etag), NULL, err);
    json_decref(changed);
    json_decref(server);
    free(etag);
    return status;
}

/* ---- trust ---- */

static int add_token(struct cli *cli, struct covey_client *client, json_t *request, struct error *err)
{
    json_t *reply, *operation;
    char *token = NULL, *name = NULL;
    if (!*json_text(request, "name")) {
        int status = cli_ask(cli, "Please provide client name: ", NULL, &name, err);
        if (status) {
            json_decref(request);
            return status;
        }
        json_object_set_new(request, "name", json_string(name));
    }
    free(name);
    name = xstrdup(json_text(request, "name"));
    json_object_set_new(request, "token", json_true());
    int status = cli_call(cli, client, "Certificates/CreateCertificate", request, &reply, err);
    if (!status) {
        operation = json_object_get(reply, "operation");
        status = token_encode_trust(operation, &token, err);
        json_decref(reply);
    }
    if (!status) {
        cli_say(cli, "Client %s certificate add token:\n", name);
        printf("%s\n", token);
    }
    free(token);
    free(name);
    return status;
}

int run_trust_add(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    const char *file = NULL, *remote = NULL;
    for (int i = 0; i < cli->argc; i++) {
        size_t len = strlen(cli->argv[i]);
        if (len && cli->argv[i][len - 1] == ':')
            remote = cli->argv[i];
        else
            file = cli->argv[i];
    }
    int status = cli_resolve(cli, remote, &client, NULL, err);
    if (status)
        return status;
    if (cli_flag(cli, "projects") != NULL && *cli_flag(cli, "projects") == '\0' && !cli_switch(cli, "restricted"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "--projects is empty; name a project, or add --restricted for a client without projects");
    const char *type = cli_flag(cli, "certificate-type"), *name = cli_flag(cli, "name");
    json_t *request = json_pack("{s:s,s:s,s:b,s:o}", "type", type ? type : "client", "name", name ? name : "", "restricted",
                                cli_switch(cli, "restricted") || cli_flag(cli, "projects") != NULL, "projects", cli_words(cli_flag(cli, "projects")));
    if (cli_flag(cli, "description"))
        json_object_set_new(request, "description", json_string(cli_flag(cli, "description")));
    if (!file)
        return add_token(cli, client, request, err);
    struct buf pem = {0};
    char *der = NULL, fingerprint[FINGERPRINT_SIZE];
    status = file_read(file, CERTIFICATE_BYTES_MAX, &pem, err);
    if (status)
        mistake_hint_client_name(cli, file, err);
    if (!status)
        status = cert_check_pem(pem.data ? pem.data : "", fingerprint, NULL, err);
    if (!status && !(der = cert_pem_to_base64_der(pem.data)))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "%s is not a PEM certificate", file);
    buf_free(&pem);
    if (status) {
        json_decref(request);
        return status;
    }
    const char *slash = strrchr(file, '/');
    if (!name)
        json_object_set_new(request, "name", json_string(slash ? slash + 1 : file));
    json_object_set_new(request, "certificate", json_string(der));
    free(der);
    return cli_call(cli, client, "Certificates/CreateCertificate", request, NULL, err);
}

static void seconds_text(int64_t seconds, char out[CLI_SHORT_TIME_SIZE])
{
    char text[40];
    time_rfc3339_parts(seconds, 0, text, sizeof(text));
    cli_short_time(text, out);
}

int run_trust_list(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    json_t *reply;
    int status = cli_list(cli, "Certificates/ListCertificates", &client, &reply, err);
    if (status)
        return status;
    static const char *const headers[] = {"TYPE", "NAME", "COMMON NAME", "FINGERPRINT", "ISSUE DATE", "EXPIRY DATE"};
    struct table table;
    table_init(&table, headers, 6);
    const json_t *list = json_object_get(reply, "certificates"), *item;
    size_t index;
    json_array_foreach(list, index, item)
    {
        char *common_name = NULL, fingerprint[FINGERPRINT_SIZE], from[CLI_SHORT_TIME_SIZE] = "", until[CLI_SHORT_TIME_SIZE] = "";
        const char *pem = json_text(item, "certificate");
        int64_t since, end;
        if (!cert_check_pem(pem, fingerprint, &common_name, ERROR_IGNORED) && !cert_dates(pem, &since, &end, ERROR_IGNORED)) {
            seconds_text(since, from);
            seconds_text(end, until);
        }
        char *print = xasprintf("%.12s", json_text(item, "fingerprint"));
        table_add(&table, json_text(item, "type"), json_text(item, "name"), common_name ? common_name : "", print, from, until);
        free(print);
        free(common_name);
    }
    status = cli_list_end(cli, &table, list, err);
    json_decref(reply);
    return status;
}

static const char *new_client(const json_t *metadata)
{
    const json_t *request = json_object_get(metadata, "request");
    return json_is_object(request) ? json_text(request, "name") : NULL;
}

static const struct token_kind trust_tokens = {
    .name = new_client,
    .encode = token_encode_trust,
    .keys = {"ClientName", "Token", "ExpiresAt"},
    .yaml_keys = {"ClientName", "Token", "ExpiresAt"},
};

int run_trust_remove(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *print;
    int status = cli_resolve(cli, cli->argv[0], &client, &print, err);
    if (status)
        return status;
    const char *wanted = cli->argc > 1 ? cli->argv[1] : print;
    status = cli_call(cli, client, "Certificates/DeleteCertificate", json_pack("{s:s}", "fingerprint", wanted), NULL, err);
    if (status == STATUS_NOT_FOUND)
        mistake_hint_fingerprints(cli, client, wanted, err);
    if (!status && cli_prints_for_people())
        tokens_warn_of_unused(cli, client, &trust_tokens, "config trust revoke-token");
    free(print);
    return status;
}

int run_trust_list_tokens(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    int status = cli_list_begin(cli, &client, err);
    return status ? status : tokens_print(cli, client, &trust_tokens, err);
}

int run_trust_revoke_token(struct cli *cli, struct error *err)
{
    struct covey_client *client;
    char *name = NULL;
    bool found = false;
    int status = cli_resolve(cli, cli->argv[0], &client, &name, err);
    if (!status)
        status = tokens_revoke(cli, client, &trust_tokens, name, &found, err);
    if (!status && !found)
        status = error_set(err, STATUS_NOT_FOUND, "No certificate add token for client %s on remote: %s", name, cli_remote_name(cli, cli->argv[0]));
    if (!status)
        cli_say(cli, "Certificate add token for %s deleted\n", name);
    free(name);
    return status;
}
