/* Parses PROXY protocol headers; see proxy_header.h. */
#include "proxy_header.h"

#include "proto/core/core.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>

enum { V1_BYTES_MAX = 107, V2_HEAD_BYTES = 16, V2_BYTES_MAX = 4096, ADDRESS_BYTES = 46 };

static const char v1_start[] = "PROXY ";
static const uint8_t v2_start[12] = {'\r', '\n', '\r', '\n', 0, '\r', '\n', 'Q', 'U', 'I', 'T', '\n'};

static enum proxy_header format_peer(int family, const char *host, int64_t port, char peer[PROXY_PEER_BYTES])
{
    snprintf(peer, PROXY_PEER_BYTES, family == AF_INET6 ? "[%s]:%d" : "%s:%d", host, (int)port);
    return PROXY_WHOLE;
}

/* "PROXY TCP4 192.0.2.1 192.0.2.2 1234 8443\r\n", or "PROXY UNKNOWN …". */
static enum proxy_header read_v1(const uint8_t *data, size_t len, size_t *header, char peer[PROXY_PEER_BYTES])
{
    const char *end = memchr(data, '\n', len < V1_BYTES_MAX ? len : V1_BYTES_MAX);
    if (end == NULL) {
        return len < V1_BYTES_MAX ? PROXY_SHORT : PROXY_MALFORMED;
    }
    char line[V1_BYTES_MAX + 1], kind[8], from[ADDRESS_BYTES], to[ADDRESS_BYTES], port[6], rest[6];
    struct in6_addr binary;
    int64_t number = 0;
    *header = (size_t)(end - (const char *)data) + 1;
    snprintf(line, sizeof line, "%.*s", (int)*header, (const char *)data);
    if (strncmp(line, "PROXY UNKNOWN", strlen("PROXY UNKNOWN")) == 0) {
        return PROXY_WHOLE;
    }
    if (sscanf(line, "PROXY %7s %45s %45s %5s %5s", kind, from, to, port, rest) != 5 ||
        (strcmp(kind, "TCP4") != 0 && strcmp(kind, "TCP6") != 0)) {
        return PROXY_MALFORMED;
    }
    int family = kind[3] == '4' ? AF_INET : AF_INET6;
    bool valid = inet_pton(family, from, &binary) == 1 && parse_i64(port, 0, UINT16_MAX, &number) == 0;
    return valid ? format_peer(family, from, number, peer) : PROXY_MALFORMED;
}

/* The header has a signature, one byte for version and command, one for the address family, and two for the length of
 * the rest. */
static enum proxy_header read_v2(const uint8_t *data, size_t len, size_t *header, char peer[PROXY_PEER_BYTES])
{
    enum { VERSION = 0x20, LOCAL = 0x20, PROXY = 0x21, TCP4 = 0x11, TCP6 = 0x21, V4_BYTES = 12, V6_BYTES = 36 };
    char host[INET6_ADDRSTRLEN];
    if (len < V2_HEAD_BYTES) {
        return PROXY_SHORT;
    }
    const size_t rest = (size_t)data[14] << 8 | data[15];
    const uint8_t *addresses = data + V2_HEAD_BYTES, command = data[12], kind = data[13];
    *header = V2_HEAD_BYTES + rest;
    if ((command & 0xf0) != VERSION || command > PROXY || *header > V2_BYTES_MAX) {
        return PROXY_MALFORMED;
    }
    if (len < *header) {
        return PROXY_SHORT;
    }
    if (command == LOCAL || (kind != TCP4 && kind != TCP6)) {
        return PROXY_WHOLE;
    }
    const int family = kind == TCP4 ? AF_INET : AF_INET6;
    if (rest < (kind == TCP4 ? V4_BYTES : V6_BYTES) || inet_ntop(family, addresses, host, sizeof host) == NULL) {
        return PROXY_MALFORMED;
    }
    const uint8_t *port = addresses + (kind == TCP4 ? 8 : 32);
    return format_peer(family, host, port[0] << 8 | port[1], peer);
}

enum proxy_header proxy_header_read(const uint8_t *data, size_t len, size_t *header, char peer[PROXY_PEER_BYTES])
{
    const size_t v1 = strlen(v1_start), v2 = sizeof v2_start;
    if (memcmp(data, v1_start, len < v1 ? len : v1) == 0) {
        return len < v1 ? PROXY_SHORT : read_v1(data, len, header, peer);
    }
    if (memcmp(data, v2_start, len < v2 ? len : v2) == 0) {
        return len < v2 ? PROXY_SHORT : read_v2(data, len, header, peer);
    }
    return PROXY_ABSENT;
}

bool proxy_is_listed(const char *list, const struct sockaddr_storage *peer)
{
    struct in6_addr own = {0}, listed;
    if (peer->ss_family == AF_INET6) {
        own = ((const struct sockaddr_in6 *)peer)->sin6_addr;
    } else { /* an IPv4 client of a dual-stack socket has a mapped address */
        own.s6_addr32[2] = htonl(0xffff);
        own.s6_addr32[3] = ((const struct sockaddr_in *)peer)->sin_addr.s_addr;
    }
    for (const char *at = list; *at != '\0'; at += strspn(at, ", ")) {
        char item[ADDRESS_BYTES + 8];
        size_t len = strcspn(at, ", ");
        snprintf(item, sizeof item, "%s%.*s", memchr(at, ':', len) != NULL ? "" : "::ffff:", (int)len, at);
        if (inet_pton(AF_INET6, item, &listed) == 1 && memcmp(&listed, &own, sizeof own) == 0) {
            return true;
        }
        at += len;
    }
    return false;
}
