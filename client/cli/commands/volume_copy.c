/* storage volume copy and move, within one server or between two. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/migrate.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "noun.h"

#include <stdlib.h>
#include <string.h>

/* An argument "[<remote>:]<pool>/<volume>[/<snapshot>]". `volume` points into the allocation of `pool`. */
struct place {
    struct covey_client *client;
    char *pool;
    const char *volume, *project;
};

static const char *flag_or(const struct cli *cli, const char *flag, const char *otherwise)
{
    const char *value = cli_flag(cli, flag);
    return value != NULL ? value : otherwise;
}

static int read_place(struct cli *cli, const char *word, struct place *place, struct error *err)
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

/* Consumes the request. The answers of some methods are an operation, those of the others contain one. */
static int start_operation(const struct place *place, const char *method, json_t *request, json_t **operation,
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

static int call_and_wait(struct cli *cli, const struct place *place, const char *method, json_t *request,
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

static json_t *creation_request(struct cli *cli, const struct place *to, const char *type)
{
    return json_pack("{s:s, s:s, s:s, s:s, s:s, s:{s:s, s:b, s:b}}", "pool", to->pool, "type", "custom", "name",
                     to->volume, "project", flag_or(cli, "target-project", to->project), "target",
                     flag_or(cli, "destination-target", ""), "source", "type", type, "volume_only",
                     cli_switch(cli, "volume-only"), "refresh", cli_switch(cli, "refresh"));
}

/* A request about the source volume, without its snapshot; the pool and the name go into the given fields. */
static json_t *source_request(struct cli *cli, const struct place *from, const char *pool_field, const char *name_field)
{
    return json_pack("{s:s, s:s, s:s%, s:s, s:s}", pool_field, from->pool, "type", "custom", name_field, from->volume,
                     strcspn(from->volume, "/"), "project", from->project, "target", flag_or(cli, "target", ""));
}

/* ---- between servers ---- */

/* Starts the sending operation. `peer` is taken: the waiting receiver, or NULL if the receiver will connect. */
static int start_sending(struct cli *cli, const struct place *from, json_t *peer, json_t **operation, struct error *err)
{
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

static int start_receiving(const struct place *to, json_t *request, json_t **operation, struct error *err)
{
    return start_operation(to, "StorageVolumes/CreateStorageVolume", json_incref(request), operation, err);
}

static int pull_volume(struct cli *cli, const struct place *from, const struct place *to, json_t *request,
                       struct error *err)
{
    json_t *sending = NULL, *peer = NULL;
    if (start_sending(cli, from, NULL, &sending, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = migration_peer(cli, from->client, sending, &peer, err);
    if (status == STATUS_OK) {
        json_object_update_new(json_object_get(request, "source"), peer);
        status = call_and_wait(cli, to, "StorageVolumes/CreateStorageVolume", json_incref(request), err);
    }
    if (status == STATUS_OK) { /* a move may delete the volume only when the sender has released it */
        status = cli_wait(cli, from->client, sending, NULL, err);
    } else {
        (void)client_cancel(from->client, json_text(sending, "id"), ERROR_IGNORED); /* it would wait for the receiver */
    }
    json_decref(sending);
    return status;
}

static int push_volume(struct cli *cli, const struct place *from, const struct place *to, json_t *request,
                       struct error *err)
{
    json_t *receiving = NULL, *sending = NULL, *peer = NULL;
    if (start_receiving(to, request, &receiving, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool done = migration_peer(cli, to->client, receiving, &peer, err) == STATUS_OK &&
                      start_sending(cli, from, peer, &sending, err) == STATUS_OK &&
                      cli_wait(cli, from->client, sending, NULL, err) == STATUS_OK &&
                      cli_wait(cli, to->client, receiving, NULL, err) == STATUS_OK;
    if (!done) {
        (void)client_cancel(to->client, json_text(receiving, "id"), ERROR_IGNORED); /* it would wait for the data */
    }
    json_decref(sending);
    json_decref(receiving);
    return done ? STATUS_OK : (int)err->code;
}

static int copy_to_server(struct cli *cli, const struct place *from, const struct place *to, struct error *err)
{
    static const char *const inherited[] = {"config", "description", "content_type", NULL};
    json_t *volume = NULL;
    bool push = false;
    if (migration_mode(cli, &push, err) != STATUS_OK ||
        client_call(from->client, "StorageVolumes/GetStorageVolume", source_request(cli, from, "pool", "name"), &volume,
                    err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *request = creation_request(cli, to, "migration");
    json_object_update_new(request, record_only(volume, inherited));
    json_decref(volume);
    json_object_set_new(json_object_get(request, "source"), "mode", json_string(push ? "push" : "pull"));
    const int status = push ? push_volume(cli, from, to, request, err) : pull_volume(cli, from, to, request, err);
    json_decref(request);
    return status;
}

/* ---- commands ---- */

static int copy_volume(struct cli *cli, const struct place *from, const struct place *to, struct error *err)
{
    if (from->client != to->client) {
        return copy_to_server(cli, from, to, err);
    }
    json_t *request = creation_request(cli, to, "copy");
    json_object_update_new(json_object_get(request, "source"),
                           json_pack("{s:s, s:s, s:s, s:s}", "name", from->volume, "pool", from->pool, "project",
                                     from->project, "location", flag_or(cli, "target", "")));
    return call_and_wait(cli, to, "StorageVolumes/CreateStorageVolume", request, err);
}

static int move_volume(struct cli *cli, const struct place *from, const struct place *to, struct error *err)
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
                           int (*run)(struct cli *cli, const struct place *from, const struct place *to,
                                      struct error *err),
                           const char *done, struct error *err)
{
    struct place from = {0}, to = {0};
    const bool succeeded = read_place(cli, cli->argv[0], &from, err) == STATUS_OK &&
                           read_place(cli, cli->argv[1], &to, err) == STATUS_OK &&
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
