/* Creates, joins and leaves a cephfs pool; see cephfs.h. Members do this concurrently. Any thread; blocks on the
 * network. */
#include "cephfs.h"

#include "ceph_late.h"
#include "layout.h"
#include "server/agent/system/files.h"
#include "server/agent/system/tools.h"
#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define OWNER ".covey-pool"

enum { COMMAND_MS = 60 * 1000, ACTIVE_MS = CEPHFS_TAKEOVER_MS, NO_SERVER_MS = 20 * 1000, POLL_MS = 1000 };

static const char *const directories[] = {"data", "custom", "snapshots", "work"};

/* ---- the file system ---- */

#define RUN_CEPH(fs, out, err, ...)                                                                                    \
    tool__run_for((const char *const[]){"ceph", "--cluster", (fs)->cluster, "--id", (fs)->user,                        \
                                        "--connect-timeout=30", "--format", "json", __VA_ARGS__, NULL},                \
                  NULL, out, COMMAND_MS, err)

struct cephfs_state cephfs__parse_state(const struct buf *text, const char *name)
{
    json_t *dump = json_loadb(text->data, text->len, 0, NULL), *one = NULL, *server = NULL;
    const char *key = NULL;
    size_t i = 0;
    struct cephfs_state state = {0};
    json_array_foreach(json_object_get(dump, "filesystems"), i, one)
    {
        const json_t *map = json_object_get(one, "mdsmap");
        const bool wanted = str_eq(json_string_value(json_object_get(map, "fs_name")), name);
        json_t *servers = wanted ? json_object_get(map, "info") : NULL;
        state.exists = state.exists || wanted;
        json_object_foreach(servers, key, server)
        {
            state.has_server = true;
            state.active = state.active || (str_eq(json_string_value(json_object_get(server, "state")), "up:active") &&
                                            json_object_get(server, "laggy_since") == NULL);
        }
    }
    json_decref(dump);
    return state;
}

static int inspect_file_system(const struct cephfs *fs, struct cephfs_state *out, struct error *err)
{
    struct buf text = {0};
    const int status = RUN_CEPH(fs, &text, err, "fs", "dump");
    *out = cephfs__parse_state(&text, fs->name);
    buf_free(&text);
    return status;
}

static const char *osd_pool_name(const struct pool *pool, struct cephfs *fs, const char *key, const char *suffix)
{
    const char *name = pools__key(pool->spec, key);
    return name != NULL ? name : arena_printf(&fs->arena, "%s-%s", fs->name, suffix);
}

/* Each of these commands succeeds if another member was faster. */
static int create_file_system(const struct pool *pool, struct cephfs *fs, struct error *err)
{
    const char *metadata = osd_pool_name(pool, fs, "cephfs.meta_pool", "metadata");
    const char *data = osd_pool_name(pool, fs, "cephfs.data_pool", "data");
    const char *groups = pools__value(pool->spec, "cephfs.osd_pg_num");
    if (!pools__flag(pool->spec, "cephfs.create_missing")) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Ceph has no file system \"%s\"; to create it, set cephfs.create_missing=true", fs->name);
    }
    if (RUN_CEPH(fs, NULL, err, "osd", "pool", "create", metadata, groups) != STATUS_OK ||
        RUN_CEPH(fs, NULL, err, "osd", "pool", "create", data, groups) != STATUS_OK ||
        RUN_CEPH(fs, NULL, err, "fs", "new", fs->name, metadata, data) != STATUS_OK) {
        return error_prefix(err, "Failed to create CephFS \"%s\"", fs->name);
    }
    return STATUS_OK;
}

static int await_server(const struct cephfs *fs, struct cephfs_state state, struct error *err)
{
    for (const int64_t begun_ms = time_mono_ms(); !state.active;) {
        if (time_mono_ms() - begun_ms > (state.has_server ? ACTIVE_MS : NO_SERVER_MS)) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "CephFS \"%s\" has no active metadata server", fs->name);
        }
        usleep(POLL_MS * 1000);
        if (inspect_file_system(fs, &state, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

bool cephfs__may_mount_again(const struct cephfs *fs, struct error *err)
{
    struct cephfs_state state = {0};
    return inspect_file_system(fs, &state, ERROR_IGNORED) == STATUS_OK && state.exists &&
           await_server(fs, state, err) == STATUS_OK;
}

static int provide_file_system(const struct pool *pool, struct cephfs *fs, struct error *err)
{
    struct cephfs_state state = {0};
    if (inspect_file_system(fs, &state, err) != STATUS_OK ||
        (!state.exists && create_file_system(pool, fs, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return await_server(fs, state, err);
}

/* ---- the pool's directory in it ---- */

static const char *pool_id(const struct pool *pool)
{
    const char *id = pools__key(pool->spec, "volatile.ceph.id");
    return id != NULL ? id : "-";
}

/* Returns "" if the directory has no owner. */
static const char *read_owner(struct cephfs *fs)
{
    char owner[NAME_MAX];
    const ssize_t length = readlink(cephfs__path(fs, OWNER, NULL), owner, sizeof owner);
    return arena_strndup(&fs->arena, owner, length > 0 ? (size_t)length : 0);
}

static bool is_empty(const char *path)
{
    DIR *directory = opendir(path);
    const struct dirent *entry = NULL;
    while (directory != NULL && (entry = readdir(directory)) != NULL &&
           (str_eq(entry->d_name, ".") || str_eq(entry->d_name, ".."))) {
    }
    const bool empty = directory != NULL && entry == NULL;
    if (directory != NULL) {
        closedir(directory);
    }
    return empty;
}

static int claim_path(const struct pool *pool, struct cephfs *fs, struct error *err)
{
    if (is_empty(fs->mount) && symlink(pool_id(pool), cephfs__path(fs, OWNER, NULL)) != 0 && errno != EEXIST) {
        return error_errno(err, errno, "Failed to write to CephFS \"%s\" as user \"%s\"", fs->name, fs->user);
    }
    const char *owner = read_owner(fs);
    if (!str_eq(owner, pool_id(pool))) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The path \"%s\" of CephFS \"%s\" %s", fs->path, fs->name,
                         str_empty(owner) ? "is not empty" : "is in use by another storage pool");
    }
    for (size_t i = 0; i < sizeof directories / sizeof *directories; i++) {
        if (dir_make(cephfs__path(fs, directories[i], NULL), 0700, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const char *member = cephfs__path(fs, "members", fs->member);
    if (dir_make(member, 0700, err) != STATUS_OK || file_sync_parent(member, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ceph_late__unmark(pool, err);
}

/* A user whose permissions are limited to the path cannot mount its parent, so the path itself is tried first. */
static int mount_or_create_path(const struct pool *pool, struct cephfs *fs, struct error *err)
{
    if (str_eq(fs->path, "/")) {
        return cephfs__connect(fs, pool->host, err);
    }
    if (cephfs__connect(fs, pool->host, ERROR_IGNORED) == STATUS_OK) {
        return STATUS_OK;
    }
    return cephfs__create_path(fs, err) == STATUS_OK ? cephfs__connect(fs, pool->host, err) : (int)err->code;
}

static int join_path(const struct pool *pool, struct cephfs *fs, struct error *err)
{
    if (ceph_late__is_requested(pool, fs->cluster)) {
        return ceph_late__mark(pool, err);
    }
    if (provide_file_system(pool, fs, err) != STATUS_OK || mount_or_create_path(pool, fs, err) != STATUS_OK) {
        return (int)err->code;
    }
    return claim_path(pool, fs, err);
}

int cephfs__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    struct cephfs fs;
    const bool created = cephfs__from_pool(pool, &fs, err) == STATUS_OK && join_path(pool, &fs, err) == STATUS_OK;
    const char *source = pools__key(pool->spec, "source");
    if (created) {
        answer[0] =
            (struct pool_answer){"source", xstrdup(source != NULL ? source : pools__key(pool->spec, "cephfs.path"))};
    }
    cephfs__close(&fs);
    return created ? STATUS_OK : (int)err->code;
}

/* The last member removes only empty directories, so no data can be lost here. */
static int leave_path(const struct pool *pool, struct cephfs *fs, struct error *err)
{
    if (!str_eq(read_owner(fs), pool_id(pool))) {
        return STATUS_OK;
    }
    if (pool_dir__remove_empty(cephfs__path(fs, "members", fs->member), err) != STATUS_OK) {
        return (int)err->code;
    }
    bool emptied = pool_dir__remove_empty(cephfs__path(fs, "members", NULL), ERROR_IGNORED) == STATUS_OK;
    for (size_t i = 0; i < sizeof directories / sizeof *directories && emptied; i++) {
        emptied = pool_dir__remove_empty(cephfs__path(fs, directories[i], NULL), ERROR_IGNORED) == STATUS_OK;
    }
    if (emptied && unlink(cephfs__path(fs, OWNER, NULL)) != 0 && errno != ENOENT) {
        return error_errno(err, errno, "Failed to release the path \"%s\" of CephFS \"%s\"", fs->path, fs->name);
    }
    return host__sync_dir(fs->mount, err);
}

/* A pool that cannot be mounted can still be deleted: its creation may have failed for that reason. */
static int remove_loaded(const struct pool *pool, struct cephfs *fs, struct error *err)
{
    struct error why = ERROR_INIT;
    if (ceph_late__is_marked(pool)) {
        if (ceph_late__unmark(pool, err) != STATUS_OK) {
            return (int)err->code;
        }
    } else if (cephfs__connect(fs, pool->host, &why) != STATUS_OK) {
        log_warn("pool.remove", "pool=%s text=\"%s\"", pool->spec->name, why.text);
    } else if (leave_path(pool, fs, err) != STATUS_OK) {
        return (int)err->code;
    }
    return cephfs__detach(fs->mount, err) == STATUS_OK ? pool_dir__remove_empty(fs->mount, err) : (int)err->code;
}

int cephfs__remove(const struct pool *pool, struct error *err)
{
    struct cephfs fs;
    const bool removed =
        (cephfs__from_directory(pool->folder, &fs, ERROR_IGNORED) != STATUS_OK ||
         remove_loaded(pool, &fs, err) == STATUS_OK) &&
        dir_remove_all(arena_printf(&fs.arena, "%s/" CEPHFS_SETTINGS, pool->folder), err) == STATUS_OK &&
        pool_dir__remove_empty(pool->folder, err) == STATUS_OK;
    cephfs__close(&fs);
    return removed ? STATUS_OK : (int)err->code;
}

/* Ceph itself evicts the client of a dead member. What that member has left must not delay its removal. */
int cephfs__update(const struct pool *pool, struct error *err)
{
    const char *member = pools__key(pool->spec, "volatile.ceph.gone");
    if (member == NULL || !host__name_ok(member) || pools__key(pool->spec, "volatile.ceph.off") == NULL) {
        return STATUS_OK;
    }
    struct cephfs fs;
    struct error why = ERROR_INIT;
    if (cephfs__from_pool(pool, &fs, &why) != STATUS_OK || cephfs__connect(&fs, pool->host, &why) != STATUS_OK ||
        cephfs__adopt_work(pool, &fs, member, &why) != STATUS_OK ||
        pool_dir__remove_empty(cephfs__path(&fs, "members", member), &why) != STATUS_OK) {
        log_warn("pool.update", "pool=%s text=\"%s\"", pool->spec->name, why.text);
    }
    cephfs__close(&fs);
    return STATUS_OK;
}

int cephfs__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err)
{
    struct cephfs fs;
    struct statvfs space = {0};
    int status =
        cephfs__from_pool(pool, &fs, err) == STATUS_OK ? cephfs__connect(&fs, pool->host, err) : (int)err->code;
    if (status == STATUS_OK && ceph_late__is_marked(pool)) {
        status = claim_path(pool, &fs, err);
    }
    if (status == STATUS_OK && statvfs(fs.mount, &space) != 0) {
        status = error_errno(err, errno, "Failed to inspect CephFS \"%s\"", fs.name);
    }
    *total = (int64_t)(space.f_blocks * space.f_frsize);
    *used = (int64_t)((space.f_blocks - space.f_bfree) * space.f_frsize);
    cephfs__close(&fs);
    return status;
}

static int unmount_volumes(struct cephfs *fs, size_t kind, struct error *err)
{
    const char *parent = arena_printf(&fs->arena, "%s/%s", fs->local, volumes__folder(kind));
    DIR *directory = opendir(parent);
    int status = STATUS_OK;
    for (const struct dirent *entry;
         directory != NULL && status == STATUS_OK && (entry = readdir(directory)) != NULL;) {
        if (!str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..")) {
            status = cephfs__detach(arena_printf(&fs->arena, "%s/%s", parent, entry->d_name), err);
        }
    }
    if (directory != NULL) {
        closedir(directory);
    }
    return status;
}

/* Removing the last mount of a file system waits for its servers. */
void cephfs__shut_down(const char *local)
{
    struct cephfs fs;
    struct error err = ERROR_INIT;
    if (cephfs__from_directory(local, &fs, &err) != STATUS_OK ||
        unmount_volumes(&fs, COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM, &err) != STATUS_OK ||
        unmount_volumes(&fs, COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT, &err) != STATUS_OK ||
        (cephfs__answers(&fs) && cephfs__detach(fs.mount, &err) != STATUS_OK)) {
        log_warn("pool.down", "path=%s text=\"%s\"", local, err.text);
    }
    cephfs__close(&fs);
}
