/* Requests on paths, which are relative to the container's root; see sftp.h. */
#include "sftp.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/fs.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { MKDIR_MODE = 0755 };

/* ---- attributes ---- */

static void answer_stat(struct sftp *s, int flags)
{
    struct stat st;
    char *path = sftp__take_path(&s->wire);
    int item = s->wire.bad ? -1 : file__find_attributes(path, flags);
    if (s->wire.bad) {
        /* answered by the caller */
    } else if (item < 0 || fstat(item, &st) < 0) {
        sftp__answer_result(&s->wire, -1);
    } else {
        size_t at = sftp__begin(&s->wire, ANSWER_ATTRS);
        sftp__put_attributes(&s->wire, &st);
        sftp__finish(&s->wire, at);
    }
    if (item >= 0) {
        close(item);
    }
    free(path);
}

void sftp__lstat(struct sftp *s)
{
    answer_stat(s, O_NOFOLLOW);
}

void sftp__stat(struct sftp *s)
{
    answer_stat(s, 0);
}

/* The owner is set before the mode, because changing it clears permission bits. */
int sftp__set_attributes(const struct sftp *s, int item, const struct attributes *wanted)
{
    char name[16];
    int own_fds = s->work->own_fds;
    snprintf(name, sizeof(name), "%d", item);
    if (wanted->has & HAS_SIZE) {
        int file = file__open_found(s->work, item, O_WRONLY);
        int result = file < 0 ? -1 : ftruncate(file, (off_t)wanted->size), reason = errno;
        if (file >= 0) {
            close(file);
        }
        if (result < 0) {
            errno = reason;
            return -1;
        }
    }
    const struct timespec times[] = {{.tv_sec = wanted->accessed}, {.tv_sec = wanted->modified}};
    if ((wanted->has & HAS_OWNER && fchownat(item, "", wanted->uid, wanted->gid, AT_EMPTY_PATH) < 0) ||
        (wanted->has & HAS_MODE && fchmodat(own_fds, name, wanted->mode, 0) < 0) ||
        (wanted->has & HAS_TIMES && utimensat(own_fds, name, times, 0) < 0)) {
        return -1;
    }
    return 0;
}

void sftp__setstat(struct sftp *s)
{
    char *path = sftp__take_path(&s->wire);
    const struct attributes wanted = sftp__take_attributes(&s->wire);
    if (!s->wire.bad) {
        int item = file__find(path, 0), result = item < 0 ? -1 : sftp__set_attributes(s, item, &wanted);
        s->has_changed = s->has_changed || item >= 0; /* a failure may follow a first change */
        sftp__answer_result(&s->wire, result);
        if (item >= 0) {
            close(item);
        }
    }
    free(path);
}

void sftp__statvfs(struct sftp *s)
{
    struct statvfs fs;
    char *path = sftp__take_path(&s->wire);
    int item = s->wire.bad ? -1 : file__find(path, 0);
    if (s->wire.bad) {
        /* answered by the caller */
    } else if (item < 0 || fstatvfs(item, &fs) < 0) {
        sftp__answer_result(&s->wire, -1);
    } else {
        const uint64_t values[] = {fs.f_bsize, fs.f_frsize, fs.f_blocks, fs.f_bfree,    fs.f_bavail, fs.f_files,
                                   fs.f_ffree, fs.f_favail, fs.f_fsid,   fs.f_flag & 3, fs.f_namemax};
        size_t at = sftp__begin(&s->wire, ANSWER_EXTENDED);
        for (size_t i = 0; i < countof(values); i++) {
            sftp__put_u64(&s->wire, values[i]);
        }
        sftp__finish(&s->wire, at);
    }
    if (item >= 0) {
        close(item);
    }
    free(path);
}

/* ---- names ---- */

struct path_location {
    char *copy;
    const char *name;
    int parent; /* -1 with errno */
};

static struct path_location open_location(const char *path)
{
    struct path_location place = {.copy = xstrdup(path)};
    errno = EINVAL; /* "/" has no name */
    place.parent = file__find_parent(place.copy, &place.name, ERROR_IGNORED);
    return place;
}

static void close_location(struct path_location *place)
{
    int reason = errno;
    if (place->parent >= 0) {
        close(place->parent);
    }
    free(place->copy);
    errno = reason;
}

static void answer_change(struct sftp *s, int result)
{
    s->has_changed = s->has_changed || result == 0;
    sftp__answer_result(&s->wire, result);
}

static void remove_name(struct sftp *s, int flags)
{
    char *path = sftp__take_path(&s->wire);
    if (!s->wire.bad) {
        struct path_location place = open_location(path);
        int result = place.parent < 0 || !file__may_unlink(place.parent, place.name)
                         ? -1
                         : unlinkat(place.parent, place.name, flags);
        close_location(&place);
        answer_change(s, result);
    }
    free(path);
}

void sftp__remove(struct sftp *s)
{
    remove_name(s, 0);
}

void sftp__rmdir(struct sftp *s)
{
    remove_name(s, AT_REMOVEDIR);
}

void sftp__mkdir(struct sftp *s)
{
    char *path = sftp__take_path(&s->wire);
    const struct attributes wanted = sftp__take_attributes(&s->wire);
    if (!s->wire.bad) {
        struct path_location place = open_location(path);
        mode_t mode = wanted.has & HAS_MODE ? wanted.mode : MKDIR_MODE;
        int result = place.parent < 0 ? -1 : mkdirat(place.parent, place.name, mode);
        close_location(&place);
        answer_change(s, result);
    }
    free(path);
}

/* If the file system lacks RENAME_NOREPLACE (ZFS before 2.2), this checks first whether the name exists. */
static int rename_new(const struct path_location *old, const struct path_location *new)
{
    struct stat st;
    int result = renameat2(old->parent, old->name, new->parent, new->name, RENAME_NOREPLACE);
    if (result == 0 || errno != EINVAL) {
        return result;
    }
    if (fstatat(new->parent, new->name, &st, AT_SYMLINK_NOFOLLOW) == 0) {
        errno = EEXIST;
        return -1;
    }
    return renameat2(old->parent, old->name, new->parent, new->name, 0);
}

/* Renames one path to another. */
static void rename_path(struct sftp *s, bool replaces)
{
    char *from = sftp__take_path(&s->wire), *to = sftp__take_path(&s->wire);
    if (!s->wire.bad) {
        struct path_location old = open_location(from),
                             new = old.parent < 0 ? (struct path_location){.parent = -1} : open_location(to);
        const bool allowed =
            new.parent >= 0 && file__may_unlink(old.parent, old.name) && file__may_unlink(new.parent, new.name);
        int result = !allowed   ? -1
                     : replaces ? renameat2(old.parent, old.name, new.parent, new.name, 0)
                                : rename_new(&old, &new);
        close_location(&new);
        close_location(&old);
        answer_change(s, result);
    }
    free(from);
    free(to);
}

void sftp__rename(struct sftp *s)
{
    rename_path(s, false);
}

void sftp__rename_over(struct sftp *s)
{
    rename_path(s, true);
}

void sftp__hardlink(struct sftp *s)
{
    char *from = sftp__take_path(&s->wire), *to = sftp__take_path(&s->wire);
    if (!s->wire.bad) {
        struct path_location old = open_location(from),
                             new = old.parent < 0 ? (struct path_location){.parent = -1} : open_location(to);
        int result = new.parent < 0 ? -1 : linkat(old.parent, old.name, new.parent, new.name, 0);
        close_location(&new);
        close_location(&old);
        answer_change(s, result);
    }
    free(from);
    free(to);
}

void sftp__symlink(struct sftp *s)
{
    char *target = sftp__take_text(&s->wire), *path = sftp__take_path(&s->wire);
    if (!s->wire.bad) {
        struct path_location place = open_location(path);
        int result = place.parent < 0 ? -1 : symlinkat(target, place.parent, place.name);
        close_location(&place);
        answer_change(s, result);
    }
    free(target);
    free(path);
}

void sftp__readlink(struct sftp *s)
{
    char target[PATH_MAX], *path = sftp__take_path(&s->wire);
    if (!s->wire.bad) {
        int item = file__find(path, O_NOFOLLOW);
        ssize_t n = item < 0 ? -1 : readlinkat(item, "", target, sizeof(target) - 1);
        if (n < 0) {
            sftp__answer_result(&s->wire, -1);
        } else {
            target[n] = '\0';
            sftp__answer_name(&s->wire, target);
        }
        if (item >= 0) {
            close(item);
        }
    }
    free(path);
}

void sftp__realpath(struct sftp *s)
{
    char *path = sftp__take_path(&s->wire);
    struct buf whole = {0};
    if (!s->wire.bad) {
        file__add_parts(&whole, path);
        sftp__answer_name(&s->wire, whole.len > 0 ? whole.data : "/");
    }
    buf_free(&whole);
    free(path);
}
