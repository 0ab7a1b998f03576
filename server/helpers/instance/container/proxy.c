/* `proxy`: the process of a proxy device. It listens on one side, the host or the container, and connects on the other.
 * It starts when the device is attached to a running container, reports whether it is listening, and then runs until
 * the container's init exits or it is killed. A locked file identifies it. */
#include "background.h"
#include "commands.h"
#include "container.h"
#include "relay.h"
#include "server/model/devices/proxy_rules.h"
#include "server/model/networks/port_lists.h"
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <netinet/in.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

enum { QUEUE = 1024 /* the listen backlog; the kernel may reduce it */ };

struct container_namespaces { /* the container's namespaces; `user` is -1 if it shares the host's */
    int network, mounts, user;
};
struct proxy {
    const json_t *in;
    struct proxy_address listen, connect;
    struct container_namespaces container;
    struct relay relay;
    bool inside; /* whether it listens in the container */
};

/* ---- namespaces ---- */

static int open_namespace(pid_t pid, const char *name)
{
    char path[64];
    snprintf(path, sizeof path, "/proc/%d/ns/%s", (int)pid, name);
    return open(path, O_RDONLY | O_CLOEXEC);
}

static int open_container(pid_t pid, struct proxy *proxy, struct error *err)
{
    struct stat own, user;
    proxy->relay.end = (int)pidfd_open(pid, 0);
    proxy->container = (struct container_namespaces){open_namespace(pid, "net"), open_namespace(pid, "mnt"),
                                                     open_namespace(pid, "user")};
    if (proxy->relay.end < 0 || proxy->container.network < 0 || proxy->container.mounts < 0 ||
        fstat(proxy->container.user, &user) < 0 || stat("/proc/self/ns/user", &own) < 0) {
        return error_errno(err, errno, "Failed to enter the container");
    }
    if (own.st_ino == user.st_ino) {
        close(proxy->container.user);
        proxy->container.user = -1;
    }
    return STATUS_OK;
}

/* Makes this process a member of the container's namespaces. */
static int enter_container(const struct container_namespaces *container, bool files, struct error *err)
{
    if (setns(container->network, CLONE_NEWNET) < 0 || (files && setns(container->mounts, CLONE_NEWNS) < 0) ||
        (container->user >= 0 && setns(container->user, CLONE_NEWUSER) < 0)) {
        return error_errno(err, errno, "Failed to enter the container");
    }
    return STATUS_OK;
}

static int set_user(int64_t uid, int64_t gid, struct error *err)
{
    if (setgroups(0, NULL) < 0 || setresgid((gid_t)gid, (gid_t)gid, (gid_t)gid) < 0 ||
        setresuid((uid_t)uid, (uid_t)uid, (uid_t)uid) < 0) {
        return error_errno(err, errno, "Failed to become user %lld with group %lld", (long long)uid, (long long)gid);
    }
    return STATUS_OK;
}

/* ---- addresses and sockets ---- */

static socklen_t kernel_address(const struct proxy_address *address, int64_t number, struct sockaddr_storage *out)
{
    struct sockaddr_un *file = (struct sockaddr_un *)out;
    struct sockaddr_in *v4 = (struct sockaddr_in *)out;
    struct sockaddr_in6 *v6 = (struct sockaddr_in6 *)out;
    const uint16_t port = htons((uint16_t)number);
    *out = (struct sockaddr_storage){0};
    if (address->protocol == PROXY_UNIX) {
        size_t length = strlen(address->path);
        file->sun_family = AF_UNIX;
        memcpy(file->sun_path, address->path, length);
        if (address->path[0] == '@') {
            file->sun_path[0] = '\0';
            return (socklen_t)(offsetof(struct sockaddr_un, sun_path) + length);
        }
        return sizeof *file;
    }
    if (address->v6) {
        *v6 = (struct sockaddr_in6){.sin6_family = AF_INET6, .sin6_port = port};
        inet_pton(AF_INET6, address->host, &v6->sin6_addr);
        return sizeof *v6;
    }
    *v4 = (struct sockaddr_in){.sin_family = AF_INET, .sin_port = port};
    inet_pton(AF_INET, address->host, &v4->sin_addr);
    return sizeof *v4;
}

/* Removes a socket file on which no process listens. */
static void remove_stale(const struct sockaddr_storage *address, socklen_t size, const char *path)
{
    struct stat st;
    int fd = lstat(path, &st) == 0 && S_ISSOCK(st.st_mode)
                 ? socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0)
                 : -1;
    if (fd >= 0 && connect(fd, (const struct sockaddr *)address, size) < 0 && errno == ECONNREFUSED) {
        unlink(path);
    }
    if (fd >= 0) {
        close(fd);
    }
}

static int open_socket_at(const struct proxy *proxy, const struct proxy_address *listen_at, int64_t port,
                          struct error *err)
{
    const bool datagrams = listen_at->protocol == PROXY_UDP, file = listen_at->path[0] == '/';
    const int on = 1;
    struct sockaddr_storage address;
    socklen_t size = kernel_address(listen_at, port, &address);
    int fd = socket(address.ss_family, (datagrams ? SOCK_DGRAM : SOCK_STREAM) | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd >= 0 && listen_at->v6 && proxy_address_any(listen_at)) {
        setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &(const int){0}, sizeof(int));
    }
    if (file) {
        remove_stale(&address, size, listen_at->path);
    }
    if (fd < 0 || (listen_at->protocol == PROXY_TCP && setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) < 0) ||
        bind(fd, (const struct sockaddr *)&address, size) < 0 || (!datagrams && listen(fd, QUEUE) < 0)) {
        error_errno(err, errno, "Failed to listen on %s", helper__text(proxy->in, "listen"));
    } else if (file && (chown(listen_at->path, (uid_t)helper__number(proxy->in, "uid", 0),
                              (gid_t)helper__number(proxy->in, "gid", 0)) < 0 ||
                        chmod(listen_at->path, (mode_t)helper__number(proxy->in, "mode", 0644)) < 0)) {
        error_errno(err, errno, "Failed to set the owner of %s", listen_at->path);
        unlink(listen_at->path);
    } else {
        return fd;
    }
    if (fd >= 0) {
        close(fd);
    }
    return -1;
}

/* A wildcard address covers both families, as in LXD. 0.0.0.0 still works without IPv6, or if another program has the
 * IPv6 port. */
static int open_socket(const struct proxy *proxy, int64_t port, struct error *err)
{
    const struct proxy_address both = {.protocol = proxy->listen.protocol, .v6 = true, .host = "::"};
    struct error unavailable = ERROR_INIT;
    const int fd = proxy_address_any(&proxy->listen) ? open_socket_at(proxy, &both, port, &unavailable) : -1;
    return fd >= 0 ? fd : open_socket_at(proxy, &proxy->listen, port, err);
}

/* ---- sockets in the container: a child creates them as its root, and passes them back ---- */

union control {
    struct cmsghdr align;
    char space[CMSG_SPACE(sizeof(int))];
};

static bool send_descriptor(int channel, int fd, const struct error *err)
{
    struct error copy = *err;
    union control control = {0};
    struct iovec data = {&copy, sizeof copy};
    struct msghdr message = {.msg_iov = &data, .msg_iovlen = 1};
    if (fd >= 0) {
        message.msg_control = control.space;
        message.msg_controllen = sizeof control.space;
        struct cmsghdr *head = CMSG_FIRSTHDR(&message);
        *head = (struct cmsghdr){.cmsg_len = CMSG_LEN(sizeof fd), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
        memcpy(CMSG_DATA(head), &fd, sizeof fd);
    }
    return sendmsg(channel, &message, MSG_NOSIGNAL) == (ssize_t)sizeof copy;
}

static int receive_descriptor(int channel, struct error *err)
{
    union control control = {0};
    int fd = -1;
    struct iovec data = {err, sizeof *err};
    struct msghdr message = {
        .msg_iov = &data, .msg_iovlen = 1, .msg_control = control.space, .msg_controllen = sizeof control.space};
    ssize_t n = recvmsg(channel, &message, MSG_CMSG_CLOEXEC);
    const struct cmsghdr *head = n > 0 ? CMSG_FIRSTHDR(&message) : NULL;
    if (n != (ssize_t)sizeof *err) {
        error_set(err, STATUS_INTERNAL, "Failed to listen in the container");
    } else if (head != NULL) {
        memcpy(&fd, CMSG_DATA(head), sizeof fd);
    }
    return fd;
}

static void open_in_container(const struct proxy *proxy, int channel)
{
    struct error err = ERROR_INIT;
    int fd = -1;
    if (enter_container(&proxy->container, true, &err) == STATUS_OK && set_user(0, 0, &err) == STATUS_OK) {
        struct port_walk ports = port_walk_begin(proxy->listen.ports);
        for (size_t i = 0; i < proxy->relay.count; i++) {
            fd = open_socket(proxy, port_walk_next(&ports), &err);
            if (fd < 0 || !send_descriptor(channel, fd, &err)) {
                break;
            }
        }
    }
    if (fd < 0) {
        send_descriptor(channel, -1, &err);
    }
}

static int open_all(struct proxy *proxy, struct error *err)
{
    int channel[2] = {-1, -1};
    pid_t child = -1;
    if (proxy->inside) {
        if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, channel) < 0 || (child = fork()) < 0) {
            return error_errno(err, errno, "Failed to listen in the container");
        }
        if (child == 0) {
            open_in_container(proxy, channel[1]);
            _exit(0);
        }
        close(channel[1]);
    }
    struct port_walk from = port_walk_begin(proxy->listen.ports);
    struct port_walk to = port_walk_begin(proxy->connect.ports);
    int status = STATUS_OK;
    for (size_t i = 0; i < proxy->relay.count && status == STATUS_OK; i++) {
        if (proxy->connect.port_count == 1) {
            to = port_walk_begin(proxy->connect.ports);
        }
        struct relay_door *door = &proxy->relay.doors[i];
        door->datagrams = proxy->listen.protocol == PROXY_UDP;
        door->to_size = kernel_address(&proxy->connect, port_walk_next(&to), &door->to);
        door->to_type = proxy->connect.protocol == PROXY_UDP ? SOCK_DGRAM : SOCK_STREAM;
        door->fd = proxy->inside ? receive_descriptor(channel[0], err) : open_socket(proxy, port_walk_next(&from), err);
        status = door->fd < 0 ? (int)err->code : STATUS_OK;
    }
    if (child > 0) {
        close(channel[0]);
        while (waitpid(child, NULL, 0) < 0 && errno == EINTR) {
        }
    }
    return status;
}

/* ---- the process ---- */

/* A process that may not raise its hard limit serves fewer clients at a time, and logs that. */
static int raise_file_limit(struct proxy *proxy, struct error *err)
{
    const size_t doors = proxy->relay.count;
    const size_t fixed = doors + RELAY_OWN_FILES_MAX;
    const size_t clients = proxy->listen.protocol == PROXY_UDP ? RELAY_PEERS_MAX + doors : 2 * (size_t)RELAY_LINKS_MAX;
    struct rlimit files = {fixed + clients, fixed + clients};
    if (setrlimit(RLIMIT_NOFILE, &files) < 0) {
        if (getrlimit(RLIMIT_NOFILE, &files) < 0 || files.rlim_max < fixed + RELAY_CLIENT_FILES_MIN) {
            return error_set(err, STATUS_RESOURCE_EXHAUSTED,
                             "A proxy for %zu ports needs more open files than the daemon's limit (RLIMIT_NOFILE) "
                             "allows; one with nat=true needs none",
                             doors);
        }
        files.rlim_cur = files.rlim_max;
        if (setrlimit(RLIMIT_NOFILE, &files) < 0) {
            return error_errno(err, errno, "Failed to start a proxy");
        }
        log_warn("proxy.files", "wanted=%zu allowed=%llu", fixed + clients, (unsigned long long)files.rlim_max);
    }
    proxy->relay.client_files = files.rlim_cur - fixed < clients ? files.rlim_cur - fixed : clients;
    return STATUS_OK;
}

static int detach_process(struct proxy *proxy, struct error *err)
{
    int status = helper__detach(proxy->in, err);
    if (status == STATUS_OK) {
        status = raise_file_limit(proxy, err);
    }
    prctl(PR_SET_NAME, "covey-proxy");
    return status;
}

static int prepare_proxy(struct proxy *proxy, struct error *err)
{
    const json_t *in = proxy->in;
    int64_t uid = helper__number(in, "as_uid", 0), gid = helper__number(in, "as_gid", 0);
    if (detach_process(proxy, err) != STATUS_OK || open_all(proxy, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!proxy->inside && enter_container(&proxy->container, proxy->connect.protocol == PROXY_UNIX, err) != STATUS_OK) {
        return (int)err->code;
    }
    bool confined = !proxy->inside && proxy->container.user >= 0;
    if ((confined || uid != 0 || gid != 0) && set_user(uid, gid, err) != STATUS_OK) {
        return (int)err->code;
    }
    prctl(PR_SET_DUMPABLE, 0);
    close(proxy->container.network);
    close(proxy->container.mounts);
    return STATUS_OK;
}

static int start_proxy(struct proxy *proxy, struct error *err)
{
    int told[2];
    if (pipe2(told, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to start a proxy");
    }
    struct error report = ERROR_INIT;
    pid_t pid = fork();
    if (pid == 0) {
        close(told[0]);
        const bool ready = prepare_proxy(proxy, &report) == STATUS_OK;
        if (!ready) {
            unlink(helper__text(proxy->in, "lock"));
        }
        ssize_t n = write(told[1], &report, sizeof report);
        close(told[1]);
        if (n == (ssize_t)sizeof report && ready) {
            relay_run(&proxy->relay);
        }
        _exit(0);
    }
    close(told[1]);
    if (pid < 0 || read(told[0], &report, sizeof report) != (ssize_t)sizeof report) {
        error_set(&report, STATUS_INTERNAL, "Failed to start a proxy");
    }
    close(told[0]);
    if (report.code == STATUS_OK) {
        return STATUS_OK;
    }
    *err = report;
    return (int)err->code;
}

int helper__proxy(const json_t *in, json_t *out, struct error *err)
{
    (void)out;
    struct proxy proxy = {.in = in, .inside = json_is_true(json_object_get(in, "inside"))};
    struct lxc_container *c = helper__container(in, err);
    if (c == NULL) {
        return (int)err->code;
    }
    pid_t pid = c->init_pid(c);
    lxc_container_put(c);
    if (pid <= 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The container isn't running");
    }
    if (proxy_address_parse(helper__text(in, "listen"), &proxy.listen, err) != STATUS_OK ||
        proxy_address_parse(helper__text(in, "connect"), &proxy.connect, err) != STATUS_OK ||
        open_container(pid, &proxy, err) != STATUS_OK) {
        return (int)err->code;
    }
    proxy.relay.header = json_is_true(json_object_get(in, "header"));
    proxy.relay.count = proxy.listen.port_count;
    proxy.relay.doors = xcalloc(proxy.relay.count + 1, sizeof *proxy.relay.doors);
    return start_proxy(&proxy, err);
}
