/* image import: from one or two files, from a directory that tar packs on the fly, or from a URL that the server
 * downloads. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/image.h"
#include "client/cli/core/call.h"
#include "client/cli/core/file_transfer.h"
#include "client/cli/core/remote.h"

#include "covey/v1/image.pb-c.h"
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

struct image_import {
    const char *meta, *rootfs; /* a file, directory or URL, and the second file of a split image */
    const char *remote;
    json_t *properties;
    bool folder, url;
};

/* Sorts the arguments after the first into properties, a remote and a second file. */
static int parse_arguments(struct cli *cli, struct image_import *import, struct error *err)
{
    import->meta = cli->argv[0];
    import->url = str_prefix(import->meta, "https://") || str_prefix(import->meta, "http://");
    for (int i = 1; i < cli->argc; i++) {
        const char *arg = cli->argv[i];
        const size_t len = strlen(arg);
        if (strchr(arg, '=') != NULL && access(arg, F_OK) < 0) {
            if (cli_pair(import->properties, arg, err) != STATUS_OK) {
                return err->code;
            }
        } else if (len > 0 && arg[len - 1] == ':') {
            import->remote = arg;
        } else if (import->rootfs == NULL && !import->url) {
            import->rootfs = arg;
        } else {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Unexpected argument: %s", arg);
        }
    }
    return STATUS_OK;
}

static int check_files(struct image_import *import, struct error *err)
{
    const char *const files[] = {import->meta, import->rootfs};
    for (size_t i = 0; i < 2 && !import->url; i++) {
        struct stat info;
        if (files[i] == NULL) {
            continue;
        }
        if (stat(files[i], &info) < 0) {
            return error_errno(err, errno, "%s", files[i]);
        }
        import->folder = i == 0 && import->rootfs == NULL && S_ISDIR(info.st_mode);
        if (!S_ISREG(info.st_mode) && !import->folder) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "%s is not a file", files[i]);
        }
    }
    if (!import->folder) {
        return STATUS_OK;
    }
    char *metadata = xasprintf("%s/metadata.yaml", import->meta);
    const bool known = access(metadata, R_OK) == 0;
    free(metadata);
    return known ? STATUS_OK
                 : error_set(err, STATUS_INVALID_ARGUMENT, "%s is not an image: it has no metadata.yaml", import->meta);
}

/* Starts tar, whose output can be read from *fd. */
static int start_tar(const char *folder, pid_t *pid, int *fd, struct error *err)
{
    const char *const argv[] = {"tar", "-C", folder, "--numeric-owner", "--xattrs", "-czf", "-", "--", ".", NULL};
    int ends[2];
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;
    sigset_t none; /* this program blocks signals, but tar must get them */
    if (pipe2(ends, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to create a pipe");
    }
    sigemptyset(&none);
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setsigmask(&attributes, &none);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK);
    posix_spawn_file_actions_init(&actions);
    posix_spawn_file_actions_adddup2(&actions, ends[1], STDOUT_FILENO);
    const int failed = posix_spawnp(pid, argv[0], &actions, &attributes, (char *const *)(uintptr_t)argv, environ);
    posix_spawn_file_actions_destroy(&actions);
    posix_spawnattr_destroy(&attributes);
    close(ends[1]);
    if (failed != 0) {
        close(ends[0]);
        return error_errno(err, failed, "Failed to run tar");
    }
    *fd = ends[0];
    return STATUS_OK;
}

static int send_image_file(struct cli *cli, struct covey_stream *stream, const char *path, bool folder, bool rootfs,
                           struct error *err)
{
    Covey__V1__UploadImageRequest part = COVEY__V1__UPLOAD_IMAGE_REQUEST__INIT;
    pid_t pid = -1;
    int fd = -1, ended = 0;
    int status = STATUS_OK;
    part.rootfs = rootfs;
    if (folder) {
        status = start_tar(path, &pid, &fd, err);
    } else if ((fd = open(path, O_RDONLY | O_CLOEXEC)) < 0) {
        status = error_errno(err, errno, "%s", path);
    }
    if (status != STATUS_OK) {
        rpc_cancel(stream->call); /* otherwise the server would wait for the rest */
        return status;
    }
    status = cli_send_file(cli, stream, &part.base, &part.data, fd, path, "Transferring image", err);
    close(fd);
    while (pid > 0 && waitpid(pid, &ended, 0) < 0 && errno == EINTR) {
    }
    if (status == STATUS_OK && ended != 0) {
        rpc_cancel(stream->call);
        status = error_set(err, STATUS_FAILED_PRECONDITION, "tar could not pack %s", path);
    }
    return status;
}

static int upload_image(struct cli *cli, struct covey_client *client, const struct image_import *import,
                        json_t **operation, struct error *err)
{
    struct covey_stream *stream;
    struct error sending = ERROR_INIT;
    const char *slash = strrchr(import->meta, '/');
    *operation = NULL;
    int status = client_stream_open(client, "Images/UploadImage", NULL, -1, &stream, err);
    if (status != STATUS_OK) {
        return status;
    }
    json_t *header = json_pack("{s:s, s:s, s:b, s:O, s:b}", "project", cli_project(cli, client), "filename",
                               import->folder  ? "image.tar.gz"
                               : slash != NULL ? slash + 1
                                               : import->meta,
                               "public", cli_switch(cli, "public"), "properties", import->properties, "split",
                               import->rootfs != NULL);
    status = client_stream_send(stream, json_pack("{s:o}", "header", header), &sending);
    if (status == STATUS_OK) {
        status = send_image_file(cli, stream, import->meta, import->folder, false, &sending);
    }
    if (status == STATUS_OK && import->rootfs != NULL) {
        status = send_image_file(cli, stream, import->rootfs, false, true, &sending);
    }
    return cli_upload_end(stream, status, &sending, operation, err);
}

/* The caller owns *final, the finished operation. */
static int create_image(struct cli *cli, struct covey_client *client, struct image_import *import, json_t **final,
                        struct error *err)
{
    json_t *operation = NULL;
    if (import->url) {
        return cli_call_wait(cli, client, "Images/CreateImage",
                             json_pack("{s:{s:s, s:s, s:s}, s:b, s:O}", "source", "type", "url", "mode", "pull", "url",
                                       import->meta, "public", cli_switch(cli, "public"), "properties",
                                       import->properties),
                             final, err);
    }
    if (upload_image(cli, client, import, &operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = cli_wait(cli, client, operation, final, err);
    json_decref(operation);
    return status;
}

int run_image_import(struct cli *cli, struct error *err)
{
    struct image_import import = {.properties = json_object()};
    struct covey_client *client = NULL;
    json_t *final = NULL;
    const char *aliases[CLI_FLAGS_MAX];
    const bool imported = parse_arguments(cli, &import, err) == STATUS_OK && check_files(&import, err) == STATUS_OK &&
                          cli_resolve(cli, import.remote, &client, NULL, err) == STATUS_OK &&
                          image_check_aliases(cli, client, err) == STATUS_OK &&
                          create_image(cli, client, &import, &final, err) == STATUS_OK;
    json_decref(import.properties);
    if (!imported) {
        json_decref(final);
        return (int)err->code;
    }
    const char *fingerprint = json_text(json_object_get(final, "metadata"), "fingerprint");
    cli_say(cli, "Image imported with fingerprint: %s\n", fingerprint);
    const size_t count = cli_flag_list(cli, "alias", aliases, CLI_FLAGS_MAX);
    int status = STATUS_OK;
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = image_add_alias(cli, client, aliases[i], fingerprint, err);
    }
    json_decref(final);
    return status;
}
