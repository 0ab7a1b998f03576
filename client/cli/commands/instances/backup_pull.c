/* `covey backup pull`: one file of a backup goes to a local file, or back into an instance. */
#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/backup.h"
#include "client/cli/commands/instances/file_place.h"
#include "client/cli/core/call.h"
#include "client/cli/core/local_file.h"
#include "covey/v1/image.pb-c.h"
#include "proto/core/cleanup.h"
#include "proto/core/file_name.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* The name of the file in the backup. The caller frees it. */
static char *base_name(const struct cli *cli)
{
    const char *slash = strrchr(cli->argv[2], '/');
    return file_name_from_text(slash != NULL ? slash + 1 : cli->argv[2]);
}

/* Returns the file's path in the directory that the user has given, or NULL if that is no directory. The caller frees
 * the result. */
static char *path_in_directory(const struct cli *cli)
{
    const bool is_given = cli->argc > 3;
    const char *given = is_given ? cli->argv[3] : ".";
    struct stat st;
    if (is_given && (str_eq(given, "-") || stat(given, &st) < 0 || !S_ISDIR(st.st_mode))) {
        return NULL;
    }
    AUTO(free_memory) char *name = base_name(cli);
    return xasprintf("%s/%s", given, name);
}

/* The file gets its time and permissions, but no owner and no set-ID bit, which belong to the container. */
static int restore_attributes(const Covey__V1__FileAttributes *attributes, int fd, const char *path, struct error *err)
{
    if (attributes == NULL) {
        return STATUS_OK;
    }
    const Google__Protobuf__Timestamp *modified = attributes->modified_at;
    const struct timespec times[] = {
        {.tv_nsec = UTIME_OMIT},
        {modified != NULL ? modified->seconds : 0, modified != NULL ? modified->nanos : UTIME_OMIT}};
    const mode_t mask = umask(0);
    umask(mask);
    return (fchmod(fd, (mode_t)attributes->mode & 0777 & ~mask) == 0 && futimens(fd, times) == 0) || errno == EPERM ||
                   errno == EOPNOTSUPP
               ? STATUS_OK
               : error_errno(err, errno, "cannot write %s", path);
}

/* `file push` gives a new file the owner and the permissions of the download. */
static void note_owner(const struct cli *cli, const Covey__V1__FileAttributes *attributes, int fd)
{
    struct stat st;
    if (attributes == NULL || cli->quiet || fstat(fd, &st) != 0 ||
        (attributes->uid == st.st_uid && attributes->gid == st.st_gid &&
         (attributes->mode & 0777) == (st.st_mode & 0777))) {
        return;
    }
    fprintf(stderr,
            "Note: In the backup, the file has the owner %lld:%lld and the mode %04o. To put it back with these, use "
            "--to INSTANCE/PATH.\n",
            (long long)attributes->uid, (long long)attributes->gid, (unsigned)attributes->mode & 07777);
}

static int pull_to_file(struct cli *cli, struct covey_client *client, json_t *request, const char *path,
                        bool keeps_existing, struct error *err)
{
    struct local_file file = {.folder = AT_FDCWD, .name = path, .mode = 0600, .keeps_existing = keeps_existing};
    if (local_file_open(&file, err) != STATUS_OK) {
        json_decref(request);
        return (int)err->code;
    }
    const int fd = file.fd;
    struct arena arena;
    struct backup_reception reception = {.fd = fd, .path = path, .label = "Downloading", .arena = &arena};
    arena_init(&arena);
    int status = backup_receive(cli, client, "BackupRepositories/PullBackupFile", request, &reception, err);
    if (status == STATUS_OK) {
        status = restore_attributes(reception.attributes, fd, path, err);
    }
    if (status == STATUS_OK) {
        note_owner(cli, reception.attributes, fd);
    }
    arena_clear(&arena);
    return local_file_close(&file, status, err);
}

static int write_to_instance(struct cli *cli, const struct file_place *place, const struct backup_reception *file,
                             struct error *err)
{
    const Covey__V1__FileAttributes *was = file->attributes;
    if (was == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The server's version does not report the file's owner");
    }
    if (lseek(file->fd, 0, SEEK_SET) < 0) {
        return error_errno(err, errno, "cannot read %s", file->path);
    }
    AUTO(free_memory) char *name = base_name(cli);
    AUTO(free_memory) char *path = clean_path(place->path, place->folder ? name : "");
    json_t *attributes = json_pack("{s:s, s:I, s:I, s:I}", "type", "file", "uid", (json_int_t)was->uid, "gid",
                                   (json_int_t)was->gid, "mode", (json_int_t)was->mode & ALLPERMS);
    return file_replace(cli, place, path, attributes, file->fd, name, err);
}

/* The instance's file stays as it is until the download is complete. Consumes the request. */
static int pull_to_instance(struct cli *cli, struct covey_client *client, json_t *request, struct error *err)
{
    const char *directory = str_empty(getenv("TMPDIR")) ? "/var/tmp" : getenv("TMPDIR");
    AUTO(free_memory) char *path = xasprintf("%s/covey-pull-XXXXXX", directory);
    AUTO(file_place_clear) struct file_place place = {0};
    json_auto_t *owned = request;
    if (file_place_parse(cli, cli_flag(cli, "backup-to"), &place, err) != STATUS_OK ||
        cli_call(cli, place.client, "Instances/GetInstance", json_pack("{s:s}", "name", place.name), NULL, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    AUTO(close_descriptor) const int fd = mkostemp(path, O_CLOEXEC);
    if (fd < 0 || unlink(path) < 0) {
        return error_errno(err, errno, "cannot write %s", path);
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct backup_reception file = {.fd = fd, .path = path, .label = "Downloading", .arena = &arena};
    if (backup_receive(cli, client, "BackupRepositories/PullBackupFile", json_incref(owned), &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    return write_to_instance(cli, &place, &file, err);
}

int run_backup_pull(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    if (cli_flag(cli, "backup-to") != NULL && cli->argc > 3) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "--to cannot be combined with a local file");
    }
    json_t *request = backup_file_request(cli, &client, err);
    if (request == NULL) {
        return (int)err->code;
    }
    if (cli_flag(cli, "backup-to") != NULL) {
        return pull_to_instance(cli, client, request, err);
    }
    AUTO(free_memory) char *derived = path_in_directory(cli);
    if (derived != NULL) {
        return pull_to_file(cli, client, request, derived, true, err);
    }
    const char *path = cli->argv[3];
    struct stat st;
    const bool is_stream = str_eq(path, "-") ||
                           (stat(path, &st) == 0 && !S_ISREG(st.st_mode) && !S_ISDIR(st.st_mode)) ||
                           str_prefix(path, "/dev/");
    return is_stream ? backup_download(cli, client, "BackupRepositories/PullBackupFile", request, path, err)
                     : pull_to_file(cli, client, request, path, false, err);
}
