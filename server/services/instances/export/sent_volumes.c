/* See sent_volumes.h. */
#include "sent_volumes.h"

#include "server/services/instances/create/carried_volumes.h"
#include "server/services/instances/create/copy_volumes.h"
#include "server/services/instances/read/snapshot_resolve.h"
#include "server/services/transfer/copied_sources.h"
#include "server/services/volumes/devices.h"

struct sent_volume {
    struct volume *volume;
    int64_t content; /* the row of the snapshot that is sent in its place, or 0 */
    struct transfer transfer;
};

struct opening {
    struct sent_volumes *sent;
    struct arena *arena;
    struct instance instance; /* with the devices of the snapshot, if one is sent */
};

static void add_volume(struct opening *in, struct volume *volume, int64_t content)
{
    struct sent_volumes *sent = in->sent;
    for (size_t i = 0; i < sent->carried.count; i++) {
        if (sent->items[i].volume->id == volume->id) {
            return;
        }
    }
    sent->items = arena_grow(in->arena, sent->items, sent->carried.count, sizeof *sent->items);
    sent->items[sent->carried.count++] = (struct sent_volume){.volume = volume, .content = content};
}

/* A volume that the snapshot includes was the instance's own then. Any other is sent as it is now. */
static int add_volumes_of_snapshot(struct sql *sql, struct opening *in, const struct volume *own, size_t count,
                                   struct error *err)
{
    const struct copy_source *from = in->sent->from;
    struct resolved_snapshot resolved;
    if (snapshot_resolve(sql, from->instance, from->snapshot, in->arena, &resolved, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->instance.own.devices = (struct device_set){0};
    devices_from_map(&in->instance.own.devices, resolved.was->devices, resolved.was->n_devices, in->arena);
    in->instance.expanded.devices = snapshot_devices(resolved.was, in->arena);
    for (const struct resolved_disk *disk = resolved.disks; disk < resolved.disks + resolved.disk_count; disk++) {
        if (disk->volume != NULL && (disk->content != 0 || volumes_contain(own, count, disk->volume->id))) {
            add_volume(in, disk->volume, disk->content);
        }
    }
    return STATUS_OK;
}

static int read_own(struct sql *sql, void *ud, struct error *err)
{
    struct opening *in = ud;
    const struct copy_source *from = in->sent->from;
    struct volume *own = NULL;
    size_t count = 0;
    in->sent->items = NULL;
    in->sent->carried.count = 0;
    if (carried_volumes_find(sql, from->instance, in->arena, &own, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (from->snapshot != NULL) {
        return add_volumes_of_snapshot(sql, in, own, count, err);
    }
    for (size_t i = 0; i < count; i++) {
        add_volume(in, &own[i], 0);
    }
    return carried_volumes_report_others(sql, from->instance, in->sent->with_snapshots, "The transfer",
                                         in->sent->root->op, err);
}

static int plan_volume(struct sql *sql, const struct opening *in, struct sent_volume *one, json_t *list,
                       struct error *err)
{
    const struct transfer *root = in->sent->root;
    const struct volume_snapshot_filter filter = {.id = one->content, .volume = one->volume->id, .operation = ""};
    const bool has_snapshots = in->sent->with_snapshots && in->sent->from->snapshot == NULL;
    const struct copied_source kept = {JOB_ON_VOLUME, one->volume->id, one->content};
    struct volume_snapshot *snapshots = NULL;
    Covey__Internal__V1__VolumeSpec *spec = NULL;
    size_t count = 0;
    if (volume_load(sql, kept.id, in->arena, &one->volume, err) != STATUS_OK ||
        volume_spec(sql, one->volume, in->arena, &spec, err) != STATUS_OK ||
        volume_snapshots_load(sql, &filter, in->arena, &snapshots, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (one->volume->member != root->from || (one->content != 0 && count == 0)) {
        return error_set(err, STATUS_ABORTED, "Storage volume \"%s\" was changed meanwhile: try again",
                         one->volume->name);
    }
    if (one->content != 0) {
        one->volume->config = snapshots->config;
        spec = volume_snapshot_spec(snapshots, spec, in->arena);
    }
    count = has_snapshots ? count : 0;
    transfer_init(&one->transfer, root->op);
    if (transfer_from_member(sql, &one->transfer, root->from, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        transfer_add_snapshot(&one->transfer, volume_task_snapshot(&snapshots[i], spec, in->arena));
    }
    one->transfer.volume.config = one->volume->config;
    one->transfer.volume.description = one->volume->description;
    json_array_append_new(list, carried_volume_describe(&in->instance, one->volume, snapshots, count, in->arena));
    const char *key = arena_printf(in->arena, "%zu", json_array_size(list));
    return copied_source_add_volume(sql, op_uuid(root->op), key, kept, has_snapshots, err);
}

static int write_planned(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct opening *in = ud;
    struct migration_carried *carried = &in->sent->carried;
    json_auto_t *list = json_array();
    carried->volumes = (struct transfer **)arena_alloc(in->arena, carried->count * sizeof(void *));
    for (size_t i = 0; i < carried->count; i++) {
        if (plan_volume(sql, in, &in->sent->items[i], list, err) != STATUS_OK) {
            return (int)err->code;
        }
        carried->volumes[i] = &in->sent->items[i].transfer;
    }
    carried->list = carried_json_text(list, in->arena);
    return STATUS_OK;
}

/* The offer has only a snapshot's own devices, and the profiles there know nothing of the new volumes. */
static void adopt_profile_disks(const struct opening *in, Covey__V1__InstanceSnapshot *was)
{
    const struct device_set expanded = snapshot_devices(was, in->arena);
    struct device_set own = {0};
    devices_from_map(&own, was->devices, was->n_devices, in->arena);
    for (const struct device_settings *disk = expanded.items; disk < expanded.items + expanded.count; disk++) {
        for (size_t i = 0; i < in->sent->carried.count; i++) {
            if (disk_names_volume(disk, in->sent->items[i].volume)) {
                devices_add(&own, disk->name, in->arena)->options = disk->options;
            }
        }
    }
    was->devices =
        devices_to_map(&own, &covey__v1__instance_snapshot__devices_entry__descriptor, &was->n_devices, in->arena);
}

int sent_volumes_open(struct sent_volumes *sent, struct job **job, struct error *err)
{
    struct opening in = {sent, op_arena(sent->root->op), *sent->from->instance};
    struct job_request claims = {.wait = JOB_WAIT_USER, .is_nested = true};
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_own, &in, NULL, err);
    if (status != STATUS_OK || sent->carried.count == 0) {
        return status;
    }
    for (size_t i = 0; i < sent->carried.count; i++) {
        const struct volume *volume = sent->items[i].volume;
        if (copy_volumes_bring(volume, sent->root->from, in.arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        job_request_add(&claims, (struct job_claim){.kind = JOB_VOLUME_COPY, .id = volume->id}, in.arena);
    }
    if (job_begin(&claims, job, err) != STATUS_OK ||
        transfer_write(sent->root, "volumes", write_planned, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < sent->root->snapshot_count; i++) {
        adopt_profile_disks(&in, sent->root->snapshots[i].was);
    }
    return STATUS_OK;
}

void sent_volumes_report(const struct sent_volumes *sent)
{
    json_auto_t *list = json_array();
    for (size_t i = 0; i < sent->carried.sent_count; i++) {
        const struct volume *volume = sent->items[sent->carried.sent[i]].volume;
        json_array_append_new(list, json_pack("{s:s, s:s, s:s}", "pool", volume->pool, "name", volume->name, "location",
                                              volume->member_name));
    }
    if (json_array_size(list) > 0) {
        op_set_metadata(sent->root->op, "volumes", json_incref(list));
    }
}
