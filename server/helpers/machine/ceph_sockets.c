/* See ceph_sockets.h. A seccomp filter passes QEMU's calls of socket() to the supervisor. Their arguments are numbers,
 * so QEMU cannot change them after the check. */
#include "ceph_sockets.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdcountof.h>
#include <stddef.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

enum {
    HANDOVER_MS_MAX = 30 * 1000,
    SOCKET_TYPE_MASK = 0xf,
    TCP_FLAGS_OFFSET = 13,
    FIRST_RANGE = 5,  /* the instructions of a socket's filter before the ranges, */
    RANGE_LENGTH = 3, /* and those of each range */
};

static struct {
    int channel[2], listener;
    uv_poll_t poll;
    struct port_ranges ports;
} broker = {.channel = {-1, -1}, .listener = -1};

void ceph_sockets__prepare(void)
{
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, broker.channel) < 0) {
        broker.channel[0] = broker.channel[1] = -1;
    }
}

/* The filter grants nothing that depends on the architecture of a call, so it does not check that. */
void ceph_sockets__intercept(void)
{
    struct sock_filter code[] = {BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
                                 BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_socket, 0, 7),
                                 BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[0])),
                                 BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, AF_INET, 1, 0),
                                 BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, AF_INET6, 0, 4),
                                 BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[1])),
                                 BPF_STMT(BPF_ALU | BPF_AND | BPF_K, SOCKET_TYPE_MASK),
                                 BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SOCK_STREAM, 0, 1),
                                 BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
                                 BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)};
    const struct sock_fprog program = {countof(code), code};
    const int listener = (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &program);
    control_send_bytes(broker.channel[1], "{}", 2, &listener, listener >= 0 ? 1 : 0);
}

/* The filter sees a segment from its TCP header on. It drops requests for a connection, so QEMU cannot listen. */
static bool restrict_socket(int fd)
{
    struct sock_filter code[FIRST_RANGE + RANGE_LENGTH * CEPH_PORT_RANGES_MAX + 1] = {
        BPF_STMT(BPF_LD | BPF_B | BPF_ABS, TCP_FLAGS_OFFSET), BPF_STMT(BPF_ALU | BPF_AND | BPF_K, TH_SYN | TH_ACK),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, TH_SYN, 0, 1), BPF_STMT(BPF_RET | BPF_K, 0),
        BPF_STMT(BPF_LD | BPF_H | BPF_ABS, 0)};
    struct sock_fprog program = {FIRST_RANGE, code};
    for (size_t i = 0; i < broker.ports.count; i++) {
        const struct port_range range = broker.ports.items[i];
        code[program.len++] = (struct sock_filter)BPF_JUMP(BPF_JMP | BPF_JGE | BPF_K, range.first, 0, 2);
        code[program.len++] = (struct sock_filter)BPF_JUMP(BPF_JMP | BPF_JGT | BPF_K, range.last, 1, 0);
        code[program.len++] = (struct sock_filter)BPF_STMT(BPF_RET | BPF_K, UINT32_MAX);
    }
    code[program.len++] = (struct sock_filter)BPF_STMT(BPF_RET | BPF_K, 0);
    const int on = 1;
    return setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &program, sizeof program) == 0 &&
           setsockopt(fd, SOL_SOCKET, SO_LOCK_FILTER, &on, sizeof on) == 0;
}

/* Returns 0 if that has answered the call, or else an errno value. */
static int give_socket(const struct seccomp_notif *call)
{
    const int family = (int)call->data.args[0] == AF_INET6 ? AF_INET6 : AF_INET, type = (int)call->data.args[1];
    const int fd = socket(family, SOCK_STREAM | SOCK_CLOEXEC | (type & SOCK_NONBLOCK), IPPROTO_TCP);
    if (fd < 0) {
        return errno;
    }
    struct seccomp_notif_addfd addition = {.id = call->id,
                                           .flags = SECCOMP_ADDFD_FLAG_SEND,
                                           .srcfd = (uint32_t)fd,
                                           .newfd_flags = (type & SOCK_CLOEXEC) != 0 ? O_CLOEXEC : 0};
    const bool given = restrict_socket(fd) && ioctl(broker.listener, SECCOMP_IOCTL_NOTIF_ADDFD, &addition) >= 0;
    const int reason = given ? 0 : errno;
    close(fd);
    return reason;
}

/* libuv also reports QEMU's exit as readable, and receiving would then block. */
static void on_call(uv_poll_t *handle, int status, int events)
{
    struct pollfd state = {broker.listener, POLLIN, 0};
    struct seccomp_notif call = {0};
    if (poll(&state, 1, 0) == 1 && (state.revents & POLLHUP) != 0) {
        uv_poll_stop(handle);
    }
    if ((state.revents & POLLIN) == 0 || ioctl(broker.listener, SECCOMP_IOCTL_NOTIF_RECV, &call) < 0) {
        return;
    }
    struct seccomp_notif_resp answer = {.id = call.id};
    if (broker.ports.count == 0) {
        answer.flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE;
    } else if ((answer.error = -give_socket(&call)) == 0) {
        return;
    }
    ioctl(broker.listener, SECCOMP_IOCTL_NOTIF_SEND, &answer); /* fails only if the call was interrupted */
}

bool ceph_sockets__start(uv_loop_t *loop)
{
    struct control_message message = {0};
    if (broker.channel[0] < 0) {
        return false;
    }
    close(broker.channel[1]);
    if (control_wait_readable(broker.channel[0], HANDOVER_MS_MAX) &&
        control_receive(broker.channel[0], &message, ERROR_IGNORED) == STATUS_OK && message.fd_count == 1) {
        broker.listener = message.fds[0];
        message.fds[0] = -1;
    }
    control_message_clear(&message);
    close(broker.channel[0]);
    return broker.listener >= 0 && uv_poll_init(loop, &broker.poll, broker.listener) == 0 &&
           uv_poll_start(&broker.poll, UV_READABLE, on_call) == 0;
}

void ceph_sockets__allow(const struct port_ranges *ports)
{
    broker.ports = *ports;
}
