/* The container of a vzdump archive; see proxmox_guest.h. */
#include "proxmox_guest.h"

#include "ovf.h"
#include "server/helpers/archive/archive_io.h"
#include "vzdump.h"
#include <stdcountof.h>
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
    const char *runtime_config; /* of an application; otherwise NULL */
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

/* A skipped line may have been meant to take the privileges away, and a file without settings says nothing. */
static bool is_privileged(struct proxmox_guest *guest)
{
    const bool has_map = proxmox_lxc__read_map(guest);
    for (size_t i = 0; i < guest->config.skipped_count; i++) {
        const char *line = guest->config.skipped[i].text;
        if (strcasestr(line, "unprivileged") != NULL || strcasestr(line, "idmap") != NULL) {
            return false;
        }
    }
    return !proxmox_guest__is_on(proxmox_guest__get(guest, "unprivileged")) && !has_map && guest->config.count > 0;
}

static void read_system(struct proxmox_guest *guest)
{
    /* Proxmox VE has written these into the files of a system that it knows. */
    static const char *const written[] = {"nameserver", "searchdomain", "timezone"};
    struct proxmox_setting *features = find(guest, "features");
    const char *system = proxmox_guest__get(guest, "ostype");
    if (is_privileged(guest)) {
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
    for (size_t i = 0; i < countof(written); i++) {
        proxmox_guest__get(guest, written[i]);
    }
}

/* The other values are "dhcp", "auto" and "manual". */
static json_t *static_address(struct proxmox_guest *guest, struct proxmox_setting *setting, const char *option)
{
    const char *value = proxmox_setting__option(setting, option);
    return json_string(value != NULL && strchr(value, '/') != NULL ? ovf__printable(value, &guest->arena) : "");
}

/* `family` is "ipv4" or "ipv6". A gateway belongs to a static address. */
static void read_gateway(struct proxmox_guest *guest, struct proxmox_setting *setting, const char *option, json_t *nic,
                         const char *family)
{
    const char *gateway = *helper__text(nic, family) != '\0' ? proxmox_setting__option(setting, option) : NULL;
    if (gateway != NULL) {
        json_object_set_new(json_object_get(nic, "options"), arena_printf(&guest->arena, "%s.gateway", family),
                            json_string(ovf__printable(gateway, &guest->arena)));
    }
}

/* The host configures an application's interfaces here too. Other containers need their addresses in their files. */
static void read_routes(struct container *in, struct proxmox_setting *setting, json_t *nic)
{
    struct proxmox_guest *guest = &in->guest;
    const bool by_host = proxmox_guest__is_on(proxmox_setting__option(setting, "host-managed"));
    if (in->runtime_config != NULL) {
        read_gateway(guest, setting, "gw", nic, "ipv4");
        read_gateway(guest, setting, "gw6", nic, "ipv6");
    } else if (by_host) {
        proxmox_guest__warn(
            guest, "The host no longer configures %s, so it has no address until the container sets one", setting->key);
    } else if (json_object_get(json_object_get(guest->machine, "config"), "image.os") != NULL) { /* see read_system() */
        proxmox_setting__option(setting, "gw");
        proxmox_setting__option(setting, "gw6");
    }
}

static int read_nic(struct container *in, struct proxmox_setting *setting, struct error *err)
{
    struct proxmox_guest *guest = &in->guest;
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
    read_routes(in, setting, nic);
    return STATUS_OK;
}

static int read_nics(struct container *in, struct error *err)
{
    for (int i = 0; i < NICS_MAX; i++) {
        struct proxmox_setting *setting = find(&in->guest, arena_printf(&in->guest.arena, "net%d", i));
        if (setting != NULL && read_nic(in, setting, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- volumes ---- */

static void add_volume(struct container *in, struct proxmox_setting *setting, const char *mount_point)
{
    /* These describe the former storage. */
    static const char *const former[] = {"acl", "backup", "replicate", "shared"};
    struct container_volume *volume = &in->volumes[in->volume_count++];
    const char *size = proxmox_setting__option(setting, "size");
    *volume = (struct container_volume){.key = setting != NULL ? setting->key : "rootfs", .mount_point = mount_point};
    proxmox_setting__main_option(setting, "volume");
    for (size_t i = 0; i < countof(former); i++) {
        proxmox_setting__option(setting, former[i]);
    }
    volume->read_only = proxmox_guest__is_on(proxmox_setting__option(setting, "ro"));
    const bool is_valid = size == NULL || proxmox_config__parse_size(size, &volume->size);
    covey_assert(is_valid); /* the reader has skipped any other line */
}

/* vzdump includes only the volumes with backup=1, and never a directory or device of the host. */
static void read_mount_point(struct container *in, struct proxmox_setting *setting)
{
    char path[HELPER_PATH_BYTES_MAX];
    struct proxmox_guest *guest = &in->guest;
    const char *source = proxmox_setting__main_option(setting, "volume"),
               *stated = proxmox_setting__option(setting, "mp");
    bool is_valid = source != NULL && helper__entry_path(stated, path, sizeof path, ERROR_IGNORED) != NULL;
    for (size_t i = 0; i < in->volume_count && is_valid; i++) {
        is_valid = !str_eq(in->volumes[i].mount_point, path);
    }
    if (is_valid && source[0] != '/' && proxmox_guest__is_on(proxmox_setting__option(setting, "backup"))) {
        add_volume(in, setting, arena_strdup(&guest->arena, path));
        return;
    }
    proxmox_setting__value(setting);
    if (!is_valid) {
        proxmox_guest__note(guest, "The mount point %s was skipped, because it lacks a volume or a path of its own",
                            setting->key);
        return;
    }
    proxmox_guest__note(guest, "The files of %s (%s, mounted on /%s) are not in the backup, and were left out",
                        setting->key, ovf__printable(source, &guest->arena), ovf__printable(path, &guest->arena));
}

static void read_volumes(struct container *in)
{
    add_volume(in, find(&in->guest, "rootfs"), "");
    for (int i = 0; i < MOUNT_POINTS_MAX; i++) {
        struct proxmox_setting *setting = find(&in->guest, arena_printf(&in->guest.arena, "mp%d", i));
        if (setting != NULL) {
            read_mount_point(in, setting);
        }
    }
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

/* vzdump adds an empty file for a container without a firewall. The next header shows any damage. */
static enum proxmox_firewall read_firewall(struct container *in, struct archive_entry *entry)
{
    struct buf text = {0};
    enum proxmox_firewall found = archive_entry_size(entry) > 0 ? PROXMOX_FIREWALL_ON : PROXMOX_FIREWALL_NONE;
    if (helper__read_entry(in->reader.tar, entry, VZDUMP_FIREWALL, PROXMOX_CONFIG_BYTES_MAX, &text, ERROR_IGNORED) ==
        STATUS_OK) {
        found = proxmox_firewall__read(text.data, text.len);
    }
    buf_free(&text);
    return found;
}

static int measure_files(struct container *in, struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX];
    struct archive_entry *entry = NULL;
    const char *first_changed = NULL;
    size_t changed = 0;
    enum proxmox_firewall firewall = PROXMOX_FIREWALL_NONE;
    for (int code; (code = archive_read_next_header(in->reader.tar, &entry)) != ARCHIVE_EOF;) {
        if (code != ARCHIVE_OK && code != ARCHIVE_WARN) { /* ARCHIVE_RETRY would skip a damaged header */
            return vzdump__refuse_damaged(in->reader.tar, err);
        }
        if (helper__entry_path(archive_entry_pathname(entry), path, sizeof path, err) == NULL ||
            count_entry(in, entry, path, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (str_eq(path, VZDUMP_FIREWALL) && firewall == PROXMOX_FIREWALL_NONE) {
            firewall = read_firewall(in, entry);
        }
        if (!vzdump__resolve_acl(entry) && changed++ == 0) {
            first_changed = ovf__printable(path, &in->guest.arena);
        }
    }
    proxmox_guest__leave_out_firewall(&in->guest, firewall);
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
    if (volume == &in->volumes[0] && in->runtime_config != NULL) {
        json_object_set_new(json_object_get(drive, "disk"), "runtime_config", json_string(in->runtime_config));
    }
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
    in->runtime_config = proxmox_lxc__read_program(guest);
    read_system(guest);
    if (proxmox_guest__read_common(guest, "hostname", err) != STATUS_OK || read_limits(guest, err) != STATUS_OK ||
        read_nics(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    read_volumes(in);
    if (measure_files(in, err) != STATUS_OK) {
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
