/* See takeover.h. */
#include "takeover.h"

#include "nic_parents.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "server/agent/network/host_use.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/step.h"

#include <ctype.h>
#include <string.h>

struct takeover {
    const struct device_view *view;
    const struct device *device;
    enum host_need refused; /* and any greater need */
};

const char *pci_full_address(const char *address, struct arena *arena)
{
    char *full = arena_printf(arena, "%s%s", strlen(address) < strlen("0000:01:00.") ? "0000:" : "", address);
    for (char *c = full; *c != '\0'; c++) {
        *c = (char)tolower((unsigned char)*c);
    }
    return full;
}

static bool is_allowed(const struct takeover *takeover)
{
    return devices__flag(takeover->device, "take_from_host", false);
}

static int check_use(const struct takeover *takeover, const char *subject, const struct host_use *use,
                     const char *advice, struct error *err)
{
    if (use->need < takeover->refused) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "Device \"%s\" would take %s from the host, where it %s",
              takeover->device->name, subject, use->why);
    error_field(err, "devices.%s", takeover->device->name);
    return error_hint(err, "%s, or set take_from_host=true on the device%s", advice,
                      use->need == HOST_NEED_VITAL ? ", which can cut the member off" : "");
}

static int check_nic(const struct takeover *takeover, const struct network_nic *at, struct error *err)
{
    struct arena *arena = takeover->view->arena;
    const char *name = at->vlan[0] != '\0' ? arena_printf(arena, "%s.%s", at->parent, at->vlan) : at->parent;
    /* A machine's macvtap leaves the parent on the host, so a stored one has never harmed the parent's VLANs. */
    const bool spares_vlans = takeover->refused == HOST_NEED_VITAL && devices__is_machine(takeover->view);
    struct host_use use;
    if (!str_eq(at->kind, "physical") || is_allowed(takeover)) {
        return STATUS_OK;
    }
    if (host_use_of_interface(name, spares_vlans ? HOST_TAKING_UNTAGGED : HOST_TAKING_WHOLE, &use, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool can_share = str_eq(device_get(takeover->device, "type"), "nic");
    return check_use(takeover, arena_printf(arena, "interface \"%s\"", name), &use,
                     can_share ? "share it through a bridged or macvlan NIC" : "choose another interface", err);
}

static int check_hardware(const struct takeover *takeover, const char *subject, const char *directory,
                          struct error *err)
{
    struct host_use use;
    if (is_allowed(takeover)) {
        return STATUS_OK;
    }
    if (host_use_of_hardware(directory, &use, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_use(takeover, subject, &use, "choose other hardware", err);
}

static int check_pci(const struct takeover *takeover, struct error *err)
{
    struct arena *arena = takeover->view->arena;
    if (!str_eq(device_get(takeover->device, "type"), "pci") || device_get(takeover->device, "address") == NULL) {
        return STATUS_OK;
    }
    const char *address = pci_full_address(device_get(takeover->device, "address"), arena);
    return check_hardware(takeover, arena_printf(arena, "PCI device %s", address),
                          arena_printf(arena, "%s/sys/bus/pci/devices/%s", host_sysfs, address), err);
}

static int check_usb(const struct takeover *takeover, const struct node *node, struct error *err)
{
    struct arena *arena = takeover->view->arena;
    return check_hardware(takeover, arena_printf(arena, "USB device %s", node->path),
                          arena_printf(arena, "%s/sys/dev/char/%u:%u", host_sysfs, node->major, node->minor), err);
}

/* ---- stored devices ---- */

int takeover__check_nic(const struct device_view *view, const struct device *device, const struct network_nic *at,
                        struct error *err)
{
    return check_nic(&(struct takeover){view, device, HOST_NEED_VITAL}, at, err);
}

int takeover__check_pci(const struct device_view *view, const struct device *device, struct error *err)
{
    return check_pci(&(struct takeover){view, device, HOST_NEED_VITAL}, err);
}

int takeover__check_usb(const struct device_view *view, const struct device *device, const struct node *node,
                        struct error *err)
{
    return check_usb(&(struct takeover){view, device, HOST_NEED_VITAL}, node, err);
}

/* ---- new devices ---- */

static int check_new_nic(const struct takeover *takeover, struct error *err)
{
    struct network_nic at;
    if (nic_parents__find(takeover->view, takeover->device, &at, ERROR_IGNORED) != STATUS_OK ||
        nic_parents__is_present(takeover->view, takeover->device, &at)) {
        return STATUS_OK; /* A start reports a missing network. */
    }
    return check_nic(takeover, &at, err);
}

static int check_new_usb(const struct takeover *takeover, struct error *err)
{
    size_t count = 0;
    const struct node *nodes = node_search(host_sysfs, takeover->device, takeover->view->arena, &count);
    for (size_t i = 0; i < count; i++) {
        if (!node_is_root_hub(&nodes[i]) && check_usb(takeover, &nodes[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int check_new_device(const struct takeover *takeover, struct error *err)
{
    const char *type = device_get(takeover->device, "type");
    const bool is_machine = devices__is_machine(takeover->view);
    if (!devices__flag(takeover->device, "attached", true)) {
        return STATUS_OK;
    }
    if (str_eq(type, "nic") || (str_eq(type, "infiniband") && !is_machine)) {
        return check_new_nic(takeover, err);
    }
    if (!is_machine) { /* A container shares the other hardware with the host. */
        return STATUS_OK;
    }
    return str_eq(type, "usb") ? check_new_usb(takeover, err) : check_pci(takeover, err);
}

int takeover__check_new(struct host *host, const InstanceSpec *spec, struct error *err)
{
    if (spec->n_devices == 0) {
        return STATUS_OK;
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    AUTO(free_memory) char *key = instances__key(spec->project, spec->name);
    json_auto_t *now = devices__recorded(host, key, "now");
    struct device_view view = {.host = host, .spec = spec, .key = key, .now = now, .dry_run = true, .arena = &arena};
    view.runtime = runtime_find(host, spec->type, err);
    if (view.runtime == NULL) {
        return (int)err->code;
    }
    view.devices = config__devices(spec, &arena, &view.count);
    for (size_t i = 0; i < view.count; i++) {
        if (check_new_device(&(struct takeover){&view, &view.devices[i], HOST_NEED_USED}, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
