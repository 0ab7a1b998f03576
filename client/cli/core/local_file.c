/* See local_file.h. */
#include "local_file.h"

#include "file_transfer.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "signals.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

enum { PRIVATE = S_IRUSR | S_IWUSR, COPY_BYTES = 1 << 20 };

static void open_draft(struct local_file *file, const char *beside, mode_t mode)
{
    char suffix[17];
    const char *slash = strrchr(beside, '/');
    random_hex(suffix, 8);
    file->draft = xasprintf("%.*s.covey-%s", slash != NULL ? (int)(slash + 1 - beside) : 0, beside, suffix);
    file->fd = openat(file->folder, file->draft, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, mode);
}

static void free_names(struct local_file *file)
{
    free(file->draft);
    free(file->former);
    file->draft = file->former = NULL;
}

static void open_chosen(struct local_file *file, mode_t mode)
{
    struct stat info;
    if (stat(file->name, &info) == 0 && S_ISREG(info.st_mode) && info.st_size > 0 && access(file->name, W_OK) == 0) {
        file->former = realpath(file->name, NULL);
    }
    if (file->former != NULL) {
        open_draft(file, file->former, PRIVATE);
        if (file->fd >= 0 || (errno != EACCES && errno != EPERM && errno != EROFS)) {
            return;
        }
        free_names(file);
    }
    file->fd = open(file->name, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, mode);
}

static int refuse_existing(const char *path, struct error *err)
{
    error_set(err, STATUS_ALREADY_EXISTS, "%s already exists", path);
    return error_hint(err, "give another name, or move that file away");
}

int local_file_check_absent(const char *path, struct error *err)
{
    struct stat info;
    return lstat(path, &info) == 0 ? refuse_existing(path, err) : STATUS_OK;
}

int local_file_open(struct local_file *file, struct error *err)
{
    const mode_t mode = file->sets_mode ? PRIVATE : file->mode;
    covey_assert(!file->is_chosen || !file->keeps_existing);
    file->draft = file->former = NULL;
    if (file->is_chosen) {
        open_chosen(file, mode);
    } else {
        open_draft(file, file->name, mode);
    }
    if (file->fd < 0) {
        const int status = error_errno(err, errno, "cannot write %s", file->name);
        free_names(file);
        return status;
    }
    signals_partial_begin(file->slot, file->folder, file->draft != NULL ? file->draft : file->name);
    return STATUS_OK;
}

/* Only a file's owner may change its mode, and some file systems have no modes. */
static int set_mode(const struct local_file *file, int fd, struct error *err)
{
    struct stat info;
    if (!file->sets_mode || fstat(fd, &info) < 0 || !S_ISREG(info.st_mode) || fchmod(fd, file->mode) == 0 ||
        errno == EPERM || errno == EOPNOTSUPP) {
        return STATUS_OK;
    }
    return error_errno(err, errno, "cannot set the mode of %s", file->name);
}

/* Fails unless the draft can be made equal to the former file. ACLs are extended attributes. */
static bool replace_by_rename(const struct local_file *file)
{
    struct stat former;
    return stat(file->former, &former) == 0 && former.st_nlink == 1 && listxattr(file->former, NULL, 0) <= 0 &&
           flistxattr(file->fd, NULL, 0) <= 0 && fchown(file->fd, former.st_uid, former.st_gid) == 0 &&
           fchmod(file->fd, file->sets_mode ? file->mode : former.st_mode & ACCESSPERMS) == 0 &&
           rename(file->draft, file->former) == 0;
}

static int replace_by_copy(const struct local_file *file, struct error *err)
{
    AUTO(close_descriptor) const int fd = open(file->former, O_WRONLY | O_TRUNC | O_CLOEXEC);
    if (fd < 0) {
        return error_errno(err, errno, "cannot write %s", file->name);
    }
    AUTO(free_memory) char *block = xmalloc(COPY_BYTES);
    off_t offset = 0;
    for (ssize_t count; (count = pread(file->fd, block, COPY_BYTES, offset)) != 0; offset += count) {
        if (count < 0) {
            return error_errno(err, errno, "cannot read %s", file->draft);
        }
        if (cli_write_all(fd, block, (size_t)count, file->name, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return fsync(fd) < 0 ? error_errno(err, errno, "cannot write %s", file->name) : set_mode(file, fd, err);
}

/* From the start of a copy until its end, the draft is the only whole file, and therefore stays after a failure. */
static int replace_former(const struct local_file *file, struct error *err)
{
    if (fsync(file->fd) < 0) {
        return error_errno(err, errno, "cannot write %s", file->name);
    }
    signals_partial_end(file->slot, true);
    if (replace_by_rename(file)) {
        return STATUS_OK;
    }
    if (replace_by_copy(file, err) != STATUS_OK) {
        return error_prefix(err, "The complete download is in %s", file->draft);
    }
    unlink(file->draft);
    return STATUS_OK;
}

static bool equals_draft(const struct local_file *file)
{
    AUTO(close_descriptor) const int fd = openat(file->folder, file->name, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    AUTO(close_descriptor) const int draft = openat(file->folder, file->draft, O_RDONLY | O_CLOEXEC);
    AUTO(free_memory) char *blocks = xmalloc((size_t)2 * COPY_BYTES);
    for (off_t offset = 0;;) {
        const ssize_t count = pread(fd, blocks, COPY_BYTES, offset);
        if (count < 0 || pread(draft, blocks + COPY_BYTES, COPY_BYTES, offset) != count ||
            memcmp(blocks, blocks + COPY_BYTES, (size_t)count) != 0) {
            return false;
        }
        if (count == 0) {
            return true;
        }
        offset += count;
    }
}

/* NFS lacks the atomic form. */
static int rename_to_free_name(const struct local_file *file)
{
    const int result = renameat2(file->folder, file->draft, file->folder, file->name, RENAME_NOREPLACE);
    struct stat info;
    if (result == 0 || (errno != EINVAL && errno != ENOSYS)) {
        return result;
    }
    if (fstatat(file->folder, file->name, &info, AT_SYMLINK_NOFOLLOW) == 0) {
        errno = EEXIST;
        return -1;
    }
    return renameat(file->folder, file->draft, file->folder, file->name);
}

static int name_draft(const struct local_file *file, struct error *err)
{
    if (!file->keeps_existing) {
        return renameat(file->folder, file->draft, file->folder, file->name) == 0
                   ? STATUS_OK
                   : error_errno(err, errno, "cannot replace %s", file->name);
    }
    if (rename_to_free_name(file) == 0) {
        return STATUS_OK;
    }
    if (errno != EEXIST) {
        return error_errno(err, errno, "cannot write %s", file->name);
    }
    if (!equals_draft(file)) {
        return refuse_existing(file->name, err);
    }
    unlinkat(file->folder, file->draft, 0);
    return STATUS_OK;
}

int local_file_close(struct local_file *file, int status, struct error *err)
{
    if (status == STATUS_OK) {
        status = file->former != NULL ? replace_former(file, err) : set_mode(file, file->fd, err);
    }
    if (close(file->fd) < 0 && status == STATUS_OK) {
        status = error_errno(err, errno, "cannot write %s", file->name);
    }
    if (status == STATUS_OK && !file->is_chosen) {
        status = name_draft(file, err);
    }
    signals_partial_end(file->slot, status == STATUS_OK);
    free_names(file);
    return status;
}
