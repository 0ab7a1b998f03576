/* `covey alert`: the receivers of alerts. They are keys of the server, which has the rules. */
#include "client/cli/commands/cluster/alert.h"

#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "proto/core/hint.h"
#include "server/model/keys/alert_rules.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

const struct noun noun_alert_receivers = {"Alerts",         "AlertReceiver",        "name",
                                          "Alert receiver", "name of the receiver", .named_first = true};

/* The changes of one receiver's keys. */
struct edit {
    struct covey_client *client;
    char *name;
    json_t *stored; /* NULL if the receiver does not exist */
    json_t *config;
    struct arena arena;
};

/* Call edit_end() also after an error. */
static int edit_begin(struct cli *cli, bool must_exist, struct edit *edit, struct error *err)
{
    struct error missing = ERROR_INIT;
    *edit = (struct edit){.config = json_object()};
    arena_init(&edit->arena);
    if (noun_resolve(cli, &noun_alert_receivers, &edit->client, &edit->name, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (strchr(edit->name, '=') != NULL || !utf8_valid(edit->name, strlen(edit->name))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The first argument must be the receiver's name");
    }
    const int status =
        noun_get_named(cli, &noun_alert_receivers, edit->client, edit->name, &edit->stored, NULL, &missing);
    if (status == STATUS_OK && !must_exist) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Alert receiver \"%s\" already exists", edit->name);
    }
    if (status == STATUS_OK || (status == STATUS_NOT_FOUND && !must_exist)) {
        return STATUS_OK;
    }
    *err = missing;
    return status;
}

/* Stores the changes if `status` is STATUS_OK, and then prints "Alert receiver NAME `outcome`". */
static int edit_end(struct cli *cli, struct edit *edit, int status, const char *outcome, struct error *err)
{
    if (status == STATUS_OK) {
        status = cli_call(cli, edit->client, "Server/UpdateServer",
                          json_pack("{s:O, s:s}", "config", edit->config, "update_mask", "config"), NULL, err);
    }
    if (status == STATUS_OK) {
        cli_say(cli, "Alert receiver %s %s\n", edit->name, outcome);
    }
    json_decref(edit->config);
    json_decref(edit->stored);
    free(edit->name);
    arena_clear(&edit->arena);
    return status;
}

static const char *full_key(struct edit *edit, const char *key)
{
    return arena_printf(&edit->arena, RECEIVER_PREFIX "%s.%s", edit->name, key);
}

/* The server's error for an unknown key would quote the value, which may be a secret. */
static int check_key(struct edit *edit, const char *key, struct error *err)
{
    const char *keys = "";
    for (enum receiver_field field = 0; field < RECEIVER_FIELDS; field++) {
        if (str_eq(key, receiver_field_name(field))) {
            return STATUS_OK;
        }
        keys = field != RECEIVER_TYPE
                   ? arena_printf(&edit->arena, "%s%s%s", keys, *keys != '\0' ? " " : "", receiver_field_name(field))
                   : keys;
    }
    return error_choice(err, keys, "Unknown key \"%.32s\"", key);
}

/* The errors quote no value, and no word that might be a secret without its key. */
static int add_pairs(struct edit *edit, char **words, int count, struct error *err)
{
    for (int i = 0; i < count; i++) {
        const size_t length = strspn(words[i], "abcdefghijklmnopqrstuvwxyz_");
        if (length == 0 || words[i][length] != '=') {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Settings must have the form KEY=VALUE, such as url=URL");
        }
        if (check_key(edit, arena_strndup(&edit->arena, words[i], length), err) != STATUS_OK ||
            cli_pair(edit->config, full_key(edit, words[i]), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int ask_for_secret(struct cli *cli, struct edit *edit, const char *key, const char *question, struct error *err)
{
    char *answer = NULL;
    if (!cli_stdin_is_terminal(cli) || json_object_get(edit->config, full_key(edit, key)) != NULL) {
        return STATUS_OK;
    }
    int status = cli_ask_password(cli, question, &answer, err);
    if (status == STATUS_OK && json_object_set_new(edit->config, full_key(edit, key), json_string(answer)) != 0) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "%s must be valid UTF-8", key);
    }
    free(answer);
    return status;
}

static int read_new_keys(struct cli *cli, struct edit *edit, struct error *err)
{
    const char *type = cli->argv[1];
    if (type[strspn(type, "abcdefghijklmnopqrstuvwxyz")] != '\0' || *type == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The type must be email, slack, ntfy, webhook or heartbeat");
    }
    if (add_pairs(edit, cli->argv + 2, cli->argc - 2, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (json_object_get(edit->config, full_key(edit, "type")) != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The type is the second argument, so omit the key \"type\"");
    }
    json_object_set_new(edit->config, full_key(edit, "type"), json_string(type));
    if (!str_eq(type, "email") && ask_for_secret(cli, edit, "url", "URL: ", err) != STATUS_OK) {
        return (int)err->code;
    }
    return *json_text(edit->config, full_key(edit, "username")) != '\0'
               ? ask_for_secret(cli, edit, "password", "Password: ", err)
               : STATUS_OK;
}

int run_alert_add(struct cli *cli, struct error *err)
{
    struct edit edit;
    int status = edit_begin(cli, false, &edit, err);
    if (status == STATUS_OK) {
        status = read_new_keys(cli, &edit, err);
    }
    return edit_end(cli, &edit, status,
                    arena_printf(&edit.arena, "added; try it with \"%s alert test %s\"", cli->program, cli->argv[0]),
                    err);
}

int run_alert_set(struct cli *cli, struct error *err)
{
    struct edit edit;
    int status = edit_begin(cli, true, &edit, err);
    if (status == STATUS_OK) {
        status = add_pairs(&edit, cli->argv + 1, cli->argc - 1, err);
    }
    const json_t *type = status == STATUS_OK ? json_object_get(edit.config, full_key(&edit, "type")) : NULL;
    if (type != NULL && json_string_length(type) == 0) {
        error_set(err, STATUS_INVALID_ARGUMENT, "A receiver needs a type");
        status = error_hint(err, "delete it with \"%s alert remove\"", cli->program);
    }
    return edit_end(cli, &edit, status, "changed", err);
}

int run_alert_remove(struct cli *cli, struct error *err)
{
    struct edit edit;
    const int status = edit_begin(cli, true, &edit, err);
    const char *key = NULL;
    const json_t *value = NULL;
    json_object_foreach(json_object_get(edit.stored, "config"), key, value)
    {
        json_object_set_new(edit.config, full_key(&edit, key), json_string(""));
    }
    return edit_end(cli, &edit, status, "removed", err);
}

int run_alert_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"NAME", "TYPE", "DESTINATION", "SEVERITY", "QUEUED", "PROBLEM"};
    struct covey_client *client = NULL;
    json_t *response = NULL, *one = NULL;
    if (cli_list(cli, "Alerts/ListAlertReceivers", &client, &response, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *list = json_object_get(response, "receivers");
    struct table table;
    size_t i = 0;
    table_init(&table, headers, countof(headers));
    json_array_foreach(list, i, one)
    {
        char *queued = xasprintf("%" JSON_INTEGER_FORMAT, json_integer_value(json_object_get(one, "queued")));
        table_add(&table, json_text(one, "name"), json_text(one, "type"), json_text(one, "destination"),
                  json_text(one, "severity"), queued, json_text(one, "problem"));
        free(queued);
    }
    const int status = cli_list_end(cli, &table, list, err);
    json_decref(response);
    return status;
}

int run_alert_test(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    json_t *result = NULL;
    if (noun_resolve(cli, &noun_alert_receivers, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status =
        cli_call(cli, client, "Alerts/TestAlertReceiver", json_pack("{s:s}", "name", name), &result, err);
    if (status == STATUS_OK) {
        cli_say(cli, "The receiver %s has accepted a test from %s\n", name, json_text(result, "sender"));
    }
    json_decref(result);
    free(name);
    return status;
}
