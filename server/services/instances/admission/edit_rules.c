/* See edit_rules.h. */
#include "edit_rules.h"

#include "proto/core/hint.h"
#include "server/model/keys/key_table.h"
#include "server/model/machines/machine_hardware.h"
#include "server/model/machines/machine_identity.h"
#include "server/services/instances/rules.h"
#include "server/services/volumes/devices.h"
#include <string.h>

#define UUID_KEY "volatile.uuid"

const char *edit_sole_removal(const struct spec *stored, const struct spec *next)
{
    const char *removed = NULL;
    if (next->config.count + 1 != stored->config.count || !devices_same(&stored->devices, &next->devices)) {
        return NULL;
    }
    for (size_t i = 0; i < stored->config.count; i++) {
        const struct setting *one = &stored->config.items[i];
        const char *value = settings_get(&next->config, one->key);
        if (value == NULL && removed == NULL) {
            removed = one->key;
        } else if (!str_eq(value, one->value)) {
            return NULL;
        }
    }
    return removed;
}

/* ---- records ---- */

static bool is_record(const char *key)
{
    return str_prefix(key, "volatile.") || str_prefix(key, "image.");
}

static bool describes_root(const char *key)
{
    return str_prefix(key, "image.") || str_eq(key, "volatile.base_image") || str_eq(key, MACHINE_DRIVE_IDS_KEY);
}

/* These change only on request, so another value in an earlier output of `config show` is probably meant. */
static bool is_chosen_by_users(const char *key)
{
    return config_is_mac_key(key) || str_eq(key, MACHINE_SMBIOS_UUID_KEY) || str_eq(key, MACHINE_DRIVE_IDS_KEY) ||
           str_eq(key, "volatile.cluster.group");
}

enum verdict { RECORD_TAKEN, RECORD_IGNORED, RECORD_REFUSED };

/* For a record whose requested value is not the stored one. `uuid` is the request's, or NULL. */
static enum verdict decide(const struct edit *edit, const char *uuid, const char *key)
{
    const bool is_own = str_eq(uuid, settings_get(edit->stored, UUID_KEY));
    if (edit->is_from_origin) {
        return describes_root(key) ? RECORD_TAKEN : RECORD_IGNORED;
    }
    if ((is_own && edit->has_etag) || str_eq(key, UUID_KEY)) { /* admission keeps or refuses the UUID */
        return RECORD_TAKEN;
    }
    if (uuid != NULL && !is_own) {
        return RECORD_IGNORED; /* it describes another instance */
    }
    if (settings_get(edit->stored, key) == NULL &&
        (config_is_mac_key(key) || (uuid == NULL && str_prefix(key, "image.")))) {
        return RECORD_TAKEN;
    }
    return uuid == NULL || is_chosen_by_users(key) ? RECORD_REFUSED : RECORD_IGNORED;
}

int edit_keep_records(const struct edit *edit, struct settings *next, struct arena *arena, struct error *err)
{
    const char *uuid = settings_get(next, UUID_KEY);
    const struct settings changed = settings_changed(edit->stored, next, arena);
    for (size_t i = 0; i < changed.count; i++) {
        const char *key = changed.items[i].key;
        const enum verdict verdict = is_record(key) ? decide(edit, uuid, key) : RECORD_TAKEN;
        if (verdict == RECORD_REFUSED) {
            error_invalid(err, "config", "The server maintains \"%.128s\", so a whole configuration cannot change it",
                          key);
            return error_hint(err, "leave that key out; \"config set\" changes it by name");
        }
        if (verdict == RECORD_IGNORED) {
            settings_set(next, key, NULL, arena);
        }
    }
    for (size_t i = 0; i < edit->stored->count; i++) {
        const struct setting *one = &edit->stored->items[i];
        const bool is_replaced = edit->is_from_origin && str_prefix(one->key, "image.");
        if (is_record(one->key) && settings_get(next, one->key) == NULL && !is_replaced &&
            !str_eq(one->key, edit->removed)) {
            settings_set(next, one->key, one->value, arena);
        }
    }
    return STATUS_OK;
}

/* ---- volumes ---- */

static bool is_same_volume(const struct device_settings *a, const struct device_settings *b, struct arena *arena)
{
    const char *name = volume_of_device(a, arena);
    return name != NULL && str_eq(name, volume_of_device(b, arena)) &&
           str_eq(settings_get(&a->options, "pool"), settings_get(&b->options, "pool"));
}

/* The present device of that name, if it attaches another volume than `disk` would. */
static const struct device_settings *find_displaced(const struct device_set *present,
                                                    const struct device_settings *disk, struct arena *arena)
{
    const struct device_settings *own = devices_find(present, disk->name);
    const bool is_data_disk =
        str_eq(settings_get(&disk->options, "type"), "disk") && !str_eq(settings_get(&disk->options, "path"), "/");
    return is_data_disk && own != NULL && volume_of_device(own, arena) != NULL && !is_same_volume(own, disk, arena)
               ? own
               : NULL;
}

static void add_redirected(struct device_set *out, const struct device_settings *disk,
                           const struct device_settings *own, const char *source, struct arena *arena)
{
    struct settings *options = &devices_add(out, disk->name, arena)->options;
    settings_overlay(options, &disk->options, arena);
    settings_set(options, "pool", settings_get(&own->options, "pool"), arena);
    settings_set(options, "source", source, arena);
}

struct device_set edit_keep_volumes(const struct device_set *present, const struct device_set *next,
                                    struct arena *arena)
{
    struct device_set kept = {0};
    for (size_t i = 0; i < next->count; i++) {
        const struct device_settings *disk = &next->items[i], *own = find_displaced(present, disk, arena);
        const struct device_settings *other = devices_find(present, disk->name);
        if (other != NULL && volume_of_device(other, arena) == NULL && volume_of_device(disk, arena) != NULL) {
            *devices_add(&kept, disk->name, arena) = *other;
        }
        if (own == NULL) {
            continue;
        }
        add_redirected(&kept, disk, own, settings_get(&own->options, "source"), arena);
        for (size_t k = 0; k < next->count; k++) {
            const struct device_settings *added = &next->items[k];
            if (devices_find(present, added->name) == NULL && is_same_volume(added, disk, arena)) {
                const char *subpath = strchrnul(settings_get(&added->options, "source"), '/');
                add_redirected(&kept, added, own, arena_printf(arena, "%s%s", volume_of_device(own, arena), subpath),
                               arena);
            }
        }
    }
    return kept;
}

/* ---- protection ---- */

struct settings edit_lifted_protections(const struct settings *before, const struct settings *after,
                                        struct arena *arena)
{
    struct settings lifted = {0};
    for (size_t i = 0; i < instance_keys.count; i++) {
        const char *key = instance_keys.keys[i].name;
        if (str_prefix(key, "security.protection.") && key_bool(&instance_keys, key, settings_get(before, key)) &&
            !key_bool(&instance_keys, key, settings_get(after, key))) {
            settings_set(&lifted, key, "true", arena);
        }
    }
    return lifted;
}

int edit_refuse_lifting(const char *key, const char *object, struct error *err)
{
    error_because(err, CAUSE_PROTECTED, STATUS_FAILED_PRECONDITION,
                  "This change would also turn %s off, without naming it", key);
    return error_hint(err, "keep that key, or first set %s=false on %s", key, object);
}
