/* See import_overrides.h. */
#include "import_overrides.h"

#include "backup_source.h"
#include "covey/v1/backup.pb-c.h"
#include "proto/core/hint.h"
#include "proto/core/size.h"
#include "proto/rpc/refusal.h"
#include "server/model/devices/device_options.h"
#include "server/model/keys/key_table.h"
#include "server/model/machines/machine_files.h"
#include "server/model/machines/machine_identity.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/rules.h"

bool import_overrides_have_key(const Covey__V1__ImportOverrides *overrides, const char *key)
{
    for (size_t i = 0; overrides != NULL && i < overrides->n_config; i++) {
        if (str_eq(overrides->config[i]->key, key)) {
            return true;
        }
    }
    return false;
}

static const Covey__V1__ImportOverrides__DevicesEntry *find_device(const Covey__V1__ImportOverrides *overrides,
                                                                   const char *name)
{
    for (size_t i = 0; overrides != NULL && i < overrides->n_devices; i++) {
        if (str_eq(overrides->devices[i]->key, name)) {
            return overrides->devices[i];
        }
    }
    return NULL;
}

bool import_overrides_have_device(const Covey__V1__ImportOverrides *overrides, const char *name)
{
    return find_device(overrides, name) != NULL;
}

bool import_overrides_have_any_option(const Covey__V1__ImportOverrides *overrides, const char *name,
                                      const char *options)
{
    const Covey__V1__ImportOverrides__DevicesEntry *device = find_device(overrides, name);
    for (size_t i = 0; device != NULL && device->value != NULL && i < device->value->n_options; i++) {
        if (words_contain(options, device->value->options[i]->key)) {
            return true;
        }
    }
    return false;
}

const char *import_overrides_option(const Covey__V1__ImportOverrides *overrides, const char *name, const char *option)
{
    const Covey__V1__ImportOverrides__DevicesEntry *device = find_device(overrides, name);
    for (size_t i = 0; device != NULL && device->value != NULL && i < device->value->n_options; i++) {
        if (str_eq(option, device->value->options[i]->key)) {
            return device->value->options[i]->value;
        }
    }
    return NULL;
}

static const char *value_or_null(const char *value)
{
    return str_empty(value) ? NULL : value;
}

static int override_config(struct creation *creation, struct error *err)
{
    for (size_t i = 0; i < creation->overrides->n_config; i++) {
        const char *key = creation->overrides->config[i]->key, *value = creation->overrides->config[i]->value;
        if (!str_prefix(key, "volatile.") || str_eq(key, MACHINE_SMBIOS_UUID_KEY)) {
            settings_set(&creation->own.config, key, value_or_null(value), creation->arena);
        } else if (!config_is_mac_key(key)) {
            return error_invalid(err, "overrides.config",
                                 "An import cannot set \"%.128s\": of the volatile keys, only volatile.NIC.hwaddr "
                                 "and " MACHINE_SMBIOS_UUID_KEY,
                                 key);
        }
    }
    return STATUS_OK;
}

static int override_device(struct creation *creation, const struct device_settings *former, const char *name,
                           const Covey__V1__Device *changes, struct error *err)
{
    const size_t count = changes != NULL ? changes->n_options : 0;
    const char *type = NULL;
    struct settings options = {0};
    for (size_t i = 0; i < count; i++) {
        type = str_eq(changes->options[i]->key, "type") ? changes->options[i]->value : type;
    }
    if (former == NULL && str_empty(type)) {
        error_invalid(err, "overrides.devices", "The imported instance has no device \"%.64s\"", name);
        return error_hint(err, "a new device needs the option \"type\"");
    }
    if (former != NULL && (type == NULL || str_eq(type, settings_get(&former->options, "type")))) {
        settings_overlay(&options, &former->options, creation->arena);
    }
    for (size_t i = 0; i < count; i++) {
        settings_set(&options, changes->options[i]->key, value_or_null(changes->options[i]->value), creation->arena);
    }
    devices_add(&creation->own.devices, name, creation->arena)->options = options;
    return STATUS_OK;
}

static const char *root_option(const struct spec *expanded, const char *key)
{
    const struct device_settings *root = root_device(&expanded->devices);
    return root != NULL ? settings_get(&root->options, key) : NULL;
}

/* The source has chosen the pool, and a size that a machine's disk fits into. */
static int check_root(const struct creation *creation, const struct spec *before, const struct spec *after,
                      struct error *err)
{
    const char *pool = root_option(before, "pool"), *size = root_option(after, "size");
    int64_t bytes = 0;
    if (pool != NULL && !str_eq(pool, root_option(after, "pool"))) {
        error_invalid(err, "overrides.devices", "The root disk of this import must be in the pool \"%s\"", pool);
        return error_hint_shell(err, "choose another pool[ with --storage]");
    }
    if (creation->type == INSTANCE_TYPE_MACHINE && size != NULL && size_parse(size, &bytes) == 0 && bytes > 0 &&
        creation->root_bytes - bytes > MACHINE_DISK_SLACK_BYTES) {
        return error_invalid(err, "overrides.devices", "The machine's disk has %lld bytes and cannot shrink to %.64s",
                             (long long)creation->root_bytes, size);
    }
    return STATUS_OK;
}

static int expand(struct sql *sql, const struct creation *creation, struct spec *out, struct error *err)
{
    return instance_expand(sql, creation->profile_ids, creation->profile_count, &creation->own, out, creation->arena,
                           err);
}

int import_overrides_apply(struct sql *sql, struct creation *creation, struct error *err)
{
    const Covey__V1__ImportOverrides *overrides = creation->overrides;
    if (overrides == NULL) {
        return STATUS_OK;
    }
    struct spec *before = arena_alloc(creation->arena, sizeof *before), after = {0};
    if (admission_check_size(overrides->n_config, overrides->devices, overrides->n_devices, 0, err) != STATUS_OK ||
        expand(sql, creation, before, err) != STATUS_OK || override_config(creation, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (creation->backup != NULL) { /* the newer rules tolerate only the backup's own values */
        creation->inherited = before;
    }
    for (size_t i = 0; i < overrides->n_devices; i++) {
        const char *name = overrides->devices[i]->key;
        if (override_device(creation, devices_find(&before->devices, name), name, overrides->devices[i]->value, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
    }
    return expand(sql, creation, &after, err) == STATUS_OK ? check_root(creation, before, &after, err) : (int)err->code;
}

int import_overrides_apply_addresses(struct sql *sql, struct creation *creation, struct error *err)
{
    for (size_t i = 0; creation->overrides != NULL && i < creation->overrides->n_config; i++) {
        const char *key = creation->overrides->config[i]->key;
        const char *value = value_or_null(creation->overrides->config[i]->value);
        if (!config_is_mac_key(key)) {
            continue;
        }
        if (value != NULL && (!device_is_mac(value) || instance_mac_taken(sql, value))) {
            return error_invalid(err, "overrides.config",
                                 "Invalid config: %.128s: must be a MAC address that no other instance has", key);
        }
        settings_set(&creation->own.config, key, value, creation->arena);
    }
    return STATUS_OK;
}
