/* snapshot and restore, and the forms of config, delete, info and rename that take a snapshot ("c1/snap0"). */
#include "client/cli/commands/copies/snapshot.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/snapshot_reuse.h"
#include "client/cli/commands/mistakes.h"
#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"

#include "server/model/backups/consistency.h"
#include "server/model/expiry.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* Cuts "c1/snap0" at the slash and returns the snapshot's name, or NULL if there is no slash. */
static const char *split_snapshot_name(char *name)
{
    char *slash = strchr(name, '/');
    if (slash == NULL) {
        return NULL;
    }
    *slash = '\0';
    return slash + 1;
}

/* Adds --disk-volumes to the request as this field, or releases the request after a failure. */
static int add_disk_volumes(struct cli *cli, json_t *request, const char *field, struct error *err)
{
    const char *mode = cli_flag(cli, "disk-volumes");
    if (mode == NULL || json_object_set_new(request, field, json_string(mode)) == 0) {
        return STATUS_OK;
    }
    json_decref(request);
    return error_set(err, STATUS_INVALID_ARGUMENT, "The arguments must be valid UTF-8");
}

static int request_deletion(struct cli *cli, struct covey_client *client, const char *instance, const char *snapshot,
                            struct error *err)
{
    json_t *request = json_pack("{s:s, s:s}", "instance", instance, "name", snapshot);
    if (add_disk_volumes(cli, request, "disk-volumes", err) != STATUS_OK) {
        return (int)err->code;
    }
    return cli_call_wait(cli, client, "Instances/DeleteInstanceSnapshot", request, NULL, err);
}

enum { EXPIRY_SIZE = 40 };

/* Writes the time that --expiry or --no-expiry gives, or "" without these flags. */
static int read_expiry(const struct cli *cli, char out[EXPIRY_SIZE], struct error *err)
{
    const char *text = cli_flag(cli, "expiry");
    const int64_t now_ns = time_unix_ns();
    int64_t at_ns = 0;
    if (text == NULL) {
        snprintf(out, EXPIRY_SIZE, "%s", cli_switch(cli, "no-expiry") ? "0001-01-01T00:00:00Z" : "");
        return STATUS_OK;
    }
    if (cli_switch(cli, "no-expiry")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--expiry and --no-expiry cannot be combined");
    }
    if ((time_parse_rfc3339(text, &at_ns) != 0 && expiry_add(text, now_ns, &at_ns) != 0) || at_ns <= now_ns) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "--expiry: must be a span such as \"1d 2H\" or a future time (RFC 3339), not \"%s\"", text);
    }
    time_rfc3339(at_ns, out, EXPIRY_SIZE);
    return STATUS_OK;
}

/* Consumes the request. */
static int create_reusing(struct cli *cli, struct covey_client *client, json_t *request, struct error *err)
{
    static const struct snapshot_methods methods = {"Instances/GetInstanceSnapshot", "Instances/CreateInstanceSnapshot",
                                                    "Instances/DeleteInstanceSnapshot",
                                                    "Instances/RenameInstanceSnapshot"};
    json_auto_t *creation = request;
    json_auto_t *owner = json_pack("{s:O*}", "instance", json_object_get(creation, "instance"));
    return snapshot_create_reusing(cli, client, &methods, owner, creation, err);
}

static int create_snapshot(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    if (cli_switch(cli, "diskonly")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--diskonly applies only to \"snapshot restore\"");
    }
    char expiry[EXPIRY_SIZE] = "";
    if ((cli->argc > 1 && mistake_check_snapshot_name(cli, cli->argv[0], cli->argv[1], err) != STATUS_OK) ||
        read_expiry(cli, expiry, err) != STATUS_OK ||
        cli_resolve(cli, cli->argv[0], &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *snapshot = cli->argc > 1 ? cli->argv[1] : split_snapshot_name(name);
    json_t *request = json_pack("{s:s, s:s, s:b}", "instance", name, "name", snapshot != NULL ? snapshot : "",
                                "stateful", cli_switch(cli, "stateful"));
    if (!str_empty(expiry)) {
        json_object_set_new(request, "expires_at", json_string(expiry));
    }
    const bool reuses = cli_switch(cli, "reuse") && !str_empty(snapshot);
    free(name);
    if (add_disk_volumes(cli, request, "disk_volumes_mode", err) != STATUS_OK) {
        return (int)err->code;
    }
    return reuses ? create_reusing(cli, client, request, err)
                  : cli_call_wait(cli, client, "Instances/CreateInstanceSnapshot", request, NULL, err);
}

/* Prints what the restore does with each volume, and asks. Without a volume that rolls back, or without a terminal,
 * the command itself is the confirmation. The server reports a snapshot that cannot be read here. */
static int confirm_volumes(struct cli *cli, struct covey_client *client, const char *instance, struct error *err)
{
    const char *slash = strrchr(cli->argv[1], '/'), *name = slash != NULL ? slash + 1 : cli->argv[1];
    json_auto_t *snapshot = NULL;
    if (str_eq(cli_flag(cli, "disk-volumes"), "root") ||
        cli_call(cli, client, "Instances/GetInstanceSnapshot",
                 json_pack("{s:s, s:s}", "instance", instance, "name", name), &snapshot, ERROR_IGNORED) != STATUS_OK) {
        return STATUS_OK;
    }
    const json_t *volumes = json_object_get(snapshot, "volumes");
    bool rolls_back = false;
    for (size_t i = 0; i < json_array_size(volumes); i++) {
        rolls_back = rolls_back || json_is_true(json_object_get(json_array_get(volumes, i), "rolls_back"));
    }
    const bool asks = cli_stdin_is_terminal(cli) && !cli_switch(cli, "yes") && cli_flag(cli, "disk-volumes") == NULL;
    if (!rolls_back || (cli->quiet && !asks)) {
        return STATUS_OK;
    }

    printf("The restore of %s discards all changes since snapshot %s:\n  root disk: rolls back\n", instance, name);
    for (size_t i = 0; i < json_array_size(volumes); i++) {
        const json_t *one = json_array_get(volumes, i);
        printf("  volume %s/%s (disk %s): ", json_text(one, "pool"), json_text(one, "name"), json_text(one, "device"));
        if (!json_is_true(json_object_get(one, "rolls_back"))) {
            printf("does not roll back, because %s\n", json_text(one, "reason"));
        } else {
            printf("rolls back%s\n", cli_switch(cli, "diskonly") ? " if it is still attached" : "");
        }
    }
    fflush(stdout);
    return asks ? cli_confirm(cli, err) : STATUS_OK;
}

int run_restore(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    json_t *answer = NULL;
    if (cli_resolve(cli, cli->argv[0], &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (confirm_volumes(cli, client, name, err) != STATUS_OK) {
        free(name);
        return (int)err->code;
    }
    json_t *request = json_pack("{s:s, s:s, s:b, s:b}", "name", name, "restore", cli->argv[1], "stateful",
                                cli_switch(cli, "stateful"), "disk_only", cli_switch(cli, "diskonly"));
    free(name);
    if (add_disk_volumes(cli, request, "restore_disk_volumes_mode", err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = cli_call(cli, client, "Instances/UpdateInstance", request, &answer, err);
    if (status == STATUS_OK) {
        status = cli_wait(cli, client, json_object_get(answer, "operation"), NULL, err);
    }
    json_decref(answer);
    return status;
}

int cli_delete_snapshot(struct cli *cli, struct covey_client *client, char *name, bool *is_one, struct error *err)
{
    const char *snapshot = split_snapshot_name(name);
    *is_one = snapshot != NULL;
    if (snapshot == NULL && cli_flag(cli, "disk-volumes") != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--disk-volumes applies only to snapshots");
    }
    return snapshot == NULL ? STATUS_OK : request_deletion(cli, client, name, snapshot, err);
}

/* A request that names the snapshot "c1/snap0" by `instance` and by the field `key`. */
static json_t *snapshot_request(const char *name, const char *key)
{
    const size_t length = strcspn(name, "/");
    return json_pack("{s:s%, s:s}", "instance", name, length, key, name + length + 1);
}

int cli_get_snapshot(struct cli *cli, struct covey_client *client, const char *name, json_t **snapshot, char **etag,
                     struct error *err)
{
    return cli_call_etag(cli, client, "Instances/GetInstanceSnapshot", snapshot_request(name, "name"), snapshot, etag,
                         err);
}

int cli_show_snapshot(struct cli *cli, struct covey_client *client, const char *name, struct error *err)
{
    static const char *const fields[] = {"expires_at",
                                         "architecture",
                                         "config",
                                         "created_at",
                                         "devices",
                                         "ephemeral",
                                         "expanded_config",
                                         "expanded_devices",
                                         "last_used_at",
                                         "name",
                                         "profiles",
                                         "stateful",
                                         "size",
                                         "volumes",
                                         NULL};
    json_t *snapshot = NULL;
    if (cli_get_snapshot(cli, client, name, &snapshot, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *shown = record_only(snapshot, fields);
    if (cli_switch(cli, "expanded")) {
        json_object_set(shown, "config", json_object_get(snapshot, "expanded_config"));
        json_object_set(shown, "devices", json_object_get(snapshot, "expanded_devices"));
    }
    const int status = cli_print_yaml(shown);
    json_decref(shown);
    json_decref(snapshot);
    return status;
}

int cli_edit_snapshot(struct cli *cli, struct covey_client *client, const char *name, struct error *err)
{
    static const char *const writable[] = {"expires_at", NULL};
    json_t *snapshot = NULL, *changed = NULL;
    char *etag = NULL;
    if (cli_get_snapshot(cli, client, name, &snapshot, &etag, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *shown = record_only(snapshot, writable);
    int status = record_edit(cli, "Instances/GetInstanceSnapshot", shown, &etag, &changed, err);
    if (status == STATUS_OK) {
        json_t *request = snapshot_request(name, "name");
        json_object_update_new(
            request, json_pack("{s:O*, s:s*}", "expires_at", json_object_get(changed, "expires_at"), "if_match", etag));
        status = cli_call_wait(cli, client, "Instances/UpdateInstanceSnapshot", request, NULL, err);
    }
    json_decref(changed);
    json_decref(shown);
    json_decref(snapshot);
    free(etag);
    return status;
}

int cli_rename_snapshot(struct cli *cli, struct covey_client *client, const char *name, const char *new_name,
                        struct error *err)
{
    const size_t parent = strcspn(name, "/");
    if (strcspn(new_name, "/") != parent || strncmp(name, new_name, parent) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid new snapshot name, parent must be the same as source");
    }
    if (new_name[parent] == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid new snapshot name");
    }
    json_t *request = snapshot_request(name, "old_name");
    json_object_set_new(request, "name", json_string(new_name + parent + 1));
    return cli_call_wait(cli, client, "Instances/RenameInstanceSnapshot", request, NULL, err);
}

static bool has_volumes(const json_t *snapshot)
{
    const char *volumes = json_text(json_object_get(snapshot, "config"), "volatile.attached_volumes");
    return !str_empty(volumes) && !str_eq(volumes, "{}");
}

static const char *note_of(const json_t *snapshot)
{
    const char *consistency = json_text(snapshot, "consistency");
    if (!has_volumes(snapshot)) {
        return consistency_remark(consistency);
    }
    if (str_eq(consistency, CONSISTENCY_NONE)) {
        return "with volumes, inconsistent";
    }
    return str_eq(consistency, CONSISTENCY_CRASH) ? "with volumes, crash-consistent" : "with volumes";
}

/* The last column appears only if a snapshot needs it. */
static void fill_table(const json_t *snapshots, struct table *table)
{
    static const char *const headers[] = {"NAME", "TAKEN AT", "EXPIRES AT", "STATEFUL", "NOTE"};
    bool has_notes = false;
    for (size_t i = 0; i < json_array_size(snapshots); i++) {
        has_notes = has_notes || !str_empty(note_of(json_array_get(snapshots, i)));
    }
    table_init(table, headers, countof(headers) - !has_notes);
    for (size_t i = 0; i < json_array_size(snapshots); i++) {
        const json_t *one = json_array_get(snapshots, i);
        char taken[CLI_SHORT_TIME_SIZE], expires[CLI_SHORT_TIME_SIZE];
        cli_local_time(json_text(one, "created_at"), taken);
        cli_local_time(json_text(one, "expires_at"), expires);
        const char *const cells[] = {json_text(one, "name"), taken, expires,
                                     json_is_true(json_object_get(one, "stateful")) ? "YES" : "NO", note_of(one)};
        table_add_row(table, cells);
    }
}

void cli_print_snapshots(const json_t *snapshots)
{
    struct table table;
    struct buf text = {0};
    if (json_array_size(snapshots) == 0) {
        return;
    }
    fill_table(snapshots, &table);
    table_render(&table, &text);
    printf("\nSnapshots:\n%s", text.data);
    buf_free(&text);
    table_free(&table);
}

/* ---- the forms of Incus: snapshot VERB INSTANCE [SNAPSHOT] ---- */

static int list_snapshots(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    struct table table;
    char *name = NULL;
    json_t *reply = NULL;
    if (cli_check_format(cli, err) != STATUS_OK || cli_resolve(cli, cli->argv[0], &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *request = json_pack("{s:s, s:i}", "instance", name, "recursion", 1);
    free(name);
    if (cli_call(cli, client, "Instances/ListInstanceSnapshots", request, &reply, err) != STATUS_OK) {
        return (int)err->code;
    }
    fill_table(json_object_get(reply, "snapshots"), &table);
    const int status = cli_print(cli, &table, json_object_get(reply, "snapshots"), err);
    table_free(&table);
    json_decref(reply);
    return status;
}

static int delete_snapshot(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    if (cli_resolve(cli, cli->argv[0], &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = request_deletion(cli, client, name, cli->argv[1], err);
    free(name);
    return status;
}

static const struct verb {
    const char *word;
    int args_min, args_max; /* after the word */
    command_run run;
} verbs[] = {{"create", 1, 2, create_snapshot},
             {"list", 1, 1, list_snapshots},
             {"restore", 2, 2, run_restore},
             {"delete", 2, 2, delete_snapshot}};

/* Whether the first argument names an instance, so that "snapshot list web" takes its snapshot "web". If the default
 * remote cannot tell, only an argument that names another remote settles it. */
static bool names_instance(struct cli *cli)
{
    struct covey_client *client = NULL;
    if (cli->argc > 2) {
        return false;
    }
    int status = cli_resolve(cli, NULL, &client, NULL, ERROR_IGNORED);
    if (status == STATUS_OK) {
        status = cli_call(cli, client, "Instances/GetInstance", json_pack("{s:s}", "name", cli->argv[0]), NULL,
                          ERROR_IGNORED);
    }
    return status == STATUS_OK || (status != STATUS_NOT_FOUND && strchr(cli->argv[cli->argc - 1], ':') == NULL);
}

static int run_verb(struct cli *cli, const struct verb *verb, struct error *err)
{
    if (cli->argc - 1 < verb->args_min || cli->argc - 1 > verb->args_max) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "\"snapshot %s\" needs an instance%s", verb->word,
                         verb->args_min > 1 ? " and a snapshot" : "");
    }
    cli->argc--;
    memmove((void *)cli->argv, (void *)(cli->argv + 1), (size_t)cli->argc * sizeof *cli->argv);
    return verb->run(cli, err);
}

int run_snapshot(struct cli *cli, struct error *err)
{
    for (size_t i = 0; i < countof(verbs); i++) {
        if (str_eq(cli->argv[0], verbs[i].word) && !names_instance(cli)) {
            return run_verb(cli, &verbs[i], err);
        }
    }
    if (cli->argc > 2) {
        return error_because(err, CAUSE_TOO_MANY_ARGUMENTS, STATUS_INVALID_ARGUMENT, "Invalid number of arguments");
    }
    return create_snapshot(cli, err);
}
