/* The machine of a VMA file; see proxmox_guest.h. Each disk is the device "drive-KEY" of its setting, such as
 * "drive-scsi0". */
#include "proxmox_machine.h"

#include "vma_firmware.h"
#include <stdcountof.h>
#include <string.h>

enum { NICS_MAX = 32, CPUS_MAX = UINT16_MAX, MIB = 1 << 20 };
#define DRIVE_PREFIX "drive-"

static const char *const controllers[] = {"ide", "scsi", "virtio", "sata"}; /* in the default boot order */

static const char *or_empty(const char *text)
{
    return text != NULL ? text : "";
}

static struct proxmox_setting *find(const struct proxmox_guest *guest, const char *key)
{
    return proxmox_config__find(&guest->config, key);
}

/* ---- drives ---- */

/* Returns the position of a drive in the default boot order, or -1 for another key. */
static int drive_position(const char *key)
{
    for (size_t i = 0; i < countof(controllers); i++) {
        const int index = proxmox_config__index(key, controllers[i]);
        if (index >= 0) {
            return (int)i * VMA_DEVICES + index;
        }
    }
    return -1;
}

/* Returns "" if the device is no drive of the configuration's syntax. */
static const char *key_of(const struct vma_device *device)
{
    const char *key = str_prefix(device->name, DRIVE_PREFIX) ? device->name + strlen(DRIVE_PREFIX) : "";
    return drive_position(key) >= 0 ? key : "";
}

static bool is_disk(const struct vma_device *device)
{
    return device->name != NULL && !str_eq(device->name, "vmstate") && !vma_firmware__has_device(device->name);
}

/* Returns the ID of the device that has this drive, or 0. */
static size_t find_disk(const struct vma_header *header, const char *key)
{
    for (size_t id = 1; id < VMA_DEVICES && !str_empty(key); id++) {
        if (is_disk(&header->devices[id]) && str_eq(key_of(&header->devices[id]), key)) {
            return id;
        }
    }
    return 0;
}

/* Whether the setting is a hard disk, in the backup or not. */
static bool is_disk_setting(struct proxmox_setting *setting)
{
    return setting != NULL && drive_position(setting->key) >= 0 && !proxmox_identity__is_cloud_init_drive(setting) &&
           !str_eq(proxmox_setting__option(setting, "media"), "cdrom") &&
           !str_eq(proxmox_setting__main_option(setting, "file"), "none");
}

/* Returns the key of the disk from which the machine has booted, or NULL. */
static const char *find_boot_disk(struct proxmox_guest *guest, char *order)
{
    const char *first = NULL;
    for (const char *key; (key = strsep(&order, "; ")) != NULL;) {
        if (is_disk_setting(find(guest, key))) {
            return key;
        }
    }
    for (size_t i = 0; i < guest->config.count; i++) {
        struct proxmox_setting *setting = &guest->config.settings[i];
        if (is_disk_setting(setting) && (first == NULL || drive_position(setting->key) < drive_position(first))) {
            first = setting->key;
        }
    }
    return first;
}

/* Returns a copy of the keys in the boot order, with their separators. */
static char *read_boot_order(struct proxmox_guest *guest)
{
    const char *order = proxmox_setting__option(find(guest, "boot"), "order");
    const char *legacy = proxmox_guest__get(guest, "bootdisk");
    proxmox_guest__get(guest, "boot");
    return arena_strdup(&guest->arena, order != NULL ? order : or_empty(legacy));
}

/* Returns the ID of the first disk in the boot order, or 0 if there is no disk. */
static size_t choose_root(struct proxmox_guest *guest, const struct vma_header *header)
{
    char *rest = read_boot_order(guest);
    for (const char *key; (key = strsep(&rest, "; ")) != NULL;) {
        if (find_disk(header, key) != 0) {
            return find_disk(header, key);
        }
    }
    size_t first = 0;
    for (size_t id = 1; id < VMA_DEVICES; id++) {
        const struct vma_device *device = &header->devices[id];
        if (is_disk(device) && (first == 0 || (unsigned)drive_position(key_of(device)) <
                                                  (unsigned)drive_position(key_of(&header->devices[first])))) {
            first = id;
        }
    }
    return first;
}

/* The other controllers of Proxmox VE do not exist here, but nearly every guest can boot from SATA. */
static const char *choose_bus(const struct proxmox_guest *guest, const char *key)
{
    if (str_prefix(key, "virtio")) {
        return "virtio-blk";
    }
    return str_prefix(key, "scsi") && str_prefix(or_empty(proxmox_guest__get(guest, "scsihw")), "virtio-") ? ""
                                                                                                           : "sata";
}

/* Returns "" if the drive stays on its kind of controller. The IDE buses of the q35 are SATA's. */
static const char *name_former_controller(const struct proxmox_guest *guest, const char *key, const char *bus)
{
    if (str_prefix(key, "ide") && !proxmox_identity__is_q35(guest)) {
        return "IDE";
    }
    return str_prefix(key, "scsi") && str_eq(bus, "sata") ? "SCSI" : "";
}

/* A device has one limit for each direction, in bytes or in operations. A limit on the sum of both directions
 * becomes that of each. */
static int read_disk_limits(struct proxmox_setting *setting, json_t *options, struct error *err)
{
    static const struct {
        const char *option, *keys[2], *unit;
        int64_t factor;
    } limits[] = {{"mbps_rd", {"limits.read"}, "B", MIB},
                  {"mbps_wr", {"limits.write"}, "B", MIB},
                  {"mbps", {"limits.read", "limits.write"}, "B", MIB},
                  {"iops_rd", {"limits.read"}, "iops", 1},
                  {"iops_wr", {"limits.write"}, "iops", 1},
                  {"iops", {"limits.read", "limits.write"}, "iops", 1}};
    for (size_t i = 0; i < countof(limits) && setting != NULL; i++) {
        const char *const *keys = limits[i].keys;
        int64_t limit = 0;
        if (json_object_get(options, keys[0]) != NULL ||
            (keys[1] != NULL && json_object_get(options, keys[1]) != NULL)) {
            continue;
        }
        if (proxmox_guest__parse(setting->key, proxmox_setting__option(setting, limits[i].option), limits[i].factor,
                                 &limit, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t k = 0; k < 2 && keys[k] != NULL && limit > 0; k++) {
            json_object_set_new(options, keys[k], json_sprintf("%lld%s", (long long)limit, limits[i].unit));
        }
    }
    return STATUS_OK;
}

static int add_disk(struct proxmox_guest *guest, const struct vma_device *device, struct error *err)
{
    /* These describe the former storage. */
    static const char *const former[] = {"size", "format", "backup", "replicate", "shared", "media"};
    const int64_t bytes = (device->bytes + DISK_SECTOR_BYTES - 1) / DISK_SECTOR_BYTES * DISK_SECTOR_BYTES;
    const char *key = key_of(device), *bus = choose_bus(guest, key);
    struct proxmox_setting *setting = find(guest, key);
    const bool is_root = json_array_size(json_object_get(guest->machine, "drives")) == 0;
    json_t *drive = proxmox_guest__add_drive(guest, VMA_FORMAT, device->name, bytes);
    json_object_set_new(drive, "name", json_string(key));
    json_object_set_new(drive, "bus", json_string(bus));
    json_object_set_new(drive, "former_controller", json_string(name_former_controller(guest, key, bus)));
    if (!is_root && !str_eq(bus, "sata")) {
        json_object_set_new(drive, "read_only",
                            json_boolean(proxmox_guest__is_on(proxmox_setting__option(setting, "ro"))));
    }
    proxmox_setting__main_option(setting, "file");
    for (size_t i = 0; i < countof(former); i++) {
        proxmox_setting__option(setting, former[i]);
    }
    json_object_set_new(drive, "options", json_object());
    proxmox_identity__add_drive_ids(guest, key, bus, json_object_get(drive, "options"));
    return read_disk_limits(setting, json_object_get(drive, "options"), err);
}

static void note_missing_drive(struct proxmox_guest *guest, struct proxmox_setting *setting)
{
    if (is_disk_setting(setting)) {
        proxmox_guest__warn(guest, "The disk %s is not in the backup; a guest that mounts it may stop during its boot",
                            setting->key);
    } else if (!proxmox_identity__is_cloud_init_drive(setting) &&
               !str_eq(proxmox_setting__main_option(setting, "file"), "none")) {
        proxmox_guest__note(guest, "The CD %s is not in the backup, and was left out", setting->key);
    }
}

static void note_missing_drives(struct proxmox_guest *guest, const struct vma_header *header, size_t root)
{
    const char *boot_disk = find_boot_disk(guest, read_boot_order(guest));
    const char *root_key = key_of(&header->devices[root]);
    if (boot_disk != NULL && find_disk(header, boot_disk) == 0) {
        json_object_set_new(guest->machine, "lacks_boot_disk", json_true());
        proxmox_guest__warn(guest,
                            "The boot disk %s is not in the backup, so the machine probably does not boot; %s has "
                            "become its root disk. Set backup=1 on %s in Proxmox VE, and make a new backup",
                            boot_disk, *root_key != '\0' ? root_key : "another disk", boot_disk);
    }
    for (size_t i = 0; i < guest->config.count; i++) {
        struct proxmox_setting *setting = &guest->config.settings[i];
        if (drive_position(setting->key) < 0 || find_disk(header, setting->key) != 0) {
            continue;
        }
        if (!str_eq(setting->key, boot_disk)) {
            note_missing_drive(guest, setting);
        }
        proxmox_setting__value(setting);
    }
}

static int read_drives(struct proxmox_guest *guest, const struct vma_header *header, struct error *err)
{
    const size_t root = choose_root(guest, header);
    if (root == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup has no disk");
    }
    proxmox_guest__get(guest, "scsihw");
    if (add_disk(guest, &header->devices[root], err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t id = 1; id < VMA_DEVICES; id++) {
        if (id != root && is_disk(&header->devices[id]) && add_disk(guest, &header->devices[id], err) != STATUS_OK) {
            return (int)err->code;
        }
        if (str_eq(header->devices[id].name, "vmstate")) {
            proxmox_guest__note(guest, "The saved memory was left out, so the machine will boot");
        }
    }
    note_missing_drives(guest, header, root);
    return STATUS_OK;
}

/* ---- the other hardware ---- */

/* The first option is MODEL=ADDRESS, unless the two have options of their own. */
static int read_nic(struct proxmox_guest *guest, struct proxmox_setting *setting, int index, struct error *err)
{
    const char *model = proxmox_setting__main_option(setting, "model");
    const char *address = proxmox_setting__option(setting, "macaddr");
    for (size_t i = 0; i < setting->option_count && model == NULL; i++) {
        if (strchr(setting->options[i].value, ':') != NULL) {
            model = setting->options[i].name;
            address = proxmox_setting__option(setting, model);
        }
    }
    json_t *nic = proxmox_guest__add_nic(guest, setting, address, err);
    if (nic == NULL) {
        return (int)err->code;
    }
    json_object_set_new(nic, "virtio", json_boolean(str_eq(model, "virtio")));
    proxmox_identity__read_nic(guest, index, nic);
    return STATUS_OK;
}

static int read_nics(struct proxmox_guest *guest, struct error *err)
{
    for (int i = 0; i < NICS_MAX; i++) {
        struct proxmox_setting *setting = find(guest, arena_printf(&guest->arena, "net%d", i));
        if (setting != NULL && read_nic(guest, setting, i, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int read_cpus(struct proxmox_guest *guest, struct error *err)
{
    int64_t sockets = 1, cores = 1, plugged = 0;
    if (proxmox_guest__parse("sockets", proxmox_guest__get(guest, "sockets"), 1, &sockets, err) != STATUS_OK ||
        proxmox_guest__parse("cores", proxmox_guest__get(guest, "cores"), 1, &cores, err) != STATUS_OK ||
        proxmox_guest__parse("vcpus", proxmox_guest__get(guest, "vcpus"), 1, &plugged, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (sockets > CPUS_MAX || cores > CPUS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup's machine has more than %d CPUs", CPUS_MAX);
    }
    json_object_set_new(guest->machine, "cpus", json_integer(plugged > 0 ? plugged : sockets * cores));
    return STATUS_OK;
}

static void read_system(struct proxmox_guest *guest)
{
    const char *local_time = proxmox_guest__get(guest, "localtime");
    proxmox_guest__get(guest, "ostype");
    json_object_set_new(guest->machine, "windows", json_boolean(proxmox_identity__is_windows(guest)));
    if (local_time != NULL) {
        proxmox_guest__set(guest, "hardware.clock", "%s", proxmox_guest__is_on(local_time) ? "localtime" : "utc");
    }
    proxmox_guest__get(guest, "agent"); /* every machine has the channel for qemu-guest-agent */
}

static int read_machine(struct proxmox_guest *guest, struct error *err)
{
    struct vma_header *header = arena_alloc(&guest->arena, sizeof *header);
    if (vma__read_header(guest->file, &guest->arena, header, err) != STATUS_OK ||
        proxmox_config__read(or_empty(header->config), &guest->arena, &guest->config, err) != STATUS_OK ||
        proxmox_guest__read_common(guest, "name", err) != STATUS_OK || read_cpus(guest, err) != STATUS_OK ||
        read_drives(guest, header, err) != STATUS_OK || read_nics(guest, err) != STATUS_OK ||
        proxmox_firmware__read(guest, err) != STATUS_OK) {
        return (int)err->code;
    }
    proxmox_identity__read_smbios(guest);
    proxmox_identity__read_cloud_init(guest);
    read_system(guest);
    if (header->config == NULL) {
        proxmox_guest__note(guest, "The backup has no configuration, so the machine has the defaults of Proxmox VE");
    }
    proxmox_guest__leave_out_firewall(guest, header->firewall);
    return STATUS_OK;
}

int proxmox_machine__describe(const struct file_range *file, json_t *out, struct error *err)
{
    struct proxmox_guest guest;
    proxmox_guest__begin(&guest, file);
    return proxmox_guest__end(&guest, read_machine(&guest, err), out);
}
