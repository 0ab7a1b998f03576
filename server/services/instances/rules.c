/* Names, configuration and devices as they are judged before they are stored. Which keys and devices there are: server/model/key_rules.c, device_rules.c. Pure. */
#include "rules.h"
#include "server/services/instances/read/snapshots.h"

#include "server/model/devices/device_options.h"
#include "server/model/device_rules.h"
#include "server/model/instances/key_rules.h"
#include "server/core/base/keys.h"
#include "server/core/base/settings.h"
#include <ctype.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>

/* A key under its present or its former name; both at once are refused. */
static int either(const struct settings *config, const char *now, const char *former, const char **value, struct error *err)
{
    const char *old = settings_get(config, former);
    *value = settings_get(config, now);
    if (*value != NULL && old != NULL) {
        return error_invalid(err, "config", "%s and %s are mutually exclusive", now, former);
    }
    *value = *value != NULL ? *value : old;
    return STATUS_OK;
}

/* System calls are allowed, denied or left to a policy of one's own. */
static int syscalls_check(const struct settings *config, struct error *err)
{
    const char *allow, *deny, *usual, *compat;
    bool on = false;
    if (either(config, "security.syscalls.allow", "security.syscalls.whitelist", &allow, err) != STATUS_OK ||
        either(config, "security.syscalls.deny", "security.syscalls.blacklist", &deny, err) != STATUS_OK ||
        either(config, "security.syscalls.deny_default", "security.syscalls.blacklist_default", &usual, err) != STATUS_OK ||
        either(config, "security.syscalls.deny_compat", "security.syscalls.blacklist_compat", &compat, err) != STATUS_OK) {
        return err->code;
    }
    bool denies = deny != NULL || (usual != NULL && parse_bool(usual, &on) == 0 && on) || (compat != NULL && parse_bool(compat, &on) == 0 && on);
    if (settings_get(config, "raw.seccomp") != NULL && (allow != NULL || denies)) {
        return error_invalid(err, "config", "raw.seccomp is mutually exclusive with security.syscalls*");
    }
    return allow != NULL && denies ? error_invalid(err, "config", "security.syscalls.allow is mutually exclusive with security.syscalls.deny*") : STATUS_OK;
}

int config_check(const struct settings *config, bool profile, struct error *err)
{
    if (settings_check_count(config->count, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < config->count; i++) {
        const struct setting *setting = &config->items[i];
        if (strlen(setting->key) > SETTING_KEY_MAX) {
            return error_invalid(err, "config", "Unknown configuration key: %.*s", SETTING_KEY_MAX, setting->key);
        }
        if (strlen(setting->value) > SETTING_VALUE_MAX) {
            return error_invalid(err, "config", "Value of %s is longer than %d bytes", setting->key, SETTING_VALUE_MAX);
        }
        if (instance_key_check(setting->key, setting->value, profile, err) != STATUS_OK) {
            return err->code;
        }
    }
    int64_t ends = 0;
    if (snapshot_expiry(config, SNAPSHOT_EXPIRY_KEY, 0, &ends, err) != STATUS_OK ||
        snapshot_expiry(config, SNAPSHOT_MANUAL_EXPIRY_KEY, 0, &ends, err) != STATUS_OK) {
        return (int)err->code;
    }
    return syscalls_check(config, err);
}

/* Every later snapshot needs a number in its name: in place of "%d", or behind a hyphen at the end. */
static int pattern_check(const char *pattern, struct error *err)
{
    char name[SNAPSHOT_NAME_BYTES_MAX + 1];
    size_t index = 0;
    if (snapshot_pattern_check(pattern, err) != STATUS_OK ||
        snapshot_pattern(pattern, time_unix_ns(), name, &index, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int number_bytes = snprintf(NULL, 0, "%s%d", index == SIZE_MAX ? "-" : "", SNAPSHOTS_MAX);
    if (strlen(name) + (size_t)number_bytes > SNAPSHOT_NAME_BYTES_MAX) {
        return error_invalid(err, "config.snapshots.pattern", "Names would be longer than %d bytes with their number",
                             SNAPSHOT_NAME_BYTES_MAX);
    }
    return STATUS_OK;
}

bool config_is_mac_key(const char *key)
{
    return str_prefix(key, "volatile.") && str_eq(strrchr(key, '.'), ".hwaddr");
}

int config_check_new(const struct settings *before, const struct settings *config, struct error *err)
{
    for (size_t i = 0; i < config->count; i++) {
        const struct setting *one = &config->items[i];
        if (config_is_mac_key(one->key) && !device_is_mac(one->value) && !str_eq(one->value, settings_get(before, one->key))) {
            return error_invalid(err, "config", "Invalid config: %s: must be a MAC address such as 00:16:3e:00:00:01", one->key);
        }
    }
    const char *pattern = settings_get(config, "snapshots.pattern");
    if (pattern != NULL && !str_eq(pattern, settings_get(before, "snapshots.pattern")) &&
        pattern_check(pattern, err) != STATUS_OK) {
        return error_prefix(err, "Invalid config: snapshots.pattern");
    }
    return syscalls_check(before, ERROR_IGNORED) == STATUS_OK ? syscalls_check(config, err) : STATUS_OK;
}

static struct device as_device(const struct device_settings *from)
{
    _Static_assert(sizeof(struct setting) == sizeof(struct device_option), "both have the same shape");
    return (struct device){from->name, (const struct device_option *)from->options.items, from->options.count};
}

/* Other options of a device may change while these stay as an older version stored them. */
static bool same_link(const struct device_settings *old, const struct device_settings *now)
{
    static const char *const keys[] = {"vlan", "vlan.tagged", "hwaddr", "name", "ipv4.address", "ipv6.address"};
    bool same = old != NULL;
    for (size_t i = 0; i < sizeof keys / sizeof *keys && same; i++) {
        same = str_eq(settings_get(&old->options, keys[i]), settings_get(&now->options, keys[i]));
    }
    return same;
}

static bool stored_with_defect(const struct device_settings *old, const struct device_settings *now)
{
    if (!same_link(old, now)) {
        return false;
    }
    const struct device stored = as_device(old);
    return device_check_new(&stored, ERROR_IGNORED) != STATUS_OK;
}

int device_set_supported(const struct device_set *before, const struct device_set *devices, struct error *err)
{
    for (size_t i = 0; i < devices->count; i++) {
        const struct device_settings *now = &devices->items[i], *old = before != NULL ? devices_find(before, now->name) : NULL;
        const struct device device = as_device(now);
        if (old != NULL && settings_same(&old->options, &now->options)) {
            continue;
        }
        if ((!stored_with_defect(old, now) && device_check_new(&device, err) != STATUS_OK) ||
            device_supported(&device, err) != STATUS_OK) {
            return error_prefix(err, "Invalid devices");
        }
    }
    return STATUS_OK;
}

int device_set_implemented(const struct device_set *devices, struct error *err)
{
    for (size_t i = 0; i < devices->count; i++) {
        const struct device device = as_device(&devices->items[i]);
        if (device_supported(&device, err) != STATUS_OK) {
            return error_prefix(err, "Invalid devices");
        }
    }
    return STATUS_OK;
}

int device_set_check(const struct device_set *devices, bool need_root, struct error *err)
{
    if (settings_check_count(0, devices->count, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct device list[DEVICES_MAX];
    for (size_t i = 0; i < devices->count; i++) {
        list[i] = as_device(&devices->items[i]);
    }
    int status = STATUS_OK;
    if (need_root) {
        status = devices_check(list, devices->count, true, err);
    } else {
        for (size_t i = 0; i < devices->count && status == STATUS_OK; i++) {
            status = device_check(&list[i], err);
        }
    }
    return status == STATUS_OK || err->cause == CAUSE_NO_ROOT_DISK ? status : error_prefix(err, "Invalid devices");
}

int object_name_check(const char *what, const char *name, struct error *err)
{
    if (name[0] == '\0') {
        return error_invalid(err, "name", "No name provided");
    }
    if (strchr(name, '/') != NULL) {
        return error_invalid(err, "name", "%c%s names may not contain slashes", toupper((unsigned char)what[0]), what + 1);
    }
    if (!str_plain(name)) {
        return error_invalid(err, "name", "%c%s names may not contain control characters", toupper((unsigned char)what[0]), what + 1);
    }
    if (strcmp(name, ".") == 0 || strcmp(name, "..") == 0 || strlen(name) > 128) {
        return error_invalid(err, "name", "Invalid %s name \"%.128s\"", what, name);
    }
    return STATUS_OK;
}
