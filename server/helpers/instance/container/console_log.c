/* See console_log.h. liblxc garbles output at each of its rotations. As in init_exit.c, this file provides
 * the write() that liblxc calls, and rotates before liblxc would. Errors are dropped, because the container must run
 * on a full disk too. */
#include "console_log.h"

#include "proto/core/core.h"
#include "server/helpers/common/console_index.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>

enum { PLAIN_BYTES_MAX = 128 << 10, INDEXED_BYTES_MAX = 4 << 20 }; /* of each file */

static struct {
    pid_t monitor;
    char *log, *older_log, *index, *older_index;
    bool is_indexed, index_is_full;
    time_t recorded_s;
} console;

void console_log__watch(const char *lxc_log)
{
    const char *slash = strrchr(lxc_log, '/');
    if (slash == NULL) {
        return;
    }
    console.log = xasprintf("%.*s/" CONSOLE_LOG, (int)(slash - lxc_log), lxc_log);
    console.index = xasprintf("%.*s/" CONSOLE_INDEX, (int)(slash - lxc_log), lxc_log);
    console.older_log = xasprintf("%s.1", console.log);
    console.older_index = xasprintf("%s.1", console.index);
    console.is_indexed = access(console.index, F_OK) == 0;
    console.monitor = getpid();
}

static int open_file(const char *path)
{
    return open(path, O_RDWR | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0600);
}

/* Records the time of the byte at `offset`, and returns its position. An empty index begins at `first`. */
static int64_t record_time(int64_t offset, int64_t first)
{
    const int index = open_file(console.index);
    const int64_t known = console_record_read(index, 0).position, position = (known != 0 ? known : first) + offset;
    console.recorded_s = time(NULL);
    if (index < 0) {
        return position;
    }
    if (known == 0 && offset > 0) { /* the log is older than its index */
        dprintf(index, CONSOLE_RECORD_FORMAT, 0LL, (long long)first);
    }
    dprintf(index, CONSOLE_RECORD_FORMAT, (long long)console.recorded_s, (long long)position);
    console.index_is_full = lseek(index, 0, SEEK_END) >= INDEXED_BYTES_MAX;
    close(index);
    return position;
}

static void rotate(int fd, int64_t size)
{
    if (rename(console.log, console.older_log) < 0) {
        return;
    }
    if (console.is_indexed) {
        const int64_t end = record_time(size, time_unix_ns());
        rename(console.index, console.older_index);
        record_time(0, end);
    }
    const int next = open_file(console.log);
    if (next < 0) {
        rename(console.older_index, console.index);
        rename(console.older_log, console.log);
        return;
    }
    dup3(next, fd, O_CLOEXEC);
    close(next);
}

// NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name): the C library's names are reserved
ssize_t write(int fd, const void *data, size_t size)
{
    struct stat file, log;
    const int saved = errno;
    const bool is_log = console.monitor != 0 && console.monitor == getpid() && fstat(fd, &file) == 0 &&
                        S_ISREG(file.st_mode) && stat(console.log, &log) == 0 && file.st_ino == log.st_ino &&
                        file.st_dev == log.st_dev;
    if (is_log && (console.index_is_full ||
                   (size_t)file.st_size + size > (console.is_indexed ? INDEXED_BYTES_MAX : PLAIN_BYTES_MAX))) {
        rotate(fd, file.st_size);
    } else if (is_log && console.is_indexed && (file.st_size == 0 || time(NULL) != console.recorded_s)) {
        record_time(file.st_size, time_unix_ns());
    }
    errno = saved;
    return syscall(SYS_write, fd, data, size);
}
