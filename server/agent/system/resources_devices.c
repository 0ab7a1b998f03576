/* Devices: PCI, USB, graphics, network, disks and serial ports. */
#include "resources.h"

#include "block_devices.h"
#include "proto/core/core.h"
#include "sysfs.h"
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/utsname.h>

/* {list: [...], "total": n}; takes the list. */
static json_t *counted(const char *name, json_t *list)
{
    return json_pack("{s:o,s:I}", name, list, "total", (json_int_t)json_array_size(list));
}

/* Sets a text; takes it. */
static void set(json_t *object, const char *key, char *text)
{
    json_object_set_new(object, key, json_string(text));
    free(text);
}

/* "8086" of "0x8086". */
static char *id_text(char *text)
{
    if (str_prefix(text, "0x")) {
        memmove(text, text + 2, strlen(text + 2) + 1);
    }
    return text;
}

/* What is the same for every device: driver and its version, node and ids. `path` is its folder below /sys. */
static json_t *device(const char *root, const char *path)
{
    json_t *out = json_object();
    char *driver = sysfs_link(root, "%s/driver", path), *version = sysfs_text(root, "/sys/module/%s/version", driver);
    if (*driver != '\0' && *version == '\0') { /* part of the kernel */
        struct utsname host;
        uname(&host);
        free(version);
        version = xstrdup(host.release);
    }
    set(out, "driver_version", version);
    set(out, "driver", driver);
    set(out, "vendor_id", id_text(sysfs_text(root, "%s/vendor", path)));
    set(out, "product_id", id_text(sysfs_text(root, "%s/device", path)));
    int64_t node = sysfs_number(root, 0, "%s/numa_node", path);
    json_object_set_new(out, "numa_node", json_integer(node < 0 ? 0 : node));
    return out;
}

/* The PCI address that a device hangs on: the last such part of its real path. "" = none. */
static char *pci_address(const char *root, const char *path)
{
    char given[PATH_MAX], real[PATH_MAX], found[32] = "";
    snprintf(given, sizeof given, "%s%s", root, path);
    if (realpath(given, real) == NULL) {
        return xstrdup("");
    }
    for (const char *part = strchr(real, '/'); part != NULL; part = strchr(part + 1, '/')) {
        unsigned domain, bus, slot, function;
        int used = 0;
        if (sscanf(part, "/%4x:%2x:%2x.%1x%n", &domain, &bus, &slot, &function, &used) == 4 && (part[used] == '/' || part[used] == '\0')) {
            snprintf(found, sizeof found, "%.*s", used - 1, part + 1);
        }
    }
    return xstrdup(found);
}

json_t *resources__pci(const char *root)
{
    json_t *names = sysfs_names(root, "/sys/bus/pci/devices", ""), *list = json_array(), *name;
    size_t index;
    json_array_foreach(names, index, name) {
        char path[128];
        snprintf(path, sizeof path, "/sys/bus/pci/devices/%s", json_string_value(name));
        json_t *one = device(root, path);
        char *group = sysfs_link(root, "%s/iommu_group", path);
        json_object_set(one, "pci_address", name);
        json_object_set_new(one, "iommu_group", json_integer(strtoll(group, NULL, 10)));
        json_array_append_new(list, one);
        free(group);
    }
    json_decref(names);
    return counted("devices", list);
}

/* ---- USB ---- */

static int64_t hexadecimal(const char *root, const char *path, const char *file)
{
    char *text = sysfs_text(root, "%s/%s", path, file);
    int64_t value = strtoll(text, NULL, 16);
    free(text);
    return value;
}

static json_t *usb_interfaces(const char *root, const char *folder, const char *name)
{
    char prefix[64], path[192];
    snprintf(prefix, sizeof prefix, "%s:", name);
    json_t *names = sysfs_names(root, folder, prefix), *list = json_array(), *one;
    size_t index;
    json_array_foreach(names, index, one) {
        snprintf(path, sizeof path, "%s/%s", folder, json_string_value(one));
        json_t *interface = json_pack("{s:I,s:I,s:I}", "class_id", (json_int_t)hexadecimal(root, path, "bInterfaceClass"), "subclass_id",
                                      (json_int_t)hexadecimal(root, path, "bInterfaceSubClass"), "number", (json_int_t)hexadecimal(root, path, "bInterfaceNumber"));
        set(interface, "driver", sysfs_link(root, "%s/driver", path));
        json_array_append_new(list, interface);
    }
    json_decref(names);
    return list;
}

json_t *resources__usb(const char *root)
{
    enum { HUB = 9 };
    json_t *names = sysfs_names(root, "/sys/bus/usb/devices", ""), *list = json_array(), *name;
    size_t index;
    json_array_foreach(names, index, name) {
        char path[128];
        snprintf(path, sizeof path, "/sys/bus/usb/devices/%s", json_string_value(name));
        if (!sysfs_exists(root, "%s/idVendor", path) || hexadecimal(root, path, "bDeviceClass") == HUB) {
            continue; /* an interface, or a hub */
        }
        char *speed = sysfs_text(root, "%s/speed", path);
        json_t *one = json_pack("{s:I,s:I,s:f,s:o}", "bus_address", (json_int_t)sysfs_number(root, 0, "%s/busnum", path), "device_address",
                                (json_int_t)sysfs_number(root, 0, "%s/devnum", path), "speed", strtod(speed, NULL), "interfaces",
                                usb_interfaces(root, path, json_string_value(name)));
        set(one, "vendor", sysfs_text(root, "%s/manufacturer", path));
        set(one, "vendor_id", sysfs_text(root, "%s/idVendor", path));
        set(one, "product", sysfs_text(root, "%s/product", path));
        set(one, "product_id", sysfs_text(root, "%s/idProduct", path));
        json_array_append_new(list, one);
        free(speed);
    }
    json_decref(names);
    return counted("devices", list);
}

/* ---- graphics ---- */

json_t *resources__gpu(const char *root)
{
    json_t *names = sysfs_names(root, "/sys/class/drm", "card"), *list = json_array(), *name;
    size_t index;
    json_array_foreach(names, index, name) {
        const char *card = json_string_value(name);
        char path[128], folder[160];
        snprintf(path, sizeof path, "/sys/class/drm/%s/device", card);
        if (strchr(card, '-') != NULL || !sysfs_exists(root, "%s", path)) {
            continue; /* a connector of a card */
        }
        json_t *one = device(root, path), *nodes = json_pack("{s:I,s:s}", "id", (json_int_t)strtoll(card + 4, NULL, 10), "card_name", card);
        set(nodes, "card_device", sysfs_text(root, "/sys/class/drm/%s/dev", card));
        snprintf(folder, sizeof folder, "%s/drm", path);
        json_t *render = sysfs_names(root, folder, "render");
        if (json_array_size(render) > 0) {
            json_object_set(nodes, "render_name", json_array_get(render, 0));
            set(nodes, "render_device", sysfs_text(root, "%s/%s/dev", folder, json_string_value(json_array_get(render, 0))));
        }
        json_decref(render);
        json_object_set_new(one, "drm", nodes);
        set(one, "pci_address", pci_address(root, path));
        json_array_append_new(list, one);
    }
    json_decref(names);
    return counted("cards", list);
}

/* ---- network ---- */

static json_t *port(const char *root, const char *name)
{
    enum { ETHERNET = 1, INFINIBAND = 32 };
    int64_t type = sysfs_number(root, 0, "/sys/class/net/%s/type", name), speed = sysfs_number(root, 0, "/sys/class/net/%s/speed", name);
    bool link = sysfs_number(root, 0, "/sys/class/net/%s/carrier", name) == 1;
    json_t *out = json_pack("{s:s,s:I,s:s,s:b,s:b,s:I}", "id", name, "port", (json_int_t)sysfs_number(root, 0, "/sys/class/net/%s/dev_port", name), "protocol",
                            type == ETHERNET ? "ethernet" : type == INFINIBAND ? "infiniband" : "unknown", "auto_negotiation", 0, "link_detected", link, "link_speed",
                            (json_int_t)(speed > 0 ? speed : 0));
    set(out, "address", sysfs_text(root, "/sys/class/net/%s/address", name));
    char *duplex = sysfs_text(root, "/sys/class/net/%s/duplex", name);
    json_object_set_new(out, "link_duplex", json_string(strcmp(duplex, "unknown") != 0 ? duplex : ""));
    free(duplex);
    return out;
}

json_t *resources__network(const char *root)
{
    json_t *names = sysfs_names(root, "/sys/class/net", ""), *list = json_array(), *name, *card;
    size_t index, other;
    json_array_foreach(names, index, name) {
        char path[128];
        snprintf(path, sizeof path, "/sys/class/net/%s/device", json_string_value(name));
        if (!sysfs_exists(root, "%s", path)) {
            continue; /* made of software */
        }
        char *address = pci_address(root, path);
        json_t *found = NULL; /* ports of one card stand together */
        json_array_foreach(list, other, card) {
            found = *address != '\0' && strcmp(json_string_value(json_object_get(card, "pci_address")), address) == 0 ? card : found;
        }
        if (found == NULL) {
            found = device(root, path);
            json_object_set_new(found, "pci_address", json_string(address));
            json_object_set_new(found, "ports", json_array());
            json_array_append_new(list, found);
        }
        json_array_append_new(json_object_get(found, "ports"), port(root, json_string_value(name)));
        free(address);
    }
    json_decref(names);
    return counted("cards", list);
}

/* ---- disks ---- */

/* The first name below a folder of /dev/disk that leads to the device. */
static char *alias(const char *root, const char *folder, const char *name)
{
    json_t *names = sysfs_names(root, folder, ""), *one;
    char *found = NULL;
    size_t index;
    json_array_foreach(names, index, one) {
        char *target = sysfs_link(root, "%s/%s", folder, json_string_value(one));
        if (found == NULL && strcmp(target, name) == 0) {
            found = xstrdup(json_string_value(one));
        }
        free(target);
    }
    json_decref(names);
    return found != NULL ? found : xstrdup("");
}

enum { SECTOR = 512 };

static json_t *partitions(const char *root, const char *disk)
{
    char folder[128];
    snprintf(folder, sizeof folder, "/sys/class/block/%s", disk);
    json_t *names = sysfs_names(root, folder, disk), *list = json_array(), *name;
    size_t index;
    json_array_foreach(names, index, name) {
        const char *one = json_string_value(name);
        if (!sysfs_exists(root, "%s/%s/partition", folder, one)) {
            continue;
        }
        json_t *part = json_pack("{s:s,s:b,s:I,s:I}", "id", one, "read_only", sysfs_number(root, 0, "%s/%s/ro", folder, one) == 1, "size",
                                 (json_int_t)resources__bytes(sysfs_number(root, 0, "%s/%s/size", folder, one), SECTOR), "partition",
                                 (json_int_t)sysfs_number(root, 0, "%s/%s/partition", folder, one));
        set(part, "device", sysfs_text(root, "%s/%s/dev", folder, one));
        json_array_append_new(list, part);
    }
    json_decref(names);
    return list;
}

json_t *resources__storage(const char *root)
{
    json_t *names = sysfs_names(root, "/sys/class/block", ""), *list = json_array(), *name;
    size_t index;
    json_array_foreach(names, index, name) {
        const char *disk = json_string_value(name);
        char path[128], below[160];
        snprintf(path, sizeof path, "/sys/class/block/%s", disk);
        snprintf(below, sizeof below, "%s/device", path);
        if (!sysfs_exists(root, "%s", below)) {
            continue; /* a partition, or made of software */
        }
        int64_t node = sysfs_number(root, 0, "%s/numa_node", below);
        json_t *one = json_pack("{s:s,s:b,s:I,s:b,s:I,s:I,s:I,s:o}", "id", disk, "read_only", sysfs_number(root, 0, "%s/ro", path) == 1, "size",
                                (json_int_t)resources__bytes(sysfs_number(root, 0, "%s/size", path), SECTOR), "removable", sysfs_number(root, 0, "%s/removable", path) == 1,
                                "numa_node", (json_int_t)(node < 0 ? 0 : node), "block_size", (json_int_t)sysfs_number(root, 0, "%s/queue/logical_block_size", path),
                                "rpm", (json_int_t)sysfs_number(root, 0, "%s/queue/rotational", path), "partitions", partitions(root, disk));
        set(one, "device", sysfs_text(root, "%s/dev", path));
        set(one, "model", sysfs_text(root, "%s/model", below));
        set(one, "serial", block_devices_serial(root, disk));
        set(one, "type", sysfs_link(root, "%s/subsystem", below));
        set(one, "device_id", alias(root, "/dev/disk/by-id", disk));
        set(one, "device_path", alias(root, "/dev/disk/by-path", disk));
        set(one, "pci_address", pci_address(root, below));
        json_array_append_new(list, one);
    }
    json_decref(names);
    return counted("disks", list);
}

/* ---- serial ports on USB ---- */

json_t *resources__serial(const char *root)
{
    static const char *const texts[][2] = {
        {"vendor", "manufacturer"}, {"vendor_id", "idVendor"}, {"product", "product"}, {"product_id", "idProduct"}};
    json_t *names = sysfs_names(root, "/sys/class/tty", "tty"), *list = json_array(), *name;
    size_t index;
    json_array_foreach(names, index, name) {
        const char *port = json_string_value(name);
        char path[128], usb[160];
        char *known = alias(root, "/dev/serial/by-id", port);
        if (*known == '\0') {
            free(known);
            continue; /* a terminal, or soldered to the board */
        }
        json_t *one = json_pack("{s:s}", "id", port);
        set(one, "device_id", known);
        set(one, "device_path", alias(root, "/dev/serial/by-path", port));
        snprintf(path, sizeof path, "/sys/class/tty/%s", port);
        set(one, "device", sysfs_text(root, "%s/dev", path));
        set(one, "driver", sysfs_link(root, "%s/device/driver", path));
        /* The port hangs on an interface of the USB device, directly or by a port of its driver's. */
        snprintf(usb, sizeof usb, "%s/device/..%s", path, sysfs_exists(root, "%s/device/../idVendor", path) ? "" : "/..");
        for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
            set(one, texts[i][0], sysfs_text(root, "%s/%s", usb, texts[i][1]));
        }
        json_array_append_new(list, one);
    }
    json_decref(names);
    return counted("devices", list);
}
