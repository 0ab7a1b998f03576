/* Works out the configuration and devices of an instance, and of its snapshots, at the destination. They differ from
 * the original's by the mappings, by what replaces a kept default profile, and by fixed addresses. */
#include "client/cli/admin/migrate/migrate.h"
#include "server/lib/migration/incus_keys.h"
#include "server/model/machines/machine_cpu.h"
#include "server/model/machines/machine_hardware.h"
#include <string.h>

/* Returns the record that a profile of this name will have, or NULL. With `intended`, a masked profile is the
 * source's. */
static const json_t *future_profile(struct migration *run, const struct item *user, const char *name, bool intended)
{
    const char *project = inventory_owner(run, &run->source, ITEM_PROFILE, user->project);
    const struct item *old = inventory_find(run, &run->source, ITEM_PROFILE, project, "", name, NULL);
    const struct item *present = inventory_find(run, &run->destination, ITEM_PROFILE, project, "", name, NULL);
    if (old != NULL && old->wanted != NULL && (item_is_written(old) || (intended && old->masked))) {
        return old->wanted;
    }
    return present != NULL ? present->record : NULL;
}

/* `field` is "config" or "devices". */
static json_t *expand(struct migration *run, const struct item *item, const json_t *settings, const char *field,
                      bool intended)
{
    json_t *out = migrate_own(run, json_object()), *name = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(settings, "profiles"), i, name)
    {
        const json_t *profile =
            future_profile(run, item, json_is_string(name) ? json_string_value(name) : "", intended);
        json_object_update(out, json_object_get(profile, field));
    }
    json_object_update(out, json_object_get(settings, field));
    return out;
}

static bool is_nic(const json_t *device)
{
    return str_eq(json_text(device, "type"), "nic");
}

/* Gives the instance as its own what the source's default profile gave it, and hides the other devices of the
 * destination's. With --keep-existing, that profile decides everything but the NICs. */
static void mask_profiles(struct migration *run, const struct item *item, json_t *settings)
{
    const bool only_nics = cli_switch(run->cli, "keep-existing");
    json_t *own = json_object_get(settings, "devices"), *value = NULL;
    json_t *intended = expand(run, item, settings, "devices", true);
    json_t *actual = expand(run, item, settings, "devices", false);
    const char *name = NULL;
    json_object_foreach(intended, name, value)
    {
        const json_t *other = json_object_get(actual, name);
        if (!json_equal(value, other) && (!only_nics || is_nic(value) || is_nic(other))) {
            json_object_set(own, name, value);
        }
    }
    json_object_foreach(actual, name, value)
    {
        if (json_object_get(intended, name) == NULL && (!only_nics || is_nic(value))) {
            json_object_set_new(own, name, json_pack("{s:s}", "type", "none"));
        }
    }
    intended = expand(run, item, settings, "config", true);
    actual = expand(run, item, settings, "config", false);
    json_object_foreach(intended, name, value)
    {
        if (!only_nics && !json_equal(value, json_object_get(actual, name))) {
            json_object_set(json_object_get(settings, "config"), name, value);
        }
    }
}

/* `settings` has "profiles", "config" and "devices", which are already translated. */
static void complete_settings(struct migration *run, const struct item *item, json_t *settings)
{
    const char *name = NULL;
    json_t *device = NULL;
    translate_boot_mode(json_object_get(settings, "config"));
    mask_profiles(run, item, settings);
    json_t *expanded = expand(run, item, settings, "devices", false);
    json_object_foreach(expanded, name, device)
    {
        json_t *fixed = is_nic(device) ? addresses_fix(run, item, name, device) : NULL;
        if (fixed != NULL) {
            json_object_set_new(json_object_get(settings, "devices"), name, fixed);
        }
    }
}

/* Returns the scheme of the IDs that the machine's drives have at the source, or NULL for that of version 0.2. */
static const char *find_drive_ids(const struct migration *run, const struct item *instance)
{
    const json_t *config = json_object_get(instance->record, "config");
    const char *version = json_text(run->source.environment, "server_version");
    if (json_object_get(config, MACHINE_DRIVE_IDS_KEY) != NULL || json_object_get(config, MACHINE_CPU_KEY) != NULL) {
        return json_string_value(json_object_get(config, MACHINE_DRIVE_IDS_KEY)); /* it has run under covey */
    }
    if (!str_eq(json_text(run->source.environment, "server"), "incus")) {
        return strverscmp(version, "6.4") >= 0 ? "lxd" : "lxd-short";
    }
    return strverscmp(version, str_prefix(version, "6.0.") ? "6.0.4" : "6.9") >= 0 ? "incus" : "incus-short";
}

void settings_complete(struct migration *run, struct item *instance)
{
    complete_settings(run, instance, instance->wanted);
    if (str_eq(json_text(instance->record, "type"), "virtual-machine")) {
        json_object_set_new(json_object_get(instance->wanted, "config"), MACHINE_DRIVE_IDS_KEY,
                            json_string(find_drive_ids(run, instance))); /* skips NULL */
    }
    if (instance->renews_uuid) {
        json_object_del(json_object_get(instance->wanted, "config"), "volatile.uuid");
    }
}

json_t *settings_expanded(struct migration *run, const struct item *instance, const char *field)
{
    return expand(run, instance, instance->wanted, field, false);
}

const char *settings_inherited(struct migration *run, const struct item *instance, const char *key)
{
    json_t *settings = migrate_own(run, json_pack("{s:O*, s:{}, s:{}}", "profiles",
                                                  json_object_get(instance->wanted, "profiles"), "config", "devices"));
    mask_profiles(run, instance, settings);
    return json_text(json_object_get(settings, "config"), key);
}

/* A restore keeps the instance's profiles if one of the snapshot's no longer exists. */
static json_t *profiles_of_snapshot(struct migration *run, const struct item *instance, const json_t *snapshot)
{
    json_t *profiles = json_object_get(snapshot, "profiles"), *name = NULL;
    size_t i = 0;
    json_array_foreach(profiles, i, name)
    {
        if (!json_is_string(name) || future_profile(run, instance, json_string_value(name), false) == NULL) {
            return json_object_get(instance->wanted, "profiles");
        }
    }
    return profiles;
}

json_t *settings_of_snapshots(struct migration *run, const struct item *instance)
{
    json_t *all = migrate_own(run, json_array()), *snapshot = NULL, *value = NULL;
    const char *key = NULL;
    size_t i = 0;
    json_array_foreach(instance->snapshots, i, snapshot)
    {
        json_t *config = json_object();
        json_object_foreach(json_object_get(snapshot, "config"), key, value)
        {
            json_object_set(config, key_from_incus(key), value);
        }
        json_t *settings = json_pack("{s:s, s:O*, s:o, s:O}", "name", snapshot_name(snapshot), "profiles",
                                     profiles_of_snapshot(run, instance, snapshot), "config", config, "devices",
                                     translate_devices(run, json_object_get(snapshot, "devices")));
        complete_settings(run, instance, settings);
        json_array_append_new(all, settings);
    }
    return all;
}
