/* file pull, edit and delete, for instances and volumes. Their files are not trusted: a pulled tree stays inside the
 * target directory, whatever its names and symbolic links are. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/instances/file_attributes.h"
#include "client/cli/commands/instances/file_place.h"
#include "client/cli/core/call.h"
#include "client/cli/core/file_transfer.h"
#include "client/cli/core/local_file.h"
#include "client/cli/core/questions.h"
#include "client/cli/core/terminal.h"
#include "proto/core/hint.h"

#include "covey/v1/image.pb-c.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    LINKS_MAX = 40,    /* the kernel's limit for symbolic links in a path */
    LOCAL_MODE = 0755, /* for directories created on this machine */
    PLAIN = 0777,      /* the permission bits of pulled files, without setuid and setgid */
};

/* ---- pull ---- */

/* A file that is being pulled: its attributes and the stream of its content. */
struct download {
    struct covey_stream *stream;
    char type[16];
    mode_t mode;
    int64_t size;
};

static int download_open(struct cli *cli, const struct file_place *place, const char *path, struct download *in,
                         struct error *err)
{
    ProtobufCMessage *message;
    *in = (struct download){0};
    int status = file_get(cli, place, path, &in->stream, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = client_stream_receive(in->stream, &message, err);
    if (status == STATUS_OUT_OF_RANGE) {
        status = client_stream_status(in->stream, err);
    }
    const Covey__V1__ExportImageResponse *first = (const Covey__V1__ExportImageResponse *)message;
    const bool known = first != NULL && first->n_files > 0 && first->files[0]->attributes != NULL;
    if (status == STATUS_OK && !known) {
        status = error_set(err, STATUS_INTERNAL, "The server's response has no file type for %s", path);
    }
    if (status != STATUS_OK || !known) {
        covey_stream_free(in->stream);
        in->stream = NULL;
        return status;
    }
    snprintf(in->type, sizeof(in->type), "%s", first->files[0]->attributes->type);
    in->mode = first->files[0]->attributes->_mode_case ? (mode_t)first->files[0]->attributes->mode : PLAIN;
    in->size = first->files[0]->size;
    return STATUS_OK;
}

/* Writes the content to `fd`, or to `out` if that is not NULL, and frees the stream. */
static int download_finish(struct cli *cli, struct download *in, const char *path, int fd, struct buf *out,
                           struct error *err)
{
    struct progress progress = {0};
    ProtobufCMessage *message;
    int64_t done = 0;
    int status = STATUS_OK;
    covey_assert(in->stream != NULL);
    char *what = xasprintf("Pulling %s", path);
    while (status == STATUS_OK && (status = client_stream_receive(in->stream, &message, err)) == STATUS_OK) {
        const ProtobufCBinaryData data = ((const Covey__V1__ExportImageResponse *)message)->data;
        done += (int64_t)data.len;
        if (out == NULL) {
            status = cli_write_all(fd, data.data, data.len, path, err);
        } else if (out->len + data.len > CLI_INPUT_BYTES_MAX) {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "%s is larger than %d bytes", path, CLI_INPUT_BYTES_MAX);
        } else if (data.len > 0) {
            buf_add(out, data.data, data.len);
        }
        cli_progress(cli, &progress, what, done, in->size);
    }
    cli_progress_end(&progress);
    free(what);
    if (status == STATUS_OUT_OF_RANGE) {
        status = client_stream_status(in->stream, err);
    }
    covey_stream_free(in->stream);
    in->stream = NULL;
    if (out != NULL && out->data == NULL) {
        buf_puts(out, "");
    }
    return status;
}

/* Removes an existing entry unless it is a directory, so that a symbolic link cannot redirect the write. */
static int remove_unless_directory(int folder, const char *name, struct error *err)
{
    return unlinkat(folder, name, 0) == 0 || errno == ENOENT ? STATUS_OK
                                                             : error_errno(err, errno, "cannot replace %s", name);
}

static int check_entry_name(const char *name, struct error *err)
{
    return name[0] == '\0' || strchr(name, '/') != NULL || strcmp(name, ".") == 0 || strcmp(name, "..") == 0
               ? error_set(err, STATUS_INTERNAL, "The server sent an invalid file name")
               : STATUS_OK;
}

/* The source of a recursive pull. */
struct tree {
    const struct file_place *place;
    struct covey_stream *links; /* owned; for file_link_read() */
};

static int pull_tree(struct cli *cli, struct tree *tree, const char *path, int folder, const char *name,
                     struct error *err);

static int pull_directory(struct cli *cli, struct tree *tree, const char *path, const struct buf *names, mode_t mode,
                          int folder, const char *name, struct error *err)
{
    if (mkdirat(folder, name, S_IRWXU) < 0 && errno != EEXIST) {
        return error_errno(err, errno, "cannot create %s", name);
    }
    const int fd = openat(folder, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return error_errno(err, errno, "cannot open %s", name);
    }
    int status = STATUS_OK;
    for (size_t at = 0; at < names->len && status == STATUS_OK; at += strlen(names->data + at) + 1) {
        const char *entry = names->data + at;
        status = check_entry_name(entry, err);
        if (status != STATUS_OK) {
            continue;
        }
        char *inside = clean_path(path, entry);
        status = pull_tree(cli, tree, inside, fd, entry, err);
        free(inside);
    }
    if (status == STATUS_OK && fchmod(fd, mode & PLAIN) < 0) {
        status = error_errno(err, errno, "%s", name);
    }
    close(fd);
    return status;
}

static int pull_into(struct cli *cli, struct download *in, const char *path, struct local_file file, struct error *err)
{
    file.mode = in->mode & PLAIN;
    file.sets_mode = true;
    if (local_file_open(&file, err) != STATUS_OK) {
        covey_stream_free(in->stream);
        return (int)err->code;
    }
    return local_file_close(&file, download_finish(cli, in, path, file.fd, NULL, err), err);
}

static int pull_file(struct cli *cli, struct download *in, const char *path, int folder, const char *name,
                     struct error *err)
{
    return pull_into(cli, in, path, (struct local_file){.folder = folder, .name = name}, err);
}

/* `target` is absolute, as a read returns it. A relative link must stay relative, or it would leave the copy. */
static int pull_link(struct cli *cli, struct tree *tree, const char *path, struct buf *target, int folder,
                     const char *name, struct error *err)
{
    if (file_link_read(cli, tree->place, path, &tree->links, target, err) != STATUS_OK) {
        return error_prefix(err, "Cannot read the target of the link %s", path);
    }
    if (remove_unless_directory(folder, name, err) != STATUS_OK) {
        return (int)err->code;
    }
    return symlinkat(target->data, folder, name) == 0 ? STATUS_OK
                                                      : error_errno(err, errno, "cannot create the link %s", name);
}

/* Pulls `path` to `name` in the directory `folder`. */
static int pull_tree(struct cli *cli, struct tree *tree, const char *path, int folder, const char *name,
                     struct error *err)
{
    struct download in;
    struct buf content = {0};
    int status = download_open(cli, tree->place, path, &in, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (strcmp(in.type, "file") == 0) {
        return pull_file(cli, &in, path, folder, name, err);
    }
    status = download_finish(cli, &in, path, -1, &content, err);
    if (status == STATUS_OK && strcmp(in.type, "directory") == 0) {
        status = pull_directory(cli, tree, path, &content, in.mode, folder, name, err);
    } else if (status == STATUS_OK && strcmp(in.type, "symlink") == 0) {
        status = pull_link(cli, tree, path, &content, folder, name, err);
    } else if (status == STATUS_OK) {
        status = error_set(err, STATUS_UNIMPLEMENTED, "Unknown file type '%s'", in.type);
    }
    buf_free(&content);
    return status;
}

/* Follows symbolic links, opens the final target, and replaces `path` with its path. */
static int open_following_links(struct cli *cli, const struct file_place *place, char **path, struct download *in,
                                struct error *err)
{
    for (int links = 0; links < LINKS_MAX; links++) {
        int status = download_open(cli, place, *path, in, err);
        if (status != STATUS_OK || strcmp(in->type, "symlink") != 0) {
            return status;
        }
        struct buf target = {0};
        status = download_finish(cli, in, *path, -1, &target, err);
        if (status != STATUS_OK) {
            buf_free(&target);
            return status;
        }
        char *slash = strrchr(*path, '/');
        *slash = '\0';
        char *next = clean_path(target.data[0] == '/' ? "" : *path, target.data);
        free(*path);
        *path = next;
        buf_free(&target);
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "Too many links");
}

/* Pulls a single file to standard output, into a directory, or to `target`. */
static int pull_one(struct cli *cli, const struct file_place *place, const char *target, bool into_folder,
                    struct error *err)
{
    struct download in;
    char *path = xstrdup(place->path);
    int status = open_following_links(cli, place, &path, &in, err);
    if (status == STATUS_OK && strcmp(in.type, "directory") == 0) {
        covey_stream_free(in.stream);
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Can't pull a directory without --recursive");
    } else if (status == STATUS_OK && strcmp(target, "-") == 0) {
        status = download_finish(cli, &in, path, STDOUT_FILENO, NULL, err);
    } else if (status == STATUS_OK && into_folder) {
        char *name = xasprintf("%s/%s", target, strrchr(place->path, '/') + 1);
        status = pull_file(cli, &in, path, AT_FDCWD, name, err);
        free(name);
    } else if (status == STATUS_OK) { /* the user chose this path, which may be /dev/null or a link */
        status =
            pull_into(cli, &in, path, (struct local_file){.folder = AT_FDCWD, .name = target, .is_chosen = true}, err);
    }
    free(path);
    return status;
}

/* Pulls a tree or a file into the directory `target`, under its own name. */
static int pull_whole(struct cli *cli, const struct file_place *place, const char *target, struct error *err)
{
    const int folder = open(target, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (folder < 0) {
        return error_errno(err, errno, "%s", target);
    }
    const char *name = strrchr(place->path, '/') + 1;
    struct tree tree = {.place = place};
    const int status = pull_tree(cli, &tree, place->path, folder, name[0] != '\0' ? name : ".", err);
    covey_stream_free(tree.links);
    close(folder);
    return status;
}

/* Finds out whether `target` is a directory, and creates it if it has to be one. */
static int find_target(struct cli *cli, const char *target, bool several, bool *folder, struct error *err)
{
    const size_t len = strlen(target);
    struct stat info;
    if (stat(target, &info) == 0) {
        *folder = S_ISDIR(info.st_mode);
        return *folder || !several ? STATUS_OK
                                   : error_set(err, STATUS_INVALID_ARGUMENT,
                                               "More than one file to download, but target is not a directory");
    }
    *folder = several || (len > 0 && target[len - 1] == '/');
    if (*folder) {
        return dir_make(target, LOCAL_MODE, err);
    }
    const char *slash = strrchr(target, '/');
    if (slash == NULL || slash == target || !cli_switch(cli, "create-dirs")) {
        return STATUS_OK;
    }
    char *parent = xasprintf("%.*s", (int)(slash - target), target);
    const int status = dir_make(parent, LOCAL_MODE, err);
    free(parent);
    return status;
}

/* For a path that was not found: "web/snap0/etc/hosts" looks like the way to a file of the snapshot web/snap0. */
static void hint_at_snapshot(struct cli *cli, const struct file_place *place, struct error *err)
{
    const char *snapshot = place->path + 1;
    const size_t length = strcspn(snapshot, "/");
    json_t *request = NULL;
    if (length == 0) {
        return;
    }
    if (cli->pool != NULL) {
        request = json_pack("{s:s, s:s, s:s, s:s%}", "pool", cli->pool, "type", "custom", "volume", place->name, "name",
                            snapshot, length);
    } else {
        request = json_pack("{s:s, s:s%}", "instance", place->name, "name", snapshot, length);
    }
    const char *method =
        cli->pool != NULL ? "StorageVolumes/GetStorageVolumeSnapshot" : "Instances/GetInstanceSnapshot";
    if (request == NULL || cli_call(cli, place->client, method, request, NULL, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    char *source = xasprintf("%s/%.*s", place->name, (int)length, snapshot);
    char *copy = cli->pool != NULL ? xasprintf("storage volume copy %s/%s %s/NEW-NAME", cli->pool, source, cli->pool)
                                   : xasprintf("copy %s NEW-NAME", source);
    error_hint(err, "%s is a snapshot: run \"covey %s\", pull the file from that copy, and delete the copy", source,
               copy);
    free(copy);
    free(source);
}

int run_file_pull(struct cli *cli, struct error *err)
{
    const int sources = cli->argc - 1;
    const char *target = cli->argv[sources];
    const bool output = strcmp(target, "-") == 0, recursive = cli_switch(cli, "recursive");
    bool folder = false;
    if (output && (recursive || sources > 1)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Only one file can be written to standard output");
    }
    int status = output ? STATUS_OK : find_target(cli, target, sources > 1 || recursive, &folder, err);
    for (int i = 0; i < sources && status == STATUS_OK; i++) {
        struct file_place place;
        status = file_place_parse(cli, cli->argv[i], &place, err);
        if (status == STATUS_OK) {
            status = recursive ? pull_whole(cli, &place, target, err) : pull_one(cli, &place, target, folder, err);
            if (status == STATUS_NOT_FOUND) {
                hint_at_snapshot(cli, &place, err);
            }
        }
        file_place_clear(&place);
    }
    return status;
}

/* ---- edit, delete ---- */

static int read_text_file(struct cli *cli, struct file_place *place, struct buf *text, struct error *err)
{
    struct download in;
    if (open_following_links(cli, place, &place->path, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (strcmp(in.type, "file") != 0) {
        covey_stream_free(in.stream);
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s is not a regular file", place->path);
    }
    if (download_finish(cli, &in, place->path, -1, text, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (text->data != NULL && strlen(text->data) != text->len) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s is not a text file", place->path);
    }
    return STATUS_OK;
}

static int edit_in_editor(struct cli *cli, struct file_place *place, struct error *err)
{
    struct buf text = {0}, edited = {0};
    int status = STATUS_OK;
    if (read_text_file(cli, place, &text, err) != STATUS_OK ||
        cli_edit(cli, text.data != NULL ? text.data : "", &edited, err) != STATUS_OK) {
        status = (int)err->code;
    } else if (edited.data == NULL || text.data == NULL || strcmp(edited.data, text.data) != 0) {
        status = file_put(cli, place, place->path, json_object(), -1, "", edited.data != NULL ? edited.data : "", err);
    }
    buf_free(&text);
    buf_free(&edited);
    return status;
}

int run_file_edit(struct cli *cli, struct error *err)
{
    struct file_place place;
    int status = file_place_parse(cli, cli->argv[0], &place, err);
    if (status == STATUS_OK) {
        status = cli_stdin_is_terminal(cli)
                     ? edit_in_editor(cli, &place, err)
                     : file_put(cli, &place, place.path, json_object(), STDIN_FILENO, "standard input", "", err);
    }
    file_place_clear(&place);
    return status;
}

static int delete_one(struct cli *cli, const struct file_place *place, const char *path, struct error *err)
{
    json_t *request = file_request(cli, place, path, err);
    return request != NULL ? cli_call(cli, place->client, file_method_name(cli, FILE_DELETE), request, NULL, err)
                           : (int)err->code;
}

/* Reads the names in a directory. Leaves `names` empty for anything else, including a link to a directory. */
static int list_entries(struct cli *cli, const struct file_place *place, const char *path, struct buf *names,
                        struct error *err)
{
    struct download in;
    if (download_open(cli, place, path, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_eq(in.type, "directory")) {
        return download_finish(cli, &in, path, -1, names, err);
    }
    covey_stream_free(in.stream);
    return STATUS_OK;
}

/* Tries the deletion first, because sockets and pipes cannot be read. The server's limit for paths ends the descent. */
static int delete_tree(struct cli *cli, const struct file_place *place, const char *path, struct error *err)
{
    struct buf names = {0};
    if (delete_one(cli, place, path, ERROR_IGNORED) == STATUS_OK) {
        return STATUS_OK;
    }
    int status = list_entries(cli, place, path, &names, err);
    for (size_t at = 0; at < names.len && status == STATUS_OK; at += strlen(names.data + at) + 1) {
        status = check_entry_name(names.data + at, err);
        if (status == STATUS_OK) {
            char *inside = clean_path(path, names.data + at);
            status = delete_tree(cli, place, inside, err);
            free(inside);
        }
    }
    buf_free(&names);
    if (status != STATUS_OK) {
        return status;
    }
    return delete_one(cli, place, path, err);
}

int run_file_delete(struct cli *cli, struct error *err)
{
    int status = STATUS_OK;
    for (int i = 0; i < cli->argc && status == STATUS_OK; i++) {
        struct file_place place;
        status = file_place_parse(cli, cli->argv[i], &place, err);
        if (status == STATUS_OK) { /* "/" cannot be removed, so it is not emptied either */
            status = cli_switch(cli, "force") && !str_eq(place.path, "/") ? delete_tree(cli, &place, place.path, err)
                                                                          : delete_one(cli, &place, place.path, err);
        }
        file_place_clear(&place);
    }
    return status;
}
