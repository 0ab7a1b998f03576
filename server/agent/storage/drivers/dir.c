/* The `dir` driver: volumes are plain directories, which are copied file by file. Size limits apply only if the file
 * system has project quotas. dir_xfs.c has the variant with a file system of its own. Any thread. */
#include "drivers.h"
#include "project_quota.h"
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

static int check_usable(char **version, struct error *err)
{
    if (version)
        *version = xstrdup("1");
    return STATUS_OK;
}

static int create_pool(const struct pool *pool, struct pool_answer answer[POOL_ANSWER_KEYS], struct error *err)
{
    char *own = pool_dir__default(pool->host, pool->spec->name);
    int status =
        str_eq(own, pool->folder) ? dir_make(own, 0711, err) : pool_dir__check_source(pool->host, pool->folder, err);
    free(own);
    if (!status)
        answer[0] = (struct pool_answer){"source", xstrdup(pool->folder)};
    return status;
}

static int remove_pool(const struct pool *pool, struct error *err)
{
    char *own = pool_dir__default(pool->host, pool->spec->name);
    int status = str_eq(own, pool->folder) && rmdir(own) < 0 && errno != ENOENT && errno != ENOTEMPTY
                     ? error_errno(err, errno, "Failed to remove %s", own)
                     : STATUS_OK;
    free(own);
    return status;
}

static int create_volume(const struct pool *pool, const char *path, int64_t bytes, struct error *err)
{
    return pool_dir__create_volume(path, err);
}

const struct storage_driver driver_dir = {
    .name = "dir",
    .usable = check_usable,
    .folder = pool_dir__source,
    .create = create_pool,
    .remove = remove_pool,
    .volume_make = create_volume,
    .volume_remove = pool_dir__remove,
    .volume_resize = project_quota_set,
    .volume_used = project_quota_used,
    .volume_limit = project_quota_size,
    .volume_open_disk = disk_file__open,
};
