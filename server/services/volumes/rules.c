/* Names and keys of custom volumes. Pure. */
#include "snapshot_names.h"
#include "volumes.h"

#include "server/model/device_rules.h"
#include "server/model/schedule.h"
#include "server/services/pools/rules.h"
#include <string.h>

int volume_name_check(const char *name, struct error *err)
{
    const char *why = NULL;
    if (name[0] == '\0') {
        why = "cannot be empty";
    } else if (strchr(name, '/') != NULL) {
        why = "cannot contain \"/\"";
    } else if (strlen(name) > VOLUME_NAME_BYTES_MAX) {
        why = "cannot be longer than 63 bytes";
    } else if (strcmp(name, ".") == 0 || strcmp(name, "..") == 0 || !str_plain(name)) {
        why = "cannot be \".\" or \"..\" or have control characters";
    }
    return why == NULL ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid volume name: %s", why);
}

int volume_type_check(const char *type, struct error *err)
{
    static const char *const types[] = {"", "container", "virtual-machine", "image", "custom"};
    for (size_t i = 0; i < sizeof types / sizeof *types; i++) {
        if (strcmp(types[i], type) == 0) {
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid storage volume type name: %.64s", type);
}

int volume_has_rows(const char *type, struct error *err)
{
    int status = volume_type_check(type, err);
    return status != STATUS_OK || strcmp(type, "custom") == 0 || strcmp(type, "container") == 0
               ? status
               : error_set(err, STATUS_NOT_FOUND, "Storage pool volume not found");
}

int volume_changeable(const char *type, struct error *err)
{
    return strcmp(type, "custom") == 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT,
                           "Storage volumes of type \"%.64s\" cannot be changed with the storage API", type);
}

static int check_size(const char *value, struct error *err)
{
    int64_t bytes = 0;
    return size_parse(value, &bytes) == 0 ? STATUS_OK
                                          : error_set(err, STATUS_INVALID_ARGUMENT, "not a size such as 10GiB");
}

static int check_expiry(const char *value, struct error *err)
{
    int64_t ends = 0;
    return snapshot_expiry(value, 0, &ends, ERROR_IGNORED) == STATUS_OK
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "not a duration such as \"2w 3d\"");
}

static int check_schedule(const char *value, struct error *err)
{
    if (schedule_check(value, err) != STATUS_OK) {
        return (int)err->code;
    }
    return schedule_at_start(value) ? error_set(err, STATUS_INVALID_ARGUMENT, "@startup is only for instances")
                                    : STATUS_OK;
}

static int check_bool(const char *value, struct error *err)
{
    bool flag = false;
    return parse_bool(value, &flag) == 0 ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "not true or false");
}

static int check_record_size(const char *value, struct error *err)
{
    return pool_key_check("zfs", "volume.zfs.blocksize", value, err);
}

static const struct volume_key {
    const char *key;
    int (*check)(const char *value, struct error *err); /* NULL: a key of LXD that is not implemented */
} keys[] = {
    {"size", check_size},
    {VOLUME_SHIFTED, check_bool},
    {VOLUME_UNMAPPED, check_bool},
    {"snapshots.expiry", check_expiry},
    {"snapshots.pattern", snapshot_pattern_check},
    {"snapshots.schedule", check_schedule},
    {"zfs.blocksize", check_record_size},
    {"zfs.remove_snapshots", check_bool},
    {"zfs.reserve_space", check_bool},
    {"zfs.use_refquota", check_bool},
    {"block.filesystem", NULL},
    {"block.mount_options", NULL},
};

static const struct volume_key *find_key(const char *key)
{
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        if (strcmp(keys[i].key, key) == 0) {
            return &keys[i];
        }
    }
    return NULL;
}

static bool is_for_driver(const char *key, const char *driver)
{
    return !str_prefix(key, "zfs.") || str_eq(driver, "zfs");
}

bool volume_key_supported(const char *key, const char *driver)
{
    const struct volume_key *known = find_key(key);
    return str_prefix(key, "user.") || (known != NULL && known->check != NULL && is_for_driver(key, driver));
}

static int check_setting(const struct setting *item, struct error *err)
{
    const struct volume_key *known = find_key(item->key);
    struct error why = ERROR_INIT;
    if (known == NULL && (!str_prefix(item->key, "user.") || strlen(item->key) > SETTING_KEY_MAX)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid option for volume: \"%.200s\"", item->key);
    }
    if (known != NULL && known->check == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Volume option \"%s\" is not built yet", item->key);
    }
    if (strlen(item->value) > SETTING_VALUE_MAX) {
        error_set(&why, STATUS_INVALID_ARGUMENT, "longer than %d bytes", SETTING_VALUE_MAX);
    } else if (known == NULL || known->check(item->value, &why) == STATUS_OK) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value for volume option \"%.200s\": \"%.64s\" (%.200s)",
                     item->key, item->value, why.text);
}

int volume_config_check(const struct settings *config, struct error *err)
{
    if (config->count > SETTINGS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Too many configuration keys (at most %d)", SETTINGS_MAX);
    }
    for (size_t i = 0; i < config->count; i++) {
        if (check_setting(&config->items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

bool volume_flag(const struct settings *config, const char *key)
{
    const char *value = settings_get(config, key);
    bool flag = false;
    return value != NULL && parse_bool(value, &flag) == 0 && flag;
}

int volume_config_fits(const struct settings *config, const struct settings *before, const char *driver,
                       struct error *err)
{
    for (size_t i = 0; i < config->count; i++) {
        const char *key = config->items[i].key;
        if (!is_for_driver(key, driver) && settings_get(before, key) == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid option for volume: \"%.200s\"", key);
        }
    }
    return STATUS_OK;
}

int64_t volume_size(const struct settings *config)
{
    int64_t bytes = 0;
    const char *size = settings_get(config, "size");
    return size != NULL && size_parse(size, &bytes) == 0 ? bytes : 0;
}

const char *volume_content(const struct volume *volume)
{
    return volume->block ? "block" : "filesystem";
}
