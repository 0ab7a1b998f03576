/* See stable_read.h. */
#include "stable_read.h"

#include "capture.h"
#include "disk_users.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/nfs_volumes.h"
#include "server/agent/storage/volume_scan.h"
#include "server/model/backups/consistency.h"
#include <stdlib.h>

struct stable_read {
    struct host *host;
    bool (*wants_copy)(const struct opened_volume *volume); /* of a root, a disk or a snapshot */
    struct backup_read *backup;                             /* NULL if the result cannot be marked as inconsistent */
    int (*use)(void *ud, const char *path, struct error *err);
    void *ud;
    struct opened_volume volume;
    bool has_used; /* `use` was called with a temporary copy */
};

/* ---- who writes ---- */

/* Returns the instance that writes to a root or a block volume, or NULL. */
static const InstanceSpec *find_writer(const struct opened_volume *volume, struct arena *arena)
{
    return volume__is_root(volume->spec)
               ? &volume->instance
               : disk_users__find_writer(volume->pool.host, volume->spec, volume->path, arena);
}

static int find_writer_status(const struct opened_volume *volume)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const InstanceSpec *writer = find_writer(volume, &arena);
    return writer != NULL ? instances__status(volume->pool.host, writer, NULL) : INSTANCE_STOPPED;
}

bool stable_read__is_in_use(const struct opened_volume *volume)
{
    return instances__alive(find_writer_status(volume)) || writers__exist(volume->pool.host, volume) ||
           nfs_volume__other_writer(volume->spec) != NULL;
}

static bool is_running_disk(const struct opened_volume *volume)
{
    const int status = volume->spec->machine || volume->spec->block ? find_writer_status(volume) : INSTANCE_STOPPED;
    return instances__alive(status) && status != INSTANCE_FROZEN;
}

/* ---- from a temporary copy ---- */

static bool needs_temporary_copy(const struct opened_volume *volume)
{
    return volume->spec->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT &&
           (pool__clones(&volume->pool) || instances__alive(find_writer_status(volume)));
}

static bool avoids_long_pause(const struct opened_volume *volume)
{
    const struct pool *pool = &volume->pool;
    if (pool__clones(pool)) {
        return is_running_disk(volume) || writers__exist(pool->host, volume);
    }
    return is_running_disk(volume) && volume_scan__fits(pool, volume_scan__copy_bytes(pool, volume->path), 0);
}

static int report_consistency(const struct stable_read *read, const char *consistency, struct error *err)
{
    if (read->backup != NULL) {
        read->backup->consistency = consistency;
        return STATUS_OK;
    }
    return str_eq(consistency, CONSISTENCY_NONE) ? writers__refuse(err) : STATUS_OK;
}

static int read_temporary_copy(struct stable_read *read, struct error *err)
{
    const struct opened_volume *volume = &read->volume;
    const char *consistency = "";
    char hex[17];
    random_hex(hex, 8);
    char *path = xasprintf("%s/%s/" VOLUME_UNFINISHED "still-%s", volume->pool.folder,
                           volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT), hex);
    struct volume_plan plan = volume__plan(volume);
    plan.path = path;
    /* Files need no limit, but a disk needs enough space, and so does a new file system of a fixed size. */
    const bool is_sized = writers__apply_to(volume->spec) && volume->pool.driver->sized && !pool__clones(&volume->pool);
    plan.size = volume->spec->block || is_sized ? plan.size : 0;
    if (read->backup != NULL) {
        read->backup->in_place = false;
    }
    read->has_used =
        capture__one((struct capture_part){.source = volume, .plan = plan}, &consistency, err) == STATUS_OK &&
        report_consistency(read, consistency, err) == STATUS_OK;
    const int status = read->has_used ? read->use(read->ud, path, err) : (int)err->code;
    struct error why = ERROR_INIT;
    if (volumes__drop(read->host, path, &why) != STATUS_OK) {
        log_warn("volume.clean", "path=%s text=\"%s\"", path, why.text);
    }
    free(path);
    return status;
}

/* ---- in place ---- */

static int read_in_long_pause(const struct stable_read *read, struct error *err)
{
    const VolumeSpec *spec = read->volume.spec;
    struct arena arena;
    arena_init(&arena);
    const InstanceSpec *writer = find_writer(&read->volume, &arena); /* it may have stopped meanwhile */
    if (writer != NULL) {
        disk_users__report_long_pause(writer, spec->pool->name, true);
    }
    const int status = disk_users__read(read->host, spec, read->use, read->ud, err);
    if (writer != NULL) {
        disk_users__report_long_pause(writer, spec->pool->name, false);
    }
    arena_clear(&arena);
    return status;
}

static bool needs_one_instant(const struct stable_read *read)
{
    return read->backup == NULL ||
           (!read->backup->accepts_inconsistent && !nfs_volume__has_directory(read->volume.spec));
}

static int read_files_in_place(const struct stable_read *read, struct error *err)
{
    struct writers writers = {.host = read->host};
    if (read->backup != NULL) {
        read->backup->in_place = true;
    }
    int status = writers__watch(&writers, &read->volume, err);
    if (status == STATUS_OK && needs_one_instant(read)) {
        status = writers__hold(&writers, err);
    }
    if (status == STATUS_OK) {
        writers__pause(&writers);
        status = volumes__read(read->host, read->volume.spec, read->use, read->ud, err);
    }
    if (status == STATUS_OK) {
        status = report_consistency(read, writers__resume(&writers), err);
    }
    writers__end(&writers);
    return status;
}

/* ---- the choice ---- */

/* For a file system volume in a pool without snapshots. An existing directory may be far too large for a copy. */
static int read_files(struct stable_read *read, struct error *err)
{
    const struct opened_volume *volume = &read->volume;
    struct capture_part part = {.source = volume, .plan.pool = &volume->pool};
    struct error why = ERROR_INIT;
    if (needs_one_instant(read) && writers__check_local(volume->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((read->backup != NULL && read->backup->without_freeze) || !writers__exist(read->host, volume) ||
        nfs_volume__has_directory(volume->spec) || nfs_volume__other_writer(volume->spec) != NULL ||
        !capture__fits(&(struct capture){.parts = &part, .count = 1})) {
        return read_files_in_place(read, err);
    }
    const int status = read_temporary_copy(read, &why);
    if (status == STATUS_RESOURCE_EXHAUSTED && !read->has_used) {
        return read_files_in_place(read, err);
    }
    if (status != STATUS_OK) {
        *err = why;
    }
    return status;
}

static int read_without_clone(struct stable_read *read, struct error *err)
{
    const struct opened_volume *volume = &read->volume;
    if (writers__apply_to(volume->spec)) {
        return read_files(read, err);
    }
    return is_running_disk(volume) ? read_in_long_pause(read, err)
                                   : disk_users__read(read->host, volume->spec, read->use, read->ud, err);
}

static int explain_full_pool(const struct pool *pool, const VolumeSpec *spec, struct error *err)
{
    error_prefix(err, "Storage pool \"%s\" has no space for the temporary copy from which a running instance is read",
                 spec->pool->name);
    return error_hint(err, "free space in the pool or enlarge it%s",
                      !pool__clones(pool) || pool__clones_files(pool)
                          ? ", or stop the instance, because a stopped one needs no copy"
                          : "");
}

/* Clones of files need some space. Without it, a volume is read as in a pool that cannot clone. */
static int read_clone_if_it_fits(struct stable_read *read, struct error *err)
{
    const struct opened_volume *volume = &read->volume;
    struct error why = ERROR_INIT;
    const int status = read_temporary_copy(read, &why);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    const bool is_full = status == STATUS_RESOURCE_EXHAUSTED && !read->has_used;
    if (is_full && instances__alive(find_writer_status(volume))) {
        *err = why;
        return explain_full_pool(&volume->pool, volume->spec, err);
    }
    if (!is_full || !pool__clones_files(&volume->pool)) {
        *err = why;
        return status;
    }
    if (read->backup != NULL) {
        read->backup->in_place = true;
    }
    return read_without_clone(read, err);
}

static int read_opened(struct stable_read *read, struct error *err)
{
    const struct opened_volume *volume = &read->volume;
    if (read->backup != NULL) {
        read->backup->in_use = stable_read__is_in_use(volume);
        read->backup->in_place = volume->spec->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT;
        read->backup->shares_inodes = (pool__clones(&volume->pool) && !pool__clones_files(&volume->pool)) ||
                                      volume->pool.driver->volume_snapshot != NULL;
        read->backup->baseline = unchanged_baseline_of_volume(volume->path);
    }
    if (read->backup != NULL && read->backup->is_paused) {
        return volumes__read_live(read->host, volume->spec, read->use, read->ud, err);
    }
    const bool must_not_pause = read->backup != NULL && read->backup->without_freeze &&
                                pool__clones_files(&volume->pool) && writers__apply_to(volume->spec);
    return capture__has_snapshots(volume) || (read->wants_copy(volume) && !must_not_pause)
               ? read_clone_if_it_fits(read, err)
               : read_without_clone(read, err);
}

static int read_stable(struct stable_read read, const VolumeSpec *spec, struct error *err)
{
    int status = volume__open_existing(read.host, spec, VOLUME_FILES, &read.volume, err);
    if (status == STATUS_OK) {
        status = read_opened(&read, err);
    }
    volume__close(&read.volume);
    return status;
}

int stable_read__for_backup(struct host *host, const VolumeSpec *spec, struct backup_read *backup,
                            int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err)
{
    backup->consistency = "";
    return read_stable(
        (struct stable_read){.host = host, .wants_copy = needs_temporary_copy, .backup = backup, .use = use, .ud = ud},
        spec, err);
}

int volumes__still(struct host *host, const VolumeSpec *spec, int (*use)(void *ud, const char *path, struct error *err),
                   void *ud, struct error *err)
{
    return read_stable((struct stable_read){.host = host, .wants_copy = needs_temporary_copy, .use = use, .ud = ud},
                       spec, err);
}

int volumes__read_stable(struct host *host, const VolumeSpec *spec,
                         int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err)
{
    return read_stable((struct stable_read){.host = host, .wants_copy = avoids_long_pause, .use = use, .ud = ud}, spec,
                       err);
}
