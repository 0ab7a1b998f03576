/* Binds covey.v1.Diagnosis, and answers the readiness probe. */
#include "disk_checks.h"
#include "disk_survey.h"
#include "health.h"

#include "covey/v1/profile.pb-c.h"
#include "ready.h"
#include "server/agent/system/conditions.h"
#include "server/cluster/noun.h"
#include "server/core/base/phase.h"
#include "server/core/scheduler/results.h"
#include "server/core/warnings/publish.h"
#include "server/ha/evacuation/readiness.h"
#include "server/services/metrics/cluster_families.h"
#include <stdcountof.h>

enum { READY_MS = 2000 };

/* Makes an ordinary read, which takes the path of a client's request and which leaders of every version answer. */
static bool leader_answers(struct arena *arena)
{
    Covey__V1__GetProfileRequest request = COVEY__V1__GET_PROFILE_REQUEST__INIT;
    struct rpc_options options = {.timeout_ms = READY_MS};
    ProtobufCMessage *answer = NULL;
    struct rpc_channel *self = member_channel(the_daemon, daemon_id(the_daemon), ERROR_IGNORED);
    if (self == NULL) {
        return false;
    }
    request.name = (char *)"default";
    const int status =
        rpc_unary(self, "covey.v1.Profiles", "GetProfile", &request.base, &answer, arena, &options, ERROR_IGNORED);
    rpc_channel_unref(self);
    return status == STATUS_OK;
}

bool member_is_ready(struct arena *arena)
{
    return daemon_phase() == DAEMON_READY && leader_answers(arena);
}

static int get_readiness(struct rpc_call *call, const Covey__V1__DiagnosisRequest *request,
                         Covey__V1__Readiness **response, struct error *err, void *ud)
{
    if (!member_is_ready(rpc_arena(call))) {
        return error_set(err, STATUS_UNAVAILABLE, "This member cannot serve requests at the moment");
    }
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__v1__readiness__init(*response);
    (*response)->ready = true;
    return STATUS_OK;
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_Diagnosis, GetReadiness, get_readiness),
        RPC_METHOD(Api_Diagnosis, ListProblems, list_problems),
        RPC_METHOD(Api_Diagnosis, ExamineMember, examine_member),
    };
    rpc_bind("covey.v1.Diagnosis", bindings, countof(bindings), NULL);
    static const struct rpc_binding disk_bindings[] = {
        RPC_METHOD(Api_DiskHealth, GetStoragePoolHealth, get_pool_health)};
    rpc_bind("covey.v1.DiskHealth", disk_bindings, countof(disk_bindings), NULL);
    checks_register();
    disk_checks_register();
    schedule_results_register();
    readiness_watch_outages(probes_list_outages);
    metrics_set_cluster_writer(cluster_metrics_write);
}

static void start_checks(struct daemon *daemon)
{
    checks_start();
}

static int begin_leadership(struct daemon *daemon, struct error *err)
{
    checks_repeat_state();
    conditions_publish(); /* resolves what only the former leader had found */
    return STATUS_OK;
}

static void follow_leader(struct daemon *daemon, int64_t within_ms)
{
    if (daemon_leading_term(daemon) == 0) {
        conditions_end_leadership();
    }
}

const struct noun health_noun = {
    .bind = bind_methods, .ready = start_checks, .lead = begin_leadership, .led = follow_leader};
