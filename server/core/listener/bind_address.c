/* Binding a listen address, see bind_address.h. */
#include "bind_address.h"

#include "server/model/address.h"
#include "server/model/address_lookup.h"

#include <ctype.h>
#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { BACKLOG = 512 };

static bool has_ipv6(void)
{
    const int fd = socket(AF_INET6, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return errno != EAFNOSUPPORT;
    }
    close(fd);
    return true;
}

static int resolve(const char *address, struct addrinfo **out)
{
    if (!address_wildcard(address)) {
        return address_lookup(address, out);
    }
    const struct addrinfo hints = {
        .ai_family = has_ipv6() ? AF_INET6 : AF_INET, .ai_socktype = SOCK_STREAM, .ai_flags = AI_PASSIVE};
    return getaddrinfo(NULL, strrchr(address, ':') + 1, &hints, out);
}

/* A socket unit, or release 0.3 before it restarts in place, may pass an IPv4 wildcard, which occupies the port. */
static int inherit(const struct addrinfo *to)
{
    const int fd = inherited_bound(to->ai_addr, to->ai_addrlen);
    const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)to->ai_addr;
    if (fd >= 0 || to->ai_family != AF_INET6 || !IN6_IS_ADDR_UNSPECIFIED(&v6->sin6_addr)) {
        return fd;
    }
    const struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_port = v6->sin6_port};
    return inherited_bound((const struct sockaddr *)&v4, sizeof v4);
}

static int bind_one(const struct addrinfo *to, const char *address, struct bind_failure *why)
{
    int fd = inherit(to);
    if (fd >= 0) {
        return fd;
    }
    fd = socket(to->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    int one = 1, zero = 0;
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
    if (to->ai_family == AF_INET6) {
        setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &zero, sizeof zero); /* [::] also accepts IPv4 */
    }
    if (fd < 0 || bind(fd, to->ai_addr, to->ai_addrlen) != 0 || listen(fd, BACKLOG) != 0) {
        const char *text = strerrordesc_np(errno);
        snprintf(why->reason, sizeof why->reason, "listen tcp %s: bind: %c%s", address, tolower((unsigned char)text[0]),
                 text + 1);
        why->in_use = why->in_use || errno == EADDRINUSE;
        if (fd >= 0) {
            close(fd);
        }
        fd = -1;
    }
    return fd;
}

static bool same_address(const struct addrinfo *a, const struct addrinfo *list)
{
    for (; list != NULL; list = list->ai_next) {
        if (a->ai_addrlen == list->ai_addrlen && memcmp(a->ai_addr, list->ai_addr, a->ai_addrlen) == 0) {
            return true;
        }
    }
    return false;
}

int bind_address(const char *address, const char *covering, struct bind_failure *why)
{
    struct addrinfo *found = NULL, *wanted = NULL;
    *why = (struct bind_failure){0};
    int rc = resolve(address, &found), fd = -1;
    if (rc != 0) {
        snprintf(why->reason, sizeof why->reason, "listen tcp: lookup %s: %s", address, gai_strerror(rc));
        return -1;
    }
    if (covering[0] != '\0' && resolve(covering, &wanted) != 0) {
        wanted = NULL;
    }
    for (int pass = 0; pass < 2 && fd < 0; pass++) {
        for (const struct addrinfo *one = found; one != NULL && fd < 0; one = one->ai_next) {
            if (same_address(one, wanted) == (pass == 0)) {
                fd = bind_one(one, address, why);
            }
        }
    }
    freeaddrinfo(found);
    if (wanted != NULL) {
        freeaddrinfo(wanted);
    }
    return fd;
}

static bool has_family(const struct addrinfo *list, int family)
{
    while (list != NULL && list->ai_family != family) {
        list = list->ai_next;
    }
    return list != NULL;
}

bool bind_covers(int fd, const char *address)
{
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } own = {.v6 = {0}};
    struct addrinfo bound = {.ai_addr = &own.any, .ai_addrlen = sizeof own};
    const char *port = strrchr(address, ':');
    int64_t number = 0;
    if (port == NULL || parse_i64(port + 1, 1, UINT16_MAX, &number) != 0 ||
        getsockname(fd, &own.any, &bound.ai_addrlen) != 0) {
        return false;
    }
    const bool v6 = own.any.sa_family == AF_INET6;
    if (ntohs(v6 ? own.v6.sin6_port : own.v4.sin_port) != number) {
        return false;
    }
    int only_v6 = 0; /* an inherited socket may have this option */
    socklen_t size = sizeof only_v6;
    const bool wildcard = v6 ? IN6_IS_ADDR_UNSPECIFIED(&own.v6.sin6_addr) : own.v4.sin_addr.s_addr == INADDR_ANY;
    if (wildcard && v6 && getsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &only_v6, &size) == 0 && !only_v6) {
        return true;
    }
    struct addrinfo *found = NULL;
    if (resolve(address, &found) != 0) {
        return false;
    }
    const bool covered = wildcard ? has_family(found, own.any.sa_family) : same_address(&bound, found);
    freeaddrinfo(found);
    return covered;
}
