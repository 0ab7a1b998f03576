/* Moving a stopped instance to another member or pool: the target makes a new copy of its root volume, one transaction
 * lets the instance change over, with its new name, project and configuration if it gets them, and the former copy is
 * removed (copies.c). A new leader begins with a fresh copy: the source may have run since. Thread: an operation's. */
#include "destination.h"
#include "shared_root.h"
#include "snapshots.h"

#include "server/cluster/members.h"
#include "server/services/placement/candidates.h"
#include "server/services/pools/pools.h"
#include "server/services/volumes/volumes.h"
#include <stdlib.h>
#include <string.h>

struct move {
    struct op *op;
    const struct instance *instance; /* as the caller knows it */
    const struct destination *to;
    char volume[37]; /* id of the new copy */
    bool done;       /* by an earlier run */
    bool handed;     /* all members see the pool: the volumes go from hand to hand */
    struct moving *snapshots;
    struct snapshot *handed_snapshots; /* instead of these */
    size_t snapshot_count;
    struct instance *now, there; /* as it is, and as it will be */
    struct volume_way way;
    Covey__Internal__V1__InstanceSpec *source, *target;
};

static bool goes_elsewhere(const struct instance *now, const struct instance *there)
{
    return there->member != now->member || there->pool_id != now->pool_id;
}

static int check_member(struct sql *sql, uint64_t member, bool arriving, struct error *err)
{
    int64_t state = 0;
    int status = sql_get_int(sql, &state, err, "SELECT state FROM nodes WHERE id = ?1", "i", (int64_t)member);
    if (status == STATUS_NOT_FOUND || (status == STATUS_OK && state == MEMBER_PENDING)) {
        return error_set(err, STATUS_NOT_FOUND, "Cluster member not found");
    }
    return status == STATUS_OK && arriving && state == MEMBER_EVACUATED /* its evacuation has listed what is there */
               ? error_set(err, STATUS_PERMISSION_DENIED, "Cluster member is evacuated")
               : status;
}

static int is_handed(struct sql *sql, const struct move *move, bool *handed, struct error *err)
{
    const struct instance *now = move->now, *there = &move->there;
    char *driver = NULL;
    int status = sql_get_text(sql, &driver, err, "SELECT driver FROM storage_pools WHERE id = ?1", "i", there->pool_id);
    *handed = status == STATUS_OK && pool_driver_remote(driver) && there->pool_id == now->pool_id &&
              (move->to->more == NULL || !move->to->more->instance_only);
    free(driver);
    return status;
}

/* Both, as the database has them now. */
static int compose(struct sql *sql, struct move *move, struct error *err)
{
    struct arena *arena = op_arena(move->op);
    int status = instance_load_id(sql, move->instance->id, arena, &move->now, err);
    return status == STATUS_OK ? destination_compose(sql, move->now, move->to, arena, &move->there, err) : status;
}

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct move *move = ud;
    const char *operation = op_uuid(move->op);
    bool known = false;
    if (volume_ids(sql, &known, err) != STATUS_OK) {
        return err->code;
    }
    if (!known) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Wait for other cluster nodes to upgrade their versions");
    }
    if (compose(sql, move, err) != STATUS_OK) {
        return err->code;
    }
    move->done = !goes_elsewhere(move->now, &move->there);
    if (move->done) {
        return STATUS_OK;
    }
    if (move->now->member != move->instance->member) {
        return error_set(err, STATUS_ABORTED, "The instance was moved meanwhile");
    }
    if ((move->there.member != move->now->member && check_member(sql, move->there.member, false, err) != STATUS_OK) ||
        is_handed(sql, move, &move->handed, err) != STATUS_OK) {
        return err->code;
    }
    if (!move->handed && move->to->abandoned) {
        return error_set(err, STATUS_UNAVAILABLE, "Cluster member %s is offline", move->now->member_name);
    }
    if (move->handed) {
        return snapshots_load(sql, &(struct snapshot_filter){.instance = move->now->id, .operation = ""},
                              op_arena(move->op), &move->handed_snapshots, &move->snapshot_count, err);
    }
    if (copies_give_up(sql, instance_uuid(move->now), err) != STATUS_OK || /* tries before this one */
        copy_add(sql, instance_owner(&move->there), VOLUME_ROOT, move->there.member, move->volume, operation, err) !=
            STATUS_OK) {
        return err->code;
    }
    return move->to->more != NULL && move->to->more->instance_only
               ? STATUS_OK
               : snapshots_move_begin(sql, move->now, &move->there, operation, op_arena(move->op), &move->snapshots,
                                      &move->snapshot_count, err);
}

static int read_specs(struct sql *sql, void *ud, struct error *err)
{
    struct move *move = ud;
    struct arena *arena = op_arena(move->op);
    move->there.volume = move->handed ? move->now->volume : move->volume;
    if (volume_way_find(sql, move->now->member, move->there.member, arena, &move->way, err) != STATUS_OK ||
        instance_agent_spec(sql, move->now, arena, &move->source, err) != STATUS_OK) {
        return err->code;
    }
    return instance_agent_spec(sql, &move->there, arena, &move->target, err);
}

int instance_came_home(struct sql *sql, int64_t instance, uint64_t member, struct error *err)
{
    return sql_exec(sql, err,
                    "DELETE FROM instances_config WHERE instance_id = ?1 AND key = 'volatile.evacuate.origin'"
                    " AND value = (SELECT name FROM nodes WHERE id = ?2)",
                    "ii", instance, (int64_t)member);
}

static int arrive(struct sql *sql, const struct move *move, struct error *err)
{
    const int64_t id = move->now->id;
    const uint64_t member = move->there.member;
    return move->to->restored || instance_came_home(sql, id, member, err) == STATUS_OK
               ? placement_arrived(sql, id, member, err)
               : (int)err->code;
}

/* The row names the operation from then on: its next run, perhaps another leader's, knows what it has moved. One that is
 * being deleted names its deletion already. */
#define NAMES(operation) "operation = CASE phase WHEN 0 THEN " operation " ELSE operation END"

static int write_change_over(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct move *move = ud;
    const char *operation = op_uuid(move->op), *former = move->source->volume;
    const int64_t pool = move->there.pool_id;
    const uint64_t member = move->now->member;
    if (check_member(sql, move->there.member, move->there.member != member, err) != STATUS_OK ||
        compose(sql, move, err) != STATUS_OK) {
        return err->code;
    }
    const struct instance *now = move->now, *there = &move->there;
    if (now->member != member || there->pool_id != pool) {
        return error_set(err, STATUS_ABORTED, "The instance was changed meanwhile");
    }
    if (move->to->more != NULL && move->to->more->instance_only &&
        snapshots_drop(sql, &(struct snapshot_filter){.instance = now->id}, NULL, err) != STATUS_OK) {
        return err->code;
    }
    if (move->handed) {
        return sql_exec(sql, err, "UPDATE instances SET node_id = ?2, " NAMES("?3") " WHERE id = ?1", "iis", now->id,
                        (int64_t)there->member, operation) != STATUS_OK ||
                       destination_store(sql, now, there, op_arena(move->op), err) != STATUS_OK
                   ? (int)err->code
                   : arrive(sql, move, err);
    }
    if (sql_exec(sql, err, "UPDATE instances SET node_id = ?2, volume = ?3, " NAMES("?4") " WHERE id = ?1", "iiss",
                 now->id, (int64_t)there->member, move->volume, operation) != STATUS_OK ||
        destination_store(sql, now, there, op_arena(move->op), err) != STATUS_OK ||
        (there->member != now->member && arrive(sql, move, err) != STATUS_OK) ||
        snapshots_move_over(sql, move->snapshots, move->snapshot_count, now, operation, err) != STATUS_OK ||
        copy_swap(sql, move->volume, operation, now->member, former, err) != STATUS_OK) {
        return err->code;
    }
    return copy_belongs(sql, former, instance_owner(now), err);
}

static int write_give_up(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return copies_give_up(sql, instance_uuid(((const struct move *)ud)->instance), err);
}

/* Steps have the copy's id in their names: each run does its own. */
static int step(struct move *move, const char *what, db_write_fn fn, struct error *err)
{
    char name[56];
    snprintf(name, sizeof name, "%s-%s", what, move->volume);
    return op_write(move->op, name, fn, move, NULL, err);
}

/* Another member fetches root and logs; on the same one the root is copied to the other pool, and the member gives up
 * what it keeps for the former one. */
static int bring_root(struct move *move, struct error *err)
{
    struct arena *arena = op_arena(move->op);
    ProtobufCMessage *answer = NULL;
    const uint64_t target = move->there.member;
    if (move->way.from != move->way.to) {
        Covey__Internal__V1__PullInstanceRequest request = COVEY__INTERNAL__V1__PULL_INSTANCE_REQUEST__INIT;
        request.spec = move->target;
        request.source = move->source;
        request.address = (char *)move->way.address;
        return agent_call_leading(the_daemon, target, "PullInstance", &request.base, &answer, arena, INSTANCE_MOVE_MS,
                                  err);
    }
    Covey__Internal__V1__CreateInstanceRequest request = COVEY__INTERNAL__V1__CREATE_INSTANCE_REQUEST__INIT;
    request.spec = move->target;
    request.source = root_volume(move->source, arena);
    int status =
        agent_call_leading(the_daemon, target, "CreateInstance", &request.base, &answer, arena, INSTANCE_MOVE_MS, err);
    return status == STATUS_OK
               ? agent_call_leading(the_daemon, target, "ForgetInstance", &move->source->base, &answer, arena, 0, err)
               : status;
}

static int release(struct move *move, uint64_t member, Covey__Internal__V1__VolumeSpec *volume, struct error *err)
{
    ProtobufCMessage *answer = NULL;
    return agent_call_leading(the_daemon, member, "ReleaseVolume", &volume->base, &answer, op_arena(move->op),
                              INSTANCE_MOVE_MS, err);
}

/* One member gives the volumes up, the other one takes the root at once, and snapshots when it needs them. */
static int hand_over(struct move *move, struct error *err)
{
    struct arena *arena = op_arena(move->op);
    ProtobufCMessage *answer = NULL;
    Covey__Internal__V1__CreateInstanceRequest request = COVEY__INTERNAL__V1__CREATE_INSTANCE_REQUEST__INIT;
    request.spec = move->target;
    const bool there = !move->to->abandoned; /* else the pool takes care of that */
    int status = there ? release(move, move->way.from, root_volume(move->source, arena), err) : STATUS_OK;
    for (size_t i = 0; i < move->snapshot_count && status == STATUS_OK && there; i++) {
        status = release(move, move->way.from, snapshot_volume(move->handed_snapshots[i].volume, move->source, arena),
                         err);
    }
    crash_point("move:released");
    if (status == STATUS_OK) {
        status = agent_call_leading(the_daemon, move->way.to, "CreateInstance", &request.base, &answer, arena,
                                    INSTANCE_MOVE_MS, err);
    }
    if (status == STATUS_FAILED_PRECONDITION && shared_root_bring(move->target, move->way.to, arena)) {
        *err = (struct error)ERROR_INIT;
        status = agent_call_leading(the_daemon, move->way.to, "CreateInstance", &request.base, &answer, arena,
                                    INSTANCE_MOVE_MS, err);
    }
    crash_point("move:taken");
    if (status != STATUS_OK) {
        return (int)err->code;
    }
    return step(move, "move-over", write_change_over, err);
}

/* The former member takes the volumes again when it needs them. */
static void take_back(struct move *move)
{
    struct error err = ERROR_INIT;
    if (move->target != NULL && release(move, move->way.to, root_volume(move->target, op_arena(move->op)), &err) != STATUS_OK) {
        log_warn("instance.move", "instance=%s error=\"%s\"", move->instance->name, err.text);
    }
}

static int copy_and_change_over(struct move *move, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_specs, move, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (move->handed) {
        return hand_over(move, err);
    }
    if (snapshots_move_bring(move->op, move->snapshots, move->snapshot_count, &move->way, move->source, move->target,
                             err) != STATUS_OK ||
        bring_root(move, err) != STATUS_OK) {
        return err->code;
    }
    crash_point("move:copied");
    return step(move, "move-over", write_change_over, err);
}

static void tell(const struct move *move)
{
    const struct caller *requestor = op_requestor(move->op);
    instance_event("instance-updated", &move->there, requestor, NULL);
    if (strcmp(move->there.name, move->now->name) != 0) {
        instance_event_renamed(&move->there, move->now->name, requestor);
    }
}

int instance_move_to(struct op *op, const struct instance *instance, const struct destination *to, struct error *err)
{
    struct move move = {.op = op, .instance = instance, .to = to};
    uuid_new(move.volume);
    int status = step(&move, "move", write_begin, err);
    if (status != STATUS_OK || move.done) {
        return status;
    }
    crash_point("move:begun");
    status = copy_and_change_over(&move, err);
    if (status == STATUS_OK) {
        crash_point("move:over");
        volume_describe(instance_url(op_arena(op), "instances", move.there.project, move.there.name),
                        move.there.project); /* before the former copy goes */
        instance_names_follow(instance->id);
        tell(&move);
        copies_remove_later(instance_uuid(instance));
    } else if (status != STATUS_UNKNOWN && !err->not_leader) { /* else the next run goes on */
        struct error ignored = ERROR_INIT;
        if (move.handed) {
            take_back(&move);
        } else if (step(&move, "move-not", write_give_up, &ignored) == STATUS_OK) {
            copies_remove_later(instance_uuid(instance));
        }
    }
    return status;
}

int instance_move(struct op *op, const struct instance *instance, uint64_t target, struct error *err)
{
    const struct destination to = {.member = target};
    return instance_move_to(op, instance, &to, err);
}
