/* See bgp_rules.h. */
#include "bgp_rules.h"

#include "acl_rules.h"

#include <netinet/in.h>
#include <string.h>

int bgp_password_check(const char *password, struct error *err)
{
    if (strlen(password) > BGP_PASSWORD_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A BGP password can have at most %d bytes",
                         BGP_PASSWORD_BYTES_MAX);
    }
    /* The strings of BIRD's configuration have no escape sequences. */
    if (strchr(password, '"') != NULL || !str_plain(password)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "A BGP password cannot contain double quotes or control characters");
    }
    return STATUS_OK;
}

static bool is_routable_unicast(const struct subnet *address)
{
    if (address->family == AF_INET) {
        return address->address[0] != 0 && address->address[0] < 224;
    }
    struct in6_addr ipv6;
    memcpy(&ipv6, address->address, sizeof ipv6);
    return !IN6_IS_ADDR_UNSPECIFIED(&ipv6) && !IN6_IS_ADDR_MULTICAST(&ipv6) && !IN6_IS_ADDR_LINKLOCAL(&ipv6);
}

int bgp_peer_address_parse(const char *text, struct subnet *out, struct error *err)
{
    if (packet_address_parse(text, out) != 0 || !is_routable_unicast(out)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Invalid value \"%.64s\": it must be a unicast address, and not a link-local IPv6 one", text);
    }
    return STATUS_OK;
}
