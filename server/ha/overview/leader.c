/* The parts of the status that need the database, or the members' reports to the leader. */
#include "overview.h"

#include "server/cluster/members.h"
#include "server/core/base/quota.h"
#include "server/ha/alerts/delivery.h"
#include "server/ha/health/health.h"
#include "server/ha/health/problems.h"
#include "server/ha/health/survey.h"
#include "server/ha/incidents/scene.h"
#include "server/ha/replicas/replicas.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/backups/policy.h"
#include "server/services/config/receivers.h"
#include "server/services/instances/run/power.h"
#include "server/services/networks/addresses/instance_ports.h"
#include "server/services/placement/candidates.h"

#include "proto/core/json_text.h"
#include <jansson.h>
#include <string.h>

enum { SILENCE_MS_MIN = 5000 }; /* a member that the leader has heard since then was only late with its answer */

typedef Covey__Internal__V1__SurveyedInstance SurveyedInstance;

struct reading {
    struct arena *arena;
    struct scene scene;
    Covey__Internal__V1__ClusterSurvey *survey; /* NULL if only the scene is needed */
};

/* ---- instances ---- */

#define IS_SHARED "EXISTS (SELECT 1 FROM storage_pools o WHERE o.id = ?2 AND o." POOL_REMOTE ")"

static int is_unprotected(struct sql *sql, const struct instance *instance, struct arena *arena, bool *unprotected,
                          struct error *err)
{
    struct backup_policy backups;
    int64_t has_copy = 0;
    *unprotected = false;
    if (instance->ephemeral || settings_get(&instance->own.config, QUOTA_LEFT) != NULL) {
        return STATUS_OK;
    }
    if (backup_policy_load_own(sql, instance, arena, &backups, err) != STATUS_OK ||
        sql_get_int(sql, &has_copy, err,
                    "SELECT " IS_SHARED " OR EXISTS (SELECT 1 FROM instances_replicas"
                    " WHERE instance_id = ?1 AND snapshot_id = 0 AND node_id <> ?3)",
                    "iii", instance->id, instance->pool_id, (int64_t)instance->member) != STATUS_OK) {
        return (int)err->code;
    }
    *unprotected = has_copy == 0 && backups.obstacle != BACKUP_OBSTACLE_NONE;
    return STATUS_OK;
}

/* An instance whose member has not reported to a new leader yet counts neither as running nor as down. */
static int survey_instance(struct sql *sql, const struct instance *instance, SurveyedInstance *out, struct arena *arena,
                           struct error *err)
{
    struct power power;
    bool unprotected = false;
    if (power_read(sql, instance->id, arena, &power, err) != STATUS_OK ||
        is_unprotected(sql, instance, arena, &unprotected, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t code = instance_status(the_daemon, instance->member, instance->project, instance->name, NULL);
    const bool is_wanted = (power_should_run(power.state) && !power.pending) || power.state == POWER_FAILED;
    covey__internal__v1__surveyed_instance__init(out);
    out->name = arena_alloc(arena, sizeof *out->name);
    covey__v1__instance_name__init(out->name);
    out->name->project = (char *)instance->project;
    out->name->name = (char *)instance->name;
    out->name->location = (char *)instance->member_name;
    out->running = code_alive(code);
    out->down = is_wanted && (code == CODE_STOPPED || !member_online(the_daemon, instance->member));
    out->unprotected = unprotected;
    return STATUS_OK;
}

static int read_instances(struct sql *sql, struct reading *reading, struct error *err)
{
    struct arena *arena = reading->arena;
    Covey__Internal__V1__ClusterSurvey *survey = reading->survey;
    struct instance *instances = NULL;
    size_t count = 0;
    if (instances_load(sql, &(struct instance_filter){0}, true, arena, &instances, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    survey->instances = arena_alloc(arena, (count + 1) * sizeof(void *));
    survey->n_instances = 0;
    for (size_t i = 0; i < count; i++) {
        if (instances[i].phase != PHASE_CREATED) {
            continue;
        }
        SurveyedInstance *one = survey->instances[survey->n_instances++] = arena_alloc(arena, sizeof *one);
        if (survey_instance(sql, &instances[i], one, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- published addresses ---- */

static void add_once(char ***list, size_t *count, const char *text, struct arena *arena)
{
    size_t at = 0;
    while (at < *count && !str_eq((*list)[at], text)) {
        at++;
    }
    if (at == *count && *text != '\0') {
        *list = arena_grow(arena, *list, *count, sizeof(void *));
        (*list)[(*count)++] = arena_strdup(arena, text);
    }
}

/* `content` is that of the row of a forward or a load balancer. */
static void describe_address(Covey__V1__PublishedAddress *out, const char *content, struct arena *arena)
{
    json_t *stored = json_loads(content, 0, NULL);
    const json_t *one = NULL;
    size_t index = 0;
    json_array_foreach(json_object_get(stored, "ports"), index, one)
    {
        add_once(&out->ports, &out->n_ports,
                 arena_printf(arena, "%s/%s", json_text(one, "listen_port"), json_text(one, "protocol")), arena);
        add_once(&out->targets, &out->n_targets, json_text(one, "target_address"), arena);
    }
    json_array_foreach(json_object_get(stored, "backends"), index, one)
    {
        add_once(&out->targets, &out->n_targets, json_text(one, "target_address"), arena);
    }
    add_once(&out->targets, &out->n_targets, json_text(json_object_get(stored, "config"), "target_address"), arena);
    json_decref(stored);
}

#define SELECT_ADDRESSES(type, table)                                                                                  \
    "SELECT listen_address, '" type "', n.name, p.name, content FROM " table                                           \
    " JOIN networks n ON n.id = network_id JOIN projects p ON p.id = n.project_id"

static int read_addresses(struct sql *sql, Covey__V1__ClusterStatus *status, struct arena *arena, struct error *err)
{
    struct sql_stmt *row = sql_query(sql,
                                     SELECT_ADDRESSES("forward", "networks_forwards") " UNION ALL " SELECT_ADDRESSES(
                                         "load-balancer", "networks_load_balancers") " ORDER BY 1, 4, 3",
                                     "");
    status->addresses = NULL;
    for (status->n_addresses = 0; sql_next(row); status->n_addresses++) {
        Covey__V1__PublishedAddress *one = arena_alloc(arena, sizeof *one);
        covey__v1__published_address__init(one);
        one->listen_address = arena_strdup(arena, sql_text(row, 0));
        one->type = arena_strdup(arena, sql_text(row, 1));
        one->network = arena_strdup(arena, sql_text(row, 2));
        one->project = arena_strdup(arena, sql_text(row, 3));
        describe_address(one, sql_text(row, 4), arena);
        status->addresses = arena_grow(arena, status->addresses, status->n_addresses, sizeof(void *));
        status->addresses[status->n_addresses] = one;
    }
    return sql_done(row, err);
}

/* ---- the rest ---- */

static void add_pool(Covey__V1__ClusterStatus *status, const struct pool_usage *pool, struct arena *arena)
{
    char *location = (char *)(pool->shared ? "" : pool->member);
    if (pool->failure != NULL) {
        Covey__V1__UncheckedPool *unchecked = arena_alloc(arena, sizeof *unchecked);
        covey__v1__unchecked_pool__init(unchecked);
        unchecked->name = (char *)pool->pool;
        unchecked->location = location;
        unchecked->reason = (char *)(pool->timed_out ? "Its storage has not answered in time" : pool->failure);
        status->unchecked_pools[status->n_unchecked_pools++] = unchecked;
        return;
    }
    Covey__V1__PoolOverview *one = status->pools[status->n_pools++] = arena_alloc(arena, sizeof *one);
    covey__v1__pool_overview__init(one);
    one->name = (char *)pool->pool;
    one->location = location;
    one->used_bytes = pool->used;
    one->total_bytes = pool->total;
    one->full_in_seconds = pool->full_in_s;
}

static bool has_condition(const struct scene *scene, const Covey__V1__Problem *problem)
{
    for (size_t i = 0; i < scene->condition_count; i++) {
        const struct scene_condition *one = &scene->conditions[i];
        if (!one->ended && str_eq(one->problem->check, problem->check) &&
            str_eq(one->problem->entity_url, problem->entity_url) &&
            (!scene->clustered || str_eq(one->problem->location, problem->location))) {
            return true;
        }
    }
    return false;
}

/* The status measures the pools itself, so it can see a full or missing one a minute before the periodic check. */
static void add_new_pool_faults(struct scene *scene, const struct survey *survey)
{
    struct findings findings = {.arena = scene->arena};
    struct problems problems = {.arena = scene->arena};
    check_surveyed_answers(&findings, survey);
    struct scene_condition *all =
        arena_alloc(scene->arena, (scene->condition_count + findings.count + 1) * sizeof *all);
    for (size_t i = 0; i < scene->condition_count; i++) {
        all[i] = scene->conditions[i];
    }
    scene->conditions = all;
    const struct view *view = view_get();
    for (size_t i = 0; i < findings.count; i++) {
        const struct condition *found = &findings.list[i];
        const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, found->member);
        Covey__V1__Problem *problem = problems_add(&problems, found, member != NULL ? member->name : "");
        if ((found->kind == WARNING_POOL_FULL || found->kind == WARNING_POOL_UNAVAILABLE) &&
            !has_condition(scene, problem)) {
            all[scene->condition_count++] =
                (struct scene_condition){.problem = problem, .began_ns = scene->now_ns, .kind = found->kind};
            placement_doubt_pools();
        }
    }
    view_unref(view);
}

static int add_pools(Covey__V1__ClusterStatus *status, const Covey__Internal__V1__SurveyClusterRequest *request,
                     struct scene *scene, struct error *err)
{
    struct arena *arena = scene->arena;
    struct survey survey;
    if (survey_take_all_pools(&survey, request->pools_ms, request->silent, request->n_silent, arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    add_new_pool_faults(scene, &survey);
    status->pools = arena_alloc(arena, (survey.pool_count + 1) * sizeof(void *));
    status->unchecked_pools = arena_alloc(arena, (survey.pool_count + 1) * sizeof(void *));
    for (size_t next = 0; next < survey.pool_count;) {
        const struct pool_usage *pool = &survey.pools[next++];
        /* A shared pool is listed once, with the answer of any member that has one. */
        for (; pool->shared && next < survey.pool_count && str_eq(survey.pools[next].pool, pool->pool); next++) {
            pool = pool->failure != NULL && survey.pools[next].failure == NULL ? &survey.pools[next] : pool;
        }
        add_pool(status, pool, arena);
    }
    return STATUS_OK;
}

/* Only the names and the states that the view lacks. */
/* After the next boot, the announcement is older than this daemon. */
static bool is_own_site_shutdown(const struct scene *scene, const struct scene_member *member)
{
    char self[256];
    daemon_name(the_daemon, self, sizeof self);
    return member->suspended && member->returned_ns == 0 && str_eq(member->name, self) &&
           (scene->now_ns - member->shutdown_ns) / 1000000 < time_mono_ms() - the_daemon->started_ms;
}

static void add_members(Covey__V1__ClusterStatus *status, const struct scene *scene)
{
    status->members = arena_alloc(scene->arena, (scene->member_count + 1) * sizeof(void *));
    for (size_t i = 0; i < scene->member_count; i++) {
        const struct scene_member *member = &scene->members[i];
        Covey__V1__MemberOverview *one = status->members[status->n_members++] = arena_alloc(scene->arena, sizeof *one);
        covey__v1__member_overview__init(one);
        one->name = (char *)member->name;
        if (is_own_site_shutdown(scene, member)) {
            status->incomplete = "The cluster is shutting down: its hosts are stopping their instances, and power off.";
        }
        if (scene_member_reboots(scene, member) && !member->suspended) {
            one->state = "rebooting";
        } else if (!member->online) {
            one->state = "offline";
        }
    }
}

/* Only the names and the problems. */
static void add_receivers(Covey__V1__ClusterStatus *status, struct arena *arena)
{
    struct receivers receivers = {.arena = arena};
    receivers_of_view(&receivers);
    status->receivers = arena_alloc(arena, (receivers.count + 1) * sizeof(void *));
    for (size_t i = 0; i < receivers.count; i++) {
        Covey__V1__ReceiverOverview *one = status->receivers[status->n_receivers++] = arena_alloc(arena, sizeof *one);
        covey__v1__receiver_overview__init(one);
        one->name = (char *)receivers.list[i].name;
        one->problem = (char *)delivery_problem(one->name, arena);
    }
}

static int read_all(struct sql *sql, void *ud, struct error *err)
{
    struct reading *reading = ud;
    struct warning_query warnings;
    if (scene_read(sql, &reading->scene, &warnings, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (reading->survey == NULL) {
        return STATUS_OK;
    }
    Covey__Internal__V1__ClusterSurvey *survey = reading->survey;
    if (read_instances(sql, reading, err) != STATUS_OK ||
        read_addresses(sql, survey->status, reading->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instance_ports_read_proxies(sql, reading->arena, &survey->proxy_ports, &survey->n_proxy_ports, err);
}

static int read_as_leader(struct reading *reading, struct error *err)
{
    if (!daemon_leads(the_daemon)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "This member is not a serving leader");
    }
    reading->scene = scene_begin(reading->arena);
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_all, reading, NULL, err);
}

/* The probes of networks and backends notice a dead host before it counts as offline. */
static const Covey__V1__IncidentReport *make_incidents(struct scene *scene,
                                                       const Covey__Internal__V1__SurveyClusterRequest *request)
{
    struct problems problems = {.arena = scene->arena};
    struct scene_condition *silences = arena_alloc(scene->arena, (request->n_silent + 1) * sizeof *silences);
    size_t count = 0;
    const struct view *view = view_get();
    for (size_t i = 0; i < request->n_silent; i++) {
        const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, request->silent[i]);
        int64_t seen_ns = 0;
        if (member != NULL && member->online && member->id != daemon_id(the_daemon) &&
            attach_silence_ms(member->id, &seen_ns) >= SILENCE_MS_MIN) {
            const struct condition silence = {.kind = WARNING_OFFLINE_MEMBER,
                                              .object = CONDITION_MEMBER,
                                              .name = arena_strdup(scene->arena, member->name),
                                              .cause = "It does not answer, but does not count as offline yet"};
            silences[count++] = (struct scene_condition){.problem = problems_add(&problems, &silence, silence.name),
                                                         .began_ns = seen_ns};
        }
    }
    view_unref(view);
    return incidents_make_with_silences(scene, silences, count);
}

int leader__survey(struct rpc_call *call, const Covey__Internal__V1__SurveyClusterRequest *request,
                   Covey__Internal__V1__ClusterSurvey **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct reading reading = {.arena = arena, .survey = arena_alloc(arena, sizeof *reading.survey)};
    Covey__V1__ClusterStatus *status = arena_alloc(arena, sizeof *status);
    covey__internal__v1__cluster_survey__init(reading.survey);
    covey__v1__cluster_status__init(status);
    reading.survey->status = status;
    if (read_as_leader(&reading, err) != STATUS_OK || add_pools(status, request, &reading.scene, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Covey__V1__IncidentReport *report = make_incidents(&reading.scene, request);
    status->incidents = report->incidents;
    status->n_incidents = report->n_incidents;
    status->planned = report->planned;
    status->n_planned = report->n_planned;
    add_members(status, &reading.scene);
    add_receivers(status, arena);
    *response = reading.survey;
    return STATUS_OK;
}

int leader__explain(struct rpc_call *call, const Covey__V1__ListProblemsResponse *request,
                    Covey__V1__IncidentReport **response, struct error *err, void *ud)
{
    struct reading reading = {.arena = rpc_arena(call)};
    if (read_as_leader(&reading, err) != STATUS_OK) {
        return (int)err->code;
    }
    scene_set_problems(&reading.scene, request->problems, request->n_problems);
    *response = incidents_make(&reading.scene);
    return STATUS_OK;
}
