/* `covey backup target`: adds, shows, changes, tests and removes backup targets. The server has the rules. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/backup.h"
#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/conflicts.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

#define SERVICE "BackupTargetSettings"

static const struct noun targets = {SERVICE, "BackupTarget", "name", "Backup target", "name of the backup target"};

/* Returns a new request that names the target of the first argument, or NULL. */
static json_t *begin_request(struct cli *cli, struct covey_client **client, struct error *err)
{
    char *name = NULL;
    if (noun_resolve(cli, &targets, client, &name, err) != STATUS_OK) {
        return NULL;
    }
    json_t *request = json_pack("{s:s}", "name", name);
    free(name);
    if (request == NULL) {
        error_set(err, STATUS_INVALID_ARGUMENT, "The arguments must be valid UTF-8");
    }
    return request;
}

static void print_notes(const json_t *report)
{
    const json_t *note = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(report, "notes"), i, note)
    {
        line_fprintf(stderr, "%s\n", json_string_value(note));
    }
}

/* ---- add ---- */

static int add_pair(json_t *config, const char *key, const char *value, size_t length, struct error *err)
{
    json_t *text = json_stringn(value, length);
    return text != NULL && json_object_set_new(config, key, text) == 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "%s must be valid UTF-8", key);
}

/* /DIRECTORY, or SCHEME://HOST/BUCKET[/PATH]. */
static int read_location(const char *location, json_t *config, struct error *err)
{
    if (location[0] == '/') {
        return add_pair(config, "directory", location, strlen(location), err);
    }
    const char *bucket = str_prefix(location, "https://") || str_prefix(location, "http://")
                             ? strchr(strchr(location, '/') + 2, '/')
                             : NULL;
    if (bucket == NULL || bucket[1] == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "The location must be an absolute directory, or https://SERVER/BUCKET[/PATH]");
    }
    const size_t length = strcspn(bucket + 1, "/");
    const char *path = bucket + 1 + length + (bucket[1 + length] == '/');
    const size_t path_length = strlen(path) - (*path != '\0' && path[strlen(path) - 1] == '/');
    if (add_pair(config, "url", location, (size_t)(bucket - location), err) != STATUS_OK ||
        add_pair(config, "bucket", bucket + 1, length, err) != STATUS_OK) {
        return (int)err->code;
    }
    return add_pair(config, "path", path, path_length, err);
}

static int ask_for_key(struct cli *cli, json_t *config, const char *key, const char *question, struct error *err)
{
    char *answer = NULL;
    int status = cli_ask_password(cli, question, &answer, err);
    if (status == STATUS_OK) {
        status = add_pair(config, key, answer, strlen(answer), err);
    }
    free(answer);
    return status;
}

static int read_config(struct cli *cli, json_t *config, struct error *err)
{
    for (int i = 1; i < cli->argc; i++) {
        const char *word = cli->argv[i];
        const bool is_location = i == 1 && word[strcspn(word, "=/")] != '=';
        if ((is_location ? read_location(word, config, err) : cli_pair(config, word, err)) != STATUS_OK) {
            return (int)err->code;
        }
    }
    static const char *const asked[][2] = {{"access_key", "Access key: "}, {"secret_key", "Secret key: "}};
    for (size_t i = 0; i < countof(asked) && *json_text(config, "url") != '\0' && cli_stdin_is_terminal(cli); i++) {
        if (json_object_get(config, asked[i][0]) == NULL &&
            ask_for_key(cli, config, asked[i][0], asked[i][1], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Asks for the key of the backups that the target already has. */
static int add_known_key(struct cli *cli, struct covey_client *client, const json_t *request, struct error *err)
{
    json_t *trial = json_deep_copy(request), *report = NULL;
    json_object_set_new(trial, "dry_run", json_true());
    int status = client_call(client, SERVICE "/CreateBackupTarget", trial, &report, err);
    if (status == STATUS_OK && json_is_true(json_object_get(report, "needs_key")) &&
        ask_for_key(cli, json_object_get(request, "config"), "encryption_key",
                    "The target has encrypted backups. Their encryption key: ", err) != STATUS_OK) {
        printf("\n");
        status = error_set(err, STATUS_INVALID_ARGUMENT,
                           "The target has encrypted backups: give their key as encryption_key=- on standard input");
    }
    json_decref(report);
    return status;
}

static void print_added(const struct cli *cli, const char *name, const json_t *report)
{
    const json_int_t backups = json_integer_value(json_object_get(report, "backups"));
    const char *key = json_text(report, "encryption_key");
    cli_say(cli, "Backup target %s added, with the format %s\n", name, json_text(report, "format"));
    if (backups > 0) {
        cli_say(cli, "It already has %" JSON_INTEGER_FORMAT " backup%s\n", backups, backups == 1 ? "" : "s");
    }
    if (*key != '\0') {
        cli_say(cli,
                "\nKeep this encryption key outside the cluster. Without it, nobody can restore the backups:\n\n    ");
        printf("%s\n", key);
        cli_say(cli, "\n");
    }
    fflush(stdout);
    print_notes(report);
}

int run_backup_target_add(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *request = begin_request(cli, &client, err), *report = NULL;
    if (request == NULL) {
        return (int)err->code;
    }
    json_t *config = json_object();
    json_object_update_new(request, json_pack("{s:o, s:b}", "config", config, "force", cli_switch(cli, "force")));
    int status = read_config(cli, config, err);
    if (status == STATUS_OK && *json_text(config, "encryption_key") == '\0') {
        status = add_known_key(cli, client, request, err);
    }
    if (status == STATUS_OK) {
        status = client_call(client, SERVICE "/CreateBackupTarget", json_incref(request), &report, err);
    }
    if (status == STATUS_OK) {
        print_added(cli, json_text(request, "name"), report);
    }
    json_decref(report);
    json_decref(request);
    return status;
}

/* ---- list and show ---- */

int run_backup_target_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"NAME", "FORMAT", "LOCATION", "ENCRYPTED", "USED BY"};
    struct covey_client *client = NULL;
    json_t *response = NULL, *one = NULL;
    if (cli_list(cli, SERVICE "/ListBackupTargets", &client, &response, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *list = json_object_get(response, "targets");
    struct table table;
    size_t i = 0;
    table_init(&table, headers, countof(headers));
    json_array_foreach(list, i, one)
    {
        char *users = xasprintf("%zu", json_array_size(json_object_get(one, "used_by")));
        table_add(&table, json_text(one, "name"), json_text(one, "format"),
                  *json_text(one, "problem") != '\0' ? "(invalid settings)" : json_text(one, "location"),
                  json_is_true(json_object_get(one, "encrypted")) ? "YES" : "NO", users);
        free(users);
    }
    const int status = cli_list_end(cli, &table, list, err);
    json_decref(response);
    return status;
}

int run_backup_target_show(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *target = NULL, *response = NULL;
    if (noun_get(cli, &targets, &client, &target, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* The settings are needed most when the target cannot be reached. */
    struct error unreachable = ERROR_INIT;
    if (str_eq(json_text(target, "format"), "restic") &&
        client_call(client, "BackupRepositories/ListBackupRepositories",
                    json_pack("{s:s}", "backup_target", json_text(target, "name")), &response,
                    &unreachable) != STATUS_OK) {
        json_object_set_new(target, "problem", json_string(unreachable.text));
    }
    json_object_update(target, response);
    const int status = cli_print_yaml(target);
    json_decref(response);
    json_decref(target);
    return status;
}

/* ---- edit ---- */

/* Adds the whole edited configuration to the request. */
static int edit_config(struct cli *cli, struct covey_client *client, json_t *request, struct error *err)
{
    static const char *const fields[] = {"config", NULL};
    json_t *target = NULL, *changed = NULL;
    char *etag = NULL;
    if (noun_get_named(cli, &targets, client, json_text(request, "name"), &target, &etag, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *shown = record_only(target, fields);
    const int status = record_edit(cli, "BackupTargetSettings/GetBackupTarget", shown, &etag, &changed, err);
    if (status == STATUS_OK) {
        json_object_update_new(
            request, json_pack("{s:O*, s:s*}", "config", json_object_get(changed, "config"), "if_match", etag));
    }
    free(etag);
    json_decref(changed);
    json_decref(shown);
    json_decref(target);
    return status;
}

static int add_changes(struct cli *cli, json_t *request, struct error *err)
{
    json_t *changes = cli_changes(cli->argv + 1, cli->argc - 1, err);
    if (changes == NULL) {
        return (int)err->code;
    }
    json_object_update_new(request, json_pack("{s:o, s:s}", "config", changes, "update_mask", "config"));
    return STATUS_OK;
}

int run_backup_target_edit(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *request = begin_request(cli, &client, err), *report = NULL;
    if (request == NULL) {
        return (int)err->code;
    }
    json_object_set_new(request, "force", json_boolean(cli_switch(cli, "force")));
    const bool forgets = cli_switch(cli, "forget-retired-keys"), merges = cli->argc > 1 || forgets;
    if (forgets) {
        json_object_set_new(request, "forget_retired_keys", json_true());
    }
    struct conflicts conflicts = {0};
    int status = merges ? add_changes(cli, request, err) : edit_config(cli, client, request, err);
    if (status == STATUS_OK) {
        do {
            status = client_call(client, SERVICE "/UpdateBackupTarget", json_incref(request), &report, err);
        } while (merges && conflicts_retry(&conflicts, status, err));
    }
    print_notes(report);
    json_decref(report);
    json_decref(request);
    return status;
}

/* ---- test and remove ---- */

int run_backup_target_test(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"MEMBER", "RESTIC", "RESULT"};
    struct covey_client *client = NULL;
    json_t *request = cli_check_format(cli, err) == STATUS_OK ? begin_request(cli, &client, err) : NULL;
    json_t *report = NULL, *one = NULL;
    if (request == NULL || client_call(client, SERVICE "/TestBackupTarget", request, &report, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct table table;
    size_t i = 0;
    bool has_failed = false;
    table_init(&table, headers, countof(headers));
    json_array_foreach(json_object_get(report, "members"), i, one)
    {
        const char *problem = json_text(one, "problem");
        table_add(&table, json_text(one, "name"), json_text(one, "restic"), *problem != '\0' ? problem : "OK");
        has_failed = has_failed || *problem != '\0';
    }
    const int status = cli_list_end(cli, &table, report, err);
    print_notes(report);
    json_decref(report);
    if (status != STATUS_OK) {
        return status;
    }
    return has_failed ? error_set(err, STATUS_FAILED_PRECONDITION, "The test of the target failed") : STATUS_OK;
}

int run_backup_target_remove(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *target = NULL;
    if (noun_get(cli, &targets, &client, &target, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *name = json_text(target, "name");
    const int status = client_call(client, SERVICE "/DeleteBackupTarget",
                                   json_pack("{s:s, s:b}", "name", name, "force", cli_switch(cli, "force")), NULL, err);
    if (status == STATUS_OK) {
        cli_say(cli, "Backup target %s removed; its backups were not deleted\n", name);
    }
    if (status == STATUS_OK && json_is_true(json_object_get(target, "encrypted"))) {
        cli_say(cli, "Their encryption key stays in the server's key backups.retired_keys.%s\n", name);
    }
    json_decref(target);
    return status;
}
