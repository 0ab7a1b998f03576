/* See readiness.h. Runs on the leader. */
#include "readiness.h"

#include "covey/v1/maintenance.rpc.h"
#include "server/cluster/database_clients.h"
#include "server/cluster/failover_mark.h"
#include "server/cluster/failover_suspension.h"
#include "server/cluster/members.h"
#include "server/services/ceph/ceph.h"
#include "server/services/instances/policy/start_protection.h"
#include "server/services/instances/run/power.h"
#include "server/services/networks/addresses/backends.h"
#include "server/services/networks/addresses/failover_addresses.h"
#include "steps.h"
#include <stdcountof.h>

static readiness_check check_replicas;

struct inspection {
    struct arena *arena;
    Covey__V1__MaintenanceStatus *status;
    struct instance **backends; /* running instances that load balancers lead to */
    size_t backend_count;
    struct online_members online;
};

static void add_obstacle(struct inspection *in, const char *member, const char *description)
{
    Covey__V1__MaintenanceStatus *status = in->status;
    Covey__V1__MaintenanceObstacle *obstacle = arena_alloc(in->arena, sizeof *obstacle);
    covey__v1__maintenance_obstacle__init(obstacle);
    obstacle->member = arena_strdup(in->arena, member);
    obstacle->description = (char *)description;
    status->obstacles = arena_grow(in->arena, status->obstacles, status->n_obstacles, sizeof(void *));
    status->obstacles[status->n_obstacles++] = obstacle;
}

/* `operation` is the kind of one that is moving its instances, or 0. A member that an administrator has evacuated is no
 * obstacle: it may be the one that goes next. */
static int describe_member(struct sql *sql, uint64_t member, int64_t operation, const char **out, struct error *err)
{
    bool marked = false, failed_over = false, suspended = false;
    if (member_is_suspended(sql, member, &suspended, err) != STATUS_OK ||
        member_has_shutdown_mark(sql, member, &marked, err) != STATUS_OK ||
        member_has_failed_over(sql, member, &failed_over, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = NULL;
    if (suspended || !attach_member_ready(member)) {
        *out = "is down or shutting down";
    } else if (operation != 0) {
        *out = operation == KIND_RESTORE ? "is being restored" : "is being evacuated";
    } else if (marked) {
        *out = "has not been restored since its evacuation for a shutdown";
    } else if (failed_over) {
        *out = "has not been restored since it failed";
    }
    return STATUS_OK;
}

static int inspect_members(struct sql *sql, struct inspection *in, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT n.id, n.name, coalesce((SELECT max(o.type) FROM operations o"
                                      " WHERE o.node_id = n.id AND o.type IN (?2, ?3, ?4) AND o.status = ?5), 0)"
                                      " FROM nodes n WHERE n.state <> ?1 ORDER BY n.name",
                                      "iiiii", (int64_t)MEMBER_PENDING, (int64_t)KIND_EVACUATE, (int64_t)KIND_RESTORE,
                                      (int64_t)KIND_TAKEOVER, (int64_t)OP_RUNNING);
    while (sql_next(rows)) {
        const char *text = NULL;
        if (describe_member(sql, (uint64_t)sql_int(rows, 0), sql_int(rows, 2), &text, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        if (text != NULL) {
            add_obstacle(in, sql_text(rows, 1), arena_printf(in->arena, "%s %s", sql_text(rows, 1), text));
        }
    }
    return sql_done(rows, err);
}

/* In a cluster of two, the voter hands its vote over when it stops. */
static void inspect_quorum(struct inspection *in)
{
    const struct view *view = view_get();
    size_t members = 0, voters = 0;
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        members += member->state != MEMBER_PENDING && !member->database_client;
        voters += member->raft_role == ROLE_VOTER;
    }
    view_unref(view);
    if (members >= VOTERS_WITH_RESERVE && voters < VOTERS_WITH_RESERVE) {
        add_obstacle(in, "", arena_printf(in->arena, "only %zu members are voters", voters));
    }
}

static const char *describe_instance(const struct instance *instance, const char *text, struct arena *arena)
{
    return arena_printf(arena, "\"%s\" in project \"%s\" %s", instance->name, instance->project, text);
}

/* An instance that a boot leaves stopped is no obstacle. One that has failed is, until a user starts or stops it. */
static int inspect_stopped(struct sql *sql, struct inspection *in, int64_t id, struct error *err)
{
    struct power power;
    struct instance *instance = NULL;
    int status = power_read(sql, id, in->arena, &power, err);
    if (status != STATUS_OK || !(power_should_run(power.state) || power.state == POWER_FAILED)) {
        return status;
    }
    status = instance_load_id(sql, id, in->arena, &instance, err);
    if (status != STATUS_OK || instance->member_state != MEMBER_CREATED) {
        return status;
    }
    if (!str_empty(power.error)) {
        const char *text = arena_printf(in->arena, "should run, but does not: %s", power.error);
        add_obstacle(in, "", describe_instance(instance, text, in->arena));
    } else if (power_should_run(power.state) && config_flag(&instance->expanded.config, "boot.autostart", true) &&
               !start_protection_is_on(&instance->expanded.config)) {
        add_obstacle(in, "", describe_instance(instance, "does not run yet", in->arena));
    }
    return STATUS_OK;
}

static int inspect_instance(struct sql *sql, struct inspection *in, struct instance *instance, struct error *err)
{
    if (!code_alive(instance_status(the_daemon, instance->member, instance->project, instance->name, NULL))) {
        return inspect_stopped(sql, in, instance->id, err);
    }
    int64_t *balancers = NULL;
    size_t count = 0;
    const int status = backends_find_balancers(sql, instance->id, in->arena, &balancers, &count, err);
    if (status == STATUS_OK && count > 0) {
        in->backends =
            (struct instance **)arena_grow(in->arena, (void *)in->backends, in->backend_count, sizeof(void *));
        in->backends[in->backend_count++] = instance;
    }
    return status;
}

static void add_finding(struct inspection *in, struct readiness_finding finding)
{
    Covey__V1__MaintenanceStatus *status = in->status;
    if (finding.passes) {
        add_obstacle(in, "", finding.text);
    } else {
        status->warnings = arena_grow(in->arena, status->warnings, status->n_warnings, sizeof(void *));
        status->warnings[status->n_warnings++] = (char *)finding.text;
    }
}

static int inspect_replicas(struct sql *sql, struct inspection *in, const struct instance *instance, struct error *err)
{
    struct readiness_finding finding = {0};
    struct arena scratch;
    arena_init(&scratch);
    const int status = check_replicas(sql, instance, &in->online, &finding, &scratch, err);
    if (finding.text != NULL) {
        finding.text = describe_instance(instance, finding.text, in->arena);
        add_finding(in, finding);
    }
    arena_clear(&scratch);
    return status;
}

static int inspect_instances(struct sql *sql, struct inspection *in, struct error *err)
{
    struct instance *list = NULL;
    size_t count = 0;
    int status = instances_load(sql, &(struct instance_filter){0}, true, in->arena, &list, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = list[i].phase == PHASE_CREATED ? inspect_instance(sql, in, &list[i], err) : STATUS_OK;
    }
    const bool all_run = in->status->n_obstacles == 0;
    for (size_t i = 0; i < count && status == STATUS_OK && all_run; i++) {
        status = list[i].phase == PHASE_CREATED ? inspect_replicas(sql, in, &list[i], err) : STATUS_OK;
    }
    return status;
}

static int read_obstacles(struct sql *sql, void *ud, struct error *err)
{
    struct inspection *in = ud;
    if (inspect_members(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->status->n_obstacles == 0) {
        inspect_quorum(in);
    }
    return in->status->n_obstacles == 0 ? inspect_instances(sql, in, err) : STATUS_OK;
}

/* Ends at the first obstacle, because each look asks all members. */
static int inspect_backends(struct inspection *in, struct error *err)
{
    for (size_t i = 0; i < in->backend_count && in->status->n_obstacles == 0; i++) {
        const struct instance *one = in->backends[i];
        struct backend_service service;
        if (instance_status(the_daemon, one->member, one->project, one->name, NULL) == CODE_FROZEN) {
            continue; /* like a stopped one, it is as a user wants it */
        }
        if (backends_read_service(one->id, &service, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (service.gaps > 0) {
            add_obstacle(in, "", describe_instance(one, "does not answer its load balancer", in->arena));
        }
    }
    return STATUS_OK;
}

static readiness_list_fn *list_outages;

void readiness_watch_outages(readiness_list_fn *list)
{
    list_outages = list;
}

static int inspect_addresses(struct inspection *in, struct error *err)
{
    const char **risks = NULL;
    size_t count = 0;
    const int status =
        in->status->n_obstacles == 0 ? failover_addresses_list_risks(in->arena, &risks, &count, err) : STATUS_OK;
    for (size_t i = 0; i < count; i++) {
        add_obstacle(in, "", risks[i]);
    }
    return status;
}

static int inspect_outages(struct inspection *in, struct error *err)
{
    const char *ceph = in->status->n_obstacles == 0 ? ceph_maintenance_obstacle(in->arena) : NULL;
    if (ceph != NULL) {
        add_obstacle(in, "", ceph);
    }
    struct readiness_finding *outages = NULL;
    size_t count = 0;
    const int status = in->status->n_obstacles == 0 ? list_outages(in->arena, &outages, &count, err) : STATUS_OK;
    for (size_t i = 0; i < count; i++) {
        add_finding(in, outages[i]);
    }
    return status;
}

static int get_maintenance_status(struct rpc_call *call, const Covey__V1__GetMaintenanceStatusRequest *request,
                                  Covey__V1__MaintenanceStatus **response, struct error *err, void *ud)
{
    struct inspection in = {.arena = rpc_arena(call)};
    if (!daemon_clustered(the_daemon)) {
        return error_because(err, CAUSE_NOT_CLUSTERED, STATUS_FAILED_PRECONDITION, "Server is not clustered");
    }
    in.status = arena_alloc(in.arena, sizeof *in.status);
    covey__v1__maintenance_status__init(in.status);
    online_members(&in.online, in.arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_obstacles, &in, NULL, err) != STATUS_OK ||
        inspect_backends(&in, err) != STATUS_OK || inspect_addresses(&in, err) != STATUS_OK ||
        inspect_outages(&in, err) != STATUS_OK) {
        return (int)err->code;
    }
    in.status->ready = in.status->n_obstacles == 0;
    *response = in.status;
    return STATUS_OK;
}

void readiness_check_replicas_with(readiness_check check)
{
    check_replicas = check;
}

void readiness_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_Maintenance, GetMaintenanceStatus, get_maintenance_status)};
    rpc_bind("covey.v1.Maintenance", bindings, countof(bindings), NULL);
}
