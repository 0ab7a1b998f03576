/* See unhealthy.h. The leader asks for the health itself, so the order of the reports does not matter. The draining is
 * renewed in every pass, and ends by its time limit if the leader is lost. */
#include "unhealthy.h"

#include "covey/internal/v1/application.rpc.h"
#include "power.h"
#include "server/agent/application/application.h"
#include "server/cluster/members.h"
#include "server/cluster/paused.h"
#include "server/core/base/background_task.h"
#include "server/core/base/cluster_calls.h"
#include "server/services/instances/instance.h"
#include "server/services/networks/addresses/backends.h"
#include "server/services/networks/addresses/ovn_drain.h"
#include "server/services/networks/delivery/drain.h"

#include <stdcountof.h>
#include <string.h>

typedef Covey__Internal__V1__ReportUnhealthyRequest Report;

enum {
    REPORT_MS = 5000,
    PASS_MS = 500,
    PAUSED_PASS_MS = 5000, /* the end of a pause requests a pass */
};

/* ---- on the leader ---- */

static struct {
    pthread_mutex_t lock;
    json_t *added; /* "PROJECT/NAME" -> whether it has been drained; since the last pass */
} withheld = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void withhold(const char *key, json_t *all, struct drain *drain, struct ovn_drain *ovn)
{
    ovn_drain_begin(ovn, UNHEALTHY_HOLD_MS, false);
    drain_begin(drain, UNHEALTHY_HOLD_MS, false);
    json_object_set_new(all, key, json_true());
}

/* Returns the time until the instance needs another pass, or BACKGROUND_DONE. */
static int64_t follow_health(const char *key, json_t *all, struct drain *drain)
{
    const char *name = strrchr(key, '/') + 1, *project = arena_strndup(&drain->arena, key, (size_t)(name - key - 1));
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec spec = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
    struct power_report host = {0};
    struct ovn_drain ovn;
    ovn_drain_init(&ovn, &drain->arena);
    if (backends_add_to_drain(project, name, drain)) {
        ovn_drain_add(&ovn, project, name);
    }
    spec.project = (char *)project;
    spec.name = (char *)name;
    if (drain->backends.n_addresses + ovn.request.n_instances == 0 ||
        instance_find(project, name, &drain->arena, &instance, NULL, ERROR_IGNORED) != STATUS_OK) {
        return BACKGROUND_DONE;
    }
    if (instance_status(the_daemon, instance->member, project, name, NULL) == CODE_FROZEN) {
        withhold(key, all, drain, &ovn);
        return PAUSED_PASS_MS;
    }
    if (power_ask_host(instance->member, &spec, &drain->arena, &host, ERROR_IGNORED) != STATUS_OK) {
        return BACKGROUND_DONE;
    }
    if (!str_empty(host.health) && !str_eq(host.health, "healthy")) {
        withhold(key, all, drain, &ovn);
        return PASS_MS;
    }
    if (instance->power.pending && host.alive) { /* a stop may be draining it */
        return PASS_MS;
    }
    if (json_is_true(json_object_get(all, key))) {
        drain_release(drain);
        ovn_drain_release(&ovn);
    }
    return BACKGROUND_DONE;
}

/* Returns whether there are any. Those that are no backends may become ones. */
static bool add_paused(json_t *all)
{
    struct arena arena;
    const char **keys = NULL;
    arena_init(&arena);
    const size_t count = attach_list_paused(&keys, &arena);
    for (size_t i = 0; i < count; i++) {
        if (json_object_get(all, keys[i]) == NULL) {
            json_object_set_new(all, keys[i], json_false());
        }
    }
    arena_clear(&arena);
    return count > 0;
}

static int64_t follow_all(void *ud)
{
    static json_t *all; /* like `added`; belongs to this task */
    const char *key = NULL;
    json_t *value = NULL;
    void *next = NULL;
    all = all != NULL ? all : json_object();
    pthread_mutex_lock(&withheld.lock);
    json_object_foreach(withheld.added, key, value)
    {
        json_object_set_new(all, key, json_boolean(json_is_true(value) || json_is_true(json_object_get(all, key))));
    }
    json_object_clear(withheld.added);
    pthread_mutex_unlock(&withheld.lock);
    int64_t pause_ms = add_paused(all) ? PAUSED_PASS_MS : BACKGROUND_DONE;
    json_object_foreach_safe(all, next, key, value)
    {
        struct drain drain;
        drain_init(&drain);
        const int64_t own_ms =
            daemon_leads(the_daemon) && background_pause(0) ? follow_health(key, all, &drain) : BACKGROUND_DONE;
        if (own_ms == BACKGROUND_DONE) {
            json_object_del(all, key);
        } else if (pause_ms == BACKGROUND_DONE || own_ms < pause_ms) {
            pause_ms = own_ms;
        }
        drain_clear(&drain);
    }
    return pause_ms;
}

static void request_pass(void)
{
    static struct background_task task = {.name = "unhealthy", .run = follow_all};
    background_task_request(&task);
}

static void add_instance(const char *project, const char *name, bool drained)
{
    json_t *key = json_sprintf("%s/%s", project, name);
    pthread_mutex_lock(&withheld.lock);
    withheld.added = withheld.added != NULL ? withheld.added : json_object();
    if (drained || json_object_get(withheld.added, json_string_value(key)) == NULL) {
        json_object_set_new(withheld.added, json_string_value(key), json_boolean(drained));
    }
    pthread_mutex_unlock(&withheld.lock);
    json_decref(key);
    request_pass();
}

void unhealthy_withhold(const char *project, const char *name)
{
    add_instance(project, name, true);
}

static int report_unhealthy(struct rpc_call *call, const Report *request, Covey__V1__Empty **response,
                            struct error *err, void *ud)
{
    for (size_t i = 0; i < request->n_instances; i++) {
        add_instance(request->instances[i]->project, request->instances[i]->name, false);
    }
    return STATUS_OK;
}

/* ---- on every member ---- */

static int64_t send_report(void *ud)
{
    struct arena arena;
    InstanceStatus **list = NULL;
    Report report = COVEY__INTERNAL__V1__REPORT_UNHEALTHY_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    const struct rpc_options options = {.timeout_ms = REPORT_MS};
    arena_init(&arena);
    host_list_unhealthy(&arena, &list, &report.n_instances);
    report.instances = arena_alloc(&arena, (report.n_instances + 1) * sizeof(void *));
    for (size_t i = 0; i < report.n_instances; i++) {
        report.instances[i] = arena_alloc(&arena, sizeof *report.instances[i]);
        covey__internal__v1__backend_instance__init(report.instances[i]);
        report.instances[i]->project = list[i]->project;
        report.instances[i]->name = list[i]->name;
    }
    if (report.n_instances > 0) { /* the next report makes up for a failure */
        call_own_dispatcher(&options, "covey.internal.v1.ApplicationHealth", "ReportUnhealthy", &report.base, &answer,
                            &arena, ERROR_IGNORED);
    }
    arena_clear(&arena);
    return report.n_instances > 0 ? REPORT_MS : BACKGROUND_DONE;
}

static void request_report(void)
{
    static struct background_task task = {.name = "health-report", .run = send_report};
    background_task_request(&task);
}

void unhealthy_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_ApplicationHealth, ReportUnhealthy, report_unhealthy)};
    rpc_bind("covey.internal.v1.ApplicationHealth", bindings, countof(bindings), NULL);
    host_watch_health(request_report);
    attach_on_pause(request_pass);
}
