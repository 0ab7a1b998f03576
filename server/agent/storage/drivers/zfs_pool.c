/* A zfs pool is a ZFS pool on a loop file in the state directory (without `source`) or on one or two block devices, or
 * it is a pool or dataset that the administrator created. The child dataset `covey` holds the pool's directory and is
 * the parent of the volumes' datasets. What covey created has a marker property, and is deleted with the storage pool.
 * Any thread. */
#include "disks.h"
#include "mirrors.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/tools.h"
#include "zfs.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define OWNER_PROPERTY "covey:pool"    /* names the storage pool that it was created for */
#define EXPORT_PROPERTY "covey:export" /* whether to export the ZFS pool at host shutdown */

enum {
    FULL_BYTES = 1 << 20,  /* with less free space, ZFS creates nothing */
    SPARE_BYTES = 32 << 20 /* reserved in each pool for the pool's directory */
};
enum source_kind { LOOP_FILE, DEVICE, GIVEN };

static enum source_kind source_kind_of(const struct host *host, const PoolSpec *spec)
{
    if (loop__is_source(host, spec))
        return LOOP_FILE;
    const char *source = pools__key(spec, "source");
    return source[0] == '/' || source_is_mirror(source) ? DEVICE : GIVEN;
}

const char *zfs__root(const struct host *host, const PoolSpec *spec)
{
    const char *name = pools__key(spec, "zfs.pool_name");
    return name ? name : source_kind_of(host, spec) == GIVEN ? pools__key(spec, "source") : spec->name;
}

char *zfs__own(const struct host *host, const PoolSpec *spec)
{
    return xasprintf("%s/covey", zfs__root(host, spec));
}

static char *get_property(const char *source, const char *property, const char *what)
{
    struct buf out = {0};
    int status = RUN(&out, ERROR_IGNORED, "zfs", "get", "-Hp", "-s", source, "-o", "value", property, what);
    const char *text = status || !out.data || str_eq(out.data, "-\n") ? "" : out.data;
    char *found = xasprintf("%.*s", (int)strcspn(text, "\n"), text);
    buf_free(&out);
    return found;
}

char *zfs__property(const char *property, const char *what)
{
    return get_property("local,default,inherited,received,none", property, what);
}

/* Returns -1 if ZFS reports no size. The sum of two results cannot overflow. */
static int64_t property_bytes(const char *property, const char *what)
{
    char *text = zfs__property(property, what);
    int64_t bytes = -1;
    (void)parse_i64(text, 0, INT64_MAX / 2, &bytes); /* a failure leaves it unchanged */
    free(text);
    return bytes;
}

int zfs__run(const struct pool *pool, const char *const argv[], struct error *err)
{
    int status = tool__run_for(argv, NULL, NULL, HELPER_TRANSFER_MS_MAX, err); /* it may copy a whole volume */
    if (status) {
        const int64_t available = property_bytes("available", zfs__root(pool->host, pool->spec));
        if (available >= 0 && available < FULL_BYTES)
            status = error_because(err, CAUSE_NO_SPACE, STATUS_RESOURCE_EXHAUSTED,
                                   "No space left in storage pool \"%s\"", pool->spec->name);
    }
    return status;
}

static bool dataset_exists(const char *dataset)
{
    char *type = zfs__property("type", dataset);
    const bool found = *type != 0;
    free(type);
    return found;
}

/* Whether covey created the dataset for this storage pool. */
static bool is_ours(const struct pool *pool, const char *dataset)
{
    char *made = get_property("local", OWNER_PROPERTY, dataset);
    const bool ours = str_eq(made, pool->spec->name);
    free(made);
    return ours;
}

/* ---- creation ---- */

/* ZFS changes neither disk if one of them is in use or has a file system. */
static int create_mirror(const struct pool *pool, const char *name, const char *source, struct error *err)
{
    struct mirror_source mirror;
    if (mirror_find_disks(source, &mirror, err))
        return (int)err->code;
    const char *first = mirror.disks[0], *second = mirror.disks[1];
    /* An attempt before a reboot may have created it. */
    if (RUN(NULL, ERROR_IGNORED, "zpool", "import", "-N", "-d", first, "-d", second, name) == STATUS_OK)
        return STATUS_OK;
    for (size_t i = 0; i < MIRROR_DISKS; i++) {
        AUTO(free_memory) char *type = disks__property(mirror.disks[i], "TYPE");
        if (*type)
            return error_set(err, STATUS_FAILED_PRECONDITION, "Source \"%.200s\" has an existing filesystem or use: %s",
                             mirror.disks[i], type);
    }
    AUTO(free_memory) char *made = xasprintf(OWNER_PROPERTY "=%s", pool->spec->name);
    return RUN(NULL, err, "zpool", "create", "-m", "none", "-O", "compression=on", "-O", made, name, "mirror", first,
               second);
}

static int create_zpool(const struct pool *pool, const char *name, const char *path, struct error *err)
{
    if (source_is_mirror(path))
        return create_mirror(pool, name, path, err);
    char *made = xasprintf(OWNER_PROPERTY "=%s", pool->spec->name), *type = disks__property(path, "TYPE");
    int status = STATUS_OK;
    if (str_eq(type, "zfs_member")) /* left by an attempt before a reboot */
        status = RUN(NULL, err, "zpool", "import", "-N", "-d", path, name);
    else if (*type)
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Source \"%.200s\" has an existing filesystem or use: %s",
                           path, type);
    else
        status = RUN(NULL, err, "zpool", "create", "-m", "none", "-O", "compression=on", "-O", made, name, path);
    free(made);
    free(type);
    return status;
}

static int check_device(const char *path, struct error *err)
{
    struct stat st;
    return stat(path, &st) == 0 && S_ISBLK(st.st_mode)
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Source \"%.200s\" isn't a block device", path);
}

/* Creates a ZFS pool, or accepts the one that an earlier attempt created. */
static int ensure_zpool(const struct pool *pool, const char *root, const char *path, struct error *err)
{
    if (strchr(root, '/'))
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "\"zfs.pool_name\" can name a dataset only if \"source\" names the same one: \"%.200s\"",
                         root);
    const bool existed = dataset_exists(root);
    if (!existed && create_zpool(pool, root, path, err))
        return (int)err->code;
    if (is_ours(pool, root))
        return STATUS_OK;
    if (!existed && RUN(NULL, err, "zpool", "export", root)) /* it was imported only to see whose it is */
        return (int)err->code;
    return error_set(err, STATUS_ALREADY_EXISTS, "ZFS pool \"%.200s\" already exists", root);
}

/* Checks that the dataset has no children except covey's. */
static int check_empty(const char *root, struct error *err)
{
    struct buf out = {0};
    char *own = xasprintf("%s/covey", root), *rest = NULL;
    int status = RUN(&out, err, "zfs", "list", "-H", "-o", "name", "-d", "1", root);
    for (const char *name = status || !out.data ? NULL : strtok_r(out.data, "\n", &rest); name && !status;
         name = strtok_r(NULL, "\n", &rest))
        if (!str_eq(name, root) && !str_eq(name, own))
            status = error_set(err, STATUS_FAILED_PRECONDITION, "ZFS pool or dataset \"%.200s\" is not empty", root);
    free(own);
    buf_free(&out);
    return status;
}

/* Accepts the administrator's pool or a dataset in it, and creates the dataset if it is missing. */
static int ensure_given_root(const struct pool *pool, const char *root, struct error *err)
{
    char *made = xasprintf(OWNER_PROPERTY "=%s", pool->spec->name),
         *zpool = xasprintf("%.*s", (int)strcspn(root, "/"), root);
    int status = STATUS_OK;
    if (!dataset_exists(zpool) && RUN(NULL, ERROR_IGNORED, "zpool", "import", zpool))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The requested ZFS pool \"%.200s\" does not exist", zpool);
    else if (!dataset_exists(root))
        status = RUN(NULL, err, "zfs", "create", "-o", "mountpoint=none", "-o", made, root);
    else
        status = check_empty(root, err);
    free(made);
    free(zpool);
    return status;
}

/* `zfs.export` is stored as a property, because no request supplies the pool's configuration at shutdown. */
static const char *export_property(const PoolSpec *spec)
{
    return pools__flag(spec, "zfs.export") ? EXPORT_PROPERTY "=on" : EXPORT_PROPERTY "=off";
}

/* Volumes inherit this dataset's properties. */
static int ensure_own_dataset(const struct pool *pool, struct error *err)
{
    char *own = zfs__own(pool->host, pool->spec), *made = xasprintf(OWNER_PROPERTY "=%s", pool->spec->name);
    int status = STATUS_OK;
    if (!dataset_exists(own))
        status = RUN(NULL, err, "zfs", "create", "-o", made, "-o", export_property(pool->spec), "-o",
                     "mountpoint=legacy", "-o", "acltype=posixacl", "-o", "xattr=sa", "-o", "relatime=on", "-o",
                     "setuid=on", "-o", "exec=on", "-o", "devices=on", own);
    else if (!is_ours(pool, own))
        status = error_set(err, STATUS_ALREADY_EXISTS, "ZFS dataset \"%.200s\" belongs to another storage pool", own);
    free(own);
    free(made);
    return status;
}

/* Sets `source` in the answer, and `size` for a loop file. */
static int ensure_root(const struct pool *pool, enum source_kind kind, struct pool_answer answer[POOL_ANSWER_KEYS],
                       struct error *err)
{
    const char *source = pools__key(pool->spec, "source"), *root = zfs__root(pool->host, pool->spec);
    if (kind == LOOP_FILE) {
        if (loop__make(pool, NULL, answer, err))
            return (int)err->code;
        char *path = loop__path(pool->host, pool->spec->name);
        const int status = ensure_zpool(pool, root, path, err);
        free(path);
        return status;
    }
    if (kind == GIVEN && !str_eq(source, root))
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "\"source\" and \"zfs.pool_name\" must name the same dataset, not \"%.64s\" and \"%.64s\"",
                         source, root);
    answer[0] = (struct pool_answer){"source", xstrdup(root)}; /* device names can change */
    if (kind == GIVEN)
        return ensure_given_root(pool, root, err);
    if (!source_is_mirror(source) && check_device(source, err))
        return (int)err->code;
    return ensure_zpool(pool, root, source, err);
}

int zfs__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    const enum source_kind kind = source_kind_of(pool->host, pool->spec);
    if (ensure_root(pool, kind, answer, err) || ensure_own_dataset(pool, err))
        return (int)err->code;
    answer[kind == LOOP_FILE ? 2 : 1] =
        (struct pool_answer){"zfs.pool_name", xstrdup(zfs__root(pool->host, pool->spec))};
    return zfs__mount(pool, err);
}

/* ---- mounting and removing ---- */

/* Whether the ZFS pool is on a disk of this host. */
static bool is_importable(const char *zpool)
{
    struct buf out = {0};
    char *line = xasprintf("pool: %s\n", zpool);
    const bool found = RUN(&out, ERROR_IGNORED, "zpool", "import") == STATUS_OK && out.data && strstr(out.data, line);
    free(line);
    buf_free(&out);
    return found;
}

/* Until its creation has ended, a pool's source names devices. Those may have been refused for what they hold. */
static int import_from_disks(const struct pool *pool, const char *zpool, struct error *err)
{
    if (source_kind_of(pool->host, pool->spec) != DEVICE)
        return RUN(NULL, err, "zpool", "import", zpool);
    if (RUN(NULL, err, "zpool", "import", "-N", zpool))
        return (int)err->code;
    if (is_ours(pool, zpool))
        return STATUS_OK;
    return RUN(NULL, err, "zpool", "export", zpool) ? (int)err->code : disks__missing(pool, "ZFS pool", zpool, err);
}

/* Imports the ZFS pool after a reboot, unless the host has already done so. */
static int import_zpool(const struct pool *pool, struct error *err)
{
    const char *root = zfs__root(pool->host, pool->spec);
    char *path = loop__path(pool->host, pool->spec->name), *zpool = xasprintf("%.*s", (int)strcspn(root, "/"), root);
    const bool loop = source_kind_of(pool->host, pool->spec) == LOOP_FILE;
    int status;
    if (loop && access(path, F_OK) < 0)
        status = disks__missing(pool, "file", path, err);
    else if (dataset_exists(zpool))
        status = STATUS_OK;
    else if (loop)
        status = RUN(NULL, err, "zpool", "import", "-N", "-f", "-d", path, zpool);
    else if (is_importable(zpool))
        status = import_from_disks(pool, zpool, err);
    else
        status = disks__missing(pool, "ZFS pool", zpool, err);
    free(path);
    free(zpool);
    return status;
}

/* Deleting a volume renames its directory, for which ZFS needs about 10 MB of free space. The reservation keeps that
 * possible in a full pool. A pool that is too small for it gets none. */
static void reserve_spare_space(const char *own)
{
    struct error why = ERROR_INIT;
    const long long taken = property_bytes("referenced", own);
    char *reservation = xasprintf("refreservation=%lld", (taken > 0 ? taken : 0) + SPARE_BYTES);
    if (RUN(NULL, &why, "zfs", "set", reservation, own))
        log_info("zfs.spare", "dataset=%s text=\"%s\"", own, why.text);
    free(reservation);
}

int zfs__mount(const struct pool *pool, struct error *err)
{
    if (disks__mounted(pool->folder))
        return STATUS_OK;
    if (dir_make(pool->folder, 0711, err) || import_zpool(pool, err))
        return err->code;
    char *own = zfs__own(pool->host, pool->spec);
    int status = RUN(NULL, err, "mount", "-t", "zfs", own, pool->folder);
    if (status)
        status = error_prefix(err, "Failed to mount storage pool \"%s\"", pool->spec->name);
    else {
        reserve_spare_space(own);
        own_mount__begin_all(pool->folder);
    }
    free(own);
    return status;
}

/* Removes the ZFS pool or dataset only if covey created it and it is empty. */
static int remove_root(const struct pool *pool, const char *root, struct error *err)
{
    if (!is_ours(pool, root) || check_empty(root, ERROR_IGNORED))
        return STATUS_OK;
    return strchr(root, '/') ? RUN(NULL, err, "zfs", "destroy", root) : RUN(NULL, err, "zpool", "destroy", root);
}

static int remove_own_dataset(const struct pool *pool, struct error *err)
{
    char *own = zfs__own(pool->host, pool->spec);
    const int status = is_ours(pool, own) ? RUN(NULL, err, "zfs", "destroy", "-r", own) : STATUS_OK;
    free(own);
    return status;
}

int zfs__remove(const struct pool *pool, struct error *err)
{
    if (disks__unmount(pool->folder, err) || remove_own_dataset(pool, err) ||
        remove_root(pool, zfs__root(pool->host, pool->spec), err))
        return (int)err->code;
    if (source_kind_of(pool->host, pool->spec) == LOOP_FILE && loop__remove_file(pool, err))
        return (int)err->code;
    return pool_dir__remove_empty(pool->folder, err);
}

/* ---- host shutdown ---- */

int zfs__leave(const char *device, struct error *err)
{
    const char *slash = strrchr(device, '/');
    if (!slash)
        return error_set(err, STATUS_INTERNAL, "\"%.200s\" is not the dataset of a storage pool", device);
    char *wanted = zfs__property(EXPORT_PROPERTY, device), *root = xasprintf("%.*s", (int)(slash - device), device);
    const bool whole = !strchr(root, '/'); /* the pool of a dataset has other users */
    int status = whole && !str_eq(wanted, "off") ? RUN(NULL, err, "zpool", "export", root) : STATUS_OK;
    free(wanted);
    free(root);
    return status;
}

/* ---- disk space ---- */

int zfs__update(const struct pool *pool, struct error *err)
{
    char *path = NULL;
    char *own = zfs__own(pool->host, pool->spec);
    int status = RUN(NULL, err, "zfs", "set", export_property(pool->spec), own);
    if (!status && source_kind_of(pool->host, pool->spec) == LOOP_FILE)
        status = loop__grow_file(pool, &path, err);
    if (!status && path) /* even if the size is unchanged, to finish an interrupted resize */
        status = RUN(NULL, err, "zpool", "online", "-e", zfs__root(pool->host, pool->spec), path);
    free(own);
    free(path);
    return status;
}

int zfs__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err)
{
    const char *root = zfs__root(pool->host, pool->spec);
    const int64_t available = property_bytes("available", root);
    *used = property_bytes("used", root);
    *total = *used + available;
    if (*used < 0 || available < 0 || *total == 0)
        return error_set(err, STATUS_INTERNAL, "ZFS did not report the size of storage pool \"%s\"", pool->spec->name);
    return STATUS_OK;
}
