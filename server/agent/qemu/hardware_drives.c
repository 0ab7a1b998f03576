/* The disks and CDs of a virtual machine: its root disk, block and ISO volumes, files and block devices of the host,
 * and generated CDs. All are raw. The daemon opens them, and QEMU receives only descriptors. */
#include "drives.h"
#include "hardware_parts.h"
#include "iso.h"
#include "machine.h"
#include "server/agent/storage/machine_volume.h"
#include "server/agent/storage/volumes.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <linux/openat2.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <unistd.h>

enum {
    ZFS_MAGIC = 0x2fc12fc1,
    DIRECT_IO_BYTES = 4096, /* QEMU may refuse direct writes to a file whose size is not a multiple of this */
    PCI_SERIAL_BYTES = 21,  /* of virtio-blk and NVMe */
    RELEASE_MS_MAX = 5000,  /* for QEMU to let go of a removed device's disk */
    RELEASE_POLL_MS = 20,
};

/* ---- describing a drive ---- */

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
    const char *user = exclusive ? disks__find_user(view, part_text(part, "source")) : NULL;
    const char *twin = exclusive ? find_twin(view, part_text(part, "source")) : NULL;
    json_object_set_new(part, "cdrom", json_boolean(iso));
    if (twin != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Devices \"%s\" and \"%s\" have the same block volume", twin,
                         device->name);
    }
    if (user != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start device \"%s\": Block volume \"%s\" is in use by instance \"%s\"",
                         device->name, device_get(device, "source"), user);
    }
    return STATUS_OK;
}

static int write_cd(const struct device_view *view, bool is_agent, const char *path, struct error *err)
{
    if (!is_agent) {
        return cloud_init_disk__write(view, path, err);
    }
    char *share = runtime_file(view->host, view->key, QEMU_CONFIG_SHARE);
    const int status = iso__write(view->host, share, "incus-agent", path, err);
    free(share);
    return status;
}

/* The CD has the content of the time when it was attached. */
static int add_generated(const struct device_view *view, const char *source, json_t *part, struct error *err)
{
    const struct part_owner owner = {view->host, view->key, 0};
    const bool is_agent = str_eq(source, DEVICE_AGENT);
    char *path = hardware__file(&owner, part, is_agent ? "agent.iso" : "iso");
    const json_t *now = devices__now(view, part_text(part, "device"), drive_part.name);
    json_object_set_new(part, "source", json_string(path));
    json_object_set_new(part, "cdrom", json_true());
    if (is_agent) { /* the loader of Incus's images looks for this */
        json_object_set_new(part, "serial", json_string("incus_agent"));
    }
    const int status =
        view->dry_run || str_eq(part_text(now, "source"), path) ? STATUS_OK : write_cd(view, is_agent, path, err);
    free(path);
    return status == STATUS_OK ? STATUS_OK
                               : error_prefix(err, "Failed to start device \"%s\"", part_text(part, "device"));
}

/* Leaves the part without a source if an optional one is missing. */
static int add_host_file(const struct device_view *view, const struct device *device, json_t *part, struct error *err)
{
    const char *source = device_get(device, "source");
    const size_t length = strlen(source);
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
    json_object_set_new(part, "cdrom", json_boolean(length > 4 && strcasecmp(source + length - 4, ".iso") == 0));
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
    return device_source_is_generated(source) ? add_generated(view, source, part, err)
                                              : add_host_file(view, device, part, err);
}

static json_t *describe_limits(const struct device *device)
{
    return json_pack("{s:I, s:I, s:I, s:I}", "bps_rd", (json_int_t)disk_limits__rate(device, "limits.read", false),
                     "bps_wr", (json_int_t)disk_limits__rate(device, "limits.write", false), "iops_rd",
                     (json_int_t)disk_limits__rate(device, "limits.read", true), "iops_wr",
                     (json_int_t)disk_limits__rate(device, "limits.write", true));
}

/* The guest must not lose its root disk, so its bus and cache mode change at the next start. */
static void keep_root(const struct device_view *view, json_t *part)
{
    static const char *const kept[] = {"device",    "bus",  "cache", "readonly", "source",
                                       "directory", "port", "slot",  "ports"};
    const json_t *now = NULL;
    size_t i = 0;
    json_array_foreach(view->now, i, now)
    {
        for (size_t k = 0; k < sizeof kept / sizeof *kept && hardware__flag(now, "root"); k++) {
            json_object_set(part, kept[k], json_object_get(now, kept[k])); /* ignores a missing key */
        }
    }
}

static int complete_drive(struct device_view *view, json_t *part, struct error *err)
{
    const bool is_root = hardware__flag(part, "root");
    if (is_root) {
        keep_root(view, part);
    }
    if (hardware__flag(part, "cdrom")) {
        json_object_set_new(part, "readonly", json_true());
        json_object_set_new(part, "bus", json_string("virtio-scsi")); /* the others have no CD drives */
    }
    if (json_object_get(part, "port") == NULL &&
        (str_eq(part_text(part, "bus"), "virtio-scsi") ? hardware__choose_slot(view, part, is_root, err)
                                                       : hardware__choose_port(view, part, false, err)) != STATUS_OK) {
        return (int)err->code;
    }
    json_array_append(view->parts, part);
    return STATUS_OK;
}

int drives__describe(struct device_view *view, const struct device *device, struct error *err)
{
    const bool is_root = device_get(device, "source") == NULL;
    const char *bus = device_get(device, "io.bus"), *cache = device_get(device, "io.cache");
    json_t *part = json_pack("{s:s, s:s, s:b, s:s, s:s, s:b, s:I, s:o}", "device", device->name, "kind",
                             drive_part.name, "root", is_root, "bus", bus != NULL ? bus : "virtio-scsi", "cache",
                             cache != NULL ? cache : "none", "readonly", devices__flag(device, "readonly", false),
                             "priority", (json_int_t)hardware__priority(device, is_root ? BOOT_ROOT : BOOT_DRIVE),
                             "limits", describe_limits(device));
    if (part == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A name of device \"%s\" is not UTF-8", device->name);
    }
    int status = add_source(view, device, part, err);
    if (status == STATUS_OK && json_object_get(part, "source") != NULL) {
        status = complete_drive(view, part, err);
    }
    if (hardware__flag(part, "of_host") && device_get(device, "path") != NULL) {
        devices__decide(view, device->name, HARDWARE_DRIVE_KEY, part_text(part, "source"));
    }
    json_decref(part);
    return status;
}

/* ---- the back end ---- */

/* No link may lead out of the directory that the project allows. */
static int open_beneath(const json_t *part, int flags)
{
    const char *directory = part_text(part, "beneath"), *rest = part_text(part, "source") + strlen(directory);
    const struct open_how how = {.flags = (uint64_t)flags, .resolve = RESOLVE_BENEATH | RESOLVE_NO_MAGICLINKS};
    if (str_eq(directory, part_text(part, "source"))) { /* the project allows exactly this file */
        return open(directory, flags | O_NOFOLLOW);
    }
    const int top = open(directory, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (top < 0) {
        return -1;
    }
    const int fd = (int)syscall(SYS_openat2, top, rest + strspn(rest, "/"), &how, sizeof how), failure = errno;
    close(top);
    errno = failure;
    return fd;
}

/* A volume may have any size, such as 9MB, but QEMU writes only to a disk of whole blocks. */
static int open_volume(const json_t *part, bool writable, int *fd, struct error *err)
{
    struct stat st;
    const int status = machine_volume__open_disk(part_text(part, "directory"), writable, fd, err);
    if (status != STATUS_OK || !writable || hardware__flag(part, "root")) {
        return status;
    }
    if (fstat(*fd, &st) == 0 &&
        (machine_volume__round(st.st_size) == st.st_size || ftruncate(*fd, machine_volume__round(st.st_size)) == 0)) {
        return STATUS_OK;
    }
    const int failure = errno;
    close(*fd);
    return error_errno(err, failure, "Failed to extend the volume to whole blocks");
}

int drives__open(const json_t *part, bool writable, int *fd, struct error *err)
{
    const char *source = part_text(part, "source");
    const int flags = (writable ? O_RDWR : O_RDONLY) | O_CLOEXEC | O_NOCTTY | O_NONBLOCK;
    struct stat st;
    if (json_object_get(part, "directory") != NULL) {
        return open_volume(part, writable, fd, err);
    }
    *fd = json_object_get(part, "beneath") != NULL ? open_beneath(part, flags) : open(source, flags);
    if (*fd < 0 && errno == EXDEV) {
        return error_set(err, STATUS_PERMISSION_DENIED, "Disk source path not allowed: %s is not within %s", source,
                         part_text(part, "beneath"));
    }
    if (*fd < 0) {
        return error_errno(err, errno, "Failed to open %s", source);
    }
    if (fstat(*fd, &st) < 0 || (!S_ISREG(st.st_mode) && !S_ISBLK(st.st_mode)) || fcntl(*fd, F_SETFL, 0) < 0) {
        close(*fd);
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s is neither a file nor a block device", source);
    }
    return STATUS_OK;
}

/* btrfs and ZFS compute checksums of pages that a guest may change during a direct write. */
static bool enable_direct_io(int fd, bool is_device)
{
    struct statfs fs;
    if (!is_device && (fstatfs(fd, &fs) < 0 || fs.f_type == BTRFS_SUPER_MAGIC || fs.f_type == ZFS_MAGIC)) {
        return false;
    }
    return fcntl(fd, F_SETFL, O_DIRECT) == 0;
}

/* Turns the options of a file into those of a node that shows only its first bytes. */
static void limit_size(json_t *options, int64_t size)
{
    json_t *file = json_pack("{s:O, s:O}", "driver", json_object_get(options, "driver"), "filename",
                             json_object_get(options, "filename"));
    json_object_del(options, "filename");
    json_object_update_new(options,
                           json_pack("{s:s, s:I, s:o}", "driver", "raw", "size", (json_int_t)size, "file", file));
}

int drives__add_back_end(const struct part_owner *owner, const json_t *part, const char *node, int64_t size,
                         struct error *err)
{
    const bool readonly = hardware__flag(part, "readonly");
    struct stat st;
    int64_t set = 0;
    int fd = -1;
    if (drives__open(part, !readonly, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_device = fstat(fd, &st) == 0 && S_ISBLK(st.st_mode);
    const off_t file_size = lseek(fd, 0, SEEK_END);
    const bool direct = str_eq(part_text(part, "cache"), "none") && !hardware__flag(part, "cdrom") &&
                        (is_device || file_size % DIRECT_IO_BYTES == 0) && enable_direct_io(fd, is_device);
    if (hardware__pass_file(owner, fd, &set, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Discarded and zeroed blocks become holes, so that the disk stays sparse. */
    json_t *options = json_pack(
        "{s:s, s:s, s:o, s:b, s:s, s:s, s:{s:b, s:b}}", "driver", is_device ? "host_device" : "file", "node-name", node,
        "filename", json_sprintf("/dev/fdset/%lld", (long long)set), "read-only", readonly, "discard", "unmap",
        "detect-zeroes", "unmap", "cache", "direct", direct, "no-flush", str_eq(part_text(part, "cache"), "unsafe"));
    if (size > 0 && size < file_size) {
        limit_size(options, size);
    }
    const int status = hardware__run(owner, "blockdev-add", options, err);
    hardware__drop_file(owner, set);
    return status;
}

static int has_back_end(const struct part_owner *owner, const char *id, bool *out, struct error *err)
{
    json_t *nodes = NULL;
    *out = false;
    if (qemu__qmp(owner->host, owner->key, "query-named-block-nodes", json_pack("{s:b}", "flat", true), -1, &nodes,
                  err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        *out = *out || str_eq(part_text(json_array_get(nodes, i), "node-name"), id);
    }
    json_decref(nodes);
    return STATUS_OK;
}

/* QEMU names the device of a disk by its ID, by a path that contains the ID, or by its drive. */
int drives__find_node(const struct part_owner *owner, const char *id, struct drive_node *out, struct error *err)
{
    json_t *drives = NULL;
    *out = (struct drive_node){0};
    if (qemu__qmp(owner->host, owner->key, "query-block", NULL, -1, &drives, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < json_array_size(drives); i++) {
        const json_t *drive = json_array_get(drives, i);
        if (str_eq(part_text(drive, "device"), id) || strstr(part_text(drive, "qdev"), id) != NULL) {
            const json_t *node = json_object_get(drive, "inserted");
            snprintf(out->name, sizeof out->name, "%s", part_text(node, "node-name"));
            out->size = hardware__number(json_object_get(node, "image"), "virtual-size");
        }
    }
    json_decref(drives);
    return *out->name != '\0' ? STATUS_OK
                              : error_set(err, STATUS_FAILED_PRECONDITION, "QEMU does not have the disk %s", id);
}

/* QEMU frees a removed device a moment later, and its disk is in use until then. */
static int remove_back_end(const struct part_owner *owner, const char *id, struct error *err)
{
    const int64_t until = time_mono_ms() + RELEASE_MS_MAX;
    for (;; poll(NULL, 0, RELEASE_POLL_MS)) {
        struct error why = ERROR_INIT;
        bool present = false;
        if (hardware__run(owner, "blockdev-del", json_pack("{s:s}", "node-name", id), &why) == STATUS_OK) {
            return STATUS_OK;
        }
        if (has_back_end(owner, id, &present, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!present) {
            return STATUS_OK;
        }
        if (time_mono_ms() >= until) {
            *err = why;
            return (int)err->code;
        }
    }
}

/* ---- the part ---- */

/* A full pool also shows as EDQUOT or EIO, so any failed write to a volume pauses the guest. The guest may handle the
 * faults of a host's disk itself. A supervisor that version 0.2 has started would kill a paused guest. */
static const char *choose_write_error_action(const struct part_owner *owner, const json_t *part)
{
    json_t *status = NULL;
    const bool is_old = machine__status(owner->host, owner->key, &status, ERROR_IGNORED) == STATUS_OK &&
                        json_object_get(status, "write_error") == NULL;
    json_decref(status);
    if (is_old || hardware__flag(part, "readonly")) {
        return "report";
    }
    return hardware__flag(part, "of_host") ? "enospc" : "stop";
}

static json_t *describe_device(const struct part_owner *owner, const json_t *part, const char *id)
{
    const char *bus = part_text(part, "bus");
    const bool scsi = str_eq(bus, "virtio-scsi"), nvme = str_eq(bus, "nvme");
    const json_int_t slot = hardware__number(part, "slot");
    char label[HARDWARE_LABEL_BYTES];
    hardware__label(part_text(part, "device"), label, scsi ? sizeof label : PCI_SERIAL_BYTES);
    const char *serial = json_object_get(part, "serial") != NULL ? part_text(part, "serial") : label;
    json_t *device =
        json_pack("{s:s, s:s, s:s}", "driver", nvme ? "nvme" : "virtio-blk-pci", "drive", id, "serial", serial);
    if (scsi) {
        json_object_update_new(device, json_pack("{s:s, s:s, s:I, s:I, s:s}", "driver",
                                                 hardware__flag(part, "cdrom") ? "scsi-cd" : "scsi-hd", "bus",
                                                 "scsi0.0", "scsi-id", slot % HARDWARE_SCSI_TARGETS, "lun",
                                                 slot / HARDWARE_SCSI_TARGETS, "device_id", serial));
    }
    if (!nvme) { /* QEMU's NVMe controller reports every error to the guest. */
        json_object_set_new(device, "werror", json_string(choose_write_error_action(owner, part)));
    }
    return device;
}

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

/* The supervisor pauses the guest before the pool is full, because QEMU cannot do that after a failed write. One that
 * version 0.2 has started lacks the command. */
static int watch_space(const struct part_owner *owner, const json_t *part, bool begin, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    struct error why = ERROR_INIT;
    int fd = -1;
    if (!str_eq(part_text(part, "bus"), "nvme") || hardware__flag(part, "readonly") ||
        json_object_get(part, "directory") == NULL) {
        return STATUS_OK;
    }
    if (begin && drives__open(part, false, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    hardware__id(part, id);
    const int status = qemu__call(owner->host, owner->key, json_pack("{s:s, s:s}", "command", "watch-space", "id", id),
                                  fd, QEMU_CALL_MS_MAX, NULL, &why);
    if (fd >= 0) {
        close(fd);
    }
    if (status == STATUS_OK || status == STATUS_UNIMPLEMENTED) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

static int detach_drive(const struct part_owner *owner, const json_t *part, struct error *err)
{
    char id[HARDWARE_ID_BYTES];
    hardware__id(part, id);
    if (hardware__flag(part, "root")) {
        return hardware__refuse_change(owner, part, err);
    }
    if (hardware__remove_device(owner, part, err) != STATUS_OK || remove_back_end(owner, id, err) != STATUS_OK) {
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
    if ((!hardware__flag(part, "at_start") && remove_back_end(owner, id, err) != STATUS_OK) ||
        drives__add_back_end(owner, part, id, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (watch_space(owner, part, true, err) != STATUS_OK ||
        hardware__add_device(owner, part, describe_device(owner, part, id), err) != STATUS_OK ||
        (is_limited(part) && set_limits(owner, part, err) != STATUS_OK)) {
        if (!hardware__flag(part, "at_start")) {
            detach_drive(owner, part, ERROR_IGNORED);
        }
        return (int)err->code;
    }
    return STATUS_OK;
}

/* The boot order changes at the next start. */
static int change_drive(const struct part_owner *owner, const json_t *from, const json_t *to, bool *done,
                        struct error *err)
{
    *done = hardware__differ_only_in(from, to, (const char *const[]){"priority", "limits", NULL});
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
