/* Finds the objects of a restore in place that are on an offline member, or on a lost disk. See lost_objects.h and
 * recover.h. */
#include "recover.h"

#include "proto/core/time_units.h"
#include "proto/rpc/refusal.h"
#include "server/cluster/members.h"
#include "server/services/instances/move/replica_swap.h"
#include "server/services/instances/move/source_places.h"
#include "server/services/instances/run/lost_data.h"
#include "server/services/volumes/devices.h"

static const struct give_up_steps *give_up;

void recovery_gives_up_with(const struct give_up_steps *steps)
{
    give_up = steps;
}

static bool is_online(const struct recovery *recovery, uint64_t member)
{
    for (size_t i = 0; i < recovery->online.count; i++) {
        if (recovery->online.ids[i] == member) {
            return true;
        }
    }
    return false;
}

/* An operation that has begun to restore onto a member waits for it, because nobody has agreed to give it up. */
bool recovery__is_lost(const struct recovery *recovery, uint64_t member)
{
    return !is_online(recovery, member) && (recovery->op == NULL || op_member(recovery->op) != member);
}

bool recovery__is_given_up(const struct recovery *recovery, uint64_t member)
{
    return member == recovery->lost.member || (recovery->request->host_is_off && !is_online(recovery, member));
}

static int find_instance(struct sql *sql, struct recovery *recovery, bool *exists, struct error *err)
{
    const struct recovery_instance *root = recovery->root;
    struct instance *found = NULL;
    struct error why = ERROR_INIT;
    const int status = instance_load(sql, recovery->project, recovery->name, recovery->arena, &found, &why);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        *err = why;
        return status;
    }
    *exists = status == STATUS_OK;
    if (*exists && recovery__is_lost(recovery, found->member) &&
        recovery__is_backup_of(root->backup, root->old.from.created_ns, found->id, found->created_ns)) {
        recovery->lost.instance = found;
        recovery->lost.member = found->member;
        recovery->lost.member_name = found->member_name;
    }
    return STATUS_OK;
}

const struct volume *recovery__lost_volume(const struct recovery *recovery, int64_t id)
{
    for (size_t i = 0; i < recovery->lost.volume_count; i++) {
        if (recovery->lost.volumes[i].id == id) {
            return &recovery->lost.volumes[i];
        }
    }
    return NULL;
}

static int find_volume(struct sql *sql, struct recovery *recovery, struct recovery_volume *part,
                       struct volume_filter place, struct error *err)
{
    struct lost_objects *lost = &recovery->lost;
    struct volume *found = NULL;
    size_t count = 0;
    if (recovery__find_volumes(sql, recovery, place, &found, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const struct volume *one = &found[i];
        if (!one->remote && recovery__lost_volume(recovery, one->id) == NULL &&
            (lost->member != 0 ? one->member == lost->member : recovery__is_lost(recovery, one->member)) &&
            recovery__is_backup_of(part->backup, part->origin_ns, one->id, one->created_ns)) {
            lost->member = one->member;
            lost->member_name = one->member_name;
            lost->volumes = arena_grow(recovery->arena, lost->volumes, lost->volume_count, sizeof *one);
            lost->volumes[lost->volume_count++] = *one;
            part->lost_id = one->id;
        }
    }
    return STATUS_OK;
}

/* A volume that was renamed or moved to another pool since the backup is among those that the instance attaches. */
static int find_renamed_volume(struct sql *sql, struct recovery *recovery, struct recovery_volume *part,
                               struct error *err)
{
    const struct device_set *devices = &recovery->lost.instance->expanded.devices;
    for (size_t i = 0; i < devices->count && part->lost_id == 0; i++) {
        const struct volume_filter place = {.pool = settings_get(&devices->items[i].options, "pool"),
                                            .name = volume_of_device(&devices->items[i], recovery->arena)};
        if (place.name != NULL && find_volume(sql, recovery, part, place, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int recovery__find_lost(struct sql *sql, struct recovery *recovery, struct error *err)
{
    const Covey__V1__RecoverBackupRequest *request = recovery->request;
    bool exists = false;
    recovery->lost = (struct lost_objects){.arena = recovery->arena,
                                           .backup_ns = recovery->backup->name.created_ms * NS_PER_MS,
                                           .host_is_off = request->host_is_off,
                                           .requestor = recovery->op != NULL ? op_requestor(recovery->op) : NULL};
    for (size_t i = 0; i < recovery->volume_count; i++) {
        recovery->volumes[i].lost_id = 0;
    }
    if (!request->in_place || recovery->is_copy) {
        return STATUS_OK;
    }
    if (recovery->root != NULL && find_instance(sql, recovery, &exists, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Volumes of one name can exist on several members, so those alone are given up only on request. */
    const bool takes_volumes = exists ? recovery->lost.instance != NULL : request->host_is_off;
    for (size_t i = 0; i < recovery->volume_count && takes_volumes; i++) {
        struct recovery_volume *part = &recovery->volumes[i];
        const struct volume_filter place = {.pool = part->former_pool,
                                            .name = recovery->root != NULL ? part->former_name : recovery->name};
        if (part->backup != NULL && find_volume(sql, recovery, part, place, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < recovery->volume_count && recovery->lost.instance != NULL; i++) {
        if (recovery->volumes[i].backup != NULL &&
            find_renamed_volume(sql, recovery, &recovery->volumes[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int recovery__check_not_back(const struct recovery *recovery, struct error *err)
{
    const bool has_moved = recovery->op != NULL && recovery->root != NULL && recovery->root->present != NULL &&
                           op_member(recovery->op) != recovery->member;
    if (has_moved) {
        return error_set(err, STATUS_ABORTED, "The instance has moved or returned during the recovery");
    }
    if (!recovery__replaces_data(recovery) || !(recovery->request->host_is_off || recovery->lost.member != 0)) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "The restore would overwrite data on %s, which is online",
              recovery->member_name);
    if (recovery->lost.member != 0) {
        return error_offer(err, OPTION_KEEP_VOLUMES, "to attach the volumes there as they are, add {}");
    }
    return error_hint_shell(err, "if you want that, repeat the command without --host-is-off");
}

int recovery__give_up(struct sql *sql, struct recovery *recovery, struct error *err)
{
    if (recovery->lost.member == 0) {
        return STATUS_OK;
    }
    if (recovery__save_identity(sql, recovery, err) != STATUS_OK) {
        return (int)err->code;
    }
    return give_up->write(sql, &recovery->lost, err);
}

int recovery__fence(struct recovery *recovery, struct job **job, struct error *err)
{
    return recovery->lost.member != 0 ? give_up->fence(&recovery->lost, job, err) : STATUS_OK;
}

/* ---- an online member that has lost the object's data ---- */

struct replicated_object {
    struct instance *instance;
    int64_t volume; /* 0 for the instance itself */
    uint64_t member;
    Covey__Internal__V1__InstanceSpec *instance_spec; /* one of these is set */
    Covey__Internal__V1__VolumeSpec *volume_spec;
};

static int add_replicated(struct sql *sql, struct recovery *recovery, int64_t instance, int64_t id, struct error *err)
{
    struct arena *arena = recovery->arena;
    struct volume *volume = NULL;
    recovery->doubted = arena_grow(arena, recovery->doubted, recovery->doubted_count, sizeof *recovery->doubted);
    struct replicated_object *one = &recovery->doubted[recovery->doubted_count++];
    *one = (struct replicated_object){.volume = id};
    if (instance_load_id(sql, instance, arena, &one->instance, err) != STATUS_OK ||
        (id != 0 && volume_load(sql, id, arena, &volume, err) != STATUS_OK)) {
        return (int)err->code;
    }
    one->member = volume != NULL ? volume->member : one->instance->member;
    return volume != NULL ? volume_spec(sql, volume, arena, &one->volume_spec, err)
                          : instance_agent_spec(sql, one->instance, arena, &one->instance_spec, err);
}

/* The plan has not yet chosen among the volumes of that name. */
static int read_replicated(struct sql *sql, void *ud, struct error *err)
{
    static const char instances[] =
        "SELECT DISTINCT i.id, 0 FROM instances i JOIN instances_replicas r ON r.instance_id = i.id"
        " WHERE i.project_id = (SELECT id FROM projects WHERE name = ?1) AND i.name = ?2";
    static const char volumes[] =
        "SELECT DISTINCT i.id, v.id FROM storage_volumes v JOIN instances_replicas_parts p"
        " ON p.storage_volume_id = v.id JOIN instances i ON i.id = p.instance_id"
        " WHERE v.project_id IN (SELECT id FROM projects WHERE name IN (?1, 'default')) AND v.name = ?2";
    struct recovery *recovery = ud;
    struct sql_stmt *row =
        sql_query(sql, recovery->root != NULL ? instances : volumes, "ss", recovery->project, recovery->name);
    recovery->doubted = NULL;
    recovery->doubted_count = 0;
    while (sql_next(row)) {
        if (add_replicated(sql, recovery, sql_int(row, 0), sql_int(row, 1), err) != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(row, err);
}

static bool has_data(struct replicated_object *one, struct arena *arena)
{
    if (one->volume != 0) {
        const struct agent_route route = to_agent(one->member, arena, LOST_DATA_MS);
        return replica_check_files(route, one->volume_spec, false, ERROR_IGNORED) == STATUS_OK;
    }
    char **losses = lost_data_find_each(one->member, &one->instance_spec, 1, arena);
    return losses != NULL && str_empty(losses[0]);
}

static bool is_intact(struct replicated_object *one, struct arena *arena)
{
    struct older_source older = {};
    return member_connected(one->member) && has_data(one, arena) &&
           source_places_find_older(NULL, one->instance->id, arena, &older, ERROR_IGNORED) == STATUS_OK &&
           older.place == NULL;
}

/* The restore of an intact object is a rollback, which its replicas follow. That needs the member's answer. */
int recovery__probe_present(struct recovery *recovery, struct error *err)
{
    size_t count = 0;
    if (recovery->request->in_place &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_replicated, recovery, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < recovery->doubted_count; i++) {
        if (!is_intact(&recovery->doubted[i], recovery->arena)) {
            recovery->doubted[count++] = recovery->doubted[i];
        }
    }
    recovery->doubted_count = count;
    return STATUS_OK;
}

static bool is_replaced(const struct recovery *recovery, const struct replicated_object *one)
{
    if (recovery->root != NULL) {
        return recovery->root->present != NULL && recovery->root->present->id == one->instance->id;
    }
    return recovery->volumes[0].action == RECOVERY_REPLACE && recovery->volumes[0].present->id == one->volume;
}

int recovery__keep_replicas(struct sql *sql, struct recovery *recovery, struct error *err)
{
    for (size_t i = 0; i < recovery->doubted_count; i++) {
        const struct replicated_object *one = &recovery->doubted[i];
        struct lost_objects lost = {.arena = recovery->arena,
                                    .instance = one->instance,
                                    .backup_ns = recovery->lost.backup_ns,
                                    .backup_volume = one->volume};
        if (is_replaced(recovery, one) && give_up->keep_replicas(sql, &lost, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t k = 0; k < lost.notes.count; k++) {
            recovery__note(recovery, "%s", lost.notes.items[k]);
        }
    }
    return STATUS_OK;
}
