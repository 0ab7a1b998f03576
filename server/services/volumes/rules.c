/* Validates the names, types and configurations of custom volumes. The keys are in model/storage/storage_keys.c. */
#include "volumes.h"

#include "proto/core/hint.h"
#include "proto/core/size.h"
#include "server/model/keys/key_hints.h"
#include "server/model/storage/nfs_rules.h"
#include "server/model/storage/storage_keys.h"
#include <stdcountof.h>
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
    return why == NULL ? STATUS_OK : error_invalid(err, "name", "Invalid volume name: %s", why);
}

int volume_type_check(const char *type, struct error *err)
{
    static const char *const types[] = {"", "container", "virtual-machine", "image", "custom"};
    for (size_t i = 0; i < countof(types); i++) {
        if (strcmp(types[i], type) == 0) {
            return STATUS_OK;
        }
    }
    return error_invalid_choice(err, "type", "custom container image virtual-machine",
                                "Invalid storage volume type name: %.64s", type);
}

bool volume_type_is_root(const char *type)
{
    return str_eq(type, "container") || str_eq(type, "virtual-machine");
}

int volume_has_rows(const char *type, struct error *err)
{
    int status = volume_type_check(type, err);
    return status != STATUS_OK || strcmp(type, "custom") == 0 || volume_type_is_root(type)
               ? status
               : error_because(err, CAUSE_NO_VOLUME, STATUS_NOT_FOUND, "Storage pool volume not found");
}

int volume_changeable(const char *type, struct error *err)
{
    return strcmp(type, "custom") == 0
               ? STATUS_OK
               : error_invalid(err, "type", "Storage volumes of type \"%.64s\" cannot be changed with the storage API",
                               type);
}

bool volume_key_supported(const char *key, const char *driver)
{
    const struct config_key *known = key_find(&volume_keys, driver, key);
    if (str_eq(key, VOLUME_DIRECTORY_KEY)) { /* a volume that arrives with files has a directory of its own */
        return false;
    }
    /* User data with an overlong name is reported by validation instead of being dropped. */
    return str_prefix(key, "user.") || (known != NULL && known->effect != KEY_REFUSED);
}

int volume_config_check(const struct settings *config, struct error *err)
{
    if (config->count > SETTINGS_MAX) {
        return error_invalid(err, "config", "Too many configuration keys (at most %d)", SETTINGS_MAX);
    }
    for (size_t i = 0; i < config->count; i++) {
        if (volume_key_check(config->items[i].key, config->items[i].value, err) != STATUS_OK) {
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
        const struct config_key *known = key_find(&volume_keys, NULL, key);
        if (known != NULL && !key_has_variant(known, driver) && settings_get(before, key) == NULL) {
            error_invalid(err, "config", "Invalid option for volume: \"%.200s\"", key);
            return key_hint_name(&volume_keys, driver, key, err);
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
    return volume->iso ? "iso" : volume->block ? "block" : "filesystem";
}

enum volume_content_number volume_content_number(const char *name)
{
    return str_eq(name, "iso") ? CONTENT_ISO : str_eq(name, "block") ? CONTENT_BLOCK : CONTENT_FILESYSTEM;
}

void volume_set_content(struct volume *volume, const char *name)
{
    volume->block = volume_content_number(name) != CONTENT_FILESYSTEM;
    volume->iso = volume_content_number(name) == CONTENT_ISO;
}
