/* See volume_copies.h. */
#include "volume_copies.h"

#include "disk_users.h"
#include "server/agent/devices/devices.h"
#include "server/agent/instance/instance.h"
#include "server/agent/instance/saved_state.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/quiesce.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volume_descriptions.h"
#include "server/agent/storage/volume_ids.h"
#include "server/agent/storage/volumes.h"
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

struct copy_source {
    const struct opened_volume *volume;
    const InstanceSpec *target; /* the instance whose root the copy becomes; NULL keeps the files' IDs */
    bool frozen;                /* the caller has frozen the source's instance */
};

typedef int create_function(void *ud, const struct volume_content *content, struct error *err);

static int offer_clone(void *ud, const struct pool *pool, char **path, struct error *err)
{
    const struct copy_source *from = ud;
    if (str_eq(from->volume->pool.folder, pool->folder)) {
        *path = xstrdup(from->volume->path);
    }
    return STATUS_OK;
}

struct file_copy {
    const struct copy_source *from;
    const char *folder;
};

static int copy_all_files(void *ud, const char *path, struct error *err)
{
    const struct copy_source *from = ((const struct file_copy *)ud)->from;
    const char *folder = ((const struct file_copy *)ud)->folder;
    struct host *host = from->volume->pool.host;
    struct id_ranges ids = {0};
    json_t *unused = json_object();
    if (from->target)
        idmap__new(host, from->target, &ids, unused);
    int status = volumes__copy_files(host, path, folder, from->target ? &ids : NULL, false, err);
    json_decref(unused);
    id_ranges_free(&ids);
    return status;
}

static int copy_files(void *ud, const char *folder, struct error *err)
{
    struct file_copy copy = {ud, folder};
    const struct opened_volume *source = copy.from->volume;
    return copy.from->frozen
               ? copy_all_files(&copy, source->path, err)
               : disk_users__pause_for(source->pool.host, source->spec, source->path, copy_all_files, &copy, err);
}

static int measure_disk(void *ud, int64_t *disk_bytes, struct error *err)
{
    *disk_bytes = disk__size(((const struct copy_source *)ud)->volume->path);
    return STATUS_OK;
}

/* Calls `create` with the source as the content for a volume in `pool`, and keeps the source unchanged meanwhile. */
static int create_from(struct copy_source *from, const struct pool *pool, create_function *create, void *ud,
                       struct error *err)
{
    const struct opened_volume *source = from->volume;
    const struct storage_driver *driver = source->pool.driver;
    const struct volume_content content = {offer_clone, copy_files, from, .is_volume = true, .measure = measure_disk};
    const bool cloned = pool__clones(&source->pool) && str_eq(source->pool.folder, pool->folder);
    const bool freeze = !cloned || (driver->volume_needs_freeze != NULL && driver->volume_needs_freeze(source->path));
    struct quiesce quiesce = {0};
    if (volume__check_files(source, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volume__is_root(source->spec) && !from->frozen &&
        quiesce__begin(source->pool.host, &source->instance, freeze, &quiesce, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct volume_reading reading;
    int status = volumes__read_begin(source->path, &reading, err);
    if (status == STATUS_OK) {
        status = create(ud, &content, err);
    }
    volumes__read_end(&reading);
    quiesce__end(&quiesce);
    return status;
}

static int create_planned(void *ud, const struct volume_content *content, struct error *err)
{
    struct volume_plan plan = *(const struct volume_plan *)ud;
    plan.content = content;
    return volumes__make(&plan, err);
}

static int copy_to_plan(const struct opened_volume *source, struct volume_plan *plan, struct error *err)
{
    return create_from(&(struct copy_source){.volume = source}, plan->pool, create_planned, plan, err);
}

static bool has_writing_machine(struct host *host, const struct opened_volume *volume)
{
    struct arena arena;
    arena_init(&arena);
    const bool used = disk_users__can_write(volume->spec) && disks__user(host, volume->path, &arena) != NULL;
    arena_clear(&arena);
    return used;
}

static bool needs_temporary_copy(struct host *host, const struct opened_volume *volume)
{
    if (volume->spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT) {
        return false;
    }
    return pool__clones(&volume->pool) || has_writing_machine(host, volume) ||
           (volume__is_root(volume->spec) && instances__alive(instances__status(host, &volume->instance, NULL)));
}

int volumes__still(struct host *host, const VolumeSpec *spec, int (*use)(void *ud, const char *path, struct error *err),
                   void *ud, struct error *err)
{
    struct opened_volume volume;
    int status = volume__open_existing(host, spec, VOLUME_FILES, &volume, err);
    if (status != STATUS_OK) {
        volume__close(&volume);
        return status;
    }
    if (!needs_temporary_copy(host, &volume)) {
        volume__close(&volume);
        return disk_users__read(host, spec, use, ud, err);
    }
    char hex[17];
    random_hex(hex, 8);
    char *path = xasprintf("%s/%s/" VOLUME_UNFINISHED "still-%s", volume.pool.folder,
                           volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT), hex);
    struct volume_plan plan = volume__plan(&volume);
    plan.path = path;
    plan.size = spec->block ? plan.size : 0; /* files need no limit, but a disk needs enough space */
    status = copy_to_plan(&volume, &plan, err);
    if (status == STATUS_OK) {
        status = use(ud, path, err);
    }
    struct error why = ERROR_INIT;
    if (volumes__drop(host, path, &why) != STATUS_OK) {
        log_warn("volume.clean", "path=%s text=\"%s\"", path, why.text);
    }
    free(path);
    volume__close(&volume);
    return status;
}

enum copy_kind { COPY_ANY, COPY_SNAPSHOT, COPY_SNAPSHOT_OF_FROZEN };

static int copy_opened(const struct opened_volume *source, const struct opened_volume *target, enum copy_kind kind,
                       struct error *err)
{
    if (volume__is_root(target->spec)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A root volume can only be created together with its instance");
    }
    if (kind != COPY_ANY && !str_eq(source->pool.folder, target->pool.folder)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A snapshot must be in the same pool as its volume");
    }
    if (access(target->path, F_OK) == 0) {
        return STATUS_OK;
    }
    if (volumes__check_creation(&target->pool, target->path, err) != STATUS_OK ||
        volume__check_exists(source, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct volume_plan plan = volume__plan(target);
    struct copy_source from = {.volume = source, .frozen = kind == COPY_SNAPSHOT_OF_FROZEN};
    return create_from(&from, plan.pool, create_planned, &plan, err);
}

static int copy_volume(struct host *host, const VolumeSpec *from, const VolumeSpec *to, enum copy_kind kind,
                       struct error *err)
{
    struct opened_volume source;
    struct opened_volume target = {0};
    const bool opened = volume__open(host, from, VOLUME_FILES, &source, err) == STATUS_OK &&
                        volume__open(host, to, VOLUME_FILES, &target, err) == STATUS_OK;
    const int status = opened ? copy_opened(&source, &target, kind, err) : (int)err->code;
    volume__close(&source);
    volume__close(&target);
    return status;
}

typedef Covey__Internal__V1__SnapshotVolumeRequest SnapshotRequest;

static int take_snapshot(struct host *host, const SnapshotRequest *request, enum copy_kind kind, struct error *err)
{
    if (!request->snapshot || request->snapshot->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT)
        return error_set(err, STATUS_INVALID_ARGUMENT, "The target volume must be a snapshot");
    return copy_volume(host, request->volume, request->snapshot, kind, err);
}

/* A clone first writes the volume's cached data to the disk. Doing that beforehand keeps the freeze short. */
static void flush_before_freeze(struct host *host, const VolumeSpec *spec)
{
    struct opened_volume volume;
    if (volume__open_existing(host, spec, VOLUME_FILES, &volume, ERROR_IGNORED) == STATUS_OK &&
        pool__clones(&volume.pool)) {
        char *root = xasprintf("%s/rootfs", volume.path);
        const int fd = open(root, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
        if (fd >= 0) {
            (void)syncfs(fd); /* the clone reports a failing disk */
            close(fd);
        }
        free(root);
    }
    volume__close(&volume);
}

/* Sets *exists. With `drops`, an existing snapshot is removed. */
static int find_snapshot(struct host *host, const VolumeSpec *spec, bool drops, bool *exists, struct error *err)
{
    struct opened_volume snapshot;
    int status = volume__open(host, spec, VOLUME_DIRECTORY, &snapshot, err);
    *exists = status == STATUS_OK && spec->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT &&
              access(snapshot.path, F_OK) == 0;
    if (*exists && drops) {
        status = volumes__drop(host, snapshot.path, err);
    }
    volume__close(&snapshot);
    return status;
}

/* The snapshots of an interrupted attempt show an earlier instant, and are taken again. */
static int snapshot_frozen(struct host *host, const SnapshotRequest *request, struct error *err)
{
    bool exists = false;
    int status = find_snapshot(host, request->others[request->n_others - 1]->snapshot, false, &exists, err);
    if (exists) {
        return status;
    }
    for (size_t i = 0; i <= request->n_others && status == STATUS_OK; i++) {
        const SnapshotRequest *one = i == 0 ? request : request->others[i - 1];
        status = find_snapshot(host, one->snapshot, true, &exists, err);
        if (status == STATUS_OK) {
            status = take_snapshot(host, one, COPY_SNAPSHOT_OF_FROZEN, err);
        }
        crash_point("snapshot:one-of-several");
    }
    return status;
}

static int snapshot_together(struct host *host, const SnapshotRequest *request, const InstanceSpec *instance,
                             struct error *err)
{
    struct quiesce quiesce;
    flush_before_freeze(host, request->volume);
    for (size_t i = 0; i < request->n_others; i++) {
        flush_before_freeze(host, request->others[i]->volume);
    }
    if (quiesce__begin(host, instance, true, &quiesce, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = snapshot_frozen(host, request, err);
    quiesce__end(&quiesce);
    return status;
}

int volumes__snapshot(struct host *host, const SnapshotRequest *request, struct error *err)
{
    if (request->n_others == 0) {
        return take_snapshot(host, request, COPY_SNAPSHOT, err);
    }
    struct opened_volume root;
    int status = volume__open_existing(host, request->volume, VOLUME_FILES, &root, err);
    if (status == STATUS_OK) {
        status = volume__is_root(root.spec)
                     ? snapshot_together(host, request, &root.instance, err)
                     : error_set(err, STATUS_INVALID_ARGUMENT, "Only a root volume can be snapshotted with others");
    }
    volume__close(&root);
    return status;
}

int volumes__snapshot_frozen(struct host *host, const SnapshotRequest *request, struct error *err)
{
    return take_snapshot(host, request, COPY_SNAPSHOT_OF_FROZEN, err);
}

static int snapshot_paused(struct host *host, const void *request, struct error *err)
{
    return volumes__snapshot_frozen(host, request, err);
}

int volumes__snapshot_machine(struct host *host, const Covey__Internal__V1__SnapshotMachineRequest *request,
                              struct error *err)
{
    if (request->snapshot == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The request names no snapshot");
    }
    return saved_state__snapshot(host, request->spec, request->run, snapshot_paused, request->snapshot, err);
}

int volumes__copy(struct host *host, const Covey__Internal__V1__CopyVolumeRequest *request, struct error *err)
{
    return copy_volume(host, request->source, request->target, COPY_ANY, err);
}

static int replace_with_snapshot(struct host *host, const struct opened_volume *volume,
                                 const struct opened_volume *snapshot, struct error *err)
{
    const VolumeSpec *spec = volume->spec;
    struct volume_plan plan = volume__plan(volume);
    plan.uuid = volume__is_root(spec) ? spec->uuid : NULL;
    plan.replace = true;
    volumes__read_wait(volume->path);
    if (copy_to_plan(snapshot, &plan, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Since the snapshot was taken, the disk may have grown and security.unmapped may have been set. */
    if (spec->block && disk__resize(volume->path, spec->size, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_ids__record_unmapped(host, spec, volume->path, err);
}

/* The volume keeps its current backup.yaml. */
static int restore_opened(struct host *host, const struct opened_volume *volume, const struct opened_volume *snapshot,
                          struct error *err)
{
    struct instance *one = NULL;
    if (snapshot->spec->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The source of a restore must be a snapshot");
    }
    if (volume__is_root(volume->spec) && instances__hold(host, &volume->instance, &one, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct buf description = {0};
    if (volume__read_description(volume, &description, ERROR_IGNORED) != STATUS_OK) {
        buf_free(&description);
    }
    const int status = replace_with_snapshot(host, volume, snapshot, err);
    struct error why = ERROR_INIT; /* a volume that is too full for its description is still restored */
    if (status == STATUS_OK && description.len > 0 &&
        volume__write_description(volume, description.data, &why) != STATUS_OK) {
        log_info("volume.describe", "volume=%s text=\"%s\"", volume->spec->id, why.text);
    }
    buf_free(&description);
    if (one != NULL) {
        instances__let_go(host, one, !one->fresh);
    }
    return status;
}

int volumes__restore(struct host *host, const Covey__Internal__V1__RestoreVolumeRequest *request, struct error *err)
{
    struct opened_volume volume;
    struct opened_volume snapshot = {0};
    const bool opened = volume__open_existing(host, request->volume, VOLUME_DIRECTORY, &volume, err) == STATUS_OK &&
                        volume__open_existing(host, request->snapshot, VOLUME_FILES, &snapshot, err) == STATUS_OK;
    const int status = opened ? restore_opened(host, &volume, &snapshot, err) : (int)err->code;
    volume__close(&volume);
    volume__close(&snapshot);
    return status;
}

struct new_instance {
    struct host *host;
    const InstanceSpec *spec;
};

static int make_instance(void *ud, const struct volume_content *content, struct error *err)
{
    const struct new_instance *in = ud;
    return instances__make(in->host, in->spec, content, err);
}

static int make_beside(void *ud, const struct volume_content *content, struct error *err)
{
    const struct new_instance *in = ud;
    return instances__make_beside(in->host, in->spec, content, err);
}

static bool is_same_instance(const struct opened_volume *source, const InstanceSpec *spec)
{
    char *from = volume__is_root(source->spec) ? instances__key(source->instance.project, source->instance.name) : NULL,
         *to = instances__key(spec->project, spec->name);
    const bool same = str_eq(from, to);
    free(from);
    free(to);
    return same;
}

int volumes__copy_instance(struct host *host, const VolumeSpec *from, const VolumeSpec *like, const InstanceSpec *spec,
                           struct error *err)
{
    if (volumes__check_root_creation(host, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct opened_volume source;
    struct pool pool = {0};
    int status = STATUS_OK;
    if (volume__open_existing(host, from, VOLUME_FILES, &source, err) != STATUS_OK ||
        pool__open(host, spec->pool, &pool, err) != STATUS_OK) {
        status = (int)err->code;
    } else {
        struct copy_source copy = {.volume = &source, .target = spec};
        struct new_instance target = {host, spec};
        create_function *create = like != NULL || is_same_instance(&source, spec) ? make_beside : make_instance;
        status = create_from(&copy, &pool, create, &target, err);
    }
    pool__close(&pool);
    volume__close(&source);
    return status;
}
