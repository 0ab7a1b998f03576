/* `covey backup create`: sends instances, custom volumes and the database to a backup target. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "proto/core/hint.h"

#include <stdlib.h>
#include <string.h>

struct sending {
    struct cli *cli;
    struct covey_client *client;
    char *target;
};

/* Consumes the request, and prints the keys. */
static int send_backup(const struct sending *in, const char *method, json_t *request, struct error *err)
{
    json_t *operation = NULL, *final = NULL;
    if (request == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The arguments must be valid UTF-8");
    }
    int status = client_call(in->client, method, request, &operation, err);
    if (status == STATUS_OK) {
        status = cli_wait(in->cli, in->client, operation, &final, err);
    }
    const json_t *metadata = json_object_get(final, "metadata"), *volumes = json_object_get(metadata, "volumes");
    if (status == STATUS_OK) {
        cli_say(in->cli, "%s\n", json_text(metadata, "key"));
        for (size_t i = 0; i < json_array_size(volumes); i++) {
            cli_say(in->cli, "%s\n", json_string_value(json_array_get(volumes, i)));
        }
    }
    json_decref(operation);
    json_decref(final);
    return status;
}

/* Adds the fields that the requests for instances and volumes share. */
static json_t *complete_request(const struct sending *in, json_t *request)
{
    const char *compression = cli_flag(in->cli, "compression");
    if (json_object_update_new(request, json_pack("{s:s, s:s, s:{s:s}}", "project", cli_project(in->cli, in->client),
                                                  "compression_algorithm", compression != NULL ? compression : "",
                                                  "upload", "name", in->target)) != 0) {
        json_decref(request);
        return NULL;
    }
    if (cli_switch(in->cli, "read-all")) {
        json_object_set_new(request, "read_all", json_true());
    }
    return request;
}

static int send_volume(const struct sending *in, const char *pool, const char *name, const char *member,
                       struct error *err)
{
    json_t *request = json_pack("{s:s, s:s, s:s, s:s, s:b}", "pool", pool, "type", "custom", "volume", name, "target",
                                member, "volume_only", cli_switch(in->cli, "backup-no-snapshots"));
    return send_backup(in, "Backups/CreateVolumeBackup", complete_request(in, request), err) == STATUS_OK
               ? STATUS_OK
               : error_prefix(err, "Volume \"%s/%s\"", pool, name);
}

static int send_instance(const struct sending *in, const char *name, struct error *err)
{
    const bool alone = cli_switch(in->cli, "backup-no-volumes");
    json_t *request = json_pack("{s:s, s:b, s:b}", "instance", name, "instance_only",
                                cli_switch(in->cli, "backup-no-snapshots"), "without_volumes", alone);
    if (send_backup(in, "Backups/CreateInstanceBackup", complete_request(in, request), err) != STATUS_OK) {
        return error_prefix(err, "Instance \"%s\"", name);
    }
    return STATUS_OK;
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

static int send_database(const struct sending *in, struct error *err)
{
    json_t *request = json_pack("{s:s}", "backup_target", in->target);
    return send_backup(in, "BackupTargets/CreateDatabaseBackup", request, err);
}

/* One failure does not prevent the other backups. */
static int send_all(const struct sending *in, struct error *err)
{
    const int names = in->cli->argc - 1, count = names + cli_switch(in->cli, "backup-database");
    int failures = 0;
    for (int i = 0; i < count; i++) {
        struct error failure = ERROR_INIT;
        const int status = i < names ? send_named(in, in->cli->argv[i + 1], &failure) : send_database(in, &failure);
        if (status != STATUS_OK && (count == 1 || status == STATUS_CANCELLED)) {
            *err = failure;
            return status;
        }
        if (status != STATUS_OK) {
            fprintf(stderr, "%s%s\n", i < names ? "" : "Database: ", failure.text);
            failures++;
        }
    }
    return failures == 0 ? STATUS_OK
                         : error_set(err, STATUS_FAILED_PRECONDITION, "%d of %d backups have failed", failures, count);
}

int run_backup_create(struct cli *cli, struct error *err)
{
    struct sending in = {.cli = cli};
    if (cli->argc == 1 && !cli_switch(cli, "backup-database")) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Name an instance or a POOL/VOLUME, or give --database");
        return error_hint(err, "the backup target comes first, as in \"%s backup create offsite web\"", cli->program);
    }
    const int status =
        cli_resolve(cli, cli->argv[0], &in.client, &in.target, err) == STATUS_OK ? send_all(&in, err) : (int)err->code;
    free(in.target);
    return status;
}
