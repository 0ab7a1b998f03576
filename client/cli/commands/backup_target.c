/* The commands for single backups in the server's backup targets. */
#include "client/cli/commands/backup.h"
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"

#include <stdlib.h>
#include <string.h>

/* ---- create ---- */

struct sending {
    struct cli *cli;
    struct covey_client *client;
    const char *target;
    json_t *sent; /* the volumes so far, by "MEMBER/POOL/NAME" */
};

/* Consumes the request. */
static int send_backup(const struct sending *in, const char *method, json_t *request, struct error *err)
{
    json_t *operation = NULL, *final = NULL;
    int status = client_call(in->client, method, request, &operation, err);
    if (status == STATUS_OK) {
        status = cli_wait(in->cli, in->client, operation, &final, err);
    }
    if (status == STATUS_OK) {
        cli_say(in->cli, "%s\n", json_text(json_object_get(final, "metadata"), "key"));
    }
    json_decref(operation);
    json_decref(final);
    return status;
}

/* Consumes `request`, which names the instance or volume. */
static int send_object(const struct sending *in, const char *method, json_t *request, struct error *err)
{
    const char *compression = cli_flag(in->cli, "compression");
    json_object_update_new(request, json_pack("{s:s, s:s, s:{s:s}}", "project", cli_project(in->cli, in->client),
                                              "compression_algorithm", compression != NULL ? compression : "", "upload",
                                              "name", in->target));
    return send_backup(in, method, request, err);
}

static int send_volume(const struct sending *in, const char *pool, const char *name, const char *member,
                       struct error *err)
{
    char *id = xasprintf("%s/%s/%s", member, pool, name);
    const bool is_sent = json_object_get(in->sent, id) != NULL;
    json_object_set_new(in->sent, id, json_true());
    free(id);
    if (is_sent) {
        return STATUS_OK;
    }
    json_t *request =
        json_pack("{s:s, s:s, s:s, s:s}", "pool", pool, "type", "custom", "volume", name, "target", member);
    return send_object(in, "Backups/CreateVolumeBackup", request, err) == STATUS_OK
               ? STATUS_OK
               : error_prefix(err, "Volume \"%s/%s\"", pool, name);
}

static int send_instance(const struct sending *in, const char *name, struct error *err)
{
    json_t *instance = NULL, *device = NULL;
    const char *device_name = NULL;
    if (cli_call(in->cli, in->client, "Instances/GetInstance", json_pack("{s:s}", "name", name), &instance, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    int status = send_object(in, "Backups/CreateInstanceBackup", json_pack("{s:s}", "instance", name), err);
    json_object_foreach(json_object_get(instance, "expanded_devices"), device_name, device)
    {
        const char *pool = json_text(device, "pool"), *source = json_text(device, "source");
        if (status == STATUS_OK && str_eq(json_text(device, "type"), "disk") && *pool != '\0' && *source != '\0') {
            source += str_prefix(source, "custom/") ? strlen("custom/") : 0;
            char *volume = xasprintf("%.*s", (int)strcspn(source, "/"), source);
            status = send_volume(in, pool, volume, json_text(instance, "location"), err);
            free(volume);
        }
    }
    json_decref(instance);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Instance \"%s\"", name);
}

static int send_named(const struct sending *in, const char *name, struct error *err)
{
    const char *slash = strchr(name, '/'), *member = cli_flag(in->cli, "target");
    if (slash == NULL) {
        return send_instance(in, name, err);
    }
    char *pool = xasprintf("%.*s", (int)(slash - name), name);
    const int status = send_volume(in, pool, slash + 1, member != NULL ? member : "", err);
    free(pool);
    return status;
}

int run_backup_create(struct cli *cli, struct error *err)
{
    struct sending in = {.cli = cli};
    if (cli->argc == 1 && !cli_switch(cli, "backup-database")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Name an instance or a POOL/VOLUME, or give --database");
    }
    json_t *request = backup_request(cli, BACKUP_UNNAMED, &in.client, err);
    if (request == NULL) {
        return (int)err->code;
    }
    in.target = json_text(request, "backup_target");
    in.sent = json_object();
    int status = STATUS_OK;
    for (int i = 1; i < cli->argc && status == STATUS_OK; i++) {
        status = send_named(&in, cli->argv[i], err);
    }
    if (status == STATUS_OK && cli_switch(cli, "backup-database")) {
        status = send_backup(&in, "BackupTargets/CreateDatabaseBackup", json_incref(request), err);
    }
    json_decref(in.sent);
    json_decref(request);
    return status;
}

/* ---- export and delete ---- */

int run_backup_export(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *request = backup_request(cli, BACKUP_OR_NEWEST, &client, err);
    return request != NULL
               ? backup_download(cli, client, "BackupTargets/ExportStoredBackup", request, cli->argv[2], err)
               : (int)err->code;
}

int run_backup_delete(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *request = backup_request(cli, BACKUP_EXACT, &client, err);
    return request != NULL ? client_call(client, "BackupTargets/DeleteStoredBackup", request, NULL, err)
                           : (int)err->code;
}
