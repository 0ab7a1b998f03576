/* See remote.h. Even if the leader dies between the two steps of a handover, the pool gives a volume to one member
 * only. */
#include "remote.h"

#include "files.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/sql_values.h"
#include "server/services/pools/pools.h"
#include "server/services/pools/remote.h"
#include "server/services/pools/rules.h"
#include "volumes.h"
#include <inttypes.h>
#include <stdlib.h>

enum { COME_TRIES = 5, SHARE_TRIES = 30 /* of BUSY_WAIT_MS each */, ADOPT_AGAIN_MS = 60 * 1000 };

struct handover {
    struct arena *arena;
    int64_t id;
    uint64_t to;
    struct volume *volume;
    Covey__Internal__V1__VolumeSpec *spec;
    Covey__Internal__V1__PoolSpec *pool_of_target; /* a pool's specification names the member that opens it */
    struct volume_snapshot *snapshots;
    size_t snapshot_count;
};

static int read_volume(struct sql *sql, void *ud, struct error *err)
{
    struct handover *in = ud;
    const struct volume_snapshot_filter all = {.volume = in->id, .operation = ""};
    if (volume_load(sql, in->id, in->arena, &in->volume, err) != STATUS_OK ||
        volume_spec(sql, in->volume, in->arena, &in->spec, err) != STATUS_OK ||
        pool_spec_of(sql, in->volume->pool_id, in->to, &in->pool_of_target, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_snapshots_load(sql, &all, in->arena, &in->snapshots, &in->snapshot_count, err);
}

static int write_holder(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct handover *in = ud;
    return sql_exec(sql, err, "UPDATE storage_volumes SET node_id = ?2 WHERE id = ?1", "ii", in->id, (int64_t)in->to);
}

static int release_volume(const struct handover *in, Covey__Internal__V1__VolumeSpec *spec, struct error *err)
{
    return agent_release_volume(to_agent_as_leader(in->volume->member, in->arena, VOLUME_MAKE_MS), spec, NULL, err);
}

static int release_with_snapshots(const struct handover *in, struct error *err)
{
    int status = release_volume(in, in->spec, err);
    for (size_t i = 0; i < in->snapshot_count && status == STATUS_OK; i++) {
        status = release_volume(in, volume_snapshot_spec(&in->snapshots[i], in->spec, in->arena), err);
    }
    return status;
}

/* An offline member cannot release anything, but it has unlocked the volumes that it was not using. Any request makes
 * the new member lock the volume, or fails if the pool still has the old lock. */
static int take_from_offline(const struct handover *in, struct error *err)
{
    Covey__Internal__V1__VolumeSpec spec = *in->spec;
    spec.pool = in->pool_of_target;
    if (agent_get_volume_usage(to_agent_as_leader(in->to, in->arena, VOLUME_MAKE_MS), &spec, NULL, err) != STATUS_OK) {
        return error_prefix(err, "The cluster member that used it last is offline");
    }
    return STATUS_OK;
}

static int hand_over_locked(struct handover *in, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_volume, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->volume->member == in->to) {
        return STATUS_OK;
    }
    const int status = in->volume->concurrent                          ? volume_files_end_visits(in->volume, err)
                       : member_online(the_daemon, in->volume->member) ? release_with_snapshots(in, err)
                                                                       : take_from_offline(in, err);
    crash_point("volume:released");
    if (status != STATUS_OK) {
        return error_prefix(err, "Storage volume \"%s\"", in->volume->name);
    }
    return daemon_write(the_daemon, NULL, write_holder, in, NULL, NULL, NULL, err);
}

/* The locks exclude other operations, and instances that are about to attach the volume. */
static int hand_over(struct handover *in, struct error *err)
{
    if (busy_enter(BUSY_VOLUME, in->id, "move", NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = busy_enter(BUSY_VOLUME_PLACE, in->id, "move", NULL, err);
    if (status == STATUS_OK) {
        status = hand_over_locked(in, err);
        busy_leave(BUSY_VOLUME_PLACE, in->id);
    }
    busy_leave(BUSY_VOLUME, in->id);
    return status;
}

/* ---- for an instance ---- */

static int bring_to_member(struct handover *in, struct error *err)
{
    const char *name = "";
    for (unsigned tries = 0; tries < COME_TRIES; tries++) {
        int status = busy_enter(BUSY_VOLUME_PLACE, in->id, "attach", "attach", err);
        if (status != STATUS_OK) {
            return status;
        }
        status = daemon_read(the_daemon, DB_LINEARIZABLE, read_volume, in, NULL, err);
        if (status == STATUS_OK && in->volume->member == in->to) {
            return STATUS_OK;
        }
        name = status == STATUS_OK ? in->volume->name : name;
        busy_leave(BUSY_VOLUME_PLACE, in->id);
        if (status != STATUS_OK || hand_over(in, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "Other members keep taking storage volume \"%s\"", name);
}

struct sharing {
    struct arena *arena;
    int64_t id;
    uint64_t member;
    struct volume *volume;
    bool sole; /* no instance on another member runs with the volume, or is starting */
};

static int read_sharing(struct sql *sql, void *ud, struct error *err)
{
    struct sharing *in = ud;
    struct volume_user *users = NULL;
    size_t count = 0;
    int64_t active = 0;
    if (volume_load(sql, in->id, in->arena, &in->volume, err) != STATUS_OK ||
        volume_users(sql, in->volume, in->arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count && active == 0; i++) {
        if (users[i].member != in->member &&
            sql_get_int(sql, &active, err,
                        "SELECT count(*) FROM instances WHERE id = ?1 AND power NOT IN ('off', 'stopped', 'failed')",
                        "i", users[i].instance) != STATUS_OK) {
            return (int)err->code;
        }
    }
    in->sole = active == 0;
    return STATUS_OK;
}

#define SOLE_ACTION "attach %" PRIu64

bool remote_volume_is_claimed(int64_t id, uint64_t holder)
{
    char *own = xasprintf(SOLE_ACTION, holder);
    const bool claimed = busy_is(BUSY_VOLUME_PLACE, id) && !busy_with(BUSY_VOLUME_PLACE, id, "attach") &&
                         !busy_with(BUSY_VOLUME_PLACE, id, own);
    free(own);
    return claimed;
}

/* The sole user's member may change the owners of the files, so instances on other members wait until it is done. That
 * member can exclude only its own visits. */
static int lock_concurrent(struct sharing *in, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_sharing, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *action = in->sole ? arena_printf(in->arena, SOLE_ACTION, in->member) : "attach";
    struct error why = ERROR_INIT;
    for (unsigned tries = 1; busy_enter(BUSY_VOLUME_PLACE, in->id, action, action, &why) != STATUS_OK; tries++) {
        if (tries == SHARE_TRIES || !daemon_leads(the_daemon)) {
            *err = why;
            return (int)err->code;
        }
    }
    if (in->sole && daemon_read(the_daemon, DB_LINEARIZABLE, read_sharing, in, NULL, err) != STATUS_OK) {
        busy_leave(BUSY_VOLUME_PLACE, in->id);
        return (int)err->code;
    }
    if (in->sole && in->volume->member != in->member) {
        in->sole = volume_files_end_visits(in->volume, ERROR_IGNORED) == STATUS_OK; /* most starts change no owner */
    }
    return STATUS_OK;
}

struct shared_device {
    int64_t id;
    Covey__Internal__V1__PoolSpec *pool;
};

static int attach_shared(const struct shared_device *device, uint64_t member, struct arena *arena, struct error *err)
{
    if (!pool_driver_concurrent(device->pool->driver)) {
        return bring_to_member(&(struct handover){.arena = arena, .id = device->id, .to = member}, err);
    }
    struct sharing sharing = {.arena = arena, .id = device->id, .member = member};
    if (lock_concurrent(&sharing, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (sharing.sole) {
        pool_spec_tell(device->pool, POOL_SOLE_USER, "true", arena);
    }
    return STATUS_OK;
}

struct id_lookup {
    Covey__Internal__V1__DeviceVolume *const *list;
    size_t count;
    struct shared_device *found;
    size_t found_count;
};

/* All instances lock in the same order, which prevents deadlocks. */
static int by_id(const void *a, const void *b)
{
    const int64_t x = ((const struct shared_device *)a)->id, y = ((const struct shared_device *)b)->id;
    return x < y ? -1 : x > y;
}

static bool is_shared(const Covey__Internal__V1__DeviceVolume *one)
{
    return str_empty(one->busy) && pool_driver_remote(one->volume->pool->driver); /* the host refuses a busy volume */
}

static int find_ids(struct sql *sql, void *ud, struct error *err)
{
    struct id_lookup *in = ud;
    int status = STATUS_OK;
    in->found_count = 0;
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        if (is_shared(in->list[i])) {
            in->found[in->found_count].pool = in->list[i]->volume->pool;
            status = sql_get_int(sql, &in->found[in->found_count++].id, err,
                                 "SELECT id FROM storage_volumes WHERE volume = ?1", "s", in->list[i]->volume->id);
        }
    }
    qsort(in->found, in->found_count, sizeof *in->found, by_id);
    return status;
}

int remote_volumes_come(Covey__Internal__V1__DeviceVolume *const *list, size_t count, uint64_t member,
                        struct arena *arena, struct remote_volumes *out, struct error *err)
{
    struct id_lookup finding = {list, count, arena_alloc(arena, (count + 1) * sizeof *finding.found), 0};
    bool any = false;
    *out = (struct remote_volumes){.ids = arena_alloc(arena, (count + 1) * sizeof *out->ids)};
    for (size_t i = 0; i < count; i++) {
        any = any || is_shared(list[i]);
    }
    int status = any ? daemon_read(the_daemon, DB_LINEARIZABLE, find_ids, &finding, NULL, err) : STATUS_OK;
    for (size_t i = 0; i < finding.found_count && status == STATUS_OK; i++) {
        const struct shared_device *device = &finding.found[i];
        if (i > 0 && device->id == device[-1].id) { /* two devices attach it, and it is locked already */
            *device->pool = *device[-1].pool;
            continue;
        }
        status = attach_shared(device, member, arena, err);
        out->ids[out->count] = device->id;
        out->count += status == STATUS_OK;
    }
    if (status != STATUS_OK) {
        remote_volumes_leave(out);
        out->count = 0;
    }
    return status;
}

void remote_volumes_leave(const struct remote_volumes *volumes)
{
    for (size_t i = 0; i < volumes->count; i++) {
        busy_leave(BUSY_VOLUME_PLACE, volumes->ids[i]);
    }
}

static int read_member(struct sql *sql, void *ud, struct error *err)
{
    struct handover *in = ud;
    int64_t member = 0;
    if (sql_get_int(sql, &member, err, "SELECT node_id FROM storage_volumes WHERE id = ?1", "i", in->id) != STATUS_OK) {
        return (int)err->code;
    }
    return (uint64_t)member == in->to ? STATUS_OK
                                      : error_set(err, STATUS_ABORTED, "Another member has taken the volume");
}

int remote_volume_pin(int64_t id, uint64_t member, struct error *err)
{
    struct handover in = {.id = id, .to = member};
    if (busy_enter(BUSY_VOLUME_PLACE, id, "attach", "attach", err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = daemon_read(the_daemon, DB_LOCAL, read_member, &in, NULL, err);
    if (status != STATUS_OK) {
        remote_volume_unpin(id);
    }
    return status;
}

void remote_volume_unpin(int64_t id)
{
    busy_leave(BUSY_VOLUME_PLACE, id);
}

/* ---- for a member that leaves ---- */

struct leaving {
    struct arena *arena;
    uint64_t member;
    int64_t *ids;
    size_t count;
};

static int read_leaving(struct sql *sql, void *ud, struct error *err)
{
    struct leaving *in = ud;
    bool known = false;
    in->count = 0;
    if (volumes_known(sql, &known, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!known) {
        return STATUS_OK;
    }
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT v.id FROM storage_volumes v JOIN storage_pools o ON o.id = v.storage_pool_id"
                  " WHERE v.node_id = ?1 AND v.type = " SQL_VOLUME_CUSTOM " AND v.term = 0 AND o." POOL_REMOTE,
                  "i", (int64_t)in->member);
    while (sql_next(s)) {
        in->ids = arena_grow(in->arena, in->ids, in->count, sizeof *in->ids);
        in->ids[in->count++] = sql_int(s, 0);
    }
    return sql_done(s, err);
}

/* Returns 0 if no other member is online. */
static uint64_t other_online_member(uint64_t member)
{
    const struct view *view = view_get();
    uint64_t found = daemon_id(the_daemon) != member ? daemon_id(the_daemon) : 0;
    for (size_t i = 0; i < view->message->n_members && found == 0; i++) {
        const uint64_t id = view->message->members[i]->id;
        found = id != member && view->message->members[i]->state != MEMBER_PENDING && member_online(the_daemon, id) ? id
                                                                                                                    : 0;
    }
    view_unref(view);
    return found;
}

static int read_existing_id(struct sql *sql, void *ud, struct error *err)
{
    int64_t *id = ud;
    return sql_get_int(sql, id, err, "SELECT coalesce(max(id), 0) FROM storage_volumes WHERE id = ?1", "i", *id);
}

static bool is_deleted(int64_t id)
{
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_existing_id, &id, NULL, ERROR_IGNORED) == STATUS_OK && id == 0;
}

int remote_volumes_hand_on(uint64_t member, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    struct leaving leaving = {.arena = &arena, .member = member};
    const uint64_t to = other_online_member(member);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_leaving, &leaving, NULL, err);
    for (size_t i = 0; i < leaving.count && status == STATUS_OK && to != 0; i++) {
        struct handover in = {.arena = &arena, .id = leaving.ids[i], .to = to};
        status = hand_over(&in, err);
        if (status != STATUS_OK && is_deleted(in.id)) {
            *err = (struct error)ERROR_INIT;
            status = STATUS_OK;
        }
    }
    arena_clear(&arena);
    return status;
}

/* ---- for members that are offline ---- */

static void adopt_from(uint64_t member)
{
    struct arena arena;
    arena_init(&arena);
    struct leaving leaving = {.arena = &arena, .member = member};
    const int status = scheduler_read(DB_LINEARIZABLE, read_leaving, &leaving);
    for (size_t i = 0; i < leaving.count && status == STATUS_OK && !member_online(the_daemon, member); i++) {
        struct handover in = {.arena = &arena, .id = leaving.ids[i], .to = daemon_id(the_daemon)};
        hand_over(&in, ERROR_IGNORED); /* a volume that is still locked stays with its member */
    }
    arena_clear(&arena);
}

static bool is_offline(const Covey__Internal__V1__ViewMember *member)
{
    return member->state != MEMBER_PENDING && !member_online(the_daemon, member->id);
}

/* The leader takes the unlocked volumes, so that they can be changed, copied and deleted. */
static void adopt_from_offline(void)
{
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_members; i++) {
        if (is_offline(view->message->members[i])) {
            adopt_from(view->message->members[i]->id);
        }
    }
    view_unref(view);
}

static bool is_adoption_due(int64_t elapsed_ms)
{
    static size_t known; /* offline members at the last tick */
    const struct view *view = view_get();
    size_t offline = 0;
    for (size_t i = 0; i < view->message->n_members; i++) {
        offline += is_offline(view->message->members[i]);
    }
    view_unref(view);
    const bool due = offline > known || (offline > 0 && elapsed_ms >= ADOPT_AGAIN_MS);
    known = offline;
    return due;
}

void remote_volumes_register(void)
{
    static const struct scheduler_job job = {
        .name = "shared volumes", .is_due = is_adoption_due, .run = adopt_from_offline};
    scheduler_add(&job);
}
