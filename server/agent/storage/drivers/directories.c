/* Directories of pools and volumes, and the rules for a directory that an administrator supplies. Any thread. */
#include "drivers.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/expected_mounts.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

char *pool_dir__default(const struct host *host, const char *pool)
{
    return xasprintf("%s/storage-pools/%s", host->state_dir, pool);
}

char *pool_dir__source(const struct host *host, const PoolSpec *spec)
{
    const char *source = pools__key(spec, "source");
    char *path = source ? xstrdup(source) : pool_dir__default(host, spec->name);
    size_t len = strlen(path);
    while (len > 1 && path[len - 1] == '/')
        path[--len] = 0;
    return path;
}

/* The pool would fill the host's own disk, and vanish beneath the mount later. */
static int check_mounted(const char *path, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct expected_mounts mounts = {.arena = &arena};
    const struct expected_mount *absent = expected_mounts_find_absent(&mounts, path);
    if (absent == NULL)
        return STATUS_OK;
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "Source path \"%.200s\" lacks its disk: \"%.200s\" is a mount point in %.100s, but is not "
                     "mounted; mount it on the host",
                     path, absent->directory, absent->origin);
}

int pool_dir__check_source(const struct host *host, const char *path, struct error *err)
{
    char real[PATH_MAX], state[PATH_MAX];
    struct stat st;
    if (path[0] != '/')
        return error_set(err, STATUS_INVALID_ARGUMENT, "Source path must be absolute: \"%.200s\"", path);
    if (stat(path, &st) < 0 || !realpath(path, real) || !realpath(host->state_dir, state))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Source path \"%.200s\" doesn't exist", path);
    if (!S_ISDIR(st.st_mode))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Source path \"%.200s\" isn't a directory", path);
    size_t len = strlen(state);
    if (str_prefix(real, state) && (real[len] == '/' || real[len] == 0))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Source path \"%.200s\" is inside the server's state directory",
                         path);
    return check_mounted(path, err);
}

int pool_dir__remove(struct host *host, const char *path, struct error *err)
{
    json_t *in = json_pack("{s:s}", "path", path);
    if (!in)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Path is not UTF-8: %s", path);
    return host__helper(host, "remove-tree", in, HELPER_REMOVE_SLICE_MS, NULL, err);
}

char *pool_dir__default_for(const struct host *host, const PoolSpec *spec)
{
    return pool_dir__default(host, spec->name);
}

int pool_dir__create_volume(const char *path, struct error *err)
{
    return mkdir(path, 0700) < 0 ? error_errno(err, errno, "Failed to create the volume") : STATUS_OK;
}

int pool_dir__remove_empty(const char *path, struct error *err)
{
    return rmdir(path) < 0 && errno != ENOENT ? error_errno(err, errno, "Failed to remove %s", path) : STATUS_OK;
}
