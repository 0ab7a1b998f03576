/* `write`: writes one file, link or directory of a container.
 *
 * A file is replaced atomically. Its data goes to a draft in the same directory, which then takes its place with the
 * existing owner, permissions and extended attributes. Two kinds of file keep their inode:
 * - Files with several hard links, and mount points, are filled from the draft by one writer at a time.
 * - Devices, pipes and kernel files (/proc/sys) receive the data as it arrives.
 *
 * The write mode "replace" keeps nothing of the existing entry, and does not follow it if it is a link. */
#include "file_work.h"
#include "proto/core/cleanup.h"
#include "serve.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/socket.h>
#include <sys/sysmacros.h>
#include <sys/xattr.h>
#include <unistd.h>

enum {
    LINKS_MAX = 40, /* the kernel's limit */
    ATTRIBUTE_NAMES_MAX = 65536,
    ATTRIBUTE_BYTES_MAX = 65536,
    NOBODY = 65534, /* how an ID that the container does not map appears */
    MEMORY_DEVICES = 1,
    NOTICE_MS = 1000,
    WRITEBACK_BYTES = 16 << 20, /* writing to disk starts after this much data, so that the last flush is short */
};

struct file_location {
    int parent;
    char name[NAME_MAX + 1];
};

enum kind { ABSENT, REPLACED, FILLED, PASSED_ON };

struct target {
    enum kind kind;
    int item; /* O_PATH; -1 if the file does not exist */
    struct stat st;
};

struct draft {
    int fd;
    char name[40]; /* "" until it has a name */
};

/* ---- copying data ---- */

/* The gateway may write to the stream directly. The daemon then neither sees the data nor can end the stream. */
static int await_data(const struct file_work *work, struct error *err)
{
    if (!json_is_true(json_object_get(work->in, "reports_stalls"))) {
        return STATUS_OK;
    }
    for (const int64_t since_ms = time_mono_ms();;) {
        struct pollfd fds[] = {{work->stream, POLLIN, 0}, {work->aside, 0, 0}};
        if (poll(fds, 2, NOTICE_MS) < 0 && errno != EINTR) {
            return error_errno(err, errno, "Failed to wait for the data");
        }
        if (fds[0].revents != 0) {
            return STATUS_OK;
        }
        if (fds[1].revents != 0) {
            return error_set(err, STATUS_CANCELLED, "The transfer was interrupted");
        }
        if (time_mono_ms() - since_ms >= FILE_STALL_MS) { /* if this one is lost, another follows */
            (void)send(work->aside, &(char){FILE_STALL_NOTICE}, 1, MSG_NOSIGNAL | MSG_DONTWAIT);
        }
    }
}

/* Copies from the stream or a file until the end of the input. */
static int copy_data(const struct file_work *work, int from, int to, struct error *err)
{
    for (int64_t unwritten = 0;;) {
        if (from == work->stream && await_data(work, err) != STATUS_OK) {
            return (int)err->code;
        }
        ssize_t n = splice(from, NULL, to, NULL, FILE_PIECE_BYTES, SPLICE_F_MOVE | SPLICE_F_MORE);
        if (n < 0 && errno == EINVAL) { /* splice is not supported, or the target is in append mode */
            char data[65536];
            n = read(from, data, sizeof(data));
            for (ssize_t done = 0; n > 0 && done < n;) {
                ssize_t written = write(to, data + done, (size_t)(n - done));
                if (written < 0 && errno != EINTR) {
                    return error_errno(err, errno, "Failed to write the file");
                }
                done += written > 0 ? written : 0;
            }
        }
        if (n < 0 && errno != EINTR) {
            return error_errno(err, errno, "Failed to write the file");
        }
        if (n == 0) {
            return STATUS_OK;
        }
        file__report_progress();
        unwritten += n > 0 ? n : 0;
        if (unwritten >= WRITEBACK_BYTES) {
            (void)sync_file_range(to, 0, 0, SYNC_FILE_RANGE_WRITE); /* the flush reports errors */
            unwritten = 0;
        }
    }
}

/* Checks that the sender has confirmed the end of the data. A daemon that dies sends no confirmation. */
static int check_complete(const struct file_work *work, struct error *err)
{
    char word;
    ssize_t n;
    do {
        n = read(work->aside, &word, 1);
    } while (n < 0 && errno == EINTR);
    return n == 1 ? STATUS_OK : error_set(err, STATUS_CANCELLED, "The transfer was interrupted");
}

/* ---- the target ---- */

/* Follows links in the path's last component, so that they are kept. The final target need not exist. */
static int resolve_location(const char *path, struct file_location *out, struct error *err)
{
    char *at = xstrdup(path);
    for (int links = 0; links <= LINKS_MAX; links++) {
        char target[PATH_MAX];
        const char *name;
        char *folder = xstrdup(at);
        int parent = file__find_parent(folder, &name, err);
        ssize_t n = parent < 0 ? -1 : readlinkat(parent, name, target, sizeof(target) - 1);
        if (n < 0) { /* it is not a link, or does not exist */
            out->parent = parent;
            bool fits = parent >= 0 && (size_t)snprintf(out->name, sizeof(out->name), "%s", name) < sizeof(out->name);
            free(folder);
            free(at);
            if (parent >= 0 && !fits) {
                close(parent);
                return file__path_error(err, ENAMETOOLONG, "open", path);
            }
            return parent < 0 ? (int)err->code : STATUS_OK;
        }
        close(parent);
        target[n] = '\0';
        free(at);
        at = *target == '/' ? xstrdup(target) : xasprintf("%s/%s", name == folder ? "" : folder, target);
        free(folder);
    }
    free(at);
    return file__path_error(err, ELOOP, "open", path);
}

bool file__harmless_device(const struct file_work *work, const struct stat *st)
{
    static const unsigned minors[] = {3, 5, 7, 8, 9}; /* null, zero, full, random, urandom */
    for (size_t i = 0; i < countof(minors); i++) {
        if (S_ISCHR(st->st_mode) && major(st->st_rdev) == MEMORY_DEVICES && minor(st->st_rdev) == minors[i]) {
            return true;
        }
    }
    return work->owns_disks && S_ISBLK(st->st_mode);
}

static bool is_mount(int item)
{
    struct statx info;
    return statx(item, "", AT_EMPTY_PATH, 0, &info) == 0 && (info.stx_attributes & STATX_ATTR_MOUNT_ROOT);
}

static int refuse_kind(const struct file_work *work, mode_t mode, struct error *err)
{
    return S_ISDIR(mode)
               ? error_set(err, STATUS_FAILED_PRECONDITION,
                           "\"%.200s\" is a directory; add a trailing \"/\" to put a file into it", work->path)
               : error_set(err, STATUS_FAILED_PRECONDITION, "\"%.200s\" exists and is not a regular file", work->path);
}

/* Inspects the target, and refuses what cannot be written before any data is sent. */
static int inspect_target(const struct file_work *work, const struct file_location *place, struct target *out,
                          struct error *err)
{
    *out = (struct target){.item = openat(place->parent, place->name, O_PATH | O_NOFOLLOW | O_CLOEXEC)};
    if (out->item < 0 && errno == ENOENT) {
        size_t len = strlen(work->path);
        return len > 0 && work->path[len - 1] == '/' ? file__path_error(err, EISDIR, "create", work->path) : STATUS_OK;
    }
    if (out->item < 0 || fstat(out->item, &out->st) < 0) {
        return file__path_error(err, errno, "open", work->path);
    }
    if (S_ISFIFO(out->st.st_mode) || file__harmless_device(work, &out->st)) {
        out->kind = PASSED_ON;
        return STATUS_OK;
    }
    if (!S_ISREG(out->st.st_mode)) {
        return refuse_kind(work, out->st.st_mode, err);
    }
    int writable = file__open_found(work, out->item, O_WRONLY);
    if (writable < 0 && errno != ETXTBSY) { /* a running program can be replaced, though not written */
        return file__path_error(err, errno, "open", work->path);
    }
    if (writable >= 0) {
        close(writable);
    }
    /* The owner may be unmapped here, in which case it could not be given to another file. */
    bool foreign = work->root.uid >= 0 && (out->st.st_uid == NOBODY || out->st.st_gid == NOBODY);
    out->kind = out->st.st_nlink > 1 || foreign || is_mount(out->item) ? FILLED : REPLACED;
    return STATUS_OK;
}

static void close_target(struct target *target)
{
    if (target->item >= 0) {
        close(target->item);
    }
    target->item = -1;
}

/* ---- the draft ---- */

static void random_draft_name(char *out, size_t size)
{
    char random[17];
    random_hex(random, 8);
    snprintf(out, size, ".covey-%s.part", random);
}

/* The draft has no name if the file system supports that, so that a crash leaves nothing. Sets errno on failure. */
static int open_draft(int parent, struct draft *out)
{
    *out->name = '\0';
    out->fd = openat(parent, ".", O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
    if (out->fd < 0 && (errno == EOPNOTSUPP || errno == EISDIR || errno == EINVAL || errno == ENOENT)) {
        random_draft_name(out->name, sizeof(out->name));
        out->fd = openat(parent, out->name, O_RDWR | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    }
    return out->fd;
}

static void close_draft(int parent, struct draft *draft)
{
    if (*draft->name) {
        unlinkat(parent, draft->name, 0); /* fails if the draft has replaced the target */
    }
    close(draft->fd);
}

/* Whether the error means that nothing can be created in the directory, as with kernel files or single mounted files.
 */
static bool cannot_create_in_directory(int reason)
{
    return reason == EACCES || reason == EPERM || reason == ENOENT || reason == EROFS || reason == EOPNOTSUPP;
}

/* ---- owners and attributes ---- */

/* Returns 0 or an errno value. nfs-ganesha reports success if it maps all users to one, but keeps that owner. */
static int change_owner(int folder, const char *name, int64_t uid, int64_t gid)
{
    const int flags = AT_SYMLINK_NOFOLLOW | (*name ? 0 : AT_EMPTY_PATH);
    struct stat now;
    if (fchownat(folder, name, (uid_t)uid, (gid_t)gid, flags) < 0) {
        return errno;
    }
    if ((uid <= 0 && gid <= 0) || !helper__is_nfs(folder)) {
        return 0;
    }
    if (fstatat(folder, name, &now, flags) < 0) {
        return errno;
    }
    return (uid > 0 && now.st_uid != uid) || (gid > 0 && now.st_gid != gid) ? EPERM : 0;
}

/* An NFS server that maps root to another user has chosen the owner of root's file itself. */
static int judge_refused_owner(int folder, int64_t uid, int64_t gid, int reason, struct error *err)
{
    if ((reason != EPERM && reason != EINVAL) || !helper__is_nfs(folder)) {
        return error_errno(err, reason, "Failed to set the owner");
    }
    if (uid <= 0 && gid <= 0) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "The NFS server does not allow that owner for a new file: use the UID and GID 0, as with "
                     "--uid 0 --gid 0");
}

/* Sets the owner and permissions of a new entry. IDs that the container does not map are skipped. */
static int set_owner(const struct file_work *work, int folder, const char *name, mode_t otherwise, struct error *err)
{
    int64_t uid = helper__number(work->in, "uid", -1), gid = helper__number(work->in, "gid", -1);
    int64_t mode = helper__number(work->in, "mode", -1);
    bool mapped = work->root.uid >= 0;
    if (uid < 0 || (mapped && id_ranges_outside(&work->root.ids, false, uid) < 0)) {
        uid = -1;
    }
    if (gid < 0 || (mapped && id_ranges_outside(&work->root.ids, true, gid) < 0)) {
        gid = -1;
    }
    const int reason = change_owner(folder, name, uid, gid);
    if (reason != 0 && judge_refused_owner(folder, uid, gid, reason, err) != STATUS_OK) {
        return (int)err->code;
    }
    mode_t wanted = mode < 0 ? otherwise : (mode_t)mode & ALLPERMS;
    if (otherwise && (*name ? fchmodat(folder, name, wanted, 0) : fchmod(folder, wanted)) < 0) {
        return error_errno(err, errno, "Failed to set the permissions");
    }
    return STATUS_OK;
}

static bool copy_attributes(int from, int to)
{
    char *names = xmalloc(ATTRIBUTE_NAMES_MAX), *value = xmalloc(ATTRIBUTE_BYTES_MAX);
    ssize_t len = flistxattr(from, names, ATTRIBUTE_NAMES_MAX);
    bool all = len >= 0 || errno == EOPNOTSUPP;
    for (const char *name = names; all && len > 0 && name < names + len; name += strlen(name) + 1) {
        ssize_t size = fgetxattr(from, name, value, ATTRIBUTE_BYTES_MAX);
        all = size >= 0 && fsetxattr(to, name, value, (size_t)size, 0) == 0;
    }
    free(names);
    free(value);
    return all;
}

/* Gives the draft the owner, mode and attributes of the file that it replaces, and returns whether that worked. The
 * owner comes first, because changing it clears the others. */
static bool match_target(const struct file_work *work, const struct target *target, int draft)
{
    int old = file__open_found(work, target->item, O_RDONLY);
    bool alike = old >= 0 && fchown(draft, target->st.st_uid, target->st.st_gid) == 0 && copy_attributes(old, draft) &&
                 fchmod(draft, target->st.st_mode & 07777) == 0;
    if (old >= 0) {
        close(old);
    }
    return alike;
}

/* ---- the last step ---- */

/* Gives a draft without a name its first one. Fails with EEXIST if the name is taken. */
static int link_draft(const struct file_work *work, const struct draft *draft, int parent, const char *name)
{
    char number[16];
    snprintf(number, sizeof(number), "%d", draft->fd);
    return linkat(work->own_fds, number, parent, name, AT_SYMLINK_FOLLOW);
}

/* Only the replacement of a file needs a temporary name, which a crash could leave behind. */
static int name_draft(const struct file_work *work, const struct file_location *place, struct draft *draft,
                      struct error *err)
{
    if (!*draft->name) {
        if (link_draft(work, draft, place->parent, place->name) == 0) {
            return STATUS_OK;
        }
        random_draft_name(draft->name, sizeof(draft->name));
        if (link_draft(work, draft, place->parent, draft->name) < 0) {
            int failed = errno;
            *draft->name = '\0';
            return file__path_error(err, failed, "create", work->path);
        }
    }
    if (renameat(place->parent, draft->name, place->parent, place->name) < 0) {
        return file__path_error(err, errno, "replace", work->path);
    }
    return STATUS_OK;
}

static int publish_draft(const struct file_work *work, const struct file_location *place, struct draft *draft,
                         struct error *err)
{
    /* The content is flushed before it gets the name, so that a power failure leaves the whole file or none of it. */
    if (file__flush(draft->fd, err) != STATUS_OK || name_draft(work, place, draft, err) != STATUS_OK) {
        return (int)err->code;
    }
    (void)send(work->aside, "v", 1, MSG_NOSIGNAL | MSG_DONTWAIT); /* only lets the sender proceed earlier */
    /* Without a journal, flushing the directory would not write the file's new link count. */
    if (file__flush(draft->fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file__flush_directory(place->parent, err);
}

/* Copies the draft's data into the file. Concurrent writers take turns, so their data is never mixed. */
static int fill_target(const struct file_work *work, const struct target *target, int draft, struct error *err)
{
    struct stat st = {0};
    int file = file__open_found(work, target->item, O_WRONLY), status = STATUS_OK;
    if (file < 0) {
        return file__path_error(err, errno, "open", work->path);
    }
    if (flock(file, LOCK_EX) < 0 || fstat(draft, &st) < 0 || lseek(draft, 0, SEEK_SET) < 0 ||
        (st.st_size > 0 && fallocate(file, FALLOC_FL_KEEP_SIZE, 0, st.st_size) < 0 &&
         (errno == ENOSPC || errno == EDQUOT))) { /* fail before the old content is lost */
        status = error_errno(err, errno, "Failed to write the file");
    }
    for (off_t left = st.st_size; status == STATUS_OK && left > 0;) {
        ssize_t n =
            copy_file_range(draft, NULL, file, NULL, left < FILE_STEP_BYTES ? (size_t)left : FILE_STEP_BYTES, 0);
        if (n <= 0) { /* these file systems do not support it: copy the rest */
            status = copy_data(work, draft, file, err);
            break;
        }
        left -= n;
        file__report_progress();
    }
    if (status == STATUS_OK && ftruncate(file, st.st_size) < 0) {
        status = error_errno(err, errno, "Failed to write the file");
    }
    if (status == STATUS_OK) {
        status = file__flush(file, err);
    }
    close(file);
    return status;
}

/* Inspects the target again, because it may have changed while the data arrived. */
static int commit_draft(const struct file_work *work, const struct file_location *place, struct draft *draft,
                        struct error *err)
{
    struct target target;
    int status = inspect_target(work, place, &target, err);
    if (status == STATUS_OK && target.kind == ABSENT) {
        if (set_owner(work, draft->fd, "", FILE_MODE, err) || publish_draft(work, place, draft, err)) {
            status = (int)err->code;
        }
    } else if (status == STATUS_OK && target.kind == REPLACED && match_target(work, &target, draft->fd)) {
        status = publish_draft(work, place, draft, err);
    } else if (status == STATUS_OK) {
        status = fill_target(work, &target, draft->fd, err);
    }
    close_target(&target);
    return status;
}

/* ---- files ---- */

/* Writes to a target that receives the data as it arrives. */
static int write_through(const struct file_work *work, const struct target *target, struct error *err)
{
    bool pipe = S_ISFIFO(target->st.st_mode);
    int file = file__open_found(work, target->item, O_WRONLY | (pipe ? O_NONBLOCK : O_TRUNC));
    if (file < 0 && pipe && errno == ENXIO) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "No reader on the pipe \"%.200s\"", work->path);
    }
    if (file < 0 || (pipe && fcntl(file, F_SETFL, 0) < 0)) {
        return file__path_error(err, errno, "open", work->path);
    }
    int status = copy_data(work, work->stream, file, err);
    if (status == STATUS_OK) {
        status = file__flush(file, err);
    }
    close(file);
    return status;
}

static int append_from(const struct file_work *work, int from, int file, struct error *err)
{
    return lseek(file, 0, SEEK_END) >= 0 ? copy_data(work, from, file, err)
                                         : error_errno(err, errno, "Failed to write the file");
}

static int append_through_draft(const struct file_work *work, int draft, int file, struct error *err)
{
    if (copy_data(work, work->stream, draft, err) != STATUS_OK || check_complete(work, err) != STATUS_OK) {
        return (int)err->code;
    }
    return lseek(draft, 0, SEEK_SET) == 0 ? append_from(work, draft, file, err)
                                          : error_errno(err, errno, "Failed to write the file");
}

/* Collects the data in a draft beside the file, so that an upload that breaks off appends nothing. Kernel files and
 * single mounted files can have no draft, and receive the data as it arrives. */
static int append_data(const struct file_work *work, int file, struct error *err)
{
    struct file_location place;
    struct draft draft;
    if (resolve_location(work->path, &place, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    if (open_draft(place.parent, &draft) >= 0) {
        status = append_through_draft(work, draft.fd, file, err);
        close_draft(place.parent, &draft);
    } else if (cannot_create_in_directory(errno)) {
        status = append_from(work, work->stream, file, err);
    } else {
        status = error_errno(err, errno, "Failed to write the file");
    }
    close(place.parent);
    return status;
}

static int append_to_file(const struct file_work *work, struct error *err)
{
    struct stat st;
    int item = file__find(work->path, 0), file = -1, status = STATUS_OK;
    if (item >= 0 && fstat(item, &st) == 0 && !S_ISREG(st.st_mode)) {
        status = refuse_kind(work, st.st_mode, err);
    } else if (item < 0 || (file = file__open_found(work, item, O_WRONLY)) < 0) {
        status = file__path_error(err, errno, "open", work->path);
    } else if (append_data(work, file, err) || file__flush(file, err)) {
        status = (int)err->code;
    }
    if (file >= 0) {
        close(file);
    }
    if (item >= 0) {
        close(item);
    }
    return status;
}

static int write_regular(const struct file_work *work, struct error *err)
{
    struct file_location place;
    struct target target;
    struct draft draft;
    if (resolve_location(work->path, &place, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = inspect_target(work, &place, &target, err);
    const bool drafted = status == STATUS_OK && target.kind != PASSED_ON && open_draft(place.parent, &draft) >= 0;
    if (drafted) {
        if (copy_data(work, work->stream, draft.fd, err) || check_complete(work, err) ||
            commit_draft(work, &place, &draft, err)) {
            status = (int)err->code;
        }
        close_draft(place.parent, &draft);
    } else if (status == STATUS_OK &&
               (target.kind == PASSED_ON || (target.kind != ABSENT && cannot_create_in_directory(errno)))) {
        status = write_through(work, &target, err);
    } else if (status == STATUS_OK) {
        status = file__path_error(err, errno, "create", work->path);
    }
    close_target(&target);
    close(place.parent);
    return status;
}

static int check_replaceable(const struct file_work *work, const struct file_location *place, struct error *err)
{
    struct statx info;
    if (statx(place->parent, place->name, AT_SYMLINK_NOFOLLOW, STATX_TYPE, &info) < 0) {
        return errno == ENOENT ? STATUS_OK : file__path_error(err, errno, "open", work->path);
    }
    if (S_ISDIR(info.stx_mode)) {
        return refuse_kind(work, info.stx_mode, err);
    }
    if ((info.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "\"%.200s\" is a mount point and cannot be replaced; write the file to another path",
                         work->path);
    }
    return STATUS_OK;
}

static int replace_entry(const struct file_work *work, const struct file_location *place, struct error *err)
{
    struct draft draft;
    if (check_replaceable(work, place, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (open_draft(place->parent, &draft) < 0) {
        return file__path_error(err, errno, "create", work->path);
    }
    const bool is_replaced = copy_data(work, work->stream, draft.fd, err) == STATUS_OK &&
                             check_complete(work, err) == STATUS_OK &&
                             set_owner(work, draft.fd, "", FILE_MODE, err) == STATUS_OK &&
                             publish_draft(work, place, &draft, err) == STATUS_OK;
    close_draft(place->parent, &draft);
    return is_replaced ? STATUS_OK : (int)err->code;
}

static int replace_file(const struct file_work *work, struct error *err)
{
    AUTO(free_memory) char *copy = xstrdup(work->path);
    const char *name = NULL;
    AUTO(close_descriptor) const int parent = file__find_parent(copy, &name, err);
    struct file_location place = {.parent = parent};
    if (parent < 0) {
        return (int)err->code;
    }
    if ((size_t)snprintf(place.name, sizeof place.name, "%s", name) >= sizeof place.name) {
        return file__path_error(err, ENAMETOOLONG, "open", work->path);
    }
    return replace_entry(work, &place, err);
}

/* ---- links and directories ---- */

static int write_link(const struct file_work *work, struct error *err)
{
    char target[PATH_MAX], known[PATH_MAX];
    size_t len = 0;
    for (ssize_t n = 1; n != 0 && len < sizeof(target);) {
        if (await_data(work, err) != STATUS_OK) {
            return (int)err->code;
        }
        n = read(work->stream, target + len, sizeof(target) - len);
        if (n < 0 && errno != EINTR) {
            return error_errno(err, errno, "The transfer was interrupted");
        }
        len += n > 0 ? (size_t)n : 0;
    }
    if (len == 0 || len == sizeof(target) || memchr(target, '\0', len)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The target of a link must be a path of 1 to %d bytes",
                         PATH_MAX - 1);
    }
    if (check_complete(work, err) != STATUS_OK) {
        return (int)err->code;
    }
    target[len] = '\0';
    char *copy = xstrdup(work->path);
    const char *name;
    int parent = file__find_parent(copy, &name, err), status = parent < 0 ? (int)err->code : STATUS_OK;
    if (status == STATUS_OK && symlinkat(target, parent, name) == 0) {
        if (set_owner(work, parent, name, 0, err) || file__flush_directory(parent, err)) {
            status = (int)err->code;
        }
    } else if (status == STATUS_OK) {
        int failed = errno;
        ssize_t n = failed == EEXIST ? readlinkat(parent, name, known, sizeof(known)) : -1;
        bool same = n == (ssize_t)len && memcmp(known, target, len) == 0;
        status = same ? STATUS_OK : file__path_error(err, failed, "create the link", work->path);
    }
    if (parent >= 0) {
        close(parent);
    }
    free(copy);
    return status;
}

static int create_directory(const struct file_work *work, int parent, const char *name, struct error *err)
{
    const int directory = mkdirat(parent, name, FILE_FOLDER_MODE) == 0
                              ? openat(parent, name, O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
                              : -1;
    if (directory < 0) {
        return file__path_error(err, errno, "create the directory", work->path);
    }
    const bool created = set_owner(work, parent, name, FILE_FOLDER_MODE, err) == STATUS_OK &&
                         file__flush_directory(directory, err) == STATUS_OK;
    close(directory);
    return created ? file__flush_directory(parent, err) : (int)err->code;
}

static int write_folder(const struct file_work *work, struct error *err)
{
    int there = file__find(work->path, O_DIRECTORY);
    if (there >= 0) {
        close(there);
        return STATUS_OK;
    }
    char *copy = xstrdup(work->path);
    const char *name;
    int parent = file__find_parent(copy, &name, err), status = parent < 0 ? (int)err->code : STATUS_OK;
    if (status == STATUS_OK) {
        status = create_directory(work, parent, name, err);
    }
    if (parent >= 0) {
        close(parent);
    }
    free(copy);
    return status;
}

int file__write(struct file_work *work, struct error *err)
{
    const char *type = helper__text(work->in, "type");
    if (str_eq(type, "symlink")) {
        return write_link(work, err);
    }
    if (str_eq(type, "directory")) {
        return write_folder(work, err);
    }
    if (str_eq(helper__text(work->in, "write"), "replace")) {
        return replace_file(work, err);
    }
    return str_eq(helper__text(work->in, "write"), "append") ? append_to_file(work, err) : write_regular(work, err);
}
