/* See background.h. The daemon finds such a process by the lock that it holds on a file
 * (server/agent/devices/device_process.h). */
#include "background.h"
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

int helper__detach(const json_t *in, struct error *err)
{
    struct flock lock = {.l_type = F_WRLCK};
    int null = open("/dev/null", O_RDWR | O_CLOEXEC),
        log = open(helper__text(in, "log"), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0600);
    if (null < 0 || log < 0 || setsid() < 0 || chdir("/") < 0 || dup2(null, 0) < 0 || dup2(null, 1) < 0 ||
        dup2(log, 2) < 0) {
        return error_errno(err, errno, "Failed to start the device's process");
    }
    int file = open(helper__text(in, "lock"), O_RDWR | O_CREAT | O_NOFOLLOW, 0600);
    if (file < 0 || fcntl(file, F_SETLK, &lock) < 0) { /* stays open until the process exits, even across exec */
        return error_errno(err, errno, "Failed to lock %s", helper__text(in, "lock"));
    }
    return STATUS_OK;
}
