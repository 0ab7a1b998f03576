/* See migration_volumes.h. */
#include "migration_volumes.h"

#include "carried_arrival.h"
#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/transfer/migration.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/namesakes.h"
#include "server/services/volumes/own.h"

/* The client of keep_identity copies the volumes itself. */
static bool takes_volumes(const Covey__V1__InstanceSource *source)
{
    return !source->share_volumes && !source->keep_identity;
}

/* ---- the request ---- */

static int can_attach(struct sql *sql, const struct creation *creation, const struct volume *named, bool *can,
                      struct error *err)
{
    const struct volume_filter filter = {named->pool, creation->project, named->name};
    const uint64_t target = creation->place.target;
    struct volume *found = NULL;
    size_t count = 0;
    const int status = volumes_load(sql, &filter, creation->arena, &found, &count, err);
    *can = false;
    if (status == STATUS_NOT_FOUND) { /* the pool */
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    for (size_t i = 0; i < count; i++) {
        struct volume_holder holder = {};
        if (!found[i].remote && target != 0 && found[i].member != target) {
            continue;
        }
        if (volume_holder_find(sql, &found[i], 0, creation->arena, &holder, err) != STATUS_OK) {
            return (int)err->code;
        }
        *can = holder.id == 0;
        if (!*can) {
            break;
        }
    }
    return status;
}

int migration_volumes_await(struct sql *sql, struct creation *creation, struct error *err)
{
    struct spec expanded = {0};
    if (!takes_volumes(creation->request->source)) {
        return STATUS_OK;
    }
    if (instance_expand(sql, creation->profile_ids, creation->profile_count, &creation->own, &expanded, creation->arena,
                        err) != STATUS_OK) {
        return (int)err->code;
    }
    struct volume *awaited = arena_alloc(creation->arena, (expanded.devices.count + 1) * sizeof *awaited);
    creation->awaited = awaited;
    for (size_t i = 0; i < expanded.devices.count; i++) {
        const struct device_settings *disk = &expanded.devices.items[i];
        const struct volume named = {.pool = settings_get(&disk->options, "pool"),
                                     .name = volume_of_device(disk, creation->arena)};
        bool can = true;
        if (named.name != NULL && can_attach(sql, creation, &named, &can, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!can) {
            awaited[creation->awaited_count++] = named;
        }
    }
    return STATUS_OK;
}

int migration_volumes_insert(struct sql *sql, const struct creation *creation, int64_t id, struct error *err)
{
    struct spec disks = {0};
    if (creation->awaited_count == 0) {
        return STATUS_OK;
    }
    spec_overlay(&disks, &creation->expanded, creation->arena);
    for (size_t i = 0; i < disks.devices.count; i++) {
        for (size_t k = 0; k < creation->awaited_count; k++) {
            if (disk_names_volume(&disks.devices.items[i], &creation->awaited[k])) {
                disk_set_volume(&disks.devices.items[i], DISK_GONE, creation->arena);
            }
        }
    }
    return disks_store(sql, id, &disks.devices, err);
}

/* ---- the offer ---- */

int migration_volumes_read(struct migration_volumes *plan, struct error *err)
{
    struct transfer *root = plan->root;
    root->chooses_carried = true;
    if (takes_volumes(plan->source) &&
        carried_volumes_parse(root->offer->carried_list, op_arena(root->op), &plan->offered, err) != STATUS_OK) {
        return error_prefix(err, "The other server's offer");
    }
    root->wanted_carried = arena_alloc(op_arena(root->op), (plan->offered.count + 1) * sizeof *root->wanted_carried);
    return STATUS_OK;
}

/* Plans the transfer of the set's last volume. */
static int want_volume(struct sql *sql, const struct migration_volumes *plan, const struct new_volumes *set,
                       struct carried_volume volume, struct error *err)
{
    struct new_volume *added = set->items[set->count - 1];
    added->request.volume_only = !source_has_snapshots(plan->source);
    volume.snapshot_count = added->request.volume_only ? 0 : volume.snapshot_count;
    if (carried_arrival_begin(sql, set, added, &volume, plan->root, err) != STATUS_OK) {
        return (int)err->code;
    }
    transfer_from_session(&added->task.transfer, volume.number);
    plan->root->wanted_carried[set->count - 1] = volume.number - 1;
    plan->root->wanted_carried_count = set->count;
    return STATUS_OK;
}

static const char *root_pool_of(const struct instance *instance)
{
    const struct device_settings *root = root_device(&instance->expanded.devices);
    return root != NULL ? settings_get(&root->options, "pool") : NULL;
}

/* ---- a new instance ---- */

/* The instance's own disks must not reserve the names that its new volumes may have. Sets *rest to what is stored. */
static int remove_carried_disks(struct sql *sql, const struct migration_volumes *plan, const struct instance *now,
                                struct spec *rest, struct error *err)
{
    struct arena *arena = op_arena(plan->root->op);
    spec_overlay(rest, &now->own, arena);
    for (size_t i = 0; i < plan->offered.count; i++) {
        const struct device_set disks = carried_arrival_disks(&plan->offered.items[i], &now->own.devices, arena);
        for (size_t k = 0; k < disks.count; k++) {
            devices_remove(&rest->devices, disks.items[k].name);
        }
    }
    return spec_replace(sql, "instance", now->id, &now->own, rest, err);
}

static int add_volumes(struct sql *sql, const struct migration_volumes *plan, const struct instance *now,
                       struct device_set *own, struct error *err)
{
    struct new_volumes *set = creation_volumes(plan->root);
    for (size_t i = 0; i < plan->offered.count; i++) {
        const struct carried_volume *volume = &plan->offered.items[i];
        const struct device_set disks = carried_arrival_disks(volume, &now->own.devices, set->arena);
        if (disks.count > 0 &&
            (carried_arrival_add(sql, set, volume, &disks, root_pool_of(now), own, err) != STATUS_OK ||
             want_volume(sql, plan, set, *volume, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int admit_volumes(struct sql *sql, const struct migration_volumes *plan, const struct instance *now,
                         struct instance *next, struct error *err)
{
    const struct new_volumes *set = creation_volumes(plan->root);
    const struct caller *caller = op_requestor(plan->root->op);
    const struct admission admission = {.change = "instance creation",
                                        .now = now,
                                        .next = next,
                                        .admin = !caller->restricted,
                                        .tenant = caller->restricted,
                                        .is_copy = true,
                                        .followers = new_volumes_list(set),
                                        .follower_count = set->count};
    if (new_volumes_admit(sql, set, now->member, (struct volume_admission){.caller = caller}, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    return admission_check(sql, &admission, set->arena, err);
}

/* The request has given the disk of a carried volume another source. */
static bool is_chosen(const struct migration_volumes *plan, const char *device)
{
    for (size_t i = 0; i < plan->offered.count; i++) {
        if (devices_find(&plan->offered.items[i].disks, device) != NULL) {
            return true;
        }
    }
    return false;
}

/* The other disks that have waited are input again, and get the checks that the request was spared. */
static int settle_other_disks(struct sql *sql, struct migration_volumes *plan, struct instance *next, struct error *err)
{
    const struct new_volumes *set = creation_volumes(plan->root);
    const struct device_set others =
        volumes_other_devices(&next->expanded.devices, new_volumes_list(set), set->count, set->arena);
    struct device_set waiting = {0}, unchosen = {0};
    plan->namesakes = (struct device_set){0};
    for (const struct device_settings *disk = others.items; disk < others.items + others.count; disk++) {
        struct device_settings *stored = devices_find(&next->expanded.devices, disk->name);
        const bool has_waited = disk_volume(disk) == DISK_GONE, is_named = is_chosen(plan, disk->name);
        if (has_waited) {
            disk_set_volume(stored, DISK_UNBOUND, set->arena);
            *devices_add(&waiting, disk->name, set->arena) = *stored;
        }
        if (has_waited && !is_named) {
            *devices_add(&unchosen, disk->name, set->arena) = *stored;
        }
        if (!is_named && takes_volumes(plan->source)) {
            *devices_add(&plan->namesakes, disk->name, set->arena) = *stored;
        }
    }
    const struct disk_user user = {next->id, next->project_id, next->member};
    int status = STATUS_OK;
    for (size_t i = 0; i < unchosen.count && status == STATUS_OK; i++) {
        status = namesake_check(sql, &user, &unchosen.items[i], DISK_FROM_FILE, set->arena, err);
    }
    if (status == STATUS_FAILED_PRECONDITION) {
        return error_hint(err, "remove the disk and attach a volume afterwards, or rename that volume");
    }
    if (status != STATUS_OK) {
        return status;
    }
    return volumes_check_devices(sql, next->project_id, next->member, &waiting, err);
}

int migration_volumes_begin(struct sql *sql, struct migration_volumes *plan, int64_t instance, struct error *err)
{
    struct new_volumes *set = creation_volumes(plan->root);
    struct instance *now = NULL;
    struct spec rest = {0};
    set->count = plan->root->wanted_carried_count = 0;
    if (instance_load_id(sql, instance, set->arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (plan->offered.count == 0 && !volumes_any_attached(&now->expanded.devices, set->arena)) {
        return STATUS_OK;
    }
    struct instance next = *now;
    next.own = (struct spec){0};
    spec_overlay(&next.own, &now->own, set->arena);
    if (remove_carried_disks(sql, plan, now, &rest, err) != STATUS_OK ||
        add_volumes(sql, plan, now, &next.own.devices, err) != STATUS_OK ||
        (set->count > 0 && admit_volumes(sql, plan, now, &next, err) != STATUS_OK) ||
        spec_replace(sql, "instance", instance, &rest, &next.own, err) != STATUS_OK ||
        settle_other_disks(sql, plan, &next, err) != STATUS_OK ||
        disks_store(sql, instance, &next.expanded.devices, err) != STATUS_OK) {
        return (int)err->code;
    }
    return new_volumes_record(sql, set, err);
}

int migration_volumes_run(const struct migration_volumes *plan, struct error *err)
{
    struct transfer *root = plan->root;
    const struct new_volumes *set = creation_volumes(root);
    if (new_volumes_run(set, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < root->snapshot_count; i++) {
        root->snapshots[i].was = carried_arrival_map(set, root->snapshots[i].was);
    }
    carried_arrival_report(root->op, set);
    carried_arrival_report_namesakes(root->op, &plan->namesakes, "The transfer");
    return STATUS_OK;
}

/* ---- a refresh ---- */

static int refuse_unpaired(const char *device, const char *reason, struct error *err)
{
    error_set(err, STATUS_FAILED_PRECONDITION, "The volume of disk \"%s\" cannot be refreshed, because %s", device,
              reason);
    return error_hint_shell(err,
                            "remove that disk from the copy, so that it gets a new volume[, or add --share-volumes]");
}

static int pair_present(struct sql *sql, const struct migration_volumes *plan, struct refresh_volumes *refresh,
                        const struct instance *target, const struct carried_volume *volume,
                        const struct device_settings *disk, struct error *err)
{
    struct volume *present = NULL;
    struct new_volume *added = NULL;
    bool is_exclusive = false;
    if (volume_load(sql, disk_volume(disk), refresh->arena, &present, err) != STATUS_OK ||
        volume_attached_only_by(sql, present, target->id, refresh->arena, &is_exclusive, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!is_exclusive) {
        return refuse_unpaired(disk->name, volume_relation_reason(VOLUME_SHARED), err);
    }
    if (present->block != volume->former.block || present->iso) {
        return refuse_unpaired(disk->name, "it has another content type", err);
    }
    if (volumes_contain(refresh->refreshed, refresh->refreshed_count, present->id)) {
        return refuse_unpaired(disk->name, "it stands for another volume of the source too", err);
    }
    if (new_volumes_add(sql, &refresh->set, &volume->former, present->pool, &added, err) != STATUS_OK) {
        return (int)err->code;
    }
    added->request.name = (char *)present->name;
    added->request.refreshed = present->id;
    added->request.replace = plan->source->replace;
    added->request.exclude_older = plan->source->refresh_exclude_older;
    refresh->refreshed = arena_grow(refresh->arena, refresh->refreshed, refresh->refreshed_count, sizeof *present);
    refresh->refreshed[refresh->refreshed_count++] = *present;
    if (want_volume(sql, plan, &refresh->set, *volume, err) != STATUS_OK ||
        volume_task_follow_size(sql, &added->task, &volume->former.config, err) != STATUS_OK ||
        volume_task_guard(sql, &added->request, NULL, &added->task.transfer, refresh->arena, err) != STATUS_OK) {
        return error_prefix(err, "Disk \"%s\"", disk->name);
    }
    return STATUS_OK;
}

static int pair_volume(struct sql *sql, const struct migration_volumes *plan, struct refresh_volumes *refresh,
                       const struct instance *target, const struct carried_volume *volume, struct error *err)
{
    struct device_set requested = {0};
    devices_from_map(&requested, refresh->request->devices, refresh->request->n_devices, refresh->arena);
    const struct device_set disks = carried_arrival_disks(volume, &requested, refresh->arena);
    bool has_place = false;
    for (size_t i = 0; i < disks.count; i++) {
        const struct device_settings *disk = devices_find(&target->expanded.devices, disks.items[i].name);
        if (disk_volume(disk) > 0) {
            return pair_present(sql, plan, refresh, target, volume, disk, err);
        }
        has_place = has_place || disk != NULL || devices_find(&requested, disks.items[i].name) != NULL;
    }
    /* LXD's client stores the source's own devices afterwards, which would drop a disk that no profile here has. */
    if (!has_place) {
        refresh->notes =
            (const char **)arena_grow(refresh->arena, (void *)refresh->notes, refresh->note_count, sizeof(char *));
        refresh->notes[refresh->note_count++] =
            arena_printf(refresh->arena, "Storage volume %s/%s is not refreshed, because the copy does not attach it",
                         volume->former.pool, volume->former.name);
        return STATUS_OK;
    }
    if (carried_arrival_add(sql, &refresh->set, volume, &disks, root_pool_of(target), &refresh->added, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return want_volume(sql, plan, &refresh->set, *volume, err);
}

int migration_volumes_pair(struct sql *sql, struct migration_volumes *plan, struct refresh_volumes *refresh,
                           const struct instance *target, struct error *err)
{
    *refresh = (struct refresh_volumes){refresh->arena, refresh->request, refresh->caller,
                                        .set = {refresh->arena, target->project, target->name}};
    plan->root->wanted_carried_count = 0;
    for (size_t i = 0; i < plan->offered.count; i++) {
        if (pair_volume(sql, plan, refresh, target, &plan->offered.items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    const struct volume_admission how = {.caller = refresh->caller};
    return new_volumes_admit(sql, &refresh->set, target->member, how, false, err);
}
