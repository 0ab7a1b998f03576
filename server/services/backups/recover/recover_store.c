/* The transaction that admits and stores the objects of a recovery. See recover.h. */
#include "recover.h"

#include "server/core/base/data_guard.h"
#include "server/core/base/entering.h"
#include "server/core/base/timestamp.h"
#include "server/model/sql_values.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/policy/protection_keys.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/instances/snapshots/snapshot_restore.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/content_change.h"
#include "server/services/volumes/guard.h"
#include "server/services/volumes/handlers.h"
#include "server/services/volumes/namesakes.h"
#include "server/services/volumes/replica_rows.h"
#include "server/services/volumes/shown_users.h"
#include "server/services/volumes/snapshots.h"
#include <stdcountof.h>

#define EXPIRED_SNAPSHOT_LIFE_NS (INT64_C(24) * 60 * 60 * 1000 * 1000 * 1000)

static const char *operation_of(const struct recovery *recovery)
{
    return recovery->op != NULL ? op_uuid(recovery->op) : "plan";
}

/* A snapshot of that name may have been taken during the transfer. It stays, like the others that the object has. */
static int discard_snapshot(struct sql *sql, const struct recovery *recovery, int64_t pool, const char *volume,
                            struct error *err)
{
    *err = (struct error)ERROR_INIT;
    /* A trial after the transfer has not claimed the volume, and still finds the transfer's record. */
    if (sql_exec(sql, err, "DELETE FROM volume_copies WHERE volume = ?1", "s", volume) != STATUS_OK) {
        return (int)err->code;
    }
    return copy_add(sql, (struct copy_owner){operation_of(recovery), "", "", pool}, VOLUME_SNAPSHOT, recovery->member,
                    volume, "", err);
}

/* A snapshot that has expired since the backup would be deleted before anybody could use it. Counts those. */
static void postpone_expiry(int64_t *expires_ns, size_t *count)
{
    const int64_t now_ns = time_unix_ns();
    if (*expires_ns > 0 && *expires_ns <= now_ns) {
        *expires_ns = now_ns + EXPIRED_SNAPSHOT_LIFE_NS;
        (*count)++;
    }
}

static void note_postponed(struct recovery *recovery, const char *owner, size_t count)
{
    if (count > 0) {
        recovery__note(recovery, "Snapshots of %s that have expired since the backup are kept for one day: %zu", owner,
                       count);
    }
}

/* ---- volumes ---- */

int recovery__other_user(struct sql *sql, const struct recovery *recovery, const struct volume *volume,
                         const char **out, struct error *err)
{
    const struct instance *instance = recovery->root->present;
    struct arena *arena = recovery->arena;
    struct volume_user *users = NULL;
    size_t count = 0;
    *out = NULL;
    const int status = volume_users(sql, volume, arena, &users, &count, err);
    for (size_t i = 0; i < count && *out == NULL; i++) {
        if (!users[i].profile && (instance == NULL || users[i].instance != instance->id)) {
            *out = volume_user_is_in(&users[i], recovery->project, arena) ? users[i].url : VOLUME_HIDDEN_USER;
        }
    }
    return status;
}

/* The transaction runs several times, so the note compares with the backup's keys instead of the planned ones. */
static void keep_protection(struct recovery *recovery, struct recovery_volume *part, const struct volume *now)
{
    const struct protection_keys_change change = {&volume_keys, &now->config, &now->config, &(struct settings){0}};
    struct settings earlier = {0};
    settings_overlay(&earlier, &part->import.config, recovery->arena);
    const char *kept = protection_keys_keep(&change, &earlier, recovery->arena);
    if (kept != NULL) {
        recovery__note(recovery, "Volume %s/%s: %s", now->pool, now->name, kept);
    }
    protection_keys_keep(&change, &part->next.config, recovery->arena);
}

static int replace_volume(struct sql *sql, struct recovery *recovery, struct recovery_volume *part,
                          struct volume_admission admission, struct error *err)
{
    struct volume *now = NULL;
    const char *other = NULL;
    if (volume_load(sql, part->present->id, recovery->arena, &now, err) != STATUS_OK ||
        volume_check_not_moving(sql, now, "", recovery->arena, err) != STATUS_OK ||
        (recovery->root != NULL && recovery__other_user(sql, recovery, now, &other, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (other != NULL || now->pool_id != part->next.pool_id || now->project_id != part->next.project_id ||
        !str_eq(now->name, part->next.name) || (!now->remote && now->member != recovery->member)) {
        return error_set(err, STATUS_ABORTED, "It was moved, renamed or attached during the recovery");
    }
    part->next.id = now->id;
    admission.current = now;
    keep_protection(recovery, part, now);
    if (volume_guard_content(sql, now, LOSS_RESTORE, recovery->project, err) != STATUS_OK ||
        recovery__drop_empty_snapshots(sql, recovery, &volume_snapshot_table, now->id, now->name, err) != STATUS_OK ||
        volume_admit(sql, &admission, err) != STATUS_OK ||
        volume_replace(sql, now, part->next.volume, operation_of(recovery), err) != STATUS_OK ||
        volume_store_config(sql, now->id, &part->next.config, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE storage_volumes SET description = ?2, node_id = ?3 WHERE id = ?1", "isi", now->id,
                    part->next.description, (int64_t)recovery->member);
}

/* Like an instance, it keeps its creation time, by which a later recovery in place recognizes it. */
static int insert_volume(struct sql *sql, const struct recovery *recovery, struct recovery_volume *part,
                         const struct volume_admission *admission, struct error *err)
{
    if (volume_name_free(sql, &part->next, err) != STATUS_OK || volume_admit(sql, admission, err) != STATUS_OK ||
        recovery__insert_volume(sql, part, err) != STATUS_OK ||
        recovery__bind_former_users(sql, recovery, part, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE storage_volumes SET creation_date = ?2 WHERE id = ?1 AND ?2 > 0", "ii",
                    part->next.id, part->origin_ns);
}

static int store_volume(struct sql *sql, struct recovery *recovery, struct recovery_volume *part, struct error *err)
{
    const struct volume_import *import = &part->import;
    /* An administrator gets the snapshots back even if the project forbids new ones. */
    const struct volume_admission admission = {.next = &part->next,
                                               .inherited = &part->next.config,
                                               .snapshots = import->snapshots,
                                               .snapshot_count = import->snapshot_count,
                                               .project = recovery->project,
                                               .external = true,
                                               .from_backup = true};
    struct volume *stored = NULL;
    size_t expired = 0;
    part->next.id = 0;
    if (backup_check_driver(sql, import->place.pool, part->driver, err) != STATUS_OK ||
        (part->action == RECOVERY_REPLACE ? replace_volume(sql, recovery, part, admission, err)
                                          : insert_volume(sql, recovery, part, &admission, err)) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < import->snapshot_count; i++) {
        struct volume_snapshot snapshot = import->snapshots[i];
        snapshot.volume_id = part->next.id;
        snapshot.created_ns = snapshot.created_ns > 0 ? snapshot.created_ns : time_unix_ns();
        postpone_expiry(&snapshot.expires_ns, &expired);
        int status = volume_snapshot_add(sql, &snapshot, "", err);
        if (status == STATUS_ALREADY_EXISTS) {
            status = discard_snapshot(sql, recovery, part->next.pool_id, snapshot.volume, err);
        }
        if (status != STATUS_OK) {
            return status;
        }
    }
    note_postponed(recovery, arena_printf(recovery->arena, "volume %s/%s", import->place.pool, import->place.name),
                   expired);
    if (volume_load(sql, part->next.id, recovery->arena, &stored, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_spec(sql, stored, recovery->arena, &part->spec, err);
}

/* A disk that has kept its options would also keep its binding, although the volume may be a new one. */
static int bind_disks(struct sql *sql, const struct recovery *recovery, struct instance *instance, struct error *err)
{
    struct volume_map map = recovery__map(recovery);
    for (size_t i = 0; i < map.count; i++) {
        map.items[i].from = (struct volume_ref){.pool = map.items[i].to.pool, .name = map.items[i].to.name};
    }
    volume_map_apply(&map, &instance->own.devices, recovery->arena);
    volume_map_apply(&map, &instance->expanded.devices, recovery->arena);
    return disks_store(sql, instance->id, &instance->expanded.devices, err);
}

/* ---- a new instance ---- */

static bool affinity_forbids(const struct placement_query *query)
{
    for (size_t i = 0; i < query->count; i++) {
        if (query->members[i].spread_forbids || query->members[i].together_forbids) {
            return true;
        }
    }
    return false;
}

static int plan_creation(struct sql *sql, struct creation *creation, struct error *err)
{
    if (creation_plan(sql, creation, err) != STATUS_OK) {
        return (int)err->code;
    }
    return creation->place.member != 0 ? STATUS_OK : placement_none(&creation->place, err);
}

int recovery__admit_instance(struct sql *sql, struct recovery *recovery, struct error *err)
{
    struct recovery_instance *root = recovery->root;
    struct creation *creation = &root->creation;
    creation->request = backup_instance_request(&root->old, recovery->project, recovery->name);
    root->old.from.renamed = root->old.from.renamed && recovery->is_copy;
    creation->place.target = recovery->member;
    creation->place.count = 0;
    creation->waives_affinity = false;
    creation->is_return = !recovery->is_copy;
    const int status = plan_creation(sql, creation, err);
    if (status != STATUS_FAILED_PRECONDITION || !affinity_forbids(&creation->place)) {
        return status;
    }
    *err = (struct error)ERROR_INIT;
    creation->waives_affinity = true;
    recovery__note(recovery, "The instance is placed against placement.spread.strict or placement.together.strict");
    return plan_creation(sql, creation, err);
}

static void note_schedules(struct recovery *recovery)
{
    const struct creation *creation = &recovery->root->creation;
    const char *const notes[] = {creation->left_out,
                                 entering_describe_inherited(&creation->expanded.config, recovery->arena)};
    for (size_t i = 0; i < countof(notes) && recovery->is_copy; i++) {
        if (notes[i] != NULL) {
            recovery__note(recovery, "%s", notes[i]);
        }
    }
}

static int insert_instance(struct sql *sql, struct recovery *recovery, struct error *err)
{
    struct recovery_instance *root = recovery->root;
    if (recovery__admit_instance(sql, recovery, err) != STATUS_OK ||
        recovery__insert_instance(sql, recovery, operation_of(recovery), err) != STATUS_OK ||
        sql_exec(sql, err,
                 "UPDATE instances SET phase = " SQL_PHASE_CREATED ", operation = '', volume = ?3"
                 " WHERE project_id = ?1 AND name = ?2",
                 "iss", root->creation.project_id, recovery->name, root->volume) != STATUS_OK) {
        return (int)err->code;
    }
    note_schedules(recovery);
    return STATUS_OK;
}

/* ---- an existing instance ---- */

/* The volatile keys stay, except those that describe the content of the root. */
static Covey__V1__InstanceSnapshot earlier_settings(const struct recovery *recovery, const struct instance *now)
{
    static const char *const of_root[] = {"volatile.base_image", GUEST_ID_KEY};
    const struct backup_instance *old = &recovery->root->old;
    struct arena *arena = recovery->arena;
    Covey__V1__InstanceSnapshot out = COVEY__V1__INSTANCE_SNAPSHOT__INIT;
    struct settings config = {0};
    settings_overlay(&config, &old->own.config, arena);
    for (size_t i = 0; i < now->own.config.count; i++) {
        const struct setting *one = &now->own.config.items[i];
        if (str_prefix(one->key, "volatile.") && !str_eq(one->key, TEMPLATE_TRIGGER)) {
            settings_set(&config, one->key, one->value, arena);
        }
    }
    for (size_t i = 0; i < countof(of_root); i++) {
        settings_set(&config, of_root[i], settings_get(&old->from.was, of_root[i]), arena);
    }
    out.config =
        settings_to_map(&config, &covey__v1__instance_snapshot__config_entry__descriptor, &out.n_config, arena);
    out.devices = devices_to_map(&old->own.devices, &covey__v1__instance_snapshot__devices_entry__descriptor,
                                 &out.n_devices, arena);
    out.profiles = old->profiles.values;
    out.n_profiles = old->profiles.n_values;
    out.ephemeral = old->was->ephemeral;
    out.architecture = old->was->architecture;
    return out;
}

static int replace_instance(struct sql *sql, struct recovery *recovery, struct error *err)
{
    const struct recovery_instance *root = recovery->root;
    Covey__Internal__V1__InstanceSpec *former = NULL;
    struct instance *now = NULL;
    if (instance_load(sql, recovery->project, recovery->name, recovery->arena, &now, err) != STATUS_OK ||
        instance_agent_spec(sql, now, recovery->arena, &former, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (now->id != root->present->id || now->phase != PHASE_CREATED || now->member != recovery->member ||
        now->pool_id != root->present->pool_id) {
        return error_set(err, STATUS_ABORTED, "The instance was moved or deleted during the recovery");
    }
    if (data_guard_instance(sql, now->id, LOSS_RESTORE, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (now->ephemeral) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "An ephemeral instance cannot be replaced: stop it first");
    }
    if (now->type != instance_type_of(root->old.type)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The instance is a %s, but the backup is of a %s",
                         instance_type_name(now->type), instance_type_name(instance_type_of(root->old.type)));
    }
    const Covey__V1__InstanceSnapshot was = earlier_settings(recovery, now);
    const char *kept = NULL;
    if (recovery__drop_empty_snapshots(sql, recovery, &instance_snapshot_table, now->id, now->name, err) != STATUS_OK ||
        bind_disks(sql, recovery, now, err) != STATUS_OK ||
        instance_restore_settings(sql, now, &was, recovery->arena, &kept, err) != STATUS_OK ||
        replicas_mark(sql, &(struct replica_filter){.instance = now->id}, REPLICA_OUTDATED, err) != STATUS_OK ||
        content_change_mark_instance(sql, now->id, err) != STATUS_OK ||
        copy_add(sql, instance_owner(now), VOLUME_ROOT, now->member, former->volume, "", err) != STATUS_OK) {
        return (int)err->code;
    }
    if (kept != NULL) {
        recovery__note(recovery, "%s", kept);
    }
    return sql_exec(sql, err, "UPDATE instances SET volume = ?2, description = ?3 WHERE id = ?1", "iss", now->id,
                    root->volume, root->old.was->description);
}

/* ---- both ---- */

static int store_volume_settings(struct sql *sql, const struct recovery_instance *root, const char *snapshot,
                                 struct error *err)
{
    for (size_t i = 0; i < root->old.from.volume_count; i++) {
        const struct backup_volume_settings *one = &root->old.from.volumes[i];
        if (str_eq(one->snapshot, snapshot)) {
            return volume_settings_write(sql, root->next->id, snapshot, &one->config, one->description, err);
        }
    }
    return STATUS_OK;
}

static int store_snapshot(struct sql *sql, const struct recovery *recovery, size_t index, size_t *expired,
                          struct error *err)
{
    const struct recovery_instance *root = recovery->root;
    Covey__V1__InstanceSnapshot *was = recovery__adapt_snapshot(recovery, root->old.from.snapshots[index]);
    struct snapshot row = {
        .name = was->name, .instance_id = root->next->id, .volume = root->snapshot_volumes[index], .was = was};
    if (timestamp_read(was->created_at, "created_at", &row.created_ns, err) != STATUS_OK ||
        timestamp_read(was->expires_at, "expires_at", &row.expires_ns, err) != STATUS_OK) {
        return (int)err->code;
    }
    postpone_expiry(&row.expires_ns, expired);
    const int status = snapshot_insert(sql, &row, "", err);
    if (status == STATUS_ALREADY_EXISTS) {
        return discard_snapshot(sql, recovery, root->next->pool_id, row.volume, err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    return store_volume_settings(sql, root, row.name, err);
}

static int note_sharing(struct sql *sql, struct recovery *recovery, struct error *err)
{
    const struct instance *before = recovery->root->present, *next = recovery->root->next;
    const struct disk_user user = {next->id, next->project_id, next->member};
    struct device_set added = {};
    const char *text = NULL;
    for (size_t i = 0; i < next->expanded.devices.count; i++) {
        const struct device_settings *disk = &next->expanded.devices.items[i];
        if (before == NULL || disk_volume(disk) != disk_volume(devices_find(&before->expanded.devices, disk->name))) {
            *devices_add(&added, disk->name, recovery->arena) = *disk;
        }
    }
    const int status = namesakes_find_sharing(sql, &user, &added, recovery->arena, &text, err);
    if (text != NULL) {
        recovery__note(recovery, "%s", text);
    }
    return status;
}

static int store_instance(struct sql *sql, struct recovery *recovery, struct error *err)
{
    struct recovery_instance *root = recovery->root;
    const Covey__Internal__V1__InstanceKeys *keys = root->transfer.keys;
    if (recovery__adapt_settings(sql, recovery, err) != STATUS_OK ||
        (root->present != NULL ? replace_instance : insert_instance)(sql, recovery, err) != STATUS_OK ||
        instance_load(sql, recovery->project, recovery->name, recovery->arena, &root->next, err) != STATUS_OK ||
        bind_disks(sql, recovery, root->next, err) != STATUS_OK || note_sharing(sql, recovery, err) != STATUS_OK ||
        store_volume_settings(sql, root, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    size_t expired = 0;
    for (size_t i = 0; i < root->old.from.count; i++) {
        if (store_snapshot(sql, recovery, i, &expired, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    note_postponed(recovery, "the instance", expired);
    for (size_t i = 0; keys != NULL && i < keys->n_volatile_; i++) {
        if (config_put(sql, root->next->id, keys->volatile_[i]->key, keys->volatile_[i]->value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return instance_agent_spec(sql, root->next, recovery->arena, &root->spec, err);
}

int recovery__store(struct sql *sql, struct recovery *recovery, struct error *err)
{
    recovery->note_count = recovery->decided_notes;
    if (recovery__keep_replicas(sql, recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < recovery->volume_count; i++) {
        struct recovery_volume *part = &recovery->volumes[i];
        if (recovery__restores(part) && store_volume(sql, recovery, part, err) != STATUS_OK) {
            return error_prefix(err, "Volume %s/%s", part->import.place.pool, part->import.place.name);
        }
    }
    return recovery->root != NULL ? store_instance(sql, recovery, err) : STATUS_OK;
}
