/* USB devices of the host that are passed to a virtual machine. Each matching device is one part, and
 * server/agent/devices/hotplug.c notices when devices appear and disappear. */
#include "hardware_parts.h"
#include "server/agent/devices/node_search.h"
#include "server/agent/devices/takeover.h"
#include "server/agent/system/step.h"
#include <errno.h>
#include <fcntl.h>

int usb__describe(struct device_view *view, const struct device *device, struct error *err)
{
    size_t count = 0, added = 0;
    const struct node *nodes = node_search(host_sysfs, device, view->arena, &count);
    for (size_t i = 0; i < count; i++) {
        if (node_is_root_hub(&nodes[i])) {
            continue;
        }
        if (takeover__check_usb(view, device, &nodes[i], err) != STATUS_OK) {
            return (int)err->code;
        }
        json_array_append_new(view->parts, json_pack("{s:s, s:s, s:s}", "device", device->name, "kind", usb_part.name,
                                                     "unit", nodes[i].path));
        added++;
    }
    /* A rescan has no specification. A required device may be unplugged while the machine runs. */
    if (added == 0 && devices__required(device) && view->spec != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start device \"%s\": Required USB device not found", device->name);
    }
    return STATUS_OK;
}

static int attach_usb(const struct part_owner *owner, const json_t *part, struct error *err)
{
    bool plugged = false;
    int64_t set = 0;
    if (hardware__is_plugged(owner, part, &plugged, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (plugged) {
        return STATUS_OK;
    }
    const int fd = open(part_text(part, "unit"), O_RDWR | O_CLOEXEC);
    if (fd < 0) {
        return error_errno(err, errno, "Failed to open %s", part_text(part, "unit"));
    }
    if (hardware__pass_file(owner, fd, &set, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = hardware__add_device(owner, part,
                                            json_pack("{s:s, s:s, s:o}", "driver", "usb-host", "bus", "usb0.0",
                                                      "hostdevice", json_sprintf("/dev/fdset/%lld", (long long)set)),
                                            err);
    hardware__drop_file(owner, set);
    return status;
}

const struct part_kind usb_part = {
    .name = "usb", .by_start = true, .attach = attach_usb, .detach = hardware__remove_device};
