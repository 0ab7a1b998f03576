/* Block devices in sysfs, and the disks that hold them. See inspection.h. */
#include "inspection.h"

#include "records.h"
#include "server/agent/system/block_devices.h"
#include "server/agent/system/sysfs.h"
#include "smart.h"

#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>

static const char *keep(const struct inspection *in, char *text)
{
    const char *copy = arena_strdup(in->arena, text);
    free(text);
    return copy;
}

const char *block_attribute(const struct inspection *in, const char *name, const char *attribute)
{
    return keep(in, sysfs_text(in->root, "/sys/class/block/%s/%s", name, attribute));
}

bool block_exists(const struct inspection *in, const char *name)
{
    return sysfs_exists(in->root, "/sys/class/block/%s", name);
}

const char *block_of_number(const struct inspection *in, dev_t number)
{
    const char *name = keep(in, sysfs_link(in->root, "/sys/dev/block/%u:%u", major(number), minor(number)));
    return str_empty(name) ? NULL : name;
}

const char *block_of_path(const struct inspection *in, const char *path)
{
    struct stat file;
    return stat(path, &file) == 0 && S_ISBLK(file.st_mode) ? block_of_number(in, file.st_rdev) : NULL;
}

const char *block_parent(const struct inspection *in, const char *name)
{
    char resolved[PATH_MAX];
    if (str_empty(block_attribute(in, name, "partition")) ||
        realpath(arena_printf(in->arena, "%s/sys/class/block/%s/..", in->root, name), resolved) == NULL) {
        return NULL;
    }
    return arena_strdup(in->arena, strrchr(resolved, '/') + 1);
}

/* ---- identities ---- */

/* Returns NULL if the device is on several disks, or on none. */
static const char *find_only_disk(const struct inspection *in, const char *name)
{
    const char *parent = block_parent(in, name);
    if (parent != NULL) {
        return find_only_disk(in, parent);
    }
    json_t *names = sysfs_names(in->root, arena_printf(in->arena, "/sys/class/block/%s/slaves", name), "");
    const char *found = block_exists(in, name) ? arena_strdup(in->arena, name) : NULL;
    for (size_t i = 0; found != NULL && i < json_array_size(names); i++) {
        const char *disk = find_only_disk(in, json_string_value(json_array_get(names, i)));
        found = i == 0 || str_eq(disk, found) ? disk : NULL;
    }
    json_decref(names);
    return found;
}

/* A disk's firmware chooses these texts. */
static char *printable(const struct inspection *in, const char *text)
{
    char *copy = arena_strdup(in->arena, text);
    for (char *at = copy; *at != '\0'; at++) {
        if (*at < ' ' || *at > '~' || *at == '"') {
            *at = '?';
        }
    }
    return copy;
}

static const char *read_serial(const struct inspection *in, const char *disk)
{
    return printable(in, keep(in, block_devices_serial(in->root, disk)));
}

static const char *list_serials(const struct inspection *in)
{
    json_t *names = sysfs_names(in->root, "/sys/class/block", "");
    struct buf text = {0};
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *name = json_string_value(json_array_get(names, i));
        if (sysfs_exists(in->root, "/sys/class/block/%s/device", name) &&
            !str_eq(block_attribute(in, name, "hidden"), "1")) { /* a path to an NVMe disk */
            buf_printf(&text, "\n%s\n", read_serial(in, name));
        }
    }
    json_decref(names);
    return text.data != NULL ? keep(in, text.data) : "";
}

/* A USB enclosure can give all its disks one serial number. Other keys lack the name, which changes with a boot. */
const char *block_smart_key(struct inspection *in, const char *disk)
{
    const char *serial = read_serial(in, disk), *line = arena_printf(in->arena, "\n%s\n", serial);
    const char *model = printable(in, block_attribute(in, disk, "device/model"));
    if (!str_empty(serial)) {
        in->serials = in->serials != NULL ? in->serials : list_serials(in);
        const char *first = strstr(in->serials, line);
        if (first == NULL || strstr(first + 1, line) == NULL) {
            return arena_printf(in->arena, "smart %.100s %.100s", model, serial);
        }
    }
    return arena_printf(in->arena, "smart %.100s /dev/%.100s", model, disk);
}

/* smartctl reads the serial number on the disk's label also through an enclosure. */
static void identify_disk(struct inspection *in, const char *disk, StorageDevice *device)
{
    const char *own = smart_recorded_serial(block_smart_key(in, disk), in->arena);
    device->disk = arena_printf(in->arena, "/dev/%s", disk);
    device->serial = printable(in, str_empty(own) ? read_serial(in, disk) : own);
    device->model = printable(in, block_attribute(in, disk, "device/model"));
}

void block_identify(struct inspection *in, const char *name, StorageDevice *device)
{
    const char *disk = name != NULL ? find_only_disk(in, name) : NULL;
    if (disk != NULL) {
        identify_disk(in, disk, device);
    }
}

void block_identify_file(struct inspection *in, const char *path, StorageDevice *device)
{
    json_t *numbers = block_devices_of(path);
    if (json_array_size(numbers) == 1) {
        const char *number = json_string_value(json_array_get(numbers, 0));
        block_identify(in, keep(in, sysfs_link(in->root, "/sys/dev/block/%s", number)), device);
    }
    json_decref(numbers);
}

void block_remember(const char *place, const StorageDevice *device)
{
    /* After a failure, a missing disk is named by its place only. */
    record_put(place,
               json_pack("{s:s, s:s, s:s}", "path", device->path, "serial", device->serial, "model", device->model),
               ERROR_IGNORED);
}

void block_recall(const struct inspection *in, const char *place, StorageDevice *device)
{
    const char *path = NULL, *serial = NULL, *model = NULL;
    json_t *record = record_get(place);
    if (json_unpack(record, "{s:s, s:s, s:s}", "path", &path, "serial", &serial, "model", &model) == 0) {
        device->path = arena_strdup(in->arena, path);
        device->serial = arena_strdup(in->arena, serial);
        device->model = arena_strdup(in->arena, model);
    }
    json_decref(record);
}
