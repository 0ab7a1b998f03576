/* Images that no member has: unpacked ones, which all clone, and what is left of members that are gone; see ceph.h. Any thread; blocks on the network. */
#include "ceph.h"
#include <stdlib.h>
#include <string.h>

enum { DIGITS = 40 }; /* of a fingerprint: names have an end */

struct ceph_image ceph__unpacked(const struct pool *pool, const char *path, const char *file_system)
{
    struct ceph_image image = ceph__place(pool->spec);
    char name[CEPH_NAME_BYTES];
    snprintf(name, sizeof(name), CEPH_UNPACKED "%.*s-%.8s", DIGITS, strrchr(path, '/') + 1, file_system);
    ceph__name(&image, name);
    return image;
}

int ceph__unpacked_there(const struct pool *pool, const char *path, bool *there, struct error *err)
{
    const struct ceph_image image = ceph__unpacked(pool, path, ceph__file_system(pool->spec));
    const int status = ceph__present(pool, err);
    return status ? status : ceph__exists(&image, there, err);
}

int ceph__publish(const struct ceph_image *made, const struct ceph_image *as, struct error *err)
{
    struct error why = ERROR_INIT;
    bool there = false;
    if (RBD(made, NULL, &why, "rename", made->path, as->path) == STATUS_OK || ceph__exists(as, &there, err))
        return (int)err->code;
    if (!there) {
        *err = why;
        return (int)why.code;
    }
    if (ceph__remove_image(made, &why))
        log_warn("ceph.unpacked", "image=%s text=\"%s\"", made->path, why.text);
    return STATUS_OK;
}

/* Visits the images whose names begin so, until one fails. */
static int each(const struct ceph_image *at, const char *prefix,
                int (*visit)(const struct pool *pool, const struct ceph_image *image, struct error *err),
                const struct pool *pool, struct error *err)
{
    json_t *list = ASK(at, "rbd", err, "ls", at->pool), *one;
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
    char *path = xasprintf("%s/%s", volumes__folder(VOLUME_FOLDERS - 1), fingerprint);
    const struct ceph_image any = ceph__unpacked(pool, path, ""); /* file systems of new volumes may have changed */
    const int status = ceph__present(pool, err);
    free(path);
    return status ? status : each(&any, any.name, ceph__remove_later, pool, err);
}

static int remove_now(const struct pool *pool, const struct ceph_image *image, struct error *err)
{
    (void)pool;
    return ceph__remove_image(image, err);
}

int ceph__unpacked_remove_all(const struct ceph_image *at, struct error *err)
{
    return each(at, CEPH_UNPACKED, remove_now, NULL, err);
}

/* ---- what is left ---- */

static int remove_unnamed(const struct pool *pool, const struct ceph_image *image, struct error *err)
{
    json_t *locks = ASK(image, "rbd", err, "lock", "ls", image->path), *first = json_array_get(locks, 0);
    bool broken = false;
    int status = !locks ? (int)err->code : first ? ceph__break_lock(image, first, &broken, err) : STATUS_OK;
    json_decref(locks);
    return status || !broken ? status : ceph__remove_later(pool, image, err);
}

int ceph__remove_left(const struct pool *pool, struct error *err)
{
    const struct ceph_image at = ceph__place(pool->spec);
    json_t *list = ASK(&at, "rbd", err, "ls", at.pool), *entries = list ? ceph__directory(&at, err) : NULL, *one;
    size_t i;
    json_array_foreach(list, i, one)
    {
        struct ceph_image image = at;
        struct error why = ERROR_INIT;
        ceph__name(&image, json_string_value(one));
        if (entries && str_prefix(image.name, CEPH_MADE) && !str_prefix(image.name, CEPH_UNPACKED) &&
            !ceph__volume_of(entries, &image) && remove_unnamed(pool, &image, &why))
            log_warn("ceph.left", "image=%s text=\"%s\"", image.path, why.text);
    }
    const int status = entries ? STATUS_OK : (int)err->code;
    json_decref(list);
    json_decref(entries);
    return status;
}
