/* See netlink.h. */
#include "netlink.h"

#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    DATAGRAM_BYTES_MAX = 64 << 10, /* the kernel fills at most half of this in a dump */
    ANSWER_BYTES_MAX = 256 << 20,
    SEND_BUFFER_BYTES_MIN = 128 << 10, /* less than every socket has */
};

int netlink__open(int protocol, uint32_t groups, int *fd, struct error *err)
{
    const struct sockaddr_nl address = {.nl_family = AF_NETLINK, .nl_groups = groups};
    *fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, protocol);
    if (*fd >= 0 && bind(*fd, (const struct sockaddr *)&address, sizeof address) == 0) {
        return STATUS_OK;
    }
    const int status = error_errno(err, errno, "Failed to open a netlink socket");
    if (*fd >= 0) {
        close(*fd);
    }
    *fd = -1;
    return status;
}

bool netlink__drain(int fd)
{
    bool any = false;
    char byte = 0;
    while (recv(fd, &byte, sizeof byte, 0) >= 0 || errno == ENOBUFS) {
        any = true;
    }
    return any;
}

/* ---- exchanging: the kernel handles a request before send() returns, and continues a dump in recv() ---- */

struct nlmsghdr *netlink__begin(void *space, int type, int flags, const void *header, size_t header_bytes)
{
    struct nlmsghdr *message = mnl_nlmsg_put_header(space);
    message->nlmsg_type = (uint16_t)type;
    message->nlmsg_flags = (uint16_t)(NLM_F_REQUEST | flags);
    memcpy(mnl_nlmsg_put_extra_header(message, header_bytes), header, header_bytes);
    return message;
}

void netlink__put_copy(struct nlmsghdr *message, size_t capacity, const struct nlattr *attribute)
{
    const bool fits = mnl_attr_put_check(message, capacity, attribute->nla_type, mnl_attr_get_payload_len(attribute),
                                         mnl_attr_get_payload(attribute));
    covey_assert(fits);
}

static int send_all(int fd, const void *messages, size_t bytes, struct error *err)
{
    if (bytes > SEND_BUFFER_BYTES_MIN && bytes < INT_MAX) {
        /* Without the permission for this, send() reports a message that is too long. */
        (void)setsockopt(fd, SOL_SOCKET, SO_SNDBUFFORCE, &(const int){(int)bytes}, sizeof(int));
    }
    return send(fd, messages, bytes, 0) >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to send to the kernel");
}

/* mnl_cb_run() would miss the error at the end of a dump, and one whose quoted request is cut off. */
static int keep_answers(const struct buf *datagram, struct buf *answers, struct error *err)
{
    for (const struct nlmsghdr *one = NULL; (one = netlink__next_message(datagram, one)) != NULL;) {
        const bool ends = one->nlmsg_type == NLMSG_ERROR || one->nlmsg_type == NLMSG_DONE;
        const int code = ends && one->nlmsg_len >= NLMSG_LENGTH(sizeof(int)) ? *(const int *)NLMSG_DATA(one) : 0;
        if (code < 0) {
            return error_errno(err, -code, "The kernel refused a request");
        }
        if ((one->nlmsg_flags & NLM_F_DUMP_INTR) != 0) {
            return error_set(err, STATUS_ABORTED, "The kernel's state changed while it was read");
        }
        if (answers->len > ANSWER_BYTES_MAX) {
            return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The kernel's answer exceeds %d bytes", ANSWER_BYTES_MAX);
        }
        if (!ends) {
            memcpy(buf_grow(answers, NLMSG_ALIGN(one->nlmsg_len)), one, one->nlmsg_len);
        }
    }
    return STATUS_OK;
}

static int exchange(int fd, const void *messages, size_t length, struct buf *answers, struct error *err)
{
    struct buf datagram = {.data = xmalloc(DATAGRAM_BYTES_MAX)};
    int status = send_all(fd, messages, length, err);
    while (status == STATUS_OK) {
        const ssize_t bytes = recv(fd, datagram.data, DATAGRAM_BYTES_MAX, 0);
        if (bytes < 0) {
            status = errno == EAGAIN ? STATUS_OK : error_errno(err, errno, "Failed to read the kernel's answer");
            break;
        }
        datagram.len = (size_t)bytes;
        if (datagram.len >= NLMSG_HDRLEN && ((struct nlmsghdr *)datagram.data)->nlmsg_len > datagram.len) {
            ((struct nlmsghdr *)datagram.data)->nlmsg_len = (uint32_t)datagram.len; /* an error quotes its request */
        }
        status = keep_answers(&datagram, answers, err);
    }
    if (status != STATUS_OK) {
        netlink__drain(fd);
    }
    free(datagram.data);
    return status;
}

int netlink__query(int fd, const struct nlmsghdr *request, struct buf *answers, struct error *err)
{
    return exchange(fd, request, request->nlmsg_len, answers, err);
}

int netlink__send(int fd, const void *messages, size_t bytes, struct error *err)
{
    struct buf answers = {0};
    const int status = exchange(fd, messages, bytes, &answers, err);
    buf_free(&answers);
    return status;
}

/* ---- reading ---- */

const struct nlmsghdr *netlink__next_message(const struct buf *answers, const struct nlmsghdr *previous)
{
    const size_t at =
        previous != NULL ? (size_t)((const char *)previous - answers->data) + NLMSG_ALIGN(previous->nlmsg_len) : 0;
    const struct nlmsghdr *message = at < answers->len ? (const struct nlmsghdr *)(answers->data + at) : NULL;
    return message != NULL && mnl_nlmsg_ok(message, (int)(answers->len - at)) ? message : NULL;
}

struct netlink_attributes netlink__attributes(const struct nlmsghdr *message, size_t header_bytes)
{
    const size_t skipped = NLMSG_SPACE(header_bytes);
    return message->nlmsg_len >= skipped
               ? (struct netlink_attributes){mnl_nlmsg_get_payload_offset(message, header_bytes),
                                             (int)(message->nlmsg_len - skipped)}
               : (struct netlink_attributes){0};
}

struct netlink_attributes netlink__nested(const struct nlattr *nest)
{
    return nest != NULL ? (struct netlink_attributes){mnl_attr_get_payload(nest), mnl_attr_get_payload_len(nest)}
                        : (struct netlink_attributes){0};
}

const struct nlattr *netlink__next(struct netlink_attributes *list)
{
    const struct nlattr *attribute = list->at;
    if (!mnl_attr_ok(attribute, list->left)) {
        return NULL;
    }
    list->at = mnl_attr_next(attribute);
    list->left -= NLA_ALIGN(attribute->nla_len);
    return attribute;
}

const struct nlattr *netlink__find(struct netlink_attributes list, int type)
{
    const struct nlattr *attribute = netlink__next(&list);
    while (attribute != NULL && mnl_attr_get_type(attribute) != type) {
        attribute = netlink__next(&list);
    }
    return attribute;
}

const char *netlink__text(struct netlink_attributes list, int type)
{
    const struct nlattr *found = netlink__find(list, type);
    return found != NULL && memchr(mnl_attr_get_payload(found), '\0', mnl_attr_get_payload_len(found)) != NULL
               ? mnl_attr_get_payload(found)
               : "";
}

uint32_t netlink__u32(struct netlink_attributes list, int type)
{
    const struct nlattr *found = netlink__find(list, type);
    return found != NULL && mnl_attr_get_payload_len(found) == sizeof(uint32_t) ? mnl_attr_get_u32(found) : 0;
}
