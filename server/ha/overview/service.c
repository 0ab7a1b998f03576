/* covey.v1.Overview: combines what the members know about themselves with what the leader knows, if there is one. */
#include "overview.h"

#include "covey/v1/storage.pb-c.h"
#include "proto/rpc/roles.h"
#include "server/cluster/noun.h"
#include "server/cluster/upgrade_wait.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/keys.h"
#include "server/core/base/phase.h"
#include "server/ha/health/outage_report.h"
#include "server/ha/health/problems.h"
#include "server/ha/incidents/scene.h"
#include "server/services/config/receivers.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum {
    POOLS_MS = 1500,    /* pools that have not answered by then are shown as not checked */
    POOLS_MS_MIN = 250, /* what is left for them after a long wait for a silent member */
    NAME_BYTES_MAX = 256,
};

typedef Covey__Internal__V1__ClusterSurvey ClusterSurvey;

static char *own_name(struct arena *arena)
{
    char name[NAME_BYTES_MAX];
    daemon_name(the_daemon, name, sizeof name);
    return arena_strdup(arena, name);
}

/* Without the leader's knowledge of times, reboots and instances. */
static Covey__V1__IncidentReport *explain_here(const struct problems *problems)
{
    struct scene scene = scene_begin(problems->arena);
    scene_set_problems(&scene, problems->list, problems->count);
    return incidents_make(&scene);
}

/* ---- the effects of an outage ---- */

static struct outage_report report_outage(const struct glances *glances, const struct caller *caller)
{
    uint64_t *silent = arena_alloc(glances->arena, (glances->count + 1) * sizeof *silent);
    size_t count = 0;
    for (size_t i = 0; i < glances->count; i++) {
        if (glances->list[i].asked && !glances->list[i].answers) {
            silent[count++] = glances->list[i].id;
        }
    }
    return outage_report_take(caller, silent, count, glances->arena);
}

/* Puts the report before the other effects of the incident about the quorum. */
static void explain_outage(Covey__V1__Incident *const *incidents, size_t count, const struct outage_report *report,
                           struct arena *arena)
{
    const size_t added = report->effect_count + 1;
    for (size_t i = 0; i < count; i++) {
        Covey__V1__Incident *incident = incidents[i];
        if (!str_eq(incident->check, condition_kind(WARNING_QUORUM)->check)) {
            continue;
        }
        Covey__V1__IncidentFact **effects = arena_alloc(arena, (added + incident->n_effects) * sizeof(void *));
        for (size_t j = 0; j < added; j++) {
            effects[j] = arena_alloc(arena, sizeof *effects[j]);
            covey__v1__incident_fact__init(effects[j]);
            effects[j]->check = incident->check;
            effects[j]->text = j < report->effect_count ? report->effects[j]->text : (char *)report->members;
        }
        for (size_t j = 0; j < incident->n_effects; j++) {
            effects[added + j] = incident->effects[j];
        }
        incident->effects = effects;
        incident->n_effects += added;
    }
}

/* ---- the doctor ---- */

static int get_incident_report(struct rpc_call *call, const Covey__V1__GetIncidentReportRequest *request,
                               Covey__V1__IncidentReport **response, struct error *err, void *ud)
{
    struct problems problems = {.arena = rpc_arena(call)};
    Covey__V1__ListProblemsResponse found = COVEY__V1__LIST_PROBLEMS_RESPONSE__INIT;
    ProtobufCMessage *report = NULL;
    struct outage_report outage = {0};
    if (doctor_examine(&problems, err) != STATUS_OK) {
        return (int)err->code;
    }
    found.problems = problems.list;
    found.n_problems = problems.count;
    if (problems.count > 0 || daemon_clustered(the_daemon)) { /* only the leader knows the closed failovers */
        struct glances glances = glances__take(false, problems.arena);
        const struct leader_question question = {.method = "ExplainProblems", .request = &found.base};
        if (glances__call_leader(&glances, &question, &report, ERROR_IGNORED) == STATUS_OK) {
            *response = (Covey__V1__IncidentReport *)report;
            return STATUS_OK;
        }
        if (glances.leader == NULL) {
            outage = report_outage(&glances, NULL);
        }
    }
    *response = explain_here(&problems);
    if (outage.members != NULL) {
        explain_outage((*response)->incidents, (*response)->n_incidents, &outage, problems.arena);
    }
    return STATUS_OK;
}

/* ---- the status without the leader's part ---- */

static void collect_glimpsed(const struct glances *glances, struct problems *problems)
{
    const char *self = own_name(problems->arena);
    size_t voters = 0, answering = 0;
    for (size_t i = 0; i < glances->count; i++) {
        const struct glance *member = &glances->list[i];
        for (size_t j = 0; member->answer != NULL && j < member->answer->n_problems; j++) {
            *problems_append(problems) = *member->answer->problems[j];
        }
        if (!member->answers) {
            doctor_add_silence(problems, member->name, self, member->failure);
        }
    }
    glances__count_voters(glances, &voters, &answering);
    doctor_add_quorum(problems, voters, answering, false);
}

static void survey_here(const struct glances *glances, Covey__V1__ClusterStatus *status)
{
    struct problems problems = {.arena = glances->arena};
    status->incomplete = "No leader with a quorum answers, so this is only what the answering hosts know.";
    collect_glimpsed(glances, &problems);
    const Covey__V1__IncidentReport *report = explain_here(&problems);
    status->incidents = report->incidents;
    status->n_incidents = report->n_incidents;
}

/* ---- completing the status ---- */

static const char *state_of(const struct glance *member, const Covey__V1__ClusterStatus *surveyed)
{
    for (size_t i = 0; i < surveyed->n_members; i++) {
        if (str_eq(surveyed->members[i]->name, member->name) && !str_empty(surveyed->members[i]->state)) {
            return surveyed->members[i]->state;
        }
    }
    if (!member->answers) {
        return "silent";
    }
    if (member->blocked) {
        return "blocked";
    }
    return member->evacuated ? "evacuated" : "online";
}

static void complete_members(Covey__V1__ClusterStatus *status, const struct glances *glances, bool has_survey)
{
    struct arena *arena = glances->arena;
    Covey__V1__MemberOverview **members = arena_alloc(arena, (glances->count + 1) * sizeof(void *));
    for (size_t i = 0; i < glances->count; i++) {
        const struct glance *member = &glances->list[i];
        Covey__V1__MemberOverview *one = members[i] = arena_alloc(arena, sizeof *one);
        covey__v1__member_overview__init(one);
        if (member->answer != NULL && member->answer->host != NULL) {
            *one = *member->answer->host;
        }
        one->name = status->clustered ? (char *)member->name : status->answered_by;
        one->address = (char *)(status->clustered ? member->address : "");
        one->newer_kernel = status->restricted ? "" : one->newer_kernel;
        one->voter = member->voter;
        one->state = (char *)state_of(member, status);
        one->running_instances = has_survey || status->restricted ? 0 : one->running_instances;
    }
    status->members = members;
    status->n_members = glances->count;
}

static int compare_member(const void *name, const void *member)
{
    return strcmp(name, (*(const Covey__V1__MemberOverview *const *)member)->name);
}

static void count_instances(Covey__V1__ClusterStatus *status, const ClusterSurvey *survey, const struct caller *caller,
                            struct arena *arena)
{
    Covey__V1__InstanceOverview *all = status->instances = arena_alloc(arena, sizeof *all);
    covey__v1__instance_overview__init(all);
    all->down = arena_alloc(arena, (survey->n_instances + 1) * sizeof(void *));
    all->unprotected = arena_alloc(arena, (survey->n_instances + 1) * sizeof(void *));
    for (size_t i = 0; i < survey->n_instances; i++) {
        const Covey__Internal__V1__SurveyedInstance *one = survey->instances[i];
        if (!rpc_sees(caller, one->name->project)) {
            continue;
        }
        one->name->location = status->clustered ? one->name->location : status->answered_by;
        Covey__V1__MemberOverview **member =
            bsearch(one->name->location, status->members, status->n_members, sizeof(void *), compare_member);
        all->total++;
        all->running += one->running;
        if (member != NULL) {
            (*member)->running_instances += one->running;
        }
        if (one->down) {
            all->down[all->n_down++] = one->name;
        }
        if (one->unprotected) {
            all->unprotected[all->n_unprotected++] = one->name;
        }
    }
}

static void complete_outage(Covey__V1__ClusterStatus *status, const struct glances *glances,
                            const struct caller *caller)
{
    const struct outage_report report = report_outage(glances, caller);
    explain_outage(status->incidents, status->n_incidents, &report, glances->arena);
    status->outage = report.effects;
    status->n_outage = report.effect_count;
    for (size_t i = 0; i < report.effect_count && status->restricted;
         i++) { /* the members' own counts have all projects */
        const Covey__V1__OutageEffect *effect = report.effects[i];
        const bool runs = str_eq(effect->kind, "running") || str_eq(effect->kind, "fence-due");
        for (size_t j = 0; j < effect->n_instances && runs; j++) {
            Covey__V1__MemberOverview **member = bsearch(effect->instances[j]->location, status->members,
                                                         status->n_members, sizeof(void *), compare_member);
            if (member != NULL) {
                (*member)->running_instances++;
            }
        }
    }
}

/* The view has the receivers also without a leader, and any member can then send an alert. */
static void complete_receivers(Covey__V1__ClusterStatus *status, struct arena *arena)
{
    struct receivers receivers = {.arena = arena};
    receivers_of_view(&receivers);
    Covey__V1__ReceiverOverview **list = arena_alloc(arena, (receivers.count + 1) * sizeof(void *));
    for (size_t i = 0; i < receivers.count; i++) {
        const struct receiver *receiver = &receivers.list[i];
        Covey__V1__ReceiverOverview *one = list[i] = arena_alloc(arena, sizeof *one);
        covey__v1__receiver_overview__init(one);
        one->name = (char *)receiver->name;
        one->type = (char *)(receiver->values[RECEIVER_TYPE] != NULL ? receiver->values[RECEIVER_TYPE] : "");
        for (size_t j = 0; j < status->n_receivers; j++) {
            one->problem = str_eq(status->receivers[j]->name, one->name) ? status->receivers[j]->problem : one->problem;
        }
        one->problem = receiver->problem != NULL ? (char *)receiver->problem : one->problem;
        status->alerts_work = status->alerts_work || (receiver->type != RECEIVER_HEARTBEAT && str_empty(one->problem));
    }
    status->receivers = list;
    status->n_receivers = receivers.count;
}

static const char *judge_incidents(const Covey__V1__ClusterStatus *status)
{
    const char *health = "healthy";
    for (size_t i = 0; i < status->n_incidents; i++) {
        if (!status->incidents[i]->acknowledged && status->incidents[i]->needs_action) {
            return "attention";
        }
        health = status->incidents[i]->acknowledged ? health : "recovering";
    }
    return health;
}

static void restrict_status(Covey__V1__ClusterStatus *status, const struct caller *caller)
{
    const size_t count = status->n_addresses;
    status->n_incidents = status->n_planned = status->n_receivers = status->n_addresses = 0;
    for (size_t i = 0; i < status->n_unchecked_pools; i++) {
        status->unchecked_pools[i]->reason = "It has not reported its space"; /* an error can name the host's paths */
    }
    for (size_t i = 0; i < count; i++) {
        if (rpc_sees(caller, status->addresses[i]->project)) {
            status->addresses[status->n_addresses++] = status->addresses[i];
        }
    }
}

static void add_proxy_ports(Covey__V1__ClusterStatus *status, const ClusterSurvey *survey, const struct caller *caller,
                            struct arena *arena)
{
    status->proxy_ports = arena_alloc(arena, (survey->n_proxy_ports + 1) * sizeof(void *));
    for (size_t i = 0; i < survey->n_proxy_ports; i++) {
        if (rpc_sees(caller, survey->proxy_ports[i]->project)) {
            status->proxy_ports[status->n_proxy_ports++] = survey->proxy_ports[i];
        }
    }
}

static bool lists_pool(const Covey__V1__ListStoragePoolsResponse *list, const char *name)
{
    for (size_t i = 0; i < list->n_pools; i++) {
        if (str_eq(list->pools[i]->name, name)) {
            return true;
        }
    }
    return false;
}

/* Keeps the pools that the caller's list of pools has. */
static int restrict_pools(struct rpc_call *call, Covey__V1__ClusterStatus *status, struct error *err)
{
    Covey__V1__ListStoragePoolsRequest request = COVEY__V1__LIST_STORAGE_POOLS_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    request.recursion = 1;
    if (ask_cluster(call, "covey.v1.StoragePools", "ListStoragePools", &request.base, &answer, rpc_arena(call), err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const Covey__V1__ListStoragePoolsResponse *list = (const Covey__V1__ListStoragePoolsResponse *)answer;
    const size_t checked = status->n_pools, unchecked = status->n_unchecked_pools;
    status->n_pools = status->n_unchecked_pools = 0;
    for (size_t i = 0; i < checked; i++) {
        if (lists_pool(list, status->pools[i]->name)) {
            status->pools[status->n_pools++] = status->pools[i];
        }
    }
    for (size_t i = 0; i < unchecked; i++) {
        if (lists_pool(list, status->unchecked_pools[i]->name)) {
            status->unchecked_pools[status->n_unchecked_pools++] = status->unchecked_pools[i];
        }
    }
    return STATUS_OK;
}

/* The members that have not answered, although they count as online. */
static struct name_list list_late(const struct glances *glances)
{
    struct name_list late = {arena_alloc(glances->arena, (glances->count + 1) * sizeof(void *))};
    for (size_t i = 0; i < glances->count; i++) {
        if (glances->list[i].online && !glances->list[i].answers) {
            late.items[late.count++] = glances->list[i].name;
        }
    }
    return late;
}

/* The wait for a silent member is not repeated for its pools, and counts against the time for the other pools. */
static void update_survey_request(ProtobufCMessage *message, const struct glances *glances)
{
    Covey__Internal__V1__SurveyClusterRequest *request = (Covey__Internal__V1__SurveyClusterRequest *)message;
    request->silent = arena_alloc(glances->arena, (glances->count + 1) * sizeof *request->silent);
    request->n_silent = 0;
    for (size_t i = 0; i < glances->count; i++) {
        if (!glances->list[i].answers) {
            request->silent[request->n_silent++] = glances->list[i].id;
        }
    }
    const int64_t left_ms = POOLS_MS - (request->n_silent > 0 ? time_mono_ms() - glances->began_ms : 0);
    request->pools_ms = left_ms > POOLS_MS_MIN ? left_ms : POOLS_MS_MIN;
}

/* Why a status with the leader's survey is incomplete, or "". */
static const char *describe_gaps(const Covey__V1__ClusterStatus *status, const struct glances *glances)
{
    const struct name_list late = list_late(glances);
    if (daemon_phase() == DAEMON_STARTING) {
        return arena_printf(glances->arena, "%s is still starting, and refuses other requests.", status->answered_by);
    }
    const char *upgrade = upgrade_describe(glances->arena);
    if (upgrade != NULL) {
        return upgrade;
    }
    if (late.count > 0) {
        return arena_printf(glances->arena, "No answer has come from %s, so the numbers may be incomplete.",
                            name_list_join(&late, glances->arena));
    }
    return status->n_unchecked_pools > 0 ? "Not all storage pools could be checked." : "";
}

/* `link_creator` is NULL, unless the caller has only a status link. */
static int take_status(struct rpc_call *call, const struct caller *link_creator, Covey__V1__ClusterStatus **response,
                       struct error *err)
{
    if (doctor_check_start(err) != STATUS_OK) {
        return (int)err->code;
    }
    struct arena *arena = rpc_arena(call);
    const struct caller *caller = link_creator != NULL ? link_creator : rpc_caller(call);
    const bool restricted = !rpc_views_server(caller);
    struct glances glances = glances__take(true, arena);
    Covey__Internal__V1__SurveyClusterRequest wanted = COVEY__INTERNAL__V1__SURVEY_CLUSTER_REQUEST__INIT;
    const struct leader_question question = {"SurveyCluster", &wanted.base, update_survey_request};
    ProtobufCMessage *answer = NULL;
    struct error why = ERROR_INIT;
    const int asked = glances__call_leader(&glances, &question, &answer, &why);
    const ClusterSurvey *survey = asked == STATUS_OK ? (const ClusterSurvey *)answer : NULL;
    Covey__V1__ClusterStatus *status = survey != NULL ? survey->status : arena_alloc(arena, sizeof *status);
    if (link_creator != NULL && glances.leader != NULL) {
        return links__refuse(err);
    }
    if (asked == STATUS_INTERNAL) {
        *err = why;
        return asked;
    }
    if (survey == NULL) {
        covey__v1__cluster_status__init(status);
        survey_here(&glances, status);
    }
    char name[NAME_BYTES_MAX];
    config_text("alerts.cluster_name", name, sizeof name);
    status->name = arena_strdup(arena, restricted ? "" : name);
    status->restricted = restricted;
    status->clustered = daemon_clustered(the_daemon);
    status->answered_by = own_name(arena);
    if (glances.leader != NULL) {
        status->leader = status->clustered ? (char *)glances.leader->name : status->answered_by;
    }
    complete_members(status, &glances, survey != NULL);
    if (survey != NULL && restricted && restrict_pools(call, status, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (survey != NULL) {
        count_instances(status, survey, caller, arena);
        add_proxy_ports(status, survey, caller, arena);
        if (str_empty(status->incomplete)) { /* the leader reports a shutdown of the cluster there */
            status->incomplete = (char *)describe_gaps(status, &glances);
        }
    }
    if (glances.leader == NULL) {
        complete_outage(status, &glances, caller);
    }
    if (restricted) {
        restrict_status(status, caller);
    } else {
        complete_receivers(status, arena);
        status->health = (char *)judge_incidents(status);
    }
    status->health = glances.leader == NULL ? "no-leader" : status->health;
    *response = status;
    return STATUS_OK;
}

static int get_cluster_status(struct rpc_call *call, const Covey__V1__GetClusterStatusRequest *request,
                              Covey__V1__ClusterStatus **response, struct error *err, void *ud)
{
    return take_status(call, NULL, response, err);
}

static int get_linked_status(struct rpc_call *call, const Covey__V1__GetLinkedStatusRequest *request,
                             Covey__V1__ClusterStatus **response, struct error *err, void *ud)
{
    struct caller creator = {0};
    if (links__verify(request->secret, &creator, rpc_arena(call), err) != STATUS_OK) {
        return (int)err->code;
    }
    return take_status(call, &creator, response, err);
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_Overview, GetClusterStatus, get_cluster_status),
        RPC_METHOD(Api_Overview, GetIncidentReport, get_incident_report),
        RPC_METHOD(Api_Overview, AcknowledgeIncident, acknowledge__incident),
        RPC_METHOD(Api_Overview, GetStatusLink, links__create),
        RPC_METHOD(Api_Overview, GetLinkedStatus, get_linked_status),
    };
    static const struct rpc_binding parts[] = {
        RPC_METHOD(Internal_OverviewParts, GlanceAtMember, glances__answer),
        RPC_METHOD(Internal_OverviewParts, ListHostInstances, outage_list_host_instances),
        RPC_METHOD(Internal_OverviewParts, SurveyCluster, leader__survey),
        RPC_METHOD(Internal_OverviewParts, ExplainProblems, leader__explain),
    };
    rpc_bind("covey.v1.Overview", bindings, countof(bindings), NULL);
    rpc_bind(OVERVIEW_PARTS, parts, countof(parts), NULL);
}

const struct noun overview_noun = {.bind = bind_methods};
