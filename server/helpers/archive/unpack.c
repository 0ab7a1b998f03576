/* `unpack`: an image's files into an instance's folder. A child does the work, confined to the folder and to what the container's root may do (confine.c):
 * hostile archives reach nothing outside of it; paths that try are refused with a text besides. The caller removes the folder after a failure. */
#include "archive_io.h"
#include "server/helpers/archive/backups/backup_format.h"
#include "commands.h"
#include "entries.h"
#include "server/helpers/archive/images/image_disk.h"
#include "server/helpers/archive/images/qcow2.h"
#include "server/helpers/common/writeback.h"
#include "server/model/instances/oci_rules.h"
#include "server/helpers/archive/backups/shifted_backup.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    UNPACK_ENTRIES_MAX = 4 << 20,
};
#define UNPACK_BYTES_MAX (INT64_C(256) << 30)      /* sum of the files' sizes, holes included */

struct unpack {
    struct confined to; /* folder and id map */
    int64_t entries, entries_max, bytes, bytes_max, bytes_checked;
    bool whole; /* unified: only metadata.yaml, templates/ and rootfs/ count */
    bool rootfs_seen;
    bool machine; /* rootfs.img counts instead of rootfs/ */
    int disk;     /* receives rootfs.img; -1: that is skipped */
    int image;
    int parent; /* where the last link was made, -1: none was */
    char parent_path[HELPER_PATH_BYTES_MAX];
};

bool helper__in_rootfs(const char *path)
{
    return str_eq(path, "rootfs") || str_prefix(path, "rootfs/");
}

bool helper__belongs(const char *path)
{
    return str_eq(path, "metadata.yaml") || str_eq(path, OCI_CONFIG_FILE) || str_eq(path, "templates") || str_prefix(path, "templates/") || helper__in_rootfs(path);
}

static int check_entry(struct unpack *u, struct archive_entry *entry, const char *path, struct error *err)
{
    int64_t size = archive_entry_size_is_set(entry) ? archive_entry_size(entry) : 0;
    if (++u->entries > u->entries_max)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Image has more than %lld entries", (long long)u->entries_max);
    if (size < 0 || size > u->bytes_max - u->bytes)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Image is larger than %lld bytes when unpacked", (long long)u->bytes_max);
    u->bytes += size;
    int64_t uid = archive_entry_uid(entry), gid = archive_entry_gid(entry);
    if (!helper__has_owner(&u->to, uid, gid))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Image has an owner %lld:%lld outside the UID/GID map for \"%.200s\"", (long long)uid,
                         (long long)gid, path);
    return STATUS_OK;
}

/* The folder of `path`, found without links on the way; -1. */
static int open_parent(struct unpack *u, const char *path)
{
    const char *slash = strrchr(path, '/');
    size_t len = slash ? (size_t)(slash - path) : 0;
    if (u->parent >= 0 && strncmp(u->parent_path, path, len) == 0 && !u->parent_path[len])
        return u->parent;
    if (u->parent >= 0)
        close(u->parent);
    snprintf(u->parent_path, sizeof(u->parent_path), "%.*s", (int)len, path);
    u->parent = helper__open_within(AT_FDCWD, len ? u->parent_path : ".", O_PATH | O_DIRECTORY, 0,
                                    RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS);
    return u->parent;
}

/* Small images are mostly symbolic links, for each of which the library makes some twenty system calls to find its folder
 * anew. False: the library shall make it, in the place of what this has left, or tell what is wrong. */
static bool make_link(struct unpack *u, struct archive_entry *entry, const char *path)
{
    const char *target = archive_entry_symlink(entry), *name = strrchr(path, '/') ? strrchr(path, '/') + 1 : path;
    if (archive_entry_filetype(entry) != AE_IFLNK || archive_entry_hardlink(entry) || !target ||
        archive_entry_xattr_count(entry) > 0)
        return false;
    const struct timespec times[] = {
        {archive_entry_atime(entry), archive_entry_atime_is_set(entry) ? archive_entry_atime_nsec(entry) : UTIME_NOW},
        {archive_entry_mtime(entry), archive_entry_mtime_is_set(entry) ? archive_entry_mtime_nsec(entry) : UTIME_NOW}};
    int folder = open_parent(u, path);
    return folder >= 0 && symlinkat(target, folder, name) == 0 &&
           fchownat(folder, name, (uid_t)archive_entry_uid(entry), (gid_t)archive_entry_gid(entry), AT_SYMLINK_NOFOLLOW) == 0 &&
           utimensat(folder, name, times, AT_SYMLINK_NOFOLLOW) == 0;
}

/* One entry, renamed to `path`. */
static int write_entry(struct unpack *u, struct archive *in, struct archive *disk, struct archive_entry *entry, const char *path, struct error *err)
{
    char link[HELPER_PATH_BYTES_MAX];
    const char *target = archive_entry_hardlink(entry);
    if (target) {
        if (!helper__entry_path(target, link, sizeof(link), err))
            return err->code;
        if (u->whole && (!helper__belongs(link) || helper__in_rootfs(link) != helper__in_rootfs(path))) /* nor may the container reach its own metadata */
            return error_set(err, STATUS_INVALID_ARGUMENT, "Image has a link to a file outside the image: \"%.200s\"", target);
        archive_entry_set_hardlink(entry, link);
    }
    archive_entry_set_pathname(entry, path);
    unsigned type = archive_entry_filetype(entry);
    bool node = !target && (type == AE_IFCHR || type == AE_IFBLK);
    if ((!target && type == AE_IFSOCK) || (u->to.uid >= 0 && helper__is_device(entry)))
        return STATUS_OK; /* sockets mean nothing in an image, nodes other than whiteouts nothing in an unprivileged container */
    if (check_entry(u, entry, path, err) || helper__count_entry(&u->bytes_checked, err))
        return err->code;
    if (make_link(u, entry, path))
        return STATUS_OK;
    helper__decode_attributes(entry);
    helper__adopt_lists(entry, &(struct id_ranges){0});
    helper__filter_attributes(entry, u->to.uid < 0, true);
    int rc = archive_write_header(disk, entry);
    if (rc < ARCHIVE_WARN && node && archive_errno(disk) == EPERM)
        return STATUS_OK; /* a member inside a container makes none; liblxc mounts the usual ones */
    if (rc < ARCHIVE_WARN)
        return error_set(err, archive_errno(disk) == ENOSPC ? STATUS_RESOURCE_EXHAUSTED : STATUS_INVALID_ARGUMENT,
                         "Failed to unpack \"%.200s\": %s", path, archive_error_string(disk));
    if (archive_entry_size(entry) > 0 && helper__copy_data(in, disk, path, u->bytes_max, &u->bytes_checked, err))
        return err->code;
    /* A warning is an attribute that the file system or the map does not know. */
    if (archive_write_finish_entry(disk) < ARCHIVE_WARN)
        return error_set(err, STATUS_INTERNAL, "Failed to unpack \"%.200s\": %s", path, archive_error_string(disk));
    return STATUS_OK;
}

static int extract(struct unpack *u, struct error *err)
{
    struct gunzip *gunzip;
    struct deferred_flags flags = {0};
    struct shifted_backup image = {0};
    const char *reason = NULL;
    struct archive *in = helper__archive_open_raw(u->image, &gunzip, err);
    if (in && !(in = shifted_backup_open(&image, in, &reason))) {
        error_set(err, STATUS_INVALID_ARGUMENT, "The file is not a readable archive: %s", reason);
        shifted_backup_close(&image);
    }
    if (!in) {
        helper__gunzip_close(gunzip, false, err);
        return err->code;
    }
    struct archive *disk = archive_write_disk_new();
    if (!disk)
        core_oom();
    archive_write_disk_set_options(disk, ARCHIVE_EXTRACT_OWNER | ARCHIVE_EXTRACT_PERM | ARCHIVE_EXTRACT_TIME | ARCHIVE_EXTRACT_ACL |
                                             ARCHIVE_EXTRACT_XATTR | ARCHIVE_EXTRACT_SPARSE | ARCHIVE_EXTRACT_SECURE_SYMLINKS |
                                             ARCHIVE_EXTRACT_SECURE_NODOTDOT | ARCHIVE_EXTRACT_SECURE_NOABSOLUTEPATHS);
    int status = STATUS_OK;
    while (!status) {
        struct archive_entry *entry;
        char path[HELPER_PATH_BYTES_MAX];
        int rc = shifted_backup_next(&image, &entry);
        if (rc == ARCHIVE_EOF)
            break;
        if (rc < ARCHIVE_WARN) {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "The file is not a readable archive: %s", archive_error_string(in));
            break;
        }
        if (!helper__entry_path(archive_entry_pathname(entry), path, sizeof(path), err)) {
            status = err->code;
            break;
        }
        if (!u->whole && !*path) { /* the root folder itself */
            archive_entry_set_hardlink(entry, NULL);
            snprintf(path, sizeof(path), ".");
            if (archive_entry_filetype(entry) != AE_IFDIR)
                continue;
        }
        if (u->disk >= 0 && !u->rootfs_seen && str_eq(path, IMAGE_DISK)) {
            u->rootfs_seen = true;
            status = image_disk__extract(in, archive_entry_size(entry), u->disk, err);
            continue;
        }
        if (u->whole && (!helper__belongs(path) || (u->machine && helper__in_rootfs(path)))) {
            status = ++u->entries > u->entries_max ? error_set(err, STATUS_INVALID_ARGUMENT, "Image has more than %lld entries",
                                                               (long long)u->entries_max) : STATUS_OK;
            continue;
        }
        u->rootfs_seen = u->rootfs_seen || helper__in_rootfs(path);
        status = write_entry(u, in, disk, entry, path, err);
        if (!status)
            helper__flags_defer(&flags, entry);
    }
    if (archive_write_close(disk) < ARCHIVE_WARN && !status)
        status = error_set(err, STATUS_INTERNAL, "Failed to unpack the image: %s", archive_error_string(disk));
    archive_write_free(disk);
    if (helper__flags_finish(&flags, !status, err))
        status = err->code;
    shifted_backup_close(&image);
    const int ended = helper__gunzip_close(gunzip, !status, err);
    return status ? status : ended;
}

static int child_work(void *ud, struct confined_result *out, struct error *err)
{
    struct unpack *u = ud;
    int status = helper__enter_root(&u->to, err);
    u->parent = -1;
    status = status ? status : extract(u, err);
    out->rootfs = u->rootfs_seen;
    return status;
}

/* Runs one archive into the target folder in a child. */
static int in_child(void *ud, int archive, struct error *err)
{
    struct unpack *u = ud;
    struct confined_result result = {0};
    u->image = archive;
    int status = helper__confined(&u->to, child_work, u, &result, err);
    u->rootfs_seen = result.rootfs;
    return status;
}

static int unpack_file(struct unpack *u, const char *path, struct error *err)
{
    int image = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    if (image < 0)
        return error_errno(err, errno, "Failed to open the image");
    int status = helper__with_tar(image, true, in_child, u, err);
    close(image);
    return status;
}

static int make_rootfs(struct unpack *u, struct error *err)
{
    if (mkdirat(u->to.folder, "rootfs", 0755) < 0 && errno != EEXIST)
        return error_errno(err, errno, "Failed to create the root directory");
    int fd = openat(u->to.folder, "rootfs", O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0)
        return error_errno(err, errno, "Failed to open the root directory");
    if (u->to.uid >= 0 && fchown(fd, (uid_t)u->to.uid, (gid_t)u->to.gid) < 0) {
        error_errno(err, errno, "Failed to set the owner of the root directory");
        close(fd);
        return err->code;
    }
    u->to.folder = fd;
    return STATUS_OK;
}

static int unpack_disk(const struct unpack *u, const char *rootfs, int64_t bytes_max, struct error *err)
{
    const int qcow2 = *rootfs ? open(rootfs, O_RDONLY | O_CLOEXEC | O_NOFOLLOW) : u->disk; /* the exit closes it */
    if (qcow2 < 0)
        return error_errno(err, errno, "Failed to open the image");
    return image_disk__unpack(qcow2, &u->to, bytes_max, err);
}

/* "image" (unified or metadata), "rootfs" (or ""), "target" (an existing empty folder), "ids" of the container.
 * For a machine also "scratch" (image_disk.h) and "disk_bytes_max". */
int helper__unpack(const json_t *in, json_t *out, struct error *err)
{
    struct unpack u = {
        .to = helper__map(in, err),
        .entries_max = helper__number(in, "entries_max", UNPACK_ENTRIES_MAX), .bytes_max = helper__number(in, "bytes_max", UNPACK_BYTES_MAX),
        .whole = true, .machine = *helper__text(in, "scratch"), .disk = -1,
    };
    const char *image = helper__text(in, "image"), *rootfs = helper__text(in, "rootfs");
    if (err->code)
        return err->code;
    const int target = open(helper__text(in, "target"), O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (target < 0)
        return error_errno(err, errno, "Failed to open the target directory");
    u.to.folder = target;
    u.to.attributes = true;
    int status = helper__give_folder(&u.to, err);
    if (!status && u.machine && !*rootfs)
        status = image_disk__create_scratch(helper__text(in, "scratch"), &u.disk, err);
    if (!status)
        status = unpack_file(&u, image, err);
    if (!status && !*rootfs && !u.rootfs_seen)
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Image has no %s", u.machine ? IMAGE_DISK : "rootfs directory");
    if (!status)
        status = make_rootfs(&u, err);
    if (!status && u.machine) {
        status = unpack_disk(&u, rootfs, helper__number(in, "disk_bytes_max", 0), err);
    } else if (!status && *rootfs) {
        u.whole = false;
        status = unpack_file(&u, rootfs, err);
    }
    status = status ? status : helper__sync_volume(target, err);
    if (u.to.folder != target)
        close(u.to.folder);
    close(target);
    return status;
}
