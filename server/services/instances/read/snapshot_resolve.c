/* See snapshot_resolve.h. */
#include "snapshot_resolve.h"

#include "server/core/base/project.h"
#include "server/core/base/restrictions.h"
#include "server/services/networks/read/nic_networks.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/own.h"
#include "server/services/volumes/volumes.h"

struct resolving {
    struct sql *sql;
    struct arena *arena;
    const struct instance *now;
    const struct snapshot *snapshot;
    bool keeps_settings;
    json_t *included;
    struct device_set own;       /* after the restore */
    struct device_set inherited; /* from the profiles that the instance has then */
    struct resolved_snapshot *out;
};

json_t *snapshot_included_devices(const struct snapshot *snapshot)
{
    for (size_t i = 0; i < snapshot->was->n_config; i++) {
        if (str_eq(snapshot->was->config[i]->key, ATTACHED_VOLUMES_KEY)) {
            return json_loads(snapshot->was->config[i]->value, 0, NULL);
        }
    }
    return NULL;
}

bool instance_reaches_volume(struct sql *sql, const struct instance *instance, const struct volume *volume)
{
    return (volume->remote || volume->member == instance->member) &&
           volume->project_id == project_of_feature(sql, instance->project_id, "features.storage.volumes");
}

int snapshot_disk_volume(struct sql *sql, const struct snapshot *snapshot, const char *device, struct arena *arena,
                         struct volume **out, struct error *err)
{
    const struct snapshot_reference *bound = references_find(&snapshot->references, REFERENCE_VOLUME, device);
    struct error lookup = ERROR_INIT;
    *out = NULL;
    const int status = bound != NULL && bound->id != 0 ? volume_load(sql, bound->id, arena, out, &lookup) : STATUS_OK;
    if (status == STATUS_OK || status == STATUS_NOT_FOUND) { /* such a volume is being created or deleted */
        return STATUS_OK;
    }
    *err = lookup;
    return status;
}

int instance_disk_volume(struct sql *sql, const struct instance *instance, const char *device, struct arena *arena,
                         struct volume **out, struct error *err)
{
    const struct device_set one = {.items = devices_find(&instance->expanded.devices, device), .count = 1};
    size_t count = 0;
    *out = NULL;
    return one.items == NULL
               ? STATUS_OK
               : volumes_attached(sql, instance->project_id, instance->member, &one, arena, out, &count, err);
}

static void add_sentence(struct resolving *in, const char *sentence)
{
    in->out->kept = in->out->kept == NULL ? sentence : arena_printf(in->arena, "%s. %s", in->out->kept, sentence);
}

/* ---- profiles ---- */

static const char *find_gone(const struct resolving *in, enum reference_kind kind, const char *list)
{
    for (size_t i = 0; i < in->snapshot->references.count; i++) {
        const struct snapshot_reference *one = &in->snapshot->references.items[i];
        if (one->kind == kind && one->id == 0 && (list == NULL || list_names(list, one->label))) {
            return one->label;
        }
    }
    return NULL;
}

static int resolve_profiles(struct resolving *in, struct error *err)
{
    Covey__V1__InstanceSnapshot *was = in->out->was;
    const char *gone = find_gone(in, REFERENCE_PROFILE, NULL);
    int64_t ids[INSTANCE_PROFILES_MAX];
    struct error lookup = ERROR_INIT;
    struct spec inherited = {};
    const int found = profiles_resolve(in->sql, in->now->project_id, was->profiles, was->n_profiles, ids, &lookup);
    if (found != STATUS_OK && found != STATUS_INVALID_ARGUMENT) {
        *err = lookup;
        return found;
    }
    const bool keeps = gone != NULL || found != STATUS_OK;
    if (keeps) {
        was->profiles = in->now->profiles;
        was->n_profiles = in->now->profile_count;
        add_sentence(in, arena_printf(in->arena, "The profiles stay as they are, because %s no longer exists",
                                      gone != NULL ? arena_printf(in->arena, "the former profile \"%s\"", gone)
                                                   : "a former profile"));
    }
    if (instance_expand(in->sql, keeps ? in->now->profile_ids : ids, was->n_profiles, &(struct spec){}, &inherited,
                        in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->inherited = inherited.devices;
    return STATUS_OK;
}

/* ---- devices ---- */

/* Gives the restored instance today's device of this name, or none. */
static void keep_device(struct resolving *in, const char *name)
{
    const struct device_settings *today = devices_find(&in->now->expanded.devices, name);
    const struct device_settings *inherited = devices_find(&in->inherited, name);
    const bool is_inherited = today != NULL && inherited != NULL && settings_same(&today->options, &inherited->options);
    devices_remove(&in->own, name);
    if (is_inherited || (today == NULL && inherited == NULL)) {
        return;
    }
    struct device_settings *kept = devices_add(&in->own, name, in->arena);
    if (today != NULL) {
        settings_overlay(&kept->options, &today->options, in->arena);
    } else {
        settings_set(&kept->options, "type", "none", in->arena);
    }
}

static void report_kept(struct resolving *in, const char *device, const char *noun, const char *name, const char *why)
{
    const bool exists = devices_find(&in->now->expanded.devices, device) != NULL;
    in->out->keeps_devices = true;
    add_sentence(in, arena_printf(in->arena, "Device %s %s, because its former %s \"%s\" %s", device,
                                  exists ? "stays as it is" : "is left out", noun, name, why));
}

/* A NIC that the instance still has keeps today's ACLs anyway. Any other one must not return with fewer. */
static void resolve_nic(struct resolving *in, const struct device_settings *nic)
{
    const struct snapshot_reference *network = references_find(&in->snapshot->references, REFERENCE_NETWORK, nic->name);
    const struct device_settings *today = devices_find(&in->now->expanded.devices, nic->name);
    const char *acls = settings_get(&nic->options, "security.acls");
    const char *acl = acls != NULL ? find_gone(in, REFERENCE_ACL, acls) : NULL;
    if (network != NULL && network->id == 0) {
        report_kept(in, nic->name, "network", networks_of_device(nic), "no longer exists");
        keep_device(in, nic->name);
    } else if (acl != NULL && (today == NULL || !str_eq(settings_get(&today->options, "type"), "nic"))) {
        report_kept(in, nic->name, "ACL", acl, "no longer exists");
        keep_device(in, nic->name);
    }
}

/* ---- disks ---- */

static bool names_same_volume(const struct device_settings *first, const struct device_settings *second,
                              struct arena *arena)
{
    return first != NULL && second != NULL && volume_of_device(first, arena) != NULL &&
           str_eq(volume_of_device(first, arena), volume_of_device(second, arena)) &&
           str_eq(settings_get(&first->options, "pool"), settings_get(&second->options, "pool"));
}

static int check_attached(const struct resolving *in, int64_t volume, bool *is_attached, struct error *err)
{
    int64_t count = 0;
    const int status = sql_get_int(in->sql, &count, err,
                                   "SELECT count(*) FROM instances_disks WHERE instance_id = ?1"
                                   " AND storage_volume_id = ?2",
                                   "ii", in->now->id, volume);
    *is_attached = count > 0;
    return status;
}

/* Sets *out to the volume that the disk had if the instance can have it again, and otherwise *obstacle to why not. */
static int find_former_volume(const struct resolving *in, const struct resolved_disk *disk, struct volume **out,
                              const char **obstacle, struct error *err)
{
    const struct snapshot_reference *bound = references_find(&in->snapshot->references, REFERENCE_VOLUME, disk->device);
    struct volume *volume = NULL;
    bool is_attached = false, is_exclusive = false;
    if (snapshot_disk_volume(in->sql, in->snapshot, disk->device, in->arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (bound == NULL || volume == NULL) {
        *obstacle = "no longer exists, or did not come along with a copy or import";
        return STATUS_OK;
    }
    if (check_attached(in, volume->id, &is_attached, err) != STATUS_OK ||
        (!is_attached &&
         volume_attached_only_by(in->sql, volume, in->now->id, in->arena, &is_exclusive, err) != STATUS_OK)) {
        return (int)err->code;
    }

    const bool can_share = bound->was_shared || volume->iso || !disk->is_writable;
    if (!instance_reaches_volume(in->sql, in->now, volume)) {
        *obstacle = "is on another member or in another project";
    } else if (!is_attached && in->keeps_settings) {
        *obstacle = "is no longer attached";
    } else if (!is_attached && !is_exclusive && !can_share) {
        *obstacle = "belongs to another instance";
    } else {
        *out = volume;
    }
    return STATUS_OK;
}

/* Decides on a disk that came from a profile, which may attach another volume today, or none. Returns why the restore
 * does not attach the former volume, or NULL. */
static const char *resolve_inherited(struct resolving *in, const struct device_settings *then, bool is_still_attached)
{
    const struct device_settings *inherited = devices_find(&in->inherited, then->name);
    if (names_same_volume(inherited, then, in->arena)) {
        return NULL;
    }
    if (is_still_attached) {
        keep_device(in, then->name);
        return NULL;
    }
    return "is no longer in its profile";
}

/* The present volume of a disk that stays rolls back too if it is a copy of the former one, with its snapshots. */
static int decide_content(const struct resolving *in, struct resolved_disk *disk, const char *obstacle,
                          struct error *err)
{
    enum volume_relation relation = VOLUME_OWN;
    if (disk->volume != NULL &&
        (volume_relation_find(in->sql, disk->volume, in->now->id, &in->now->expanded, in->arena, &relation, err) !=
             STATUS_OK ||
         (disk->is_included && sql_get_int(in->sql, &disk->content, err,
                                           "SELECT coalesce(min(id), 0) FROM storage_volumes_snapshots"
                                           " WHERE storage_volume_id = ?1 AND creation_date = ?2 AND operation = ''",
                                           "ii", disk->volume->id, in->snapshot->created_ns) != STATUS_OK))) {
        return (int)err->code;
    }

    if (disk->volume != NULL && disk->content != 0 && relation != VOLUME_SHARED) {
        disk->outcome = DISK_ROLLS_BACK;
        disk->pool = disk->volume->pool;
        disk->name = disk->volume->name;
    } else if (obstacle != NULL) {
        disk->outcome = DISK_STAYS;
        disk->reason = arena_printf(in->arena, "it %s", obstacle);
    } else if (!disk->is_included) {
        /* A volume that the instance does not attach today counts as read-only. */
        const bool is_excluded = relation != VOLUME_OWN && (relation != VOLUME_READ_ONLY || !disk->is_writable);
        disk->outcome = DISK_NOT_INCLUDED;
        disk->would_be_included = !is_excluded;
        disk->reason = is_excluded ? volume_relation_reason(relation) : "the snapshot was taken without it";
    } else if (relation == VOLUME_SHARED) {
        disk->outcome = DISK_SHARED;
        disk->reason = volume_relation_reason(relation);
    } else {
        disk->outcome = DISK_CONTENT_LOST;
        disk->reason = "it no longer has the snapshot of that time";
    }
    return STATUS_OK;
}

static int resolve_disk(struct resolving *in, const struct device_settings *then, struct resolved_disk *disk,
                        struct error *err)
{
    struct volume *present = NULL;
    const char *obstacle = NULL;
    *disk = (struct resolved_disk){.device = then->name,
                                   .pool = settings_get(&then->options, "pool"),
                                   .name = volume_of_device(then, in->arena),
                                   .is_included = json_object_get(in->included, then->name) != NULL,
                                   .is_writable = !config_flag(&then->options, "readonly", false)};
    if (instance_disk_volume(in->sql, in->now, then->name, in->arena, &present, err) != STATUS_OK ||
        find_former_volume(in, disk, &disk->volume, &obstacle, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_still_attached = disk->volume != NULL && present != NULL && present->id == disk->volume->id;
    if (obstacle == NULL && !in->keeps_settings && devices_find(&in->own, then->name) == NULL) {
        obstacle = resolve_inherited(in, then, is_still_attached);
    }
    if (obstacle != NULL) {
        disk->volume = present;
        keep_device(in, then->name);
    }
    if (decide_content(in, disk, obstacle, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (disk->outcome == DISK_STAYS && !in->keeps_settings) {
        report_kept(in, then->name, "volume", disk->name, obstacle);
    }
    return STATUS_OK;
}

/* ---- the whole ---- */

/* A disk that a profile has got since the snapshot stays as it is today: its volume may be another instance's. */
static void keep_later_disks(struct resolving *in, const struct device_set *then)
{
    for (size_t i = 0; i < in->inherited.count; i++) {
        const struct device_settings *disk = &in->inherited.items[i];
        if (volume_of_device(disk, in->arena) != NULL && devices_find(then, disk->name) == NULL &&
            devices_find(&in->own, disk->name) == NULL) {
            keep_device(in, disk->name);
        }
    }
}

/* Names the volumes that the instance attaches today, and no longer after the restore. */
static void find_detached(struct resolving *in)
{
    struct spec after = {};
    spec_overlay(&after, &(struct spec){.devices = in->inherited}, in->arena);
    spec_overlay(&after, &(struct spec){.devices = in->own}, in->arena);
    for (size_t i = 0; i < in->now->expanded.devices.count; i++) {
        const struct device_settings *today = &in->now->expanded.devices.items[i];
        const char *name = volume_of_device(today, in->arena), *earlier = in->out->detached;
        bool stays = name == NULL;
        for (size_t k = 0; k < after.devices.count && !stays; k++) {
            stays = names_same_volume(today, &after.devices.items[k], in->arena);
        }
        if (!stays) {
            in->out->detached = arena_printf(in->arena, "%s%s\"%s\"", earlier != NULL ? earlier : "",
                                             earlier != NULL ? ", " : "", name);
        }
    }
}

static int resolve(struct resolving *in, struct error *err)
{
    const Covey__V1__InstanceSnapshot *record = in->snapshot->was;
    const struct device_set devices = snapshot_devices(record, in->arena);
    struct resolved_snapshot *out = in->out;
    *out = (struct resolved_snapshot){.was = arena_memdup(in->arena, record, sizeof *record),
                                      .disks = arena_alloc(in->arena, (devices.count + 1) * sizeof *out->disks)};
    devices_from_map(&in->own, record->devices, record->n_devices, in->arena);
    if (!in->keeps_settings && resolve_profiles(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < devices.count; i++) {
        const struct device_settings *device = &devices.items[i];
        if (volume_of_device(device, in->arena) != NULL) {
            if (resolve_disk(in, device, &out->disks[out->disk_count++], err) != STATUS_OK) {
                return (int)err->code;
            }
        } else if (!in->keeps_settings && devices_find(&in->own, device->name) != NULL) {
            resolve_nic(in, device);
        }
    }
    if (!in->keeps_settings) {
        keep_later_disks(in, &devices);
        find_detached(in);
        out->was->devices = devices_to_map(&in->own, &covey__v1__instance_snapshot__devices_entry__descriptor,
                                           &out->was->n_devices, in->arena);
    }
    return STATUS_OK;
}

int snapshot_resolve(struct sql *sql, const struct instance *instance, const struct snapshot *snapshot,
                     struct arena *arena, struct resolved_snapshot *out, struct error *err)
{
    json_auto_t *included = snapshot_included_devices(snapshot);
    struct resolving in = {sql, arena, instance, snapshot, .included = included, .out = out};
    return resolve(&in, err);
}

int snapshot_resolve_data(struct sql *sql, const struct instance *instance, const struct snapshot *snapshot,
                          struct arena *arena, struct resolved_snapshot *out, struct error *err)
{
    json_auto_t *included = snapshot_included_devices(snapshot);
    struct resolving in = {sql, arena, instance, snapshot, .keeps_settings = true, .included = included, .out = out};
    return resolve(&in, err);
}

void resolved_snapshot_show(const struct resolved_snapshot *resolved, Covey__V1__InstanceSnapshot *shown,
                            struct arena *arena)
{
    shown->n_volumes = resolved->disk_count;
    shown->volumes = arena_alloc(arena, (resolved->disk_count + 1) * sizeof(void *));
    for (size_t i = 0; i < resolved->disk_count; i++) {
        const struct resolved_disk *disk = &resolved->disks[i];
        Covey__V1__SnapshotVolume *one = arena_alloc(arena, sizeof *one);
        covey__v1__snapshot_volume__init(one);
        one->device = (char *)disk->device;
        one->pool = (char *)disk->pool;
        one->name = (char *)disk->name;
        one->rolls_back = disk->outcome == DISK_ROLLS_BACK;
        one->reason = (char *)(disk->reason != NULL ? disk->reason : "");
        shown->volumes[i] = one;
    }
}
