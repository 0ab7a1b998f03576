/* Logs whose content a guest controls. They are opened for appending, so that the daemon can empty them. */
#include "parts.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { LOG_BYTES_MAX = 128 << 10 }; /* as for the console of a container */

static int open_file(const struct bounded_log *log)
{
    return openat(log->directory, log->name, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0600);
}

int bounded_log__open(struct bounded_log *log, const char *directory, const char *name, struct error *err)
{
    log->name = name;
    log->directory = open(directory, O_PATH | O_DIRECTORY | O_CLOEXEC);
    log->fd = log->directory >= 0 ? open_file(log) : -1;
    return log->fd >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to open %s/%s", directory, name);
}

static void rotate(struct bounded_log *log)
{
    char *older = xasprintf("%s.1", log->name);
    if (renameat(log->directory, log->name, log->directory, older) < 0) {
        unlinkat(log->directory, log->name, 0);
    }
    free(older);
    close(log->fd);
    log->fd = -1;
}

void bounded_log__write(struct bounded_log *log, const char *data, size_t size)
{
    struct stat st;
    if (log->fd >= 0 && fstat(log->fd, &st) == 0 && (st.st_nlink == 0 || (size_t)st.st_size + size > LOG_BYTES_MAX)) {
        rotate(log);
    }
    if (log->fd < 0) {
        log->fd = open_file(log);
    }
    if (log->fd >= 0 && write(log->fd, data, size) < 0) {
        return; /* The machine must run on a full disk too. */
    }
}
