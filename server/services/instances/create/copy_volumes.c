/* See copy_volumes.h. The copy's disks name its new volumes from the start, and copied_sources.h has their sources. */
#include "copy_volumes.h"

#include "proto/core/hint.h"
#include "server/core/base/project.h"
#include "server/services/snapshots/references.h"
#include "server/services/transfer/copied_sources.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/own.h"
#include "server/services/volumes/remote.h"
#include <string.h>

/* ---- for refreshes too ---- */

static bool leaves_out_snapshots(const Covey__V1__InstanceSource *source)
{
    return !source_has_snapshots(source) || strchr(source->source, '/') != NULL;
}

const char *copy_volumes_choose_pool(const struct volume *volume, const struct instance *source,
                                     const struct device_set *devices)
{
    const struct device_settings *root = root_device(devices);
    const char *pool = root != NULL ? settings_get(&root->options, "pool") : NULL;
    return volume->pool_id == source->pool_id && !str_empty(pool) ? pool : volume->pool;
}

int copy_volumes_complete_plan(struct sql *sql, const struct new_volumes *set, struct new_volume *volume,
                               const char *device, const Covey__V1__InstanceSource *source, struct error *err)
{
    const struct volume_snapshot_filter all = {.volume = volume->former.id, .operation = ""};
    struct volume_snapshot *snapshots = NULL;
    volume->device = device;
    volume->request.volume_only = leaves_out_snapshots(source);
    if (volume->request.refreshed != 0) { /* only the operation finds out which snapshots it adds */
        return STATUS_OK;
    }
    if (!volume->request.volume_only &&
        volume_snapshots_load(sql, &all, set->arena, &snapshots, &volume->snapshot_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    volume->snapshots = snapshots;
    return new_volumes_choose_name(sql, set, volume, device, volume->former.project_id != volume->request.project, err);
}

void copy_volumes_note(const struct new_volumes *set, json_t *notes)
{
    for (size_t i = 0; i < set->count; i++) {
        const struct new_volume *volume = set->items[i];
        json_array_append_new(notes, json_sprintf("Storage volume %s/%s copied to %s/%s", volume->former.pool,
                                                  volume->former.name, volume->pool, volume->request.name));
    }
}

int copy_volumes_keep(struct sql *sql, const struct new_volumes *set, const char *operation, struct error *err)
{
    for (size_t i = 0; i < set->count; i++) {
        const struct new_volume *volume = set->items[i];
        const struct copied_source source = {JOB_ON_VOLUME, volume->former.id, volume->request.snapshot};
        if (copied_source_add_volume(sql, operation, volume->device, source, !volume->request.volume_only, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- the request for a new copy ---- */

struct planning {
    struct creation *creation;
    struct copy_source *from;
    struct spec expanded; /* of the copy, while its disks still name the source's volumes */
    int64_t project;      /* whose volumes the copy uses */
};

/* A volume that the snapshot includes was the instance's own then. A request for volumes.follow=true applies to the
 * source too, so that a volume which that keeps per member can be copied. */
static int find_relation(struct sql *sql, const struct planning *in, const struct volume *volume, int64_t content,
                         enum volume_relation *out, struct error *err)
{
    struct spec source = in->from->expanded;
    if (content != 0) {
        *out = VOLUME_OWN;
        return STATUS_OK;
    }
    if (volume_flag(&in->creation->own.config, VOLUMES_FOLLOW)) {
        source.config = in->creation->own.config;
    }
    return volume_relation_find(sql, volume, in->from->instance->id, &source, in->creation->arena, out, err);
}

/* Sets *pool if the request has changed only the pool of the disk, and that pool has no volume which it could mean. */
static int find_requested_pool(struct sql *sql, const struct planning *in, struct device_settings *disk,
                               const struct volume *volume, const char **pool, struct error *err)
{
    const struct creation *creation = in->creation;
    struct volume *namesakes = NULL;
    size_t count = 0;
    if (!str_eq(volume_of_device(disk, creation->arena), volume->name) ||
        str_eq(settings_get(&disk->options, "pool"), volume->pool)) {
        return STATUS_OK;
    }
    const struct volume_filter filter = {settings_get(&disk->options, "pool"), creation->project, volume->name};
    if (volumes_load(sql, &filter, creation->arena, &namesakes, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count == 0) {
        struct settings options = {0};
        settings_overlay(&options, &disk->options, creation->arena);
        settings_set(&options, "pool", volume->pool, creation->arena);
        disk->options = options;
        *pool = filter.pool;
    }
    return STATUS_OK;
}

/* Makes the copy's disks name the volume wherever the request has not chosen another. As in an import, a profile's disk
 * comes along even if the copy's profiles lack it, or have an unrelated one. */
static int inherit_disks(struct sql *sql, struct planning *in, const struct volume *volume, const char **pool,
                         struct error *err)
{
    const struct device_set *disks = &in->from->expanded.devices;
    struct arena *arena = in->creation->arena;
    for (const struct device_settings *disk = disks->items; disk < disks->items + disks->count; disk++) {
        const bool is_own = devices_find(&in->creation->own.devices, disk->name) != NULL;
        if (disk_volume(disk) != volume->id) {
            continue;
        }
        struct device_settings *copied = devices_add(&in->expanded.devices, disk->name, arena);
        if (!is_own && !disk_names_volume(copied, volume)) {
            *copied = *disk;
        }
        if (find_requested_pool(sql, in, copied, volume, pool, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static const struct device_settings *find_disk(const struct device_set *devices, const struct volume *volume,
                                               struct arena *arena)
{
    for (size_t i = 0; i < devices->count; i++) {
        if (disk_names_volume(&devices->items[i], volume)) {
            return &devices->items[i];
        }
    }
    return NULL;
}

/* The copy of a volume's snapshot has the settings of that time. */
static int load_content(struct sql *sql, struct volume *volume, int64_t content, struct arena *arena, struct error *err)
{
    const struct volume_snapshot_filter filter = {.id = content, .volume = volume->id, .operation = ""};
    struct volume_snapshot *snapshot = NULL;
    size_t count = 0;
    if (content == 0) {
        return STATUS_OK;
    }
    if (volume_snapshots_load(sql, &filter, arena, &snapshot, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count == 0) {
        return error_set(err, STATUS_ABORTED, "The snapshot of storage volume \"%s\" was deleted meanwhile",
                         volume->name);
    }
    volume->config = snapshot->config;
    return STATUS_OK;
}

static void add_note(struct planning *in, const char *note)
{
    copy_source_note(in->from, note, in->creation->arena);
}

static int plan_copy(struct sql *sql, struct planning *in, struct volume *volume, int64_t content, struct error *err)
{
    struct creation *creation = in->creation;
    const char *pool = copy_volumes_choose_pool(volume, in->from->instance, &in->expanded.devices);
    struct new_volume *added = NULL;
    if (inherit_disks(sql, in, volume, &pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct device_settings *disk = find_disk(&in->expanded.devices, volume, creation->arena);
    if (disk == NULL) {
        return STATUS_OK;
    }
    if (load_content(sql, volume, content, creation->arena, err) != STATUS_OK ||
        new_volumes_add(sql, &creation->volumes, volume, pool, &added, err) != STATUS_OK) {
        return (int)err->code;
    }
    added->request.snapshot = content;
    if (in->from->snapshot != NULL && content == 0) {
        add_note(in, arena_printf(creation->arena,
                                  "The snapshot does not include storage volume %s/%s, so the copy gets its present "
                                  "content",
                                  volume->pool, volume->name));
    }
    return copy_volumes_complete_plan(sql, &creation->volumes, added, disk->name, creation->request->source, err);
}

static int refuse_out_of_reach(const struct planning *in, const struct volume *volume, const char *device,
                               const char *reason, struct error *err)
{
    error_because(err, CAUSE_NO_VOLUME, STATUS_FAILED_PRECONDITION,
                  "Storage volume \"%s\" of disk \"%s\" is not copied, because %s, and the copy cannot attach it %s",
                  volume->name, device, reason,
                  volume->project_id != in->project ? "in another project" : "on another cluster member");
    return error_hint(err, "give the copy's disk another source or the type none, or set " VOLUMES_FOLLOW
                           "=false on the copy to attach a volume of the same name there");
}

static const char *describe_attached(const struct planning *in, const struct volume *volume, bool is_per_member)
{
    if (volume->project_id != in->project) {
        return "its project's volume of that name";
    }
    const bool may_leave = in->creation->clustered && in->creation->place.target != volume->member;
    return is_per_member && may_leave && !volume->remote ? "its member's volume of that name" : "the same volume";
}

/* The binding keeps the copy on the volume's member. Without one, a disk means the volume of its name. */
static int plan_sharing(struct planning *in, const struct volume *volume, const char *reason, struct error *err)
{
    struct creation *creation = in->creation;
    const struct device_set *disks = &in->expanded.devices;
    const bool is_per_member = !config_flag(&in->expanded.config, VOLUMES_FOLLOW, true);
    const uint64_t target = creation->place.target;
    const bool is_in_reach =
        volume->project_id == in->project && (volume->remote || target == 0 || target == volume->member);
    bool is_attached = false;
    for (const struct device_settings *disk = disks->items; disk < disks->items + disks->count; disk++) {
        const bool is_own = devices_find(&creation->own.devices, disk->name) != NULL;
        if (!disk_names_volume(disk, volume) || (!is_own && volume->project_id != in->project)) {
            continue; /* the profile of another project means that project's volume */
        }
        if (!is_per_member && !is_in_reach) {
            return refuse_out_of_reach(in, volume, disk->name, reason, err);
        }
        const int64_t binding = is_per_member ? DISK_UNBOUND : volume->id;
        struct device_settings *kept = devices_add(&in->from->kept_disks, disk->name, creation->arena);
        *kept = *disk;
        disk_set_volume(kept, binding, creation->arena);
        if (is_own) {
            disk_set_volume(devices_add(&creation->own.devices, disk->name, creation->arena), binding, creation->arena);
        }
        is_attached = true;
    }
    if (is_attached) {
        add_note(in,
                 arena_printf(creation->arena, "Storage volume %s/%s is not copied, because %s; the copy attaches %s",
                              volume->pool, volume->name, reason, describe_attached(in, volume, is_per_member)));
    }
    return STATUS_OK;
}

static int plan_volume(struct sql *sql, struct planning *in, size_t index, struct error *err)
{
    const int64_t id = disk_volume(&in->from->expanded.devices.items[index]);
    const int64_t content = in->from->contents != NULL ? in->from->contents[index] : 0;
    struct volume *volume = NULL;
    enum volume_relation relation = VOLUME_OWN;
    if (volume_load(sql, id, in->creation->arena, &volume, err) != STATUS_OK ||
        find_relation(sql, in, volume, content, &relation, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (relation != VOLUME_OWN) {
        return plan_sharing(in, volume, volume_relation_reason(relation), err);
    }
    return in->creation->request->source->share_volumes ? plan_sharing(in, volume, "the request shares volumes", err)
                                                        : plan_copy(sql, in, volume, content, err);
}

static bool is_first_disk(const struct device_set *devices, size_t index)
{
    const int64_t id = disk_volume(&devices->items[index]);
    for (size_t i = 0; i < index; i++) {
        if (disk_volume(&devices->items[i]) == id) {
            return false;
        }
    }
    return id > 0;
}

int copy_volumes_plan(struct sql *sql, struct creation *creation, struct error *err)
{
    struct planning in = {creation, &creation->original};
    const struct device_set *disks = &in.from->expanded.devices;
    const char *detached = NULL;
    if (in.from->other_count > 0 && references_describe_detached(sql, in.from->instance->id, "The copy",
                                                                 creation->arena, &detached, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (detached != NULL) {
        add_note(&in, detached);
    }
    if (!volumes_any_attached(disks, creation->arena)) {
        return STATUS_OK;
    }
    if (instance_expand(sql, creation->profile_ids, creation->profile_count, &creation->own, &in.expanded,
                        creation->arena, err) != STATUS_OK ||
        project_using(sql, creation->project, "features.storage.volumes", &in.project, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < disks->count; i++) {
        if (disk_volume(&disks->items[i]) == DISK_GONE) { /* no namesake takes its place */
            *devices_add(&in.from->kept_disks, disks->items[i].name, creation->arena) = disks->items[i];
        }
        if (is_first_disk(disks, i) && plan_volume(sql, &in, i, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    new_volumes_attach(&creation->volumes, &in.expanded.devices, &creation->own.devices);
    return STATUS_OK;
}

static bool is_attached_or_copied(const struct creation *creation, const struct instance *copy, int64_t volume)
{
    bool found = false;
    for (size_t i = 0; i < copy->expanded.devices.count && !found; i++) {
        found = disk_volume(&copy->expanded.devices.items[i]) == volume;
    }
    for (size_t i = 0; i < creation->volumes.count && !found; i++) {
        found = creation->volumes.items[i]->former.id == volume;
    }
    return found;
}

/* Where the copy has another existing volume for a disk, its snapshots have that one too. */
static int redirect_snapshots(struct sql *sql, const struct creation *creation, int64_t id, struct error *err)
{
    const struct device_set *disks = &creation->original.expanded.devices;
    struct instance *copy = NULL;
    struct volume_map map = {0};
    if (instance_load_id(sql, id, creation->arena, &copy, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (const struct device_settings *disk = disks->items; disk < disks->items + disks->count; disk++) {
        const int64_t former = disk_volume(disk), next = disk_volume(devices_find(&copy->expanded.devices, disk->name));
        if (former > 0 && next > 0 && !is_attached_or_copied(creation, copy, former)) {
            volume_map_add(&map, (struct volume_ref){former}, (struct volume_ref){next}, creation->arena);
        }
    }
    return references_map_volumes(sql, id, &map, err);
}

static void publish_notes(const struct creation *creation)
{
    json_auto_t *notes = json_array();
    copy_volumes_note(&creation->volumes, notes);
    for (size_t i = 0; i < creation->original.note_count; i++) {
        json_array_append_new(notes, json_string(creation->original.notes[i]));
    }
    if (json_array_size(notes) > 0) {
        json_auto_t *metadata = json_pack("{s:O}", "notes", notes);
        AUTO(free_memory) char *text = json_dumps(metadata, JSON_COMPACT);
        creation->op->metadata_json = arena_strdup(creation->arena, text);
    }
}

int copy_volumes_insert(struct sql *sql, struct creation *creation, int64_t id, const char *operation,
                        struct error *err)
{
    publish_notes(creation);
    if (!volumes_any_attached(&creation->original.expanded.devices, creation->arena)) {
        return STATUS_OK;
    }
    if (disks_store(sql, id, &creation->expanded.devices, err) != STATUS_OK ||
        redirect_snapshots(sql, creation, id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return copy_volumes_keep(sql, &creation->volumes, operation, err);
}

/* ---- the operation ---- */

struct loading {
    struct op *op;
    const struct instance *instance;
    const Covey__V1__InstanceSource *source;
    struct new_volumes *set;
};

static int load_planned(struct sql *sql, const struct loading *in, const struct copied_volume *planned,
                        struct error *err)
{
    struct arena *arena = in->set->arena;
    const struct device_settings *disk = devices_find(&in->instance->own.devices, planned->device);
    struct volume *former = NULL;
    struct new_volume *volume = NULL;
    covey_assert(disk != NULL);
    if (volume_load(sql, planned->source.id, arena, &former, err) != STATUS_OK ||
        load_content(sql, former, planned->source.snapshot, arena, err) != STATUS_OK ||
        new_volumes_add(sql, in->set, former, settings_get(&disk->options, "pool"), &volume, err) != STATUS_OK) {
        return error_prefix(err, "Disk \"%s\"", planned->device);
    }
    volume->request.name = (char *)volume_of_device(disk, arena);
    volume->request.snapshot = planned->source.snapshot;
    volume->request.volume_only = leaves_out_snapshots(in->source);
    return STATUS_OK;
}

static int read_planned(struct sql *sql, void *ud, struct error *err)
{
    const struct loading *in = ud;
    struct copied_volume *planned = NULL;
    size_t count = 0;
    in->set->items = NULL;
    in->set->count = 0;
    if (copied_source_list_volumes(sql, op_uuid(in->op), in->set->arena, &planned, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (load_planned(sql, in, &planned[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int copy_volumes_load(struct op *op, const struct instance *instance, const Covey__V1__InstanceSource *source,
                      struct new_volumes *set, struct error *err)
{
    if (!volumes_any_attached(&instance->own.devices, set->arena)) {
        return STATUS_OK;
    }
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_planned, &(struct loading){op, instance, source, set}, NULL,
                       err);
}

int copy_volumes_bring(const struct volume *volume, uint64_t member, struct arena *arena, struct error *err)
{
    return volume->remote && volume->member != member ? remote_volume_bring(volume->id, member, arena, err) : STATUS_OK;
}

struct opening {
    const struct new_volumes *set;
    const struct transfer *root;
};

/* One member takes all snapshots of the instant. A copy of a snapshot needs none. */
static bool needs_instant(const struct transfer *root)
{
    return root->volume.source->kind != VOLUME_SNAPSHOT;
}

static int read_transfers(struct sql *sql, void *ud, struct error *err)
{
    const struct opening *in = ud;
    for (size_t i = 0; i < in->set->count; i++) {
        struct new_volume *volume = in->set->items[i];
        if (new_volume_begin(sql, in->set, volume, in->root, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (needs_instant(in->root) && volume->task.transfer.from != in->root->from) {
            return error_set(err, STATUS_ABORTED, "Storage volume \"%s\" was moved meanwhile: try again",
                             volume->former.name);
        }
    }
    return STATUS_OK;
}

int copy_volumes_open(const struct new_volumes *set, struct source_claim *claim, struct job **job, struct error *err)
{
    const struct transfer *root = claim->transfer;
    struct job_request request = {.wait = JOB_WAIT_USER, .is_nested = true};
    if (set->count == 0) {
        return STATUS_OK;
    }
    claim->volumes = (struct transfer **)arena_alloc(set->arena, set->count * sizeof(void *));
    for (size_t i = 0; i < set->count; i++) {
        const struct volume *source = &set->items[i]->former;
        if (needs_instant(root) && copy_volumes_bring(source, root->from, set->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        job_request_add(&request, (struct job_claim){.kind = JOB_VOLUME_COPY, .id = source->id}, set->arena);
        claim->volumes[i] = &set->items[i]->task.transfer;
    }
    if (job_begin(&request, job, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_transfers, &(struct opening){set, root}, NULL, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    claim->volume_count = set->count;
    claim->volume_job = *job;
    return STATUS_OK;
}
