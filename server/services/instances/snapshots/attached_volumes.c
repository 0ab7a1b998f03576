/* See attached_volumes.h. */
#include "attached_volumes.h"

#include "proto/core/hint.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/snapshots.h"
#include "server/services/volumes/volumes.h"
#include <stdlib.h>

static struct instance *instance_of(const struct snapshot_target *target)
{
    return ((const struct snapshot_instance *)target->object.record)->instance;
}

int attached_volumes_read_mode(const char *field, const char *mode, bool *included, struct error *err)
{
    *included = str_eq(mode, "all-exclusive");
    return *included || str_empty(mode) || str_eq(mode, "root")
               ? STATUS_OK
               : error_invalid(err, field, "%s: must be \"root\" or \"all-exclusive\", not \"%.64s\"", field, mode);
}

/* *out is NULL if the device attaches no volume on the instance's member. */
static int find_volume(struct sql *sql, const struct snapshot_target *target, const struct device_settings *device,
                       struct volume **out, struct error *err)
{
    const struct instance *instance = instance_of(target);
    const struct device_set one = {.items = (struct device_settings *)device, .count = 1};
    size_t count = 0;
    return volumes_attached(sql, instance->project_id, instance->member, &one, target->arena, out, &count, err);
}

/* ---- saved state ---- */

static bool is_included(const Covey__Internal__V1__VolumeSpec *volume,
                        const Covey__Internal__V1__SnapshotVolumeRequest *included)
{
    bool found = included == NULL;
    for (size_t i = 0; !found && i < included->n_others; i++) {
        found = str_eq(included->others[i]->volume->id, volume->id);
    }
    return found;
}

const Covey__Internal__V1__InstanceSpec *
attached_volumes_omit(const Covey__Internal__V1__InstanceSpec *spec,
                      const Covey__Internal__V1__SnapshotVolumeRequest *included, struct arena *arena)
{
    Covey__Internal__V1__InstanceSpec *copy = arena_alloc(arena, sizeof *copy);
    *copy = *spec;
    copy->volumes = arena_alloc(arena, (spec->n_volumes + 1) * sizeof(void *));
    copy->n_volumes = 0;
    for (size_t i = 0; i < spec->n_volumes; i++) {
        const Covey__Internal__V1__VolumeSpec *volume = spec->volumes[i]->volume;
        if (volume == NULL || !volume->block || !is_included(volume, included)) {
            copy->volumes[copy->n_volumes++] = spec->volumes[i];
        }
    }
    return copy;
}

/* Fills `was`. Returns the value of ATTACHED_VOLUMES_KEY, which the caller releases, or NULL. */
static json_t *read_included_devices(const struct snapshot *snapshot, struct spec *was, struct arena *arena)
{
    settings_from_map(&was->config, snapshot->was->config, snapshot->was->n_config, arena);
    devices_from_map(&was->devices, snapshot->was->expanded_devices, snapshot->was->n_expanded_devices, arena);
    const char *value = settings_get(&was->config, ATTACHED_VOLUMES_KEY);
    return value != NULL ? json_loads(value, 0, NULL) : NULL;
}

/* Whether a device of a snapshot is restored and deleted with it unasked. Removing the option ends that. */
static bool stays_dependent(const struct device_settings *was, const struct instance *now)
{
    const struct device_settings *device = devices_find(&now->expanded.devices, was->name);
    return volume_is_dependent(was) && volume_is_dependent(device) &&
           str_eq(settings_get(&was->options, "pool"), settings_get(&device->options, "pool")) &&
           str_eq(settings_get(&was->options, "source"), settings_get(&device->options, "source"));
}

int attached_volumes_check_state_alone(const struct instance *instance, const struct snapshot *snapshot, bool root_only,
                                       struct arena *arena, struct error *err)
{
    struct spec was = {0};
    json_t *devices = read_included_devices(snapshot, &was, arena);
    const char *writable = NULL;
    for (size_t i = 0; i < was.devices.count && writable == NULL; i++) {
        const struct device_settings *device = &was.devices.items[i];
        if (json_object_get(devices, device->name) != NULL && !config_flag(&device->options, "readonly", false) &&
            (root_only || !stays_dependent(device, instance))) {
            writable = device->name;
        }
    }
    json_decref(devices);
    if (writable == NULL) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION,
              "The state in snapshot \"%s\" can be restored only together with the volume of device \"%s\"",
              snapshot->name, writable);
    return error_hint(err, root_only ? "use --disk-volumes=all-exclusive" : "add --disk-volumes=all-exclusive");
}

/* ---- creating ---- */

/* `taken` maps the IDs of volumes to those of their snapshots, because several devices can attach one volume. */
static int insert_for_device(struct sql *sql, const struct snapshot_target *target,
                             const struct device_settings *device, const char *operation, json_t *taken,
                             json_t *devices, struct error *err)
{
    const struct instance *instance = instance_of(target);
    struct volume *volume = NULL;
    bool own = false;
    if (find_volume(sql, target, device, &volume, err) != STATUS_OK ||
        (volume != NULL && !volume->iso &&
         volume_attached_only_by(sql, volume, instance->id, target->arena, &own, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (own && json_object_get(taken, volume->volume) == NULL) {
        const struct snapshot_request request = {
            .project = instance->project,
            .object = volume->name,
            .pool = volume->pool,
            .member = instance->member,
            .description =
                arena_printf(target->arena, "Created alongside %s %s/%s snapshot in project %s",
                             instance_type_name(instance->type), instance->name, target->row.name, instance->project)};
        struct snapshot_row row;
        if (snapshot_companion_insert(&volume_snapshot_owner, sql, &request, target, operation, &row, err) !=
            STATUS_OK) {
            return error_prefix(err, "Storage volume \"%s\"", volume->name);
        }
        json_object_set_new(taken, volume->volume, json_string(row.volume));
    }
    if (own && json_object_set(devices, device->name, json_object_get(taken, volume->volume)) < 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The name of device \"%s\" is not UTF-8", device->name);
    }
    return STATUS_OK;
}

int attached_volumes_insert(struct sql *sql, const struct snapshot_target *target, enum attached_volumes which,
                            const char *operation, const char **value, struct error *err)
{
    const struct device_set *all = &instance_of(target)->expanded.devices;
    *value = NULL;
    if (which == ATTACHED_DEPENDENT && !volumes_any_dependent(all)) {
        return STATUS_OK;
    }
    json_t *taken = json_object(), *devices = json_object();
    int status = STATUS_OK;
    for (size_t i = 0; i < all->count && status == STATUS_OK; i++) {
        if (which == ATTACHED_EXCLUSIVE || volume_is_dependent(&all->items[i])) {
            status = insert_for_device(sql, target, &all->items[i], operation, taken, devices, err);
        }
    }
    char *text = json_dumps(devices, JSON_COMPACT | JSON_SORT_KEYS);
    if (text == NULL) {
        core_oom();
    }
    *value = arena_strdup(target->arena, text);
    free(text);
    json_decref(devices);
    json_decref(taken);
    return status;
}

/* ---- finding ---- */

static int add_companion(struct sql *sql, const struct snapshot_target *target, const struct device_settings *device,
                         const struct snapshot *snapshot, const char *operation, struct snapshot_companions *out,
                         struct error *err)
{
    struct volume *volume = NULL;
    int64_t id = 0;
    if (find_volume(sql, target, device, &volume, err) != STATUS_OK ||
        (volume != NULL && sql_get_int(sql, &id, err,
                                       "SELECT coalesce(min(id), 0) FROM storage_volumes_snapshots"
                                       " WHERE storage_volume_id = ?1 AND creation_date = ?2 AND operation = ?3",
                                       "iis", volume->id, snapshot->created_ns, operation) != STATUS_OK)) {
        return (int)err->code;
    }
    if (id == 0) {
        const char *name = volume_of_device(device, target->arena);
        out->missing = name != NULL ? name : device->name;
        return STATUS_OK;
    }
    for (size_t i = 0; i < out->count; i++) {
        if (out->items[i].row.id == id) {
            return STATUS_OK;
        }
    }
    out->items = arena_grow(target->arena, out->items, out->count, sizeof *out->items);
    out->items[out->count] = (struct snapshot_target){.arena = target->arena};
    return snapshot_target_load(out->owner, sql, (struct snapshot_selection){.id = id}, &out->items[out->count++], err);
}

/* An instance on a member without such a volume counts too, because it can move back to the volume. */
static int attaches_volume(struct sql *sql, const struct instance *instance, struct device_settings *device,
                           const struct volume *volume, struct arena *arena, bool *attaches, struct error *err)
{
    const struct device_set one = {.items = device, .count = 1};
    struct volume *found = NULL;
    size_t count = 0;
    if (volumes_attached(sql, instance->project_id, instance->member, &one, arena, &found, &count, err) != STATUS_OK ||
        (count == 0 &&
         volumes_attached(sql, instance->project_id, volume->member, &one, arena, &found, &count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    *attaches = count > 0 && found->id == volume->id;
    return STATUS_OK;
}

/* Adds the instance snapshot `id` to *out if it includes the volume. */
static int add_sharer(struct sql *sql, int64_t id, const struct volume *volume, struct arena *arena,
                      struct companion_sharers *out, struct error *err)
{
    struct snapshot *snapshot = NULL;
    struct instance *instance = NULL;
    struct spec was = {0};
    size_t count = 0;
    if (snapshots_load(sql, &(struct snapshot_filter){.id = id}, arena, &snapshot, &count, err) != STATUS_OK ||
        instance_load_id(sql, snapshot->instance_id, arena, &instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *devices = read_included_devices(snapshot, &was, arena);
    bool includes = false;
    int status = STATUS_OK;
    for (size_t i = 0; i < was.devices.count && status == STATUS_OK && !includes; i++) {
        if (json_object_get(devices, was.devices.items[i].name) != NULL) {
            status = attaches_volume(sql, instance, &was.devices.items[i], volume, arena, &includes, err);
        }
    }
    json_decref(devices);
    if (includes) {
        out->expires_ns =
            out->exist ? snapshot_later_expiry(out->expires_ns, snapshot->expires_ns) : snapshot->expires_ns;
        out->exist = true;
    }
    return status;
}

/* Copies and imports of a snapshot keep its creation time. Those that are still being copied count too. */
static int find_sharers(struct sql *sql, const struct snapshot_target *of, const struct snapshot_target *companion,
                        struct companion_sharers *out, struct error *err)
{
    *out = (struct companion_sharers){0};
    struct sql_stmt *s = sql_query(
        sql, "SELECT id FROM instances_snapshots WHERE creation_date = ?1 AND NOT (instance_id = ?2 AND name = ?3)",
        "iis", companion->row.created_ns, of->object.id, of->row.name);
    while (sql_next(s)) {
        if (add_sharer(sql, sql_int(s, 0), companion->object.record, of->arena, out, err) != STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(s, err);
}

/* A snapshot from another server has no expanded devices, so nothing identifies the snapshots of its volumes. Returns
 * the name of such a volume, or else that of its device, or NULL. */
static const char *find_unrecorded(const struct snapshot *snapshot, json_t *included, const struct device_set *expanded,
                                   struct arena *arena)
{
    struct device_set own = {0};
    const char *name = NULL;
    json_t *id = NULL;
    json_object_foreach(included, name, id)
    {
        if (devices_find(expanded, name) == NULL) {
            devices_from_map(&own, snapshot->was->devices, snapshot->was->n_devices, arena);
            const struct device_settings *device = devices_find(&own, name);
            const char *volume = device != NULL ? volume_of_device(device, arena) : NULL;
            return volume != NULL ? volume : arena_strdup(arena, name);
        }
    }
    return NULL;
}

/* The recorded devices follow the renames of volumes. */
static int find_companions(struct sql *sql, const struct snapshot_target *target, enum attached_volumes which,
                           const char *operation, struct snapshot_companions *out, struct error *err)
{
    const struct snapshot_filter filter = {
        .id = target->row.id, .instance = target->object.id, .name = target->row.name, .operation = operation};
    struct snapshot *snapshot = NULL;
    struct spec was = {0};
    size_t count = 0;
    *out = (struct snapshot_companions){.owner = &volume_snapshot_owner, .find_sharers = find_sharers};
    int status = snapshots_load(sql, &filter, target->arena, &snapshot, &count, err);
    if (status != STATUS_OK || count == 0) {
        return status;
    }
    json_t *devices = read_included_devices(snapshot, &was, target->arena);
    out->were_taken = json_is_object(devices);
    if (which == ATTACHED_EXCLUSIVE) {
        out->missing = find_unrecorded(snapshot, devices, &was.devices, target->arena);
    }
    for (size_t i = 0; i < was.devices.count && status == STATUS_OK; i++) {
        if (json_object_get(devices, was.devices.items[i].name) != NULL &&
            (which == ATTACHED_EXCLUSIVE || stays_dependent(&was.devices.items[i], instance_of(target)))) {
            status = add_companion(sql, target, &was.devices.items[i], snapshot, operation, out, err);
        }
    }
    json_decref(devices);
    return status;
}

int attached_volumes_find(struct sql *sql, const struct snapshot_target *target, const char *operation,
                          struct snapshot_companions *out, struct error *err)
{
    return find_companions(sql, target, ATTACHED_EXCLUSIVE, operation, out, err);
}

int attached_volumes_find_dependent(struct sql *sql, const struct snapshot_target *target,
                                    struct snapshot_companions *out, struct error *err)
{
    *out = (struct snapshot_companions){0};
    return volumes_any_dependent(&instance_of(target)->expanded.devices)
               ? find_companions(sql, target, ATTACHED_DEPENDENT, "", out, err)
               : STATUS_OK;
}

/* ---- restoring ---- */

/* `shared` is that of attached_volumes_find_restorable(). */
static int keep_exclusive(struct sql *sql, const struct snapshot_target *target, const char **shared,
                          struct snapshot_companions *found, struct error *err)
{
    const char *names = NULL;
    size_t kept = 0;
    for (size_t i = 0; i < found->count; i++) {
        const struct volume *volume = found->items[i].object.record;
        bool own = false;
        if (volume_attached_only_by(sql, volume, target->object.id, target->arena, &own, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (own) {
            found->items[kept++] = found->items[i];
        } else if (shared != NULL) {
            names = names == NULL ? volume->name : arena_printf(target->arena, "%s, %s", names, volume->name);
        } else {
            error_set(err, STATUS_FAILED_PRECONDITION,
                      "Storage volume \"%s\" cannot be restored, because another instance attaches it", volume->name);
            return error_hint(err, "detach the volume from the other instance, or restore only the root disk");
        }
    }
    found->count = kept;
    if (shared != NULL) {
        *shared = names;
    }
    return STATUS_OK;
}

int attached_volumes_find_restorable(struct sql *sql, const struct snapshot_target *target, enum attached_volumes which,
                                     const char **shared, struct snapshot_companions *out, struct error *err)
{
    if (find_companions(sql, target, which, "", out, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!out->were_taken && which == ATTACHED_EXCLUSIVE) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Snapshot \"%s\" was taken without custom volumes: restore only its root disk",
                         target->row.name);
    }
    if (out->missing != NULL) {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "Storage volume \"%s\" has no snapshot that belongs to \"%s\" on this member any more", out->missing,
                  target->row.name);
        return error_hint(err, "restore the root disk %s, and each volume separately",
                          which == ATTACHED_EXCLUSIVE ? "without --disk-volumes" : "with --disk-volumes=root");
    }
    return keep_exclusive(sql, target, shared, out, err);
}

int attached_volumes_hold(const struct snapshot_companions *companions, struct job **out, struct error *err)
{
    AUTO(free_memory) const struct volume **volumes = xcalloc(companions->count + 1, sizeof(void *));
    for (size_t i = 0; i < companions->count; i++) {
        volumes[i] = companions->items[i].object.record;
    }
    return volumes_hold_attached(volumes, companions->count, JOB_VOLUME_RESTORE, out, err);
}
