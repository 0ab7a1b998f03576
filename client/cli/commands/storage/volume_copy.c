/* storage volume copy and move, within one server or between two. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/instances/transfer.h"
#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/refresh_flags.h"
#include "client/cli/core/remote.h"

#include <stdlib.h>
#include <string.h>

/* An argument "[<remote>:]<pool>/<volume>[/<snapshot>]". `volume` points into the allocation of `pool`. */
struct volume_place {
    struct covey_client *client;
    char *pool;
    const char *volume, *project;
};

static const char *flag_or(const struct cli *cli, const char *flag, const char *otherwise)
{
    const char *value = cli_flag(cli, flag);
    return value != NULL ? value : otherwise;
}

static int parse_volume_place(struct cli *cli, const char *word, struct volume_place *place, struct error *err)
{
    if (cli_resolve(cli, word, &place->client, &place->pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *slash = strchr(place->pool, '/');
    if (slash == NULL || slash == place->pool || slash[1] == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Not <pool>/<volume>: \"%s\"", word);
    }
    *slash = '\0';
    place->volume = slash + 1;
    place->project = str_empty(cli_project(cli, place->client)) ? "default" : cli_project(cli, place->client);
    return STATUS_OK;
}

/* Consumes the request. Some methods return an operation, and others a message that contains one. */
static int start_operation(const struct volume_place *place, const char *method, json_t *request, json_t **operation,
                           struct error *err)
{
    json_t *answer = NULL;
    if (client_call(place->client, method, request, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *inner = json_object_get(answer, "operation");
    *operation = json_incref(inner != NULL ? inner : answer);
    json_decref(answer);
    return STATUS_OK;
}

static int call_and_wait(struct cli *cli, const struct volume_place *place, const char *method, json_t *request,
                         struct error *err)
{
    json_t *operation = NULL;
    if (start_operation(place, method, request, &operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = cli_wait(cli, place->client, operation, NULL, err);
    json_decref(operation);
    return status;
}

static json_t *creation_request(struct cli *cli, const struct volume_place *to, const char *type)
{
    json_t *request = json_pack("{s:s, s:s, s:s, s:s, s:s, s:{s:s, s:b, s:b, s:b}}", "pool", to->pool, "type", "custom",
                                "name", to->volume, "project", flag_or(cli, "target-project", to->project), "target",
                                flag_or(cli, "destination-target", ""), "source", "type", type, "volume_only",
                                cli_switch(cli, "volume-only"), "refresh", cli_switch(cli, "refresh"),
                                "refresh_exclude_older", cli_switch(cli, "refresh-exclude-older"));
    cli_add_replace(cli, json_object_get(request, "source"));
    return request;
}

/* A request about the source volume, without its snapshot; the pool and the name go into the given fields. */
static json_t *source_request(struct cli *cli, const struct volume_place *from, const char *pool_field,
                              const char *name_field)
{
    return json_pack("{s:s, s:s, s:s%, s:s, s:s}", pool_field, from->pool, "type", "custom", name_field, from->volume,
                     strcspn(from->volume, "/"), "project", from->project, "target", flag_or(cli, "target", ""));
}

/* ---- between servers ---- */

static int start_sending(struct cli *cli, const struct transfer_side *side, json_t *peer, json_t **operation,
                         struct error *err)
{
    const struct volume_place *from = side->ud;
    const char *slash = strchr(from->volume, '/');
    json_t *request = json_pack("{s:b, s:o*}", "migration", 1, "push", peer);
    if (slash != NULL) {
        json_object_update_new(request, source_request(cli, from, "pool", "volume"));
        json_object_set_new(request, "old_name", json_string(slash + 1));
        return start_operation(from, "StorageVolumes/RenameStorageVolumeSnapshot", request, operation, err);
    }
    json_object_update_new(request, source_request(cli, from, "from_pool", "old_name"));
    json_object_set_new(request, "volume_only", json_boolean(cli_switch(cli, "volume-only")));
    return start_operation(from, "StorageVolumes/RenameStorageVolume", request, operation, err);
}

static int start_receiving(struct cli *cli, const struct transfer_side *side, json_t *peer, json_t **operation,
                           struct error *err)
{
    json_t *request = json_deep_copy(side->ud);
    transfer_set_source(request, peer);
    return start_operation(&(struct volume_place){.client = side->client}, "StorageVolumes/CreateStorageVolume",
                           request, operation, err);
}

static int copy_to_server(struct cli *cli, const struct volume_place *from, const struct volume_place *to,
                          struct error *err)
{
    static const char *const inherited[] = {"config", "description", "content_type", NULL};
    json_t *volume = NULL, *received = NULL;
    if (transfer_check_mode(cli, err) != STATUS_OK ||
        client_call(from->client, "StorageVolumes/GetStorageVolume", source_request(cli, from, "pool", "name"), &volume,
                    err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *request = creation_request(cli, to, "migration");
    json_object_update_new(request, record_only(volume, inherited));
    json_decref(volume);
    const int status = transfer_run(cli, &(struct transfer_side){from->client, start_sending, from},
                                    &(struct transfer_side){to->client, start_receiving, request}, &received, err);
    json_decref(received);
    json_decref(request);
    return status;
}

/* ---- commands ---- */

static int copy_volume(struct cli *cli, const struct volume_place *from, const struct volume_place *to,
                       struct error *err)
{
    if (cli_check_refresh(cli, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (from->client != to->client) {
        return copy_to_server(cli, from, to, err);
    }
    json_t *request = creation_request(cli, to, "copy");
    json_object_update_new(json_object_get(request, "source"),
                           json_pack("{s:s, s:s, s:s, s:s}", "name", from->volume, "pool", from->pool, "project",
                                     from->project, "location", flag_or(cli, "target", "")));
    return call_and_wait(cli, to, "StorageVolumes/CreateStorageVolume", request, err);
}

static int move_volume(struct cli *cli, const struct volume_place *from, const struct volume_place *to,
                       struct error *err)
{
    if (strchr(from->volume, '/') != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A snapshot cannot be moved: copy it instead");
    }
    if (from->client == to->client) {
        json_t *request = source_request(cli, from, "from_pool", "old_name");
        json_object_update_new(request, json_pack("{s:s, s:s, s:s, s:s}", "name", to->volume, "pool", to->pool,
                                                  "to_project", flag_or(cli, "target-project", ""), "to_member",
                                                  flag_or(cli, "destination-target", "")));
        return call_and_wait(cli, from, "StorageVolumes/RenameStorageVolume", request, err);
    }
    if (copy_to_server(cli, from, to, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (client_call(from->client, "StorageVolumes/DeleteStorageVolume", source_request(cli, from, "pool", "name"), NULL,
                    err) != STATUS_OK) {
        return error_prefix(err, "Failed deleting source volume after copy");
    }
    return STATUS_OK;
}

static int run_with_places(struct cli *cli,
                           int (*run)(struct cli *cli, const struct volume_place *from, const struct volume_place *to,
                                      struct error *err),
                           const char *done, struct error *err)
{
    struct volume_place from = {0}, to = {0};
    const bool succeeded = parse_volume_place(cli, cli->argv[0], &from, err) == STATUS_OK &&
                           parse_volume_place(cli, cli->argv[1], &to, err) == STATUS_OK &&
                           run(cli, &from, &to, err) == STATUS_OK;
    free(from.pool);
    free(to.pool);
    if (!succeeded) {
        return (int)err->code;
    }
    cli_say(cli, "Storage volume %s successfully!\n", done);
    return STATUS_OK;
}

int run_volume_copy(struct cli *cli, struct error *err)
{
    return run_with_places(cli, copy_volume, "copied", err);
}

int run_volume_move(struct cli *cli, struct error *err)
{
    if (cli->argc == 3) { /* released versions have "mv <pool> <volume> <name>" as another name of rename */
        return run_volume_rename(cli, err);
    }
    return run_with_places(cli, move_volume, "moved", err);
}
