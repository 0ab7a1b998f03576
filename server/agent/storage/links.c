/* Symbolic links that let users and scripts find volumes by name, as in LXD. covey never follows them. A failure is
 * logged and leaves no link. Any thread.
 *
 * The root of an instance: storage-pools/POOL/containers/INSTANCE and containers/INSTANCE/rootfs
 * A custom volume: storage-pools/POOL/custom/PROJECT_VOLUME, with the volume's owner
 * A snapshot of an instance: snapshots/INSTANCE/SNAPSHOT
 * A backup of a custom volume: backups/custom/POOL/PROJECT_VOLUME/BACKUP */
#include "links.h"

#include "link_index.h"
#include "pools.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/drivers/layout.h"
#include "storage_state.h"
#include "volumes.h"
#include <dirent.h>
#include <errno.h>
#include <libgen.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

typedef Covey__Internal__V1__VolumeName VolumeName;

/* Scripts read the owner of a custom volume without following the link. */
static void copy_owner(const char *folder, const char *name)
{
    char *path = xasprintf("%s/%s", folder, name);
    struct stat st;
    if (stat(path, &st) == 0 && lchown(path, st.st_uid, st.st_gid) < 0) {
        log_warn("host.links", "path=%s errno=%d", path, errno);
    }
    free(path);
}

void links__follow_owner(const char *volume)
{
    char *folder = xasprintf("%.*s", (int)(strrchr(volume, '/') - volume), volume);
    DIR *dir = opendir(folder);
    for (const struct dirent *entry; dir != NULL && (entry = readdir(dir)) != NULL;) {
        char *path = xasprintf("%s/%s", folder, entry->d_name);
        char *id = entry->d_type == DT_LNK ? link_volume_id(path) : NULL;
        if (str_eq(id, strrchr(volume, '/') + 1)) {
            copy_owner(folder, entry->d_name);
        }
        free(id);
        free(path);
    }
    if (dir != NULL) {
        closedir(dir);
    }
    free(folder);
}

static bool name_ok(const char *name)
{
    return *name != '\0' && !str_eq(name, ".") && !str_eq(name, "..") && !str_prefix(name, VOLUME_UNFINISHED) &&
           strchr(name, '/') == NULL && strlen(name) <= NAME_MAX;
}

/* Only root may reach the files of a privileged container, because they may include set-user-ID programs. */
static void restrict_access(const char *run, const char *rootfs)
{
    struct stat st;
    if (stat(rootfs, &st) == 0 && chmod(run, st.st_uid == 0 ? 0100 : 0711) < 0) {
        log_warn("host.links", "path=%s errno=%d", run, errno);
    }
}

void links__set_run(const char *run, const char *rootfs)
{
    if (dir_make(run, 0711, ERROR_IGNORED) == STATUS_OK) {
        char *path = xasprintf("%s/rootfs", run);
        link_replace(path, rootfs);
        restrict_access(run, rootfs);
        free(path);
    }
}

char *links__read_run(const char *run)
{
    char target[PATH_MAX], *path = xasprintf("%s/rootfs", run);
    const ssize_t length = access(path, F_OK) == 0 ? readlink(path, target, sizeof target) : -1;
    free(path);
    return length > 0 ? xasprintf("%.*s", (int)length, target) : NULL;
}

bool links_name_is_stale(const struct host *host, const char *key)
{
    char target[PATH_MAX] = "", *run = runtime_directory(host, key), *path = xasprintf("%s/rootfs", run);
    struct stat st;
    bool is_stale = false;
    if (readlink(path, target, sizeof target - 1) > 0) { /* POOL/containers/ID/rootfs */
        const char *roots = dirname(dirname(target));
        char *named = xasprintf("%s/%s", roots, key);
        is_stale = stat(roots, &st) == 0 && lstat(named, &st) < 0 && errno == ENOENT;
        free(named);
    }
    free(path);
    free(run);
    return is_stale;
}

static void set_root(const struct host *host, const struct pool *pool, const char *id, const char *name)
{
    char *folder = xasprintf("%s/containers", pool->folder), *run = runtime_directory(host, name);
    char *target = xasprintf("%s/%s/rootfs", folder, id);
    link_index_set(host->storage->links, &(struct link_scope){folder, false}, id, name_ok(name) ? name : NULL, id);
    if (name_ok(name)) {
        links__set_run(run, target);
    }
    free(folder);
    free(run);
    free(target);
}

static void set_custom(const struct pool *pool, const char *id, const char *name)
{
    char *folder = xasprintf("%s/custom", pool->folder), *target = xasprintf("%s/rootfs", id);
    link_index_set(pool->host->storage->links, &(struct link_scope){folder, false}, id, name_ok(name) ? name : NULL,
                   target);
    if (name_ok(name)) {
        copy_owner(folder, name);
    }
    free(folder);
    free(target);
}

/* Sets the link "OBJECT/NAME" in the directory `all`, which has a subdirectory for each object. */
static void set_nested(const struct host *host, const char *all, const char *id, const char *name, const char *target)
{
    const char *slash = strchr(name, '/');
    char *object = xasprintf("%.*s", slash != NULL ? (int)(slash - name) : 0, name);
    const bool valid = slash != NULL && name_ok(object) && name_ok(slash + 1);
    link_index_set(host->storage->links, &(struct link_scope){all, true}, id, valid ? name : NULL, target);
    free(object);
}

static void set_snapshot(const struct host *host, const struct pool *pool, const char *id, const char *name)
{
    char *all = xasprintf("%s/snapshots", host->state_dir), *target = xasprintf("%s/snapshots/%s", pool->folder, id);
    set_nested(host, all, id, name, target);
    free(all);
    free(target);
}

static void set_backup(const struct host *host, const struct pool *pool, const char *id, const char *name)
{
    char *custom = xasprintf("%s/backups/custom", host->state_dir);
    char *all = xasprintf("%s/%s", custom, pool->spec->name), *target = xasprintf("%s/backups/%s", host->state_dir, id);
    if (dir_make(custom, 0700, ERROR_IGNORED) == STATUS_OK) {
        set_nested(host, all, id, name, target);
    }
    free(custom);
    free(all);
    free(target);
}

void links__tidy_backups(const struct host *host)
{
    char *custom = xasprintf("%s/backups/custom", host->state_dir);
    DIR *dir = opendir(custom);
    for (const struct dirent *entry; dir != NULL && (entry = readdir(dir)) != NULL;) {
        char *all = xasprintf("%s/%s", custom, entry->d_name);
        if (entry->d_name[0] != '.') {
            link_index_prune(host->storage->links, &(struct link_scope){all, true});
            rmdir(all); /* fails unless it is empty */
        }
        free(all);
    }
    if (dir != NULL) {
        closedir(dir);
    }
    rmdir(custom);
    free(custom);
}

void links__tidy(const struct host *host, const char *volume)
{
    const char *id = strrchr(volume, '/') + 1;
    char *folder = xasprintf("%.*s", (int)(id - 1 - volume), volume);
    char *snapshots = xasprintf("%s/snapshots", host->state_dir);
    const bool is_snapshot = str_eq(strrchr(folder, '/'), "/snapshots");
    const struct link_scope scope = {is_snapshot ? snapshots : folder, is_snapshot};
    if (str_eq(id, LINKS_ANY_VOLUME)) {
        link_index_prune(host->storage->links, &scope);
    } else {
        link_index_drop(host->storage->links, &scope, id);
    }
    free(snapshots);
    free(folder);
}

static void remove_run_link(const struct host *host, const char *id, const char *name)
{
    char *run = runtime_directory(host, name), *path = xasprintf("%s/rootfs", run), *named = link_volume_id(path);
    if (str_eq(named, id) && access(path, F_OK) < 0 && unlink(path) == 0) {
        rmdir(run); /* fails unless it is empty */
    }
    free(named);
    free(path);
    free(run);
}

/* The volume's removal may come at any time, and deletes only the link that exists then. */
static void set_volume(const struct host *host, const struct pool *pool, Covey__Internal__V1__VolumeKind kind,
                       const char *id, const char *name)
{
    const bool is_root = kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_ROOT;
    const bool is_custom = kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM;
    char *volume = xasprintf("%s/%s/%s", pool->folder, is_root ? "containers" : is_custom ? "custom" : "snapshots", id);
    if (volumes__was_removed(volume)) { /* the name may belong to another volume by now */
        free(volume);
        return;
    }
    if (is_root) {
        set_root(host, pool, id, name);
    } else if (is_custom) {
        set_custom(pool, id, name);
    } else {
        set_snapshot(host, pool, id, name);
    }
    if (volumes__was_removed(volume)) {
        links__tidy(host, volume);
        if (is_root && name_ok(name)) {
            remove_run_link(host, id, name);
        }
    }
    free(volume);
}

int links__set(struct host *host, const Covey__Internal__V1__VolumeNames *names_of, struct error *err)
{
    struct pool pool;
    int status = pool__open(host, names_of->pool, &pool, err);
    /* A link into a network file system could block the work on all others. */
    for (size_t i = 0; i < names_of->n_names && status == STATUS_OK && !pool.driver->concurrent; i++) {
        const VolumeName *one = names_of->names[i];
        if (!host__name_ok(one->id)) {
            status = error_set(err, STATUS_INVALID_ARGUMENT, "Invalid volume ID");
        } else if (one->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_BACKUP) {
            set_backup(host, &pool, one->id, one->name);
        } else {
            set_volume(host, &pool, one->kind, one->id, one->name);
        }
    }
    pool__close(&pool);
    return status;
}

void links__set_root(struct host *host, const InstanceSpec *spec)
{
    char *id = instances__id(spec), *key = instances__key(spec->project, spec->name);
    struct pool pool;
    if (pool__open(host, spec->pool, &pool, ERROR_IGNORED) == STATUS_OK) {
        set_volume(host, &pool, COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_ROOT, id, key);
    }
    pool__close(&pool);
    free(id);
    free(key);
}
