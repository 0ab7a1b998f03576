/* See give_up.h. No data on the member is deleted: the rows of the `-lost` copies take it over, as in a failover. */
#include "give_up.h"

#include "failover.h"
#include "lost_copy.h"
#include "lost_replicas.h"
#include "proto/core/time_units.h"
#include "server/cluster/members.h"
#include "server/core/base/data_guard.h"
#include "server/core/base/quota.h"
#include "server/model/keys/project_name.h"
#include "server/model/refusals.h"
#include "server/services/instances/change/delete_rows.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/networks/addresses/targets.h"
#include "server/services/pools/rules.h"
#include "server/services/volumes/backup_places.h"
#include "server/services/volumes/handlers.h"

static void add_note(struct lost_objects *lost, const char *text)
{
    sentences_add(&lost->notes, text, lost->arena);
}

/* ---- the checks ---- */

static int load_place(struct sql *sql, const struct lost_objects *lost, const struct instance *now,
                      struct backup_place *out, struct error *err)
{
    return backup_place_load(sql, (struct backup_place_key){now->id, lost->backup_volume, lost->backup_ns / NS_PER_MS},
                             lost->arena, out, err);
}

static const char *describe_fate(const struct lost_objects *lost, const struct replica *root, struct backup_place place)
{
    if (lost->backup_ns == 0 || !replica_exceeds(root, place.covered)) {
        return "is deleted";
    }
    return lineage_compare(root->lineage, place.lineage) == LINEAGE_DESCENDANT
               ? "is newer than the backup, and stays as a -lost copy"
               : "may have data that the backup lacks, and stays as a -lost copy";
}

static int check_replicas(struct sql *sql, struct lost_objects *lost, const struct instance *now, struct error *err)
{
    struct arena *arena = lost->arena;
    struct replica *rows = NULL;
    size_t count = 0;
    struct backup_place place = {};
    if (replicas_load(sql, &(struct replica_filter){.instance = now->id}, arena, &rows, &count, err) != STATUS_OK ||
        load_place(sql, lost, now, &place, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > 0 && data_guard_instance(sql, now->id, LOSS_REPLICAS, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (rows[i].snapshot == 0) {
            add_note(lost, arena_printf(arena, "The replica of %s on %s %s", now->name, rows[i].location,
                                        describe_fate(lost, &rows[i], place)));
        }
    }
    return STATUS_OK;
}

static int check_instance(struct sql *sql, struct lost_objects *lost, const struct instance *now, struct error *err)
{
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (now->member != lost->member || !str_eq(now->name, lost->instance->name)) {
        return error_set(err, STATUS_ABORTED, "The instance was moved, renamed or failed over meanwhile");
    }
    if (now->phase != PHASE_CREATED && !str_empty(now->operation)) {
        return error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION,
                             "The instance is being created or deleted; try again when that operation has failed");
    }
    if (settings_get(&now->own.config, QUOTA_LEFT) != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Instance \"%s\" is already a lost copy; it stays until its member returns or is removed",
                         now->name);
    }
    if (instance_agent_spec(sql, now, lost->arena, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (spec->pool != NULL && pool_driver_remote(spec->pool->driver)) {
        error_set(err, STATUS_FAILED_PRECONDITION, "The instance is on shared storage, so its data is not lost");
        return error_advise(err, REMEDY(CLUSTER_REMOVE, .member = lost->member_name, .flags = "force host-is-off"),
                            "move it to another member[, as {} does too]");
    }
    for (size_t i = 0; i < spec->n_volumes; i++) {
        lost->uses_shared_pool |= pool_driver_exclusive(spec->volumes[i]->volume->pool->driver);
    }
    return check_replicas(sql, lost, now, err);
}

/* The copy in another instance's replica is deleted with the volume, and that instance could then not fail over. */
static int check_not_replicated(struct sql *sql, const struct lost_objects *lost, const struct volume *volume,
                                struct error *err)
{
    struct instance *other = NULL;
    int64_t id = 0;
    if (sql_get_int(sql, &id, err,
                    "SELECT coalesce(max(i.id), 0) FROM instances_replicas_parts p JOIN instances i"
                    " ON i.id = p.instance_id WHERE p.storage_volume_id = ?1 AND p.kind = ?2 AND i.id <> ?3"
                    " AND i.node_id = ?4",
                    "iiii", volume->id, (int64_t)PART_VOLUME, lost->instance != NULL ? lost->instance->id : 0,
                    (int64_t)lost->member) != STATUS_OK ||
        (id != 0 && instance_load_id(sql, id, lost->arena, &other, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (other == NULL) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "A replica of instance %s has volume %s/%s", other->name, volume->pool,
              volume->name);
    return error_advise(err, REMEDY(REPLICA_PROMOTE, .project = other->project, .instance = other->name),
                        "[first run {}, or ]give that instance up");
}

/* Loads the volume again. */
static int check_volume(struct sql *sql, const struct lost_objects *lost, struct volume *volume, struct error *err)
{
    struct volume *now = NULL;
    bool serves = false;
    if (volume_load(sql, volume->id, lost->arena, &now, err) != STATUS_OK ||
        volume_check_not_moving(sql, now, "", lost->arena, err) != STATUS_OK ||
        volume_serves(sql, now->id, &serves, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (now->remote) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The volume is on shared storage, so its data is not lost");
    }
    if (serves) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The volume has the member's own images or backups; it stays until the member is removed");
    }
    if (now->member != lost->member || !str_eq(now->name, volume->name)) {
        return error_set(err, STATUS_ABORTED, "The volume was moved, renamed or failed over meanwhile");
    }
    *volume = *now;
    return check_not_replicated(sql, lost, now, err);
}

/* `now` is NULL if there are only volumes. */
static int check_objects(struct sql *sql, struct lost_objects *lost, const struct instance *now, struct error *err)
{
    struct sharers sharers = {0};
    bool fenced = false;
    if (now != NULL &&
        (check_instance(sql, lost, now, err) != STATUS_OK || lost_host_fences(sql, now, &fenced, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < lost->volume_count; i++) {
        if (check_volume(sql, lost, &lost->volumes[i], err) != STATUS_OK ||
            lost_host_add_sharers(sql, &lost->volumes[i], now != NULL ? now->id : 0, &sharers, lost->arena, err) !=
                STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < sharers.notes.count; i++) {
        add_note(lost, sharers.notes.items[i]);
    }
    if (lost->host_is_off || (fenced && sharers.unfenced == NULL)) {
        return STATUS_OK;
    }
    error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE,
                  "Cluster member %s is offline, but may still be using the data, because no lease stops it",
                  lost->member_name);
    error_blame_member(err, lost->member_name);
    return error_offer(err, OPTION_HOST_IS_OFF, ". Turn that host off, and confirm it with {}");
}

/* ---- the write ---- */

static int note_loss(struct sql *sql, struct lost_objects *lost, struct error *err)
{
    int64_t seconds = 0;
    if (lost->backup_ns == 0) {
        return STATUS_OK;
    }
    if (lost_host_loss_s(sql, lost->member, lost->backup_ns, &seconds, err) != STATUS_OK) {
        return (int)err->code;
    }
    add_note(lost, arena_printf(lost->arena, "The backup may lack %s, from before %s was last heard",
                                backup_loss_text(lost->instance, seconds, lost->arena), lost->member_name));
    return STATUS_OK;
}

static int keep_newer_replicas(struct sql *sql, const struct lost_objects *lost, const struct instance *now,
                               struct error *err)
{
    struct backup_place place = {};
    if (now == NULL || lost->backup_ns == 0) {
        return STATUS_OK;
    }
    if (load_place(sql, lost, now, &place, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct lost_replicas newer = {.arena = lost->arena, .instance = now, .lineage = place.covered};
    return lost_replicas_find(sql, &newer, err) == STATUS_OK ? lost_replicas_keep(sql, &newer, err) : (int)err->code;
}

int give_up_keep_replicas(struct sql *sql, struct lost_objects *lost, struct error *err)
{
    struct instance *now = NULL;
    struct backup_place place = {};
    if (instance_load_id(sql, lost->instance->id, lost->arena, &now, err) != STATUS_OK ||
        load_place(sql, lost, now, &place, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct lost_replicas newer = {.arena = lost->arena, .instance = now, .lineage = place.covered};
    if (lost_replicas_find(sql, &newer, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < newer.count; i++) {
        add_note(lost, arena_printf(lost->arena, "The replica of %s on %s %s", now->name, newer.roots[i].location,
                                    describe_fate(lost, &newer.roots[i], place)));
    }
    return lost_replicas_keep(sql, &newer, err) == STATUS_OK ? replica_parts_drop_orphans(sql, now->id, err)
                                                             : (int)err->code;
}

static int replace_instance(struct sql *sql, struct lost_objects *lost, const struct instance *now,
                            const struct changed_volumes *volumes, struct error *err)
{
    struct instance *left = NULL;
    if (lost->backup_ns != 0 && targets_keep(sql, now->id, err) != STATUS_OK) { /* for its restored self */
        return (int)err->code;
    }
    if (lost_copy_configure(sql, now, volumes, lost->arena, err) != STATUS_OK ||
        change_volumes_attach_in_snapshots(sql, volumes, err) != STATUS_OK ||
        saved_state_fail_over(sql, now, err) != STATUS_OK || instance_delete_rows(sql, now, err) != STATUS_OK ||
        instance_load_id(sql, volumes->left_instance, lost->arena, &left, err) != STATUS_OK) {
        return (int)err->code;
    }
    add_note(lost, arena_printf(lost->arena,
                                "The files, snapshots and local backups of %s stay on %s, as the stopped instance %s",
                                now->name, lost->member_name, left->name));
    if (lost->is_fenced) {
        instance_event("instance-deleted", now, lost->requestor, NULL);
        instance_event("instance-created", left, lost->requestor,
                       arena_printf(lost->arena, "{\"type\":\"%s\"}", instance_type_name(left->type)));
    }
    return STATUS_OK;
}

int give_up_write(struct sql *sql, struct lost_objects *lost, struct error *err)
{
    struct arena *arena = lost->arena;
    struct changed_volumes volumes = {.followers = {lost->volumes, lost->volume_count}};
    struct instance *now = NULL;
    const char *name = NULL;
    lost->notes = (struct sentences){0};
    if ((lost->instance != NULL && instance_load_id(sql, lost->instance->id, arena, &now, err) != STATUS_OK) ||
        note_loss(sql, lost, err) != STATUS_OK || check_objects(sql, lost, now, err) != STATUS_OK ||
        (now != NULL && lost_copy_insert(sql, now, arena, &volumes.left_instance, &name, err) != STATUS_OK) ||
        keep_newer_replicas(sql, lost, now, err) != STATUS_OK ||
        change_volumes_give_up(sql, &volumes, arena, err) != STATUS_OK ||
        (now != NULL && replace_instance(sql, lost, now, &volumes, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < lost->volume_count; i++) {
        const struct volume *was = &lost->volumes[i];
        add_note(lost, arena_printf(arena, "The data of volume %s/%s stays on %s, as the volume %s", was->pool,
                                    was->name, lost->member_name, volumes.left[i].name));
        if (lost->is_fenced) {
            volume_lifecycle(lost->requestor, "storage-volume-deleted", was, NULL, NULL);
            volume_lifecycle(lost->requestor, "storage-volume-created", &volumes.left[i], NULL, NULL);
        }
    }
    return STATUS_OK;
}

/* ---- fencing ---- */

int give_up_check_offline(const struct lost_objects *lost, struct error *err)
{
    if (!member_online(the_daemon, lost->member)) {
        return STATUS_OK;
    }
    if (!member_connected(lost->member)) {
        return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_FAILED_PRECONDITION,
                             "Cluster member %s does not answer, but is not offline yet; try again after "
                             "cluster.offline_threshold",
                             lost->member_name);
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "Cluster member %s is online, so its data is not lost",
                     lost->member_name);
}

/* A member that returns after this may get a new lease, but the job keeps it from starting the instance. */
int give_up_fence(struct lost_objects *lost, struct job **job, struct error *err)
{
    struct job_request request = {.wait = JOB_WAIT_USER};
    if (lost->instance != NULL) {
        job_request_add(&request, (struct job_claim){.kind = JOB_DELETE, .id = lost->instance->id}, lost->arena);
    }
    for (size_t i = 0; i < lost->volume_count; i++) {
        job_request_add(&request, (struct job_claim){.kind = JOB_VOLUME_RECOVER, .id = lost->volumes[i].id},
                        lost->arena);
    }
    if (job_begin(&request, job, err) != STATUS_OK || give_up_check_offline(lost, err) != STATUS_OK ||
        lease_await_expiry(lost->member, lost->host_is_off, err) != STATUS_OK ||
        give_up_check_offline(lost, err) != STATUS_OK ||
        (lost->uses_shared_pool && shared_fence(lost->member, false, lost->arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    lost->is_fenced = true;
    return STATUS_OK;
}
