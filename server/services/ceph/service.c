/* covey.v1.Ceph and covey.internal.v1.CephJoining: gathers the facts for a plan, and starts the operation. Runs on the
 * leader; handlers block while they ask Ceph and the members. */
#include "internal.h"

#include "covey/internal/v1/ceph.call.h"
#include "covey/internal/v1/ceph.rpc.h"
#include "covey/v1/ceph.rpc.h"
#include "server/agent/ceph/ports.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/cluster/noun.h"
#include "server/model/refusals.h"
#include "server/model/sql_values.h"
#include "server/services/volumes/admission.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { ITEMS_MAX = 1024, INSPECTION_MS = 120 * 1000, PEERING_MS = 20 * 1000, PEERING_POLL_MS = 2000 };

struct records {
    struct arena *arena;
    const char *operation; /* of the change in progress, or "" */
    const char *pool_driver, *cephfs_driver;
    bool pool_created;
    int64_t usable_pools; /* with the driver ceph or cephfs */
};

static int find_operation(struct sql *sql, const char *except, struct arena *arena, const char **out, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, "SELECT uuid FROM operations WHERE type = ?1 AND status < ?2 AND uuid <> ?3",
                                   "iis", (int64_t)KIND_CEPH_CHANGE, (int64_t)OP_SUCCESS, except);
    *out = sql_next(s) ? arena_strdup(arena, sql_text(s, 0)) : "";
    return sql_done(s, err);
}

static int read_records(struct sql *sql, void *ud, struct error *err)
{
    struct records *out = ud;
    struct sql_stmt *s = sql_query(
        sql, "SELECT driver, state = " SQL_PHASED_CREATED " FROM storage_pools WHERE name = ?1", "s", CEPH_POOL);
    const bool found = sql_next(s);
    out->pool_driver = found ? arena_strdup(out->arena, sql_text(s, 0)) : NULL;
    out->pool_created = found && sql_int(s, 1) != 0;
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    s = sql_query(sql, "SELECT driver FROM storage_pools WHERE name = ?1", "s", CEPH_FS);
    out->cephfs_driver = sql_next(s) ? arena_strdup(out->arena, sql_text(s, 0)) : NULL;
    if (sql_done(s, err) != STATUS_OK ||
        sql_get_int(
            sql, &out->usable_pools, err,
            "SELECT count(*) FROM storage_pools WHERE driver IN ('ceph', 'cephfs') AND state = " SQL_PHASED_CREATED,
            "") != STATUS_OK) {
        return (int)err->code;
    }
    return find_operation(sql, "", out->arena, &out->operation, err);
}

/* Uses the spare element of the list. */
static void add_last_fault(Covey__V1__CephStatus *status, const char *cause, const char *fix, struct arena *arena)
{
    Covey__V1__CephFault *fault = status->faults[status->n_faults++] = arena_alloc(arena, sizeof *fault);
    covey__v1__ceph_fault__init(fault);
    fault->cause = (char *)cause;
    fault->fix = (char *)fix;
}

static int get_status(struct rpc_call *call, const Covey__V1__GetCephStatusRequest *request,
                      Covey__V1__CephStatus **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct records records = {.arena = arena};
    struct ceph_state state = {0};
    struct error why = ERROR_INIT;
    const bool managed = ceph_is_managed();
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_records, &records, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool answered = managed && ceph_state_read(arena, &state, &why) == STATUS_OK;
    const struct ceph_hosts hosts = ceph__list_members(arena);
    Covey__V1__CephStatus *status = *response = ceph_describe(&state, &hosts, arena);
    status->operation = (char *)records.operation;
    status->network = managed ? (char *)ceph_config_get("public_network", arena) : "";
    if (!answered) {
        status->state = managed ? "Unavailable" : "Absent";
        status->n_faults = managed; /* an empty state has exactly one */
        status->faults[0]->cause = arena_printf(arena, "%s.", why.text);
        status->faults[0]->fix = CEPH_SILENT_FIX;
    } else if (records.usable_pools == 0 && str_empty(records.operation)) {
        add_last_fault(status, "Ceph has no storage pool.", "Repeat \"covey ceph add\" to complete the set-up.", arena);
    } else if (!state.groups_known && str_empty(records.operation)) {
        add_last_fault(status, "No manager of Ceph reports the state of the data.",
                       "If this lasts, see \"journalctl -u 'ceph-mgr@*'\" on a host with a monitor; \"covey ceph add\" "
                       "with one of that host's disks starts its manager again.",
                       arena);
    }
    return STATUS_OK;
}

/* ---- planning ---- */

struct inspections {
    struct ceph_planning *planning;
    pthread_mutex_t lock; /* protects the planning's arena */
};

static void inspect_member(void *ud, size_t index, struct arena *scratch)
{
    struct inspections *all = ud;
    const struct ceph_planning *in = all->planning;
    struct ceph_host *host = &in->hosts.list[index];
    Covey__Internal__V1__CephInspection request = COVEY__INTERNAL__V1__CEPH_INSPECTION__INIT;
    CephHostFacts *facts = NULL;
    struct error why = ERROR_INIT;
    if (host->id == 0 || !host->online || !ceph_plan_concerns(in, host)) {
        return;
    }
    request.paths = (char **)arena_alloc(scratch, (in->change->n_add + 1) * sizeof(char *));
    for (size_t i = 0; i < in->change->n_add; i++) {
        if (str_eq(in->change->add[i]->member, host->name)) {
            request.paths[request.n_paths++] = in->change->add[i]->path;
        }
    }
    const int status = ceph_agent_inspect(to_agent(host->id, scratch, INSPECTION_MS), &request, &facts, &why);
    pthread_mutex_lock(&all->lock);
    if (status == STATUS_OK) {
        uint8_t *packed = arena_alloc(scratch, protobuf_c_message_get_packed_size(&facts->base) + 1);
        const size_t size = protobuf_c_message_pack(&facts->base, packed);
        host->facts = (const CephHostFacts *)codec_unpack(facts->base.descriptor, packed, size, in->arena, &why);
    }
    if (host->facts == NULL) {
        host->failure = arena_strdup(in->arena, why.text);
    }
    pthread_mutex_unlock(&all->lock);
}

/* A host's firewall treats the host's own connections differently, so another member tries the leader's ports. */
static int find_own_blocked_port(const struct ceph_hosts *hosts, const char *address, struct arena *arena)
{
    Covey__Internal__V1__CephInspection request = COVEY__INTERNAL__V1__CEPH_INSPECTION__INIT;
    CephHostFacts *facts = NULL;
    request.peer = (char *)address;
    for (size_t i = 0; i < hosts->count; i++) {
        const struct ceph_host *other = &hosts->list[i];
        if (other->id != 0 && other->id != daemon_id(the_daemon) && other->online &&
            ceph_agent_inspect(to_agent(other->id, arena, INSPECTION_MS), &request, &facts, ERROR_IGNORED) ==
                STATUS_OK) {
            return facts->blocked_port;
        }
    }
    return 0;
}

static void try_ports(void *ud, size_t index, struct arena *arena)
{
    const struct ceph_planning *in = ud;
    struct ceph_host *host = &in->hosts.list[index];
    const char *network = in->exists ? in->network : in->change->network;
    if (host->facts == NULL || !ceph_plan_introduces(in, host)) {
        return;
    }
    const char *address = str_empty(network)
                              ? ceph_resolve_member_address(host->address, arena)
                              : ceph_address_in(network, host->facts->addresses, host->facts->n_addresses);
    if (address != NULL) {
        host->blocked_port = host->id == daemon_id(the_daemon) ? find_own_blocked_port(&in->hosts, address, arena)
                                                               : ceph_find_blocked_port(address);
    }
}

/* After every change of the OSDs, groups pause for some seconds. That is no reason to refuse a removal. */
static int read_settled_state(const CephChange *change, struct arena *arena, struct ceph_state *state,
                              struct error *err)
{
    const bool removes = change->n_remove > 0 || !str_empty(change->remove_host);
    for (const int64_t end_ms = time_mono_ms() + PEERING_MS;;) {
        if (ceph_state_read(arena, state, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (!removes || (state->groups_known && ceph_state_stalled_groups(state, NULL) == 0) ||
            time_mono_ms() >= end_ms || !background_pause(PEERING_POLL_MS)) {
            return STATUS_OK;
        }
    }
}

/* Completes `in`, whose change, hosts, arena and `applying` are set. */
static int make_plan(struct ceph_planning *in, struct error *err)
{
    struct records records = {.arena = in->arena};
    struct inspections inspections = {in, PTHREAD_MUTEX_INITIALIZER};
    struct ceph_state *state = arena_alloc(in->arena, sizeof *state);
    if (in->change->n_add > ITEMS_MAX || in->change->n_remove > ITEMS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "add, remove: at most %d disks each in one change", ITEMS_MAX);
    }
    in->exists = ceph_is_managed();
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_records, &records, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->exists && read_settled_state(in->change, in->arena, state, err) != STATUS_OK) {
        const struct error why = *err; /* UNAVAILABLE would be retried */
        return error_set(err, STATUS_FAILED_PRECONDITION, "%.700s. " CEPH_SILENT_FIX, why.text);
    }
    in->state = state;
    in->cluster_id = ceph__cluster_id(in->arena);
    in->network = in->exists ? ceph_config_get("public_network", in->arena) : "";
    in->pool_driver = records.pool_driver;
    in->cephfs_driver = records.cephfs_driver;
    in->pool_created = records.pool_created;
    members_each(in->hosts.count, inspect_member, &inspections);
    members_each(in->hosts.count, try_ports, in);
    ceph_plan(in);
    in->plan->operation = (char *)records.operation;
    return STATUS_OK;
}

static int plan_for_members(struct ceph_planning *in, struct error *err)
{
    if (!daemon_clustered(the_daemon)) {
        error_set(err, STATUS_FAILED_PRECONDITION, "Ceph needs a cluster of at least three hosts");
        return error_advise(err, REMEDY(CLUSTER_FORM), "see {}");
    }
    if (in->change->n_add == 0 && in->change->n_remove == 0 && str_empty(in->change->remove_host) &&
        !in->change->cephfs) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "add, remove, remove_host or cephfs must be set");
    }
    in->hosts = ceph__list_members(in->arena);
    return make_plan(in, err);
}

static int plan_change(struct rpc_call *call, const CephChange *request, Covey__V1__CephPlan **response,
                       struct error *err, void *ud)
{
    struct ceph_planning planning = {.change = request, .arena = rpc_arena(call)};
    const int status = plan_for_members(&planning, err);
    *response = planning.plan;
    return status;
}

static int plan_with_hosts(struct rpc_call *call, const Covey__Internal__V1__CephFormation *request,
                           Covey__V1__CephPlan **response, struct error *err, void *ud)
{
    struct ceph_planning planning = {.change = request->change, .arena = rpc_arena(call)};
    const struct ceph_hosts members = ceph__list_members(planning.arena);
    if (request->change == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "change: must be set");
    }
    planning.hosts = members;
    planning.hosts.list = arena_alloc(planning.arena, (members.count + request->n_hosts + 1) * sizeof *members.list);
    memcpy(planning.hosts.list, members.list, members.count * sizeof *members.list);
    for (size_t i = 0; i < request->n_hosts; i++) {
        const Covey__Internal__V1__CephFormingHost *host = request->hosts[i];
        planning.hosts.list[planning.hosts.count++] = (struct ceph_host){.name = host->name,
                                                                         .address = host->address,
                                                                         .online = true,
                                                                         .facts = host->facts,
                                                                         .failure = "it was not inspected"};
    }
    const int status = make_plan(&planning, err);
    *response = planning.plan;
    return status;
}

/* ---- changing ---- */

static int refuse_problems(const Covey__V1__CephPlan *plan, struct error *err)
{
    struct buf text = {0};
    for (size_t i = 0; i < plan->n_problems; i++) {
        buf_printf(&text, "%s%s", i > 0 ? ". " : "", plan->problems[i]);
    }
    const int status = text.len > 0 ? error_set(err, STATUS_FAILED_PRECONDITION, "%s", text.data) : STATUS_OK;
    buf_free(&text);
    return status;
}

/* A change is checked against a state that no other change is altering. */
static int refuse_concurrent(const char *operation, struct error *err)
{
    return str_empty(operation) ? STATUS_OK
                                : error_set(err, STATUS_FAILED_PRECONDITION,
                                            "Another change of Ceph is in progress, as operation %s", operation);
}

static int prepare_change(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const char *other = NULL;
    if (find_operation(sql, uuid, ud, &other, err) != STATUS_OK) {
        return (int)err->code;
    }
    return refuse_concurrent(other, err);
}

static int change_ceph(struct rpc_call *call, const CephChange *request, Covey__V1__Operation **response,
                       struct error *err, void *ud)
{
    struct ceph_planning planning = {.change = request, .arena = rpc_arena(call), .applying = true};
    const int status = plan_for_members(&planning, err);
    covey_assert(status != STATUS_OK || planning.plan != NULL);
    const bool refused = status != STATUS_OK || refuse_concurrent(planning.plan->operation, err) != STATUS_OK ||
                         refuse_problems(planning.plan, err) != STATUS_OK;
    const struct op_spec spec = {.kind = &ceph__change_kind,
                                 .request = refused ? &request->base : &planning.task->base,
                                 .prepare = prepare_change,
                                 .ud = planning.arena};
    return op_create_checked(call, &spec, refused ? (int)err->code : STATUS_OK, response, err);
}

static int get_access(struct rpc_call *call, const Covey__V1__Empty *request, CephAccess **response, struct error *err,
                      void *ud)
{
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__ceph_access__init(*response);
    return ceph_is_managed() ? ceph_config_read(rpc_arena(call), *response, err) : STATUS_OK;
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding api[] = {RPC_METHOD(Api_Ceph, GetCephStatus, get_status),
                                             RPC_METHOD(Api_Ceph, PlanCephChange, plan_change),
                                             RPC_METHOD(Api_Ceph, ChangeCeph, change_ceph)};
    static const struct rpc_binding joining[] = {RPC_METHOD(Internal_CephJoining, PlanWithHosts, plan_with_hosts),
                                                 RPC_METHOD(Internal_CephJoining, GetAccess, get_access)};
    rpc_bind("covey.v1.Ceph", api, countof(api), NULL);
    rpc_bind("covey.internal.v1.CephJoining", joining, countof(joining), NULL);
    ceph__bind_agent();
    op_register(&ceph__change_kind);
}

const struct noun ceph_noun = {.bind = bind_methods,
                               .ready = ceph__member_started,
                               .secure = ceph__check_member_removal,
                               .joining = &ceph__joining};
