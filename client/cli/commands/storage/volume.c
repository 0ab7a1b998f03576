/* storage volume: the generic commands applied to volumes, and snapshots and attachments. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/snapshot_reuse.h"
#include "client/cli/commands/noun.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "proto/core/hint.h"
#include "server/model/devices/volume_source.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* Splits "container/c1" into a volume type and a name, and returns the name. *type is NULL if there is no type. */
static char *split_volume_type(char *word, const char **type)
{
    static const char *const types[] = {"custom", "container", "virtual-machine", "image"};
    *type = NULL;
    for (size_t i = 0; i < countof(types); i++) {
        size_t len = strlen(types[i]);
        if (strncmp(word, types[i], len) == 0 && word[len] == '/') {
            *type = types[i];
            return word + len + 1;
        }
    }
    return word;
}

/* Runs a generic command with "<remote>:<pool> <volume>" rewritten to "<remote>:<volume>". call.c adds the pool to
 * every request. */
static int run_in_pool(struct cli *cli, int (*run)(struct cli *cli, struct error *err), struct error *err)
{
    struct covey_client *client = NULL;
    char *pool = NULL, *first = cli->argv[0];
    int status = cli_resolve(cli, first, &client, &pool, err);
    if (status == STATUS_OK && pool[0] == '\0') {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Missing pool name");
    }
    if (status == STATUS_OK) {
        const struct command *command = cli->command;
        struct command own = *command;
        char *second = cli->argv[1], *volume = NULL;
        const char *name = split_volume_type(second, &cli->type), *slash = strchr(name, '/');
        if (slash != NULL) { /* the command applies to a snapshot */
            own.noun = &noun_volume_snapshots;
            cli->command = &own;
            cli->volume = volume = xasprintf("%.*s", (int)(slash - name), name);
            name = slash + 1;
        }
        cli->pool = pool;
        cli->argv[1] = xasprintf("%.*s%s", (int)(strlen(first) - strlen(pool)), first, name);
        cli->argv++;
        cli->argc--;
        status = run(cli, err);
        cli->argv--;
        cli->argc++;
        free(cli->argv[1]);
        free(volume);
        cli->argv[1] = second;
        cli->command = command;
        cli->pool = cli->volume = cli->type = NULL;
    }
    free(pool);
    return status;
}

int run_volume_show(struct cli *cli, struct error *err)
{
    return run_in_pool(cli, run_noun_show, err);
}

int run_volume_get(struct cli *cli, struct error *err)
{
    return run_in_pool(cli, run_noun_get, err);
}

int run_volume_set(struct cli *cli, struct error *err)
{
    return run_in_pool(cli, run_noun_set, err);
}

int run_volume_unset(struct cli *cli, struct error *err)
{
    return run_in_pool(cli, run_noun_unset, err);
}

int run_volume_edit(struct cli *cli, struct error *err)
{
    return run_in_pool(cli, run_noun_edit, err);
}

/* The new name of a snapshot may include its volume's name. */
int run_volume_rename(struct cli *cli, struct error *err)
{
    const char *type = NULL;
    char *name = cli->argv[2], *old = split_volume_type(cli->argv[1], &type), *slash = strchr(old, '/');
    size_t own = slash != NULL ? (size_t)(slash - old) + 1 : 0;
    if (own > 0 && strncmp(name, old, own) == 0) {
        cli->argv[2] += own;
    }
    int status = run_in_pool(cli, run_noun_rename, err);
    cli->argv[2] = name;
    return status;
}

int run_volume_delete(struct cli *cli, struct error *err)
{
    return run_in_pool(cli, run_noun_delete, err);
}

static int create_volume(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    const char *description = cli_flag(cli, "description");
    if (cli->volume != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid volume name: cannot contain \"/\"");
    }
    json_t *config = cli_pairs(cli->argv + 1, cli->argc - 1, err);
    if (config == NULL) {
        return (int)err->code;
    }
    if (noun_resolve(cli, cli->command->noun, &client, &name, err) != STATUS_OK) {
        json_decref(config);
        return (int)err->code;
    }
    const char *content = cli_flag(cli, "content-type");
    json_t *request =
        json_pack("{s:s, s:s, s:o, s:s}", "name", name, "description", description != NULL ? description : "", "config",
                  config, "content_type", content != NULL ? content : "");
    int status = noun_add_given(cli, &noun_volumes, request, err);
    if (status == STATUS_OK) {
        status = cli_call(cli, client, "StorageVolumes/CreateStorageVolume", json_incref(request), NULL, err);
    }
    json_decref(request);
    if (status == STATUS_OK) {
        cli_say(cli, "Storage volume %s created\n", name);
    }
    free(name);
    return status;
}

int run_volume_create(struct cli *cli, struct error *err)
{
    return run_in_pool(cli, create_volume, err);
}

/* ---- snapshots ---- */

static int create_snapshot(struct cli *cli, struct error *err)
{
    static const struct snapshot_methods methods = {
        "StorageVolumes/GetStorageVolumeSnapshot", "StorageVolumes/CreateStorageVolumeSnapshot",
        "StorageVolumes/DeleteStorageVolumeSnapshot", "StorageVolumes/RenameStorageVolumeSnapshot"};
    struct covey_client *client = NULL;
    char *name = NULL;
    const char *snapshot = cli->argc > 1 ? cli->argv[1] : "", *description = cli_flag(cli, "description");
    if (noun_resolve(cli, cli->command->noun, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    cli->volume = name;
    json_auto_t *owner = json_object(); /* the calls add cli->volume */
    json_auto_t *request =
        json_pack("{s:s, s:s}", "name", snapshot, "description", description != NULL ? description : "");
    if (cli_switch(cli, "no-expiry")) {
        json_object_set_new(request, "expires_at", json_string("0001-01-01T00:00:00Z"));
    }
    const int status = cli_switch(cli, "reuse") && snapshot[0] != '\0'
                           ? snapshot_create_reusing(cli, client, &methods, owner, request, err)
                           : cli_call_wait(cli, client, methods.create, json_incref(request), NULL, err);
    cli->volume = NULL;
    free(name);
    return status;
}

/* Incus has a verb where this command has the pool. */
int run_volume_snapshot(struct cli *cli, struct error *err)
{
    const char *first = cli->argv[0];
    const int status = run_in_pool(cli, create_snapshot, err);
    if (status == STATUS_OK || err->cause != CAUSE_NO_POOL) {
        return status;
    }
    if (str_eq(first, "create")) {
        return error_hint(err, "the pool comes first, so omit \"create\"");
    }
    if (str_eq(first, "list")) {
        return error_hint(err, "\"%s storage volume info POOL VOLUME\" lists the snapshots", cli->program);
    }
    return status;
}

static int restore_snapshot(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    if (noun_resolve(cli, cli->command->noun, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = cli_call(cli, client, "StorageVolumes/UpdateStorageVolume",
                          json_pack("{s:s, s:s}", "name", name, "restore", cli->argv[1]), NULL, err);
    free(name);
    return status;
}

int run_volume_restore(struct cli *cli, struct error *err)
{
    return run_in_pool(cli, restore_snapshot, err);
}

int run_volume_info(struct cli *cli, struct error *err)
{
    return run_in_pool(cli, volume_info, err);
}

/* ---- attaching and detaching ---- */

struct attachment {
    const char *pool, *volume, *device, *path; /* a NULL device means the one that attaches the volume */
};

static int attach_volume(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    const struct attachment *in = ud;
    json_t *devices = json_object_get(record, "devices");
    if (json_object_get(devices, in->device) != NULL) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Device already exists: %s", in->device);
    }
    json_object_set_new(
        devices, in->device,
        json_pack("{s:s, s:s, s:s, s:s*}", "type", "disk", "pool", in->pool, "source", in->volume, "path", in->path));
    return STATUS_OK;
}

static int detach_volume(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    const struct attachment *in = ud;
    json_t *devices = json_object_get(record, "devices"), *device = NULL;
    const char *name = NULL, *found = NULL;
    json_object_foreach(devices, name, device)
    {
        bool same = strcmp(json_text(device, "pool"), in->pool) == 0 &&
                    volume_source_names(json_text(device, "source"), in->volume);
        found = same && (in->device == NULL || strcmp(in->device, name) == 0) ? name : found;
    }
    if (found == NULL) {
        return error_set(err, STATUS_NOT_FOUND, "No device found for this storage volume");
    }
    char *own = xstrdup(found); /* `found` is freed with the entry */
    int removed = json_object_del(devices, own);
    free(own);
    return removed == 0 ? STATUS_OK : error_set(err, STATUS_INTERNAL, "Failed to remove the device");
}

/* Changes the instance or profile that "<pool> <volume> <instance>" names. The pool may have a remote. */
static int change_instance(struct cli *cli, record_change change, struct attachment *in, struct error *err)
{
    struct covey_client *client = NULL;
    char *pool = NULL;
    const char *type = NULL;
    in->volume = split_volume_type(cli->argv[1], &type);
    if (type != NULL && !str_eq(type, "custom")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Only \"custom\" volumes can be attached to instances");
    }
    if (cli_resolve(cli, cli->argv[0], &client, &pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->pool = pool;
    const int status = noun_change(cli, cli->command->noun, client, cli->argv[2], change, in, err);
    free(pool);
    return status;
}

int run_volume_attach(struct cli *cli, struct error *err)
{
    const char *type = NULL;
    struct attachment in = {.device = cli->argc == 5 ? cli->argv[3] : split_volume_type(cli->argv[1], &type),
                            .path = cli->argc > 3 ? cli->argv[cli->argc - 1] : NULL};
    return change_instance(cli, attach_volume, &in, err);
}

int run_volume_detach(struct cli *cli, struct error *err)
{
    struct attachment in = {.device = cli->argc == 4 ? cli->argv[3] : NULL};
    return change_instance(cli, detach_volume, &in, err);
}
