/* The settings and the mount of a cephfs pool; see cephfs.h. A call into a file system that does not answer cannot be
 * interrupted. Each check therefore has its own thread, which nobody joins; a pool has at most one, whose result all
 * callers share. Any thread. */
#include "cephfs.h"

#include "disks.h"
#include "proto/core/program.h"
#include "server/agent/system/kernel_modules.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/threads.h"
#include "server/agent/system/tools.h"
#include "server/model/storage/storage_keys.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#define POOLS "/storage-pools/"
#define MOUNTS "/storage-mounts/"

enum {
    SETTINGS_BYTES_MAX = 16384,
    MESSAGES_BYTES_MAX = 1 << 20,
    SHUTDOWN_ANSWER_MS = 10 * 1000,
    MOUNT_MS = 80 * 1000,
};

/* ---- settings ---- */

static void begin(const char *local, struct cephfs *out)
{
    *out = (struct cephfs){0};
    arena_init(&out->arena);
    const char *name = strrchr(local, '/') + 1;
    const int state = (int)(name - local) - (int)strlen(POOLS);
    out->local = arena_strdup(&out->arena, local);
    out->mount = arena_printf(&out->arena, "%.*s" MOUNTS "%s", state > 0 ? state : 0, local, name);
}

void cephfs__close(struct cephfs *fs)
{
    arena_clear(&fs->arena);
}

static int read_settings(struct cephfs *fs, struct error *err)
{
    const char *file = arena_printf(&fs->arena, "%s/" CEPHFS_SETTINGS, fs->local);
    const char **fields[] = {&fs->cluster, &fs->user, &fs->name, &fs->path, &fs->member};
    const char *values[sizeof fields / sizeof *fields] = {0};
    struct buf text = {0};
    int fscache = 0;
    if (file_read(file, SETTINGS_BYTES_MAX, &text, err) != STATUS_OK) {
        buf_free(&text);
        return (int)err->code;
    }
    json_t *saved = json_loadb(text.data, text.len, 0, NULL);
    const bool valid =
        json_unpack(saved, "{s:s,s:s,s:s,s:s,s:s,s:b}", "cluster", &values[0], "user", &values[1], "name", &values[2],
                    "path", &values[3], "member", &values[4], "fscache", &fscache) == 0;
    for (size_t i = 0; i < sizeof fields / sizeof *fields && valid; i++) {
        *fields[i] = arena_strdup(&fs->arena, values[i]);
    }
    fs->fscache = fscache != 0;
    json_decref(saved);
    buf_free(&text);
    return valid ? STATUS_OK : error_set(err, STATUS_DATA_LOSS, "%s is damaged", file);
}

static int write_settings(struct cephfs *fs, struct error *err)
{
    json_t *saved = json_pack("{s:s,s:s,s:s,s:s,s:s,s:b}", "cluster", fs->cluster, "user", fs->user, "name", fs->name,
                              "path", fs->path, "member", fs->member, "fscache", fs->fscache);
    char *text = json_dumps(saved, JSON_COMPACT);
    json_decref(saved);
    covey_assert(text != NULL); /* all values have been validated */
    const int status =
        file_write_atomic(arena_printf(&fs->arena, "%s/" CEPHFS_SETTINGS, fs->local), text, strlen(text), 0600, err);
    free(text);
    return status;
}

/* Returns "FILE-SYSTEM/PATH", or NULL with an error. */
static const char *find_source(const PoolSpec *spec, struct error *err)
{
    const char *source = pools__key(spec, "source"), *path = pools__key(spec, "cephfs.path");
    if (source == NULL && path == NULL) {
        error_set(err, STATUS_INVALID_ARGUMENT,
                  "A cephfs pool needs \"cephfs.path\" or \"source\": a file system's name, optionally with a path");
        return NULL;
    }
    if (source != NULL && path != NULL && !str_eq(source, path)) {
        error_set(err, STATUS_INVALID_ARGUMENT,
                  "\"source\" and \"cephfs.path\" must be the same, not \"%.200s\" and \"%.200s\"", source, path);
        return NULL;
    }
    if (source != NULL && pool_key_check("cephfs", "cephfs.path", source, err) != STATUS_OK) {
        return NULL;
    }
    return source != NULL ? source : path;
}

/* The member's ID is that of the creation, because a volume's request can describe the pool for another member. */
int cephfs__from_pool(const struct pool *pool, struct cephfs *out, struct error *err)
{
    begin(pool->folder, out);
    const char *source = find_source(pool->spec, err), *member = pools__key(pool->spec, "volatile.ceph.member");
    if (source == NULL) {
        return (int)err->code;
    }
    const bool known = read_settings(out, ERROR_IGNORED) == STATUS_OK;
    const struct cephfs saved = *out;
    const size_t name_length = strcspn(source, "/");
    out->cluster = pools__value(pool->spec, "cephfs.cluster_name");
    out->user = pools__value(pool->spec, "cephfs.user.name");
    out->fscache = pools__flag(pool->spec, "cephfs.fscache");
    out->name = arena_strndup(&out->arena, source, name_length);
    out->path = source[name_length] != '\0' ? source + name_length : "/";
    out->member = known ? saved.member : host__name_ok(member != NULL ? member : "") ? member : "0";
    if (known && str_eq(saved.cluster, out->cluster) && str_eq(saved.user, out->user) &&
        str_eq(saved.name, out->name) && str_eq(saved.path, out->path) && saved.fscache == out->fscache) {
        return STATUS_OK;
    }
    return dir_make(out->local, 0711, err) == STATUS_OK ? write_settings(out, err) : (int)err->code;
}

int cephfs__from_directory(const char *local, struct cephfs *out, struct error *err)
{
    begin(local, out);
    return read_settings(out, err);
}

/* A volume's path is POOL/KIND/NAME. The caller frees the result. */
static char *pool_of_volume(const char *path)
{
    char *pool = xstrdup(path);
    for (int parts = 0; parts < 2 && strrchr(pool, '/') != NULL; parts++) {
        *strrchr(pool, '/') = '\0';
    }
    return pool;
}

int cephfs__from_volume(const char *path, struct cephfs *out, struct error *err)
{
    char *pool = pool_of_volume(path);
    const int status = cephfs__from_directory(pool, out, err);
    free(pool);
    return status;
}

bool cephfs__has_volume(const char *path)
{
    char *pool = pool_of_volume(path);
    const bool has = driver__is_concurrent_pool(pool);
    free(pool);
    return has;
}

const char *cephfs__path(struct cephfs *fs, const char *directory, const char *name)
{
    return arena_printf(&fs->arena, "%s/%s%s%s", fs->mount, directory, name != NULL ? "/" : "",
                        name != NULL ? name : "");
}

/* ---- mounting ---- */

static bool has_kernel_client(bool load)
{
    return access("/sys/module/ceph", F_OK) == 0 || (kernel_modules_need("ceph", load, ERROR_IGNORED) == STATUS_OK &&
                                                     (!load || access("/sys/module/ceph", F_OK) == 0));
}

int cephfs__usable(char **version, struct error *err)
{
    struct buf text = {0};
    if (!host__has_tool("ceph") || !host__has_tool("mount.ceph")) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"cephfs\" is not available on this host: the package ceph-common is missing");
    }
    if (!host__has_tool("ceph-fuse") && !has_kernel_client(false)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage driver \"cephfs\" is not available on this host: it needs the kernel module ceph, or "
                         "the package ceph-fuse");
    }
    if (version == NULL) {
        return STATUS_OK;
    }
    if (RUN(&text, err, "ceph-conf", "--version") != STATUS_OK) {
        buf_free(&text);
        return error_prefix(err, "Storage driver \"cephfs\" is not available on this host");
    }
    const char *number = text.data != NULL ? strstr(text.data, "version ") : NULL;
    number = number != NULL ? number + strlen("version ") : "";
    *version = xasprintf("%.*s", (int)strcspn(number, " \n"), number);
    buf_free(&text);
    return STATUS_OK;
}

bool cephfs__is_mounted(const char *path)
{
    struct statx info;
    if (statx(AT_FDCWD, path, AT_SYMLINK_NOFOLLOW | AT_STATX_DONT_SYNC, 0, &info) != 0) {
        return errno != ENOENT; /* a mount whose client has died */
    }
    return (info.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
}

int cephfs__detach(const char *path, struct error *err)
{
    while (umount2(path, MNT_DETACH | UMOUNT_NOFOLLOW) == 0) {
    }
    return errno == EINVAL || errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to unmount %s", path);
}

/* The error has only the cause, because the command is long. */
static int run_client(const char *const argv[], struct error *err)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C", NULL};
    struct process_result result = {0};
    char cause[PROGRAM_CAUSE_BYTES];
    int status = process_run(argv, env, NULL, MESSAGES_BYTES_MAX, MOUNT_MS, &result, err);
    if (status == STATUS_OK && result.exit_code != 0) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "%s",
                           program_cause(result.err.len > 0 ? result.err.data : result.out.data, cause));
    }
    process_result_free(&result);
    return status;
}

/* Both clients reconnect after Ceph has evicted them, and discard what they had not written by then. */
static int mount_with_kernel(struct cephfs *fs, const char *path, struct error *err)
{
    const char *options =
        arena_printf(&fs->arena, "name=%s,fs=%s,conf=/etc/ceph/%s.conf,recover_session=clean,mount_timeout=60%s",
                     fs->user, fs->name, fs->cluster, fs->fscache ? ",fsc" : "");
    const char *const argv[] = {"mount.ceph", arena_printf(&fs->arena, ":%s", path), fs->mount, "-n", "-o", options,
                                NULL};
    return run_client(argv, err);
}

/* Only the kernel knows the capabilities of a container's root, so it checks the permissions. FUSE does not pass on
 * syncfs(), so ceph-fuse must not keep data in its cache. */
static int mount_with_fuse(struct cephfs *fs, const char *path, struct error *err)
{
    const char *const argv[] = {"ceph-fuse",
                                "--cluster",
                                fs->cluster,
                                "--id",
                                fs->user,
                                arena_printf(&fs->arena, "--client_fs=%s", fs->name),
                                arena_printf(&fs->arena, "--client_mountpoint=%s", path),
                                "--client_mount_timeout=60",
                                "--client_reconnect_stale=true",
                                "--client_permissions=false",
                                "--fuse_default_permissions=true",
                                "--client_oc=false",
                                "--err_to_stderr=false",
                                "--pid_file",
                                "", /* ceph.conf may name one for all clients of this user */
                                "-o",
                                "suid,dev",
                                fs->mount,
                                NULL};
    return run_client(argv, err);
}

/* Only root may pass the parent of the mount point, because volumes can have set-user-ID programs. */
static int mount_path(struct cephfs *fs, const char *path, struct error *err)
{
    const char *parent = arena_strndup(&fs->arena, fs->mount, (size_t)(strrchr(fs->mount, '/') - fs->mount));
    if (cephfs__detach(fs->mount, err) != STATUS_OK || dir_make(parent, 0700, err) != STATUS_OK ||
        dir_make(fs->mount, 0700, err) != STATUS_OK) {
        return (int)err->code;
    }
    int (*const mount_once)(struct cephfs *, const char *, struct error *) =
        has_kernel_client(true) ? mount_with_kernel : mount_with_fuse;
    struct error why = ERROR_INIT;
    if (mount_once(fs, path, &why) != STATUS_OK &&
        (!cephfs__may_mount_again(fs, &why) || mount_once(fs, path, &why) != STATUS_OK)) {
        /* No caller may take this for a missing volume, or repeat it without end. */
        return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to mount CephFS \"%s%s\": %.700s", fs->name,
                         path[1] != '\0' ? path : "", why.text);
    }
    return STATUS_OK;
}

int cephfs__create_path(struct cephfs *fs, struct error *err)
{
    if (mount_path(fs, "/", err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *path = arena_printf(&fs->arena, "%s%s", fs->mount, fs->path);
    if (dir_make(path, 0755, err) != STATUS_OK || file_sync_parent(path, err) != STATUS_OK) {
        (void)cephfs__detach(fs->mount, ERROR_IGNORED); /* the next mount tries again */
        return (int)err->code;
    }
    return cephfs__detach(fs->mount, err);
}

/* ---- checking ---- */

struct check {
    struct check *next;
    char *local;
    bool runs, may_mount;
    int64_t begun_ms;
    struct error result;
};

static struct {
    pthread_once_t once;
    struct waitable_lock lock; /* protects the list and its entries */
    struct check *list;
} checks = {.once = PTHREAD_ONCE_INIT};

static void init_lock(void)
{
    waitable_lock_init(&checks.lock);
}

/* No client answers this attribute from its cache. A plain directory lacks it. */
static bool ask_server(const char *mount)
{
    char bytes[32];
    return getxattr(mount, "ceph.dir.rbytes", bytes, sizeof bytes) > 0;
}

static int check_or_mount(const char *local, bool may_mount, struct error *err)
{
    struct cephfs fs;
    int status = cephfs__from_directory(local, &fs, err);
    if (status == STATUS_OK && !ask_server(fs.mount)) {
        if (may_mount && cephfs__is_mounted(fs.mount)) {
            log_warn("cephfs.mount",
                     "path=%s text=\"the mount has failed; running instances get the new one at their next start\"",
                     fs.mount);
        }
        status = may_mount ? mount_path(&fs, fs.path, err)
                           : error_set(err, STATUS_FAILED_PRECONDITION, "CephFS is not mounted");
    }
    cephfs__close(&fs);
    return status;
}

static void *check_main(void *ud)
{
    struct check *check = ud;
    struct error result = ERROR_INIT;
    (void)check_or_mount(check->local, check->may_mount, &result); /* `result` has the status */
    pthread_mutex_lock(&checks.lock.mutex);
    check->result = result;
    check->runs = false;
    pthread_cond_broadcast(&checks.lock.changed);
    pthread_mutex_unlock(&checks.lock.mutex);
    return NULL;
}

/* The caller holds the lock. Entries are never freed, because their threads may not end. */
static struct check *start_check(const struct cephfs *fs, bool may_mount)
{
    struct check *check = checks.list;
    while (check != NULL && !str_eq(check->local, fs->local)) {
        check = check->next;
    }
    if (check == NULL) {
        check = xcalloc(1, sizeof *check);
        *check = (struct check){.next = checks.list, .local = xstrdup(fs->local)};
        checks.list = check;
    }
    if (check->runs) {
        return check;
    }
    pthread_t thread;
    check->may_mount = may_mount;
    check->begun_ms = time_mono_ms();
    check->runs = pthread_create(&thread, NULL, check_main, check) == 0;
    if (check->runs) {
        pthread_detach(thread);
    } else {
        error_set(&check->result, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
    }
    return check;
}

/* The time counts from the start of the check, so that callers fail at once during a long outage. */
static int await_check(const struct cephfs *fs, const struct host *host, bool may_mount, int64_t limit_ms,
                       struct error *err)
{
    pthread_once(&checks.once, init_lock);
    pthread_mutex_lock(&checks.lock.mutex);
    const struct check *check = start_check(fs, may_mount);
    const int64_t begun_ms = check->begun_ms;
    while (check->runs && check->begun_ms == begun_ms && time_mono_ms() < begun_ms + limit_ms &&
           (host == NULL || !host->stopping)) {
        waitable_lock_wait(&checks.lock, HOST_WAIT_SLICE_MS);
    }
    struct error result = check->result;
    if (check->runs && check->begun_ms == begun_ms) {
        result = (struct error)ERROR_INIT;
        error_set(&result, STATUS_FAILED_PRECONDITION, "CephFS \"%s\" has not answered for %lld s; see \"ceph status\"",
                  fs->name, (long long)((time_mono_ms() - begun_ms) / 1000));
    }
    pthread_mutex_unlock(&checks.lock.mutex);
    if (result.code == STATUS_OK) {
        return STATUS_OK;
    }
    *err = result;
    return (int)err->code;
}

int cephfs__connect(const struct cephfs *fs, const struct host *host, struct error *err)
{
    return await_check(fs, host, true, CEPHFS_TAKEOVER_MS, err);
}

bool cephfs__answers(const struct cephfs *fs)
{
    return await_check(fs, NULL, false, SHUTDOWN_ANSWER_MS, ERROR_IGNORED) == STATUS_OK;
}
