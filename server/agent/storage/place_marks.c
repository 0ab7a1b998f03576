/* See place_marks.h. The mark of POOL/KIND/ID is named KIND.ID, and has the owner, a space, and the lineage. */
#include "place_marks.h"

#include "proto/core/cleanup.h"
#include "server/agent/storage/drivers/path_lock.h"
#include "server/agent/system/files.h"
#include "server/model/storage/lineage.h"
#include <errno.h>
#include <string.h>
#include <unistd.h>

enum { MARK_BYTES_MAX = 4096 };

struct mark {
    const char *directory, *path;
};

static struct mark locate_mark(const char *volume, struct arena *arena)
{
    char *pool = arena_strdup(arena, volume), *id = strrchr(pool, '/');
    covey_assert(id != NULL);
    *id = '.';
    char *name = strrchr(pool, '/');
    covey_assert(name != NULL);
    *name++ = '\0';
    const char *directory = arena_printf(arena, "%s/" PLACE_MARKS, pool);
    return (struct mark){directory, arena_printf(arena, "%s/%s", directory, name)};
}

const char *place_marks__read(const char *volume, const char *owner, struct arena *arena)
{
    AUTO(buf_free) struct buf text = {0};
    const char *prefix = arena_printf(arena, "%s ", owner);
    if (file_read(locate_mark(volume, arena).path, MARK_BYTES_MAX, &text, ERROR_IGNORED) != STATUS_OK ||
        text.len == 0 || !str_prefix(text.data, prefix)) {
        return "";
    }
    return arena_strdup(arena, text.data + strlen(prefix));
}

static int replace_mark(struct mark mark, const char *text, struct error *err)
{
    struct error why = ERROR_INIT;
    if (dir_make(mark.directory, 0700, &why) == STATUS_OK &&
        file_write_atomic(mark.path, text, strlen(text), 0600, &why) == STATUS_OK) {
        return STATUS_OK;
    }
    log_info("volume.place", "path=%s text=\"%s\"", mark.path, why.text);
    if (access(mark.directory, F_OK) < 0 && errno == ENOENT) {
        return STATUS_OK;
    }
    if (unlink(mark.path) < 0 && errno != ENOENT) {
        return error_errno(err, errno, "Failed to remove %s", mark.path);
    }
    return host__sync_dir(mark.directory, err);
}

/* The request of a cancelled update or of a former leader may arrive after that of a later update. */
int place_marks__write(const char *volume, const char *owner, const char *lineage, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    struct path_lock lock;
    arena_init(&arena);
    const struct mark mark = locate_mark(volume, &arena);
    path_lock__take(&lock, mark.path);
    const bool is_late = lineage_compare(lineage, place_marks__read(volume, owner, &arena)) == LINEAGE_ANCESTOR;
    const int status = is_late ? STATUS_OK : replace_mark(mark, arena_printf(&arena, "%s %s", owner, lineage), err);
    path_lock__release(&lock);
    return status;
}

void place_marks__remove(const char *volume)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    (void)unlink(locate_mark(volume, &arena).path); /* most volumes have none, and the pool's deletion removes any */
}
