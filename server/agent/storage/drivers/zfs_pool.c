/* Where a zfs pool is: a pool of ZFS on a loop file in the state directory (without `source`) or on a block device, or a pool or dataset that the administrator
 * has made. In it is one dataset of ours, `covey`, with the pool's folder, and in that the volumes' datasets. What covey has made carries a mark, and goes
 * with the storage pool. Any thread. */
#include "zfs.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define MADE "covey:pool"     /* property: the storage pool that it was made for */
#define EXPORT "covey:export" /* property: whether the pool of ZFS is exported when the host goes down */

enum {
    FULL_BYTES = 1 << 20,  /* with less than this free, ZFS makes nothing new */
    SPARE_BYTES = 32 << 20 /* of each pool, for our folder alone */
};
enum place { LOOP_FILE, DEVICE, GIVEN };

static enum place place_of(const struct host *host, const PoolSpec *spec)
{
    if (loop__is_source(host, spec))
        return LOOP_FILE;
    return pools__key(spec, "source")[0] == '/' ? DEVICE : GIVEN;
}

const char *zfs__root(const struct host *host, const PoolSpec *spec)
{
    const char *name = pools__key(spec, "zfs.pool_name");
    return name ? name : place_of(host, spec) == GIVEN ? pools__key(spec, "source") : spec->name;
}

char *zfs__own(const struct host *host, const PoolSpec *spec)
{
    return xasprintf("%s/covey", zfs__root(host, spec));
}

static char *ask(const char *source, const char *property, const char *what)
{
    struct buf out = {0};
    int status = RUN(&out, ERROR_IGNORED, "zfs", "get", "-Hp", "-s", source, "-o", "value", property, what);
    const char *text = status || !out.data || str_eq(out.data, "-\n") ? "" : out.data;
    char *found = xasprintf("%.*s", (int)strcspn(text, "\n"), text);
    buf_free(&out);
    return found;
}

char *zfs__ask(const char *property, const char *what)
{
    return ask("local,default,inherited,received,none", property, what);
}

int zfs__run(const struct pool *pool, const char *const argv[], struct error *err)
{
    int status = tool__run_for(argv, NULL, NULL, HELPER_TRANSFER_MS_MAX, err); /* it may copy a whole volume */
    if (status) {
        char *rest = zfs__ask("available", zfs__root(pool->host, pool->spec));
        if (*rest && strtoll(rest, NULL, 10) < FULL_BYTES)
            status =
                error_set(err, STATUS_RESOURCE_EXHAUSTED, "No space left in storage pool \"%s\"", pool->spec->name);
        free(rest);
    }
    return status;
}

static bool exists(const char *dataset)
{
    char *type = zfs__ask("type", dataset);
    const bool found = *type != 0;
    free(type);
    return found;
}

/* Made by us, for this storage pool. */
static bool is_ours(const struct pool *pool, const char *dataset)
{
    char *made = ask("local", MADE, dataset);
    const bool ours = str_eq(made, pool->spec->name);
    free(made);
    return ours;
}

/* ---- making one ---- */

static int make_zpool(const struct pool *pool, const char *name, const char *path, struct error *err)
{
    char *made = xasprintf(MADE "=%s", pool->spec->name), *type = disks__property(path, "TYPE");
    int status = STATUS_OK;
    if (str_eq(type, "zfs_member")) /* of an earlier try, before the host was started again */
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

/* A new pool of ZFS, or ours from an earlier try. */
static int create_on(const struct pool *pool, const char *root, const char *path, struct error *err)
{
    if (strchr(root, '/'))
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "\"zfs.pool_name\" can name a dataset only where \"source\" names it, too: \"%.200s\"", root);
    int status = exists(root) ? STATUS_OK : make_zpool(pool, root, path, err);
    return status || is_ours(pool, root)
               ? status
               : error_set(err, STATUS_ALREADY_EXISTS, "ZFS pool \"%.200s\" already exists", root);
}

/* Nothing is in it but what we have made. */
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

/* A pool of the administrator's, or a dataset in one, which may have to be made. */
static int find_given(const struct pool *pool, const char *root, struct error *err)
{
    char *made = xasprintf(MADE "=%s", pool->spec->name), *zpool = xasprintf("%.*s", (int)strcspn(root, "/"), root);
    int status = STATUS_OK;
    if (!exists(zpool) && RUN(NULL, ERROR_IGNORED, "zpool", "import", zpool))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The requested ZFS pool \"%.200s\" does not exist", zpool);
    else if (!exists(root))
        status = RUN(NULL, err, "zfs", "create", "-o", "mountpoint=none", "-o", made, root);
    else
        status = check_empty(root, err);
    free(made);
    free(zpool);
    return status;
}

/* `zfs.export` is kept where it is known when no request names the pool. */
static const char *export_mark(const PoolSpec *spec)
{
    const char *text = pools__key(spec, "zfs.export");
    bool wanted = true;
    return text && parse_bool(text, &wanted) == 0 && !wanted ? EXPORT "=off" : EXPORT "=on";
}

/* Volumes inherit what it says. */
static int make_folder(const struct pool *pool, struct error *err)
{
    char *own = zfs__own(pool->host, pool->spec), *made = xasprintf(MADE "=%s", pool->spec->name);
    int status = STATUS_OK;
    if (!exists(own))
        status = RUN(NULL, err, "zfs", "create", "-o", made, "-o", export_mark(pool->spec), "-o", "mountpoint=legacy",
                     "-o", "acltype=posixacl", "-o", "xattr=sa", "-o", "relatime=on", "-o", "setuid=on", "-o",
                     "exec=on", "-o", "devices=on", own);
    else if (!is_ours(pool, own))
        status = error_set(err, STATUS_ALREADY_EXISTS, "ZFS dataset \"%.200s\" is another storage pool's", own);
    free(own);
    free(made);
    return status;
}

int zfs__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    const enum place place = place_of(pool->host, pool->spec);
    const char *source = pools__key(pool->spec, "source"), *root = zfs__root(pool->host, pool->spec);
    size_t answers = 1;
    int status = STATUS_OK;
    if (place == GIVEN && !str_eq(source, root))
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "\"source\" and \"zfs.pool_name\" name two places: \"%.64s\" and \"%.64s\"", source, root);
    if (place == LOOP_FILE) {
        char *path = loop__path(pool->host, pool->spec->name);
        status = loop__make(pool, NULL, answer, err);
        status = status ? status : create_on(pool, root, path, err);
        answers = 2;
        free(path);
    } else { /* the device may have another name tomorrow */
        answer[0] = (struct pool_answer){"source", xstrdup(root)};
        status = place == GIVEN ? find_given(pool, root, err) : check_device(source, err);
        status = status || place == GIVEN ? status : create_on(pool, root, source, err);
    }
    status = status ? status : make_folder(pool, err);
    if (!status) {
        answer[answers] = (struct pool_answer){"zfs.pool_name", xstrdup(root)};
        status = zfs__mount(pool, err);
    }
    return status;
}

/* ---- mounting and removing ---- */

/* Whether a disk of this host has it. */
static bool is_importable(const char *zpool)
{
    struct buf out = {0};
    char *line = xasprintf("pool: %s\n", zpool);
    const bool found = RUN(&out, ERROR_IGNORED, "zpool", "import") == STATUS_OK && out.data && strstr(out.data, line);
    free(line);
    buf_free(&out);
    return found;
}

/* After a start of the host, unless that has done it. */
static int import(const struct pool *pool, struct error *err)
{
    const char *name = pool->spec->name, *root = zfs__root(pool->host, pool->spec);
    char *path = loop__path(pool->host, name), *zpool = xasprintf("%.*s", (int)strcspn(root, "/"), root);
    const bool loop = place_of(pool->host, pool->spec) == LOOP_FILE;
    int status = STATUS_OK;
    if (loop && access(path, F_OK) < 0)
        status = error_set(err, STATUS_NOT_FOUND,
                           "Storage pool \"%s\" is not there on this member: its file %s is missing", name, path);
    else if (exists(zpool))
        status = STATUS_OK;
    else if (loop)
        status = RUN(NULL, err, "zpool", "import", "-N", "-f", "-d", path, zpool);
    else
        status = is_importable(zpool)
                     ? RUN(NULL, err, "zpool", "import", zpool)
                     : error_set(err, STATUS_NOT_FOUND,
                                 "Storage pool \"%s\" is not there on this member: its ZFS pool \"%.200s\" is missing",
                                 name, zpool);
    free(path);
    free(zpool);
    return status;
}

/* Volumes of a full pool can go: ZFS renames no folder without some 10 MB free. A pool that has no more than this keeps nothing. */
static void keep_spare(const char *own)
{
    struct error why = ERROR_INIT;
    char *taken = zfs__ask("referenced", own),
         *room = xasprintf("refreservation=%lld", strtoll(taken, NULL, 10) + SPARE_BYTES);
    if (RUN(NULL, &why, "zfs", "set", room, own))
        log_info("zfs.spare", "dataset=%s text=\"%s\"", own, why.text);
    free(taken);
    free(room);
}

int zfs__mount(const struct pool *pool, struct error *err)
{
    if (disks__mounted(pool->folder))
        return STATUS_OK;
    if (dir_make(pool->folder, 0711, err) || import(pool, err))
        return err->code;
    char *own = zfs__own(pool->host, pool->spec);
    int status = RUN(NULL, err, "mount", "-t", "zfs", own, pool->folder);
    if (status)
        status = error_prefix(err, "Failed to mount storage pool \"%s\"", pool->spec->name);
    else {
        keep_spare(own);
        own_mount__begin_all(pool->folder);
    }
    free(own);
    return status;
}

/* Only what we have made, and only when nothing else is in it. */
static int remove_root(const struct pool *pool, const char *root, struct error *err)
{
    if (!is_ours(pool, root) || check_empty(root, ERROR_IGNORED))
        return STATUS_OK;
    return strchr(root, '/') ? RUN(NULL, err, "zfs", "destroy", root) : RUN(NULL, err, "zpool", "destroy", root);
}

int zfs__remove(const struct pool *pool, struct error *err)
{
    const char *root = zfs__root(pool->host, pool->spec);
    char *own = zfs__own(pool->host, pool->spec), *path = loop__path(pool->host, pool->spec->name);
    int status = disks__unmount(pool->folder, err);
    if (!status && is_ours(pool, own))
        status = RUN(NULL, err, "zfs", "destroy", "-r", own);
    status = status ? status : remove_root(pool, root, err);
    if (!status && place_of(pool->host, pool->spec) == LOOP_FILE && unlink(path) < 0 && errno != ENOENT)
        status = error_errno(err, errno, "Failed to remove %s", path);
    if (!status && rmdir(pool->folder) < 0 && errno != ENOENT)
        status = error_errno(err, errno, "Failed to remove %s", pool->folder);
    free(own);
    free(path);
    return status;
}

/* ---- the host goes down ---- */

int zfs__leave(const char *device, struct error *err)
{
    char *wanted = zfs__ask(EXPORT, device), *root = xasprintf("%.*s", (int)(strrchr(device, '/') - device), device);
    const bool whole = !strchr(root, '/'); /* a dataset's pool has other users */
    int status = whole && !str_eq(wanted, "off") ? RUN(NULL, err, "zpool", "export", root) : STATUS_OK;
    free(wanted);
    free(root);
    return status;
}

/* ---- room ---- */

int zfs__update(const struct pool *pool, struct error *err)
{
    char *path = NULL;
    char *own = zfs__own(pool->host, pool->spec);
    int status = RUN(NULL, err, "zfs", "set", export_mark(pool->spec), own);
    if (!status && place_of(pool->host, pool->spec) == LOOP_FILE)
        status = loop__grow_file(pool, &path, err);
    if (!status && path) /* also when it has this size already: what was broken off before its end is done now */
        status = RUN(NULL, err, "zpool", "online", "-e", zfs__root(pool->host, pool->spec), path);
    free(own);
    free(path);
    return status;
}

int zfs__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err)
{
    const char *root = zfs__root(pool->host, pool->spec);
    char *taken = zfs__ask("used", root), *rest = zfs__ask("available", root);
    *used = strtoll(taken, NULL, 10);
    *total = *used + strtoll(rest, NULL, 10);
    free(taken);
    free(rest);
    return *total > 0
               ? STATUS_OK
               : error_set(err, STATUS_INTERNAL, "ZFS does not say how large storage pool \"%s\" is", pool->spec->name);
}
