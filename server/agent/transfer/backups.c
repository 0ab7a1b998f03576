/* Backup files, stored as backups/ID in the state directory. An unfinished or uploaded backup is named `.tmp-ID`, and
 * startup removes it. Any thread; blocks on the disk. */
#include "backups.h"

#include "backup_files.h"
#include "server/agent/restic/records.h"
#include "server/agent/storage/links.h"
#include "server/agent/storage/own_folders.h"
#include "server/agent/system/files.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/helpers/common/file_locks.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define FOLDER "backups"

char *backups__path(const struct host *host, const char *id, bool finished)
{
    return xasprintf("%s/" FOLDER "/%s%s", host->state_dir, finished ? "" : BACKUP_UNFINISHED, id);
}

/* Reading the index can take a pass over the whole backup, so it is cached in this file. */
static char *index_path(const struct host *host, const char *id)
{
    return xasprintf("%s/" FOLDER "/" BACKUP_UNFINISHED "%s.index", host->state_dir, id);
}

static void remove_file(char *path)
{
    if (unlink(path) < 0 && errno != ENOENT) {
        log_warn("backup.remove", "path=%s errno=%d", path, errno);
    }
    free(path);
}

char *host_backup_path(const struct host *host, const char *id, struct error *err)
{
    for (int finished = 1; finished >= 0 && host__name_ok(id); finished--) {
        char *path = backups__path(host, id, finished);
        if (access(path, F_OK) == 0) {
            return path;
        }
        free(path);
    }
    error_set(err, STATUS_NOT_FOUND, "This member does not have the backup's file any more");
    return NULL;
}

int host_backup_open(struct host *host, const char *id, int *fd, int64_t *size, struct error *err)
{
    struct stat st;
    char *path = host_backup_path(host, id, err);
    if (path == NULL) {
        return (int)err->code;
    }
    *fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    free(path);
    if (*fd < 0 || fstat(*fd, &st) < 0) {
        return error_errno(err, errno, "Failed to open the backup");
    }
    *size = st.st_size;
    return STATUS_OK;
}

int backups__make_file(struct host *host, const char *id, int *fd, struct error *err)
{
    char *folder = xasprintf("%s/" FOLDER, host->state_dir), *path = backups__path(host, id, false);
    own_folders__pin(host);
    int status = dir_make(folder, 0700, err);
    *fd = status == STATUS_OK ? open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC | O_NOFOLLOW, 0600) : -1;
    if (status == STATUS_OK && *fd < 0) {
        status = error_errno(err, errno, "Failed to create a file for the backup");
    }
    own_folders__unpin(host);
    free(folder);
    free(path);
    return status;
}

void host_backup_remove(struct host *host, const char *id)
{
    if (host__name_ok(id)) {
        own_folders__pin(host);
        char *finished = backups__path(host, id, true);
        const bool was_finished = access(finished, F_OK) == 0; /* the next start removes the other files anyway */
        remove_file(backups__path(host, id, false));
        remove_file(xstrdup(finished));
        remove_file(index_path(host, id));
        if (was_finished) {
            host__sync_removal(finished);
        }
        free(finished);
        own_folders__unpin(host);
        /* Only uploads are restored. A pool that is deleting the backup's temporary snapshot would make this wait. */
        if (!was_finished) {
            backup_streams__forget(host, id);
        }
        restic_upload_remove(id);
    }
    links__tidy_backups(host);
}

void backups__clean(struct host *host, bool all)
{
    struct error err = ERROR_INIT;
    char *folder = xasprintf("%s/" FOLDER, host->state_dir);
    if (all && file_locks_remove_all(folder, &err) != STATUS_OK) {
        log_warn("backup.clean", "error=\"%s\"", err.text);
    }
    DIR *dir = opendir(folder);
    for (struct dirent *entry; dir != NULL && (entry = readdir(dir)) != NULL;) {
        char *path = xasprintf("%s/%s", folder, entry->d_name); /* the export of a restic backup has a directory */
        if (str_prefix(entry->d_name, BACKUP_UNFINISHED) && file_locks_remove_all(path, &err) != STATUS_OK) {
            log_warn("backup.clean", "error=\"%s\"", err.text);
        }
        free(path);
    }
    if (dir != NULL) {
        closedir(dir);
    }
    free(folder);
}

/* ---- receiving ---- */

int host_backup_begin(struct host *host, struct host_backup_upload *out, struct error *err)
{
    *out = (struct host_backup_upload){.fd = -1};
    uuid_new(out->id);
    if (backups__make_file(host, out->id, &out->fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Only root can enter the directory. The unprivileged reader of a squashfs reopens the file by its descriptor. */
    return fchmod(out->fd, 0644) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to create a file for the backup");
}

int host_backup_write(struct host_backup_upload *upload, const void *data, size_t len, struct error *err)
{
    const char *bytes = data;
    if (len > 0 && bytes[0] == 0 && memcmp(bytes, bytes + 1, len - 1) == 0) { /* a raw disk is mostly empty */
        const off_t end = lseek(upload->fd, (off_t)len, SEEK_CUR);
        return end >= 0 && ftruncate(upload->fd, end) == 0 ? STATUS_OK
                                                           : error_errno(err, errno, "Failed to write the backup");
    }
    if (host__check_space(upload->fd, &upload->unchecked, len, "the backup", err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t done = 0; done < len;) {
        ssize_t n = write(upload->fd, bytes + done, len - done);
        if (n < 0 && errno == ENOSPC) {
            return error_because(err, CAUSE_NO_SPACE, STATUS_RESOURCE_EXHAUSTED, "No space left for the backup");
        }
        if (n < 0 && errno != EINTR) {
            return error_errno(err, errno, "Failed to write the backup");
        }
        done += n > 0 ? (size_t)n : 0;
    }
    return STATUS_OK;
}

int host_backup_check_space(const struct host_backup_upload *upload, struct error *err)
{
    int64_t unchecked = 0;
    return host__check_space(upload->fd, &unchecked, 0, "the backup", err);
}

void host_backup_end(struct host *host, struct host_backup_upload *upload, bool keep)
{
    if (upload->fd >= 0) {
        close(upload->fd);
    }
    upload->fd = -1;
    if (!keep) {
        host_backup_remove(host, upload->id);
    }
}

static void cache_index(const char *path, const json_t *index)
{
    struct error err = ERROR_INIT;
    char *text = json_dumps(index, JSON_COMPACT);
    if (text != NULL && file_write_atomic(path, text, strlen(text), 0600, &err) != STATUS_OK) {
        log_warn("backup.index", "error=\"%s\"", err.text); /* it will be read from the backup again */
    }
    free(text);
}

int host_backup_index(struct host *host, const char *id, json_t **index, struct error *err)
{
    json_t *answer = NULL;
    char *path = host_backup_path(host, id, err);
    *index = NULL;
    if (path == NULL) {
        return (int)err->code;
    }
    char *kept = index_path(host, id);
    int status = STATUS_OK;
    *index = restic_upload_index(id);
    if (*index == NULL) {
        *index = json_load_file(kept, 0, NULL);
    }
    if (*index == NULL) {
        status =
            host__helper(host, "backup-index", json_pack("{s:s}", "file", path), HELPER_TRANSFER_MS_MAX, &answer, err);
        *index = json_incref(json_object_get(answer, "index"));
        json_decref(answer);
        cache_index(kept, *index);
    }
    free(kept);
    free(path);
    return status;
}

int host_backup_head_index(struct host *host, const char *id, json_t **index, struct error *err)
{
    json_t *answer = NULL;
    char *path = host_backup_path(host, id, err);
    *index = NULL;
    if (path == NULL) {
        return (int)err->code;
    }
    const int status = host__helper(host, "backup-index", json_pack("{s:s, s:b}", "file", path, "head", true),
                                    HELPER_TRANSFER_MS_MAX, &answer, err);
    *index = json_incref(json_object_get(answer, "index"));
    json_decref(answer);
    free(path);
    return status;
}
