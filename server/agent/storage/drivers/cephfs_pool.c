/* Creates, joins and leaves a cephfs pool; see cephfs.h. Members do this concurrently. Any thread; blocks on the
 * network. */
#include "cephfs.h"

#include "ceph_late.h"
#include "server/agent/system/files.h"
#include "server/agent/system/tools.h"
#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { COMMAND_MS = 60 * 1000, ACTIVE_MS = CEPHFS_TAKEOVER_MS, NO_SERVER_MS = 20 * 1000, POLL_MS = 1000 };

/* ---- the file system ---- */

#define RUN_CEPH(fs, out, err, ...)                                                                                    \
    tool__run_for((const char *const[]){"ceph", "--cluster", (fs)->ceph.cluster, "--id", (fs)->ceph.user,              \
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

static int inspect_file_system(const struct share *fs, struct cephfs_state *out, struct error *err)
{
    struct buf text = {0};
    const int status = RUN_CEPH(fs, &text, err, "fs", "dump");
    *out = cephfs__parse_state(&text, fs->ceph.name);
    buf_free(&text);
    return status;
}

static const char *osd_pool_name(const struct pool *pool, struct share *fs, const char *key, const char *suffix)
{
    const char *name = pools__key(pool->spec, key);
    return name != NULL ? name : arena_printf(&fs->arena, "%s-%s", fs->ceph.name, suffix);
}

/* Each of these commands succeeds if another member was faster. */
static int create_file_system(const struct pool *pool, struct share *fs, struct error *err)
{
    const char *metadata = osd_pool_name(pool, fs, "cephfs.meta_pool", "metadata");
    const char *data = osd_pool_name(pool, fs, "cephfs.data_pool", "data");
    const char *groups = pools__value(pool->spec, "cephfs.osd_pg_num");
    if (!pools__flag(pool->spec, "cephfs.create_missing")) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Ceph has no file system \"%s\"; to create it, set cephfs.create_missing=true", fs->ceph.name);
    }
    if (RUN_CEPH(fs, NULL, err, "osd", "pool", "create", metadata, groups) != STATUS_OK ||
        RUN_CEPH(fs, NULL, err, "osd", "pool", "create", data, groups) != STATUS_OK ||
        RUN_CEPH(fs, NULL, err, "fs", "new", fs->ceph.name, metadata, data) != STATUS_OK) {
        return error_prefix(err, "Failed to create CephFS \"%s\"", fs->ceph.name);
    }
    return STATUS_OK;
}

static int await_server(const struct share *fs, struct cephfs_state state, struct error *err)
{
    for (const int64_t begun_ms = time_mono_ms(); !state.active;) {
        if (time_mono_ms() - begun_ms > (state.has_server ? ACTIVE_MS : NO_SERVER_MS)) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "CephFS \"%s\" has no active metadata server",
                             fs->ceph.name);
        }
        usleep(POLL_MS * 1000);
        if (inspect_file_system(fs, &state, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

bool cephfs__may_mount_again(const struct share *fs, struct error *err)
{
    struct cephfs_state state = {0};
    return inspect_file_system(fs, &state, ERROR_IGNORED) == STATUS_OK && state.exists &&
           await_server(fs, state, err) == STATUS_OK;
}

static int provide_file_system(const struct pool *pool, struct share *fs, struct error *err)
{
    struct cephfs_state state = {0};
    if (inspect_file_system(fs, &state, err) != STATUS_OK ||
        (!state.exists && create_file_system(pool, fs, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return await_server(fs, state, err);
}

/* ---- the pool's directory in it ---- */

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

static int claim_path(const struct pool *pool, struct share *fs, struct error *err)
{
    if (is_empty(fs->mount) && symlink(share__pool_id(pool), share__path(fs, SHARE_OWNER, NULL)) != 0 &&
        errno != EEXIST) {
        return error_errno(err, errno, "Failed to write to CephFS \"%s\" as user \"%s\"", fs->ceph.name, fs->ceph.user);
    }
    const char *owner = share__read_owner(fs);
    if (!str_eq(owner, share__pool_id(pool))) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The path \"%s\" of CephFS \"%s\" %s", fs->path,
                         fs->ceph.name, str_empty(owner) ? "is not empty" : "is in use by another storage pool");
    }
    const char *member = share__path(fs, "members", fs->member);
    if (share__create_directories(fs, err) != STATUS_OK || dir_make(member, 0700, err) != STATUS_OK ||
        file_sync_parent(member, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ceph_late__unmark(pool, err);
}

/* A user whose permissions are limited to the path cannot mount its parent, so the path itself is tried first. */
static int mount_or_create_path(const struct pool *pool, struct share *fs, struct error *err)
{
    if (str_eq(fs->path, "/")) {
        return share__connect(fs, pool->host, err);
    }
    if (share__connect(fs, pool->host, ERROR_IGNORED) == STATUS_OK) {
        return STATUS_OK;
    }
    return cephfs__create_path(fs, err) == STATUS_OK ? share__connect(fs, pool->host, err) : (int)err->code;
}

static int join_path(const struct pool *pool, struct share *fs, struct error *err)
{
    if (ceph_late__is_requested(pool, fs->ceph.cluster)) {
        return ceph_late__mark(pool, err);
    }
    if (provide_file_system(pool, fs, err) != STATUS_OK || mount_or_create_path(pool, fs, err) != STATUS_OK) {
        return (int)err->code;
    }
    return claim_path(pool, fs, err);
}

int cephfs__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    struct share fs;
    const bool created = share__from_pool(pool, &fs, err) == STATUS_OK && join_path(pool, &fs, err) == STATUS_OK;
    const char *source = pools__key(pool->spec, "source");
    if (created) {
        answer[0] =
            (struct pool_answer){"source", xstrdup(source != NULL ? source : pools__key(pool->spec, "cephfs.path"))};
    }
    share__close(&fs);
    return created ? STATUS_OK : (int)err->code;
}

static int leave_path(const struct pool *pool, struct share *fs, struct error *err)
{
    if (!str_eq(share__read_owner(fs), share__pool_id(pool))) {
        return STATUS_OK;
    }
    if (pool_dir__remove_empty(share__path(fs, "members", fs->member), err) != STATUS_OK) {
        return (int)err->code;
    }
    if (pool_dir__remove_empty(share__path(fs, "members", NULL), ERROR_IGNORED) == STATUS_OK &&
        share__release_directories(fs, err) != STATUS_OK) {
        return (int)err->code;
    }
    return host__sync_dir(fs->mount, err);
}

/* A pool that cannot be mounted can still be deleted: its creation may have failed for that reason. */
static int leave_if_possible(const struct pool *pool, struct share *fs, struct error *err)
{
    struct error why = ERROR_INIT;
    if (ceph_late__is_marked(pool)) {
        return ceph_late__unmark(pool, err);
    }
    if (share__connect(fs, pool->host, &why) != STATUS_OK) {
        log_warn("pool.remove", "pool=%s text=\"%s\"", pool->spec->name, why.text);
        return STATUS_OK;
    }
    return leave_path(pool, fs, err);
}

int cephfs__remove(const struct pool *pool, struct error *err)
{
    struct share fs;
    const bool removed = (share__from_directory(pool->folder, &fs, ERROR_IGNORED) != STATUS_OK ||
                          leave_if_possible(pool, &fs, err) == STATUS_OK) &&
                         share__remove_local(&fs, err) == STATUS_OK;
    share__close(&fs);
    return removed ? STATUS_OK : (int)err->code;
}

/* Ceph itself evicts the client of a dead member. What that member has left must not delay its removal. */
int cephfs__update(const struct pool *pool, struct error *err)
{
    const char *member = share__removed_member(pool);
    if (member == NULL) {
        return STATUS_OK;
    }
    struct share fs;
    struct error why = ERROR_INIT;
    if (share__from_pool(pool, &fs, &why) != STATUS_OK || share__connect(&fs, pool->host, &why) != STATUS_OK ||
        share__adopt_work(pool, &fs, member, &why) != STATUS_OK ||
        pool_dir__remove_empty(share__path(&fs, "members", member), &why) != STATUS_OK) {
        log_warn("pool.update", "pool=%s text=\"%s\"", pool->spec->name, why.text);
    }
    share__close(&fs);
    return STATUS_OK;
}

int cephfs__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err)
{
    struct share fs;
    struct statvfs space = {0};
    int status = share__from_pool(pool, &fs, err) == STATUS_OK ? share__connect(&fs, pool->host, err) : (int)err->code;
    if (status == STATUS_OK && ceph_late__is_marked(pool)) {
        status = claim_path(pool, &fs, err);
    }
    if (status == STATUS_OK && statvfs(fs.mount, &space) != 0) {
        status = error_errno(err, errno, "Failed to inspect CephFS \"%s\"", fs.ceph.name);
    }
    *total = (int64_t)(space.f_blocks * space.f_frsize);
    *used = (int64_t)((space.f_blocks - space.f_bfree) * space.f_frsize);
    share__close(&fs);
    return status;
}
