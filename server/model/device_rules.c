/* Rules of devices (see device_rules.h): what a device and a set of them must have, beyond its options one by one (device_options.h), and what this
 * agent can start. Pure. */
#include "device_rules.h"
#include "server/model/machines/ovf_environment.h"
#include "server/model/devices/device_options.h"
#include "server/model/keys/peer_keys.h"
#include "proto/core/core.h"
#include "server/model/devices/proxy_rules.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

const char *device_get(const struct device *device, const char *key)
{
    for (size_t i = 0; i < device->option_count; i++)
        if (str_eq(device->options[i].key, key))
            return str_empty(device->options[i].value) ? NULL : device->options[i].value;
    return NULL;
}

static bool has_value(const struct device *device, const char *key, bool wanted)
{
    const char *text = device_get(device, key);
    bool value = false;
    return text != NULL && parse_bool(text, &value) == 0 && value == wanted;
}

int device__invalid(const struct device *device, struct error *err, const char *fmt, const char *a)
{
    char why[320];
    snprintf(why, sizeof(why), fmt, a);
    error_set(err, STATUS_INVALID_ARGUMENT, "Device validation failed for \"%.64s\": %s", device->name, why);
    return error_field(err, "devices.%s", device->name);
}

static bool is_ceph(const char *source)
{
    return str_prefix(source, "ceph:") || str_prefix(source, "cephfs:");
}

bool device_source_is_generated(const char *source)
{
    return str_eq(source, DEVICE_CLOUD_INIT) || str_eq(source, DEVICE_AGENT) || str_eq(source, DEVICE_OVF);
}

static int check_disk(const struct device *device, struct error *err)
{
    const char *path = device_get(device, "path"), *source = device_get(device, "source"), *pool = device_get(device, "pool");
    if (device_get(device, "initial.copy") && !(pool && source && path))
        return device__invalid(device, err, "The \"initial.copy\" property needs a custom volume and a path%s", "");
    if (!(pool ? source && strchr(source, '/') : str_eq(source, DEVICE_TMPFS)) &&
        (device_get(device, "initial.uid") || device_get(device, "initial.gid") || device_get(device, "initial.mode")))
        return device__invalid(device, err, "The initial owner and mode of a disk need \"source=tmpfs:\" or \"source=VOLUME/SUBPATH\"%s", "");
    if (has_value(device, "dependent", true) && !(pool && source))
        return device__invalid(device, err, "The \"dependent\" property needs a custom volume%s", "");
    if (path && str_eq(path, "/")) {
        if (has_value(device, "attached", false))
            return device__invalid(device, err, "The root disk cannot have %s", "attached=false");
        if (source)
            return device__invalid(device, err, "Root disk entry may not have a \"source\" property set%s", "");
        return pool ? STATUS_OK : device__invalid(device, err, "Root disk entry must have a \"pool\" property set%s", "");
    }
    if (!source)
        return device__invalid(device, err, "Disk entry is missing the required \"source\" or \"path\" property%s", "");
    const bool memory = !pool && str_eq(source, DEVICE_TMPFS);
    if ((device_get(device, "size") && !memory) || device_get(device, "size.state"))
        return device__invalid(device, err, "Only the root disk may have a size quota%s", "");
    if (device_get(device, "required") && device_get(device, "optional"))
        return device__invalid(device, err, "Cannot use both \"required\" and deprecated \"optional\" properties at the same time%s", "");
    if (pool && device_get(device, "shift"))
        return device__invalid(device, err, "The \"shift\" property cannot be used with custom storage volumes%s", "");
    if (!pool && !memory && !is_ceph(source) && !device_source_is_generated(source) && source[0] != '/')
        return device__invalid(device, err, "Invalid value for device option \"source\": %s", "Must be an absolute path");
    return STATUS_OK;
}

static int check_nic(const struct device *device, struct error *err)
{
    static const char *const excluded[] = {"nictype", "parent", "mtu"};
    const char *network = device_get(device, "network"), *nictype = device_get(device, "nictype");
    for (size_t i = 0; network && i < sizeof(excluded) / sizeof(excluded[0]); i++)
        if (device_get(device, excluded[i]))
            return device__invalid(device, err, "Cannot use \"%s\" property in conjunction with \"network\" property", excluded[i]);
    if (!network && !nictype)
        return device__invalid(device, err, "Invalid value for device option \"nictype\": %s", "Required value");
    if (!network && !str_eq(nictype, "p2p") && !device_get(device, "parent") && !str_eq(nictype, "routed"))
        return device__invalid(device, err, "Invalid value for device option \"parent\": %s", "Required value");
    return STATUS_OK;
}

/* Refuses options that the NIC type does not have. The NIC of a managed network may have those of bridged and OVN NICs here. */
static int check_nic_options(const struct device *device, struct error *err)
{
    const char *nictype = device_get(device, "nictype");
    char text[160];
    for (size_t i = 0; i < nic_options.count; i++) {
        bool off = false;
        const char *value = device_get(device, nic_options.keys[i].name);
        if (!value || key_has_variant(&nic_options.keys[i], nictype ? nictype : "bridged") || (parse_bool(value, &off) == 0 && !off))
            continue;
        if (!nictype && key_has_variant(&nic_options.keys[i], "ovn"))
            continue;
        snprintf(text, sizeof(text), "Option \"%s\" cannot be used with nictype \"%s\"", nic_options.keys[i].name, nictype ? nictype : "bridged");
        device__invalid(device, err, "%s", text);
        return peer_key_hint(&nic_options, nictype ? nictype : "bridged", nic_options.keys[i].name, err);
    }
    const char *vlan = device_get(device, "vlan");
    if (vlan && !device_get(device, "parent") && !device_get(device, "network"))
        return device__invalid(device, err, "The \"vlan\" option needs \"parent\"%s", "");
    if (str_eq(vlan, "none") && nictype && !str_eq(nictype, "bridged"))
        return device__invalid(device, err, "Invalid value for device option \"vlan\": %s", "only a bridged NIC can have the value none");
    const bool on_link = !nictype || str_eq(nictype, "bridged") || str_eq(device_get(device, "mode"), "l2");
    static const char *const lists[] = {"ipv4.address", "ipv6.address"}, *const gateways[] = {"ipv4.gateway", "ipv6.gateway"};
    for (size_t i = 0; i < sizeof(lists) / sizeof(lists[0]); i++) {
        const char *value = device_get(device, lists[i]);
        if (value && strchr(value, ',') && !str_eq(nictype, "routed") && !str_eq(nictype, "ipvlan"))
            return device__invalid(device, err, "Invalid value for device option \"%s\": only one address is possible", lists[i]);
        if (value && strchr(value, '/') && !on_link)
            return device__invalid(device, err, "Invalid value for device option \"%s\": a prefix length needs nictype \"ipvlan\" with mode \"l2\", or an application's bridged NIC", lists[i]);
        const char *gateway = device_get(device, gateways[i]);
        if (gateway && strpbrk(gateway, ".:") && !on_link)
            return device__invalid(device, err, "Invalid value for device option \"%s\": an address needs nictype \"ipvlan\" with mode \"l2\", or an application's bridged NIC", gateways[i]);
    }
    return STATUS_OK;
}

static int check_unix(const struct device *device, struct error *err)
{
    if (!device_get(device, "source") && !device_get(device, "path"))
        return device__invalid(device, err, "Unix device entry is missing the required \"source\" or \"path\" property%s", "");
    return !device_get(device, "major") == !device_get(device, "minor")
               ? STATUS_OK
               : device__invalid(device, err, "Both \"major\" and \"minor\" must be supplied, or neither%s", "");
}

static int check_hotplug(const struct device *device, struct error *err)
{
    return device_get(device, "vendorid") || device_get(device, "productid")
               ? STATUS_OK
               : device__invalid(device, err, "Unix hotplug devices require a \"vendorid\" or a \"productid\"%s", "");
}

static int check_proxy(const struct device *device, struct error *err)
{
    return proxy_check(device, err) ? error_prefix(err, "Device validation failed for \"%.64s\"", device->name) : STATUS_OK;
}

static int check_pci(const struct device *device, struct error *err)
{
    return device_get(device, "address") ? STATUS_OK : device__invalid(device, err, "Invalid value for device option \"address\": %s", "Required value");
}

static const struct {
    const char *type;
    int (*check)(const struct device *device, struct error *err);
} checks[] = {
    {"disk", check_disk}, {"nic", check_nic}, {"nic", check_nic_options}, {"proxy", check_proxy}, {"unix-char", check_unix}, {"unix-block", check_unix},
    {"unix-hotplug", check_hotplug},
    {"pci", check_pci}, {"infiniband", check_nic},
};

char *device_file_name(const char *name, const char *special)
{
    struct buf out = {0};
    for (const char *c = name; *c != '\0'; c++) {
        buf_printf(&out, *c == '/' || *c == '%' || strchr(special, *c) != NULL ? "%%%02X" : "%c", (unsigned char)*c);
    }
    return out.data != NULL ? out.data : xstrdup("");
}

static int check_device(const struct device *device, struct error *err)
{
    const char *type_name = device_get(device, "type");
    if (str_empty(device->name) || strlen(device->name) > DEVICE_NAME_MAX || strchr(device->name, ' ') || !str_plain(device->name) || device->name[0] == '.')
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid device name \"%.64s\": it must have 1 to %d bytes, no space or control character, and no \".\" at its start",
                         device->name ? device->name : "", DEVICE_NAME_MAX);
    if (device->option_count > DEVICE_OPTIONS_MAX)
        return device__invalid(device, err, "Too many options%s", "");
    if (!type_name) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Missing device type for device \"%s\"", device->name);
        return device_type_hint(err);
    }
    const struct device_type *type = device_type_find(type_name);
    if (!type) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid device type %.64s", type_name);
        return device_type_hint(err);
    }
    /* The modes of macvlan are not misspelt ones of ipvlan, which has no managed networks. */
    const bool may_be_macvlan = str_eq(type_name, "nic") && (device_get(device, "network") || str_eq(device_get(device, "nictype"), "macvlan"));
    if (may_be_macvlan && peer_key_check(type->options, "macvlan", "mode", device_get(device, "mode"), err))
        return error_prefix(err, "Device validation failed for \"%.64s\"", device->name);
    for (size_t i = 0; i < device->option_count; i++)
        if (device_option_check(type->options, device->options[i].key, device->options[i].value, err))
            return error_prefix(err, "Device validation failed for \"%.64s\"", device->name);
    for (size_t i = 0; i < sizeof(checks) / sizeof(checks[0]); i++)
        if (str_eq(checks[i].type, type_name) && checks[i].check(device, err))
            return err->code;
    return STATUS_OK;
}

int device_check(const struct device *device, struct error *err)
{
    const int status = check_device(device, err);
    return status == STATUS_OK ? STATUS_OK : error_field(err, "devices.%s", device->name != NULL ? device->name : "");
}

/* Whether two devices of the same type claim the same place. */
static int check_pair(const struct device *a, const struct device *b, struct error *err)
{
    const char *type = device_get(a, "type");
    if (str_eq(a->name, b->name))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Device \"%s\" is given twice", a->name);
    if (!str_eq(type, device_get(b, "type")))
        return STATUS_OK;
    const char *key = str_eq(type, "disk") ? "path" : str_eq(type, "nic") ? "name" : NULL;
    const char *left = key ? device_get(a, key) : NULL, *right = key ? device_get(b, key) : NULL;
    if (!left || !right || !str_eq(left, right))
        return STATUS_OK;
    if (str_eq(key, "path"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "More than one disk device uses the same path \"%.200s\"", left);
    return error_set(err, STATUS_INVALID_ARGUMENT, "Duplicate network device name \"%.64s\" used by both \"%s\" and \"%s\"", left, a->name, b->name);
}

const struct device *devices_root(const struct device *devices, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const char *path = device_get(&devices[i], "path");
        if (str_eq(device_get(&devices[i], "type"), "disk") && path && str_eq(path, "/") && !device_get(&devices[i], "source"))
            return &devices[i];
    }
    return NULL;
}

int devices_check(const struct device *devices, size_t count, bool need_root, struct error *err)
{
    if (count > DEVICES_MAX)
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "More than %d devices", DEVICES_MAX);
    for (size_t i = 0; i < count; i++) {
        if (device_check(&devices[i], err))
            return (int)err->code;
        for (size_t k = 0; k < i; k++)
            if (check_pair(&devices[k], &devices[i], err))
                return error_field(err, "devices.%s", devices[i].name);
    }
    if (need_root && !devices_root(devices, count))
        return error_because(err, CAUSE_NO_ROOT_DISK, STATUS_INVALID_ARGUMENT, "Failed getting root disk: No root device could be found");
    return STATUS_OK;
}

int device_supported(const struct device *device, struct error *err)
{
    const struct device_type *type = device_type_find(device_get(device, "type"));
    const char *nictype = device_get(device, "nictype"), *gputype = device_get(device, "gputype");
    if (!type)
        return device__invalid(device, err, "not implemented: device type \"%s\"", "");
    if (str_eq(type->name, "disk") && device_get(device, "source") && !device_get(device, "pool") && is_ceph(device_get(device, "source")))
        return device__invalid(device, err, "not implemented: source \"%s\": sources on Ceph", device_get(device, "source"));
    if (str_eq(nictype, "ovn"))
        return device__invalid(device, err, "A NIC of type \"%s\" needs the option \"network\" instead of \"nictype\"", nictype);
    const char *maas = device_get(device, "maas.subnet.ipv4") ? "maas.subnet.ipv4" : "maas.subnet.ipv6";
    if (device_get(device, maas) && device_get(device, "network")) /* The NIC inherits the network's subnets. */
        return device__invalid(device, err, "Cannot use \"%s\" property in conjunction with \"network\" property", maas);
    if (gputype && !str_eq(gputype, "physical"))
        return device__invalid(device, err, "not implemented: gputype \"%s\"", gputype);
    for (size_t i = 0; i < device->option_count; i++) {
        const struct config_key *rule = key_find(type->options, NULL, device->options[i].key);
        bool on = true;
        if (!rule || rule->effect != KEY_REFUSED || str_empty(device->options[i].value))
            continue;
        if (rule->type->kind == VALUE_BOOL && parse_bool(device->options[i].value, &on) == 0 && !on)
            continue; /* switched off is what we do anyway */
        device__invalid(device, err, "not implemented: option \"%s\"", rule->name);
        return peer_key_hint(type->options, NULL, rule->name, err);
    }
    return STATUS_OK;
}
