/* The discovery datagrams; see discovery.h. A query is "covey-form? PROTOCOL", padded with zeros. The answer is
 * "covey-form! PROTOCOL PORT RUN_ID NAME". It is never longer than the query, so it cannot amplify forged traffic. */
#include "discovery.h"

#include <poll.h>
#include <string.h>
#include <unistd.h>

#define QUERY "covey-form? "
#define ANSWER "covey-form! "

enum {
    QUERY_BYTES = 128,
    SOCKETS_MAX = 256,     /* the addresses of this host from which one query is sent */
    OTHER_ANSWERS_MS = 50, /* after the first answer, for the other family and for other first hosts */
};

static const char *const groups[DISCOVERY_FAMILIES] = {"239.255.84.43", "ff02::8443"};

static union ip_address group_address(int family)
{
    union ip_address group;
    const bool valid = ip_parse(groups[family == AF_INET6], FORM_PORT, &group);
    covey_assert(valid);
    return group;
}

/* Both roles use FORM_PORT, and may run on one machine. */
static bool share_port(int fd)
{
    const int on = 1;
    return setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) == 0;
}

/* ---- the first host ---- */

static bool join_group(int fd, int family, unsigned interface)
{
    const union ip_address group = group_address(family);
    struct group_req request = {.gr_interface = interface};
    memcpy(&request.gr_group, &group, ip_size(&group));
    return setsockopt(fd, family == AF_INET6 ? IPPROTO_IPV6 : IPPROTO_IP, MCAST_JOIN_GROUP, &request, sizeof request) ==
           0;
}

static int open_listener(int family, const struct own_address *own, size_t count)
{
    const int on = 1;
    union ip_address any;
    bool joined = false;
    int fd = socket(family, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return -1;
    ip_parse(family == AF_INET6 ? "::" : "0.0.0.0", FORM_PORT, &any);
    if ((family == AF_INET || setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &on, sizeof on) == 0) && share_port(fd) &&
        bind(fd, &any.any, ip_size(&any)) == 0) {
        for (size_t i = 0; i < count; i++)
            joined |= own[i].multicast && own[i].ip.any.sa_family == family && join_group(fd, family, own[i].interface);
    }
    if (joined)
        return fd;
    close(fd);
    return -1;
}

bool discovery_listen(int fds[DISCOVERY_FAMILIES])
{
    struct arena arena;
    struct own_address *own;
    arena_init(&arena);
    const size_t count = own_addresses(&arena, &own);
    fds[0] = open_listener(AF_INET, own, count);
    fds[1] = open_listener(AF_INET6, own, count);
    arena_clear(&arena);
    return fds[0] >= 0 || fds[1] >= 0;
}

void discovery_answer(int fd, const char *run_id, const char *name)
{
    char query[QUERY_BYTES], answer[QUERY_BYTES];
    union ip_address peer;
    socklen_t size = sizeof peer;
    if (recvfrom(fd, query, sizeof query, 0, &peer.any, &size) != QUERY_BYTES ||
        memcmp(query, QUERY, strlen(QUERY)) != 0)
        return;
    const int length = snprintf(answer, sizeof answer, ANSWER "%d %d %s %s", FORM_PROTOCOL, FORM_PORT, run_id, name);
    covey_assert(length < QUERY_BYTES);
    (void)sendto(fd, answer, (size_t)length, 0, &peer.any, size); /* the peer repeats an unanswered query */
}

void discovery_close(int fds[DISCOVERY_FAMILIES])
{
    for (size_t i = 0; i < DISCOVERY_FAMILIES; i++) {
        if (fds[i] >= 0)
            close(fds[i]);
        fds[i] = -1;
    }
}

/* ---- a joining host ---- */

/* A stateful firewall does not take the answer to a multicast query for a reply, so the answer must arrive at the port
 * that the administrator has opened. Any other port has to do if another program has that one. */
static bool bind_for_answers(int fd, const union ip_address *own)
{
    union ip_address preferred = *own;
    ip_set_port(&preferred, FORM_PORT);
    return (share_port(fd) && bind(fd, &preferred.any, ip_size(&preferred)) == 0) ||
           bind(fd, &own->any, ip_size(own)) == 0;
}

/* Returns the socket on which answers arrive, or -1. The socket is bound to the interface's address, because an IPv6
 * query would otherwise come from a link-local address, and so would the answer. The default hop limit of 1 keeps the
 * query on the link. */
static int send_query(const struct own_address *own)
{
    char query[QUERY_BYTES] = {0};
    const int family = own->ip.any.sa_family;
    const union ip_address group = group_address(family);
    const struct ip_mreqn interface = {.imr_ifindex = (int)own->interface};
    int fd = socket(family, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return -1;
    snprintf(query, sizeof query, QUERY "%d", FORM_PROTOCOL);
    const int failed = family == AF_INET6
                           ? setsockopt(fd, IPPROTO_IPV6, IPV6_MULTICAST_IF, &own->interface, sizeof own->interface)
                           : setsockopt(fd, IPPROTO_IP, IP_MULTICAST_IF, &interface, sizeof interface);
    if (!failed && bind_for_answers(fd, &own->ip) &&
        sendto(fd, query, sizeof query, 0, &group.any, ip_size(&group)) == QUERY_BYTES)
        return fd;
    close(fd);
    return -1;
}

static size_t send_queries(struct pollfd sockets[SOCKETS_MAX])
{
    struct arena arena;
    struct own_address *own;
    size_t count = 0;
    arena_init(&arena);
    const size_t own_count = own_addresses(&arena, &own);
    for (size_t i = 0; i < own_count && count < SOCKETS_MAX; i++) {
        int fd = own[i].multicast ? send_query(&own[i]) : -1;
        if (fd >= 0)
            sockets[count++] = (struct pollfd){.fd = fd, .events = POLLIN};
    }
    arena_clear(&arena);
    return count;
}

/* Answers of every protocol version are accepted, so that the session can report a mismatch. */
bool discovery_parse_answer(const char *text, struct discovery_answer *answer)
{
    char port[6];
    int64_t number;
    if (sscanf(text, ANSWER "%*[0-9] %5s %32[0-9a-f] %63s", port, answer->run_id, answer->name) != 3 ||
        parse_i64(port, 1, UINT16_MAX, &number))
        return false;
    ip_set_port(&answer->address, (unsigned)number);
    return true;
}

static bool read_answer(int fd, struct discovery_answer *answer)
{
    char text[QUERY_BYTES + 1] = {0};
    socklen_t size = sizeof answer->address;
    return recvfrom(fd, text, QUERY_BYTES, 0, &answer->address.any, &size) >= 0 && discovery_parse_answer(text, answer);
}

/* Keeps the first answer of each run. IPv4 replaces IPv6, so that all dual-stack hosts choose the same family. */
static size_t add_answer(struct discovery_answer *answers, size_t count, const struct discovery_answer *answer)
{
    for (size_t i = 0; i < count; i++) {
        if (!str_eq(answers[i].run_id, answer->run_id))
            continue;
        if (answers[i].address.any.sa_family == AF_INET6 && answer->address.any.sa_family == AF_INET)
            answers[i] = *answer;
        return count;
    }
    if (count < DISCOVERY_ANSWERS_MAX)
        answers[count++] = *answer;
    return count;
}

size_t discovery_query(int64_t wait_ms, struct discovery_answer answers[DISCOVERY_ANSWERS_MAX])
{
    struct pollfd sockets[SOCKETS_MAX];
    const size_t socket_count = send_queries(sockets);
    size_t count = 0;
    int64_t end = time_mono_ms() + wait_ms;
    for (int64_t left = wait_ms; left > 0; left = end - time_mono_ms()) {
        if (poll(sockets, socket_count, (int)left) <= 0)
            continue;
        for (size_t i = 0; i < socket_count; i++) {
            struct discovery_answer answer;
            if (!sockets[i].revents || !read_answer(sockets[i].fd, &answer))
                continue;
            if (count == 0)
                end = time_mono_ms() + OTHER_ANSWERS_MS;
            count = add_answer(answers, count, &answer);
        }
    }
    for (size_t i = 0; i < socket_count; i++)
        close(sockets[i].fd);
    return count;
}
