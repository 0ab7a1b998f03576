/* `covey backup restore` and `covey backup import`: one instance or volume from a backup target. */
#include "client/cli/commands/copies/recover.h"

#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/backup.h"
#include "client/cli/commands/copies/backup_choice.h"
#include "client/cli/commands/instance.h"
#include "client/cli/core/call.h"
#include "client/cli/core/file_transfer.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "client/cli/core/typed_time.h"
#include "covey/v1/backup_target.pb-c.h"
#include "proto/core/hint.h"
#include "server/model/backups/bucket_rules.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { DOWNLOAD_MS_MAX = 7 * 24 * 3600 * 1000 }; /* the server itself gives up on a silent target */

int recover_call(struct covey_client *client, const char *method, json_t *request, json_t **response, struct error *err)
{
    const struct covey_options options = {.timeout_ms = DOWNLOAD_MS_MAX};
    return client_call_options(client, method, request, response, NULL, &options, err);
}

/* Consumes the request. The caller releases *final, after a failure too. */
static int call_and_wait(struct cli *cli, struct covey_client *client, const char *method, json_t *request,
                         json_t **final, struct error *err)
{
    json_t *operation = NULL;
    *final = NULL;
    int status = recover_call(client, method, request, &operation, err);
    if (status == STATUS_OK && *json_text(operation, "id") == '\0') { /* a dry run */
        *final = json_incref(operation);
    } else if (status == STATUS_OK) {
        status = cli_wait(cli, client, operation, final, err);
    }
    json_decref(operation);
    return status;
}

int recover_run(struct cli *cli, struct covey_client *client, json_t *request, json_t **plan, struct error *err)
{
    json_t *final = NULL;
    const int status = call_and_wait(cli, client, "BackupRecovery/RecoverBackup", request, &final, err);
    *plan = status == STATUS_OK ? json_incref(json_object_get(json_object_get(final, "metadata"), "plan")) : NULL;
    json_decref(final);
    return status;
}

/* Returns a new request with the arguments and flags that both commands have, or NULL. */
static json_t *begin_request(struct cli *cli, enum backup_argument backup, struct covey_client **client,
                             struct error *err)
{
    const char *pool = cli_flag(cli, "storage") != NULL ? cli_flag(cli, "storage") : cli_flag(cli, "recover-storage");
    json_t *request = backup_request(cli, backup, client, err);
    if (request != NULL &&
        json_object_update_new(request, json_pack("{s:s, s:s*, s:s*, s:s}", "project", cli_project(cli, *client),
                                                  "target", cli_flag(cli, "target"), "pool", pool, "name",
                                                  cli->argc > 2 ? cli->argv[2] : "")) != 0) {
        error_set(err, STATUS_INVALID_ARGUMENT, "The arguments must be valid UTF-8");
        json_decref(request);
        return NULL;
    }
    return request;
}

/* ---- recover ---- */

/* Returns whether the result is complete. */
static bool print_plan(const struct cli *cli, const json_t *plan, bool done)
{
    const char *location = json_text(plan, "location");
    const bool clustered = !str_eq(location, "none");
    const json_t *one = NULL;
    bool complete = true;
    size_t i = 0;
    cli_say(cli, "%s project %s%s%s:\n", done ? "Restored in" : "Plan for", json_text(plan, "project"),
            clustered ? ", on " : "", clustered ? location : "");
    json_array_foreach(json_object_get(plan, "objects"), i, one)
    {
        const bool is_volume = str_eq(json_text(one, "kind"), "volume");
        const char *action = json_text(one, "action");
        char created[CLI_SHORT_TIME_SIZE];
        cli_utc_time(json_text(one, "created_at"), created);
        cli_say(cli, "  %s %s%s%s: ", json_text(one, "kind"), is_volume ? json_text(one, "pool") : "",
                is_volume ? "/" : "", json_text(one, "name"));
        if (str_eq(action, "keep")) {
            cli_say(cli, "attached as it is\n");
        } else {
            cli_say(cli, "%s the backup of %s\n", str_eq(action, "replace") ? "replaced by" : "new, from", created);
        }
    }
    json_array_foreach(json_object_get(plan, "notes"), i, one)
    {
        const bool incomplete = json_is_true(json_object_get(one, "incomplete"));
        line_fprintf(stderr, "%s: %s\n", incomplete ? "Incomplete" : "Warning", json_text(one, "text"));
        complete = complete && !incomplete;
    }
    return complete;
}

static int add_recover_flags(const struct cli *cli, json_t *request, struct error *err)
{
    static const char *const switches[][2] = {
        {"recover-in-place", "in_place"}, {"recover-keep-volumes", "keep_volumes"},
        {"recover-disk", "disk"},         {"recover-start", "start"},
        {"dry-run", "dry_run"},           {"instance-only", "without_snapshots"},
        {"host-is-off", "host_is_off"}};
    static const char *const texts[][2] = {{"backup-cluster", "cluster"}, {"target-project", "to_project"}};
    const char *before = NULL;
    char converted[TYPED_TIME_SIZE];
    if (typed_time_flag(cli, "backup-before", converted, &before, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (before != NULL) {
        json_object_set_new(request, "before", json_string(before));
    }
    for (size_t i = 0; i < countof(switches); i++) {
        json_object_set_new(request, switches[i][1], json_boolean(cli_switch(cli, switches[i][0])));
    }
    for (size_t i = 0; i < countof(texts); i++) {
        const char *value = cli_flag(cli, texts[i][0]);
        if (value != NULL && json_object_set_new(request, texts[i][1], json_string(value)) != 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The flags must be valid UTF-8");
        }
    }
    /* To show all notes, and then to fail. But an incomplete result must not replace present data. */
    json_object_set_new(request, "allow_incomplete",
                        json_boolean(!cli_switch(cli, "recover-in-place") || cli_switch(cli, "host-is-off")));
    return STATUS_OK;
}

/* Shows the plan of a dry run, and asks if it replaces anything. */
static int confirm_replacement(struct cli *cli, struct covey_client *client, const json_t *request, struct error *err)
{
    json_t *trial = json_deep_copy(request), *plan = NULL;
    json_object_set_new(trial, "dry_run", json_true());
    if (recover_run(cli, client, trial, &plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *objects = json_object_get(plan, "objects");
    bool replaces = false;
    for (size_t i = 0; i < json_array_size(objects); i++) {
        replaces = replaces || str_eq(json_text(json_array_get(objects, i), "action"), "replace");
    }
    if (replaces) {
        const bool was_quiet = cli_show_plan_if(cli, true);
        print_plan(cli, plan, false);
        cli->quiet = was_quiet;
        printf("All changes that were made after the backup will be lost.\n");
    }
    json_decref(plan);
    return replaces ? cli_confirm(cli, err) : STATUS_OK;
}

int recover_one(struct cli *cli, bool ask, struct error *err)
{
    const bool dry = cli_switch(cli, "dry-run");
    struct covey_client *client = NULL;
    json_t *request = begin_request(cli, BACKUP_OR_ANY_TEXT, &client, err), *plan = NULL;
    if (request == NULL || add_recover_flags(cli, request, err) != STATUS_OK) {
        json_decref(request);
        return (int)err->code;
    }
    const char *backup = json_text(request, "key");
    const bool is_key = strchr(backup, '/') != strrchr(backup, '/');
    if (!is_key) {
        json_object_set(request, "source", json_object_get(request, "key"));
        json_object_del(request, "key");
    }
    if (is_key && cli_flag(cli, "project") != NULL && json_object_get(request, "to_project") == NULL) {
        json_object_set(request, "to_project", json_object_get(request, "project")); /* as for an import */
    }
    if (ask && !dry && cli_switch(cli, "recover-in-place") &&
        confirm_replacement(cli, client, request, err) != STATUS_OK) {
        json_decref(request);
        return (int)err->code;
    }
    if (recover_run(cli, client, request, &plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool complete = print_plan(cli, plan, !dry);
    json_decref(plan);
    if (dry) {
        cli_say(cli, "Dry run: nothing was changed.\n");
    }
    return complete ? STATUS_OK
                    : error_set(err, STATUS_FAILED_PRECONDITION, "The restore %s incomplete", dry ? "would be" : "is");
}

int run_backup_recover(struct cli *cli, struct error *err)
{
    return recover_one(cli, false, err);
}

/* ---- import ---- */

/* Shows the progress of the server's download. Consumes the request. The caller releases *operation. */
static int start_import(struct cli *cli, struct covey_client *client, json_t *request, json_t **operation,
                        struct error *err)
{
    struct covey_stream *stream = NULL;
    struct progress progress = {0};
    ProtobufCMessage *message = NULL;
    int status = client_stream_open(client, "BackupTargets/ImportStoredBackupWithProgress", request, -1, &stream, err);
    while (status == STATUS_OK && (status = client_stream_receive(stream, &message, err)) == STATUS_OK) {
        const Covey__V1__ImportStoredBackupStep *step = (const Covey__V1__ImportStoredBackupStep *)message;
        if (step->operation != NULL && *operation == NULL) {
            struct buf text = {0};
            codec_to_json(&step->operation->base, &text);
            *operation = json_loadb(text.data, text.len, 0, NULL);
            buf_free(&text);
        } else if (step->size > 0) {
            cli_progress(cli, &progress, "Downloading", step->bytes, step->size);
        }
    }
    cli_progress_end(&progress);
    if (status == STATUS_OUT_OF_RANGE) {
        *err = (struct error)ERROR_INIT;
        status = client_stream_status(stream, err);
    }
    covey_stream_free(stream);
    return status;
}

/* The clients of the present project could read what is imported into it. */
static int check_project(const struct cli *cli, struct covey_client *client, const struct stored_name *backup,
                         const char *project, struct error *err)
{
    if (str_empty(backup->project) || str_eq(backup->project, project) || cli_flag(cli, "project") != NULL ||
        (backup->kind == STORED_VOLUME && str_eq(backup->project, backup_project_of_volumes(client, project)))) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "The backup is of project %s, and the present project is %s",
              backup->project, project);
    return error_hint(err, "choose the project to import it into with --project");
}

int run_backup_import(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *request = begin_request(cli, BACKUP_OR_NEWEST, &client, err), *operation = NULL;
    if (request == NULL || add_import_overrides(cli, request, err) != STATUS_OK) {
        json_decref(request);
        return (int)err->code;
    }
    json_object_set_new(request, "share_volumes", json_boolean(cli_switch(cli, "share-volumes")));
    const char *project = cli_project(cli, client);
    struct stored_name backup = {0};
    struct arena arena;
    arena_init(&arena);
    project = str_empty(project) ? "default" : project;
    const bool parsed = stored_parse(json_text(request, "key"), &arena, &backup);
    int status = parsed ? check_project(cli, client, &backup, project, err) : STATUS_OK;
    if (status == STATUS_OK) {
        status = start_import(cli, client, json_incref(request), &operation, err);
    }
    if (status == STATUS_OK) {
        status = cli_wait(cli, client, operation, NULL, err);
    }
    json_decref(operation);
    json_decref(request);
    arena_clear(&arena);
    return status;
}
