/* See kill.h. The monitor is not killed, so that it cleans up and reports that its container has stopped. If it
 * restarts a container that had requested a reboot, the new init is killed too. Only the first scan allocates memory.
 */
#include "kill.h"

#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { TITLE_BYTES_MAX = 4096 + 300, STAT_BYTES_MAX = 1024 };

#define TITLE "[lxc monitor] "

static bool read_proc(int pid, const char *file, char *out, size_t size)
{
    char path[64];
    snprintf(path, sizeof path, "/proc/%d/%s", pid, file);
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    const ssize_t len = fd >= 0 ? read(fd, out, size - 1) : -1;
    if (fd >= 0) {
        close(fd);
    }
    out[len > 0 ? len : 0] = '\0';
    return len > 0;
}

static int parent_of(int pid)
{
    char text[STAT_BYTES_MAX];
    int parent = 0;
    const char *after = read_proc(pid, "stat", text, sizeof text) ? strrchr(text, ')') : NULL;
    return after != NULL && sscanf(after + 1, " %*c %d", &parent) == 1 ? parent : 0;
}

/* If the process is the monitor of a container in this directory, returns the container's name (in `title`). Otherwise
 * returns NULL. */
static const char *monitored_name(int pid, const char *path, char title[TITLE_BYTES_MAX])
{
    const size_t length = strlen(path);
    if (!read_proc(pid, "cmdline", title, TITLE_BYTES_MAX) || strncmp(title, TITLE, strlen(TITLE)) != 0) {
        return NULL;
    }
    const char *at = title + strlen(TITLE);
    return strncmp(at, path, length) == 0 && at[length] == ' ' ? at + length + 1 : NULL;
}

/* Kills through a pidfd, because the PID may have been reused. */
static void kill_child(int pid, int parent)
{
    const int fd = (int)syscall(SYS_pidfd_open, pid, 0);
    if (fd < 0) {
        return;
    }
    if (parent_of(pid) == parent) {
        syscall(SYS_pidfd_send_signal, fd, SIGKILL, NULL, 0);
    }
    close(fd);
}

unsigned kill_children(const struct kill_order *order)
{
    static char title[TITLE_BYTES_MAX];
    static DIR *all;
    unsigned count = 0;
    if (all == NULL) {
        all = opendir("/proc");
    } else {
        rewinddir(all);
    }
    for (struct dirent *entry; all != NULL && (entry = readdir(all)) != NULL;) {
        const int pid = atoi(entry->d_name), parent = pid > 0 ? parent_of(pid) : 0;
        const char *name = parent > 1 ? monitored_name(parent, order->path, title) : NULL;
        if (name == NULL || !order->watched(name)) {
            continue;
        }
        count++;
        order->seen(name);
        if (order->ends) {
            kill_child(pid, parent);
        }
    }
    return count;
}
