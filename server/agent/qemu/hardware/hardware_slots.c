/* Chooses the addresses and names of a machine's devices, and their boot order. See hardware_parts.h. */
#include "hardware_parts.h"
#include "server/agent/qemu/machine.h"
#include "server/model/machines/machine_hardware.h"
#include <stdio.h>
#include <string.h>

static bool has_address(const json_t *part, const char *key, int64_t address)
{
    return json_is_integer(json_object_get(part, key)) && hardware__number(part, key) == address;
}

static bool is_configured(const struct device_view *view, const char *name)
{
    for (size_t i = 0; i < view->count; i++) {
        if (str_eq(view->devices[i].name, name)) {
            return true;
        }
    }
    return false;
}

/* A device that is being removed frees its address, because removals come first. */
static bool is_taken(const struct device_view *view, const char *device, const char *key, int64_t address)
{
    const json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(view->parts, i, part)
    {
        if (has_address(part, key, address)) {
            return true;
        }
    }
    json_array_foreach(view->now, i, part)
    {
        const char *name = part_text(part, "device");
        if (has_address(part, key, address) && !str_eq(name, device) && is_configured(view, name)) {
            return true;
        }
    }
    return false;
}

/* Returns the address that the running machine has for this part, or -1. */
static int64_t current_address(const struct device_view *view, const json_t *part, const char *key)
{
    const json_t *now = devices__now(view, part_text(part, "device"), part_text(part, "kind"));
    return json_is_integer(json_object_get(now, key)) ? hardware__number(now, key) : -1;
}

/* Returns the port that a NIC had at an earlier start, or -1. The key holds the bus number that the guest sees. */
static int64_t remembered_port(const struct device_view *view, const char *device)
{
    const char *text = config__get(view->spec, arena_printf(view->arena, "volatile.%s.bus", device));
    int64_t bus = 0;
    return text != NULL && parse_i64(text, QEMU_FIRST_FREE_PORT + 1, HARDWARE_PORTS_MAX, &bus) == 0 ? bus - 1 : -1;
}

static bool is_reserved(const struct device_view *view, int64_t port)
{
    for (size_t i = 0; i < view->count; i++) {
        if (str_eq(device_get(&view->devices[i], "type"), "nic") &&
            remembered_port(view, view->devices[i].name) == port) {
            return true;
        }
    }
    return false;
}

int64_t hardware__count_ports(const json_t *parts)
{
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const int64_t count = hardware__number(json_array_get(parts, i), "ports");
        if (count > 0) {
            return count;
        }
    }
    return HARDWARE_PORTS_MAX;
}

/* NICs fill the ports from the first one, and other devices from the last, so that those do not rename interfaces. */
static int64_t find_free_port(const struct device_view *view, const char *device, bool is_nic)
{
    const int64_t count = hardware__count_ports(view->now);
    for (int64_t i = 0; i < count - QEMU_FIRST_FREE_PORT; i++) {
        const int64_t port = is_nic ? QEMU_FIRST_FREE_PORT + i : count - 1 - i;
        if (!is_taken(view, device, "port", port) && !is_reserved(view, port)) {
            return port;
        }
    }
    return -1;
}

int hardware__choose_port(struct device_view *view, json_t *part, bool is_nic, struct error *err)
{
    const char *device = part_text(part, "device");
    const int64_t count = hardware__count_ports(view->now);
    int64_t port = current_address(view, part, "port");
    if (port < 0 && is_nic) {
        port = remembered_port(view, device);
    }
    if (port < 0 || port >= count || is_taken(view, device, "port", port)) {
        port = find_free_port(view, device, is_nic);
    }
    if (port < 0 && count < HARDWARE_PORTS_MAX) {
        return error_because(
            err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
            "Failed to start device \"%s\": The virtual machine has no free PCI port; restart it first", device);
    }
    if (port < 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start device \"%s\": A virtual machine can have at most %d PCI devices", device,
                         HARDWARE_PORTS_MAX - QEMU_FIRST_FREE_PORT);
    }
    json_object_set_new(part, "port", json_integer(port));
    if (is_nic) {
        devices__decide(view, device, "bus", arena_printf(view->arena, "%d", (int)port + 1));
    }
    return STATUS_OK;
}

static bool is_at_last_ports(const json_t *part)
{
    return hardware__number(part, "port") >= QEMU_FIRST_FREE_PORT && parts__kind(part) != &adapter_part;
}

void hardware__fit_ports(json_t *parts)
{
    int64_t after_nics = QEMU_FIRST_FREE_PORT, others = 0;
    json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(parts, i, part)
    {
        if (is_at_last_ports(part)) {
            others++;
        } else if (hardware__number(part, "port") >= after_nics) {
            after_nics = hardware__number(part, "port") + 1;
        }
    }
    const int64_t wanted = after_nics + HARDWARE_SPARE_PORTS + others;
    const int64_t unused = wanted < HARDWARE_PORTS_MAX ? HARDWARE_PORTS_MAX - wanted : 0;
    json_array_foreach(parts, i, part)
    {
        if (is_at_last_ports(part)) {
            json_object_set_new(part, "port", json_integer(hardware__number(part, "port") - unused));
        }
        if (hardware__flag(part, "root")) {
            json_object_set_new(part, "ports", json_integer(HARDWARE_PORTS_MAX - unused));
        }
    }
}

const json_t *hardware__find_root(const json_t *parts)
{
    for (size_t i = 0; i < json_array_size(parts); i++) {
        if (hardware__flag(json_array_get(parts, i), "root")) {
            return json_array_get(parts, i);
        }
    }
    return NULL;
}

/* An e1000e card has I/O ports, and a guest may not start a card whose resources it cannot assign. */
void hardware__reserve_io_space(json_t *parts)
{
    int64_t ports = 0;
    for (size_t i = 0, count = 0; i < json_array_size(parts) && count < HARDWARE_IO_PORTS_MAX; i++) {
        if (hardware__flag(json_array_get(parts, i), "e1000e")) {
            ports |= INT64_C(1) << hardware__number(json_array_get(parts, i), "port");
            count++;
        }
    }
    if (ports != 0) {
        json_object_set_new((json_t *)hardware__find_root(parts), "io_ports", json_integer(ports));
    }
}

/* At a start, the root disk may be described after other drives. */
static bool awaits_root(const struct device_view *view, const char *bus)
{
    if (view->now != NULL) {
        return str_eq(part_text(hardware__find_root(view->now), "bus"), bus);
    }
    for (size_t i = 0; i < view->count; i++) {
        const struct device *device = &view->devices[i];
        if (str_eq(device_get(device, "type"), "disk") && device_get(device, "source") == NULL) {
            return str_eq(device_get(device, "io.bus"), bus);
        }
    }
    return false;
}

int hardware__choose_slot(const struct device_view *view, json_t *part, const struct slot_bus *bus, struct error *err)
{
    const char *device = part_text(part, "device");
    const int64_t first = bus->reserves_root || awaits_root(view, part_text(part, "bus")) ? 1 : 0;
    int64_t slot = hardware__flag(part, "root") ? 0 : current_address(view, part, bus->field);
    for (int64_t i = first; i < bus->count && slot < 0; i++) {
        slot = is_taken(view, device, bus->field, i) ? -1 : i;
    }
    if (slot < 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start device \"%s\": A virtual machine can have at most %d %s disks", device,
                         bus->count, bus->name);
    }
    json_object_set_new(part, bus->field, json_integer(slot));
    return STATUS_OK;
}

/* ---- what depends on the whole machine ---- */

int64_t hardware__revision(const struct device_view *view)
{
    if (view->now != NULL) {
        return hardware__number(hardware__find_root(view->now), "revision");
    }
    const char *text = config__get(view->spec, MACHINE_COMMON_REVISION_KEY);
    int64_t common = 0;
    if (text == NULL || parse_i64(text, 0, INT64_MAX, &common) != 0) {
        return 0;
    }
    return common < MACHINE_REVISION ? common : MACHINE_REVISION;
}

int64_t hardware__count_queues(const InstanceSpec *spec, int64_t max)
{
    const int64_t cpus = machine__count_cpus(spec);
    return cpus < max ? cpus : max;
}

/* ---- the boot order ---- */

int64_t hardware__priority(const struct device *device, int64_t otherwise)
{
    const char *text = device_get(device, "boot.priority");
    int64_t priority = 0;
    return text != NULL && parse_i64(text, 1, INT64_MAX, &priority) == 0 ? priority : otherwise;
}

int hardware__boot_index(const json_t *parts, size_t index)
{
    const json_t *own = json_object_get(json_array_get(parts, index), "priority");
    int position = 0;
    if (own == NULL) {
        return -1;
    }
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const json_t *other = json_object_get(json_array_get(parts, i), "priority");
        const json_int_t theirs = json_integer_value(other), ours = json_integer_value(own);
        if (other != NULL && (theirs > ours || (theirs == ours && i < index))) {
            position++;
        }
    }
    return position;
}

/* ---- names ---- */

void hardware__id(const json_t *part, char out[HARDWARE_ID_BYTES])
{
    struct buf name = {0};
    char digest[65];
    buf_printf(&name, "%s %s %s", part_text(part, "kind"), part_text(part, "device"), part_text(part, "unit"));
    sha256_hex(name.data, name.len, digest);
    snprintf(out, HARDWARE_ID_BYTES, "%.7s-%.12s", part_text(part, "kind"), digest);
    buf_free(&name);
}

/* LXD doubles a dash and replaces a slash by a dash, and guests' fstab files have those names. A name that is too long
 * or not ASCII ends with a hash, so that two devices never have the same label. */
void hardware__label(const char *device, char *out, size_t size)
{
    enum { HASH_BYTES = 7 }; /* with its dash */
    struct buf label = {0};
    char digest[65];
    bool plain = true;
    buf_puts(&label, "lxd_");
    for (const char *c = device; *c != '\0'; c++) {
        if ((unsigned char)*c > '~') {
            plain = false;
        } else if (*c == '-' || *c == '/') {
            buf_puts(&label, *c == '-' ? "--" : "-");
        } else {
            buf_add(&label, c, 1);
        }
    }
    sha256_hex(device, strlen(device), digest);
    if (plain && label.len < size) {
        snprintf(out, size, "%s", label.data);
    } else {
        snprintf(out, size, "%.*s-%.6s", (int)size - 1 - HASH_BYTES, label.data, digest);
    }
    buf_free(&label);
}
