/* See host_subnets.h. */
#include "host_subnets.h"

#include "network_private.h"

#include <errno.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netinet/in.h>
#include <string.h>

enum { HOST_SUBNETS_MAX = 4 * HOST_NETWORKS_MAX };

static const void *address_bytes(const struct sockaddr *address, int family)
{
    if (family == AF_INET) {
        return &((const struct sockaddr_in *)address)->sin_addr;
    }
    return &((const struct sockaddr_in6 *)address)->sin6_addr;
}

static bool read_subnet(const struct ifaddrs *entry, struct subnet *out)
{
    const int family = entry->ifa_addr != NULL && entry->ifa_netmask != NULL ? entry->ifa_addr->sa_family : AF_UNSPEC;
    if ((family != AF_INET && family != AF_INET6) || (entry->ifa_flags & (IFF_UP | IFF_LOOPBACK)) != IFF_UP) {
        return false;
    }
    const size_t length = family == AF_INET ? sizeof(struct in_addr) : sizeof(struct in6_addr);
    const uint8_t *mask = address_bytes(entry->ifa_netmask, family);
    struct subnet address = {.family = family};
    memcpy(address.address, address_bytes(entry->ifa_addr, family), length);
    for (size_t i = 0; i < length; i++) {
        address.prefix += (unsigned)__builtin_popcount(mask[i]);
    }
    subnet_network(&address, out);
    return address.prefix < 8 * length && !subnet_is_link_local(&address);
}

static void mark_managed(struct host *host, struct host_subnet *subnets, size_t count)
{
    pthread_mutex_lock(&host->networks->lock);
    for (size_t i = 0; i < count; i++) {
        const struct network *network = NULL;
        HASH_FIND_STR(host->networks->all, subnets[i].interface, network);
        subnets[i].is_managed = network != NULL && network->driver->manages_addresses;
    }
    pthread_mutex_unlock(&host->networks->lock);
}

int host_subnets_list(struct host *host, struct host_subnet **out, size_t *count, struct arena *arena,
                      struct error *err)
{
    struct ifaddrs *entries = NULL;
    *out = NULL;
    *count = 0;
    if (getifaddrs(&entries) != 0) {
        return error_set(err, STATUS_UNAVAILABLE, "Cannot read the host's addresses: %s", strerror(errno));
    }
    for (const struct ifaddrs *entry = entries; entry != NULL && *count < HOST_SUBNETS_MAX; entry = entry->ifa_next) {
        struct host_subnet found = {0};
        if (read_subnet(entry, &found.subnet)) {
            found.interface =
                arena_strndup(arena, entry->ifa_name, strcspn(entry->ifa_name, ":")); /* without a label */
            *out = arena_grow(arena, *out, *count, sizeof found);
            (*out)[(*count)++] = found;
        }
    }
    freeifaddrs(entries);
    mark_managed(host, *out, *count);
    return STATUS_OK;
}
