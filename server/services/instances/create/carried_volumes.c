/* See carried_volumes.h. */
#include "carried_volumes.h"

#include "proto/core/hint.h"
#include "proto/core/json_text.h"
#include "server/core/base/data_guard.h"
#include "server/core/operations/warn.h"
#include "server/model/backups/carried.h"
#include "server/services/snapshots/references.h"
#include "server/services/volumes/about.h"
#include "server/services/volumes/import.h"
#include "server/services/volumes/new_volumes.h"
#include "server/services/volumes/own.h"
#include <stdlib.h>
#include <string.h>

enum { DISKS_MAX = 256, DISK_OPTIONS_MAX = 64, IDENTITY_BYTES_MAX = 255 }; /* of one volume, and of one disk */

/* ---- leaving ---- */

int carried_volumes_find(struct sql *sql, const struct instance *instance, struct arena *arena, struct volume **out,
                         size_t *count, struct error *err)
{
    if (volumes_own(sql, instance->project_id, instance->id, instance->member, &instance->expanded, arena, out, count,
                    err) != STATUS_OK) {
        return (int)err->code;
    }
    if (*count > CARRIED_VOLUMES_MAX) {
        error_set(err, STATUS_RESOURCE_EXHAUSTED, "The instance has more than %d own volumes", CARRIED_VOLUMES_MAX);
        return error_hint(err, "set " VOLUMES_FOLLOW "=false on it, and copy the volumes separately");
    }
    return STATUS_OK;
}

int carried_volumes_report_others(struct sql *sql, const struct instance *instance, bool with_snapshots,
                                  const char *subject, struct op *op, struct error *err)
{
    struct other_volume *others = NULL;
    size_t count = 0;
    const char *detached = NULL;
    if (volumes_not_own(sql, instance->project_id, instance->id, instance->member, &instance->expanded, op_arena(op),
                        &others, &count, err) != STATUS_OK ||
        (with_snapshots &&
         references_describe_detached(sql, instance->id, subject, op_arena(op), &detached, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (detached != NULL) {
        op_warn(op, "%s.", detached);
    }
    if (count > 0) {
        op_warn(op, "%s lacks the custom volumes that are not the instance's own: %s.", subject,
                volumes_describe_others(others, count, op_arena(op)));
    }
    return STATUS_OK;
}

static json_t *describe_options(const struct settings *options)
{
    json_t *out = json_object();
    for (size_t i = 0; i < options->count; i++) {
        json_object_set_new(out, options->items[i].key, json_string(options->items[i].value));
    }
    return out;
}

json_t *carried_volume_entry(const struct device_set *own, const struct device_set *expanded,
                             const struct volume *volume, bool is_beside_root, json_t *config, struct arena *arena)
{
    json_t *disks = json_array(), *profile_disks = json_object();
    for (const struct device_settings *disk = expanded->items; disk < expanded->items + expanded->count; disk++) {
        if (!disk_names_volume(disk, volume)) {
            continue;
        }
        json_array_append_new(disks, json_string(disk->name));
        if (devices_find(own, disk->name) == NULL) {
            json_object_set_new(profile_disks, disk->name, describe_options(&disk->options));
        }
    }
    return json_pack("{s:s, s:s, s:s, s:s, s:o, s:o, s:o}", "name", volume->name, "pool", volume->pool, "identity",
                     data_identity_of_volume(volume->created_ns, arena), "beside_root",
                     is_beside_root ? "true" : "false", "disks", disks, "profile_disks", profile_disks, "config",
                     config);
}

json_t *carried_volume_describe(const struct instance *instance, const struct volume *volume,
                                const struct volume_snapshot *snapshots, size_t count, struct arena *arena)
{
    return carried_volume_entry(&instance->own.devices, &instance->expanded.devices, volume,
                                volume->pool_id == instance->pool_id, about_volume(volume, snapshots, count, arena),
                                arena);
}

char *carried_json_text(const json_t *value, struct arena *arena)
{
    char *text = json_dumps(value, JSON_COMPACT | JSON_ENCODE_ANY);
    if (text == NULL) {
        core_oom();
    }
    char *copy = arena_strdup(arena, text);
    free(text);
    return copy;
}

/* ---- arriving ---- */

static int read_disks(const json_t *entry, struct arena *arena, struct device_set *out, struct error *err)
{
    const json_t *names = json_object_get(entry, "disks"), *name = NULL;
    size_t i = 0;
    if (json_array_size(names) > DISKS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "disks: at most %d are allowed", DISKS_MAX);
    }
    json_array_foreach(names, i, name)
    {
        const char *device = json_string_value(name), *key = NULL;
        json_t *options = json_object_get(json_object_get(entry, "profile_disks"), device), *value = NULL;
        if (str_empty(device) || json_object_size(options) > DISK_OPTIONS_MAX) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "disks: each needs a name, and can have at most %d options",
                             DISK_OPTIONS_MAX);
        }
        struct device_settings *disk = devices_add(out, arena_strdup(arena, device), arena);
        json_object_foreach(options, key, value)
        {
            settings_set(&disk->options, key, json_string_value(value), arena);
        }
    }
    return STATUS_OK;
}

static int read_volume(const json_t *entry, struct arena *arena, struct carried_volume *out, struct error *err)
{
    struct volume_import import = {0};
    const char *identity = json_text(entry, "identity");
    out->former.name = arena_strdup(arena, json_text(entry, "name"));
    out->former.pool = arena_strdup(arena, json_text(entry, "pool"));
    out->identity =
        !str_empty(identity) && strlen(identity) <= IDENTITY_BYTES_MAX ? arena_strdup(arena, identity) : NULL;
    out->is_beside_root = str_eq(json_text(entry, "beside_root"), "true");
    if (volume_name_check(out->former.name, err) != STATUS_OK ||
        volume_import_read(json_object_get(entry, "config"), arena, &import, err) != STATUS_OK ||
        read_disks(entry, arena, &out->disks, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_eq(import.content, "filesystem") && !str_eq(import.content, "block")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "content_type: must be filesystem or block, not \"%.64s\"",
                         import.content);
    }
    volume_set_content(&out->former, import.content);
    out->former.description = import.description;
    out->former.config = import.config;
    out->snapshots = import.snapshots;
    out->snapshot_count = import.snapshot_count;
    return STATUS_OK;
}

/* Otherwise one volume would be created, and then attached to nothing. */
static int check_distinct(const struct carried_volumes *list, const struct carried_volume *volume, struct error *err)
{
    for (const struct carried_volume *other = list->items; other < volume; other++) {
        for (size_t i = 0; i < volume->disks.count; i++) {
            if (devices_find(&other->disks, volume->disks.items[i].name) != NULL) {
                return error_set(err, STATUS_INVALID_ARGUMENT, "disks: \"%.64s\" attaches another volume too",
                                 volume->disks.items[i].name);
            }
        }
    }
    return STATUS_OK;
}

int carried_volumes_read(const json_t *list, struct arena *arena, struct carried_volumes *out, struct error *err)
{
    *out = (struct carried_volumes){.count = json_array_size(list)};
    if ((list != NULL && !json_is_array(list)) || out->count > CARRIED_VOLUMES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, CARRIED_KEY ": must be a list of at most %d volumes",
                         CARRIED_VOLUMES_MAX);
    }
    out->items = arena_alloc(arena, (out->count + 1) * sizeof *out->items);
    for (size_t i = 0; i < out->count; i++) {
        struct carried_volume *volume = &out->items[i];
        volume->number = (unsigned)i + 1;
        if (read_volume(json_array_get(list, i), arena, volume, err) != STATUS_OK ||
            check_distinct(out, volume, err) != STATUS_OK) {
            return error_prefix(err, "Entry %u of " CARRIED_KEY, volume->number);
        }
    }
    return STATUS_OK;
}

int carried_volumes_parse(const char *text, struct arena *arena, struct carried_volumes *out, struct error *err)
{
    json_auto_t *list = str_empty(text) ? json_array() : json_loads(text, 0, NULL);
    return carried_volumes_read(list != NULL ? list : json_null(), arena, out, err);
}
