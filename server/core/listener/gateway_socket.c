/* The daemon's end of the gateway's control socket; see gateway_socket.h. */
#include "gateway_socket.h"

#include "proto/core/core.h"
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { TEXT_BYTES = 128 }; /* the size that the gateway reads */

static struct {
    pthread_mutex_t lock; /* protects the following fields */
    int fd;               /* -1 = no gateway is connected */
    int pid;
} control = {.lock = PTHREAD_MUTEX_INITIALIZER, .fd = -1};

void gateway_socket_close(void)
{
    pthread_mutex_lock(&control.lock);
    if (control.fd >= 0) {
        close(control.fd);
    }
    control.fd = -1;
    pthread_mutex_unlock(&control.lock);
}

void gateway_socket_attach(int fd)
{
    struct ucred peer = {0};
    socklen_t size = sizeof(peer);
    if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &size) != 0) {
        log_warn("gateway.peer", "error=\"%s\"", strerrordesc_np(errno));
    }
    gateway_socket_close();
    pthread_mutex_lock(&control.lock);
    control.fd = fd;
    control.pid = (int)peer.pid;
    pthread_mutex_unlock(&control.lock);
    log_info("gateway.attached", "pid=%d", (int)peer.pid);
}

int gateway_socket_pid(void)
{
    pthread_mutex_lock(&control.lock);
    int pid = control.pid;
    pthread_mutex_unlock(&control.lock);
    return pid;
}

bool gateway_socket_pass(const char *text, int fd)
{
    union {
        struct cmsghdr header;
        char space[CMSG_SPACE(sizeof(int))];
    } rights = {0};
    struct iovec iov = {(void *)(uintptr_t)text, strnlen(text, TEXT_BYTES)};
    struct msghdr message = {.msg_iov = &iov, .msg_iovlen = 1};
    if (fd >= 0) {
        message.msg_control = &rights;
        message.msg_controllen = sizeof(rights.space);
        struct cmsghdr *c = CMSG_FIRSTHDR(&message);
        c->cmsg_level = SOL_SOCKET;
        c->cmsg_type = SCM_RIGHTS;
        c->cmsg_len = CMSG_LEN(sizeof(int));
        memcpy(CMSG_DATA(c), &fd, sizeof(fd));
    }
    pthread_mutex_lock(&control.lock);
    bool sent = control.fd >= 0 && sendmsg(control.fd, &message, MSG_NOSIGNAL | MSG_DONTWAIT) >= 0;
    if (!sent && control.fd >= 0 && errno != EAGAIN) {
        close(control.fd);
        control.fd = -1;
    }
    pthread_mutex_unlock(&control.lock);
    return sent;
}

bool gateway_socket_pass_pipe(const char *passage, int fd, bool writes)
{
    char path[64], text[TEXT_BYTES];
    snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
    /* Reopen the pipe, because the gateway's end must be non-blocking and ours need not be. */
    int other = open(path, (writes ? O_WRONLY : O_RDONLY) | O_NONBLOCK | O_CLOEXEC);
    if (other < 0) {
        return false;
    }
    snprintf(text, sizeof(text), "pipe %s", passage);
    bool passed = gateway_socket_pass(text, other);
    close(other);
    return passed;
}

void gateway_socket_no_pipe(const char *passage)
{
    char text[TEXT_BYTES];
    snprintf(text, sizeof(text), "no-pipe %s", passage);
    if (!gateway_socket_pass(text, -1)) {
        log_debug("gateway.passage", "the gateway was not notified and will time out shortly");
    }
}
