/* `covey backup clean`: shows the server's plan for the superseded backups of a target, asks, and has them deleted. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/backup.h"
#include "client/cli/commands/copies/recover.h"
#include "client/cli/core/output.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/terminal.h"

#define CLEAN_METHOD "BackupTargets/CleanStoredBackups"

static bool is_deleted(const json_t *item)
{
    return json_is_true(json_object_get(item, "deleted"));
}

static void print_backup(const json_t *item)
{
    const json_t *backup = json_object_get(item, "backup");
    const char *project = json_text(backup, "project"), *pool = json_text(backup, "pool");
    const char *name = json_text(backup, "name"), *reason = json_text(item, "reason");
    char created[CLI_SHORT_TIME_SIZE];
    cli_utc_time(json_text(backup, "created_at"), created);
    line_printf("  %s%s%s%s%s%s%s, %s (%s, %s)%s%s\n", json_text(backup, "kind"), *name != '\0' ? " " : "", project,
                *project != '\0' ? "/" : "", pool, *pool != '\0' ? "/" : "", name, created,
                json_is_true(json_object_get(backup, "scheduled")) ? "scheduled" : "manual",
                json_text(backup, "superseded"), *reason != '\0' ? ": " : "", reason);
}

/* Returns the number of backups below the heading. */
static size_t print_part(const json_t *plan, const char *heading, bool deleted, bool is_shown)
{
    const json_t *item = NULL;
    size_t i = 0, count = 0;
    json_array_foreach(json_object_get(plan, "backups"), i, item)
    {
        if (is_deleted(item) != deleted) {
            continue;
        }
        if (count++ == 0 && is_shown) {
            printf("%s\n", heading);
        }
        if (is_shown) {
            print_backup(item);
        }
    }
    return count;
}

/* Returns the number of backups to delete. The warnings are also for those who give --quiet. */
static size_t print_plan(const json_t *plan, bool is_shown)
{
    const size_t count = print_part(plan, "Backups to delete:", true, is_shown);
    const json_t *one = NULL;
    size_t i = 0;
    print_part(plan, "Backups that stay; see --include-last:", false, is_shown);
    fflush(stdout);
    json_array_foreach(json_object_get(plan, "backups"), i, one)
    {
        if (is_deleted(one) && *json_text(one, "reason") != '\0') {
            line_fprintf(stderr, "Warning: nothing replaces %s. %s\n", json_text(json_object_get(one, "backup"), "key"),
                         json_text(one, "reason"));
        }
    }
    json_array_foreach(json_object_get(plan, "notes"), i, one)
    {
        line_fprintf(stderr, "Note: %s\n", json_string_value(one));
    }
    return count;
}

static int carry_out(struct cli *cli, struct covey_client *client, json_t *request, const json_t *plan,
                     struct error *err)
{
    const bool is_dry = cli_switch(cli, "dry-run"), asks = !is_dry && !cli_switch(cli, "yes");
    const size_t count = print_plan(plan, asks || !cli->quiet);
    if (count == 0 || is_dry) {
        cli_say(cli, "%s\n", count == 0 ? "There is nothing to delete." : "Dry run: nothing was changed.");
        return STATUS_OK;
    }
    if (asks && cli_confirm(cli, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_set_new(request, "dry_run", json_false());
    json_object_set(request, "plan_id", json_object_get(plan, "plan_id"));
    if (recover_call(client, CLEAN_METHOD, json_incref(request), NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    cli_say(cli, "Deleted %zu backup%s.\n", count, count == 1 ? "" : "s");
    return STATUS_OK;
}

int run_backup_clean(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *request = backup_request(cli, BACKUP_UNNAMED, &client, err), *plan = NULL;
    if (request == NULL) {
        return (int)err->code;
    }
    const char *project = cli_flag(cli, "project"), *cluster = cli_flag(cli, "backup-cluster");
    json_t *fields = json_pack("{s:s, s:s, s:s, s:b, s:b}", "source_project", project != NULL ? project : "", "source",
                               cli->argc > 1 ? cli->argv[1] : "", "cluster", cluster != NULL ? cluster : "",
                               "include_last", cli_switch(cli, "backup-include-last"), "dry_run", true);
    int status = json_object_update_new(request, fields) == 0
                     ? recover_call(client, CLEAN_METHOD, json_incref(request), &plan, err)
                     : error_set(err, STATUS_INVALID_ARGUMENT, "The arguments must be valid UTF-8");
    if (status == STATUS_OK) {
        status = carry_out(cli, client, request, plan, err);
    }
    json_decref(plan);
    json_decref(request);
    return status;
}
