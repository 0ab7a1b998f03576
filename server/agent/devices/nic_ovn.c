/* NICs of OVN networks. Such a NIC is a veth pair or a tap like any other, and a second part plugs the host's end into
 * Open vSwitch. That part is first plugged in before the pair exists, so that OVN is ready for the first DHCP request.
 * It is attached again after each start, reboot from inside and restart of the daemon. */
#include "devices.h"
#include "server/agent/network/networks.h"
#include "server/agent/network/ovn/ovn.h"
#include "server/model/device_rules.h"
#include "server/model/networks/ovn_names.h"

#include <stdio.h>
#include <stdlib.h>

static const Covey__Internal__V1__OvnNic *find_nic(const struct device_view *view, const struct device *device)
{
    for (size_t i = 0; i < view->spec->n_ovn_nics; i++) {
        if (str_eq(view->spec->ovn_nics[i]->device, device->name)) {
            return view->spec->ovn_nics[i];
        }
    }
    return NULL;
}

bool nic_ovn__find_network(const struct device_view *view, const struct device *device, struct network_nic *out)
{
    const Covey__Internal__V1__OvnNic *nic = find_nic(view, device);
    const json_t *now = devices__now(view, device->name, nic_part.name);
    if (nic == NULL) {
        return false;
    }
    *out = (struct network_nic){.kind = "ovn"};
    /* A running NIC keeps its MTU, or an unrelated change would replace it after the network's MTU has changed. */
    if (str_eq(part_text(now, "ovn_network"), nic->network_prefix)) {
        snprintf(out->mtu, sizeof out->mtu, "%s", part_text(now, "mtu"));
    } else {
        snprintf(out->mtu, sizeof out->mtu, "%u", (unsigned)(uint16_t)nic->mtu);
    }
    return true;
}

bool nic_ovn__offloads(const struct device_view *view, const struct device *device)
{
    const Covey__Internal__V1__OvnNic *nic = find_nic(view, device);
    return nic == NULL || !ovn__is_userspace(nic->integration_bridge);
}

int nic_ovn__add_port(struct device_view *view, const struct device *device, json_t *pair, struct error *err)
{
    const Covey__Internal__V1__OvnNic *nic = find_nic(view, device);
    char logical_port[OVN_NAME_BYTES];
    if (nic == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Failed to start device \"%s\": It has no OVN network",
                         device->name);
    }
    json_object_set_new(pair, "ovn_network", json_string(nic->network_prefix));
    if (!devices__flag(device, "connected", true)) { /* plugging the interface in would bring it up */
        return STATUS_OK;
    }
    ovn_nic_port_name(nic->network_prefix, part_text(pair, "hwaddr"), logical_port);
    /* The part repeats "name" and "mtu" so that it is replaced whenever the pair is. */
    json_t *port = json_pack("{s:s, s:s, s:s, s:s, s:s, s:{s:s, s:s, s:s}}", "device", device->name, "kind",
                             ovn_port_part.name, "interface", part_text(pair, "host_name"), "port", logical_port,
                             "bridge", nic->integration_bridge, "pair", "name", part_text(pair, "name"), "mtu",
                             part_text(pair, "mtu"), "hwaddr", part_text(pair, "hwaddr"));
    if (json_array_append_new(view->parts, port) < 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A name of device \"%s\" is not UTF-8", device->name);
    }
    if (taps__is_tap(pair)) {
        json_object_set_new(port, "tap", json_true());
    }
    if (!json_equal(port, devices__now(view, device->name, ovn_port_part.name)) &&
        ovn__check_host(nic->integration_bridge, err) != STATUS_OK) {
        return error_prefix(err, "Failed to start device \"%s\"", device->name);
    }
    return STATUS_OK;
}

static void add_variable(struct buf *script, const char *name, const char *value)
{
    buf_printf(script, "%s='", name);
    for (; *value != '\0'; value++) {
        buf_printf(script, *value == '\'' ? "'\\'%c" : "%c", *value);
    }
    buf_puts(script, "'\n");
}

/* A reboot creates a new pair, also while the daemon is down. The userspace datapath keeps the old one open until the
 * interface's type changes. The same monitor runs this hook for each boot; the hook never fails. */
void nic_ovn__add_hook(const json_t *nic, struct buf *script)
{
    buf_puts(script, "if [ \"$1\" = --started ]; then\nexec >/dev/null 2>&1\nread -r monitor <\"$0.monitor\"\n"
                     "echo $PPID >\"$0.monitor\"\n[ \"$monitor\" = $PPID ] || exit 0\n");
    add_variable(script, "port", part_text(nic, "host_name"));
    add_variable(script, "peer", part_text(nic, "name"));
    const char *directory = getenv("OVS_RUNDIR");
    if (directory != NULL) {
        add_variable(script, "export OVS_RUNDIR", directory);
    }
    buf_puts(script, "ovs='ovs-vsctl --timeout=5'\n"
                     "[ \"$($ovs get Bridge \"$($ovs port-to-br \"$port\")\" datapath_type)\" = netdev ] || exit 0\n"
                     "nsenter --net --target \"$LXC_PID\" ethtool -K \"$peer\" tx off\n"
                     "$ovs set Interface \"$port\" type=covey-closed\n"
                     "$ovs set Interface \"$port\" 'type=\"\"'\n"
                     "exit 0\nfi\n");
}

static struct ovn_port port_of(const struct part_owner *owner, const json_t *part)
{
    return (struct ovn_port){.instance = owner->key,
                             .interface = part_text(part, "interface"),
                             .logical_port = part_text(part, "port"),
                             .integration_bridge = part_text(part, "bridge"),
                             .is_tap = taps__is_tap(part)};
}

static int plug_port(const struct part_owner *owner, const json_t *part, struct error *err)
{
    const struct ovn_port port = port_of(owner, part);
    return ovn__plug(owner->host, &port, owner->pid, err);
}

static void unplug_port(const struct part_owner *owner, const json_t *part)
{
    const struct ovn_port port = port_of(owner, part);
    ovn__unplug(owner->host, &port);
}

static int detach_port(const struct part_owner *owner, const json_t *part, struct error *err)
{
    unplug_port(owner, part);
    return STATUS_OK;
}

const struct part_kind ovn_port_part = {
    .name = "ovn-port", .attach = plug_port, .detach = detach_port, .ended = unplug_port, .prepare = plug_port};
