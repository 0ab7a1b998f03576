/* The life of raw images (raw_images.h). A raw image has no lock and no entry of its own: the entry of its volume names
 * it, and the lock of that volume covers it. Any thread; blocks on the network. */
#include "ceph.h"
#include "layout.h"
#include "raw_images.h"
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

struct ceph_image ceph__raw_of(const struct ceph_disk *disk)
{
    struct ceph_image raw = disk->image;
    ceph__name(&raw, disk->raw);
    return raw;
}

bool ceph__is_raw(const struct ceph_image *image)
{
    const size_t length = strlen(image->name);
    return length > strlen(CEPH_RAW) && str_eq(image->name + length - strlen(CEPH_RAW), CEPH_RAW);
}

void ceph__name_raw(struct ceph_disk *disk)
{
    snprintf(disk->raw, sizeof disk->raw, "%.50s" CEPH_RAW, disk->image.name);
}

int ceph__read_raw_mark(const char *volume, struct ceph_disk *out, struct error *err)
{
    const int status = ceph__read_mark(volume, out, err);
    own_mount__free(&out->mount);
    if (status != STATUS_OK || *out->raw != '\0') {
        return status;
    }
    return error_set(err, STATUS_NOT_FOUND, "The volume's disk is not a raw RBD image");
}

bool raw_image__exists(const char *volume)
{
    struct ceph_disk disk;
    return ceph__read_raw_mark(volume, &disk, ERROR_IGNORED) == STATUS_OK;
}

/* ---- the entries of volumes: "IMAGE TYPE:RAW OPTIONS" ---- */

void ceph__raw_in_entry(const char *entry, char out[CEPH_NAME_BYTES])
{
    const char *type = entry != NULL ? strchr(entry, ' ') : NULL;
    const char *colon = type != NULL ? type + 1 + strcspn(type + 1, ": ") : "";
    const char *name = *colon == ':' ? colon + 1 : "";
    snprintf(out, CEPH_NAME_BYTES, "%.*s", (int)strcspn(name, " "), name);
}

static int find_raw(const struct ceph_image *at, const char *folder, const char *id, char out[CEPH_NAME_BYTES],
                    struct error *err)
{
    json_t *entries = ceph__directory(at, err);
    if (entries == NULL) {
        return (int)err->code;
    }
    char *key = xasprintf("%s/%s", folder, id);
    ceph__raw_in_entry(json_string_value(json_object_get(entries, key)), out);
    free(key);
    json_decref(entries);
    return STATUS_OK;
}

static int find_raw_beside(const struct ceph_image *at, const char *volume, const char *id, char out[CEPH_NAME_BYTES],
                           struct error *err)
{
    const char *key = ceph__directory_key(volume);
    char *folder = xasprintf("%.*s", (int)strcspn(key, "/"), key);
    const int status = find_raw(at, folder, id, out, err);
    free(folder);
    return status;
}

int raw_image__find(const struct pool *pool, size_t kind, const char *id, bool *found, struct error *err)
{
    char name[CEPH_NAME_BYTES] = "";
    *found = false;
    if (!str_eq(pool->driver->name, "ceph") || kind >= VOLUME_FOLDERS) {
        return STATUS_OK;
    }
    const struct ceph_image at = ceph__locate(pool->spec);
    const int status = find_raw(&at, volumes__folder(kind), id, name, err);
    *found = *name != '\0';
    return status;
}

int raw_image__is_shared(const char *volume, const char *id, bool *shared, struct error *err)
{
    struct ceph_disk disk;
    char name[CEPH_NAME_BYTES] = "";
    *shared = false;
    if (ceph__read_raw_mark(volume, &disk, ERROR_IGNORED) != STATUS_OK) {
        return STATUS_OK;
    }
    const int status = find_raw_beside(&disk.image, volume, id, name, err);
    *shared = str_eq(name, disk.raw);
    return status;
}

static bool is_named(json_t *entries, const struct ceph_image *raw)
{
    char name[CEPH_NAME_BYTES] = "";
    for (void *at = json_object_iter(entries); at != NULL && !str_eq(name, raw->name);
         at = json_object_iter_next(entries, at)) {
        ceph__raw_in_entry(json_string_value(json_object_iter_value(at)), name);
    }
    return str_eq(name, raw->name);
}

/* ---- creation ---- */

/* Only a success is remembered, so that a new permission takes effect at once. */
static bool may_create_users(const struct ceph_image *at)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects `known` */
    static struct ceph_image known;
    pthread_mutex_lock(&lock);
    bool allowed = str_eq(known.cluster, at->cluster) && str_eq(known.user, at->user);
    pthread_mutex_unlock(&lock);
    char *entity = xasprintf("client.%s", at->user);
    if (!allowed && CEPH(at, NULL, ERROR_IGNORED, "auth", "get-key", entity) == STATUS_OK) {
        allowed = true;
        pthread_mutex_lock(&lock);
        known = *at;
        pthread_mutex_unlock(&lock);
    }
    free(entity);
    return allowed;
}

static const char *find_obstacle(const struct pool *pool)
{
    const struct ceph_image at = ceph__locate(pool->spec);
    if (pools__key(pool->spec, "volatile.ceph.member") == NULL) {
        return "the request names no cluster member";
    }
    if (!ceph__check_helper()) {
        return "the program " CEPH_RAW_HELPER " does not run";
    }
    if (!raw_image__has_qemu_module()) {
        return "the package qemu-block-extra is missing";
    }
    return may_create_users(&at) ? NULL : "the pool's Ceph user may not manage users";
}

bool raw_image__is_wanted(const struct pool *pool)
{
    if (!str_eq(pool->driver->name, "ceph")) {
        return false;
    }
    const char *obstacle = find_obstacle(pool);
    if (obstacle != NULL) {
        log_info("ceph.raw", "pool=%s text=\"the disk stays a file, because %s\"", pool->spec->name, obstacle);
    }
    return obstacle == NULL;
}

int ceph__plan_raw(const struct pool *pool, const char *volume, struct error *err)
{
    struct ceph_disk disk;
    int status = ceph__read_mark(volume, &disk, err);
    if (status == STATUS_OK && raw_image__is_wanted(pool)) {
        disk.wants_raw = true;
        status = ceph__update_mark(volume, &disk, err);
    }
    own_mount__free(&disk.mount);
    return status;
}

/* The marker names the image first, so that the volume's removal finds it after a crash. */
static int create_raw(const struct pool *pool, const char *volume, struct ceph_disk *disk, struct error *err)
{
    struct stat st;
    int file = -1;
    if (disk_file__open(pool, volume, true, &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    ceph__name_raw(disk);
    disk->wants_raw = false;
    const struct ceph_image raw = ceph__raw_of(disk);
    const bool created = fstat(file, &st) == 0 && ceph__update_mark(volume, disk, err) == STATUS_OK &&
                         ceph__create_image(pool, &raw, st.st_size, err) == STATUS_OK &&
                         ceph__mount_raw(volume, err) == STATUS_OK &&
                         ceph__fill_raw(pool->host, volume, file, &st, err) == STATUS_OK;
    close(file);
    if (created) {
        return STATUS_OK;
    }
    return err->code != STATUS_OK ? (int)err->code : error_set(err, STATUS_INTERNAL, "Failed to measure the disk");
}

int raw_image__create(const struct pool *pool, const char *volume, struct error *err)
{
    struct ceph_disk disk;
    int status = ceph__read_mark(volume, &disk, err);
    if (status == STATUS_OK) {
        status = create_raw(pool, volume, &disk, err);
    }
    own_mount__free(&disk.mount);
    return status;
}

int raw_image__create_early(const struct pool *pool, const char *volume, struct error *err)
{
    struct ceph_disk disk;
    const bool is_planned = ceph__read_mark(volume, &disk, ERROR_IGNORED) == STATUS_OK && disk.wants_raw;
    own_mount__free(&disk.mount);
    return is_planned ? raw_image__create(pool, volume, err) : STATUS_OK;
}

int ceph__complete_raw(const struct pool *pool, const char *volume, struct ceph_disk *disk, struct error *err)
{
    if (disk->wants_raw) {
        return create_raw(pool, volume, disk, err);
    }
    return *disk->raw != '\0' ? ceph__flush_raw(volume, err) : STATUS_OK;
}

static int share_raw(const char *volume, const char *id, struct ceph_disk *disk, struct error *err)
{
    if (find_raw_beside(&disk->image, volume, id, disk->raw, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (*disk->raw == '\0') {
        return error_set(err, STATUS_ABORTED, "The source of the live move no longer has its disk");
    }
    if (ceph__update_mark(volume, disk, err) != STATUS_OK) {
        return (int)err->code;
    }
    return ceph__mount_raw(volume, err);
}

int raw_image__share(const struct pool *pool, const char *volume, const char *id, struct error *err)
{
    struct ceph_disk disk;
    int status = ceph__read_mark(volume, &disk, err);
    if (status == STATUS_OK) {
        status = share_raw(volume, id, &disk, err);
    }
    own_mount__free(&disk.mount);
    return status;
}

/* ---- removal ---- */

/* Ceph lists the directory in pages. One list could miss both entries of a live move, so an unused image needs two. */
static int check_unused(const struct ceph_image *raw, bool *unused, struct error *err)
{
    *unused = true;
    for (int round = 0; round < 2 && *unused; round++) {
        json_t *entries = ceph__directory(raw, err);
        if (entries == NULL) {
            return (int)err->code;
        }
        *unused = !is_named(entries, raw);
        json_decref(entries);
    }
    return *unused ? ceph__exists(raw, unused, err) : STATUS_OK;
}

/* Ceph would refuse to remove an image that a killed machine still watches. */
static int revoke_access(const struct ceph_image *raw, struct error *err)
{
    struct error why = ERROR_INIT;
    char *entity = xasprintf("client.%s", raw->name);
    if (CEPH(raw, NULL, &why, "auth", "rm", entity) != STATUS_OK) { /* the key is useless without its image */
        log_warn("ceph.raw", "user=%s text=\"%s\"", entity, why.text);
    }
    free(entity);
    return ceph__evict_writers(raw, &(struct writer_filter){.raw = raw->name}, err);
}

int ceph__remove_raw(const struct ceph_disk *disk, struct error *err)
{
    const struct ceph_image raw = ceph__raw_of(disk);
    bool unused = false;
    if (*disk->raw != '\0' && check_unused(&raw, &unused, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (unused && (revoke_access(&raw, err) != STATUS_OK || ceph__remove_image(&raw, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return STATUS_OK;
}

/* An unfinished volume has no entry yet, but its own image exists from before its raw image. */
int ceph__remove_abandoned_raw(const struct pool *pool, const struct ceph_image *raw, json_t *entries,
                               struct error *err)
{
    struct ceph_image origin = *raw;
    bool is_unfinished = false, unused = false;
    if (is_named(entries, raw)) {
        return STATUS_OK;
    }
    char *name = xasprintf("%.*s", (int)(strlen(raw->name) - strlen(CEPH_RAW)), raw->name);
    ceph__name(&origin, name);
    free(name);
    if (ceph__exists(&origin, &is_unfinished, err) != STATUS_OK ||
        (!is_unfinished && check_unused(raw, &unused, err) != STATUS_OK) ||
        (unused && (revoke_access(raw, err) != STATUS_OK || ceph__remove_later(pool, raw, err) != STATUS_OK))) {
        return (int)err->code;
    }
    return STATUS_OK;
}
