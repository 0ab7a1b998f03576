/* Making replicas. The instance's member takes a snapshot that no user sees; each member that is to have a replica fetches
 * it, as a difference to the one that it has, with the instance's own snapshots that it lacks. One write for each member
 * puts the new replica in the former one's place. A run that begins anew leaves what the one before it fetched to
 * copies.h. Thread: an operation's. */
#include "replicas.h"

#include "server/core/base/names.h"
#include "server/cluster/members.h"
#include "server/core/warnings/warnings.h"
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__InstanceSpec InstanceSpec;
typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

enum { GUARD_MS = 10000 };

struct sending {
    struct op *op;
    const Covey__V1__InstanceReplicasRequest *request;
    struct placement_query place;
    struct instance *instance;
    InstanceSpec *spec;
    struct snapshot *snapshots; /* the user's */
    size_t snapshot_count;
    struct replica *replicas; /* that are there */
    size_t replica_count;
    size_t wanted;
    uint64_t targets[REPLICAS_MAX];
    size_t target_count;
    char source[37]; /* the snapshot that is sent */
    int64_t taken_ns;
};

struct arriving { /* at one member */
    struct sending *in;
    uint64_t member;
    struct instance there;
    InstanceSpec *spec;
    struct volume_way way;
    const struct replica *former; /* of the instance itself; NULL */
    char volume[37];
    struct fetched { /* snapshots that it lacks */
        const struct snapshot *snapshot;
        char *volume;
    } * fetched;
    size_t fetched_count;
};

size_t replicas_wanted(const struct instance *instance)
{
    const char *text = settings_get(&instance->expanded.config, REPLICA_MEMBERS);
    int64_t wanted = 0;
    return text != NULL && parse_i64(text, 0, REPLICAS_MAX, &wanted) == 0 ? (size_t)wanted : 0;
}

/* ---- what there is, and where it goes ---- */

static void choose_targets(struct sending *in)
{
    struct arena *arena = op_arena(in->op);
    struct scriptlet_candidate *offers = NULL;
    placement_decide(&in->place);
    const size_t count = placement_offers(&in->place, &offers, arena);
    uint64_t *offered = arena_alloc(arena, (count + 1) * sizeof *offered),
             *holders = arena_alloc(arena, (in->replica_count + 1) * sizeof *holders);
    for (size_t i = 0; i < count; i++) {
        offered[i] = offers[i].id;
    }
    for (size_t i = 0; i < in->replica_count; i++) {
        holders[i] = in->replicas[i].member;
    }
    in->target_count = replicas_choose(offered, count, holders, in->replica_count, in->wanted, in->targets);
}

static int read_all(struct sql *sql, void *ud, struct error *err)
{
    struct sending *in = ud;
    struct arena *arena = op_arena(in->op);
    if (instance_load(sql, in->request->project, in->request->instance, arena, &in->instance, err) != STATUS_OK ||
        instance_agent_spec(sql, in->instance, arena, &in->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct instance *instance = in->instance;
    const struct snapshot_filter snapshots = {.instance = instance->id, .operation = ""};
    const struct replica_filter replicas = {.instance = instance->id};
    in->wanted = replicas_wanted(instance);
    in->place.reason = REASON_RELOCATION;
    in->place.project = instance->project_id;
    in->place.instance = instance->id;
    in->place.leaves = instance->member;
    in->place.architecture = architecture_name((int)instance->architecture);
    in->place.config = &instance->expanded.config;
    in->place.devices = &instance->expanded.devices;
    if (snapshots_load(sql, &snapshots, arena, &in->snapshots, &in->snapshot_count, err) != STATUS_OK ||
        replicas_load(sql, &replicas, arena, &in->replicas, &in->replica_count, err) != STATUS_OK ||
        placement_load(sql, &in->place, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    choose_targets(in);
    return STATUS_OK;
}

/* ---- the source ---- */

/* From now on its member runs it by a lease only, which others may wait for. */
static int guard_there(const struct sending *in, struct error *err)
{
    const struct rpc_options options = {.timeout_ms = GUARD_MS};
    Covey__Internal__V1__ReplicatedInstance request = COVEY__INTERNAL__V1__REPLICATED_INSTANCE__INIT;
    ProtobufCMessage *answer = NULL;
    struct rpc_channel *channel = member_channel(the_daemon, in->instance->member, err);
    if (channel == NULL) {
        return (int)err->code;
    }
    request.project = (char *)in->instance->project;
    request.name = (char *)in->instance->name;
    const int status = rpc_unary(channel, "covey.internal.v1.Replicas", "GuardInstance", &request.base, &answer,
                                 op_arena(in->op), &options, err);
    rpc_channel_unref(channel);
    return status;
}

static int write_forget(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sending *in = ud;
    return sql_exec(sql, err, "UPDATE volume_copies SET operation = '' WHERE operation = ?1", "s", op_uuid(in->op));
}

static int write_source(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sending *in = ud;
    return write_forget(sql, ud, result, err) == STATUS_OK /* of an earlier run */
               ? copy_add(sql, instance_owner(in->instance), VOLUME_SNAPSHOT, in->instance->member, in->source,
                          op_uuid(in->op), err)
               : (int)err->code;
}

/* Steps have an id in their names that is used once: each run does its own. */
static int step(const struct sending *in, const char *what, const char *id, db_write_fn fn, void *ud, struct error *err)
{
    char name[56];
    snprintf(name, sizeof name, "%s-%s", what, id);
    return op_write(in->op, name, fn, ud, NULL, err);
}

/* Whoever held the instance may have given it another root. */
static int read_root(struct sql *sql, void *ud, struct error *err)
{
    struct sending *in = ud;
    struct arena *arena = op_arena(in->op);
    const struct instance *before = in->instance;
    struct instance *now = NULL;
    if (instance_load_id(sql, before->id, arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (now->member != before->member || now->pool_id != before->pool_id) {
        return error_set(err, STATUS_ABORTED, "The instance was moved meanwhile");
    }
    in->instance = now;
    return instance_agent_spec(sql, now, arena, &in->spec, err);
}

static int take_held(struct sending *in, struct error *err)
{
    struct arena *arena = op_arena(in->op);
    ProtobufCMessage *answer = NULL;
    Covey__Internal__V1__SnapshotVolumeRequest request = COVEY__INTERNAL__V1__SNAPSHOT_VOLUME_REQUEST__INIT;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_root, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    request.volume = root_volume(in->spec, arena);
    request.snapshot = snapshot_volume(in->source, in->spec, arena);
    in->taken_ns = time_unix_ns();
    for (size_t i = 0; i < in->replica_count; i++) { /* clocks may have been set back: the newest is known by this */
        in->taken_ns = in->replicas[i].taken_ns >= in->taken_ns ? in->replicas[i].taken_ns + 1 : in->taken_ns;
    }
    return agent_call_leading(the_daemon, in->instance->member, "SnapshotVolume", &request.base, &answer, arena,
                              INSTANCE_CREATE_MS, err);
}

static int take_source(struct sending *in, struct error *err)
{
    const int64_t id = in->instance->id;
    if (step(in, "source", in->source, write_source, in, err) != STATUS_OK ||
        instance_enter(id, "replicate", false, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = take_held(in, err);
    instance_leave(id);
    return status;
}

/* ---- one member ---- */

static const struct replica *replica_on(const struct sending *in, uint64_t member, int64_t snapshot)
{
    for (size_t i = 0; i < in->replica_count; i++) {
        if (in->replicas[i].member == member && in->replicas[i].snapshot == snapshot) {
            return &in->replicas[i];
        }
    }
    return NULL;
}

/* What its host knows the volume by: no name of an instance. */
static struct copy_owner owner_of(const struct arriving *to)
{
    return (struct copy_owner){instance_uuid(&to->there), default_project, to->spec->name, to->there.pool_id};
}

static int read_there(struct sql *sql, void *ud, struct error *err)
{
    struct arriving *to = ud;
    struct arena *arena = op_arena(to->in->op);
    if (instance_agent_spec(sql, &to->there, arena, &to->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    to->spec->project = (char *)default_project;
    to->spec->name = arena_printf(arena, REPLICA_NAME_PREFIX "%s", to->volume);
    return volume_way_find(sql, to->in->instance->member, to->member, arena, &to->way, err);
}

static int write_coming(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct arriving *to = ud;
    const char *operation = op_uuid(to->in->op);
    int status = copy_add(sql, owner_of(to), VOLUME_ROOT, to->member, to->volume, operation, err);
    for (size_t i = 0; i < to->fetched_count && status == STATUS_OK; i++) {
        status = copy_add(sql, owner_of(to), VOLUME_SNAPSHOT, to->member, to->fetched[i].volume, operation, err);
    }
    return status;
}

/* It is no copy of an operation any more, but a replica. */
static int settle(struct sql *sql, const struct arriving *to, const char *volume, int64_t snapshot, struct error *err)
{
    int status = sql_exec(sql, err, "DELETE FROM volume_copies WHERE volume = ?1 AND operation = ?2", "ss", volume,
                          op_uuid(to->in->op));
    if (status == STATUS_OK && sql_changes(sql) != 1) {
        return error_set(err, STATUS_ABORTED, "The replica was given up meanwhile");
    }
    return status == STATUS_OK
               ? sql_exec(sql, err,
                          "INSERT INTO instances_replicas (instance_id, snapshot_id, node_id, storage_pool_id, volume,"
                          " taken_date) VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
                          "iiiisi", to->there.id, snapshot, (int64_t)to->member, to->there.pool_id, volume,
                          to->in->taken_ns)
               : status;
}

static int write_arrived(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct arriving *to = ud;
    struct instance *now = NULL;
    if (instance_load_id(sql, to->there.id, op_arena(to->in->op), &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (replicas_wanted(now) == 0 || now->member != to->in->instance->member || now->pool_id != to->there.pool_id) {
        return error_set(err, STATUS_ABORTED, "The instance was changed meanwhile");
    }
    int status =
        to->former != NULL ? replicas_drop(sql, &(struct replica_filter){.id = to->former->id}, err) : STATUS_OK;
    status = status == STATUS_OK ? settle(sql, to, to->volume, 0, err) : status;
    for (size_t i = 0; i < to->fetched_count && status == STATUS_OK; i++) {
        status = settle(sql, to, to->fetched[i].volume, to->fetched[i].snapshot->id, err);
    }
    return status;
}

static VolumeSpec *former_volume(const struct arriving *to, struct arena *arena)
{
    if (to->former == NULL || to->former->pool_id != to->there.pool_id) {
        return NULL;
    }
    VolumeSpec *like = root_volume(to->spec, arena);
    like->id = (char *)to->former->volume;
    like->instance = arena_printf(arena, REPLICA_NAME_PREFIX "%s", to->former->volume);
    return like;
}

static int fetch_root(const struct arriving *to, struct error *err)
{
    struct arena *arena = op_arena(to->in->op);
    ProtobufCMessage *answer = NULL;
    Covey__Internal__V1__PullInstanceRequest request = COVEY__INTERNAL__V1__PULL_INSTANCE_REQUEST__INIT;
    request.spec = to->spec;
    request.volume = snapshot_volume(to->in->source, to->in->spec, arena);
    request.address = (char *)to->way.address;
    request.like = former_volume(to, arena);
    int status = agent_call_leading(the_daemon, to->member, "PullInstance", &request.base, &answer, arena,
                                    INSTANCE_MOVE_MS, err);
    return status == STATUS_OK && request.like == NULL /* there is no container by that name */
               ? agent_call_leading(the_daemon, to->member, "ForgetInstance", &to->spec->base, &answer, arena, 0, err)
               : status;
}

static void list_lacking(struct arriving *to)
{
    const struct sending *in = to->in;
    struct arena *arena = op_arena(in->op);
    to->fetched = arena_alloc(arena, (in->snapshot_count + 1) * sizeof *to->fetched);
    for (size_t i = 0; i < in->snapshot_count; i++) {
        if (replica_on(in, to->member, in->snapshots[i].id) == NULL) {
            char *volume = arena_alloc(arena, 37);
            uuid_new(volume);
            to->fetched[to->fetched_count++] = (struct fetched){&in->snapshots[i], volume};
        }
    }
}

static int send_to(struct sending *in, uint64_t member, struct error *err)
{
    struct arena *arena = op_arena(in->op);
    struct arriving to = {.in = in, .member = member, .there = *in->instance, .former = replica_on(in, member, 0)};
    uuid_new(to.volume);
    to.there.member = member;
    to.there.volume = to.volume;
    list_lacking(&to);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_there, &to, NULL, err) != STATUS_OK ||
        step(in, "coming", to.volume, write_coming, &to, err) != STATUS_OK || fetch_root(&to, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < to.fetched_count; i++) {
        const struct fetched *one = &to.fetched[i];
        if (volume_bring_like(&to.way, snapshot_volume(one->snapshot->volume, in->spec, arena),
                              snapshot_volume(one->volume, to.spec, arena), root_volume(to.spec, arena), arena,
                              err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    crash_point("replica:fetched");
    return guard_there(in, err) == STATUS_OK ? step(in, "arrived", to.volume, write_arrived, &to, err) : (int)err->code;
}

/* ---- all of them ---- */

static int write_rest(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct sending *in = ud;
    int status = write_forget(sql, ud, result, err);
    for (size_t i = 0; i < in->replica_count && status == STATUS_OK; i++) { /* on members that are to have none */
        bool stays = false;
        for (size_t k = 0; k < in->target_count; k++) {
            stays = stays || in->targets[k] == in->replicas[i].member;
        }
        const bool own = in->replicas[i].member == in->instance->member; /* where it has moved to */
        status = stays || (in->target_count < in->wanted && !own)
                     ? status
                     : replicas_drop(sql, &(struct replica_filter){.id = in->replicas[i].id}, err);
    }
    return status;
}

static void tell(const struct sending *in, const struct error *failure)
{
    struct arena *arena = op_arena(in->op);
    const struct instance *instance = in->instance;
    const struct warning warning = {
        .kind = WARNING_REPLICAS_MISSING,
        .project = instance->project,
        .entity_url = instance_url(arena, "instances", instance->project, instance->name),
        .message =
            failure->code != STATUS_OK
                ? arena_printf(arena, "Instance \"%s\": %s", instance->name, failure->text)
                : arena_printf(arena, "Instance \"%s\" has replicas on %zu of %zu members: no other one may take it",
                               instance->name, in->target_count, in->wanted)};
    if (failure->code != STATUS_OK || in->target_count < in->wanted) {
        log_warn("replicas.missing", "text=\"%s\"", warning.message);
        warnings_raise(the_daemon, &warning);
    } else {
        warnings_resolve(the_daemon, &warning);
    }
}

static int send_all(struct sending *in, struct error *err)
{
    struct error first = ERROR_INIT;
    if (in->target_count > 0 && (guard_there(in, err) != STATUS_OK || take_source(in, err) != STATUS_OK)) {
        first = *err;
    }
    for (size_t i = 0; i < in->target_count && in->taken_ns != 0 && first.code == STATUS_OK; i++) {
        struct error why = ERROR_INIT;
        if (send_to(in, in->targets[i], &why) != STATUS_OK && first.code == STATUS_OK) {
            first = why; /* one member's full pool does not keep the others from having theirs */
        }
    }
    if (first.not_leader || first.code == STATUS_UNKNOWN) {
        *err = first;
        return (int)first.code; /* the next run begins anew */
    }
    int status = step(in, first.code == STATUS_OK ? "sent" : "not-sent", in->source,
                      first.code == STATUS_OK ? write_rest : write_forget, in, err);
    copies_remove_later(instance_uuid(in->instance));
    if (status == STATUS_OK) {
        tell(in, &first);
        *err = first;
    }
    return (int)err->code;
}

static const char lock_kind[] = "Replication of";

static int replicate_run(struct op *op, struct error *err)
{
    struct sending in = {.op = op};
    in.request = (const Covey__V1__InstanceReplicasRequest *)op_request(
        op, &covey__v1__instance_replicas_request__descriptor, err);
    if (in.request == NULL) {
        return (int)err->code;
    }
    const char *url =
        instance_url(op_arena(op), "instances", project_or_default(in.request->project), in.request->instance);
    if (name_lock(lock_kind, url, err) != STATUS_OK) { /* the schedule's and a user's: one after the other */
        return (int)err->code;
    }
    uuid_new(in.source);
    online_members(&in.place.online, op_arena(op));
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_all, &in, NULL, err) == STATUS_OK) {
        send_all(&in, err);
    }
    name_unlock(lock_kind, url);
    return (int)err->code;
}

static const struct op_kind replicate_kind = {.type = KIND_REPLICATE,
                                              .description = "Replicating instance",
                                              .class = OP_TASK,
                                              .ends_at_stop = true,
                                              .run = replicate_run};

/* ---- the request ---- */

struct question {
    const Covey__V1__InstanceReplicasRequest *request;
    const char *project;
    struct arena *arena;
    struct instance *instance;
};

static int look(struct sql *sql, void *ud, struct error *err)
{
    struct question *in = ud;
    bool known = false;
    if (instance_load(sql, in->project, in->request->instance, in->arena, &in->instance, err) != STATUS_OK ||
        replicas_known(sql, &known, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!known) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Wait for other cluster nodes to upgrade their versions");
    }
    if (in->instance->phase != PHASE_CREATED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The instance is being created or deleted");
    }
    return replicas_wanted(in->instance) > 0
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION,
                           "The instance has no replicas: " REPLICA_MEMBERS " is not set");
}

int update_instance_replicas(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                             struct error *err, void *ud)
{
    const Covey__V1__InstanceReplicasRequest *request = (const Covey__V1__InstanceReplicasRequest *)message;
    struct question in = {
        .request = request, .project = project_or_default(request->project), .arena = rpc_arena(call)};
    Covey__V1__Operation *operation = NULL;
    int checks = daemon_read(the_daemon, DB_LINEARIZABLE, look, &in, NULL, err);
    checks = checks == STATUS_OK ? instance_reachable(in.instance, err) : checks;
    const struct op_spec op = {.kind = &replicate_kind,
                               .project = in.project,
                               .member = in.instance != NULL ? in.instance->member : 0,
                               .resources_json = instance_resources(in.arena, in.project, request->instance),
                               .request = message};
    const int status = instance_op(call, &op, checks, &operation, err);
    *response = operation != NULL ? &operation->base : NULL;
    return status;
}

void replicas_send_register(void)
{
    op_register(&replicate_kind);
}
