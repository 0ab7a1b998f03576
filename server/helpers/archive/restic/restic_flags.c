/* The metadata that restic does not save or restore: the flags of chattr, and in a user namespace the attributes that
 * only the host's root can set. If a volume has any, the snapshot has the file /backup/flags/PREFIX, with a line
 * "FLAGS PATH" or "x NAME VALUE PATH" for each. Names and paths are escaped as in URLs, and values are in base64.
 * restic also misses two rare cases: "t SECONDS NANOSECONDS PATH" is a time that it would restore wrongly, and
 * "l FIRST PATH" is another name of a symbolic link or FIFO. */
#include "restic.h"

#include "proto/core/cleanup.h"
#include "proto/core/url.h"
#include "server/helpers/archive/entries.h"
#include "server/helpers/common/confine.h"
#include "server/model/storage/file_attributes.h"
#include "server/model/storage/file_flags.h"
#include "server/model/storage/omissions.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/limits.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

enum { OPEN_FLAGS = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_NOATIME | O_CLOEXEC };

#define ATTRIBUTE_LINE "x "
#define TIME_LINE "t "
#define LINK_LINE "l "

static constexpr int64_t RESTORED_SECONDS_MAX = INT64_MAX / 1000000000 - 1; /* restic counts nanoseconds in 64 bits */

struct walk {
    struct buf path;                 /* of the current file, escaped */
    FILE *list;                      /* receives the lines, */
    json_t *firsts;                  /* with `list`: the first path of each special file with several names, by inode */
    json_t *wanted;                  /* unless this has the flags to set, by path */
    bool privileged;                 /* may set FILE_FLAGS_LOCKS and the attributes */
    bool removes;                    /* the attributes of the lines are removed instead */
    unsigned omitted;                /* see omissions.h */
    struct error line;               /* the first failure of a line */
    struct restic_observer observer; /* with `list` */
};

/* url_decode() would leave a name escaped that is not UTF-8. */
char *restic__unescape(struct arena *arena, const char *text, size_t length)
{
    char *decoded = arena_alloc(arena, length + 1), *out = decoded;
    for (size_t i = 0; i < length; i++) {
        uint8_t byte = 0;
        const bool is_escape = text[i] == '%' && i + 2 < length &&
                               hex_decode((const char[]){text[i + 1], text[i + 2], '\0'}, &byte, 1) == 0 && byte != 0;
        *out++ = (char)(is_escape ? byte : (uint8_t)text[i]);
        i += is_escape ? 2 : 0;
    }
    return decoded;
}

/* ---- the walk ---- */

static int walk_file(struct walk *walk, int fd, bool is_directory, struct error *err);

static void put_attribute(const struct walk *walk, const char *name, const char *value, size_t size)
{
    struct buf line = {0};
    buf_puts(&line, ATTRIBUTE_LINE);
    url_escape(&line, name);
    buf_puts(&line, " ");
    buf_base64(&line, value, size);
    (void)fprintf(walk->list, "%s %s\n", line.data, walk->path.data); /* a failure stays in the FILE */
    buf_free(&line);
}

static int list_attributes(const struct walk *walk, struct file_reference file, struct error *err)
{
    static char names[XATTR_LIST_MAX], value[XATTR_SIZE_MAX];
    ssize_t length = file.fd >= 0 ? flistxattr(file.fd, NULL, 0) : llistxattr(file.name, NULL, 0), size = 0;
    if (length > 0) {
        length = file.fd >= 0 ? flistxattr(file.fd, names, sizeof names) : llistxattr(file.name, names, sizeof names);
    }
    for (ssize_t at = 0; at < length && (size >= 0 || errno == ENODATA); at += (ssize_t)strlen(names + at) + 1) {
        if (!attribute_is_privileged(names + at)) {
            continue;
        }
        size = file.fd >= 0 ? fgetxattr(file.fd, names + at, value, sizeof value)
                            : lgetxattr(file.name, names + at, value, sizeof value);
        if (size >= 0) {
            put_attribute(walk, names + at, value, (size_t)size);
        }
    }
    return (length >= 0 && size >= 0) || errno == ENODATA || errno == ENOTSUP || helper__has_vanished(errno)
               ? STATUS_OK
               : error_errno(err, errno, "Failed to read the attributes of \"%.200s\"", walk->path.data);
}

static void list_time(const struct walk *walk, const struct stat *st)
{
    if (st->st_mtim.tv_sec > RESTORED_SECONDS_MAX || st->st_mtim.tv_sec < -RESTORED_SECONDS_MAX) {
        (void)fprintf(walk->list, TIME_LINE "%lld %ld %s\n", (long long)st->st_mtim.tv_sec, st->st_mtim.tv_nsec,
                      walk->path.data); /* a failure stays in the FILE */
    }
}

static void list_link(const struct walk *walk, const struct stat *st)
{
    char inode[2 * sizeof "18446744073709551615"];
    if (st->st_nlink < 2 || !(S_ISLNK(st->st_mode) || S_ISFIFO(st->st_mode))) {
        return;
    }
    snprintf(inode, sizeof inode, "%ju:%ju", (uintmax_t)st->st_dev, (uintmax_t)st->st_ino);
    const char *first = helper__text(walk->firsts, inode);
    if (*first == '\0') {
        json_object_set_new(walk->firsts, inode, json_string(walk->path.data));
    } else {
        (void)fprintf(walk->list, LINK_LINE "%s %s\n", first, walk->path.data); /* a failure stays in the FILE */
    }
}

/* Only regular files and directories have flags. */
static int walk_special(const struct walk *walk, int parent, const char *name, struct error *err)
{
    struct stat st;
    if (walk->list != NULL && fstatat(parent, name, &st, AT_SYMLINK_NOFOLLOW) == 0) {
        list_time(walk, &st);
        list_link(walk, &st);
    }
    char path[sizeof "/proc/self/fd/2147483647/" + NAME_MAX];
    snprintf(path, sizeof path, "/proc/self/fd/%d/%s", parent, name);
    return walk->list != NULL ? list_attributes(walk, (struct file_reference){-1, path}, err) : STATUS_OK;
}

/* The volume may be in use. What the host has mounted in it is not part of it. */
static int walk_name(struct walk *walk, int parent, const struct dirent *entry, struct error *err)
{
    struct stat st = {.st_mode = DTTOIF(entry->d_type)};
    if (entry->d_type == DT_UNKNOWN && fstatat(parent, entry->d_name, &st, AT_SYMLINK_NOFOLLOW) < 0) {
        return STATUS_OK;
    }
    if (!S_ISREG(st.st_mode) && !S_ISDIR(st.st_mode)) {
        return walk_special(walk, parent, entry->d_name, err);
    }
    const int fd = helper__open_within(parent, entry->d_name, OPEN_FLAGS | (S_ISDIR(st.st_mode) ? O_DIRECTORY : 0), 0,
                                       RESOLVE_NO_XDEV);
    if (fd < 0) {
        return helper__has_vanished(errno) || errno == EXDEV
                   ? STATUS_OK
                   : error_errno(err, errno, "Failed to read \"%.200s\"", entry->d_name);
    }
    return walk_file(walk, fd, S_ISDIR(st.st_mode), err);
}

static int walk_entry(struct walk *walk, int parent, const struct dirent *entry, struct error *err)
{
    if (str_eq(entry->d_name, ".") || str_eq(entry->d_name, "..")) {
        return STATUS_OK;
    }
    const size_t length = walk->path.len;
    buf_puts(&walk->path, "/");
    url_escape(&walk->path, entry->d_name);
    const int status = walk_name(walk, parent, entry, err);
    walk->path.data[walk->path.len = length] = '\0';
    return status;
}

static int list_file(const struct walk *walk, int fd, struct error *err)
{
    const unsigned flags = file_flags_get_all(fd) & (FILE_FLAGS_KEPT | FS_NOCOMP_FL);
    struct stat st;
    if (fstat(fd, &st) == 0) {
        list_time(walk, &st);
        walk->observer.visit(walk->observer.ud, fd, &st, walk->path.data);
    }
    if (flags != 0) {
        (void)fprintf(walk->list, "%u %s\n", flags, walk->path.data); /* a failure stays in the FILE */
    }
    return list_attributes(walk, (struct file_reference){fd, NULL}, err);
}

/* The flag m, which btrfs also sets by itself. It only saves time, so a volume that cannot have it has lost nothing.
 * Where the attribute btrfs.compression exists, that has decided, and a change of the flag would remove it. */
static void set_no_compression(int fd, unsigned wanted)
{
    unsigned now = file_flags_get_all(fd);
    if (((now ^ wanted) & FS_NOCOMP_FL) != 0 && fgetxattr(fd, "btrfs.compression", NULL, 0) < 0) {
        (void)file_flags_invert(fd, &now, FS_NOCOMP_FL);
    }
}

/* EPERM: the host is itself unprivileged. */
static int set_flags(struct walk *walk, int fd, struct error *err)
{
    const unsigned listed = (unsigned)helper__number(walk->wanted, walk->path.data, 0);
    const unsigned flags = listed & FILE_FLAGS_KEPT;
    set_no_compression(fd, listed);
    if (!file_flags_set(fd, walk->privileged ? flags : flags & ~(unsigned)FILE_FLAGS_LOCKS) && errno != EPERM) {
        return error_errno(err, errno, "Failed to set the chattr flags of \"%.200s\"", walk->path.data);
    }
    if (flags != 0 && file_flags_get(fd) != flags) {
        walk->omitted |= OMITTED_FLAGS;
    }
    return STATUS_OK;
}

/* Takes `fd`. Each level holds a descriptor, so their limit is also that of the depth. */
static int walk_file(struct walk *walk, int fd, bool is_directory, struct error *err)
{
    int status = walk->list != NULL ? list_file(walk, fd, err) : set_flags(walk, fd, err);
    if (!is_directory) {
        close(fd);
        return status;
    }
    DIR *directory = fdopendir(fd);
    if (directory == NULL) {
        core_oom();
    }
    for (const struct dirent *entry; status == STATUS_OK && (entry = readdir(directory)) != NULL;) {
        status = walk_entry(walk, fd, entry, err);
    }
    closedir(directory);
    return status;
}

static int walk_volume(struct walk *walk, const char *volume, struct error *err)
{
    char *root = xasprintf("%s/rootfs", volume);
    const int fd = open(root, OPEN_FLAGS | O_DIRECTORY);
    buf_puts(&walk->path, "rootfs");
    const int status = fd >= 0 ? walk_file(walk, fd, true, err) : error_errno(err, errno, "Failed to open %s", root);
    buf_free(&walk->path);
    free(root);
    return status;
}

/* ---- saving ---- */

static int write_list(const char *volume, const char *file, struct restic_observer observer, bool *found,
                      struct error *err)
{
    struct walk walk = {.list = fopen(file, "we"), .observer = observer};
    if (walk.list == NULL) {
        return error_errno(err, errno, "Failed to create %s", file);
    }
    walk.firsts = json_object();
    int status = walk_volume(&walk, volume, err);
    json_decref(walk.firsts);
    const bool has_failed = ferror(walk.list) != 0;
    *found = ftello(walk.list) > 0;
    if ((fclose(walk.list) != 0 || has_failed || (!*found && unlink(file) < 0)) && status == STATUS_OK) {
        status = error_errno(err, errno, "Failed to write %s", file);
    }
    return status;
}

int restic__list_flags(const char *volume, const char *file, struct restic_observer observer, bool *found,
                       struct error *err)
{
    char *directory = xasprintf("%.*s", (int)(strrchr(file, '/') - file), file);
    const int status = dir_make(directory, 0700, err);
    free(directory);
    if (status != STATUS_OK) {
        return status;
    }
    return write_list(volume, file, observer, found, err);
}

/* ---- restoring ---- */

/* The volume may lack the file, if that is a socket or a device node. */
static void apply_attribute(struct walk *walk, const char *path, const char *name, const uint8_t *value, size_t size)
{
    char open_file[sizeof "/proc/self/fd/2147483647"];
    const int fd = helper__open_within(AT_FDCWD, path, O_PATH | O_NOFOLLOW, 0, RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS);
    snprintf(open_file, sizeof open_file, "/proc/self/fd/%d", fd);
    if (fd < 0 || (walk->removes ? removexattr(open_file, name) : setxattr(open_file, name, value, size, 0)) < 0) {
        if (errno == EPERM || errno == EOPNOTSUPP) {
            walk->omitted |= OMITTED_ATTRIBUTES;
        } else if (errno != ENOENT && errno != ENODATA) {
            error_errno(&walk->line, errno, "Failed to set the attribute %.255s of \"%.200s\"", name, path);
        }
    }
    if (fd >= 0) {
        close(fd);
    }
}

/* `fields` is "NAME VALUE PATH". */
static void read_attribute(struct walk *walk, const char *fields)
{
    const char *second = strchr(fields, ' '), *third = second != NULL ? strchr(second + 1, ' ') : NULL;
    if (third == NULL) {
        error_set(&walk->line, STATUS_DATA_LOSS, "The backup's list of attributes is damaged");
        return;
    }
    struct arena arena;
    size_t size = 0;
    arena_init(&arena);
    const char *name = restic__unescape(&arena, fields, (size_t)(second - fields));
    const char *path = restic__unescape(&arena, third + 1, strlen(third + 1));
    uint8_t *value = base64_decode(arena_strndup(&arena, second + 1, (size_t)(third - second - 1)), &size);
    if (value == NULL || !attribute_is_privileged(name) || !helper__in_rootfs(path)) {
        error_set(&walk->line, STATUS_DATA_LOSS, "The backup's list of attributes is damaged");
    } else {
        apply_attribute(walk, path, name, value, size);
    }
    free(value);
    arena_clear(&arena);
}

/* A name in an open directory of the volume, to which no symbolic link has led. */
struct place {
    int parent;
    const char *name;
};

static bool open_place(const char *escaped, size_t length, struct place *out, struct arena *arena)
{
    const char *path = restic__unescape(arena, escaped, length), *slash = strrchr(path, '/');
    if (!helper__in_rootfs(path) || (slash != NULL && str_eq(slash, "/.."))) {
        errno = EINVAL;
        return false;
    }
    out->name = slash != NULL ? slash + 1 : path;
    out->parent =
        helper__open_within(AT_FDCWD, slash != NULL ? arena_strndup(arena, path, (size_t)(slash - path)) : ".",
                            O_RDONLY | O_DIRECTORY, 0, RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS);
    return out->parent >= 0;
}

/* `fields` is "SECONDS NANOSECONDS PATH". */
static bool apply_time(const char *fields, struct place *file, struct arena *arena)
{
    struct timespec times[2] = {{.tv_nsec = UTIME_OMIT}};
    char *rest = NULL;
    times[1].tv_sec = strtoll(fields, &rest, 10);
    times[1].tv_nsec = strtol(rest, &rest, 10);
    rest += *rest == ' ';
    return open_place(rest, strlen(rest), file, arena) &&
           utimensat(file->parent, file->name, times, AT_SYMLINK_NOFOLLOW) == 0;
}

/* `fields` is "FIRST PATH". The volume may have been in use, so the two names may have got different types. */
static bool apply_link(const char *fields, struct place *first, struct place *other, struct arena *arena)
{
    const size_t length = strcspn(fields, " ");
    const char *path = fields + length + (fields[length] == ' ');
    struct stat one, two, directory;
    if (!open_place(fields, length, first, arena) || !open_place(path, strlen(path), other, arena) ||
        fstatat(first->parent, first->name, &one, AT_SYMLINK_NOFOLLOW) < 0 ||
        fstatat(other->parent, other->name, &two, AT_SYMLINK_NOFOLLOW) < 0 || fstat(other->parent, &directory) < 0) {
        return false;
    }
    if (one.st_ino == two.st_ino || one.st_mode != two.st_mode || !(S_ISLNK(one.st_mode) || S_ISFIFO(one.st_mode))) {
        return true;
    }
    return unlinkat(other->parent, other->name, 0) == 0 &&
           linkat(first->parent, first->name, other->parent, other->name, 0) == 0 &&
           futimens(other->parent, (struct timespec[]){directory.st_atim, directory.st_mtim}) == 0;
}

/* The volume may lack the file, if that is a socket, or was deleted during the backup. */
static void read_correction(struct walk *walk, const char *line)
{
    struct place first = {.parent = -1}, other = {.parent = -1};
    struct arena arena;
    arena_init(&arena);
    const bool applied = str_prefix(line, TIME_LINE) ? apply_time(line + strlen(TIME_LINE), &first, &arena)
                                                     : apply_link(line + strlen(LINK_LINE), &first, &other, &arena);
    if (!applied && !helper__has_vanished(errno)) {
        error_errno(&walk->line, errno, "Failed to restore the time or the link of \"%.200s\"", strrchr(line, ' ') + 1);
    }
    close_descriptor(&first.parent);
    close_descriptor(&other.parent);
    arena_clear(&arena);
}

static void read_line(void *ud, const char *line)
{
    struct walk *walk = ud;
    if (str_prefix(line, TIME_LINE) || str_prefix(line, LINK_LINE)) {
        if (!walk->removes && walk->line.code == STATUS_OK) {
            read_correction(walk, line);
        }
    } else if (!str_prefix(line, ATTRIBUTE_LINE)) {
        char *path = NULL;
        const long flags = strtol(line, &path, 10);
        json_object_set_new(walk->wanted, path + (*path == ' '), json_integer(flags));
    } else if (!walk->privileged) {
        walk->omitted |= OMITTED_ATTRIBUTES;
    } else if (walk->line.code == STATUS_OK) {
        read_attribute(walk, line + strlen(ATTRIBUTE_LINE));
    }
}

static int read_list(struct restic_session *session, const char *prefix, struct walk *walk, struct error *err)
{
    struct restic_run run = {.on_output = read_line, .ud = walk};
    RESTIC_ADD(session, &run, "dump", "--json", helper__text(session->in, "snapshot"),
               arena_printf(&session->arena, RESTIC_FLAGS "/%s", prefix));
    if (restic__run(session, &run, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (walk->line.code != STATUS_OK) {
        *err = walk->line;
        return (int)err->code;
    }
    return STATUS_OK;
}

int restic__clear_flags(struct restic_session *session, const char *prefix, struct error *err)
{
    struct walk walk = {.wanted = json_object(), .privileged = true, .removes = true, .line = ERROR_INIT};
    const int status =
        walk_volume(&walk, ".", err) == STATUS_OK ? read_list(session, prefix, &walk, err) : (int)err->code;
    json_decref(walk.wanted);
    return status;
}

int restic__set_flags(struct restic_session *session, const char *prefix, bool privileged, unsigned *omitted,
                      struct error *err)
{
    struct walk walk = {.wanted = json_object(), .privileged = privileged, .line = ERROR_INIT};
    int status = read_list(session, prefix, &walk, err);
    if (status == STATUS_OK && json_object_size(walk.wanted) > 0) {
        status = walk_volume(&walk, ".", err);
    }
    *omitted |= walk.omitted;
    json_decref(walk.wanted);
    return status;
}
