/* Where an lvm pool is: a volume group on a loop file in the state directory (without `source`), on a block device, or one that the administrator has made. In it
 * are a thin pool (unless `lvm.use_thinpool` is false), a small volume for the pool's folder, and the volumes. Groups and thin pools that covey has made
 * carry a tag, and go with the pool. Any thread. */
#include "lvm.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define THIN_POOL "LXDThinPool" /* as stock servers call it, so that their pools and ours are looked after alike */
#define MADE "covey"            /* tag of what is ours to remove */
#define EXTENT_BYTES (INT64_C(4) << 20)
#define FOLDER_BYTES (INT64_C(1) << 30)
#define FOLDER_BYTES_PLAIN (INT64_C(128) << 20) /* where they are taken at once */

enum place { LOOP_FILE, DEVICE, GROUP };

static enum place place_of(const struct host *host, const PoolSpec *spec)
{
    if (loop__is_source(host, spec))
        return LOOP_FILE;
    return disks__is_device(pools__key(spec, "source")) ? DEVICE : GROUP;
}

const char *lvm__group(const struct host *host, const PoolSpec *spec)
{
    const char *name = pools__key(spec, "lvm.vg_name");
    return name ? name : place_of(host, spec) == GROUP ? pools__key(spec, "source") : spec->name;
}

const char *lvm__thin_pool(const PoolSpec *spec)
{
    const char *use = pools__key(spec, "lvm.use_thinpool"), *name = pools__key(spec, "lvm.thinpool_name");
    bool thin = true;
    if (use && parse_bool(use, &thin) == 0 && !thin)
        return NULL;
    return name ? name : THIN_POOL;
}

char *lvm__ask(const char *program, const char *column, const char *what)
{
    struct buf out = {0};
    int status = RUN(&out, ERROR_IGNORED, program, "--noheadings", "--nosuffix", "--units", "b", "-o", column, what);
    const char *text = status || !out.data ? "" : out.data + strspn(out.data, " ");
    char *found = xasprintf("%.*s", (int)strcspn(text, " \n"), text);
    buf_free(&out);
    return found;
}

static int64_t ask_number(const char *program, const char *column, const char *what)
{
    char *text = lvm__ask(program, column, what);
    int64_t number = strtoll(text, NULL, 10);
    free(text);
    return number;
}

static bool exists(const char *group, const char *volume)
{
    char *what = xasprintf("%s/%s", group, volume), *name = lvm__ask("lvs", "lv_name", what);
    bool found = *name != 0;
    free(what);
    free(name);
    return found;
}

static int64_t round_up(int64_t bytes, int64_t unit)
{
    int64_t missing = (unit - bytes % unit) % unit;
    return bytes > INT64_MAX - missing ? bytes : bytes + missing; /* LVM rejects such a size anyway */
}

int64_t lvm__round_size(int64_t bytes)
{
    return round_up(bytes, EXTENT_BYTES);
}

int64_t lvm__round_size_for(const char *device, int64_t bytes)
{
    bytes = lvm__round_size(bytes);
    if (bytes == own_mount__device_bytes(device))
        return bytes;
    int64_t extent = ask_number("lvs", "vg_extent_size", device), stripes = ask_number("lvs", "stripes", device);
    return extent > 0 ? round_up(bytes, extent * (stripes > 1 ? stripes : 1)) : bytes;
}

static char *folder_volume(const struct pool *pool)
{
    return xasprintf("covey-pool-%s", pool->spec->name);
}

/* ---- making one ---- */

static int make_group(const struct pool *pool, const char *group, const char *device, struct error *err)
{
    if (!device)
        return error_set(err, STATUS_INVALID_ARGUMENT, "The requested volume group \"%s\" does not exist", group);
    char *type = disks__property(device, "TYPE");
    int status = *type && !str_eq(type, "LVM2_member")
                     ? error_set(err, STATUS_FAILED_PRECONDITION,
                                 "Source \"%.200s\" has an existing filesystem or use: %s", device, type)
                     : RUN(NULL, err, "vgcreate", "--addtag", MADE, group, device);
    free(type);
    return status;
}

/* A volume group counts as empty if its only logical volume is the thin pool that the storage pool is to use. */
static bool is_empty_group(const struct pool *pool, const char *group)
{
    const char *thin = lvm__thin_pool(pool->spec);
    int64_t count = ask_number("vgs", "lv_count", group);
    return count == 0 || (count == 1 && thin && exists(group, thin));
}

/* The group is made by us (now or in an earlier try), or given by the administrator: then it has to be empty, or shared on purpose. */
static int find_group(const struct pool *pool, const char *group, enum place place, const char *device,
                      struct error *err)
{
    const char *reuse = pools__key(pool->spec, "lvm.vg.force_reuse");
    bool shared = false;
    char *name = lvm__ask("vgs", "vg_name", group), *tags = lvm__ask("vgs", "vg_tags", group),
         *folder = folder_volume(pool);
    int status = STATUS_OK;
    if (!*name)
        status = make_group(pool, group, device, err);
    else if (place != GROUP && !str_eq(tags, MADE))
        status = error_set(err, STATUS_ALREADY_EXISTS, "Volume group \"%s\" already exists", group);
    else if (place == GROUP && !exists(group, folder) && !is_empty_group(pool, group) &&
             (!reuse || parse_bool(reuse, &shared) || !shared))
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Volume group \"%s\" is not empty", group);
    free(name);
    free(tags);
    free(folder);
    return status;
}

static int make_thin_pool(const struct pool *pool, const char *group, const char *thin, struct error *err)
{
    const char *size = pools__key(pool->spec, "lvm.thinpool_metadata_size");
    char *name = xasprintf("%s/%s", group, thin), *metadata = NULL;
    int64_t bytes = 0;
    int status = STATUS_OK;
    if (size && size_parse(size, &bytes))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Invalid lvm.thinpool_metadata_size: \"%.64s\"", size);
    metadata = xasprintf("%lldb", (long long)lvm__round_size(bytes));
    char *type = lvm__ask("lvs", "segtype", name);
    if (!status && *type && !str_eq(type, "thin-pool"))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Invalid lvm.thinpool_name: \"%s\" is not a thin pool", name);
    if (!status && !*type) {
        status = bytes ? RUN(NULL, err, "lvcreate", "--yes", "--addtag", MADE, "--type", "thin-pool",
                             "--poolmetadatasize", metadata, "--extents", "100%FREE", "--thinpool", name)
                       : RUN(NULL, err, "lvcreate", "--yes", "--addtag", MADE, "--type", "thin-pool", "--extents",
                             "100%FREE", "--thinpool", name);
        /* Who writes to a full pool is told so, and does not hang. */
        status = status ? status : RUN(NULL, err, "lvchange", "--errorwhenfull", "y", name);
    }
    free(name);
    free(type);
    free(metadata);
    return status;
}

int lvm__make_volume(const struct pool *pool, const char *name, int64_t bytes, const char *type, struct error *err)
{
    const char *group = lvm__group(pool->host, pool->spec), *thin = lvm__thin_pool(pool->spec),
               *stripes = pools__key(pool->spec, "volume.lvm.stripes"),
               *stripe = pools__key(pool->spec, "volume.lvm.stripes.size");
    char *size = xasprintf("%lldb", (long long)lvm__round_size(bytes)), *device = xasprintf("/dev/%s/%s", group, name),
         *stripe_size = NULL;
    int64_t stripe_bytes = 0;
    if (stripe && size_parse(stripe, &stripe_bytes) == 0)
        stripe_size = xasprintf("%lldb", (long long)stripe_bytes);
    int status;
    if (thin)
        status = RUN(NULL, err, "lvcreate", "--yes", "--virtualsize", size, "--thinpool", thin, "--name", name, group);
    else if (stripes && stripe_size)
        status = RUN(NULL, err, "lvcreate", "--yes", "--size", size, "--stripes", stripes, "--stripesize", stripe_size,
                     "--name", name, group);
    else
        status = RUN(NULL, err, "lvcreate", "--yes", "--size", size, "--stripes", stripes ? stripes : "1", "--name",
                     name, group);
    status = status ? status : own_mount__format(device, type, err);
    free(size);
    free(device);
    free(stripe_size);
    return status;
}

static int make_folder(const struct pool *pool, const char *group, struct error *err)
{
    char *name = folder_volume(pool), *device = xasprintf("/dev/%s/%s", group, name), *type = NULL;
    int status = STATUS_OK;
    if (exists(group, name) && *(type = disks__property(device, "TYPE")) == 0) /* of a try that was broken off */
        status = RUN(NULL, err, "lvremove", "--yes", device);
    if (!status && (!type || !*type))
        status =
            lvm__make_volume(pool, name, lvm__thin_pool(pool->spec) ? FOLDER_BYTES : FOLDER_BYTES_PLAIN, "ext4", err);
    free(name);
    free(device);
    free(type);
    return status;
}

int lvm__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    const enum place place = place_of(pool->host, pool->spec);
    const char *source = pools__key(pool->spec, "source"), *named = pools__key(pool->spec, "lvm.vg_name"),
               *group = lvm__group(pool->host, pool->spec), *thin = lvm__thin_pool(pool->spec);
    char *device = place == DEVICE ? xstrdup(source) : NULL;
    size_t answers = 1;
    if (place == GROUP && named && !str_eq(source, named))
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "\"source\" and \"lvm.vg_name\" name two volume groups: \"%.64s\" and \"%.64s\"", source,
                         named);
    int status = STATUS_OK;
    if (place == LOOP_FILE) {
        char *path = loop__path(pool->host, pool->spec->name);
        status = loop__make(pool, NULL, answer, err);
        status = status ? status : loop__attach(path, &device, err);
        answers = 2;
        free(path);
    } else
        answer[0] = (struct pool_answer){"source", xstrdup(group)}; /* the device may have another name tomorrow */
    status = status ? status : find_group(pool, group, place, device, err);
    if (!status && thin)
        status = make_thin_pool(pool, group, thin, err);
    status = status ? status : make_folder(pool, group, err);
    if (!status) {
        answer[answers++] = (struct pool_answer){"lvm.vg_name", xstrdup(group)};
        if (thin)
            answer[answers] = (struct pool_answer){"lvm.thinpool_name", xstrdup(thin)};
        status = lvm__mount(pool, err);
    }
    free(device);
    return status;
}

/* ---- mounting and removing ---- */

/* Activates covey's logical volumes only: the group may also hold volumes that the administrator keeps inactive. */
static int activate_volumes(const struct pool *pool, const char *group, struct error *err)
{
    const char *thin = lvm__thin_pool(pool->spec);
    char *selection = xasprintf("lv_name=~\"^covey-\" || lv_name=\"%s\"", thin ? thin : "");
    int status = RUN(NULL, err, "lvchange", "--activate", "y", "--select", selection, group);
    free(selection);
    return status;
}

/* Its loop file has a device, and the kernel knows the group's volumes. */
static int activate(const struct pool *pool, const char *group, struct error *err)
{
    char *path = loop__path(pool->host, pool->spec->name), *device = NULL, *name = NULL;
    int status = STATUS_OK;
    if (place_of(pool->host, pool->spec) == LOOP_FILE)
        status = access(path, F_OK) < 0 ? error_set(err, STATUS_NOT_FOUND,
                                                    "Storage pool \"%s\" is not there on this member: its file %s is "
                                                    "missing",
                                                    pool->spec->name, path)
                                        : loop__attach(path, &device, err);
    if (!status && *(name = lvm__ask("vgs", "vg_name", group)) == 0)
        status = error_set(err, STATUS_NOT_FOUND,
                           "Storage pool \"%s\" is not there on this member: its volume group \"%s\" is missing",
                           pool->spec->name, group);
    status = status ? status : activate_volumes(pool, group, err);
    free(path);
    free(device);
    free(name);
    return status;
}

int lvm__mount(const struct pool *pool, struct error *err)
{
    const char *group = lvm__group(pool->host, pool->spec);
    if (disks__mounted(pool->folder))
        return STATUS_OK;
    if (dir_make(pool->folder, 0711, err) || activate(pool, group, err))
        return err->code;
    char *name = folder_volume(pool), *device = xasprintf("/dev/%s/%s", group, name);
    int status = RUN(NULL, err, "mount", "-t", "ext4", device, pool->folder);
    if (status)
        status = error_prefix(err, "Failed to mount storage pool \"%s\"", pool->spec->name);
    else
        own_mount__begin_all(pool->folder);
    free(name);
    free(device);
    return status;
}

static int remove_volume(const char *group, const char *name, struct error *err)
{
    char *what = xasprintf("%s/%s", group, name);
    int status = exists(group, name) ? RUN(NULL, err, "lvremove", "--yes", what) : STATUS_OK;
    free(what);
    return status;
}

/* Only what we have made, and only when nothing else is in it. */
static int remove_thin_pool(const char *group, const char *thin, struct error *err)
{
    char *what = xasprintf("%s/%s", group, thin), *tags = lvm__ask("lvs", "lv_tags", what);
    int status =
        str_eq(tags, MADE) && ask_number("lvs", "thin_count", what) == 0 ? remove_volume(group, thin, err) : STATUS_OK;
    free(what);
    free(tags);
    return status;
}

static int remove_group(const char *group, struct error *err)
{
    char *tags = lvm__ask("vgs", "vg_tags", group), *device = lvm__ask("vgs", "pv_name", group);
    int status = STATUS_OK;
    if (str_eq(tags, MADE) && ask_number("vgs", "lv_count", group) == 0) {
        status = RUN(NULL, err, "vgremove", "--yes", group);
        status = status ? status : RUN(NULL, err, "pvremove", "--yes", device);
    }
    free(tags);
    free(device);
    return status;
}

static int remove_loop(const struct pool *pool, struct error *err)
{
    char *path = loop__path(pool->host, pool->spec->name), *device = loop__device(path);
    int status = device ? RUN(NULL, err, "losetup", "--detach", device) : STATUS_OK;
    if (!status && unlink(path) < 0 && errno != ENOENT)
        status = error_errno(err, errno, "Failed to remove %s", path);
    free(path);
    free(device);
    return status;
}

int lvm__remove(const struct pool *pool, struct error *err)
{
    const char *group = lvm__group(pool->host, pool->spec), *thin = lvm__thin_pool(pool->spec);
    char *folder = folder_volume(pool), *name = lvm__ask("vgs", "vg_name", group);
    int status = disks__unmount(pool->folder, err);
    if (!status && *name) {
        status = remove_volume(group, folder, err);
        status = status || !thin ? status : remove_thin_pool(group, thin, err);
        status = status ? status : remove_group(group, err);
    }
    if (!status && place_of(pool->host, pool->spec) == LOOP_FILE)
        status = remove_loop(pool, err);
    if (!status && rmdir(pool->folder) < 0 && errno != ENOENT)
        status = error_errno(err, errno, "Failed to remove %s", pool->folder);
    free(folder);
    free(name);
    return status;
}

/* ---- room ---- */

int lvm__update(const struct pool *pool, struct error *err)
{
    const char *group = lvm__group(pool->host, pool->spec), *thin = lvm__thin_pool(pool->spec);
    char *device = NULL, *name = xasprintf("%s/%s", group, thin ? thin : "");
    int status = place_of(pool->host, pool->spec) == LOOP_FILE ? loop__grow(pool, &device, err) : STATUS_OK;
    if (!status && device)
        status = RUN(NULL, err, "pvresize", device);
    if (!status && device && thin && ask_number("vgs", "vg_free", group) > 0)
        status = RUN(NULL, err, "lvextend", "--extents", "+100%FREE", name);
    free(device);
    free(name);
    return status;
}

int lvm__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err)
{
    const char *group = lvm__group(pool->host, pool->spec), *thin = lvm__thin_pool(pool->spec);
    char *what = thin ? xasprintf("%s/%s", group, thin) : xstrdup(group), *part = NULL;
    *total = thin ? ask_number("lvs", "lv_size", what) : ask_number("vgs", "vg_size", what);
    if (thin) {
        part = lvm__ask("lvs", "data_percent", what);
        *used = (int64_t)((double)*total * strtod(part, NULL) / 100);
    } else
        *used = *total - ask_number("vgs", "vg_free", what);
    free(part);
    free(what);
    return *total > 0
               ? STATUS_OK
               : error_set(err, STATUS_INTERNAL, "LVM does not say how large storage pool \"%s\" is", pool->spec->name);
}

int lvm__has_room(const struct pool *pool, struct error *err)
{
    int64_t used, total;
    if (!lvm__thin_pool(pool->spec)) /* LVM itself says it */
        return STATUS_OK;
    if (lvm__space(pool, &used, &total, err))
        return err->code;
    return used < total - total / 100
               ? STATUS_OK
               : error_set(err, STATUS_RESOURCE_EXHAUSTED, "No space left in storage pool \"%s\"", pool->spec->name);
}
