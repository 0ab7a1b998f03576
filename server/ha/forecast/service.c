/* covey.v1.Forecasts: finds the members that would be lost, and whether the others could act. Runs on the leader. */
#include "forecast.h"

#include "server/cluster/members.h"
#include "server/cluster/noun.h"
#include "server/core/base/keys.h"
#include "server/ha/evacuation/rules.h"
#include "server/services/ceph/ceph.h"
#include "single.h"

#include <stdcountof.h>
#include <string.h>

static bool contains_id(const uint64_t *ids, size_t count, uint64_t id)
{
    for (size_t i = 0; i < count; i++) {
        if (ids[i] == id) {
            return true;
        }
    }
    return false;
}

static void load_members(struct forecast *forecast)
{
    struct online_members *online = &forecast->survivors;
    online_members(online, forecast->arena);
    const struct view *view = view_get();
    forecast->members = arena_alloc(forecast->arena, (view->message->n_members + 1) * sizeof *forecast->members);
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state != MEMBER_PENDING) {
            forecast->members[forecast->member_count++] = (struct forecast_member){
                .id = member->id,
                .name = arena_strdup(forecast->arena, member->name),
                .voter = member->raft_role == ROLE_VOTER,
                .has_database = member->raft_role == ROLE_VOTER || member->raft_role == ROLE_STANDBY,
                .down =
                    !member_online(the_daemon, member->id) || contains_id(online->lost, online->lost_count, member->id),
            };
        }
    }
    view_unref(view);
}

/* Returns false if there is no such member. */
static bool mark_member(struct forecast *forecast, const char *name)
{
    for (size_t i = 0; i < forecast->member_count; i++) {
        if (str_eq(forecast->members[i].name, name)) {
            forecast->members[i].named = true;
            return true;
        }
    }
    return false;
}

static int mark_listed_members(struct forecast *forecast, struct error *err)
{
    char *rest = arena_strdup(forecast->arena, forecast->request->members);
    if (*rest == '\0') {
        return STATUS_OK;
    }
    for (const char *name = strsep(&rest, ","); name != NULL; name = strsep(&rest, ",")) {
        if (!mark_member(forecast, name)) {
            return error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Cluster member \"%.64s\" not found", name);
        }
    }
    return STATUS_OK;
}

static int mark_failure_domain(struct sql *sql, void *ud, struct error *err)
{
    struct forecast *forecast = ud;
    const char *domain = forecast->request->failure_domain;
    size_t found = 0;
    if (str_empty(domain)) {
        return STATUS_OK;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT n.name FROM nodes n LEFT JOIN nodes_failure_domains d"
                                   " ON d.id = n.failure_domain_id WHERE coalesce(d.name, 'default') = ?1",
                                   "s", domain);
    while (sql_next(s)) {
        found += mark_member(forecast, sql_text(s, 0));
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    return found > 0 ? STATUS_OK
                     : error_set(err, STATUS_NOT_FOUND, "No cluster member is in failure domain \"%.64s\"", domain);
}

static void count_survivors(struct forecast *forecast)
{
    Covey__V1__FailureForecast *answer = forecast->answer;
    const struct online_members online = forecast->survivors;
    struct online_members *survivors = &forecast->survivors;
    struct healing_member *heard = arena_alloc(forecast->arena, (forecast->member_count + 1) * sizeof *heard);
    *survivors =
        (struct online_members){.ids = arena_alloc(forecast->arena, (online.count + 1) * sizeof *survivors->ids),
                                .hosts = online.hosts,
                                .host_count = online.host_count};
    answer->database_lost = true;
    for (size_t i = 0; i < forecast->member_count; i++) {
        const struct forecast_member *member = &forecast->members[i];
        const bool survives = !member->named && !member->down;
        answer->voters += member->voter;
        answer->voters_left += member->voter && survives;
        answer->database_lost = answer->database_lost && !(member->has_database && survives);
        heard[i] = (struct healing_member){.id = member->id, .silence_ms = survives ? 0 : -1};
        if (survives && contains_id(online.ids, online.count, member->id)) {
            survivors->ids[survivors->count++] = member->id;
        }
    }
    answer->quorum = 2 * answer->voters_left > answer->voters;
    forecast->majority = healing_majority(heard, forecast->member_count, REPORT_FRESH_MS);
}

/* Ceph itself knows which daemons are down already, also on members whose covey daemon is not. */
static void ask_ceph(struct forecast *forecast)
{
    uint64_t *lost = arena_alloc(forecast->arena, (forecast->member_count + 1) * sizeof *lost);
    size_t count = 0;
    for (size_t i = 0; i < forecast->member_count; i++) {
        if (forecast->members[i].named) {
            lost[count++] = forecast->members[i].id;
        }
    }
    const char *outage = ceph_forecast_outage(lost, count, forecast->arena);
    forecast->answer->ceph_outage = outage != NULL ? (char *)outage : "";
}

static int read_forecast(struct sql *sql, void *ud, struct error *err)
{
    count_survivors(ud);
    return forecast_instances(sql, ud, err);
}

static void begin_forecast(struct forecast *forecast)
{
    forecast->has_threshold = config_int("cluster.healing_threshold") > 0;
    forecast->answer = arena_alloc(forecast->arena, sizeof *forecast->answer);
    covey__v1__failure_forecast__init(forecast->answer);
    load_members(forecast);
}

int forecast_instance(const struct instance *instance, struct arena *arena, const Covey__V1__InstanceForecast **out,
                      struct error *err)
{
    static const Covey__V1__GetFailureForecastRequest request = COVEY__V1__GET_FAILURE_FORECAST_REQUEST__INIT;
    struct forecast forecast = {.request = &request, .arena = arena};
    struct placement_rules rules;
    placement_rules_read(&instance->expanded.config, &rules);
    /* Otherwise the failovers before its own can take its memory or its member. */
    if (instance->type != INSTANCE_TYPE_MACHINE && !placement_rules_any(&rules)) {
        forecast.among = (struct instance_filter){.project = instance->project, .name = instance->name};
    }
    begin_forecast(&forecast);
    const bool known = mark_member(&forecast, instance->member_name);
    ask_ceph(&forecast);
    if (known && daemon_read(the_daemon, DB_LINEARIZABLE, read_forecast, &forecast, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < forecast.answer->n_instances; i++) {
        *out = forecast.answer->instances[i];
        if (str_eq((*out)->project, instance->project) && str_eq((*out)->name, instance->name)) {
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_ABORTED, "The instance was moved, renamed or deleted meanwhile");
}

static int get_failure_forecast(struct rpc_call *call, const Covey__V1__GetFailureForecastRequest *request,
                                Covey__V1__FailureForecast **response, struct error *err, void *ud)
{
    struct forecast forecast = {.request = request, .arena = rpc_arena(call)};
    if (!daemon_clustered(the_daemon)) {
        return error_because(err, CAUSE_NOT_CLUSTERED, STATUS_FAILED_PRECONDITION, "Server is not clustered");
    }
    if (str_empty(request->members) && str_empty(request->failure_domain)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Name at least one cluster member or a failure domain");
    }
    placement_refresh_all();
    begin_forecast(&forecast);
    if (mark_listed_members(&forecast, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, mark_failure_domain, &forecast, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    ask_ceph(&forecast);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_forecast, &forecast, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    *response = forecast.answer;
    return STATUS_OK;
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Api_Forecasts, GetFailureForecast, get_failure_forecast)};
    rpc_bind("covey.v1.Forecasts", bindings, countof(bindings), NULL);
}

const struct noun forecast_noun = {.bind = bind_methods};
