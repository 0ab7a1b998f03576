/* Chooses the backups of a recovery, and reads their indexes. See recover.h. */
#include "recover.h"

#include "former.h"
#include "proto/core/hint.h"
#include "rehearse.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/core/base/timestamp.h"
#include "server/services/volumes/devices.h"
#include "stored.h"
#include <stdlib.h>
#include <string.h>

struct search {
    struct recovery *recovery;
    struct stored_name wanted; /* the cluster and the epoch are this cluster's; `id` is 0 if no object has the name */
    int64_t before_ms;
    bool rehearses;
    struct stored *list;
    size_t count;
};

static bool same_cluster(const struct stored_name *a, const struct stored_name *b)
{
    return str_eq(a->cluster, b->cluster);
}

/* IDs survive a rename, but another copy of the database may have used them again. */
static bool same_object(const struct stored_name *a, const struct stored_name *b)
{
    return same_cluster(a, b) && a->kind == b->kind && a->epoch == b->epoch && a->id == b->id;
}

static bool same_name(const struct stored_name *a, const struct stored_name *b)
{
    return a->kind == b->kind && str_eq(a->project, b->project) && str_eq(a->pool, b->pool) && str_eq(a->name, b->name);
}

/* A request that names a cluster gets exactly that ID. */
static int adopt_former(const struct recovery *recovery, struct stored *list, size_t count, struct error *err)
{
    return str_empty(recovery->request->cluster) ? former_adopt(&recovery->bucket, list, count, recovery->arena, err)
                                                 : STATUS_OK;
}

static int list_backups(struct search *search, struct error *err)
{
    struct recovery *recovery = search->recovery;
    search->list = recovery->listed;
    search->count = recovery->listed_count;
    if (search->list == NULL &&
        bucket_list(&recovery->bucket, "", recovery->arena, &search->list, &search->count, err) != STATUS_OK) {
        return (int)err->code;
    }
    return adopt_former(recovery, search->list, search->count, err);
}

/* ---- the requested backup ---- */

static int read_wanted_id(struct sql *sql, void *ud, struct error *err)
{
    struct search *search = ud;
    struct stored_name *wanted = &search->wanted;
    struct arena *arena = search->recovery->arena;
    struct instance *instance = NULL;
    struct volume *volumes = NULL;
    struct volume_filter filter = {.pool = wanted->pool, .project = wanted->project, .name = wanted->name};
    size_t count = 0;
    if (wanted->kind == STORED_INSTANCE) {
        const int status = instance_load(sql, wanted->project, wanted->name, arena, &instance, err);
        wanted->id = status == STATUS_OK ? instance->id : 0;
        return status == STATUS_NOT_FOUND ? STATUS_OK : status;
    }
    if (target_resolve(the_daemon, search->recovery->request->target, &filter.member, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = volumes_load(sql, &filter, arena, &volumes, &count, err);
    wanted->id = count > 0 ? volumes[0].id : 0;
    if (count > 1) {
        return volume_ambiguous(wanted->name, err);
    }
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

enum match { MATCH_NONE, MATCH_OTHER_CLUSTER, MATCH_NAME, MATCH_OBJECT };

static enum match match_wanted(const struct search *search, const struct stored_name *name)
{
    const char *cluster = search->recovery->request->cluster;
    if (name->created_ms >= search->before_ms || !str_prefix(name->cluster, cluster)) {
        return MATCH_NONE;
    }
    if (same_object(name, &search->wanted)) {
        return MATCH_OBJECT;
    }
    if (!same_name(name, &search->wanted)) {
        return MATCH_NONE;
    }
    const bool is_own = same_cluster(name, &search->wanted);
    if (search->rehearses) { /* the result counts for the instance that has the name, if there is one */
        return is_own && search->wanted.id == 0 ? MATCH_NAME : MATCH_NONE;
    }
    return is_own ? MATCH_NAME : MATCH_OTHER_CLUSTER;
}

static int choose_backup(struct search *search, struct error *err)
{
    struct recovery *recovery = search->recovery;
    const struct stored *best = NULL, *rival = NULL;
    enum match best_match = MATCH_NONE;
    for (size_t i = 0; i < search->count; i++) {
        const struct stored *one = &search->list[i];
        enum match match = match_wanted(search, &one->name);
        if (match == MATCH_NONE || match < best_match) {
            continue;
        }
        if (match == best_match && !same_cluster(&one->name, &best->name)) {
            rival = one;
        } else if (match > best_match || one->name.created_ms > best->name.created_ms) {
            best = one;
            best_match = match;
        }
    }
    if (best == NULL) {
        error_set(err, STATUS_NOT_FOUND, "%s has no %sbackup of %s \"%.128s\" in project \"%.64s\"",
                  recovery->bucket.label,
                  search->before_ms != INT64_MAX || !str_empty(recovery->request->cluster) ? "matching " : "",
                  stored_kind_name(search->wanted.kind), recovery->request->source, search->wanted.project);
        if (search->rehearses) {
            error_hint(err, "a rehearsal needs a backup that this cluster has made of this very instance, and after "
                            "any recovery of the database");
        }
        return STATUS_NOT_FOUND;
    }
    if (rival != NULL && best_match == MATCH_OTHER_CLUSTER) {
        error_set(err, STATUS_INVALID_ARGUMENT,
                  "cluster: must choose among the clusters with such a backup, such as %s and %s", best->name.cluster,
                  rival->name.cluster);
        return STATUS_INVALID_ARGUMENT;
    }
    if (best_match == MATCH_OTHER_CLUSTER && recovery->request->in_place && str_empty(recovery->request->cluster)) {
        error_set(err, STATUS_FAILED_PRECONDITION, "in_place: only another cluster has a backup of %s \"%.128s\"",
                  stored_kind_name(search->wanted.kind), recovery->request->source);
        error_hint(err, "to use that backup, name its key or the cluster %s", best->name.cluster);
        return STATUS_FAILED_PRECONDITION;
    }
    recovery->backup = best;
    return STATUS_OK;
}

static int find_key(struct search *search, struct error *err)
{
    struct recovery *recovery = search->recovery;
    struct stored *found = arena_alloc(recovery->arena, sizeof *found);
    recovery->backup = found;
    if (bucket_find(&recovery->bucket, recovery->request->key, recovery->arena, found, err) != STATUS_OK ||
        adopt_former(recovery, found, 1, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (found->name.kind != STORED_INSTANCE && found->name.kind != STORED_VOLUME) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "key: must be the backup of an instance or a volume, not of the %s",
                         stored_kind_name(found->name.kind));
    }
    return STATUS_OK;
}

/* The request of a running operation has both a key and the source. */
static int find_requested(struct search *search, struct error *err)
{
    struct recovery *recovery = search->recovery;
    const Covey__V1__RecoverBackupRequest *request = recovery->request;
    struct stored_name *wanted = &search->wanted;
    const char *slash = strchr(request->source, '/');
    if (!str_empty(request->key) && find_key(search, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_empty(request->source)) {
        *wanted = recovery->backup->name;
    } else {
        wanted->kind = slash != NULL ? STORED_VOLUME : STORED_INSTANCE;
        wanted->project = project_or_default(request->project);
        wanted->pool =
            arena_strndup(recovery->arena, request->source, slash != NULL ? (size_t)(slash - request->source) : 0);
        wanted->name = slash != NULL ? slash + 1 : request->source;
    }
    const int status = upload_identify(wanted, recovery->arena, err);
    if (status != STATUS_OK || !str_empty(request->key)) {
        return status;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_wanted_id, search, NULL, err) != STATUS_OK ||
        (!str_empty(request->to_project) &&
         backup_rehearsal_owns(request->to_project, &search->rehearses, err) != STATUS_OK) ||
        list_backups(search, err) != STATUS_OK) {
        return (int)err->code;
    }
    return choose_backup(search, err);
}

/* A key has the name that the object had at the time, so it can also be restored in place under today's. */
static int name_result(struct search *search, struct error *err)
{
    struct recovery *recovery = search->recovery;
    const Covey__V1__RecoverBackupRequest *request = recovery->request;
    struct stored_name *wanted = &search->wanted;
    recovery->source_name = wanted->name;
    recovery->name = !str_empty(request->name) ? request->name : wanted->name;
    recovery->project = !str_empty(request->to_project) ? request->to_project : wanted->project;
    recovery->is_copy = !str_eq(recovery->name, wanted->name) || !str_eq(recovery->project, wanted->project);
    if (!request->in_place || !recovery->is_copy) {
        return STATUS_OK;
    }
    wanted->name = recovery->name;
    wanted->project = recovery->project;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_wanted_id, search, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    recovery->is_copy = !same_object(wanted, &recovery->backup->name);
    return recovery->is_copy ? error_set(err, STATUS_INVALID_ARGUMENT,
                                         "in_place: the backup is not of \"%.64s\" in project \"%.64s\"",
                                         recovery->name, recovery->project)
                             : STATUS_OK;
}

/* ---- indexes ---- */

/* *location is the member that had the volume; "" in a shared pool. */
static int read_volume_backup(struct recovery *recovery, const struct stored *backup, struct recovery_volume *out,
                              const char **location, struct error *err)
{
    json_t *index = NULL;
    out->import = (struct volume_import){0};
    int status = stored_read_index(&recovery->bucket, backup, recovery->arena, &index, err);
    if (status == STATUS_OK) {
        status = backup_volume_read(index, recovery->arena, &out->import, err);
    }
    const json_t *volume = json_object_get(json_object_get(index, "config"), "volume");
    *location = arena_strdup(recovery->arena, backup_text(volume, "location"));
    if (backup == recovery->backup) {
        recovery->dependencies = arena_strdup(recovery->arena, backup_text(index, "dependencies"));
    }
    out->backup = backup;
    out->data_bytes = json_integer_value(json_object_get(index, "data_bytes"));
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
        root->profiles[i] = (struct carried_profile){arena_strdup(arena, backup_text(one, "name")),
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
    int status = stored_read_index(&recovery->bucket, recovery->backup, arena, &index, err);
    if (status == STATUS_OK) {
        status = backup_instance_read(index, arena, &root->old, err);
    }
    root->data_bytes = json_integer_value(json_object_get(index, "data_bytes"));
    recovery->dependencies = arena_strdup(arena, backup_text(index, "dependencies"));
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
    const struct search *search;
    struct stored_name name; /* `id` is 0 if the instance's backup does not record it */
    bool shares_default;     /* its project uses the volumes of the default project */
    int64_t near_ms;         /* the time that the backup should have, if it is not of the instance's set */
    int64_t *rejected;       /* the IDs of other members' volumes of that name */
    size_t rejected_count;
};

static bool is_candidate(const struct volume_search *in, const struct stored_name *name)
{
    struct stored_name wanted = in->name;
    if (in->shares_default && str_eq(name->project, default_project)) {
        wanted.project = default_project;
    }
    for (size_t i = 0; i < in->rejected_count; i++) {
        if (in->rejected[i] == name->id) {
            return false;
        }
    }
    return name->created_ms < in->search->before_ms && same_cluster(name, &wanted) &&
           (wanted.id != 0 ? same_object(name, &wanted) : same_name(name, &wanted));
}

static const struct stored *best_candidate(const struct volume_search *in)
{
    const struct stored *best = NULL;
    for (size_t i = 0; i < in->search->count; i++) {
        const struct stored *one = &in->search->list[i];
        if (!is_candidate(in, &one->name)) {
            continue;
        }
        if (one->name.created_ms == in->name.created_ms) {
            return one;
        }
        if (best == NULL || llabs(one->name.created_ms - in->near_ms) < llabs(best->name.created_ms - in->near_ms)) {
            best = one;
        }
    }
    return best;
}

static bool names_member(const char *location)
{
    return !str_empty(location) && !str_eq(location, "none");
}

/* Several members can have a volume of one name, and a key does not say which. */
static int choose_volume_backup(struct volume_search *in, struct recovery_volume *volume, struct error *err)
{
    struct recovery *recovery = in->search->recovery;
    for (const struct stored *backup = NULL; (backup = best_candidate(in)) != NULL;) {
        const char *location = NULL;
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

static int read_sharing(struct sql *sql, void *ud, struct error *err)
{
    struct volume_search *in = ud;
    int64_t own = 0, used = 0;
    const int status = project_id(sql, in->name.project, &own, err);
    if (status == STATUS_OK) {
        used = project_of_feature(sql, own, "features.storage.volumes");
    }
    in->shares_default = used != own;
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

static const json_t *carried_volume(const json_t *dependencies, const struct recovery_volume *volume)
{
    const json_t *one = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(dependencies, "volumes"), i, one)
    {
        if (str_eq(backup_text(one, "parent"), volume->former_pool) &&
            str_eq(backup_text(one, "name"), volume->former_name)) {
            return one;
        }
    }
    return NULL;
}

/* The newest backup of an instance goes with the newest ones of its volumes, and an older one with the nearest. */
static int64_t time_for_volumes(const struct search *search)
{
    const struct stored_name *chosen = &search->recovery->backup->name;
    for (size_t i = 0; i < search->count; i++) {
        const struct stored_name *other = &search->list[i].name;
        if (same_object(other, chosen) && other->created_ms > chosen->created_ms &&
            other->created_ms < search->before_ms) {
            return chosen->created_ms;
        }
    }
    return INT64_MAX;
}

static int choose_volumes(struct search *search, const json_t *dependencies, struct error *err)
{
    struct recovery *recovery = search->recovery;
    const struct device_set *devices = &recovery->root->expanded.devices;
    struct volume_search common = {.search = search, .name = recovery->backup->name};
    for (size_t i = 0; i < devices->count; i++) {
        const char *name = volume_of_device(&devices->items[i], recovery->arena);
        if (name != NULL) {
            add_volume(recovery, settings_get(&devices->items[i].options, "pool"), name);
        }
    }
    if (recovery->volume_count == 0 || recovery->request->keep_volumes) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_sharing, &common, NULL, err) != STATUS_OK ||
        (search->count == 0 && list_backups(search, err) != STATUS_OK)) {
        return (int)err->code;
    }
    common.near_ms = time_for_volumes(search);
    for (size_t i = 0; i < recovery->volume_count; i++) {
        struct recovery_volume *volume = &recovery->volumes[i];
        struct volume_search in = common;
        in.name.kind = STORED_VOLUME;
        in.name.pool = volume->former_pool;
        in.name.name = volume->former_name;
        const json_t *carried = carried_volume(dependencies, volume);
        in.name.id = json_integer_value(json_object_get(carried, "id"));
        volume->of_set = *backup_text(carried, "key") != '\0';
        if (choose_volume_backup(&in, volume, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- the three kinds of results ---- */

static int describe_disk(struct recovery *recovery, const struct recovery_instance *machine, struct error *err)
{
    if (!instance_type_is_machine(machine->old.type) || machine->old.driver != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "disk: needs the backup of a virtual machine, and not an optimized one");
    }
    const struct device_settings *root = root_device(&machine->expanded.devices);
    struct recovery_volume *volume = add_volume(recovery, machine->old.pool, recovery->source_name);
    volume->backup = recovery->backup;
    volume->data_bytes = machine->data_bytes;
    volume->import.content = "block";
    volume->import.description = arena_printf(recovery->arena, "Root disk of %s", recovery->source_name);
    settings_set(&volume->import.config, "size", root != NULL ? settings_get(&root->options, "size") : NULL,
                 recovery->arena);
    return STATUS_OK;
}

static int read_backups(struct search *search, struct error *err)
{
    struct recovery *recovery = search->recovery;
    const Covey__V1__RecoverBackupRequest *request = recovery->request;
    if (recovery->backup->name.kind == STORED_VOLUME) {
        if (request->disk || request->keep_volumes || request->start) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "disk, keep_volumes and start need the backup of an instance");
        }
        struct recovery_volume *volume = add_volume(recovery, search->wanted.pool, recovery->source_name);
        return read_volume_backup(recovery, recovery->backup, volume, &recovery->former_member, err);
    }
    struct recovery_instance *root = arena_alloc(recovery->arena, sizeof *root);
    json_t *dependencies = NULL;
    recovery->root = request->disk ? NULL : root;
    int status = read_instance_backup(recovery, root, &dependencies, err);
    if (status == STATUS_OK) {
        status = request->disk ? describe_disk(recovery, root, err) : choose_volumes(search, dependencies, err);
    }
    json_decref(dependencies);
    return status;
}

/* Whatever is restored into the project of a rehearsal gets no profiles, networks, host devices or schedules. */
static int isolate_for_rehearsal(struct recovery *recovery, struct error *err)
{
    struct recovery_instance *root = recovery->root;
    bool temporary = false;
    const int status = backup_rehearsal_owns(recovery->project, &temporary, err);
    if (status != STATUS_OK || !temporary) {
        return status;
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

int recovery__choose(struct recovery *recovery, struct error *err)
{
    const Covey__V1__RecoverBackupRequest *request = recovery->request;
    struct search search = {.recovery = recovery};
    int64_t before_ns = 0;
    if (timestamp_read(request->before, "before", &before_ns, err) != STATUS_OK ||
        bucket_of_target(request->backup_target, recovery->arena, &recovery->bucket, err) != STATUS_OK) {
        return (int)err->code;
    }
    search.before_ms = request->before != NULL ? (before_ns + 999999) / 1000000 : INT64_MAX;
    recovery->bucket.patient = recovery->op != NULL;
    if (find_requested(&search, err) != STATUS_OK || name_result(&search, err) != STATUS_OK ||
        read_backups(&search, err) != STATUS_OK ||
        (recovery->op == NULL && recovery__check_damage(recovery, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (!str_empty(request->source) && str_empty(request->cluster) &&
        !same_cluster(&recovery->backup->name, &search.wanted)) {
        recovery__note(recovery, "This cluster has no such backup, so that of cluster %s is used",
                       recovery->backup->name.cluster);
    }
    return isolate_for_rehearsal(recovery, err);
}
