/* See link_index.h. */
#include "link_index.h"

#include "proto/core/core.h"
#include "server/agent/storage/drivers/layout.h"
#include <dirent.h>
#include <errno.h>
#include <jansson.h>
#include <limits.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

struct link_index {
    pthread_mutex_t lock; /* protects `scopes`, `scanned` and the links themselves */
    json_t *scopes;       /* directory -> volume id -> path of its link */
    json_t *scanned;      /* directory -> "DEVICE:INODE" at its scan, which a disk that appears later changes */
};

struct link_index *link_index_create(void)
{
    struct link_index *index = xcalloc(1, sizeof *index);
    pthread_mutex_init(&index->lock, NULL);
    index->scopes = json_object();
    index->scanned = json_object();
    return index;
}

void link_index_destroy(struct link_index *index)
{
    if (index != NULL) {
        json_decref(index->scopes);
        json_decref(index->scanned);
        pthread_mutex_destroy(&index->lock);
        free(index);
    }
}

char *link_volume_id(const char *path)
{
    char target[PATH_MAX];
    const ssize_t len = readlink(path, target, sizeof target - 1);
    if (len <= 0) {
        return NULL;
    }
    target[len] = '\0';
    char *slash = strrchr(target, '/');
    if (str_eq(slash, "/rootfs")) {
        *slash = '\0';
        slash = strrchr(target, '/');
    }
    return xstrdup(slash != NULL ? slash + 1 : target);
}

static char *parent_of(const char *path)
{
    return xasprintf("%.*s", (int)(strrchr(path, '/') - path), path);
}

static void remove_link(const char *path)
{
    if (unlink(path) < 0 && errno != ENOENT) {
        log_warn("host.links", "path=%s errno=%d", path, errno);
    }
}

/* Calls `visit` with the path of each entry. */
static void each_entry(const char *directory, void (*visit)(const char *path, json_t *links), json_t *links)
{
    DIR *dir = opendir(directory);
    if (dir == NULL) {
        return;
    }
    for (const struct dirent *entry; (entry = readdir(dir)) != NULL;) {
        if (!str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..")) {
            char *path = xasprintf("%s/%s", directory, entry->d_name);
            visit(path, links);
            free(path);
        }
    }
    closedir(dir);
}

static void scan_link(const char *path, json_t *links)
{
    char *id = link_volume_id(path);
    if (id != NULL && access(path, F_OK) < 0) {
        remove_link(path);
    } else if (id != NULL) {
        json_object_set_new_nocheck(links, id, json_string_nocheck(path));
    }
    free(id);
}

static void scan_object(const char *path, json_t *links)
{
    each_entry(path, scan_link, links);
    rmdir(path); /* fails while it has links */
}

static json_t *scan_scope(const struct link_scope *scope)
{
    json_t *links = json_object();
    each_entry(scope->directory, scope->nested ? scan_object : scan_link, links);
    return links;
}

/* Locks the index and returns the links of the scope. */
static json_t *lock_scope(struct link_index *index, const struct link_scope *scope)
{
    pthread_mutex_lock(&index->lock);
    struct stat st;
    json_t *identity = stat(scope->directory, &st) == 0
                           ? json_sprintf("%ju:%ju", (uintmax_t)st.st_dev, (uintmax_t)st.st_ino)
                           : json_null();
    if (!json_equal(json_object_get(index->scanned, scope->directory), identity)) {
        json_object_set_new_nocheck(index->scopes, scope->directory, scan_scope(scope));
        json_object_set_nocheck(index->scanned, scope->directory, identity);
    }
    json_decref(identity);
    return json_object_get(index->scopes, scope->directory);
}

/* Removes the link of a volume, unless its name has gone to another volume. */
static void unlink_volume(json_t *links, const struct link_scope *scope, const char *id)
{
    const char *path = json_string_value(json_object_get(links, id));
    char *named = path != NULL ? link_volume_id(path) : NULL;
    if (path != NULL && str_eq(named, id)) {
        char *object = parent_of(path);
        remove_link(path);
        if (scope->nested) {
            rmdir(object); /* fails while it has links */
        }
        free(object);
    }
    free(named);
    json_object_del(links, id);
}

static bool make_parents(const struct link_scope *scope, const char *path)
{
    char *object = parent_of(path);
    const bool made = dir_make(scope->directory, 0700, ERROR_IGNORED) == STATUS_OK &&
                      dir_make(object, 0700, ERROR_IGNORED) == STATUS_OK;
    free(object);
    return made;
}

void link_index_set(struct link_index *index, const struct link_scope *scope, const char *id, const char *name,
                    const char *target)
{
    char *path = name != NULL ? xasprintf("%s/%s", scope->directory, name) : NULL;
    json_t *links = lock_scope(index, scope);
    if (!str_eq(json_string_value(json_object_get(links, id)), path)) {
        unlink_volume(links, scope, id);
    }
    if (path != NULL && (!scope->nested || make_parents(scope, path))) {
        link_replace(path, target);
        json_object_set_new_nocheck(links, id, json_string_nocheck(path));
    }
    pthread_mutex_unlock(&index->lock);
    free(path);
}

void link_index_drop(struct link_index *index, const struct link_scope *scope, const char *id)
{
    json_t *links = lock_scope(index, scope);
    const char *path = json_string_value(json_object_get(links, id));
    char *named = path != NULL ? link_volume_id(path) : NULL;
    if (path != NULL && (!str_eq(named, id) || access(path, F_OK) < 0)) {
        unlink_volume(links, scope, id);
    }
    pthread_mutex_unlock(&index->lock);
    free(named);
}

void link_index_prune(struct link_index *index, const struct link_scope *scope)
{
    pthread_mutex_lock(&index->lock);
    json_decref(scan_scope(scope));
    json_object_del(index->scopes, scope->directory); /* the directory may be about to be deleted with its pool */
    json_object_del(index->scanned, scope->directory);
    pthread_mutex_unlock(&index->lock);
}

void link_replace(const char *path, const char *target)
{
    if (symlink(target, path) == 0) { /* there was nothing to replace */
        return;
    }
    const char *name = strrchr(path, '/') + 1;
    char digest[65]; /* the name itself may leave no space for a prefix */
    sha256_hex(name, strlen(name), digest);
    char *next = xasprintf("%.*s" VOLUME_UNFINISHED "link-%s", (int)(name - path), path, digest);
    struct stat st;
    const bool may_replace = lstat(path, &st) < 0 || S_ISLNK(st.st_mode);
    unlink(next);
    if (may_replace && (symlink(target, next) < 0 || rename(next, path) < 0)) {
        log_warn("host.links", "path=%s errno=%d", path, errno);
        unlink(next);
    }
    free(next);
}
