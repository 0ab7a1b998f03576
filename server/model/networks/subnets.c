/* IP addresses, subnets and ranges; see network_rules.h. */
#include "server/model/network_rules.h"
#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>

static unsigned bits_of(int family)
{
    return family == AF_INET ? 32 : 128;
}

int address_parse(const char *text, struct subnet *out)
{
    *out = (struct subnet){.family = strchr(text, ':') ? AF_INET6 : AF_INET};
    out->prefix = bits_of(out->family);
    return inet_pton(out->family, text, out->address) == 1 ? 0 : -1;
}

int subnet_parse(const char *text, struct subnet *out)
{
    char address[INET6_ADDRSTRLEN];
    const char *slash = strchr(text, '/');
    int64_t prefix;
    if (!slash || (size_t)(slash - text) >= sizeof(address))
        return -1;
    memcpy(address, text, (size_t)(slash - text));
    address[slash - text] = 0;
    if (address_parse(address, out) || strlen(slash + 1) > 3 || parse_i64(slash + 1, 0, bits_of(out->family), &prefix))
        return -1;
    out->prefix = (unsigned)prefix;
    return 0;
}

static bool same_bits(const uint8_t *a, const uint8_t *b, unsigned bits)
{
    unsigned bytes = bits / 8, rest = bits % 8;
    return memcmp(a, b, bytes) == 0 && (!rest || ((a[bytes] ^ b[bytes]) >> (8 - rest)) == 0);
}

bool subnet_contains(const struct subnet *subnet, const struct subnet *other)
{
    return subnet->family == other->family && other->prefix >= subnet->prefix &&
           same_bits(subnet->address, other->address, subnet->prefix);
}

bool subnet_is_link_local(const struct subnet *subnet)
{
    static const struct subnet ipv4 = {AF_INET, {169, 254}, 16}, ipv6 = {AF_INET6, {0xfe, 0x80}, 10};
    return subnet_contains(&ipv4, subnet) || subnet_contains(&ipv6, subnet);
}

bool subnet_overlaps(const struct subnet *a, const struct subnet *b)
{
    return subnet_contains(a, b) || subnet_contains(b, a);
}

void subnet_network(const struct subnet *subnet, struct subnet *out)
{
    *out = *subnet;
    for (unsigned bit = subnet->prefix; bit < bits_of(subnet->family); bit++)
        out->address[bit / 8] &= (uint8_t) ~(0x80 >> bit % 8);
}

void subnet_text(const struct subnet *subnet, bool with_prefix, char out[SUBNET_TEXT_MAX])
{
    inet_ntop(subnet->family, subnet->address, out, SUBNET_TEXT_MAX);
    if (with_prefix)
        snprintf(out + strlen(out), SUBNET_TEXT_MAX - strlen(out), "/%u", subnet->prefix);
}

void subnet_nth(const struct subnet *subnet, int64_t n, struct subnet *out)
{
    unsigned bytes = bits_of(subnet->family) / 8;
    subnet_network(subnet, out);
    if (n < 0)
        for (unsigned bit = subnet->prefix; bit < bytes * 8; bit++)
            out->address[bit / 8] |= (uint8_t)(0x80 >> bit % 8);
    int64_t carry = n < 0 ? n + 1 : n;
    for (unsigned i = bytes; i-- > 0 && carry;) {
        carry += out->address[i];
        out->address[i] = (uint8_t)(carry & 0xff);
        carry >>= 8;
    }
    out->prefix = bits_of(subnet->family);
}

bool subnet_usable(const struct subnet *subnet, const struct subnet *address)
{
    struct subnet first, last;
    subnet_nth(subnet, 0, &first);
    subnet_nth(subnet, -1, &last);
    return subnet->prefix >= bits_of(subnet->family) - 1 ||
           (memcmp(first.address, address->address, sizeof first.address) != 0 &&
            (subnet->family == AF_INET6 || memcmp(last.address, address->address, sizeof last.address) != 0));
}

int range_parse(const char *text, struct subnet *first, struct subnet *last)
{
    char copy[2 * INET6_ADDRSTRLEN + 2], *dash;
    if (strlen(text) >= sizeof(copy))
        return -1;
    snprintf(copy, sizeof copy, "%s", text);
    dash = strchr(copy, '-');
    if (!dash)
        return -1;
    *dash++ = 0;
    if (address_parse(copy, first) || address_parse(dash, last) || first->family != last->family)
        return -1;
    return memcmp(first->address, last->address, sizeof(first->address)) <= 0 ? 0 : -1;
}
