/* See vlan_ports.h. */
#include "vlan_ports.h"

#include "server/agent/system/link.h"
#include "server/agent/system/sysfs.h"
#include "server/agent/system/tools.h"

#include <net/if.h>
#include <stdio.h>
#include <stdlib.h>

#define ALIAS "covey port of %s"

static int check_existing(const struct bridge_port *port, struct error *err)
{
    json_t *links = tool__json((const char *const[]){"ip", "-d", "-j", "link", "show", "dev", port->name, NULL}, err);
    if (links == NULL) {
        return (int)err->code;
    }
    char parent[IF_NAMESIZE];
    snprintf(parent, sizeof parent, "%.*s", IF_NAMESIZE - 1, port->parent);
    link__resolve_name(parent, sizeof parent);
    const json_t *link = json_array_get(links, 0);
    const json_t *info = json_object_get(link, "linkinfo");
    const bool same = str_eq(json_string_value(json_object_get(info, "info_kind")), "vlan") &&
                      str_eq(json_string_value(json_object_get(link, "link")), parent) &&
                      json_integer_value(json_object_get(json_object_get(info, "info_data"), "id")) == port->vlan;
    json_decref(links);
    return same ? STATUS_OK
                : error_set(err, STATUS_FAILED_PRECONDITION, "Interface \"%s\" exists, but is not VLAN %d of \"%s\"",
                            port->name, port->vlan, port->parent);
}

static int create_link(const char *network, const struct bridge_port *port, struct error *err)
{
    char id[16];
    snprintf(id, sizeof id, "%d", port->vlan);
    if (TOOL(err, "ip", "link", "add", "link", port->parent, "name", port->name, "type", "vlan", "id", id) !=
        STATUS_OK) {
        return error_prefix(err, "Failed to create VLAN %d of \"%s\" as \"%s\"", port->vlan, port->parent, port->name);
    }
    char *alias = xasprintf(ALIAS, network);
    const int status = TOOL(err, "ip", "link", "set", "dev", port->name, "alias", alias);
    free(alias);
    return status;
}

int vlan_ports__create(const char *network, const struct bridge_port *port, struct error *err)
{
    if (port->vlan == 0) {
        return STATUS_OK;
    }
    if (!tool__interface(port->parent)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The parent \"%s\" of external interface \"%s\" does not exist", port->parent, port->name);
    }
    if ((tool__interface(port->name) ? check_existing(port, err) : create_link(network, port, err)) != STATUS_OK) {
        return (int)err->code;
    }
    return TOOL(err, "ip", "link", "set", "dev", port->parent, "up");
}

int vlan_ports__remove(const char *network, const struct bridge_port *port, struct error *err)
{
    if (port->vlan == 0) {
        return STATUS_OK;
    }
    char *alias = sysfs_text("", "/sys/class/net/%s/ifalias", port->name);
    char *own = xasprintf(ALIAS, network);
    const int status = str_eq(alias, own) ? link__delete(port->name, err) : STATUS_OK;
    free(alias);
    free(own);
    return status;
}
