/* storage volume …: the verbs of all nouns, for objects that a pool holds; lists, and instances that attach them. */
#include "client/cli/commands/commands.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "noun.h"
#include <stdlib.h>
#include <string.h>

/* "container/c1" is the volume of an instance. Sets what stands before the slash, or NULL, and returns the rest. */
static char *after_type(char *word, const char **type)
{
    static const char *const types[] = {"custom", "container", "virtual-machine", "image"};
    *type = NULL;
    for (size_t i = 0; i < sizeof types / sizeof *types; i++) {
        size_t len = strlen(types[i]);
        if (strncmp(word, types[i], len) == 0 && word[len] == '/') {
            *type = types[i];
            return word + len + 1;
        }
    }
    return word;
}

/* "<remote>:<pool> <volume> …" becomes "<remote>:<volume> …" with the pool in every request (call.c). */
static int in_pool(struct cli *cli, int (*run)(struct cli *cli, struct error *err), struct error *err)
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
        const char *name = after_type(second, &cli->type), *slash = strchr(name, '/');
        if (slash != NULL) { /* a snapshot: what the verb does is done with that */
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
    return in_pool(cli, run_noun_show, err);
}

int run_volume_get(struct cli *cli, struct error *err)
{
    return in_pool(cli, run_noun_get, err);
}

int run_volume_set(struct cli *cli, struct error *err)
{
    return in_pool(cli, run_noun_set, err);
}

int run_volume_unset(struct cli *cli, struct error *err)
{
    return in_pool(cli, run_noun_unset, err);
}

int run_volume_edit(struct cli *cli, struct error *err)
{
    return in_pool(cli, run_noun_edit, err);
}

/* A snapshot's new name may come with its volume's. */
int run_volume_rename(struct cli *cli, struct error *err)
{
    const char *type = NULL;
    char *name = cli->argv[2], *old = after_type(cli->argv[1], &type), *slash = strchr(old, '/');
    size_t own = slash != NULL ? (size_t)(slash - old) + 1 : 0;
    if (own > 0 && strncmp(name, old, own) == 0) {
        cli->argv[2] += own;
    }
    int status = in_pool(cli, run_noun_rename, err);
    cli->argv[2] = name;
    return status;
}

int run_volume_delete(struct cli *cli, struct error *err)
{
    return in_pool(cli, run_noun_delete, err);
}

static int create(struct cli *cli, struct error *err)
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
    int status = cli_call(cli, client, "StorageVolumes/CreateStorageVolume", request, NULL, err);
    if (status == STATUS_OK) {
        cli_say(cli, "Storage volume %s created\n", name);
    }
    free(name);
    return status;
}

int run_volume_create(struct cli *cli, struct error *err)
{
    return in_pool(cli, create, err);
}

/* ---- snapshots ---- */

static int take_snapshot(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    const char *snapshot = cli->argc > 1 ? cli->argv[1] : "", *description = cli_flag(cli, "description");
    if (noun_resolve(cli, cli->command->noun, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    cli->volume = name;
    int status = STATUS_OK;
    if (cli_switch(cli, "reuse") && snapshot[0] != '\0') {
        status = cli_call_wait(cli, client, "StorageVolumes/DeleteStorageVolumeSnapshot",
                               json_pack("{s:s}", "name", snapshot), NULL, err);
        if (status == STATUS_NOT_FOUND) {
            *err = (struct error)ERROR_INIT;
            status = STATUS_OK;
        }
    }
    json_t *request = json_pack("{s:s, s:s}", "name", snapshot, "description", description != NULL ? description : "");
    if (cli_switch(cli, "no-expiry")) {
        json_object_set_new(request, "expires_at", json_string("0001-01-01T00:00:00Z"));
    }
    if (status == STATUS_OK) {
        status = cli_call_wait(cli, client, "StorageVolumes/CreateStorageVolumeSnapshot", request, NULL, err);
    } else {
        json_decref(request);
    }
    cli->volume = NULL;
    free(name);
    return status;
}

int run_volume_snapshot(struct cli *cli, struct error *err)
{
    return in_pool(cli, take_snapshot, err);
}

static int restore(struct cli *cli, struct error *err)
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
    return in_pool(cli, restore, err);
}

int run_volume_info(struct cli *cli, struct error *err)
{
    return in_pool(cli, volume_info, err);
}

/* ---- instances that attach it ---- */

struct attachment {
    const char *pool, *volume, *device, *path; /* device NULL: the one that attaches the volume */
};

static int attach(struct cli *cli, json_t *record, void *ud, struct error *err)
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

static int detach(struct cli *cli, json_t *record, void *ud, struct error *err)
{
    const struct attachment *in = ud;
    json_t *devices = json_object_get(record, "devices"), *device = NULL;
    const char *name = NULL, *found = NULL;
    json_object_foreach(devices, name, device)
    {
        bool same =
            strcmp(json_text(device, "pool"), in->pool) == 0 && strcmp(json_text(device, "source"), in->volume) == 0;
        found = same && (in->device == NULL || strcmp(in->device, name) == 0) ? name : found;
    }
    if (found == NULL) {
        return error_set(err, STATUS_NOT_FOUND, "No device found for this storage volume");
    }
    char *own = xstrdup(found); /* it belongs to what is removed */
    int removed = json_object_del(devices, own);
    free(own);
    return removed == 0 ? STATUS_OK : error_set(err, STATUS_INTERNAL, "A device cannot be removed");
}

/* <pool> <volume> <instance> …, the pool with a remote; or a profile, when the command is about those. */
static int change_instance(struct cli *cli, record_change change, struct attachment *in, struct error *err)
{
    struct covey_client *client = NULL;
    char *pool = NULL;
    const char *type = NULL;
    in->volume = after_type(cli->argv[1], &type);
    if (type != NULL && !str_eq(type, "custom")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Only \"custom\" volumes can be attached to instances");
    }
    int status = cli_resolve(cli, cli->argv[0], &client, &pool, err);
    in->pool = pool;
    status = status == STATUS_OK ? noun_change(cli, cli->command->noun, client, cli->argv[2], change, in, err) : status;
    free(pool);
    return status;
}

int run_volume_attach(struct cli *cli, struct error *err)
{
    const char *type = NULL;
    struct attachment in = {.device = cli->argc == 5 ? cli->argv[3] : after_type(cli->argv[1], &type),
                            .path = cli->argc > 3 ? cli->argv[cli->argc - 1] : NULL};
    return change_instance(cli, attach, &in, err);
}

int run_volume_detach(struct cli *cli, struct error *err)
{
    struct attachment in = {.device = cli->argc == 4 ? cli->argv[3] : NULL};
    return change_instance(cli, detach, &in, err);
}
