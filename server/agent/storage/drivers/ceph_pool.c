/* A ceph pool is an OSD pool with a directory of volumes (ceph.h). covey creates the OSD pool unless it exists. Each
 * member also has a local directory for the files that belong to its volumes. The directory of volumes names the
 * storage pool and the members that use it. The last member to leave removes it, and also the OSD pool if covey created
 * that. Any thread; blocks on the network. */
#include "ceph.h"
#include "ceph_late.h"
#include "disks.h"
#include "server/agent/system/kernel_modules.h"
#include "server/agent/system/tools.h"
#include <errno.h>
#include <pthread.h>
#include <stdckdint.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

/* Directory entries other than volumes. */
#define ENTRY_OWNER "pool.owner" /* volatile.ceph.id of the covey pool */
#define ENTRY_MADE "pool.made"
#define ENTRY_MEMBER "member."
/* Keys in a request: this member's ID, the ID of a member that is known to be dead, and the fingerprint of a deleted
 * image. */
#define KEY_MEMBER "volatile.ceph.member"
#define KEY_GONE "volatile.ceph.gone"
#define KEY_OFF "volatile.ceph.off" /* with KEY_GONE: an administrator has confirmed that its host is off */
#define KEY_IMAGE "volatile.ceph.image"

enum {
    PRESENT_MS = 5000,  /* shorter than any cluster.offline_threshold */
    REGISTER_MS = 5000, /* for a late registration, which the next question about the space tries again */
    SILENT_MS = 1000,   /* A timeout takes 30 s. Callers that were waiting for it get the same error for this long. */
};

static const char *key_or(const PoolSpec *spec, const char *key, const char *usual)
{
    const char *value = pools__key(spec, key);
    return value ? value : usual;
}

struct ceph_image ceph__locate(const PoolSpec *spec)
{
    struct ceph_image at = {0};
    snprintf(at.cluster, sizeof(at.cluster), "%s", pools__value(spec, "ceph.cluster_name"));
    snprintf(at.user, sizeof(at.user), "%s", pools__value(spec, "ceph.user.name"));
    snprintf(at.pool, sizeof(at.pool), "%s", key_or(spec, "ceph.osd.pool_name", key_or(spec, "source", spec->name)));
    return at;
}

char *ceph__file_system(const PoolSpec *spec)
{
    return (char *)(uintptr_t)pools__value(spec, "volume.block.filesystem");
}

int ceph__usable(char **version, struct error *err)
{
    static const char *const programs[][2] = {
        {"rbd", "ceph-common"}, {"ceph", "ceph-common"}, {"mkfs.ext4", "e2fsprogs"}};
    struct buf text = {0};
    for (size_t i = 0; i < countof(programs); i++)
        if (!host__has_tool(programs[i][0]))
            return error_set(
                err, STATUS_FAILED_PRECONDITION,
                "Storage driver \"ceph\" is not available on this host: the program \"%s\" (package %s) is missing",
                programs[i][0], programs[i][1]);
    if (kernel_modules_need("rbd", false, ERROR_IGNORED) &&
        (kernel_modules_need("nbd", false, ERROR_IGNORED) || !host__has_tool("rbd-nbd")))
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"ceph\" is not available on this host: it needs the kernel module rbd, or "
                         "nbd and the program "
                         "\"rbd-nbd\" (package rbd-nbd)");
    if (RUN(&text, err, "rbd", "--version"))
        return error_prefix(err, "Storage driver \"ceph\" is not available on this host");
    const char *number = text.data ? strstr(text.data, "version ") : NULL;
    number = number ? number + strlen("version ") : "";
    if (version)
        *version = xasprintf("%.*s", (int)strcspn(number, " \n"), number);
    buf_free(&text);
    return STATUS_OK;
}

/* ---- creation ---- */

static bool contains_name(json_t *list, const char *name)
{
    json_t *one;
    size_t i;
    json_array_foreach(list, i, one) if (str_eq(json_string_value(one), name)) return true;
    return false;
}

static int osd_pool_exists(const struct ceph_image *at, bool *there, struct error *err)
{
    json_t *list = QUERY(at, "ceph", err, "osd", "pool", "ls");
    int status = list ? STATUS_OK : (int)err->code;
    *there = contains_name(list, at->pool);
    json_decref(list);
    return status;
}

/* Sets *created if the OSD pool did not exist. Several members that do this concurrently may all set it. */
static int ensure_osd_pool(const struct pool *pool, const struct ceph_image *at, bool *created, struct error *err)
{
    bool exists = false;
    if (osd_pool_exists(at, &exists, err))
        return (int)err->code;
    *created = !exists;
    if (exists)
        return STATUS_OK;
    if (CEPH(at, NULL, err, "osd", "pool", "create", at->pool, pools__value(pool->spec, "ceph.osd.pg_num")))
        return (int)err->code;
    return RBD(at, NULL, err, "pool", "init", at->pool);
}

static int ensure_directory(const struct pool *pool, const struct ceph_image *at, struct error *err)
{
    const char *owner = key_or(pool->spec, "volatile.ceph.id", "-");
    struct ceph_image directory = *at;
    struct error why = ERROR_INIT;
    bool exists = false;
    ceph__name(&directory, CEPH_DIRECTORY);
    int status = ceph__exists(&directory, &exists, err);
    if (!status && !exists &&
        RBD(at, NULL, &why, "create", "--size", "1M", "--image-feature", "layering", directory.path)) {
        status = ceph__exists(&directory, &exists, err); /* another member was faster */
        if (!status && !exists) {
            *err = why;
            status = (int)why.code;
        }
    }
    json_t *entries = status ? NULL : ceph__directory(at, err);
    const char *found = json_string_value(json_object_get(entries, ENTRY_OWNER));
    if (!entries)
        status = (int)err->code;
    else if (!found)
        status = ceph__directory_set(at, ENTRY_OWNER, owner, err);
    else if (!str_eq(found, owner))
        status =
            error_set(err, STATUS_ALREADY_EXISTS, "OSD pool \"%s\" in cluster \"%s\" is in use by another storage pool",
                      at->pool, at->cluster);
    json_decref(entries);
    return status;
}

static int register_member(const struct pool *pool, const struct ceph_image *at, const char *id, struct error *err)
{
    char *key = xasprintf(ENTRY_MEMBER "%s", id);
    const int status = ceph__directory_set(at, key, key_or(pool->spec, KEY_MEMBER, pool->spec->name), err);
    free(key);
    if (status != STATUS_OK) {
        return status;
    }
    return ceph_late__unmark(pool, err);
}

/* The last registered member that leaves removes the OSD pool, so this must not wait until a volume is used here. */
static void register_late(const struct pool *pool, const struct ceph_image *at)
{
    const char *member = pools__key(pool->spec, KEY_MEMBER);
    struct ceph_image directory = *at;
    char id[CEPH_NAME_BYTES];
    if (member == NULL || !ceph_late__is_marked(pool) || ceph__host(pool->host, id, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    ceph__name(&directory, CEPH_DIRECTORY);
    char *key = xasprintf(ENTRY_MEMBER "%s", id);
    const char *const argv[] = {"rbd", "--cluster",    at->cluster, "--id", at->user, "image-meta",
                                "set", directory.path, key,         member, NULL};
    if (tool__run_for(argv, NULL, NULL, REGISTER_MS, ERROR_IGNORED) == STATUS_OK) {
        (void)ceph_late__unmark(pool, ERROR_IGNORED); /* the registration can be repeated */
    }
    free(key);
}

static int join_osd_pool(const struct pool *pool, const struct ceph_image *at, bool *created, struct error *err)
{
    char id[CEPH_NAME_BYTES];
    if (ceph_late__is_requested(pool, at->cluster)) {
        return ceph_late__mark(pool, err);
    }
    if (ceph__host(pool->host, id, err) || ensure_osd_pool(pool, at, created, err) || ensure_directory(pool, at, err))
        return (int)err->code;
    if (*created && ceph__directory_set(at, ENTRY_MADE, "true", err))
        return (int)err->code;
    return register_member(pool, at, id, err) ? (int)err->code : dir_make(pool->folder, 0711, err);
}

int ceph__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    const struct ceph_image at = ceph__locate(pool->spec);
    const char *source = pools__key(pool->spec, "source"), *named = pools__key(pool->spec, "ceph.osd.pool_name");
    bool created = false;
    if (source && named && !str_eq(source, named))
        return error_set(
            err, STATUS_INVALID_ARGUMENT,
            "\"source\" and \"ceph.osd.pool_name\" must name the same OSD pool, not \"%.64s\" and \"%.64s\"", source,
            named);
    if (join_osd_pool(pool, &at, &created, err))
        return (int)err->code;
    ceph__check_helper(); /* containers do not need it */
    answer[0] = (struct pool_answer){"source", xstrdup(at.pool)};
    answer[1] = (struct pool_answer){"volatile.pool.pristine", xstrdup(created ? "true" : "false")};
    return STATUS_OK;
}

/* ---- fencing ---- */

struct directory_check { /* the cached result of reading a pool's directory */
    struct directory_check *next;
    char *name;
    int64_t at_ms;    /* 0 = never */
    bool answered;    /* whether Ceph answered */
    struct error err; /* the error if it did not */
};

static int64_t boot_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now); /* also counts while the host is suspended */
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* The caller holds the lock. */
static struct directory_check *find_check(const char *folder)
{
    static struct directory_check *all;
    struct directory_check *one = all;
    while (one && !str_eq(one->name, folder))
        one = one->next;
    if (!one) {
        one = xcalloc(1, sizeof(*one));
        *one = (struct directory_check){.next = all, .name = xstrdup(folder)};
        all = one;
    }
    return one;
}

static const char *find_entry(const json_t *entries, const char *prefix, const char *id)
{
    char *key = xasprintf("%s%s", prefix, id);
    const char *value = json_string_value(json_object_get(entries, key));
    free(key);
    return value;
}

/* Takes a new lock name if this member was fenced, and keeps its entry in the directory current. */
static int renew_registration(const struct pool *pool, const json_t *entries, struct error *err)
{
    const struct ceph_image at = ceph__locate(pool->spec);
    const char *member = pools__key(pool->spec, KEY_MEMBER);
    char id[CEPH_NAME_BYTES];
    if (ceph__host(pool->host, id, err))
        return (int)err->code;
    if (find_entry(entries, CEPH_GONE, id) &&
        (ceph__rename_host(pool->host, id, err) || ceph__host(pool->host, id, err)))
        return (int)err->code;
    if (!member || str_eq(find_entry(entries, ENTRY_MEMBER, id), member))
        return STATUS_OK;
    return register_member(pool, &at, id, err);
}

static int check_registration(const struct pool *pool, struct error *err)
{
    const struct ceph_image at = ceph__locate(pool->spec);
    json_t *entries = ceph__directory(&at, err);
    if (!entries)
        return (int)err->code;
    const int status = renew_registration(pool, entries, err);
    json_decref(entries);
    return status;
}

int ceph__present(const struct pool *pool, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock);
    struct directory_check *check = find_check(pool->folder);
    const int64_t now_ms = boot_ms();
    if (!check->at_ms || now_ms - check->at_ms > (check->answered ? PRESENT_MS : SILENT_MS)) {
        char before[CEPH_NAME_BYTES] = "", after[CEPH_NAME_BYTES] = "";
        ceph__host(pool->host, before, ERROR_IGNORED);
        check->err = (struct error)ERROR_INIT;
        const int status = check_registration(pool, &check->err);
        ceph__host(pool->host, after, ERROR_IGNORED);
        if (!status && (!check->answered || !str_eq(before, after)))
            ceph__drop_stale(pool);
        check->answered = !status;
        check->at_ms = status ? boot_ms() : now_ms;
    }
    if (check->err.code)
        *err = check->err;
    const int status = (int)check->err.code;
    pthread_mutex_unlock(&lock);
    return status;
}

/* Succeeds if another member has already removed the entry. */
static int forget_member(const struct ceph_image *at, const char *key, struct error *err)
{
    struct error why = ERROR_INIT;
    if (ceph__directory_set(at, key, NULL, &why) == STATUS_OK)
        return STATUS_OK;
    json_t *entries = ceph__directory(at, err);
    if (!entries)
        return (int)err->code;
    const bool remains = json_object_get(entries, key) != NULL;
    json_decref(entries);
    if (!remains)
        return STATUS_OK;
    *err = why;
    return (int)err->code;
}

static int confirm_off(const struct ceph_image *at, const char *member, struct error *err)
{
    const char *key;
    json_t *entries = ceph__directory(at, err), *value;
    int status = entries ? STATUS_OK : (int)err->code;
    json_object_foreach(entries, key, value)
    {
        if (status || !str_prefix(key, CEPH_GONE) || !str_eq(json_string_value(value), member))
            continue;
        char *off = xasprintf(CEPH_OFF "%s", key + strlen(CEPH_GONE));
        status = ceph__directory_set(at, off, "true", err);
        free(off);
    }
    json_decref(entries);
    return status;
}

static int fence_member(const struct pool *pool, const char *member, struct error *err)
{
    const struct ceph_image at = ceph__locate(pool->spec);
    const char *key;
    json_t *entries = ceph__directory(&at, err), *value;
    int status = entries ? STATUS_OK : (int)err->code;
    json_object_foreach(entries, key, value)
    {
        if (status || !str_prefix(key, ENTRY_MEMBER) || !str_eq(json_string_value(value), member))
            continue;
        char *gone = xasprintf(CEPH_GONE "%s", key + strlen(ENTRY_MEMBER));
        if (ceph__directory_set(&at, gone, member, err) || forget_member(&at, key, err))
            status = (int)err->code;
        free(gone);
    }
    json_decref(entries);
    if (status || (pools__key(pool->spec, KEY_OFF) && confirm_off(&at, member, err)))
        return (int)err->code;
    return ceph__remove_abandoned(pool, err);
}

int ceph__update(const struct pool *pool, struct error *err)
{
    const char *member = pools__key(pool->spec, KEY_GONE), *image = pools__key(pool->spec, KEY_IMAGE);
    if (member && fence_member(pool, member, err))
        return (int)err->code;
    return image ? ceph__unpacked_remove(pool, image, err) : STATUS_OK;
}

/* ---- removing ---- */

static bool has_members(json_t *entries)
{
    const char *key;
    json_t *value;
    json_object_foreach(entries, key, value) if (str_prefix(key, ENTRY_MEMBER)) return true;
    return false;
}

/* Removes this host from the directory, and sets *last if no member is left. Several members may each be the last. The
 * directory is left alone if it belongs to another storage pool, as it does after a refused creation. */
static int unregister_member(const struct pool *pool, const struct ceph_image *directory, bool *last, bool *made,
                             struct error *err)
{
    char id[CEPH_NAME_BYTES];
    bool exists = false;
    if (ceph__host(pool->host, id, err) || ceph__exists(directory, &exists, err))
        return (int)err->code;
    if (!exists)
        return STATUS_OK;
    json_t *entries = ceph__directory(directory, err);
    if (!entries)
        return (int)err->code;
    const bool ours = str_eq(find_entry(entries, ENTRY_OWNER, ""), key_or(pool->spec, "volatile.ceph.id", "-"));
    *made = json_object_get(entries, ENTRY_MADE) != NULL;
    if (ours && find_entry(entries, ENTRY_MEMBER, id)) {
        char *key = xasprintf(ENTRY_MEMBER "%s", id);
        json_decref(entries);
        /* Read it again, because other members may have left meanwhile. */
        entries = ceph__directory_set(directory, key, NULL, err) ? NULL : ceph__directory(directory, err);
        free(key);
        if (!entries)
            return (int)err->code;
    }
    *last = ours && !has_members(entries);
    json_decref(entries);
    return STATUS_OK;
}

static int remove_directory(const struct ceph_image *directory, struct error *err)
{
    struct error why = ERROR_INIT;
    bool exists = false;
    if (RBD(directory, NULL, &why, "rm", "--no-progress", directory->path) == STATUS_OK)
        return STATUS_OK;
    if (ceph__exists(directory, &exists, err))
        return (int)err->code;
    if (!exists)
        return STATUS_OK; /* another member was faster */
    *err = why;
    return (int)why.code;
}

/* Removes an OSD pool that covey `made`, or else only covey's images in it. */
static int remove_shared_state(const struct ceph_image *directory, bool made, struct error *err)
{
    if (made)
        return CEPH(directory, NULL, err, "osd", "pool", "rm", directory->pool, directory->pool,
                    "--yes-i-really-really-mean-it");
    if (ceph__unpacked_remove_all(directory, err))
        return (int)err->code;
    return remove_directory(directory, err);
}

int ceph__remove(const struct pool *pool, struct error *err)
{
    struct ceph_image at = ceph__locate(pool->spec);
    struct error why = ERROR_INIT;
    bool exists = false, last = false, made = false;
    ceph__name(&at, CEPH_DIRECTORY);
    if (ceph_late__is_marked(pool))
        return ceph_late__unmark(pool, err) ? (int)err->code : pool_dir__remove_empty(pool->folder, err);
    if (ceph__usable(NULL, err) || osd_pool_exists(&at, &exists, err))
        return (int)err->code;
    if (exists && unregister_member(pool, &at, &last, &made, &why)) {
        if (osd_pool_exists(&at, &exists, err))
            return (int)err->code;
        if (exists) { /* otherwise another member has removed it meanwhile */
            *err = why;
            return (int)why.code;
        }
    }
    if (last && remove_shared_state(&at, made, err))
        return (int)err->code;
    return pool_dir__remove_empty(pool->folder, err);
}

/* ---- disk space ---- */

/* The usage comes from a manager, and the list of pools from the monitors. */
static int explain_missing_usage(const struct ceph_image *at, struct error *err)
{
    bool exists = false;
    if (osd_pool_exists(at, &exists, err)) {
        return (int)err->code;
    }
    return exists
               ? error_set(err, STATUS_UNAVAILABLE, "No manager of Ceph reports the usage of OSD pool \"%s\"", at->pool)
               : error_set(err, STATUS_NOT_FOUND, "Cluster \"%s\" has no OSD pool \"%s\"", at->cluster, at->pool);
}

int ceph__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err)
{
    const struct ceph_image at = ceph__locate(pool->spec);
    json_t *all = QUERY(&at, "ceph", err, "df"), *one;
    size_t i;
    int64_t available = 0;
    bool found = false;
    if (!all)
        return (int)err->code;
    json_array_foreach(json_object_get(all, "pools"), i, one)
    {
        json_t *stats = json_object_get(one, "stats");
        if (str_eq(json_string_value(json_object_get(one, "name")), at.pool)) {
            *used = json_integer_value(json_object_get(stats, "stored"));
            available = json_integer_value(json_object_get(stats, "max_avail"));
            found = true;
        }
    }
    json_decref(all);
    register_late(pool, &at);
    if (!found)
        return explain_missing_usage(&at, err);
    if (*used < 0 || available < 0 || ckd_add(total, *used, available))
        return error_set(err, STATUS_INTERNAL, "Ceph reported an invalid size for OSD pool \"%s\"", at.pool);
    return STATUS_OK;
}
