/* What the leader asks of volumes (volume.proto): each call says all and may be repeated; a target that is there already is the answer to an earlier try.
 * Thread: the call's; blocks on the disk. */
#include "server/agent/devices/devices.h"
#include "server/agent/storage/links.h"
#include "rsync.h"
#include "server/agent/storage/volume_ids.h"
#include "server/model/volume_kinds.h"
#include "server/agent/storage/volumes.h"
#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;
enum { LISTED_MAX = 1000000, DESCRIPTION_BYTES_MAX = 16 << 20 };
#define DESCRIPTION "backup.yaml"
/* What a file system takes for itself beside a file that is a disk. */
enum { DISK_REST_PART = 32, DISK_REST_BYTES = 64 << 20 };

/* ---- one volume of a request ---- */

struct volume {
    struct pool pool;
    const VolumeSpec *spec;
    InstanceSpec instance; /* whose root it is; texts are the request's */
    char *path;
};

static bool is_root(const VolumeSpec *spec)
{
    return spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_ROOT;
}

static void close_volume(struct volume *volume)
{
    pool__close(&volume->pool);
    free(volume->path);
}

static int check_volume(const VolumeSpec *spec, struct error *err)
{
    if (!spec || !host__name_ok(spec->id)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid id of a volume");
        return STATUS_INVALID_ARGUMENT;
    }
    return STATUS_OK;
}

static void describe_instance(const VolumeSpec *spec, InstanceSpec *out)
{
    covey__internal__v1__instance_spec__init(out);
    out->pool = spec->pool;
    out->project = spec->project;
    out->name = spec->instance;
    out->uuid = spec->uuid;
    out->volume = spec->id;
}

/* Finds its place. */
static int open_volume(struct host *host, const VolumeSpec *spec, struct volume *out, struct error *err)
{
    *out = (struct volume){.spec = spec};
    int status = check_volume(spec, err);
    status = status ? status : pool__open(host, spec->pool, &out->pool, err);
    if (status)
        return status;
    describe_instance(spec, &out->instance);
    if (is_root(spec))
        return instances__check_spec(&out->instance, err) ? (int)err->code
                                                          : volumes__root(host, &out->instance, &out->path, err);
    if (spec->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM &&
        spec->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Unknown kind of volume: %d", (int)spec->kind);
    out->path = xasprintf("%s/%s/%s", out->pool.folder, volumes__folder(spec->kind), spec->id);
    return volumes__find(&out->pool, out->path, err);
}

static int check_exists(const struct volume *volume, struct error *err)
{
    if (access(volume->path, F_OK) == 0) {
        return STATUS_OK;
    }
    if (volumes__check_mounted(&volume->pool, volume->path, err) != STATUS_OK) {
        return (int)err->code;
    }
    return error_set(err, STATUS_NOT_FOUND, "This member has no volume \"%s\" in storage pool \"%s\"", volume->spec->id,
                     volume->spec->pool->name);
}

static int open_existing(struct host *host, const VolumeSpec *spec, struct volume *out, struct error *err)
{
    const int status = open_volume(host, spec, out, err);
    return status != STATUS_OK ? status : check_exists(out, err);
}

/* ---- what new volumes are made of ---- */

struct new_volume {
    struct host *host;
    const VolumeSpec *spec;
};

/* As in LXD, users other than root can pass through the root directory of a new volume but not list it. */
static int set_root_mode(const char *folder, struct error *err)
{
    char *root = xasprintf("%s/rootfs", folder);
    const int status =
        chmod(root, 0711) < 0 ? error_errno(err, errno, "Failed to set the mode of %s", root) : STATUS_OK;
    free(root);
    return status;
}

int volumes__fill_empty(struct host *host, const VolumeSpec *spec, const char *folder, struct error *err)
{
    struct id_ranges ids = {0};
    volume_ids__new(host, spec, &ids);
    json_t *in =
        json_pack("{s:s, s:s, s:s, s:o}", "image", "", "rootfs", "", "target", folder, "ids", id_ranges_json(&ids));
    int status = in ? host__helper(host, "unpack", in, HELPER_UNPACK_MS_MAX, NULL, err)
                    : error_set(err, STATUS_INVALID_ARGUMENT, "Path is not UTF-8: %s", folder);
    status = status ? status : set_root_mode(folder, err);
    status = status ? status : idmap__record(host, folder, &ids, err);
    status = status || !spec->block ? status : disk__resize(folder, spec->size, err);
    id_ranges_free(&ids);
    return status;
}

static int fill_empty(void *ud, const char *folder, struct error *err)
{
    const struct new_volume *volume = ud;
    return volumes__fill_empty(volume->host, volume->spec, folder, err);
}

/* What the file system is to hold it to: a disk has its own size, and needs room for it. */
static int64_t quota(const struct pool *pool, const VolumeSpec *spec)
{
    if (!spec->block || !spec->size)
        return spec->size;
    return pool->driver->sized ? spec->size + spec->size / DISK_REST_PART + DISK_REST_BYTES : 0;
}

struct original {
    const struct volume *volume;
    const InstanceSpec *target; /* whose root the copy will be; NULL: its files keep their ids */
    const char *former;         /* the root that it replaces; NULL */
};

static int clone_of(void *ud, const struct pool *pool, char **path, struct error *err)
{
    const struct original *from = ud;
    if (str_eq(from->volume->pool.folder, pool->folder))
        *path = xstrdup(from->volume->path);
    return STATUS_OK;
}

static int refresh_of(const struct original *from, const char *folder, struct error *err)
{
    struct host *host = from->volume->pool.host;
    struct id_ranges ids;
    if (id_ranges_of_volume(from->volume->path, host->map.size, &ids, err))
        return err->code;
    const struct rsync_job job = {
        .volume = folder, .receives = true, .devices = ids.count == 0, .own = true, .former = from->former};
    int status = rsync__copy(host, &job, from->volume->path, err);
    status = status ? status : idmap__record(host, folder, &ids, err);
    id_ranges_free(&ids);
    return status;
}

static int copy_of(void *ud, const char *folder, struct error *err)
{
    const struct original *from = ud;
    struct host *host = from->volume->pool.host;
    struct id_ranges ids = {0};
    if (from->former)
        return refresh_of(from, folder, err);
    json_t *told = json_object();
    if (from->target)
        idmap__new(host, from->target, &ids, told);
    int status = volumes__copy_files(host, from->volume->path, folder, from->target ? &ids : NULL, false, err);
    json_decref(told);
    id_ranges_free(&ids);
    return status;
}

/* Makes `plan` of a volume that is kept from changing meanwhile. */
static int make_of(struct host *host, const struct volume *source, const InstanceSpec *target, const char *former,
                   const struct pool *pool,
                   int (*make)(void *ud, const struct volume_content *content, struct error *err), void *ud,
                   struct error *err)
{
    const struct storage_driver *driver = source->pool.driver;
    struct original original = {source, target, former};
    const struct volume_content content = {clone_of, copy_of, &original, .is_volume = true};
    struct rest rest = {0};
    struct volume_reading reading = {0};
    bool cloned = pool__clones(&source->pool) && str_eq(source->pool.folder, pool->folder);
    bool still = !cloned || (driver->volume_needs_rest && driver->volume_needs_rest(source->path));
    int status = is_root(source->spec) ? rest__begin(host, &source->instance, still, &rest, err) : STATUS_OK;
    status = status ? status : volumes__read_begin(source->path, &reading, err);
    status = status ? status : make(ud, &content, err);
    volumes__read_end(&reading);
    rest__end(&rest);
    return status;
}

static int make_plan(void *ud, const struct volume_content *content, struct error *err)
{
    struct volume_plan *plan = ud;
    plan->content = content;
    int status = volumes__make(plan, err);
    plan->content = NULL;
    return status;
}

/* ---- the calls ---- */

int volumes__create(struct host *host, const VolumeSpec *spec, struct error *err)
{
    if (spec->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Only custom volumes are made empty");
    return volumes__receive(host, spec,
                            &(const struct volume_content){NULL, fill_empty, &(struct new_volume){host, spec}}, err);
}

int volumes__read(struct host *host, const VolumeSpec *spec, int (*use)(void *ud, const char *path, struct error *err),
                  void *ud, struct error *err)
{
    struct volume volume;
    struct rest rest = {0};
    struct volume_reading reading = {0};
    int status = open_existing(host, spec, &volume, err);
    if (!status && is_root(spec))
        status = rest__begin(host, &volume.instance, true, &rest, err);
    status = status ? status : volumes__read_begin(volume.path, &reading, err);
    status = status ? status : use(ud, volume.path, err);
    volumes__read_end(&reading);
    rest__end(&rest);
    close_volume(&volume);
    return status;
}

int volumes__still(struct host *host, const VolumeSpec *spec, int (*use)(void *ud, const char *path, struct error *err),
                   void *ud, struct error *err)
{
    struct volume volume;
    struct error why = ERROR_INIT;
    int status = open_existing(host, spec, &volume, err);
    bool cheap = !status && pool__clones(&volume.pool),
         runs = !status && is_root(spec) && instances__alive(instances__status(host, &volume.instance, NULL));
    if (status || spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT || (!cheap && !runs)) {
        close_volume(&volume);
        return status ? status : volumes__read(host, spec, use, ud, err);
    }
    char hex[17];
    random_hex(hex, 8);
    char *path = xasprintf("%s/%s/" VOLUME_UNFINISHED "still-%s", volume.pool.folder,
                           volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT), hex);
    struct volume_plan plan = {.pool = &volume.pool, .path = path};
    status = make_of(host, &volume, NULL, NULL, &volume.pool, make_plan, &plan, err);
    status = status ? status : use(ud, path, err);
    if (volumes__drop(host, path, &why))
        log_warn("volume.clean", "path=%s text=\"%s\"", path, why.text);
    free(path);
    close_volume(&volume);
    return status;
}

int volumes__receive(struct host *host, const VolumeSpec *spec, const struct volume_content *content, struct error *err)
{
    struct volume volume;
    int status = open_volume(host, spec, &volume, err);
    if (!status && is_root(spec))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The root of an instance is made with the instance");
    if (!status && access(volume.path, F_OK) < 0) {
        struct volume_plan plan = {
            .pool = &volume.pool, .path = volume.path, .size = quota(&volume.pool, spec), .content = content};
        status = volumes__make(&plan, err);
    }
    close_volume(&volume);
    return status;
}

int volumes__delete(struct host *host, const VolumeSpec *spec, struct error *err)
{
    struct volume volume;
    if (spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_BACKUP) {
        host_backup_remove(host, spec->id);
        return STATUS_OK;
    }
    int status = open_volume(host, spec, &volume, err);
    if (!status && is_root(spec))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The root of an instance is removed with the instance");
    status = status ? status : volumes__check_mounted(&volume.pool, volume.path, err);
    status = status ? status : volumes__remove(host, volume.path, err);
    close_volume(&volume);
    return status;
}

static int release_unused(const struct pool *pool, const char *path, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    const char *user = disks__user(pool->host, path, &arena);
    int status = user ? error_set(err, STATUS_FAILED_PRECONDITION,
                                  "The running instance \"%s\" uses it on another cluster member", user)
                      : pool->driver->volume_release(pool, path, err);
    if (!status)
        links__tidy(pool->host, path);
    arena_clear(&arena);
    return status;
}

int volumes__release(struct host *host, const VolumeSpec *spec, struct error *err)
{
    struct pool pool = {0};
    InstanceSpec instance;
    if (check_volume(spec, err) || pool__open(host, spec->pool, &pool, err))
        return err->code;
    describe_instance(spec, &instance);
    char *path = xasprintf("%s/%s/%s", pool.folder, volumes__folder(spec->kind), spec->id);
    int status =
        !pool.driver->volume_release
            ? error_set(err, STATUS_FAILED_PRECONDITION, "Storage pool \"%s\" is this member's alone", spec->pool->name)
        : is_root(spec) ? instances__give_away(host, &instance, &pool, path, err)
                        : release_unused(&pool, path, err);
    free(path);
    pool__close(&pool);
    return status;
}

static int copy(struct host *host, const VolumeSpec *from, const VolumeSpec *to, bool one_pool, struct error *err)
{
    struct volume source, target = {0};
    int status = open_volume(host, from, &source, err);
    status = status ? status : open_volume(host, to, &target, err);
    if (!status && is_root(to))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The root of an instance is made with the instance");
    if (!status && one_pool && !str_eq(source.pool.folder, target.pool.folder))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "A snapshot is in the pool of its volume");
    if (!status && access(target.path, F_OK) < 0) {
        struct volume_plan plan = {.pool = &target.pool, .path = target.path, .size = quota(&target.pool, to)};
        status = volumes__check_creation(&target.pool, target.path, err);
        status = status ? status : check_exists(&source, err);
        status = status ? status : make_of(host, &source, NULL, NULL, &target.pool, make_plan, &plan, err);
    }
    close_volume(&source);
    close_volume(&target);
    return status;
}

int volumes__snapshot(struct host *host, const Covey__Internal__V1__SnapshotVolumeRequest *request, struct error *err)
{
    if (!request->snapshot || request->snapshot->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT)
        return error_set(err, STATUS_INVALID_ARGUMENT, "The target of a snapshot is no snapshot");
    return copy(host, request->volume, request->snapshot, true, err);
}

int volumes__copy(struct host *host, const Covey__Internal__V1__CopyVolumeRequest *request, struct error *err)
{
    return copy(host, request->source, request->target, false, err);
}

static int read_description(const struct volume *volume, struct buf *text, struct error *err)
{
    char *path = xasprintf("%s/" DESCRIPTION, volume->path);
    int status = file_read(path, DESCRIPTION_BYTES_MAX, text, err);
    free(path);
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

static int write_description(const struct volume *volume, const char *text, struct error *err)
{
    char *path = xasprintf("%s/" DESCRIPTION, volume->path);
    int status = file_write_atomic(path, text, strlen(text), 0400, err);
    free(path);
    return status;
}

int volumes__restore(struct host *host, const Covey__Internal__V1__RestoreVolumeRequest *request, struct error *err)
{
    struct volume volume, snapshot = {0};
    struct instance *one = NULL;
    struct buf about = {0};
    int status = open_existing(host, request->volume, &volume, err);
    status = status ? status : open_existing(host, request->snapshot, &snapshot, err);
    if (!status && request->snapshot->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT)
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The source of a restoration is no snapshot");
    if (!status && is_root(request->volume))
        status = instances__hold(host, &volume.instance, &one, err);
    bool known = one && !one->fresh;
    if (!status) {
        if (read_description(&volume, &about, ERROR_IGNORED))
            buf_free(&about);
        struct volume_plan plan = {.pool = &volume.pool,
                                   .path = volume.path,
                                   .uuid = is_root(request->volume) ? request->volume->uuid : NULL,
                                   .size = quota(&volume.pool, request->volume),
                                   .replace = true};
        volumes__read_wait(volume.path);
        status = make_of(host, &snapshot, NULL, NULL, &volume.pool, make_plan, &plan, err);
        if (!status && request->volume->block) /* it has grown since */
            status = disk__resize(volume.path, request->volume->size, err);
        if (!status) /* the snapshot may be from before security.unmapped was set */
            status = volume_ids__record_unmapped(host, request->volume, volume.path, err);
        struct error why = ERROR_INIT; /* e.g. it is full: it is restored all the same */
        if (!status && about.len > 0 && write_description(&volume, about.data, &why))
            log_info("volume.describe", "volume=%s text=\"%s\"", request->volume->id, why.text);
    }
    buf_free(&about);
    if (one)
        instances__let_go(host, one, known);
    close_volume(&volume);
    close_volume(&snapshot);
    return status;
}

int volumes__resize(struct host *host, const VolumeSpec *spec, struct error *err)
{
    struct volume volume;
    int status = open_existing(host, spec, &volume, err);
    if (!status && (!spec->block || (volume.pool.driver->sized && spec->size > disk__size(volume.path))))
        status = volumes__limit(&volume.pool, volume.path, quota(&volume.pool, spec), err);
    if (!status && spec->block)
        status = disk__resize(volume.path, spec->size, err);
    status = status ? status : volume_ids__record_unmapped(host, spec, volume.path, err);
    close_volume(&volume);
    return status;
}

int volumes__usage(struct host *host, const VolumeSpec *spec, struct arena *arena,
                   Covey__Internal__V1__VolumeUsage *out, struct error *err)
{
    struct volume volume;
    int status = open_existing(host, spec, &volume, err);
    out->used = status || !volume.pool.driver->volume_used ? -1 : volume.pool.driver->volume_used(volume.path);
    out->total = status ? 0 : spec->size;
    if (!status && spec->block) {
        out->used = disk__used(volume.path);
        out->total = disk__size(volume.path);
    }
    const char *user = !status && spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM
                           ? disks__user(host, volume.path, arena)
                           : NULL;
    out->user = (char *)(user ? user : "");
    close_volume(&volume);
    return status;
}

/* ---- what volumes say of themselves ---- */

/* In a pool that all members see another one may have the volume by now, or is about to: it is not brought here for this. */
static int open_here(struct host *host, const VolumeSpec *spec, struct volume *out, struct error *err)
{
    *out = (struct volume){.spec = spec};
    if (check_volume(spec, err) || pool__open(host, spec->pool, &out->pool, err))
        return err->code;
    if (!out->pool.driver->volume_find) {
        close_volume(out);
        return open_existing(host, spec, out, err);
    }
    out->path = xasprintf("%s/%s/%s", out->pool.folder, volumes__folder(spec->kind), spec->id);
    return access(out->path, F_OK) == 0 ? STATUS_OK
                                        : error_set(err, STATUS_NOT_FOUND, "Volume \"%s\" is not here", spec->id);
}

bool volumes__is_elsewhere(struct host *host, const VolumeSpec *spec)
{
    struct volume volume;
    const bool here = open_here(host, spec, &volume, ERROR_IGNORED) == STATUS_OK,
               shared = volume.pool.driver && volume.pool.driver->volume_find;
    close_volume(&volume);
    return !here && shared;
}

static int describe(struct host *host, const Covey__Internal__V1__VolumeDescription *one, struct error *err)
{
    struct volume volume;
    struct buf text = {0};
    int status = open_here(host, one->volume, &volume, err);
    if (!status && (read_description(&volume, &text, ERROR_IGNORED) || !str_eq(text.data, one->text)))
        status = write_description(&volume, one->text, err);
    buf_free(&text);
    close_volume(&volume);
    return status;
}

int volumes__describe(struct host *host, const Covey__Internal__V1__VolumeDescriptions *list, struct error *err)
{
    for (size_t i = 0; i < list->n_volumes; i++) {
        struct error why = ERROR_INIT;
        if (describe(host, list->volumes[i], &why) && why.code != STATUS_NOT_FOUND) /* e.g. it is full */
            log_info("volume.describe", "volume=%s text=\"%s\"", list->volumes[i]->volume->id, why.text);
    }
    return STATUS_OK;
}

int volumes__description(struct host *host, const VolumeSpec *spec, struct arena *arena,
                         Covey__Internal__V1__VolumeDescription *out, struct error *err)
{
    struct volume volume;
    struct buf found = {0};
    struct stat st;
    int status = open_existing(host, spec, &volume, err);
    status = status ? status : read_description(&volume, &found, err);
    if (!status) {
        char *path = xasprintf("%s/" DESCRIPTION, volume.path);
        out->text = arena_strdup(arena, found.data ? found.data : "");
        out->written_at = stat(path, &st) < 0 ? 0 : (int64_t)st.st_mtim.tv_sec * 1000000000 + st.st_mtim.tv_nsec;
        free(path);
    }
    buf_free(&found);
    close_volume(&volume);
    return status;
}

int volumes__list(struct host *host, const PoolSpec *spec, struct arena *arena,
                  Covey__Internal__V1__ListVolumesResponse *out, struct error *err)
{
    struct pool pool;
    int status = pool__open(host, spec, &pool, err);
    for (int kind = 0; kind <= VOLUME_IMAGE && !status; kind++) {
        char *folder = xasprintf("%s/%s", pool.folder, volumes__folder((size_t)kind));
        DIR *dir = opendir(folder);
        if (!dir && errno != ENOENT)
            status = error_errno(err, errno, "Failed to list %s", folder);
        for (struct dirent *entry; dir && !status && (entry = readdir(dir));) {
            if (entry->d_name[0] == '.' || entry->d_type == DT_LNK)
                continue;
            if (out->n_volumes == LISTED_MAX)
                status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "More than %d volumes", LISTED_MAX);
            VolumeSpec *one = arena_alloc(arena, sizeof(*one));
            covey__internal__v1__volume_spec__init(one);
            one->kind = (Covey__Internal__V1__VolumeKind)kind;
            one->id = arena_strdup(arena, entry->d_name);
            out->volumes = arena_grow(arena, out->volumes, out->n_volumes, sizeof(void *));
            out->volumes[out->n_volumes++] = one;
        }
        if (dir)
            closedir(dir);
        free(folder);
    }
    pool__close(&pool);
    return status;
}

/* ---- an instance that is a copy ---- */

struct new_instance {
    struct host *host;
    const InstanceSpec *spec;
};

static int make_instance(void *ud, const struct volume_content *content, struct error *err)
{
    const struct new_instance *in = ud;
    return instances__make(in->host, in->spec, content, err);
}

int instances__make_beside(struct host *host, const InstanceSpec *spec, const struct volume_content *content,
                           struct error *err)
{
    char *id = instances__id(spec), *logs = xasprintf("%s/logs/%s", host->state_dir, id);
    int status = volumes__root_make(host, spec, content, err);
    status = status ? status : dir_make(logs, 0700, err);
    if (status == STATUS_OK) {
        links__set_root(host, spec);
    }
    free(id);
    free(logs);
    return status;
}

static int make_beside(void *ud, const struct volume_content *content, struct error *err)
{
    const struct new_instance *in = ud;
    return instances__make_beside(in->host, in->spec, content, err);
}

static bool is_same(const struct volume *source, const InstanceSpec *spec)
{
    char *from = is_root(source->spec) ? instances__key(source->instance.project, source->instance.name) : NULL,
         *to = instances__key(spec->project, spec->name);
    const bool same = str_eq(from, to);
    free(from);
    free(to);
    return same;
}

int volumes__copy_instance(struct host *host, const VolumeSpec *from, const VolumeSpec *like, const InstanceSpec *spec,
                           struct error *err)
{
    struct volume source, former = {0};
    struct pool pool = {0};
    struct new_instance target = {host, spec};
    if (volumes__check_root_creation(host, spec, err) != STATUS_OK)
        return (int)err->code;
    int status = open_existing(host, from, &source, err);
    status = status || !like ? status : open_existing(host, like, &former, err);
    status = status ? status : pool__open(host, spec->pool, &pool, err);
    if (!status)
        status = make_of(host, &source, spec, former.path, &pool,
                         like || is_same(&source, spec) ? make_beside : make_instance, &target, err);
    pool__close(&pool);
    close_volume(&former);
    close_volume(&source);
    return status;
}
