/* See backup_choice.h. */
#include "client/cli/commands/copies/backup_choice.h"

#include "client/cli/commands/copies/recover.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "proto/core/hint.h"
#include <string.h>

enum { CONFIGURATION_FORMAT = 1 };

/* ---- the list ---- */

int backup_fetch_list(struct covey_client *client, const char *target, json_t **backups, struct error *err)
{
    json_t *response = NULL;
    *backups = NULL;
    if (client_call(client, "BackupTargets/ListStoredBackups", json_pack("{s:s}", "backup_target", target), &response,
                    err) != STATUS_OK) {
        return (int)err->code;
    }
    *backups = json_incref(json_object_get(response, "backups"));
    json_decref(response);
    return STATUS_OK;
}

const char *backup_project_of_volumes(struct covey_client *client, const char *project)
{
    json_t *record = NULL;
    bool own = true;
    if (!str_empty(project) && !str_eq(project, "default") &&
        client_call(client, "Projects/GetProject", json_pack("{s:s}", "name", project), &record, ERROR_IGNORED) ==
            STATUS_OK) {
        const char *value = json_text(json_object_get(record, "config"), "features.storage.volumes");
        own = *value == '\0' || parse_bool(value, &own) != 0 || own;
    }
    json_decref(record);
    return own ? project : "default";
}

const char *backup_target_of(const json_t *backup, const char *requested)
{
    return *json_text(backup, "backup_target") != '\0' ? json_text(backup, "backup_target") : requested;
}

/* ---- one object ---- */

int backup_choose(struct covey_client *client, const char *target, const char *project, const char *source,
                  json_t **chosen, struct error *err)
{
    *chosen = NULL;
    return recover_call(client, "BackupTargets/ChooseStoredBackup",
                        json_pack("{s:s, s:s, s:s}", "backup_target", target, "project", project, "source", source),
                        chosen, err);
}

/* ---- a whole cluster ---- */

static int read_configuration(struct cli *cli, struct covey_client *client, const char *target, const json_t *backup,
                              json_t **configuration, struct error *err)
{
    const char *key = json_text(backup, "key");
    struct buf text = {0};
    const int status = cli_read_file(
        cli, client, "BackupTargets/ExportStoredBackup",
        json_pack("{s:s, s:s}", "backup_target", backup_target_of(backup, target), "key", key), &text, err);
    *configuration = json_loadb(text.len > 0 ? text.data : "", text.len, 0, NULL);
    buf_free(&text);
    if (status == STATUS_OK && json_integer_value(json_object_get(*configuration, "format")) != CONFIGURATION_FORMAT) {
        return error_set(err, STATUS_DATA_LOSS, "The backup %s is damaged, or needs a newer version of covey", key);
    }
    if (status == STATUS_FAILED_PRECONDITION || status == STATUS_DATA_LOSS) {
        error_prefix(err, "The configuration %s cannot be read", key);
        return error_hint(err, "to use an earlier one, give --before %s", json_text(backup, "created_at"));
    }
    return status;
}

int backup_choose_cluster(struct cli *cli, struct covey_client *client, json_t *request, json_t **chosen,
                          json_t **configuration, struct error *err)
{
    const char *target = json_text(request, "backup_target");
    *chosen = NULL;
    *configuration = NULL;
    if (recover_call(client, "BackupTargets/ChooseClusterBackups", json_incref(request), chosen, err) != STATUS_OK) {
        return (int)err->code;
    }
    return read_configuration(cli, client, target, json_object_get(*chosen, "configuration"), configuration, err);
}
