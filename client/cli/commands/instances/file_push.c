/* file push and create, for instances and volumes. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/instances/file_attributes.h"
#include "client/cli/commands/instances/file_place.h"
#include "client/cli/core/command.h"
#include "client/cli/core/upload_window.h"
#include "proto/core/hint.h"
#include "proto/rpc/data_field.h"

#include <errno.h>
#include <fcntl.h>
#include <fts.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    FOLDER_MODE = 0750, /* for missing parent directories */
    PERMISSIONS = 07777,
    PLAIN_PERMISSIONS = 0777, /* only --mode sets the others, because the owner may differ from the source's */
    OCTAL = 8,
    SMALL_BYTES = 256 << 10, /* a smaller file is sent in one message */
};

static json_t *attributes_of(const char *type, const struct stat *info)
{
    return json_pack("{s:s, s:I, s:I, s:I}", "type", type, "uid", (json_int_t)info->st_uid, "gid",
                     (json_int_t)info->st_gid, "mode", (json_int_t)(info->st_mode & PLAIN_PERMISSIONS));
}

static int number_flag(const struct cli *cli, const char *id, int base, json_t *attributes, struct error *err)
{
    const char *text = cli_flag(cli, id);
    char *end = NULL;
    if (text == NULL) {
        return STATUS_OK;
    }
    errno = 0;
    const long long number = strtoll(text, &end, base);
    const long long max = base == OCTAL ? PERMISSIONS : UINT32_MAX - 1;
    if (errno != 0 || end == text || *end != '\0' || number < 0 || number > max) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid %s: %s", flag_find(id)->name, text);
    }
    json_object_set_new(attributes, flag_find(id)->name, json_integer(number));
    return STATUS_OK;
}

static int given_attributes(const struct cli *cli, json_t *attributes, struct error *err)
{
    if (number_flag(cli, "file-uid", 10, attributes, err) != STATUS_OK ||
        number_flag(cli, "file-gid", 10, attributes, err) != STATUS_OK) {
        return (int)err->code;
    }
    return number_flag(cli, "file-mode", OCTAL, attributes, err);
}

/* The flags also apply to a file that exists. They apply before the write, so that the new content never has the old
 * permissions. */
static int change_existing_file(const struct cli *cli, const struct file_place *place, const char *path,
                                struct error *err)
{
    json_t *given = json_object();
    int status = given_attributes(cli, given, err);
    if (status == STATUS_OK && json_object_size(given) > 0) {
        status = file_attributes_change(cli, place, path, given, err);
    }
    json_decref(given);
    return status;
}

/* Checks whether a path exists, following symbolic links. */
static int path_exists(struct cli *cli, const struct file_place *place, const char *path, bool *is, struct error *err)
{
    struct covey_stream *stream;
    struct error missing = ERROR_INIT;
    ProtobufCMessage *message;
    *is = false;
    int status = file_get(cli, place, path, &stream, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = client_stream_receive(stream, &message, &missing);
    *is = status == STATUS_OK;
    if (status == STATUS_OUT_OF_RANGE) {
        status = client_stream_status(stream, &missing);
    }
    covey_stream_free(stream);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        *err = missing;
        return status;
    }
    return STATUS_OK;
}

/* Creates the missing parent directories of `path`, with the owner in `like`. */
static int create_parents(struct cli *cli, const struct file_place *place, const char *path, const json_t *like,
                          struct error *err)
{
    char *folder = xstrdup(path), *slash = strrchr(folder, '/');
    bool there = slash == folder;
    int status = STATUS_OK;
    if (!there) {
        *slash = '\0';
        status = path_exists(cli, place, folder, &there, err);
    }
    if (status == STATUS_OK && !there) {
        status = create_parents(cli, place, folder, like, err);
    }
    if (status == STATUS_OK && !there) {
        json_t *attributes =
            json_pack("{s:s, s:O?, s:O?, s:i}", "type", "directory", "uid", json_object_get(like, "uid"), "gid",
                      json_object_get(like, "gid"), "mode", FOLDER_MODE);
        status = file_put(cli, place, folder, attributes, -1, "", "", err);
    }
    free(folder);
    return status;
}

/* The state of a recursive push. Small files and links overlap, and everything else waits for what precedes it. */
struct tree_push {
    struct cli *cli;
    const struct file_place *place;
    struct upload_window window;
};

/* Starts to write an entry whose content fits into one message. */
static int push_small(struct tree_push *push, const FTSENT *entry, const char *path, const char *type,
                      ProtobufCBinaryData content, struct error *err)
{
    json_t *fields = file_request(push->cli, push->place, path, err);
    if (fields == NULL) {
        return (int)err->code;
    }
    struct arena arena;
    arena_init(&arena);
    json_object_set_new(fields, "file", attributes_of(type, entry->fts_statp));
    ProtobufCMessage *message = client_message(push->window.method, fields, &arena, err);
    int status = (int)err->code;
    if (message != NULL) {
        char *label = entry->fts_info == FTS_F ? xasprintf("Pushing %s", entry->fts_path) : NULL;
        *data_field(message) = content;
        status = upload_window_add(&push->window, message, label, err);
        free(label);
    }
    json_decref(fields);
    arena_clear(&arena);
    return status;
}

/* Reads from the start of the file until `content` is full or the file ends, and sets its length. The reported size is
 * of no use, because files can grow and kernel files report none. */
static int read_start(int fd, const char *source, ProtobufCBinaryData *content, struct error *err)
{
    size_t done = 0;
    for (ssize_t n = 1; n > 0 && done < content->len; done += (size_t)n) {
        n = TEMP_FAILURE_RETRY(pread(fd, content->data + done, content->len - done, (off_t)done));
        if (n < 0) {
            return error_errno(err, errno, "%s", source);
        }
    }
    content->len = done;
    return STATUS_OK;
}

static int push_regular(struct tree_push *push, const FTSENT *entry, const char *path, struct error *err)
{
    const int fd = open(entry->fts_accpath, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0) {
        return error_errno(err, errno, "%s", entry->fts_path);
    }
    ProtobufCBinaryData content = {SMALL_BYTES, xmalloc(SMALL_BYTES)};
    int status = read_start(fd, entry->fts_path, &content, err);
    if (status == STATUS_OK && content.len < SMALL_BYTES) {
        status = push_small(push, entry, path, "file", content, err);
    } else if (status == STATUS_OK && (status = upload_window_drain(&push->window, err)) == STATUS_OK) {
        status = file_put(push->cli, push->place, path, attributes_of("file", entry->fts_statp), fd, entry->fts_path,
                          "", err);
    }
    free(content.data);
    close(fd);
    return status;
}

static int push_entry(struct tree_push *push, const FTSENT *entry, const char *path, struct error *err)
{
    char link[PATH_MAX];
    switch (entry->fts_info) {
    case FTS_D:
        if (push_small(push, entry, path, "directory", (ProtobufCBinaryData){0}, err) != STATUS_OK) {
            return (int)err->code;
        }
        return upload_window_drain(&push->window, err); /* it must exist before its content */
    case FTS_DP:
        return STATUS_OK;
    case FTS_SL:
    case FTS_SLNONE: {
        const ssize_t len = readlink(entry->fts_accpath, link, sizeof(link) - 1);
        if (len < 0) {
            return error_errno(err, errno, "%s", entry->fts_path);
        }
        return push_small(push, entry, path, "symlink", (ProtobufCBinaryData){(size_t)len, (uint8_t *)link}, err);
    }
    case FTS_F:
        return push_regular(push, entry, path, err);
    case FTS_DNR:
    case FTS_ERR:
    case FTS_NS:
        return error_errno(err, entry->fts_errno, "%s", entry->fts_path);
    default:
        return error_set(err, STATUS_INVALID_ARGUMENT, "'%s' isn't a supported file type", entry->fts_path);
    }
}

/* Pushes a tree with its owners and permissions. The top directory keeps its name, unless that is "." or "..". */
static int push_tree(struct cli *cli, const struct file_place *place, char *source, struct error *err)
{
    char *const sources[] = {source, NULL};
    for (size_t len = strlen(source); len > 1 && source[len - 1] == '/'; len--) {
        source[len - 1] = '\0';
    }
    const char *slash = strrchr(source, '/');
    const char *name = slash != NULL ? slash + 1 : source;
    const size_t above = str_eq(name, "..") ? strlen(source) : (size_t)(name - source);
    struct tree_push push = {cli, place, {.cli = cli, .client = place->client}};
    push.window.method = client_method(file_method_name(cli, FILE_WRITE), err);
    covey_assert(push.window.method != NULL);
    FTS *tree = fts_open(sources, FTS_PHYSICAL | FTS_NOCHDIR, NULL);
    if (tree == NULL) {
        return error_errno(err, errno, "%s", source);
    }
    int status = STATUS_OK;
    errno = 0;
    for (const FTSENT *entry; status == STATUS_OK && (entry = fts_read(tree)) != NULL; errno = 0) {
        char *path = clean_path(place->path, entry->fts_path + above);
        status = push_entry(&push, entry, path, err);
        free(path);
    }
    if (status == STATUS_OK && errno != 0) {
        status = error_errno(err, errno, "%s", source);
    }
    fts_close(tree);
    /* Entries in flight precede one that has just failed, so their error is the first. */
    return upload_window_drain(&push.window, err) != STATUS_OK ? (int)err->code : status;
}

static int push_file(struct cli *cli, const struct file_place *place, const char *source, struct error *err)
{
    const bool input = strcmp(source, "-") == 0;
    if (input && place->folder) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Standard input has no name: end the target with a file name");
    }
    const int fd = input ? dup(STDIN_FILENO) : open(source, O_RDONLY | O_CLOEXEC);
    struct stat info;
    if (fd < 0 || fstat(fd, &info) < 0) {
        const int failed = error_errno(err, errno, "%s", source);
        if (fd >= 0) {
            close(fd);
        }
        return failed;
    }
    const char *slash = strrchr(source, '/');
    char *path = place->folder ? clean_path(place->path, slash != NULL ? slash + 1 : source) : xstrdup(place->path);
    json_t *attributes = attributes_of("file", &info);
    int status = S_ISDIR(info.st_mode)
                     ? error_set(err, STATUS_INVALID_ARGUMENT, "%s is a directory: add --recursive", source)
                     : given_attributes(cli, attributes, err);
    if (status == STATUS_OK && cli_switch(cli, "create-dirs")) {
        status = create_parents(cli, place, path, attributes, err);
    }
    if (status == STATUS_OK) {
        status = change_existing_file(cli, place, path, err);
    }
    if (status == STATUS_OK) {
        status = file_put(cli, place, path, json_incref(attributes), fd, source, "", err);
    }
    if (status == STATUS_OK) {
        status = file_attributes_renew_mode(cli, place, path, attributes, err);
    }
    json_decref(attributes);
    free(path);
    close(fd);
    return status;
}

int run_file_push(struct cli *cli, struct error *err)
{
    const int sources = cli->argc - 1;
    const bool recursive = cli_switch(cli, "recursive");
    struct file_place place;
    int status = file_place_parse(cli, cli->argv[sources], &place, err);
    if (status == STATUS_OK && recursive &&
        (cli_flag(cli, "file-uid") != NULL || cli_flag(cli, "file-gid") != NULL ||
         cli_flag(cli, "file-mode") != NULL)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Can't supply uid/gid/mode in recursive mode");
        status = error_hint(err, "the files keep their owners and modes, so run chown -R or chmod -R before the push, "
                                 "or in the instance afterwards");
    }
    if (status == STATUS_OK && sources > 1 && !recursive && !place.folder) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Missing target directory: end it with a slash");
    }
    if (status == STATUS_OK && recursive && cli_switch(cli, "create-dirs")) {
        char *inside = clean_path(place.path, "x");
        status = create_parents(cli, &place, inside, NULL, err);
        free(inside);
    }
    for (int i = 0; i < sources && status == STATUS_OK; i++) {
        status = recursive ? push_tree(cli, &place, cli->argv[i], err) : push_file(cli, &place, cli->argv[i], err);
    }
    file_place_clear(&place);
    return status;
}

/* ---- create ---- */

static int check_creation(struct cli *cli, const struct file_place *place, const char *type, struct error *err)
{
    bool exists = false;
    if (!str_eq(type, "file") && !str_eq(type, "directory") && !str_eq(type, "symlink")) {
        return error_choice(err, "file directory symlink", "Invalid type: %.100s", type);
    }
    if (str_eq(type, "symlink") != (cli->argc > 1)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A link target and --type=symlink must be used together");
    }
    if (str_eq(type, "file") && !cli_switch(cli, "force") &&
        path_exists(cli, place, place->path, &exists, err) != STATUS_OK) {
        return (int)err->code;
    }
    return exists ? error_set(err, STATUS_ALREADY_EXISTS, "%s already exists: add --force to empty it", place->path)
                  : STATUS_OK;
}

static int create_item(struct cli *cli, const struct file_place *place, struct error *err)
{
    const char *type = cli_flag(cli, "file-type");
    type = type != NULL ? type : place->folder ? "directory" : "file";
    if (check_creation(cli, place, type, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_auto_t *attributes = json_pack("{s:s}", "type", type);
    if (given_attributes(cli, attributes, err) != STATUS_OK ||
        (str_eq(type, "file") && change_existing_file(cli, place, place->path, err) != STATUS_OK) ||
        (cli_switch(cli, "create-dirs") && create_parents(cli, place, place->path, attributes, err) != STATUS_OK) ||
        file_put(cli, place, place->path, json_incref(attributes), -1, "", cli->argc > 1 ? cli->argv[1] : "", err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    return str_eq(type, "file") ? file_attributes_renew_mode(cli, place, place->path, attributes, err) : STATUS_OK;
}

int run_file_create(struct cli *cli, struct error *err)
{
    struct file_place place;
    int status = file_place_parse(cli, cli->argv[0], &place, err);
    if (status == STATUS_OK) {
        status = create_item(cli, &place, err);
    }
    file_place_clear(&place);
    return status;
}
