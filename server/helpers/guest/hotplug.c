/* Brings online the CPUs and memory that the host adds. Linux leaves that to user space, and most distributions have no
 * rule for it. The host's balloon counts added memory as usable, so a guest that left it offline would even shrink.
 * This runs in a process of its own, because the kernel can take seconds. */
#include "agent.h"
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <glob.h>
#include <linux/netlink.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <unistd.h>

#define ADDED "add@"
#define CPUS "/devices/system/cpu/cpu[0-9]*"
#define MEMORY_BLOCKS "/devices/system/memory/memory[0-9]*"

enum { KERNEL_EVENTS_GROUP = 1, EVENT_BYTES_MAX = 4096, QUEUE_BYTES = 4 << 20 };

/* The kernel accepts this for a device that is already online. */
static void bring_online(const char *directory)
{
    char *path = xasprintf("%s/online", directory);
    const int fd = open(path, O_WRONLY | O_CLOEXEC);
    if (fd >= 0) { /* without the file, the device is always online */
        if (write(fd, "1", 1) < 0) {
            log_warn("agent.online", "path=%s errno=%d", path, errno);
        }
        close(fd);
    }
    free(path);
}

static void bring_all_memory_online(void)
{
    glob_t blocks;
    if (glob("/sys" MEMORY_BLOCKS, 0, NULL, &blocks) == 0) {
        for (size_t i = 0; i < blocks.gl_pathc; i++) {
            bring_online(blocks.gl_pathv[i]);
        }
        globfree(&blocks);
    }
}

/* An event begins with the text "ACTION@PATH". */
static void handle_event(const char *event)
{
    if (fnmatch(ADDED CPUS, event, FNM_PATHNAME) == 0 || fnmatch(ADDED MEMORY_BLOCKS, event, FNM_PATHNAME) == 0) {
        char *directory = xasprintf("/sys%s", event + strlen(ADDED));
        bring_online(directory);
        free(directory);
    }
}

/* Returns only after an error. A reboot keeps added memory, which is then offline again. It brings all CPUs online, so
 * one that is offline at this point is the guest's own choice. */
static void follow_events(void)
{
    static const struct sockaddr_nl address = {.nl_family = AF_NETLINK, .nl_groups = KERNEL_EVENTS_GROUP};
    const int fd = socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC, NETLINK_KOBJECT_UEVENT), queue = QUEUE_BYTES;
    if (fd < 0 || bind(fd, (const struct sockaddr *)&address, sizeof address) < 0) {
        return;
    }
    (void)setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, &queue, sizeof queue); /* an overflow is handled below */
    bring_all_memory_online();
    for (;;) {
        char event[EVENT_BYTES_MAX];
        const ssize_t length = recv(fd, event, sizeof event - 1, 0);
        if (length >= 0) {
            event[length] = '\0';
            handle_event(event);
        } else if (errno == ENOBUFS) {
            bring_all_memory_online();
        } else if (errno != EINTR) {
            return;
        }
    }
}

void hotplug__start(void)
{
    const pid_t parent = getpid(), pid = fork();
    if (pid > 0) {
        return;
    }
    if (pid == 0 && prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && getppid() == parent) {
        closefrom(STDERR_FILENO + 1); /* the port, and the lock that a second agent waits for */
        follow_events();
    }
    log_warn("agent.hotplug", "errno=%d", errno);
    if (pid == 0) {
        _exit(1);
    }
}
