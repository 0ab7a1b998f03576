/* An uploaded disk, OVA or backup of Proxmox VE as the source of a new instance. The first drive becomes the root
 * volume, and the others custom volumes. Those are recorded like the upload (server/services/transfer/copies.h) until
 * the write that completes the instance stores and attaches them, so a failure leaves nothing. */
#include "disk_source.h"

#include "create.h"
#include "foreign_nics.h"
#include "foreign_profiles.h"
#include "proto/core/hint.h"
#include "server/cluster/agents.h"
#include "server/core/base/restrictions.h"
#include "server/model/keys/project_name.h"
#include "server/model/keys/size_text.h"
#include "server/model/syntax.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/admission/smbios_uuid.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/import.h"
#include <string.h>

typedef Covey__Internal__V1__RestoreInstanceRequest Upload;
typedef Covey__Internal__V1__ForeignMachine Machine;

static const Upload *upload_of(const struct creation *creation)
{
    return (const Upload *)creation->stored;
}

static const Upload *load_upload(struct op *op, struct error *err)
{
    return (const Upload *)op_request(op, &covey__internal__v1__restore_instance_request__descriptor, err);
}

/* ---- the drives after the first ---- */

struct drives {
    const Machine *machine;
    const struct instance *instance;
    const char *attempt; /* a UUID, from which those of the volumes are derived */
    struct arena *arena;
    struct transfer *transfer; /* of the root; NULL before the operation */
    Covey__Internal__V1__VolumeSpec **specs;
};

static const char *device_name(const struct drives *in, size_t index)
{
    size_t number = 0;
    if (!str_empty(in->machine->drives[index]->name)) {
        return in->machine->drives[index]->name;
    }
    for (size_t i = 1; i <= index; i++) {
        number += in->machine->drives[i]->cd == in->machine->drives[index]->cd;
    }
    return arena_printf(in->arena, "%s%zu", in->machine->drives[index]->cd ? "cd" : "disk", number);
}

static int compose_volume(struct sql *sql, const struct drives *in, size_t index, struct volume *out, struct error *err)
{
    enum { KEPT_ID_BYTES = 32 };
    const struct instance *instance = in->instance;
    const Covey__Internal__V1__ForeignDrive *drive = in->machine->drives[index];
    const struct device_settings *root = root_device(&instance->expanded.devices);
    const char *device = device_name(in, index), *pool = settings_get(&root->options, "pool");
    const char *name =
        arena_printf(in->arena, "%.*s-%s", VOLUME_NAME_BYTES_MAX - 1 - (int)strlen(device), instance->name, device);
    struct volume_import import = {.place = {pool, instance->project, name, instance->member},
                                   .description = "",
                                   .content = in->machine->container ? "filesystem"
                                              : drive->cd            ? "iso"
                                                                     : "block"};
    if (drive->disk->bytes > 0) {
        settings_set(&import.config, "size", size_text(drive->disk->bytes, in->arena), in->arena);
    }
    if (volume_import_compose(sql, &import, in->arena, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->pool = pool;
    out->volume = arena_printf(in->arena, "%.*s%04zx", KEPT_ID_BYTES, in->attempt, index);
    return STATUS_OK;
}

static void attach_drive(const struct drives *in, size_t index, const struct volume *volume, struct device_set *devices)
{
    const Covey__Internal__V1__ForeignDrive *drive = in->machine->drives[index];
    struct settings *options = &devices_add(devices, device_name(in, index), in->arena)->options;
    settings_from_map(options, drive->options, drive->n_options, in->arena);
    settings_set(options, "type", "disk", in->arena);
    settings_set(options, "pool", volume->pool, in->arena);
    settings_set(options, "source", volume->name, in->arena);
    settings_set(options, "io.bus", foreign_drive_bus(in->machine, index), in->arena);
    if (in->machine->container) {
        settings_set(options, "path", arena_printf(in->arena, "/%s", drive->disk->part), in->arena);
    }
    if (drive->read_only) {
        settings_set(options, "readonly", "true", in->arena);
    }
}

/* Inserts the volumes into *volumes and the database, and admits the instance with their devices as *next. */
static int add_drives(struct sql *sql, const struct drives *in, struct volume **volumes, struct instance *next,
                      struct error *err)
{
    *volumes = arena_alloc(in->arena, in->machine->n_drives * sizeof **volumes);
    *next = *in->instance;
    next->own = (struct spec){0};
    spec_overlay(&next->own, &in->instance->own, in->arena);
    for (size_t i = 1; i < in->machine->n_drives; i++) {
        struct volume *volume = &(*volumes)[i];
        const struct volume_admission admission = {
            .next = volume, .inherited = &volume->config, .project = next->project, .external = true};
        if (compose_volume(sql, in, i, volume, err) != STATUS_OK) {
            return (int)err->code;
        }
        const int status = volume_name_free(sql, volume, err);
        if (status == STATUS_ALREADY_EXISTS) {
            error_hint(err, "delete or rename that volume, or give the instance another name");
        }
        if (status != STATUS_OK || volume_admit(sql, &admission, err) != STATUS_OK ||
            volume_insert(sql, volume, 0, err) != STATUS_OK) {
            return error_prefix(err, "Volume \"%s\"", volume->name);
        }
        attach_drive(in, i, volume, &next->own.devices);
    }
    const struct admission admission = {.change = "instance creation", .now = in->instance, .next = next};
    return admission_check(sql, &admission, in->arena, err);
}

/* Refuses now what would be refused after the conversion. */
static int try_drives(struct sql *sql, const struct drives *in, struct error *err)
{
    struct volume *volumes = NULL;
    struct instance next;
    int status = add_drives(sql, in, &volumes, &next, err);
    for (size_t i = 1; i < in->machine->n_drives && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, "DELETE FROM storage_volumes WHERE id = ?1", "i", volumes[i].id);
    }
    return status;
}

static int write_records(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct drives *in = ud;
    const struct transfer *transfer = in->transfer;
    if (transfer_give_up(sql, transfer, err) != STATUS_OK) { /* the volumes of earlier attempts */
        return (int)err->code;
    }
    for (size_t i = 1; i < in->machine->n_drives; i++) {
        struct volume volume;
        if (compose_volume(sql, in, i, &volume, err) != STATUS_OK ||
            volume_spec(sql, &volume, in->arena, &in->specs[i], err) != STATUS_OK ||
            copy_add(sql, transfer->owner, VOLUME_CUSTOM, transfer->member, volume.volume, op_uuid(transfer->op),
                     err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* The disks of a VMA file are interleaved in one stream, so one request converts them all. */
static int convert_together(const struct drives *in, struct error *err)
{
    const size_t count = in->machine->n_drives - 1;
    Covey__Internal__V1__UnpackBackupRequest **requests = arena_alloc(in->arena, count * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        requests[i] = arena_alloc(in->arena, sizeof *requests[i]);
        covey__internal__v1__unpack_backup_request__init(requests[i]);
        requests[i]->id = (char *)in->transfer->upload;
        requests[i]->custom = true;
        requests[i]->target = in->specs[i + 1];
        requests[i]->disk = in->machine->drives[i + 1]->disk;
    }
    requests[0]->others = requests + 1;
    requests[0]->n_others = count - 1;
    return agent_unpack_backup(to_agent_as_leader(in->transfer->member, in->arena, TRANSFER_MS), requests[0], NULL,
                               err);
}

static int convert_drives(struct drives *in, struct error *err)
{
    const struct transfer *root = in->transfer;
    in->specs = arena_alloc(in->arena, in->machine->n_drives * sizeof(void *));
    if (transfer_write(root, "drives", write_records, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    copies_remove(root->owner.uuid);
    if (in->machine->proxmox && !in->machine->container) {
        return convert_together(in, err);
    }
    for (size_t i = 1; i < in->machine->n_drives; i++) {
        struct transfer transfer;
        transfer_init(&transfer, root->op);
        transfer_to_custom(&transfer, root->member, root->owner, in->specs[i]);
        transfer_from_uploaded_disk(&transfer, root->upload, in->machine->drives[i]->disk);
        if (transfer_run(&transfer, err) != STATUS_OK) {
            return error_prefix(err, "Drive \"%s\"", device_name(in, i));
        }
    }
    return STATUS_OK;
}

static void note_name(const Upload *upload, const struct instance *instance, struct foreign_notes *notes)
{
    struct error why = ERROR_INIT;
    const char *former = upload->foreign->name;
    if (upload->random_name && !str_empty(former) && instance_name_check(former, &why) != STATUS_OK) {
        foreign_notes_add(notes, FOREIGN_NOTE_OTHER,
                          "The name is random, because \"%s\" is not allowed (%s); change it with: covey rename %s "
                          "NAME%s",
                          former, why.text, instance->name, project_option(instance->project, notes->arena));
    }
}

/* Adds the key with the notes to the complete instance. */
static int add_notes(struct sql *sql, const Upload *upload, struct instance *instance, struct arena *arena,
                     struct error *err)
{
    struct spec profiles = {0};
    struct foreign_nics nics = {upload->foreign, upload->overrides, &profiles.devices, arena, NULL, instance->member};
    struct foreign_notes notes = {.arena = arena};
    if (instance_expand(sql, instance->profile_ids, instance->profile_count, &(struct spec){0}, &profiles, arena,
                        err) != STATUS_OK ||
        foreign_nics_find_lans(sql, &nics, instance->project_id, err) != STATUS_OK) {
        return (int)err->code;
    }
    foreign_note_settings(upload->foreign, upload->overrides, instance, &notes);
    foreign_profiles_note(upload->foreign, upload->overrides, &profiles, instance, &notes);
    note_name(upload, instance, &notes);
    foreign_nics_note(sql, &nics, instance, &notes);
    settings_set(&instance->own.config, FOREIGN_NOTES_KEY, foreign_notes_text(&notes, SETTING_VALUE_MAX), arena);
    return STATUS_OK;
}

static int store_drives(struct sql *sql, const struct transfer *transfer, int64_t id, struct error *err)
{
    const Upload *upload = load_upload(transfer->op, err);
    struct arena *arena = op_arena(transfer->op);
    struct instance *now = NULL, next;
    struct volume *volumes = NULL, *stored = NULL;
    if (upload == NULL || instance_load_id(sql, id, arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct drives in = {upload->foreign, now, transfer->id, arena};
    if (add_drives(sql, &in, &volumes, &next, err) != STATUS_OK ||
        add_notes(sql, upload, &next, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 1; i < in.machine->n_drives; i++) {
        if (copy_claim(sql, volumes[i].volume, op_uuid(transfer->op), err) != STATUS_OK ||
            volume_load(sql, volumes[i].id, arena, &stored, err) != STATUS_OK) {
            return (int)err->code;
        }
        volume_lifecycle(op_requestor(transfer->op), "storage-volume-created", stored, NULL, NULL);
    }
    if (spec_replace(sql, "instance", id, &now->own, &next.own, err) != STATUS_OK) {
        return (int)err->code;
    }
    return disks_bind(sql, id, false, err);
}

/* ---- the source ---- */

/* Ordinary guests of Proxmox VE have these keys, and work without them. foreign_note_settings() names them. */
static int drop_low_level(struct sql *sql, struct creation *creation, struct error *err)
{
    struct settings *config = &creation->own.config;
    const char *rule = creation->type == INSTANCE_TYPE_MACHINE ? "restricted.virtual-machines.lowlevel"
                                                               : "restricted.containers.lowlevel";
    bool is_blocked = false;
    if (project_blocks_for(sql, creation->project_id, !creation->admin, rule, &is_blocked, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_blocked) {
        settings_set(config, "boot.host_shutdown_timeout", NULL, creation->arena);
        settings_set(config, "raw.idmap", NULL, creation->arena);
    }
    if (is_blocked && !str_eq(settings_get(config, "limits.memory.swap"), "false")) {
        settings_set(config, "limits.memory.swap", NULL, creation->arena);
    }
    return STATUS_OK;
}

static int add_hardware(struct sql *sql, struct creation *creation, struct error *err)
{
    const Upload *upload = upload_of(creation);
    struct spec profiles = {0};
    const struct foreign_nics nics = {
        upload->foreign,        upload->overrides, &profiles.devices, creation->arena, NULL,
        creation->place.target, !creation->admin};
    if (instance_expand(sql, creation->profile_ids, creation->profile_count, &(struct spec){0}, &profiles,
                        creation->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    foreign_add_settings(upload->foreign, upload->pool, &profiles.devices, &creation->own, creation->arena);
    if (smbios_uuid_keep_own(sql, 0, &(struct settings){0}, &creation->own.config, creation->arena, err) != STATUS_OK ||
        drop_low_level(sql, creation, err) != STATUS_OK) {
        return (int)err->code;
    }
    foreign_profiles_mask(upload->foreign, upload->overrides, &profiles, &creation->own, creation->arena);
    return foreign_nics_add(sql, &nics, creation->project_id, &creation->own.devices, err);
}

static void keep_addresses(struct sql *sql, struct creation *creation)
{
    struct spec profiles = {0};
    const struct foreign_nics nics = {upload_of(creation)->foreign, NULL, &profiles.devices, creation->arena, NULL};
    /* add_hardware() has read the same rows in this transaction. */
    if (instance_expand(sql, creation->profile_ids, creation->profile_count, &(struct spec){0}, &profiles,
                        creation->arena, ERROR_IGNORED) == STATUS_OK) {
        foreign_nics_keep_addresses(sql, &nics, &creation->own.config);
    }
}

static int insert_rows(struct sql *sql, struct creation *creation, int64_t id, const char *operation, struct error *err)
{
    const Upload *upload = upload_of(creation);
    struct instance *instance = NULL;
    if (instance_load_id(sql, id, creation->arena, &instance, err) != STATUS_OK ||
        try_drives(sql, &(struct drives){upload->foreign, instance, operation, creation->arena}, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copy_add(sql, instance_owner(instance), VOLUME_BACKUP, upload->member, upload->file, operation, err);
}

static int convert_disks(struct transfer *transfer, const struct instance *instance,
                         const Covey__V1__InstanceSource *source, struct error *err)
{
    const Upload *upload = load_upload(transfer->op, err);
    if (upload == NULL) {
        return (int)err->code;
    }
    struct drives drives = {upload->foreign, instance, transfer->id, op_arena(transfer->op), transfer};
    transfer_from_uploaded_disk(transfer, upload->file, upload->foreign->drives[0]->disk);
    if (upload->foreign->n_drives > 1 && convert_drives(&drives, err) != STATUS_OK) {
        return (int)err->code;
    }
    return transfer_run(transfer, err);
}

const struct instance_source source_disks = {.leaves_files = true,
                                             .adjust = add_hardware,
                                             .keep_volatile = keep_addresses,
                                             .insert = insert_rows,
                                             .fill = convert_disks,
                                             .complete = store_drives};

/* ---- the operation ---- */

struct imported {
    const Upload *upload;
    struct arena *arena;
    struct instance *instance;
    struct volume *volumes;
    size_t volume_count;
};

static int read_imported(struct sql *sql, void *ud, struct error *err)
{
    struct imported *in = ud;
    if (instance_load(sql, in->upload->project, in->upload->name, in->arena, &in->instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volumes_attached(sql, in->instance->project_id, in->instance->member, &in->instance->own.devices, in->arena,
                            &in->volumes, &in->volume_count, err);
}

static void publish_notes(struct op *op, const struct instance *instance)
{
    json_t *notes = json_array();
    char *rest = arena_strdup(op_arena(op), settings_get(&instance->own.config, FOREIGN_NOTES_KEY));
    for (const char *line; (line = strsep(&rest, "\n")) != NULL;) {
        json_array_append_new(notes, json_string(line));
    }
    op_set_metadata(op, "notes", notes);
}

static int run_import(struct op *op, struct error *err)
{
    Covey__V1__CreateInstanceRequest request = COVEY__V1__CREATE_INSTANCE_REQUEST__INIT;
    Covey__V1__InstanceSource source = COVEY__V1__INSTANCE_SOURCE__INIT;
    struct imported result = {.arena = op_arena(op)};
    result.upload = load_upload(op, err);
    if (result.upload == NULL) {
        return (int)err->code;
    }
    source.type = SOURCE_DISKS;
    request.project = result.upload->project;
    request.name = result.upload->name;
    request.source = &source;
    if (creation_run(op, &request, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_imported, &result, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < result.volume_count; i++) {
        volume_describe(volume_url(&result.volumes[i], "custom", result.arena), result.volumes[i].project);
        volume_name_follow(&result.volumes[i]);
    }
    publish_notes(op, result.instance);
    return STATUS_OK;
}

const struct op_kind instance_import_kind = {
    .type = KIND_MACHINE_IMPORT, .description = "Importing virtual machine", .class = OP_TASK, .run = run_import};
const struct op_kind container_import_kind = {
    .type = KIND_CONTAINER_IMPORT, .description = "Importing container", .class = OP_TASK, .run = run_import};
