/* An instance becomes like another one, of this cluster or of another server, and only what differs travels: its member
 * makes a new root beside the present one, and the snapshots that it lacks. One transaction lets the instance change over
 * to them; what it had is removed. Its configuration stays: who wants the other's stores it afterwards. A later run
 * begins anew. Thread: an operation's. */
#include "refresh.h"

#include "admission.h"
#include "copy_source.h"
#include "incoming.h"
#include "migration.h"
#include "server/core/base/project.h"
#include "server/cluster/members.h"
#include "server/services/volumes/migration.h"
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__InstanceSpec InstanceSpec;

struct refresh {
    struct op *op;
    const Covey__V1__CreateInstanceRequest *request;
    char volume[37]; /* the new root */
    struct instance *now, there;
    InstanceSpec *spec, *target;
    struct snapshot *have;
    size_t have_count;
    struct incomings coming;
    int64_t *gone;
    size_t gone_count;

    /* in the cluster */
    struct copy_source from;
    InstanceSpec *from_spec;
    struct volume_way way;

    const Covey__Internal__V1__TakenMigration *taken; /* from another server */
};

static bool takes_snapshots(const struct refresh *in)
{
    return !in->request->source->instance_only && !in->request->source->container_only;
}

static int read_target(struct sql *sql, void *ud, struct error *err)
{
    struct refresh *in = ud;
    struct arena *arena = op_arena(in->op);
    int status = instance_load(sql, in->request->project, in->request->name, arena, &in->now, err);
    if (status != STATUS_OK || (status = instance_agent_spec(sql, in->now, arena, &in->spec, err)) != STATUS_OK) {
        return status;
    }
    struct snapshot_filter filter = {.instance = in->now->id, .operation = ""};
    in->there = *in->now;
    in->there.volume = in->volume;
    status = instance_agent_spec(sql, &in->there, arena, &in->target, err);
    return status == STATUS_OK ? snapshots_load(sql, &filter, arena, &in->have, &in->have_count, err) : status;
}

static int read_source(struct sql *sql, void *ud, struct error *err)
{
    struct refresh *in = ud;
    struct arena *arena = op_arena(in->op);
    if (copy_source_load(sql, in->request->project, in->request->source, arena, &in->from, err) != STATUS_OK ||
        instance_agent_spec(sql, in->from.instance, arena, &in->from_spec, err) != STATUS_OK) {
        return err->code;
    }
    return volume_way_find(sql, in->from.instance->member, in->now->member, arena, &in->way, err);
}

static void list_source(struct refresh *in)
{
    struct arena *arena = op_arena(in->op);
    for (size_t i = 0; i < in->from.other_count; i++) {
        const struct snapshot *snapshot = &in->from.others[i];
        struct incoming *one = incoming_add(&in->coming, snapshot->name, arena);
        one->created_ns = snapshot->created_ns;
        one->expires_ns = snapshot->expires_ns;
        one->was = snapshot->was;
        one->from = snapshot_volume(snapshot->volume, in->from_spec, arena);
    }
}

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct refresh *in = ud;
    const char *operation = op_uuid(in->op);
    if (admission_check_snapshots(sql, in->now, in->coming.count, op_arena(in->op), err) != STATUS_OK) {
        return (int)err->code;
    }
    /* The trigger stands before files travel: whoever pushed them reads the configuration when all have arrived, and stores
     * his own on condition that nobody has changed it since. */
    if (instance_defer_template(sql, in->now->id, "copy", err) != STATUS_OK ||
        copies_give_up(sql, instance_uuid(in->now), err) != STATUS_OK || /* tries before this one */
        copy_add(sql, instance_owner(in->now), VOLUME_ROOT, in->now->member, in->volume, operation, err) != STATUS_OK) {
        return err->code;
    }
    return incomings_note(sql, &in->coming, in->now, operation, err);
}

static int write_change_over(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct refresh *in = ud;
    const struct instance *now = in->now;
    const char *operation = op_uuid(in->op);
    if (sql_exec(sql, err, "UPDATE instances SET volume = ?3 WHERE id = ?1 AND node_id = ?2", "iis", now->id,
                 (int64_t)now->member, in->volume) != STATUS_OK) {
        return err->code;
    }
    if (sql_changes(sql) != 1) {
        return error_set(err, STATUS_ABORTED, "The instance was changed meanwhile");
    }
    for (size_t i = 0; i < in->gone_count; i++) {
        if (snapshots_drop(sql, &(struct snapshot_filter){.id = in->gone[i]}, NULL, err) != STATUS_OK) {
            return err->code;
        }
    }
    if (copy_swap(sql, in->volume, operation, now->member, in->spec->volume, err) != STATUS_OK ||
        incomings_store(sql, &in->coming, now->id, operation, err) != STATUS_OK ||
        migration_store_settings(sql, now->id, &in->coming, in->taken, op_arena(in->op), err) != STATUS_OK) {
        return err->code;
    }
    return in->from.instance != NULL ? copy_source_volume_settings(sql, &in->from, now->id, err) : STATUS_OK;
}

static int write_give_up(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct instance *now = ((const struct refresh *)ud)->now;
    const char *trigger = settings_get(&now->own.config, TEMPLATE_TRIGGER);
    int status = config_put(sql, now->id, TEMPLATE_TRIGGER, trigger, err);
    return status == STATUS_OK ? copies_give_up(sql, instance_uuid(now), err) : status;
}

/* Steps have the new root's id in their names: each run does its own. */
static int step(struct refresh *in, const char *what, db_write_fn fn, struct error *err)
{
    char name[56];
    snprintf(name, sizeof name, "%s-%s", what, in->volume);
    return op_write(in->op, name, fn, in, NULL, err);
}

static int bring_from_cluster(struct refresh *in, struct error *err)
{
    struct arena *arena = op_arena(in->op);
    ProtobufCMessage *answer = NULL;
    for (size_t i = 0; i < in->coming.count; i++) {
        const struct incoming *one = &in->coming.items[i];
        /* Between members it is made of the root that is there, so that what is in both does not travel. */
        if (volume_bring_like(&in->way, one->from, snapshot_volume(one->volume, in->target, arena),
                              root_volume(in->spec, arena), arena, err) != STATUS_OK) {
            return err->code;
        }
    }
    if (in->way.from == in->way.to) {
        Covey__Internal__V1__CreateInstanceRequest request = COVEY__INTERNAL__V1__CREATE_INSTANCE_REQUEST__INIT;
        request.spec = in->target;
        request.source = root_volume(in->from_spec, arena);
        request.like = root_volume(in->spec, arena);
        return agent_call_leading(the_daemon, in->now->member, "CreateInstance", &request.base, &answer, arena,
                                  INSTANCE_MOVE_MS, err);
    }
    if (volume_way_check(&in->way, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__Internal__V1__PullInstanceRequest request = COVEY__INTERNAL__V1__PULL_INSTANCE_REQUEST__INIT;
    request.spec = in->target;
    request.volume = root_volume(in->from_spec, arena);
    request.address = (char *)in->way.address;
    request.like = root_volume(in->spec, arena);
    return agent_call_leading(the_daemon, in->now->member, "PullInstance", &request.base, &answer, arena,
                              INSTANCE_MOVE_MS, err);
}

static int bring(struct refresh *in, struct error *err)
{
    const bool remote = source_is_migration(in->request->source);
    struct arena *arena = op_arena(in->op);
    ProtobufCMessage *answer = NULL;
    if (remote) {
        const Covey__Internal__V1__MigrationOffer *offer = NULL;
        if (migration_open(in->op, in->now->member, in->request->source, &offer, err) != STATUS_OK) {
            return err->code;
        }
        incomings_of_offer(&in->coming, offer, arena);
    } else {
        list_source(in);
    }
    in->gone = arena_alloc(arena, (in->have_count + 1) * sizeof *in->gone);
    if (takes_snapshots(in)) {
        incomings_compare(&in->coming, in->have, in->have_count, in->gone, &in->gone_count);
    } else {
        in->coming.count = 0;
    }
    if (step(in, "refresh", write_begin, err) != STATUS_OK) {
        return err->code;
    }
    crash_point("refresh:begun");
    if ((remote ? migration_take(in->op, in->now->member, in->target, &in->coming, root_volume(in->spec, arena),
                                 &in->taken, err)
                : bring_from_cluster(in, err)) != STATUS_OK) {
        return err->code;
    }
    crash_point("refresh:copied");
    /* Its member gives up what it keeps for the former root. */
    int status =
        agent_call_leading(the_daemon, in->now->member, "ForgetInstance", &in->spec->base, &answer, arena, 0, err);
    status = status == STATUS_OK ? step(in, "refresh-over", write_change_over, err) : status;
    if (remote) {
        migration_settle(in->op, in->now->member, status == STATUS_OK);
    }
    return status;
}

static int refresh_held(struct refresh *in, struct error *err)
{
    if (code_alive(instance_live_status(in->now, in->spec, op_arena(in->op)))) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Cannot refresh a running instance");
    }
    int64_t source = 0;
    int status = STATUS_OK;
    if (!source_is_migration(in->request->source)) {
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_source, in, NULL, err) != STATUS_OK) {
            return err->code;
        }
        source = in->from.instance->id;
        if (instance_enter(source, "copy", false, err) != STATUS_OK) {
            return err->code;
        }
        status = daemon_read(the_daemon, DB_LINEARIZABLE, read_source, in, NULL, err); /* it may have moved meanwhile */
        if (status == STATUS_OK && in->from.instance->id != source) {
            status = error_set(err, STATUS_NOT_FOUND, "Instance not found");
        }
    }
    status = status == STATUS_OK ? bring(in, err) : status;
    if (source != 0) {
        instance_leave(source);
    }
    if (status == STATUS_OK) {
        instance_names_follow(in->now->id);
        instance_event("instance-updated", in->now, op_requestor(in->op), NULL);
        copies_remove_later(instance_uuid(in->now));
    } else if (status != STATUS_UNKNOWN && !err->not_leader) { /* else the next run begins anew */
        struct error ignored = ERROR_INIT;
        if (step(in, "refresh-not", write_give_up, &ignored) == STATUS_OK) {
            copies_remove_later(instance_uuid(in->now));
        }
    }
    return status;
}

static int refresh_run(struct op *op, struct error *err)
{
    struct refresh in = {.op = op};
    in.request =
        (const Covey__V1__CreateInstanceRequest *)op_request(op, &covey__v1__create_instance_request__descriptor, err);
    uuid_new(in.volume);
    if (in.request == NULL || daemon_read(the_daemon, DB_LINEARIZABLE, read_target, &in, NULL, err) != STATUS_OK) {
        return err->code;
    }
    const int64_t id = in.now->id;
    if (instance_enter(id, "refresh", false, err) != STATUS_OK) {
        return err->code;
    }
    int status =
        daemon_read(the_daemon, DB_LINEARIZABLE, read_target, &in, NULL, err); /* whoever held it may have changed it */
    if (status == STATUS_OK && in.now->id != id) {                             /* another one has the name by now */
        status = error_set(err, STATUS_NOT_FOUND, "Instance not found");
    }
    status = status == STATUS_OK ? refresh_held(&in, err) : status;
    instance_leave(id);
    return status;
}

static const struct op_kind refresh_kind = {
    .type = KIND_REFRESH, .description = "Refreshing instance", .class = OP_TASK, .run = refresh_run};
static const struct op_kind pushed_kind = {
    .type = KIND_REFRESH_PUSHED, .description = "Refreshing instance", .class = OP_WEBSOCKET, .run = refresh_run};

/* ---- the request ---- */

struct question {
    struct arena *arena;
    const Covey__V1__CreateInstanceRequest *request;
    const char *project;
    struct instance *target;
    InstanceSpec *spec;
    struct copy_source from;
};

static int look(struct sql *sql, void *ud, struct error *err)
{
    struct question *in = ud;
    bool known = false;
    if (volume_ids(sql, &known, err) != STATUS_OK ||
        instance_load(sql, in->project, in->request->name, in->arena, &in->target, err) != STATUS_OK ||
        instance_agent_spec(sql, in->target, in->arena, &in->spec, err) != STATUS_OK) {
        return err->code;
    }
    if (!known) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Wait for other cluster nodes to upgrade their versions");
    }
    if (in->target->phase != PHASE_CREATED) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The instance is being created or deleted");
    }
    if (source_is_migration(in->request->source)) {
        return STATUS_OK;
    }
    if (strchr(in->request->source->source, '/') != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "refresh: an instance is refreshed from another one, not from a snapshot");
    }
    if (copy_source_load(sql, in->project, in->request->source, in->arena, &in->from, err) != STATUS_OK) {
        return err->code;
    }
    return in->from.instance->id != in->target->id
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "refresh: source and target are the same instance");
}

int instance_refresh(struct rpc_call *call, const Covey__V1__CreateInstanceRequest *request, bool *done,
                     Covey__V1__Operation **out, struct error *err)
{
    struct question in = {
        .arena = rpc_arena(call), .request = request, .project = project_or_default(request->project)};
    *done = false;
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, look, &in, NULL, err);
    if (status == STATUS_NOT_FOUND && in.target == NULL) {
        *err = (struct error)ERROR_INIT;
        return STATUS_OK; /* it is made */
    }
    *done = true;
    status = status == STATUS_OK ? instance_reachable(in.target, err) : status;
    if (status == STATUS_OK && code_alive(instance_live_status(in.target, in.spec, in.arena))) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Cannot refresh a running instance");
    }
    Covey__V1__CreateInstanceRequest stored = COVEY__V1__CREATE_INSTANCE_REQUEST__INIT;
    Covey__V1__InstanceSource source = source_stored(request->source, in.arena);
    stored.name = request->name;
    stored.project = (char *)in.project;
    stored.source = &source;
    struct op_spec op = {.kind = &refresh_kind,
                         .project = in.project,
                         .member = in.target != NULL ? in.target->member : 0,
                         .resources_json = instance_resources(in.arena, in.project, request->name),
                         .request = &stored.base};
    if (source_is_pushed(request->source)) {
        op.kind = &pushed_kind;
        op.metadata_json = migration_metadata(&source, in.arena);
    }
    return instance_op(call, &op, status, out, err);
}

void refresh_register(void)
{
    op_register(&refresh_kind);
    op_register(&pushed_kind);
}
