/* Chooses a new member for an existing instance, and explains its placement. Thread: any; may block outside
 * transactions. */
#include "relocate.h"
#include "server/core/base/project.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/handlers.h"
#include "server/services/placement/machine_hosts.h"

static void fill_query(struct relocation *relocation)
{
    const struct instance *instance = relocation->instance;
    struct placement_query *query = &relocation->query;
    query->project = instance->project_id;
    query->instance = instance->id;
    query->leaves = query->reason != REASON_REBALANCE ? instance->member : 0; /* a rebalance may leave it where it is */
    query->type = instance->type;
    query->architecture = architecture_name((int)instance->architecture);
    query->config = &instance->expanded.config;
    query->devices = &instance->expanded.devices;
    query->moves_from = instance->member;
    relocation->unsuitable = false;
}

static int read_members(struct sql *sql, void *ud, struct error *err)
{
    struct relocation *relocation = ud;
    struct instance who = *relocation->instance;
    who.name = relocation->name != NULL ? relocation->name : who.name;
    if (placement_load(sql, &relocation->query, relocation->arena, err) != STATUS_OK ||
        instance_avoid_namesakes(sql, &who, &relocation->query, relocation->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; relocation->continues && i < relocation->query.count; i++) {
        struct placement_member *member = &relocation->query.members[i];
        if (member->machines.problem == NULL &&
            machine_hosts_misfit(sql, member->id, &who.own.config, relocation->arena, &member->machines.problem, err) !=
                STATUS_OK) {
            return (int)err->code;
        }
    }
    placement_decide(&relocation->query);
    return STATUS_OK;
}

int relocation_consult(struct relocation *relocation, const struct rpc_call *call, struct error *err)
{
    const struct instance *instance = relocation->instance;
    relocation->query.named = 0;
    fill_query(relocation);
    if (relocation->query.target != 0 || !scriptlet_configured()) {
        return STATUS_OK;
    }
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_members, relocation, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    struct placement_ask ask = {.project = instance->project,
                                .name = instance->name,
                                .type = relocation->query.type,
                                .architecture = relocation->query.architecture,
                                .description = instance->description,
                                .ephemeral = instance->ephemeral,
                                .stateful = instance->stateful,
                                .expanded = &instance->expanded,
                                .profiles = instance->profiles,
                                .profile_count = instance->profile_count,
                                .call = call};
    return placement_consult(&relocation->query, &ask, relocation->arena, err);
}

int relocation_decide(struct sql *sql, struct relocation *relocation, const char *operation, struct error *err)
{
    struct placement_query *query = &relocation->query;
    fill_query(relocation);
    int status = read_members(sql, relocation, err);
    if (status != STATUS_OK) {
        return status;
    }
    relocation->unsuitable = query->member == 0 && query->named != 0;
    return query->member == 0 || query->assumed != NULL
               ? STATUS_OK
               : placement_record(sql, relocation->instance->id, operation, query, relocation->arena, err);
}

/* ---- GetInstancePlacement ---- */

struct placement_lookup {
    const char *project, *name;
    struct arena *arena;
    Covey__V1__Placement *answer;
};

static int read_placement(struct sql *sql, void *ud, struct error *err)
{
    struct placement_lookup *in = ud;
    int64_t project = 0, id = 0;
    int status = project_id(sql, in->project, &project, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = sql_get_int(sql, &id, err, "SELECT id FROM instances WHERE project_id = ?1 AND name = ?2", "is", project,
                         in->name);
    if (status == STATUS_NOT_FOUND) {
        return error_set(err, STATUS_NOT_FOUND, "Instance not found");
    }
    if (status != STATUS_OK) {
        return status;
    }
    return placement_kept(sql, id, in->arena, &in->answer, err);
}

int get_instance_placement(struct rpc_call *call, const Covey__V1__GetInstancePlacementRequest *request,
                           Covey__V1__Placement **response, struct error *err, void *ud)
{
    struct placement_lookup in = {
        .project = project_or_default(request->project), .name = request->name, .arena = rpc_arena(call)};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_placement, &in, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    placement_conceal(in.answer, rpc_caller(call));
    *response = in.answer;
    return STATUS_OK;
}
