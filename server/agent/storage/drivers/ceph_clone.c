/* Clones RBD images within the limits of the kernel's client, which maps no image that has more than 16 ancestors, or
 * that has (or whose ancestor has) more than 510 RBD snapshots. Any thread; blocks on the network.
 *
 * An unpacked image never changes, so all its clones share one RBD snapshot. Any other clone has its own, which is
 * named after it. A clone that would exceed a limit is flattened. */
#include "ceph.h"
#include "ceph_backup_base.h"
#include <stdlib.h>
#include <string.h>

#define SHARED_SNAPSHOT "covey-base"
/* A clone of format 2 does not keep its snapshot from being unprotected, which removals rely on. Its ID would also be
 * in its parent's header, which the QEMU of every other clone can read. */
#define FORMAT "--rbd_default_clone_format=1"

enum {
    ANCESTORS_MAX = 16,
    /* Restoring flattens earlier, so that snapshots of the restored volume can still be clones. */
    RESTORED_ANCESTORS_MAX = 8,
    SNAPSHOTS_MAX = 510,
    /* Leaves a margin for the temporary snapshots of concurrent full copies. */
    KEPT_SNAPSHOTS_MAX = 480,
};

int ceph__release_snapshot(const struct ceph_image *image, const char *name, struct error *err)
{
    if (str_eq(name, SHARED_SNAPSHOT))
        return STATUS_OK; /* it is removed with its image */
    char *snapshot = xasprintf("%s@%s", image->path, name);
    int status = RBD(image, NULL, err, "snap", "unprotect", snapshot);
    if (!status && !str_prefix(name, CEPH_BACKUP_SNAPSHOT))
        status = RBD(image, NULL, err, "snap", "rm", "--no-progress", snapshot);
    free(snapshot);
    return status;
}

static int check_snapshot_count(const struct ceph_image *image, size_t count, struct error *err)
{
    if (count < SNAPSHOTS_MAX)
        return STATUS_OK;
    return error_set(err, STATUS_RESOURCE_EXHAUSTED,
                     "RBD image %s has %zu snapshots, and the kernel cannot map one with more than %d: delete one of "
                     "its snapshots or copies first",
                     image->path, count, SNAPSHOTS_MAX);
}

static int find_shared_snapshot(const struct ceph_image *image, bool *ready, struct error *err)
{
    json_t *list = QUERY(image, "rbd", err, "snap", "ls", image->path);
    if (!list)
        return (int)err->code;
    const json_t *shared = NULL;
    for (size_t i = 0; i < json_array_size(list); i++)
        if (str_eq(json_string_value(json_object_get(json_array_get(list, i), "name")), SHARED_SNAPSHOT))
            shared = json_array_get(list, i);
    *ready = shared && str_eq(json_string_value(json_object_get(shared, "protected")), "true");
    int status = shared ? STATUS_OK : check_snapshot_count(image, json_array_size(list), err);
    json_decref(list);
    return status;
}

/* Other members may do the same at the same time, so a step that fails matters only if the result is missing. */
static int prepare_shared_snapshot(const struct ceph_image *image, const char *snapshot, struct error *err)
{
    *err = (struct error)ERROR_INIT;
    struct error create = ERROR_INIT, protect = ERROR_INIT;
    bool ready = false;
    if (find_shared_snapshot(image, &ready, err))
        return (int)err->code;
    if (ready)
        return STATUS_OK;
    RBD(image, NULL, &create, "snap", "create", "--no-progress", snapshot);
    if (RBD(image, NULL, &protect, "snap", "protect", snapshot) == STATUS_OK)
        return STATUS_OK;
    if (find_shared_snapshot(image, &ready, err))
        return (int)err->code;
    if (ready)
        return STATUS_OK;
    *err = create.code ? create : protect;
    return (int)err->code;
}

/* Counts the ancestors of the image that `info` describes, up to `limit`. An ancestor that cannot be read, because it
 * is being renamed for example, counts as `limit`: a full copy is always safe. */
static int count_ancestors(const struct ceph_image *image, json_t *info, int limit)
{
    struct ceph_image ancestor = *image;
    int count = 0;
    json_incref(info);
    while (info && json_object_get(info, "parent") && ++count < limit) {
        ceph__name(&ancestor, json_string_value(json_object_get(json_object_get(info, "parent"), "image")));
        json_decref(info);
        info = QUERY(&ancestor, "rbd", ERROR_IGNORED, "info", ancestor.path);
    }
    if (!info)
        return limit;
    json_decref(info);
    return count;
}

/* Sets *flatten if the new clone would exceed a limit. */
static int prepare_own_snapshot(const struct ceph_image *image, const char *snapshot, int ancestors_max, bool *flatten,
                                struct error *err)
{
    json_t *info = QUERY(image, "rbd", err, "info", image->path);
    if (!info)
        return (int)err->code;
    size_t count = (size_t)json_integer_value(json_object_get(info, "snapshot_count"));
    *flatten = *flatten || count >= KEPT_SNAPSHOTS_MAX || count_ancestors(image, info, ancestors_max) >= ancestors_max;
    json_decref(info);
    if (check_snapshot_count(image, count, err) || RBD(image, NULL, err, "snap", "create", "--no-progress", snapshot))
        return (int)err->code;
    return RBD(image, NULL, err, "snap", "protect", snapshot);
}

static int clone_snapshot(const struct pool *pool, const char *snapshot, const struct ceph_image *to, struct error *err)
{
    const char *features = ceph__features(pool, to);
    const char *data = pools__key(pool->spec, "ceph.osd.data_pool_name");
    if (data)
        return RBD(to, NULL, err, "clone", FORMAT, "--image-feature", features, "--data-pool", data, snapshot,
                   to->path);
    return RBD(to, NULL, err, "clone", FORMAT, "--image-feature", features, snapshot, to->path);
}

int ceph__clone(const struct pool *pool, const struct ceph_image *from, enum ceph_origin kind,
                const struct ceph_image *to, struct error *err)
{
    const char *name = kind == CEPH_ORIGIN_UNPACKED ? SHARED_SNAPSHOT : to->name;
    const int ancestors_max = kind == CEPH_ORIGIN_SNAPSHOT ? RESTORED_ANCESTORS_MAX : ANCESTORS_MAX;
    bool flatten = !pools__flag(pool->spec, "ceph.rbd.clone_copy");
    char *snapshot = xasprintf("%s@%s", from->path, name);
    int status = kind == CEPH_ORIGIN_UNPACKED ? prepare_shared_snapshot(from, snapshot, err)
                                              : prepare_own_snapshot(from, snapshot, ancestors_max, &flatten, err);
    if (!status)
        status = clone_snapshot(pool, snapshot, to, err);
    free(snapshot);
    if (status || !flatten)
        return status;
    if (ceph__flatten(to, err))
        return (int)err->code;
    return ceph__release_snapshot(from, name, err);
}
