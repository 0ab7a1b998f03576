/* See scriptlet.h. */
#include "scriptlet.h"
#include "candidates.h"
#include "covey/v1/cluster.pb-c.h"
#include "covey/v1/project.pb-c.h"
#include "covey/v1/server.pb-c.h"
#include "records.h"
#include "refresh.h"
#include "scriptlet_turn.h"
#include "server/cluster/noun.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include "server/core/operations/operations.h"
#include "server/helpers/scriptlet/runner.h"
#include "server/helpers/scriptlet/values.h"
#include "server/model/instances/oci_rules.h"
#include "server/model/sql_values.h"
#include "wanted.h"
#include <stdatomic.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

#define SCRIPTLET_KEY "instances.placement.scriptlet"

enum {
    LIVE_MS = 1000,    /* the time limit for a request to a member */
    SERVED_MAX = 1024, /* calls that wait for a scriptlet; each has a thread */
};

/* One decision. */
struct decision {
    const struct placement_ask *ask;
    struct arena *arena;
    Covey__V1__ListMembersResponse *members;
    const Covey__V1__ListInstancesResponse *instances; /* cached, as scriptlets query once for each member */
    const char *instances_of;                          /* the project of that query; "" = all */
    uint64_t chosen;
};

/* ---- the scriptlet's arguments ---- */

static const Covey__V1__Member *member_named(const struct decision *decision, const char *name)
{
    for (size_t i = 0; i < decision->members->n_members; i++) {
        if (strcmp(decision->members->members[i]->server_name, name) == 0) {
            return decision->members->members[i];
        }
    }
    return NULL;
}

static void write_members(struct buf *out, const struct decision *decision, const struct scriptlet_candidate *members,
                          size_t count)
{
    value_list_begin(out);
    for (size_t i = 0; i < count; i++) {
        const Covey__V1__Member *member = member_named(decision, members[i].name);
        if (member != NULL) { /* the member may have left meanwhile */
            record_write(out, &member->base);
        }
    }
    value_end(out);
}

static void write_pair(struct buf *out, const char *name, const char *text)
{
    value_key(out, name);
    value_text(out, text);
}

static void write_flag(struct buf *out, const char *name, bool truth)
{
    value_key(out, name);
    value_bool(out, truth);
}

/* Secrets are left blank, because scriptlets often log the whole request. */
static void write_source(struct buf *out, const Covey__V1__InstanceSource *source)
{
    static const Covey__V1__InstanceSource nothing = COVEY__V1__INSTANCE_SOURCE__INIT;
    const Covey__V1__InstanceSource *from = source != NULL ? source : &nothing;
    value_object_begin(out, "InstanceSource");
    write_pair(out, "type", from->type);
    write_pair(out, "certificate", "");
    write_pair(out, "alias", from->alias);
    write_pair(out, "fingerprint", from->fingerprint);
    value_key(out, "properties");
    value_dict_begin(out);
    for (size_t i = 0; i < from->n_properties; i++) {
        write_pair(out, from->properties[i]->key, from->properties[i]->value);
    }
    value_end(out);
    struct arena arena;
    arena_init(&arena);
    write_pair(out, "server", url_without_credentials(from->server, &arena));
    arena_clear(&arena);
    write_pair(out, "secret", "");
    write_pair(out, "protocol", from->protocol);
    write_pair(out, "base-image", "");
    write_pair(out, "mode", from->mode);
    write_pair(out, "operation", "");
    value_key(out, "secrets");
    value_dict_begin(out);
    value_end(out);
    write_pair(out, "source", from->source);
    write_flag(out, "live", false);
    write_flag(out, "instance_only", from->instance_only);
    write_flag(out, "container_only", from->container_only);
    write_flag(out, "refresh", from->refresh);
    write_pair(out, "project", from->project);
    write_flag(out, "allow_inconsistent", false);
    value_end(out);
}

static void write_request(struct buf *out, const struct placement_ask *ask)
{
    static const char *const reasons[] = {
        [REASON_NEW] = "new",
        [REASON_EVACUATION] = "evacuation",
        [REASON_RELOCATION] = "relocation",
        [REASON_REBALANCE] = "rebalance",
    };
    value_object_begin(out, "InstancePlacement");
    write_pair(out, "architecture", ask->architecture);
    value_key(out, "config");
    record_settings(out, &ask->expanded->config);
    value_key(out, "devices");
    record_devices(out, &ask->expanded->devices);
    write_flag(out, "ephemeral", ask->ephemeral);
    value_key(out, "profiles");
    value_list_begin(out);
    for (size_t i = 0; i < ask->profile_count; i++) {
        value_text(out, ask->profiles[i]);
    }
    value_end(out);
    write_pair(out, "restore", "");
    write_flag(out, "stateful", ask->stateful);
    write_pair(out, "description", ask->description);
    write_pair(out, "name", ask->name);
    value_key(out, "source");
    write_source(out, ask->source);
    write_pair(out, "instance_type", ask->instance_type);
    write_pair(out, "type", instance_type_name(ask->type));
    write_pair(out, "project", project_or_default(ask->project));
    write_pair(out, "reason", reasons[ask->reason]);
    value_end(out);
}

/* ---- functions that the scriptlet calls ---- */

static int set_target(struct decision *decision, const char *name, struct buf *value, struct error *err)
{
    for (size_t i = 0; i < decision->ask->candidate_count; i++) {
        if (strcmp(decision->ask->candidates[i].name, name) == 0) {
            decision->chosen = decision->ask->candidates[i].id;
            value_none(value);
            return STATUS_OK;
        }
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid member name: %s", name);
}

/* Accepts the name of a candidate or of this member. */
static int find_member(const struct decision *decision, const char *name, uint64_t *id, struct error *err)
{
    char self[256];
    for (size_t i = 0; i < decision->ask->candidate_count; i++) {
        if (strcmp(decision->ask->candidates[i].name, name) == 0) {
            *id = decision->ask->candidates[i].id;
            return STATUS_OK;
        }
    }
    daemon_name(the_daemon, self, sizeof(self));
    *id = daemon_id(the_daemon);
    return strcmp(self, name) == 0 ? STATUS_OK
                                   : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid member name: %s", name);
}

/* Runs a read of the API on this member and thread. */
static int call_locally(const struct decision *decision, const char *service, const char *method,
                        const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err)
{
    return rpc_here(service, method, request, response, decision->arena, LIVE_MS, err);
}

static int load_state(const struct decision *decision, const char *name, ProtobufCMessage **state, struct error *err)
{
    Covey__V1__GetMemberStateRequest request = COVEY__V1__GET_MEMBER_STATE_REQUEST__INIT;
    request.name = (char *)name;
    return call_locally(decision, "covey.v1.Cluster", "GetMemberState", &request.base, state, err);
}

static int get_state(const struct decision *decision, const char *name, struct buf *value, struct error *err)
{
    ProtobufCMessage *state = NULL;
    uint64_t id = 0;
    if (find_member(decision, name, &id, err) != STATUS_OK || load_state(decision, name, &state, err) != STATUS_OK) {
        return (int)err->code;
    }
    record_write(value, state);
    return STATUS_OK;
}

static int load_resources(const struct decision *decision, uint64_t id, ProtobufCMessage **found, struct error *err)
{
    const Covey__V1__GetResourcesRequest request = COVEY__V1__GET_RESOURCES_REQUEST__INIT;
    const struct rpc_options options = {.timeout_ms = LIVE_MS};
    if (id == daemon_id(the_daemon)) {
        return call_locally(decision, "covey.v1.Server", "GetResources", &request.base, found, err);
    }
    struct rpc_channel *channel = member_channel(the_daemon, id, err);
    if (channel == NULL) {
        return (int)err->code;
    }
    int status =
        rpc_unary(channel, "covey.v1.Server", "GetResources", &request.base, found, decision->arena, &options, err);
    rpc_channel_unref(channel);
    return status;
}

static int get_resources(const struct decision *decision, const char *name, struct buf *value, struct error *err)
{
    static const char *const averages[] = {"Average1Min", "Average5Min", "Average10Min"};
    ProtobufCMessage *found = NULL, *state = NULL;
    uint64_t id = 0;
    if (find_member(decision, name, &id, err) != STATUS_OK || load_resources(decision, id, &found, err) != STATUS_OK ||
        load_state(decision, name, &state, err) != STATUS_OK) {
        return (int)err->code;
    }
    const Covey__V1__SystemInfo *system = ((const Covey__V1__MemberState *)state)->sysinfo;
    record_begin(value, found);
    value_key(value, "load");
    value_object_begin(value, "ResourcesLoad");
    for (size_t i = 0; i < countof(averages); i++) {
        value_key(value, averages[i]);
        value_float(value, system != NULL && i < system->n_load_averages ? system->load_averages[i] : 0);
    }
    value_key(value, "Processes");
    value_int(value, system != NULL ? system->processes : 0);
    value_end(value);
    value_end(value);
    return STATUS_OK;
}

static int get_instance_resources(const struct decision *decision, struct buf *value, struct error *err)
{
    struct wanted_resources wanted;
    if (wanted_resources(decision->ask->type, decision->ask->expanded, &wanted, err) != STATUS_OK) {
        return (int)err->code;
    }
    value_object_begin(value, "InstanceResources");
    value_key(value, "cpu_cores");
    value_int(value, wanted.cpu_cores);
    value_key(value, "memory_size");
    value_int(value, wanted.memory_bytes);
    value_key(value, "root_disk_size");
    value_int(value, wanted.root_disk_bytes);
    value_end(value);
    return STATUS_OK;
}

/* Loads the instances of a project, or of all ("") projects. An unknown project has none. */
static int load_instances(struct decision *decision, const char *project, struct error *err)
{
    Covey__V1__ListInstancesRequest request = COVEY__V1__LIST_INSTANCES_REQUEST__INIT;
    static const Covey__V1__ListInstancesResponse none = COVEY__V1__LIST_INSTANCES_RESPONSE__INIT;
    ProtobufCMessage *response = NULL;
    if (decision->instances != NULL && strcmp(decision->instances_of, project) == 0) {
        return STATUS_OK;
    }
    request.recursion = 1;
    request.project = (char *)project;
    request.all_projects = project[0] == '\0';
    int status = call_locally(decision, "covey.v1.Instances", "ListInstances", &request.base, &response, err);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        return status;
    }
    decision->instances = status == STATUS_OK ? (const Covey__V1__ListInstancesResponse *)response : &none;
    decision->instances_of = arena_strdup(decision->arena, project);
    return STATUS_OK;
}

static int get_instances(struct decision *decision, const char *project, const char *location, struct buf *value,
                         struct error *err)
{
    if (load_instances(decision, project, err) != STATUS_OK) {
        return (int)err->code;
    }
    value_list_begin(value);
    for (size_t i = 0; i < decision->instances->n_instances; i++) {
        const Covey__V1__Instance *instance = decision->instances->instances[i];
        if (location[0] == '\0' || strcmp(instance->location, location) == 0) {
            record_write(value, &instance->base);
        }
    }
    value_end(value);
    return STATUS_OK;
}

struct instance_count {
    const char *project, *location; /* "" = all */
    bool pending;
    int64_t count;
};

/* Adds the instances for which a move to the member has been decided and has not ended. */
static int add_arrivals(struct sql *sql, struct instance_count *in, int64_t member, struct error *err)
{
    int64_t arrivals = 0;
    int status = sql_get_int(sql, &arrivals, err,
                             "SELECT count(*) FROM instances_placements p JOIN operations o ON o.uuid = p.operation"
                             " JOIN instances i ON i.id = p.instance_id JOIN projects ON projects.id = i.project_id"
                             " WHERE p.operation <> '' AND o.status = ?1 AND p.node_id = ?2 AND i.node_id <> ?2"
                             " AND (?3 = '' OR projects.name = ?3)",
                             "iis", (int64_t)OP_RUNNING, member, in->project);
    in->count += arrivals;
    return status;
}

static int read_count(struct sql *sql, void *ud, struct error *err)
{
    struct instance_count *in = ud;
    int64_t id = 0;
    if (!str_empty(in->project) && project_id(sql, in->project, &id, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = str_empty(in->location)
                     ? STATUS_OK
                     : sql_get_int(sql, &id, err, "SELECT id FROM nodes WHERE name = ?1", "s", in->location);
    if (status != STATUS_OK) {
        return status == STATUS_NOT_FOUND ? error_because(err, CAUSE_NO_MEMBER, status, "Cluster member not found")
                                          : status;
    }
    status = sql_get_int(sql, &in->count, err,
                         "SELECT count(*) FROM instances JOIN projects ON projects.id = project_id"
                         " JOIN nodes ON nodes.id = node_id WHERE (?1 = '' OR projects.name = ?1)"
                         " AND (?2 = '' OR nodes.name = ?2) AND (phase <> " SQL_PHASE_CREATING " OR ?3)",
                         "ssi", in->project, in->location, (int64_t)in->pending);
    if (status != STATUS_OK || !in->pending || str_empty(in->location)) {
        return status;
    }
    return add_arrivals(sql, in, id, err);
}

static int get_count(struct instance_count count, struct buf *value, struct error *err)
{
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_count, &count, NULL, err);
    if (status == STATUS_OK) {
        value_int(value, count.count);
    }
    return status;
}

struct group_query {
    struct placement_query query;
    struct arena *arena;
};

static int read_group(struct sql *sql, void *ud, struct error *err)
{
    struct group_query *in = ud;
    return placement_load(sql, &in->query, in->arena, err);
}

/* Lists the members that would be candidates for a new instance in this cluster group. */
static int get_members(const struct decision *decision, const char *group, struct buf *value, struct error *err)
{
    static const struct settings none = {0};
    struct group_query offer = {.query = {.group = str_empty(group) ? NULL : group, .config = &none},
                                .arena = decision->arena};
    online_members(&offer.query.online, decision->arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_group, &offer, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    placement_decide(&offer.query);
    struct scriptlet_candidate *found = NULL;
    size_t count = placement_offers(&offer.query, &found, decision->arena);
    write_members(value, decision, found, count);
    return STATUS_OK;
}

static int get_project(const struct decision *decision, const char *name, struct buf *value, struct error *err)
{
    Covey__V1__GetProjectRequest request = COVEY__V1__GET_PROJECT_REQUEST__INIT;
    ProtobufCMessage *project = NULL;
    request.name = (char *)project_or_default(name);
    int status = call_locally(decision, "covey.v1.Projects", "GetProject", &request.base, &project, err);
    if (status == STATUS_OK) {
        record_write(value, project);
    }
    return status;
}

static int call_function(void *payload, enum scriptlet_function function, const struct scriptlet_argument *arguments,
                         struct buf *value, struct error *err)
{
    struct decision *decision = payload;
    const char *first = arguments[0].text;
    switch (function) {
    case SET_TARGET:
    case SET_CLUSTER_MEMBER_TARGET:
        return set_target(decision, first, value, err);
    case GET_CLUSTER_MEMBER_RESOURCES:
        return get_resources(decision, first, value, err);
    case GET_CLUSTER_MEMBER_STATE:
        return get_state(decision, first, value, err);
    case GET_INSTANCE_RESOURCES:
        return get_instance_resources(decision, value, err);
    case GET_INSTANCES:
        return get_instances(decision, first, arguments[1].text, value, err);
    case GET_INSTANCES_COUNT:
        return get_count((struct instance_count){first, arguments[1].text, arguments[2].given == GIVEN_TRUE, 0}, value,
                         err);
    case GET_CLUSTER_MEMBERS:
        return get_members(decision, first, value, err);
    case GET_PROJECT:
        return get_project(decision, first, value, err);
    case SCRIPTLET_FUNCTIONS:
        break;
    }
    return error_set(err, STATUS_INTERNAL, "Unknown scriptlet function");
}

/* ---- the scriptlet's output ---- */

static void log_line(void *payload, enum scriptlet_level level, const char *text)
{
    static const char *const names[] = {"DEBUG", "INFO", "WARN", "ERROR"};
    static const enum log_level levels[] = {LOG_LEVEL_DEBUG, LOG_LEVEL_INFO, LOG_LEVEL_WARN, LOG_LEVEL_ERROR};
    const struct decision *decision = payload;
    struct scriptlet_trial *trial = decision->ask->trial;
    if (trial != NULL) {
        trial->lines = arena_grow(decision->arena, trial->lines, trial->line_count, sizeof(*trial->lines));
        trial->lines[trial->line_count++] = arena_printf(decision->arena, "%s: %s", names[level], text);
        return;
    }
    char *line = xasprintf("Instance placement scriptlet: %s", text);
    events_log(levels[level], "placement.scriptlet", line);
    free(line);
}

static bool is_cancelled(void *payload)
{
    const struct decision *decision = payload;
    return decision->ask->call != NULL && rpc_call_cancelled(decision->ask->call);
}

/* ---- the decision ---- */

bool scriptlet_configured(void)
{
    const struct view *view = view_get();
    bool configured = daemon_clustered(the_daemon) && !str_empty(view_config(view, SCRIPTLET_KEY));
    view_unref(view);
    return configured;
}

static int prefix_failure(const struct placement_ask *ask, struct error *err)
{
    return ask->reason == REASON_EVACUATION
               ? error_prefix(err, "Failed instance placement scriptlet for instance \"%s\" in project \"%s\"",
                              ask->name, project_or_default(ask->project))
               : error_prefix(err, "Failed instance placement scriptlet");
}

/* Completes the text of a failure. `where` is the backtrace, or NULL. */
static void explain_failure(struct decision *decision, const char *where, struct error *err)
{
    const struct placement_ask *ask = decision->ask;
    const bool tried = ask->trial != NULL;
    if (err->code == STATUS_FAILED_PRECONDITION && !tried) { /* an earlier version accepted this source */
        log_line(decision, LEVEL_WARN, err->text);
        error_set(err, STATUS_INVALID_ARGUMENT, "Instance placement scriptlet not loaded");
    }
    prefix_failure(ask, err);
    if (where != NULL && tried) { /* a trial writes no log */
        const struct error why = *err;
        error_set(err, why.code, "%.600s\n%.400s", why.text, where);
    } else if (where != NULL) {
        log_line(decision, LEVEL_WARN, where);
    }
}

int scriptlet_choose(const struct placement_ask *ask, struct arena *arena, uint64_t *member, struct error *err)
{
    Covey__V1__ListMembersRequest request = COVEY__V1__LIST_MEMBERS_REQUEST__INIT;
    struct decision decision = {.ask = ask, .arena = arena};
    struct buf arguments = {0};
    ProtobufCMessage *members = NULL;
    char *where = NULL;
    const struct view *view = view_get();
    const char *source =
        ask->trial != NULL ? ask->trial->source : arena_strdup(arena, view_config(view, SCRIPTLET_KEY));
    view_unref(view);
    *member = 0;
    if (str_empty(source)) {
        return STATUS_OK;
    }
    request.recursion = 1;
    if (call_locally(&decision, "covey.v1.Cluster", "ListMembers", &request.base, &members, err) != STATUS_OK) {
        return prefix_failure(ask, err);
    }
    decision.members = (Covey__V1__ListMembersResponse *)members;
    write_request(&arguments, ask);
    write_members(&arguments, &decision, ask->candidates, ask->candidate_count);
    const struct scriptlet_run run = {.source = source,
                                      .arguments = &arguments,
                                      .payload = &decision,
                                      .answer = call_function,
                                      .line = log_line,
                                      .gone = is_cancelled};
    int status = scriptlet_run(&run, &where, err);
    buf_free(&arguments);
    if (status != STATUS_OK) {
        explain_failure(&decision, where, err);
        free(where);
        return (int)err->code;
    }
    *member = decision.chosen;
    return STATUS_OK;
}

/* ---- calls that wait for a scriptlet ---- */

struct served {
    const struct rpc_binding *binding;
    struct rpc_call *call;
    const ProtobufCMessage *request;
};

static atomic_uint serving;

/* Starlark cannot compute the name of a function, so a scriptlet that reads instances contains one of their names. */
static bool scriptlet_reads_instances(void)
{
    const struct view *view = view_get();
    const char *source = view_config(view, SCRIPTLET_KEY);
    const bool reads = source != NULL && strstr(source, "get_instances") != NULL;
    view_unref(view);
    return reads;
}

static void *serve(void *ud)
{
    struct served *served = ud;
    struct error err = ERROR_INIT;
    ProtobufCMessage *response = NULL;
    const uint64_t ticket = scriptlet_reads_instances() ? scriptlet_turn_take() : 0;
    int status = served->binding->adapter(served->binding->typed, served->call, served->request, &response, &err, NULL);
    scriptlet_turn_release(ticket);
    rpc_finish(served->call, response, status, &err);
    rpc_call_unref(served->call);
    atomic_fetch_sub(&serving, 1);
    free(served);
    return NULL;
}

int scriptlet_serve(const struct rpc_binding *binding, struct rpc_call *call, const ProtobufCMessage *request,
                    struct error *err)
{
    struct served *served = xmalloc(sizeof(*served));
    *served = (struct served){binding, call, request};
    if (atomic_fetch_add(&serving, 1) < SERVED_MAX && background_start("placement", serve, served) == 0) {
        return RPC_LATER;
    }
    atomic_fetch_sub(&serving, 1);
    free(served);
    return error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED,
                         "Too many instances wait for the placement scriptlet");
}

/* ---- at startup ---- */

/* This version may refuse a scriptlet that an earlier one has stored. */
static void *check_stored(void *ud)
{
    struct error err = ERROR_INIT;
    const struct view *view = view_get();
    const char *source = view_config(view, SCRIPTLET_KEY);
    if (!str_empty(source) && scriptlet_check(source, &err) != STATUS_OK) {
        log_warn("placement.scriptlet", "text=\"Instance placement scriptlet not loaded: %s\"", err.text);
    }
    view_unref(view);
    return NULL;
}

static void start_check(struct daemon *daemon)
{
    background_start("scriptlet-check", check_stored, NULL);
}

static void bind_placement(struct daemon *daemon)
{
    placement__register_refresh();
}

const struct noun placement_noun = {.bind = bind_placement, .ready = start_check};
