/* ICMP echo (RFC 792, RFC 4443) on a raw socket: the kernel makes the IP header, and for IPv6 the checksum. Thread: any that may block. */
#include "ping.h"

#include "proto/core/core.h"
#include "server/model/known_hosts.h"
#include <errno.h>
#include <netdb.h>
#include <netinet/icmp6.h>
#include <netinet/ip.h>
#include <netinet/ip_icmp.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

struct echo { /* both families have this form */
    uint8_t type, code;
    uint16_t checksum;
    uint8_t id[4];
    uint8_t cookie[8]; /* random: an answer to somebody else has another one */
};
_Static_assert(sizeof(struct echo) == 16, "sent as it is");

static uint16_t checksum(const void *data, size_t len)
{
    const uint16_t *words = data;
    uint32_t sum = 0;
    for (size_t i = 0; i < len / 2; i++) {
        sum += words[i];
    }
    sum = (sum & 0xffff) + (sum >> 16);
    return (uint16_t)~(sum + (sum >> 16));
}

/* Whether the packet is the answer to `sent`. IPv4 comes with its header. */
static bool is_answer(const uint8_t *packet, size_t len, bool v6, const struct echo *sent)
{
    size_t header = v6 || len == 0 ? 0 : (size_t)(packet[0] & 15) * 4;
    struct echo got;
    if (len < header + sizeof got) {
        return false;
    }
    memcpy(&got, packet + header, sizeof got);
    return got.type == (v6 ? ICMP6_ECHO_REPLY : ICMP_ECHOREPLY) && memcmp(got.cookie, sent->cookie, sizeof got.cookie) == 0;
}

/* Unreachable, says a router or the own host that finds nobody there: as silent as no answer. */
static bool means_silence(int error)
{
    return error == EHOSTUNREACH || error == EHOSTDOWN || error == ECONNREFUSED;
}

static int ask(int fd, bool v6, bool *answers, struct error *err)
{
    struct echo echo = {.type = v6 ? ICMP6_ECHO_REQUEST : ICMP_ECHO};
    uint8_t packet[1500];
    random_bytes(echo.id, sizeof echo.id + sizeof echo.cookie);
    echo.checksum = v6 ? 0 : checksum(&echo, sizeof echo);
    *answers = false;
    for (unsigned i = 0; i < PING_TRIES && !*answers; i++) {
        int64_t until = time_mono_ms() + PING_WAIT_MS, left;
        if (send(fd, &echo, sizeof echo, 0) < 0 && !means_silence(errno)) {
            return error_errno(err, errno, "cannot send an ICMP echo");
        }
        while (!*answers && (left = until - time_mono_ms()) > 0) {
            struct pollfd poll_fd = {.fd = fd, .events = POLLIN};
            ssize_t len = poll(&poll_fd, 1, (int)left) > 0 ? recv(fd, packet, sizeof packet, MSG_DONTWAIT) : 0;
            *answers = len > 0 && is_answer(packet, (size_t)len, v6, &echo);
        }
    }
    return STATUS_OK;
}

int host_answers(const char *address, bool *answers, struct error *err)
{
    char host[300];
    struct addrinfo hints = {.ai_socktype = SOCK_RAW}, *found = NULL;
    snprintf(host, sizeof host, "%s", address[0] == '[' ? address + 1 : address);
    char *end = address[0] == '[' ? strchr(host, ']') : strrchr(host, ':');
    if (end != NULL) {
        *end = '\0';
    }
    int failed = known_hosts_lookup(host, NULL, &hints, &found);
    if (failed != 0) {
        return error_set(err, STATUS_UNAVAILABLE, "Couldn't resolve \"%s\": %s", host, gai_strerror(failed));
    }
    bool v6 = found->ai_family == AF_INET6;
    int fd = socket(found->ai_family, SOCK_RAW | SOCK_CLOEXEC, v6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP);
    int status = fd >= 0 ? STATUS_OK : error_errno(err, errno, "cannot open a socket for ICMP");
    if (status == STATUS_OK && connect(fd, found->ai_addr, found->ai_addrlen) != 0) { /* only packets from there */
        status = error_errno(err, errno, "cannot reach %s", host);
    }
    status = status == STATUS_OK ? ask(fd, v6, answers, err) : status;
    if (fd >= 0) {
        close(fd);
    }
    freeaddrinfo(found);
    return status;
}
