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
#include "shown_users.h"
#include "volumes.h"

enum { ADOPT_AGAIN_MS = 60 * 1000 };

struct handover {
    struct arena *arena;
    int64_t id;
    uint64_t to;
    bool is_nested, is_optional;
    struct volume *volume;
    Covey__Internal__V1__VolumeSpec *spec;
    Covey__Internal__V1__PoolSpec *pool_of_target; /* a pool's specification names the member that opens it */
    struct volume_snapshot *snapshots;
    size_t snapshot_count;
    struct volume_user *users; /* read only to explain a refusal */
    size_t user_count;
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

static int read_users(struct sql *sql, void *ud, struct error *err)
{
    struct handover *in = ud;
    return volume_users(sql, in->volume, in->arena, &in->users, &in->user_count, err);
}

/* Only the leader knows who may learn the instance's name. */
static int explain_use(struct handover *in, struct error *err)
{
    Covey__Internal__V1__VolumeUsage *usage = NULL;
    const bool is_named = agent_get_volume_usage(to_agent(in->volume->member, in->arena, 0), in->spec, &usage,
                                                 ERROR_IGNORED) == STATUS_OK &&
                          !str_empty(usage->user) &&
                          daemon_read(the_daemon, DB_LINEARIZABLE, read_users, in, NULL, ERROR_IGNORED) == STATUS_OK &&
                          volume_user_name_is_shown(in->users, in->user_count, usage->user, in->arena);
    return error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "%s uses it on another cluster member",
                         is_named ? arena_printf(in->arena, "The running instance \"%s\"", usage->user)
                                  : "A running instance");
}

static int release_with_snapshots(struct handover *in, struct error *err)
{
    int status = release_volume(in, in->spec, err);
    if (status != STATUS_OK && err->cause == CAUSE_IN_USE) {
        return explain_use(in, err);
    }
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

static int hand_over(struct handover *in, struct error *err)
{
    struct job_request request = {.claims = &(struct job_claim){.kind = JOB_VOLUME_HAND_OVER, .id = in->id},
                                  .count = 1,
                                  .wait = in->is_optional ? JOB_WAIT_NONE : JOB_WAIT_USER,
                                  .is_nested = in->is_nested};
    AUTO(job_end) struct job *job = NULL;
    if (job_begin(&request, &job, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_volume, in, NULL, err) != STATUS_OK) {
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

int remote_volume_bring(int64_t id, uint64_t member, struct arena *arena, struct error *err)
{
    return hand_over(&(struct handover){.arena = arena, .id = id, .to = member, .is_nested = true}, err);
}

void remote_volume_try_bring(int64_t id, uint64_t member, struct arena *arena)
{
    struct handover in = {.arena = arena, .id = id, .to = member, .is_nested = true, .is_optional = true};
    (void)hand_over(&in, ERROR_IGNORED);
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

int remote_volume_pin(int64_t id, uint64_t member, struct job **out, struct error *err)
{
    struct handover in = {.id = id, .to = member};
    if (job_begin_one(JOB_VOLUME_PIN, id, JOB_WAIT_USER, out, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LOCAL, read_member, &in, NULL, err) != STATUS_OK) {
        job_end(out);
        return (int)err->code;
    }
    return STATUS_OK;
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
    in->count = 0;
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
