/* Fencing of the clients that write to raw images. Each is recorded in the pool's directory before its first write:
 *
 *   writer.RAW.ADDRESS = "KIND HOLDER VOLUME"   HOLDER is the lock name, and VOLUME the image that it has locked
 *
 * Even the kernel of a living host goes on sending what a killed QEMU has written. A client is therefore blocklisted
 * before the lock of its volume is released or broken, and before another machine gets the image. Any thread; blocks on
 * the network. */
#include "ceph.h"
#include "raw_images.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define EXITED_BLOCKLIST_S "3600" /* longer than a running kernel repeats the data of a closed socket */

struct writer {
    char raw[CEPH_NAME_BYTES], kind[CEPH_NAME_BYTES], holder[CEPH_NAME_BYTES], volume[CEPH_NAME_BYTES];
    const char *address;
};

char *ceph__writer_record(const struct ceph_disk *disk, const char *kind)
{
    return xasprintf("%s %s %s", kind, disk->owner, disk->image.name);
}

static bool parse_writer(const char *key, const char *value, struct writer *out)
{
    static_assert(CEPH_NAME_BYTES == 64, "the formats below have this limit");
    if (value == NULL || sscanf(key, CEPH_WRITER "%63[^.]", out->raw) != 1 ||
        sscanf(value, "%63s %63s %63s", out->kind, out->holder, out->volume) != 3) {
        return false;
    }
    const char *rest = key + strlen(CEPH_WRITER) + strlen(out->raw);
    out->address = rest + 1;
    return *rest == '.' && *out->address != '\0';
}

static bool is_selected(const struct writer *writer, const struct writer_filter *filter)
{
    return (filter->raw == NULL || str_eq(filter->raw, writer->raw)) &&
           (filter->volume == NULL || str_eq(filter->volume, writer->volume)) &&
           (filter->other_than == NULL || !str_eq(filter->other_than, writer->volume)) &&
           (filter->holder == NULL || str_eq(filter->holder, writer->holder)) &&
           (filter->kind == NULL || str_eq(filter->kind, writer->kind));
}

int ceph__evict_listed(const struct ceph_image *at, json_t *entries, const struct writer_filter *filter,
                       struct error *err)
{
    const bool have_exited = filter->holder != NULL && !filter->is_fenced;
    for (void *entry = json_object_iter(entries); entry != NULL; entry = json_object_iter_next(entries, entry)) {
        const char *key = json_object_iter_key(entry);
        struct writer writer;
        if (!parse_writer(key, json_string_value(json_object_iter_value(entry)), &writer) ||
            !is_selected(&writer, filter)) {
            continue;
        }
        if (CEPH(at, NULL, err, "osd", "blocklist", "add", writer.address,
                 have_exited ? EXITED_BLOCKLIST_S : CEPH_BLOCKLIST_S) != STATUS_OK) {
            return (int)err->code;
        }
        ceph__directory_set(at, key, NULL, ERROR_IGNORED); /* a record that stays only causes another eviction */
    }
    return STATUS_OK;
}

int ceph__evict_writers(const struct ceph_image *at, const struct writer_filter *filter, struct error *err)
{
    json_t *entries = ceph__directory(at, err);
    if (entries == NULL) {
        return (int)err->code;
    }
    const int status = ceph__evict_listed(at, entries, filter, err);
    json_decref(entries);
    return status;
}

int ceph__evict_own_writers(const struct host *host, const struct ceph_disk *disk, const char *kind, struct error *err)
{
    char holder[CEPH_NAME_BYTES];
    if (*disk->raw == '\0') {
        return STATUS_OK;
    }
    if (*disk->owner == '\0' && ceph__host(host, holder, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct writer_filter own = {
        .volume = disk->image.name, .holder = *disk->owner != '\0' ? disk->owner : holder, .kind = kind};
    return ceph__evict_writers(&disk->image, &own, err);
}

/* ---- machines ---- */

/* A fenced member must not blocklist the machine that has taken over. */
static int evict_predecessors(const struct ceph_disk *disk, bool arrives, struct error *err)
{
    const struct writer_filter own = {.volume = disk->image.name, .holder = disk->owner, .kind = CEPH_WRITER_MACHINE};
    const struct writer_filter others = {.raw = disk->raw, .other_than = disk->image.name};
    json_t *entries = ceph__directory(&disk->image, err);
    if (entries == NULL) {
        return (int)err->code;
    }
    const bool evicted = ceph__check_unfenced(&disk->image, disk->owner, err) == STATUS_OK &&
                         ceph__evict_listed(&disk->image, entries, &own, err) == STATUS_OK &&
                         (arrives || ceph__evict_listed(&disk->image, entries, &others, err) == STATUS_OK);
    json_decref(entries);
    return evicted ? STATUS_OK : (int)err->code;
}

int raw_image__take(const char *volume, bool arrives, int *lock, struct error *err)
{
    struct ceph_disk disk;
    *lock = -1;
    if (ceph__read_raw_mark(volume, &disk, err) != STATUS_OK || ceph__lock_raw(volume, lock, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = evict_predecessors(&disk, arrives, err);
    if (status != STATUS_OK) {
        close(*lock);
        *lock = -1;
    }
    return status;
}

/* QEMU does not report its address. Every other writer has a record by now, so its client is a watcher without one. */
static int record_new_watchers(const struct ceph_disk *disk, char *watchers, struct error *err)
{
    json_t *entries = ceph__directory(&disk->image, err);
    if (entries == NULL) {
        return (int)err->code;
    }
    char *record = ceph__writer_record(disk, CEPH_WRITER_MACHINE);
    int status = STATUS_OK;
    size_t count = 0;
    while (watchers != NULL && status == STATUS_OK) {
        const char *address = strsep(&watchers, " ");
        char *key = xasprintf(CEPH_WRITER "%s.%s", disk->raw, address);
        if (*address != '\0' && json_object_get(entries, key) == NULL) {
            status = ceph__directory_set(&disk->image, key, record, err);
            count++;
        }
        free(key);
    }
    free(record);
    json_decref(entries);
    return count > 0 ? status
                     : error_set(err, STATUS_FAILED_PRECONDITION, "Ceph does not list the client of image %s/%s",
                                 disk->image.pool, disk->raw);
}

int raw_image__record_machine(const char *volume, struct error *err)
{
    struct ceph_disk disk;
    struct buf watchers = {0};
    if (ceph__read_raw_mark(volume, &disk, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct ceph_image raw = ceph__raw_of(&disk);
    const bool recorded = ceph__add_watchers(&raw, NULL, &watchers, err) == STATUS_OK &&
                          record_new_watchers(&disk, watchers.data, err) == STATUS_OK &&
                          ceph__check_unfenced(&disk.image, disk.owner, err) == STATUS_OK;
    buf_free(&watchers);
    return recorded ? STATUS_OK : (int)err->code;
}
