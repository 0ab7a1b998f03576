/* See host_addresses.h. */
#include "host_addresses.h"

#include "acl_rules.h"

#include <stdcountof.h>
#include <sys/socket.h>

const char *host_address_problem(const struct subnet *address, const char *network)
{
    static const struct {
        const char *subnet, *problem;
    } special[] = {{"0.0.0.0/8", "an unspecified address"},
                   {"::/128", "an unspecified address"},
                   {"224.0.0.0/4", "a multicast address"},
                   {"ff00::/8", "a multicast address"},
                   {"255.255.255.255/32", "the broadcast address"}};
    struct subnet subnet;
    struct subnet single = *address;
    single.prefix = address->family == AF_INET ? 32 : 128;
    for (size_t i = 0; i < countof(special); i++) {
        if (subnet_parse(special[i].subnet, &subnet) == 0 && subnet_contains(&subnet, &single)) {
            return special[i].problem;
        }
    }
    if (network == NULL || subnet_parse(network, &subnet) != 0 || !subnet_contains(&subnet, &single) ||
        subnet_usable(&subnet, &single)) {
        return NULL;
    }
    return subnet.family == AF_INET ? "the first or last address of the network" : "the first address of the network";
}

int host_address_check(const char *text, const char *network, struct error *err)
{
    struct subnet address;
    const char *problem = packet_address_parse(text, &address) == 0 ? host_address_problem(&address, network) : NULL;
    if (problem == NULL) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "\"%s\" is %s, which no interface can have", text, problem);
}

bool ipv6_is_bare_prefix(const char *value)
{
    struct subnet subnet;
    return value != NULL && subnet_parse(value, &subnet) == 0 && subnet.family == AF_INET6 && subnet.prefix == 64 &&
           !subnet_usable(&subnet, &subnet);
}
