/* See reclaim_switch.h. */
#include "reclaim_switch.h"

#include "failover.h"
#include "lost_replicas.h"
#include "server/core/warnings/warnings.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/machines/saved_state.h"
#include "server/services/instances/run/power.h"
#include "server/services/snapshots/references.h"
#include "server/services/volumes/admission.h"
#include "server/services/volumes/content_change.h"
#include "server/services/volumes/lineages.h"

/* Gives the rows of owner ?1 to ?2, and those of ?2 to ?1. Both may have a row of the same name, so the names first
 * get a slash, which no name contains. */
#define EXCHANGE(table, owner)                                                                                         \
    "UPDATE " table " SET name = '/' || name WHERE " owner " IN (?1, ?2)",                                             \
        "UPDATE " table " SET name = substr(name, 2), " owner " = ?1 + ?2 - " owner " WHERE " owner " IN (?1, ?2)"

enum { EXCHANGE_STEPS = 4 };

static int exchange_rows(struct sql *sql, const char *const steps[EXCHANGE_STEPS], int64_t first, int64_t second,
                         struct error *err)
{
    for (size_t i = 0; i < EXCHANGE_STEPS; i++) {
        if (sql_exec(sql, err, steps[i], "ii", first, second) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static const char *describe_copy(const struct instance *instance, const char *type, const char *name,
                                 struct arena *arena)
{
    return arena_printf(arena, "Older data of %s %s, from a failover to %s that did not start", type, name,
                        instance->member_name);
}

/* ---- custom volumes ---- */

static int place_volume(struct sql *sql, int64_t id, uint64_t member, const char *volume, struct error *err)
{
    return sql_exec(sql, err, "UPDATE storage_volumes SET node_id = ?2, volume = ?3 WHERE id = ?1", "iis", id,
                    (int64_t)member, volume);
}

/* Other users, such as a copy of the instance, stay with the data on their member. None has started, because that ends
 * the record of the unused failover. */
static int redirect_other_users(struct sql *sql, const struct reclaim_pair *pair, size_t index, struct arena *arena,
                                struct error *err)
{
    const struct volume *own = &pair->volumes.volumes[index];
    struct volume_user *users = NULL;
    size_t count = 0;
    if (volume_users(sql, own, arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct instance *user = NULL;
        if (users[i].instance != 0 && users[i].instance != pair->instance->id && users[i].member == own->member &&
            (instance_load_id(sql, users[i].instance, arena, &user, err) != STATUS_OK ||
             change_volumes_redirect(sql, user, *own, pair->lost_volumes.volumes[index], arena, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Before the instances exchange their snapshots, which go on attaching the data that they were taken with. */
static int exchange_volume(struct sql *sql, const struct reclaim_pair *pair, size_t index, struct arena *arena,
                           struct error *err)
{
    static const char *const steps[EXCHANGE_STEPS] = {EXCHANGE("storage_volumes_snapshots", "storage_volume_id"),
                                                      EXCHANGE("backups", "storage_volume_id")};
    const struct volume *own = &pair->volumes.volumes[index], *lost = &pair->lost_volumes.volumes[index];
    if (redirect_other_users(sql, pair, index, arena, err) != STATUS_OK ||
        references_map_volume(sql, pair->instance->id, own->id, lost->id, err) != STATUS_OK ||
        references_map_volume(sql, pair->lost->id, lost->id, own->id, err) != STATUS_OK ||
        place_volume(sql, lost->id, own->member, "exchanged", err) != STATUS_OK || /* only one row may have an ID */
        place_volume(sql, own->id, lost->member, lost->volume, err) != STATUS_OK ||
        place_volume(sql, lost->id, own->member, own->volume, err) != STATUS_OK ||
        exchange_rows(sql, steps, own->id, lost->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    volume_note_change();
    return sql_exec(sql, err, "UPDATE storage_volumes SET description = ?2 WHERE id = ?1", "is", lost->id,
                    describe_copy(pair->instance, "volume", own->name, arena));
}

/* ---- the instances ---- */

static int place_instance(struct sql *sql, const struct instance *instance, const struct instance *other,
                          struct error *err)
{
    if (sql_exec(sql, err, "UPDATE instances SET node_id = ?2, volume = ?3 WHERE id = ?1", "iis", instance->id,
                 (int64_t)other->member, other->volume) != STATUS_OK ||
        saved_state_fail_over(sql, instance, err) != STATUS_OK ||
        placement_arrived(sql, instance->id, other->member, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_nics_hook(sql, NIC_MOVE, instance->id, err);
}

static int exchange_roots(struct sql *sql, const struct reclaim_pair *pair, struct arena *arena, struct error *err)
{
    static const char *const steps[EXCHANGE_STEPS] = {EXCHANGE("instances_snapshots", "instance_id"),
                                                      EXCHANGE("backups", "instance_id")};
    const struct instance *own = pair->instance, *lost = pair->lost;
    if (exchange_rows(sql, steps, own->id, lost->id, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE instances SET volume = 'exchanged', description = ?2 WHERE id = ?1", "is", lost->id,
                 describe_copy(own, "instance", own->name, arena)) != STATUS_OK ||
        place_instance(sql, own, lost, err) != STATUS_OK || place_instance(sql, lost, own, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_came_home(sql, own->id, lost->member, err);
}

/* The host's data also has the writes of the replicas that the failover has kept, so reports no longer name those. */
static int exchange_lineages(struct sql *sql, const struct reclaim_pair *pair, struct arena *arena, struct error *err)
{
    const char *older = NULL, *newer = NULL;
    if (lineage_load(sql, pair->instance->id, arena, &older, err) != STATUS_OK ||
        lineage_load(sql, pair->lost->id, arena, &newer, err) != STATUS_OK ||
        sql_exec(sql, err, "DELETE FROM instances_lost_replicas WHERE instance_id = ?1 AND lost_id > ?2", "ii",
                 pair->instance->id, pair->lost->id) != STATUS_OK ||
        lost_replicas_continue(sql, pair->instance, newer, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return lineage_continue(sql, pair->lost->id, older, arena, err);
}

/* They have the older data, whatever their dates are. */
static int outdate_replicas(struct sql *sql, int64_t instance, struct error *err)
{
    if (content_change_mark_instance(sql, instance, err) != STATUS_OK ||
        replicas_mark(sql, &(struct replica_filter){.instance = instance}, REPLICA_OUTDATED, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE instances_replicas SET exact = 0, fingerprint = '' WHERE instance_id = ?1", "i",
                 instance) != STATUS_OK) {
        return (int)err->code;
    }
    return replica_parts_drop_orphans(sql, instance, err);
}

/* The reconciler starts it once its member is in service, unless the member's restore has done so. */
static int request_start(struct sql *sql, const struct instance *instance, struct arena *arena, struct error *err)
{
    char id[37];
    struct power_change request = {.instance = instance->id, .event = POWER_RESUME, .due_from = id};
    uuid_new(id); /* like that of an operation that has ended */
    if (power_apply(sql, &request, err) != STATUS_OK) {
        return (int)err->code;
    }
    return warnings_settle(sql, WARNING_AUTOSTART, instance_url(arena, "instances", instance->project, instance->name),
                           time_unix_ns(), err);
}

int reclaim_switch(struct sql *sql, const struct reclaim_pair *pair, struct arena *arena, struct error *err)
{
    const struct instance *instance = pair->instance;
    covey_assert(pair->volumes.count == pair->lost_volumes.count);
    if (exchange_lineages(sql, pair, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < pair->volumes.count; i++) {
        if (exchange_volume(sql, pair, i, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (exchange_roots(sql, pair, arena, err) != STATUS_OK || outdate_replicas(sql, instance->id, err) != STATUS_OK ||
        request_start(sql, instance, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return failover_warning_withdraw(sql, instance, pair->lost, arena, err);
}
