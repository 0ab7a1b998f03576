/* Removes what a leader left behind when it died before recording it: image files, and the directories of unfinished
 * pools. The current leader lists what it knows. */
#include "unknown.h"

#include "server/agent/images/images.h"
#include "server/agent/system/host_context.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

static int remove_unrecorded_pools(const struct host *host, char *const *known, size_t count, struct error *err)
{
    char *path = xasprintf("%s/storage-pools", host->state_dir);
    DIR *pools = opendir(path);
    const int status = pools != NULL ? STATUS_OK : error_errno(err, errno, "Failed to list %s", path);
    free(path);
    if (pools == NULL) {
        return status;
    }
    for (const struct dirent *entry; (entry = readdir(pools)) != NULL;) {
        struct stat st;
        const bool abandoned = entry->d_name[0] != '.' && !host__name_listed(entry->d_name, known, count) &&
                               fstatat(dirfd(pools), entry->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0 &&
                               time(NULL) - st.st_mtime > UNKNOWN_S_MIN;
        /* The removal fails for a directory that has content or is a mount point. */
        if (abandoned && unlinkat(dirfd(pools), entry->d_name, AT_REMOVEDIR) == 0) {
            log_info("host.unknown", "pool=%s text=\"removed an empty directory that the database has no record of\"",
                     entry->d_name);
        }
    }
    closedir(pools);
    return STATUS_OK;
}

int unknown__remove(struct host *host, const Covey__Internal__V1__RemoveUnknownRequest *request, struct error *err)
{
    const int images = images__remove_unrecorded(host, request->images, request->n_images, err);
    const int pools =
        remove_unrecorded_pools(host, request->pools, request->n_pools, images == STATUS_OK ? err : ERROR_IGNORED);
    return images != STATUS_OK ? images : pools;
}
