/* What no record of the cluster names: image files that were fetched or uploaded, and folders of pools that were being made,
 * when their leader died. The leader says what it knows of. A file is marked when that is first seen, and goes a day later:
 * whoever restores a database, perhaps a wrong one first, has time. Thread: the call's. */
#include "host_private.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <time.h>
#include <unistd.h>

#define MARK "trusted.covey.unnamed" /* unix s */

static bool is_named(const char *name, char *const *names, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (strcmp(names[i], name) == 0) {
            return true;
        }
    }
    return false;
}

void unknown__unmark(const char *path)
{
    if (removexattr(path, MARK) < 0 && errno != ENODATA && errno != ENOTSUP) {
        log_warn("host.unknown", "path=%s errno=%d", path, errno);
    }
}

/* Seconds since the file was first seen without a record. On a file system that takes no marks it stays. */
static int64_t unnamed_for(const char *path)
{
    char text[32] = "";
    const int64_t now = time(NULL);
    int64_t since = now;
    if (getxattr(path, MARK, text, sizeof text - 1) > 0 && parse_i64(text, 0, INT64_MAX, &since) == 0) {
        return now - since;
    }
    const int size = snprintf(text, sizeof text, "%lld", (long long)now);
    if (setxattr(path, MARK, text, (size_t)size, 0) < 0) {
        log_info("host.unknown", "path=%s errno=%d", path, errno);
    }
    return 0;
}

static void look_at_images(struct host *host, DIR *all, const Covey__Internal__V1__RemoveUnknownRequest *known)
{
    for (struct dirent *entry; (entry = readdir(all)) != NULL;) {
        if (!images__fingerprint_ok(entry->d_name)) {
            continue;
        }
        struct error err = ERROR_INIT;
        char *path = xasprintf("%s/images/%s", host->state_dir, entry->d_name);
        pthread_mutex_lock(&host->image_names); /* nobody takes it between the look and the removal */
        if (is_named(entry->d_name, known->images, known->n_images)) {
            unknown__unmark(path);
        } else if (unnamed_for(path) > UNKNOWN_S_MIN) {
            host_image_delete(host, entry->d_name, &err);
            log_info("host.unknown", "image=%.12s text=\"removed: no record names it\" error=\"%s\"", entry->d_name,
                     err.text);
        }
        pthread_mutex_unlock(&host->image_names);
        free(path);
    }
}

static void look_at_pools(DIR *all, const Covey__Internal__V1__RemoveUnknownRequest *known)
{
    for (struct dirent *entry; (entry = readdir(all)) != NULL;) {
        struct stat st;
        if (entry->d_name[0] != '.' && !is_named(entry->d_name, known->pools, known->n_pools) &&
            fstatat(dirfd(all), entry->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0 &&
            time(NULL) - st.st_mtime > UNKNOWN_S_MIN && /* never one that holds something, or is mounted */
            unlinkat(dirfd(all), entry->d_name, AT_REMOVEDIR) == 0) {
            log_info("host.unknown", "pool=%s text=\"empty folder removed: no record names it\"", entry->d_name);
        }
    }
}

int unknown__remove(struct host *host, const Covey__Internal__V1__RemoveUnknownRequest *request, struct error *err)
{
    char *images = xasprintf("%s/images", host->state_dir), *pools = xasprintf("%s/storage-pools", host->state_dir);
    DIR *image_folder = opendir(images), *pool_folder = opendir(pools);
    if (image_folder == NULL || pool_folder == NULL) {
        error_errno(err, errno, "Failed to list images and pools");
    }
    if (image_folder != NULL) {
        look_at_images(host, image_folder, request);
        closedir(image_folder);
    }
    if (pool_folder != NULL) {
        look_at_pools(pool_folder, request);
        closedir(pool_folder);
    }
    free(images);
    free(pools);
    return (int)err->code;
}
