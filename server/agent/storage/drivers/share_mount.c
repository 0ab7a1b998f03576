/* The settings and the mount of a share; see share.h. A call into a file system that does not answer cannot be
 * interrupted. Each check therefore has its own thread, which nobody joins; a pool has at most one for the same
 * settings, whose result all callers share. Any thread. */
#include "share.h"

#include "proto/core/cleanup.h"
#include "proto/core/program.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/threads.h"
#include "server/agent/system/tools.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

#define POOLS "/storage-pools/"
#define MOUNTS "/storage-mounts/"

enum {
    SETTINGS_BYTES_MAX = 16384,
    MESSAGES_BYTES_MAX = 1 << 20,
};

/* ---- settings ---- */

static void begin(const char *local, const struct share_kind *kind, struct share *out)
{
    *out = (struct share){.kind = kind};
    arena_init(&out->arena);
    const char *name = strrchr(local, '/') + 1;
    const int state = (int)(name - local) - (int)strlen(POOLS);
    out->local = arena_strdup(&out->arena, local);
    out->mount = arena_printf(&out->arena, "%.*s" MOUNTS "%s", state > 0 ? state : 0, local, name);
    out->root = kind != NULL && kind->root_prefix != NULL
                    ? arena_printf(&out->arena, "%s/%s%s", out->mount, kind->root_prefix, name)
                    : out->mount;
}

void share__close(struct share *fs)
{
    arena_clear(&fs->arena);
}

const struct share_kind *share__kind_of_pool(const char *local)
{
    static const struct share_kind *const kinds[] = {&share_cephfs, &share_nfs, NULL};
    const struct share_kind *const *kind = kinds;
    for (; *kind != NULL; kind++) {
        AUTO(free_memory) char *path = xasprintf("%s/%s", local, (*kind)->settings_file);
        if (access(path, F_OK) == 0) {
            break;
        }
    }
    return *kind;
}

static const char *settings_path(struct share *fs)
{
    return arena_printf(&fs->arena, "%s/%s", fs->local, fs->kind->settings_file);
}

static int read_settings(struct share *fs, struct error *err)
{
    struct buf text = {0};
    if (file_read(settings_path(fs), SETTINGS_BYTES_MAX, &text, err) != STATUS_OK) {
        buf_free(&text);
        return (int)err->code;
    }
    json_auto_t *saved = json_loadb(text.data, text.len, 0, NULL);
    const bool valid = fs->kind->unpack(fs, saved);
    fs->settings = valid ? arena_strdup(&fs->arena, text.data) : NULL;
    buf_free(&text);
    return valid ? STATUS_OK : error_set(err, STATUS_DATA_LOSS, "%s is damaged", settings_path(fs));
}

static int save_settings(struct share *fs, struct error *err)
{
    json_auto_t *packed = fs->kind->pack(fs);
    AUTO(free_memory) char *text = json_dumps(packed, JSON_COMPACT);
    covey_assert(text != NULL); /* all values have been validated */
    if (str_eq(text, fs->settings)) {
        return STATUS_OK;
    }
    fs->settings = arena_strdup(&fs->arena, text);
    if (dir_make(fs->local, 0711, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_write_atomic(settings_path(fs), text, strlen(text), 0600, err);
}

/* The member's ID is that of the creation, because a volume's request can describe the pool for another member. */
int share__from_pool(const struct pool *pool, struct share *out, struct error *err)
{
    const char *member = pools__key(pool->spec, "volatile.ceph.member");
    begin(pool->folder, str_eq(pool->driver->name, "nfs") ? &share_nfs : &share_cephfs, out);
    if (read_settings(out, ERROR_IGNORED) != STATUS_OK) {
        out->member = member != NULL && host__name_ok(member) ? member : "0";
    }
    return out->kind->configure(out, pool->spec, err) == STATUS_OK ? save_settings(out, err) : (int)err->code;
}

int share__from_directory(const char *local, struct share *out, struct error *err)
{
    begin(local, share__kind_of_pool(local), out);
    if (out->kind == NULL) {
        error_set(err, STATUS_NOT_FOUND, "%s has no storage pool", local);
        return STATUS_NOT_FOUND;
    }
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

int share__from_volume(const char *path, struct share *out, struct error *err)
{
    AUTO(free_memory) char *pool = pool_of_volume(path);
    return share__from_directory(pool, out, err);
}

bool share__has_volume(const char *path)
{
    AUTO(free_memory) char *pool = pool_of_volume(path);
    return share__kind_of_pool(pool) != NULL;
}

const char *share__path(struct share *fs, const char *directory, const char *name)
{
    return arena_printf(&fs->arena, "%s/%s%s%s", fs->root, directory, name != NULL ? "/" : "",
                        name != NULL ? name : "");
}

/* The client looks up a directory's entries again once it sees that the directory has changed. */
void share__refresh(const struct share *fs, const char *directory)
{
    struct statx unused;
    if (fs->kind->caches_names && statx(AT_FDCWD, directory, AT_STATX_FORCE_SYNC, STATX_BASIC_STATS, &unused) != 0 &&
        errno == ENOENT && strlen(directory) > strlen(fs->mount)) {
        AUTO(free_memory) char *path = xstrdup(directory);
        for (char *slash = path + strlen(fs->mount); slash != NULL; slash = strchr(slash + 1, '/')) {
            *slash = '\0'; /* the cache may also have that a parent is missing */
            (void)statx(AT_FDCWD, path, AT_STATX_FORCE_SYNC, STATX_BASIC_STATS, &unused);
            *slash = '/';
        }
    }
}

/* ---- mounting ---- */

static bool inspect_cached(const char *path, struct statx *out)
{
    return statx(AT_FDCWD, path, AT_SYMLINK_NOFOLLOW | AT_STATX_DONT_SYNC, 0, out) == 0;
}

bool share__is_mounted(const char *path)
{
    struct statx info;
    if (!inspect_cached(path, &info)) {
        return errno != ENOENT; /* a mount whose client has died */
    }
    return (info.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
}

/* The pool's own mount outlasts those of its volumes, unless it has been replaced. */
static bool may_be_last(const struct share *fs, const char *path)
{
    struct statx own, pool;
    return str_eq(path, fs->mount) || !inspect_cached(path, &own) || !inspect_cached(fs->mount, &pool) ||
           own.stx_dev_major != pool.stx_dev_major || own.stx_dev_minor != pool.stx_dev_minor;
}

int share__detach(const struct share *fs, const char *path, struct error *err)
{
    if (fs->kind->detach_last != NULL && share__is_mounted(path) && may_be_last(fs, path) &&
        fs->kind->detach_last(path, err) != STATUS_OK) {
        return (int)err->code;
    }
    while (umount2(path, MNT_DETACH | UMOUNT_NOFOLLOW) == 0) {
    }
    return errno == EINVAL || errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to unmount %s", path);
}

/* Only root may pass the parent of the mount point, because volumes can have set-user-ID programs. */
int share__clear_mount_point(struct share *fs, struct error *err)
{
    const char *parent = arena_strndup(&fs->arena, fs->mount, (size_t)(strrchr(fs->mount, '/') - fs->mount));
    if (share__detach(fs, fs->mount, err) != STATUS_OK || dir_make(parent, 0700, err) != STATUS_OK) {
        return (int)err->code;
    }
    return dir_make(fs->mount, 0700, err);
}

int share__run_client(const char *const argv[], int64_t timeout_ms, struct error *err)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C", NULL};
    struct process_result result = {0};
    char cause[PROGRAM_CAUSE_BYTES];
    int status = process_run(argv, env, NULL, MESSAGES_BYTES_MAX, timeout_ms, &result, err);
    if (status == STATUS_OK && result.exit_code != 0) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "%s",
                           program_cause(result.err.len > 0 ? result.err.data : result.out.data, cause));
    }
    process_result_free(&result);
    return status;
}

/* ---- checking ---- */

struct check {
    struct check *next;
    char *local, *settings;
    bool runs, may_mount;
    uint64_t number; /* of its runs so far */
    int64_t begun_ms;
    struct error result; /* of the last run that has ended */
    struct share_space space;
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

static void *check_main(void *ud)
{
    struct check *check = ud;
    struct error result = ERROR_INIT;
    struct share_space space = {0};
    struct share fs;
    if (share__from_directory(check->local, &fs, &result) == STATUS_OK) {
        (void)fs.kind->check(&fs, check->may_mount, &space, &result); /* `result` has the status */
    }
    share__close(&fs);
    pthread_mutex_lock(&checks.lock.mutex);
    check->result = result;
    check->space = space;
    check->runs = false;
    pthread_cond_broadcast(&checks.lock.changed);
    pthread_mutex_unlock(&checks.lock.mutex);
    return NULL;
}

/* The caller holds the lock. Entries are never freed, because their threads may not end. */
static struct check *start_check(const struct share *fs, bool may_mount)
{
    struct check *check = checks.list;
    while (check != NULL && !(str_eq(check->local, fs->local) && str_eq(check->settings, fs->settings))) {
        check = check->next;
    }
    if (check == NULL) {
        check = xcalloc(1, sizeof *check);
        *check = (struct check){.next = checks.list, .local = xstrdup(fs->local), .settings = xstrdup(fs->settings)};
        checks.list = check;
    }
    if (check->runs) {
        return check;
    }
    pthread_t thread;
    check->may_mount = may_mount;
    check->number++;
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
int share__check(const struct share *fs, const struct host *host, struct share_wait wait, struct share_space *space,
                 struct error *err)
{
    pthread_once(&checks.once, init_lock);
    pthread_mutex_lock(&checks.lock.mutex);
    const struct check *check = start_check(fs, wait.may_mount);
    const uint64_t number = check->number;
    const int64_t begun_ms = check->begun_ms;
    const int64_t until_ms = begun_ms + (check->result.code == STATUS_OK ? wait.limit_ms : wait.again_ms);
    while (check->runs && check->number == number && time_mono_ms() < until_ms && (host == NULL || !host->stopping)) {
        waitable_lock_wait(&checks.lock, HOST_WAIT_SLICE_MS);
    }
    struct error result = check->result;
    if (check->runs && check->number == number) {
        result = (struct error)ERROR_INIT;
        (void)fs->kind->report_silence(fs, time_mono_ms() - begun_ms, &result);
    }
    if (space != NULL) {
        *space = check->space;
    }
    pthread_mutex_unlock(&checks.lock.mutex);
    if (result.code == STATUS_OK) {
        return STATUS_OK;
    }
    *err = result;
    return (int)err->code;
}

int share__connect(const struct share *fs, const struct host *host, struct error *err)
{
    return share__check(fs, host, fs->kind->wait, NULL, err);
}
