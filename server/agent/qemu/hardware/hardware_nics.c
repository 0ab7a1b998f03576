/* The NICs of a virtual machine. server/agent/devices creates the host's side, and a part of the kind "adapter"
 * connects a virtio or e1000e network card to it. */
#include "hardware_parts.h"
#include "server/agent/qemu/machine.h"
#include "server/agent/qemu/nic_features.h"
#include "server/agent/system/sysfs.h"
#include <errno.h>
#include <fcntl.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { QUEUES_MAX = 8, NAME_BYTES = HARDWARE_ID_BYTES + 24 };

/* ---- describing a NIC ---- */

static const json_t *find_host_side(const struct device_view *view, const struct device *device)
{
    const json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(view->parts, i, part)
    {
        if (parts__kind(part) == &nic_part && str_eq(part_text(part, "device"), device->name)) {
            break;
        }
    }
    covey_assert(i < json_array_size(view->parts));
    return part;
}

/* Adds what is chosen when the card is plugged in, and must not replace it later. */
static void add_choices(const struct device_view *view, const struct device *device, const json_t *nic, json_t *part)
{
    static const char *const kept[] = {"hwaddr", "queues", "offload", "rom", "mtu"};
    const json_t *now = devices__now(view, device->name, adapter_part.name);
    const bool is_e1000e = str_eq(device_get(device, "model"), "e1000e");
    if (is_e1000e) {
        json_object_set_new(part, "e1000e", json_true());
    }
    if (json_equal(json_object_get(now, "nic"), json_object_get(part, "nic")) &&
        hardware__flag(now, "e1000e") == is_e1000e) {
        for (size_t i = 0; i < countof(kept); i++) {
            json_object_set(part, kept[i], json_object_get(now, kept[i]));
        }
        return;
    }
    char *parents = sysfs_text("", "/sys/class/net/%s/address", part_text(nic, "parent"));
    const char *hwaddr = *part_text(nic, "hwaddr") != '\0' ? part_text(nic, "hwaddr") : parents;
    json_object_set_new(part, "hwaddr", json_string(hwaddr)); /* "" if the parent is a VLAN that does not exist yet */
    json_object_set_new(part, "queues", json_integer(is_e1000e ? 1 : hardware__count_queues(view->spec, QUEUES_MAX)));
    json_object_set_new(part, "offload", json_boolean(nic_ovn__offloads(view, device)));
    /* Only a boot from the network needs the card's ROM, and UEFI has its own driver for virtio. */
    json_object_set_new(part, "rom",
                        json_boolean(config__bool(view->spec, "security.csm") ||
                                     (is_e1000e && hardware__number(part, "priority") > 0)));
    int64_t mtu = 0;
    if (!is_e1000e && parse_i64(part_text(nic, "mtu"), 1, UINT16_MAX, &mtu) == 0) {
        json_object_set_new(part, "mtu", json_integer(mtu));
    }
    free(parents);
}

int adapters__describe(struct device_view *view, const struct device *device, struct error *err)
{
    if (nics__describe(view, device, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *nic = find_host_side(view, device);
    /* With "nic", the card is replaced whenever the host's side is. */
    json_t *part = json_pack("{s:s, s:s, s:o, s:I}", "device", device->name, "kind", adapter_part.name, "nic",
                             nics__identity(nic), "priority", (json_int_t)hardware__priority(device, BOOT_NIC));
    add_choices(view, device, nic, part);
    if (!devices__flag(device, "connected", true)) {
        json_object_set_new(part, "disconnected", json_true());
    }
    json_array_append_new(view->parts, part);
    return hardware__choose_port(view, part, true, err);
}

/* ---- the back end ---- */

static const char *interface_of(const json_t *part)
{
    return part_text(json_object_get(part, "nic"), "host_name");
}

/* The kernel then forwards packets without QEMU, which it can do only for a KVM guest. */
static int choose_vhost(const struct part_owner *owner, const json_t *part, bool *vhost, struct error *err)
{
    json_t *status = NULL;
    if (machine__status(owner->host, owner->key, &status, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *facts = json_object_get(status, "machine");
    *vhost = !hardware__flag(part, "e1000e") && !hardware__flag(facts, "emulated") && nic_features__suit_vhost(facts);
    json_decref(status);
    return STATUS_OK;
}

static void name_queue(const char *id, bool vhost, int64_t queue, char out[NAME_BYTES])
{
    snprintf(out, NAME_BYTES, "%s.%s%d", id, vhost ? "vhost" : "tap", (int)queue);
}

/* Passes one descriptor for each queue, and lists their names as QEMU expects them. */
static int pass_queues(const struct part_owner *owner, const json_t *part, bool vhost, struct buf *names,
                       struct error *err)
{
    char id[HARDWARE_ID_BYTES], name[NAME_BYTES];
    hardware__id(part, id);
    for (int64_t i = 0; i < hardware__number(part, "queues"); i++) {
        int fd = -1;
        if (vhost && (fd = open("/dev/vhost-net", O_RDWR | O_CLOEXEC)) < 0) {
            return error_errno(err, errno, "Failed to open /dev/vhost-net");
        }
        name_queue(id, vhost, i, name);
        if ((!vhost && taps__open(interface_of(part), hardware__flag(part, "offload"), &fd, err) != STATUS_OK) ||
            hardware__pass_named(owner, name, fd, err) != STATUS_OK) {
            return (int)err->code;
        }
        buf_printf(names, "%s%s", i > 0 ? ":" : "", name);
    }
    return STATUS_OK;
}

/* Closes the descriptors that a failed command has not consumed. */
static void drop_queues(const struct part_owner *owner, const json_t *part, const char *id)
{
    char name[NAME_BYTES];
    for (int64_t i = 0; i < 2 * hardware__number(part, "queues"); i++) {
        name_queue(id, i % 2 != 0, i / 2, name);
        hardware__run(owner, "closefd", json_pack("{s:s}", "fdname", name), ERROR_IGNORED);
    }
}

static int add_back_end(const struct part_owner *owner, const json_t *part, const char *id, struct error *err)
{
    struct buf taps = {0}, vhosts = {0};
    bool vhost = false;
    if (access("/dev/vhost-net", F_OK) == 0 && choose_vhost(owner, part, &vhost, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = pass_queues(owner, part, false, &taps, err);
    if (status == STATUS_OK && vhost) {
        status = pass_queues(owner, part, true, &vhosts, err);
    }
    if (status == STATUS_OK) {
        status = hardware__run(owner, "netdev_add",
                               json_pack("{s:s, s:s, s:s, s:b, s:s*}", "type", "tap", "id", id, "fds", taps.data,
                                         "vhost", vhost, "vhostfds", vhosts.data),
                               err);
    }
    if (status != STATUS_OK) {
        drop_queues(owner, part, id);
    }
    buf_free(&taps);
    buf_free(&vhosts);
    return status;
}

/* QEMU may not have it. */
static void remove_back_end(const struct part_owner *owner, const char *id)
{
    hardware__run(owner, "netdev_del", json_pack("{s:s}", "id", id), ERROR_IGNORED);
}

/* ---- the part ---- */

static json_t *describe_card(const json_t *part, const char *id)
{
    const json_int_t queues = hardware__number(part, "queues");
    char *address = *part_text(part, "hwaddr") != '\0'
                        ? xstrdup(part_text(part, "hwaddr"))
                        : sysfs_text("", "/sys/class/net/%s/address", interface_of(part));
    json_t *card = json_pack("{s:s, s:s, s:s}", "driver", hardware__flag(part, "e1000e") ? "e1000e" : "virtio-net-pci",
                             "netdev", id, "mac", address);
    free(address);
    if (queues > 1) { /* an interrupt for each direction of each queue, for the control queue, and for changes */
        json_object_set_new(card, "mq", json_true());
        json_object_set_new(card, "vectors", json_integer(2 * queues + 2));
    }
    json_object_set(card, "host_mtu", json_object_get(part, "mtu")); /* ignores a missing value */
    if (!hardware__flag(part, "rom")) {
        json_object_set_new(card, "romfile", json_string(""));
    }
    return card;
}

/* The guest sees the carrier change, and QEMU drops the packets of a disconnected card. */
static int set_link(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    hardware__id(part, id);
    return hardware__run(owner, "set_link",
                         json_pack("{s:s, s:b}", "name", id, "up", !hardware__flag(part, "disconnected")), err);
}

static int attach_adapter(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    bool plugged = false;
    hardware__id(part, id);
    if (hardware__is_plugged(owner, part, &plugged, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (plugged) {
        return hardware__flag(part, "disconnected") ? set_link(owner, part, err) : STATUS_OK;
    }
    if (!hardware__flag(part, "at_start")) {
        remove_back_end(owner, id); /* of an interrupted attempt */
    }
    if (add_back_end(owner, part, id, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (hardware__add_device(owner, part, describe_card(part, id), err) != STATUS_OK) {
        remove_back_end(owner, id);
        return (int)err->code;
    }
    return hardware__flag(part, "disconnected") ? set_link(owner, part, err) : STATUS_OK;
}

static int detach_adapter(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    if (hardware__remove_device(owner, part, err) != STATUS_OK) {
        return (int)err->code;
    }
    hardware__id(part, id);
    remove_back_end(owner, id);
    return STATUS_OK;
}

/* The boot order changes at the next start. */
static int change_adapter(const struct part_owner *owner, const json_t *from, const json_t *to, bool *done,
                          struct error *err)
{
    *done = hardware__differ_only_in(from, to, (const char *const[]){"priority", "disconnected", NULL});
    if (*done && hardware__flag(from, "disconnected") != hardware__flag(to, "disconnected")) {
        return set_link(owner, to, err);
    }
    return STATUS_OK;
}

const struct part_kind adapter_part = {.name = "adapter",
                                       .by_start = true,
                                       .attach = attach_adapter,
                                       .detach = detach_adapter,
                                       .change = change_adapter,
                                       .find_fault = hardware__find_fault};
