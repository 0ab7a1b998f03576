/* covey.v1.Metrics: authorization, and a cache of the last measurement per project. The first request after the cache
 * expires measures again, while other requests wait for it. */
#include "cluster_families.h"
#include "covey/v1/metrics.rpc.h"
#include "proto/rpc/roles.h"
#include "server/agent/registry/statuses.h"
#include "server/agent/runtime/runtime.h"
#include "server/agent/system/mounts.h"
#include "server/cluster/noun.h"
#include "server/core/base/keys.h"
#include "server/core/base/view.h"
#include "server/model/instances/metrics.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { KEPT_MS = 8000 /* Prometheus scrapes every 10 or 15 seconds; several scrapers share one measurement. */ };

struct project_metrics {
    char *project;
    struct metrics metrics;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the cache below */
static struct {
    int64_t until_ms;
    struct project_metrics *projects;
    size_t count;
} kept;

static void (*write_cluster)(struct buf *out);

void metrics_set_cluster_writer(void (*write)(struct buf *out))
{
    write_cluster = write;
}

static struct metrics *metrics_of(const char *project)
{
    for (size_t i = 0; i < kept.count; i++) {
        if (strcmp(kept.projects[i].project, project) == 0) {
            return &kept.projects[i].metrics;
        }
    }
    kept.projects = xrealloc(kept.projects, (kept.count + 1) * sizeof *kept.projects);
    kept.projects[kept.count] = (struct project_metrics){.project = xstrdup(project)};
    return &kept.projects[kept.count++].metrics;
}

static void measure_all(struct host *host)
{
    Covey__Internal__V1__InstanceStatus **instances = NULL;
    size_t count = 0;
    struct arena arena;
    while (kept.count > 0) {
        kept.count--;
        free(kept.projects[kept.count].project);
        metrics_free(&kept.projects[kept.count].metrics);
    }
    arena_init(&arena);
    const struct mounts *mounts = mounts_read(&arena);
    host_instances(host, &arena, &instances, &count);
    for (size_t i = 0; i < count; i++) {
        const struct runtime *runtime = runtime_find(host, instances[i]->type, ERROR_IGNORED);
        if (instances[i]->pid > 0 && runtime != NULL) {
            runtime->metrics(host, instances[i], mounts, &arena, metrics_of(instances[i]->project));
        }
    }
    arena_clear(&arena);
    kept.until_ms = time_mono_ms() + KEPT_MS;
}

/* The caller with its permissions for metrics, which otherwise untrusted clients may have too. */
static struct caller metrics_caller(struct rpc_call *call)
{
    struct caller caller = *rpc_caller(call);
    if (caller.class != CALLER_NONE) {
        return caller;
    }
    caller.arena = rpc_arena(call);
    view_classify_for_metrics(&caller);
    if (caller.class == CALLER_NONE && !config_bool("core.metrics_authentication")) {
        caller.class = CALLER_CLIENT;
    }
    return caller;
}

static int get_metrics(struct rpc_call *call, const Covey__V1__GetMetricsRequest *request,
                       Covey__V1__GetMetricsResponse **response, struct error *err, void *ud)
{
    const struct caller caller = metrics_caller(call);
    const bool one = !str_empty(request->project);
    if (caller.class == CALLER_NONE) {
        return error_set(err, STATUS_PERMISSION_DENIED, "not authorized");
    }
    if (one && rpc_require_role(&caller, request->project, RPC_ROLE_VIEWER, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct buf text = {0};
    pthread_mutex_lock(&lock);
    if (time_mono_ms() >= kept.until_ms) {
        measure_all(the_daemon->host);
    }
    const struct metrics **shown = xcalloc(kept.count + 1, sizeof(void *));
    size_t count = 0;
    for (size_t i = 0; i < kept.count; i++) {
        const char *project = kept.projects[i].project;
        if (one ? strcmp(project, request->project) == 0 : rpc_sees(&caller, project)) {
            shown[count++] = &kept.projects[i].metrics;
        }
    }
    metrics_write(shown, count, str_prefix(request->client, "Incus ") ? "incus_" : "lxd_", &text);
    pthread_mutex_unlock(&lock);
    free(shown);
    if (!one && rpc_views_server(&caller) && write_cluster != NULL) {
        text.len -= strlen(METRICS_END); /* the cluster's series go between LXD's and the end marker */
        write_cluster(&text);
        buf_puts(&text, METRICS_END);
    }
    Covey__V1__GetMetricsResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__v1__get_metrics_response__init(out);
    out->text = arena_strdup(rpc_arena(call), text.data);
    buf_free(&text);
    *response = out;
    return STATUS_OK;
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Api_Metrics, GetMetrics, get_metrics)};
    rpc_bind("covey.v1.Metrics", bindings, countof(bindings), NULL);
}

const struct noun metrics_noun = {.bind = bind_methods};
