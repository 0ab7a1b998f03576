/* An uploaded backup as the source of a new instance. The upload is recorded like a volume that the operation creates
 * (server/services/transfer/copies.h), so it is removed however the operation ends. */
#include "backup_source.h"

#include "carried_arrival.h"
#include "covey/v1/backup.pb-c.h"
#include "create.h"
#include "import_overrides.h"
#include "proto/core/size.h"
#include "proto/rpc/refusal.h"
#include "server/core/base/timestamp.h"
#include "server/model/devices/device_options.h"
#include "server/model/machines/machine_files.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/admission/smbios_uuid.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/policy/protection_record.h"
#include "server/services/instances/rules.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/namesakes.h"

/* In the configuration of the stored request. */
#define STORED_LIST "carried"
#define STORED_CHOSEN "chosen." /* followed by a device */

static void set_pool(struct device_set *devices, const char *name, const struct settings *options, const char *pool,
                     struct arena *arena)
{
    struct device_settings *device = devices_add(devices, name, arena);
    for (size_t i = 0; i < options->count; i++) {
        settings_set(&device->options, options->items[i].key, options->items[i].value, arena);
    }
    settings_set(&device->options, "pool", pool, arena);
}

/* A machine's disk cannot shrink, so the root device gets its size, which the project then counts. Returns whether the
 * options have changed. */
static bool fit_size(struct settings *options, int64_t disk_bytes, struct arena *arena)
{
    const char *text = settings_get(options, "size");
    int64_t size = 0;
    if (text == NULL || size_parse(text, &size) != 0 || size == 0 || disk_bytes <= size ||
        disk_bytes - size <= MACHINE_DISK_SLACK_BYTES) {
        return false;
    }
    settings_set(options, "size", arena_printf(arena, "%lldB", (long long)disk_bytes), arena);
    return true;
}

void backup_source_place_root(const struct backup_source *from, const struct device_set *expanded,
                              struct device_set *own, struct arena *arena)
{
    const struct device_settings *root = root_device(expanded);
    struct settings options = {0};
    if (root == NULL) {
        settings_set(&options, "type", "disk", arena);
        settings_set(&options, "path", "/", arena);
        set_pool(own, "root", &options, from->pool, arena);
        return;
    }
    settings_overlay(&options, &root->options, arena);
    if (fit_size(&options, from->disk_bytes, arena) || !str_eq(settings_get(&options, "pool"), from->pool)) {
        set_pool(own, root->name, &options, from->pool, arena);
    }
}

static int place_root_disk(struct sql *sql, struct creation *creation, struct error *err)
{
    const struct backup_source *from = creation->backup;
    struct spec expanded = {0};
    creation->snapshot_count = from->count;
    creation->created_ns = from->created_ns;
    creation->protection =
        protection_record_without_cluster(settings_get(&from->was, PROTECTION_RECORD_KEY), creation->arena);
    if (instance_expand(sql, creation->profile_ids, creation->profile_count, &creation->own, &expanded, creation->arena,
                        err) != STATUS_OK) {
        return (int)err->code;
    }
    backup_source_place_root(from, &expanded.devices, &creation->own.devices, creation->arena);
    return STATUS_OK;
}

/* Such a disk attaches what the request says, also if the file has its volume. */
static bool is_chosen(const struct backup_source *from, const char *device)
{
    return import_overrides_have_any_option(from->overrides, device, "source type");
}

struct settings backup_source_stored(const struct backup_source *from, struct arena *arena)
{
    struct settings out = {0};
    settings_set(&out, STORED_LIST, from->carried_list, arena);
    for (size_t i = 0; from->overrides != NULL && i < from->overrides->n_devices; i++) {
        const char *device = from->overrides->devices[i]->key;
        settings_set(&out, arena_printf(arena, STORED_CHOSEN "%s", device), is_chosen(from, device) ? "true" : NULL,
                     arena);
    }
    return out;
}

static int plan_volumes(struct sql *sql, struct creation *creation, struct error *err)
{
    const struct backup_source *from = creation->backup;
    for (size_t i = 0; i < from->carried.count; i++) {
        const struct carried_volume *volume = &from->carried.items[i];
        struct device_set disks = carried_arrival_disks(volume, &creation->own.devices, creation->arena);
        size_t kept = 0;
        for (size_t k = 0; k < disks.count; k++) {
            struct device_settings *disk = &disks.items[k];
            const char *pool = import_overrides_option(from->overrides, disk->name, "pool");
            if (!str_empty(pool)) {
                settings_set(&disk->options, "pool", pool, creation->arena);
            }
            if (!is_chosen(from, disk->name)) {
                disks.items[kept++] = *disk;
            }
        }
        disks.count = kept;
        /* A pool that the request names counts even if it is the former one. */
        const bool has_pool = kept > 0 && import_overrides_have_any_option(from->overrides, disks.items->name, "pool");
        if (kept > 0 && carried_arrival_add(sql, &creation->volumes, volume, &disks, has_pool ? NULL : from->pool,
                                            &creation->own.devices, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The instance gets a new volatile.uuid, but licenses in its guest may be bound to the former one. */
static int adjust_settings(struct sql *sql, struct creation *creation, struct error *err)
{
    if (creation->type == INSTANCE_TYPE_MACHINE &&
        smbios_uuid_inherit(sql, &creation->backup->was, &creation->own.config, creation->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return place_root_disk(sql, creation, err) == STATUS_OK ? plan_volumes(sql, creation, err) : (int)err->code;
}

static void keep_identity(struct sql *sql, struct creation *creation)
{
    const struct backup_source *from = creation->backup;
    struct settings *config = &creation->own.config;
    const char *guest = settings_get(&from->was, GUEST_ID_KEY);
    for (size_t i = 0; i < from->was.count; i++) {
        const struct setting *one = &from->was.items[i];
        /* A MAC address that is in use belongs to the original, which still exists. */
        if (config_is_mac_key(one->key) && device_is_mac(one->value) && !instance_mac_taken(sql, one->value)) {
            settings_set(config, one->key, one->value, creation->arena);
        }
    }
    if (!from->renamed && guest != NULL) { /* it is the same machine, so cloud-init must not run again */
        settings_set(config, GUEST_ID_KEY, guest, creation->arena);
    }
    settings_set(config, "volatile.base_image", settings_get(&from->was, "volatile.base_image"), creation->arena);
}

static int insert_snapshot(struct sql *sql, Covey__V1__InstanceSnapshot *was, int64_t id, const char *operation,
                           struct error *err)
{
    struct snapshot row = {.name = was->name, .instance_id = id, .was = was};
    if (timestamp_read(was->created_at, "created_at", &row.created_ns, err) != STATUS_OK ||
        timestamp_read(was->expires_at, "expires_at", &row.expires_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = snapshot_insert(sql, &row, operation, err);
    if (status == STATUS_ALREADY_EXISTS) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup's index.yaml names snapshot \"%s\" twice", row.name);
    }
    return status;
}

static int check_namesakes(struct sql *sql, const struct creation *creation, struct error *err)
{
    const struct device_set *all = &creation->expanded.devices;
    const struct disk_user user = {.project = creation->project_id, .member = creation->place.member};
    for (const struct device_settings *disk = all->items; disk < all->items + all->count; disk++) {
        if (is_chosen(creation->backup, disk->name)) {
            continue;
        }
        const int status = namesake_check(sql, &user, disk, DISK_FROM_FILE, creation->arena, err);
        if (status == STATUS_FAILED_PRECONDITION) {
            error_hint_shell(err,
                             "[to attach it to both, add --share-volumes, or ]detach it until the import has ended");
            return error_hint_shell(err, "to attach another volume, add -d %s,source=VOLUME", disk->name);
        }
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

static int insert_rows(struct sql *sql, struct creation *creation, int64_t id, const char *operation, struct error *err)
{
    const struct backup_source *from = creation->backup;
    const struct copy_owner owner = {settings_get(&creation->own.config, "volatile.uuid"), creation->project,
                                     creation->name, creation->pool_id};
    if ((from->is_import && !from->shares_volumes && check_namesakes(sql, creation, err) != STATUS_OK) ||
        copy_add(sql, owner, VOLUME_BACKUP, from->member, from->file, operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < from->count; i++) {
        if (insert_snapshot(sql, carried_arrival_map(&creation->volumes, from->snapshots[i]), id, operation, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < from->volume_count; i++) {
        const struct backup_volume_settings *one = &from->volumes[i];
        if (volume_settings_write(sql, id, one->snapshot, &one->config, one->description, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

struct unpacking {
    struct transfer *root;
    const struct instance *instance;
    struct carried_volumes carried;
};

/* The disks of a planned volume have its new name, and are not bound yet. */
static const struct device_settings *find_planned_disk(const struct instance *instance,
                                                       const struct carried_volume *volume)
{
    for (size_t i = 0; i < volume->disks.count; i++) {
        const struct device_settings *disk = devices_find(&instance->expanded.devices, volume->disks.items[i].name);
        if (disk_volume(disk) == DISK_GONE) {
            return disk;
        }
    }
    return NULL;
}

static int write_volumes(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct unpacking *in = ud;
    struct new_volumes *set = creation_volumes(in->root);
    set->count = 0;
    for (size_t i = 0; i < in->carried.count; i++) {
        const struct carried_volume *volume = &in->carried.items[i];
        const struct device_settings *disk = find_planned_disk(in->instance, volume);
        struct new_volume *added = NULL;
        if (disk == NULL) {
            continue;
        }
        if (new_volumes_add(sql, set, &volume->former, settings_get(&disk->options, "pool"), &added, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
        added->request.name = (char *)volume_of_device(disk, set->arena);
        if (carried_arrival_begin(sql, set, added, volume, in->root, err) != STATUS_OK) {
            return (int)err->code;
        }
        transfer_from_backup(&added->task.transfer, in->root->upload);
        added->task.transfer.carried = volume->number;
    }
    if (transfer_give_up(sql, in->root, err) != STATUS_OK) { /* the volumes of earlier attempts */
        return (int)err->code;
    }
    return new_volumes_record(sql, set, err);
}

static void report_namesakes(struct op *op, const struct instance *instance, const struct settings *stored)
{
    const struct device_set *all = &instance->expanded.devices;
    for (size_t i = 0; i < all->count; i++) {
        const char *key = arena_printf(op_arena(op), STORED_CHOSEN "%s", all->items[i].name);
        if (disk_volume(&all->items[i]) > 0 && settings_get(stored, key) == NULL) {
            carried_arrival_report_namesakes(op, &(struct device_set){.items = &all->items[i], .count = 1},
                                             "The backup");
        }
    }
}

static int unpack_carried(struct transfer *root, const struct instance *instance, struct error *err)
{
    struct unpacking in = {.root = root, .instance = instance};
    struct settings stored = {0};
    const Covey__V1__CreateInstanceRequest *request = (const Covey__V1__CreateInstanceRequest *)op_request(
        root->op, &covey__v1__create_instance_request__descriptor, err);
    if (request == NULL) {
        return (int)err->code;
    }
    settings_from_map(&stored, request->config, request->n_config, op_arena(root->op));
    if (carried_volumes_parse(settings_get(&stored, STORED_LIST), op_arena(root->op), &in.carried, err) != STATUS_OK ||
        (in.carried.count > 0 && transfer_write(root, "volumes", write_volumes, &in, err) != STATUS_OK) ||
        new_volumes_run(creation_volumes(root), err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.carried.count > 0) {
        crash_point("import:volumes");
    }
    carried_arrival_report(root->op, creation_volumes(root));
    report_namesakes(root->op, instance, &stored);
    return STATUS_OK;
}

static int unpack_volumes(struct transfer *transfer, const struct instance *instance,
                          const Covey__V1__InstanceSource *source, struct error *err)
{
    struct snapshot *rows = NULL;
    size_t count = 0;
    if (creation_load_snapshots(transfer->op, instance, &rows, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    transfer_from_backup(transfer, source->source);
    for (size_t i = 0; i < count; i++) {
        Covey__Internal__V1__VolumeSpec *target =
            snapshot_volume(rows[i].volume, transfer->instance, op_arena(transfer->op));
        transfer_add_snapshot(transfer, (struct transfer_part){.name = rows[i].name, .target = target});
    }
    return unpack_carried(transfer, instance, err) == STATUS_OK ? transfer_run(transfer, err) : (int)err->code;
}

static int bind_snapshots(struct sql *sql, const struct transfer *transfer, int64_t id, struct error *err)
{
    return references_bind_disks(sql, id, err);
}

const struct instance_source source_backup = {.has_original = true,
                                              .links_snapshots = true,
                                              .leaves_files = true,
                                              .adjust = adjust_settings,
                                              .keep_volatile = keep_identity,
                                              .insert = insert_rows,
                                              .fill = unpack_volumes,
                                              .complete = bind_snapshots};
