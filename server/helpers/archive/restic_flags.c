/* The flags of chattr that archives keep (file_flags.h), and restic does not. If a volume has any, the snapshot has the
 * file /backup/flags/PREFIX, with a line "FLAGS PATH" for each such file. Paths are escaped as in URLs. */
#include "restic.h"

#include "entries.h"
#include "proto/core/url.h"
#include "server/helpers/common/confine.h"
#include "server/model/file_flags.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { OPEN_FLAGS = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_NOATIME | O_CLOEXEC };

struct walk {
    struct buf path;  /* of the current file, escaped */
    struct buf lines; /* receives the flags, */
    json_t *wanted;   /* unless this has those to set, by path */
};

static int walk_file(struct walk *walk, int fd, bool is_directory, struct error *err);

/* The volume may be in use. What the host has mounted in it is not part of it. */
static int walk_entry(struct walk *walk, int parent, const struct dirent *entry, struct error *err)
{
    struct stat st = {.st_mode = DTTOIF(entry->d_type)};
    if (str_eq(entry->d_name, ".") || str_eq(entry->d_name, "..") ||
        (entry->d_type == DT_UNKNOWN && fstatat(parent, entry->d_name, &st, AT_SYMLINK_NOFOLLOW) < 0) ||
        (!S_ISREG(st.st_mode) && !S_ISDIR(st.st_mode))) {
        return STATUS_OK;
    }
    const int fd = helper__open_within(parent, entry->d_name, OPEN_FLAGS | (S_ISDIR(st.st_mode) ? O_DIRECTORY : 0), 0,
                                       RESOLVE_NO_XDEV);
    if (fd < 0) {
        return helper__has_vanished(errno) || errno == EXDEV
                   ? STATUS_OK
                   : error_errno(err, errno, "Failed to read \"%.200s\"", entry->d_name);
    }
    const size_t length = walk->path.len;
    buf_puts(&walk->path, "/");
    url_escape(&walk->path, entry->d_name);
    const int status = walk_file(walk, fd, S_ISDIR(st.st_mode), err);
    walk->path.data[walk->path.len = length] = '\0';
    return status;
}

/* Takes `fd`. Each level holds a descriptor, so their limit is also that of the depth. */
static int walk_file(struct walk *walk, int fd, bool is_directory, struct error *err)
{
    int status = STATUS_OK;
    const unsigned flags = walk->wanted == NULL ? file_flags_get(fd) : 0;
    if (flags != 0) {
        buf_printf(&walk->lines, "%u %s\n", flags, walk->path.data);
    }
    if (walk->wanted != NULL && !file_flags_set(fd, (unsigned)helper__number(walk->wanted, walk->path.data, 0))) {
        status = error_errno(err, errno, "Failed to set the flags of \"%.200s\"", walk->path.data);
    }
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

int restic__list_flags(const char *volume, const char *file, bool *found, struct error *err)
{
    struct walk walk = {0};
    char *directory = xasprintf("%.*s", (int)(strrchr(file, '/') - file), file);
    int status = walk_volume(&walk, volume, err);
    *found = walk.lines.len > 0;
    if (status == STATUS_OK && *found) {
        status = dir_make(directory, 0700, err) == STATUS_OK
                     ? file_write_atomic(file, walk.lines.data, walk.lines.len, 0600, err)
                     : (int)err->code;
    }
    buf_free(&walk.lines);
    free(directory);
    return status;
}

static void read_flags(void *wanted, const char *line)
{
    char *path = NULL;
    const long flags = strtol(line, &path, 10);
    json_object_set_new(wanted, path + (*path == ' '), json_integer(flags));
}

int restic__set_flags(struct restic_session *session, const char *prefix, struct error *err)
{
    struct walk walk = {.wanted = json_object()};
    struct restic_run run = {.on_output = read_flags, .ud = walk.wanted};
    RESTIC_ADD(session, &run, "dump", "--json", helper__text(session->in, "snapshot"),
               arena_printf(&session->arena, RESTIC_FLAGS "/%s", prefix != NULL ? prefix : ""));
    const int status =
        prefix == NULL || restic__run(session, &run, err) == STATUS_OK ? walk_volume(&walk, ".", err) : (int)err->code;
    json_decref(walk.wanted);
    return status;
}
