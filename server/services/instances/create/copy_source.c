/* See copy_source.h. This is also the source "copy" of a new instance. The rows of its snapshots are inserted with the
 * instance's own, so they name the new volumes from the start. */
#include "copy_source.h"

#include "copy_volumes.h"
#include "create.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include "server/model/machines/machine_hardware.h"
#include "server/services/instances/apply/disk_size.h"
#include "server/services/instances/move/root_transfer.h"
#include "server/services/instances/policy/protection_record.h"
#include "server/services/instances/read/disk_usage.h"
#include "server/services/instances/read/snapshot_resolve.h"
#include "server/services/pools/copy_space.h"
#include "server/services/pools/pools.h"
#include "server/services/snapshots/references.h"
#include "server/services/transfer/copied_sources.h"
#include "server/services/transfer/source_claim.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include <string.h>

static int refuse_unfinished(struct error *err)
{
    return error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION,
                         "The source instance is being created or deleted");
}

static int load_others(struct sql *sql, const Covey__V1__InstanceSource *source, struct arena *arena,
                       struct copy_source *out, struct error *err)
{
    if (!source_has_snapshots(source)) {
        return STATUS_OK;
    }
    const struct snapshot_filter filter = {.instance = out->instance->id, .operation = ""};
    return snapshots_load(sql, &filter, arena, &out->others, &out->other_count, err);
}

int copy_source_load(struct sql *sql, const char *project, const Covey__V1__InstanceSource *source, struct arena *arena,
                     struct copy_source *out, struct error *err)
{
    const char *slash = strchr(source->source, '/');
    const char *name = arena_printf(arena, "%.*s", (int)strcspn(source->source, "/"), source->source);
    *out = (struct copy_source){0};
    if (str_empty(name)) {
        return error_invalid(err, "source.source", "Must specify a source instance");
    }
    if (instance_load(sql, !str_empty(source->project) ? source->project : project, name, arena, &out->instance, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    if (out->instance->phase != PHASE_CREATED) {
        return refuse_unfinished(err);
    }
    if (slash != NULL) {
        return snapshot_load(sql, out->instance->id, slash + 1, arena, &out->snapshot, err);
    }
    return load_others(sql, source, arena, out, err);
}

int copy_source_keep(struct sql *sql, const char *operation, enum job_kind kind, const struct copy_source *from,
                     struct error *err)
{
    const struct copied_source source = {JOB_ON_INSTANCE, from->instance->id,
                                         from->snapshot != NULL ? from->snapshot->id : 0};
    return copied_source_add(sql, operation, kind, source, from->other_count > 0, err);
}

int copy_source_load_kept(struct sql *sql, struct op *op, const char *project, const Covey__V1__InstanceSource *source,
                          struct copy_source *out, struct error *err)
{
    struct arena *arena = op_arena(op);
    struct copied_source kept;
    *out = (struct copy_source){0};
    if (copied_source_find(sql, op_uuid(op), &kept, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (kept.id == 0) {
        return copy_source_load(sql, project, source, arena, out, err);
    }
    bool is_needed = false; /* an ephemeral instance that has stopped is not removed in that case */
    if (instance_load_id(sql, kept.id, arena, &out->instance, err) != STATUS_OK ||
        copied_source_is_needed(sql, kept.id, &is_needed, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (out->instance->phase != PHASE_CREATED && !is_needed) {
        return refuse_unfinished(err);
    }
    if (kept.snapshot == 0) {
        return load_others(sql, source, arena, out, err);
    }
    const struct snapshot_filter filter = {.id = kept.snapshot, .instance = kept.id, .operation = ""};
    size_t count = 0;
    if (snapshots_load(sql, &filter, arena, &out->snapshot, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    return count > 0 ? STATUS_OK : error_set(err, STATUS_ABORTED, "The snapshot was deleted meanwhile");
}

struct source_lookup {
    struct op *op;
    struct transfer *transfer;
    const char *project;
    const Covey__V1__InstanceSource *source;
    struct copy_source *out;
};

static int read_rows(struct sql *sql, void *ud, struct error *err)
{
    const struct source_lookup *in = ud;
    return copy_source_load_kept(sql, in->op, in->project, in->source, in->out, err);
}

int copy_source_add_claim(struct job_request *request, enum job_kind kind, const char *project,
                          const Covey__V1__InstanceSource *source, struct op *op, struct error *err)
{
    struct copy_source found = {0};
    struct source_lookup in = {.op = op, .project = project, .source = source, .out = &found};
    struct error why = ERROR_INIT;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_rows, &in, NULL, &why) == STATUS_OK) {
        job_request_add(request, (struct job_claim){.kind = kind, .id = found.instance->id}, op_arena(op));
    } else if (why.code != STATUS_NOT_FOUND && why.code != STATUS_FAILED_PRECONDITION) {
        *err = why;
        return (int)why.code;
    }
    return STATUS_OK;
}

static int read_source(struct sql *sql, void *ud, struct error *err)
{
    const struct source_lookup *in = ud;
    if (read_rows(sql, ud, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->transfer->identity = instance_uuid(in->out->instance);
    return root_transfer_from(sql, in->transfer, in->out->instance, in->out->snapshot, &in->out->spec, err);
}

int copy_source_open(struct transfer *transfer, const char *project, const Covey__V1__InstanceSource *source,
                     const struct job *job, struct copy_source *out, struct error *err)
{
    struct source_lookup in = {transfer->op, transfer, project, source, out};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_source, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* The job before may have given the name to another instance. */
    if (!job_has(job, JOB_COPY, out->instance->id) && !job_has(job, JOB_SEND, out->instance->id)) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
    }
    return STATUS_OK;
}

const char *copy_source_settings(const struct spec *source, struct spec *own, struct arena *arena)
{
    spec_overlay(own, source, arena);
    for (size_t i = 0; i < source->config.count; i++) {
        if (str_prefix(source->config.items[i].key, "volatile.") &&
            !str_eq(source->config.items[i].key, MACHINE_DRIVE_IDS_KEY)) {
            settings_set(&own->config, source->config.items[i].key, NULL, arena);
        }
    }
    const char *image = settings_get(&source->config, "volatile.base_image");
    return image != NULL ? image : "";
}

int copy_source_volume_settings(struct sql *sql, const struct copy_source *from, int64_t instance, struct error *err)
{
    if (from->snapshot != NULL) {
        return sql_exec(sql, err,
                        "UPDATE instances SET volume_settings = (SELECT volume_settings FROM instances_snapshots"
                        " WHERE id = ?2) WHERE id = ?1",
                        "ii", instance, from->snapshot->id);
    }
    if (sql_exec(sql, err,
                 "UPDATE instances SET volume_settings = (SELECT o.volume_settings FROM instances o"
                 " WHERE o.id = ?2) WHERE id = ?1",
                 "ii", instance, from->instance->id) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "UPDATE instances_snapshots SET volume_settings = (SELECT o.volume_settings FROM"
                    " instances_snapshots o WHERE o.instance_id = ?2 AND o.name = instances_snapshots.name)"
                    " WHERE instance_id = ?1",
                    "ii", instance, from->instance->id);
}

/* ---- the source of a new instance ---- */

void copy_source_note(struct copy_source *from, const char *note, struct arena *arena)
{
    from->notes = (const char **)arena_grow(arena, (void *)from->notes, from->note_count, sizeof note);
    from->notes[from->note_count++] = note;
}

static void bind_snapshot_disks(struct copy_source *from, const struct resolved_snapshot *resolved, struct arena *arena)
{
    struct device_set *devices = &from->expanded.devices;
    from->contents = arena_alloc(arena, (devices->count + 1) * sizeof *from->contents);
    disks_keep(devices, &from->instance->expanded.devices); /* a profile may have got a disk since */
    for (const struct resolved_disk *disk = resolved->disks; disk < resolved->disks + resolved->disk_count; disk++) {
        struct device_settings *device = devices_find(devices, disk->device);
        if (disk->volume != NULL && disk_names_volume(device, disk->volume)) {
            disk_set_volume(device, disk->volume->id, arena);
            from->contents[device - devices->items] = disk->content;
        }
    }
}

/* The source is the instance as a restore would leave it. */
static int resolve_snapshot(struct sql *sql, struct copy_source *from, struct spec *own, struct arena *arena,
                            struct error *err)
{
    struct resolved_snapshot resolved;
    int64_t profiles[INSTANCE_PROFILES_MAX];
    if (snapshot_resolve(sql, from->instance, from->snapshot, arena, &resolved, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Covey__V1__InstanceSnapshot *was = resolved.was;
    *own = from->expanded = (struct spec){0};
    settings_from_map(&own->config, was->config, was->n_config, arena);
    devices_from_map(&own->devices, was->devices, was->n_devices, arena);
    from->profiles = was->profiles;
    from->profile_count = was->n_profiles;
    if (profiles_resolve(sql, from->instance->project_id, was->profiles, was->n_profiles, profiles, err) != STATUS_OK ||
        instance_expand(sql, profiles, was->n_profiles, own, &from->expanded, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    bind_snapshot_disks(from, &resolved, arena);
    disks_keep(&own->devices, &from->expanded.devices);
    if (resolved.kept != NULL) {
        copy_source_note(from, arena_printf(arena, "The copy differs from the snapshot. %s", resolved.kept), arena);
    }
    return STATUS_OK;
}

/* Clients repeat the disks that a snapshot shows, even one whose volume is gone and has left its name to another. */
static int adjust_copy(struct sql *sql, struct creation *creation, struct error *err)
{
    const struct copy_source *from = &creation->original;
    struct arena *arena = creation->arena;
    struct device_set shown = {0}, *own = &creation->own.devices;
    if (from->snapshot != NULL) {
        devices_from_map(&shown, from->snapshot->was->devices, from->snapshot->was->n_devices, arena);
    }
    for (const struct device_settings *disk = shown.items; disk < shown.items + shown.count; disk++) {
        const struct volume named = {.pool = settings_get(&disk->options, "pool"),
                                     .name = volume_of_device(disk, arena)};
        const struct device_settings *meant = devices_find(&from->expanded.devices, disk->name);
        if (named.name == NULL || !disk_names_volume(devices_find(own, disk->name), &named) ||
            disk_names_volume(meant, &named)) {
            continue;
        }
        devices_remove(own, disk->name);
        if (meant != NULL) {
            *devices_add(own, disk->name, arena) = *meant;
        }
    }
    return copy_volumes_plan(sql, creation, err);
}

/* The copy gets the configuration, devices and profiles of its source, without the volatile keys. */
static int resolve_copy(struct sql *sql, struct creation *creation, struct error *err)
{
    struct copy_source *from = &creation->original;
    struct arena *arena = creation->arena;
    if (copy_source_load(sql, creation->project, creation->request->source, arena, from, err) != STATUS_OK) {
        return (int)err->code;
    }
    covey_assert(from->instance != NULL);
    if (creation_take_type(creation, from->instance->type, "source", err) != STATUS_OK) {
        return (int)err->code;
    }
    struct spec source = from->instance->own;
    from->expanded = from->instance->expanded;
    from->profiles = from->instance->profiles;
    from->profile_count = from->instance->profile_count;
    if (from->snapshot != NULL && resolve_snapshot(sql, from, &source, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    creation->profiles = from->profiles;
    creation->profile_count = from->profile_count;
    creation->base_image = copy_source_settings(&source, &creation->own, arena);
    const char *record = settings_get(&source.config, PROTECTION_RECORD_KEY);
    creation->protection = from->snapshot != NULL ? protection_record_without_cluster(record, arena) : record;
    creation->architecture = architecture_name((int)from->instance->architecture);
    creation->snapshot_count = from->other_count;
    creation->inherited = from->instance->project_id == creation->project_id ? &from->instance->expanded : NULL;
    return STATUS_OK;
}

struct snapshot_copies {
    const struct copy_source *from;
    int64_t instance;
    const char *operation;
};

/* Snapshots that are measured count from now on, so a copy that cannot fit is refused before it takes any space. */
static int write_snapshot_rows(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct snapshot_copies *in = ud;
    for (size_t i = 0; i < in->from->other_count; i++) {
        char volume[37];
        uuid_new(volume);
        if (sql_exec(sql, err,
                     "INSERT INTO instances_snapshots (instance_id, name, volume, creation_date, expiry_date, "
                     "operation, source_id, instance, bytes)"
                     " SELECT ?1, name, ?2, creation_date, expiry_date, ?3, id, instance, bytes"
                     " FROM instances_snapshots WHERE id = ?4",
                     "issi", in->instance, volume, in->operation, in->from->others[i].id) != STATUS_OK ||
            references_copy(sql, in->from->others[i].id, sql_last_id(sql), err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int insert_snapshots(struct sql *sql, struct creation *creation, int64_t id, const char *operation,
                            struct error *err)
{
    const struct copy_source *from = &creation->original;
    struct snapshot_copies copies = {from, id, operation};
    struct quota_write write = {creation->project, "instance creation", write_snapshot_rows, &copies};
    if (copy_source_keep(sql, operation, JOB_COPY, from, err) != STATUS_OK ||
        quota_write(sql, &write, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((from->instance->project_id != creation->project_id && references_enter_project(sql, id, err) != STATUS_OK) ||
        copy_volumes_insert(sql, creation, id, operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copy_source_volume_settings(sql, from, id, err);
}

static int add_snapshot(struct transfer *transfer, const struct copy_source *from, const struct snapshot *row,
                        struct error *err)
{
    struct arena *arena = op_arena(transfer->op);
    for (size_t i = 0; i < from->other_count; i++) {
        if (from->others[i].id == row->source) {
            struct transfer_part part = root_transfer_snapshot(&from->others[i], from->spec, arena);
            part.target = snapshot_volume(row->volume, transfer->instance, arena);
            transfer_add_snapshot(transfer, part);
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_ABORTED, "Snapshot \"%s\" of the source was deleted meanwhile", row->name);
}

static int plan_snapshots(struct transfer *transfer, const struct instance *instance, const struct copy_source *from,
                          struct error *err)
{
    struct snapshot *rows = NULL;
    size_t count = 0;
    if (disk_size_check(instance, transfer->from, transfer->volume.source, op_arena(transfer->op), err) != STATUS_OK ||
        disk_size_inherit(instance, from->instance, transfer, err) != STATUS_OK ||
        creation_load_snapshots(transfer->op, instance, &rows, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (add_snapshot(transfer, from, &rows[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int write_volumes(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct transfer *root = ud;
    if (transfer_give_up(sql, root, err) != STATUS_OK) {
        return (int)err->code;
    }
    return new_volumes_record(sql, creation_volumes(root), err);
}

static int copy_data(struct transfer *transfer, const struct instance *instance,
                     const Covey__V1__InstanceSource *source, struct error *err)
{
    struct copy_source from;
    /* Only now, because the creation may first have waited for MAAS. */
    struct job_request request = {.wait = JOB_WAIT_USER, .is_nested = true};
    AUTO(job_end) struct job *job = NULL;
    if (copy_source_add_claim(&request, JOB_COPY, instance->project, source, transfer->op, err) != STATUS_OK ||
        job_begin(&request, &job, err) != STATUS_OK ||
        copy_source_open(transfer, instance->project, source, job, &from, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct new_volumes *volumes = creation_volumes(transfer);
    AUTO(job_end) struct job *volume_job = NULL;
    AUTO(source_claim_end)
    struct source_claim claim = {transfer,
                                 job,
                                 JOB_COPY,
                                 from.instance->id,
                                 from.instance->pool_id,
                                 .accepts_inconsistent = source->allow_inconsistent};
    if (plan_snapshots(transfer, instance, &from, err) != STATUS_OK ||
        copy_volumes_load(transfer->op, instance, source, volumes, err) != STATUS_OK ||
        copy_volumes_open(volumes, &claim, &volume_job, err) != STATUS_OK ||
        (volumes->count > 0 && transfer_write(transfer, "volumes", write_volumes, transfer, err) != STATUS_OK) ||
        source_claim_shorten(&claim, err) != STATUS_OK || new_volumes_run(volumes, err) != STATUS_OK ||
        transfer_run_snapshots(transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volumes->count > 0) {
        crash_point("copy:volumes");
    }
    /* The host keeps the root unchanged, so many copies can run at once. With volumes, it must not start in between. */
    if (transfer->from == transfer->member && volumes->count == 0) {
        job_end(&job);
        return transfer_run_volume(transfer, err);
    }
    if (transfer_run_volume(transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    job_end(&job);
    transfer_from_image(transfer, ""); /* the destination only has to choose the volatile keys */
    return transfer_run_volume(transfer, err);
}

/* No snapshot of the copy may lead to a volume that the original writes to. */
static int map_snapshots(struct sql *sql, const struct transfer *transfer, int64_t id, struct error *err)
{
    struct volume_map map = {0};
    new_volumes_map(creation_volumes(transfer), &map);
    if (references_map_volumes(sql, id, &map, err) != STATUS_OK) {
        return (int)err->code;
    }
    return references_keep_attached(sql, id, err);
}

struct copy_destination {
    struct creation *creation;
    Covey__Internal__V1__PoolSpec *pool;
    bool may_clone; /* on the source's member, the copy may share all its data with the source */
};

static int read_destination(struct sql *sql, void *ud, struct error *err)
{
    struct copy_destination *in = ud;
    struct creation *creation = in->creation;
    if (creation_admit(sql, creation, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *original = creation->original.instance;
    if (pool_spec_of(sql, creation->pool_id, original->member, &in->pool, creation->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->may_clone = original->pool_id == creation->pool_id && !str_eq(in->pool->driver, "dir");
    for (size_t i = 0; i < creation->volumes.count && in->may_clone; i++) {
        const struct new_volume *volume = creation->volumes.items[i];
        Covey__Internal__V1__PoolSpec *pool = NULL;
        if (pool_spec_of(sql, volume->request.pool, original->member, &pool, creation->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        in->may_clone = volume->former.pool_id == volume->request.pool && !str_eq(pool->driver, "dir");
    }
    return STATUS_OK;
}

/* `sizes` are those of the root, and then of the volumes. */
static int check_space(const struct copy_destination *in, const struct wanted_size *sizes, uint64_t member,
                       struct error *err)
{
    const struct creation *creation = in->creation;
    const size_t count = creation->volumes.count + 1;
    struct copied_data *data = arena_alloc(creation->arena, count * sizeof *data);
    for (size_t i = 0; i < count; i++) {
        const struct new_volume *volume = i > 0 ? creation->volumes.items[i - 1] : NULL;
        data[i] = (struct copied_data){.member = sizes[i].member, .id = sizes[i].id, .is_disk = sizes[i].is_disk};
        if (volume == NULL) {
            data[i].from_pool = creation->original.instance->pool_id;
            data[i].to_pool = creation->pool_id;
            data[i].instance = creation->original.other_count > 0 ? creation->original.instance->id : 0;
        } else {
            data[i].from_pool = volume->former.pool_id;
            data[i].to_pool = volume->request.pool;
            data[i].volume = volume->request.snapshot == 0 && !volume->request.volume_only ? volume->former.id : 0;
        }
    }
    return copy_space_check(data, count, member, creation->arena, err);
}

/* The transaction reports a request that is not valid. A refresh may need only the differences. */
static int measure_copy(struct creation *creation, struct error *err)
{
    struct copy_destination in = {.creation = creation};
    struct space_demand *demand = &creation->place.space;
    const bool has_choice = creation->place.target == 0 && creation->place.online.count > 1;
    if ((!has_choice && creation->request->source->refresh) ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_destination, &in, NULL, ERROR_IGNORED) != STATUS_OK) {
        return STATUS_OK;
    }
    const struct instance *original = creation->original.instance;
    const struct new_volumes *volumes = &creation->volumes;
    struct wanted_size *sizes = arena_alloc(creation->arena, (volumes->count + 1) * sizeof *sizes);
    sizes[0] = disk_usage_of_root(original, creation->arena).size;
    if (creation->original.snapshot != NULL) {
        sizes[0].id = creation->original.snapshot->volume;
    }
    for (size_t i = 0; i < volumes->count; i++) { /* the present content stands for that of a snapshot */
        const struct volume *volume = &volumes->items[i]->former;
        sizes[i + 1] = (struct wanted_size){volume->member, volume->volume, volume->block};
    }
    if (!has_choice) {
        return check_space(&in, sizes, creation->place.target != 0 ? creation->place.target : original->member, err);
    }
    pool_sizes_ask(sizes, volumes->count + 1, SIZES_CURRENT, creation->arena);
    for (size_t i = 0; i <= volumes->count; i++) {
        space_demand_add(demand, i == 0 ? in.pool->name : volumes->items[i - 1]->pool, sizes[i].bytes, creation->arena);
    }
    if (in.may_clone) {
        space_demand_exempt(demand, original->member, creation->arena);
    }
    space_demand_ask(demand, creation->arena);
    return STATUS_OK;
}

const struct instance_source source_copy = {.has_original = true,
                                            .links_snapshots = true,
                                            .trigger = "copy",
                                            .measure = measure_copy,
                                            .resolve = resolve_copy,
                                            .adjust = adjust_copy,
                                            .insert = insert_snapshots,
                                            .fill = copy_data,
                                            .complete = map_snapshots};
