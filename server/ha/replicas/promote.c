/* The failover of one instance at an administrator's request. It needs no cluster.healing_threshold and overrides a
 * suspension, but is fenced like any other: its row keeps an absent member from getting a lease, and a member that is
 * online stops the instance. */
#include "failover.h"

#include "newer_copies.h"
#include "server/cluster/members.h"
#include "server/core/base/timestamp.h"
#include "server/model/keys/project_name.h"
#include "server/model/refusals.h"
#include "server/services/instances/run/power.h"
#include "server/services/pools/rules.h"
#include "suspension.h"
#include "verify.h"
#include <string.h>

typedef Covey__V1__PromoteInstanceReplicaRequest Request;
typedef Covey__Internal__V1__Promotion Promotion;

static int promote_run(struct op *op, struct error *err)
{
    const Promotion *request = (const Promotion *)op_request(op, &covey__internal__v1__promotion__descriptor, err);
    if (request == NULL) {
        return (int)err->code;
    }
    if (!request->is_online &&
        (lease_await_end(op_member(op), request->host_is_off, err) != STATUS_OK ||
         (request->uses_shared_pool && shared_fence(op_member(op), false, op_arena(op), err) != STATUS_OK))) {
        return (int)err->code;
    }
    const struct failover_switch wanted = {.instance = request->instance,
                                           .from = op_member(op),
                                           .is_online = request->is_online,
                                           .target = request->target,
                                           .as_is = request->as_is};
    return failover_promote(op, &wanted, err);
}

static const struct op_kind promote_kind = {
    .type = KIND_PROMOTE_REPLICA, .description = "Promoting replica", .class = OP_TASK, .run = promote_run};

struct promotion_check {
    const Request *request;
    struct arena *arena;
    struct online_members online;
    struct instance *instance;
    struct sharers sharers;
    Promotion promotion;
    Covey__V1__ReplicaPromotionPlan plan;
};

static int plan_online_stop(struct promotion_check *in, struct error *err)
{
    const struct instance *instance = in->instance;
    struct sentences *notes = &in->sharers.notes;
    if (in->sharers.active != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Instance %s may be writing to a volume that the replica takes over. Stop that instance first",
                         in->sharers.active);
    }
    sentences_add(notes,
                  arena_printf(in->arena,
                               "%s is online, and first stops the instance by force if it is running. If its files "
                               "are intact, \"covey move\" relocates it without a loss",
                               instance->member_name),
                  in->arena);
    in->plan.notes = (char **)notes->items;
    in->plan.n_notes = notes->count;
    in->plan.former_location_online = in->promotion.is_online = true;
    return STATUS_OK;
}

static int refuse_unless_off(const struct instance *instance, struct error *err)
{
    error_blame_member(err, instance->member_name);
    return error_offer(err, OPTION_HOST_IS_OFF, ". Turn that host off, and confirm it with {}");
}

static int check_stopped(struct sql *sql, struct promotion_check *in, struct error *err)
{
    const struct instance *instance = in->instance;
    struct planned_shutdown shutdown;
    int64_t lease_ms = 0;
    if (planned_shutdown_load(sql, instance->member, &shutdown, err) != STATUS_OK ||
        lease_read_longest(sql, instance->member, &lease_ms, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool may_run = shutdown.stopped_ns == 0 && member_online(the_daemon, instance->member);
    if (may_run && !member_connected(instance->member)) {
        return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_FAILED_PRECONDITION,
                             "The instance's member %s does not answer, but is not offline yet; "
                             "try again after cluster.offline_threshold",
                             instance->member_name);
    }
    if (may_run) {
        return plan_online_stop(in, err);
    }
    if (lease_ms == 0 && !in->request->host_is_off) {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "The instance may still be running on %s, because cluster.healing_threshold was not set",
                  instance->member_name);
        return refuse_unless_off(instance, err);
    }
    if (in->sharers.unfenced != NULL && !in->request->host_is_off) {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "Instance %s may still be running on %s, and writing to a volume that the replica takes over",
                  in->sharers.unfenced, instance->member_name);
        return refuse_unless_off(instance, err);
    }
    return STATUS_OK;
}

static int refuse_unusable(const struct promotion_check *in, const struct replica_assessment *assessment,
                           bool works_as_is, struct error *err)
{
    const char *problems = assessment->problems, *evacuated = replicas_find_evacuated(assessment);
    const struct instance *instance = in->instance;
    const char *location = in->request->location;
    error_set(err, STATUS_FAILED_PRECONDITION, "The instance cannot start from a replica: %s",
              problems != NULL ? problems : "it has none");
    if (evacuated != NULL) {
        error_blame_member(err, evacuated);
        return error_advise(err, REMEDY(CLUSTER_RESTORE, .member = evacuated), "first run {}");
    }
    if (works_as_is) {
        return error_advise(err,
                            REMEDY(REPLICA_PROMOTE, .project = instance->project, .instance = instance->name,
                                   .member = str_empty(location) ? NULL : location,
                                   .flags = in->request->host_is_off ? "as-is host-is-off" : "as-is"),
                            "to use what the replica has, run {}");
    }
    if (members_contain(in->online.ids, in->online.count, instance->member)) {
        return STATUS_FAILED_PRECONDITION;
    }
    return error_advise(err, REMEDY(CLUSTER_REMOVE, .member = instance->member_name, .flags = "force dry-run"),
                        "{} names the other ways");
}

/* Also names the volumes that stay behind. */
static int note_newer_copies(struct sql *sql, struct promotion_check *in, const struct replica_choice *choice,
                             struct error *err)
{
    const struct replica_status *chosen = choice->chosen;
    const char *text = choice->assessment.left_behind;
    if (newer_copies_add_replicas(sql, in->instance, chosen->replica, NULL, in->arena, &text, err) != STATUS_OK ||
        newer_copies_add_backup(sql, in->instance, chosen, in->arena, &text, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (*text != '\0') { /* a note has neither the first space nor the last period */
        sentences_add(&in->sharers.notes, arena_strndup(in->arena, text + 1, strlen(text) - 2), in->arena);
    }
    return STATUS_OK;
}

/* The replica may also have volumes that the instance has detached since. Those stay behind. */
static void keep_promoted_volumes(Covey__V1__InstanceReplica *replica, const struct followers *promoted,
                                  struct arena *arena)
{
    size_t kept = 0;
    for (size_t i = 0; i < replica->n_volumes; i++) {
        for (const struct volume *one = promoted->volumes; one < promoted->volumes + promoted->count; one++) {
            if (str_eq(replica->volumes[i], arena_printf(arena, "%s/%s", one->pool, one->name))) {
                replica->volumes[kept++] = replica->volumes[i];
                break;
            }
        }
    }
    replica->n_volumes = kept;
}

static int make_plan(struct sql *sql, struct promotion_check *in, const struct replica_choice *choice,
                     struct error *err)
{
    const struct replica_status *chosen = choice->chosen;
    in->sharers = (struct sharers){.notes = choice->flaws};
    if (replica_choice_sharers(sql, choice, &in->sharers, in->arena, err) != STATUS_OK ||
        note_newer_copies(sql, in, choice, err) != STATUS_OK ||
        (!chosen->lossless && lost_host_loss_s(sql, in->instance->member, replica_date_ns(chosen->replica),
                                               &in->plan.data_loss_seconds, err) != STATUS_OK)) {
        return (int)err->code;
    }
    in->promotion.instance = in->instance->id;
    in->promotion.target = chosen->replica->member;
    in->plan.replica = replica_render(&choice->assessment, chosen, in->arena);
    keep_promoted_volumes(in->plan.replica, &choice->volumes, in->arena);
    in->plan.former_location = (char *)in->instance->member_name;
    in->plan.starts = power_should_run(in->instance->power.state);
    in->plan.lossless = chosen->lossless;
    in->plan.notes = (char **)in->sharers.notes.items;
    in->plan.n_notes = in->sharers.notes.count;
    return STATUS_OK;
}

static int choose(struct sql *sql, struct promotion_check *in, struct error *err)
{
    struct replica_assessment assessment;
    struct replica_choice choice;
    struct replica_wish wish = {.instance = in->instance, .online = &in->online, .level_max = SALVAGE_AS_IS};
    const char *location = in->request->location;
    if (replicas_assess(sql, in->instance, &in->online, NULL, in->arena, &assessment, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < assessment.count; i++) {
        if (str_eq(assessment.items[i].replica->location, location)) {
            wish.member = assessment.items[i].replica->member;
        }
    }
    if (wish.member == 0 && !str_empty(location)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid location: \"%.64s\" has no replica of the instance",
                         location);
    }
    if (replica_choice_make(sql, &wish, in->arena, &choice, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (choice.chosen == NULL || (choice.level == SALVAGE_AS_IS && !in->request->as_is)) {
        return refuse_unusable(in, &assessment, choice.chosen != NULL, err);
    }
    return make_plan(sql, in, &choice, err);
}

static int check_promotion(struct sql *sql, void *ud, struct error *err)
{
    struct promotion_check *in = ud;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_load(sql, in->request->project, in->request->instance, in->arena, &in->instance, err) != STATUS_OK ||
        choose(sql, in, err) != STATUS_OK ||
        instance_agent_spec(sql, in->instance, in->arena, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < spec->n_volumes; i++) {
        in->promotion.uses_shared_pool |= pool_driver_exclusive(spec->volumes[i]->volume->pool->driver);
    }
    if (in->instance->phase != PHASE_CREATED) {
        return error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION,
                             "The instance is being created or deleted");
    }
    return check_stopped(sql, in, err);
}

/* A restore of the former member then brings the instance back, as after any failover. */
static int prepare_promotion(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct instance *instance = ud;
    return failover_prepare(sql, instance->member, err);
}

int promote_instance_replica(struct rpc_call *call, const Request *request, Covey__V1__Operation **response,
                             struct error *err, void *ud)
{
    struct promotion_check in = {.request = request,
                                 .arena = rpc_arena(call),
                                 .promotion = COVEY__INTERNAL__V1__PROMOTION__INIT,
                                 .plan = COVEY__V1__REPLICA_PROMOTION_PLAN__INIT};
    const char *project = project_or_default(request->project);
    in.promotion.host_is_off = request->host_is_off;
    in.promotion.as_is = request->as_is;
    replicas_probe(project, request->instance);
    placement_refresh_all();
    online_members(&in.online, in.arena);
    const int checks = daemon_read(the_daemon, DB_LINEARIZABLE, check_promotion, &in, NULL, err);
    if (request->dry_run) {
        return checks == STATUS_OK ? op_dry_run(&in.plan.base, in.arena, (ProtobufCMessage **)response, err) : checks;
    }
    const struct op_spec op = {.kind = &promote_kind,
                               .project = project,
                               .member = in.instance != NULL ? in.instance->member : 0,
                               .resources_json = instance_resources(in.arena, project, request->instance),
                               .metadata_json = in.promotion.is_online ? SOURCE_ONLINE_METADATA : NULL,
                               .request = &in.promotion.base,
                               .prepare = in.promotion.is_online ? NULL : prepare_promotion,
                               .ud = in.instance};
    return op_create_checked(call, &op, checks, response, err);
}

void promote_register(void)
{
    op_register(&promote_kind);
}
