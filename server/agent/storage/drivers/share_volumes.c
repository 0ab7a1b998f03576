/* The volumes of a share; see share.h for the layout. A link in work/ always exists before its target and outlasts it,
 * so no crash leaves data that nothing names. Any thread. */
#include "share.h"

#include "layout.h"
#include "path_lock.h"
#include "server/agent/system/files.h"
#include "server/model/instances/id_ranges.h"
#include "server/model/storage/nfs_rules.h"
#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define WORK_MARK VOLUME_MARKS "work" /* in a stub: the name of its link in work/ */
#define SNAPSHOTS "/.snap/"

/* ---- stubs and links ---- */

static const char *name_of(const char *path)
{
    return strrchr(path, '/') + 1;
}

static bool is_temporary(const char *path)
{
    return name_of(path)[0] == '.';
}

/* Returns "KIND/ID", which also names the volume's link. */
static const char *key_of(const struct share *fs, const char *path)
{
    return path + strlen(fs->local) + 1;
}

/* Returns the name of a new link in work/. The link of a volume that is replaced or dropped has its former key too. */
static const char *new_work(struct share *fs, const char *path)
{
    char hex[17];
    random_hex(hex, 8);
    if (path == NULL) {
        return arena_printf(&fs->arena, "%s-%s", fs->member, hex);
    }
    const char *key = key_of(fs, path);
    return arena_printf(&fs->arena, "%s-%s@%.*s@%s", fs->member, hex, (int)strcspn(key, "/"), key, name_of(path));
}

/* The stub must not be mounted. */
static int mark_stub(struct share *fs, const char *stub, const char *work, struct error *err)
{
    return file_write_atomic(arena_printf(&fs->arena, "%s/" WORK_MARK, stub), work, strlen(work), 0600, err);
}

/* Returns the path of the link in work/, or NULL if the stub has none. The stub must not be mounted. */
static const char *work_of_stub(struct share *fs, const char *stub)
{
    struct buf text = {0};
    const bool marked =
        file_read(arena_printf(&fs->arena, "%s/" WORK_MARK, stub), NAME_MAX, &text, ERROR_IGNORED) == STATUS_OK &&
        text.len > 0;
    const char *link = marked ? share__path(fs, "work", text.data) : NULL;
    buf_free(&text);
    return link;
}

/* Sets *target to "../data/…", or to NULL if there is no such link. */
static int read_link(struct share *fs, const char *link, const char **target, struct error *err)
{
    char text[PATH_MAX];
    share__refresh(fs, arena_strndup(&fs->arena, link, (size_t)(name_of(link) - 1 - link)));
    const ssize_t length = readlink(link, text, sizeof text);
    *target = length > 0 ? arena_strndup(&fs->arena, text, (size_t)length) : NULL;
    if (length < 0 && errno != ENOENT) {
        return error_errno(err, errno, "Failed to read %s", link);
    }
    if (*target != NULL &&
        (!str_prefix(*target, "../data/") || !host__name_ok(name_of(*target)) || strstr(*target + 1, "..") != NULL)) {
        return error_set(err, STATUS_DATA_LOSS, "The link %s is damaged", link);
    }
    return STATUS_OK;
}

static const char *resolve(struct share *fs, const char *target)
{
    return share__path(fs, target + strlen("../"), NULL);
}

static int create_link(const char *target, const char *link, struct error *err)
{
    return symlink(target, link) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to create %s", link);
}

static int move_link(const char *from, const char *to, struct error *err)
{
    return rename(from, to) == 0 ? file_sync_parent(to, err) : error_errno(err, errno, "Failed to create %s", to);
}

static int bind_stub(struct share *fs, const char *target, const char *stub, struct error *err)
{
    share__refresh(fs, resolve(fs, target));
    return share__bind(fs, resolve(fs, target), stub, err);
}

/* Returns the existing directory that the request names for this volume, or NULL. */
static const char *existing_directory(const struct pool *pool, struct share *fs, const char *path)
{
    return fs->kind->open_existing != NULL
               ? pools__key(pool->spec, arena_printf(&fs->arena, POOL_DIRECTORY_OF "%s", name_of(path)))
               : NULL;
}

/* Runs `work` while the volume's file system answers. */
static int with_volume(const char *path, struct host *host,
                       int (*work)(struct share *fs, struct host *host, const char *path, struct error *err),
                       struct error *err)
{
    struct share fs;
    const bool done = share__from_volume(path, &fs, err) == STATUS_OK && share__connect(&fs, host, err) == STATUS_OK &&
                      work(&fs, host, path, err) == STATUS_OK;
    share__close(&fs);
    return done ? STATUS_OK : (int)err->code;
}

/* Needs share__close(), after a failure too. */
static int open_pool(const struct pool *pool, struct share *out, struct error *err)
{
    return share__from_pool(pool, out, err) == STATUS_OK ? share__connect(out, pool->host, err) : (int)err->code;
}

/* ---- creating ---- */

static int begin_work(struct share *fs, const char *stub, const char *work, const char *target, struct error *err)
{
    if (pool_dir__create_volume(stub, err) != STATUS_OK || mark_stub(fs, stub, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    return create_link(target, share__path(fs, "work", work), err);
}

static int create_directory(const struct pool *pool, struct share *fs, const char *stub, struct error *err)
{
    const char *work = new_work(fs, NULL), *target = arena_printf(&fs->arena, "../data/%s", work);
    if (str_prefix(key_of(fs, stub), volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_ROOT))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The driver %s has only custom volumes", pool->driver->name);
    }
    if ((fs->kind->prepare != NULL && fs->kind->prepare(pool, fs, err) != STATUS_OK) ||
        begin_work(fs, stub, work, target, err) != STATUS_OK ||
        pool_dir__create_volume(resolve(fs, target), err) != STATUS_OK ||
        (fs->kind->set_up_directory != NULL && fs->kind->set_up_directory(resolve(fs, target), err) != STATUS_OK)) {
        return (int)err->code;
    }
    return bind_stub(fs, target, stub, err);
}

int share__create_volume(const struct pool *pool, const char *path, int64_t bytes, struct error *err)
{
    struct share fs;
    const int status = open_pool(pool, &fs, err) == STATUS_OK ? create_directory(pool, &fs, path, err) : (int)err->code;
    share__close(&fs);
    return status;
}

/* Every client adds the data that it has cached at this instant to the snapshot. */
static int create_snapshot(struct share *fs, const char *volume, const char *stub, struct error *err)
{
    const char *origin = NULL, *work = new_work(fs, NULL);
    if (read_link(fs, share__path(fs, key_of(fs, volume), NULL), &origin, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (origin == NULL) {
        return error_set(err, STATUS_NOT_FOUND, "The volume was removed meanwhile");
    }
    const char *target = arena_printf(&fs->arena, "%s" SNAPSHOTS "%s", origin, work);
    if (begin_work(fs, stub, work, target, err) != STATUS_OK ||
        fs->kind->create_snapshot(resolve(fs, target), err) != STATUS_OK) {
        return (int)err->code;
    }
    return bind_stub(fs, target, stub, err);
}

int share__snapshot_volume(const struct pool *pool, const char *from, const char *to, struct error *err)
{
    struct share fs;
    const int status = open_pool(pool, &fs, err) == STATUS_OK ? create_snapshot(&fs, from, to, err) : (int)err->code;
    share__close(&fs);
    return status;
}

/* ---- publishing ---- */

/* The stub at `path` keeps the volume that is replaced, and is dropped next. */
static int keep_replaced(struct share *fs, const char *path, const char *target, struct error *err)
{
    const char *work = new_work(fs, path);
    if (share__detach(fs, path, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (access(path, F_OK) != 0) {
        return error_set(err, STATUS_ABORTED, "Another member has created the volume meanwhile");
    }
    return mark_stub(fs, path, work, err) == STATUS_OK ? create_link(target, share__path(fs, "work", work), err)
                                                       : (int)err->code;
}

/* Makes the target of the unmounted `stub` the volume at `path`. */
static int publish(const struct pool *pool, struct share *fs, const char *stub, const char *path, struct error *err)
{
    if (existing_directory(pool, fs, path) != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The contents of an existing directory cannot be replaced");
    }
    const char *link = share__path(fs, key_of(fs, path), NULL), *work = work_of_stub(fs, stub), *replaced = NULL;
    if (work == NULL) {
        return error_set(err, STATUS_DATA_LOSS, "%s has lost its marker", stub);
    }
    if (read_link(fs, link, &replaced, err) != STATUS_OK ||
        (replaced != NULL && keep_replaced(fs, path, replaced, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return move_link(work, link, err);
}

/* A mount point cannot be renamed. A temporary volume keeps its link in work/. */
int share__publish_volume(const struct pool *pool, const char *volume, const char *path, struct error *err)
{
    struct share fs;
    if (!is_temporary(path)) {
        crash_point("cephfs:filled");
    }
    const bool shared = open_pool(pool, &fs, err) == STATUS_OK && share__detach(&fs, volume, err) == STATUS_OK &&
                        (is_temporary(path) || publish(pool, &fs, volume, path, err) == STATUS_OK);
    share__close(&fs);
    return shared ? STATUS_OK : (int)err->code;
}

static int withdraw(struct share *fs, const char *stub, const char *path, struct error *err)
{
    const char *link = share__path(fs, key_of(fs, path), NULL), *replaced = work_of_stub(fs, path), *target = NULL;
    const char *work = new_work(fs, path);
    if (read_link(fs, link, &target, err) != STATUS_OK || mark_stub(fs, stub, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (replaced == NULL || target == NULL) {
        return target != NULL ? move_link(link, share__path(fs, "work", work), err) : STATUS_OK;
    }
    return create_link(target, share__path(fs, "work", work), err) == STATUS_OK ? move_link(replaced, link, err)
                                                                                : (int)err->code;
}

int share__withdraw_volume(const struct pool *pool, const char *volume, const char *path, struct error *err)
{
    if (is_temporary(path)) {
        return STATUS_OK;
    }
    struct share fs;
    const int status = open_pool(pool, &fs, err) == STATUS_OK ? withdraw(&fs, volume, path, err) : (int)err->code;
    share__close(&fs);
    return status;
}

/* ---- using ---- */

static int bind_temporary(struct share *fs, const char *stub, struct error *err)
{
    const char *work = share__is_mounted(stub) ? NULL : work_of_stub(fs, stub), *target = NULL;
    if (work != NULL && read_link(fs, work, &target, err) != STATUS_OK) {
        return (int)err->code;
    }
    return target != NULL ? bind_stub(fs, target, stub, err) : STATUS_OK;
}

/* A crash between the two steps of a replacement or a removal leaves the stub with a link in work/. */
static int discard_stub(const struct pool *pool, struct share *fs, const char *stub, struct error *err)
{
    if (share__unbind_stub(fs, stub, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *work = work_of_stub(fs, stub);
    struct stat link;
    if (work == NULL || lstat(work, &link) != 0) {
        return share__remove_stub(fs, stub, err);
    }
    const char *dropped =
        arena_printf(&fs->arena, "%.*s" VOLUME_UNFINISHED "%s", (int)(name_of(stub) - stub), stub, new_work(fs, NULL));
    if (rename(stub, dropped) != 0) {
        return error_errno(err, errno, "Failed to create %s", dropped);
    }
    return pool->drop_volume(pool->host, dropped, err);
}

static int bind_current(const struct pool *pool, struct share *fs, const char *stub, struct error *err)
{
    const char *target = NULL, *existing = existing_directory(pool, fs, stub);
    if (existing != NULL) {
        return share__bind_existing(fs, stub, existing, err);
    }
    if (read_link(fs, share__path(fs, key_of(fs, stub), NULL), &target, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (target != NULL && share__is_bound(fs, resolve(fs, target), stub)) {
        return STATUS_OK;
    }
    if (discard_stub(pool, fs, stub, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (target == NULL) {
        return STATUS_OK;
    }
    return dir_make(stub, 0700, err) == STATUS_OK ? bind_stub(fs, target, stub, err) : (int)err->code;
}

int share__find_volume(const struct pool *pool, const char *path, struct error *err)
{
    struct share fs;
    struct path_lock lock;
    int status = open_pool(pool, &fs, err);
    if (status == STATUS_OK) {
        path_lock__take(&lock, path);
        status = is_temporary(path) ? bind_temporary(&fs, path, err) : bind_current(pool, &fs, path, err);
        path_lock__release(&lock);
    }
    share__close(&fs);
    return status;
}

static int list_links(struct share *fs, const char *kind, json_t *names, struct error *err)
{
    share__refresh(fs, share__path(fs, kind, NULL));
    DIR *directory = opendir(share__path(fs, kind, NULL));
    if (directory == NULL) {
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to list %s", share__path(fs, kind, NULL));
    }
    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
        if (entry->d_name[0] != '.') {
            json_array_append_new(names, json_string(entry->d_name));
        }
    }
    closedir(directory);
    return STATUS_OK;
}

int share__list_volumes(const struct pool *pool, size_t kind, json_t *ids, struct error *err)
{
    struct share fs;
    const int status =
        open_pool(pool, &fs, err) == STATUS_OK ? list_links(&fs, volumes__folder(kind), ids, err) : (int)err->code;
    share__close(&fs);
    return status;
}

/* Does not need the file system. Needs share__close(), after a failure too. */
static int unbind_volume(const char *path, struct share *out, struct error *err)
{
    return share__from_volume(path, out, err) == STATUS_OK ? share__unbind_stub(out, path, err) : (int)err->code;
}

/* A stub with a marker stays for discard_stub(), which needs the file system. */
int share__unlock_volume(const struct host *host, const char *path, struct error *err)
{
    if (!share__has_volume(path)) {
        return STATUS_OK;
    }
    struct path_lock lock;
    struct share fs;
    path_lock__take(&lock, path);
    int status = unbind_volume(path, &fs, err);
    if (status == STATUS_OK && work_of_stub(&fs, path) == NULL) {
        status = share__remove_stub(&fs, path, err);
    }
    path_lock__release(&lock);
    share__close(&fs);
    return status;
}

int share__release_volume(const struct pool *pool, const char *path, struct error *err)
{
    struct share fs;
    struct path_lock lock;
    int status = open_pool(pool, &fs, err);
    if (status == STATUS_OK) {
        path_lock__take(&lock, path);
        status = discard_stub(pool, &fs, path, err);
        path_lock__release(&lock);
    }
    share__close(&fs);
    return status;
}

/* ---- removing ---- */

static int unpublish(struct share *fs, struct host *host, const char *stub, struct error *err)
{
    const char *link = share__path(fs, key_of(fs, stub), NULL), *work = new_work(fs, stub), *target = NULL;
    if (read_link(fs, link, &target, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (target == NULL) {
        return STATUS_OK;
    }
    return mark_stub(fs, stub, work, err) == STATUS_OK ? move_link(link, share__path(fs, "work", work), err)
                                                       : (int)err->code;
}

/* The daemon's start drops temporary volumes, which must not need the file system. */
int share__forget_volume(const char *path, struct error *err)
{
    if (!share__has_volume(path)) {
        return STATUS_OK;
    }
    struct share fs;
    const int status = unbind_volume(path, &fs, err);
    share__close(&fs);
    if (status != STATUS_OK) {
        return status;
    }
    return is_temporary(path) || access(path, F_OK) != 0 ? STATUS_OK : with_volume(path, NULL, unpublish, err);
}

/* Sets *published if the volume that the link was created for still has this target. */
static int check_published(struct share *fs, const char *work, const char *target, bool *published, struct error *err)
{
    const char *former = strchr(name_of(work), '@'), *current = NULL;
    char *key = former != NULL ? arena_strdup(&fs->arena, former + 1) : NULL;
    if (key != NULL && strchr(key, '@') != NULL) {
        *strchr(key, '@') = '/';
        if (read_link(fs, share__path(fs, key, NULL), &current, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    *published = str_eq(current, target);
    return STATUS_OK;
}

static int empty_directory(struct share *fs, struct host *host, const char *path, struct error *err)
{
    DIR *directory = opendir(path);
    if (directory == NULL) {
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to list %s", path);
    }
    int status = STATUS_OK;
    for (const struct dirent *entry; status == STATUS_OK && (entry = readdir(directory)) != NULL;) {
        const char *child = arena_printf(&fs->arena, "%s/%s", path, entry->d_name);
        if (!str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..")) {
            const bool may_be_directory =
                entry->d_type == DT_DIR || (entry->d_type == DT_UNKNOWN && unlink(child) != 0);
            status = may_be_directory ? pool_dir__remove(host, child, err) : dir_remove_all(child, err);
        }
    }
    closedir(directory);
    return status;
}

/* A volume's directory is never empty, so only one that was dropped is removed with its last snapshot. */
static int destroy_target(struct share *fs, struct host *host, const char *target, struct error *err)
{
    const char *path = resolve(fs, target), *snapshots = strstr(path + strlen(fs->mount), SNAPSHOTS);
    if ((snapshots != NULL ? pool_dir__remove_empty(path, err) : empty_directory(fs, host, path, err)) != STATUS_OK) {
        return (int)err->code;
    }
    const char *directory = snapshots != NULL ? arena_strndup(&fs->arena, path, (size_t)(snapshots - path)) : path;
    return rmdir(directory) == 0 || errno == ENOENT || errno == ENOTEMPTY
               ? STATUS_OK
               : error_errno(err, errno, "Failed to remove %s", directory);
}

static int finish_work(struct share *fs, struct host *host, const char *stub, struct error *err)
{
    const char *work = work_of_stub(fs, stub), *target = NULL;
    bool published = false;
    if (work != NULL && read_link(fs, work, &target, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (target == NULL) {
        return STATUS_OK;
    }
    if (check_published(fs, work, target, &published, err) != STATUS_OK ||
        (!published && destroy_target(fs, host, target, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return unlink(work) == 0 || errno == ENOENT ? file_sync_parent(work, err)
                                                : error_errno(err, errno, "Failed to remove %s", work);
}

/* Deleting a pool can race with the background removal of its volumes. */
int share__remove_volume(struct host *host, const char *path, struct error *err)
{
    if (!share__has_volume(path)) {
        return error_set(err, STATUS_UNIMPLEMENTED, "%s is not on a network file system", path);
    }
    struct path_lock lock;
    struct share fs;
    path_lock__take(&lock, path);
    const bool removed = unbind_volume(path, &fs, err) == STATUS_OK &&
                         (work_of_stub(&fs, path) == NULL || with_volume(path, host, finish_work, err) == STATUS_OK) &&
                         share__remove_stub(&fs, path, err) == STATUS_OK;
    path_lock__release(&lock);
    share__close(&fs);
    return removed ? STATUS_OK : (int)err->code;
}

/* The link gets this member's name first, so that its former owner can no longer publish the target. */
static int adopt_link(const struct pool *pool, struct share *fs, const char *name, struct error *err)
{
    const char *work = arena_printf(&fs->arena, "%s%s", fs->member, strchr(name, '-'));
    const char *stub =
        arena_printf(&fs->arena, "%s/%s/" VOLUME_UNFINISHED "%s", fs->local,
                     volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM), new_work(fs, NULL));
    if (pool_dir__create_volume(stub, err) != STATUS_OK || mark_stub(fs, stub, work, err) != STATUS_OK ||
        move_link(share__path(fs, "work", name), share__path(fs, "work", work), err) != STATUS_OK) {
        return (int)err->code;
    }
    return pool->drop_volume(pool->host, stub, err);
}

int share__adopt_work(const struct pool *pool, struct share *fs, const char *member, struct error *err)
{
    json_t *names = json_array();
    const char *prefix = arena_printf(&fs->arena, "%s-", member);
    int status = list_links(fs, "work", names, err);
    for (size_t i = 0; i < json_array_size(names) && status == STATUS_OK; i++) {
        const char *name = json_string_value(json_array_get(names, i));
        status = str_prefix(name, prefix) ? adopt_link(pool, fs, name, err) : STATUS_OK;
    }
    json_decref(names);
    return status;
}
