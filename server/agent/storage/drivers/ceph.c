/* The driver `ceph`: each volume is an image of an OSD pool with a file system of its own, which all members can map. In it are `rootfs`, what users see, and
 * `rest`, a copy of what else belongs to the volume, so that another member can take it over whole (volume_find). Snapshots and copies are clones. Any thread. */
#include "ceph.h"
#include "server/agent/storage/volumes.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define OBJECT_BYTES (INT64_C(4) << 20)
enum { GROW_TRIES = 100, GROW_MS = 50 };

static char *folder(const struct host *host, const PoolSpec *spec)
{
    return folder__own(host, spec->name);
}

/* ---- places ---- */

struct place { /* of a volume, while somebody works on it */
    struct place *next;
    const char *path;
};
static struct {
    pthread_mutex_t lock; /* protects the list */
    pthread_cond_t changed;
    struct place *all;
} places = {PTHREAD_MUTEX_INITIALIZER, PTHREAD_COND_INITIALIZER, NULL};

static bool is_busy(const char *path)
{
    const struct place *one = places.all;
    while (one && !str_eq(one->path, path))
        one = one->next;
    return one != NULL;
}

/* Waits until nobody else works there: a file system that is not mounted for a moment is not to be brought again. */
static void enter(struct place *own, const char *path)
{
    pthread_mutex_lock(&places.lock);
    while (is_busy(path))
        pthread_cond_wait(&places.changed, &places.lock);
    *own = (struct place){places.all, path};
    places.all = own;
    pthread_mutex_unlock(&places.lock);
}

static void leave(const struct place *own)
{
    pthread_mutex_lock(&places.lock);
    struct place **at = &places.all;
    while (*at != own)
        at = &(*at)->next;
    *at = own->next;
    pthread_cond_broadcast(&places.changed);
    pthread_mutex_unlock(&places.lock);
}

/* ---- marks ---- */

static bool is_here(const char *path)
{
    char *root = xasprintf("%s/rootfs", path);
    bool here = disks__mounted(root);
    free(root);
    return here;
}

/* It was mounted before this member was shut out: others may have it by now. */
static bool is_stale(const struct host *host, const char *volume)
{
    struct ceph_disk disk;
    char id[CEPH_NAME_BYTES];
    const bool stale = ceph__read_mark(volume, &disk, ERROR_IGNORED) == STATUS_OK && *disk.owner &&
                       ceph__host(host, id, ERROR_IGNORED) == STATUS_OK && !str_eq(disk.owner, id);
    own_mount__free(&disk.mount);
    return stale;
}

/* A volume's name in the directory: `containers/ID`. */
static const char *key_of(const char *path)
{
    const char *at = strrchr(path, '/');
    while (at > path && at[-1] != '/')
        at--;
    return at;
}

/* All members clone it, nobody has it. */
static bool is_unpacked(const char *path)
{
    return str_prefix(key_of(path), volumes__folder(VOLUME_FOLDERS - 1));
}

/* ---- mounting ---- */

/* The whole file system, for a moment, where nobody looks. */
static int open_stage(const struct ceph_disk *disk, char **stage, struct error *err)
{
    const struct own_mount *mount = &disk->mount;
    *stage = xasprintf("/run/%s", disk->image.name);
    int status = mkdir(*stage, 0700) < 0 && errno != EEXIST ? error_errno(err, errno, "Failed to make %s", *stage)
                                                            : disks__unmount(*stage, err);
    return status ? status : own_mount__mount(mount, *stage, err);
}

static int close_stage(char *stage, int status, struct error *err)
{
    int closed = disks__unmount(stage, status ? ERROR_IGNORED : err);
    if (!closed)
        rmdir(stage);
    free(stage);
    return status ? status : closed;
}

static int make_folder(const char *in, const char *name, mode_t mode, struct error *err)
{
    char *path = xasprintf("%s/%s", in, name);
    int status =
        mkdir(path, mode) < 0 && errno != EEXIST ? error_errno(err, errno, "Failed to make %s", path) : STATUS_OK;
    free(path);
    return status;
}

/* `rootfs` appears in the volume's folder, and with `all` what else belongs to it. */
static int show(const char *volume, const struct ceph_disk *disk, bool all, struct error *err)
{
    char *stage = NULL, *root = xasprintf("%s/rootfs", volume);
    int status = disks__mounted(root) ? STATUS_OK : open_stage(disk, &stage, err);
    if (stage) {
        char *inside = xasprintf("%s/rootfs", stage), *rest = xasprintf("%s/rest", stage),
             *next = xasprintf("%s.next", rest);
        status = status ? status : make_folder(stage, "rootfs", 0755, err);
        status = status ? status : make_folder(volume, "rootfs", 0755, err);
        if (!status && all)
            status = own_mount__copy_rest(access(rest, F_OK) == 0 ? rest : next, volume, err);
        status = status ? status : RUN(NULL, err, "mount", "--bind", inside, root);
        free(inside);
        free(rest);
        free(next);
        status = close_stage(stage, status, err);
    }
    free(root);
    return status;
}

/* The device that is shown in the volume's folder; NULL: none. Caller frees. */
static char *device_of(const char *volume)
{
    char *root = xasprintf("%s/rootfs", volume), *device = NULL;
    struct buf out = {0};
    if (disks__mounted(root) &&
        RUN(&out, ERROR_IGNORED, "findmnt", "--noheadings", "--output", "SOURCE", "--mountpoint", root) == STATUS_OK)
        device = xasprintf("%.*s", (int)strcspn(out.data, "[\n"), out.data); /* DEVICE[/rootfs] */
    buf_free(&out);
    free(root);
    return device;
}

/* The device stays for who shows it elsewhere: a volume that was made twice at the same time. */
static int hide(const struct host *host, const char *volume, const struct ceph_disk *disk, struct error *err)
{
    char *device = device_of(volume);
    int status = own_mount__end(volume, err);
    if (!status && (!device || RUN(NULL, ERROR_IGNORED, "findmnt", "--noheadings", "--source", device)))
        status = ceph__unmap(host, &disk->image, device, disk->owner, err);
    free(device);
    return status;
}

/* ---- making ---- */

/* The caller frees out.mount. */
static struct ceph_disk new_disk(const PoolSpec *spec)
{
    const char *options = pools__key(spec, "volume.block.mount_options");
    struct ceph_disk disk = {.image = ceph__place(spec)};
    disk.mount = (struct own_mount){NULL, xstrdup(ceph__file_system(spec)), xstrdup(options ? options : "discard")};
    ceph__name_new(&disk);
    return disk;
}

static int make(const struct pool *pool, const char *path, int64_t bytes, struct error *err)
{
    const char *features = pools__key(pool->spec, "ceph.rbd.features"),
               *data = pools__key(pool->spec, "ceph.osd.data_pool_name");
    struct ceph_disk disk = new_disk(pool->spec);
    const int64_t objects = (own_mount__size(pool, bytes) + OBJECT_BYTES - 1) / OBJECT_BYTES;
    char *size = xasprintf("%lldM", (long long)objects * (OBJECT_BYTES >> 20));
    features = features ? features : "layering";
    int status = ceph__present(pool, err);
    if (!status)
        status = mkdir(path, 0700) < 0 ? error_errno(err, errno, "Failed to make the volume")
                                       : ceph__write_mark(pool->host, path, &disk, err);
    if (!status)
        status =
            data ? RBD(&disk.image, NULL, err, "create", "--size", size, "--image-feature", features, "--data-pool",
                       data, disk.image.path)
                 : RBD(&disk.image, NULL, err, "create", "--size", size, "--image-feature", features, disk.image.path);
    status = status ? status : ceph__map(pool->host, &disk.image, true, &disk.mount.device, err);
    status = status ? status : own_mount__format(disk.mount.device, disk.mount.type, err);
    status = status ? status : show(path, &disk, false, err);
    own_mount__free(&disk.mount);
    free(size);
    return status;
}

static int sync_files(const char *volume, struct error *err)
{
    char *root = xasprintf("%s/rootfs", volume);
    int fd = open(root, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int status = fd < 0 || syncfs(fd) < 0 ? error_errno(err, errno, "Failed to write %s to its disk", root) : STATUS_OK;
    if (fd >= 0)
        close(fd);
    free(root);
    return status;
}

/* What the clone is made of, and what it will be. */
static int origin_of(const struct pool *pool, const char *from, struct ceph_image *origin, struct ceph_disk *disk,
                     struct error *err)
{
    if (is_unpacked(from)) {
        *disk = new_disk(pool->spec);
        *origin = ceph__unpacked(pool, from, disk->mount.type);
        return STATUS_OK;
    }
    int status = ceph__read_mark(from, disk, err);
    *origin = disk->image;
    ceph__name_new(disk);
    return status ? status
                  : sync_files(from, err); /* what is written from now on may be in it or not, as after a power cut */
}

static enum ceph_origin origin_kind(const char *path)
{
    if (is_unpacked(path))
        return CEPH_ORIGIN_UNPACKED;
    bool snapshot = str_prefix(key_of(path), volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT));
    return snapshot ? CEPH_ORIGIN_SNAPSHOT : CEPH_ORIGIN_VOLUME;
}

static int clone_volume(const struct pool *pool, const char *from, const char *to, struct error *err)
{
    const bool unpacked = is_unpacked(from); /* all that belongs to it is in its file system */
    struct ceph_image origin;
    struct ceph_disk disk = {0};
    int status = ceph__present(pool, err);
    status = status ? status : origin_of(pool, from, &origin, &disk, err);
    if (!status && mkdir(to, 0700) < 0)
        status = error_errno(err, errno, "Failed to make the volume");
    status = status ? status : ceph__write_mark(pool->host, to, &disk, err);
    status = status ? status : ceph__clone(pool, &origin, origin_kind(from), &disk.image, err);
    status = status ? status : ceph__map(pool->host, &disk.image, true, &disk.mount.device, err);
    status = status ? status : own_mount__tell_apart(&disk.mount, err);
    status = status || unpacked ? status : own_mount__copy_rest(from, to, err);
    status = status ? status : show(to, &disk, unpacked, err);
    own_mount__free(&disk.mount);
    return status;
}

/* ---- what other members see ---- */

/* A copy of what is beside `rootfs`, into the file system: there whole, whoever dies. */
static int keep_rest(const char *volume, struct ceph_disk *disk, struct error *err)
{
    char *stage = NULL;
    disk->mount.device = device_of(volume);
    int status = disk->mount.device
                     ? open_stage(disk, &stage, err)
                     : error_set(err, STATUS_FAILED_PRECONDITION, "Image %s is not mounted here", disk->image.path);
    if (!stage)
        return status;
    char *rest = xasprintf("%s/rest", stage), *next = xasprintf("%s.next", rest);
    status = status || access(rest, F_OK) < 0 ? status : dir_remove_all(next, err);
    status = status ? status : make_folder(stage, "rest.next", 0700, err);
    status = status ? status : own_mount__copy_rest(volume, next, err);
    status = status ? status : sync_files(volume, err); /* the same file system: a power cut leaves one of both whole */
    status = status ? status : dir_remove_all(rest, err);
    if (!status && rename(next, rest) < 0)
        status = error_errno(err, errno, "Failed to make %s", rest);
    free(rest);
    free(next);
    return close_stage(stage, status, err);
}

static int keep(const char *volume, struct error *err)
{
    struct ceph_disk disk;
    int status = ceph__read_mark(volume, &disk, ERROR_IGNORED);
    if (status == STATUS_NOT_FOUND)
        return STATUS_OK;
    status = keep_rest(volume, &disk, err);
    own_mount__free(&disk.mount);
    return status;
}

static int share(const struct pool *pool, const char *volume, const char *path, struct error *err)
{
    struct ceph_disk disk;
    if (is_unpacked(path) && !is_here(volume)) /* done before */
        return STATUS_OK;
    int status = ceph__read_mark(volume, &disk, err);
    status = status ? status : keep_rest(volume, &disk, err);
    if (!status && is_unpacked(path)) {
        const struct ceph_image unpacked = ceph__unpacked(pool, path, disk.mount.type);
        status = hide(pool->host, volume, &disk, err);
        status = status ? status : ceph__publish(&disk.image, &unpacked, err);
    } else if (!status) {
        char *entry = xasprintf("%s %s %s", disk.image.name, disk.mount.type, disk.mount.options);
        status = ceph__directory_set(&disk.image, key_of(path), entry, err);
        free(entry);
    }
    own_mount__free(&disk.mount);
    return status;
}

/* Removes the directory's entry for `path` if it names the image of `volume`. */
static int remove_entry(const char *volume, const char *path, struct error *err)
{
    struct ceph_disk disk;
    struct place own;
    if (ceph__read_mark(volume, &disk, ERROR_IGNORED) || is_unpacked(volume)) {
        own_mount__free(&disk.mount);
        return STATUS_OK;
    }
    enter(&own, path); /* who comes second finds it done */
    json_t *entries = ceph__directory(&disk.image, err);
    int status = entries ? STATUS_OK : (int)err->code;
    char *gone = xasprintf(CEPH_GONE "%s", disk.owner);
    if (!json_object_get(entries, gone) && str_eq(ceph__volume_of(entries, &disk.image), key_of(path)))
        status = ceph__directory_set(&disk.image, key_of(path), NULL, err);
    leave(&own);
    json_decref(entries);
    free(gone);
    own_mount__free(&disk.mount);
    return status;
}

static int forget(const char *volume, struct error *err)
{
    return remove_entry(volume, volume, err);
}

static int unshare_volume(const struct pool *pool, const char *volume, const char *path, struct error *err)
{
    return is_here(path) ? share(pool, path, path, err) : remove_entry(volume, path, err);
}

static int take(const struct pool *pool, const char *path, const char *entry, struct error *err)
{
    struct ceph_disk disk = {.image = ceph__place(pool->spec)};
    char hex[17], *save = NULL, *text = xstrdup(entry);
    const char *name = strtok_r(text, " ", &save), *type = name ? strtok_r(NULL, " ", &save) : NULL;
    random_hex(hex, 8);
    char *half = xasprintf("%.*s/" VOLUME_UNFINISHED "%s", (int)(strrchr(path, '/') - path), path, hex);
    int status = type
                     ? STATUS_OK
                     : error_set(err, STATUS_DATA_LOSS, "The directory of OSD pool \"%s\" is damaged", disk.image.pool);
    if (!status) {
        ceph__name(&disk.image, name);
        disk.mount = (struct own_mount){NULL, xstrdup(type), xstrdup(save ? save : "")};
        status = ceph__map(pool->host, &disk.image, false, &disk.mount.device, err);
    }
    if (!status && mkdir(half, 0700) < 0)
        status = error_errno(err, errno, "Failed to make the volume");
    status = status ? status : ceph__write_mark(pool->host, half, &disk, err);
    status = status ? status : show(half, &disk, true, err);
    if (!status && rename(half, path) < 0)
        status = error_errno(err, errno, "Failed to put the volume into place");
    if (status && disk.mount.device && hide(pool->host, half, &disk, ERROR_IGNORED) == STATUS_OK)
        dir_remove_all(half, ERROR_IGNORED);
    own_mount__free(&disk.mount);
    free(half);
    free(text);
    return status;
}

static int drop_stale(const struct host *host, const char *path, struct error *err)
{
    struct ceph_disk disk;
    int status = ceph__read_mark(path, &disk, err);
    status = status ? status : hide(host, path, &disk, err);
    own_mount__free(&disk.mount);
    return status ? status : dir_remove_all(path, err);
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
                (is_here(path) ? drop_stale(pool->host, path, &err) : dir_remove_all(path, &err)))
                log_warn("ceph.stale", "path=%s text=\"%s\"", path, err.text);
            free(path);
        }
        if (dir)
            closedir(dir);
        free(folder);
    }
}

static int find(const struct pool *pool, const char *path, struct error *err)
{
    const struct ceph_image at = ceph__place(pool->spec);
    struct error why = ERROR_INIT;
    struct place own;
    const int present = ceph__present(pool, &why); /* when nobody answers, what is here stays of use */
    if (is_here(path) && (present || !is_stale(pool->host, path)))
        return STATUS_OK;
    if (present) {
        *err = why;
        return present;
    }
    enter(&own, path); /* one takes it, the others find it here */
    if (is_here(path) && is_stale(pool->host, path) && drop_stale(pool->host, path, err)) {
        leave(&own);
        return (int)err->code;
    }
    json_t *entries = is_here(path) ? json_object() : ceph__directory(&at, err);
    const char *entry = json_string_value(json_object_get(entries, key_of(path)));
    int status = entries ? STATUS_OK : (int)err->code;
    if (!status && !is_here(path) && access(path, F_OK) == 0) /* of before a start of the host */
        status = dir_remove_all(path, err);
    status = status || !entry ? status : take(pool, path, entry, err);
    leave(&own);
    json_decref(entries);
    return status;
}

/* It was given up before, or the host has started since it was mounted: then our lock is still there. */
static int release_lock(const struct pool *pool, const char *path, struct error *err)
{
    struct ceph_image image = ceph__place(pool->spec);
    json_t *entries = ceph__directory(&image, err);
    const char *entry = json_string_value(json_object_get(entries, key_of(path)));
    int status = entries ? STATUS_OK : (int)err->code;
    if (!status && !entry)
        status = error_set(err, STATUS_NOT_FOUND, "OSD pool \"%s\" has no volume \"%s\"", image.pool, key_of(path));
    if (!status && entry) {
        char *name = xasprintf("%.*s", (int)strcspn(entry, " "), entry);
        ceph__name(&image, name);
        free(name);
        status = ceph__unmap(pool->host, &image, NULL, "", err);
    }
    json_decref(entries);
    return status ? status : dir_remove_all(path, err);
}

static int release_mounted(const struct pool *pool, const char *path, struct error *err)
{
    struct ceph_disk disk;
    int status = ceph__read_mark(path, &disk, err);
    status = status ? status : keep_rest(path, &disk, err);
    status = status ? status : hide(pool->host, path, &disk, err);
    own_mount__free(&disk.mount);
    return status ? status : dir_remove_all(path, err);
}

static int release(const struct pool *pool, const char *path, struct error *err)
{
    struct place own;
    enter(&own, path);
    int status = !is_here(path)               ? release_lock(pool, path, err)
                 : is_stale(pool->host, path) ? drop_stale(pool->host, path, err)
                                              : release_mounted(pool, path, err);
    leave(&own);
    return status;
}

/* ---- removing, sizes ---- */

/* An image that the directory names is a volume, here or on another member: only what is here of it goes. */
static int remove_image(const struct ceph_image *image, struct error *err)
{
    json_t *entries = ceph__directory(image, err);
    int status = !entries                          ? (int)err->code
                 : ceph__volume_of(entries, image) ? STATUS_OK
                                                   : ceph__remove_image(image, err);
    json_decref(entries);
    return status;
}

static int remove_one(const struct host *host, const char *path, struct error *err)
{
    struct ceph_disk disk;
    int status = ceph__read_mark(path, &disk, ERROR_IGNORED)
                     ? error_set(err, STATUS_UNIMPLEMENTED, "%s is no image of Ceph", path)
                     : STATUS_OK;
    bool exists = !status && is_here(path);
    status = status || exists ? status : ceph__exists(&disk.image, &exists, err);
    if (!status && exists) {
        status = hide(host, path, &disk, err);
        status = status ? status : remove_image(&disk.image, err);
    }
    own_mount__free(&disk.mount);
    return status ? status : dir_remove_all(path, err); /* a few small files are left */
}

/* The last moments of a pool meet the removal that runs in the background. */
static int remove_volume(struct host *host, const char *path, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock);
    int status = remove_one(host, path, err);
    pthread_mutex_unlock(&lock);
    return status;
}

/* The kernel hears of it a moment later. */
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
        status = error_set(err, STATUS_UNAVAILABLE, "Image %s has another size, but its device %s has not got it yet",
                           disk.image.path, mount->device);
    own_mount__free(&disk.mount);
    free(size);
    return status;
}

static int show_again(const char *volume, const struct own_mount *mount, struct error *err)
{
    struct ceph_disk disk;
    int status = ceph__read_mark(volume, &disk, err);
    if (!status) {
        disk.mount.device = xstrdup(mount->device);
        status = show(volume, &disk, false, err);
    }
    own_mount__free(&disk.mount);
    return status;
}

static int resize(const char *path, int64_t bytes, struct error *err)
{
    static const struct own_device device = {resize_image, show_again};
    struct ceph_disk disk;
    struct place own;
    if (!bytes) /* it keeps the size that it has */
        return STATUS_OK;
    enter(&own, path);
    int status = ceph__read_mark(path, &disk, err);
    disk.mount.device = status ? NULL : device_of(path);
    if (!status && !disk.mount.device)
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Image %s is not mounted here", disk.image.path);
    if (!status)
        status =
            own_mount__fit(path, &disk.mount, (bytes + OBJECT_BYTES - 1) / OBJECT_BYTES * OBJECT_BYTES, &device, err);
    leave(&own);
    own_mount__free(&disk.mount);
    return status;
}

const struct storage_driver driver_ceph = {
    .name = "ceph",
    .cheap_snapshots = true,
    .shared = true,
    .sized = true,
    .usable = ceph__usable,
    .folder = folder,
    .create = ceph__create,
    .remove = ceph__remove,
    .update = ceph__update,
    .space = ceph__space,
    .volume_make = make,
    .volume_clone = clone_volume,
    .volume_remove = remove_volume,
    .volume_resize = resize,
    .volume_used = own_mount__used,
    .volume_share = share,
    .volume_unshare = unshare_volume,
    .volume_forget = forget,
    .volume_find = find,
    .volume_keep = keep,
    .volume_release = release,
    .image_there = ceph__unpacked_there,
};
