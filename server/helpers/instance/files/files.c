/* The commands `read`, `write` (file_write.c) and `remove` act on one file of a running or stopped container. They run
 * as the container's root, inside the container's root directory (../../common/confine.c). So no link leads out of the
 * container, and owners appear as the container sees them. A change is on disk before its command succeeds.
 *
 * The data passes through the pipe `stream`. A file's type is checked before it is opened, through the
 * same descriptor, so the container's devices, sockets and pipes are never opened for reading. */
#include "closed_disks.h"
#include "file_work.h"
#include "server/helpers/common/splice.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/close_range.h>
#include <linux/openat2.h>
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    NAMES_BYTES_MAX = 8 << 20,    /* for the entries of one directory */
    SMALL_BYTES_MAX = 64 << 10,   /* such a file is read before its size is sent */
    UNSIZED_BYTES_MAX = 64 << 20, /* for a kernel file, which reports the size 0 */
};

/* ---- inside the container ---- */

static int enter_container(struct file_work *work, struct error *err)
{
    work->own_fds = open(".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (work->own_fds < 0) {
        return error_errno(err, errno, "Failed to open /proc/self/fd");
    }
    if (fchdir(work->root.folder) < 0) {
        return error_errno(err, errno, "Failed to enter the root directory of the instance");
    }
    return helper__enter_root(&work->root, err);
}

/* The process of a privileged container has given up the capability to change its root, and an SFTP session keeps state
 * until it exits. The new root is a directory that the command had open anyway, so the process gains no access. */
bool file__leave(const struct file_work *work)
{
    return work->root.uid >= 0 && !str_eq(helper__text(work->in, "command"), "sftp") && fchdir(work->own_fds) == 0 &&
           chroot(".") == 0 && close_range(STDERR_FILENO + 1, ~0U, 0) == 0;
}

static int find_for(const char *path, int flags, unsigned use)
{
    if (!closed_disks_allow(path, use | ((flags & O_NOFOLLOW) != 0 ? 0 : PATH_FOLLOWS))) {
        return -1;
    }
    return helper__open_within(AT_FDCWD, path, O_PATH | flags, 0, RESOLVE_IN_ROOT | RESOLVE_NO_MAGICLINKS);
}

int file__find(const char *path, int flags)
{
    return find_for(path, flags, 0);
}

int file__find_attributes(const char *path, int flags)
{
    return find_for(path, flags, PATH_ONLY_INSPECTS);
}

bool file__may_unlink(int parent, const char *name)
{
    struct statx info;
    if (statx(parent, name, AT_SYMLINK_NOFOLLOW, 0, &info) == 0 && (info.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0) {
        errno = EBUSY;
        return false;
    }
    return true;
}

int file__open_found(const struct file_work *work, int item, int flags)
{
    char name[16];
    snprintf(name, sizeof(name), "%d", item);
    return openat(work->own_fds, name, flags | O_NOCTTY | O_CLOEXEC);
}

int file__path_error(struct error *err, int reason, const char *action, const char *path)
{
    error_errno(err, reason, "Failed to %s \"%.200s\"", action, path);
    if (reason == ENOTDIR || reason == EISDIR || reason == ENOTEMPTY || reason == ELOOP || reason == EBUSY ||
        reason == ETXTBSY) {
        err->code = STATUS_FAILED_PRECONDITION;
    }
    return (int)err->code;
}

int file__find_parent(char *copy, const char **name, struct error *err)
{
    size_t len = strlen(copy);
    while (len > 1 && copy[len - 1] == '/') {
        copy[--len] = '\0';
    }
    *name = copy;
    if (!closed_disks_allow(copy, 0)) {
        file__path_error(err, errno, "open", copy);
        return -1;
    }
    char *slash = strrchr(copy, '/');
    *name = slash ? slash + 1 : copy;
    if (!**name) {
        error_set(err, STATUS_INVALID_ARGUMENT, "\"/\" cannot be created or removed");
        return -1;
    }
    if (slash) {
        *slash = '\0';
    }
    int parent = file__find(slash && *copy ? copy : "/", O_DIRECTORY);
    if (parent < 0) {
        file__path_error(err, errno, "open the directory", slash ? copy : "/");
    }
    return parent;
}

/* Writes a large file back in steps, so that progress can be reported. The disk always has the next step queued. */
static int write_back(int file, struct error *err)
{
    struct stat st;
    if (fstat(file, &st) < 0 || !S_ISREG(st.st_mode)) {
        return STATUS_OK; /* fsync decides */
    }
    for (off_t at = 0; st.st_size - at > FILE_STEP_BYTES; at += FILE_STEP_BYTES) {
        /* Waiting consumes a write error, so fsync would not report it again. */
        if (sync_file_range(file, at, (off_t)2 * FILE_STEP_BYTES, SYNC_FILE_RANGE_WRITE) < 0 ||
            sync_file_range(file, at, FILE_STEP_BYTES, SYNC_FILE_RANGE_WAIT_BEFORE) < 0) {
            const bool unsupported = errno == EINVAL || errno == ENOSYS || errno == ESPIPE;
            return unsupported ? STATUS_OK : error_errno(err, errno, "Failed to write the file to disk");
        }
        file__report_progress();
    }
    return STATUS_OK;
}

int file__flush(int file, struct error *err)
{
    if (write_back(file, err) != STATUS_OK) {
        return (int)err->code;
    }
    return fsync(file) == 0 || errno == EINVAL ? STATUS_OK
                                               : error_errno(err, errno, "Failed to write the file to disk");
}

/* syncfs needs an open file, so this creates one without a name. If it cannot, only a flush of everything is left. */
static int flush_file_system(int directory, struct error *err)
{
    const int file = openat(directory, ".", O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
    if (file < 0) {
        sync();
        return STATUS_OK;
    }
    const int status = syncfs(file) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to write the directory to disk");
    close(file);
    return status;
}

int file__flush_directory(int directory, struct error *err)
{
    const int readable = openat(directory, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (readable < 0 && errno == EACCES) { /* its owner is not mapped, and lets others only write to it */
        return flush_file_system(directory, err);
    }
    if (readable < 0) {
        return error_errno(err, errno, "Failed to write the directory to disk");
    }
    const int status = file__flush(readable, err);
    close(readable);
    return status;
}

/* ---- reading ---- */

/* Sends the header that precedes the data: one line of JSON. */
static int send_header(const struct file_work *work, const char *type, const struct stat *st, int64_t size,
                       struct error *err)
{
    json_t *head = json_pack("{s:s, s:I, s:I, s:I, s:I, s:I, s:I}", "type", type, "size", (json_int_t)size, "uid",
                             (json_int_t)st->st_uid, "gid", (json_int_t)st->st_gid, "mode",
                             (json_int_t)(st->st_mode & FILE_PERMISSIONS), "modified_s", (json_int_t)st->st_mtim.tv_sec,
                             "modified_ns", (json_int_t)st->st_mtim.tv_nsec);
    bool told = json_dumpfd(head, work->stream, JSON_COMPACT) == 0 && write(work->stream, "\n", 1) == 1;
    json_decref(head);
    return told ? STATUS_OK : error_set(err, STATUS_UNAVAILABLE, "The transfer was interrupted");
}

static int send_text(const struct file_work *work, const char *type, const struct stat *st, const struct buf *text,
                     struct error *err)
{
    int status = send_header(work, type, st, (int64_t)text->len, err);
    for (size_t done = 0; status == STATUS_OK && done < text->len;) {
        ssize_t n = write(work->stream, text->data + done, text->len - done);
        if (n < 0 && errno != EINTR) {
            status = error_errno(err, errno, "The transfer was interrupted");
        }
        done += n > 0 ? (size_t)n : 0;
    }
    return status;
}

static int read_folder(const struct file_work *work, int item, const struct stat *st, struct error *err)
{
    int folder = file__open_found(work, item, O_RDONLY | O_DIRECTORY);
    DIR *dir = folder < 0 ? NULL : fdopendir(folder);
    struct buf names = {0};
    int status = STATUS_OK;
    if (!dir) {
        return error_errno(err, errno, "Failed to read the directory");
    }
    for (const struct dirent *entry; status == STATUS_OK && (entry = readdir(dir));) {
        if (!str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..")) {
            buf_add(&names, entry->d_name, strlen(entry->d_name) + 1);
        }
        if (names.len > NAMES_BYTES_MAX) {
            status = error_set(err, STATUS_RESOURCE_EXHAUSTED,
                               "The names in the directory are longer in total than %d bytes", NAMES_BYTES_MAX);
        }
    }
    if (status == STATUS_OK) {
        status = send_text(work, "directory", st, &names, err);
    }
    buf_free(&names);
    closedir(dir);
    return status;
}

void file__add_parts(struct buf *out, const char *path)
{
    for (size_t len; *path; path += len) {
        path += strspn(path, "/");
        len = strcspn(path, "/");
        if (len == 2 && memcmp(path, "..", 2) == 0) {
            char *slash = out->len > 0 ? strrchr(out->data, '/') : NULL;
            if (slash != NULL) {
                *slash = '\0';
                out->len = (size_t)(slash - out->data);
            }
        } else if (len > 0 && !(len == 1 && *path == '.')) {
            buf_add(out, "/", 1);
            buf_add(out, path, len);
        }
    }
}

/* Sends the link's target as an absolute path, because clients create the same link elsewhere. */
static int read_link(const struct file_work *work, int item, const struct stat *st, struct error *err)
{
    char target[PATH_MAX];
    ssize_t n = readlinkat(item, "", target, sizeof(target) - 1);
    if (n < 0) {
        return error_errno(err, errno, "Failed to read the link");
    }
    target[n] = '\0';
    struct buf whole = {0};
    if (*target != '/') {
        char *folder = xstrdup(work->path), *slash = strrchr(folder, '/');
        *(slash ? slash : folder) = '\0';
        file__add_parts(&whole, folder);
        free(folder);
    }
    file__add_parts(&whole, target);
    if (whole.len == 0) {
        buf_add(&whole, "/", 1);
    }
    int status = send_text(work, "symlink", st, &whole, err);
    buf_free(&whole);
    return status;
}

/* Kernel files report 0 or a page as their size, so they must be read first. */
static int read_small(const struct file_work *work, int file, const struct stat *st, struct error *err)
{
    struct buf text = {0};
    size_t max = st->st_size > 0 ? (size_t)st->st_size : UNSIZED_BYTES_MAX;
    int status = STATUS_OK;
    while (text.len < max) {
        char data[65536];
        size_t left = max - text.len;
        ssize_t n = read(file, data, left < sizeof(data) ? left : sizeof(data));
        if (n < 0 && errno != EINTR) {
            status = error_errno(err, errno, "Failed to read the file");
        }
        if (n == 0 || status != STATUS_OK) {
            break;
        }
        buf_add(&text, data, n > 0 ? (size_t)n : 0);
    }
    if (status == STATUS_OK && text.len == UNSIZED_BYTES_MAX) {
        status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "The file reports no size and is larger than %d bytes",
                           UNSIZED_BYTES_MAX - 1);
    }
    if (status == STATUS_OK) {
        status = send_text(work, "file", st, &text, err);
    }
    buf_free(&text);
    return status;
}

static int read_regular(const struct file_work *work, int item, const struct stat *st, struct error *err)
{
    int file = file__open_found(work, item, O_RDONLY);
    if (file < 0) {
        return error_errno(err, errno, "Failed to open the file");
    }
    int status = st->st_size <= SMALL_BYTES_MAX ? read_small(work, file, st, err)
                                                : send_header(work, "file", st, st->st_size, err);
    if (status == STATUS_OK && st->st_size > SMALL_BYTES_MAX) {
        status = helper__splice(file, work->stream, st->st_size, err);
    }
    close(file);
    return status;
}

static int read_item(struct file_work *work, struct error *err)
{
    struct stat st;
    int item = file__find(work->path, O_NOFOLLOW);
    if (item < 0 && errno == CLOSED_DISK_ERRNO && json_is_true(json_object_get(work->in, "attributes_only"))) {
        /* A file browser shows the mount point as a directory, and gets the refusal when the user enters it. */
        item = file__find_attributes(work->path, O_NOFOLLOW | O_DIRECTORY);
        if (item >= 0 && fstat(item, &st) == 0) {
            return send_header(work, "directory", &st, 0, err);
        }
    }
    if (item < 0 || fstat(item, &st) < 0) {
        return file__path_error(err, errno, "open", work->path);
    }
    switch (st.st_mode & S_IFMT) {
    case S_IFREG:
        return read_regular(work, item, &st, err);
    case S_IFDIR:
        return read_folder(work, item, &st, err);
    case S_IFLNK:
        return read_link(work, item, &st, err);
    default:
        return error_set(err, STATUS_FAILED_PRECONDITION, "\"%.200s\" is not a regular file, directory or link",
                         work->path);
    }
}

/* ---- removing ---- */

static int remove_item(struct file_work *work, struct error *err)
{
    char *copy = xstrdup(work->path);
    const char *name;
    int parent = file__find_parent(copy, &name, err), status = parent < 0 ? (int)err->code : STATUS_OK;
    if (status == STATUS_OK &&
        (!file__may_unlink(parent, name) ||
         (unlinkat(parent, name, 0) < 0 && (errno != EISDIR || unlinkat(parent, name, AT_REMOVEDIR) < 0)))) {
        status = file__path_error(err, errno, "remove", work->path);
    } else if (status == STATUS_OK) {
        status = file__flush_directory(parent, err);
    }
    if (parent >= 0) {
        close(parent);
    }
    free(copy);
    return status;
}

/* ---- commands ---- */

/* First reports that it is listening, so that the daemon learns of earlier failures before it accepts the session. */
static int serve_sftp(struct file_work *work, struct error *err)
{
    static const char ready[] = "{\"type\":\"sftp\"}\n";
    if (write(work->stream, ready, sizeof(ready) - 1) != (ssize_t)sizeof(ready) - 1) {
        return error_errno(err, errno, "The transfer was interrupted");
    }
    return file__serve(work, err);
}

int file__run(struct file_work *work, struct error *err)
{
    static const struct {
        const char *name;
        int (*run)(struct file_work *work, struct error *err);
    } commands[] = {{"read", read_item},
                    {"write", file__write},
                    {"replace", file__write},
                    {"remove", remove_item},
                    {"sftp", serve_sftp}};
    if (enter_container(work, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < countof(commands); i++) {
        if (str_eq(helper__text(work->in, "command"), commands[i].name)) {
            closed_disks_set(json_object_get(work->in, "closed"));
            const int status = commands[i].run(work, err);
            const char *refusal = commands[i].run != serve_sftp ? closed_disks_refusal() : NULL;
            return status != STATUS_OK && refusal != NULL ? error_set(err, STATUS_FAILED_PRECONDITION, "%s", refusal)
                                                          : status;
        }
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Unknown file command");
}
