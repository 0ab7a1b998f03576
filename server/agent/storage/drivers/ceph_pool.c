/* Where a ceph pool is: an OSD pool, which covey makes unless it is there, with a directory of volumes (ceph.h). On each member a folder for what belongs to its
 * volumes beside their files. The directory says whose pool it is and which members use it: the last one to leave removes it, and the OSD pool, too, if covey
 * has made that. Any thread; blocks on the network. */
#include "server/agent/system/kernel_modules.h"
#include "ceph.h"
#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

/* Entries of the directory beside volumes. */
#define ENTRY_OWNER "pool.owner" /* volatile.ceph.id of the covey pool */
#define ENTRY_MADE "pool.made"
#define ENTRY_MEMBER "member."
#define PG_NUM "32"
/* Of a request: which member of the cluster this is, one that is dead for sure, and the fingerprint of an image that was deleted. */
#define KEY_MEMBER "volatile.ceph.member"
#define KEY_GONE "volatile.ceph.gone"
#define KEY_IMAGE "volatile.ceph.image"

enum {
    PRESENT_MS = 5000, /* shorter than any cluster.offline_threshold */
    SILENT_MS = 1000,  /* that nobody answers takes half a minute: who has waited meanwhile hears it, too */
};

static const char *key_or(const PoolSpec *spec, const char *key, const char *usual)
{
    const char *value = pools__key(spec, key);
    return value ? value : usual;
}

struct ceph_image ceph__place(const PoolSpec *spec)
{
    struct ceph_image at = {0};
    snprintf(at.cluster, sizeof(at.cluster), "%s", key_or(spec, "ceph.cluster_name", "ceph"));
    snprintf(at.user, sizeof(at.user), "%s", key_or(spec, "ceph.user.name", "admin"));
    snprintf(at.pool, sizeof(at.pool), "%s", key_or(spec, "ceph.osd.pool_name", key_or(spec, "source", spec->name)));
    return at;
}

char *ceph__file_system(const PoolSpec *spec)
{
    return (char *)(uintptr_t)key_or(spec, "volume.block.filesystem", "ext4");
}

int ceph__usable(char **version, struct error *err)
{
    static const char *const programs[][2] = {
        {"rbd", "ceph-common"}, {"ceph", "ceph-common"}, {"mkfs.ext4", "e2fsprogs"}};
    struct buf text = {0};
    for (size_t i = 0; i < sizeof(programs) / sizeof(programs[0]); i++)
        if (!host__has_tool(programs[i][0]))
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "Storage driver \"ceph\" is not supported here: there is no program \"%s\" (package %s)",
                             programs[i][0], programs[i][1]);
    if (kernel_modules_need("rbd", false, ERROR_IGNORED) &&
        (kernel_modules_need("nbd", false, ERROR_IGNORED) || !host__has_tool("rbd-nbd")))
        return error_set(
            err, STATUS_FAILED_PRECONDITION,
            "Storage driver \"ceph\" is not supported here: the kernel has no module rbd, nor nbd with the program "
            "\"rbd-nbd\" (package rbd-nbd)");
    if (RUN(&text, err, "rbd", "--version"))
        return error_prefix(err, "Storage driver \"ceph\" is not supported here");
    const char *number = text.data ? strstr(text.data, "version ") : NULL;
    number = number ? number + strlen("version ") : "";
    if (version)
        *version = xasprintf("%.*s", (int)strcspn(number, " \n"), number);
    buf_free(&text);
    return STATUS_OK;
}

/* ---- making one ---- */

static bool lists(json_t *list, const char *name)
{
    json_t *one;
    size_t i;
    json_array_foreach(list, i, one) if (str_eq(json_string_value(one), name)) return true;
    return false;
}

static int look_for_osd_pool(const struct ceph_image *at, bool *there, struct error *err)
{
    json_t *list = ASK(at, "ceph", err, "osd", "pool", "ls");
    int status = list ? STATUS_OK : (int)err->code;
    *there = lists(list, at->pool);
    json_decref(list);
    return status;
}

/* *made: it was not there. Members that are at it at the same time may all think so. */
static int make_osd_pool(const struct pool *pool, const struct ceph_image *at, bool *made, struct error *err)
{
    bool there = false;
    int status = look_for_osd_pool(at, &there, err);
    *made = !status && !there;
    if (*made)
        status = CEPH(at, NULL, err, "osd", "pool", "create", at->pool, key_or(pool->spec, "ceph.osd.pg_num", PG_NUM));
    return status || !*made ? status : RBD(at, NULL, err, "pool", "init", at->pool);
}

static int make_directory(const struct pool *pool, const struct ceph_image *at, struct error *err)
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

int ceph__create(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    const struct ceph_image at = ceph__place(pool->spec);
    const char *source = pools__key(pool->spec, "source"), *named = pools__key(pool->spec, "ceph.osd.pool_name");
    char id[CEPH_NAME_BYTES];
    bool made = false;
    if (source && named && !str_eq(source, named))
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "\"source\" and \"ceph.osd.pool_name\" name two OSD pools: \"%.64s\" and \"%.64s\"", source,
                         named);
    int status = ceph__host(pool->host, id, err);
    status = status ? status : make_osd_pool(pool, &at, &made, err);
    status = status ? status : make_directory(pool, &at, err);
    status = status || !made ? status : ceph__directory_set(&at, ENTRY_MADE, "true", err);
    if (!status) {
        char *key = xasprintf(ENTRY_MEMBER "%s", id);
        status = ceph__directory_set(&at, key, key_or(pool->spec, KEY_MEMBER, pool->spec->name), err);
        free(key);
    }
    status = status ? status : dir_make(pool->folder, 0711, err);
    if (!status) {
        answer[0] = (struct pool_answer){"source", xstrdup(at.pool)};
        answer[1] = (struct pool_answer){"volatile.pool.pristine", xstrdup(made ? "true" : "false")};
    }
    return status;
}

/* ---- members that were shut out ---- */

struct seen { /* an OSD pool whose directory was looked at */
    struct seen *next;
    char *name;
    int64_t at_ms;    /* 0 = never */
    bool answered;    /* then */
    struct error err; /* else */
};

static int64_t boot_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now); /* goes on while the host sleeps */
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* The caller holds the lock. */
static struct seen *seen_of(const char *folder)
{
    static struct seen *all;
    struct seen *one = all;
    while (one && !str_eq(one->name, folder))
        one = one->next;
    if (!one) {
        one = xcalloc(1, sizeof(*one));
        *one = (struct seen){.next = all, .name = xstrdup(folder)};
        all = one;
    }
    return one;
}

static int look_for_us(const struct pool *pool, struct error *err)
{
    const struct ceph_image at = ceph__place(pool->spec);
    const char *member = pools__key(pool->spec, KEY_MEMBER);
    char id[CEPH_NAME_BYTES];
    json_t *entries = ceph__host(pool->host, id, err) ? NULL : ceph__directory(&at, err);
    if (!entries)
        return (int)err->code;
    char *gone = xasprintf(CEPH_GONE "%s", id);
    int status = json_object_get(entries, gone) ? ceph__rename_host(pool->host, id, err) : STATUS_OK;
    status = status ? status : ceph__host(pool->host, id, err);
    char *own = xasprintf(ENTRY_MEMBER "%s", id);
    if (!status && member && !str_eq(json_string_value(json_object_get(entries, own)), member))
        status = ceph__directory_set(&at, own, member, err);
    json_decref(entries);
    free(gone);
    free(own);
    return status;
}

int ceph__present(const struct pool *pool, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock);
    struct seen *seen = seen_of(pool->folder);
    const int64_t now_ms = boot_ms();
    if (!seen->at_ms || now_ms - seen->at_ms > (seen->answered ? PRESENT_MS : SILENT_MS)) {
        char before[CEPH_NAME_BYTES] = "", after[CEPH_NAME_BYTES] = "";
        ceph__host(pool->host, before, ERROR_IGNORED);
        seen->err = (struct error)ERROR_INIT;
        const int status = look_for_us(pool, &seen->err);
        ceph__host(pool->host, after, ERROR_IGNORED);
        if (!status && (!seen->answered || !str_eq(before, after)))
            ceph__drop_stale(pool);
        seen->answered = !status;
        seen->at_ms = status ? boot_ms() : now_ms;
    }
    if (seen->err.code)
        *err = seen->err;
    const int status = (int)seen->err.code;
    pthread_mutex_unlock(&lock);
    return status;
}

/* Who comes second finds it done. */
static int forget_member(const struct ceph_image *at, const char *key, struct error *err)
{
    struct error why = ERROR_INIT;
    if (ceph__directory_set(at, key, NULL, &why) == STATUS_OK)
        return STATUS_OK;
    json_t *entries = ceph__directory(at, err);
    if (json_object_get(entries, key))
        *err = why;
    json_decref(entries);
    return (int)err->code;
}

static int shut_out(const struct pool *pool, const char *member, struct error *err)
{
    const struct ceph_image at = ceph__place(pool->spec);
    const char *key;
    json_t *entries = ceph__directory(&at, err), *value;
    int status = entries ? STATUS_OK : (int)err->code;
    json_object_foreach(entries, key, value)
    {
        if (status || !str_prefix(key, ENTRY_MEMBER) || !str_eq(json_string_value(value), member))
            continue;
        char *gone = xasprintf(CEPH_GONE "%s", key + strlen(ENTRY_MEMBER));
        status = ceph__directory_set(&at, gone, member, err);
        status = status ? status : forget_member(&at, key, err);
        free(gone);
    }
    json_decref(entries);
    return status ? status : ceph__remove_left(pool, err);
}

int ceph__update(const struct pool *pool, struct error *err)
{
    const char *member = pools__key(pool->spec, KEY_GONE), *image = pools__key(pool->spec, KEY_IMAGE);
    int status = member ? shut_out(pool, member, err) : STATUS_OK;
    return status || !image ? status : ceph__unpacked_remove(pool, image, err);
}

/* ---- removing ---- */

static bool has_members(json_t *entries)
{
    const char *key;
    json_t *value;
    json_object_foreach(entries, key, value) if (str_prefix(key, ENTRY_MEMBER)) return true;
    return false;
}

/* This host gives it up; *last: no other one has it. Several may be the last, and a pool that was refused is another one's. */
static int leave(const struct pool *pool, const struct ceph_image *directory, bool *last, bool *made, struct error *err)
{
    char id[CEPH_NAME_BYTES];
    bool exists = false;
    if (ceph__host(pool->host, id, err) || ceph__exists(directory, &exists, err) || !exists)
        return (int)err->code;
    char *own = xasprintf(ENTRY_MEMBER "%s", id);
    json_t *entries = ceph__directory(directory, err);
    int status = entries ? STATUS_OK : (int)err->code;
    const bool ours =
        str_eq(json_string_value(json_object_get(entries, ENTRY_OWNER)), key_or(pool->spec, "volatile.ceph.id", "-"));
    *made = json_object_get(entries, ENTRY_MADE) != NULL;
    if (!status && ours && json_object_get(entries, own)) {
        status = ceph__directory_set(directory, own, NULL, err);
        json_decref(entries);
        entries = status ? NULL : ceph__directory(directory, err); /* others may have left meanwhile */
        status = status || entries ? status : (int)err->code;
    }
    *last = !status && ours && !has_members(entries);
    free(own);
    json_decref(entries);
    return status;
}

static int remove_directory(const struct ceph_image *directory, struct error *err)
{
    struct error why = ERROR_INIT;
    bool exists = false;
    if (RBD(directory, NULL, &why, "rm", "--no-progress", directory->path) == STATUS_OK ||
        ceph__exists(directory, &exists, err) || !exists) /* another member was faster */
        return (int)err->code;
    *err = why;
    return (int)why.code;
}

/* Of a pool whose OSD pool was there before it. */
static int remove_rest(const struct ceph_image *directory, struct error *err)
{
    const int status = ceph__unpacked_remove_all(directory, err);
    return status ? status : remove_directory(directory, err);
}

int ceph__remove(const struct pool *pool, struct error *err)
{
    struct ceph_image at = ceph__place(pool->spec);
    struct error why = ERROR_INIT;
    bool there = false, last = false, made = false;
    ceph__name(&at, CEPH_DIRECTORY);
    int status = ceph__usable(NULL, err);
    status = status ? status : look_for_osd_pool(&at, &there, err);
    if (!status && there && leave(pool, &at, &last, &made, &why)) {
        status = look_for_osd_pool(&at, &there, err);
        if (!status && there) { /* else another member has removed it meanwhile */
            *err = why;
            status = (int)why.code;
        }
    }
    if (!status && last)
        status = made ? CEPH(&at, NULL, err, "osd", "pool", "rm", at.pool, at.pool, "--yes-i-really-really-mean-it")
                      : remove_rest(&at, err);
    if (!status && rmdir(pool->folder) < 0 && errno != ENOENT)
        status = error_errno(err, errno, "Failed to remove %s", pool->folder);
    return status;
}

/* ---- room ---- */

int ceph__space(const struct pool *pool, int64_t *used, int64_t *total, struct error *err)
{
    const struct ceph_image at = ceph__place(pool->spec);
    json_t *all = ASK(&at, "ceph", err, "df"), *one;
    size_t i;
    bool found = false;
    if (!all)
        return (int)err->code;
    json_array_foreach(json_object_get(all, "pools"), i, one)
    {
        json_t *stats = json_object_get(one, "stats");
        if (str_eq(json_string_value(json_object_get(one, "name")), at.pool)) {
            *used = json_integer_value(json_object_get(stats, "stored"));
            *total = *used + json_integer_value(json_object_get(stats, "max_avail"));
            found = true;
        }
    }
    json_decref(all);
    return found ? STATUS_OK
                 : error_set(err, STATUS_NOT_FOUND, "Cluster \"%s\" has no OSD pool \"%s\"", at.cluster, at.pool);
}
