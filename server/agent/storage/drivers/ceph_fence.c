/* Fencing. A host that is cut off keeps its pending writes, and sends them when its link returns. Ceph forgets a silent
 * watcher after 30 s, so the holder of a lock records its client in the image's metadata before the first write:
 *
 *   covey.client.HOLDER = "pending"            the holder is taking the lock, and has not written
 *   covey.client.HOLDER = "LOCKER ADDRESS..."  LOCKER is Ceph's ID for the command that took the lock
 *
 * LOCKER voids a record that an earlier lock has left, or that a clone has inherited. The whole host is never
 * blocklisted, because it may run OSDs. Any thread; blocks on the network. */
#include "ceph.h"
#include "proto/core/json_text.h"
#include <stdlib.h>
#include <string.h>

#define RECORD "covey.client."
#define PENDING "pending"
#define KERNEL_DEVICE "/dev/rbd"

enum { SYSFS_BYTES_MAX = 1 << 16 };

static const char *entry_of(const json_t *entries, const char *prefix, const char *holder)
{
    char *key = xasprintf("%s%s", prefix, holder);
    const char *value = json_text(entries, key);
    free(key);
    return value;
}

/* Addresses have the form IP:PORT/NONCE. */
static bool is_same_host(const char *a, const char *b)
{
    return strncmp(a, b, strcspn(a, "/") + 1) == 0;
}

int ceph__add_watchers(const struct ceph_image *image, const char *beside, struct buf *out, struct error *err)
{
    json_t *state = QUERY(image, "rbd", err, "status", image->path);
    if (state == NULL) {
        return (int)err->code;
    }
    const json_t *watchers = json_object_get(state, "watchers");
    for (size_t i = 0; i < json_array_size(watchers); i++) {
        const char *address = json_text(json_array_get(watchers, i), "address");
        if (*address != '\0' && (beside == NULL || is_same_host(address, beside))) {
            buf_printf(out, " %s", address);
        }
    }
    json_decref(state);
    return STATUS_OK;
}

/* ---- the holder ---- */

static int write_record(const struct ceph_image *image, const char *holder, const char *value, struct error *err)
{
    char *key = xasprintf(RECORD "%s", holder);
    const int status = RBD(image, NULL, err, "image-meta", "set", image->path, key, value);
    free(key);
    return status;
}

int ceph__announce_lock(const struct ceph_image *image, const char *holder, struct error *err)
{
    return write_record(image, holder, PENDING, err);
}

static int add_client(const struct ceph_image *image, const char *device, struct buf *out, struct error *err)
{
    const size_t before = out->len;
    if (str_prefix(device, KERNEL_DEVICE)) {
        char *path = xasprintf("/sys/bus/rbd/devices/%s/client_addr", device + strlen(KERNEL_DEVICE));
        struct buf text = {0};
        if (file_read(path, SYSFS_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.len > 1) {
            buf_printf(out, " %.*s", (int)strcspn(text.data, "\n"), text.data);
        }
        buf_free(&text);
        free(path);
    }
    if (out->len == before && ceph__add_watchers(image, NULL, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    return out->len > before
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "Ceph does not list the client of image %s", image->path);
}

int ceph__record_client(const struct ceph_image *image, const char *holder, const char *device, struct error *err)
{
    json_t *locks = QUERY(image, "rbd", err, "lock", "ls", image->path);
    if (locks == NULL) {
        return (int)err->code;
    }
    const json_t *lock = json_array_get(locks, 0);
    struct buf record = {0};
    int status = STATUS_OK;
    buf_puts(&record, json_text(lock, "locker"));
    if (!str_eq(json_text(lock, "id"), holder)) {
        status = error_set(err, STATUS_ABORTED, "This member has lost its lock of image %s", image->path);
    } else if ((device != NULL && add_client(image, device, &record, err) != STATUS_OK) ||
               write_record(image, holder, record.data, err) != STATUS_OK) {
        status = (int)err->code;
    }
    buf_free(&record);
    json_decref(locks);
    return status;
}

int ceph__check_unfenced(const struct ceph_image *image, const char *holder, struct error *err)
{
    json_t *entries = ceph__directory(image, err);
    if (entries == NULL) {
        return (int)err->code;
    }
    const bool fenced = !str_empty(entry_of(entries, CEPH_GONE, holder));
    json_decref(entries);
    return fenced ? error_set(err, STATUS_FAILED_PRECONDITION, "This member was fenced while it mapped image %s",
                              image->path)
                  : STATUS_OK;
}

/* ---- another member ---- */

/* Sets *known if `out` has every client that may write under the lock. */
static int find_clients(const struct ceph_image *image, const json_t *lock, struct buf *out, bool *known,
                        struct error *err)
{
    if (ceph__add_watchers(image, json_text(lock, "address"), out, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *metadata = QUERY(image, "rbd", err, "image-meta", "list", image->path);
    if (metadata == NULL) {
        return (int)err->code;
    }
    const char *record = entry_of(metadata, RECORD, json_text(lock, "id")), *locker = json_text(lock, "locker");
    const size_t length = strcspn(record, " ");
    const bool is_current = length > 0 && length == strlen(locker) && str_prefix(record, locker);
    *known = is_current || out->len > 0 || str_eq(record, PENDING);
    if (is_current && !str_eq(out->data, record + length)) {
        buf_puts(out, record + length);
    }
    json_decref(metadata);
    return STATUS_OK;
}

static int blocklist_clients(const struct ceph_image *image, const json_t *lock, bool is_off, struct error *err)
{
    struct buf clients = {0};
    bool known = false;
    int status = find_clients(image, lock, &clients, &known, err);
    if (status == STATUS_OK && !known && !is_off) {
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "The host at %s cannot be fenced, because its lock of image %s names no client. "
                           "Bring that member back, or switch its host off and confirm that with \"rbd "
                           "--cluster %s --id %s image-meta set %s/" CEPH_DIRECTORY " " CEPH_OFF "%s true\"",
                           json_text(lock, "address"), image->path, image->cluster, image->user, image->pool,
                           json_text(lock, "id"));
    }
    for (char *rest = clients.data; rest != NULL && status == STATUS_OK;) {
        const char *address = strsep(&rest, " ");
        if (*address != '\0') {
            status = CEPH(image, NULL, err, "osd", "blocklist", "add", address, CEPH_BLOCKLIST_S);
        }
    }
    buf_free(&clients);
    return status;
}

int ceph__break_lock(const struct ceph_image *image, const json_t *lock, bool *broken, struct error *err)
{
    const char *holder = json_text(lock, "id");
    json_t *entries = ceph__directory(image, err);
    *broken = false;
    if (entries == NULL) {
        return (int)err->code;
    }
    const bool is_gone = !str_empty(entry_of(entries, CEPH_GONE, holder));
    const bool is_off = str_eq(entry_of(entries, CEPH_OFF, holder), "true");
    const struct writer_filter writers = {.volume = image->name, .holder = holder, .is_fenced = true};
    json_decref(entries);
    if (is_gone && (blocklist_clients(image, lock, is_off, err) != STATUS_OK ||
                    ceph__evict_writers(image, &writers, err) != STATUS_OK ||
                    RBD(image, NULL, err, "lock", "rm", "--rbd_blocklist_on_break_lock=false", image->path, holder,
                        json_text(lock, "locker")) != STATUS_OK)) {
        return (int)err->code;
    }
    *broken = is_gone;
    return STATUS_OK;
}
