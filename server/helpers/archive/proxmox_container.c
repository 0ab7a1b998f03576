/* The container of a vzdump archive; see proxmox_guest.h. */
#include "proxmox_guest.h"

#include "archive_io.h"
#include "ovf.h"
#include "vzdump.h"
#include <string.h>

enum {
    MOUNT_POINTS_MAX = 256,
    NICS_MAX = 32,
    MIB = 1 << 20,
    DEFAULT_SWAP_MIB = 512,
    CPU_PERIOD_MS = 100,
    HEADROOM_DIVISOR = 4, /* a volume that must grow gets a quarter more than its files need */
};

struct container_volume {
    const char *key, *mount_point;
    int64_t size; /* 0 means no limit */
    int64_t used;
    bool read_only;
};

struct container {
    struct proxmox_guest guest;
    struct vzdump_reader reader;
    struct container_volume volumes[1 + MOUNT_POINTS_MAX]; /* the root comes first */
    size_t volume_count;
};

static struct proxmox_setting *find(const struct proxmox_guest *guest, const char *key)
{
    return proxmox_config__find(&guest->config, key);
}

/* ---- limits, privileges and NICs ---- */

static int read_limits(struct proxmox_guest *guest, struct error *err)
{
    int64_t cores = 0, cpu_ms = 0, swap_mib = DEFAULT_SWAP_MIB;
    if (proxmox_guest__parse("cores", proxmox_guest__get(guest, "cores"), 1, &cores, err) != STATUS_OK ||
        proxmox_guest__parse("cpulimit", proxmox_guest__get(guest, "cpulimit"), CPU_PERIOD_MS, &cpu_ms, err) !=
            STATUS_OK ||
        proxmox_guest__parse("swap", proxmox_guest__get(guest, "swap"), 1, &swap_mib, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_set_new(guest->machine, "cpus", json_integer(cores));
    if (cpu_ms > 0) {
        proxmox_guest__set(guest, "limits.cpu.allowance", "%lldms/%dms", (long long)cpu_ms, CPU_PERIOD_MS);
    }
    if (swap_mib > 0) {
        proxmox_guest__set(guest, "limits.memory.swap", "%lldMiB", (long long)swap_mib);
    } else {
        proxmox_guest__set(guest, "limits.memory.swap", "false");
    }
    return STATUS_OK;
}

static void read_system(struct proxmox_guest *guest)
{
    /* Proxmox VE has written these into the files of a system that it knows. */
    static const char *const written[] = {"nameserver", "searchdomain", "timezone"};
    struct proxmox_setting *features = find(guest, "features");
    const char *system = proxmox_guest__get(guest, "ostype");
    if (!proxmox_guest__is_on(proxmox_guest__get(guest, "unprivileged"))) {
        proxmox_guest__set(guest, "security.privileged", "true");
    }
    if (proxmox_guest__is_on(proxmox_setting__option(features, "nesting"))) {
        proxmox_guest__set(guest, "security.nesting", "true");
    }
    if (proxmox_guest__is_on(proxmox_setting__option(features, "mknod"))) {
        proxmox_guest__set(guest, "security.syscalls.intercept.mknod", "true");
    }
    if (str_empty(system) || str_eq(system, "unmanaged")) {
        return;
    }
    proxmox_guest__set(guest, "image.os", "%s", ovf__printable(system, &guest->arena));
    for (size_t i = 0; i < sizeof written / sizeof *written; i++) {
        proxmox_guest__get(guest, written[i]);
    }
}

/* The other values are "dhcp", "auto" and "manual". */
static json_t *static_address(struct proxmox_guest *guest, struct proxmox_setting *setting, const char *option)
{
    const char *value = proxmox_setting__option(setting, option);
    return json_string(value != NULL && strchr(value, '/') != NULL ? ovf__printable(value, &guest->arena) : "");
}

static int read_nic(struct proxmox_guest *guest, struct proxmox_setting *setting, struct error *err)
{
    const char *name = proxmox_setting__option(setting, "name");
    json_t *nic = proxmox_guest__add_nic(guest, setting, proxmox_setting__option(setting, "hwaddr"), err);
    if (nic == NULL) {
        return (int)err->code;
    }
    if (!str_empty(name)) {
        json_object_set_new(json_object_get(nic, "options"), "name", json_string(ovf__printable(name, &guest->arena)));
    }
    json_object_set_new(nic, "ipv4", static_address(guest, setting, "ip"));
    json_object_set_new(nic, "ipv6", static_address(guest, setting, "ip6"));
    proxmox_setting__option(setting, "type");
    if (json_object_get(json_object_get(guest->machine, "config"), "image.os") != NULL) { /* see read_system() */
        proxmox_setting__option(setting, "gw");
        proxmox_setting__option(setting, "gw6");
    }
    return STATUS_OK;
}

static int read_nics(struct proxmox_guest *guest, struct error *err)
{
    for (int i = 0; i < NICS_MAX; i++) {
        struct proxmox_setting *setting = find(guest, arena_printf(&guest->arena, "net%d", i));
        if (setting != NULL && read_nic(guest, setting, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- volumes ---- */

/* Parses a size such as "8G" or "0.5T". */
static int read_size(struct proxmox_guest *guest, struct proxmox_setting *setting, int64_t *out, struct error *err)
{
    static const char units[] = "KMGT";
    char *text = arena_strdup(&guest->arena, proxmox_setting__option(setting, "size"));
    if (str_empty(text)) {
        return STATUS_OK;
    }
    const char *unit = strchr(units, text[strlen(text) - 1]);
    if (unit != NULL) {
        text[strlen(text) - 1] = '\0';
    }
    return proxmox_guest__parse(setting->key, text, unit != NULL ? INT64_C(1024) << 10 * (unit - units) : 1, out, err);
}

static int add_volume(struct container *in, struct proxmox_setting *setting, const char *mount_point, struct error *err)
{
    /* These describe the former storage. */
    static const char *const former[] = {"acl", "backup", "replicate", "shared"};
    struct container_volume *volume = &in->volumes[in->volume_count++];
    *volume = (struct container_volume){.key = setting != NULL ? setting->key : "rootfs", .mount_point = mount_point};
    proxmox_setting__main_option(setting, "volume");
    for (size_t i = 0; i < sizeof former / sizeof *former; i++) {
        proxmox_setting__option(setting, former[i]);
    }
    volume->read_only = proxmox_guest__is_on(proxmox_setting__option(setting, "ro"));
    return setting != NULL ? read_size(&in->guest, setting, &volume->size, err) : STATUS_OK;
}

/* vzdump includes only the volumes with backup=1, and never a directory or device of the host. */
static int read_mount_point(struct container *in, struct proxmox_setting *setting, struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX];
    struct proxmox_guest *guest = &in->guest;
    const char *source = proxmox_setting__main_option(setting, "volume"),
               *stated = proxmox_setting__option(setting, "mp");
    bool is_valid = source != NULL && helper__entry_path(stated, path, sizeof path, ERROR_IGNORED) != NULL;
    for (size_t i = 0; i < in->volume_count && is_valid; i++) {
        is_valid = !str_eq(in->volumes[i].mount_point, path);
    }
    if (!is_valid) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "The backup's configuration is invalid: \"%s\" needs a volume, and a path of its own",
                         setting->key);
    }
    if (source[0] != '/' && proxmox_guest__is_on(proxmox_setting__option(setting, "backup"))) {
        return add_volume(in, setting, arena_strdup(&guest->arena, path), err);
    }
    proxmox_setting__value(setting);
    proxmox_guest__note(guest, "The files of %s (%s, mounted on /%s) are not in the backup, and were left out",
                        setting->key, ovf__printable(source, &guest->arena), ovf__printable(path, &guest->arena));
    return STATUS_OK;
}

static int read_volumes(struct container *in, struct error *err)
{
    if (add_volume(in, find(&in->guest, "rootfs"), "", err) != STATUS_OK) {
        return (int)err->code;
    }
    for (int i = 0; i < MOUNT_POINTS_MAX; i++) {
        struct proxmox_setting *setting = find(&in->guest, arena_printf(&in->guest.arena, "mp%d", i));
        if (setting != NULL && read_mount_point(in, setting, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Counts the entry for the volumes that vzdump__adopt_entry() gives it to: the innermost one that holds it, and the one
 * that is mounted on it. */
static int count_entry(struct container *in, struct archive_entry *entry, const char *path, struct error *err)
{
    struct container_volume *holder = &in->volumes[0];
    for (size_t i = 1; i < in->volume_count; i++) {
        struct container_volume *volume = &in->volumes[i];
        if (str_eq(path, volume->mount_point)) {
            if (vzdump__count(entry, &volume->used, err) != STATUS_OK) {
                return (int)err->code;
            }
        } else if (vzdump__is_within(path, volume->mount_point) &&
                   vzdump__is_within(volume->mount_point, holder->mount_point)) {
            holder = volume;
        }
    }
    return vzdump__count(entry, &holder->used, err);
}

static int measure_files(struct container *in, struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX];
    struct archive_entry *entry = NULL;
    const char *first_changed = NULL;
    size_t changed = 0;
    bool has_firewall = false;
    for (int code; (code = archive_read_next_header(in->reader.tar, &entry)) != ARCHIVE_EOF;) {
        if (code != ARCHIVE_OK && code != ARCHIVE_WARN) { /* ARCHIVE_RETRY would skip a damaged header */
            return vzdump__refuse_damaged(in->reader.tar, err);
        }
        if (helper__entry_path(archive_entry_pathname(entry), path, sizeof path, err) == NULL ||
            count_entry(in, entry, path, err) != STATUS_OK) {
            return (int)err->code;
        }
        has_firewall |= str_eq(path, VZDUMP_FIREWALL);
        if (!vzdump__resolve_acl(entry) && changed++ == 0) {
            first_changed = ovf__printable(path, &in->guest.arena);
        }
    }
    if (has_firewall) {
        proxmox_guest__note(&in->guest, PROXMOX_FIREWALL_NOTE);
    }
    if (changed > 0) {
        proxmox_guest__note(&in->guest,
                            "Entries of ACLs that name users or groups of the former host were left out of %zu files, "
                            "such as /%s",
                            changed, first_changed);
    }
    return vzdump__finish(&in->reader, err);
}

/* The files may exceed the stated size if the former storage has compressed them. The project must count them all. */
static void describe_volume(struct container *in, const struct container_volume *volume)
{
    struct proxmox_guest *guest = &in->guest;
    int64_t size = volume->size;
    if (size > 0 && volume->used > size) {
        size = (volume->used + volume->used / HEADROOM_DIVISOR + MIB - 1) / MIB * MIB;
        proxmox_guest__note(guest, "The size of %s was raised to %lld MiB, because its files need more than it had",
                            volume->key, (long long)(size / MIB));
    }
    json_t *drive = proxmox_guest__add_drive(guest, VZDUMP_FORMAT, volume->mount_point, size), *inner = json_array();
    for (size_t i = 0; i < in->volume_count; i++) {
        if (&in->volumes[i] != volume && vzdump__is_within(in->volumes[i].mount_point, volume->mount_point)) {
            json_array_append_new(inner, json_string(in->volumes[i].mount_point));
        }
    }
    json_object_set_new(json_object_get(drive, "disk"), "inner_parts", inner);
    json_object_set_new(drive, "name", json_string(volume->key));
    json_object_set_new(drive, "read_only", json_boolean(volume->read_only));
}

/* ---- the archive ---- */

static int read_config(struct container *in, struct error *err)
{
    struct archive_entry *entry = NULL;
    struct buf text = {0};
    const int code = archive_read_next_header(in->reader.tar, &entry);
    if (code != ARCHIVE_OK && code != ARCHIVE_WARN) {
        return vzdump__refuse_damaged(in->reader.tar, err);
    }
    int status = helper__read_entry(in->reader.tar, entry, VZDUMP_CONFIG, PROXMOX_CONFIG_BYTES_MAX, &text, err);
    for (size_t i = 0; i < text.len; i++) { /* NULs separate the variables of "env" */
        text.data[i] = text.data[i] != '\0' ? text.data[i] : ' ';
    }
    if (status == STATUS_OK) {
        status = proxmox_config__read(text.len > 0 ? text.data : "", &in->guest.arena, &in->guest.config, err);
    }
    buf_free(&text);
    return status;
}

static int read_container(struct container *in, struct error *err)
{
    struct proxmox_guest *guest = &in->guest;
    if (vzdump__open(&in->reader, guest->file, err) != STATUS_OK || read_config(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_set_new(guest->machine, "container", json_true());
    read_system(guest);
    if (proxmox_guest__read_common(guest, "hostname", err) != STATUS_OK || read_limits(guest, err) != STATUS_OK ||
        read_nics(guest, err) != STATUS_OK || read_volumes(in, err) != STATUS_OK ||
        measure_files(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in->volume_count; i++) {
        describe_volume(in, &in->volumes[i]);
    }
    return STATUS_OK;
}

int proxmox_container__describe(const struct file_range *file, json_t *out, struct error *err)
{
    struct container in = {0};
    proxmox_guest__begin(&in.guest, file);
    const int status = read_container(&in, err);
    vzdump__close(&in.reader);
    return proxmox_guest__end(&in.guest, status, out);
}
