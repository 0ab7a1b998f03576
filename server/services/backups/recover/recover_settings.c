/* Adapts the settings in an instance's backup to the profiles, networks and volumes that exist now. Each change becomes
 * a note. See recover.h. */
#include "recover.h"

#include "server/services/networks/read/nic_networks.h"
#include "server/services/volumes/devices.h"
#include <stdcountof.h>

static void put_device(struct device_set *devices, const struct device_settings *device, struct arena *arena)
{
    struct settings options = {0};
    settings_overlay(&options, &device->options, arena);
    devices_add(devices, device->name, arena)->options = options;
}

/* A device of type "none" hides one that a profile provides. */
static void remove_device(struct device_set *own, const char *name, bool inherited, struct arena *arena)
{
    devices_remove(own, name);
    if (inherited) {
        settings_set(&devices_add(own, name, arena)->options, "type", "none", arena);
    }
}

static bool has_device(const struct device_set *devices, const struct device_settings *device)
{
    const struct device_settings *found = devices_find(devices, device->name);
    return found != NULL && settings_same(&found->options, &device->options);
}

struct adaptation {
    struct recovery *recovery;
    int64_t project;
    struct spec own, inherited; /* `inherited` is the sum of the profiles */
    char **missing;             /* the backup's profiles that no longer exist */
    size_t missing_count;
};

/* ---- profiles ---- */

/* Whether a missing profile may have provided this key or device. A backup of version 0.2 does not say. */
static bool was_provided(const struct adaptation *in, const char *name, bool is_device)
{
    const struct recovery_instance *root = in->recovery->root;
    for (size_t i = 0; i < root->profile_count; i++) {
        const struct carried_profile *profile = &root->profiles[i];
        for (size_t k = 0; k < in->missing_count; k++) {
            if (str_eq(profile->name, in->missing[k]) &&
                settings_get(is_device ? &profile->devices : &profile->keys, name) != NULL) {
                return true;
            }
        }
    }
    return root->profile_count == 0;
}

static void copy_missing_profiles(struct adaptation *in)
{
    const struct spec *was = &in->recovery->root->expanded;
    struct arena *arena = in->recovery->arena;
    for (size_t i = 0; i < was->config.count; i++) {
        const struct setting *one = &was->config.items[i];
        if (!str_prefix(one->key, "volatile.") && was_provided(in, one->key, false) &&
            !str_eq(settings_get(&in->inherited.config, one->key), one->value)) {
            settings_set(&in->own.config, one->key, one->value, arena);
        }
    }
    for (size_t i = 0; i < was->devices.count; i++) {
        const struct device_settings *device = &was->devices.items[i];
        if (was_provided(in, device->name, true) && !has_device(&in->inherited.devices, device)) {
            put_device(&in->own.devices, device, arena);
        }
    }
}

static int keep_existing_profiles(struct sql *sql, struct adaptation *in, struct error *err)
{
    struct backup_instance *old = &in->recovery->root->old;
    const size_t count = old->was->n_profiles;
    in->missing = arena_alloc(old->arena, (count + 1) * sizeof *in->missing);
    old->profiles.values = arena_alloc(old->arena, (count + 1) * sizeof *old->profiles.values);
    old->profiles.n_values = 0;
    for (size_t i = 0; i < count; i++) {
        struct error absence = ERROR_INIT;
        int64_t id = 0;
        const int status = profiles_resolve(sql, in->project, &old->was->profiles[i], 1, &id, &absence);
        if (status == STATUS_OK) {
            old->profiles.values[old->profiles.n_values++] = old->was->profiles[i];
        } else if (status == STATUS_INVALID_ARGUMENT) {
            in->missing[in->missing_count++] = old->was->profiles[i];
        } else {
            *err = absence;
            return status;
        }
    }
    return STATUS_OK;
}

/* After a rename of a profile, the instance's newest list has the right names. */
static int adapt_profiles(struct sql *sql, struct adaptation *in, struct error *err)
{
    struct recovery *recovery = in->recovery;
    const struct instance *present = recovery->root->present;
    const Covey__V1__StringList *requested = recovery->request->profiles;
    Covey__V1__StringList *profiles = &recovery->root->old.profiles;
    int64_t ids[INSTANCE_PROFILES_MAX];
    if (keep_existing_profiles(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool has_newer = requested != NULL || present != NULL;
    if (in->missing_count > 0 && has_newer) {
        profiles->values = requested != NULL ? requested->values : present->profiles;
        profiles->n_values = requested != NULL ? requested->n_values : present->profile_count;
    }
    if (profiles_resolve(sql, in->project, profiles->values, profiles->n_values, ids, err) != STATUS_OK ||
        instance_expand(sql, ids, profiles->n_values, &(struct spec){0}, &in->inherited, recovery->arena, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    if (in->missing_count > 0 && !has_newer) {
        copy_missing_profiles(in);
    }
    for (size_t i = 0; i < in->missing_count; i++) {
        Covey__V1__RecoveryNote *note = recovery__note(
            recovery, "Profile %s does not exist, so the instance %s", in->missing[i],
            has_newer ? "gets its latest list of profiles" : "gets the settings of that profile as its own");
        note->missing_kind = "profile";
        note->missing_name = in->missing[i];
    }
    return STATUS_OK;
}

/* ---- devices ---- */

static struct device_set expand_devices(const struct adaptation *in)
{
    struct spec expanded = {0};
    spec_overlay(&expanded, &(struct spec){.devices = in->inherited.devices}, in->recovery->arena);
    spec_overlay(&expanded, &(struct spec){.devices = in->own.devices}, in->recovery->arena);
    spec_finish_expansion(&expanded);
    return expanded.devices;
}

static const struct recovery_volume *find_volume(const struct recovery *recovery, const struct device_settings *device)
{
    const char *name = volume_of_device(device, recovery->arena);
    for (size_t i = 0; i < recovery->volume_count && name != NULL; i++) {
        const struct recovery_volume *volume = &recovery->volumes[i];
        if (str_eq(volume->former_name, name) && str_eq(volume->former_pool, settings_get(&device->options, "pool"))) {
            return volume;
        }
    }
    return NULL;
}

/* `was` attaches `volume` in the backup. A profile's disk stays that if it leads to the result's volume, and otherwise
 * keeps today's options if it names the backup's. */
static void adapt_disk(struct adaptation *in, const struct volume_map *map, const struct device_settings *was,
                       const struct recovery_volume *volume)
{
    struct arena *arena = in->recovery->arena;
    const struct device_settings *inherited = devices_find(&in->inherited.devices, was->name);
    struct device_settings disk = *was;
    if (volume->action == RECOVERY_OMIT) {
        remove_device(&in->own.devices, was->name, inherited != NULL, arena);
        return;
    }
    if (devices_find(&in->own.devices, was->name) == NULL) {
        if (inherited != NULL ? disk_attaches(inherited, recovery__result_of(volume)) : !recovery__restores(volume)) {
            return;
        }
        if (inherited != NULL && find_volume(in->recovery, inherited) == volume) {
            disk = *inherited;
        }
    }
    volume_map_apply(map, &(struct device_set){&disk, 1}, arena);
    put_device(&in->own.devices, &disk, arena);
}

/* The plan has the notes for the volumes of the backup. */
static void adapt_volume_devices(struct adaptation *in)
{
    const struct recovery *recovery = in->recovery;
    const struct device_set *was = &recovery->root->expanded.devices, now = expand_devices(in);
    const struct volume_map map = recovery__map(recovery);
    for (size_t i = 0; i < was->count; i++) {
        const struct recovery_volume *volume = find_volume(recovery, &was->items[i]);
        if (volume != NULL) {
            adapt_disk(in, &map, &was->items[i], volume);
        }
    }
    for (size_t i = 0; i < now.count && !recovery__may_attach(recovery); i++) { /* a profile may have gained a disk */
        const struct device_settings *device = &now.items[i], *former = devices_find(was, device->name);
        if (volume_of_device(device, recovery->arena) != NULL &&
            (former == NULL || find_volume(recovery, former) == NULL)) {
            remove_device(&in->own.devices, device->name, true, recovery->arena);
        }
    }
}

/* The instance that is being replaced may have moved the NIC to another network since. */
static void replace_nic(struct adaptation *in, const char *name, const char *network)
{
    struct recovery *recovery = in->recovery;
    const struct instance *present = recovery->root->present;
    const struct device_settings *now = present != NULL ? devices_find(&present->expanded.devices, name) : NULL;
    Covey__V1__RecoveryNote *note = recovery__note(recovery, "Network %s does not exist, so device %s %s", network,
                                                   name, now != NULL ? "stays as it is" : "is left out");
    note->incomplete = now == NULL;
    note->missing_kind = "network";
    note->missing_name = (char *)network;
    if (now != NULL) {
        put_device(&in->own.devices, now, recovery->arena);
    } else {
        remove_device(&in->own.devices, name, devices_find(&in->inherited.devices, name) != NULL, recovery->arena);
    }
}

/* Sets *reason if the NIC cannot have this fixed address. The original and its copies have the same creation time. */
static int check_address(struct sql *sql, const struct recovery *recovery, const struct stored_network *network,
                         const struct setting *address, const char **reason, struct error *err)
{
    const char *range = settings_get(&network->config, address->key);
    struct subnet subnet, fixed;
    int64_t holders = 0;
    if (recovery->is_copy &&
        sql_get_int(sql, &holders, err,
                    "SELECT count(*) FROM instances i JOIN instances_devices d ON d.instance_id = i.id"
                    " JOIN instances_devices_config c ON c.instance_device_id = d.id"
                    " WHERE i.creation_date = ?1 AND c.key = ?2 AND c.value = ?3",
                    "iss", recovery->root->old.from.created_ns, address->key, address->value) != STATUS_OK) {
        return (int)err->code;
    }
    *reason = holders > 0 ? "the original has it" : NULL;
    if (range != NULL && subnet_parse(range, &subnet) == 0 && address_parse(address->value, &fixed) == 0 &&
        !subnet_contains(&subnet, &fixed)) {
        *reason = arena_printf(recovery->arena, "network %s now has %s", network->row.name, range);
    }
    return STATUS_OK;
}

/* A profile's NIC is as the administrator wants it today. */
static int adapt_addresses(struct sql *sql, struct adaptation *in, const struct device_settings *device, int64_t id,
                           struct error *err)
{
    static const char *const keys[] = {"ipv4.address", "ipv6.address", "hwaddr"};
    struct arena *arena = in->recovery->arena;
    struct device_settings next = {.name = device->name};
    struct stored_network network;
    if (devices_find(&in->own.devices, device->name) == NULL) {
        return STATUS_OK;
    }
    if (network_load_id(sql, id, &network, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_overlay(&next.options, &device->options, arena);
    for (size_t i = 0; i < countof(keys); i++) {
        const struct setting address = {keys[i], settings_get(&device->options, keys[i])};
        const char *reason = NULL;
        if (address.value != NULL && !str_eq(address.value, "none") &&
            check_address(sql, in->recovery, &network, &address, &reason, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (reason != NULL) {
            recovery__note(in->recovery, "Device %s loses %s=%s, because %s", device->name, address.key, address.value,
                           reason);
            settings_set(&next.options, address.key, NULL, arena);
            put_device(&in->own.devices, &next, arena);
        }
    }
    return STATUS_OK;
}

static int adapt_nics(struct sql *sql, struct adaptation *in, struct error *err)
{
    const struct device_set now = expand_devices(in);
    for (size_t i = 0; i < now.count; i++) {
        const struct device_settings *device = &now.items[i];
        const char *network = settings_get(&device->options, "network");
        int64_t id = 0;
        if (network == NULL || !str_eq(settings_get(&device->options, "type"), "nic")) {
            continue;
        }
        if (networks_find_named(sql, in->project, network, &id, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (id == 0) {
            replace_nic(in, device->name, network);
        } else if (adapt_addresses(sql, in, device, id, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The steps below account for the root disk, and for the volumes that are restored or left out. */
static void note_lost_devices(const struct adaptation *in)
{
    const struct device_set *was = &in->recovery->root->expanded.devices, now = expand_devices(in);
    for (size_t i = 0; i < was->count; i++) {
        const struct device_settings *device = &was->items[i];
        const struct recovery_volume *volume = find_volume(in->recovery, device);
        if (devices_find(&now, device->name) == NULL && device != root_device(was) &&
            (volume == NULL || volume->action == RECOVERY_KEEP)) {
            recovery__note(in->recovery, "The instance's profiles no longer have device %s", device->name);
        }
    }
}

static bool attaches(const struct device_set *devices, const char *pool, const char *name, struct arena *arena)
{
    for (size_t i = 0; i < devices->count; i++) {
        if (str_eq(volume_of_device(&devices->items[i], arena), name) &&
            str_eq(settings_get(&devices->items[i].options, "pool"), pool)) {
            return true;
        }
    }
    return false;
}

static void note_detached_volumes(struct recovery *recovery, const struct device_set *result)
{
    const struct instance *present = recovery->root->present;
    for (size_t i = 0; present != NULL && i < present->expanded.devices.count; i++) {
        const struct device_settings *device = &present->expanded.devices.items[i];
        const char *pool = settings_get(&device->options, "pool"), *name = volume_of_device(device, recovery->arena);
        if (name != NULL && disk_volume(device) != DISK_GONE && !attaches(result, pool, name, recovery->arena)) {
            recovery__note(recovery, "Volume %s/%s is not part of the backup, so it is detached and keeps its data",
                           pool, name);
        }
    }
}

int recovery__adapt_settings(struct sql *sql, struct recovery *recovery, struct error *err)
{
    struct backup_instance *old = &recovery->root->old;
    struct adaptation in = {.recovery = recovery};
    spec_overlay(&in.own, &recovery->root->own, recovery->arena);
    if (project_id(sql, recovery->project, &in.project, err) != STATUS_OK ||
        adapt_profiles(sql, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    note_lost_devices(&in);
    if (adapt_nics(sql, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    adapt_volume_devices(&in);
    const struct device_set expanded = expand_devices(&in);
    note_detached_volumes(recovery, &expanded);
    backup_source_place_root(&old->from, &expanded, &in.own.devices, recovery->arena);
    old->own = in.own;
    return STATUS_OK;
}

/* Its other volumes count as gone, because snapshot_insert() takes only those that the instance attaches. */
Covey__V1__InstanceSnapshot *recovery__adapt_snapshot(const struct recovery *recovery,
                                                      const Covey__V1__InstanceSnapshot *was)
{
    struct arena *arena = recovery->arena;
    Covey__V1__InstanceSnapshot *out = arena_memdup(arena, was, sizeof *was);
    const struct volume_map map = recovery__map(recovery);
    struct device_set own = {0}, expanded = {0};
    devices_from_map(&own, was->devices, was->n_devices, arena);
    devices_from_map(&expanded, was->expanded_devices, was->n_expanded_devices, arena);
    volume_map_apply_expanded(&map, &own, &expanded, arena);
    out->devices =
        devices_to_map(&own, &covey__v1__instance_snapshot__devices_entry__descriptor, &out->n_devices, arena);
    out->expanded_devices = devices_to_map(&expanded, &covey__v1__instance_snapshot__expanded_devices_entry__descriptor,
                                           &out->n_expanded_devices, arena);
    return out;
}
