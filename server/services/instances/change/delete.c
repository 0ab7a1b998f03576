/* Deletes an instance: its member removes the volume, and then the row is deleted. A new leader may repeat the run. */
#include "delete_rows.h"
#include "proto/core/hint.h"
#include "server/cluster/agents.h"
#include "server/core/base/data_guard.h"
#include "server/core/base/quota.h"
#include "server/core/base/stored_names.h"
#include "server/model/keys/project_name.h"
#include "server/model/refusals.h"
#include "server/model/sql_values.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/create/create.h"
#include "server/services/instances/create/creation_epoch.h"
#include "server/services/instances/handlers.h"
#include "server/services/instances/move/source_places.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/instances/run/lifecycle.h"
#include "server/services/instances/run/lost_data.h"

#include "server/cluster/members.h"
#include "server/core/operations/job_interrupts.h"
#include "server/core/warnings/warnings.h"
#include "server/services/instances/read/unfinished.h"
#include "server/services/networks/addresses/former_names.h"
#include "server/services/networks/addresses/targets.h"
#include "server/services/transfer/copied_sources.h"
#include "server/services/volumes/backup_rows.h"
#include "server/services/volumes/replica_rows.h"
#include "server/services/volumes/volumes.h"

#include <stdlib.h>
#include <string.h>

int instance_delete_rows(struct sql *sql, const struct instance *instance, struct error *err)
{
    const struct snapshot_filter snapshots = {.instance = instance->id};
    if (copies_give_up(sql, instance_uuid(instance), err) != STATUS_OK ||
        snapshots_drop(sql, &snapshots, NULL, err) != STATUS_OK ||
        backups_drop(sql, &(struct backup_filter){.instance = instance->id}, err) != STATUS_OK ||
        replicas_drop(sql, &(struct replica_filter){.instance = instance->id}, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct arena arena;
    arena_init(&arena);
    const int status = warnings_drop(sql, instance_url(&arena, "instances", instance->project, instance->name), err);
    arena_clear(&arena);
    if (status != STATUS_OK || instance_nics_hook(sql, NIC_DELETE, instance->id, err) != STATUS_OK ||
        former_names_reserve(sql, instance->project_id, instance->name, &instance->expanded.devices, err) !=
            STATUS_OK ||
        sql_exec(sql, err, "DELETE FROM instances WHERE id = ?1", "i", instance->id) != STATUS_OK) {
        return (int)err->code;
    }
    return stored_names_sweep(sql, err);
}

static int write_removed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct steps *in = ud;
    int64_t leaves = 0;
    int status =
        sql_get_int(sql, &leaves, err, "SELECT count(*) FROM instances WHERE id = ?1 AND phase <> " SQL_PHASE_CREATED,
                    "i", in->instance->id);
    if (status != STATUS_OK) {
        return (int)err->code;
    }
    if (leaves == 0) {
        return STATUS_OK;
    }
    return instance_delete_rows(sql, in->instance, err);
}

bool instance_is_gone(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct error *err)
{
    struct arena arena;
    struct error why = ERROR_INIT;
    arena_init(&arena);
    const int status =
        agent_get_volume_usage(to_agent(instance->member, &arena, 0), root_volume(spec, &arena), NULL, &why);
    arena_clear(&arena);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        *err = why;
    }
    return status == STATUS_NOT_FOUND;
}

int instance_remove(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec, struct op *op,
                    struct error *err)
{
    struct arena arena;
    struct steps in = {.instance = instance};
    arena_init(&arena);
    int status = agent_delete_instance(to_agent(instance->member, &arena, INSTANCE_DELETE_MS), spec, NULL, err);
    arena_clear(&arena);
    if (status != STATUS_OK || instance_step(op, "remove", write_removed, &in, instance->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    copies_remove(instance_uuid(instance)); /* its snapshots, at once: the pool may be deleted next */
    instance_nics_publish(instance->id);
    return STATUS_OK;
}

struct deferral {
    struct steps steps;
    const char *volume;    /* NULL if the instance has no root */
    bool is_in_doubt;      /* another leadership has begun the creation */
    const char *operation; /* of a deletion that has marked the row, or "" */
};

static int check_same_epoch(struct sql *sql, const struct instance *instance, struct error *err)
{
    bool is_past = false;
    if (creation_epoch_is_past(sql, instance->id, &is_past, err) != STATUS_OK) {
        return (int)err->code;
    }
    return !is_past ? STATUS_OK
                    : error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE,
                                    "Only %s can tell whether the creation was completed, and does not answer",
                                    instance->member_name);
}

static int write_deferred(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct deferral *in = ud;
    const struct instance *instance = in->steps.instance;
    int64_t marked = 0;
    if (sql_get_int(
            sql, &marked, err,
            "SELECT count(*) FROM instances WHERE id = ?1 AND operation IN ('', ?2) AND phase = " SQL_PHASE_DELETING,
            "is", instance->id, in->operation) != STATUS_OK) {
        return (int)err->code;
    }
    if (marked == 0) {
        return STATUS_OK;
    }
    if (in->is_in_doubt && check_same_epoch(sql, instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->volume != NULL &&
        (sql_exec(sql, err, "DELETE FROM volume_copies WHERE volume = ?1", "s", in->volume) != STATUS_OK ||
         copy_add(sql, instance_owner(instance), VOLUME_ROOT, instance->member, in->volume, "", err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (write_removed(sql, &in->steps, result, err) != STATUS_OK) {
        return (int)err->code;
    }
    return in->is_in_doubt ? copies_doubt(sql, instance_uuid(instance), err) : STATUS_OK;
}

/* Deletes the row, and records the volumes for the reconciler. */
static int remove_later(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                        bool is_in_doubt, struct op *op, struct error *err)
{
    struct deferral in = {
        {instance}, spec->pool != NULL ? spec->volume : NULL, is_in_doubt, op != NULL ? op_uuid(op) : ""};
    if (instance_step(op, "defer", write_deferred, &in, instance->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    instance_nics_publish(instance->id);
    return STATUS_OK;
}

int instance_remove_marked(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                           struct op *op, struct error *err)
{
    if (member_online(the_daemon, instance->member) &&
        instance_remove(instance, spec, op, ERROR_IGNORED) == STATUS_OK) {
        return STATUS_OK;
    }
    return remove_later(instance, spec, false, op, err);
}

static int write_stays(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct steps *in = ud;
    if (sql_exec(sql, err,
                 "UPDATE instances SET phase = " SQL_PHASE_CREATED
                 ", operation = '' WHERE id = ?1 AND phase = " SQL_PHASE_DELETING,
                 "i", in->instance->id) != STATUS_OK) {
        return (int)err->code;
    }
    return creation_keep_snapshots(sql, in->instance, err);
}

int instance_remove_failed(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                           struct op *op, struct error *err)
{
    struct arena arena;
    struct error why = ERROR_INIT;
    struct steps in = {.instance = instance};
    json_t *about = NULL;
    int status = STATUS_OK;
    if (spec->pool != NULL && !member_online(the_daemon, instance->member)) {
        status = STATUS_UNAVAILABLE;
    } else if (spec->pool != NULL) {
        arena_init(&arena);
        Covey__Internal__V1__VolumeSpec *root = root_volume(spec, &arena);
        root->id = !str_empty(root->id) ? root->id : spec->uuid;
        status = volume_about(instance->member, root, &arena, &about, &why);
        arena_clear(&arena);
    }
    const bool stays = about != NULL;
    json_decref(about);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        return remove_later(instance, spec, op == NULL || op_taken_up(op), op, err);
    }
    if (!stays) {
        return instance_remove_marked(instance, spec, op, err);
    }
    log_warn("instance.create", "instance=%s text=\"the instance already existed and is kept\"", instance->name);
    return instance_step(op, "stays", write_stays, &in, instance->id, err);
}

int instance_hint_leftover(struct sql *sql, int64_t id, struct error *err)
{
    char *member = NULL;
    if (sql_get_text(sql, &member, ERROR_IGNORED,
                     "SELECT n.name FROM instances i JOIN nodes n ON n.id = i.node_id"
                     " WHERE i.id = ?1 AND i.operation = '' AND i.phase = " SQL_PHASE_DELETING,
                     "i", id) == STATUS_OK) {
        bool is_needed = false;
        if (copied_source_is_needed(sql, id, &is_needed, ERROR_IGNORED) == STATUS_OK && is_needed) {
            error_hint(err, "it is an ephemeral instance that has stopped, and is deleted when its copy has ended");
        } else {
            error_hint(
                err,
                "it is only the leftover of a failed creation or deletion on %s, and is being removed automatically",
                member);
        }
    }
    free(member);
    return (int)err->code;
}

/* ---- delete ---- */

struct deletion {
    int64_t id;
    const char *uuid;
    const struct caller *caller;
    bool keeps_ports;
};

static struct copied_source as_source(int64_t instance)
{
    return (struct copied_source){.type = JOB_ON_INSTANCE, .id = instance};
}

static int delete_prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct deletion *in = ud;
    int64_t phase = 0;
    int status = sql_get_int(sql, &phase, err, "SELECT phase FROM instances WHERE id = ?1", "i", in->id);
    if (status == STATUS_NOT_FOUND) {
        return error_because(err, CAUSE_NO_INSTANCE, STATUS_NOT_FOUND, "Instance not found");
    }
    if (status == STATUS_OK && phase != PHASE_CREATED) {
        return unfinished_refuse_row(sql, in->id, err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    if (data_guard_instance(sql, in->id, LOSS_DELETION, err) != STATUS_OK ||
        copied_source_check_unread(sql, as_source(in->id), in->caller, err) != STATUS_OK ||
        (in->keeps_ports && targets_keep(sql, in->id, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE instances SET phase = " SQL_PHASE_DELETING ", operation = ?2 WHERE id = ?1", "is",
                    in->id, uuid);
}

static int delete_undo(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct deletion *in = ud;
    return sql_exec(
        sql, err, "UPDATE instances SET phase = " SQL_PHASE_CREATED ", operation = '' WHERE id = ?1 AND operation = ?2",
        "is", in->id, in->uuid);
}

struct marked {
    struct op *op;
    struct instance *instance;
    Covey__Internal__V1__InstanceSpec *spec;
};

/* Loads the instance whose row names this deletion. A move that was under way may have renamed it. */
static int read_marked(struct sql *sql, void *ud, struct error *err)
{
    struct marked *in = ud;
    struct instance *instance = NULL;
    int64_t id = 0;
    if (sql_get_int(sql, &id, err, "SELECT id FROM instances WHERE phase = " SQL_PHASE_DELETING " AND operation = ?1",
                    "s", op_uuid(in->op)) != STATUS_OK ||
        instance_load_id(sql, id, op_arena(in->op), &instance, err) != STATUS_OK ||
        instance_agent_spec(sql, instance, op_arena(in->op), &in->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->instance = instance;
    return STATUS_OK;
}

/* A deletion cancels a move, unless the instance is stopped only for that move. */
static int claim_deleted(const struct instance *instance, struct job **job, struct error *err)
{
    struct job_claim claim = {.kind = JOB_DELETE, .id = instance->id};
    struct job_request request = {.claims = &claim, .count = 1, .wait = JOB_WAIT_USER};
    return power_should_run(instance->power.state) ? job_begin(&request, job, err)
                                                   : job_begin_interrupting(&request, "a deletion", job, err);
}

static bool is_lost_copy(const struct instance *instance)
{
    return settings_get(&instance->own.config, QUOTA_LEFT) != NULL;
}

/* The disk of a `-lost` copy may never return. If it does, the reconciler removes the volumes. */
static int remove_deleted(const struct marked *in, struct error *err)
{
    const int status = instance_remove(in->instance, in->spec, in->op, err);
    if (status == STATUS_OK || status == STATUS_UNKNOWN || err->not_leader || err->cause == CAUSE_RUNNING ||
        !is_lost_copy(in->instance) || lost_data_find(in->instance->member, in->spec, op_arena(in->op)) == NULL) {
        return status;
    }
    *err = (struct error)ERROR_INIT;
    return remove_later(in->instance, in->spec, false, in->op, err);
}

static int delete_run(struct op *op, struct error *err)
{
    struct marked in = {.op = op};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_marked, &in, NULL, err);
    if (status != STATUS_OK) {
        return status == STATUS_NOT_FOUND ? STATUS_OK : status; /* done by an earlier run of this operation */
    }
    int64_t id = in.instance->id;
    AUTO(job_end) struct job *job = NULL;
    status = claim_deleted(in.instance, &job, err);
    if (status == STATUS_OK) {
        status =
            daemon_read(the_daemon, DB_LINEARIZABLE, read_marked, &in, NULL, err); /* it may have moved meanwhile */
        if (status == STATUS_OK) {
            in.spec->operation = (char *)op_uuid(op);
            status = remove_deleted(&in, err);
        }
        job_end(&job);
    }
    const struct instance *instance = in.instance;
    if (status != STATUS_OK && status != STATUS_UNKNOWN && !err->not_leader &&
        !instance_is_gone(instance, in.spec, ERROR_IGNORED)) {
        struct deletion undo = {.id = id, .uuid = op_uuid(op)};
        struct error undone = ERROR_INIT;
        if (op_write(op, "undo", delete_undo, &undo, NULL, &undone) != STATUS_OK) {
            log_warn("instance.delete", "instance=%s error=\"%s\"", instance->name,
                     undone.text); /* the reconciler does it later */
        }
    }
    return status;
}

static const struct op_kind delete_kind = {
    .type = KIND_DELETE, .description = "Deleting instance", .class = OP_TASK, .run = delete_run};

static int hint_unreachable(const struct instance *instance, struct arena *arena, struct error *err)
{
    if (is_lost_copy(instance)) {
        return error_advise(
            err, REMEDY(CLUSTER_REMOVE, .member = instance->member_name, .flags = "force host-is-off"),
            "delete this copy when that host is back[; if the host is lost for good, {} deletes the copy too]");
    }
    return error_advise(err,
                        REMEDY(CLUSTER_GIVE_UP, .member = instance->member_name, .project = instance->project,
                               .instance = instance->name),
                        "if that host is lost, an administrator can run {}");
}

int delete_instance(struct rpc_call *call, const Covey__V1__DeleteInstanceRequest *request,
                    Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    struct deletion in = {.caller = rpc_caller(call), .keeps_ports = request->keep_ports};
    const char *project = project_or_default(request->project);
    int checks = instance_find(project, request->name, arena, &instance, &spec, err);
    if (checks == STATUS_OK && instance_reachable(instance, err) != STATUS_OK) {
        checks = hint_unreachable(instance, arena, err);
    }
    if (checks == STATUS_OK && code_alive(instance_live_status(instance, spec, arena))) {
        checks = error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION, "Instance is running");
    }
    if (checks == STATUS_OK && data_guard_protects(&instance->expanded.config)) { /* before the wait for copies */
        checks = data_guard_refuse(instance->project, instance->name, LOSS_DELETION, err);
    }
    if (checks == STATUS_OK) {
        checks = source_places_guard_instance(instance->id, arena, err);
    }
    if (checks == STATUS_OK) {
        checks = copied_source_await_unread(as_source(instance->id), in.caller, err);
    }
    in.id = instance != NULL ? instance->id : 0;
    struct op_spec op = {.kind = &delete_kind,
                         .project = project,
                         .member = instance != NULL ? instance->member : 0,
                         .resources_json = instance_resources(arena, project, request->name),
                         .request = &request->base,
                         .prepare = delete_prepare,
                         .ud = &in};
    return op_create_checked(call, &op, checks, response, err);
}

void delete_register(void)
{
    op_register(&delete_kind);
}
