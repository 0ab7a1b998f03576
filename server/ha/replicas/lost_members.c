/* Serves covey.v1.LostMembers, on the leader. */
#include "give_up.h"

#include "covey/v1/lost_member.rpc.h"
#include "failover.h"
#include "holdings.h"
#include "removal_check.h"
#include "server/cluster/members.h"
#include "server/core/base/data_guard.h"
#include "server/services/backups/inventory.h"
#include "server/services/instances/admission/nics.h"

#include <stdcountof.h>
#include <string.h>

static int find_member(const char *name, uint64_t *member, struct error *err)
{
    if (!daemon_clustered(the_daemon)) {
        return error_because(err, CAUSE_NOT_CLUSTERED, STATUS_INVALID_ARGUMENT, "Server is not clustered");
    }
    if (target_resolve(the_daemon, name, member, ERROR_IGNORED) != STATUS_OK || *member == 0) {
        return error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Cluster member not found");
    }
    return STATUS_OK;
}

/* ---- the plan of a removal ---- */

struct removal_survey {
    struct holdings holdings;
    struct sentences notes;
    const char *unfenced;
};

static int read_removal(struct sql *sql, void *ud, struct error *err)
{
    struct removal_survey *in = ud;
    struct arena *arena = in->holdings.arena;
    if (holdings_read(sql, &in->holdings, err) != STATUS_OK ||
        removal_find_unfenced(sql, in->holdings.member, arena, &in->unfenced, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->notes = (struct sentences){0};
    int64_t remaining = 0;
    if (sql_get_int(sql, &remaining, err, "SELECT count(*) FROM nodes WHERE id <> ?1 AND state <> ?2", "ii",
                    (int64_t)in->holdings.member, (int64_t)MEMBER_PENDING) != STATUS_OK) {
        return (int)err->code;
    }
    if (remaining == 2 && config_int("cluster.healing_threshold") > 0) {
        sentences_add(&in->notes,
                      "Automatic failover ends until a third member joins, because one of two is no majority", arena);
    }
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT i.name, p.name, n.name FROM instances_replicas r JOIN instances i ON i.id = r.instance_id"
                  " JOIN projects p ON p.id = i.project_id JOIN nodes n ON n.id = i.node_id"
                  " WHERE r.node_id = ?1 AND r.snapshot_id = 0 AND n.id <> ?1 AND NOT n.online ORDER BY p.name, i.name",
                  "i", (int64_t)in->holdings.member);
    while (sql_next(row)) {
        sentences_add(&in->notes,
                      arena_printf(arena, "Instance %s of project %s loses a replica, and its own member %s is offline",
                                   sql_text(row, 0), sql_text(row, 1), sql_text(row, 2)),
                      arena);
    }
    return sql_done(row, err);
}

/* Nothing fails over from a member that answers; see replicas_secure(). */
static const char *outcome_of(const struct holding *object, bool answers)
{
    if (object->is_protected) {
        return "blocks";
    }
    if (object->fate == HOLDING_MOVES) {
        return answers && object->pool == NULL ? "blocks" : "moves";
    }
    if (answers || object->fate == HOLDING_DELETED) {
        return "deleted";
    }
    return object->fate == HOLDING_BLOCKS ? "blocks" : "fails-over";
}

static Covey__V1__RemovalObject *render_object(const struct holding *object, bool answers, struct arena *arena)
{
    Covey__V1__RemovalObject *out = arena_alloc(arena, sizeof *out);
    covey__v1__removal_object__init(out);
    out->name = object->pool != NULL ? arena_printf(arena, "%s/%s", object->pool, object->name) : (char *)object->name;
    out->project = (char *)object->project;
    out->outcome = (char *)outcome_of(object, answers);
    out->lost_copy = object->is_lost_copy;
    if (object->advice != NULL && !answers) {
        out->advice = object->advice->text;
        out->actions = object->advice->actions;
        out->n_actions = object->advice->n_actions;
    }
    return out;
}

static int get_removal_plan(struct rpc_call *call, const Covey__V1__GetRemovalPlanRequest *request,
                            Covey__V1__RemovalPlan **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct removal_survey in = {.holdings.arena = arena};
    if (find_member(request->name, &in.holdings.member, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_removal, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool answers = failover_member_answers(in.holdings.member, arena);
    if (answers && in.holdings.count > 0) {
        sentences_add(&in.notes, "The member is online, so nothing fails over; evacuate it to keep its instances",
                      arena);
    } else if (in.holdings.count > 0 && !inventory_has_all_targets(arena)) {
        sentences_add(&in.notes, "A backup target has not been read yet, so there may be further backups", arena);
    }
    Covey__V1__RemovalPlan *plan = arena_alloc(arena, sizeof *plan);
    covey__v1__removal_plan__init(plan);
    plan->needs_host_off = !answers && in.unfenced != NULL;
    if (plan->needs_host_off) {
        sentences_add(&in.notes,
                      arena_printf(arena, "Instance %s may still be running on %s, so that host must be off",
                                   in.unfenced, request->name),
                      arena);
    }
    plan->objects = arena_alloc(arena, (in.holdings.count + 1) * sizeof(void *));
    for (size_t i = 0; i < in.holdings.count; i++) {
        const struct holding *one = &in.holdings.items[i];
        plan->objects[plan->n_objects++] = render_object(one, answers, arena);
        if (one->is_protected) {
            sentences_add(&in.notes, arena_printf(arena, "Instance %s has " DELETE_PROTECTION_KEY, one->name), arena);
        }
    }
    plan->notes = (char **)in.notes.items;
    plan->n_notes = in.notes.count;
    *response = plan;
    return STATUS_OK;
}

/* ---- giving up ---- */

struct giving_up {
    const Covey__V1__GiveUpRequest *request;
    struct lost_objects lost;
    bool has_passed;      /* the trial */
    struct error refusal; /* of the steps before the write */
};

static int find_instance(struct sql *sql, const char *project, const char *name, struct lost_objects *lost,
                         struct error *err)
{
    struct instance *instance = NULL;
    struct followers local;
    if (instance_load(sql, project, name, lost->arena, &instance, err) != STATUS_OK ||
        salvage_list_volumes(sql, instance, lost->arena, &local, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (instance->member != lost->member) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Instance \"%s\" is on %s, not on %s", name,
                         instance->member_name, lost->member_name);
    }
    lost->instance = instance;
    lost->volumes = local.volumes;
    lost->volume_count = 0;
    for (size_t i = 0; i < local.count; i++) {
        struct sharers sharers = {0};
        if (lost_host_add_sharers(sql, &local.volumes[i], instance->id, &sharers, lost->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (sharers.notes.count == 0) {
            lost->volumes[lost->volume_count++] = local.volumes[i];
        }
    }
    return STATUS_OK;
}

static int find_objects(struct sql *sql, struct giving_up *in, struct error *err)
{
    struct lost_objects *lost = &in->lost;
    const char *project = project_or_default(in->request->project), *name = in->request->object;
    const char *slash = strchr(name, '/');
    if (slash == NULL) {
        return find_instance(sql, project, name, lost, err);
    }
    const struct volume_filter place = {.pool = arena_strndup(lost->arena, name, (size_t)(slash - name)),
                                        .project = project,
                                        .name = slash + 1,
                                        .member = lost->member};
    lost->volume_count = 1;
    return volume_find(sql, &place, lost->arena, &lost->volumes, err);
}

/* Fails on purpose, which rolls the write back. */
static int write_trial(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct giving_up *in = ud;
    if (find_objects(sql, in, err) != STATUS_OK || give_up_write(sql, &in->lost, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->has_passed = true;
    return error_set(err, STATUS_ABORTED, "The trial has passed");
}

static int run_trial(struct giving_up *in, struct error *err)
{
    struct error why = ERROR_INIT;
    if (give_up_check_offline(&in->lost, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = daemon_write(the_daemon, NULL, write_trial, in, NULL, NULL, NULL, &why);
    if (in->has_passed && status == STATUS_ABORTED) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

/* A refusal passes through the write, which finds out whether an earlier try of the request has succeeded. */
static int write_given_up(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct giving_up *in = ud;
    if (!in->lost.is_fenced) {
        *err = in->refusal;
        return (int)err->code;
    }
    return give_up_write(sql, &in->lost, err);
}

static int fence_and_write(struct rpc_call *call, struct giving_up *in, struct error *err)
{
    AUTO(job_end) struct job *job = NULL;
    if (run_trial(in, &in->refusal) == STATUS_OK) {
        give_up_fence(&in->lost, &job, &in->refusal);
    }
    in->lost.notes = (struct sentences){0};
    if (daemon_write_call(call, "give-up", write_given_up, in, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->lost.instance != NULL) {
        instance_nics_publish(in->lost.instance->id);
    }
    return STATUS_OK;
}

static int give_up(struct rpc_call *call, const Covey__V1__GiveUpRequest *request, Covey__V1__GiveUpResponse **response,
                   struct error *err, void *ud)
{
    struct giving_up in = {.request = request,
                           .lost = {.arena = rpc_arena(call),
                                    .member_name = request->name,
                                    .host_is_off = request->host_is_off,
                                    .requestor = rpc_caller(call)}};
    const char *object = request->object;
    if (str_empty(object) || object[0] == '/' || object[strlen(object) - 1] == '/') {
        return error_invalid(err, "object", "object: must be the name of an instance, or POOL/VOLUME");
    }
    if (find_member(request->name, &in.lost.member, err) != STATUS_OK ||
        (request->dry_run ? run_trial(&in, err) : fence_and_write(call, &in, err)) != STATUS_OK) {
        return (int)err->code;
    }
    *response = arena_alloc(in.lost.arena, sizeof **response);
    covey__v1__give_up_response__init(*response);
    (*response)->notes = (char **)in.lost.notes.items;
    (*response)->n_notes = in.lost.notes.count;
    return STATUS_OK;
}

void lost_members_bind(void)
{
    static const struct give_up_steps steps = {
        .write = give_up_write, .fence = give_up_fence, .keep_replicas = give_up_keep_replicas};
    static const struct rpc_binding bindings[] = {RPC_METHOD(Api_LostMembers, GetRemovalPlan, get_removal_plan),
                                                  RPC_METHOD(Api_LostMembers, GiveUp, give_up)};
    recovery_gives_up_with(&steps);
    rpc_bind("covey.v1.LostMembers", bindings, countof(bindings), NULL);
}
