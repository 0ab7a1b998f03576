/* Binds covey.v1.Replicas and its internal counterpart, and lists the replicas of an instance. */
#include "failover.h"
#include "full_pools.h"

#include "give_up.h"
#include "removal_check.h"
#include "repair.h"
#include "server/cluster/agents.h"
#include "server/cluster/noun.h"
#include "server/core/base/timestamp.h"
#include "server/model/backups/consistency.h"
#include "server/services/placement/candidates.h"
#include "server/services/pools/pools.h"
#include "suspension.h"
#include "verify.h"
#include <stdcountof.h>

enum { POOL_CHECK_MS = 500 }; /* for a slower member, the last check of its pool counts */

struct replica_list {
    const Covey__V1__InstanceReplicasRequest *request;
    struct arena *arena;
    struct online_members online;
    struct replica_assessment assessment;
    struct agent_get_pool_resources_question *pools; /* one for each usable replica */
    size_t pool_count;
};

static int read_replicas(struct sql *sql, void *ud, struct error *err)
{
    struct replica_list *in = ud;
    struct instance *instance = NULL;
    if (instance_load(sql, in->request->project, in->request->instance, in->arena, &instance, err) != STATUS_OK ||
        replicas_assess(sql, instance, &in->online, NULL, in->arena, &in->assessment, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->pools = arena_alloc(in->arena, (in->assessment.count + 1) * sizeof *in->pools);
    in->pool_count = 0;
    for (size_t i = 0; i < in->assessment.count; i++) {
        const struct replica_status *one = &in->assessment.items[i];
        Covey__Internal__V1__PoolSpec *spec = NULL;
        if (one->problem != NULL) {
            continue;
        }
        if (pool_spec_of(sql, one->replica->pool_id, one->replica->member, &spec, in->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        in->pools[in->pool_count++] =
            (struct agent_get_pool_resources_question){.member = one->replica->member, .request = spec};
    }
    return STATUS_OK;
}

/* The assessment knows only the last check of the pools, which may be older than a member's boot. */
static void confirm_pools(struct replica_list *in)
{
    const struct agent_get_pool_resources_question *pool = in->pools;
    agent_get_pool_resources_each(to_agents(in->arena, POOL_CHECK_MS), in->pools, in->pool_count);
    for (size_t i = 0; i < in->assessment.count; i++) {
        struct replica_status *one = &in->assessment.items[i];
        if (one->problem != NULL) {
            continue;
        }
        if (pool->err.code == STATUS_FAILED_PRECONDITION) {
            one->problem = arena_printf(in->arena, "%s: its storage pool \"%s\" does not work", one->replica->location,
                                        pool->request->name);
            placement_doubt_pools();
        }
        pool++;
    }
}

Covey__V1__InstanceReplica *replica_render(const struct replica_assessment *assessment,
                                           const struct replica_status *status, struct arena *arena)
{
    Covey__V1__InstanceReplica *out = arena_alloc(arena, sizeof *out);
    covey__v1__instance_replica__init(out);
    out->location = (char *)status->replica->location;
    out->taken_at = timestamp_make(replica_date_ns(status->replica), arena);
    out->usable = status->problem == NULL;
    out->problem = (char *)(out->usable ? "" : status->problem);
    out->missing_snapshots = (int32_t)status->missing_snapshots;
    out->final = status->final;
    out->consistency = (char *)consistency_named(status->replica->consistency);
    for (size_t i = 0; i < assessment->parts.count; i++) {
        const struct replica_part *part = &assessment->parts.items[i];
        if (part->kind == PART_VOLUME && part->member == status->replica->member) {
            out->volumes = arena_grow(arena, out->volumes, out->n_volumes, sizeof(void *));
            out->volumes[out->n_volumes++] = (char *)part->name;
        }
    }
    return out;
}

static int list_instance_replicas(struct rpc_call *call, const Covey__V1__InstanceReplicasRequest *request,
                                  Covey__V1__ListInstanceReplicasResponse **response, struct error *err, void *ud)
{
    struct replica_list in = {.request = request, .arena = rpc_arena(call)};
    Covey__V1__ListInstanceReplicasResponse *answer = arena_alloc(in.arena, sizeof *answer);
    covey__v1__list_instance_replicas_response__init(answer);
    online_members(&in.online, in.arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_replicas, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    confirm_pools(&in);
    answer->replicas = arena_alloc(in.arena, (in.assessment.count + 1) * sizeof(void *));
    for (size_t i = 0; i < in.assessment.count; i++) {
        answer->replicas[answer->n_replicas++] = replica_render(&in.assessment, &in.assessment.items[i], in.arena);
    }
    *response = answer;
    return STATUS_OK;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_Replicas, ListInstanceReplicas, list_instance_replicas),
    RPC_METHOD(Api_Replicas, UpdateInstanceReplicas, update_instance_replicas),
    RPC_METHOD(Api_Replicas, VerifyInstanceReplicas, verify_instance_replicas),
    RPC_METHOD(Api_Replicas, PromoteInstanceReplica, promote_instance_replica),
};
static const struct rpc_binding between_members[] = {
    RPC_METHOD(Internal_Replicas, RenewLease, renew_lease),
    RPC_METHOD(Internal_Replicas, GuardInstance, guard_instance),
    RPC_METHOD(Internal_Replicas, SendLastChanges, send_last_changes),
    RPC_METHOD(Internal_Replicas, TakeOver, take_over),
};

static void bind(struct daemon *daemon)
{
    replicas_send_register();
    failover_register();
    repair_register();
    verify_register();
    promote_register();
    lost_members_bind();
    stale_runs_register();
    reclaim_register();
    full_pools_register();
    replicas_sweep_register();
    rpc_bind("covey.v1.Replicas", bindings, countof(bindings), NULL);
    rpc_bind("covey.internal.v1.Replicas", between_members, countof(between_members), NULL);
    guard_begin(daemon);
}

static void tick(struct daemon *daemon, bool serves)
{
    replicas_watch(daemon, serves);
    stale_runs_watch();
}

const struct noun replicas_noun = {
    .bind = bind, .tick = tick, .check_lost = removal_check_lost, .secure = replicas_secure};
