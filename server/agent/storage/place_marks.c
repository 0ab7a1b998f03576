/* See place_marks.h. The mark of POOL/KIND/ID is named KIND.ID.HASH, with a hash of the owner, and has the lineage. */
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
    const char *directory, *prefix, *path; /* the names of all marks of the volume have the prefix */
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
    return (struct mark){directory, prefix, arena_printf(arena, "%s/%s%.16s", directory, prefix, hash)};
}

int place_marks__read(const char *volume, const char *owner, struct arena *arena, const char **lineage,
                      struct error *err)
{
    AUTO(buf_free) struct buf text = {0};
    const char *path = locate_mark(volume, owner, arena).path;
    *lineage = "";
    if (access(path, F_OK) < 0 && (errno == ENOENT || errno == ENOTDIR)) {
        return STATUS_OK;
    }
    const int status = file_read(path, MARK_BYTES_MAX, &text, err);
    if (status == STATUS_OK && text.len > 0) {
        *lineage = arena_strdup(arena, text.data);
    }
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

static int replace_mark(struct mark mark, const char *text, struct error *err)
{
    struct error why = ERROR_INIT;
    if ((dir_make(mark.directory, 0700, &why) == STATUS_OK &&
         file_write_atomic(mark.path, text, strlen(text), 0600, &why) == STATUS_OK) ||
        overwrite_mark(mark.path, text)) {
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
    const char *former = NULL;
    arena_init(&arena);
    const struct mark mark = locate_mark(volume, owner, &arena);
    path_lock__take(&lock, mark.path);
    int status = place_marks__read(volume, owner, &arena, &former, err);
    if (status == STATUS_OK && lineage_compare(lineage, former) != LINEAGE_ANCESTOR) {
        status = replace_mark(mark, lineage, err);
    }
    path_lock__release(&lock);
    return status;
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
