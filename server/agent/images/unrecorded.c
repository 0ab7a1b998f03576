/* Removes image files that the database has no record of, because their leader died before recording them. A file is
 * marked when this is first noticed and removed a day later. That leaves time to restore the right database after a
 * wrong one. */
#include "image_store.h"
#include "images.h"
#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/xattr.h>
#include <time.h>

#define MARK "trusted.covey.unnamed" /* an extended attribute that holds Unix seconds */

void images__unmark(const char *path)
{
    if (removexattr(path, MARK) < 0 && errno != ENODATA && errno != ENOTSUP) {
        log_warn("host.unknown", "path=%s errno=%d", path, errno);
    }
}

/* Seconds since the file was first seen without a record. On a file system that takes no marks it stays. */
static int64_t seconds_unrecorded(const char *path)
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

static void check_image(struct host *host, const char *fingerprint, bool recorded)
{
    struct error err = ERROR_INIT;
    char *path = xasprintf("%s/images/%s", host->state_dir, fingerprint);
    pthread_mutex_lock(&host->images->names); /* prevents a claim between the check and the removal */
    if (recorded) {
        images__unmark(path);
    } else if (seconds_unrecorded(path) > UNKNOWN_S_MIN) {
        host_image_delete(host, fingerprint, &err);
        log_info("host.unknown", "image=%.12s text=\"removed because the database has no record of it\" error=\"%s\"",
                 fingerprint, err.text);
    }
    pthread_mutex_unlock(&host->images->names);
    free(path);
}

int images__remove_unrecorded(struct host *host, char *const *known, size_t count, struct error *err)
{
    char *path = xasprintf("%s/images", host->state_dir);
    DIR *directory = opendir(path);
    const int status = directory != NULL ? STATUS_OK : error_errno(err, errno, "Failed to list %s", path);
    free(path);
    if (directory == NULL) {
        return status;
    }
    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
        if (images__fingerprint_ok(entry->d_name)) {
            check_image(host, entry->d_name, host__name_listed(entry->d_name, known, count));
        }
    }
    closedir(directory);
    return STATUS_OK;
}
