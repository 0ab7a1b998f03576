/* The `ceph` driver: each volume is an RBD image with its own file system, which any member can map. The file system
 * holds `rootfs`, which users see, and `rest`, a copy of the volume's metadata (the files beside `rootfs`), so that
 * another member can take over the whole volume. Snapshots and copies are clones. Any thread. */
#include "ceph.h"

#include "layout.h"
#include "own_failure.h"
#include "path_lock.h"
#include "sizes.h"
#include <dirent.h>
#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define OBJECT_BYTES (INT64_C(4) << 20)
enum { GROW_TRIES = 100, GROW_MS = 50 };

/* ---- local state ---- */

/* Whether the volume was mounted before this member was fenced. Another member may hold it by now. */
static bool is_stale(const struct host *host, const char *volume)
{
    struct ceph_disk disk;
    char id[CEPH_NAME_BYTES];
    const bool stale = ceph__read_mark(volume, &disk, ERROR_IGNORED) == STATUS_OK && *disk.owner &&
                       ceph__host(host, id, ERROR_IGNORED) == STATUS_OK && !str_eq(disk.owner, id);
    own_mount__free(&disk.mount);
    return stale;
}

static bool lists_as_fenced(const json_t *entries, const struct ceph_disk *disk)
{
    char *gone = xasprintf(CEPH_GONE "%s", disk->owner);
    const bool fenced = json_object_get(entries, gone) != NULL;
    free(gone);
    return fenced;
}

/* Whether the path is that of an unpacked image. */
static bool is_unpacked(const char *path)
{
    return str_prefix(ceph__directory_key(path), volumes__folder(VOLUME_FOLDERS - 1));
}

/* ---- creation ---- */

/* The caller frees out.mount. */
static struct ceph_disk new_disk(const PoolSpec *spec)
{
    const char *options = pools__value(spec, "volume.block.mount_options");
    struct ceph_disk disk = {.image = ceph__locate(spec)};
    disk.mount = (struct own_mount){NULL, xstrdup(ceph__file_system(spec)), xstrdup(options)};
    ceph__name_new(&disk);
    return disk;
}

static int create_image(const struct pool *pool, const struct ceph_image *image, int64_t bytes, struct error *err)
{
    const int64_t objects = (own_mount__size(pool, bytes) + OBJECT_BYTES - 1) / OBJECT_BYTES;
    return ceph__create_image(pool, image, objects * OBJECT_BYTES, err);
}

static int create_volume(const struct pool *pool, const char *path, int64_t bytes, struct error *err)
{
    if (ceph__present(pool, err) || pool_dir__create_volume(path, err))
        return (int)err->code;
    struct ceph_disk disk = new_disk(pool->spec);
    const bool failed = ceph__write_mark(pool->host, path, &disk, err) || create_image(pool, &disk.image, bytes, err) ||
                        ceph__map(pool->host, &disk.image, true, &disk.mount.device, err) ||
                        own_mount__format(disk.mount.device, disk.mount.type, err) ||
                        ceph__mount(path, &disk, false, err);
    own_mount__free(&disk.mount);
    return failed ? (int)err->code : STATUS_OK;
}

/* Finds the image to clone, and fills `disk` for the clone. The caller frees disk->mount, also after a failure. */
static int prepare_clone(const struct pool *pool, const char *from, struct ceph_disk *origin, struct ceph_disk *disk,
                         struct error *err)
{
    if (is_unpacked(from)) {
        *disk = new_disk(pool->spec);
        ceph__unpacked(pool, from, disk->mount.type, origin);
        return STATUS_OK;
    }
    if (ceph__read_mark(from, disk, err))
        return (int)err->code;
    *origin = *disk;
    ceph__name_new(disk);
    return ceph__sync(from, err); /* later writes may or may not be in the clone, as after a power failure */
}

static enum ceph_origin origin_kind(const char *path)
{
    if (is_unpacked(path))
        return CEPH_ORIGIN_UNPACKED;
    bool snapshot =
        str_prefix(ceph__directory_key(path), volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT));
    return snapshot ? CEPH_ORIGIN_SNAPSHOT : CEPH_ORIGIN_VOLUME;
}

static int clone_into(const struct pool *pool, const char *from, const char *to, struct ceph_disk *disk,
                      struct error *err)
{
    const bool unpacked = is_unpacked(from); /* its metadata exists only inside its file system */
    struct ceph_disk origin = {0};
    if (ceph__present(pool, err) || prepare_clone(pool, from, &origin, disk, err))
        return (int)err->code;
    if (*origin.raw)
        ceph__name_raw(disk);
    if (pool_dir__create_volume(to, err) || ceph__write_mark(pool->host, to, disk, err))
        return (int)err->code;
    if ((*origin.raw ? ceph__clone_with_raw(pool, from, &origin, origin_kind(from), disk, err)
                     : ceph__clone(pool, &origin.image, origin_kind(from), &disk->image, err)) ||
        ceph__map(pool->host, &disk->image, true, &disk->mount.device, err) || own_mount__renew_uuid(&disk->mount, err))
        return (int)err->code;
    if (!unpacked && own_mount__copy_metadata(from, to, err))
        return (int)err->code;
    return ceph__mount(to, disk, unpacked, err);
}

static int clone_volume(const struct pool *pool, const char *from, const char *to, struct error *err)
{
    struct ceph_disk disk = {0};
    const int status = clone_into(pool, from, to, &disk, err);
    own_mount__free(&disk.mount);
    return status;
}

/* ---- what other members see ---- */

static int keep_volume(const char *volume, struct error *err)
{
    struct ceph_disk disk;
    int status = ceph__read_mark(volume, &disk, ERROR_IGNORED);
    if (status == STATUS_NOT_FOUND)
        return STATUS_OK;
    status = ceph__save_metadata(volume, &disk, err);
    own_mount__free(&disk.mount);
    return status;
}

static int publish_disk(const struct pool *pool, const char *volume, const char *path, const struct ceph_disk *disk,
                        struct error *err)
{
    if (is_unpacked(path)) {
        if (ceph__unmount(pool->host, volume, disk, err))
            return (int)err->code;
        return ceph__publish(pool, disk, path, err);
    }
    char *entry = xasprintf("%s %s%s%s %s", disk->image.name, disk->mount.type, *disk->raw ? ":" : "", disk->raw,
                            disk->mount.options);
    const int status = ceph__directory_set(&disk->image, ceph__directory_key(path), entry, err);
    free(entry);
    return status;
}

static int share_volume(const struct pool *pool, const char *volume, const char *path, struct error *err)
{
    struct ceph_disk disk;
    if (is_unpacked(path) && !ceph__is_mounted(volume)) /* already published */
        return STATUS_OK;
    if (ceph__read_mark(volume, &disk, err))
        return (int)err->code;
    const bool failed = ceph__complete_raw(pool, volume, &disk, err) || ceph__save_metadata(volume, &disk, err) ||
                        publish_disk(pool, volume, path, &disk, err);
    own_mount__free(&disk.mount);
    return failed ? (int)err->code : STATUS_OK;
}

/* Removes the directory's entry for `path` if it names the image of `volume`. */
static int remove_entry(const char *volume, const char *path, struct error *err)
{
    struct ceph_disk disk;
    if (ceph__read_mark(volume, &disk, ERROR_IGNORED) || is_unpacked(volume)) {
        own_mount__free(&disk.mount);
        return STATUS_OK;
    }
    json_t *entries = ceph__directory(&disk.image, err);
    int status = entries ? STATUS_OK : (int)err->code;
    if (!lists_as_fenced(entries, &disk) && str_eq(ceph__volume_of(entries, &disk.image), ceph__directory_key(path)))
        status = ceph__directory_set(&disk.image, ceph__directory_key(path), NULL, err);
    json_decref(entries);
    own_mount__free(&disk.mount);
    return status;
}

static int forget_volume(const char *volume, struct error *err)
{
    return remove_entry(volume, volume, err);
}

static int unshare_volume(const struct pool *pool, const char *volume, const char *path, struct error *err)
{
    return ceph__is_mounted(path) ? share_volume(pool, path, path, err) : remove_entry(volume, path, err);
}

/* Mounts the mapped disk in `temporary`, and renames that to `path`. If only the mount fails, the disk is unmapped and
 * the directory is renamed all the same, because its marker is enough to delete or replace the volume. */
static int mount_in_place(const struct pool *pool, const struct ceph_disk *disk, const char *temporary,
                          const char *path, struct error *err)
{
    if (pool_dir__create_volume(temporary, err) || ceph__write_mark(pool->host, temporary, disk, err))
        return (int)err->code;
    const bool mounted = ceph__mount(temporary, disk, true, err) == STATUS_OK;
    if (!mounted && ceph__unmount(pool->host, temporary, disk, ERROR_IGNORED))
        return (int)err->code;
    if (rename(temporary, path) < 0)
        return error_errno(err, errno, "Failed to move the volume into place");
    return mounted ? STATUS_OK : own_mount__failed(path, err);
}

static int attach_disk(const struct pool *pool, struct ceph_disk *disk, const char *path, struct error *err)
{
    char hex[17];
    if (ceph__map(pool->host, &disk->image, false, &disk->mount.device, err))
        return (int)err->code;
    random_hex(hex, 8);
    char *temporary = xasprintf("%.*s/" VOLUME_UNFINISHED "%s", (int)(strrchr(path, '/') - path), path, hex);
    const int status = mount_in_place(pool, disk, temporary, path, err);
    if (status && status != VOLUME_UNMOUNTED && ceph__unmount(pool->host, temporary, disk, ERROR_IGNORED) == STATUS_OK)
        dir_remove_all(temporary, ERROR_IGNORED);
    free(temporary);
    return status;
}

/* `entry` is the volume's value in the directory: "IMAGE TYPE OPTIONS", or "IMAGE TYPE:RAW OPTIONS". */
static int attach_entry(const struct pool *pool, const char *path, const char *entry, struct error *err)
{
    struct ceph_disk disk = {.image = ceph__locate(pool->spec)};
    char *options = NULL, *text = xstrdup(entry);
    const char *name = strtok_r(text, " ", &options), *type = name ? strtok_r(NULL, " ", &options) : NULL;
    if (!type) {
        free(text);
        return error_set(err, STATUS_DATA_LOSS, "The volume directory of OSD pool \"%s\" is damaged", disk.image.pool);
    }
    ceph__name(&disk.image, name);
    ceph__raw_in_entry(entry, disk.raw);
    disk.mount =
        (struct own_mount){NULL, xasprintf("%.*s", (int)strcspn(type, ":"), type), xstrdup(options ? options : "")};
    free(text);
    const int status = attach_disk(pool, &disk, path, err);
    own_mount__free(&disk.mount);
    return status;
}

static int drop_stale(const struct host *host, const char *path, struct error *err)
{
    struct ceph_disk disk;
    if (ceph__read_mark(path, &disk, err))
        return (int)err->code;
    const bool failed = ceph__unmount(host, path, &disk, err) || dir_remove_all(path, err);
    own_mount__free(&disk.mount);
    return failed ? (int)err->code : STATUS_OK;
}

void ceph__drop_stale(const struct pool *pool)
{
    for (size_t i = 0; i < VOLUME_FOLDERS; i++) {
        char *folder = xasprintf("%s/%s", pool->folder, volumes__folder(i));
        DIR *dir = opendir(folder);
        for (struct dirent *entry; dir && (entry = readdir(dir));) {
            char *path = xasprintf("%s/%s", folder, entry->d_name);
            struct error err = ERROR_INIT;
            if (entry->d_name[0] != '.' && entry->d_type == DT_DIR && is_stale(pool->host, path) &&
                (ceph__is_mounted(path) ? drop_stale(pool->host, path, &err) : dir_remove_all(path, &err)))
                log_warn("ceph.stale", "path=%s text=\"%s\"", path, err.text);
            free(path);
        }
        if (dir)
            closedir(dir);
        free(folder);
    }
}

static int find_volume_locked(const struct pool *pool, const char *path, struct error *err)
{
    const struct ceph_image at = ceph__locate(pool->spec);
    if (ceph__is_mounted(path) && is_stale(pool->host, path) && drop_stale(pool->host, path, err))
        return (int)err->code;
    struct error busy = ERROR_INIT;
    if (own_failure__can_end(path) && drop_stale(pool->host, path, &busy)) /* it stays readable */
        log_warn("volume.remount", "path=%s text=\"%s\"", path, busy.text);
    if (ceph__is_mounted(path)) /* another thread has attached it */
        return STATUS_OK;
    json_t *entries = ceph__directory(&at, err);
    if (!entries)
        return (int)err->code;
    const char *entry = json_string_value(json_object_get(entries, ceph__directory_key(path)));
    int status = access(path, F_OK) == 0 ? dir_remove_all(path, err) : STATUS_OK; /* left from before a reboot */
    if (!status && entry)
        status = attach_entry(pool, path, entry, err);
    json_decref(entries);
    return status;
}

static int find_volume(const struct pool *pool, const char *path, struct error *err)
{
    struct error why = ERROR_INIT;
    struct path_lock own; /* keeps a volume that is briefly unmounted from being attached twice */
    const bool unreachable = ceph__present(pool, &why) != STATUS_OK;
    if (ceph__is_mounted(path) && (unreachable || /* a mounted volume stays usable without Ceph */
                                   (!is_stale(pool->host, path) && !own_failure__can_end(path))))
        return STATUS_OK;
    if (unreachable) {
        *err = why;
        return (int)why.code;
    }
    path_lock__take(&own, path);
    const int status = find_volume_locked(pool, path, err);
    path_lock__release(&own);
    return status;
}

/* The server of a raw image's file may have been killed. */
static int repair_mount(const char *path, struct error *err)
{
    struct path_lock own;
    struct ceph_disk disk;
    if (!ceph__lacks_raw_file(path))
        return STATUS_OK;
    path_lock__take(&own, path);
    const bool failed = ceph__lacks_raw_file(path) &&
                        (ceph__read_raw_mark(path, &disk, err) ||
                         ceph__evict_own_writers(NULL, &disk, CEPH_WRITER_FILE, err) || ceph__mount_raw(path, err));
    path_lock__release(&own);
    return failed ? own_mount__failed(path, err) : STATUS_OK;
}

/* Releases a volume that is not mounted. If the host rebooted while it was mounted, this member's lock still exists. */
static int release_lock(const struct pool *pool, const char *path, struct error *err)
{
    struct ceph_disk disk = {.image = ceph__locate(pool->spec)};
    json_t *entries = ceph__directory(&disk.image, err);
    if (!entries)
        return (int)err->code;
    const char *entry = json_string_value(json_object_get(entries, ceph__directory_key(path)));
    char *name = entry ? xasprintf("%.*s", (int)strcspn(entry, " "), entry) : NULL;
    ceph__raw_in_entry(entry, disk.raw);
    json_decref(entries);
    if (!name)
        return error_set(err, STATUS_NOT_FOUND, "OSD pool \"%s\" has no volume \"%s\"", disk.image.pool,
                         ceph__directory_key(path));
    ceph__name(&disk.image, name);
    free(name);
    if (ceph__unlock(pool->host, &disk, NULL, err))
        return (int)err->code;
    return dir_remove_all(path, err);
}

static int release_mounted(const struct pool *pool, const char *path, struct error *err)
{
    struct ceph_disk disk;
    if (ceph__read_mark(path, &disk, err))
        return (int)err->code;
    const bool failed = ceph__save_metadata(path, &disk, err) || ceph__unmount(pool->host, path, &disk, err) ||
                        dir_remove_all(path, err);
    own_mount__free(&disk.mount);
    return failed ? (int)err->code : STATUS_OK;
}

static int release_volume(const struct pool *pool, const char *path, struct error *err)
{
    struct path_lock own;
    path_lock__take(&own, path);
    int status = !ceph__is_mounted(path)      ? release_lock(pool, path, err)
                 : is_stale(pool->host, path) ? drop_stale(pool->host, path, err)
                                              : release_mounted(pool, path, err);
    path_lock__release(&own);
    return status;
}

/* is_stale() knows this only after the next request for the pool. */
static bool owner_is_fenced(const struct ceph_disk *disk)
{
    json_t *entries = ceph__directory(&disk->image, ERROR_IGNORED);
    const bool fenced = lists_as_fenced(entries, disk);
    json_decref(entries);
    return fenced;
}

/* Sets disk->mount.device, which stays mapped. */
static int unmount_idle(const struct host *host, const char *path, struct ceph_disk *disk, struct error *err)
{
    const bool writable = !is_stale(host, path) && !owner_is_fenced(disk);
    if (writable ? ceph__save_metadata(path, disk, err) : ceph__find_mounted_device(path, disk, err))
        return (int)err->code;
    return ceph__end_mount(path, err);
}

/* After a reboot, or a failure halfway, the image is still locked although it is not mounted. */
static int unlock_disk(const struct host *host, const char *path, struct ceph_disk *disk, struct error *err)
{
    bool exists = ceph__is_mounted(path);
    if (exists ? unmount_idle(host, path, disk, err) : ceph__exists(&disk->image, &exists, err))
        return (int)err->code;
    char *root = xasprintf("%s/rootfs", path);
    rmdir(root); /* a late user of the path must fail instead of getting an empty directory */
    free(root);
    if (exists && ceph__unlock(host, disk, disk->mount.device, err))
        return (int)err->code;
    char *marker = xasprintf("%s/" VOLUME_UNLOCKED, path);
    const int status = file_write_atomic(marker, "", 0, 0600, err);
    free(marker);
    return status;
}

static int unlock_volume(const struct host *host, const char *path, struct error *err)
{
    struct path_lock own;
    struct ceph_disk disk = {0};
    path_lock__take(&own, path);
    const bool failed =
        driver__holds_lock(path) && (ceph__read_mark(path, &disk, err) || unlock_disk(host, path, &disk, err));
    path_lock__release(&own);
    own_mount__free(&disk.mount);
    return failed ? (int)err->code : STATUS_OK;
}

/* ---- removing, sizes ---- */

/* An image that the directory names is still a volume, here or on another member, so it is kept. */
static int remove_image(const struct ceph_image *image, struct error *err)
{
    json_t *entries = ceph__directory(image, err);
    int status = !entries                          ? (int)err->code
                 : ceph__volume_of(entries, image) ? STATUS_OK
                                                   : ceph__remove_image(image, err);
    json_decref(entries);
    return status;
}

static int remove_disk(const struct host *host, const char *path, const struct ceph_disk *disk, struct error *err)
{
    bool exists = ceph__is_mounted(path);
    if (!exists && ceph__exists(&disk->image, &exists, err))
        return (int)err->code;
    if ((exists && ceph__unmount(host, path, disk, err)) || ceph__remove_raw(disk, err) ||
        (exists && remove_image(&disk->image, err)))
        return (int)err->code;
    return dir_remove_all(path, err); /* only a few small files are left */
}

static int remove_volume_locked(const struct host *host, const char *path, struct error *err)
{
    struct ceph_disk disk;
    if (ceph__read_mark(path, &disk, ERROR_IGNORED))
        return error_set(err, STATUS_UNIMPLEMENTED, "%s is not a Ceph volume", path);
    const int status = remove_disk(host, path, &disk, err);
    own_mount__free(&disk.mount);
    return status;
}

/* Removals are serialized, because deleting a pool can race with the background removal of its volumes. */
static int remove_volume(struct host *host, const char *path, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock);
    int status = remove_volume_locked(host, path, err);
    pthread_mutex_unlock(&lock);
    return status;
}

/* The kernel learns of the new size a moment later. */
static int resize_image(const char *volume, const struct own_mount *mount, int64_t bytes, bool smaller,
                        struct error *err)
{
    struct ceph_disk disk;
    char *size = xasprintf("%lldK", (long long)(bytes >> 10));
    int status = ceph__read_mark(volume, &disk, err);
    if (!status)
        status = smaller ? RBD(&disk.image, NULL, err, "resize", "--no-progress", "--allow-shrink", "--size", size,
                               disk.image.path)
                         : RBD(&disk.image, NULL, err, "resize", "--no-progress", "--size", size, disk.image.path);
    for (int i = 0; i < GROW_TRIES && !status && own_mount__device_bytes(mount->device) != bytes; i++)
        usleep(GROW_MS * 1000);
    if (!status && own_mount__device_bytes(mount->device) != bytes)
        status =
            error_set(err, STATUS_UNAVAILABLE, "Image %s was resized, but its device %s does not have the new size yet",
                      disk.image.path, mount->device);
    own_mount__free(&disk.mount);
    free(size);
    return status;
}

static int remount_volume(const char *volume, const struct own_mount *mount, struct error *err)
{
    struct ceph_disk disk;
    int status = ceph__read_mark(volume, &disk, err);
    if (!status) {
        disk.mount.device = xstrdup(mount->device);
        status = ceph__mount(volume, &disk, false, err);
    }
    own_mount__free(&disk.mount);
    return status;
}

static int64_t round_to_objects(int64_t bytes)
{
    return (bytes + OBJECT_BYTES - 1) / OBJECT_BYTES * OBJECT_BYTES;
}

static int resize_volume_locked(const char *path, int64_t bytes, struct error *err)
{
    static const struct own_device device = {resize_image, remount_volume};
    struct ceph_disk disk;
    if (ceph__read_mark(path, &disk, err))
        return (int)err->code;
    int status = ceph__find_mounted_device(path, &disk, err);
    if (!status)
        status = own_mount__fit(path, &disk.mount, round_to_objects(bytes), &device, err);
    own_mount__free(&disk.mount);
    return status;
}

static int resize_volume(const char *path, int64_t bytes, struct error *err)
{
    struct path_lock own;
    if (!bytes) /* an image cannot be unlimited, so it keeps its size */
        return STATUS_OK;
    path_lock__take(&own, path);
    const int status = resize_volume_locked(path, bytes, err);
    path_lock__release(&own);
    return status;
}

/* An image takes space only when it is written to. */
static int check_resize(const struct pool *pool, const char *path, int64_t bytes, bool in_use, int64_t *taken,
                        struct error *err)
{
    struct ceph_disk disk;
    *taken = 0;
    if (ceph__read_mark(path, &disk, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = ceph__find_mounted_device(path, &disk, err);
    if (status == STATUS_OK) {
        status = own_mount__check_fit(&disk.mount, round_to_objects(bytes), in_use, err);
    }
    own_mount__free(&disk.mount);
    return status;
}

const struct storage_driver driver_ceph = {
    .name = "ceph",
    .cheap_snapshots = true,
    .shared = true,
    .sized = true,
    .usable = ceph__usable,
    .folder = pool_dir__default_for,
    .create = ceph__create,
    .remove = ceph__remove,
    .update = ceph__update,
    .space = ceph__space,
    .tick = ceph__follow_helper,
    .volume_make = create_volume,
    .volume_clone = clone_volume,
    .volume_prepare_disk = ceph__plan_raw,
    .volume_mount = repair_mount,
    .volume_remove = remove_volume,
    .volume_resize = resize_volume,
    .volume_check_resize = check_resize,
    .volume_used = own_mount__used,
    .volume_sizes = ceph__volume_sizes,
    .volume_open_disk = disk_file__open,
    .volume_share = share_volume,
    .volume_unshare = unshare_volume,
    .volume_forget = forget_volume,
    .volume_find = find_volume,
    .volume_keep = keep_volume,
    .volume_release = release_volume,
    .volume_unlock = unlock_volume,
    .image_list = ceph__unpacked_list,
    .image_exists = ceph__unpacked_exists,
};
