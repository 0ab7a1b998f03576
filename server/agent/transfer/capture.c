/* See capture.h. */
#include "capture.h"

#include "changes.h"
#include "disk_users.h"
#include "server/agent/instance/saved_state.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/spares.h"
#include "server/agent/storage/volume_scan.h"
#include "server/agent/system/helper_cancel.h"
#include "server/model/backups/consistency.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

enum { OPEN_DIRECTORY = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC };
enum {
    PASSES_MAX = 4,      /* before the pause */
    BRIEF_PASS_MS = 250, /* the next one, in the pause, will hardly take longer */
    GROWTH_PERCENT = 10, /* of a volume between its measurement and its copy */
};

static int copy_all(struct capture *capture, struct error *err);

/* ---- files ---- */

static int offer_clone(void *ud, const struct pool *pool, char **path, struct error *err)
{
    const struct capture_part *part = ud;
    if (str_eq(part->source->pool.folder, pool->folder)) {
        *path = xstrdup(part->source->path);
    }
    return STATUS_OK;
}

static int measure_disk(void *ud, int64_t *disk_bytes, struct error *err)
{
    *disk_bytes = disk__size(((const struct capture_part *)ud)->source->path);
    return STATUS_OK;
}

static int copy_files(void *ud, const char *source, struct error *err)
{
    const struct capture_part *part = ud;
    struct host *host = part->capture->host;
    struct id_ranges ids = {0};
    json_t *unused = json_object();
    if (part->owner != NULL) {
        idmap__new(host, part->owner, &ids, unused);
    }
    const struct id_ranges *wanted = part->owner != NULL ? &ids : NULL;
    const int status = part->method == CAPTURE_MIRROR
                           ? volumes__copy_beside_disk(host, source, part->folder, wanted, err)
                           : volumes__copy_files(host, source, part->folder, wanted, false, err);
    json_decref(unused);
    id_ranges_free(&ids);
    return status;
}

/* A new instance cannot be listed as inconsistent, so its root must not be completed in that case. */
static int fill_with_files(void *ud, const char *folder, struct error *err)
{
    struct capture_part *part = ud;
    const struct opened_volume *source = part->source;
    part->folder = folder;
    if (part->method == CAPTURE_UNUSED_DISK) {
        return disk_users__pause_for(part->capture->host, source->spec, source->path, copy_files, part, err);
    }
    if (copy_files(part, source->path, err) != STATUS_OK) {
        return (int)err->code;
    }
    return part->create != NULL ? quiesce__check_pause(&part->capture->quiesce, err) : STATUS_OK;
}

static int create_volume(struct capture_part *part, struct error *err)
{
    return part->create != NULL ? part->create(part->ud, &part->content, err) : volumes__make(&part->plan, err);
}

/* ---- mirrors ---- */

static int start_mirror(void *ud, const char *folder, struct error *err)
{
    struct capture_part *part = ud;
    struct capture *capture = part->capture;
    const char *source = part->source->path, *root = arena_printf(&capture->arena, "%s/rootfs", folder);
    part->folder = folder;
    if (mkdir(root, 0700) < 0 && errno != EEXIST) {
        return error_errno(err, errno, "Failed to create %s", root);
    }
    if (disk__resize(folder, disk__size(source), err) != STATUS_OK ||
        (!volume__is_root(part->source->spec) && copy_files(part, source, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return quiesce__copy_disk(&capture->quiesce, source, folder, err);
}

/* A root also has the firmware's variables, the TPM's state and any saved state. */
static int copy_beside_mirror(struct capture_part *part, struct error *err)
{
    const char *source = part->source->path;
    if (lstat(arena_printf(&part->capture->arena, "%s/" VOLUME_DISK, source), &part->disk) < 0) {
        return error_errno(err, errno, "Failed to read the time of the disk");
    }
    return volume__is_root(part->source->spec) ? copy_files(part, source, err) : STATUS_OK;
}

static bool flush_file_system(const char *directory)
{
    const int fd = open(directory, OPEN_DIRECTORY);
    const bool flushed = fd >= 0 && syncfs(fd) == 0;
    const int reason = errno;
    if (fd >= 0) {
        close(fd);
    }
    errno = reason;
    return flushed;
}

/* The disk belongs to the owner of its directory. Saved state recognizes an attached disk by its time. */
static int complete_mirror(const struct capture_part *part, struct error *err)
{
    struct arena *arena = &part->capture->arena;
    const char *root = arena_printf(arena, "%s/rootfs", part->folder);
    const char *disk = arena_printf(arena, "%s/" VOLUME_DISK, part->folder);
    const struct timespec times[] = {part->disk.st_atim, part->disk.st_mtim};
    struct stat owner;
    if (lstat(root, &owner) < 0 || lchown(disk, owner.st_uid, owner.st_gid) < 0 ||
        utimensat(AT_FDCWD, disk, times, AT_SYMLINK_NOFOLLOW) < 0 || !flush_file_system(root) ||
        !flush_file_system(part->folder)) {
        return error_errno(err, errno, "Failed to complete the copy of the disk");
    }
    return STATUS_OK;
}

/* Another function may create the first volume, so everything else happens while that one is being filled. */
static int fill_first_mirror(void *ud, const char *folder, struct error *err)
{
    struct capture_part *part = ud;
    if (start_mirror(part, folder, err) != STATUS_OK) {
        quiesce__resume(&part->capture->quiesce);
        return (int)err->code;
    }
    return copy_all(part->capture, err) == STATUS_OK ? complete_mirror(part, err) : (int)err->code;
}

/* ---- passes ---- */

static int start_passes(void *ud, const char *folder, struct error *err)
{
    struct capture_part *part = ud;
    part->folder = folder;
    return changes__copy_here(part->capture->host, part->source->path, folder, false, err);
}

/* An update can exceed a volume's size where a new copy does not, because a renamed file may arrive before its former
 * name is removed. The volume is then copied in the pause. */
static int update_copy(struct capture_part *part, bool last, struct error *err)
{
    struct error why = ERROR_INIT;
    const int status = changes__copy_here(part->capture->host, part->source->path, part->folder, last, &why);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    if (status != STATUS_RESOURCE_EXHAUSTED) {
        *err = why;
        return status;
    }
    log_warn("volume.copy", "volume=%s text=\"copying it in the pause: %s\"", part->source->spec->id, why.text);
    volumes__make_end(&part->plan, part->unfinished, status, ERROR_IGNORED);
    part->unfinished = NULL;
    part->method = CAPTURE_FILES;
    part->content.fill = fill_with_files;
    return last ? create_volume(part, err) : STATUS_OK;
}

/* Copies the changes that were made during the first passes and the mirrors' start, for as long as that helps. */
static int catch_up(struct capture *capture, struct error *err)
{
    int64_t previous_ms = INT64_MAX;
    for (int pass = 1; pass < PASSES_MAX; pass++) {
        const int64_t began_ms = time_mono_ms();
        for (size_t i = 0; i < capture->count; i++) {
            if (capture->parts[i].method == CAPTURE_PASSES &&
                update_copy(&capture->parts[i], false, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
        const int64_t took_ms = time_mono_ms() - began_ms;
        if (took_ms <= BRIEF_PASS_MS || took_ms > previous_ms / 2) {
            break;
        }
        previous_ms = took_ms;
    }
    return STATUS_OK;
}

static int complete_passes(const struct capture_part *part, struct error *err)
{
    return flush_file_system(arena_printf(&part->capture->arena, "%s/rootfs", part->folder)) &&
                   flush_file_system(part->folder)
               ? STATUS_OK
               : error_errno(err, errno, "Failed to write the copy of a volume to disk");
}

/* ---- clones of files ---- */

static int clone_last_changes(const struct capture_part *part, struct error *err)
{
    const struct pool *pool = part->plan.pool;
    return pool->driver->volume_clone_pass(pool, part->source->path,
                                           part->create != NULL ? part->folder : part->unfinished, TREE_LAST_PASS,
                                           part->baseline, err);
}

/* Another function creates the volume, so everything else happens while that one is being filled. A new instance
 * cannot be listed as inconsistent. */
static int finish_first_clone(void *ud, const char *folder, struct error *err)
{
    struct capture_part *part = ud;
    part->folder = folder;
    if (copy_all(part->capture, err) != STATUS_OK) {
        return (int)err->code;
    }
    return str_eq(part->capture->consistency, CONSISTENCY_NONE) ? writers__refuse(err) : STATUS_OK;
}

/* Nothing changes a snapshot. */
static void choose_clone(const struct capture *capture, struct capture_part *part)
{
    const struct opened_volume *source = part->source;
    part->method = CAPTURE_CLONE;
    if (!pool__clones_files(&source->pool) || source->spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT) {
        return;
    }
    part->baseline = unchanged_baseline_of_volume(source->path);
    part->content.first_pass = &part->baseline;
    if (part->create != NULL) {
        part->content.fills_clone = true;
        part->content.fill = finish_first_clone;
    } else {
        spares__note_snapshot(capture->host, part->plan.path, source->path);
    }
    part->method = CAPTURE_CLONE_PASSES;
}

/* ---- the instant ---- */

static int copy_part_at_instant(struct capture_part *part, struct error *err)
{
    if (part->method == CAPTURE_MIRROR) {
        return copy_beside_mirror(part, err);
    }
    if (part->method == CAPTURE_CLONE_PASSES) {
        return clone_last_changes(part, err);
    }
    return part->method == CAPTURE_PASSES ? update_copy(part, true, err) : create_volume(part, err);
}

/* The other writers do not wait for the copy of a root. Its instance stays paused, so the root still has the same
 * content at their instant. */
static int copy_at_instant(void *ud, struct error *err)
{
    struct capture *capture = ud;
    const size_t first_shared = volume__is_root(capture->parts[0].source->spec) ? 1 : 0;
    capture->has_copied = true;
    for (size_t i = 0; i < capture->count; i++) {
        struct capture_part *part = &capture->parts[i];
        if (i == first_shared) {
            writers__pause(&capture->writers);
        }
        if (part->method == CAPTURE_UNUSED_DISK) {
            continue;
        }
        if (copy_part_at_instant(part, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (capture->count > 1) {
            crash_point("snapshot:one-of-several");
        }
    }
    return STATUS_OK;
}

static bool needs_pause(const struct capture *capture)
{
    const struct capture_part *first = &capture->parts[0];
    const struct storage_driver *driver = first->source->pool.driver;
    return capture->count > 1 || first->method != CAPTURE_CLONE ||
           (driver->volume_needs_freeze != NULL && driver->volume_needs_freeze(first->source->path));
}

/* A clone first writes the volume's cached data to the disk, and reports a failure to do so. */
static void flush_clones(struct capture *capture)
{
    for (size_t i = 0; i < capture->count; i++) {
        if (capture->parts[i].method == CAPTURE_CLONE || capture->parts[i].method == CAPTURE_CLONE_PASSES) {
            flush_file_system(arena_printf(&capture->arena, "%s/rootfs", capture->parts[i].source->path));
        }
    }
}

static int pass_instant(struct capture *capture, struct error *err)
{
    struct quiesce *quiesce = &capture->quiesce;
    if (quiesce__await_copies(quiesce, capture->call, err) != STATUS_OK || catch_up(capture, err) != STATUS_OK ||
        writers__hold(&capture->writers, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("snapshot:before-pause");
    /* This keeps the freeze short. */
    if (capture->count > 1 || quiesce->capture != NULL || capture->parts[0].method == CAPTURE_CLONE_PASSES) {
        flush_clones(capture);
    }
    if (capture->saves != NULL) {
        quiesce__flush_guest(quiesce);
        return saved_state__snapshot(quiesce, capture->saves, capture->run, copy_at_instant, capture, err);
    }
    if (capture->skips_guest) {
        quiesce__hold_guest(quiesce);
    } else {
        quiesce__freeze_guest(quiesce);
    }
    if (needs_pause(capture) && quiesce__pause(quiesce, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copy_at_instant(capture, err);
}

/* The mirrors start first, so that they run during the passes. */
static int begin_volumes(struct capture *capture, struct error *err)
{
    for (int passes = 0; passes <= 1; passes++) {
        for (size_t i = passes ? 0 : 1; i < capture->count; i++) {
            struct capture_part *part = &capture->parts[i];
            const bool has_passes =
                part->method == CAPTURE_PASSES || (part->method == CAPTURE_CLONE_PASSES && part->create == NULL);
            if ((passes ? has_passes : part->method == CAPTURE_MIRROR) &&
                volumes__make_begin(&part->plan, &part->unfinished, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

/* Discards the unfinished volume unless `status` is STATUS_OK. */
static int end_volume(struct capture_part *part, int status, struct error *err)
{
    char *unfinished = part->unfinished;
    part->unfinished = NULL;
    if (status == STATUS_OK && part->method != CAPTURE_CLONE_PASSES) {
        status = part->method == CAPTURE_MIRROR ? complete_mirror(part, err) : complete_passes(part, err);
    }
    return volumes__make_end(&part->plan, unfinished, status, err);
}

/* Creates all volumes, except the first if that one is being filled. */
static int copy_all(struct capture *capture, struct error *err)
{
    int status = begin_volumes(capture, err) == STATUS_OK ? pass_instant(capture, err) : (int)err->code;
    const char *shared = writers__resume(&capture->writers);
    quiesce__resume(&capture->quiesce);
    capture->consistency = consistency_combine(capture->quiesce.consistency, shared);
    for (size_t i = 0; i < capture->count; i++) {
        struct capture_part *part = &capture->parts[i];
        if (status == STATUS_OK && part->method == CAPTURE_UNUSED_DISK) {
            status = create_volume(part, err);
        } else if (part->unfinished != NULL) {
            status = end_volume(part, status, err);
        }
    }
    return status;
}

/* ---- the capture ---- */

static bool is_own_disk(struct capture *capture, const struct opened_volume *source)
{
    const struct instance *one = capture->quiesce.one;
    const InstanceSpec *writer = disk_users__find_writer(capture->host, source->spec, source->path, &capture->arena);
    return volume__is_root(source->spec) ||
           (writer != NULL && one != NULL && str_eq(writer->project, one->project) && str_eq(writer->name, one->name));
}

bool capture__has_snapshots(const struct opened_volume *source)
{
    return source->pool.driver->volume_snapshot != NULL &&
           source->spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM;
}

static bool becomes_snapshot(const struct capture_part *part)
{
    char *snapshots = xasprintf("%s/%s/", part->source->pool.folder,
                                volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT));
    const bool becomes =
        capture__has_snapshots(part->source) && part->plan.path != NULL && str_prefix(part->plan.path, snapshots);
    free(snapshots);
    return becomes;
}

static bool is_clone(const struct capture_part *part)
{
    const struct pool *pool = &part->source->pool;
    return becomes_snapshot(part) || (pool__clones(pool) && str_eq(pool->folder, part->plan.pool->folder));
}

static bool is_atomic(const struct capture_part *part)
{
    return is_clone(part) && !pool__clones_files(&part->source->pool);
}

bool capture__copies_data(const struct capture *capture)
{
    for (size_t i = 0; i < capture->count; i++) {
        if (!is_clone(&capture->parts[i])) {
            return true;
        }
    }
    return false;
}

bool capture__fits(const struct capture *capture)
{
    int64_t *bytes = xcalloc(capture->count, sizeof *bytes);
    bool fits = true;
    for (size_t i = 0; i < capture->count && fits; i++) {
        const struct capture_part *part = &capture->parts[i];
        if (is_clone(part)) {
            continue;
        }
        int64_t total = 0;
        bytes[i] = volume_scan__copy_bytes(&part->source->pool, part->source->path);
        for (size_t k = 0; k <= i; k++) {
            total += str_eq(capture->parts[k].plan.pool->folder, part->plan.pool->folder) ? bytes[k] : 0;
        }
        fits = volume_scan__fits(part->plan.pool, total, GROWTH_PERCENT);
    }
    free(bytes);
    return fits;
}

static void choose_method(struct capture *capture, struct capture_part *part)
{
    const struct opened_volume *source = part->source;
    part->capture = capture;
    part->content =
        (struct volume_content){offer_clone, fill_with_files, part, .is_volume = true, .measure = measure_disk};
    part->plan.content = &part->content;
    part->content.snapshot_of = becomes_snapshot(part) ? source->path : NULL;
    if (is_clone(part)) {
        choose_clone(capture, part);
    } else if (writers__exist(capture->host, source) ||
               (capture->quiesce.capture != NULL && part != capture->parts && !source->spec->block)) {
        part->method = CAPTURE_PASSES;
        part->content.fill = start_passes;
    } else if (!is_own_disk(capture, source)) {
        part->method = disk_users__can_write(source->spec) ? CAPTURE_UNUSED_DISK : CAPTURE_FILES;
    } else if (capture->quiesce.capture != NULL) {
        part->method = CAPTURE_MIRROR;
        part->content.fill = part == capture->parts ? fill_first_mirror : start_mirror;
    } else {
        part->method = CAPTURE_FILES;
    }
}

/* A mirror that fills its pool would stall every machine there. A volume of a fixed size has its space reserved. */
static int check_space(const struct capture *capture, const struct pool *pool, struct error *err)
{
    int64_t bytes = 0;
    if (pool->driver->sized || pool__clones(pool)) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < capture->count; i++) {
        const struct capture_part *part = &capture->parts[i];
        if (part->method == CAPTURE_MIRROR && str_eq(part->plan.pool->folder, pool->folder)) {
            bytes += disk__usage(&part->source->pool, part->source->path).used;
        }
    }
    return bytes <= 0 || volume_scan__fits(pool, bytes, 0)
               ? STATUS_OK
               : error_set(err, STATUS_RESOURCE_EXHAUSTED,
                           "Storage pool \"%s\" has no space left for a copy of the machine's %lld bytes",
                           pool->spec->name, (long long)bytes);
}

static int attempt(struct capture *capture, struct error *err)
{
    for (size_t i = 0; i < capture->count; i++) {
        choose_method(capture, &capture->parts[i]);
    }
    for (size_t i = 0; i < capture->count; i++) {
        if (check_space(capture, capture->parts[i].plan.pool, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    struct capture_part *first = &capture->parts[0];
    const bool fills_first =
        first->method == CAPTURE_MIRROR || (first->method == CAPTURE_CLONE_PASSES && first->create != NULL);
    return fills_first ? create_volume(first, err) : copy_all(capture, err);
}

int capture__run(struct capture *capture, struct error *err)
{
    struct error why = ERROR_INIT;
    if (attempt(capture, &why) == STATUS_OK) {
        return STATUS_OK;
    }
    if (!capture->has_copied && capture->saves == NULL && quiesce__notice_stop(&capture->quiesce)) {
        return attempt(capture, err);
    }
    *err = why;
    return (int)err->code;
}

int capture__begin(struct capture *capture, struct error *err)
{
    const struct opened_volume *first = capture->parts[0].source;
    capture->consistency = "";
    capture->quiesce = (struct quiesce){.consistency = ""};
    capture->writers = (struct writers){.host = capture->host, .call = capture->call};
    arena_init(&capture->arena);
    /* Each snapshot is atomic, but another instance could write to both volumes between the two. */
    const bool has_several_volumes = capture->count > (volume__is_root(first->spec) ? 2U : 1U);
    for (size_t i = 0; i < capture->count; i++) {
        const struct capture_part *part = &capture->parts[i];
        if (volume__check_files(part->source, err) != STATUS_OK ||
            ((has_several_volumes || !is_atomic(part)) &&
             writers__watch(&capture->writers, part->source, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    const InstanceSpec *user = volume__is_root(first->spec)
                                   ? &first->instance
                                   : disk_users__find_writer(capture->host, first->spec, first->path, &capture->arena);
    if (user != NULL && !capture->is_paused &&
        writers__hold_own(&capture->writers, user, &capture->quiesce, err) != STATUS_OK) {
        return (int)err->code;
    }
    capture->consistency = capture->quiesce.consistency;
    for (size_t i = 0; i < capture->count; i++) {
        if (volumes__read_begin(capture->parts[i].source->path, &capture->parts[i].reading, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

void capture__end(struct capture *capture)
{
    for (size_t i = 0; i < capture->count; i++) {
        volumes__read_end(&capture->parts[i].reading);
    }
    writers__end(&capture->writers);
    quiesce__end(&capture->quiesce);
    arena_clear(&capture->arena);
}

int capture__one(struct capture_part part, const char **consistency, struct error *err)
{
    struct capture capture = {
        .host = part.source->pool.host, .parts = &part, .count = 1, .call = helpers_followed_call()};
    const int status = capture__begin(&capture, err) == STATUS_OK ? capture__run(&capture, err) : (int)err->code;
    *consistency = capture.consistency;
    capture__end(&capture);
    return status;
}
