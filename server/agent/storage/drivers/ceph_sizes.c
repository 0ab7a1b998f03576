/* The sizes of all volumes in a Ceph pool, as Ceph counts them. Any thread; blocks on the network. */
#include "sizes.h"

#include "ceph.h"
#include "ceph_backup_base.h"
#include "layout.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/host_context.h"
#include "server/model/storage/volume_kinds.h"
#include "share.h"

#include <dirent.h>
#include <errno.h>
#include <string.h>
#include <sys/xattr.h>

enum {
    KIND_CUSTOM = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM,
    KIND_SNAPSHOT = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT,
    KIND_IMAGE = VOLUME_FOLDERS - 1,
    NUMBER_SIZE = 32,
};

/* ---- RBD ---- */

struct image_sizes {
    int64_t bytes;
    int64_t base_bytes; /* the part of those that the base of a backup has */
    bool has_base;
};

/* Each RBD snapshot has a row of its own. A clone does not count the data that it still reads from its origin. Without
 * an object map, Ceph examines each object, so the images are asked for one by one. */
static int add_image(const struct pool *pool, const char *name, struct image_sizes *sizes, struct error *err)
{
    struct ceph_image image = ceph__locate(pool->spec);
    bool exists = true;
    ceph__name(&image, name);
    if (pool->host->stopping) {
        return error_set(err, STATUS_UNAVAILABLE, "The server is stopping");
    }
    struct error failure = ERROR_INIT;
    json_t *usage = QUERY(&image, "rbd", &failure, "du", image.path);
    if (usage == NULL && (ceph__exists(&image, &exists, ERROR_IGNORED) != STATUS_OK || exists)) {
        *err = failure;
        return (int)err->code;
    }
    const json_t *rows = json_object_get(usage, "images");
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const int64_t bytes = json_integer_value(json_object_get(json_array_get(rows, i), "used_size"));
        const char *snapshot = json_string_value(json_object_get(json_array_get(rows, i), "snapshot"));
        sizes->bytes += bytes;
        if (snapshot != NULL && str_prefix(snapshot, CEPH_BACKUP_SNAPSHOT)) {
            sizes->base_bytes += bytes;
            sizes->has_base = true;
        }
    }
    json_decref(usage);
    return STATUS_OK;
}

/* The directory also has entries that are no volumes. */
static int report_entry(const struct pool *pool, const char *key, const char *entry,
                        const struct size_receiver *receiver, struct error *err)
{
    for (size_t kind = 0; kind < KIND_IMAGE && entry != NULL; kind++) {
        const char *folder = volumes__folder(kind);
        if (!str_prefix(key, folder) || key[strlen(folder)] != '/') {
            continue;
        }
        char name[CEPH_NAME_BYTES], raw[CEPH_NAME_BYTES];
        struct image_sizes sizes = {0};
        snprintf(name, sizeof name, "%.*s", (int)strcspn(entry, " "), entry);
        ceph__raw_in_entry(entry, raw);
        if (add_image(pool, name, &sizes, err) != STATUS_OK ||
            (raw[0] != '\0' && add_image(pool, raw, &sizes, err) != STATUS_OK)) {
            return (int)err->code;
        }
        receiver->take(receiver->ud, kind, key + strlen(folder) + 1, sizes.bytes, kind == KIND_SNAPSHOT);
        if (sizes.has_base) {
            AUTO(free_memory) char *base = xasprintf(VOLUME_BACKUP_BASE_PREFIX "%s", key + strlen(folder) + 1);
            receiver->take(receiver->ud, KIND_SNAPSHOT, base, sizes.base_bytes, true);
        }
    }
    return STATUS_OK;
}

/* An unpacked image can consist of several RBD images, whose names begin alike. */
static int report_unpacked(const struct pool *pool, const struct size_receiver *receiver, struct error *err)
{
    const struct ceph_image at = ceph__locate(pool->spec);
    json_t *names = QUERY(&at, "rbd", err, "ls", at.pool);
    if (names == NULL) {
        return (int)err->code;
    }
    json_t *sums = json_object();
    int status = STATUS_OK;
    for (size_t i = 0; i < json_array_size(names) && status == STATUS_OK; i++) {
        const char *name = json_string_value(json_array_get(names, i));
        if (name == NULL || !str_prefix(name, CEPH_UNPACKED)) {
            continue;
        }
        const char *digits = name + strlen(CEPH_UNPACKED);
        AUTO(free_memory) char *id = xasprintf("%.*s", (int)strcspn(digits, "-"), digits);
        struct image_sizes sizes = {.bytes = json_integer_value(json_object_get(sums, id))};
        status = add_image(pool, name, &sizes, err);
        if (status == STATUS_OK) {
            json_object_set_new(sums, id, json_integer(sizes.bytes));
            receiver->take(receiver->ud, KIND_IMAGE, id, sizes.bytes, true);
        }
    }
    json_decref(sums);
    json_decref(names);
    return status;
}

int ceph__volume_sizes(const struct pool *pool, const struct size_receiver *receiver, struct error *err)
{
    const struct ceph_image at = ceph__locate(pool->spec);
    json_t *entries = ceph__directory(&at, err);
    if (entries == NULL) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    for (void *next = json_object_iter(entries); next != NULL && status == STATUS_OK;
         next = json_object_iter_next(entries, next)) {
        status = report_entry(pool, json_object_iter_key(next), json_string_value(json_object_iter_value(next)),
                              receiver, err);
    }
    json_decref(entries);
    if (status != STATUS_OK) {
        return status;
    }
    return report_unpacked(pool, receiver, err);
}

/* ---- CephFS ---- */

static int report_links(struct share *fs, size_t kind, const struct size_receiver *receiver, struct error *err)
{
    const char *folder = volumes__folder(kind);
    DIR *directory = opendir(share__path(fs, folder, NULL));
    if (directory == NULL) {
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to list the pool's directory %s", folder);
    }
    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
        char text[NUMBER_SIZE] = "";
        int64_t bytes = -1;
        if (entry->d_name[0] != '.' &&
            getxattr(share__path(fs, folder, entry->d_name), "ceph.dir.rbytes", text, sizeof text - 1) > 0 &&
            parse_i64(text, 0, INT64_MAX, &bytes) == 0) {
            receiver->take(receiver->ud, kind, entry->d_name, bytes, kind == KIND_SNAPSHOT);
        }
    }
    closedir(directory);
    return STATUS_OK;
}

int cephfs__volume_sizes(const struct pool *pool, const struct size_receiver *receiver, struct error *err)
{
    AUTO(share__close) struct share fs;
    if (share__from_pool(pool, &fs, err) != STATUS_OK || share__connect(&fs, pool->host, err) != STATUS_OK ||
        report_links(&fs, KIND_CUSTOM, receiver, err) != STATUS_OK) {
        return (int)err->code;
    }
    return report_links(&fs, KIND_SNAPSHOT, receiver, err);
}
