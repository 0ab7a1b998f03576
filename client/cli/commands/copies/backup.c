/* Export and import of instances and custom volumes as backup files. */
#include "client/cli/commands/copies/backup.h"

#include "client/cli/commands/commands.h"
#include "client/cli/commands/instance.h"
#include "client/cli/core/call.h"
#include "client/cli/core/file_transfer.h"
#include "client/cli/core/local_file.h"
#include "client/cli/core/remote.h"
#include "client/cli/core/terminal.h"
#include "covey/v1/backup.pb-c.h"
#include "covey/v1/image.pb-c.h"
#include "server/model/instances/foreign_note_rank.h"
#include "server/model/instances/oci_rules.h"

#include "proto/core/cleanup.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    TIME_BYTES = 40,
    KEPT_S = 24 * 3600, /* the server deletes the backup after this time if the client fails to */
};

#define DEFAULT_FILE "backup.tar.gz"

/* ---- export ---- */

static int receive_backup(struct cli *cli, struct covey_stream *stream, struct backup_reception *file,
                          struct error *err)
{
    ProtobufCMessage *message = NULL;
    struct progress progress = {0};
    int64_t size = -1, done = 0;
    int status = STATUS_OK;
    cli_progress(cli, &progress, file->label, 0, 0); /* the server may first have to fetch all of it */
    progress.began_ms = 0;
    while (status == STATUS_OK && (status = client_stream_receive(stream, &message, err)) == STATUS_OK) {
        const Covey__V1__ExportImageResponse *part = (const Covey__V1__ExportImageResponse *)message;
        size = part->n_files > 0 ? part->files[0]->size : size;
        if (part->n_files > 0 && part->files[0]->attributes != NULL && file->arena != NULL) {
            file->attributes =
                (const Covey__V1__FileAttributes *)codec_copy(&part->files[0]->attributes->base, file->arena);
        }
        done += (int64_t)part->data.len;
        status = cli_write_all(file->fd, part->data.data, part->data.len, file->path, err);
        cli_progress(cli, &progress, file->label, done, size);
    }
    cli_progress_end(&progress);
    if (status == STATUS_OUT_OF_RANGE) {
        status = client_stream_status(stream, err);
        if (status == STATUS_OK && done != size) {
            return error_set(err, STATUS_DATA_LOSS, "The backup is shorter than the server announced");
        }
    }
    return status;
}

int backup_receive(struct cli *cli, struct covey_client *client, const char *method, json_t *request,
                   struct backup_reception *file, struct error *err)
{
    struct covey_stream *stream = NULL;
    const int status = client_stream_open(client, method, request, -1, &stream, err) == STATUS_OK
                           ? receive_backup(cli, stream, file, err)
                           : (int)err->code;
    covey_stream_free(stream);
    return status;
}

int backup_download(struct cli *cli, struct covey_client *client, const char *method, json_t *request, const char *path,
                    struct error *err)
{
    const bool is_chosen = path != NULL;
    path = is_chosen ? path : DEFAULT_FILE;
    struct backup_reception reception = {.fd = STDOUT_FILENO, .path = path, .label = "Exporting the backup"};
    if (str_eq(path, "-")) {
        return backup_receive(cli, client, method, request, &reception, err);
    }
    struct local_file file = {
        .folder = AT_FDCWD, .name = path, .mode = 0600, .is_chosen = is_chosen, .keeps_existing = !is_chosen};
    if (local_file_open(&file, err) != STATUS_OK) {
        json_decref(request);
        return (int)err->code;
    }
    reception.fd = file.fd;
    return local_file_close(&file, backup_receive(cli, client, method, request, &reception, err), err);
}

/* The backup methods of instances or of volumes. */
struct backup_methods {
    const char *create, *get, *remove, *import;
};
static const struct backup_methods of_instances = {"Backups/CreateInstanceBackup", "Backups/ExportInstanceBackup",
                                                   "Backups/DeleteInstanceBackup", "Backups/ImportInstance"},
                                   of_volumes = {"Backups/CreateVolumeBackup", "Backups/ExportVolumeBackup",
                                                 "Backups/DeleteVolumeBackup", "Backups/ImportVolume"};

/* Checks the target directory before the server creates the backup, which may take a long time. */
static int check_directory(const char *path, struct error *err)
{
    const char *slash = strrchr(path, '/');
    char *folder = slash != NULL ? xasprintf("%.*s", (int)(slash - path + 1), path) : xstrdup(".");
    int status = strcmp(path, "-") == 0 || access(folder, W_OK) == 0 ? STATUS_OK
                                                                     : error_errno(err, errno, "cannot write %s", path);
    free(folder);
    return status;
}

/* Consumes `object`, which names what is exported. `path` is NULL for the default file. */
static int export_backup(struct cli *cli, struct covey_client *client, const struct backup_methods *kind,
                         json_t *object, const char *path, struct error *err)
{
    char expires[TIME_BYTES];
    if (check_directory(path != NULL ? path : DEFAULT_FILE, err) != STATUS_OK ||
        (path == NULL && local_file_check_absent(DEFAULT_FILE, err) != STATUS_OK)) {
        json_decref(object);
        return (int)err->code;
    }
    json_t *final = NULL, *request = json_copy(object);
    const char *compression = cli_flag(cli, "compression");
    time_rfc3339(time_unix_ns() + (int64_t)KEPT_S * 1000000000, expires, sizeof expires);
    json_object_set_new(request, "expires_at", json_string(expires));
    json_object_set_new(request, "optimized_storage", json_boolean(cli_switch(cli, "optimized-storage")));
    json_object_set_new(request, "compression_algorithm", json_string(compression != NULL ? compression : ""));
    if (cli_switch(cli, "instance-only")) {
        json_object_set_new(request, "instance_only", json_true());
    }
    if (cli_switch(cli, "backup-no-volumes")) {
        json_object_set_new(request, "without_volumes", json_true());
    }
    if (cli_switch(cli, "volume-only")) {
        json_object_set_new(request, "volume_only", json_true());
    }
    int status = cli_call_wait(cli, client, kind->create, request, &final, err);
    const json_t *backups = json_object_get(json_object_get(final, "resources"), "backups");
    const char *url = json_string_value(json_array_get(backups, 0)), *slash = url != NULL ? strrchr(url, '/') : NULL;
    if (status == STATUS_OK && slash == NULL) {
        status = error_set(err, STATUS_INTERNAL, "The server's response does not name the backup");
    }
    if (status == STATUS_OK) {
        struct error removed = ERROR_INIT;
        json_object_set_new(object, "name", json_string(slash + 1));
        json_object_set_new(object, "project", json_string(cli_project(cli, client)));
        status = backup_download(cli, client, kind->get, json_copy(object), path, err);
        if (status == STATUS_UNAVAILABLE) {
            error_prefix(err, "The export is incomplete");
            /* Waits for a daemon that restarts. If it stays away, the deletion reports that. */
            (void)client_wait(client, json_text(final, "id"), 0, NULL, NULL, NULL, ERROR_IGNORED);
        }
        if (cli_call_wait(cli, client, kind->remove, json_incref(object), NULL, &removed) != STATUS_OK) {
            line_fprintf(stderr, "Failed to delete the backup on the server, where it expires in 24 hours: %s\n",
                         removed.text);
        }
    }
    if (status == STATUS_OK && !str_eq(path, "-")) {
        cli_say(cli, "Backup exported successfully!\n");
    }
    json_decref(final);
    json_decref(object);
    return status;
}

int run_export(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    if (cli_resolve(cli, cli->argv[0], &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *object = json_pack("{s:s}", "instance", name);
    const int status = export_backup(cli, client, &of_instances, object, cli->argc > 1 ? cli->argv[1] : NULL, err);
    free(name);
    return status;
}

static bool has_iso_name(const char *path)
{
    return str_eq(strrchr(path, '.'), ".iso");
}

int run_volume_export(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *pool = NULL;
    const char *target = cli_flag(cli, "target");
    if (cli_resolve(cli, cli->argv[0], &client, &pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *object = json_pack("{s:s, s:s, s:s, s:s}", "pool", pool, "type", "custom", "volume", cli->argv[1], "target",
                               target != NULL ? target : "");
    free(pool);
    const char *path = cli->argc > 2 ? cli->argv[2] : NULL;
    const int status = export_backup(cli, client, &of_volumes, object, path, err);
    if (status == STATUS_OK && path != NULL && has_iso_name(path)) {
        line_fprintf(stderr, "Warning: %s is a backup archive, and not an ISO file; import it with --type=backup\n",
                     path);
    }
    return status;
}

/* ---- import ---- */

/* Both import requests have a bytes field of the same type. */
static int send_file(struct cli *cli, struct covey_stream *stream, int fd, const char *path, struct error *err)
{
    Covey__V1__ImportVolumeRequest volume = COVEY__V1__IMPORT_VOLUME_REQUEST__INIT;
    Covey__V1__ImportInstanceRequest instance = COVEY__V1__IMPORT_INSTANCE_REQUEST__INIT;
    const bool is_volume = stream->method->input == &covey__v1__import_volume_request__descriptor;
    return cli_send_file(cli, stream, is_volume ? &volume.base : &instance.base,
                         is_volume ? &volume.data : &instance.data, fd, path, "Importing", err);
}

static int set_field(ProtobufCMessage *message, const char *name, const json_t *value, struct arena *arena,
                     struct error *err)
{
    if (!str_eq(name, "overrides")) {
        return codec_set_text(message, name, json_string_value(value), arena, err);
    }
    ProtobufCMessage *overrides = codec_from_json(&covey__v1__import_overrides__descriptor, value, arena, err);
    ((Covey__V1__ImportInstanceRequest *)message)->overrides = (Covey__V1__ImportOverrides *)overrides;
    return overrides != NULL ? STATUS_OK : (int)err->code;
}

/* Sets the fields by name, because some of them are REST headers and have no JSON form. */
static int send_header(struct covey_stream *stream, const json_t *header, struct error *err)
{
    const ProtobufCMessageDescriptor *descriptor = stream->method->input;
    const char *name = NULL;
    json_t *value = NULL;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    ProtobufCMessage *message = arena_alloc(&arena, descriptor->sizeof_message);
    protobuf_c_message_init(descriptor, message);
    json_object_foreach((json_t *)(uintptr_t)header, name, value)
    {
        if (set_field(message, name, value, &arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return client_stream_send_message(stream, message, err);
}

static int upload_backup(struct cli *cli, struct covey_client *client, const char *method, json_t *header, int fd,
                         const char *path, json_t **operation, struct error *err)
{
    struct covey_stream *stream = NULL;
    struct error sending = ERROR_INIT;
    *operation = NULL;
    int status = client_stream_open(client, method, NULL, -1, &stream, err);
    if (status != STATUS_OK) {
        json_decref(header);
        return status;
    }
    status = send_header(stream, header, &sending) == STATUS_OK ? send_file(cli, stream, fd, path, &sending)
                                                                : (int)sending.code;
    json_decref(header);
    return cli_upload_end(stream, status, &sending, operation, err);
}

/* Uploads the file and waits for the import. Consumes the header. */
static int import_backup(struct cli *cli, struct covey_client *client, const struct backup_methods *kind,
                         json_t *header, const char *path, struct error *err)
{
    json_t *operation = NULL, *final = NULL;
    const char *target = cli_flag(cli, "target");
    int fd = strcmp(path, "-") == 0 ? dup(STDIN_FILENO) : open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        json_decref(header);
        return error_errno(err, errno, "%s", path);
    }
    json_object_set_new(header, "project", json_string(cli_project(cli, client)));
    json_object_set_new(header, "target", json_string(target != NULL ? target : ""));
    int status = upload_backup(cli, client, kind->import, header, fd, path, &operation, err);
    close(fd);
    if (status != STATUS_OK) {
        return status;
    }
    status = cli_wait(cli, client, operation, &final, err);
    const json_t *notes = json_object_get(json_object_get(final, "metadata"), "notes");
    for (size_t i = 0; i < json_array_size(notes); i++) {
        const char *note = json_string_value(json_array_get(notes, i));
        if (cli->quiet && note != NULL && str_prefix(note, FOREIGN_NOTE_BOOT_PREFIX)) {
            line_fprintf(stderr, "%s\n", note);
        }
        cli_say(cli, "%s\n", note);
    }
    json_decref(final);
    json_decref(operation);
    return status;
}

/* [<remote>:] <file> [<name>] */
int run_import(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    const char *pool = cli_flag(cli, "storage");
    size_t len = strlen(cli->argv[0]);
    const int first = len > 0 && cli->argv[0][len - 1] == ':' && access(cli->argv[0], F_OK) < 0;
    if (cli->argc <= first || cli->argc > first + 2) {
        return error_because(err, CAUSE_TOO_FEW_ARGUMENTS, STATUS_INVALID_ARGUMENT, "Missing required arguments");
    }
    if (cli_resolve(cli, first ? cli->argv[0] : NULL, &client, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *header = json_pack("{s:s, s:s}", "name", cli->argc > first + 1 ? cli->argv[first + 1] : "", "pool",
                               pool != NULL ? pool : "");
    if (cli_switch(cli, "share-volumes")) {
        json_object_set_new(header, "share_volumes", json_string("true"));
    }
    if (add_import_overrides(cli, header, err) != STATUS_OK) {
        json_decref(header);
        return (int)err->code;
    }
    return import_backup(cli, client, &of_instances, header, cli->argv[first], err);
}

int run_volume_import(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *pool = NULL;
    if (cli_resolve(cli, cli->argv[0], &client, &pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *type = cli_flag(cli, "import-type");
    if (type == NULL) {
        type = has_iso_name(cli->argv[1]) ? "iso" : "";
    }
    json_t *header = json_pack("{s:s, s:s, s:s, s:s}", "pool", pool, "type", "custom", "name",
                               cli->argc > 2 ? cli->argv[2] : "", "import_type", type);
    free(pool);
    return import_backup(cli, client, &of_volumes, header, cli->argv[1], err);
}
