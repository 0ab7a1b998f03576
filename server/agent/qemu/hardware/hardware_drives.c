/* The disks and CDs of a virtual machine: its root disk, block and ISO volumes, files and block devices of the host,
 * and generated CDs. All are raw. The daemon opens them, and QEMU receives only descriptors, except for
 * raw RBD images. */
#include "drive_buses.h"
#include "drive_ids.h"
#include "drive_sectors.h"
#include "drives.h"
#include "hardware_parts.h"
#include "proto/core/hint.h"
#include "server/agent/qemu/generated_cds.h"
#include "server/agent/storage/volumes.h"
#include "server/model/instances/type_rules.h"
#include "server/model/keys/key_table.h"
#include "server/model/machines/machine_hardware.h"
#include "server/model/machines/machine_identity.h"
#include <errno.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* ---- the source of a drive ---- */

/* "source" names a volume as it does for containers, so that disks__user() finds the machine. */
static void set_volume(json_t *part, const char *directory)
{
    json_object_set_new(part, "directory", json_string(directory));
    json_object_set_new(part, "source", json_sprintf("%s/rootfs", directory));
}

static int note_volume(void *ud, const char *path, struct error *err)
{
    set_volume(ud, path);
    return STATUS_OK;
}

static int add_root(const struct device_view *view, json_t *part, struct error *err)
{
    char *volume = NULL;
    if (volumes__root(view->host, view->spec, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    set_volume(part, volume);
    free(volume);
    return STATUS_OK;
}

/* Returns the name of the device that already has this source, or NULL. */
static const char *find_twin(const struct device_view *view, const char *source)
{
    for (size_t i = 0; i < json_array_size(view->parts); i++) {
        const json_t *other = json_array_get(view->parts, i);
        if (str_eq(part_text(other, "source"), source)) {
            return part_text(other, "device");
        }
    }
    return NULL;
}

static int add_volume(const struct device_view *view, const struct device *device, json_t *part, struct error *err)
{
    if (disks__use_volume(view, device, note_volume, part, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool iso = disks__volume(view, device)->volume->iso;
    const bool exclusive = !iso && json_object_get(part, "source") != NULL;
    const char *user = exclusive ? disks__describe_user(view, part_text(part, "source")) : NULL;
    const char *twin = exclusive ? find_twin(view, part_text(part, "source")) : NULL;
    json_object_set_new(part, "cdrom", json_boolean(iso));
    if (twin != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Devices \"%s\" and \"%s\" have the same block volume", twin,
                         device->name);
    }
    if (user != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start device \"%s\": Block volume \"%s\" is in use by %s", device->name,
                         device_get(device, "source"), user);
    }
    return STATUS_OK;
}

/* Leaves the part without a source if an optional one is missing. */
static int add_host_file(const struct device_view *view, const struct device *device, json_t *part, struct error *err)
{
    const char *source = device_get(device, "source");
    struct stat st;
    if (disks__validate(device, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (source[0] == '/' && stat(source, &st) < 0) {
        return STATUS_OK;
    }
    if (source[0] != '/' || (!S_ISREG(st.st_mode) && !S_ISBLK(st.st_mode)) ||
        json_object_set_new(part, "source", json_string(source)) < 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Failed to start device \"%s\": The source of a virtual machine's disk must be the absolute "
                         "path of a file, a block device or a directory",
                         device->name);
    }
    json_object_set_new(part, "cdrom", json_boolean(machine_source_is_cd(source)));
    json_object_set_new(part, "of_host", json_true());
    return disks__restrict_source(view, device, part, err);
}

static int add_source(const struct device_view *view, const struct device *device, json_t *part, struct error *err)
{
    const char *source = device_get(device, "source");
    if (source == NULL) {
        return add_root(view, part, err);
    }
    if (device_get(device, "pool") != NULL) {
        return add_volume(view, device, part, err);
    }
    return device_source_is_generated(source) ? generated_cds__describe(view, source, part, err)
                                              : add_host_file(view, device, part, err);
}

static json_t *describe_limits(const struct device *device)
{
    return json_pack("{s:I, s:I, s:I, s:I}", "bps_rd", (json_int_t)disk_limits__rate(device, "limits.read", false),
                     "bps_wr", (json_int_t)disk_limits__rate(device, "limits.write", false), "iops_rd",
                     (json_int_t)disk_limits__rate(device, "limits.read", true), "iops_wr",
                     (json_int_t)disk_limits__rate(device, "limits.write", true));
}

/* ---- what the guest sees of a drive ---- */

/* Returns the part with which the running machine has this disk, or NULL. */
static const json_t *find_present(const struct device_view *view, const json_t *part)
{
    if (hardware__flag(part, "root")) {
        return hardware__find_root(view->now);
    }
    const json_t *now = devices__now(view, part_text(part, "device"), drive_part.name);
    return str_eq(part_text(now, "source"), part_text(part, "source")) ? now : NULL;
}

/* The guest must not lose its root disk, so its bus and cache mode change at the next start. */
static void keep_root(const json_t *now, json_t *part)
{
    static const char *const kept[] = {"device",   "bus",  "cache",  "readonly", "source",     "directory",
                                       "port",     "slot", "sata",   "usb",      "ports",      "io_ports",
                                       "revision", "ids",  "queues", "sector",   DRIVE_OWN_IDS};
    for (size_t i = 0; i < countof(kept); i++) {
        hardware__copy_field(part, now, kept[i]);
    }
}

/* A change from or to SATA, and one of hardware.cd_bus, waits for the next start. */
static const char *choose_bus(const struct device_view *view, const struct device *device, const json_t *part,
                              const json_t *now)
{
    const char *bus = device_get(device, "io.bus");
    const bool is_cd = hardware__flag(part, "cdrom");
    if (is_cd && bus == NULL) {
        return now != NULL ? part_text(now, "bus")
                           : key_value(&instance_keys, "hardware.cd_bus", config__get(view->spec, "hardware.cd_bus"));
    }
    if (now != NULL && (drive_buses__is_sata(now) || str_eq(bus, "sata"))) {
        return part_text(now, "bus");
    }
    return bus == NULL || (is_cd && !words_contain("sata usb", bus)) ? "virtio-scsi" : bus;
}

/* The key remembers the choice for a disk whose contents do not tell. */
static bool detect_large_sectors(struct device_view *view, const json_t *part)
{
    const char *device = part_text(part, "device"), *source = part_text(part, "source");
    const char *last = config__get(view->spec, arena_printf(view->arena, "volatile.%s.large_sectors", device));
    int fd = -1;
    if (drives__open(part, false, &fd, ERROR_IGNORED) != STATUS_OK) { /* attaching it reports that */
        return false;
    }
    const bool large = drive_sectors__detect_large(fd, str_eq(last, source));
    close(fd);
    if (large || last != NULL) {
        devices__decide(view, device, "large_sectors", large ? source : NULL);
    }
    return large;
}

static bool has_large_sectors(struct device_view *view, const struct device *device, const json_t *part,
                              const json_t *now)
{
    const char *size = device_get(device, "io.sector_size");
    if (hardware__flag(part, "cdrom") || drive_buses__is_sata(part)) {
        return false;
    }
    if (size != NULL) {
        return str_eq(size, "4096");
    }
    if (now != NULL) {
        return json_object_get(now, "sector") != NULL;
    }
    return hardware__flag(part, "of_host") && hardware__revision(view) > 0 && detect_large_sectors(view, part);
}

static void choose_own_ids(const struct device *device, json_t *part, const json_t *now)
{
    if (now != NULL && drive_buses__is_sata(now)) { /* a change waits for the next start */
        hardware__copy_field(part, now, DRIVE_OWN_IDS);
        return;
    }
    json_t *ids = json_object();
    const char *options = DRIVE_ID_OPTIONS;
    for (char option[WORD_BYTES_MAX]; words_next(&options, option);) {
        json_object_set_new(ids, option, json_string(device_get(device, option))); /* skips NULL */
    }
    if (json_object_size(ids) > 0) {
        json_object_set(part, DRIVE_OWN_IDS, ids);
    }
    json_decref(ids);
}

/* A field that has the value of version 0.2 is absent, so that the parts which that version has recorded stay equal. */
static void choose_properties(struct device_view *view, const struct device *device, json_t *part, const json_t *now)
{
    json_object_set_new(part, "bus", json_string(choose_bus(view, device, part, now)));
    choose_own_ids(device, part, now);
    if (has_large_sectors(view, device, part, now)) {
        json_object_set_new(part, "sector", json_integer(SECTOR_LARGE_BYTES));
    }
    if (str_eq(part_text(now, "bus"), part_text(part, "bus"))) {
        hardware__copy_field(part, now, "ids");
        hardware__copy_field(part, now, "queues");
    } else if (hardware__revision(view) > 0) {
        json_object_set_new(part, "ids",
                            json_integer(drive_ids__find_scheme(config__get(view->spec, MACHINE_DRIVE_IDS_KEY))));
        if (str_eq(part_text(part, "bus"), "virtio-blk")) {
            json_object_set_new(part, "queues", json_integer(hardware__count_queues(view->spec, HARDWARE_QUEUES_MAX)));
        }
    }
}

/* The boot order changes at the next start. */
static bool can_change_in_place(const json_t *from, const json_t *to)
{
    return hardware__differ_only_in(from, to, (const char *const[]){"priority", "limits", NULL});
}

static int check_sata(const struct device_view *view, const json_t *part, const json_t *now, struct error *err)
{
    if (hardware__flag(part, "readonly") && !hardware__flag(part, "cdrom")) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Failed to start device \"%s\": A disk with io.bus=sata cannot be read-only",
                         part_text(part, "device"));
    }
    if (view->now != NULL && (now == NULL || !can_change_in_place(now, part))) {
        hardware__refuse_change(NULL, part, err);
        return error_hint(err, "unlike SATA, io.bus=usb allows that while it runs");
    }
    return STATUS_OK;
}

static int complete_drive(struct device_view *view, const struct device *device, json_t *part, struct error *err)
{
    const json_t *now = find_present(view, part);
    if (hardware__flag(part, "cdrom")) {
        json_object_set_new(part, "readonly", json_true());
    }
    if (hardware__flag(part, "root") && now != NULL) {
        keep_root(now, part);
    } else {
        choose_properties(view, device, part, now);
        if (drive_buses__choose_address(view, part, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (drive_buses__is_sata(part) && check_sata(view, part, now, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_array_append(view->parts, part);
    return STATUS_OK;
}

int drives__describe(struct device_view *view, const struct device *device, struct error *err)
{
    const bool is_root = device_get(device, "source") == NULL;
    const char *cache = device_get(device, "io.cache");
    json_t *part = json_pack(
        "{s:s, s:s, s:b, s:s, s:b, s:I, s:o}", "device", device->name, "kind", drive_part.name, "root", is_root,
        "cache", cache != NULL ? cache : "none", "readonly", devices__flag(device, "readonly", false), "priority",
        (json_int_t)hardware__priority(device, is_root ? BOOT_ROOT : BOOT_DRIVE), "limits", describe_limits(device));
    if (part == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A name of device \"%s\" is not UTF-8", device->name);
    }
    int status = add_source(view, device, part, err);
    if (status == STATUS_OK && json_object_get(part, "source") != NULL) {
        status = complete_drive(view, device, part, err);
    }
    if (hardware__flag(part, "of_host") && device_get(device, "path") != NULL) {
        devices__decide(view, device->name, HARDWARE_DRIVE_KEY, part_text(part, "source"));
    }
    json_decref(part);
    return status;
}

/* ---- the part ---- */

static int set_limits(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    hardware__id(part, id);
    json_t *arguments =
        json_pack("{s:s+, s:i, s:i}", "id", id, str_eq(part_text(part, "bus"), "virtio-blk") ? "/virtio-backend" : "",
                  "bps", 0, "iops", 0);
    json_object_update(arguments, json_object_get(part, "limits"));
    return hardware__run(owner, "block_set_io_throttle", arguments, err);
}

static bool is_limited(const json_t *part)
{
    const char *key = NULL;
    const json_t *rate = NULL;
    json_object_foreach(json_object_get(part, "limits"), key, rate)
    {
        if (json_integer_value(rate) > 0) {
            return true;
        }
    }
    return false;
}

/* The supervisor pauses the guest before the pool is full, because QEMU cannot do that after a failed write.
 * A full Ceph pool delays writes instead of failing them. */
static int watch_space(const struct part_owner *owner, const json_t *part, bool begin, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    int fd = -1;
    if (!str_eq(part_text(part, "bus"), "nvme") || hardware__flag(part, "readonly") ||
        json_object_get(part, "directory") == NULL || (begin && drives__has_raw_image(part))) {
        return STATUS_OK;
    }
    if (begin && drives__open(part, false, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    hardware__id(part, id);
    const int status = qemu__call(owner->host, owner->key, json_pack("{s:s, s:s}", "command", "watch-space", "id", id),
                                  fd, QEMU_CALL_MS_MAX, NULL, err);
    if (fd >= 0) {
        close(fd);
    }
    return status;
}

static int detach_drive(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    hardware__id(part, id);
    if (hardware__flag(part, "root")) {
        return hardware__refuse_change(owner, part, err);
    }
    if (drive_buses__unplug(owner, part, err) != STATUS_OK || drives__remove_back_end(owner, id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return watch_space(owner, part, false, err);
}

static int attach_drive(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    bool plugged = false;
    hardware__id(part, id);
    if (hardware__is_plugged(owner, part, &plugged, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (plugged) {
        return STATUS_OK;
    }
    /* An interrupted attempt may have left the back end. */
    if ((!hardware__flag(part, "at_start") && drives__remove_back_end(owner, id, err) != STATUS_OK) ||
        drives__add_back_end(owner, part, id, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (watch_space(owner, part, true, err) != STATUS_OK || drive_buses__plug(owner, part, err) != STATUS_OK ||
        (is_limited(part) && set_limits(owner, part, err) != STATUS_OK)) {
        if (!hardware__flag(part, "at_start")) {
            detach_drive(owner, part, ERROR_IGNORED);
        }
        return (int)err->code;
    }
    return STATUS_OK;
}

static int change_drive(const struct part_owner *owner, const json_t *from, const json_t *to, bool *done,
                        struct error *err)
{
    *done = can_change_in_place(from, to);
    return *done ? set_limits(owner, to, err) : STATUS_OK;
}

static int grow_drive(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    struct drive_node node;
    int fd = -1;
    /* QEMU cannot resize these. The file has grown, and the guest sees that at its next start. */
    if (hardware__flag(part, "readonly") || str_eq(part_text(part, "bus"), "nvme")) {
        return STATUS_OK;
    }
    if (drives__open(part, true, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    const off_t size = lseek(fd, 0, SEEK_END);
    const int failure = errno;
    close(fd);
    if (size < 0) {
        return error_errno(err, failure, "Failed to read the size of the disk");
    }
    hardware__id(part, id);
    if (drives__find_node(owner, id, &node, err) != STATUS_OK) {
        return (int)err->code;
    }
    return hardware__run(owner, "block_resize",
                         json_pack("{s:s, s:I}", "node-name", node.name, "size", (json_int_t)size), err);
}

const struct part_kind drive_part = {.name = "drive",
                                     .by_start = true,
                                     .attach = attach_drive,
                                     .detach = detach_drive,
                                     .change = change_drive,
                                     .find_fault = hardware__find_fault,
                                     .grow = grow_drive};
