/* Finds the objects of a restore in place that are on an offline member, or on a lost disk. See lost_objects.h and
 * recover.h. */
#include "recover.h"

#include "proto/core/hint.h"
#include "proto/core/time_units.h"
#include "server/cluster/members.h"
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
        return error_hint(err, "to attach the volumes there as they are, add --keep-volumes");
    }
    return error_hint(err, "if you want that, repeat the command without --host-is-off");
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

/* ---- an online member that has lost the instance's data ---- */

struct replicated {
    const struct recovery *recovery;
    uint64_t member;
    Covey__Internal__V1__InstanceSpec *spec; /* NULL unless the instance exists and has replicas */
};

static int read_replicated(struct sql *sql, void *ud, struct error *err)
{
    struct replicated *in = ud;
    const struct recovery *recovery = in->recovery;
    struct instance *instance = NULL;
    int64_t id = 0;
    if (sql_get_int(sql, &id, err,
                    "SELECT coalesce(max(i.id), 0) FROM instances i JOIN instances_replicas r ON r.instance_id = i.id"
                    " WHERE i.project_id = (SELECT id FROM projects WHERE name = ?1) AND i.name = ?2",
                    "ss", recovery->project, recovery->name) != STATUS_OK ||
        (id != 0 && instance_load_id(sql, id, recovery->arena, &instance, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (instance == NULL) {
        return STATUS_OK;
    }
    in->member = instance->member;
    return instance_agent_spec(sql, instance, recovery->arena, &in->spec, err);
}

/* The restore of an intact instance is a rollback, which its replicas follow. That needs the member's answer. */
int recovery__probe_present(struct recovery *recovery, struct error *err)
{
    struct replicated in = {.recovery = recovery};
    recovery->keeps_replicas = false;
    if (recovery->root == NULL || !recovery->request->in_place) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_replicated, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.spec != NULL) {
        char **losses =
            member_connected(in.member) ? lost_data_find_each(in.member, &in.spec, 1, recovery->arena) : NULL;
        recovery->keeps_replicas = losses == NULL || !str_empty(losses[0]);
    }
    return STATUS_OK;
}

int recovery__keep_replicas(struct sql *sql, struct recovery *recovery, struct error *err)
{
    if (!recovery->keeps_replicas || recovery->root->present == NULL) {
        return STATUS_OK;
    }
    struct lost_objects lost = {
        .arena = recovery->arena, .instance = recovery->root->present, .backup_ns = recovery->lost.backup_ns};
    if (give_up->keep_replicas(sql, &lost, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < lost.notes.count; i++) {
        recovery__note(recovery, "%s", lost.notes.items[i]);
    }
    return STATUS_OK;
}
