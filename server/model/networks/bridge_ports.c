/* See bridge_ports.h. */
#include "bridge_ports.h"

#include "server/model/syntax.h"

#include <string.h>

enum { VLAN_MAX = 4094, ITEM_BYTES_MAX = 64 };

/* Copies the name before the next slash, and advances *at to that slash or the end. */
static bool take_name(const char **at, char out[NETWORK_NAME_MAX + 1])
{
    const size_t length = strcspn(*at, "/");
    if (length > NETWORK_NAME_MAX) {
        return false;
    }
    memcpy(out, *at, length);
    out[length] = '\0';
    *at += length;
    return plain_interface_name_valid(out);
}

static bool parse_port(const char *item, struct bridge_port *out)
{
    int64_t vlan = 0;
    *out = (struct bridge_port){0};
    if (strlen(item) >= ITEM_BYTES_MAX || !take_name(&item, out->name)) {
        return false;
    }
    if (*item == '\0') {
        return true;
    }
    item++;
    if (!take_name(&item, out->parent) || *item != '/' || parse_i64(item + 1, 1, VLAN_MAX, &vlan) != 0) {
        return false;
    }
    out->vlan = (int)vlan;
    return !str_eq(out->name, out->parent);
}

static bool is_port(const char *item)
{
    struct bridge_port port;
    return parse_port(item, &port);
}

bool bridge_ports_next(const char **at, struct bridge_port *out)
{
    char item[ITEM_BYTES_MAX];
    return config__next_item(at, item, sizeof item) && parse_port(item, out);
}

bool bridge_ports_valid(const char *list)
{
    struct bridge_port port;
    struct bridge_port later;
    if (!list_valid(list, NETWORK_LIST_MAX, is_port)) {
        return false;
    }
    while (bridge_ports_next(&list, &port)) {
        for (const char *rest = list; bridge_ports_next(&rest, &later);) {
            if ((port.vlan != 0 || later.vlan != 0) && str_eq(port.name, later.name)) {
                return false;
            }
        }
    }
    return true;
}
