/* See file_place.h. */
#include "client/cli/commands/instances/file_place.h"

#include "client/cli/commands/commands.h"
#include "client/cli/core/file_transfer.h"
#include "client/cli/core/remote.h"
#include "proto/core/cleanup.h"
#include "proto/core/file_name.h"
#include "proto/rpc/data_field.h"
#include <stdlib.h>
#include <string.h>

enum { PART_BYTES = 256 << 10 }; /* of content in one message */

char *clean_path(const char *folder, const char *name)
{
    char *text = xasprintf("/%s/%s", folder, name), *out = xstrdup("");
    char *rest = text;
    for (const char *part; (part = strsep(&rest, "/")) != NULL;) {
        char *longer = NULL;
        if (strcmp(part, "..") == 0) {
            char *slash = strrchr(out, '/');
            if (slash != NULL) {
                *slash = '\0';
            }
        } else if (part[0] != '\0' && strcmp(part, ".") != 0) {
            longer = xasprintf("%s/%s", out, part);
        }
        if (longer != NULL) {
            free(out);
            out = longer;
        }
    }
    free(text);
    if (out[0] == '\0') {
        free(out);
        return xstrdup("/");
    }
    return out;
}

int file_place_parse(struct cli *cli, const char *arg, struct file_place *place, struct error *err)
{
    const char *slash = strchr(arg, '/');
    *place = (struct file_place){.path = clean_path(slash != NULL ? slash : "", "")};
    if (slash == NULL || slash == arg) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid path %s: expected %s/<path>",
                         cli->pool != NULL ? strchr(arg, ':') + 1 : arg,
                         cli->pool != NULL ? "<volume>" : "[<remote>:]<instance>");
    }
    char *name = xasprintf("%.*s", (int)(slash - arg), arg);
    int status = cli_resolve(cli, name, &place->client, &place->name, err);
    free(name);
    if (status == STATUS_OK && place->name[0] == '\0') {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Missing %s name", cli->pool != NULL ? "volume" : "instance");
    }
    place->folder = slash[strlen(slash) - 1] == '/' || strcmp(place->path, "/") == 0;
    return status;
}

void file_place_clear(struct file_place *place)
{
    free(place->name);
    free(place->path);
}

const char *file_method_name(const struct cli *cli, enum file_method method)
{
    static const struct {
        const char *instance, *volume;
    } names[] = {[FILE_GET] = {"Instances/GetInstanceFile", "StorageVolumeFiles/GetVolumeFile"},
                 [FILE_WRITE] = {"Instances/WriteInstanceFile", "StorageVolumeFiles/WriteVolumeFile"},
                 [FILE_DELETE] = {"Instances/DeleteInstanceFile", "StorageVolumeFiles/DeleteVolumeFile"},
                 [FILE_SERVE] = {"Instances/ServeInstanceFiles", "StorageVolumeFiles/ServeVolumeFiles"}};
    return cli->pool != NULL ? names[method].volume : names[method].instance;
}

json_t *file_request(const struct cli *cli, const struct file_place *place, const char *path, struct error *err)
{
    char *text = path != NULL ? file_name_to_text(path) : NULL;
    json_t *request = json_pack("{s:s, s:s, s:s*, s:s*, s:s*, s:s*}", "name", place->name, "project",
                                cli_project(cli, place->client), "path", text, "pool", cli->pool, "type",
                                cli->pool != NULL ? "custom" : NULL, "target", cli_flag(cli, "target"));
    free(text);
    if (request == NULL) {
        error_set(err, STATUS_INVALID_ARGUMENT, "The names of %s and project must be valid UTF-8",
                  cli->pool != NULL ? "pool, volume" : "instance");
    }
    return request;
}

int file_get(struct cli *cli, const struct file_place *place, const char *path, struct covey_stream **stream,
             struct error *err)
{
    json_t *request = file_request(cli, place, path, err);
    return request != NULL
               ? client_stream_open(place->client, file_method_name(cli, FILE_GET), request, -1, stream, err)
               : STATUS_INVALID_ARGUMENT;
}

/* The write mode is a REST header, and has no JSON form. Consumes `fields`. */
static int send_first(struct covey_stream *stream, json_t *fields, const char *how, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    ProtobufCMessage *message = client_message(stream->method, fields, &arena, err);
    json_decref(fields);
    if (message == NULL || (how != NULL && codec_set_text(message, "write", how, &arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return client_stream_send_message(stream, message, err);
}

static int write_file(struct cli *cli, const struct file_place *place, const char *path, const char *how,
                      json_t *attributes, int fd, const char *source, const char *data, struct error *err)
{
    struct covey_stream *stream;
    struct error sending = ERROR_INIT;
    json_t *first = file_request(cli, place, path, err);
    if (first == NULL) {
        json_decref(attributes);
        return (int)err->code;
    }
    json_object_set_new(first, "file", attributes);
    int status = client_stream_open(place->client, file_method_name(cli, FILE_WRITE), NULL, -1, &stream, err);
    if (status != STATUS_OK) {
        json_decref(first);
        return status;
    }
    ProtobufCMessage *part = data_message_new(stream->method->input);
    ProtobufCBinaryData *content = data_field(part);
    status = send_first(stream, first, how, &sending);
    if (status == STATUS_OK && fd >= 0) {
        char *what = xasprintf("Pushing %s", source);
        status = cli_send_file(cli, stream, part, content, fd, source, what, &sending);
        free(what);
    }
    for (size_t left = fd < 0 ? strlen(data) : 0; left > 0 && status == STATUS_OK; left -= content->len) {
        *content = (ProtobufCBinaryData){left < PART_BYTES ? left : PART_BYTES, (uint8_t *)(uintptr_t)data};
        data += content->len;
        status = rpc_send(stream->call, part, &sending);
    }
    free(part);
    return cli_upload_end(stream, status, &sending, NULL, err);
}

int file_put(struct cli *cli, const struct file_place *place, const char *path, json_t *attributes, int fd,
             const char *source, const char *data, struct error *err)
{
    return write_file(cli, place, path, NULL, attributes, fd, source, data, err);
}

int file_replace(struct cli *cli, const struct file_place *place, const char *path, json_t *attributes, int fd,
                 const char *source, struct error *err)
{
    return write_file(cli, place, path, "replace", attributes, fd, source, "", err);
}

/* ---- storage volume file ---- */

/* Removes the pool from the arguments, and gives its remote to the `count` volumes that follow it. */
static int run_in_volume(struct cli *cli, command_run run, int pool_index, int count, struct error *err)
{
    struct covey_client *client = NULL;
    char *pool = NULL, **given = cli->argv;
    if (cli_resolve(cli, given[pool_index], &client, &pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (pool[0] == '\0') {
        free(pool);
        return error_set(err, STATUS_INVALID_ARGUMENT, "Missing pool name");
    }
    const char *remote = cli_remote_name(cli, given[pool_index]);
    struct arena arena;
    arena_init(&arena);
    cli->argv = arena_alloc(&arena, (size_t)cli->argc-- * sizeof *cli->argv);
    for (int i = 0; i < cli->argc; i++) {
        char *arg = given[i < pool_index ? i : i + 1];
        cli->argv[i] = i >= pool_index && i < pool_index + count ? arena_printf(&arena, "%s:%s", remote, arg) : arg;
    }
    cli->pool = pool;
    const int status = run(cli, err);
    cli->pool = NULL;
    cli->argv = given;
    cli->argc++;
    arena_clear(&arena);
    free(pool);
    return status;
}

int run_volume_file_push(struct cli *cli, struct error *err)
{
    return run_in_volume(cli, run_file_push, cli->argc - 2, 1, err);
}

int run_volume_file_pull(struct cli *cli, struct error *err)
{
    return run_in_volume(cli, run_file_pull, 0, cli->argc - 2, err);
}

int run_volume_file_create(struct cli *cli, struct error *err)
{
    return run_in_volume(cli, run_file_create, 0, 1, err);
}

int run_volume_file_edit(struct cli *cli, struct error *err)
{
    return run_in_volume(cli, run_file_edit, 0, 1, err);
}

int run_volume_file_delete(struct cli *cli, struct error *err)
{
    return run_in_volume(cli, run_file_delete, 0, cli->argc - 1, err);
}

int run_volume_file_mount(struct cli *cli, struct error *err)
{
    return run_in_volume(cli, run_file_mount, 0, 1, err);
}
