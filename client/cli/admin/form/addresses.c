/* Parses addresses and finds this host's own; see addresses.h. */
#include "addresses.h"

#include <arpa/inet.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netdb.h>
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum { HOST_SIZE = 256, LINK_LOCAL_V4 = 0xa9fe, LOOPBACK_V4 = 127, DISCARD_PORT = 9 };

/* Copies the host, and replaces *port if the text has one. */
static bool split_host_port(const char *text, char host[HOST_SIZE], unsigned *port)
{
    const char *start = text, *end = strchr(text, ':'), *rest = end;
    if (text[0] == '[') {
        start = text + 1;
        end = strchr(text, ']');
        if (!end)
            return false;
        rest = end + 1;
    } else if (!end || strchr(end + 1, ':')) { /* no port, or a bare IPv6 address */
        rest = end = text + strlen(text);
    }
    int64_t number = *port;
    if (end - start >= HOST_SIZE || (*rest && (*rest != ':' || parse_i64(rest + 1, 1, UINT16_MAX, &number))))
        return false;
    snprintf(host, HOST_SIZE, "%.*s", (int)(end - start), start);
    *port = (unsigned)number;
    return true;
}

bool ip_parse(const char *text, unsigned port, union ip_address *out)
{
    char host[HOST_SIZE];
    memset(out, 0, sizeof *out);
    if (!split_host_port(text, host, &port))
        return false;
    if (inet_pton(AF_INET, host, &out->v4.sin_addr) == 1)
        out->any.sa_family = AF_INET;
    else if (inet_pton(AF_INET6, host, &out->v6.sin6_addr) == 1)
        out->any.sa_family = AF_INET6;
    else
        return false;
    ip_set_port(out, port);
    return true;
}

int ip_resolve(const char *text, unsigned port, union ip_address *out, struct error *err)
{
    char host[HOST_SIZE];
    if (ip_parse(text, port, out))
        return STATUS_OK;
    if (!split_host_port(text, host, &port) || !*host)
        return error_set(err, STATUS_INVALID_ARGUMENT, "\"%s\" is not a host with an optional port", text);
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found;
    int failed = getaddrinfo(host, NULL, &hints, &found);
    if (failed)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Cannot resolve \"%s\": %s", host, gai_strerror(failed));
    memcpy(out, found->ai_addr, found->ai_addrlen);
    freeaddrinfo(found);
    ip_set_port(out, port);
    return STATUS_OK;
}

char *ip_text(const union ip_address *ip, unsigned port, struct arena *arena)
{
    char host[INET6_ADDRSTRLEN] = "";
    const bool v6 = ip->any.sa_family == AF_INET6;
    inet_ntop(ip->any.sa_family, v6 ? (const void *)&ip->v6.sin6_addr : &ip->v4.sin_addr, host, sizeof host);
    return port ? arena_printf(arena, v6 ? "[%s]:%u" : "%s:%u", host, port) : arena_strdup(arena, host);
}

unsigned ip_port(const union ip_address *ip)
{
    return ntohs(ip->any.sa_family == AF_INET6 ? ip->v6.sin6_port : ip->v4.sin_port);
}

void ip_set_port(union ip_address *ip, unsigned port)
{
    *(ip->any.sa_family == AF_INET6 ? &ip->v6.sin6_port : &ip->v4.sin_port) = htons((uint16_t)port);
}

socklen_t ip_size(const union ip_address *ip)
{
    return ip->any.sa_family == AF_INET6 ? sizeof ip->v6 : sizeof ip->v4;
}

bool ip_equal(const union ip_address *a, const union ip_address *b)
{
    if (a->any.sa_family != b->any.sa_family)
        return false;
    return a->any.sa_family == AF_INET6 ? IN6_ARE_ADDR_EQUAL(&a->v6.sin6_addr, &b->v6.sin6_addr)
                                        : a->v4.sin_addr.s_addr == b->v4.sin_addr.s_addr;
}

bool ip_is_loopback(const union ip_address *ip)
{
    return ip->any.sa_family == AF_INET6 ? IN6_IS_ADDR_LOOPBACK(&ip->v6.sin6_addr)
                                         : ntohl(ip->v4.sin_addr.s_addr) >> 24 == LOOPBACK_V4;
}

bool ip_is_wildcard(const union ip_address *ip)
{
    return ip->any.sa_family == AF_INET6 ? IN6_IS_ADDR_UNSPECIFIED(&ip->v6.sin6_addr)
                                         : ip->v4.sin_addr.s_addr == INADDR_ANY;
}

static bool is_link_local(const union ip_address *ip)
{
    return ip->any.sa_family == AF_INET6 ? IN6_IS_ADDR_LINKLOCAL(&ip->v6.sin6_addr)
                                         : ntohl(ip->v4.sin_addr.s_addr) >> 16 == LINK_LOCAL_V4;
}

/* Returns 0 if the MTU is unknown. */
static unsigned interface_mtu(const char *name)
{
    struct ifreq request = {0};
    snprintf(request.ifr_name, sizeof request.ifr_name, "%s", name);
    int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return 0;
    const unsigned mtu = ioctl(fd, SIOCGIFMTU, &request) == 0 ? (unsigned)request.ifr_mtu : 0;
    close(fd);
    return mtu;
}

size_t own_addresses(struct arena *arena, struct own_address **out)
{
    struct ifaddrs *list;
    size_t count = 0;
    *out = NULL;
    if (getifaddrs(&list))
        return 0;
    for (const struct ifaddrs *item = list; item; item = item->ifa_next) {
        const int family = item->ifa_addr ? item->ifa_addr->sa_family : AF_UNSPEC;
        if ((family != AF_INET && family != AF_INET6) || !(item->ifa_flags & IFF_UP))
            continue;
        struct own_address own = {.multicast = (item->ifa_flags & IFF_MULTICAST) != 0};
        memcpy(&own.ip, item->ifa_addr, family == AF_INET6 ? sizeof own.ip.v6 : sizeof own.ip.v4);
        if (ip_is_loopback(&own.ip) || is_link_local(&own.ip))
            continue;
        own.interface = if_nametoindex(item->ifa_name);
        own.mtu = interface_mtu(item->ifa_name);
        *out = arena_grow(arena, *out, count, sizeof **out);
        (*out)[count++] = own;
    }
    freeifaddrs(list);
    return count;
}

bool own_address_find(const union ip_address *ip, unsigned *mtu)
{
    struct arena arena;
    struct own_address *own;
    arena_init(&arena);
    const size_t count = own_addresses(&arena, &own);
    size_t at = 0;
    while (at < count && !ip_equal(&own[at].ip, ip))
        at++;
    if (mtu)
        *mtu = at < count ? own[at].mtu : 0;
    arena_clear(&arena);
    return at < count || ip_is_loopback(ip);
}

bool own_address_towards(const union ip_address *peer, union ip_address *out)
{
    socklen_t size = sizeof *out;
    int fd = socket(peer->any.sa_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return false;
    const bool found = connect(fd, &peer->any, ip_size(peer)) == 0 && getsockname(fd, &out->any, &size) == 0;
    close(fd);
    return found;
}

bool own_address_default(union ip_address *out)
{
    /* Addresses that are reserved for documentation select the default route. */
    static const char *const outside[] = {"203.0.113.1", "2001:db8:ffff::1"};
    union ip_address peer;
    for (size_t i = 0; i < countof(outside); i++) {
        if (ip_parse(outside[i], DISCARD_PORT, &peer) && own_address_towards(&peer, out) && !is_link_local(out))
            return true;
    }
    struct arena arena;
    struct own_address *own;
    arena_init(&arena);
    const bool found = own_addresses(&arena, &own) > 0;
    if (found)
        *out = own[0].ip;
    arena_clear(&arena);
    return found;
}
