/* See deltas.h. A delta has the segments that `record-changes` has written, each of which may be applied again after
 * an interruption. Its base has one marker for each delta. */
#include "deltas.h"

#include "idmaps.h"
#include "server/agent/storage/drivers/path_lock.h"
#include "server/agent/system/conditions.h"
#include "server/agent/system/files.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/limits.h"
#include "volume_descriptions.h"
#include "volume_scan.h"
#include <dirent.h>
#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define RECORD VOLUME_MARKS "delta"        /* in a delta: JSON with its base, scope and limit */
#define COMPLETE VOLUME_MARKS "complete"   /* in a delta that may be merged */
#define SUCCESSOR VOLUME_MARKS "delta-of." /* in a base; the ID of the delta follows */

enum { GROWTH_PERCENT = 200 }; /* the source may be much larger than its former replica */

struct delta {
    struct arena arena;
    const char *path, *base;
    enum copy_scope scope;
    int64_t limit;
};

static const char *id_of(const char *path)
{
    return strrchr(path, '/') + 1;
}

static char *sibling_of(const char *path, const char *id, struct arena *arena)
{
    return arena_printf(arena, "%.*s%s", (int)(id_of(path) - path), path, id);
}

static bool has_file(const char *folder, const char *name)
{
    char *path = xasprintf("%s/%s", folder, name);
    const bool exists = access(path, F_OK) == 0;
    free(path);
    return exists;
}

/* Returns the sorted paths of the files whose names have this prefix. A missing directory has none. */
static int list_files(const char *folder, const char *prefix, char ***out, size_t *count, struct arena *arena,
                      struct error *err)
{
    struct dirent **entries = NULL;
    const int found = scandir(folder, &entries, NULL, alphasort);
    *out = NULL;
    *count = 0;
    if (found < 0) {
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to list %s", folder);
    }
    for (int i = 0; i < found; i++) {
        if (str_prefix(entries[i]->d_name, prefix)) {
            *out = arena_grow(arena, *out, *count, sizeof **out);
            (*out)[(*count)++] = arena_printf(arena, "%s/%s", folder, entries[i]->d_name);
        }
        free(entries[i]);
    }
    free(entries);
    return STATUS_OK;
}

static int remove_file(const char *path, struct error *err)
{
    return unlink(path) == 0 || errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to remove %s", path);
}

/* The caller clears out->arena, after a failure too. */
static int read_delta(const char *path, struct delta *out, struct error *err)
{
    *out = (struct delta){.path = path, .base = ""};
    arena_init(&out->arena);
    json_t *record = json_load_file(arena_printf(&out->arena, "%s/" RECORD, path), 0, NULL);
    const char *base = "";
    json_int_t limit = 0;
    int scope = 0;
    const bool valid = json_unpack(record, "{s:s, s:i, s:I}", "base", &base, "scope", &scope, "limit", &limit) == 0 &&
                       host__name_ok(base);
    out->base = sibling_of(path, base, &out->arena);
    out->scope = (enum copy_scope)scope;
    out->limit = limit;
    json_decref(record);
    return valid ? STATUS_OK : error_set(err, STATUS_DATA_LOSS, "%s/" RECORD " is damaged", path);
}

bool deltas__is_delta(const char *path)
{
    return has_file(path, RECORD);
}

char *deltas__segment_directory(const char *path)
{
    return xasprintf("%s%s", path, has_file(path, "rootfs") ? "/rootfs" : "");
}

bool deltas__are_needed(struct host *host, const PoolSpec *spec, const char *base)
{
    struct pool pool;
    const bool needed = pool__open(host, spec, &pool, ERROR_IGNORED) == STATUS_OK && !pool__clones(&pool) &&
                        !pool.driver->shared &&
                        !volume_scan__fits(&pool, volume_scan__copy_bytes(&pool, base), GROWTH_PERCENT);
    pool__close(&pool);
    return needed;
}

/* ---- recording ---- */

static int write_marks(const struct volume_plan *plan, const char *folder, int64_t limit, struct error *err)
{
    const struct volume_content *content = plan->content;
    char *record = xasprintf("%s/" RECORD, folder),
         *successor = xasprintf("%s/" SUCCESSOR "%s", content->delta_of, id_of(plan->path)),
         *text = xasprintf("{\"base\":\"%s\",\"scope\":%d,\"limit\":%lld}", id_of(content->delta_of),
                           (int)content->delta_scope, (long long)limit);
    const bool written = file_write_atomic(record, text, strlen(text), 0600, err) == STATUS_OK &&
                         file_write_atomic(successor, "", 0, 0600, err) == STATUS_OK;
    free(record);
    free(successor);
    free(text);
    return written ? STATUS_OK : (int)err->code;
}

/* The directory of a pool with sized volumes is small, so the segments get a volume. The instance's other volumes may
 * need deltas too. */
static int create_directory(const struct pool *pool, const char *folder, struct error *err)
{
    int64_t used = 0, total = 0;
    if (pool->driver->sized && pool->driver->space(pool, &used, &total, err) != STATUS_OK) {
        return (int)err->code;
    }
    return pool->driver->volume_make(pool, folder, (total - used) / 2, err);
}

int deltas__begin(const struct volume_plan *plan, const char *folder, int64_t limit, struct error *err)
{
    const char *base = plan->content->delta_of;
    const size_t parent = (size_t)(id_of(base) - base);
    if (parent != (size_t)(id_of(plan->path) - plan->path) || strncmp(base, plan->path, parent) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A volume can only replace one of its own pool and kind");
    }
    /* A resize can fail for lack of space, so it must not wait for the merge. */
    if ((plan->pool->driver->sized && volumes__set_limit(plan->pool, base, limit, err) != STATUS_OK) ||
        create_directory(plan->pool, folder, err) != STATUS_OK) {
        return (int)err->code;
    }
    log_info("volume.delta", "volume=%s base=%s", id_of(plan->path), id_of(base));
    return write_marks(plan, folder, limit, err);
}

static int mark_complete(struct delta *delta, struct error *err)
{
    struct path_lock lock;
    path_lock__take(&lock, delta->base);
    const int status =
        has_file(delta->base, arena_printf(&delta->arena, SUCCESSOR "%s", id_of(delta->path)))
            ? file_write_atomic(arena_printf(&delta->arena, "%s/" COMPLETE, delta->path), "", 0, 0600, err)
            : error_set(err, STATUS_ABORTED, "The former replica was deleted meanwhile");
    path_lock__release(&lock);
    return status;
}

int deltas__complete(const char *path, struct error *err)
{
    if (!deltas__is_delta(path)) {
        return STATUS_OK;
    }
    struct delta delta;
    const bool marked = read_delta(path, &delta, err) == STATUS_OK && mark_complete(&delta, err) == STATUS_OK;
    arena_clear(&delta.arena);
    return marked ? STATUS_OK : (int)err->code;
}

/* ---- failed merges ---- */

/* The leader counts a replica as unusable while one of its volumes is the part of such a condition. `failure` is NULL
 * once the delta is merged or deleted. */
static void report_merge(const char *pool, const char *path, const struct error *failure)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* no other code sets this kind on a member */
    struct arena arena;
    size_t count = 0;
    arena_init(&arena);
    pthread_mutex_lock(&lock);
    const struct condition_list before = conditions_list(false, &arena);
    struct condition *list = arena_alloc(&arena, (before.count + 1) * sizeof *list);
    for (size_t i = 0; i < before.count; i++) {
        if (!str_eq(before.items[i].part, id_of(path))) {
            list[count++] = before.items[i];
        }
    }
    if (failure != NULL) {
        list[count++] = (struct condition){
            .kind = WARNING_POOL_UNWRITABLE,
            .object = CONDITION_POOL,
            .name = pool,
            .part = id_of(path),
            .cause = arena_printf(&arena, "The changes to a replica cannot be applied: %s.", failure->text)};
    }
    conditions_replace(WARNING_POOL_UNWRITABLE, false, list, count); /* also resolves those of a former daemon */
    pthread_mutex_unlock(&lock);
    arena_clear(&arena);
}

void deltas__report_unmerged(const char *pool, const char *path)
{
    if (has_file(path, COMPLETE) && deltas__is_delta(path)) {
        struct error pending = ERROR_INIT;
        error_set(&pending, STATUS_ABORTED, "The member was restarted, and will try again");
        report_merge(pool, path, &pending);
    }
}

/* ---- merging ---- */

static int apply_segment(struct host *host, const struct delta *delta, const char *directory, const char *segment,
                         struct error *err)
{
    struct id_ranges ids = {0};
    if (delta->scope == COPY_MAPPED && id_ranges_of_volume(delta->base, host->map.size, &ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *arguments = json_pack("{s:s, s:i, s:o, s:s, s:b}", "target", delta->base, "scope", (int)delta->scope, "ids",
                                  id_ranges_json(&ids), "stream", segment, "recorded", true);
    id_ranges_free(&ids);
    if (host__helper(host, "apply-changes", arguments, HELPER_TRANSFER_MS_MAX, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("delta:applied");
    if (remove_file(segment, err) != STATUS_OK) {
        return (int)err->code;
    }
    return host__sync_dir(directory, err); /* it must not be applied again after a later segment */
}

static int apply_segments(struct host *host, struct delta *delta, struct error *err)
{
    char **segments = NULL;
    size_t count = 0;
    char *directory = deltas__segment_directory(delta->path);
    int status = list_files(directory, VOLUME_MARKS COPY_SEGMENT_PREFIX, &segments, &count, &delta->arena, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = apply_segment(host, delta, directory, segments[i], err);
    }
    free(directory);
    return status;
}

static int carry_over(struct delta *delta, const char *name, struct error *err)
{
    const char *from = arena_printf(&delta->arena, "%s/%s", delta->path, name),
               *to = arena_printf(&delta->arena, "%s/%s", delta->base, name);
    if (access(from, F_OK) != 0) {
        return remove_file(to, err);
    }
    struct buf text = {0};
    const bool copied = file_read(from, VOLUME_DESCRIPTION_BYTES_MAX, &text, err) == STATUS_OK &&
                        file_write_atomic(to, text.data, text.len, 0600, err) == STATUS_OK;
    buf_free(&text);
    return copied ? STATUS_OK : (int)err->code;
}

/* A quota would count a file that arrives before another shrinks. */
static int set_quota(const struct pool *pool, const char *path, int64_t limit, struct error *err)
{
    return pool->driver->sized ? STATUS_OK : volumes__set_limit(pool, path, limit, err);
}

/* Markers of deltas are left in the merged volume until this point, so that a crash cannot let the base be deleted. */
static void remove_successor_marks(struct delta *delta)
{
    char **marks = NULL;
    size_t count = 0;
    list_files(delta->path, SUCCESSOR, &marks, &count, &delta->arena, ERROR_IGNORED); /* stale ones do no harm */
    for (size_t i = 0; i < count; i++) {
        remove_file(marks[i], ERROR_IGNORED);
    }
}

static int merge_complete(const struct pool *pool, struct delta *delta, struct error *err)
{
    if (!has_file(delta->base, "rootfs")) {
        return error_set(err, STATUS_DATA_LOSS, "The replica that the volume replaces is missing");
    }
    if ((pool->driver->volume_mount != NULL && pool->driver->volume_mount(delta->base, err) != STATUS_OK) ||
        set_quota(pool, delta->base, 0, err) != STATUS_OK || apply_segments(pool->host, delta, err) != STATUS_OK ||
        carry_over(delta, VOLUME_OWNER_MARK, err) != STATUS_OK || carry_over(delta, "backup.yaml", err) != STATUS_OK ||
        set_quota(pool, delta->base, delta->limit, err) != STATUS_OK ||
        volumes__exchange(delta->base, delta->path, err) != STATUS_OK) {
        return (int)err->code;
    }
    remove_successor_marks(delta);
    return STATUS_OK; /* the leader deletes the base, whose name now has the empty delta */
}

static int merge_locked(const struct pool *pool, const char *path, struct error *err)
{
    if (!deltas__is_delta(path)) { /* another request has merged it */
        return STATUS_OK;
    }
    if (!has_file(path, COMPLETE)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The volume has not arrived completely");
    }
    struct delta delta;
    int status = read_delta(path, &delta, err);
    if (status == STATUS_OK && str_eq(delta.base, path)) {
        arena_clear(&delta.arena);
        return error_set(err, STATUS_NOT_FOUND, "The replica was replaced meanwhile");
    }
    if (status == STATUS_OK) {
        status = merge_complete(pool, &delta, err);
    }
    if (status == STATUS_OK) {
        report_merge(pool->spec->name, path, NULL);
    } else {
        report_merge(pool->spec->name, path, err);
    }
    arena_clear(&delta.arena);
    return status;
}

int deltas__merge(const struct pool *pool, const char *path, struct error *err)
{
    struct path_lock lock;
    if (pool->driver->volume_mount != NULL && pool->driver->volume_mount(path, err) != STATUS_OK) {
        return (int)err->code;
    }
    path_lock__take(&lock, path);
    const int status = merge_locked(pool, path, err);
    path_lock__release(&lock);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Failed to apply the changes to the former replica");
}

static int find_complete(const char *base, const char **found, struct arena *arena, struct error *err)
{
    char **marks = NULL;
    size_t count = 0;
    int status = list_files(base, SUCCESSOR, &marks, &count, arena, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        const char *delta = sibling_of(base, id_of(marks[i]) + strlen(SUCCESSOR), arena);
        if (!has_file(delta, COMPLETE)) {
            status = remove_file(marks[i], err);
        } else if (*found != NULL) {
            status = error_set(err, STATUS_UNAVAILABLE, "The volume is being replaced");
        } else {
            *found = delta;
        }
    }
    return status;
}

int deltas__release_base(const struct pool *pool, const char *base, struct error *err)
{
    if (pool__clones(pool) || pool->driver->shared) {
        return STATUS_OK;
    }
    struct arena arena;
    struct path_lock lock;
    const char *delta = NULL;
    arena_init(&arena);
    path_lock__take(&lock, base);
    report_merge(pool->spec->name, base, NULL);
    int status = find_complete(base, &delta, &arena, err);
    path_lock__release(&lock);
    if (status == STATUS_OK && delta != NULL) {
        status = deltas__merge(pool, delta, err);
    }
    arena_clear(&arena);
    return status;
}
