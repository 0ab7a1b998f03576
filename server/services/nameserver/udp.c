/* See udp.h. */
#include "udp.h"

#include <errno.h>
#include <stdalign.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { READS_MAX = 64 }; /* in one pass, so that a flood does not starve the connections */

struct datagram {
    struct dns_request request;
    struct sockaddr_storage from;
    socklen_t from_size;
    /* The address to which it was sent. The response must come from there, also on a wildcard socket. */
    alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(struct in6_pktinfo))];
    size_t control_size;
};

int udp_open(struct udp_endpoint *udp, int listener)
{
    struct sockaddr_storage address = {0};
    socklen_t size = sizeof address;
    const int on = 1;
    const int off = 0;
    *udp = (struct udp_endpoint){.fd = -1};
    if (getsockname(listener, (struct sockaddr *)&address, &size) != 0) {
        return errno;
    }
    udp->family = address.ss_family;
    udp->fd = socket(udp->family, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (udp->fd < 0) {
        return errno;
    }
    const bool prepared = udp->family == AF_INET6
                              ? setsockopt(udp->fd, IPPROTO_IPV6, IPV6_V6ONLY, &off, sizeof off) == 0 &&
                                    setsockopt(udp->fd, IPPROTO_IPV6, IPV6_RECVPKTINFO, &on, sizeof on) == 0
                              : setsockopt(udp->fd, IPPROTO_IP, IP_PKTINFO, &on, sizeof on) == 0;
    return prepared && bind(udp->fd, (struct sockaddr *)&address, size) == 0 ? 0 : errno;
}

/* The routing table chooses the response's interface, not the query. */
static void forget_interface(struct msghdr *header)
{
    struct cmsghdr *control = CMSG_FIRSTHDR(header);
    if (control != NULL && control->cmsg_level == IPPROTO_IP) {
        memset(CMSG_DATA(control) + offsetof(struct in_pktinfo, ipi_ifindex), 0, sizeof(int));
    } else if (control != NULL) {
        memset(CMSG_DATA(control) + offsetof(struct in6_pktinfo, ipi6_ifindex), 0, sizeof(int));
    }
}

static void respond(const struct udp_endpoint *udp, struct datagram *datagram, const struct server_pass *pass)
{
    struct answer answer;
    struct buf message = {0};
    answer_begin(&answer, &datagram->request.query, pass->set, &datagram->request.sender, false, pass->now_s);
    answer_next(&answer, &message, pass->now_s);
    struct iovec part = {message.data, message.len};
    struct msghdr header = {.msg_name = &datagram->from,
                            .msg_namelen = datagram->from_size,
                            .msg_iov = &part,
                            .msg_iovlen = 1,
                            .msg_control = datagram->control,
                            .msg_controllen = datagram->control_size};
    forget_interface(&header);
    (void)sendmsg(udp->fd, &header, 0); /* The sender repeats a query whose response is lost. */
    buf_free(&message);
    free(datagram);
}

/* Returns false if there is nothing to read. */
static bool receive(struct udp_endpoint *udp, const struct server_pass *pass)
{
    struct datagram *datagram = xcalloc(1, sizeof *datagram);
    struct dns_request *request = &datagram->request;
    struct iovec part = {request->message, sizeof request->message};
    struct msghdr header = {.msg_name = &datagram->from,
                            .msg_namelen = sizeof datagram->from,
                            .msg_iov = &part,
                            .msg_iovlen = 1,
                            .msg_control = datagram->control,
                            .msg_controllen = sizeof datagram->control};
    const ssize_t size = recvmsg(udp->fd, &header, 0);
    if (size < 0) {
        free(datagram);
        return false;
    }
    datagram->from_size = header.msg_namelen;
    datagram->control_size = header.msg_controllen;
    request->sender = sender_address(&datagram->from);
    if (!request_begin(request, (size_t)size, pass)) {
        notifier_receive(&udp->notifier, request->message, (size_t)size, &request->sender);
        free(datagram);
    } else if (udp->waiting_count == UDP_WAITING_MAX) {
        respond(udp, datagram, pass);
    } else {
        udp->waiting[udp->waiting_count++] = datagram;
    }
    return true;
}

void udp_run(struct udp_endpoint *udp, bool readable, struct server_pass *pass)
{
    for (int i = 0; readable && i < READS_MAX; i++) {
        readable = receive(udp, pass);
    }
    size_t kept = 0;
    for (size_t i = 0; i < udp->waiting_count; i++) {
        if (request_is_ready(&udp->waiting[i]->request, pass)) {
            respond(udp, udp->waiting[i], pass);
        } else {
            udp->waiting[kept++] = udp->waiting[i];
        }
    }
    udp->waiting_count = kept;
    notifier_run(&udp->notifier, udp->fd, udp->family, pass);
}

void udp_close(struct udp_endpoint *udp)
{
    for (size_t i = 0; i < udp->waiting_count; i++) {
        free(udp->waiting[i]);
    }
    notifier_clear(&udp->notifier);
    if (udp->fd >= 0) {
        close(udp->fd);
    }
}
