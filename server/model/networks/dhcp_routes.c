/* See dhcp_routes.h. */
#include "dhcp_routes.h"

#include "server/model/network_rules.h"
#include "server/model/syntax.h"

#include <sys/socket.h>

static bool is_subnet_or_gateway(const char *item)
{
    return ipv4_valid(item) || subnet_list_valid(item, AF_INET);
}

bool dhcp_routes_valid(const char *list)
{
    char subnet[SUBNET_TEXT_MAX];
    char gateway[SUBNET_TEXT_MAX];
    if (!list_valid(list, (size_t)2 * DHCP_ROUTES_MAX, is_subnet_or_gateway)) {
        return false;
    }
    while (config__next_item(&list, subnet, sizeof subnet)) {
        if (ipv4_valid(subnet) || !config__next_item(&list, gateway, sizeof gateway) || !ipv4_valid(gateway)) {
            return false;
        }
    }
    return true;
}

void dhcp_routes_format(const char *list, const char *gateway, struct buf *out)
{
    char item[SUBNET_TEXT_MAX];
    bool has_default = false;
    for (const char *separator = ""; config__next_item(&list, item, sizeof item); separator = ",") {
        struct subnet subnet;
        has_default = has_default || (subnet_parse(item, &subnet) == 0 && subnet.prefix == 0);
        buf_printf(out, "%s%s", separator, item);
    }
    if (!has_default) {
        buf_printf(out, ",0.0.0.0/0,%s", gateway);
    }
}
