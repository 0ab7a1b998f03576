/* See image_volumes.h. In a pool whose driver clones in constant time, the first instance of an image unpacks it, and
 * the others are clones. The volume is removed with the image file. A shared pool has one such volume for all members,
 * whose removal the leader requests. */
#include "image_volumes.h"

#include "server/agent/storage/drivers/raw_images.h"
#include "server/agent/system/helper_cancel.h"
#include "server/agent/system/host_context.h"
#include "volumes.h"
#include <dirent.h>
#include <stdlib.h>
#include <unistd.h>

enum { CANCEL_POLL_S = 1 };

static int volume_exists(const struct pool *pool, const char *path, bool *there, struct error *err)
{
    if (pool->driver->image_exists)
        return pool->driver->image_exists(pool, path, there, err);
    *there = access(path, F_OK) == 0;
    return STATUS_OK;
}

static char *volume_path(const char *pool, const char *fingerprint)
{
    return xasprintf("%s/%s/%s", pool, volumes__folder(VOLUME_FOLDERS - 1), fingerprint);
}

static int lock_unless_cancelled(pthread_mutex_t *lock, struct error *err)
{
    struct timespec deadline;
    do {
        if (helpers_check_call(err) != STATUS_OK) {
            return (int)err->code;
        }
        clock_gettime(CLOCK_REALTIME, &deadline);
        deadline.tv_sec += CANCEL_POLL_S;
    } while (pthread_mutex_timedlock(lock, &deadline) != 0);
    return STATUS_OK;
}

static int get_volume(struct volume_plan plan, const char *fingerprint, char **path, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* concurrent instances of a new image unpack it once */
    const struct pool *pool = plan.pool;
    bool there = false;
    *path = volume_path(pool->folder, fingerprint);
    int status = volume_exists(pool, *path, &there, err);
    if (!status && !there) {
        status = lock_unless_cancelled(&lock, err);
    }
    if (!status && !there) {
        status = volume_exists(pool, *path, &there, err);
        if (!status && !there) {
            plan.path = *path;
            status = volumes__make(&plan, err);
        }
        pthread_mutex_unlock(&lock);
    }
    if (status) {
        free(*path);
        *path = NULL;
    }
    return status;
}

int image_volumes__get(const struct pool *pool, const char *fingerprint,
                       int (*fill)(void *ud, const char *folder, struct error *err), void *ud, char **path,
                       struct error *err)
{
    const struct volume_content content = {NULL, fill, ud};
    return get_volume((struct volume_plan){.pool = pool, .content = &content}, fingerprint, path, err);
}

int image_volumes__get_machine(const struct pool *pool, const char *fingerprint, const struct volume_content *content,
                               char **path, struct error *err)
{
    char *name = xasprintf("%s%s", fingerprint, raw_image__is_wanted(pool) ? RAW_IMAGE_UNPACKED_SUFFIX : "");
    const int status =
        get_volume((struct volume_plan){.pool = pool, .content = content, .machine = true}, name, path, err);
    free(name);
    return status;
}

void image_volumes__drop(struct host *host, const char *fingerprint)
{
    char *pools = xasprintf("%s/storage-pools", host->state_dir);
    DIR *dir = opendir(pools);
    for (struct dirent *entry;
         dir && (entry = readdir(dir));) { /* volumes__clean() handles an unmounted pool when it is mounted */
        if (!host__name_ok(entry->d_name))
            continue;
        struct error err = ERROR_INIT;
        char *folder = pool_dir__default(host, entry->d_name), *path = volume_path(folder, fingerprint);
        char *with_raw = xasprintf("%s" RAW_IMAGE_UNPACKED_SUFFIX, path);
        if (volumes__drop(host, path, &err) || volumes__drop(host, with_raw, &err))
            log_warn("image.clean", "path=%s text=\"%s\"", path, err.text);
        free(folder);
        free(path);
        free(with_raw);
    }
    if (dir)
        closedir(dir);
    free(pools);
}

bool image_volumes__has_file(const struct host *host, const char *fingerprint)
{
    char *path = xasprintf("%s/images/%s", host->state_dir, fingerprint);
    const bool exists = access(path, F_OK) == 0;
    free(path);
    return exists;
}
