/* See refresh_volumes.h. */
#include "refresh_volumes.h"

#include "copy_volumes.h"
#include "server/core/base/data_guard.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/own.h"

struct pairing {
    struct refresh_volumes *plan;
    const struct instance *source, *target;
    struct device_set requested; /* LXD's client sends the source's devices, and stores them after the refresh */
};

static void note_stays(struct refresh_volumes *plan, const struct volume *volume, const char *reason)
{
    plan->notes = (const char **)arena_grow(plan->arena, (void *)plan->notes, plan->note_count, sizeof reason);
    plan->notes[plan->note_count++] = arena_printf(plan->arena, "Storage volume %s/%s is not refreshed, because %s",
                                                   volume->pool, volume->name, reason);
}

static bool is_redirected(const struct pairing *in, const char *device, const struct volume *volume)
{
    const struct device_settings *disk = devices_find(&in->requested, device);
    return disk != NULL && !disk_names_volume(disk, volume);
}

/* *out is NULL if the target has no volume for a disk that attaches `volume` in the source. */
static int find_counterpart(struct sql *sql, const struct pairing *in, const struct volume *volume, const char **device,
                            struct volume **out, struct error *err)
{
    const struct device_set *disks = &in->source->expanded.devices;
    *out = NULL;
    for (const struct device_settings *disk = disks->items; disk < disks->items + disks->count; disk++) {
        const int64_t id = disk_volume(devices_find(&in->target->expanded.devices, disk->name));
        if (disk_volume(disk) == volume->id && id > 0) {
            *device = disk->name;
            return volume_load(sql, id, in->plan->arena, out, err);
        }
    }
    return STATUS_OK;
}

/* *reason is NULL if the volume is to be refreshed. */
static int find_obstacle(struct sql *sql, const struct pairing *in, const struct volume *volume, const char *device,
                         const struct volume *present, const char **reason, struct error *err)
{
    const struct refresh_volumes *plan = in->plan;
    enum volume_relation relation = VOLUME_OWN;
    const char *origin = NULL;
    if (volume_relation_find(sql, present, in->target->id, &in->target->expanded, plan->arena, &relation, err) !=
            STATUS_OK ||
        data_origin_load(sql, DATA_OF_VOLUME, present->id, plan->arena, &origin, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_copy = str_eq(origin, data_identity_of_volume(volume->created_ns, plan->arena));
    *reason = relation != VOLUME_SHARED && is_copy ? NULL : volume_relation_reason(relation);
    if (*reason == NULL && !is_copy && is_redirected(in, device, volume)) {
        *reason = "the request chooses it in place of the source's";
    }
    if (*reason == NULL && volumes_contain(plan->refreshed, plan->refreshed_count, present->id)) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Storage volume \"%s\" would be refreshed from two volumes: remove disk \"%s\" from the copy",
                         present->name, device);
    }
    return STATUS_OK;
}

static int plan_refresh(struct sql *sql, const struct pairing *in, const struct volume *volume, const char *device,
                        const struct volume *present, struct error *err)
{
    struct refresh_volumes *plan = in->plan;
    const Covey__V1__InstanceSource *source = plan->request->source;
    struct new_volume *added = NULL;
    const char *reason = NULL;
    if (find_obstacle(sql, in, volume, device, present, &reason, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (reason != NULL) {
        note_stays(plan, present, reason);
        return STATUS_OK;
    }
    if (new_volumes_add(sql, &plan->set, volume, present->pool, &added, err) != STATUS_OK) {
        return (int)err->code;
    }
    added->request.name = (char *)present->name;
    added->request.refreshed = present->id;
    added->request.replace = source->replace;
    added->request.exclude_older = source->refresh_exclude_older;
    plan->refreshed = arena_grow(plan->arena, plan->refreshed, plan->refreshed_count, sizeof *present);
    plan->refreshed[plan->refreshed_count++] = *present;
    if (volume_task_guard(sql, &added->request, volume, NULL, plan->arena, err) != STATUS_OK) {
        return error_prefix(err, "Disk \"%s\"", device);
    }
    return copy_volumes_complete_plan(sql, &plan->set, added, device, source, err);
}

/* A device of another kind stays, unless the client is going to replace it. */
static bool is_lacking(const struct pairing *in, const char *device, const struct volume *volume)
{
    const struct device_settings *own = devices_find(&in->target->own.devices, device); /* it may have the type none */
    const struct device_settings *present = own != NULL ? own : devices_find(&in->target->expanded.devices, device);
    if (devices_find(&in->requested, device) != NULL) {
        return !is_redirected(in, device, volume);
    }
    return present == NULL || volume_of_device(present, in->plan->arena) != NULL;
}

static int plan_addition(struct sql *sql, const struct pairing *in, const struct volume *volume, struct error *err)
{
    struct refresh_volumes *plan = in->plan;
    const struct device_set *disks = &in->source->expanded.devices;
    const char *pool = copy_volumes_choose_pool(volume, in->source, &in->target->expanded.devices);
    struct new_volume *added = NULL;
    for (const struct device_settings *disk = disks->items; disk < disks->items + disks->count; disk++) {
        if (disk_volume(disk) != volume->id || !is_lacking(in, disk->name, volume)) {
            continue;
        }
        if (added == NULL &&
            (new_volumes_add(sql, &plan->set, volume, pool, &added, err) != STATUS_OK ||
             copy_volumes_complete_plan(sql, &plan->set, added, disk->name, plan->request->source, err) != STATUS_OK)) {
            return (int)err->code;
        }
        new_volume_attach(added, disk, &plan->added, plan->arena);
    }
    return STATUS_OK;
}

/* Sets *next to the target with its new disks. `unfinished` are the volumes that have no rows yet. */
static int admit_disks(struct sql *sql, const struct refresh_volumes *plan, const struct instance *now,
                       size_t unfinished, struct instance *next, struct error *err)
{
    const bool is_tenant = plan->caller != NULL && plan->caller->restricted;
    const struct admission admission = {.change = "instance update",
                                        .now = now,
                                        .next = next,
                                        .admin = !is_tenant,
                                        .tenant = is_tenant,
                                        .followers = new_volumes_list(&plan->set),
                                        .follower_count = unfinished};
    *next = *now;
    next->own = (struct spec){0};
    spec_overlay(&next->own, &now->own, plan->arena);
    spec_overlay(&next->own, &(struct spec){.devices = plan->added}, plan->arena);
    new_volumes_bind(&plan->set, &next->own.devices);
    return admission_check(sql, &admission, plan->arena, err);
}

static int note_others(struct sql *sql, const struct pairing *in, struct error *err)
{
    const struct instance *source = in->source;
    struct other_volume *others = NULL;
    size_t count = 0;
    if (volumes_not_own(sql, source->project_id, source->id, source->member, &source->expanded, in->plan->arena,
                        &others, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct volume *present = NULL;
        const char *device = NULL;
        if (find_counterpart(sql, in, others[i].volume, &device, &present, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (present != NULL && present->id != others[i].volume->id) {
            note_stays(in->plan, present,
                       arena_printf(in->plan->arena, "\"%s\" is not the source's own volume: %s",
                                    others[i].volume->name, volume_relation_reason(others[i].relation)));
        }
    }
    return STATUS_OK;
}

int refresh_volumes_plan(struct sql *sql, struct refresh_volumes *plan, const struct instance *source,
                         const struct instance *target, struct error *err)
{
    struct pairing in = {plan, source, target};
    struct volume *own = NULL;
    size_t count = 0;
    struct instance next;
    *plan = (struct refresh_volumes){plan->arena, plan->request, plan->caller,
                                     .set = {plan->arena, target->project, target->name}};
    if (plan->request->source->share_volumes || !volumes_any_attached(&source->expanded.devices, plan->arena)) {
        return STATUS_OK;
    }
    devices_from_map(&in.requested, plan->request->devices, plan->request->n_devices, plan->arena);
    if (volumes_own(sql, source->project_id, source->id, source->member, &source->expanded, plan->arena, &own, &count,
                    err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct volume *present = NULL;
        const char *device = NULL;
        if (find_counterpart(sql, &in, &own[i], &device, &present, err) != STATUS_OK ||
            (present != NULL ? plan_refresh(sql, &in, &own[i], device, present, err)
                             : plan_addition(sql, &in, &own[i], err)) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const struct volume_admission how = {.caller = plan->caller};
    if (note_others(sql, &in, err) != STATUS_OK ||
        new_volumes_admit(sql, &plan->set, target->member, how, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    return plan->added.count > 0 ? admit_disks(sql, plan, target, plan->set.count, &next, err) : STATUS_OK;
}

int refresh_volumes_hold(const struct refresh_volumes *plan, uint64_t member, struct job **job, struct error *err)
{
    const struct volume **volumes =
        (const struct volume **)arena_alloc(plan->arena, (plan->refreshed_count + 1) * sizeof(void *));
    for (size_t i = 0; i < plan->refreshed_count; i++) {
        struct volume *volume = &plan->refreshed[i];
        if (copy_volumes_bring(volume, member, plan->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!volume->remote && volume->member != member) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "Storage volume \"%s\" is not on the instance's cluster member: move it there first",
                             volume->name);
        }
        volume->member = member;
        volumes[i] = volume;
    }
    return plan->refreshed_count == 0
               ? STATUS_OK
               : volumes_hold_attached(volumes, plan->refreshed_count, JOB_VOLUME_REFRESH, job, err);
}

/* Another instance may have got a disk with such a volume while it was stopped. */
static int check_still_exclusive(struct sql *sql, const struct refresh_volumes *plan, int64_t target, struct error *err)
{
    for (size_t i = 0; i < plan->refreshed_count; i++) {
        bool is_exclusive = false;
        if (volume_attached_only_by(sql, &plan->refreshed[i], target, plan->arena, &is_exclusive, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!is_exclusive) {
            return error_set(err, STATUS_ABORTED, "Storage volume \"%s\" was attached to another instance meanwhile",
                             plan->refreshed[i].name);
        }
    }
    return STATUS_OK;
}

int refresh_volumes_store(struct sql *sql, const struct refresh_volumes *plan, int64_t target, struct error *err)
{
    struct instance *now = NULL, next;
    if (check_still_exclusive(sql, plan, target, err) != STATUS_OK ||
        new_volumes_store(sql, &plan->set, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (plan->added.count == 0) {
        return STATUS_OK;
    }
    if (instance_load_id(sql, target, plan->arena, &now, err) != STATUS_OK ||
        admit_disks(sql, plan, now, 0, &next, err) != STATUS_OK ||
        spec_replace(sql, "instance", target, &now->own, &next.own, err) != STATUS_OK) {
        return (int)err->code;
    }
    return disks_store(sql, target, &next.expanded.devices, err);
}

void refresh_volumes_finish(const struct refresh_volumes *plan, struct op *op)
{
    json_auto_t *notes = json_array();
    new_volumes_finish(&plan->set);
    copy_volumes_note(&plan->set, notes);
    for (size_t i = 0; i < plan->note_count; i++) {
        json_array_append_new(notes, json_string(plan->notes[i]));
    }
    if (json_array_size(notes) > 0) {
        op_set_metadata(op, "notes", json_incref(notes));
    }
}
