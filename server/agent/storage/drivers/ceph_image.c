/* RBD images: their directory, locks, devices and removal; see ceph.h. Any thread; blocks on the network. */
#include "ceph.h"
#include "disks.h"
#include "path_lock.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/kernel_modules.h"
#include "server/agent/system/tools.h"
#include <stdlib.h>
#include <string.h>

enum { ARGUMENTS_MAX = 24, ID_FILE_BYTES_MAX = 64 };
#define LOCK "covey-" /* prefix of covey's locks */

static int run_with_limit(const struct ceph_image *at, const char *program, struct buf *out, int64_t ms,
                          struct error *err, const char *const argv[])
{
    const char *all[ARGUMENTS_MAX] = {program, "--cluster", at->cluster, "--id", at->user};
    size_t count = 5;
    all[count++] = str_eq(program, "rbd") ? "--client_mount_timeout=30" : "--connect-timeout=30";
    for (size_t i = 0; argv[i] && count < ARGUMENTS_MAX - 1; i++)
        all[count++] = argv[i];
    return tool__run_for(all, NULL, out, ms, err);
}

int ceph__run(const struct ceph_image *at, const char *program, struct buf *out, struct error *err,
              const char *const argv[])
{
    return run_with_limit(at, program, out, DISK_TOOL_MS_MAX, err, argv);
}

int ceph__flatten(const struct ceph_image *image, struct error *err)
{
    const char *const argv[] = {"flatten", "--no-progress", image->path, NULL};
    return run_with_limit(image, "rbd", NULL, HELPER_TRANSFER_MS_MAX, err, argv);
}

json_t *ceph__query(const struct ceph_image *at, const char *program, struct error *err, const char *const argv[])
{
    struct buf out = {0};
    json_t *answer = NULL;
    if (ceph__run(at, program, &out, err, argv) == STATUS_OK) {
        answer =
            out.len ? json_loadb(out.data, out.len, 0, NULL) : json_object(); /* an empty result may print nothing */
        if (!answer)
            error_set(err, STATUS_INTERNAL, "The output of %s is not valid JSON", program);
    }
    buf_free(&out);
    return answer;
}

void ceph__name(struct ceph_image *image, const char *name)
{
    snprintf(image->name, sizeof(image->name), "%s", name != NULL ? name : ""); /* NULL: rbd's answer lacked it */
    snprintf(image->path, sizeof(image->path), "%s/%s", image->pool, image->name);
}

int ceph__exists(const struct ceph_image *image, bool *exists, struct error *err)
{
    json_t *list = QUERY(image, "rbd", err, "ls", image->pool), *one;
    size_t i;
    *exists = false;
    json_array_foreach(list, i, one) *exists = *exists || str_eq(json_string_value(one), image->name);
    json_decref(list);
    return list ? STATUS_OK : (int)err->code;
}

/* With `exclusive-lock`, any command could blocklist a QEMU that has been silent for a moment. */
const char *ceph__features(const struct pool *pool, const struct ceph_image *image)
{
    const char *features = ceph__is_raw(image) ? NULL : pools__key(pool->spec, "ceph.rbd.features");
    return features ? features : "layering";
}

int ceph__create_image(const struct pool *pool, const struct ceph_image *image, int64_t bytes, struct error *err)
{
    const char *features = ceph__features(pool, image), *data = pools__key(pool->spec, "ceph.osd.data_pool_name");
    char size[32];
    snprintf(size, sizeof(size), "%lldB", (long long)bytes);
    if (data)
        return RBD(image, NULL, err, "create", "--size", size, "--image-feature", features, "--data-pool", data,
                   image->path);
    return RBD(image, NULL, err, "create", "--size", size, "--image-feature", features, image->path);
}

/* ---- the directory ---- */

const char *ceph__directory_key(const char *path)
{
    const char *at = strrchr(path, '/');
    while (at > path && at[-1] != '/')
        at--;
    return at;
}

json_t *ceph__directory(const struct ceph_image *at, struct error *err)
{
    struct ceph_image directory = *at;
    ceph__name(&directory, CEPH_DIRECTORY);
    return QUERY(&directory, "rbd", err, "image-meta", "list", directory.path);
}

int ceph__directory_set(const struct ceph_image *at, const char *key, const char *value, struct error *err)
{
    struct ceph_image directory = *at;
    ceph__name(&directory, CEPH_DIRECTORY);
    return value ? RBD(&directory, NULL, err, "image-meta", "set", directory.path, key, value)
                 : RBD(&directory, NULL, err, "image-meta", "remove", directory.path, key);
}

const char *ceph__volume_of(json_t *entries, const struct ceph_image *image)
{
    const size_t len = strlen(image->name);
    const char *key, *found = NULL;
    json_t *value;
    json_object_foreach(entries, key, value)
    {
        const char *text = json_string_value(value);
        if (text && strncmp(text, image->name, len) == 0 && text[len] == ' ')
            found = key;
    }
    return found;
}

/* ---- locks ---- */

/* Reads this host's ID into `text`, and creates it first if there is none. */
static int load_host_id(const char *folder, const char *path, struct buf *text, struct error *err)
{
    char id[37];
    const int status = file_read(path, ID_FILE_BYTES_MAX, text, err);
    if (status != STATUS_NOT_FOUND)
        return status;
    *err = (struct error)ERROR_INIT;
    uuid_new(id);
    if (dir_make(folder, 0700, err) || file_write_atomic(path, id, strlen(id), 0600, err))
        return (int)err->code;
    return file_read(path, ID_FILE_BYTES_MAX, text, err);
}

int ceph__host(const struct host *host, char id[CEPH_NAME_BYTES], struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* only one thread may create the file */
    char *folder = xasprintf("%s/disks", host->state_dir), *path = xasprintf("%s/ceph-host", folder);
    struct buf text = {0};
    pthread_mutex_lock(&lock);
    const int status = load_host_id(folder, path, &text, err);
    pthread_mutex_unlock(&lock);
    if (!status)
        snprintf(id, CEPH_NAME_BYTES, LOCK "%s", text.data ? text.data : "");
    buf_free(&text);
    free(folder);
    free(path);
    return status;
}

int ceph__rename_host(const struct host *host, const char *gone, struct error *err)
{
    char *path = xasprintf("%s/disks/ceph-host", host->state_dir), made[37], now[CEPH_NAME_BYTES];
    int status = ceph__host(host, now, err);
    if (!status && str_eq(now, gone)) {
        uuid_new(made);
        status = file_write_atomic(path, made, strlen(made), 0600, err);
        log_warn("ceph.host", "former=%s text=\"this member was fenced while it was unreachable\"", gone);
    }
    free(path);
    return status;
}

static int add_lock(const struct ceph_image *image, const char *id, struct error *err)
{
    if (ceph__announce_lock(image, id, err))
        return (int)err->code;
    return RBD(image, NULL, err, "lock", "add", image->path, id);
}

/* Sets *held if this member has the image's lock. Fails if a member that is not fenced has the lock instead. */
static int check_lock(const struct ceph_image *image, const char *id, bool *held, struct error *err)
{
    json_t *locks = QUERY(image, "rbd", err, "lock", "ls", image->path), *first = json_array_get(locks, 0);
    const char *holder = json_string_value(json_object_get(first, "id"));
    bool broken = false;
    if (holder && !str_eq(holder, id) && ceph__break_lock(image, first, &broken, err)) {
        json_decref(locks);
        return (int)err->code;
    }
    holder = broken ? NULL : holder;
    *held = holder && str_eq(holder, id);
    int status = locks ? STATUS_OK : (int)err->code;
    if (holder && !*held)
        status = error_set(err, STATUS_FAILED_PRECONDITION,
                           "Another member is using the volume: image %s is locked by %s from %s", image->path, holder,
                           json_string_value(json_object_get(first, "address")));
    json_decref(locks);
    return status;
}

/* `owner` is this member's lock name when it took the lock, or "" for the current one. */
static int unlock_image(const struct host *host, const struct ceph_image *image, const char *owner, struct error *err)
{
    char id[CEPH_NAME_BYTES];
    size_t i;
    json_t *one;
    if (ceph__host(host, id, err))
        return (int)err->code;
    if (*owner)
        snprintf(id, sizeof(id), "%s", owner);
    json_t *locks = QUERY(image, "rbd", err, "lock", "ls", image->path);
    int status = locks ? STATUS_OK : (int)err->code;
    json_array_foreach(locks, i, one)
    {
        const char *locker = json_string_value(json_object_get(one, "locker"));
        if (!status && locker &&
            str_eq(json_string_value(json_object_get(one, "id")), id)) /* the client that took the lock has exited */
            status =
                RBD(image, NULL, err, "lock", "rm", "--rbd_blocklist_on_break_lock=false", image->path, id, locker);
    }
    json_decref(locks);
    return status;
}

/* ---- devices ---- */

static const char *device_type(void)
{
    return kernel_modules_need("rbd", true, ERROR_IGNORED) == STATUS_OK ? "krbd" : "nbd";
}

static int find_device(const struct ceph_image *image, char **device, struct error *err)
{
    json_t *list = QUERY(image, "rbd", err, "device", "list", "--device-type", device_type()), *one;
    size_t i;
    *device = NULL;
    json_array_foreach(list, i, one)
    {
        const char *name = json_string_value(json_object_get(one, "name"));
        name = name ? name : json_string_value(json_object_get(one, "image")); /* rbd-nbd's name for the field */
        const char *path = json_string_value(json_object_get(one, "device"));
        if (!*device && path && str_eq(name, image->name) &&
            str_eq(json_string_value(json_object_get(one, "pool")), image->pool))
            *device = xstrdup(path);
    }
    json_decref(list);
    return list ? STATUS_OK : (int)err->code;
}

static int map_device(const struct ceph_image *image, char **device, struct error *err)
{
    const char *type = device_type();
    struct buf out = {0};
    /* `noshare` gives the image its own client, so that blocklisting it affects no other image. */
    int status = str_eq(type, "krbd") ? RBD(image, &out, err, "device", "map", "--device-type", type, "--options",
                                            "noshare", image->path)
                                      : RBD(image, &out, err, "device", "map", "--device-type", type, image->path);
    if (!status)
        *device = xasprintf("%.*s", (int)strcspn(out.data, "\n"), out.data);
    buf_free(&out);
    return status;
}

bool ceph__device_is_mounted(const char *device)
{
    return RUN(NULL, ERROR_IGNORED, "findmnt", "--noheadings", "--source", device) == STATUS_OK;
}

int ceph__unmap_device(const struct ceph_image *image, const char *device, struct error *err)
{
    return RBD(image, NULL, err, "device", "unmap", "--device-type", device_type(), device);
}

static int unmap_unless_mounted(const struct ceph_image *image, const char *device, struct error *err)
{
    char *found = NULL;
    int status = device ? STATUS_OK : find_device(image, &found, err);
    device = device ? device : found;
    if (!status && device && ceph__device_is_mounted(device))
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The device %s of image %s is still mounted on this member",
                           device, image->path);
    if (!status && device)
        status = ceph__unmap_device(image, device, err);
    free(found);
    return status;
}

/* Sets *device if the image is already mapped under this member's lock. A device that has outlasted its lock is never
 * reused: Ceph may have blocklisted its client, and its cache lacks the writes of other members. */
static int lock_existing(const struct ceph_image *image, const char *id, char **device, struct error *err)
{
    bool held = false;
    if (check_lock(image, id, &held, err))
        return (int)err->code;
    if (held)
        return find_device(image, device, err);
    if (unmap_unless_mounted(image, NULL, err))
        return error_prefix(err, "Failed to remove this member's outdated device of image %s", image->path);
    return add_lock(image, id, err);
}

static int map_locked(const struct host *host, const struct ceph_image *image, bool fresh, char **device,
                      struct error *err)
{
    char id[CEPH_NAME_BYTES];
    if (ceph__host(host, id, err) || (fresh ? add_lock(image, id, err) : lock_existing(image, id, device, err)))
        return (int)err->code;
    if ((*device || !map_device(image, device, err)) && !ceph__record_client(image, id, *device, err) &&
        !ceph__check_unfenced(image, id, err))
        return STATUS_OK;
    ceph__unmap(host, image, *device, id, ERROR_IGNORED); /* the next attempt reuses what stays */
    free(*device);
    *device = NULL;
    return (int)err->code;
}

int ceph__map(const struct host *host, const struct ceph_image *image, bool fresh, char **device, struct error *err)
{
    struct path_lock own;
    *device = NULL;
    path_lock__take(&own, image->path);
    const int status = map_locked(host, image, fresh, device, err);
    path_lock__release(&own);
    return status;
}

int ceph__unmap(const struct host *host, const struct ceph_image *image, const char *device, const char *owner,
                struct error *err)
{
    if (unmap_unless_mounted(image, device, err))
        return (int)err->code;
    return unlock_image(host, image, owner, err);
}

/* A leftover directory may name the image of a volume that is mounted elsewhere, and whose machine is running. */
int ceph__unlock(const struct host *host, const struct ceph_disk *disk, const char *device, struct error *err)
{
    struct path_lock own;
    path_lock__take(&own, disk->image.path);
    const bool failed = unmap_unless_mounted(&disk->image, device, err) ||
                        ceph__evict_own_writers(host, disk, NULL, err) ||
                        unlock_image(host, &disk->image, disk->owner, err);
    path_lock__release(&own);
    return failed ? (int)err->code : STATUS_OK;
}

/* ---- removal ---- */

/* RBD snapshots exist only for clones and backups. Sets *used if one of them still has a clone. */
static int remove_snapshots(const struct ceph_image *image, bool *used, struct error *err)
{
    json_t *list = QUERY(image, "rbd", err, "snap", "ls", image->path), *one;
    size_t i;
    int status = list ? STATUS_OK : (int)err->code;
    *used = false;
    json_array_foreach(list, i, one)
    {
        const char *name = json_string_value(json_object_get(one, "name"));
        char *snapshot = xasprintf("%s@%s", image->path, name != NULL ? name : "");
        bool protected = str_eq(json_string_value(json_object_get(one, "protected")), "true");
        if (protected && RBD(image, NULL, ERROR_IGNORED, "snap", "unprotect", snapshot))
            *used = true;
        else if (!status)
            status = RBD(image, NULL, err, "snap", "rm", "--no-progress", snapshot);
        free(snapshot);
    }
    json_decref(list);
    return status;
}

/* The name under which a removed image stays while it has clones. */
static struct ceph_image kept_image(const struct ceph_image *image)
{
    struct ceph_image kept = *image;
    char *name = xasprintf(CEPH_FORMER "%.50s", image->name);
    ceph__name(&kept, name);
    free(name);
    return kept;
}

/* After the removal of a clone: sets *origin to its origin, and returns whether that was kept only for clones. The
 * origin may have been removed, and so renamed, since `parent` was read. */
static bool release_origin(struct ceph_image *origin, const json_t *parent)
{
    struct error why = ERROR_INIT;
    const char *name = json_string_value(json_object_get(parent, "image"));
    const char *snapshot = json_string_value(json_object_get(parent, "snapshot"));
    if (name == NULL || snapshot == NULL) {
        log_warn("ceph.origin", "image=%s text=\"rbd has not named the origin, which stays\"", origin->path);
        return false;
    }
    ceph__name(origin, name);
    if (ceph__release_snapshot(origin, snapshot, &why))
        log_info("ceph.origin", "image=%s text=\"%s\"", origin->path, why.text);
    if (!str_prefix(origin->name, CEPH_FORMER))
        *origin = kept_image(origin);
    json_t *info = QUERY(origin, "rbd", ERROR_IGNORED, "info", origin->path);
    const bool exists = info != NULL;
    json_decref(info);
    return exists;
}

int ceph__remove_image(const struct ceph_image *image, struct error *err)
{
    struct ceph_image next = *image;
    int status = STATUS_OK;
    for (bool more = true; more && !status;) {
        json_t *info = QUERY(&next, "rbd", err, "info", next.path), *parent = json_object_get(info, "parent");
        bool used = false;
        more = false;
        status = !info || (ceph__is_raw(&next) && ceph__check_objects(&next, info, err)) ? (int)err->code
                 : json_integer_value(json_object_get(info, "snapshot_count")) == 0
                     ? STATUS_OK
                     : remove_snapshots(&next, &used, err);
        if (!status && !used) {
            status = RBD(&next, NULL, err, "rm", "--no-progress", next.path);
            more = !status && parent && release_origin(&next, parent);
        } else if (!status && !str_prefix(next.name, CEPH_FORMER)) {
            const struct ceph_image kept = kept_image(&next);
            status = RBD(&next, NULL, err, "rename", next.path, kept.path);
            next = kept;
            more = true; /* its last clone may have been removed before the rename */
        }
        json_decref(info);
    }
    return status;
}
