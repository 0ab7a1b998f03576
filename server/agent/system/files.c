/* See files.h. */
#include "files.h"

#include "proto/core/core.h"
#include "server/agent/system/limits.h"
#include "shared_commits.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

int host__sync_dir(const char *path, struct error *err)
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0 || (!shared_commits__await(fd) && fsync(fd) < 0)) {
        error_errno(err, errno, "Failed to write %s to disk", path);
        if (fd >= 0)
            close(fd);
        return (int)err->code;
    }
    close(fd);
    return STATUS_OK;
}

void host__sync_removal(const char *path)
{
    struct error err = ERROR_INIT;
    char *parent = xasprintf("%.*s", (int)(strrchr(path, '/') - path), path);
    if (host__sync_dir(parent, &err) != STATUS_OK)
        log_warn("removal.sync", "path=%s text=\"%s\"", path, err.text);
    free(parent);
}

int host__check_space(int fd, int64_t *unchecked, size_t len, const char *what, struct error *err)
{
    struct statvfs disk;
    bool look = *unchecked == 0;
    *unchecked = *unchecked + (int64_t)len < IMAGE_FREE_CHECK_BYTES ? *unchecked + (int64_t)len : 0;
    if (!look || fstatvfs(fd, &disk) != 0 || disk.f_bavail * disk.f_frsize >= IMAGE_FREE_BYTES_MIN)
        return STATUS_OK;
    return error_because(err, CAUSE_NO_SPACE, STATUS_RESOURCE_EXHAUSTED, "No space left for %s", what);
}
