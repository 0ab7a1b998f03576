/* See output.h. */
#include "output.h"
#include <errno.h>
#include <unistd.h>

bool write_whole(int fd, const void *bytes, size_t len)
{
    const char *at = bytes;
    while (len > 0) {
        ssize_t written = write(fd, at, len);
        if (written < 0 && errno != EINTR) {
            return false;
        }
        if (written > 0) {
            at += written;
            len -= (size_t)written;
        }
    }
    return true;
}
