/* A volume counts when all of it is on the disk. Disks take their time for that, and all of it at once when they are told
 * at the end: so they are told while more arrives, by a thread that waits for them. At most one at a time. */
#include "server/helpers/common/helper.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <sys/stat.h>
#include <unistd.h>

static atomic_bool busy;

/* An error is told at the end again, as that asks by a descriptor which was there before. */
static void *write_out(void *ud)
{
    const int fd = (int)(intptr_t)ud;
    (void)syncfs(fd);
    close(fd);
    atomic_store(&busy, false);
    return NULL;
}

void helper__write_early(int fd)
{
    pthread_t thread;
    if (fd < 0) {
        return;
    }
    if (atomic_exchange(&busy, true)) {
        close(fd);
    } else if (pthread_create(&thread, NULL, write_out, (void *)(intptr_t)fd) == 0) {
        pthread_detach(thread);
    } else {
        close(fd);
        atomic_store(&busy, false);
    }
}

int helper__sync_volume(int volume, struct error *err)
{
    struct stat all, root;
    int status = syncfs(volume) < 0 ? error_errno(err, errno, "Failed to write the volume to disk") : STATUS_OK;
    const int fd = status == STATUS_OK ? openat(volume, "rootfs", O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW) : -1;
    if (fd >= 0 && (fstat(volume, &all) < 0 || fstat(fd, &root) < 0 || all.st_dev != root.st_dev) && syncfs(fd) < 0) {
        status = error_errno(err, errno, "Failed to write the volume's root folder to disk");
    }
    if (fd >= 0) {
        close(fd);
    }
    return status;
}
