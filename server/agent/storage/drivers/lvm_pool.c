/* An lvm pool is a volume group: on a loop file in the state directory (without `source`), on a block device, or
 * created by the administrator. It holds a thin pool (unless `lvm.use_thinpool` is false), a small volume for the
 * pool's directory, and the volumes. Groups and thin pools that covey created have a tag, and are deleted with the
 * pool. Any thread. */
#include "disks.h"
#include "lvm.h"
#include "proto/core/size.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define OWNER_TAG "covey" /* marks what covey created and may remove */
#define EXTENT_BYTES (INT64_C(4) << 20)
#define FOLDER_BYTES (INT64_C(1) << 30)
#define FOLDER_BYTES_PLAIN (INT64_C(128) << 20) /* without a thin pool, the space is allocated immediately */

enum source_kind { LOOP_FILE, DEVICE, GROUP };

static enum source_kind source_kind_of(const struct host *host, const PoolSpec *spec)
{
    if (loop__is_source(host, spec))
        return LOOP_FILE;
    return disks__is_device(pools__key(spec, "source")) ? DEVICE : GROUP;
}

const char *lvm__group(const struct host *host, const PoolSpec *spec)
{
    const char *name = pools__key(spec, "lvm.vg_name");
    return name ? name : source_kind_of(host, spec) == GROUP ? pools__key(spec, "source") : spec->name;
}

const char *lvm__thin_pool(const PoolSpec *spec)
{
    return pools__flag(spec, "lvm.use_thinpool") ? pools__value(spec, "lvm.thinpool_name") : NULL;
}

char *lvm__report(const char *program, const char *column, const char *what)
{
    struct buf out = {0};
    int status = RUN(&out, ERROR_IGNORED, program, "--noheadings", "--nosuffix", "--units", "b", "-o", column, what);
    const char *text = status || !out.data ? "" : out.data + strspn(out.data, " ");
    char *found = xasprintf("%.*s", (int)strcspn(text, " \n"), text);
    buf_free(&out);
    return found;
}

static int64_t report_number(const char *program, const char *column, const char *what)
{
    char *text = lvm__report(program, column, what);
    int64_t number = strtoll(text, NULL, 10);
    free(text);
    return number;
}

static bool volume_exists(const char *group, const char *volume)
{
    char *what = xasprintf("%s/%s", group, volume), *name = lvm__report("lvs", "lv_name", what);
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
    int64_t extent = report_number("lvs", "vg_extent_size", device), stripes = report_number("lvs", "stripes", device);
    return extent > 0 ? round_up(bytes, extent * (stripes > 1 ? stripes : 1)) : bytes;
}

static char *directory_volume_name(const struct pool *pool)
{
    return xasprintf("covey-pool-%s", pool->spec->name);
}

/* ---- creation ---- */

static int create_group(const struct pool *pool, const char *group, const char *device, struct error *err)
{
    if (!device)
        return error_set(err, STATUS_INVALID_ARGUMENT, "The requested volume group \"%s\" does not exist", group);
    char *type = disks__property(device, "TYPE");
    int status = *type && !str_eq(type, "LVM2_member")
                     ? error_set(err, STATUS_FAILED_PRECONDITION,
                                 "Source \"%.200s\" has an existing filesystem or use: %s", device, type)
                     : RUN(NULL, err, "vgcreate", "--addtag", OWNER_TAG, group, device);
    free(type);
    return status;
}

/* A volume group counts as empty if its only logical volume is the thin pool that the storage pool is to use. */
static bool is_empty_group(const struct pool *pool, const char *group)
{
    const char *thin = lvm__thin_pool(pool->spec);
    int64_t count = report_number("vgs", "lv_count", group);
    return count == 0 || (count == 1 && thin && volume_exists(group, thin));
}

/* Creates the group unless an earlier attempt did. A group that the administrator supplied must be empty, unless
 * `lvm.vg.force_reuse` is set. */
static int ensure_group(const struct pool *pool, const char *group, enum source_kind kind, const char *device,
                        struct error *err)
{
    char *name = lvm__report("vgs", "vg_name", group), *tags = lvm__report("vgs", "vg_tags", group),
         *folder = directory_volume_name(pool);
    int status = STATUS_OK;
    if (!*name)
        status = create_group(pool, group, device, err);
    else if (kind != GROUP && !str_eq(tags, OWNER_TAG))
        status = error_set(err, STATUS_ALREADY_EXISTS, "Volume group \"%s\" already exists", group);
    else if (kind == GROUP && !volume_exists(group, folder) && !is_empty_group(pool, group) &&
             !pools__flag(pool->spec, "lvm.vg.force_reuse"))
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Volume group \"%s\" is not empty", group);
    free(name);
    free(tags);
    free(folder);
    return status;
}

static int create_thin_pool(const char *name, int64_t metadata_bytes, struct error *err)
{
    char metadata[32];
    snprintf(metadata, sizeof(metadata), "%lldb", (long long)lvm__round_size(metadata_bytes));
    const int status = metadata_bytes
                           ? RUN(NULL, err, "lvcreate", "--yes", "--addtag", OWNER_TAG, "--type", "thin-pool",
                                 "--poolmetadatasize", metadata, "--extents", "100%FREE", "--thinpool", name)
                           : RUN(NULL, err, "lvcreate", "--yes", "--addtag", OWNER_TAG, "--type", "thin-pool",
                                 "--extents", "100%FREE", "--thinpool", name);
    if (status)
        return status;
    /* Writes to a full pool must fail instead of hanging. */
    return RUN(NULL, err, "lvchange", "--errorwhenfull", "y", name);
}

static int ensure_thin_pool(const struct pool *pool, const char *group, const char *thin, struct error *err)
{
    const char *size = pools__key(pool->spec, "lvm.thinpool_metadata_size");
    int64_t bytes = 0;
    if (size && size_parse(size, &bytes))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid lvm.thinpool_metadata_size: \"%.64s\"", size);
    char *name = xasprintf("%s/%s", group, thin), *type = lvm__report("lvs", "segtype", name);
    int status = STATUS_OK;
    if (!*type)
        status = create_thin_pool(name, bytes, err);
    else if (!str_eq(type, "thin-pool"))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Invalid lvm.thinpool_name: \"%s\" is not a thin pool", name);
    free(name);
    free(type);
    return status;
}

static int create_logical_volume(const struct pool *pool, const char *name, int64_t bytes, struct error *err)
{
    const char *group = lvm__group(pool->host, pool->spec), *thin = lvm__thin_pool(pool->spec),
               *stripes = pools__key(pool->spec, "volume.lvm.stripes"),
               *stripe = pools__key(pool->spec, "volume.lvm.stripes.size");
    char size[32], stripe_size[32];
    int64_t stripe_bytes = 0;
    snprintf(size, sizeof(size), "%lldb", (long long)lvm__round_size(bytes));
    if (thin)
        return RUN(NULL, err, "lvcreate", "--yes", "--virtualsize", size, "--thinpool", thin, "--name", name, group);
    if (!stripes || !stripe || size_parse(stripe, &stripe_bytes))
        return RUN(NULL, err, "lvcreate", "--yes", "--size", size, "--stripes", stripes ? stripes : "1", "--name", name,
                   group);
    snprintf(stripe_size, sizeof(stripe_size), "%lldb", (long long)stripe_bytes);
    return RUN(NULL, err, "lvcreate", "--yes", "--size", size, "--stripes", stripes, "--stripesize", stripe_size,
               "--name", name, group);
}

int lvm__make_volume(const struct pool *pool, const char *name, int64_t bytes, const char *type, struct error *err)
{
    if (create_logical_volume(pool, name, bytes, err)) {
        lvm__complete_transaction(pool);
        return (int)err->code;
    }
    char *device = xasprintf("/dev/%s/%s", lvm__group(pool->host, pool->spec), name);
    const int status = own_mount__format(device, type, err);
    free(device);
    return status;
}

/* An interrupted creation leaves a directory volume without a file system. An inactive or damaged one looks the same,
 * so the volume is removed only if the group holds no data of covey. */
static int remove_unfinished_directory(const struct pool *pool, const char *group, const char *name, struct error *err)
{
    struct buf out = {0};
    const char *thin = lvm__thin_pool(pool->spec);
    char *device = xasprintf("/dev/%s/%s", group, name), *rest = NULL;
    int status = RUN(&out, err, "lvs", "--noheadings", "-o", "lv_name", group);
    for (const char *other = status || !out.data ? NULL : strtok_r(out.data, " \n", &rest); other && !status;
         other = strtok_r(NULL, " \n", &rest)) {
        if (strncmp(other, "covey-", strlen("covey-")) == 0 && !str_eq(other, name) && !(thin && str_eq(other, thin)))
            status = error_set(err, STATUS_FAILED_PRECONDITION,
                               "%s shows no file system, although its group has covey's volume \"%s\"; activate it "
                               "with \"lvchange --activate y\", or repair it",
                               device, other);
    }
    if (!status)
        status = RUN(NULL, err, "lvremove", "--yes", device);
    buf_free(&out);
    free(device);
    return status;
}

static int ensure_directory_volume(const struct pool *pool, const char *group, struct error *err)
{
    char *name = directory_volume_name(pool), *device = xasprintf("/dev/%s/%s", group, name), *type = NULL;
    int status = STATUS_OK;
    if (volume_exists(group, name) && *(type = disks__property(device, "TYPE")) == 0)
        status = remove_unfinished_directory(pool, group, name, err);
    if (!status && (!type || !*type))
        status =
            lvm__make_volume(pool, name, lvm__thin_pool(pool->spec) ? FOLDER_BYTES : FOLDER_BYTES_PLAIN, "ext4", err);
    free(name);
    free(device);
    free(type);
    return status;
}

static int ensure_loop_group(const struct pool *pool, const char *group, struct pool_answer answer[POOL_ANSWER_KEYS],
                             struct error *err)
{
    if (loop__make(pool, NULL, answer, err))
        return (int)err->code;
    char *path = loop__path(pool->host, pool->spec->name), *device = NULL;
    int status = loop__attach(path, &device, err);
    if (!status)
        status = ensure_group(pool, group, LOOP_FILE, device, err);
    free(path);
    free(device);
    return status;
}

int lvm__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    const enum source_kind kind = source_kind_of(pool->host, pool->spec);
    const char *source = pools__key(pool->spec, "source"), *named = pools__key(pool->spec, "lvm.vg_name"),
               *group = lvm__group(pool->host, pool->spec), *thin = lvm__thin_pool(pool->spec);
    size_t answers = kind == LOOP_FILE ? 2 : 1;
    if (kind == GROUP && named && !str_eq(source, named))
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "\"source\" and \"lvm.vg_name\" must name the same volume group, not \"%.64s\" and \"%.64s\"",
                         source, named);
    if (kind != LOOP_FILE) /* store the group, because device names can change */
        answer[0] = (struct pool_answer){"source", xstrdup(group)};
    if (kind == LOOP_FILE ? ensure_loop_group(pool, group, answer, err)
                          : ensure_group(pool, group, kind, kind == DEVICE ? source : NULL, err))
        return (int)err->code;
    if ((thin && ensure_thin_pool(pool, group, thin, err)) || ensure_directory_volume(pool, group, err))
        return (int)err->code;
    answer[answers++] = (struct pool_answer){"lvm.vg_name", xstrdup(group)};
    if (thin)
        answer[answers] = (struct pool_answer){"lvm.thinpool_name", xstrdup(thin)};
    return lvm__mount(pool, err);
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

/* Attaches the pool's loop file, if it has one. */
static int attach_loop_file(const struct pool *pool, struct error *err)
{
    if (source_kind_of(pool->host, pool->spec) != LOOP_FILE)
        return STATUS_OK;
    char *path = loop__path(pool->host, pool->spec->name), *device = NULL;
    const int status =
        access(path, F_OK) < 0 ? disks__missing(pool, "file", path, err) : loop__attach(path, &device, err);
    free(path);
    free(device);
    return status;
}

static bool group_exists(const char *group)
{
    char *name = lvm__report("vgs", "vg_name", group);
    const bool found = *name != 0;
    free(name);
    return found;
}

static int activate_pool(const struct pool *pool, const char *group, struct error *err)
{
    if (attach_loop_file(pool, err))
        return (int)err->code;
    if (!group_exists(group))
        return disks__missing(pool, "volume group", group, err);
    const int status = activate_volumes(pool, group, err);
    lvm__complete_transaction(pool);
    return status;
}

int lvm__mount(const struct pool *pool, struct error *err)
{
    const char *group = lvm__group(pool->host, pool->spec);
    if (disks__mounted(pool->folder))
        return STATUS_OK;
    if (dir_make(pool->folder, 0711, err))
        return err->code;
    char *name = directory_volume_name(pool), *device = xasprintf("/dev/%s/%s", group, name);
    struct error inactive = ERROR_INIT;
    const int activated = activate_pool(pool, group, &inactive);
    int status = STATUS_OK;
    if (activated != STATUS_OK && access(device, F_OK) < 0) {
        *err = inactive;
        status = activated;
    } else if (RUN(NULL, err, "mount", "-t", "ext4", device, pool->folder)) {
        status = error_prefix(err, "Failed to mount storage pool \"%s\"", pool->spec->name);
    } else {
        if (activated != STATUS_OK) /* lvchange continues after a damaged volume, so the others are usable */
            log_warn("pool.activate", "pool=%s text=\"%s\"", pool->spec->name, inactive.text);
        own_mount__begin_all(pool->folder);
    }
    free(name);
    free(device);
    return status;
}

static int remove_volume(const char *group, const char *name, struct error *err)
{
    char *what = xasprintf("%s/%s", group, name);
    int status = volume_exists(group, name) ? RUN(NULL, err, "lvremove", "--yes", what) : STATUS_OK;
    free(what);
    return status;
}

/* Removes the thin pool only if covey created it and it is empty. */
static int remove_thin_pool(const char *group, const char *thin, struct error *err)
{
    char *what = xasprintf("%s/%s", group, thin), *tags = lvm__report("lvs", "lv_tags", what);
    int status = str_eq(tags, OWNER_TAG) && report_number("lvs", "thin_count", what) == 0
                     ? remove_volume(group, thin, err)
                     : STATUS_OK;
    free(what);
    free(tags);
    return status;
}

static int remove_group(const char *group, struct error *err)
{
    char *tags = lvm__report("vgs", "vg_tags", group), *device = lvm__report("vgs", "pv_name", group);
    const bool unused = str_eq(tags, OWNER_TAG) && report_number("vgs", "lv_count", group) == 0;
    const bool failed =
        unused && (RUN(NULL, err, "vgremove", "--yes", group) || RUN(NULL, err, "pvremove", "--yes", device));
    free(tags);
    free(device);
    return failed ? (int)err->code : STATUS_OK;
}

static int remove_loop(const struct pool *pool, struct error *err)
{
    char *path = loop__path(pool->host, pool->spec->name), *device = loop__device(path);
    const int status = device ? RUN(NULL, err, "losetup", "--detach", device) : STATUS_OK;
    free(path);
    free(device);
    if (status)
        return status;
    return loop__remove_file(pool, err);
}

static int remove_from_group(const struct pool *pool, const char *group, struct error *err)
{
    const char *thin = lvm__thin_pool(pool->spec);
    char *name = directory_volume_name(pool);
    const int status = remove_volume(group, name, err);
    free(name);
    if (status || (thin && remove_thin_pool(group, thin, err)))
        return (int)err->code;
    return remove_group(group, err);
}

int lvm__remove(const struct pool *pool, struct error *err)
{
    const char *group = lvm__group(pool->host, pool->spec);
    if (disks__unmount(pool->folder, err) || (group_exists(group) && remove_from_group(pool, group, err)))
        return (int)err->code;
    if (source_kind_of(pool->host, pool->spec) == LOOP_FILE && remove_loop(pool, err))
        return (int)err->code;
    return pool_dir__remove_empty(pool->folder, err);
}

/* ---- disk space ---- */

int lvm__update(const struct pool *pool, struct error *err)
{
    const char *group = lvm__group(pool->host, pool->spec), *thin = lvm__thin_pool(pool->spec);
    char *device = NULL, *name = xasprintf("%s/%s", group, thin ? thin : "");
    int status = source_kind_of(pool->host, pool->spec) == LOOP_FILE ? loop__grow(pool, &device, err) : STATUS_OK;
    if (!status && device)
        status = RUN(NULL, err, "pvresize", device);
    if (!status && device && thin && report_number("vgs", "vg_free", group) > 0)
        status = RUN(NULL, err, "lvextend", "--extents", "+100%FREE", name);
    free(device);
    free(name);
    return status;
}

int lvm__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err)
{
    const char *group = lvm__group(pool->host, pool->spec), *thin = lvm__thin_pool(pool->spec);
    char *what = thin ? xasprintf("%s/%s", group, thin) : xstrdup(group), *part = NULL;
    *total = thin ? report_number("lvs", "lv_size", what) : report_number("vgs", "vg_size", what);
    bool valid = *total > 0;
    if (thin) {
        part = lvm__report("lvs", "data_percent", what);
        const double percent = strtod(part, NULL), bytes = (double)*total * percent / 100;
        valid = valid && percent >= 0 && percent <= 100;
        *used = valid && bytes < (double)*total ? (int64_t)bytes : *total;
    } else {
        const int64_t available = report_number("vgs", "vg_free", what);
        valid = valid && available >= 0 && available <= *total;
        *used = valid ? *total - available : *total;
    }
    free(part);
    free(what);
    return valid ? STATUS_OK
                 : error_set(err, STATUS_INTERNAL, "LVM did not report the size of storage pool \"%s\"",
                             pool->spec->name);
}

int lvm__check_space(const struct pool *pool, struct error *err)
{
    int64_t used, total;
    if (!lvm__thin_pool(pool->spec)) /* lvcreate reports a full group itself */
        return STATUS_OK;
    if (lvm__space(pool, &used, &total, err))
        return err->code;
    return used < total - total / 100 ? STATUS_OK
                                      : error_because(err, CAUSE_NO_SPACE, STATUS_RESOURCE_EXHAUSTED,
                                                      "No space left in storage pool \"%s\"", pool->spec->name);
}
