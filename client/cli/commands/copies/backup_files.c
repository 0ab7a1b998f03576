/* The commands for the contents of backups: lists of files, verification, and freeing space. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/backup.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/terminal.h"

#include <stdcountof.h>
#include <stdlib.h>

json_t *backup_file_request(struct cli *cli, struct covey_client **client, struct error *err)
{
    json_t *request = backup_request(cli, BACKUP_OR_NEWEST, client, err);
    const char *path = cli->argc > 2 ? cli->argv[2] : "/"; /* as it is listed; see file_name.h */
    const char *snapshot = cli_flag(cli, "backup-snapshot");
    if (request != NULL && json_object_update_new(request, json_pack("{s:s, s:s}", "path", path, "snapshot",
                                                                     snapshot != NULL ? snapshot : "")) != 0) {
        error_set(err, STATUS_INVALID_ARGUMENT, "The arguments must be valid UTF-8");
        json_decref(request);
        request = NULL;
    }
    return request;
}

/* ---- files ---- */

static json_int_t integer_of(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

static void add_file(struct table *table, const json_t *file)
{
    char modified[CLI_SHORT_TIME_SIZE], size[CLI_DECIMAL_SIZE];
    const char *type = json_text(file, "type"), *link = json_text(file, "link_target");
    char *mode = xasprintf("%04o", (unsigned)integer_of(file, "mode"));
    char *owner =
        xasprintf("%" JSON_INTEGER_FORMAT ":%" JSON_INTEGER_FORMAT, integer_of(file, "uid"), integer_of(file, "gid"));
    char *name = xasprintf("%s%s%s", json_text(file, "name"), *link != '\0' ? " -> " : "", link);
    cli_minute_time(json_text(file, "modified_at"), modified);
    table_add(table, name, type, str_eq(type, "file") ? cli_decimal_size(integer_of(file, "size"), size) : "", mode,
              owner, modified);
    free(name);
    free(owner);
    free(mode);
}

int run_backup_files(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"NAME", "TYPE", "SIZE", "MODE", "OWNER", "MODIFIED AT"};
    struct covey_client *client = NULL;
    json_t *request = cli_check_format(cli, err) == STATUS_OK ? backup_file_request(cli, &client, err) : NULL;
    if (request == NULL) {
        return (int)err->code;
    }
    json_t *files = json_array(), *one = NULL;
    int status = STATUS_OK;
    do {
        json_t *page = NULL;
        status = client_call(client, "BackupRepositories/ListBackupFiles", json_incref(request), &page, err);
        if (*json_text(page, "volume") != '\0' && *json_text(request, "after") == '\0' && !cli->quiet) {
            line_fprintf(stderr, "These files are in the backup of the volume %s.\n", json_text(page, "volume"));
        }
        json_array_extend(files, json_object_get(page, "files"));
        json_object_set_new(request, "after", json_string(json_text(page, "next")));
        json_decref(page);
    } while (status == STATUS_OK && *json_text(request, "after") != '\0');
    if (status == STATUS_OK) {
        struct table table;
        size_t i = 0;
        table_init(&table, headers, countof(headers));
        json_array_foreach(files, i, one)
        {
            add_file(&table, one);
        }
        status = cli_print(cli, &table, files, err);
        table_free(&table);
    }
    json_decref(files);
    json_decref(request);
    return status;
}

/* ---- verify and prune ---- */

/* Consumes the request. */
static int run_maintenance(struct cli *cli, struct covey_client *client, const char *method, json_t *request,
                           const char *done, struct error *err)
{
    json_t *operation = NULL, *final = NULL, *key = NULL;
    int status = client_call(client, method, request, &operation, err);
    if (status == STATUS_OK) {
        status = cli_wait(cli, client, operation, &final, err);
    }
    size_t i = 0;
    json_array_foreach(json_object_get(json_object_get(final, "metadata"), "damaged"), i, key)
    {
        line_printf("Damaged: %s\n", json_string_value(key));
    }
    json_array_foreach(json_object_get(json_object_get(final, "metadata"), "unchecked"), i, key)
    {
        line_printf("Not checked: %s: %s\n", json_text(key, "key"), json_text(key, "reason"));
    }
    const json_t *faulty = json_object_get(json_object_get(final, "metadata"), "damaged_repositories");
    for (size_t k = 0; k < json_array_size(faulty); k++) {
        line_fprintf(stderr, "Warning: the storage has damaged or lost files in the repository of project %s\n",
                     json_string_value(json_array_get(faulty, k)));
    }
    if (status == STATUS_OK && json_is_true(json_object_get(json_object_get(final, "metadata"), "partial"))) {
        cli_say(cli, "The target was too full to free all space at once. Run the command again\n");
    } else if (status == STATUS_OK) {
        cli_say(cli, "%s\n", json_array_size(faulty) > 0 ? "No backup needs the damaged data" : done);
    }
    json_decref(final);
    json_decref(operation);
    return status;
}

int run_backup_verify(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    const char *text = cli_flag(cli, "backup-percent");
    int64_t percent = 100;
    if (text != NULL && parse_i64(text, 1, 100, &percent) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--percent must be a whole number from 1 to 100");
    }
    json_t *request = backup_request(cli, BACKUP_UNNAMED, &client, err);
    if (request == NULL) {
        return (int)err->code;
    }
    json_object_set_new(request, "percent", json_integer(percent));
    return run_maintenance(cli, client, "BackupRepositories/VerifyBackups", request,
                           "No damage was found in the backups", err);
}

int run_backup_prune(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *request = backup_request(cli, BACKUP_UNNAMED, &client, err);
    return request != NULL ? run_maintenance(cli, client, "BackupRepositories/PruneBackups", request,
                                             "The space of deleted backups was freed", err)
                           : (int)err->code;
}
