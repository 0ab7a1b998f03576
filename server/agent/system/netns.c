/* See netns.h. */
#include "netns.h"

#include "proto/core/cleanup.h"

#include <fcntl.h>
#include <sched.h>

static bool enter(const char *path)
{
    if (path == NULL) {
        return unshare(CLONE_NEWNET) == 0;
    }
    AUTO(close_descriptor) const int fd = open(path, O_RDONLY | O_CLOEXEC);
    return fd >= 0 && setns(fd, CLONE_NEWNET) == 0;
}

int netns_run(const char *path, int (*run)(void *ud, struct error *err), void *ud, struct error *err)
{
    AUTO(close_descriptor) const int own = open(NETNS_OWN_PATH, O_RDONLY | O_CLOEXEC);
    /* Entering its own namespace proves that the thread is permitted to return. */
    if (own < 0 || setns(own, CLONE_NEWNET) != 0 || !enter(path)) {
        return error_errno(err, errno, "Failed to enter a network namespace");
    }
    const int status = run(ud, err);
    if (setns(own, CLONE_NEWNET) != 0) {
        core_panic(__FILE__, __LINE__, "cannot return to the host's network namespace: errno %d", errno);
    }
    return status;
}
