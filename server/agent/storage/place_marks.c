/* See place_marks.h. The mark of POOL/KIND/ID is named KIND.ID.HASH, with a hash of the owner, and has the lineage.
 * KIND.ID.directory has the file handles of the marks' directory and of the volume that was marked. */
#include "place_marks.h"

#include "proto/core/cleanup.h"
#include "server/agent/storage/drivers/path_lock.h"
#include "server/model/storage/lineage.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

enum { MARK_BYTES_MAX = 4096 };

struct mark {
    const char *directory, *prefix, *path, *handles; /* the names of all marks of the volume have the prefix */
};

static struct mark locate_mark(const char *volume, const char *owner, struct arena *arena)
{
    char *pool = arena_strdup(arena, volume), *id = strrchr(pool, '/'), hash[65];
    covey_assert(id != NULL);
    *id = '.';
    char *name = strrchr(pool, '/');
    covey_assert(name != NULL);
    *name++ = '\0';
    sha256_hex(owner, strlen(owner), hash);
    const char *directory = arena_printf(arena, "%s/" PLACE_MARKS, pool), *prefix = arena_printf(arena, "%s.", name);
    return (struct mark){directory, prefix, arena_printf(arena, "%s/%s%.16s", directory, prefix, hash),
                         arena_printf(arena, "%s/%sdirectory", directory, prefix)};
}

/* Sets *out to "" if the file is missing. */
static int read_text(const char *path, struct arena *arena, const char **out, struct error *err)
{
    AUTO(buf_free) struct buf text = {0};
    *out = "";
    if (access(path, F_OK) < 0 && (errno == ENOENT || errno == ENOTDIR)) {
        return STATUS_OK;
    }
    const int status = file_read(path, MARK_BYTES_MAX, &text, err);
    if (status == STATUS_OK && text.len > 0) {
        *out = arena_strdup(arena, text.data);
    }
    return status;
}

/* A handle outlasts boots, and has the inode's generation and the btrfs subvolume. Returns "" if there is none. */
static const char *read_handle(const char *path, struct arena *arena)
{
    struct file_handle *handle = arena_alloc(arena, sizeof *handle + MAX_HANDLE_SZ);
    char *text = arena_alloc(arena, 2 * MAX_HANDLE_SZ + 1);
    int mount = 0;
    handle->handle_bytes = MAX_HANDLE_SZ;
    if (name_to_handle_at(AT_FDCWD, path, handle, &mount, 0) != 0) {
        return "";
    }
    hex_encode(handle->f_handle, handle->handle_bytes, text);
    return text;
}

/* Whether another directory has taken the volume's place. A copy of the whole pool has brought its marks along. */
static bool is_replaced(const char *volume, struct mark mark, const char *stored, struct arena *arena)
{
    const char *pool = arena_printf(arena, "%s ", read_handle(mark.directory, arena)),
               *own = read_handle(volume, arena);
    return !str_empty(own) && str_prefix(stored, pool) && !str_eq(stored + strlen(pool), own);
}

/* The caller holds the lock of the volume's path. */
static int read_mark(const char *volume, struct mark mark, struct arena *arena, const char **handles,
                     const char **lineage, struct error *err)
{
    *lineage = "";
    if (read_text(mark.handles, arena, handles, err) != STATUS_OK) {
        return (int)err->code;
    }
    return is_replaced(volume, mark, *handles, arena) ? STATUS_OK : read_text(mark.path, arena, lineage, err);
}

int place_marks__read(const char *volume, const char *owner, struct arena *arena, const char **lineage,
                      struct error *err)
{
    struct path_lock lock;
    const char *handles = NULL;
    path_lock__take(&lock, volume);
    const int status = read_mark(volume, locate_mark(volume, owner, arena), arena, &handles, lineage, err);
    path_lock__release(&lock);
    return status;
}

/* Unless the file system copies on write, this needs no space. The text has not reached any replica yet, and a torn
 * one only makes the next update keep the replicas. */
static bool overwrite_mark(const char *path, const char *text)
{
    const ssize_t length = (ssize_t)strlen(text);
    const int fd = open(path, O_WRONLY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    const bool written = write(fd, text, (size_t)length) == length && ftruncate(fd, length) == 0 && fsync(fd) == 0;
    close(fd);
    return written;
}

static int replace_mark(struct mark mark, const char *path, const char *text, struct error *err)
{
    struct error why = ERROR_INIT;
    if ((dir_make(mark.directory, 0700, &why) == STATUS_OK &&
         file_write_atomic(path, text, strlen(text), 0600, &why) == STATUS_OK) ||
        overwrite_mark(path, text)) {
        return STATUS_OK;
    }
    *err = why;
    return (int)why.code;
}

/* The request of a cancelled update or of a former leader may arrive after that of a later update. */
int place_marks__write(const char *volume, const char *owner, const char *lineage, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    struct path_lock lock;
    const char *former = NULL, *stored = NULL;
    arena_init(&arena);
    const struct mark mark = locate_mark(volume, owner, &arena);
    path_lock__take(&lock, volume);
    int status = read_mark(volume, mark, &arena, &stored, &former, err);
    if (status == STATUS_OK && lineage_compare(lineage, former) != LINEAGE_ANCESTOR) {
        status = replace_mark(mark, mark.path, lineage, err);
    }
    const char *handles =
        arena_printf(&arena, "%s %s", read_handle(mark.directory, &arena), read_handle(volume, &arena));
    if (status == STATUS_OK && !str_eq(handles, stored)) {
        status = replace_mark(mark, mark.handles, handles, err);
    }
    path_lock__release(&lock);
    return status;
}

/* If this fails, the next update only keeps the replicas needlessly. */
void place_marks__allow_replacement(const char *volume)
{
    AUTO(arena_clear) struct arena arena;
    const char *stored = NULL;
    arena_init(&arena);
    const struct mark mark = locate_mark(volume, "", &arena);
    if (read_text(mark.handles, &arena, &stored, ERROR_IGNORED) == STATUS_OK && !str_empty(stored) &&
        !is_replaced(volume, mark, stored, &arena) && unlink(mark.handles) == 0) {
        file_sync_parent(mark.handles, ERROR_IGNORED);
    }
}

void place_marks__remove(const char *volume)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const struct mark mark = locate_mark(volume, "", &arena);
    DIR *directory = opendir(mark.directory);
    if (directory == NULL) {
        return;
    }
    for (const struct dirent *entry = readdir(directory); entry != NULL; entry = readdir(directory)) {
        if (str_prefix(entry->d_name, mark.prefix)) {
            (void)unlinkat(dirfd(directory), entry->d_name, 0); /* the pool's deletion removes any that stay */
        }
    }
    closedir(directory);
}
