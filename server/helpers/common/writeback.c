/* A volume is complete only when all of it is on disk. One sync at the end would take long, so a background thread
 * syncs while data is still arriving. At most one such thread runs at a time. */
#include "writeback.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <sys/stat.h>
#include <unistd.h>

static atomic_bool busy;

/* An error is ignored here. The final sync reports it again, because its descriptor was opened earlier. */
static void *sync_in_background(void *ud)
{
    const int fd = (int)(intptr_t)ud;
    (void)syncfs(fd);
    close(fd);
    atomic_store(&busy, false);
    return NULL;
}

void helper__start_writeback(int fd)
{
    pthread_t thread;
    if (fd < 0) {
        return;
    }
    if (atomic_exchange(&busy, true)) {
        close(fd);
    } else if (pthread_create(&thread, NULL, sync_in_background, (void *)(intptr_t)fd) == 0) {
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
        status = error_errno(err, errno, "Failed to write the volume's root directory to disk");
    }
    if (fd >= 0) {
        close(fd);
    }
    return status;
}
