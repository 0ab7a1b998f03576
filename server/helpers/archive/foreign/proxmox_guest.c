/* See proxmox_guest.h. */
#include "proxmox_guest.h"

#include "foreign_note.h"
#include "ovf.h"
#include <stdcountof.h>
#include <string.h>

enum {
    MIB = 1 << 20,
    DEFAULT_MEMORY_MIB = 512,
    BITS_PER_MEGABYTE = 8000000,
    FIRST_PRIORITY = 10000, /* the priority of order=0. Without an order, a guest starts last and stops first. */
};

void proxmox_guest__begin(struct proxmox_guest *guest, const struct file_range *file)
{
    *guest = (struct proxmox_guest){.file = file, .filtered_nics = json_object()};
    guest->machine = json_pack("{s:b, s:[], s:[], s:[], s:{}}", "proxmox", true, "drives", "nics", "notes", "config");
    arena_init(&guest->arena);
}

int proxmox_guest__end(struct proxmox_guest *guest, int status, json_t *out)
{
    if (status == STATUS_OK) {
        const char *unused = proxmox_config__list_unused(&guest->config);
        if (guest->config.skipped_count > 0) {
            proxmox_guest__note(guest, "These lines of the configuration are invalid, and were skipped: %s",
                                proxmox_config__list_skipped(&guest->config));
        }
        if (*unused != '\0') {
            proxmox_guest__note(guest, "These settings of Proxmox VE were not carried over: %s", unused);
        }
        json_object_set(out, "machine", guest->machine);
    }
    json_decref(guest->machine);
    json_decref(guest->filtered_nics);
    arena_clear(&guest->arena);
    return status;
}

const char *proxmox_guest__get(const struct proxmox_guest *guest, const char *key)
{
    return proxmox_setting__value(proxmox_config__find(&guest->config, key));
}

bool proxmox_guest__is_on(const char *value)
{
    bool on = false;
    return value != NULL && parse_bool(value, &on) == 0 && on;
}

int proxmox_guest__parse(const char *key, const char *text, int64_t unit, int64_t *out, struct error *err)
{
    if (text != NULL && !proxmox_config__parse_number(text, unit, out)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup's configuration has an invalid number in \"%s\"",
                         key);
    }
    return STATUS_OK;
}

void proxmox_guest__set(struct proxmox_guest *guest, const char *key, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    json_object_set_new(json_object_get(guest->machine, "config"), key, json_vsprintf(format, arguments));
    va_end(arguments);
}

void proxmox_guest__warn(struct proxmox_guest *guest, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    foreign_note__add_list(guest->machine, FOREIGN_NOTE_BOOT, format, arguments);
    va_end(arguments);
}

void proxmox_guest__note(struct proxmox_guest *guest, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    foreign_note__add_list(guest->machine, FOREIGN_NOTE_OTHER, format, arguments);
    va_end(arguments);
}

json_t *proxmox_guest__add_drive(struct proxmox_guest *guest, const char *format, const char *part, int64_t bytes)
{
    json_t *drive =
        json_pack("{s:{s:s, s:I, s:I, s:I, s:s}}", "disk", "format", format, "offset", (json_int_t)guest->file->offset,
                  "length", (json_int_t)guest->file->length, "bytes", (json_int_t)bytes, "part", part);
    covey_assert(drive != NULL);
    json_array_append_new(json_object_get(guest->machine, "drives"), drive);
    return drive;
}

json_t *proxmox_guest__add_nic(struct proxmox_guest *guest, struct proxmox_setting *setting, const char *address,
                               struct error *err)
{
    const char *bridge = proxmox_setting__option(setting, "bridge");
    char normal[OVF_ADDRESS_BYTES] = "";
    int64_t vlan = 0, mtu = 0, bits = 0;
    if (proxmox_guest__parse(setting->key, proxmox_setting__option(setting, "tag"), 1, &vlan, err) != STATUS_OK ||
        proxmox_guest__parse(setting->key, proxmox_setting__option(setting, "mtu"), 1, &mtu, err) != STATUS_OK ||
        proxmox_guest__parse(setting->key, proxmox_setting__option(setting, "rate"), BITS_PER_MEGABYTE, &bits, err) !=
            STATUS_OK) {
        return NULL;
    }
    ovf__read_address(address != NULL ? address : "", normal);
    json_t *options = json_object();
    if (mtu > 1) { /* 1 means that of the bridge */
        json_object_set_new(options, "mtu", json_sprintf("%lld", (long long)mtu));
    }
    if (bits > 0) {
        json_object_set_new(options, "limits.max", json_sprintf("%lldkbit", (long long)(bits + 999) / 1000));
    }
    json_t *nic = json_pack("{s:s, s:s, s:b, s:I, s:o}", "address", normal, "network",
                            ovf__printable(bridge != NULL ? bridge : "", &guest->arena), "virtio", true, "vlan",
                            (json_int_t)vlan, "options", options);
    const bool is_down = proxmox_guest__is_on(proxmox_setting__option(setting, "link_down"));
    /* Without a bridge, a machine has the NAT of QEMU. */
    const bool is_isolated = str_empty(bridge) && json_is_true(json_object_get(guest->machine, "container"));
    if (is_isolated && !is_down) {
        proxmox_guest__warn(guest, "The NIC %s was in no bridge, so it is unplugged until you plug it in",
                            setting->key);
    }
    json_object_set_new(nic, "unplugged", json_boolean(is_down || is_isolated));
    if (proxmox_guest__is_on(proxmox_setting__option(setting, "firewall")) && !is_down && !is_isolated) {
        json_object_set(guest->filtered_nics, setting->key, nic);
    }
    json_array_append_new(json_object_get(guest->machine, "nics"), nic);
    return nic;
}

void proxmox_guest__leave_out_firewall(struct proxmox_guest *guest, enum proxmox_firewall firewall)
{
    const char *key = NULL;
    json_t *nic = NULL;
    if (firewall != PROXMOX_FIREWALL_NONE) {
        proxmox_guest__note(guest, "The rules of the firewall were left out; network ACLs take their place");
    }
    if (firewall != PROXMOX_FIREWALL_ON) {
        return;
    }
    json_object_foreach(guest->filtered_nics, key, nic)
    {
        json_object_set_new(nic, "unplugged", json_true());
        proxmox_guest__warn(
            guest, "The NIC %s was behind the firewall, so it is unplugged; give it an ACL before you plug it in", key);
    }
}

static int read_startup(struct proxmox_guest *guest, struct error *err)
{
    struct proxmox_setting *startup = proxmox_config__find(&guest->config, "startup");
    int64_t order = -1, up = -1, down = -1;
    if (proxmox_guest__parse("startup", proxmox_setting__main_option(startup, "order"), 1, &order, err) != STATUS_OK ||
        proxmox_guest__parse("startup", proxmox_setting__option(startup, "up"), 1, &up, err) != STATUS_OK ||
        proxmox_guest__parse("startup", proxmox_setting__option(startup, "down"), 1, &down, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (order >= 0) {
        proxmox_guest__set(guest, "boot.autostart.priority", "%lld", (long long)(FIRST_PRIORITY - order));
        proxmox_guest__set(guest, "boot.stop.priority", "%lld", (long long)(order - FIRST_PRIORITY));
    }
    if (up >= 0) {
        proxmox_guest__set(guest, "boot.autostart.delay", "%lld", (long long)up);
    }
    if (down >= 0) {
        proxmox_guest__set(guest, "boot.host_shutdown_timeout", "%lld", (long long)down);
    }
    if (proxmox_guest__is_on(proxmox_guest__get(guest, "onboot"))) {
        proxmox_guest__set(guest, "boot.autostart", "true");
    }
    return STATUS_OK;
}

static int read_architecture(struct proxmox_guest *guest, struct error *err)
{
    const char *name = proxmox_guest__get(guest, "arch");
    if (name == NULL) {
        return STATUS_OK;
    }
    if (architecture_id(name) == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup is of the unknown architecture \"%s\"",
                         ovf__printable(name, &guest->arena));
    }
    json_object_set_new(guest->machine, "architecture", json_string(architecture_name(architecture_id(name))));
    return STATUS_OK;
}

int proxmox_guest__read_common(struct proxmox_guest *guest, const char *name_key, struct error *err)
{
    /* These are Proxmox VE's own records, and no settings of the guest. */
    static const char *const records[] = {"digest", "lock", "meta", "parent", "snaptime"};
    const char *name = proxmox_guest__get(guest, name_key), *tags = proxmox_guest__get(guest, "tags");
    const char *memory = proxmox_setting__main_option(proxmox_config__find(&guest->config, "memory"), "current");
    int64_t bytes = (int64_t)DEFAULT_MEMORY_MIB * MIB;
    if (proxmox_guest__parse("memory", memory, MIB, &bytes, err) != STATUS_OK ||
        read_startup(guest, err) != STATUS_OK || read_architecture(guest, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < countof(records); i++) {
        proxmox_guest__get(guest, records[i]);
    }
    json_object_set_new(guest->machine, "memory_bytes", json_integer(bytes));
    json_object_set_new(guest->machine, "description", json_string(guest->config.description));
    if (name != NULL) { /* an instance's name has no domain */
        const char *label = arena_strndup(&guest->arena, name, strcspn(name, "."));
        json_object_set_new(guest->machine, "name", json_string(ovf__printable(label, &guest->arena)));
    }
    if (!str_empty(tags)) {
        proxmox_guest__set(guest, "user.tags", "%s", tags);
    }
    if (proxmox_guest__is_on(proxmox_guest__get(guest, "protection"))) {
        proxmox_guest__set(guest, "security.protection.delete", "true");
    }
    return STATUS_OK;
}
