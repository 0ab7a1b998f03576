/* The agent's part in the guest's boot. An image with the loaders of both LXD and Incus starts two agents. The second
 * one reports readiness when the first has, and takes over if the first exits. */
#include "agent.h"
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#define LOCK_PATH "/run/covey-agent.lock" /* it is empty until the agent is ready */
#define PORTS_DIRECTORY "/sys/class/virtio-ports/"

enum { RETRY_MS = 50, PORT_MS_MAX = 60 * 1000, PORT_NAME_BYTES_MAX = 256 };

static int lock = -1;

static void notify_service_manager(void)
{
    static const char message[] = "READY=1";
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const char *path = getenv("NOTIFY_SOCKET");
    if (path == NULL || path[0] == '\0' || strlen(path) >= sizeof address.sun_path) {
        return;
    }
    memcpy(address.sun_path, path, strlen(path));
    if (path[0] == '@') {
        address.sun_path[0] = '\0';
    }
    const int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || sendto(fd, message, sizeof message - 1, MSG_NOSIGNAL, (const struct sockaddr *)&address,
                         (socklen_t)(offsetof(struct sockaddr_un, sun_path) + strlen(path))) < 0) {
        log_warn("agent.notify", "errno=%d", errno);
    }
    if (fd >= 0) {
        close(fd);
    }
}

void boot__report_ready(void)
{
    notify_service_manager();
    if (ftruncate(lock, 1) < 0) {
        log_warn("agent.ready", "errno=%d", errno);
    }
}

static int become_only_agent(struct error *err)
{
    lock = open(LOCK_PATH, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
    bool ready = false;
    while (lock >= 0 && flock(lock, ready ? LOCK_EX : LOCK_EX | LOCK_NB) < 0) {
        struct stat st;
        if ((errno != EWOULDBLOCK && errno != EINTR) || fstat(lock, &st) < 0) {
            return error_errno(err, errno, "Failed to lock " LOCK_PATH);
        }
        ready = st.st_size > 0;
        if (ready) {
            notify_service_manager();
        } else {
            poll(NULL, 0, RETRY_MS);
        }
    }
    return lock >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to open " LOCK_PATH);
}

/* The links in /dev/virtio-ports need udev, so this reads the names in sysfs. */
static int find_port(void)
{
    glob_t names = {0};
    int port = -1, reason = ENODEV;
    const size_t count = glob(PORTS_DIRECTORY "*/name", 0, NULL, &names) == 0 ? names.gl_pathc : 0;
    for (size_t i = 0; i < count && port < 0; i++) {
        struct buf name = {0};
        if (file_read(names.gl_pathv[i], PORT_NAME_BYTES_MAX, &name, ERROR_IGNORED) == STATUS_OK &&
            str_eq(name.data, AGENT_PORT "\n")) {
            const char *device = names.gl_pathv[i] + strlen(PORTS_DIRECTORY);
            char *path = xasprintf("/dev/%.*s", (int)strcspn(device, "/"), device);
            port = open(path, O_RDWR | O_NONBLOCK | O_CLOEXEC);
            reason = errno;
            free(path);
        }
        buf_free(&name);
    }
    globfree(&names);
    errno = reason;
    return port;
}

int boot__open_port(struct error *err)
{
    static const char *const load_driver[] = {"modprobe", "virtio_console", NULL};
    if (become_only_agent(err) != STATUS_OK) {
        return -1;
    }
    if (access(PORTS_DIRECTORY, F_OK) < 0 && setup__run(load_driver, err) != STATUS_OK) {
        log_warn("agent.driver", "error=\"%s\"", err->text);
    }
    const int64_t deadline_ms = time_mono_ms() + PORT_MS_MAX;
    int port = -1;
    while ((port = find_port()) < 0) {
        if (time_mono_ms() > deadline_ms) {
            error_errno(err, errno, "Failed to open the serial port " AGENT_PORT);
            break;
        }
        poll(NULL, 0, RETRY_MS);
    }
    return port;
}
