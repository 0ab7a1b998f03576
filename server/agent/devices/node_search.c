/* See node_search.h. */
#include "node_search.h"
#include "server/agent/system/sysfs.h"
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

struct sysfs_search {
    const char *root;
    const struct device *device;
    struct arena *arena;
    struct node *found;
    size_t count;
};

/* `numbers` has the format of a `dev` file in /sys, such as "189:1". */
static void add_node(struct sysfs_search *search, const char *path, bool block, const char *numbers)
{
    struct node node = {.path = path, .block = block};
    if (sscanf(numbers, "%u:%u", &node.major, &node.minor) == 2) {
        search->found = arena_grow(search->arena, search->found, search->count, sizeof node);
        search->found[search->count++] = node;
    }
}

/* Whether the option is unset or equals a file in this directory of /sys. PCI IDs have the prefix 0x there. */
static bool option_matches(const struct sysfs_search *search, const char *key, const char *folder, const char *file)
{
    const char *wanted = device_get(search->device, key);
    char *text = sysfs_text(search->root, "%s/%s", folder, file);
    const char *value = str_prefix(text, "0x") ? text + 2 : text;
    bool same = wanted == NULL || strcasecmp(value, wanted) == 0;
    free(text);
    return same;
}

/* ---- usb ---- */

static void find_usb(struct sysfs_search *search)
{
    json_t *names = sysfs_names(search->root, "/sys/bus/usb/devices", ""), *name = NULL;
    size_t i = 0;
    json_array_foreach(names, i, name)
    {
        const char *folder = arena_printf(search->arena, "/sys/bus/usb/devices/%s", json_string_value(name));
        if (!sysfs_exists(search->root, "%s/idVendor", folder) ||
            !option_matches(search, "vendorid", folder, "idVendor") ||
            !option_matches(search, "productid", folder, "idProduct")) {
            continue;
        }
        char *numbers = sysfs_text(search->root, "%s/dev", folder);
        add_node(search,
                 arena_printf(search->arena, "/dev/bus/usb/%03d/%03d",
                              (int)sysfs_number(search->root, 0, "%s/busnum", folder),
                              (int)sysfs_number(search->root, 0, "%s/devnum", folder)),
                 false, numbers);
        free(numbers);
    }
    json_decref(names);
}

/* ---- unix-hotplug: the nodes that kernel drivers create for hardware ---- */

/* The nearest parent device that has a vendor decides. */
static bool hardware_matches(const struct sysfs_search *search, char *folder)
{
    const size_t root = strlen(search->root), top = strlen("/sys/devices");
    while (strlen(folder) > root + top) {
        const char *own = folder + root;
        if (sysfs_exists(search->root, "%s/idVendor", own)) {
            return option_matches(search, "vendorid", own, "idVendor") &&
                   option_matches(search, "productid", own, "idProduct");
        }
        if (sysfs_exists(search->root, "%s/vendor", own) && sysfs_exists(search->root, "%s/device", own)) {
            return option_matches(search, "vendorid", own, "vendor") &&
                   option_matches(search, "productid", own, "device");
        }
        *strrchr(folder, '/') = '\0';
    }
    return false;
}

static void find_hotplug(struct sysfs_search *search, bool block)
{
    const char *all = block ? "/sys/dev/block" : "/sys/dev/char";
    json_t *names = sysfs_names(search->root, all, ""), *name = NULL;
    size_t i = 0;
    json_array_foreach(names, i, name)
    {
        char folder[PATH_MAX];
        const char *numbers = json_string_value(name);
        char *link = arena_printf(search->arena, "%s%s/%s", search->root, all, numbers);
        char *event = sysfs_text(search->root, "%s/%s/uevent", all, numbers), *file = strstr(event, "DEVNAME=");
        bool bus = strstr(event, "DEVTYPE=usb_device") != NULL; /* these belong to devices of type usb */
        if (file != NULL && !bus && realpath(link, folder) != NULL && hardware_matches(search, folder)) {
            file += strlen("DEVNAME=");
            add_node(search, arena_printf(search->arena, "/dev/%.*s", (int)strcspn(file, "\n"), file), block, numbers);
        }
        free(event);
    }
    json_decref(names);
}

/* ---- gpu ---- */

static void find_gpu(struct sysfs_search *search)
{
    const char *id = device_get(search->device, "id"), *pci = device_get(search->device, "pci");
    char *card = id != NULL ? sysfs_link(search->root, "/sys/class/drm/card%s/device", id) : NULL;
    json_t *names = sysfs_names(search->root, "/sys/class/drm", ""), *name = NULL;
    size_t i = 0;
    json_array_foreach(names, i, name)
    {
        const char *own = json_string_value(name);
        const char *folder = arena_printf(search->arena, "/sys/class/drm/%s", own);
        char *device = sysfs_link(search->root, "%s/device", folder),
             *numbers = sysfs_text(search->root, "%s/dev", folder);
        const char *hardware = arena_printf(search->arena, "%s/device", folder);
        if ((card == NULL || (*card != '\0' && str_eq(device, card))) && (pci == NULL || str_eq(device, pci)) &&
            option_matches(search, "vendorid", hardware, "vendor") &&
            option_matches(search, "productid", hardware, "device")) {
            add_node(search, arena_printf(search->arena, "/dev/dri/%s", own), false, numbers);
        }
        free(numbers);
        free(device);
    }
    json_decref(names);
    free(card);
}

/* ---- infiniband ---- */

/* `card` is the kernel's name for the InfiniBand device, such as mlx5_0. */
static void find_infiniband(struct sysfs_search *search, const char *class, const char *card, int64_t port)
{
    json_t *names = sysfs_names(search->root, class, ""), *name = NULL;
    size_t i = 0;
    json_array_foreach(names, i, name)
    {
        const char *folder = arena_printf(search->arena, "%s/%s", class, json_string_value(name));
        char *own = sysfs_text(search->root, "%s/ibdev", folder), *numbers = sysfs_text(search->root, "%s/dev", folder);
        if (str_eq(own, card) && sysfs_number(search->root, port, "%s/port", folder) == port) {
            add_node(search, arena_printf(search->arena, "/dev/infiniband/%s", json_string_value(name)), false,
                     numbers);
        }
        free(own);
        free(numbers);
    }
    json_decref(names);
}

static int compare_paths(const void *a, const void *b)
{
    return strcmp(((const struct node *)a)->path, ((const struct node *)b)->path);
}

static struct node *sorted_nodes(const struct sysfs_search *search, size_t *count)
{
    if (search->count > 1) {
        qsort(search->found, search->count, sizeof *search->found, compare_paths);
    }
    *count = search->count;
    return search->found;
}

struct node *node_search(const char *root, const struct device *device, struct arena *arena, size_t *count)
{
    struct sysfs_search search = {root, device, arena, NULL, 0};
    const char *type = device_get(device, "type");
    if (str_eq(type, "usb")) {
        find_usb(&search);
    } else if (str_eq(type, "gpu")) {
        find_gpu(&search);
    } else {
        find_hotplug(&search, false);
        find_hotplug(&search, true);
    }
    return sorted_nodes(&search, count);
}

struct node *node_search_infiniband(const char *root, const char *interface, struct arena *arena, size_t *count)
{
    struct sysfs_search search = {root, NULL, arena, NULL, 0};
    const char *folder = arena_printf(arena, "/sys/class/net/%s/device/infiniband", interface);
    const int64_t port =
        1 + (uint16_t)sysfs_number(root, 0, "/sys/class/net/%s/dev_port", interface); /* the kernel's type */
    json_t *cards = sysfs_names(root, folder, ""), *card = NULL;
    size_t i = 0;
    json_array_foreach(cards, i, card)
    {
        find_infiniband(&search, "/sys/class/infiniband_mad", json_string_value(card), port);
        find_infiniband(&search, "/sys/class/infiniband_verbs", json_string_value(card), port);
    }
    json_decref(cards);
    return sorted_nodes(&search, count);
}

bool node_is_root_hub(const struct node *node)
{
    return str_eq(strrchr(node->path, '/'), "/001");
}
