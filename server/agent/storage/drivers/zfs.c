/* The `zfs` driver: each volume is a dataset. Snapshots and clones share their data and take constant time. A covey
 * snapshot is also a ZFS clone, so volumes can be deleted in any order: a deleted volume passes the shared data to its
 * clones. Any thread. */
#include "zfs.h"

#include "layout.h"
#include "proto/core/cleanup.h"
#include "proto/core/size.h"
#include "server/agent/system/kernel_modules.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/tools.h"
#include "sizes.h"
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { ARGUMENTS_MAX = 12 };
#define TYPE "zfs"
#define RESERVES "covey:reserves" /* dataset property: reserve the volume's whole size */
/* A guest's write of 4 KiB rewrites a whole record, which has 128 KiB by default. This is the default of zvols. */
#define DISK_RECORD_SIZE "recordsize=16K"

static int check_usable(char **version, struct error *err)
{
    struct buf text = {0};
    if (kernel_modules_need("zfs", true, ERROR_IGNORED))
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"zfs\" is not available on this host: the kernel lacks ZFS");
    struct error why = ERROR_INIT;
    if (tool__run_for((const char *const[]){"zfs", "version", NULL}, NULL, &text, HELPER_QUICK_MS_MAX, &why)) {
        buf_free(&text);
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"zfs\" is not available on this host: the program \"zfs\" (package "
                         "zfsutils-linux) does not run");
    }
    const char *number = text.data && str_prefix(text.data, "zfs-") ? text.data + strlen("zfs-") : "";
    if (version)
        *version = xasprintf("%.*s", (int)strcspn(number, "\n"), number);
    buf_free(&text);
    return STATUS_OK;
}

/* ---- creation ---- */

void zfs__name_volume(const char *parent, struct own_mount *mount)
{
    char hex[17];
    random_hex(hex, 8);
    *mount = (struct own_mount){xasprintf("%s/%s", parent, hex), xstrdup(TYPE), xstrdup("")};
}

static void name_volume(const struct pool *pool, struct own_mount *mount)
{
    char *own = zfs__own(pool->host, pool->spec);
    zfs__name_volume(own, mount);
    free(own);
}

int zfs__flush(const char *volume, struct error *err)
{
    char *root = xasprintf("%s/rootfs", volume);
    const int fd = disks__mounted(root) ? open(root, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    const int status = fd >= 0 && syncfs(fd) < 0 ? error_errno(err, errno, "Failed to flush %s", root) : STATUS_OK;
    if (fd >= 0) {
        close(fd);
    }
    free(root);
    return status;
}

/* Runs the NULL-terminated command with the pool's settings for new volumes, then `origin` (may be NULL) and `name`. */
static int create_dataset(const struct pool *pool, const char *const command[], const char *origin, const char *name,
                          struct error *err)
{
    const char *argv[ARGUMENTS_MAX], *size = pools__key(pool->spec, "volume.zfs.blocksize");
    size_t count = 0;
    int64_t bytes = 0;
    char *record = size && size_parse(size, &bytes) == 0 ? xasprintf("recordsize=%lld", (long long)bytes) : NULL;
    while (command[count]) {
        argv[count] = command[count];
        count++;
    }
    if (record) {
        argv[count++] = "-o";
        argv[count++] = record;
    }
    if (pools__flag(pool->spec, "volume.zfs.reserve_space")) {
        argv[count++] = "-o";
        argv[count++] = RESERVES "=on";
    }
    if (origin)
        argv[count++] = origin;
    argv[count++] = name;
    argv[count] = NULL;
    int status = zfs__run(pool, argv, err);
    free(record);
    return status;
}

static int create_volume(const struct pool *pool, const char *path, int64_t bytes, struct error *err)
{
    static const char *const command[] = {"zfs", "create", NULL};
    struct own_mount mount;
    name_volume(pool, &mount);
    const bool failed = pool_dir__create_volume(path, err) || own_mount__write(path, &mount, err) ||
                        create_dataset(pool, command, NULL, mount.device, err) || own_mount__begin(path, &mount, err);
    own_mount__free(&mount);
    return failed ? (int)err->code : STATUS_OK;
}

/* A file keeps the record size with which it was created, also in clones and streams. */
static int prepare_disk(const struct pool *pool, const char *path, struct error *err)
{
    struct own_mount mount;
    if (!str_empty(pools__key(pool->spec, "volume.zfs.blocksize"))) {
        return STATUS_OK;
    }
    if (own_mount__read(path, &mount, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = zfs__run(pool, (const char *const[]){"zfs", "set", DISK_RECORD_SIZE, mount.device, NULL}, err);
    own_mount__free(&mount);
    return status;
}

/* Whether `zfs.clone_copy` demands a full copy. Snapshots, and volumes created from snapshots or images, are always
 * clones. */
static bool is_whole_copy(const struct pool *pool, const char *from, const char *to)
{
    if (pools__flag(pool->spec, "zfs.clone_copy"))
        return false;
    bool clones = false;
    for (size_t kind = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT; kind < VOLUME_FOLDERS; kind++) {
        char *folder = xasprintf("%s/%s/", pool->folder, volumes__folder(kind));
        clones = clones || str_prefix(from, folder) || str_prefix(to, folder);
        free(folder);
    }
    return !clones;
}

static int copy_dataset(const struct pool *pool, const char *shared, const char *name, struct error *err)
{
    const char *const command[] = {"sh", "-c", "zfs send \"$0\" | zfs receive -u \"$@\"", shared, NULL};
    if (create_dataset(pool, command, NULL, name, err))
        return (int)err->code;
    char *received = xasprintf("%s%s", name, strchr(shared, '@'));
    const int status = RUN(NULL, err, "zfs", "destroy", received);
    free(received);
    return status;
}

static bool is_snapshot(const struct pool *pool, const char *path)
{
    char *folder =
        xasprintf("%s/%s/", pool->folder, volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT));
    const bool snapshot = str_prefix(path, folder);
    free(folder);
    return snapshot;
}

/* The shared snapshot is marked for deferred destruction, so it is removed with its last clone. */
static int clone_dataset(const struct pool *pool, const char *origin, const char *name, bool whole, bool constant,
                         struct error *err)
{
    char *shared = xasprintf("%s@%s", origin, strrchr(name, '/') + 1);
    char *content = xasprintf(ZFS_CONTENT "=%s", strchr(shared, '@'));
    const char *const clone[] = {"zfs", "clone", constant ? "-o" : NULL, content, NULL};
    struct error why = ERROR_INIT;
    int status = zfs__run(pool, (const char *const[]){"zfs", "snapshot", shared, NULL}, err);
    if (!status) {
        status = whole ? copy_dataset(pool, shared, name, err) : create_dataset(pool, clone, shared, name, err);
        if (RUN(NULL, &why, "zfs", "destroy", "-d", shared) && !status) {
            *err = why;
            status = why.code;
        }
    }
    free(content);
    free(shared);
    return status;
}

static int clone_volume(const struct pool *pool, const char *from, const char *to, struct error *err)
{
    struct own_mount origin, mount;
    if (own_mount__read(from, &origin, err))
        return (int)err->code;
    name_volume(pool, &mount);
    const bool failed =
        pool_dir__create_volume(to, err) || own_mount__write(to, &mount, err) || zfs__flush(from, err) ||
        clone_dataset(pool, origin.device, mount.device, is_whole_copy(pool, from, to), is_snapshot(pool, to), err) ||
        own_mount__copy_metadata(from, to, err) || own_mount__begin(to, &mount, err);
    own_mount__free(&origin);
    own_mount__free(&mount);
    return failed ? (int)err->code : STATUS_OK;
}

/* A clone that is filled no longer has the content of its origin. */
static int open_clone(const char *from, const char *clone, bool open, struct error *err)
{
    struct own_mount mount;
    if (!open) {
        return STATUS_OK;
    }
    if (own_mount__read(clone, &mount, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = RUN(NULL, err, "zfs", "inherit", ZFS_CONTENT, mount.device);
    own_mount__free(&mount);
    return status;
}

static int ensure_mounted(const char *path, struct error *err)
{
    return own_mount__ensure(path, own_mount__begin, err);
}

/* ---- removing ---- */

/* Returns a clone of the newest snapshot that has clones, or NULL if nothing depends on the dataset. The caller frees
 * it. */
static char *find_newest_clone(const char *dataset)
{
    struct buf out = {0};
    char *found = NULL, *rest = NULL;
    if (RUN(&out, ERROR_IGNORED, "zfs", "list", "-H", "-t", "snapshot", "-o", "clones", "-S", "createtxg", dataset) ==
            STATUS_OK &&
        out.data)
        for (const char *line = strtok_r(out.data, "\n", &rest); line && !found; line = strtok_r(NULL, "\n", &rest))
            if (strchr(line, '/'))
                found = xasprintf("%.*s", (int)strcspn(line, ","), line);
    buf_free(&out);
    return found;
}

/* A received snapshot is not yet marked for deferred destruction, and the heir would keep it forever. */
static int promote_heir(const char *dataset, const char *heir, struct error *err)
{
    char *received = xasprintf("%s@%s", dataset, strrchr(dataset, '/') + 1);
    char *type = zfs__property("type", received);
    int status = *type != '\0' ? RUN(NULL, err, "zfs", "destroy", "-d", received) : STATUS_OK;
    if (status == STATUS_OK) {
        status = RUN(NULL, err, "zfs", "promote", heir);
    }
    free(type);
    free(received);
    return status;
}

/* Promotes the newest clone first. It takes over the shared snapshots, and with them the other clones. */
static int destroy_dataset(const char *dataset, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* keeps that clone from being destroyed meanwhile */
    pthread_mutex_lock(&lock);
    char *type = zfs__property("type", dataset), *heir = *type ? find_newest_clone(dataset) : NULL;
    int status = heir ? promote_heir(dataset, heir, err) : STATUS_OK;
    if (!status && *type)
        status = RUN(NULL, err, "zfs", "destroy", "-r", dataset);
    pthread_mutex_unlock(&lock);
    free(type);
    free(heir);
    return status;
}

static int remove_volume(struct host *host, const char *path, struct error *err)
{
    struct own_mount mount;
    if (own_mount__read(path, &mount, ERROR_IGNORED) || !str_eq(mount.type, TYPE)) {
        own_mount__free(&mount);
        return error_set(err, STATUS_UNIMPLEMENTED, "%s is not a ZFS dataset", path);
    }
    const bool failed = own_mount__end(path, err) || destroy_dataset(mount.device, err) || own_mount__forget(path, err);
    own_mount__free(&mount);
    if (failed)
        return (int)err->code;
    return dir_remove_all(path, err); /* only a few small files are left */
}

/* ---- limits ---- */

static char *size_property(const char *property, int64_t bytes)
{
    return bytes > 0 ? xasprintf("%s=%lld", property, (long long)bytes) : xasprintf("%s=none", property);
}

/* The limit counts all data that the volume references, shared or not, but no snapshots. */
static int resize_volume(const char *path, int64_t bytes, struct error *err)
{
    struct own_mount mount;
    if (own_mount__read(path, &mount, err))
        return err->code;
    char *reserves = zfs__property(RESERVES, mount.device), *limit = size_property("refquota", bytes),
         *reservation = size_property("refreservation", str_eq(reserves, "on") ? bytes : 0);
    int status = RUN(NULL, err, "zfs", "set", limit, reservation, mount.device);
    free(reserves);
    free(limit);
    free(reservation);
    own_mount__free(&mount);
    return status;
}

static int64_t bytes_of(const char *property, const char *dataset)
{
    AUTO(free_memory) char *text = zfs__property(property, dataset);
    int64_t bytes = 0;
    return parse_i64(text, 0, INT64_MAX, &bytes) == 0 ? bytes : 0;
}

static int64_t read_quota(const char *path)
{
    AUTO(own_mount__free) struct own_mount mount = {0};
    return own_mount__read(path, &mount, ERROR_IGNORED) == STATUS_OK && str_eq(mount.type, TYPE)
               ? bytes_of("refquota", mount.device)
               : 0;
}

/* Only a reservation takes space, and only as far as the volume does not have it yet. */
static int check_resize(const struct pool *pool, const char *path, int64_t bytes, bool in_use, int64_t *taken,
                        struct error *err)
{
    AUTO(own_mount__free) struct own_mount mount = {0};
    if (own_mount__read(path, &mount, err) != STATUS_OK) {
        return (int)err->code;
    }
    AUTO(free_memory) char *reserves = zfs__property(RESERVES, mount.device);
    *taken = 0;
    if (str_eq(reserves, "on")) {
        const int64_t reserved = bytes_of("refreservation", mount.device), used = bytes_of("referenced", mount.device);
        const int64_t held = reserved > used ? reserved : used;
        *taken = bytes > held ? bytes - held : 0;
    }
    return STATUS_OK;
}

const struct storage_driver driver_zfs = {
    .name = "zfs",
    .cheap_snapshots = true,
    .usable = check_usable,
    .folder = pool_dir__default_for,
    .create = zfs__create,
    .mount = zfs__mount,
    .remove = zfs__remove,
    .leave = zfs__leave,
    .update = zfs__update,
    .space = zfs__space,
    .volume_make = create_volume,
    .volume_clone = clone_volume,
    .volume_prepare_disk = prepare_disk,
    .volume_open = open_clone,
    .volume_mount = ensure_mounted,
    .volume_equals_clone = zfs__equals_clone,
    .volume_remove = remove_volume,
    .volume_resize = resize_volume,
    .volume_check_resize = check_resize,
    .volume_used = own_mount__used,
    .volume_sizes = zfs__volume_sizes,
    .volume_quota = read_quota,
    .volume_open_disk = disk_file__open,
    .stream_snapshot = zfs__snapshot_to_send,
    .stream_related = zfs__related,
    .stream_send = zfs__send,
    .stream_receive_volume = zfs__receive,
};
