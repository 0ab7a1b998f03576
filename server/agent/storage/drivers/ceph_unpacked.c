/* Images that no member holds: unpacked images, and images that fenced members left behind; see ceph.h. Any thread;
 * blocks on the network. */
#include "ceph.h"
#include "layout.h"
#include "raw_images.h"
#include <stdlib.h>
#include <string.h>

enum { DIGITS = 40 }; /* of the fingerprint, because names have a length limit */

void ceph__unpacked(const struct pool *pool, const char *path, const char *file_system, struct ceph_disk *out)
{
    const char *fingerprint = strrchr(path, '/') + 1;
    const bool has_raw = strstr(fingerprint, RAW_IMAGE_UNPACKED_SUFFIX) != NULL;
    char name[CEPH_NAME_BYTES];
    snprintf(name, sizeof(name), CEPH_UNPACKED "%.*s-%s%.8s", DIGITS, fingerprint, has_raw ? "r" : "", file_system);
    out->image = ceph__locate(pool->spec);
    ceph__name(&out->image, name);
    *out->raw = '\0';
    if (has_raw)
        snprintf(out->raw, sizeof(out->raw), CEPH_UNPACKED "%.*s" CEPH_RAW, DIGITS, fingerprint);
}

int ceph__unpacked_exists(const struct pool *pool, const char *path, bool *exists, struct error *err)
{
    struct ceph_disk disk;
    ceph__unpacked(pool, path, ceph__file_system(pool->spec), &disk);
    const struct ceph_image raw = ceph__raw_of(&disk);
    if (ceph__present(pool, err) || ceph__exists(&disk.image, exists, err))
        return (int)err->code;
    return *exists && *disk.raw ? ceph__exists(&raw, exists, err) : STATUS_OK;
}

int ceph__unpacked_list(const struct pool *pool, json_t *ids, struct error *err)
{
    const struct ceph_image at = ceph__locate(pool->spec);
    json_t *list = QUERY(&at, "rbd", err, "ls", at.pool), *one;
    size_t i;
    if (!list)
        return (int)err->code;
    json_array_foreach(list, i, one)
    {
        const char *name = json_string_value(one);
        if (name && str_prefix(name, CEPH_UNPACKED) && strlen(name) > strlen(CEPH_UNPACKED) + DIGITS &&
            !str_eq(name + strlen(CEPH_UNPACKED) + DIGITS, CEPH_RAW))
            json_array_append_new(ids, json_stringn(name + strlen(CEPH_UNPACKED), DIGITS));
    }
    json_decref(list);
    return STATUS_OK;
}

static int publish_image(const struct ceph_image *made, const struct ceph_image *as, struct error *err)
{
    struct error why = ERROR_INIT;
    bool there = false;
    if (RBD(made, NULL, &why, "rename", made->path, as->path) == STATUS_OK)
        return STATUS_OK;
    if (ceph__exists(as, &there, err))
        return (int)err->code;
    if (!there) {
        *err = why;
        return (int)why.code;
    }
    if (ceph__remove_image(made, &why))
        log_warn("ceph.unpacked", "image=%s text=\"%s\"", made->path, why.text);
    return STATUS_OK;
}

/* Every member converts an image to the same disk, so the two images may come from different members. */
int ceph__publish(const struct pool *pool, const struct ceph_disk *made, const char *path, struct error *err)
{
    struct ceph_disk as;
    ceph__unpacked(pool, path, made->mount.type, &as);
    if (str_empty(as.raw) != str_empty(made->raw))
        return error_set(err, STATUS_UNAVAILABLE, "This member's support for raw RBD images has changed: try again");
    const struct ceph_image raw = ceph__raw_of(made), raw_as = ceph__raw_of(&as);
    if (*as.raw && publish_image(&raw, &raw_as, err))
        return (int)err->code;
    return publish_image(&made->image, &as.image, err);
}

/* Visits the images whose names have this prefix, until a visit fails. */
static int for_each_image(const struct ceph_image *at, const char *prefix,
                          int (*visit)(const struct pool *pool, const struct ceph_image *image, struct error *err),
                          const struct pool *pool, struct error *err)
{
    json_t *list = QUERY(at, "rbd", err, "ls", at->pool), *one;
    size_t i;
    int status = list ? STATUS_OK : (int)err->code;
    json_array_foreach(list, i, one)
    {
        struct ceph_image image = *at;
        ceph__name(&image, json_string_value(one));
        if (!status && str_prefix(image.name, prefix))
            status = visit(pool, &image, err);
    }
    json_decref(list);
    return status;
}

int ceph__unpacked_remove(const struct pool *pool, const char *fingerprint, struct error *err)
{
    if (ceph__present(pool, err))
        return (int)err->code;
    char *path = xasprintf("%s/%s", volumes__folder(VOLUME_FOLDERS - 1), fingerprint);
    struct ceph_disk any;
    ceph__unpacked(pool, path, "", &any); /* the pool's file system type may have changed */
    free(path);
    return for_each_image(&any.image, any.image.name, ceph__remove_later, pool, err);
}

static int remove_now(const struct pool *pool, const struct ceph_image *image, struct error *err)
{
    (void)pool;
    return ceph__remove_image(image, err);
}

int ceph__unpacked_remove_all(const struct ceph_image *at, struct error *err)
{
    return for_each_image(at, CEPH_UNPACKED, remove_now, NULL, err);
}

/* ---- abandoned images ---- */

static int remove_if_abandoned(const struct pool *pool, const struct ceph_image *image, struct error *err)
{
    json_t *locks = QUERY(image, "rbd", err, "lock", "ls", image->path), *first = json_array_get(locks, 0);
    if (!locks)
        return (int)err->code;
    bool broken = false;
    const int status = first ? ceph__break_lock(image, first, &broken, err) : STATUS_OK;
    json_decref(locks);
    if (status || !broken)
        return status;
    return ceph__remove_later(pool, image, err);
}

/* The list is sorted, so a raw image follows the image of the volume that it was created for. */
int ceph__remove_abandoned(const struct pool *pool, struct error *err)
{
    const struct ceph_image at = ceph__locate(pool->spec);
    json_t *list = QUERY(&at, "rbd", err, "ls", at.pool), *entries = list ? ceph__directory(&at, err) : NULL, *one;
    size_t i;
    json_array_foreach(list, i, one)
    {
        struct ceph_image image = at;
        struct error why = ERROR_INIT;
        ceph__name(&image, json_string_value(one));
        if (entries && str_prefix(image.name, CEPH_MADE) && !str_prefix(image.name, CEPH_UNPACKED) &&
            !ceph__volume_of(entries, &image) &&
            (ceph__is_raw(&image) ? ceph__remove_abandoned_raw(pool, &image, entries, &why)
                                  : remove_if_abandoned(pool, &image, &why)))
            log_warn("ceph.left", "image=%s text=\"%s\"", image.path, why.text);
    }
    const int status = entries ? STATUS_OK : (int)err->code;
    json_decref(list);
    json_decref(entries);
    return status;
}
