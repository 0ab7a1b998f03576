/* See needs.h. Each rule follows the function that starts such a device, in server/agent/devices or server/agent/qemu.
 */
#include "needs.h"

#include "server/model/devices/device_options.h"
#include "server/model/devices/proxy_rules.h"
#include <stdcountof.h>
#include <string.h>

enum { KEY_NEEDS_MAX = 4 }; /* the needs that come from configuration keys */

struct subject {
    const struct device_settings *device;
    enum instance_type type;
    struct arena *arena;
};

static const char *option(const struct device_settings *device, const char *key)
{
    return settings_get(&device->options, key);
}

static bool option_is_true(const struct device_settings *device, const char *key, bool otherwise)
{
    bool value = otherwise;
    return option(device, key) != NULL && parse_bool(option(device, key), &value) == 0 ? value : otherwise;
}

static bool is_required(const struct device_settings *device)
{
    return key_bool(device_type_find(option(device, "type"))->options, "required", option(device, "required"));
}

/* ---- needs: each function returns false if the device starts on any host ---- */

static bool disk_needs(const struct subject *in, struct need *out)
{
    const char *source = option(in->device, "source");
    if (option(in->device, "pool") != NULL) {
        out->kind = SOURCE_POOL;
        out->name = option(in->device, "pool");
        out->writes = source == NULL;
        return true;
    }
    out->kind = SOURCE_PATH;
    out->name = source;
    out->obstacles = disk_follows_mounts(option(in->device, "propagation")) ? 0 : TRAIT_UNMOUNTED;
    return source != NULL && source[0] == '/' && is_required(in->device) &&
           !option_is_true(in->device, "optional", false);
}

/* For a managed network, placement_load() keeps those of the network's type. */
static uint32_t find_obstacles(const struct device_settings *device, const char *type)
{
    const bool is_managed = option(device, "network") != NULL;
    const bool takes = (is_managed || str_eq(type, "physical")) && !option_is_true(device, "take_from_host", false);
    const bool shares = is_managed || str_eq(type, "macvlan") || str_eq(type, "ipvlan");
    return (takes ? TRAIT_VITAL : 0) | (shares ? TRAIT_PORT : 0);
}

static bool nic_needs(const struct subject *in, struct need *out)
{
    const char *type = option(in->device, "nictype");
    out->kind = SOURCE_INTERFACE;
    out->network = option(in->device, "network");
    out->has_vlans = option(in->device, "vlan") != NULL || option(in->device, "vlan.tagged") != NULL;
    out->obstacles = out->has_vlans ? 0 : find_obstacles(in->device, type);
    if (out->network != NULL) {
        return true;
    }
    out->name = option(in->device, "parent");
    if (str_eq(type, "bridged")) {
        out->traits |= out->has_vlans ? TRAIT_BRIDGE | TRAIT_VLAN_FILTERING : TRAIT_BRIDGE;
    } else if (str_eq(type, "sriov")) {
        out->traits |= TRAIT_SRIOV;
    }
    return out->name != NULL && !str_eq(type, "p2p");
}

static bool infiniband_needs(const struct subject *in, struct need *out)
{
    out->traits |= TRAIT_INFINIBAND;
    return nic_needs(in, out);
}

static bool proxy_needs(const struct subject *in, struct need *out)
{
    const struct device_option bind = {"bind", option(in->device, "bind")};
    const struct device side = {.name = in->device->name, .options = &bind, .option_count = bind.value != NULL};
    const char *text = option(in->device, "listen");
    struct proxy_address listen;
    if (text == NULL || option_is_true(in->device, "nat", false) || proxy_listens_inside(&side) ||
        proxy_address_parse(text, &listen, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    if (listen.protocol != PROXY_UNIX) {
        out->kind = SOURCE_ADDRESS;
        out->name = arena_strdup(in->arena, listen.host);
        return !proxy_address_any(&listen) && !proxy_address_loopback(&listen);
    }
    if (listen.path[0] != '/') {
        return false;
    }
    out->kind = SOURCE_PATH;
    out->name = arena_strndup(in->arena, listen.path, (size_t)(strrchr(listen.path, '/') - listen.path) + 1);
    return true;
}

static bool node_needs(const struct subject *in, struct need *out)
{
    out->kind = SOURCE_PATH;
    out->name = option(in->device, option(in->device, "source") != NULL ? "source" : "path");
    out->traits |= str_eq(option(in->device, "type"), "unix-block") ? TRAIT_BLOCK : TRAIT_CHARACTER;
    return out->name != NULL && is_required(in->device) && option(in->device, "major") == NULL;
}

static void select_hardware(const struct subject *in, enum source_kind kind, struct need *out)
{
    static const char *const keys[] = {"address", "pci", "id", "vendorid", "productid"};
    out->kind = kind;
    out->name = "";
    for (size_t i = 0; i < countof(keys); i++) {
        const char *value = option(in->device, keys[i]);
        if (value != NULL) {
            out->name = arena_printf(in->arena, "%s%s%s=%s", out->name, *out->name != '\0' ? " " : "", keys[i], value);
        }
    }
}

static bool hotplug_needs(const struct subject *in, struct need *out)
{
    select_hardware(in, str_eq(option(in->device, "type"), "usb") ? SOURCE_USB : SOURCE_HOTPLUG, out);
    return is_required(in->device);
}

static bool gpu_needs(const struct subject *in, struct need *out)
{
    select_hardware(in, in->type == INSTANCE_TYPE_MACHINE ? SOURCE_PCI_GPU : SOURCE_GPU, out);
    return true;
}

static bool pci_needs(const struct subject *in, struct need *out)
{
    select_hardware(in, SOURCE_PCI, out);
    return true;
}

static bool tpm_needs(const struct subject *in, struct need *out)
{
    out->kind = SOURCE_TPM;
    out->name = "";
    out->traits |= in->type == INSTANCE_TYPE_MACHINE ? 0 : TRAIT_TPM_PROXY;
    return true;
}

static bool needs_nothing(const struct subject *in, struct need *out)
{
    return false;
}

/* ---- pins ---- */

static bool is_remote(const char *pool, const char *remote_pools)
{
    const size_t length = strlen(pool);
    for (const char *at = remote_pools; at != NULL && (at = strchr(at, ' ')) != NULL; at++) {
        if (strncmp(at + 1, pool, length) == 0 && at[1 + length] == ' ') {
            return true;
        }
    }
    return false;
}

/* The root's contents go with the instance. */
static bool disk_pins(const struct device_settings *device, const char *remote_pools)
{
    const char *source = option(device, "source"), *pool = option(device, "pool");
    if (source == NULL && str_eq(option(device, "path"), "/")) {
        return false;
    }
    return pool != NULL ? !is_remote(pool, remote_pools) : !device_source_is_generated(source);
}

/* Bridges and macvlan parents of one name count as one segment. The other types take an interface or set routes. */
static bool nic_pins(const struct device_settings *device, const char *remote_pools)
{
    const char *type = option(device, "nictype");
    return option(device, "network") == NULL && !str_eq(type, "bridged") && !str_eq(type, "macvlan");
}

static bool always_pins(const struct device_settings *device, const char *remote_pools)
{
    return true;
}

static bool never_pins(const struct device_settings *device, const char *remote_pools)
{
    return false;
}

/* ---- the table: one row for each type in server/model/devices/device_options.c ---- */

static const struct device_rules {
    const char *type;
    bool (*needs)(const struct subject *in, struct need *out);
    bool (*pins)(const struct device_settings *device, const char *remote_pools);
} rules[] = {
    {"none", needs_nothing, never_pins},
    {"disk", disk_needs, disk_pins},
    {"nic", nic_needs, nic_pins},
    {"proxy", proxy_needs, always_pins},
    {"unix-char", node_needs, always_pins},
    {"unix-block", node_needs, always_pins},
    {"unix-hotplug", hotplug_needs, always_pins},
    {"usb", hotplug_needs, always_pins},
    {"gpu", gpu_needs, always_pins},
    {"infiniband", infiniband_needs, always_pins},
    {"tpm", tpm_needs, never_pins},
    {"pci", pci_needs, always_pins},
};

static const struct device_rules *find_rules(const char *type)
{
    for (size_t i = 0; i < countof(rules); i++) {
        if (str_eq(rules[i].type, type)) {
            return &rules[i];
        }
    }
    return NULL;
}

bool needs_know_type(const char *type)
{
    return find_rules(type) != NULL;
}

struct needs needs_of_devices(const struct device_set *devices, enum instance_type type, struct arena *arena)
{
    struct needs needs = {.items = arena_alloc(arena, (devices->count + KEY_NEEDS_MAX) * sizeof *needs.items)};
    for (size_t i = 0; i < devices->count; i++) {
        const struct subject in = {&devices->items[i], type, arena};
        const struct device_rules *row = find_rules(option(in.device, "type"));
        struct need need = {.device = in.device->name, .traits = TRAIT_PRESENT};
        if (row != NULL && option_is_true(in.device, "attached", true) && row->needs(&in, &need)) {
            needs.items[needs.count++] = need;
        }
    }
    return needs;
}

static void add_key_need(struct needs *needs, const char *key, enum source_kind kind, const char *name)
{
    needs->items[needs->count++] = (struct need){.device = key, .kind = kind, .name = name, .traits = TRAIT_PRESENT};
}

static bool key_is_true(const struct settings *config, const char *key)
{
    bool value = false;
    return settings_get(config, key) != NULL && parse_bool(settings_get(config, key), &value) == 0 && value;
}

struct needs needs_of_instance(const struct settings *config, const struct device_set *devices, enum instance_type type,
                               struct arena *arena)
{
    struct needs needs = needs_of_devices(devices, type, arena); /* has space for those of the keys */
    if (config == NULL) {
        return needs;
    }
    const char *cpus = settings_get(config, "limits.cpu"), *modules = settings_get(config, "linux.kernel_modules");
    int64_t count = 0;
    if (cpus != NULL && cpu_limit_parse(cpus, &count, ERROR_IGNORED) == STATUS_OK && count == 0) {
        add_key_need(&needs, "limits.cpu", SOURCE_CPUS, cpus);
    }
    if (type == INSTANCE_TYPE_MACHINE && key_is_true(config, "limits.memory.hugepages")) {
        add_key_need(&needs, "limits.memory.hugepages", SOURCE_HUGE_PAGES, "");
    }
    if (type != INSTANCE_TYPE_MACHINE && !str_empty(modules)) {
        add_key_need(&needs, "linux.kernel_modules", SOURCE_MODULES, modules);
    }
    if (type != INSTANCE_TYPE_MACHINE && key_is_true(config, "nvidia.runtime")) {
        add_key_need(&needs, "nvidia.runtime", SOURCE_NVIDIA, "");
    }
    return needs;
}

bool needs_equal(const struct needs *a, const struct needs *b)
{
    if (a->count != b->count) {
        return false;
    }
    for (size_t i = 0; i < a->count; i++) {
        const struct need *x = &a->items[i], *y = &b->items[i];
        if (x->kind != y->kind || x->traits != y->traits || x->writes != y->writes || x->obstacles != y->obstacles ||
            x->has_vlans != y->has_vlans || !str_eq(x->name, y->name) || !str_eq(x->network, y->network)) {
            return false;
        }
    }
    return true;
}

bool need_is_host_parent(const struct need *need)
{
    return need->kind == SOURCE_INTERFACE && need->network == NULL;
}

bool device_pins(const struct device_settings *device, const char *remote_pools)
{
    const struct device_rules *row = find_rules(option(device, "type"));
    return row == NULL || row->pins(device, remote_pools);
}

const struct device_settings *devices_find_pin(const struct device_set *devices, const char *remote_pools)
{
    for (size_t i = 0; i < devices->count; i++) {
        if (device_pins(&devices->items[i], remote_pools)) {
            return &devices->items[i];
        }
    }
    return NULL;
}
