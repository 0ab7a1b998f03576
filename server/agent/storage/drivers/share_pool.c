/* The pool's directory in a share, and its local one; see share.h. Any thread; blocks on the network. */
#include "share.h"

#include "server/agent/system/files.h"
#include <errno.h>
#include <limits.h>
#include <stdcountof.h>
#include <unistd.h>

enum { SHUTDOWN_ANSWER_MS = 10 * 1000 };

static const char *const directories[] = {"data", "custom", "snapshots", "work"};

const char *share__pool_id(const struct pool *pool)
{
    const char *id = pools__key(pool->spec, str_eq(pool->spec->driver, "nfs") ? "volatile.nfs.id" : "volatile.ceph.id");
    return id != NULL ? id : "-";
}

const char *share__read_owner(struct share *fs)
{
    char owner[NAME_MAX];
    share__refresh(fs, fs->root);
    const ssize_t length = readlink(share__path(fs, SHARE_OWNER, NULL), owner, sizeof owner);
    return arena_strndup(&fs->arena, owner, length > 0 ? (size_t)length : 0);
}

int share__create_directories(struct share *fs, struct error *err)
{
    for (size_t i = 0; i < countof(directories); i++) {
        if (dir_make(share__path(fs, directories[i], NULL), 0700, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Only empty directories are removed, so no data can be lost here. */
int share__release_directories(struct share *fs, struct error *err)
{
    for (size_t i = 0; i < countof(directories); i++) {
        if (pool_dir__remove_empty(share__path(fs, directories[i], NULL), ERROR_IGNORED) != STATUS_OK) {
            return STATUS_OK;
        }
    }
    const char *owner = share__path(fs, SHARE_OWNER, NULL);
    return unlink(owner) == 0 || errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to remove %s", owner);
}

int share__remove_local(struct share *fs, struct error *err)
{
    if (fs->kind != NULL &&
        (share__detach(fs, fs->mount, err) != STATUS_OK || pool_dir__remove_empty(fs->mount, err) != STATUS_OK ||
         dir_remove_all(arena_printf(&fs->arena, "%s/%s", fs->local, fs->kind->settings_file), err) != STATUS_OK)) {
        return (int)err->code;
    }
    return pool_dir__remove_empty(fs->local, err);
}

const char *share__removed_member(const struct pool *pool)
{
    const char *member = pools__key(pool->spec, "volatile.ceph.gone");
    return member != NULL && host__name_ok(member) && pools__key(pool->spec, "volatile.ceph.off") != NULL ? member
                                                                                                          : NULL;
}

/* Removing the last mount of a file system waits for its servers. */
void share__shut_down(const char *local)
{
    const struct share_wait wait = {.limit_ms = SHUTDOWN_ANSWER_MS, .again_ms = SHUTDOWN_ANSWER_MS};
    struct share fs;
    struct error err = ERROR_INIT;
    if (share__from_directory(local, &fs, &err) != STATUS_OK ||
        share__visit_stubs(&fs, share__unbind_stub, &err) != STATUS_OK ||
        ((fs.kind->detach_last != NULL || share__check(&fs, NULL, wait, NULL, ERROR_IGNORED) == STATUS_OK) &&
         share__detach(&fs, fs.mount, &err) != STATUS_OK)) {
        log_warn("pool.down", "path=%s text=\"%s\"", local, err.text);
    }
    share__close(&fs);
}
