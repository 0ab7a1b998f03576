/* Reads the index of the requested backup, and chooses the backups of its volumes. See recover.h. */
#include "recover.h"

#include "proto/core/json_text.h"
#include "server/core/base/project.h"
#include "server/model/refusals.h"
#include "server/model/storage/nfs_rules.h"
#include "server/services/backups/earlier_project.h"
#include "server/services/backups/listing.h"
#include "server/services/backups/rehearse/rehearse.h"
#include "server/services/backups/stored.h"
#include "server/services/volumes/devices.h"

/* A key has the name that the object had at the time, so it can also be restored in place under today's. */
static int name_result(struct recovery *recovery, struct error *err)
{
    const Covey__V1__RecoverBackupRequest *request = recovery->request;
    struct stored_name *wanted = &recovery->wanted;
    recovery->source_name = wanted->name;
    recovery->name = !str_empty(request->name) ? request->name : wanted->name;
    recovery->project = !str_empty(request->to_project) ? request->to_project : wanted->project;
    recovery->is_copy = !str_eq(recovery->name, wanted->name) || !str_eq(recovery->project, wanted->project);
    if (!request->in_place || !recovery->is_copy) {
        return STATUS_OK;
    }
    wanted->name = recovery->name;
    wanted->project = recovery->project;
    if (recovery__identify(recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    recovery->is_copy = !stored_same_object(wanted, &recovery->backup->name);
    return recovery->is_copy
               ? error_invalid(err, "in_place", "in_place: the backup is not of \"%.64s\" in project \"%.64s\"",
                               recovery->name, recovery->project)
               : STATUS_OK;
}

/* ---- indexes ---- */

static struct snapshot_space read_snapshot_space(const struct recovery *recovery, const json_t *index)
{
    const json_t *sizes = recovery->request->without_snapshots ? NULL : index;
    return (struct snapshot_space){json_integer_value(json_object_get(sizes, "snapshot_own_bytes")),
                                   json_integer_value(json_object_get(sizes, "snapshot_bytes"))};
}

/* The catalog passes over a backup with wrong contents only after a verification, so the error advises one. */
static int read_index(const struct recovery *recovery, const struct stored *backup, json_t **index, struct error *err)
{
    struct stored **history = NULL;
    const int status = stored_read_index(&recovery->bucket, backup, recovery->arena, index, err);
    if (status != STATUS_DATA_LOSS && status != STATUS_INVALID_ARGUMENT) {
        return status;
    }
    const bool is_last = catalog_history(&recovery->catalog, &backup->name, &history) > 0 && history[0] == backup;
    error_prefix(err, "The %sbackup %s cannot be read", is_last ? "last " : "", backup->key);
    return error_advise(err, REMEDY(BACKUP_VERIFY, .backup_target = recovery->bucket.name),
                        "run {} to find the backups that are intact");
}

/* *location is the member that had the volume; "" in a shared pool. */
static int read_volume_backup(struct recovery *recovery, const struct stored *backup, struct recovery_volume *out,
                              const char **location, struct error *err)
{
    json_t *index = NULL;
    out->import = (struct volume_import){0};
    int status = read_index(recovery, backup, &index, err);
    if (status == STATUS_OK) {
        status = backup_volume_read(index, recovery->arena, &out->import, err);
    }
    const json_t *volume = json_object_get(json_object_get(index, "config"), "volume");
    *location = arena_strdup(recovery->arena, json_text(volume, "location"));
    if (backup == recovery->backup) {
        recovery->dependencies = arena_strdup(recovery->arena, json_text(index, "dependencies"));
    }
    out->backup = backup;
    out->data_bytes = json_integer_value(json_object_get(index, "data_bytes"));
    out->counts_holes = json_is_true(json_object_get(index, "counts_holes"));
    out->snapshot_space = read_snapshot_space(recovery, index);
    out->origin_ns = stored_origin_ns(index);
    out->driver = backup_needed_driver(index, recovery->arena);
    if (recovery->request->without_snapshots) {
        out->import.snapshot_count = 0;
    }
    json_decref(index);
    return status;
}

static struct settings names_of(json_t *object, struct arena *arena)
{
    struct settings names = {0};
    for (void *at = json_object_iter(object); at != NULL && names.count < SETTINGS_MAX;
         at = json_object_iter_next(object, at)) {
        settings_set(&names, json_object_iter_key(at), "set", arena);
    }
    return names;
}

static void read_profiles(struct recovery_instance *root, const json_t *dependencies, struct arena *arena)
{
    const json_t *profiles = json_object_get(dependencies, "profiles");
    root->profile_count = json_array_size(profiles);
    root->profiles = arena_alloc(arena, (root->profile_count + 1) * sizeof *root->profiles);
    for (size_t i = 0; i < root->profile_count; i++) {
        const json_t *one = json_array_get(profiles, i);
        root->profiles[i] = (struct carried_profile){arena_strdup(arena, json_text(one, "name")),
                                                     names_of(json_object_get(one, "config"), arena),
                                                     names_of(json_object_get(one, "devices"), arena)};
    }
}

/* The caller releases *dependencies, which backups of version 0.2 lack. */
static int read_instance_backup(struct recovery *recovery, struct recovery_instance *root, json_t **dependencies,
                                struct error *err)
{
    struct arena *arena = recovery->arena;
    json_t *index = NULL;
    int status = read_index(recovery, recovery->backup, &index, err);
    if (status == STATUS_OK) {
        status = backup_instance_read(index, arena, &root->old, err);
    }
    root->data_bytes = json_integer_value(json_object_get(index, "data_bytes"));
    root->counts_holes = json_is_true(json_object_get(index, "counts_holes"));
    root->snapshot_space = read_snapshot_space(recovery, index);
    recovery->dependencies = arena_strdup(arena, json_text(index, "dependencies"));
    *dependencies = json_loads(recovery->dependencies, 0, NULL);
    json_decref(index);
    const Covey__V1__Instance *was = root->old.was;
    if (status != STATUS_OK || spec_check_maps(0, was->expanded_devices, was->n_expanded_devices, err) != STATUS_OK) {
        return (int)err->code;
    }
    root->backup = recovery->backup;
    root->own = root->old.own;
    settings_from_map(&root->expanded.config, was->expanded_config, was->n_expanded_config, arena);
    devices_from_map(&root->expanded.devices, was->expanded_devices, was->n_expanded_devices, arena);
    read_profiles(root, *dependencies, arena);
    recovery->former_member = was->location;
    if (recovery->request->without_snapshots) {
        root->old.from.count = 0;
    }
    return STATUS_OK;
}

/* ---- the volumes of an instance ---- */

static struct recovery_volume *add_volume(struct recovery *recovery, const char *pool, const char *name)
{
    for (size_t i = 0; i < recovery->volume_count; i++) {
        if (str_eq(recovery->volumes[i].former_pool, pool) && str_eq(recovery->volumes[i].former_name, name)) {
            return &recovery->volumes[i];
        }
    }
    recovery->volumes =
        arena_grow(recovery->arena, recovery->volumes, recovery->volume_count, sizeof *recovery->volumes);
    recovery->volumes[recovery->volume_count] = (struct recovery_volume){.former_pool = pool, .former_name = name};
    return &recovery->volumes[recovery->volume_count++];
}

struct volume_search {
    struct recovery *recovery;
    struct stored_name name; /* `id` is 0 if the instance's backup does not record it */
    bool shares_default;     /* its project uses the volumes of the default project */
    int64_t *rejected;       /* the IDs of other members' volumes of that name */
    size_t rejected_count;
};

static bool is_candidate(const struct stored *backup, void *ud)
{
    const struct volume_search *in = ud;
    const struct stored_name *name = &backup->name;
    struct stored_name wanted = in->name;
    if (in->shares_default && str_eq(name->project, default_project)) {
        wanted.project = default_project;
    }
    for (size_t i = 0; i < in->rejected_count; i++) {
        if (in->rejected[i] == name->id) {
            return false;
        }
    }
    return str_eq(name->cluster, wanted.cluster) &&
           (wanted.id != 0 ? stored_same_object(name, &wanted) : stored_same_name(name, &wanted));
}

static const struct stored *best_candidate(struct volume_search *in)
{
    const struct recovery *recovery = in->recovery;
    return catalog_choose_volume(&recovery->catalog, recovery->backup, recovery->before_ms, is_candidate, in,
                                 recovery->arena);
}

static bool names_member(const char *location)
{
    return !str_empty(location) && !str_eq(location, "none");
}

/* Several members can have a volume of one name, and a key does not say which. */
static int choose_volume_backup(struct volume_search *in, struct recovery_volume *volume, struct error *err)
{
    struct recovery *recovery = in->recovery;
    for (const struct stored *backup = NULL; (backup = best_candidate(in)) != NULL;) {
        const char *location = NULL;
        if (recovery__check_damage(recovery, backup, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (read_volume_backup(recovery, backup, volume, &location, err) != STATUS_OK) {
            return error_prefix(err, "Volume %s/%s", volume->former_pool, volume->former_name);
        }
        if (in->name.id != 0 || !names_member(location) || !names_member(recovery->former_member) ||
            str_eq(location, recovery->former_member)) {
            return STATUS_OK;
        }
        in->rejected = arena_grow(recovery->arena, in->rejected, in->rejected_count, sizeof *in->rejected);
        in->rejected[in->rejected_count++] = backup->name.id;
    }
    volume->backup = NULL;
    return STATUS_OK;
}

static const json_t *carried_volume(const json_t *dependencies, const struct recovery_volume *volume)
{
    const json_t *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(dependencies, "volumes"), i, one)
    {
        if (str_eq(json_text(one, "parent"), volume->former_pool) &&
            str_eq(json_text(one, "name"), volume->former_name)) {
            return one;
        }
    }
    return NULL;
}

/* Backups before version 0.6 lack the creation time of a volume that is not in their set. */
static void identify_volume(const struct recovery *recovery, const json_t *carried, struct recovery_volume *volume)
{
    const struct stored_name *made = stored_made_as(recovery->backup);
    const char *directory = json_text(json_object_get(carried, "config"), VOLUME_DIRECTORY_KEY);
    if (str_eq(made->cluster, recovery->wanted.cluster) && made->epoch == recovery->wanted.epoch) {
        volume->own_id = json_integer_value(json_object_get(carried, "id"));
    }
    if (volume->backup == NULL) {
        volume->origin_ns = json_integer_value(json_object_get(carried, "created_ns"));
    }
    volume->directory = *directory != '\0' ? arena_strdup(recovery->arena, directory) : NULL;
}

/* A volume's own schedule can be more frequent than that of its instance. */
static void note_later_backup(struct recovery *recovery, const struct recovery_volume *volume)
{
    struct stored **history = NULL, **of_instance = NULL;
    if (volume->backup == NULL || !volume->of_set || str_empty(recovery->request->source) ||
        recovery->before_ms != INT64_MAX ||
        catalog_history(&recovery->catalog, &recovery->backup->name, &of_instance) == 0 ||
        of_instance[0] != recovery->backup ||
        catalog_history(&recovery->catalog, &volume->backup->name, &history) == 0) {
        return;
    }
    if (history[0]->order > volume->backup->order && history[0]->instance == NULL && history[0]->is_whole) {
        recovery__note(recovery,
                       "Volume %s/%s gets its data from the instant of the instance's backup. A later one is %s",
                       volume->former_pool, volume->former_name, history[0]->key);
    }
}

static int choose_volumes(struct recovery *recovery, const json_t *dependencies, struct error *err)
{
    const struct device_set *devices = &recovery->root->expanded.devices;
    struct volume_search common = {.recovery = recovery, .name = recovery->backup->name};
    for (size_t i = 0; i < devices->count; i++) {
        const char *name = volume_of_device(&devices->items[i], recovery->arena);
        if (name != NULL) {
            add_volume(recovery, settings_get(&devices->items[i].options, "pool"), name);
        }
    }
    if (recovery->volume_count == 0 || recovery->request->keep_volumes) {
        return STATUS_OK;
    }
    if (recovery__shares_volumes(common.name.project, &common.shares_default, err) != STATUS_OK ||
        recovery__list_all(recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    recovery->root->backup = recovery->backup;
    for (size_t i = 0; i < recovery->volume_count; i++) {
        struct recovery_volume *volume = &recovery->volumes[i];
        struct volume_search in = common;
        in.name.kind = STORED_VOLUME;
        in.name.pool = volume->former_pool;
        in.name.name = volume->former_name;
        const json_t *carried = carried_volume(dependencies, volume);
        in.name.id = json_integer_value(json_object_get(carried, "id"));
        volume->wanted = in.name;
        volume->of_set = *json_text(carried, "key") != '\0';
        if (choose_volume_backup(&in, volume, err) != STATUS_OK) {
            return (int)err->code;
        }
        note_later_backup(recovery, volume);
    }
    return STATUS_OK;
}

/* Gives the volume its backup in another target, if that is later than the one it has. */
static int choose_in_target(const struct recovery *recovery, const struct other_target *target, bool shares_default,
                            struct recovery_volume *volume, struct error *err)
{
    struct recovery there = *recovery;
    struct recovery_volume found = *volume;
    struct volume_search in = {.recovery = &there, .name = volume->wanted, .shares_default = shares_default};
    there.bucket = target->bucket;
    there.bucket.patient = recovery->bucket.patient;
    there.catalog = target->catalog;
    if (choose_volume_backup(&in, &found, err) != STATUS_OK) {
        return error_prefix(err, "Target %s", target->name);
    }
    if (found.backup != NULL &&
        (volume->backup == NULL || found.backup->name.created_ms > volume->backup->name.created_ms)) {
        *volume = found;
    }
    return STATUS_OK;
}

/* A volume with its own schedule can have its own target. */
static int choose_volumes_elsewhere(struct recovery *recovery, struct error *err)
{
    struct other_target *targets = NULL;
    size_t count = 0;
    bool shares_default = false;
    for (size_t i = 0; i < recovery->volume_count; i++) {
        struct recovery_volume *volume = &recovery->volumes[i];
        if (volume->backup != NULL || volume->of_set || volume->wanted.name == NULL) {
            continue;
        }
        if (targets == NULL) {
            count = recovery__read_others(recovery, &targets);
        }
        if (recovery__shares_volumes(volume->wanted.project, &shares_default, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t k = 0; k < count; k++) {
            if (targets[k].problem == NULL &&
                choose_in_target(recovery, &targets[k], shares_default, volume, err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}

/* ---- the three kinds of results ---- */

static int describe_disk(struct recovery *recovery, const struct recovery_instance *machine, struct error *err)
{
    if (!instance_type_is_machine(machine->old.type) || machine->old.driver != NULL) {
        return error_invalid(err, "disk", "disk: needs the backup of a virtual machine, and not an optimized one");
    }
    const struct device_settings *root = root_device(&machine->expanded.devices);
    struct recovery_volume *volume = add_volume(recovery, machine->old.pool, recovery->source_name);
    volume->backup = recovery->backup;
    volume->data_bytes = machine->data_bytes;
    volume->counts_holes = machine->counts_holes;
    volume->import.content = "block";
    volume->import.description = arena_printf(recovery->arena, "Root disk of %s", recovery->source_name);
    settings_set(&volume->import.config, "size", root != NULL ? settings_get(&root->options, "size") : NULL,
                 recovery->arena);
    return STATUS_OK;
}

static int read_backups(struct recovery *recovery, struct error *err)
{
    const Covey__V1__RecoverBackupRequest *request = recovery->request;
    if (recovery->backup->name.kind == STORED_VOLUME) {
        if (request->disk || request->keep_volumes || request->start) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "disk, keep_volumes and start need the backup of an instance");
        }
        struct recovery_volume *volume = add_volume(recovery, recovery->wanted.pool, recovery->source_name);
        return read_volume_backup(recovery, recovery->backup, volume, &recovery->former_member, err);
    }
    struct recovery_instance *root = arena_alloc(recovery->arena, sizeof *root);
    json_t *dependencies = NULL;
    recovery->root = request->disk ? NULL : root;
    int status = read_instance_backup(recovery, root, &dependencies, err);
    if (status == STATUS_OK) {
        status = request->disk ? describe_disk(recovery, root, err) : choose_volumes(recovery, dependencies, err);
    }
    for (size_t i = 0; i < recovery->volume_count && recovery->root != NULL; i++) {
        identify_volume(recovery, carried_volume(dependencies, &recovery->volumes[i]), &recovery->volumes[i]);
    }
    json_decref(dependencies);
    return status;
}

/* Whatever is restored into the project of a rehearsal gets no profiles, networks, host devices or schedules. It
 * replaces nothing, so its volumes may also come from targets that the request does not name. */
static int adapt_to_rehearsal(struct recovery *recovery, struct error *err)
{
    struct recovery_instance *root = recovery->root;
    bool temporary = false;
    const int status = backup_rehearsal_owns(recovery->project, &temporary, err);
    if (status != STATUS_OK || !temporary) {
        return status;
    }
    if (choose_volumes_elsewhere(recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (root != NULL) {
        root->own = backup_rehearsal_isolate(&root->expanded, recovery->arena);
        root->expanded = root->own;
        root->old.was->n_profiles = 0;
        root->old.was->ephemeral = false;
        root->old.was->description = "Temporary copy for the rehearsal of a backup";
    }
    for (size_t i = 0; i < recovery->volume_count; i++) {
        backup_rehearsal_isolate_volume(&recovery->volumes[i].import.config, recovery->arena);
    }
    return STATUS_OK;
}

/* With keep_volumes, the other backups in the set do not matter. */
static void add_reservations(struct recovery *recovery)
{
    struct stored requested = *recovery->backup;
    requested.volume_count = 0;
    catalog_explain_backup(&recovery->catalog, &requested, &recovery->reservations, recovery->arena);
    for (size_t i = 0; i < recovery->volume_count && recovery->root != NULL; i++) {
        if (recovery->volumes[i].backup != NULL) {
            catalog_explain_part(&recovery->catalog, recovery->volumes[i].backup, &recovery->reservations,
                                 recovery->arena);
        }
    }
    for (size_t i = 0; i < recovery->reservations.count; i++) {
        recovery__note(recovery, "%s", recovery->reservations.items[i].text);
    }
}

int recovery__choose(struct recovery *recovery, struct error *err)
{
    if (recovery__find(recovery, err) != STATUS_OK || name_result(recovery, err) != STATUS_OK ||
        recovery__check_damage(recovery, recovery->backup, err) != STATUS_OK ||
        read_backups(recovery, err) != STATUS_OK || earlier_project_warn(recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    add_reservations(recovery);
    return adapt_to_rehearsal(recovery, err);
}
