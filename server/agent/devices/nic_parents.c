/* See nic_parents.h. */
#include "nic_parents.h"

#include "nic_lan.h"
#include "server/agent/network/host_links.h"
#include "server/agent/system/link.h"

#include <stdio.h>

static const char *link_name(const struct network_nic *at, struct arena *arena)
{
    return at->vlan[0] != '\0' ? arena_printf(arena, "%s.%s", at->parent, at->vlan) : at->parent;
}

bool nic_parents__is_present(const struct device_view *view, const struct device *device, const struct network_nic *at)
{
    const json_t *now = devices__now(view, device->name, nic_part.name);
    return str_eq(part_text(now, "parent"), link_name(at, view->arena)) && str_eq(part_text(now, "type"), at->kind);
}

static void resolve_parent(const struct device_view *view, const struct device *device, struct network_nic *at)
{
    const json_t *now = devices__now(view, device->name, nic_part.name);
    const json_t *altnames = json_object_get(now, "altnames");
    if (nic_parents__is_present(view, device, at)) { /* Versions before 0.5 recorded the name as it was given. */
        return;
    }
    for (size_t i = 0; i < json_array_size(altnames); i++) {
        if (str_eq(json_string_value(json_array_get(altnames, i)), at->parent)) {
            snprintf(at->parent, sizeof at->parent, "%s", part_text(now, "parent"));
            return;
        }
    }
    link__resolve_name(at->parent, sizeof at->parent);
}

int nic_parents__find(const struct device_view *view, const struct device *device, struct network_nic *out,
                      struct error *err)
{
    const char *network = device_get(device, "network");
    const char *nictype = device_get(device, "nictype");
    const char *parent = device_get(device, "parent");
    const char *mtu = device_get(device, "mtu");
    const char *vlan = device_get(device, "vlan");
    if (nic_ovn__find_network(view, device, out)) { /* The host may have a network of the same name. */
        return STATUS_OK;
    }
    if (network != NULL && networks__nic(view->host, network, out, err) != STATUS_OK) {
        return error_prefix(err, "Failed to start device \"%s\"", device->name);
    }
    if (network == NULL) {
        *out = (struct network_nic){.kind = nictype};
        snprintf(out->parent, sizeof out->parent, "%s", parent != NULL && !str_eq(nictype, "p2p") ? parent : "");
        snprintf(out->mtu, sizeof out->mtu, "%s", mtu != NULL ? mtu : "");
    }
    nic_lan__attach(view, device, out);
    if (vlan != NULL && !str_eq(out->kind, "bridged")) { /* On a bridge, the VLAN is set on the port. */
        snprintf(out->vlan, sizeof out->vlan, "%s", vlan);
        out->gvrp = devices__flag(device, "gvrp", false);
    }
    resolve_parent(view, device, out);
    return STATUS_OK;
}

void nic_parents__add_altnames(const struct device_view *view, json_t *part)
{
    const json_t *now = devices__now(view, part_text(part, "device"), nic_part.name);
    const char *parent = part_text(part, "parent");
    if (!str_eq(part_text(part, "type"), "physical") || devices__is_machine(view)) {
        return;
    }
    json_auto_t *names = str_eq(part_text(now, "parent"), parent) ? json_incref(json_object_get(now, "altnames"))
                                                                  : host_links_altnames(parent);
    if (json_array_size(names) > 0) {
        json_object_set(part, "altnames", names);
    }
}
