/* The driver `zfs`: each volume is a dataset; snapshots and clones share their bytes and take constant time. What covey calls a snapshot is a clone, too, so any
 * volume can go before any other: one with clones leaves them what they share. Any thread. */
#include "zfs.h"
#include "server/agent/system/kernel_modules.h"
#include "server/agent/storage/volumes.h"
#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { ARGUMENTS_MAX = 12 };
#define TYPE "zfs"
#define RESERVES "covey:reserves" /* property of a dataset: room for all that it may take is kept free */

static int usable(char **version, struct error *err)
{
    struct buf text = {0};
    if (kernel_modules_need("zfs", true, ERROR_IGNORED))
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"zfs\" is not supported here: the kernel has no zfs");
    struct error why = ERROR_INIT;
    if (tool__run_for((const char *const[]){"zfs", "version", NULL}, NULL, &text, HELPER_QUICK_MS_MAX, &why)) {
        buf_free(&text);
        return error_set(
            err, STATUS_FAILED_PRECONDITION,
            "Storage driver \"zfs\" is not supported here: the program \"zfs\" (package zfsutils-linux) does not run");
    }
    const char *number = text.data && str_prefix(text.data, "zfs-") ? text.data + strlen("zfs-") : "";
    if (version)
        *version = xasprintf("%.*s", (int)strcspn(number, "\n"), number);
    buf_free(&text);
    return STATUS_OK;
}

static char *folder(const struct host *host, const PoolSpec *spec)
{
    return folder__own(host, spec->name);
}

/* ---- making ---- */

static bool is_set(const struct pool *pool, const char *key)
{
    const char *text = pools__key(pool->spec, key);
    bool value = false;
    return text && parse_bool(text, &value) == 0 && value;
}

/* A name that no other volume has. */
static void name_volume(const struct pool *pool, struct own_mount *mount)
{
    char hex[17], *own = zfs__own(pool->host, pool->spec);
    random_hex(hex, 8);
    *mount = (struct own_mount){xasprintf("%s/%s", own, hex), xstrdup(TYPE), xstrdup("")};
    free(own);
}

/* Runs the command, which ends in NULL, with what the pool's keys say of new volumes, and with the names of its origin (may be NULL) and its own. */
static int make_dataset(const struct pool *pool, const char *const command[], const char *origin, const char *name,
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
    if (is_set(pool, "volume.zfs.reserve_space")) {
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

static int make(const struct pool *pool, const char *path, int64_t bytes, struct error *err)
{
    struct own_mount mount;
    name_volume(pool, &mount);
    int status = mkdir(path, 0700) < 0 ? error_errno(err, errno, "Failed to make the volume") : STATUS_OK;
    status = status ? status : own_mount__write(path, &mount, err);
    status =
        status ? status : make_dataset(pool, (const char *const[]){"zfs", "create", NULL}, NULL, mount.device, err);
    status = status ? status : own_mount__begin(path, &mount, err);
    own_mount__free(&mount);
    return status;
}

/* Whether an instance or custom volume is copied as a whole, as `zfs.clone_copy` says; snapshots and what comes of images are clones. */
static bool is_whole_copy(const struct pool *pool, const char *from, const char *to)
{
    const char *text = pools__key(pool->spec, "zfs.clone_copy");
    bool clones = true;
    if (!text || parse_bool(text, &clones) || clones)
        return false;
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
    char *received = xasprintf("%s%s", name, strchr(shared, '@'));
    int status = make_dataset(pool, command, NULL, name, err);
    status = status ? status : RUN(NULL, err, "zfs", "destroy", received);
    free(received);
    return status;
}

/* The snapshot that they share goes with the last clone that needs it. */
static int clone_dataset(const struct pool *pool, const char *origin, const char *name, bool whole, struct error *err)
{
    static const char *const clone[] = {"zfs", "clone", NULL};
    char *shared = xasprintf("%s@%s", origin, strrchr(name, '/') + 1);
    struct error why = ERROR_INIT;
    int status = zfs__run(pool, (const char *const[]){"zfs", "snapshot", shared, NULL}, err);
    if (!status) {
        status = whole ? copy_dataset(pool, shared, name, err) : make_dataset(pool, clone, shared, name, err);
        if (RUN(NULL, &why, "zfs", "destroy", "-d", shared) && !status) {
            *err = why;
            status = why.code;
        }
    }
    free(shared);
    return status;
}

static int clone_volume(const struct pool *pool, const char *from, const char *to, struct error *err)
{
    struct own_mount origin, mount;
    int status = own_mount__read(from, &origin, err);
    if (status)
        return status;
    name_volume(pool, &mount);
    status = mkdir(to, 0700) < 0 ? error_errno(err, errno, "Failed to make the volume") : STATUS_OK;
    status = status ? status : own_mount__write(to, &mount, err);
    status = status ? status : clone_dataset(pool, origin.device, mount.device, is_whole_copy(pool, from, to), err);
    status = status ? status : own_mount__copy_rest(from, to, err);
    status = status ? status : own_mount__begin(to, &mount, err);
    own_mount__free(&origin);
    own_mount__free(&mount);
    return status;
}

/* ---- removing ---- */

/* A clone of the newest snapshot that has any; NULL: nothing depends on the dataset. Caller frees. */
static char *heir_of(const char *dataset)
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

/* The heir gets the snapshots that it shares with others, whose clones are its own then. */
static int destroy(const char *dataset, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* an heir does not go meanwhile */
    pthread_mutex_lock(&lock);
    char *type = zfs__ask("type", dataset), *heir = *type ? heir_of(dataset) : NULL;
    int status = heir ? RUN(NULL, err, "zfs", "promote", heir) : STATUS_OK;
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
    int status = own_mount__read(path, &mount, ERROR_IGNORED);
    if (status || !str_eq(mount.type, TYPE)) {
        own_mount__free(&mount);
        return error_set(err, STATUS_UNIMPLEMENTED, "%s is no dataset", path);
    }
    status = own_mount__end(path, err);
    status = status ? status : destroy(mount.device, err);
    status = status ? status : own_mount__forget(path, err);
    own_mount__free(&mount);
    return status ? status : dir_remove_all(path, err); /* a few small files are left */
}

/* ---- limits ---- */

static char *assignment(const char *property, int64_t bytes)
{
    return bytes > 0 ? xasprintf("%s=%lld", property, (long long)bytes) : xasprintf("%s=none", property);
}

/* Counts what the volume shows, shared or not, and no snapshots. */
static int resize(const char *path, int64_t bytes, struct error *err)
{
    struct own_mount mount;
    if (own_mount__read(path, &mount, err))
        return err->code;
    char *reserves = zfs__ask(RESERVES, mount.device), *limit = assignment("refquota", bytes),
         *room = assignment("refreservation", str_eq(reserves, "on") ? bytes : 0);
    int status = RUN(NULL, err, "zfs", "set", limit, room, mount.device);
    free(reserves);
    free(limit);
    free(room);
    own_mount__free(&mount);
    return status;
}

const struct storage_driver driver_zfs = {
    .name = "zfs",
    .cheap_snapshots = true,
    .usable = usable,
    .folder = folder,
    .create = zfs__create,
    .mount = zfs__mount,
    .remove = zfs__remove,
    .leave = zfs__leave,
    .update = zfs__update,
    .space = zfs__space,
    .volume_make = make,
    .volume_clone = clone_volume,
    .volume_remove = remove_volume,
    .volume_resize = resize,
    .volume_used = own_mount__used,
};
