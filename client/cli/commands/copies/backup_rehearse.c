/* `covey backup rehearse`. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "server/model/keys/spelling.h"

#include <stdlib.h>
#include <string.h>

enum { TIMEOUT_S_MAX = 24 * 3600 };

/* Consumes the request. */
static int rehearse(struct cli *cli, struct covey_client *client, json_t *request, const char *name, struct error *err)
{
    json_t *final = NULL;
    const int status = cli_call_wait(cli, client, "BackupRehearsals/RehearseBackup", request, &final, err);
    const json_t *metadata = json_object_get(final, "metadata");
    if (status == STATUS_OK) {
        cli_say(cli, "%s: Restored %s. %s.\n", name, json_text(metadata, "key"), json_text(metadata, "check"));
    }
    if (*json_text(metadata, "leftover") != '\0') {
        line_fprintf(stderr, "Warning: %s. This is repeated automatically.\n", json_text(metadata, "leftover"));
    }
    json_decref(final);
    return status;
}

/* One failure does not prevent the other rehearsals. */
static int rehearse_all(struct cli *cli, struct covey_client *client, const char *target, int64_t timeout_s,
                        struct error *err)
{
    int failures = 0;
    for (int i = 1; i < cli->argc; i++) {
        struct error failure = ERROR_INIT;
        json_t *request = json_pack("{s:s, s:s, s:s*, s:I}", "backup_target", target, "instance", cli->argv[i],
                                    "command", cli_flag(cli, "rehearse-command"), "timeout", (json_int_t)timeout_s);
        if (request == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The arguments must be valid UTF-8");
        }
        const int status = rehearse(cli, client, request, cli->argv[i], &failure);
        if (status != STATUS_OK && (cli->argc == 2 || status == STATUS_CANCELLED)) {
            *err = failure;
            return status;
        }
        if (status != STATUS_OK) {
            fprintf(stderr, "%s: %s\n", cli->argv[i], failure.text);
            failures++;
        }
    }
    if (failures > 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%d of %d rehearsals have failed", failures, cli->argc - 1);
    }
    return STATUS_OK;
}

int run_backup_rehearse(struct cli *cli, struct error *err)
{
    const char *timeout = cli_flag(cli, "rehearse-timeout"), *command = cli_flag(cli, "rehearse-command");
    struct covey_client *client = NULL;
    char *target = NULL;
    int64_t timeout_s = 0;
    if (timeout != NULL && spelling_seconds(timeout, 1, TIMEOUT_S_MAX, &timeout_s) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--timeout must be a duration of up to a day, such as 90s");
    }
    if (command != NULL && (*command == '\0' || !utf8_valid(command, strlen(command)))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--command must be a command line in UTF-8, or \"none\"");
    }
    if (cli_resolve(cli, cli->argv[0], &client, &target, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = rehearse_all(cli, client, target, timeout_s, err);
    free(target);
    return status;
}
