/* See ceph_backup_base.h. */
#include "ceph_backup_base.h"

#include "ceph.h"
#include "path_lock.h"
#include "proto/core/cleanup.h"
#include "proto/core/json_text.h"
#include <string.h>

static json_t *describe(const struct ceph_image *image, const char *snapshot)
{
    return json_pack("{s:s, s:s, s:s, s:s, s:s}", "kind", "rbd", "cluster", image->cluster, "user", image->user,
                     "image", image->path, "snapshot", snapshot);
}

static struct ceph_image image_of(const struct pool *pool, const json_t *state)
{
    struct ceph_image image = ceph__locate(pool->spec);
    ceph__name(&image, strrchr(json_text(state, "image"), '/') + 1);
    return image;
}

/* Describes the RBD snapshot from which the volume's raw image was cloned. A full copy has none. */
static json_t *describe_origin(const char *volume, struct ceph_image *clone)
{
    struct ceph_disk disk;
    if (ceph__read_raw_mark(volume, &disk, ERROR_IGNORED) != STATUS_OK) {
        return NULL;
    }
    *clone = ceph__raw_of(&disk);
    json_t *info = QUERY(clone, "rbd", ERROR_IGNORED, "info", clone->path);
    const json_t *parent = json_object_get(info, "parent");
    struct ceph_image origin = *clone;
    ceph__name(&origin, json_text(parent, "image"));
    json_t *state = parent != NULL ? describe(&origin, json_text(parent, "snapshot")) : NULL;
    json_decref(info);
    return state;
}

json_t *ceph_backup_base__describe_view(const char *view)
{
    struct ceph_image clone;
    return describe_origin(view, &clone);
}

json_t *ceph_backup_base__describe_snapshot(const char *snapshot, const json_t *view)
{
    struct ceph_image clone;
    json_t *state = view != NULL ? describe_origin(snapshot, &clone) : NULL;
    if (state == NULL || !str_eq(json_text(state, "image"), json_text(view, "image"))) {
        json_decref(state);
        return NULL;
    }
    json_object_set_new(state, "clone", json_string(clone.path));
    return state;
}

json_t *ceph_backup_base__describe_base(const struct pool *pool, const json_t *view)
{
    const struct ceph_image image = image_of(pool, view);
    json_t *entries = ceph__directory(&image, ERROR_IGNORED), *state = NULL;
    AUTO(free_memory) char *key = xasprintf(CEPH_BACKUP_ENTRY "%s", image.name);
    const char *space = strchr(json_text(entries, key), ' ');
    if (space != NULL) {
        AUTO(free_memory) char *snapshot = xasprintf(CEPH_BACKUP_SNAPSHOT "%s", space + 1);
        state = describe(&image, snapshot);
        json_object_set_new(state, "id", json_string(space + 1));
    }
    json_decref(entries);
    return state;
}

/* A snapshot stays protected until its clone is gone, and may stay so after a crash. */
static int remove_snapshot(const struct ceph_image *image, const json_t *listed, struct error *err)
{
    AUTO(free_memory) char *snapshot = xasprintf("%s@%s", image->path, json_text(listed, "name"));
    if (str_eq(json_text(listed, "protected"), "true")) {
        (void)RBD(image, NULL, ERROR_IGNORED, "snap", "unprotect", snapshot); /* the removal reports that */
    }
    return RBD(image, NULL, err, "snap", "rm", "--no-progress", snapshot);
}

/* Tries all bases of the image but `kept`, which may be NULL. */
static int remove_bases(const struct ceph_image *image, const char *kept, struct error *err)
{
    json_t *list = QUERY(image, "rbd", err, "snap", "ls", image->path);
    if (list == NULL) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    for (size_t i = 0; i < json_array_size(list); i++) {
        const char *name = json_text(json_array_get(list, i), "name");
        if (str_prefix(name, CEPH_BACKUP_SNAPSHOT) && !str_eq(name, kept) &&
            remove_snapshot(image, json_array_get(list, i), err) != STATUS_OK) {
            status = (int)err->code;
        }
    }
    json_decref(list);
    return status;
}

/* The entry comes first, so that every base has one. */
static int keep_snapshot(const struct ceph_image *image, const char *key, const char *snapshot, const char *id,
                         struct error *err)
{
    AUTO(free_memory) char *entry = xasprintf("%lld %s", (long long)time(NULL), id);
    AUTO(free_memory) char *from = xasprintf("%s@%s", image->path, snapshot);
    AUTO(free_memory) char *to = xasprintf("%s@" CEPH_BACKUP_SNAPSHOT "%s", image->path, id);
    if (ceph__directory_set(image, key, entry, err) != STATUS_OK ||
        RBD(image, NULL, err, "snap", "rename", from, to) != STATUS_OK) {
        return (int)err->code;
    }
    return remove_bases(image, strrchr(to, '@') + 1, err);
}

int ceph_backup_base__keep(const struct pool *pool, const json_t *view, const char *id, struct error *err)
{
    const struct ceph_image image = image_of(pool, view);
    AUTO(free_memory) char *key = xasprintf(CEPH_BACKUP_ENTRY "%s", image.name);
    struct path_lock lock;
    path_lock__take(&lock, key);
    const int status = keep_snapshot(&image, key, json_text(view, "snapshot"), id, err);
    path_lock__release(&lock);
    return status;
}

static int drop_entry(const struct ceph_image *image, const char *key, bool exists, struct error *err)
{
    if (exists && remove_bases(image, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ceph__directory_set(image, key, NULL, err);
}

static bool is_listed(const json_t *names, const char *name)
{
    for (size_t i = 0; i < json_array_size(names); i++) {
        if (str_eq(json_string_value(json_array_get(names, i)), name)) {
            return true;
        }
    }
    return false;
}

/* The images are listed after the entries, so each entry's image is among them unless it is gone. */
int ceph_backup_base__drop_older(const struct pool *pool, int64_t limit_s, struct error *err)
{
    struct ceph_image image = ceph__locate(pool->spec);
    json_t *entries = ceph__directory(&image, err);
    json_t *names = entries != NULL ? QUERY(&image, "rbd", err, "ls", image.pool) : NULL;
    int status = names != NULL ? STATUS_OK : (int)err->code;
    for (void *at = json_object_iter(entries); at != NULL && names != NULL; at = json_object_iter_next(entries, at)) {
        const char *key = json_object_iter_key(at);
        if (!str_prefix(key, CEPH_BACKUP_ENTRY)) {
            continue;
        }
        ceph__name(&image, key + strlen(CEPH_BACKUP_ENTRY));
        const bool exists = is_listed(names, image.name);
        if ((!exists || strtoll(json_text(entries, key), NULL, 10) < limit_s) &&
            drop_entry(&image, key, exists, err) != STATUS_OK) {
            status = (int)err->code;
        }
    }
    json_decref(names);
    json_decref(entries);
    return status;
}
