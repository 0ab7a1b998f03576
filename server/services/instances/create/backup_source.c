/* An uploaded backup as the source of a new instance. The upload is recorded like a volume that the operation creates
 * (server/services/transfer/copies.h), so it is removed however the operation ends. */
#include "backup_source.h"

#include "create.h"
#include "proto/core/size.h"
#include "server/core/base/timestamp.h"
#include "server/model/devices/device_options.h"
#include "server/model/machines/machine_files.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/admission/smbios_uuid.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/policy/protection_record.h"
#include "server/services/instances/rules.h"
#include "server/services/volumes/volumes.h"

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

/* The instance gets a new volatile.uuid, but licenses in its guest may be bound to the former one. */
static int adjust_settings(struct sql *sql, struct creation *creation, struct error *err)
{
    if (creation->type == INSTANCE_TYPE_MACHINE &&
        smbios_uuid_inherit(sql, &creation->backup->was, &creation->own.config, creation->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return place_root_disk(sql, creation, err);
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

static int insert_rows(struct sql *sql, struct creation *creation, int64_t id, const char *operation, struct error *err)
{
    const struct backup_source *from = creation->backup;
    const struct copy_owner owner = {settings_get(&creation->own.config, "volatile.uuid"), creation->project,
                                     creation->name, creation->pool_id};
    if (copy_add(sql, owner, VOLUME_BACKUP, from->member, from->file, operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < from->count; i++) {
        if (insert_snapshot(sql, from->snapshots[i], id, operation, err) != STATUS_OK) {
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
    return transfer_run(transfer, err);
}

const struct instance_source source_backup = {.has_original = true,
                                              .links_snapshots = true,
                                              .leaves_files = true,
                                              .adjust = adjust_settings,
                                              .keep_volatile = keep_identity,
                                              .insert = insert_rows,
                                              .fill = unpack_volumes};
