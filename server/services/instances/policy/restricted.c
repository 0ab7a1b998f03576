/* What a project with restricted=true forbids to instances and profiles. Pure. */
#include "restricted.h"

#include "server/model/device_rules.h"
#include "server/model/instances/id_ranges.h"
#include "server/model/instances/swap_limit.h"
#include "server/model/machines/machine_hardware.h"
#include "server/model/machines/machine_identity.h"
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define INTERCEPT "security.syscalls.intercept."

static const char *kind_of(const struct restricted_subject *subject)
{
    return subject->profile ? "profile" : instance_type_name(subject->type);
}

/* A profile may be used by instances of both types. */
static bool may_be(const struct restricted_subject *subject, enum instance_type type)
{
    return subject->profile || subject->type == type;
}

static const char *low_level_rule(const struct restricted_subject *subject)
{
    return may_be(subject, INSTANCE_TYPE_CONTAINER) ? "restricted.containers.lowlevel"
                                                    : "restricted.virtual-machines.lowlevel";
}

static bool rule_is(const struct restricted_subject *subject, const char *key, const char *value)
{
    return strcmp(restriction_value(subject->rules, key), value) == 0;
}

static bool among(const char *const *list, size_t count, const char *key)
{
    for (size_t i = 0; i < count; i++) {
        if (strcmp(list[i], key) == 0) {
            return true;
        }
    }
    return false;
}
#define AMONG(list, key) among(list, sizeof(list) / sizeof *(list), key)

/* ---- settings ---- */

static bool is_low_level(const char *key)
{
    static const char *const keys[] = {
        "boot.host_shutdown_timeout", "linux.kernel_modules", "raw.apparmor",        "raw.lxc", "raw.seccomp",
        "security.devlxd.images",     "security.idmap.base",  "security.idmap.size",
    };
    static const char *const calls[] = {
        INTERCEPT "bpf",        INTERCEPT "bpf.devices", INTERCEPT "mknod",   INTERCEPT "mount",
        INTERCEPT "mount.fuse", INTERCEPT "setxattr",    INTERCEPT "sysinfo",
    };
    return AMONG(keys, key) || (str_prefix(key, INTERCEPT) && !AMONG(calls, key));
}

static bool is_low_level_of_machines(const char *key)
{
    static const char *const keys[] = {"boot.host_shutdown_timeout", "limits.memory.hugepages", "raw.qemu",
                                       "raw.qemu.conf"};
    return AMONG(keys, key);
}

static int forbid_setting(const struct restricted_subject *subject, const struct setting *setting, const char *why,
                          struct error *err)
{
    return error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                         "Invalid value \"%.64s\" for config \"%s\" on %s \"%s\" of project \"%s\": %s", setting->value,
                         setting->key, kind_of(subject), subject->name, subject->project, why);
}

/* Whether a list like "1000, 2000-2999" has all ids of the range. */
static bool covers(const char *list, const struct id_range *range)
{
    char *copy = xstrdup(list), *rest = copy, *one;
    bool covered = false;
    while ((one = strsep(&rest, ",")) != NULL && !covered) {
        long long first = 0, last = 0;
        const int fields = sscanf(one, " %lld-%lld", &first, &last);
        last = fields == 2 ? last : first;
        covered = fields >= 1 && range->host >= first && range->host + range->size - 1 <= last;
    }
    free(copy);
    return covered;
}

static int check_ids(const struct restricted_subject *subject, const char *lines, struct error *err)
{
    struct id_ranges ranges = {0};
    int status = id_ranges_add_lines(&ranges, lines, err);
    for (size_t i = 0; i < ranges.count && status == STATUS_OK; i++) {
        const char *key = ranges.items[i].group ? "restricted.idmap.gid" : "restricted.idmap.uid";
        if (!covers(restriction_value(subject->rules, key), &ranges.items[i])) {
            status =
                error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                              "Use of low-level \"raw.idmap\" element %zu on %s \"%s\" of project \"%s\" is forbidden",
                              i, kind_of(subject), subject->name, subject->project);
        }
    }
    id_ranges_free(&ranges);
    return status;
}

static int forbid_low_level(const struct restricted_subject *subject, const char *key, struct error *err)
{
    return error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                         "Use of low-level config \"%s\" on %s \"%s\" of project \"%s\" is forbidden", key,
                         kind_of(subject), subject->name, subject->project);
}

/* The keys of containers have no effect on a machine, except for those that both types have. */
static int check_machine_setting(const struct restricted_subject *subject, const struct setting *setting, bool on,
                                 struct error *err)
{
    const char *key = setting->key;
    if (on && str_eq(key, "security.nesting") && rule_is(subject, "restricted.virtual-machines.nesting", "block")) {
        return forbid_setting(subject, setting, "Nested virtual machines are forbidden", err);
    }
    const bool low_level =
        is_low_level_of_machines(key) || str_eq(key, "raw.apparmor") || str_eq(key, "security.devlxd.images");
    return low_level && !rule_is(subject, low_level_rule(subject), "allow") ? forbid_low_level(subject, key, err)
                                                                            : STATUS_OK;
}

static int check_setting(const struct restricted_subject *subject, const struct setting *setting, struct error *err)
{
    const char *key = setting->key;
    const bool low_level = !rule_is(subject, "restricted.containers.lowlevel", "allow");
    bool on = false;
    on = parse_bool(setting->value, &on) == 0 && on;
    if (!may_be(subject, INSTANCE_TYPE_CONTAINER)) {
        return check_machine_setting(subject, setting, on, err);
    }
    if (low_level && strcmp(key, "raw.idmap") == 0) {
        return check_ids(subject, setting->value, err);
    }
    if ((low_level && is_low_level(key)) || (subject->profile && is_low_level_of_machines(key) &&
                                             !rule_is(subject, "restricted.virtual-machines.lowlevel", "allow"))) {
        return forbid_low_level(subject, key, err);
    }
    struct swap_limit swap;
    if (low_level && str_eq(key, "limits.memory.swap") && swap_limit_parse(setting->value, &swap) == 0 &&
        swap.bytes > 0) { /* the project's limits.memory does not count it */
        return forbid_setting(subject, setting, "A swap size needs restricted.containers.lowlevel=allow", err);
    }
    if (on && strcmp(key, "security.privileged") == 0 &&
        !rule_is(subject, "restricted.containers.privilege", "allow")) {
        return forbid_setting(subject, setting, "Privileged containers are forbidden", err);
    }
    if (on && strcmp(key, "security.nesting") == 0 && rule_is(subject, "restricted.containers.nesting", "block")) {
        return forbid_setting(subject, setting, "Container nesting is forbidden", err);
    }
    if (on && str_prefix(key, INTERCEPT) && rule_is(subject, "restricted.containers.interception", "block")) {
        return forbid_setting(subject, setting, "Container syscall interception is forbidden", err);
    }
    return STATUS_OK;
}

/* A container shares its UID/GID map unless it is isolated. A profile may leave that key to other profiles. */
static int check_isolation(const struct restricted_subject *subject, const struct settings *config, struct error *err)
{
    const char *value = settings_get(config, "security.idmap.isolated");
    const struct setting shown = {"security.idmap.isolated", value != NULL ? value : "false"};
    bool on = false;
    if (!may_be(subject, INSTANCE_TYPE_CONTAINER) || !rule_is(subject, "restricted.containers.privilege", "isolated") ||
        (value == NULL && subject->profile) || (parse_bool(shown.value, &on) == 0 && on)) {
        return STATUS_OK;
    }
    return forbid_setting(subject, &shown, "Non-isolated containers are forbidden", err);
}

/* ---- devices ---- */

static const char *forbidden_nic(const struct restricted_subject *subject, const struct settings *options)
{
    const char *network = settings_get(options, "network"), *parent = settings_get(options, "parent");
    if (rule_is(subject, "restricted.devices.nic", "block")) {
        return "Network devices are forbidden";
    }
    if (rule_is(subject, "restricted.devices.nic", "managed") && network == NULL) {
        return "Only managed network devices are allowed";
    }
    const char *name = network != NULL ? network : parent;
    return name == NULL || restriction_network(subject->rules, name, network != NULL)
               ? NULL
               : "Network not allowed in project";
}

/* Whether the path is one of the listed directories or below one. A path that contains ".." is below none. */
static bool is_below(const char *path, const char *list)
{
    char *copy = xstrdup(list), *rest = copy, *one;
    bool below = false;
    while ((one = strsep(&rest, ",")) != NULL && !below) {
        one += strspn(one, " ");
        size_t length = strlen(one);
        while (length > 1 && one[length - 1] == '/') {
            length--;
        }
        below = length > 0 && strncmp(path, one, length) == 0 &&
                (path[length] == '/' || path[length] == '\0' || length == 1);
    }
    free(copy);
    return below && strstr(path, "/..") == NULL;
}

static const char *forbidden_disk(const struct restricted_subject *subject, const struct settings *options)
{
    const char *pool = settings_get(options, "pool"), *source = settings_get(options, "source"),
               *paths = restriction_value(subject->rules, "restricted.devices.disk.paths");
    if (pool != NULL ? str_eq(settings_get(options, "path"), "/") : device_source_is_generated(source)) {
        return NULL;
    }
    if (rule_is(subject, "restricted.devices.disk", "block")) {
        return "Disk devices are forbidden";
    }
    if (pool != NULL) {
        return NULL;
    }
    if (rule_is(subject, "restricted.devices.disk", "managed")) {
        return "Attaching disks not backed by a pool is forbidden";
    }
    return *paths == '\0' || (source != NULL && is_below(source, paths)) ? NULL : "Disk source path not allowed";
}

static const char *forbidden_device(const struct restricted_subject *subject, const struct settings *options)
{
    static const struct {
        const char *type, *key, *why;
    } rules[] = {
        {"gpu", "restricted.devices.gpu", "GPU devices are forbidden"},
        {"infiniband", "restricted.devices.infiniband", "Infiniband devices are forbidden"},
        {"pci", "restricted.devices.pci", "PCI devices are forbidden"},
        {"proxy", "restricted.devices.proxy", "Proxy devices are forbidden"},
        {"unix-block", "restricted.devices.unix-block", "Unix block devices are forbidden"},
        {"unix-char", "restricted.devices.unix-char", "Unix character devices are forbidden"},
        {"unix-hotplug", "restricted.devices.unix-hotplug", "Unix hotplug devices are forbidden"},
        {"usb", "restricted.devices.usb", "USB devices are forbidden"},
    };
    const char *type = settings_get(options, "type");
    const char *takes = settings_get(options, "take_from_host");
    bool on = false;
    if (takes != NULL && parse_bool(takes, &on) == 0 && on) { /* No restriction allows cutting a member off. */
        return "Option \"take_from_host\" is forbidden in a restricted project";
    }
    if (str_eq(type, "nic")) {
        return forbidden_nic(subject, options);
    }
    if (str_eq(type, "disk")) {
        return forbidden_disk(subject, options);
    }
    for (size_t i = 0; i < countof(rules); i++) {
        if (str_eq(type, rules[i].type)) {
            return rule_is(subject, rules[i].key, "allow") ? NULL : rules[i].why;
        }
    }
    return NULL;
}

/* ---- both ---- */

static int forbid_device(const struct restricted_subject *subject, const char *name, const char *why, struct error *err)
{
    return error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                         "Invalid device \"%s\" on %s \"%s\" of project \"%s\": %s", name, kind_of(subject),
                         subject->name, subject->project, why);
}

int restricted_check(const struct restricted_subject *subject, const struct spec *before, const struct spec *spec,
                     struct error *err)
{
    static const char isolated[] = "security.idmap.isolated";
    if (!subject->rules->on) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < spec->config.count; i++) {
        const struct setting *setting = &spec->config.items[i];
        const bool stays = before != NULL && str_eq(settings_get(&before->config, setting->key), setting->value);
        if (!stays && check_setting(subject, setting, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < spec->devices.count; i++) {
        const struct device_settings *device = &spec->devices.items[i];
        const struct device_settings *old = before != NULL ? devices_find(&before->devices, device->name) : NULL;
        const char *why = forbidden_device(subject, &device->options);
        if (why != NULL && (old == NULL || !settings_same(&old->options, &device->options))) {
            return forbid_device(subject, device->name, why, err);
        }
    }
    if (before != NULL && str_eq(settings_get(&before->config, isolated), settings_get(&spec->config, isolated))) {
        return STATUS_OK;
    }
    return check_isolation(subject, &spec->config, err);
}

/* ---- rules that released versions did not have ---- */

static const char routes_rule[] = "restricted.devices.nic.routes";

static bool same_option(const struct device_settings *a, const struct device_settings *b, const char *key)
{
    return str_eq(settings_get(&a->options, key), settings_get(&b->options, key));
}

/* A route on the host takes traffic from every other network there. One in a network of the project does not. */
static bool adds_routes(const struct device_settings *old, const struct device_settings *device)
{
    static const char *const keys[] = {"ipv4.routes", "ipv6.routes", "ipv4.routes.external", "ipv6.routes.external"};
    const bool same_network = old != NULL && same_option(old, device, "network") && same_option(old, device, "parent");
    for (size_t i = 0; i < countof(keys); i++) {
        if (settings_get(&device->options, keys[i]) != NULL && !(same_network && same_option(old, device, keys[i]))) {
            return true;
        }
    }
    return false;
}

int restricted_check_new(const struct restricted_subject *subject, const struct restrictions *former,
                         const struct spec *accepted, const struct spec *spec, struct error *err)
{
    static const struct setting soft = {"limits.memory.enforce", "soft"};
    const char *low_level = low_level_rule(subject);
    const bool was_soft =
        restriction_blocks(former, low_level) && str_eq(settings_get(&accepted->config, soft.key), soft.value);
    if (may_be(subject, INSTANCE_TYPE_CONTAINER) && restriction_blocks(subject->rules, low_level) && !was_soft &&
        str_eq(settings_get(&spec->config, soft.key), soft.value)) {
        return forbid_setting(subject, &soft, "Soft memory limits need restricted.containers.lowlevel=allow", err);
    }
    for (size_t i = 0; i < spec->devices.count && restriction_blocks(subject->rules, low_level); i++) {
        const struct device_settings *device = &spec->devices.items[i];
        const struct device_settings *old =
            restriction_blocks(former, low_level) ? devices_find(&accepted->devices, device->name) : NULL;
        /* All projects share the names of the host's interfaces. */
        if (settings_get(&device->options, "host_name") != NULL &&
            (old == NULL || !same_option(old, device, "host_name"))) {
            char why[96];
            snprintf(why, sizeof why, "Option \"host_name\" needs %s=allow", low_level);
            return forbid_device(subject, device->name, why, err);
        }
    }
    for (size_t i = 0; i < spec->devices.count && restriction_blocks(subject->rules, routes_rule); i++) {
        const struct device_settings *device = &spec->devices.items[i];
        const struct device_settings *old =
            restriction_blocks(former, routes_rule) ? devices_find(&accepted->devices, device->name) : NULL;
        const char *network = settings_get(&device->options, "network");
        if (adds_routes(old, device) && (network == NULL || !list_names(subject->rules->own_networks, network))) {
            return forbid_device(subject, device->name, "Routes need restricted.devices.nic.routes=allow", err);
        }
    }
    return STATUS_OK;
}

/* ---- volatile keys ---- */

/* Keys that describe the host or the instance's identity. */
static bool is_protected(const char *key)
{
    static const char *const keys[] = {"volatile.apply_template",   "volatile.base_image", "volatile.container.oci",
                                       "volatile.last_state.power", MACHINE_DRIVE_IDS_KEY, MACHINE_SMBIOS_UUID_KEY};
    const char *end = strrchr(key, '.');
    return str_prefix(key, "volatile.") && !AMONG(keys, key) && strcmp(end, ".apply_quota") != 0 &&
           strcmp(end, ".hwaddr") != 0;
}

int restricted_check_volatile(const struct restricted_subject *subject, const struct settings *now,
                              const struct settings *next, struct error *err)
{
    for (size_t i = 0; i < next->count && restriction_blocks(subject->rules, low_level_rule(subject)); i++) {
        const char *key = next->items[i].key, *stored = settings_get(now, key);
        if (is_protected(key) && !str_eq(stored, next->items[i].value)) {
            return error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                                 "%s \"%s\" on %s \"%s\" in project \"%s\" is forbidden",
                                 stored != NULL ? "Changing" : "Setting", key, kind_of(subject), subject->name,
                                 subject->project);
        }
    }
    return STATUS_OK;
}

void restricted_keep_volatile(const struct restricted_subject *subject, const struct settings *now,
                              struct settings *next, struct arena *arena)
{
    if (!restriction_blocks(subject->rules, low_level_rule(subject))) {
        return;
    }
    for (size_t i = next->count; i-- > 0;) {
        if (is_protected(next->items[i].key)) {
            settings_set(next, next->items[i].key, NULL, arena);
        }
    }
    for (size_t i = 0; i < now->count; i++) {
        if (is_protected(now->items[i].key)) {
            settings_set(next, now->items[i].key, now->items[i].value, arena);
        }
    }
}
