/* Walks a directory tree that may be in use, and describes each file as an entry of an archive. A regular file is
 * opened before it is described, so its content can still be read after it was deleted. libarchive's own walk opens it
 * only after the header was written, and loses its place when a directory is moved. Runs in a confined child. */
#include "entries.h"
#include "server/helpers/archive/backups/backup_format.h"
#include "server/model/machines/machine_files.h"
#include "server/model/storage/file_flags.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

struct walk {
    struct archive *disk; /* reads attributes, ACLs and holes */
    bool volume, without_disk;
    helper_visitor visit;
    void *ud;
    char path[HELPER_PATH_BYTES_MAX]; /* of the current file; its size limits the depth */
};

bool helper__has_vanished(int why)
{
    return why == ENOENT || why == ENOTDIR || why == ELOOP || why == ESTALE;
}

static int skip_or_fail(const struct walk *walk, int why, struct error *err)
{
    return helper__has_vanished(why) ? STATUS_OK : error_errno(err, why, "Failed to read \"%.200s\"", walk->path);
}

/* What the host has mounted in a volume is not part of it, except a file system that is its `rootfs`. */
static bool is_foreign_mount(const struct walk *walk, int directory)
{
    struct statx info;
    return !str_eq(walk->path, ".") && !str_eq(walk->path, "./rootfs") &&
           statx(directory, "", AT_EMPTY_PATH, STATX_TYPE, &info) == 0 && (info.stx_attributes & STATX_ATTR_MOUNT_ROOT);
}

static bool is_left_out(const struct walk *walk, const char *name)
{
    if (str_eq(name, ".") || str_eq(name, ".."))
        return true;
    if (walk->without_disk && str_eq(walk->path, "./rootfs") && str_eq(name, MACHINE_DISK_NAME))
        return true;
    return walk->volume && str_eq(walk->path, ".") && helper__is_host_file(name);
}

/* `fd`: the open file or directory; -1 for other types. */
static int visit_file(struct walk *walk, int fd, const struct stat *st, struct error *err)
{
    struct archive_entry *entry = archive_entry_new();
    if (!entry)
        core_oom();
    archive_entry_copy_pathname(entry, walk->path);
    archive_entry_copy_sourcepath(entry, walk->path);
    const int rc = archive_read_disk_entry_from_file(walk->disk, entry, fd, st), why = archive_errno(walk->disk);
    int status = STATUS_OK;
    if (fd >= 0 && (S_ISREG(st->st_mode) || S_ISDIR(st->st_mode)))
        archive_entry_set_fflags(entry, file_flags_get(fd), 0);
    /* ENODATA below: an extended attribute was removed meanwhile. */
    if (!helper__add_hidden_attributes(entry, (struct file_reference){fd, walk->path}))
        status = skip_or_fail(walk, errno, err);
    else if (rc == ARCHIVE_OK || (rc == ARCHIVE_WARN && (why == ENODATA || (fd >= 0 && helper__has_vanished(why)))))
        status = walk->visit(walk->ud, entry, S_ISREG(st->st_mode) ? fd : -1, err);
    else if (!helper__has_vanished(why))
        status = error_set(err, STATUS_INTERNAL, "Failed to read \"%.200s\": %s", walk->path,
                           archive_error_string(walk->disk));
    archive_entry_free(entry);
    return status;
}

static int walk_file(struct walk *walk, int parent, const char *name, struct error *err);

static int walk_directory(struct walk *walk, DIR *directory, struct error *err)
{
    const size_t length = strlen(walk->path), room = sizeof(walk->path) - length;
    for (;;) {
        errno = 0;
        const struct dirent *child = readdir(directory);
        if (!child)
            return errno == 0 ? STATUS_OK : skip_or_fail(walk, errno, err);
        if (is_left_out(walk, child->d_name))
            continue;
        if ((size_t)snprintf(walk->path + length, room, "/%s", child->d_name) >= room)
            return error_set(err, STATUS_FAILED_PRECONDITION, "The volume has a path longer than %d bytes: \"%.200s\"",
                             HELPER_PATH_BYTES_MAX, walk->path);
        if (walk_file(walk, dirfd(directory), child->d_name, err))
            return (int)err->code;
        walk->path[length] = '\0';
    }
}

static int walk_file(struct walk *walk, int parent, const char *name, struct error *err)
{
    struct stat st;
    if (fstatat(parent, name, &st, AT_SYMLINK_NOFOLLOW) < 0)
        return skip_or_fail(walk, errno, err);
    if (!S_ISREG(st.st_mode) && !S_ISDIR(st.st_mode))
        return visit_file(walk, -1, &st, err);
    const int fd = openat(parent, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    if (fd < 0)
        return skip_or_fail(walk, errno, err);
    int status = fstat(fd, &st) == 0 ? visit_file(walk, fd, &st, err) : skip_or_fail(walk, errno, err);
    if (status || !S_ISDIR(st.st_mode) || is_foreign_mount(walk, fd)) {
        close(fd);
        return status;
    }
    DIR *directory = fdopendir(fd);
    if (!directory)
        core_oom();
    status = walk_directory(walk, directory, err);
    closedir(directory);
    return status;
}

static int walk_tree(bool volume, bool without_disk, helper_visitor visit, void *ud, struct error *err)
{
    struct walk walk = {.disk = archive_read_disk_new(),
                        .volume = volume,
                        .without_disk = without_disk,
                        .visit = visit,
                        .ud = ud,
                        .path = "."};
    if (!walk.disk)
        core_oom();
    archive_read_disk_set_symlink_physical(walk.disk);
    archive_read_disk_set_behavior(walk.disk, ARCHIVE_READDISK_NO_FFLAGS);
    int status = walk_file(&walk, AT_FDCWD, ".", err);
    archive_read_free(walk.disk);
    return status;
}

int helper__walk_tree(bool volume, helper_visitor visit, void *ud, struct error *err)
{
    return walk_tree(volume, false, visit, ud, err);
}

int helper__walk_beside_disk(helper_visitor visit, void *ud, struct error *err)
{
    return walk_tree(true, true, visit, ud, err);
}
