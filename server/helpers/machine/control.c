/* See control.h. */
#include "control.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

union fd_space {
    char bytes[CMSG_SPACE(CONTROL_FDS_MAX * sizeof(int))];
    struct cmsghdr align;
};

void control_message_clear(struct control_message *message)
{
    json_decref(message->body);
    for (size_t i = 0; i < message->fd_count; i++) {
        if (message->fds[i] >= 0) {
            close(message->fds[i]);
        }
    }
    *message = (struct control_message){0};
}

/* Binds or connects through a descriptor of the directory, which keeps the address short. Sets errno on failure. */
static int open_socket(const char *directory, const char *name, int type, bool listens)
{
    const int parent = open(directory, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (parent < 0) {
        return -1;
    }
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(address.sun_path, sizeof address.sun_path, "/proc/self/fd/%d/%.64s", parent, name);
    const int fd = socket(AF_UNIX, type | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    bool done = fd >= 0;
    if (done && listens) {
        done = (unlinkat(parent, name, 0) == 0 || errno == ENOENT) && fchmod(fd, 0600) == 0 &&
               bind(fd, (struct sockaddr *)&address, sizeof address) == 0 && listen(fd, SOMAXCONN) == 0;
    } else if (done) {
        done = connect(fd, (struct sockaddr *)&address, sizeof address) == 0;
    }
    const int reason = errno;
    close(parent);
    if (!done && fd >= 0) {
        close(fd);
    }
    errno = reason;
    return done ? fd : -1;
}

int control_connect(const char *directory, const char *name, int type, struct error *err)
{
    const int fd = open_socket(directory, name, type, false);
    if (fd < 0 && (errno == ENOENT || errno == ECONNREFUSED)) {
        error_because(err, CAUSE_NOBODY_THERE, STATUS_FAILED_PRECONDITION, "Instance is not running");
    } else if (fd < 0) {
        error_errno(err, errno, "Failed to connect to %s/%s", directory, name);
    }
    return fd;
}

int control_listen(const char *directory, const char *name, int type, struct error *err)
{
    const int fd = open_socket(directory, name, type, true);
    if (fd < 0) {
        error_errno(err, errno, "Failed to listen on %s/%s", directory, name);
    }
    return fd;
}

ssize_t control_send_bytes(int socket, const void *data, size_t size, const int *fds, size_t fd_count)
{
    covey_assert(fd_count <= CONTROL_FDS_MAX);
    union fd_space space = {{0}};
    struct iovec part = {(void *)data, size};
    struct msghdr header = {.msg_iov = &part, .msg_iovlen = 1};
    if (fd_count > 0) {
        header.msg_control = space.bytes;
        header.msg_controllen = CMSG_SPACE(fd_count * sizeof(int));
        struct cmsghdr *rights = CMSG_FIRSTHDR(&header);
        rights->cmsg_level = SOL_SOCKET;
        rights->cmsg_type = SCM_RIGHTS;
        rights->cmsg_len = CMSG_LEN(fd_count * sizeof(int));
        memcpy(CMSG_DATA(rights), fds, fd_count * sizeof(int));
    }
    return sendmsg(socket, &header, MSG_NOSIGNAL | MSG_DONTWAIT);
}

int control_send(int socket, const struct control_message *message, struct error *err)
{
    char *text = json_dumps(message->body, JSON_COMPACT);
    if (text == NULL || strlen(text) > CONTROL_BYTES_MAX) {
        free(text);
        return error_set(err, STATUS_INVALID_ARGUMENT, "A supervisor's message must be UTF-8 of at most %d bytes",
                         CONTROL_BYTES_MAX);
    }
    const int size = CONTROL_BYTES_MAX;
    setsockopt(socket, SOL_SOCKET, SO_SNDBUFFORCE, &size, sizeof size); /* without it, a large message fails below */
    const bool sent = control_send_bytes(socket, text, strlen(text), message->fds, message->fd_count) >= 0;
    const int reason = errno;
    free(text);
    if (!sent && (reason == EPIPE || reason == ECONNRESET)) {
        return error_set(err, STATUS_UNAVAILABLE, "The virtual machine has stopped");
    }
    return sent ? STATUS_OK : error_errno(err, reason, "Failed to send a supervisor's message");
}

int control_receive(int socket, struct control_message *out, struct error *err)
{
    *out = (struct control_message){0};
    const ssize_t size = recv(socket, NULL, 0, MSG_PEEK | MSG_TRUNC | MSG_DONTWAIT);
    if (size <= 0) {
        return error_set(err, STATUS_UNAVAILABLE, "The virtual machine has stopped");
    }
    union fd_space space;
    struct iovec part = {xmalloc((size_t)size), (size_t)size};
    struct msghdr header = {
        .msg_iov = &part, .msg_iovlen = 1, .msg_control = space.bytes, .msg_controllen = sizeof space.bytes};
    const ssize_t length = recvmsg(socket, &header, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
    const struct cmsghdr *rights = length > 0 ? CMSG_FIRSTHDR(&header) : NULL;
    if (rights != NULL && rights->cmsg_level == SOL_SOCKET && rights->cmsg_type == SCM_RIGHTS) {
        out->fd_count = (rights->cmsg_len - CMSG_LEN(0)) / sizeof(int);
        memcpy(out->fds, CMSG_DATA(rights), out->fd_count * sizeof(int));
    }
    out->body = length > 0 ? json_loadb(part.iov_base, (size_t)length, 0, NULL) : NULL;
    free(part.iov_base);
    if (!json_is_object(out->body) || (header.msg_flags & MSG_CTRUNC) != 0) {
        control_message_clear(out);
        return error_set(err, STATUS_INTERNAL, "A supervisor's message is damaged, or its descriptors were lost");
    }
    return STATUS_OK;
}

bool control_wait_readable(int fd, int64_t timeout_ms)
{
    const int64_t until = time_mono_ms() + timeout_ms;
    for (;;) {
        struct pollfd wait = {fd, POLLIN, 0};
        const int64_t left = until - time_mono_ms();
        const int ready = poll(&wait, 1, left < 0 ? 0 : (int)(left < INT32_MAX ? left : INT32_MAX));
        if (ready >= 0 || errno != EINTR) {
            return ready > 0;
        }
    }
}

static int exchange(int socket, const struct control_message *request, int64_t timeout_ms,
                    struct control_message *answer, struct error *err)
{
    if (control_send(socket, request, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!control_wait_readable(socket, timeout_ms)) {
        return error_set(err, STATUS_DEADLINE_EXCEEDED, "The virtual machine did not answer within %lld s",
                         (long long)((timeout_ms + 999) / 1000));
    }
    if (control_receive(socket, answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *text = json_string_value(json_object_get(answer->body, "error"));
    const json_int_t code = json_integer_value(json_object_get(answer->body, "code"));
    if (text == NULL) {
        return STATUS_OK;
    }
    return error_set(err, code > 0 && code <= STATUS_UNAUTHENTICATED ? (enum status)code : STATUS_INTERNAL, "%s", text);
}

int control_call(const char *directory, const struct control_message *request, int64_t timeout_ms,
                 struct control_message *out, struct error *err)
{
    struct control_message answer = {0};
    if (out != NULL) {
        *out = answer;
    }
    const int socket = control_connect(directory, CONTROL_SOCKET, SOCK_SEQPACKET, err);
    if (socket < 0) {
        return (int)err->code;
    }
    const int status = exchange(socket, request, timeout_ms, &answer, err);
    close(socket);
    if (status == STATUS_OK && out != NULL) {
        *out = answer;
    } else {
        control_message_clear(&answer);
    }
    return status;
}
